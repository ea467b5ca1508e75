//! One node in detail: what the metadata leader knows about the node, and what the node reports
//! about itself.

use super::words::{ago, or_unknown};
use crate::admin::cluster::{ClusterNodes, NodeReport};
use crate::files::client::Client;
use crate::operator::failure::{Failure, no_such_node};
use crate::operator::report::moment::{span, span_ms};
use crate::operator::report::{NodeDetailReport, words};
use dfs_core::advice;
use dfs_core::types::id::{NodeId, NodeName, Role};
use dfs_core::types::unit::{ByteCount, count};
use dfs_core::wire::membership::SlowPeer;
use dfs_core::wire::metadata::{MetadataNodeInfo, NodeHealthHistory, StorageNodeInfo};

/// The leader's view of a node, together with the node's own report.
pub struct NodeDetail {
    leader_view: LeaderView,
    report: NodeReport,
}

/// What the metadata leader knows about a node.
enum LeaderView {
    Metadata(MetadataNodeInfo),
    Storage(Box<StorageNodeInfo>, NodeHealthHistory),
}

impl NodeDetail {
    /// Requests the details of a node from the metadata leader and from the node itself.
    pub async fn fetch(
        client: &Client,
        nodes: &ClusterNodes,
        name: NodeName,
    ) -> Result<NodeDetail, Failure> {
        let unknown = || no_such_node(name);
        if name.role == Role::Gateway {
            return Err(unknown().hint(advice!(
                "there are no details for gateways; {} lists the gateways that run on joined \
                 machines",
                "nodes"
            )));
        }

        let (leader_view, address) = if name.role == Role::Metadata {
            let node = nodes
                .metadata
                .iter()
                .find(|node| node.address.node == name.id)
                .ok_or_else(unknown)?;
            (LeaderView::Metadata(node.clone()), node.address.address)
        } else {
            let node = nodes
                .storage
                .iter()
                .find(|node| node.address.node == name.id)
                .ok_or_else(unknown)?;
            let history = client.admin().node_history(name.id).await?;
            (LeaderView::Storage(Box::new(node.clone()), history), node.address.address)
        };

        Ok(NodeDetail { leader_view, report: client.admin().node_report(name, address).await })
    }

    /// Returns the details as labelled lines of text.
    pub fn lines(&self) -> Vec<(&'static str, String)> {
        let mut values = vec![("node", format!("{} at {}", self.report.name, self.report.address))];
        match &self.leader_view {
            LeaderView::Metadata(node) => {
                values
                    .push(("state", format!("{} in term {}", words::member_role(node), node.term)));
                values.push(("log index", or_unknown(node.matched)));
                if !node.leads {
                    values.push(("contact", ago(node.silent_ms)));
                }
            }
            LeaderView::Storage(node, history) => values.extend(storage_values(node, history)),
        }

        values.extend(process_values(&self.report));
        values
    }

    /// Returns the report for JSON.
    pub fn report(&self) -> NodeDetailReport {
        match &self.leader_view {
            LeaderView::Metadata(node) => {
                let build =
                    self.report.description.as_ref().ok().map(|description| description.build);
                NodeDetailReport::metadata(node, build, self.report.process())
            }
            LeaderView::Storage(node, history) => {
                NodeDetailReport::storage(node, history, self.report.process())
            }
        }
    }
}

/// Returns (label, text) pairs with the metadata leader's view of a storage node.
fn storage_values(
    node: &StorageNodeInfo,
    history: &NodeHealthHistory,
) -> Vec<(&'static str, String)> {
    let mut values = vec![
        (
            "state",
            format!("{}; last heartbeat {}", words::storage_state(node), ago(node.silent_ms)),
        ),
        ("store", format!("{}; starts: {}", node.store, node.incarnation)),
        ("class", node.class.to_string()),
    ];
    if let Some(host_disk) = node.disk.as_ref() {
        let text = format!("{host_disk} {}", host_disk.disk.device);
        values.push(("disk", text.trim_end().to_owned()));
    }

    match node.load {
        None => {
            values.push(("space", "unknown: no heartbeat since the leader was elected".to_owned()))
        }
        Some(load) => {
            let free = ByteCount(load.available_bytes);
            let capacity = ByteCount(load.capacity_bytes);
            let used = ByteCount(load.chunk_bytes);
            let chunks = count(load.chunk_count, "chunk", "chunks");
            values.push(("space", format!("{free} free of {capacity}; {used} used by {chunks}")));

            if load.unknown_chunks > 0 {
                let unknown = count(load.unknown_chunks, "chunk", "chunks");
                values
                    .push(("unknown", format!("{unknown} from before a metadata recovery; kept")));
            }

            let pending = count(load.pending_copies, "copy", "copies");
            values.push((
                "transfers",
                format!("{} writes, {} reads, {pending} pending", load.writes, load.reads),
            ));
        }
    }

    if !node.slow_for.is_empty() {
        let lines: Vec<String> =
            node.slow_for.iter().map(|(observer, peer)| slowness_line(*observer, peer)).collect();
        values.push(("slow", lines.join("\n")));
    }

    if !history.changes.is_empty() {
        let lines = history.changes.iter().rev().map(|change| {
            format!(
                "{} ago: {} to {}: {}",
                span(history.now.since(change.at)),
                change.from,
                change.to,
                change.cause
            )
        });
        values.push(("history", lines.collect::<Vec<_>>().join("\n")));
    }

    values
}

/// Describes the latencies that the storage node `observer` measured for a slow peer.
///
/// `times` holds the slow peer's latencies, and `usual` holds the typical ones for comparison.
fn slowness_line(observer: NodeId, peer: &SlowPeer) -> String {
    let SlowPeer { times, usual, .. } = peer;
    let describe = |what: &str, time_ms: u32, usual_ms: u32| {
        format!("{} {what} (usual: {})", span_ms(time_ms.into()), span_ms(usual_ms.into()))
    };
    let copy = describe("per copy", times.copy_ms, usual.copy_ms);
    let round_trip = describe("round trip", times.round_trip_ms, usual.round_trip_ms);
    format!("for {}: {copy}, {round_trip}", NodeName::storage(observer))
}

/// Returns labelled lines with a node's report about its own process.
fn process_values(report: &NodeReport) -> Vec<(&'static str, String)> {
    let process = match &report.description {
        Ok(process) => process,
        Err(cause) => return vec![("process", cause.clone())],
    };

    let ready = if process.ready { "ready" } else { "not ready" };
    let usage = process.process.map_or("?".to_owned(), |usage| {
        let memory = ByteCount(usage.resident_bytes);
        let peak = ByteCount(usage.resident_peak_bytes);
        format!("{} CPU time, {memory} memory (peak: {peak})", span_ms(usage.cpu_ms))
    });

    let actors = process.actors.iter().map(|actor| {
        let restarts = count(actor.restarts, "restart", "restarts");
        let failure = words::last_failure(actor)
            .map_or_else(String::new, |failure| format!("; last {failure}"));
        format!("{} {}, {restarts}{failure}", actor.name, words::actor_state(actor))
    });

    vec![
        (
            "process",
            format!("{ready}, up for {}, version {}", span_ms(process.uptime_ms), process.build),
        ),
        ("usage", usage),
        (
            "metrics",
            process.metrics.map_or("off".to_owned(), |address| format!("http://{address}/metrics")),
        ),
        ("actors", actors.collect::<Vec<_>>().join("\n")),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample::RaftRole;
    use crate::sample::{metadata_node, no_report, report, storage_node};
    use dfs_core::model::{HealthCause, HealthChange};
    use dfs_core::types::id::Incarnation;
    use dfs_core::types::time::ClusterTime;
    use dfs_core::wire::membership::PeerTimes;
    use dfs_core::wire::metadata::Health;

    /// Renders the details in two columns.
    fn text(detail: &NodeDetail) -> String {
        detail
            .lines()
            .iter()
            .map(|(label, text)| format!("{label:11}{}\n", text.replace('\n', "\n           ")))
            .collect()
    }

    /// A dead node's details show why it counts as dead, and mark missing values as unknown.
    #[test]
    fn a_node_that_is_gone_is_shown_with_the_evidence_and_nothing_invented() {
        // Storage node 2 came alive at 1 s and was declared dead at 60 s. The time now is 91 s.
        let change = |at, from, to, cause| HealthChange { at: ClusterTime(at), from, to, cause };
        let changes = vec![
            change(
                1_000,
                Health::Unknown,
                Health::Alive,
                HealthCause::Heartbeat { incarnation: Incarnation(4) },
            ),
            change(
                60_000,
                Health::Suspect,
                Health::Dead,
                HealthCause::Silence { silent_ms: 30_000 },
            ),
        ];
        let times = PeerTimes { copy_ms: 420, round_trip_ms: 1 };
        let usual = PeerTimes { copy_ms: 9, round_trip_ms: 1 };
        let slow_for = vec![(NodeId(5), SlowPeer { node: NodeId(2), times, usual })];
        let node = StorageNodeInfo {
            health: Health::Dead,
            silent_ms: Some(61_000),
            slow_for,
            ..storage_node(2)
        };
        let leader_view = LeaderView::Storage(
            Box::new(node),
            NodeHealthHistory { now: ClusterTime(91_000), changes },
        );
        let detail = NodeDetail { leader_view, report: no_report("storage-2") };

        let screen = text(&detail);
        for lines in [
            "state      dead; last heartbeat 1 min 1 s ago\n",
            "space      unknown: no heartbeat since the leader was elected\n",
            "slow       for storage-5: 420 ms per copy (usual: 9 ms), 1 ms round trip (usual: 1 \
             ms)\n",
            "history    31.0 s ago: suspect to dead: no heartbeat for 30.0 s\n           1 min \
             30 s ago: unknown to alive: ",
            "process    no response\n",
        ] {
            assert!(screen.contains(lines), "{lines} is not in\n{screen}");
        }

        let NodeDetailReport::Storage(json) = detail.report() else {
            panic!("it is a storage node")
        };
        assert!(json.node.state == "dead" && !json.process.responding, "{json:?}");

        // A metadata leader whose log index is unknown shows a question mark for it.
        let silent_ms = None;
        let leader_view = LeaderView::Metadata(metadata_node(1, RaftRole::Leader, silent_ms));
        let leader = NodeDetail { leader_view, report: report("metadata-1") };
        assert!(
            text(&leader).contains(
                "state      leader in term 1\nlog index  ?\nprocess    ready, up for 5.0 s"
            )
        );
    }
}
