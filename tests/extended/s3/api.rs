//! Tests guarantees A158 and A159 (`docs/reference/guarantees.md`).
//!
//! The gateway either does exactly what a request says, or refuses it. The unit tests of
//! `interfaces/gateway/src/api.rs` cover all operations.

use dfs_tests::s3::S3;

#[test]
fn an_unknown_operation_is_not_taken_for_a_put_or_a_delete() {
    let s3 = S3::shared();
    let bucket = s3.bucket("unknown-operations");
    let empty_bucket = s3.bucket("stays-empty");
    let object = &format!("/{bucket}/b");
    s3.put(object).body("precious").send().succeeds();

    // Each request has a parameter or header that the gateway does not support in this form.
    // Ignoring it would turn the request into a plain PUT, DELETE or GET.
    for request in [
        s3.put(&format!("{object}?renameObject")).header("x-amz-rename-source", "a"),
        s3.put(&format!("{object}?encryption")).body("<ObjectEncryption/>"),
        s3.put(&format!("{object}?partNumber=1")).body("a part"),
        s3.put(&format!("{object}?annotation")).presigned(60),
        s3.put(&format!("{object}?x-amz-object-lock-event-hold=ON")).presigned(60),
        s3.put(&format!("{object}?x-amz-object-lock-legal-hold=ON")),
        s3.put(object).header("x-amz-object-lock-event-hold", "ON"),
        s3.delete(&format!("{object}?annotation&annotationName=a")),
        s3.get(&format!("{object}?annotation")),
        s3.delete(&format!("/{empty_bucket}?metadataConfiguration")),
        s3.put("/never-made?abac"),
        s3.get(&format!("/{bucket}?events=s3:ObjectCreated:*")),
    ] {
        request.send().fails(501, "NotImplemented");
    }
    // Malformed conditions are refused too.
    for request in [
        s3.put(object).header("if-match", ""),
        s3.delete(object).header("x-amz-if-match-size", "8x"),
    ] {
        request.send().fails(400, "InvalidArgument");
    }

    // None of the refused requests changed anything. Cache-busting parameters are ignored.
    assert_eq!(s3.get(&format!("{object}?v=2&1700000000")).send().succeeds().text(), "precious");
    s3.head(&format!("/{empty_bucket}")).send().succeeds();
    s3.head("/never-made").send().fails(404, "");
}

#[test]
fn what_sdks_add_to_a_request_is_accepted() {
    let s3 = S3::shared();
    let object = &format!("/{}/a", s3.bucket("sdk-additions"));

    // The gateway ignores the SDKs' informational parameters and headers.
    let put =
        s3.put(&format!("{object}?x-id=PutObject")).header("x-amz-user-agent", "aws-sdk-js/3");
    put.header("x-amz-api-version", "2006-03-01")
        .header("amz-sdk-request", "attempt=1")
        .send()
        .succeeds();
    // The name in `x-id` does not choose the operation.
    for name in ["GetObject", "Unknown"] {
        let tags = s3.get(&format!("{object}?tagging&x-id={name}")).send().succeeds();
        assert!(tags.text().contains("<Tagging"), "{name}");
    }
    // A presigned URL, here valid for 60 s, can carry headers as query parameters.
    s3.put(&format!("{object}?Content-Type=image/png&x-amz-meta-a=b"))
        .presigned(60)
        .send()
        .succeeds();

    let head = s3.head(object).send().succeeds();
    assert_eq!(
        [head.header("content-type"), head.header("x-amz-meta-a")],
        [Some("image/png"), Some("b")]
    );
}

/// The gateway honours CDATA, and refuses unexpected text, attributes and elements in XML bodies.
#[test]
fn xml_is_read_as_xml_or_refused() {
    let s3 = S3::shared();
    let bucket = &format!("/{}", s3.bucket("whole-xml"));
    let lifecycle = &format!("{bucket}?lifecycle");
    let expire = |filter: &str| {
        let rule = format!(
            "<Rule><Status>Enabled</Status>{filter}<Expiration><Days>1</Days></Expiration></Rule>"
        );
        s3.put(lifecycle)
            .body(format!("<LifecycleConfiguration>{rule}</LifecycleConfiguration>"))
            .send()
    };

    expire("<Filter><Prefix><![CDATA[tmp/]]></Prefix></Filter>").succeeds();
    for filter in
        ["<Filter>logs/</Filter>", "<Filter Prefix='logs/'/>", "<Filter><![CDATA[logs/]]></Filter>"]
    {
        expire(filter).fails(400, "MalformedXML");
    }
    assert_eq!(s3.get(lifecycle).send().succeeds().values("Prefix"), ["tmp/"]);

    for key in ["report", "report&old"] {
        s3.put(&format!("{bucket}/{key}")).send().succeeds();
    }
    let delete = |content: &str| {
        s3.post(&format!("{bucket}?delete")).body(format!("<Delete>{content}</Delete>")).send()
    };
    delete("<DryRun>true</DryRun><Object><Key>report</Key></Object>").fails(400, "MalformedXML");
    delete("<Object><Key>report<![CDATA[&old]]></Key></Object>").succeeds();
    assert_eq!(s3.get(bucket).send().values("Key"), ["report"]);
}

#[test]
fn versions_and_delete_markers_are_listed_in_one_order() {
    let s3 = S3::shared();
    let bucket = &format!("/{}", s3.bucket("one-order"));
    let enable = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    s3.put(&format!("{bucket}?versioning")).body(enable).send().succeeds();

    // A listing sorts by key, and then newest first. These steps run in exactly the opposite order.
    let steps = [
        ("DELETE", "b"),
        ("PUT", "b"),
        ("PUT", "a"),
        ("DELETE", "a"),
        ("PUT", "a"),
        ("DELETE", "a"),
    ];
    let version_ids = steps.map(|(method, key)| {
        let response = s3.request(method, &format!("{bucket}/{key}")).send().succeeds();
        response.header("x-amz-version-id").unwrap().to_owned()
    });
    let newest_first: Vec<String> = version_ids.into_iter().rev().collect();

    let listing = s3.get(&format!("{bucket}?versions")).send().succeeds();
    assert_eq!(listing.values("VersionId"), newest_first);
    assert_eq!(
        (listing.values("DeleteMarker").len(), listing.value("Name").as_str()),
        (3, "one-order")
    );

    // A page can start after a delete marker.
    let page = s3.get(&format!(
        "{bucket}?versions&max-keys=3&key-marker=a&version-id-marker={}",
        newest_first[0]
    ));
    assert_eq!(page.send().succeeds().values("VersionId"), newest_first[1..4]);
}

/// A user cannot name a bucket `home`, or after another user's deleted directory or bucket.
#[test]
fn a_user_gets_no_bucket_with_a_name_that_others_use() {
    let s3 = S3::shared();
    let eve = S3 { key: dfs_tests::s3::key_in(&add_without_home(&s3, "eve")), ..s3.clone() };

    s3.cluster.put("dumps/monday", b"secret");
    s3.cluster.run(&["rm", "dumps/monday"]).succeeds();
    s3.delete(&format!("/{}", s3.bucket("given-up"))).send().succeeds();

    for name in ["/dumps", "/given-up", "/home"] {
        eve.put(name).send().fails(409, "BucketAlreadyExists");
    }
    // The previous owner can create the bucket again.
    s3.bucket("given-up");

    // A new user cannot get a home inside eve's bucket either.
    let home = format!("{}/victim", eve.bucket("lure"));
    s3.cluster
        .run(&["users", "add", "victim", "--no-file", "--home", &home])
        .fails(6, "the user eve has a grant on lure");
}

/// Adds a user who may create buckets, and returns the JSON of a new access key.
fn add_without_home(s3: &S3, user: &str) -> serde_json::Value {
    s3.cluster.run(&["users", "add", user, "--no-home", "--no-file", "--buckets", "9"]).succeeds();
    s3.cluster.json(&["s3", "key", "create", "--user", user])
}
