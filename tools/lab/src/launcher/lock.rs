//! The lock of a cluster directory. It lets only one command at a time change the cluster.

use super::Layout;
use dfs_client::failure::Failure;
use dfs_client::local_file;
use std::fs::{File, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Pause between two attempts to take the lock.
const RETRY: Duration = Duration::from_millis(100);

/// The exclusive right to change a cluster directory.
///
/// The lock is released when this value is dropped or the process exits.
#[derive(Debug)]
pub struct DirectoryLock {
    _file: File,
}

impl DirectoryLock {
    /// Locks an existing cluster directory. Waits at most `timeout` for another process.
    pub async fn acquire(layout: &Layout, timeout: Duration) -> Result<DirectoryLock, Failure> {
        let deadline = Instant::now() + timeout;
        let path = layout.lock();

        loop {
            let result =
                OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(&path);
            let file = result.map_err(Failure::cannot("lock", &path))?;
            if local_file::try_lock(&file, &path) {
                return Ok(DirectoryLock { _file: file });
            }

            if Instant::now() >= deadline {
                let message = format!(
                    "another command is changing the cluster in {}",
                    layout.root().display()
                );
                return Err(Failure::other(message).hint("try again when it has finished"));
            }
            sleep(RETRY).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_directory_is_changed_by_one_at_a_time() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::of(directory.path()).unwrap();
        let first = DirectoryLock::acquire(&layout, Duration::ZERO).await.unwrap();
        let failure = DirectoryLock::acquire(&layout, Duration::ZERO).await.unwrap_err();
        assert!(failure.message.contains("another command"), "{failure}");

        // A child that another test has just forked shares the lock until it runs its program.
        drop(first);
        DirectoryLock::acquire(&layout, Duration::from_secs(60)).await.unwrap();
    }
}
