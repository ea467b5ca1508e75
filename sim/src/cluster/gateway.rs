//! A simulated S3 gateway: the client library with a gateway's certificate, on its own machine.
//!
//! A gateway is stateless, so it can be killed and restarted at any time. HTTP and signatures are
//! not simulated: the caller names the signer of each request directly.

use crate::check::verdict::{AnyError, Verdict};
use crate::world::Machine;
use crate::world::disk::Crash;
use dfs_client::{Client, ClientSettings, Waiter};
use dfs_core::wire::metadata::Signer;
use dfs_transport::identity::Identity;
use std::cell::RefCell;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// An S3 client that waits for a gateway's response.
#[derive(Debug, Default)]
pub struct S3Client {
    is_disconnected: AtomicBool,
}

impl S3Client {
    /// Simulates the client closing its connection.
    pub fn give_up(&self) {
        self.is_disconnected.store(true, Ordering::Relaxed);
    }
}

impl Waiter for S3Client {
    fn is_waiting(&self) -> bool {
        !self.is_disconnected.load(Ordering::Relaxed)
    }
}

pub struct Gateway {
    machine: RefCell<Machine>,
    identity: Identity,
    seeds: Vec<SocketAddr>,
    /// The gateway's client for the cluster. `None` while the gateway is down.
    client: RefCell<Option<Client>>,
}

impl Gateway {
    pub(super) fn start(
        machine: Machine,
        identity: Identity,
        seeds: Vec<SocketAddr>,
    ) -> Result<Gateway, AnyError> {
        let gateway =
            Gateway { machine: machine.into(), identity, seeds, client: RefCell::default() };
        gateway.boot()?;
        Ok(gateway)
    }

    /// Returns a client that sends requests on behalf of `signer`.
    ///
    /// # Panics
    /// If the gateway is down.
    pub fn signed_by(&self, signer: &Signer) -> Client {
        self.signed_for(signer, Arc::default())
    }

    /// Returns a client that sends requests on behalf of `signer` for an S3 client.
    ///
    /// The caller can use `s3_client` to simulate a disconnect.
    pub fn signed_for(&self, signer: &Signer, s3_client: Arc<S3Client>) -> Client {
        self.client.borrow().as_ref().expect("the gateway runs").signed_for(
            signer.clone(),
            s3_client,
            Arc::default(),
        )
    }

    pub fn address(&self) -> IpAddr {
        self.machine.borrow().address()
    }

    pub fn jump_clock(&self, ms: i64) {
        self.machine.borrow().jump_clock(ms);
    }

    /// Kills the gateway. It sends nothing more, so its uploads stay open.
    pub fn kill(&self) {
        self.machine.borrow_mut().crash(Crash::Process, || {});
        self.client.take();
    }

    /// Starts a gateway that is down.
    pub fn boot(&self) -> Verdict {
        let world = self.machine.borrow_mut().boot().world;
        let client = Client::new(
            &world,
            self.identity.clone(),
            self.seeds.clone(),
            ClientSettings::default(),
        )?;
        self.client.replace(Some(client));
        Ok(())
    }
}
