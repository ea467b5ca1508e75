//! Tracks the mounts that write to mirrors' sources, and whom each demotion interrupted.
//!
//! The table is in the leader's memory, and its times are from a monotonic clock. See
//! docs/internals/mirrors.md.

use crate::limit::NAMED_WRITERS_MAX;
use crate::types::id::InodeId;
use crate::wire::metadata::{SourceWriter, SourceWriters};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A mount that hangs or is cut off counts as a writer for this long.
const REPORT_VALIDITY: Duration = Duration::from_secs(600);
/// Maximum number of mounts that are tracked for one source.
const MOUNTS_MAX: usize = 1024;

/// The writers of all sources.
#[derive(Debug, Default)]
pub struct WriterTable {
    /// The Raft term to which the table belongs.
    term: u64,
    /// The writing mounts of each source, with the times of their last reports.
    mounts: BTreeMap<InodeId, BTreeMap<SourceWriter, Duration>>,
    /// The writers at each source's last demotion. They stay after their writes have failed.
    interrupted: BTreeMap<InodeId, BTreeSet<SourceWriter>>,
}

impl WriterTable {
    /// Returns the table for a Raft term. It has no writers yet, because another node may have led.
    pub fn in_term(&mut self, term: u64) -> &mut WriterTable {
        if self.term != term {
            *self = WriterTable { term, ..WriterTable::default() };
        }
        self
    }

    /// Records that a mount is writing to exactly these sources.
    pub fn handle_report(
        &mut self,
        now: Duration,
        mount: &SourceWriter,
        roots: &BTreeSet<InodeId>,
    ) {
        self.mounts.retain(|_, mounts| {
            mounts.remove(mount);
            !mounts.is_empty()
        });

        for root in roots {
            let mounts = self.mounts.entry(*root).or_default();
            if mounts.len() >= MOUNTS_MAX {
                mounts.pop_last();
            }
            mounts.insert(mount.clone(), now);

            // A file that was opened just before a demotion is reported after it.
            if let Some(writers) = self.interrupted.get_mut(root)
                && writers.len() < NAMED_WRITERS_MAX
            {
                writers.insert(mount.clone());
            }
        }
    }

    /// Forgets a source's last demotion, because it has been writable since.
    pub fn forget_demotion(&mut self, root: InodeId) {
        self.interrupted.remove(&root);
    }

    /// Remembers the writers of a source that was just demoted. `stored` are those in the metadata.
    pub fn handle_demotion(&mut self, now: Duration, root: InodeId, stored: Vec<SourceWriter>) {
        let writers = self.writing_mounts(now, root).chain(stored).collect();
        self.interrupted.insert(root, writers);
    }

    /// Returns a source's writers, including the `stored` ones.
    #[must_use]
    pub fn list(
        &self,
        now: Duration,
        root: InodeId,
        is_demoted: bool,
        stored: Vec<SourceWriter>,
    ) -> SourceWriters {
        let interrupted = self.interrupted.get(&root).filter(|_| is_demoted);
        let mut writers: BTreeSet<_> = self.writing_mounts(now, root).chain(stored).collect();
        writers.extend(interrupted.into_iter().flatten().cloned());

        let has_writers = !writers.is_empty();
        let has_missed_demotion = is_demoted && interrupted.is_none();
        let is_certain = has_writers || !has_missed_demotion;
        SourceWriters {
            named: writers.into_iter().take(NAMED_WRITERS_MAX).collect(),
            has_writers: is_certain.then_some(has_writers),
        }
    }

    fn writing_mounts(&self, now: Duration, root: InodeId) -> impl Iterator<Item = SourceWriter> {
        let reports = self.mounts.get(&root).into_iter().flatten();
        reports
            .filter(move |(_, time)| now < **time + REPORT_VALIDITY)
            .map(|(mount, _)| mount.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_demotion_remembers_the_mounts_that_it_interrupted() {
        let now = Duration::ZERO;
        let root = InodeId::ROOT;
        let mount = SourceWriter::Mount { user: "alice".into(), label: "login:/mnt".into() };
        let has_writers = |table: &WriterTable| table.list(now, root, true, Vec::new()).has_writers;
        let mut table = WriterTable::default();

        // The mount drops its file after the demotion.
        table.handle_report(now, &mount, &BTreeSet::from([root]));
        table.handle_demotion(now, root, Vec::new());
        table.handle_report(now, &mount, &BTreeSet::new());
        assert_eq!(has_writers(&table), Some(true));

        table.handle_demotion(now, root, Vec::new());
        assert_eq!(has_writers(&table), Some(false));
        assert_eq!(has_writers(table.in_term(2)), None);
    }
}
