//! The lock files in the directory of a machine (flock(2)). A lock ends when its file is closed, also by a crash.

use dfs_client::failure::Failure;
use std::fs::{File, TryLockError};
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::sleep;

/// The pause between two attempts to take a lock.
const RETRY: Duration = Duration::from_millis(50);

/// The path of a lock. The file is created when it is first used.
#[derive(Debug)]
pub struct LockFile(pub(super) PathBuf);

impl LockFile {
    /// Takes the lock, and waits as long as another process holds it.
    pub async fn acquire(&self) -> Result<File, Failure> {
        loop {
            if let Some(file) = self.attempt(File::try_lock)? {
                return Ok(file);
            }
            sleep(RETRY).await;
        }
    }

    /// Takes the lock, or returns `None` if another process holds it. Waits only for those that are in [`LockFile::is_held`].
    pub async fn try_acquire(&self) -> Result<Option<File>, Failure> {
        loop {
            let file = self.attempt(File::try_lock)?;
            if file.is_some() || self.is_held()? {
                return Ok(file);
            }
            sleep(RETRY).await;
        }
    }

    /// Returns true if a process holds the lock. The test uses a shared lock, so that others do not take it for a holder.
    pub fn is_held(&self) -> Result<bool, Failure> {
        Ok(self.attempt(File::try_lock_shared)?.is_none())
    }

    fn attempt(&self, lock: fn(&File) -> Result<(), TryLockError>) -> Result<Option<File>, Failure> {
        let file = File::options().read(true).append(true).create(true).open(&self.0);
        let file = file.map_err(|cause| Failure::local_file("open", &self.0, &cause))?;
        match lock(&file) {
            Ok(()) => Ok(Some(file)),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(cause)) => Err(Failure::local_file("lock", &self.0, &cause)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[tokio::test]
    async fn a_process_that_tests_the_lock_is_not_taken_for_its_holder() {
        let directory = tempfile::tempdir().unwrap();
        let lock = LockFile(directory.path().join("lock"));
        let test = lock.attempt(File::try_lock_shared).unwrap();
        assert!(!lock.is_held().unwrap());
        assert!(lock.try_acquire().now_or_never().is_none(), "it waits for the test");
        drop(test);
        let _held = lock.try_acquire().await.unwrap().unwrap();
        assert!(lock.is_held().unwrap() && lock.try_acquire().await.unwrap().is_none());
    }
}
