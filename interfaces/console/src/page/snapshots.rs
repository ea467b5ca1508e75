//! The pages that list the directories with snapshots, and one directory's snapshots.
//!
//! The ordinary directory pages show the files inside a snapshot.

use super::Context;
use super::command::{actions, command};
use super::element::{card, counted, empty, name, table, time, with_commas};
use super::tone::Icon;
use crate::listing;
use crate::route::Route;
use dfs_client::ShellCommand;
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::types::unit::ByteCount;
use dfs_core::wire::metadata::{RootInfo, SNAPSHOTS_DIRECTORY, SnapshotAuthor, SnapshotInfo};
use maud::{Html, html};
use std::cmp::Reverse;

/// Maximum number of directories on the page.
const ROOTS_MAX: usize = 200;

/// Renders the directories with snapshots, sorted by the bytes that only snapshots keep
/// (`kept_bytes`).
pub fn roots(context: Context<'_>, roots: &[RootInfo]) -> Html {
    if roots.is_empty() {
        let suggestion = html! { "Take one each day with " (command(&ShellCommand::dfs("snapshot schedule DIRECTORY --daily 7"))) };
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
        (table("Directories with snapshots", &headings, rows))
        @if roots.len() > ROOTS_MAX {
            p { "To list them all: " (command(&ShellCommand::dfs("snapshot list"))) }
        }
    };
    let total =
        context.observation.report.as_ref().map(|report| ByteCount(report.summary.snapshot_bytes));
    card(
        "Directories with snapshots",
        html! { @if let Some(total) = total { "Snapshots keep " (total) } },
        body,
    )
}

/// Shows the snapshots of `root`, the newest first, with links to `directory` in each.
pub fn list(
    root: Option<&FileName>,
    directory: Option<&FileName>,
    snapshots: &[SnapshotInfo],
) -> Html {
    let Some(newest) = snapshots.last() else {
        return html! { div.card { (empty("No snapshots", "An administrator can take or schedule them.")) } };
    };

    let prefix = listing::prefix(root);
    let part =
        NameBytes::from(listing::prefix(directory).strip_prefix(&prefix[..]).unwrap_or_default());
    let rows = html! {
        @for info in snapshots.iter().rev() {
            @let path = NameBytes::concat(&[&prefix, SNAPSHOTS_DIRECTORY.as_bytes(), b"/", info.name.as_bytes(), b"/", &part]);
            tr {
                th.wide scope="row" {
                    a.entry href=[FileName::new(path.without_slash()).ok().map(Route::directory)] {
                        (Icon::DIRECTORY) span { (info.name) @if info.is_held { " " small { "held" } } }
                    }
                }
                td.number.optional.soft { (time(info.time)) }
                td.optional {
                    @match &info.author {
                        SnapshotAuthor::Schedule => "the schedule",
                        SnapshotAuthor::Administrator(user)
                        | SnapshotAuthor::User(user)
                        | SnapshotAuthor::Mirror(user) => (user),
                    }
                }
                td.number.optional { (with_commas(info.files)) }
                td.number { (ByteCount(info.bytes)) }
            }
        }
    };
    let headings = [
        ("Name", ""),
        ("Taken (UTC)", "number optional"),
        ("By", "optional"),
        ("Files", "number optional"),
        ("Size", "number"),
    ];

    let on_newest = |verb| ShellCommand::dfs(verb).path(&prefix).operand(&newest.name);
    let commands = actions([
        ("Show changes since the latest snapshot", on_newest("snapshot diff")),
        ("Show what restoring it would undo", on_newest("snapshot restore").words("--dry-run")),
    ]);

    let aside = counted(snapshots.len() as u64, "snapshot", "snapshots");
    html! {
        (card("Snapshots", aside, table("Snapshots", &headings, rows)))
        (card("Commands", "", commands))
    }
}
