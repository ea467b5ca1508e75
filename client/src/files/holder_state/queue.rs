//! Joins the delegation, the subqueues and the overlay, and adds a deferred change to all three.

use crate::files::commit::{CommitTries, ContentCache, StagedUpload};
use crate::files::error::ClientError;
use bytes::Bytes;
use dfs_core::format::encoding;
use dfs_core::lease::delegation::{
    BATCH_BYTES_MAX, ChangeNumber, ChangeScope, Confirmation, DelegationHolder, KnownTree, Overlay,
    Prediction, QueueCapacity, QueuedChange, SubqueueId, Subqueues, fold,
};
use dfs_core::lease::read_lease::LeaseCache;
use dfs_core::limit::DEFERRED_BYTES_MAX;
use dfs_core::types::id::{DelegationId, InodeId, OperationId, RequestId, SessionId};
use dfs_core::types::name::FileName;
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{
    CachedItem, Change, ChangeResult, DelegatedDirectory, DelegationMode, Expect, FileOwner,
    FoundEntry, Program, Recalls,
};
use dfs_transport::lock::Mutex;
use dfs_transport::world::World;
use serde::Serialize;
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// Maximum number of changes that are folded into one.
const FOLDED_CHANGES_MAX: usize = 16;
/// Estimated size of a change's key, fence and small upload in a log entry, in bytes.
const CHANGE_OVERHEAD_BYTES: usize = 512;

/// A change that is submitted to [`ChangeQueue::defer`](crate::ChangeQueue::defer).
pub struct DeferredChange {
    /// The subqueue, whose earlier changes are stored first.
    pub subqueue: SubqueueId,
    /// The change.
    pub change: Change<()>,
    /// The whole content of a commit. Empty if that only finishes its file, and for other changes.
    pub content: Bytes,
    /// The time of the change, which becomes the ctime.
    pub time: FileTime,
    /// The operation under which the trash records the change. By default it is a new one.
    pub operation: Option<OperationId>,
    /// The session on whose locks the change depends.
    pub session: Option<SessionId>,
    /// The program that has caused the change.
    pub program: Program,
    /// Keeps the content for reads after the change is stored.
    pub cache: Arc<dyn ContentCache>,
    /// Receives the change's outcome.
    pub observer: Box<dyn ChangeObserver>,
}

/// Receives the outcome of a deferred change, before any wait for that change ends.
pub trait ChangeObserver: Send + Sync {
    /// The change is durable. If it is part of a commit, `confirmation` has the stored revision.
    fn confirmed(self: Box<Self>, confirmation: Option<&Confirmation>);

    /// The change was dropped. Changes that were folded into one get the same `change`.
    fn lost(self: Box<Self>, change: &LostChange);
}

/// A deferred change that could not be stored.
#[derive(Clone, Debug)]
pub struct LostChange {
    /// Its subqueue.
    pub subqueue: SubqueueId,
    /// The change.
    pub change: Change<()>,
    /// The content of a commit.
    pub content: Bytes,
    /// Why this change, or an earlier one that it depends on, has failed.
    pub cause: Arc<ClientError>,
}

/// The part of a holder's state that belongs to its queue.
pub(crate) struct SharedQueue {
    pub state: Mutex<QueueState>,
    pub free_bytes: Arc<Semaphore>,
    /// Wakes the worker.
    pub work: Notify,
    /// Wakes those who wait for an upload, a batch or a direct change to end.
    pub progress: Notify,
}

impl fmt::Debug for SharedQueue {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("SharedQueue").finish_non_exhaustive()
    }
}

impl SharedQueue {
    pub(crate) fn new() -> SharedQueue {
        SharedQueue {
            state: Mutex::new(QueueState::new()),
            free_bytes: Arc::new(Semaphore::new(DEFERRED_BYTES_MAX as usize)),
            work: Notify::new(),
            progress: Notify::new(),
        }
    }

    pub(crate) fn read_overlay<T>(&self, read: impl FnOnce(&Overlay) -> T) -> T {
        read(&self.state.lock().overlay)
    }

    pub(crate) fn handle_recalls(&self, recalls: &Recalls) {
        self.state.lock().holder.handle_recalls(recalls);
        self.work.notify_one();
    }

    pub(crate) fn notify_all(&self) {
        self.progress.notify_waiters();
        self.work.notify_one();
    }
}

/// Receives the cause if a deferred change is lost.
pub(crate) type LossReport = Arc<OnceLock<Arc<ClientError>>>;

pub(crate) type QueueItem = QueuedChange<PendingChange>;

pub(crate) struct QueueState {
    pub holder: DelegationHolder,
    /// When the latest delegation arrived, by this machine's clock.
    pub delegated_at: FileTime,
    pub subqueues: Subqueues<PendingChange>,
    pub capacity: QueueCapacity,
    pub overlay: Overlay,
    /// A delegated directory in which concurrent changes have just prevented a prediction.
    pub contended_directory: Option<InodeId>,
    /// The parent of the directory that the last deferred change has removed, if it was an `rmdir`.
    pub parent_of_removed: Option<InodeId>,
    /// Uploads that no commit will use, for the worker to abort.
    pub obsolete_uploads: Vec<StagedUpload>,
}

/// The data with which a deferred change is sent, retried and reported.
pub(crate) struct PendingChange {
    pub change: Change<()>,
    pub content: Bytes,
    pub upload: StagedUpload,
    /// True once a commit has found its upload unusable.
    pub has_lost_upload: bool,
    pub cache: Arc<dyn ContentCache>,
    /// The cached items to announce.
    pub items: Vec<CachedItem>,
    pub time: FileTime,
    pub operation: OperationId,
    pub session: Option<SessionId>,
    pub program: Program,
    pub tries: CommitTries,
    pub failures: u32,
    /// The time spent on failures that are retried only for a while.
    pub failed_for: Duration,
    pub observers: Vec<Box<dyn ChangeObserver>>,
    pub loss: LossReport,
    _slot: OwnedSemaphorePermit,
}

/// The decision to defer a change.
pub(crate) struct ChangeAdmission {
    delegation: DelegationId,
    prediction: Prediction,
    scope: ChangeScope,
}

/// Estimates a change's size in a log entry, in bytes.
pub(crate) fn entry_bytes<U: Serialize>(change: &Change<U>) -> usize {
    encoding::size(change) + CHANGE_OVERHEAD_BYTES
}

impl QueueState {
    pub fn new() -> QueueState {
        QueueState {
            holder: DelegationHolder::default(),
            delegated_at: FileTime::default(),
            subqueues: Subqueues::new(DelegationMode::NewFiles),
            capacity: QueueCapacity::default(),
            overlay: Overlay::default(),
            contended_directory: None,
            parent_of_removed: None,
            obsolete_uploads: Vec::new(),
        }
    }

    /// Returns true if the link would soon carry `bytes` of content behind the queued uploads.
    pub fn has_capacity(&self, bytes: u64, now: Duration) -> bool {
        let queued = self.subqueues.awaiting_upload().map(|item| item.payload.content.len() as u64);
        bytes == 0 || self.capacity.holds(queued.chain([bytes]), now)
    }

    /// Decides whether a change can be deferred.
    pub fn admit(
        &mut self,
        cache: &mut LeaseCache,
        submitted: &DeferredChange,
        now: Duration,
    ) -> Option<ChangeAdmission> {
        let delegation = self.holder.active()?;

        // The cluster would raise this ctime to the time of the grant, after programs have seen it.
        if submitted.time < self.delegated_at {
            return None;
        }

        // The recall of the new directory would not wait for the kernel lease under the old one.
        let moves_cached_file = matches!(&submitted.change, Change::MoveName(request)
            if request.from.start != request.to.start && cache.is_cached_by_kernel(request.from.start, now));
        if moves_cached_file || entry_bytes(&submitted.change) > BATCH_BYTES_MAX {
            return None;
        }

        let mut tree = LeasedTree { cache, holder: &self.holder, now, missing_directory: None };
        let Some(prediction) = self.overlay.predict(&mut tree, &submitted.change, submitted.time)
        else {
            self.contended_directory = tree.missing_directory.or(self.contended_directory);
            return None;
        };

        // A direct change may know a file only by its name, and finds this one by the directory.
        let mut scope = ChangeScope::of(&prediction);
        if scope.parents.is_empty()
            && let Some(&CachedItem::Inode(id)) = scope.subjects.first()
            && self.holder.directory(id).is_none()
        {
            scope.parents.insert(self.overlay.parent_of(id).or_else(|| tree.directory_of(id))?);
        }

        if !self.subqueues.admits(submitted.subqueue, &scope, now) {
            let busy = scope.parents.iter().copied().find(|id| self.subqueues.has_direct_in(*id));
            self.contended_directory = busy.or(self.contended_directory);
            return None;
        }
        Some(ChangeAdmission { delegation, prediction, scope })
    }

    /// Queues an admitted change, and returns its predicted result.
    pub fn add(
        &mut self,
        world: &World,
        submitted: DeferredChange,
        admission: ChangeAdmission,
        slot: OwnedSemaphorePermit,
        now: Duration,
    ) -> ChangeResult {
        let ChangeAdmission { delegation, prediction, scope } = admission;
        let subqueue = submitted.subqueue;
        let has_content = !submitted.content.is_empty();
        let payload = PendingChange::new(world, submitted, &prediction, slot);
        let bytes = entry_bytes(&payload.change);
        let item = QueuedChange { subqueue, scope, delegation, bytes, payload };

        let number = if let Some((number, change)) = self.plan_fold(&item, &prediction) {
            self.fold_into(number, change, item.payload);
            self.overlay.fold(number, &prediction);
            number
        } else {
            let number = self.subqueues.push(item, now);
            self.overlay.add(number, &prediction);
            number
        };
        if prediction.revision().is_some() {
            self.subqueues.reset_upload(number, has_content);
        }

        self.holder.handle_change(now);
        if let Some(directory) = prediction.inherited {
            self.holder.add_directory(directory);
        }
        if let Some(directory) = prediction.removed_directory {
            self.holder.remove_directory(directory);
        }
        self.parent_of_removed =
            prediction.removed_directory.and_then(|id| self.overlay.parent_of(id));
        prediction.result
    }

    /// Returns the queued change that can absorb `later`, and the change that replaces both.
    fn plan_fold(
        &mut self,
        later: &QueueItem,
        prediction: &Prediction,
    ) -> Option<(ChangeNumber, Change<()>)> {
        let number = self.subqueues.foldable(later.subqueue)?;
        let earlier = &self.subqueues.get_mut(number)?.payload;

        // One request can depend on only one session.
        let sessions = earlier.session.zip(later.payload.session);
        if sessions.is_some_and(|(first, second)| first != second)
            || earlier.observers.len() >= FOLDED_CHANGES_MAX
        {
            return None;
        }
        Some((number, fold(&earlier.change, &later.payload.change, prediction)?))
    }

    fn fold_into(&mut self, number: ChangeNumber, change: Change<()>, later: PendingChange) {
        let item = self.subqueues.get_mut(number).expect("a foldable change is queued");
        item.bytes = entry_bytes(&change);

        let earlier = &mut item.payload;
        earlier.change = change;
        earlier.time = later.time;
        earlier.session = earlier.session.or(later.session);
        earlier.observers.extend(later.observers);
        if matches!(later.change, Change::Commit(_)) {
            earlier.program = later.program;
        }

        if matches!(&later.change, Change::Commit(commit) if !commit.only_finishes()) {
            earlier.content = later.content;
            earlier._slot = later._slot;
            self.obsolete_uploads.extend(earlier.take_upload());
        }
    }
}

impl PendingChange {
    fn new(
        world: &World,
        submitted: DeferredChange,
        prediction: &Prediction,
        slot: OwnedSemaphorePermit,
    ) -> PendingChange {
        // The prediction has checked the revision, which may be provisional.
        let mut change = submitted.change;
        if let Change::Commit(commit) = &mut change
            && matches!(commit.expect, Expect::Revision(_))
        {
            commit.expect = Expect::Any;
        }

        let new_directory = prediction.inherited.map(|directory| directory.inode);
        let lease = new_directory.or(prediction.removed_directory).map(CachedItem::Lease);

        PendingChange {
            change,
            content: submitted.content,
            upload: StagedUpload::default(),
            has_lost_upload: false,
            cache: submitted.cache,
            items: prediction.items().chain(lease).collect(),
            time: prediction.time,
            operation: submitted.operation.unwrap_or_else(|| OperationId(world.entropy.number())),
            session: submitted.session,
            program: submitted.program,
            tries: CommitTries::new(RequestId(world.entropy.wide_number())),
            failures: 0,
            failed_for: Duration::ZERO,
            observers: vec![submitted.observer],
            loss: LossReport::default(),
            _slot: slot,
        }
    }

    /// Removes the upload, if there is one.
    pub fn take_upload(&mut self) -> Option<StagedUpload> {
        (self.upload.size() > 0).then(|| std::mem::take(&mut self.upload))
    }
}

/// The metadata from which changes are predicted.
struct LeasedTree<'t> {
    cache: &'t mut LeaseCache,
    holder: &'t DelegationHolder,
    now: Duration,
    /// A delegated directory whose attributes were needed, but are not cached under its lease.
    missing_directory: Option<InodeId>,
}

impl KnownTree for LeasedTree<'_> {
    fn find(&mut self, id: InodeId) -> Option<FoundEntry> {
        let entry = self.cache.find(id, self.now).ok();
        if entry.is_none() && self.delegated(id).is_some() && self.cache.has_lease(id) {
            self.missing_directory = Some(id);
        }
        entry
    }

    fn look_up(&mut self, directory: InodeId, name: &FileName) -> Option<FoundEntry> {
        self.cache.peek(directory, name, self.now)
    }

    fn directory_of(&mut self, file: InodeId) -> Option<InodeId> {
        self.cache.directory_of(file)
    }

    fn delegated(&self, directory: InodeId) -> Option<DelegatedDirectory> {
        self.holder.directory(directory)
    }

    fn default_owner(&self) -> Option<FileOwner> {
        self.holder.default_owner()
    }
}
