//! Losses that erasure-coded data is designed to survive, whatever the tools say.

use super::{GETS_TEMPORARY_REPLICAS, JUDGED_BY_MARGIN, settle, tolerated_host_losses};
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::NodeName;
use crate::cluster::fault::{Fault, FaultKind};
use crate::cluster::operator::override_settings;
use crate::scenario::random_run::participant::Run;
use dfs_client::{ClientSettings, Verification};
use dfs_core::settings::SettingKey;
use dfs_core::wire::problem::ProblemKind;
use std::time::Duration;

/// Inflicts a random loss on a cluster that can hold stripes, and undoes or repairs it.
pub(super) async fn inflict(run: &mut Run<'_>) -> Verdict {
    // Find and repair the silent damage of earlier faults, because the loss takes the whole margin.
    count_bad_replicas(run).await?;
    settle(run).await?;

    match run.random.index(4) {
        0 => survive_outage(run).await,
        1 => destroy_disks(run).await,
        2 => damage_shards(run).await,
        _ => lose_host(run).await,
    }
}

/// Takes disks offline for a while.
///
/// All files must be readable at once, and the cluster must not report a chunk as unavailable.
async fn survive_outage(run: &mut Run<'_>) -> Verdict {
    run.record_action("outage");
    let lost_disks = choose_losses(run);
    let kind = [FaultKind::PowerCut, FaultKind::Pause][run.random.index(2)];
    inject_all(run, kind, &lost_disks).await?;

    read_with_new_client(run).await?;
    run.watch(Duration::from_secs(40)).await?;

    let status = run.client().admin().status().await?;
    let counts = run.client().admin().count_copies(None, drop).await?;
    run.judge.shared.tally.checked(JUDGED_BY_MARGIN, 1);
    if status.has(ProblemKind::ChunksUnavailable) || counts.unavailable > 0 {
        let detail = format!("without {lost_disks:?}: {:?}, {counts:?}", status.repair);
        return Err(Failure::correctness(JUDGED_BY_MARGIN, detail).into());
    }

    run.heal().await
}

/// Replaces disks with empty ones. Repair must rebuild the shards that were on them.
async fn destroy_disks(run: &mut Run<'_>) -> Verdict {
    run.record_action("destroy-disks");
    let lost_disks = choose_losses(run);
    inject_all(run, FaultKind::EmptyDisk, &lost_disks).await?;
    read_with_new_client(run).await?;

    run.heal().await?;
    require_repair(run).await
}

/// Corrupts two shards of one blob. `verify` must trigger their repair, and call no chunk lost.
async fn damage_shards(run: &mut Run<'_>) -> Verdict {
    let Some(blob) = run.random.pick(&run.files.coded_blobs().await).copied() else {
        return Ok(());
    };
    run.record_action("damage-shards");

    let state = run.cluster.newest_state().ok_or("there is no state")?;
    let mut shards = Vec::new();
    for record in state.chunks.values().filter(|record| record.chunk.blob.number == blob) {
        shards.extend(record.holders.iter().map(|node| (*node, record.chunk.index)));
    }
    for _ in 0..2 {
        let (node, index) = shards.swap_remove(run.random.index(shards.len()));
        run.cluster.flip_bit(NodeName::storage(node), blob, index)?;
    }

    read_with_new_client(run).await?;
    let bad_replicas = count_bad_replicas(run).await?;
    if bad_replicas > 2 {
        let detail = format!("{bad_replicas} replicas are damaged or missing after two bit flips");
        return Err(Failure::correctness(JUDGED_BY_MARGIN, detail).into());
    }
    require_repair(run).await
}

/// Keeps a host offline until repair has rebuilt its shards, and then fails one more disk.
///
/// Repair uses temporary replicas if necessary. All files must stay readable.
async fn lose_host(run: &mut Run<'_>) -> Verdict {
    run.record_action("lose-host");
    let host_count = run.plan.hosts.len();
    let host = run.random.index(host_count);
    let lost_disks = run.plan.hosts[host].clone();
    let extra_disk = run.plan.hosts[(host + 1) % host_count][0];

    let settings = override_settings(run.judge, &[(SettingKey::HostRepairDelayMs, 0)]).await?;
    inject_all(run, FaultKind::PowerCut, &lost_disks).await?;
    let dead_after = Duration::from_millis(run.client().admin().settings().await?.dead_after_ms);
    run.watch(dead_after + Duration::from_secs(60)).await?;

    // With only two hosts left, the status must still count coded chunks as under-replicated.
    let status = run.client().admin().status().await?;
    let has_coded_files = !run.files.coded_blobs().await.is_empty();
    let hides_shortage = has_coded_files && host_count == 3 && status.repair.chunks_below == 0;
    run.judge.shared.tally.checked(GETS_TEMPORARY_REPLICAS, 1);
    if status.has(ProblemKind::ChunksWithLastCopy) || hides_shortage {
        let detail = format!("without {lost_disks:?}: {:?}", status.repair);
        return Err(Failure::liveness(GETS_TEMPORARY_REPLICAS, detail).into());
    }

    inject_all(run, FaultKind::PowerCut, &[extra_disk]).await?;
    read_with_new_client(run).await?;

    run.heal().await?;
    settings.restore().await
}

/// Picks up to two disks, or all disks of as many hosts as a stripe can lose.
fn choose_losses(run: &mut Run<'_>) -> Vec<NodeName> {
    let mut disks = Vec::new();
    if run.random.chance(500_000) {
        disks.extend((0..2).map(|_| run.plan.storage_node(&mut run.random)));
    } else {
        for _ in 0..tolerated_host_losses(run) {
            disks.extend(&run.plan.hosts[run.random.index(run.plan.hosts.len())]);
        }
    }

    disks.sort_unstable();
    disks.dedup();
    disks
}

async fn inject_all(run: &mut Run<'_>, kind: FaultKind, nodes: &[NodeName]) -> Verdict {
    for node in nodes {
        run.cluster.inject(Fault::new(kind, *node)).await?;
    }
    Ok(())
}

/// Reads the common files with a new client, which does not yet know which nodes have failed.
async fn read_with_new_client(run: &Run<'_>) -> Verdict {
    let client = run.judge.user.new_client(ClientSettings::default())?;
    let outcome = run.files.read_all(&client).await;
    client.close().await;
    outcome
}

/// Waits for repair, and checks that it has left no replica damaged or missing.
async fn require_repair(run: &mut Run<'_>) -> Verdict {
    settle(run).await?;

    let bad_replicas = count_bad_replicas(run).await?;
    if bad_replicas > 0 {
        let detail = format!("{bad_replicas} replicas are damaged or missing after the repair");
        return Err(Failure::correctness(JUDGED_BY_MARGIN, detail).into());
    }
    Ok(())
}

/// Verifies all data, and returns the number of damaged or missing replicas.
///
/// Fails if a chunk is called lost.
async fn count_bad_replicas(run: &Run<'_>) -> Result<u64, AnyError> {
    let results = Verification::default();
    run.client().verify_all(String::new(), &results).await?;

    let report = results.report();
    run.judge.shared.tally.checked(JUDGED_BY_MARGIN, 1);
    if report.lost_chunks > 0 {
        return Err(Failure::correctness(JUDGED_BY_MARGIN, format!("{report:?}")).into());
    }

    let replicas = report.copies();
    Ok(replicas.damaged + replicas.missing)
}
