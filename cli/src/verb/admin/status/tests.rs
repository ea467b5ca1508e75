use super::*;
use crate::sample::summary;
use crate::verb::command_line::CommandLine;
use crate::view::json::tests::value;
use clap::Parser;
use dfs_client::diagnosis::Verdict;
use dfs_core::model::WaitReason;
use dfs_core::model::refusal::Refusal;
use dfs_core::placement::quorum::Topology;
use dfs_core::types::id::{NodeId, NodeName};
use dfs_core::types::time::WallTime;
use dfs_core::wire::metadata::{LackingChunks, MemberFault, RepairSummary};
use dfs_core::wire::problem::Problem;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Returns a repair summary with 12 under-replicated chunks and one unavailable chunk.
fn under_replicated() -> RepairSummary {
    RepairSummary {
        listened: true,
        swept: Some(Duration::from_secs(5)),
        chunks_below: 12,
        chunks_unavailable: 1,
        files_below: 5,
        files_unavailable: 1,
        copies_missing: 13,
        bytes_missing: 13 << 20,
        copies_under_way: 4,
        eta: Some(Duration::from_secs(90)),
        held_back: BTreeMap::from([(WaitReason::NoTarget, 3)]),
        ..RepairSummary::default()
    }
}

/// `status` shows missing figures as "unknown", and lists the unhealthy nodes of the sample
/// cluster.
#[test]
fn what_the_leader_does_not_know_is_not_called_healthy() {
    let summary = summary();
    let no_storage = ClusterSummary {
        storage_alive: 0,
        capacity_bytes: 0,
        available_bytes: 0,
        ..summary.clone()
    };
    let outage_screen = screen(&no_storage, 30_000);
    assert!(
        outage_screen.contains("space      unknown: no storage node is alive\n"),
        "{outage_screen}"
    );
    let repair =
        "repair     unknown: the new leader is waiting for storage nodes to report (up to 30 s)\n";
    assert!(outage_screen.contains(repair), "{outage_screen}");

    let screen = screen(&summary, 30_000);
    for lines in [
        "leader     metadata-2 at 127.0.0.1:7002 (term 3, log index 4)\n",
        "metadata   2 of 3 responding\n           metadata-3 has not responded for 9.0 s\n",
        "           metadata-1 has diverged from the other metadata nodes\n",
        "storage    1 of 4 alive, 1 suspect, 1 dead, 1 unknown\n",
        "           storage-2 is dead; last heartbeat 40.1 s ago\n",
        "           storage-4 is alive; read-only because its disk is full or failed; slow, so it \
         gets less work\n",
        "           and 7 more: see `dfs-cli nodes`\n",
        "space      1 MiB free of 3 MiB for files; disks: 1 GiB free of 2 GiB\n",
        "limited by storage-2; 512 MiB on other nodes cannot be used for 3 copies\n",
        "deleted    3 MiB can be restored for up to 24 h; 1 MiB to be freed by the storage nodes\n",
        "copies     replication 3; 17 copies pending\n",
        "backups    latest 12 min ago; 3 storage nodes have a recent one\n",
    ] {
        assert!(screen.contains(lines), "{lines} is not in\n{screen}");
    }

    let json = value(&StatusReport::new(&summary, &Diagnosis::of(&summary), None));
    let dead_node = &json["storage"]["unhealthy"][0];
    assert_eq!((&dead_node["state"], &dead_node["state_for_ms"]), (&"dead".into(), &10_000.into()));
    assert_eq!(
        (&dead_node["cause"], &dead_node["last_contact_ms"]),
        (&"no heartbeat for 30.1 s".into(), &40_100.into())
    );
    assert!(json["leader"]["name"] == "metadata-2" && json["repair"].is_null(), "{json}");
}

/// Returns the diagnosis of a cluster whose nodes are all healthy.
fn diagnosis(repair: RepairSummary, problems: Vec<Problem>) -> Diagnosis {
    let metadata_troubled = Vec::new();
    let storage_troubled = Vec::new();
    Diagnosis::of(
        &ClusterSummary { metadata_troubled, storage_troubled, repair, problems, ..summary() }
            .diagnosed(Topology::Domains([1, 1, 3])),
    )
}

/// Returns a repair summary with these counts of chunks that have 0, 1 and 2 of 3 replicas.
fn lacking(no_replica: u64, one_replica: u64, two_replicas: u64) -> RepairSummary {
    let lacking = LackingChunks([no_replica, one_replica, two_replicas, 0, 0, 0, 0, 0]);
    RepairSummary {
        chunks_below: lacking.total(),
        chunks_unavailable: no_replica,
        lacking,
        ..under_replicated()
    }
}

#[test]
fn the_worst_problem_decides_the_verdict() {
    let verdict = |repair, problems| diagnosis(repair, problems).verdict;

    // `lacking` takes the numbers of chunks that have zero, one and two of their three replicas.
    assert_eq!(verdict(lacking(0, 0, 0), vec![Problem::FewHosts(1)]), Verdict::Healthy);
    assert_eq!(verdict(RepairSummary::default(), vec![]), Verdict::Degraded, "nothing was checked");
    assert_eq!(verdict(lacking(0, 0, 5), vec![]), Verdict::Degraded);
    assert_eq!(verdict(lacking(0, 1, 5), vec![]), Verdict::DataAtRisk);
    assert_eq!(verdict(lacking(1, 0, 0), vec![]), Verdict::DataAtRisk);
    assert_eq!(
        verdict(lacking(1, 0, 0), vec![Problem::UploadsRefused(Refusal::Unavailable)]),
        Verdict::Unavailable
    );
}

#[test]
fn the_verdict_comes_first_and_each_problem_says_what_to_do() {
    // One chunk has no replica, and eleven have two of three.
    let screen = verdict::screen(&diagnosis(lacking(1, 0, 11), vec![]), &[]);

    let expected = [
        "data at risk: 2 problems",
        "critical 1 chunk cannot be read",
        "what to do: start any storage node that is down, and keep all disks; list the files:",
        "dfs-cli fsck --unavailable",
        "warning 11 chunks have too few copies",
        "what to do: no other node can take a copy: start the storage nodes that are down, or add \
         one; list the files:",
        "dfs-cli fsck",
    ];
    assert_eq!(
        console::strip_ansi_codes(&screen).split_whitespace().collect::<Vec<_>>().join(" "),
        expected.join(" ")
    );
}

#[test]
fn a_certificate_is_a_problem_in_its_last_month() {
    let day = |number: u64| WallTime(number * 24 * 3_600_000);
    // Today is day 100. The arguments are the days on which the two certificates expire.
    let kinds = |authority_expiry, node_expiry| {
        let nodes = [
            (NodeName::storage(NodeId(1)), day(400)),
            (NodeName::storage(NodeId(2)), day(node_expiry)),
        ];
        let diagnosis =
            Diagnosis::with_certificates(&summary(), day(authority_expiry), nodes, day(100));
        (
            diagnosis.verdict,
            diagnosis
                .problems
                .iter()
                .map(|problem| problem.cause.kind().name())
                .collect::<Vec<_>>(),
        )
    };

    assert_eq!(kinds(130, 130), (Verdict::Healthy, vec![]));
    assert_eq!(kinds(130, 129), (Verdict::Degraded, vec!["certificate_expires"]));
    assert_eq!(kinds(99, 130), (Verdict::Degraded, vec!["authority_expires"]));
}

/// Every command that `status` suggests for a problem is accepted by the command-line parser.
#[test]
fn every_command_to_copy_is_valid() {
    let node = NodeId(1);
    let problems = vec![
        Problem::HistoryRefused(1),
        Problem::StorageDisksHang(vec![node]),
        Problem::MetadataNodeFaulty(node, MemberFault::HasLostEntries),
        Problem::UploadsRefused(Refusal::Unavailable),
        Problem::WriteDomainsLowered(1),
        Problem::MajorityOnOneHost("oak".to_owned()),
        Problem::NoRecentBackup,
        Problem::JournalsWaiting(vec![dfs_core::wire::journal::WaitingJournal {
            journal: dfs_core::types::id::BlobNumber(8192),
            file: dfs_core::types::id::InodeId(7),
            nodes: vec![node],
        }]),
        Problem::StorageDisksFull(vec![node]),
        Problem::SessionsNearlyFull(1),
        Problem::AccessSecretLost,
        Problem::RecoveryUnconfirmed(dfs_core::model::WithdrawalKind::Rights),
        Problem::RecoveryUnconfirmed(dfs_core::model::WithdrawalKind::Locks),
        Problem::SingleCopies,
        Problem::MetadataDisksLow(vec![NodeId(1)]),
        Problem::QuotasNearlyFull(1),
        Problem::TrashAtRisk,
        Problem::TrashFreedEarly,
        Problem::SnapshotsLate(1),
        Problem::ClocksDisagree(NodeId(1), std::time::Duration::from_secs(60)),
        Problem::ClientClockDiffers(std::time::Duration::from_secs(600)),
        Problem::CodingHeldBack(dfs_core::placement::erasure::CodingObstacle::Space),
        Problem::ParityDisputed(vec![node]),
        Problem::MirrorFaulty(
            dfs_client::InodeId(2),
            dfs_core::wire::problem::MirrorFault::Unconfirmed,
        ),
        Problem::MirrorFaulty(
            dfs_client::InodeId(2),
            dfs_core::wire::problem::MirrorFault::Differs,
        ),
        Problem::MirrorFaulty(dfs_client::InodeId(2), dfs_core::wire::problem::MirrorFault::Late),
        Problem::GatewayOverloaded("1".to_owned(), dfs_core::wire::problem::GatewayLimit::Memory),
        Problem::WastefulFiles(1, Vec::new()),
        Problem::NoSpaceForRepair(
            dfs_core::placement::location::DomainKind::Host,
            dfs_core::types::unit::ByteCount(1),
        ),
        Problem::StorageNodesSlow(vec![node]),
        Problem::UpgradeNotFinalized(Default::default()),
    ];

    let mut summary =
        ClusterSummary { problems, repair: lacking(1, 1, 1), unknown_bytes: 1, ..summary() };
    summary.storage_troubled.truncate(1);
    let certificates = [(NodeName::storage(node), WallTime(0))];
    let diagnosis = Diagnosis::with_certificates(
        &summary.diagnosed(Topology::Domains([1, 1, 3])),
        WallTime(0),
        certificates,
        WallTime(0),
    );

    let commands: BTreeSet<String> = diagnosis
        .problems
        .into_iter()
        .filter_map(|problem| Some(problem.command?.to_string()))
        .collect();
    assert_eq!(commands.len(), 28, "{commands:?}");
    for command in commands {
        // clap also returns `--help` as an error, but prints only real errors to stderr.
        let error = CommandLine::try_parse_from(command.split(' ')).err();
        assert!(error.as_ref().is_none_or(|error| !error.use_stderr()), "{command}: {error:?}");
    }
}

/// Outdated metadata is listed first, and suppresses the problems of nodes and replicas.
#[test]
fn old_metadata_comes_before_notices_and_hides_its_consequences() {
    let problems =
        vec![Problem::FewHosts(1), Problem::MetadataOutdated("storage-1".parse().unwrap())];
    let sorted_problems = ClusterSummary { problems, repair: under_replicated(), ..summary() }
        .diagnosed(Topology::Domains([1, 1, 3]))
        .problems;
    assert_eq!(
        sorted_problems.iter().map(|problem| problem.kind().name()).collect::<Vec<_>>(),
        ["metadata_outdated", "few_hosts"]
    );
}

/// The repair status says "nothing to do" only after a complete scan, with no copies pending.
#[test]
fn nothing_is_called_whole_that_was_not_looked_at() {
    let before_scan = RepairSummary { listened: true, ..RepairSummary::default() };
    let pending_copies = 0;
    let listen_ms = 30_000;
    let repair = |summary: &RepairSummary| {
        dfs_client::report::figures::repair(summary, pending_copies, listen_ms)
    };
    assert_eq!(repair(&before_scan), "unknown: the first scan has not finished");

    let after_scan = RepairSummary { swept: Some(Duration::from_secs(5)), ..before_scan };
    assert_eq!(repair(&after_scan), "nothing to do; last scan 5.0 s ago");
    assert!(
        dfs_client::report::figures::repair(&after_scan, 1, 30_000)
            .starts_with("waiting for the pending copies;")
    );

    let text = repair(&under_replicated());
    assert_eq!(
        text,
        "12 chunks of 5 files under-replicated, 1 chunk of 1 file unavailable\n13 copies to make \
         (13 MiB), 4 in progress, about 1 min 30 s left\n3 chunks waiting: no other node can take \
         a copy\nlast scan 5.0 s ago"
    );
    assert!(
        repair(&RepairSummary { more: true, ..under_replicated() })
            .starts_with("more than 12 chunks")
    );
}

/// Renders the figures of `status`. `listen_ms` is how long a new leader waits for storage nodes.
fn screen(summary: &ClusterSummary, listen_ms: u64) -> String {
    crate::view::table::labelled(dfs_client::report::figures::all(summary, None, listen_ms))
}

#[test]
fn the_first_line_names_nodes_whose_heartbeats_are_overdue() {
    use crate::sample::{RaftRole, metadata_node, storage_node};
    use dfs_core::wire::metadata::{Health, StorageNodeInfo};

    let headline = |member_silent_ms, storage_silent_ms| {
        let nodes = dfs_client::ClusterNodes {
            metadata: vec![metadata_node(2, RaftRole::Follower, Some(member_silent_ms))],
            storage: vec![StorageNodeInfo {
                health: Health::Alive,
                silent_ms: Some(storage_silent_ms),
                ..storage_node(3)
            }],
            gateways: Vec::new(),
        };
        let diagnosis = Diagnosis { verdict: Verdict::Healthy, problems: Vec::new() };
        let screen = verdict::screen(&diagnosis, &nodes.overdue(3_000));
        console::strip_ansi_codes(&screen).into_owned()
    };

    assert_eq!(headline(100, 3_100), "healthy: nothing needs attention\n");
    assert_eq!(
        headline(900, 4_000),
        "healthy so far; a heartbeat is overdue from metadata-2, storage-3\n"
    );
}
