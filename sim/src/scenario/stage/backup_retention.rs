//! Steps that check which backups storage nodes keep, and what these backups permit.

use super::{Nodes, Stage, eventually, require};
use crate::check::backups::{
    BACKUPS_ARE_KEPT, FREEING_NEEDS_INTACT_BACKUPS, NEWER_BACKUPS_ARE_NAMED, find_defect,
};
use crate::check::verdict::{AnyError, Failure};
use crate::cluster::inspect::StoredBackup;
use crate::cluster::operator;
use crate::cluster::test_cluster::TestCluster;
use dfs_client::FileName;
use dfs_client::diagnosis::Diagnosis;
use dfs_core::model::{AttributeChange, ExtendedChange};
use dfs_core::types::id::{NodeId, NodeName};
use dfs_engine::disk::Disk;
use std::time::Duration;
use tokio::time::sleep;

/// The write quorum of the default replication.
const WRITE_QUORUM: usize = 2;
/// How long a step waits for deletions that must not happen.
const QUIET_TIME: Duration = Duration::from_secs(30);
/// The size of the log entries with which [`pad_backups`] fills the backups.
const PADDING_BYTES: u64 = 64 * 1024;

/// A backup on a storage node's disk.
#[derive(Clone, Copy, Debug)]
pub struct HeldBackup {
    node: NodeName,
    backup: StoredBackup,
}

impl HeldBackup {
    fn exists(self, cluster: &TestCluster) -> Result<bool, AnyError> {
        Ok(cluster.machine(self.node)?.disk().durable().open(&self.backup.path()).is_ok())
    }
}

/// Uploads a small file that the checks do not expect to survive.
pub async fn upload_unchecked(stage: &Stage<'_>, name: &str) {
    let upload = async { Ok(stage.observer().put(name, name.as_bytes()).await.map(drop)?) };
    stage.step(format_args!("upload {name} unchecked"), upload).await;
}

/// Reads a file from [`upload_unchecked`].
pub async fn read_unchecked(stage: &Stage<'_>, name: &str) {
    let read = async {
        let bytes = stage.observer().get(name).await?;
        require(bytes == name.as_bytes(), || format!("it contains {bytes:?}"))
    };
    stage.step(format_args!("read {name}"), read).await;
}

/// Adds about `bytes` bytes to the Raft log, but not to the state.
pub async fn pad_backups(stage: &Stage<'_>, bytes: u64) {
    let pad = async {
        let tree = stage.observer().tree();
        let name = FileName::new("padding")?;
        tree.make_directory(name.clone(), stage.users[1].user.world().wall_clock.now()).await?;

        for _ in 0..bytes / PADDING_BYTES {
            let value = Some(vec![1; PADDING_BYTES as usize]);
            let extended = ExtendedChange { name: "user.padding".to_owned(), value };
            tree.set_attributes(name.clone(), AttributeChange::default(), Some(extended)).await?;
        }
        Ok(())
    };
    stage.step("pad the backups", pad).await;
}

/// Returns the newest backup of the storage node with this id.
pub async fn newest_backup(stage: &Stage<'_>, node: u64) -> HeldBackup {
    let node = NodeName::storage(NodeId(node));
    let find = async {
        let backup = StoredBackup::newest(stage.cluster().machine(node)?.disk());
        Ok(HeldBackup { node, backup: backup.ok_or("there is no backup")? })
    };
    stage.step(format_args!("find the backup of {node}"), find).await
}

/// Returns a storage node's last backup from before the first recovery.
pub async fn first_history_backup(stage: &Stage<'_>, node: u64) -> HeldBackup {
    let node = NodeName::storage(NodeId(node));
    let find = async {
        let backups = StoredBackup::all(stage.cluster().machine(node)?.disk());
        let backup = backups.into_iter().filter(|backup| backup.history == 0).max();
        Ok(HeldBackup { node, backup: backup.ok_or("there is no backup")? })
    };
    stage.step(format_args!("find the first history's backup on {node}"), find).await
}

/// Wipes all metadata disks, and recovers a storage node's backup of any history on `node`.
pub async fn recover_held_backup(stage: &Stage<'_>, held: HeldBackup, node: Nodes) {
    let read = async { Ok(held.backup.read(stage.cluster().machine(held.node)?.disk())?) };
    let bytes = stage.step(format_args!("read {held:?}"), read).await;
    stage.recover_backup(node, &bytes).await;
}

/// Tries `meta discard-unknown` without flags. It must delete nothing, and `status` must name
/// the backup.
pub async fn expect_backup_named(stage: &Stage<'_>, held: HeldBackup) {
    let check = async {
        let old_chunks = stage.cluster().stored_chunks()?;
        operator::discard_unless_refused(stage.users[1]).await?;
        sleep(QUIET_TIME).await;

        let summary = stage.summary().await?;
        let path = held.backup.path();
        let is_named = Diagnosis::of(&summary).problems.iter().any(|problem| {
            problem.message.contains(path.trim_start_matches("backups/"))
                && problem.message.contains(&held.node.to_string())
        });
        let has_chunks = stage.cluster().stored_chunks()? == old_chunks;
        let has_backup = held.exists(&stage.cluster())?;

        stage.users[1].shared.tally.checked(NEWER_BACKUPS_ARE_NAMED, 1);
        if is_named && !summary.is_healthy() && has_chunks && has_backup {
            return Ok(());
        }
        let detail = format!(
            "named: {is_named}; chunks kept: {has_chunks}; backup kept: {has_backup}; {:?}",
            summary.problems
        );
        Err(Failure::correctness(NEWER_BACKUPS_ARE_NAMED, detail).into())
    };
    stage.step(format_args!("{held:?} is named"), check).await;
}

/// Requires that a backup stays on its disk for a while.
pub async fn expect_backup_kept(stage: &Stage<'_>, held: HeldBackup) {
    let check = async {
        sleep(QUIET_TIME).await;
        stage.users[1].shared.tally.checked(BACKUPS_ARE_KEPT, 1);
        if held.exists(&stage.cluster())? {
            return Ok(());
        }
        Err(Failure::correctness(BACKUPS_ARE_KEPT, "it was deleted".to_owned()).into())
    };
    stage.step(format_args!("{held:?} is kept"), check).await;
}

/// Waits until a backup is deleted.
pub async fn expect_backup_dropped(stage: &Stage<'_>, held: HeldBackup) {
    let is_gone = async || held.exists(&stage.cluster()).ok().filter(|exists| !exists);
    stage.step(format_args!("{held:?} is dropped"), eventually(is_gone)).await;
}

/// Waits until a storage node has fewer than `chunks` chunks. W backups must then be intact.
pub async fn expect_freed_after_intact_backups(stage: &Stage<'_>, chunks: usize) {
    let check = async {
        let has_deleted = async || {
            let disks = stage.cluster().stored_chunks().ok()?;
            disks.iter().any(|records| records.len() < chunks).then_some(())
        };
        eventually(has_deleted).await?;

        let mut intact_count = 0;
        for node in &stage.cluster().cluster.storage {
            let disk = node.machine().disk();
            if let Some(backup) = StoredBackup::newest(disk) {
                intact_count += usize::from(find_defect(&backup.open(disk)?)?.is_none());
            }
        }

        stage.users[1].shared.tally.checked(FREEING_NEEDS_INTACT_BACKUPS, 1);
        if intact_count >= WRITE_QUORUM {
            return Ok(());
        }
        let detail = format!("chunks were deleted with {intact_count} intact backups");
        Err(Failure::correctness(FREEING_NEEDS_INTACT_BACKUPS, detail).into())
    };
    stage.step("chunks are freed", check).await;
}
