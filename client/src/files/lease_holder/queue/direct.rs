//! Sends the changes that are not deferred, behind the deferred ones that they must follow.
//!
//! The caller's own task sends a direct change, together with its subqueue's queued changes if it
//! can. If that batch does not decide the change, it is sent again alone. So a subqueue never waits
//! for a foreign delegation, or for a retry, on behalf of a direct change.
//!
//! A new name needs no storage node. So by default it does not wait for the uploads of other
//! programs that only use the same directory.

use super::ChangeQueue;
use super::batch::{RunningBatch, TrailingChange};
use super::wait::Predecessors;
use crate::files::connection::ClientContext;
use crate::files::error::{ClientError, ErrorKind, Subject};
use crate::files::holder_state::queue::{QueueItem, QueueState, entry_bytes};
use crate::files::holder_state::{ChangeDescription, TreeChange};
use crate::files::lease_holder::LeaseHolder;
use crate::files::tree::Tree;
use dfs_core::lease::delegation::{BATCH_BYTES_MAX, ChangeScope, DirectId, SubqueueId};
use dfs_core::lease::read_lease::LeaseCache;
use dfs_core::limit::REQUESTED_DIRECTORIES_MAX;
use dfs_core::model::EntryKind;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::InodeId;
use dfs_core::wire::Request;
use dfs_core::wire::metadata::{
    BatchedChange, CachedItem, Change, ChangeResult, CommitTarget, Expect, FileTarget, ListEntry,
    Once,
};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The place in a subqueue at which a direct change began, before any upload.
#[derive(Debug, Default)]
pub(crate) struct SubqueuePosition {
    subqueue: Option<SubqueueId>,
    earlier_changes: Predecessors,
}

impl ClientContext {
    /// Notes a subqueue's queued changes, so that a direct change fails if the subqueue stops
    /// meanwhile.
    pub(crate) fn enter_subqueue(&self, subqueue: Option<SubqueueId>) -> SubqueuePosition {
        let Some(holder) = &self.leader.holder else { return SubqueuePosition::default() };

        let state = holder.queue.state.lock();
        let is_in_subqueue = |item: &QueueItem| Some(item.subqueue) == subqueue;
        let earlier_changes =
            Predecessors::new(&state, is_in_subqueue, |_| state.subqueues.is_write_back());
        SubqueuePosition { subqueue, earlier_changes }
    }

    /// Waits until no deferred change of a file is queued.
    pub(crate) async fn wait_for_deferred(
        self: &Arc<Self>,
        file: InodeId,
    ) -> Result<(), ClientError> {
        let Some(queue) = self.change_queue() else { return Ok(()) };
        Box::pin(queue.settle(file)).await
    }

    /// Sends a change of names or inodes, and keeps this client's cache and queue consistent.
    pub(crate) async fn change<R>(
        self: &Arc<Self>,
        request: &Once<R>,
        position: &SubqueuePosition,
        subject: Subject<'_>,
    ) -> Result<<Once<R> as Request>::Reply, ClientError>
    where
        Once<R>: TreeChange,
    {
        let Some(queue) = self.change_queue() else {
            return self.leader.ask_change(request, subject).await;
        };

        let description = Box::new(request.describe());
        let mut direct = Box::new(DirectChange::begin(&queue, &description, position.subqueue));
        position.earlier_changes.check()?;

        let reply = if let Some(result) = Box::pin(direct.send_in_batch(subject)).await? {
            let reply = <Once<R>>::reply_from(result);
            reply.ok_or(ClientError::InvalidReply("it answers a different kind of change"))
        } else {
            Box::pin(direct.wait_for_all()).await?;
            direct.is_undecided = true;
            let reply = self.leader.ask_with_intent(request, &description, subject).await;
            direct.is_undecided =
                reply.as_ref().is_err_and(|error| error.kind() == ErrorKind::Unavailable);
            reply
        };

        // The changes that this one has passed still show their prediction of the directory.
        if let Some((directory, kind)) = new_name(&description).filter(|_| reply.is_ok()) {
            let time = description.key.time;
            queue.holder().with_queue(|state, _| state.overlay.count_name(directory, kind, time));
        }
        reply
    }

    fn change_queue(self: &Arc<Self>) -> Option<ChangeQueue> {
        let state = self.leader.holder.clone()?;
        Some(ChangeQueue { leases: LeaseHolder::new(Tree::new(Arc::clone(self)), state) })
    }
}

/// A running direct change. Nothing in its scope is deferred until it is dropped.
struct DirectChange<'c> {
    queue: &'c ChangeQueue,
    description: &'c ChangeDescription,
    id: DirectId,
    is_unbounded: bool,
    /// The directories whose delegation would let similar changes be deferred.
    directories: Vec<InodeId>,
    own_subqueue: Predecessors,
    /// The changes of other subqueues in this change's scope.
    overlapping: Predecessors,
    /// True while the cluster may still apply the change.
    is_undecided: bool,
}

impl<'c> DirectChange<'c> {
    fn begin(
        queue: &'c ChangeQueue,
        description: &'c ChangeDescription,
        subqueue: Option<SubqueueId>,
    ) -> DirectChange<'c> {
        queue.holder().with_queue(|state, now| {
            let mut cache = queue.holder().cache.lock();
            let scope = scope_of(description, state, &mut cache, now);
            let mut directories = leased_directories(&description.targets, &mut cache, now);

            directories.extend(next_removals(description, state, &cache));
            state.holder.handle_change(now);
            if scope.is_unbounded {
                state.holder.forget_directories();
                directories.clear();
            }

            let is_write_back = state.subqueues.is_write_back();
            let is_own = |item: &QueueItem| Some(item.subqueue) == subqueue;
            let may_pass = !is_write_back && !scope.is_unbounded && new_name(description).is_some();
            let uploading = state.subqueues.awaiting_upload().filter(|_| may_pass);
            let passed_subqueues: BTreeSet<_> = uploading.map(|item| item.subqueue).collect();
            let overlaps = |item: &QueueItem| match item.subqueue {
                _ if is_own(item) => false,
                other if passed_subqueues.contains(&other) => scope.conflicts_with(&item.scope),
                _ => scope.excludes(&item.scope),
            };
            let is_required =
                |item: &QueueItem| (is_write_back && is_own(item)) || scope.builds_on(&item.scope);

            DirectChange {
                queue,
                description,
                is_unbounded: scope.is_unbounded,
                directories,
                own_subqueue: Predecessors::new(state, is_own, is_required),
                overlapping: Predecessors::new(state, overlaps, is_required),
                is_undecided: false,
                id: state.subqueues.begin_direct(scope),
            }
        })
    }

    /// Sends the change in a batch if that has a use. Returns `None` if it must be sent alone.
    async fn send_in_batch(
        &mut self,
        subject: Subject<'_>,
    ) -> Result<Option<ChangeResult>, ClientError> {
        let ChangeDescription { key, targets, change, .. } = self.description;
        let Some(change) = change else { return Ok(None) };
        let bytes = entry_bytes(change);
        if bytes > BATCH_BYTES_MAX {
            return Ok(None);
        }

        self.queue.wait_for(&self.overlapping).await?;
        let batch = self.begin_batch(bytes).await?;
        self.own_subqueue.check()?;
        let Some(mut batch) = batch else { return Ok(None) };

        let change = BatchedChange { key: *key, fence: None, change: change.clone() };
        self.is_undecided = true;
        let mut result = match batch.exchange(Some(TrailingChange { change, targets })).await {
            Ok(result) => result,
            Err(error) if error.kind() == ErrorKind::Unavailable => return Err(error),
            Err(_) => return Ok(None),
        };
        self.is_undecided = false;

        match result.refusal {
            None => Ok(result.results.pop()),
            Some(Refusal::Delegated(_)) => Ok(None),
            Some(refusal) if refusal.is_retryable() => Ok(None),
            Some(refusal) => Err(ClientError::of_refusal(refusal, subject)),
        }
    }

    /// Waits until the subqueue's earlier changes are stored, or can share a batch with `bytes`
    /// more.
    async fn begin_batch(&self, bytes: usize) -> Result<Option<RunningBatch<'c>>, ClientError> {
        let queue = self.queue;
        let barrier = &self.own_subqueue.barrier;
        let take = |state: &mut QueueState, now| {
            let batch = state.subqueues.batch_before_direct(barrier, bytes, now)?;
            Some(RunningBatch::new(queue, state, Some(batch), &self.directories, now))
        };
        if let Some(batch) = queue.wait_or_take(barrier, take).await? {
            return Ok(Some(batch));
        }

        Ok(queue.holder().with_queue(|state, now| {
            let inherits = matches!(self.description.change, Some(Change::MakeDirectory { .. }))
                && self.directories.iter().any(|id| state.holder.directory(*id).is_some());
            let extends = state.holder.request(&self.directories, now).is_some();

            (inherits || extends)
                .then(|| RunningBatch::new(queue, state, None, &self.directories, now))
        }))
    }

    /// Waits until the change can be sent alone.
    async fn wait_for_all(&self) -> Result<(), ClientError> {
        self.queue.wait_for(&self.own_subqueue).await?;
        self.queue.wait_for(&self.overlapping).await
    }
}

impl Drop for DirectChange<'_> {
    fn drop(&mut self) {
        self.queue.holder().with_queue(|state, now| {
            state.subqueues.end_direct(self.id, self.is_undecided, now);
            if self.is_unbounded {
                state.holder.forget_directories();
            }
        });
        self.queue.shared().progress.notify_waiters();
    }
}

/// Returns the directory and the kind of entry if a change does nothing but add a name.
fn new_name(description: &ChangeDescription) -> Option<(InodeId, EntryKind)> {
    let (path, kind) = match description.change.as_ref()? {
        Change::MakeDirectory { request, .. } if request.is_exclusive => {
            (&request.path, EntryKind::Directory)
        }
        Change::Commit(commit) if commit.expect == Expect::Absent => match &commit.target {
            CommitTarget::Path(path, _) => (path, EntryKind::File),
            _ => return None,
        },
        _ => return None,
    };
    (!path.name.as_bytes().contains(&b'/')).then_some((path.start, kind))
}

/// Returns the names and inodes that a direct change may touch.
fn scope_of(
    description: &ChangeDescription,
    state: &QueueState,
    cache: &mut LeaseCache,
    now: Duration,
) -> ChangeScope {
    let removes_directory = matches!(description.change, Some(Change::RemoveDirectory(_)));
    let mut scope = ChangeScope::default();

    for (index, target) in description.targets.iter().enumerate() {
        let path = match target {
            FileTarget::Path(path) => path,
            FileTarget::Inode(id) => {
                scope.subjects.insert(CachedItem::Inode(*id));
                continue;
            }
            FileTarget::Revision(_) => continue,
        };

        let own_state = state.overlay.look_up(path.start, &path.name);
        let known_state = own_state.or_else(|| cache.peek(path.start, &path.name, now));
        let entry = known_state.and_then(|found| found.entry);
        scope.parents.insert(path.start);
        scope.subjects.insert(CachedItem::Name(path.start, (&path.name).into()));
        scope.subjects.extend(entry.as_ref().map(|entry| CachedItem::Inode(entry.inode())));

        let may_move_directory =
            index < description.moved_count && !matches!(entry, Some(ListEntry::File(_)));
        scope.is_unbounded |= may_move_directory
            || (removes_directory && entry.is_none())
            || path.name.as_bytes().contains(&b'/');
    }
    scope
}

/// Returns the directories that a recursive removal will empty next, to ask for them in advance.
///
/// Such a removal shows in an unlink that follows the `rmdir` of its directory's sibling.
fn next_removals(
    description: &ChangeDescription,
    state: &mut QueueState,
    cache: &LeaseCache,
) -> Vec<InodeId> {
    let Some(parent) = state.parent_of_removed.take() else { return Vec::new() };
    let Some(Change::DeleteFile(request)) = &description.change else { return Vec::new() };
    if cache.leased_subdirectories(parent).all(|id| id != request.path.start) {
        return Vec::new();
    }

    let is_missing =
        |id: &InodeId| state.holder.directory(*id).is_none() && !state.overlay.contains(*id);
    let siblings = cache.leased_subdirectories(parent).filter(is_missing);
    siblings.take(REQUESTED_DIRECTORIES_MAX - 1).collect()
}

/// Returns the directories of `targets` that have a lease, without which nothing is predicted.
fn leased_directories(
    targets: &[FileTarget],
    cache: &mut LeaseCache,
    now: Duration,
) -> Vec<InodeId> {
    let directory_of = |target: &FileTarget| match target {
        FileTarget::Path(path) => cache.has_lease(path.start).then_some(path.start),
        FileTarget::Inode(id) => match cache.find(*id, now).ok()?.entry? {
            ListEntry::Directory(_) => Some(*id),
            ListEntry::File(_) => cache.directory_of(*id),
        },
        FileTarget::Revision(_) => None,
    };
    targets.iter().filter_map(directory_of).collect()
}
