//! Grants and releases locks without a log entry, under the claims of the
//! [`ClaimCache`](crate::locks::claim_cache::ClaimCache).
//!
//! Such a lock refreshes the open files, and its release stores them, like any other.

use super::{Locker, Locks};
use crate::error::errno;
use crate::kernel::OpenFile;
use crate::limit::CACHED_LOCKS_MAX;
use dfs_client::{InodeId, Right};
use dfs_core::types::id::HolderId;
use dfs_core::wire::metadata::{ListEntry, Lock, LockMode, Recalls};
use rustix::io::Errno;
use std::sync::Arc;
use tokio::time::Instant;

/// A cached claim that the mount asks for.
pub(super) struct CacheRequest {
    pub locks: Vec<Lock>,
    pub epoch: HolderId,
}

impl Locks {
    /// Passes recalls to the cached claims before they are acknowledged.
    pub(super) fn subscribe_to_claim_recalls(self: &Arc<Self>) {
        let locks = Arc::downgrade(self);
        self.context.leases.on_recalls(Box::new(move |recalls: &Recalls| {
            if let Some(locks) = locks.upgrade() {
                locks.claims.handle_recalls(recalls);
            }
        }));
    }

    /// Returns the epoch whose cached claims are valid now. Both leases must be running.
    fn caching_epoch(&self) -> Option<HolderId> {
        let session = self.context.session.current()?;
        self.context.leases.valid_epoch().filter(|_| session.is_leased())
    }

    /// Grants a lock if a cached claim covers it. Returns false if the cluster must decide.
    ///
    /// The caller has the file's turn, and has found no conflict in this mount.
    pub(super) async fn lock_from_cache(
        &self,
        file: &OpenFile,
        id: InodeId,
        locker: Locker,
        lock: &Lock,
    ) -> Result<bool, Errno> {
        let is_covered = || {
            self.caching_epoch().is_some_and(|epoch| self.claims.cache().covers(id, epoch, lock))
                && !self.claims.has_lost(id, locker.owner)
        };
        if !is_covered() || self.claims.locks_with(id, locker, lock).len() > CACHED_LOCKS_MAX {
            return Ok(false);
        }

        // Check for a withdrawn right or another client's write. A read lease usually answers this.
        let asked_at = Instant::now();
        let reply = self.context.leases.find(id).await.map_err(errno)?;
        let right = if lock.mode == LockMode::Shared { Right::Read } else { Right::Write };
        let revision = file.inode.state.lock().file().map(|file| file.info.revision());
        let info = match reply.entry {
            Some(ListEntry::File(info))
                if reply.rights.has(right) && Some(info.revision()) == revision =>
            {
                info
            }
            _ => {
                self.claims.cache().recall(id);
                return Ok(false);
            }
        };

        self.catch_up_locked(file, Some(Box::new(info)), asked_at).await?;
        self.reading.expire_open_files(&file.inode).await;

        // The claim may have ended during these waits.
        let is_granted = is_covered()
            && self.context.session.current().is_some_and(|session| session.mark_used(id));
        if is_granted {
            self.claims.add_lock(id, locker, lock);
        } else {
            self.claims.cache().recall(id);
        }
        Ok(is_granted)
    }

    /// Decides whether the request for a lock asks for a cached claim.
    pub(super) fn plan_caching(
        &self,
        id: InodeId,
        locker: Locker,
        lock: &Lock,
    ) -> Option<CacheRequest> {
        let epoch = self.caching_epoch()?;
        let locks = self.claims.locks_with(id, locker, lock);
        let locks = self.claims.cache().request(id, epoch, locks, Instant::now())?;
        Some(CacheRequest { locks, epoch })
    }

    /// Completes a file's releases without a request, if its cached claim can stay.
    ///
    /// Otherwise stops using that claim, and returns false. All changes under the released locks
    /// must have been stored.
    pub(super) fn keep_cached_claim(&self, id: InodeId) -> bool {
        let claim = self.claims.claim(id);
        let is_valid =
            self.caching_epoch().is_some_and(|epoch| self.claims.cache().is_valid(id, epoch));
        // An empty claim keeps an unlinked file, also in a resumed session.
        let fits = claim.as_ref().is_none_or(|locks| (1..=CACHED_LOCKS_MAX).contains(&locks.len()));
        if !is_valid || !fits {
            self.claims.cache().recall(id);
            return false;
        }

        if claim.is_none()
            && let Some(session) = self.context.session.current()
        {
            session.mark_unused(id);
        }
        self.claims.handle_claimed(id, claim.as_deref());
        true
    }

    /// Stops using the cached claims that are idle or no longer valid.
    pub(super) fn expire_cached_claims(&self) {
        let epoch = self.caching_epoch();
        let is_open = |id| self.claims.find(id).is_some_and(|file| file.inode().is_open());
        self.claims.cache().handle_tick(epoch, is_open, Instant::now());
    }
}
