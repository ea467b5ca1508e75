//! Guarantee 105: a mount before its first contact and during an outage. Also tests remounts.

use dfs_tests::cluster::Cluster;
use dfs_tests::mount::{Mounted, lacks_root};
use dfs_tests::needs;

/// Runs a script in `$LOCAL`, in a mount namespace whose mount(8) finds the helpers.
///
/// The directory `m` is free to mount on. `node VERB` kills or restarts the only metadata node.
/// Calls time out after an hour, so `quickly COMMAND...` fails if the command waits for the cluster.
fn run_with_helpers(script: &str) {
    needs!("unshare", "mount", "getfattr", "setpriv", "python3");
    if lacks_root() {
        return;
    }

    let mounted = Mounted::new(Cluster::start(1, 1), &[]);
    let set_up = r#"mount --bind sbin /sbin; trap 'umount -lc $LOCAL/m || true' EXIT
        options=_netdev,allow_other,timeout=1h,log=$LOCAL/m.log
        node() { $DFS cluster $1 metadata-1 --dir $DFS_CLUSTER; }
        quickly() { timeout 60 "$@"; }
        status() { quickly getfattr --only-values -n system.dfs.status m; }
        is_waiting() { [[ $(</proc/$1/wchan) == *request_wait* ]]; }"#;
    std::fs::write(mounted.local.path().join("script"), format!("{set_up}\n{script}")).unwrap();
    mounted.run(
        r#"echo content >f; cd; $DFS umount mounted; chmod 755 .; mkdir m sbin; export -f is fails soon
        ln -s $DFS sbin/mount.dfs; ln -s $DFS sbin/mount.fuse.dfs
        unshare --mount bash -Eeuo pipefail -c 'trap "echo failed: \$BASH_COMMAND >&2" ERR; . ./script'"#,
    );
}

#[test]
fn programs_wait_for_the_first_contact_of_a_background_mount() {
    run_with_helpers(
        r#"echo "$DFS_CLUSTER $LOCAL/m dfs $options,bg,prefix=$PREFIX 0 0" >fstab; node kill
        quickly mount -a -T fstab; quickly mount -a -T fstab; is 1 grep -c " $LOCAL/m " /proc/self/mounts
        quickly mount -o remount,ro m; quickly umount m

        # SIGTERM unmounts.
        quickly mount -a -T fstab; soon grep -q 'cannot connect' m.log
        kill $(python3 -c 'import os; print(int(os.getxattr("m", "system.dfs.status").split()[0]))')
        soon eval '! grep -q " $LOCAL/m " /proc/self/mounts'

        quickly mount -a -T fstab
        stat m & victim=$!; soon is_waiting $victim; kill $victim; wait $victim || is 143 echo $?
        cp fstab m/new & writer=$!; soon is_waiting $writer
        node restart; wait $writer; is "$(<fstab)" $DFS cat $PREFIX/new
        umount m; is '' ls m"#,
    );
}

#[test]
fn a_refused_background_mount_fails_calls_until_the_cluster_accepts_it() {
    run_with_helpers(
        r#"fails 'no such directory' mount -t dfs -o $options,prefix=late $DFS_CLUSTER m; is '' ls m

        mount -t dfs -o $options,bg,prefix=late $DFS_CLUSTER m
        fails Input/output touch m/f; soon grep -q 'no such directory' m.log
        $DFS mkdir late; soon touch m/f; umount m; is '' ls m"#,
    );
}

#[test]
fn the_root_and_the_status_answer_during_an_outage() {
    run_with_helpers(
        r#"mount -t dfs -o $options,no_leases,prefix=$PREFIX $DFS_CLUSTER m; chmod 751 m
        node kill; sleep 1.1
        is 751 quickly stat -c %a m; quickly ls -ld m; status; quickly umount m"#,
    );
}

#[test]
fn a_mount_can_log_every_open() {
    run_with_helpers(
        r#"mount -t dfs -o $options,log_opens,prefix=$PREFIX $DFS_CLUSTER m
        mkdir m/d; echo new >m/d/g; for _ in {1..30}; do is content cat m/f; done; umount m
        soon eval '[[ $(grep -c "open.* path=.*f. file=.* uid=0 .*writes=false" m.log) == 30 ]]'
        is 1 grep -c 'open.* path=.*d/g.*writes=true' m.log"#,
    );
}

#[test]
fn the_last_known_mode_of_the_root_lets_nobody_in() {
    run_with_helpers(
        r#"mount -t dfs -o $options,no_leases,prefix=$PREFIX $DFS_CLUSTER m
        $DFS mount -d mounted --prefix $PREFIX --log other.log
        chmod 755 m; is content cat m/f; process=$(status | cut -d' ' -f1)

        # The mount sees neither the new mode nor, afterwards, the cluster.
        kill -STOP $process; chmod 700 mounted; $DFS umount mounted; node kill; sleep 1.1; kill -CONT $process
        is 755 quickly stat -c %a m

        stranger='setpriv --reuid 1234 --regid 1234 --clear-groups'
        $stranger cat m/f 2>reader.log & reader=$!; $stranger ls m 2>lister.log & lister=$!
        soon is_waiting $reader; soon is_waiting $lister; node restart; wait
        grep 'Permission denied' reader.log; grep 'Permission denied' lister.log"#,
    );
}

#[test]
fn mount_remounts_with_and_without_a_line_in_fstab() {
    run_with_helpers(
        r#"echo "$DFS_CLUSTER $LOCAL/m dfs $options,prefix=$PREFIX 0 0" >fstab; mount -T fstab $LOCAL/m
        for arguments in m "-T fstab -o timeout=1h $LOCAL/m" "-t dfs $DFS_CLUSTER m" "-o allow_other m/"; do
            is '' eval "mount -o remount,ro $arguments 2>&1"; fails Read-only touch m/f
            mount -o remount,rw $arguments; touch m/f
        done

        mount -o remount,noexec m; is rw,nosuid,nodev,noexec,noatime findmnt -no VFS-OPTIONS $LOCAL/m
        exec 3>m/open; fails busy mount -o remount,ro m; exec 3>&-"#,
    );
}

#[test]
fn a_read_only_remount_waits_for_queued_changes() {
    run_with_helpers(
        r#"mount -t dfs -o $options,write_back,prefix=$PREFIX $DFS_CLUSTER m
        mkdir m/d; for name in {1..200}; do echo $name >m/d/$name; done
        soon mount -o remount,ro m; kill -KILL $(status | cut -d' ' -f1)
        is 200 $DFS cat $PREFIX/d/200"#,
    );
}

#[test]
fn a_mount_refuses_to_hide_its_client_file() {
    run_with_helpers(
        r#"ln -s $DFS_CLUSTER m/cluster
        fails 'hide its client file' $DFS mount -d m --cluster m/cluster --log m.log; is cluster ls m"#,
    );
}

/// Replacing a dirty mapping holds the lock on the process's memory until the mount has the pages.
#[test]
fn a_program_that_calls_itself_mount_cannot_hang_the_mount() {
    run_with_helpers(
        r#"mount -t dfs -o $options,prefix=$PREFIX $DFS_CLUSTER m; process=$(status | cut -d' ' -f1)
        python3 -c 'if True:
            import ctypes, mmap, os, threading
            from ctypes import c_int, c_long, c_size_t, c_void_p
            libc = ctypes.CDLL(None)
            libc.mmap.restype, libc.mmap.argtypes = c_void_p, [c_void_p, c_size_t, c_int, c_int, c_int, c_long]
            SIZE, MAP_FIXED = 1 << 20, 0x10

            def probe():
                open("/proc/thread-self/comm", "w").write("mount")
                while True: os.statvfs("m")
            for _ in range(4): threading.Thread(target=probe, daemon=True).start()

            file = os.open("m/f", os.O_RDWR); os.ftruncate(file, SIZE)
            address = libc.mmap(None, SIZE, mmap.PROT_WRITE, mmap.MAP_SHARED, file, 0)
            for value in range(100):
                ctypes.memset(address, value, SIZE)
                libc.mmap(address, SIZE, mmap.PROT_WRITE, mmap.MAP_SHARED | MAP_FIXED, file, 0)' &
        quickly tail --pid $! -f /dev/null || kill -KILL $process; wait $!; status"#,
    );
}
