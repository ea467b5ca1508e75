//! `BackupActor`: keeps backups of the metadata on a storage node.
//!
//! The metadata leader chooses a few storage nodes for this, and says so in its replies to
//! heartbeats. The actor then fetches a backup when the last one is older than the setting
//! `backup_interval_ms`. It keeps the newest ones in the directory `backups` of the data directory.
//! `dfs-cli meta recover` restores them.
//!
//! On a full disk, a backup uses the space that the chunk store reserves for it. If that is not
//! enough, older backups are removed.
//!
//! The actor fetches a backup at once after the process starts, and also if the last backup's file
//! disappears.

use dfs_core::id::History;
use dfs_core::limit::{BACKUPS_KEPT, LEADER_ATTEMPT_MS};
use dfs_core::refusal::Refusal;
use dfs_core::task::TaskName;
use dfs_core::wire::metadata::ReadBackup;
use dfs_engine::chunk_store::ChunkStore;
use dfs_engine::disk::Disk;
use dfs_engine::raft::backup;
use dfs_supervision::slot::ActorSlot;
use dfs_transport::address::HostAddress;
use dfs_transport::endpoint::Endpoint;
use dfs_transport::exchange::CallError;
use dfs_transport::leader::{MetadataLeader, Patience};
use dfs_transport::lock::Mutex;
use dfs_transport::world::{OwnedTask, Scope};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use std::io::{self, IoSlice};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;

const DIRECTORY: &str = "backups";
const UNFINISHED: &str = "backups/unfinished.tmp";
const EXTENSION: &str = ".backup";
/// How long to wait for a reply from one metadata node.
const LEADER_ATTEMPT: Duration = Duration::from_millis(LEADER_ATTEMPT_MS);
/// How long one part of a backup may take, including the search for a new leader.
const PART_WITHIN: Duration = Duration::from_secs(30);
/// The shortest time between two attempts.
const PAUSE: Duration = Duration::from_secs(60);

/// How often the actor checks that the last backup's file still exists.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// A message to the [`BackupActor`].
pub enum BackupMessage {
    /// The metadata leader wants this node to keep backups that are at most this old.
    Wanted(Duration),
    /// An attempt to fetch a backup has ended.
    Ended,
    /// A check of the last backup has ended.
    Checked,
}

/// A handle to the [`BackupActor`], which stays valid when the actor restarts.
#[derive(Clone, Debug, Default)]
pub struct BackupHandle {
    /// Where the actor receives its messages.
    pub slot: ActorSlot<BackupMessage>,
    latest: Arc<Mutex<Option<TakenBackup>>>,
    lacks_space: Arc<AtomicBool>,
}

/// The last backup that this process has stored.
#[derive(Clone, Copy, Debug)]
struct TakenBackup {
    at: Instant,
    /// Identifies the metadata's lineage, which changes with each recovery.
    history: History,
    /// The index of the last log entry in the backup.
    last: u64,
    bytes: u64,
}

impl BackupHandle {
    /// Asks the actor to keep a backup that is at most `interval` old.
    pub fn wanted(&self, interval: Duration) {
        let _ = self.slot.cast(BackupMessage::Wanted(interval));
    }

    /// Returns the time since the last backup, or `None` if this process has not taken one.
    #[must_use]
    pub fn age(&self) -> Option<Duration> {
        self.latest.lock().map(|backup| backup.at.elapsed())
    }

    /// Returns the size of the last backup, or zero if this process has not taken one.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.latest.lock().map_or(0, |backup| backup.bytes)
    }

    /// Returns true if this node should keep backups, and the last one did not fit on its disk.
    #[must_use]
    pub fn lacks_space(&self) -> bool {
        self.lacks_space.load(Ordering::Relaxed)
    }

    /// Records whether the last backup failed for lack of disk space.
    pub fn set_lacks_space(&self, lacks_space: bool) {
        self.lacks_space.store(lacks_space, Ordering::Relaxed);
    }

    /// Returns the last log index in the latest backup.
    ///
    /// Returns `None` if this process has no backup from `history`, that is, since the last
    /// recovery.
    #[must_use]
    pub fn last_entry(&self, history: History) -> Option<u64> {
        self.latest.lock().filter(|backup| backup.history == history).map(|backup| backup.last)
    }
}

/// The arguments for starting a [`BackupActor`].
#[derive(Clone)]
pub struct BackupArguments {
    /// The handle to this actor.
    pub handle: BackupHandle,
    /// Runs the background tasks of this actor.
    pub scope: Scope,
    /// The network endpoint of this node.
    pub endpoint: Endpoint,
    /// The configured addresses of metadata nodes, used to find the leader.
    pub seeds: Vec<HostAddress>,
    /// The data directory of this node.
    pub disk: Arc<dyn Disk>,
    /// Reserves disk space for the next backup.
    pub store: ChunkStore,
}

/// Why a backup failed.
#[derive(Debug, thiserror::Error)]
enum BackupError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("the disk failed: {0}")]
    Disk(#[from] io::Error),
}

/// The actor that keeps backups of the metadata on a storage node.
pub struct BackupActor;

/// The state of a running [`BackupActor`].
pub struct BackupState {
    arguments: BackupArguments,
    /// When the last attempt ended.
    last_attempt: Option<Instant>,
    /// When the last check began.
    last_check: Instant,
    /// The running fetch or check. Only one runs at a time.
    task: Option<OwnedTask<()>>,
}

/// Returns the path of a backup that ends at log index `last`. Paths sort oldest first.
fn path_of(history: History, last: u64) -> String {
    format!("{DIRECTORY}/{:010}-{last:016}{EXTENSION}", history.number())
}

impl BackupArguments {
    /// Makes one attempt at a backup, cleans up after a failure, and logs the outcome.
    async fn attempt_backup(&self) {
        let outcome = self.back_up().await;

        let is_full = |error: &io::Error| {
            matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
        };
        self.handle
            .set_lacks_space(matches!(&outcome, Err(BackupError::Disk(error)) if is_full(error)));
        if outcome.is_err() {
            // Remove the partial file. If that fails too, the next attempt overwrites it.
            let _ = self.on_disk(|disk| disk.remove(UNFINISHED)).await;
        }

        match outcome {
            Ok(()) => tracing::debug!("stored a backup of the metadata"),
            Err(BackupError::Call(CallError::Refused(
                Refusal::BackupGone | Refusal::NotPermitted,
            ))) => {
                tracing::debug!("the metadata leader or its choice has changed during a backup");
            }
            Err(error) => {
                tracing::warn!(%error, "cannot store a backup of the metadata; trying again")
            }
        }
    }

    /// Fetches a backup, verifies it, and removes obsolete backups.
    async fn back_up(&self) -> Result<(), BackupError> {
        let leader = MetadataLeader::new(
            self.endpoint.clone(),
            self.seeds.clone(),
            Patience::only(LEADER_ATTEMPT),
        );

        // Start with an empty temporary file.
        let store = self.store.clone();
        self.on_disk(move |disk| {
            make_space(&store, disk, 0)?;
            disk.create_directory(DIRECTORY)?;
            // Sync the parent, so that a power failure cannot lose the backup directory.
            disk.sync_directory("")?;
            disk.open(UNFINISHED, true)?.set_length(0)
        })
        .await?;

        // Download the backup page by page.
        let mut position = None;
        let mut offset = 0;
        loop {
            let page = leader.call(&ReadBackup { position }, |_| PART_WITHIN).await?;
            let store = self.store.clone();
            let length = page.bytes.len() as u64;
            self.on_disk(move |disk| {
                make_space(&store, disk, length)?;
                disk.open(UNFINISHED, false)?.write_at(offset, &[IoSlice::new(&page.bytes)])
            })
            .await?;

            offset += length;
            position = page.next;
            if position.is_none() {
                break;
            }
        }

        // Sync and verify the file before it replaces older backups.
        let history = self.history();
        let levels = self.endpoint.build().levels;
        let last = self
            .on_disk(move |disk| {
                disk.open(UNFINISHED, false)?.sync_data()?;
                let last = backup::verify(disk.open(UNFINISHED, false)?, levels)?.last;
                disk.rename(UNFINISHED, &path_of(history, last))?;
                remove_obsolete(disk, BACKUPS_KEPT)?;
                disk.sync_directory(DIRECTORY)?;
                Ok(last)
            })
            .await?;

        *self.handle.latest.lock() =
            Some(TakenBackup { at: Instant::now(), history, last, bytes: offset });
        Ok(())
    }

    /// Forgets the last backup if its file is missing or has the wrong length.
    async fn check(&self, backup: TakenBackup) {
        let path = path_of(backup.history, backup.last);
        let is_lost = match self.on_disk(move |disk| disk.open(&path, false)?.length()).await {
            Ok(bytes) => bytes != backup.bytes,
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        };

        if is_lost {
            tracing::warn!(
                "the last backup of the metadata was deleted or changed; taking another one"
            );
            *self.handle.latest.lock() = None;
        }
    }

    /// Returns the history of the metadata, which changes when the metadata is recovered.
    fn history(&self) -> History {
        self.endpoint.cluster().map_or(History::default(), |cluster| cluster.history)
    }

    /// Runs blocking disk I/O outside the async runtime.
    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Disk) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let disk = self.disk.clone();
        self.scope.blocking(move || work(&*disk)).await.map_err(io::Error::from).flatten()
    }
}

/// Frees space for the next `bytes` of a backup, removing older backups if necessary.
fn make_space(store: &ChunkStore, disk: &dyn Disk, bytes: u64) -> io::Result<()> {
    store.make_space_for_backup(bytes).or_else(|error| {
        // Keep only the newest backup, and try again.
        remove_obsolete(disk, 1).map_err(|_| error)?;
        store.make_space_for_backup(bytes)
    })
}

/// Deletes all backups except the newest `keep_count`, and the last one before each recovery.
fn remove_obsolete(disk: &dyn Disk, keep_count: usize) -> io::Result<()> {
    for name in obsolete(disk.list(DIRECTORY)?, keep_count) {
        disk.remove(&format!("{DIRECTORY}/{name}"))?;
    }
    Ok(())
}

/// Returns the names of the backups to remove.
///
/// The newest `keep_count` backups stay. So does the last backup before each recovery, because it
/// may contain files that the recovery lost.
fn obsolete(mut names: Vec<String>, keep_count: usize) -> Vec<String> {
    names.retain(|name| name.ends_with(EXTENSION));
    names.sort_unstable();

    // An old backup is obsolete unless a recovery followed it. Each recovery changes the history
    // number, with which the names start.
    let history = |name: &str| name.split('-').next().map(str::to_owned);
    // So pair each old backup with its successor, and compare their history numbers.
    let old_count = names.len().saturating_sub(keep_count);
    names
        .iter()
        .zip(names.iter().skip(1))
        .take(old_count)
        .filter(|(name, next)| history(name) == history(next))
        .map(|(name, _)| name.clone())
        .collect()
}

impl BackupState {
    /// Starts a backup if one is due. Otherwise checks the last backup's file from time to time.
    ///
    /// A backup is due if the last one is older than `interval`, or predates a metadata recovery.
    fn handle_wanted(&mut self, interval: Duration, me: ActorRef<BackupMessage>) {
        if self.task.is_some() {
            return;
        }

        let latest = *self.arguments.handle.latest.lock();
        let is_due = latest.is_none_or(|backup| {
            backup.at.elapsed() >= interval || backup.history != self.arguments.history()
        });
        let may_try =
            self.last_attempt.is_none_or(|ended_at| ended_at.elapsed() >= PAUSE.min(interval));

        if is_due && may_try {
            self.start_backup(me);
        } else if let Some(backup) = latest
            && self.last_check.elapsed() >= CHECK_INTERVAL
        {
            self.start_check(backup, me);
        }
    }

    fn start_backup(&mut self, me: ActorRef<BackupMessage>) {
        let arguments = self.arguments.clone();
        let work = async move {
            arguments.attempt_backup().await;
            let _ = me.send_message(BackupMessage::Ended);
        };

        self.task = Some(self.arguments.scope.spawn_transient(TaskName::BackupFetch, work).owned());
    }

    /// Starts a task that checks that the backup's file still exists and has the right length.
    fn start_check(&mut self, backup: TakenBackup, me: ActorRef<BackupMessage>) {
        let arguments = self.arguments.clone();
        let work = async move {
            arguments.check(backup).await;
            let _ = me.send_message(BackupMessage::Checked);
        };

        self.last_check = Instant::now();
        self.task = Some(self.arguments.scope.spawn_transient(TaskName::BackupCheck, work).owned());
    }
}

impl Actor for BackupActor {
    type Msg = BackupMessage;
    type State = BackupState;
    type Arguments = BackupArguments;

    async fn pre_start(
        &self,
        _: ActorRef<BackupMessage>,
        arguments: BackupArguments,
    ) -> Result<BackupState, ActorProcessingErr> {
        Ok(BackupState { arguments, last_attempt: None, last_check: Instant::now(), task: None })
    }

    async fn handle(
        &self,
        me: ActorRef<BackupMessage>,
        message: BackupMessage,
        state: &mut BackupState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            BackupMessage::Wanted(interval) => state.handle_wanted(interval, me),
            BackupMessage::Checked => state.task = None,
            BackupMessage::Ended => {
                state.last_attempt = Some(Instant::now());
                state.task = None;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_backups_and_the_last_ones_before_recoveries_are_kept() {
        let obsolete = |names| obsolete(names, BACKUPS_KEPT);
        let names =
            |names: &[&str]| names.iter().map(|name| format!("{name}.backup")).collect::<Vec<_>>();

        // Names are "history-index", and each recovery starts a new history. The newest three stay.
        assert_eq!(obsolete(names(&["0-1", "0-2", "0-3"])), names(&[]));
        assert_eq!(obsolete(names(&["0-4", "0-2", "0-3", "0-1"])), names(&["0-1"]));

        // "0-2" and "5-2" stay too, because each is the last backup of its history.
        let recovered = names(&["0-1", "0-2", "5-1", "5-2", "8-1", "8-2", "8-3", "8-4"]);
        assert_eq!(obsolete(recovered), names(&["0-1", "5-1", "8-1"]));
        assert_eq!(obsolete(vec!["unfinished.tmp".to_owned(); 9]), names(&[]));
    }
}
