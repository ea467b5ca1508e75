//! `RenewalActor`: renews a node's certificate, if the cluster issues its own certificates.
//!
//! A storage node asks the metadata leader. A metadata node signs its own certificate, so it needs
//! no leader: the members can reconnect even after all of them were offline for a year. It asks the
//! other members only if it missed an issuer rotation.
//!
//! The actor receives no messages, and no other actor needs it.

use dfs_core::types::task::TaskName;
use dfs_engine::raft::RaftHandle;
use dfs_metadata::{self as meta, MetadataError};
use dfs_transport::authority::Issuer;
use dfs_transport::endpoint::Endpoint;
use dfs_transport::identity::public_key;
use dfs_transport::renewal::Renewer;
use dfs_transport::world::{OwnedTask, Scope};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use std::sync::Arc;
use std::time::Duration;

/// How often a metadata node checks for a new issuer. `certs rotate` waits for this check.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The [`RenewalActor`] has no messages.
pub enum RenewalMessage {}

/// The actor that renews the certificate of its node.
pub struct RenewalActor;

/// The arguments for starting a [`RenewalActor`].
#[derive(Clone)]
pub struct RenewalArguments {
    /// Runs the task of this actor.
    pub scope: Scope,
    /// The endpoint with the certificate.
    pub endpoint: Endpoint,
    /// Requests certificates from the leader, and installs them.
    pub renewer: Arc<Renewer>,
    /// The Raft engine, on a metadata node.
    pub raft: Option<RaftHandle>,
}

impl Actor for RenewalActor {
    type Msg = RenewalMessage;
    type State = OwnedTask<()>;
    type Arguments = RenewalArguments;

    async fn pre_start(
        &self,
        _: ActorRef<RenewalMessage>,
        arguments: RenewalArguments,
    ) -> Result<OwnedTask<()>, ActorProcessingErr> {
        Ok(arguments
            .scope
            .clone()
            .spawn_permanent(TaskName::CertificateRenewal, arguments.keep_valid()))
    }
}

impl RenewalArguments {
    /// Renews the certificate whenever necessary. A metadata node first tries to sign it itself.
    async fn keep_valid(self) -> ! {
        // A storage node has no Raft engine, and always asks the leader.
        let Some(raft) = &self.raft else { self.renewer.keep_valid().await };

        loop {
            self.endpoint.set_members(&raft.state().members);
            if let Err(error) = self.sign_own(raft).await {
                tracing::debug!(%error, "this node cannot sign its own certificate");
            }

            self.renewer.renew_if_due().await;
            self.renewer.wait(CHECK_INTERVAL).await;
        }
    }

    /// Signs a new certificate for this node if its issuer was replaced or renewal is due.
    async fn sign_own(&self, raft: &RaftHandle) -> Result<(), ActorProcessingErr> {
        let identity = self.endpoint.credentials();
        let now = self.endpoint.world().wall_clock.now();

        // A certificate without an issuer was signed by the root authority. Leave its renewal to
        // the leader, which also records the node's key.
        let Some((own_issuer, issuer_history)) = identity.issuer().zip(identity.issuer_history())
        else {
            return Ok(());
        };
        let read = raft.read_local(move |view| {
            Ok::<_, MetadataError>((
                meta::signing_issuer(view)?,
                meta::is_replaced(view, own_issuer, issuer_history)?,
            ))
        });
        let (issuer, is_replaced) = read.await?;

        // Do not self-sign if peers refuse this node's issuer as superseded. The node then missed
        // an issuer rotation, and must get its certificate from a peer.
        let needs_routine_renewal =
            || own_issuer == issuer.id && identity.is_due(now) && !identity.is_superseded();
        if is_replaced || needs_routine_renewal() {
            let peer = identity.peer();
            let key = public_key(&identity.chain()[0]).ok_or("the key is not Ed25519")?;
            let chain = Issuer::new(issuer)?.certify(peer.role, &peer.name, key, now)?;
            self.renewer.install(chain).await?;
        }
        Ok(())
    }
}
