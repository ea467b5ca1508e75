//! Simulates a mirror between two clusters.
//!
//! A run consists of periods of work and faults, each followed by a random operation. A period can
//! end at any point of a mirror round. A second machine competes with the mirror service: it runs
//! rounds without asking the leader, and abandons them at random.

pub mod held_snapshots;
pub mod late_run;
pub mod lost_base;
mod operator;
pub mod panics;
mod site;
pub mod speed;
mod tree;

use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::fault::{Fault, FaultKind};
use crate::scenario::alive_tasks;
use crate::world::SimWorld;
use crate::world::network::Link;
use crate::world::random::Random;
use dfs_client::{ClientSettings, FileName, RoundLimits, RoundProgress, TargetOptions};
use dfs_core::id::SnapshotId;
use dfs_core::wire::metadata::{LATEST_SNAPSHOT, MirrorPace, SnapshotAuthor};
use site::{Direction, ROOT, Site, SiteClusters};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tree::Contents;

/// Name of the guarantee that each fully mirrored snapshot equals its original at the source.
const EQUALS_SOURCE: &str = "mirrors-equal-sources";
/// Name of the guarantee that a mirror catches up when the faults are over.
const CATCHES_UP: &str = "mirrors-catch-up";
/// Name of the guarantee that role switches lose no acknowledged write.
///
/// Each write stays in the live tree or in a snapshot.
const KEEPS_WRITES: &str = "switches-keep-writes";
/// Name of the guarantee that `status` reports a mirror that cannot make progress.
const SHOWS_FAULTS: &str = "mirror-faults-are-shown";

/// The number of periods in a run.
const PERIODS: usize = 8;
/// Maximum time for a mirror to catch up.
///
/// It includes the timeout before a new runner takes over, and the longest backoff after a failure.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(180);
/// The time between two verifications by the service.
const VERIFICATION_INTERVAL: Duration = Duration::from_secs(40);
/// The node faults to inject. Only single-cluster scenarios inject faults that destroy data.
const FAULTS: [FaultKind; 10] = [
    FaultKind::Crash,
    FaultKind::PowerCut,
    FaultKind::CutSync,
    FaultKind::Blackout,
    FaultKind::Unplug,
    FaultKind::LostReplies,
    FaultKind::BadLink,
    FaultKind::StallingDisk,
    FaultKind::FullDisk,
    FaultKind::ClockJump,
];

/// The state of a run: two sites, their mirror, and the data that they must keep.
struct MirrorRun<'s> {
    direction: Direction<'s>,
    clusters: SiteClusters,
    /// The network link between the sites.
    link: Link,
    limits: RoundLimits,
    options: TargetOptions,
    random: Random,
    /// The names of acknowledged files that are never changed again, and must not be lost.
    journal: RefCell<Vec<String>>,
    /// The scheduled snapshots that both sites had at the last check.
    scheduled: BTreeSet<SnapshotId>,
}

/// Runs the `mirrors` scenario: one cluster mirrors another through faults and role switches.
pub async fn play(world: &mut SimWorld) -> Verdict {
    let tasks_before = alive_tasks();
    let mut random = world.random("mirrors");

    // Each site has one or three nodes of each role.
    let (first, mut first_cluster) =
        Site::start(world, "a.", [1, 3][random.index(2)], [1, 3][random.index(2)]).await?;
    let (second, mut second_cluster) =
        Site::start(world, "b.", [1, 3][random.index(2)], [1, 3][random.index(2)]).await?;

    let link = Link {
        delay: Duration::from_millis(random.within(5..=60)),
        loss_ppm: [0, 10_000][random.index(2)],
        ..Link::slow()
    };
    let limits = RoundLimits {
        piece_bytes: 30_000,
        differences_bytes: [0, 2000, usize::MAX, usize::MAX][random.index(4)],
    };
    let pace = MirrorPace {
        interval: Duration::from_secs(random.within(1..=8)),
        bytes_per_second_max: None,
    };
    world.trace().record("plan", format_args!("{link:?}, {limits:?}, {pace:?}"));

    site::connect(&first, &second, &first_cluster, link);
    let options = TargetOptions { pace, ..TargetOptions::default() };
    let direction =
        Direction::add(&first, &second, &mut first_cluster, &mut second_cluster, &options).await?;
    let mut run = MirrorRun {
        direction,
        clusters: SiteClusters { source: first_cluster, target: second_cluster },
        link,
        limits,
        options,
        random,
        journal: RefCell::default(),
        scheduled: BTreeSet::new(),
    };

    for _ in 0..PERIODS {
        Box::pin(run.work_with_faults()).await?;
        run.check_checkpoint().await?;
        run.check_schedules().await?;
        Box::pin(run.operate()).await?;
    }

    run.catch_up().await?;
    Box::pin(run.survive_panics()).await?;
    run.check_journal().await?;

    // The sites may have switched roles. Pair each site with its own cluster again.
    let MirrorRun { mut clusters, direction, .. } = run;
    if !std::ptr::eq(direction.source, &first) {
        clusters.swap();
    }
    site::end(first, second, clusters.source, clusters.target, tasks_before).await
}

impl MirrorRun<'_> {
    /// Writes, mirrors and compares files while injecting random faults.
    ///
    /// Both clusters are healthy when it returns.
    async fn work_with_faults(&mut self) -> Verdict {
        let MirrorRun { direction, clusters, random, journal, limits, link, .. } = self;
        let mut write_random = random.fork();
        let mut round_random = random.fork();

        let writer = async {
            loop {
                write_once(direction.source, journal, &mut write_random).await;
                sleep(Duration::from_millis(write_random.within(0..=300))).await;
            }
        };

        // A second machine competes with the mirror service: it starts sync rounds and abandons
        // them at random.
        let competitor = async {
            loop {
                sleep(Duration::from_millis(round_random.within(0..=15_000))).await;
                let time_limit = Duration::from_millis(round_random.within(0..=3000));
                let competing_machine = 2;
                drop(timeout(time_limit, run_round(direction, competing_machine, *limits)).await);
            }
        };

        // Everything else runs until `inject_faults` returns, or a check fails.
        tokio::select! {
            biased;
            outcome = inject_faults(direction, clusters, *link, random) => outcome?,
            failure = Box::pin(serve(direction, *limits)) => failure?,
            failure = Box::pin(compare_checkpoints(direction)) => failure?,
            () = Box::pin(writer) => {}
            () = Box::pin(competitor) => {}
        }

        // Wait for abandoned requests that are still in flight.
        sleep(Duration::from_secs(2)).await;
        clusters.source.until_healthy(&direction.source.users[0]).await?;
        clusters.target.until_healthy(&direction.target.users[0]).await?;
        Ok(())
    }

    /// Compares the target's last fully copied snapshot (its checkpoint) with the original.
    async fn check_checkpoint(&self) -> Verdict {
        let role = self.direction.target.role().await?;
        let Some(checkpoint) = role.base() else { return Ok(()) };

        // `verified` is the result of the mirror service's own last comparison of the sites.
        if role.verified.is_some_and(|verdict| verdict.differences > 0) {
            return Err(Failure::correctness(
                EQUALS_SOURCE,
                "a verification has found differences",
            )
            .into());
        }

        let (copy, original) = read_pair(&self.direction, checkpoint.goal.id).await?;
        self.direction.source.shared.tally.checked(EQUALS_SOURCE, 1);
        Ok(copy.require(&original, EQUALS_SOURCE)?)
    }

    /// Runs the service until it has copied a new snapshot, which must equal the source's tree.
    ///
    /// The source must not change meanwhile.
    async fn catch_up(&self) -> Verdict {
        let Direction { source, target, .. } = self.direction;
        let old_snapshots: Vec<_> =
            source.snapshots().list().await?.into_iter().map(|info| info.id).collect();
        let started_at = Instant::now();
        let tally = &source.shared.tally;

        // `base` is the last snapshot that the target has fully copied. Wait until that is a new
        // one.
        let wait = async {
            while target
                .role()
                .await?
                .base()
                .is_none_or(|checkpoint| old_snapshots.contains(&checkpoint.goal.id))
            {
                if started_at.elapsed() > CATCH_UP_WITHIN {
                    return Err(Failure::liveness(
                        CATCHES_UP,
                        format!("{:?}", target.mirrors().show().await?),
                    )
                    .into());
                }
                sleep(Duration::from_millis(500)).await;
            }
            Ok(())
        };

        tokio::select! {
            biased;
            outcome = wait => outcome,
            failure = Box::pin(serve(&self.direction, self.limits)) => failure,
        }?;
        tally.checked(CATCHES_UP, 1);

        sleep(Duration::from_secs(2)).await;
        let latest_snapshot =
            target.snapshots().list().await?.into_iter().find(|info| info.name == LATEST_SNAPSHOT);
        let copy =
            Contents::of(target, Some(&latest_snapshot.ok_or("there is no checkpoint")?)).await?;
        Ok(copy.require(&Contents::of(source, None).await?, EQUALS_SOURCE)?)
    }

    /// Checks that no scheduled snapshot has disappeared. None expires during a run.
    async fn check_schedules(&mut self) -> Verdict {
        let mut snapshots = self.direction.source.snapshots().list().await?;
        snapshots.extend(self.direction.target.snapshots().list().await?);
        let current_ids: BTreeSet<_> = snapshots
            .iter()
            .filter(|info| info.author == SnapshotAuthor::Schedule)
            .map(|info| info.id)
            .collect();

        if !current_ids.is_superset(&self.scheduled) {
            return Err(
                Failure::correctness(KEEPS_WRITES, "a snapshot of a schedule is gone").into()
            );
        }
        self.scheduled = current_ids;
        Ok(())
    }

    /// Checks that no acknowledged write was lost when the sites switched roles.
    ///
    /// Each file in `journal` must be in the source's tree, or in a snapshot at either site that a
    /// hold protects.
    async fn check_journal(&self) -> Verdict {
        let Direction { source, target, .. } = self.direction;
        let mut names = Contents::of(source, None).await?.0;
        for site in [source, target] {
            for snapshot in site.snapshots().list().await?.iter().filter(|info| info.is_held) {
                names.extend(Contents::of(site, Some(snapshot)).await?.0);
            }
        }

        let journal = self.journal.borrow();
        source.shared.tally.checked(KEEPS_WRITES, journal.len() as u64);
        match journal.iter().find(|name| !names.contains_key(*name)) {
            Some(name) => Err(Failure::correctness(KEEPS_WRITES, format!("{name} is lost")).into()),
            None => Ok(()),
        }
    }
}

/// Makes a random change to the mirrored tree, or occasionally writes a file that must survive.
///
/// Once acknowledged, that file's name is added to `journal` for the final check.
async fn write_once(site: &Site, journal: &RefCell<Vec<String>>, random: &mut Random) {
    let outcome = if random.chance(30_000) {
        let name = format!("journal/{}", random.number());
        tree::put(site.admin(), &name, name.clone().into())
            .await
            .map(|()| journal.borrow_mut().push(name))
    } else {
        Box::pin(tree::change_at_random(site.admin(), random)).await
    };

    site.shared
        .tally
        .operation("mirrored-change", if outcome.is_ok() { "done" } else { "refused" });
}

/// Runs the mirror service at the target site. Returns only if the service fails.
async fn serve(direction: &Direction<'_>, limits: RoundLimits) -> Verdict {
    direction.supervised(limits).run(direction.service_world()).await?;
    // The service exits without an error only if its key was revoked, which this scenario never
    // does.
    Err("the key of the mirror is revoked".into())
}

/// Copies one snapshot from the source to the target.
///
/// `machine` is the index of the target site's client machine that does the work.
async fn run_round(direction: &Direction<'_>, machine: usize, limits: RoundLimits) -> Verdict {
    let source = direction.source_client(machine, ClientSettings::default())?;
    let target = direction.target_client(machine)?;

    Box::pin(target.mirrors(FileName::new(ROOT).ok()).run_round(
        &source,
        limits,
        &RoundProgress::default(),
    ))
    .await?;
    Ok(())
}

/// Reads a snapshot at both sites. Returns the target's copy and the source's original.
async fn read_pair(
    direction: &Direction<'_>,
    id: SnapshotId,
) -> Result<(Contents, Contents), AnyError> {
    let read = async |site: &Site| {
        let info = site.snapshots().list().await?.into_iter().rfind(|info| info.id == id);
        let info = info.ok_or_else(|| {
            Failure::correctness(EQUALS_SOURCE, format!("the snapshot {id} is missing"))
        })?;
        let contents = Contents::of(site, Some(&info)).await?;

        // Check that the snapshot still exists, because its directories may look empty while it is
        // being deleted.
        let still_exists =
            site.snapshots().list().await?.iter().any(|snapshot| snapshot.number == info.number);
        if still_exists {
            Ok::<_, AnyError>(contents)
        } else {
            Err("the snapshot was deleted".into())
        }
    };

    tokio::try_join!(biased; read(direction.target), read(direction.source))
}

/// Compares each snapshot that the target finishes copying with its original at the source.
///
/// Returns only on a mismatch. Skips a snapshot if the mirror deletes it before it can be read.
async fn compare_checkpoints(direction: &Direction<'_>) -> Verdict {
    let mut last_compared_id = None;
    loop {
        sleep(Duration::from_millis(500)).await;

        let id = direction
            .target
            .role()
            .await
            .ok()
            .and_then(|role| role.base())
            .map(|checkpoint| checkpoint.goal.id);
        if let Some(id) = id
            && last_compared_id != Some(id)
            && let Ok((copy, original)) = read_pair(direction, id).await
        {
            copy.require(&original, EQUALS_SOURCE)?;
            direction.source.shared.tally.checked(EQUALS_SOURCE, 1);
            last_compared_id = Some(id);
        }
    }
}

/// Injects faults into both sites and their link, undoes them, and waits a random time.
async fn inject_faults(
    direction: &Direction<'_>,
    clusters: &mut SiteClusters,
    link: Link,
    random: &mut Random,
) -> Verdict {
    let Direction { source, target, .. } = *direction;
    for _ in 0..random.within(0..=4) {
        sleep(Duration::from_millis(random.within(0..=12_000))).await;

        let cluster =
            if random.index(2) == 0 { &mut clusters.source } else { &mut clusters.target };
        if random.chance(300_000) {
            let is_one_way = random.chance(300_000);
            source.shared.trace.record("fault", format_args!("the link between the sites is cut"));
            source.shared.tally.fault("sites-cut");
            for (machine, node) in target.paths_to(source) {
                cluster.network.cut(node, machine);
                if !is_one_way {
                    cluster.network.cut(machine, node);
                }
            }
        } else {
            let nodes = cluster.cluster.names();
            let kind = FAULTS[random.index(FAULTS.len())];
            let node = nodes[random.index(nodes.len())];
            cluster.inject(Fault::new(kind, node)).await?;
        }

        if random.chance(600_000) {
            sleep(Duration::from_millis(random.within(0..=20_000))).await;
            cluster.recover_all().await?;
            site::connect(source, target, cluster, link);
        }
    }

    for cluster in [&mut clusters.source, &mut clusters.target] {
        cluster.recover_all().await?;
        site::connect(source, target, cluster, link);
    }

    sleep(Duration::from_millis(random.within(0..=25_000))).await;
    Ok(())
}
