//! The page of one node: the leader's view of it, its own report, and its events.

use super::command::{actions, advice};
use super::element::{card, counted, empty, facts, rounded, with_commas};
use super::nodes::{certificate, fill, lag, member_badge, storage_badge};
use super::tone::Tone;
use super::{Context, events};
use dfs_client::report::moment::span_ms;
use dfs_client::report::words;
use dfs_client::{NodeReport, ShellCommand};
use dfs_core::types::id::{NodeName, Role};
use dfs_core::types::unit::ByteCount;
use dfs_core::wire::metadata::{
    Decision, Health, MetadataNodeInfo, NodeDescription, NodeMode, StorageNodeInfo,
};
use maud::{Html, html};
use std::time::Duration;

/// Maximum number of events in the history.
const EVENTS_MAX: usize = 30;

/// Renders a node's page. `report` is `None` if the cluster has no such node.
pub fn page(context: Context<'_>, name: NodeName, report: Option<&NodeReport>) -> Html {
    let Some(report) = report else {
        let unknown = empty("Unknown node", "It may have been removed.");
        return html! { div.title { h1 { (name) } } (context.outage_notice()) div.card { (unknown) } };
    };

    let observation = context.observation;
    // Look up the leader's view of the node, as a storage node or as a metadata node (a Raft
    // member).
    let storage = if name.role == Role::Storage { observation.storage_node(name.id) } else { None };
    let member =
        if name.role == Role::Metadata { observation.metadata_node(name.id) } else { None };
    let history = observation
        .events
        .iter()
        .rev()
        .filter(|(_, event)| is_about(&event.decision, name))
        .take(EVENTS_MAX);

    let state =
        storage.map(storage_facts).or_else(|| member.map(|member| member_facts(context, member)));
    let (process, tree) = match &report.description {
        Ok(description) => (process(context, description), supervision_tree(description)),
        Err(cause) => (
            empty("The node is not responding", cause),
            empty("Unknown", "Only the node itself can report its actors."),
        ),
    };

    html! {
        div.title {
            h1 { (name) }
            @if observation.has_leader {
                @if let Some(node) = storage { (storage_badge(node)) }
                @if let Some(node) = member { (member_badge(node)) }
            }
            p { (report.address) @if let Some(node) = storage { " in " (dfs_client::report::words::place(node)) } }
        }
        (context.outage_notice())
        div.grid {
            (context.grey_if_stale(card(
                "State",
                "As seen by the leader",
                state.unwrap_or_else(|| empty("Unknown", "")),
            )))
            (card("Process", "As reported by the node", process))
            (card("Supervision tree", "Failed actors are restarted", tree))
            (card("Commands", "", commands(name, storage)))
        }
        (card("History", "Times are in UTC", events::list(context, history)))
    }
}

/// Returns true if an event from the cluster's event log concerns the node `name`.
fn is_about(decision: &Decision, name: NodeName) -> bool {
    match *decision {
        Decision::LeaderElected { leader: node, .. }
        | Decision::MetadataNodeRemoved { member: node, .. } => name == NodeName::metadata(node),
        Decision::MetadataNodeAdded { member, .. } => name == NodeName::metadata(member.node),
        _ => decision.storage_node().map(NodeName::storage) == Some(name),
    }
}

/// Renders the time since the leader last heard from a node.
fn ago(silent_ms: Option<u64>) -> Html {
    html! { @if let Some(silent_ms) = silent_ms { (span_ms(silent_ms)) " ago" } @else { "none under this leader" } }
}

/// Renders the leader's view of a storage node.
fn storage_facts(node: &StorageNodeInfo) -> Html {
    let mut rows = vec![("Last heartbeat", ago(node.silent_ms))];
    if let Some(load) = &node.load {
        let pending = counted(load.pending_copies, "copy", "copies");
        rows.extend([
            ("Fill", fill(load)),
            ("Chunks", html! { (with_commas(load.chunk_count)) ", using " (ByteCount(load.chunk_bytes)) }),
            ("Disk", html! { (ByteCount(load.available_bytes)) " free of " (ByteCount(load.capacity_bytes)) }),
            (
                "Disk errors",
                html! { @if load.disk_errors > 0 { (Tone::Warning.badge(load.disk_errors)) } @else { "none" } },
            ),
            ("Transfers", html! { (load.writes) " in, " (load.reads) " out, " (pending) " pending" }),
        ]);
    }

    rows.push(("Starts", html! { (node.incarnation) }));
    facts(rows)
}

/// Renders the leader's view of a metadata node.
fn member_facts(context: Context<'_>, node: &MetadataNodeInfo) -> Html {
    let mut rows = vec![
        ("Term", html! { (node.term) }),
        ("Log index", html! { (node.matched.map_or("unknown".to_owned(), with_commas)) }),
        ("Vote", html! { @if node.votes { "yes" } @else { "not until it has caught up" } }),
    ];
    if !node.leads {
        rows.extend([("Lag", lag(context, node)), ("Last contact", ago(node.silent_ms))]);
    }
    if let Some(fault) = node.fault {
        rows.push(("Fault", advice(&dfs_client::advice!("it {}", words::member_fault(fault)))));
    }

    facts(rows)
}

/// Renders a node's own report about its process.
fn process(context: Context<'_>, node: &NodeDescription) -> Html {
    let readiness =
        if node.ready { Tone::Good.badge("ready") } else { Tone::Warning.badge("not ready") };
    let mut rows = vec![
        ("State", readiness),
        ("Up for", html! { (rounded(Duration::from_millis(node.uptime_ms))) }),
        ("Version", html! { (node.build) }),
        ("Certificate", certificate(node.certificate_expires, context.now)),
    ];

    if let Some(usage) = node.process {
        let memory = html! { (ByteCount(usage.resident_bytes)) " " small { "at most " (ByteCount(usage.resident_peak_bytes)) } };
        rows.extend([("CPU time", html! { (span_ms(usage.cpu_ms)) }), ("Memory", memory)]);
    }
    if let Some(address) = node.metrics {
        rows.push(("Metrics", html! { code { "http://" (address) "/metrics" } }));
    }

    facts(rows)
}

/// Renders a node's actors with their states and restarts.
fn supervision_tree(node: &NodeDescription) -> Html {
    html! {
        b { (node.role) " supervisor" }
        ul.tree {
            @for actor in &node.actors {
                @let restarts = counted(actor.restarts, "restart", "restarts");
                @let tone = if actor.running { Tone::Good } else { Tone::Critical };
                li {
                    span { (actor.name) }
                    (tone.badge(words::actor_state(actor)))
                    span.number { @if actor.restarts > 0 { b { (restarts) } } @else { small { (restarts) } } }
                    @if let Some(failure) = words::last_failure(actor) { small { "Failed " (failure) } }
                }
            }
        }
    }
}

/// Renders the commands that are useful in the node's current state. `storage` is `None` for a
/// metadata node.
fn commands(name: NodeName, storage: Option<&StorageNodeInfo>) -> Html {
    let on_node = |verb| ShellCommand::dfs(verb).operand(name.to_string());
    let show = ("Show it in the terminal", on_node("nodes"));
    let Some(node) = storage else {
        return actions([show, ("Replace or remove it", ShellCommand::dfs("meta --help"))]);
    };

    let mut commands = vec![("Show what depends on it", on_node("why")), show];
    let remove = ("Remove it from the cluster", on_node("nodes remove"));
    match (node.mode, node.health) {
        (NodeMode::Active, Health::Dead) => commands.push(remove),
        (NodeMode::Active, _) => commands.extend([
            ("Before a reboot", on_node("maintenance").words("--for 1h")),
            ("Move all data off it", on_node("drain")),
        ]),
        (NodeMode::Draining, _) => {
            commands.extend([("Follow the drain", on_node("drain")), remove])
        }
        (NodeMode::Maintenance { .. } | NodeMode::Removed, _) => {
            commands.push(("Return it to service", on_node("nodes activate")));
        }
    }
    actions(commands)
}
