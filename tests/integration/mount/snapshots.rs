//! Tests guarantees 200 to 202: taking and restoring snapshots of files that programs write through
//! a mount.

use dfs_tests::cluster::Cluster;
use dfs_tests::mount::{DESCRIBE, Mounted};
use dfs_tests::needs;
use std::sync::Arc;

/// In the script, `is TEXT COMMAND` checks the output, `fails TEXT COMMAND` expects an error, and
/// `soon COMMAND` retries until it succeeds.
#[test]
fn one_command_undoes_all_that_a_stolen_key_has_done() {
    needs!("setfacl", "getfacl");
    let mounted = Mounted::new(Cluster::start(1, 1), &[]);

    // Build a tree and take a snapshot. Mallory then damages the tree, but cannot touch the
    // snapshot. The administrator restores the snapshot, and undoes that restore for one file.
    let script = r#"$DFS users add mallory --no-home --output $LOCAL/m.toml; $DFS grant $PREFIX --user mallory --allow all
        $DFS put - $PREFIX/piped <<<x; soon test -e piped; mkdir -p d/e moved/in kept empty; head -c 5000000 /dev/urandom > big; printf edit | dd of=big seek=9 bs=1 conv=notrunc
        for name in a d/b d/e/c moved/in/f kept/k pair; do echo $name > $name; done; ln pair d/link; ln -s a soft; truncate -s 9M holes
        chmod 600 a; setfacl -m u:77:r,d:u:77:rx d; describe . > $LOCAL/before; $DFS snapshot create $PREFIX good
        mkdir $LOCAL/m; $DFS mount -d --shared $LOCAL/m --cluster $LOCAL/m.toml --prefix $PREFIX --log $LOCAL/m.log; trap '$DFS umount $LOCAL/m' EXIT
        (cd $LOCAL/m; dd if=/dev/zero of=big bs=1M count=3 conv=notrunc; echo ransom | tee a pair note; chmod 777 a piped; rm -r d soft holes; rmdir empty
            mv moved other; echo x > other/in/new; mkdir d soft; echo y > soft/y; echo z > empty; setfacl -m u:66:rwx kept)
        export DFS_CLUSTER=$LOCAL/m.toml; $DFS purge -r $PREFIX --yes; fails snapshotters $DFS snapshot delete $PREFIX good
        fails read-only $DFS rm $PREFIX/.snapshots/good/a; fails read-only $DFS put - $PREFIX/.snapshots/good/new <<<x
        is d/b $DFS cat $PREFIX/.snapshots/good/d/b; export DFS_CLUSTER=$ADMIN
        changes=$($DFS snapshot diff $PREFIX good); for line in $'M\tbig' $'-\td/e/c' $'+\tnote' $'R\tmoved/ -> other/'; do grep -Fqx -- "$line" <<<$changes; done
        is "$changes" $DFS snapshot restore $PREFIX good --dry-run; fails --yes $DFS snapshot restore $PREFIX good
        undo=$($DFS snapshot restore $PREFIX good --yes 2>&1 | grep -o 'before-restore.*'); soon eval 'describe . | diff $LOCAL/before -'
        $DFS snapshot restore $PREFIX good --yes; [[ $($DFS snapshot diff $PREFIX good) != *$'M\t./'* ]]; soon eval 'describe . | diff $LOCAL/before -'
        $DFS snapshot restore $PREFIX $undo note --yes; soon test -e note; is a cat a; $DFS verify --all"#;
    mounted.run(&format!("{DESCRIBE}ADMIN=$DFS_CLUSTER\n{script}"));
}

/// Users can read and copy old files from the hidden, read-only directory `.snapshots`.
///
/// In the script, `is TEXT COMMAND` checks the output, `fails TEXT COMMAND` expects an error, and
/// `soon COMMAND` retries until it succeeds.
#[test]
fn users_help_themselves_from_the_snapshots_in_a_mount() {
    needs!("setfacl", "getfacl", "sqlite3", "flock");

    // Read two snapshots, try to change one, copy files out of it, and delete it while it is in
    // use.
    let script = r#"mkdir -p t/d t/empty; echo old > t/d/a; ln t/d/a t/b; ln -s d/a t/soft; setfacl -m u:77:r t/b; $DFS put - $PREFIX/t/implied/f <<<x
        head -c 5000000 /dev/urandom > t/big; sqlite3 t/db 'create table t(a); insert into t values (7)'; soon test -e t/implied/f; describe t > $LOCAL/before
        test ! -e t/.snapshots; $DFS snapshot create $PREFIX/t s; echo new > t/d/a; dd if=/dev/zero of=t/big bs=1M count=1 conv=notrunc; rm t/soft t/db
        $DFS snapshot create $PREFIX/t later; S=t/.snapshots; is $'later\ns' ls $S; [[ $(ls -a t) != *.snapshots* ]]; soon eval 'test $(stat -c %h $S) = 4'
        describe $S/s | diff $LOCAL/before -; is $'old\nnew' cat $S/{s,later}/b; test $S/s/b -ef $S/s/d/a
        is 3 eval 'stat -c %i t/b $S/*/b | sort -u | wc -l'; is 7 sqlite3 -readonly $S/s/db 'select * from t'; flock -s $S/s/b df $S/s
        (cd $S/s/d; is $ROOT/$S/s/d env pwd -P; is "$(stat -c %i .. ../.. ../../..)" eval 'for up in . .. ../..; do ls -fi $up | awk '"'"'$2 == ".." { print $1 }'"'"'; done')
        for change in "tee $S/s/b" "touch $S/s/b" "touch $S/new" "rm $S/s/b" "mkdir $S/s/x" "rmdir $S/s/empty" "rmdir $S" "mv $S/s/b $S/s/c" "mv t/b $S/s/c" \
            "mv $S t/x" "chmod 777 $S/s/d" "setfacl -m u:1:r $S/s/b" "ln -s a $S/s/x" "truncate -s 0 $S/s/big" "flock -x $S/s/b true"; do fails Read-only $change </dev/null; done
        fails cross-device ln $S/s/b t/linked
        cp -a $S/s copied; describe copied | diff $LOCAL/before -; cp $S/s/big t/big; cmp t/big copied/big
        exec 3< $S/s/db; cd $S/s/d; $DFS snapshot delete $PREFIX/t s; $DFS snapshot create $PREFIX/t s; soon eval '! ls 2>/dev/null'; soon eval '! cat a'; fails Stale cat a; cd $ROOT
        soon grep -q new $S/s/b; soon eval '! stat -L /dev/fd/3'; exec 3<&-"#;

    let mounted = Mounted::shared();
    mounted.run(&format!("{DESCRIBE}{script}"));

    // A snapshot can also be mounted on its own.
    let snapshot_mount = Mounted::start(
        Arc::clone(&mounted.cluster),
        format!("{}/t/.snapshots/later", mounted.prefix),
        &[],
    );
    snapshot_mount.run("is new cat d/a; df .; fails Read-only touch x");
}
