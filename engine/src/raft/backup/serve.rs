//! Sends backups and increments in pages. Each page contains the position of the next one.

use super::{entries_frame, footer, sealed};
use crate::raft::local_member::LocalMember;
use crate::raft::log_store::encode_entry;
use crate::raft::retention::LogUser;
use crate::raft::snapshot::SnapshotFile;
use crate::raft::types::{LogEntry, Payload};
use dfs_core::model::encryption::EncryptionKey;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::NodeId;
use dfs_core::wire::metadata::{BackupPage, BackupPosition};
use dfs_transport::cipher::{Purpose, Sealer};
use dfs_transport::lock::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Approximate maximum size of a page in bytes. A frame of the snapshot has about half this size.
const PAGE_BYTES: usize = 512 * 1024;
/// A snapshot stays open for at least this long after its last page, so that a reader can restart.
const IDLE_TIME: Duration = Duration::from_secs(3 * 60);
/// Maximum number of snapshots that are kept open for readers.
const OPEN_SNAPSHOTS_MAX: usize = 2;

/// The snapshots that are being read, by their last log index.
///
/// Keeping them open lets a long backup outlast a newer snapshot, and this node's leadership.
#[derive(Debug, Default)]
pub(in crate::raft) struct BackupReaders(Mutex<BTreeMap<u64, OpenSnapshot>>);

#[derive(Debug)]
struct OpenSnapshot {
    file: SnapshotFile,
    /// The storage nodes that read it, each with the log index at which its backup ends.
    ///
    /// `None` stands for administrators.
    readers: BTreeMap<Option<NodeId>, u64>,
    read_at: Instant,
}

impl BackupReaders {
    /// Returns true if `reader` has begun to read the backup of `position` from this node.
    pub(in crate::raft) fn has_begun(
        &self,
        reader: Option<NodeId>,
        position: BackupPosition,
    ) -> bool {
        let snapshots = self.0.lock();
        let snapshot = position.snapshot.and_then(|index| snapshots.get(&index));
        snapshot.is_some_and(|snapshot| snapshot.readers.get(&reader) >= Some(&position.end))
    }

    /// Closes the snapshots that nobody reads any more, which frees the space of replaced ones.
    pub(in crate::raft) async fn close_idle(&self) -> ! {
        loop {
            sleep(IDLE_TIME).await;
            self.0.lock().retain(|_, snapshot| snapshot.read_at.elapsed() < IDLE_TIME);
        }
    }

    fn find(&self, index: u64) -> Option<SnapshotFile> {
        self.0.lock().get(&index).map(|snapshot| snapshot.file.clone())
    }

    fn keep_open(&self, index: u64, file: SnapshotFile, reader: Option<NodeId>, end: u64) {
        let mut snapshots = self.0.lock();
        let mut readers = snapshots.remove(&index).map_or_default(|open| open.readers);
        readers.entry(reader).and_modify(|old_end| *old_end = end.max(*old_end)).or_insert(end);
        snapshots.insert(index, OpenSnapshot { file, readers, read_at: Instant::now() });

        // Each replaced snapshot takes as much disk space as the state.
        if snapshots.len() > OPEN_SNAPSHOTS_MAX {
            snapshots.pop_first();
        }
    }
}

/// Returns the backup page at `position`, or starts a new backup if `position` is `None`.
///
/// With a `wrapping_key`, the page is sealed under a new one-time key.
pub(in crate::raft) async fn read_page(
    local: &LocalMember,
    reader: Option<NodeId>,
    position: Option<BackupPosition>,
    wrapping_key: Option<EncryptionKey>,
) -> Result<BackupPage, Refusal> {
    let sealer =
        wrapping_key.map(|key| Box::new(Sealer::new(&key, Purpose::Backup, &local.entropy)));
    let current_snapshot = local.network.machine.current_snapshot();
    let (applied_index, level) = local.network.machine.applied_level();
    let up_to_applied = |snapshot, next: u64| {
        let end = next.max(applied_index + 1);
        BackupPosition { snapshot, offset: 0, next, end, level }
    };

    let position = match (position, &current_snapshot) {
        (Some(position), _) if position.is_increment() => up_to_applied(None, position.next),
        (Some(position), _) => position,
        (None, Some((index, _))) => up_to_applied(Some(*index), index + 1),
        (None, None) => up_to_applied(None, 0),
    };

    // A backup has one format level. After a rise, it must begin with a snapshot of the new one.
    let raised_at = local.network.machine.raised_at();
    if raised_at.is_some_and(|index| (position.next..position.end).contains(&index)) {
        return Err(Refusal::BackupGone);
    }

    let mut snapshot_bytes = 0;
    if let Some(index) = position.snapshot {
        let file = match current_snapshot {
            Some((current_index, file)) if current_index == index => file,
            _ => local.backups.find(index).ok_or(Refusal::BackupGone)?,
        };

        // Storage nodes often read only the first page, to identify the snapshot.
        if position.offset > 0 {
            local.backups.keep_open(
                index,
                file.clone(),
                reader,
                position.end.min(applied_index + 1),
            );
            local.network.machine.retain_log(LogUser::BackupBase(reader), position.next);
        }
        snapshot_bytes = file.length - file.header;
        if position.offset < snapshot_bytes {
            return snapshot_page(local, file, position, sealer).await;
        }
    }

    // Entries that are not applied may be uncommitted.
    let needs_unapplied = position.next < position.end && position.end > applied_index + 1;
    if position.offset > snapshot_bytes || position.next > position.end || needs_unapplied {
        return Err(Refusal::BackupGone);
    }

    if let Some(node) = reader {
        local.network.machine.retain_log(LogUser::BackupChain(node), position.next);
    }
    entries_page(local, position, snapshot_bytes, sealer).await
}

/// Returns a backup page with the next frames of the snapshot file.
///
/// A read error ends the backup, and is reported to the state machine as possible snapshot damage.
async fn snapshot_page(
    local: &LocalMember,
    file: SnapshotFile,
    position: BackupPosition,
    sealer: Option<Box<Sealer>>,
) -> Result<BackupPage, Refusal> {
    // `position.offset` counts from the end of the file's header, which backups omit because it
    // contains a secret.
    let read = move || {
        let frames = file.read_frames(file.header + position.offset, PAGE_BYTES / 4)?;
        let offset = position.offset + frames.len() as u64;
        let bytes = match sealer {
            Some(mut sealer) => sealed::seal_frames(&mut sealer, &frames)?,
            None => frames,
        };
        Ok(BackupPage { bytes, next: Some(BackupPosition { offset, ..position }) })
    };

    let result = local.network.scope.blocking(read).await;
    result.map_err(|_| Refusal::Stopping)?.map_err(|error: std::io::Error| {
        local.network.machine.request_snapshot_check(&error);
        Refusal::BackupGone
    })
}

/// Returns a page with the next log entries, or the footer if all entries were sent.
async fn entries_page(
    local: &LocalMember,
    position: BackupPosition,
    snapshot_bytes: u64,
    mut sealer: Option<Box<Sealer>>,
) -> Result<BackupPage, Refusal> {
    if position.next >= position.end {
        let bytes = footer(position.level, snapshot_bytes).map_err(|_| Refusal::Internal)?;
        return Ok(BackupPage { bytes, next: None });
    }

    let log = local.own().log.reader().ok_or(Refusal::Stopping)?;
    // Sealing can quadruple the size of small entries.
    let bytes_max = if sealer.is_some() { PAGE_BYTES / 4 } else { PAGE_BYTES };
    let result = log.read(position.next, position.end, bytes_max).await;
    let entries: Vec<LogEntry> = result.map_err(|error| {
        // If the log is damaged, ask for a snapshot that makes the damaged entries unnecessary.
        local.network.machine.request_snapshot_after_log_error(&error);
        Refusal::BackupGone
    })?;

    // The entries must be consecutive from `position.next`. Some are missing if the log was purged
    // meanwhile.
    let is_complete =
        (position.next..).zip(&entries).all(|(index, entry)| entry.log_id.index == index);
    if entries.is_empty() || !is_complete {
        return Err(Refusal::BackupGone);
    }

    let next = position.next + entries.len() as u64;
    let encode = |mut entry: LogEntry| {
        if let Payload::Normal(entry) = &mut entry.payload {
            entry.command.hide_secrets();
        }
        match &mut sealer {
            Some(sealer) => sealed::seal_entry(sealer, &entry),
            None => encode_entry(&entry),
        }
    };
    let encoded_entries: Vec<Vec<u8>> = entries.into_iter().map(encode).collect();
    let bytes = entries_frame(encoded_entries).map_err(|_| Refusal::TooLarge)?;

    Ok(BackupPage { bytes, next: Some(BackupPosition { next, ..position }) })
}
