#[allow(dead_code, reason = "the tests of `dfs-engine` use the rest")]
#[path = "../../../../engine/tests/conformance/chunk_store.rs"]
mod conformance;

use super::metadata_node::read_new_entries;
use super::*;
use crate::check::invariant::destroyed_copies::DestroyedCopies;
use crate::check::invariant::{GroundTruth, Invariants};
use crate::check::oracle::AcknowledgedFile;
use crate::check::verdict::Tally;
use crate::cluster::{Cluster, ClusterShape, User};
use crate::world::disk::Crash;
use crate::world::random::Seed;
use crate::world::trace::Trace;
use crate::world::{MachineResources, SimWorld, WorldSettings};
use bytes::Bytes;
use conformance::{Place, chunk, content, open, put};
use dfs_client::UploadRequest;
use dfs_core::model::token::TokenSecret;
use dfs_core::settings::ClusterSettings;
use dfs_core::types::checksum::ChunkSums;
use dfs_core::types::id::{BlobNumber, ClusterId, Epoch, OperationId, RequestId, UploadNonce};
use dfs_core::types::name::FileName;
use dfs_core::types::time::{ClusterTime, FileTime, WallTime};
use dfs_core::types::unit::ChunkSize;
use dfs_core::wire::metadata::{
    CommitTarget, CreateBlob, DeleteFile, Expect, FileAttributes, FilePath, FinishedUpload,
    RequestKey, UploadTarget,
};
use dfs_engine::chunk_store::inspect::RecordCondition;
use dfs_engine::chunk_store::{BeginWrite, ChunkStore};
use dfs_engine::key_value::{Batch, Durability};
use dfs_engine::raft::inspect::{StoreView, StoredLog};
use dfs_metadata::{
    self as meta, Caller, CheckedCommit, CheckedUpload, CreateUpload, Entry, Initialise, Proposal,
};

const SIZE: u32 = 100_000;

/// A chunk store on a simulated machine, and an inspector.
struct InspectedStore {
    node: InspectedNode,
    inspector: Inspector,
    store: ChunkStore,
    _machine: MachineResources,
}

impl InspectedStore {
    async fn new() -> InspectedStore {
        let mut world = SimWorld::new(1, WorldSettings::default(), Trace::new(None));
        let machine = world.add_machine("storage-1").boot();
        let disk = SimDisk::new(Seed::new(0));
        let stores = ModelStores::default();

        let place = Place {
            scope: machine.world.scope.clone(),
            disk: disk.mount(),
            index: stores.mount().open("chunks").unwrap(),
            entropy: machine.world.entropy.clone(),
            is_encrypted: false,
        };

        let node = InspectedNode { name: NodeName::storage(NodeId(1)), disk, stores, runs: true };
        InspectedStore {
            node,
            inspector: Inspector::default(),
            store: open(place).await,
            _machine: machine,
        }
    }

    /// Stores the test chunk with this number.
    async fn put(&self, number: u64) {
        put(&self.store, chunk(number), Epoch(1), &content(number, SIZE)).await.unwrap();
    }

    /// Reads the changes since the last inspection, and returns the node's updated view.
    fn inspect(&mut self) -> &StorageNodeView {
        let node = std::slice::from_ref(&self.node);
        &self.inspector.inspect(node, InspectionDepth::Changes).unwrap().storage[&NodeId(1)]
    }
}

fn key(number: u64) -> RecordKey {
    RecordKey { chunk: chunk(number), epoch: Epoch(1) }
}

fn checksum(number: u64) -> Digest {
    ChunkSums::of(&content(number, SIZE)).checksum()
}

fn keys(records: &[StoredRecord]) -> Vec<RecordKey> {
    records.iter().map(|record| record.key).collect()
}

#[tokio::test(start_paused = true)]
async fn only_new_records_are_read_again() {
    let mut fixture = InspectedStore::new().await;
    assert!(fixture.inspect().records.is_empty());

    fixture.put(1).await;
    fixture.put(2).await;
    let view = fixture.inspect();
    assert_eq!(keys(&view.new_records), [key(1), key(2)]);
    assert_eq!(view.records[&key(2)].whole(), Some(checksum(2)));
    assert_eq!(fixture.store.id(), fixture.inspect().store.unwrap());

    // A repeated inspection finds nothing new.
    assert!(fixture.inspect().new_records.is_empty());

    fixture.put(3).await;
    let view = fixture.inspect();
    assert_eq!((keys(&view.new_records), view.records.len()), (vec![key(3)], 3));

    let full_view = fixture
        .inspector
        .inspect(std::slice::from_ref(&fixture.node), InspectionDepth::Everything)
        .unwrap();
    assert_eq!(keys(&full_view.storage[&NodeId(1)].new_records), [key(1), key(2), key(3)]);
}

#[tokio::test(start_paused = true)]
async fn a_record_is_seen_as_soon_as_it_is_durable() {
    let mut fixture = InspectedStore::new().await;
    fixture.put(1).await;

    let BeginWrite::Write(mut writer) =
        fixture.store.begin_write(chunk(2), Epoch(1), SIZE).await.unwrap()
    else {
        panic!("the chunk is new");
    };
    let bytes = content(2, SIZE);
    writer.write(bytes.clone().into()).await.unwrap();
    assert!(!fixture.inspect().records.contains_key(&key(2)));

    // A later record becomes durable first. The gap before it must be read again.
    fixture.put(3).await;
    fixture.inspect();
    writer.finish(&ChunkSums::of(&bytes)).await.unwrap();

    let view = fixture.inspect();
    assert_eq!(view.records.len(), 3);
    assert!(
        [1, 2, 3]
            .iter()
            .all(|number| view.records[&key(*number)].whole() == Some(checksum(*number)))
    );
}

#[tokio::test(start_paused = true)]
async fn injected_bit_flips_are_ignored_and_other_damage_is_seen() {
    let mut fixture = InspectedStore::new().await;
    fixture.put(1).await;
    fixture.put(2).await;
    let position = fixture.inspect().records[&key(2)].position;
    let before = read_intact_records(&*fixture.node.disk.durable_copy().mount()).unwrap();

    // The inspector ignores an injected bit flip, but the replica counts as destroyed.
    fixture.node.disk.flip_bit("segments/00000000.seg", position.offset + 5000, 3).unwrap();
    assert_eq!(fixture.inspect().records[&key(2)].whole(), Some(checksum(2)));
    let after = read_intact_records(&*fixture.node.disk.durable_copy().mount()).unwrap();
    let mut destroyed = DestroyedCopies::default();
    assert_eq!(destroyed.record(NodeId(1), &before, &after), 1);
    assert!(destroyed.contains(NodeId(1), &key(2)));

    // Damage both copies of the store's identity file.
    for path in ["STORE", "STORE.copy"] {
        fixture.node.disk.flip_bit(path, 20, 3).unwrap();
    }
    assert!(
        read_intact_records(&*fixture.node.disk.durable_copy().mount()).unwrap().is_empty(),
        "a store without identity has lost everything"
    );
    assert_eq!(read_intact_records(&fixture.node.disk.durable()).unwrap(), before);

    // The inspector sees damage from an ordinary write.
    let file = fixture.node.disk.mount().open("segments/00000000.seg").unwrap();
    file.write_at(position.offset + 6000, &[std::io::IoSlice::new(&[0; 10])]).unwrap();
    file.sync_data().unwrap();
    let view = fixture.inspect();
    assert_eq!(view.records[&key(2)].condition, RecordCondition::Damaged(checksum(2)));
    assert_eq!(keys(&view.new_records), [key(2)]);
}

#[tokio::test(start_paused = true)]
async fn a_replaced_disk_is_read_from_the_start() {
    let mut fixture = InspectedStore::new().await;
    fixture.put(1).await;
    fixture.inspect();

    let older_disk = fixture.node.disk.durable_copy();
    fixture.put(2).await;
    fixture.inspect();

    // Swap in an older copy of the disk, then an empty disk, and then the newest one again.
    let newer_disk = std::mem::replace(&mut fixture.node.disk, older_disk);
    assert_eq!(fixture.inspect().records.keys().copied().collect::<Vec<_>>(), [key(1)]);

    fixture.node.disk = SimDisk::new(Seed::new(0));
    assert_eq!((fixture.inspect().records.len(), fixture.inspect().store), (0, None));

    fixture.node.disk = newer_disk;
    assert_eq!(fixture.inspect().records.len(), 2);
}

#[test]
fn only_new_log_entries_are_read_unless_the_log_has_changed() {
    let mut view = MetadataNodeView::default();
    // Reads a log of `(term, index)` entries, and returns the position of the first new one.
    let mut first_new = |entries: &[(u64, u64)]| {
        let entry = |(term, index): &(u64, u64)| StoredEntry {
            place: LogPlace { term: *term, index: *index },
            hash: Digest::of(&[*term as u8, *index as u8]),
        };
        let read = |first| {
            let entries =
                entries.iter().map(entry).filter(|entry| entry.place.index >= first).collect();
            Ok(StoredLog { entries, ..StoredLog::default() })
        };

        read_new_entries(read, &mut view).unwrap();
        assert_eq!(view.entries, entries.iter().map(entry).collect::<Vec<_>>());
        view.first_new
    };

    assert_eq!(first_new(&[]), 0);
    assert_eq!(first_new(&[(1, 1), (1, 2), (1, 3)]), 0);
    assert_eq!(first_new(&[(1, 1), (1, 2), (1, 3), (1, 4)]), 3);
    assert_eq!(first_new(&[(1, 1), (1, 2), (1, 3), (1, 4)]), 4, "nothing is new");
    // Another leader has replaced the last two entries.
    assert_eq!(first_new(&[(1, 1), (1, 2), (2, 3), (2, 4), (2, 5)]), 0);
    assert_eq!(first_new(&[(1, 1), (1, 2), (2, 3), (2, 4)]), 0);
}

/// Creates and deletes files, and compares an incremental read with a full read at each step.
#[test]
fn only_changed_pairs_of_a_state_are_read() {
    let store = ModelStores::default().mount().open("state").unwrap();
    let mut reader = TableReader::default();
    let mut entries = 0;
    // Applies a command, checks that both kinds of read agree, and returns the tables.
    let mut apply = |command: Proposal| {
        entries += 1;
        let entry = Entry::new(ClusterTime(entries), Default::default(), Caller::Cluster, command);
        let change = meta::apply(&StoreView(&*store.snapshot()), &entry).unwrap();
        assert!(change.outcome.is_ok(), "{:?}", change.outcome);

        let mut batch = Batch::new();
        for (key, value) in change.changes {
            match value {
                Some(value) => batch.put(key, value),
                None => batch.delete(key),
            }
        }
        store.commit(batch, Durability::Synced).unwrap();

        let tables = reader.read(&*store.snapshot()).unwrap();
        assert_eq!(tables, TableReader::default().read(&*store.snapshot()).unwrap());
        StateTables::clone(&tables)
    };

    apply(
        Initialise {
            level: Default::default(),
            cluster: ClusterId(1),
            settings: ClusterSettings::default(),
            secret: TokenSecret([1; 32]),
            wrapping_key: None,
        }
        .into(),
    );

    let time = FileTime(0);
    let path = |name| FilePath::from(FileName::new(name).unwrap());
    let key = |id| RequestKey {
        id: RequestId(id),
        first_tried: ClusterTime(1),
        time,
        operation: OperationId(1),
        session: None,
        program: None,
    };

    for (number, name) in [(1, "a"), (2, "d/b"), (3, "d/e/c")] {
        let target = UploadTarget::Create(path(name));
        let nonce = UploadNonce(number.into());
        let chunk_size = ChunkSize::default();
        let request = CreateBlob {
            target,
            nonce,
            chunk_size,
            size_hint: Some(0),
            replication: None,
            source_time: None,
        };
        assert_eq!(apply(CreateUpload::new(request, Vec::new(), 7).into()).open_uploads.len(), 1);

        let upload = CheckedUpload::Open(FinishedUpload {
            blob: BlobNumber(number),
            nonce,
            size: 0,
            reports: Vec::new(),
        });
        let target = CommitTarget::Path(path(name), FileAttributes::from(time).into());
        let commit = CheckedCommit {
            upload: Some(upload),
            ..CheckedCommit::whole(target, Expect::Absent, 0)
        };
        let state = apply(key(number.into()).of(commit).into());
        assert_eq!((state.uploads.len(), state.file_entries.len() as u64), (0, number));
    }

    // Each row has a request id, the file to delete, and the remaining files and directories.
    for (id, name, entry_counts) in [(4, "d/b", (2, 2)), (5, "d/e/c", (1, 0)), (6, "a", (0, 0))] {
        let state = apply(key(id).of(DeleteFile { path: path(name), expected: None }).into());
        assert_eq!((state.file_entries.len(), state.directory_entries.len()), entry_counts);
    }
}

async fn upload(user: &User, name: &str, bytes: Vec<u8>) -> AcknowledgedFile {
    let mut request = UploadRequest::new(FileName::new(name).unwrap(), WallTime(0));
    request.chunk_size = Some(ChunkSize::try_from(64 * 1024_u32).unwrap());
    let info = user.client().upload(Bytes::from(bytes), request).await.unwrap();
    AcknowledgedFile::of(0, &info)
}

/// A running cluster satisfies all invariants, which in turn detect a missing file or a wiped disk.
#[tokio::test(start_paused = true)]
async fn a_real_cluster_keeps_the_invariants_and_every_loss_is_noticed() {
    let mut world = SimWorld::new(7, WorldSettings::default(), Trace::new(None));
    let (mut cluster, users) = Cluster::prepare(&mut world, ClusterShape::of(3, 3, 1)).unwrap();
    let user = &users[0];
    let tally = Tally::default();
    let mut invariants = Invariants::new();
    let nodes = |cluster: &Cluster| cluster.members().map(InspectedNode::of).collect::<Vec<_>>();
    let empty_truth =
        GroundTruth { acknowledged: &[], destroyed: &DestroyedCopies::default(), loads: &[] };
    invariants.check(&nodes(&cluster), InspectionDepth::Changes, empty_truth, &tally).unwrap();

    cluster.start().await.unwrap();
    cluster.initialise(0, ClusterSettings::default()).await.unwrap();
    let serves = async || {
        user.client()
            .admin()
            .status()
            .await
            .ok()
            .filter(|status| status.storage_alive == 3)
            .map(drop)
    };
    cluster.wait_for("a cluster that serves", serves).await.unwrap();
    invariants.check(&nodes(&cluster), InspectionDepth::Changes, empty_truth, &tally).unwrap();

    let mut acknowledged = vec![upload(user, "a", content(1, 300_000)).await];
    let truth = GroundTruth { acknowledged: &acknowledged, ..empty_truth };
    invariants.check(&nodes(&cluster), InspectionDepth::Changes, truth, &tally).unwrap();
    let guarantee = "acknowledged-data-is-kept";
    assert!(tally.counts().invariants.get(guarantee) >= Some(&1), "{:?}", tally.counts());

    // An acknowledged file that the metadata does not know is a violation.
    acknowledged.push(AcknowledgedFile { blob: Some(BlobNumber(99)), ..acknowledged[0].clone() });
    let truth = GroundTruth { acknowledged: &acknowledged, ..empty_truth };
    let failure =
        invariants.check(&nodes(&cluster), InspectionDepth::Changes, truth, &tally).unwrap_err();
    assert_eq!(failure.guarantee, guarantee, "metadata does not know the file: {failure}");
    acknowledged.pop();

    // A blackout must not violate anything.
    for member in cluster.members_mut() {
        member.crash(Crash::Power);
    }
    let truth = GroundTruth { acknowledged: &acknowledged, ..empty_truth };
    invariants.check(&nodes(&cluster), InspectionDepth::Changes, truth, &tally).unwrap();

    cluster.start().await.unwrap();
    cluster.wait_for("a cluster that serves again", serves).await.unwrap();
    acknowledged.push(upload(user, "b", content(2, 200_000)).await);
    user.client().sessions().open("test").await.unwrap();
    let truth = GroundTruth { acknowledged: &acknowledged, ..empty_truth };
    invariants.check(&nodes(&cluster), InspectionDepth::Everything, truth, &tally).unwrap();

    // All but these invariants must have had something to check.
    let counts = tally.counts().invariants;
    let vacuous_invariants: Vec<_> =
        Invariants::list().into_iter().filter(|(name, _)| counts.get(name) == Some(&0)).collect();
    assert_eq!(
        vacuous_invariants.iter().map(|(name, _)| *name).collect::<Vec<_>>(),
        [
            "kept-files-have-rows",
            "retentions-hold",
            "snapshots-reach-their-age",
            "moves-keep-hosts",
            "stripes-keep-their-margin",
            "parity-is-backed-up",
            "quarantined-chunks-are-kept",
            "bounded-queues"
        ],
        "{counts:?}"
    );

    // An emptied disk is a violation unless the simulator emptied it.
    let mut inspected_nodes = nodes(&cluster);
    let index = inspected_nodes.iter().position(|node| node.name.role == Role::Storage).unwrap();
    let before = read_intact_records(&inspected_nodes[index].disk.durable()).unwrap();
    inspected_nodes[index].disk = SimDisk::new(Seed::new(0));
    let failure =
        invariants.check(&inspected_nodes, InspectionDepth::Changes, truth, &tally).unwrap_err();
    assert_eq!(failure.guarantee, "counted-copies-are-durable", "{failure}");

    let mut destroyed = DestroyedCopies::default();
    assert!(destroyed.record(inspected_nodes[index].name.id, &before, &IntactRecords::new()) > 0);
    let truth = GroundTruth { destroyed: &destroyed, ..truth };
    invariants.check(&inspected_nodes, InspectionDepth::Changes, truth, &tally).unwrap();
}
