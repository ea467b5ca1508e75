//! Finds the process of a thread. The kernel names only the thread of a request.

use crate::limit::{CACHE_TIME, THREADS_MAX};
use std::collections::BTreeMap;
use tokio::time::Instant;

/// The processes of the threads that have made requests lately. Ids are reused, so it is emptied regularly.
#[derive(Default)]
pub struct ProcessCache {
    processes: BTreeMap<u32, u32>,
    emptied: Option<Instant>,
}

impl ProcessCache {
    /// Returns the id of the process, or that of the thread if `/proc` does not show it.
    pub fn process_of(&mut self, thread: u32) -> u32 {
        if self.processes.len() >= THREADS_MAX || self.emptied.is_none_or(|time| time.elapsed() >= CACHE_TIME) {
            *self = ProcessCache { processes: BTreeMap::new(), emptied: Some(Instant::now()) };
        }
        *self.processes.entry(thread).or_insert_with(|| read_process(thread).unwrap_or(thread))
    }
}

/// Source: proc_pid_status(5).
fn read_process(thread: u32) -> Option<u32> {
    let status = std::fs::read(format!("/proc/{thread}/status")).ok()?;
    String::from_utf8_lossy(&status).lines().find_map(|line| line.strip_prefix("Tgid:")?.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_threads_belong_to_their_process() {
        let own = std::fs::read_link("/proc/thread-self").unwrap();
        let thread = own.file_name().unwrap().to_str().unwrap().parse().unwrap();
        assert_eq!(ProcessCache::default().process_of(thread), std::process::id());
    }
}
