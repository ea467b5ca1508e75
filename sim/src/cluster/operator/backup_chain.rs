//! Lets the storage nodes' backups grow by increments, and damages them while their holders run.

use crate::check::backups::{StateImage, find_defect};
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::inspect::StoredBackup;
use crate::cluster::test_cluster::TestCluster;
use crate::cluster::{Member, NodeName};
use crate::workload::checked_user::CheckedUser;
use crate::world::random::Random;
use dfs_client::FileName;
use dfs_core::limit::BACKUP_NODES;
use dfs_engine::raft::backup::BackupSource;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Name of the guarantee that backups follow the metadata, and that damaged ones are replaced.
pub const BACKUPS_KEEP_UP: &str = "backups-keep-up";

/// The interval between backups that the functions in this module expect.
pub(super) const BACKUP_INTERVAL_MS: u64 = 2_000;
/// The size of a backup's footer, which each increment overwrites.
pub(super) const FOOTER_BYTES: u64 = 27;

/// The number of holders to wait for. A cluster has that many even if one node is offline.
const HOLDERS_MIN: usize = 2;
const BACKED_UP_WITHIN: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A running node with its newest backup.
#[derive(Clone, Copy)]
pub(super) struct Holder {
    pub node: NodeName,
    pub backup: StoredBackup,
}

impl Holder {
    /// Returns a copy of the backup, which can be changed without affecting the node.
    pub fn open(self, cluster: &TestCluster) -> Result<BackupSource, AnyError> {
        Ok(self.backup.open(cluster.machine(self.node)?.disk())?)
    }
}

/// Creates a directory, and returns the nodes that have backed it up: at least two.
///
/// One of their backups is restored, and compared with the metadata.
pub(super) async fn add_increment(
    cluster: &TestCluster,
    judge: CheckedUser<'_>,
    directory: &str,
    random: &mut Random,
) -> Result<Vec<Holder>, AnyError> {
    let client = judge.user.client();
    let now = judge.user.world().wall_clock.now();
    client.tree().make_directory(FileName::new(directory)?, now).await?;

    let history = client.admin().status().await?.history.number();
    let state = StateImage::newest(&cluster.cluster)?;
    let oldest = StoredBackup { history, last: state.index };

    let deadline = Instant::now() + BACKED_UP_WITHIN;
    while holders_since(cluster, oldest).len() < HOLDERS_MIN {
        pause_before(deadline, || format!("too few nodes have {oldest:?}")).await?;
    }
    judge.shared.tally.checked(BACKUPS_KEEP_UP, 1);

    let holders = holders_since(cluster, oldest);
    let sample = cluster.cluster.member(holders[random.index(holders.len())].node)?;
    state.compare_with_backup(sample, &judge.shared.tally).await?;

    // The files may have been renamed meanwhile.
    Ok(holders_since(cluster, oldest))
}

/// Damages a running node's chain, and waits until that node or another one has fetched a new base.
pub(super) async fn damage_chain(
    cluster: &TestCluster,
    judge: CheckedUser<'_>,
    Holder { node, backup }: Holder,
    random: &mut Random,
) -> Verdict {
    let disk = cluster.machine(node)?.disk();
    let directory = disk.mount();
    let file = directory.open(&backup.path())?;
    let offset = random.within(0..=file.length()? - FOOTER_BYTES - 1);

    let fault = match random.index(4) {
        0 => {
            directory.remove(&backup.path())?;
            directory.sync_directory("backups")?;
            "backup-deleted"
        }
        1 => {
            file.set_length(offset)?;
            file.sync_data()?;
            "backup-truncated"
        }
        _ => {
            disk.flip_bit(&backup.path(), offset, random.index(8) as u8)?;
            "backup-rot"
        }
    };
    drop(file);
    judge.shared.trace.record("fault", format_args!("{fault} {node} byte {offset}"));
    judge.shared.tally.fault(fault);

    let deadline = Instant::now() + BACKED_UP_WITHIN;
    loop {
        sleep(Duration::from_millis(BACKUP_INTERVAL_MS)).await;
        let intact_nodes = nodes_with_intact_backups(cluster, backup)?;
        if intact_nodes.contains(&node) {
            break;
        }

        // A node that has lost its place keeps the damaged file. Remove that for later checks.
        if intact_nodes.len() >= BACKUP_NODES && !reports_backup(judge, node).await? {
            if let Some(newest) = StoredBackup::newest(disk)
                && find_defect(&newest.open(disk)?)?.is_some()
            {
                directory.remove(&newest.path())?;
                directory.sync_directory("backups")?;
            }
            break;
        }
        pause_before(deadline, || format!("{node} does not replace {backup:?}: {fault}")).await?;
    }

    judge.shared.tally.checked(BACKUPS_KEEP_UP, 1);
    Ok(())
}

/// Returns the running nodes whose newest backup is no older than `oldest`.
fn holders_since(cluster: &TestCluster, oldest: StoredBackup) -> Vec<Holder> {
    let holder = |node: &Member| {
        let backup = StoredBackup::newest(node.machine().disk())?;
        (node.runs() && backup >= oldest).then_some(Holder { node: node.name(), backup })
    };
    cluster.cluster.storage.iter().filter_map(holder).collect()
}

fn nodes_with_intact_backups(
    cluster: &TestCluster,
    oldest: StoredBackup,
) -> Result<Vec<NodeName>, AnyError> {
    let mut nodes = Vec::new();
    for holder in holders_since(cluster, oldest) {
        if find_defect(&holder.open(cluster)?)?.is_none() {
            nodes.push(holder.node);
        }
    }
    Ok(nodes)
}

/// Returns true if the leader counts a backup on this node.
async fn reports_backup(judge: CheckedUser<'_>, node: NodeName) -> Result<bool, AnyError> {
    let nodes = judge.user.client().admin().nodes().await?.storage;
    let load = nodes.iter().find(|other| other.address.node == node.id).and_then(|node| node.load);
    Ok(load.is_some_and(|load| load.backup_age_ms.is_some()))
}

/// Pauses briefly, or fails with `detail` after the deadline.
async fn pause_before(deadline: Instant, detail: impl FnOnce() -> String) -> Verdict {
    if Instant::now() > deadline {
        return Err(Failure::liveness(BACKUPS_KEEP_UP, detail()).into());
    }
    sleep(POLL_INTERVAL).await;
    Ok(())
}
