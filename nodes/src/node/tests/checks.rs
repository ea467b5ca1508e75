//! Tests that storage nodes check their replicas when a client asks them to.

use super::*;
use dfs_core::settings::{SettingChange, SettingKey};
use dfs_core::wire::chunk::{CheckCopies, CheckedCopies, CopyState, RecordedCopy};
use dfs_core::wire::metadata::ChangeSettings;
use dfs_engine::disk::{DiskFile, DiskLock, DiskSpace, IfMissing};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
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
    fn open_with(&self, path: &str, if_missing: IfMissing) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.disk.open_with(path, if_missing)?;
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

/// An offset in the first segment that lies within the first chunk of [`TwoChunks`].
const IN_FIRST_CHUNK: u64 = 10_000;
/// An offset in the first segment that lies within the second chunk of [`TwoChunks`].
const IN_SECOND_CHUNK: u64 = 450_000;

/// A cluster whose only storage node holds two chunks on an [`UnreadableDisk`].
struct TwoChunks {
    client: TestClient,
    storage: Node,
    _metadata: Node,
    _cluster: TestCluster,
    /// The storage node's address.
    to: Destination,
    /// The file that contains both chunks.
    segment: PathBuf,
    /// The offset before which reads of the segment fail.
    unreadable: Arc<AtomicU64>,
    /// Asks for the two chunks, and for a third that does not exist.
    request: CheckCopies,
    /// The state of either chunk while it is intact.
    intact: CopyState,
}

impl TwoChunks {
    async fn start() -> TwoChunks {
        let mut cluster = TestCluster::new();
        let metadata = cluster.metadata_node().await;

        let role = RoleSettings::Storage {
            metadata: vec![cluster.metadata.into()],
            reserve: Some(Default::default()),
            disk_class: None,
        };
        let settings = cluster.settings(role, 1);
        let segment = settings.data.join("segments/00000000.seg");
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

        let copies = [0, 1, 2]
            .map(|index| RecordedCopy { index: ChunkIndex(index), epoch: first.placement.epoch });
        let request = CheckCopies {
            blob: first.placement.blob,
            copies: copies.to_vec(),
            token: page.tokens[0],
        };

        TwoChunks {
            client,
            storage,
            _metadata: metadata,
            _cluster: cluster,
            to,
            segment,
            unreadable,
            request,
            intact: CopyState::Intact { checksum: reply.checksum },
        }
    }

    async fn check(&self, request: &CheckCopies) -> Result<Vec<CopyState>, CallError> {
        let end = Instant::now() + PATIENCE;
        let CheckedCopies { states } =
            self.client.peers.call(&self.to, ConnectionClass::Control, request, end).await?;
        Ok(states)
    }
}

#[tokio::test]
async fn an_unreadable_copy_counts_as_damaged_if_the_disk_reads_others() {
    let node = TwoChunks::start().await;
    let (request, intact) = (&node.request, node.intact);
    assert_eq!(node.check(request).await, Ok(vec![intact, intact, CopyState::Missing]));

    // Only the first chunk is unreadable. The node can read another one, so it blames the replica.
    node.unreadable.store(IN_FIRST_CHUNK, Ordering::Relaxed);
    assert_eq!(node.check(request).await, Ok(vec![CopyState::Damaged, intact, CopyState::Missing]));

    // Now all reads fail, which says nothing about the replica.
    node.unreadable.store(u64::MAX, Ordering::Relaxed);
    let second_only = CheckCopies { copies: request.copies[1..2].to_vec(), ..request.clone() };
    assert_eq!(node.check(&second_only).await, Ok(vec![CopyState::Unreadable]));

    let metrics = node.storage.metrics().await;
    for sample in ["dfs_chunks_damaged_total 1", "dfs_chunks_checked_total 4"] {
        assert!(metrics.lines().any(|line| line == sample), "no {sample} in:\n{metrics}");
    }
    assert!(!metrics.contains("dfs_chunk_read_errors_total 0"));

    let wrong_blob = CheckCopies { blob: BlobId { random: 1, ..request.blob }, ..request.clone() };
    assert_eq!(node.check(&wrong_blob).await, Err(CallError::Refused(Refusal::TokenInvalid)));
    let oversized_request = CheckCopies { copies: vec![request.copies[0]; 17], ..request.clone() };
    assert_eq!(node.check(&oversized_request).await, Err(CallError::Refused(Refusal::TooLarge)));
}

#[tokio::test]
async fn an_unreadable_copy_counts_as_damaged_if_the_other_chunks_are_corrupt() {
    let node = TwoChunks::start().await;
    let segment = std::fs::File::options().write(true).open(&node.segment).unwrap();
    segment.write_all_at(b"rot", IN_SECOND_CHUNK).unwrap();
    node.unreadable.store(IN_FIRST_CHUNK, Ordering::Relaxed);

    let states = node.check(&node.request).await;
    assert_eq!(states, Ok(vec![CopyState::Damaged, CopyState::Damaged, CopyState::Missing]));
}
