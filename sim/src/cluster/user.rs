//! A user of a simulated cluster. Each user has their own machine.

use super::Member;
use crate::check::verdict::AnyError;
use crate::world::Machine;
use crate::world::clock::SimWallClock;
use crate::world::disk::Crash;
use crate::world::process::Process;
use dfs_client::{Client, ClientSettings, World};
use dfs_core::limit::{METADATA_ATTEMPT_MS, METADATA_WORK_MS};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{OperationId, RequestId};
use dfs_core::wire::Request;
use dfs_core::wire::metadata::{RequestKey, ShowTime};
use dfs_transport::endpoint::{Endpoint, EndpointSettings};
use dfs_transport::exchange::CallError;
use dfs_transport::identity::Identity;
use dfs_transport::leader::{MetadataLeader, Patience};
use dfs_transport::peers::{ConnectionClass, Destination, Peers};
use serde::de::DeserializeOwned;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// For how long [`User::ask`] retries a request.
const RETRY_TIME: Duration = Duration::from_secs(10);

const PATIENCE: Patience = Patience {
    silence: Duration::from_millis(METADATA_ATTEMPT_MS),
    total: Duration::from_millis(METADATA_WORK_MS),
};

/// A failed request to the metadata leader.
#[derive(Debug)]
pub struct Rejection {
    /// The error of the last attempt.
    pub error: CallError,
    /// True if no attempt took effect, and none can take effect later.
    pub has_no_effect: bool,
}

/// A user's machine and client.
pub struct User {
    machine: Machine,
    world: World,
    client: Client,
    identity: Identity,
    seeds: Vec<SocketAddr>,
    /// Connections for calls to a specific node. The normal client would choose the node itself.
    peers: Peers,
    /// Sends raw requests to the metadata leader, bypassing the normal client's checks.
    leader: MetadataLeader,
}

impl User {
    /// Boots a user's machine and starts a client. `seeds` are addresses of metadata nodes.
    pub(super) fn start(
        mut machine: Machine,
        identity: Identity,
        seeds: Vec<SocketAddr>,
    ) -> Result<User, AnyError> {
        let world = machine.boot().world;

        // Do not wait for the space of deleted files, which would take longer than a round of faults.
        let defaults = ClientSettings::default();
        let settings = ClientSettings { space_timeout: defaults.too_few_nodes_timeout, ..defaults };
        let client = Client::new(&world, identity.clone(), seeds.clone(), settings)?;

        // Open a second endpoint, on any free port, for raw requests that bypass the client.
        let listen = machine.socket_address(0);
        let endpoint = Endpoint::bind(
            &world,
            identity.clone(),
            EndpointSettings { listen, ..EndpointSettings::default() },
        )?;
        let peers = endpoint.peers();
        let leader = MetadataLeader::new(
            endpoint,
            seeds.iter().copied().map(Into::into).collect(),
            PATIENCE,
        );

        Ok(User { machine, world, client, identity, seeds, peers, leader })
    }

    /// Starts another process with this user's identity, at the address of `machine`.
    pub fn start_beside(&self, machine: &Machine) -> Result<User, AnyError> {
        User::start(machine.beside(self.machine.name()), self.identity.clone(), self.seeds.clone())
    }

    /// Returns another client on the user's machine.
    pub fn new_client(&self, settings: ClientSettings) -> Result<Client, AnyError> {
        Ok(Client::new(&self.world, self.identity.clone(), self.seeds.clone(), settings)?)
    }

    pub fn world(&self) -> &World {
        &self.world
    }

    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Returns the process of the user's client.
    ///
    /// # Panics
    /// If the user's machine has crashed.
    pub fn process(&self) -> &Process {
        self.machine.process().expect("the user's machine runs")
    }

    pub fn wall_clock(&self) -> &SimWallClock {
        self.machine.wall_clock()
    }

    pub fn address(&self) -> IpAddr {
        self.machine.address()
    }

    /// Sends any request to the metadata leader, and retries it for [`RETRY_TIME`].
    pub async fn ask<R: Request>(&self, request: &R) -> Result<R::Reply, Rejection> {
        // `call` invokes this callback from the second failure on. In that case, an earlier attempt
        // may still be in flight.
        let was_retried = AtomicBool::new(false);
        let patience = |_: &CallError| {
            was_retried.store(true, Ordering::Relaxed);
            RETRY_TIME
        };

        self.process().run(Box::pin(self.leader.call(request, patience))).await.map_err(|error| {
            // Only these refusals, which come from the state machine, prove that the request had no
            // effect. After any other error, an earlier leader may have executed it.
            let is_refused = matches!(
                error,
                CallError::Refused(
                    Refusal::AccessDenied { .. }
                        | Refusal::DirectoryGone
                        | Refusal::NotFound
                        | Refusal::QuotaExceeded(_)
                )
            );
            Rejection { error, has_no_effect: is_refused && !was_retried.load(Ordering::Relaxed) }
        })
    }

    /// Returns a new request key, which makes a request's retries idempotent.
    pub async fn new_request_key(&self) -> Result<RequestKey, CallError> {
        // The key carries the cluster time of the first attempt, so ask the leader for the time.
        let first_tried = self.ask(&ShowTime {}).await.map_err(|rejection| rejection.error)?.time;

        let World { entropy, wall_clock, .. } = &self.world;
        let id = RequestId(entropy.wide_number());
        let operation = OperationId(entropy.number());
        Ok(RequestKey {
            id,
            first_tried,
            time: wall_clock.now().into(),
            operation,
            session: None,
            program: None,
        })
    }

    /// Sends a request to one specific node, with a timeout of one second.
    pub async fn call<R: Request>(
        &self,
        member: &Member,
        request: &R,
    ) -> Result<R::Reply, CallError> {
        self.call_at(&member.destination(), request).await
    }

    /// Sends a request to the node at an address, with a timeout of one second.
    pub async fn call_at<R: Request>(
        &self,
        destination: &Destination,
        request: &R,
    ) -> Result<R::Reply, CallError> {
        let deadline = Instant::now() + Duration::from_secs(1);
        self.peers.call(destination, ConnectionClass::Control, request, deadline).await
    }

    /// Sends a request to one node, and waits up to one second for the first response message.
    pub async fn first_answer<R: Request, A: DeserializeOwned>(
        &self,
        destination: &Destination,
        request: &R,
    ) -> Result<A, CallError> {
        let deadline = Instant::now() + Duration::from_secs(1);
        let answer = async {
            let mut exchange =
                self.peers.open(destination, ConnectionClass::Control, request, deadline).await?;
            exchange.receive_message().await
        };

        tokio::time::timeout_at(deadline, answer).await.unwrap_or(Err(CallError::TimedOut))
    }

    /// Suspends the user's client as SIGSTOP does, or resumes it.
    ///
    /// The caller must not poll the client's operations while it is suspended.
    pub fn set_suspended(&self, is_suspended: bool) {
        if is_suspended { self.machine.pause() } else { self.machine.resume() }
    }

    /// Stops the user's machine at once.
    pub fn crash(&mut self) {
        self.machine.crash(Crash::Process, || {});
    }
}
