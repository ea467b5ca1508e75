use super::*;
use crate::sample::{address, storage_node};
use crate::view::json::tests::value;
use dfs_core::model::{
    BalanceState, BalanceSummary, DiskDescription, HealthCause, HealthChange, HostDisk, WaitReason,
};
use dfs_core::placement::location::Location;
use dfs_core::types::id::{History, NodeId};
use dfs_core::types::time::{ClusterTime, WallTime};
use dfs_core::wire::metadata::{Decision, Health, NodeMode, StartKind};

fn event(decision: Decision) -> Event {
    Event { at: WallTime(0), decision }
}

/// Returns the decision that declares storage node 2 dead.
fn death() -> Decision {
    let cause = HealthCause::Silence { silent_ms: 30_100 };
    let change =
        HealthChange { at: ClusterTime(0), from: Health::Suspect, to: Health::Dead, cause };
    Decision::HealthChanged { node: NodeId(2), change }
}

/// Returns a decision of each type with its sentence.
fn decisions() -> Vec<(Decision, &'static str)> {
    let node = NodeId(2);
    let by = || "alice".to_owned();
    let location = Location { zone: "east".to_owned(), rack: String::new(), host: "a".to_owned() };
    let changes = vec!["replication=2".parse().unwrap(), "dead_after_ms=90s".parse().unwrap()];
    let balance = BalanceSummary { state: BalanceState::Balanced, moves: 2, bytes: 2048 };

    vec![
        (
            Decision::LeaderElected { leader: node, term: 3 },
            "metadata-2 became the leader in term 3",
        ),
        (
            Decision::MetadataNodeAdded { by: by(), member: address(2) },
            "alice added metadata-2 at 127.0.0.1:7102",
        ),
        (Decision::MetadataNodeRemoved { by: by(), member: node }, "alice removed metadata-2"),
        (
            Decision::StorageNodeStarted {
                node,
                start: StartKind::Joined,
                address: address(2).address,
                location,
            },
            "storage-2 joined at 127.0.0.1:7102, in east/a",
        ),
        (death(), "storage-2 was marked dead: no heartbeat for 30.1 s"),
        (
            Decision::ModeSet { by: by(), node, mode: NodeMode::Draining },
            "alice set storage-2 to draining",
        ),
        (
            Decision::DiskFailing { node, errors: 3 },
            "storage-2 started draining after 3 disk errors within a day",
        ),
        (
            Decision::SettingsChanged { by: by(), changes },
            "alice set replication=2 dead_after_ms=90 s",
        ),
        (
            Decision::RepairBegan { replicas: 5, bytes: 2048 },
            "repair found 5 missing copies (2 KiB)",
        ),
        (
            Decision::RepairStuck { reason: WaitReason::NoTarget, chunks: 3 },
            "repair stalled on 3 chunks: no other node can take a copy",
        ),
        (
            Decision::RepairEnded { replicas: 5, took: Duration::from_millis(2500) },
            "repair finished after creating 5 copies in 2.5 s",
        ),
        (
            Decision::RebalanceBegan,
            "rebalancing started moving copies to emptier nodes or other failure domains",
        ),
        (Decision::RebalanceEnded { balance }, "rebalancing finished after 2 moves (2 KiB)"),
        (
            Decision::MetadataRecovered { files: 1, history: History(7 << 24) },
            "the metadata was recovered with 1 file, as history 7; later changes were lost",
        ),
        (
            Decision::UnknownChunksDiscarded { by: by() },
            "alice discarded the chunks of files lost in metadata recoveries",
        ),
        (
            Decision::SessionEnded {
                session: dfs_client::SessionId(7),
                label: "web:/mnt".to_owned(),
                by: None,
            },
            r#"session 7 ("web:/mnt") expired and lost its locks"#,
        ),
    ]
}

#[test]
fn every_type_of_event_has_a_sentence() {
    for (decision, sentence) in decisions() {
        assert_eq!(EventReport::new(0, &event(decision), &DiskLabels::default()).text, sentence);
    }

    let line = dfs_client::report::event_line(0, &event(death()), &DiskLabels::default());
    assert_eq!(
        line,
        "1970-01-01 00:00:00  health     storage-2 was marked dead: no heartbeat for 30.1 s"
    );
}

/// Returns the disk `/mnt/new` of the host `h4`.
fn new_disk() -> HostDisk {
    let directory = "/mnt/new".to_owned();
    let disk = DiskDescription { directory, device: String::new(), fault: None };
    HostDisk { host: "h4".to_owned(), disk }
}

#[test]
fn events_name_a_disk_unless_it_was_removed_or_replaced_later() {
    let mut node = storage_node(2);
    node.disk = Some(new_disk());

    let replacement = Decision::StorageNodeStarted {
        node: NodeId(2),
        start: StartKind::NewStore,
        address: node.address.address,
        location: node.location.clone(),
    };
    let removal =
        Decision::ModeSet { by: "alice".to_owned(), node: NodeId(3), mode: NodeMode::Removed };
    let events: Vec<_> = (0..).zip([death(), replacement, death(), removal].map(event)).collect();
    let labels = DiskLabels::new([&node], &events);

    let prefixes = [
        "storage-2 was marked dead",
        "h4:/mnt/new (storage-2) started",
        "h4:/mnt/new was marked dead",
        "alice set storage-3 to",
    ];
    for ((number, event), prefix) in events.iter().zip(prefixes) {
        let report = EventReport::new(*number, event, &labels);
        assert!(report.text.starts_with(prefix), "{}", report.text);
        assert!(report.node.unwrap().starts_with("storage-"), "JSON keeps the node name");
    }
}

#[test]
fn the_nodes_are_listed_again_only_for_an_unknown_or_restarted_node() {
    let mut node = storage_node(2);
    node.disk = Some(new_disk());
    let known_nodes = [node];

    assert!(has_unknown_disk(&death(), &[]));
    for (decision, sentence) in decisions() {
        let is_start = matches!(decision, Decision::StorageNodeStarted { .. });
        assert_eq!(has_unknown_disk(&decision, &known_nodes), is_start, "{sentence}");
    }
}

#[test]
fn the_json_has_the_node_and_the_evidence() {
    let json = value(&EventReport::new(0, &event(death()), &DiskLabels::default()));
    assert!(
        json["node"] == "storage-2" && json["to"] == "dead" && json["silent_ms"] == 30_100,
        "{json}"
    );
}
