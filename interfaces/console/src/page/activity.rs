//! The page with the latest changes below a directory.

use super::command::capitalised;
use super::element::{banner, button, empty, name, shown_of, table_or, time};
use super::tone::Tone;
use crate::action::Action;
use crate::listing::{Place, ROWS_MAX, prefix};
use crate::route::Route;
use dfs_client::report::change_text;
use dfs_client::{Client, ClientError, ErrorKind, FileName, NameBytes, Right, WallTime};
use dfs_core::types::unit::ByteCount;
use dfs_core::wire::metadata::{FeedEvent, FeedItem, FeedStart, FileEvent};
use maud::{Html, html};

/// The periods that the viewer can choose, in minutes.
const PERIODS: [(&str, u64); 4] = [("5 minutes", 5), ("Hour", 60), ("Day", 1440), ("Week", 10_080)];
/// Maximum number of the feed's pages that one request reads.
const PAGES_MAX: usize = 32;

/// Says what has happened. The feed does not tell a new file from one that replaces another.
fn verb(event: &FileEvent) -> &'static str {
    match (change_text(event), &event.item) {
        ("created", Some(FeedItem::File(_))) => "saved",
        (text, _) => text,
    }
}

/// Fetches and renders the changes of the last `minutes`, newest first.
pub async fn page(
    client: &Client,
    directory: Option<FileName>,
    place: &Place,
    minutes: u64,
    now: WallTime,
) -> Result<Html, ClientError> {
    let path = prefix(directory.as_ref());
    let link = |action: Action| action.link().with_some("name", directory.as_ref());
    let may_manage = place.rights.has(Right::Manage);
    let start = WallTime(now.0.saturating_sub(minutes.saturating_mul(60_000)));
    let mut reader = client.tree().feed().changes(path.clone(), FeedStart::Time(start));

    let (mut entries, mut is_complete, mut total) = (Vec::new(), false, 0);
    for _ in 0..PAGES_MAX {
        let page = match reader.read().await {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let text = "Somebody who may manage this folder can have its changes recorded.";
                return Ok(html! {
                    @if may_manage { div.toolbar { (button(link(Action::AddWatch), "Record changes")) } }
                    div.card { (empty("Changes are not recorded", text)) }
                });
            }
            page => page?,
        };
        total += page.entries.len();
        entries.extend(page.entries);
        entries.drain(..entries.len().saturating_sub(ROWS_MAX));
        is_complete = !page.more;
        if is_complete {
            break;
        }
    }

    let relative = |changed: &NameBytes| {
        let part = changed.strip_prefix(&path[..]).filter(|part| !part.is_empty());
        name(part.map_or_else(|| changed.clone(), NameBytes::from))
    };
    let rows = html! {
        @for entry in entries.iter().rev() {
            tr {
                @if let FeedEvent::File(event) = &entry.event {
                    td.wide {
                        (relative(&event.path)) br;
                        small { (verb(event)) @if let Some(from) = &event.from { " from " (relative(from)) } " by " (name(&event.by)) }
                    }
                    td.number.optional { @if let Some(FeedItem::File(file)) = event.item { (ByteCount(file.size)) } }
                } @else if let FeedEvent::Gap(reason) = entry.event {
                    td.wide.soft { (capitalised(&reason.to_string())) "." } td.optional {}
                }
                td.number.when.soft { (time(entry.at)) }
            }
        }
    };
    let headings = [("Change", ""), ("Size", "number optional"), ("Time", "number")];

    // The cluster lists other users' watches only for administrators.
    let watches = client.tree().feed().watches().await?;
    let watcher = watches.iter().find(|watch| watch.directory == path).map(|watch| &watch.user);
    Ok(html! {
        div.toolbar {
            @if let Some(user) = watcher { (button(link(Action::RemoveWatch).with("user", user), "Stop recording")) }
            @else if may_manage { (button(link(Action::AddWatch), "Keep recording")) }
            nav.switch aria-label="Period" {
                @for (text, period) in PERIODS {
                    a href=(Route::Activity { name: directory.clone(), minutes: period }) aria-current=[(period == minutes).then_some("true")] { (text) }
                }
            }
        }
        @if !is_complete { (banner(Tone::Warning, html! { "The latest changes are not shown, because this period has too many. Choose a shorter one." })) }
        div.card {
            (table_or("Activity", &headings, rows, "Nothing has changed in this period."))
            (shown_of(total))
        }
    })
}
