//! Mounts that cache under read leases stay coherent.
//!
//! In the scripts, `is TEXT COMMAND` checks the output, and `$OTHER` is a second mount.

use dfs_tests::cluster::Cluster;
use dfs_tests::metrics::{metrics, value};
use dfs_tests::mount::Mounted;
use dfs_tests::needs;

/// Each case has its own directory, because a busy one gets no lease. It also has its own reader,
/// because a mount pauses its kernel leases after they have delayed a change.
#[test]
fn names_that_a_listing_gave_to_the_kernel_are_never_stale() {
    needs!();
    let first = Mounted::shared();
    let listed =
        "listed() { mkdir $1; echo old >$1/f; is old cat $OTHER/$1/f; is f ls $OTHER/$1; }";
    let cases = [
        "listed a; echo longer >a/f; is 7 stat -c %s $OTHER/a/f; is longer cat $OTHER/a/f",
        "listed b; rm b/f; test ! -e $OTHER/b/f",
        "listed c; mv c/f c/g; test ! -e $OTHER/c/f; is old cat $OTHER/c/g",
        "listed d; chmod 600 d/f; is 600 stat -c %a $OTHER/d/f",
        "listed e; test ! -e $OTHER/e/new; touch e/new; test -e $OTHER/e/new",
        "listed h; ln h/f link; is f ls $OTHER/h; echo new >link; is new cat $OTHER/h/f",
    ];

    for case in cases {
        first.run_with(&first.mount_again(&[]), &format!("{listed}; {case}"));
    }
}

/// A directory loses its lease after two changes, while the kernel may still cache its name.
#[test]
fn a_mount_shows_the_current_attributes_of_a_busy_directory() {
    needs!();
    for options in [&[][..], &["--personal"], &["--no-leases"]] {
        let first = Mounted::shared();
        first.run_with(
            &first.mount_again(options),
            r#"mkdir busy; exec 3<$OTHER/busy
            for links in {3..8}; do
                mkdir busy/$links; is $links stat -c %h $OTHER/busy
                chmod 75$((links - 1)) busy; is 75$((links - 1)) stat -L -c %a /dev/fd/3
                mkdir $links; is $((links + 1)) stat -c %h $OTHER
            done"#,
        );
    }
}

/// Each case first gives the other kernel the name, by a lookup, a `mkdir` or a listing.
const OLD_PATH_CASES: &str = r#"
    seen() { mkdir -p $1; test -d $OTHER/$1; }
    gone() { test ! -e $OTHER/$1; }
    same() { is $(stat -c %i $1) stat -c %i $OTHER/$1; }

    seen a; mv a a2; gone a
    mkdir $OTHER/b; mv b b2; gone b
    mkdir -p c/d; is d ls $OTHER/c; mv c/d c/e; gone c/d
    seen f/g/h; mv f f2; gone f/g/h
    seen i; rmdir i; gone i
    seen j; rmdir j; mkdir j; same j
    seen k; seen l; mv -T k l; same l; gone k
    mkdir m; mv m n; mkdir $OTHER/o; mv $OTHER/o $OTHER/p; mv p q; gone p
    for step in 1 2 3 4; do
        seen busy/tmp; touch {.,$OTHER}/busy/{,tmp/}$step; mv busy/tmp busy/done$step; gone busy/tmp
    done
    mkdir -p burst/{1..30}; sync burst; ls -l $OTHER/burst >/dev/null
    for step in {1..30}; do rmdir burst/$step; done; gone burst/30"#;

#[test]
fn the_old_path_of_a_directory_is_gone_on_other_mounts() {
    needs!();
    for options in [&[][..], &["--write-back"], &["--no-leases"]] {
        let first = Mounted::new(Cluster::start(1, 1), options);
        first.run_with(&first.mount_again(options), OLD_PATH_CASES);
    }
}

#[test]
fn the_command_line_takes_old_paths_from_mounts() {
    needs!();
    Mounted::start(Cluster::start(1, 1).into(), String::new(), &[]).run(
        r#"mkdir a; "$DFS" mv a b; test ! -e a
        mkdir -p c/d; "$DFS" rm -r --yes c; test ! -e c
        echo | "$DFS" upload - implied/f; test -d implied; "$DFS" rm implied/f; test ! -e implied
        "$DFS" snapshot create b s; test -d b/.snapshots/s
        "$DFS" snapshot delete b s; test ! -e b/.snapshots/s"#,
    );
}

#[test]
fn linking_a_tree_does_not_wait_for_the_kernel_in_each_directory() {
    needs!();
    let mount = Mounted::new(Cluster::start(1, 1), &[]);
    mount.run("mkdir -p tree/{1..12}; touch tree/{1..12}/f; cp -al tree copy");

    let page = metrics(&mount.cluster.address("metadata-1"));
    let recalls = value(&page, "dfs_lease_recalls_total");
    assert!(recalls <= 6.0, "{recalls} recalls");
}

/// The first write of each case leaves an estimate of the free space with its directory.
#[test]
fn a_write_fails_at_once_under_a_quota_that_has_just_begun_to_apply() {
    needs!();
    Mounted::start(Cluster::shared(), String::new(), &[]).run(
        r#"mkdir -p new-quota/{a,b,full}; cd new-quota; "$DFS" quota new-quota/full --bytes 4
        refused() { fails 'quota exceeded' bash -c "echo too long >$1"; }
        echo >a/f; "$DFS" quota new-quota/a --bytes 4; refused a/g
        echo >b/f; mv b full/; refused full/b/g"#,
    );
}

#[test]
fn a_lock_file_brings_open_files_up_to_date() {
    needs!("python3");
    let first = Mounted::shared();
    first.run_python(&first.mount_again(&["--no-leases"]), "extended/mount/leases/lock_files.py");
}

#[test]
fn a_direct_read_sees_all_that_was_stored_before_it() {
    needs!("python3");
    let first = Mounted::shared();
    first.run_python(&first.mount_again(&["--no-leases"]), "extended/mount/leases/direct_reads.py");
}

#[test]
fn a_write_keeps_the_other_pages_cached() {
    needs!("python3");
    let first = Mounted::shared();
    first.run_python(&first.mount_again(&[]), "extended/mount/leases/kept_pages.py");
}

#[test]
fn queued_direct_writes_are_stored_and_in_order() {
    needs!("python3");
    let first = Mounted::shared();
    first.run_python(&first.mount_again(&[]), "extended/mount/leases/queued_io.py");
}

#[test]
fn a_direct_read_under_a_lease_sees_all_that_was_stored_before_it() {
    needs!("python3");
    let first = Mounted::shared();
    first.run_python(&first.mount_again(&[]), "extended/mount/leases/direct_reads.py");
}

#[test]
fn a_deep_queue_of_direct_writes_does_not_block_read_ahead() {
    needs!("python3");
    let first = Mounted::shared();
    first.run_python(&first.mount_again(&[]), "extended/mount/leases/deep_queue.py");
}

#[test]
fn sigkill_ends_a_program_whose_queued_reads_wait() {
    needs!("python3");
    let first = Mounted::new(Cluster::start(1, 1), &[]);
    first.run_with(
        &first.mount_again(&[]),
        &format!(
            r#"head -c 1M /dev/urandom >$OTHER/f; sync $OTHER/f
            trap 'kill -CONT {node}' EXIT; SECONDS=0; status=0
            PYTHONPATH="$TESTS/src/mount" python3 -B \
                "$TESTS/extended/mount/leases/killed_queue.py" f {node} || status=$?
            is 137 echo $status; test $SECONDS -lt 10"#,
            node = first.cluster.process("storage-1").as_raw_pid()
        ),
    );
}

#[test]
fn a_frozen_mount_delays_a_writer_briefly_and_then_sees_its_change() {
    needs!();
    let first = Mounted::new(Cluster::start(1, 1), &[]);
    let second = first.mount_again(&[]);
    first.run_with(
        &second,
        &format!(
            r#"echo old >f; is old cat $OTHER/f
            (trap 'kill -CONT {holder}' EXIT; kill -STOP {holder}; timeout 30 sh -c 'echo new >f')
            is new cat $OTHER/f"#,
            holder = second.process.id()
        ),
    );
}
