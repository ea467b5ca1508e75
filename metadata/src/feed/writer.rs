//! Holds a file's event back until its writer is done.
//!
//! A mount says with each commit whether the file is still open. Such a file gets an [`OpenWrite`],
//! which ends with another commit, with a [report](ReportOpenFiles), or with the mount's silence.

use super::event::{PathChange, Place};
use super::moved::describe;
use crate::access::Access;
use crate::cluster::feed;
use crate::inode::{bucket, inodes};
use crate::record::{InodeRecord, OpenWrite};
use crate::state::{OPEN_WRITES, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::limit::{REPORTED_FILES_MAX, WRITER_SILENCE_MAX, WRITING_EVENT_INTERVAL};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{ChangeCause, ChangeKind, Initiator, ReportOpenFiles, WriterState};
use dfs_core::types::id::InodeId;
use dfs_core::types::time::ClusterTime;

/// What a command has done to a file's contents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileWrite {
    Creation,
    Edit,
    /// The file was only finished.
    Finish,
}

/// A file or directory with its names, in one state.
pub struct NamedInode {
    id: InodeId,
    record: InodeRecord,
    places: Vec<Place>,
}

impl NamedInode {
    /// Returns `None` if the inode has no name.
    pub fn read(view: &dyn StateReader, id: InodeId) -> Result<Option<NamedInode>, StateError> {
        let Some(record) = inodes::get(view, id)? else { return Ok(None) };
        let places = Place::all_of(view, id, &record)?;
        Ok((!places.is_empty()).then_some(NamedInode { id, record, places }))
    }

    /// Records an event for each name.
    pub fn publish(
        self,
        tx: &mut Transaction<'_>,
        kind: ChangeKind,
        cause: ChangeCause,
        by: &Initiator,
    ) -> Result<(), StateError> {
        let item = describe(self.id, &self.record, 0);
        let publish = |place| PathChange::new(kind, cause, place, item).publish(tx, by);
        self.places.into_iter().try_for_each(publish)
    }

    fn is_watched(&self, view: &dyn StateReader) -> Result<bool, StateError> {
        for place in &self.places {
            if !feed::above(view, &place.path)?.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Moves an open write to its writer's state, and records the event that is due.
    fn advance(
        self,
        tx: &mut Transaction<'_>,
        mut write: OpenWrite,
        state: WriterState,
        cause: ChangeCause,
    ) -> Result<(), StateError> {
        let kind = match state {
            WriterState::Interrupted => ChangeKind::Interrupted,
            WriterState::Closed if self.record.unfinished.is_none() && write.is_new => {
                ChangeKind::Created
            }
            WriterState::Closed if self.record.unfinished.is_none() => ChangeKind::Modified,
            WriterState::Closed | WriterState::Open => ChangeKind::Writing,
        };
        if kind != ChangeKind::Writing {
            set(tx, self.id, None)?;
            return self.publish(tx, kind, cause, &write.by);
        }

        let id = self.id;
        write.seen_at = tx.counters.time;
        if write.has_changed && write.seen_at.since(write.announced_at) >= WRITING_EVENT_INTERVAL {
            self.publish(tx, kind, ChangeCause::Request, &write.by)?;
            write.has_changed = false;
            write.announced_at = write.seen_at;
        }
        set(tx, id, Some(&write))
    }
}

/// Writes or deletes a file's open write.
fn set(tx: &mut Transaction<'_>, id: InodeId, write: Option<&OpenWrite>) -> Result<(), StateError> {
    let existed = OPEN_WRITES.contains(&tx.state, id)?;
    match write {
        Some(write) => tx.put(OPEN_WRITES, id, write),
        None if existed => tx.delete(OPEN_WRITES, id),
        None => {}
    }

    tx.counters.feed.open_writes += u64::from(write.is_some());
    tx.counters.feed.open_writes -= u64::from(existed);
    Ok(())
}

/// Handles a command that has written a file.
pub fn handle_write(
    tx: &mut Transaction<'_>,
    id: InodeId,
    change: FileWrite,
    cause: ChangeCause,
) -> Result<(), StateError> {
    let Some(file) = NamedInode::read(&tx.state, id)? else { return Ok(()) };
    let earlier = OPEN_WRITES.get(&tx.state, id)?;
    let state = tx.request.program.writer;

    if earlier.is_none() {
        // The interruption has its event already.
        let is_repeated = change == FileWrite::Finish && state == WriterState::Interrupted;
        // In a bucket with versioning, an unfinished file only holds the name for its successor.
        let is_placeholder = file.record.unfinished.is_some()
            && bucket::versioned_among(&tx.state, &file.places[0].marked)?.is_some();
        if is_repeated || is_placeholder || !file.is_watched(&tx.state)? {
            return Ok(());
        }
    }

    let now = tx.counters.time;
    let write = OpenWrite {
        by: tx.request.initiator(),
        mount: tx.request.mount,
        is_new: change == FileWrite::Creation || earlier.as_ref().is_some_and(|write| write.is_new),
        has_changed: true,
        announced_at: earlier.map_or(now, |write| write.announced_at),
        seen_at: now,
    };
    file.advance(tx, write, state, cause)
}

/// Handles a command that has taken a name from a file.
///
/// If the writer's own mount does so, a finished file gets its event first, because its `close` may
/// be on the way. Anybody else may be cleaning up after a dead writer.
pub fn handle_removal(tx: &mut Transaction<'_>, id: InodeId) -> Result<(), StateError> {
    let Some(write) = OPEN_WRITES.get(&tx.state, id)? else { return Ok(()) };
    let is_own = write.by.user == tx.request.user
        && write.mount.is_some_and(|mount| tx.request.mount == Some(mount));
    let has_name = inodes::get(&tx.state, id)?.is_some_and(|record| record.links() > 0);

    match NamedInode::read(tx.state.base(), id)?.filter(|file| file.record.unfinished.is_none()) {
        Some(file) if is_own => file.advance(tx, write, WriterState::Closed, ChangeCause::Request),
        _ if has_name => Ok(()),
        Some(file) => file.advance(tx, write, WriterState::Interrupted, ChangeCause::Request),
        None => set(tx, id, None),
    }
}

/// Executes [`ReportOpenFiles`].
pub fn report(tx: &mut Transaction<'_>, request: &ReportOpenFiles) -> Result<(), MetadataError> {
    (request.files.len() <= REPORTED_FILES_MAX).ok_or(Refusal::TooLarge)?;

    for &(id, program) in &request.files {
        let write = tx.get(OPEN_WRITES, id)?.filter(|write| write.by.user == tx.request.user);
        if let Some(write) = write {
            advance(tx, id, write, program.writer)?;
        }
    }
    Ok(())
}

/// Returns true if a file's mount has stopped reporting it.
pub fn is_silent(write: &OpenWrite, now: ClusterTime) -> bool {
    now.since(write.seen_at) > WRITER_SILENCE_MAX
}

/// Moves a file's open write to its writer's state.
pub fn advance(
    tx: &mut Transaction<'_>,
    id: InodeId,
    write: OpenWrite,
    state: WriterState,
) -> Result<(), StateError> {
    match NamedInode::read(&tx.state, id)? {
        Some(file) => file.advance(tx, write, state, ChangeCause::Request),
        None => set(tx, id, None),
    }
}

/// Returns the part of a report that needs a log entry.
///
/// # Errors
/// [`Refusal::TooLarge`].
pub fn tracked_open_files(
    access: &Access<'_>,
    request: &ReportOpenFiles,
) -> Result<ReportOpenFiles, MetadataError> {
    (request.files.len() <= REPORTED_FILES_MAX).ok_or(Refusal::TooLarge)?;

    let mut files = Vec::new();
    for &(id, program) in &request.files {
        let write = OPEN_WRITES.get(access.view, id)?;
        files.extend(write.filter(|write| write.by.user == access.user()).map(|_| (id, program)));
    }
    Ok(ReportOpenFiles { files })
}
