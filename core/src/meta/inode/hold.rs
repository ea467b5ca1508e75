//! Keeps a file without a name for as long as a session claims it, whatever its item of the trash says.

use super::trash::{self, RemovalGrace};
use super::{inodes, mark};
use crate::id::{InodeId, SessionId};
use crate::limit::PURGE_DELAY_MS;
use crate::meta::record::{EntryTarget, InodePlace, InodeRecord, Retention, TrashItem, TrashKey, TrashRecord};
use crate::meta::state::{CLAIMED_BY, CLAIMS, INODES, Transaction};
use crate::meta::table::{StateError, StateReader};
use crate::time::ClusterTime;
use std::time::Duration;

/// Returns true if a session keeps the file that has this item of the trash. A claim is too late once the file has lost extents.
pub fn keeps(view: &dyn StateReader, inode: InodeId, key: TrashKey) -> Result<bool, StateError> {
    Ok(key.retention != Retention::Expired && CLAIMS.contains(view, inode)?)
}

/// Returns true if the file that this item of the trash keeps can no longer be read. `now` is the cluster time during a log entry.
pub fn is_gone(
    view: &dyn StateReader,
    now: Option<ClusterTime>,
    inode: InodeId,
    key: TrashKey,
) -> Result<bool, StateError> {
    Ok(trash::has_expired(view, now, key)? && !keeps(view, inode, key)?)
}

/// Removes the claim of a session. A file without a name then stays at least as long as a purged one, so that a mount whose
/// session has ended can claim it again.
pub fn release(tx: &mut Transaction<'_>, session: SessionId, inode: InodeId) -> Result<(), StateError> {
    let mut claims = CLAIMS.referred(&tx.state, inode)?;
    claims.0.remove(&session);
    tx.delete(CLAIMED_BY, (session, inode));
    if !claims.0.is_empty() {
        tx.put(CLAIMS, inode, &claims);
        return Ok(());
    }
    tx.delete(CLAIMS, inode);
    let Some(file) = INODES.get(&tx.state, inode)?.filter(|file| file.version().is_some()) else { return Ok(()) };
    let needs_item = match file.place {
        InodePlace::Held(_) => true,
        InodePlace::Trash(TrashKey { retention: Retention::Expired, .. }) => false,
        InodePlace::Trash(key) => {
            RemovalGrace::read(&tx.state, tx.counters.time)?.left(key) < Duration::from_millis(PURGE_DELAY_MS)
        }
        InodePlace::Root | InodePlace::Linked { .. } | InodePlace::Kept(_) => false,
    };
    if needs_item {
        let item =
            TrashRecord::new(TrashItem::Entry(EntryTarget::File(inode)), mark::of_inode(&tx.state, inode, &file)?);
        let place = InodePlace::Trash(trash::add(tx, Retention::Purged, &item));
        inodes::put(tx, inode, &InodeRecord { place, ..file })?;
    }
    Ok(())
}
