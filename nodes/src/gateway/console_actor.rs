//! `ConsoleServer`: serves the web console. A restart signs everybody out, and leaves S3 alone.

use super::load_identity;
use super::server_actor::{ServerArguments, client_settings};
use dfs_client::Client;
use dfs_console::{Console, S3Address};
use dfs_core::types::task::TaskName;
use dfs_gateway::TlsCertificate;
use dfs_transport::world::{OwnedTask, World};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use std::sync::Arc;
use tokio::net::TcpListener;

/// The actor that owns the console's sessions. It receives no messages.
pub(super) struct ConsoleActor {
    pub(super) world: World,
    pub(super) listener: Arc<TcpListener>,
}

impl Actor for ConsoleActor {
    type Msg = !;
    type State = OwnedTask<()>;
    type Arguments = ServerArguments;

    async fn pre_start(
        &self,
        _: ActorRef<!>,
        ServerArguments { tls, settings, address, .. }: ServerArguments,
    ) -> Result<OwnedTask<()>, ActorProcessingErr> {
        let (world, options) = (&self.world, client_settings(&settings));
        let console = Console {
            gateway: Client::new(
                world,
                load_identity(&settings)?,
                settings.metadata.clone(),
                options.clone(),
            )?,
            metadata: settings.metadata,
            settings: options,
            tls: tls.map(TlsCertificate::acceptor),
            s3: settings.s3_url.map_or(S3Address::Port(address.port()), S3Address::Url),
        };

        let serve = console.serve(world.clone(), Arc::clone(&self.listener));
        Ok(world.scope.spawn_permanent(TaskName::ConsoleListener, serve))
    }
}
