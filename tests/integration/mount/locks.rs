//! Tests guarantee 114: locks and lock files work across machines, and a program that lost its lock
//! cannot write.

use dfs_tests::mount::Mounted;
use dfs_tests::needs;

#[test]
fn an_flock_excludes_other_mounts_and_a_wait_for_it_can_be_interrupted() {
    needs!("flock");
    let mount = Mounted::shared();

    // `flock -w` interrupts its wait with a signal that has a handler.
    let script = r#"exec 9>l; flock 9
        for l in l $OTHER/l; do fails '' flock -n $l true; fails '' flock -s -w 0.3 $l true; done
        "$DFS" locks | grep "$ROOT .* exclusive flock  *all  *$PREFIX/l$"
        flock -s 9; flock -n -s $OTHER/l true; fails '' flock -n $OTHER/l true
        flock $OTHER/l cp $OTHER/l $LOCAL/seen 9>&- & echo written >&9; exec 9>&-; wait $!; is written cat $LOCAL/seen"#;
    mount.run_with(&mount.mount_again(&[]), script);
}

#[test]
fn record_locks_cover_ranges_and_end_with_their_owners() {
    needs!("python3");
    let mount = Mounted::shared();
    let script = r#"echo old >f; python3 "$TESTS/integration/mount/locks/record_locks.py""#;
    mount.run_with(&mount.mount_again(&[]), script);
}
