//! Simulates a mirror between two clusters: periods of work and faults, each followed by a random operation.
//!
//! A period ends at any point of a round. Besides the service, a second machine runs rounds without asking the leader, and abandons them at random.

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
use crate::cluster::test_cluster::TestCluster;
use crate::scenario::alive_tasks;
use crate::world::SimWorld;
use crate::world::network::Link;
use crate::world::random::Random;
use dfs_client::{ClientSettings, FileName, RoundLimits, RoundProgress, TargetOptions};
use dfs_core::id::SnapshotId;
use dfs_core::wire::metadata::{LATEST_SNAPSHOT, MirrorPace, SnapshotAuthor};
use site::{Direction, ROOT, Site};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tree::Contents;

/// Name of the guarantee that each checkpoint equals its snapshot at the source.
const EQUALS_SOURCE: &str = "mirrors-equal-sources";
/// Name of the guarantee that a mirror catches up when the faults are over.
const CATCHES_UP: &str = "mirrors-catch-up";
/// Name of the guarantee that each acknowledged write is in the tree or in a snapshot, whatever the switches.
const KEEPS_WRITES: &str = "switches-keep-writes";
/// Name of the guarantee that `status` shows a mirror that cannot go on.
const SHOWS_FAULTS: &str = "mirror-faults-are-shown";

/// The number of periods in a life.
const PERIODS: usize = 8;
/// Maximum time until a mirror has caught up. It includes the silence before a takeover, and the longest pause after a failure.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(180);
/// The time between two verifications by the service.
const VERIFICATION_INTERVAL: Duration = Duration::from_secs(40);
/// The node faults to inject. Faults that destroy data are left to the single-cluster simulations.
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

/// Two sites, and what is known of them.
struct MirrorRun<'s> {
    direction: Direction<'s>,
    /// The clusters of the source and of the target.
    clusters: [TestCluster; 2],
    link: Link,
    limits: RoundLimits,
    options: TargetOptions,
    random: Random,
    /// The acknowledged files that nothing changes.
    journal: RefCell<Vec<String>>,
    /// The snapshots that the schedules of both sites have taken.
    scheduled: BTreeSet<SnapshotId>,
}

pub async fn play(world: &mut SimWorld) -> Verdict {
    let (before, mut random) = (alive_tasks(), world.random("mirrors"));
    let (first, mut one) = Site::start(world, "a.", [1, 3][random.index(2)], [1, 3][random.index(2)]).await?;
    let (second, mut other) = Site::start(world, "b.", [1, 3][random.index(2)], [1, 3][random.index(2)]).await?;
    let link = Link {
        delay: Duration::from_millis(random.within(5..=60)),
        loss_ppm: [0, 10_000][random.index(2)],
        ..Link::slow()
    };
    let limits =
        RoundLimits { piece_bytes: 30_000, differences_bytes: [0, 2000, usize::MAX, usize::MAX][random.index(4)] };
    let pace = MirrorPace { interval: Duration::from_secs(random.within(1..=8)), bytes_per_second_max: None };
    world.trace().record("plan", format_args!("{link:?}, {limits:?}, {pace:?}"));
    site::connect([&first, &second], &one, link);
    let options = TargetOptions { pace, ..TargetOptions::default() };
    let direction = Direction::add([&first, &second], [&mut one, &mut other], &options).await?;
    let (journal, scheduled) = Default::default();
    let mut random_run =
        MirrorRun { direction, clusters: [one, other], link, limits, options, random, journal, scheduled };
    for _ in 0..PERIODS {
        Box::pin(random_run.work_with_faults()).await?;
        random_run.check_checkpoint().await?;
        random_run.check_schedules().await?;
        Box::pin(random_run.operate()).await?;
    }
    random_run.catch_up().await?;
    Box::pin(random_run.survive_panics()).await?;
    random_run.check_journal().await?;
    let MirrorRun { mut clusters, direction, .. } = random_run;
    if !std::ptr::eq(direction.source, &first) {
        clusters.reverse();
    }
    site::end([first, second], clusters, before).await
}

impl MirrorRun<'_> {
    /// Writes, copies and compares while faults come and go. Ends with both clusters whole.
    async fn work_with_faults(&mut self) -> Verdict {
        let MirrorRun { direction, clusters, random, journal, limits, link, .. } = self;
        let (mut writes, mut rounds) = (random.fork(), random.fork());
        let write = async {
            loop {
                write_once(direction.source, journal, &mut writes).await;
                sleep(Duration::from_millis(writes.within(0..=300))).await;
            }
        };
        let compete = async {
            loop {
                sleep(Duration::from_millis(rounds.within(0..=15_000))).await;
                let time = Duration::from_millis(rounds.within(0..=3000));
                drop(timeout(time, run_round(direction, 2, *limits)).await);
            }
        };
        tokio::select! {
            biased;
            ended = inject_faults(direction, clusters, *link, random) => ended?,
            failed = Box::pin(serve(direction, *limits)) => failed?,
            failed = Box::pin(compare_checkpoints(direction)) => failed?,
            () = Box::pin(write) => {}
            () = Box::pin(compete) => {}
        }
        // Wait for abandoned requests that are still in flight.
        sleep(Duration::from_secs(2)).await;
        for (cluster, site) in clusters.iter().zip([direction.source, direction.target]) {
            cluster.until_whole(&site.users[0]).await?;
        }
        Ok(())
    }

    /// Compares the checkpoint with its snapshot, which the source must still have.
    async fn check_checkpoint(&self) -> Verdict {
        let role = self.direction.target.role().await?;
        let Some(checkpoint) = role.base() else { return Ok(()) };
        if role.verified.is_some_and(|verdict| verdict.differences > 0) {
            return Err(Failure::correctness(EQUALS_SOURCE, "a verification has found differences").into());
        }
        let (copy, original) = read_pair(&self.direction, checkpoint.goal.id).await?;
        self.direction.source.shared.tally.checked(EQUALS_SOURCE, 1);
        Ok(copy.require(&original, EQUALS_SOURCE)?)
    }

    /// Runs the service until the checkpoint equals the tree of the source, which nothing changes meanwhile.
    async fn catch_up(&self) -> Verdict {
        let Direction { source, target, .. } = self.direction;
        let earlier = Vec::from_iter(source.snapshots().list().await?.into_iter().map(|info| info.id));
        let (began, tally) = (Instant::now(), &source.shared.tally);
        let wait = async {
            while target.role().await?.base().is_none_or(|checkpoint| earlier.contains(&checkpoint.goal.id)) {
                if began.elapsed() > CATCH_UP_WITHIN {
                    return Err(Failure::liveness(CATCHES_UP, format!("{:?}", target.mirrors().show().await?)).into());
                }
                sleep(Duration::from_millis(500)).await;
            }
            Ok(())
        };
        tokio::select! {
            biased;
            outcome = wait => outcome,
            failed = Box::pin(serve(&self.direction, self.limits)) => failed,
        }?;
        tally.checked(CATCHES_UP, 1);
        sleep(Duration::from_secs(2)).await;
        let latest = target.snapshots().list().await?.into_iter().find(|info| info.name == LATEST_SNAPSHOT);
        let copy = Contents::of(target, Some(&latest.ok_or("there is no checkpoint")?)).await?;
        Ok(copy.require(&Contents::of(source, None).await?, EQUALS_SOURCE)?)
    }

    /// Checks that both sites still have the snapshots of their schedules. None of them expires during a run.
    async fn check_schedules(&mut self) -> Verdict {
        let all =
            [self.direction.source.snapshots().list().await?, self.direction.target.snapshots().list().await?].concat();
        let now =
            BTreeSet::from_iter(all.iter().filter(|info| info.author == SnapshotAuthor::Schedule).map(|info| info.id));
        if !now.is_superset(&self.scheduled) {
            return Err(Failure::correctness(KEEPS_WRITES, "a snapshot of a schedule is gone").into());
        }
        self.scheduled = now;
        Ok(())
    }

    async fn check_journal(&self) -> Verdict {
        let Direction { source, target, .. } = self.direction;
        let mut names = Contents::of(source, None).await?.0;
        for site in [source, target] {
            for held in site.snapshots().list().await?.iter().filter(|info| info.is_held) {
                names.extend(Contents::of(site, Some(held)).await?.0);
            }
        }
        let journal = self.journal.borrow();
        source.shared.tally.checked(KEEPS_WRITES, journal.len() as u64);
        let lost = journal.iter().find(|name| !names.contains_key(*name));
        lost.map_or(Ok(()), |name| Err(Failure::correctness(KEEPS_WRITES, format!("{name} is lost")).into()))
    }
}

/// Makes a random change, or adds a file to the journal.
async fn write_once(site: &Site, journal: &RefCell<Vec<String>>, random: &mut Random) {
    let outcome = if random.chance(30_000) {
        let name = format!("journal/{}", random.number());
        tree::put(site.admin(), &name, name.clone().into()).await.map(|()| journal.borrow_mut().push(name))
    } else {
        Box::pin(tree::change_at_random(site.admin(), random)).await
    };
    site.shared.tally.operation("mirrored-change", if outcome.is_ok() { "done" } else { "refused" });
}

/// Runs the service of the first machine. Returns only with a failure.
async fn serve(direction: &Direction<'_>, limits: RoundLimits) -> Verdict {
    direction.supervised(limits).run(direction.service_world()).await?;
    Err("the key of the mirror is revoked".into())
}

/// Runs a round on a machine of the target.
async fn run_round(direction: &Direction<'_>, machine: usize, limits: RoundLimits) -> Verdict {
    let (source, target) =
        (direction.source_client(machine, ClientSettings::default())?, direction.target_client(machine)?);
    let outcome =
        Box::pin(target.mirrors(FileName::new(ROOT).ok()).run_round(&source, limits, &RoundProgress::default())).await;
    Ok(outcome.map(drop)?)
}

/// Reads the checkpoint with this id, and its snapshot at the source.
async fn read_pair(direction: &Direction<'_>, id: SnapshotId) -> Result<(Contents, Contents), AnyError> {
    let read = async |site: &Site| {
        let info = site.snapshots().list().await?.into_iter().rfind(|info| info.id == id);
        let info = info.ok_or_else(|| Failure::correctness(EQUALS_SOURCE, format!("the snapshot {id} is missing")))?;
        let contents = Contents::of(site, Some(&info)).await?;
        // Check that the snapshot still exists, because its directories may look empty while it is being deleted.
        let is_kept = site.snapshots().list().await?.iter().any(|now| now.number == info.number);
        if is_kept { Ok::<_, AnyError>(contents) } else { Err("the snapshot was deleted".into()) }
    };
    tokio::try_join!(biased; read(direction.target), read(direction.source))
}

/// Compares each checkpoint that can be read before the next round deletes it. Returns only with a failure.
async fn compare_checkpoints(direction: &Direction<'_>) -> Verdict {
    let mut last = None;
    loop {
        sleep(Duration::from_millis(500)).await;
        let id = direction.target.role().await.ok().and_then(|role| role.base()).map(|checkpoint| checkpoint.goal.id);
        if let Some(id) = id.filter(|id| last != Some(*id))
            && let Ok((copy, original)) = read_pair(direction, id).await
        {
            copy.require(&original, EQUALS_SOURCE)?;
            direction.source.shared.tally.checked(EQUALS_SOURCE, 1);
            last = Some(id);
        }
    }
}

/// Injects faults into both sites and the link, undoes them, and lets the work go on for a moment.
async fn inject_faults(
    direction: &Direction<'_>,
    clusters: &mut [TestCluster; 2],
    link: Link,
    random: &mut Random,
) -> Verdict {
    let Direction { source, target, .. } = *direction;
    for _ in 0..random.within(0..=4) {
        sleep(Duration::from_millis(random.within(0..=12_000))).await;
        let cluster = &mut clusters[random.index(2)];
        if random.chance(300_000) {
            let is_one_way = random.chance(300_000);
            source.shared.trace.record("fault", format_args!("the link between the sites is cut"));
            source.shared.tally.fault("sites-cut");
            for (machine, node) in target.paths_to(source) {
                cluster.network.cut(node, machine);
                (!is_one_way).then(|| cluster.network.cut(machine, node));
            }
        } else {
            let nodes = cluster.cluster.names();
            cluster.inject(Fault::new(FAULTS[random.index(FAULTS.len())], nodes[random.index(nodes.len())])).await?;
        }
        if random.chance(600_000) {
            sleep(Duration::from_millis(random.within(0..=20_000))).await;
            cluster.recover_all().await?;
            site::connect([source, target], cluster, link);
        }
    }
    for cluster in clusters {
        cluster.recover_all().await?;
        site::connect([source, target], cluster, link);
    }
    sleep(Duration::from_millis(random.within(0..=25_000))).await;
    Ok(())
}
