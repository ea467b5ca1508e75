//! Guarantee 114: locks and lock files work across machines.
//!
//! A program that has lost a lock can no longer change files.

use dfs_tests::cluster::Cluster;
use dfs_tests::mount::{Mounted, wait_for_exit};
use dfs_tests::needs;

/// Runs a script in two mounts at once. `$ME` is 0 in the first mount, and 1 in the second.
fn run_in_both(first: &Mounted, second: &Mounted, script: &str) {
    let spawn = |mount: &Mounted, number: u8| {
        mount.shell(&format!("ME={number}; {script}")).spawn().unwrap()
    };
    let children = [spawn(first, 0), spawn(second, 1)];

    for child in children {
        wait_for_exit(child).succeeds();
    }
}

/// Two mounts each increment two counters 25 times: `a` under a lock file, and `b` under `flock`.
#[test]
pub fn a_counter_is_exact_under_a_lock_file_and_under_flock() {
    needs!("flock");
    let first = Mounted::shared();
    let second = first.mount_again(&[]);
    first.run("echo 0 | tee a >b");

    let script = r#"for _ in {1..25}; do
            until (set -C; : >lock) 2>/dev/null; do :; done; n=$(<a); echo $((n + 1)) >a; rm lock
            flock l sh -c 'n=$(cat b); echo $((n + 1)) >b'
        done"#;
    run_in_both(&first, &second, script);

    assert_eq!([first.stored("a"), first.stored("b")], [b"50\n"; 2]);
}

#[test]
fn the_next_holder_of_a_lock_file_sees_all_writes_whoever_releases_it() {
    needs!("python3");
    let first = Mounted::shared();
    first.run_python(&first.mount_again(&[]), "extended/mount/locks/unrelated_release.py");
}

#[test]
pub fn two_sqlite_writers_keep_every_row() {
    needs!("sqlite3");
    let first = Mounted::shared();
    let second = first.mount_again(&[]);
    first.run("sqlite3 db 'create table t(who, n, b); create index i on t(b)'");

    let script = r#"for n in {1..15}; do echo "insert into t values ($ME, $n, randomblob(2000));"; done |
        sqlite3 -bail -cmd '.timeout 300000' db"#;
    run_in_both(&first, &second, script);

    second.run(
        "is $'ok\\n30' sqlite3 db 'pragma integrity_check; select count(*) from (select distinct \
         who, n from t)'",
    );
}

#[test]
fn only_one_mount_at_a_time_uses_an_sqlite_database_in_wal_mode() {
    needs!("python3");
    let first = Mounted::new(Cluster::start(1, 1), &[]);
    first.run_python(&first.mount_again(&[]), "extended/mount/locks/wal.py");

    // SQLite has tried about a hundred times.
    first.run(
        r#"events() { "$DFS" events | grep -c 'db-shm.*WAL mode'; }; soon events; is 1 events"#,
    );
}

#[test]
fn sqlite_in_wal_mode_gets_an_error_after_its_session_has_ended() {
    needs!("python3", "flock");
    let first = Mounted::new(Cluster::start(1, 1), &[]);
    first.run_python(&first.mount_again(&[]), "extended/mount/locks/lost_wal.py");
}

#[test]
fn mapped_pages_reach_the_next_holder_if_a_file_only_looks_like_a_wal_index() {
    needs!("python3");
    let first = Mounted::new(Cluster::start(1, 1), &[]);
    first.run_python(&first.mount_again(&[]), "extended/mount/locks/wal_name.py");
}

/// Without a busy timeout, SQLite fails at the first conflict with the other mount's cached claim.
#[test]
pub fn two_mounts_count_in_one_sqlite_database() {
    needs!("sqlite3");
    let first = Mounted::shared();
    let second = first.mount_again(&[]);
    first.run("sqlite3 db 'create table t(n); insert into t values (0)'");

    let script = "for _ in {1..5}; do echo 'update t set n = n + 1;'; done | sqlite3 -bail db";
    first.run(script);
    second.run(script);
    run_in_both(&first, &second, &format!("{script} -cmd '.timeout 300000'"));

    first.run("is $'ok\\n20' sqlite3 db 'pragma integrity_check; select n from t'");
}

#[test]
pub fn two_mounts_commit_to_one_git_repository() {
    needs!("git");
    let first = Mounted::shared();
    let second = first.mount_again(&[]);
    first.run(
        "git init -q --template= -b main; git config user.name test; git config user.email \
         test@example.org",
    );

    // Retry each step, because git fails if the other process holds its lock file or has moved the
    // branch. Avoid `git commit`: it reads the index before locking it, so it can undo a concurrent
    // `git add` on any file system.
    let script = r#"retry() { for _ in {1..500}; do "$@" && return; sleep 0.0$RANDOM; done; false; }
        commit() { old=$(git rev-parse -q --verify HEAD) || old=; tree=$(git write-tree) &&
            git update-ref HEAD $(git commit-tree -m $1 ${old:+-p $old} $tree) "$old"; }
        for name in $ME-{1..3}; do echo $name >$name; retry git add $name; retry commit $name; done"#;
    run_in_both(&first, &second, script);

    second.run(
        "git fsck --full --strict; is '' git status --short; is 6 eval 'git ls-tree HEAD | wc -l'",
    );
}

/// In the script, `is TEXT COMMAND` checks the output, `fails TEXT COMMAND` expects an error, `soon
/// COMMAND` retries until it succeeds, and `$OTHER` is a second mount.
#[test]
fn a_mount_that_is_paused_or_killed_loses_its_locks() {
    needs!("flock");
    let first = Mounted::new(Cluster::start(1, 1), &[]);
    let second = first.mount_again(&[]);
    let process = first.process.id();

    // The first mount loses a lock in three ways: it is paused beyond its lease, an operator ends
    // its session, and it is killed.
    let script = format!(
        r#""$DFS" settings set session_lease_ms=5s; echo old | tee data journal; mkfifo $LOCAL/go
        trap 'kill -CONT {process}' EXIT
        (exec 9>l; flock 9; : >$LOCAL/locked; read -r _ <$LOCAL/go
            fails Input/output rm journal; fails Input/output mv data journal; fails Input/output bash -c 'echo late >>data'
            exec 9>&-; soon rm journal) &
        holder=$!; soon test -e $LOCAL/locked; cd $OTHER; kill -STOP {process}
        flock l sh -c 'echo new >data'; kill -CONT {process}
        flock $ROOT/l tee $ROOT/other <<<other; echo >$LOCAL/go; wait $holder
        is $'new\nother' cat data other; soon eval '"$DFS" events | grep "session 1 .* expired"'
        exec 8>$ROOT/l; flock 8; id=$("$DFS" locks | awk '/exclusive/ {{ print $1 }}'); "$DFS" locks --end $id --yes
        flock -n l true 8>&-; fails Input/output touch $ROOT/late; exec 8>&-
        exec 8>$ROOT/l; flock 8; kill -KILL {process}; trap - EXIT; flock l true 8>&-"#
    );
    first.run_with(&second, &script);
}

/// A mount whose lease expired gets its locks back, if no other client used the files meanwhile.
///
/// In the script, `is TEXT COMMAND` checks the output, `fails TEXT COMMAND` expects an error, `soon
/// COMMAND` retries until it succeeds, and `$OTHER` is a second mount.
#[test]
fn locks_return_after_their_lease_if_nobody_has_used_the_files() {
    needs!("flock");
    let first = Mounted::new(Cluster::start(1, 1), &[]);
    let second = first.mount_again(&[]);
    let process = first.process.id();

    // The lease expires twice. The lock returns the first time, but not after an operator has ended
    // the session.
    let script = format!(
        r#""$DFS" settings set session_lease_ms=5s; trap 'kill -CONT {process}' EXIT; cd $LOCAL
        expire() {{ kill -STOP {process}; soon eval '[[ $("$DFS" locks) != *exclusive* ]]'; }}
        mkfifo go
        (exec 8>$ROOT/disk; flock 8; printf one >&8; : >locked; read -r _ <go; printf two >&8; sync $ROOT/disk; : >stored
            read -r _ <go; fails Input/output bash -c 'echo three >&8 && sync $ROOT/disk') &
        holder=$!; soon test -e locked; expire; kill -CONT {process}; echo >go; soon test -e stored
        is onetwo cat $OTHER/disk; fails '' flock -n $OTHER/disk true; [[ $("$DFS" events) == *'got its locks back'* ]]
        expire; fails 'longer be reclaimed' "$DFS" locks --end 1 --yes; kill -CONT {process}; echo >go; wait $holder
        is onetwo cat $OTHER/disk"#
    );
    first.run_with(&second, &script);
}

/// A program that lost its lock cannot write, even if it unlocks or locks again right away.
///
/// It does so before the mount has learned that its session ended.
#[test]
fn a_lock_is_lost_also_if_its_program_locks_again_or_unlocks_before_the_mount_knows() {
    needs!("python3");
    let script = r#"echo old >f; python3 "$TESTS/extended/mount/locks/lost_lock.py"; is old cat f"#;
    Mounted::new(Cluster::start(1, 1), &[]).run(script);
}

/// An open file stays readable after another mount deletes it. `locks` lists it until it is closed.
#[test]
fn an_unlinked_file_is_held_while_it_is_open() {
    needs!();
    let mount = Mounted::shared();
    let script = r#"echo kept >f; exec 9<f; rm $OTHER/f
        is_held() { [[ $("$DFS" locks) == *" $PREFIX/f (deleted)"* ]]; }
        is_free() { ! is_held; }
        (soon is_held) || soon is_held
        is kept cat <&9; exec 9<&-; soon is_free"#;
    mount.run_with(&mount.mount_again(&[]), script);
}
