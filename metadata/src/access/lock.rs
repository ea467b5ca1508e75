//! Decides who may lock a file, and who sees sessions and their locks.

use super::{Access, Permit};
use crate::inode::history::Use;
use crate::inode::{inodes, reservation};
use crate::session::cached::{self, CachedClaim};
use crate::session::{claim, expired, lifetime};
use crate::state::{CLAIMS, EXPIRED_SESSIONS, SESSIONS};
use crate::table::MetadataError;
use crate::tree::attribute;
use dfs_core::limit::CHECKED_INODES_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    Decision, FileTarget, ForgetSessions, ListEntry, Lock, LockMode, ResumeSession, Right, Rights,
    SetClaim,
};
use dfs_core::types::id::{InodeId, SessionId};
use dfs_core::types::name::FileName;
use dfs_core::wire::metadata::{
    ClaimInfo, FindConflict, FindUnchanged, FindUnlinked, ListClaims, ListSessions, SessionInfo,
};
use std::time::Duration;

/// Returns the rights that these locks need: `read` if shared, `write` if exclusive.
pub(super) fn needed_for<'l>(locks: impl IntoIterator<Item = &'l Lock>) -> Rights {
    locks.into_iter().fold(Rights::NONE, |rights, lock| match lock.mode {
        LockMode::Shared => rights | Right::Read.into(),
        LockMode::Exclusive => rights | Right::Write.into(),
    })
}

impl Access<'_> {
    /// Checks that the caller's session may hold a file open with the requested locks.
    ///
    /// Holding a file needs `read` or `write`. Locks that the session already has need no rights,
    /// so that it can always release them one by one.
    pub(crate) fn may_claim(&self, request: &SetClaim) -> Result<Permit, MetadataError> {
        // `None` releases the file, which is always allowed.
        let Some(locks) = &request.locks else { return Ok(Permit::ALL) };
        if self.requester.is_privileged {
            return Ok(Permit::ALL);
        }

        // A mirror's user may not take locks: another site must not block the programs at this one.
        if self.requester.is_mirror && !locks.is_empty() {
            return Err(Refusal::NotPermitted.into());
        }

        let held_locks =
            CLAIMS.get(self.view, request.inode)?.unwrap_or_default().0.remove(&request.session);
        let is_held =
            |lock: &Lock| held_locks.iter().flatten().any(|held_lock| held_lock.covers(lock));
        let needed_rights = needed_for(locks.iter().filter(|lock| !is_held(lock)));
        if held_locks.is_some() && needed_rights.is_empty() {
            return self.permit(&FileTarget::Inode(request.inode));
        }

        self.require_open(request.inode, needed_rights)
    }

    /// Checks that the caller still has the rights for all claims of an expired session.
    pub(crate) fn may_resume(&self, request: &ResumeSession) -> Result<Permit, MetadataError> {
        for (inode, locks) in expired::locks_of(self.view, request.session, &self.requester.user)? {
            self.require_open(inode, needed_for(&locks))?;
        }
        self.check_held_files(request.session)?;
        Ok(Permit::ALL)
    }

    /// Checks that the caller may still open the files that its expired session held without locks.
    fn check_held_files(&self, session: SessionId) -> Result<(), MetadataError> {
        let own_session = EXPIRED_SESSIONS
            .get(self.view, session)?
            .filter(|expired| expired.record.user == self.requester.user);

        for inode in own_session.into_iter().flat_map(|expired| expired.held) {
            // A file that no longer exists needs no rights.
            if self.on_inode(Use::Begun, inode)?.is_some() {
                self.require_open(inode, Rights::NONE)?;
            }
        }
        Ok(())
    }

    /// Checks that the caller may have a file open, and has the `needed` rights on it.
    fn require_open(&self, inode: InodeId, needed: Rights) -> Result<Permit, MetadataError> {
        if self.requester.is_privileged {
            return Ok(Permit::ALL);
        }

        // A file that is not stored yet belongs to the user who reserved its id. Otherwise, anybody
        // could lock the files that others are about to create.
        if inodes::get(self.view, inode)?.is_none()
            && reservation::is_of(self.view, inode, &self.requester.user)?
        {
            return Ok(Permit::ALL);
        }

        // Besides the needed rights, opening takes either `write` or `read`.
        let target = FileTarget::Inode(inode);
        let permit = self.require(&target, needed)?;
        if permit.rights.has(Right::Write) {
            Ok(permit)
        } else {
            self.require(&target, Right::Read)
        }
    }

    /// Returns another session's lock that conflicts with the requested one, if any.
    ///
    /// # Errors
    /// The caller may neither read nor write the file.
    pub fn find_conflict(&self, request: &FindConflict) -> Result<Option<Lock>, MetadataError> {
        self.require_open(request.inode, Rights::NONE)?;
        Ok(claim::find_conflict(self.view, request)?)
    }

    /// Returns the event for a conflict that the caller has just met, if it needs an explanation.
    ///
    /// # Errors
    /// Fails if the state cannot be read.
    pub fn explain_conflict(
        &self,
        session: Option<SessionId>,
        inode: InodeId,
    ) -> Result<Option<Decision>, MetadataError> {
        Ok(claim::explain_conflict(self.view, self.user(), session, inode)?)
    }

    /// Returns the cached claims of other sessions that conflict with `locks`.
    ///
    /// # Errors
    /// There are some, and the caller may neither read nor write the file.
    pub fn cached_conflicts(
        &self,
        session: Option<SessionId>,
        inode: InodeId,
        locks: &[Lock],
    ) -> Result<Vec<CachedClaim>, MetadataError> {
        let claims = cached::in_conflict(self.view, session, inode, locks)?;
        if !claims.is_empty() {
            self.require_open(inode, Rights::NONE)?;
        }
        Ok(claims)
    }

    /// Returns a session's cached claims, or none unless the caller may end that session.
    ///
    /// # Errors
    /// Fails if the state cannot be read.
    pub fn cached_claims(&self, session: SessionId) -> Result<Vec<CachedClaim>, MetadataError> {
        match SESSIONS.get(self.view, session)? {
            Some(record) if self.owns(&record.user) => {
                Ok(cached::of_session(self.view, session, &record.user)?)
            }
            _ => Ok(Vec::new()),
        }
    }

    /// Looks for a conflicting lock in live sessions, and then in expired but resumable ones.
    ///
    /// If no live lock conflicts, returns the expired sessions that do. The leader must delete them
    /// before it replies, so that they cannot resume and get their locks back.
    ///
    /// # Errors
    /// The caller may neither read nor write the file.
    pub fn test_lock(
        &self,
        request: &FindConflict,
    ) -> Result<(Option<Lock>, ForgetSessions), MetadataError> {
        Ok(match self.find_conflict(request)? {
            None => (None, expired::in_conflict(self.view, request)?),
            conflict => (conflict, ForgetSessions { sessions: Vec::new() }),
        })
    }

    /// Returns the requested files that are unlinked, if the caller has any right on them.
    ///
    /// # Errors
    /// The request has too many files.
    pub fn find_unlinked(&self, request: &FindUnlinked) -> Result<Vec<InodeId>, MetadataError> {
        let mut visible_inodes = Vec::new();
        for inode in claim::find_unlinked(self.view, request)? {
            if !self.permit(&FileTarget::Inode(inode))?.rights.is_empty() {
                visible_inodes.push(inode);
            }
        }
        Ok(visible_inodes)
    }

    /// Returns the files that still have the given revisions, and that the caller can still read.
    ///
    /// # Errors
    /// The request has too many files.
    pub fn find_unchanged(
        &self,
        FindUnchanged { revisions }: &FindUnchanged,
    ) -> Result<Vec<InodeId>, MetadataError> {
        if revisions.len() > CHECKED_INODES_MAX {
            return Err(Refusal::TooLarge.into());
        }

        let mut unchanged_inodes = Vec::new();
        for revision in revisions {
            let target = if revision.inode.is_in_snapshots() {
                FileTarget::Revision(*revision)
            } else {
                FileTarget::Inode(revision.inode)
            };
            if !self.permit(&target)?.rights.has(Right::Read) {
                continue;
            }

            if let Some(ListEntry::File(file)) = attribute::find_entry(self.view, &target)?
                && file.revision() == *revision
            {
                unchanged_inodes.push(revision.inode);
            }
        }
        Ok(unchanged_inodes)
    }

    /// Returns the lease duration of one of the caller's sessions.
    ///
    /// # Errors
    /// The session has ended, or belongs to another user.
    pub fn session_lease(&self, session: SessionId) -> Result<Duration, MetadataError> {
        lifetime::session_lease(self.view, session, &self.requester.user)
    }

    /// Returns one page of the caller's sessions, or of all sessions for an observer.
    ///
    /// # Errors
    /// Fails if the state cannot be read.
    pub fn list_sessions(&self, request: &ListSessions) -> Result<Vec<SessionInfo>, MetadataError> {
        let user = if self.is_observer() { None } else { Some(self.user()) };
        Ok(lifetime::list_sessions(self.view, user, request)?)
    }

    /// Returns one page of the files that a session locks or holds.
    ///
    /// The page is empty unless the caller may see the session.
    ///
    /// # Errors
    /// Fails if the state cannot be read.
    pub fn list_claims(&self, request: &ListClaims) -> Result<Vec<ClaimInfo>, MetadataError> {
        let session = SESSIONS.get(self.view, request.session)?;
        if !session.is_some_and(|session| self.is_observer() || self.owns(&session.user)) {
            return Ok(Vec::new());
        }

        let mut claims = claim::list_claims(self.view, request)?;
        for claim in &mut claims {
            if !self.permit(&FileTarget::Inode(claim.inode))?.shows_name {
                claim.name = FileName::of_nameless(claim.inode);
            }
        }
        Ok(claims)
    }
}
