//! The operations on a mirror between two periods, and the checks after them.

use super::site::{self, Direction, ROOT, Site};
use super::tree::{self, Contents};
use super::{CATCH_UP_WITHIN, EQUALS_SOURCE, KEEPS_WRITES, MirrorRun, SHOWS_FAULTS, run_round, serve, write_once};
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::operator::{read_backup, replace_metadata};
use crate::workload::checked_user::CheckedUser;
use dfs_client::{
    Client, ClientError, ClientSettings, ComparedBytes, FileName, MirrorError, Mirrors, RoundProgress, TargetOptions,
};
use dfs_core::health::ProblemKind;
use dfs_core::id::Revision;
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{
    AdvanceMirror, Commit, CommitTarget, Expect, FileInfo, FileTarget, MirrorChange, Once, RequestKey, RoundStep,
    SetMirroredFacts, SnapshotAction, SnapshotInfo, TraceInode,
};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Name of the guarantee that a site takes no writes after a demotion or a recovery.
const ONE_SITE_WRITES: &str = "one-site-writes";
/// What can happen between two periods. Each entry is equally likely.
const OPERATIONS: [&str; 10] = [
    "switch",
    "switch",
    "disaster",
    "disaster",
    "lost-goal",
    "lost-base",
    "unreadable",
    "recovery",
    "old-role",
    "verify",
];

impl MirrorRun<'_> {
    /// Runs one random operation. The mirror service is not running when it begins.
    pub(super) async fn operate(&mut self) -> Verdict {
        let what = OPERATIONS[self.random.index(OPERATIONS.len())];
        self.direction.source.shared.trace.record("operator", format_args!("{what}"));
        self.direction.source.shared.tally.operation(what, "done");
        match what {
            "switch" => {
                self.switch().await?;
                self.fail_back(false).await
            }
            "disaster" => self.survive_disaster().await,
            "lost-goal" => self.lose_goal().await,
            "lost-base" => self.lose_base().await,
            "unreadable" => self.fail_one_file().await,
            "recovery" => self.recover_site().await,
            "old-role" => self.recover_old_role().await,
            _ => self.verify().await,
        }
    }

    async fn write_some(&mut self, site: &Site) {
        for _ in 0..self.random.within(0..=30) {
            write_once(site, &self.journal, &mut self.random).await;
        }
    }

    /// Changes the source, and runs a round with a timeout that usually leaves the round open.
    async fn begin_round(&mut self) {
        self.write_some(self.direction.source).await;
        let time = self.link.delay * self.random.within(12..=50) as u32;
        drop(timeout(time, run_round(&self.direction, 2, self.limits)).await);
        sleep(Duration::from_secs(2)).await;
    }

    /// Demotes the source, and promotes the target. Its tree must equal that of the source.
    async fn switch(&mut self) -> Verdict {
        self.begin_round().await;
        let Direction { source, target, .. } = self.direction;
        source.mirrors().change(MirrorChange::Demote).await?;
        require_read_only(source).await?;
        let (remote, progress) =
            (self.direction.source_client(0, ClientSettings::default())?, RoundProgress::default());
        Box::pin(target.mirrors().run_last_round(&remote, self.limits, &progress)).await?;
        target.mirrors().promote(false).await?;
        source.shared.tally.checked(KEEPS_WRITES, 1);
        Ok(Contents::of(target, None).await?.require(&Contents::of(source, None).await?, KEEPS_WRITES)?)
    }

    /// Forces a promotion during a round, writes at both sites, and fails back.
    async fn survive_disaster(&mut self) -> Verdict {
        let Direction { source, target, .. } = self.direction;
        if target.role().await?.base().is_none() {
            return Ok(());
        }
        self.begin_round().await;
        let delay = self.link.delay * self.random.within(0..=40) as u32;
        let promote = async {
            sleep(delay).await;
            Box::pin(target.mirrors().promote(true)).await
        };
        let goal = tokio::join!(biased; promote, run_round(&self.direction, 2, self.limits))
            .0?
            .ok_or("there was no target")?;
        let original = snapshot(source, |info| info.id == goal.id).await?;
        Contents::of(target, None).await?.require(&Contents::of(source, Some(&original)).await?, EQUALS_SOURCE)?;
        self.write_some(target).await;
        self.write_some(source).await;
        self.fail_back(true).await
    }

    /// Makes the old source the target. If it has changes that the other site lacks, this must be refused until `keep` saves them in a snapshot.
    async fn fail_back(&mut self, may_differ: bool) -> Verdict {
        let (sites, old) =
            ([self.direction.target, self.direction.source], Contents::of(self.direction.source, None).await?);
        self.clusters.reverse();
        let error = match Direction::add(sites, self.clusters.each_mut(), &self.options).await {
            Ok(direction) => {
                self.direction = direction;
                let checkpoint = sites[1].role().await?.checkpoint;
                let Some(id) = checkpoint.map(|checkpoint| checkpoint.goal.id) else { return Ok(()) };
                let common = snapshot(sites[0], |info| info.id == id).await?;
                return Ok(old.require(&Contents::of(sites[0], Some(&common)).await?, KEEPS_WRITES)?);
            }
            Err(error) => error,
        };
        if !may_differ
            || !matches!(
                error.downcast_ref(),
                Some(MirrorError::Diverged(_) | MirrorError::Local(ClientError::Refused(Refusal::Mirror(_))))
            )
        {
            return Err(error);
        }
        let name = format!("kept-{}", self.random.number());
        let options = TargetOptions { keep: Some(name.clone()), ..self.options.clone() };
        self.direction = Direction::add(sites, self.clusters.each_mut(), &options).await?;
        let kept = snapshot(sites[1], |info| info.name == name && info.is_held).await?;
        Ok(Contents::of(sites[1], Some(&kept)).await?.require(&old, KEEPS_WRITES)?)
    }

    /// Deletes the source snapshot that an open round is copying.
    async fn lose_goal(&mut self) -> Verdict {
        self.begin_round().await;
        let (source, role) = (self.direction.source, self.direction.target.role().await?);
        if let Some(round) = role.round.as_ref().filter(|_| !role.is_restoring()) {
            let goal = snapshot(source, |info| info.id == round.goal.id).await?;
            source.snapshots().change(&goal.name, SnapshotAction::Delete).await?;
        }
        self.write_some(source).await;
        self.catch_up().await
    }

    /// Deletes the snapshot of the checkpoint at the source.
    async fn lose_base(&mut self) -> Verdict {
        self.begin_round().await;
        let (source, role) = (self.direction.source, self.direction.target.role().await?);
        if let Some(checkpoint) = role.base() {
            let base = snapshot(source, |info| info.id == checkpoint.goal.id).await?;
            if !base.is_held {
                source.snapshots().change(&base.name, SnapshotAction::Delete).await?;
            }
        }
        self.write_some(source).await;
        self.resync_if_needed().await
    }

    /// Cuts the target off from the storage nodes of the source. The round must stay open, and the status must name the file.
    async fn fail_one_file(&mut self) -> Verdict {
        self.catch_up().await?;
        let (Direction { source, target, .. }, cluster) = (&self.direction, &self.clusters[0]);
        for (user, node) in
            target.users.iter().flat_map(|user| cluster.cluster.storage.iter().map(move |it| (user, it)))
        {
            cluster.network.cut(user.address(), node.machine().address());
        }
        tree::put(source.admin(), "unreadable", vec![1; 100].into()).await?;
        self.serve_until_problem(ProblemKind::MirrorFails).await?;
        let failure = target.mirrors().show().await?.activity.and_then(|activity| activity.failure);
        if !failure.as_ref().is_some_and(|failure| failure.message.contains("cannot mirror unreadable")) {
            return Err(Failure::correctness(SHOWS_FAULTS, format!("the file is not named: {failure:?}")).into());
        }
        self.clusters[0].recover_all().await?;
        site::connect([source, target], &self.clusters[0], self.link);
        self.catch_up().await
    }

    /// If the sites have no snapshot in common, the mirror must stop and say so. Then it must catch up after a resync.
    async fn resync_if_needed(&mut self) -> Verdict {
        let (Direction { source, target, .. }, role) = (&self.direction, self.direction.target.role().await?);
        let ids = Vec::from_iter(source.snapshots().list().await?.into_iter().map(|info| info.id));
        if let Some(checkpoint) = role.base().filter(|checkpoint| !ids.contains(&checkpoint.goal.id)) {
            self.serve_until_problem(ProblemKind::MirrorFails).await?;
            target.mirrors().change(MirrorChange::Resync(role.source)).await?;
            snapshot(target, |info| info.id == checkpoint.goal.id && info.is_held).await?;
            self.begin_round().await;
        }
        self.catch_up().await
    }

    /// Replaces the metadata of a site by a backup. The site must then be read-only.
    async fn recover(&mut self, side: usize, backup: &[u8]) -> Verdict {
        let (site, cluster) = ([self.direction.source, self.direction.target][side], &mut self.clusters[side]);
        let (judge, survivor) =
            (CheckedUser { number: 0, user: &site.users[0], shared: &site.shared }, cluster.cluster.names()[0]);
        let stored = cluster.stored_chunks()?;
        replace_metadata(cluster, judge, survivor, Some(backup), &stored).await?;
        site::connect([self.direction.source, self.direction.target], cluster, self.link);
        // Forget the scheduled snapshots, because the backup lacks the latest ones.
        self.scheduled.clear();
        require_read_only(site).await?;
        let is_shown = site.admin().admin().status().await?.has(ProblemKind::MirrorUnconfirmed);
        if is_shown { Ok(()) } else { Err(Failure::correctness(SHOWS_FAULTS, "the role is unconfirmed").into()) }
    }

    /// Recovers one site from a backup that lacks some rounds.
    async fn recover_site(&mut self) -> Verdict {
        let side = self.random.index(2);
        let site = [self.direction.source, self.direction.target][side];
        let (backup, acknowledged) = (read_backup(site.admin()).await?, self.journal.borrow().len());
        for _ in 0..self.random.within(0..=2) {
            self.begin_round().await;
        }
        self.journal.borrow_mut().truncate(if side == 0 { acknowledged } else { usize::MAX });
        self.recover(side, &backup).await?;
        site.mirrors().change(MirrorChange::Confirm).await?;
        self.resync_if_needed().await
    }

    /// Recovers the old source from a backup that is older than a switch.
    async fn recover_old_role(&mut self) -> Verdict {
        let backup = read_backup(self.direction.source.admin()).await?;
        self.switch().await?;
        self.recover(0, &backup).await?;
        self.write_some(self.direction.target).await;
        self.fail_back(true).await
    }

    /// Verifies the mirror as the command line does. Then corrupts a copied file, waits until the service reports it, and resyncs.
    async fn verify(&mut self) -> Verdict {
        self.catch_up().await?;
        let (target, connect) = (self.direction.target, |settings| self.direction.source_client(0, settings));
        let verify = async |mirrors: &Mirrors, source: &Client, progress: &RoundProgress| {
            mirrors.verify(source, ComparedBytes::All, progress).await
        };
        let runner = dfs_client::MirrorRunner::new(target.admin(), target.root, "administrator", &connect);
        let found = Box::pin(runner.take_over(true, &|_| (), verify)).await?;
        if found.differences > 0 {
            return Err(Failure::correctness(EQUALS_SOURCE, format!("{found:?}")).into());
        }
        self.spoil_copy().await?;
        self.serve_until_problem(ProblemKind::MirrorDiffers).await?;
        target.mirrors().change(MirrorChange::Resync(target.role().await?.source)).await?;
        self.catch_up().await
    }

    /// Replaces the bytes of a copy by zeros in a round, as a bug would. Its size, its attributes and its digests stay.
    async fn spoil_copy(&self) -> Verdict {
        let Direction { source, target, .. } = self.direction;
        tree::put(source.admin(), "spoiled", vec![1; 100].into()).await?;
        self.catch_up().await?;
        let (user, file) =
            (&target.users[0], target.admin().tree().stat(FileName::new(format!("{ROOT}/spoiled"))?).await?);
        let session = Some(target.admin().sessions().open("bug").await?.id());
        let key = async || Ok::<_, AnyError>(RequestKey { session, ..user.new_key().await? });
        let step = |step| AdvanceMirror { directory: FileTarget::Inode(target.root), step };
        let zeros =
            Commit { ranges: Vec::new(), ..Commit::whole(CommitTarget::Inode(file.inode), Expect::Any, file.size) };
        let FileInfo { inode, attributes, extended, .. } = file;
        let commit = target.role().await?.checkpoint.ok_or("there is no checkpoint")?.number;
        let traced = user.ask(&TraceInode { revision: Revision { inode, commit } }).await.map_err(|it| it.error)?;
        let digests = traced.and_then(|traced| traced.digests);
        let facts = SetMirroredFacts { inode, attributes, extended, digests, is_kept: true };
        user.ask(&Once { key: key().await?, request: step(RoundStep::Restore) }).await.map_err(|it| it.error)?;
        user.ask(&Once { key: key().await?, request: zeros }).await.map_err(|it| it.error)?;
        user.ask(&Once { key: key().await?, request: facts }).await.map_err(|it| it.error)?;
        Ok(user.ask(&Once { key: key().await?, request: step(RoundStep::Complete) }).await.map_err(|it| it.error)?)
    }

    /// Runs the service until the status of the target has this problem.
    async fn serve_until_problem(&self, kind: ProblemKind) -> Verdict {
        let target = self.direction.target;
        let wait = async {
            while !target.admin().admin().status().await?.has(kind) {
                sleep(Duration::from_secs(1)).await;
            }
            Ok(())
        };
        target.shared.tally.checked(SHOWS_FAULTS, 1);
        tokio::select! {
            biased;
            shown = timeout(CATCH_UP_WITHIN, wait) => shown.map_err(|_| Failure::liveness(SHOWS_FAULTS, kind.name()))?,
            failed = Box::pin(serve(&self.direction, self.limits)) => failed,
        }
    }
}

async fn snapshot(site: &Site, is_wanted: impl Fn(&SnapshotInfo) -> bool) -> Result<SnapshotInfo, AnyError> {
    let found = site.snapshots().list().await?.into_iter().rfind(is_wanted);
    Ok(found.ok_or_else(|| Failure::correctness(KEEPS_WRITES, "a snapshot is missing"))?)
}

async fn require_read_only(site: &Site) -> Verdict {
    site.shared.tally.checked(ONE_SITE_WRITES, 1);
    match tree::put(site.admin(), "refused", Default::default()).await {
        Err(ClientError::Refused(Refusal::Mirror(_))) => Ok(()),
        other => Err(Failure::correctness(ONE_SITE_WRITES, format!("a write ends with {other:?}")).into()),
    }
}
