//! Guarantees 200 to 202: taking and restoring snapshots of files that programs write through a
//! mount.

use dfs_tests::cluster::Cluster;
use dfs_tests::mount::{DESCRIBE, Mounted};
use dfs_tests::needs;
use dfs_tests::s3::S3;
use std::sync::Arc;

/// Restoring one path from a snapshot keeps the hard links within that path.
///
/// A link to the same file outside the path keeps its newer content.
///
/// In the script, `is TEXT COMMAND` checks the output, and `soon COMMAND` retries until it
/// succeeds.
#[test]
fn restoring_a_part_finds_its_hard_links_and_changes_nothing_outside() {
    needs!();
    let script = r#"mkdir -p t/p t/q; echo old > t/q/first; ln t/q/first t/p/a; ln t/q/first t/p/b; ln t/q/first t/single
        $DFS snapshot create $PREFIX/t s; echo new > t/q/first
        $DFS snapshot restore $PREFIX/t s single --yes; $DFS snapshot restore $PREFIX/t s p --yes
        for name in single p/a p/b; do is old $DFS cat $PREFIX/t/$name; done; is new $DFS cat $PREFIX/t/q/first
        soon grep -q old t/p/a; soon test t/p/a -ef t/p/b
        mkdir t/gone; chmod 700 t/gone; $DFS snapshot create $PREFIX/t later; $DFS rm -r -y $PREFIX/t/gone; $DFS mv $PREFIX/t $PREFIX/moved
        $DFS undelete -r $PREFIX/moved/gone; is old $DFS cat $PREFIX/moved/.snapshots/s/p/a"#;
    Mounted::shared().run(script);
}

/// After `b` is renamed over `empty`, restoring a snapshot makes them separate files again.
#[test]
fn a_restored_file_does_not_stay_a_hard_link_of_the_one_that_had_replaced_it() {
    needs!();
    let script = r#"mkdir t; : > t/empty; echo old > t/b; ln t/b t/c; $DFS snapshot create $PREFIX/t s
        rm t/c; : > t/b; mv t/b t/empty; $DFS snapshot restore $PREFIX/t s --yes
        is '' $DFS cat $PREFIX/t/empty; is old $DFS cat $PREFIX/t/c; soon test t/b -ef t/c; soon test ! t/b -ef t/empty"#;
    Mounted::shared().run(script);
}

/// `ls`, `cat`, `get`, `sync` and `cp` work on paths below `.snapshots`.
///
/// The script also checks that snapshots are read-only, and that a held one cannot be deleted.
///
/// In the script, `is TEXT COMMAND` checks the output, and `fails TEXT COMMAND` expects an error.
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
        fails Read-only mkdir t/.snapshots/new; fails cross-device ln t/b outside; [[ $($DFS verify $PREFIX/t) == *'2 files in snapshots'* ]]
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

    let response =
        s3.put("/kept/a").header("x-amz-meta-colour", "red").body("old").send().succeeds();
    let etag = response.header("etag").map(str::to_owned);

    // Wait for the first scheduled snapshot, whose name starts with the year. Then change the
    // bucket, and restore that snapshot.
    mounted.run(
        r#"$DFS snapshot schedule kept --daily 2; has_one() { [[ $($DFS ls kept/.snapshots) == 2* ]]; }; (soon has_one) || soon has_one
        name=$($DFS ls kept/.snapshots); [[ $($DFS snapshot list kept/a) == *'schedule: 2 daily'* ]]
        echo new > a; echo more > b; $DFS snapshot restore kept ${name%/} --yes"#,
    );

    let restored_object = s3.get("/kept/a").send();
    assert_eq!(
        (
            restored_object.text().as_str(),
            restored_object.header("etag"),
            restored_object.header("x-amz-meta-colour")
        ),
        ("old", etag.as_deref(), Some("red"))
    );
    // The restore added a third version of `a`, and a delete marker for `b`.
    assert_eq!(s3.get("/kept?versions").send().values("Key"), ["a", "a", "a", "b", "b"]);
    s3.put("/kept/.snapshots/x").body("x").send().fails(403, "AccessDenied");
}

#[test]
fn a_schedule_keeps_the_tiers_that_a_command_does_not_name() {
    needs!();
    let script = r#"mkdir t; schedule() { $DFS snapshot schedule $PREFIX/t "$@" 2>&1 | grep -o '(.*)'; }
        is '(2 hourly, 12 monthly)' schedule --hourly 2 --monthly 12
        is '(3 hourly, 12 monthly)' schedule --hourly 3
        is '(12 monthly)' schedule --hourly 0
        is '(none)' schedule --off"#;
    Mounted::shared().run(script);
}

#[test]
fn a_refused_move_names_the_boundary_that_is_in_the_way() {
    needs!();
    let script = r#"mkdir -p t/d plain/d linked q g; echo a > linked/a; ln linked/a linked/b; echo f > plain/d/f
        $DFS snapshot create $PREFIX/t s; $DFS quota $PREFIX/q --files 99; $DFS grant $PREFIX/g --group everyone --allow list
        move() { $DFS mv $PREFIX/$1 $PREFIX/$2; }
        fails "into $PREFIX/t, which has snapshots: only files" move plain/d t/new/d
        fails "out of $PREFIX/t, which has snapshots: only files" move t/d q/d
        fails "which has snapshots: the file has several names" move linked/a t/a
        fails "into $PREFIX/q, which has a quota: the moved directory contains" move linked q/new/linked
        fails "into $PREFIX/g, which has grants: the file has several names" move linked/a g/a
        fails "snapshots are not copied" move plain/d t/e
        mv plain/d t/moved; is f cat t/moved/f"#;
    Mounted::new(Cluster::start(1, 1), &[]).run(script);
}

#[test]
fn du_in_a_snapshot_shows_what_it_showed_when_the_snapshot_was_taken() {
    needs!();
    let script = r#"mkdir -p t/d/e t/empty; head -c 9000 /dev/urandom > t/d/a; ln t/d/a t/link; echo b > t/d/e/b; truncate -s 9M t/holes
        totals() { $DFS du --depth 1 --json $PREFIX/$1 $PREFIX/$1/d/a | grep -o '"stored_bytes.*"directories": *[0-9]*'; du -s $1 | cut -f1; }
        before=$(totals t); $DFS snapshot create $PREFIX/t s; rm -r t/d; echo new > t/new
        is "$before" totals t/.snapshots/s; $DFS du $PREFIX/t/.snapshots"#;
    Mounted::shared().run(script);
}

/// A mount of one snapshot shows the original inode numbers and times, so `tar` skips old files.
#[test]
fn an_incremental_backup_of_the_next_snapshot_has_only_the_changed_file() {
    needs!("tar");
    let script = r#"mkdir -p t/d $LOCAL/m; echo a > t/d/same; echo b > t/d/changed; trap '$DFS umount $LOCAL/m || true' EXIT
        identities() { (cd $1; stat -c '%n %i %y %z' d d/*); }
        for name in first second; do
            echo $name >> t/d/changed; $DFS snapshot create $PREFIX/t $name
            $DFS mount -d $LOCAL/m --prefix $PREFIX/t/.snapshots/$name --log $LOCAL/m.log
            soon eval 'diff <(identities t) <(identities $LOCAL/m)'; fails Read-only touch $LOCAL/m/d/same
            tar -c -f $LOCAL/$name.tar -g $LOCAL/state --no-check-device -C $LOCAL/m .; $DFS umount $LOCAL/m
        done
        is ./d/changed eval 'tar -t -f $LOCAL/second.tar | grep -v /$'"#;
    Mounted::shared().run(script);
}

/// The commands `why` and `replication` also cover a file that exists only in a snapshot.
#[test]
fn why_and_replication_reach_what_snapshots_keep() {
    needs!();
    let script = r#"echo a > a; echo b > b; $DFS snapshot create $PREFIX s; rm a; $DFS purge -r $PREFIX --yes
        [[ $($DFS why $PREFIX/a) == *.snapshots/s/a* ]]; $DFS replication $PREFIX --copies 1
        for name in a b; do is 1 eval "$DFS stat --json $PREFIX/.snapshots/s/$name | grep -oP '\"replication\": *\K\d'"; done"#;
    Mounted::new(Cluster::start(1, 3), &[]).run(script);
}

/// A snapshot taken during `pgbench` restores to a consistent database.
///
/// PostgreSQL must recover every earlier transaction, with matching balances and valid checksums.
#[test]
#[ignore = "needs PostgreSQL and root; .ci/nightly runs it"]
fn postgresql_starts_from_the_restored_snapshot_of_a_running_database() {
    let script = r#"PATH=$(echo /usr/lib/postgresql/*/bin):$PATH; chmod 755 $LOCAL $LOCAL/..; install -d -o nobody $LOCAL/run; install -d -m 700 -o nobody db
        as() { setpriv --reuid nobody "$@"; }; export PGHOST=$LOCAL/run PGDATA=$ROOT/db PGDATABASE=postgres
        start() { as pg_ctl start -t 300 -l $PGHOST/log -o "-k $PGHOST -c listen_addresses=" || { cat $PGHOST/log; false; }; }
        trap 'as pg_ctl stop -m immediate || true' EXIT; as initdb --data-checksums --no-sync --wal-segsize 1; start; as pgbench -i -I dtgp
        as pgbench -c 2 -T 600 & count() { as psql -Atc 'select count(*) from pgbench_history'; }
        soon eval '(($(count) > 50))'; as psql -c checkpoint; before=$(count); $DFS snapshot create $PREFIX/db running; after=$(count)
        as psql -c 'drop table pgbench_accounts' -c checkpoint; as pg_ctl stop -t 300 -m fast; wait
        $DFS snapshot restore $PREFIX/db running --yes; soon rm db/postmaster.pid; start; ((before <= $(count) && $(count) <= after + 2))
        is t as psql -Atc 'select (select sum(abalance) from pgbench_accounts) = (select sum(delta) from pgbench_history)'
        as pg_ctl stop -t 300; as pg_checksums --check"#;
    Mounted::new(Cluster::start(1, 1), &["--allow-other"]).run(script);
}

/// With the Samba share from `docs/using/nfs-smb.md`, SMB clients see snapshots as "Previous
/// Versions".
#[test]
#[ignore = "needs Samba and root; .ci/nightly runs it"]
fn samba_shows_previous_versions_with_the_settings_of_the_manual() {
    let manual = include_str!("../../../docs/using/nfs-smb.md");
    let share = manual[manual.find("[dfs]").unwrap()..]
        .split("```")
        .next()
        .unwrap()
        .replace("/mnt/dfs", "$ROOT");

    let script = r#"mkdir -p home/alice; echo old > home/alice/thesis; $DFS snapshot schedule $PREFIX/home --daily 7
        has_one() { [[ $(ls home/.snapshots) == 2* ]]; }; (soon has_one) || soon has_one; echo new > home/alice/thesis
        token=@GMT-$(ls home/.snapshots | tr -- -_ .-); smb() { smbclient -s $LOCAL/smb.conf -N -p $PORT //127.0.0.1/dfs -c "$1"; }
        setsid smbd -F --no-process-group -s $LOCAL/smb.conf -p $PORT </dev/null >/dev/null & trap "kill -- -$!" EXIT; soon smb ls
        [[ $(smb 'allinfo home\alice\thesis') == *$token* ]]; smb "get $token\\home\\alice\\thesis $LOCAL/got"; is old cat $LOCAL/got"#;

    let directories = [
        "private dir",
        "lock directory",
        "state directory",
        "cache directory",
        "pid directory",
        "ncalrpc dir",
    ];
    let global: String =
        directories.iter().map(|setting| format!("{setting} = $LOCAL/samba\n")).collect();
    let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();

    Mounted::new(Cluster::start(1, 1), &["--allow-other"]).run(&format!(
        "PORT={port}; mkdir $LOCAL/samba; cat > $LOCAL/smb.conf <<END\n[global]\n{global}log file \
         = $LOCAL/samba/log\nmap to guest = bad user\nguest account = root\ninterfaces = \
         127.0.0.1\nbind interfaces only = yes\n{share}guest ok = yes\nEND\n{script}"
    ));
}

/// A snapshot restore works within a nearly full quota, and continues after one path fails.
///
/// The file `a` cannot be restored because a directory with a quota has taken its name.
/// A busy debug build can take more than 30 s to list the 509 levels of `long`.
///
/// In the script, `is TEXT COMMAND` checks the output, `fails TEXT COMMAND` expects an error, and
/// `soon COMMAND` retries until it succeeds.
#[test]
fn a_restore_makes_space_in_a_quota_and_goes_on_after_a_name_that_it_cannot_restore() {
    needs!();
    let script = r#"mkdir -p t/q; $DFS quota $PREFIX/t/q --bytes 100KiB; for name in {10..29}; do head -c 4500 /dev/urandom > t/q/a$name; done; cp -r t/q $LOCAL/q
        long=t/$(for n in {1..509}; do printf d/; done)f; $DFS put - $PREFIX/$long <<<deep; echo a > t/a; echo z > t/z; $DFS snapshot create $PREFIX/t s
        mkdir t/q/old; mv t/q/a* t/q/old; rm t/a t/z; mkdir t/a; $DFS quota $PREFIX/t/a --files 1; $DFS put - $PREFIX/$long --overwrite <<<other
        fails 'not restored: a: ' $DFS snapshot restore $PREFIX/t s --yes; is z $DFS cat $PREFIX/t/z; soon diff -r t/q $LOCAL/q
        fails 'a name' $DFS sync --timeout 5m dfs:$PREFIX/t/.snapshots/s $LOCAL/synced; is z cat $LOCAL/synced/z
        $DFS snapshot create $PREFIX/t later; fails 'earlier snapshot first' $DFS snapshot diff $PREFIX/t later s; $DFS du $PREFIX/t/.snapshots/s"#;
    Mounted::new(Cluster::start(1, 1), &[]).run(script);
}

#[test]
fn a_restore_names_the_directories_that_come_back_without_their_settings() {
    needs!();
    let script = r#"$DFS s3 bucket create bucket; $DFS put - bucket/o <<<o; $DFS put - team/f <<<f
        $DFS quota team --bytes 1MiB; $DFS grant team --group everyone --allow list; $DFS snapshot create dfs:/ s
        $DFS rm -r team --yes; $DFS rm bucket/o; $DFS s3 bucket remove bucket
        report=$($DFS snapshot restore dfs:/ s --yes 2>&1)
        grep -qE 'team was restored without its grants(,| and) quota' <<<"$report"
        grep -q 'bucket was restored without its .*bucket settings' <<<"$report""#;
    Mounted::new(Cluster::start(1, 1), &[]).run(script);
}
