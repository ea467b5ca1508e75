//! Tests that running clients save the addresses of new metadata nodes.

use dfs_client::cluster::ClusterFile;
use dfs_client::{Client, ClientSettings, World};
use dfs_tests::cluster::wait_until;
use dfs_tests::site::Site;
use std::fs;
use std::path::Path;

fn lists(file: &Path, ip_address: &str) -> bool {
    let addresses = ClusterFile::find(file).unwrap().addresses;
    addresses.iter().any(|address| address.to_string().starts_with(&format!("{ip_address}:")))
}

/// The leader stays the same, so neither client ever has to search for it again.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_saves_a_new_metadata_node_although_it_sends_no_request() {
    let site = Site::with_disks("a1");
    let admin_file = site.path("home/.config/dfs/client.toml");
    let original = fs::read(&admin_file).unwrap();
    let files = ["connected.toml", "never-used.toml"].map(|name| site.path(name));

    let world = World::production("test");
    let clients = files.each_ref().map(|file| {
        fs::copy(&admin_file, file).unwrap();
        Client::from_file(&world, file, ClientSettings::default()).unwrap()
    });
    clients[0].admin().status().await.unwrap();

    site.join(2, &site.invite("metadata"), "--data a2").succeeds();
    site.start(2);
    wait_until("both files list the new node", || {
        files.iter().all(|file| lists(file, &site.address(2)))
    });

    // Another process that shares the file writes its old list back.
    dfs_client::local_file::replace(&files[0], &original, 0o600).unwrap();
    wait_until("the file lists the new node again", || lists(&files[0], &site.address(2)));
}
