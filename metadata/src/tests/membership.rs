//! The cluster and its storage nodes.

use super::*;
use dfs_core::limit::REQUEST_KEPT_MS;
use dfs_core::settings::{InvalidSettings, SettingKey};
use dfs_core::wire::metadata::{ChangeSettings, Decision, NodeMode, SetNodeMode};

#[test]
fn a_cluster_is_initialised_once() {
    let mut machine = Machine::with_nodes(1);
    let settings = ClusterSettings { replication: 1, ..ClusterSettings::default() };
    let initialise = |cluster| Initialise {
        level: Default::default(),
        cluster: ClusterId(cluster),
        settings: settings.clone(),
        secret: TokenSecret([2; 32]),
        wrapping_key: None,
    };

    let rows_before = machine.state.pairs.clone();
    // Repeating the command for cluster 1 succeeds but changes nothing. Another id is refused.
    assert_eq!(machine.apply(initialise(1)), Ok(()));
    assert_eq!(machine.apply(initialise(2)), Err(Refusal::WrongCluster));
    assert_eq!(machine.state.pairs, rows_before);
    assert_eq!(
        cluster(&machine.state).unwrap(),
        Some((ClusterId(1).into(), ClusterSettings::default()))
    );

    let invalid_settings = ClusterSettings { replication: 0, ..settings };
    let command = Initialise {
        level: Default::default(),
        cluster: ClusterId(1),
        settings: invalid_settings,
        secret: SECRET,
        wrapping_key: None,
    };
    let key = SettingKey::Replication;
    let violation = InvalidSettings::OutOfBounds { key, value: 0 };
    assert_eq!(
        Machine { user: ADMIN, ..Machine::default() }.apply(command),
        Err(Refusal::Settings(violation))
    );
}

/// Builds a request to change settings, each given as `name=value`.
fn change(request: u128, first_tried_ms: u64, changes: &[&str]) -> Once<ChangeSettings> {
    let changes = changes.iter().map(|text| text.parse().unwrap()).collect();
    request_key(request, first_tried_ms).of(ChangeSettings { changes })
}

fn settings(machine: &Machine) -> ClusterSettings {
    cluster(&machine.state).unwrap().unwrap().1
}

#[test]
fn settings_change_together_or_not_at_all() {
    let mut machine = Machine::with_nodes(4);
    let new_settings = ClusterSettings {
        replication: 4,
        heartbeat_interval_ms: 500,
        ..ClusterSettings::default()
    };
    // `change` takes a request id, the time of its first attempt, and the settings.
    let outcome = machine.apply(change(1, 0, &["heartbeat_interval_ms=500ms", "replication=4"]));
    assert_eq!(outcome, Ok(new_settings.clone()));
    assert_eq!(cluster(&machine.state).unwrap(), Some((ClusterId(1).into(), new_settings.clone())));

    let contradiction = machine.apply(change(2, 0, &["upload_expiry_ms=1h", "dead_after_ms=1s"]));
    assert!(
        matches!(contradiction, Err(Refusal::Settings(InvalidSettings::TooShort { .. }))),
        "{contradiction:?}"
    );
    let too_many_copies = machine.apply(change(3, 0, &["upload_expiry_ms=1h", "replication=5"]));
    assert_eq!(too_many_copies, Err(Refusal::TooManyCopies { asked: 5, nodes: 4 }));
    for malformed_changes in [&[][..], &["replication=3", "replication=4"]] {
        assert_eq!(machine.apply(change(4, 0, malformed_changes)), Err(Refusal::Malformed));
    }

    // The refusals changed nothing. An uninitialised cluster refuses every change.
    assert_eq!(settings(&machine), new_settings);
    assert_eq!(
        Machine::default().apply(change(5, 0, &["replication=1"])),
        Err(Refusal::Unavailable)
    );
}

#[test]
fn a_retried_change_of_settings_does_not_undo_a_later_one() {
    let mut machine = Machine::with_nodes(3);
    let first = change(1, 0, &["dead_after_ms=1min"]);
    let outcome = machine.apply(first.clone());
    machine.apply(change(2, 0, &["dead_after_ms=2min"])).unwrap();

    assert_eq!(machine.apply(first.clone()), outcome, "the answer that was kept");
    assert_eq!(settings(&machine).dead_after_ms, 120_000);

    // Once its stored result has expired, the retry is refused instead of being applied again.
    machine.now += REQUEST_KEPT_MS + 1;
    assert_eq!(machine.apply(first), Err(Refusal::OutcomeUnknown));
    assert_eq!(settings(&machine).dead_after_ms, 120_000);
}

#[test]
fn other_settings_can_change_while_there_are_fewer_nodes_than_copies() {
    let mut machine = Machine::with_nodes(1);
    machine.apply(change(1, 0, &["dead_after_ms=1min"])).unwrap();
    assert_eq!(settings(&machine).replication, 3);
}

#[test]
fn each_start_of_a_node_begins_a_higher_incarnation() {
    let mut machine = Machine::with_nodes(0);
    // The arguments are the ids of the node, its process start and its store.
    assert_eq!(machine.register(7, 100, 1), Ok(Incarnation(1)));
    assert_eq!(machine.register(7, 100, 1), Ok(Incarnation(1)), "the same start again");
    assert_eq!(machine.register(7, 101, 1), Ok(Incarnation(2)));
    assert_eq!(machine.register(7, 102, 2), Ok(Incarnation(3)));
    assert_eq!(machine.register(8, 200, 3), Ok(Incarnation(1)));

    assert_eq!(counters(&machine.state).unwrap().storage_nodes, 2);
    let record = node(&machine.state, NodeId(7)).unwrap().unwrap();
    assert_eq!(
        (record.incarnation, record.store, record.generation),
        (Incarnation(3), StoreId(2), 1)
    );
    assert_eq!(node(&machine.state, NodeId(9)).unwrap(), None);
}

/// Sets a storage node's mode. Calls with the same `request` id count as retries.
fn set_mode(
    machine: &mut Machine,
    request: u128,
    node: u64,
    mode: NodeMode,
) -> Result<(), Refusal> {
    machine.apply(request_key(request, 0).of(SetNodeMode { node: NodeId(node), mode }))
}

/// A node cannot be drained or removed if fewer than three active nodes would remain.
#[test]
fn enough_nodes_stay_for_the_default_number_of_copies() {
    let mut machine = Machine::with_nodes(4);
    // `set_mode` takes a request id, then the node.
    assert_eq!(set_mode(&mut machine, 1, 9, NodeMode::Draining), Err(Refusal::UnknownNode));

    set_mode(&mut machine, 2, 1, NodeMode::Draining).unwrap();
    // Node 1 keeps draining after a restart, so node 2 is still needed.
    machine.register(1, 77, 77).unwrap();
    for mode in [NodeMode::Draining, NodeMode::Removed] {
        assert_eq!(
            set_mode(&mut machine, 3, 2, mode),
            Err(Refusal::NodeNeeded { replication: 3, left: 2 })
        );
    }

    set_mode(&mut machine, 4, 1, NodeMode::Active).unwrap();
    set_mode(&mut machine, 2, 1, NodeMode::Draining).expect("a late retry, which changes nothing");
    set_mode(&mut machine, 5, 2, NodeMode::Draining).unwrap();
}

/// Removing a node invalidates its replicas and its key. It cannot register until it is made active
/// again.
#[test]
fn a_removed_node_has_no_copies_and_no_key_and_its_number_is_barred_until_it_is_activated() {
    let mut machine = Machine::with_nodes(4);
    let blob = machine.upload_blob("a", 1);
    let has_replica = |machine: &Machine| {
        machine.locate(blob)[0].holders.iter().any(|holder| holder.node == NodeId(1))
    };
    let nodes_before = StorageNodes::read(&machine.state).unwrap();
    assert!(has_replica(&machine));

    // Remove node 1. Below, `register` takes the ids of the node, its process start and its store.
    set_mode(&mut machine, 1, 1, NodeMode::Removed).unwrap();
    let nodes_after = StorageNodes::read(&machine.state).unwrap();
    assert_eq!((nodes_after.iter().count(), has_replica(&machine)), (3, false));
    assert_ne!(nodes_after.key(NodeId(1)), nodes_before.key(NodeId(1)));

    assert_eq!(
        machine.register(1, 77, nodes_before.get(NodeId(1)).unwrap().store.0),
        Err(Refusal::NodeRemoved)
    );
    assert_eq!(
        machine.register(1, 77, 77),
        Err(Refusal::NodeRemoved),
        "an empty directory does not help"
    );

    set_mode(&mut machine, 2, 1, NodeMode::Active).unwrap();
    machine.register(1, 77, 77).unwrap();
    assert_eq!(
        (counters(&machine.state).unwrap().storage_nodes, has_replica(&machine)),
        (4, false)
    );
}

#[test]
fn only_the_newest_events_are_kept() {
    let mut machine = Machine::with_nodes(1);
    let event = Event { at: WallTime(0), decision: Decision::RebalanceBegan };
    for _ in 0..=dfs_core::limit::EVENTS_KEPT_MAX / 100 {
        machine.apply(RecordEvents { events: vec![event.clone(); 100] }).unwrap();
    }

    // There were 100 events too many, so events 0 to 99 are gone.
    assert_eq!(events(&machine.state, 0, FormatLevel::NEWEST).unwrap()[0], (100, event));
    assert!(EVENTS.referred(&machine.state, 99).is_err());
    assert_eq!(events(&machine.state, u64::MAX, FormatLevel::NEWEST).unwrap(), []);
}

/// `RecordRequest` marks a request as executed, so its retries are recognised until the record
/// expires.
#[test]
fn a_change_of_the_raft_members_is_executed_once() {
    let mut machine = Machine::with_nodes(3);
    let request = request_key(1, 0);
    assert_eq!(query(was_executed(&machine.state, request)), Ok(false));

    machine.apply(request.of(RecordRequest)).unwrap();
    assert_eq!(query(was_executed(&machine.state, request)), Ok(true));

    machine.now += dfs_core::limit::REQUEST_KEPT_MS + 1;
    machine.apply(Tick).unwrap();
    assert_eq!(query(was_executed(&machine.state, request)), Err(Refusal::OutcomeUnknown));
}
