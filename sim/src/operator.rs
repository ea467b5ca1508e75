//! What an operator does to a simulated cluster: recovers its metadata, and retires storage nodes.

use crate::checked_user::CheckedUser;
use crate::cluster::{Member, NodeName};
use crate::content::Content;
use crate::fault::{Fault, FaultKind};
use crate::test_cluster::TestCluster;
use crate::verdict::{AnyError, Failure, Verdict};
use dfs_client::{Client, ClientError, FileName};
use dfs_core::repair::BalanceState;
use dfs_core::wire::metadata::{FileTarget, NodeMode};
use dfs_nodes::RecoverySource;
use std::io::IoSlice;
use std::time::Duration;
use tokio::time::{Instant, sleep};

pub const METADATA_IS_RECOVERED: &str = "metadata-is-recovered";
pub const DRAINS_END: &str = "drains-end";

pub const MOVES_END: &str = "moves-end";

/// Maximum time for a drain. It includes the wait for uploads that were given up.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(600);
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
    let mut content = vec![0; 10_000];
    Content::new(number, content.len() as u64).fill(0, &mut content);
    let file = client.put(&deleted, &content[..]).await?;
    cluster.until_whole(judge.user).await?;
    let stored = cluster.stored_chunks()?;
    let backup = if from_backup { Some(read_backup(client).await?) } else { None };
    if !from_backup {
        cluster.inject(Fault::new(FaultKind::Stop, survivor)).await?;
    }
    client.put(&lost, &content[..]).await?;
    client.delete(FileTarget::Name(file.name)).await?;

    let nodes: Vec<NodeName> = cluster.cluster.metadata.iter().map(Member::name).collect();
    for node in nodes.into_iter().filter(|node| from_backup || *node != survivor) {
        cluster.inject(Fault::new(FaultKind::EmptyDisk, node)).await?;
    }
    let mut source = RecoverySource::Own;
    if let Some(backup) = backup {
        let file = cluster.machine(survivor)?.disk().durable_copy().mount().open("backup", true)?;
        file.write_at(0, &[IoSlice::new(&backup)])?;
        source = RecoverySource::Backup(file);
    }
    cluster.recover_metadata(survivor, source).await?;
    cluster.recover_all().await?;
    cluster.until_whole(judge.user).await?;
    cluster.forget_history(&stored)?;

    judge.shared.tally.checked(METADATA_IS_RECOVERED, 1);
    match (client.get(&deleted).await.map(|read| read == content), client.get(&lost).await.map(drop)) {
        (Ok(true), Err(ClientError::NotFound { .. })) => {
            Ok(client.make_directory(FileName::new(lost)?, file.attributes).await?)
        }
        read => Err(Failure::correctness(METADATA_IS_RECOVERED, format!("{deleted} and {lost}: {read:?}")).into()),
    }
}

async fn read_backup(client: &Client) -> Result<Vec<u8>, AnyError> {
    let (mut backup, mut position) = (Vec::new(), None);
    loop {
        let page = client.read_backup(position).await?;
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
        let left = judge.user.client().count_copies(Some(node.id), drop).await?;
        if left.under_replicated == 0 {
            judge.shared.tally.checked(DRAINS_END, 1);
            return Ok(());
        }
        if began.elapsed() > DRAIN_TIMEOUT {
            return Err(Failure::liveness(DRAINS_END, format!("{node} still has {left:?}")).into());
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Removes a draining storage node when it is drained. A new machine then joins under the same number.
pub async fn replace_drained(cluster: &mut TestCluster, judge: CheckedUser<'_>, node: NodeName) -> Verdict {
    until_drained(judge, node).await?;
    cluster.inject(Fault::new(FaultKind::EmptyDisk, node)).await?;
    judge.user.client().set_node_mode(node.id, NodeMode::Removed).await?;
    cluster.recover(node).await?;
    cluster.until_whole(judge.user).await.map(drop)
}

/// Restarts a storage node in another zone.
pub async fn move_to_zone(cluster: &mut TestCluster, judge: CheckedUser<'_>, node: NodeName, zone: u64) -> Verdict {
    cluster.inject(Fault::new(FaultKind::Stop, node)).await?;
    cluster.cluster.member_mut(node)?.set_zone(zone);
    cluster.recover(node).await?;
    cluster.until_whole(judge.user).await.map(drop)
}

/// Waits until rebalancing has stopped, and no chunk is misplaced.
pub async fn until_balanced(judge: CheckedUser<'_>) -> Verdict {
    let (client, began) = (judge.user.client(), Instant::now());
    loop {
        sleep(POLL_INTERVAL).await;
        let (balance, totals) = (client.status().await?.repair.balance, client.count_copies(None, drop).await?);
        if balance.state == BalanceState::Balanced && totals.misplaced == 0 {
            judge.shared.tally.checked(MOVES_END, 1);
            return Ok(());
        }
        if began.elapsed() > DRAIN_TIMEOUT {
            return Err(Failure::liveness(MOVES_END, format!("{balance:?}, {totals:?}")).into());
        }
    }
}
