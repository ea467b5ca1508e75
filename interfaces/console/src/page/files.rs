//! Lists of files: a directory, the files at risk, and the trash.

use super::Context;
use super::command::command;
use super::element::{
    banner, button, card, counted, empty, name, pager, parents, rounded, row_action, table, time,
    with_commas,
};
use super::tone::{Icon, Tone};
use crate::action::Action;
use crate::listing::{Listing, SEARCHED_NAMES_MAX, SnapshotPath, name_of, parent};
use crate::route::{Link, ListView, Order, Route};
use dfs_client::{Right, ShellCommand};
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::types::unit::ByteCount;
use dfs_core::wire::metadata::{
    DeletedFile, DeletedPage, ListEntry, ReferenceKind, RemovalReason, Versioning,
};
use maud::{Html, html};
use std::time::Duration;

/// Returns the file or directory that a page shows, unless it is the root.
pub fn subject(route: &Route) -> Option<&FileName> {
    match route {
        Route::Directory { name, .. }
        | Route::Snapshots { name }
        | Route::Trash { name, .. }
        | Route::Activity { name, .. }
        | Route::Settings { name } => name.as_ref(),
        Route::File { name, .. } | Route::Versions { name, .. } => Some(name),
        _ => None,
    }
}

pub fn title(route: &Route) -> String {
    let base = subject(route).map(|name| NameBytes::from(name.base()).to_string());
    let of = |list: &str| base.as_ref().map_or(list.to_owned(), |base| format!("{list} of {base}"));
    match route {
        Route::AtRisk => "Files at risk".to_owned(),
        Route::Trash { .. } => of("Trash"),
        Route::Activity { .. } => of("Activity"),
        Route::SnapshotRoots | Route::Snapshots { .. } => of("Snapshots"),
        Route::Settings { .. } => of("Settings"),
        Route::Versions { .. } => of("Versions"),
        _ => base.unwrap_or("Files".to_owned()),
    }
}

/// Renders the title, its breadcrumbs, and the links to the other lists.
pub fn heading(context: Context<'_>, route: &Route) -> Html {
    // The other lists are those of the directory, as it is today.
    let directory = match route {
        Route::File { name, .. } => parent(name),
        _ => subject(route).cloned(),
    };
    let past_path = directory.as_ref().and_then(SnapshotPath::parse);
    let is_in_snapshot = past_path.is_some();
    let directory = past_path.map_or(directory, |path| path.original());

    let browse = Route::directory(directory.clone());
    let trash = Route::Trash { name: directory.clone(), after: None };
    let activity = Route::activity(directory.clone());
    let settings = Route::Settings { name: directory.clone() };
    let snapshots =
        directory.map_or(Route::SnapshotRoots, |name| Route::Snapshots { name: Some(name) });
    let current_list = match route {
        Route::AtRisk => Route::AtRisk,
        Route::Trash { .. } => trash.clone(),
        Route::Activity { .. } => activity.clone(),
        Route::Settings { .. } => settings.clone(),
        Route::SnapshotRoots | Route::Snapshots { .. } => snapshots.clone(),
        _ if is_in_snapshot => snapshots.clone(),
        _ => browse.clone(),
    };

    // `files_below` counts the files that are below their replication factor.
    let files_at_risk =
        context.observation.report.as_ref().map_or(0, |report| report.summary.repair.files_below);
    let at_risk = if files_at_risk > 0 {
        format!("At risk ({})", with_commas(files_at_risk))
    } else {
        "At risk".to_owned()
    };
    let path = subject(route).map_or_default(FileName::as_bytes);
    let lists = [
        ("Browse", browse),
        ("Trash", trash),
        ("Activity", activity),
        ("Snapshots", snapshots),
        ("Settings", settings),
        (at_risk.as_str(), Route::AtRisk),
    ];
    // Only users who may monitor the cluster (observers) get the link to the files at risk.
    let is_shown = |link: &Route| {
        (context.observation.is_observer && path.is_empty()) || *link != Route::AtRisk
    };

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
fn base(path: &FileName) -> Html {
    name(NameBytes::from(path.base()))
}

/// Renders one page of a directory, with the controls that the viewer can use there.
pub fn directory(route: &Route, listing: &Listing) -> Html {
    let Route::Directory { name: directory, after, view } = route else { return html! {} };
    let snapshot = directory.as_ref().and_then(SnapshotPath::parse);
    let may_add = listing.rights.has(Right::Add) && snapshot.is_none();
    let may_write = may_add && listing.rights.has(Right::Write);
    let has_versions =
        listing.bucket.as_ref().is_some_and(|bucket| bucket.versioning != Versioning::Off);

    // Another order compares all names that were read, so it has no further pages.
    let page = |after| Route::Directory { name: directory.clone(), after, view: view.clone() };
    let next_page =
        listing.next.clone().filter(|_| view.order == Order::Name).map(|name| page(Some(name)));
    let searched = with_commas(SEARCHED_NAMES_MAX as u64);

    html! {
        @if let Some(path) = &snapshot {
            (banner(Tone::Notice, html! { "This is the snapshot " b { (name(&path.snapshot)) } ". It cannot be changed." }))
        } @else if let Some(bucket) = listing.bucket.as_ref().filter(|_| listing.is_unaccepted) {
            (banner(Tone::Notice, html! {
                "This bucket belongs to " b { (name(&bucket.owner)) } ", who can read all files in it. To change anything here, "
                a href=(Action::AcceptBucket.on(&bucket.name)) { "accept the bucket" } "."
            }))
        }
        div.toolbar {
            @if may_add {
                button.primary type="button" data-choose="files" { "Upload files" }
                button.optional type="button" data-choose="folder" { "Upload a folder" }
                (button(Action::NewFolder.link().with_some("name", directory.as_ref()), "New folder"))
            }
            @if let Some(directory) = directory {
                @if snapshot.is_some() { (button(Action::RestoreSnapshot.on(directory), "Restore this folder")) }
                @else if has_versions { (button(Route::versions(directory.clone()), "Versions")) }
            }
            @if let Some(bucket) = listing.bucket.as_ref().filter(|_| snapshot.is_none()) {
                (button(Route::Bucket(bucket.name.clone()), "Bucket settings"))
            }
            form role="search" action="files" {
                @if let Some(directory) = directory { input type="hidden" name="name" value=(directory); }
                input type="search" name="filter" value=(view.filter) placeholder="Filter by name" aria-label="Filter by name";
            }
        }
        @if may_add { (uploader(directory.as_ref(), listing.may_replace())) }
        // After Back, a browser would restore the ticks by position, and so tick other files.
        form.card #listing autocomplete="off" {
            @if may_write {
                div.selection hidden {
                    span aria-live="polite" {}
                    button formaction=(Action::Rename) data-single { "Rename" }
                    button formaction=(Action::Move) { "Move" }
                    button.danger formaction=(Action::Delete) { "Delete" }
                }
            }
            @if !listing.entries.is_empty() { (entries(directory.as_ref(), view, listing, may_write, snapshot.is_some())) }
            @else if may_add && listing.is_drop_box() { (empty("You can add files here, but not list them", "Drop files or folders here to upload them.")) }
            @else if next_page.is_some() { (empty("No match yet", html! { "None of the next " (searched) " names matches." })) }
            @else if !view.filter.is_empty() { (empty("No match", "No name in this folder contains that text.")) }
            @else if may_add { (empty("This folder is empty", "Drop files or folders here to upload them.")) }
            @else { (empty("No entries", "The folder is empty or does not exist.")) }
            @if !listing.entries.is_empty() && !listing.rights.has(Right::List) {
                p.soft { "You may not list this folder. It shows only the way to the folders that are shared with you." }
            }
            @if view.order != Order::Name && listing.next.is_some() {
                p.soft { "Only the first " (searched) " names were compared." }
            }
            (pager([("First entries", after.is_some().then(|| page(None))), ("Next entries", next_page)]))
        }
    }
}

fn entries(
    directory: Option<&FileName>,
    view: &ListView,
    listing: &Listing,
    may_select: bool,
    may_restore: bool,
) -> Html {
    let heading = |text: &str, order: Order, class: &str| {
        let link = Route::Directory {
            name: directory.cloned(),
            after: None,
            view: ListView { order, ..view.clone() },
        };
        let direction = if order == Order::Name { "ascending" } else { "descending" };
        html! { th scope="col" class=(class) aria-sort=[(order == view.order).then_some(direction)] { a href=(link) { (text) } } }
    };

    html! {
        div.scroll { table {
            thead { tr {
                @if may_select { td.tick { input #all type="checkbox" aria-label="Select all"; } }
                (heading("Name", Order::Name, "")) (heading("Size", Order::Size, "number")) (heading("Modified", Order::Time, "number optional"))
                @if may_restore { td {} }
            } }
            tbody {
                @for entry in &listing.entries {
                    @let path = name_of(entry);
                    @let label = NameBytes::from(path.base());
                    // A folder that only leads to the viewer's own has no attributes.
                    @let is_hidden = matches!(entry, ListEntry::Directory(_)) && entry.attributes().modified == Default::default();
                    tr {
                        @if may_select { td.tick { input type="checkbox" name="name" value=(path) aria-label={ "Select " (label) }; } }
                        @match entry {
                            ListEntry::Directory(info) => {
                                th.wide scope="row" { a.entry href=(Route::directory(path.clone())) { (Icon::DIRECTORY) (base(path)) } }
                                td.number.soft {
                                    @match listing.sizes.get(&info.inode) {
                                        Some(bytes) => (ByteCount(*bytes)),
                                        None if is_hidden => {},
                                        None => (counted(info.entries, "entry", "entries")),
                                    }
                                }
                            }
                            ListEntry::File(file) => {
                                td.wide { a.entry href=(Route::file(path.clone())) { (Icon::FILE) (base(path)) } }
                                td.number { (ByteCount(file.size)) }
                            }
                        }
                        td.number.optional.soft { @if !is_hidden { (time(entry.attributes().modified)) } }
                        @if may_restore { (row_action(Action::RestoreSnapshot.on(path), "Restore", label)) }
                    }
                }
            }
        } }
    }
}

/// Renders the hidden parts that `files.js` shows during uploads.
fn uploader(directory: Option<&FileName>, may_replace: bool) -> Html {
    html! {
        section.card #uploads hidden data-url=(Link::new("upload").with_some("name", directory)) aria-label="Uploads" {
            header { p role="status" {} button type="button" { "Cancel" } }
            progress aria-label="Progress" {}
            ul.failures {}
        }
        input #files type="file" multiple hidden;
        input #folder type="file" webkitdirectory hidden;
        dialog #conflict aria-labelledby="conflict-title" data-forbidden[!may_replace] {
            form.fields method="dialog" {
                h2 #conflict-title { "Replace " bdi {} "?" }
                p { "A file with this name exists." }
                label.check { input type="checkbox"; "Do the same for the other files" }
                div.buttons { button value="skip" autofocus { "Skip" } button.danger value="replace" { "Replace" } }
            }
        }
    }
}

/// Renders the files that lack replicas, from the leader's last report.
pub fn at_risk(context: Context<'_>) -> Html {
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
            p { "More files are missing copies. To list them all: " (command(&ShellCommand::dfs("fsck"))) }
        }
    };
    context.grey_if_stale(card("Files with missing copies", "Fewest copies first", body))
}

/// Renders one page of the trash.
pub fn trash(context: Context<'_>, route: &Route, page: &DeletedPage) -> Html {
    let span = |milliseconds| rounded(Duration::from_millis(milliseconds));
    let rows = html! {
        @for item in &page.files {
            @let size = if let ListEntry::File(file) = &item.entry { Some(ByteCount(file.size)) } else { None };
            tr {
                td.wide {
                    span.entry { (if size.is_some() { Icon::FILE } else { Icon::DIRECTORY }) span { (name(item.entry.text())) br; small { (item.reason) " " (span(item.removed_ms)) " ago" @if let Some(by) = &*item.by { " by " (name(by)) } } } }
                }
                td.number.optional { @if let Some(size) = size { (size) } }
                td.minor { (item.time_left(span)) }
                (row_action(restoring_link(item), "Restore", item.entry.text()))
            }
        }
    };
    let headings =
        [("Name", ""), ("Size", "number optional"), ("Expires in", "minor"), ("", "number")];

    let page_after = |after| Route::Trash { name: subject(route).cloned(), after };
    let next_page = page.next.clone().map(|after| page_after(Some(after.into())));
    let body = html! {
        @if !page.files.is_empty() {
            @if let Some(directory) = subject(route) {
                div.toolbar { (button(Action::Undelete.on(directory).with("kind", "directory"), "Undo the last deletion")) }
            }
            (table("Trash", &headings, rows))
            @if context.viewer.is_admin && subject(route).is_none() {
                p.soft { "To free the space now, delete all of these for good: " (command(&ShellCommand::dfs("purge --all"))) }
            }
        }
        @else if next_page.is_none() { (empty("Nothing to restore", "Deleted and replaced files stay here for a while.")) }
        (pager([("First items", Some(page_after(None)).filter(|first| first != route)), ("Next items", next_page)]))
    };

    let total = context
        .observation
        .report
        .as_ref()
        .filter(|_| subject(route).is_none())
        .map(|report| ByteCount(report.summary.restorable_bytes));
    card(
        "Deleted and replaced files",
        html! { @if let Some(total) = total { (total) " can be restored" } },
        body,
    )
}

/// Returns the link to the form that restores an item.
fn restoring_link(item: &DeletedFile) -> Link {
    let link = Action::Undelete.on(name_of(&item.entry));
    match (&item.entry, item.reason) {
        (ListEntry::Directory(_), _) => link.with("kind", "directory"),
        // The file has no name left, so its inode number identifies it.
        (ListEntry::File(file), RemovalReason::Deleted) if file.links == 0 => {
            link.with("id", file.inode)
        }
        // The file still has other hard links, so restore it by the deleted name.
        (ListEntry::File(_), RemovalReason::Deleted) => link,
        (ListEntry::File(file), RemovalReason::Replaced | RemovalReason::Overwritten) => {
            link.with("id", file.revision())
        }
    }
}
