//! What every random run does, whatever its features are.
//!
//! The cluster grows and runs out of space, and the claims of its tools are put to the test. At the
//! end, every file is read.

use super::delegations;
use super::participant::{Participant, Run};
use crate::check::final_checks::{check_every_file, wait_until_replicated};
use crate::check::history::Outcome;
use crate::check::scans::ScanChecker;
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::check::{backups, claims};
use crate::cluster::fault::{Fault, FaultKind};
use crate::cluster::test_cluster::TestCluster;
use crate::cluster::{Member, NodeName};
use crate::scenario::scripted::space;
use crate::workload::checked_user::{
    CHUNK_BYTES, CheckedUser, DetectionWindows, OpenBy, UploadMode,
};
use crate::workload::sleeper::Sleeper;
use crate::workload::snapshots;
use async_trait::async_trait;
use dfs_core::model::KeyHolder;
use dfs_core::settings::{SettingChange, SettingKey};
use dfs_core::types::id::History;
use dfs_core::types::name::FileName;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Name of the guarantee that operations succeed once all faults are undone.
pub const WORKS_AFTER_FAULTS: &str = "works-after-faults";

/// Name of the guarantee that the space of deleted data is eventually freed.
pub const SPACE_RETURNS: &str = "space-returns";

/// Probability that the space of deleted files is freed at the end of a run, in parts per million.
const FREES_SPACE_PPM: u32 = 100_000;

/// Maximum time until the space of all deleted files and surplus replicas is free.
///
/// It covers their grace period, a backup, the end of repair orders, and several inventories of
/// each node.
const SPACE_TIMEOUT: Duration = Duration::from_secs(3 * 60 * 60);

pub(super) struct Baseline {
    /// The storage nodes that have not joined yet.
    spare_nodes: Vec<Member>,
    scans: ScanChecker,
}

impl Baseline {
    pub async fn start(run: &Run<'_>, spare_nodes: Vec<Member>) -> Result<Baseline, AnyError> {
        if run.plan.changes_settings {
            switch_windows(run.judge, DetectionWindows::DEFAULT).await?;
        }
        Ok(Baseline { spare_nodes, scans: ScanChecker::default() })
    }
}

#[async_trait(?Send)]
impl Participant for Baseline {
    async fn before_faults(&mut self, run: &mut Run<'_>) -> Verdict {
        // Save the images that an `OlderDisk` fault restores. Some rounds keep an older image.
        for victim in [Some(run.plan.victim), run.plan.metadata_victim].into_iter().flatten() {
            if run.round == 1 || run.random.chance(500_000) {
                run.cluster.snapshot(victim)?;
            }
        }

        if run.plan.is_nearly_full && run.draws_action() {
            run.record_action("nearly-full-round");
            run.cluster.limit_free_space(run.judge.user, &mut run.random).await?;
        }
        Ok(())
    }

    async fn after_faults(&mut self, run: &mut Run<'_>) -> Verdict {
        probe(run).await?;

        if !self.spare_nodes.is_empty() && run.draws_action() {
            let node = self.spare_nodes.remove(0);
            change_layout(run, async |run| add_node(run, node).await).await?;
        } else {
            test_a_claim(run).await?;
        }

        if run.plan.changes_settings && run.random.chance(500_000) {
            switch_windows(run.judge, DetectionWindows::draw(&mut run.random)).await?;
        }

        for node in &run.cluster.cluster.storage {
            backups::check_newest(node, &run.judge.shared.tally)?;
        }
        self.scans.until_finished(&run.cluster.cluster, run.judge).await
    }

    async fn finish(self: Box<Self>, run: &mut Run<'_>) -> Verdict {
        delegations::until_all_ended(run).await?;
        wait_until_replicated(&run.cluster, run.judge).await?;
        snapshots::delete_all(&mut run.cluster, run.judge).await?;

        if run.random.chance(FREES_SPACE_PPM) {
            // The sleeper is a client that is suspended in mid-request, and retries long
            // afterwards.
            let sleeper = if run.plan.has_sleeper {
                Some(Sleeper::fall_asleep(&mut run.cluster, &run.users[1], run.judge).await?)
            } else {
                None
            };
            free_space(&mut run.cluster, run.judge).await?;
            if let Some(sleeper) = sleeper {
                sleeper.wake().await?;
            }
        }

        run.files.read_all(run.client()).await?;
        check_every_file(run.judge).await
    }
}

/// Changes the cluster's failure domains, and inflicts a loss that a tool then calls survivable.
///
/// Rebalancing is usually off meanwhile. That stands in for the days that it takes on real disks.
pub(super) async fn change_layout<'w>(
    run: &mut Run<'w>,
    change: impl AsyncFnOnce(&mut Run<'w>) -> Verdict,
) -> Verdict {
    if run.random.chance(700_000) {
        run.set(SettingKey::RebalanceMibPerS, 0).await?;
    }

    change(run).await?;
    Box::pin(claims::inflict_survivable_loss(&mut run.cluster, run.judge, &mut run.random)).await?;

    run.set(SettingKey::RebalanceMibPerS, run.plan.settings.rebalance_mib_per_s).await
}

/// Starts a new storage node, on a new host or beside the disks of an existing one.
async fn add_node(run: &mut Run<'_>, mut node: Member) -> Verdict {
    run.record_action("add-disk");
    let name = node.name();
    let host_count = run.plan.hosts.len();
    let host = if run.random.chance(700_000) { host_count } else { run.random.index(host_count) };

    // Take the zone and the build from a node on that host, or else from the newest host.
    let neighbour = run.cluster.cluster.member(run.plan.hosts[host.min(host_count - 1)][0])?;
    node.install_like(neighbour);
    node.set_host(host);

    // A recovered cluster refuses the keys that it has not seen before.
    if run.client().history().is_some_and(History::is_recovered) {
        let holder = KeyHolder { role: name.role, name: name.id.to_string(), host: None };
        run.client().admin().admit_key(node.identity().key_id(), Some(holder)).await?;
    }

    run.plan.add_disk(name, host);
    run.cluster.cluster.storage.push(node);
    run.heal().await
}

/// Takes one of the tools at its word, in most rounds.
async fn test_a_claim(run: &mut Run<'_>) -> Verdict {
    let Run { cluster, judge, random, round, plan, .. } = run;

    match random.index(6) {
        0 | 1 if plan.is_nearly_full => {
            Box::pin(claims::write_what_fits(cluster, *judge, random, *round)).await
        }
        2 | 3 if plan.is_nearly_full => {
            Box::pin(claims::write_without_a_host(cluster, *judge, random, *round)).await
        }
        0 => Box::pin(claims::reboot_metadata_nodes(cluster, *judge, random)).await,
        3 | 4 => Box::pin(claims::inflict_survivable_loss(cluster, *judge, random)).await,
        5 => Box::pin(claims::follow_advice(cluster, *judge, random)).await,
        _ => Ok(()),
    }
}

/// Writes a probe file and reads it back. Both must succeed, because no fault is active.
async fn probe(run: &mut Run<'_>) -> Verdict {
    let name = FileName::new(format!("probe/{}", run.round))?;
    let size = run.random.within(0..=2 * u64::from(CHUNK_BYTES));

    let upload = run.judge.upload(&name, size, UploadMode::Plain).await?;
    if upload.outcome != Outcome::Done {
        let detail = format!("{name} cannot be written: {}", upload.message);
        return Err(Failure::liveness(WORKS_AFTER_FAULTS, detail).into());
    }

    let read = run.judge.read(&name, OpenBy::Name).await?;
    if !matches!(read.outcome, Outcome::Found(_)) {
        let detail = format!("{name} cannot be read: {}", read.message);
        return Err(Failure::liveness(WORKS_AFTER_FAULTS, detail).into());
    }

    run.judge.shared.tally.checked(WORKS_AFTER_FAULTS, 1);
    Ok(())
}

/// Changes how soon a silent storage node is suspect or dead, and reads the settings back.
///
/// Both must succeed, because this is called only while no fault is active.
async fn switch_windows(judge: CheckedUser<'_>, windows: DetectionWindows) -> Verdict {
    let write_outcome = judge.set_windows(windows).await?;
    let read_outcome = judge.read_windows().await?;

    if write_outcome != Outcome::Done || read_outcome == Outcome::Unknown {
        return Err(
            Failure::liveness(WORKS_AFTER_FAULTS, format!("{windows:?} cannot be set")).into()
        );
    }
    Ok(())
}

/// Waits until the space of all deleted files and unfinished uploads is free.
async fn free_space(cluster: &mut TestCluster, judge: CheckedUser<'_>) -> Verdict {
    let client = judge.user.client();
    // Switch to settings that free space as soon as possible.
    let changes =
        space::SOON.iter().map(|(key, value)| SettingChange { key: *key, value: *value }).collect();
    client.admin().change_settings(changes).await?;

    // Restart each storage node, so that it compares its disk with the metadata now instead of once
    // a day.
    let nodes: Vec<NodeName> = cluster.cluster.storage.iter().map(Member::name).collect();
    for node in nodes {
        cluster.inject(Fault::new(FaultKind::Stop, node)).await?;
        cluster.recover(node).await?;
        cluster.until_healthy(judge.user).await?;
    }

    let started_at = Instant::now();
    loop {
        sleep(Duration::from_secs(60)).await;
        cluster.check()?;

        // Search the disks for unused replicas only once the metadata has nothing left to delete.
        let status = client.admin().status().await?;
        let pending_bytes = status.restorable_bytes + status.pending_deletion_bytes;
        let garbage = if pending_bytes == 0 { cluster.find_garbage()? } else { Vec::new() };
        if pending_bytes == 0 && garbage.is_empty() {
            judge.shared.tally.checked(SPACE_RETURNS, 1);
            return Ok(());
        }

        if started_at.elapsed() > SPACE_TIMEOUT {
            let detail = format!(
                "{pending_bytes} bytes and {garbage:?} are not free after {SPACE_TIMEOUT:?}"
            );
            return Err(Failure::liveness(SPACE_RETURNS, detail).into());
        }
    }
}
