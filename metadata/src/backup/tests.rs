//! Tests the choice of backup nodes, and how far their backups permit deletions.

use super::*;

/// Storage nodes that are numbered from 1, and their leader's tracker.
#[derive(Default)]
struct Cluster {
    tracker: BackupTracker,
    nodes: BTreeMap<NodeId, BackupCandidate>,
    settings: ClusterSettings,
    now: Duration,
}

impl Cluster {
    /// Puts one node on each listed host. Hosts 0 to 9 are in zone 0, hosts 10 to 19 in zone 1.
    fn on_hosts(hosts: &[u64]) -> Cluster {
        let mut cluster = Cluster::default();
        for (id, host) in (1..).zip(hosts) {
            let domains = Domains([host / 10, host / 10, *host]);
            let node = BackupCandidate { domains, health: Health::Alive, is_draining: false };
            cluster.nodes.insert(NodeId(id), node);
            cluster.report(id, StorageLoad::default(), None);
        }
        cluster
    }

    fn observe(&mut self) {
        self.now += Duration::from_secs(1);
        self.tracker.observe(&self.nodes, &self.settings, self.now);
    }

    fn report(&mut self, id: u64, load: StorageLoad, last_index: Option<u64>) {
        let id = NodeId(id);
        self.tracker.handle_heartbeat(id, self.nodes[&id], load, last_index, self.now);
        self.observe();
    }

    fn back_up(&mut self, id: u64, last_index: u64) {
        let load = StorageLoad { backup_age_ms: Some(0), ..StorageLoad::default() };
        self.report(id, load, Some(last_index));
    }

    fn run_out_of_space(&mut self, id: u64) {
        let load = StorageLoad { lacks_space_for_backup: true, ..StorageLoad::default() };
        self.report(id, load, None);
    }

    fn set_health(&mut self, id: u64, health: Health) {
        self.nodes.get_mut(&NodeId(id)).unwrap().health = health;
        self.observe();
    }

    fn chosen(&self) -> Vec<u64> {
        self.nodes.keys().filter(|id| self.tracker.is_chosen(**id)).map(|id| id.0).collect()
    }

    #[track_caller]
    fn expect_coverage(&self, for_coding: Option<u64>, for_freeing: Option<u64>) {
        assert_eq!(self.tracker.coverage(), BackupCoverage { for_coding, for_freeing });
    }
}

#[test]
fn backups_are_spread_over_hosts_and_zones() {
    assert_eq!(Cluster::on_hosts(&[1, 1, 2, 3, 11, 11]).chosen(), [1, 3, 5]);
}

#[test]
fn an_excluded_node_gets_no_backup_and_delays_no_deletion() {
    let mut cluster = Cluster::on_hosts(&[1, 2]);
    cluster.tracker.exclude(NodeId(2), cluster.now);
    cluster.back_up(1, 100);
    assert_eq!(cluster.chosen(), [1]);
    cluster.expect_coverage(None, Some(100));

    cluster.report(2, StorageLoad::default(), None);
    assert_eq!(cluster.chosen(), [1, 2]);
}

#[test]
fn backups_on_one_host_permit_no_deletion() {
    let mut cluster = Cluster::on_hosts(&[1, 1, 2, 2, 3, 3]);
    cluster.back_up(1, 100);
    cluster.back_up(2, 100);
    cluster.expect_coverage(None, None);

    cluster.back_up(3, 50);
    cluster.back_up(5, 70);
    cluster.expect_coverage(Some(70), Some(70));

    cluster.set_health(5, Health::Dead);
    cluster.expect_coverage(Some(50), Some(50));
    assert_eq!(cluster.chosen(), [1, 3, 6]);
}

#[test]
fn a_single_host_needs_backups_on_two_disks() {
    let mut cluster = Cluster::on_hosts(&[1, 1, 1]);
    cluster.back_up(1, 100);
    cluster.back_up(2, 50);
    cluster.expect_coverage(Some(50), Some(50));
}

#[test]
fn a_larger_write_quorum_needs_backups_on_more_hosts() {
    let mut cluster = Cluster::on_hosts(&[1, 2, 3, 4, 5]);
    cluster.settings.replication = 7;
    for id in 1..=4 {
        cluster.back_up(id, 10 * id);
    }

    assert_eq!(cluster.chosen(), [1, 2, 3, 4]);
    cluster.expect_coverage(Some(10), Some(10));
}

#[test]
fn only_freeing_does_without_hosts_that_are_dead_or_too_full_for_a_backup() {
    let mut cluster = Cluster::on_hosts(&[1, 2, 3, 3]);
    cluster.back_up(1, 100);
    cluster.set_health(2, Health::Dead);

    // The other disk of host 3 may still have space.
    cluster.run_out_of_space(3);
    cluster.expect_coverage(None, None);

    cluster.run_out_of_space(4);
    cluster.expect_coverage(None, Some(100));

    cluster.back_up(4, 110);
    cluster.back_up(1, 120);
    cluster.expect_coverage(Some(110), Some(110));
}

#[test]
fn a_new_leader_waits_for_the_backups_of_nodes_that_have_not_reported() {
    let mut cluster = Cluster { tracker: BackupTracker::default(), ..Cluster::on_hosts(&[1, 2]) };
    let node = cluster.nodes[&NodeId(1)];
    cluster.tracker.handle_heartbeat(NodeId(1), node, StorageLoad::default(), Some(9), cluster.now);
    cluster.expect_coverage(None, None);

    cluster.set_health(2, Health::Unknown);
    cluster.expect_coverage(None, None);
}

#[test]
fn overdue_backups_move_to_other_nodes_and_are_reported_if_that_does_not_help() {
    let mut cluster = Cluster::on_hosts(&[1, 2, 3, 4]);
    let three_intervals = Duration::from_millis(3 * cluster.settings.backup_interval_ms);
    cluster.back_up(1, 100);

    cluster.now += three_intervals;
    cluster.observe();
    assert!(cluster.chosen().contains(&4) && !cluster.tracker.is_overdue());

    cluster.now += three_intervals;
    cluster.observe();
    assert!(cluster.tracker.is_overdue());
}

#[test]
fn holders_keep_their_place_after_an_election_a_restart_and_on_a_full_disk() {
    let mut cluster = Cluster::on_hosts(&[1, 2, 3, 4, 5]);
    cluster.tracker = BackupTracker::default();
    cluster.back_up(1, 5);
    cluster.report(2, StorageLoad::default(), None);
    assert!(!cluster.tracker.should_fetch(NodeId(2), cluster.now), "others may have backups");

    (3..=5).for_each(|id| cluster.back_up(id, 100));
    assert!(cluster.tracker.should_fetch(NodeId(3), cluster.now));

    cluster.now += Duration::from_secs(24 * 3600);
    (3..=5).for_each(|id| cluster.back_up(id, 100));
    cluster.report(3, StorageLoad::default(), None);
    cluster.report(4, StorageLoad { refuses_chunks: true, ..StorageLoad::default() }, Some(100));
    assert_eq!(cluster.chosen(), [3, 4, 5]);
}

#[test]
fn a_backup_counts_only_after_it_was_compared_with_the_log() {
    let mut cluster = Cluster::on_hosts(&[1, 2]);
    cluster.back_up(1, 100);
    cluster.report(2, StorageLoad::default(), Some(100));
    cluster.expect_coverage(None, None);

    cluster.back_up(2, 100);
    cluster.expect_coverage(Some(100), Some(100));
}

#[test]
fn holders_keep_their_place_when_the_interval_is_shortened() {
    let mut cluster = Cluster::on_hosts(&[1, 2, 3, 4, 5, 6]);
    cluster.now += Duration::from_secs(1800);
    for id in 1..=3 {
        let load = StorageLoad { backup_age_ms: Some(1_800_000), ..StorageLoad::default() };
        cluster.report(id, load, Some(100));
    }

    cluster.settings.backup_interval_ms = 60_000;
    cluster.observe();
    assert_eq!(cluster.chosen(), [1, 2, 3]);
}

#[test]
fn a_large_base_may_take_longer_than_the_backup_interval() {
    let mut cluster = Cluster::on_hosts(&[1, 2, 3, 4]);
    cluster.settings.backup_interval_ms = 60_000;
    cluster.report(1, StorageLoad { backup_bytes: 60 << 30, ..StorageLoad::default() }, None);

    cluster.now += Duration::from_secs(3600);
    cluster.observe();
    assert_eq!(cluster.chosen(), [1, 2, 3]);
}

/// The history after a recovery from entry 100 of the first one.
const RECOVERED: History = History(1 << 30);

fn first_history(entry: u64) -> BackupId {
    BackupId { history: 0, entry }
}

fn ancestry() -> Ancestry {
    let mut ancestry = Ancestry::default();
    ancestry.add(first_history(100));
    ancestry
}

impl Cluster {
    fn hold(&mut self, id: u64, backups: &[BackupId]) {
        self.tracker.handle_held_backups(NodeId(id), Some(backups.to_vec()));
    }

    fn obsolete(&self, id: u64, discarded: Option<&Ancestry>) -> Option<BackupId> {
        self.tracker.obsolete_backup(NodeId(id), RECOVERED, discarded, self.now)
    }
}

#[test]
fn a_backup_permits_no_deletion_until_it_was_read_back() {
    let mut cluster = Cluster::on_hosts(&[1, 2, 3]);
    cluster.back_up(1, 100);
    let load =
        StorageLoad { backup_age_ms: Some(0), is_backup_unchecked: true, ..StorageLoad::default() };
    cluster.report(2, load, Some(100));
    cluster.expect_coverage(None, None);

    cluster.back_up(2, 100);
    cluster.expect_coverage(Some(100), Some(100));
}

#[test]
fn a_former_holder_drops_its_backup_only_for_newer_ones_on_two_hosts() {
    let mut cluster = Cluster::on_hosts(&[1, 2, 3, 1]);
    let backup = BackupId::new(RECOVERED, 50);
    cluster.hold(3, &[backup]);
    cluster.hold(4, &[backup, first_history(100)]);
    cluster.back_up(1, 60);
    cluster.back_up(2, 50);
    assert_eq!(cluster.obsolete(4, None), None);

    cluster.back_up(2, 51);
    assert_eq!(cluster.obsolete(4, None), Some(backup));
    assert_eq!(cluster.obsolete(3, None), None, "it is still a holder");

    cluster.hold(4, &[first_history(100)]);
    assert_eq!(cluster.obsolete(4, None), None, "another history's backup needs a discard");
}

#[test]
fn a_discard_drops_only_recovered_backups_and_waits_for_new_ones() {
    let mut cluster = Cluster::on_hosts(&[1, 2, 3]);
    cluster.hold(1, &[first_history(100)]);
    cluster.hold(2, &[first_history(101)]);
    cluster.hold(3, &[first_history(99)]);
    assert_eq!(cluster.obsolete(1, Some(&ancestry())), None);

    cluster.run_out_of_space(3);
    assert_eq!(cluster.obsolete(3, Some(&ancestry())), Some(first_history(99)));

    cluster.back_up(1, 500);
    cluster.back_up(2, 500);
    assert_eq!(cluster.obsolete(1, Some(&ancestry())), Some(first_history(100)));
    assert_eq!(cluster.obsolete(2, Some(&ancestry())), None);
}

#[test]
fn newer_backups_and_silent_nodes_are_the_risks_of_a_discard() {
    let mut cluster = Cluster::on_hosts(&[1, 2, 3, 4]);
    cluster.hold(1, &[BackupId::new(RECOVERED, 900), first_history(100)]);
    cluster.hold(2, &[first_history(101)]);
    cluster.hold(3, &[first_history(101)]);
    cluster.set_health(3, Health::Dead);

    let risks_at = |tracker: &BackupTracker| {
        tracker.discard_risks(cluster.nodes.keys().copied(), RECOVERED, &ancestry(), cluster.now)
    };
    let risks = DiscardRisks {
        backups: [(first_history(101), vec![NodeId(2), NodeId(3)])].into(),
        offline: [NodeId(3), NodeId(4)].into(),
    };
    assert_eq!(risks_at(&cluster.tracker).as_ref(), Some(&risks));
    assert_eq!(risks_at(&BackupTracker::default()), None, "a new leader waits for heartbeats");

    assert!(risks.include(&risks));
    assert!(!DiscardRisks { offline: [NodeId(3)].into(), ..risks.clone() }.include(&risks));
    assert!(!DiscardRisks { backups: HeldBackups::new(), ..risks.clone() }.include(&risks));
}
