//! Tests the census with replicated chunks. `meta::tests::coding` tests it with stripes.

use super::*;
use crate::checksum::Digest;
use crate::health::Problem;
use crate::id::{BlobId, BlobNumber, ChunkId, ChunkIndex, Epoch, GroupIndex};
use crate::limit::CENSUS_SECTIONS_MAX;
use crate::repair::{ChunkFacts, CopyFacts, FileStatus, GroupFacts};
use std::collections::BTreeMap;
use std::time::Duration;

/// The zone, rack and host of nodes 1 to 4. Only node 4 is in the second zone.
const TWO_ZONES: [[u64; 3]; 4] = [[1, 1, 1], [1, 1, 2], [1, 1, 3], [2, 2, 4]];

/// A census of blobs that have one chunk each, and ask for three replicas.
struct Cluster {
    layout: DiskLayout,
    groups: BTreeMap<BlobNumber, CountedGroup>,
    census: Census,
}

impl Cluster {
    fn new(places: &[[u64; 3]]) -> Cluster {
        let disks = places.iter().map(|place| PlacedDisk {
            domains: Domains(*place),
            generation: 0,
            stays: true,
        });
        let layout = DiskLayout::new((1..).map(NodeId).zip(disks).collect());
        Cluster { layout, groups: BTreeMap::new(), census: Census::default() }
    }

    /// Creates a blob on these nodes, or moves it there.
    fn place(&mut self, blob: u64, nodes: &[u64]) {
        let blob = BlobNumber(blob);
        let replica = |node: &u64| CopyFacts {
            node: NodeId(*node),
            counts: true,
            verified: false,
            bad: None,
        };
        let chunk = ChunkFacts {
            chunk: ChunkId { blob: BlobId { number: blob, random: 1 }, index: ChunkIndex(0) },
            epoch: Epoch(1),
            checksum: Digest([1; 32]),
            length: 1,
            copies: nodes.iter().map(replica).collect(),
        };
        let facts = GroupFacts {
            blob,
            group: GroupIndex(0),
            replication: 3,
            purpose: FileStatus::Visible,
            chunks: vec![chunk],
            parity: Default::default(),
        };

        let group = CountedGroup::new(&facts, Default::default(), &self.layout);
        self.census.handle_change(blob, &group.tally);
        self.groups.insert(blob, group);
    }

    /// Reads a page of at most one group. Returns `None` if none is due.
    fn read_page(&mut self) -> Option<()> {
        let request = self.census.next_page(&self.layout, Duration::ZERO)?;
        let mut rest = self.groups.range(request.first.0..).map(|(_, group)| group).peekable();
        let groups = Vec::from_iter(rest.next_if(|group| group.id.0 <= request.last_blob).cloned());
        self.census.handle_page(&CensusPage { groups, next: rest.next().map(|group| group.id) });
        Some(())
    }

    /// Reads all pages that are due, and returns their number.
    fn read_all(&mut self) -> usize {
        std::iter::from_fn(|| self.read_page()).count()
    }

    fn survived_zones(&self) -> Option<u32> {
        Some(self.census.report(&self.layout).recorded.all.tolerance()?.zones)
    }

    fn problems(&self) -> Vec<Problem> {
        self.census.report(&self.layout).problems(0)
    }
}

fn in_one(kind: DomainKind, chunks: u64) -> Problem {
    Problem::ChunksNeedOneDomain(Exposure { kind, is_coded: false, chunks })
}

#[test]
fn nothing_is_claimed_before_all_groups_are_read() {
    let mut cluster = Cluster::new(&TWO_ZONES);
    cluster.place(1, &[1, 2, 4]);
    cluster.place(9000, &[1, 2, 3]);

    cluster.read_page();
    assert_eq!(cluster.survived_zones(), None);
    assert_eq!(cluster.problems(), [Problem::CopiesUnchecked]);

    cluster.read_all();
    assert_eq!(cluster.survived_zones(), Some(0));
}

#[test]
fn a_chunk_in_one_of_several_domains_is_a_problem() {
    let problems = |places: [[u64; 3]; 4]| {
        let mut cluster = Cluster::new(&places);
        cluster.place(1, &[1, 2, 3]);
        cluster.read_all();
        cluster.problems()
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

#[test]
fn a_change_lowers_the_claim_at_once_and_only_its_section_is_read_again() {
    let mut cluster = Cluster::new(&TWO_ZONES);
    for blob in [1, 1000, 2000] {
        cluster.place(blob, &[1, 2, 4]);
    }
    assert_eq!((cluster.read_all(), cluster.survived_zones()), (3, Some(1)));

    cluster.place(1000, &[1, 2, 3]);
    assert_eq!(cluster.survived_zones(), Some(0));
    assert_eq!(cluster.problems(), [in_one(DomainKind::Zone, 1)]);

    cluster.place(1000, &[1, 3, 4]);
    assert_eq!((cluster.read_all(), cluster.survived_zones()), (1, Some(1)));
}

#[test]
fn a_change_behind_a_running_scan_is_not_missed() {
    let mut cluster = Cluster::new(&TWO_ZONES);
    cluster.place(1, &[1, 2, 4]);
    cluster.place(2, &[1, 2, 4]);

    cluster.read_page();
    cluster.place(1, &[1, 2, 3]);
    cluster.read_page();
    assert_eq!(cluster.survived_zones(), Some(0));
}

#[test]
fn merged_sections_count_each_chunk_once() {
    let mut cluster = Cluster::new(&TWO_ZONES);
    let blobs = CENSUS_SECTIONS_MAX as u64 + 10;
    for index in 0..blobs {
        cluster.place(256 * index, &[1, 2, 3]);
    }

    cluster.read_all();
    assert_eq!(cluster.problems(), [in_one(DomainKind::Zone, blobs)]);
}

#[test]
fn offline_nodes_are_subtracted_and_unchecked_ones_make_the_claim_unknown() {
    let recorded = Survival::Tolerates(Tolerance { disks: 2, hosts: 2, racks: 1, zones: 1 });

    // Two disks of one host are offline.
    let doubts = NodeDoubts { offline: vec![Domains([1, 1, 1]); 2], ..NodeDoubts::default() };
    let tolerance = doubts.reduce(recorded).tolerance().unwrap();
    assert_eq!(tolerance.to_string(), "survives the loss of any 1 disk or 1 host");

    let doubts = NodeDoubts { unchecked: vec![NodeId(1)], ..NodeDoubts::default() };
    assert_eq!(doubts.reduce(recorded), Survival::Unknown);
}
