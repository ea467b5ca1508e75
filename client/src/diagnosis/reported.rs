//! The words for each problem that the leader reports: what is wrong, and what to do.

use super::{Cause, Problem};
use dfs_core::health::{MACHINES_MIN, Problem as Reported};
use dfs_core::id::{NodeId, NodeName};
use dfs_core::limit::REPLICATION_MAX;
use dfs_core::repair::{RepairSummary, WaitReason};
use dfs_core::settings::write_quorum;
use dfs_core::unit::count;
use dfs_core::wire::metadata::{ClusterSummary, Health, MemberFault, MetadataNodeInfo, UnhealthyNode};

/// A message names at most this many nodes.
const NAMED_NODES_MAX: usize = 4;
const RECOVER: &str = "meta recover --help";
const ROTATE: &str = "certs rotate --recovery-key recovery.key";

/// What to do about a problem.
struct Remedy {
    advice: String,
    command: Option<String>,
}

fn advise(advice: impl Into<String>) -> Remedy {
    Remedy { advice: advice.into(), command: None }
}

impl Remedy {
    /// Adds a command with these arguments of `dfs-cli`.
    fn run(self, arguments: impl AsRef<str>) -> Remedy {
        Remedy { command: Some(format!("dfs-cli {}", arguments.as_ref())), ..self }
    }
}

pub(super) fn explain(problem: &Reported, summary: &ClusterSummary) -> Problem {
    let (message, Remedy { advice, command }) = words(problem, summary);
    Problem { cause: Cause::Reported(problem.clone()), message, advice, command }
}

fn words(problem: &Reported, summary: &ClusterSummary) -> (String, Remedy) {
    let at_least = if summary.repair.more { "at least " } else { "" };
    let chunks_have = |chunks: &u64| format!("{at_least}{}", count(*chunks, "chunk has", "chunks have"));
    match problem {
        Reported::MetadataOutdated(node) => (
            format!(
                "the metadata is an old copy: {node} has seen later changes, so files are neither served nor deleted"
            ),
            advise("keep all data directories, and recover the metadata").run(RECOVER),
        ),
        Reported::HistoryRefused(nodes) => (
            format!(
                "{} another recovery of the metadata that outranks this one",
                count(*nodes, "storage node knows", "storage nodes know")
            ),
            advise("start the metadata of that recovery, or recover again while the storage nodes are running")
                .run(RECOVER),
        ),
        Reported::UnknownChunks(bytes) => (
            format!("storage nodes keep {bytes} of files that a recovery has lost"),
            advise("if you miss files, recover a newer backup; otherwise free the space").run("meta discard-unknown"),
        ),
        Reported::CopiesUnchecked => (
            "the leader has not finished its search for missing copies".to_owned(),
            advise("wait: it searches after each election, and after the death of a node"),
        ),
        Reported::ChunksUnavailable(chunks) => (
            format!("{at_least}{} cannot be read", count(*chunks, "chunk", "chunks")),
            advise("start the storage nodes that are down, and keep their disks; list the files")
                .run("fsck --unavailable"),
        ),
        Reported::ChunksWithLastCopy(chunks) => {
            (format!("{} only one live copy left", chunks_have(chunks)), missing_copies(&summary.repair))
        }
        Reported::ChunksUnderReplicated(chunks) => {
            (format!("{} too few copies", chunks_have(chunks)), missing_copies(&summary.repair))
        }
        Reported::StorageDisksHang(nodes) => {
            let remedy = advise("check the disk, or drain the node");
            let remedy = match nodes.first() {
                Some(node) => remedy.run(format!("drain {}", NodeName::storage(*node))),
                None => remedy,
            };
            (format!("the disk of {} does not respond", storage_names(nodes)), remedy)
        }
        Reported::NoRoomForBackup(nodes) => (
            format!("a backup of the metadata does not fit on {}, and freeing space needs one", storage_names(nodes)),
            advise("make room on these disks"),
        ),
        Reported::MetadataNodesDegraded(nodes) => degraded_members(*nodes, summary),
        Reported::MetadataNodesDiverged(nodes) => (
            format!(
                "{} diverged from the others: {}",
                count(*nodes, "metadata node has", "metadata nodes have"),
                member_names(summary, |node| node.differs)
            ),
            advise(
                "move the data directory of such a node aside, keep it, and run `dfs-cli disks replace NODE` on its \
                 machine (without the service: --join)",
            ),
        ),
        Reported::MetadataNodeFaulty(node, fault) => faulty_member(NodeName::metadata(*node), *fault),
        Reported::StorageNodesDegraded(_) => degraded_storage(summary),
        Reported::UploadsRefused(reason) => (
            format!("uploads cannot be acknowledged: {reason}"),
            advise("start the storage nodes that are down, free space or add nodes; see their state").run("nodes"),
        ),
        Reported::FewHosts(1) => (
            "all storage nodes are on one host: files survive the loss of a disk, but not of the host".to_owned(),
            advise("for production, add storage nodes on other hosts"),
        ),
        Reported::FewHosts(hosts) => (
            format!("the storage nodes are on only {hosts} hosts, so the copies of an acknowledgement share hosts"),
            advise("add storage nodes on other hosts"),
        ),
        Reported::Incomplete { metadata_nodes, storage_hosts } => incomplete(*metadata_nodes, *storage_hosts),
        Reported::IssuerExposed(node) => (
            format!(
                "the removed {} knows the key with which the cluster signs certificates",
                NodeName::metadata(*node)
            ),
            advise("replace that key").run(ROTATE),
        ),
        Reported::IssuerLost => (
            "a recovery has lost the key with which the cluster signs, so nobody can join or renew".to_owned(),
            advise("give it a new one").run(ROTATE),
        ),
        Reported::KeysUnknown(nodes) => (
            format!(
                "a recovery has lost the record of {}, whose certificates are no longer renewed",
                storage_names(nodes)
            ),
            advise("use the recovery key on each of these machines").run("certs renew --recovery-key recovery.key"),
        ),
        Reported::WriteDomainsLowered(domains) => (
            format!(
                "write_domains_max is {domains}: the loss of {} can lose acknowledged files",
                count(*domains, "host", "hosts")
            ),
            advise("raise the setting when enough hosts are back")
                .run(format!("settings set write_domains_max={}", write_quorum(REPLICATION_MAX))),
        ),
    }
}

fn incomplete(metadata_nodes: u64, storage_hosts: u64) -> (String, Remedy) {
    let [metadata, storage] = [metadata_nodes, storage_hosts].map(|present| MACHINES_MIN.saturating_sub(present));
    let lacking = [
        (metadata > 0).then(|| count(metadata, "more metadata node", "more metadata nodes")),
        (storage > 0).then(|| count(storage, "more machine with disks", "more machines with disks")),
    ];
    let lacking = lacking.into_iter().flatten().collect::<Vec<_>>().join(" and ");
    let (role, uses) = if metadata > 0 { ("metadata", metadata) } else { ("storage", storage) };
    (
        format!("to work without any one machine, the cluster needs {lacking}"),
        advise("run `dfs-cli join INVITATION --data DIR` on each new machine; make the invitation")
            .run(format!("invite {role} --uses {uses}")),
    )
}

/// Returns what helps the chunks with too few copies. The reason for which most of them are stuck decides.
fn missing_copies(repair: &RepairSummary) -> Remedy {
    let is_lost = |reason| matches!(reason, WaitReason::NoCopyLeft | WaitReason::LastCopyBad);
    let stuck = repair.held_back.iter().filter(|(reason, _)| reason.is_stuck() && !is_lost(**reason));
    let advice = match stuck.max_by_key(|(_, chunks)| **chunks).map(|(reason, _)| *reason) {
        None => "wait for repair, and stop no other node".to_owned(),
        Some(WaitReason::Maintenance) => "start the node that is in maintenance, or end its maintenance".to_owned(),
        Some(reason @ WaitReason::NoSource) => format!("{reason}: start them"),
        Some(reason) => format!("{reason}: start the storage nodes that are down, or add one"),
    };
    advise(advice + "; list the files").run("fsck")
}

fn degraded_members(nodes: u64, summary: &ClusterSummary) -> (String, Remedy) {
    let names = member_names(summary, MetadataNodeInfo::is_degraded);
    let message =
        format!("{} not replicating or not voting: {names}", count(nodes, "metadata node is", "metadata nodes are"));
    let remedy = match summary.metadata_troubled.iter().find(|node| !node.responds()) {
        Some(node) => {
            advise(format!("start {}, and stop no other metadata node", NodeName::metadata(node.address.node)))
        }
        None => advise("stop no other metadata node until all have caught up; see their progress").run("nodes"),
    };
    (message, remedy)
}

fn faulty_member(node: NodeName, fault: MemberFault) -> (String, Remedy) {
    match fault {
        MemberFault::DiskHangs => (
            format!("{node} cannot store log entries: its disk hangs"),
            advise("check or replace its disk, and stop no other metadata node"),
        ),
        MemberFault::Stalled => (format!("{node} responds, but stores no log entries"), advise("read its log")),
        MemberFault::HasLostEntries => (
            format!("{node} has committed changes that the leader lacks, and may have their only copy"),
            advise("keep its data directory, and recover the metadata").run(RECOVER),
        ),
        MemberFault::RunsTwice(address) => {
            (format!("{node} runs twice"), advise(format!("stop the process at {address}, which has no vote")))
        }
    }
}

/// Names the degraded storage nodes. The advice is for the first, which is the worst.
fn degraded_storage(summary: &ClusterSummary) -> (String, Remedy) {
    let nodes: Vec<&UnhealthyNode> = summary.storage_troubled.iter().filter(|node| node.is_degraded()).collect();
    let name = |node: &UnhealthyNode| NodeName::storage(node.address.node);
    let state = |node: &UnhealthyNode| match node.health {
        Health::Dead => ("is dead", "start it again, or remove it if it will not return"),
        Health::Suspect => ("is silent", "start it if it is down; otherwise check its network"),
        _ if node.unreachable.is_some() => ("is unreachable for other nodes", "check its network and firewall"),
        _ => ("is read-only", "its disk is full or has failed: make room or replace it"),
    };
    let message = list(nodes.iter().map(|node| format!("{} {}", name(node), state(node).0)).collect());
    let more = if summary.storage_troubled_more > 0 { "; other nodes have problems too" } else { "" };
    let remedy = match nodes[..] {
        [] => advise("see the state of all nodes").run("nodes"),
        [node] => advise(format!("{}; see the details", state(node).1)).run(format!("why {}", name(node))),
        [node, ..] => advise(format!("begin with {}: {}; see all nodes", name(node), state(node).1)).run("nodes"),
    };
    (message + more, remedy)
}

fn storage_names(nodes: &[NodeId]) -> String {
    list(nodes.iter().map(|node| NodeName::storage(*node).to_string()).collect())
}

fn member_names(summary: &ClusterSummary, is_listed: fn(&MetadataNodeInfo) -> bool) -> String {
    let nodes = summary.metadata_troubled.iter().filter(|node| is_listed(node));
    list(nodes.map(|node| NodeName::metadata(node.address.node).to_string()).collect())
}

fn list(mut items: Vec<String>) -> String {
    if items.len() > NAMED_NODES_MAX {
        let more = items.split_off(NAMED_NODES_MAX).len();
        items.push(format!("and {more} more"));
    }
    items.join(", ")
}
