//! Guarantees 102 and 103: renames, exchanges and late links, within a mount and between mounts.

use dfs_tests::cluster::Cluster;
use dfs_tests::mount::Mounted;
use dfs_tests::needs;
use rustix::fs::{
    AtFlags, CWD, Mode, OFlags, RenameFlags, XattrFlags, fsetxattr, getxattr, linkat, renameat_with,
};
use rustix::io::Errno;
use std::fs::{self, File};
use std::io::Write;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;

/// A listing in one mount leaves no stale entry cached when another mount then replaces the file.
#[test]
fn stat_and_open_agree_about_a_file_that_was_replaced_after_a_listing() {
    needs!();
    let first = Mounted::shared();
    let second = first.mount_again(&[]);

    first.run_with(
        &second,
        r#"mkdir d; echo 0 >d/v
        for round in 1 2 3; do
            echo $round >new; ls -l $OTHER/d; mv new d/v; cp $OTHER/d/v $LOCAL; is $round cat $LOCAL/v
        done
        # The shell lists and asks in one thread. In this test's process, a fork could delay the `closedir`.
        : >new; mv new d/v; echo closed >new; number=$(stat -c %i new); : $OTHER/d/*; mv new d/v
        is $number stat -c %i $OTHER/d/v; is closed cat $OTHER/d/v"#,
    );

    // Replace the file again, while the second mount still has the directory open.
    fs::write(first.path("new"), "open").unwrap();
    let mut listing = fs::read_dir(second.path("d")).unwrap();
    assert_eq!(listing.by_ref().count(), 1);
    fs::rename(first.path("new"), first.path("d/v")).unwrap();
    assert_eq!(fs::read_to_string(second.path("d/v")).unwrap(), "open");
}

/// Without a lease, as in a busy directory, a recent listing must not answer lookups.
#[test]
fn a_thread_that_walks_a_directory_sees_the_changes_of_another_mount() {
    needs!();
    let first = Mounted::shared();
    let second = first.mount_again(&["--no-leases"]);
    first.run("touch removed rewritten taken");

    let mut listing = fs::read_dir(&second.root).unwrap();
    assert_eq!(listing.by_ref().count(), 3);
    first.run("rm removed taken; echo data >rewritten");

    assert!(!second.path("removed").exists());
    assert_eq!(fs::metadata(second.path("rewritten")).unwrap().len(), 5);
    File::create_new(second.path("taken")).unwrap();
}

/// Two workers claim each job at the same time. The loser's lookups can straddle the other rename.
#[test]
fn only_one_of_two_mounts_makes_the_same_rename() {
    needs!("python3");
    for options in [&[][..], &["--no-leases"], &["--write-back"]] {
        let first = Mounted::new(Cluster::shared(), options);
        first.run_python(&first.mount_again(options), "extended/mount/renames/same_rename.py");
    }
}

/// The mount restarts such calls as it does a rename, which must go unnoticed.
#[test]
fn a_program_follows_the_renames_of_another_mount_without_errors() {
    needs!("python3");
    for options in [&[][..], &["--no-leases"]] {
        let first = Mounted::new(Cluster::shared(), options);
        first.run_python(&first.mount_again(&[]), "extended/mount/renames/follow_renames.py");
    }
}

#[test]
fn files_and_directories_are_exchanged() {
    needs!();
    let first = Mounted::shared();
    let second = first.mount_again(&[]);
    let exchange = |mount: &Mounted, a, b| {
        renameat_with(CWD, mount.path(a), CWD, mount.path(b), RenameFlags::EXCHANGE)
    };
    first.run(
        "mkdir -p a/d b; echo below >a/d/g; echo file >b/f; stat -c %i b/f a/d >$LOCAL/numbers",
    );

    // Swap a directory with a file. Both mounts must see the swapped contents and inode numbers,
    // and the parents' new link counts.
    assert_eq!(exchange(&first, "a/d", "b/f"), Ok(()));
    first.run_with(
        &second,
        r#"for root in . $OTHER; do
            is $'file\nbelow' cat $root/{a/d,b/f/g}; is "$(<$LOCAL/numbers)" stat -c %i $root/{a/d,b/f}
            is $'2\n3' stat -c %h $root/{a,b}
        done"#,
    );

    // An exchange fails with a descendant, or with a missing name.
    assert_eq!(
        [exchange(&first, "b", "b/f/g"), exchange(&first, "a", "c")],
        [Err(Errno::INVAL), Err(Errno::NOENT)]
    );

    // An exchange first writes back a new file that is still open.
    let writer = first.writer("new", b"not stored yet");
    assert_eq!(exchange(&first, "new", "a/d"), Ok(()));
    assert_eq!([first.stored("a/d"), first.stored("new")], [&b"not stored yet"[..], b"file\n"]);
    dfs_tests::mount::wait_for_exit(writer).succeeds();
}

/// Linking an `O_TMPFILE` file publishes its full content, even after an earlier link has failed.
#[test]
fn a_temporary_file_gets_its_name_whole_and_survives_a_refused_link() {
    needs!();
    let first = Mounted::shared();
    first.run("mkdir d; touch d/taken; $DFS replication -n $PREFIX/d --copies 2");

    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
    for name in ["d/plain", "d/labelled"] {
        let mut file = File::from(rustix::fs::open(first.path("d"), flags, Mode::RUSR).unwrap());
        let descriptor_path = format!("/proc/self/fd/{}", file.as_raw_fd());
        let inode_number = file.metadata().unwrap().ino();
        let link =
            |name| linkat(CWD, &descriptor_path, CWD, first.path(name), AtFlags::SYMLINK_FOLLOW);
        file.write_all(b"content").unwrap();
        if name == "d/labelled" {
            fsetxattr(&file, "user.a", b"1", XattrFlags::empty()).unwrap();
        }

        // The file has no links yet. Linking it to an existing name fails, and to a free name
        // succeeds.
        assert_eq!(
            (file.metadata().unwrap().nlink(), link("d/taken"), link(name)),
            (0, Err(Errno::EXIST), Ok(()))
        );
        assert_eq!(first.stored(name), b"content");
        assert_eq!(
            first.cluster.json(&["stat", "--name", &format!("{}/{name}", first.prefix)])["replication"],
            2
        );

        // The descriptor stays writable. Another mount sees the same inode, with one link, mode 400
        // and 16 bytes.
        file.write_all(b" and more").and_then(|()| file.sync_all()).unwrap();
        first
            .mount_again(&[])
            .run(&format!("is '{inode_number} 1 400 16' stat -c '%i %h %a %s' {name}"));
    }

    first.run("is $'labelled\\nplain\\ntaken' ls d");
    assert_eq!(getxattr(first.path("d/labelled"), "user.a", &mut [0_u8; 1]), Ok(1));
}
