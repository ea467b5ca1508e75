//! Tests that a bucket catches no files by its name, and shows none through a shared mount.

use dfs_tests::cluster::{CommandResult, add_user, wait_until};
use dfs_tests::mount::{Mounted, lacks_root};
use dfs_tests::needs;
use dfs_tests::s3::S3;
use std::fs;
use std::sync::Arc;

/// The exit code of a command that lacks permission.
const DENIED: i32 = 11;

/// Runs a command line as the administrator. Its arguments must not contain spaces.
fn run(s3: &S3, line: &str) -> CommandResult {
    s3.cluster.run(&line.split(' ').collect::<Vec<_>>())
}

#[test]
fn no_command_writes_to_a_users_bucket_until_its_path_says_s3() {
    let s3 = S3::shared().new_user("lurker");
    let local = s3.cluster.scratch();
    fs::write(local.path().join("dump"), "secret").unwrap();
    let local = local.path().display();

    // Each command gets a bucket of its own, whose path replaces `%`.
    let commands = [
        format!("put {local}/dump %/"),
        format!("put -r {local} %/"),
        format!("append {local}/dump %/log"),
        format!("sync {local} dfs:%"),
        "mkdir %/directory".to_owned(),
        "cp dfs:lured/a dfs:%/".to_owned(),
        "mv dfs:lured/a dfs:%/".to_owned(),
        "undelete lured/deleted --to %/restored".to_owned(),
        "undelete %/own".to_owned(),
    ];
    for name in ["lured/a", "lured/deleted"] {
        s3.cluster.put(name, b"secret");
    }
    run(&s3, "rm lured/deleted").succeeds();

    for (number, command) in commands.iter().enumerate() {
        let bucket = s3.bucket(&format!("lure-{number}"));
        s3.put(&format!("/{bucket}/own")).body("text").send().succeeds();
        s3.delete(&format!("/{bucket}/own")).send().succeeds();

        // A dry run accepts nothing.
        run(&s3, &format!("sync --dry-run {local} s3://{bucket}")).succeeds();
        // A transfer of a tree gives the reason for each file, and not in its last error.
        let CommandResult { code, stderr, .. } = run(&s3, &command.replace('%', &bucket));
        assert_eq!(code, DENIED, "{command}: {stderr}");
        assert!(stderr.contains(&format!("s3 bucket accept {bucket}")), "{command}: {stderr}");
        let listing = s3.get(&format!("/{bucket}")).send().succeeds();
        assert!(listing.values("Key").is_empty(), "{command}: {}", listing.text());

        run(&s3, &command.replace("dfs:%", "%").replace('%', &format!("s3://{bucket}"))).succeeds();
    }
}

#[test]
fn a_user_accepts_a_bucket_and_an_administrator_confirms_it_for_all() {
    let s3 = S3::shared().new_user("collector");
    let bucket = s3.bucket("collected");
    run(&s3, "grant collected --group everyone --allow write").succeeds();
    let [first, second] = ["giver-1", "giver-2"].map(|name| add_user(&s3.cluster, name));
    let first = format!("--cluster {}", first.display());
    let second = format!("--cluster {}", second.display());

    run(&s3, &format!("mkdir {bucket}/a {first}")).fails(DENIED, "collector can read");
    run(&s3, &format!("s3 bucket accept {bucket} {first}")).succeeds();
    run(&s3, &format!("mkdir {bucket}/a {first}")).succeeds();

    run(&s3, &format!("mkdir {bucket}/b {second}")).fails(DENIED, "s3 bucket confirm");
    run(&s3, &format!("s3 bucket confirm {bucket} {first}")).fails(DENIED, "");
    run(&s3, &format!("s3 bucket confirm {bucket}")).succeeds();
    run(&s3, &format!("mkdir {bucket}/b {second}")).succeeds();
}

#[test]
fn a_mount_refuses_to_open_files_for_writing_until_the_bucket_is_accepted() {
    needs!();
    let s3 = S3::shared().new_user("trapper");
    let bucket = s3.bucket("trap");
    s3.bucket("named-trap");
    s3.put("/trap/bait").body("text").send().succeeds();

    Mounted::start(Arc::clone(&s3.cluster), bucket, &[]).run(
        r#"is text cat bait
        for name in new bait; do fails 'Permission denied' bash -c 'exec 3>>$0' $name; done
        fails 'Permission denied' mkdir directory
        $DFS s3 bucket accept trap; echo one >new; echo two >>bait; mkdir directory
        mkdir $LOCAL/named; $DFS mount -d s3://named-trap $LOCAL/named; trap '$DFS umount $LOCAL/named' EXIT
        mkdir $LOCAL/named/directory"#,
    );
}

#[test]
fn a_shared_mount_keeps_other_users_out_of_a_new_bucket() {
    needs!("setpriv");
    if lacks_root() {
        return;
    }
    let s3 = S3::shared();
    let bucket = s3.bucket("payroll");
    s3.put("/payroll/pay").body("salary").send().succeeds();

    Mounted::start(Arc::clone(&s3.cluster), bucket, &["--allow-other"]).run(
        r#"chmod 755 $LOCAL; stranger() { setpriv --reuid 4321 --regid 4321 --clear-groups "$@"; }
        fails 'Permission denied' stranger cat $ROOT/pay
        $DFS s3 bucket chmod 0755 payroll; soon stranger cat $ROOT/pay"#,
    );
}

#[test]
fn status_names_an_open_bucket_with_the_command_that_closes_it() {
    let s3 = S3::start(1, 1, 1);
    s3.bucket("new");
    s3.cluster.put("older/a", b"text");
    run(&s3, "s3 bucket adopt older --owner dev").succeeds();

    let command = "dfs-cli s3 bucket chmod 0700 older";
    let is_reported = || run(&s3, "status").stdout.contains(command);
    wait_until("status names the bucket", is_reported);
    wait_until("the notice leaves the cluster healthy", || run(&s3, "status").code == 0);

    run(&s3, command.strip_prefix("dfs-cli ").unwrap()).succeeds();
    wait_until("the notice is gone", || !is_reported());
}
