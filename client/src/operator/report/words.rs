//! Short descriptions of nodes, chunks and files, which the command line and the dashboard share.

use super::moment::{span, span_ms};
use crate::admin::cluster::NodeReport;
use dfs_core::advice;
use dfs_core::model::{BalanceState, BalanceSummary, HostDisk, WaitReason};
use dfs_core::placement::capacity::StorageLoad;
use dfs_core::types::advice::Advice;
use dfs_core::types::id::{ChunkIndex, NodeId, NodeName};
use dfs_core::types::unit::{ByteCount, count};
use dfs_core::wire::metadata::{
    ActorInfo, ChunkExplanation, ExplainChunks, Extent, FileType, GatewayInfo, MemberFault,
    MetadataNodeInfo, NodeMode, NodeVerdict, RepairSummary, StorageNodeInfo,
};
use rustix::fs::{major, minor};
use std::collections::BTreeSet;
use std::time::Duration;

/// Returns the range of chunks that an extent covers in its blob.
pub fn chunk_range(extent: &Extent) -> ExplainChunks {
    let chunk_at = |offset: u64| {
        ChunkIndex(u32::try_from(offset / u64::from(extent.chunk_size.bytes())).unwrap_or(u32::MAX))
    };
    ExplainChunks {
        blob: extent.blob,
        first: chunk_at(extent.from),
        last: chunk_at(extent.from + extent.length - 1),
    }
}

/// Returns advice for the operator about a chunk's missing, misplaced or surplus replicas.
pub fn next_for_chunk(explanation: &ChunkExplanation) -> Advice {
    // `waits` is the reason why a needed repair has not finished. `live` counts the live replicas.
    match explanation.waits {
        Some(reason) => repair_advice(reason),
        None if explanation.is_misplaced => {
            advice!("a copy should move to another failure domain; see {}", "rebalance")
        }
        None if explanation.live > explanation.replication.into() => {
            advice!("surplus copies are deleted once all copies have been read back")
        }
        None => advice!("nothing to do"),
    }
}

/// Describes a node's replica of a chunk, or says why the node has none.
pub fn verdict_text(verdict: NodeVerdict) -> &'static str {
    match verdict {
        NodeVerdict::Verified => "has a copy, and has read it back",
        NodeVerdict::Holds => "has a copy",
        NodeVerdict::Bad => "has a copy that is damaged or missing",
        NodeVerdict::StoreLost => "had a copy on a disk that was replaced",
        NodeVerdict::Receives => "is getting a copy",
        NodeVerdict::Free => "could take a copy",
        NodeVerdict::SameDomain => "not chosen: it shares a failure domain with a copy",
        NodeVerdict::Failed => "not chosen: it failed to handle this chunk in the last minute",
        NodeVerdict::NoSpace => "not chosen: its disk is full, has failed, or waits for its key",
        NodeVerdict::Unusable => "not chosen in this state",
    }
}

/// Returns advice for a repair that waits for this reason.
pub fn repair_advice(reason: WaitReason) -> Advice {
    match reason {
        WaitReason::NoCopyLeft => advice!("start a node that has a copy, or upload the file again"),
        WaitReason::LastCopyBad => {
            advice!("upload the file again; or repair the disk, and restart its node")
        }
        WaitReason::NoSource => {
            advice!("check the disks and the network of the nodes that have a copy")
        }
        WaitReason::NoTarget => advice!("start or add a storage node, or free up space on one"),
        WaitReason::HostAwaited | WaitReason::HostsTooFull => advice!(
            "start or add a host; or, on the host without a copy, add a disk or free up space"
        ),
        WaitReason::HostAway => {
            advice!("start that host; repair begins automatically after host_repair_delay_ms")
        }
        WaitReason::Maintenance => {
            advice!("start that node, or run {}", "maintenance NODE --cancel")
        }
        WaitReason::SourcesBusy | WaitReason::TargetsBusy | WaitReason::ClusterBusy => {
            advice!("wait, or raise the repair_share setting")
        }
        WaitReason::Listening
        | WaitReason::UploadUnderWay
        | WaitReason::LeftToPrimary
        | WaitReason::UnderWay => advice!("wait; repair runs automatically"),
    }
}

/// Describes the state of rebalancing.
pub fn balance_progress(repair: &RepairSummary) -> String {
    let BalanceSummary { state, moves, bytes } = repair.balance;
    let mut text = match state {
        BalanceState::Checking => "checking whether data should move".to_owned(),
        state => state.word().to_owned(),
    };

    if moves > 0 {
        let moves = count(moves, "move", "moves");
        text += &format!("; {moves} ({}) under this leader", ByteCount(bytes));
    }
    if let Some(backlog) = repair.balance_left {
        text += &format!("; about {} and {} left", ByteCount(backlog.bytes), span(backlog.time));
    }
    text
}

/// Says where a storage node is, such as `east/h4:/mnt/disk1`.
pub fn place(node: &StorageNodeInfo) -> String {
    match node.disk.as_ref() {
        Some(host_disk) => format!("{}:{}", node.location, host_disk.disk.directory),
        None => node.location.to_string(),
    }
}

/// Describes a failed disk, with its fault and its device if they are known.
pub fn disk_failure(host_disk: &HostDisk) -> String {
    let fault = host_disk.disk.fault.as_ref().map_or_default(|fault| format!(": {fault}"));
    let device = if host_disk.disk.device.is_empty() {
        String::new()
    } else {
        format!(" ({})", host_disk.disk.device)
    };
    format!("{host_disk} has failed{fault}{device}")
}

/// Returns an S3 gateway's state for display. A planned outage shows as `in maintenance`.
pub fn gateway_state(gateway: &GatewayInfo) -> &'static str {
    match gateway.is_running {
        None => "unknown",
        Some(true) => "running",
        Some(false) if gateway.is_excused => "in maintenance",
        Some(false) => "down",
    }
}

/// Returns the role of a metadata node in Raft, or its fault.
pub fn member_role(node: &MetadataNodeInfo) -> &'static str {
    match node.fault {
        _ if node.leads => "leader",
        Some(fault) => fault.word(),
        None if node.votes && !node.is_catching_up() => "follower",
        None => "catching up",
    }
}

/// Describes the health and the mode of a storage node.
pub fn storage_state(node: &StorageNodeInfo) -> String {
    let disk_state = match node.load {
        _ if node.disk_fault().is_some() => ", disk failed",
        Some(load) if load.disk_hangs => ", disk hangs",
        Some(load) if load.is_waiting_for_key => ", waiting for its key",
        Some(load) if load.refuses_chunks => ", read-only",
        _ => "",
    };

    let network_state = if node.unreachable.is_some() {
        ", unreachable"
    } else if node.slow {
        ", slow"
    } else {
        ""
    };

    let mode =
        if node.mode == NodeMode::Active { String::new() } else { format!(", {}", node.mode) };
    format!("{}{mode}{disk_state}{network_state}", node.health)
}

/// Like [`storage_state`], but never calls a node alive if it is among the `unresponsive` ones.
pub fn probed_state(node: &StorageNodeInfo, unresponsive: &BTreeSet<NodeId>) -> String {
    match node.mode {
        _ if !unresponsive.contains(&node.address.node) => storage_state(node),
        NodeMode::Active => "no response".to_owned(),
        mode => format!("{mode}, no response"),
    }
}

/// Returns the display name of a file type.
pub fn type_text(file_type: FileType) -> String {
    match file_type {
        FileType::Regular => "regular file".to_owned(),
        FileType::Symlink => "symbolic link".to_owned(),
        FileType::Fifo => "named pipe".to_owned(),
        FileType::Socket => "socket".to_owned(),
        FileType::CharacterDevice(device) => {
            format!("character device {}, {}", major(device), minor(device))
        }
        FileType::BlockDevice(device) => {
            format!("block device {}, {}", major(device), minor(device))
        }
    }
}

/// Returns an actor's state for display.
pub fn actor_state(actor: &ActorInfo) -> &'static str {
    if actor.running { "running" } else { "stopped" }
}

/// Describes an actor's last failure, if any, such as `12.3 s ago: disk full`.
pub fn last_failure(actor: &ActorInfo) -> Option<String> {
    let failure = actor.last_failure.as_ref()?;
    Some(format!("{} ago: {}", span_ms(failure.ago_ms), failure.reason))
}

/// Describes a metadata node's fault, to follow the node's name.
pub fn member_fault(fault: MemberFault) -> Advice {
    match fault {
        MemberFault::HasLostEntries => {
            advice!("{fault}; keep its data directory and see {}", "meta recover --help")
        }
        _ => advice!("{fault}"),
    }
}

/// Describes a metadata node's uptime, vote and fault, from its own report.
pub fn member_state(member: &NodeReport) -> String {
    match &member.description {
        Ok(description) => {
            let vote = if description.votes == Some(false) { ", has no vote" } else { "" };
            let fault = description.fault.map_or_default(|fault| format!(", {}", fault.word()));
            format!("up for {}{vote}{fault}", span_ms(description.uptime_ms))
        }
        Err(_) if member.is_disk_full() => "disk full".to_owned(),
        Err(_) => "no response".to_owned(),
    }
}

/// Maximum number of node names in a message.
const NAMES_MAX: usize = 4;

/// Lists the first few nodes, and counts the others.
pub fn names(nodes: &[NodeName]) -> String {
    let first_names =
        nodes.iter().take(NAMES_MAX).map(NodeName::to_string).collect::<Vec<_>>().join(", ");
    if nodes.len() > NAMES_MAX {
        format!("{first_names} and {} more", nodes.len() - NAMES_MAX)
    } else {
        first_names
    }
}

/// Formats the size, duration and rate of a finished transfer, such as
/// `3 MiB in 850 ms (3.5 MiB/s)`.
pub fn speed_summary(bytes: u64, duration: Duration) -> String {
    format!(
        "{} in {} ({}/s)",
        ByteCount(bytes),
        span(duration),
        ByteCount(per_second(bytes, duration))
    )
}

/// Returns the rate of a transfer in bytes per second.
pub fn per_second(bytes: u64, duration: Duration) -> u64 {
    u64::try_from(u128::from(bytes) * 1000 / duration.as_millis().max(1)).unwrap_or(u64::MAX)
}

/// Formats how full a storage node is, as a percentage of its chunk bytes plus its free space.
pub fn fill(load: &StorageLoad) -> String {
    let capacity_bytes = load.chunk_bytes.saturating_add(load.available_bytes).max(1);
    format!("{:.1} %", 100.0 * load.chunk_bytes as f64 / capacity_bytes as f64)
}

/// Formats a value, or returns `?` if it is unknown.
pub fn or_unknown<T: ToString>(value: Option<T>) -> String {
    value.map_or("?".to_owned(), |value| value.to_string())
}

/// Formats the time since the last contact, such as `12.3 s ago`, or `?` if it is unknown.
pub fn ago(silent_ms: Option<u64>) -> String {
    or_unknown(silent_ms.map(|ms| format!("{} ago", span_ms(ms))))
}
