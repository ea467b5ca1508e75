//! Tests a new node that is pointed at a cluster of release 0.3.0.

use dfs_core::format::{FormatLevel, LevelRange};
use dfs_core::types::id::Role;
use dfs_tests::cluster::{Cluster, CommandResult, executable};
use dfs_tests::peer::identity;
use dfs_transport::endpoint::{Dispatch, Endpoint, EndpointSettings, InboundRequest};
use dfs_transport::world::World;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

struct NoRequests;

impl Dispatch for NoRequests {
    fn dispatch(&self, _: InboundRequest) {}
}

#[tokio::test]
async fn a_new_storage_node_exits_with_the_refusal() {
    // The cluster only supplies the certificates.
    let cluster = Cluster::start(1, 1);
    let mut settings =
        EndpointSettings { listen: "127.0.0.1:0".parse().unwrap(), ..EndpointSettings::default() };
    settings.build.levels = LevelRange { oldest: FormatLevel(2), newest: FormatLevel(3) };
    let world = World::production("old");
    let endpoint =
        Endpoint::bind(&world, identity(&cluster, Role::Metadata, "9"), settings).unwrap();

    let data = cluster.scratch();
    let mut command = executable();
    command
        .args(["node", "storage", "--join", "--listen", "127.0.0.1:0", "--config"])
        .arg(cluster.settings_file("storage-1"))
        .args(["--metadata", &endpoint.local_address().unwrap().to_string(), "--data"])
        .arg(data.path());
    let mut node = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();

    // Serve the old release's handshakes until the node exits.
    let until_exit = async {
        while node.try_wait().unwrap().is_none() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::select! {
        () = endpoint.serve(Arc::new(NoRequests)) => {}
        _ = tokio::time::timeout(dfs_tests::cluster::TIMEOUT, until_exit) => {}
    }
    let _ = node.kill();

    let CommandResult { code, stderr, .. } = CommandResult::wait(node);
    let [.., error, hint] = stderr.lines().collect::<Vec<_>>()[..] else { panic!("{stderr}") };
    assert_eq!(code, 2, "{stderr}");
    assert!(error.starts_with("error: cannot join the cluster: the two programs"), "{stderr}");
    assert!(hint.contains("use the release that the cluster runs"), "{stderr}");
}
