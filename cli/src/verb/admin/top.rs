//! `top`: a live screen of nodes, throughput, repair and slow requests.

mod screen;

use crate::command::connect::ClusterArgs;
use crate::command::runtime::run_with_client;
use crate::view::keyboard::Keyboard;
use crate::view::output::print;
use crate::view::table::labelled;
use crate::view::terminal::{Stream, TerminalSize};
use clap::Args;
use dfs_client::failure::Failure;
use dfs_client::report::moment::{parse_span, utc};
use dfs_client::report::words;
use dfs_client::{Client, ClientError, World};
use dfs_core::id::NodeName;
use dfs_core::unit::ByteCount;
use dfs_core::wire::metadata::{NodeDescription, RequestCount};
use screen::{NodeActivity, NodeRow, Reading, Screen};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::time::Duration;
use tokio::time::sleep;

const EXAMPLES: &str = "\
Examples:
  dfs-cli top
  dfs-cli top --count 1 > now.txt

q ends it, p pauses, and j and k scroll. c, m, i, o and r sort by CPU, memory, input, output and requests, and n by name. Requests that take more than a second count as slow.";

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
                let keyboard = std::io::stdout().is_terminal().then(Keyboard::open).flatten();
                let screen = RefCell::new(Screen::default());
                tokio::select! {
                    ended = self.watch(world, client, &screen, keyboard.is_some()) => ended,
                    ended = follow_keys(world, keyboard.as_ref(), &screen) => ended,
                }
            },
        )
    }

    async fn watch(
        &self,
        world: &World,
        client: &Client,
        screen: &RefCell<Screen>,
        takes_keys: bool,
    ) -> Result<(), Failure> {
        let mut samples = Samples::new();
        measure(client, &mut samples).await?;
        for number in 0..self.count.unwrap_or(u64::MAX) {
            sleep(if number == 0 { self.interval / 4 } else { self.interval }).await;
            let Reading { head, nodes } = match measure(client, &mut samples).await {
                Err(error) if self.count.is_none() => Reading { head: format!("{error}\n"), nodes: Vec::new() },
                reading => reading?,
            };
            let head = format!("{} UTC\n{head}", utc(world.wall_clock.now()));
            screen.borrow_mut().update(Reading { head, nodes });
            draw(&screen.borrow(), takes_keys)?;
        }
        Ok(())
    }
}

/// Changes the screen as keys are pressed. Returns after `q`.
async fn follow_keys(world: &World, keyboard: Option<&Keyboard>, screen: &RefCell<Screen>) -> Result<(), Failure> {
    while let Some(keyboard) = keyboard
        && let Some(key) = keyboard.key(world).await
    {
        if key.eq_ignore_ascii_case(&b'q') {
            return Ok(());
        }
        screen.borrow_mut().handle_key(key);
        draw(&screen.borrow(), true)?;
    }
    std::future::pending().await
}

fn terminal_size() -> Option<TerminalSize> {
    Stream::Output.size().filter(|size| size.rows > 2)
}

/// Replaces the content of the terminal by as much of the screen as fits. Without a terminal, prints all.
fn draw(screen: &Screen, takes_keys: bool) -> Result<(), Failure> {
    print(terminal_size().map_or_else(|| screen.text() + "\n", |size| screen.frame(size, takes_keys)))
}

async fn measure(client: &Client, samples: &mut Samples) -> Result<Reading, ClientError> {
    let (summary, known, settings) =
        tokio::try_join!(client.admin().status(), client.admin().nodes(), client.admin().settings())?;
    let roles = known.metadata.iter().map(|node| words::member_role(node).to_owned());
    let states = roles.chain(known.storage.iter().map(words::storage_state));
    let (mut rows, mut slow) = (Vec::new(), Vec::new());
    for (report, state) in client.admin().node_reports(&known).await.into_iter().zip(states) {
        let name = report.name;
        let Ok(now) = report.description else {
            rows.push(NodeRow { name, state, activity: None });
            continue;
        };
        // The counters of a node that has restarted began at zero.
        let before = samples.remove(&name).filter(|before| before.uptime_ms < now.uptime_ms);
        let growth = |of: &dyn Fn(&NodeDescription) -> u64| of(&now).saturating_sub(before.as_ref().map_or(0, of));
        let rate =
            |of: fn(&NodeDescription) -> u64| growth(&of).saturating_mul(1000) / growth(&|node| node.uptime_ms).max(1);
        let activity = NodeActivity {
            cpu_ms: rate(|node| node.process.unwrap_or_default().cpu_ms),
            memory_bytes: now.process.unwrap_or_default().resident_bytes,
            received_bytes: rate(|node| node.work.received_bytes),
            sent_bytes: rate(|node| node.work.sent_bytes),
            requests: rate(|node| node.requests.iter().map(|requests| requests.finished).sum()),
            syncs: rate(|node| node.work.syncs),
        };
        rows.push(NodeRow { name, state, activity: Some(activity) });
        for RequestCount { method, .. } in &now.requests {
            let number = growth(&|node| node.requests.iter().find(|it| it.method == *method).map_or(0, |it| it.slow));
            slow.extend((number > 0).then(|| format!("{number} {method} on {name}")));
        }
        samples.insert(name, now);
    }
    let lines = [
        (
            "files",
            format!(
                "{}, {}; {} free",
                summary.files,
                ByteCount(summary.file_bytes),
                ByteCount(summary.available_bytes)
            ),
        ),
        (
            "repair",
            dfs_client::report::figures::repair(&summary.repair, summary.pending_copies, settings.dead_after_ms),
        ),
        ("balance", words::balance_progress(&summary.repair)),
        ("slow", if slow.is_empty() { "none".to_owned() } else { slow.join(", ") }),
    ];
    let head =
        labelled(lines.into_iter().chain(summary.coding.map(|it| ("erasure", dfs_client::report::coding_line(it)))));
    Ok(Reading { head, nodes: rows })
}
