//! Tests that the operator's commands cover older versions, parts and the trash too.

use dfs_tests::cluster::{bytes, wait_until};
use dfs_tests::fault::flip_bits;
use dfs_tests::s3::S3;
use serde_json::Value;

/// Creates a bucket with object lock.
fn create_locked_bucket(s3: &S3, name: &str) {
    s3.put(&format!("/{name}"))
        .header("x-amz-bucket-object-lock-enabled", "true")
        .send()
        .succeeds();
}

/// Stores a version, with a legal hold if `is_locked`, and returns its id.
fn put(s3: &S3, object: &str, content: &[u8], is_locked: bool) -> String {
    let put =
        s3.put(object).header("x-amz-object-lock-legal-hold", if is_locked { "ON" } else { "OFF" });
    put.body(content).send().succeeds().header("x-amz-version-id").expect("a version id").to_owned()
}

/// Stores the first part of a new multipart upload, and returns the upload's id.
fn put_part(s3: &S3, object: &str, content: &[u8]) -> String {
    let upload = s3.post(&format!("{object}?uploads")).send().succeeds().value("UploadId");
    s3.put(&format!("{object}?partNumber=1&uploadId={upload}")).body(content).send().succeeds();
    upload
}

/// Runs a command with `--json`, and parses its output even if the command fails.
fn json(s3: &S3, arguments: &[&str]) -> Value {
    let result = s3.cluster.run(&[arguments, &["--json"]].concat());
    serde_json::from_str(&result.stdout)
        .unwrap_or_else(|error| panic!("{error}: {}", result.stderr))
}

/// Tests guarantees A87 and A171 (`docs/reference/guarantees.md`).
///
/// `verify`, `fsck` and `why` report lost data in older versions, multipart parts and the trash.
/// `abandon` accepts the loss, which clears the alarm.
#[test]
fn lost_versions_parts_and_trash_are_named_and_can_be_abandoned() {
    let s3 = S3::start(1, 2, 1);
    let run = |line: &str| s3.cluster.run(&line.split(' ').collect::<Vec<_>>());
    let contents = [1, 2, 3].map(|seed| bytes(50_000, seed));
    // Store the three contents as a locked older version, a multipart part, and a deleted file. The
    // last argument of `put` sets a legal hold.
    create_locked_bucket(&s3, "vault");
    let version = put(&s3, "/vault/db", &contents[0], true);
    put(&s3, "/vault/db", b"a later version", false);
    let upload = put_part(&s3, "/vault/big", &contents[1]);
    s3.cluster.put("deleted", &contents[2]);
    run("delete deleted").succeeds();

    let verification = run("verify --all").succeeds().stdout;
    assert!(
        verification.contains("in 1 file, 1 older version, 1 part, 1 file in the trash"),
        "{verification}"
    );
    run("abandon vault --yes").fails(3, "nothing to abandon");

    // `--references` splits the usage by the kind of reference. Entry 4 of `df` is the trash.
    let usage = run("du vault --references --json").succeeds().stdout;
    assert!(
        usage.contains(
            r#""reference":"older_version","count":1,"stored_bytes":50000,"quota":"used""#
        ),
        "{usage}"
    );
    assert_eq!(json(&s3, &["du", "vault"])["kept_bytes"], 100_000);
    assert_eq!(json(&s3, &["df", "--references"])["references"][4]["stored_bytes"], 50_000);

    // Damage both replicas of the older version, the part and the deleted file.
    for content in &contents {
        let flip_counts = ["storage-1", "storage-2"]
            .map(|node| flip_bits(&s3.cluster, node, &content[1000..1032]));
        assert_eq!(flip_counts, [1, 1]);
    }

    let names = [
        format!("vault/db (version {version})"),
        format!("vault/big (part 1 of upload {upload})"),
        "deleted (deleted or replaced)".to_owned(),
    ];
    let has_all = |text: &str| names.iter().all(|name| text.contains(name));
    let verification = run("verify --all").fails(7, "3 chunks have no intact copy").stdout;
    assert!(has_all(&verification), "{verification}");
    run("verify vault/db").fails(7, &names[0]);
    wait_until("fsck names all three", || has_all(&run("fsck --unavailable").stdout));

    let fsck_report = json(&s3, &["fsck", "--unavailable"]);
    assert_eq!(
        (&fsck_report["files"][1]["name"], &fsck_report["files"][1]["version_id"]),
        (&"vault/db".into(), &version.as_str().into())
    );
    assert!(run("why vault/db").succeeds().stdout.contains(&names[0]));
    assert!(run("why vault/big").succeeds().stdout.contains(&names[1]));

    assert!(has_all(&run("abandon --all --dry-run").succeeds().stdout));
    // The dry run has changed nothing. `fsck` does not count the chunk in the trash.
    run("fsck").fails(7, "2 chunks have no live copy");

    let abandon_output =
        run(&format!("abandon vault/db --version-id {version} --yes")).succeeds().stdout;
    assert!(abandon_output.contains("it is locked, so its remaining chunks"), "{abandon_output}");
    run("abandon --all --yes").succeeds();

    assert!(run("fsck").succeeds().stdout.contains(&format!("{}, abandoned", names[0])));
    assert!(run("verify --all").succeeds().stdout.contains("2 lost chunks are abandoned"));
    assert!(run("events").succeeds().stdout.contains(&format!("abandoned {}", names[0])));
    wait_until("the alarm ends", || run("status --check").code == 0);

    s3.delete(&format!("/vault/db?versionId={version}")).send().fails(403, "AccessDenied");
    assert_eq!(s3.cluster.get("vault/db"), b"a later version");
}

/// Tests guarantees A88 and A96 (`docs/reference/guarantees.md`).
#[test]
fn older_versions_and_parts_follow_replication() {
    let s3 = S3::start(1, 4, 1);
    let run = |line: &str| s3.cluster.run(&line.split(' ').collect::<Vec<_>>());
    let has_copies = |chunks: u64, copies: u64| {
        let report = json(&s3, &["fsck"]);
        report["chunks"] == chunks
            && report["copies"] == copies
            && report["under_replicated_chunks"] == 0
    };

    // Store four chunks with one replica each: a version with a legal hold (`true`), its successor,
    // a deleted object's version, and a multipart part.
    create_locked_bucket(&s3, "vault");
    run("replication vault --copies 1").succeeds();
    let locked_version = put(&s3, "/vault/locked", b"one", true);
    for (object, content) in [("/vault/locked", "two"), ("/vault/gone", "three")] {
        put(&s3, object, content.as_bytes(), false);
    }
    s3.delete("/vault/gone").send().succeeds();
    put_part(&s3, "/vault/big", b"four");

    let raise_output = run("replication vault --copies 4").succeeds().stderr;
    assert!(raise_output.contains("applied to 1 file, 2 older versions, 1 part"), "{raise_output}");
    wait_until("each chunk has four copies", || has_copies(4, 16));

    // The locked version keeps its four replicas, which blocks a drain until the legal hold is
    // released.
    run("replication vault/gone --copies 3").succeeds();
    let lower_result = run("replication vault --copies 3");
    let is_named = lower_result
        .stderr
        .contains("not applied to 1 older version: the number of copies of a locked version");
    assert!(lower_result.code == 6 && is_named, "{}", lower_result.stderr);

    let drain = run("drain storage-4");
    let refusal = drain.stderr;
    assert!(drain.code == 6 && refusal.contains("cannot finish"), "{refusal}");
    assert!(
        refusal.contains(&format!("vault/locked (version {locked_version}) needs 4 copies")),
        "{refusal}"
    );
    assert_eq!(refusal.matches(" needs ").count(), 1, "{refusal}");

    let release = "<LegalHold><Status>OFF</Status></LegalHold>";
    s3.put(&format!("/vault/locked?legal-hold&versionId={locked_version}"))
        .body(release)
        .send()
        .succeeds();
    run("replication vault --copies 3").succeeds();
    run("drain storage-4").succeeds();
}
