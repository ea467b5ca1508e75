//! Checks the watches, the feeds and their sums.

use super::tables::{StateTables, set_row};
use super::{compare, compare_rows, forbid};
use dfs_core::format::encoding;
use dfs_core::types::id::{CommitNumber, InodeId};
use dfs_core::types::name::NameBytes;
use dfs_metadata::inspect::{FeedRecord, FeedTotals, StateRecord};
use std::collections::BTreeMap;

/// The tables of the feed. Of events and moved files, only their sizes are kept.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FeedTables {
    /// By user, path and the number of the kind.
    watches: BTreeMap<(String, NameBytes, u8), ()>,
    feeds: BTreeMap<NameBytes, FeedRecord>,
    rows: BTreeMap<(NameBytes, CommitNumber), usize>,
    moved_files: BTreeMap<(NameBytes, CommitNumber), usize>,
    open_writes: BTreeMap<InodeId, ()>,
}

impl FeedTables {
    /// Inserts or removes a row of one of these tables, and ignores other rows.
    pub fn set(&mut self, record: &StateRecord, exists: bool) {
        match record {
            StateRecord::Watch((user, path, kind), _) => {
                set_row(&mut self.watches, (user.clone(), path.clone(), *kind as u8), (), exists);
            }
            StateRecord::Feed(path, feed) => set_row(&mut self.feeds, path.clone(), *feed, exists),
            StateRecord::FeedRow(key, row) => {
                set_row(&mut self.rows, key.clone(), key.0.len() + encoding::size(row), exists);
            }
            StateRecord::MovedFiles(key, files) => {
                set_row(&mut self.moved_files, key.clone(), encoding::size(files), exists);
            }
            StateRecord::OpenWrite(id, _) => set_row(&mut self.open_writes, *id, (), exists),
            _ => {}
        }
    }
}

/// Checks that each feed counts its watches and rows. Returns the number of comparisons.
pub fn check(tables: &StateTables) -> Result<u64, String> {
    let FeedTables { watches, feeds, rows, moved_files, open_writes } = &tables.feeds;

    let mut sums = BTreeMap::from_iter(feeds.keys().map(|path| (path, (0, 0))));
    for (_, path, _) in watches.keys() {
        sums.entry(path).or_default().0 += 1;
    }
    for ((path, _), bytes) in rows.iter().chain(moved_files) {
        sums.entry(path).or_default().1 += *bytes as u64;
    }
    let stored = feeds.iter().map(|(path, feed)| (path, (feed.watches, feed.bytes))).collect();
    let count = compare_rows("watches and bytes of the feed", &stored, &sums)?;

    let is_misplaced = |(path, position): &&(NameBytes, CommitNumber)| {
        !(feeds[path].stored_from..tables.counters.next_commit).contains(position)
    };
    forbid("an event lies outside its feed", rows.keys().find(is_misplaced))?;
    forbid("moved files have no event", moved_files.keys().find(|key| !rows.contains_key(key)))?;

    let totals = FeedTotals {
        watched: feeds.values().filter(|feed| feed.watches > 0).count() as u64,
        open_writes: open_writes.len() as u64,
        bytes: feeds.values().map(|feed| feed.bytes).sum(),
    };
    Ok(count + compare("totals of the feeds", &*tables.counters.feed, &totals)?)
}
