//! Reads the status of a cluster.

use crate::cluster::{Cluster, wait_until};
use dfs_client::cluster::ClusterFile;
use dfs_client::{Admin, Client, ClientSettings, World};

/// Runs an administrator's request with a new client.
///
/// A long-lived client would lose its connections, because a waiting test blocks the runtime.
pub fn ask<T>(cluster: &Cluster, request: impl AsyncFnOnce(Admin<'_>) -> T) -> T {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");

    runtime.block_on(async {
        let world = World::production("test");
        let file = ClusterFile::find(&cluster.path()).expect("a cluster file");
        let identity = file.identity().expect("a certificate");
        let client = Client::new(&world, identity, file.addresses, ClientSettings::default())
            .expect("a client");

        let reply = request(client.admin()).await;
        client.close().await;
        reply
    })
}

/// Waits until `status --check` prints a line that begins with `line`, and checks its exit code.
#[track_caller]
pub fn wait_for_check(cluster: &Cluster, code: i32, line: &str) {
    wait_until(line, || {
        let check = cluster.run(&["status", "--check"]);
        if !check.stdout.starts_with(line) {
            return false;
        }

        assert_eq!((check.code, check.stdout.lines().count(), &*check.stderr), (code, 1, ""));
        true
    });
}

/// Waits until the output of a command contains `text`.
#[track_caller]
pub fn wait_for_output(cluster: &Cluster, arguments: &[&str], text: &str) {
    wait_until(text, || cluster.run(arguments).stdout.contains(text));
}
