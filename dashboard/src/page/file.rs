//! One file: where its chunks are, and why.

use super::Context;
use super::command::{actions, advice, capitalised, option};
use super::element::{card, counted, empty, facts, grouped, node_link, pager, table, time};
use super::nodes::storage_badge;
use super::tone::Tone;
use crate::chunk_map::{ChunkMap, MappedChunk};
use crate::route::Route;
use dfs_client::FileInfo;
use dfs_client::report::words;
use dfs_client::report::words::type_text;
use dfs_core::id::ChunkIndex;
use dfs_core::id::{NodeId, NodeName};
use dfs_core::repair::ChunkExplanation;
use dfs_core::unit::ByteCount;
use dfs_core::wire::metadata::Health;
use maud::{Markup, html};
use std::collections::BTreeSet;

/// Maximum number of nodes in the explanation of a chunk.
const NODES_MAX: usize = 12;
/// The map has at least this many columns, so that the chunks of a small file are not stretched.
const COLUMNS_MIN: usize = 16;

pub fn page(context: Context<'_>, map: &ChunkMap) -> Markup {
    let name = option("name", map.file.name.as_bytes());
    let commands = actions([
        ("Explain it, with past repairs", format!("dfs-cli why {name}")),
        ("Check every copy", format!("dfs-cli verify {name}")),
        ("List its chunks", format!("dfs-cli stat {name}")),
        ("Download it", format!("dfs-cli download {name}")),
    ]);
    html! {
        (chunks(context, map))
        @if let Some(worst) = &map.worst { (explanation(context, worst)) }
        div.grid { (card("Details", "", details(&map.file))) (card("Commands", "", commands)) }
    }
}

/// Shows a file without its chunks.
pub fn details_only(file: &FileInfo) -> Markup {
    card("Details", "", details(file))
}

fn details(file: &FileInfo) -> Markup {
    facts([
        ("Type", html! { (type_text(file.attributes.file_type)) }),
        ("Size", html! { (ByteCount(file.size)) " " small { (counted(file.size, "byte", "bytes")) } }),
        ("Copies", html! { (file.replication) }),
        ("Modified", html! { (time(file.attributes.modified)) " UTC" }),
        ("Revision", html! { (file.revision()) }),
    ])
}

/// Draws a column for each chunk, and a row for each node that has a replica of one.
fn chunks(context: Context<'_>, map: &ChunkMap) -> Markup {
    let ChunkMap { file, bytes, chunks, .. } = map;
    let from = |from| Route::File { name: file.name.clone(), from };
    let pager = pager([
        ("First chunks", (bytes.start > 0).then(|| from(0))),
        ("Next chunks", (bytes.end < file.size).then(|| from(bytes.end))),
    ]);
    if chunks.is_empty() {
        return card(
            "Chunks",
            "",
            html! { (empty("No chunks", "Empty files and holes need no storage node.")) (pager) },
        );
    }
    let nodes: BTreeSet<NodeId> =
        chunks.iter().flat_map(|chunk| [&chunk.holders, &chunk.damaged]).flatten().copied().collect();
    let known = |node: NodeId| context.observation.storage_node(node);
    let is_live = |node: NodeId| known(node).is_some_and(|node| node.health != Health::Dead);
    let wanted = usize::from(file.replication.max(1));
    let live = |chunk: &MappedChunk| match &chunk.coded {
        Some(group) => {
            let is_held = |index: ChunkIndex, node| {
                group.holders_beside(index).iter().any(|it| it.node == node && it.held.has(index.slot()))
            };
            (group.worth_in_copies(chunk.index, |index, node| is_live(node) && is_held(index, node)) as usize)
                .min(wanted)
        }
        None => chunk.holders.iter().filter(|node| is_live(**node)).count(),
    };
    let tone = |copies| Tone::of_copies(copies, file.replication);
    let fewest = chunks.iter().map(live).min().unwrap_or_default();
    let width = 100.0 / chunks.len().max(COLUMNS_MIN) as f64;
    // `height` is in per cent of the row.
    let cell = |column: usize, class: &str, height: usize| {
        let chunk = &chunks[column];
        html! {
            rect class=(class) x=(format!("{:.2}%", width * column as f64)) width=(format!("{:.2}%", width * 0.86))
                y={ (100 - height) "%" } height={ (height) "%" } rx="2" {
                title {
                    "Chunk " (chunk.blob) ":" (chunk.index) " at " (ByteCount(chunk.offset)) ": "
                    (live(chunk)) " of " (wanted) " copies are live"
                    @if chunk.coded.is_some() { ", if its parity is counted as copies" }
                }
            }
        }
    };
    let key = |class: &str, text: &str| {
        html! {
            li { svg aria-hidden="true" { rect class=(class) x="1" y="1" width="14" height="10" rx="2" {} } (text) }
        }
    };
    let body = html! {
        div.map {
            span { b { "Live copies" } (tone(fewest).badge(format_args!("{fewest} of {wanted}"))) }
            svg role="img" aria-label={ "Each chunk has at least " (fewest) " of " (wanted) " live copies" } {
                @for (column, copies) in chunks.iter().map(live).enumerate() {
                    @let height = if copies == 0 { 100 } else { 100 * copies.min(wanted) / wanted };
                    (cell(column, &format!("level {}", tone(copies).class()), height))
                }
            }
            @for node in nodes {
                @let held = chunks.iter().filter(|chunk| chunk.holders.contains(&node)).count();
                span {
                    (node_link(NodeName::storage(node))) @if let Some(known) = known(node) { (storage_badge(known)) }
                }
                svg role="img" aria-label={ "Has " (held) " of these " (chunks.len()) " chunks" } {
                    @for (column, chunk) in chunks.iter().enumerate() {
                        @if chunk.damaged.contains(&node) { (cell(column, "replica damaged", 100)) }
                        @else if chunk.holders.contains(&node) {
                            (cell(column, if is_live(node) { "replica" } else { "replica away" }, 100))
                        }
                    }
                }
            }
        }
        ul.legend {
            (key("replica", "Live copy"))
            (key("replica away", "Copy on a dead node"))
            (key("replica damaged", "Damaged or missing"))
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

fn explanation(context: Context<'_>, chunk: &ChunkExplanation) -> Markup {
    let rows = html! {
        @for (verdict, node) in chunk.nodes.iter().take(NODES_MAX) {
            @let known = context.observation.storage_node(*node);
            tr {
                th scope="row" { (node_link(NodeName::storage(*node))) }
                td.optional { @if let Some(known) = known { (dfs_client::report::words::place(known)) } }
                td { @if let Some(known) = known { (storage_badge(known)) } }
                td.wide { (capitalised(words::verdict_text(*verdict))) }
            }
        }
    };
    let headings = [("Node", ""), ("Location", "optional"), ("State", ""), ("This chunk", "")];
    let waits = chunk.waits.map(|reason| ("Waits", html! { (advice(&reason.to_string())) }));
    let state = html! { "Chunk " (chunk.chunk) " has " (chunk.live) " of " (chunk.replication) " live copies" };
    let more = chunk.nodes.len().saturating_sub(NODES_MAX) as u64;
    let body = html! {
        (facts([("State", state)].into_iter().chain(waits).chain([("What to do", advice(words::next_for_chunk(chunk)))])))
        (table("Nodes", &headings, rows))
        @if more > 0 { p.soft { "And " (grouped(more)) " more." } }
    };
    card("Why", "No chunk above is in a worse state than this one", body)
}
