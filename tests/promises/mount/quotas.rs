//! Quotas in a mount.

use super::Mounted;

#[test]
fn a_quota_shows_in_df_and_refuses_writes_and_links_across_it() {
    needs!();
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
