//! Finds out whether the cluster is full, so that writes fail instead of waiting.

use super::Volume;
use crate::error::{StoreError, errno};
use crate::inode::Inode;
use crate::interface::SpaceUse;
use crate::limit::{METADATA_FULL_TIME, SPACE_CHECK_INTERVAL};
use dfs_client::{ClientError, FileTarget};
use dfs_core::location::Domains;
use dfs_core::quorum::WriteQuorum;
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{Health, UploadTarget};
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
    /// Returns the size of the cluster.
    pub async fn space(&self) -> Result<SpaceUse, Errno> {
        let cluster = self.client.admin().status().await.map_err(errno)?;
        let (total_bytes, free_bytes) = (cluster.usable.total_bytes, cluster.usable.free_bytes);
        self.known_space.lock().are_nodes_full |= free_bytes == 0;
        Ok(SpaceUse { total_bytes, free_bytes, files: cluster.files })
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
            Err(ClientError::TooFewNodes { .. } | ClientError::TooFewDomains(_) | ClientError::ChunkUnwritable { .. })
        );
        if lacks_nodes && self.is_full(inode).await { Err(FULL) } else { Ok(uploaded?) }
    }

    /// Asks whether the storage nodes are full, and remembers the result. Without a reply, they count as not full.
    async fn is_full(&self, inode: &Inode) -> bool {
        let is_full = Box::pin(self.are_nodes_full(inode)).await.unwrap_or(false);
        self.known_space.lock().are_nodes_full = is_full;
        is_full
    }

    /// Returns true if storage nodes are full, and too few others are left for a write to a file.
    async fn are_nodes_full(&self, inode: &Inode) -> Result<bool, ClientError> {
        let mut nodes = self.client.admin().nodes().await?.storage;
        let registered = Domains::count(&nodes.iter().map(|node| node.location.domains()).collect::<Vec<_>>());
        nodes.retain(|node| node.mode.stays() && node.health != Health::Dead);
        let with_room = nodes.iter().filter(|node| !node.load.is_some_and(|load| load.refuses_chunks));
        let with_room: Vec<Domains> = with_room.map(|node| node.location.domains()).collect();
        if with_room.len() == nodes.len() {
            return Ok(false);
        }
        let settings = self.client.admin().settings().await?;
        let target = match inode.state.lock().upload_target() {
            UploadTarget::Inode(inode) | UploadTarget::Nameless(inode) => inode,
            UploadTarget::Create(path) | UploadTarget::Replace(path) | UploadTarget::Append(path) => path.start,
        };
        let copies = self.client.tree().replication(FileTarget::Inode(target)).await?.copies;
        Ok(!WriteQuorum::new(copies, registered, &settings).is_met(&with_room))
    }
}
