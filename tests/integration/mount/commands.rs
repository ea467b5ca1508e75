//! Tests `mount`, `umount` and `mount.dfs`.

use dfs_tests::cluster::wait_until;
use dfs_tests::mount::{Mounted, is_mounted, wait_for_exit};
use dfs_tests::needs;
use std::fs;

/// `umount` waits until an open file's buffered writes have reached the cluster, and says so.
#[test]
fn umount_waits_for_what_is_not_stored() {
    needs!();
    let mut mount = Mounted::shared();
    mount.run(
        "fails 'is still in use' $DFS umount $ROOT; fails 'already mounted' $DFS mount -d $ROOT",
    );

    let writer = mount.writer("f", b"content");
    let umount = mount.shell("cd; $DFS umount mounted 2>said").spawn().unwrap();
    wait_until("it says why it waits", || {
        fs::read(mount.local.path().join("said"))
            .is_ok_and(|message| message == b"waiting until f is stored\n")
    });

    wait_for_exit(writer).succeeds();
    wait_for_exit(umount).succeeds();
    assert!(mount.process.wait().unwrap().success() && !is_mounted(&mount.root));
    assert_eq!(mount.stored("f"), b"content");
}
