//! Remembers the locks of expired sessions, and restores them if their files are still untouched.
//!
//! An expired session has no claims, so it blocks no other session. It can be resumed only if the
//! result is the same as if its lease had never expired.

use super::{claim, lifetime};
use crate::cluster::{allotment, event, query};
use crate::inode::{description, inodes};
use crate::record::{ExpiredLocks, ExpiredSession, FileFingerprint, Resource, SessionRecord};
use crate::state::{
    ALLOTMENTS, CLAIMED_BY, CLAIMS, EXPIRED_LOCKS, EXPIRED_SESSIONS, SESSIONS, Transaction,
};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::limit::{
    CACHED_CLAIMS_MAX, CLAIMED_FILES_MAX, EXPIRED_SESSION_KEPT_MS, FILE_LOCKS_MAX,
    FORGOTTEN_SESSIONS_MAX, USER_LOCKS_MAX,
};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    Decision, DropUnusedClaims, EndSession, ExpireSession, ForgetLocks, ForgetSessions, Lock,
    ResumeSession, SetClaim,
};
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{InodeId, SessionId};
use dfs_core::wire::metadata::FindConflict;
use std::time::Duration;

/// Ends a session whose lease ran out, and remembers its locks so that it can be resumed.
///
/// Returns the session's label if it had locked or held any files.
pub fn expire(
    tx: &mut Transaction<'_>,
    &ExpireSession { session }: &ExpireSession,
) -> Result<Option<String>, MetadataError> {
    let Some(record) = tx.get(SESSIONS, session)? else { return Ok(None) };

    // Split the session's files into locked ones, and ones that it only held open.
    let mut locked_files = Vec::new();
    let mut held_files = Vec::new();
    let files = CLAIMED_BY.range((session, InodeId(0))..=(session, InodeId(u64::MAX)));
    for (_, inode) in files.keys(&tx.state, CLAIMED_FILES_MAX as usize)? {
        match CLAIMS
            .referred(&tx.state, inode)?
            .0
            .remove(&session)
            .ok_or_else(|| CLAIMS.damaged(inode))?
        {
            locks if locks.is_empty() => held_files.push(inode),
            locks => locked_files.push((inode, locks)),
        }
    }

    let label = lifetime::end(tx, &EndSession { session })?;

    // The session cannot be resumed if it had no locks, if some were revoked, or if remembering
    // them would exceed its user's limit.
    let has_lost_claims = locked_files.len() + held_files.len() < record.files as usize;
    let remembered_locks =
        tx.get(ALLOTMENTS, (record.user.clone(), Resource::ExpiredLocks))?.unwrap_or(0);
    if locked_files.is_empty()
        || has_lost_claims
        || remembered_locks + record.locks > USER_LOCKS_MAX
    {
        return Ok(label);
    }

    allotment::add(tx, &record.user, Resource::ExpiredLocks, record.locks.cast_signed())?;
    let files = locked_files.iter().map(|(inode, _)| *inode).collect();
    tx.put(
        EXPIRED_SESSIONS,
        session,
        &ExpiredSession { record, since: tx.counters.time, locked: files, held: held_files },
    );
    for (inode, locks) in locked_files {
        let file = fingerprint(tx, inode)?;
        tx.put(EXPIRED_LOCKS, (inode, session), &ExpiredLocks { locks, file });
    }
    Ok(label)
}

/// Resumes an expired session with all its claims, or fails with [`Refusal::SessionEnded`].
pub fn resume(
    tx: &mut Transaction<'_>,
    &ResumeSession { session }: &ResumeSession,
) -> Result<(), MetadataError> {
    let Some(expired) = tx.get(EXPIRED_SESSIONS, session)? else {
        // Succeed if the session is still open, or was already resumed.
        return lifetime::of_user(&tx.state, session, &tx.request.user).map(drop);
    };
    if expired.record.user != tx.request.user {
        return Err(Refusal::NotPermitted.into());
    }

    // Each locked file must be unchanged, and no other session may have locked it since.
    let mut claims: Vec<_> = expired.held.iter().map(|inode| (*inode, Vec::new())).collect();
    for &inode in &expired.locked {
        match tx.get(EXPIRED_LOCKS, (inode, session))? {
            Some(ExpiredLocks { locks, file }) if file == fingerprint(tx, inode)? => {
                claims.push((inode, locks))
            }
            _ => return Err(Refusal::SessionEnded.into()),
        }
    }

    // Reopen the session with zero totals. Restoring each claim counts it again.
    forget(tx, session)?;
    let mut record = SessionRecord {
        files: 0,
        locks: 0,
        is_privileged: tx.request.is_privileged,
        ..expired.record
    };
    lifetime::admit(tx)?;
    for (inode, locks) in claims {
        claim::restore(tx, session, &mut record, inode, locks)?;
    }
    tx.put(SESSIONS, session, &record);

    Ok(event::add(
        tx,
        tx.request.received,
        Decision::SessionResumed { session, label: record.label },
    )?)
}

/// Executes [`DropUnusedClaims`].
pub fn drop_unused(
    tx: &mut Transaction<'_>,
    request: &DropUnusedClaims,
) -> Result<(), MetadataError> {
    if request.inodes.len() > CACHED_CLAIMS_MAX {
        return Err(Refusal::TooLarge.into());
    }
    let session = request.session;
    let Some(mut expired) = tx.get(EXPIRED_SESSIONS, session)? else { return Ok(()) };
    if expired.record.user != tx.request.user {
        return Err(Refusal::NotPermitted.into());
    }

    for &inode in &request.inodes {
        let slot = SetClaim::slot(inode);
        let is_current = expired.record.slots[slot] <= request.slots[slot];
        if is_current && let Ok(index) = expired.locked.binary_search(&inode) {
            expired.locked.remove(index);
            tx.delete(EXPIRED_LOCKS, (inode, session));
        }
    }
    tx.put(EXPIRED_SESSIONS, session, &expired);
    Ok(())
}

/// Executes [`ForgetLocks`].
pub fn forget_locks(tx: &mut Transaction<'_>, command: &ForgetLocks) -> Result<(), MetadataError> {
    for &session in &command.sessions {
        if EXPIRED_LOCKS.contains(&tx.state, (command.inode, session))? {
            tx.delete(EXPIRED_LOCKS, (command.inode, session));
        }
    }
    Ok(())
}

/// Returns the locks that [`resume`] would restore, so that the caller's rights can be checked.
pub fn locks_of(
    view: &dyn StateReader,
    session: SessionId,
    user: &str,
) -> Result<Vec<(InodeId, Vec<Lock>)>, StateError> {
    let Some(expired_session) = EXPIRED_SESSIONS.get(view, session)? else { return Ok(Vec::new()) };
    if expired_session.record.user != user {
        return Ok(Vec::new());
    }

    let mut locks_by_file = Vec::new();
    for inode in expired_session.locked {
        if let Some(ExpiredLocks { locks, .. }) = EXPIRED_LOCKS.get(view, (inode, session))? {
            locks_by_file.push((inode, locks));
        }
    }
    Ok(locks_by_file)
}

/// Drops a file's expired locks, because a session has taken a new lock on the file.
///
/// The expired sessions can then no longer be resumed, even if the locks do not conflict. QEMU, for
/// example, excludes other processes by taking shared locks and testing for them.
pub fn drop_expired_locks(tx: &mut Transaction<'_>, inode: InodeId) -> Result<(), StateError> {
    // The expired sessions all held their locks at the same time, so `FILE_LOCKS_MAX` bounds their
    // number.
    let rows = EXPIRED_LOCKS.range((inode, SessionId(0))..=(inode, SessionId(u64::MAX)));
    for key in rows.keys(&tx.state, FILE_LOCKS_MAX)? {
        tx.delete(EXPIRED_LOCKS, key);
    }
    Ok(())
}

/// Forgets an expired session, so that it cannot be resumed.
///
/// Only the session's user and administrators may do this.
pub fn forget(tx: &mut Transaction<'_>, session: SessionId) -> Result<(), MetadataError> {
    let Some(ExpiredSession { record, locked, .. }) = tx.get(EXPIRED_SESSIONS, session)? else {
        return Ok(());
    };
    if record.user != tx.request.user && !tx.request.is_privileged {
        return Err(Refusal::NotPermitted.into());
    }

    remove(tx, session, &record, locked)
}

/// Forgets the listed sessions, unless they have been resumed.
pub fn forget_listed(
    tx: &mut Transaction<'_>,
    command: &ForgetSessions,
) -> Result<(), MetadataError> {
    for session in &command.sessions {
        forget(tx, *session)?;
    }
    Ok(())
}

/// Returns up to [`FORGOTTEN_SESSIONS_MAX`] expired sessions that conflict with the requested lock.
///
/// Forget them before telling the client that there is no conflict, or they could resume and get
/// their locks back.
pub fn in_conflict(
    view: &dyn StateReader,
    request: &FindConflict,
) -> Result<ForgetSessions, StateError> {
    let mut rows = EXPIRED_LOCKS
        .range((request.inode, SessionId(0))..=(request.inode, SessionId(u64::MAX)))
        .scan();
    let mut sessions = Vec::new();

    while sessions.len() < FORGOTTEN_SESSIONS_MAX
        && let Some(((_, session), ExpiredLocks { locks, .. })) = rows.next(view)?
    {
        let conflicts = Some(session) != request.session
            && locks.iter().any(|lock| lock.conflicts_with(&request.lock));
        if conflicts {
            sessions.push(session);
        }
    }
    Ok(ForgetSessions { sessions })
}

/// Forgets all expired sessions.
pub fn forget_all(tx: &mut Transaction<'_>) -> Result<(), MetadataError> {
    for (session, expired) in EXPIRED_SESSIONS.range(..).rows(&tx.state, usize::MAX)? {
        remove(tx, session, &expired.record, expired.locked)?;
    }
    Ok(())
}

/// Deletes an expired session and its locks, and stops counting them against its user's limit.
fn remove(
    tx: &mut Transaction<'_>,
    session: SessionId,
    record: &SessionRecord,
    locked_files: Vec<InodeId>,
) -> Result<(), MetadataError> {
    for inode in locked_files {
        tx.delete(EXPIRED_LOCKS, (inode, session));
    }
    tx.delete(EXPIRED_SESSIONS, session);
    Ok(allotment::add(tx, &record.user, Resource::ExpiredLocks, -record.locks.cast_signed())?)
}

/// Returns the sessions that expired more than [`EXPIRED_SESSION_KEPT_MS`] ago. The leader forgets
/// them.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn abandoned_sessions(view: &dyn StateReader) -> Result<Vec<SessionId>, StateError> {
    let now = query::counters(view)?.time;
    let mut rows = EXPIRED_SESSIONS.range(..).scan();
    let mut sessions = Vec::new();

    while let Some((session, expired)) = rows.next(view)? {
        if now.since(expired.since) > Duration::from_millis(EXPIRED_SESSION_KEPT_MS) {
            sessions.push(session);
        }
    }
    Ok(sessions)
}

/// Returns a file's current fingerprint, or `None` if the file does not exist or has expired.
fn fingerprint(
    tx: &Transaction<'_>,
    inode: InodeId,
) -> Result<Option<FileFingerprint>, StateError> {
    tx.state.note_summary(inode);
    let Some(file) = inodes::usable(&tx.state, Some(tx.counters.time), inode)? else {
        return Ok(None);
    };
    let name =
        if file.links() > 0 { Some(description::name_of(&tx.state, inode, &file)?) } else { None };
    Ok(Some(FileFingerprint {
        changed: file.changed,
        name: name.map(|name| Digest::of(name.as_bytes())),
    }))
}
