//! What an operator does to a simulated cluster: recovers its metadata, and retires storage nodes.

use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::fault::{Fault, FaultKind};
use crate::cluster::inspect::WholeRecords;
use crate::cluster::test_cluster::TestCluster;
use crate::cluster::{Member, NodeName};
use crate::workload::checked_user::{CHUNK_BYTES, CheckedUser};
use crate::workload::content::Content;
use crate::workload::held_upload::HeldUpload;
use dfs_client::{Client, ClientError, FileName};
use dfs_core::health::Problem;
use dfs_core::refusal::Refusal;
use dfs_core::repair::BalanceState;
use dfs_core::wire::metadata::NodeMode;
use dfs_nodes::RecoverySource;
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
/// Number of log entries that old metadata writes before it meets the storage nodes.
const FORKED_ENTRIES: u64 = 30;
/// Maximum time from the start of the storage nodes until old metadata has stopped.
const NOTICED_WITHIN: Duration = Duration::from_secs(15);
/// Maximum number of attempts to read a backup.
const BACKUP_TRIES_MAX: u32 = 5;
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Loses the metadata cluster after some changes, and recovers it on `survivor` as it was before them: from a backup, or from the
/// disk of this node, which was down meanwhile. Other users must be idle. `number` must differ between calls.
pub async fn recover_older_metadata(
    cluster: &mut TestCluster,
    judge: CheckedUser<'_>,
    survivor: NodeName,
    from_backup: bool,
    number: u64,
) -> Verdict {
    let client = judge.user.client();
    let (deleted, lost) = (format!("recovery/{number}/deleted"), format!("recovery/{number}/lost"));
    let content = small_content(number);
    let file = client.put(&deleted, &content[..]).await?;
    cluster.until_whole(judge.user).await?;
    let stored = cluster.stored_chunks()?;
    let backup = if from_backup { Some(read_backup(client).await?) } else { None };
    if !from_backup {
        cluster.inject(Fault::new(FaultKind::Stop, survivor)).await?;
    }
    client.put(&lost, &content[..]).await?;
    client.tree().delete(file.name, None).await?;

    replace_metadata(cluster, judge, survivor, backup.as_deref(), &stored).await?;

    judge.shared.tally.checked(METADATA_IS_RECOVERED, 1);
    match (client.get(&deleted).await.map(|read| read == content), client.get(&lost).await.map(drop)) {
        (Ok(true), Err(ClientError::NotFound { .. })) => {
            Ok(client.tree().make_directory(FileName::new(lost)?, file.attributes).await.map(drop)?)
        }
        read => Err(Failure::correctness(METADATA_IS_RECOVERED, format!("{deleted} and {lost}: {read:?}")).into()),
    }
}

/// Puts all metadata nodes back from copies that lack a file, as from snapshots of their machines. They run alone until their
/// log is longer than before, and then for `time` with the storage nodes. Then a backup that has the file is recovered on
/// `survivor`. Other users must be idle. `number` must differ between calls.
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
    // The old copy has then reserved the id of the newer file, and takes its chunk for that of a failed upload.
    let older = client.put(&format!("restored/{number}/older"), &content[..]).await?;
    let copies: Vec<_> = cluster.cluster.metadata.iter().map(|node| node.machine().snapshot()).collect();
    let newer = format!("restored/{number}/newer");
    client.put(&newer, &content[..]).await?;
    sleep(2 * client.admin().settings().await?.heartbeat_interval()).await;
    cluster.until_whole(judge.user).await?;
    let stored = cluster.stored_chunks()?;
    let backup = read_backup(client).await?;

    for node in metadata.iter().chain(&storage) {
        cluster.inject(Fault::new(FaultKind::PowerCut, *node)).await?;
    }
    for (node, copy) in metadata.iter().zip(&copies) {
        cluster.machine(*node)?.restore(copy);
        cluster.recover(*node).await?;
    }
    for directory in 0..FORKED_ENTRIES {
        client.tree().make_directory(FileName::new(format!("forked/{number}/{directory}"))?, older.attributes).await?;
    }
    cluster.recover_all().await?;
    sleep(NOTICED_WITHIN + time).await;
    judge.shared.tally.checked(OLD_METADATA_IS_STOPPED, 1);
    let (problems, read) = (client.admin().status().await?.problems, client.get(&newer).await.map(drop));
    let is_refused = matches!(read, Err(ClientError::Refused(Refusal::RecoveryNeeded)));
    if !is_refused || !matches!(problems.first(), Some(Problem::MetadataOutdated(_))) {
        return Err(Failure::correctness(OLD_METADATA_IS_STOPPED, format!("{problems:?}; {newer}: {read:?}")).into());
    }

    replace_metadata(cluster, judge, survivor, Some(&backup), &stored).await?;
    match client.get(&newer).await.map(|read| read == content) {
        Ok(true) => Ok(()),
        read => Err(Failure::correctness(METADATA_IS_RECOVERED, format!("{newer}: {read:?}")).into()),
    }
}

fn small_content(number: u64) -> Vec<u8> {
    let mut content = vec![0; 10_000];
    Content::new(number, content.len() as u64).fill(0, &mut content);
    content
}

/// Recovers the metadata on `survivor`, from a backup or else from its own disk. All other metadata is lost. `stored` is what
/// the storage nodes had before.
pub async fn replace_metadata(
    cluster: &mut TestCluster,
    judge: CheckedUser<'_>,
    survivor: NodeName,
    backup: Option<&[u8]>,
    stored: &[WholeRecords],
) -> Verdict {
    let nodes: Vec<NodeName> = cluster.cluster.metadata.iter().map(Member::name).collect();
    for node in nodes.into_iter().filter(|node| backup.is_some() || *node != survivor) {
        cluster.inject(Fault::new(FaultKind::EmptyDisk, node)).await?;
    }
    let source = backup.map_or(Ok(RecoverySource::Own), |backup| backup_file(cluster, survivor, backup))?;
    cluster.recover_metadata(survivor, source, judge.user).await?;
    cluster.recover_all().await?;
    cluster.until_whole(judge.user).await?;
    cluster.admit_clients(judge.user).await?;
    cluster.forget_history(stored)
}

/// Gives up the chunks of files that recoveries have lost.
pub async fn discard_unknown_chunks(judge: CheckedUser<'_>) -> Verdict {
    let client = judge.user.client();
    Ok(client.admin().discard_unknown_chunks(client.admin().status().await?.history).await?)
}

/// Returns a backup as a file that a recovery on `node` can read.
pub fn backup_file(cluster: &TestCluster, node: NodeName, backup: &[u8]) -> Result<RecoverySource, AnyError> {
    let file = cluster.machine(node)?.disk().durable_copy().mount().open("backup", true)?;
    file.write_at(0, &[IoSlice::new(backup)])?;
    Ok(RecoverySource::Backup(file))
}

/// Reads a backup. Like `dfs-cli`, starts again if the leader or its snapshot changes meanwhile.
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
    let (mut backup, mut position) = (Vec::new(), None);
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
    let began = Instant::now();
    loop {
        let left = judge.user.client().admin().drain_progress(node.id, began).await?;
        if left.is_done() {
            judge.shared.tally.checked(DRAINS_END, 1);
            return Ok(());
        }
        if began.elapsed() > DRAIN_TIMEOUT {
            return Err(Failure::liveness(DRAINS_END, format!("{node} still has {left:?}")).into());
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Removes a draining storage node when it is drained, and activates its number for a new machine.
pub async fn replace_drained(cluster: &mut TestCluster, judge: CheckedUser<'_>, node: NodeName) -> Verdict {
    until_drained(judge, node).await?;
    cluster.inject(Fault::new(FaultKind::EmptyDisk, node)).await?;
    judge.user.client().admin().set_node_mode(node.id, NodeMode::Removed).await?;
    judge.user.client().admin().set_node_mode(node.id, NodeMode::Active).await?;
    cluster.recover(node).await?;
    cluster.until_whole(judge.user).await.map(drop)
}

/// Drains and replaces these storage nodes one after the other, while an upload is open. `number` must differ between calls.
pub async fn replace_during_upload(
    cluster: &mut TestCluster,
    judge: CheckedUser<'_>,
    nodes: &[NodeName],
    number: u64,
) -> Verdict {
    let chunk = u64::from(CHUNK_BYTES);
    let upload = HeldUpload::begin(judge, FileName::new(format!("held/{number}"))?, 7 * chunk / 2, 5 * chunk).await?;
    for node in nodes {
        match judge.user.client().admin().set_node_mode(node.id, NodeMode::Draining).await {
            Err(ClientError::Refused(Refusal::DomainNeeded(_))) => continue,
            set => set?,
        }
        replace_drained(cluster, judge, *node).await?;
    }
    upload.finish().await
}

/// Restarts a storage node and the others on its host in another zone.
pub async fn move_to_zone(cluster: &mut TestCluster, judge: CheckedUser<'_>, node: NodeName, zone: u64) -> Verdict {
    let nodes = cluster.cluster.neighbours(node)?;
    for node in &nodes {
        cluster.inject(Fault::new(FaultKind::Stop, *node)).await?;
        cluster.cluster.member_mut(*node)?.set_zone(zone);
    }
    for node in nodes {
        cluster.recover(node).await?;
    }
    cluster.until_whole(judge.user).await.map(drop)
}

/// Waits until rebalancing has stopped, and no chunk is misplaced.
pub async fn until_balanced(judge: CheckedUser<'_>) -> Verdict {
    let (client, began) = (judge.user.client(), Instant::now());
    loop {
        sleep(POLL_INTERVAL).await;
        let (balance, totals) =
            (client.admin().status().await?.repair.balance, client.admin().count_copies(None, drop).await?);
        if balance.state == BalanceState::Balanced && totals.misplaced == 0 {
            judge.shared.tally.checked(MOVES_END, 1);
            return Ok(());
        }
        if began.elapsed() > DRAIN_TIMEOUT {
            return Err(Failure::liveness(MOVES_END, format!("{balance:?}, {totals:?}")).into());
        }
    }
}

/// Replaces the issuer of the cluster after a `pause`, if one is given. Faults may interrupt that at any step.
pub async fn rotate_issuer(judge: CheckedUser<'_>, root: Rc<Authority>, pause: Option<Duration>) -> Verdict {
    let Some(pause) = pause else { return Ok(()) };
    sleep(pause).await;
    // Lives with a root have no recovery.
    let issuer = root.new_issuer(judge.user.world(), Default::default())?;
    let rotated = judge.user.process().run(Box::pin(judge.user.client().joining().rotate(&issuer))).await;
    judge.shared.trace.record("operator", format_args!("rotated the issuer: {rotated:?}"));
    judge.shared.tally.fault("rotate-issuer");
    Ok(())
}
