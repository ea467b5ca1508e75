//! All changes: dirty ranges, buffers, stores, merges and deferred changes.
//!
//! [`Writing`] has one method for each kind of change. It uses these parts, each of which uses only
//! those above it:
//!
//! | part | owns |
//! |---|---|
//! | [`Space`] | the estimates of the free space, and the reservations in it |
//! | [`Losses`] | the list of changed files, their write locks, and lost changes until they are reported |
//! | [`DeferredChanges`] | the decision to queue a change under a delegation |
//! | [`Merges`] | the files that wait for a merge of their extents |
//! | [`WriteBack`] | the written bytes, and their uploads and commits |
//!
//! A file's pending changes are in its [`InodeState`](crate::state::InodeState). Only the holder of
//! its [`WriteLock`](crate::inode::WriteLock) adds to them or stores them.

mod attribute;
mod barrier;
mod copy;
mod deferral;
mod draft;
mod failed_stores;
mod handle;
mod known_space;
mod losses;
mod merge;
mod merge_queue;
mod name;
mod open_files;
mod operation;
mod part_source;
mod queue_losses;
pub mod rescue;
mod space;
mod touch;
mod write;
mod write_back;
mod write_buffer;
mod write_report;
mod written_bytes;

pub use deferral::{Durability, Requester};
pub use handle::StoreCause;
pub use part_source::PartSource;
pub use write::check_size;
pub use written_bytes::WrittenBytes;

use crate::context::Context;
use crate::inode::Inode;
use crate::interface::Caller;
use crate::kernel::Kernel;
use crate::names::Names;
use crate::state::Author;
use deferral::DeferredChanges;
use dfs_client::SessionId;
use dfs_core::types::id::OperationId;
use dfs_core::wire::metadata::{DEFAULT_ACL, FileAttributes, FileOwner, FileType};
use losses::{IsLocked, Losses};
use merge::Merges;
use open_files::OpenFileReporter;
use operation::OperationTable;
use parking_lot::Mutex;
use space::Space;
use std::sync::Arc;
use tokio::time::Instant;
use write_back::WriteBack;
use write_report::WriteReporter;

/// Changes files, attributes and names.
pub struct Writing {
    context: Arc<Context>,
    kernel: Arc<Kernel>,
    names: Arc<Names>,
    pub space: Arc<Space>,
    pub losses: Arc<Losses>,
    pub deferred: Arc<DeferredChanges>,
    pub merges: Arc<Merges>,
    pub write_back: Arc<WriteBack>,
    pub reporter: Arc<WriteReporter>,
    pub open_files: OpenFileReporter,
    operations: Mutex<OperationTable>,
}

impl Writing {
    pub fn new(
        context: &Arc<Context>,
        kernel: &Arc<Kernel>,
        names: &Arc<Names>,
        is_locked: IsLocked,
    ) -> Arc<Writing> {
        let space = Space::new(context, names);
        let losses = Losses::new(context, kernel, names, is_locked);
        let deferred = DeferredChanges::new(context, names, &space, &losses);
        let merges = Merges::new(context);
        let write_back = WriteBack::new(context, names, &space, &losses, &deferred, &merges);
        let reporter = WriteReporter::new(context, kernel, &losses);

        Arc::new(Writing {
            context: Arc::clone(context),
            kernel: Arc::clone(kernel),
            names: Arc::clone(names),
            space,
            losses,
            deferred,
            merges,
            write_back,
            reporter,
            open_files: OpenFileReporter::new(context, kernel),
            operations: Mutex::default(),
        })
    }

    /// Copies a write request's bytes to memory, or to a temporary file if memory is short.
    pub fn receive(&self, bytes: &[u8]) -> WrittenBytes {
        self.write_back.buffer.receive(bytes)
    }

    /// Prepares a change to a file's content, and returns the caller's details for it.
    ///
    /// Like any write, it ends the process's group of removals that `undelete` undoes together.
    pub fn begin_change(&self, caller: Caller, session: Option<SessionId>) -> Author {
        self.end_operation(caller);
        let uid = self.context.uid_of(caller);
        Author { session, uid, process: caller.process, clears_set_id: caller.clears_set_id }
    }

    /// Returns the attributes for a new inode in `directory`.
    ///
    /// Also ends the process's group of removals that `undelete` undoes together.
    pub fn begin_creation(
        &self,
        caller: Caller,
        directory: &Inode,
        file_type: FileType,
        mode: u32,
        owner: FileOwner,
    ) -> FileAttributes {
        self.end_operation(caller);

        // A set-group-ID directory passes on its group: inode(7).
        let parent = self.names.attributes(directory);
        let group = if u32::from(parent.mode) & libc::S_ISGID == 0 {
            owner.group
        } else {
            parent.owner.group
        };

        // A default access control list overrides the umask: acl(5).
        let umask = if directory.state.lock().has_extended(DEFAULT_ACL) { 0 } else { caller.umask };
        let mode = Some((mode & !umask).into());

        // In a personal (single-user) mount, the cluster chooses the owner, as it does for
        // command-line uploads.
        let owner = if self.context.settings.is_personal {
            None
        } else {
            Some(FileOwner { group, ..owner })
        };
        FileAttributes { file_type, modified: self.context.now(), accessed: None, mode, owner }
    }

    /// Returns the id that groups the calling process's removals, so that `undelete` undoes them
    /// together.
    pub fn operation(&self, caller: Caller) -> OperationId {
        let new_id = || OperationId(self.context.world.entropy.number());
        self.operations.lock().join(caller.process, Instant::now(), new_id)
    }

    /// Ends the calling process's group of removals, so that `undelete` treats later ones
    /// separately.
    pub fn end_operation(&self, caller: Caller) {
        self.operations.lock().end(caller.process);
    }

    /// Records that the calling process lists a directory, as `rm -r` does between its removals.
    pub fn handle_listing(&self, caller: Caller) {
        self.operations.lock().handle_listing(caller.process, Instant::now());
    }
}
