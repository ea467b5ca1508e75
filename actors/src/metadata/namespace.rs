//! `NamespaceActor`: serves the requests of clients about files, directories and the cluster.
//!
//! The actor has no data of its own: the Raft engine stores the metadata. Each request runs in its own task, which uses
//! the Raft engine and the `NodeWatcher`. In the supervision tree of a metadata node, the actor starts after the
//! `NodeWatcher`. It serves up to [`METADATA_REQUESTS_MAX`] requests at the same time, and up to
//! [`METADATA_REQUESTS_PER_CLIENT_MAX`] for one client or access key. Long results are divided into pages.
//!
//! The leader sends keep-alives while it works on a request. Metadata nodes that are not the leader forward requests of
//! clients that cannot reach it.
//!
//! Before a read, the leader confirms with a majority that it still leads (read index, section 6.4 of Ongaro's
//! dissertation on Raft). This makes reads linearizable. The leader also chooses the storage nodes for new chunks,
//! because only the leader knows which nodes are healthy.

mod access;
mod access_key;
mod backup;
mod commit;
mod credential;
mod forward;
mod joining;
mod keeper;
mod location;
mod object;
mod operation;
mod overview;
mod problem;
mod revocation;
mod session;
mod small_file;
mod upgrade;
mod upload;
mod usage;

pub use problem::QuotaCount;
pub use small_file::IdPool;

use crate::metadata::event_log::EventLog;
use crate::metadata::key_gate::{KeyGate, Passage, Sender};
use crate::metadata::node_watcher::{BackupNodes, FreedSpace, WatcherHandle};
use crate::metadata::repair_scheduler::RepairHandle;
use crate::metadata::revocation_follower::RevocationFollower;
use crate::metadata::session_watcher::SessionHandle;
use crate::runtime::listener::{AdmittedRequest, Route, caller_of};
use crate::runtime::seat::Seat;
use dfs_core::limit::{METADATA_REQUESTS_MAX, METADATA_REQUESTS_PER_CLIENT_MAX};
use dfs_core::meta::{self, Caller, LogCommand};
use dfs_core::refusal::Refusal;
use dfs_core::wire::Request;
use dfs_core::wire::metadata::{
    AbortUpload, AddUser, AllocateGroup, ChangeGrant, ChangeOwner, ChangeSettings, CheckUsage, ClusterStatus,
    ClusterSummary, Commit, CountCopies, CreateBlob, DeleteFile, DeleteFiles, DiscardUnknown, EndSession,
    ExchangeNames, ExcuseMembers, ExplainChunks, FindChanged, FindConflict, FindEntry, FindReceipts, FindUnlinked,
    ForwardRequest, ListClaims, ListDegradedFiles, ListDeleted, ListEvents, ListExtents, ListFiles, ListGrants,
    ListLevel, ListNodes, ListQuotas, ListRevocations, ListSessions, ListUploads, ListUsage, ListUsers, LocateGroups,
    LocateUpload, MakeDirectory, MakeLink, MoveName, NodeHistory, Once, OpenEntry, OpenSession, PrepareBlob, Purge,
    RaiseLevel, ReadBackup, RemoveDirectory, RemoveUser, RenewSession, ReserveInodes, ResumeUpload, RevokeKey,
    SetAttributes, SetClaim, SetMembership, SetNote, SetQuota, SetReplication, ShowGrants, ShowReplication,
    ShowSettings, ShowSpace, ShowTime, ShowUsage, ShowUser, StatFile, TakeSnapshot, WhoAmI, WhoLeads,
};
use dfs_core::wire::request::NAMESPACE;
use dfs_engine::audit;
use dfs_engine::raft::RaftHandle;
use dfs_transport::endpoint::{Endpoint, InboundRequest};
use dfs_transport::world::{Entropy, Scope};
use futures_util::TryFutureExt;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use std::future::Future;

/// The requests that are served even if the metadata is an old copy. They show what has happened.
const DIAGNOSIS: [u8; 7] = [
    WhoLeads::METHOD,
    ClusterStatus::METHOD,
    ListNodes::METHOD,
    NodeHistory::METHOD,
    ListEvents::METHOD,
    ShowSettings::METHOD,
    ForwardRequest::METHOD,
];

/// A message to the [`NamespaceActor`].
pub enum NamespaceMessage {
    /// Serve this request of a client.
    Serve(AdmittedRequest),
}

/// Creates the route by which the `ListenerActor` passes requests about files and the cluster to the
/// [`NamespaceActor`]. `seat` refers to that actor.
///
/// Clients send most of them. Storage nodes also use this route to find the metadata leader.
#[must_use]
pub fn route(seat: &Seat<NamespaceMessage>) -> Route {
    Route::new(NAMESPACE, "NamespaceActor", METADATA_REQUESTS_MAX, seat, NamespaceMessage::Serve)
        .shared(METADATA_REQUESTS_PER_CLIENT_MAX)
}

/// The actor that serves requests about files, directories and the cluster.
pub struct NamespaceActor;

/// The arguments for starting a [`NamespaceActor`].
#[derive(Clone)]
pub struct NamespaceArguments {
    /// Runs the tasks that serve the requests.
    pub scope: Scope,
    /// The Raft engine, which stores the metadata.
    pub raft: RaftHandle,
    /// The network endpoint of this node, for requests that are forwarded to the leader.
    pub endpoint: Endpoint,
    /// Knows which storage nodes are healthy and can store new chunks.
    pub watcher: WatcherHandle,
    /// Knows how far the repair of missing copies has progressed.
    pub repair: RepairHandle,
    /// Knows which sessions are alive.
    pub sessions: SessionHandle,
    /// Knows what the freeing of space waits for.
    pub freed: FreedSpace,
    /// Knows which storage nodes may fetch backups.
    pub backups: BackupNodes,
    /// Knows which senders are revoked.
    pub revocations: RevocationFollower,
    /// Knows which keys the cluster accepts.
    pub keys: KeyGate,
    /// The source of random numbers for the choice of storage nodes.
    pub entropy: Entropy,
    /// Blob numbers for small files.
    pub ids: IdPool,
    /// The last count of the quotas that are nearly full.
    pub full_quotas: QuotaCount,
    /// Records decisions for operators.
    pub events: EventLog,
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
        let arguments = state.clone();
        admitted.serve(&state.scope, |inbound| async move { arguments.serve(inbound).await });
        Ok(())
    }
}

impl NamespaceArguments {
    async fn serve(&self, mut inbound: InboundRequest) {
        let caller = caller_of(&inbound);
        let (raft, client) = (&self.raft, &caller);
        if audit::is_enabled() {
            inbound.key_user = inbound.exchange.keep_alive_while(Box::pin(raft.key_user(client))).await;
        }
        let sender = Sender::of(&inbound);
        let admission = async {
            let is_diagnosis = DIAGNOSIS.contains(&inbound.method);
            if !is_diagnosis {
                raft.check_history()?;
                // The last leader may have revoked the key of the sender.
                raft.settle().await?;
            }
            self.revocations.check(&inbound.peer, inbound.key).await?;
            // The leader checks a forwarded request when it arrives there.
            let passage = match inbound.method {
                ForwardRequest::METHOD => Passage::Unchecked,
                _ => self.keys.check(&sender, is_diagnosis).await?,
            };
            self.check_observer(inbound.method, client).await.map(|()| passage)
        };
        let client = &match inbound.exchange.keep_alive_while(admission).await {
            Ok(Passage::Listed) => caller.with_key(inbound.key),
            Ok(Passage::Unchecked) => caller,
            Err(refusal) => return refuse(inbound, refusal).await,
        };
        if let Some(Err(refusal)) = inbound.seen.map(|seen| seen.check_recent(raft.leader_time()?)) {
            // This is how a gateway learns the time, so it is nothing for the audit log.
            return drop(inbound.exchange.refuse(refusal).await);
        }
        // In a build without optimisation, each match needs much of the stack. So the largest one has returned before the others run.
        if let Some(inbound) = self.serve_common(inbound, client).await {
            Box::pin(self.serve_keepers(inbound, client)).await;
        }
    }

    /// Serves a request about files, users or nodes. Returns any other request.
    async fn serve_common(&self, inbound: InboundRequest, client: &Caller) -> Option<InboundRequest> {
        let raft = &self.raft;
        match inbound.method {
            CreateBlob::METHOD => respond(inbound, |request, deadline| self.create(request, client, deadline)).await,
            AllocateGroup::METHOD => {
                respond(inbound, |request, deadline| self.allocate(request, client, deadline)).await;
            }
            Once::<Commit>::METHOD => respond(inbound, |request, _| self.commit(request, client)).await,
            PrepareBlob::METHOD => respond(inbound, |request, deadline| self.prepare(request, client, deadline)).await,
            ResumeUpload::METHOD => respond(inbound, |request, _| self.resume(request, client)).await,
            LocateUpload::METHOD => respond(inbound, |request, _| self.locate_upload(request, client)).await,
            StatFile::METHOD => {
                respond(inbound, |StatFile { target }, _| self.look_up(client, move |access| access.stat(&target)))
                    .await;
            }
            ListFiles::METHOD => {
                respond(inbound, |request, _| self.read(client, move |access| access.list(&request))).await;
            }
            ListLevel::METHOD => {
                respond(inbound, |request, _| self.read(client, move |access| access.list_level(&request))).await;
            }
            ListUploads::METHOD => {
                respond(inbound, |request, _| self.read(client, move |access| access.list_uploads(&request))).await;
            }
            ListDeleted::METHOD => {
                respond(inbound, |request, _| {
                    let now = raft.cluster_time();
                    self.read(client, move |access| access.list_deleted(now, &request))
                })
                .await;
            }
            LocateGroups::METHOD => respond(inbound, |request, _| self.locate(request, client)).await,
            OpenEntry::METHOD => respond(inbound, |request, _| self.open(request, client)).await,
            Once::<DeleteFile>::METHOD => self.write::<DeleteFile>(inbound, client).await,
            Once::<DeleteFiles>::METHOD => self.write::<DeleteFiles>(inbound, client).await,
            Once::<MoveName>::METHOD => self.write::<MoveName>(inbound, client).await,
            Once::<ExchangeNames>::METHOD => self.write::<ExchangeNames>(inbound, client).await,
            Once::<MakeDirectory>::METHOD => self.write::<MakeDirectory>(inbound, client).await,
            Once::<RemoveDirectory>::METHOD => self.write::<RemoveDirectory>(inbound, client).await,
            Once::<MakeLink>::METHOD => self.write::<MakeLink>(inbound, client).await,
            Once::<Purge>::METHOD => self.change::<Purge>(inbound, client).await,
            Once::<ReserveInodes>::METHOD => self.write::<ReserveInodes>(inbound, client).await,
            Once::<SetAttributes>::METHOD => self.write::<SetAttributes>(inbound, client).await,
            Once::<ChangeOwner>::METHOD => self.write::<ChangeOwner>(inbound, client).await,
            FindChanged::METHOD => {
                respond(inbound, |request, _| self.read(client, move |access| access.find_changed(&request))).await;
            }
            ExcuseMembers::METHOD => {
                respond(inbound, |request: ExcuseMembers, _| raft.write_for(client, request)).await;
            }
            FindEntry::METHOD => {
                respond(inbound, |FindEntry { target }, _| {
                    self.look_up(client, move |access| access.find_entry(&target))
                })
                .await;
            }
            ListExtents::METHOD => {
                respond(inbound, |request, _| self.read(client, move |access| access.list_extents(&request))).await;
            }
            Once::<OpenSession>::METHOD => self.write::<OpenSession>(inbound, client).await,
            RenewSession::METHOD => respond(inbound, |request, _| self.renew(request, client)).await,
            EndSession::METHOD => {
                respond(inbound, |EndSession { session }, _| self.sessions.end(raft, &self.events, session, client))
                    .await;
            }
            SetClaim::METHOD => respond(inbound, |request, _| self.set_claim(request, client)).await,
            FindConflict::METHOD => respond(inbound, |request, _| self.find_conflict(request, client)).await,
            FindUnlinked::METHOD => {
                respond(inbound, |request: FindUnlinked, _| {
                    self.read(client, move |access| access.find_unlinked(&request))
                })
                .await;
            }
            ListSessions::METHOD => {
                respond(inbound, |request: ListSessions, _| {
                    self.read(client, move |access| access.list_sessions(&request))
                })
                .await;
            }
            ListClaims::METHOD => {
                respond(inbound, |request: ListClaims, _| {
                    self.read(client, move |access| access.list_claims(&request))
                })
                .await;
            }
            WhoLeads::METHOD => respond(inbound, |WhoLeads {}, _| async { Ok(raft.leadership()) }).await,
            ListNodes::METHOD => respond(inbound, |request, deadline| self.nodes(request, deadline)).await,
            ClusterStatus::METHOD => {
                let level = inbound.build.levels.newest;
                let limited = move |summary: ClusterSummary| summary.limited_to(level);
                respond(inbound, |ClusterStatus {}, deadline| self.overview(deadline).map_ok(limited)).await;
            }
            NodeHistory::METHOD => respond(inbound, |request, deadline| self.history(request, deadline)).await,
            ShowTime::METHOD => respond(inbound, |ShowTime {}, _| raft.look_up(|view| meta::time(view))).await,
            ShowSettings::METHOD => respond(inbound, |ShowSettings {}, _| self.settings()).await,
            Once::<ChangeSettings>::METHOD => self.change::<ChangeSettings>(inbound, client).await,
            Once::<SetReplication>::METHOD => {
                respond(inbound, async |request: Once<SetReplication>, _| Ok(self.record(client, request).await?.after))
                    .await
            }
            ShowReplication::METHOD => {
                respond(inbound, |ShowReplication { target }, _| {
                    self.read(client, move |access| access.show_replication(&target))
                })
                .await;
            }
            Once::<SetQuota>::METHOD => {
                respond(inbound, async |request: Once<SetQuota>, _| Ok(self.record(client, request).await?.after)).await
            }
            ShowUsage::METHOD => {
                respond(inbound, |request, _| self.read(client, move |access| access.show_usage(&request))).await;
            }
            ListUsage::METHOD => {
                respond(inbound, |request, _| self.read(client, move |access| access.list_usage(&request))).await;
            }
            ListQuotas::METHOD => {
                respond(inbound, |request, _| self.read(client, move |access| access.list_quotas(&request))).await;
            }
            ShowSpace::METHOD => respond(inbound, |request, deadline| self.space(request, client, deadline)).await,
            AbortUpload::METHOD => respond(inbound, |request: AbortUpload, _| raft.write_for(client, request)).await,
            CheckUsage::METHOD => {
                respond(inbound, |request, _| self.read(client, move |access| access.check_usage(&request))).await;
            }
            ListEvents::METHOD => {
                let level = inbound.build.levels.newest;
                respond(inbound, |ListEvents { first }, _| {
                    self.read(client, move |access| access.events(first, level))
                })
                .await;
            }
            FindReceipts::METHOD => {
                respond(inbound, |request, _| raft.read(move |view| meta::find_receipts(view, &request))).await;
            }
            ExplainChunks::METHOD => respond(inbound, |request, deadline| self.explain(request, deadline)).await,
            ListDegradedFiles::METHOD => {
                respond(inbound, |ListDegradedFiles {}, deadline| self.degraded_files(client, deadline)).await;
            }
            CountCopies::METHOD => {
                respond(inbound, |request, deadline| self.count_copies(request, client, deadline)).await
            }
            DiscardUnknown::METHOD => respond(inbound, |request, _| self.discard_unknown(request, client)).await,
            ReadBackup::METHOD => {
                let sender = inbound.peer.clone();
                respond(inbound, |request, _| self.read_backup(request, sender)).await;
            }
            Once::<RevokeKey>::METHOD => {
                let sender = inbound.key;
                respond(inbound, |request, _| self.revoke_key(request, client, sender)).await;
            }
            ListRevocations::METHOD => {
                let level = inbound.build.levels.newest;
                respond(inbound, |ListRevocations { first }, _| {
                    raft.read(move |view| meta::revocations_up_to(view, level, first))
                })
                .await;
            }
            Once::<AddUser>::METHOD => respond(inbound, |request, _| self.add_user(request, client)).await,
            Once::<RemoveUser>::METHOD => self.change::<RemoveUser>(inbound, client).await,
            Once::<SetMembership>::METHOD => self.change::<SetMembership>(inbound, client).await,
            Once::<ChangeGrant>::METHOD => self.change::<ChangeGrant>(inbound, client).await,
            WhoAmI::METHOD => respond(inbound, |WhoAmI {}, _| self.look_up(client, |access| access.who_am_i())).await,
            ShowUser::METHOD => {
                respond(inbound, |ShowUser { name }, _| self.look_up(client, move |access| access.show_user(&name)))
                    .await;
            }
            ListUsers::METHOD => {
                respond(inbound, |request, _| self.read(client, move |access| access.list_users(&request))).await;
            }
            ListGrants::METHOD => {
                respond(inbound, |request, _| self.read(client, move |access| access.list_grants(&request))).await;
            }
            ShowGrants::METHOD => {
                respond(inbound, |request, _| self.read(client, move |access| access.show_grants(&request))).await;
            }
            TakeSnapshot::METHOD => respond(inbound, |request, _| self.take_snapshot(request)).await,
            Once::<RaiseLevel>::METHOD => respond(inbound, |request, _| self.raise_level(request, client)).await,
            Once::<SetNote>::METHOD => self.write::<SetNote>(inbound, client).await,
            ForwardRequest::METHOD => Box::pin(self.forward(inbound)).await,
            _ => return Some(inbound),
        }
        None
    }

    /// Serves a request that is written to the Raft log as it is.
    async fn write<R>(&self, inbound: InboundRequest, client: &Caller)
    where
        Once<R>: Request + LogCommand<Outcome = <Once<R> as Request>::Reply>,
    {
        respond(inbound, |request: Once<R>, _| self.raft.write_for(client, request)).await;
    }

    /// Like [`NamespaceArguments::write`], for a request that causes events.
    async fn change<R>(&self, inbound: InboundRequest, client: &Caller)
    where
        Once<R>: Request + LogCommand<Outcome = <Once<R> as Request>::Reply>,
    {
        respond(inbound, |request: Once<R>, _| self.record(client, request)).await;
    }
}

/// Decodes a request, runs `answer` until the deadline, and sends its reply or the reason for refusing the request. The
/// sender receives keep-alives meanwhile.
async fn respond<R, F>(mut inbound: InboundRequest, answer: impl FnOnce(R, tokio::time::Instant) -> F)
where
    R: Request,
    F: Future<Output = Result<R::Reply, Refusal>>,
{
    let deadline = inbound.deadline;
    let answered = match inbound.decode::<R>() {
        Ok(request) => {
            // Without the box, every request would copy as many bytes as the largest future has, several times.
            let answered = tokio::time::timeout_at(deadline, Box::pin(answer(request, deadline)));
            inbound.exchange.keep_alive_while(answered).await.unwrap_or(Err(Refusal::DeadlineExceeded))
        }
        Err(refusal) => Err(refusal),
    };
    match answered {
        // If the client has disconnected, it repeats the request when it still needs the reply.
        Ok(reply) => drop(inbound.exchange.reply(&reply).await),
        Err(refusal) => refuse(inbound, refusal).await,
    }
}

async fn refuse(inbound: InboundRequest, refusal: Refusal) {
    audit::record_refusal(&caller_of(&inbound), inbound.key_user.as_deref(), NAMESPACE.name(inbound.method), &refusal);
    drop(inbound.exchange.refuse(refusal).await);
}
