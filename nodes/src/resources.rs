//! Sizes a node's database cache and open files from the limits of its process.

use dfs_core::types::id::Role;
use dfs_core::types::unit::ByteCount;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::path::Path;

/// A metadata node's cache gets this part of the memory. The page cache holds more of the state.
const METADATA_CACHE_PART: u64 = 8;
/// A storage node's cache gets this part of the memory, because a host runs one node per disk.
const STORAGE_CACHE_PART: u64 = 256;
/// The cache's size if the memory is unknown, and a storage node's minimum if the memory allows it.
const BASE_CACHE_BYTES: u64 = 64 * 1024 * 1024;
/// A store may use this part of the open files. Two are open while a Raft snapshot is installed.
const OPEN_TABLES_PART: u64 = 4;
/// This many tables hold at least 512 GiB.
const OPEN_TABLES_MAX: u64 = 32 * 1024;

/// Returns the cache size for a node of this machine whose settings name none.
pub(crate) fn default_cache(role: Role) -> ByteCount {
    ByteCount(usable_memory().map_or(BASE_CACHE_BYTES, |memory| cache_bytes(role, memory)))
}

/// Returns the bytes of memory that the machine and this process's cgroups allow, if that is known.
#[must_use]
pub fn usable_memory() -> Option<u64> {
    memory_limit(|path| std::fs::read_to_string(path).ok())
}

fn cache_bytes(role: Role, memory_bytes: u64) -> u64 {
    let metadata_bytes = memory_bytes / METADATA_CACHE_PART;
    if role == Role::Metadata {
        return metadata_bytes;
    }
    (memory_bytes / STORAGE_CACHE_PART).max(BASE_CACHE_BYTES).min(metadata_bytes)
}

/// Returns the machine's memory in bytes, or the lowest limit of the process's cgroups if lower.
///
/// `read` returns the content of a file. See proc_meminfo(5) and cgroups(7).
fn memory_limit(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let meminfo = read(Path::new("/proc/meminfo"))?;
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let mut limit = total.split_whitespace().next()?.parse::<u64>().ok()? * 1024;

    for line in read(Path::new("/proc/self/cgroup")).unwrap_or_default().lines() {
        let (root, group) = match line.split_once(":/") {
            Some(("0:", group)) => ("/sys/fs/cgroup", group),
            Some((name, group)) if name.ends_with(":memory") => ("/sys/fs/cgroup/memory", group),
            _ => continue,
        };

        // A parent's limit applies too. A file without a limit contains `max`.
        for ancestor in Path::new(group).ancestors() {
            for name in ["memory.max", "memory.high", "memory.limit_in_bytes"] {
                let text = read(&Path::new(root).join(ancestor).join(name)).unwrap_or_default();
                limit = limit.min(text.trim().parse().unwrap_or(u64::MAX));
            }
        }
    }

    Some(limit)
}

/// Raises the open-file limit to the hard limit, and returns it. `None` means no limit.
pub(crate) fn raise_open_file_limit() -> Option<u64> {
    let limit = getrlimit(Resource::Nofile);
    // If this fails, the lower limit stays and is returned.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
    getrlimit(Resource::Nofile).current
}

/// Returns how many tables a key-value store may keep open under this open-file limit.
pub(crate) fn open_tables(file_limit: Option<u64>) -> usize {
    (file_limit.unwrap_or(u64::MAX) / OPEN_TABLES_PART).min(OPEN_TABLES_MAX) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_of_the_machine_and_the_cgroups_counts() {
        let limit_in = |cgroup: &'static str| {
            memory_limit(|path| {
                let text = match path.to_str()? {
                    "/proc/meminfo" => "MemTotal:    1000 kB\n",
                    "/proc/self/cgroup" => cgroup,
                    "/sys/fs/cgroup/slice/dfs/memory.max" => "max\n",
                    "/sys/fs/cgroup/slice/memory.max" => "5000\n",
                    "/sys/fs/cgroup/memory/memory.limit_in_bytes" => "7000\n",
                    _ => return None,
                };
                Some(text.to_owned())
            })
        };

        assert_eq!(limit_in("0::/\n"), Some(1_024_000));
        assert_eq!(limit_in("0::/slice/dfs\n"), Some(5000));
        assert_eq!(limit_in("4:memory:/container\n"), Some(7000));
    }

    #[test]
    fn the_caches_of_a_host_with_twelve_disks_take_less_than_a_quarter_of_its_memory() {
        for memory in [8 << 30, 256 << 30] {
            let total =
                cache_bytes(Role::Metadata, memory) + 12 * cache_bytes(Role::Storage, memory);
            assert!((memory / 8..memory / 4).contains(&total));
        }
    }
}
