//! The result of `chaos`.

use super::Fault;
use super::workload::Totals;
use crate::table::{LayOut, Table};
use dfs_client::advice;
use dfs_client::failure::Failure;
use dfs_client::report::moment::span;
use dfs_core::types::id::NodeName;
use dfs_core::types::time::whole_milliseconds;
use schemars::JsonSchema;
use serde::Serialize;
use std::time::Duration;

/// How the cluster handled a fault. All times count from the start of the fault.
#[derive(Clone, Copy, Debug)]
pub struct FaultResult {
    /// Faults with the same step began together.
    pub step: u32,
    /// The injected fault.
    pub fault: Fault,
    /// The node that had the fault.
    pub node: NodeName,
    /// True if the node was the metadata leader.
    pub was_leader: bool,
    /// When the leader detected the fault.
    pub detected: Option<Duration>,
    /// When repair or rebalancing made the next replica.
    pub first_repair: Option<Duration>,
    /// When all chunks were fully replicated again, or all metadata nodes could vote again.
    pub replicated: Option<Duration>,
    /// Number of failed operations of the workload.
    pub failed: u64,
}

/// The result of all faults.
pub struct Verdict {
    /// The seed of the random choices.
    pub seed: u64,
    /// How the cluster handled each fault.
    pub faults: Vec<FaultResult>,
    /// The workload's statistics, and the files that it found lost.
    pub totals: Totals,
}

impl Verdict {
    /// Fails if acknowledged data was lost.
    pub fn check(&self) -> Result<(), Failure> {
        let Some(name) = self.totals.lost.first() else { return Ok(()) };
        Err(Failure::integrity(format_args!(
            "acknowledged data is lost or unreadable, for example {name}"
        ))
        .hint(advice!("the files were kept; see {} and {}", "why", "events")))
    }

    /// Formats the verdict as text.
    pub fn text(&self, lay_out: LayOut) -> String {
        let mut table = Table::new(
            lay_out,
            [">STEP", "FAULT", "NODE", ">DETECTED", ">FIRST REPAIR", ">REPLICATED", ">FAILED"],
        );
        let time = |time: Option<Duration>| {
            time.map_or("-".to_owned(), |time| format!("{:.1} s", time.as_secs_f64()))
        };
        for result in &self.faults {
            let node =
                format!("{}{}", result.node, if result.was_leader { " (leader)" } else { "" });
            table.row([
                &result.step,
                &result.fault,
                &node,
                &time(result.detected),
                &time(result.first_repair),
                &time(result.replicated),
                &result.failed,
            ]);
        }

        let Totals { operations, failed, slowest, checked, lost, .. } = &self.totals;
        let work = format!(
            "seed {}: {operations} operations, {failed} failed, the slowest took {}",
            self.seed,
            span(*slowest)
        );
        format!("{table}\n{work}\n{checked} files checked, {} lost\n", lost.len())
    }

    /// Returns the verdict for `--json`.
    pub fn json(&self) -> ChaosReport {
        let fault = |result: &FaultResult| FaultReport {
            step: result.step,
            fault: result.fault.to_string(),
            node: result.node.to_string(),
            leader: result.was_leader,
            detected_ms: result.detected.map(whole_milliseconds),
            first_repair_ms: result.first_repair.map(whole_milliseconds),
            replicated_ms: result.replicated.map(whole_milliseconds),
            failed_operations: result.failed,
        };

        ChaosReport {
            seed: self.seed,
            faults: self.faults.iter().map(fault).collect(),
            operations: self.totals.operations,
            failed_operations: self.totals.failed,
            slowest_ms: whole_milliseconds(self.totals.slowest),
            checked_files: self.totals.checked,
            lost_files: self.totals.lost.iter().cloned().collect(),
        }
    }
}

/// The output of `chaos`.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ChaosReport {
    /// The seed of the random choices.
    seed: u64,
    /// The faults, and how the cluster handled them.
    faults: Vec<FaultReport>,
    /// Number of operations in the workload.
    operations: u64,
    /// Number of operations that failed.
    failed_operations: u64,
    /// The duration of the slowest operation.
    slowest_ms: u64,
    /// Number of files that were checked.
    checked_files: u64,
    /// The files that did not contain the acknowledged data, or that could not be read at the end.
    lost_files: Vec<String>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct FaultReport {
    /// Faults with the same step began together.
    step: u32,
    /// The fault as on the command line, such as `kill`.
    fault: String,
    /// The name of the node that had the fault.
    node: String,
    /// True if the node was the leader.
    leader: bool,
    /// Time from the start of the fault until the leader detected it; null if that was not
    /// observed.
    detected_ms: Option<u64>,
    /// Time until repair or rebalancing made the next replica; null if there was none.
    first_repair_ms: Option<u64>,
    /// Time until all chunks had all their replicas, or all metadata nodes had their vote. This is
    /// checked once the node is dead or the fault is undone.
    replicated_ms: Option<u64>,
    /// Number of operations that failed during the fault.
    failed_operations: u64,
}
