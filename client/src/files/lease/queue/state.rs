//! Joins the delegation, the subqueues and the overlay, and adds a deferred change to all three.

use super::wait::LossReport;
use super::{ChangeObserver, DeferredChange};
use crate::files::context::ClientContext;
use crate::files::download::ReadCache;
use crate::files::upload::StagedUpload;
use crate::files::writer::CommitTries;
use bytes::Bytes;
use dfs_core::delegation::{
    BATCH_BYTES_MAX, ChangeNumber, ChangeScope, DelegationHolder, KnownTree, Overlay, Prediction,
    QueuedChange, Subqueues, fold,
};
use dfs_core::encoding;
use dfs_core::id::{DelegationId, InodeId, OperationId, RequestId, SessionId};
use dfs_core::name::FileName;
use dfs_core::read_lease::LeaseCache;
use dfs_core::time::FileTime;
use dfs_core::wire::metadata::{
    CachedItem, Change, ChangeResult, DelegatedDirectory, DelegationMode, Expect, FileOwner,
    FoundEntry,
};
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;

/// Maximum number of changes that are folded into one.
const FOLDED_CHANGES_MAX: usize = 16;
/// Estimated size of a change's key, fence and small upload in a log entry, in bytes.
const CHANGE_OVERHEAD_BYTES: usize = 512;

pub(super) type QueueItem = QueuedChange<PendingChange>;

pub(super) struct QueueState {
    pub holder: DelegationHolder,
    /// When the latest delegation arrived, by this machine's clock.
    pub delegated_at: FileTime,
    pub subqueues: Subqueues<PendingChange>,
    pub overlay: Overlay,
    /// A delegated directory in which concurrent changes have just prevented a prediction.
    pub contended_directory: Option<InodeId>,
    /// The parent of the directory that the last deferred change has removed, if it was an `rmdir`.
    pub parent_of_removed: Option<InodeId>,
    /// Uploads that no commit will use, for the worker to abort.
    pub obsolete_uploads: Vec<StagedUpload>,
}

/// The data with which a deferred change is sent, retried and reported.
pub(super) struct PendingChange {
    pub change: Change<()>,
    pub content: Bytes,
    pub upload: StagedUpload,
    /// True once a commit has found its upload unusable.
    pub has_lost_upload: bool,
    pub cache: Arc<ReadCache>,
    /// The cached items to declare.
    pub items: Vec<CachedItem>,
    pub time: FileTime,
    pub operation: OperationId,
    pub session: Option<SessionId>,
    pub tries: CommitTries,
    pub failures: u32,
    /// The time spent on failures that are retried only for a while.
    pub failed_for: Duration,
    pub observers: Vec<Box<dyn ChangeObserver>>,
    pub loss: LossReport,
    _slot: OwnedSemaphorePermit,
}

/// The decision to defer a change.
pub(super) struct ChangeAdmission {
    delegation: DelegationId,
    prediction: Prediction,
    scope: ChangeScope,
}

/// Estimates a change's size in a log entry, in bytes.
pub(super) fn entry_bytes<U: Serialize>(change: &Change<U>) -> usize {
    encoding::size(change) + CHANGE_OVERHEAD_BYTES
}

impl QueueState {
    pub fn new() -> QueueState {
        QueueState {
            holder: DelegationHolder::default(),
            delegated_at: FileTime::default(),
            subqueues: Subqueues::new(DelegationMode::NewFiles),
            overlay: Overlay::default(),
            contended_directory: None,
            parent_of_removed: None,
            obsolete_uploads: Vec::new(),
        }
    }

    /// Decides whether a change can be deferred.
    pub fn admit(
        &mut self,
        cache: &mut LeaseCache,
        offer: &DeferredChange,
        now: Duration,
    ) -> Option<ChangeAdmission> {
        let delegation = self.holder.active()?;

        // The cluster would raise this ctime to the time of the grant, after programs have seen it.
        if offer.time < self.delegated_at {
            return None;
        }

        // The recall of the new directory would not wait for the kernel's loan under the old one.
        let moves_lent_file = matches!(&offer.change, Change::MoveName(request)
            if request.from.start != request.to.start && cache.is_lent(request.from.start, now));
        if moves_lent_file || entry_bytes(&offer.change) > BATCH_BYTES_MAX {
            return None;
        }

        let mut tree = LeasedTree { cache, holder: &self.holder, now, missing_directory: None };
        let Some(prediction) = self.overlay.predict(&mut tree, &offer.change, offer.time) else {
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

        if !self.subqueues.admits(offer.subqueue, &scope, now) {
            let busy = scope.parents.iter().copied().find(|id| self.subqueues.has_direct_in(*id));
            self.contended_directory = busy.or(self.contended_directory);
            return None;
        }
        Some(ChangeAdmission { delegation, prediction, scope })
    }

    /// Queues an admitted change, and returns its predicted result.
    pub fn add(
        &mut self,
        client: &ClientContext,
        offer: DeferredChange,
        admission: ChangeAdmission,
        slot: OwnedSemaphorePermit,
        now: Duration,
    ) -> ChangeResult {
        let ChangeAdmission { delegation, prediction, scope } = admission;
        let subqueue = offer.subqueue;
        let is_lock = offer.is_exclusive && !self.subqueues.is_write_back();
        let has_content = !offer.content.is_empty();
        let payload = PendingChange::new(client, offer, &prediction, slot);
        let bytes = entry_bytes(&payload.change);
        let item = QueuedChange { subqueue, scope, delegation, is_lock, bytes, payload };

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
            earlier.content = later.content;
            earlier._slot = later._slot;
            self.obsolete_uploads.extend(earlier.take_upload());
        }
    }
}

impl PendingChange {
    fn new(
        client: &ClientContext,
        offer: DeferredChange,
        prediction: &Prediction,
        slot: OwnedSemaphorePermit,
    ) -> PendingChange {
        // The prediction has checked the revision, which may be provisional.
        let mut change = offer.change;
        if let Change::Commit(commit) = &mut change
            && matches!(commit.expect, Expect::Revision(_))
        {
            commit.expect = Expect::Any;
        }

        let new_directory = prediction.inherited.map(|directory| directory.inode);
        let lease = new_directory.or(prediction.removed_directory).map(CachedItem::Lease);

        PendingChange {
            change,
            content: offer.content,
            upload: StagedUpload::default(),
            has_lost_upload: false,
            cache: offer.cache,
            items: prediction.items().chain(lease).collect(),
            time: prediction.time,
            operation: offer.operation.unwrap_or_else(|| client.new_operation()),
            session: offer.session,
            tries: CommitTries::new(RequestId(client.world.entropy.wide_number())),
            failures: 0,
            failed_for: Duration::ZERO,
            observers: vec![offer.observer],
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
