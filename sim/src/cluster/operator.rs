//! Operator tasks on a simulated cluster, such as recovering the metadata and retiring storage
//! nodes.

mod advised_recovery;
mod backup_chain;
mod chain_recovery;
mod classes;
mod coded_recovery;
mod redundancy;
mod settings_override;

pub use advised_recovery::{ADVISED_RECOVERY_IS_NEWEST, Hazard, recover_as_advised};
pub use backup_chain::BACKUPS_KEEP_UP;
pub use chain_recovery::{ChainMishap, recover_from_chain};
pub use classes::{CLASSES_SETTLE, until_classes_settle};
pub use coded_recovery::{CODED_FILES_ARE_RECOVERED, recover_after_coding};
pub use redundancy::{
    FILES_GET_CODED, can_code, can_code_without, restore_redundancy, until_coded, write_coded_file,
    write_large_file,
};
pub use settings_override::{NEVER_MS, override_settings};

use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::fault::{Fault, FaultKind};
use crate::cluster::inspect::IntactRecords;
use crate::cluster::test_cluster::TestCluster;
use crate::cluster::{Member, NodeName};
use crate::workload::checked_user::{CHUNK_BYTES, CheckedUser};
use crate::workload::content::Content;
use crate::workload::held_upload::HeldUpload;
use dfs_client::{Client, ClientError, FileName};
use dfs_core::model::BalanceState;
use dfs_core::model::refusal::Refusal;
use dfs_core::wire::metadata::{DiscardRisks, NodeMode};
use dfs_core::wire::problem::Problem;
use dfs_nodes::{BackupSource, RecoverySource};
use dfs_transport::authority::Authority;
use std::io::IoSlice;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

pub const METADATA_IS_RECOVERED: &str = "metadata-is-recovered";
pub const OLD_METADATA_IS_STOPPED: &str = "old-metadata-is-stopped";
pub const DRAINS_END: &str = "drains-end";

pub const MOVES_END: &str = "moves-end";

/// Maximum time for a drain.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(600);
/// Number of log entries that rolled-back metadata nodes write before storage nodes start.
const FORKED_ENTRIES: u64 = 30;
/// Maximum time for rolled-back metadata nodes to stop serving once storage nodes start.
const NOTICED_WITHIN: Duration = Duration::from_secs(15);
/// Maximum number of attempts to read a backup.
const BACKUP_TRIES_MAX: u32 = 5;
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Where a recovery takes the metadata from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecoverFrom {
    Backup,
    Survivor,
}

/// Destroys the metadata cluster, and checks a recovery of an older state on `survivor`.
///
/// The older state comes from a backup, or from the disk of `survivor`, which is offline during the
/// last changes. Other users must be idle. `number` must be unique for each call.
pub async fn recover_older_metadata(
    cluster: &mut TestCluster,
    judge: CheckedUser<'_>,
    survivor: NodeName,
    from: RecoverFrom,
    number: u64,
) -> Verdict {
    let client = judge.user.client();
    let deleted_name = format!("recovery/{number}/deleted");
    let lost_name = format!("recovery/{number}/lost");
    let content = small_content(number);

    // Write a file, and preserve this state in a backup or on the stopped survivor.
    let file = client.put(&deleted_name, &content[..]).await?;
    cluster.until_healthy(judge.user).await?;
    let stored_chunks = cluster.stored_chunks()?;
    let backup = if from == RecoverFrom::Backup { Some(read_backup(client).await?) } else { None };
    if from == RecoverFrom::Survivor {
        cluster.inject(Fault::new(FaultKind::Stop, survivor)).await?;
    }

    // Make two changes that the recovery will undo.
    client.put(&lost_name, &content[..]).await?;
    client.tree().delete(file.name, None).await?;

    replace_metadata(cluster, judge, survivor, backup.as_deref(), &stored_chunks).await?;

    // The deleted file must be back, and the file that was written later must be gone.
    judge.shared.tally.checked(METADATA_IS_RECOVERED, 1);
    let deleted_result = client.get(&deleted_name).await.map(|bytes| bytes == content);
    let lost_result = client.get(&lost_name).await.map(drop);
    if !matches!(deleted_result, Ok(true))
        || !matches!(lost_result, Err(ClientError::NotFound { .. }))
    {
        let detail = format!("{deleted_name}: {deleted_result:?}; {lost_name}: {lost_result:?}");
        return Err(Failure::correctness(METADATA_IS_RECOVERED, detail).into());
    }

    // The lost file's name must be free again.
    client.tree().make_directory(FileName::new(lost_name)?, file.attributes).await?;
    Ok(())
}

/// Rolls all metadata machines back to old disk images, and checks that they stop serving.
///
/// The images lack a newer file. The nodes first run alone until their log is longer than before,
/// and then for `time` with the storage nodes. Finally, `survivor` recovers a backup that has the
/// file. Other users must be idle. `number` must be unique for each call.
pub async fn restore_old_metadata(
    cluster: &mut TestCluster,
    judge: CheckedUser<'_>,
    survivor: NodeName,
    time: Duration,
    number: u64,
) -> Verdict {
    let client = judge.user.client();
    let metadata: Vec<NodeName> = cluster.cluster.metadata.iter().map(Member::name).collect();
    let storage: Vec<NodeName> = cluster.cluster.storage.iter().map(Member::name).collect();
    let content = small_content(number);

    // Write a file before taking the disk images, so that they already contain the reservation of
    // the next file's id. The restored metadata could then mistake that file's chunk for the
    // remains of a failed upload.
    let older_file = client.put(&format!("restored/{number}/older"), &content[..]).await?;
    let images: Vec<_> =
        cluster.cluster.metadata.iter().map(|node| node.machine().snapshot()).collect();

    let newer_name = format!("restored/{number}/newer");
    client.put(&newer_name, &content[..]).await?;
    sleep(2 * client.admin().settings().await?.heartbeat_interval()).await;
    cluster.until_healthy(judge.user).await?;
    let stored_chunks = cluster.stored_chunks()?;
    let backup = read_backup(client).await?;

    // Restart only the metadata nodes, from the images, and let their history diverge.
    for node in metadata.iter().chain(&storage) {
        cluster.inject(Fault::new(FaultKind::PowerCut, *node)).await?;
    }
    for (node, image) in metadata.iter().zip(&images) {
        cluster.machine(*node)?.restore(image);
        cluster.recover(*node).await?;
    }
    for directory in 0..FORKED_ENTRIES {
        client
            .tree()
            .make_directory(
                FileName::new(format!("forked/{number}/{directory}"))?,
                older_file.attributes,
            )
            .await?;
    }

    // Once the storage nodes are back, the metadata nodes must notice that they are outdated.
    cluster.recover_all().await?;
    sleep(NOTICED_WITHIN + time).await;
    judge.shared.tally.checked(OLD_METADATA_IS_STOPPED, 1);

    let problems = client.admin().status().await?.problems;
    let read_result = client.get(&newer_name).await.map(drop);
    let is_refused = matches!(read_result, Err(ClientError::Refused(Refusal::RecoveryNeeded)));
    let is_reported = matches!(problems.first(), Some(Problem::MetadataOutdated(_)));
    if !is_refused || !is_reported {
        return Err(Failure::correctness(
            OLD_METADATA_IS_STOPPED,
            format!("{problems:?}; {newer_name}: {read_result:?}"),
        )
        .into());
    }

    // Recovering from the backup must bring the newer file back.
    replace_metadata(cluster, judge, survivor, Some(&backup), &stored_chunks).await?;
    match client.get(&newer_name).await.map(|bytes| bytes == content) {
        Ok(true) => Ok(()),
        read_result => Err(Failure::correctness(
            METADATA_IS_RECOVERED,
            format!("{newer_name}: {read_result:?}"),
        )
        .into()),
    }
}

fn small_content(number: u64) -> Vec<u8> {
    let mut content = vec![0; 10_000];
    Content::new(number, content.len() as u64).fill(0, &mut content);
    content
}

/// Wipes the metadata nodes, and recovers the cluster on `survivor`.
///
/// Without a `backup`, the survivor keeps its disk and recovers from that. `stored_chunks` lists
/// the storage nodes' chunks at the time of the recovered state.
pub async fn replace_metadata(
    cluster: &mut TestCluster,
    judge: CheckedUser<'_>,
    survivor: NodeName,
    backup: Option<&[u8]>,
    stored_chunks: &[IntactRecords],
) -> Verdict {
    start_recovery(cluster, judge, survivor, backup).await?;
    finish_recovery(cluster, judge, stored_chunks).await
}

/// Wipes the metadata nodes, and runs `meta recover` on `survivor`. Starts no node.
async fn start_recovery(
    cluster: &mut TestCluster,
    judge: CheckedUser<'_>,
    survivor: NodeName,
    backup: Option<&[u8]>,
) -> Verdict {
    let nodes: Vec<NodeName> = cluster.cluster.metadata.iter().map(Member::name).collect();
    for node in nodes.into_iter().filter(|node| backup.is_some() || *node != survivor) {
        cluster.inject(Fault::new(FaultKind::EmptyDisk, node)).await?;
    }

    let source = match backup {
        Some(backup) => backup_file(cluster, survivor, backup)?,
        None => RecoverySource::Own,
    };
    cluster.recover_metadata(survivor, source, judge.user).await
}

/// Starts all nodes after a recovery, and admits the clients again.
async fn finish_recovery(
    cluster: &mut TestCluster,
    judge: CheckedUser<'_>,
    stored_chunks: &[IntactRecords],
) -> Verdict {
    cluster.recover_all().await?;
    cluster.until_healthy(judge.user).await?;
    cluster.admit_clients(judge.user).await?;

    // The metadata has gone back in time, so the invariants must forget the newer state.
    cluster.forget_history(stored_chunks)?;

    // A conversion may have deleted replicas or parity that the recovered metadata still counts.
    if judge.user.client().admin().status().await?.coding.is_some() {
        Box::pin(restore_redundancy(cluster, judge)).await?;
    }
    Ok(())
}

/// Runs `meta discard-unknown --force --skip-offline`, again if the risks change meanwhile.
pub async fn discard_unknown_chunks(judge: CheckedUser<'_>) -> Verdict {
    let admin = judge.user.client().admin();
    let history = admin.status().await?.history;
    loop {
        let risks = admin.discard_risks(history).await?;
        match admin.discard_unknown_chunks(history, risks).await {
            Err(ClientError::Refused(Refusal::DiscardRisksNotAccepted)) => {}
            result => return Ok(result?),
        }
    }
}

/// Runs `meta discard-unknown` without flags, and leaves the checks to the leader, which may refuse.
pub async fn discard_unless_refused(judge: CheckedUser<'_>) -> Verdict {
    let admin = judge.user.client().admin();
    let history = admin.status().await?.history;
    match admin.discard_unknown_chunks(history, DiscardRisks::default()).await {
        Err(ClientError::Refused(Refusal::DiscardRisksNotAccepted)) => Ok(()),
        result => Ok(result?),
    }
}

/// Returns a backup as a file that a recovery on `node` can read.
pub fn backup_file(
    cluster: &TestCluster,
    node: NodeName,
    backup: &[u8],
) -> Result<RecoverySource, AnyError> {
    // Create the file on a scratch copy of the disk, which leaves the node's own disk untouched.
    let file = cluster.machine(node)?.disk().durable_copy().mount().open_or_create("backup")?;
    file.write_at(0, &[IoSlice::new(backup)])?;
    Ok(RecoverySource::Backup(BackupSource::new(file)))
}

/// Reads a backup. Like `dfs-cli`, starts over if the leader or its snapshot changes.
pub async fn read_backup(client: &Client) -> Result<Vec<u8>, ClientError> {
    for _ in 1..BACKUP_TRIES_MAX {
        match read_backup_pages(client).await {
            Err(ClientError::Refused(Refusal::BackupGone)) => sleep(POLL_INTERVAL).await,
            result => return result,
        }
    }
    read_backup_pages(client).await
}

async fn read_backup_pages(client: &Client) -> Result<Vec<u8>, ClientError> {
    let mut backup = Vec::new();
    let mut position = None;
    loop {
        let page = client.admin().read_backup(position).await?;
        backup.extend(page.bytes);

        position = page.next;
        if position.is_none() {
            return Ok(backup);
        }
    }
}

/// Waits until no chunk needs a draining storage node any more.
pub async fn until_drained(judge: CheckedUser<'_>, node: NodeName) -> Verdict {
    let start = Instant::now();
    loop {
        let progress = judge.user.client().admin().drain_progress(node.id, start).await?;
        if progress.is_done() {
            judge.shared.tally.checked(DRAINS_END, 1);
            return Ok(());
        }

        if start.elapsed() > DRAIN_TIMEOUT {
            return Err(
                Failure::liveness(DRAINS_END, format!("{node} still has {progress:?}")).into()
            );
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits for a storage node to drain, and replaces it with an empty node of the same id.
pub async fn replace_drained(
    cluster: &mut TestCluster,
    judge: CheckedUser<'_>,
    node: NodeName,
) -> Verdict {
    until_drained(judge, node).await?;

    // Wipe and remove the node, and then allow its id to join again.
    cluster.inject(Fault::new(FaultKind::EmptyDisk, node)).await?;
    judge.user.client().admin().set_node_mode(node.id, NodeMode::Removed).await?;
    judge.user.client().admin().set_node_mode(node.id, NodeMode::Active).await?;

    cluster.recover(node).await?;
    cluster.until_healthy(judge.user).await.map(drop)
}

/// Drains and replaces these storage nodes one by one while an upload is open.
///
/// `number` must be unique for each call.
pub async fn replace_during_upload(
    cluster: &mut TestCluster,
    judge: CheckedUser<'_>,
    nodes: &[NodeName],
    number: u64,
) -> Verdict {
    let chunk_bytes = u64::from(CHUNK_BYTES);
    // Write 3.5 of the file's 5 chunks, and leave the upload open.
    let upload = HeldUpload::begin(
        judge,
        FileName::new(format!("held/{number}"))?,
        7 * chunk_bytes / 2,
        5 * chunk_bytes,
    )
    .await?;

    for node in nodes {
        match judge.user.client().admin().set_node_mode(node.id, NodeMode::Draining).await {
            // Skip a node that cannot be drained because the cluster needs its failure domain.
            Err(ClientError::Refused(Refusal::DomainNeeded(_))) => continue,
            result => result?,
        }
        replace_drained(cluster, judge, *node).await?;
    }

    upload.finish().await
}

/// Moves a storage node's host to another zone, which restarts all nodes on that host.
pub async fn move_to_zone(
    cluster: &mut TestCluster,
    judge: CheckedUser<'_>,
    node: NodeName,
    zone: u64,
) -> Verdict {
    let nodes = cluster.cluster.neighbours(node)?;
    for node in &nodes {
        cluster.inject(Fault::new(FaultKind::Stop, *node)).await?;
        cluster.cluster.member_mut(*node)?.set_zone(zone);
    }

    for node in nodes {
        cluster.recover(node).await?;
    }
    cluster.until_healthy(judge.user).await.map(drop)
}

/// Waits until rebalancing has stopped, and no chunk is misplaced.
pub async fn until_balanced(judge: CheckedUser<'_>) -> Verdict {
    let client = judge.user.client();
    let start = Instant::now();
    loop {
        sleep(POLL_INTERVAL).await;
        let balance = client.admin().status().await?.repair.balance;
        let totals = client.admin().count_copies(None, drop).await?;

        if balance.state == BalanceState::Balanced && totals.misplaced == 0 {
            judge.shared.tally.checked(MOVES_END, 1);
            return Ok(());
        }
        if start.elapsed() > DRAIN_TIMEOUT {
            return Err(Failure::liveness(MOVES_END, format!("{balance:?}, {totals:?}")).into());
        }
    }
}

/// Rotates the cluster's certificate issuer after `pause`.
///
/// Faults may interrupt the rotation at any step.
pub async fn rotate_issuer(
    judge: CheckedUser<'_>,
    root: Rc<Authority>,
    pause: Duration,
) -> Verdict {
    sleep(pause).await;

    // Use the initial metadata history number. Only a recovery changes it, and runs that rotate the
    // issuer never recover their metadata.
    let issuer = root.new_issuer(judge.user.world(), Default::default())?;
    let result =
        judge.user.process().run(Box::pin(judge.user.client().joining().rotate(&issuer))).await;

    judge.shared.trace.record("operator", format_args!("rotated the issuer: {result:?}"));
    judge.shared.tally.fault("rotate-issuer");
    Ok(())
}
