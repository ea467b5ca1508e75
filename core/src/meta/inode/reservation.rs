//! Gives clients ids for files that they have not stored yet, and makes sure that each is used only once.

use crate::id::InodeId;
use crate::limit::{INODE_RESERVATIONS_MAX, RESERVED_INODES};
use crate::meta::cluster::allotment;
use crate::meta::record::{InodeReservation, Resource};
use crate::meta::state::{INODE_RESERVATIONS, Transaction};
use crate::meta::table::{MetadataError, StateError, StateReader};
use crate::model::ReserveInodes;
use crate::refusal::Refusal;
use std::ops::Range;

/// Reserves the next ids for the caller.
pub fn reserve(tx: &mut Transaction<'_>, _: &ReserveInodes) -> Result<Range<InodeId>, MetadataError> {
    let user = tx.request.user.clone();
    if allotment::of_caller(tx, Resource::InodeReservations)? >= INODE_RESERVATIONS_MAX {
        let own = INODE_RESERVATIONS.range((user.clone(), InodeId(0))..).keys(&tx.state, 1)?;
        own.into_iter().try_for_each(|oldest| end(tx, oldest))?;
    }
    // So the id of a file tells the key of its reservation.
    let first = InodeId(tx.counters.next_inode.0.next_multiple_of(RESERVED_INODES));
    tx.counters.next_inode = InodeId(first.0 + RESERVED_INODES);
    allotment::add(tx, &user, Resource::InodeReservations, 1)?;
    tx.put(INODE_RESERVATIONS, (user, first), &InodeReservation::default());
    Ok(first..tx.counters.next_inode)
}

/// Returns the id for a new file: the one that the caller has `asked` for, or else the next one.
pub fn use_id(tx: &mut Transaction<'_>, asked: Option<InodeId>) -> Result<InodeId, MetadataError> {
    let Some(id) = asked else { return Ok(tx.draw_inode()) };
    let (key, position) = (key_of(&tx.request.user, id), id.0 % RESERVED_INODES);
    let (word, bit) = (position as usize / 64, 1 << (position % 64));
    let is_free = |record: &InodeReservation| record.used[word] & bit == 0;
    let mut record = tx.get(INODE_RESERVATIONS, key.clone())?.filter(is_free).ok_or(Refusal::InodeNotReserved)?;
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

/// Ends all reservations. A restored state does not know which of their ids were used since it was saved.
pub fn end_all(tx: &mut Transaction<'_>) -> Result<(), StateError> {
    INODE_RESERVATIONS.range(..).keys(&tx.state, usize::MAX)?.into_iter().try_for_each(|key| end(tx, key))
}

fn key_of(user: &str, id: InodeId) -> (String, InodeId) {
    (user.to_owned(), InodeId(id.0 - id.0 % RESERVED_INODES))
}

fn end(tx: &mut Transaction<'_>, key: (String, InodeId)) -> Result<(), StateError> {
    allotment::add(tx, &key.0, Resource::InodeReservations, -1)?;
    tx.delete(INODE_RESERVATIONS, key);
    Ok(())
}
