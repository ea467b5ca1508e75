//! Tests the census, and the assessments that rely on it. `coding` does so with stripes.

use super::domains::{join_at, on_hosts};
use super::*;
use crate::inspect::{GroupRecord, PlacedNode, find_census_error};
use crate::replica::census::settle;
use dfs_core::health::NodeDoubts;
use dfs_core::limit::CENSUS_PAGE_GROUPS;
use dfs_core::placement::location::Location;
use dfs_core::placement::quorum::Redundancy;
use dfs_core::placement::survival::{CensusReport, Survival};
use dfs_core::wire::problem::Problem;
use proptest::prelude::*;

/// The hosts of storage nodes 1 to 6.
const HOSTS: [&str; 6] = ["a", "b", "c", "a", "b", "c"];
/// More files than one page of a recount has.
const MANY: usize = CENSUS_PAGE_GROUPS + 50;

pub fn census_of(machine: &Machine) -> CensusView<'_> {
    CensusView::open(&machine.state).unwrap()
}

/// Checks the stored census, and returns its report.
pub fn checked_report(machine: &Machine) -> CensusReport {
    assert_eq!(find_census_error(&machine.state).unwrap(), None);
    census_of(machine).report().unwrap()
}

/// Returns all nodes except the `dead` ones.
pub fn live_except(machine: &Machine, dead: &[u64]) -> LiveNodes {
    let nodes = all_nodes(&machine.state).unwrap().into_iter();
    nodes
        .filter(|node| node.mode != NodeMode::Removed && !dead.contains(&node.node.0))
        .map(|node| (node.node, (node.mode, node.location.domains())))
        .collect()
}

/// Sums up the totals and the numbers of groups of all pages of an assessment.
fn assess(machine: &Machine, mut request: AssessCopies, live: &LiveNodes) -> AssessedCopies {
    let mut sum = AssessedCopies::default();
    loop {
        let page =
            crate::assess_copies(&machine.access(), &request, &census_of(machine), live).unwrap();
        sum.totals += page.totals;
        sum.read_groups += page.read_groups;
        request.after = page.next;
        if request.after.is_none() {
            return sum;
        }
    }
}

fn quick(without: Option<u64>) -> AssessCopies {
    AssessCopies { without: without.map(NodeId), method: CountMethod::Quick, after: None }
}

/// Counts all chunks without the help of the census.
fn walk(machine: &Machine, without: Option<NodeId>, live: &LiveNodes) -> ChunkTotals {
    let mut totals = ChunkTotals::default();
    let mut after = None;
    loop {
        let page =
            crate::count_copies(&machine.access(), CountCopies { without, after }, live).unwrap();
        totals += page.totals;
        after = page.next;
        if after.is_none() {
            return totals;
        }
    }
}

/// Checks that assessments find the same risks as walks, for the cluster and for each node.
pub fn compare_with_walks(machine: &Machine, live: &LiveNodes) {
    checked_report(machine);

    let nodes = all_nodes(&machine.state).unwrap();
    for without in nodes.iter().map(|node| Some(node.node)).chain([None]) {
        let totals_by =
            |method| assess(machine, AssessCopies { without, method, after: None }, live).totals;
        let risks = |totals: ChunkTotals| match without {
            Some(_) => vec![totals.unavailable, totals.without_active_copy],
            None => vec![totals.unavailable, totals.under_replicated, totals.misplaced],
        };

        let true_totals = walk(machine, without, live);
        assert_eq!(totals_by(CountMethod::Full), true_totals, "without {without:?}");
        assert_eq!(
            risks(totals_by(CountMethod::Census)),
            risks(true_totals),
            "without {without:?}"
        );
    }
}

/// Uploads files that have all their replicas, on the first three nodes.
fn upload_files(machine: &mut Machine, count: usize) -> Vec<BlobNumber> {
    let upload = |number| {
        let blob = machine.upload_blob(&format!("f{number}"), 1);
        place(machine, blob, 3, &[1, 2, 3]);
        blob
    };
    (0..count).map(upload).collect()
}

/// Gives the only chunk of a blob any replication factor and holders.
fn place(machine: &mut Machine, blob: BlobNumber, replication: u8, holders: &[u64]) {
    let placed_node = |id: NodeId| PlacedNode {
        node: id,
        generation: node(&machine.state, id).unwrap().unwrap().generation,
    };
    let nodes: Vec<PlacedNode> = ids(holders).into_iter().map(placed_node).collect();
    let mut group = GroupRecord::new(Epoch::FIRST, nodes.clone());
    group.put_chunk(0, checksum(0, 0));
    group.add_holders(0, &nodes);

    let mut tx = Transaction::open(&machine.state).unwrap();
    let mut record = BLOBS.referred(&machine.state, blob).unwrap();
    tx.index_group((blob, GroupIndex(0)), Some(&group), record.copies(), replication).unwrap();
    record.redundancy = Redundancy::Copies(replication);
    tx.put(GROUPS, (blob, GroupIndex(0)), &group);
    tx.put(BLOBS, blob, &record);
    settle(&mut tx).unwrap();

    let changes = tx.into_changes();
    machine.state.write(changes);
}

fn on_host(host: &str) -> Location {
    Location { host: host.to_owned(), ..Location::default() }
}

fn survived_hosts(machine: &Machine) -> Option<u32> {
    let report = checked_report(machine);
    Some(NodeDoubts::of_census(&[], &report).reduce(report.recorded.all).tolerance()?.hosts)
}

#[test]
fn an_assessment_reads_only_the_groups_that_may_be_at_risk() {
    let mut machine = on_hosts(&HOSTS);
    let blobs = upload_files(&mut machine, MANY);
    let read_groups = |machine: &Machine, without, dead: &[u64]| {
        assess(machine, quick(without), &live_except(machine, dead)).read_groups
    };
    assert_eq!(read_groups(&machine, None, &[]), 0);
    assert_eq!(read_groups(&machine, Some(1), &[]), 0);
    assert_eq!(read_groups(&machine, Some(1), &[2, 4]), 0);

    // Neither a file without redundancy nor one that awaits its last replica forces a walk.
    place(&mut machine, blobs[0], 1, &[1]);
    place(&mut machine, blobs[1], 3, &[1, 2]);
    assert_eq!(read_groups(&machine, None, &[]), 1);
    assert_eq!(read_groups(&machine, Some(1), &[]), 1);

    // With disks down on both other hosts, the emptier one is read.
    place(&mut machine, blobs[2], 3, &[1, 2, 6]);
    assert_eq!(read_groups(&machine, Some(1), &[2, 6]), 3);
    compare_with_walks(&machine, &live_except(&machine, &[2, 6]));
}

#[test]
fn a_disk_that_fails_during_an_assessment_is_read_too() {
    let mut machine = on_hosts(&HOSTS);
    let blobs = upload_files(&mut machine, 3);
    for (blob, holder) in blobs.into_iter().zip(4..) {
        place(&mut machine, blob, 1, &[holder]);
    }

    let request = AssessCopies { method: CountMethod::Census, ..quick(None) };
    let live = live_except(&machine, &[5, 6]);
    let first =
        crate::assess_copies(&machine.access(), &request, &census_of(&machine), &live).unwrap();

    let request = AssessCopies { after: first.next, ..request };
    let rest = assess(&machine, request, &live_except(&machine, &[4, 5, 6]));
    assert_eq!(first.totals.unavailable + rest.totals.unavailable, 3);
}

#[test]
fn a_node_is_not_dispensable_because_of_a_disk_that_has_failed_since() {
    let mut machine = on_hosts(&HOSTS);
    let blobs = upload_files(&mut machine, 3);
    place(&mut machine, blobs[0], 3, &[1, 3, 5]);
    place(&mut machine, blobs[1], 2, &[4, 6]);
    let page = |after, dead: &[u64]| {
        let request = AssessCopies { method: CountMethod::Census, after, ..quick(Some(1)) };
        let live = live_except(&machine, dead);
        crate::assess_copies(&machine.access(), &request, &census_of(&machine), &live).unwrap()
    };

    // The first page reads the groups of node 5, and relies on node 3 for the first file.
    let first = page(None, &[5, 6]);
    assert_eq!((first.totals.chunks, first.totals.unavailable), (1, 0));

    let second = page(first.next, &[3, 5, 6]);
    assert!(second.has_restarted);
    assert_eq!(second.totals.unavailable, 1);

    // Node 3 returns and fails again.
    let third = page(second.next, &[5, 6]);
    assert!(third.next.is_some() && !third.has_restarted);
    assert!(!page(third.next, &[3, 5, 6]).has_restarted);
}

#[test]
fn a_recount_claims_nothing_and_misses_no_change() {
    let mut machine = on_hosts(&HOSTS);
    let blobs = upload_files(&mut machine, MANY);
    place(&mut machine, blobs[MANY - 1], 1, &[3]);

    // A disk without replicas can move freely.
    join_at(&mut machine, 5, on_host("a"));
    assert!(census_of(&machine).is_complete());
    join_at(&mut machine, 2, on_host("a"));
    assert_eq!(checked_report(&machine).recorded.all, Survival::Unknown);
    assert_eq!(checked_report(&machine).problems(0), [Problem::CopiesUnchecked]);
    assert_eq!(assess(&machine, quick(Some(3)), &live_except(&machine, &[])).totals.unavailable, 1);

    // One change is behind the recount, and one is ahead of it.
    let confined_blobs = [blobs[0], blobs[MANY - 1]];
    for blob in confined_blobs {
        place(&mut machine, blob, 3, &[1, 2, 4]);
    }
    machine.apply(AdvanceCensus).unwrap();
    assert_eq!(checked_report(&machine).problems(0), [Problem::ChunksOnOneHost(2)]);

    let page = census_of(&machine).badly_spread(None).unwrap();
    assert_eq!(page.groups, confined_blobs.map(|blob| (blob, GroupIndex(0))));
}

#[test]
fn a_replaced_disk_lowers_the_claim_until_its_replicas_are_replaced() {
    let mut machine = on_hosts(&HOSTS);
    let blobs = upload_files(&mut machine, MANY);
    assert_eq!(survived_hosts(&machine), Some(2));

    machine.register(3, 99, 99).unwrap();
    assert_eq!(survived_hosts(&machine), Some(1));
    for blob in &blobs[1..] {
        place(&mut machine, *blob, 3, &[1, 2, 6]);
    }
    assert_eq!(survived_hosts(&machine), Some(1));

    // A lost chunk that only the trash has does not count.
    place(&mut machine, blobs[0], 3, &[]);
    assert_eq!(survived_hosts(&machine), Some(0));
    machine.remove("f0");
    assert_eq!(survived_hosts(&machine), Some(2));
}

#[test]
fn a_second_host_exposes_chunks_without_a_recount() {
    let mut machine = on_hosts(&["a"; 3]);
    upload_files(&mut machine, 2);
    assert_eq!(machine.row_count(WEAK_GROUPS.number()), 0);

    join_at(&mut machine, 4, on_host("b"));
    assert_eq!(checked_report(&machine).problems(0), [Problem::ChunksOnOneHost(2)]);
    assert_eq!(census_of(&machine).badly_spread(None).unwrap().groups.len(), 2);
}

/// A change to a cluster with six disks and [`Step::FILES`] files.
#[derive(Clone, Debug)]
enum Step {
    Place { file: usize, replication: u8, holders: Vec<u64> },
    Delete(usize),
    Move { node: u64, zone: u8, host: usize },
    Replace(u64),
    SetMode(u64, NodeMode),
}

impl Step {
    const FILES: usize = 5;

    fn any() -> impl Strategy<Value = Step> {
        let placement = (0..Step::FILES, 1..=4_u8, some_nodes(4))
            .prop_map(|(file, replication, holders)| Step::Place { file, replication, holders });
        let movement = (1..=7_u64, 0..3_u8, 0..3_usize).prop_map(|(node, zone, host)| Step::Move {
            node,
            zone,
            host,
        });
        let maintenance = NodeMode::Maintenance { until: ClusterTime(60_000) };
        let modes = prop::sample::select(vec![maintenance, NodeMode::Draining]);

        prop_oneof![
            8 => placement,
            1 => movement,
            1 => (0..Step::FILES).prop_map(Step::Delete),
            1 => (1..=6_u64).prop_map(Step::Replace),
            2 => (1..=6_u64, modes).prop_map(|(node, mode)| Step::SetMode(node, mode)),
        ]
    }

    /// Makes the change, unless the cluster refuses it.
    fn run(self, machine: &mut Machine, blobs: &[BlobNumber]) {
        let unique_id = 1_000_000 + machine.log.len() as u128;
        match self {
            Step::Place { file, replication, holders } => {
                place(machine, blobs[file], replication, &holders);
            }
            Step::Delete(file) => drop(machine.delete(unique_id, &format!("f{file}"))),
            Step::Move { node, zone, host } => {
                let zone = "z".repeat(zone.into());
                join_at(machine, node, Location { zone, ..on_host(HOSTS[host]) });
            }
            Step::Replace(node) => {
                machine.register(node, unique_id, unique_id).unwrap();
            }
            Step::SetMode(node, mode) => {
                let _ = machine.once(SetNodeMode { node: NodeId(node), mode });
            }
        }
    }
}

fn some_nodes(count_max: usize) -> impl Strategy<Value = Vec<u64>> {
    prop::sample::subsequence(vec![1, 2, 3, 4, 5, 6], 0..=count_max)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn an_assessment_finds_all_that_a_walk_finds(
        steps in prop::collection::vec(Step::any(), 0..14),
        dead in some_nodes(3),
    ) {
        let mut machine = on_hosts(&HOSTS);
        let blobs = upload_files(&mut machine, Step::FILES);
        for step in steps {
            step.run(&mut machine, &blobs);
        }
        compare_with_walks(&machine, &live_except(&machine, &dead));
    }
}
