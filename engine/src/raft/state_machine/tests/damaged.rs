//! Tests a state store that is damaged, or fails to open for another reason.

use super::*;
use dfs_core::types::id::{ClusterId, UploadNonce};
use dfs_core::types::name::FileName;
use dfs_core::types::time::FileTime;
use dfs_core::types::unit::ChunkSize;
use dfs_core::wire::metadata::{CreateBlob, UploadTarget};
use dfs_metadata::{CreateUpload, StateReader};
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

type State = Vec<(Vec<u8>, Vec<u8>)>;

/// A metadata node without Raft: its data directory, and the log after its last snapshot.
struct Site {
    directory: tempfile::TempDir,
    world: World,
    log: Vec<LogEntry>,
    /// The number of starts in which the store opened, but failed later.
    late_failures: usize,
}

impl Site {
    async fn open(&self) -> io::Result<StateMachine> {
        let disk = Arc::new(DirectoryDisk::open(self.directory.path()).unwrap());
        let stores = Arc::new(FjallStores::new(&self.directory.path().join("stores")));
        StateMachine::open(&self.world.scope, disk, stores, Default::default()).await
    }

    /// Starts the node, applies the rest of the log, and returns the state.
    ///
    /// Restarts the node if the store fails.
    async fn start(&mut self) -> State {
        for _ in 0..3 {
            let mut machine = self.open().await.unwrap();
            let next_index = machine.applied().unwrap() + 1;
            assert!(next_index >= self.log[0].log_id.index, "the entry {next_index} was purged");

            let rest = self.log.iter().filter(|entry| entry.log_id.index >= next_index).cloned();
            let outcome = machine
                .apply(futures_util::stream::iter(rest.map(|entry| Ok((entry, None)))))
                .await;
            let state = machine.view().scan(Bound::Unbounded, Bound::Unbounded, usize::MAX);
            match (outcome, state) {
                (Ok(()), Ok(state)) => return state,
                _ => self.late_failures += 1,
            }
        }

        panic!("the store fails after every start");
    }

    /// Returns the largest file of each kind in the state store.
    ///
    /// A file's kind is its path without digits.
    fn files(&self) -> BTreeMap<String, PathBuf> {
        let mut largest_files = BTreeMap::new();
        let root = self.directory.path().join("stores/raft-state-0.kv");
        let mut directories = vec![root.clone()];

        while let Some(directory) = directories.pop() {
            for entry in fs::read_dir(directory).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    directories.push(path);
                    continue;
                }

                let name = path.strip_prefix(&root).unwrap().to_str().unwrap();
                // Keep keyspace 0 as a kind of its own, although its number is removed.
                let kind = name
                    .replace("keyspaces/0", "names")
                    .replace(|letter: char| letter.is_ascii_digit(), "");
                let is_at_least_as_large =
                    |other: &PathBuf| written(other).len() >= written(&path).len();
                if !largest_files.get(&kind).is_some_and(is_at_least_as_large) {
                    largest_files.insert(kind, path);
                }
            }
        }

        largest_files
    }
}

/// Returns the content of a file without its trailing zeros.
fn written(path: &Path) -> Vec<u8> {
    let mut bytes = fs::read(path).unwrap();
    bytes.truncate(bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1));
    bytes
}

/// Returns an entry that creates an upload with a long name, to grow the state quickly.
fn create(index: u64) -> LogEntry {
    let request = CreateBlob {
        target: UploadTarget::Create(FileName::new(format!("{index:0250}")).unwrap().into()),
        nonce: UploadNonce(index.into()),
        chunk_size: ChunkSize::default(),
        source_time: Some(FileTime(0)),
        size_hint: Some(0),
        replication: None,
    };
    entry(index, CreateUpload::new(request, Vec::new(), index))
}

#[tokio::test]
#[ignore = "slow; .ci/nightly runs it"]
async fn any_damaged_file_of_the_store_is_restored_from_snapshot_and_log() {
    const SNAPSHOT: u64 = 7_900;
    const LAST: u64 = 8_000;

    let initialise = Initialise {
        level: Default::default(),
        cluster: ClusterId(7),
        settings: ClusterSettings::default(),
        secret: TokenSecret([1; 32]),
        wrapping_key: None,
    };
    let log = std::iter::once(entry(1, initialise)).chain((2..=LAST).map(create)).collect();
    let mut site = Site {
        directory: tempfile::tempdir().unwrap(),
        world: World::production("test"),
        log,
        late_failures: 0,
    };

    // Take a snapshot, and keep only the log after it.
    let mut machine = site.open().await.unwrap();
    let rest = site.log.split_off(SNAPSHOT as usize);
    apply_all(&mut machine, std::mem::replace(&mut site.log, rest)).await;
    machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
    drop(machine);
    let state = site.start().await;

    let kinds: Vec<String> = site.files().into_keys().collect();
    for kind in kinds {
        // Truncate or flip at the offset `length / divisor`.
        for (damage, divisor) in [("truncate", 2), ("delete", 1), ("flip", 3), ("flip", 1)] {
            let path = &site.files()[&kind];
            let length = written(path).len() as u64;
            let file = fs::File::options().read(true).write(true).open(path).unwrap();

            match damage {
                "truncate" => file.set_len(length / divisor).unwrap(),
                "delete" => fs::remove_file(path).unwrap(),
                _ if length == 0 => continue,
                _ => {
                    let offset = (length - 1) / divisor;
                    let mut byte = [0];
                    file.read_exact_at(&mut byte, offset).unwrap();
                    file.write_all_at(&[byte[0] ^ 0x10], offset).unwrap();
                }
            }

            assert!(site.start().await == state, "{damage} {kind} at 1/{divisor}");
        }
    }

    // Some damage must have shown only after the store had opened.
    assert!(site.late_failures > 0, "no damage was found late");
}

#[tokio::test]
async fn a_store_that_does_not_open_is_replaced_only_if_it_is_damaged() {
    let directory = tempfile::tempdir().unwrap();
    let world = World::production("test");
    let stores = MemoryStores::default();
    let disk: Arc<dyn Disk> = Arc::new(DirectoryDisk::open(directory.path()).unwrap());
    let open = || {
        StateMachine::open(&world.scope, disk.clone(), Arc::new(stores.clone()), Default::default())
    };

    let mut machine = open().await.unwrap();
    apply_all(&mut machine, vec![entry(1, Tick), entry(2, Tick)]).await;
    machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
    apply_all(&mut machine, vec![entry(3, Tick)]).await;
    drop(machine);

    // A full disk fails the start, but the store is kept.
    let store = stores.store("raft-state-0");
    *store.failure.lock() = Some(|| io::Error::from(io::ErrorKind::StorageFull).into());
    assert!(open().await.is_err());
    *store.failure.lock() = None;
    assert_eq!(open().await.unwrap().applied(), Some(3));

    // A damaged store is replaced by the snapshot.
    *store.failure.lock() = Some(|| KeyValueError::Damaged("on purpose".into()));
    assert_eq!(open().await.unwrap().applied(), Some(2));
}

/// Damage found at run time fails the state machine, and the next start discards the store.
#[tokio::test]
async fn damage_that_shows_late_ends_the_node_and_is_restored_at_the_next_start() {
    let directory = tempfile::tempdir().unwrap();
    let world = World::production("test");
    let stores = MemoryStores::default();
    let disk: Arc<dyn Disk> = Arc::new(DirectoryDisk::open(directory.path()).unwrap());
    let open = || {
        StateMachine::open(&world.scope, disk.clone(), Arc::new(stores.clone()), Default::default())
    };

    let mut machine = open().await.unwrap();
    apply_all(&mut machine, vec![entry(1, Tick)]).await;

    // Fail a single read. The state machine stays failed although the store then works again.
    let store = stores.store("raft-state-0");
    *store.failure.lock() = Some(|| KeyValueError::Damaged("on purpose".into()));
    assert!(machine.current().unwrap().store.get(b"key").is_err());
    *store.failure.lock() = None;

    let next = futures_util::stream::iter([Ok((entry(2, Tick), None))]);
    assert!(machine.apply(next).await.is_err());
    assert_eq!(machine.failure(), Some(RaftFailure::Storage));

    drop(machine);
    assert_eq!(
        open().await.unwrap().applied(),
        None,
        "without a snapshot, the whole log is applied again"
    );
    assert_eq!(open().await.unwrap().applied(), None);
}

#[tokio::test]
async fn a_requested_snapshot_is_retried_after_a_failure() {
    let directory = tempfile::tempdir().unwrap();
    let world = World::production("test");
    let stores = Arc::new(MemoryStores::default());
    let disk: Arc<dyn Disk> = Arc::new(DirectoryDisk::open(directory.path()).unwrap());
    let mut machine =
        StateMachine::open(&world.scope, disk, stores, Default::default()).await.unwrap();
    apply_all(&mut machine, vec![entry(1, Tick)]).await;

    // A directory in the snapshot's place fails the first attempt.
    let path = directory.path().join("raft/snapshot");
    fs::create_dir_all(&path).unwrap();
    machine.request_snapshot_after_log_error(&io::Error::other("on purpose"));
    machine.check_snapshot().await;
    assert!(machine.current_snapshot().is_none());

    fs::remove_dir(&path).unwrap();
    machine.check_snapshot().await;
    assert!(machine.current_snapshot().is_some());
}
