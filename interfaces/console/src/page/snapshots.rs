//! The pages that list the directories with snapshots, and one directory's snapshots.
//!
//! The ordinary directory pages show the files inside a snapshot.

use super::Context;
use super::command::{actions, command};
use super::element::{button, card, counted, empty, name, table, time, with_commas};
use super::tone::Icon;
use crate::action::Action;
use crate::listing;
use crate::route::Route;
use crate::snapshot_list::{FoundSnapshot, SnapshotList};
use dfs_client::ShellCommand;
use dfs_core::types::name::FileName;
use dfs_core::types::unit::ByteCount;
use dfs_core::wire::metadata::{RootInfo, SnapshotAuthor, SnapshotSchedule};
use maud::{Html, html};
use std::cmp::Reverse;

/// Maximum number of directories on the page.
const ROOTS_MAX: usize = 200;

/// Renders the directories with snapshots, sorted by the bytes that only snapshots keep
/// (`kept_bytes`).
pub fn roots(context: Context<'_>, roots: &[RootInfo]) -> Html {
    if roots.is_empty() {
        let suggestion = "An administrator can take or schedule them on a folder's page Snapshots.";
        return html! { div.card { (empty("No snapshots", suggestion)) } };
    }

    let mut largest: Vec<&RootInfo> = roots.iter().collect();
    largest.sort_by_key(|root| Reverse(root.kept_bytes));

    let rows = html! {
        @for root in largest.iter().take(ROOTS_MAX) {
            @let route = Route::Snapshots { name: FileName::new(&root.directory).ok() };
            tr {
                th.wide scope="row" { a.entry href=(route) { (Icon::DIRECTORY) (name(root.directory.or_root())) } }
                td.optional { (root.schedule) }
                td.number { (ByteCount(root.kept_bytes)) }
            }
        }
    };

    let headings = [("Name", ""), ("Schedule", "optional"), ("Only in snapshots", "number")];
    let body = html! {
        (table("Folders with snapshots", &headings, rows))
        @if roots.len() > ROOTS_MAX {
            p { "To list all " (roots.len()) ": " (command(&ShellCommand::dfs("snapshot list"))) }
        }
    };
    let total =
        context.observation.report.as_ref().map(|report| ByteCount(report.summary.snapshot_bytes));
    card(
        "Folders with snapshots",
        html! { @if let Some(total) = total { "Snapshots keep " (total) } },
        body,
    )
}

/// Shows the snapshots that contain `directory`, each with a link to the directory in it.
pub fn list(context: Context<'_>, directory: Option<&FileName>, list: &SnapshotList) -> Html {
    let rows = html! {
        @for FoundSnapshot { info, root, path } in &list.snapshots {
            @let is_own = root.as_ref() == directory;
            tr {
                th.wide scope="row" {
                    a.entry href=(Route::directory(path.clone())) {
                        (Icon::DIRECTORY) span { (info.name) @if info.is_held { " " small { "held" } } }
                    }
                    @if !is_own { small { "of /" (name(listing::prefix(root.as_ref()))) } }
                }
                td.number.when.soft { (time(info.time)) }
                td.optional {
                    @match &info.author {
                        SnapshotAuthor::Schedule => "the schedule",
                        SnapshotAuthor::Administrator(user)
                        | SnapshotAuthor::User(user)
                        | SnapshotAuthor::Mirror(user) => (user),
                    }
                }
                // The sums of another directory's snapshot say nothing about this one.
                td.number.optional { @if is_own { (with_commas(info.files)) } }
                td.number.optional { @if is_own { (ByteCount(info.bytes)) } }
            }
        }
    };
    let headings = [
        ("Name", ""),
        ("Taken", "number"),
        ("By", "optional"),
        ("Files", "number optional"),
        ("Size", "number optional"),
    ];

    let link = |action: Action| action.link().with_some("name", directory);
    let scheduled = list.roots.iter().filter(|root| root.schedule != SnapshotSchedule::default());
    let body = html! {
        @if list.snapshots.is_empty() { (empty("No snapshots", "An administrator can take or schedule them.")) }
        @else { (table("Snapshots", &headings, rows)) }
        @for root in scheduled { p.soft { "The schedule of " (name(root.directory.or_root())) " keeps " (root.schedule) "." } }
    };

    html! {
        div.toolbar {
            @if list.may_take {
                (button(link(Action::TakeSnapshot), "Take a snapshot"))
                @if context.viewer.is_admin { (button(link(Action::Schedule), "Schedule snapshots")) }
            }
        }
        (card("Snapshots", counted(list.snapshots.len() as u64, "snapshot", "snapshots"), body))
        @if let Some(newest) = list.snapshots.iter().find(|snapshot| snapshot.root.as_ref() == directory) {
            @let on_newest = |verb| ShellCommand::dfs(verb).path(listing::prefix(directory)).operand(&newest.info.name);
            (card("Commands", "", actions([
                ("Show changes since the latest snapshot", on_newest("snapshot diff")),
                ("Show what restoring it would undo", on_newest("snapshot restore").words("--dry-run")),
            ])))
        }
    }
}
