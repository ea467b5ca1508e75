//! Checks that the storage nodes' backups of the metadata hold what their names claim.
//!
//! A node reports the log index in its newest backup's name, and the leader then deletes chunks.

use crate::check::verdict::{AnyError, Failure, Tally, Verdict};
use crate::cluster::WRAPPING_KEY;
use crate::cluster::inspect::StoredBackup;
use crate::cluster::{Cluster, Member};
use crate::world::Machine;
use crate::world::disk::Crash;
use dfs_core::format::{FormatLevel, LevelRange};
use dfs_engine::key_value::Pair;
use dfs_engine::raft::RecoveryError;
use dfs_engine::raft::backup::{BackupDefect, BackupSource};
use dfs_engine::raft::inspect;
use std::collections::BTreeSet;
use std::io;

/// Name of the guarantee that a backup reaches the log index in its name, even after a crash.
pub const BACKUPS_ARE_WHOLE: &str = "backups-are-whole";
/// Name of the guarantee that a backup restores exactly the state that the cluster had.
pub const BACKUPS_EQUAL_STATE: &str = "backups-equal-state";
/// Name of the guarantee that a backup beyond a recovery is named, and its files are kept.
pub const NEWER_BACKUPS_ARE_NAMED: &str = "newer-backups-are-named";
/// Name of the guarantee that a node drops its backup only for newer ones on W hosts.
pub const BACKUPS_ARE_KEPT: &str = "backups-are-kept";
/// Name of the guarantee that damaged backups permit no deletion.
pub const FREEING_NEEDS_INTACT_BACKUPS: &str = "freeing-needs-intact-backups";

/// The format levels of all builds that a run can use.
const LEVELS: LevelRange = LevelRange { oldest: FormatLevel::OLDEST, newest: FormatLevel::TRIAL };

/// The metadata after one log entry, without its secrets.
pub struct StateImage {
    /// The index of that entry.
    pub index: u64,
    rows: BTreeSet<Pair>,
}

impl StateImage {
    /// Copies the state of the metadata node that has applied the most log entries.
    pub fn newest(cluster: &Cluster) -> Result<StateImage, AnyError> {
        let mut images = Vec::new();
        for node in &cluster.metadata {
            images.extend(StateImage::read(node.machine())?);
        }
        images.into_iter().max_by_key(|image| image.index).ok_or("no node has metadata".into())
    }

    fn read(machine: &Machine) -> Result<Option<StateImage>, AnyError> {
        let name = inspect::state_store(&*machine.disk().live_copy().mount())?;
        let Some(store) = machine.stores().peek(&name) else { return Ok(None) };

        let rows = inspect::backed_up_rows(&*store)?.into_iter().collect();
        Ok(inspect::applied(&*store)?.map(|applied| StateImage { index: applied.index, rows }))
    }

    /// Restores a node's newest backup up to this state's log entry, and compares all rows.
    pub async fn compare_with_backup(&self, holder: &Member, tally: &Tally) -> Verdict {
        let disk = holder.machine().disk();
        let backup = StoredBackup::newest(disk).ok_or("the backup has vanished")?;
        let source = BackupSource { until: Some(self.index), ..backup.open(disk)? };

        let mut machine = holder.machine().beside("restore");
        let resources = machine.boot();
        let scope = &resources.world.scope;
        let restore = inspect::restore_for_inspection(
            scope,
            resources.disk,
            resources.stores,
            &source,
            Some(WRAPPING_KEY),
            LEVELS,
        );
        let result = scope.enter(Box::pin(restore)).await;
        let image = StateImage::read(&machine);
        machine.crash(Crash::Process, || {});

        let problem = match result {
            // The node has just fetched a base with a later snapshot.
            Err(RecoveryError::Backup(BackupDefect::OutOfRange { first, .. }))
                if first > self.index =>
            {
                return Ok(());
            }
            Err(error) => Some(error.to_string()),
            Ok(()) => self.find_difference(&image?.ok_or("a backup has restored nothing")?),
        };
        if let Some(problem) = problem {
            let detail = format!("{backup:?} on {} up to {}: {problem}", holder.name(), self.index);
            return Err(Failure::correctness(BACKUPS_EQUAL_STATE, detail).into());
        }

        tally.checked(BACKUPS_EQUAL_STATE, 1);
        Ok(())
    }

    fn find_difference(&self, other: &StateImage) -> Option<String> {
        if other.index != self.index {
            return Some(format!("it ends with the entry {}", other.index));
        }

        let (key, _) = self.rows.symmetric_difference(&other.rows).next()?;
        Some(format!("the row {key:02x?} differs"))
    }
}

/// Returns why a recovery would refuse a backup, if it would.
pub fn find_defect(source: &BackupSource) -> io::Result<Option<BackupDefect>> {
    Ok(source.check(LEVELS)?.err())
}

/// Checks the durable bytes of a node's newest backup, if it has one. The node need not run.
pub fn check_newest(node: &Member, tally: &Tally) -> Verdict {
    let disk = node.machine().disk();
    let Some(backup) = StoredBackup::newest(disk) else { return Ok(()) };

    if let Some(defect) = find_defect(&backup.open(disk)?)? {
        let detail = format!("{backup:?} on {}: {defect}", node.name());
        return Err(Failure::correctness(BACKUPS_ARE_WHOLE, detail).into());
    }

    tally.checked(BACKUPS_ARE_WHOLE, 1);
    Ok(())
}
