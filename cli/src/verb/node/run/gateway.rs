//! The process of an S3 gateway: runs it until a signal arrives or it fails.

use crate::command::interrupt::Interrupt;
use crate::command::runtime;
use crate::machine::lock::LockFile;
use crate::view::logging::Repeats;
use dfs_client::failure::{Failure, FailureKind};
use dfs_nodes::GatewayNode;
use dfs_nodes::settings::GatewaySettings;

/// Runs a gateway. After the first signal, running requests finish. A second one ends the process at once.
///
/// The gateway of a machine holds `lock` while it serves, so that `doctor` can tell it from another program on its port.
pub fn run(settings: &GatewaySettings, lock: Option<LockFile>, repeats: Repeats) -> Result<(), Failure> {
    runtime::run(async |world| {
        let mut interrupt = Interrupt::listen()?;
        let _reporting = world.scope.spawn(repeats.report()).owned();
        let gateway = GatewayNode::start(&world, settings).await;
        let mut gateway = gateway.map_err(|error| Failure::new(FailureKind::Other, error))?;
        let _held = match &lock {
            Some(lock) => lock.try_acquire().await?,
            None => None,
        };
        let outcome = tokio::select! {
            () = interrupt.received() => Ok(()),
            error = gateway.failed() => Err(Failure::new(FailureKind::Other, error)),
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
    })
}
