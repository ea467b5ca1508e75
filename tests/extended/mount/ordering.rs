//! Guarantee 102: a file that is open in two mounts behaves as on one local disk.

use dfs_tests::mount::Mounted;
use dfs_tests::needs;

/// Runs a Python program on two mounts of a new directory.
#[track_caller]
fn in_two_mounts(path: &str) {
    let first = Mounted::shared();
    first.run_python(&first.mount_again(&[]), path);
}

#[test]
fn a_change_of_the_size_never_undoes_a_later_change_of_another_mount() {
    needs!("python3");
    in_two_mounts("extended/mount/ordering/change_size.py");
}

#[test]
fn a_change_of_attributes_never_undoes_a_change_of_another_mount() {
    needs!("python3");
    in_two_mounts("extended/mount/ordering/change_attributes.py");
}

#[test]
fn a_lock_on_one_file_brings_other_open_files_up_to_date() {
    needs!("python3");
    in_two_mounts("extended/mount/ordering/refresh_on_lock.py");
}

/// An open reader sees another mount's writes after a `stat`, or else after two seconds.
#[test]
fn an_open_reader_sees_stored_bytes_after_stat_and_after_two_seconds() {
    needs!("python3");
    in_two_mounts("extended/mount/ordering/refresh_open_reader.py");
}

/// Memory mappings show another mount's writes right after a lock is taken, or else a bit later.
#[test]
fn mappings_see_stored_bytes_after_a_lock_and_soon_without_one() {
    needs!("python3");
    in_two_mounts("extended/mount/ordering/refresh_mappings.py");
}

#[test]
fn chown_and_chgrp_of_two_mounts_at_once_both_count() {
    needs!("python3");
    in_two_mounts("extended/mount/ordering/concurrent_chown.py");
}

#[test]
fn stat_and_sendfile_miss_no_append_while_several_programs_use_the_file() {
    needs!("python3");
    let first = Mounted::shared();
    for options in [&["--personal"][..], &[]] {
        first.run_python(&first.mount_again(options), "extended/mount/ordering/contended_size.py");
        first.run("rm log");
    }
}
