//! Invariants: rules that hold at every moment of every run, whatever faults are injected.
//!
//! Each invariant has its own file, which gives its reason or source. Invariants check the data on
//! the machines ([`crate::cluster::inspect`]) instead of trusting the nodes' reports. They remember
//! earlier data to detect forbidden changes. Each invariant also counts its comparisons, so that a
//! report reveals a check that never saw any data.
//!
//! Invariants do not cover progress, or failures that only users can observe: wrong bytes,
//! inconsistent histories and timeouts.

mod acknowledged_data_is_kept;
mod acknowledged_data_spans_hosts;
mod bounded_queues;
mod copies_are_accounted_for;
mod counted_copies_are_durable;
mod counted_copies_are_indexed;
pub mod destroyed_copies;
mod election_safety;
mod incarnations_rise;
mod indexes_match_records;
mod kept_files_have_rows;
mod leader_completeness;
mod locks_exclude_each_other;
mod log_matching;
mod moves_keep_hosts;
mod name_tree_is_consistent;
mod one_content_per_record;
mod parity_is_backed_up;
mod quarantined_chunks_are_kept;
mod repair_keeps_copies;
mod requests_take_effect_once;
mod retentions_hold;
mod snapshots_reach_their_age;
mod state_agreement;
mod stripes_keep_their_margin;
mod usage_adds_up;
mod versions_are_immutable;
mod votes_are_kept;

#[cfg(test)]
mod tests;

pub use bounded_queues::NodeLoad;
pub use stripes_keep_their_margin::check_stripes;

use crate::check::oracle::AcknowledgedFile;
use crate::check::verdict::{Failure, Tally};
use crate::cluster::inspect::{
    ClusterView, FIRST_PARITY_CHUNK, InspectedNode, InspectionDepth, Inspector,
};
use destroyed_copies::DestroyedCopies;
use dfs_core::types::id::{NodeId, NodeName};
use dfs_engine::chunk_store::inspect::{RecordCondition, RecordKey};

trait Invariant {
    /// The name of the invariant in reports.
    const NAME: &'static str;
    /// The invariant in one sentence.
    const STATEMENT: &'static str;

    /// Checks the invariant at one moment, and returns the number of comparisons.
    ///
    /// # Errors
    /// A description of the violation.
    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String>;
}

/// All data that the invariants check at one moment.
struct Evidence<'e> {
    view: &'e ClusterView,
    truth: GroundTruth<'e>,
}

/// Facts that the simulator knows but that cannot be read from the disks.
#[derive(Clone, Copy, Debug)]
pub struct GroundTruth<'t> {
    pub acknowledged: &'t [AcknowledgedFile],
    pub destroyed: &'t DestroyedCopies,
    /// The current load of each running node.
    pub loads: &'t [NodeLoad],
}

type Check = Box<dyn FnMut(&Evidence<'_>) -> Result<u64, String>>;

/// A type-erased [`Invariant`], together with its state.
struct Rule {
    name: &'static str,
    statement: &'static str,
    check: Check,
}

/// Creates the invariant `I` in its initial state, and erases its type.
fn rule<I: Invariant + Default + 'static>() -> Rule {
    let mut invariant = I::default();
    Rule {
        name: I::NAME,
        statement: I::STATEMENT,
        check: Box::new(move |evidence| invariant.check(evidence)),
    }
}

/// Returns all invariants, in the order in which they are checked.
fn rules() -> Vec<Rule> {
    vec![
        rule::<election_safety::ElectionSafety>(),
        rule::<votes_are_kept::VotesAreKept>(),
        rule::<log_matching::LogMatching>(),
        rule::<leader_completeness::LeaderCompleteness>(),
        rule::<state_agreement::StateAgreement>(),
        rule::<requests_take_effect_once::RequestsTakeEffectOnce>(),
        rule::<name_tree_is_consistent::NameTreeIsConsistent>(),
        rule::<kept_files_have_rows::KeptFilesHaveRows>(),
        rule::<retentions_hold::RetentionsHold>(),
        rule::<snapshots_reach_their_age::SnapshotsReachTheirAge>(),
        rule::<indexes_match_records::IndexesMatchRecords>(),
        rule::<usage_adds_up::UsageAddsUp>(),
        rule::<locks_exclude_each_other::LocksExcludeEachOther>(),
        rule::<versions_are_immutable::VersionsAreImmutable>(),
        rule::<incarnations_rise::IncarnationsRise>(),
        rule::<one_content_per_record::OneContentPerRecord>(),
        rule::<counted_copies_are_durable::CountedCopiesAreDurable>(),
        rule::<counted_copies_are_indexed::CountedCopiesAreIndexed>(),
        rule::<copies_are_accounted_for::CopiesAreAccountedFor>(),
        rule::<repair_keeps_copies::RepairKeepsCopies>(),
        rule::<moves_keep_hosts::MovesKeepHosts>(),
        rule::<acknowledged_data_is_kept::AcknowledgedDataIsKept>(),
        rule::<acknowledged_data_spans_hosts::AcknowledgedDataSpansHosts>(),
        rule::<stripes_keep_their_margin::StripesKeepTheirMargin>(),
        rule::<parity_is_backed_up::ParityIsBackedUp>(),
        rule::<quarantined_chunks_are_kept::QuarantinedChunksAreKept>(),
        rule::<bounded_queues::BoundedQueues>(),
    ]
}

/// Checks all invariants during one run.
pub struct Invariants {
    inspector: Inspector,
    rules: Vec<Rule>,
}

impl Invariants {
    pub fn new() -> Invariants {
        Invariants { inspector: Inspector::default(), rules: rules() }
    }

    /// Returns the data that the last check read.
    pub fn view(&self) -> &ClusterView {
        self.inspector.view()
    }

    /// Resets the `votes-are-kept` invariant, after a fault has restored an older Raft log.
    pub fn forget_votes(&mut self) {
        let new_rule = rule::<votes_are_kept::VotesAreKept>();
        if let Some(rule) = self.rules.iter_mut().find(|rule| rule.name == new_rule.name) {
            *rule = new_rule;
        }
    }

    /// Returns the name and the statement of each invariant.
    pub fn list() -> Vec<(&'static str, &'static str)> {
        rules().into_iter().map(|rule| (rule.name, rule.statement)).collect()
    }

    /// Reads all nodes, and describes each stored replica that is unused or surplus.
    ///
    /// Ignores replicas that a fault damaged, because a store forgets them when it loses its index.
    /// Also ignores deleted records, and unfinished writes on a disk that cannot punch holes: both
    /// stay until their segment file is compacted.
    pub fn find_garbage(
        &mut self,
        nodes: &[InspectedNode],
        destroyed: &DestroyedCopies,
    ) -> Result<Vec<String>, Failure> {
        let view = self.inspector.inspect(nodes, InspectionDepth::Changes)?;
        let Some(state) = &view.newest_state else { return Ok(Vec::new()) };

        // A record is in use if the metadata lists it on this node, and its chunk has no surplus
        // replica.
        let is_used = |node: &NodeId, key: &RecordKey| {
            let chunk = state.chunks.get(&key.chunk).filter(|chunk| chunk.epoch == key.epoch);
            let target_replicas = state.copies_wanted(key.chunk).unwrap_or(0);
            chunk.is_some_and(|chunk| {
                chunk.holders.contains(node) && chunk.holders.len() <= target_replicas
            })
        };

        // Nodes keep the files and the parity that a recovery has lost, until they are discarded.
        let is_unknown = |node: NodeId, key: &RecordKey| {
            let is_parity = key.chunk.index.0 >= FIRST_PARITY_CHUNK;
            state.tables.is_quarantined(node, key.chunk.blob.number)
                || (is_parity && state.tables.awaits_discard(node))
        };

        let mut garbage = Vec::new();
        for (id, node) in &view.storage {
            let cannot_punch_holes = nodes
                .iter()
                .any(|other| other.name == NodeName::storage(*id) && other.disk.keeps_holes());
            let awaits_compaction = |condition| {
                condition == RecordCondition::Dead
                    || cannot_punch_holes && condition == RecordCondition::NoTrailer
            };

            for record in node.records.values() {
                let is_garbage = !awaits_compaction(record.condition)
                    && !is_used(id, &record.key)
                    && !is_unknown(*id, &record.key)
                    && !destroyed.contains(*id, &record.key);
                if is_garbage {
                    garbage
                        .push(format!("{} on {} ({:?})", record.key, node.name, record.condition));
                }
            }
        }

        Ok(garbage)
    }

    /// Reads the data of all nodes and checks every invariant.
    pub fn check(
        &mut self,
        nodes: &[InspectedNode],
        depth: InspectionDepth,
        truth: GroundTruth<'_>,
        tally: &Tally,
    ) -> Result<(), Failure> {
        let evidence = Evidence { view: self.inspector.inspect(nodes, depth)?, truth };

        for rule in &mut self.rules {
            let comparisons = (rule.check)(&evidence)
                .map_err(|detail| Failure::correctness(rule.name, detail))?;
            tally.checked(rule.name, comparisons);
        }
        Ok(())
    }
}
