//! `scans`: shows the progress of the background work that visits all data.

use crate::command::connect::ClusterArgs;
use crate::view::output::show;
use crate::view::table::Table;
use clap::Args;
use dfs_client::failure::Failure;
use dfs_client::report::moment::{span_ms, utc};
use dfs_client::report::words::or_unknown;
use dfs_client::report::{ScansReport, parse_utc};

const EXAMPLES: &str = "\
Examples:
  dfs-cli scans
  dfs-cli scans --json | jq '.scans[] | select(.scan == \"scrub\")'

The scans run automatically and resume after a restart or an election. docs/reference/costs.md \
describes them.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct ScansArgs {
    /// Print JSON (described in docs/reference/json.md)
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl ScansArgs {
    pub fn run(self) -> Result<(), Failure> {
        let report = self.cluster.run(async |_, client| {
            let nodes = client.admin().nodes().await?;
            Ok(ScansReport::new(&client.admin().node_reports(&nodes).await))
        })?;

        show(self.json, || &report, || text(&report))
    }
}

fn text(report: &ScansReport) -> String {
    let mut table = Table::new(["NODE", "SCAN", "PROGRESS", "LAST FINISHED", ">TOOK"]);
    for scan in &report.scans {
        let end = or_unknown(scan.finished_at.as_deref().and_then(parse_utc).map(utc));
        let duration = or_unknown(scan.duration_ms.map(span_ms));
        table.row([
            &scan.node,
            &scan.scan,
            &progress(scan.items, scan.expected_items),
            &end,
            &duration,
        ]);
    }

    match &report.unreachable[..] {
        [] => table.to_string(),
        nodes => format!("{table}no response from {}\n", nodes.join(", ")),
    }
}

/// Describes a pass that has visited `items`. Omits an estimate that the pass has outgrown.
fn progress(items: Option<u64>, expected_items: Option<u64>) -> String {
    let Some(items) = items else { return "idle".to_owned() };
    match expected_items.filter(|total| items < *total) {
        Some(total) => format!("{items} of {total} ({} %)", items.saturating_mul(100) / total),
        None => format!("{items} so far"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_running_pass_never_looks_finished() {
        assert_eq!(progress(None, Some(1000)), "idle");
        assert_eq!(progress(Some(999), Some(1000)), "999 of 1000 (99 %)");
        assert_eq!(progress(Some(5), Some(0)), "5 so far");
    }
}
