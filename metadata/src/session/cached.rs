//! Finds the cached claims that the leader must recall (docs/internals/leases.md).
//!
//! `apply` treats a cached claim like any other, so mutual exclusion never depends on a recall.

use super::claim;
use crate::state::{CACHED_CLAIMS, SESSIONS};
use crate::table::{StateError, StateReader};
use dfs_core::limit::CACHED_CLAIMS_MAX;
use dfs_core::model::Lock;
use dfs_core::types::id::{HolderId, InodeId, SessionId};

/// A claim that may have more locks than programs hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CachedClaim {
    /// The file.
    pub inode: InodeId,
    /// The receiver of the recall, as the client has named it.
    pub holder: HolderId,
    /// The session's user. Another user's holder must get no recall.
    pub user: String,
}

/// Returns a session's claim on a file if it is cached.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn cached_claim(
    view: &dyn StateReader,
    session: SessionId,
    inode: InodeId,
) -> Result<Option<CachedClaim>, StateError> {
    let Some(holder) = CACHED_CLAIMS.get(view, (session, inode))? else { return Ok(None) };
    Ok(Some(CachedClaim { inode, holder, user: SESSIONS.referred(view, session)?.user }))
}

/// Returns the cached claims of a session, which belongs to `user`.
pub fn of_session(
    view: &dyn StateReader,
    session: SessionId,
    user: &str,
) -> Result<Vec<CachedClaim>, StateError> {
    let files = CACHED_CLAIMS.range((session, InodeId(0))..=(session, InodeId(u64::MAX)));
    let rows = files.rows(view, CACHED_CLAIMS_MAX)?.into_iter();
    Ok(rows
        .map(|((_, inode), holder)| CachedClaim { inode, holder, user: user.to_owned() })
        .collect())
}

/// Returns the cached claims of other sessions that conflict with `locks`.
pub fn in_conflict(
    view: &dyn StateReader,
    own_session: Option<SessionId>,
    inode: InodeId,
    locks: &[Lock],
) -> Result<Vec<CachedClaim>, StateError> {
    let conflicts = |other: &Lock| locks.iter().any(|lock| lock.conflicts_with(other));
    let mut claims = Vec::new();

    for (session, other_locks) in claim::of_others(view, own_session, inode)?.0 {
        if other_locks.iter().any(conflicts) {
            claims.extend(cached_claim(view, session, inode)?);
        }
    }
    Ok(claims)
}
