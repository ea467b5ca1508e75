//! The `random` scenario: random work on a random cluster, with random faults.
//!
//! The work comes from plain users, tenants, S3 users and mounts.
//!
//! A run consists of rounds. After each round all faults are undone, and the cluster must become
//! healthy within a limit of virtual time: all operations finish, and all missing replicas are
//! made. At the end every file is read, and the history of all operations must be linearizable.

mod user;

use crate::check::final_checks::{check_every_file, wait_until_replicated};
use crate::check::history::Outcome;
use crate::check::references;
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::fault::{Fault, FaultKind};
use crate::cluster::inspect::InspectionDepth;
use crate::cluster::operator;
use crate::cluster::operator::rotate_issuer;
use crate::cluster::test_cluster::{RECOVERS, TestCluster};
use crate::cluster::upgrade::Upgrade;
use crate::cluster::{Cluster, Member, Shutdown};
use crate::scenario::alive_tasks;
use crate::scenario::scripted::space;
use crate::scenario::swarm::{ROUND, RunPlan, ScheduledFault};
use crate::workload::checked_user::{
    CHUNK_BYTES, CheckedUser, DetectionWindows, OPERATION_TIMEOUT, SharedRecords, UploadMode,
};
use crate::workload::mount::{LockedCounters, SharedTree};
use crate::workload::objects::ObjectUsers;
use crate::workload::sleeper::Sleeper;
use crate::workload::snapshots::{self, SnapshotOperator};
use crate::workload::tenants::{Pace, TENANTS, Tenants};
use crate::workload::work_gate::WorkGate;
use crate::world::SimWorld;
use crate::world::random::Random;
use dfs_client::ClientError;
use dfs_core::id::{NodeId, NodeName, Role};
use dfs_core::name::FileName;
use dfs_core::refusal::Refusal;
use dfs_core::settings::{ClusterSettings, SettingChange};
use dfs_core::wire::metadata::NodeMode;
use futures_util::future::try_join_all;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};
use user::run_user;

/// Default duration of a run, in virtual time.
pub const DURATION_DEFAULT: Duration = Duration::from_secs(600);

/// Name of the guarantee that operations succeed once all faults are undone.
pub const WORKS_AFTER_FAULTS: &str = "works-after-faults";

/// Name of the guarantee that the space of deleted data is eventually freed.
pub const SPACE_RETURNS: &str = "space-returns";

/// An upload has large chunks (`LARGE_CHUNK_BYTES`) if its number is a multiple of this.
const LARGE_CHUNKS_EVERY: u64 = 6;

/// Probability that a storage node uses large packets, in parts per million.
const LARGE_PACKETS_PPM: u32 = 750_000;

/// Probability per round of each operator action that the plan allows, in parts per million.
const OPERATOR_PPM: u32 = 250_000;

/// Probability that a run rotates the certificate issuer in each round, in parts per million.
const ROTATES_PPM: u32 = 400_000;
/// Probability that a run upgrades the cluster to another build, in parts per million.
const UPGRADE_PPM: u32 = 400_000;

/// Probability that a run takes snapshots, in parts per million.
///
/// Such a run also takes snapshots of the whole tree with the same probability.
const SNAPSHOTS_PPM: u32 = 800_000;
/// Probability of a snapshot operation after a call on the shared tree, in parts per million.
const SNAPSHOT_STEP_PPM: u32 = 200_000;

/// Probability that the space of deleted files is freed at the end of a run, in parts per million.
const FREES_SPACE_PPM: u32 = 300_000;

/// Maximum time until the space of all deleted files and surplus replicas is free.
///
/// It covers their grace period, a backup, the end of repair orders, and several inventories of
/// each node.
const SPACE_TIMEOUT: Duration = Duration::from_secs(3 * 60 * 60);

/// Tenants work slowly, so that they add little to the cost of a run.
///
/// Most runs still include their rare actions: a burst of concurrent uploads, and revoking a user's
/// access.
const TENANT_PACE: Pace = Pace { pause: Duration::from_secs(8), rare_ppm: 15_000 };

/// Maximum pause of an S3 user between two steps.
const OBJECT_PAUSE: Duration = Duration::from_secs(8);

/// Virtual time between two checks of the invariants.
const CHECK_INTERVAL: Duration = Duration::from_secs(8);

/// Runs the `random` scenario: draws a cluster, runs all workloads under faults, and checks them.
pub async fn play(world: &mut SimWorld) -> Verdict {
    let tasks_before = alive_tasks();
    let mut random = world.random("life");
    let mut plan = RunPlan::draw(&mut random);
    // Do not combine issuer rotation with recoveries: a recovery can lose a key's record, and
    // fixing that needs the root key.
    plan.shape.has_root = !plan.recovers_metadata && world.random("root").chance(ROTATES_PPM);
    let trace = world.trace().clone();
    trace.record("plan", format_args!("{plan}"));
    world.network().set_default_link(plan.link);

    let (mut cluster, users) = Cluster::prepare(world, plan.shape)?;
    cluster.share_hosts(plan.nodes_per_host);
    let mut packet_random = world.random("packets");
    cluster.choose_large_packets(|| packet_random.chance(LARGE_PACKETS_PPM));
    cluster.start().await?;

    let defaults = ClusterSettings::default();
    let rebalance_min_mib = if plan.moves_copies { 0 } else { defaults.rebalance_min_mib };
    // Disable automatic drains if the operator needs spare nodes, because they could leave too few.
    let drain_after_errors =
        if plan.changes_modes || plan.moves_copies { 0 } else { defaults.drain_after_errors };
    let session_lease_ms =
        plan.session_lease.map_or(defaults.session_lease_ms, |lease| lease.as_millis() as u64);
    cluster
        .initialise(
            0,
            ClusterSettings { rebalance_min_mib, drain_after_errors, session_lease_ms, ..defaults },
        )
        .await?;

    let shared = SharedRecords {
        large_chunks_every: Some(LARGE_CHUNKS_EVERY),
        replaces_any: true,
        ..SharedRecords::new(world.tally().clone(), trace)
    };
    let mut cluster = TestCluster::new(world, cluster, &users);
    if plan.keeps_holes {
        for id in 1..=plan.shape.storage {
            cluster.machine(NodeName { role: Role::Storage, id: NodeId(id) })?.disk().keep_holes();
        }
    }
    cluster.until_healthy(&users[0]).await?;

    // Prepare the workloads. They run together below, and the gate pauses them between rounds.
    let deadline = Instant::now() + world.length().unwrap_or(DURATION_DEFAULT);
    let gate = WorkGate::default();
    let user_work = users.iter().zip(1..=plan.shape.users).map(|(user, number)| {
        let random = world.random(&format!("user {number}"));
        run_user(CheckedUser { number, user, shared: &shared }, random, &gate, &plan)
    });

    // `judge` is the admin user that performs operator actions and runs the checks.
    let judge = CheckedUser { number: 0, user: &users[0], shared: &shared };
    if plan.changes_settings {
        switch_windows(judge, DetectionWindows::DEFAULT).await?;
    }

    let machines: Vec<_> = users
        .iter()
        .zip(1..=plan.shape.users)
        .map(|(user, number)| CheckedUser { number, user, ..judge })
        .collect();
    let expects_faults = true;
    let mut tree = SharedTree::start(&machines, expects_faults).await?;

    let mut snapshot_random = world.random("snapshots");
    let snapshot_steps =
        if snapshot_random.chance(SNAPSHOTS_PPM) { Some(snapshot_random.fork()) } else { None };
    let tenant = &users[users.len() - 1];
    let tenant_name = TENANTS[TENANTS.len() - 1];
    let snapshots_whole_tree = snapshot_steps.is_some() && snapshot_random.chance(SNAPSHOTS_PPM);
    let mut snapshotter = snapshots_whole_tree
        .then(|| SnapshotOperator::new(judge, tenant, tenant_name, snapshot_random));
    let programs = run_programs(&mut tree, world.random("tree"), snapshot_steps, &gate);

    let counters = if plan.session_lease.is_some() {
        Some(LockedCounters::start(&machines, expects_faults).await?)
    } else {
        None
    };
    let lockers =
        try_join_all(counters.iter().map(|counters| counters.run(world.random("locks"), &gate)));

    let tenants = Tenants::start(
        judge,
        &users.iter().collect::<Vec<_>>(),
        &mut world.random("first tenants"),
    )
    .await?;
    let tenant_work = tenants.run(world.random("tenants"), &gate, TENANT_PACE);

    let objects = ObjectUsers::start(judge, &cluster.cluster.gateways).await?;
    let object_work = objects.run(world.random("objects"), &gate, OBJECT_PAUSE, true);

    let mut upgrade_random = world.random("upgrade");
    let upgrade = if upgrade_random.chance(UPGRADE_PPM) {
        let mixed_rounds = upgrade_random.within(2..=4);
        Some(Upgrade::start(judge, upgrade_random, mixed_rounds).await?)
    } else {
        None
    };

    let faults = async {
        let mut driver = RoundDriver {
            cluster: &mut cluster,
            judge,
            random: &mut random,
            plan: &plan,
            gate: &gate,
        };
        let outcome = driver.run(upgrade, &mut snapshotter, deadline).await;
        gate.is_over.set(true);
        outcome
    };
    tokio::try_join!(try_join_all(user_work), programs, lockers, tenant_work, object_work, faults)?;

    // The faults are over. Run the final checks of each workload.
    wait_until_replicated(&cluster, judge).await?;
    tree.finish().await?;
    tenants.finish().await?;
    references::check_verify(&mut cluster, judge, "versioned").await?;
    if plan.moves_copies && plan.shape.storage > 4 {
        for replicas in [4, 3] {
            references::check_replication(&mut cluster, judge, "versioned", replicas).await?;
        }
    }

    objects.finish(&mut world.random("last objects")).await?;
    cluster.until_parts_are_freed(&shared.oracle).await?;
    if let Some(counters) = counters {
        counters.finish(world.random("last locks")).await?;
    }

    if plan.moves_copies {
        operator::until_balanced(judge).await?;
    }
    if let Some(snapshotter) = snapshotter {
        snapshotter.finish().await?;
    }
    snapshots::delete_all(&mut cluster, judge).await?;

    if random.chance(FREES_SPACE_PPM) {
        // The sleeper is a client that is suspended in mid-request, and retries long afterwards.
        let sleeper = if plan.has_sleeper {
            Some(Sleeper::fall_asleep(&mut cluster, &users[1], judge).await?)
        } else {
            None
        };
        free_space(&mut cluster, judge).await?;
        if let Some(sleeper) = sleeper {
            sleeper.wake().await?;
        }
    }

    check_every_file(judge).await?;
    cluster.check_invariants(&shared.oracle, InspectionDepth::Everything)?;
    let shutdown = if random.chance(500_000) { Shutdown::Graceful } else { Shutdown::PowerCut };
    cluster.end(users, tasks_before, shutdown).await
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

/// Runs the rounds of faults, and the operator's actions between them.
struct RoundDriver<'r> {
    cluster: &'r mut TestCluster,
    judge: CheckedUser<'r>,
    random: &'r mut Random,
    plan: &'r RunPlan,
    gate: &'r WorkGate,
}

impl RoundDriver<'_> {
    /// Runs rounds of faults until `deadline`, with recovery and operator actions after each.
    async fn run(
        &mut self,
        mut upgrade: Option<Upgrade<'_>>,
        snapshotter: &mut Option<SnapshotOperator<'_>>,
        deadline: Instant,
    ) -> Verdict {
        // Save the disk of the node that may lose data, so that an `OlderDisk` fault always has an
        // image to restore.
        self.cluster.snapshot(self.plan.victim)?;

        let mut round = 0;
        while Instant::now() < deadline {
            round += 1;
            self.save_victim_disks(round)?;
            if let Some(upgrade) = &mut upgrade {
                upgrade.replace_builds(self.cluster).await?;
            }
            let mode_change = change_mode(self.judge, self.plan, self.random).await?;

            self.run_faults(&mut upgrade).await?;
            self.heal().await?;

            // The workloads stay paused for the rest of the round.
            if let Some(upgrade) = &mut upgrade {
                upgrade.check(self.cluster).await?;
            }
            if let Some(snapshotter) = snapshotter {
                snapshotter.step(round).await?;
            }
            if let Some((node, mode)) = mode_change {
                self.finish_mode_change(node, mode).await?;
            }
            if self.plan.holds_uploads && self.random.chance(OPERATOR_PPM) {
                let count = self.random.within(1..=3);
                let nodes: Vec<NodeName> =
                    (0..count).map(|_| self.plan.storage_node(self.random)).collect();
                operator::replace_during_upload(self.cluster, self.judge, &nodes, round).await?;
            }
            if self.plan.recovers_metadata && self.random.chance(OPERATOR_PPM) {
                self.recover_metadata(round).await?;
            }

            self.probe(round).await?;
            if self.plan.moves_copies {
                self.move_replicas(round).await?;
            }
            if self.plan.changes_settings && self.random.chance(500_000) {
                switch_windows(self.judge, DetectionWindows::draw(self.random)).await?;
            }

            self.cluster.check_invariants(&self.judge.shared.oracle, InspectionDepth::Changes)?;
            self.gate.is_closed.set(false);
        }
        Ok(())
    }

    /// In about half of the rounds, saves the disk contents that an `OlderDisk` fault restores.
    fn save_victim_disks(&mut self, round: u64) -> Verdict {
        if self.random.chance(500_000) {
            self.cluster.snapshot(self.plan.victim)?;
        }
        if let Some(victim) = self.plan.metadata_victim
            && round % 2 == 1
        {
            self.cluster.snapshot(victim)?;
        }
        Ok(())
    }

    /// Injects the faults of one round, concurrently with any issuer rotation and upgrade step.
    async fn run_faults(&mut self, upgrade: &mut Option<Upgrade<'_>>) -> Verdict {
        let rotation_delay = if self.plan.shape.has_root {
            Some(Duration::from_millis(self.random.within(0..=ROUND.as_millis() as u64)))
        } else {
            None
        };
        let rotation =
            rotate_issuer(self.judge, self.cluster.cluster.authority.clone(), rotation_delay);

        tokio::try_join!(
            inject_faults(self.cluster, self.judge, self.plan.round(self.random)),
            rotation,
            try_join_all(upgrade.iter_mut().map(Upgrade::try_level))
        )?;
        Ok(())
    }

    /// Undoes all faults, pauses the workloads, and waits until the cluster is healthy.
    async fn heal(&mut self) -> Verdict {
        let started_at = Instant::now();
        self.cluster.recover_all().await?;

        // Closing the gate stops new operations, and `busy` counts the running ones.
        self.gate.is_closed.set(true);
        while self.gate.busy.get() > 0 {
            self.cluster.check()?;
            if started_at.elapsed() > OPERATION_TIMEOUT {
                return Err(Failure::liveness(
                    RECOVERS,
                    "an operation does not end after the faults",
                )
                .into());
            }
            sleep(Duration::from_millis(100)).await;
        }

        self.cluster.until_healthy(self.judge.user).await?;
        self.judge.shared.tally.recovery("round", started_at.elapsed());
        Ok(())
    }

    /// Ends a node's maintenance or drain. Half of the drained nodes are replaced with empty ones.
    async fn finish_mode_change(&mut self, node: NodeName, mode: NodeMode) -> Verdict {
        if mode == NodeMode::Draining && self.random.chance(500_000) {
            operator::replace_drained(self.cluster, self.judge, node).await?;
        } else {
            self.judge.user.client().admin().set_node_mode(node.id, NodeMode::Active).await?;
        }
        Ok(())
    }

    /// Recovers an older state of the metadata, in a randomly chosen way.
    async fn recover_metadata(&mut self, round: u64) -> Verdict {
        // Check the current state first, because a recovery resets the invariants.
        self.cluster.check_invariants(&self.judge.shared.oracle, InspectionDepth::Changes)?;

        let from_backup = self.plan.shape.metadata == 1 || self.random.chance(500_000);
        let survivor = self.plan.metadata_node(self.random);
        // Either roll all metadata nodes back to old disk images, or wipe them and recover from a
        // backup or one survivor.
        if self.random.chance(300_000) {
            operator::restore_old_metadata(
                self.cluster,
                self.judge,
                survivor,
                Duration::ZERO,
                round,
            )
            .await?;
        } else {
            operator::recover_older_metadata(
                self.cluster,
                self.judge,
                survivor,
                from_backup,
                round,
            )
            .await?;
        }

        if self.random.chance(300_000) {
            operator::discard_unknown_chunks(self.judge).await?;
        }
        Ok(())
    }

    /// Writes a probe file and reads it back. Both must succeed, because no fault is active.
    async fn probe(&mut self, round: u64) -> Verdict {
        let name = FileName::new(format!("probe/{round}"))?;
        let size = self.random.within(0..=2 * u64::from(CHUNK_BYTES));

        if self.judge.upload(&name, size, UploadMode::Plain).await?.outcome != Outcome::Done {
            return Err(
                Failure::liveness(WORKS_AFTER_FAULTS, format!("{name} cannot be written")).into()
            );
        }
        let by_id = false;
        if !matches!(self.judge.read(&name, by_id).await?.outcome, Outcome::Found(_)) {
            return Err(
                Failure::liveness(WORKS_AFTER_FAULTS, format!("{name} cannot be read")).into()
            );
        }

        self.judge.shared.tally.checked(WORKS_AFTER_FAULTS, 1);
        Ok(())
    }

    /// Changes a probe file's replication and a node's zone, so that replicas have to move.
    async fn move_replicas(&mut self, round: u64) -> Verdict {
        let name = FileName::new(format!("probe/{}", self.random.within(1..=round)))?;
        let replicas = u8::try_from(self.random.within(3..=(self.plan.shape.storage - 1).max(3)))?;
        self.judge.user.client().tree().set_replication(name, Some(replicas)).await?;

        let node = self.plan.storage_node(self.random);
        let zone = self.random.within(1..=2);
        operator::move_to_zone(self.cluster, self.judge, node, zone).await?;
        Ok(())
    }
}

/// Sometimes drains a storage node or puts it in maintenance. Returns the node and its mode.
async fn change_mode(
    judge: CheckedUser<'_>,
    plan: &RunPlan,
    random: &mut Random,
) -> Result<Option<(NodeName, NodeMode)>, AnyError> {
    if !plan.changes_modes || !random.chance(OPERATOR_PPM) {
        return Ok(None);
    }

    let client = judge.user.client();
    let node = plan.storage_node(random);
    let status = client.admin().status().await?;
    let until = status.cluster_time.plus(Duration::from_secs(random.within(1..=120)));
    // Drain only if the cluster has a spare node to take the replicas.
    let drains = plan.shape.storage > u64::from(status.replication) && random.chance(600_000);
    let mode = if drains { NodeMode::Draining } else { NodeMode::Maintenance { until } };

    match client.admin().set_node_mode(node.id, mode).await {
        // On shared hosts, the cluster may refuse because it needs the node's failure domain.
        Err(ClientError::Refused(Refusal::DomainNeeded(_))) if plan.nodes_per_host > 1 => Ok(None),
        Err(error) => Err(error.into()),
        Ok(()) => Ok(Some((node, mode))),
    }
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

/// The start or the end of a fault.
struct FaultEvent {
    /// The time since the start of the round.
    offset: Duration,
    is_start: bool,
    fault: Fault,
}

/// Injects and undoes the faults of a round at their planned times, which count from now.
///
/// Checks the invariants at regular intervals meanwhile.
async fn inject_faults(
    cluster: &mut TestCluster,
    judge: CheckedUser<'_>,
    schedule: Vec<ScheduledFault>,
) -> Verdict {
    let started_at = Instant::now();
    let mut events = Vec::new();
    for ScheduledFault { begins, ends, fault } in schedule {
        events.push(FaultEvent { offset: begins, is_start: true, fault });
        events.push(FaultEvent { offset: ends, is_start: false, fault });
    }
    events.sort_by_key(|event| event.offset);

    for FaultEvent { offset, is_start, fault } in events {
        while started_at.elapsed() < offset {
            sleep_until((started_at + offset).min(Instant::now() + CHECK_INTERVAL)).await;
            cluster.check_invariants(&judge.shared.oracle, InspectionDepth::Changes)?;
            cluster.defects().check_status(judge.user.client()).await?;
        }

        if is_start { cluster.inject(fault).await? } else { cluster.undo(fault).await? }
    }
    Ok(())
}

/// Makes random file system calls through the mounts and the client until `gate` ends the work.
///
/// Closes all files whenever the gate pauses the work. If `snapshot_steps` is given, it chooses
/// occasional snapshot operations.
async fn run_programs(
    tree: &mut SharedTree<'_>,
    mut random: Random,
    mut snapshot_steps: Option<Random>,
    gate: &WorkGate,
) -> Verdict {
    let is_open = || !gate.is_closed.get() && !gate.is_over.get();

    while !gate.is_over.get() {
        // Count as busy until all files are closed, so that the fault driver waits for that.
        gate.busy.set(gate.busy.get() + 1);

        while is_open() {
            tree.step(&mut random).await?;
            if let Some(snapshot_random) = &mut snapshot_steps
                && snapshot_random.chance(SNAPSHOT_STEP_PPM)
            {
                tree.snapshot_step(snapshot_random).await?;
            }

            // Usually pause only briefly, so that the next call finds the kernel's cache still
            // valid.
            let pause_ms = if random.chance(800_000) { 20 } else { 8_000 };
            sleep(Duration::from_millis(random.within(0..=pause_ms))).await;
        }

        tree.close_all().await?;
        gate.busy.set(gate.busy.get() - 1);

        while gate.is_closed.get() && !gate.is_over.get() {
            sleep(Duration::from_secs(1)).await;
        }
    }
    Ok(())
}
