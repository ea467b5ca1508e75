//! Asks storage nodes to check their copies: a few requests at a time for each node.
//!
//! A node that does not respond is asked again for a while. After that, its other copies are skipped, so that it does
//! not delay the checks of other nodes. From time to time, one request finds out whether it responds again.

use crate::files::context::ClientContext;
use dfs_core::id::{NodeId, Role};
use dfs_core::limit::{COPY_CHECKS_PER_CLIENT_MAX, PEER_BACKOFF};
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

/// Time for which a node that does not respond is not asked again.
const SKIP_FOR: Duration = Duration::from_secs(30);
/// The lowest speed at which a working disk is expected to read copies.
const DISK_BYTES_PER_SECOND_MIN: u32 = 256 * 1024;

/// The storage nodes that a verification asks.
#[derive(Debug, Default)]
pub(super) struct CheckingNodes(Mutex<BTreeMap<NodeId, Arc<CheckingNode>>>);

#[derive(Debug)]
struct CheckingNode {
    permits: Semaphore,
    /// When the client last gave up waiting for the node. Absent if the node has responded since.
    given_up: Mutex<Option<Instant>>,
}

impl CheckingNodes {
    /// Asks a node to check copies with a total size of `bytes` bytes. Returns their states in the same order.
    ///
    /// # Errors
    /// The node did not respond for [`read_timeout`](crate::ClientSettings::read_timeout), or refused the request.
    pub(super) async fn check(
        &self,
        client: &ClientContext,
        address: NodeAddress,
        request: &CheckCopies,
        bytes: u32,
    ) -> Result<Vec<CopyState>, CallError> {
        let node = Arc::clone(self.0.lock().entry(address.node).or_insert_with(|| {
            let permits = Semaphore::new(COPY_CHECKS_PER_CLIENT_MAX);
            Arc::new(CheckingNode { permits, given_up: Mutex::default() })
        }));
        let _permit = node.permits.acquire().await.expect("the semaphore is never closed");
        let (began, mut failures) = (client.world.scope.stopwatch(), 0);
        loop {
            let given_up = *node.given_up.lock();
            if given_up.is_some_and(|given_up| given_up.elapsed() < SKIP_FOR) {
                return Err(CallError::TimedOut);
            }
            if given_up.is_some() {
                // Only this request finds out whether the node responds again. The others skip the node meanwhile.
                *node.given_up.lock() = Some(Instant::now());
            }
            let error = match ask(client, address, request, bytes).await {
                Ok(states) => {
                    node.given_up.lock().take();
                    return Ok(states);
                }
                Err(error) if !error.is_retryable() => return Err(error),
                Err(error) => error,
            };
            tracing::debug!(node = %address.node, %error, "a storage node did not check its copies");
            if given_up.is_some() || began.elapsed() >= client.settings.read_timeout {
                *node.given_up.lock() = Some(Instant::now());
                return Err(error);
            }
            failures += 1;
            sleep(PEER_BACKOFF.after(failures, client.world.entropy.number())).await;
        }
    }
}

async fn ask(
    client: &ClientContext,
    address: NodeAddress,
    request: &CheckCopies,
    bytes: u32,
) -> Result<Vec<CopyState>, CallError> {
    let to = Destination { address: address.address, role: Role::Storage, node: Some(address.node) };
    let reading = Duration::from_secs((bytes / DISK_BYTES_PER_SECOND_MIN).into());
    let (silence, deadline) =
        (client.settings.stall_timeout, Instant::now() + client.settings.operation_timeout + reading);
    let mut exchange = client.peers.open_patiently(&to, ConnectionClass::Control, request, silence, deadline).await?;
    exchange.finish().await?;
    let CheckedCopies { states } = exchange.receive_message().await?;
    if states.len() == request.copies.len() { Ok(states) } else { Err(CallError::Broken) }
}
