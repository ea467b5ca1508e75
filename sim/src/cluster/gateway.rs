//! The client of an S3 gateway, on a machine of its own. It has no state, so it can be killed and started at any time.
//!
//! Deliberately absent: HTTP and signatures. The simulator names the signer of each request itself.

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

/// The program that has sent a request to a gateway.
#[derive(Debug, Default)]
pub struct S3Client {
    has_gone: AtomicBool,
}

impl S3Client {
    /// Marks the client as gone, as if it had closed its connection.
    pub fn give_up(&self) {
        self.has_gone.store(true, Ordering::Relaxed);
    }
}

impl Waiter for S3Client {
    fn is_waiting(&self) -> bool {
        !self.has_gone.load(Ordering::Relaxed)
    }
}

pub struct Gateway {
    machine: RefCell<Machine>,
    identity: Identity,
    seeds: Vec<SocketAddr>,
    /// Absent while the gateway is down.
    client: RefCell<Option<Client>>,
}

impl Gateway {
    pub(super) fn start(machine: Machine, identity: Identity, seeds: Vec<SocketAddr>) -> Result<Gateway, AnyError> {
        let gateway = Gateway { machine: machine.into(), identity, seeds, client: RefCell::default() };
        gateway.boot()?;
        Ok(gateway)
    }

    /// Returns the client for the requests of one access key.
    ///
    /// # Panics
    /// If the gateway is down.
    pub fn signed_by(&self, signer: &Signer) -> Client {
        self.signed_for(signer, Arc::default())
    }

    /// Like [`Gateway::signed_by`], for an S3 client that may give up.
    pub fn signed_for(&self, signer: &Signer, waiter: Arc<S3Client>) -> Client {
        self.client.borrow().as_ref().expect("the gateway runs").signed_for(signer.clone(), waiter)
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
        let client = Client::new(&world, self.identity.clone(), self.seeds.clone(), ClientSettings::default())?;
        self.client.replace(Some(client));
        Ok(())
    }
}
