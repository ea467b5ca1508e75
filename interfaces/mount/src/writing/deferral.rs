//! Decides which changes the mount defers under its delegation, and which calls wait for them.
//!
//! The client's queue predicts the reply to a deferred change, and the mount handles it like a
//! reply that took no time. Any change that is not deferred is sent *directly*, and awaited.
//!
//! | | by default | with write-back |
//! |---|---|---|
//! | may be deferred | the name, content and attributes of a new file that is open | any change |
//! | an exclusive create waits | always | never |
//! | a subqueue belongs to | a thread, and the files that it creates | a user |
//! | `close` waits for | its file | nothing |
//! | `fsync` waits for | its file or directory | also the user's subqueue; at the root, all subqueues |
//! | an unlock and `umount` wait for | all subqueues | all subqueues |
//!
//! Waits that span several subqueues ignore losses, which each subqueue or handle reports by
//! itself.

use super::losses::{Losses, QueueObserver};
use super::space::Space;
use crate::context::Context;
use crate::error::{errno, stale_errno};
use crate::inode::Inode;
use crate::interface::Caller;
use crate::names::Names;
use crate::state::{DeferredCommit, SpaceReservation};
use bytes::Bytes;
use dfs_client::{ClientError, DeferredChange, InodeId, QueueSlot, SessionId, SubqueueId, Tree};
use dfs_core::types::id::OperationId;
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{
    Change, ChangeResult, DirectoryInfo, MakeDirectory, Program, QuotaAmount,
};
use rustix::io::Errno;
use std::sync::Arc;
use tokio::time::Instant;

/// What orders, fences and groups the changes of one call.
#[derive(Clone, Copy, Debug)]
pub struct Requester {
    pub subqueue: SubqueueId,
    /// The process id, or zero if it is unknown.
    pub process: u32,
    /// The user id, if the mount is shared.
    pub uid: Option<u32>,
    /// The mount's session if the program holds locks. The change is refused once it has ended.
    pub session: Option<SessionId>,
    /// The group of removals that `undelete` undoes together.
    pub operation: Option<OperationId>,
}

impl Requester {
    /// Returns what the cluster records about the caller of a change that is no file's commit.
    pub fn program(self) -> Program {
        Program { uid: self.uid, ..Program::default() }
    }
}

/// How far a file's changes must have come when a call returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Durability {
    /// They may still be in the queue.
    Queued,
    /// The cluster has stored them.
    Stored,
}

/// A change that the mount submits to its queue.
struct SubmittedChange {
    change: Change<()>,
    content: Bytes,
    time: FileTime,
    /// The inodes that it affects, apart from their directories.
    inodes: Vec<Arc<Inode>>,
    reservation: Option<SpaceReservation>,
    /// The file's writers, for a commit.
    program: Option<Program>,
}

impl SubmittedChange {
    fn new(change: Change<()>, inodes: Vec<Arc<Inode>>, time: FileTime) -> SubmittedChange {
        SubmittedChange {
            change,
            content: Bytes::new(),
            time,
            inodes,
            reservation: None,
            program: None,
        }
    }
}

/// Puts changes into the client's queue, which owns them from then on.
pub struct DeferredChanges {
    context: Arc<Context>,
    names: Arc<Names>,
    space: Arc<Space>,
    losses: Arc<Losses>,
}

impl DeferredChanges {
    pub fn new(
        context: &Arc<Context>,
        names: &Arc<Names>,
        space: &Arc<Space>,
        losses: &Arc<Losses>,
    ) -> Arc<DeferredChanges> {
        Arc::new(DeferredChanges {
            context: Arc::clone(context),
            names: Arc::clone(names),
            space: Arc::clone(space),
            losses: Arc::clone(losses),
        })
    }

    /// Returns what `close` guarantees. Exclusive creates of any kind do the same.
    pub fn close_durability(&self) -> Durability {
        if self.context.writes_back() { Durability::Queued } else { Durability::Stored }
    }

    /// Returns true if changes of the names in a directory may be deferred.
    fn may_defer_names(&self, directory: InodeId) -> bool {
        self.context.writes_back() && self.context.queue.is_delegated(directory)
    }

    /// Returns true if changes of an inode's content or attributes may be deferred.
    fn may_defer_changes(&self, inode: &Inode) -> bool {
        let name = self.names.live.first_name(inode.id);
        let state = inode.state.lock();
        let directory =
            if state.is_directory() { Some(inode.id) } else { name.map(|name| name.directory) };

        // By default, whatever can be lost has a handle that reports it.
        let is_new = state.is_being_created() || state.is_just_created(Instant::now());
        let is_new_and_open = is_new && state.handles().has_writers();
        (self.context.writes_back() || is_new_and_open)
            && directory.is_some_and(|id| self.context.queue.is_delegated(id))
    }

    /// Returns true if the commit of a file's pending changes should be submitted to the queue.
    pub(super) fn may_defer_commit(&self, inode: &Inode, durability: Durability) -> bool {
        let is_worthwhile = {
            // A commit that is awaited gains only from being folded into a queued one.
            let state = inode.state.lock();
            let can_fold = state.provisional_bytes().is_some();
            (durability == Durability::Queued || can_fold) && state.plan().has_small_replacement()
        };
        is_worthwhile && self.may_defer_changes(inode)
    }

    /// Returns the subqueue of a program's changes.
    pub fn subqueue_of(&self, caller: Caller) -> SubqueueId {
        SubqueueId(if self.context.writes_back() { caller.user } else { caller.thread })
    }

    /// Returns the subqueue for a change of `inode` by a program that has `own_subqueue`.
    pub(super) fn subqueue_for(&self, inode: &Inode, own_subqueue: SubqueueId) -> SubqueueId {
        let state = inode.state.lock();
        if state.is_being_created() && !self.context.writes_back() {
            state.subqueue()
        } else {
            own_subqueue
        }
    }

    /// Assigns a file's pending changes to the subqueue of a writer, which holds the write lock.
    pub fn assign_subqueue(&self, inode: &Inode, own_subqueue: SubqueueId) {
        let subqueue = self.subqueue_for(inode, own_subqueue);
        inode.state.lock().set_subqueue(subqueue);
    }

    /// Returns a namespace client for direct changes. Fails if the requester's subqueue has
    /// stopped.
    pub(super) fn tree_for(&self, requester: Requester) -> Result<Tree, Errno> {
        self.losses.admit_change(requester.subqueue)?;
        Ok(self.unadmitted_tree(requester))
    }

    /// Sends a removal directly. Unlike other changes, it outlives the losses of other processes.
    pub(super) async fn send_removal<T, F: Future<Output = Result<T, ClientError>>>(
        &self,
        requester: Requester,
        send: impl Fn(Tree) -> F,
    ) -> Result<T, Errno> {
        loop {
            self.losses.admit_removal(requester.subqueue, requester.process)?;
            match send(self.unadmitted_tree(requester)).await {
                // The removal was not applied, and the changes before it have left the queue.
                Err(ClientError::NotStored(_)) if self.context.writes_back() => {}
                outcome => return outcome.map_err(stale_errno),
            }
        }
    }

    /// Returns a namespace client for direct changes, even if the requester's subqueue has stopped.
    pub(super) fn unadmitted_tree(&self, requester: Requester) -> Tree {
        let tree = self
            .context
            .client
            .tree()
            .clone()
            .in_session(requester.session)
            .in_subqueue(requester.subqueue)
            .for_program(requester.program());
        match requester.operation {
            Some(operation) => tree.in_operation(operation),
            None => tree,
        }
    }

    /// Defers a removal, a rename or a change of attributes, and returns its predicted result.
    ///
    /// `inodes` are the changed inode, and then any replaced one. After `None`, the caller must
    /// send the change directly.
    pub(super) async fn defer(
        &self,
        change: Change<()>,
        inodes: Vec<Arc<Inode>>,
        requester: Requester,
    ) -> Option<ChangeResult> {
        let is_allowed = match &change {
            Change::DeleteFile(request) => self.may_defer_names(request.path.start),
            Change::RemoveDirectory(request) => self.may_defer_names(request.path.start),
            Change::MoveName(request) => self.may_defer_names(request.from.start),
            _ => inodes.iter().all(|inode| self.may_defer_changes(inode)),
        };
        // A commit that waits for a retry may still take effect, so its file cannot be predicted.
        if !is_allowed || inodes.iter().any(|inode| inode.has_unfinished_commit()) {
            return None;
        }

        let slot = self.context.queue.reserve(0).await;
        self.submit(slot, SubmittedChange::new(change, inodes, self.context.now()), requester)
    }

    /// Defers the creation of a directory. After `None`, the caller must send it directly.
    pub(super) async fn defer_directory(
        &self,
        parent: &Inode,
        request: MakeDirectory,
        requester: Requester,
    ) -> Option<DirectoryInfo> {
        if !self.may_defer_names(parent.id) {
            return None;
        }

        let reservation =
            self.space.reserve_deferred(parent, QuotaAmount { bytes: 0, files: 1 }).await?;
        let id = self.context.reserved_ids.take(&self.context.client).await.ok()?;
        let slot = self.context.queue.reserve(0).await;

        let change = Change::MakeDirectory { request, id: Some(id) };
        let submitted = SubmittedChange {
            reservation: Some(reservation),
            ..SubmittedChange::new(change, Vec::new(), self.context.now())
        };
        match self.submit(slot, submitted, requester)? {
            ChangeResult::MakeDirectory(directory) => Some(directory),
            _ => unreachable!("a prediction has the kind of its change"),
        }
    }

    /// Defers the commit of a file's pending changes. The caller holds its write lock.
    ///
    /// After `None`, the caller must commit them directly.
    pub(super) async fn defer_commit(&self, inode: &Arc<Inode>) -> Option<()> {
        let directory =
            self.names.load(self.names.live.first_name(inode.id)?.directory).await.ok()?;
        let bytes = inode.state.lock().plan().deferred_bytes();
        let amount = QuotaAmount { bytes, files: inode.is_local().into() };
        let reservation = self.space.reserve_deferred(&directory, amount).await?;
        let slot = self.context.queue.reserve(bytes).await;

        // Plan only now, because an earlier commit may have been confirmed or lost meanwhile.
        let change_time = inode.state.lock().recent_change_time(self.context.now());
        let mut state = inode.state.lock();
        if change_time.is_none() {
            state.edit().keep_later_mtime(self.context.now());
        }
        let DeferredCommit { commit, content } = state.plan().deferred_commit()?;
        let path = state.plan().committed_path().cloned();
        let requester = Requester {
            subqueue: state.subqueue(),
            process: state.pending().process,
            uid: None,
            session: state.pending().session(),
            operation: None,
        };
        let submitted = SubmittedChange {
            change: Change::Commit(Box::new(commit)),
            content: content.clone(),
            time: change_time.unwrap_or_else(|| self.context.now()),
            inodes: vec![Arc::clone(inode)],
            reservation: Some(reservation),
            program: Some(state.edit().writers().begin_commit(false)),
        };
        drop(state);

        let ChangeResult::Commit(committed) = self.submit(slot, submitted, requester)? else {
            unreachable!("a prediction has the kind of its change")
        };
        let creation_time = committed.file.changed;
        inode.state.lock().commits().handle_deferred_commit(committed, content, Instant::now());
        if let Some(path) = path {
            self.names.live.record_name((&path).into(), Some(inode), Some(creation_time));
        }
        Some(())
    }

    /// Queues a change if it is sure to succeed, and returns its predicted result.
    ///
    /// The caller must adopt that result before it awaits anything, or the observer may run first.
    fn submit(
        &self,
        slot: QueueSlot,
        submitted: SubmittedChange,
        requester: Requester,
    ) -> Option<ChangeResult> {
        let SubmittedChange { change, content, time, inodes, reservation, program } = submitted;
        let Requester { subqueue, process, session, operation, .. } = requester;
        let program = program.unwrap_or(requester.program());
        if self.context.is_stopping()
            || self
                .losses
                .check_subqueue(subqueue)
                .and(self.context.session.check(session))
                .is_err()
        {
            return None;
        }

        let observer = Box::new(QueueObserver {
            losses: Arc::downgrade(&self.losses),
            inodes: inodes.clone(),
            process,
            session,
            _reservation: reservation,
        });
        let cache = Arc::clone(&self.context.read_cache);
        let change = DeferredChange {
            subqueue,
            change,
            content,
            time,
            operation,
            session,
            program,
            cache,
            observer,
        };
        let result = self.context.queue.defer(slot, change)?;

        for inode in inodes {
            inode.state.lock().handle_queued();
        }
        Some(result)
    }

    /// Waits until the cluster knows the inode, revision and name that a file's upload refers to.
    pub(super) async fn wait_for_upload_target(&self, inode: &Inode) -> Result<(), ClientError> {
        let target = inode.state.lock().plan().charged_inode();
        let is_provisional = inode.state.lock().provisional_bytes().is_some();

        // The target of a new file is its directory, where a queued change may free its name.
        if is_provisional || (self.context.writes_back() && inode.is_local()) {
            self.context.wait_for_queued(target).await?;
        }
        Ok(())
    }

    /// Ends an `fsync` of `target` whose own part had `outcome`: waits for the user's subqueue.
    ///
    /// Fails if any of that user's changes were lost since the last `fsync`, or below `target`.
    pub async fn synchronise_subqueue(
        &self,
        subqueue: SubqueueId,
        target: InodeId,
        mut outcome: Result<(), Errno>,
    ) -> Result<(), Errno> {
        if self.context.writes_back() && outcome.is_ok() {
            outcome = self.context.queue.flush(subqueue).await.map_err(errno);

            // This stands in for syncfs(2), which Linux does not pass on.
            if outcome.is_ok() && target == self.names.live.root() {
                outcome = self.context.wait_for_all_queued().await;
            }
        }
        self.losses.report_to_sync(subqueue, target).and(outcome)
    }
}
