use super::*;
use crate::world::random::Seed;
use std::collections::BTreeSet;

/// Returns an empty disk of 1 MiB, and a mount of it.
pub(super) fn disk() -> (SimDisk, Arc<dyn Disk>) {
    let disk = SimDisk::new(Seed::new(0));
    disk.set_capacity(1024 * 1024);
    let mount = disk.mount();
    (disk, mount)
}

pub(super) fn write(file: &Arc<dyn DiskFile>, offset: u64, bytes: &[u8]) {
    file.write_at(offset, &[io::IoSlice::new(bytes)]).unwrap();
}

/// Reads a whole file. Returns `None` if the file cannot be opened.
pub(super) fn content(disk: &Arc<dyn Disk>, path: &str) -> Option<Vec<u8>> {
    let file = disk.open(path).ok()?;
    let mut bytes = vec![0; file.length().unwrap() as usize];
    assert_eq!(file.read_at(0, &mut bytes).unwrap(), bytes.len());
    Some(bytes)
}

/// Returns the paths and lengths of all files on a disk.
pub(super) fn files(disk: &SimDisk) -> Vec<(String, u64)> {
    disk.state()
        .names
        .files()
        .map(|(path, content)| (path.to_owned(), content.lock().length()))
        .collect()
}

/// Runs `prepare` and a power cut with many seeds. Returns each resulting content of `file`.
fn outcomes(prepare: impl Fn(&Arc<dyn Disk>)) -> BTreeSet<Option<Vec<u8>>> {
    (0..200)
        .map(|seed| {
            let (disk, mount) = disk();
            prepare(&mount);
            disk.crash(Crash::Power, &mut Seed::new(seed).random());
            content(&disk.mount(), "file")
        })
        .collect()
}

#[test]
fn synced_data_survives_a_power_cut() {
    // `outcomes` cuts the power after these steps, and collects the file's content for many seeds.
    let contents = outcomes(|disk| {
        let file = disk.open_or_create("file").unwrap();
        write(&file, 0, b"durable");
        file.sync_data().unwrap();
        disk.sync_directory("").unwrap();
    });

    assert_eq!(contents, BTreeSet::from([Some(b"durable".to_vec())]));
}

#[test]
fn unsynced_data_may_be_lost_kept_or_torn() {
    let old = vec![1; 8192];
    let new = vec![2; 8192];
    // `outcomes` cuts the power after these steps, and collects the file's content for many seeds.
    let contents = outcomes(|disk| {
        let file = disk.open_or_create("file").unwrap();
        write(&file, 0, &[1; 8192]);
        file.sync_data().unwrap();
        disk.sync_directory("").unwrap();
        write(&file, 0, &[2; 8192]);
    });

    assert!(contents.contains(&Some(old)) && contents.contains(&Some(new)));
    let is_first_page_whole = |bytes: &Vec<u8>| bytes[..4096].iter().all(|byte| *byte == bytes[0]);
    assert!(
        contents
            .iter()
            .flatten()
            .any(|bytes| is_first_page_whole(bytes) && bytes[0] != bytes[8191]),
        "one page of two"
    );
    assert!(contents.iter().flatten().any(|bytes| !is_first_page_whole(bytes)), "a torn page");

    // A sector of 512 bytes is never torn.
    assert!(
        contents.iter().flatten().all(|bytes| bytes
            .chunks(512)
            .all(|sector| sector.iter().all(|byte| *byte == sector[0])))
    );
}

#[test]
fn an_unsynced_length_may_be_lost() {
    let contents = outcomes(|disk| {
        let file = disk.open_or_create("file").unwrap();
        disk.sync_directory("").unwrap();
        write(&file, 0, b"new");
    });

    // After a power cut, the file is empty or has its bytes, but is never missing (`None`).
    assert!(contents.contains(&Some(Vec::new())));
    assert!(contents.contains(&Some(b"new".to_vec())));
    assert!(!contents.contains(&None));
}

#[test]
fn a_name_is_durable_only_with_its_directory() {
    let contents = outcomes(|disk| {
        let file = disk.open_or_create("file").unwrap();
        write(&file, 0, b"x");
        file.sync_data().unwrap();
    });

    // The directory was not synced, so a power cut may lose the whole file (`None`).
    assert_eq!(contents, BTreeSet::from([None, Some(b"x".to_vec())]));
}

#[test]
fn a_rename_shows_the_old_or_the_new_file() {
    let contents = outcomes(|disk| {
        for (path, bytes) in [("file", b"old"), ("temporary", b"new")] {
            let file = disk.open_or_create(path).unwrap();
            write(&file, 0, bytes);
            file.sync_data().unwrap();
        }
        disk.sync_directory("").unwrap();
        disk.rename("temporary", "file").unwrap();
    });

    // These are all contents that `file` can have after a power cut.
    assert_eq!(contents, BTreeSet::from([Some(b"old".to_vec()), Some(b"new".to_vec())]));
}

#[test]
fn a_killed_process_loses_only_its_handles() {
    let (disk, mount) = disk();
    let guard = mount.lock().unwrap();
    assert_eq!(mount.lock().err().unwrap().kind(), io::ErrorKind::WouldBlock);
    let file = mount.open_or_create("file").unwrap();
    write(&file, 5, b"kept");

    disk.crash(Crash::Process, &mut Seed::new(1).random());
    assert!(file.write_at(0, &[io::IoSlice::new(b"from the grave")]).is_err());
    assert!(mount.open_or_create("late").is_err());

    let new_mount = disk.mount();
    let _second = new_mount.lock().unwrap();
    drop(guard);
    assert!(new_mount.lock().is_err(), "the lock of an earlier incarnation has no effect");
    assert_eq!(content(&new_mount, "file").unwrap(), b"\0\0\0\0\0kept");

    // The file was never synced, so a later power cut may still lose it.
    let is_ever_lost = (0..50).any(|seed| {
        let (disk, mount) = super::tests::disk();
        mount.open_or_create("file").unwrap();
        disk.crash(Crash::Process, &mut Seed::new(seed).random());
        disk.crash(Crash::Power, &mut Seed::new(seed).random());
        content(&disk.mount(), "file").is_none()
    });
    assert!(is_ever_lost);
}

#[test]
fn a_failed_fsync_loses_its_pages_even_if_the_next_succeeds() {
    let (disk, mount) = disk();
    let file = mount.open_or_create("file").unwrap();
    mount.sync_directory("").unwrap();
    write(&file, 0, b"lost");

    // Only the first sync fails. The bytes stay in the page cache, but never reach the disk.
    disk.fail_syncs(1);
    assert!(file.sync_data().is_err());
    file.sync_data().unwrap();
    assert_eq!(content(&mount, "file").unwrap(), b"lost");

    disk.crash(Crash::Power, &mut Seed::new(1).random());
    assert!(!content(&disk.mount(), "file").unwrap().starts_with(b"lost"));
}

#[test]
fn pages_of_a_failed_fsync_become_durable_only_if_written_again() {
    let (disk, mount) = disk();
    let file = mount.open_or_create("file").unwrap();
    mount.sync_directory("").unwrap();
    write(&file, 0, &[1; 8192]);
    disk.fail_syncs(1);
    assert!(file.sync_data().is_err());

    // This write changes the second page and the length, but not the first page.
    write(&file, 4096, &[2; 8192]);
    file.sync_data().unwrap();
    let cached_bytes = [vec![1; 4096], vec![2; 8192]].concat();
    assert_eq!(content(&mount, "file").unwrap(), cached_bytes, "the page cache has it");

    disk.crash(Crash::Process, &mut Seed::new(1).random());
    assert_eq!(
        content(&disk.mount(), "file").unwrap(),
        cached_bytes,
        "the page cache outlives the process"
    );

    // Even another sync does not write the first page.
    disk.mount().open("file").unwrap().sync_data().unwrap();
    for seed in 0..20 {
        let durable_bytes = [vec![0; 4096], vec![2; 8192]].concat();
        assert_eq!(content(&disk.durable_copy().mount(), "file").unwrap(), durable_bytes);
        disk.crash(Crash::Power, &mut Seed::new(seed).random());
        assert_eq!(content(&disk.mount(), "file").unwrap(), durable_bytes);
    }
}

#[test]
fn a_length_lost_by_a_failed_fsync_becomes_durable_with_a_rewrite() {
    let (disk, mount) = disk();
    let file = mount.open_or_create("file").unwrap();
    mount.sync_directory("").unwrap();
    write(&file, 0, b"bytes");

    // Only the first sync fails, but the second does not make up for it.
    disk.fail_syncs(1);
    assert!(file.sync_data().is_err());
    file.sync_data().unwrap();
    assert_eq!(content(&disk.durable_copy().mount(), "file").unwrap(), b"");

    write(&file, 0, b"bytes");
    file.sync_data().unwrap();
    assert_eq!(content(&disk.durable_copy().mount(), "file").unwrap(), b"bytes");
}

#[test]
fn writes_and_reservations_allocate_space_once() {
    let (disk, mount) = disk();
    let available = || mount.space().unwrap().available_bytes;
    let file = mount.open_or_create("file").unwrap();

    file.allocate(0, 512 * 1024).unwrap();
    assert_eq!((available(), file.length().unwrap()), (512 * 1024, 512 * 1024));
    // A write within the reservation takes no more of the 1 MiB disk.
    write(&file, 100, &[1; 100_000]);
    assert_eq!(available(), 512 * 1024);

    // One byte beyond the reservation allocates a whole page of 4 KiB.
    write(&file, 512 * 1024, &[1]);
    assert_eq!(available(), 508 * 1024);

    let other = mount.open_or_create("other").unwrap();
    assert_eq!(other.allocate(0, 509 * 1024).unwrap_err().kind(), io::ErrorKind::StorageFull);
    assert_eq!(other.length().unwrap(), 0);

    file.set_length(4097).unwrap();
    assert_eq!(available(), 1016 * 1024);
    mount.remove("file").unwrap();
    assert_eq!(available(), 1024 * 1024);

    disk.set_capacity(0);
    assert!(other.write_at(0, &[io::IoSlice::new(b"x")]).is_err());
}

#[test]
fn a_truncated_file_grows_again_with_zeroes() {
    let (_, mount) = disk();
    let file = mount.open_or_create("file").unwrap();
    write(&file, 0, &[7; 10_000]);

    file.set_length(5).unwrap();
    file.set_length(10_000).unwrap();

    let bytes = content(&mount, "file").unwrap();
    assert!(bytes[..5].iter().all(|byte| *byte == 7) && bytes[5..].iter().all(|byte| *byte == 0));
}

#[test]
fn directories_list_sorted_names() {
    let (_, mount) = disk();
    mount.create_directory("a/b").unwrap();
    mount.create_directory("a/b").unwrap();
    for path in ["a/z", "a/c", "top"] {
        mount.open_or_create(path).unwrap();
    }

    assert_eq!(mount.list("").unwrap(), ["a", "top"]);
    assert_eq!(mount.list("a").unwrap(), ["b", "c", "z"]);
    assert_eq!(mount.open_or_create("missing/file").err().unwrap().kind(), io::ErrorKind::NotFound);
    assert_eq!(mount.list("missing").unwrap_err().kind(), io::ErrorKind::NotFound);

    mount.rename("a/z", "a/b/z").unwrap();
    assert_eq!(mount.list("a/b").unwrap(), ["z"]);
}

#[test]
fn a_flipped_bit_is_read_and_survives_a_power_cut() {
    let (disk, mount) = disk();
    let file = mount.open_or_create("file").unwrap();
    write(&file, 0, &[0; 10]);
    file.sync_data().unwrap();
    mount.sync_directory("").unwrap();

    // Flip bit 0 of byte 3.
    disk.flip_bit("file", 3, 0).unwrap();
    assert_eq!(content(&mount, "file").unwrap()[3], 1);

    disk.crash(Crash::Power, &mut Seed::new(1).random());
    assert_eq!(content(&disk.mount(), "file").unwrap()[3], 1);

    // Byte 10 is beyond the end of the file.
    assert!(disk.flip_bit("file", 10, 0).is_err());
}
