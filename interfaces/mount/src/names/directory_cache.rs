//! Keeps the attributes of directories current, for `stat` and for the kernel's permission checks.
//!
//! The kernel sends the same request for both, and does so for each component of each path. Only a
//! lease or a delegation lets the mount answer it from memory, and lets the kernel cache the reply.
//! A recall invalidates both before it is acknowledged. Unlike a name, attributes can be
//! invalidated without blocking, so no recall waits for them to expire.
//!
//! The kernel caches no other reply with a directory's attributes. An invalidation can miss the
//! reply to a lookup, a listing or a change that is in flight.

use super::Names;
use crate::inode::Inode;
use crate::interface::{Attributes, InodeNumber};
use crate::limit::CACHE_TIME;
use crate::state::ShowMode;
use dfs_client::InodeId;
use dfs_core::limit::KERNEL_NAME_TIME;
use dfs_core::wire::metadata::{Recall, Recalls};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::Instant;

/// The recently used directories that no other machine can change without a recall.
pub type ProtectedDirectories = BTreeMap<InodeId, ProtectedDirectory>;

pub struct ProtectedDirectory {
    number: InodeNumber,
    used_at: Instant,
}

impl Names {
    /// Begins a request for an inode's attributes.
    ///
    /// If it is a directory that must be confirmed first, returns the time of the oldest request
    /// that can confirm it.
    pub fn begin_attribute_request(&self, inode: &Inode) -> Option<Instant> {
        if !inode.is_live_directory() {
            return None;
        }

        let now = Instant::now();
        if !self.context.leases.protects(inode.id) {
            return Some(now);
        }

        let directory = ProtectedDirectory { number: inode.number(), used_at: now };
        if self.protected_directories.lock().insert(inode.id, directory).is_none() {
            // The cached attributes may be older than the lease.
            inode.state.lock().require_refresh_after(now);
        }

        // The lease lacks the attributes during this mount's own changes, which the inode follows.
        self.context.leases.cached(inode.id).map(|_| now)
    }

    /// Like [`Names::attributes`], for the reply to that request. It must be sent at once.
    pub fn finish_attribute_request(&self, inode: &Inode) -> Attributes {
        // A personal mount gets no permission checks, so caching would save it little.
        let is_protected = !self.context.settings.is_personal
            && self.protected_directories.lock().contains_key(&inode.id)
            && self.context.leases.protects(inode.id)
            && !inode.state.lock().needs_refresh(Instant::now());
        if !is_protected {
            return self.attributes(inode);
        }

        let attributes = self.show(inode, ShowMode::Current);
        Attributes { valid: attributes.valid.min(KERNEL_NAME_TIME), ..attributes }
    }

    /// Forgets the idle directories. The kernel's copies of their attributes have expired.
    pub fn trim_directories(&self) {
        let mut directories = self.protected_directories.lock();
        directories.retain(|_, directory| directory.used_at.elapsed() < CACHE_TIME);
    }

    /// Expires the attributes of directories before their recalls are acknowledged.
    pub(super) fn subscribe_to_recalls(self: &Arc<Self>) {
        let names = Arc::downgrade(self);
        self.context.leases.on_recalls(Box::new(move |recalls: &Recalls| {
            if let Some(names) = names.upgrade() {
                names.handle_recalls(recalls);
            }
        }));
    }

    fn handle_recalls(&self, recalls: &Recalls) {
        let Recalls::Listed { recalls, .. } = recalls else { return self.unprotect_all() };

        for recall in recalls {
            match *recall {
                Recall::Lease(id) => {
                    if let Some(inode) = self.live.get(id).filter(|inode| inode.is_live_directory())
                    {
                        inode.state.lock().doubt(Instant::now());
                    }
                    self.unprotect(id);
                    self.kernel.unprotect_files();
                }
                Recall::Delegation(_) => self.unprotect_all(),
                Recall::Name(_) | Recall::Claim(_) => {}
            }
        }
    }

    /// Records that a directory's lease may have ended, and drops the kernel's attributes.
    pub(super) fn unprotect(&self, id: InodeId) {
        let directory = self.protected_directories.lock().remove(&id);
        if let Some(directory) = directory {
            self.kernel.drop_attributes(directory.number);
        }
    }

    fn unprotect_all(&self) {
        self.kernel.unprotect_files();
        let directories = std::mem::take(&mut *self.protected_directories.lock());
        for directory in directories.into_values() {
            self.kernel.drop_attributes(directory.number);
        }
    }
}
