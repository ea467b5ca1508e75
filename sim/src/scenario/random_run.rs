//! The `random_run` scenario: users, tenants, S3 users and mounts work on a random cluster while random faults come and go.
//!
//! A run consists of rounds. After each round all faults are undone, and the cluster must become healthy within a limit
//! of virtual time: all operations end, and all missing copies are made. At the end every file is read, and the history
//! of all operations must be linearizable.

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
use crate::scenario::swarm::{ROUND, RunPlan};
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
use futures_util::future::{OptionFuture, try_join_all};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};
use user::run_user;

/// Default duration of a run, in virtual time.
pub const DURATION_DEFAULT: Duration = Duration::from_secs(600);

pub const WORKS_AFTER_FAULTS: &str = "works-after-faults";

pub const SPACE_RETURNS: &str = "space-returns";

/// An upload has large chunks (`LARGE_CHUNK_BYTES`) if its number is a multiple of this.
const LARGE_CHUNKS_EVERY: u64 = 6;

/// Probability that a storage node uses large packets, in parts per million.
const LARGE_PACKETS_PPM: u32 = 750_000;

/// Probability of a recovery or of a changed mode in a round, if the plan has them, in parts per million.
const OPERATOR_PPM: u32 = 250_000;

/// Probability that the cluster signs its certificates, and gets a new issuer in each round, in parts per million.
const ROTATES_PPM: u32 = 400_000;
/// Probability that a run upgrades the cluster to another build, in parts per million.
const UPGRADE_PPM: u32 = 400_000;

/// Probability that a run has snapshots, and that such a run also has some of the whole tree, in parts per million.
const SNAPSHOTS_PPM: u32 = 800_000;
/// Probability of a step with snapshots after a call on the shared tree, in parts per million.
const SNAPSHOT_STEP_PPM: u32 = 200_000;

/// Probability that the space of deleted files is freed at the end of a run, in parts per million.
const FREES_SPACE_PPM: u32 = 300_000;

/// Maximum time until the space of all deleted files and surplus copies is free: their grace, a backup, the end of repair
/// orders, and some inventories of each node.
const SPACE_TIMEOUT: Duration = Duration::from_secs(3 * 60 * 60);

/// Tenants work slowly, so that they add little to the cost of a run. Most runs have a crowd of uploads and a lock-out.
const TENANT_PACE: Pace = Pace { pause: Duration::from_secs(8), rare_ppm: 15_000 };

/// Maximum pause of an S3 user between two steps.
const OBJECT_PAUSE: Duration = Duration::from_secs(8);

/// Virtual time between two checks of the invariants.
const CHECK_INTERVAL: Duration = Duration::from_secs(8);

pub async fn play(world: &mut SimWorld) -> Verdict {
    let before = alive_tasks();
    let mut random = world.random("life");
    let mut plan = RunPlan::draw(&mut random);
    // A recovery can lose the record of a key, which then needs the root key.
    plan.shape.has_root = !plan.recovers_metadata && world.random("root").chance(ROTATES_PPM);
    let trace = world.trace().clone();
    trace.record("plan", format_args!("{plan}"));
    world.network().set_default_link(plan.link);
    let (mut cluster, users) = Cluster::prepare(world, plan.shape)?;
    cluster.share_hosts(plan.nodes_per_host);
    let mut draws = world.random("packets");
    cluster.choose_large_packets(|| draws.chance(LARGE_PACKETS_PPM));
    cluster.start().await?;
    let usual = ClusterSettings::default();
    let rebalance_min_mib = if plan.moves_copies { 0 } else { usual.rebalance_min_mib };
    // An automatic drain could leave too few nodes for what the operator does.
    let drain_after_errors = if plan.changes_modes || plan.moves_copies { 0 } else { usual.drain_after_errors };
    let session_lease_ms = plan.session_lease.map_or(usual.session_lease_ms, |lease| lease.as_millis() as u64);
    cluster.initialise(0, ClusterSettings { rebalance_min_mib, drain_after_errors, session_lease_ms, ..usual }).await?;
    let shared = SharedRecords {
        large_chunks_every: Some(LARGE_CHUNKS_EVERY),
        replaces_any: true,
        ..SharedRecords::new(world.tally().clone(), trace)
    };
    let mut cluster = TestCluster::new(world, cluster, &users);
    for id in (1..=plan.shape.storage).filter(|_| plan.keeps_holes) {
        cluster.machine(NodeName { role: Role::Storage, id: NodeId(id) })?.disk().keep_holes();
    }
    cluster.until_whole(&users[0]).await?;
    let deadline = Instant::now() + world.length().unwrap_or(DURATION_DEFAULT);
    let gate = WorkGate::default();
    let work = users.iter().zip(1..=plan.shape.users).map(|(user, number)| {
        let random = world.random(&format!("user {number}"));
        run_user(CheckedUser { number, user, shared: &shared }, random, &gate, &plan)
    });
    let judge = CheckedUser { number: 0, user: &users[0], shared: &shared };
    if plan.changes_settings {
        switch_windows(judge, DetectionWindows::DEFAULT).await?;
    }
    let machines: Vec<_> =
        users.iter().zip(1..=plan.shape.users).map(|(user, number)| CheckedUser { number, user, ..judge }).collect();
    let mut tree = SharedTree::start(&machines, true).await?;
    let mut draws = world.random("snapshots");
    let snapshot_steps = draws.chance(SNAPSHOTS_PPM).then(|| draws.fork());
    let tenant = (&users[users.len() - 1], TENANTS[TENANTS.len() - 1]);
    let has_whole = snapshot_steps.is_some() && draws.chance(SNAPSHOTS_PPM);
    let mut snapshotter = has_whole.then(|| SnapshotOperator::new(judge, tenant, draws));
    let programs = run_programs(&mut tree, world.random("tree"), snapshot_steps, &gate);
    let counters = OptionFuture::from(plan.session_lease.map(|_| LockedCounters::start(&machines, true)));
    let counters = counters.await.transpose()?;
    let lockers = try_join_all(counters.iter().map(|counters| counters.run(world.random("locks"), &gate)));
    let tenants = Tenants::start(judge, &users.iter().collect::<Vec<_>>(), &mut world.random("first tenants")).await?;
    let tenant_work = tenants.run(world.random("tenants"), &gate, TENANT_PACE);
    let objects = ObjectUsers::start(judge, &cluster.cluster.gateways).await?;
    let object_work = objects.run(world.random("objects"), &gate, OBJECT_PAUSE, true);
    let mut draws = world.random("upgrade");
    let mixed_rounds = draws.chance(UPGRADE_PPM).then(|| draws.within(2..=4));
    let upgrade =
        OptionFuture::from(mixed_rounds.map(|rounds| Upgrade::start(judge, draws, rounds))).await.transpose()?;
    let faults = async {
        let outcome =
            rounds(&mut cluster, judge, &mut random, &plan, (upgrade, &mut snapshotter), &gate, deadline).await;
        gate.is_over.set(true);
        outcome
    };
    tokio::try_join!(try_join_all(work), programs, lockers, tenant_work, object_work, faults)?;
    wait_until_replicated(&cluster, judge).await?;
    tree.finish().await?;
    tenants.finish().await?;
    references::check_verify(&mut cluster, judge, "versioned").await?;
    for copies in [4, 3].into_iter().filter(|_| plan.moves_copies && plan.shape.storage > 4) {
        references::check_replication(&mut cluster, judge, "versioned", copies).await?;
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
        let sleeper =
            if plan.has_sleeper { Some(Sleeper::fall_asleep(&mut cluster, &users[1], judge).await?) } else { None };
        free_space(&mut cluster, judge).await?;
        if let Some(sleeper) = sleeper {
            sleeper.wake().await?;
        }
    }
    check_every_file(judge).await?;
    cluster.check_invariants(&shared.oracle, InspectionDepth::Everything)?;
    let ending = if random.chance(500_000) { Shutdown::Graceful } else { Shutdown::PowerCut };
    cluster.end(users, before, ending).await
}

/// Waits until the space of all deleted files and unfinished uploads is free. Then the other files are checked.
async fn free_space(cluster: &mut TestCluster, judge: CheckedUser<'_>) -> Verdict {
    let client = judge.user.client();
    client
        .admin()
        .change_settings(space::SOON.iter().map(|(key, value)| SettingChange { key: *key, value: *value }).collect())
        .await?;
    // A storage node compares its disk with the metadata soon after its start, and then only daily.
    let nodes: Vec<NodeName> = cluster.cluster.storage.iter().map(Member::name).collect();
    for node in nodes {
        cluster.inject(Fault::new(FaultKind::Stop, node)).await?;
        cluster.recover(node).await?;
        cluster.until_whole(judge.user).await?;
    }
    let began = Instant::now();
    loop {
        sleep(Duration::from_secs(60)).await;
        cluster.check()?;
        let status = client.admin().status().await?;
        let listed = status.restorable_bytes + status.pending_deletion_bytes;
        let garbage = if listed == 0 { cluster.find_garbage()? } else { Vec::new() };
        if listed == 0 && garbage.is_empty() {
            judge.shared.tally.checked(SPACE_RETURNS, 1);
            return Ok(());
        }
        if began.elapsed() > SPACE_TIMEOUT {
            let left = format!("{listed} bytes and {garbage:?} are not free after {SPACE_TIMEOUT:?}");
            return Err(Failure::liveness(SPACE_RETURNS, left).into());
        }
    }
}

async fn rounds(
    cluster: &mut TestCluster,
    judge: CheckedUser<'_>,
    random: &mut Random,
    plan: &RunPlan,
    (mut upgrade, snapshotter): (Option<Upgrade<'_>>, &mut Option<SnapshotOperator<'_>>),
    gate: &WorkGate,
    deadline: Instant,
) -> Verdict {
    // The fault `OlderDisk` restores the latest snapshot. This one has the data from before the first fault.
    cluster.snapshot(plan.victim)?;
    let mut number = 0;
    while Instant::now() < deadline {
        number += 1;
        if random.chance(500_000) {
            cluster.snapshot(plan.victim)?;
        }
        if let Some(victim) = plan.metadata_victim.filter(|_| number % 2 == 1) {
            cluster.snapshot(victim)?;
        }
        if let Some(upgrade) = &mut upgrade {
            upgrade.replace_builds(cluster).await?;
        }
        let changed = change_mode(judge, plan, random).await?;
        let pause = plan.shape.has_root.then(|| random.within(0..=ROUND.as_millis() as u64)).map(Duration::from_millis);
        let rotation = rotate_issuer(judge, cluster.cluster.authority.clone(), pause);
        tokio::try_join!(
            inject_faults(cluster, judge, plan.round(random)),
            rotation,
            try_join_all(upgrade.iter_mut().map(Upgrade::try_level))
        )?;
        let healed = Instant::now();
        cluster.recover_all().await?;
        gate.is_closed.set(true);
        while gate.busy.get() > 0 {
            cluster.check()?;
            if healed.elapsed() > OPERATION_TIMEOUT {
                return Err(Failure::liveness(RECOVERS, "an operation does not end after the faults").into());
            }
            sleep(Duration::from_millis(100)).await;
        }
        cluster.until_whole(judge.user).await?;
        judge.shared.tally.recovery("round", healed.elapsed());
        if let Some(upgrade) = &mut upgrade {
            upgrade.check(cluster).await?;
        }
        if let Some(snapshotter) = snapshotter {
            snapshotter.step(number).await?;
        }
        match changed {
            Some((node, NodeMode::Draining)) if random.chance(500_000) => {
                operator::replace_drained(cluster, judge, node).await?
            }
            Some((node, _)) => judge.user.client().admin().set_node_mode(node.id, NodeMode::Active).await?,
            None => {}
        }
        if plan.holds_uploads && random.chance(OPERATOR_PPM) {
            let nodes: Vec<NodeName> = (0..random.within(1..=3)).map(|_| plan.storage_node(random)).collect();
            operator::replace_during_upload(cluster, judge, &nodes, number).await?;
        }
        if plan.recovers_metadata && random.chance(OPERATOR_PPM) {
            cluster.check_invariants(&judge.shared.oracle, InspectionDepth::Changes)?;
            let from_backup = plan.shape.metadata == 1 || random.chance(500_000);
            let survivor = plan.metadata_node(random);
            if random.chance(300_000) {
                operator::restore_old_metadata(cluster, judge, survivor, Duration::ZERO, number).await?;
            } else {
                operator::recover_older_metadata(cluster, judge, survivor, from_backup, number).await?;
            }
            if random.chance(300_000) {
                operator::discard_unknown_chunks(judge).await?;
            }
        }
        let name = FileName::new(format!("probe/{number}"))?;
        if judge.upload(&name, random.within(0..=2 * u64::from(CHUNK_BYTES)), UploadMode::Plain).await?.outcome
            != Outcome::Done
        {
            return Err(Failure::liveness(WORKS_AFTER_FAULTS, format!("{name} cannot be written")).into());
        }
        if !matches!(judge.read(&name, false).await?.outcome, Outcome::Found(_)) {
            return Err(Failure::liveness(WORKS_AFTER_FAULTS, format!("{name} cannot be read")).into());
        }
        judge.shared.tally.checked(WORKS_AFTER_FAULTS, 1);
        if plan.moves_copies {
            let earlier = FileName::new(format!("probe/{}", random.within(1..=number)))?;
            let copies = u8::try_from(random.within(3..=(plan.shape.storage - 1).max(3)))?;
            judge.user.client().tree().set_replication(earlier, Some(copies)).await?;
            operator::move_to_zone(cluster, judge, plan.storage_node(random), random.within(1..=2)).await?;
        }
        if plan.changes_settings && random.chance(500_000) {
            switch_windows(judge, DetectionWindows::draw(random)).await?;
        }
        cluster.check_invariants(&judge.shared.oracle, InspectionDepth::Changes)?;
        gate.is_closed.set(false);
    }
    Ok(())
}

/// Sometimes begins the drain or the maintenance of a storage node. Returns the node and its new mode.
async fn change_mode(
    judge: CheckedUser<'_>,
    plan: &RunPlan,
    random: &mut Random,
) -> Result<Option<(NodeName, NodeMode)>, AnyError> {
    if !plan.changes_modes || !random.chance(OPERATOR_PPM) {
        return Ok(None);
    }
    let (client, node) = (judge.user.client(), plan.storage_node(random));
    let status = client.admin().status().await?;
    let until = status.cluster_time.plus(Duration::from_secs(random.within(1..=120)));
    let drains = plan.shape.storage > u64::from(status.replication) && random.chance(600_000);
    let mode = if drains { NodeMode::Draining } else { NodeMode::Maintenance { until } };
    match client.admin().set_node_mode(node.id, mode).await {
        Err(ClientError::Refused(Refusal::DomainNeeded(_))) if plan.nodes_per_host > 1 => Ok(None),
        set => Ok(set.map(|()| Some((node, mode)))?),
    }
}

/// Changes how soon a silent storage node counts as suspect or dead, and reads the settings back. Both must succeed,
/// because this is only called while no fault is active.
async fn switch_windows(judge: CheckedUser<'_>, windows: DetectionWindows) -> Verdict {
    let (set, read) = (judge.set_windows(windows).await?, judge.read_windows().await?);
    if set != Outcome::Done || read == Outcome::Unknown {
        return Err(Failure::liveness(WORKS_AFTER_FAULTS, format!("{windows:?} cannot be set")).into());
    }
    Ok(())
}

/// Injects and undoes the faults of a round at their planned times. `drawn` contains the begin and the end of each
/// fault, counted from now.
async fn inject_faults(
    cluster: &mut TestCluster,
    judge: CheckedUser<'_>,
    drawn: Vec<(Duration, Duration, crate::cluster::fault::Fault)>,
) -> Verdict {
    let began = Instant::now();
    let mut acts: Vec<_> =
        drawn.iter().flat_map(|(begins, ends, fault)| [(*begins, true, *fault), (*ends, false, *fault)]).collect();
    acts.sort_by_key(|(at, ..)| *at);
    for (at, begins, fault) in acts {
        while began.elapsed() < at {
            sleep_until((began + at).min(Instant::now() + CHECK_INTERVAL)).await;
            cluster.check_invariants(&judge.shared.oracle, InspectionDepth::Changes)?;
            cluster.defects().check_status(judge.user.client()).await?;
        }
        if begins { cluster.inject(fault).await? } else { cluster.undo(fault).await? }
    }
    Ok(())
}

/// Makes calls on the shared tree until `gate` ends the work. No file stays open while it is closed.
async fn run_programs(
    tree: &mut SharedTree<'_>,
    mut random: Random,
    mut snapshot_steps: Option<Random>,
    gate: &WorkGate,
) -> Verdict {
    let is_open = || !gate.is_closed.get() && !gate.is_over.get();
    while !gate.is_over.get() {
        gate.busy.set(gate.busy.get() + 1);
        while is_open() {
            tree.step(&mut random).await?;
            if let Some(draws) = &mut snapshot_steps
                && draws.chance(SNAPSHOT_STEP_PPM)
            {
                tree.snapshot_step(draws).await?;
            }
            // Most calls follow each other within the time for which a kernel caches.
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
