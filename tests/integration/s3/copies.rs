//! Tests copies of whole objects.

use dfs_tests::s3::S3;

#[test]
fn a_copy_has_the_bytes_of_its_source_and_the_attributes_that_its_directives_select() {
    let s3 = S3::shared();
    let source = &format!("/{}/a", s3.bucket("copy-from"));
    let target = &format!("/{}/b", s3.bucket("copy-to"));
    let put = s3.put(source).header("x-amz-meta-color", "red").header("x-amz-tagging", "old=1");
    let etag = dfs_tests::s3::etag(put.body("123456789").send());

    // Each case has the directives for metadata and tags, and the colour and tag key to expect.
    for (metadata, tags, color, tag) in
        [("COPY", "REPLACE", "red", "new"), ("REPLACE", "COPY", "blue", "old")]
    {
        let copy = s3.put(target).header("x-amz-copy-source", source);
        let copy = copy
            .header("x-amz-metadata-directive", metadata)
            .header("x-amz-tagging-directive", tags);
        let response = copy
            .header("x-amz-meta-color", "blue")
            .header("x-amz-tagging", "new=1")
            .send()
            .succeeds();
        assert_eq!(response.value("ETag"), etag);

        let download = s3.get(target).send().succeeds();
        assert_eq!(
            (&*download.body, download.header("x-amz-meta-color")),
            (&b"123456789"[..], Some(color))
        );
        assert_eq!(s3.get(&format!("{target}?tagging")).send().succeeds().values("Key"), [tag]);
    }

    s3.delete(source).send().succeeds();
    // An object can be copied onto itself only to change something, such as its checksum.
    let copy_to_itself = || s3.put(target).header("x-amz-copy-source", target);
    copy_to_itself().send().fails(400, "InvalidRequest");
    copy_to_itself().header("x-amz-checksum-algorithm", "SHA256").send().succeeds();
    let download = s3.get(target).header("x-amz-checksum-mode", "ENABLED").send().succeeds();
    assert_eq!(
        download.header("x-amz-checksum-sha256"),
        Some("FeKw08M4keuw8e9gnsQZQgwg4yDOlMZfvIwzEkSOsiU=")
    );
    assert_eq!(download.body, b"123456789");
}

#[test]
fn a_copy_reads_the_version_that_it_names_and_follows_its_conditions() {
    let s3 = S3::shared();
    let bucket = s3.bucket("copy-conditions");
    let source = &format!("/{bucket}/a");
    let target = &format!("/{bucket}/b");
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    s3.put(&format!("/{bucket}?versioning")).body(versioning).send().succeeds();

    let first = s3.put(source).body("first").send().succeeds();
    let version = first.header("x-amz-version-id").unwrap();
    let etag = first.header("etag").unwrap();
    let marker = s3.delete(source).send().succeeds().header("x-amz-version-id").unwrap().to_owned();
    assert_eq!(
        s3.get(source).send().fails(404, "NoSuchKey").header("x-amz-delete-marker"),
        Some("true")
    );
    s3.get(&format!("{source}?versionId={marker}")).send().fails(405, "MethodNotAllowed");

    let copy = |version: &str| {
        s3.put(target).header("x-amz-copy-source", format!("{source}?versionId={version}"))
    };
    // A deleted key or its delete marker cannot be the source, and conditions on the source apply.
    s3.put(target).header("x-amz-copy-source", source).send().fails(404, "NoSuchKey");
    copy(&marker).send().fails(400, "InvalidRequest");
    copy(version)
        .header("x-amz-copy-source-if-match", "\"other\"")
        .send()
        .fails(412, "PreconditionFailed");
    copy(version)
        .header("x-amz-copy-source-if-none-match", etag)
        .send()
        .fails(412, "PreconditionFailed");

    // `If-None-Match: *` applies to the target, so only the first of two copies succeeds.
    let create = || {
        copy(version).header("x-amz-copy-source-if-match", etag).header("if-none-match", "*").send()
    };
    assert_eq!(create().succeeds().header("x-amz-copy-source-version-id"), Some(version));
    create().fails(412, "PreconditionFailed");
    assert_eq!(s3.get(target).send().succeeds().body, b"first");

    // Copying needs the right to read the source.
    let thief = s3.new_user("copy-thief");
    let thief_object = format!("/{}/stolen", thief.bucket("copy-loot"));
    thief.put(&thief_object).header("x-amz-copy-source", target).send().fails(403, "AccessDenied");
}
