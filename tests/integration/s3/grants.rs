//! Tests guarantees 153 and 156: ACLs and bucket policies, which are grants on directories.

use dfs_tests::s3::S3;
use serde_json::{Value, json};

/// Tries each right on a directory, and returns the caller's rights, such as `list,read`.
///
/// The directory must contain the object `key`.
fn rights(caller: &S3, bucket: &str, directory: &str) -> String {
    let attempts = [
        ("list", caller.get(&format!("/{bucket}?list-type=2&prefix={directory}")).send()),
        ("read", caller.get(&format!("/{bucket}/{directory}key")).send()),
        ("write", caller.put(&format!("/{bucket}/{directory}new")).body("text").send()),
        ("manage", caller.get(&format!("/{bucket}?acl")).send()),
    ];
    assert!(attempts.iter().all(|(_, response)| [200, 403].contains(&response.status)));

    let successes = attempts.iter().filter(|(_, response)| response.status == 200);
    successes.map(|(right, _)| *right).collect::<Vec<_>>().join(",")
}

#[test]
fn the_acl_of_a_bucket_gives_exactly_the_rights_that_it_names() {
    let s3 = S3::shared();
    let bucket = &s3.bucket("with-acl");
    let guest = s3.new_user("acl-guest");
    let anonymous = s3.anonymous();
    let target = &format!("/{bucket}?acl");
    s3.put(&format!("/{bucket}/key")).send().succeeds();

    for (header, value, guest_rights, anonymous_rights) in [
        ("x-amz-acl", "public-read-write", "list,write", "list,write"),
        ("x-amz-acl", "public-read", "list", "list"),
        ("x-amz-acl", "authenticated-read", "list", ""),
        ("x-amz-grant-full-control", "id=\"acl-guest\"", "list,read,write,manage", ""),
        ("x-amz-grant-read", "id=acl-guest", "list", ""),
        ("x-amz-grant-write", "id=acl-guest", "write", ""),
        ("x-amz-acl", "private", "", ""),
    ] {
        s3.put(target).header(header, value).send().succeeds();
        assert_eq!(
            [rights(&guest, bucket, ""), rights(&anonymous, bucket, "")],
            [guest_rights, anonymous_rights],
            "{value}"
        );
    }

    guest.put(target).header("x-amz-acl", "public-read").send().fails(403, "AccessDenied");
    s3.put(target)
        .header("x-amz-grant-read-acp", "id=acl-guest")
        .send()
        .fails(501, "NotImplemented");
    s3.put(target)
        .header("x-amz-grant-read", "id=never-added")
        .send()
        .fails(400, "InvalidArgument");
    s3.put(target).send().fails(400, "MissingSecurityHeader");

    // The ACL shows a grant made on the command line, and writing the ACL back does not widen that
    // grant.
    s3.cluster.run(&["grant", bucket, "--user", "acl-guest", "--allow", "read"]).succeeds();
    let acl = s3.get(target).send().succeeds();
    assert_eq!(acl.values("Permission"), ["DFS_READ", "FULL_CONTROL"]);
    s3.put(target).body(acl.body).send().succeeds();
    assert_eq!(rights(&guest, bucket, ""), "read");
}

#[test]
fn a_private_acl_is_refused_while_something_else_keeps_the_bucket_public() {
    let s3 = S3::shared();
    let bucket = &s3.bucket("stays-public");
    let set = |header, value| s3.put(&format!("/{bucket}?acl")).header(header, value).send();
    let refusal = |header, value| set(header, value).fails(409, "InvalidBucketState").text();

    set("x-amz-acl", "public-read").succeeds();
    // Strangers can now list, so they may know which keys are missing.
    s3.put(&format!("/{bucket}/present")).send().succeeds();
    s3.anonymous().get(&format!("/{bucket}/present")).send().fails(403, "AccessDenied");
    s3.anonymous().get(&format!("/{bucket}/pre")).send().fails(404, "NoSuchKey");

    s3.cluster.run(&["grant", bucket, "--group", "everyone", "--allow", "read"]).succeeds();
    assert!(refusal("x-amz-acl", "private").contains("group everyone has read on /stays-public"));
    assert!(refusal("x-amz-grant-full-control", "id=dev").contains("dfs-cli revoke"));
    s3.cluster.run(&["revoke", bucket, "--group", "everyone"]).succeeds();

    // A list of grants does not claim that the policy is private.
    s3.publish(&format!("{bucket}/web/"));
    assert!(refusal("x-amz-acl", "private").contains("/stays-public/web; change or delete"));
    set("x-amz-grant-full-control", "id=dev").succeeds();

    s3.delete(&format!("/{bucket}?policy")).send().succeeds();
    set("x-amz-acl", "private").succeeds();
}

/// Objects have no ACLs of their own. A request may only name the access that the bucket gives.
#[test]
fn the_acl_of_an_object_is_accepted_only_if_it_changes_nothing() {
    let s3 = S3::shared();
    let bucket = &s3.bucket("object-acl");
    let writer = s3.new_user("acl-writer");
    let object = &format!("/{bucket}/key");
    let acl = &format!("/{bucket}/key?acl");
    let refusal_code = "AccessControlListNotSupported";

    s3.put(object).header("x-amz-acl", "public-read").send().fails(400, refusal_code);
    s3.put(object).header("x-amz-grant-read", "id=acl-writer").send().fails(400, refusal_code);
    s3.get(acl).send().fails(404, "NoSuchKey");

    s3.put(object).header("x-amz-acl", "private").send().succeeds();
    let private_acl = s3.get(acl).send().succeeds();
    assert_eq!(private_acl.values("Permission"), ["FULL_CONTROL"]);
    s3.put(acl).body(private_acl.body.clone()).send().succeeds();

    // A bucket's READ allows only listing, so its objects stay private.
    s3.put(&format!("/{bucket}?acl")).header("x-amz-acl", "public-read").send().succeeds();
    s3.put(object).header("x-amz-acl", "public-read").send().fails(400, refusal_code);
    s3.put(acl).header("x-amz-acl", "public-read").send().fails(400, refusal_code);
    assert_eq!(s3.get(acl).send().body, private_acl.body);

    // Once the public can read the object, `private` is refused, and the matching ACL is accepted.
    s3.cluster.run(&["grant", bucket, "--user", "acl-writer", "--allow", "write"]).succeeds();
    for (principal, public_acl) in
        [("arn:aws:iam:::group/everyone", "authenticated-read"), ("*", "public-read")]
    {
        let statement = json!({
            "Effect": "Allow", "Principal": { "AWS": principal }, "Action": "s3:GetObject", "Resource": "*"
        });
        let policy = json!({ "Statement": statement }).to_string();
        s3.put(&format!("/{bucket}?policy")).body(policy).send().succeeds();

        writer.put(object).header("x-amz-acl", "private").send().fails(400, refusal_code);
        writer
            .post(&format!("{object}?uploads"))
            .header("x-amz-acl", "private")
            .send()
            .fails(400, refusal_code);
        writer.put(object).header("x-amz-acl", public_acl).send().succeeds();
        s3.put(acl).body(private_acl.body.clone()).send().fails(400, refusal_code);
        s3.put(acl).header("x-amz-acl", public_acl).send().succeeds();

        let public = s3.get(acl).send().succeeds();
        assert_eq!(public.values("Permission"), ["READ", "FULL_CONTROL"]);
        s3.put(acl).body(public.body).send().succeeds();
    }

    // The policy does not open versions.
    let version = s3.put(&format!("{acl}&versionId=null"));
    version.header("x-amz-acl", "public-read").send().fails(400, refusal_code);
}

#[test]
fn a_policy_gives_its_grants_until_it_is_replaced_and_leaves_other_grants_alone() {
    let s3 = S3::shared();
    let bucket = &s3.bucket("with-policy");
    let guest = s3.new_user("policy-guest");
    let anonymous = s3.anonymous();
    let target = &format!("/{bucket}?policy");

    let allow = |principal: &str, actions: &[&str], keys: &str| {
        let resource = format!("arn:aws:s3:::{bucket}{keys}");
        json!({ "Effect": "Allow", "Principal": { "AWS": principal }, "Action": actions, "Resource": resource })
    };
    let set = |statements: Value| {
        s3.put(target).body(json!({ "Statement": statements }).to_string()).send()
    };
    let is_public =
        || s3.get(&format!("/{bucket}?policyStatus")).send().succeeds().value("IsPublic");

    for directory in ["", "web/", "web-2/"] {
        s3.put(&format!("/{bucket}/{directory}key")).send().succeeds();
    }
    s3.cluster.run(&["grant", bucket, "--user", "policy-guest", "--allow", "list"]).succeeds();
    s3.get(target).send().fails(404, "NoSuchBucketPolicy");
    assert_eq!(is_public(), "false");

    let user = "arn:aws:iam:::user/policy-guest";
    let statements = json!([
        allow("*", &["s3:GetObject"], "/web/*"),
        allow(user, &["s3:ListBucket"], ""),
        allow(user, &["s3:PutObject", "s3:DeleteObject"], "/*"),
    ]);
    set(statements.clone()).succeeds();
    assert_eq!(
        ["", "web/", "web-2/"].map(|directory| rights(&anonymous, bucket, directory)),
        ["", "read", ""]
    );
    assert_eq!(
        (rights(&guest, bucket, ""), is_public()),
        ("list,write".to_owned(), "true".to_owned())
    );
    guest.delete(target).send().fails(403, "AccessDenied");

    // A refused policy changes nothing, although its first statement is supported.
    let mut deny = allow("*", &["s3:GetObject"], "/secret/*");
    deny["Effect"] = json!("Deny");
    assert!(
        set(json!([allow("*", &["s3:GetObject"], "/*"), deny]))
            .fails(501, "NotImplemented")
            .text()
            .contains("Deny")
    );
    // The right `write` includes uploading, so a policy cannot allow `DeleteObject` alone.
    assert!(
        set(allow(user, &["s3:DeleteObject"], "/*"))
            .fails(501, "NotImplemented")
            .text()
            .contains("s3:PutObject")
    );
    assert_eq!(s3.get(target).send().text(), json!({ "Statement": statements }).to_string());
    assert_eq!(rights(&anonymous, bucket, ""), "");

    // A new policy replaces the old one's grants. The `list` grant from the command line stays.
    set(allow(user, &["s3:GetObject"], "/*")).succeeds();
    assert_eq!(
        [rights(&guest, bucket, ""), rights(&anonymous, bucket, "web/"), is_public()],
        ["list,read", "", "false"]
    );

    s3.delete(target).send().succeeds();
    assert_eq!(rights(&guest, bucket, ""), "list");
    s3.get(target).send().fails(404, "NoSuchBucketPolicy");
}
