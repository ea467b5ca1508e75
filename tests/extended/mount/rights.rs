//! Tests that a mount has the rights of the user in its certificate.

use dfs_tests::cluster::{Cluster, add_user};
use dfs_tests::mount::Mounted;
use dfs_tests::needs;

/// A missing permission makes `open` fail, so programs do not find out only at `close`.
///
/// In the script, `is TEXT COMMAND` checks the output, and `soon COMMAND` retries until it
/// succeeds.
#[test]
fn a_missing_right_fails_the_open_and_not_the_close() {
    needs!();
    let cluster = Cluster::shared();
    let client_file = add_user(&cluster, "mounter");
    for name in ["shown/file", "hidden/file", "inbox/file"] {
        cluster.put(&format!("mounter/{name}"), b"bytes");
    }
    cluster
        .run(&["grant", "mounter/shown", "--user", "mounter", "--allow", "list,read"])
        .succeeds();
    cluster.run(&["grant", "mounter/inbox", "--user", "mounter", "--allow", "write"]).succeeds();

    Mounted::start(cluster, String::new(), &["--cluster", client_file.to_str().unwrap()]).run(
        r#"
        denied() { fails "Permission denied" "$@"; }
        opens() { bash -c "exec 3$1"; }
        is mounter ls home
        is "inbox shown" echo $(ls mounter)
        echo mine > home/mounter/a; mkdir home/mounter/d; mv home/mounter/a home/mounter/d/
        is mine cat home/mounter/d/a
        df . > /dev/null
        denied mkdir home/other
        cd mounter
        is bytes cat shown/file
        denied opens '>> shown/file'; denied opens '> shown/file'; denied opens '> shown/new'
        denied rm -f shown/file; denied chmod 600 shown/file; denied stat hidden; denied stat none
        echo letter > inbox/letter
        denied ls inbox; denied opens '< inbox/file'
        "$DFS" grant mounter/shown --user mounter --allow write
        exec 3>> shown/file; echo more >&3
        "$DFS" revoke mounter/shown --user mounter --rights write
        stat shown/file > /dev/null; denied eval 'echo late >&3'
        refused() { ! opens '>> shown/file' 2> /dev/null; }
        soon refused
        is letter "$DFS" cat mounter/inbox/letter

        # The kernel's pages go too, although `list` keeps the file visible.
        seq 9999 | "$DFS" put -q - mounter/shown/lines
        cat shown/lines > /dev/null; exec 4< shown/lines; head -c 1 <&4 > /dev/null
        "$DFS" revoke mounter/shown --user mounter --rights read
        unreadable() { ! head -c 1 <&4 > /dev/null 2>&1; }
        soon unreadable
        "#,
    );
}

/// Otherwise `rsync --delete` would remove the hidden files from its target.
#[test]
fn a_listing_fails_instead_of_shrinking_when_the_right_to_list_ends() {
    needs!();
    let cluster = Cluster::shared();
    let client_file = add_user(&cluster, "lister");
    for tree in ["listed", "unvisited", "later"] {
        cluster.put(&format!("lister/{tree}/way/hidden"), b"bytes");
        cluster.put(&format!("lister/{tree}/way/own/file"), b"bytes");
        let own = format!("lister/{tree}/way/own");
        cluster.run(&["grant", &own, "--user", "lister", "--allow", "list,read"]).succeeds();
    }
    for tree in ["lister/listed", "lister/unvisited"] {
        cluster.run(&["grant", tree, "--user", "lister", "--allow", "list,read"]).succeeds();
    }

    Mounted::start(cluster, String::new(), &["--cluster", client_file.to_str().unwrap()]).run(
        r#"
        cd lister
        is "hidden own" echo $(ls listed/way); is own ls later/way
        "$DFS" grant lister/later --user lister --allow list,read
        is "hidden own" echo $(ls later/way)

        for tree in listed unvisited later; do
            "$DFS" revoke lister/$tree --user lister
            fails "Permission denied" ls $tree; fails "Permission denied" ls $tree/way
            is file ls $tree/way/own
        done
        is "later listed unvisited" echo $(ls)

        "$DFS" grant lister/listed --user lister --allow list
        is "hidden own" echo $(ls listed/way)
        "#,
    );
}

/// Revoking a user's access to a file releases its lock on that file, but not its other locks.
///
/// In the script, `is TEXT COMMAND` checks the output, `fails TEXT COMMAND` expects an error, and
/// `soon COMMAND` retries until it succeeds.
#[test]
fn a_lock_ends_with_the_grant_and_the_other_locks_of_the_mount_stay() {
    needs!("flock");
    let cluster = Cluster::shared();
    let client_file = add_user(&cluster, "locker");
    cluster.put("locker/file", b"old");
    cluster.run(&["grant", "locker", "--user", "locker", "--allow", "read,write"]).succeeds();

    Mounted::start(cluster, String::new(), &["--cluster", client_file.to_str().unwrap()]).run(
        r#"
        mkdir "$LOCAL/admin"; "$DFS" mount -d "$LOCAL/admin" --log "$LOCAL/admin.log"
        trap '"$DFS" umount "$LOCAL/admin"' EXIT
        exec 3>> locker/file 4>> home/locker/own; flock 3; flock 4
        is_free() { flock -n "$LOCAL/admin/$1" true; }
        fails '' is_free locker/file
        "$DFS" revoke locker --user locker
        soon is_free locker/file
        "$DFS" grant locker --user locker --allow read,write
        fails 'Input/output error' dd if=/dev/zero bs=1 count=1 of=locker/file conv=notrunc,fsync
        is old "$DFS" cat locker/file
        fails '' is_free home/locker/own; echo more >&4
        exec 3>&-
        appends() { flock locker/file sh -c 'printf new >> locker/file'; }
        soon appends
        is oldnew "$DFS" cat locker/file
        "#,
    );
}
