//! Replicas give way to parity only when backups of the metadata on W hosts record that parity.
//!
//! W is the write quorum. The metadata may be lost together with W − 1 hosts, and the newest
//! remaining backup must still say how to decode the data. Backups that the simulator destroyed
//! count as present.
//!
//! The check does not decode backups. It remembers the last log entry at which it saw the metadata
//! without the parity, and requires backups that end later.

use super::{Evidence, Invariant};
use dfs_core::placement::erasure::CodingStage;
use dfs_core::types::id::{BlobNumber, Epoch, GroupIndex};
use std::collections::{BTreeMap, BTreeSet};

/// The write quorum for two or three replicas. Data with other numbers is not coded.
const WRITE_QUORUM: usize = 2;

#[derive(Default)]
pub(super) struct ParityIsBackedUp {
    /// The index of the last applied log entry at the previous check.
    applied: Option<u64>,
    /// For each group's parity, the index of a log entry from before it was recorded.
    ///
    /// `None` if the parity needs no check: it has passed, or is older than the first check.
    absent_at: BTreeMap<(BlobNumber, GroupIndex, Epoch), Option<u64>>,
}

impl Invariant for ParityIsBackedUp {
    const NAME: &'static str = "parity-is-backed-up";
    const STATEMENT: &'static str =
        "Replicas give way to parity only when metadata backups on W hosts record it.";

    /// Checks the groups that became coded since the previous check, and returns their number.
    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        let Some(state) = &evidence.view.newest_state else { return Ok(0) };
        let hosts_with_backup_after = |entry: u64| -> BTreeSet<&str> {
            let nodes = state.tables.nodes.values().filter(|node| {
                let backup = evidence.view.storage.get(&node.node).and_then(|view| view.backup);
                let newest = backup.max(evidence.truth.destroyed.backup(node.node));
                newest.is_some_and(|backup| backup.last > entry)
            });
            nodes.map(|node| node.location.host.as_str()).collect()
        };

        let mut comparisons = 0;
        for (&(blob, index), group) in &state.tables.groups {
            let Some(coding) = group.coding else { continue };
            let absent_at =
                self.absent_at.entry((blob, index, coding.epoch)).or_insert(self.applied);
            let Some(entry) = absent_at.take_if(|_| coding.stage == CodingStage::Coded) else {
                continue;
            };

            let hosts = hosts_with_backup_after(entry);
            if hosts.len() < WRITE_QUORUM {
                return Err(format!(
                    "group {index} of blob {blob} is coded, but only the hosts {hosts:?} have a \
                     backup with its parity"
                ));
            }
            comparisons += 1;
        }

        self.applied = Some(state.applied.index);
        Ok(comparisons)
    }
}
