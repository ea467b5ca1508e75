//! Guarantee A156: all forms of signatures, and requests that the S3 library would wrongly accept.

use base64::prelude::{BASE64_STANDARD, Engine};
use dfs_tests::cluster::{CommandResult, bytes, wait_until};
use dfs_tests::s3::gateway::GatewayProcess;
use dfs_tests::s3::signature::{Key, Signer};
use dfs_tests::s3::{Request, S3};
use serde_json::json;
use std::io::Write;
use std::process::Stdio;

/// One day, in seconds.
const DAY: i64 = 24 * 3600;

/// Returns a signer whose clock is ahead by `offset_seconds`, or behind if it is negative.
pub(super) fn signer(s3: &S3, offset_seconds: i64) -> Signer {
    Signer::new(s3.key.as_ref().unwrap(), offset_seconds)
}

/// Returns a request's bytes with the first `from` replaced by `to`, after it was signed.
fn altered(request: Request, from: &str, to: &str) -> Vec<u8> {
    let bytes = request.bytes();
    let start =
        bytes.windows(from.len()).position(|window| window == from.as_bytes()).expect("the text");
    [&bytes[..start], to.as_bytes(), &bytes[start + from.len()..]].concat()
}

#[test]
fn a_header_that_is_not_signed_cannot_turn_an_upload_into_a_copy() {
    let s3 = S3::shared();
    s3.bucket("unsigned");
    s3.put("/unsigned/secret").body("secret").send().succeeds();

    let put = || s3.put("/unsigned/target");
    let source = "x-amz-copy-source";
    put()
        .presigned(60)
        .unsigned_header(source, "unsigned/secret")
        .send()
        .fails(403, "AccessDenied");
    put().unsigned_header(source, "unsigned/secret").send().fails(403, "AccessDenied");

    // A header that is not UTF-8 cannot be signed, even if the request lists it as signed.
    let binary_header_request = put().unsigned_header("x-amz-meta-a", b"\xff");
    s3.connect()
        .finish(&altered(binary_header_request, ";x-amz-date,", ";x-amz-date;x-amz-meta-a,"))
        .fails(400, "InvalidArgument");

    // The list of signed headers must contain `host` exactly once.
    s3.connect().finish(&altered(put(), "=host;", "=host;host;")).fails(403, "AccessDenied");
    s3.connect().finish(&altered(put(), "=host;", "=")).fails(403, "AccessDenied");
    s3.connect().finish(&altered(put(), "=host;", "=host;Host;")).fails(403, "AccessDenied");

    // A header in the query of a link does not excuse an unsigned one with the same name.
    s3.put("/unsigned/target?x-amz-meta-a=signed")
        .presigned(60)
        .unsigned_header("x-amz-meta-a", "forged")
        .send()
        .fails(403, "AccessDenied");

    // Nothing was stored. Unlike other `x-amz-` headers, the payload's hash may be unsigned.
    s3.head("/unsigned/target").send().fails(404, "");
    put()
        .presigned(60)
        .unsigned_header("x-amz-content-sha256", "UNSIGNED-PAYLOAD")
        .send()
        .succeeds();
}

#[test]
fn the_list_of_signed_headers_may_have_any_order() {
    let s3 = S3::shared();
    let sts_signer = Signer { service: "sts", ..signer(&s3, 0) };
    let sts_request = s3.post("/").body("Action=GetCallerIdentity").signed_by(sts_signer);

    for request in [s3.get("/"), sts_request] {
        let sorted = "host;x-amz-content-sha256;";
        let request = altered(request, sorted, "x-amz-content-sha256;host;");
        s3.connect().complete(&request).succeeds();
    }
}

/// The gateway refuses duplicate, outdated and wrong signatures, and large clock skew.
#[test]
fn a_request_has_one_signature_that_expires() {
    let s3 = S3::shared();
    let id = &s3.key.as_ref().unwrap().id;
    let anonymous = s3.anonymous();

    // A second signature is refused, and so is an `authorization` header that is not UTF-8.
    s3.get("/")
        .unsigned_header("authorization", "AWS4-HMAC-SHA256 x")
        .send()
        .fails(400, "InvalidArgument");
    s3.get("/")
        .presigned(60)
        .unsigned_header("authorization", "x")
        .send()
        .fails(400, "InvalidArgument");
    anonymous
        .get("/")
        .unsigned_header("authorization", b"\xff")
        .send()
        .fails(400, "InvalidArgument");

    // These requests use Signature Version 2.
    let v2_request = anonymous.get("/").header("date", "Tue, 27 Mar 2007 19:36:42 +0000");
    v2_request
        .header("authorization", format!("AWS {id}:c2lnbmF0dXJl"))
        .send()
        .fails(400, "InvalidRequest");
    let v2_url = format!("/?AWSAccessKeyId={id}&Expires=4000000000&Signature=c2lnbmF0dXJl");
    anonymous.get(&v2_url).send().fails(403, "AccessDenied");
    s3.connect()
        .finish(&altered(anonymous.get(&v2_url), "Signature", "%53ignature"))
        .fails(403, "AccessDenied");

    // Sign for the wrong service, and then with the wrong secret.
    let mut sts_signer = signer(&s3, 0);
    sts_signer.service = "sts";
    s3.get("/").signed_by(sts_signer).send().fails(400, "AuthorizationHeaderMalformed");
    let wrong_key = Key { id: id.clone(), secret: "another secret".to_owned() };
    s3.get("/").signed_by(Signer::new(&wrong_key, 0)).send().fails(403, "SignatureDoesNotMatch");

    // A clock that is off by 1,000 s is refused, but one that is 600 s behind is tolerated.
    for seconds in [-1000, 1000] {
        s3.get("/").signed_by(signer(&s3, seconds)).send().fails(403, "RequestTimeTooSkewed");
    }
    s3.get("/").signed_by(signer(&s3, -600)).send().succeeds();
}

#[test]
fn a_presigned_url_allows_one_request_for_at_most_seven_days() {
    let s3 = S3::shared();
    s3.bucket("presigned");
    s3.put("/presigned/a b+c?x-amz-meta-color=red").presigned(60).body("text").send().succeeds();

    // Builds a GET that was signed `age` seconds ago, and is valid for `seconds`.
    let get = |age: i64, seconds: i64| {
        s3.get("/presigned/a b+c").signed_by(signer(&s3, -age)).presigned(seconds as u64)
    };
    let object = get(6 * DAY, 7 * DAY).send().succeeds();
    assert_eq!((object.text().as_str(), object.header("x-amz-meta-color")), ("text", Some("red")));

    // The first URL is valid for too long, and the second has expired.
    get(0, 7 * DAY + 1).send().fails(403, "AccessDenied");
    get(120, 60).send().fails(403, "AccessDenied");

    // Changing the method or the expiry after signing breaks the signature.
    s3.connect().finish(&altered(get(0, 60), "GET", "DELETE")).fails(403, "SignatureDoesNotMatch");
    s3.connect()
        .finish(&altered(get(120, 60), "Expires=60", "Expires=600"))
        .fails(403, "SignatureDoesNotMatch");
    s3.put("/presigned/b?x-amz-server-side-encryption=AES256")
        .presigned(60)
        .send()
        .fails(501, "NotImplemented");
}

#[test]
fn a_bucket_must_have_the_owner_that_a_request_expects() {
    let s3 = S3::shared();
    s3.bucket("owned");
    let put = |name: &str, owner: &str| s3.put("/owned/copy").header(name, owner);

    s3.put("/owned/a").header("x-amz-expected-bucket-owner", "dev").send().succeeds();
    put("x-amz-expected-bucket-owner", "eve").send().fails(403, "AccessDenied");

    let copy = |owner| {
        put("x-amz-source-expected-bucket-owner", owner)
            .header("x-amz-copy-source", "owned/a")
            .send()
    };
    copy("eve").fails(403, "AccessDenied");
    copy("dev").succeeds();
}

#[test]
fn an_xml_body_is_bounded_and_matches_its_digests() {
    let s3 = S3::shared();
    s3.bucket("documents");
    s3.put("/documents/a").send().succeeds();
    let document = "<Delete><Object><Key>a</Key></Object></Delete>";
    let delete = |s3: &S3| s3.post("/documents?delete").body(document);

    delete(&s3)
        .header("content-md5", BASE64_STANDARD.encode([0; 16]))
        .send()
        .fails(400, "BadDigest");
    delete(&s3).header("x-amz-checksum-crc32", "AAAAAA==").send().fails(400, "BadDigest");
    delete(&s3)
        .header("x-amz-content-sha256", "0".repeat(64))
        .send()
        .fails(400, "XAmzContentSHA256Mismatch");

    // The body's limit is 2 MiB.
    for s3 in [&s3, &s3.anonymous()] {
        delete(s3)
            .header("content-length", "2097153")
            .send()
            .fails(400, "MaxMessageLengthExceeded");
    }
    // The hash of an empty body is checked too.
    s3.put("/undocumented")
        .header("x-amz-content-sha256", "0".repeat(64))
        .send()
        .fails(400, "XAmzContentSHA256Mismatch");
    s3.head("/documents/a").send().succeeds();

    // A body of exactly 2 MiB is accepted.
    delete(&s3)
        .body(format!("{document}{}", " ".repeat(2_097_152 - document.len())))
        .send()
        .succeeds();
    s3.head("/documents/a").send().fails(404, "");
}

/// A text field of an HTML form.
#[derive(Clone, Copy)]
struct Field<'a> {
    name: &'a str,
    value: &'a str,
}

const PRIVATE_ACL: Field<'static> = Field { name: "acl", value: "private" };

/// Returns a browser's POST upload of `cat.jpg`, with these names and values as its fields.
fn form(s3: &S3, bucket: &str, fields: &[(&str, &str)], file: &[u8]) -> Request {
    let fields: String = fields
        .iter()
        .map(|(name, value)| {
            format!("--edge\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n")
        })
        .collect();
    let head =
        "--edge\r\nContent-Disposition: form-data; name=\"file\"; filename=\"cat.jpg\"\r\n\r\n";

    let request = s3
        .anonymous()
        .post(&format!("/{bucket}"))
        .header("content-type", "multipart/form-data; boundary=edge");
    request.body([fields.as_bytes(), head.as_bytes(), file, b"\r\n--edge--\r\n"].concat())
}

/// Returns a form that was signed an hour ago.
///
/// Its policy allows keys below `in/`, and any value in the extra `field`.
fn signed_form(s3: &S3, bucket: &str, key: &str, field: Field<'_>, file: &[u8]) -> Request {
    form_with_prefix(s3, bucket, key, field, "", file)
}

/// Returns a browser's POST upload that was signed an hour ago.
///
/// Its policy requires a key below `in/`, and a value of `field` that starts with `prefix`.
fn form_with_prefix(
    s3: &S3,
    bucket: &str,
    key: &str,
    field: Field<'_>,
    prefix: &str,
    file: &[u8],
) -> Request {
    let Field { name, value } = field;
    sign_form(s3, bucket, &[("key", key, "in/"), (name, value, prefix)], file)
}

/// Returns a browser's POST upload of some text, signed with a key that may have a session `token`.
pub(super) fn form_for_any_key(s3: &S3, bucket: &str, key: &str, token: Option<&str>) -> Request {
    let mut fields = vec![("key", key, "")];
    fields.extend(token.map(|token| ("x-amz-security-token", token, "")));
    sign_form(s3, bucket, &fields, b"text")
}

/// Signs a form an hour ago. Each field has a name, a value, and the prefix that the policy requires.
fn sign_form(s3: &S3, bucket: &str, fields: &[(&str, &str, &str)], file: &[u8]) -> Request {
    let signer = signer(s3, -3600);
    let algorithm = "AWS4-HMAC-SHA256";
    let credential = signer.credential();
    let mut conditions = vec![json!({ "bucket": bucket })];
    conditions.extend(
        fields.iter().map(|(name, _, prefix)| json!(["starts-with", format!("${name}"), prefix])),
    );
    conditions.extend([
        json!({ "x-amz-algorithm": algorithm }),
        json!({ "x-amz-credential": credential }),
        json!({ "x-amz-date": signer.date }),
    ]);

    let policy = json!({ "expiration": "2200-01-01T00:00:00Z", "conditions": conditions });
    let policy = BASE64_STANDARD.encode(policy.to_string());
    let signature = signer.sign_text(&policy);
    let mut fields = Vec::from_iter(fields.iter().map(|&(name, value, _)| (name, value)));
    fields.extend([
        ("policy", policy.as_str()),
        ("x-amz-algorithm", algorithm),
        ("x-amz-credential", &credential),
        ("x-amz-date", &signer.date),
        ("x-amz-signature", &signature),
    ]);
    form(s3, bucket, &fields, file)
}

#[test]
fn a_form_stores_its_file_if_its_policy_allows_that() {
    let s3 = S3::shared();
    s3.bucket("forms");

    // The file ends with many near misses of the form's boundary.
    let file = [bytes(3_000_000, 1), b"\r\n--edg".repeat(30_000)].concat();
    signed_form(&s3, "forms", "in/${filename}", PRIVATE_ACL, &file).send().succeeds();
    assert!(s3.get("/forms/in/cat.jpg").send().succeeds().body == file);

    let tags = "<Tagging><TagSet><Tag><Key>a \
                b</Key><Value>c<![CDATA[=d]]></Value></Tag></TagSet></Tagging>";
    signed_form(&s3, "forms", "in/tagged", Field { name: "tagging", value: tags }, b"")
        .send()
        .succeeds();
    assert_eq!(s3.get("/forms/in/tagged?tagging").send().succeeds().value("Value"), "c=d");

    // The signed policy allows only keys below `in/`.
    signed_form(&s3, "forms", "out/a", PRIVATE_ACL, b"text").send().fails(403, "AccessDenied");
    let send_with = |name: &str, value: &str| {
        signed_form(&s3, "forms", "in/a", Field { name, value }, b"text").send()
    };
    send_with("acl", "public-read").fails(400, "AccessControlListNotSupported");
    send_with("x-amz-checksum-crc32", "AAAAAA==").fails(400, "BadDigest");
    send_with("x-amz-server-side-encryption", "AES256").fails(501, "NotImplemented");
    send_with("x-amz-object-lock-event-hold", "ON").fails(501, "NotImplemented");

    // An unsigned form is refused, and so is one without its final boundary.
    form(&s3, "forms", &[("key", "in/a")], b"text").send().fails(403, "AccessDenied");
    let request = signed_form(&s3, "forms", "in/a", PRIVATE_ACL, b"text");
    s3.connect()
        .finish(&altered(request, "--edge--", "no edge!"))
        .fails(400, "MalformedPOSTRequest");
    assert_eq!(s3.get("/forms").send().values("Key"), ["in/cat.jpg", "in/tagged"]);
}

#[test]
fn a_form_may_have_any_boundary_repeated_fields_and_fields_after_its_file() {
    let s3 = S3::shared();
    s3.bucket("odd-forms");
    // Sends a signed form after a replacement in its body, with this boundary in its header.
    let send = |key: &str, boundary: &str, from: &str, to: &str| {
        let request = signed_form(&s3, "odd-forms", key, PRIVATE_ACL, b"text").bytes();
        let request = String::from_utf8(request).unwrap();
        form(&s3, "odd-forms", &[], b"")
            .header("content-type", format!("multipart/form-data; boundary={boundary}"))
            .body(request.split_once("\r\n\r\n").unwrap().1.replace(from, to))
            .send()
    };
    let part = "--edge\r\nContent-Disposition: form-data; name=";

    for boundary in ["*****".to_owned(), "b".repeat(80)] {
        send("in/a", &boundary, "--edge", &format!("--{boundary}")).succeeds();
    }
    send("in/a", "\"a;b\"", "--edge", "--a;b").succeeds();
    let submit = format!("{part}\"submit\"\r\n\r\nUpload\r\n--edge--");
    send("in/a", "\"edge\"", "--edge--", &submit).succeeds();
    let algorithm = format!("\"x-amz-algorithm\"\r\n\r\nAWS4-HMAC-SHA256\r\n{part}\"acl\"");
    send("in/a", "edge", "\"acl\"", &algorithm).succeeds();

    // Only the first variable is replaced, and only with the last component of the path.
    send("in/${filename}${filename}", "edge", "cat.jpg", "C:\\pets\\cat.jpg").succeeds();

    // The first form has another boundary than its header, and the second has no chosen file.
    send("in/b", "other", "cat", "dog").fails(400, "MalformedPOSTRequest");
    send("in/b", "edge", "cat.jpg", "").fails(400, "MalformedPOSTRequest");

    assert_eq!(s3.get("/odd-forms").send().values("Key"), ["in/a", "in/cat.jpg${filename}"]);
    assert_eq!(s3.get("/odd-forms/in/a").send().text(), "text");
}

/// The S3 library writes a form's response after the upload, and can fail then.
#[test]
fn a_form_that_cannot_be_answered_is_refused_before_its_upload() {
    let s3 = S3::shared();
    s3.bucket("mute-forms");
    let redirect = |value| Field { name: "success_action_redirect", value };
    let created = Field { name: "success_action_status", value: "201" };

    for form in [
        signed_form(&s3, "mute-forms", "in/a", redirect(""), b"text"),
        signed_form(&s3, "mute-forms", "in/a", redirect("/done.html"), b"text"),
        signed_form(&s3, "mute-forms", "in/\u{1}", created, b"text"),
        // The library's refusal would quote this key.
        signed_form(&s3, "mute-forms", "out/\u{1}", PRIVATE_ACL, b"text"),
    ] {
        form.send().fails(400, "InvalidArgument");
    }
    assert!(s3.get("/mute-forms?encoding-type=url").send().succeeds().values("Key").is_empty());
}

/// Ambiguous multipart headers or a list of content types cannot bypass a POST upload's policy.
#[test]
fn a_form_cannot_hide_a_field_or_a_content_type_from_its_policy() {
    let s3 = S3::shared();
    s3.bucket("hidden-fields");
    let tags = "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>";
    let ignored = "Content-Disposition: form-data; name=\"x-ignore-a\"";
    let tagging = "Content-Disposition: form-data; name=\"tagging\"";

    // Send a valid form with one more part in front, which has these headers and contains the tags.
    let send = |head: &str| {
        let request = signed_form(&s3, "hidden-fields", "in/a", PRIVATE_ACL, b"").bytes();
        let body = String::from_utf8(request).unwrap().split_once("\r\n\r\n").unwrap().1.to_owned();
        form(&s3, "hidden-fields", &[], b"")
            .body(format!("--edge\r\n{head}\r\n\r\n{tags}\r\n{body}"))
            .send()
    };

    // The policy does not allow tags. A part that has two names is refused as malformed.
    send(tagging).fails(403, "AccessDenied");
    for head in [
        format!("{tagging}\r\n{ignored}"),
        format!("{ignored}\n\n\r\n{tagging}"),
        format!("{tagging}\n{ignored}"),
    ] {
        send(&head).fails(400, "MalformedPOSTRequest");
    }

    // A name in an unrelated header has no effect.
    send(&format!("X: y name=\"tagging\"\r\n{ignored}")).succeeds();
    assert!(s3.get("/hidden-fields/in/a?tagging").send().succeeds().values("Key").is_empty());

    // The policy requires the prefix `image/`, which every type in a list must have.
    let send_with_types = |types: &str| {
        let field = Field { name: "Content-Type", value: types };
        form_with_prefix(&s3, "hidden-fields", "in/b", field, "image/", b"").send()
    };
    send_with_types("image/png,text/html").fails(403, "AccessDenied");
    send_with_types("image/png, image/gif").succeeds();
}

#[test]
fn an_upload_of_a_range_is_not_taken_for_the_whole_object() {
    let s3 = S3::shared();
    s3.bucket("ranged-uploads");
    s3.put("/ranged-uploads/a")
        .header("content-range", "bytes 4-7/8")
        .body("text")
        .send()
        .fails(501, "NotImplemented");
}

/// The trash that the quota gives up counts for the writer, so no upload has to slow down.
#[test]
fn repeated_overwrites_do_not_wait_for_the_trash_of_their_quota() {
    let s3 = S3::shared();
    s3.cluster.run(&["quota", &s3.bucket("full-trash"), "--bytes", "1MiB"]).succeeds();
    for round in 0..12 {
        assert_eq!(s3.put("/full-trash/a").body(bytes(400_000, round)).send().status, 200);
    }
}

/// Imports a key for `dev`, and returns an S3 client that signs with it.
fn import(s3: &S3, id: &str, secret: &str) -> S3 {
    let mut command = s3.cluster.command(&["s3", "key", "import", id, "--user", "dev"]);
    let mut child = command.stdin(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(secret.as_bytes()).unwrap();
    CommandResult::wait(child).succeeds();
    S3 { key: Some(Key { id: id.to_owned(), secret: secret.to_owned() }), ..s3.clone() }
}

#[test]
fn a_form_with_signature_version_2_must_expire_within_a_week() {
    let s3 = import(&S3::shared(), "old-forms", "a-fixed-secret");
    s3.bucket("old-forms");

    let policy = BASE64_STANDARD
        .encode(r#"{"expiration":"2200-01-01T00:00:00Z","conditions":[{"key":"a"}]}"#);
    let fields = [
        ("key", "a"),
        ("AWSAccessKeyId", "old-forms"),
        ("policy", &policy),
        // The signature is the policy's HMAC-SHA1 under the imported secret.
        ("signature", "a/idf0N5kTRtf4EDmEsJFCyjFVs="),
    ];
    assert!(
        form(&s3, "old-forms", &fields, b"text")
            .send()
            .fails(403, "AccessDenied")
            .text()
            .contains("seven days")
    );

    // The same form is invalid if its expiry date has a space in place of the `T`.
    let policy_with_space = BASE64_STANDARD
        .encode(r#"{"expiration":"2200-01-01 00:00:00+00:00","conditions":[{"key":"a"}]}"#);
    form(
        &s3,
        "old-forms",
        &[fields[0], fields[1], ("policy", &policy_with_space), fields[3]],
        b"text",
    )
    .send()
    .fails(400, "InvalidPolicyDocument");

    // A form that has not expired gets as far as its signature, which is for another policy.
    let date = signer(&s3, 2 * DAY).date;
    let expiration = format!("{}-{}-{}T00:00:00Z", &date[..4], &date[4..6], &date[6..8]);
    let current_policy = BASE64_STANDARD
        .encode(format!(r#"{{"expiration":"{expiration}","conditions":[{{"key":"a"}}]}}"#));
    form(&s3, "old-forms", &[fields[0], fields[1], ("policy", &current_policy), fields[3]], b"")
        .send()
        .fails(403, "SignatureDoesNotMatch");
    s3.head("/old-forms/a").send().fails(404, "");
}

#[test]
fn forms_are_streamed_within_the_sizes_of_their_policy() {
    let gateway = GatewayProcess::start(&S3::shared(), &[]);
    let s3 = &gateway.s3;
    let file = bytes(17 << 20, 1);
    s3.bucket("large-forms");
    signed_form(s3, "large-forms", "in/a", PRIVATE_ACL, &file).send().succeeds();
    assert!(s3.get("/large-forms/in/a").send().succeeds().body == file);

    // Refuse a form that announces 6 GiB, and one with a text field of 70 kB.
    let oversized_form = form(s3, "large-forms", &[("key", "a")], b"")
        .header("content-length", (6_u64 << 30).to_string());
    oversized_form.send().fails(400, "EntityTooLarge");
    form(s3, "any", &[("key", &"k".repeat(70_000))], b"").send().fails(400, "MalformedPOSTRequest");

    // Make the bucket public, so that an unsigned form can bring a policy with a size range.
    s3.put("/large-forms?acl").header("x-amz-acl", "public-read-write").send().succeeds();
    let policy = r#"{"expiration":"2200-01-01T00:00:00Z","conditions":[{"key":"b"},["content-length-range",200000,300000]]}"#;
    let send = |size: usize| {
        form(
            s3,
            "large-forms",
            &[("key", "b"), ("policy", &BASE64_STANDARD.encode(policy))],
            &file[..size],
        )
        .send()
    };

    send(199_999).fails(400, "EntityTooSmall");
    send(300_001).fails(400, "EntityTooLarge");
    s3.head("/large-forms/b").send().fails(404, "");

    for size in [200_000, 300_000] {
        send(size).succeeds();
        assert!(s3.get("/large-forms/b").send().body == file[..size]);
    }
}

/// Tests guarantee A153 (`docs/reference/guarantees.md`).
///
/// The same key id is imported with several secrets in turn. A cached old secret must never work.
#[test]
fn a_gateway_notices_at_once_that_a_key_it_remembers_was_revoked_or_replaced() {
    let s3 = S3::shared();
    s3.bucket("replaced-keys");
    let revoke = || s3.cluster.run(&["s3", "key", "revoke", "replaced"]).succeeds();
    let put = |s3: &S3| s3.put("/replaced-keys/a").body("text").send();

    let first = import(&s3, "replaced", "first-secret");
    put(&first).succeeds();

    revoke();
    let second = import(&s3, "replaced", "second-secret");
    put(&second).succeeds();
    put(&first).fails(403, "SignatureDoesNotMatch");

    revoke();
    import(&s3, "replaced", "third-secret");
    second.get("/replaced-keys/a").send().fails(403, "SignatureDoesNotMatch");
    let third = S3 {
        key: Some(Key { id: "replaced".to_owned(), secret: "third-secret".to_owned() }),
        ..s3.clone()
    };
    put(&third).succeeds();

    // A HEAD, whose errors have no body, also makes the gateway fetch the key again.
    revoke();
    import(&s3, "replaced", "fourth-secret").head("/replaced-keys/a").send().succeeds();
    revoke();
    import(&s3, "replaced", "third-secret");
    put(&third).succeeds();

    revoke();
    put(&third).fails(403, "InvalidAccessKeyId");
}

/// The gateway soon refuses a revoked key before `100 Continue`, so it buffers no body for it.
#[test]
fn a_revoked_key_soon_takes_no_memory_even_if_its_requests_never_reach_the_leader() {
    let s3 = import(&S3::shared(), "stolen", "a-stolen-secret");
    s3.get("/").send().succeeds();

    s3.cluster.run(&["s3", "key", "revoke", "stolen"]).succeeds();
    wait_until("the gateway refuses the key", || {
        let upload =
            s3.put("/any/a").header("content-length", "1000000").header("expect", "100-continue");
        upload.send_on(&mut s3.connect()).status == 403
    });
}

/// The gateway caches valid access keys, and rate-limits its lookups of unknown ones.
#[test]
#[allow(clippy::disallowed_methods, reason = "this test runs outside of nodes")]
fn unknown_keys_reach_the_leader_at_a_bounded_rate_and_known_ones_seldom() {
    let gateway = GatewayProcess::start(&S3::shared(), &[]);
    let s3 = &gateway.s3;

    for _ in 0..10 {
        s3.get("/").send().succeeds();
    }
    assert!(gateway.metric("key_fetches_total") <= 2.0);

    // Send all requests before reading any response.
    let start = std::time::Instant::now();
    let unknown_signer =
        |number| Signer::new(&Key { id: format!("unknown-{number}"), secret: String::new() }, 0);
    let flood: Vec<_> = (0..200)
        .map(|number| (s3.connect(), s3.get("/").signed_by(unknown_signer(number))))
        .collect();
    let mut connections = Vec::new();
    for (mut connection, request) in flood {
        connection.write(&request.bytes());
        connections.push(connection);
    }

    for mut connection in connections {
        connection.response().fails(403, "InvalidAccessKeyId");
    }
    assert!(start.elapsed().as_millis() >= 1000, "200 keys were fetched in {:?}", start.elapsed());
}
