//! Ends silent watches and writers, and drops the events that feeds no longer keep.
//!
//! The leader searches for what is due, so that an idle cluster writes no entries. `apply` checks
//! each item again.

use super::watch::{self, WatchKey};
use super::writer;
use crate::cluster::feed::{self, FeedBounds};
use crate::cluster::revocation;
use crate::record::WatchRecord;
use crate::state::{FEEDS, OPEN_WRITES, Transaction, WATCHES};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::model::{Revoked, WriterState};
use dfs_core::types::id::InodeId;
use dfs_core::types::name::NameBytes;
use dfs_core::types::time::ClusterTime;
use serde::{Deserialize, Serialize};

/// Maximum number of open files in one command.
const EXPIRIES_PER_ENTRY_MAX: usize = 64;
/// Maximum number of commands that one search returns.
const EXPIRIES_PER_SEARCH_MAX: usize = 256;

/// One step of the expiry. It does nothing unless it is due.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExpireFeeds {
    /// Ends a watch whose time is over, or whose user was removed.
    Watch(WatchKey),
    /// Reports these files as interrupted.
    Writers(Vec<InodeId>),
    /// Drops the oldest rows of this path's feed.
    Rows(NameBytes),
}

/// Executes [`ExpireFeeds`].
pub fn expire(tx: &mut Transaction<'_>, command: &ExpireFeeds) -> Result<(), MetadataError> {
    match command {
        ExpireFeeds::Watch(key) => {
            if let Some(record) = tx.get(WATCHES, key.clone())?
                && has_ended(tx, key, &record)?
            {
                watch::end(tx, key.clone())?;
            }
        }
        ExpireFeeds::Writers(files) => {
            for &id in files {
                let write = tx.get(OPEN_WRITES, id)?;
                if let Some(write) =
                    write.filter(|write| writer::is_silent(write, tx.counters.time))
                {
                    writer::advance(tx, id, write, WriterState::Interrupted)?;
                }
            }
        }
        ExpireFeeds::Rows(directory) => {
            let bounds = FeedBounds::of(tx)?;
            feed::trim(tx, directory, &bounds)?;
        }
    }
    Ok(())
}

fn has_ended(
    tx: &Transaction<'_>,
    key: &WatchKey,
    watch: &WatchRecord,
) -> Result<bool, StateError> {
    Ok(watch.until.is_some_and(|until| tx.counters.time.has_reached(until))
        || revocation::is_revoked(&tx.state, &Revoked::User(key.0.clone()))?)
}

/// Returns some of the commands that are due at `now`, or none if nothing is.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn due_feed_expiries(
    view: &dyn StateReader,
    now: ClusterTime,
) -> Result<Vec<ExpireFeeds>, StateError> {
    // This transaction only evaluates the rules, and is never written.
    let mut tx = Transaction::open(view)?;
    tx.counters.time = now;
    let mut commands = Vec::new();
    if tx.counters.feed.open_writes > 0 {
        let mut files = Vec::new();
        let mut writes = OPEN_WRITES.range(..).scan();
        while files.len() < EXPIRIES_PER_ENTRY_MAX * EXPIRIES_PER_SEARCH_MAX
            && let Some((id, write)) = writes.next(view)?
        {
            files.extend(writer::is_silent(&write, now).then_some(id));
        }
        let batches = files.chunks(EXPIRIES_PER_ENTRY_MAX);
        commands.extend(batches.map(|files| ExpireFeeds::Writers(files.to_vec())));
    }

    let mut watches = WATCHES.range(..).scan();
    while commands.len() < EXPIRIES_PER_SEARCH_MAX
        && let Some((key, watch)) = watches.next(view)?
    {
        commands.extend(has_ended(&tx, &key, &watch)?.then_some(ExpireFeeds::Watch(key)));
    }

    let bounds = FeedBounds::of(&tx)?;
    let mut feeds = FEEDS.range(..).scan();
    while commands.len() < EXPIRIES_PER_SEARCH_MAX
        && let Some((directory, feed)) = feeds.next(view)?
    {
        let is_due = match feed::rows_from(&directory, feed.stored_from).next(view)? {
            Some(((_, position), row)) => bounds.drops(&tx, &feed, position, &row),
            None => feed.watches == 0,
        };
        commands.extend(is_due.then_some(ExpireFeeds::Rows(directory)));
    }
    Ok(commands)
}
