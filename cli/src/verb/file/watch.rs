//! `watch`, `history` and `watches`: read the feed of changes, and choose where it is recorded.

use crate::command::connect::ClusterArgs;
use crate::command::remote_path::remote_path;
use crate::view::output::{note, print, print_lines};
use crate::view::table::Table;
use clap::{Args, Subcommand};
use dfs_client::failure::Failure;
use dfs_client::naming::remote_path::RemotePath;
use dfs_client::report::moment::{Moment, parse_moment, utc};
use dfs_client::report::{ChangeReport, WatchReport, change_text};
use dfs_client::{Client, ErrorKind, NameBytes, WallTime, advice};
use dfs_core::types::unit::ByteCount;
use dfs_core::wire::metadata::{
    FeedCursor, FeedEntry, FeedEvent, FeedItem, FeedStart, GapReason, RemoveWatch,
};
use std::time::Duration;
use tokio::time::sleep;

/// The pause before `watch` asks again during an outage.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

const WATCH_EXAMPLES: &str = "\
Examples:
  dfs-cli watch photos/
  dfs-cli watch photos/ --json
  dfs-cli watch photos/ --json --since 5f3a90c1.2041    continue after the line with this cursor
  dfs-cli watch photos/ --since 2h

A file is reported once it is finished. Where changes are missing, a line says `gap`. To miss \
nothing while the command is not running, see `dfs-cli watches`. Times are in UTC. See \
docs/using/watching-changes.md.";

const HISTORY_EXAMPLES: &str = "\
Examples:
  dfs-cli history photos/plan.txt
  dfs-cli history photos/ --since 2h

Changes are recorded only below watched directories; see `dfs-cli watches`. Without a watch, \
`dfs-cli list --deleted` still shows who has deleted or replaced a file. Times are in UTC.";

const WATCHES_EXAMPLES: &str = "\
Examples:
  dfs-cli watches add photos
  dfs-cli watches list
  dfs-cli watches remove photos

The cluster keeps the changes below a watched directory for up to a week (feed_kept_ms), for \
`dfs-cli history` and `dfs-cli watch --since`. Adding a watch needs the `manage` right.";

/// The arguments of `watch` and `history`.
#[derive(Args, Debug)]
pub struct FeedArgs {
    /// Directory or file; / for the whole cluster
    #[arg(value_name = "NAME", value_parser = remote_path())]
    path: RemotePath,
    /// Begin after a cursor from --json, at a time in UTC such as "2026-11-22 08:30", or at an age
    /// such as 2h
    #[arg(long, value_name = "CURSOR|TIME", value_parser = parse_since)]
    since: Option<Since>,
    /// Print JSON (described in docs/reference/json.md)
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Args, Debug)]
#[command(after_help = WATCH_EXAMPLES)]
pub struct WatchArgs {
    #[command(flatten)]
    feed: FeedArgs,
}

#[derive(Args, Debug)]
#[command(after_help = HISTORY_EXAMPLES)]
pub struct HistoryArgs {
    #[command(flatten)]
    feed: FeedArgs,
}

#[derive(Clone, Copy, Debug)]
enum Since {
    Cursor(FeedCursor),
    Moment(Moment),
}

fn parse_since(text: &str) -> Result<Since, &'static str> {
    let since = text.parse().map(Since::Cursor).or_else(|_| parse_moment(text).map(Since::Moment));
    since.map_err(|_| {
        "specify a cursor such as 5f3a90c1.2041, a time in UTC such as \"2026-11-22 08:30\", or an \
         age such as 12h"
    })
}

impl FeedArgs {
    /// Returns the name to ask for, and the start if one was given.
    async fn resolve(&self, client: &Client) -> Result<(NameBytes, Option<FeedStart>), Failure> {
        let start = match self.since {
            Some(Since::Cursor(cursor)) => Some(FeedStart::Cursor(cursor)),
            Some(Since::Moment(at)) => Some(FeedStart::Time(at.resolve(client, "--since").await?)),
            None => None,
        };
        match self.path.file() {
            Some(name) if !self.path.means_directory(client).await? => Ok((name.into(), start)),
            _ => Ok((self.path.prefix(), start)),
        }
    }

    fn print(&self, entries: &[FeedEntry]) -> Result<(), Failure> {
        if self.json {
            print_lines(entries.iter().map(ChangeReport::from))
        } else {
            print(entries.iter().map(line).collect::<String>())
        }
    }
}

/// Formats an entry for people. The name comes last, because it can have any length.
fn line(entry: &FeedEntry) -> String {
    let time = utc(entry.at);
    match &entry.event {
        FeedEvent::File(event) => {
            let size = match event.item {
                Some(FeedItem::File(file)) => ByteCount(file.size).to_string(),
                _ => "-".to_owned(),
            };
            let from = event.from.as_ref().map_or_default(|from| format!("{from} -> "));
            let (change, by) = (change_text(event), event.by.to_string());
            format!("{time}  {change:11}  {by:16}  {size:>9}  {from}{}\n", event.path)
        }
        FeedEvent::Gap(reason) => format!("{time}  gap: {reason}\n"),
        _ => String::new(),
    }
}

impl WatchArgs {
    /// Prints the changes until the command is interrupted.
    pub fn run(self) -> Result<(), Failure> {
        let feed = self.feed;
        feed.cluster.of([&feed.path])?.run(async |_, client| {
            let (name, start) = feed.resolve(client).await?;
            let mut reader = client.tree().feed().changes(name, start.unwrap_or(FeedStart::Now));
            let first_page = reader.follow().await?;
            if start.is_none() {
                note(format_args!("watching {} from cursor {}", feed.path, first_page.next));
            }
            feed.print(&first_page.entries)?;

            let mut is_connected = true;
            loop {
                match reader.follow().await {
                    Err(error) if error.kind() == ErrorKind::Unavailable => {
                        if std::mem::take(&mut is_connected) {
                            note(format_args!("note: {error}; still trying"));
                        }
                        sleep(RETRY_PAUSE).await;
                    }
                    page => {
                        is_connected = true;
                        feed.print(&page?.entries)?;
                    }
                }
            }
        })
    }
}

impl HistoryArgs {
    /// Prints the recorded changes, oldest first.
    pub fn run(self) -> Result<(), Failure> {
        let feed = self.feed;
        feed.cluster.of([&feed.path])?.run(async |_, client| {
            let (name, start) = feed.resolve(client).await?;
            let mut reader =
                client.tree().feed().changes(name, start.unwrap_or(FeedStart::Time(WallTime(0))));
            let mut page = reader.read().await?;

            // Every record begins somewhere. That is only a gap if the user has asked for more.
            if let Some(first) = page.entries.first()
                && start.is_none()
                && first.event == FeedEvent::Gap(GapReason::Unrecorded)
            {
                note(format_args!("changes are recorded since {} UTC", utc(first.at)));
                page.entries.remove(0);
            }

            loop {
                feed.print(&page.entries)?;
                if !page.more {
                    return Ok(());
                }
                page = reader.read().await?;
            }
        })
    }
}

#[derive(Args, Debug)]
#[command(after_help = WATCHES_EXAMPLES)]
pub struct WatchesArgs {
    #[command(subcommand)]
    verb: WatchesVerb,
}

#[derive(Debug, Subcommand)]
enum WatchesVerb {
    /// Record the changes below a directory, and print the present cursor
    #[command(after_help = WATCHES_EXAMPLES)]
    Add {
        /// Directory; / for the whole cluster
        #[arg(value_name = "DIRECTORY", value_parser = remote_path())]
        path: RemotePath,
        #[command(flatten)]
        cluster: ClusterArgs,
    },
    /// List your watches, or everybody's for an administrator
    #[command(after_help = WATCHES_EXAMPLES)]
    List {
        /// Print JSON (described in docs/reference/json.md)
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        cluster: ClusterArgs,
    },
    /// Remove a watch; with a directory's last one, its recorded changes are dropped
    #[command(after_help = WATCHES_EXAMPLES)]
    Remove {
        /// Directory; / for the whole cluster
        #[arg(value_name = "DIRECTORY", value_parser = remote_path())]
        path: RemotePath,
        /// Remove this user's watch (administrators only)
        #[arg(long)]
        user: Option<String>,
        #[command(flatten)]
        cluster: ClusterArgs,
    },
}

impl WatchesArgs {
    pub fn run(self) -> Result<(), Failure> {
        match self.verb {
            WatchesVerb::Add { path, cluster } => cluster.of([&path])?.run(async |_, client| {
                // A slash allows a directory that does not exist yet.
                if !path.means_directory(client).await? {
                    return Err(Failure::not_found(format_args!("no such directory: {path}"))
                        .hint("to watch a directory before it exists, end its name with a slash"));
                }
                let cursor = client.tree().feed().add_watch(path.prefix()).await?;
                note(format_args!("the changes in {path} are recorded; the present cursor is:"));
                print(format_args!("{cursor}\n"))
            }),
            WatchesVerb::Remove { path, user, cluster } => {
                cluster.of([&path])?.run(async |_, client| {
                    let request = RemoveWatch { directory: path.prefix(), user };
                    if !client.tree().feed().remove_watch(request).await? {
                        return Err(Failure::not_found(format_args!("no such watch: {path}"))
                            .hint(advice!("{} shows them", "watches list")));
                    }
                    note(format_args!("removed the watch on {path}"));
                    Ok(())
                })
            }
            WatchesVerb::List { json, cluster } => {
                let watches =
                    cluster.run(async |_, client| Ok(client.tree().feed().watches().await?))?;
                if json {
                    return print_lines(watches.iter().map(WatchReport::from));
                }
                if watches.is_empty() {
                    note(advice!("there are no watches; add one with {}", "watches add DIRECTORY"));
                    return Ok(());
                }

                let mut table = Table::new(["USER", "RECORDED SINCE", ">SIZE", "DIRECTORY"]);
                for watch in &watches {
                    let directory = format!("/{}", watch.directory);
                    table.row([
                        &watch.user,
                        &utc(watch.since),
                        &ByteCount(watch.bytes),
                        &directory,
                    ]);
                }
                print(table)
            }
        }
    }
}
