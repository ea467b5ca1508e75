//! Decides who may lock a file.

use super::{Access, Permit};
use crate::inode::history::Use;
use crate::inode::{inodes, reservation};
use crate::session::expired;
use crate::state::{CLAIMS, EXPIRED_SESSIONS};
use crate::table::MetadataError;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{FileTarget, Lock, LockMode, ResumeSession, Right, Rights, SetClaim};
use dfs_core::types::id::{InodeId, SessionId};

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
    pub(crate) fn require_open(
        &self,
        inode: InodeId,
        needed: Rights,
    ) -> Result<Permit, MetadataError> {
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
}

/// Returns the rights that these locks need: `read` if shared, `write` if exclusive.
pub fn needed_for<'l>(locks: impl IntoIterator<Item = &'l Lock>) -> Rights {
    locks.into_iter().fold(Rights::NONE, |rights, lock| match lock.mode {
        LockMode::Shared => rights | Right::Read.into(),
        LockMode::Exclusive => rights | Right::Write.into(),
    })
}
