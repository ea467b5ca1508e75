//! Revokes claims (locks and held files) whose users no longer have the rights for them.
//!
//! Otherwise such a user could block a file forever, or keep its quota full. Changes to grants and
//! groups affect rights, and so do moves, but a log entry cannot find the affected claims. So the
//! leader scans all claims repeatedly.

use crate::access::Access;
use crate::access::lock::needed_for;
use crate::cluster::upgrade::format_level;
use crate::inode::history::Use;
use crate::inode::requester::{Requester, Rules};
use crate::session::claim;
use crate::state::{CLAIMED_BY, CLAIMS, SESSIONS, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::limit::{CLAIMS_CHECKED_AT_ONCE, CLAIMS_PER_PASS_MAX};
use dfs_core::model::{Lock, Right};
use dfs_core::types::id::{InodeId, SessionId};
use serde::{Deserialize, Serialize};

/// A session, and a file that it locks or holds open.
type ClaimId = (SessionId, InodeId);

/// Revokes sessions' locks and holds on files, if their users still lack the rights when applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakeClaims {
    /// At most [`CLAIMS_CHECKED_AT_ONCE`](dfs_core::limit::CLAIMS_CHECKED_AT_ONCE) claims.
    pub claims: Vec<ClaimId>,
}

/// One pass of the leader's scan that rechecks the rights for all claims (locks and held files).
///
/// It checks only the claims that existed at its start, so new claims cannot prolong it.
#[derive(Debug, Default)]
pub struct ClaimPass {
    unchecked: Vec<ClaimId>,
    /// The claim after which the next pass resumes, if this pass could not load all claims.
    last: Option<ClaimId>,
}

impl ClaimPass {
    /// Checks the next batch of claims (locks and held files). Returns those whose users lack
    /// rights.
    ///
    /// Starts a new pass if the previous one is finished.
    ///
    /// # Errors
    /// Fails if the state cannot be read.
    pub fn advance(&mut self, view: &dyn StateReader) -> Result<TakeClaims, StateError> {
        if self.unchecked.is_empty() {
            // Load the next pass. If not all claims fit, `last` records where the following pass
            // resumes.
            self.unchecked =
                CLAIMED_BY.range(..).after_key(self.last).keys(view, CLAIMS_PER_PASS_MAX)?;
            let is_truncated = self.unchecked.len() == CLAIMS_PER_PASS_MAX;
            self.last = if is_truncated { self.unchecked.last().copied() } else { None };
        }

        let batch =
            self.unchecked.split_off(self.unchecked.len().saturating_sub(CLAIMS_CHECKED_AT_ONCE));
        let mut claims = Vec::new();
        for (session, inode) in batch {
            if forbidden_locks(view, session, inode)?.is_some() {
                claims.push((session, inode));
            }
        }
        Ok(TakeClaims { claims })
    }
}

/// Revokes each listed session's locks and hold on a file, if its user still lacks the rights.
pub fn take(tx: &mut Transaction<'_>, command: &TakeClaims) -> Result<(), MetadataError> {
    for &(session, inode) in &command.claims {
        if let Some(locks) = forbidden_locks(&tx.state, session, inode)? {
            claim::take_away(tx, session, inode, &locks)?;
        }
    }
    Ok(())
}

/// Returns a session's locks on a file if its user may no longer open the file or hold them.
///
/// Returns `None` if the user still has the rights, or the session no longer holds the file. A file
/// that is not stored yet needs no rights.
fn forbidden_locks(
    view: &dyn StateReader,
    session: SessionId,
    inode: InodeId,
) -> Result<Option<Vec<Lock>>, StateError> {
    // Administrators never lose their rights.
    let Some(record) = SESSIONS.get(view, session)?.filter(|record| !record.is_privileged) else {
        return Ok(None);
    };
    let Some(locks) = CLAIMS.get(view, inode)?.and_then(|mut claims| claims.0.remove(&session))
    else {
        return Ok(None);
    };

    let rules = Rules::in_log(format_level(view)?);
    let access = Access::with(view, Requester::read(view, &record.user, rules)?);
    let Some(rights) = access.on_inode(Use::Begun, inode)?.map(|permit| permit.rights) else {
        return Ok(None);
    };

    let may_open = rights.has(Right::Read) || rights.has(Right::Write);
    let may_lock = needed_for(&locks).without(rights).is_empty();
    if may_open && may_lock { Ok(None) } else { Ok(Some(locks)) }
}
