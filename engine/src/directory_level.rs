//! The file `FORMAT`, which has the format level of a data directory.
//!
//! A node stores a level here before it writes any data of that level. A build that is too old
//! therefore exits before it changes the directory. A directory without the file has the first
//! level. The file is one line of text, which ends with a CRC32C.

use crate::disk::{Disk, try_read};
use dfs_core::checksum::crc32c;
use dfs_core::format::{FormatLevel, LevelRange, UnsupportedLevel};
use dfs_transport::lock::Mutex;
use std::io::{self, IoSlice};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

const PATH: &str = "FORMAT";
const UNFINISHED: &str = "FORMAT.new";

/// The format level of a data directory.
pub struct DirectoryLevel {
    disk: Arc<dyn Disk>,
    supported: LevelRange,
    stored: AtomicU16,
    /// Held while the file is replaced. Only worker threads lock it, because that involves disk IO.
    replacing: Mutex<()>,
}

impl DirectoryLevel {
    /// Reads the directory's level, and checks that it is `supported`.
    ///
    /// Changes nothing. Blocks the thread.
    ///
    /// # Errors
    /// The errors of the disk, and an [`UnsupportedLevel`] as [`io::ErrorKind::Unsupported`].
    pub fn open(disk: Arc<dyn Disk>, supported: LevelRange) -> io::Result<DirectoryLevel> {
        let level = read(&*disk)?;
        supported.check_readable(level).map_err(into_io)?;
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

    /// Returns true if the directory has the file `FORMAT`, even a damaged one. Blocks the thread.
    ///
    /// # Errors
    /// The errors of the disk.
    pub fn is_recorded(&self) -> io::Result<bool> {
        let create = false;
        match self.disk.open(PATH, create) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            file => file.map(|_| true),
        }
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
        self.supported.check_readable(level).map_err(into_io)?;

        // Read the level again under the lock, because another thread may have raised it further.
        let _replacing = self.replacing.lock();
        let level = level.max(self.get());

        let create = true;
        let file = self.disk.open(UNFINISHED, create)?;
        file.set_length(0)?;
        file.write_at(0, &[IoSlice::new(encode(level).as_bytes())])?;
        file.sync_data()?;
        self.disk.rename(UNFINISHED, PATH)?;
        self.disk.sync_directory("")?;

        self.stored.store(level.0, Ordering::Release);
        tracing::info!(%level, "the data directory has a new format level");
        Ok(())
    }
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

/// Reads the stored level. A missing or damaged file counts as the first level.
///
/// Damage does not stop the node: the cluster sends the level again, and refuses the node if its
/// build is too old.
fn read(disk: &dyn Disk) -> io::Result<FormatLevel> {
    let create = false;
    let file = match disk.open(PATH, create) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(FormatLevel::FIRST),
        file => file?,
    };

    let mut bytes = [0; 64];
    let level = try_read(&*file, 0, &mut bytes)?.and_then(|length| decode(&bytes[..length]));
    if level.is_none() {
        tracing::warn!(path = PATH, "the format level file is damaged and will be rewritten");
    }
    Ok(level.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::directory::DirectoryDisk;

    #[test]
    fn a_directory_opens_with_an_older_build_until_its_level_is_raised() {
        let directory = tempfile::tempdir().unwrap();
        let disk: Arc<dyn Disk> = Arc::new(DirectoryDisk::open(directory.path()).unwrap());
        let open = |levels| DirectoryLevel::open(disk.clone(), levels);
        // The default range stands for an older build, which does not support the level `TRIAL`.
        let too_old = LevelRange::default().check(FormatLevel::TRIAL).err();

        // The older build cannot raise the level, and can still open the directory.
        let error = open(LevelRange::default()).unwrap().raise(FormatLevel::TRIAL).unwrap_err();
        assert_eq!(unsupported_level(&error), too_old);
        assert_eq!(open(LevelRange::default()).unwrap().get(), FormatLevel::FIRST);

        // A newer build raises the level, which never falls again. That locks the older build out.
        let level = open(LevelRange::WITH_TRIAL).unwrap();
        level.raise(FormatLevel::TRIAL).unwrap();
        level.raise(FormatLevel::FIRST).unwrap();
        assert_eq!(open(LevelRange::WITH_TRIAL).unwrap().get(), FormatLevel::TRIAL);
        assert_eq!(unsupported_level(&open(LevelRange::default()).err().unwrap()), too_old);
    }

    /// A `FORMAT` file with any bit flipped, or cut short anywhere, fails to decode.
    #[test]
    fn damage_never_gives_another_level() {
        let bytes = encode(FormatLevel(2)).into_bytes();
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!((decode(&damaged), decode(&bytes[..bit / 8])), (None, None));
        }
    }
}
