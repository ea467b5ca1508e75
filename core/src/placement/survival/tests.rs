//! Tests what follows from the classes of chunks. `dfs-metadata` tests how they are counted.

use super::*;
use crate::placement::location::can_improve;
use crate::types::id::NodeId;
use crate::wire::problem::Problem;
use proptest::prelude::*;

/// The zone, rack and host of nodes 1 to 4. Only node 4 is in the second zone.
const TWO_ZONES: [[u64; 3]; 4] = [[1, 1, 1], [1, 1, 2], [1, 1, 3], [2, 2, 4]];

/// Classifies a chunk that has all its replicas on these disks.
fn class_on(disks: &[Domains]) -> ChunkClass {
    let holders = (1..).zip(disks).map(|(id, disk)| Holder { node: NodeId(id), domains: *disk });
    ChunkClass::of_replicas(holders.collect(), disks.len() as u8)
}

fn in_one(kind: DomainKind, chunks: u64) -> Problem {
    Problem::ChunksNeedOneDomain(Exposure { kind, is_coded: false, chunks })
}

#[test]
fn a_chunk_in_one_of_several_domains_is_a_problem() {
    let problems = |places: [[u64; 3]; 4]| {
        let disks = places.map(Domains);
        CensusReport::new(&[(class_on(&disks[..3]), 1)].into(), &SpreadGoal::of(&disks)).problems(0)
    };

    assert_eq!(problems(TWO_ZONES), [in_one(DomainKind::Zone, 1)]);
    assert_eq!(
        problems([[1, 1, 1], [1, 1, 2], [1, 1, 3], [1, 2, 4]]),
        [in_one(DomainKind::Rack, 1)]
    );
    assert_eq!(
        problems([[1, 1, 1], [1, 1, 1], [1, 1, 1], [1, 1, 2]]),
        [Problem::ChunksOnOneHost(1)]
    );
    assert_eq!(problems([[1, 1, 1]; 4]), []);
}

proptest! {
    #[test]
    fn a_chunk_meets_the_goal_exactly_if_no_move_improves_its_spread(
        hosts in prop::collection::vec(0..12_u64, 5..10),
        replication in 1..=5_usize,
    ) {
        let disks: Vec<_> = hosts.iter().map(|host| Domains([host / 4, host / 2, *host])).collect();
        let (replicas, others) = disks.split_at(replication);

        let is_misplaced = can_improve(replicas, others.iter().copied());
        assert_eq!(class_on(replicas).meets(&SpreadGoal::of(&disks)), !is_misplaced);
    }
}
