//! Tests the checks that the leader makes before it writes a commit to the log.

use super::*;
use dfs_engine::disk::{DiskFile, DiskLock, DiskSpace, IfMissing};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

/// A disk that reports no free space while `is_full` is true.
struct FillingDisk {
    disk: DirectoryDisk,
    is_full: Arc<AtomicBool>,
}

impl Disk for FillingDisk {
    fn open_with(&self, path: &str, if_missing: IfMissing) -> io::Result<Arc<dyn DiskFile>> {
        self.disk.open_with(path, if_missing)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        self.disk.remove(path)
    }

    fn create_directory(&self, path: &str) -> io::Result<()> {
        self.disk.create_directory(path)
    }

    fn list(&self, path: &str) -> io::Result<Vec<String>> {
        self.disk.list(path)
    }

    fn sync_directory(&self, path: &str) -> io::Result<()> {
        self.disk.sync_directory(path)
    }

    fn space(&self) -> io::Result<DiskSpace> {
        let space = self.disk.space()?;
        Ok(if self.is_full.load(Ordering::Relaxed) {
            DiskSpace { available_bytes: 0, ..space }
        } else {
            space
        })
    }

    fn lock(&self) -> io::Result<DiskLock> {
        self.disk.lock()
    }
}

fn empty_file(name: &str) -> Commit {
    new_file(FileName::new(name).unwrap().into(), 0)
}

#[tokio::test]
async fn the_leader_replaces_the_time_of_a_client_whose_clock_is_far_ahead() {
    let ServingCluster { cluster, metadata, storage, client } = TestCluster::serving().await;
    let now = || FileTime::from(cluster.world.wall_clock.now());
    // Creates a file with the request id `id` and the client's `time`. Returns its stored ctime.
    let changed = async |id, name, time| {
        client
            .call(&RequestKey { time, ..key(id) }.of(empty_file(name)))
            .await
            .unwrap()
            .file
            .changed
    };

    let start = now();
    let stored_time = changed(1, "far", FileTime(i64::MAX)).await;
    assert!((start..=now()).contains(&stored_time), "{stored_time:?}");

    let in_one_minute = FileTime(now().0 + 60_000_000_000);
    assert_eq!(changed(2, "near", in_one_minute).await, in_one_minute);
    drop((storage, metadata));
}

#[tokio::test]
async fn a_nearly_full_metadata_disk_refuses_an_empty_file_but_not_the_retry_of_a_stored_one() {
    let mut cluster = TestCluster::new();
    let is_full: Arc<AtomicBool> = Arc::default();
    let metadata = cluster
        .metadata_node_on(|disk| Arc::new(FillingDisk { disk, is_full: is_full.clone() }))
        .await;
    let storage = [
        cluster.storage_node(1).await,
        cluster.storage_node(2).await,
        cluster.storage_node(3).await,
    ];
    let client = cluster.client();
    client.wait_for_storage(3).await;

    // `key(id).of` gives a request an idempotency key. Sending the same key again is a retry.
    let first = key(0).of(empty_file("first"));
    let first_reply = client.call(&first).await.unwrap();

    // Fill the disk, and create files until the leader notices.
    is_full.store(true, Ordering::Relaxed);
    let end = Instant::now() + PATIENCE;
    for id in 1.. {
        if let Err(error) = client.call(&key(id).of(empty_file(&id.to_string()))).await {
            assert_eq!(error, CallError::Refused(Refusal::MetadataFull));
            break;
        }
        assert!(Instant::now() < end, "the leader notices its full disk in time");
        sleep(Duration::from_millis(100)).await;
    }

    let problems = client.call(&dfs_core::wire::metadata::ClusterStatus {}).await.unwrap().problems;
    assert_eq!(
        problems.first(),
        Some(&dfs_core::wire::problem::Problem::UploadsRefused(Refusal::MetadataFull))
    );

    assert_eq!(client.call(&first).await.unwrap(), first_reply);
    let truncate: Commit =
        Commit::whole(CommitTarget::Inode(first_reply.file.inode), Expect::Any, 0);
    client.call(&key(u128::MAX).of(truncate)).await.expect("this creates no inode");
    drop((storage, metadata));
}
