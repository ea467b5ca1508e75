//! The process of an S3 gateway: runs it until a signal arrives or it fails.

use crate::heartbeat::HeartbeatSender;
use crate::interrupt::Interrupt;
use crate::lock::LockFile;
use dfs_client::failure::Failure;
use dfs_nodes::GatewayNode;
use dfs_nodes::settings::GatewaySettings;
use dfs_transport::world::World;

/// Runs a gateway until a signal arrives or it fails.
///
/// After the first signal, running requests may finish. A second signal stops the process at once.
///
/// The gateway of a machine holds `lock` while it serves, so that `doctor` can tell it from another
/// program on its port. It also sends heartbeats to the machine's service.
pub async fn run(
    world: &World,
    settings: &GatewaySettings,
    lock: Option<LockFile>,
) -> Result<(), Failure> {
    let mut interrupt = Interrupt::listen()?;
    let service = lock.as_ref().and_then(|_| HeartbeatSender::from_stdin());
    let send_heartbeat = || service.iter().for_each(HeartbeatSender::send);
    send_heartbeat();

    let gateway = GatewayNode::start(world, settings).await;
    let gateway = gateway.map_err(Failure::other)?;

    let _guard = match &lock {
        Some(lock) => lock.try_acquire().await?,
        None => None,
    };

    // This thread serves the console, so a heartbeat covers that too.
    let send_heartbeats = async {
        loop {
            gateway.wait_for_threads().await;
            send_heartbeat();
        }
    };
    let outcome = tokio::select! {
        () = interrupt.received() => Ok(()),
        error = gateway.failed() => Err(Failure::other(error)),
        never = send_heartbeats => never,
    };
    match &outcome {
        Ok(()) => tracing::info!("shutting down"),
        Err(failure) => tracing::error!("shutting down after a failure: {}", failure.message),
    }

    tokio::select! {
        () = gateway.stop() => {}
        () = interrupt.received() => tracing::warn!("the shutdown was interrupted"),
    }
    outcome
}
