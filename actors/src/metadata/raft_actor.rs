//! `RaftActor`: serves Raft requests, and makes the node exit if the Raft engine fails.
//!
//! The actor receives requests from other metadata nodes. It is the first child in the metadata
//! node's supervision tree, because all other actors need the Raft engine. A failed engine cannot
//! restart within the process. The actor therefore fails after every restart, until it reaches the
//! supervisor's restart limit and the node exits with the reason. At most `RAFT_REQUESTS_MAX`
//! requests run at the same time.
//!
//! Cluster time is a clock that all metadata nodes share through the Raft log. While the stored
//! metadata contains deadlines, the leader writes the time to the log every ten seconds.

use crate::metadata::key_gate::PublicKeyGate;
use crate::metadata::revocation_follower::RevocationFollower;
use crate::runtime::listener::{AdmittedRequest, Route};
use dfs_core::advice;
use dfs_core::types::task::TaskName;
use dfs_engine::raft::{RAFT, RaftHandle};
use dfs_metadata::{self as meta, Tick};
use dfs_supervision::slot::ActorSlot;
use dfs_transport::endpoint::Endpoint;
use dfs_transport::world::{OwnedTask, Scope};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use std::time::Duration;
use tokio::time::sleep;

/// How often the leader writes the cluster time to the log while [`meta::needs_ticks`] holds.
const TICK_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum number of concurrent Raft requests.
const RAFT_REQUESTS_MAX: usize = 256;

/// A request from another metadata node to the [`RaftActor`].
pub struct RaftMessage(AdmittedRequest);

/// Creates the listener's route to the [`RaftActor`] in `slot`.
#[must_use]
pub fn route(slot: &ActorSlot<RaftMessage>) -> Route {
    Route::new(RAFT, "RaftActor", RAFT_REQUESTS_MAX, slot, RaftMessage)
}

/// The actor that serves Raft requests, and makes the node exit if the Raft engine fails.
pub struct RaftActor;

/// The arguments for starting a [`RaftActor`].
#[derive(Clone)]
pub struct RaftArguments {
    /// Runs the background tasks of this actor.
    pub scope: Scope,
    /// The Raft engine of this metadata node.
    pub raft: RaftHandle,
    /// This node's network endpoint. The actor sets its cluster id once that is known.
    pub endpoint: Endpoint,
    /// Passes the revocation list to the endpoint. The actor runs it.
    pub revocations: RevocationFollower,
    /// Checks the senders of requests, and adds this node's own key to the list of keys.
    pub keys: PublicKeyGate,
}

/// The state of a running [`RaftActor`].
pub struct RaftActorState {
    scope: Scope,
    raft: RaftHandle,
    keys: PublicKeyGate,
    #[allow(dead_code, reason = "held: they end with the actor")]
    tasks: [OwnedTask<()>; 5],
}

impl Actor for RaftActor {
    type Msg = RaftMessage;
    type State = RaftActorState;
    type Arguments = RaftArguments;

    async fn pre_start(
        &self,
        _: ActorRef<RaftMessage>,
        RaftArguments { scope, raft, endpoint, revocations, keys }: RaftArguments,
    ) -> Result<RaftActorState, ActorProcessingErr> {
        // Load the revocation list before the listener starts, so that it never accepts a revoked
        // peer. If this fails, the `follow` task retries.
        let _ = revocations.catch_up().await;

        let tasks = [
            scope.spawn_permanent(
                TaskName::RaftHealth,
                until_unusable(raft.clone(), endpoint.clone()),
            ),
            scope
                .spawn_transient(TaskName::ClusterId, learn_cluster(raft.clone(), endpoint))
                .owned(),
            scope.spawn_permanent(TaskName::Revocations, revocations.follow()),
            scope.spawn_permanent(TaskName::KeyRegistration, keys.clone().list_own_public_key()),
            scope.spawn_permanent(TaskName::ClusterTime, tick(raft.clone())),
        ];
        Ok(RaftActorState { scope, raft, keys, tasks })
    }

    async fn handle(
        &self,
        _: ActorRef<RaftMessage>,
        RaftMessage(admitted): RaftMessage,
        state: &mut RaftActorState,
    ) -> Result<(), ActorProcessingErr> {
        let raft = state.raft.clone();
        let keys = state.keys.clone();

        admitted.serve(&state.scope, |inbound| async move {
            let sender = inbound.peer_key();
            match keys.check_raft(&sender, inbound.method).await {
                Ok(()) => raft.serve(inbound).await,
                Err(refusal) => Box::pin(raft.turn_away(inbound, refusal)).await,
            }
        });
        Ok(())
    }
}

/// Waits until this node can no longer take part in Raft, and returns the reason.
async fn until_unusable(raft: RaftHandle, endpoint: Endpoint) -> String {
    tokio::select! {
        biased;
        failure = raft.failed() => format!("the Raft engine stopped: {failure}"),
        () = endpoint.outdated() => {
            advice!(
                "the cluster's metadata was recovered without this node; move its data directory \
                 aside and keep it, then run {} (without the service: --join)",
                "disks replace NODE"
            )
            .to_string()
        }
    }
}

/// Sets the endpoint's cluster id once the Raft state contains it.
///
/// From then on, the endpoint refuses peers from other clusters.
async fn learn_cluster(raft: RaftHandle, endpoint: Endpoint) {
    let mut states = raft.states();
    if let Ok(state) = states.wait_for(|state| state.cluster.is_some()).await
        && let Some(cluster) = state.cluster
    {
        endpoint.set_cluster(cluster);
    }
}

/// On the leader, periodically writes the cluster time to the log if the metadata needs it.
async fn tick(raft: RaftHandle) -> ! {
    loop {
        sleep(TICK_INTERVAL).await;
        // Only a leader whose metadata is not outdated may write.
        if !raft.is_leader() || raft.check_history().is_err() {
            continue;
        }

        let now = raft.cluster_time();
        if let Ok(true) = raft.read_local(move |view| meta::needs_ticks(view, now)).await
            && let Err(refusal) = raft.write(Tick).await
        {
            tracing::debug!(%refusal, "failed to write the cluster time");
        }
    }
}
