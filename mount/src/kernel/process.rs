//! Finds out about the processes that make requests, from `/proc`. The kernel names only the thread of a request.

use crate::limit::{ANCESTORS_MAX, CACHE_TIME, THREADS_MAX};
use crate::{InodeNumber, ProcessTree};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use tokio::time::Instant;

/// The threads that have made requests lately, and their ancestors. Ids are reused, so it is emptied regularly.
#[derive(Default)]
pub struct ProcessCache(Mutex<KnownThreads>);

#[derive(Default)]
struct KnownThreads {
    threads: BTreeMap<u32, ThreadFacts>,
    emptied: Option<Instant>,
}

struct ThreadFacts {
    process: u32,
    parent: Option<u32>,
    /// Read when it is first needed.
    open: Option<OpenInodes>,
}

enum OpenInodes {
    Known(BTreeSet<u64>),
    Hidden,
}

impl ProcessCache {
    /// Returns the id of the process, or that of the thread if `/proc` does not show it.
    pub fn process_of(&self, thread: u32) -> u32 {
        self.facts(thread).process
    }

    fn facts(&self, thread: u32) -> MappedMutexGuard<'_, ThreadFacts> {
        let mut known = self.0.lock();
        if known.threads.len() >= THREADS_MAX || known.emptied.is_none_or(|time| time.elapsed() >= CACHE_TIME) {
            *known = KnownThreads { threads: BTreeMap::new(), emptied: Some(Instant::now()) };
        }
        MutexGuard::map(known, |known| known.threads.entry(thread).or_insert_with(|| read_facts(thread)))
    }
}

impl ProcessTree for ProcessCache {
    fn ancestors(&self, process: u32) -> Vec<u32> {
        let parent = |process: &u32| self.facts(*process).parent;
        std::iter::successors(parent(&process), parent).take(ANCESTORS_MAX).collect()
    }

    fn has_open(&self, process: u32, inode: InodeNumber) -> bool {
        match self.facts(process).open.get_or_insert_with(|| read_open(process)) {
            OpenInodes::Known(inodes) => inodes.contains(&inode.0),
            OpenInodes::Hidden => true,
        }
    }

    fn can_write(&self, process: u32, inode: InodeNumber, name: &[u8]) -> bool {
        let Ok(descriptors) = std::fs::read_dir(format!("/proc/{process}/fd")) else { return false };
        descriptors.flatten().any(|descriptor| {
            // Files of other file systems can have the same number.
            let has_name = |path: PathBuf| path.file_name().is_some_and(|last| last.as_bytes() == name);
            if !std::fs::read_link(descriptor.path()).is_ok_and(has_name) {
                return false;
            }
            let path = format!("/proc/{process}/fdinfo/{}", descriptor.file_name().display());
            let text = std::fs::read(path).unwrap_or_default();
            let flags = field::<String>(&text, "flags:").and_then(|octal| i32::from_str_radix(&octal, 8).ok());
            field(&text, "ino:") == Some(inode.0) && flags.is_some_and(|it| it & libc::O_ACCMODE != libc::O_RDONLY)
        })
    }
}

/// Returns the supplementary groups of a thread.
pub fn groups(thread: u32) -> Vec<u32> {
    let status = std::fs::read(format!("/proc/{thread}/status")).unwrap_or_default();
    field::<String>(&status, "Groups:").unwrap_or_default().split(' ').filter_map(|id| id.parse().ok()).collect()
}

/// Source: proc_pid_status(5).
fn read_facts(thread: u32) -> ThreadFacts {
    let status = std::fs::read(format!("/proc/{thread}/status")).unwrap_or_default();
    let parent = field(&status, "PPid:").filter(|parent| *parent != 0);
    ThreadFacts { process: field(&status, "Tgid:").unwrap_or(thread), parent, open: None }
}

/// Source: proc_pid_fdinfo(5). It shows inodes since Linux 5.14. Unlike `stat` of a descriptor, it makes no request to this mount.
fn read_open(process: u32) -> OpenInodes {
    let Ok(descriptors) = std::fs::read_dir(format!("/proc/{process}/fdinfo")) else { return OpenInodes::Hidden };
    // A descriptor may be closed meanwhile.
    let texts = descriptors.flatten().filter_map(|descriptor| std::fs::read(descriptor.path()).ok());
    let inodes: BTreeSet<u64> = texts.filter_map(|text| field(&text, "ino:")).collect();
    if inodes.is_empty() { OpenInodes::Hidden } else { OpenInodes::Known(inodes) }
}

fn field<T: std::str::FromStr>(text: &[u8], name: &str) -> Option<T> {
    String::from_utf8_lossy(text).lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::MetadataExt;

    #[test]
    fn all_threads_belong_to_their_process() {
        let own = std::fs::read_link("/proc/thread-self").unwrap();
        let thread = own.file_name().unwrap().to_str().unwrap().parse().unwrap();
        assert_eq!(ProcessCache::default().process_of(thread), std::process::id());
    }

    #[test]
    fn a_process_has_its_parent_and_its_open_files() {
        let (cache, own, file) = (ProcessCache::default(), std::process::id(), tempfile::tempfile().unwrap());
        assert_eq!(cache.ancestors(own).first().copied().unwrap_or(0), std::os::unix::process::parent_id());
        assert!(cache.has_open(own, InodeNumber(file.metadata().unwrap().ino())));
    }
}
