//! A user of a simulated cluster. Each user has their own machine.

use super::Member;
use crate::disk::Crash;
use crate::process::Process;
use crate::verdict::AnyError;
use crate::world::Machine;
use dfs_client::{Client, ClientSettings, World};
use dfs_core::wire::Request;
use dfs_transport::endpoint::{Endpoint, EndpointSettings};
use dfs_transport::exchange::CallError;
use dfs_transport::identity::Identity;
use dfs_transport::peers::{ConnectionClass, Destination, Peers};
use serde::de::DeserializeOwned;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::time::Instant;

pub struct User {
    machine: Machine,
    world: World,
    client: Client,
    /// Connections for calls to a specific node. The normal client would choose the node itself.
    peers: Peers,
}

impl User {
    pub(super) fn start(mut machine: Machine, identity: Identity, seeds: Vec<SocketAddr>) -> Result<User, AnyError> {
        let world = machine.boot().world;
        let client = Client::new(&world, identity.clone(), seeds, ClientSettings::default())?;
        let listen = machine.socket_address(0);
        let peers =
            Endpoint::bind(&world, identity, EndpointSettings { listen, ..EndpointSettings::default() })?.peers();
        Ok(User { machine, world, client, peers })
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

    pub fn address(&self) -> IpAddr {
        self.machine.address()
    }

    /// Sends a request to one specific node, with a timeout of one second.
    pub async fn call<R: Request>(&self, member: &Member, request: &R) -> Result<R::Reply, CallError> {
        self.call_at(&member.destination(), request).await
    }

    /// Sends a request to the node at an address, with a timeout of one second.
    pub async fn call_at<R: Request>(&self, to: &Destination, request: &R) -> Result<R::Reply, CallError> {
        let deadline = Instant::now() + Duration::from_secs(1);
        self.peers.call(to, ConnectionClass::Control, request, deadline).await
    }

    /// Sends a request to one specific node, and returns its first message. The timeout is one second.
    pub async fn first_answer<R: Request, A: DeserializeOwned>(
        &self,
        to: &Destination,
        request: &R,
    ) -> Result<A, CallError> {
        let deadline = Instant::now() + Duration::from_secs(1);
        let answer = async {
            let mut exchange = self.peers.open(to, ConnectionClass::Control, request, deadline).await?;
            exchange.receive_message().await
        };
        tokio::time::timeout_at(deadline, answer).await.unwrap_or(Err(CallError::TimedOut))
    }

    /// Suspends the user's client as SIGSTOP does, or resumes it. The caller must not poll its operations meanwhile.
    pub fn set_suspended(&self, is_suspended: bool) {
        if is_suspended { self.machine.pause() } else { self.machine.resume() }
    }

    /// Stops the user's machine at once.
    pub fn crash(&mut self) {
        self.machine.crash(Crash::Process, || {});
    }
}
