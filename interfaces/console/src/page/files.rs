//! Lists of files: a directory, a search, and the files at risk.

use super::Context;
use super::command::command;
use super::element::{
    banner, button, card, counted, empty, name, parents, row_action, table, time, with_commas,
};
use super::list::{self, List, tick};
use super::past::age;
use super::sharing;
use super::tone::{Icon, Tone};
use crate::action::Action;
use crate::listing::{Listing, Place, Reach, name_of};
use crate::lookup::{Lookup, PageData};
use crate::past::relative;
use crate::route::{Link, Order, Route};
use dfs_client::{Right, ShellCommand};
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::types::unit::ByteCount;
use dfs_core::wire::metadata::{ListEntry, ReferenceKind, SNAPSHOTS_DIRECTORY, UploadList};
use maud::{Html, html};

/// Returns the file or directory that a page shows, unless it is the root.
pub fn subject(route: &Route) -> Option<&FileName> {
    route.place().flatten()
}

/// Returns true for the trash of one file, which holds its earlier versions.
fn is_trash_of_file(lookup: Option<&Lookup>) -> bool {
    matches!(lookup, Some(Lookup { subject: Ok(PageData::Trash(list)), .. }) if list.is_of_file)
}

pub fn title(route: &Route, lookup: Option<&Lookup>) -> String {
    let base = subject(route).map(|name| NameBytes::from(name.base()).to_string());
    let of = |list: &str| base.as_ref().map_or(list.to_owned(), |base| format!("{list} of {base}"));
    match route {
        Route::AtRisk => "Files at risk".to_owned(),
        Route::Search { .. } => format!("Search in {}", base.as_deref().unwrap_or("all files")),
        Route::Trash { .. } if is_trash_of_file(lookup) => of("Versions"),
        Route::Trash { .. } => of("Trash"),
        Route::Activity { .. } => of("Activity"),
        Route::SnapshotRoots | Route::Snapshots { .. } => of("Snapshots"),
        Route::Settings { .. } => of("Settings"),
        Route::Versions { .. } => of("Versions"),
        _ => base.unwrap_or("Files".to_owned()),
    }
}

/// Renders the title, its breadcrumbs, and the links to the other lists.
pub fn heading(context: Context<'_>, route: &Route, lookup: Option<&Lookup>) -> Html {
    let data = lookup.and_then(|lookup| lookup.subject.as_ref().ok());
    let (place, is_file) = match data {
        Some(PageData::Directory(listing)) => (Some(&listing.place), false),
        Some(PageData::File(view)) => (Some(&view.place), true),
        Some(PageData::Trash(list)) => (Some(&list.place), list.is_of_file),
        Some(PageData::Versions(list)) => (Some(&list.place), list.is_of_file),
        _ => (None, matches!(route, Route::File { .. })),
    };

    // The other lists are those of the directory, as it is today.
    let snapshot = place.and_then(|place| place.snapshot.as_ref());
    let is_in_snapshot = snapshot.is_some();
    let original = snapshot.map_or(subject(route).cloned(), |path| path.original());
    let holds_snapshots =
        original.as_ref().is_some_and(|name| name.base() == SNAPSHOTS_DIRECTORY.as_bytes());
    let directory = if is_file || holds_snapshots {
        original.as_ref().and_then(FileName::parent)
    } else {
        original
    };

    let browse = Route::directory(directory.clone());
    let trash = Route::trash(directory.clone());
    let activity = Route::activity(directory.clone());
    let settings = Route::Settings { name: directory.clone() };
    let snapshots =
        directory.map_or(Route::SnapshotRoots, |name| Route::Snapshots { name: Some(name) });
    let current_list = match route {
        Route::AtRisk => Route::AtRisk,
        Route::Trash { .. } if !is_file => trash.clone(),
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
    let reach = lookup.map_or(Reach::ALL, |lookup| lookup.reach);
    let is_shown = |link: &Route| match link {
        Route::AtRisk => context.observation.is_observer && path.is_empty(),
        Route::Trash { .. } | Route::Snapshots { .. } => is_in_snapshot || reach.has_past,
        Route::Activity { .. } | Route::Settings { .. } => reach.may_list,
        _ => true,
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
                h1 { (name(title(route, lookup))) }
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

/// Renders one page of a directory or of a search, with the controls that the viewer can use.
pub fn directory(route: &Route, listing: &Listing) -> Html {
    let (Route::Directory { name: directory, view } | Route::Search { name: directory, view }) =
        route
    else {
        return html! {};
    };
    let Listing { place, rows, .. } = listing;
    let (list, directory) = (List { route, view, rows }, directory.as_ref());
    let table = entries(&list, directory, listing);

    if let Route::Search { .. } = route {
        let next = rows.next.clone().map(|view| route.with_view(view));
        return html! {
            div.toolbar { (list.filter("search", "Search by name", html! { button { "Search" } })) }
            (list::card(html! {
                (table)
                div.count #search data-names=(rows.total) {
                    p.soft role="status" {}
                    @if let Some(next) = next { a.button href=(next) { "Search further" } }
                    button type="button" hidden { "Stop" }
                }
            }))
        };
    }

    let may_add = place.rights.has(Right::Add);
    let may_read = place.rights.has(Right::List) && place.rights.has(Right::Read);
    let search = html! { button hidden {} button formaction="search" { "Search subfolders" } };
    html! {
        @if let Some(path) = &place.snapshot {
            (banner(Tone::Notice, html! { "This is the snapshot " b { (name(&path.snapshot)) } ". It cannot be changed." }))
        } @else if let Some(bucket) = place.bucket.as_ref().filter(|_| place.is_unaccepted) {
            (banner(Tone::Notice, html! {
                "This bucket belongs to " b { (name(&bucket.owner)) } ", who can read all files in it. To change anything here, "
                a href=(Action::AcceptBucket.on(&bucket.name)) { "accept the bucket" } "."
            }))
        }
        div.toolbar {
            @if may_add {
                button.primary type="button" data-choose="files" { "Upload files" }
                button.optional type="button" data-choose="folder" { "Upload a folder" }
                (button(Action::NewFolder.link().with_some("name", directory), "New folder"))
            }
            @if let Some(directory) = directory {
                // `files.js` replaces the link after uploads.
                @if may_read { a.button #archive href=(Link::new("download").with("name", directory)) hidden[listing.entries == Some(0)] { "Download as ZIP" } }
                (sharing::buttons(directory, true, place))
                @if place.may_restore { (button(Action::RestoreSnapshot.on(directory), "Restore this folder")) }
                @if place.may_list_versions() { (button(Route::versions(directory.clone()), "Versions")) }
            }
            @if let Some(bucket) = place.bucket.as_ref().filter(|_| place.snapshot.is_none()) {
                (button(Route::Bucket(bucket.name.clone()), "Bucket settings"))
            }
            @if !place.is_drop_box() { (list.filter("files", "Filter by name", search)) }
        }
        @if let Some(card) = &listing.from_others { (card) }
        @if may_add { (uploader(directory, place.may_replace())) }
        (unfinished(directory, listing.uploads.as_ref()))
        (list::card(html! {
            @if !rows.items.is_empty() { (table) }
            @else if place.is_drop_box() { (empty("You can add files here, but not list them", "Drop files or folders here to upload them.")) }
            @else if rows.next.is_some() { (empty("No match yet", "The next page continues with later names.")) }
            @else if !view.filter.is_empty() { (empty("No match", "No name in this folder contains that text.")) }
            @else { (empty("This folder is empty", if may_add { "Drop files or folders here to upload them." } else { "" })) }
            @if !rows.items.is_empty() && !place.rights.has(Right::List) {
                p.soft { "You may not list this folder. It shows only the way to the folders that are shared with you." }
            }
            (list.footer(listing.entries.filter(|_| view.filter.is_empty())))
        }))
    }
}

/// Returns the buttons for a selection, unless the viewer can do nothing with one.
fn selection_actions(place: &Place) -> Option<Html> {
    let [may_read, may_write] = [Right::Read, Right::Write].map(|right| place.rights.has(right));
    (may_read || may_write).then(|| {
        html! {
            @if may_read { button formaction="download" { "Download" } }
            @if place.may_move() {
                button formaction=(Action::Rename) data-single { "Rename" }
                button formaction=(Action::Move) { "Move" }
            }
            @if may_write { button.danger formaction=(Action::Delete) { "Delete" } }
        }
    })
}

fn entries(list: &List<'_, ListEntry>, directory: Option<&FileName>, listing: &Listing) -> Html {
    let place = &listing.place;
    let actions = selection_actions(place);
    let rows = html! {
        @for entry in &listing.rows.items {
            @let path = name_of(entry);
            @let label = NameBytes::from(relative(path, directory));
            // A search result names its folder.
            @let location = html! {
                @if let Some(folder) = path.parent().filter(|folder| Some(folder) != directory) {
                    small { "in " a href=(Route::directory(folder.clone())) { (name(NameBytes::from(relative(&folder, directory)))) } }
                }
            };
            // A folder that only leads to the viewer's own has no attributes.
            @let is_hidden = matches!(entry, ListEntry::Directory(_)) && entry.attributes().modified == Default::default();
            tr {
                @if actions.is_some() { (tick("name", path, &label)) }
                @match entry {
                    ListEntry::Directory(info) => {
                        th.wide scope="row" { a.entry href=(Route::directory(path.clone())) { (Icon::DIRECTORY) (base(path)) } (location) (listing.marks.of(entry.inode())) }
                        td.number.soft {
                            @match listing.sizes.get(&info.inode) {
                                Some(bytes) => (ByteCount(*bytes)),
                                None if is_hidden => {},
                                None => (counted(info.entries, "entry", "entries")),
                            }
                        }
                    }
                    ListEntry::File(file) => {
                        td.wide { a.entry href=(Route::file(path.clone())) { (Icon::FILE) (base(path)) } (location) (listing.marks.of(entry.inode())) }
                        td.number { (ByteCount(file.size)) }
                    }
                }
                td.number.when.soft.optional[place.may_restore] { @if !is_hidden { (time(entry.attributes().modified)) } }
                @if place.may_restore { (row_action(Action::RestoreSnapshot.on(path), "Restore", label)) }
            }
        }
    };

    let columns = [
        ("Name", "", Some(Order::Name)),
        ("Size", "number", Some(Order::Size)),
        (
            "Modified",
            if place.may_restore { "number optional" } else { "number" },
            Some(Order::Time),
        ),
        ("", "number", None),
    ];
    list.table(&columns[..if place.may_restore { 4 } else { 3 }], actions, rows)
}

/// Renders the unfinished uploads. `files.js` replaces the element after each run.
fn unfinished(directory: Option<&FileName>, list: Option<&UploadList>) -> Html {
    let Some(list) = list.filter(|list| !list.uploads.is_empty()) else {
        return html! { div #unfinished hidden {} };
    };
    let rows = html! {
        @for upload in &list.uploads {
            @let size = upload.size_hint.unwrap_or(0);
            @let label = NameBytes::from(relative(&upload.name, directory));
            tr {
                td.wide { (name(&label)) }
                td.number { (ByteCount(size)) }
                td.when.soft { "idle for " (age(upload.idle_ms)) @if let Some(user) = &*upload.user { ", by " (name(user)) } }
                (row_action(Action::CancelUpload.on(&upload.name).with("id", upload.blob), "Cancel", label))
            }
        }
    };
    let headings = [("Name", ""), ("Size", "number"), ("State", ""), ("", "number")];
    let body = html! {
        (table("Unfinished uploads", &headings, rows))
        @if list.more { p.soft { "There are more. Each folder lists its own." } }
    };
    html! { div #unfinished { (card("Unfinished uploads", "They count against quotas. Upload a file again to continue it.", body)) } }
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
