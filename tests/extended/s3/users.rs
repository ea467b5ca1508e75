//! Tests how users are isolated from each other: quotas, object lock, purges and bucket owners.

use dfs_tests::cluster::{CommandResult, bytes, wait_until};
use dfs_tests::s3::{S3, etag, key_in};
use std::io::Write;
use std::process::Stdio;

/// Runs a command line as the administrator. Its arguments must not contain spaces.
fn run(s3: &S3, line: &str) -> CommandResult {
    s3.cluster.run(&line.split(' ').collect::<Vec<_>>())
}

#[test]
fn the_quota_of_a_user_covers_its_home_and_all_its_buckets() {
    let s3 = S3::shared().new_user("bounded");
    run(&s3, "users set bounded --quota 1MiB").succeeds();
    s3.cluster.put("home/bounded/a", &bytes(400_000, 1));

    // The quota fits two files of 400 kB. A third is refused, but an overwrite is allowed.
    let put = |bucket: &str| s3.put(&format!("/{bucket}/a")).body(bytes(400_000, 2)).send();
    put(&s3.bucket("bounded-one")).succeeds();
    put(&s3.bucket("bounded-two")).fails(403, "QuotaExceeded");
    put("bounded-one").succeeds();
    assert_eq!(s3.cluster.json(&["quota", "bounded-two"])["used_bytes"], 800_000);
    assert_eq!(run(&s3, "quota").succeeds().stdout.matches("bounded's other data").count(), 1);

    // Giving a bucket to another owner frees its share of the quota.
    run(&s3, "s3 bucket set bounded-one --owner dev").succeeds();
    put("bounded-one").fails(403, "AccessDenied");
    put("bounded-two").succeeds();
}

/// Using object lock needs a per-user permission, which also limits the retention period.
#[test]
fn object_lock_needs_a_permission_with_a_longest_retention() {
    let s3 = S3::shared().new_user("locker");
    run(&s3, "users set locker --object-lock none").succeeds();
    let create =
        || s3.put("/locker-vault").header("x-amz-bucket-object-lock-enabled", "true").send();
    assert!(create().fails(403, "AccessDenied").text().contains("--object-lock"));

    run(&s3, "users set locker --object-lock 30d").succeeds();
    create().succeeds();
    let put = s3.put("/locker-vault/a").header("x-amz-object-lock-mode", "COMPLIANCE");
    let response = put
        .header("x-amz-object-lock-retain-until-date", "2099-01-01T00:00:00Z")
        .body("text")
        .send();
    assert!(response.fails(403, "AccessDenied").text().contains("30 days"));

    let set_default = |days: u32| {
        let rule = format!(
            "<Rule><DefaultRetention><Mode>COMPLIANCE</Mode><Days>{days}</Days></\
             DefaultRetention></Rule>"
        );
        let body = format!(
            "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>{rule}</\
             ObjectLockConfiguration>"
        );
        s3.put("/locker-vault?object-lock").body(body).send()
    };
    set_default(31).fails(403, "AccessDenied");
    set_default(30).succeeds();

    // A permission of 100 years also allows dates beyond that.
    run(&s3, "users set locker --object-lock 36525d").succeeds();
    let put = s3.put("/locker-vault/a").header("x-amz-object-lock-mode", "COMPLIANCE");
    put.header("x-amz-object-lock-retain-until-date", "2200-01-01T00:00:00Z")
        .body("text")
        .send()
        .succeeds();

    // Without the permission, the bucket's default retention no longer applies.
    run(&s3, "users set locker --object-lock none").succeeds();
    s3.put("/locker-vault/b").body("text").send().succeeds();
    assert_eq!(s3.head("/locker-vault/b").send().header("x-amz-object-lock-mode"), None);
}

/// A disabled user can be enabled again, and a removed user's bucket stays usable for others.
#[test]
fn a_disabled_user_returns_and_a_bucket_outlasts_its_owner() {
    let owner = S3::shared().new_user("leaver");
    let guest = S3::shared().new_user("stayer");
    owner.bucket("left-behind");
    owner.put("/left-behind/repo/config").body("text").send().succeeds();

    // A grant on any directory in a bucket makes the bucket visible to the guest.
    guest.head("/left-behind").send().fails(403, "");
    run(&owner, "grant left-behind/repo --user stayer --allow all").succeeds();
    guest.head("/left-behind").send().succeeds();
    assert_eq!(guest.get("/").send().values("Name"), ["left-behind"]);

    run(&owner, "users disable leaver").succeeds();
    assert!(
        owner.get("/left-behind").send().fails(403, "AccessDenied").text().contains("disabled")
    );
    run(&owner, "users enable leaver").succeeds();
    owner.get("/left-behind").send().succeeds();

    // After the owner's removal, the guest can write back the bucket's ACL, and become its owner.
    run(&owner, "grant left-behind --user stayer --allow all").succeeds();
    run(&owner, "users remove leaver --yes").succeeds();
    guest
        .put("/left-behind?acl")
        .body(guest.get("/left-behind?acl").send().succeeds().body)
        .send()
        .succeeds();
    run(&owner, "s3 bucket set left-behind --owner stayer").succeeds();
    assert_eq!(guest.get("/left-behind?acl").send().values("ID"), ["stayer", "stayer"]);
}

/// Only an administrator can purge a file that was deleted less than `purge_after_ms` ago.
#[test]
fn only_an_administrator_purges_what_is_young() {
    let s3 = S3::start(1, 1, 1);
    let client_file = dfs_tests::cluster::add_user(&s3.cluster, "ann");
    run(&s3, "settings set purge_after_ms=1h").succeeds();
    s3.cluster.put("home/ann/a", b"bytes");
    run(&s3, "rm home/ann/a").succeeds();

    // Ann's purge is refused, so the file can still be undeleted.
    let refusal = run(&s3, &format!("purge home/ann/a --yes --cluster {}", client_file.display()));
    assert!(
        refusal.code != 0 && refusal.stderr.contains("only an administrator can purge"),
        "{}",
        refusal.stderr
    );
    run(&s3, "undelete home/ann/a").succeeds();

    // The administrator's purge succeeds.
    run(&s3, "rm home/ann/a").succeeds();
    run(&s3, "purge home/ann/a --yes").succeeds();
}

/// A user cannot evade its quota by removing buckets or grants. Removing the user lifts the quota.
#[test]
fn a_user_cannot_leave_its_quota_and_it_ends_with_the_user() {
    let s3 = S3::shared();
    let client_file = dfs_tests::cluster::add_user(&s3.cluster, "escaper");
    run(&s3, "users set escaper --quota 1MiB --buckets 1").succeeds();
    let scratch = s3.cluster.scratch();
    let run_as_user = |line: &str| run(&s3, &format!("{line} --cluster {}", client_file.display()));
    let source = scratch.path().join("bytes");
    std::fs::write(&source, bytes(600_000, 1)).unwrap();
    let put = |name: &str| run_as_user(&format!("put {} {name}", source.display()));

    // Fill the trash with the files of removed buckets.
    for round in 1..=2 {
        run_as_user(&format!("s3 bucket create escape-{round}")).succeeds();
        put(&format!("escape-{round}/a")).succeeds();
        assert_eq!(run_as_user(&format!("s3 bucket remove escape-{round} --keep-files")).code, 11);
        run_as_user(&format!("rm escape-{round}/a")).succeeds();
        run_as_user(&format!("s3 bucket remove escape-{round}")).succeeds();
    }

    let mut create = s3.cluster.command(&["s3", "bucket", "create", "escape-3", "--cluster"]);
    // `wait` has a shorter timeout than `run`. It fails the test if the client waits for the trash
    // to expire.
    CommandResult::wait(create.arg(&client_file).spawn().unwrap())
        .fails(12, "dfs-cli purge -r BUCKET");
    let key = key_in(&s3.cluster.json(&["s3", "key", "create", "--user", "escaper"]));
    S3 { key, ..s3.clone() }.put("/escape-3").send().fails(403, "QuotaExceeded");

    // The quota still applies after the user moves its grant to a subdirectory.
    for line in [
        "mkdir home/escaper/x",
        "grant home/escaper/x --user escaper --allow all",
        "revoke home/escaper --user escaper",
    ] {
        run_as_user(line).succeeds();
    }
    put("home/escaper/x/a").succeeds();
    put("home/escaper/x/b").fails(12, "quota");

    run(&s3, "users remove escaper --yes").succeeds();
    s3.cluster.put("home/escaper/x/b", &bytes(600_000, 1));
}

#[test]
fn a_silent_pipe_keeps_its_name_from_becoming_a_bucket() {
    let s3 = S3::shared().new_user("piper");

    // The sizes lead to no blob, a small blob, and a regular upload.
    for size in [0, 10, 1_500_000] {
        let directory = format!("awaited-{size}");
        let name = format!("{directory}/dump");
        let listed_names =
            || run(&s3, &format!("list --all {directory}/")).stdout.matches("dump").count();
        let mut put =
            s3.cluster.command(&["put", "-", &name]).stdin(Stdio::piped()).spawn().unwrap();

        wait_until("the name is reserved", || listed_names() == 1);
        s3.put(&format!("/{directory}")).send().fails(409, "BucketAlreadyExists");

        put.stdin.take().unwrap().write_all(&bytes(size, 1)).unwrap();
        CommandResult::wait(put).succeeds();
        assert!(s3.cluster.get(&name) == bytes(size, 1));
        assert_eq!(listed_names(), 1, "the reservation has ended");
    }
}

#[test]
fn a_stranger_cannot_use_the_upload_of_another_stranger() {
    let s3 = S3::shared();
    let stranger = s3.anonymous();
    s3.put("/drop-box").header("x-amz-acl", "public-read-write").send().succeeds();
    let begin = || stranger.post("/drop-box/a?uploads").send().succeeds().value("UploadId");
    let target = |id: &str| format!("/drop-box/a?uploadId={id}");
    let put_part =
        |id: &str| stranger.put(&target(id)).query("partNumber", "1").body("text").send();

    let id = begin();
    let listed_id = stranger.get("/drop-box?uploads").send().value("UploadId");
    let parts = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part>\
         </CompleteMultipartUpload>",
        etag(put_part(&id))
    );

    // Neither the listed id helps, nor the rest of one's own.
    for guess in [listed_id.clone(), format!("{listed_id}{}", &begin()[listed_id.len()..])] {
        put_part(&guess).fails(404, "NoSuchUpload");
        let target = &target(&guess);
        for request in
            [stranger.get(target), stranger.delete(target), stranger.post(target).body(&parts)]
        {
            request.send().fails(404, "NoSuchUpload");
        }
    }

    s3.get(&target(&listed_id)).send().succeeds();
    stranger.post(&target(&id)).body(&parts).send().succeeds();
}
