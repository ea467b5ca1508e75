//! Reads information about calling processes from `/proc`. A FUSE request contains only a thread
//! id.

mod closing;
mod heirs;

use crate::limit::{ANCESTORS_MAX, CACHE_TIME, THREADS_MAX};
use crate::{CloseKind, FileClose, InodeNumber, ProcessTree, SystemCall};
use dfs_transport::world::Worker;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;

/// Caches information about recent callers and their ancestors.
///
/// The cache is cleared regularly, because Linux reuses process ids.
#[derive(Default)]
pub struct ProcessCache(Mutex<KnownThreads>);

#[derive(Default)]
struct KnownThreads {
    threads: BTreeMap<u32, ThreadInfo>,
    cleared_at: Option<Instant>,
}

struct ThreadInfo {
    process: u32,
    parent: Option<u32>,
    /// The process's open files. They are read on first use.
    open: Option<OpenInodes>,
}

/// The inode numbers of a process's open files.
enum OpenInodes {
    Known(BTreeSet<u64>),
    /// `/proc` does not show the process's open files.
    Hidden,
}

impl ProcessCache {
    /// Returns a thread's process id, or the thread id if `/proc` does not show the thread.
    pub fn process_of(&self, thread: u32) -> u32 {
        self.thread_info(thread).process
    }

    /// Returns a thread's cache entry, and reads it from `/proc` on a miss.
    fn thread_info(&self, thread: u32) -> MappedMutexGuard<'_, ThreadInfo> {
        let mut cache = self.0.lock();
        if cache.threads.len() >= THREADS_MAX
            || cache.cleared_at.is_none_or(|time| time.elapsed() >= CACHE_TIME)
        {
            *cache = KnownThreads { threads: BTreeMap::new(), cleared_at: Some(Instant::now()) };
        }

        MutexGuard::map(cache, |cache| {
            cache.threads.entry(thread).or_insert_with(|| read_thread_info(thread))
        })
    }
}

/// Returns true if a thread belongs to umount(8), or to mount(8) with the option `remount`.
///
/// They probe the mount point, and read the mount table instead if that fails. So an error serves
/// them better than a wait for the cluster.
///
/// `worker` reads the command line. That needs the lock on the process's memory, and another of its
/// threads can hold that lock while it waits for this mount.
pub async fn is_unmounting_or_remounting(thread: u32, worker: &Worker) -> bool {
    let read =
        move |name| std::fs::read_to_string(format!("/proc/{thread}/{name}")).unwrap_or_default();

    match read("comm").trim_end() {
        "umount" => true,
        "mount" => {
            let arguments = worker.run(move || read("cmdline")).await.unwrap_or_default();
            arguments.split(['\0', ',', '=']).any(|word| matches!(word, "remount" | "-oremount"))
        }
        _ => false,
    }
}

impl ProcessTree for ProcessCache {
    fn ancestors(&self, process: u32) -> Vec<u32> {
        let parent = |process: &u32| self.thread_info(*process).parent;
        std::iter::successors(parent(&process), parent).take(ANCESTORS_MAX).collect()
    }

    fn groups(&self, thread: u32, user: u32) -> Option<Vec<u32>> {
        let status = std::fs::read(format!("/proc/{thread}/status")).ok()?;
        // The last of the four ids is the one for file systems.
        (ids(&status, "Uid:").last() == Some(&user)).then(|| ids(&status, "Groups:"))
    }

    fn has_open(&self, process: u32, inode: InodeNumber) -> bool {
        match self.thread_info(process).open.get_or_insert_with(|| read_open(process)) {
            OpenInodes::Known(inodes) => inodes.contains(&inode.0),
            // If `/proc` does not show the open files, assume that this file is among them.
            OpenInodes::Hidden => true,
        }
    }

    fn newest_id(&self) -> Option<u32> {
        heirs::newest_id()
    }

    fn classify_close(&self, close: FileClose) -> Option<CloseKind> {
        if close.opener == 0 || close.closer == 0 {
            return None;
        }

        // Check a foreign closer and its parent too: they may have inherited the file from an
        // opener that is done with it.
        let mut others = Vec::new();
        let process =
            if close.closer == close.opener { close.opener } else { self.process_of(close.closer) };
        if process != close.opener && process != self.process_of(close.opener) {
            others.push(close.opener);
            others.extend(self.thread_info(close.closer).parent.filter(|id| *id != close.opener));
        }
        closing::classify(close, process, &others)
    }

    fn is_being_killed(&self, thread: u32) -> bool {
        closing::has_exited(thread) && closing::fatal_signal(thread).is_some()
    }

    fn system_call(&self, thread: u32) -> Option<SystemCall> {
        // The `/proc` of another PID namespace would show an unrelated thread.
        let status = std::fs::read("/proc/self/status").unwrap_or_default();
        if ids(&status, "NSpid:").len() != 1 {
            return Some(SystemCall::Unknown);
        }

        // This needs the right to trace the thread. Without it, the text is empty.
        let text = std::fs::read_to_string(format!("/proc/{thread}/syscall")).unwrap_or_default();
        (text.trim_end() != "running").then(|| parse_system_call(&text))
    }
}

/// Returns the system call that a thread's line shows: proc_pid_syscall(5).
fn parse_system_call(line: &str) -> SystemCall {
    /// None of these is the number of a truncation in a 32-bit program.
    const WRITES: [libc::c_long; 9] = [
        libc::SYS_write,
        libc::SYS_writev,
        libc::SYS_pwrite64,
        libc::SYS_pwritev,
        libc::SYS_pwritev2,
        libc::SYS_splice,
        libc::SYS_copy_file_range,
        libc::SYS_io_submit,
        libc::SYS_io_uring_enter,
    ];
    /// The numbers of `rename`, `renameat` and `renameat2`, also in 32-bit programs.
    const RENAMES: Option<&[u16]> = if cfg!(target_arch = "x86_64") {
        Some(&[82, 264, 316, 38, 302, 353])
    } else if cfg!(target_arch = "aarch64") {
        Some(&[38, 276, 329, 382])
    } else {
        None
    };

    // The workers of io_uring and of the kernel's file servers have no program counter, and their
    // numbers mean nothing.
    let mut fields = line.split_whitespace();
    let number = fields.next().and_then(|number| number.parse().ok());
    let is_program = fields.next_back().is_some_and(|counter| counter != "0x0");
    match number.zip(RENAMES).filter(|_| is_program) {
        None => SystemCall::Unknown,
        Some((number, renames)) if renames.contains(&number) => SystemCall::Rename,
        Some((number, _)) if WRITES.contains(&number.into()) => SystemCall::Write,
        Some((number, _)) if libc::SYS_ftruncate == libc::c_long::from(number) => {
            SystemCall::Truncate
        }
        Some(_) => SystemCall::Other,
    }
}

/// Returns true if a thread belongs to sync(1), which promises more than fsync(2) of a directory.
pub fn is_sync_command(thread: u32) -> bool {
    std::fs::read(format!("/proc/{thread}/comm")).is_ok_and(|name| name == b"sync\n")
}

/// Returns true if a thread has given up its memory, or `None` if it is gone: proc_pid_statm(5).
pub fn is_exiting(thread: u32) -> Option<bool> {
    let sizes = std::fs::read(format!("/proc/{thread}/statm")).ok()?;
    Some(sizes.starts_with(b"0 "))
}

/// Returns the supplementary groups of a thread.
pub fn groups(thread: u32) -> Vec<u32> {
    let status = std::fs::read(format!("/proc/{thread}/status")).unwrap_or_default();
    ids(&status, "Groups:")
}

/// Parses the list of ids on the line of a thread's status that starts with `name`.
fn ids(status: &[u8], name: &str) -> Vec<u32> {
    field::<String>(status, name)
        .unwrap_or_default()
        .split_whitespace()
        .filter_map(|id| id.parse().ok())
        .collect()
}

/// Reads a thread's process and parent. Source: proc_pid_status(5).
fn read_thread_info(thread: u32) -> ThreadInfo {
    let status = std::fs::read(format!("/proc/{thread}/status")).unwrap_or_default();
    let parent = field(&status, "PPid:").filter(|parent| *parent != 0);
    ThreadInfo { process: field(&status, "Tgid:").unwrap_or(thread), parent, open: None }
}

/// Reads the inode numbers of a process's open files.
///
/// Source: proc_pid_fdinfo(5), which shows them since Linux 5.14. Unlike `stat` on a descriptor,
/// this sends no request to the mount.
fn read_open(process: u32) -> OpenInodes {
    let Ok(descriptors) = std::fs::read_dir(format!("/proc/{process}/fdinfo")) else {
        return OpenInodes::Hidden;
    };

    // Skip unreadable entries: the process may close descriptors during the scan.
    let texts =
        descriptors.flatten().filter_map(|descriptor| std::fs::read(descriptor.path()).ok());
    let inodes: BTreeSet<u64> = texts.filter_map(|text| field(&text, "ino:")).collect();

    // An empty set most likely means that the kernel is too old to show inode numbers.
    if inodes.is_empty() { OpenInodes::Hidden } else { OpenInodes::Known(inodes) }
}

/// Parses the value on the line of a `/proc` file that starts with `name`.
fn field<T: std::str::FromStr>(text: &[u8], name: &str) -> Option<T> {
    String::from_utf8_lossy(text)
        .lines()
        .find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::MetadataExt;

    #[test]
    fn all_threads_belong_to_their_process() {
        let thread_path = std::fs::read_link("/proc/thread-self").unwrap();
        let thread = thread_path.file_name().unwrap().to_str().unwrap().parse().unwrap();
        assert_eq!(ProcessCache::default().process_of(thread), std::process::id());
    }

    #[test]
    fn a_system_call_is_known_only_if_a_program_shows_its_number() {
        let call = |number, counter| {
            parse_system_call(&format!("{number} 0x1 0x2 0x3 0x4 0x5 0x6 0x7ffc {counter}\n"))
        };
        assert_eq!(call(libc::SYS_mkdirat, "0x7f00"), SystemCall::Other);
        assert_eq!(call(libc::SYS_renameat2, "0x7f00"), SystemCall::Rename);
        assert_eq!(call(libc::SYS_ftruncate, "0x7f00"), SystemCall::Truncate);
        assert_eq!(call(libc::SYS_io_submit, "0x7f00"), SystemCall::Write);

        let unclear = [call(libc::SYS_mkdirat, "0x0"), call(-1, "0x7f00"), parse_system_call("")];
        assert_eq!(unclear, [SystemCall::Unknown; 3]);
    }

    #[test]
    fn a_process_has_its_parent_and_its_open_files() {
        let cache = ProcessCache::default();
        let process = std::process::id();
        let file = tempfile::tempfile().unwrap();

        assert_eq!(
            cache.ancestors(process).first().copied().unwrap_or(0),
            std::os::unix::process::parent_id()
        );
        assert!(cache.has_open(process, InodeNumber(file.metadata().unwrap().ino())));
    }
}
