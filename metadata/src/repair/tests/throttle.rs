//! Repair gives way to the clients of a host.

use super::*;
use Throttle::{Halved, Off, Paused};
use dfs_core::limit::{ORDER_CHUNKS_MAX, REPAIR_COPIES_PER_NODE_MAX};
use dfs_core::placement::location::Domains;
use dfs_core::settings::ClusterSettings;
use dfs_core::wire::membership::RepairActivity;

const SECOND: Duration = Duration::from_secs(1);

/// A leader's view of three hosts, each with the disks 1 to 3, 4 to 6, or 7 to 9.
struct Leader {
    nodes: KnownNodes,
    leases: OrderLeases,
    settings: ClusterSettings,
    throttle: HostThrottle,
}

impl Leader {
    /// Returns a leader that knows of clients on these disks.
    fn with_clients_on(disks: &[u64]) -> Leader {
        let facts = (0..9).map(|disk| NodeFacts { domains: Domains([0, 0, disk / 3]), ..alive() });
        let mut leader = Leader {
            nodes: nodes(&facts.collect::<Vec<_>>()),
            leases: OrderLeases::default(),
            settings: ClusterSettings { repair_share: 25, ..ClusterSettings::default() },
            throttle: HostThrottle::default(),
        };

        for disk in disks {
            leader.report(*disk, RepairActivity { has_clients: true, ..Default::default() }, HOUR);
        }
        leader.hosts_at(HOUR);
        leader
    }

    fn report(&mut self, disk: u64, activity: RepairActivity, now: Duration) {
        self.throttle.handle_heartbeat(NodeId(disk), &activity, &self.nodes, &self.settings, now);
    }

    fn report_work(&mut self, disk: u64, work_time: Duration, now: Duration) {
        self.report(disk, RepairActivity { work_time, ..Default::default() }, now);
    }

    /// Returns the throttle of each host, which must be the same on all its disks.
    fn hosts_at(&mut self, now: Duration) -> [Throttle; 3] {
        self.throttle.apply(&mut self.nodes, &self.leases, &self.settings, now);
        let hosts = [1, 4, 7].map(|disk| self.nodes[&NodeId(disk)].throttle);
        assert!(self.nodes.values().zip(0..).all(|(node, disk)| node.throttle == hosts[disk / 3]));
        hosts
    }

    /// Plans the repair of 600 small chunks with these replicas.
    fn plan(&mut self, copies: &[CopyFacts]) -> RepairPlan {
        let first_blob = 1000 * (copies[0].node.0 + 10 * copies.len() as u64);
        let groups: Vec<_> = (first_blob..first_blob + 600)
            .map(|blob| group(blob, vec![ChunkFacts { length: 9, ..chunk(blob, 0, copies) }]))
            .collect();
        plan_for(&groups, &self.nodes, &mut self.leases)
    }
}

#[test]
fn a_client_on_one_disk_limits_the_time_of_its_whole_host() {
    let mut leader = Leader::with_clients_on(&[1]);
    assert_eq!(leader.hosts_at(HOUR), [Halved, Off, Off]);

    // Three disks work for the same two seconds. That is a quarter of eight seconds, of which one
    // is the host's credit.
    for disk in [2, 3, 4] {
        leader.report_work(disk, 2 * SECOND, HOUR);
    }
    assert_eq!(leader.hosts_at(HOUR + 4 * SECOND), [Paused, Off, Off]);
    assert_eq!(leader.hosts_at(HOUR + 5 * SECOND), [Halved, Off, Off]);
}

#[test]
fn a_pause_ends_with_the_clients_or_the_setting_and_is_bounded() {
    let paused = || {
        let mut leader = Leader::with_clients_on(&[1]);
        leader.report_work(2, Duration::MAX, HOUR);
        assert_eq!(leader.hosts_at(HOUR)[0], Paused);
        leader
    };
    assert_eq!(paused().hosts_at(HOUR + 15 * SECOND)[0], Halved, "repair never starves");

    let mut leader = paused();
    leader.report(1, RepairActivity::default(), HOUR);
    assert_eq!(leader.hosts_at(HOUR)[0], Off, "the clients have left");

    let mut leader = paused();
    leader.nodes.get_mut(&NodeId(1)).unwrap().health = Health::Dead;
    assert_eq!(leader.hosts_at(HOUR)[0], Off, "a dead disk has no clients");

    let mut leader = paused();
    leader.settings.repair_share = 100;
    assert_eq!(leader.hosts_at(HOUR)[0], Off);
}

#[test]
fn a_host_with_clients_has_few_orders_out() {
    let mut idle = Leader::with_clients_on(&[]);
    assert_eq!(copies(&idle.plan(&[on(1), on(4)])).len(), 600);

    // Each of the two sources takes one order. The target host then has two.
    let mut leader = Leader::with_clients_on(&[1, 4, 7]);
    assert_eq!(copies(&leader.plan(&[on(1), on(4)])).len(), 2 * ORDER_CHUNKS_MAX);
    assert_eq!(leader.hosts_at(HOUR), [Halved, Halved, Paused]);

    let plan = leader.plan(&[on(2), on(5)]);
    assert!(plan.orders.is_empty());
    assert!(reasons(&plan).iter().all(|why| *why == WaitReason::TargetsBusy));
}

#[test]
fn a_paused_host_works_only_on_chunks_with_one_replica() {
    let mut leader = Leader::with_clients_on(&[1, 4, 7]);
    for disk in [2, 5, 8] {
        leader.report_work(disk, 9 * SECOND, HOUR);
    }
    assert_eq!(leader.hosts_at(HOUR), [Paused; 3]);

    let verified_replica = CopyFacts { verified: true, ..on(1) };
    assert!(leader.plan(&[on(1), on(4)]).orders.is_empty());
    assert!(leader.plan(&[verified_replica, on(4), on(7)]).orders.is_empty());
    assert_eq!(copies(&leader.plan(&[on(1)])).len(), REPAIR_COPIES_PER_NODE_MAX);
}
