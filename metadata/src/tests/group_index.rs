//! The indexes of groups that may need repair, and how quickly a new leader finds lost replicas.

use super::receipts::{copied_receipt, record, verified_receipt};
use super::*;
use crate::repair::{
    GroupScan, KnownNodes, NodeFacts, RecordedNeed, ScanRange, ScanSchedule, assess,
};
use dfs_core::limit::REPAIR_PAGE_MAX;
use dfs_core::types::id::GroupId;
use dfs_core::wire::membership::{OrderOutcome, Receipt};
use std::time::Duration;

/// Returns all groups in a range, reading pages of `limit` groups.
pub fn scan(machine: &Machine, range: ScanRange, limit: usize) -> Vec<GroupId> {
    let mut groups = Vec::new();
    let mut after = None;

    loop {
        let (page, next) =
            scan_groups(&machine.state, &GroupScan { range, after, number: 0 }, limit).unwrap();
        assert!(page.len() <= limit);
        groups.extend(page);

        after = next;
        if after.is_none() {
            return groups;
        }
    }
}

/// Returns the groups that the index lists for a node.
fn on(machine: &Machine, node: u64) -> Vec<GroupId> {
    scan(machine, ScanRange::OnNode(NodeId(node)), 2)
}

/// Returns the groups that the repair index lists with this need.
fn needing(machine: &Machine, need: RecordedNeed) -> Vec<GroupId> {
    scan(machine, ScanRange::Needing(need), 2)
}

/// Uploads a file of one chunk with replicas on these nodes.
fn upload_on(machine: &mut Machine, text: &str, nodes: &[u64]) -> GroupId {
    let nonce = 1000 + machine.log.len() as u128;
    let blob = machine.create(create_request(nonce, text), nodes).unwrap().blob;
    let reports = vec![report(0, 1, vec![chunk(0, CHUNK, 0, nodes)])];
    machine.commit(finished_upload(blob, nonce, u64::from(CHUNK), reports)).unwrap();
    (blob, GroupIndex(0))
}

/// Records that a node's replica of a blob's first chunk is damaged.
fn damage(machine: &mut Machine, blob: BlobNumber, node: u64) {
    let outcome = OrderOutcome::SourceDamaged;
    record(machine, node, vec![Receipt { outcome, ..verified_receipt(blob, 0) }]);
}

#[test]
fn the_groups_of_a_node_are_paged_and_those_of_others_are_not_in_it() {
    let mut machine = Machine::with_nodes(4);
    // Each file has one group, which is placed on nodes 1 to 3 but stored only on 1 and 2.
    let blobs: Vec<BlobNumber> = (0..5).map(|i| machine.upload_blob(&format!("f{i}"), 1)).collect();
    let open = machine.open(1, "open");

    let expected: Vec<GroupId> = blobs.iter().map(|blob| (*blob, GroupIndex(0))).collect();
    for limit in [1, 2, 5, 100] {
        assert_eq!(scan(&machine, ScanRange::OnNode(NodeId(1)), limit), expected);
    }
    assert_eq!(on(&machine, 3), [], "it was placed there, but no copy was reported");
    assert_eq!(on(&machine, u64::MAX), []);

    let all = scan(&machine, ScanRange::All, 4);
    assert_eq!((all.len(), all.last()), (6, Some(&(open, GroupIndex(0)))));

    // A scan caps its page size, whatever the caller asks for.
    machine.state.scan_limit_max.set(0);
    scan_groups(
        &machine.state,
        &GroupScan { range: ScanRange::All, after: None, number: 0 },
        usize::MAX,
    )
    .unwrap();
    assert_eq!(machine.state.scan_limit_max.get(), REPAIR_PAGE_MAX);
}

/// The upload allocates a second group that it never uses, and the commit removes that group.
#[test]
fn groups_that_a_commit_deletes_leave_the_index() {
    let mut machine = Machine::with_nodes(3);
    let blob = machine.open(1, "a");
    machine.allocate(allocate_request(blob, 1, 1, 1), &[1, 2, 3]).unwrap();
    let reports = vec![report(0, 1, vec![chunk(0, CHUNK, 0, &[1, 2])])];
    machine.commit(finished_upload(blob, 1, u64::from(CHUNK), reports)).unwrap();

    assert_eq!(on(&machine, 1), [(blob, GroupIndex(0))]);
    assert_eq!(scan(&machine, ScanRange::All, 10), [(blob, GroupIndex(0))]);
}

#[test]
fn groups_with_missing_or_unchecked_copies_are_indexed_until_they_are_repaired() {
    let mut machine = Machine::with_nodes(5);
    let complete = upload_on(&mut machine, "whole", &[1, 2, 3]);
    assert_eq!(needing(&machine, RecordedNeed::Copies), []);
    let under_replicated = upload_on(&mut machine, "few", &[1, 2]);
    assert_eq!(needing(&machine, RecordedNeed::Copies), [under_replicated]);

    damage(&mut machine, complete.0, 3);
    assert_eq!(needing(&machine, RecordedNeed::Copies), [complete, under_replicated]);

    // Node 1 copies the chunk to node 4.
    record(&mut machine, 1, vec![copied_receipt(complete.0, 0, 4, 1, None)]);
    assert_eq!(needing(&machine, RecordedNeed::Copies), [under_replicated]);
    assert_eq!(
        needing(&machine, RecordedNeed::Checks),
        [complete],
        "nodes 2 and 4 have not read their copies back"
    );

    record(&mut machine, 2, vec![verified_receipt(complete.0, 0)]);
    record(&mut machine, 4, vec![verified_receipt(complete.0, 0)]);
    assert_eq!(needing(&machine, RecordedNeed::Checks), []);

    // Freeing a file also removes its group from the repair index.
    machine.delete(1, "few").unwrap();
    machine.now += delete_grace_ms();
    machine.apply(ReclaimSpace::default()).unwrap();
    assert_eq!(scan(&machine, ScanRange::All, 10), [complete]);
    assert_eq!(needing(&machine, RecordedNeed::Copies), []);
}

#[test]
fn copies_on_replaced_stores_are_found_until_they_are_replaced() {
    let mut machine = Machine::with_nodes(4);
    let groups = ["a", "b", "c"].map(|text| upload_on(&mut machine, text, &[1, 2, 3]));
    let replaced = |machine: &Machine| scan(machine, ScanRange::OnReplacedStores, 2);
    assert_eq!(replaced(&machine), []);

    // Node 3, and then node 1, restart with new stores.
    machine.register(3, 50, 777).unwrap();
    let later = upload_on(&mut machine, "later", &[1, 2, 3]);
    assert_eq!(replaced(&machine), groups);

    machine.register(1, 51, 778).unwrap();
    // A group is listed once per replaced store: first node 1's groups, then node 3's.
    let on_both = [groups[0], groups[1], groups[2], later, groups[0], groups[1], groups[2]];
    assert_eq!(replaced(&machine), on_both);

    // The first group gets a replica on node 4 in place of the one on node 3.
    record(&mut machine, 2, vec![copied_receipt(groups[0].0, 0, 4, 1, Some(3))]);
    assert_eq!(replaced(&machine), [&on_both[..4], &groups[1..]].concat());
}

#[test]
fn an_audit_finds_groups_without_their_index_entries() {
    let mut machine = Machine::with_nodes(3);
    let groups = [upload_on(&mut machine, "a", &[1, 2, 3]), upload_on(&mut machine, "b", &[1, 2])];
    assert_eq!(unindexed_groups(&machine.state, &groups).unwrap(), []);

    let entries: Vec<Vec<u8>> = machine
        .state
        .pairs
        .keys()
        .filter(|key| [PLACED_ON.number(), REPAIR_NEEDS.number()].contains(&key[0]))
        .cloned()
        .collect();
    // There is one entry for each of the five replicas, and one because `b` needs repair.
    assert_eq!(entries.len(), 6);

    for entry in entries {
        let mut machine = machine.clone();
        let value = machine.state.pairs.remove(&entry);
        let unindexed = unindexed_groups(&machine.state, &groups).unwrap();
        assert!(value.is_some() && unindexed.len() == 1, "{unindexed:?}");
    }
}

/// Returns the leader's view of the storage nodes, in which all but `dead` are alive.
pub fn known_nodes(machine: &Machine, dead: &[u64]) -> KnownNodes {
    let facts = |node: NodeRecord| {
        let facts = NodeFacts {
            class: Default::default(),
            is_awaited: Default::default(),
            disk_hangs: false,
            chunk_bytes: 0,
            domains: Default::default(),
            mode: Default::default(),
            is_reachable: true,
            address: node.address,
            incarnation: node.incarnation,
            generation: node.generation,
            drops: node.drops,
            health: if dead.contains(&node.node.0) { Health::Dead } else { Health::Alive },
            available_bytes: 1 << 40,
            writes: 0,
            takes_chunks: true,
            working_bytes: 0,
            throttle: Default::default(),
        };
        (node.node, facts)
    };

    all_nodes(&machine.state).unwrap().into_iter().map(facts).collect()
}

/// Runs a new leader's first search for missing replicas.
///
/// Returns the under-replicated groups that it found, and the number of pages that it read.
fn first_search(machine: &Machine, dead: &[u64]) -> (BTreeSet<GroupId>, usize) {
    let nodes = known_nodes(machine, dead);
    let mut schedule = ScanSchedule::default();
    schedule.observe(&nodes);

    let mut needy_groups = BTreeSet::new();
    let mut pages = 0;
    // `swept` returns a value once the first search is complete.
    while schedule.swept().is_none() {
        let page = schedule.next(Duration::ZERO).expect("a scan has not ended");
        let (groups, next) = scan_groups(&machine.state, &page, REPAIR_PAGE_MAX).unwrap();
        let facts = group_facts(&machine.state, &groups).unwrap();
        let needy_facts = facts.iter().filter(|facts| assess(facts, &nodes).chunks_below > 0);
        needy_groups.extend(needy_facts.map(|facts| (facts.blob, facts.group)));

        schedule.read(&page, next, Duration::ZERO);
        pages += 1;
    }

    (needy_groups, pages)
}

#[test]
fn a_new_leader_finds_all_missing_copies_without_reading_all_groups() {
    let mut machine = Machine::with_nodes(6);
    // Of every 500 groups, one has its third replica on node 4, and one on node 5.
    let groups: Vec<GroupId> = (0..1_500)
        .map(|number| {
            let third = if number % 500 < 2 { 4 + number % 500 } else { 3 };
            upload_on(&mut machine, &format!("{number}"), &[1, 2, third])
        })
        .collect();
    // With no dead nodes, the search finds nothing to repair, and reads two pages.
    assert_eq!(first_search(&machine, &[]), (BTreeSet::new(), 2));

    // Some replicas are damaged, node 4 gets a new store, and node 5 dies.
    let damaged_groups = groups.iter().skip(2).step_by(500);
    for (blob, _) in damaged_groups.clone() {
        damage(&mut machine, *blob, 1);
    }
    machine.register(4, 50, 777).unwrap();
    let groups_on_lost_nodes = groups.iter().step_by(500).chain(groups.iter().skip(1).step_by(500));

    let (needy_groups, pages) = first_search(&machine, &[5]);
    assert_eq!(needy_groups, damaged_groups.chain(groups_on_lost_nodes).copied().collect());
    assert_eq!(pages, 3, "of {}", groups.len().div_ceil(REPAIR_PAGE_MAX));
}
