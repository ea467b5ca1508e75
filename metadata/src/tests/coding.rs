//! Tests erasure coding with the leader's planner, converter and balancer on the state machine.
//!
//! The storage nodes are simulated, and complete each order at once.

mod found_parity;
mod search;
mod space;

use super::census::{census_of, checked_report, compare_with_walks, live_except};
use super::domains::{join_at, on_hosts};
use super::group_index::{known_nodes, scan};
use super::receipts::record;
use super::*;
use crate::repair::{
    Balancer, ChunkFacts, ClusterView, CodingProgress, Converter, GroupFacts, KnownNodes,
    OrderLeases, ScanRange, assess, needs_six_hosts, plan,
};
use dfs_core::model::{AdvanceCoding, CodingStep};
use dfs_core::placement::erasure::{CodingObstacle, CodingStage, GroupShape, Margin};
use dfs_core::placement::location::Location;
use dfs_core::placement::survival::{Exposure, Tolerance};
use dfs_core::wire::membership::{
    CheckInventory, CheckedInventory, CopyOrder, CopyReason, InventoryRecord, OrderMark,
    OrderOutcome, OrderTask, Receipt,
};
use dfs_core::wire::metadata::CountCopies;
use dfs_core::wire::problem::Problem;
use std::ops::Range;
use std::time::Duration;

/// The hosts of storage nodes 1 to 6.
const THREE_HOSTS: [&str; 6] = ["a", "a", "b", "b", "c", "c"];
/// The size of the test file. It makes five stripes in two groups, and so 30 shards.
const CHUNKS: u32 = 20;
/// The margin of a healthy stripe on three hosts: it survives the loss of two disks or one host.
const HEALTHY_MARGIN: Option<Margin> = Some(Margin { disks: 2, hosts: 1 });

/// What a copy is meant to do to its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    Replaced,
    Kept,
}

/// A cluster with one file, and its leader.
#[derive(Clone)]
struct Leader {
    machine: Machine,
    blob: BlobNumber,
    converter: Converter,
    /// The number of blobs that the converter has read.
    searched_rows: u64,
    /// The ids of the dead storage nodes.
    dead: Vec<u64>,
    makes_backups: bool,
    rebalances: bool,
    /// Sets the disk usage that each storage node reports.
    fill: fn(NodeId, &mut crate::repair::NodeFacts),
    /// A faulty host, whose nodes all compute the same wrong parity.
    lying_host: Option<&'static str>,
    /// Recent read failures. The leader avoids each of these nodes for that chunk.
    unreadable: Vec<(NodeId, ChunkFacts)>,
}

impl Leader {
    /// Uploads the file `f` with replicas on nodes 1, 2 and 6, and enables erasure coding.
    fn on(machine: Machine) -> Leader {
        Leader::with_chunks(machine, CHUNKS)
    }

    /// Like [`Leader::on`], with a file of 17 to 32 chunks.
    fn with_chunks(mut machine: Machine, chunk_count: u32) -> Leader {
        // The file has two groups of chunks. `create` places group 0, and `allocate` places
        // group 1.
        let blob = machine.create(create_request(1, "f"), &[1, 2, 6]).unwrap().blob;
        machine.allocate(allocate_request(blob, 1, 1, 1), &[1, 2, 6]).unwrap();
        let report_group = |group: u32, chunks: Range<u32>| {
            report(group, 1, chunks.map(|index| chunk(index, CHUNK, 0, &[1, 2, 6])).collect())
        };
        let reports = vec![report_group(0, 0..16), report_group(1, 16..chunk_count)];
        machine.commit(finished_upload(blob, 1, (chunk_count * CHUNK).into(), reports)).unwrap();

        let mut leader = Leader {
            machine,
            blob,
            converter: Converter::default(),
            searched_rows: 0,
            dead: Vec::new(),
            makes_backups: true,
            rebalances: false,
            fill: |_, _| {},
            lying_host: None,
            unreadable: Vec::new(),
        };
        leader.set("erasure_after_ms=0s");
        leader.set("erasure=1");
        leader
    }

    /// Returns a cluster on these hosts whose file is fully coded.
    fn coded(hosts: &[&str]) -> Leader {
        let mut leader = Leader::on(on_hosts(hosts));
        leader.run();
        assert_eq!(leader.stages(), [Some(CodingStage::Coded); 2]);
        leader
    }

    fn set(&mut self, setting: &str) {
        self.machine.once(ChangeSettings { changes: vec![setting.parse().unwrap()] }).unwrap();
    }

    /// Returns the leader's view of the storage nodes, with their failure domains and modes.
    fn nodes(&self) -> KnownNodes {
        let mut nodes = known_nodes(&self.machine, &self.dead);
        let registry = StorageNodes::read(&self.machine.state).unwrap();
        for (id, facts) in &mut nodes {
            let record = node(&self.machine.state, *id).unwrap().unwrap();
            facts.domains = record.location.domains();
            facts.mode = record.mode;
            facts.class = registry.class(*id);
            (self.fill)(*id, facts);
        }
        nodes
    }

    /// Returns the current state of the test file's two groups of chunks.
    fn groups(&self) -> Vec<GroupFacts> {
        group_facts(&self.machine.state, &[0, 1].map(|index| (self.blob, GroupIndex(index))))
            .unwrap()
    }

    /// Returns the erasure coding stage of each group, or `None` if the group is only replicated.
    fn stages(&self) -> Vec<Option<CodingStage>> {
        self.groups().iter().map(|group| group.coding().map(|facts| facts.coding.stage)).collect()
    }

    /// Returns the shards of each group, or its data chunks if the group has no parity.
    fn chunks(&self) -> Vec<ChunkFacts> {
        let of_group = |group: GroupFacts| match group.coding() {
            Some(facts) => facts.stripes.iter().flat_map(|stripe| stripe.shards.clone()).collect(),
            None => group.chunks,
        };
        self.groups().into_iter().flat_map(of_group).collect()
    }

    /// Returns the live nodes that hold a valid replica of the chunk.
    fn holders(&self, chunk: &ChunkFacts) -> Vec<u64> {
        let live_replicas = chunk
            .copies
            .iter()
            .filter(|replica| replica.counts && !self.dead.contains(&replica.node.0));
        live_replicas.map(|replica| replica.node.0).collect()
    }

    /// Returns the total number of replicas on live nodes.
    fn replica_count(&self) -> usize {
        self.chunks().iter().map(|chunk| self.holders(chunk).len()).sum()
    }

    /// Returns how many failed disks and hosts all data chunks survive, or `None` if one is lost.
    fn margin(&self) -> Option<Margin> {
        let nodes = self.nodes();
        let domains_if_live = |node: NodeId| {
            if self.dead.contains(&node.0) { None } else { Some(nodes[&node].domains) }
        };

        let mut margins = Vec::new();
        for group in self.groups() {
            for chunk in &group.chunks {
                margins.push(group.margin(chunk, &domains_if_live)?);
            }
        }

        let disks = margins.iter().map(|margin| margin.disks).min()?;
        let hosts = margins.iter().map(|margin| margin.hosts).min()?;
        Some(Margin { disks, hosts })
    }

    /// Runs enough rounds for any repair or conversion to finish.
    fn run(&mut self) {
        for _ in 0..25 {
            self.round();
        }
    }

    /// Advances time by a minute, and runs one round of the leader's background work.
    fn round(&mut self) {
        self.machine.wait(60_000);

        let nodes = self.nodes();
        let groups = self.groups();
        let state = &self.machine.state;
        let counters = counters(state).unwrap();
        let applied = self.machine.log.len() as u64;
        let time = counters.time;
        let now = Duration::from_millis(self.machine.now);
        let settings = cluster(state).unwrap().unwrap().1;

        // `OrderLeases` remembers read failures, but is recreated in each round, so report them
        // again.
        let mut leases = OrderLeases::default();
        let mut balancer = Balancer::default();
        for &(node, ChunkFacts { chunk, epoch, .. }) in &self.unreadable {
            let mark = OrderMark::NONE;
            let outcome = OrderOutcome::SourceUnreadable;
            leases.settle(node, &Receipt { mark, chunk, epoch, copy: None, outcome }, now);
        }

        // Pass the current state to the converter and the balancer.
        let view = ClusterView { nodes: &nodes, listened: true, now, time };
        self.converter.note(CodingProgress {
            time,
            applied,
            next_blob: counters.next_blob,
            totals: counters.coding,
            is_coding: settings.is_coding(),
        });
        self.converter.observe(&nodes, &settings, self.makes_backups.then_some(applied), now);
        self.converter.update_search(&view, &leases);
        balancer.observe(&nodes, &settings, &leases, now);
        balancer.update_search(&view);
        balancer.note(counters.next_blob, now);

        // Plan repairs, coding and rebalancing.
        let repair_candidates: Vec<_> =
            groups.iter().map(|group| (group.clone(), Duration::ZERO)).collect();
        let mut orders = plan(&repair_candidates, &view, &mut leases).orders;
        if let Some(range) = self.converter.next_page() {
            let page = convertible_groups(state, range).unwrap();
            self.searched_rows += page.rows;
            orders.extend(self.converter.plan(&page, &view, &mut leases, &mut balancer));
        }
        if let Some(range) = balancer.next_page().filter(|_| self.rebalances) {
            let page = movable_groups(state, range).unwrap();
            orders.extend(balancer.plan(&page, &view, &mut leases));
        }
        for group in &groups {
            self.converter.review(group, &nodes);
            balancer.choose_surplus(group, &view);
        }

        for (node, task) in orders {
            self.run_order(node, &task);
        }
        if let Some(command) = self.converter.next_command(&nodes) {
            self.machine.apply(command).unwrap();
        }

        // Delete the surplus replicas, and check that no deletion weakens a stripe.
        for node in nodes.keys() {
            let margin_before = self.margin();
            let surplus = balancer.hand_out(*node);
            self.delete(node.0, surplus);
            assert!(
                self.margin() >= margin_before.min(HEALTHY_MARGIN),
                "a deletion on {node} has taken the margin from {margin_before:?}"
            );
        }
    }

    /// Returns the checksum that a node computes for a chunk. Nodes on `lying_host` get parity
    /// wrong.
    fn computed(&self, computer: NodeId, chunk: ChunkIndex) -> Digest {
        let host = node(&self.machine.state, computer).unwrap().unwrap().location.host;
        let is_wrong = chunk.group().is_parity() && self.lying_host == Some(&host);
        checksum(chunk.0, u8::from(is_wrong))
    }

    /// Carries out an order as the storage node would, and reports the result.
    fn run_order(&mut self, node: NodeId, task: &OrderTask) {
        let (chunk, epoch, copy) = task.key();
        let group = task.key().0.index.group();

        let outcome = match *task {
            // An encode order only computes the parity's checksums. They go to the converter,
            // without a receipt.
            OrderTask::Encode { .. } => {
                let shape =
                    GroupShape::of((CHUNKS * CHUNK).into(), CHUNK.try_into().unwrap(), group);
                let checksums = (0..shape.parity_chunks())
                    .map(|slot| self.computed(node, group.chunk(slot)))
                    .collect();
                return self.converter.handle_encoded((self.blob, group.data()), node, checksums);
            }
            // The node's rebuilt shard does not have the expected checksum.
            OrderTask::Rebuild { checksum, .. } if checksum != self.computed(node, chunk.index) => {
                self.converter.handle_disagreement((self.blob, group.data()), node);
                OrderOutcome::Disagrees
            }
            OrderTask::Rebuild { checksum, .. }
            | OrderTask::Copy { checksum, .. }
            | OrderTask::Verify { checksum, .. } => OrderOutcome::Done { read_back: checksum },
        };

        let receipt =
            Receipt { mark: OrderMark { term: 1, index: 1 }, chunk, epoch, copy, outcome };
        record(&mut self.machine, node.0, vec![receipt]);
    }

    /// Asks for permission to delete a node's replicas, and returns how many it may delete.
    fn delete(&mut self, node: u64, records: Vec<InventoryRecord>) -> usize {
        let nodes = self.nodes();
        let alive = nodes
            .iter()
            .filter(|(_, facts)| facts.is_dependable())
            .map(|(node, _)| *node)
            .collect();
        let command = UncountCopies {
            node: NodeId(node),
            incarnation: nodes[&NodeId(node)].incarnation,
            records,
            alive,
            is_one_per_host: needs_six_hosts(&nodes),
        };
        self.machine.apply(command).unwrap().dropped.len()
    }

    /// Lets each node in turn ask for permission to delete everything.
    fn delete_all(&mut self) {
        for node in self.nodes().keys() {
            self.delete(node.0, self.chunks().iter().map(stored).collect());
        }
    }

    /// Records a verified replica on `target`.
    fn copy(&mut self, chunk: &ChunkFacts, target: u64, source_fate: Source) {
        let source = self.holders(chunk)[0];
        let target_facts = self.nodes()[&NodeId(target)];
        let replaces = (source_fate == Source::Replaced).then_some(NodeId(source));
        let reason = CopyReason::NodeDead;
        let copy = CopyOrder {
            target: NodeId(target),
            incarnation: target_facts.incarnation,
            drops: target_facts.drops,
            replaces,
            reason,
        };

        let ChunkFacts { chunk, epoch, checksum, .. } = *chunk;
        let mark = OrderMark { term: 1, index: 1 };
        let outcome = OrderOutcome::Done { read_back: checksum };
        let receipt = Receipt { mark, chunk, epoch, copy: Some(copy), outcome };

        // The source reports the transfer, and the target reports that it verified the replica.
        record(&mut self.machine, source, vec![receipt.clone()]);
        record(&mut self.machine, target, vec![Receipt { copy: None, ..receipt }]);
    }

    /// Returns the leader's verdict on a chunk that a node lists in its inventory.
    fn inventory(&self, node: u64, chunk: &ChunkFacts) -> CheckedInventory {
        let request = CheckInventory { after: None, records: vec![stored(chunk)], is_last: false };
        check_inventory(
            &self.machine.state,
            NodeId(node),
            OtherCopies::on(&self.nodes().into_keys().collect()),
            &request,
        )
        .unwrap()
    }

    /// Applies a coding step to both groups, bypassing the converter.
    fn advance(&mut self, step: CodingStep) {
        let steps =
            Vec::from_iter((0..2).map(|index| ((self.blob, GroupIndex(index)), step.clone())));
        self.machine
            .apply(AdvanceCoding { steps, alive: self.nodes().into_keys().collect() })
            .unwrap();
    }
}

/// Returns the record by which a storage node lists this chunk in its inventory.
fn stored(chunk: &ChunkFacts) -> InventoryRecord {
    InventoryRecord { chunk: chunk.chunk, epoch: chunk.epoch }
}

#[test]
fn a_file_is_coded_and_gets_its_copies_back() {
    let mut leader = Leader::coded(&THREE_HOSTS);
    // The 20 chunks need 30 shards when coded, and 60 replicas otherwise.
    assert_eq!((leader.replica_count(), leader.margin()), (30, HEALTHY_MARGIN));
    assert_eq!(
        counters(&leader.machine.state).unwrap().coding.coded_bytes,
        u64::from(CHUNKS * CHUNK)
    );
    consistency::check(&leader.machine.state);

    leader.set("erasure=0");
    leader.run();
    assert_eq!((leader.stages(), leader.replica_count()), (vec![None; 2], 60));
    assert_eq!(scan(&leader.machine, ScanRange::All, 9).len(), 2, "the groups of parity are gone");
    consistency::check(&leader.machine.state);
}

/// A replica is deleted only once coding is complete, and only if each shard keeps its own disk.
#[test]
fn a_copy_goes_only_if_all_shards_keep_a_disk_of_their_own() {
    // Without metadata backups, coding does not complete by itself.
    let mut leader = Leader {
        makes_backups: false,
        ..Leader::on(on_hosts(&["a", "a", "a", "b", "b", "c", "c"]))
    };
    leader.run();
    let replicas_before = leader.replica_count();
    leader.delete_all();
    assert_eq!(leader.replica_count(), replicas_before, "nothing goes while the parity is built");

    // Put every shard on all seven nodes, and complete the coding by hand.
    for chunk in leader.chunks() {
        for target in 1..=7 {
            leader.copy(&chunk, target, Source::Kept);
        }
    }
    leader.advance(CodingStep::Complete);
    assert_eq!(leader.stages(), [Some(CodingStage::Coded); 2]);

    // Delete on host `a` last. Without the limit per host, it would be left with three shards.
    for node in (1..=7).rev() {
        leader.delete(node, leader.chunks().iter().map(stored).collect());
    }
    assert_eq!((leader.replica_count(), leader.margin()), (30, HEALTHY_MARGIN));
}

/// A shard's extra replica may not be deleted while another shard of its stripe is on a dead disk.
#[test]
fn a_copy_stays_while_another_shard_is_on_a_dead_disk() {
    let mut leader = Leader::coded(&["a", "a", "b", "b", "c", "c", "d"]);
    let chunks = leader.chunks();
    // The first six chunks form a stripe. Give its shard 0 an extra replica on the one unused node.
    let spare_node = (1..=7)
        .find(|node| chunks[..6].iter().all(|shard| leader.holders(shard) != [*node]))
        .unwrap();
    leader.copy(&chunks[0], spare_node, Source::Kept);

    // `delete` returns the number of replicas that the node may delete.
    leader.dead = leader.holders(&chunks[1]);
    assert_eq!(leader.delete(spare_node, vec![stored(&chunks[0])]), 0);

    // A disk that hangs counts like a dead one. The stripe has a shard on node 1 or 2.
    leader.dead.clear();
    leader.fill = |node, facts| facts.disk_hangs = node.0 <= 2;
    assert_eq!(leader.delete(spare_node, vec![stored(&chunks[0])]), 0);

    leader.fill = |_, _| {};
    assert_eq!(leader.delete(spare_node, vec![stored(&chunks[0])]), 1);
}

#[test]
fn six_hosts_get_one_shard_each() {
    let mut leader = Leader::coded(&["a", "a", "b", "c", "d", "e", "f"]);
    // Each of the file's 30 shards has one replica, and any two disks or hosts may fail.
    assert_eq!(
        (leader.replica_count(), leader.margin()),
        (30, Some(Margin { disks: 2, hosts: 2 }))
    );

    // Node 7 must keep its shard, because the new replicas are on host `a`, which already has one.
    let shard = leader.chunks().into_iter().find(|chunk| leader.holders(chunk) == [7]).unwrap();
    for target in [1, 2] {
        leader.copy(&shard, target, Source::Kept);
    }
    assert_eq!(leader.delete(7, vec![stored(&shard)]), 0);
}

/// Two zones are too few for erasure coding, so files stay replicated. Three zones are enough.
#[test]
fn two_zones_keep_their_copies_and_three_get_two_shards_each() {
    for (zones, stage) in
        [(&[1, 1, 1, 2, 2, 2][..], None), (&[1, 1, 1, 1, 2, 2, 3, 3], Some(CodingStage::Coded))]
    {
        let mut machine = Machine::with_nodes(0);
        for (node, zone) in (1..).zip(zones) {
            join_at(
                &mut machine,
                node,
                Location { zone: zone.to_string(), host: node.to_string(), ..Location::default() },
            );
        }

        let mut leader = Leader::on(machine);
        leader.run();
        assert_eq!(leader.stages(), [stage; 2], "{zones:?}");

        // A coded file survives the loss of zone 1.
        leader.dead =
            (1..).zip(zones).filter(|(_, zone)| **zone == 1).map(|(node, _)| node).collect();
        assert!(stage.is_none() || leader.margin().is_some());
    }
}

/// A shard that moves onto the disk of another shard of its stripe keeps its source replica. So the
/// 30 shards have 31 replicas.
#[test]
fn a_copy_beside_another_shard_replaces_nothing() {
    let mut leader = Leader::coded(&THREE_HOSTS);
    let chunks = leader.chunks();
    let occupied_node = leader.holders(&chunks[1])[0];
    leader.copy(&chunks[0], occupied_node, Source::Replaced);
    assert_eq!((leader.replica_count(), leader.margin()), (31, HEALTHY_MARGIN));
}

#[test]
fn a_drain_moves_each_shard_once() {
    let mut leader = Leader::coded(&THREE_HOSTS);
    join_at(&mut leader.machine, 7, Location { host: "a".to_owned(), ..Location::default() });
    let copies_before = counters(&leader.machine.state).unwrap().copies_made;

    leader.machine.once(SetNodeMode { node: NodeId(1), mode: NodeMode::Draining }).unwrap();
    leader.run();

    // Node 1 held one shard of each of the five stripes, and is no longer needed.
    leader.dead = vec![1];
    assert_eq!(
        (leader.margin(), counters(&leader.machine.state).unwrap().copies_made),
        (HEALTHY_MARGIN, copies_before + 5)
    );
}

/// Returns a cluster with stripes on six hosts, and an empty seventh host that the leader avoids.
fn with_avoided_host() -> Leader {
    let mut leader = Leader::coded(&["a", "a", "b", "c", "d", "e", "f"]);
    join_at(&mut leader.machine, 8, Location { host: "g".to_owned(), ..Location::default() });
    // Recent read failures make the leader avoid the new node for every chunk.
    leader.unreadable = leader.chunks().into_iter().map(|chunk| (NodeId(8), chunk)).collect();
    leader
}

#[test]
fn assessments_find_all_risks_at_each_stage_of_a_conversion() {
    let mut leader = Leader::on(on_hosts(&THREE_HOSTS));
    let failures: [&[u64]; 4] = [&[], &[1], &[3, 4], &[1, 6]];

    for (setting, stage) in [("erasure=1", Some(CodingStage::Coded)), ("erasure=0", None)] {
        leader.set(setting);
        for _ in 0..25 {
            let old_groups = leader.groups();
            leader.round();
            if leader.groups() != old_groups {
                for dead in failures {
                    compare_with_walks(&leader.machine, &live_except(&leader.machine, dead));
                }
            }
        }
        assert_eq!(leader.stages(), [stage; 2]);
    }
}

#[test]
fn stripes_survive_two_hosts_only_once_they_are_on_six() {
    let mut leader = Leader::coded(&["a", "a", "b", "c", "d", "e"]);
    join_at(&mut leader.machine, 7, Location { host: "f".to_owned(), ..Location::default() });

    let report = checked_report(&leader.machine);
    let one_host = Tolerance { disks: 2, hosts: 1, racks: 0, zones: 0 };
    assert_eq!(report.recorded.coded.tolerance(), Some(one_host));
    assert_eq!(report.problems(0), []);

    // The census has the same sums as a walk over all blobs.
    let request = dfs_core::wire::metadata::SurveyCoding { after: None };
    let survey = survey_coding(&leader.machine.state, request).unwrap();
    assert_eq!(census_of(&leader.machine).survey().unwrap().saved_bytes, survey.saved_bytes);

    let report = checked_report(&Leader::coded(&["a", "b", "c", "d", "e", "f"]).machine);
    assert_eq!(report.recorded.coded.tolerance(), Some(Tolerance { hosts: 2, ..one_host }));
}

#[test]
fn stripes_in_two_zones_are_a_problem_that_a_new_census_finds() {
    let mut machine = Leader::coded(&THREE_HOSTS).machine;
    let annex = Location { zone: "annex".to_owned(), host: "c".to_owned(), ..Location::default() };

    for node in [5, 6, 7] {
        join_at(&mut machine, node, annex.clone());
    }

    let exposures = checked_report(&machine).exposures;
    assert!(matches!(exposures[..], [Exposure { is_coded: true, .. }]), "{exposures:?}");
}

/// A shard stays on a draining node until a host without another shard of its stripe is usable.
#[test]
fn a_drained_shard_waits_for_a_host_of_its_own() {
    let mut leader = with_avoided_host();
    leader.machine.once(SetNodeMode { node: NodeId(7), mode: NodeMode::Draining }).unwrap();
    leader.run();
    assert_eq!(leader.margin(), Some(Margin { disks: 2, hosts: 2 }));

    // Clearing the read failures makes the spare host usable. Afterwards node 7 is not needed.
    leader.unreadable.clear();
    leader.run();
    leader.dead = vec![7];
    assert_eq!(
        (leader.replica_count(), leader.margin()),
        (30, Some(Margin { disks: 2, hosts: 2 }))
    );
}

/// While the spare host is unusable, a lost shard is rebuilt on a host that already has one.
/// Rebalancing moves it later.
#[test]
fn a_lost_shard_is_rebuilt_beside_another_and_gets_its_own_host_later() {
    let mut leader = Leader { dead: vec![7], ..with_avoided_host() };
    for _ in 0..3 {
        leader.round();
    }
    assert_eq!((leader.replica_count(), leader.margin()), (30, HEALTHY_MARGIN));

    leader.rebalances = true;
    leader.unreadable = Vec::new();
    leader.run();
    assert_eq!(
        (leader.replica_count(), leader.margin()),
        (30, Some(Margin { disks: 2, hosts: 2 }))
    );
}

#[test]
fn the_only_host_of_a_new_zone_gets_one_shard_of_each_stripe() {
    let mut leader = Leader { rebalances: true, ..Leader::coded(&["a", "b", "c", "d", "e", "f"]) };
    let copies_before = counters(&leader.machine.state).unwrap().copies_made;
    let location = Location { zone: "new".to_owned(), host: "g".to_owned(), ..Location::default() };
    for node in [7, 8] {
        join_at(&mut leader.machine, node, location.clone());
    }

    // The file has five stripes of six shards, so five shards move.
    leader.run();
    assert_eq!(
        (leader.replica_count(), counters(&leader.machine.state).unwrap().copies_made),
        (30, copies_before + 5)
    );
}

#[test]
fn stripes_move_to_their_class_only_as_far_as_they_keep_their_spread() {
    use dfs_core::placement::class::DiskClass::Hdd;

    // The large file is on six SSDs. Host `a` gets three HDDs, and host `b` one.
    let mut leader = Leader { rebalances: true, ..Leader::coded(&["a", "a", "b", "b", "c", "c"]) };
    for (node, host) in [(7, "a"), (8, "a"), (9, "a"), (10, "b")] {
        super::class::join_with(&mut leader.machine, node, host, Hdd);
    }
    leader.run();

    // Each of the five stripes has two shards on the HDDs of `a`, and one on that of `b`.
    assert_eq!((leader.replica_count(), leader.margin()), (30, HEALTHY_MARGIN));
    let census = CensusView::open(&leader.machine.state).unwrap();
    let wrong_bytes = census.wrong_class_bytes().unwrap().unwrap();
    // Round down, because a parity chunk is slightly longer than a data chunk.
    assert_eq!(wrong_bytes.map(|bytes| bytes / u64::from(CHUNK)), [15, 0]);
}

/// If one host computes wrong parity, it is noticed, and fully coded groups have only correct
/// shards.
#[test]
fn wrong_parity_of_one_host_is_never_relied_on() {
    let mut disagreements = 0;
    for host in ["a", "b", "c"] {
        let mut leader = Leader { lying_host: Some(host), ..Leader::on(on_hosts(&THREE_HOSTS)) };
        leader.run();

        for facts in leader
            .groups()
            .iter()
            .filter_map(GroupFacts::coding)
            .filter(|facts| facts.coding.stage == CodingStage::Coded)
        {
            let mut shards = facts.stripes.iter().flat_map(|stripe| &stripe.shards);
            assert!(
                shards.all(|shard| shard.checksum == checksum(shard.chunk.index.0, 0)),
                "host {host} lies"
            );
        }
        disagreements += counters(&leader.machine.state).unwrap().coding.disagreements;
    }

    assert!(disagreements > 0);
}

/// Coding does not complete until a host other than the encoder's has confirmed the parity.
#[test]
fn parity_that_only_its_own_host_has_confirmed_is_not_enough() {
    let mut leader = Leader { makes_backups: false, ..Leader::on(on_hosts(&THREE_HOSTS)) };
    while leader.stages() != [Some(CodingStage::Building); 2] {
        assert!(leader.machine.now < 600_000);
        leader.round();
    }

    // Report all shards through the other node on the encoder's host. The pairs are 1-2, 3-4 and
    // 5-6.
    let group = leader.groups().remove(1);
    let facts = group.coding().unwrap();
    let neighbour = NodeId(((facts.coding.encoder.0 - 1) ^ 1) + 1);
    for (shard, target) in facts.stripes[0].shards.iter().zip(1..) {
        let ChunkFacts { chunk, epoch, checksum, .. } = *shard;
        let target_facts = leader.nodes()[&NodeId(target)];
        let reason = CopyReason::TooFew;
        let copy = CopyOrder {
            target: NodeId(target),
            incarnation: target_facts.incarnation,
            drops: target_facts.drops,
            replaces: None,
            reason,
        };

        let mark = OrderMark { term: 1, index: 1 };
        let outcome = OrderOutcome::Done { read_back: checksum };
        let receipt = Receipt { mark, chunk, epoch, copy: Some(copy), outcome };
        record(&mut leader.machine, neighbour.0, vec![receipt.clone()]);
        record(&mut leader.machine, target, vec![Receipt { copy: None, ..receipt }]);
    }

    leader.advance(CodingStep::Complete);
    assert_eq!(leader.stages()[1], Some(CodingStage::Building));
}

/// Replicas are reduced to the file's 30 shards only after a metadata backup records the parity.
#[test]
fn copies_stay_until_a_backup_has_the_parity() {
    let mut leader = Leader { makes_backups: false, ..Leader::on(on_hosts(&THREE_HOSTS)) };
    leader.run();
    assert_eq!(leader.stages(), [Some(CodingStage::Building); 2]);
    assert!(leader.converter.awaits_backup());

    leader.makes_backups = true;
    leader.run();
    assert_eq!(leader.replica_count(), 30);
}

#[test]
fn a_long_minimum_age_does_not_delay_a_conversion_that_has_begun() {
    let mut leader = Leader::on(on_hosts(&THREE_HOSTS));
    leader.set("erasure_after_ms=168h");
    leader.run();
    assert_eq!(leader.stages(), [None; 2]);

    leader.machine.wait(168 * 60 * 60 * 1000);
    leader.run();
    assert_eq!(leader.replica_count(), 30);
}

#[test]
fn a_chunk_is_lost_only_below_four_shards() {
    let mut leader = Leader::coded(&THREE_HOSTS);
    // Each of the six nodes holds one shard of each stripe. The margin is the number of further
    // failures that the file survives, or `None` if data is lost.
    leader.dead = vec![1, 3, 5];
    assert_eq!(leader.margin(), None);

    leader.dead = vec![1, 3];
    assert_eq!(leader.margin(), Some(Margin { disks: 0, hosts: 0 }));

    // With two replacement nodes, repair restores all 30 shards.
    for (node, host) in [(7, "a"), (8, "b")] {
        join_at(
            &mut leader.machine,
            node,
            Location { host: host.to_owned(), ..Location::default() },
        );
    }
    leader.run();
    assert_eq!((leader.replica_count(), leader.margin()), (30, HEALTHY_MARGIN));
}

/// Three shards of a stripe are damaged, in a coded file and in one that returns to replication.
#[test]
fn damaged_shards_are_sources_of_a_rebuild() {
    for (is_leaving, replicas) in [(false, 30), (true, 60)] {
        let mut leader = Leader::coded(&THREE_HOSTS);
        if is_leaving {
            leader.set("erasure=0");
            leader.advance(CodingStep::Leave);
        }

        // Each node confirms the damage in an ordered check, so repair orders no further check.
        let shards = leader.chunks();
        for shard in [&shards[0], &shards[2], &shards[5]] {
            let node = leader.holders(shard)[0];
            let mark = OrderMark { term: 1, index: 1 };
            let receipt = Receipt { mark, ..Receipt::of_damage(shard.chunk, shard.epoch) };
            record(&mut leader.machine, node, vec![receipt]);
        }
        assert_eq!(leader.margin(), None);

        leader.run();
        assert_eq!(leader.replica_count(), replicas);
    }
}

#[test]
fn a_disk_is_needed_while_a_salvage_needs_its_damaged_shard() {
    let mut leader = Leader::coded(&THREE_HOSTS);
    let shards = leader.chunks();
    let live_nodes =
        leader.nodes().into_iter().map(|(id, facts)| (id, (facts.mode, facts.domains))).collect();

    // The first shard can be rebuilt from whole ones until a third is damaged.
    for (shard, unavailable_chunks) in shards.iter().zip([0, 0, 1]) {
        let holder = leader.holders(shard)[0];
        record(&mut leader.machine, holder, vec![Receipt::of_damage(shard.chunk, shard.epoch)]);

        let request = CountCopies { without: Some(shards[0].copies[0].node), after: None };
        let page = crate::count_copies(&leader.machine.access(), request, &live_nodes).unwrap();
        assert_eq!(page.totals.unavailable, unavailable_chunks);
    }
}

/// A dead host's shards are rebuilt as temporary replicas on the other hosts, until it returns.
#[test]
fn the_shards_of_a_lost_host_get_temporary_replicas() {
    let mut leader = Leader::coded(&THREE_HOSTS);
    leader.dead = vec![5, 6];
    leader.run();
    // All 30 shards exist again, but some share a disk, so the groups still count as degraded.
    assert_eq!((leader.replica_count(), leader.margin().map(|margin| margin.disks)), (30, Some(1)));

    let nodes = leader.nodes();
    assert!(leader.groups().iter().all(|group| assess(group, &nodes).chunks_below > 0));

    leader.dead.clear();
    leader.run();
    assert_eq!((leader.replica_count(), leader.margin()), (30, HEALTHY_MARGIN));
}

/// When a file returns to replication, its parity stays until all 20 chunks have all four replicas.
#[test]
fn parity_stays_until_all_copies_are_back() {
    let mut leader = Leader::coded(&THREE_HOSTS);
    leader.machine.once(SetReplication { target: by_name("f"), copies: Some(4) }).unwrap();

    // Give each data chunk a second replica on the next host, which is still too few.
    for chunk in leader.chunks().iter().filter(|chunk| !chunk.is_parity()) {
        leader.copy(chunk, (leader.holders(chunk)[0] + 1) % 6 + 1, Source::Kept);
    }
    leader.delete_all();
    leader.advance(CodingStep::Finish);
    // All 40 data replicas and 10 parity chunks remain.
    assert_eq!(
        (leader.stages(), leader.replica_count()),
        (vec![Some(CodingStage::Leaving); 2], 50)
    );

    leader.dead = vec![1];
    leader.run();
    assert_eq!((leader.stages(), leader.replica_count()), (vec![None; 2], 80));
}

/// Freeing a deleted file's blob also frees its parity chunks.
#[test]
fn parity_goes_with_its_blob() {
    let mut leader = Leader::coded(&THREE_HOSTS);
    let parity = leader.chunks().into_iter().find(ChunkFacts::is_parity).unwrap();

    leader.machine.remove("f");
    leader.machine.wait(2 * delete_grace_ms());
    leader.machine.reclaim_all();
    leader.machine.wait(2 * delete_grace_ms());
    leader.machine.reclaim_all();

    assert_eq!(scan(&leader.machine, ScanRange::All, 9), []);
    assert_eq!(counters(&leader.machine.state).unwrap().coding, Default::default());
    // The parity chunk, at position 0 of its holder's inventory, is now garbage.
    assert_eq!(leader.inventory(leader.holders(&parity)[0], &parity).garbage, [0]);
}

/// Each obstacle to erasure coding is reported as a health problem.
#[test]
fn whatever_holds_coding_back_is_a_problem() {
    type Change = fn(&mut Leader);
    // Each case has the nodes' hosts, a change to the cluster, and the expected obstacle.
    let cases: [(&[&str], Change, _); 4] = [
        (&THREE_HOSTS, |_| {}, None),
        (&["a", "a", "a", "b", "b", "c"], |_| {}, Some(CodingObstacle::Disks)),
        (&THREE_HOSTS, |leader| leader.dead.push(4), Some(CodingObstacle::Space)),
        (
            &THREE_HOSTS,
            |leader| leader.set("rebalance_mib_per_s=0"),
            Some(CodingObstacle::NoBudget),
        ),
    ];

    for (hosts, change, obstacle) in cases {
        let mut leader = Leader::on(on_hosts(hosts));
        change(&mut leader);
        leader.run();
        assert_eq!(
            leader.converter.problems(),
            Vec::from_iter(obstacle.map(Problem::CodingHeldBack))
        );
        assert_eq!(leader.stages()[0].is_none(), obstacle.is_some(), "{obstacle:?}");
    }
}

/// If two nodes compute different parity, a health problem names both of them for a day.
#[test]
fn both_nodes_of_a_disagreement_are_named_for_a_day() {
    let mut leader = Leader { lying_host: Some("a"), ..Leader::on(on_hosts(&THREE_HOSTS)) };
    leader.run();
    let problems = leader.converter.problems();
    let hosts = problems
        .iter()
        .flat_map(Problem::storage_nodes)
        .map(|node| THREE_HOSTS[node.0 as usize - 1]);
    assert!(
        hosts.clone().any(|host| host == "a") && hosts.clone().any(|host| host != "a"),
        "{problems:?}"
    );

    leader.lying_host = None;
    leader.run();
    leader.machine.wait(24 * 60 * 60 * 1000);
    leader.round();
    assert_eq!((leader.converter.problems(), leader.replica_count()), (Vec::new(), 30));
}

/// The converter stops asking for a backup once one records the parity, even if coding is
/// unfinished.
#[test]
fn backups_come_sooner_only_until_one_has_the_parity() {
    let mut leader = Leader { makes_backups: false, ..Leader::on(on_hosts(&THREE_HOSTS)) };
    leader.run();
    assert!(leader.converter.awaits_backup());

    // Backups resume, but a dead node keeps the coding from completing.
    leader.makes_backups = true;
    leader.dead = vec![4];
    leader.run();
    assert_eq!(
        (leader.stages(), leader.converter.awaits_backup()),
        (vec![Some(CodingStage::Building); 2], false)
    );
}

/// A file can be abandoned as lost only if fewer than four of a stripe's six shards remain.
#[test]
fn a_file_that_can_be_decoded_is_not_abandoned() {
    let mut leader = Leader::coded(&THREE_HOSTS);
    let file = leader.machine.stat("f").unwrap();
    let request = Abandon {
        reference: ReferenceId::Version(file.inode, file.commit),
        lost: (leader.blob, GroupIndex(0)),
    };

    for (present_nodes, is_lost) in [(&[3, 4, 5, 6][..], false), (&[4, 5, 6], true)] {
        let outcome = leader
            .machine
            .once(AbandonReference { request, present: ids(present_nodes).into_iter().collect() });
        assert_eq!(outcome.unwrap().fate != ReferenceFate::NotLost, is_lost);
    }
}

#[test]
fn a_stripe_that_has_begun_to_move_is_spread_over_six_hosts() {
    let mut leader = Leader::coded(&THREE_HOSTS);
    for (node, host) in [(7, "d"), (8, "e"), (9, "f")] {
        join_at(
            &mut leader.machine,
            node,
            Location { host: host.to_owned(), ..Location::default() },
        );
    }

    // Copy the first shard of each stripe to a new host.
    for chunk in leader.chunks().iter().step_by(6) {
        leader.copy(chunk, 7, Source::Kept);
    }
    leader.run();
    assert_eq!(
        (leader.replica_count(), leader.margin()),
        (30, Some(Margin { disks: 2, hosts: 2 }))
    );
}

/// When a file returns to replication, its parity stays if all live replicas are on one host.
#[test]
fn copies_on_one_host_do_not_replace_parity() {
    let mut leader = Leader::coded(&["a", "a", "a", "b", "b", "c", "c"]);
    // Start the return to replication, and copy all data chunks to nodes 1 to 3, on host `a`.
    leader.advance(CodingStep::Leave);
    for chunk in leader.chunks().iter().filter(|chunk| !chunk.is_parity()) {
        for target in 1..=3 {
            leader.copy(chunk, target, Source::Kept);
        }
    }

    leader.dead = vec![4, 5, 6, 7];
    let parity =
        Vec::from_iter(leader.chunks().iter().filter(|chunk| chunk.is_parity()).map(stored));
    // No node gets permission to delete any parity chunk.
    assert!((1..=7).all(|node| leader.delete(node, parity.clone()) == 0));
}

#[test]
fn a_disk_in_a_second_rack_does_not_degrade_stripes() {
    let mut leader = Leader::coded(&THREE_HOSTS);
    join_at(
        &mut leader.machine,
        7,
        Location { rack: "new".to_owned(), host: "d".to_owned(), ..Location::default() },
    );
    leader.dead = vec![1];
    leader.run();

    // Repair rebuilt node 1's shards, so all 30 exist and no group needs further repair.
    assert_eq!((leader.replica_count(), leader.margin()), (30, HEALTHY_MARGIN));
    assert!(leader.groups().iter().all(|group| !assess(group, &leader.nodes()).is_needy()));
}
