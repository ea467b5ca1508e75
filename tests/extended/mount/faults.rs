//! Guarantee 105: how faults affect programs that use a mount.

use super::{locks, model, programs, sharing};
use dfs_tests::cluster::{Cluster, CommandResult, bytes, signal};
use dfs_tests::mount::{INSERTS, MIB, Mounted, repeat_during_a_chaos_tour, wait_for_exit};
use dfs_tests::needs;
use rustix::process::Signal;
use std::io::Write;

#[test]
fn the_death_of_a_storage_node_and_of_the_leader_is_only_a_pause() {
    needs!("sqlite3");
    let mount = Mounted::new(Cluster::start(3, 3), &[]);
    let content = bytes(9 * MIB, 1);
    let leader = mount.cluster.leader();
    let mut writer = mount.writer("large", &content);

    // SQLite itself kills the nodes, between its transactions.
    let kill = |node| format!(r#"echo ".system $DFS cluster kill {node} --dir $DFS_CLUSTER &""#);
    let kill_storage = kill("storage-2");
    let kill_leader = kill(&leader);
    mount.run(&format!(
        "{{ {INSERTS}; {kill_storage}; {INSERTS}; {kill_leader}; {INSERTS}; }} | sqlite3 -bail db"
    ));
    writer.stdin.as_mut().unwrap().write_all(&content).unwrap();
    wait_for_exit(writer).succeeds();

    assert_ne!(mount.cluster.leader(), leader);
    assert!(mount.stored("large") == content.repeat(2));
    // The database is intact, and has the 40 rows of each of the three batches.
    mount
        .mount_again(&[])
        .run("is $'ok\\n120' sqlite3 db 'pragma integrity_check; select count(*) from t'");
}

#[test]
fn without_a_quorum_programs_wait_and_can_be_interrupted() {
    needs!();
    let patient_mount = Mounted::new(Cluster::start(3, 1), &["--timeout", "10m"]);
    let hasty_mount = patient_mount.mount_again(&["--timeout", "15s"]);
    let mut patient_writer = patient_mount.writer("kept", b"con");
    let mut hasty_writer = hasty_mount.writer("late", b"con");
    let control = |verb| {
        ["metadata-1", "metadata-2"].map(|node| patient_mount.cluster.launcher(&[verb, node]))
    };

    // Kill two of three metadata nodes. The mount with the short timeout fails its writer.
    control("kill");
    for writer in [&mut patient_writer, &mut hasty_writer] {
        writer.stdin.take().unwrap().write_all(b"tent").unwrap();
    }
    // The reader blocks once its mount's leases have expired.
    let blocked_reader =
        patient_mount.shell("until [[ -e missing ]]; do sleep 0.1; done").spawn().unwrap();
    wait_for_exit(hasty_writer).fails(1, "Input/output error");

    // On the other mount, a signal kills a blocked reader (code -1), and the writer keeps waiting.
    signal(&blocked_reader, Signal::TERM);
    assert_eq!(
        (CommandResult::wait(blocked_reader).code, patient_writer.try_wait().unwrap()),
        (-1, None)
    );

    control("restart");
    wait_for_exit(patient_writer).succeeds();
    assert_eq!(patient_mount.stored("kept"), b"content");
    // The write that timed out also reaches the cluster in the end.
    patient_mount.run("soon grep -qs content late");
}

#[test]
fn a_retried_write_is_saved_locally_instead_of_overwriting_a_newer_one() {
    needs!();
    let other = Mounted::new(Cluster::start(1, 1), &[]);
    let mount = other.mount_again(&["--timeout", "2s"]);
    let process = mount.process.id();
    other.run("echo old >f");
    let writer = mount.writer("f", b"late");

    other.cluster.launcher(&["kill", "metadata-1"]);
    wait_for_exit(writer).fails(1, "Input/output error");

    // Hold back the retry until the other mount has written.
    let script = format!(
        r#"cd $LOCAL; trap 'kill -CONT {process}' EXIT; kill -STOP {process}
        $DFS cluster restart metadata-1 --dir $DFS_CLUSTER; echo new >$OTHER/f; kill -CONT {process}
        soon eval 'grep -qs late rescued/*/files/f.partial'; is new cat $OTHER/f
        soon eval '$DFS events | grep "another client has changed"'
        fails 'files are saved in' $DFS umount $ROOT"#
    );
    mount.run_with(&other, &script);
}

#[test]
fn a_killed_mount_loses_nothing_that_was_synced_and_can_be_started_again() {
    needs!();
    let mut mount = Mounted::shared();
    // `writer` is a process that keeps the file open, so only `sync` makes its bytes durable.
    let writer = mount.writer("f", b"synced");
    mount.run("sync f");

    mount.process.kill().and_then(|()| mount.process.wait()).unwrap();
    wait_for_exit(writer).fails(1, "not connected");

    let mut command =
        mount.cluster.command(&["mount", "-d", "--log", "/dev/null", "--prefix", &mount.prefix]);
    command.arg(&mount.root);
    CommandResult::run(command).succeeds();
    mount.run("is synced cat f");
}

/// Repeats several mount tests while `chaos` injects one fault after another into the cluster.
#[test]
#[ignore = "takes MOUNT_MINUTES, ten by default, and breaks the cluster that other tests share"]
fn everything_works_during_a_chaos_tour() {
    needs!();
    let tests = [
        programs::tar_extracts_an_archive,
        programs::git_keeps_a_repository,
        programs::a_second_rsync_transfers_nothing,
        locks::two_sqlite_writers_keep_every_row,
        locks::two_mounts_commit_to_one_git_repository,
        locks::a_counter_is_exact_under_a_lock_file_and_under_flock,
        sharing::others_see_a_new_content_grow_in_place,
        sharing::two_mounts_that_append_lose_nothing,
    ];

    repeat_during_a_chaos_tour(|seed| {
        for test in tests {
            test();
        }
        model::compare(seed, 10_000);
    });
}

#[test]
fn df_never_shows_a_full_cluster_during_an_election() {
    needs!();
    let mount = Mounted::new(Cluster::start(3, 3), &[]);
    let leader = mount.cluster.leader();

    // Kill the leader, and then check the free space 150 times while a new one is elected.
    mount.run(&format!(
        r#"has_space() {{ local free; free=$(stat -f -c %a .); ((free > 0)); }}
        soon has_space; $DFS cluster kill {leader}; for _ in {{1..150}}; do has_space; sleep 0.02; done"#
    ));
}

#[test]
fn a_copy_fails_if_a_recovery_has_lost_the_bytes_of_its_open_source() {
    needs!("python3");
    // The script opens `f` after a backup and a rewrite, and then restores the backup. `f` has its
    // old content again, so copying from the open descriptor must fail.
    Mounted::new(Cluster::start(1, 1), &[]).run(
        r#"node=$DFS_CLUSTER/nodes/metadata-1
        seq 50000 >f; $DFS meta backup $LOCAL/backup; seq 60000 >f; exec 3<f
        $DFS cluster kill metadata-1 --dir $DFS_CLUSTER; rm -r $node/data
        $DFS meta recover --config $node/node.toml --from $LOCAL/backup --allow-older
        $DFS cluster restart metadata-1 --dir $DFS_CLUSTER
        is 50000 tail -n 1 f; exec 4>copy
        fails Input/output python3 "$TESTS/extended/mount/faults/copy_range.py""#,
    );
}
