//! Tests what the mount process does when a background task panics.
//!
//! The simulator covers each task of the file system.

use dfs_tests::cluster::{Cluster, wait_until};
use dfs_tests::mount::{Mounted, wait_for_exit};
use dfs_tests::needs;
use rustix::process::{Pid, Signal, kill_process};
use std::fs;

/// Starts a mount in which [`inject_panic`] makes `task` panic.
fn mount_with_faulty(task: &str) -> Mounted {
    Mounted::new(Cluster::shared(), &["--panic-on-signal", task])
}

/// Sends SIGUSR1, which makes the task named by `--panic-on-signal` panic.
fn inject_panic(mount: &Mounted) {
    kill_process(Pid::from_child(&mount.process), Signal::USR1).unwrap();
    wait_until("the panic is injected", || mount.log().contains("injected a panic"));
}

/// Asserts that the mount exits because of `task`, and that writes to the mount point then fail.
fn expect_failure(mount: &mut Mounted, task: &str) {
    wait_until("the mount exits", || mount.process.try_wait().unwrap().is_some());

    assert_eq!(mount.process.wait().unwrap().code(), Some(1));
    assert!(
        mount.log().contains(&format!("error: the mount failed: the task {task} panicked")),
        "{}",
        mount.log()
    );
    assert_eq!(
        fs::write(mount.path("late"), "late").unwrap_err().kind(),
        std::io::ErrorKind::NotConnected
    );
}

/// A mount restarts its mount-timer task after a panic, and logs and counts the restart.
#[test]
fn a_mount_restarts_a_loop_and_reports_that() {
    needs!();
    let mount = mount_with_faulty("mount-timer");

    inject_panic(&mount);
    wait_until("the restart is counted", || {
        let mut value = [0; 256];
        let length = rustix::fs::getxattr(&mount.root, "system.dfs.tasks", &mut value).unwrap();
        value[..length] == *b"request_panics 0\nrestarts mount-timer 1\n"
    });

    assert!(mount.log().contains("restarting a failed actor"), "{}", mount.log());
}

#[test]
fn a_failed_mount_stores_its_files_and_exits() {
    needs!();
    // The task `fuse` panics while a process keeps a file with buffered writes open.
    let mut mount = mount_with_faulty("fuse");
    let writer = mount.writer("file", b"written");

    inject_panic(&mount);
    expect_failure(&mut mount, "fuse");

    assert_eq!(mount.stored("file"), b"written");
    assert!(!writer.wait_with_output().unwrap().status.success());
}

/// The mount exits if its client library's network task panics.
#[test]
fn a_mount_fails_with_its_client() {
    needs!();
    let mut mount = mount_with_faulty("quic-endpoint");

    inject_panic(&mount);
    expect_failure(&mut mount, "quic-endpoint");
}

#[test]
fn umount_fails_if_the_mount_fails_before_its_files_are_stored() {
    needs!();
    let mut mount = Mounted::new(Cluster::start(1, 1), &["--panic-on-signal", "file-store"]);
    // Without a storage node, the file cannot be written back, so `umount` has to wait.
    mount.cluster.launcher(&["kill", "storage-1"]).succeeds();
    let mut writer = mount.writer("file", b"written");

    let umount = mount.shell("cd; ! $DFS umount mounted 2>said").spawn().unwrap();
    let messages = || fs::read_to_string(mount.local.path().join("said")).unwrap_or_default();
    wait_until("umount waits", || messages().contains("waiting until"));

    // The mount-timer panics. The script negates `umount`'s exit code, so its success means that
    // `umount` failed.
    inject_panic(&mount);
    wait_for_exit(umount).succeeds();

    assert!(messages().contains("changes may be lost"), "{}", messages());
    assert!(mount.log().contains("changes to a file were lost"), "{}", mount.log());
    assert!(!mount.process.wait().unwrap().success());
    assert!(!writer.wait().unwrap().success());
}
