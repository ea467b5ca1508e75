//! Gives clients ids for files that they have not stored yet, and makes sure that each is used only once.

use crate::id::InodeId;
use crate::limit::{INODE_RESERVATIONS_MAX, RESERVED_INODES};
use crate::meta::record::InodeReservation;
use crate::meta::state::{INODE_RESERVATIONS, Transaction};
use crate::meta::table::{MetadataError, StateError, StateReader};
use crate::model::ReserveInodes;
use crate::refusal::Refusal;
use std::ops::Range;

/// Reserves the next ids for the caller.
pub fn reserve(tx: &mut Transaction<'_>, _: &ReserveInodes) -> Result<Range<InodeId>, MetadataError> {
    if tx.counters.inode_reservations >= INODE_RESERVATIONS_MAX {
        INODE_RESERVATIONS.range(..).keys(&tx.state, 1)?.into_iter().for_each(|oldest| end(tx, oldest));
    }
    // So the id of a file tells the key of its reservation.
    let first = InodeId(tx.counters.next_inode.0.next_multiple_of(RESERVED_INODES));
    tx.counters.next_inode = InodeId(first.0 + RESERVED_INODES);
    tx.counters.inode_reservations += 1;
    let record = InodeReservation { user: tx.request.user.clone(), used: Default::default() };
    tx.put(INODE_RESERVATIONS, first, &record);
    Ok(first..tx.counters.next_inode)
}

/// Returns the id for a new file: the one that the caller has `asked` for, or else the next one.
pub fn use_id(tx: &mut Transaction<'_>, asked: Option<InodeId>) -> Result<InodeId, MetadataError> {
    let Some(id) = asked else { return Ok(tx.draw_inode()) };
    let position = id.0 % RESERVED_INODES;
    let (first, word, bit) = (InodeId(id.0 - position), position as usize / 64, 1 << (position % 64));
    let is_free = |record: &InodeReservation| record.user == tx.request.user && record.used[word] & bit == 0;
    let mut record = tx.get(INODE_RESERVATIONS, first)?.filter(is_free).ok_or(Refusal::InodeNotReserved)?;
    record.used[word] |= bit;
    if record.used.iter().all(|word| *word == u64::MAX) {
        end(tx, first);
    } else {
        tx.put(INODE_RESERVATIONS, first, &record);
    }
    Ok(id)
}

/// Returns true if an id is in a reservation of `user`.
pub fn is_of(view: &dyn StateReader, id: InodeId, user: &str) -> Result<bool, StateError> {
    let first = InodeId(id.0 - id.0 % RESERVED_INODES);
    Ok(INODE_RESERVATIONS.get(view, first)?.is_some_and(|record| record.user == user))
}

/// Ends all reservations. A restored state does not know which of their ids were used since it was saved.
pub fn end_all(tx: &mut Transaction<'_>) -> Result<(), StateError> {
    INODE_RESERVATIONS.range(..).keys(&tx.state, usize::MAX)?.into_iter().for_each(|first| end(tx, first));
    Ok(())
}

fn end(tx: &mut Transaction<'_>, first: InodeId) {
    tx.delete(INODE_RESERVATIONS, first);
    tx.counters.inode_reservations -= 1;
}
