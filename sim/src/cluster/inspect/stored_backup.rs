//! Finds the backups of the metadata on a storage node's disk.

use crate::world::disk::SimDisk;
use dfs_engine::disk::Disk;
use dfs_engine::raft::backup::BackupSource;
use std::io;

const DIRECTORY: &str = "backups";

/// A durable backup of the metadata. Newer backups compare as greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StoredBackup {
    /// The number of the metadata's history, which rises with each recovery.
    pub history: u64,
    /// The index of the last log entry that the backup contains.
    pub last: u64,
}

impl StoredBackup {
    /// Returns the newest backup on a disk, if it has any.
    pub fn newest(disk: &SimDisk) -> Option<StoredBackup> {
        StoredBackup::all(disk).into_iter().max()
    }

    /// Returns all backups on a disk.
    pub fn all(disk: &SimDisk) -> Vec<StoredBackup> {
        let parse = |name: &String| {
            let (history, last) = name.strip_suffix(".backup")?.split_once('-')?;
            Some(StoredBackup { history: history.parse().ok()?, last: last.parse().ok()? })
        };
        disk.durable().list(DIRECTORY).unwrap_or_default().iter().filter_map(parse).collect()
    }

    /// Returns the path of the backup's file in the data directory.
    pub fn path(self) -> String {
        format!("{DIRECTORY}/{:010}-{:016}.backup", self.history, self.last)
    }

    /// Opens the backup's durable bytes, as `meta recover` would after a power cut.
    pub fn open(self, disk: &SimDisk) -> io::Result<BackupSource> {
        let file = disk.durable_copy().mount().open(&self.path())?;
        Ok(BackupSource { named_last: Some(self.last), ..BackupSource::new(file) })
    }

    /// Reads the backup's file from the disk on which it was found.
    pub fn read(self, disk: &SimDisk) -> io::Result<Vec<u8>> {
        let file = self.open(disk)?.file;

        let mut bytes = vec![0; file.length()? as usize];
        file.read_at(0, &mut bytes)?;
        Ok(bytes)
    }
}
