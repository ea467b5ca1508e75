//! Tests guarantee 154: versioning and object lock, through the gateway and the command line.

use dfs_tests::s3::{Response, S3};

const FAR: &str = "2100-01-01T00:00:00.000Z";
const FARTHER: &str = "2101-01-01T00:00:00.000Z";
const BYPASS: &str = "x-amz-bypass-governance-retention";

fn set_versioning(s3: &S3, bucket: &str, status: &str) -> Response {
    let body =
        format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
    s3.put(&format!("/{bucket}?versioning")).body(body).send()
}

fn set_default_retention(s3: &S3, bucket: &str, retention: &str) -> Response {
    let body = format!(
        "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</\
         ObjectLockEnabled><Rule><DefaultRetention>{retention}</DefaultRetention></Rule></\
         ObjectLockConfiguration>"
    );
    s3.put(&format!("/{bucket}?object-lock")).body(body).send()
}

fn retention(mode: &str, until: &str) -> String {
    format!("<Retention><Mode>{mode}</Mode><RetainUntilDate>{until}</RetainUntilDate></Retention>")
}

/// Returns the path and query of the version that a request to `object` created or read.
fn version(object: &str, response: Response) -> String {
    format!(
        "{object}?versionId={}",
        response.succeeds().header("x-amz-version-id").expect("a version id")
    )
}

/// Returns the content of each version of a bucket's only key, latest first.
fn history(s3: &S3, bucket: &str) -> Vec<String> {
    let listing = s3.get(&format!("/{bucket}?versions")).send().succeeds();
    let versions = listing.values("Key").into_iter().zip(listing.values("VersionId"));
    let responses =
        versions.map(|(key, id)| s3.get(&format!("/{bucket}/{key}?versionId={id}")).send());

    // Skip the delete markers, for which a GET returns 405.
    responses
        .filter(|response| response.status != 405)
        .map(|response| response.succeeds().text())
        .collect()
}

#[test]
fn versioning_keeps_what_is_replaced_or_deleted() {
    let s3 = S3::shared();
    let bucket = &s3.bucket("with-versions");
    let object = &format!("/{bucket}/a/key");
    let status = || s3.get(&format!("/{bucket}?versioning")).send().succeeds().values("Status");
    s3.put(object).body("before").send().succeeds();
    assert!(status().is_empty());
    set_versioning(&s3, bucket, "Enabled").succeeds();
    assert_eq!(status(), ["Enabled"]);

    // `version` returns the URL of the version or delete marker that a request created.
    let first = version(object, s3.put(object).body("first").send());
    let second = version(object, s3.put(object).body("second").send());
    let marker = version(object, s3.delete(object).send());
    s3.get(object).send().fails(404, "NoSuchKey");
    assert_eq!(history(&s3, bucket), ["second", "first", "before"]);
    s3.delete(&format!("/{bucket}")).send().fails(409, "BucketNotEmpty");

    // Deleting the marker and the newest version makes the previous one current again.
    s3.delete(&marker).send().succeeds();
    s3.delete(&second).send().succeeds();
    assert_eq!(s3.cluster.get(&format!("{bucket}/a/key")), b"first");

    set_versioning(&s3, bucket, "Suspended").succeeds();
    assert_eq!(status(), ["Suspended"]);
    // While versioning is suspended, each write replaces the `null` version, at first "before".
    s3.put(object).body("third").send().succeeds();
    s3.put(object).body("fourth").send().succeeds();
    assert_eq!(history(&s3, bucket), ["fourth", "first"]);

    s3.delete(&first).send().succeeds();
    s3.delete(&format!("{object}?versionId=null")).send().succeeds();
    s3.delete(&format!("/{bucket}")).send().succeeds();
}

#[test]
fn the_command_line_keeps_versions_too() {
    let s3 = S3::shared();
    let bucket = &s3.bucket("two-interfaces-versions");
    let name = &format!("{bucket}/a/key");
    set_versioning(&s3, bucket, "Enabled").succeeds();

    s3.cluster.put(name, b"first");
    s3.cluster.put("two-interfaces-source", b"second");
    s3.cluster
        .run(&["copy", "--from", "two-interfaces-source", "--to", name, "--overwrite"])
        .succeeds();
    s3.cluster.run(&["delete", name]).succeeds();
    s3.cluster.put(name, b"third");
    s3.cluster.run(&["delete", "--prefix", name, "--yes"]).succeeds();

    s3.get(&format!("/{name}")).send().fails(404, "NoSuchKey");
    assert_eq!(history(&s3, bucket), ["third", "second", "first"]);
    // The listing has three versions and two delete markers.
    assert_eq!(s3.get(&format!("/{bucket}?versions")).send().values("VersionId").len(), 5);
}

#[test]
fn object_lock_needs_versioning_and_its_default_applies_to_every_interface() {
    let s3 = S3::shared();
    let bucket = &s3.bucket("default-lock");
    let object = &format!("/{bucket}/key");
    let one_day = "<Days>1</Days><Mode>GOVERNANCE</Mode>";

    // Without versioning, the bucket refuses all use of object lock.
    s3.get(&format!("/{bucket}?object-lock"))
        .send()
        .fails(404, "ObjectLockConfigurationNotFoundError");
    s3.put(object).header("x-amz-object-lock-legal-hold", "ON").send().fails(400, "InvalidRequest");
    set_default_retention(&s3, bucket, one_day).fails(409, "InvalidBucketState");

    set_versioning(&s3, bucket, "Enabled").succeeds();
    set_default_retention(&s3, bucket, "<Days>0</Days><Mode>GOVERNANCE</Mode>")
        .fails(400, "InvalidRetentionPeriod");
    set_default_retention(&s3, bucket, one_day).succeeds();
    assert!(s3.get(&format!("/{bucket}?object-lock")).send().text().contains(one_day));
    set_versioning(&s3, bucket, "Suspended").fails(409, "InvalidBucketState");

    // A file from the command line gets the default retention too, so its version cannot be
    // deleted.
    s3.cluster.put(&format!("{bucket}/key"), b"text");
    assert_eq!(
        s3.get(&format!("{object}?retention")).send().succeeds().value("Mode"),
        "GOVERNANCE"
    );
    s3.delete(&version(object, s3.head(object).send())).send().fails(403, "AccessDenied");
}

/// A writer can extend an object lock, but only a user with `manage` can shorten or lift it.
///
/// `s3` is the bucket's owner, and so has that right.
#[test]
fn only_a_manager_ends_a_governance_retention_or_a_legal_hold() {
    let s3 = S3::shared();
    let writer = s3.new_user("lock-writer");
    let object = "/governed/key";
    s3.put("/governed").header("x-amz-bucket-object-lock-enabled", "true").send().succeeds();
    s3.cluster
        .run(&["grant", "governed", "--user", "lock-writer", "--allow", "list,read,write"])
        .succeeds();
    let version_target = &version(object, writer.put(object).body("text").send());
    let retention_target = &format!("{version_target}&retention");
    let hold_target = &format!("{version_target}&legal-hold");

    s3.get(retention_target).send().fails(404, "NoSuchObjectLockConfiguration");
    writer
        .put(retention_target)
        .body(retention("GOVERNANCE", "2001-01-01T00:00:00Z"))
        .send()
        .fails(400, "InvalidArgument");
    writer.put(retention_target).body(retention("GOVERNANCE", FAR)).send().succeeds();
    writer.put(retention_target).body(retention("GOVERNANCE", FARTHER)).send().succeeds();

    // Deleting the version or shortening its retention needs both `manage` and the bypass header.
    writer.delete(version_target).header(BYPASS, "true").send().fails(403, "AccessDenied");
    writer
        .put(retention_target)
        .header(BYPASS, "true")
        .body(retention("GOVERNANCE", FAR))
        .send()
        .fails(403, "AccessDenied");
    s3.delete(version_target).send().fails(403, "AccessDenied");
    s3.put(retention_target).body(retention("GOVERNANCE", FAR)).send().fails(403, "AccessDenied");
    s3.put(retention_target)
        .header(BYPASS, "true")
        .body(retention("GOVERNANCE", FAR))
        .send()
        .succeeds();
    assert_eq!(s3.get(retention_target).send().value("RetainUntilDate"), FAR);

    // A legal hold blocks even that, until the owner releases it.
    let hold = |status: &str| format!("<LegalHold><Status>{status}</Status></LegalHold>");
    writer.put(hold_target).body(hold("ON")).send().succeeds();
    assert_eq!(s3.get(hold_target).send().value("Status"), "ON");
    s3.delete(version_target).header(BYPASS, "true").send().fails(403, "AccessDenied");
    writer.put(hold_target).body(hold("OFF")).send().fails(403, "AccessDenied");
    s3.put(hold_target).body(hold("OFF")).send().succeeds();
    s3.delete(version_target).header(BYPASS, "true").send().succeeds();
    s3.delete("/governed").send().succeeds();
}

#[test]
fn neither_the_owner_nor_an_administrator_gets_around_a_compliance_retention() {
    let s3 = S3::shared();
    let object = "/compliant/a/key";
    let name = "compliant/a/key";
    s3.put("/compliant").header("x-amz-bucket-object-lock-enabled", "true").send().succeeds();
    let put = s3.put(object).header("x-amz-object-lock-mode", "COMPLIANCE");
    let version_target = &version(
        object,
        put.header("x-amz-object-lock-retain-until-date", FARTHER).body("backup").send(),
    );

    s3.delete(version_target).header(BYPASS, "true").send().fails(403, "AccessDenied");
    for weaker in
        [retention("COMPLIANCE", FAR), retention("GOVERNANCE", FARTHER), "<Retention/>".to_owned()]
    {
        s3.put(&format!("{version_target}&retention"))
            .header(BYPASS, "true")
            .body(weaker)
            .send()
            .fails(403, "AccessDenied");
    }

    // Run commands as the administrator. Some of them succeed, but none may harm the locked
    // version.
    let copies = || s3.cluster.json(&["stat", "--name", name])["replication"].as_u64();
    let copies_before = copies();
    let scratch = s3.cluster.scratch();
    assert!(copies_before > Some(1));
    let suffix_file = scratch.path().join("more");
    std::fs::write(&suffix_file, "more").unwrap();

    let attempt = |line: &str| {
        let result = s3.cluster.run(&line.split(' ').collect::<Vec<_>>());
        assert!(!result.stderr.contains("Usage:"), "{}", result.stderr);
        assert_eq!(s3.get(version_target).send().succeeds().text(), "backup", "{line}");
        result.code
    };

    for line in [
        &format!("append {} {name}", suffix_file.display()),
        "move --from compliant/a/key --to escaped",
        "move --from compliant/a --to escaped",
        "move --from compliant --to escaped",
        "s3 bucket remove compliant",
    ] {
        assert_ne!(attempt(line), 0, "{line}");
    }

    for line in ["replication compliant/a/key --copies 1", "replication compliant --copies 1"] {
        attempt(line);
        assert_eq!(copies(), copies_before, "{line}");
    }

    assert_eq!(attempt("delete compliant/a/key"), 0);
    for line in
        ["purge compliant/a/key --yes", "delete -r compliant --yes", "purge -r compliant --yes"]
    {
        attempt(line);
    }
    s3.delete(version_target).header(BYPASS, "true").send().fails(403, "AccessDenied");
}
