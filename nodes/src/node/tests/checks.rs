//! Tests that storage nodes check their replicas when a client asks them to.

use super::*;
use dfs_core::settings::{SettingChange, SettingKey};
use dfs_core::wire::chunk::{CheckCopies, CheckedCopies, CopyState, RecordedCopy};
use dfs_core::wire::metadata::ChangeSettings;
use dfs_engine::disk::{DiskFile, DiskLock, DiskSpace};
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

/// A disk whose reads of segment files fail if they begin before the offset `unreadable`.
struct UnreadableDisk {
    disk: DirectoryDisk,
    unreadable: Arc<AtomicU64>,
}

struct UnreadableFile {
    file: Arc<dyn DiskFile>,
    unreadable: Arc<AtomicU64>,
}

impl Disk for UnreadableDisk {
    fn open(&self, path: &str, create: bool) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.disk.open(path, create)?;
        // Reads before the offset `unreadable` fail. It is zero for all files but segments.
        let unreadable =
            if path.starts_with("segments/") { self.unreadable.clone() } else { Arc::default() };
        Ok(Arc::new(UnreadableFile { file, unreadable }))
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
        self.disk.space()
    }

    fn lock(&self) -> io::Result<DiskLock> {
        self.disk.lock()
    }
}

impl DiskFile for UnreadableFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        if offset < self.unreadable.load(Ordering::Relaxed) {
            // EIO, as for a bad sector.
            return Err(io::Error::from_raw_os_error(5));
        }
        self.file.read_at(offset, buffer)
    }

    fn write_at(&self, offset: u64, pieces: &[io::IoSlice<'_>]) -> io::Result<()> {
        self.file.write_at(offset, pieces)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn allocate(&self, offset: u64, length: u64) -> io::Result<()> {
        self.file.allocate(offset, length)
    }

    fn deallocate(&self, offset: u64, length: u64) -> io::Result<bool> {
        self.file.deallocate(offset, length)
    }

    fn length(&self) -> io::Result<u64> {
        self.file.length()
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.file.set_length(length)
    }
}

#[tokio::test]
async fn an_unreadable_copy_counts_as_damaged_if_the_disk_reads_others() {
    let mut cluster = TestCluster::new();
    let _metadata = cluster.metadata_node().await;

    let role = RoleSettings::Storage {
        metadata: vec![cluster.metadata.into()],
        reserve: Some(Default::default()),
        disk_kind: None,
    };
    let settings = cluster.settings(role, 1);
    let unreadable: Arc<AtomicU64> = Arc::default();
    let disk = UnreadableDisk {
        disk: DirectoryDisk::open(&settings.data).unwrap(),
        unreadable: unreadable.clone(),
    };
    let storage = cluster.start_on(settings, Arc::new(disk)).await;

    let client = cluster.client();
    client.wait_for_storage(1).await;

    // Store only one replica of each chunk. `key(..).of` adds an idempotency key to the request.
    let changes = vec![SettingChange { key: SettingKey::Replication, value: 1 }];
    client.call(&key(u128::MAX).of(ChangeSettings { changes })).await.unwrap();

    let content = vec![7; 300_000];
    let TestUpload { commit, request: first, to } = client.create("a", content.len()).await;
    let reply = client.write(&first, to, &content).await.unwrap();
    let second = WriteChunk { index: ChunkIndex(1), ..first.clone() };
    client.write(&second, to, &content).await.unwrap();
    let info = client.commit(commit, &first, &reply).await;
    let page = client.holders(&info).await;

    // Check the two written chunks, and a third that does not exist.
    let copies = [0, 1, 2]
        .map(|index| RecordedCopy { index: ChunkIndex(index), epoch: first.placement.epoch });
    let request =
        CheckCopies { blob: first.placement.blob, copies: copies.to_vec(), token: page.tokens[0] };
    let check = async |request: &CheckCopies| -> Result<Vec<CopyState>, CallError> {
        let end = Instant::now() + PATIENCE;
        let CheckedCopies { states } =
            client.peers.call(&to, ConnectionClass::Control, request, end).await?;
        Ok(states)
    };

    let intact = CopyState::Intact { checksum: reply.checksum };
    assert_eq!(check(&request).await, Ok(vec![intact, intact, CopyState::Missing]));

    // Only the first chunk is unreadable. The node can read another one, so it blames the replica.
    unreadable.store(10_000, Ordering::Relaxed);
    assert_eq!(check(&request).await, Ok(vec![CopyState::Damaged, intact, CopyState::Missing]));

    // Now all reads fail, which says nothing about the replica.
    unreadable.store(u64::MAX, Ordering::Relaxed);
    let second_only = CheckCopies { copies: copies[1..2].to_vec(), ..request.clone() };
    assert_eq!(check(&second_only).await, Ok(vec![CopyState::Unreadable]));

    let metrics = storage.metrics().await;
    for sample in ["dfs_chunks_damaged_total 1", "dfs_chunks_checked_total 4"] {
        assert!(metrics.lines().any(|line| line == sample), "no {sample} in:\n{metrics}");
    }
    assert!(!metrics.contains("dfs_chunk_read_errors_total 0"));

    let wrong_blob = CheckCopies { blob: BlobId { random: 1, ..request.blob }, ..request.clone() };
    assert_eq!(check(&wrong_blob).await, Err(CallError::Refused(Refusal::TokenInvalid)));
    let oversized_request = CheckCopies { copies: vec![copies[0]; 17], ..request };
    assert_eq!(check(&oversized_request).await, Err(CallError::Refused(Refusal::TooLarge)));
}
