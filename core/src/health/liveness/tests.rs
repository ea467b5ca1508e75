use super::*;
use crate::wire::membership::PeerTimes;

const START: Duration = Duration::from_secs(1000);
const NODE: NodeId = NodeId(1);

/// Returns the time `count` seconds after the leader's election.
fn seconds(count: u64) -> Duration {
    START + Duration::from_secs(count)
}

fn tracker() -> HealthTracker {
    HealthTracker::new(ClusterSettings::default(), START)
}

fn load(available_bytes: u64) -> StorageLoad {
    StorageLoad { available_bytes, ..StorageLoad::default() }
}

/// Records a heartbeat at second `at`.
///
/// The heartbeat's free space is set to `incarnation`, so tests can see which heartbeat was
/// accepted.
fn heartbeat(tracker: &mut HealthTracker, node: u64, incarnation: u64, at: u64) {
    tracker.record_heartbeat(
        NodeId(node),
        Incarnation(incarnation),
        load(incarnation),
        Presence::Staying,
        seconds(at),
    );
}

/// Returns the health of [`NODE`] at each of these seconds.
fn health<const N: usize>(tracker: &HealthTracker, at: [u64; N]) -> [Health; N] {
    at.map(|at| tracker.health(NODE, seconds(at)))
}

fn silent_seconds(tracker: &HealthTracker, at: u64) -> Option<u64> {
    tracker.status(NODE, seconds(at)).silent.map(|silent| silent.as_secs())
}

#[test]
fn a_silent_node_becomes_suspect_and_then_dead() {
    let mut tracker = tracker();
    // Node 1 sends its last heartbeat at second 5. It is suspect 10 s later, and dead after 30 s.
    heartbeat(&mut tracker, 1, 1, 5);

    let expected = [Health::Alive, Health::Alive, Health::Suspect, Health::Suspect, Health::Dead];
    assert_eq!(health(&tracker, [5, 14, 15, 34, 35]), expected);
    assert_eq!(silent_seconds(&tracker, 35), Some(30));
}

#[test]
fn a_pause_of_the_leader_is_not_counted_as_silence() {
    let mut tracker = tracker();
    // Node 1 sends a heartbeat each second. `advance` returns the length of a leader pause, if any.
    for at in 1..=40 {
        heartbeat(&mut tracker, 1, 1, at);
        assert_eq!(tracker.advance(seconds(at)), None);
    }

    assert_eq!(tracker.advance(seconds(45)), None, "a little late");
    assert_eq!(silent_seconds(&tracker, 45), Some(5));

    // The leader pauses for an hour.
    let pause_end = 45 + 3600;
    assert_eq!(tracker.advance(seconds(pause_end)), Some(Duration::from_secs(3600)));
    assert_eq!(
        tracker.update([NODE, NodeId(2)], seconds(pause_end), ClusterTime(1))[0].1.to,
        Health::Alive
    );
    assert_eq!(silent_seconds(&tracker, pause_end), Some(5));
    assert!(tracker.has_listened(seconds(pause_end)), "as before");

    // Silence after the pause counts again.
    for at in pause_end + 1..pause_end + 25 {
        assert_eq!(tracker.advance(seconds(at)), None);
    }
    let expected = [Health::Alive, Health::Suspect, Health::Suspect, Health::Dead];
    assert_eq!(health(&tracker, [4, 5, 24, 25].map(|at| pause_end + at)), expected);
}

/// With short failure timeouts, even a 3 s pause of the leader does not count as a node's silence.
#[test]
fn where_windows_are_short_a_short_pause_of_the_leader_is_not_counted_either() {
    let short = ClusterSettings {
        suspect_after_ms: 500,
        dead_after_ms: 1_000,
        ..ClusterSettings::default()
    };
    let mut tracker = HealthTracker::new(short, START);
    heartbeat(&mut tracker, 1, 1, 1);

    // `advance` returns the length of the pause, if it detects one.
    assert_eq!(
        tracker.advance(seconds(2)),
        None,
        "no longer than the usual interval between calls"
    );
    assert_eq!(tracker.advance(seconds(5)), Some(Duration::from_secs(3)));
    assert_eq!(silent_seconds(&tracker, 5), Some(1));
}

/// A new leader waits 30 s before it declares nodes dead, and a 40 s pause does not count towards
/// that.
#[test]
fn a_leader_does_not_listen_while_it_is_paused() {
    let mut tracker = tracker();
    assert_eq!(tracker.advance(seconds(40)), Some(Duration::from_secs(40)));
    assert!(!tracker.has_listened(seconds(69)));
    assert_eq!(health(&tracker, [49]), [Health::Unknown]);
    assert!(tracker.has_listened(seconds(70)));
}

#[test]
fn a_new_leader_counts_silence_from_its_election() {
    let tracker = tracker();
    let expected =
        [Health::Unknown, Health::Unknown, Health::Suspect, Health::Suspect, Health::Dead];
    assert_eq!(health(&tracker, [0, 9, 10, 29, 30]), expected);
    assert_eq!((silent_seconds(&tracker, 30), tracker.load(NODE)), (None, None));
}

#[test]
fn a_heartbeat_revives_a_dead_node() {
    let mut tracker = tracker();
    heartbeat(&mut tracker, 1, 1, 0);
    assert_eq!(health(&tracker, [60]), [Health::Dead]);

    // Node 1 returns at second 60, as incarnation 2.
    heartbeat(&mut tracker, 1, 2, 60);
    assert_eq!((health(&tracker, [60]), tracker.load(NODE)), ([Health::Alive], Some(load(2))));
}

#[test]
fn a_heartbeat_of_an_older_incarnation_does_not_count() {
    let mut tracker = tracker();
    // Node 1 reports as incarnation 2 at second 0, then as incarnation 1 at second 20.
    heartbeat(&mut tracker, 1, 2, 0);
    heartbeat(&mut tracker, 1, 1, 20);
    assert_eq!((health(&tracker, [20]), tracker.load(NODE)), ([Health::Suspect], Some(load(2))));

    heartbeat(&mut tracker, 1, 3, 20);
    assert_eq!((health(&tracker, [20]), tracker.load(NODE)), ([Health::Alive], Some(load(3))));
}

#[test]
fn heartbeats_out_of_order_do_not_turn_time_back() {
    let mut tracker = tracker();
    // Node 1's heartbeat from second 8 is recorded before the one from second 2.
    heartbeat(&mut tracker, 1, 1, 8);
    heartbeat(&mut tracker, 1, 1, 2);
    assert_eq!(silent_seconds(&tracker, 9), Some(1));
}

/// New chunks go to live nodes with free space. A node that has sent no heartbeat yet (node 3) also
/// qualifies, but only in the first 10 s after an election.
#[test]
fn live_nodes_are_candidates_and_unknown_ones_only_under_a_new_leader() {
    let mut tracker = tracker();
    let busy = StorageLoad { writes: 4, ..load(7) };
    let full = StorageLoad { refuses_chunks: true, ..load(7) };
    tracker.record_heartbeat(NodeId(1), Incarnation(1), busy, Presence::Staying, seconds(3));
    tracker.record_heartbeat(NodeId(2), Incarnation(1), full, Presence::Staying, seconds(3));

    let registered = || (1..=3).map(|node| (NodeId(node), Domains::default(), None));
    let alive = PlacementCandidate {
        class: None,
        chunk_bytes: 0,
        domains: Default::default(),
        node: NodeId(1),
        available_bytes: 7,
        writes: 4,
        fresh: true,
        slow: false,
    };
    let unknown = PlacementCandidate {
        class: None,
        chunk_bytes: 0,
        domains: Default::default(),
        node: NodeId(3),
        available_bytes: 0,
        writes: 0,
        fresh: false,
        slow: false,
    };

    assert_eq!(tracker.candidates(registered(), seconds(5)), [alive, unknown]);
    assert_eq!(tracker.candidates(registered(), seconds(11)), [alive]);
    // By now node 1 has been silent for more than 10 s, and is suspect.
    assert_eq!(tracker.candidates(registered(), seconds(14)), []);
}

#[test]
fn a_candidate_that_several_nodes_report_as_slow_is_slow_unless_it_is_leaving() {
    let mut tracker = tracker();
    for node in 1..=3 {
        heartbeat(&mut tracker, node, 1, 3);
    }
    let times = PeerTimes { copy_ms: 300, round_trip_ms: 1 };
    // Returns whether nodes 1 and 3 count as slow.
    let slow = |tracker: &HealthTracker| -> Vec<bool> {
        tracker
            .candidates(
                [NodeId(1), NodeId(3)].map(|node| (node, Domains::default(), None)),
                seconds(4),
            )
            .iter()
            .map(|candidate| candidate.slow)
            .collect()
    };

    // Node 3 counts as slow only after the second node has reported it.
    for reporter in [1, 2] {
        assert_eq!(slow(&tracker), [false, false]);
        let report = vec![SlowPeer { node: NodeId(3), times, usual: times }];
        tracker.record_slow_peers(NodeId(reporter), report, seconds(4));
    }
    assert_eq!(slow(&tracker), [false, true]);
    assert!(tracker.status(NodeId(3), seconds(4)).slow);

    // Node 3 announces that it is leaving.
    tracker.record_heartbeat(NodeId(3), Incarnation(1), load(1), Presence::Leaving, seconds(4));
    assert!(!tracker.status(NodeId(3), seconds(4)).slow);
}

#[test]
fn every_change_of_health_is_recorded_with_its_cause() {
    let mut tracker = tracker();
    let time = |at: u64| ClusterTime(at * 1000);
    let update =
        |tracker: &mut HealthTracker, at: u64| tracker.update([NODE], seconds(at), time(at));
    assert_eq!(update(&mut tracker, 1), [], "nothing is known yet");

    // Node 1 sends a heartbeat as incarnation 3 at second 2, and then falls silent.
    heartbeat(&mut tracker, 1, 3, 2);
    let change = |at, from, to, cause| HealthChange { at: time(at), from, to, cause };
    let by_heartbeat = HealthCause::Heartbeat { incarnation: Incarnation(3) };
    let silence = |silent_ms| HealthCause::Silence { silent_ms };
    let alive = change(2, Health::Unknown, Health::Alive, by_heartbeat);
    assert_eq!(update(&mut tracker, 2), [(NODE, alive)]);
    assert_eq!(update(&mut tracker, 11), []);

    let suspect = change(12, Health::Alive, Health::Suspect, silence(10_000));
    assert_eq!(update(&mut tracker, 12), [(NODE, suspect)]);

    let dead = change(33, Health::Suspect, Health::Dead, silence(31_000));
    assert_eq!(update(&mut tracker, 33), [(NODE, dead)]);

    heartbeat(&mut tracker, 1, 3, 40);
    let revived = change(40, Health::Dead, Health::Alive, by_heartbeat);
    assert_eq!(update(&mut tracker, 40), [(NODE, revived)]);

    assert_eq!(tracker.status(NODE, seconds(40)).history, [alive, suspect, dead, revived]);
    assert_eq!(tracker.status(NodeId(9), seconds(40)).history, []);
}

#[test]
fn the_history_of_a_node_is_bounded() {
    let mut tracker = tracker();
    // Each 20 s round adds two changes: a heartbeat makes the node alive, and 15 s of silence make
    // it suspect.
    for round in 0..40 {
        heartbeat(&mut tracker, 1, 1, round * 20);
        tracker.update([NODE], seconds(round * 20), ClusterTime(round));
        tracker.update([NODE], seconds(round * 20 + 15), ClusterTime(round));
    }

    let history = tracker.status(NODE, seconds(800)).history;
    assert_eq!(history.len(), HEALTH_HISTORY_MAX);
    assert_eq!(
        history.last().map(|last| (last.at, last.to)),
        Some((ClusterTime(39), Health::Suspect))
    );
}

#[test]
fn a_leaving_node_gets_no_work_and_is_dead_only_after_the_window() {
    let mut tracker = tracker();
    // Node 1 runs as incarnation 2 at second 40. It counts as dead after 30 s of silence.
    heartbeat(&mut tracker, 1, 2, 40);

    // The next two heartbeats announce that the node is leaving.
    tracker.record_heartbeat(NODE, Incarnation(1), load(1), Presence::Leaving, seconds(40));
    assert_eq!(health(&tracker, [40]), [Health::Alive], "an earlier incarnation does not count");

    tracker.record_heartbeat(NODE, Incarnation(2), load(1), Presence::Leaving, seconds(40));
    assert_eq!(
        tracker.candidates([NODE].map(|node| (node, Domains::default(), None)), seconds(40)),
        []
    );
    assert_eq!(health(&tracker, [40, 69, 70]), [Health::Suspect, Health::Suspect, Health::Dead]);

    let changes = tracker.update([NODE], seconds(41), ClusterTime(1));
    assert_eq!(changes[0].1.cause, HealthCause::Leaving);

    // The node restarts as incarnation 3 at second 71.
    heartbeat(&mut tracker, 1, 3, 71);
    assert_eq!(health(&tracker, [71]), [Health::Alive]);
}

#[test]
fn no_node_is_dead_before_a_leader_has_listened_for_the_whole_window() {
    let tracker = tracker();
    assert!(!tracker.has_listened(seconds(29)));
    assert!(tracker.has_listened(seconds(30)));
}

/// Shorter failure timeouts take effect only after 10 s, when all live nodes have learned the new
/// heartbeat interval.
#[test]
fn shorter_windows_count_once_every_live_node_must_know_its_new_interval() {
    let mut tracker = tracker();
    let shorter = ClusterSettings {
        suspect_after_ms: 6_000,
        dead_after_ms: 9_000,
        ..ClusterSettings::default()
    };
    tracker.change_settings(shorter, START);

    // The node never sends a heartbeat. Until second 10, the default timeout of 10 s applies.
    for at in 1..10 {
        assert_eq!(tracker.advance(seconds(at)), None);
    }
    assert_eq!(
        health(&tracker, [5, 6, 9, 10]),
        [Health::Unknown, Health::Unknown, Health::Unknown, Health::Suspect]
    );

    // From now on, the same silence is judged by the new timeouts of 6 s and 9 s.
    tracker.advance(seconds(10));
    assert_eq!(health(&tracker, [5, 6, 9]), [Health::Unknown, Health::Suspect, Health::Dead]);
}
