//! The `random` scenario: random features on a random cluster, with random faults. See
//! docs/internals/code.md.
//!
//! A seed draws a subset of the [`Feature`]s. Each has a module here, and takes part in the run as
//! a [`Participant`]. They meet on the [common files](crate::workload::common_files).
//!
//! A run consists of a few rounds. After each round all faults are undone, and the cluster must
//! become healthy within a limit of virtual time. At the end every file is read, and the history of
//! all operations must be linearizable.

mod baseline;
mod cached_locks;
mod certificates;
mod classes;
mod coding;
mod delegations;
mod drains;
mod feature;
mod feed;
mod files;
mod leases;
mod locks;
mod mirror;
mod mounts;
mod objects;
mod participant;
mod plan;
mod races;
mod recoveries;
mod snapshots;
mod upgrades;
mod users;
mod zones;

pub use baseline::{SPACE_RETURNS, WORKS_AFTER_FAULTS};
pub use coding::{CONVERSIONS_END, GETS_TEMPORARY_REPLICAS, JUDGED_BY_MARGIN, STRIPES_ARE_SPREAD};
pub use delegations::DELEGATIONS_END;
pub use feature::{Feature, FeatureSet, InvalidFeatures};

use crate::check::backups;
use crate::check::final_checks::check_nonces;
use crate::check::verdict::{AnyError, Verdict};
use crate::cluster::fault::Fault;
use crate::cluster::inspect::InspectionDepth;
use crate::cluster::test_cluster::{CHECK_INTERVAL, TestCluster};
use crate::cluster::{Cluster, ClusterShape, Member, Shutdown, User};
use crate::scenario::alive_tasks;
use crate::workload::checked_user::{CheckedUser, SharedRecords};
use crate::workload::common_files::CommonFiles;
use crate::world::SimWorld;
use baseline::Baseline;
use dfs_core::model::DelegationMode;
use futures_util::future::try_join_all;
use participant::{FaultsOver, Participant, Run};
use plan::{RunPlan, ScheduledFault};
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// An upload has large chunks (`LARGE_CHUNK_BYTES`) if its number is a multiple of this.
const LARGE_CHUNKS_EVERY: u64 = 6;

/// Probability that a storage node uses large packets, in parts per million.
const LARGE_PACKETS_PPM: u32 = 750_000;
/// Probability that a storage node has several threads, in parts per million.
const THREADS_PPM: u32 = 250_000;

/// Probability that the cluster is encrypted, in parts per million.
const ENCRYPTED_PPM: u32 = 500_000;

/// Runs the `random` scenario with the given features, or else with those that the seed draws.
pub async fn play(world: &mut SimWorld, features: Option<FeatureSet>) -> Verdict {
    let tasks_before = alive_tasks();
    let features = features.unwrap_or_else(|| FeatureSet::draw(&mut world.random("features")));
    let mut random = world.random("run");
    let mut plan = RunPlan::draw(features, &mut random);
    plan.settings.is_encrypted = world.random("encryption").chance(ENCRYPTED_PPM);
    world.trace().record("plan", format_args!("{plan}"));

    let StartedCluster { cluster, users, spare_nodes } = start_cluster(world, &plan).await?;
    let users = Rc::new(users);
    let shared = Rc::new(SharedRecords {
        large_chunks_every: Some(LARGE_CHUNKS_EVERY),
        replaces_any: true,
        ..SharedRecords::new(world.tally().clone(), world.trace().clone())
    });
    let judge = CheckedUser { number: 0, user: &users[0], shared: &shared };
    let files = CommonFiles::create(judge, plan.common_file_bytes(), &mut random).await?;
    let mut run = Run { cluster, plan, users: &users, judge, files: &files, random, round: 0 };

    // The baseline comes last, because its final checks cover the files of all features.
    let mut participants = Vec::new();
    for feature in run.plan.features.clone().iter() {
        participants
            .push(Box::pin(start_feature(feature, &mut run, world, &users, &shared)).await?);
    }
    participants.push(Box::new(Baseline::start(&run, spare_nodes).await?));

    let started_at = Instant::now();
    let continues = |run: &Run<'_>| match world.length() {
        Some(length) => started_at.elapsed() < length,
        None => run.round < run.plan.rounds,
    };
    while continues(&run) {
        run.round += 1;
        play_round(&mut run, &mut participants).await?;

        for feature in run.plan.features.iter() {
            shared.tally.round_with(feature.name());
        }
    }

    for participant in participants {
        participant.finish(&mut run).await?;
    }
    run.cluster.check_invariants(&shared.oracle, InspectionDepth::Everything)?;
    check_nonces(world)?;

    let Run { cluster, mut random, .. } = run;
    let shutdown = if random.chance(500_000) { Shutdown::Graceful } else { Shutdown::PowerCut };
    let users = Rc::into_inner(users).ok_or("a participant has outlived the run")?;
    cluster.end(users, tasks_before, shutdown).await
}

/// A healthy cluster without files.
struct StartedCluster {
    cluster: TestCluster,
    users: Vec<User>,
    /// Storage nodes that have a certificate, and can join later.
    spare_nodes: Vec<Member>,
}

/// Starts and initialises the cluster that `plan` describes.
async fn start_cluster(world: &mut SimWorld, plan: &RunPlan) -> Result<StartedCluster, AnyError> {
    world.network().set_default_link(plan.link);
    let shape = ClusterShape { storage: plan.shape.storage + plan.spare_disks, ..plan.shape };
    let (mut cluster, users) = Cluster::prepare(world, shape)?;

    let mut packet_random = world.random("packets");
    cluster.choose_large_packets(|| packet_random.chance(LARGE_PACKETS_PPM));
    let mut thread_random = world.random("threads");
    cluster.choose_threads(|| if thread_random.chance(THREADS_PPM) { 3 } else { 1 });
    for (host, nodes) in plan.hosts.iter().enumerate() {
        for node in nodes {
            cluster.member_mut(*node)?.set_host(host);
        }
    }
    if plan.features.has(Feature::Classes) {
        classes::mix_disks(&cluster.storage, &mut world.random("classes"));
    } else if plan.has_hdds {
        for node in &cluster.storage {
            node.machine().disk().make_hdd();
            world.tally().fault("hdd");
        }
    }
    let spare_nodes = cluster.storage.split_off(plan.shape.storage as usize);

    cluster.start().await?;
    cluster.initialise(0, plan.settings.clone()).await?;
    if plan.keeps_holes {
        for node in &cluster.storage {
            node.machine().disk().keep_holes();
        }
    }

    let cluster = TestCluster::new(world, cluster, &users);
    cluster.until_healthy(&users[0]).await?;
    Ok(StartedCluster { cluster, users, spare_nodes })
}

/// Sets a feature up, and returns its part in the run.
async fn start_feature<'w>(
    feature: Feature,
    run: &mut Run<'w>,
    world: &mut SimWorld,
    users: &Rc<Vec<User>>,
    shared: &Rc<SharedRecords>,
) -> Result<Box<dyn Participant + 'w>, AnyError> {
    let random = world.random(&format!("feature {feature}"));

    Ok(match feature {
        Feature::Files => Box::new(files::start(run, random)),
        Feature::Mounts => Box::new(mounts::start(run, random).await?),
        Feature::Locks => Box::new(locks::start(run, random).await?),
        Feature::Objects => Box::new(objects::start(run, random).await?),
        Feature::Users => Box::new(users::start(run, random).await?),
        Feature::Upgrades => Box::new(upgrades::start(run, random).await?),
        Feature::Certificates => Box::new(certificates::start(run, random)),
        Feature::Snapshots => Box::new(snapshots::start(run, random)),
        Feature::Drains => Box::new(drains::Drains::default()),
        Feature::Coding => Box::new(coding::start(run, random).await?),
        Feature::Recoveries => Box::new(recoveries::Recoveries),
        Feature::Mirror => Box::new(mirror::start(run, random, world, users, shared).await?),
        Feature::Zones => Box::new(zones::Zones),
        Feature::Leases => Box::new(leases::start(run, random).await?),
        Feature::Delegations => {
            Box::new(delegations::start(run, DelegationMode::NewFiles, random).await?)
        }
        Feature::CachedLocks => Box::new(cached_locks::start(run, random).await?),
        Feature::WriteBack => {
            Box::new(delegations::start(run, DelegationMode::WriteBack, random).await?)
        }
        Feature::Races => Box::new(races::start(run, random)),
        Feature::Classes => Box::new(classes::Classes { random }),
        Feature::Feed => Box::new(feed::start(run, random).await?),
    })
}

/// Runs one round: the participants prepare, work during faults, and check the outcome.
async fn play_round(run: &mut Run<'_>, participants: &mut [Box<dyn Participant + '_>]) -> Verdict {
    run.judge.shared.trace.record("round", format_args!("{}", run.round));
    for participant in participants.iter_mut() {
        participant.before_faults(run).await?;
    }

    let faults_over = FaultsOver::new();
    let faults = async {
        inject_faults(run).await?;
        let ended_at = Instant::now();
        run.cluster.lift_space_limits();
        run.cluster.recover_all().await?;
        faults_over.set(())?;
        Ok(ended_at)
    };
    let work = participants.iter_mut().map(|participant| participant.during_faults(&faults_over));
    let (faults_ended_at, _) = tokio::try_join!(biased; faults, try_join_all(work))?;

    run.cluster.until_healthy(run.judge.user).await?;
    run.judge.shared.tally.recovery("round", faults_ended_at.elapsed());
    run.files.remove_abandoned().await?;

    for participant in participants {
        participant.after_faults(run).await?;
    }
    run.check_invariants()
}

/// The start or the end of a fault.
struct FaultEvent {
    /// The time since the start of the round.
    offset: Duration,
    is_start: bool,
    fault: Fault,
}

/// Draws the faults of a round, and injects and undoes them at their planned times.
///
/// Checks the invariants at regular intervals meanwhile.
async fn inject_faults(run: &mut Run<'_>) -> Verdict {
    let started_at = Instant::now();
    let mut events = Vec::new();
    for ScheduledFault { begins, ends, fault } in run.plan.round(&mut run.random) {
        events.push(FaultEvent { offset: begins, is_start: true, fault });
        events.push(FaultEvent { offset: ends, is_start: false, fault });
    }
    events.sort_by_key(|event| event.offset);

    for FaultEvent { offset, is_start, fault } in events {
        while started_at.elapsed() < offset {
            sleep_until((started_at + offset).min(Instant::now() + CHECK_INTERVAL)).await;
            run.check_invariants()?;
            run.cluster.defects().check_status(run.judge.user.client()).await?;
        }

        if is_start {
            run.cluster.inject(fault).await?
        } else {
            run.cluster.undo(fault).await?
        }

        // Check what a crash has left of the node's backup, before a restart can repair it.
        if is_start && let Ok(node) = run.cluster.cluster.member(fault.node) {
            backups::check_newest(node, &run.judge.shared.tally)?;
        }
    }
    Ok(())
}
