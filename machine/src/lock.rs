//! The lock files in a machine's directory; see flock(2).
//!
//! A lock is released when its file is closed, even by a crash.

use crate::system::{Lock, LockKind, System};
use dfs_client::failure::Failure;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// The pause between two attempts to take a lock.
const RETRY: Duration = Duration::from_millis(50);

/// The path of a lock. The file is created when it is first used.
#[derive(Debug)]
pub struct LockFile {
    pub(super) path: PathBuf,
    pub(super) system: Arc<dyn System>,
}

impl LockFile {
    /// Takes the lock, and waits as long as another process holds it.
    pub async fn acquire(&self) -> Result<Lock, Failure> {
        loop {
            if let Some(file) = self.attempt(LockKind::Exclusive)? {
                return Ok(file);
            }
            sleep(RETRY).await;
        }
    }

    /// Takes the lock, or returns `None` if another process holds it.
    ///
    /// Retries if the only conflict is the brief shared lock that [`LockFile::is_held`] takes.
    pub async fn try_acquire(&self) -> Result<Option<Lock>, Failure> {
        loop {
            let file = self.attempt(LockKind::Exclusive)?;
            if file.is_some() || self.is_held()? {
                return Ok(file);
            }
            sleep(RETRY).await;
        }
    }

    /// Returns true if a process holds the lock.
    ///
    /// The check takes a shared lock, so that other processes do not mistake it for a holder.
    pub fn is_held(&self) -> Result<bool, Failure> {
        Ok(self.attempt(LockKind::Shared)?.is_none())
    }

    /// Tries once to take the lock. Returns `None` if a conflicting lock is held.
    fn attempt(&self, kind: LockKind) -> Result<Option<Lock>, Failure> {
        self.system.try_lock(&self.path, kind).map_err(Failure::cannot("lock", &self.path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    /// The shared lock that `is_held` takes briefly does not count as holding the lock.
    #[tokio::test]
    async fn a_process_that_tests_the_lock_is_not_taken_for_its_holder() {
        let directory = tempfile::tempdir().unwrap();
        let lock = LockFile {
            path: directory.path().join("lock"),
            system: Arc::new(crate::system::Linux),
        };

        // Imitate another process in the middle of `is_held`. `try_acquire` must wait for it,
        // instead of giving up.
        let shared_lock = lock.attempt(LockKind::Shared).unwrap();
        assert!(!lock.is_held().unwrap());
        assert!(lock.try_acquire().now_or_never().is_none(), "it waits for the test");

        // An exclusive lock does count as held, and makes `try_acquire` give up.
        drop(shared_lock);
        let _held = lock.try_acquire().await.unwrap().unwrap();
        assert!(lock.is_held().unwrap() && lock.try_acquire().await.unwrap().is_none());
    }
}
