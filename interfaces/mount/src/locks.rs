//! Locks: the mount's session, its claims in the cluster, and the fences after their loss.
//!
//! [`Locks`] is the highest module, because taking a lock brings all open files up to date, and
//! releasing one first stores what was written under it.

mod cached_lock;
mod claim_cache;
mod claims;
mod fence;
mod lock;
mod lock_table;
mod session;

pub use claims::Claims;
pub use lock_table::{LockOwner, Locker};

use crate::context::Context;
use crate::inode::Inode;
use crate::kernel::Kernel;
use crate::names::Names;
use crate::reading::Reading;
use crate::writing::Writing;
use dfs_core::types::id::History;
use parking_lot::Mutex;
use std::sync::Arc;

/// The locks of this mount's programs, and the unlinked files that they have open.
pub struct Locks {
    context: Arc<Context>,
    kernel: Arc<Kernel>,
    names: Arc<Names>,
    writing: Arc<Writing>,
    reading: Arc<Reading>,
    claims: Arc<Claims>,
    /// The metadata history in which all open files were last refreshed.
    checked_history: Mutex<Option<History>>,
}

impl Locks {
    pub fn new(
        context: &Arc<Context>,
        kernel: &Arc<Kernel>,
        names: &Arc<Names>,
        writing: &Arc<Writing>,
        reading: &Arc<Reading>,
        claims: Arc<Claims>,
    ) -> Arc<Locks> {
        let locks = Arc::new(Locks {
            context: Arc::clone(context),
            kernel: Arc::clone(kernel),
            names: Arc::clone(names),
            writing: Arc::clone(writing),
            reading: Arc::clone(reading),
            claims,
            checked_history: Mutex::default(),
        });
        locks.subscribe_to_claim_recalls();
        locks
    }

    /// Returns true if a program has a lock on a file, or had one when the session ended.
    pub fn has_lockers(&self, inode: &Inode) -> bool {
        self.claims.has_lockers(inode.cluster_id())
    }
}
