//! Tests the description of a chunk group that the repair planner reads.

use super::*;
use crate::repair::FileStatus;

#[test]
fn the_planner_sees_every_chunk_with_its_length_and_the_copies_that_count() {
    let mut machine = Machine::with_nodes(3);
    let blob = machine.open(1, "a");
    machine.now = 7;
    // At time 7, the upload reports a full chunk on nodes 1 and 2, and a 9-byte chunk on 1 and 3.
    let chunks = vec![chunk(0, CHUNK, 0, &[1, 2]), chunk(1, 9, 0, &[1, 3])];
    let request =
        AllocateGroup { reports: vec![report(0, 1, chunks)], ..allocate_request(blob, 1, 0, 1) };
    machine.allocate(request, &[]).unwrap();

    let place = (blob, GroupIndex(0));
    let facts = |machine: &Machine| group_facts(&machine.state, &[place]).unwrap().pop().unwrap();
    let open_facts = facts(&machine);
    assert_eq!(
        (open_facts.purpose, open_facts.replication),
        (FileStatus::Upload { progress: ClusterTime(7) }, 3)
    );
    let length = |facts: &crate::repair::GroupFacts| {
        facts.chunks.iter().map(|chunk_facts| chunk_facts.length).collect::<Vec<_>>()
    };
    assert_eq!(length(&open_facts), [CHUNK, 9]);

    machine.commit(finished_upload(blob, 1, u64::from(CHUNK) + 9, vec![])).unwrap();
    // Node 2 restarts with a new, empty store.
    machine.register(2, 50, 777).unwrap();
    let visible_facts = facts(&machine);
    assert_eq!(
        (visible_facts.purpose, length(&visible_facts)),
        (FileStatus::Visible, vec![CHUNK, 9])
    );
    let counts: Vec<_> =
        visible_facts.chunks[0].copies.iter().map(|copy| (copy.node.0, copy.counts)).collect();
    assert_eq!(counts, [(1, true), (2, false)], "node 2 has come with another store");

    machine.delete(1, "a").unwrap();
    assert_eq!(facts(&machine).purpose, FileStatus::Removed);

    machine.now += delete_grace_ms();
    machine.apply(Tick).unwrap();
    assert_eq!(facts(&machine).purpose, FileStatus::Gone);
    assert_eq!(group_facts(&machine.state, &[(BlobNumber(99), GroupIndex(0))]).unwrap(), []);
}
