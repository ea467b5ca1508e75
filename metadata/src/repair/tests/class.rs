//! Repair and the balancer prefer a chunk's class of disks, but never at the cost of its safety.

use super::balancer::search;
use super::*;
use dfs_core::placement::class::DiskClass::{Hdd, Ssd};
use dfs_core::placement::location::{can_improve, others};
use dfs_core::settings::ClusterSettings;
use dfs_core::types::time::WallTime;
use proptest::prelude::*;

const GIB: u64 = 1 << 30;

/// Returns a disk of 100 GiB on `host`, of which `free_percent` are free.
fn disk(host: u64, class: DiskClass, free_percent: u64) -> NodeFacts {
    NodeFacts {
        domains: Domains([0, 0, host]),
        class: Some(class),
        available_bytes: free_percent * GIB,
        chunk_bytes: (100 - free_percent) * GIB,
        ..alive()
    }
}

/// Returns three hosts with the HDDs 1, 2 and 3. The third host also has the SSD 4.
fn with_one_ssd(free_percent: u64) -> KnownNodes {
    nodes(&[disk(1, Hdd, 50), disk(2, Hdd, 50), disk(3, Hdd, 50), disk(3, Ssd, free_percent)])
}

/// Returns a blob of one chunk that belongs on `class`, and has replicas on `holders`.
fn blob(number: u64, class: DiskClass, holders: &[u64]) -> GroupFacts {
    let replicas: Vec<_> = holders.iter().copied().map(on).collect();
    GroupFacts { class, ..group(number, vec![chunk(number, 0, &replicas)]).0 }
}

/// A leader whose orders are carried out at once.
#[derive(Default)]
struct Leader {
    balancer: Balancer,
    now: Duration,
    pages: usize,
    moves: usize,
}

impl Leader {
    /// Runs the balancer every ten seconds for an hour. Checks that no move worsens the spread.
    fn run(&mut self, groups: &mut [GroupFacts], nodes: &KnownNodes) {
        for _ in 0..360 {
            self.now += Duration::from_secs(10);
            let view = ClusterView { nodes, listened: true, now: self.now, time: ClusterTime(0) };
            let mut leases = OrderLeases::default();
            self.balancer.observe(nodes, &ClusterSettings::default(), &leases, self.now);
            let Some(orders) = search(&mut self.balancer, groups, &view, &mut leases) else {
                continue;
            };

            self.pages += 1;
            self.moves += orders.len();
            for (id, _, copy) in orders.iter().map(|(_, order)| order.key()) {
                let group = &mut groups[id.blob.number.0 as usize - 1];
                let spread = |group: &GroupFacts| Domains::count(&group.chunks[0].domains(nodes));
                let spread_before = spread(group);

                let replicas = &mut group.chunks[0].copies;
                replicas.push(on(copy.unwrap().target.0));
                replicas.iter_mut().for_each(|replica| replica.verified = true);
                self.balancer.choose_surplus(group, &view);
                group.chunks[0].copies.retain(|copy| self.balancer.hand_out(copy.node).is_empty());

                assert_eq!(group.chunks[0].copies.len(), 3);
                assert!(spread(group) >= spread_before, "{group:?}");
            }
        }
    }

    /// Like [`Leader::run`]. Returns how many pages it read, and how many moves it ordered.
    fn work(&mut self, groups: &mut [GroupFacts], nodes: &KnownNodes) -> (usize, usize) {
        self.pages = 0;
        self.moves = 0;
        self.run(groups, nodes);
        (self.pages, self.moves)
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]
    #[test]
    fn moves_end_with_each_replica_on_its_class_as_far_as_the_spread_allows(
        layout in prop::collection::vec((0..6_u64, any::<bool>()), 2..8),
        zone_count in 1..4_u64,
        blobs in prop::collection::vec((any::<bool>(), prop::sample::subsequence(vec![1, 2, 3, 4], 3)), 1..6),
    ) {
        let class_of = |is_ssd| if is_ssd { Ssd } else { Hdd };
        let disks: Vec<_> = [(0, true), (1, false)].into_iter().chain(layout).map(|(host, is_ssd)| {
            let zone = host % zone_count;
            NodeFacts { domains: Domains([zone, zone, host]), ..disk(host, class_of(is_ssd), 50) }
        }).collect();
        let nodes = nodes(&disks);
        let mut groups: Vec<_> =
            (1..).zip(&blobs).map(|(number, (is_ssd, holders))| blob(number, class_of(*is_ssd), holders)).collect();

        let mut leader = Leader::default();
        leader.run(&mut groups, &nodes);
        prop_assert_eq!(leader.work(&mut groups, &nodes), (0, 0), "an idle cluster does nothing");

        for group in &groups {
            let chunk = &group.chunks[0];
            let domains = chunk.domains(&nodes);
            let free_disks = || nodes.iter().filter(|(id, _)| !chunk.is_on(**id)).map(|(_, disk)| disk);
            prop_assert!(!can_improve(&domains, free_disks().map(|disk| disk.domains)));

            for (index, replica) in chunk.copies.iter().enumerate() {
                let others = others(&domains, index);
                let has_better_disk = free_disks().any(|disk| {
                    disk.class == Some(group.class) && disk.domains.overlap(&others) <= domains[index].overlap(&others)
                });
                prop_assert!(nodes[&replica.node].class == Some(group.class) || !has_better_disk);
            }
        }
    }
}

#[test]
fn spilled_data_waits_without_a_search_and_returns_once_there_is_enough_space() {
    let mut groups = [blob(1, Ssd, &[1, 2, 3])];
    let mut leader = Leader::default();
    assert_eq!(leader.work(&mut groups, &with_one_ssd(4)), (1, 0));

    // A little free space starts no search, also under the next leader.
    let record = leader.balancer.checkpoint().record().clone();
    let mut leader = Leader::default();
    leader.balancer.resume(Some(record), Duration::ZERO, WallTime(0));
    assert_eq!(leader.work(&mut groups, &with_one_ssd(9)), (0, 0));

    assert_eq!(leader.work(&mut groups, &with_one_ssd(11)).1, 1);
    assert!(groups[0].chunks[0].is_on(NodeId(4)) && !groups[0].chunks[0].is_on(NodeId(3)));
    assert_eq!(leader.work(&mut groups, &with_one_ssd(1)), (0, 0), "the replica stays");
}

#[test]
fn a_dead_ssd_causes_no_searches() {
    let mut nodes = with_one_ssd(50);
    nodes.entry(NodeId(4)).and_modify(|ssd| ssd.health = Health::Dead);
    let mut groups = [blob(1, Ssd, &[1, 2, 3])];

    let mut leader = Leader::default();
    assert_eq!(leader.work(&mut groups, &nodes), (1, 0));
    assert_eq!(leader.work(&mut groups, &with_one_ssd(50)).1, 1);
}

#[test]
fn a_change_of_class_and_the_end_of_a_reservation_start_a_search() {
    let nodes = with_one_ssd(50);
    let mut groups = [blob(1, Hdd, &[1, 2, 3])];
    let mut leader = Leader::default();
    assert_eq!(leader.work(&mut groups, &nodes), (1, 0), "an empty SSD is no reason to move");

    groups[0].class = Ssd;
    let progress = ClassProgress { changes: 1, first_reserved: Some(BlobNumber(1)) };
    leader.balancer.note_classes(progress);
    assert_eq!(leader.work(&mut groups, &nodes).1, 1);

    // A small file got its reserved number only after the search had passed it.
    groups[0] = blob(1, Ssd, &[1, 2, 3]);
    leader.balancer.note_classes(progress);
    assert_eq!(leader.work(&mut groups, &nodes), (0, 0));
    leader.balancer.note_classes(ClassProgress { first_reserved: None, ..progress });
    assert_eq!(leader.work(&mut groups, &nodes).1, 1);
}

/// A move from the HDD 3 to the SSD 4 has made its copy. The new leader does not know the move.
#[test]
fn the_surplus_is_on_the_wrong_class_even_if_another_holder_is_unreachable() {
    let mut nodes = with_one_ssd(3);
    nodes.entry(NodeId(1)).and_modify(|node| node.is_reachable = false);
    let view = ClusterView { nodes: &nodes, listened: true, now: HOUR, time: ClusterTime(0) };
    let mut group = blob(1, Ssd, &[1, 2, 3, 4]);
    group.chunks[0].copies.iter_mut().for_each(|replica| replica.verified = true);

    let mut balancer = Balancer::default();
    balancer.choose_surplus(&group, &view);
    assert_eq!([1, 2, 3, 4].map(|node| balancer.hand_out(NodeId(node)).len()), [0, 0, 1, 0]);
}

#[test]
fn a_repair_takes_the_other_class_instead_of_waiting_but_a_drain_waits() {
    // Plans for a chunk on the nodes 1, 2 and 5, and returns the target. Node 5 is on host 3.
    let target = |class, ssd_free_percent, fifth: NodeFacts, busy: Option<u64>| {
        let mut nodes = with_one_ssd(ssd_free_percent);
        nodes.insert(
            NodeId(5),
            NodeFacts { domains: Domains([0, 0, 3]), class: Some(Hdd), ..fifth },
        );
        if let Some(node) = busy {
            nodes.entry(NodeId(node)).and_modify(|node| node.throttle = Throttle::Paused);
        }

        let groups = [(blob(1, class, &[1, 2, 5]), Duration::ZERO)];
        let plan = plan_for(&groups, &nodes, &mut OrderLeases::default());
        copies(&plan).first().map(|copy| copy.order.target.0)
    };
    let dead = with_health(Health::Dead);
    let draining = NodeFacts { mode: NodeMode::Draining, ..alive() };

    assert_eq!([target(Ssd, 3, dead, None), target(Hdd, 99, dead, None)], [Some(4), Some(3)]);
    assert_eq!(
        [target(Ssd, 50, dead, Some(4)), target(Hdd, 50, dead, Some(3))],
        [Some(3), Some(4)]
    );
    assert_eq!(target(Hdd, 19, dead, Some(3)), None, "the SSD keeps its reserve");
    assert_eq!(
        [target(Ssd, 50, draining, None), target(Ssd, 50, draining, Some(4))],
        [Some(4), None]
    );
}
