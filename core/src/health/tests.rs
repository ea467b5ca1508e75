//! Checks that the lists of problems, refusals, wait reasons and alarms agree with each other.

use super::*;
use crate::format::build::Build;
use crate::health::maintenance::{MaintenanceRisk, find_member_risk, members_on_hosts};
use crate::model::{BucketRefusal, JoinRefusal, WaitReason};
use crate::placement::location::{DomainKind, Location};
use crate::placement::quorum::Topology;
use crate::types::id::InodeId;
use crate::types::id::{Incarnation, NodeId, StoreId};
use crate::types::time::ClusterTime;
use crate::wire::NodeAddress;
use crate::wire::metadata::{
    FreeingWait, Health, MemberFault, MetadataNodeInfo, NodeMode, StorageNodeInfo, UnhealthyNode,
};
use crate::wire::problem::{Finder, Impact, MirrorFault};
use dfs_formats::Catalog;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::LazyLock;

const THREE_HOSTS: Topology = Topology::Domains([1, 1, 3]);

/// Returns a value of each variant of an enum.
fn variants<T: Serialize + DeserializeOwned>() -> Vec<T> {
    Catalog::default().variants::<T>().into_iter().map(|sample| sample.value).collect()
}

/// Returns a sample of every problem, including each fault of a metadata node or a mirror.
fn all_problems() -> Vec<Problem> {
    let faults = variants::<MemberFault>()
        .into_iter()
        .map(|fault| Problem::MetadataNodeFaulty(NodeId(1), fault));
    let mirrors = variants::<MirrorFault>()
        .into_iter()
        .map(|fault| Problem::MirrorFaulty(InodeId::ROOT, fault));
    let recoveries = crate::model::WithdrawalKind::ALL.map(Problem::RecoveryUnconfirmed);
    variants::<Problem>().into_iter().chain(recoveries).chain(faults).chain(mirrors).collect()
}

/// Reads a file in `docs/`.
fn document(name: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(name))
        .unwrap()
}

/// Returns the summary of a healthy cluster that is one day old.
fn healthy_summary() -> ClusterSummary {
    static SAMPLE: LazyLock<ClusterSummary> = LazyLock::new(|| Catalog::default().sample().value);

    let mut summary = SAMPLE.clone();
    summary.problems = Default::default();
    summary.metadata_troubled = Default::default();
    summary.storage_troubled = Default::default();
    summary.usable = Default::default();
    summary.unknown_bytes = Default::default();
    summary.repair = Default::default();
    summary.repair.swept = Some(Default::default());

    ClusterSummary {
        backups: 3,
        backup_age_ms: Some(0),
        storage_alive: 3,
        cluster_time: ClusterTime(86_400_000),
        ..summary
    }
}

#[test]
fn a_last_copy_is_critical_unless_the_cluster_has_always_had_one_disk() {
    let severity = |topology| {
        let mut summary = ClusterSummary { storage_nodes: 1, ..healthy_summary() };
        summary.repair.chunks_below = 1;
        summary.repair.lacking.0[1] = 1;
        summary.diagnosed(topology).severity()
    };
    assert_eq!(severity(Topology::OneDisk), Some(Severity::Warning));
    assert_eq!(severity(Topology::Domains([1, 1, 1])), Some(Severity::Critical));
}

#[test]
fn space_is_not_low_while_a_new_leader_waits_for_storage_nodes() {
    let node: UnhealthyNode = Catalog::default().sample().value;
    let is_low = |health| {
        let mut summary = healthy_summary();
        summary.usable.total_bytes = 1000;
        summary.storage_troubled.push(UnhealthyNode { health, ..node.clone() });
        summary.diagnosed(THREE_HOSTS).has(ProblemKind::SpaceLow)
    };

    assert!(!is_low(Health::Unknown));
    assert!(is_low(Health::Dead));
}

/// Each problem kind has a unique name, and either a `Problem` or a monitoring alarm reports it.
#[test]
fn each_kind_has_its_own_name_and_can_be_found() {
    let names: BTreeSet<&str> = ProblemKind::ALL.iter().map(|kind| kind.name()).collect();
    assert_eq!(names.len(), ProblemKind::ALL.len());

    let reported: BTreeSet<ProblemKind> = all_problems().iter().map(Problem::kind).collect();
    for kind in ProblemKind::ALL {
        assert_eq!(reported.contains(kind), kind.finder() != Finder::Alarm, "{kind:?}");
        assert!(
            reported.contains(kind) || kind.impact() == Impact::Notice,
            "status would hide {kind:?}"
        );
    }
}

#[test]
fn the_manual_lists_each_kind_with_its_severity() {
    let manual = document("reference/problems.md");
    for kind in ProblemKind::ALL {
        let row = format!("\n| `{}` | {} |", kind.name(), kind.severity().word());
        assert!(manual.contains(&row), "docs/reference/problems.md lacks the row{row}");
    }
}

/// A refusal that the cluster's condition causes names the health problems that explain it.
#[test]
fn every_refusal_that_can_last_belongs_to_a_problem() {
    let buckets = variants::<BucketRefusal>().into_iter().map(Refusal::from);
    let joins = variants::<JoinRefusal>().into_iter().map(Refusal::from);

    for refusal in variants::<Refusal>().into_iter().chain(buckets).chain(joins) {
        match refusal.cause() {
            // The request itself is wrong, so a retry cannot help.
            RefusalCause::Request => {
                assert!(
                    !refusal.is_retryable(),
                    "{refusal:?} is retried, so the request is not wrong"
                )
            }
            // A brief, transient refusal needs no health problem.
            RefusalCause::Passing => {}
            RefusalCause::Cluster(kinds) => {
                assert!(!kinds.is_empty(), "{refusal:?} names no problem")
            }
        }
    }

    for refusal in
        [Refusal::MetadataFull, Refusal::DisksFull { full: 3, nodes: 3 }, Refusal::RecoveryNeeded]
    {
        let RefusalCause::Cluster(kinds) = refusal.cause() else { panic!("{refusal:?}") };
        assert_eq!(kinds[0].impact(), Impact::Unavailable, "{refusal:?} stops all uploads");
    }
}

/// Whenever repair or the freeing of space can be stuck, a health problem reports the reason.
#[test]
fn every_wait_that_can_last_belongs_to_a_problem() {
    let draining = Catalog::default().sample::<crate::wire::metadata::UnhealthyNode>().value;
    for reason in variants::<WaitReason>() {
        assert_eq!(reason.is_stuck(), !reason.problems().is_empty(), "{reason:?}");

        // A chunk waits because it lacks replicas, or because a replica is on a draining node.
        for is_drain in [false, true] {
            // Build a summary in which the repair of one chunk waits for `reason`.
            let is_lost = reason.problems() == [ProblemKind::ChunksUnavailable];
            let mut summary = healthy_summary();
            summary.repair.held_back.insert(reason, 1);
            summary.repair.chunks_unavailable = is_lost.into();
            summary.repair.chunks_below = (is_lost || !is_drain).into();
            let node = crate::wire::metadata::UnhealthyNode {
                mode: NodeMode::Draining,
                ..draining.clone()
            };
            summary.storage_troubled.extend(is_drain.then_some(node));

            let summary = summary.diagnosed(THREE_HOSTS);
            let is_shown =
                !summary.is_healthy() && reason.problems().iter().any(|kind| summary.has(*kind));
            assert_eq!(is_shown, reason.is_stuck(), "{reason:?}: {:?}", summary.problems);
        }
    }

    // Only the wait for running repair copies needs no health problem.
    for wait in variants::<FreeingWait>() {
        assert_eq!(wait.problems().is_empty(), wait == FreeingWait::RepairCopies, "{wait:?}");
    }
}

#[test]
fn every_alarm_belongs_to_a_problem_and_every_problem_raises_an_alarm() {
    let rules = document("alarms.yml");
    let mut covered_kinds = BTreeSet::new();
    for rule in rules.split("- alert: ").skip(1) {
        let field = |name| rule.lines().find_map(|line| line.trim().strip_prefix(name));
        let problem_names =
            field("problems: ").unwrap_or_else(|| panic!("this alarm names no problem: {rule}"));

        // A generic alarm covers the leader's problems of some severities, except for the kinds
        // that it excludes.
        if problem_names.contains("$labels.kind") {
            let levels = field("expr: ")
                .and_then(|query| query.split('"').nth(1))
                .expect("the levels of the problems");
            let exceptions = rule
                .split_once("kind!~\"")
                .and_then(|(_, rest)| rest.split('"').next())
                .unwrap_or_default();
            let is_matched = |kind: &&ProblemKind| {
                kind.finder() == Finder::Leader
                    && !exceptions.split('|').any(|name| name == kind.name())
                    && levels.split('|').any(|level| level == kind.severity().word())
            };
            covered_kinds.extend(ProblemKind::ALL.iter().filter(is_matched));
            continue;
        }

        for name in problem_names.split(' ') {
            let kind = ProblemKind::ALL.iter().find(|kind| kind.name() == name);
            covered_kinds
                .insert(kind.unwrap_or_else(|| panic!("there is no problem {name}: {rule}")));
        }
    }

    for kind in ProblemKind::ALL {
        let needs_alarm = kind.impact() != Impact::Notice || kind.finder() == Finder::Alarm;
        assert!(covered_kinds.contains(kind) || !needs_alarm, "no alarm is raised for {kind:?}");
    }
}

#[test]
fn only_a_new_cluster_is_healthy_without_a_recent_backup() {
    // Returns the problems of a cluster that is `minutes` old. An age of `None` means no backup.
    let problems = |minutes: u64, backup_age_ms| {
        let cluster_time = ClusterTime(minutes * 60_000);
        ClusterSummary { backups: 0, backup_age_ms, cluster_time, ..healthy_summary() }
            .diagnosed(THREE_HOSTS)
            .problems
    };

    assert_eq!(healthy_summary().diagnosed(THREE_HOSTS).problems, []);
    assert_eq!(problems(1, None), []);
    assert_eq!(problems(3, None), [Problem::NoRecentBackup]);
    assert_eq!(problems(4320, Some(72 * 3_600_000)), [Problem::NoRecentBackup]);
}

/// Returns the address of a node on the machine 10.0.0.`machine`.
fn at(node: u64, machine: u8) -> NodeAddress {
    NodeAddress { node: NodeId(node), address: ([10, 0, 0, machine], 7000).into() }
}

/// Returns working metadata nodes on these machines.
fn members(machines: &[u8]) -> Vec<MetadataNodeInfo> {
    let member = |(node, machine): (u64, &u8)| MetadataNodeInfo {
        host: Default::default(),
        location: Default::default(),
        address: at(node, *machine),
        leads: node == 1,
        term: 1,
        matched: Some(0),
        silent_ms: Some(0),
        votes: true,
        is_behind: false,
        differs: false,
        fault: None,
    };

    (1..).zip(machines).map(member).collect()
}

/// Returns one live storage node for each (machine, host name).
fn storage(places: &[(u8, &str)]) -> Vec<StorageNodeInfo> {
    let node = |(node, (machine, host)): (u64, &(u8, &str))| StorageNodeInfo {
        class: Default::default(),
        disk: Default::default(),
        address: at(node, *machine),
        incarnation: Incarnation(1),
        store: StoreId(1),
        build: Catalog::default().sample::<Build>().value,
        health: Health::Alive,
        mode: NodeMode::Active,
        silent_ms: Some(0),
        load: None,
        slow_for: Vec::new(),
        slow: false,
        unreachable: None,
        location: Location { host: (*host).to_owned(), ..Location::default() },
    };

    (1..).zip(places).map(node).collect()
}

#[test]
fn a_majority_on_one_host_is_a_problem_if_there_are_enough_hosts() {
    // `machines` lists the machine of each metadata node, and `places` lists the (machine, host
    // name) of each storage node.
    let problems = |machines: &[u8], places: &[(u8, &str)]| {
        member_problems(&members(machines), &[], &[], &Locator::of(&storage(places)))
    };
    let three = [(1, "oak"), (2, "elm"), (3, "ash")];
    let on_oak = [Problem::MajorityOnOneHost("oak".to_owned())];

    assert_eq!(problems(&[1, 2, 3], &three), []);
    assert_eq!(problems(&[1, 1, 2], &three), on_oak);
    assert_eq!(problems(&[1, 1, 2, 3], &three), on_oak, "two of four are no majority");
    assert_eq!(problems(&[1, 1, 2, 2, 3], &three), []);
    assert_eq!(
        problems(&[1, 4, 2], &[&three[..], &[(4, "oak")]].concat()),
        on_oak,
        "a host has two addresses"
    );
    assert_eq!(problems(&[1, 1, 2], &three[..2]), [], "one of two hosts always has the majority");
    assert_eq!(problems(&[1, 1, 1], &[(1, "a"), (1, "b"), (1, "c")]), [], "a local cluster");
    assert_eq!(problems(&[1], &three), [Problem::FewMetadataNodes(1)]);
}

#[test]
fn too_few_metadata_nodes_are_a_warning_if_there_have_been_enough() {
    let pair = members(&[1, 2]);
    let disks = storage(&[(1, "oak")]);
    let locator = Locator::of(&disks);
    let problems = |removed: NodeId| member_problems(&pair, &[], &[removed], &locator);

    assert_eq!(problems(NodeId(9)), [Problem::MajorityOnOneHost("oak".to_owned())]);
    assert_eq!(problems(pair[1].address.node), [Problem::FewMetadataNodes(2)], "it is back");
    assert_eq!(member_problems(&members(&[1, 2, 3]), &[], &[NodeId(9)], &locator), []);
}

/// Returns a storage node in each of these zones, on the machines 1, 2 and so on.
fn storage_in(zones: &[&str]) -> Vec<StorageNodeInfo> {
    let mut nodes = storage(&[(1, "oak"), (2, "elm"), (3, "ash"), (4, "fir")][..zones.len()]);
    for (node, zone) in nodes.iter_mut().zip(zones) {
        node.location.zone = (*zone).to_owned();
    }
    nodes
}

/// Returns metadata nodes on machines without disks, which have reported these zones.
fn members_in(zones: [Option<&str>; 3]) -> Vec<MetadataNodeInfo> {
    let mut members = members(&[11, 12, 13]);
    for (member, zone) in members.iter_mut().zip(zones) {
        let host = format!("m{}", member.address.node);
        member.host = Some(host.clone());
        *member.location =
            zone.map(|zone| Location { zone: zone.to_owned(), rack: String::new(), host });
    }
    members
}

#[test]
fn a_majority_in_one_of_three_zones_is_a_problem() {
    let storage = storage_in(&["east", "east", "west", "north"]);
    let problem =
        |machines: &[u8], storage| indispensable_domain(&members(machines), &Locator::of(storage));

    let in_east = Problem::MajorityInOneDomain(DomainKind::Zone, "east".to_owned());
    assert_eq!(problem(&[1, 2, 3], &storage[..]), Some(in_east));
    assert_eq!(problem(&[1, 3, 4], &storage[..]), None);
    assert_eq!(problem(&[1, 2, 3], &storage[..3]), None, "only two zones");
}

#[test]
fn all_checks_find_a_machine_without_disks_in_the_zone_that_it_reports() {
    let storage = storage_in(&["east", "west", "north"]);
    // Returns the zone that `status` warns of, the spare zones, and the members that go offline
    // with the zone east.
    let verdicts = |zones| {
        let members = members_in(zones);
        let needed_zone = match indispensable_domain(&members, &Locator::of(&storage)) {
            Some(Problem::MajorityInOneDomain(DomainKind::Zone, name)) => Some(name),
            problem => problem.map(|problem| format!("{problem:?}")),
        };
        let margin =
            ServiceLayout::of(&members, &storage, &[]).unwrap().margin(&Default::default());
        let east = MachineChoice { host: None, zone: Some("east") };
        let leaving = members_on_hosts(&members, &storage, Some(east), |_| false);
        (needed_zone, margin.spare(DomainKind::Zone), leaving.len())
    };

    assert_eq!(verdicts(["east", "west", "south"].map(Some)), (None, 1, 1));
    assert_eq!(verdicts(["east", "east", "west"].map(Some)), (Some("east".to_owned()), 0, 2));
    for unknown in [None, Some("")] {
        assert_eq!(verdicts([Some("east"), Some("west"), unknown]), (Some(String::new()), 0, 2));
    }
}

#[test]
fn a_member_that_is_behind_counts_for_no_majority() {
    let mut members = members(&[1, 2, 3]);
    let risk = |members: &[MetadataNodeInfo], leaving, excused: &[NodeId]| {
        find_member_risk(&BTreeSet::from([NodeId(leaving)]), excused, members, &[], &[])
    };
    assert!(Majority::after_removal(&members, NodeId(2), &[]).holds());
    assert!(!Majority::after_removal(&members, NodeId(2), &[NodeId(3)]).holds());

    members[2].is_behind = true;
    assert!(members[2].is_catching_up());
    assert!(risk(&members, 2, &[]).is_some());
    assert!(!Majority::after_removal(&members, NodeId(2), &[]).holds());

    // The member itself may go, unless the cluster is about to depend on it.
    assert_eq!(risk(&members, 3, &[]), None);
    assert!(Majority::after_removal(&members, NodeId(3), &[]).holds());
    assert!(risk(&members, 3, &[NodeId(2)]).is_some());
}

/// Taking a host down is a risk unless a working majority of metadata nodes with free space
/// remains.
///
/// Metadata nodes 1, 2 and 3 run on the hosts oak, elm and ash.
#[test]
fn a_maintenance_must_leave_a_majority_that_works_and_has_space() {
    let mut members = members(&[1, 2, 3]);
    let mut storage = storage(&[(1, "oak"), (2, "elm"), (2, "elm"), (3, "ash")]);
    let host = MachineChoice { host: Some("elm"), zone: None };
    let elm = members_on_hosts(&members, &storage, Some(host), |_| false);
    assert_eq!(elm, BTreeSet::from([NodeId(2)]));
    // Taking down only one of elm's two storage nodes does not affect its metadata node.
    assert_eq!(
        members_on_hosts(&members, &storage, None, |node| node.address.node == NodeId(2)),
        BTreeSet::new()
    );

    // The last argument of `find_member_risk` lists the metadata nodes with nearly full disks.
    let one_left = Majority { left: 1, needed: 2 };
    assert_eq!(find_member_risk(&elm, &[], &members, &storage, &[]), None);
    assert_eq!(find_member_risk(&elm, &[], &members, &storage, &[NodeId(2)]), None);
    assert_eq!(
        find_member_risk(&elm, &[], &members, &storage, &[NodeId(3)]),
        Some((NodeId(2), MaintenanceRisk::MetadataSpace(one_left)))
    );

    storage[3].mode = NodeMode::Maintenance { until: ClusterTime(1) };
    let majority_risk = Some((NodeId(2), MaintenanceRisk::Majority(one_left)));
    assert_eq!(
        find_member_risk(&elm, &[], &members, &storage, &[]),
        majority_risk,
        "ash may be switched off at any moment"
    );

    storage[3].mode = NodeMode::Active;
    members[2].votes = false;
    assert_eq!(
        find_member_risk(&elm, &[], &members, &storage, &[]),
        majority_risk,
        "ash is catching up"
    );
    assert_eq!(
        find_member_risk(&BTreeSet::from([NodeId(3)]), &[], &members, &storage, &[]),
        None,
        "ash is not missed"
    );
}
