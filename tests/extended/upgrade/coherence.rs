//! Checks that a mount of the previous build stays coherent with a mount of the new one.

use dfs_tests::cluster::{TIMEOUT, wait_within};
use dfs_tests::site::Site;
use std::fs::{self, File, Permissions, TryLockError};
use std::io::ErrorKind;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// Enough new files to make a mount ask for a delegation.
const BURST_FILES: usize = 20;
/// How often the old mount increments the shared counter.
const OLD_INCREMENTS: u64 = 5;

/// One directory, as seen through a mount of each build.
pub struct MountPair<'s> {
    pub site: &'s Site,
    pub old: PathBuf,
    pub new: PathBuf,
}

impl MountPair<'_> {
    /// Creates the directory, and runs all checks in it.
    pub fn check(&self) {
        fs::create_dir_all(&self.new).unwrap();

        // Start with the burst, because its delegation proves that the mount has read leases.
        self.check_burst();
        self.check_cached_entries();
        self.check_locks();
    }

    /// The old mount immediately sees the changes that the new mount defers.
    fn check_burst(&self) {
        let has_delegation = || self.prints("locks --delegations --json", r#""revoked":false"#);
        wait_within(TIMEOUT, "earlier delegations are returned", || !has_delegation());

        let mut files = 0;
        let mut create_file = || {
            fs::write(self.new.join(format!("burst-{files}")), "burst").unwrap();
            files += 1;
        };
        for _ in 0..BURST_FILES {
            create_file();
        }

        repeat_during(create_file, || {
            wait_within(3 * TIMEOUT, "the new mount has a delegation", has_delegation);

            fs::write(self.new.join("temporary"), "deferred").unwrap();
            fs::rename(self.new.join("temporary"), self.new.join("renamed")).unwrap();
            let _lock_file = File::create_new(self.new.join("exclusive")).unwrap();

            let second_attempt = File::create_new(self.old.join("exclusive"));
            assert_eq!(second_attempt.unwrap_err().kind(), ErrorKind::AlreadyExists);
            assert_eq!(fs::read_to_string(self.old.join("renamed")).unwrap(), "deferred");
        });

        // The two further files are `renamed` and `exclusive`.
        assert_eq!(fs::read_dir(&self.old).unwrap().count(), files + 2);
    }

    /// The new mount immediately sees the old mount's changes to entries that it has cached.
    fn check_cached_entries(&self) {
        let changes: [fn(&Path) -> std::io::Result<()>; 5] = [
            |file| fs::write(file, "longer than before"),
            |file| fs::set_permissions(file, Permissions::from_mode(0o700)),
            |file| fs::rename(file, file.with_file_name("other")),
            |file| fs::write(file.with_file_name("other"), "created"),
            |file| fs::remove_file(file),
        ];

        // Give each change its own directory, because a busy directory gets no lease.
        for (number, change) in changes.into_iter().enumerate() {
            let old_directory = self.old.join(number.to_string());
            let new_directory = self.new.join(number.to_string());
            fs::create_dir(&new_directory).unwrap();
            fs::write(new_directory.join("file"), "before").unwrap();
            let cached_view = describe(&new_directory);

            change(&old_directory.join("file")).unwrap();

            let view = describe(&new_directory);
            assert_ne!(view, cached_view, "change {number}");
            assert_eq!(view, describe(&old_directory), "change {number}");
        }
    }

    /// Locks exclude the other mount, and hand over the data that was written under them.
    fn check_locks(&self) {
        fs::write(self.old.join("counter"), 0_u64.to_le_bytes()).unwrap();
        let [old_file, new_file] = [&self.old, &self.new].map(|directory| {
            File::options().read(true).write(true).open(directory.join("counter")).unwrap()
        });

        let mut new_increments = 0;
        let increment_new = || {
            increment(&new_file);
            new_increments += 1;
        };
        repeat_during(increment_new, || {
            wait_within(3 * TIMEOUT, "the new mount caches the lock", || {
                self.prints("locks --json", r#""cached":true"#)
            });
            for _ in 0..OLD_INCREMENTS {
                increment(&old_file);
            }
        });
        assert_eq!(increment(&old_file), OLD_INCREMENTS + new_increments);

        for (holder, rival) in [(&new_file, &old_file), (&old_file, &new_file)] {
            holder.lock().unwrap();
            assert!(matches!(rival.try_lock(), Err(TryLockError::WouldBlock)));
            holder.unlock().unwrap();
        }
    }

    /// Returns true if the output of an administrator's command contains `text`.
    fn prints(&self, line: &str, text: &str) -> bool {
        self.site.admin(line).succeeds().stdout.contains(text)
    }
}

/// Runs `task` in another thread, and repeats `load` with short pauses until the task has finished.
pub fn repeat_during(mut load: impl FnMut(), task: impl FnOnce() + Send) {
    std::thread::scope(|scope| {
        let thread = scope.spawn(task);
        wait_within(15 * TIMEOUT, "the task finishes under load", || {
            load();
            thread.is_finished()
        });
    });
}

/// Increments the counter in a file under an exclusive lock, and returns its previous value.
fn increment(file: &File) -> u64 {
    let mut bytes = [0; 8];
    file.lock().unwrap();
    file.read_exact_at(&mut bytes, 0).unwrap();

    let value = u64::from_le_bytes(bytes);
    file.write_all_at(&(value + 1).to_le_bytes(), 0).unwrap();
    file.unlock().unwrap();
    value
}

/// Describes the attributes and contents of the entries `file` and `other`, and counts all entries.
fn describe(directory: &Path) -> String {
    let entries = ["file", "other"].map(|name| {
        let path = directory.join(name);
        let metadata = fs::metadata(&path).map_err(|error| error.kind())?;
        let text = fs::read_to_string(&path).unwrap();
        Ok::<_, ErrorKind>(format!("mode {:o}, {} bytes: {text}", metadata.mode(), metadata.len()))
    });
    format!("{entries:?}, {} entries", fs::read_dir(directory).unwrap().count())
}
