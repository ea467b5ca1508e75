//! Simulates a mirror between two clusters: as a feature of random runs, and in fixed scenarios.
//!
//! In a random run, the work during faults can end at any point of a mirror round. A second machine
//! competes with the mirror service: it runs rounds without asking the leader, and abandons them at
//! random.

pub mod abandoned_goal;
pub mod held_snapshots;
mod history;
mod lag;
pub mod late_run;
pub mod lost_base;
mod marks;
mod operator;
pub mod panics;
mod reader;
mod rights;
mod site;
pub mod speed;
mod staff;
mod tree;

pub use history::KEEPS_HISTORY;
pub use lag::LAG_IS_TRUE;
pub use operator::ONE_SITE_WRITES;
pub use rights::{PREPARES_RIGHTS, ROUNDS_KEEP_RIGHTS};
pub use site::Site;

use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::fault::{Fault, FaultKind};
use crate::cluster::test_cluster::TestCluster;
use crate::world::SimWorld;
use crate::world::network::Link;
use crate::world::random::Random;
use dfs_client::{ClientSettings, RoundLimits, RoundProgress, TargetOptions};
use dfs_core::types::id::SnapshotId;
use dfs_core::wire::metadata::{LATEST_SNAPSHOT, MirrorPace, SnapshotAction, SnapshotAuthor};
use history::TreeHistory;
use rights::TreeRights;
use site::{Direction, MirrorKeyPairs, SiteClusters};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tree::Contents;

/// Name of the guarantee that each fully mirrored snapshot equals its original at the source.
pub const EQUALS_SOURCE: &str = "mirrors-equal-sources";
/// Name of the guarantee that a mirror catches up when the faults are over.
pub const CATCHES_UP: &str = "mirrors-catch-up";
/// Name of the guarantee that role switches lose no acknowledged write.
///
/// Each write stays in the live tree or in a snapshot.
pub const KEEPS_WRITES: &str = "switches-keep-writes";
/// Name of the guarantee that `status` reports a mirror that cannot make progress.
pub const SHOWS_FAULTS: &str = "mirror-faults-are-shown";

/// Maximum time for a mirror to catch up.
///
/// It includes the timeout before a new runner takes over, and the longest backoff after a failure.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(180);
/// The time between two verifications by the service.
const VERIFICATION_INTERVAL: Duration = Duration::from_secs(60);
/// The faults of the second site's nodes. Only the first site gets faults that destroy data.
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

/// A mirror from the cluster of a random run to a second site.
///
/// The first site is the source whenever no method is running.
pub struct MirroredSites {
    first: Site,
    second: Site,
    second_cluster: TestCluster,
    keys: MirrorKeyPairs,
    /// The network link between the sites.
    link: Link,
    limits: RoundLimits,
    options: TargetOptions,
    random: Random,
    /// The names of acknowledged files that are never changed again, and must not be lost.
    journal: RefCell<Vec<String>>,
    /// The scheduled snapshots that both sites had at the last check.
    scheduled: BTreeSet<SnapshotId>,
    /// The rights that the second site had after the last `mirror prepare`.
    confirmed_rights: TreeRights,
}

/// An operator who controls both of the [`MirroredSites`], and can switch their roles.
struct MirrorOperator<'s> {
    direction: Direction<'s>,
    clusters: SiteClusters<'s>,
    link: Link,
    limits: RoundLimits,
    options: &'s TargetOptions,
    random: Random,
    journal: &'s RefCell<Vec<String>>,
    scheduled: &'s mut BTreeSet<SnapshotId>,
    confirmed_rights: &'s mut TreeRights,
}

impl MirroredSites {
    /// Starts a second site, and makes it the target of `first`. Nothing is copied yet.
    pub async fn start(
        world: &mut SimWorld,
        first: Site,
        first_cluster: &mut TestCluster,
        mut random: Random,
    ) -> Result<MirroredSites, AnyError> {
        let metadata_nodes = [1, 1, 3][random.index(3)];
        let storage_nodes = [1, 1, 3][random.index(3)];
        let (second, mut second_cluster) =
            Site::start(world, "b.", metadata_nodes, storage_nodes).await?;

        let link = Link {
            delay: Duration::from_millis(random.within(5..=60)),
            loss_ppm: [0, 10_000][random.index(2)],
            ..Link::slow()
        };
        let limits = RoundLimits {
            piece_bytes: [30_000, 400_000][random.index(2)],
            differences_bytes: [0, 2000, usize::MAX, usize::MAX][random.index(4)],
            ..RoundLimits::default()
        };
        let pace = MirrorPace {
            interval: Duration::from_secs(random.within(1..=8)),
            bytes_per_second_max: None,
        };
        world.trace().record("plan", format_args!("{link:?}, {limits:?}, {pace:?}"));

        Box::pin(staff::set_up(&first, &mut random)).await?;
        // Only one of the sites may be encrypted.
        let options = TargetOptions { pace, accepts_plain_text: true, ..TargetOptions::default() };
        let Direction { keys, .. } =
            Direction::add(&first, &second, first_cluster, &mut second_cluster, &options).await?;

        Ok(MirroredSites {
            first,
            second,
            second_cluster,
            keys,
            link,
            limits,
            options,
            random,
            journal: RefCell::default(),
            scheduled: BTreeSet::new(),
            confirmed_rights: TreeRights::default(),
        })
    }

    /// Writes, mirrors and compares files, with faults at the second site and between the sites.
    ///
    /// Continues at least until `first_site_healed` resolves. The second site is healthy afterwards.
    pub async fn work_with_faults(&mut self, first_site_healed: impl Future) -> Verdict {
        let MirroredSites { first, second, second_cluster, random, journal, limits, link, .. } =
            self;
        let direction = &Direction { source: first, target: second, keys: self.keys.clone() };
        let mut write_random = random.fork();
        let mut round_random = random.fork();
        let history = TreeHistory::of(direction.target).await?;

        let writer = async {
            loop {
                write_once(direction.source, journal, &mut write_random).await;
                if write_random.chance(100_000) {
                    staff::administer(direction.source, &mut write_random).await;
                }
                sleep(Duration::from_millis(write_random.within(0..=600))).await;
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

        let faults = async {
            inject_faults(direction, second_cluster, *link, random).await?;
            first_site_healed.await;
            second_cluster.recover_all().await?;
            sleep(Duration::from_millis(random.within(0..=10_000))).await;
            Verdict::Ok(())
        };

        // Everything else runs until the faults are over, or a check fails.
        tokio::select! {
            biased;
            outcome = faults => outcome?,
            failure = Box::pin(serve(direction, *limits)) => failure?,
            failure = Box::pin(compare_checkpoints(direction)) => failure?,
            failure = Box::pin(lag::watch(direction)) => failure?,
            () = Box::pin(writer) => {}
            () = Box::pin(competitor) => {}
        }

        // Wait for abandoned requests that are still in flight.
        sleep(Duration::from_secs(2)).await;
        second_cluster.until_healthy(&second.users[0]).await?;
        history.require_kept(second).await
    }

    /// Checks the mirror, and runs one random operation. Other users must be idle.
    ///
    /// The operation may replace a site's metadata with a backup if `may_recover` is set.
    pub async fn operate(&mut self, first_cluster: &mut TestCluster, may_recover: bool) -> Verdict {
        let mut operator = self.operator(first_cluster);
        operator.confirm_recovered_source().await?;
        operator.check_checkpoint().await?;
        operator.check_schedules().await?;
        Box::pin(operator.operate(may_recover)).await?;
        operator.check_rights().await?;
        operator.maintain().await?;

        // A switch of sites replaces the mirror's keys.
        let MirrorOperator { direction: Direction { keys, .. }, .. } = operator;
        self.keys = keys;
        Ok(())
    }

    /// Runs the final checks, removes the mirror from the first site, and stops the second site.
    pub async fn end(mut self, first_cluster: &mut TestCluster) -> Verdict {
        let mut operator = self.operator(first_cluster);
        operator.catch_up().await?;
        if operator.random.chance(400_000) {
            Box::pin(operator.survive_panics()).await?;
        }
        operator.check_journal().await?;

        // The first site has a schedule and held snapshots if it has been the target.
        let snapshots = self.first.snapshots();
        snapshots.set_schedule(Default::default()).await?;
        for info in snapshots.list().await?.iter().filter(|info| info.is_held) {
            snapshots.change(&info.name, SnapshotAction::Release).await?;
        }
        self.first.mirrors().remove().await?;

        // Skip the check for leaked tasks, because the first site's tasks still run.
        site::end_site(self.second, self.second_cluster, usize::MAX).await
    }

    fn operator<'s>(&'s mut self, first_cluster: &'s mut TestCluster) -> MirrorOperator<'s> {
        // Healing a cluster resets all links, including those between the sites.
        site::connect(&self.first, &self.second, first_cluster, self.link);

        MirrorOperator {
            direction: Direction {
                source: &self.first,
                target: &self.second,
                keys: self.keys.clone(),
            },
            clusters: SiteClusters { source: first_cluster, target: &mut self.second_cluster },
            link: self.link,
            limits: self.limits,
            options: &self.options,
            random: self.random.fork(),
            journal: &self.journal,
            scheduled: &mut self.scheduled,
            confirmed_rights: &mut self.confirmed_rights,
        }
    }
}

impl MirrorOperator<'_> {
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

    /// Catches up, and then runs one round to its very end.
    ///
    /// A round reports its copy and records the source's rights only after its checkpoint.
    async fn catch_up_fully(&self) -> Verdict {
        self.catch_up().await?;
        self.complete_round().await
    }

    /// Runs one round without the service. It must succeed.
    async fn complete_round(&self) -> Verdict {
        let machine = 2;
        run_round(&self.direction, machine, self.limits).await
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

        if !current_ids.is_superset(self.scheduled) {
            return Err(
                Failure::correctness(KEEPS_WRITES, "a snapshot of a schedule is gone").into()
            );
        }
        *self.scheduled = current_ids;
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
    let is_done = if random.chance(30_000) {
        let name = format!("journal/{}", random.number());
        tree::put(site.admin(), &name, name.clone().into())
            .await
            .map(|()| journal.borrow_mut().push(name))
            .is_ok()
    } else if random.chance(150_000) {
        Box::pin(staff::change_directory(site.admin(), random)).await.is_ok()
    } else {
        Box::pin(tree::change_at_random(site.admin(), random)).await.is_ok()
    };

    site.shared.tally.operation("mirrored-change", if is_done { "done" } else { "refused" });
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

    Box::pin(target.mirrors(Some(direction.target.directory.clone())).run_round(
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

/// Compares the snapshots that the target finishes copying with their originals at the source.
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

            // A comparison reads all files at both sites, so leave some checkpoints out.
            sleep(Duration::from_secs(5)).await;
        }
    }
}

/// Injects faults into the target and into the link between the sites. Some may remain active.
async fn inject_faults(
    direction: &Direction<'_>,
    target_cluster: &mut TestCluster,
    link: Link,
    random: &mut Random,
) -> Verdict {
    let Direction { source, target, .. } = *direction;
    site::connect(source, target, target_cluster, link);

    for _ in 0..random.within(0..=3) {
        sleep(Duration::from_millis(random.within(0..=12_000))).await;
        let duration = Duration::from_millis(random.within(0..=20_000));

        if random.chance(400_000) {
            source.shared.trace.record("fault", format_args!("the link between the sites is cut"));
            source.shared.tally.fault("sites-cut");

            // Drop all packets instead of cutting the paths, because the end of a partition at the
            // source would reconnect them.
            let dead_link = Some(Link { loss_ppm: 1_000_000, ..link });
            let is_one_way = random.chance(300_000);
            for (machine, node) in target.paths_to(source) {
                target_cluster.network.set_link(node, machine, dead_link);
                if !is_one_way {
                    target_cluster.network.set_link(machine, node, dead_link);
                }
            }

            sleep(duration).await;
            site::connect(source, target, target_cluster, link);
        } else {
            let nodes = target_cluster.cluster.names();
            let fault =
                Fault::new(FAULTS[random.index(FAULTS.len())], nodes[random.index(nodes.len())]);
            target_cluster.inject(fault).await?;

            if random.chance(700_000) {
                sleep(duration).await;
                target_cluster.undo(fault).await?;
            }
        }
    }
    Ok(())
}
