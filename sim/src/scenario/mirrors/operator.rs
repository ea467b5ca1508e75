//! The operations on a mirror between the rounds of a random run, and their checks.

use super::history::TreeHistory;
use super::site::{self, Direction, ROOT, Site, SiteClusters};
use super::tree::{self, Contents};
use super::{
    CATCH_UP_WITHIN, EQUALS_SOURCE, KEEPS_WRITES, MirrorOperator, SHOWS_FAULTS, run_round, serve,
    write_once,
};
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::operator::{read_backup, replace_metadata};
use crate::workload::checked_user::CheckedUser;
use dfs_client::{
    Client, ClientError, ComparedBytes, FileName, MirrorError, MirrorJob, Mirrors, Promotion,
    RoundProgress, TargetOptions,
};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::Revision;
use dfs_core::wire::metadata::{
    AdvanceMirror, Commit, CommitTarget, Expect, FileInfo, FileTarget, LATEST_SNAPSHOT,
    MirrorChange, Once, RequestKey, RoundStep, SetMirroredFacts, SnapshotAction, SnapshotInfo,
    TraceInode,
};
use dfs_core::wire::problem::ProblemKind;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Name of the guarantee that a site refuses writes after a demotion or a recovery.
pub const ONE_SITE_WRITES: &str = "one-site-writes";
/// Verifications fail their check once it is less likely than this that all samples missed a file.
const MISSES_CHANCE_MIN: f64 = 1e-6;

/// One of the two sites, identified by its current role.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    Source,
    Target,
}

/// Whether the sites may have diverged before a failback.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sites {
    MayDiffer,
    MustAgree,
}

impl MirrorOperator<'_> {
    /// Runs one random operation, after which the sites have their former roles.
    ///
    /// The mirror service is not running when it begins.
    pub(super) async fn operate(&mut self, may_recover: bool) -> Verdict {
        match self.random.index(if may_recover { 11 } else { 8 }) {
            0 => {
                self.record("mirror-switch");
                self.reverse().await?;
                self.reverse().await
            }
            1 | 2 => {
                self.record("mirror-disaster");
                self.survive_disaster().await?;
                self.reverse().await
            }
            3 => {
                self.record("mirror-lost-goal");
                self.lose_goal().await
            }
            4 => {
                self.record("mirror-lost-base");
                self.lose_base().await
            }
            5 => {
                self.record("mirror-unreadable");
                self.fail_one_file().await
            }
            6 => {
                self.record("mirror-verify");
                self.verify().await
            }
            // Leave an interrupted round to the next faults.
            7 => Ok(()),
            8 | 9 => {
                self.record("mirror-recovery");
                self.recover_site().await
            }
            _ => {
                self.record("mirror-old-role");
                self.recover_old_role().await?;
                self.reverse().await
            }
        }
    }

    /// Runs some of the operations that leave the mirror of the common files in its direction.
    pub(super) async fn maintain(&mut self) -> Verdict {
        if self.random.chance(600_000) {
            self.record("mirror-prepare");
            Box::pin(self.prepare_target()).await?;
        }
        if self.random.chance(150_000) {
            self.record("mirror-outage");
            Box::pin(self.survive_outage()).await?;
        }
        if self.random.chance(150_000) {
            self.record("mirror-versions");
            Box::pin(self.switch_versioned_bucket()).await?;
        }
        Ok(())
    }

    /// Counts an operation, and writes it to the trace.
    fn record(&self, operation: &'static str) {
        let shared = &self.direction.source.shared;
        shared.trace.record("operator", format_args!("{operation}"));
        shared.tally.operation(operation, "done");
    }

    /// Confirms the source's role if its metadata was recovered. It must be read-only until then.
    pub(super) async fn confirm_recovered_source(&mut self) -> Verdict {
        let source = self.direction.source;
        if !source.admin().admin().status().await?.has(ProblemKind::MirrorUnconfirmed) {
            return Ok(());
        }

        // Forget the scheduled snapshots, because the backup can lack the latest ones.
        self.scheduled.clear();
        require_read_only(source).await?;
        Ok(source.mirrors().change(MirrorChange::Confirm).await?)
    }

    /// Switches the sites as planned, and lets the old source follow the new one.
    async fn reverse(&mut self) -> Verdict {
        Box::pin(self.switch()).await?;
        Box::pin(self.fail_back(Sites::MustAgree)).await
    }

    /// Makes a random number of random changes at `site`.
    async fn write_some(&mut self, site: &Site) {
        for _ in 0..self.random.within(0..=30) {
            write_once(site, self.journal, &mut self.random).await;
        }
    }

    /// Changes the source, and starts a mirror round with a timeout that usually interrupts it.
    pub(super) async fn begin_round(&mut self) {
        self.write_some(self.direction.source).await;

        let time_limit = self.draw_round_time();
        self.direction.interrupt_round(time_limit, self.limits).await;
    }

    /// Draws a time that is usually too short for a round.
    pub(super) fn draw_round_time(&mut self) -> Duration {
        self.link.delay * self.random.within(12..=50) as u32
    }

    /// Demotes the source and promotes the target. Both trees must then be equal.
    async fn switch(&mut self) -> Verdict {
        let Direction { source, target, .. } = self.direction;
        let history = TreeHistory::of(target).await?;
        self.begin_round().await;

        source.mirrors().change(MirrorChange::Demote).await?;
        require_read_only(source).await?;

        self.direction.promote(self.limits).await?;
        history.require_kept(target).await?;

        source.shared.tally.checked(KEEPS_WRITES, 1);
        Ok(Contents::of(target, None)
            .await?
            .require(&Contents::of(source, None).await?, KEEPS_WRITES)?)
    }

    /// Promotes the target by force in mid-sync, writes at both sites, and reverses the mirror.
    async fn survive_disaster(&mut self) -> Verdict {
        let Direction { source, target, .. } = self.direction;
        // Copy the writes of the other features first, because their users expect to keep them.
        self.catch_up().await?;

        self.begin_round().await;
        let delay = self.link.delay * self.random.within(0..=40) as u32;
        let promote = async {
            sleep(delay).await;
            Box::pin(target.mirrors().promote(Promotion::Forced)).await
        };
        let (promotion, _) =
            tokio::join!(biased; promote, run_round(&self.direction, 2, self.limits));
        let goal = promotion?.ok_or("there was no target")?;

        // The promoted tree must equal a complete snapshot, even if a round was interrupted.
        let original = snapshot(source, |info| info.id == goal.id).await?;
        Contents::of(target, None)
            .await?
            .require(&Contents::of(source, Some(&original)).await?, EQUALS_SOURCE)?;

        self.write_some(target).await;
        self.write_some(source).await;
        self.fail_back(Sites::MayDiffer).await
    }

    /// Reverses the mirror, so that the old source becomes the target.
    ///
    /// If the old source has changes that the other site lacks, this must be refused until the
    /// option `keep` saves them in a snapshot. Such a refusal is an error unless `sites` is
    /// `MayDiffer`.
    async fn fail_back(&mut self, sites: Sites) -> Verdict {
        self.confirmed_rights.may_lack_grants = true;
        let new_source = self.direction.target;
        let new_target = self.direction.source;
        let old_contents = Contents::of(new_target, None).await?;
        self.clusters.swap();
        let SiteClusters { source: source_cluster, target: target_cluster } = &mut self.clusters;

        let error = match Direction::add(
            new_source,
            new_target,
            source_cluster,
            target_cluster,
            self.options,
        )
        .await
        {
            Ok(direction) => {
                self.direction = direction;

                // The reversal was accepted, so the old tree must equal the common snapshot.
                let Some(checkpoint) = new_target.role().await?.checkpoint else { return Ok(()) };
                let common_snapshot =
                    snapshot(new_source, |info| info.id == checkpoint.goal.id).await?;
                let common_contents = Contents::of(new_source, Some(&common_snapshot)).await?;
                return Ok(old_contents.require(&common_contents, KEEPS_WRITES)?);
            }
            Err(error) => error,
        };

        let is_refusal = matches!(
            error.downcast_ref(),
            Some(
                MirrorError::Diverged(_)
                    | MirrorError::Local(ClientError::Refused(Refusal::Mirror(_)))
            )
        );
        if sites == Sites::MustAgree || !is_refusal {
            return Err(error);
        }

        // Retry with `keep`, which must save the old tree in a held snapshot.
        let name = format!("kept-{}", self.random.number());
        let options = TargetOptions { keep: Some(name.clone()), ..self.options.clone() };
        self.direction =
            Direction::add(new_source, new_target, source_cluster, target_cluster, &options)
                .await?;

        let kept_snapshot = snapshot(new_target, |info| info.name == name && info.is_held).await?;
        Ok(Contents::of(new_target, Some(&kept_snapshot))
            .await?
            .require(&old_contents, KEEPS_WRITES)?)
    }

    /// Deletes the source snapshot that is being copied, and checks that the mirror catches up.
    ///
    /// Nothing is deleted if no round is unfinished, or if the target is only rolling back.
    async fn lose_goal(&mut self) -> Verdict {
        self.begin_round().await;

        let source = self.direction.source;
        let role = self.direction.target.role().await?;
        if let Some(round) = role.round.as_ref()
            && !role.is_restoring()
        {
            let goal = snapshot(source, |info| info.id == round.goal.id).await?;
            source.snapshots().change(&goal.name, SnapshotAction::Delete).await?;
        }

        self.write_some(source).await;
        self.catch_up().await
    }

    /// Deletes the source's copy of the last common snapshot, and checks that a resync recovers.
    async fn lose_base(&mut self) -> Verdict {
        self.begin_round().await;

        let source = self.direction.source;
        let role = self.direction.target.role().await?;
        if let Some(checkpoint) = role.base() {
            let base = snapshot(source, |info| info.id == checkpoint.goal.id).await?;
            if !base.is_held {
                source.snapshots().change(&base.name, SnapshotAction::Delete).await?;
            }
        }

        self.write_some(source).await;
        self.resync_if_needed().await
    }

    /// Cuts the target off from the source's storage nodes, so that a new file cannot be copied.
    ///
    /// The round must stay open, and the status must name the file.
    async fn fail_one_file(&mut self) -> Verdict {
        self.catch_up().await?;

        let Direction { source, target, .. } = &self.direction;
        let cluster = &self.clusters.source;
        for user in target.users.iter() {
            for node in &cluster.cluster.storage {
                cluster.network.cut(user.address(), node.machine().address());
            }
        }

        tree::put(source.admin(), "unreadable", vec![1; 100].into()).await?;

        // The status may still show an earlier failure, if the service was stopped before it could
        // report its recovery.
        let file_is_named = async {
            loop {
                let activity = target.mirrors().show().await?.activity;
                let failure = activity.and_then(|activity| activity.failure);
                if failure
                    .is_some_and(|failure| failure.message.contains("cannot mirror unreadable"))
                {
                    return Ok(());
                }
                sleep(Duration::from_secs(1)).await;
            }
        };
        self.serve_until_reported("the unreadable file's name", file_is_named).await?;
        self.serve_until_problem(ProblemKind::MirrorFails).await?;

        self.clusters.source.recover_all().await?;
        site::connect(source, target, self.clusters.source, self.link);
        self.catch_up().await
    }

    /// Resyncs the mirror if the sites have no common snapshot, and waits until it catches up.
    ///
    /// Before the resync, the mirror must stop and report the problem.
    async fn resync_if_needed(&mut self) -> Verdict {
        let Direction { source, target, .. } = &self.direction;
        let role = self.direction.target.role().await?;
        let source_ids: Vec<_> =
            source.snapshots().list().await?.into_iter().map(|info| info.id).collect();

        if let Some(checkpoint) = role.base()
            && !source_ids.contains(&checkpoint.goal.id)
        {
            self.serve_until_problem(ProblemKind::MirrorFails).await?;
            target.mirrors().change(MirrorChange::Resync(role.source)).await?;
            self.confirmed_rights.may_lack_grants = true;

            // The resync must keep the old checkpoint as a held snapshot.
            snapshot(target, |info| info.id == checkpoint.goal.id && info.is_held).await?;
            self.begin_round().await;
        }

        self.catch_up().await
    }

    /// Replaces a site's metadata with a backup.
    ///
    /// The site must then be read-only, and report that an operator has to confirm its mirror role.
    async fn recover(&mut self, side: Side, backup: &[u8]) -> Verdict {
        let (site, cluster) = match side {
            Side::Source => (self.direction.source, &mut self.clusters.source),
            Side::Target => (self.direction.target, &mut self.clusters.target),
        };

        let judge = CheckedUser { number: 0, user: &site.users[0], shared: &site.shared };
        let survivor = cluster.cluster.names()[0];
        let stored_chunks = cluster.stored_chunks()?;
        replace_metadata(cluster, judge, survivor, Some(backup), &stored_chunks).await?;
        site::connect(self.direction.source, self.direction.target, cluster, self.link);

        // Forget the scheduled snapshots, because the backup lacks the latest ones.
        self.scheduled.clear();

        require_read_only(site).await?;
        let is_shown = site.admin().admin().status().await?.has(ProblemKind::MirrorUnconfirmed);
        if is_shown {
            Ok(())
        } else {
            Err(Failure::correctness(SHOWS_FAULTS, "the role is unconfirmed").into())
        }
    }

    /// Recovers one site from a backup that predates the latest syncs, and resumes the mirror.
    async fn recover_site(&mut self) -> Verdict {
        let side = [Side::Source, Side::Target][self.random.index(2)];
        let site = if side == Side::Source { self.direction.source } else { self.direction.target };
        let backup = read_backup(site.admin()).await?;
        let files_in_backup = self.journal.borrow().len();

        for _ in 0..self.random.within(0..=2) {
            self.begin_round().await;
        }

        // Forget the files written since the backup, because a recovery of the source loses them.
        if side == Side::Source {
            self.journal.borrow_mut().truncate(files_in_backup);
        }

        self.recover(side, &backup).await?;
        site.mirrors().change(MirrorChange::Confirm).await?;
        self.resync_if_needed().await
    }

    /// Switches the roles, and recovers the old source from a backup taken before the switch.
    async fn recover_old_role(&mut self) -> Verdict {
        let backup = read_backup(self.direction.source.admin()).await?;
        self.switch().await?;
        self.recover(Side::Source, &backup).await?;

        self.write_some(self.direction.target).await;

        // Reverse the mirror. The recovered site's tree may differ from the last common snapshot.
        self.fail_back(Sites::MayDiffer).await
    }

    /// Tests verification on an intact mirror, and then on a corrupted one.
    ///
    /// The first verification runs as on the command line. The service must then find the
    /// corruption, and a resync must fix it.
    async fn verify(&mut self) -> Verdict {
        self.catch_up().await?;

        let target = self.direction.target;
        let connect = |settings| self.direction.source_client(0, settings);
        let verify = async |mirrors: &Mirrors, source: &Client, progress: &RoundProgress| {
            mirrors.verify(source, ComparedBytes::All, progress).await
        };
        let runner =
            dfs_client::MirrorRunner::new(target.admin(), target.root, "administrator", &connect);
        let report =
            Box::pin(runner.take_over(MirrorJob::Verification, &|_progress| (), verify)).await?;
        if report.differences > 0 {
            return Err(Failure::correctness(EQUALS_SOURCE, format!("{report:?}")).into());
        }

        self.corrupt_copy().await?;
        self.serve_until_difference().await?;

        target.mirrors().change(MirrorChange::Resync(target.role().await?.source)).await?;
        self.confirmed_rights.may_lack_grants = true;
        self.catch_up().await
    }

    /// Overwrites a mirrored file at the target with zeros, as a buggy round would.
    ///
    /// The file keeps its size, attributes and digests.
    async fn corrupt_copy(&self) -> Verdict {
        let Direction { source, target, .. } = self.direction;
        tree::put(source.admin(), "spoiled", vec![1; 100].into()).await?;
        self.catch_up().await?;

        let user = &target.users[0];
        let file = target.admin().tree().stat(FileName::new(format!("{ROOT}/spoiled"))?).await?;
        let session = Some(target.admin().sessions().open("bug").await?.id());
        let new_key =
            async || Ok::<_, AnyError>(RequestKey { session, ..user.new_request_key().await? });
        let step = |step| AdvanceMirror { directory: FileTarget::Inode(target.root), step };

        // Prepare one request that zeroes the file, and one that restores its metadata.
        let zeros = Commit {
            ranges: Vec::new(),
            ..Commit::whole(CommitTarget::Inode(file.inode), Expect::Any, file.size)
        };
        let FileInfo { inode, attributes, extended, .. } = file;
        let commit = target.role().await?.checkpoint.ok_or("there is no checkpoint")?.number;
        let inode_trace = user
            .ask(&TraceInode { revision: Revision { inode, commit } })
            .await
            .map_err(|failure| failure.error)?;
        let digests = inode_trace.and_then(|inode_trace| inode_trace.digests);
        let restore_metadata =
            SetMirroredFacts { inode, attributes, extended, digests, is_kept: true };

        // Open a mirror round around both requests, because the target is otherwise read-only.
        user.ask(&Once { key: new_key().await?, request: step(RoundStep::Restore) })
            .await
            .map_err(|failure| failure.error)?;
        user.ask(&Once { key: new_key().await?, request: zeros })
            .await
            .map_err(|failure| failure.error)?;
        user.ask(&Once { key: new_key().await?, request: restore_metadata })
            .await
            .map_err(|failure| failure.error)?;
        Ok(user
            .ask(&Once { key: new_key().await?, request: step(RoundStep::Complete) })
            .await
            .map_err(|failure| failure.error)?)
    }

    /// Runs the service until the target's status reports the corrupted file.
    ///
    /// In a large tree, a sample can miss the file. So each completed verification restarts the
    /// deadline, until chance can no longer explain the misses.
    async fn serve_until_difference(&self) -> Verdict {
        let target = self.direction.target;
        let files = snapshot(target, |info| info.name == LATEST_SNAPSHOT).await?.files;
        let miss_chance = (1.0 - ComparedBytes::SAMPLED_FILES as f64 / files as f64).max(0.0);
        let kind = ProblemKind::MirrorDiffers;

        let watch = async {
            let mut verdict = target.role().await?.verified;
            let mut verified_at = Instant::now();
            let mut chance_of_misses = 1.0;

            while verified_at.elapsed() < CATCH_UP_WITHIN && chance_of_misses > MISSES_CHANCE_MIN {
                sleep(Duration::from_secs(1)).await;
                let new_verdict = target.role().await?.verified;
                if target.admin().admin().status().await?.has(kind) {
                    return Ok(());
                }
                if new_verdict != verdict {
                    verdict = new_verdict;
                    verified_at = Instant::now();
                    chance_of_misses *= miss_chance;
                }
            }
            Verdict::Err(Failure::liveness(SHOWS_FAULTS, kind.name()).into())
        };

        target.shared.tally.checked(SHOWS_FAULTS, 1);
        tokio::select! {
            biased;
            outcome = watch => outcome,
            failure = Box::pin(serve(&self.direction, self.limits)) => failure,
        }
    }

    /// Runs the service until the target's status reports this problem.
    async fn serve_until_problem(&self, kind: ProblemKind) -> Verdict {
        let target = self.direction.target;
        let wait = async {
            while !target.admin().admin().status().await?.has(kind) {
                sleep(Duration::from_secs(1)).await;
            }
            Ok(())
        };

        self.serve_until_reported(kind.name(), wait).await
    }

    /// Runs the service until `wait` finishes. `subject` names the awaited report in a failure.
    async fn serve_until_reported(
        &self,
        subject: &'static str,
        wait: impl Future<Output = Verdict>,
    ) -> Verdict {
        self.direction.target.shared.tally.checked(SHOWS_FAULTS, 1);
        tokio::select! {
            biased;
            outcome = timeout(CATCH_UP_WITHIN, wait) => outcome.map_err(|_| Failure::liveness(SHOWS_FAULTS, subject))?,
            failure = Box::pin(serve(&self.direction, self.limits)) => failure,
        }
    }
}

/// Returns the site's last snapshot that matches `predicate`. Fails if there is none.
async fn snapshot(
    site: &Site,
    predicate: impl Fn(&SnapshotInfo) -> bool,
) -> Result<SnapshotInfo, AnyError> {
    let info = site.snapshots().list().await?.into_iter().rfind(predicate);
    Ok(info.ok_or_else(|| Failure::correctness(KEEPS_WRITES, "a snapshot is missing"))?)
}

/// Checks that the site refuses a write to the mirrored directory.
async fn require_read_only(site: &Site) -> Verdict {
    site.shared.tally.checked(ONE_SITE_WRITES, 1);
    match tree::put(site.admin(), "refused", Default::default()).await {
        Err(ClientError::Refused(Refusal::Mirror(_))) => Ok(()),
        other => {
            Err(Failure::correctness(ONE_SITE_WRITES, format!("a write ends with {other:?}"))
                .into())
        }
    }
}
