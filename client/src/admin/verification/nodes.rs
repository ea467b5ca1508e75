//! Asks storage nodes to check their replicas, a few requests per node at a time.
//!
//! Requests to an unresponsive node are retried for a while. After that, the node is skipped, so
//! that it does not delay the checks of other nodes. From time to time, one request probes whether
//! it is back.

use crate::files::connection::ClientContext;
use dfs_core::limit::{COPY_CHECKS_PER_CLIENT_MAX, PEER_BACKOFF};
use dfs_core::types::id::NodeId;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::chunk::{CheckCopies, CheckedCopies, CopyState};
use dfs_transport::exchange::CallError;
use dfs_transport::lock::Mutex;
use dfs_transport::peers::{ConnectionClass, Destination};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

/// How long an unresponsive node is skipped before the next probe.
const SKIP_FOR: Duration = Duration::from_secs(30);
/// The lowest speed at which a working disk is expected to read replicas.
const DISK_BYTES_PER_SECOND_MIN: u32 = 256 * 1024;

/// The storage nodes that a verification asks.
#[derive(Debug, Default)]
pub(super) struct CheckingNodes(Mutex<BTreeMap<NodeId, Arc<CheckingNode>>>);

#[derive(Debug)]
struct CheckingNode {
    /// Limits the concurrent requests to the node.
    permits: Semaphore,
    /// When the node last timed out or was probed. `None` if it has responded since.
    skipped_since: Mutex<Option<Instant>>,
}

impl CheckingNodes {
    /// Asks a node to check replicas of `bytes` bytes in total. Returns their states in order.
    ///
    /// # Errors
    /// The node did not respond for [`read_timeout`](crate::ClientSettings::read_timeout), or
    /// refused the request.
    pub(super) async fn check(
        &self,
        client: &ClientContext,
        address: NodeAddress,
        request: &CheckCopies,
        bytes: u32,
    ) -> Result<Vec<CopyState>, CallError> {
        let node = Arc::clone(self.0.lock().entry(address.node).or_insert_with(|| {
            let permits = Semaphore::new(COPY_CHECKS_PER_CLIENT_MAX);
            Arc::new(CheckingNode { permits, skipped_since: Mutex::default() })
        }));
        let _permit = node.permits.acquire().await.expect("the semaphore is never closed");

        let stopwatch = client.world.scope.stopwatch();
        let mut failures = 0;
        loop {
            // Fail at once if the node timed out recently. After `SKIP_FOR`, one request probes it
            // again.
            let skipped_since = *node.skipped_since.lock();
            if skipped_since.is_some_and(|start| start.elapsed() < SKIP_FOR) {
                return Err(CallError::TimedOut);
            }

            // Restart the timer during a probe, so that the other requests keep skipping the node.
            let is_probe = skipped_since.is_some();
            if is_probe {
                *node.skipped_since.lock() = Some(Instant::now());
            }

            let error = match ask(client, address, request, bytes).await {
                Ok(states) => {
                    node.skipped_since.lock().take();
                    return Ok(states);
                }
                Err(error) if !error.is_retryable() => return Err(error),
                Err(error) => error,
            };

            tracing::debug!(
                node = %address.node,
                %error,
                "a storage node did not check its copies"
            );
            if is_probe || stopwatch.elapsed() >= client.settings.read_timeout {
                *node.skipped_since.lock() = Some(Instant::now());
                return Err(error);
            }

            failures += 1;
            sleep(PEER_BACKOFF.after(failures, client.world.entropy.number())).await;
        }
    }
}

/// Sends one request, with a deadline that leaves the disk time to read `bytes` bytes.
async fn ask(
    client: &ClientContext,
    address: NodeAddress,
    request: &CheckCopies,
    bytes: u32,
) -> Result<Vec<CopyState>, CallError> {
    let destination = Destination::storage(address.node, address.address);
    let read_time = Duration::from_secs((bytes / DISK_BYTES_PER_SECOND_MIN).into());
    let stall_timeout = client.settings.stall_timeout;
    let deadline = Instant::now() + client.settings.operation_timeout + read_time;

    let mut exchange = client
        .peers
        .open_patiently(&destination, ConnectionClass::Control, request, stall_timeout, deadline)
        .await?;
    exchange.finish().await?;
    let CheckedCopies { states } = exchange.receive_message().await?;

    if states.len() == request.copies.len() { Ok(states) } else { Err(CallError::Broken) }
}
