//! Small files, which one log entry stores.

use super::super::record::PlacedNode;
use super::recovery::recover;
use super::*;
use crate::limit::{DELETE_GRACE_MIN_MS, REQUEST_KEPT_MS, RESERVED_IDS_MS, SMALL_FILE_MS};
use crate::token::CopyProof;
use crate::wire::NodeAddress;
use crate::wire::membership::{CheckInventory, CheckedInventory, InventoryRecord};

const CLIENT: &str = "client";

/// Reserves ids, and returns the first.
fn reserve(machine: &mut Machine) -> BlobNumber {
    machine.apply(ReserveIds { random: 0 }).unwrap().ids.start
}

/// A small blob of 9 bytes on nodes 1 and 2, that was sent to nodes 1, 2 and 3.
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

/// Returns the commit of a small blob to a name.
pub fn stored_as(text: &str, blob: SmallBlob) -> CheckedCommit {
    whole(text, Expect::Any, blob.chunk.length.into()).with_upload(Some(CheckedUpload::Small(Box::new(blob))))
}

/// Returns what the node should do with the only chunk of a file.
fn judged(machine: &Machine, blob: BlobNumber) -> CheckedInventory {
    let records = vec![InventoryRecord { chunk: chunk_id(blob, ChunkIndex(0)), epoch: Epoch::FIRST }];
    let request = CheckInventory { after: None, records, is_last: true };
    check_inventory(&machine.state, NodeId(3), OtherCopies::on(&BTreeSet::from([NodeId(3)])), &request).unwrap()
}

#[test]
fn one_entry_gives_the_same_state_as_a_whole_upload() {
    let mut machine = Machine::with_nodes(3);
    let blob = reserve(&mut machine);
    for (request, text) in (1..).zip(["a/b", "a/b", "c"]) {
        let mut usual = machine.clone();
        let stored = small(&machine, counters(&machine.state).unwrap().next_blob);
        let created = usual.create(replace_request(1, text), &[1, 2, 3]).unwrap();
        let upload = CheckedUpload::Open(finished(created.blob, 1, 9, vec![report(0, 1, vec![stored.chunk.clone()])]));
        let command = stored_as(text, stored);
        let expected = usual.apply(request_key(request, 0).of(command.clone().with_upload(Some(upload)))).unwrap();

        // The same id, so that all records can be compared.
        let mut counters = counters(&machine.state).unwrap();
        counters.next_blob.0 += 1;
        counters.reserved[0].ids = blob..counters.next_blob;
        machine.state.pairs.insert(COUNTERS.encode(&()), counters.to_bytes(FormatLevel::NEWEST));
        assert_eq!(machine.apply(request_key(request, 0).of(command)).unwrap(), expected);
        usual.state.pairs.remove(&COUNTERS.encode(&())[..]);
        let mut pairs = machine.state.pairs.clone();
        pairs.remove(&COUNTERS.encode(&())[..]);
        assert_eq!(pairs, usual.state.pairs);
    }
    assert_eq!(machine.totals(), [2, 18, 0, 3]);
}

#[test]
fn a_file_is_stored_once() {
    let mut machine = Machine::checked();
    let blob = reserve(&mut machine);
    let command = machine.key(7).of(stored_as("a", small(&machine, blob)));
    let stored = machine.apply(command.clone()).unwrap();
    machine.delete(1, "a").unwrap();
    assert_eq!(machine.apply(command.clone()).unwrap(), stored);
    assert_eq!(machine.stat("a"), Err(Refusal::NotFound));
    assert_eq!(machine.once(command.request.clone()), Err(Refusal::UploadGone));
    // Its content is freed as early as possible, and the same request comes again.
    machine.now += DELETE_GRACE_MIN_MS;
    let reclaim = ReclaimSpace { is_short: true, ..ReclaimSpace::default() };
    while machine.apply(reclaim.clone()).unwrap() {}
    machine.apply(ReclaimSpace { deleted_before: 1, ..reclaim }).unwrap();
    assert_eq!(BLOBS.get(&machine.state, blob).unwrap(), None);
    assert_eq!(machine.apply(command.clone()), Ok(stored));
    machine.now += 1;
    assert_eq!(machine.apply(command), Err(Refusal::OutcomeUnknown));
    assert_eq!(machine.names(), [""; 0]);
}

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

#[test]
fn a_file_is_refused_if_its_chunk_or_its_id_does_not_count() {
    let mut machine = Machine::with_nodes(3);
    let blob = reserve(&mut machine);
    let command = small(&machine, blob);
    let with = |change: fn(&mut SmallBlob)| {
        let mut command = command.clone();
        change(&mut command);
        command
    };
    for (command, refusal) in [
        (with(|command| command.blob.number = BlobNumber(command.blob.number.0 - 1)), Refusal::TokenExpired),
        (with(|command| command.blob.number = BlobNumber(u64::MAX)), Refusal::TokenExpired),
        (with(|command| command.nodes.clear()), Refusal::TooFewNodes { needed: 2, available: 0 }),
        (with(|command| command.nodes[0].generation = 1), Refusal::CopiesLost),
        (with(|command| command.chunk = chunk(0, 9, 0, &[])), Refusal::CopiesLost),
        (with(|command| command.chunk = chunk(0, 9, 0, &[1, 1])), Refusal::CopiesLost),
        (with(|command| command.chunk = chunk(0, 9, 0, &[1, 4])), Refusal::BadReport),
        (with(|command| command.chunk = chunk(1, 9, 0, &[1, 2])), Refusal::BadReport),
        (with(|command| command.chunk = chunk(0, 0, 0, &[1, 2])), Refusal::BadReport),
        (with(|command| command.chunk = chunk(0, CHUNK + 1, 0, &[1, 2])), Refusal::BadReport),
        (with(|command| command.replication = 0), Refusal::Malformed),
    ] {
        assert_eq!(machine.once(stored_as("a", command.clone())), Err(refusal), "{command:?}");
    }
    // A node without a copy returns with an empty disk, and then one that has proved its copy.
    machine.register(3, 8, 8).unwrap();
    machine.clone().once(stored_as("a", command.clone())).unwrap();
    machine.register(1, 9, 9).unwrap();
    assert_eq!(machine.once(stored_as("a", command)), Err(Refusal::CopiesLost));
}

#[test]
fn a_chunk_is_kept_until_its_file_can_no_longer_be_stored() {
    let mut machine = Machine::with_nodes(3);
    let blob = reserve(&mut machine);
    assert_eq!(judged(&machine, blob), CheckedInventory { is_partial: true, ..CheckedInventory::default() });
    machine.now += RESERVED_IDS_MS;
    machine.apply(Tick).unwrap();
    assert_eq!(judged(&machine, blob), CheckedInventory { is_partial: true, ..CheckedInventory::default() });
    let late = stored_as("a", SmallBlob { until: ClusterTime(u64::MAX), ..small(&machine, blob) });
    machine.clone().once(late.clone()).unwrap();
    machine.now += 1;
    machine.apply(Tick).unwrap();
    assert_eq!(judged(&machine, blob), CheckedInventory { garbage: vec![0], ..CheckedInventory::default() });
    assert_eq!(machine.once(late), Err(Refusal::TokenExpired));
}

#[test]
fn a_recovery_keeps_the_chunks_of_files_that_were_stored_after_the_backup() {
    let mut machine = Machine::with_nodes(3);
    let blob = reserve(&mut machine);
    machine.once(stored_as("known", small(&machine, blob))).unwrap();
    let mut restored = machine.clone();
    let lost = BlobNumber(blob.0 + 1);
    let command = machine.key(1).of(stored_as("lost", small(&machine, lost)));
    machine.apply(command.clone()).unwrap();
    recover(&mut restored, 0);
    assert_eq!(judged(&restored, lost).unknown.len(), 1);
    assert_eq!(judged(&restored, blob).unknown.len(), 0);
    assert_eq!(restored.apply(command.clone()), Err(Refusal::OutcomeUnknown));
    assert_eq!(restored.once(command.request), Err(Refusal::TokenExpired));
    restored.now = time(&restored.state).unwrap().0 + 2 * RESERVED_IDS_MS;
    restored.apply(Tick).unwrap();
    assert_eq!(judged(&restored, lost).unknown.len(), 1);
}

#[test]
fn a_client_brings_back_what_the_leader_has_signed() {
    let mut machine = Machine::with_nodes(3);
    let number = reserve(&mut machine);
    let command = small(&machine, number);
    let nodes = StorageNodes::read(&machine.state).unwrap();
    let address = |node| NodeAddress { node: NodeId(node), address: nodes.get(NodeId(node)).unwrap().address };
    let Allocation { blob, group, epoch, chunk_size, write_quorum, .. } =
        small_file_placement(command.blob, command.chunk_size, WriteQuorum::anywhere(2), vec![]);
    let addresses = (1..=3).map(address).collect();
    let domains = [1, 1, 2].map(|host| crate::location::Domains([0, 0, host])).to_vec();
    let placement =
        GroupPlacement { blob, group, epoch, chunk_size, write_quorum, nodes: addresses, domains, tokens: vec![] };
    let permit = nodes.leader_key().unwrap().issue(&placement.permission(CLIENT), command.until);
    let mut told = command.chunk.clone();
    let prove = |node| {
        nodes.key(NodeId(node)).unwrap().prove(
            chunk_id(number, ChunkIndex(0)),
            Epoch::FIRST,
            told.checksum,
            told.length,
        )
    };
    told.proofs = vec![prove(1), prove(2)];
    let request = SmallUpload { prepared: PreparedBlob { replication: 3, placement, permit }, chunk_size, chunk: told };
    assert_eq!(confirm_small_file(&nodes, CLIENT, request.clone()), Ok(command));

    assert_eq!(confirm_small_file(&nodes, "other", request.clone()), Err(Refusal::TokenInvalid));
    let mut other = request.clone();
    other.prepared.placement.blob.number.0 += 1;
    assert_eq!(confirm_small_file(&nodes, CLIENT, other), Err(Refusal::TokenInvalid));
    let mut shorter = request.clone();
    shorter.chunk.length -= 1;
    assert_eq!(
        confirm_small_file(&nodes, CLIENT, shorter).unwrap().chunk.holders,
        [],
        "a quota would count too little"
    );
    let mut longer = request.clone();
    longer.prepared.permit.expires.0 += 1;
    assert_eq!(confirm_small_file(&nodes, CLIENT, longer), Err(Refusal::TokenInvalid));

    // Both copies are on one host.
    let mut narrow = request.clone();
    narrow.prepared.placement.write_quorum.domains = [1, 1, 2];
    narrow.prepared.permit = nodes
        .leader_key()
        .unwrap()
        .issue(&narrow.prepared.placement.permission(CLIENT), narrow.prepared.permit.expires);
    assert_eq!(
        machine.once(stored_as("a", confirm_small_file(&nodes, CLIENT, narrow).unwrap())),
        Err(Refusal::CopiesLost)
    );

    // If one node has not proved its copy, no copy counts.
    let mut invented = request;
    let chunk = &mut invented.chunk;
    chunk.holders.push(NodeId(3));
    chunk.proofs.push(CopyProof::default());
    let confirmed = confirm_small_file(&nodes, CLIENT, invented).unwrap();
    assert_eq!(confirmed.chunk.holders, []);
    assert_eq!(machine.once(stored_as("a", confirmed)), Err(Refusal::CopiesLost));
}
