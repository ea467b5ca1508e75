//! A fake cluster in memory.
//!
//! Its nodes have real network endpoints on loopback, but store everything in maps. Tests can
//! switch faults on and off.
//!
//! The tests run in real time, on machines that may be busy. So they do not measure how quickly the
//! client reacts to a fault: the simulator does. They show that it reacts without waiting for a
//! timeout, by setting the timeout to [`NEVER`].

use crate::metadata::Metadata;
use crate::storage::{Fault, Storage};
use bytes::Bytes;
use dfs_client::{Client, ClientSettings};
use dfs_core::types::id::{NodeId, Role};
use dfs_core::types::task::TaskName;
use dfs_core::wire::NodeAddress;
use dfs_transport::address::HostAddress;
use dfs_transport::authority::Authority;
use dfs_transport::endpoint::{Endpoint, EndpointSettings};
use dfs_transport::identity::Identity;
use dfs_transport::world::World;
use std::fs::Permissions;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);
/// The longest time that a test waits for anything.
pub const PATIENCE: Duration = Duration::from_secs(60);
/// A timeout or delay that no test outlasts.
pub const NEVER: Duration = Duration::from_secs(3600);

/// Three metadata nodes that share one state, and some storage nodes.
pub struct Cluster {
    pub world: World,
    pub metadata: Arc<Metadata>,
    pub storage: Vec<Arc<Storage>>,
    authority: Authority,
    /// The metadata nodes' endpoints, followed by the storage nodes' endpoints.
    endpoints: Vec<Endpoint>,
}

impl Cluster {
    /// Starts a cluster with three storage nodes. The first metadata node is the leader.
    pub fn start() -> Cluster {
        Cluster::with_storage_nodes(3)
    }

    /// Starts three fake metadata nodes and `count` fake storage nodes on loopback.
    pub fn with_storage_nodes(count: u64) -> Cluster {
        let world = World::production("test");
        let authority = Authority::create(&world).unwrap();

        let bind = |role, id: u64| {
            let identity = issue_identity(&authority, &world, role, &id.to_string());
            let listen = (Ipv4Addr::LOCALHOST, 0).into();
            Endpoint::bind(
                &world,
                identity,
                EndpointSettings { listen, ..EndpointSettings::default() },
            )
            .unwrap()
        };
        let address = |endpoint: &Endpoint, id| NodeAddress {
            node: NodeId(id),
            address: endpoint.local_address().unwrap(),
        };

        let metadata_endpoints: Vec<Endpoint> =
            (1..=3).map(|id| bind(Role::Metadata, id)).collect();
        let members = metadata_endpoints
            .iter()
            .zip(1..)
            .map(|(endpoint, id)| address(endpoint, id))
            .collect();

        let storage_endpoints: Vec<Endpoint> =
            (1..=count).map(|id| bind(Role::Storage, id)).collect();
        let nodes: Vec<NodeAddress> =
            storage_endpoints.iter().zip(1..).map(|(endpoint, id)| address(endpoint, id)).collect();
        let storage: Vec<Arc<Storage>> =
            nodes.iter().map(|node| Arc::new(Storage::new(node.node))).collect();
        let metadata = Arc::new(Metadata::new(members, nodes));

        for (endpoint, id) in metadata_endpoints.iter().zip(1..) {
            world.scope.spawn_transient(
                TaskName::Listener,
                endpoint.serve(metadata.member(&world, NodeId(id))),
            );
        }
        for (endpoint, node) in storage_endpoints.iter().zip(&storage) {
            world.scope.spawn_transient(
                TaskName::Listener,
                endpoint.serve(node.dispatch(&world, &storage)),
            );
        }

        let endpoints = metadata_endpoints.into_iter().chain(storage_endpoints).collect();
        Cluster { world, metadata, storage, authority, endpoints }
    }

    /// Creates a client that waits for slow storage nodes, so that a busy machine changes nothing.
    pub fn client(&self) -> Client {
        let settings = ClientSettings {
            connect_timeout: PATIENCE,
            stall_timeout: NEVER,
            write_patience: NEVER,
            ..ClientSettings::default()
        };
        self.client_with(self.metadata.addresses(), settings)
    }

    /// Creates a client that first contacts the metadata nodes at `seeds`.
    pub fn client_with(&self, seeds: Vec<SocketAddr>, settings: ClientSettings) -> Client {
        self.client_in(&self.world, seeds, settings)
    }

    /// Creates a client in another [`World`].
    pub fn client_in(
        &self,
        world: &World,
        seeds: impl IntoIterator<Item: Into<HostAddress>>,
        settings: ClientSettings,
    ) -> Client {
        let identity = issue_identity(&self.authority, &self.world, Role::Client, "test");
        let listen = Some((Ipv4Addr::LOCALHOST, 0).into());
        Client::new(world, identity, seeds, ClientSettings { listen, ..settings }).unwrap()
    }

    /// Creates a directory with a cluster file, and with a certificate and key for a new client.
    pub fn directory(&self) -> TempDir {
        let credentials = self
            .authority
            .issue(Role::Client, "stranger", YEAR, self.world.wall_clock.now())
            .unwrap();
        let directory = tempfile::tempdir().unwrap();
        let write =
            |name: &str, text: &str| std::fs::write(directory.path().join(name), text).unwrap();

        write("ca.pem", self.authority.certificate_pem());
        write("client.pem", &credentials.certificate_pem);
        write("client.key", &credentials.key_pem);
        std::fs::set_permissions(
            directory.path().join("client.key"),
            Permissions::from_mode(0o600),
        )
        .unwrap();

        let addresses: Vec<String> =
            self.metadata.addresses().iter().map(SocketAddr::to_string).collect();
        let paths = r#"ca = "ca.pem"
certificate = "client.pem"
key = "client.key""#;
        write("client.toml", &format!("addresses = {addresses:?}\n{paths}\n"));
        directory
    }

    /// Returns an address at which no node responds.
    pub async fn dead_address(&self) -> SocketAddr {
        let identity = issue_identity(&self.authority, &self.world, Role::Metadata, "9");
        let listen = (Ipv4Addr::LOCALHOST, 0).into();
        let settings = EndpointSettings { listen, ..EndpointSettings::default() };
        let endpoint = Endpoint::bind(&self.world, identity, settings).unwrap();

        let address = endpoint.local_address().unwrap();
        endpoint.close().await;
        address
    }

    /// Stops a storage node.
    pub async fn kill(&self, node: NodeId) {
        // The storage nodes' endpoints come after those of the metadata nodes.
        let position = self.endpoints.len() - self.storage.len() + self.position(node);
        self.storage[self.position(node)].set_fault(Fault::Dead);
        self.endpoints[position].close().await;
    }

    pub fn set_fault(&self, node: NodeId, fault: Fault) {
        self.storage[self.position(node)].set_fault(fault);
    }

    /// Returns the node's index in `storage`.
    fn position(&self, node: NodeId) -> usize {
        self.storage.iter().position(|storage| storage.node() == node).unwrap()
    }

    /// Returns the total size in bytes of all chunks on all nodes.
    pub fn stored_bytes(&self) -> u64 {
        self.storage.iter().map(|node| node.stored_bytes()).sum()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.world.scope.kill();
    }
}

/// Issues a certificate and key that are valid for a year.
fn issue_identity(authority: &Authority, world: &World, role: Role, name: &str) -> Identity {
    let credentials = authority.issue(role, name, YEAR, world.wall_clock.now()).unwrap();
    Identity::from_pem(
        authority.certificate_pem(),
        &credentials.certificate_pem,
        &credentials.key_pem,
    )
    .unwrap()
}

/// Awaits `work`, and panics if it takes longer than [`PATIENCE`].
pub async fn within_patience<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, work).await.expect("the work ends in time")
}

/// Polls `is_met` until it returns true, and panics after [`PATIENCE`].
pub async fn wait_until(mut is_met: impl FnMut() -> bool) {
    within_patience(async {
        while !is_met() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    })
    .await;
}

/// Returns `length` pseudo-random bytes, which are the same in each call.
pub fn content(length: usize) -> Bytes {
    // Use the top byte of a linear congruential generator.
    let mut state = 1_u32;
    let mut next = || {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        (state >> 24) as u8
    };
    (0..length).map(|_| next()).collect::<Vec<u8>>().into()
}
