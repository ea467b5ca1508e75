//! A test client that sends single requests to nodes, with a valid certificate for any role.

use crate::cluster::{Cluster, CommandResult, executable};
use dfs_core::types::id::{NodeId, OperationId, RequestId, Role};
use dfs_core::types::name::FileName;
use dfs_core::types::time::FileTime;
use dfs_core::wire::Request;
use dfs_core::wire::metadata::{
    Commit, CommitTarget, Expect, FileAttributes, FileInfo, NewInode, RequestKey, ShowTime,
    UploadedBytes,
};
use dfs_transport::endpoint::{Endpoint, EndpointSettings};
use dfs_transport::exchange::CallError;
use dfs_transport::identity::Identity;
use dfs_transport::peers::{ConnectionClass, Destination, Peers};
use dfs_transport::world::World;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// A test client with its own certificate and connections.
pub struct TestPeer {
    pub peers: Peers,
    #[allow(dead_code, reason = "held: its tasks end with it")]
    world: World,
}

impl TestPeer {
    /// Creates a client with a certificate for `role` and `name`. Issues the certificate if
    /// necessary.
    pub fn new(cluster: &Cluster, role: Role, name: &str) -> TestPeer {
        TestPeer::with_identity(identity(cluster, role, name))
    }

    /// Creates a client with an existing certificate.
    pub fn with_identity(identity: Identity) -> TestPeer {
        let world = World::production("caller");
        let settings = EndpointSettings {
            listen: "127.0.0.1:0".parse().unwrap(),
            ..EndpointSettings::default()
        };
        let endpoint = Endpoint::bind(&world, identity, settings).expect("a socket");
        TestPeer { peers: endpoint.peers(), world }
    }

    /// Sends a request on the control connection, and waits for the reply.
    pub async fn call<R: Request>(
        &self,
        to: &Destination,
        request: &R,
    ) -> Result<R::Reply, CallError> {
        self.peers.call(to, ConnectionClass::Control, request, deadline()).await
    }

    /// Commits a new file of `size` bytes. A file with an upload gets one replica.
    pub async fn create(
        &self,
        to: &Destination,
        name: FileName,
        size: u64,
        upload: Option<UploadedBytes>,
    ) -> FileInfo {
        // Build a unique idempotency key. Below, `key.of` attaches it to the request.
        static REQUESTS: AtomicU64 = AtomicU64::new(1);
        let number = REQUESTS.fetch_add(1, Ordering::Relaxed);
        let time = FileTime(1);
        let first_tried = self.call(to, &ShowTime {}).await.expect("the time").time;
        let key = RequestKey {
            id: RequestId(number.into()),
            first_tried,
            time,
            operation: OperationId(number),
            session: None,
            program: None,
        };

        let replication = upload.is_some().then_some(1);
        let new_inode = NewInode { replication, ..FileAttributes::from(time).into() };
        let target = CommitTarget::Path(name.into(), new_inode);
        let commit = Commit { upload, ..Commit::whole(target, Expect::Absent, size) };
        self.call(to, &key.of(commit)).await.expect("a file").file
    }
}

/// Loads the certificate and key for `role` and `name`. Issues them first if they do not exist.
pub fn identity(cluster: &Cluster, role: Role, name: &str) -> Identity {
    let directory = cluster.path().join("certs");
    let stem = format!("{}-{name}", role.word());
    if !directory.join(format!("{stem}.pem")).exists() {
        let mut issue = executable();
        issue
            .args(["certs", "issue", "--role", role.word(), "--name", name, "--dir"])
            .arg(&directory);
        CommandResult::run(issue).succeeds();
    }

    let read = |name: &str| std::fs::read_to_string(directory.join(name)).expect("a PEM file");
    let certificate = read(&format!("{stem}.pem"));
    let key = read(&format!("{stem}.key"));
    Identity::from_pem(&read("ca.pem"), &certificate, &key).expect("an identity")
}

/// Returns the address and role of a node of the local cluster, such as `storage-1`.
pub fn destination(cluster: &Cluster, name: &str) -> Destination {
    let (role, node) = name.split_once('-').expect("a role and a number");
    let role = Role::ALL.into_iter().find(|other| other.word() == role).expect("a role");
    let node = NodeId(node.parse().expect("a number"));
    Destination {
        address: cluster.address(name).parse().expect("an address"),
        role,
        node: Some(node),
    }
}

/// Returns a deadline in ten seconds, which is enough for a reply even on a busy machine.
pub fn deadline() -> Instant {
    Instant::now() + Duration::from_secs(10)
}
