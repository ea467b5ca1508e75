//! Tests `mount`, `umount` and `mount.dfs`.

use dfs_tests::cluster::signal;
use dfs_tests::mount::{Mounted, is_mounted, lacks_root, wait_for_exit};
use dfs_tests::needs;
use rustix::process::Signal;

#[test]
fn ctrl_c_stores_open_files_and_unmounts() {
    needs!();
    let mut mount = Mounted::shared();
    let writer = mount.writer("f", b"content");

    signal(&mount.process, Signal::INT);

    assert!(mount.process.wait().unwrap().success() && !is_mounted(&mount.root));
    assert_eq!(mount.stored("f"), b"content");
    wait_for_exit(writer);
}

#[test]
fn an_old_process_does_not_unmount_its_successor() {
    needs!("mount");
    if lacks_root() {
        return;
    }

    // The open directory keeps the old process running after the unmount.
    Mounted::shared().run(
        r#"touch f; cd; mkdir m; $DFS mount m 2>old.log & old=$!; soon grep -q 'mounted on' old.log
        exec 3<m; umount -l m; mount --bind mounted m; trap 'umount -l m' EXIT
        kill $old; wait $old; is f ls m"#,
    );
}

/// With `--32bit`, inode numbers and positions fit old programs, also in snapshots.
#[test]
fn a_mount_for_old_programs_has_small_numbers() {
    needs!("perl");
    Mounted::shared().mount_again(&["--32bit"]).run(
        r#"mkdir d; touch d/name-{1..5}; $DFS snapshot create $PREFIX/d s
        for directory in d d/.snapshots/s; do
            is 5 perl -e 'chdir shift; opendir D, "." or die $!;
                while ($name = readdir D) { push @names, $name; push @positions, telldir D; (stat $name)[1] < 2**32 or die "inode" }
                $_ < 2**31 or die "position" for @positions;
                opendir E, "."; seekdir E, $positions[3]; readdir(E) eq $names[4] or die "seek"; print @names - 2' $directory
        done
        is 10 eval 'stat -c %i d/* d/.snapshots/s/* | sort -u | wc -l'; $DFS snapshot delete $PREFIX/d s"#,
    );
}

/// `sync --delete` is refused if its local path is a mount that overlaps its path in the cluster.
#[test]
fn sync_does_not_delete_its_source_through_a_mount() {
    needs!();
    Mounted::shared().run(
        r#"mkdir -p a/b; echo content >a/b/f; cd; ln -s mounted/a link
        overlap() { fails 'overlap, because the cluster is mounted there' $DFS sync --delete "$@"; }
        overlap dfs:$PREFIX/a/b mounted/a; overlap link/b dfs:$PREFIX/a; overlap dfs:$PREFIX/a link/new/deeper
        overlap . dfs:$PREFIX/copy; $DFS sync . dfs:$PREFIX/copy --exclude /mounted/; $DFS sync link dfs:$PREFIX/ab
        is content $DFS cat $PREFIX/a/b/f; is content $DFS cat $PREFIX/ab/b/f

        mkdir 'a b'; touch 'a b/local'; trap "$DFS umount 'a b'" EXIT
        is 'the files in a b are hidden until it is unmounted' eval "$DFS mount -d dfs:$PREFIX/a 'a b' --log log 2>&1"
        overlap dfs:$PREFIX/a/b 'a b'"#,
    );
}

/// The mount(8) helper `mount.dfs` accepts fstab options, and wrong arguments get clear errors.
///
/// In the script, `is TEXT COMMAND` checks the output, and `fails TEXT COMMAND` expects an error.
#[test]
fn the_helper_takes_options_from_fstab_and_bad_input_is_explained() {
    needs!();
    Mounted::shared().run(
        r#"echo content >f; cd; mkdir 'a b'; ln -s $DFS mount.dfs
        fails 'unknown option fast' ./mount.dfs $DFS_CLUSTER 'a b' -o fast
        fails 'no such directory in the cluster' $DFS mount -d 'a b' --prefix missing
        fails 'cannot mount on missing' $DFS mount missing; fails 'no cluster is mounted' $DFS umount 'a b'
        ./mount.dfs $DFS_CLUSTER/client.toml 'a b' -n -o ro,_netdev,timeout=1m,32bit,suid,nodev,strictatime 2>warnings; trap "$DFS umount 'a b'" EXIT
        is 'suid strictatime' echo $(grep -oP 'ignoring the option \K\w+' warnings)
        is content cat "a b/$PREFIX/f"; fails Read-only mkdir 'a b/d'"#,
    );
}

#[test]
fn a_local_path_in_a_mount_is_not_mistaken_for_a_cluster_path() {
    needs!();
    let script = r#"echo x >a
        fails 'is a mount point' $DFS put a $PWD/b
        fails 'is a mount point' $DFS mkdir -p $PWD/c
        fails 'is a mount point' $DFS ls $PWD
        $DFS put $PWD/a /$PREFIX/b; is x $DFS cat /$PREFIX/b"#;
    Mounted::shared().run(script);
}
