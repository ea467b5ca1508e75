use super::*;
use crate::view::json::tests::value;
use dfs_client::sample::address;
use dfs_core::id::{History, NodeId};
use dfs_core::liveness::{HealthCause, HealthChange};
use dfs_core::location::Location;
use dfs_core::repair::{BalanceState, BalanceSummary, WaitReason};
use dfs_core::time::{ClusterTime, WallTime};
use dfs_core::wire::metadata::Event;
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
        (Decision::LeaderElected { leader: node, term: 3 }, "metadata-2 is the leader in term 3"),
        (
            Decision::MetadataNodeAdded { by: by(), member: address(2) },
            "alice has added metadata-2 at 127.0.0.1:7102",
        ),
        (Decision::MetadataNodeRemoved { by: by(), member: node }, "alice has removed metadata-2"),
        (
            Decision::StorageNodeStarted {
                node,
                start: StartKind::Joined,
                address: address(2).address,
                location,
            },
            "storage-2 has joined at 127.0.0.1:7102, in east/a",
        ),
        (death(), "storage-2 is dead: no heartbeat for 30100 ms"),
        (
            Decision::ModeSet { by: by(), node, mode: NodeMode::Draining },
            "alice has set storage-2 to draining",
        ),
        (
            Decision::DiskFailing { node, errors: 3 },
            "storage-2 is draining: its disk had 3 errors within a day",
        ),
        (
            Decision::SettingsChanged { by: by(), changes },
            "alice has set replication=2 dead_after_ms=90 s",
        ),
        (Decision::RepairBegan { replicas: 5, bytes: 2048 }, "missing copies: 5 (2 KiB)"),
        (
            Decision::RepairStuck { reason: WaitReason::NoTarget, chunks: 3 },
            "no other node can take a copy; waiting chunks: 3",
        ),
        (
            Decision::RepairEnded { replicas: 5, took: Duration::from_millis(2500) },
            "no copy is missing any more; 5 made in 2 s",
        ),
        (
            Decision::RebalanceBegan,
            "copies begin to move to emptier nodes or other failure domains",
        ),
        (Decision::RebalanceEnded { balance }, "balanced after 2 moves (2 KiB)"),
        (
            Decision::MetadataRecovered { files: 1, history: History(7 << 24) },
            "the metadata was recovered with 1 file, as history 7; later changes are lost",
        ),
        (
            Decision::UnknownChunksDiscarded { by: by() },
            "alice has given up the chunks of files that recoveries have lost",
        ),
        (
            Decision::SessionEnded {
                session: dfs_client::SessionId(7),
                label: "web:/mnt".to_owned(),
                by: None,
            },
            r#"session 7 of "web:/mnt" has expired, and lost its locks"#,
        ),
    ]
}

#[test]
fn every_type_of_event_has_a_sentence() {
    for (decision, sentence) in decisions() {
        assert_eq!(EventReport::new(0, &event(decision)).text, sentence);
    }

    let line = dfs_client::report::event_line(0, &event(death()));
    assert_eq!(
        line,
        "1970-01-01 00:00:00  health     storage-2 is dead: no heartbeat for 30100 ms"
    );
}

#[test]
fn the_json_has_the_node_and_the_evidence() {
    let json = value(&EventReport::new(0, &event(death())));
    assert!(
        json["node"] == "storage-2" && json["to"] == "dead" && json["silent_ms"] == 30_100,
        "{json}"
    );
}

/// For each type of event, docs/reference/json.md states the same `kind` as the event's report.
#[test]
fn the_manual_names_the_kind_of_every_type() {
    let page = include_str!("../../../../../docs/reference/json.md");
    for (decision, _) in decisions() {
        let report = EventReport::new(0, &event(decision));
        let title = format!("**If `type` is `{}`:**", value(&report)["type"].as_str().unwrap());
        let kind = format!("The kind is `{}`.", report.kind);
        assert!(
            page.lines().any(|line| line.starts_with(&title) && line.ends_with(&kind)),
            "{title} lacks: {kind}"
        );
    }
}
