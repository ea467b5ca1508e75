use super::*;
use crate::chunk_map::{ChunkMap, MappedChunk};
use crate::growth::Growth;
use crate::history::TrafficHistory;
use crate::observation::LeaderReport;
use crate::usage_map::UsageMap;
use dfs_client::ClusterNodes;
use dfs_client::diagnosis::Diagnosis;
use dfs_client::sample::{directory_info, file_info, metadata_node, no_report, report, storage_node, summary};
use dfs_core::host::HostDisk;
use dfs_core::id::{BlobNumber, ChunkIndex, NodeId, OperationId};
use dfs_core::id::{CommitNumber, InodeId, SnapshotId};
use dfs_core::location::Location;
use dfs_core::model::{DiskDescription, DiskFault};
use dfs_core::name::FileName;
use dfs_core::traffic::TrafficSample;
use dfs_core::wire::metadata::GatewayInfo;
use dfs_core::wire::metadata::{
    Decision, DegradedFile, DegradedFiles, DeletedFile, DeletedPage, EntryPage, Event, FileKind, Health, LackingChunks,
    ListEntry, NodeMode, Quota, QuotaAmount, QuotaInfo, RemovalReason, StartKind, StorageLoad, StorageNodeInfo, Usage,
};
use dfs_core::wire::metadata::{RootInfo, SnapshotAuthor, SnapshotInfo};
use rustix::time::{ClockId, clock_gettime};
use std::collections::BTreeSet;
use std::sync::Arc;

const NOW: WallTime = WallTime(1_800_000_000_000);

/// Returns a cluster in trouble with this many storage nodes. All names are `name`.
fn observation(storage_nodes: u64, name: &str) -> Observation {
    let location = Location { zone: name.to_owned(), rack: name.to_owned(), host: name.to_owned() };
    let storage = (1..=storage_nodes).map(|node| StorageNodeInfo {
        location: location.clone(),
        disk: Some(HostDisk {
            host: name.to_owned(),
            disk: DiskDescription {
                directory: format!("/mnt/{name}{node}"),
                device: name.to_owned(),
                fault: (node == 2).then(|| DiskFault::Fails(name.to_owned())),
            },
        })
        .into(),
        health: if node % 2 == 0 { Health::Dead } else { Health::Alive },
        mode: if node == 3 { NodeMode::Draining } else { NodeMode::Active },
        load: Some(StorageLoad { chunk_bytes: node, certificate_expires: Some(NOW), ..StorageLoad::default() }),
        ..storage_node(node)
    });
    let metadata = vec![metadata_node(1, true, None), metadata_node(2, false, None)];
    let lacking = LackingChunks([1; 8]);
    let file = DegradedFile {
        name: FileName::new(name).unwrap(),
        kind: FileKind::Named,
        copies: 3,
        lacking,
        reference: None.into(),
    };
    let address = storage_node(1).address.address;
    let started = |number| {
        let (node, start, location) = (NodeId(1), StartKind::Joined, location.clone());
        (number, Event { at: NOW, decision: Decision::StorageNodeStarted { node, start, address, location } })
    };
    let mut traffic = TrafficHistory::default();
    for second in (0..900).step_by(2) {
        let sample = TrafficSample { elapsed: Duration::from_secs(second), ..TrafficSample::default() };
        traffic.record(WallTime(NOW.0 - 900_000 + second * 1000), Some(sample));
    }
    let summary = summary().diagnosed();
    let gateways = vec![GatewayInfo {
        address: storage_node(7).address,
        host: name.to_owned(),
        is_running: Some(false),
        is_excused: false,
    }];
    let mut growth = Growth::default();
    growth.record(WallTime(NOW.0 - 3_600_000), 0);
    growth.record(NOW, 1 << 20);
    Observation {
        growth,
        at: NOW,
        diagnosis: Diagnosis::of(&summary),
        has_leader: true,
        is_observer: true,
        members: vec![report("metadata-1"), no_report("metadata-2")],
        events: Arc::new((0..10_000).map(started).collect()),
        traffic,
        report: Some(Arc::new(LeaderReport {
            at: NOW,
            summary,
            nodes: ClusterNodes { metadata, storage: storage.collect(), gateways },
            degraded: Some(DegradedFiles { files: vec![file], more: true }),
        })),
    }
}

/// Returns every kind of page with its lookup. All names are `name`.
fn pages(name: &str) -> Vec<(Route, Option<Lookup>)> {
    let path = FileName::new(format!("{name}/{name}")).unwrap();
    let file = file_info(&format!("{name}/{name}"), 1 << 40);
    let entries = vec![ListEntry::File(file.clone()), ListEntry::Directory(directory_info(name, 1))];
    let deleted = |entry: &ListEntry| {
        [RemovalReason::Deleted, RemovalReason::Overwritten].map(|reason| DeletedFile {
            written_ms: Default::default(),

            entry: entry.clone(),
            operation: OperationId(1),
            number: 1,
            reason,
            removed_ms: 1,
            left_ms: 1,
        })
    };
    let trash = DeletedPage { files: entries.iter().flat_map(deleted).collect(), next: Some(name.into()) };
    let chunk = |index: u32| {
        let (holders, damaged) = (vec![NodeId(1), NodeId(2)], vec![NodeId(3)]);
        MappedChunk { blob: BlobNumber(1), index: ChunkIndex(index), offset: 0, holders, damaged, coded: None }
    };
    let map = ChunkMap { file, bytes: 0..1 << 30, chunks: (0..256).map(chunk).collect(), worst: None };
    let node = |name: &str| (Route::Node(name.parse().unwrap()), Subject::Node(Box::new(report(name))));
    let usage = |stored_bytes| Usage {
        unnamed: None.into(),
        inode: file_info("a", 0).inode,
        files: 1,
        directories: 1,
        bytes: 1,
        stored_bytes,
        quota: Quota::default(),
    };
    let (used, none) = (QuotaAmount { bytes: 95, files: 1 }, QuotaAmount::default());
    let quota = Quota { bytes: Some(100), files: Some(9) };
    let full = QuotaInfo {
        unused_bytes: Default::default(),
        user: Default::default(),
        inode: usage(0).inode,
        directory: name.into(),
        quota,
        used,
        reserved: none,
        trash: none,
    };
    let largest = vec![(path.clone(), usage(1 << 60)), (path.clone(), usage(1)), (path.clone(), usage(0))];
    let usage = UsageMap { total: Some(usage(u64::MAX)), largest, quotas: vec![full], is_partial: true };
    let root = RootInfo {
        inode: InodeId(2),
        directory: name.into(),
        schedule: Default::default(),
        has_mirror: false,
        kept_bytes: 1,
    };
    let snapshot = SnapshotInfo {
        id: SnapshotId(1),
        number: CommitNumber(1),
        root: root.inode,
        name: "s".to_owned(),
        time: NOW,
        author: SnapshotAuthor::User(name.to_owned()),
        is_held: true,
        files: 1,
        bytes: 1,
    };
    let looked_up = [
        (Route::Roots, Subject::Roots(vec![root; 1000])),
        (Route::Snapshots { name: Some(path.clone()) }, Subject::Snapshots(vec![snapshot])),
        (Route::Usage { name: Some(path.clone()) }, Subject::Usage(usage)),
        (Route::directory(path.clone()), Subject::Directory(EntryPage { entries, more: true, ..EntryPage::default() })),
        (Route::file(path), Subject::File(Box::new(map))),
        (Route::TRASH, Subject::Trash(trash)),
    ];
    let looked_up = looked_up.into_iter().chain(["storage-1", "storage-2", "storage-3", "metadata-2"].map(node));
    let looked_up = looked_up.map(|(route, subject)| (route, Some(Lookup { at: NOW, subject: Ok(subject) })));
    [Route::Overview, Route::Nodes, Route::AtRisk, Route::EVENTS]
        .map(|route| (route, None))
        .into_iter()
        .chain(looked_up)
        .collect()
}

fn shown(observation: &Observation, (route, lookup): &(Route, Option<Lookup>)) -> String {
    render(Context { observation, now: WallTime(NOW.0 + 42_000) }, route, lookup.as_ref()).into_string()
}

#[test]
fn no_name_of_a_file_or_zone_becomes_markup() {
    let name = "\"'><script>alert(1)";
    let observation = observation(3, name);
    for page in pages(name) {
        let html = shown(&observation, &page);
        assert_eq!(html.matches("<script").count(), 1, "{}: {html}", page.0);
        assert!(!html.contains(" style="), "the content security policy forbids inline styles: {}", page.0);
        let has_names = page.0 != Route::Node("metadata-2".parse().unwrap());
        assert_eq!(html.contains("&lt;script&gt;alert(1)"), has_names, "{}", page.0);
    }
}

#[test]
fn hosts_are_shown_with_their_disks_and_gateways_and_the_overview_says_when_the_cluster_is_full() {
    let observation = observation(3, "h4");
    let all = [Route::Overview, Route::Nodes].map(|route| shown(&observation, &(route, None))).concat();
    for part in ["<th scope=\"row\">h4</th>", "/mnt/h41", "/mnt/h42: ", "gateway-7", "ull in "] {
        assert!(all.contains(part), "{part}: {all}");
    }
}

/// `cli` tests that the listed commands are valid. Checking them here would build the whole program.
#[test]
fn every_command_to_copy_is_listed() {
    let observation = observation(3, "-a");
    let all: String = pages("-a").iter().map(|page| shown(&observation, page)).collect();
    let commands: Vec<&str> =
        all.split("class=\"command\"><code>").skip(1).filter_map(|rest| rest.split('<').next()).collect();
    assert!(commands.len() > 20, "{commands:?}");

    let list = BTreeSet::from_iter(include_str!("tests/commands.txt").lines());
    assert_eq!(BTreeSet::from_iter(commands), list, "update dashboard/src/page/tests/commands.txt");
}

#[test]
fn without_a_leader_every_page_shows_its_last_data_with_their_age() {
    let outage = Observation { has_leader: false, ..observation(3, "a") };
    for page in pages("a") {
        let html = shown(&outage, &page);
        assert!(html.contains("Grey figures are 42 s old") && html.contains("class=\"stack old\""), "{}", page.0);
        let html = shown(&Observation { report: None, ..outage.clone() }, &(page.0, None));
        assert!(html.contains("Only a leader knows"), "{html}");
    }
}

#[test]
fn a_user_who_is_no_observer_sees_only_its_files() {
    let restricted = Observation { is_observer: false, report: None, members: Vec::new(), ..observation(3, "a") };
    let details = Lookup { at: NOW, subject: Ok(Subject::FileDetails(Box::new(file_info("a/a", 1)))) };
    let others = pages("a").into_iter().filter(|(route, _)| !matches!(route, Route::File { .. }));
    for page in others.chain([(Route::file("a/a".parse().unwrap()), Some(details))]) {
        let html = shown(&restricted, &page);
        let has_files = matches!(
            page.0,
            Route::Directory { .. }
                | Route::File { .. }
                | Route::Trash { .. }
                | Route::Usage { .. }
                | Route::Roots
                | Route::Snapshots { .. }
        );
        assert_eq!(html.contains("Browse your files"), !has_files, "{}", page.0);
        // The lookups of this test are old enough for that notice.
        assert!(has_files || !html.contains("No metadata leader"), "{html}");
        assert!(!["storage-", ">Nodes<", "At risk"].iter().any(|text| html.contains(text)), "{html}");
    }
}

/// Measures the CPU time of this thread, which does not depend on the load of the machine.
#[test]
fn a_page_of_a_thousand_nodes_takes_at_most_200_ms() {
    let observation = observation(1000, "a");
    let used = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap();
    for page in pages("a") {
        let before = used();
        let html = shown(&observation, &page);
        let took = used() - before;
        println!("{}: {took:?}, {} bytes", page.0, html.len());
        assert!(took < Duration::from_millis(200), "{} took {took:?}", page.0);
        assert_eq!(html.contains("storage-1000"), page.0 == Route::Nodes);
    }
}
