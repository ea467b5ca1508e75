//! Guarantees 102 and 105: when a mount writes data back, and what programs see if it cannot.

use dfs_client::{Client, FileName};
use dfs_nodes::fault::NodeFault;
use dfs_tests::cluster::{Cluster, wait_until};
use dfs_tests::mount::{Mounted, wait_for_exit};
use dfs_tests::needs;
use rustix::process::{Signal, kill_process};
use std::fs::{self, File};
use std::io::{Read, Write};

/// Other mounts see writes to a file that is still open, and those writes survive a mount's crash.
#[test]
fn others_can_follow_an_open_log_and_it_survives_its_mount() {
    needs!();
    let mut first = Mounted::shared();
    let second = first.mount_again(&[]);
    let third = first.mount_again(&[]);
    first.run(": >log");

    // Two readers follow the log: `tail -f` in the second mount, and this test in the third.
    let mut tail = second.shell("exec tail -s 0.1 -f log >$LOCAL/tailed").spawn().unwrap();
    let mut file = File::open(third.path("log")).unwrap();
    let mut text_read = String::new();
    let mut writer = first.writer("log", b"1\n");
    let mut is_seen = |text: &str| {
        file.read_to_string(&mut text_read).unwrap();
        text_read == text
            && fs::read_to_string(second.local.path().join("tailed"))
                .is_ok_and(|tail_output| tail_output == text)
    };

    wait_until("both readers have the first line", || is_seen("1\n"));
    writer.stdin.as_mut().unwrap().write_all(b"2\n").unwrap();
    wait_until("both readers have the second line", || is_seen("1\n2\n"));
    assert_eq!(file.metadata().unwrap().len(), 4);
    tail.kill().and_then(|()| tail.wait()).unwrap();

    first.process.kill().and_then(|()| first.process.wait()).unwrap();
    wait_for_exit(writer).fails(1, "not connected");
    assert_eq!(first.stored("log"), b"1\n2\n");
}

#[test]
fn a_full_cluster_is_reported_and_writes_work_again_when_there_is_space() {
    needs!();
    let mount = Mounted::new(Cluster::start(1, 1), &[]);
    // The test calls `statvfs` only on the first mount, so the second one learns of the full disk
    // only when it writes.
    let unaware_mount = mount.mount_again(&[]);
    let cluster = &mount.cluster;
    mount.run("for name in conf late emptied; do echo old >$name; done");

    // The node reads the fault to inject from a file when it receives SIGUSR1.
    let set_full = |is_full: bool| {
        let fault = if is_full { NodeFault::FullDisk as u8 } else { 0 };
        fs::write(cluster.data("storage-1").with_file_name("fault"), [fault]).unwrap();
        kill_process(cluster.process("storage-1"), Signal::USR1).unwrap();
        wait_until("the space has changed", || {
            (rustix::fs::statvfs(&mount.root).unwrap().f_bavail == 0) == is_full
        });
    };

    // While the disk is full, writes fail, but truncation and `undelete` still work.
    set_full(true);
    unaware_mount.run(
        "fails 'No space left' bash -c 'echo new >>conf'; fails 'No space left' bash -c 'echo new \
         >late'
        $DFS undelete --name $PREFIX/late --overwrite",
    );
    mount.run(
        "fails 'No space left' cp /dev/urandom new; : >emptied; is $'old\\nold' cat conf late \
         emptied",
    );

    set_full(false);
    unaware_mount.run("echo new | dd of=conf conv=fsync; echo more >>late");
    mount.run("is $'new\\nold\\nmore' cat conf late emptied");
}

#[test]
fn stalled_writes_do_not_hold_up_other_files() {
    needs!("perl");
    let mount = Mounted::new(Cluster::start(1, 1), &["--buffer-size", "32MiB"]);
    mount.cluster.launcher(&["kill", "storage-1"]);

    // The forked child closes the file when it exits, which starts a write-back. That blocks
    // without a storage node, and the large write waits behind it.
    let stall = r#"perl -e 'open F, ">", $ARGV[0]; syswrite F, "a"; fork or exit; sleep 1; syswrite F, "b" x 1e6; close F or die'"#;
    let stalled_writers =
        mount.shell(&format!("seq 20 | xargs -P 20 -n 1 {stall}")).spawn().unwrap();

    // Wait until the mount has an unlinked temporary file open, and then use other files.
    let descriptors = format!("/proc/{}/fd", mount.process.id());
    mount.run(&format!(
        "is_parked() {{ [[ $(ls -l {descriptors}) == *deleted* ]]; }}; soon is_parked; mkdir d; \
         touch d/f; is f ls d"
    ));
    let other_writer = mount.writer("other", b"content");

    mount.cluster.launcher(&["restart", "storage-1"]);
    wait_for_exit(stalled_writers).succeeds();
    wait_for_exit(other_writer).succeeds();
    mount.mount_again(&[]).run(
        "for name in {1..20}; do cmp $name <(printf a; head -c 1000000 /dev/zero | tr '\\0' b); \
         done",
    );
}

#[test]
fn a_demotion_names_the_mount_whose_new_file_is_open() {
    needs!();
    let mount = Mounted::new(Cluster::start(1, 1), &[]);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let client = Client::connect(mount.cluster.path()).await.unwrap();
        client.mirrors(FileName::new(&mount.prefix).ok()).allow("site-b").await.unwrap();
    });

    let mut writer = mount.writer("new", b"not synced");
    wait_until("the mount is named", || {
        let demotion = mount.cluster.run(&["mirror", "demote", &mount.prefix, "--yes"]).succeeds();
        demotion.stderr.contains("is writing files; changes that were not stored")
    });
    writer.kill().and_then(|()| writer.wait()).unwrap();
}
