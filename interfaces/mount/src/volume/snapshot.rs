//! Tells the leader which snapshots are in use, so that a mirror keeps their checkpoints.
//!
//! Lookups and listings do that too. But a program sends none while it reads a large file, reads
//! from caches, or waits for its output.

use super::Volume;
use dfs_client::Revision;
use dfs_core::limit::SNAPSHOT_KEEP_ALIVE_MS;
use dfs_core::types::id::CommitNumber;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

impl Volume {
    /// Periodically sends a keep-alive for each snapshot that is mounted, or has an open handle.
    pub(super) async fn keep_snapshots(self: Arc<Self>) -> Infallible {
        loop {
            for inode in self.open_snapshots().into_values() {
                self.client.tree().keep_snapshot(inode).await;
            }
            sleep(Duration::from_millis(SNAPSHOT_KEEP_ALIVE_MS)).await;
        }
    }

    /// Returns one inode of each snapshot that is in use.
    fn open_snapshots(&self) -> BTreeMap<CommitNumber, Revision> {
        let mut ids = vec![self.live.root()];
        ids.extend(self.files.all().iter().map(|file| file.inode.id));
        for handle in self.directories.all() {
            // Skip a locked directory: it is being listed, which counts as a read.
            if let Ok(directory) = handle.try_lock() {
                ids.push(directory.inode.id);
            }
        }

        ids.into_iter()
            .filter_map(|id| self.live.in_snapshot(id).ok().flatten())
            .map(|revision| (revision.commit, revision))
            .collect()
    }
}
