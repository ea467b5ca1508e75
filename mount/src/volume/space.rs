//! Finds out whether the cluster is full, so that writes fail instead of waiting.

use super::Volume;
use crate::error::{StoreError, errno};
use crate::inode::Inode;
use crate::interface::SpaceUse;
use crate::limit::{METADATA_FULL_TIME, SPACE_CHECK_INTERVAL};
use dfs_client::ClientError;
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{Space, UploadTarget};
use rustix::io::Errno;
use tokio::time::{Instant, sleep};

/// What the mount has last seen of the space in the cluster.
#[derive(Default)]
pub struct KnownSpace {
    are_nodes_full: bool,
    /// Until when the metadata counts as full. Only an upload can find out whether it still is.
    metadata_full_until: Option<Instant>,
}

impl Volume {
    /// Returns the size of the nearest quota above an inode, or else of the cluster.
    pub async fn space(&self, inode: &Inode) -> Result<SpaceUse, Errno> {
        let Space { total_bytes, free_bytes, files, free_files, are_nodes_full } =
            self.request_space(inode).await.map_err(errno)?;
        self.known_space.lock().are_nodes_full |= are_nodes_full || free_bytes == 0;
        Ok(SpaceUse { total_bytes, free_bytes, files, free_files })
    }

    /// Returns true if the mount has seen the cluster full, and it still has no room for a file. Usually needs no request.
    pub(super) async fn lacks_room(&self, inode: &Inode) -> bool {
        let is_metadata_full = self.known_space.lock().metadata_full_until > Some(Instant::now());
        is_metadata_full || self.is_still_full(inode).await
    }

    async fn is_still_full(&self, inode: &Inode) -> bool {
        let was_full = self.known_space.lock().are_nodes_full;
        was_full && self.is_full(inode).await
    }

    /// Waits for an upload for a file. It waits for missing storage nodes, but fails with `ENOSPC` if they are full.
    pub(super) async fn unless_full<T>(
        &self,
        inode: &Inode,
        upload: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, StoreError> {
        const FULL: StoreError = StoreError::Temporary(Errno::NOSPC);
        if self.is_still_full(inode).await {
            return Err(FULL);
        }
        let full = async {
            sleep(SPACE_CHECK_INTERVAL).await;
            while !self.is_full(inode).await {
                sleep(SPACE_CHECK_INTERVAL).await;
            }
        };
        let uploaded = tokio::select! {
            biased;
            uploaded = upload => uploaded,
            () = full => return Err(FULL),
        };
        let is_metadata_full = matches!(uploaded, Err(ClientError::Refused(Refusal::MetadataFull)));
        self.known_space.lock().metadata_full_until = is_metadata_full.then(|| Instant::now() + METADATA_FULL_TIME);
        let lacks_nodes = matches!(
            uploaded,
            Err(ClientError::TooFewNodes { .. }
                | ClientError::TooFewDomains(_)
                | ClientError::Refused(Refusal::DisksFull { .. })
                | ClientError::ChunkUnwritable { .. })
        );
        if lacks_nodes && self.is_full(inode).await { Err(FULL) } else { Ok(uploaded?) }
    }

    /// Asks whether the storage nodes are full, and remembers the result. Without a reply, they count as not full.
    async fn is_full(&self, inode: &Inode) -> bool {
        let is_full = Box::pin(self.request_space(inode)).await.is_ok_and(|space| space.are_nodes_full);
        self.known_space.lock().are_nodes_full = is_full;
        is_full
    }

    async fn request_space(&self, inode: &Inode) -> Result<Space, ClientError> {
        // The cluster does not know a new file yet.
        let target = match inode.state.lock().upload_target() {
            UploadTarget::Inode(inode) | UploadTarget::Nameless(inode) => inode,
            UploadTarget::Create(path) | UploadTarget::Replace(path) | UploadTarget::Append(path) => path.start,
        };
        self.client.tree().space(target).await
    }
}
