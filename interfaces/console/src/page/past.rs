//! The trash, and the versions of objects.

use super::Context;
use super::element::{button, empty, name, rounded, row_action, time};
use super::files::subject;
use super::list::{self, List, tick};
use super::tone::Icon;
use crate::action::Action;
use crate::action::restore::id_of;
use crate::action::versions::version_number;
use crate::past::{PastList, relative};
use crate::route::{Order, Route};
use dfs_client::{FileName, NameBytes, Right, Rights};
use dfs_core::types::unit::ByteCount;
use dfs_core::wire::metadata::{DeletedFile, ListEntry, ObjectSummary, RemovalReason};
use maud::{Html, html};
use std::time::Duration;

pub fn age(milliseconds: u64) -> String {
    rounded(Duration::from_millis(milliseconds))
}

/// Returns true if the rights allow a copy of an older file.
fn may_copy(rights: Rights) -> bool {
    rights.has(Right::ReadHistory) && rights.has(Right::Add)
}

pub fn trash(context: Context<'_>, route: &Route, page: &PastList<DeletedFile>) -> Html {
    let Route::Trash { view, .. } = route else { return html! {} };
    let (list, directory) = (List { route, view, rows: &page.rows }, subject(route));
    let is_deleted = |item: &DeletedFile| item.reason == RemovalReason::Deleted;
    let may_restore = |(path, item): &(FileName, DeletedFile)| {
        let rights = page.rights_at(path);
        may_copy(rights) && (!is_deleted(item) || rights.has(Right::WriteHistory))
    };
    let may_select = page.rows.items.iter().any(may_restore);
    let may_undo = !page.is_of_file
        && page.rows.items.iter().any(|row| is_deleted(&row.1) && may_restore(row));

    let rows = html! {
        @for row @ (path, item) in &page.rows.items {
            @let id = id_of(item);
            @let label = NameBytes::from(relative(path, directory));
            @let (icon, size, details, restore) = match &item.entry {
                ListEntry::File(file) => {
                    let preview = Action::Preview.on(path).with("id", if id.is_empty() { file.inode.to_string() } else { id.clone() });
                    let may_read = page.rights_at(path).has(Right::ReadHistory);
                    (Icon::FILE, Some(ByteCount(file.size)), may_read.then(|| preview.to_string()), Action::Undelete)
                }
                ListEntry::Directory(_) => (Icon::DIRECTORY, None, Some(Route::trash(path.clone()).to_string()), Action::UndoDeletion),
            };
            tr {
                @if may_restore(row) { (tick("item", format_args!("{id}/{path}"), &label)) } @else if may_select { td {} }
                td.wide { a.entry href=[details] { (icon) (name(&label)) } }
                td.number.optional { @if let Some(size) = size { (size) } }
                td.when.soft { (item.reason) " " (age(item.removed_ms)) " ago" @if let Some(by) = &*item.by { " by " (name(by)) } }
                td.minor.soft { (item.time_left(age)) }
                @if may_restore(row) { (row_action(restore.on(path).with("id", &id), "Restore", item.entry.text())) } @else { td {} }
            }
        }
    };
    let columns = [
        ("Name", "", Some(Order::Name)),
        ("Size", "number optional", Some(Order::Size)),
        ("Removed", "", Some(Order::Time)),
        ("Expires in", "minor", None),
        ("", "number", None),
    ];
    let actions =
        may_select.then(|| html! { button.primary formaction=(Action::Undelete) { "Restore" } });
    let report = context.observation.report.as_ref().filter(|_| directory.is_none());

    html! {
        div.toolbar {
            @if let Some(directory) = directory.filter(|_| may_undo) { (button(Action::UndoDeletion.on(directory), "Undo the last deletion")) }
            @if page.place.rights.has(Right::Manage) && !page.is_of_file && !page.rows.items.is_empty() {
                (button(Action::EmptyTrash.link().with_some("name", directory), "Empty the trash"))
            }
            @if !page.is_of_file { (list.filter("trash", "Filter by name", html! {})) }
        }
        (list::card(html! {
            @if !page.rows.items.is_empty() { (list.table(&columns, actions, rows)) }
            @else if !view.filter.is_empty() { (empty("No match", "No name here contains that text.")) }
            @else if page.is_of_file { (empty("No earlier versions", "Replaced contents stay here for a while.")) }
            @else { (empty("Nothing to restore", "Deleted and replaced files stay here for a while.")) }
            (list.footer(None))
        }))
        @if let Some(report) = report.filter(|_| !page.rows.items.is_empty()) {
            p.soft { (ByteCount(report.summary.restorable_bytes)) " can be restored." }
        }
    }
}

pub fn versions(route: &Route, page: &PastList<ObjectSummary>) -> Html {
    let Route::Versions { name: subject, view } = route else { return html! {} };
    let list = List { route, view, rows: &page.rows };
    let may_restore = |(path, version): &(FileName, ObjectSummary)| {
        version.digests.is_some() && !version.is_latest && may_copy(page.rights_at(path))
    };
    let may_delete =
        |(path, _): &(FileName, ObjectSummary)| page.rights_at(path).has(Right::WriteHistory);
    let [any_restorable, any_deletable] =
        [page.rows.items.iter().any(may_restore), page.rows.items.iter().any(may_delete)];

    let rows = html! {
        @for row @ (path, version) in &page.rows.items {
            @let number = version_number(version.version);
            @let link = |action: Action| action.on(path).with("version", number);
            @let label = NameBytes::from(relative(path, Some(subject)));
            @let has_content = version.digests.is_some();
            @let may_read = page.rights_at(path).has(if version.is_latest { Right::Read } else { Right::ReadHistory });
            tr {
                @if may_restore(row) || may_delete(row) { (tick("item", format_args!("{number}/{path}"), &label)) }
                @else if any_restorable || any_deletable { td {} }
                td.wide {
                    a.entry href=[(has_content && may_read).then(|| link(Action::Preview))] { (Icon::FILE) (name(&label)) }
                    small {
                        @if !has_content { "deleted" } @else if version.is_latest { "current" } @else { "older" }
                        @if let Some(by) = &*version.ended_by { @if has_content { ", replaced or deleted" } " by " (name(by)) }
                    }
                }
                td.number.optional { @if has_content { (ByteCount(version.size)) } }
                td.when.soft { (time(version.modified)) @if has_content { " by " (name(&version.user)) } }
                @if may_restore(row) { (row_action(link(Action::RestoreVersion), "Restore", &label)) } @else { td {} }
                td.number.optional { @if may_delete(row) { a href=(link(Action::DeleteVersion)) aria-label={ "Delete " (label) } { "Delete" } } }
            }
        }
    };
    let columns = [
        ("Name", "", Some(Order::Name)),
        ("Size", "number optional", Some(Order::Size)),
        ("Saved", "", Some(Order::Time)),
        ("", "number", None),
        ("", "number optional", None),
    ];
    let actions = (any_restorable || any_deletable).then(|| {
        html! {
            @if any_restorable { button.primary formaction=(Action::RestoreVersion) { "Restore" } }
            @if any_deletable { button.danger formaction=(Action::DeleteVersion) { "Delete" } }
        }
    });

    html! {
        @if !page.is_of_file { div.toolbar { (list.filter("versions", "Filter by name", html! {})) } }
        (list::card(html! {
            @if !page.rows.items.is_empty() { (list.table(&columns, actions, rows)) }
            @else if !view.filter.is_empty() { (empty("No match", "No name here contains that text.")) }
            @else if page.place.is_sealed { (empty("No versions", "There are no versions here.")) }
            @else { (empty("No versions", "Only buckets with versioning keep versions.")) }
            (list.footer(None))
        }))
    }
}
