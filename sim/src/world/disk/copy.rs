//! Copies of a simulated disk.
//!
//! Copying uses no random numbers and does not change the original. The copy and the original share
//! each page until one of them writes it.

use super::SimDisk;
use crate::world::random::Seed;

impl SimDisk {
    /// Returns a new disk with only the durable data. Flipped bits stay flipped.
    pub fn durable_copy(&self) -> SimDisk {
        let state = self.state();
        SimDisk::with_names(state.capacity_bytes, Seed::new(0), state.names.durable())
    }

    /// Returns a new disk on which everything written to this one is synced.
    pub fn live_copy(&self) -> SimDisk {
        let state = self.state();
        SimDisk::with_names(state.capacity_bytes, Seed::new(0), state.names.live())
    }

    /// Deletes all names, as `rm -r` does, and returns a disk with the deleted files.
    ///
    /// Open handles keep working. What they write appears only on the returned disk.
    pub fn unlink_all(&self) -> SimDisk {
        let mut state = self.state();
        SimDisk::with_names(state.capacity_bytes, Seed::new(0), std::mem::take(&mut state.names))
    }

    /// Replaces the data with another disk's durable data, and invalidates all open handles.
    pub fn restore(&self, from: &SimDisk) {
        let names = from.state().names.durable();

        let mut state = self.state();
        state.incarnation += 1;
        state.locked = false;
        state.names = names;
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{content, disk, files, write};
    use super::super::{Crash, Disk};
    use super::*;
    use std::sync::Arc;

    /// Returns a disk with both synced and unsynced data.
    ///
    /// `file` was synced with 8192 ones, and then got 8192 unsynced twos at offset 4096. The names
    /// `nameless` and `new` are not synced.
    fn prepared_disk() -> (SimDisk, Arc<dyn Disk>) {
        let (disk, mount) = disk();
        let file = mount.open_or_create("file").unwrap();
        write(&file, 0, &[1; 8192]);
        file.sync_data().unwrap();
        mount.sync_directory("").unwrap();

        write(&file, 4096, &[2; 8192]);
        mount.create_directory("new").unwrap();
        for path in ["nameless", "new/file"] {
            mount.open_or_create(path).unwrap().sync_data().unwrap();
        }
        mount.sync_directory("new").unwrap();
        (disk, mount)
    }

    #[test]
    fn a_durable_copy_has_what_survives_any_power_cut() {
        // Only `file` is durable, with 8192 ones. A later write of twos at offset 4096 is not
        // synced.
        let (disk, mount) = prepared_disk();
        let copy = disk.durable_copy();
        assert_eq!(files(&copy), [("file".to_owned(), 8192)]);
        assert_eq!(content(&copy.mount(), "file").unwrap(), [1; 8192]);
        assert_eq!(copy.mount().list("").unwrap(), ["file"]);

        // Neither disk sees writes to the other.
        write(&copy.mount().open("file").unwrap(), 0, &[9; 9]);
        assert_eq!(content(&mount, "file").unwrap(), [vec![1; 4096], vec![2; 8192]].concat());
        write(&mount.open("file").unwrap(), 0, &[8; 10]);
        assert_eq!(content(&copy.mount(), "file").unwrap()[..10], [9, 9, 9, 9, 9, 9, 9, 9, 9, 1]);
    }

    #[test]
    fn a_live_copy_has_what_reads_return_and_all_of_it_is_durable() {
        // The disk has three files, with some unsynced names and data.
        let (disk, mount) = prepared_disk();
        let _guard = mount.lock().unwrap();
        let copy = disk.live_copy();
        let names = ["file", "nameless", "new/file"];
        copy.mount().lock().expect("a copy is not locked");

        for seed in 0..20 {
            copy.crash(Crash::Power, &mut Seed::new(seed).random());
            assert_eq!(files(&copy).into_iter().map(|(name, _)| name).collect::<Vec<_>>(), names);
            assert_eq!(content(&copy.mount(), "file"), content(&mount, "file"));
        }
    }

    #[test]
    fn copying_does_not_affect_later_power_cuts() {
        // `outcome` returns the files after the same power cut, with or without copying first.
        let outcome = |makes_copies: bool| {
            let (disk, _mount) = prepared_disk();
            if makes_copies {
                drop((disk.durable_copy(), disk.live_copy()));
            }
            disk.crash(Crash::Power, &mut Seed::new(3).random());
            (files(&disk), content(&disk.mount(), "file"))
        };

        assert_eq!(outcome(false), outcome(true));
    }

    #[test]
    fn a_disk_is_restored_from_a_copy() {
        // The only durable data is `file`, with 8192 ones.
        let (disk, mount) = prepared_disk();
        let snapshot = disk.durable_copy();

        write(&mount.open("file").unwrap(), 0, &[7; 4096]);
        mount.open("file").unwrap().sync_data().unwrap();
        mount.sync_directory("").unwrap();
        disk.crash(Crash::Power, &mut Seed::new(1).random());

        // Restore twice, to show that writes after a restore do not change the snapshot.
        let mut guards = Vec::new();
        for _ in 0..2 {
            disk.restore(&snapshot);
            let mount = disk.mount();
            assert_eq!(content(&mount, "file").unwrap(), [1; 8192]);
            assert_eq!(files(&disk).len(), 1);

            let file = mount.open("file").unwrap();
            write(&file, 0, &[5; 5]);
            file.sync_data().unwrap();
            guards.push(mount.lock().expect("a restored disk is not locked"));
        }

        // Restoring from an empty disk removes all files, but keeps the capacity.
        let mount = disk.mount();
        let capacity = mount.space().unwrap().capacity_bytes;
        disk.restore(&SimDisk::new(Seed::new(0)));
        assert!(mount.open_or_create("file").is_err(), "older handles fail");
        assert!(files(&disk).is_empty());
        let space = disk.mount().space().unwrap();
        assert_eq!((space.capacity_bytes, space.available_bytes), (capacity, capacity));
    }
}
