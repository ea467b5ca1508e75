//! Brings data to its full redundancy: repairs all damage, and waits for erasure coding.

use super::{POLL_INTERVAL, override_settings};
use crate::check::data_layout::DataLayout;
use crate::check::history::Outcome;
use crate::check::verdict::{Failure, Verdict};
use crate::cluster::inspect::NewestState;
use crate::cluster::test_cluster::{Disks, RECOVERS, TestCluster};
use crate::workload::checked_user::{CheckedUser, UploadMode};
use crate::world::random::Random;
use dfs_client::report::coding_shortage;
use dfs_client::{ClientError, FileName, NameBytes, Verification};
use dfs_core::placement::erasure::CodingStage;
use dfs_core::settings::ClusterSettings;
use dfs_core::settings::SettingKey::{BackupIntervalMs, ErasureAfterMs, RebalanceMibPerS};
use dfs_core::types::id::BlobNumber;
use std::ops::RangeInclusive;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Name of the guarantee that suitable files are erasure coded, even on full disks.
pub const FILES_GET_CODED: &str = "files-get-coded";

/// File sizes that are worth coding with every chunk size that users choose, in bytes.
const CODED_FILE_BYTES: RangeInclusive<u64> = 1_600_000..=2_000_000;

/// Maximum time for repair or coding in a cluster without faults.
const DONE_WITHIN: Duration = Duration::from_secs(600);
/// The longest interval between backups while the operator waits for coding, which needs them.
pub(super) const BACKUP_INTERVAL_MS_MAX: u64 = 30_000;

/// Finds all damaged replicas with `verify`, and waits until repair has replaced them.
///
/// Afterwards the fault model allows the loss of any host again.
pub async fn restore_redundancy(cluster: &mut TestCluster, judge: CheckedUser<'_>) -> Verdict {
    let client = judge.user.client();
    let deadline = Instant::now() + DONE_WITHIN;

    loop {
        let damaged_blobs = DataLayout::read(cluster, judge).await?.damaged_blobs;
        let totals = client.admin().count_copies(None, drop).await?;
        if !damaged_blobs.is_empty() {
            Box::pin(client.verify_all(NameBytes::default(), &Verification::default())).await?;
        } else if totals.under_replicated == 0 {
            return Ok(());
        }

        if Instant::now() > deadline {
            let repair = client.admin().status().await?.repair;
            let detail = format!("the blobs {damaged_blobs:?} are damaged; {totals:?}; {repair:?}");
            return Err(Failure::liveness(RECOVERS, detail).into());
        }
        sleep(5 * POLL_INTERVAL).await;
    }
}

/// Returns true if erasure coding is on, and the cluster has the disks for a stripe.
pub async fn can_code(judge: CheckedUser<'_>) -> Result<bool, ClientError> {
    can_code_without(judge, &Disks::new()).await
}

/// Returns true if erasure coding is on, and a stripe needs none of `excluded_disks`.
pub async fn can_code_without(
    judge: CheckedUser<'_>,
    excluded_disks: &Disks,
) -> Result<bool, ClientError> {
    let admin = judge.user.client().admin();
    let mut nodes = admin.nodes().await?.storage;

    // Check all nodes too, because an excluded disk can be the only one in a second zone.
    let has_enough_disks = coding_shortage(&nodes).is_none();
    nodes.retain(|node| !excluded_disks.contains(&node.address.node));
    Ok(has_enough_disks && coding_shortage(&nodes).is_none() && admin.settings().await?.is_coding())
}

/// Uploads a file that is large enough for erasure coding. The upload must succeed.
pub async fn write_large_file(
    judge: CheckedUser<'_>,
    name: &FileName,
    random: &mut Random,
) -> Verdict {
    let size = random.within(CODED_FILE_BYTES);
    let result = Box::pin(judge.upload(name, size, UploadMode::Plain)).await?;
    if result.outcome != Outcome::Done {
        let detail = format!("{name} cannot be written: {}", result.message);
        return Err(Failure::liveness(RECOVERS, detail).into());
    }
    Ok(())
}

/// Uploads a large file, and waits until it is coded, or replicated if the cluster cannot code.
pub async fn write_coded_file(
    cluster: &mut TestCluster,
    judge: CheckedUser<'_>,
    name: &FileName,
    random: &mut Random,
) -> Verdict {
    write_large_file(judge, name, random).await?;
    if can_code(judge).await? {
        until_coded(cluster, judge, std::slice::from_ref(name)).await
    } else {
        restore_redundancy(cluster, judge).await
    }
}

/// Has all data coded now, and waits until these files have only one replica of each shard.
pub async fn until_coded(
    cluster: &mut TestCluster,
    judge: CheckedUser<'_>,
    names: &[FileName],
) -> Verdict {
    let admin = judge.user.client().admin();
    let oracle = &judge.shared.oracle;
    let values = [
        (ErasureAfterMs, 0),
        (RebalanceMibPerS, ClusterSettings::default().rebalance_mib_per_s),
        (BackupIntervalMs, admin.settings().await?.backup_interval_ms.min(BACKUP_INTERVAL_MS_MAX)),
    ];
    let settings = override_settings(judge, &values).await?;

    let deadline = Instant::now() + DONE_WITHIN;
    for name in names {
        let blob = oracle.acknowledged_file(name).and_then(|file| file.blob);
        let blob = blob.ok_or_else(|| format!("{name} has no data"))?;

        while !cluster.newest_state().is_some_and(|state| is_coded(state, blob)) {
            if Instant::now() > deadline {
                let status = admin.status().await?;
                let detail = format!(
                    "{name} is not coded after {DONE_WITHIN:?}: {:?}; {:?}; {:?}",
                    status.problems, status.coding, status.repair.held_back
                );
                return Err(Failure::liveness(FILES_GET_CODED, detail).into());
            }
            cluster.check_for(oracle, POLL_INTERVAL).await?;
        }
        judge.shared.tally.checked(FILES_GET_CODED, 1);
    }

    settings.restore().await
}

/// Returns true if a blob is fully coded, and its further replicas are gone.
fn is_coded(state: &NewestState, blob: BlobNumber) -> bool {
    let mut shards =
        state.chunks.values().filter(|shard| shard.chunk.blob.number == blob).peekable();
    shards.peek().is_some()
        && shards.all(|shard| {
            state.stage(shard.chunk) == Some(CodingStage::Coded) && shard.holders.len() == 1
        })
}
