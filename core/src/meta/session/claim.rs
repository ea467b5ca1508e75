//! Grants locks, and finds what is locked.
//!
//! A claim is *lost* when its user no longer has the rights for it. Others can then lock the file, and it can be freed. The client
//! does not know that, so its session can neither lock nor change the file until it has released it.

use super::{expired, lifetime};
use crate::id::{InodeId, SessionId};
use crate::limit::{CHECKED_INODES_MAX, CLAIMED_FILES_MAX, FILE_LOCKS_MAX, USER_LOCKS_MAX};
use crate::meta::cluster::allotment;
use crate::meta::inode::{description, hold, inodes};
use crate::meta::record::{FileClaims, Resource, SessionRecord};
use crate::meta::state::{CLAIMED_BY, CLAIMS, LOST_CLAIMS, SESSIONS, Transaction};
use crate::meta::table::{MetadataError, PageBudget, StateError, StateReader};
use crate::model::{Lock, SetClaim};
use crate::name::FileName;
use crate::refusal::Refusal;
use crate::wire::metadata::{ClaimInfo, ClaimOutcome, FindConflict, FindUnlinked, ListClaims};

/// The size of an encoded lock in bytes, at most.
const LOCK_BYTES_MAX: usize = 32;

/// Executes a request, unless it or a later one of its slot was executed before. A conflict uses up its number too. Otherwise a
/// duplicate could take the lock after the client has given up.
pub fn set(tx: &mut Transaction<'_>, request: &SetClaim) -> Result<ClaimOutcome, MetadataError> {
    let SetClaim { session, inode, number, ref locks } = *request;
    let mut record = lifetime::of_user(&tx.state, session, &tx.request.user)?;
    let mut claims = tx.get(CLAIMS, inode)?.unwrap_or_default();
    let file = inodes::usable(&tx.state, Some(tx.counters.time), inode)?;
    if locks.is_some() && file.as_ref().is_some_and(|file| file.directory().is_some()) {
        return Err(Refusal::NotRegularFile.into());
    }
    let mut is_granted = claims.0.get(&session) == locks.as_ref();
    if number > record.slots[SetClaim::slot(inode)] {
        record.slots[SetClaim::slot(inode)] = number;
        let held = claims.0.remove(&session);
        let is_lost = held.is_none() && LOST_CLAIMS.contains(&tx.state, (session, inode))?;
        if is_lost && locks.as_ref().is_some_and(|locks| !locks.is_empty()) {
            return Err(Refusal::LockLost.into());
        }
        let (before, after) = (held.as_deref().map_or(is_lost.into(), count), locks.as_deref().map_or(0, count));
        if after > before {
            check_space(tx, &claims, after)?;
        }
        is_granted = locks.as_ref().map_or(Ok(true), |locks| can_add(&claims, locks))?;
        if is_granted {
            recount(tx, &mut record, before, after)?;
            if locks
                .iter()
                .flatten()
                .any(|lock| !held.iter().flatten().any(|held| held.covers(lock) && held.process == lock.process))
            {
                expired::handle_lock(tx, inode)?;
            }
            is_lost.then(|| tx.delete(LOST_CLAIMS, (session, inode)));
            match locks {
                Some(locks) => {
                    claims.0.insert(session, locks.clone());
                    tx.put(CLAIMS, inode, &claims);
                    tx.put(CLAIMED_BY, (session, inode), &());
                }
                None if held.is_some() => hold::release(tx, session, inode)?,
                None => {}
            }
        }
        tx.put(SESSIONS, session, &record);
    }
    match file.filter(|_| locks.is_some()) {
        _ if !is_granted => Ok(ClaimOutcome::Conflict),
        Some(file) => {
            let name = description::name_of(&tx.state, inode, &file)?;
            Ok(ClaimOutcome::Granted(Some(Box::new(description::file(inode, name, file)?))))
        }
        None => Ok(ClaimOutcome::Granted(None)),
    }
}

/// Gives a session that is being resumed one of its claims back.
pub(super) fn restore(
    tx: &mut Transaction<'_>,
    (session, record): (SessionId, &mut SessionRecord),
    inode: InodeId,
    locks: Vec<Lock>,
) -> Result<(), MetadataError> {
    let mut claims = tx.get(CLAIMS, inode)?.unwrap_or_default();
    check_space(tx, &claims, count(&locks))?;
    if !can_add(&claims, &locks)? {
        return Err(Refusal::SessionEnded.into());
    }
    recount(tx, record, 0, count(&locks))?;
    claims.0.insert(session, locks);
    tx.put(CLAIMS, inode, &claims);
    tx.put(CLAIMED_BY, (session, inode), &());
    Ok(())
}

/// Returns what a claim counts against the limits. Holding a file counts as one lock.
fn count(locks: &[Lock]) -> usize {
    locks.len().max(1)
}

/// Fails unless the caller can have a claim of `wanted` locks on a file beside those of other sessions.
fn check_space(tx: &Transaction<'_>, others: &FileClaims, wanted: usize) -> Result<(), MetadataError> {
    let all = wanted + others.0.values().map(|locks| count(locks)).sum::<usize>();
    // One user must not take the locks of all others.
    let mut kept_free = 0;
    if !tx.request.is_privileged && 2 * all > FILE_LOCKS_MAX {
        kept_free = wanted;
        for (session, locks) in &others.0 {
            kept_free += if SESSIONS.referred(&tx.state, *session)?.user == tx.request.user { count(locks) } else { 0 };
        }
    }
    if all + kept_free <= FILE_LOCKS_MAX { Ok(()) } else { Err(Refusal::TooManyLocks.into()) }
}

/// Counts a claim of `after` locks instead of one of `before`, for a session and its user. Zero stands for no claim.
fn recount(
    tx: &mut Transaction<'_>,
    record: &mut SessionRecord,
    before: usize,
    after: usize,
) -> Result<(), MetadataError> {
    let difference = after as i64 - before as i64;
    record.files = record.files + u32::from(after > 0) - u32::from(before > 0);
    record.locks = record.locks.saturating_add_signed(difference);
    allotment::add(tx, &record.user, Resource::Locks, difference)?;
    let is_limited = after > before && !record.is_privileged;
    if record.files > CLAIMED_FILES_MAX || is_limited && allotment::of_caller(tx, Resource::Locks)? > USER_LOCKS_MAX {
        return Err(Refusal::TooManyLocks.into());
    }
    Ok(())
}

/// Takes a claim with these locks from its session.
pub fn take_away(
    tx: &mut Transaction<'_>,
    session: SessionId,
    inode: InodeId,
    locks: &[Lock],
) -> Result<(), MetadataError> {
    let mut record = SESSIONS.referred(&tx.state, session)?;
    recount(tx, &mut record, count(locks), count(&[]))?;
    tx.put(SESSIONS, session, &record);
    tx.put(LOST_CLAIMS, (session, inode), &());
    Ok(hold::release(tx, session, inode)?)
}

/// Fails with [`Refusal::LockLost`] if a change of a file depends on a session that has lost its claim there.
pub fn check_not_lost(tx: &Transaction<'_>, inode: InodeId) -> Result<(), MetadataError> {
    match tx.request.session {
        Some(session) if LOST_CLAIMS.contains(&tx.state, (session, inode))? => Err(Refusal::LockLost.into()),
        _ => Ok(()),
    }
}

/// Returns false if one of the locks conflicts with the claims of other sessions.
fn can_add(others: &FileClaims, locks: &[Lock]) -> Result<bool, Refusal> {
    if locks.iter().any(|lock| lock.range.is_empty() || lock.range.end > Lock::WHOLE_FILE.end) {
        Err(Refusal::Malformed)
    } else {
        Ok(locks.iter().all(|lock| others.conflict(None, lock).is_none()))
    }
}

/// Returns a lock of another session that prevents the requested one.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn find_conflict(view: &dyn StateReader, request: &FindConflict) -> Result<Option<Lock>, StateError> {
    Ok(CLAIMS.get(view, request.inode)?.and_then(|claims| claims.conflict(request.session, &request.lock).cloned()))
}

/// Returns those of the files that have no name, and can still be read.
///
/// # Errors
/// [`Refusal::TooLarge`] if the request has too many files.
pub fn find_unlinked(view: &dyn StateReader, request: &FindUnlinked) -> Result<Vec<InodeId>, MetadataError> {
    if request.inodes.len() > CHECKED_INODES_MAX {
        return Err(Refusal::TooLarge.into());
    }
    let mut unlinked = Vec::new();
    for &inode in &request.inodes {
        unlinked.extend(inodes::usable(view, None, inode)?.filter(|file| file.links() == 0).map(|_| inode));
    }
    Ok(unlinked)
}

/// Returns one page of the files that a session claims.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn list_claims(view: &dyn StateReader, request: &ListClaims) -> Result<Vec<ClaimInfo>, StateError> {
    let (session, mut page, mut room) = (request.session, Vec::new(), PageBudget::new(u32::MAX));
    let files = CLAIMED_BY.range((session, InodeId(0))..=(session, InodeId(u64::MAX)));
    let mut files = files.after_key(request.after.map(|after| (session, after))).scan();
    while let Some(((_, inode), ())) = files.next(view)? {
        let locks = CLAIMS.referred(view, inode)?.0.remove(&session).ok_or_else(|| CLAIMS.damaged(inode))?;
        let (name, is_linked) = match inodes::get(view, inode)? {
            Some(file) => (description::name_of(view, inode, &file)?, file.links() > 0),
            None => (FileName::of_nameless(inode), false),
        };
        if !room.take(name.as_bytes().len() + locks.len() * LOCK_BYTES_MAX) {
            break;
        }
        page.push(ClaimInfo { inode, name, is_linked, locks });
    }
    Ok(page)
}
