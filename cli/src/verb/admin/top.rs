//! `top`: a live screen of nodes, throughput, repair and slow requests.

use super::{nodes, rebalance, status};
use crate::command::connect::ClusterArgs;
use crate::command::failure::Failure;
use crate::command::runtime::run_with_client;
use crate::view::moment::{parse_span, utc};
use crate::view::node_report;
use crate::view::output::print;
use crate::view::table::{Table, labelled};
use clap::Args;
use dfs_client::{Client, ClientError};
use dfs_core::id::NodeName;
use dfs_core::unit::ByteCount;
use dfs_core::wire::metadata::{NodeDescription, RequestCount};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::sleep;

const EXAMPLES: &str = "\
Examples:
  dfs-cli top
  dfs-cli top --count 1 > now.txt

Ctrl-C ends it. Requests that take more than a second count as slow.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct TopArgs {
    /// Time between two screens
    #[arg(long, value_name = "TIME", value_parser = parse_span, default_value = "2s")]
    interval: Duration,
    /// End after this many screens
    #[arg(long, value_name = "N")]
    count: Option<u64>,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// What each node has last said about itself.
type Samples = BTreeMap<NodeName, NodeDescription>;

impl TopArgs {
    pub fn run(self) -> Result<(), Failure> {
        run_with_client(
            |world| self.cluster.looking_client(world),
            async |world, client| {
                let mut samples = Samples::new();
                screen(client, &mut samples).await?;
                for number in 0..self.count.unwrap_or(u64::MAX) {
                    sleep(if number == 0 { self.interval / 4 } else { self.interval }).await;
                    let text = match screen(client, &mut samples).await {
                        Err(error) if self.count.is_none() => format!("{error}\n"),
                        text => text?,
                    };
                    draw(&format!("{} UTC\n{text}", utc(world.wall_clock.now())))?;
                }
                Ok(())
            },
        )
    }
}

/// Replaces the content of the terminal by as much of `text` as fits. Without a terminal, prints all.
fn draw(text: &str) -> Result<(), Failure> {
    let size = rustix::termios::tcgetwinsize(std::io::stdout()).ok().filter(|size| size.ws_row > 1);
    let Some(size) = size else { return print(format_args!("{text}\n")) };
    let cut = |line: &str| format!("\x1b[K{line:.width$}\n", width = size.ws_col.into());
    print(format_args!("\x1b[H{}\x1b[J", text.lines().take(usize::from(size.ws_row) - 1).map(cut).collect::<String>()))
}

async fn screen(client: &Client, samples: &mut Samples) -> Result<String, ClientError> {
    let (summary, known, settings) =
        tokio::try_join!(client.admin().status(), client.admin().nodes(), client.admin().settings())?;
    let roles = known.metadata.iter().map(|node| nodes::role(node).to_owned());
    let states = roles.chain(known.storage.iter().map(nodes::state));
    let mut table = Table::new(["NODE", ">CPU", ">MEMORY", ">IN/S", ">OUT/S", ">REQ/S", ">FSYNC/S", "STATE"]);
    let mut slow = Vec::new();
    for (report, state) in node_report::fetch_all(client, &known).await.into_iter().zip(states) {
        let name = report.name;
        let Ok(now) = report.description else {
            table.row([&name, &"?", &"?", &"?", &"?", &"?", &"?", &format_args!("{state}, no response")]);
            continue;
        };
        // The counters of a node that has restarted began at zero.
        let before = samples.remove(&name).filter(|before| before.uptime_ms < now.uptime_ms);
        let growth = |of: &dyn Fn(&NodeDescription) -> u64| of(&now).saturating_sub(before.as_ref().map_or(0, of));
        let rate =
            |of: fn(&NodeDescription) -> u64| growth(&of).saturating_mul(1000) / growth(&|node| node.uptime_ms).max(1);
        table.row([
            &name,
            &format_args!("{} %", rate(|node| node.process.unwrap_or_default().cpu_ms) / 10),
            &ByteCount(now.process.unwrap_or_default().resident_bytes),
            &ByteCount(rate(|node| node.work.received_bytes)),
            &ByteCount(rate(|node| node.work.sent_bytes)),
            &rate(|node| node.requests.iter().map(|requests| requests.finished).sum()),
            &rate(|node| node.work.syncs),
            &state,
        ]);
        for RequestCount { method, .. } in &now.requests {
            let number = growth(&|node| node.requests.iter().find(|it| it.method == *method).map_or(0, |it| it.slow));
            slow.extend((number > 0).then(|| format!("{number} {method} on {name}")));
        }
        samples.insert(name, now);
    }
    let head = labelled([
        (
            "files",
            format!(
                "{}, {}; {} free",
                summary.files,
                ByteCount(summary.file_bytes),
                ByteCount(summary.available_bytes)
            ),
        ),
        ("repair", status::repair(&summary.repair, summary.pending_copies, settings.dead_after_ms)),
        ("balance", rebalance::progress(summary.repair.balance)),
        ("slow", if slow.is_empty() { "none".to_owned() } else { slow.join(", ") }),
    ]);
    Ok(format!("{head}\n{table}"))
}
