//! Tells the cluster and its clients that a metadata node has stopped because its disk is full.
//!
//! A process that simply exited would look like one that was never started, and with a single
//! metadata node, nobody else could report the cause.

use crate::environment::Environment;
use crate::settings::NodeSettings;
use dfs_engine::raft;
use dfs_transport::endpoint::{Dispatch, Endpoint, EndpointSettings, InboundRequest};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// Time between two measurements of the free space.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The request handler of an endpoint that accepts no connections.
struct NoRequests;

impl Dispatch for NoRequests {
    fn dispatch(&self, _: InboundRequest) {}
}

/// Refuses connections with the reason, for as long as a failed metadata node's disk is full.
///
/// Returns at once if the disk is not full, or the node's address is in use. Writes nothing.
pub async fn wait_for_space(settings: &NodeSettings, environment: Environment) {
    let Environment { world, identity, disk, build, .. } = environment;
    let is_full = async || {
        let disk = disk.clone();
        matches!(world.scope.blocking(move || raft::is_disk_full(&*disk)).await, Ok(Ok(true)))
    };
    if !is_full().await {
        return;
    }

    let endpoint_settings = EndpointSettings {
        listen: settings.listen,
        build,
        is_disk_full: true,
        ..EndpointSettings::default()
    };
    let Ok(endpoint) = Endpoint::bind(&world, identity, endpoint_settings) else { return };
    tracing::error!("the disk of {} is full; free up space there", settings.data.display());

    let until_free = async {
        while is_full().await {
            sleep(CHECK_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        () = until_free => tracing::info!("the disk has free space again; the node can be started"),
        () = endpoint.serve(Arc::new(NoRequests)) => {}
    }
}
