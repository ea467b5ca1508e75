//! Sample cluster replies and other test helpers.
//!
//! This crate and its dependents include this file with `#[path]`, so it uses only public items.

#![allow(dead_code, reason = "each crate uses only some of the samples")]

use dfs_client::NodeReport;
use dfs_core::format::build::{Build, GitCommit, Version};
use dfs_core::model::{HealthCause, HealthChange};
use dfs_core::placement::capacity::UsableSpace;
use dfs_core::types::id::{
    BlobNumber, ClusterId, CommitNumber, Incarnation, InodeId, NodeId, NodeName, OperationId, Role,
    StoreId,
};
use dfs_core::types::name::FileName;
use dfs_core::types::time::{ClusterTime, FileTime, WallTime};
use dfs_core::types::unit::ChunkSize;
use dfs_core::wire::metadata::RepairSummary;
use dfs_core::wire::metadata::*;

/// Returns a sample file: inode 7 at commit 230, stored in blob 12.
pub fn file_info(name: &str, size: u64) -> FileInfo {
    FileInfo {
        inode: InodeId(7),
        name: FileName::new(name).unwrap(),
        commit: CommitNumber(230),
        size,
        chunk_size: ChunkSize::default(),
        replication: 3,
        attributes: WallTime(0).into(),
        created: FileTime(1_000_000_000),
        changed: FileTime(1_000_000_000),
        links: 1,
        blob: Some(BlobNumber(12)),
        extents: 0,
        merges: 0,
        data_bytes: size,
        stored_bytes: size,
        is_unfinished: false.into(),
        extended: ExtendedAttributes::default(),
    }
}

/// Returns a directory with this number of entries.
pub fn directory_info(name: &str, entries: u64) -> DirectoryInfo {
    DirectoryInfo {
        snapshot: Default::default(),
        past_settings: Default::default(),
        inode: InodeId(5),
        parent: InodeId::ROOT,
        name: FileName::new(name).unwrap(),
        entries,
        subdirectories: 0,
        is_kept: true,
        attributes: WallTime(0).into(),
        created: FileTime(0),
        changed: FileTime(0),
        extended: ExtendedAttributes::default(),
    }
}

/// Returns an item of the trash that was removed 250 seconds ago.
pub fn trash_item(entry: ListEntry, reason: RemovalReason) -> DeletedFile {
    DeletedFile {
        parents: Default::default(),
        written_ms: Default::default(),
        entry,
        operation: OperationId(99),
        number: 1,
        reason,
        removed_ms: 250_000,
        left_ms: 3_600_000,
        certain_ms: None,
        by: Default::default(),
    }
}

/// Returns the report of a node with one actor that has been restarted.
pub fn report(name: &str) -> NodeReport {
    let name: NodeName = name.parse().unwrap();
    let failure = ActorFailure { ago_ms: 61_000, reason: "disk full".to_owned() };
    let actor = ActorInfo {
        name: "RaftActor".to_owned(),
        running: true,
        restarts: 2,
        last_failure: Some(failure),
    };

    let description = NodeDescription {
        issuer: None,
        cluster: None,
        requests: Vec::new(),
        scans: Default::default(),
        certificate_expires: WallTime(0),
        role: name.role,
        node: name.id,
        build: Build::default(),
        ready: true,
        votes: (name.role == Role::Metadata).then_some(true),
        fault: None,
        actor_restarts: 2,
        uptime_ms: 5_000,
        actors: vec![actor],
        process: Some(ProcessUsage {
            cpu_ms: 100,
            resident_bytes: 1 << 20,
            resident_peak_bytes: 2 << 20,
        }),
        work: NodeWork {
            received_bytes: 0,
            sent_bytes: 1000,
            syncs: 10,
            log_index: (name.role == Role::Metadata).then_some(7),
        },
        metrics: Some("127.0.0.1:7001".parse().unwrap()),
    };

    NodeReport { name, address: "127.0.0.1:7001".parse().unwrap(), description: Ok(description) }
}

/// Returns the report of a node that does not respond.
pub fn no_report(name: &str) -> NodeReport {
    NodeReport { description: Err("no response".to_owned()), ..report(name) }
}

/// A metadata node's role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RaftRole {
    /// The node is the leader.
    Leader,
    /// The node is a follower.
    Follower,
}

/// Returns a metadata node that has a vote and no fault.
///
/// `node` is its id, and `silent_ms` is the time since it last responded to the leader.
pub fn metadata_node(node: u64, role: RaftRole, silent_ms: Option<u64>) -> MetadataNodeInfo {
    MetadataNodeInfo {
        host: Default::default(),
        location: Default::default(),
        address: address(node),
        leads: role == RaftRole::Leader,
        term: 1,
        matched: None,
        silent_ms,
        votes: true,
        is_behind: false,
        differs: false,
        fault: None,
    }
}

/// Returns a storage node that has not sent a heartbeat to the leader yet.
pub fn storage_node(node: u64) -> StorageNodeInfo {
    StorageNodeInfo {
        class: Default::default(),
        disk: Default::default(),
        location: Default::default(),
        address: address(node),
        incarnation: Incarnation(4),
        store: StoreId(1),
        build: Build {
            version: Version([1, 2, 3]),
            commit: GitCommit::parse("8d6aba2c31"),
            ..Build::default()
        },
        health: Health::Unknown,
        mode: NodeMode::Active,
        silent_ms: None,
        load: None,
        slow_for: Vec::new(),
        slow: false,
        unreachable: None,
    }
}

/// Returns the summary of a cluster with two unhealthy nodes of each role.
pub fn summary() -> ClusterSummary {
    let node_address = |node: u64, port: u16| NodeAddress {
        node: NodeId(node),
        address: ([127, 0, 0, 1], port).into(),
    };

    let silent_node = MetadataNodeInfo {
        location: Default::default(),
        host: Default::default(),
        address: node_address(3, 7003),
        leads: false,
        term: 3,
        matched: None,
        silent_ms: Some(9_000),
        votes: true,
        is_behind: false,
        differs: false,
        fault: None,
    };
    let diverged_node = MetadataNodeInfo {
        address: node_address(1, 7001),
        silent_ms: Some(10),
        differs: true,
        ..silent_node.clone()
    };

    let death = HealthChange {
        at: ClusterTime(51_000),
        from: Health::Suspect,
        to: Health::Dead,
        cause: HealthCause::Silence { silent_ms: 30_100 },
    };
    let dead_node = UnhealthyNode {
        is_explained: Default::default(),
        unreachable: None,
        mode: NodeMode::Active,
        address: node_address(2, 7102),
        health: Health::Dead,
        changed: Some(death),
        silent_ms: Some(40_100),
        refuses_chunks: false,
        is_waiting_for_key: false,
        slow: false,
    };
    let full_node = UnhealthyNode {
        is_explained: Default::default(),
        unreachable: None,
        mode: NodeMode::Active,
        address: node_address(4, 7104),
        health: Health::Alive,
        changed: None,
        silent_ms: Some(300),
        refuses_chunks: true,
        is_waiting_for_key: false,
        slow: true,
    };

    ClusterSummary {
        is_encrypted: false,
        classes: Vec::new(),
        disks: Default::default(),
        survival: Default::default(),
        excused_members: Default::default(),
        gateways: Default::default(),
        level: Default::default(),
        domains: Default::default(),
        cluster: ClusterId(1),
        problems: Vec::new(),
        history: Default::default(),
        unknown_chunks: 0,
        unknown_bytes: 0,
        leader: node_address(2, 7002),
        term: 3,
        applied: 4,
        cluster_time: ClusterTime(61_000),
        wall_time: None,
        backups: 3,
        backup_age_ms: Some(720_000),
        metadata_nodes: 3,
        metadata_responding: 2,
        metadata_troubled: vec![silent_node, diverged_node],
        restorable_bytes: 3 << 20,
        snapshot_bytes: 0,
        mirrors: Default::default(),
        coding: Default::default(),
        delete_grace_ms: 24 * 3_600_000,
        pending_deletion_bytes: 1 << 20,
        reclaimable_bytes: 0,
        freeing_waits: None,
        storage_nodes: 4,
        storage_alive: 1,
        storage_suspect: 1,
        storage_dead: 1,
        storage_troubled: vec![dead_node, full_node],
        storage_troubled_more: 7,
        files: 5,
        chunks: 20,
        traffic: Default::default(),
        file_bytes: 6 << 20,
        open_uploads: 0,
        usable: UsableSpace {
            free_bytes: 1 << 20,
            total_bytes: 3 << 20,
            stranded_bytes: 1 << 29,
            limited_by: vec![NodeId(2)],
        },
        capacity_bytes: 2 << 30,
        available_bytes: 1 << 30,
        replication: 3,
        pending_copies: 17,
        repair: RepairSummary::default(),
    }
}

/// Returns a loopback address for a node. All nodes get the same port.
pub fn address(node: u64) -> NodeAddress {
    NodeAddress { node: NodeId(node), address: ([127, 0, 0, 1], 7102).into() }
}

/// Returns the sorted names in a local directory.
pub fn names(directory: &std::path::Path) -> Vec<String> {
    let entries = std::fs::read_dir(directory).expect("the directory is readable").flatten();
    let mut names: Vec<String> =
        entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names
}
