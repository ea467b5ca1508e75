//! `NamespaceActor`: serves client requests about files, directories and the cluster.
//!
//! The actor has no data of its own: the Raft engine stores the metadata. Each request runs in its
//! own task, which uses the Raft engine and the `NodeWatcher`. In the supervision tree of a
//! metadata node, the actor starts after the `NodeWatcher`. It serves up to
//! [`METADATA_REQUESTS_MAX`] requests at the same time, and up to
//! [`METADATA_REQUESTS_PER_CLIENT_MAX`] for one client or access key. Long results are divided into
//! pages.
//!
//! The leader sends keep-alives while it works on a request. If a client cannot reach the leader, a
//! follower forwards its requests.
//!
//! Before a read, the leader confirms with a majority that it still leads (read index, section 6.4
//! of Ongaro's dissertation on Raft). This makes reads linearizable. The leader also chooses the
//! storage nodes for new chunks, because only the leader knows which nodes are healthy.
//!
//! This file admits a request, and `dispatch` passes it to a server: `files`, `identity`, `cluster`
//! or `mirror`. The servers exist for one request. Each borrows the parts of the node that it
//! needs, and reads and proposes through the request's [`LeaderHandle`].

mod cluster;
mod dispatch;
mod files;
mod forward;
mod identity;
mod leader;
mod mirror;
mod notification;
mod parts;
mod survey;

pub use cluster::ClusterServer;
pub use leader::LeaderHandle;
pub use parts::MetadataParts;

use crate::metadata::key_gate::{GateOutcome, Sender, UnlistedPublicKey};
use crate::metadata::session_watcher::recall_locks;
use crate::runtime::listener::{AdmittedRequest, RequestPermits, Route, caller_of};
use dfs_core::limit::{
    FORWARDED_RENEWALS_MAX, LEASE_RENEWALS_MAX, METADATA_REQUESTS_MAX,
    METADATA_REQUESTS_PER_CLIENT_MAX,
};
use dfs_core::model::refusal::Refusal;
use dfs_core::wire::Request;
use dfs_core::wire::metadata::{
    ClusterStatus, EndLeases, ExplainChunks, FindLostFiles, FindReferences, FollowFeed,
    ForwardRequest, ListClaims, ListDegradedFiles, ListDelegations, ListEvents, ListInSnapshot,
    ListNodes, ListQuotas, ListRoots, ListSessions, ListWriters, LocateBlobs, LocateGroups,
    NodeHistory, OpenInSnapshot, PermitRead, ReadFeed, RenewLeases, RenewSession, ReportHost,
    ReportLocatedHost, ReportMirror, ReportWrites, ShowMirror, ShowService, ShowSettings,
    ShowSpace, ShowTime, StartLeases, SurveyCoding, WhoLeads,
};
use dfs_core::wire::request::{NAMESPACE, RequestClass};
use dfs_engine::raft::{RaftHandle, RequestContext};
use dfs_metadata::MountOrigin;
use dfs_supervision::slot::ActorSlot;
use dfs_transport::encoded::EncodedMessage;
use dfs_transport::endpoint::InboundRequest;
use dfs_transport::world::Scope;
use files::FileServer;
use futures_util::future::BoxFuture;
use identity::IdentityServer;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout_at;

/// How long a scan is cached for each row that it read, which bounds its load.
const SCAN_KEPT_PER_ROW: Duration = Duration::from_millis(2);

/// The requests that are served even if the metadata is outdated, so operators can diagnose it.
const DIAGNOSTIC_METHODS: [u8; 7] = [
    WhoLeads::METHOD,
    ClusterStatus::METHOD,
    ListNodes::METHOD,
    NodeHistory::METHOD,
    ListEvents::METHOD,
    ShowSettings::METHOD,
    ForwardRequest::METHOD,
];

/// The requests with which holders of read leases release the replies that wait for them.
const ACKNOWLEDGING_METHODS: [u8; 2] = [RenewLeases::METHOD, EndLeases::METHOD];

/// The reads that recall no delegation. They show immutable data, estimates or status.
const STORED_STATE_METHODS: &[u8] = &[
    LocateGroups::METHOD,
    LocateBlobs::METHOD,
    PermitRead::METHOD,
    FindLostFiles::METHOD,
    OpenInSnapshot::METHOD,
    ListInSnapshot::METHOD,
    ListRoots::METHOD,
    ShowMirror::METHOD,
    ReportMirror::METHOD,
    ReportWrites::METHOD,
    ListWriters::METHOD,
    ShowSpace::METHOD,
    ShowService::METHOD,
    ListQuotas::METHOD,
    ListSessions::METHOD,
    ListClaims::METHOD,
    ListDelegations::METHOD,
    ListDegradedFiles::METHOD,
    ExplainChunks::METHOD,
    FindReferences::METHOD,
    SurveyCoding::METHOD,
    ReadFeed::METHOD,
    FollowFeed::METHOD,
];

/// Returns true if a request shows no file, and must not be delayed by a silent lease holder.
fn skips_barriers(method: u8) -> bool {
    DIAGNOSTIC_METHODS.contains(&method)
        || ACKNOWLEDGING_METHODS.contains(&method)
        || matches!(
            method,
            StartLeases::METHOD
                | RenewSession::METHOD
                | ReportHost::METHOD
                | ReportLocatedHost::METHOD
                | ShowTime::METHOD
        )
}

/// A message to the [`NamespaceActor`].
pub enum NamespaceMessage {
    /// Serve this client request.
    Serve(AdmittedRequest),
}

/// Creates the listener's route to the [`NamespaceActor`] in `slot`.
///
/// Most requests on this route come from clients. Storage nodes use it to find the metadata leader.
#[must_use]
pub fn route(slot: &ActorSlot<NamespaceMessage>) -> Route {
    Route::new(NAMESPACE, "NamespaceActor", METADATA_REQUESTS_MAX, slot, NamespaceMessage::Serve)
        .shared(METADATA_REQUESTS_PER_CLIENT_MAX)
        .with_waiters()
        .reserving("lease-renewals", LEASE_RENEWALS_MAX, |inbound| {
            // A mount must not lose its locks because other mounts of its user are busy.
            ACKNOWLEDGING_METHODS.contains(&inbound.method)
                || inbound.method == RenewSession::METHOD
        })
        .reserving("forwarded-renewals", FORWARDED_RENEWALS_MAX, forward::encloses_acknowledgement)
}

/// The actor that serves requests about files, directories and the cluster.
pub struct NamespaceActor;

/// The arguments for starting a [`NamespaceActor`].
pub struct NamespaceArguments {
    /// Runs the tasks that serve the requests.
    pub scope: Scope,
    /// The parts that the servers borrow.
    pub node: Arc<MetadataParts>,
}

impl Actor for NamespaceActor {
    type Msg = NamespaceMessage;
    type State = NamespaceArguments;
    type Arguments = NamespaceArguments;

    async fn pre_start(
        &self,
        _: ActorRef<NamespaceMessage>,
        arguments: NamespaceArguments,
    ) -> Result<NamespaceArguments, ActorProcessingErr> {
        Ok(arguments)
    }

    async fn handle(
        &self,
        _: ActorRef<NamespaceMessage>,
        message: NamespaceMessage,
        state: &mut NamespaceArguments,
    ) -> Result<(), ActorProcessingErr> {
        let NamespaceMessage::Serve(admitted) = message;
        state.spawn(admitted);
        Ok(())
    }
}

impl NamespaceArguments {
    /// Serves a request in a new task, so that it does not block the actor.
    fn spawn(&self, admitted: AdmittedRequest) {
        let permits = admitted.permits();
        let raft = self.raft_for(admitted.inbound(), &permits);
        let leader = self.node.leader(raft);
        let node = self.node.clone();

        admitted.serve(&self.scope, |inbound| async move {
            NamespaceServer::new(&node, &leader).serve(inbound, &permits).await
        });
    }

    /// Returns a handle that waits for those holders who could contradict a request's reply.
    fn raft_for(&self, inbound: &InboundRequest, permits: &Arc<RequestPermits>) -> RaftHandle {
        let envelope = inbound.envelope.as_deref();
        let mount = envelope.map(|envelope| MountOrigin {
            user: caller_of(inbound).name().to_owned(),
            mount: envelope.mount,
        });
        let admission = Arc::<RequestPermits>::downgrade(permits);
        let exchange = inbound.exchange.probe();
        let request = RequestContext { mount, seen: inbound.seen, exchange, admission };
        let raft = self.node.raft.clone().for_request(request);

        match inbound.method {
            // The reply describes the announced files, whatever the enclosed request is.
            _ if envelope.is_some_and(|envelope| envelope.intent.is_some()) => raft,
            method if skips_barriers(method) => raft.without_barriers(),
            method if STORED_STATE_METHODS.contains(&method) => raft.ignoring_delegations(),
            _ => raft,
        }
    }
}

/// A future that produces the encoded reply to one request.
type PendingReply<'a> = BoxFuture<'a, Result<EncodedMessage, Refusal>>;

/// Admits one request, and passes it to the server for its subject.
struct NamespaceServer<'r> {
    node: &'r MetadataParts,
    leader: &'r LeaderHandle,
    files: FileServer<'r>,
    identity: IdentityServer<'r>,
    cluster: ClusterServer<'r>,
}

impl<'r> NamespaceServer<'r> {
    fn new(node: &'r MetadataParts, leader: &'r LeaderHandle) -> Self {
        NamespaceServer {
            node,
            leader,
            files: FileServer::new(node, leader),
            identity: IdentityServer::new(node, leader),
            cluster: ClusterServer::new(node, leader),
        }
    }

    /// Checks the sender of a request, runs the request's handler, and sends the reply.
    async fn serve(&self, mut inbound: InboundRequest, permits: &RequestPermits) {
        let caller = caller_of(&inbound);
        let raft = &self.leader.raft;
        let client = &caller;
        // For the audit log, look up the user who owns the request's access key.
        if raft.audit().is_enabled() {
            inbound.key_user =
                inbound.exchange.keep_alive_while(Box::pin(raft.key_user(client))).await;
        }

        // Check that the sender may make this request.
        let sender = Sender::of(&inbound);
        let admission = async {
            let is_diagnostic = DIAGNOSTIC_METHODS.contains(&inbound.method);
            if !is_diagnostic {
                raft.check_history()?;
                // Wait until the previous leader's entries are applied: one of them may revoke the
                // sender's key.
                raft.settle().await?;
            }

            self.node.revocations.check(&inbound.peer, inbound.key).await?;
            // The leader checks a forwarded request when it arrives there.
            let unlisted =
                if is_diagnostic { UnlistedPublicKey::Accept } else { UnlistedPublicKey::Refuse };
            let key_check = match inbound.method {
                ForwardRequest::METHOD => GateOutcome::Unchecked,
                _ => self.node.keys.check(&sender, unlisted).await?,
            };
            self.identity.check_observer(inbound.method, client).await?;
            self.identity.check_mirror_key(inbound.method, client).await?;
            self.identity.check_link(inbound.method, client).await?;
            // Diagnostic requests do not use a signer's rights, and must work without a leader.
            let s3_user =
                if is_diagnostic { None } else { self.identity.authenticate(client).await? };
            Ok((key_check, s3_user))
        };

        let (key_check, s3_user) = match inbound.exchange.keep_alive_while(admission).await {
            Ok(result) => result,
            Err(refusal) => return self.refuse(inbound, refusal).await,
        };
        self.node.pausing.note_request(s3_user.as_deref().unwrap_or(caller.name()));
        let client = &match key_check {
            GateOutcome::Listed => caller.without_proof().with_key(inbound.key),
            GateOutcome::Unchecked => caller.without_proof(),
        };

        // Wait for the S3 user's share first, so that the wait counts towards a change's age.
        let class = RequestClass::of(inbound.method, &inbound.message);
        let acquisition = self.identity.take_user_permits(client, s3_user.as_deref(), class);
        let acquisition = timeout_at(inbound.deadline, acquisition);
        match inbound.exchange.keep_alive_while(acquisition).await {
            Ok(Ok(user_permits)) => permits.add(user_permits),
            Ok(Err(refusal)) => return self.refuse(inbound, refusal).await,
            Err(_) => return self.refuse(inbound, Refusal::DeadlineExceeded).await,
        }

        // `seen` is when a gateway last saw the S3 client that requested this change. Refuse the
        // change if that was too long ago, because the client may have given up.
        if let Some(seen) = inbound.seen
            && let Err(refusal) = raft.leader_time().and_then(|now| seen.check_recent(now))
        {
            // Refuse without an entry in the audit log: this refusal is how a gateway learns the
            // leader's time.
            return drop(inbound.exchange.refuse(refusal).await);
        }

        if inbound.method == ForwardRequest::METHOD {
            return Box::pin(self.forward(inbound)).await;
        }

        let reply = match self.start_reply(&mut inbound, client) {
            Ok(reply) => {
                inbound.exchange.keep_alive_while(timeout_at(inbound.deadline, reply)).await
            }
            Err(refusal) => Ok(Err(refusal)),
        };

        match reply.unwrap_or(Err(Refusal::DeadlineExceeded)) {
            // Ignore a failed send. A disconnected client retries if it still needs the reply.
            Ok(reply) => drop(inbound.exchange.reply_encoded(Ok(reply)).await),
            // This request could not wait for its recall. Every client retries after an overload.
            Err(Refusal::Delegated(_)) => self.refuse(inbound, Refusal::Overloaded).await,
            Err(Refusal::LocksCached(files)) => {
                let recall = Box::pin(recall_locks(raft, client, files)).await;
                self.refuse(inbound, recall.err().unwrap_or(Refusal::Overloaded)).await;
            }
            Err(refusal) => self.refuse(inbound, refusal).await,
        }
    }

    /// Records a refusal in the audit log, and sends it to the client.
    async fn refuse(&self, inbound: InboundRequest, refusal: Refusal) {
        let request = NAMESPACE.name(inbound.method);
        let key_user = inbound.key_user.as_deref();
        self.node.raft.audit().add(&caller_of(&inbound), key_user, request, Some(&refusal));
        drop(inbound.exchange.refuse(refusal).await);
    }
}
