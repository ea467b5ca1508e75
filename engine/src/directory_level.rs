//! The file `FORMAT`, which has the format level of a data directory.
//!
//! A node stores a level here before it writes any data of that level. A build that does not
//! support the level exits before it changes the directory. The file is one line of text, which
//! ends with a CRC32C.
//!
//! Releases before 0.4.0 did not always write the file, so data without it is refused. The copy
//! `FORMAT.copy`, which they never wrote, tells a lost or damaged file from that case.

use crate::disk::{Disk, try_read};
use dfs_core::format::{FormatLevel, LevelRange, UnsupportedLevel};
use dfs_core::types::checksum::crc32c;
use dfs_transport::lock::Mutex;
use std::io::{self, IoSlice};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

const COPY: &str = "FORMAT.copy";
/// The files with the level, in the order in which they are written.
const PATHS: [&str; 2] = ["FORMAT", COPY];
const UNFINISHED: &str = "FORMAT.new";
/// The entries that show that a node has stored data in a directory.
const DATA_NAMES: [&str; 3] = ["raft", "STORE", "STORE.copy"];
/// Entries that show this only beside a node's lock file, because their names are common.
const COMMON_DATA_NAMES: [&str; 2] = ["stores", "segments"];

/// The format level of a data directory.
pub struct DirectoryLevel {
    disk: Arc<dyn Disk>,
    supported: LevelRange,
    stored: AtomicU16,
    /// Held while the file is replaced. Only worker threads lock it, because that involves disk IO.
    replacing: Mutex<()>,
}

impl DirectoryLevel {
    /// Runs [`check`], and then stores the level if the directory is new or a file is damaged.
    ///
    /// Call this before anything writes data into the directory. Blocks the thread.
    ///
    /// # Errors
    /// Those of [`check`].
    pub fn open(disk: Arc<dyn Disk>, supported: LevelRange) -> io::Result<DirectoryLevel> {
        let stored_level = check(&*disk, supported)?;
        let level = stored_level.unwrap_or(supported.oldest);

        if stored_level.is_none() {
            write(&*disk, level)?;
        } else if let Err(error) = repair(&*disk, level) {
            tracing::warn!(%error, "cannot rewrite the format level file");
        }

        Ok(DirectoryLevel {
            disk,
            supported,
            stored: AtomicU16::new(level.0),
            replacing: Mutex::default(),
        })
    }

    /// Returns the data directory's current format level. Does not block.
    pub fn get(&self) -> FormatLevel {
        FormatLevel(self.stored.load(Ordering::Acquire))
    }

    /// Returns the levels that this build supports.
    pub fn supported(&self) -> LevelRange {
        self.supported
    }

    /// Stores `level` atomically and durably, if it is higher than the stored level.
    ///
    /// Blocks the thread only if it has to write.
    ///
    /// # Errors
    /// A disk error, or [`io::ErrorKind::Unsupported`] if this build does not support `level`.
    pub fn raise(&self, level: FormatLevel) -> io::Result<()> {
        if level <= self.get() {
            return Ok(());
        }
        self.supported.check(level).map_err(into_io)?;

        // Read the level again under the lock, because another thread may have raised it further.
        let _replacing = self.replacing.lock();
        let level = level.max(self.get());
        write(&*self.disk, level)?;

        self.stored.store(level.0, Ordering::Release);
        tracing::info!(%level, "the data directory has a new format level");
        Ok(())
    }
}

/// Checks that a data directory is new or has a `supported` level, and returns that level.
///
/// Changes nothing. Blocks the thread.
///
/// # Errors
/// The errors of the disk, and an [`UnsupportedLevel`] as [`io::ErrorKind::Unsupported`].
pub fn check(disk: &dyn Disk, supported: LevelRange) -> io::Result<Option<FormatLevel>> {
    check_entries(&disk.list("")?, |path| read(disk, path), supported)
}

/// Like [`check`], for a directory with the entries `names`. `read` returns an entry's content.
///
/// # Errors
/// The errors of `read`, and an [`UnsupportedLevel`] as [`io::ErrorKind::Unsupported`].
pub fn check_entries(
    names: &[impl PartialEq<str>],
    read: impl Fn(&str) -> io::Result<Vec<u8>>,
    supported: LevelRange,
) -> io::Result<Option<FormatLevel>> {
    let exists = |path: &str| names.iter().any(|name| name == path);

    let has_data = DATA_NAMES.into_iter().any(exists)
        || (exists("LOCK") && COMMON_DATA_NAMES.into_iter().any(exists));

    let mut level = None;
    for path in PATHS.into_iter().filter(|path| exists(path)) {
        level = level.max(decode(&read(path)?));
    }

    let level = match level {
        Some(level) => level,
        // Both files are damaged. The cluster sends the level again, and refuses an unfit build.
        None if exists(COPY) => supported.oldest,
        None if has_data => FormatLevel::UNRECORDED,
        None => return Ok(None),
    };
    supported.check(level).map_err(into_io)?;
    Ok(Some(level))
}

/// Stores `level` in both files, atomically and durably. Blocks the thread.
///
/// # Errors
/// The errors of the disk.
pub fn write(disk: &dyn Disk, level: FormatLevel) -> io::Result<()> {
    for path in PATHS {
        let file = disk.open_or_create(UNFINISHED)?;
        file.set_length(0)?;
        file.write_at(0, &[IoSlice::new(encode(level).as_bytes())])?;
        file.sync_data()?;

        disk.rename(UNFINISHED, path)?;
        disk.sync_directory("")?;
    }
    Ok(())
}

/// Stores `level` again, unless both files have it.
fn repair(disk: &dyn Disk, level: FormatLevel) -> io::Result<()> {
    let is_intact = |path| read(disk, path).is_ok_and(|bytes| decode(&bytes) == Some(level));
    if PATHS.into_iter().all(is_intact) {
        return Ok(());
    }

    tracing::warn!("a format level file is missing or damaged, and will be rewritten");
    write(disk, level)
}

/// Returns the beginning of a file, or no bytes if the disk cannot read them.
fn read(disk: &dyn Disk, path: &str) -> io::Result<Vec<u8>> {
    let mut bytes = [0; 64];
    let length = try_read(&*disk.open(path)?, 0, &mut bytes)?;
    Ok(bytes[..length.unwrap_or(0)].to_vec())
}

pub(crate) fn into_io(unsupported: UnsupportedLevel) -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, unsupported)
}

/// Returns the [`UnsupportedLevel`] that caused `error`, if any.
#[must_use]
pub fn unsupported_level(error: &io::Error) -> Option<UnsupportedLevel> {
    error.get_ref()?.downcast_ref().copied()
}

/// Returns the content of the `FORMAT` file: one line with the level and its CRC.
fn encode(level: FormatLevel) -> String {
    format!("level {level} {:08x}\n", crc32c(&level.0.to_le_bytes()))
}

/// Parses the content of the `FORMAT` file. Returns `None` if it is damaged.
fn decode(bytes: &[u8]) -> Option<FormatLevel> {
    let text = str::from_utf8(bytes).ok()?;
    let level = FormatLevel(text.split(' ').nth(1)?.parse().ok()?);

    // Encoding the level again verifies both the CRC and the rest of the line.
    if encode(level) == text { Some(level) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::directory::DirectoryDisk;
    use std::fs;
    use tempfile::TempDir;

    fn open(directory: &TempDir, levels: LevelRange) -> io::Result<DirectoryLevel> {
        DirectoryLevel::open(Arc::new(DirectoryDisk::open(directory.path()).unwrap()), levels)
    }

    fn directory_with(files: &[(&str, &str)]) -> TempDir {
        let directory = tempfile::tempdir().unwrap();
        for (name, text) in files {
            fs::write(directory.path().join(name), text).unwrap();
        }
        directory
    }

    #[test]
    fn a_directory_opens_with_an_older_build_until_its_level_is_raised() {
        let directory = directory_with(&[]);
        let open = |levels| open(&directory, levels);
        // The default range stands for an older build, which does not support the level `TRIAL`.
        let too_old = LevelRange::default().check(FormatLevel::TRIAL).err();

        // The older build cannot raise the level, and can still open the directory.
        let error = open(LevelRange::default()).unwrap().raise(FormatLevel::TRIAL).unwrap_err();
        assert_eq!(unsupported_level(&error), too_old);
        assert_eq!(open(LevelRange::default()).unwrap().get(), FormatLevel::OLDEST);

        // A newer build raises the level, which never falls again. That locks the older build out.
        open(LevelRange::default()).unwrap().raise(FormatLevel::NEWEST).unwrap();
        let level = open(LevelRange::WITH_TRIAL).unwrap();
        level.raise(FormatLevel::TRIAL).unwrap();
        level.raise(FormatLevel::NEWEST).unwrap();
        assert_eq!(open(LevelRange::WITH_TRIAL).unwrap().get(), FormatLevel::TRIAL);
        assert_eq!(unsupported_level(&open(LevelRange::default()).err().unwrap()), too_old);
    }

    #[test]
    fn data_of_an_earlier_release_is_refused_even_without_an_intact_level() {
        let third_level = encode(FormatLevel(3));
        for files in [
            &[("FORMAT", third_level.as_str())][..],
            &[("FORMAT", "damaged"), ("STORE", "")],
            &[("STORE", "")],
            &[("raft", "")],
            &[("LOCK", ""), ("segments", "")],
        ] {
            let directory = directory_with(files);
            let error = open(&directory, LevelRange::default()).err().unwrap();
            assert!(unsupported_level(&error).unwrap().predates_upgrades(), "{files:?}");
            assert_eq!(fs::read_dir(directory.path()).unwrap().count(), files.len());
        }
    }

    #[test]
    fn an_interrupted_creation_and_a_lost_or_damaged_file_are_repaired() {
        let line = encode(FormatLevel::OLDEST);
        for files in [
            &[("LOCK", ""), (UNFINISHED, "lev")][..],
            &[("LOCK", ""), ("backups", "")],
            &[("FORMAT", line.as_str())],
            &[(COPY, line.as_str()), ("STORE", "")],
            &[("FORMAT", "damaged"), (COPY, "damaged"), ("STORE", "")],
        ] {
            let directory = directory_with(files);
            open(&directory, LevelRange::default()).unwrap();
            for path in PATHS {
                assert_eq!(fs::read_to_string(directory.path().join(path)).unwrap(), line);
            }
        }
    }

    /// A `FORMAT` file with any bit flipped, or cut short anywhere, fails to decode.
    #[test]
    fn damage_never_gives_another_level() {
        let bytes = encode(FormatLevel::NEWEST).into_bytes();
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!((decode(&damaged), decode(&bytes[..bit / 8])), (None, None));
        }
    }
}
