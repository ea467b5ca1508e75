use super::LostFile::{Missing, Replaced, Truncated};
use super::*;
use crate::disk::directory::DirectoryDisk;
use crate::disk::metered::MeteredDisk;
use std::fs;
use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::process::Command;

const OPEN: &str = "segments/open";
const CLOSED: &str = "segments/closed";

/// A data directory behind the symbolic link `link`, with an open and a closed file.
struct Site {
    root: tempfile::TempDir,
    disk: MeteredDisk,
    file: Arc<dyn DiskFile>,
}

impl Site {
    fn new() -> Site {
        let root = tempfile::tempdir().unwrap();
        run(root.path(), "mkdir -p data/segments data/backups; ln -s data link");
        let disk = DirectoryDisk::open(&root.path().join("link")).unwrap();
        let disk = MeteredDisk::new(Arc::new(disk));

        write(&disk, CLOSED);
        let file = write(&disk, OPEN);
        assert_eq!(disk.find_lost_file(0), None);
        Site { root, disk, file }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join("data").join(name)
    }
}

fn write(disk: &dyn Disk, path: &str) -> Arc<dyn DiskFile> {
    let file = disk.open_or_create(path).unwrap();
    file.write_at(0, &[IoSlice::new(b"content")]).unwrap();
    file
}

fn run(directory: &Path, script: &str) {
    let status = Command::new("sh").args(["-ec", script]).current_dir(directory).status();
    assert!(status.unwrap().success(), "{script}");
}

#[test]
fn changes_by_other_programs_are_noticed() {
    for (script, loss) in [
        ("rm -r data/*", Missing(CLOSED.into())),
        ("rm data/segments/open", Missing(OPEN.into())),
        ("rm data/segments/closed", Missing(CLOSED.into())),
        ("mv data old", Missing(CLOSED.into())),
        ("mv data old; touch data", Missing(CLOSED.into())),
        ("mv data old; cp -a old data", Replaced(OPEN.into())),
        ("cp -a data copy; ln -sfn copy link", Replaced(OPEN.into())),
        ("cd data/segments; cp open new; mv new open", Replaced(OPEN.into())),
        ("truncate -s 6 data/segments/open", Truncated(OPEN.into())),
        ("truncate -s 0 data/segments/closed", Truncated(CLOSED.into())),
    ] {
        let site = Site::new();
        run(site.root.path(), script);
        assert_eq!(site.disk.find_lost_file(0), Some(loss), "{script}");
    }
}

#[test]
fn harmless_changes_by_other_programs_are_ignored() {
    for script in [
        "cp -a data copy; cp -al data links; rm -r links; touch data/segments/open data/notes",
        "cd data/segments; cp closed new; mv new closed",
        "rm -r data/backups",
    ] {
        let site = Site::new();
        write(&site.disk, "backups/base");
        run(site.root.path(), script);
        assert_eq!(site.disk.find_lost_file(0), None, "{script}");
    }
}

#[test]
fn an_idle_node_notices_a_copy_by_its_lock() {
    let Site { root, disk, file } = Site::new();
    drop(file);
    let _lock = disk.lock().unwrap();

    run(root.path(), "mv data old; cp -a old data");
    assert_eq!(disk.find_lost_file(0), Some(Replaced("LOCK".into())));
}

#[test]
fn a_file_is_still_checked_after_the_node_renamed_it() {
    let site = Site::new();
    let _file = write(&site.disk, "STORE.new");
    site.disk.rename("STORE.new", "STORE").unwrap();

    run(&site.path(""), "cp STORE new; mv new STORE");
    assert_eq!(site.disk.find_lost_file(0), Some(Replaced("STORE".into())));
}

#[test]
fn a_file_is_still_checked_after_a_failed_rename_or_removal() {
    // The source of a failed rename.
    let site = Site::new();
    site.disk.rename(CLOSED, "missing/name").unwrap_err();
    fs::remove_file(site.path(CLOSED)).unwrap();
    assert_eq!(site.disk.find_lost_file(0), Some(Missing(CLOSED.into())));

    // The target of a failed rename.
    let site = Site::new();
    site.disk.rename("missing", CLOSED).unwrap_err();
    fs::remove_file(site.path(CLOSED)).unwrap();
    assert_eq!(site.disk.find_lost_file(0), Some(Missing(CLOSED.into())));

    // The removal fails because the name is a directory for a moment.
    let site = Site::new();
    run(&site.path("segments"), "rm closed; mkdir closed");
    site.disk.remove(CLOSED).unwrap_err();
    fs::remove_dir(site.path(CLOSED)).unwrap();
    assert_eq!(site.disk.find_lost_file(0), Some(Missing(CLOSED.into())));
}

#[test]
fn a_missing_file_that_the_node_tried_to_remove_is_not_lost() {
    let site = Site::new();
    fs::remove_file(site.path(CLOSED)).unwrap();

    site.disk.remove(CLOSED).unwrap_err();
    assert_eq!(site.disk.find_lost_file(0), None);
}

#[test]
#[allow(clippy::disallowed_methods, reason = "the races need real threads")]
fn concurrent_changes_by_the_node_raise_no_alarm() {
    let Site { root: _root, disk, file } = Site::new();
    let change = || {
        for number in 0..1_000 {
            let _new_file = write(&disk, "STORE.new");
            disk.rename("STORE.new", "STORE").unwrap();

            write(&disk, &format!("segments/{number}"));
            disk.remove(&format!("segments/{number}")).unwrap();

            file.allocate(0, 10_000).unwrap();
            file.set_length(10).unwrap();
        }
    };

    std::thread::scope(|threads| {
        let changes = threads.spawn(change);
        while !changes.is_finished() {
            let _store = disk.open("STORE");
            for name in disk.list("segments").unwrap() {
                let _ = disk.open(&format!("segments/{name}"));
            }
            assert_eq!(disk.find_lost_file(0), None);
        }
    });
    assert_eq!(disk.find_lost_file(0), None);
}

#[test]
fn closed_files_take_turns_on_a_large_disk() {
    let site = Site::new();
    for number in 0..3 * CLOSED_FILES_MAX {
        write(&site.disk, &format!("segments/{number}"));
    }
    let findings = || (0..4).filter_map(|round| site.disk.find_lost_file(round)).count();

    fs::remove_file(site.path(CLOSED)).unwrap();
    assert_eq!(findings(), 1);

    fs::remove_file(site.path(OPEN)).unwrap();
    assert_eq!(findings(), 4);
}
