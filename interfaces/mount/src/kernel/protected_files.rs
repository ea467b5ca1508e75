//! Lets the kernel cache the attributes of a file that is read with `O_DIRECT`, under a lease.
//!
//! Linux asks for expired attributes before each direct read, which must see all that was stored
//! before it. So they stay cached only while no other machine can change the file without a recall.
//! Any recall invalidates those of all such files before it is acknowledged. That never blocks.
//!
//! The kernel's timer starts when the thread that asked runs again, which can be after the lease has
//! expired. So each read checks the lease too.

use super::Kernel;
use crate::inode::Inode;
use crate::interface::InodeNumber;
use dfs_transport::gauge::{Gauge, GaugeGuard};
use std::collections::BTreeSet;

/// The open files whose attributes the kernel may use for direct reads.
#[derive(Default)]
pub struct ProtectedFiles {
    pub(super) numbers: BTreeSet<InodeNumber>,
    /// This mount's running changes of names. They can end a file's lease without a recall.
    name_changes: Gauge,
}

impl Kernel {
    /// Returns true if the reply before a direct read may be cached. It must be sent at once.
    pub fn protect(&self, inode: &Inode) -> bool {
        let may_cache = {
            let state = inode.state.lock();
            // An invalidation can void this reply, so the kernel must not need it to drop pages.
            state.handles().has_direct_reader() && state.shown().is_kernel_current()
        };
        if !may_cache || !self.context.leases.outlasts_kernel() || !self.is_leased(inode) {
            return false;
        }

        let mut files = self.protected_files.lock();
        let is_protected = files.name_changes.value() == 0;
        if is_protected {
            files.numbers.insert(inode.number());
        }
        is_protected
    }

    /// Returns true if the kernel may have skipped a check that a direct read now needs.
    pub fn has_lost_protection(&self, inode: &Inode) -> bool {
        let is_protected = self.protected_files.lock().numbers.contains(&inode.number());
        is_protected && !self.is_leased(inode)
    }

    /// Drops the kernel's attributes of all protected files.
    pub fn unprotect_files(&self) {
        let numbers = std::mem::take(&mut self.protected_files.lock().numbers);
        for number in numbers {
            self.drop_attributes(number);
        }
    }

    /// Protects no file until the result is dropped, because this mount changes a name.
    pub fn begin_name_change(&self) -> GaugeGuard {
        self.unprotect_files();
        self.protected_files.lock().name_changes.enter()
    }

    /// Returns true if a lease shows the file at its cached revision.
    fn is_leased(&self, inode: &Inode) -> bool {
        let revision = inode.state.lock().file().map(|file| file.info.revision());
        revision.is_some_and(|revision| {
            // A queued file is answered from memory even if no lease covers it.
            !self.context.queue.is_queued(revision.inode)
                && self.context.leased_file(revision.inode).map(|file| file.revision())
                    == Some(revision)
        })
    }
}
