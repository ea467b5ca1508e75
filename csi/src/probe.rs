//! Asks mounts for their state without hanging with them.

use crate::binding::Staging;
use crate::grpc::{Code, Status};
use dfs_client::World;
use dfs_client::local_file::blocking;
use dfs_transport::lock::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A mount process that does not respond for this long is stopped or stuck. It does not need the cluster to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs one probe at a time for each staged volume. So a stuck mount blocks one thread, however often it is asked.
#[derive(Debug, Default)]
pub(crate) struct MountProbes(Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>);

impl MountProbes {
    /// Runs `probe`, which may block, on another thread.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        world: &World,
        staging: &Staging,
        probe: impl FnOnce(&Staging) -> Result<T, Status> + Send + 'static,
    ) -> Result<T, Status> {
        self.0.lock().retain(|_, lock| Arc::strong_count(lock) > 1);
        let (lock, owned) = (Arc::clone(self.0.lock().entry(staging.source.clone()).or_default()), staging.clone());
        let run = async {
            let turn = lock.lock_owned().await;
            blocking(world, move || (probe(&owned), turn).0).await?
        };
        let stuck = |_| {
            let path = staging.path.display();
            Code::UNAVAILABLE.because(format_args!(
                "the mount process of {path} does not respond; if you kill it, it is started again"
            ))
        };
        tokio::time::timeout(RESPONSE_TIMEOUT, run).await.map_err(stuck)?
    }
}
