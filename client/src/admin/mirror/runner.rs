//! Runs a target's rounds and verifications when they are due, and reports their progress.
//!
//! Several hosts can have the keys of a target. The target's leader chooses one of them as the
//! *runner*. An administrator's command can take over from it.
//!
//! A process that runs no rounds keeps its clients of both sites, which renew their certificates.

use super::obstacle::{ObstacleWatch, RoundEnd};
use super::round::{RoundLimits, RoundProgress, source_reply};
use super::verification::ComparedBytes;
use super::{MirrorError, Mirrors, show_mirror};
use crate::files::client::Client;
use crate::files::error::{ClientError, ErrorKind, Subject};
use crate::files::settings::ClientSettings;
use dfs_core::limit::MIRROR_REPORT_INTERVAL_MS;
use dfs_core::limit::backoff::Backoff;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::InodeId;
use dfs_core::types::name::FileName;
use dfs_core::wire::metadata::{
    FileTarget, MirrorActivity, MirrorFailure, MirrorRefusal, MirrorStatus, MirrorWork,
    ReportMirror, RunnerClaim, ShowTime, TargetRole,
};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The time between two reports to the leader.
const REPORT_INTERVAL: Duration = Duration::from_millis(MIRROR_REPORT_INTERVAL_MS);
/// The shortest sleep while the runner waits for the next round.
const SLEEP_MIN: Duration = Duration::from_micros(MIRROR_REPORT_INTERVAL_MS * 1000 / 20);
/// The pause after a failed round or verification.
const RETRY_BACKOFF: Backoff = Backoff::new(1000, 60_000);
/// How often a postponed round checks whether the full quota has changed.
const QUOTA_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How often a process that runs no rounds contacts the source.
const IDLE_CONTACT_INTERVAL: Duration = Duration::from_secs(3600);
/// The usual time between two verifications.
const VERIFICATION_INTERVAL: Duration = Duration::from_secs(7 * 24 * 3600);
/// The time between a failed verification and its retry. Rounds continue meanwhile.
const VERIFICATION_RETRY: Duration = Duration::from_secs(3600);
/// A retry that runs this long and makes progress clears the reported failure.
const RECOVERED_AFTER: Duration = Duration::from_secs(120);
/// The time limit for requests to the source between rounds, which delay the runner's reports.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(5);
/// After this many failed tries in a row, even a conflict is reported as a failure.
const CONFLICTS_MAX: u32 = 5;
/// Limit on a command's retries after a conflict with the service, which may not have stopped its
/// own work yet.
const TAKE_OVER_TRIES: u32 = 3;

/// Converts an error into the message and advice that the runner reports to the leader.
pub type DescribeMirrorError = fn(MirrorError) -> MirrorFailure;

/// Decides from the source's current status whether the mirror may still follow it.
pub type CheckMirrorSource = Arc<dyn Fn(&MirrorStatus) -> Result<(), MirrorError> + Send + Sync>;

/// Keeps one mirror target up to date.
pub struct MirrorRunner<'r, C> {
    target: &'r Client,
    /// The target directory.
    root: InodeId,
    /// Creates a client of the source. Its key can change while the process runs.
    connect: &'r C,
    /// The limits for each round.
    pub limits: RoundLimits,
    /// The time between two verifications.
    pub verification_interval: Duration,
    /// Runs before each round and verification, which fails if this does.
    pub check_source: Option<CheckMirrorSource>,
    /// The runner's id, host and last failure, as reported to the leader.
    activity: MirrorActivity,
    /// The cached client of the source, with the settings that it was created with.
    source: Option<(Client, ClientSettings)>,
    /// When this process last contacted the source while idle. Absent while it runs the mirror.
    idle_contact: Option<Instant>,
}

/// The retry schedule for rounds and verifications.
struct Retry {
    /// The number of consecutive failed rounds.
    failures: u32,
    /// The earliest time to retry a round.
    round_due: Instant,
    /// What keeps the round from completing.
    obstacles: ObstacleWatch,
    /// The earliest time for the next verification.
    verification_due: Instant,
    /// Why the last verification failed. It is still reported while rounds succeed.
    verification_failure: Option<MirrorFailure>,
}

/// The kind of work that a runner does on a mirror.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MirrorJob {
    /// Compares the mirror with its source.
    Verification,
    /// Copies changes from the source.
    Update,
}

impl<'r, C: Fn(ClientSettings) -> Result<Client, ClientError>> MirrorRunner<'r, C> {
    /// Creates a runner for the directory `root` in the cluster of `target`.
    ///
    /// `host` is the name of this machine.
    pub fn new(target: &'r Client, root: InodeId, host: &str, connect: &'r C) -> Self {
        let runner = target.context.world.entropy.number();
        let activity = MirrorActivity { runner, host: host.to_owned(), work: None, failure: None };

        MirrorRunner {
            target,
            root,
            connect,
            limits: RoundLimits::default(),
            verification_interval: VERIFICATION_INTERVAL,
            check_source: None,
            activity,
            source: None,
            idle_contact: None,
        }
    }

    /// Sets the id under which the runner reports.
    ///
    /// A restarted runner that reuses its old id need not wait for the leader to time that id out.
    pub fn set_id(&mut self, id: u64) {
        self.activity.runner = id;
    }

    /// Reports `failure` as the latest failure, until the mirror works again.
    pub fn set_failure(&mut self, failure: MirrorFailure) {
        self.activity.failure = Some(failure);
    }

    /// Runs rounds and verifications whenever the leader chooses this runner.
    ///
    /// Returns only when the key for the target is revoked. The future can be dropped at any time.
    pub async fn run(mut self, describe: DescribeMirrorError) {
        let now = Instant::now();
        let mut retry = Retry {
            failures: 0,
            round_due: now,
            obstacles: ObstacleWatch::default(),
            verification_due: now,
            verification_failure: None,
        };
        let mut has_run = false;
        let mut reported_interval = None;
        let mut last_warning = None;

        loop {
            let status = match self.report(RunnerClaim::IfFree, None).await {
                Ok(status) => status,
                Err(ClientError::Refused(Refusal::Revoked)) => return,
                Err(error) => {
                    // Log a repeated error only once.
                    let warning = Some(error.to_string());
                    if warning != last_warning {
                        tracing::warn!(%error, "the mirror is waiting for its own cluster");
                        last_warning = warning;
                    }
                    self.wait_idle().await;
                    continue;
                }
            };
            let Some(target) = self.runnable(&status) else {
                // Adopt the runner's error, so that it stays reported if this process takes over.
                if let Some(activity) = status.activity {
                    self.activity.failure = activity.failure;
                }
                self.wait_idle().await;
                continue;
            };

            // After an idle time, read the key again, and retry a failure at once.
            if self.idle_contact.take().is_some() {
                self.close_source().await;
                retry.round_due = Instant::now();
                has_run &= self.activity.failure.is_none();
            }
            last_warning = None;

            // A mirror that is caught up waits for its interval. Otherwise the round starts as soon
            // as the retry pause allows. That includes this process's first round, which shows
            // whether its keys work.
            let is_caught_up =
                has_run && retry.failures == 0 && target.round.is_none() && target.base().is_some();
            let wait = if is_caught_up {
                target.pace.interval.saturating_sub(status.lag().unwrap_or_default())
            } else {
                retry.round_due.saturating_duration_since(Instant::now())
            };
            if !wait.is_zero() {
                sleep(wait.clamp(SLEEP_MIN, REPORT_INTERVAL)).await;

                // The source must learn of a longer interval before it misses a round.
                let interval = Some(target.pace.interval);
                if is_caught_up && reported_interval != interval && self.report_copy(&status).await
                {
                    reported_interval = interval;
                }
                if self.is_obstacle_removed(&status, &retry.obstacles).await {
                    retry.round_due = Instant::now();
                }
                continue;
            }

            has_run = true;
            reported_interval = Some(target.pace.interval);
            if self.try_round(&status, &mut retry, describe).await {
                self.verify_if_due(&status, target, &mut retry, describe).await;
            }
        }
    }

    /// Reports the target's state to the source between rounds. Returns false if that failed.
    async fn report_copy(&mut self, status: &MirrorStatus) -> bool {
        let Some(Ok(source)) = status.target().map(|role| self.source_client(role)) else {
            return false;
        };
        let mirrors = self.mirrors(status);
        timeout(SOURCE_TIMEOUT, Box::pin(mirrors.report_copy(&source))).await.unwrap_or(false)
    }

    /// Returns true if the source has removed the cause of the last round's failure.
    async fn is_obstacle_removed(&mut self, status: &MirrorStatus, watch: &ObstacleWatch) -> bool {
        let target = status.target().filter(|_| watch.waits_for_source());
        let Some(Ok(source)) = target.map(|role| self.source_client(role)) else { return false };
        let mirrors = self.mirrors(status);
        timeout(SOURCE_TIMEOUT, Box::pin(watch.is_removed(&mirrors, &source)))
            .await
            .unwrap_or(false)
    }

    /// Returns the operations on the target, under its current name.
    fn mirrors(&self, status: &MirrorStatus) -> Mirrors {
        self.target.mirrors(status.directory.as_ref().and_then(|name| FileName::new(name).ok()))
    }

    /// Waits for the next report, and keeps the key for the source valid meanwhile.
    ///
    /// A client renews its certificate and follows the metadata nodes by itself, but needs a request
    /// to learn of a new issuer.
    async fn wait_idle(&mut self) {
        if self.idle_contact.is_none_or(|time| time.elapsed() >= IDLE_CONTACT_INTERVAL) {
            self.idle_contact = Some(Instant::now());
            if let Err(error) = self.contact_source().await {
                tracing::warn!(%error, "this machine cannot use its key for the source");
            }
        }

        sleep(REPORT_INTERVAL).await;
    }

    /// Replaces the client of the source, and sends one request. A silent source is no error.
    async fn contact_source(&mut self) -> Result<(), ClientError> {
        self.close_source().await;
        let settings = ClientSettings::default();
        let source = (self.connect)(settings.clone())?;
        self.source = Some((source.clone(), settings));

        let request = source.context.ask_cluster(&ShowTime {});
        timeout(REPORT_INTERVAL, request).await.map_or(Ok(()), |reply| reply.map(drop))
    }

    async fn close_source(&mut self) {
        if let Some((source, _)) = self.source.take() {
            source.close().await;
        }
    }

    /// Runs a round, and returns true if it completes. Otherwise schedules a retry.
    async fn try_round(
        &mut self,
        status: &MirrorStatus,
        retry: &mut Retry,
        describe: DescribeMirrorError,
    ) -> bool {
        let limits = self.limits;
        let obstacles = &mut retry.obstacles;
        let round = async move |mirrors: &Mirrors, source: &Client, progress: &RoundProgress| {
            obstacles.run_round(mirrors, source, limits, progress).await
        };

        let error =
            match self.perform(status, RunnerClaim::IfFree, MirrorJob::Update, |_| (), round).await
            {
                Ok(RoundEnd::Completed) => {
                    retry.failures = 0;
                    return true;
                }
                Ok(RoundEnd::Postponed) => {
                    retry.round_due = Instant::now() + QUOTA_POLL_INTERVAL;
                    return false;
                }
                Ok(RoundEnd::Abandoned(error)) => {
                    if let Some(error) = error {
                        self.activity.failure = Some(describe(error));
                    }
                    retry.round_due = Instant::now() + REPORT_INTERVAL;
                    return false;
                }
                Err(error) => error,
            };

        retry.failures += 1;
        let pause = RETRY_BACKOFF.after(retry.failures, self.target.context.world.entropy.number());
        retry.round_due = Instant::now() + pause;

        if let Some(failure) = failure_of(error, retry.failures, describe) {
            self.activity.failure = Some(failure);
        }
        false
    }

    /// Runs a verification if one is due, and updates the reported failure.
    async fn verify_if_due(
        &mut self,
        status: &MirrorStatus,
        target: &TargetRole,
        retry: &mut Retry,
        describe: DescribeMirrorError,
    ) {
        let last_verification = target.verified.map_or(target.added, |verdict| verdict.time);
        if status.now.since(last_verification) < self.verification_interval {
            // A verification completed, so any earlier failure is obsolete.
            retry.verification_failure = None;
        } else if retry.verification_due <= Instant::now() {
            // Do not read all bytes to check known differences: rounds would wait meanwhile.
            let verify = async |mirrors: &Mirrors, source: &Client, progress: &RoundProgress| {
                mirrors.verify_only(source, ComparedBytes::Sample, progress).await
            };
            let outcome = self
                .perform(status, RunnerClaim::IfFree, MirrorJob::Verification, |_| (), verify)
                .await;

            if let Ok(verification) = &outcome {
                for (name, difference) in &verification.named {
                    tracing::error!(%name, %difference, "the mirror differs from its source");
                }
            }

            retry.verification_due =
                Instant::now() + VERIFICATION_RETRY.min(self.verification_interval);
            let failed_tries = 1;
            retry.verification_failure =
                outcome.err().and_then(|error| failure_of(error, failed_tries, describe));
        }

        self.activity.failure.clone_from(&retry.verification_failure);
    }

    /// Stops the target's current runner, and runs `work` in its place.
    ///
    /// `show` receives the progress every few seconds. The target's client must belong to an
    /// administrator.
    ///
    /// # Errors
    /// `work` fails, or the directory is not a target.
    pub async fn take_over<T>(
        mut self,
        job: MirrorJob,
        show: &dyn Fn(MirrorWork),
        work: impl AsyncFn(&Mirrors, &Client, &RoundProgress) -> Result<T, MirrorError>,
    ) -> Result<T, MirrorError> {
        let mut tries = 1;
        let outcome = loop {
            let status = self.report(RunnerClaim::TakeOver, None).await?;
            match self.perform(&status, RunnerClaim::TakeOver, job, show, &work).await {
                // The previous runner may not have stopped yet. It notices the takeover at its next
                // report.
                Err(error) if tries < TAKE_OVER_TRIES && is_conflict(&error) => {
                    sleep(REPORT_INTERVAL).await
                }
                outcome => break outcome,
            }
            tries += 1;
        };

        // If the release fails, the service takes over once this runner's reports have stopped for
        // a while.
        let _ = self.report(RunnerClaim::Release, None).await;
        self.close_source().await;

        outcome
    }

    /// Runs a round or verification (`work`), and sends its progress to the leader and to `show`.
    ///
    /// Unless `claim` is a takeover, cancels `work` if this process may no longer run the mirror,
    /// or if the mirror's source, interval or bandwidth limit changes.
    async fn perform<T>(
        &mut self,
        status: &MirrorStatus,
        claim: RunnerClaim,
        job: MirrorJob,
        show: impl Fn(MirrorWork),
        work: impl AsyncFnOnce(&Mirrors, &Client, &RoundProgress) -> Result<T, MirrorError>,
    ) -> Result<T, MirrorError> {
        let target = status.target().ok_or(MirrorRefusal::NotTarget)?;
        let progress = RoundProgress::default();
        let source = self.source_client(target).map_err(MirrorError::Source)?;
        let mirrors = self.mirrors(status);

        let check = Box::pin(check_source(&source, target, self.check_source.clone()));
        let work = Box::pin(work(&mirrors, &source, &progress));
        let checked_work = async {
            check.await?;
            work.await
        };

        // Report periodically. This future ends only when `work` must be cancelled.
        let reports = async {
            let start = Instant::now();
            loop {
                sleep(REPORT_INTERVAL).await;

                let counts = progress.work(job);
                let has_recovered =
                    start.elapsed() > RECOVERED_AFTER && counts.files + counts.bytes > 0;
                if has_recovered {
                    self.activity.failure = None;
                }
                show(counts);

                let is_unchanged =
                    |role: &TargetRole| role.pace == target.pace && role.source == target.source;
                let may_continue = match self.report(claim, Some(counts)).await {
                    Ok(new_status) => self.runnable(&new_status).is_some_and(is_unchanged),
                    // Keep working while the leader is merely unreachable.
                    Err(error) => error.kind() == ErrorKind::Unavailable,
                };
                if !may_continue && claim != RunnerClaim::TakeOver {
                    return MirrorError::from(MirrorRefusal::Superseded);
                }
            }
        };

        let outcome = tokio::select! {
            biased;
            outcome = checked_work => outcome,
            error = reports => Err(error),
        };

        // Use a new client after a failure, because the key for the source may have changed.
        if outcome.is_err() {
            self.source = None;
            source.close().await;
        }
        outcome
    }

    /// Returns the cached client of the source, or a new one if the bandwidth limit changed.
    fn source_client(&mut self, target: &TargetRole) -> Result<Client, ClientError> {
        let settings = ClientSettings {
            bytes_per_second_max: target.pace.bytes_per_second_max,
            ..Default::default()
        };
        let source = match self.source.take().filter(|(_, old_settings)| *old_settings == settings)
        {
            Some((source, _)) => source,
            None => (self.connect)(settings.clone())?,
        };

        self.source = Some((source.clone(), settings));
        Ok(source)
    }

    /// Returns the state of the target if this process should run it now.
    fn runnable<'s>(&self, status: &'s MirrorStatus) -> Option<&'s TargetRole> {
        if status.activity.as_ref()?.runner != self.activity.runner {
            return None;
        }
        status.mirror.as_ref()?.runnable_target().ok()
    }

    /// Sends this runner's activity to the leader, and returns the target's status.
    async fn report(
        &self,
        claim: RunnerClaim,
        work: Option<MirrorWork>,
    ) -> Result<MirrorStatus, ClientError> {
        let activity = MirrorActivity { work, ..self.activity.clone() };
        let report = ReportMirror { root: self.root, activity, claim };
        self.target.context.leader.ask(&report, Subject::File(&FileTarget::Inode(self.root))).await
    }
}

impl RoundProgress {
    /// Returns the current values of the counters, for a report.
    #[must_use]
    pub fn work(&self, job: MirrorJob) -> MirrorWork {
        let files = self.files.load(Ordering::Relaxed);
        let committed_bytes = self.bytes.load(Ordering::Relaxed);
        let total_files = self.total_files.load(Ordering::Relaxed);
        let staged_bytes = self.staged_bytes.load(Ordering::Relaxed);

        MirrorWork {
            is_verification: job == MirrorJob::Verification,
            files,
            bytes: committed_bytes.max(staged_bytes),
            total_files: if total_files > 0 { Some(total_files) } else { None },
        }
    }
}

/// Applies `check` to the current status of the target's source.
async fn check_source(
    source: &Client,
    target: &TargetRole,
    check: Option<CheckMirrorSource>,
) -> Result<(), MirrorError> {
    let Some(check) = check else { return Ok(()) };
    let result = show_mirror(source.tree(), FileTarget::Inode(target.source.root)).await;
    check(&source_reply(source, target, result)?)
}

/// Returns true if another process or a role change interrupted the work.
fn is_conflict(error: &MirrorError) -> bool {
    use MirrorRefusal::{ReadOnly, RoundOpen, Superseded};
    matches!(error.refusal(), Some(Superseded | ReadOnly | RoundOpen))
}

/// Logs `error`, and returns the failure to report after `tries` consecutive failed tries.
///
/// Returns `None` for an expected interruption: a pause, or one of the first few conflicts.
fn failure_of(
    error: MirrorError,
    tries: u32,
    describe: DescribeMirrorError,
) -> Option<MirrorFailure> {
    let is_brief_conflict = is_conflict(&error) && tries <= CONFLICTS_MAX;
    let is_paused = error.refusal() == Some(&MirrorRefusal::Paused);
    if is_brief_conflict || is_paused {
        tracing::info!(%error, "the work was stopped");
        return None;
    }

    let failure = describe(error);
    tracing::warn!("{}", failure.message);
    Some(failure)
}
