//! Small files, which one log entry stores.

use super::super::record::PlacedNode;
use super::recovery::recover;
use super::*;
use dfs_core::limit::{DELETE_GRACE_MIN_MS, REQUEST_KEPT_MS, RESERVED_IDS_MS, SMALL_FILE_MS};
use dfs_core::model::token::CopyProof;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::membership::{CheckInventory, CheckedInventory, InventoryRecord};

const CLIENT: &str = "client";

/// Reserves blob numbers, and returns the first.
fn reserve(machine: &mut Machine) -> BlobNumber {
    machine.apply(ReserveIds { random: 0 }).unwrap().ids.start
}

/// Returns a blob of 9 bytes that is placed on nodes 1, 2 and 3, and stored on nodes 1 and 2.
pub fn small(machine: &Machine, number: BlobNumber) -> SmallBlob {
    SmallBlob {
        blob: BlobId { number, random: RANDOM },
        until: ClusterTime(machine.now + SMALL_FILE_MS),
        chunk_size: ChunkSize::try_from(CHUNK).unwrap(),
        replication: 3,
        nodes: (1..=3).map(|node| PlacedNode { node: NodeId(node), generation: 0 }).collect(),
        chunk: chunk(0, 9, 0, &[1, 2]),
    }
}

/// Returns a commit that stores a small blob under the name `text`.
pub fn stored_as(text: &str, blob: SmallBlob) -> CheckedCommit {
    new_file(text, Expect::Any, blob.chunk.length.into())
        .with_upload(Some(CheckedUpload::Small(Box::new(blob))))
}

/// Returns the leader's verdict when node 3 lists the blob's only chunk in its inventory.
fn inventory_verdict(machine: &Machine, blob: BlobNumber) -> CheckedInventory {
    let records =
        vec![InventoryRecord { chunk: chunk_id(blob, ChunkIndex(0)), epoch: Epoch::FIRST }];
    let request = CheckInventory { after: None, records, is_last: true };
    check_inventory(
        &machine.state,
        NodeId(3),
        OtherCopies::on(&BTreeSet::from([NodeId(3)])),
        &request,
    )
    .unwrap()
}

/// Storing a small file with a single log entry writes the same rows as a regular upload.
#[test]
fn one_entry_gives_the_same_state_as_a_whole_upload() {
    let mut machine = Machine::with_nodes(3);
    let blob = reserve(&mut machine);

    for (request, text) in (1..).zip(["a/b", "a/b", "c"]) {
        // Store the file with a regular upload on a clone of the machine.
        let mut regular_machine = machine.clone();
        let small_blob = small(&machine, counters(&machine.state).unwrap().next_blob);
        let new_upload = regular_machine.create(replace_request(1, text), &[1, 2, 3]).unwrap();
        let upload = CheckedUpload::Open(finished_upload(
            new_upload.blob,
            1,
            9,
            vec![report(0, 1, vec![small_blob.chunk.clone()])],
        ));
        let command = stored_as(text, small_blob);
        let expected = regular_machine
            .apply(request_key(request, 0).of(command.clone().with_upload(Some(upload))))
            .unwrap();

        // Store it as a small file with the same blob number, so that all records can be compared.
        let mut counters = counters(&machine.state).unwrap();
        counters.next_blob.0 += 1;
        counters.reserved[0].ids = blob..counters.next_blob;
        machine.state.pairs.insert(COUNTERS.encode(&()), counters.to_bytes(FormatLevel::NEWEST));
        assert_eq!(machine.apply(request_key(request, 0).of(command)).unwrap(), expected);

        regular_machine.state.pairs.remove(&COUNTERS.encode(&())[..]);
        let mut pairs = machine.state.pairs.clone();
        pairs.remove(&COUNTERS.encode(&())[..]);
        assert_eq!(pairs, regular_machine.state.pairs);
    }

    // The totals are [files, bytes, open uploads, storage nodes].
    assert_eq!(machine.totals(), [2, 18, 0, 3]);
}

/// Retrying a small file's commit never stores it again, even after it was deleted and freed.
#[test]
fn a_file_is_stored_once() {
    let mut machine = Machine::checked();
    let blob = reserve(&mut machine);
    let command = machine.key(7).of(stored_as("a", small(&machine, blob)));
    let first_result = machine.apply(command.clone()).unwrap();

    machine.delete(1, "a").unwrap();
    assert_eq!(machine.apply(command.clone()).unwrap(), first_result);
    assert_eq!(machine.stat("a"), Err(Refusal::NotFound));
    // Under a new request id, the same commit is refused because its blob number is used.
    assert_eq!(machine.once(command.request.clone()), Err(Refusal::UploadGone));

    // Free the blob as early as possible, and then retry the request.
    machine.now += DELETE_GRACE_MIN_MS;
    let reclaim = machine.freeing_early();
    while machine.apply(reclaim.clone()).unwrap() {}
    machine.apply(ReclaimSpace { deleted_before: 1, ..reclaim }).unwrap();
    assert_eq!(BLOBS.get(&machine.state, blob).unwrap(), None);
    assert_eq!(machine.apply(command.clone()), Ok(first_result));

    machine.now += 1;
    assert_eq!(machine.apply(command), Err(Refusal::OutcomeUnknown));
    assert_eq!(machine.names(), [""; 0]);
}

/// A late commit gets `TokenExpired` (upload again) only while an earlier success would still be
/// remembered. After that, its outcome is unknown.
#[test]
fn a_late_file_is_uploaded_again_only_while_a_stored_one_would_have_a_result() {
    let mut machine = Machine::with_nodes(3);
    let blob = reserve(&mut machine);
    let command = machine.key(7).of(stored_as("a", small(&machine, blob)));

    machine.now += REQUEST_KEPT_MS;
    assert_eq!(machine.apply(command.clone()), Err(Refusal::TokenExpired));

    machine.now += 1;
    assert_eq!(machine.apply(command), Err(Refusal::OutcomeUnknown));
}

/// A small file is refused if its blob number is not reserved, or its chunk or replicas are
/// invalid.
#[test]
fn a_file_is_refused_if_its_chunk_or_its_id_does_not_count() {
    let mut machine = Machine::with_nodes(3);
    let blob = reserve(&mut machine);
    let upload = small(&machine, blob);
    let modified = |change: fn(&mut SmallBlob)| {
        let mut upload = upload.clone();
        change(&mut upload);
        upload
    };

    for (upload, refusal) in [
        (
            modified(|upload| upload.blob.number = BlobNumber(upload.blob.number.0 - 1)),
            Refusal::TokenExpired,
        ),
        (modified(|upload| upload.blob.number = BlobNumber(u64::MAX)), Refusal::TokenExpired),
        (modified(|upload| upload.nodes.clear()), Refusal::TooFewNodes { needed: 2, available: 0 }),
        (modified(|upload| upload.nodes[0].generation = 1), Refusal::CopiesLost),
        (modified(|upload| upload.chunk = chunk(0, 9, 0, &[])), Refusal::CopiesLost),
        (modified(|upload| upload.chunk = chunk(0, 9, 0, &[1, 1])), Refusal::CopiesLost),
        (modified(|upload| upload.chunk = chunk(0, 9, 0, &[1, 4])), Refusal::BadReport),
        (modified(|upload| upload.chunk = chunk(1, 9, 0, &[1, 2])), Refusal::BadReport),
        (modified(|upload| upload.chunk = chunk(0, 0, 0, &[1, 2])), Refusal::BadReport),
        (modified(|upload| upload.chunk = chunk(0, CHUNK + 1, 0, &[1, 2])), Refusal::BadReport),
        (modified(|upload| upload.replication = 0), Refusal::Malformed),
    ] {
        assert_eq!(machine.once(stored_as("a", upload.clone())), Err(refusal), "{upload:?}");
    }

    // Node 3, which has no replica, can lose its store without harm. Node 1, which has proved its
    // replica, cannot.
    machine.register(3, 8, 8).unwrap();
    machine.clone().once(stored_as("a", upload.clone())).unwrap();
    machine.register(1, 9, 9).unwrap();
    assert_eq!(machine.once(stored_as("a", upload)), Err(Refusal::CopiesLost));
}

/// An uncommitted small file's chunk becomes garbage only when its blob number's reservation
/// expires.
#[test]
fn a_chunk_is_kept_until_its_file_can_no_longer_be_stored() {
    let mut machine = Machine::with_nodes(3);
    let blob = reserve(&mut machine);
    // `is_partial` means that the leader cannot yet decide about the chunk.
    assert_eq!(
        inventory_verdict(&machine, blob),
        CheckedInventory { is_partial: true, ..CheckedInventory::default() }
    );

    machine.now += RESERVED_IDS_MS;
    machine.apply(Tick).unwrap();
    assert_eq!(
        inventory_verdict(&machine, blob),
        CheckedInventory { is_partial: true, ..CheckedInventory::default() }
    );
    // In the reservation's last millisecond, a commit would still succeed.
    let late_commit =
        stored_as("a", SmallBlob { until: ClusterTime(u64::MAX), ..small(&machine, blob) });
    machine.clone().once(late_commit.clone()).unwrap();

    machine.now += 1;
    machine.apply(Tick).unwrap();
    assert_eq!(
        inventory_verdict(&machine, blob),
        CheckedInventory { garbage: vec![0], ..CheckedInventory::default() }
    );
    assert_eq!(machine.once(late_commit), Err(Refusal::TokenExpired));
}

#[test]
fn a_recovery_keeps_the_chunks_of_files_that_were_stored_after_the_backup() {
    let mut machine = Machine::with_nodes(3);
    let blob = reserve(&mut machine);
    machine.once(stored_as("known", small(&machine, blob))).unwrap();

    let mut backup = machine.clone();
    let lost_blob = BlobNumber(blob.0 + 1);
    let command = machine.key(1).of(stored_as("lost", small(&machine, lost_blob)));
    machine.apply(command.clone()).unwrap();

    recover(&mut backup, 0);
    // The lost file's chunk counts as unknown rather than garbage, even long after the recovery.
    assert_eq!(inventory_verdict(&backup, lost_blob).unknown.len(), 1);
    assert_eq!(inventory_verdict(&backup, blob).unknown.len(), 0);
    assert_eq!(backup.apply(command.clone()), Err(Refusal::OutcomeUnknown));
    assert_eq!(backup.once(command.request), Err(Refusal::TokenExpired));

    backup.now = time(&backup.state).unwrap().0 + 2 * RESERVED_IDS_MS;
    backup.apply(Tick).unwrap();
    assert_eq!(inventory_verdict(&backup, lost_blob).unknown.len(), 1);
}

/// A small file's commit must carry the leader's signed placement unchanged, and a proof of each
/// replica.
#[test]
fn a_client_brings_back_what_the_leader_has_signed() {
    let mut machine = Machine::with_nodes(3);
    let number = reserve(&mut machine);
    let expected_blob = small(&machine, number);
    let nodes = StorageNodes::read(&machine.state).unwrap();

    // The leader places the blob and signs a permit.
    let address = |node| NodeAddress {
        node: NodeId(node),
        address: nodes.get(NodeId(node)).unwrap().address,
    };
    let Allocation { blob, group, epoch, chunk_size, write_quorum, .. } = small_file_placement(
        expected_blob.blob,
        expected_blob.chunk_size,
        WriteQuorum::anywhere(2),
        vec![],
    );
    let addresses = (1..=3).map(address).collect();
    let domains =
        [1, 1, 2].map(|host| dfs_core::placement::location::Domains([0, 0, host])).to_vec();
    let placement = GroupPlacement {
        blob,
        group,
        epoch,
        chunk_size,
        write_quorum,
        nodes: addresses,
        domains,
        tokens: vec![],
    };
    let permit =
        nodes.leader_key().unwrap().issue(&placement.permission(CLIENT), expected_blob.until);

    // Nodes 1 and 2 prove their replicas.
    let mut chunk_report = expected_blob.chunk.clone();
    let prove = |node| {
        nodes.key(NodeId(node)).unwrap().prove(
            chunk_id(number, ChunkIndex(0)),
            Epoch::FIRST,
            chunk_report.checksum,
            chunk_report.length,
        )
    };
    chunk_report.proofs = vec![prove(1), prove(2)];
    let request = SmallUpload {
        prepared: PreparedBlob { replication: 3, placement, permit },
        chunk_size,
        chunk: chunk_report,
    };
    assert_eq!(confirm_small_file(&nodes, CLIENT, request.clone()), Ok(expected_blob));

    assert_eq!(confirm_small_file(&nodes, "other", request.clone()), Err(Refusal::TokenInvalid));

    let mut other_blob = request.clone();
    other_blob.prepared.placement.blob.number.0 += 1;
    assert_eq!(confirm_small_file(&nodes, CLIENT, other_blob), Err(Refusal::TokenInvalid));

    let mut shorter_chunk = request.clone();
    shorter_chunk.chunk.length -= 1;
    assert_eq!(
        confirm_small_file(&nodes, CLIENT, shorter_chunk).unwrap().chunk.holders,
        [],
        "a quota would count too little"
    );

    let mut extended_permit = request.clone();
    extended_permit.prepared.permit.expires.0 += 1;
    assert_eq!(confirm_small_file(&nodes, CLIENT, extended_permit), Err(Refusal::TokenInvalid));

    // The write quorum needs two hosts, but both replicas are on the same one.
    let mut one_host = request.clone();
    one_host.prepared.placement.write_quorum.domains = [1, 1, 2];
    one_host.prepared.permit = nodes
        .leader_key()
        .unwrap()
        .issue(&one_host.prepared.placement.permission(CLIENT), one_host.prepared.permit.expires);
    assert_eq!(
        machine.once(stored_as("a", confirm_small_file(&nodes, CLIENT, one_host).unwrap())),
        Err(Refusal::CopiesLost)
    );

    // If one holder has no valid proof, none of the replicas counts.
    let mut forged_request = request;
    let chunk = &mut forged_request.chunk;
    chunk.holders.push(NodeId(3));
    chunk.proofs.push(CopyProof::default());
    let confirmed_blob = confirm_small_file(&nodes, CLIENT, forged_request).unwrap();
    assert_eq!(confirmed_blob.chunk.holders, []);
    assert_eq!(machine.once(stored_as("a", confirmed_blob)), Err(Refusal::CopiesLost));
}
