//! Decides which lookups a listing may answer, and which lookups the kernel must repeat.
//!
//! A directory has no read lease if it is busy or in a snapshot, or if leases are off. Each use of
//! a name there costs a request to the cluster. That is too slow for a thread that *walks* it: it
//! has the directory open, like `ls -l` and `du`, or it removes one file after another.
//!
//! So the thread's first two lookups of each listed name get a *guess*: the inode from the listing.
//! Only stat(2) and reads of extended attributes trust a guess. Removals and renames make the
//! cluster verify the inode, and all other requests verify the name first.

use crate::entry_name::EntryName;
use crate::limit::{CACHE_TIME, REMOVALS_PER_LISTING, THREADS_MAX};
use dfs_client::InodeId;
use dfs_core::lease::read_lease::KernelLeaseId;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::Instant;

/// One thread's scan through a directory, as by `ls -l` or `rm -r`. It ends when this is dropped.
pub struct Walk {
    pub thread: u32,
}

impl Walk {
    /// Starts a directory scan. Returns `None` for thread 0, which stands for any unknown thread.
    pub fn begin(thread: u32) -> Option<Arc<Walk>> {
        (thread != 0).then(|| Arc::new(Walk { thread }))
    }
}

/// The recent lookups and removals of each thread, by thread id.
#[derive(Default)]
pub struct WalkTable(BTreeMap<u32, Walker>);

/// A lookup that was answered from a listing.
struct Guess {
    name: EntryName,
    inode: InodeId,
}

/// The state of one thread.
struct Walker {
    /// The last lookup that a cached listing answered, until a request verifies it.
    guess: Option<Guess>,
    run: Option<RemovalRun>,
    /// The kernel lease in the thread's last listing, until its next request shows that it has arrived.
    kernel_lease: Option<KernelLeaseId>,
    /// When the kernel was asked to retry the current system call. It retries only once.
    retried_at: Option<Instant>,
    used_at: Instant,
}

/// Consecutive removals of files in one directory.
struct RemovalRun {
    directory: InodeId,
    walk: Option<Arc<Walk>>,
    /// The number of removals since names were last prefetched, or since the first removal.
    removals: usize,
    /// When the directory's next names were last prefetched.
    listed_at: Option<Instant>,
    /// True between a lookup and the removal of its name.
    expects_removal: bool,
}

/// The result of a lookup, compared with the cached names.
pub struct FoundName {
    pub inode: InodeId,
    /// True if the name used to refer to another inode.
    ///
    /// The kernel then ignores errors, and looks up the name again.
    pub is_replaced: bool,
    /// True if the kernel may have cached a former name: any of a file, or a directory's in the
    /// same parent.
    pub has_cached_name: bool,
}

impl WalkTable {
    /// Records a lookup, to detect whether a thread is still removing one file after another.
    pub fn handle_lookup(&mut self, thread: u32, directory: InodeId) {
        let Some(walker) = self.0.get_mut(&thread) else { return };
        let Some(run) = &mut walker.run else { return };
        if run.directory != directory {
            return;
        }

        // Two lookups without a removal between them end the series of removals.
        if run.expects_removal {
            walker.run = None;
        } else {
            run.expects_removal = true;
        }
    }

    /// Decides whether a thread that removes many files should now prefetch the next names.
    ///
    /// If so, returns the directory scan for which to cache them.
    pub fn poll_listing(
        &mut self,
        thread: u32,
        directory: InodeId,
        now: Instant,
    ) -> Option<Arc<Walk>> {
        let run = self.0.get_mut(&thread)?.run.as_mut()?;

        let is_expired = run.listed_at.is_some_and(|time| now >= time + CACHE_TIME);
        let is_due = run.removals >= REMOVALS_PER_LISTING || is_expired;
        if run.directory != directory || !is_due {
            return None;
        }

        run.removals = 0;
        run.listed_at = Some(now);
        run.walk.clone()
    }

    /// Records that the reply to a thread's listing leases names to the kernel.
    pub fn handle_kernel_lease(&mut self, thread: u32, kernel_lease: KernelLeaseId, now: Instant) {
        // A request of an unknown thread says nothing about an earlier one.
        if thread != 0 {
            self.walker(thread, now).kernel_lease = Some(kernel_lease);
        }
    }

    /// Takes the kernel lease in a thread's last listing.
    pub fn take_kernel_lease(&mut self, thread: u32) -> Option<KernelLeaseId> {
        self.0.get_mut(&thread)?.kernel_lease.take()
    }

    /// Records that a listing answered a thread's lookup.
    pub fn handle_guess(&mut self, thread: u32, name: EntryName, inode: InodeId, now: Instant) {
        self.walker(thread, now).guess = Some(Guess { name, inode });
    }

    /// Returns true if a cached listing answered the thread's lookup of `name`, which is still
    /// unverified.
    pub fn has_guess(&self, thread: u32, name: &EntryName) -> bool {
        self.0
            .get(&thread)
            .and_then(|walker| walker.guess.as_ref())
            .is_some_and(|guess| guess.name == *name)
    }

    /// Takes the name that must be verified, if the thread found `inode` in a cached listing.
    pub fn take_guess(&mut self, thread: u32, inode: InodeId) -> Option<EntryName> {
        self.0.get_mut(&thread)?.guess.take_if(|guess| guess.inode == inode).map(|guess| guess.name)
    }

    /// Forgets a thread's unverified lookup, because the cluster checks the inode in the next
    /// request.
    pub fn drop_guess(&mut self, thread: u32) {
        if let Some(walker) = self.0.get_mut(&thread) {
            walker.guess = None;
        }
    }

    /// Handles a lookup's result. Returns true if the kernel must retry the system call.
    ///
    /// The call may be a rename that another machine has just made too. If the old name came from a
    /// cached listing (a *guess*) or from the kernel's cache, the kernel would see one inode under
    /// both names, and report success without sending the rename. The retry looks up both names
    /// again.
    pub fn handle_found(
        &mut self,
        thread: u32,
        name: &EntryName,
        result: Option<FoundName>,
        now: Instant,
    ) -> bool {
        if let Some(walker) = self.0.get_mut(&thread) {
            walker.guess.take_if(|guess| guess.name == *name);

            // Assume that the retried system call is over once a name is missing, or after the
            // cache time.
            walker.retried_at.take_if(|time| result.is_none() || now >= *time + CACHE_TIME);
        }

        let Some(result) = result else { return false };
        // If the name used to refer to another inode, the kernel repeats the lookup by itself.
        if result.is_replaced {
            return false;
        }

        // Retry if the thread guessed this inode under another name. For a name in the kernel's
        // cache, retry only once per system call.
        let is_repeated = self.0.get(&thread).is_some_and(|walker| walker.retried_at.is_some());
        let was_guessed = self.take_guess(thread, result.inode).is_some();
        let must_repeat = was_guessed || (result.has_cached_name && !is_repeated);
        if must_repeat {
            self.walker(thread, now).retried_at = Some(now);
        }
        must_repeat
    }

    /// Counts a thread's consecutive removals in one directory. Another directory restarts the
    /// count.
    pub fn handle_removal(&mut self, thread: u32, directory: InodeId, now: Instant) {
        let run = &mut self.walker(thread, now).run;
        run.take_if(|run| run.directory != directory);
        let new_run = || RemovalRun {
            directory,
            walk: Walk::begin(thread),
            removals: 0,
            listed_at: None,
            expects_removal: false,
        };
        let run = run.get_or_insert_with(new_run);

        run.removals += 1;
        run.expects_removal = false;
    }

    /// Returns a thread's entry, creating it if needed, and marks it as used.
    fn walker(&mut self, thread: u32, now: Instant) -> &mut Walker {
        let existing_walker = self.0.remove(&thread);

        // Evict the least recently used entry if the table is full.
        if self.0.len() >= THREADS_MAX
            && let Some((&oldest, _)) = self.0.iter().min_by_key(|(_, walker)| walker.used_at)
        {
            self.0.remove(&oldest);
        }

        let new_walker =
            Walker { guess: None, run: None, kernel_lease: None, retried_at: None, used_at: now };
        self.0
            .entry(thread)
            .or_insert(Walker { used_at: now, ..existing_walker.unwrap_or(new_walker) })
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
        let mut table = WalkTable::default();
        let now = Instant::now();

        // Thread 7 looks up and removes enough files to trigger two prefetches.
        let mut walks = Vec::new();
        for _ in 0..=2 * REMOVALS_PER_LISTING {
            // Lookups in other directories along the path do not end the series.
            table.handle_lookup(7, InodeId::ROOT);
            table.handle_lookup(7, DIRECTORY);
            walks.extend(table.poll_listing(7, DIRECTORY, now).as_ref().map(Arc::downgrade));
            table.handle_removal(7, DIRECTORY, now);
        }

        // An expired listing triggers another prefetch.
        assert!(table.poll_listing(7, DIRECTORY, now + CACHE_TIME).is_some());
        // The scan ends with thread 7's second lookup without a removal. Thread 8 has no effect.
        let is_scan_running = [7, 8, 7].map(|thread| {
            table.handle_lookup(thread, DIRECTORY);
            walks[0].strong_count() > 0
        });
        assert_eq!((walks.len(), is_scan_running), (2, [true, true, false]));
    }

    #[test]
    fn a_call_is_repeated_once_if_a_guessed_file_has_another_name() {
        let mut table = WalkTable::default();
        let now = Instant::now();
        // `handle_found` returns true if the kernel must retry the system call.
        let found =
            |is_replaced| Some(FoundName { inode: MOVED, is_replaced, has_cached_name: false });

        // Thread 7 resolved `old` from a cached listing, but the inode is now named `new`. Only
        // that thread must retry, only once, and not if `new` used to name another inode.
        table.handle_guess(7, name("old"), MOVED, now);
        let repeats =
            [(8, false), (7, true), (7, false), (7, false)].map(|(thread, is_replaced)| {
                table.handle_found(thread, &name("new"), found(is_replaced), now)
            });
        assert_eq!(repeats, [false, false, true, false]);

        // A real lookup of the same name clears the guess without a retry.
        table.handle_guess(7, name("old"), MOVED, now);
        assert!(!table.handle_found(7, &name("old"), found(false), now));
        assert_eq!(table.take_guess(7, MOVED), None);
    }

    #[test]
    fn each_call_is_repeated_once_if_cached_directories_have_other_names() {
        let mut table = WalkTable::default();
        let now = Instant::now();

        // Thread 7 finds a directory that the kernel has cached under another name, and retries
        // only once. A missing name marks the end of that system call, so the next call retries
        // again.
        let repeats = [true, true, false, true].map(|exists| {
            let found = exists.then_some(FoundName {
                inode: MOVED,
                is_replaced: false,
                has_cached_name: true,
            });
            table.handle_found(7, &name("new"), found, now)
        });
        assert_eq!(repeats, [true, false, false, true]);
    }
}
