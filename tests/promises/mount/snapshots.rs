//! Snapshots of what programs write through a mount, and their way back.

use super::Mounted;
use crate::cluster::Cluster;
use crate::s3::S3;
use std::sync::Arc;

/// Prints all that a restore must bring back.
const DESCRIBE: &str = r#"describe() { (cd "$1"; find . -printf '%p %y %m %U:%G %n %l %T@\n' | sort; find . -type f -exec sha256sum {} + | sort; getfacl -nRP . | sort); }
"#;

#[test]
fn one_command_undoes_all_that_a_stolen_key_has_done() {
    needs!("setfacl", "getfacl");
    let mounted = Mounted::new(Cluster::start(1, 1), &[]);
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

#[test]
fn restoring_a_part_finds_its_hard_links_and_changes_nothing_outside() {
    needs!();
    let script = r#"mkdir -p t/p t/q; echo old > t/q/first; ln t/q/first t/p/a; ln t/q/first t/p/b; ln t/q/first t/single
        $DFS snapshot create $PREFIX/t s; echo new > t/q/first
        $DFS snapshot restore $PREFIX/t s single --yes; $DFS snapshot restore $PREFIX/t s p --yes
        for name in single p/a p/b; do is old $DFS cat $PREFIX/t/$name; done; is new $DFS cat $PREFIX/t/q/first
        soon grep -q old t/p/a; soon test t/p/a -ef t/p/b
        mkdir t/gone; chmod 700 t/gone; $DFS snapshot create $PREFIX/t later; $DFS rm -r -y $PREFIX/t/gone; $DFS mv $PREFIX/t $PREFIX/moved
        $DFS undelete -r $PREFIX/t/gone; is old $DFS cat $PREFIX/moved/.snapshots/s/p/a"#;
    Mounted::shared().run(script);
}

#[test]
fn commands_that_read_files_read_snapshots() {
    needs!("setfacl", "getfacl");
    let script = r#"mkdir -p t/d; echo old > t/d/a; ln t/d/a t/b; head -c 5000000 /dev/urandom > t/big; printf edit | dd of=t/big seek=9 bs=1 conv=notrunc
        cp -a t $LOCAL/t; describe t > $LOCAL/before; $DFS snapshot create $PREFIX/t s; echo new | tee t/d/a t/big; S=$PREFIX/t/.snapshots
        is s/ $DFS ls $S; is $'b\nbig\nd/' $DFS ls $S/s; is old $DFS cat $S/s/d/a; $DFS stat $S/s/big; [[ $($DFS ls -a $PREFIX/t 2>&1) != *.snapshots* ]]
        $DFS get -r $S/s $LOCAL/got; $DFS sync dfs:$S/s $LOCAL/synced; diff -r $LOCAL/t $LOCAL/got; diff -r $LOCAL/t $LOCAL/synced
        $DFS cp -r $S/s $PREFIX/copied; $DFS sync dfs:$S/s dfs:$PREFIX/synced; diff -r $LOCAL/t copied; diff -r $LOCAL/t synced
        $DFS snapshot restore $PREFIX/t s --to $PREFIX/beside; describe beside | diff $LOCAL/before -; is new cat t/d/a
        fails 'no snapshot with this name' $DFS snapshot restore $PREFIX/t none --yes; fails 'already has' $DFS snapshot create $PREFIX/t s
        fails Read-only mkdir t/.snapshots; fails cross-device ln t/b outside; [[ $($DFS verify $PREFIX/t) == *'2 files in snapshots'* ]]
        ln copied/b linked; fails $PREFIX/copied/b $DFS snapshot create $PREFIX/copied s
        $DFS snapshot hold $PREFIX/t s; fails held $DFS snapshot delete $PREFIX/t s; $DFS snapshot release $PREFIX/t s
        rm -r t/*; fails busy rmdir t; $DFS snapshot delete $PREFIX/t s; rmdir t"#;
    Mounted::shared().run(&format!("{DESCRIBE}{script}"));
}

#[test]
fn a_schedule_takes_its_first_snapshot_soon_and_a_versioned_bucket_gets_new_versions() {
    needs!();
    let s3 = S3::start(1, 1, 1);
    let mounted = Mounted::start(Arc::clone(&s3.cluster), s3.bucket("kept"), &[]);
    s3.put("/kept?versioning")
        .body("<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")
        .send()
        .succeeds();
    let etag = s3
        .put("/kept/a")
        .header("x-amz-meta-colour", "red")
        .body("old")
        .send()
        .succeeds()
        .header("etag")
        .map(str::to_owned);
    mounted.run(
        r#"$DFS snapshot schedule kept --daily 2; has_one() { [[ $($DFS ls kept/.snapshots) == 2* ]]; }; (soon has_one) || soon has_one
        name=$($DFS ls kept/.snapshots); [[ $($DFS snapshot list kept/a) == *'schedule: 2 daily'* ]]
        echo new > a; echo more > b; $DFS snapshot restore kept ${name%/} --yes"#,
    );
    let restored = s3.get("/kept/a").send();
    assert_eq!(
        (restored.text().as_str(), restored.header("etag"), restored.header("x-amz-meta-colour")),
        ("old", etag.as_deref(), Some("red"))
    );
    assert_eq!(s3.get("/kept?versions").send().values("Key"), ["a", "a", "a", "b", "b"]);
    s3.put("/kept/.snapshots/x").body("x").send().fails(403, "AccessDenied");
}
