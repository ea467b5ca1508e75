//! No two sessions have conflicting locks, and the tables of sessions and claims agree.
//!
//! A claim is a session's lock or hold on a file. If a session did not list one of its claims, the
//! claim would outlast it and block the file forever. A held file without a claim would never be
//! freed. The check detects conflicts without using the production code.

use super::tables::StateTables;
use super::{compare, forbid};
use dfs_core::types::id::InodeId;
use dfs_core::wire::metadata::{Lock, LockMode};
use dfs_metadata::inspect::InodePlace;
use std::collections::BTreeSet;

/// Checks the sessions, their claims and their locks. Returns the number of claims and locks.
pub fn check(tables: &StateTables) -> Result<u64, String> {
    let comparisons = check_claims(tables)? + check_locks(tables)?;
    check_sessions(tables)?;
    check_expired_sessions(tables)?;
    Ok(comparisons)
}

fn conflict(one: &Lock, other: &Lock) -> bool {
    let overlaps = one.range.start.max(other.range.start) < one.range.end.min(other.range.end);
    let are_both_shared = one.mode == LockMode::Shared && other.mode == LockMode::Shared;
    overlaps && one.kind == other.kind && !are_both_shared
}

/// Checks that no two sessions have conflicting locks. Returns the number of locks.
fn check_locks(tables: &StateTables) -> Result<u64, String> {
    let mut count = 0;
    for (inode, claims) in &tables.claims {
        let locks = || {
            claims
                .0
                .iter()
                .flat_map(|(session, locks)| locks.iter().map(move |lock| (session, lock)))
        };
        for (session, lock) in locks() {
            // Compare only with lower session ids, so that each pair is checked once.
            let rival = locks().find(|&(other_session, other_lock)| {
                other_session < session && conflict(lock, other_lock)
            });
            if let Some(other) = rival {
                return Err(format!("file {inode} has both {other:?} and {:?}", (session, lock)));
            }
            count += 1;
        }
    }

    Ok(count)
}

/// Checks that files and sessions list the same claims. Returns the number of claims.
///
/// A claim is a session's lock or hold on a file. A *held* file has lost its last name while it was
/// open, and must have a claim.
fn check_claims(tables: &StateTables) -> Result<u64, String> {
    let mut claims = BTreeSet::new();
    for (inode, file_claims) in &tables.claims {
        let has_unknown_session =
            file_claims.0.keys().any(|session| !tables.sessions.contains_key(session));
        if file_claims.0.is_empty() || has_unknown_session {
            return Err(format!(
                "file {inode} has {file_claims:?}, and the sessions are {:?}",
                tables.sessions.keys()
            ));
        }
        claims.extend(file_claims.0.keys().map(|session| (*session, *inode)));
    }

    if let Some((session, inode)) = claims.symmetric_difference(&tables.claimed_by).next() {
        return Err(format!("only one of session {session} and file {inode} lists their claim"));
    }

    forbid("a cached claim is not active", tables.cached_claims.difference(&claims).next())?;
    // A claim that the cluster took away is no longer active, but its session still exists.
    forbid("a lost claim is still active", tables.lost_claims.intersection(&claims).next())?;
    let orphan =
        tables.lost_claims.iter().find(|(session, _)| !tables.sessions.contains_key(session));
    forbid("a lost claim has no session", orphan)?;

    let mut held_files =
        tables.inodes.iter().filter(|(_, record)| matches!(record.place, InodePlace::Held(_)));
    match held_files.find(|(inode, _)| !tables.claims.contains_key(inode)) {
        Some((inode, _)) => Err(format!("file {inode} is held, and no session claims it")),
        None => Ok(claims.len() as u64),
    }
}

/// Recounts the sessions, and the files and locks of each.
fn check_sessions(tables: &StateTables) -> Result<(), String> {
    compare("sessions", &tables.counters.sessions, &(tables.sessions.len() as u64))?;

    for (session, record) in &tables.sessions {
        let keys = (*session, InodeId(0))..=(*session, InodeId(u64::MAX));
        let claims = tables.claimed_by.range(keys.clone()).chain(tables.lost_claims.range(keys));

        // A claim without locks counts as one lock.
        let mut files = 0;
        let mut locks = 0;
        for (_, inode) in claims {
            let held_locks = tables.claims.get(inode).and_then(|claims| claims.0.get(session));
            files += 1;
            locks += held_locks.map_or(0, Vec::len).max(1) as u64;
        }

        if (files, locks) != (record.files, record.locks) {
            return Err(format!(
                "session {session} has {locks} locks on {files} files, but is {record:?}"
            ));
        }
    }
    Ok(())
}

/// Checks that no expired session is active, and that each lists its expired locks.
fn check_expired_sessions(tables: &StateTables) -> Result<(), String> {
    let expired = &tables.expired_sessions;
    let active = expired.keys().find(|session| tables.sessions.contains_key(session));
    forbid("a session is both active and expired", active)?;

    let unlisted = tables.expired_locks.iter().find(|(inode, session)| {
        expired.get(session).is_none_or(|session| !session.locked.contains(inode))
    });
    forbid("no expired session lists these locks", unlisted)
}
