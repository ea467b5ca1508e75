//! Reserves inode ids for files that clients will store later. Each id can be used only once.

use crate::cluster::allotment;
use crate::record::{InodeReservation, Resource};
use crate::state::{INODE_RESERVATIONS, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::limit::{INODE_RESERVATIONS_MAX, RESERVED_INODES};
use dfs_core::model::ReserveInodes;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::InodeId;
use std::ops::Range;

/// The number of ids that each word of a reservation's bitmap covers.
const IDS_PER_WORD: u64 = u64::BITS as u64;

/// Reserves the next ids for the caller. At the limit, this ends its oldest reservation.
pub fn reserve(
    tx: &mut Transaction<'_>,
    _: &ReserveInodes,
) -> Result<Range<InodeId>, MetadataError> {
    let user = tx.request.user.clone();
    if allotment::of_caller(tx, Resource::InodeReservations)? >= INODE_RESERVATIONS_MAX {
        let mut keys = INODE_RESERVATIONS.range((user.clone(), InodeId(0))..).keys(&tx.state, 1)?;
        if let Some(oldest) = keys.pop() {
            end(tx, oldest)?;
        }
    }

    // Align the range, so that `key_of` can compute the reservation's key from any of its ids.
    let first = InodeId(tx.counters.next_inode.0.next_multiple_of(RESERVED_INODES));
    tx.counters.next_inode = InodeId(first.0 + RESERVED_INODES);

    allotment::add(tx, &user, Resource::InodeReservations, 1)?;
    tx.put(INODE_RESERVATIONS, (user, first), &InodeReservation::default());
    Ok(first..tx.counters.next_inode)
}

/// Returns the id for a new file: `requested_id`, which must be reserved, or else a fresh id.
pub fn use_id(
    tx: &mut Transaction<'_>,
    requested_id: Option<InodeId>,
) -> Result<InodeId, MetadataError> {
    let Some(id) = requested_id else { return Ok(tx.draw_inode()) };

    // Find the id's bit in the reservation's bitmap of used ids.
    let key = key_of(&tx.request.user, id);
    let position = id.0 % RESERVED_INODES;
    let word = (position / IDS_PER_WORD) as usize;
    let bit = 1 << (position % IDS_PER_WORD);
    let is_free = |record: &InodeReservation| record.used[word] & bit == 0;
    let mut record = tx
        .get(INODE_RESERVATIONS, key.clone())?
        .filter(is_free)
        .ok_or(Refusal::InodeNotReserved)?;

    // Mark the id as used. Delete the reservation once all its ids are used.
    record.used[word] |= bit;
    if record.used.iter().all(|word| *word == u64::MAX) {
        end(tx, key)?;
    } else {
        tx.put(INODE_RESERVATIONS, key, &record);
    }
    Ok(id)
}

/// Returns true if an id is in a reservation of `user`.
pub fn is_of(view: &dyn StateReader, id: InodeId, user: &str) -> Result<bool, StateError> {
    INODE_RESERVATIONS.contains(view, key_of(user, id))
}

/// Ends all reservations, because a restored state does not know which ids were used since.
pub fn end_all(tx: &mut Transaction<'_>) -> Result<(), StateError> {
    for key in INODE_RESERVATIONS.range(..).keys(&tx.state, usize::MAX)? {
        end(tx, key)?;
    }
    Ok(())
}

/// Returns the key of the reservation that would contain `id`.
fn key_of(user: &str, id: InodeId) -> (String, InodeId) {
    (user.to_owned(), InodeId(id.0 - id.0 % RESERVED_INODES))
}

/// Deletes the reservation with this key, and stops counting it for its user.
fn end(tx: &mut Transaction<'_>, key: (String, InodeId)) -> Result<(), StateError> {
    allotment::add(tx, &key.0, Resource::InodeReservations, -1)?;
    tx.delete(INODE_RESERVATIONS, key);
    Ok(())
}
