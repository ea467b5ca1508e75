//! The directory `backups` of a storage node.
//!
//! | file | content |
//! |---|---|
//! | `HISTORY-ENTRY.backup` | a chain that reaches at least this log entry; names sort oldest first |
//! | `unfinished.tmp` | the base that is being fetched |
//! | `state` | where both end, so that a start need not read them; a recovery does not need it |
//!
//! New frames are synced and read back, then `state` is replaced, and then the file gets its new
//! name. After a crash, [`BackupStore::open`] undoes the first step or completes the last.
//!
//! All functions that use the disk block the thread. After an error, open the store again.

use super::{BackupCursor, FOOTER_BYTES, Increment, frames, is_damage, separator};
use crate::disk::{Disk, DiskFile};
use crate::raft::codec::{self, CodecError};
use crate::raft::snapshot::encode_frame;
use dfs_core::format::FormatLevel;
use dfs_core::limit::{BACKUPS_KEPT, HELD_BACKUPS_MAX};
use dfs_core::types::backup::BackupId;
use dfs_core::types::id::History;
use dfs_core::wire::metadata::BackupPosition;
use serde::{Deserialize, Serialize};
use std::io::{self, IoSlice};
use std::sync::Arc;

/// The directory of the backups, relative to the data directory.
pub const DIRECTORY: &str = "backups";
const UNFINISHED: &str = "backups/unfinished.tmp";
const STATE: &str = "backups/state";
const NEW_STATE: &str = "backups/state.tmp";
pub(super) const EXTENSION: &str = ".backup";
/// Ends the name of a chain whose successor reached the same log entry. It sorts before that one.
const PREVIOUS_EXTENSION: &str = "-previous.backup";
/// The kind of the only frame in the file `state`.
const STATE_FRAME: u8 = b'B';
/// A chain up to this size is checked before each increment.
///
/// That averages about 1 MiB/s in a busy cluster, which adds an increment every 15 seconds.
const SMALL_CHAIN_BYTES: u64 = 16 << 20;

/// A whole backup to which increments are added.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chain {
    /// The history of the metadata. A chain never crosses a recovery.
    pub history: History,
    /// The position after the last frame.
    pub tip: BackupCursor,
    /// The format level of the snapshot and of all entries.
    level: FormatLevel,
}

/// The base of the next chain, while it is being fetched.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartialBase {
    /// The part that is stored.
    pub chain: Chain,
    /// The snapshot and the last log entry that the leader offered.
    pub plan: BackupPosition,
    /// The base is whole once it has all log entries before this index. Increments of the old chain
    /// raise it, because they permit the deletion of chunks.
    pub required_end: u64,
}

/// The content of the file `state`. Losing it costs only a new base.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::raft) struct StoreRecord {
    chain: Option<Chain>,
    /// The path that the chain's file had when its last frames were written.
    previous_path: String,
    base: Option<PartialBase>,
    /// A damaged chain. Its file stays until a new one is whole, so that a recovery reports the
    /// damage and does not pick an older file.
    damaged: Option<Chain>,
}

impl StoreRecord {
    /// Returns true if the file at `previous_path` already belongs to the next base.
    fn is_previous_path_reused(&self) -> bool {
        self.previous_path == UNFINISHED && self.base.is_some()
    }
}

impl codec::Stored for StoreRecord {
    const VERSION: u8 = 1;
}

/// The names of a chain's file.
pub(super) struct ChainNames {
    pub current: String,
    /// The name that the file still has if a crash prevented its last rename.
    pub previous: Option<String>,
}

/// The backups on one disk. Only one clone may be in use.
#[derive(Clone)]
pub struct BackupStore {
    disk: Arc<dyn Disk>,
    record: StoreRecord,
}

/// Returns the log index in a file name that a storage node gave to a backup.
#[must_use]
pub fn last_entry_in_name(name: &str) -> Option<u64> {
    BackupId::from_file_name(name).map(|backup| backup.entry)
}

/// Returns the newest backup of each history on a disk, newest first. Reads only the file names.
pub fn held_backups(disk: &dyn Disk) -> io::Result<Vec<BackupId>> {
    let names = match disk.list(DIRECTORY) {
        Err(error) if is_missing(&error) => Vec::new(),
        names => names?,
    };

    let mut backups: Vec<_> =
        names.iter().rev().filter_map(|name| BackupId::from_file_name(name)).collect();
    backups.dedup_by_key(|backup| backup.history);
    backups.truncate(HELD_BACKUPS_MAX);
    Ok(backups)
}

impl Chain {
    fn id(&self) -> BackupId {
        BackupId::new(self.history, self.tip.last_index().unwrap_or(0))
    }

    fn path(&self) -> String {
        format!("{DIRECTORY}/{}", self.id())
    }

    /// Durably writes frames and a footer at the tip, and reads the frames back.
    fn append(&mut self, file: &Arc<dyn DiskFile>, bytes: &[u8]) -> io::Result<()> {
        let end = self.tip.offset + bytes.len() as u64;
        let tail = [bytes, &self.tip.footer(self.level)?].concat();
        file.write_at(self.tip.offset, &[IoSlice::new(&tail)])?;
        file.set_length(end + FOOTER_BYTES)?;
        file.sync_data()?;

        self.tip.advance_to(&frames(file, end), end)
    }

    /// Makes the file end with a footer at the tip. This removes an interrupted increment.
    fn end_with_footer(mut self, file: &Arc<dyn DiskFile>) -> io::Result<()> {
        let reader = frames(file, file.length()?);
        let has_footer = reader.length == self.tip.file_bytes()
            && reader.read_part(self.tip.offset, FOOTER_BYTES as usize)?
                == self.tip.footer(self.level)?;
        if has_footer {
            return Ok(());
        }

        self.tip.check_last_frame(&reader)?;
        self.append(file, &[])
    }

    /// Opens a file, and checks that it has this chain's last frame.
    fn open(&self, disk: &dyn Disk, path: &str) -> io::Result<Arc<dyn DiskFile>> {
        let file = disk.open(path)?;
        if self.tip.offset > 0 {
            self.tip.check_last_frame(&frames(&file, file.length()?))?;
        }
        Ok(file)
    }
}

impl BackupStore {
    /// Opens the backups on a disk, and repairs the effects of a crash. Reads only a few frames.
    pub fn open(disk: Arc<dyn Disk>) -> io::Result<BackupStore> {
        let record = match disk.open(STATE).and_then(|file| read_record(&file)) {
            Err(error) if is_lost(&error) => StoreRecord::default(),
            record => record?,
        };
        let mut store = BackupStore { disk, record };

        if let Some(chain) = store.chain() {
            let awaits_rename = !store.record.is_previous_path_reused()
                && chain.open(&*store.disk, &store.record.previous_path).is_ok();
            if awaits_rename {
                store.rename_chain(chain)?;
            }

            store.disk.sync_directory(DIRECTORY)?;
            store.inspect_chain(|disk, chain| {
                chain.end_with_footer(&chain.open(disk, &chain.path())?)
            })?;
        }
        Ok(store)
    }

    /// Returns the current chain, unless it was found to be damaged.
    #[must_use]
    pub fn chain(&self) -> Option<Chain> {
        self.record.chain
    }

    /// Returns the base that is being fetched.
    #[must_use]
    pub fn base(&self) -> Option<PartialBase> {
        self.record.base
    }

    /// Adds an increment to the chain, as a new restore point. An empty one writes nothing.
    pub fn extend_chain(&mut self, increment: &Increment) -> io::Result<()> {
        let mut chain = self.chain().ok_or(io::ErrorKind::NotFound)?;
        let path = chain.path();
        let file = chain.open(&*self.disk, &path)?;
        if increment.frames.is_empty() {
            return Ok(());
        }

        // An increment permits deletions, but is useless after damage.
        if chain.tip.offset <= SMALL_CHAIN_BYTES {
            self.check_frames(BackupCursor::default(), u64::MAX)?.ok_or(CodecError::Damaged)?;
        }

        chain.append(&file, &[&separator()?[..], &increment.frames].concat())?;
        if let Some(base) = &mut self.record.base {
            base.required_end = base.required_end.max(chain.tip.next_index);
        }
        self.commit(chain, path)
    }

    /// Stops using the chain. Its file stays, like any older backup.
    pub fn abandon_chain(&mut self) -> io::Result<()> {
        self.record.chain = None;
        self.save_or_remove()
    }

    /// Begins a new base. `plan` is any position in the backup that the leader offers.
    pub fn begin_base(&mut self, history: History, plan: BackupPosition) -> io::Result<()> {
        self.disk.create_directory(DIRECTORY)?;
        // Sync the parent, so that a power failure cannot lose the backup directory.
        self.disk.sync_directory("")?;
        self.disk.open_or_create(UNFINISHED)?.set_length(0)?;

        let chain = Chain { history, tip: BackupCursor::default(), level: plan.level };
        self.record.base = Some(PartialBase { chain, plan, required_end: plan.end });
        self.save()
    }

    /// Adds whole frames to the base.
    pub fn add_to_base(&mut self, bytes: &[u8]) -> io::Result<()> {
        let base = self.record.base.as_mut().ok_or(io::ErrorKind::NotFound)?;
        let file = base.chain.open(&*self.disk, UNFINISHED)?;
        base.chain.append(&file, bytes)?;
        self.save()
    }

    /// Adds log entries to the base.
    pub fn extend_base(&mut self, increment: &Increment) -> io::Result<()> {
        self.add_to_base(&increment.frames)
    }

    /// Makes the base the current chain.
    pub fn finish_base(&mut self) -> io::Result<()> {
        let chain = self.record.base.take().ok_or(io::ErrorKind::NotFound)?.chain;
        chain.tip.last_index().ok_or(CodecError::Damaged)?;
        chain.end_with_footer(&chain.open(&*self.disk, UNFINISHED)?)?;

        self.commit(chain, UNFINISHED.to_owned())
    }

    /// Removes the unfinished base.
    pub fn discard_base(&mut self) -> io::Result<()> {
        if self.record.base.take().is_none() {
            return Ok(());
        }
        unless_missing(self.disk.remove(UNFINISHED))?;
        self.save_or_remove()
    }

    /// Checks that the chain's file exists and ends as it should. Drops a damaged chain.
    pub fn check_end(&mut self) -> io::Result<()> {
        self.inspect_chain(|disk, chain| chain.end_with_footer(&disk.open(&chain.path())?))
            .map(drop)
    }

    /// Checks about `bytes` bytes of the chain, and returns the position after them.
    ///
    /// Drops a damaged chain, and then returns `None`.
    pub fn check_frames(
        &mut self,
        mut cursor: BackupCursor,
        bytes: u64,
    ) -> io::Result<Option<BackupCursor>> {
        self.inspect_chain(|disk, chain| {
            let file = frames(&disk.open(&chain.path())?, chain.tip.offset);
            cursor.advance_to(&file, chain.tip.offset.min(cursor.offset.saturating_add(bytes)))?;

            let is_consistent = cursor.offset < chain.tip.offset || cursor == chain.tip;
            if is_consistent { Ok(cursor) } else { Err(CodecError::Damaged.into()) }
        })
    }

    /// Removes a backup, and the older ones of the same history.
    pub fn remove(&mut self, backup: BackupId) -> io::Result<()> {
        // Update the record first, so that the files do not count as lost.
        self.record.chain.take_if(|chain| backup.includes(chain.id()));
        self.record.damaged.take_if(|chain| backup.includes(chain.id()));
        self.save_or_remove()?;

        for name in self.disk.list(DIRECTORY)? {
            if BackupId::from_file_name(&name).is_some_and(|other| backup.includes(other)) {
                self.disk.remove(&format!("{DIRECTORY}/{name}"))?;
            }
        }
        self.disk.sync_directory(DIRECTORY)
    }

    /// Frees space by removing the backups before the last whole one.
    pub fn remove_older(&self) -> io::Result<()> {
        self.remove_obsolete(1 + usize::from(self.record.damaged.is_some()))
    }

    /// Runs `inspect` on the chain, and drops the chain if that finds it damaged or missing.
    fn inspect_chain<T>(
        &mut self,
        inspect: impl FnOnce(&dyn Disk, Chain) -> io::Result<T>,
    ) -> io::Result<Option<T>> {
        let Some(chain) = self.chain() else { return Ok(None) };

        match inspect(&*self.disk, chain) {
            Err(error) if is_lost(&error) => {
                tracing::warn!(
                    %error,
                    file = chain.path(),
                    "the last metadata backup was deleted or damaged, and no longer counts"
                );
                self.record.damaged = Some(chain);
                self.abandon_chain().map(|()| None)
            }
            outcome => outcome.map(Some),
        }
    }

    /// Makes `chain`, which is durable at `path`, the current one.
    fn commit(&mut self, chain: Chain, path: String) -> io::Result<()> {
        let damaged_chain = self.record.damaged.take().filter(|old| old.history == chain.history);
        // An old chain without increments that ends at the same entry adds no restore point.
        let duplicate_chain =
            self.chain().filter(|old| old.tip.increments == 0 && old.path() == chain.path());

        self.record.chain = Some(chain);
        self.record.previous_path = path;
        self.save()?;
        self.rename_chain(chain)?;

        if let Some(obsolete_chain) = damaged_chain.or(duplicate_chain) {
            let path = obsolete_chain.path();
            let path = if path == chain.path() { set_aside(&path) } else { path };
            unless_missing(self.disk.remove(&path))?;
        }

        // Each older file has at least one restore point.
        let file_count = BACKUPS_KEPT.saturating_sub(chain.tip.increments as usize).max(1);
        self.remove_obsolete(file_count)
    }

    /// Names the chain's file after its last log entry.
    fn rename_chain(&self, chain: Chain) -> io::Result<()> {
        let path = chain.path();
        unless_missing(self.disk.rename(&path, &set_aside(&path)))?;
        self.disk.rename(&self.record.previous_path, &path)?;
        self.disk.sync_directory(DIRECTORY)
    }

    /// Removes all but `keep_count` files up to the chain, and the last one before each recovery.
    fn remove_obsolete(&self, keep_count: usize) -> io::Result<()> {
        let names = self.disk.list(DIRECTORY)?;
        let backups = names.iter().filter(|name| last_entry_in_name(name).is_some());
        let paths = backups
            .map(|name| format!("{DIRECTORY}/{name}"))
            .filter(|path| self.chain().is_none_or(|chain| *path <= chain.path()));
        let paths: Vec<String> = paths.collect();

        // The last backup of a history may contain files that the next recovery lost.
        for pair in paths.windows(2).take(paths.len().saturating_sub(keep_count)) {
            let is_same_history = pair[0].split('-').next() == pair[1].split('-').next();
            if is_same_history {
                self.disk.remove(&pair[0])?;
            }
        }
        Ok(())
    }

    /// Replaces the file `state` atomically and durably.
    fn save(&self) -> io::Result<()> {
        let bytes = encode_frame(STATE_FRAME, &codec::encode(&self.record))?;
        let file = self.disk.open_or_create(NEW_STATE)?;
        file.set_length(0)?;
        file.write_at(0, &[IoSlice::new(&bytes)])?;
        file.sync_data()?;

        self.disk.rename(NEW_STATE, STATE)?;
        self.disk.sync_directory(DIRECTORY)
    }

    /// Makes sure that the old `state` is not read again, even on a full disk.
    fn save_or_remove(&self) -> io::Result<()> {
        self.save().or_else(|_| unless_missing(self.disk.remove(STATE)))
    }
}

/// Returns the names that the newest backup can have according to the file `state`.
pub(super) fn recorded_names(state: &Arc<dyn DiskFile>) -> Option<ChainNames> {
    let record = read_record(state).ok()?;
    let name = |path: &str| path.rsplit_once('/').map(|(_, name)| name.to_owned());

    let current = name(&record.chain.or(record.damaged)?.path())?;
    let may_await_rename = record.chain.is_some() && !record.is_previous_path_reused();
    let previous = name(&record.previous_path).filter(|_| may_await_rename);
    Some(ChainNames { current, previous })
}

fn read_record(file: &Arc<dyn DiskFile>) -> io::Result<StoreRecord> {
    let frame = frames(file, file.length()?).frame_at(0)?;
    // After a rollback, the record can have a later version.
    Ok(codec::decode(&frame.payload).unwrap_or_default())
}

/// Returns the path to which a file moves if a newer chain needs its name.
fn set_aside(path: &str) -> String {
    path.replace(EXTENSION, PREVIOUS_EXTENSION)
}

fn is_missing(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

fn is_lost(error: &io::Error) -> bool {
    is_missing(error) || is_damage(error)
}

/// Ignores the error that a file does not exist.
fn unless_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| is_missing(&error).ok_or(error))
}
