//! Remembers the last lookups of each thread, because one system call takes several requests.
//!
//! Linux looks up the old name and then the new one. If both have the same inode, it
//! reports success without sending the rename (`vfs_rename` in `fs/namei.c`). That happens if
//! another machine makes the same rename in between. The mount therefore refuses the second lookup
//! with `ESTALE`, and Linux restarts the call. It does so only once. See docs/internals/mount.md.
//!
//! If the kernel has an entry for a name, even an expired one, its first lookup only *revalidates*
//! that. It ignores an error, drops the entry, and sends a second lookup (`fuse_dentry_revalidate`
//! in `fs/fuse/dir.c`). The mount must then refuse both. It also refuses both if it is not sure.
//! If the kernel had no entry after all, the restarted call must not get the second refusal. The
//! mount recognizes it by any other lookup, or by the permission check of a shared mount.
//!
//! A request does not say which call it belongs to. Other calls escape these refusals only if
//! `/proc` shows that they are no renames.

use crate::entry_name::EntryName;
use crate::limit::THREADS_MAX;
use dfs_client::InodeId;
use dfs_core::lease::read_lease::KernelLeaseId;
use rustix::io::Errno;
use std::collections::BTreeMap;
use tokio::time::Instant;

/// The recent callers by thread id. All unknown threads share the id 0.
#[derive(Default)]
pub struct ThreadTable(BTreeMap<u32, ThreadState>);

/// A name, and the inode that its lookup found.
struct Lookup {
    name: EntryName,
    inode: Option<InodeId>,
}

/// A lookup that has failed, and that the mount took for a revalidation.
struct FailedRevalidation {
    name: EntryName,
    error: Errno,
}

/// What one thread has asked recently.
#[derive(Default)]
pub struct ThreadState {
    last: Option<Lookup>,
    /// The lookup before `last`, not counting repeated ones of the same name.
    previous: Option<Lookup>,
    /// A name whose revalidation has failed, until the kernel sends its second lookup.
    failed_revalidation: Option<FailedRevalidation>,
    /// When the mount restarted a system call that may still be running.
    restarted_at: Option<Instant>,
    /// The kernel lease in the last reply, until the next request shows that it has arrived.
    pub kernel_lease: Option<KernelLeaseId>,
    used_at: Option<Instant>,
}

impl ThreadTable {
    /// Returns a thread's state. A new thread evicts the least recent one from a full table.
    ///
    /// That one may be in the middle of a rename, so `keep_name` gets its last lookups, with their
    /// time.
    pub fn get(
        &mut self,
        thread: u32,
        now: Instant,
        mut keep_name: impl FnMut(InodeId, EntryName, Instant),
    ) -> &mut ThreadState {
        if self.0.len() >= THREADS_MAX
            && !self.0.contains_key(&thread)
            && let Some((&oldest, _)) = self.0.iter().min_by_key(|(_, state)| state.used_at)
            && let Some(evicted) = self.0.remove(&oldest)
        {
            for Lookup { name, inode } in evicted.previous.into_iter().chain(evicted.last) {
                if let Some((inode, used_at)) = inode.zip(evicted.used_at) {
                    keep_name(inode, name, used_at);
                }
            }
        }

        let state = self.0.entry(thread).or_default();
        state.used_at = Some(now);
        state
    }

    /// Forgets the lookups of an inode whose names this mount has changed. The kernel knows that.
    pub fn handle_relinked(&mut self, inode: InodeId) {
        for state in self.0.values_mut() {
            state.last.take_if(|lookup| lookup.inode == Some(inode));
            state.previous.take_if(|lookup| lookup.inode == Some(inode));
        }
    }
}

impl ThreadState {
    /// Records a lookup. Returns the other name under which the thread has just found `inode`.
    pub fn handle_lookup(&mut self, name: &EntryName, inode: Option<InodeId>) -> Option<EntryName> {
        let last = self.last.replace(Lookup { name: name.clone(), inode });
        if last.as_ref().is_none_or(|last| last.name != *name) {
            self.previous = last;
        }

        // A missing name usually ends the system call.
        if inode.is_none() {
            self.restarted_at = None;
            return None;
        }
        self.previous.as_ref().filter(|other| other.inode == inode).map(|other| other.name.clone())
    }

    /// Forgets the lookup before the last one, which belongs to no rename that is in progress.
    pub fn forget_previous_lookup(&mut self) {
        self.previous = None;
    }

    /// Records that the kernel restarts the thread's system call, and looks up all its names again.
    pub fn handle_restart(&mut self, now: Instant) {
        self.last = None;
        self.previous = None;
        self.restarted_at = Some(now);
    }

    /// Returns when the mount restarted a system call that may still be running.
    pub fn restarted_at(&self) -> Option<Instant> {
        self.restarted_at
    }

    /// Records an `open`, which ends its system call. Returns true if that could still be restarted.
    pub fn handle_open(&mut self, inode: InodeId) -> bool {
        let follows_lookup = self.last.as_ref().is_some_and(|last| last.inode == Some(inode));
        self.restarted_at.take().is_none() && follows_lookup
    }

    /// Records that a lookup has failed, after which the kernel should send a second one.
    pub fn handle_failed_revalidation(&mut self, name: EntryName, error: Errno) {
        self.failed_revalidation = Some(FailedRevalidation { name, error });
    }

    /// Returns true if a lookup is the second one after a failed revalidation.
    ///
    /// `is_shared` says that the requests of other threads can come in between.
    pub fn is_second_lookup(&mut self, name: &EntryName, is_shared: bool, now: Instant) -> bool {
        let is_second = self.failed_revalidation.take_if(|failed| failed.name == *name).is_some();
        if !is_shared {
            self.rule_out_second_lookup(now);
        }
        is_second
    }

    /// Records a request that the kernel never sends between a revalidation and its second lookup.
    ///
    /// If a lookup was just refused, the kernel had no entry, and has restarted the call instead.
    pub fn rule_out_second_lookup(&mut self, now: Instant) {
        if self.failed_revalidation.take().is_some_and(|failed| failed.error == Errno::STALE) {
            self.handle_restart(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOVED: InodeId = InodeId(3);

    fn name(text: &str) -> EntryName {
        EntryName::new(InodeId::ROOT, text)
    }

    #[test]
    fn a_call_is_restarted_once_if_two_names_in_a_row_have_one_inode() {
        let mut thread = ThreadState::default();
        thread.handle_lookup(&name("old"), Some(MOVED));

        // The kernel can look up the new name several times.
        let old_names =
            [None, Some(MOVED), Some(MOVED)].map(|inode| thread.handle_lookup(&name("new"), inode));
        assert_eq!(old_names, [None, Some(name("old")), Some(name("old"))]);

        thread.handle_restart(Instant::now());
        assert_eq!(thread.handle_lookup(&name("new"), Some(MOVED)), None);
    }

    #[test]
    fn other_threads_and_own_renames_restart_nothing() {
        let mut table = ThreadTable::default();
        let now = Instant::now();

        let look_up = |table: &mut ThreadTable, thread, text| {
            table.get(thread, now, |_, _, _| {}).handle_lookup(&name(text), Some(MOVED))
        };

        look_up(&mut table, 7, "old");
        assert_eq!(look_up(&mut table, 8, "new"), None);
        table.handle_relinked(MOVED);
        assert_eq!(look_up(&mut table, 7, "new"), None);
    }

    #[test]
    fn an_evicted_thread_leaves_its_last_name() {
        let mut table = ThreadTable::default();
        let now = Instant::now();
        table.get(1, now, |_, _, _| {}).handle_lookup(&name("old"), Some(MOVED));

        let mut kept_names = Vec::new();
        for thread in 0..THREADS_MAX as u32 {
            table.get(2 + thread, now, |inode, name, _| kept_names.push((inode, name)));
        }
        assert_eq!(kept_names, [(MOVED, name("old"))]);
    }

    #[test]
    fn an_open_can_be_restarted_only_once() {
        let mut thread = ThreadState::default();
        let open = |thread: &mut ThreadState| {
            thread.handle_lookup(&name("file"), Some(MOVED));
            thread.handle_open(MOVED)
        };

        assert!(open(&mut thread));
        thread.handle_restart(Instant::now());
        assert_eq!([open(&mut thread), open(&mut thread)], [false, true]);
    }
}
