//! Decides which lookups a listing may answer, and which lookups the kernel must repeat.
//!
//! The kernel caches no names of files, so each use of one costs a request. That is too slow for a thread that *walks* through a
//! directory: it has the directory open, like `ls -l` and `du`, or it removes one file after the other. Its first two lookups of each
//! listed name get a *guess*: the inode from the listing. Only stat(2) and reads of extended attributes rely on a guess.
//! Removals and renames name the inode that
//! they expect, and all other requests check the name first.

use crate::limit::{CACHE_TIME, REMOVALS_PER_LISTING, THREADS_MAX};
use crate::names::EntryName;
use dfs_client::InodeId;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::Instant;

/// One walk through a directory. It ends when this is dropped.
pub struct Walk {
    pub thread: u32,
}

impl Walk {
    /// Returns `None` for thread zero, which stands for all threads that the kernel cannot name.
    pub fn begin(thread: u32) -> Option<Arc<Walk>> {
        (thread != 0).then(|| Arc::new(Walk { thread }))
    }
}

/// What the last requests of each thread mean for its next lookup.
#[derive(Default)]
pub struct WalkTable(BTreeMap<u32, Walker>);

struct Walker {
    /// The last guess, until a request has checked it.
    guess: Option<(EntryName, InodeId)>,
    run: Option<RemovalRun>,
    /// When the kernel was asked to repeat a system call that may still be running. It does so only once.
    repeated: Option<Instant>,
    used: Instant,
}

/// Consecutive removals of files in one directory.
struct RemovalRun {
    directory: InodeId,
    walk: Option<Arc<Walk>>,
    /// The number of removals since the run began or last listed names.
    unlisted: usize,
    /// When it last listed names.
    listed: Option<Instant>,
    /// True between a lookup and the removal of its name.
    expects_removal: bool,
}

/// What a lookup has found under a name, with what the mount knew before.
pub struct FoundName {
    pub inode: InodeId,
    /// True if another inode had the name. The kernel then ignores errors, and looks up the name again.
    pub is_replaced: bool,
    /// True for a directory that the kernel may have cached under another name in the same parent.
    pub has_cached_name: bool,
}

impl WalkTable {
    /// Handles the start of a lookup in a directory.
    pub fn handle_lookup(&mut self, thread: u32, directory: InodeId) {
        if let Some(walker) = self.0.get_mut(&thread) {
            walker.run.take_if(|run| run.directory == directory && std::mem::replace(&mut run.expects_removal, true));
        }
    }

    /// Returns the walk for which the names after that of the current lookup should be listed.
    pub fn poll_listing(&mut self, thread: u32, directory: InodeId, now: Instant) -> Option<Arc<Walk>> {
        let run = self.0.get_mut(&thread)?.run.as_mut();
        let is_expired = |run: &RemovalRun| run.listed.is_some_and(|time| now >= time + CACHE_TIME);
        let run =
            run.filter(|run| run.directory == directory && (run.unlisted >= REMOVALS_PER_LISTING || is_expired(run)))?;
        (run.unlisted, run.listed) = (0, Some(now));
        run.walk.clone()
    }

    pub fn handle_guess(&mut self, thread: u32, name: EntryName, inode: InodeId, now: Instant) {
        self.walker(thread, now).guess = Some((name, inode));
    }

    /// Returns true if the last guess of a thread was for this name, and no request has checked it.
    pub fn has_guess(&self, thread: u32, name: &EntryName) -> bool {
        self.0.get(&thread).and_then(|walker| walker.guess.as_ref()).is_some_and(|(guessed, _)| guessed == name)
    }

    /// Returns the name to check before a request uses this inode.
    pub fn take_guess(&mut self, thread: u32, inode: InodeId) -> Option<EntryName> {
        self.0.get_mut(&thread)?.guess.take_if(|(_, guessed)| *guessed == inode).map(|(name, _)| name)
    }

    /// Drops the guess before a request that checks it in the cluster.
    pub fn drop_guess(&mut self, thread: u32) {
        self.0.entry(thread).and_modify(|walker| walker.guess = None);
    }

    /// Handles the result of a lookup in the cluster. Returns true if the kernel must repeat the system call with fresh names.
    ///
    /// The call may be a rename whose old name was guessed or cached, and that another machine has just made too. The kernel would
    /// find one inode under both names, and report success without asking.
    pub fn handle_found(&mut self, thread: u32, name: &EntryName, found: Option<FoundName>, now: Instant) -> bool {
        if let Some(walker) = self.0.get_mut(&thread) {
            walker.guess.take_if(|(guessed, _)| guessed == name);
            // A missing name ends the system call.
            walker.repeated.take_if(|time| found.is_none() || now >= *time + CACHE_TIME);
        }
        let Some(found) = found.filter(|found| !found.is_replaced) else { return false };
        let is_repeated = self.0.get(&thread).is_some_and(|walker| walker.repeated.is_some());
        let must_repeat = self.take_guess(thread, found.inode).is_some() || found.has_cached_name && !is_repeated;
        if must_repeat {
            self.walker(thread, now).repeated = Some(now);
        }
        must_repeat
    }

    /// Handles the removal of a file.
    pub fn handle_removal(&mut self, thread: u32, directory: InodeId, now: Instant) {
        let run = &mut self.walker(thread, now).run;
        run.take_if(|run| run.directory != directory);
        let begin =
            || RemovalRun { directory, walk: Walk::begin(thread), unlisted: 0, listed: None, expects_removal: false };
        let run = run.get_or_insert_with(begin);
        (run.unlisted, run.expects_removal) = (run.unlisted + 1, false);
    }

    fn walker(&mut self, thread: u32, now: Instant) -> &mut Walker {
        let known = self.0.remove(&thread);
        if self.0.len() >= THREADS_MAX
            && let Some((&oldest, _)) = self.0.iter().min_by_key(|(_, walker)| walker.used)
        {
            self.0.remove(&oldest);
        }
        let new = Walker { guess: None, run: None, repeated: None, used: now };
        self.0.entry(thread).or_insert(Walker { used: now, ..known.unwrap_or(new) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DIRECTORY: InodeId = InodeId(2);
    const MOVED: InodeId = InodeId(3);

    fn name(text: &str) -> EntryName {
        EntryName::new(DIRECTORY, text)
    }

    #[test]
    fn a_run_of_removals_lists_ahead_until_a_lookup_leads_to_no_removal() {
        let (mut table, now) = (WalkTable::default(), Instant::now());
        let mut walks = Vec::new();
        for _ in 0..=2 * REMOVALS_PER_LISTING {
            table.handle_lookup(7, InodeId::ROOT);
            table.handle_lookup(7, DIRECTORY);
            walks.extend(table.poll_listing(7, DIRECTORY, now).as_ref().map(Arc::downgrade));
            table.handle_removal(7, DIRECTORY, now);
        }
        assert!(table.poll_listing(7, DIRECTORY, now + CACHE_TIME).is_some());
        let lasts = [7, 8, 7].map(|thread| {
            table.handle_lookup(thread, DIRECTORY);
            walks[0].strong_count() > 0
        });
        assert_eq!((walks.len(), lasts), (2, [true, true, false]));
    }

    #[test]
    fn a_call_is_repeated_once_if_a_guessed_file_has_another_name() {
        let (mut table, now) = (WalkTable::default(), Instant::now());
        let found = |is_replaced| Some(FoundName { inode: MOVED, is_replaced, has_cached_name: false });
        table.handle_guess(7, name("old"), MOVED, now);
        let repeats = [(8, false), (7, true), (7, false), (7, false)]
            .map(|(thread, is_replaced)| table.handle_found(thread, &name("new"), found(is_replaced), now));
        assert_eq!(repeats, [false, false, true, false]);
        table.handle_guess(7, name("old"), MOVED, now);
        assert!(!table.handle_found(7, &name("old"), found(false), now));
        assert_eq!(table.take_guess(7, MOVED), None);
    }

    #[test]
    fn each_call_is_repeated_once_if_cached_directories_have_other_names() {
        let (mut table, now) = (WalkTable::default(), Instant::now());
        let repeats = [true, true, false, true].map(|exists| {
            let found = exists.then_some(FoundName { inode: MOVED, is_replaced: false, has_cached_name: true });
            table.handle_found(7, &name("new"), found, now)
        });
        assert_eq!(repeats, [true, false, false, true]);
    }
}
