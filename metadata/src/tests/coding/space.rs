//! Erasure coding on disks that are full or nearly full.

use super::*;
use crate::repair::NodeFacts;
use crate::repair::disk_errors::DiskErrors;

/// Makes a disk full, with working space for this many chunks.
fn set_full(facts: &mut NodeFacts, working_chunks: u32) {
    facts.available_bytes = 0;
    facts.takes_chunks = false;
    facts.working_bytes = (working_chunks * CHUNK).into();
}

/// Makes a disk of 100 GiB this full.
fn set_percent(facts: &mut NodeFacts, percent: u64) {
    facts.chunk_bytes = percent << 30;
    facts.available_bytes = (100 - percent) << 30;
}

#[test]
fn a_full_cluster_converts_as_much_at_once_as_its_working_space_holds() {
    let mut leader = Leader::on(on_hosts(&THREE_HOSTS));
    leader.fill = |_, facts| set_full(facts, 5);
    leader.makes_backups = false;
    leader.run();
    assert_eq!(leader.stages(), [Some(CodingStage::Building), None]);

    leader.makes_backups = true;
    leader.run();
    assert_eq!(leader.stages(), [Some(CodingStage::Coded); 2]);
    assert_eq!(leader.replica_count(), 30);
}

#[test]
fn a_disk_that_holds_a_group_needs_no_space_for_its_conversion() {
    let mut leader = Leader::on(on_hosts(&THREE_HOSTS));
    leader.fill = |node, facts| set_full(facts, if node.0 == 1 { 0 } else { 5 });
    leader.run();
    assert_eq!(leader.stages(), [Some(CodingStage::Coded); 2]);
}

#[test]
fn a_group_that_does_not_fit_is_reported_and_holds_no_other_back() {
    let mut leader = Leader::on(on_hosts(&THREE_HOSTS));
    leader.fill = |_, facts| set_full(facts, 2);
    leader.run();
    assert_eq!(leader.stages(), [None, Some(CodingStage::Coded)]);
    assert_eq!(leader.converter.problems(), [Problem::CodingHeldBack(CodingObstacle::Space)]);
}

#[test]
fn a_conversion_that_has_lost_its_space_is_abandoned() {
    let mut leader = Leader::on(on_hosts(&THREE_HOSTS));
    leader.round();
    assert_eq!(leader.stages(), [Some(CodingStage::Building); 2]);

    leader.fill = |node, facts| set_full(facts, if node.0 == 3 { 0 } else { 5 });
    leader.run();
    assert_eq!((leader.stages(), leader.replica_count()), (vec![None; 2], 60));
}

#[test]
fn temporary_shards_leave_space_for_uploads() {
    let mut leader = Leader::coded(&THREE_HOSTS);
    leader.dead = vec![5, 6];
    leader.fill = |_, facts| set_percent(facts, 75);
    leader.run();
    assert_eq!(leader.replica_count(), 20);

    leader.fill = |_, facts| set_percent(facts, 70);
    leader.run();
    assert_eq!(leader.replica_count(), 30);
}

#[test]
fn short_stripes_leave_space_for_uploads_too() {
    // The last stripe has two data shards, so its four shards would fit on two hosts.
    let mut coded = Leader::with_chunks(on_hosts(&THREE_HOSTS), 18);
    coded.run();
    assert_eq!(coded.replica_count(), 28);

    for dead_host in [[1, 2], [3, 4], [5, 6]] {
        let mut leader = coded.clone();
        leader.dead = dead_host.into();
        leader.fill = |_, facts| set_percent(facts, 75);
        let remaining_replicas = leader.replica_count();
        leader.run();
        assert_eq!(leader.replica_count(), remaining_replicas);

        leader.fill = |_, facts| set_percent(facts, 70);
        leader.run();
        assert!(leader.replica_count() > remaining_replicas);
    }
}

#[test]
fn a_failing_disk_is_not_drained_if_stripes_need_it() {
    // Returns `None` without a drain, and otherwise whether stripes fit on the other disks.
    let drain = |hosts: &[&str], setting: &str| {
        let mut leader = Leader::on(on_hosts(hosts));
        leader.set(setting);
        let (_, settings) = cluster(&leader.machine.state).unwrap().unwrap();

        let mut errors = DiskErrors::default();
        errors.record(NodeId(1), 0, Duration::ZERO);
        errors.record(NodeId(1), 1000, Duration::ZERO);
        errors.node_to_drain(&leader.nodes(), &settings).map(|disk| disk.do_stripes_fit)
    };

    assert_eq!(drain(&THREE_HOSTS, "erasure=1"), None);
    assert_eq!(drain(&THREE_HOSTS, "erasure=0"), Some(false));
    assert_eq!(drain(&["a", "a", "b", "b", "c", "c", "c"], "erasure=1"), None);
    assert_eq!(drain(&["a", "a", "b", "b", "c", "c", "a"], "erasure=1"), Some(true));
}

#[test]
fn nearly_full_disks_convert_as_much_at_once_as_full_ones() {
    let mut leader = Leader::on(on_hosts(&THREE_HOSTS));
    leader.fill = |_, facts| {
        facts.available_bytes = CHUNK.into();
        facts.working_bytes = 512 << 20;
    };
    leader.round();
    assert_eq!(leader.stages(), [Some(CodingStage::Building); 2]);
}
