//! Takes locks and held files from users who no longer have the rights for them.
//!
//! Otherwise such a user could block a file for ever, or keep its quota full. Grants, groups and moves all change rights, and no
//! entry can find the claims that it affects. So the leader goes through all claims, again and again.

use super::Access;
use super::lock::needed_for;
use crate::id::{InodeId, SessionId};
use crate::limit::{CLAIMS_CHECKED_AT_ONCE, CLAIMS_PER_PASS_MAX};
use crate::meta::inode::requester::Requester;
use crate::meta::session::claim;
use crate::meta::state::{CLAIMED_BY, CLAIMS, SESSIONS, Transaction};
use crate::meta::table::{MetadataError, StateError, StateReader};
use crate::model::{Lock, Right};
use serde::{Deserialize, Serialize};

/// A session, and a file that it claims.
type ClaimId = (SessionId, InodeId);

/// Takes those of these claims away whose users lack the rights when the entry is applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakeClaims {
    /// At most [`CLAIMS_CHECKED_AT_ONCE`](crate::limit::CLAIMS_CHECKED_AT_ONCE) claims.
    pub claims: Vec<ClaimId>,
}

/// One pass through the claims. It checks those that existed at its start, so new ones cannot keep it from ending.
#[derive(Debug, Default)]
pub struct ClaimPass {
    unchecked: Vec<ClaimId>,
    /// The last claim of this pass, if there are more than one pass takes.
    last: Option<ClaimId>,
}

impl ClaimPass {
    /// Checks the next claims, and returns those without rights. Begins another pass if this one is over.
    ///
    /// # Errors
    /// Fails if the state cannot be read.
    pub fn advance(&mut self, view: &dyn StateReader) -> Result<TakeClaims, StateError> {
        if self.unchecked.is_empty() {
            self.unchecked = CLAIMED_BY.range(..).after_key(self.last).keys(view, CLAIMS_PER_PASS_MAX)?;
            self.last = self.unchecked.last().copied().filter(|_| self.unchecked.len() == CLAIMS_PER_PASS_MAX);
        }
        let mut claims = Vec::new();
        for claim in self.unchecked.split_off(self.unchecked.len().saturating_sub(CLAIMS_CHECKED_AT_ONCE)) {
            claims.extend(forbidden_locks(view, claim)?.map(|_| claim));
        }
        Ok(TakeClaims { claims })
    }
}

pub fn take(tx: &mut Transaction<'_>, command: &TakeClaims) -> Result<(), MetadataError> {
    for &(session, inode) in &command.claims {
        if let Some(locks) = forbidden_locks(&tx.state, (session, inode))? {
            claim::take_away(tx, session, inode, &locks)?;
        }
    }
    Ok(())
}

/// Returns the locks of a claim if it exists, and its user could not make it now. A file that is not stored yet needs no right.
fn forbidden_locks(view: &dyn StateReader, (session, inode): ClaimId) -> Result<Option<Vec<Lock>>, StateError> {
    let Some(record) = SESSIONS.get(view, session)?.filter(|record| !record.is_privileged) else { return Ok(None) };
    let Some(locks) = CLAIMS.get(view, inode)?.and_then(|mut claims| claims.0.remove(&session)) else {
        return Ok(None);
    };
    let access = Access::with(view, Requester::read(view, &record.user, false)?);
    let Some(rights) = access.on_inode(inode)?.map(|permit| permit.rights) else { return Ok(None) };
    let may_open = rights.has(Right::Read) || rights.has(Right::Write);
    Ok((!may_open || !needed_for(&locks).without(rights).is_empty()).then_some(locks))
}
