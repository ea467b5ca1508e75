//! A disk that adds generated segments to a real directory.
//!
//! Many such disks share one real disk. So only metadata backups are synced and can reserve space.

use super::SyntheticStore;
use dfs_engine::chunk_store::record::PAGE_BYTES;
use dfs_engine::chunk_store::segment_path;
use dfs_engine::disk::{Disk, DiskFile, DiskLock, DiskSpace, IfMissing, read_full};
use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::Arc;

/// The free space of the first disk of each host, which therefore gets nearly all new files.
///
/// Writes to 96 disks would open 8,000 connections, whose upkeep would occupy a single machine.
const FIRST_DISK_FREE_BYTES: u64 = 256 << 40;
/// The free space of all other disks.
const FREE_BYTES: u64 = 64 << 30;
/// The paths of metadata backups begin with this.
const BACKUPS: &str = "backups";

pub struct SyntheticDisk {
    pub store: SyntheticStore,
    pub directory: Arc<dyn Disk>,
}

impl Disk for SyntheticDisk {
    fn open_with(&self, path: &str, if_missing: IfMissing) -> io::Result<Arc<dyn DiskFile>> {
        let store = self.store;
        if let Some(number) = store.segments().find(|number| segment_path(*number) == path) {
            return Ok(Arc::new(GeneratedSegment { store, records: store.records_in(number) }));
        }

        let file = self.directory.open_with(path, if_missing)?;
        if path.starts_with(BACKUPS) { Ok(file) } else { Ok(Arc::new(UnsyncedFile(file))) }
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.directory.rename(from, to)
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        self.directory.remove(path)
    }

    fn create_directory(&self, path: &str) -> io::Result<()> {
        self.directory.create_directory(path)
    }

    fn list(&self, path: &str) -> io::Result<Vec<String>> {
        let prefix = format!("{path}/");
        let segments = self.store.segments().map(segment_path);
        let mut names: Vec<String> =
            segments.filter_map(|path| path.strip_prefix(&prefix).map(str::to_owned)).collect();

        names.extend(self.directory.list(path)?);
        Ok(names)
    }

    fn sync_directory(&self, path: &str) -> io::Result<()> {
        if path.starts_with(BACKUPS) { self.directory.sync_directory(path) } else { Ok(()) }
    }

    fn space(&self) -> io::Result<DiskSpace> {
        let is_first_disk = self.store.node.0 <= self.store.cluster.hosts;
        let available_bytes = if is_first_disk { FIRST_DISK_FREE_BYTES } else { FREE_BYTES };
        let capacity_bytes = available_bytes + self.store.record_count * PAGE_BYTES;
        Ok(DiskSpace { capacity_bytes, available_bytes })
    }

    fn lock(&self) -> io::Result<DiskLock> {
        self.directory.lock()
    }
}

/// A read-only segment. A deleted record leaves the index, but its bytes stay.
struct GeneratedSegment {
    store: SyntheticStore,
    records: Range<u64>,
}

impl DiskFile for GeneratedSegment {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        read_full(offset, buffer, |offset, buffer| {
            let record = self.records.start + offset / PAGE_BYTES;
            if record >= self.records.end {
                return Ok(0);
            }

            let page = self.store.page(record);
            let bytes = &page[(offset % PAGE_BYTES) as usize..];
            let length = bytes.len().min(buffer.len());
            buffer[..length].copy_from_slice(&bytes[..length]);
            Ok(length)
        })
    }

    fn write_at(&self, _: u64, _: &[IoSlice<'_>]) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn allocate(&self, _: u64, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn deallocate(&self, _: u64, _: u64) -> io::Result<bool> {
        Ok(true)
    }

    fn length(&self) -> io::Result<u64> {
        Ok((self.records.end - self.records.start) * PAGE_BYTES)
    }

    fn set_length(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// A real file that stays sparse, and is never synced.
struct UnsyncedFile(Arc<dyn DiskFile>);

impl DiskFile for UnsyncedFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read_at(offset, buffer)
    }

    fn write_at(&self, offset: u64, pieces: &[IoSlice<'_>]) -> io::Result<()> {
        self.0.write_at(offset, pieces)
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn allocate(&self, offset: u64, length: u64) -> io::Result<()> {
        self.0.set_length(self.0.length()?.max(offset + length))
    }

    fn deallocate(&self, offset: u64, length: u64) -> io::Result<bool> {
        self.0.deallocate(offset, length)
    }

    fn length(&self) -> io::Result<u64> {
        self.0.length()
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.0.set_length(length)
    }
}
