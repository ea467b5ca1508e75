//! Decides which metadata a recovery may choose without asking the operator. See
//! docs/internals/recovery.md.
//!
//! A storage node's description of its backups is only a claim. A false one can make the recovery
//! ask, but cannot make it choose a forged backup: the caller compares the downloaded contents.

use crate::types::backup::BackupId;
use crate::types::id::{History, NodeName, Role};
use crate::wire::metadata::ListedBackup;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// Backups whose sizes differ by less than about this many bytes count as equally large.
const SIZE_STEP_BYTES: u64 = 64 << 20;
/// How many ticks count on the word of one host. A leader writes at most this many in the default
/// interval between backups.
const UNCONFIRMED_TICKS_MAX: u64 = 360;

/// Metadata from which a recovery can start: a storage node's backup, or the local node's own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The node that has it.
    pub node: NodeName,
    /// The address at which the node responded.
    pub address: SocketAddr,
    /// The node's host, if all rosters list the node with it, and at this address.
    pub host: Option<String>,
    /// How recent it is.
    pub backup: ListedBackup,
    /// False if it turned out to be damaged, or an old copy.
    pub is_usable: bool,
    /// What else the operator should know about it. May be empty.
    pub note: String,
}

impl Candidate {
    /// Returns true for the metadata in the recovering node's own data directory.
    #[must_use]
    pub fn is_own(&self) -> bool {
        self.node.role == Role::Metadata
    }

    /// Returns true if this candidate is newer than `other` by more than the passing of time.
    fn has_changes_after(&self, other: BackupId) -> bool {
        BackupId { entry: self.backup.last_change, ..self.backup.id } > other
    }
}

/// What a recovery found on its own node and on the storage nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survey {
    /// The candidates, newest first.
    pub candidates: Vec<Candidate>,
    /// The storage nodes that did not list their backups, each with the reason.
    pub silent: BTreeMap<NodeName, String>,
    /// The histories of the storage nodes that responded, one for each.
    pub histories: Vec<History>,
    /// True if all storage nodes are on the machine that runs the recovery.
    pub is_single_host: bool,
}

/// What a recovery may restore without asking. The numbers are indexes of [`Survey::candidates`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Choice {
    /// The node's own metadata.
    Own,
    /// The first of these backups that is intact.
    AnyOf(Vec<usize>),
    /// A state that two of these backups on different hosts have at the log entry `until`.
    TwoOf {
        /// The backups to compare, smallest first, so that an inflated one is not downloaded.
        backups: Vec<usize>,
        /// The last log entry that all of them have. None has a later change.
        until: u64,
    },
}

/// Why a recovery leaves the choice to the operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Doubt {
    /// The operator asked only for the list.
    #[error("nothing was changed")]
    DryRun,
    /// A storage node did not respond, or none was found.
    #[error("a storage node that did not respond may have a newer backup")]
    Silent,
    /// No two hosts have the newest state.
    #[error("no second host confirms the newest backup, so it could be a stolen node's forgery")]
    Unconfirmed,
    /// The candidate that the operator named is missing, or the chosen ones cannot be restored.
    #[error("the chosen metadata is missing or cannot be restored")]
    Unusable,
    /// The operator chose this state, and another one is newer.
    #[error("the chosen metadata ends at log entry {}, and is not the newest", .0.entry)]
    Older(BackupId),
}

impl Survey {
    /// Returns true if some candidate has changes that the state `id` lacks, or a later history.
    #[must_use]
    pub fn has_newer_than(&self, id: BackupId) -> bool {
        self.candidates.iter().any(|candidate| candidate.has_changes_after(id))
    }

    /// Chooses among the newest candidates.
    ///
    /// # Errors
    /// [`Doubt`] says why the operator must choose.
    pub fn choose(&self) -> Result<Choice, Doubt> {
        self.is_complete().ok_or(Doubt::Silent)?;

        let newest = self.candidates.iter().enumerate().filter(|(_, candidate)| {
            candidate.is_usable && !self.has_newer_than(candidate.backup.id)
        });
        if newest.clone().any(|(_, candidate)| candidate.is_own()) {
            return Ok(Choice::Own);
        }

        // A node outside the roster may have been removed because it was stolen.
        let (mut backups, holders): (Vec<usize>, Vec<&Candidate>) =
            newest.filter(|(_, candidate)| candidate.host.is_some()).unzip();
        let hosts: BTreeSet<_> = holders.iter().map(|holder| &holder.host).collect();

        match holders.iter().map(|holder| holder.backup.id.entry).min() {
            Some(_) if self.is_single_host => Ok(Choice::AnyOf(backups)),
            Some(until) if hosts.len() > 1 => {
                backups.sort_by_key(|index| self.candidates[*index].backup.bytes / SIZE_STEP_BYTES);
                Ok(Choice::TwoOf { backups, until })
            }
            _ => Err(Doubt::Unconfirmed),
        }
    }

    /// Returns the last log entry that counts as recovered if the state `id` is restored.
    ///
    /// That includes later entries that only advance the time, so that `status` does not report
    /// their backups. It does so only if no node can have more, because a node may lie about them.
    #[must_use]
    pub fn last_recovered_entry(&self, id: BackupId) -> u64 {
        let holders = self.candidates.iter().filter(|held| held.backup.id.history == id.history);
        if !self.is_complete() || holders.clone().any(|held| held.backup.last_change > id.entry) {
            return id.entry;
        }

        // Ignore a claim far beyond the entries that two hosts have. It would hide the backups of
        // nodes that no roster lists.
        let listed = holders.clone().filter(|held| held.host.is_some());
        let furthest_host = listed.clone().max_by_key(|held| held.backup.id).map(|held| &held.host);
        let confirmed_entry = listed
            .filter(|held| self.is_single_host || Some(&held.host) != furthest_host)
            .map(|held| held.backup.id.entry)
            .fold(id.entry, u64::max);

        holders
            .map(|held| held.backup.id.entry)
            .filter(|entry| entry.saturating_sub(confirmed_entry) <= UNCONFIRMED_TICKS_MAX)
            .fold(id.entry, u64::max)
    }

    fn is_complete(&self) -> bool {
        self.silent.is_empty() && !self.histories.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::id::NodeId;

    /// Returns a backup of history 0 on `host`. Its entries after `last_change` are ticks.
    fn held(host: &str, last_change: u64, entry: u64) -> Candidate {
        Candidate {
            node: NodeName::storage(NodeId(1)),
            address: ([10, 0, 0, 1], 7002).into(),
            host: Some(host.to_owned()),
            backup: ListedBackup { id: id(entry), last_change, bytes: 1 },
            is_usable: true,
            note: String::new(),
        }
    }

    fn own(entry: u64) -> Candidate {
        Candidate { node: NodeName::metadata(NodeId(1)), host: None, ..held("", entry, entry) }
    }

    fn id(entry: u64) -> BackupId {
        BackupId { history: 0, entry }
    }

    fn survey<const N: usize>(candidates: [Candidate; N]) -> Survey {
        Survey { candidates: candidates.into(), histories: vec![History(0)], ..Survey::default() }
    }

    #[test]
    fn backups_that_differ_only_by_ticks_are_compared_at_the_earlier_end() {
        let survey = survey([held("a", 50, 60), held("b", 50, 55), held("c", 40, 49)]);

        assert_eq!(survey.choose(), Ok(Choice::TwoOf { backups: vec![0, 1], until: 55 }));
        assert!(!survey.has_newer_than(id(50)) && survey.has_newer_than(id(49)));
        assert_eq!([55, 49].map(|entry| survey.last_recovered_entry(id(entry))), [60, 49]);
    }

    #[test]
    fn one_host_cannot_hide_later_backups_behind_many_ticks() {
        let forged = held("a", 50, u64::MAX);
        let stranger = Candidate { host: None, ..forged.clone() };
        let lying = survey([forged.clone(), forged, stranger, held("b", 50, 60)]);
        assert_eq!(lying.last_recovered_entry(id(50)), 60);

        let honest = survey([held("a", 50, 9_100), held("b", 50, 9_000)]);
        assert_eq!(honest.last_recovered_entry(id(50)), 9_100);

        let single_host = Survey { is_single_host: true, ..survey([held("a", 50, 9_100)]) };
        assert_eq!(single_host.last_recovered_entry(id(50)), 9_100);
    }

    #[test]
    fn an_inflated_backup_is_tried_last() {
        let mut survey = survey([held("a", 9, 9), held("b", 9, 9), held("c", 9, 9)]);
        survey.candidates[0].backup.bytes = u64::MAX;
        assert_eq!(survey.choose(), Ok(Choice::TwoOf { backups: vec![1, 2, 0], until: 9 }));
    }

    #[test]
    fn two_disks_of_one_host_do_not_outvote_older_backups() {
        let candidates = [held("a", 90, 90), held("a", 90, 90), held("b", 9, 9), held("c", 9, 9)];
        assert_eq!(survey(candidates).choose(), Err(Doubt::Unconfirmed));
    }

    #[test]
    fn a_node_outside_the_roster_is_never_chosen() {
        let stranger = Candidate { host: None, ..held("", 90, 90) };
        for is_single_host in [false, true] {
            let survey = Survey { is_single_host, ..survey([stranger.clone(), held("a", 9, 9)]) };
            assert_eq!(survey.choose(), Err(Doubt::Unconfirmed));
        }
        assert_eq!(survey([stranger, held("a", 90, 90)]).choose(), Err(Doubt::Unconfirmed));
    }

    #[test]
    fn a_single_host_needs_no_confirmation() {
        let survey = Survey { is_single_host: true, ..survey([held("a", 9, 9), held("a", 5, 5)]) };
        assert_eq!(survey.choose(), Ok(Choice::AnyOf(vec![0])));
    }

    #[test]
    fn the_own_metadata_is_chosen_only_if_it_is_the_newest() {
        assert_eq!(survey([held("a", 50, 60), own(50)]).choose(), Ok(Choice::Own));
        assert_eq!(survey([held("a", 51, 60), own(50)]).choose(), Err(Doubt::Unconfirmed));

        let old_copy = Candidate { is_usable: false, ..own(0) };
        assert_eq!(survey([old_copy]).choose(), Err(Doubt::Unconfirmed));
    }

    #[test]
    fn a_later_history_wins_over_a_later_entry() {
        let mut recovered = held("a", 5, 5);
        recovered.backup.id.history = 1;
        assert!(survey([recovered, held("b", 90, 90)]).has_newer_than(id(90)));
    }

    #[test]
    fn a_silent_node_leaves_the_choice_to_the_operator() {
        let mut survey = survey([own(70), held("a", 50, 80), held("b", 50, 60)]);
        survey.silent.insert(NodeName::storage(NodeId(3)), String::new());

        assert_eq!(survey.choose(), Err(Doubt::Silent));
        assert_eq!(survey.last_recovered_entry(id(70)), 70);
        assert_eq!(Survey::default().choose(), Err(Doubt::Silent));
    }
}
