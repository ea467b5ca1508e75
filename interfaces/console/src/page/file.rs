//! The page of one file, which shows where its chunks are stored and why.

use super::Context;
use super::command::{actions, advice, capitalised};
use super::element::{
    button, card, counted, empty, facts, main_button, node_link, pager, table, time, with_commas,
};
use super::nodes::storage_badge;
use super::sharing;
use super::tone::Tone;
use crate::action::Action;
use crate::chunk_map::{ChunkMap, MappedChunk};
use crate::listing::{FileView, Preview};
use crate::route::{Link, Route};
use dfs_client::report::words;
use dfs_client::report::words::type_text;
use dfs_client::{FileInfo, Right, ShellCommand};
use dfs_core::types::id::{ChunkIndex, NodeId, NodeName};
use dfs_core::types::unit::ByteCount;
use dfs_core::wire::metadata::{ChunkExplanation, FileType, Health};
use maud::{Html, html};
use std::collections::BTreeSet;

/// Maximum number of nodes in the explanation of a chunk.
const NODES_MAX: usize = 12;
/// The map has at least this many columns, so that the chunks of a small file are not stretched.
const COLUMNS_MIN: usize = 16;
/// The fraction of its column that a cell fills. The rest is the gap to the next cell.
const CELL_FILL: f64 = 0.86;

/// Renders a file with its actions. Observers also see its chunks, and the least healthy one.
pub fn page(context: Context<'_>, view: &FileView) -> Html {
    let FileView { file, preview: shown, chunks: map, place, sharing: shared } = view;
    let path = &file.name;
    let download = Link::new("download").with("name", path);
    let may = |right| place.rights.has(right);

    let on_file = |verb| ShellCommand::dfs(verb).option("--name", path);
    let commands = actions([
        ("Explain its state and past repairs", on_file("why")),
        ("Check every copy", on_file("verify")),
        ("List its chunks", on_file("stat")),
        ("Download it", on_file("download")),
    ]);

    html! {
        div.toolbar {
            @if may(Right::Read) && file.attributes.file_type == FileType::Regular { (main_button(&download, "Download")) }
            @if place.may_restore { (button(Action::RestoreSnapshot.on(path), "Restore")) }
            @if file.attributes.file_type == FileType::Regular { (sharing::buttons(path, false, place)) }
            @if place.may_move() { (button(Action::Rename.on(path), "Rename")) (button(Action::Move.on(path), "Move")) }
            @if place.may_list_versions() { (button(Route::versions(path.clone()), "Versions")) }
            // Elsewhere, earlier contents are in the trash.
            @else if place.snapshot.is_none() && may(Right::ListHistory) { (button(Route::trash(path.clone()), "Versions")) }
            @if may(Right::Write) { (button(Action::Delete.on(path), "Delete")) }
        }
        (preview(shown.as_ref(), &download, file.size))
        (shared)
        @if let Some(map) = map {
            (chunks(context, map))
            @if let Some(worst) = &map.worst { (explanation(context, worst)) }
            div.grid { (card("Details", "", details(file))) (card("Commands", "", commands)) }
        } @else {
            (card("Details", "", details(file)))
        }
    }
}

/// Renders a picture, or the beginning of a text of `size` bytes.
pub fn preview(preview: Option<&Preview>, download: impl std::fmt::Display, size: u64) -> Html {
    html! {
        @match preview {
            Some(Preview::Picture) => div.card.preview { img src=(download.to_string()) alt="Preview"; },
            Some(Preview::Text(text)) => div.card.preview {
                pre tabindex="0" role="region" aria-label="Preview" { (text) }
                @if (text.len() as u64) < size { p.soft { "This is only the beginning of the file." } }
            },
            None => {}
        }
    }
}

fn details(file: &FileInfo) -> Html {
    facts([
        ("Type", html! { (type_text(file.attributes.file_type)) }),
        (
            "Size",
            html! { (ByteCount(file.size)) @if file.size >= 1024 { " " small { (counted(file.size, "byte", "bytes")) } } },
        ),
        ("Copies", html! { (file.replication) }),
        ("Modified", html! { (time(file.attributes.modified)) " UTC" }),
        ("Revision", html! { (file.revision()) }),
    ])
}

/// Returns true if a storage node is known and not dead.
fn is_live(context: Context<'_>, node: NodeId) -> bool {
    context.observation.storage_node(node).is_some_and(|node| node.health != Health::Dead)
}

/// Counts a chunk's replicas on live nodes.
///
/// An erasure-coded chunk that can survive N more failures counts as N + 1 replicas, but at most
/// `replication`.
fn count_live_replicas(context: Context<'_>, chunk: &MappedChunk, replication: usize) -> usize {
    let Some(group) = &chunk.coded else {
        return chunk.holders.iter().filter(|node| is_live(context, **node)).count();
    };

    // Returns true if `node` has the shard `index`, which may be a data or a parity chunk.
    let is_held = |index: ChunkIndex, node: NodeId| {
        group
            .holders_beside(index)
            .iter()
            .any(|holder| holder.node == node && holder.held.has(index.slot()))
    };
    let replicas = group
        .worth_in_copies(chunk.index, |index, node| is_live(context, node) && is_held(index, node));
    (replicas as usize).min(replication)
}

/// Renders one entry of the chunk map's legend.
fn legend_entry(class: &str, text: &str) -> Html {
    html! {
        li { svg aria-hidden="true" { rect class=(class) x="1" y="1" width="14" height="10" rx="2" {} } (text) }
    }
}

/// Draws a column for each chunk, and a row for each node that has a replica of one.
fn chunks(context: Context<'_>, map: &ChunkMap) -> Html {
    let ChunkMap { file, bytes, chunks, .. } = map;
    let page_from = |from| Route::File { name: file.name.clone(), from };
    let pager = pager([
        ("First chunks", (bytes.start > 0).then(|| page_from(0))),
        ("Next chunks", (bytes.end < file.size).then(|| page_from(bytes.end))),
    ]);

    if chunks.is_empty() {
        return card(
            "Chunks",
            "",
            html! {
                (empty("No chunks", "Empty files and holes take up no space on storage nodes.")) (pager)
            },
        );
    }

    let nodes: BTreeSet<NodeId> = chunks
        .iter()
        .flat_map(|chunk| [&chunk.holders, &chunk.damaged])
        .flatten()
        .copied()
        .collect();
    let replication = usize::from(file.replication.max(1));
    let live_replicas = |chunk: &MappedChunk| count_live_replicas(context, chunk, replication);
    let tone = |replicas| Tone::of_copies(replicas, file.replication);
    let replicas_min = chunks.iter().map(live_replicas).min().unwrap_or_default();

    // `cell` draws one chunk's rectangle, with a tooltip. Widths and heights are percentages of the
    // row.
    let width = 100.0 / chunks.len().max(COLUMNS_MIN) as f64;
    let cell = |column: usize, class: &str, height: usize| {
        let chunk = &chunks[column];
        html! {
            rect class=(class) x=(format!("{:.2}%", width * column as f64))
                width=(format!("{:.2}%", width * CELL_FILL)) y={ (100 - height) "%" } height={ (height) "%" } rx="2" {
                title {
                    "Chunk " (chunk.blob) ":" (chunk.index) " at " (ByteCount(chunk.offset)) ": "
                    (live_replicas(chunk)) " of " (replication) " copies are live"
                    @if chunk.coded.is_some() { ", if its parity is counted as copies" }
                }
            }
        }
    };

    let body = html! {
        div.map {
            span { b { "Live copies" } (tone(replicas_min).badge(format_args!("{replicas_min} of {replication}"))) }
            svg role="img" aria-label={ "Each chunk has at least " (replicas_min) " of " (replication) " live copies" } {
                @for (column, replicas) in chunks.iter().map(live_replicas).enumerate() {
                    // Draw a chunk without live replicas at full height, so that it stays visible.
                    @let height = if replicas == 0 { 100 } else { 100 * replicas.min(replication) / replication };
                    (cell(column, &format!("level {}", tone(replicas).class()), height))
                }
            }
            @for node in nodes {
                @let held_chunks = chunks.iter().filter(|chunk| chunk.holders.contains(&node)).count();
                span {
                    (node_link(NodeName::storage(node)))
                    @if let Some(info) = context.observation.storage_node(node) { (storage_badge(info)) }
                }
                svg role="img"
                    aria-label={ "Stores " (held_chunks) " of these " (chunks.len()) " chunks" } {
                    @for (column, chunk) in chunks.iter().enumerate() {
                        @if chunk.damaged.contains(&node) { (cell(column, "replica damaged", 100)) }
                        @else if chunk.holders.contains(&node) {
                            (cell(column, if is_live(context, node) { "replica" } else { "replica offline" }, 100))
                        }
                    }
                }
            }
        }
        ul.legend {
            (legend_entry("replica", "Live copy"))
            (legend_entry("replica offline", "Copy on a dead node"))
            (legend_entry("replica damaged", "Damaged or missing"))
        }
        (pager)
    };

    let aside = html! {
        (counted(chunks.len() as u64, "chunk", "chunks")) " of up to " (ByteCount(file.chunk_size.bytes().into()))
        @if chunks.iter().any(|chunk| chunk.coded.is_some()) { ", erasure coded" }
        @if *bytes != (0..file.size) { ", from " (ByteCount(bytes.start)) " to " (ByteCount(bytes.end)) }
    };
    card("Chunks on nodes", aside, body)
}

/// Explains a chunk's state, and why each node has or lacks a replica of it.
fn explanation(context: Context<'_>, chunk: &ChunkExplanation) -> Html {
    let rows = html! {
        @for (verdict, node) in chunk.nodes.iter().take(NODES_MAX) {
            @let info = context.observation.storage_node(*node);
            tr {
                th scope="row" { (node_link(NodeName::storage(*node))) }
                td.optional { @if let Some(info) = info { (words::place(info)) } }
                td { @if let Some(info) = info { (storage_badge(info)) } }
                td.wide { (capitalised(words::verdict_text(*verdict))) }
            }
        }
    };
    let headings = [("Node", ""), ("Location", "optional"), ("State", ""), ("This chunk", "")];

    let state = html! { "Chunk " (chunk.chunk) " has " (chunk.live) " of " (chunk.replication) " live copies" };
    let mut summary = vec![("State", state)];
    // `waits` is the reason why the chunk's repair is delayed.
    if let Some(reason) = chunk.waits {
        summary.push(("Waits", html! { (advice(&reason.to_string().into())) }));
    }
    summary.push(("What to do", advice(&words::next_for_chunk(chunk))));

    let omitted_nodes = chunk.nodes.len().saturating_sub(NODES_MAX) as u64;

    let body = html! {
        (facts(summary))
        (table("Nodes", &headings, rows))
        @if omitted_nodes > 0 { p.soft { "And " (with_commas(omitted_nodes)) " more." } }
    };
    card("Why", "No chunk above is in a worse state than this one", body)
}
