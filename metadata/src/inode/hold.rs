//! Keeps a deleted file while a session has it open or locked, even if its trash item expires.

use super::trash::{self, RemovalGrace};
use super::{inodes, mark, reclaimable};
use crate::record::{
    EntryTarget, FileClaims, InodePlace, InodeRecord, Retention, TrashItem, TrashKey, TrashRecord,
};
use crate::state::{CACHED_CLAIMS, CLAIMED_BY, CLAIMS, INODES, Transaction};
use crate::table::{StateError, StateReader};
use dfs_core::limit::PURGE_DELAY_MS;
use dfs_core::types::id::{InodeId, SessionId};
use dfs_core::types::time::ClusterTime;
use std::time::Duration;

/// Returns true if a session has a deleted file open or locked, which keeps the file readable.
///
/// `key` is the file's trash item. With `Retention::Expired`, the file's extents are already being
/// removed, so no session can keep it.
pub fn keeps(view: &dyn StateReader, inode: InodeId, key: TrashKey) -> Result<bool, StateError> {
    Ok(key.retention != Retention::Expired && CLAIMS.contains(view, inode)?)
}

/// Returns true if a file in the trash is unreadable: it has expired, and no session holds it open.
///
/// `now` is the cluster time while a log entry is applied, and `None` otherwise.
pub fn is_gone(
    view: &dyn StateReader,
    now: Option<ClusterTime>,
    inode: InodeId,
    key: TrashKey,
) -> Result<bool, StateError> {
    Ok(trash::has_expired(view, now, key)? && !keeps(view, inode, key)?)
}

/// Stores the claims on a file, after the claim of `session` was added or changed.
pub fn claim(
    tx: &mut Transaction<'_>,
    session: SessionId,
    inode: InodeId,
    claims: &FileClaims,
) -> Result<(), StateError> {
    if !CLAIMS.contains(&tx.state, inode)? {
        reclaimable::handle_claim(tx, inode)?;
    }

    tx.put(CLAIMS, inode, claims);
    tx.put(CLAIMED_BY, (session, inode), &());
    Ok(())
}

/// Records that a session's claim on a file is not cached.
pub fn end_caching(
    tx: &mut Transaction<'_>,
    session: SessionId,
    inode: InodeId,
) -> Result<(), StateError> {
    if CACHED_CLAIMS.contains(&tx.state, (session, inode))? {
        tx.delete(CACHED_CLAIMS, (session, inode));
    }
    Ok(())
}

/// Removes a session's claim on a file: its locks, and its hold that keeps the file from being
/// freed.
///
/// A nameless file then stays for at least [`PURGE_DELAY_MS`], so that a mount whose session has
/// ended can claim it again.
pub fn release(
    tx: &mut Transaction<'_>,
    session: SessionId,
    inode: InodeId,
) -> Result<(), StateError> {
    let mut claims = CLAIMS.referred(&tx.state, inode)?;
    claims.0.remove(&session);
    tx.delete(CLAIMED_BY, (session, inode));
    end_caching(tx, session, inode)?;
    if !claims.0.is_empty() {
        tx.put(CLAIMS, inode, &claims);
        return Ok(());
    }
    tx.delete(CLAIMS, inode);
    reclaimable::handle_claim(tx, inode)?;

    // That was the last claim. Give a nameless file a new trash item if it has none, or if its item
    // expires too soon.
    let Some(file) = INODES.get(&tx.state, inode)?.filter(|file| file.version().is_some()) else {
        return Ok(());
    };
    let needs_item = match file.place {
        // Only the claims kept the file: its trash item is already gone.
        InodePlace::Held(_) => true,
        // The file's data is already being removed.
        InodePlace::Trash(TrashKey { retention: Retention::Expired, .. }) => false,
        InodePlace::Trash(key) => {
            RemovalGrace::read(&tx.state, tx.counters.time)?.left(key)
                < Duration::from_millis(PURGE_DELAY_MS)
        }
        InodePlace::Root | InodePlace::Linked { .. } | InodePlace::Kept(_) => false,
    };

    if needs_item {
        let item = TrashRecord::new(
            TrashItem::Entry(EntryTarget::File(inode)),
            mark::of_inode(&tx.state, inode, &file)?,
        );
        let place = InodePlace::Trash(trash::add(tx, Retention::Purged, &item));
        inodes::put(tx, inode, &InodeRecord { place, ..file })?;
    }
    Ok(())
}
