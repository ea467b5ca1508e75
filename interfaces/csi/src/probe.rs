//! Queries mounts with a timeout, so that a hung mount does not block the driver.

use crate::binding::Staging;
use crate::grpc::{Code, Status};
use dfs_client::World;
use dfs_client::local_file::blocking;
use dfs_transport::lock::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A mount process that does not respond within this time is suspended or hangs.
///
/// A healthy one reports its status even when the cluster is unreachable.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs one probe at a time for each staged volume.
///
/// A hung mount therefore blocks only one thread, however often it is probed.
#[derive(Debug, Default)]
pub(crate) struct MountProbes(Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>);

impl MountProbes {
    /// Runs `probe` on another thread with a timeout, after earlier probes of the same volume.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        world: &World,
        staging: &Staging,
        probe: impl FnOnce(&Staging) -> Result<T, Status> + Send + 'static,
    ) -> Result<T, Status> {
        // Drop the locks that no probe holds or waits for.
        self.0.lock().retain(|_, lock| Arc::strong_count(lock) > 1);
        let lock = Arc::clone(self.0.lock().entry(staging.source.clone()).or_default());

        let staging_copy = staging.clone();
        let run = async {
            let guard = lock.lock_owned().await;

            // Move the guard to the thread, so that a hung probe keeps the lock after the timeout.
            blocking(world, move || {
                let outcome = probe(&staging_copy);
                drop(guard);
                outcome
            })
            .await?
        };

        let timeout_error = |_| {
            let path = staging.path.display();
            Code::UNAVAILABLE.because(format_args!(
                "the mount process of {path} is not responding; if you kill it, it will be \
                 restarted"
            ))
        };
        tokio::time::timeout(RESPONSE_TIMEOUT, run).await.map_err(timeout_error)?
    }
}
