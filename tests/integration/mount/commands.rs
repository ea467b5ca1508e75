//! Tests `mount`, `umount` and `mount.dfs`.

use dfs_tests::cluster::wait_until;
use dfs_tests::mount::{Mounted, ended, is_mounted};
use dfs_tests::needs;
use std::fs;

#[test]
fn umount_waits_for_what_is_not_stored() {
    needs!();
    let mut mount = Mounted::shared();
    mount.run(
        "fails 'programs still use' $DFS umount $ROOT; fails 'already mounted' $DFS mount -d $ROOT",
    );

    let writer = mount.writer("f", b"content");
    let umount = mount.shell("cd; $DFS umount mounted 2>said").spawn().unwrap();
    wait_until("it says why it waits", || {
        fs::read(mount.local.path().join("said"))
            .is_ok_and(|message| message == b"waiting until f is stored\n")
    });

    ended(writer).succeeds();
    ended(umount).succeeds();
    assert!(mount.process.wait().unwrap().success() && !is_mounted(&mount.root));
    assert_eq!(mount.stored("f"), b"content");
}
