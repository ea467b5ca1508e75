//! Grants locks, and finds what is locked.

use super::lifetime;
use crate::id::InodeId;
use crate::limit::{CHECKED_INODES_MAX, CLAIMED_FILES_MAX, FILE_LOCKS_MAX};
use crate::meta::inode::{description, hold, inodes};
use crate::meta::record::FileClaims;
use crate::meta::state::{CLAIMED_BY, CLAIMS, SESSIONS, Transaction};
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
        let was_claimed = claims.0.remove(&session).is_some();
        is_granted = locks.as_ref().map_or(Ok(true), |locks| can_add(&claims, locks))?;
        if is_granted {
            record.files = record.files + u32::from(locks.is_some()) - u32::from(was_claimed);
            match locks {
                _ if record.files > CLAIMED_FILES_MAX => return Err(Refusal::TooManyLocks.into()),
                Some(locks) => {
                    claims.0.insert(session, locks.clone());
                    tx.put(CLAIMS, inode, &claims);
                    tx.put(CLAIMED_BY, (session, inode), &());
                }
                None if was_claimed => hold::release(tx, session, inode)?,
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

/// Returns false if one of the locks conflicts with the claims of other sessions.
fn can_add(others: &FileClaims, locks: &[Lock]) -> Result<bool, Refusal> {
    let counts = others.0.values().map(Vec::len).chain([locks.len()]);
    if counts.map(|count| count.max(1)).sum::<usize>() > FILE_LOCKS_MAX {
        Err(Refusal::TooManyLocks)
    } else if locks.iter().any(|lock| lock.range.is_empty() || lock.range.end > Lock::WHOLE_FILE.end) {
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
