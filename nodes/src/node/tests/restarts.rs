//! Tests of actors that fail, and are restarted or end their node.

use super::*;
use dfs_core::wire::metadata::{ActorInfo, DescribeNode};
use dfs_engine::disk::directory::DirectoryDisk;
use dfs_engine::disk::{DiskFile, DiskLock, DiskSpace};
use std::io;
use std::sync::atomic::{AtomicU32, Ordering};

/// Number of renames that create a store: the file with its identity, and the copy.
const CREATING: u32 = 2;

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
    fn open(&self, path: &str, create: bool) -> io::Result<Arc<dyn DiskFile>> {
        self.directory.open(path, create)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let before = self.renames.fetch_add(1, Ordering::Relaxed);
        if before.checked_sub(CREATING).is_some_and(|before| before < self.failures) {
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
        let role = RoleSettings::Storage { metadata: vec![self.metadata.into()], reserve: Some(Default::default()) };
        let settings = self.settings(role, 1);
        let disk = FailingDisk::open(&settings.data, failures);
        self.start_on(settings, disk).await
    }
}

#[tokio::test]
async fn failed_actors_are_restarted_and_reported_with_their_reason() {
    let mut cluster = TestCluster::new();
    let metadata = cluster.metadata_node().await;
    let storage = cluster.failing_node(2).await;
    let client = cluster.client();
    client.wait_for_storage(1).await;
    let to = Destination { address: storage.address(), role: Role::Storage, node: None };
    let ready = async {
        loop {
            let call = client.peers.call(&to, ConnectionClass::Control, &DescribeNode {}, deadline());
            match call.await.unwrap() {
                described if described.ready => return described,
                _ => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
    };
    let described = tokio::time::timeout(PATIENCE, ready).await.expect("it becomes ready");
    let failed: Vec<&ActorInfo> = described.actors.iter().filter(|actor| actor.restarts > 0).collect();
    assert!(described.actor_restarts == 2, "{described:?}");
    assert_eq!((failed.len(), failed[0].name.as_str(), failed[0].restarts), (1, "HeartbeatActor", 2));
    assert!(failed[0].running && failed[0].last_failure.is_some(), "{failed:?}");
    storage.stop().await;
    metadata.stop().await;
}

#[tokio::test]
async fn an_actor_that_keeps_failing_ends_its_node_with_the_reason() {
    let mut cluster = TestCluster::new();
    let metadata = cluster.metadata_node().await;
    let storage = cluster.failing_node(u32::MAX).await;
    let why = tokio::time::timeout(PATIENCE, storage.ended()).await.expect("it ends").to_string();
    assert!(why.contains("HeartbeatActor failed 6 times within 60s"), "{why}");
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
    disk.open("INDEX-DAMAGED", true).unwrap();
    assert!(open().get(&[1]).unwrap().is_none());
    assert_eq!(stores.names().unwrap(), ["chunks"]);
    assert!(disk.open("INDEX-DAMAGED", false).is_err());
}
