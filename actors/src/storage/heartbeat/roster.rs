//! Keeps this node's copy of the roster up to date. Only a recovery of the metadata reads it.

use dfs_core::wire::metadata::FetchRoster;
use dfs_engine::disk::Disk;
use dfs_engine::revocation_file::save_roster;
use dfs_transport::leader::MetadataLeader;
use dfs_transport::world::Scope;
use std::sync::Arc;
use tokio::sync::watch;

/// The roster on a storage node's disk.
#[derive(Clone)]
pub struct RosterStore {
    disk: Arc<dyn Disk>,
    /// The roster's version in the last heartbeat reply.
    pub(super) version: watch::Sender<u32>,
}

impl RosterStore {
    /// Keeps the roster in the data directory `disk`.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>) -> RosterStore {
        RosterStore { disk, version: watch::Sender::default() }
    }

    /// Fetches and saves each new version. After a failure, the next heartbeat reply retries.
    pub(super) async fn follow(&self, scope: &Scope, leader: &MetadataLeader) -> ! {
        let mut versions = self.version.subscribe();
        let mut saved_version = None;

        loop {
            versions.changed().await.expect("the store owns the sender");
            let version = Some(*versions.borrow_and_update());

            if version != saved_version
                && let Ok(roster) = leader.call(&FetchRoster {}, |_| super::CALL_WITHIN).await
            {
                let disk = self.disk.clone();
                if let Ok(Ok(())) = scope.blocking(move || save_roster(&*disk, &roster)).await {
                    saved_version = version;
                }
            }
        }
    }
}
