//! Formats the nodes' reports about their own processes and actors.
//!
//! An actor is a component that the node restarts after a failure.

use crate::view::table::Table;
use dfs_client::NodeReport;
use dfs_client::report::{ProcessesReport, words};

/// Formats a table of all nodes' actors.
///
/// A node that did not respond gets one row with the reason.
pub fn actors_table(nodes: &[NodeReport]) -> String {
    let mut table = Table::new(["NODE", "ACTOR", "STATE", ">RESTARTS", "LAST FAILURE"]);
    for node in nodes {
        match &node.description {
            Ok(description) => {
                for actor in &description.actors {
                    let failure = words::last_failure(actor).unwrap_or_else(|| "-".to_owned());
                    table.row([
                        &node.name,
                        &actor.name,
                        &words::actor_state(actor),
                        &actor.restarts,
                        &failure,
                    ]);
                }
            }
            Err(cause) => table.row([&node.name, &"?", &"?", &"?", cause]),
        }
    }
    table.to_string()
}

/// Converts the nodes' reports for `--json`.
pub fn processes(nodes: &[NodeReport]) -> ProcessesReport {
    ProcessesReport { nodes: nodes.iter().map(NodeReport::process).collect() }
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use crate::sample::{no_report, report};
    use crate::view::json::tests::value;

    /// The table shows why an actor restarted, and shows `no response` for an unreachable node.
    #[test]
    fn a_restart_is_shown_with_its_reason_and_silence_as_silence() {
        // The sample report has one actor, which restarted twice and last failed 61 s ago.
        let nodes = [report("metadata-1"), no_report("storage-1")];
        let shown = actors_table(&nodes);
        let lines: Vec<&str> = shown.lines().collect();
        assert!(
            lines[1].ends_with("RaftActor  running         2  1 min 1 s ago: disk full"),
            "{shown}"
        );
        assert!(
            lines[2].starts_with("storage-1   ?") && lines[2].ends_with("no response"),
            "{shown}"
        );

        let silent = value(&nodes[1].process());
        assert!(
            silent["responding"] == false
                && silent["ready"].is_null()
                && silent["actors"].is_null(),
            "{silent}"
        );
    }
}
