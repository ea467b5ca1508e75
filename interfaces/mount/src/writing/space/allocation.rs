//! Checks that the range of a fallocate(2) fits beside those that this mount has accepted before.

use super::Space;
use crate::error::errno;
use crate::inode::Inode;
use crate::limit::UPDATED_FILES_MAX;
use crate::state::check_free;
use dfs_client::{ClientError, ErrorKind, FileTarget, InodeId};
use dfs_core::wire::metadata::{self, QuotaInfo, QuotaKind};
use futures_util::future::join_all;
use rustix::io::Errno;
use std::ops::Range;

impl Space {
    /// Checks that the holes in a range of a file fit, or fails with `EDQUOT` or `ENOSPC`.
    ///
    /// Unlike a write, it waits for the cluster: no later call would report a wrong guess.
    pub async fn allocate(&self, inode: &Inode, range: Range<u64>) -> Result<(), Errno> {
        let earlier = self.allocations.lock().get(inode.id);
        let allocation = earlier.with(range, &inode.state.lock().plan());
        let bytes = allocation.unused_bytes();
        if bytes == 0 {
            return Ok(());
        }

        let space = match Box::pin(self.request_space(inode)).await {
            // The file is gone, and its next write says so.
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            reply => reply.map_err(errno)?,
        };
        check_free(bytes, &space)?;

        // Most allocations fit even if all others are unused, and under the same quotas.
        self.allocations.lock().set(inode.id, allocation);
        if check_free(self.allocations.lock().unused_bytes(), &space).is_ok() {
            return Ok(());
        }

        let _turn = self.allocation_turn.lock().await;
        let error = match Box::pin(self.find_shortage(inode, bytes)).await {
            Ok(None) => return Ok(()),
            Ok(Some(error)) => {
                tracing::info!(file = inode.describe(), "the space is allocated to other files");
                error
            }
            Err(error) => errno(error),
        };
        self.allocations.lock().set(inode.id, earlier);
        Err(error)
    }

    /// Returns the error for a file's unused `bytes`, if other files were promised that space.
    async fn find_shortage(&self, inode: &Inode, bytes: u64) -> Result<Option<Errno>, ClientError> {
        let mut files = self.allocations.lock().files();
        files.retain(|id| *id != inode.id);
        let mut others = Vec::new();
        for files in files.chunks(UPDATED_FILES_MAX) {
            for other in join_all(files.iter().map(|id| self.check_allocation(*id))).await {
                others.extend(other?);
            }
        }

        // Ask only now, so that the replies count the data that has filled other allocations.
        let space = self.request_space(inode).await?;
        let total_bytes = bytes + others.iter().map(|other| other.bytes).sum::<u64>();
        let Some(quotas) = self.quotas_above(self.space_target(inode)).await else {
            return Ok(check_free(total_bytes, &space).err());
        };

        for quota in &quotas {
            let rivals = others.iter().filter(|other| other.is_under(quota));
            let demand = bytes + rivals.map(|other| other.bytes).sum::<u64>();
            if quota.remaining(QuotaKind::Bytes).is_some_and(|free_bytes| demand > free_bytes) {
                return Ok(Some(Errno::DQUOT));
            }
        }

        let free_bytes = space.nodes.map_or(u64::MAX, |nodes| nodes.free_bytes);
        Ok(check_free(total_bytes, &metadata::Space { free_bytes, ..space }).err())
    }

    /// Updates a file's allocation. Returns `None` if nothing is left of it.
    async fn check_allocation(&self, id: InodeId) -> Result<Option<UnusedSpace>, ClientError> {
        let is_in_use = |inode: &Inode| inode.is_open() || self.context.queue.is_queued(id);
        let target = match self.names.live.get(id).filter(|inode| is_in_use(inode)) {
            // The cluster may not have this file yet, and its extension may still be running.
            Some(inode) => {
                let data_bytes = inode.state.lock().plan().stored_data_bytes();
                self.allocations.lock().handle_checked(id, u64::MAX, data_bytes);
                self.space_target(&inode)
            }
            None => {
                match self.context.client.tree().stat(FileTarget::Inode(id)).await {
                    Ok(file) if file.links > 0 => {
                        self.allocations.lock().handle_checked(id, file.size, file.data_bytes);
                    }
                    Err(error) if error.kind() == ErrorKind::Unavailable => {
                        return Err(error);
                    }
                    _ => self.allocations.lock().remove(id),
                }
                id
            }
        };

        let bytes = self.allocations.lock().get(id).unused_bytes();
        if bytes == 0 {
            return Ok(None);
        }
        Ok(Some(UnusedSpace { bytes, quotas: self.quotas_above(target).await }))
    }

    /// Returns the quotas above an inode, or `None` if the user lacks the right `list`.
    async fn quotas_above(&self, id: InodeId) -> Option<Vec<QuotaInfo>> {
        Some(self.context.client.tree().usage(FileTarget::Inode(id)).await.ok()?.quotas)
    }
}

/// The part of an allocation that its file has not filled.
struct UnusedSpace {
    bytes: u64,
    /// The quotas above the file, if they are known.
    quotas: Option<Vec<QuotaInfo>>,
}

impl UnusedSpace {
    fn is_under(&self, quota: &QuotaInfo) -> bool {
        // A user's quota covers several directories.
        let is_same = |other: &QuotaInfo| {
            other.user == quota.user && (quota.user.is_some() || other.inode == quota.inode)
        };
        self.quotas.as_ref().is_none_or(|quotas| quotas.iter().any(is_same))
    }
}
