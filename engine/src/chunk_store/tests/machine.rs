//! A simulated machine whose power can fail. Its disk and index track which writes are durable.
//!
//! The machine counts every operation that changes its state, and the power fails during the
//! operation that the test chose. A crash then randomly keeps, loses or tears each write that was
//! not durable. Handles from before a crash no longer work.

mod defect;
mod index;
mod zeros;

use crate::chunk_store::conformance::Place;
use crate::disk::{Disk, DiskFile, DiskLock, DiskSpace, IfMissing};
use crate::key_value::Batch;
use defect::Defects;
use dfs_transport::lock::Mutex;
use dfs_transport::world::World;
use index::{MachineIndex, apply};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSlice};
use std::sync::Arc;
use zeros::ZeroWrites;

const SECTOR: usize = 512;

/// A simulated machine whose power can fail. Clones refer to the same machine.
#[derive(Clone)]
pub struct Machine(Arc<Mutex<State>>);

/// The state of a machine.
///
/// File names and index pairs exist in three forms: as the process sees them, as they are on the
/// disk (`durable_*`), and as the changes that are not synced yet (`pending_*`).
#[derive(Clone)]
struct State {
    /// Grows with each crash or restart, which invalidates the older handles.
    incarnation: u64,
    power: bool,
    /// The number of state-changing operations so far.
    operations: u64,
    /// The number of the operation during which the power fails.
    cut_at: Option<u64>,
    fail_syncs: bool,
    refuse_writes: bool,
    /// True if the file system cannot free parts of a file.
    keeps_holes: bool,
    refuse_deallocations: bool,
    is_copy_on_write: bool,
    has_page_cache: bool,
    /// The number of calls that preallocated space.
    allocations: u64,
    zero_writes: ZeroWrites,
    capacity: u64,
    bytes_read: u64,
    /// The paths that were opened or listed.
    visited_paths: BTreeSet<String>,
    defects: Defects,
    locked: bool,
    is_encrypted: bool,
    directories: BTreeSet<String>,
    files: Vec<Inode>,
    /// Maps each path to its index in `files`.
    names: BTreeMap<String, usize>,
    durable_names: BTreeMap<String, usize>,
    pending_names: Vec<NameChange>,
    pairs: BTreeMap<Vec<u8>, Vec<u8>>,
    durable_pairs: BTreeMap<Vec<u8>, Vec<u8>>,
    pending_batches: Vec<Batch>,
}

#[derive(Clone, Default)]
struct Inode {
    /// The content that reads return.
    bytes: Vec<u8>,
    /// The content that is sure to survive a crash.
    durable: Vec<u8>,
    /// The changes since the last sync.
    pending: Vec<FileChange>,
}

#[derive(Clone)]
enum FileChange {
    Write { offset: usize, data: Vec<u8> },
    Length(usize),
}

#[derive(Clone)]
enum NameChange {
    Create(String, usize),
    Rename(String, String),
    Remove(String),
}

/// A small random number generator that decides what a crash keeps.
struct CrashRng(u64);

impl CrashRng {
    /// Advances the linear congruential generator, and returns its upper 31 bits.
    fn next(&mut self) -> u64 {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        self.0 >> 33
    }
}

impl Machine {
    pub fn new() -> Machine {
        Machine::with_encryption(false)
    }

    /// Returns a machine whose chunk store is plain or encrypted.
    pub fn with_encryption(is_encrypted: bool) -> Machine {
        Machine(Arc::new(Mutex::new(State {
            incarnation: 0,
            power: true,
            operations: 0,
            cut_at: None,
            fail_syncs: false,
            refuse_writes: false,
            keeps_holes: false,
            refuse_deallocations: false,
            is_copy_on_write: false,
            has_page_cache: false,
            allocations: 0,
            zero_writes: ZeroWrites::default(),
            capacity: 1 << 30,
            bytes_read: 0,
            visited_paths: BTreeSet::new(),
            defects: Defects::default(),
            locked: false,
            is_encrypted,
            directories: BTreeSet::new(),
            files: Vec::new(),
            names: BTreeMap::new(),
            durable_names: BTreeMap::new(),
            pending_names: Vec::new(),
            pairs: BTreeMap::new(),
            durable_pairs: BTreeMap::new(),
            pending_batches: Vec::new(),
        })))
    }

    /// Returns another machine in the same state.
    pub fn duplicate(&self) -> Machine {
        Machine(Arc::new(Mutex::new(self.0.lock().clone())))
    }

    /// Returns the disk. The handle is valid until the next crash or restart.
    pub fn disk(&self) -> Arc<dyn Disk> {
        Arc::new(MachineDisk { machine: self.clone(), incarnation: self.0.lock().incarnation })
    }

    /// Returns the resources for opening a store. They are valid until the next crash or restart.
    pub fn place(&self, world: &World) -> Place {
        let State { incarnation, is_encrypted, .. } = *self.0.lock();
        Place {
            is_encrypted,
            scope: world.scope.clone(),
            disk: Arc::new(MachineDisk { machine: self.clone(), incarnation }),
            index: Arc::new(MachineIndex { machine: self.clone(), incarnation }),
            entropy: world.entropy.clone(),
        }
    }

    /// Schedules a power failure `operations` operations from now; 1 means during the next one.
    pub fn cut_after(&self, operations: u64) {
        let mut state = self.0.lock();
        state.cut_at = Some(state.operations + operations);
    }

    pub fn has_power(&self) -> bool {
        self.0.lock().power
    }

    /// Restarts the process but not the machine, so that all writes are kept.
    pub fn restart(&self) {
        let mut state = self.0.lock();
        state.incarnation += 1;
        state.power = true;
        state.cut_at = None;
        state.locked = false;
        state.fail_syncs = false;
    }

    /// Randomly keeps, loses or tears each write that was not durable, and restores the power.
    pub fn crash(&self, seed: u64) {
        let mut random = CrashRng(seed);
        let mut state = self.0.lock();
        let state = &mut *state;

        for file in &mut state.files {
            for change in std::mem::take(&mut file.pending) {
                match random.next() % 3 {
                    0 => {}
                    1 => change.apply(&mut file.durable),
                    _ => change.tear(&mut file.durable, &mut random),
                }
            }
            file.bytes.clone_from(&file.durable);
        }

        // Name changes and index batches reach the disk in order, so a random prefix of each
        // survives.
        let name_changes = std::mem::take(&mut state.pending_names);
        let surviving_changes = random.next() as usize % (name_changes.len() + 1);
        for change in name_changes.into_iter().take(surviving_changes) {
            change.apply(&mut state.durable_names);
        }
        state.names.clone_from(&state.durable_names);

        let batches = std::mem::take(&mut state.pending_batches);
        let surviving_batches = random.next() as usize % (batches.len() + 1);
        for batch in &batches[..surviving_batches] {
            apply(batch, &mut state.durable_pairs);
        }
        state.pairs.clone_from(&state.durable_pairs);

        state.incarnation += 1;
        state.power = true;
        state.cut_at = None;
        state.locked = false;
    }

    /// Deletes the index.
    pub fn lose_index(&self) {
        let mut state = self.0.lock();
        state.pairs.clear();
        state.durable_pairs.clear();
        state.pending_batches.clear();
    }

    /// Makes every later fdatasync fail and lose its pending writes, as Linux does.
    pub fn fail_syncs(&self) {
        self.0.lock().fail_syncs = true;
    }

    /// Sets whether writes fail because the disk is full.
    pub fn refuse_writes(&self, refuse: bool) {
        self.0.lock().refuse_writes = refuse;
    }

    /// Sets whether attempts to free parts of a file fail.
    pub fn refuse_deallocations(&self, refuse: bool) {
        self.0.lock().refuse_deallocations = refuse;
    }

    /// Makes the file system unable to free parts of a file.
    pub fn keep_holes(&self) {
        self.0.lock().keeps_holes = true;
    }

    /// Makes the file system claim to be copy-on-write.
    pub fn copy_on_write(&self) {
        self.0.lock().is_copy_on_write = true;
    }

    /// Sets whether reads that must not wait find their bytes in the page cache.
    pub fn set_page_cache(&self, has_page_cache: bool) {
        self.0.lock().has_page_cache = has_page_cache;
    }

    /// Returns the number of calls that preallocated space.
    pub fn allocations(&self) -> u64 {
        self.0.lock().allocations
    }

    /// Makes the next crash apply each file's unsynced changes in reverse order.
    pub fn reverse_unsynced(&self) {
        for file in &mut self.0.lock().files {
            file.pending.reverse();
        }
    }

    pub fn set_capacity(&self, capacity: u64) {
        self.0.lock().capacity = capacity;
    }

    /// Returns the number of bytes that were read from files since the last call.
    pub fn take_bytes_read(&self) -> u64 {
        std::mem::take(&mut self.0.lock().bytes_read)
    }

    /// Returns the paths that were opened or listed since the last call.
    pub fn take_visited_paths(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.0.lock().visited_paths)
    }

    /// Lets `access` read or damage the content of a file, and then makes that content durable.
    pub fn with_file<T>(&self, path: &str, access: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        let mut state = self.0.lock();
        let inode = state.names[path];
        let result = access(&mut state.files[inode].bytes);

        let bytes = state.files[inode].bytes.clone();
        state.files[inode].durable = bytes;
        result
    }

    pub fn remove_file(&self, path: &str) {
        let mut state = self.0.lock();
        state.names.remove(path);
        state.durable_names.remove(path);
    }

    /// Runs `work` on the machine's state. Fails if the power is off, or if the machine has
    /// restarted since the caller's `incarnation`.
    fn with<T>(
        &self,
        incarnation: u64,
        work: impl FnOnce(&mut State) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut state = self.0.lock();
        if !state.power || state.incarnation != incarnation {
            return Err(io::Error::other("the power is off"));
        }
        work(&mut state)
    }

    /// Runs `work` as one operation towards the scheduled power cut. Fails if the cut is due now.
    fn change<T>(
        &self,
        incarnation: u64,
        work: impl FnOnce(&mut State) -> io::Result<T>,
    ) -> io::Result<T> {
        self.with(incarnation, |state| {
            state.operations += 1;
            if state.cut_at != Some(state.operations) {
                return work(state);
            }

            // The power fails now. In half of the cases, the operation still takes effect.
            if state.operations.is_multiple_of(2) {
                let _ = work(state);
            }
            state.power = false;
            Err(io::Error::other("the power goes"))
        })
    }
}

impl State {
    fn used_bytes(&self) -> u64 {
        self.names.values().map(|inode| self.files[*inode].bytes.len() as u64).sum()
    }

    /// Fails if the disk has too little free space to extend a file to `end` bytes.
    fn check_space(&self, inode: usize, end: usize) -> io::Result<()> {
        let growth = end.saturating_sub(self.files[inode].bytes.len()) as u64;
        if self.used_bytes() + growth > self.capacity {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }
}

impl FileChange {
    fn apply(&self, bytes: &mut Vec<u8>) {
        match self {
            FileChange::Write { offset, data } => {
                let end = offset + data.len();
                resize(bytes, bytes.len().max(end));
                bytes[*offset..end].copy_from_slice(data);
            }
            FileChange::Length(length) => resize(bytes, *length),
        }
    }

    /// Applies a random subset of a write's sectors. A change of length is lost.
    fn tear(&self, bytes: &mut Vec<u8>, random: &mut CrashRng) {
        let FileChange::Write { offset, data } = self else { return };

        for (number, sector) in data.chunks(SECTOR).enumerate() {
            if random.next().is_multiple_of(2) {
                FileChange::Write { offset: offset + number * SECTOR, data: sector.to_vec() }
                    .apply(bytes);
            }
        }
    }
}

/// Truncates `bytes` or pads it with zeros. [`Vec::resize`] is too slow in debug builds.
fn resize(bytes: &mut Vec<u8>, length: usize) {
    bytes.truncate(length);
    bytes.append(&mut vec![0; length - bytes.len()]);
}

impl NameChange {
    fn apply(self, names: &mut BTreeMap<String, usize>) {
        match self {
            NameChange::Create(name, inode) => {
                names.insert(name, inode);
            }
            NameChange::Rename(from, to) => {
                if let Some(inode) = names.remove(&from) {
                    names.insert(to, inode);
                }
            }
            NameChange::Remove(name) => {
                names.remove(&name);
            }
        }
    }

    /// Returns the directory whose sync makes this change durable.
    fn directory(&self) -> &str {
        let (NameChange::Create(name, _) | NameChange::Rename(name, _) | NameChange::Remove(name)) =
            self;
        name.rsplit_once('/').map_or("", |(directory, _)| directory)
    }
}

struct MachineDisk {
    machine: Machine,
    incarnation: u64,
}

impl MachineDisk {
    /// Creates, renames or removes a name. The change is not durable until its directory is synced.
    fn change_name(&self, change: NameChange) -> io::Result<()> {
        self.machine.change(self.incarnation, |state| {
            change.clone().apply(&mut state.names);
            state.pending_names.push(change);
            Ok(())
        })
    }
}

impl Disk for MachineDisk {
    fn open_with(&self, path: &str, if_missing: IfMissing) -> io::Result<Arc<dyn DiskFile>> {
        self.machine.0.lock().visited_paths.insert(path.to_owned());

        let existing_inode =
            self.machine.with(self.incarnation, |state| Ok(state.names.get(path).copied()))?;
        let inode = match existing_inode {
            Some(inode) => inode,
            None if if_missing == IfMissing::Fail => return Err(io::ErrorKind::NotFound.into()),
            None => self.machine.change(self.incarnation, |state| {
                let inode = state.files.len();
                state.files.push(Inode::default());
                let change = NameChange::Create(path.to_owned(), inode);
                change.clone().apply(&mut state.names);
                state.pending_names.push(change);
                Ok(inode)
            })?,
        };

        Ok(Arc::new(MachineFile {
            machine: self.machine.clone(),
            incarnation: self.incarnation,
            inode,
        }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.change_name(NameChange::Rename(from.to_owned(), to.to_owned()))
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        self.change_name(NameChange::Remove(path.to_owned()))
    }

    fn create_directory(&self, path: &str) -> io::Result<()> {
        self.machine.with(self.incarnation, |state| {
            state.directories.insert(path.to_owned());
            Ok(())
        })
    }

    fn list(&self, path: &str) -> io::Result<Vec<String>> {
        self.machine.0.lock().visited_paths.insert(path.to_owned());

        let prefix = format!("{path}/");
        self.machine.with(self.incarnation, |state| {
            Ok(state
                .names
                .keys()
                .filter_map(|name| name.strip_prefix(&prefix))
                .map(str::to_owned)
                .collect())
        })
    }

    /// Makes the name changes in the directory `path` durable. All others stay pending.
    fn sync_directory(&self, path: &str) -> io::Result<()> {
        self.machine.change(self.incarnation, |state| {
            for change in std::mem::take(&mut state.pending_names) {
                if change.directory() == path {
                    change.apply(&mut state.durable_names);
                } else {
                    state.pending_names.push(change);
                }
            }
            Ok(())
        })
    }

    fn space(&self) -> io::Result<DiskSpace> {
        self.machine.with(self.incarnation, |state| {
            let available_bytes = state.capacity.saturating_sub(state.used_bytes());
            Ok(DiskSpace { capacity_bytes: state.capacity, available_bytes })
        })
    }

    fn is_copy_on_write(&self) -> bool {
        self.machine.0.lock().is_copy_on_write
    }

    fn lock(&self) -> io::Result<DiskLock> {
        self.machine.with(self.incarnation, |state| {
            if std::mem::replace(&mut state.locked, true) {
                return Err(io::ErrorKind::WouldBlock.into());
            }
            Ok(DiskLock::new(Unlock {
                machine: self.machine.clone(),
                incarnation: self.incarnation,
            }))
        })
    }
}

/// Releases the disk's lock when dropped.
struct Unlock {
    machine: Machine,
    incarnation: u64,
}

impl Drop for Unlock {
    fn drop(&mut self) {
        let _ = self.machine.with(self.incarnation, |state| {
            state.locked = false;
            Ok(())
        });
    }
}

struct MachineFile {
    machine: Machine,
    incarnation: u64,
    inode: usize,
}

impl MachineFile {
    /// Applies a change that extends to the offset `end`. It stays pending until the next sync.
    fn change(&self, change: FileChange, end: usize) -> io::Result<()> {
        self.machine.change(self.incarnation, |state| {
            state.check_space(self.inode, end)?;
            // Overwriting a bad sector repairs it.
            if let FileChange::Write { offset, data } = &change {
                state.defects.fix(self.inode, *offset..offset + data.len());
            }

            let file = &mut state.files[self.inode];
            change.apply(&mut file.bytes);
            file.pending.push(change);
            Ok(())
        })
    }
}

impl DiskFile for MachineFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.machine.with(self.incarnation, |state| {
            let bytes = &state.files[self.inode].bytes;
            let start = bytes.len().min(offset as usize);
            let length = buffer.len().min(bytes.len() - start);
            state.defects.read(self.inode, start..start + length)?;

            buffer[..length].copy_from_slice(&bytes[start..start + length]);
            state.bytes_read += length as u64;
            Ok(length)
        })
    }

    fn read_cached(&self, offset: u64, buffer: &mut [u8]) -> bool {
        let has_page_cache = self.machine.0.lock().has_page_cache;
        has_page_cache && self.read_at(offset, buffer).is_ok_and(|length| length == buffer.len())
    }

    fn write_at(&self, offset: u64, pieces: &[IoSlice<'_>]) -> io::Result<()> {
        if self.machine.0.lock().refuse_writes {
            return Err(io::ErrorKind::StorageFull.into());
        }

        let mut data = Vec::new();
        for piece in pieces {
            data.extend_from_slice(piece);
        }
        self.machine.before_write(&data)?;

        let offset = offset as usize;
        let end = offset + data.len();
        self.change(FileChange::Write { offset, data }, end)
    }

    /// Makes the pending changes durable. An injected failure discards them instead, as Linux does.
    fn sync_data(&self) -> io::Result<()> {
        self.machine.change(self.incarnation, |state| {
            let file = &mut state.files[self.inode];
            let pending = std::mem::take(&mut file.pending);
            if state.fail_syncs {
                return Err(io::Error::other("the disk does not write"));
            }

            for change in &pending {
                change.apply(&mut file.durable);
            }
            Ok(())
        })
    }

    fn allocate(&self, offset: u64, length: u64) -> io::Result<()> {
        self.machine.0.lock().allocations += 1;
        let end = (offset + length) as usize;
        if (self.length()? as usize) < end {
            self.change(FileChange::Length(end), end)
        } else {
            Ok(())
        }
    }

    /// Simulates punching a hole by writing zeros. Returns false if hole punching is disabled.
    fn deallocate(&self, offset: u64, length: u64) -> io::Result<bool> {
        if self.machine.0.lock().refuse_deallocations {
            return Err(io::Error::other("the file system is busy"));
        }
        if self.machine.0.lock().keeps_holes {
            return Ok(false);
        }

        let end = (offset + length).min(self.length()?) as usize;
        let offset = offset as usize;
        if offset < end {
            self.change(FileChange::Write { offset, data: vec![0; end - offset] }, end)?;
        }
        Ok(true)
    }

    fn length(&self) -> io::Result<u64> {
        self.machine.with(self.incarnation, |state| Ok(state.files[self.inode].bytes.len() as u64))
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.change(FileChange::Length(length as usize), length as usize)
    }
}
