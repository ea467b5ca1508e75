//! Tests of finding the leader, and of operations that need only the leader.

use crate::fake::{Cluster, NEVER, content, wait_until, within_patience};
use dfs_client::{Client, ClientError, ClientSettings, ErrorKind, UploadRequest};
use dfs_core::limit::{DELETED_FILES_MAX, PURGE_DELAY_MS};
use dfs_core::model::NameMatch;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::NodeId;
use dfs_core::types::name::FileName;
use dfs_core::types::time::WallTime;
use dfs_core::wire::metadata::{DeleteFile, FileInfo, FileTarget};
use dfs_transport::address::HostAddress;
use dfs_transport::world::{Network, World};
use parking_lot::Mutex;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

pub fn named(name: &str) -> FileName {
    FileName::new(name).unwrap()
}

/// Returns an upload request with a chunk size of 64 KiB.
pub fn request(name: &str) -> UploadRequest<'_> {
    let request = UploadRequest::new(FileName::new(name).unwrap(), WallTime(5));
    UploadRequest { chunk_size: (64_u32 * 1024).try_into().ok(), ..request }
}

/// Uploads `length` bytes of [`content`].
pub async fn upload(client: &Client, name: &str, length: usize) -> Result<FileInfo, ClientError> {
    within_patience(client.upload(content(length), request(name))).await
}

pub async fn download(client: &Client, name: &str) -> Result<Vec<u8>, ClientError> {
    within_patience(async { client.read(name, ..).await?.read_all().await }).await
}

#[tokio::test]
async fn a_client_seeded_only_with_a_follower_reaches_the_leader() {
    let cluster = Cluster::start();
    let follower = cluster.metadata.addresses()[2];
    let client = cluster.client_with(vec![follower], ClientSettings::default());

    upload(&client, "file", 10).await.unwrap();
    assert_eq!(client.admin().who_leads().await.unwrap().leader.unwrap().node, NodeId(1));
}

#[tokio::test]
async fn a_client_with_one_dead_seed_reaches_the_leader() {
    let cluster = Cluster::start();
    let seeds = vec![cluster.dead_address().await, cluster.metadata.addresses()[1]];
    let settings = ClientSettings { connect_timeout: NEVER, ..ClientSettings::default() };
    let client = cluster.client_with(seeds, settings);

    upload(&client, "file", 10).await.unwrap();
}

/// A network that resolves every host name to `address`, or fails if that is `None`.
struct OneHost {
    network: Arc<dyn Network>,
    address: Arc<Mutex<Option<SocketAddr>>>,
}

impl Network for OneHost {
    fn bind(&self, address: SocketAddr) -> io::Result<Arc<dyn quinn::AsyncUdpSocket>> {
        self.network.bind(address)
    }

    fn route_mtu(&self, address: SocketAddr) -> Option<usize> {
        self.network.route_mtu(address)
    }

    fn resolve(&self, _: &str, _: u16) -> io::Result<Vec<SocketAddr>> {
        self.address.lock().map(|address| vec![address]).ok_or(io::ErrorKind::NotFound.into())
    }
}

#[tokio::test]
async fn a_cluster_whose_addresses_have_all_changed_is_found_through_its_host_name() {
    let cluster = Cluster::start();
    let address: Arc<Mutex<Option<SocketAddr>>> = Arc::default();
    let network =
        Arc::new(OneHost { network: cluster.world.network.clone(), address: address.clone() });
    let world = World { network, ..cluster.world.clone() };
    let host: HostAddress = "metadata.example.com:7000".parse().unwrap();
    let settings =
        ClientSettings { connect_timeout: Duration::from_secs(1), ..ClientSettings::default() };
    let client = cluster.client_in(&world, [host], settings);

    // The host name first does not resolve, then resolves to a dead address, and then to a node.
    let error = client.tree().stat(named("file")).await.unwrap_err().to_string();
    assert_eq!(
        error,
        "cannot connect to metadata.example.com:7000: the host name cannot be resolved"
    );

    *address.lock() = Some(cluster.dead_address().await);
    let error = client.tree().stat(named("file")).await.unwrap_err().to_string();
    assert_eq!(error, "no response from metadata.example.com:7000");

    // On a busy machine, the first contact can outlast the short timeout.
    *address.lock() = Some(cluster.metadata.addresses()[1]);
    within_patience(async { while client.admin().who_leads().await.is_err() {} }).await;
    upload(&client, "file", 10).await.unwrap();
}

#[tokio::test]
async fn a_client_follows_the_leadership_wherever_it_goes() {
    let cluster = Cluster::start();
    let client = cluster.client();
    for (round, leader) in [1, 3, 2].into_iter().enumerate() {
        cluster.metadata.elect(Some(NodeId(leader)));
        upload(&client, &format!("file {round}"), 10).await.unwrap();
    }
}

#[tokio::test]
async fn a_request_waits_for_an_election() {
    let cluster = Cluster::start();
    let client = cluster.client();
    upload(&client, "before", 10).await.unwrap();

    cluster.metadata.elect(None);
    let metadata = cluster.metadata.clone();
    let election = async {
        tokio::time::sleep(Duration::from_millis(700)).await;
        metadata.elect(Some(NodeId(2)));
    };

    let (outcome, ()) = tokio::join!(upload(&client, "during", 10), election);
    outcome.unwrap();
}

#[tokio::test]
async fn a_cluster_without_a_leader_or_without_nodes_is_a_bounded_wait_and_a_clear_error() {
    let cluster = Cluster::start();
    let second = Duration::from_secs(1);
    let settings = ClientSettings {
        operation_timeout: second,
        connect_timeout: second,
        ..ClientSettings::default()
    };
    let patient_settings = ClientSettings { connect_timeout: NEVER, ..settings.clone() };
    let client = cluster.client_with(cluster.metadata.addresses(), patient_settings);
    client.admin().who_leads().await.unwrap();

    cluster.metadata.elect(None);
    let error = within_patience(client.tree().stat(named("file"))).await.unwrap_err();
    assert!(matches!(error, ClientError::Unavailable { .. }), "{error}");

    let dead_address = cluster.dead_address().await;
    let error = cluster
        .client_with(vec![dead_address], settings)
        .tree()
        .stat(named("file"))
        .await
        .unwrap_err();
    assert!(matches!(error, ClientError::Unreachable { .. }), "{error}");
    assert!(error.to_string().contains(&dead_address.to_string()), "{error}");
    assert_eq!(error.kind(), ErrorKind::Unavailable);
}

/// Uploads and downloads survive lost replies, and a retry opens no second upload.
#[tokio::test]
async fn an_answer_that_is_lost_at_any_step_changes_nothing() {
    let cluster = Cluster::start();
    let client = cluster.client();

    for lost_replies in 1..=2 {
        let uploads_before = cluster.metadata.uploads_opened();
        cluster.metadata.lose_answers(lost_replies);
        let name = format!("file {lost_replies}");
        upload(&client, &name, 20 * 65536).await.unwrap();
        assert_eq!(cluster.metadata.uploads_opened(), uploads_before + 1);

        cluster.metadata.lose_answers(lost_replies);
        assert_eq!(download(&client, &name).await.unwrap(), content(20 * 65536));
    }
}

#[tokio::test]
async fn a_listing_goes_through_all_pages_in_order() {
    let cluster = Cluster::start();
    let client = cluster.client();
    for name in ["b/2", "a", "b/1", "b/3", "c"] {
        upload(&client, name, 1).await.unwrap();
    }

    let names = |mut listing: dfs_client::Listing| async move {
        let mut names = Vec::new();
        while let Some(file) = listing.next().await.unwrap() {
            names.push(file.name.to_string());
        }
        names
    };

    assert_eq!(names(client.tree().list("")).await, ["a", "b/1", "b/2", "b/3", "c"]);
    assert_eq!(names(client.tree().list("b")).await, ["b/1", "b/2", "b/3"]);
    assert!(names(client.tree().list("x")).await.is_empty());
}

#[tokio::test]
async fn a_deleted_file_is_gone_and_an_unknown_one_is_told_as_such() {
    let cluster = Cluster::start();
    let client = cluster.client();
    let info = upload(&client, "file", 100).await.unwrap();
    assert_eq!(client.tree().stat(FileTarget::Inode(info.inode)).await.unwrap(), info);

    let deleted = client.tree().delete(named("file"), None).await.unwrap();
    assert_eq!(deleted, FileInfo { links: 0, changed: deleted.changed, ..info.clone() });
    for error in [
        client.tree().stat(named("file")).await.map(|_| ()),
        download(&client, "file").await.map(|_| ()),
    ] {
        let error = error.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::NotFound);
        assert!(error.to_string().contains("no such file: file"), "{error}");
    }

    // After a purge from the trash, the file's chunks cannot be located either.
    client.tree().trash().purge("file", NameMatch::Whole).await.unwrap();
    cluster.metadata.pass_time(Duration::from_millis(PURGE_DELAY_MS));
    let error = client
        .tree()
        .locate_page(info.inode, info.blob.unwrap(), dfs_core::types::id::GroupIndex(0))
        .await
        .unwrap_err();
    assert!(matches!(error, ClientError::NotFound { .. }), "{error}");

    // The fake cluster does not implement `status`.
    let error = client.admin().status().await.unwrap_err();
    assert!(matches!(error, ClientError::Refused(Refusal::UnknownMethod)), "{error}");
}

/// Like a leader of release 0.4.0, the fake cluster cannot search for hard links.
#[tokio::test]
async fn a_leader_that_cannot_search_for_links_does_not_report_none() {
    let cluster = Cluster::start();
    let client = cluster.client();

    let mut links = client.tree().outer_links(FileName::new("directory").unwrap().into());
    assert!(links.next().await.unwrap_err().is_unknown_request());
}

#[tokio::test]
async fn all_files_below_a_prefix_are_deleted_though_answers_are_lost() {
    let cluster = Cluster::start();
    let client = cluster.client();
    // Deleting this many files takes three requests, each of which is one log entry.
    let count = 2 * DELETED_FILES_MAX + 1;
    for file in 0..count {
        upload(&client, &format!("b/{file}"), 0).await.unwrap();
    }
    let other_file = upload(&client, "a", 1).await.unwrap();
    let entries = cluster.metadata.entries();

    cluster.metadata.lose_answers(3);
    let mut failures = Vec::new();
    let removal = client
        .tree()
        .delete_all("b/", |entry, error| failures.push(format!("{}: {error}", entry.text())))
        .await;

    assert_eq!(failures, [""; 0]);
    assert!(removal.stopped.is_none());
    assert_eq!((removal.files, removal.gone, removal.failed), (count as u64, 0, 0));
    assert_eq!(cluster.metadata.entries(), entries + 3, "one for many files");
    assert_eq!(client.tree().list("").next().await.unwrap().unwrap(), other_file);

    // The retry after a lost reply gets the original result. A new request finds no file.
    let deletions =
        vec![DeleteFile { path: other_file.name.into(), expected: Some(other_file.inode) }];
    cluster.metadata.lose_answers(1);
    assert_eq!(client.tree().delete_listed(deletions.clone()).await.unwrap(), [true]);
    assert_eq!(client.tree().delete_listed(deletions).await.unwrap(), [false]);
    assert_eq!(cluster.metadata.entries(), entries + 5);
}

#[tokio::test]
async fn deleting_many_files_stops_when_the_cluster_does_not_answer() {
    let cluster = Cluster::start();
    let count = 5 * DELETED_FILES_MAX;
    let uploader = cluster.client();
    for file in 0..count {
        upload(&uploader, &format!("b/{file}"), 0).await.unwrap();
    }

    let settings = ClientSettings {
        operation_timeout: Duration::from_secs(1),
        connect_timeout: NEVER,
        ..ClientSettings::default()
    };
    let client = cluster.client_with(cluster.metadata.addresses(), settings);
    let entries_before = cluster.metadata.entries();
    let metadata = cluster.metadata.clone();
    let mut failures = 0;
    let removal = within_patience(client.tree().delete_all("b/", |_, _| failures += 1));

    // Remove the leader as soon as the first deletion is committed.
    let leader_loss = async {
        wait_until(|| metadata.entries() > entries_before).await;
        metadata.elect(None);
    };
    let (removal, ()) = tokio::join!(removal, leader_loss);

    let error = removal.stopped.expect("it stops");
    assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
    assert!(removal.files >= 1 && removal.files + removal.gone + removal.failed < count as u64);
    assert_eq!(removal.failed, failures);
}
