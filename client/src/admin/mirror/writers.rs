//! Finds the unfinished writes that a switch of the sites leaves behind.

use super::{MirrorError, Mirrors};
use crate::files::client::Client;
use crate::files::error::ClientError;
use dfs_core::limit::WRITE_REPORT_INTERVAL_MS;
use dfs_core::wire::metadata::{FileTarget, ListWriters, SourceWriters};
use std::time::Duration;
use tokio::time::sleep;

/// A mount reports a file after two intervals. The third is for its request.
const REPORT_DELAY: Duration = Duration::from_millis(3 * WRITE_REPORT_INTERVAL_MS);

impl Mirrors {
    /// Waits for the mounts' reports, and returns a limited number of this source's writers.
    ///
    /// For a demoted source, they include those that the demotion interrupted.
    pub async fn writers(&self) -> Result<SourceWriters, ClientError> {
        let request = ListWriters { directory: self.0.target() };
        sleep(REPORT_DELAY).await;

        self.0.tree.client.ask_cluster(&request).await
    }

    /// Asks this target's source whether its demotion interrupted writes.
    ///
    /// Returns `None` if the source does not know, or does not respond.
    ///
    /// # Errors
    /// The directory is not a target.
    pub async fn has_interrupted_writes(
        &self,
        source: &Client,
    ) -> Result<Option<bool>, MirrorError> {
        let request = ListWriters { directory: FileTarget::Inode(self.role().await?.source.root) };
        let reply = source.context.ask_cluster(&request).await;
        Ok(reply.ok().and_then(|writers| writers.has_writers))
    }
}
