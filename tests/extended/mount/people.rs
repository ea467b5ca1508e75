//! Tests several users on one machine: uids, personal and shared mounts, and ACLs.

use dfs_tests::cluster::{Cluster, add_user};
use dfs_tests::mount::{Mounted, lacks_root};
use dfs_tests::needs;

/// Defines `as_user UID COMMAND...`, which runs a command with `UID` as its user and only group.
const AS_USER: &str =
    r#"chmod 755 $LOCAL; as_user() { setpriv --reuid $1 --regid $1 --clear-groups "${@:2}"; }"#;

/// A `--personal` mount shows every file as owned by the local user, and ignores mode bits.
///
/// Only the cluster's grants restrict access. Other mounts see the user's configured uid and gid.
///
/// In the script, `is TEXT COMMAND` checks the output, `fails TEXT COMMAND` expects an error, `soon
/// COMMAND` retries until it succeeds, and `$OTHER` is a second mount.
#[test]
fn a_personal_mount_shows_all_files_as_its_own_and_only_grants_decide() {
    needs!();
    let cluster = Cluster::shared();
    let client_file = add_user(&cluster, "person");
    cluster
        .run(&["users", "set", "person", "--uid", "4001", "--gid", "4002", "--quota", "10MiB"])
        .succeeds();

    let shared_mount = Mounted::start(cluster.clone(), "home/person".into(), &[]);
    shared_mount.run("echo theirs > theirs; chmod 4400 theirs; mkdir closed; chmod 0 closed");

    let personal_mount = Mounted::start(
        cluster,
        "home/person".into(),
        &["--personal", "--cluster", client_file.to_str().unwrap()],
    );
    personal_mount.run_with(
        &shared_mount,
        &format!(
            r#"is "400 $(id -u)" stat -c '%a %u' theirs; echo more >> theirs; echo mine > closed/mine; test -w theirs
            chown $(id -u) theirs; fails 'not permitted' chown 12345 theirs; chmod 700 closed
            echo also | $DFS put -q - home/person/also --cluster {0}; soon test -e $OTHER/closed/mine
            is '4001:4002 4001:4002' echo $(stat -c %u:%g $OTHER/closed/mine $OTHER/also); is $(id -u) stat -c %u also
            $DFS df --cluster {0} | grep -q 'home/person/ *10 MiB'; df -k . | grep -q ' 10240 '"#,
            client_file.display()
        ),
    );
}

/// A mount for several local users enforces modes and POSIX ACLs.
///
/// New files inherit default ACLs, and `cp -a` and `rsync` preserve them.
///
/// In the script, `is TEXT COMMAND` checks the output, `fails TEXT COMMAND` expects an error, and
/// `$OTHER` is a second mount.
#[test]
fn a_shared_mount_enforces_homes_and_access_control_lists() {
    needs!("setfacl", "setpriv", "rsync");
    if lacks_root() {
        return;
    }

    let mounted = Mounted::new(Cluster::start(1, 1), &["--allow-other"]);
    mounted.run_with(
        &mounted.mount_again(&["--allow-other"]),
        &format!(
            r#"{AS_USER}; $DFS users add ann --uid 4001 --home $PREFIX/ann --no-file
            is '700 4001:4001' stat -c '%a %u:%g' ann; as_user 4001 touch ann/own; fails denied as_user 4002 ls ann
            mkdir -m 2770 project; chgrp 500 project; setfacl -m u:4001:rwx,u:4002:rx -m d:u:4001:rwx,d:u:4002:r project
            as_user 4001 sh -c 'umask 077; echo a > project/a; mkdir project/d'; echo b | $DFS put -q - $PREFIX/project/b
            for file in project/a project/b; do
                is '660 500' stat -c '%a %g' $file; as_user 4002 cat $file; as_user 4001 sh -c "echo more >> $file"
                fails denied as_user 4002 sh -c "echo no >> $file"; fails denied as_user 4003 cat $file
            done
            is 2770 stat -c %a project/d; is "$(getfacl -n project/[abd])" sh -c 'cd $OTHER; getfacl -n project/[abd]'
            chmod g-rw project/a; fails denied as_user 4002 cat project/a; getfacl -n project/a | grep -q '^mask::---'
            chmod 2770 project/a; as_user 4001 setfacl -m u:9:r project/a; is 770 stat -c %a project/a
            ln project/a project/link; all() {{ (cd $1; getfacl -nR . | sort; stat -c '%n %a %u %g %h' *); }}
            cp -a project copied; rsync -aHAX project/ synced; is "$(all project)" all copied; is "$(all project)" all synced
            setfacl -b project/b; setfacl -k project/d; is '' getfacl -s project/b; (umask 077; touch project/d/e); is 600 stat -c %a project/d/e"#
        ),
    );
}

#[test]
fn root_stores_privileged_attributes_and_new_bytes_drop_capabilities() {
    needs!("python3");
    if lacks_root() {
        return;
    }

    let mounted = Mounted::new(Cluster::shared(), &["--allow-other"]);
    mounted.run_python(&mounted.mount_again(&[]), "extended/mount/people/privileged_attributes.py");
}

/// If a mount in its own PID namespace loses a lock, writes to the locked descriptor fail, but the
/// program's other changes still work.
#[test]
fn a_mount_in_a_container_fences_only_the_descriptor_of_a_lost_lock() {
    needs!("unshare", "flock");
    let can_unshare = || {
        let status =
            std::process::Command::new("unshare").args(["--pid", "--fork", "true"]).status();
        status.is_ok_and(|status| status.success())
    };
    if lacks_root() || !can_unshare() {
        return dfs_tests::cluster::skip("this needs a PID namespace");
    }

    Mounted::new(Cluster::start(1, 1), &[]).run(
        r#"cd; mkdir inner; unshare --pid --fork --kill-child $DFS mount inner 2> inner.log & trap 'exec 3>&-; umount -l inner' EXIT
        soon mountpoint -q inner; exec 3> inner/lock; flock 3
        $DFS locks --yes --end $($DFS locks | awk '/exclusive/ { print $1; exit }'); soon grep -q 'locks were lost' inner.log
        mkdir inner/unrelated; fails 'Input/output' bash -c 'echo lost >&3'; is 1 grep -c 'PID namespace' inner.log"#,
    );
}

/// `dfs-cli cp -r` preserves the access and default ACLs of directories.
#[test]
fn a_copy_of_a_tree_has_the_lists_and_the_attributes_of_its_directories() {
    needs!("setfacl", "getfacl");
    Mounted::shared().run(
        r#"mkdir -p src/d; echo x > src/d/f; setfacl -m u:77:rwx,d:u:77:r-x src src/d; $DFS cp -r $PREFIX/src $PREFIX/copy
        is "$(cd src; getfacl -nR .)" eval 'cd copy; getfacl -nR .'"#,
    );
}
