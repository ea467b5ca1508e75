//! Tests storing, reading, tagging and deleting objects.

use dfs_tests::cluster::bytes;
use dfs_tests::s3::{S3, etag};

const DIGITS: &str = "123456789";
const ETAG_OF_DIGITS: &str = "\"25f9e794323b453885f5181f1b624d0b\"";
const CRC32_OF_DIGITS: &str = "y/Q5Jg==";
const LONG_AGO: &str = "Sat, 01 Jan 2000 00:00:00 GMT";

/// Tests guarantee A151 (`docs/reference/guarantees.md`).
#[test]
fn an_object_is_a_file_and_an_edit_by_another_interface_changes_its_etag() {
    let s3 = S3::shared();
    let bucket = s3.bucket("same-files");
    let name = &format!("{bucket}/a/log");
    let object = &format!("/{bucket}/a/log");

    let put = s3
        .put(object)
        .header("x-amz-checksum-crc32", CRC32_OF_DIGITS)
        .header("x-amz-meta-color", "red");
    assert_eq!(etag(put.body(DIGITS).send()), ETAG_OF_DIGITS);
    assert_eq!(s3.cluster.get(name), DIGITS.as_bytes());
    let get = || s3.get(object).header("x-amz-checksum-mode", "ENABLED").send().succeeds();
    assert_eq!(get().header("x-amz-checksum-crc32"), Some(CRC32_OF_DIGITS));

    // An append from the command line drops the checksum, but keeps the metadata.
    let scratch = s3.cluster.scratch();
    let suffix_file = scratch.path().join("more");
    std::fs::write(&suffix_file, "0").unwrap();
    let append =
        || s3.cluster.run(&["append", "-n", name, "-f", suffix_file.to_str().unwrap()]).succeeds();
    append();
    let response = get();
    assert_eq!(response.body, b"1234567890");
    assert_eq!(
        (response.header("x-amz-checksum-crc32"), response.header("x-amz-meta-color")),
        (None, Some("red"))
    );

    // The new ETag is not an MD5, which its suffix shows. It changes with every edit.
    let edited_etag = etag(response);
    assert!(edited_etag.ends_with("-0\""), "{edited_etag}");
    s3.put(object).header("if-match", ETAG_OF_DIGITS).send().fails(412, "PreconditionFailed");
    append();
    assert_ne!(etag(get()), edited_etag);

    let large = bytes(9_000_000, 151);
    s3.cluster.put(&format!("{bucket}/in"), &large);
    assert!(s3.get(&format!("/{bucket}/in")).send().succeeds().body == large);
    s3.put(&format!("/{bucket}/out")).body(&large).send().succeeds();
    assert!(s3.cluster.get(&format!("{bucket}/out")) == large);
    s3.delete(object).send().succeeds();
    assert_eq!(
        s3.cluster.names(&format!("{bucket}/")),
        [format!("{bucket}/in"), format!("{bucket}/out")]
    );
}

#[test]
fn an_object_keeps_its_headers_and_metadata_until_it_is_replaced() {
    let s3 = S3::shared();
    let object = &format!("/{}/key", s3.bucket("with-headers"));
    let headers = [
        ("cache-control", "max-age=60"),
        ("content-disposition", "attachment"),
        ("content-encoding", "gzip"),
        ("content-language", "eo"),
        ("content-type", "text/plain"),
        ("expires", LONG_AGO),
        ("x-amz-meta-color", "red"),
    ];

    s3.put(object).headers(&headers).body(DIGITS).send().succeeds();
    for response in [s3.get(object), s3.head(object)].map(|request| request.send().succeeds()) {
        assert_eq!(
            headers.map(|(name, _)| response.header(name)),
            headers.map(|(_, value)| Some(value))
        );
        assert_eq!(response.header("content-length"), Some("9"));
    }

    let override_target = &format!("{object}?response-content-type=text/html");
    assert_eq!(
        s3.head(override_target).send().succeeds().header("content-type"),
        Some("text/html")
    );
    s3.anonymous().get(override_target).send().fails(400, "InvalidRequest");
    s3.put(object)
        .header("x-amz-meta-long", "x".repeat(2048))
        .send()
        .fails(400, "MetadataTooLarge");

    // Replacing the object drops all those headers, and resets the content type.
    s3.put(object).header("x-amz-checksum-crc32", CRC32_OF_DIGITS).body(DIGITS).send().succeeds();
    let response = s3.head(object).send().succeeds();
    let remaining_headers = headers.iter().filter_map(|(name, _)| response.header(name));
    assert_eq!(remaining_headers.collect::<Vec<_>>(), ["application/octet-stream"]);

    let attributes = s3
        .get(&format!("{object}?attributes"))
        .header("x-amz-object-attributes", "ETag,Checksum,ObjectSize");
    let attributes = attributes.send().succeeds();
    let expected = [ETAG_OF_DIGITS.trim_matches('"'), CRC32_OF_DIGITS, "9"];
    assert_eq!(
        ["ETag", "ChecksumCRC32", "ObjectSize"].map(|name| attributes.value(name)),
        expected
    );
}

#[test]
fn a_read_follows_its_range_and_its_conditions() {
    let s3 = S3::shared();
    let object = &format!("/{}/key", s3.bucket("ranged-reads"));
    s3.put(object).header("x-amz-checksum-crc32", CRC32_OF_DIGITS).body(DIGITS).send().succeeds();

    let get_range =
        |range| s3.get(object).header("range", range).header("x-amz-checksum-mode", "ENABLED");
    for (range, text, span) in
        [("bytes=2-4", "345", "2-4"), ("bytes=7-99", "89", "7-8"), ("bytes=-1", "9", "8-8")]
    {
        let response = get_range(range).send();
        assert_eq!((response.status, &*response.body), (206, text.as_bytes()));
        assert_eq!(response.header("content-range"), Some(&*format!("bytes {span}/9")));
        assert_eq!(
            response.header("x-amz-checksum-crc32"),
            None,
            "it is not the checksum of these bytes"
        );
    }
    assert_eq!(
        get_range("bytes=9-").send().fails(416, "InvalidRange").header("content-range"),
        Some("bytes */9")
    );

    // With `If-Range`, a matching ETag returns the range, and any other the whole object.
    let resume_status = |etag| get_range("bytes=1-").header("if-range", etag).send().status;
    assert_eq!([ETAG_OF_DIGITS, "\"other\""].map(resume_status), [206, 200]);
    assert_eq!(s3.head(object).header("range", "bytes=1-").send().status, 206);

    let modified = s3.head(object).send().header("last-modified").unwrap().to_owned();
    let etags = format!("\"other\", {ETAG_OF_DIGITS}");
    let cases: [(&[(&str, &str)], u16); 10] = [
        (&[("if-match", &etags)], 200),
        (&[("if-match", "\"other\"")], 412),
        (&[("if-none-match", &etags)], 304),
        (&[("if-none-match", "\"other\"")], 200),
        (&[("if-modified-since", LONG_AGO)], 200),
        (&[("if-modified-since", &modified)], 304),
        (&[("if-unmodified-since", LONG_AGO)], 412),
        (&[("if-unmodified-since", &modified)], 200),
        // A condition on the ETag takes precedence over one on the date.
        (&[("if-match", "*"), ("if-unmodified-since", LONG_AGO)], 200),
        (&[("if-none-match", "\"other\""), ("if-modified-since", &modified)], 200),
    ];
    for (headers, status) in cases {
        let get = s3.get(object).headers(headers);
        assert_eq!(get.send().status, status, "{headers:?}");
    }
}

#[test]
fn a_write_or_a_deletion_whose_condition_fails_changes_nothing() {
    let s3 = S3::shared();
    let object = &format!("/{}/key", s3.bucket("conditional-writes"));

    s3.put(object).header("if-match", "*").send().fails(404, "NoSuchKey");
    // `If-None-Match: *` allows only the creation, so the second request fails.
    s3.put(object).header("if-none-match", "*").body(DIGITS).send().succeeds();
    s3.put(object).header("if-none-match", "*").send().fails(412, "PreconditionFailed");
    s3.put(object).header("if-match", "\"other\"").send().fails(412, "PreconditionFailed");

    for (name, value) in [
        ("if-match", "\"other\""),
        ("if-none-match", "*"),
        ("x-amz-if-match-size", "8"),
        ("x-amz-if-match-last-modified-time", LONG_AGO),
    ] {
        s3.delete(object).header(name, value).send().fails(412, "PreconditionFailed");
    }

    let new_etag = etag(s3.put(object).header("if-match", ETAG_OF_DIGITS).body("new").send());
    s3.delete(object)
        .header("if-match", &new_etag)
        .header("x-amz-if-match-size", "3")
        .send()
        .succeeds();
    s3.get(object).send().fails(404, "NoSuchKey");
}

#[test]
fn a_key_must_be_a_name_that_a_file_can_have() {
    let s3 = S3::shared();
    let bucket = &s3.bucket("valid-keys");
    let put = |key: &str, body: &str| s3.put(&format!("/{bucket}/{key}")).body(body).send();

    for key in ["a//b", "/a", "a/../b", "./a"] {
        put(key, "x").fails(400, "InvalidArgument");
    }
    put(&"x".repeat(256), "x").fails(400, "KeyTooLongError");

    // A name cannot be both a file and a directory.
    put("a/b", "x").succeeds();
    put("a", "x").fails(409, "KeyConflict");
    put("a/b/c", "x").fails(409, "KeyConflict");
    s3.get(&format!("/{bucket}/a")).send().fails(404, "NoSuchKey");

    // A key that ends with a slash is a directory, which stays when it becomes empty.
    put("empty/", "x").fails(400, "InvalidArgument");
    put("empty/", "").succeeds();
    put("empty/file", "x").succeeds();
    s3.delete(&format!("/{bucket}/empty/file")).send().succeeds();
    assert!(s3.get(&format!("/{bucket}/empty/")).send().succeeds().body.is_empty());
    let keys = || s3.get(&format!("/{bucket}")).send().succeeds().values("Key");
    assert_eq!(keys(), ["a/b", "empty/"]);
    s3.delete(&format!("/{bucket}/empty/")).send().succeeds();
    assert_eq!(keys(), ["a/b"]);
}

/// Tests guarantee A156 (`docs/reference/guarantees.md`).
///
/// A request for an unsupported feature, such as encryption, fails instead of being ignored.
#[test]
fn a_protection_that_is_not_built_is_refused_and_stores_nothing() {
    let s3 = S3::shared();
    let bucket = &s3.bucket("no-protection");
    let source = &format!("/{bucket}/source");
    let object = &format!("/{bucket}/key");
    s3.put(source).header("x-amz-storage-class", "STANDARD").send().succeeds();

    for (name, value, status, code) in [
        ("x-amz-server-side-encryption", "AES256", 501, "NotImplemented"),
        ("x-amz-server-side-encryption-aws-kms-key-id", "key", 501, "NotImplemented"),
        ("x-amz-server-side-encryption-customer-algorithm", "AES256", 501, "NotImplemented"),
        ("x-amz-copy-source-server-side-encryption-customer-key", "key", 501, "NotImplemented"),
        ("x-amz-write-offset-bytes", "0", 501, "NotImplemented"),
        ("if-unmodified-since", LONG_AGO, 501, "NotImplemented"),
        ("x-amz-storage-class", "GLACIER", 400, "InvalidStorageClass"),
        ("x-amz-object-lock-legal-hold", "ON", 400, "InvalidRequest"),
        ("x-amz-expected-bucket-owner", "another", 403, "AccessDenied"),
    ] {
        let copy = s3.put(object).header("x-amz-copy-source", source);
        for request in [s3.put(object), copy, s3.post(&format!("{object}?uploads"))] {
            request.header(name, value).send().fails(status, code);
        }
    }

    s3.post(&format!("{object}?uploads"))
        .header("if-none-match", "*")
        .send()
        .fails(501, "NotImplemented");
    s3.get(source)
        .header("x-amz-server-side-encryption-customer-key", "key")
        .send()
        .fails(501, "NotImplemented");
    assert_eq!(s3.get(&format!("/{bucket}")).send().succeeds().values("Key"), ["source"]);
    assert!(s3.get(&format!("/{bucket}?uploads")).send().succeeds().values("Key").is_empty());
}

#[test]
fn tags_change_without_changing_the_object() {
    let s3 = S3::shared();
    let object = &format!("/{}/key", s3.bucket("with-tags"));
    let tagging = &format!("{object}?tagging");
    let set = |keys: &[String]| {
        let tags: String =
            keys.iter().map(|key| format!("<Tag><Key>{key}</Key><Value>v</Value></Tag>")).collect();
        s3.put(tagging).body(format!("<Tagging><TagSet>{tags}</TagSet></Tagging>")).send()
    };
    let tags = || ["Key", "Value"].map(|name| s3.get(tagging).send().succeeds().values(name));

    set(&[]).fails(404, "NoSuchKey");
    s3.put(object).header("x-amz-tagging", "a+b=c%3Dd&e=f").body(DIGITS).send().succeeds();
    assert_eq!(tags(), [["a b", "e"], ["c=d", "f"]]);
    assert_eq!(s3.head(object).send().header("x-amz-tagging-count"), Some("2"));

    // An object can have ten tags, with unique keys of up to 128 characters.
    let too_many_keys: Vec<String> = (0..11).map(|number| number.to_string()).collect();
    for invalid_keys in [too_many_keys, vec!["twice".to_owned(); 2], vec!["x".repeat(129)]] {
        set(&invalid_keys).fails(400, "InvalidTag");
    }

    set(&["new".to_owned()]).succeeds();
    assert_eq!(tags(), [["new"], ["v"]]);

    s3.delete(tagging).send().succeeds();
    assert!(tags()[0].is_empty());
    assert_eq!(etag(s3.head(object).send()), ETAG_OF_DIGITS);
}

#[test]
fn a_deletion_of_many_keys_has_a_result_for_each() {
    let s3 = S3::shared();
    let bucket = &s3.bucket("many-deletions");
    for key in ["a", "kept", "z"] {
        s3.put(&format!("/{bucket}/{key}")).send().succeeds();
    }

    let delete = |objects: &str| {
        s3.post(&format!("/{bucket}?delete")).body(format!("<Delete>{objects}</Delete>")).send()
    };
    let absent_objects = |count| "<Object><Key>absent</Key></Object>".repeat(count);
    // One request can name at most 1,000 keys.
    delete(&absent_objects(1001)).fails(400, "MalformedXML");

    // These two fail: the first key is invalid, and the second has another size.
    let failing_objects =
        "<Object><Key>a//b</Key></Object><Object><Key>kept</Key><Size>1</Size></Object>";
    // The list is so long that the first and the last key are deleted in different log entries.
    let objects = format!(
        "<Object><Key>a</Key></Object>{failing_objects}{}<Object><Key>z</Key></Object>",
        absent_objects(996)
    );
    let result = delete(&objects).succeeds();
    assert_eq!(result.values("Key").len(), 1000);
    assert_eq!(result.values("Code"), ["InvalidArgument", "PreconditionFailed"]);
    // In quiet mode, the response lists only the failures.
    assert_eq!(
        delete(&format!("{objects}<Quiet>true</Quiet>")).succeeds().values("Key"),
        ["a//b", "kept"]
    );
    assert_eq!(s3.get(&format!("/{bucket}")).send().succeeds().values("Key"), ["kept"]);
}
