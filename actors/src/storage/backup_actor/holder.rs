//! Chooses and runs the jobs that keep one disk's backup current and intact.

use super::fetch::{BackupError, BackupFetcher};
use super::{BackupArguments, BackupPolicy, BackupStatus};
use dfs_core::model::ScanKind;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::backup::BackupId;
use dfs_core::types::id::History;
use dfs_core::types::task::TaskName;
use dfs_core::types::unit::ByteCount;
use dfs_engine::raft::backup::{BackupCursor, BackupStore, Chain, PartialBase, held_backups};
use dfs_metadata::repair::scan::{PacedScan, ScanPace};
use dfs_transport::exchange::CallError;
use std::io;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The pause after a failed fetch, unless backups are due more often.
const RETRY_PAUSE: Duration = Duration::from_secs(60);
/// The pause after a base was discarded, if the old chain still grows.
const RENEWAL_PAUSE: Duration = Duration::from_secs(30 * 60);
/// A node that is no longer chosen keeps an unfinished base for this long.
const UNUSED_BASE_KEPT: Duration = Duration::from_secs(10 * 60);
/// The time between two checks of the chain's end, and between two pages of the check of all frames.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The size of such a page. It results in 2 MiB/s, a hundredth of an HDD's speed.
const CHECK_PAGE_BYTES: u64 = 20 << 20;

/// A piece of work that takes a few seconds.
#[derive(Clone, Copy, Debug)]
pub(super) enum BackupJob {
    Open,
    Check,
    ExtendChain(Chain),
    FetchBase,
    DiscardBase,
    Remove(BackupId),
}

impl BackupJob {
    pub(super) fn task_name(self) -> TaskName {
        match self {
            BackupJob::Open | BackupJob::Check | BackupJob::DiscardBase | BackupJob::Remove(_) => {
                TaskName::BackupCheck
            }
            BackupJob::ExtendChain(_) | BackupJob::FetchBase => TaskName::BackupFetch,
        }
    }
}

/// What the last increment showed about the chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ChainCondition {
    /// The chain needs no new base.
    Growing,
    /// A newer snapshot would make it smaller.
    Outgrown,
    /// The leader has purged the next entries, or the format level has risen.
    Stalled,
}

/// How much of the chain this process has read back from the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReadBack {
    /// The first check has not begun, or its last page failed.
    Pending,
    /// The first check is running. Freeing waits for it, so it takes half of the disk's time.
    Running,
    /// All frames were read.
    Done,
}

/// The backups of one disk, and the schedule of the work on them.
pub struct BackupHolder {
    arguments: BackupArguments,
    policy: Option<BackupPolicy>,
    /// The store after its last successful change. `None` if it could not be opened.
    store: Option<BackupStore>,
    /// When to open the store. `None` while it matches the disk.
    open_at: Option<Instant>,
    /// The newest backup of each history after the last job. `None` if they could not be listed.
    held: Option<Vec<BackupId>>,
    condition: ChainCondition,
    read_back: ReadBack,
    /// When the chain last had all of the leader's log entries.
    current_at: Option<Instant>,
    lacks_space: bool,
    /// The last time at which the leader asked this node for backups.
    chosen_at: Instant,
    increment_failed_at: Option<Instant>,
    base_failed_at: Option<Instant>,
    removal_failed_at: Option<Instant>,
    base_discarded_at: Option<Instant>,
    /// When the unfinished base was begun. `None` if that was before the actor started.
    base_begun_at: Option<Instant>,
    /// Kept between jobs, so that a base continues at a former leader.
    base_fetcher: Option<BackupFetcher>,
    /// The check of the chain's frames. Its times count from `started_at`.
    scan: Option<PacedScan>,
    checked_at: Option<Instant>,
    started_at: Instant,
}

/// Returns true if `time` is absent, or at least `pause` ago.
fn has_passed(time: Option<Instant>, pause: Duration) -> bool {
    time.is_none_or(|time| time.elapsed() >= pause)
}

impl BackupHolder {
    pub(super) fn new(arguments: BackupArguments) -> BackupHolder {
        let now = Instant::now();
        BackupHolder {
            arguments,
            policy: None,
            store: None,
            open_at: Some(now),
            held: None,
            condition: ChainCondition::Growing,
            read_back: ReadBack::Pending,
            current_at: None,
            lacks_space: false,
            chosen_at: now,
            increment_failed_at: None,
            base_failed_at: None,
            removal_failed_at: None,
            base_discarded_at: None,
            base_begun_at: None,
            base_fetcher: None,
            scan: None,
            checked_at: None,
            started_at: now,
        }
    }

    /// Adopts the leader's latest policy.
    pub(super) fn follow(&mut self, policy: BackupPolicy) {
        let old_policy = self.policy.replace(policy);
        if let Some(scan) = &mut self.scan
            && old_policy.is_some_and(|old| policy.check_pause < old.check_pause)
        {
            scan.hurry(self.started_at.elapsed());
        }

        match policy.age_max {
            Some(_) => self.chosen_at = Instant::now(),
            None => self.lacks_space = false,
        }
    }

    /// Updates what heartbeats report.
    pub(super) fn publish_status(&self) {
        // Include a chain of any history, because the node may not have registered yet.
        let chain = self.store.as_ref().and_then(BackupStore::chain);
        let check = self.scan.as_ref().zip(self.chain());
        *self.arguments.handle.status.lock() = BackupStatus {
            chain,
            is_unchecked: chain.is_some() && self.read_back != ReadBack::Done,
            held: self.held.clone(),
            current_at: self.chain().and(self.current_at),
            base_bytes: self.base().map_or(0, |base| base.chain.tip.offset),
            lacks_space: self.lacks_space,
            check: check.map(|(scan, chain)| scan.status(Some(chain.tip.offset))),
        };
    }

    /// Returns the most urgent job that is due.
    pub(super) fn next_job(&self) -> Option<BackupJob> {
        if let Some(open_at) = self.open_at {
            return (open_at <= Instant::now()).then_some(BackupJob::Open);
        }

        let policy = self.policy?;
        let may_have_backups =
            self.chain().is_some() || self.held.as_ref().is_none_or(|held| !held.is_empty());
        if may_have_backups && has_passed(self.checked_at, CHECK_INTERVAL) {
            return Some(BackupJob::Check);
        }

        if let Some(backup) = policy.obsolete
            && self.held.as_ref().is_some_and(|held| held.contains(&backup))
            && has_passed(self.removal_failed_at, RETRY_PAUSE)
        {
            return Some(BackupJob::Remove(backup));
        }

        let is_reading_back = self.chain().is_some() && self.read_back == ReadBack::Running;
        self.next_fetch(policy).or(is_reading_back.then_some(BackupJob::Check))
    }

    /// Returns the job that is due for the chain's increments or for its next base.
    fn next_fetch(&self, policy: BackupPolicy) -> Option<BackupJob> {
        let Some(age_max) = policy.age_max else {
            let is_unused = self.base().is_some()
                && self.chosen_at.elapsed() >= UNUSED_BASE_KEPT
                && has_passed(self.base_discarded_at, RETRY_PAUSE);
            return is_unused.then_some(BackupJob::DiscardBase);
        };

        let retry_pause = RETRY_PAUSE.min(age_max);
        if let Some(chain) = self.chain()
            && has_passed(self.current_at, age_max)
            && has_passed(self.increment_failed_at, retry_pause)
        {
            return Some(BackupJob::ExtendChain(chain));
        }

        let is_renewal_due = self.condition == ChainCondition::Outgrown
            && has_passed(self.base_discarded_at, RENEWAL_PAUSE);
        let needs_base = self.growing_chain().is_none() || self.base().is_some() || is_renewal_due;
        (needs_base && has_passed(self.base_failed_at, retry_pause)).then_some(BackupJob::FetchBase)
    }

    /// Runs a job, and logs its failure.
    pub(super) async fn run(&mut self, job: BackupJob) {
        let outcome = match job {
            BackupJob::Open => self.open().await,
            BackupJob::Check => self.check().await,
            BackupJob::ExtendChain(chain) => self.extend_chain(chain).await,
            BackupJob::FetchBase => self.fetch_base().await,
            BackupJob::DiscardBase => self.discard_base().await,
            BackupJob::Remove(backup) => self.remove(backup).await,
        };

        let disk = self.arguments.disk.clone();
        self.held = self.blocking(move || held_backups(&*disk)).await.ok();

        match outcome {
            Ok(()) => {}
            Err(
                BackupError::Gone | BackupError::Call(CallError::Refused(Refusal::NotPermitted)),
            ) => tracing::debug!(
                "the metadata leader or its choice of backup nodes changed during a backup"
            ),
            Err(error) => {
                tracing::warn!(%error, "cannot store a metadata backup; trying again")
            }
        }
    }

    async fn open(&mut self) -> Result<(), BackupError> {
        let old_chain = self.store.take().and_then(|store| store.chain());
        self.open_at = Some(Instant::now() + CHECK_INTERVAL);

        let disk = self.arguments.disk.clone();
        let store = self.blocking(move || BackupStore::open(disk)).await?;
        if store.chain() != old_chain {
            self.current_at = None;
            self.read_back = ReadBack::Pending;
            self.scan = None;
            self.checked_at = None;
        }

        self.store = Some(store);
        self.open_at = None;
        Ok(())
    }

    /// Checks the chain's end, and the next page of its frames if that is due.
    async fn check(&mut self) -> Result<(), BackupError> {
        let started_at = Instant::now();
        let outcome = self.check_page().await;
        self.checked_at = Some(Instant::now());

        if outcome.is_err() {
            // Stop counting the chain. A read-only disk cannot record that it is damaged.
            self.current_at = None;
            self.read_back = ReadBack::Pending;
        } else if self.read_back == ReadBack::Running {
            sleep(started_at.elapsed()).await;
        }
        Ok(outcome?)
    }

    async fn check_page(&mut self) -> io::Result<()> {
        if self.chain().is_none() {
            return Ok(());
        }
        self.change(BackupStore::check_end).await?;

        let mut scan = self.scan.clone().unwrap_or_else(|| self.new_scan());
        scan.set_pace(self.scan_pace());
        if self.read_back != ReadBack::Done {
            self.read_back = ReadBack::Running;
        } else if !scan.is_due(self.started_at.elapsed()) {
            return Ok(());
        }

        let start: BackupCursor = scan.cursor().unwrap_or_default();
        let end = self.change(move |store| store.check_frames(start, CHECK_PAGE_BYTES)).await?;
        let Some((end, chain)) = end.zip(self.chain()) else { return Ok(()) };

        let next = (end != chain.tip).then_some(&end);
        scan.handle_page(end.offset - start.offset, next, self.started_at.elapsed());
        self.scan = Some(scan);
        if next.is_none() {
            self.read_back = ReadBack::Done;
        }
        Ok(())
    }

    /// Starts at the first frame, because the file may have changed while the node was offline.
    fn new_scan(&self) -> PacedScan {
        let now = self.started_at.elapsed();
        let wall_time = self.arguments.wall_clock.now();
        PacedScan::resume(ScanKind::Backup, self.scan_pace(), None, now, wall_time)
    }

    fn scan_pace(&self) -> ScanPace {
        ScanPace {
            page_pause: CHECK_INTERVAL,
            pass_pause: self.policy.map(|policy| policy.check_pause),
            ..ScanPace::default()
        }
    }

    /// Adds an increment to the chain, or finds out that it needs a new base.
    async fn extend_chain(&mut self, chain: Chain) -> Result<(), BackupError> {
        let outcome = self.store_increment(chain).await;
        self.increment_failed_at = outcome.is_err().then(Instant::now);

        match &outcome {
            Ok(()) => self.lacks_space = false,
            Err(BackupError::Gone) => self.condition = ChainCondition::Stalled,
            Err(BackupError::Mismatch(_)) => {
                self.current_at = None;
                self.change(BackupStore::abandon_chain).await?;
            }
            // Freeing waits for the increment, so it takes the space of an unfinished base.
            Err(error) if error.is_disk_full() && self.base().is_some() => {
                self.discard_base().await?;
            }
            Err(error) => self.lacks_space = error.is_disk_full(),
        }
        outcome
    }

    async fn store_increment(&mut self, chain: Chain) -> Result<(), BackupError> {
        let requested_at = Instant::now();
        let increment = BackupFetcher::new(&self.arguments).increment(chain.tip).await?;
        let is_complete = increment.next_page().is_none();
        let bytes = increment.bytes();

        if bytes > 0 {
            self.make_space(bytes).await?;
        }
        self.check_history(chain)?;
        self.change(move |store| store.extend_chain(&increment)).await?;

        if is_complete {
            self.current_at = Some(requested_at);
        }
        let is_outgrown = self.chain().is_some_and(|chain| chain.tip.has_outgrown_snapshot());
        self.condition =
            if is_outgrown { ChainCondition::Outgrown } else { ChainCondition::Growing };
        Ok(())
    }

    /// Takes the next step towards a new base. The stored part survives a failed request.
    async fn fetch_base(&mut self) -> Result<(), BackupError> {
        let fetcher =
            self.base_fetcher.take().unwrap_or_else(|| BackupFetcher::new(&self.arguments));
        let outcome = match self.base().filter(|base| base.chain.history == self.history()) {
            Some(base) => self.continue_base(&fetcher, base).await,
            None => self.begin_base(&fetcher).await,
        };
        self.base_failed_at = outcome.is_err().then(Instant::now);

        match &outcome {
            Ok(()) => self.base_fetcher = self.base().and(Some(fetcher)),
            Err(BackupError::Call(_)) => {}
            Err(error) => {
                if self.growing_chain().is_none() {
                    self.lacks_space = error.is_disk_full();
                }
                self.discard_base().await?;
            }
        }
        outcome
    }

    async fn begin_base(&mut self, fetcher: &BackupFetcher) -> Result<(), BackupError> {
        let history = self.history();
        self.base_begun_at = Some(Instant::now());
        let plan = fetcher.plan().await?;

        // Without a newer snapshot, the base would be as large as the chain.
        if self.growing_chain().is_some_and(|chain| plan.snapshot <= chain.tip.snapshot) {
            self.condition = ChainCondition::Growing;
            return Ok(self.change(BackupStore::discard_base).await?);
        }

        self.make_space(0).await?;
        Ok(self.change(move |store| store.begin_base(history, plan)).await?)
    }

    async fn continue_base(
        &mut self,
        fetcher: &BackupFetcher,
        base: PartialBase,
    ) -> Result<(), BackupError> {
        let tip = base.chain.tip;
        if base.plan.snapshot.is_some() && tip.snapshot_bytes == 0 {
            let frames = fetcher.snapshot_frames(base).await?;
            self.make_space(frames.len() as u64).await?;
            return Ok(self.change(move |store| store.add_to_base(&frames)).await?);
        }

        if tip.next_index < base.required_end {
            let increment = fetcher.base_entries(base).await?;
            self.make_space(increment.bytes()).await?;
            self.change(move |store| store.extend_base(&increment)).await?;
        }

        // Finish in the same job, before the old chain can get ahead again.
        if self.base().is_some_and(|base| base.chain.tip.next_index >= base.required_end) {
            self.check_history(base.chain)?;
            self.finish_base().await?;
        }
        Ok(())
    }

    async fn finish_base(&mut self) -> io::Result<()> {
        let current_at = self.chain().and(self.current_at).max(self.base_begun_at);
        self.change(BackupStore::finish_base).await?;

        self.current_at = current_at;
        self.condition = ChainCondition::Growing;
        self.lacks_space = false;

        // Each frame was read back, which counts as a check unless the node restarted since.
        let bytes = self.chain().map_or(0, |chain| chain.tip.offset);
        let mut scan = self.new_scan();
        self.read_back = ReadBack::Pending;
        if self.base_begun_at.is_some() {
            self.read_back = ReadBack::Done;
            scan.handle_page(bytes, None::<&BackupCursor>, self.started_at.elapsed());
        }
        self.scan = Some(scan);
        self.checked_at = None;

        tracing::info!(size = %ByteCount(bytes), "stored a full backup of the metadata");
        Ok(())
    }

    async fn discard_base(&mut self) -> Result<(), BackupError> {
        self.base_discarded_at = Some(Instant::now());
        self.base_fetcher = None;

        if self.open_at.is_some() {
            self.open().await?;
        }
        Ok(self.change(BackupStore::discard_base).await?)
    }

    async fn remove(&mut self, backup: BackupId) -> Result<(), BackupError> {
        let outcome = self.change(move |store| store.remove(backup)).await;
        self.removal_failed_at = outcome.is_err().then(Instant::now);
        outcome?;

        tracing::info!(%backup, "deleted an obsolete backup of the metadata");
        Ok(())
    }

    /// Frees space for the next `bytes`: from the reserved space, and then from older backups.
    async fn make_space(&mut self, bytes: u64) -> io::Result<()> {
        let chunks = self.arguments.store.clone();
        self.change(move |store| {
            chunks.make_space_for_backup(bytes).or_else(|error| {
                store.remove_older().map_err(|_| error)?;
                chunks.make_space_for_backup(bytes)
            })
        })
        .await
    }

    /// Returns the chain, unless it is from before the last recovery.
    fn chain(&self) -> Option<Chain> {
        self.store.as_ref()?.chain().filter(|chain| chain.history == self.history())
    }

    /// Returns the chain if the leader can continue it.
    fn growing_chain(&self) -> Option<Chain> {
        self.chain().filter(|_| self.condition != ChainCondition::Stalled)
    }

    fn base(&self) -> Option<PartialBase> {
        self.store.as_ref()?.base()
    }

    /// Returns the history of the metadata, which changes when the metadata is recovered.
    fn history(&self) -> History {
        self.arguments.endpoint.cluster().map_or(History::default(), |cluster| cluster.history)
    }

    /// Fails if the metadata was recovered while a part of `chain` was fetched.
    fn check_history(&self, chain: Chain) -> Result<(), BackupError> {
        (chain.history == self.history()).ok_or(BackupError::Gone)
    }

    /// Runs `work` on the store. After an error, the store is opened again before the next job.
    async fn change<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&mut BackupStore) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let mut store = self.store.clone().ok_or(io::ErrorKind::NotConnected)?;
        let outcome = self.blocking(move || work(&mut store).map(|value| (value, store))).await;

        let (value, store) = outcome.inspect_err(|_| self.open_at = Some(Instant::now()))?;
        self.store = Some(store);
        Ok(value)
    }

    /// Runs disk I/O outside the async runtime.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let disk_access = self.arguments.handle.disk_access.clone();
        let job = self.arguments.scope.blocking(move || {
            let _guard = disk_access.lock();
            work()
        });
        job.await.map_err(io::Error::from).flatten()
    }
}
