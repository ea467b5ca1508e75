//! Estimates the free space, so that a write itself fails rather than a later `close`.

mod allocation;

use super::known_space::KnownSpace;
use crate::context::Context;
use crate::error::{WriteBackError, errno};
use crate::inode::Inode;
use crate::interface::SpaceUse;
use crate::limit::{CACHE_TIME, SPACE_WAIT_MAX};
use crate::names::Names;
use crate::state::{
    Allocations, CreationRun, SpaceEstimate, SpaceLedger, SpaceReservation, is_scarce,
};
use dfs_client::{ClientError, ErrorKind, FileTarget, InodeId, Right};
use dfs_core::model::refusal::Refusal;
use dfs_core::wire::metadata;
use dfs_core::wire::metadata::{QuotaAmount, QuotaKind};
use parking_lot::Mutex;
use rustix::io::Errno;
use std::sync::Arc;
use tokio::time::Instant;

/// What the mount knows about the free space in the cluster and in its quotas.
pub struct Space {
    context: Arc<Context>,
    names: Arc<Names>,
    known_space: Mutex<KnownSpace>,
    /// The space that pending and deferred changes have reserved.
    pub(super) ledger: Arc<SpaceLedger>,
    pub(super) allocations: Mutex<Allocations>,
    /// Held while an allocation is compared with the others, so that two do not refuse each other.
    allocation_turn: tokio::sync::Mutex<()>,
}

impl Space {
    pub fn new(context: &Arc<Context>, names: &Arc<Names>) -> Arc<Space> {
        Arc::new(Space {
            context: Arc::clone(context),
            names: Arc::clone(names),
            known_space: Mutex::default(),
            ledger: Arc::default(),
            allocations: Mutex::default(),
            allocation_turn: ().into(),
        })
    }

    /// Returns the size of the nearest quota above an inode, or else of the cluster.
    pub async fn space(&self, inode: &Inode) -> Result<SpaceUse, Errno> {
        let space =
            self.context.client.tree().space(self.space_target(inode)).await.map_err(errno)?;
        self.known_space.lock().handle_statistics(&space);

        let metadata::Space { total_bytes, free_bytes, files, free_files, .. } = space;
        Ok(SpaceUse { total_bytes, free_bytes, files, free_files })
    }

    /// Refreshes a file's estimate of the free space. Leased files share that of their directory.
    ///
    /// Any other file needs its own request, which also finds a withdrawn right.
    pub(super) async fn update_file_space(&self, inode: &Inode) -> Result<(), Errno> {
        let Some(directory) = self.leased_writable_parent(inode) else {
            return self.update_space(inode).await;
        };

        let last_recall = self.context.leases.last_recall();
        if !directory.state.lock().space().can_share_estimate(last_recall, Instant::now()) {
            self.update_directory_space(&directory).await?;
        }

        if let Some(estimate) = directory.space_estimate() {
            inode.adopt_estimate(estimate);
        }
        Ok(())
    }

    /// Returns a file's directory, if a lease shows that the user may write the file there.
    fn leased_writable_parent(&self, inode: &Inode) -> Option<Arc<Inode>> {
        let name = self.names.live.first_name(inode.id)?;
        let reply = self.context.leases.cached_name(name.directory, &name.path().ok()?.name)?;

        let has_name =
            reply.entry.map_or(inode.is_local(), |entry| entry.inode() == inode.cluster_id());
        self.names.live.get(name.directory).filter(|_| has_name && reply.rights.has(Right::Write))
    }

    /// Prefetches a directory's free space if the current lookup probably precedes a creation.
    pub async fn prepare_creation(&self, directory: &Inode, run: CreationRun) {
        let now = Instant::now();
        let follows_creation = matches!(run, CreationRun::Created(time) if now < time + CACHE_TIME);

        if follows_creation && Box::pin(self.update_directory_space(directory)).await.is_ok() {
            directory.state.lock().edit().expect_creation();
        }
    }

    /// Returns the free space for new files in a directory. It can be a second old.
    pub(super) async fn space_in(&self, directory: &Inode) -> Result<Option<SpaceEstimate>, Errno> {
        if !directory.state.lock().space().has_fresh_estimate(Instant::now()) {
            self.update_directory_space(directory).await?;
        }
        Ok(directory.space_estimate())
    }

    /// Refreshes a directory's estimate. Delegated directories under the same quotas share one.
    async fn update_directory_space(&self, directory: &Inode) -> Result<(), Errno> {
        let Some(ancestor) = self.context.queue.nearest_marked(directory.id) else {
            return self.update_space(directory).await;
        };

        let shared_estimate = self.known_space.lock().estimate_below(ancestor);
        if let Some(estimate) = shared_estimate
            && estimate.can_be_shared(self.context.leases.last_recall(), Instant::now())
        {
            directory.adopt_estimate(estimate);
            return Ok(());
        }

        self.update_space(directory).await?;
        if let Some(estimate) = directory.space_estimate() {
            self.known_space.lock().share_estimate(ancestor, estimate, Instant::now());
        }
        Ok(())
    }

    /// Reserves space for a deferred change in a directory. Returns `None` if space is scarce.
    pub(super) async fn reserve_deferred(
        &self,
        directory: &Inode,
        amount: QuotaAmount,
    ) -> Option<SpaceReservation> {
        // Do not rely on an estimate from before a recall, which may be due to a new quota.
        directory.state.lock().edit().expire_estimate_before(self.context.leases.last_recall());
        let estimate = self.space_in(directory).await.ok()??;

        let known_space = self.known_space.lock();
        if known_space.were_nodes_full() || known_space.is_metadata_full(Instant::now()) {
            return None;
        }
        self.ledger.reserve_ample(amount, estimate)
    }

    /// Refreshes the estimate of the free space in the quotas above an inode.
    ///
    /// Without a reply, the space counts as unlimited, so that writes continue during an outage.
    pub(super) async fn update_space(&self, inode: &Inode) -> Result<(), Errno> {
        // Note the total of ended reservations before the request. The reply accounts for at least
        // these.
        let settled = self.ledger.settled();
        let free = match self
            .context
            .world
            .scope
            .timeout(SPACE_WAIT_MAX, Box::pin(self.request_free_quota(inode)))
            .await
        {
            Ok(Ok(free)) => free,
            Ok(Err(error)) if error.kind() == ErrorKind::Denied => return Err(Errno::ACCESS),
            Ok(Err(_)) | Err(_) => SpaceEstimate::UNLIMITED,
        };

        inode.adopt_estimate(SpaceEstimate::new(free, settled, Instant::now()));
        Ok(())
    }

    /// Requests the bytes and files that still fit into the quotas above an inode.
    async fn request_free_quota(&self, inode: &Inode) -> Result<QuotaAmount, ClientError> {
        let space = self.request_space(inode).await?;
        self.known_space.lock().handle_nodes_checked(space.are_nodes_full);

        let free =
            QuotaAmount { bytes: space.free_bytes, files: space.free_files.unwrap_or(u64::MAX) };
        if !is_scarce(free) {
            return Ok(free);
        }

        // Ask for the quotas themselves, because the free space also drops while storage nodes are
        // offline. This needs the right `list`.
        let target = FileTarget::Inode(self.space_target(inode));
        let Ok(usage) = self.context.client.tree().usage(target).await else {
            return Ok(free);
        };

        let free_amount = |kind| {
            usage.quotas.iter().filter_map(|quota| quota.remaining(kind)).min().unwrap_or(u64::MAX)
        };
        Ok(QuotaAmount {
            bytes: free_amount(QuotaKind::Bytes),
            files: free_amount(QuotaKind::Files),
        })
    }

    /// Returns true if the cluster was full at the last check, and still is.
    ///
    /// This sends no request unless the storage nodes were full.
    pub(super) async fn lacks_space(&self, inode: &Inode) -> bool {
        let is_metadata_full = self.known_space.lock().is_metadata_full(Instant::now());
        is_metadata_full || self.is_still_full(inode).await
    }

    /// Asks the cluster whether the storage nodes are full, but only if they were at the last
    /// check.
    async fn is_still_full(&self, inode: &Inode) -> bool {
        let was_full = self.known_space.lock().were_nodes_full();
        was_full && self.is_full(inode).await
    }

    /// Runs an upload, but fails with `ENOSPC` if the storage nodes are full.
    ///
    /// An upload keeps waiting for storage nodes that are merely offline, or full of deleted files.
    pub(super) async fn unless_full<T>(
        &self,
        inode: &Inode,
        upload: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, WriteBackError> {
        const FULL: WriteBackError = WriteBackError::Temporary(Errno::NOSPC);
        if self.is_still_full(inode).await {
            return Err(FULL);
        }

        let outcome = upload.await;
        self.known_space.lock().handle_upload(&outcome, Instant::now());

        // These errors can mean either full or offline nodes, so ask the cluster which it is.
        let lacks_nodes = matches!(
            outcome,
            Err(ClientError::TooFewNodes { .. }
                | ClientError::TooFewDomains(_)
                | ClientError::Refused(
                    Refusal::DisksFull { .. } | Refusal::DisksFullWithSnapshots { .. }
                )
                | ClientError::ChunkUnwritable { .. })
        );
        if lacks_nodes && self.is_full(inode).await { Err(FULL) } else { Ok(outcome?) }
    }

    /// Asks whether the storage nodes are full, and caches the result. An error counts as no.
    async fn is_full(&self, inode: &Inode) -> bool {
        let is_full =
            Box::pin(self.request_space(inode)).await.is_ok_and(|space| space.are_nodes_full);
        self.known_space.lock().handle_nodes_checked(is_full);
        is_full
    }

    /// Requests the space for a write. This does not wait until a new leader knows all nodes.
    async fn request_space(&self, inode: &Inode) -> Result<metadata::Space, ClientError> {
        self.context.client.tree().space_for_write(self.space_target(inode)).await
    }

    /// Returns the id under which an inode's space is requested.
    ///
    /// For an inode in a snapshot, falls back to the mounted directory, and then to the cluster's
    /// root.
    fn space_target(&self, inode: &Inode) -> InodeId {
        let charged_id = inode.state.lock().plan().charged_inode();
        let candidates = [self.context.queue.stored_ancestor(charged_id), self.names.live.root()];
        candidates.into_iter().find(|id| !id.is_in_snapshots()).unwrap_or(InodeId::ROOT)
    }
}
