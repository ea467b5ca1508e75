//! Guarantee 111: files and directories keep their identity, in every mount and under every name.

use dfs_tests::cluster::Cluster;
use dfs_tests::mount::{Mounted, lacks_root, wait_for_exit};
use dfs_tests::needs;
use std::os::unix::net::{UnixListener, UnixStream};

/// A working directory or an open file follows its inode, not its name.
///
/// The script makes its renames through a second mount, `$OTHER`.
///
/// In the script, `is TEXT COMMAND` checks the output, and `soon COMMAND` retries until it
/// succeeds.
#[test]
fn programs_keep_their_directories_and_files_when_another_machine_moves_them() {
    needs!();
    let first = Mounted::shared();
    let second = first.mount_again(&[]);
    first.run_with(
        &second,
        r#"mkdir cur new; echo old >cur/old; echo precious >new/precious
        cd cur; mv $OTHER/cur $OTHER/trash; mv $OTHER/new $OTHER/cur
        soon test -e $ROOT/cur/precious; rm -rf ./*; echo late >late
        is precious cat $OTHER/cur/*; is late ls $OTHER/trash

        cd $ROOT; echo first >log; exec 3>>log 4<log
        (cd $OTHER; umask 077; echo secret >secret; mv secret log); echo second >&3; exec 3>&-
        is $'first\nsecond' cat <&4; is secret cat log; is secret cat $OTHER/log; is 600 stat -c %a log"#,
    );
}

#[test]
fn a_directory_that_another_machine_has_removed_does_not_come_back() {
    needs!();
    let first = Mounted::shared();
    let second = first.mount_again(&[]);
    first.run("mkdir d");
    let writer = first.writer("d/open", b"content");

    // The second mount removes `d` while it is the script's working directory. Creating entries in
    // it must fail.
    first.run_with(
        &second,
        r#"cd d; rm -r $OTHER/d
        is_gone() { ! "$@" 2>$LOCAL/error && grep -E 'No such file|Stale file' $LOCAL/error; }
        is_gone mkdir below; is_gone dd if=/dev/zero of=new count=1"#,
    );

    // The writer may succeed: if its file reached the cluster before the removal, the file is in
    // the trash and still writable.
    let result = wait_for_exit(writer);
    assert!(
        result.code == 0
            || ["No such file", "Stale file"].iter().any(|message| result.stderr.contains(message)),
        "{result:?}"
    );
    assert_eq!(first.cluster.names(&format!("{}/", first.prefix)), [format!("{}/", first.prefix)]);
}

/// Inode numbers are the same in all mounts, and survive renames.
///
/// An edit advances the ctime even if the mtime is restored. A new entry advances its directory's
/// mtime.
///
/// In the script, `is TEXT COMMAND` checks the output, `soon COMMAND` retries until it succeeds,
/// and `$OTHER` is a second mount.
#[test]
fn inode_numbers_stay_and_times_show_changes() {
    needs!();
    let first = Mounted::shared();
    first.cluster.put(&format!("{}/implicit/uploaded", first.prefix), b"uploaded");
    let writer = first.writer("open", b"not stored yet");
    first.run("mkdir a b; echo old >a/f; ln -s a/f link; stat -c '%i %n' * */* >$LOCAL/numbers");
    wait_for_exit(writer).succeeds();
    first.run_with(
        &first.mount_again(&[]),
        r#"(cd $OTHER; is "$(<$LOCAL/numbers)" stat -c '%i %n' * */*)
        numbers=$(stat -c %i a a/f); mv $OTHER/a $OTHER/c; is "$numbers" stat -c %i c c/f

        rises() { [[ $(stat -c $1 $2) > $3 ]]; }
        same=$(stat -c '%i %s %.9Y' c/f); changed=$(stat -c %.9Z c/f); touch -r c/f $LOCAL/time
        echo new >c/f; touch -r $LOCAL/time c/f
        rises %.9Z c/f $changed; soon rises %.9Z $OTHER/c/f $changed
        for f in c/f $OTHER/c/f; do is "$same" stat -c '%i %s %.9Y' $f; done

        modified=$(stat -c %.9Y b $OTHER/b | sort | tail -n 1); touch b/new
        rises %.9Y b $modified; soon rises %.9Y $OTHER/b $modified"#,
    );
}

/// Undeleting a file also restores its deleted directory, with the original mode 700.
#[test]
fn a_restored_directory_can_be_used_and_keeps_protecting_its_files() {
    needs!();
    let first = Mounted::shared();
    first.run(
        r#"mkdir -m 700 private; echo secret >private/f; exec 3<private; rm -r private
        $DFS undelete -n $PREFIX/private/f
        is secret cat private/f; is 700 stat -c %a private; touch private/new"#,
    );
}

/// Uploads and unprivileged writes clear set-user-ID.
///
/// A write uses the file's current mode, even if another mount changed it after the `open`.
#[test]
fn a_write_clears_the_set_id_bits_that_the_file_has_now() {
    needs!();
    let first = Mounted::shared();
    first.run_with(
        &first.mount_again(&[]),
        r#"echo x >$LOCAL/program; chmod 4755 $LOCAL/program; $DFS upload -q -f $LOCAL/program -n $PREFIX/uploaded
        is 755 stat -c %a uploaded; chmod u+s uploaded; is 4755 stat -c %a $OTHER/uploaded
        $DFS upload -q -f $LOCAL/program -n $PREFIX/uploaded --overwrite; is 755 stat -c %a uploaded

        unprivileged() { if [[ $UID = 0 ]]; then setpriv --bounding-set -fsetid "$@"; else "$@"; fi; }
        if unprivileged true; then
            for modes in '4777 600 600' '666 4755 755'; do
                read opened changed expected <<<$modes; echo x >f; chmod $opened f; exec 3>>f
                chmod $changed $OTHER/f; unprivileged bash -c 'echo more >&3'; exec 3>&-
                is $expected stat -c %a $OTHER/f; rm f
            done
        fi"#,
    );
}

/// Hard links share their inode number and content in all mounts.
///
/// `upload --overwrite` gives one name a new inode, with the old mode and owner.
///
/// In the script, `is TEXT COMMAND` checks the output, `fails TEXT COMMAND` expects an error, `soon
/// COMMAND` retries until it succeeds, and `$OTHER` is a second mount.
#[test]
fn hard_links_are_names_of_one_inode() {
    needs!();
    let first = Mounted::shared();
    first.run_with(
        &first.mount_again(&[]),
        r#"mkdir d; echo one >d/f; chmod 600 d/f; ln d/f d/g; cp -al d e; number=$(stat -c %i d/f)
        for name in {.,$OTHER}/{d,e}/{f,g}; do is "$number 4" stat -c '%i %h' $name; done
        fails exists ln d/f e/g; echo two >>$OTHER/e/g; is $'one\ntwo' cat d/f

        [[ $UID != 0 ]] || chown 12:34 d/f; kept=$(stat -c '%a %u:%g' d/f)
        echo new | $DFS upload -q -f - -n $PREFIX/d/f --overwrite
        is new cat d/f; is "1 $kept" stat -c '%h %a %u:%g' d/f

        $DFS delete -r $PREFIX/e/ --yes; is $'one\ntwo' cat d/g; soon eval '[[ $(stat -c "%i %h" d/g) = "$number 1" ]]'"#,
    );
}

/// A second mount sees the same pipes, sockets, devices, and set-ID and sticky bits.
///
/// In the script, `is TEXT COMMAND` checks the output, `fails TEXT COMMAND` expects an error, and
/// `$OTHER` is a second mount.
#[test]
fn special_files_and_mode_bits_are_stored() {
    needs!();
    let first = Mounted::shared();
    let _listener = UnixListener::bind(first.path("socket")).unwrap();
    UnixStream::connect(first.path("socket")).unwrap();
    first.run_with(
        &first.mount_again(&[]),
        r#"mkfifo -m 640 pipe; echo through >pipe & is through cat pipe
        is $'fifo\nsocket' stat -c %F $OTHER/{pipe,socket}; is 640 stat -c %a $OTHER/pipe
        is 2 grep -c -E " ($ROOT|$OTHER) .*nosuid,nodev" /proc/self/mounts
        if mknod $LOCAL/null c 1 3; then
            mknod null c 1 3; mknod disk b 8 1; fails denied cat null
            is $'character special file 1 3\nblock special file 8 1' stat -c '%F %t %T' $OTHER/{null,disk}
        fi

        umask 022; echo x >program; mkdir sticky team; [[ $UID != 0 ]] || chgrp 34 team
        chmod 6755 program; chmod 1777 sticky; chmod 2775 team; mkdir team/below; touch team/file
        is $'6755\n1777\n2775\n2755\n644' stat -c %a $OTHER/{program,sticky,team{,/below,/file}}
        for name in below file; do is $(stat -c %g team) stat -c %g $OTHER/team/$name; done
        $DFS download -q -n $PREFIX/program -o $LOCAL/program; is 755 stat -c %a $LOCAL/program
        chown $UID program; is 755 stat -c %a program"#,
    );
}

#[test]
fn an_edit_clears_set_group_id_if_only_a_named_user_may_execute() {
    needs!("setfacl");
    if lacks_root() {
        return;
    }

    Mounted::shared().run(
        "echo x >program; chmod 2740 program; setfacl -m u:1001:rx program
        is 2750 stat -c %a program
        echo y | $DFS append -q - $PREFIX/program
        cleared() { test $(stat -c %a program) = 750; }; soon cleared",
    );
}

/// `undelete -r` restores the files of the last `rm -rf`, but not files deleted before it.
///
/// The script first commits by deleting a journal, as SQLite does. If that journal came back, the
/// database would roll the commit back.
#[test]
fn undelete_undoes_only_the_last_removal() {
    needs!();
    let mount = Mounted::shared();
    mount.run(
        r#"mkdir -m 750 p; mkdir -m 700 p/empty p/below; echo old >p/app.db; ln p/app.db p/below/link
        cp p/app.db p/app.db-journal; echo new >p/app.db; rm p/app.db-journal
        tree() { stat -c '%n %i %a %F' p p/* p/*/*; }; before=$(tree)
        rm -rf p; $DFS undelete -r $PREFIX/p/; is "$before" tree; is new cat p/app.db"#,
    );
}

/// After the metadata is restored from a backup, a mount does not serve newer data from its cache.
///
/// The file `log` grows to its old size again with different bytes, so the size reveals nothing.
#[test]
fn a_mount_never_serves_bytes_that_a_recovery_has_lost() {
    needs!();
    Mounted::new(Cluster::start(1, 1), &[]).run(
        r#"add() { echo $1 | $DFS append -q -f - -n $PREFIX/log; }; node=$DFS_CLUSTER/nodes/metadata-1
        add first; $DFS meta backup $LOCAL/backup; add lost; is $'first\nlost' cat log
        echo lost >created; lost=$(stat -c %i created)
        $DFS cluster kill metadata-1 --dir $DFS_CLUSTER; rm -r $node/data
        $DFS meta recover --config $node/node.toml --from $LOCAL/backup --allow-older; $DFS cluster restart metadata-1 --dir $DFS_CLUSTER
        add kept; is $'first\nkept' cat log; fails 'No such file' cat created
        cp log copy; is $'first\nkept' $DFS download -q -n $PREFIX/copy -o -; (($(stat -c %i copy) != lost))"#,
    );
}
