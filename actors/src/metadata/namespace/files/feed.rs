//! Serves the readers that follow the feed of changes, and the reports of open files.

use super::FileServer;
use dfs_core::limit::FEED_WAIT;
use dfs_core::model::refusal::Refusal;
use dfs_core::wire::metadata::{FeedPage, FeedStart, ReadFeed, ReportOpenFiles};
use dfs_metadata::{self as meta, Access, Caller, RenewWatch};
use tokio::time::{Instant, timeout_at};

/// Keeps the caller's temporary watch, and returns the next page once it has an entry.
///
/// The leader holds nothing for a reader between two requests, however far it lags.
pub(in crate::metadata::namespace) async fn follow(
    files: &FileServer<'_>,
    mut request: ReadFeed,
    client: &Caller,
) -> Result<FeedPage, Refusal> {
    let renewal = RenewWatch::of(&request.name);
    let is_due = {
        let (renewal, caller, now) = (renewal.clone(), client.clone(), files.raft.cluster_time());
        files.leader.read_on_leader(move |view| renewal.is_due(&Access::of(view, &caller)?, now))
    };
    if is_due.await? {
        files.raft.write_for(client, renewal.clone()).await?;
    }

    let mut changes = files.raft.feed_changes(&renewal.directory);
    let deadline = Instant::now() + FEED_WAIT;
    // A reader without a cursor needs one at once, because a retry would begin later.
    let may_wait = matches!(request.start, FeedStart::Cursor(_));

    loop {
        let read = request.clone();
        let page = files.leader.read(client, move |access| meta::read_feed(access, &read)).await?;
        if !may_wait || !page.entries.is_empty() || page.more || Instant::now() >= deadline {
            return Ok(page);
        }

        files.raft.begin_wait()?;
        if !matches!(timeout_at(deadline, changes.changed()).await, Ok(Ok(()))) {
            return Ok(page);
        }
        request.start = FeedStart::Cursor(page.next);
    }
}

/// Logs the part of a mount's report that concerns watched files.
pub(in crate::metadata::namespace) async fn report_open_files(
    files: &FileServer<'_>,
    request: ReportOpenFiles,
    client: &Caller,
) -> Result<(), Refusal> {
    let report = files
        .leader
        .look_up(client, move |access| meta::tracked_open_files(access, &request))
        .await?;
    if report.files.is_empty() { Ok(()) } else { files.raft.write_for(client, report).await }
}
