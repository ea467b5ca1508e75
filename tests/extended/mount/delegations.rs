//! Guarantees 102 and 105: what holds while a mount defers changes, and its options for that.
//!
//! In the scripts, `is TEXT COMMAND` checks the output, `fails TEXT COMMAND` expects an error, and
//! `soon COMMAND` retries. `$OTHER` is a second mount.

use dfs_tests::cluster::Cluster;
use dfs_tests::mount::{Mounted, lacks_root};
use dfs_tests::needs;

/// Shell functions: `start_burst` keeps the working directory delegated until `end_burst`.
///
/// `hold STORAGE COMMAND` pauses that process, so that the command's file `f` stays in the queue.
/// It tries again if the file was not deferred, as after a pause of a busy machine.
const BURST: &str = r#"is_delegated() { [[ $($DFS locks --delegations --json) == *'"revoked":false'* ]]; }
start_burst() {
    (for n in {1..1500}; do [[ ! -e $LOCAL/rest ]] || break; : >burst-$n; sleep 0.02; done) &>/dev/null &
    soon is_delegated
}
end_burst() { touch $LOCAL/rest; wait; }
hold() {
    start_burst; trap "kill -CONT $1" EXIT
    for _ in {1..5}; do
        kill -STOP $1; sh -c "$2" &
        if timeout 3 tail --pid $! -s 0.05 -f /dev/null; then wait $!; end_burst; return; fi
        kill -CONT $1; wait $!; rm -f f marker; soon is_delegated
    done
    false
}
"#;

#[test]
fn other_clients_see_queued_changes_at_once() {
    needs!();
    let mount = Mounted::new(Cluster::start(1, 1), &["--write-back"]);
    let script = r#"start_burst; [[ $($DFS locks) == *write-back*held*$PREFIX* ]]
        mkdir d; echo content >d/temporary; mv d/temporary d/f
        read -r line <$OTHER/d/f; is content echo $line; is f ls $OTHER/d; end_burst"#;

    mount.run_with(&mount.mount_again(&[]), &format!("{BURST}{script}"));
}

/// With write-back, the check waits until the dead mount's delegation is revoked.
#[test]
fn a_mount_that_is_killed_in_a_burst_keeps_what_its_mode_promises() {
    needs!();
    for (options, barrier) in [(&[][..], ":"), (&["--write-back"][..], "sync .")] {
        let mount = Mounted::new(Cluster::start(1, 1), options);
        let process = mount.process.id();
        mount.run(&format!(
            "{BURST}start_burst; mkdir d; seq 20 | split -l 1 - d/; {barrier}
            kill -KILL {process}; end_burst"
        ));

        mount.mount_again(&[]).run(r#"is "$(seq 20)" cat d/*"#);
    }
}

/// The neighbour's `mkdir` returns once the delegation is revoked.
#[test]
fn a_neighbours_change_during_a_pause_of_storage_loses_no_file() {
    needs!("tar");
    let mount = Mounted::new(Cluster::start(1, 1), &[]);
    let storage = mount.cluster.process("storage-1").as_raw_nonzero();

    let script = format!(
        r#"mkdir $LOCAL/source; head -c 1600K /dev/urandom | split -b 8K - $LOCAL/source/f
        tar -cf $LOCAL/archive -C $LOCAL/source .; mkdir d
        tar -xvf $LOCAL/archive -C d >$LOCAL/names & tar=$!
        timeout 60 sh -c "until [ \$(wc -l <$LOCAL/names) -gt 40 ]; do sleep 0.01; done"

        trap 'kill -CONT {storage}' EXIT; kill -STOP {storage}; mkdir $OTHER/d/other
        kill -CONT {storage}; wait $tar; rmdir $OTHER/d/other; diff -r $LOCAL/source $OTHER/d"#
    );
    mount.run_with(&mount.mount_again(&[]), &script);
}

/// The call that loses a name returns the error, so the mount has nothing to report.
#[test]
fn contested_locks_are_not_logged_as_lost_changes() {
    needs!();
    let mount = Mounted::shared();
    let other = mount.mount_again(&[]);
    mount.run_with(
        &other,
        r#"create() { (set -C; : >$1); }
        contend() { for _ in {1..25}; do if $1 $2/lock 2>/dev/null; then rm -f $2/lock; fi; done; }
        for take in 'ln -sT owner' mkfifo create; do contend "$take" . & contend "$take" $OTHER; wait $!; done"#,
    );

    for log in [mount.log(), other.log()] {
        assert!(!log.contains("were lost"), "{log}");
    }
}

/// As in a shutdown, SIGTERM follows the unmount. A paused storage node holds up the queue.
#[test]
fn a_plain_unmount_and_a_signal_do_not_lose_the_queue() {
    needs!("umount");
    let mut mount = Mounted::new(Cluster::start(1, 1), &["--write-back"]);
    let process = mount.process.id();
    let storage = mount.cluster.process("storage-1").as_raw_nonzero();

    mount.run(&format!(
        "{BURST}hold {storage} 'head -c 100K /dev/zero >f'
        cd; umount -l $ROOT || fusermount3 -uz $ROOT
        soon grep -q 'waiting until' log; kill -TERM {process}"
    ));

    assert!(mount.process.wait().unwrap().success());
    assert_eq!(mount.stored("f").len(), 100 * 1024);
}

#[test]
fn a_second_signal_saves_the_queued_files() {
    needs!();
    let mut mount = Mounted::new(Cluster::start(1, 1), &["--write-back"]);
    let process = mount.process.id();
    let storage = mount.cluster.process("storage-1").as_raw_nonzero();

    mount.run(&format!(
        "{BURST}hold {storage} 'seq 20000 >f'
        cd; kill -TERM {process}; soon grep -q 'waiting until' log
        kill -TERM {process}; soon grep -qE 'stopped waiting|could not be stored' log
        seq 20000 | cmp - rescued/*/files/f"
    ));

    assert!(!mount.process.wait().unwrap().success());
}

/// Each attempt of `soon` fails because of the stop, and must not prolong it.
#[test]
fn a_stopped_queue_lets_others_remove_files_and_resumes_despite_further_errors() {
    needs!();
    let mount = Mounted::new(Cluster::start(1, 1), &["--write-back"]);
    let storage = mount.cluster.process("storage-1").as_raw_nonzero();

    mount.run(&format!(
        "{BURST}mkdir d old; echo old >old/f; sync .; cd d; hold {storage} 'seq 20000 >f'
        cd; $DFS quota $PREFIX/d --bytes 1KiB
        kill -CONT {storage}; soon grep -q 'queue stopped' log

        rm -r $ROOT/old; fails 'quota exceeded' mkdir $ROOT/new; soon mkdir $ROOT/new
        fails 'quota exceeded' sync $ROOT/new; sync $ROOT/new"
    ));
}

/// A paused storage node keeps the file in the queue until a new quota refuses it.
#[test]
fn a_stopped_queue_saves_its_files_and_umount_says_so() {
    needs!();
    let mount = Mounted::new(Cluster::start(1, 1), &["--write-back"]);
    let storage = mount.cluster.process("storage-1").as_raw_nonzero();

    mount.run(&format!(
        r#"{BURST}touch unrelated lock; exec 9<lock; flock 9; mkdir d; cd d
        hold {storage} 'seq 20000 >f; touch marker'; cd
        $DFS quota $PREFIX --bytes 1KiB; kill -CONT {storage}

        fails 'quota exceeded' sync $ROOT/unrelated
        fails 'quota exceeded' sync $ROOT/d; sync $ROOT/d; test ! -s $ROOT/d/f; test ! -e $ROOT/d/marker
        fails '' flock --unlock 9; exec 9<&-
        fails "saved in $LOCAL/rescued/" $DFS umount $ROOT; is '' ls $ROOT
        seq 20000 | cmp - rescued/*/files/d/f; is 700 stat -c %a rescued
        [[ $($DFS events --json) == *queue_stopped* ]]"#
    ));
}

/// No program learns of the stop, so it lasts until the mount ends.
#[test]
fn a_stopped_queue_does_not_lose_the_bytes_of_other_open_files() {
    needs!();
    let mut mount = Mounted::new(Cluster::start(1, 1), &["--write-back"]);
    let process = mount.process.id();
    let storage = mount.cluster.process("storage-1").as_raw_nonzero();

    mount.run(&format!(
        "{BURST}touch journal; mkdir d; cd d; hold {storage} 'seq 20000 >f'
        cd; $DFS quota $PREFIX/d --bytes 1KiB

        exec 3> >(exec tee -a $ROOT/journal &>/dev/null); echo line >&3; soon test -s $ROOT/journal
        kill -CONT {storage}; soon grep -q 'queue stopped' log
        kill -TERM {process}; soon grep -q 'could not be stored' log"
    ));

    assert!(!mount.process.wait().unwrap().success());
    assert_eq!(mount.stored("journal"), b"line\n");
}

#[test]
fn a_file_whose_close_reports_a_stopped_queue_is_not_stored_later() {
    needs!();
    let mut mount = Mounted::new(Cluster::start(1, 1), &["--write-back"]);
    let process = mount.process.id();
    let storage = mount.cluster.process("storage-1").as_raw_nonzero();

    mount.run(&format!(
        "{BURST}touch index; mkdir d; cd d; hold {storage} 'seq 20000 >f'
        cd; $DFS quota $PREFIX/d --bytes 1KiB

        exec 3> >(exec tee -a $ROOT/index >/dev/null 2>errors); echo f >&3; soon test -s $ROOT/index
        kill -CONT {storage}; soon grep -q 'queue stopped' log
        exec 3>&-; soon grep -q quota errors; soon grep -q 'were lost.*index' log
        is_saved() {{ grep -qx f rescued/*/files/index.partial; }}; soon is_saved
        kill -TERM {process}; soon grep -q 'could not be stored' log"
    ));

    assert!(!mount.process.wait().unwrap().success());
    assert_eq!(mount.stored("index"), b"");
}

#[test]
fn a_sync_of_the_mount_point_waits_for_the_queues_of_all_users() {
    needs!("setpriv");
    if lacks_root() {
        return;
    }

    let mount = Mounted::new(Cluster::start(1, 1), &["--write-back", "--allow-other"]);
    let storage = mount.cluster.process("storage-1").as_raw_nonzero();
    mount.run(&format!(
        r#"{BURST}mkdir -m 777 d; cd d
        hold {storage} 'setpriv --reuid 1002 sh -c "seq 20000 >f"'
        fails '' timeout 1 sync $ROOT; kill -CONT {storage}; sync $ROOT"#
    ));
}

#[test]
fn with_sync_each_write_is_stored() {
    needs!("python3");
    let mount = Mounted::new(Cluster::shared(), &["--sync"]);
    mount.run_with(
        &mount.mount_again(&[]),
        r#"is 4 python3 -c "import os; os.write(os.open('f', os.O_WRONLY | os.O_CREAT), b'data'); print(os.stat('$OTHER/f').st_size)""#,
    );
}

#[test]
fn options_that_contradict_write_back_are_explained() {
    needs!();
    Mounted::shared().run(
        r#"cd; mkdir m; ln -s $DFS mount.dfs; helper() { ./mount.dfs $DFS_CLUSTER m -o write_back,$1; }
        for option in sync dirsync no_leases; do fails "cannot be used with --${option/_/-}" helper $option; done
        fails 'inside the mount point' helper rescue_dir=m/saved; is '' ls m

        helper ro,lazytime,rescue_dir=saved 2>warnings; $DFS umount m
        grep 'ignoring the option lazytime' warnings; grep 'no effect while the mount is read-only' warnings"#,
    );
}
