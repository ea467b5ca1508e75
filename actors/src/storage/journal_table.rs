//! The [journals](dfs_core::journal) that this process has opened or closed.

use dfs_core::limit::NODE_JOURNALS_MAX;
use dfs_core::model::JournalId;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::time::ClusterTime;
use std::collections::BTreeMap;

/// The journals of one process, until their records may be deleted. The leader's limits bound them.
#[derive(Debug, Default)]
pub struct JournalTable {
    journals: BTreeMap<JournalId, Journal>,
    open_count: usize,
}

#[derive(Clone, Copy, Debug)]
struct Journal {
    is_open: bool,
    /// Number of records that this node has acknowledged.
    records: u32,
    /// Until then, only this entry keeps the mount from opening the journal again.
    opens_until: ClusterTime,
}

impl JournalTable {
    /// Opens a journal that this process has neither opened nor closed before.
    pub(super) fn open(&mut self, id: JournalId, opens_until: ClusterTime) -> Result<(), Refusal> {
        (!self.journals.contains_key(&id)).ok_or(Refusal::UploadGone)?;
        (self.open_count < NODE_JOURNALS_MAX).ok_or(Refusal::Overloaded)?;
        self.journals.insert(id, Journal { is_open: true, records: 0, opens_until });
        self.open_count += 1;
        Ok(())
    }

    /// Counts a durable record. Fails if the journal is closed, and must not be acknowledged then.
    pub(super) fn acknowledge(&mut self, id: JournalId) -> Result<u32, Refusal> {
        let journal = self.journals.get_mut(&id).filter(|journal| journal.is_open);
        let journal = journal.ok_or(Refusal::UploadGone)?;
        journal.records += 1;
        Ok(journal.records)
    }

    /// Closes a journal for good, even one that was never opened. Returns its number of records.
    pub(super) fn close(&mut self, id: JournalId, opens_until: ClusterTime) -> u32 {
        let unopened = Journal { is_open: false, records: 0, opens_until };
        let journal = self.journals.entry(id).or_insert(unopened);
        self.open_count -= usize::from(std::mem::take(&mut journal.is_open));
        journal.records
    }

    /// Returns the journals that nobody can open any more, with their numbers of records.
    pub(super) fn expired(&self, now: ClusterTime) -> Vec<(JournalId, u32)> {
        let journals = self.journals.iter().filter(|(_, journal)| journal.opens_until < now);
        journals.map(|(id, journal)| (*id, journal.records)).collect()
    }

    /// Forgets one of the [expired](Self::expired) journals.
    pub(super) fn forget(&mut self, id: JournalId) {
        if let Some(journal) = self.journals.remove(&id) {
            self.open_count -= usize::from(journal.is_open);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_core::types::id::{BlobId, BlobNumber};

    /// No journal is opened twice, or after the leader has closed it, and a closed one is silent.
    #[test]
    fn a_closed_journal_acknowledges_nothing_and_is_never_opened_again() {
        let [first, second] =
            [1, 2].map(|random| JournalId(BlobId { number: BlobNumber(0), random }));
        let until = ClusterTime(10);
        let mut table = JournalTable::default();

        assert_eq!(table.open(first, until), Ok(()));
        assert_eq!(table.open(first, until), Err(Refusal::UploadGone));
        assert_eq!(table.acknowledge(first), Ok(1));
        assert_eq!([first, second].map(|id| table.close(id, until)), [1, 0]);

        for id in [first, second] {
            assert_eq!(table.open(id, until), Err(Refusal::UploadGone));
            assert_eq!(table.acknowledge(id), Err(Refusal::UploadGone));
        }
        assert_eq!(table.expired(until), []);
        assert_eq!(table.expired(ClusterTime(11)), [(first, 1), (second, 0)]);
    }
}
