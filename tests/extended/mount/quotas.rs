//! Tests quotas in a mount.

use dfs_tests::cluster::Cluster;
use dfs_tests::mount::Mounted;
use dfs_tests::needs;

/// In the script, `is TEXT COMMAND` checks the output, `fails TEXT COMMAND` expects an error, and
/// `soon COMMAND` retries until it succeeds.
#[test]
fn a_quota_shows_in_df_and_refuses_writes_and_links_across_it() {
    needs!();
    // The directory `q` may hold 1 MiB and four entries. The script exceeds each limit in turn,
    // tries a hard link out of `q`, and finally frees the space and uses it again.
    Mounted::shared().run(
        r#"mkdir q; $DFS quota $PREFIX/q --bytes 1MiB --files 4 >/dev/null
        dd if=/dev/urandom of=q/a bs=256k count=1 conv=fsync status=none
        is '1048576 786432 4 3' eval 'df -B1 --output=size,avail,itotal,iavail q | tail -1 | xargs'
        fails 'Disk quota exceeded' dd if=/dev/urandom of=q/b bs=1M count=1 conv=fsync status=none
        fails 'Disk quota exceeded' dd if=/dev/urandom of=q/c bs=1M count=24 conv=fsync status=none
        fails 'Disk quota exceeded' dd if=/dev/urandom of=q/a bs=1M count=1 seek=1 conv=fsync,notrunc status=none
        is 262144 stat -c %s q/a; rm -f q/b q/c
        soon eval '$DFS quota $PREFIX/q --json | grep -q "reserved_files.:0"'
        mkdir q/1 q/2; ln q/a q/3; fails 'Disk quota exceeded' mkdir q/4
        fails 'Invalid cross-device link' ln q/a out
        mv q/a out; cmp out q/3; rm q/3
        dd if=/dev/urandom of=q/d bs=1M count=1 conv=fsync status=none"#,
    );
}

/// The error must come from `write`, because shells ignore the errors of `close`.
///
/// In the script, `is TEXT COMMAND` checks the output, and `fails TEXT COMMAND` expects an error.
#[test]
fn a_write_fails_itself_if_it_exceeds_a_quota() {
    needs!();
    // The quota allows 16 bytes and two files. The script exceeds it by appending, by creating a
    // file, and by rewriting `conf`, whose old content `undelete` then restores.
    Mounted::shared().run(
        r#"mkdir q; $DFS quota $PREFIX/q --bytes 16 --files 2 >/dev/null
        echo precious >q/conf; : >q/log; exec 3>>q/log; full='Disk quota exceeded'
        fails "$full" bash -c 'echo too long a line >>q/conf'; fails "$full" bash -c ': >q/new'
        echo 123 >&3; fails "$full" eval 'echo 4567 >&3'; echo 45 >&3; is $'123\n45' $DFS cat $PREFIX/q/log
        fails "$full" bash -c 'echo a much longer line >q/conf'
        $DFS undelete $PREFIX/q/conf --overwrite; is precious cat q/conf
        echo replaced >q/conf; is replaced $DFS cat $PREFIX/q/conf"#,
    );
}

#[test]
fn fallocate_fails_if_the_space_is_not_there() {
    needs!("fallocate");
    Mounted::shared().run(
        r#"mkdir q; $DFS quota $PREFIX/q --bytes 1MiB >/dev/null; full='Disk quota exceeded'
        head -c 800K /dev/urandom >q/f; fallocate -l 900K q/f
        fails "$full" fallocate -l 4M q/f; fails "$full" fallocate --keep-size -l 4M q/f
        is 921600 stat -c %s q/f; fails 'No space left' fallocate -l 10T large

        # The same space is promised once, until it is filled, truncated or deleted.
        mkdir r; $DFS quota $PREFIX/r --bytes 1MiB >/dev/null
        fallocate -l 600K r/a; fallocate -l 600K r/a; fails "$full" fallocate -l 600K r/b
        fallocate -l 100K q/g; fails "$full" fallocate -l 100K q/h
        dd if=/dev/urandom of=r/a bs=600K count=1 conv=notrunc status=none; fallocate -l 400K r/b
        : >r/b; fallocate -l 400K r/c; rm r/c; soon fallocate -l 400K r/d"#,
    );
}

#[test]
fn fallocate_never_guesses_and_no_write_into_its_range_is_lost_silently() {
    needs!("python3");
    let first = Mounted::new(Cluster::start(1, 1), &["--timeout", "2s"]);
    first.run_python(&first.mount_again(&[]), "extended/mount/quotas/taken_allocation.py");
}

/// A `write` that reaches a quota is cut short, and returns the number of bytes really written.
#[test]
fn a_large_write_stops_at_a_quota_and_its_count_is_true() {
    needs!("python3");
    let mount = Mounted::shared();
    mount.run_python(&mount, "extended/mount/quotas/short_write.py");
}

#[test]
fn a_failed_direct_write_leaves_the_data_of_other_machines() {
    needs!("python3");
    let first = Mounted::shared();
    first.run_python(&first.mount_again(&[]), "extended/mount/quotas/failed_direct_write.py");
}

/// Once a buffered write is lost, its file descriptor keeps failing until it is closed.
///
/// A second mount uses up the quota after the first has buffered a write.
#[test]
fn a_handle_that_has_lost_bytes_fails_until_it_is_closed() {
    needs!("python3");
    let first = Mounted::shared();
    first.run_python(&first.mount_again(&[]), "extended/mount/quotas/lost_write.py");
}

/// Shells ignore the error of `close`, so the saved file and `umount` must show the loss.
#[test]
fn data_that_a_quota_refuses_at_close_is_saved_locally() {
    needs!("python3");
    let first = Mounted::shared();
    first.run_python(&first.mount_again(&[]), "extended/mount/quotas/refused_close.py");
    first.run(
        r#"cd; soon eval 'grep -qs accepted rescued/*/files/f.partial'
        fails 'files are saved in' $DFS umount $ROOT"#,
    );
}

/// Each command that puts a directory under a lower quota first lists what its trash would lose.
#[test]
fn a_quota_that_would_purge_the_trash_lists_the_files_and_asks() {
    needs!();
    let script = r#"exec </dev/null; $DFS mkdir vault; $DFS quota vault --bytes 1MiB
        for name in old new; do head -c 3000 /dev/urandom | $DFS put - vault/$name; $DFS rm vault/$name; done
        asks() { fails 'vault/old (removed' $DFS "$@"; }
        $DFS quota vault --bytes 6000; asks quota vault --bytes 4000 --json
        $DFS quota vault --none; asks quota vault --files 1
        asks users add small --no-file --home vault --quota 4000
        $DFS users add small --no-file --quota 4000 --buckets 1; asks s3 bucket adopt vault --owner small
        $DFS users add large --no-file --buckets 1; $DFS s3 bucket adopt vault --owner large
        asks s3 bucket set vault --owner small; asks users set large --quota 4000
        $DFS settings set delete_grace_ms=15m upload_expiry_ms=15m
        list=$($DFS quota vault --bytes 4000 --yes 2>&1); [[ $list == *vault/old* && $list != *vault/new* ]]"#;
    Mounted::new(Cluster::start(1, 1), &[]).run(script);
}

/// Without an overdraft, the eleventh save would wait for a minute.
#[test]
fn saving_a_file_again_and_again_does_not_wait_for_the_trash_of_its_quota() {
    needs!();
    Mounted::shared().run(
        r#"mkdir q; $DFS quota $PREFIX/q --bytes 100000 >/dev/null; SECONDS=0
        for save in $(seq 16); do head -c 30000 /dev/urandom >q/new; sync q/new; mv q/new q/dump; done
        [ $SECONDS -lt 50 ]"#,
    );
}
