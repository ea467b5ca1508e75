//! Tests failing actors, which either restart or make their node exit.

use super::*;
use dfs_core::wire::metadata::{ActorInfo, DescribeNode};
use dfs_engine::disk::directory::DirectoryDisk;
use dfs_engine::disk::{DiskFile, DiskLock, DiskSpace, IfMissing};
use std::io;
use std::sync::atomic::{AtomicU32, Ordering};

/// Creating a store takes two renames: for its identity file and that file's copy.
const CREATION_RENAMES: u32 = 2;

/// A disk on which the renames that create a store succeed, and the next `failures` renames fail.
struct FailingDisk {
    directory: DirectoryDisk,
    renames: AtomicU32,
    failures: u32,
}

impl FailingDisk {
    fn open(path: &Path, failures: u32) -> Arc<FailingDisk> {
        let directory = DirectoryDisk::open(path).unwrap();
        Arc::new(FailingDisk { directory, renames: AtomicU32::new(0), failures })
    }
}

impl Disk for FailingDisk {
    fn open_with(&self, path: &str, if_missing: IfMissing) -> io::Result<Arc<dyn DiskFile>> {
        self.directory.open_with(path, if_missing)
    }

    /// Lets the renames that create the store succeed, and then fails the next `self.failures`.
    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        // The node stores a format level at its start, and again when it learns the cluster's.
        if to.starts_with("FORMAT") {
            return self.directory.rename(from, to);
        }

        let earlier_renames = self.renames.fetch_add(1, Ordering::Relaxed);
        if earlier_renames >= CREATION_RENAMES && earlier_renames - CREATION_RENAMES < self.failures
        {
            return Err(io::Error::other("renames fail on purpose"));
        }
        self.directory.rename(from, to)
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        self.directory.remove(path)
    }

    fn create_directory(&self, path: &str) -> io::Result<()> {
        self.directory.create_directory(path)
    }

    fn list(&self, path: &str) -> io::Result<Vec<String>> {
        self.directory.list(path)
    }

    fn sync_directory(&self, path: &str) -> io::Result<()> {
        self.directory.sync_directory(path)
    }

    fn space(&self) -> io::Result<DiskSpace> {
        self.directory.space()
    }

    fn lock(&self) -> io::Result<DiskLock> {
        self.directory.lock()
    }
}

impl TestCluster {
    /// Starts a storage node that fails `failures` times to save the id of its cluster.
    async fn failing_node(&self, failures: u32) -> Node {
        let role = RoleSettings::Storage {
            metadata: vec![self.metadata.into()],
            reserve: Some(Default::default()),
            disk_class: None,
        };
        let settings = self.settings(role, 1);
        let disk = FailingDisk::open(&settings.data, failures);
        self.start_on(settings, disk).await
    }
}

#[tokio::test]
async fn failed_actors_are_restarted_and_reported_with_their_reason() {
    let mut cluster = TestCluster::new();
    let metadata = cluster.metadata_node().await;
    let heartbeat_actor_failures = 2;
    let storage = cluster.failing_node(heartbeat_actor_failures).await;
    let client = cluster.client();
    client.wait_for_storage(1).await;

    let to = Destination { address: storage.address(), role: Role::Storage, node: None };
    let ready = async {
        loop {
            let call =
                client.peers.call(&to, ConnectionClass::Control, &DescribeNode {}, deadline());
            match call.await.unwrap() {
                description if description.ready => return description,
                _ => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
    };
    let description = tokio::time::timeout(PATIENCE, ready).await.expect("it becomes ready");

    let failed_actors: Vec<&ActorInfo> =
        description.actors.iter().filter(|actor| actor.restarts > 0).collect();
    assert!(description.actor_restarts == 2, "{description:?}");
    assert_eq!(
        (failed_actors.len(), failed_actors[0].name.as_str(), failed_actors[0].restarts),
        (1, "HeartbeatActor", 2)
    );
    assert!(
        failed_actors[0].running && failed_actors[0].last_failure.is_some(),
        "{failed_actors:?}"
    );

    storage.stop().await;
    metadata.stop().await;
}

#[tokio::test]
async fn an_actor_that_keeps_failing_ends_its_node_with_the_reason() {
    let mut cluster = TestCluster::new();
    let metadata = cluster.metadata_node().await;
    let heartbeat_actor_failures = u32::MAX;
    let storage = cluster.failing_node(heartbeat_actor_failures).await;

    let reason =
        tokio::time::timeout(PATIENCE, storage.ended()).await.expect("it ends").to_string();
    assert!(reason.contains("HeartbeatActor failed 6 times within 60s"), "{reason}");

    storage.stop().await;
    metadata.stop().await;
}

#[test]
fn an_index_that_was_found_damaged_is_built_again() {
    use dfs_engine::key_value::{Batch, Durability, KeyValueStores};
    let directory = tempfile::tempdir().unwrap();
    let disk = DirectoryDisk::open(directory.path()).unwrap();
    let stores = FjallStores::new(&directory.path().join("stores"));
    let open = || super::super::open_chunk_index(&stores, &disk).unwrap();

    let mut batch = Batch::new();
    batch.put([1], [2]);
    open().commit(batch, Durability::Synced).unwrap();
    assert!(open().get(&[1]).unwrap().is_some());

    // With this marker file, opening replaces the index by an empty one and removes the marker.
    disk.open_or_create("INDEX-DAMAGED").unwrap();
    assert!(open().get(&[1]).unwrap().is_none());
    assert_eq!(stores.names().unwrap(), ["chunks"]);
    assert!(disk.open("INDEX-DAMAGED").is_err());
}
