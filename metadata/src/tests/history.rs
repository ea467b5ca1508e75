//! Tests how log positions reveal that the metadata was rolled back to an old copy.

use super::*;
use dfs_core::types::position::LogPosition;

fn position(machine: &Machine) -> LogPosition {
    counters(&machine.state).unwrap().history.position
}

/// Reports a log position that storage node 2 has seen. Returns false if the metadata never reached
/// it.
fn confirm(machine: &mut Machine, position: LogPosition) -> Result<bool, Refusal> {
    machine.apply(ConfirmPosition {
        witness: dfs_core::types::id::NodeName::storage(NodeId(2)),
        position,
    })
}

/// Returns a cluster, and a copy of its metadata that lacks the last upload.
fn with_old_copy() -> (Machine, Machine) {
    let mut machine = Machine::with_nodes(3);
    machine.leadership = LeadershipId(1);
    machine.upload("first", 1);

    let copy = machine.clone();
    machine.upload("second", 1);
    (machine, copy)
}

#[test]
fn the_positions_of_all_earlier_leaderships_are_known() {
    let mut machine = Machine::with_nodes(3);
    let mut positions = Vec::new();
    // A late entry of an earlier leadership can follow those of a later one.
    for (number, leadership) in [7, 7, 3, 7, 9].into_iter().enumerate() {
        machine.leadership = LeadershipId(leadership);
        machine.upload(&format!("file-{number}"), 1);
        positions.push(position(&machine));
    }

    // `confirm` returns true if the position is part of this cluster's history.
    for position in positions {
        assert_eq!(confirm(&mut machine, position), Ok(true), "{position:?}");
    }
}

#[test]
fn time_alone_does_not_advance_the_position() {
    let (mut machine, _) = with_old_copy();
    let position_before = position(&machine);

    machine.now += 1000;
    machine.apply(Tick).unwrap();
    machine.apply(ReclaimSpace::default()).unwrap();
    assert_eq!(position(&machine), position_before);
}

/// Metadata that was rolled back is detected even after it has made more changes than it lost.
#[test]
fn an_old_copy_lacks_a_position_however_long_its_log_grows() {
    let (machine, mut copy) = with_old_copy();
    copy.leadership = LeadershipId(2);
    for number in 0..20 {
        copy.upload(&format!("other-{number}"), 1);
    }

    assert!(position(&copy).changes > position(&machine).changes);
    assert_eq!(confirm(&mut copy, position(&machine)), Ok(false));
}

/// Once a rollback of the metadata is detected, all changes are refused until a recovery.
#[test]
fn an_old_copy_changes_nothing_until_it_is_recovered() {
    let (machine, mut copy) = with_old_copy();
    // A storage node reports a log position that the outdated `copy` never reached.
    assert_eq!(confirm(&mut copy, position(&machine)), Ok(false));

    let rows_before = copy.state.pairs.clone();
    copy.now += delete_grace_ms();
    assert_eq!(copy.apply(Tick), Err(Refusal::RecoveryNeeded));
    assert_eq!(copy.delete(1, "first"), Err(Refusal::RecoveryNeeded));
    assert_eq!(copy.state.pairs, rows_before);

    super::recovery::recover(&mut copy, 1_800_000_000);
    copy.upload("third", 1);
}
