//! `top`: a live screen of nodes, throughput, repair and slow requests.

mod screen;

use crate::command::connect::ClusterArgs;
use crate::command::runtime::run_with_client;
use crate::verb::admin::top::screen::ShortcutHelp;
use crate::view::keyboard::Keyboard;
use crate::view::output::print;
use crate::view::table::labelled;
use crate::view::terminal::{Stream, TerminalSize};
use clap::Args;
use dfs_client::failure::Failure;
use dfs_client::report::moment::{parse_span, utc};
use dfs_client::report::{coding_line, figures, words};
use dfs_client::{Client, ClientError, World};
use dfs_core::types::id::NodeName;
use dfs_core::types::unit::ByteCount;
use dfs_core::wire::metadata::{ClusterSummary, NodeDescription, RequestCount};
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

q quits, p pauses, and j and k scroll. c, m, i, o and r sort by CPU, memory, input, output and \
                        requests, and n by name. Requests that take more than a second count as \
                        slow.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct TopArgs {
    /// Refresh interval
    #[arg(long, value_name = "TIME", value_parser = parse_span, default_value = "2s")]
    interval: Duration,
    /// Exit after this many refreshes
    #[arg(long, value_name = "N")]
    count: Option<u64>,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// The previous counters of each node, from which rates are computed.
type Samples = BTreeMap<NodeName, NodeDescription>;

impl TopArgs {
    /// Refreshes the screen and handles key presses, until the user quits or `--count` is reached.
    pub fn run(self) -> Result<(), Failure> {
        run_with_client(
            |world| self.cluster.status_client(world),
            async |world, client| {
                let keyboard =
                    if std::io::stdout().is_terminal() { Keyboard::open() } else { None };
                let screen = RefCell::new(Screen::default());

                tokio::select! {
                    outcome = self.watch(world, client, &screen, keyboard.is_some()) => outcome,
                    outcome = follow_keystrokes(world, keyboard.as_ref(), &screen) => outcome,
                }
            },
        )
    }

    /// Measures the cluster and redraws the screen at each interval, up to `--count` times.
    async fn watch(
        &self,
        world: &World,
        client: &Client,
        screen: &RefCell<Screen>,
        shows_key_help: bool,
    ) -> Result<(), Failure> {
        // Take a baseline, because a rate needs two samples.
        let mut samples = Samples::new();
        measure(client, &mut samples).await?;

        for number in 0..self.count.unwrap_or(u64::MAX) {
            // Show the first screen sooner than the others.
            sleep(if number == 0 { self.interval / 4 } else { self.interval }).await;
            let Reading { head, nodes } = match measure(client, &mut samples).await {
                // Without `--count`, show the error and keep running.
                Err(error) if self.count.is_none() => {
                    Reading { head: format!("{error}\n"), nodes: Vec::new() }
                }
                reading => reading?,
            };

            let head = format!("{} UTC\n{head}", utc(world.wall_clock.now()));
            screen.borrow_mut().update(Reading { head, nodes });
            let key_help = if shows_key_help { ShortcutHelp::Shown } else { ShortcutHelp::Hidden };
            draw(&screen.borrow(), key_help)?;
        }
        Ok(())
    }
}

/// Handles key presses and redraws the screen. Returns when the user presses `q`.
async fn follow_keystrokes(
    world: &World,
    keyboard: Option<&Keyboard>,
    screen: &RefCell<Screen>,
) -> Result<(), Failure> {
    while let Some(keyboard) = keyboard
        && let Some(key) = keyboard.key(world).await
    {
        if key.eq_ignore_ascii_case(&b'q') {
            return Ok(());
        }

        screen.borrow_mut().handle_keystroke(key);
        draw(&screen.borrow(), ShortcutHelp::Shown)?;
    }

    // Without keyboard input, never return: that would end the command.
    std::future::pending().await
}

/// Returns the terminal's size, or `None` if there is no terminal or it is too small.
fn terminal_size() -> Option<TerminalSize> {
    Stream::Output.size().filter(|size| size.rows > 2)
}

/// Redraws the terminal with as much of `screen` as fits. Without a terminal, prints it all.
fn draw(screen: &Screen, key_help: ShortcutHelp) -> Result<(), Failure> {
    match terminal_size() {
        Some(size) => print(screen.frame(size, key_help)),
        None => print(screen.text() + "\n"),
    }
}

/// Queries all nodes, computes their rates since `samples`, and updates `samples`.
async fn measure(client: &Client, samples: &mut Samples) -> Result<Reading, ClientError> {
    let (summary, nodes, settings) = tokio::try_join!(
        client.admin().status(),
        client.admin().nodes(),
        client.admin().settings()
    )?;

    // List the states in the order of `node_reports`: metadata nodes first.
    let roles = nodes.metadata.iter().map(|node| words::member_role(node).to_owned());
    let states = roles.chain(nodes.storage.iter().map(words::storage_state));

    let mut rows = Vec::new();
    let mut slow_requests = Vec::new();
    for (report, state) in client.admin().node_reports(&nodes).await.into_iter().zip(states) {
        let name = report.name;
        let Ok(sample) = report.description else {
            rows.push(NodeRow { name, state, activity: None });
            continue;
        };

        // Use the previous sample only if the uptime has grown since. A restart resets the
        // counters.
        let previous =
            samples.remove(&name).filter(|previous| previous.uptime_ms < sample.uptime_ms);

        // `growth` is a counter's increase since the previous sample, and `rate` is that per
        // second.
        let growth = |counter: &dyn Fn(&NodeDescription) -> u64| {
            counter(&sample).saturating_sub(previous.as_ref().map_or(0, counter))
        };
        let rate = |counter: fn(&NodeDescription) -> u64| {
            growth(&counter).saturating_mul(1000) / growth(&|node| node.uptime_ms).max(1)
        };

        let activity = NodeActivity {
            cpu_ms: rate(|node| node.process.unwrap_or_default().cpu_ms),
            memory_bytes: sample.process.unwrap_or_default().resident_bytes,
            received_bytes: rate(|node| node.work.received_bytes),
            sent_bytes: rate(|node| node.work.sent_bytes),
            requests: rate(|node| node.requests.iter().map(|requests| requests.finished).sum()),
            syncs: rate(|node| node.work.syncs),
        };
        rows.push(NodeRow { name, state, activity: Some(activity) });

        for RequestCount { method, .. } in &sample.requests {
            let slow_count = growth(&|node| {
                node.requests
                    .iter()
                    .find(|requests| requests.method == *method)
                    .map_or(0, |requests| requests.slow)
            });
            if slow_count > 0 {
                slow_requests.push(format!("{slow_count} {method} on {name}"));
            }
        }

        samples.insert(name, sample);
    }

    Ok(Reading { head: header(&summary, settings.dead_after_ms, &slow_requests), nodes: rows })
}

/// Formats the cluster-wide lines above the table of nodes.
fn header(summary: &ClusterSummary, dead_after_ms: u64, slow_requests: &[String]) -> String {
    let files = format!(
        "{}, {}; {} free",
        summary.files,
        ByteCount(summary.file_bytes),
        ByteCount(summary.available_bytes)
    );
    let lines = [
        ("files", files),
        ("repair", figures::repair(&summary.repair, summary.pending_copies, dead_after_ms)),
        ("balance", words::balance_progress(&summary.repair)),
        (
            "slow",
            if slow_requests.is_empty() { "none".to_owned() } else { slow_requests.join(", ") },
        ),
    ];

    let erasure_line = summary.coding.map(|totals| ("erasure", coding_line(totals)));
    labelled(lines.into_iter().chain(erasure_line))
}
