//! Guarantees 102, 111 and 114 hold while the calls of two mounts overlap.

use dfs_tests::mount::Mounted;
use dfs_tests::needs;

/// Runs a Python program on two mounts of a new directory, once for each kind of mount.
#[track_caller]
fn in_each_mode(program: &str) {
    for options in [[].as_slice(), &["--write-back"], &["--no-leases"]] {
        println!("mounting with {options:?}");
        let directory = Mounted::shared();
        let first = directory.mount_again(options);
        let second = directory.mount_again(options);
        first.run_python(&second, &format!("extended/mount/overlap/{program}"));
    }
}

#[test]
fn readers_that_never_pause_see_each_stored_write() {
    needs!("python3");
    in_each_mode("read_during_writes.py");
}

#[test]
fn simultaneous_writes_and_attribute_changes_all_count() {
    needs!("python3");
    in_each_mode("write_at_once.py");
}

#[test]
fn a_name_that_is_being_replaced_always_has_a_whole_file() {
    needs!("python3");
    in_each_mode("read_during_replacements.py");
}

#[test]
fn only_one_of_two_simultaneous_exclusive_creations_succeeds() {
    needs!("python3");
    in_each_mode("create_at_once.py");
}

#[test]
fn a_directory_that_is_in_use_keeps_its_programs_and_loses_its_old_path() {
    needs!("python3");
    in_each_mode("work_during_moves.py");
}

#[test]
fn each_kind_of_lock_excludes_a_simultaneous_one() {
    needs!("python3");
    in_each_mode("lock_at_once.py");
}
