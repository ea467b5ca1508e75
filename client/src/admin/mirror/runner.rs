//! Runs the rounds and the verifications of a target when they are due, and reports them to its leader.
//!
//! Several machines can have the keys of a target. The leader names the one that runs it, and a command of an administrator takes over.

use super::round::{RoundLimits, RoundProgress};
use super::verification::ComparedBytes;
use super::{MirrorError, Mirrors};
use crate::files::client::Client;
use crate::files::error::{ClientError, ErrorKind, Subject};
use crate::files::settings::ClientSettings;
use dfs_core::backoff::Backoff;
use dfs_core::id::InodeId;
use dfs_core::limit::MIRROR_REPORT_INTERVAL_MS;
use dfs_core::name::FileName;
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{
    FileTarget, MirrorActivity, MirrorFailure, MirrorRefusal, MirrorStatus, MirrorWork, ReportMirror, RunnerClaim,
    TargetRole,
};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const REPORT_INTERVAL: Duration = Duration::from_millis(MIRROR_REPORT_INTERVAL_MS);
/// The pause after a failed round or verification.
const RETRY_BACKOFF: Backoff = Backoff::new(1000, 60_000);
/// The usual time between two verifications.
const VERIFICATION_INTERVAL: Duration = Duration::from_secs(7 * 24 * 3600);
/// The time between a failed verification and the next try. Rounds go on meanwhile.
const VERIFICATION_RETRY: Duration = Duration::from_secs(3600);
/// The last failure is no longer reported when a new try has worked for this long.
const RECOVERED_AFTER: Duration = Duration::from_secs(120);
/// The minimum and maximum number of failed tries before a goal that the target refuses is given up for a newer snapshot.
const GIVE_UP_TRIES: (u32, u32) = (4, 64);
/// If more tries in a row end with a conflict, the mirror reports that as a failure.
const CONFLICTS_MAX: u32 = 5;
/// Limit on a command's retries after a conflict with the service, which may not have stopped its own work yet.
const TAKE_OVER_TRIES: u32 = 3;

/// Converts an error into the message and advice that the runner reports to the leader.
pub type DescribeMirrorError = fn(MirrorError) -> MirrorFailure;

/// The process that runs one target.
pub struct MirrorRunner<'r, C> {
    target: &'r Client,
    root: InodeId,
    /// Creates a client of the source. Its key can change while the process runs.
    connect: &'r C,
    /// What a round may keep in memory.
    pub limits: RoundLimits,
    /// The time between two verifications.
    pub verification_interval: Duration,
    activity: MirrorActivity,
    /// The client of the source, and its settings.
    source: Option<(Client, ClientSettings)>,
}

/// When the next try is due after failures.
struct Retry {
    failures: u32,
    round_due: Instant,
    verification_due: Instant,
    verification_failure: Option<MirrorFailure>,
}

impl<'r, C: Fn(ClientSettings) -> Result<Client, ClientError>> MirrorRunner<'r, C> {
    /// Creates a runner for the directory `root` in the cluster of `target`. `host` is the name of this machine.
    pub fn new(target: &'r Client, root: InodeId, host: &str, connect: &'r C) -> Self {
        let runner = target.context.world.entropy.number();
        let activity = MirrorActivity { runner, host: host.to_owned(), work: None, failure: None };
        let (limits, verification_interval) = (RoundLimits::default(), VERIFICATION_INTERVAL);
        MirrorRunner { target, root, connect, limits, verification_interval, activity, source: None }
    }

    /// Reports under this id. A runner that replaces a failed one with the same id need not wait for the leader to
    /// notice the silence.
    pub fn set_id(&mut self, id: u64) {
        self.activity.runner = id;
    }

    /// Reports `failure` as that of the last try, until the mirror works again.
    pub fn set_failure(&mut self, failure: MirrorFailure) {
        self.activity.failure = Some(failure);
    }

    /// Follows the source, whenever no other process does. Returns only when the key for the target is revoked. The future can be dropped
    /// at any time.
    pub async fn run(mut self, describe: DescribeMirrorError) {
        let now = Instant::now();
        let mut retry = Retry { failures: 0, round_due: now, verification_due: now, verification_failure: None };
        // `has_run` makes the first round start at once, because after a failback the checkpoint is older than its lag says.
        let (mut has_run, mut last_refusal) = (false, None);
        loop {
            let status = match self.report(RunnerClaim::IfFree, None).await {
                Err(ClientError::Refused(Refusal::Revoked)) => return,
                Err(error) => {
                    let text = error.to_string();
                    if last_refusal.replace(text.clone()) != Some(text) {
                        tracing::warn!(%error, "the mirror waits for its own cluster");
                    }
                    None
                }
                Ok(status) => Some(status),
            };
            let Some((status, target)) = status.as_ref().and_then(|it| Some((it, self.runnable(it)?))) else {
                sleep(REPORT_INTERVAL).await;
                continue;
            };
            last_refusal = None;
            let is_current = has_run && retry.failures == 0 && target.round.is_none() && target.base().is_some();
            let wait = match is_current {
                true => target.pace.interval.saturating_sub(target.lag(status.now)),
                false => retry.round_due.saturating_duration_since(Instant::now()),
            };
            if !wait.is_zero() {
                sleep(wait.clamp(REPORT_INTERVAL / 20, REPORT_INTERVAL)).await;
                continue;
            }
            has_run = true;
            self.take_turn(status, target, &mut retry, describe).await;
        }
    }

    /// Runs a round, and then a verification if that is due.
    async fn take_turn(
        &mut self,
        status: &MirrorStatus,
        target: &TargetRole,
        retry: &mut Retry,
        describe: DescribeMirrorError,
    ) {
        let limits = self.limits;
        // Give up a goal that the target refuses only at growing intervals, because giving up loses the work done on it.
        let tries = retry.failures + 1;
        let may_give_up =
            tries >= GIVE_UP_TRIES.0 && (tries.is_power_of_two() || tries.is_multiple_of(GIVE_UP_TRIES.1));
        let round = async |mirrors: &Mirrors, source: &Client, progress: &RoundProgress| {
            let outcome = mirrors.run_round(source, limits, progress).await;
            if may_give_up && outcome.as_ref().is_err_and(MirrorError::is_about_goal) {
                mirrors.give_up_goal(source).await?;
            }
            outcome
        };
        if let Err(error) = self.perform(status, (RunnerClaim::IfFree, false), |_| (), round).await {
            retry.failures += 1;
            let pause = RETRY_BACKOFF.after(retry.failures, self.target.context.world.entropy.number());
            retry.round_due = Instant::now() + pause;
            self.activity.failure = failure_of(error, retry.failures, describe).or(self.activity.failure.take());
            return;
        }
        retry.failures = 0;
        let verified = target.verified.map_or(target.added, |verdict| verdict.time);
        if status.now.since(verified) < self.verification_interval {
            retry.verification_failure = None;
        } else if retry.verification_due <= Instant::now() {
            let verify = async |mirrors: &Mirrors, source: &Client, progress: &RoundProgress| {
                mirrors.verify(source, ComparedBytes::Sample, progress).await
            };
            let outcome = self.perform(status, (RunnerClaim::IfFree, true), |_| (), verify).await;
            for (name, difference) in outcome.iter().flat_map(|found| &found.named) {
                tracing::error!(%name, %difference, "the mirror differs from its source");
            }
            retry.verification_due = Instant::now() + VERIFICATION_RETRY.min(self.verification_interval);
            retry.verification_failure = outcome.err().and_then(|error| failure_of(error, 1, describe));
        }
        self.activity.failure.clone_from(&retry.verification_failure);
    }

    /// Stops the process that runs the target, and does `work` in its place. `show` gets the progress every few seconds. The client of the
    /// target must be that of an administrator.
    ///
    /// # Errors
    /// Those of `work`, or the directory is no target.
    pub async fn take_over<T>(
        mut self,
        is_verification: bool,
        show: &dyn Fn(MirrorWork),
        work: impl AsyncFn(&Mirrors, &Client, &RoundProgress) -> Result<T, MirrorError>,
    ) -> Result<T, MirrorError> {
        let mut tries = 1;
        let outcome = loop {
            let status = self.report(RunnerClaim::TakeOver, None).await?;
            match self.perform(&status, (RunnerClaim::TakeOver, is_verification), show, &work).await {
                Err(error) if tries < TAKE_OVER_TRIES && is_conflict(&error) => sleep(REPORT_INTERVAL).await,
                outcome => break outcome,
            }
            tries += 1;
        };
        // If the release fails, the service takes over once this runner's reports have stopped for a while.
        let _ = self.report(RunnerClaim::Release, None).await;
        if let Some((source, _)) = self.source {
            source.close().await;
        }
        outcome
    }

    /// Runs `work`, and reports its progress.
    ///
    /// Except in a takeover, it cancels `work` if this process may no longer run the target, or if the pace or the source changes.
    async fn perform<T>(
        &mut self,
        status: &MirrorStatus,
        (claim, is_verification): (RunnerClaim, bool),
        show: impl Fn(MirrorWork),
        work: impl AsyncFnOnce(&Mirrors, &Client, &RoundProgress) -> Result<T, MirrorError>,
    ) -> Result<T, MirrorError> {
        let (target, progress) = (status.target().ok_or(MirrorRefusal::NotTarget)?, RoundProgress::default());
        let source = self.source_of(target).map_err(MirrorError::Source)?;
        let mirrors = self.target.mirrors(status.directory.as_ref().and_then(|name| FileName::new(name).ok()));
        let reports = async {
            let began = Instant::now();
            loop {
                sleep(REPORT_INTERVAL).await;
                let done = progress.work(is_verification);
                self.activity.failure.take_if(|_| began.elapsed() > RECOVERED_AFTER && done.files + done.bytes > 0);
                show(done);
                let is_same = |now: &TargetRole| (now.pace, now.source) == (target.pace, target.source);
                match self.report(claim, Some(done)).await {
                    _ if claim == RunnerClaim::TakeOver => {}
                    Ok(now) if self.runnable(&now).is_some_and(is_same) => {}
                    Err(error) if error.kind() == ErrorKind::Unavailable => {}
                    _ => return MirrorRefusal::Superseded.into(),
                }
            }
        };
        let outcome = tokio::select! {
            biased;
            outcome = Box::pin(work(&mirrors, &source, &progress)) => outcome,
            error = reports => Err(error),
        };
        if outcome.is_err() {
            self.source = None;
            source.close().await;
        }
        outcome
    }

    fn source_of(&mut self, target: &TargetRole) -> Result<Client, ClientError> {
        let settings = ClientSettings { bytes_per_second_max: target.pace.bytes_per_second_max, ..Default::default() };
        let source = match self.source.take().filter(|(_, old)| *old == settings) {
            Some((source, _)) => source,
            None => (self.connect)(settings.clone())?,
        };
        self.source = Some((source.clone(), settings));
        Ok(source)
    }

    /// Returns the state of the target if this process should run it now.
    fn runnable<'s>(&self, status: &'s MirrorStatus) -> Option<&'s TargetRole> {
        let is_own = status.activity.as_ref()?.runner == self.activity.runner;
        status.mirror.as_ref()?.runnable_target().ok().filter(|_| is_own)
    }

    async fn report(&self, claim: RunnerClaim, work: Option<MirrorWork>) -> Result<MirrorStatus, ClientError> {
        let report =
            ReportMirror { root: self.root, activity: MirrorActivity { work, ..self.activity.clone() }, claim };
        self.target.context.leader.ask(&report, Subject::File(&FileTarget::Inode(self.root))).await
    }
}

impl RoundProgress {
    /// Returns the figures for a report.
    #[must_use]
    pub fn work(&self, is_verification: bool) -> MirrorWork {
        let [files, bytes, total] = [&self.files, &self.bytes, &self.total_files].map(|it| it.load(Ordering::Relaxed));
        let bytes = bytes.max(self.staged_bytes.load(Ordering::Relaxed));
        MirrorWork { is_verification, files, bytes, total_files: (total > 0).then_some(total) }
    }
}

/// Returns true if another process, or a change of the role, has ended the work.
fn is_conflict(error: &MirrorError) -> bool {
    use MirrorRefusal::{ReadOnly, RoundOpen, Superseded};
    matches!(error.refusal(), Some(Superseded | ReadOnly | RoundOpen))
}

/// Logs `error` after `tries` failed tries in a row, and returns the failure to report. Returns `None` for a pause or a few conflicts.
fn failure_of(error: MirrorError, tries: u32, describe: DescribeMirrorError) -> Option<MirrorFailure> {
    if is_conflict(&error) && tries <= CONFLICTS_MAX || error.refusal() == Some(&MirrorRefusal::Paused) {
        tracing::info!(%error, "the work was stopped");
        return None;
    }
    let failure = describe(error);
    tracing::warn!("{}", failure.message);
    Some(failure)
}
