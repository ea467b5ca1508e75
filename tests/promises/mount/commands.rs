//! `mount`, `umount` and `mount.dfs`.

use super::{Mounted, ended, is_mounted};
use crate::cluster::{signal, wait_until};
use rustix::process::Signal;
use std::fs;

#[test]
fn umount_waits_for_what_is_not_stored() {
    needs!();
    let mut mount = Mounted::shared();
    mount.run("fails 'programs still use' $DFS umount $ROOT; fails 'already mounted' $DFS mount -d $ROOT");
    let writer = mount.writer("f", b"content");
    let umount = mount.shell("cd; $DFS umount mounted 2>said").spawn().unwrap();
    wait_until("it says why it waits", || {
        fs::read(mount.local.path().join("said")).is_ok_and(|said| said == b"waiting until f is stored\n")
    });
    ended(writer).succeeds();
    ended(umount).succeeds();
    assert!(mount.process.wait().unwrap().success() && !is_mounted(&mount.root));
    assert_eq!(mount.stored("f"), b"content");
}

#[test]
fn ctrl_c_stores_open_files_and_unmounts() {
    needs!();
    let mut mount = Mounted::shared();
    let writer = mount.writer("f", b"content");
    signal(&mount.process, Signal::INT);
    assert!(mount.process.wait().unwrap().success() && !is_mounted(&mount.root));
    assert_eq!(mount.stored("f"), b"content");
    ended(writer);
}

#[test]
fn the_helper_takes_options_from_fstab_and_bad_input_is_explained() {
    needs!();
    Mounted::shared().run(
        r#"echo content >f; cd; mkdir 'a b'; ln -s $DFS mount.dfs
        fails 'unknown option fast' ./mount.dfs $DFS_CLUSTER 'a b' -o fast
        fails 'no such directory in the cluster' $DFS mount -d 'a b' --prefix missing
        fails 'cannot mount on missing' $DFS mount missing; fails 'no cluster is mounted' $DFS umount 'a b'
        ./mount.dfs $DFS_CLUSTER/client.toml 'a b' -n -o ro,_netdev,timeout=1m; trap "$DFS umount 'a b'" EXIT
        is content cat "a b/$PREFIX/f"; fails Read-only mkdir 'a b/d'"#,
    );
}
