//! Commits, deletions and drains on hosts with several storage nodes.

use super::receipts::copy;
use super::*;
use dfs_core::placement::location::Location;
use dfs_core::wire::membership::InventoryRecord;

fn join(machine: &mut Machine, node: u64, host: &str) {
    join_at(machine, node, Location { host: host.to_owned(), ..Location::default() });
}

/// Registers a storage node at a location.
pub fn join_at(machine: &mut Machine, node: u64, location: Location) {
    let boot = BootId(machine.log.len() as u128);
    let store = StoreId(node.into());
    let address = ([10, 0, 0, 1], 7000).into();

    machine
        .apply(RegisterNode {
            class: Default::default(),
            node: NodeId(node),
            boot,
            store,
            address,
            location,
            build: Default::default(),
        })
        .unwrap();
}

/// Returns a cluster whose storage nodes 1, 2 and so on are on these hosts.
pub fn on_hosts(hosts: &[&str]) -> Machine {
    let mut machine = Machine::with_nodes(0);
    for (node, host) in (1..).zip(hosts) {
        join(&mut machine, node, host);
    }
    machine
}

/// Commits a blob of one chunk with replicas on `holders`.
fn commit(machine: &mut Machine, blob: BlobNumber, holders: &[u64]) -> Result<(), Refusal> {
    let reports = vec![report(0, 1, vec![chunk(0, CHUNK, 0, holders)])];
    machine.commit(finished_upload(blob, 1, CHUNK.into(), reports)).map(drop)
}

#[test]
fn a_commit_needs_copies_on_two_hosts() {
    let mut machine = on_hosts(&["a", "a", "b"]);
    // `commit` takes the nodes that hold the chunk. Nodes 1 and 2 share host `a`.
    let blob = machine.open(1, "f");
    assert!(commit(&mut machine, blob, &[1, 2]).is_err());
    assert_eq!(commit(&mut machine, blob, &[1, 3]), Ok(()));
}

#[test]
fn chunks_on_one_host_are_neither_committed_nor_resumed_after_a_second_host_has_joined() {
    let mut machine = on_hosts(&["a", "a", "a"]);
    let blob = machine.open(1, "f");
    let reports = vec![report(0, 1, vec![chunk(0, CHUNK, 0, &[1, 2, 3])])];
    machine
        .allocate(AllocateGroup { reports, ..allocate_request(blob, 1, 0, 1) }, &[1, 2, 3])
        .unwrap();
    // While `a` is the only host, three replicas on it are enough.
    assert_eq!(commit(&mut machine.clone(), blob, &[1, 2, 3]), Ok(()));

    join(&mut machine, 4, "b");
    assert_eq!(commit(&mut machine, blob, &[1, 2, 3]), Err(Refusal::CopiesConfined));
    let request = LocateUpload { blob, nonce: UploadNonce(1), first: GroupIndex(0), limit: 1 };
    assert_eq!(locate_upload(&machine.state, &request).unwrap()[0].chunks, []);
}

#[test]
fn the_only_copy_on_a_second_host_is_not_deleted() {
    let mut machine = on_hosts(&["a", "b", "a", "a"]);
    // The chunk is on nodes 1 and 2, and is copied to 3 and 4. Only node 2 is on host `b`.
    let blob = machine.upload_blob("f", 1);
    copy(&mut machine, blob, 0, 3, 1);
    copy(&mut machine, blob, 0, 4, 1);

    // Node 2 asks to delete its replica, and is not allowed to.
    let records = vec![InventoryRecord { chunk: chunk_id(blob, ChunkIndex(0)), epoch: Epoch(1) }];
    let alive = ids(&[1, 3, 4]).into_iter().collect();
    let outcome = machine.apply(UncountCopies {
        node: NodeId(2),
        incarnation: Incarnation(1),
        records,
        alive,
        is_one_per_host: false,
    });
    assert_eq!(outcome.unwrap().dropped, [0; 0]);
}

#[test]
fn the_last_node_of_a_second_host_cannot_be_drained_but_can_be_removed() {
    let mut machine = on_hosts(&["a", "a", "a", "b"]);
    let mut set = |request, mode| {
        machine.apply(request_key(request, 0).of(SetNodeMode { node: NodeId(4), mode }))
    };
    assert!(matches!(set(1, NodeMode::Draining), Err(Refusal::DomainNeeded(_))));
    assert_eq!(set(2, NodeMode::Removed), Ok(()));
    // With one host left, a write of three replicas needs any two nodes.
    assert_eq!(quorum(&machine.state, 3).unwrap(), WriteQuorum::anywhere(2));
}
