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
fn only_one_of_two_mounts_renames_a_file_that_both_have_listed() {
    needs!("python3");
    let first = Mounted::shared();
    first.run_python(&first.mount_again(&[]), "extended/mount/leases/same_rename.py");
}

#[test]
fn a_lock_file_brings_open_files_up_to_date() {
    needs!("python3");
    let first = Mounted::shared();
    first.run_python(&first.mount_again(&["--no-leases"]), "extended/mount/leases/lock_files.py");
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
