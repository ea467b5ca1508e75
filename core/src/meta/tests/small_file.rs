//! Small files, which one log entry stores.

use super::recovery::recover;
use super::*;
use crate::limit::{DELETE_GRACE_MIN_MS, RESERVED_IDS_MS, SMALL_FILE_KNOWN_MS, SMALL_FILE_MS};
use crate::token::CopyProof;
use crate::wire::NodeAddress;
use crate::wire::membership::{CheckInventory, CheckedInventory, InventoryRecord};

const CLIENT: &str = "client";

/// Reserves ids, and returns the first.
fn reserve(machine: &mut Machine) -> FileId {
    machine.apply(ReserveIds { random: 0 }).unwrap().ids.start
}

/// A small file with a chunk on nodes 1 and 2, that was sent to nodes 1, 2 and 3.
fn small(machine: &Machine, file: FileId, text: &str) -> StoreSmallFile {
    let nodes = (1..=3).map(|node| group::PlacedNode { node: NodeId(node), generation: 0 }).collect();
    let (blob, until) = (BlobId { file, random: RANDOM }, ClusterTime(machine.now + SMALL_FILE_MS));
    let chunk = Some(chunk(0, 9, 0, &[1, 2]));
    StoreSmallFile { edit: None, create: create_request(file.0.into(), text), blob, until, nodes, chunk }
}

/// Returns what the node should do with the only chunk of a file.
fn judged(machine: &Machine, file: FileId) -> CheckedInventory {
    let records = vec![InventoryRecord { chunk: chunk_id(file, ChunkIndex(0)), epoch: Epoch::FIRST }];
    let request = CheckInventory { after: None, records, is_last: true };
    check_inventory(&machine.state, NodeId(3), &BTreeSet::from([NodeId(3)]), &request).unwrap()
}

#[test]
fn one_entry_gives_the_same_state_as_a_whole_upload() {
    let mut machine = Machine::with_nodes(3);
    let file = reserve(&mut machine);
    for (text, replace) in [("a/b", Replace::Never), ("a/b", Replace::Any), ("c", Replace::Any)] {
        let mut usual = machine.clone();
        let next = counters(&machine.state).unwrap().next_file;
        let mut command = small(&machine, next, text);
        command.create.replace = replace;
        let created = usual.create(command.create.clone(), &[1, 2, 3]).unwrap();
        let reports = vec![report(0, 1, command.chunk.iter().cloned().collect())];
        let expected = usual.apply(commit_request(created.file, next.0.into(), 9, reports)).unwrap();

        // The same id, so that all records can be compared.
        let mut counters = counters(&machine.state).unwrap();
        counters.next_file.0 += 1;
        counters.reserved[0].ids = file..counters.next_file;
        machine.state.pairs.insert(COUNTERS.encode(&()), Record::to_bytes(&counters));
        assert_eq!(machine.apply(command).unwrap(), expected);
        usual.state.pairs.remove(&COUNTERS.encode(&())[..]);
        let mut pairs = machine.state.pairs.clone();
        pairs.remove(&COUNTERS.encode(&())[..]);
        assert_eq!(pairs, usual.state.pairs);
    }
    assert_eq!(machine.totals(), [2, 18, 0, 3]);
}

#[test]
fn a_file_is_stored_once() {
    let mut machine = Machine::with_nodes(3);
    let file = reserve(&mut machine);
    let command = small(&machine, file, "a");
    let stored = machine.apply(command.clone()).unwrap();
    machine.delete(1, by_name("a")).unwrap();
    assert_eq!(machine.apply(command.clone()).unwrap(), stored);
    assert_eq!(machine.stat("a"), Err(Refusal::NotFound));
    let create = CreateFile { nonce: UploadNonce(7), ..command.create.clone() };
    assert_eq!(machine.apply(StoreSmallFile { create, ..command.clone() }), Err(Refusal::UploadGone));
    // Its content is freed as early as possible, and the same request comes once more.
    machine.now += DELETE_GRACE_MIN_MS;
    let reclaim = ReclaimSpace { is_short: true, ..ReclaimSpace::default() };
    while machine.apply(reclaim.clone()).unwrap() {}
    machine.apply(ReclaimSpace { deleted_before: 1, ..reclaim }).unwrap();
    assert!(!machine.state.pairs.contains_key(&FILES.encode(&file)));
    assert_eq!(machine.apply(command), Err(Refusal::OutcomeUnknown));
}

#[test]
fn a_late_file_is_uploaded_again_only_while_a_stored_one_would_have_a_record() {
    let mut machine = Machine::with_nodes(3);
    let file = reserve(&mut machine);
    let command = small(&machine, file, "a");
    machine.now += SMALL_FILE_MS + SMALL_FILE_KNOWN_MS;
    assert_eq!(machine.apply(command.clone()), Err(Refusal::TokenExpired));
    machine.now += 1;
    assert_eq!(machine.apply(command), Err(Refusal::OutcomeUnknown));
}

#[test]
fn a_file_is_refused_if_its_chunk_or_its_id_does_not_count() {
    let mut machine = Machine::with_nodes(3);
    let file = reserve(&mut machine);
    let command = small(&machine, file, "a");
    let with = |change: fn(&mut StoreSmallFile)| {
        let mut command = command.clone();
        change(&mut command);
        command
    };
    for (command, refusal) in [
        (with(|command| command.blob.file = FileId(command.blob.file.0 - 1)), Refusal::TokenExpired),
        (with(|command| command.blob.file = FileId(u64::MAX)), Refusal::TokenExpired),
        (with(|command| command.nodes.clear()), Refusal::TooFewNodes { needed: 2, available: 0 }),
        (with(|command| command.nodes[0].generation = 1), Refusal::CopiesLost),
        (with(|command| command.chunk = Some(chunk(0, 9, 0, &[]))), Refusal::CopiesLost),
        (with(|command| command.chunk = Some(chunk(0, 9, 0, &[1, 1]))), Refusal::CopiesLost),
        (with(|command| command.chunk = Some(chunk(0, 9, 0, &[1, 4]))), Refusal::BadReport),
        (with(|command| command.chunk = Some(chunk(1, 9, 0, &[1, 2]))), Refusal::BadReport),
        (with(|command| command.chunk = Some(chunk(0, 0, 0, &[1, 2]))), Refusal::BadReport),
        (with(|command| command.chunk = Some(chunk(0, CHUNK + 1, 0, &[1, 2]))), Refusal::BadReport),
        (with(|command| command.create.replace = Replace::Seen), Refusal::Malformed),
    ] {
        assert_eq!(machine.apply(command.clone()), Err(refusal), "{command:?}");
    }
    // A node without a copy returns with an empty disk, and then one that has proved its copy.
    machine.register(3, 8, 8).unwrap();
    machine.clone().apply(command.clone()).unwrap();
    machine.register(1, 9, 9).unwrap();
    assert_eq!(machine.apply(command), Err(Refusal::CopiesLost));
}

#[test]
fn a_chunk_is_kept_until_its_file_can_no_longer_be_stored() {
    let mut machine = Machine::with_nodes(3);
    let file = reserve(&mut machine);
    assert_eq!(judged(&machine, file), CheckedInventory { is_partial: true, ..CheckedInventory::default() });
    machine.now += RESERVED_IDS_MS;
    machine.apply(Tick).unwrap();
    assert_eq!(judged(&machine, file), CheckedInventory { is_partial: true, ..CheckedInventory::default() });
    let late = StoreSmallFile { until: ClusterTime(u64::MAX), ..small(&machine, file, "a") };
    machine.clone().apply(late.clone()).unwrap();
    machine.now += 1;
    machine.apply(Tick).unwrap();
    assert_eq!(judged(&machine, file), CheckedInventory { garbage: vec![0], ..CheckedInventory::default() });
    assert_eq!(machine.apply(late), Err(Refusal::TokenExpired));
}

#[test]
fn a_recovery_keeps_the_chunks_of_files_that_were_stored_after_the_backup() {
    let mut machine = Machine::with_nodes(3);
    let file = reserve(&mut machine);
    machine.apply(small(&machine, file, "known")).unwrap();
    let mut restored = machine.clone();
    let lost = FileId(file.0 + 1);
    machine.apply(small(&machine, lost, "lost")).unwrap();
    recover(&mut restored, 0);
    assert_eq!(judged(&restored, lost).unknown.len(), 1);
    assert_eq!(judged(&restored, file).unknown.len(), 0);
    assert_eq!(restored.apply(small(&machine, lost, "lost")), Err(Refusal::OutcomeUnknown));
    restored.now = time(&restored.state).unwrap().0 + 2 * RESERVED_IDS_MS;
    restored.apply(Tick).unwrap();
    assert_eq!(judged(&restored, lost).unknown.len(), 1);
}

#[test]
fn a_client_brings_back_what_the_leader_has_signed() {
    let mut machine = Machine::with_nodes(3);
    let file = reserve(&mut machine);
    let command = small(&machine, file, "a");
    let nodes = StorageNodes::read(&machine.state).unwrap();
    let address = |node| NodeAddress { node: NodeId(node), address: nodes.get(NodeId(node)).unwrap().address };
    let Allocation { blob, group, epoch, chunk_size, write_quorum, .. } =
        small_file_placement(command.blob, command.create.chunk_size, WriteQuorum::anywhere(2), vec![]);
    let addresses = (1..=3).map(address).collect();
    let domains = [1, 1, 2].map(|host| crate::location::Domains([0, 0, host])).to_vec();
    let placement =
        GroupPlacement { blob, group, epoch, chunk_size, write_quorum, nodes: addresses, domains, tokens: vec![] };
    let permit = nodes.leader_key().unwrap().issue(&placement.permission(CLIENT), command.until);
    let mut told = command.chunk.clone().unwrap();
    let prove =
        |node| nodes.key(NodeId(node)).unwrap().prove(chunk_id(file, ChunkIndex(0)), Epoch::FIRST, told.checksum);
    told.proofs = vec![prove(1), prove(2)];
    let request = StoreFile { edit: None, create: command.create.clone(), placement, permit, chunk: Some(told) };
    assert_eq!(confirm_small_file(&nodes, CLIENT, request.clone()), Ok(command));

    assert_eq!(confirm_small_file(&nodes, "other", request.clone()), Err(Refusal::TokenInvalid));
    let mut other = request.clone();
    other.placement.blob.file.0 += 1;
    assert_eq!(confirm_small_file(&nodes, CLIENT, other), Err(Refusal::TokenInvalid));
    let mut longer = request.clone();
    longer.permit.expires.0 += 1;
    assert_eq!(confirm_small_file(&nodes, CLIENT, longer), Err(Refusal::TokenInvalid));

    // Both copies are on one host.
    let mut narrow = request.clone();
    narrow.placement.write_quorum.domains = [1, 1, 2];
    narrow.permit = nodes.leader_key().unwrap().issue(&narrow.placement.permission(CLIENT), narrow.permit.expires);
    assert_eq!(machine.apply(confirm_small_file(&nodes, CLIENT, narrow).unwrap()), Err(Refusal::CopiesLost));

    // If one node has not proved its copy, no copy counts.
    let mut invented = request;
    let chunk = invented.chunk.as_mut().unwrap();
    chunk.holders.push(NodeId(3));
    chunk.proofs.push(CopyProof::default());
    let confirmed = confirm_small_file(&nodes, CLIENT, invented).unwrap();
    assert_eq!(confirmed.chunk.as_ref().unwrap().holders, []);
    assert_eq!(machine.apply(confirmed), Err(Refusal::CopiesLost));
}
