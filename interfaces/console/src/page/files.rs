//! Lists of files: a directory, the files at risk, and the trash.

use super::Context;
use super::command::{command, option};
use super::element::{
    card, counted, empty, name, pager, parents, rounded, table, time, with_commas,
};
use super::tone::{Icon, Tone};
use crate::route::Route;
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::types::unit::ByteCount;
use dfs_core::wire::metadata::{
    DeletedFile, DeletedPage, EntryPage, ListEntry, ReferenceKind, RemovalReason,
};
use maud::{Markup, html};
use std::time::Duration;

/// Returns the file or directory that a page shows, unless it is the root.
pub fn subject(route: &Route) -> Option<&FileName> {
    match route {
        Route::Directory { name, .. } | Route::Snapshots { name } => name.as_ref(),
        Route::File { name, .. } => Some(name),
        _ => None,
    }
}

pub fn title(route: &Route) -> String {
    match route {
        Route::AtRisk => "Files at risk".to_owned(),
        Route::Trash { .. } => "Trash".to_owned(),
        Route::SnapshotRoots => "Snapshots".to_owned(),
        Route::Snapshots { name: None } => "Snapshots of all files".to_owned(),
        Route::Snapshots { name: Some(name) } => {
            format!("Snapshots of {}", NameBytes::from(name.base()))
        }
        _ => subject(route)
            .map_or("Files".to_owned(), |name| NameBytes::from(name.base()).to_string()),
    }
}

/// Renders the title, its breadcrumbs, and the links to the other lists.
pub fn heading(context: Context<'_>, route: &Route) -> Markup {
    let current_list = match route {
        Route::AtRisk => Route::AtRisk,
        Route::Trash { .. } => Route::TRASH,
        Route::SnapshotRoots | Route::Snapshots { .. } => Route::SnapshotRoots,
        _ => Route::ROOT,
    };

    // `files_below` counts the files that are below their replication factor.
    let files_at_risk =
        context.observation.report.as_ref().map_or(0, |report| report.summary.repair.files_below);
    let at_risk = if files_at_risk > 0 {
        format!("At risk ({})", with_commas(files_at_risk))
    } else {
        "At risk".to_owned()
    };
    let path = subject(route).map(FileName::as_bytes).unwrap_or_default();
    let lists = [
        ("Browse", Route::ROOT),
        (at_risk.as_str(), Route::AtRisk),
        ("Trash", Route::TRASH),
        ("Snapshots", Route::SnapshotRoots),
    ];
    // Only users who may monitor the cluster (observers) get the link to the files at risk.
    let is_shown = |link: &Route| context.observation.is_observer || *link != Route::AtRisk;

    html! {
        div.title {
            div {
                @if !path.is_empty() {
                    nav aria-label="Path" {
                        ol.path {
                            li { a href=(Route::ROOT) { "Files" } }
                            @for parent in parents(path) {
                                li { a href=(Route::directory(parent.clone())) { (base(&parent)) } }
                            }
                        }
                    }
                }
                h1 { (name(title(route))) }
            }
            nav.switch aria-label="File lists" {
                @for (text, link) in lists.into_iter().filter(|(_, link)| is_shown(link)) {
                    a href=(link) aria-current=[(link == current_list).then_some("true")] { (text) }
                }
            }
        }
    }
}

/// Renders a path's last component.
fn base(path: &FileName) -> Markup {
    name(NameBytes::from(path.base()))
}

/// Renders one page of a directory's entries.
pub fn directory(route: &Route, page: &EntryPage) -> Markup {
    let rows = html! {
        @for entry in &page.entries {
            tr {
                @match entry {
                    ListEntry::Directory(directory) => {
                        th.wide scope="row" {
                            a.entry href=(Route::directory(directory.name.clone())) {
                                (Icon::DIRECTORY) (base(&directory.name))
                            }
                        }
                        td.number.soft { (counted(directory.entries, "entry", "entries")) }
                        td.optional {}
                        td.number.optional.soft { (time(directory.attributes.modified)) }
                    }
                    ListEntry::File(file) => {
                        td.wide { a.entry href=(Route::file(file.name.clone())) { (Icon::FILE) (base(&file.name)) } }
                        td.number { (ByteCount(file.size)) }
                        td.number.optional { (file.replication) }
                        td.number.optional.soft { (time(file.attributes.modified)) }
                    }
                }
            }
        }
    };

    // Link to the first page unless this is the first, and to the next page if there are more
    // entries.
    let page_after = |after| Route::Directory { name: subject(route).cloned(), after };
    let first_page = Some(page_after(None)).filter(|first| first != route);
    let next_page = match page.entries.last() {
        Some(last) if page.more => Some(page_after(Some(last.text()))),
        _ => None,
    };

    let headings = [
        ("Name", ""),
        ("Size", "number"),
        ("Copies", "number optional"),
        ("Modified (UTC)", "number optional"),
    ];
    html! {
        div.card {
            @if !page.entries.is_empty() { (table("Entries", &headings, rows)) }
            @else if *route == Route::ROOT {
                (empty("No files yet", html! { "Upload one with " (command("dfs-cli upload --file FILE")) }))
            }
            @else { (empty("No entries", "The directory is empty or does not exist.")) }
            (pager([("First entries", first_page), ("Next entries", next_page)]))
        }
    }
}

/// Renders the files that lack replicas, from the leader's last report.
pub fn at_risk(context: Context<'_>) -> Markup {
    let Some(report) = &context.observation.report else { return html! {} };
    let Some(degraded) = &report.degraded else {
        return context
            .grey_if_stale(html! { div.card { (empty("Not known yet", "The leader is searching for missing copies.")) } });
    };
    if degraded.files.is_empty() && !degraded.more {
        let explanation = "Each chunk has all its copies on nodes that are not dead.";
        return context
            .grey_if_stale(html! { div.card { (empty("No file is at risk", explanation)) } });
    }

    let rows = html! {
        @for file in &degraded.files {
            @let label = name(&file.reference.name);
            @let live_replicas = file.lacking.fewest_live().unwrap_or(file.copies.into());
            tr {
                td.wide {
                    @match file.reference.role.kind() {
                        ReferenceKind::File | ReferenceKind::Snapshot => a.entry href=(Route::file(file.reference.name.clone())) { (Icon::FILE) (label) },
                        ReferenceKind::Upload => span.entry { (Icon::FILE) span { (label) " " small { "being uploaded" } } },
                        ReferenceKind::Trash | ReferenceKind::Displaced => span.entry { (Icon::FILE) span { (label) " " small { "in the trash" } } },
                        // These have no page to link to.
                        ReferenceKind::OlderVersion | ReferenceKind::Part | ReferenceKind::Held => span.entry { (Icon::FILE) span { (label) (file.reference.role.suffix()) } },
                    }
                }
                td { (Tone::of_copies(live_replicas, file.copies).badge(format_args!("{live_replicas} of {}", file.copies))) }
                td.number.optional { (with_commas(file.lacking.total())) }
                // `lacking` counts chunks by their number of live replicas. Index 0 means none.
                td.number.optional { (with_commas(file.lacking.0[0])) }
            }
        }
    };
    let headings = [
        ("Name", ""),
        ("Live copies", ""),
        ("Chunks missing copies", "number optional"),
        ("Unreadable chunks", "number optional"),
    ];

    let body = html! {
        (table("Files at risk", &headings, rows))
        @if degraded.more {
            p { "More files are missing copies. To list them all: " (command("dfs-cli fsck")) }
        }
    };
    context.grey_if_stale(card("Files with missing copies", "Fewest copies first", body))
}

/// Renders one page of the trash, with the command that restores each item.
pub fn trash(context: Context<'_>, route: &Route, page: &DeletedPage) -> Markup {
    let span = |milliseconds| rounded(Duration::from_millis(milliseconds));
    let rows = html! {
        @for item in &page.files {
            @let size = if let ListEntry::File(file) = &item.entry { Some(ByteCount(file.size)) } else { None };
            tr.stacked {
                td.wrap {
                    span.entry { (if size.is_some() { Icon::FILE } else { Icon::DIRECTORY }) (name(item.entry.text())) }
                }
                td.number.optional { @if let Some(size) = size { (size) } }
                td.optional { (item.reason) " " (span(item.removed_ms)) " ago" }
                td.minor { (item.time_left(span)) }
                td.wrap { (command(&restoring_command(item))) }
            }
        }
    };
    let headings = [
        ("Name", ""),
        ("Size", "number optional"),
        ("Removed", "optional"),
        ("Expires in", "minor"),
        ("To restore it", ""),
    ];

    let next_page = page.next.clone().map(|after| Route::Trash { after: Some(after.into()) });
    let body = html! {
        @if !page.files.is_empty() { (table("Trash", &headings, rows)) }
        @else if next_page.is_none() { (empty("Nothing to restore", "Deleted and replaced files stay here for a while.")) }
        (pager([("First items", (*route != Route::TRASH).then_some(Route::TRASH)), ("Next items", next_page)]))
    };

    let total = context
        .observation
        .report
        .as_ref()
        .map(|report| ByteCount(report.summary.restorable_bytes));
    card(
        "Deleted and replaced files",
        html! { @if let Some(total) = total { (total) " can be restored" } },
        body,
    )
}

/// Returns a command that restores an item without overwriting an existing file.
fn restoring_command(item: &DeletedFile) -> String {
    let arguments = match (&item.entry, item.reason) {
        (ListEntry::Directory(directory), _) => {
            format!("--recursive {}", option("name", directory.name.as_bytes()))
        }
        // The file has no name left, so its inode number identifies it.
        (ListEntry::File(file), RemovalReason::Deleted) if file.links == 0 => {
            format!("--id {}", file.inode)
        }
        // The file still has other hard links, so restore it by the deleted name.
        (ListEntry::File(file), RemovalReason::Deleted) => option("name", file.name.as_bytes()),
        // Newer contents have taken the name, so restore the old ones as `NAME.restored`.
        (ListEntry::File(file), RemovalReason::Replaced | RemovalReason::Overwritten) => {
            format!(
                "--id {} {}",
                file.revision(),
                option("to", &[file.name.as_bytes(), b".restored"].concat())
            )
        }
    };
    format!("dfs-cli undelete {arguments}")
}
