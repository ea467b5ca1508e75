//! Tests requests that common clients send by default, but that the S3 library would refuse.

use dfs_tests::s3::S3;
use dfs_tests::s3::signature::Signer;

/// Unusual header values, such as UTF-8 or invalid ranges, are tolerated but still authenticated.
#[test]
fn odd_headers_pass_and_still_need_a_right_signature() {
    let s3 = S3::shared();
    s3.bucket("odd-headers");
    let disposition = "attachment; filename=\"ü.txt\"";
    let put = |s3: &S3| {
        let put = s3
            .put("/odd-headers/a")
            .header("content-disposition", disposition)
            .header("expires", "0");
        put.header("x-amz-storage-class", "REDUCED_REDUNDANCY").body("0123456789")
    };

    // The upload fails without a key, with a wrong secret, and with an altered body.
    put(&s3.anonymous()).send().fails(403, "AccessDenied");
    let mut forger = s3.clone();
    forger.key.as_mut().unwrap().secret.push('x');
    assert!(
        put(&forger).send().fails(403, "SignatureDoesNotMatch").value("Message").contains("secret")
    );
    let altered_request =
        String::from_utf8(put(&s3).bytes()).unwrap().replace("0123456789", "9876543210");
    s3.connect().finish(altered_request.as_bytes()).fails(400, "XAmzContentSHA256Mismatch");
    put(&s3).send().succeeds();

    // Unsupported ranges and invalid dates are ignored.
    let get = |name, value| s3.get("/odd-headers/a").header(name, value);
    for response in [
        get("range", "bytes=0-1,4-5").send(),
        get("range", "lines=1").presigned(60).send(),
        get("if-modified-since", "never").send(),
    ] {
        assert_eq!(
            (response.status, response.header("content-disposition"), response.header("expires")),
            (200, Some(disposition), Some("0"))
        );
    }

    // Only a signed request may override a response header.
    let get_with_filename = |s3: &S3| {
        s3.get("/odd-headers/a").query("response-content-disposition", "attachment; filename=ö")
    };
    assert_eq!(
        get_with_filename(&s3).presigned(60).send().succeeds().header("content-disposition"),
        Some("attachment; filename=ö")
    );
    get_with_filename(&s3.anonymous()).send().fails(400, "InvalidRequest");

    // Dates in other common formats are understood.
    for date in
        ["Tuesday, 01-Jan-19 00:00:00 GMT", "Tue Jan  1 00:00:00 2019", "2019-01-01T00:00:00Z"]
    {
        let refusal = get("if-unmodified-since", date).send().fails(412, "PreconditionFailed");
        assert_eq!(refusal.value("Condition"), "If-Unmodified-Since");
    }
}

/// The gateway accepts the region `US` that s3cmd sends, and still checks the signature and body.
#[test]
fn the_region_of_s3cmd_passes_and_still_needs_a_right_signature_and_body() {
    let s3 = S3::shared();
    s3.bucket("odd-region");
    // A non-empty `secret_suffix` makes the secret wrong.
    let put = |secret_suffix: &str| {
        let mut signer = Signer { region: "US", ..super::guard::signer(&s3, 0) };
        signer.key.secret += secret_suffix;
        s3.put("/odd-region/a").body("signed-bytes").signed_by(signer)
    };

    put("x").send().fails(403, "SignatureDoesNotMatch");
    let altered_request =
        String::from_utf8(put("").bytes()).unwrap().replace("signed-bytes", "forged-bytes");
    s3.connect().finish(altered_request.as_bytes()).fails(400, "XAmzContentSHA256Mismatch");

    put("").send().succeeds();
    assert_eq!(s3.get("/odd-region/a").send().text(), "signed-bytes");

    // The S3 library strips the error that tells a refused region from a wrong signature of a HEAD.
    for (secret_suffix, status) in [("", 200), ("x", 403)] {
        let mut signer = Signer { region: "US", ..super::guard::signer(&s3, 0) };
        signer.key.secret += secret_suffix;
        let head = || s3.head("/odd-region/a").signed_by(signer.clone());
        assert_eq!(head().send().status, status);
        assert_eq!(head().presigned(60).send().status, status);
    }
}

/// No malformed HEAD is taken for one whose signature is valid and whose region was refused.
#[test]
fn a_malformed_head_with_a_wrong_signature_never_runs() {
    let s3 = S3::shared();
    s3.bucket("odd-heads");
    s3.put("/odd-heads/a").send().succeeds();
    let mut forger = Signer { region: "US", ..super::guard::signer(&s3, 0) };
    forger.key.secret.push('x');

    for (name, value) in [
        ("x-amz-content-sha256", "UNSIGNED-PAYLOAD"),
        ("x-amz-content-sha256", "STREAMING-AWS4-ECDSA-P256-SHA256-PAYLOAD"),
        ("x-amz-content-sha256", "nonsense"),
        ("x-amz-security-token", "nonsense"),
        ("x-amz-decoded-content-length", "nonsense"),
        ("x-amz-trailer", "nonsense"),
        ("if-match", "\u{fc}"),
        ("range", "nonsense"),
    ] {
        let head = || s3.head("/odd-heads/a").header(name, value).signed_by(forger.clone());
        assert!(head().send().status >= 400, "{name}: {value}");
        assert!(head().presigned(60).send().status >= 400, "{name}: {value}");
    }

    // For this service, s3s can respond with 400 between its key lookup and its comparison.
    let other_service = Signer { service: "sts", ..super::guard::signer(&s3, 0) };
    assert_eq!(s3.head("/odd-heads/a").signed_by(other_service).send().status, 400);
}

#[test]
fn an_expires_header_is_stored_as_a_standard_date_or_as_it_is() {
    let s3 = S3::shared();
    s3.bucket("odd-expiry");
    let date = "Tue, 01 Jan 2019 00:00:00 GMT";

    for (sent, stored) in [(date, date), ("Mon, 01 Jan 2019 00:00:00 GMT", date), ("-1", "-1")] {
        s3.put("/odd-expiry/a").header("expires", sent).send().succeeds();
        assert_eq!(s3.head("/odd-expiry/a").send().header("expires"), Some(stored));
    }

    let response = s3.get("/odd-expiry/a").query("response-expires", date).send();
    assert_eq!(response.header("expires"), Some(date));
}

/// The S3 library has default limits for all uploads, and for those that pass through it twice.
#[test]
fn the_s3_library_does_not_limit_the_size_of_an_upload() {
    let s3 = S3::shared();
    s3.bucket("odd-sizes");
    let put = || s3.put("/odd-sizes/a").header("content-disposition", "\u{fc}");
    put().body(vec![7; 2 << 20]).send().succeeds();

    let huge_upload = s3
        .put("/odd-sizes/b")
        .header("content-length", (6_u64 << 30).to_string())
        .header("expect", "100-continue");
    assert_eq!(huge_upload.send().status, 100);
}

/// The bucket policy that the MinIO client `mc` generates makes only the prefix `pub` public.
#[test]
fn a_prefix_is_public_as_mc_writes_it() {
    let s3 = S3::shared();
    s3.bucket("public-prefix");
    let policy = r#"{"Version":"2012-10-17","Statement":[
        {"Effect":"Allow","Principal":{"AWS":["*"]},"Action":["s3:GetBucketLocation"],"Resource":["arn:aws:s3:::public-prefix"]},
        {"Effect":"Allow","Principal":{"AWS":["*"]},"Action":["s3:ListBucket"],"Resource":["arn:aws:s3:::public-prefix"],
            "Condition":{"StringEquals":{"s3:prefix":["pub"]}}},
        {"Effect":"Allow","Principal":{"AWS":["*"]},"Action":["s3:GetObject"],"Resource":["arn:aws:s3:::public-prefix/pub*"]}]}"#;

    // Without that directory, the prefix may stand for the beginning of names.
    let set = |policy: &str| s3.put("/public-prefix?policy").body(policy).send();
    for policy in
        [policy, &policy.replace("/pub*", "/pub/*"), &policy.replace("\"pub\"", "\"pub/\"")]
    {
        assert!(set(policy).fails(501, "NotImplemented").text().contains("write pub/*"));
    }
    s3.put("/public-prefix/pub/").send().succeeds();
    set(policy).succeeds();

    // An object's ACL is accepted only if it agrees with the bucket's policy for that key.
    let put = |key: &str, acl| {
        s3.put(&format!("/public-prefix/{key}")).header("x-amz-acl", acl).body("text").send()
    };
    put("pub/new/a", "public-read").succeeds();
    put("secret", "private").succeeds();
    put("pub/b", "private").fails(400, "AccessControlListNotSupported");
    put("other", "public-read").fails(400, "AccessControlListNotSupported");

    let anonymous = s3.anonymous();
    anonymous.get("/public-prefix/pub/new/a").send().succeeds();
    assert_eq!(
        anonymous.get("/public-prefix").query("prefix", "pub/").send().values("Key"),
        ["pub/", "pub/new/a"]
    );
    anonymous.get("/public-prefix/secret").send().fails(403, "AccessDenied");
    anonymous.get("/public-prefix").send().fails(403, "AccessDenied");
}

#[test]
fn a_link_of_the_javascript_sdk_takes_any_body_despite_its_placeholder() {
    const EMPTY_SHA256: &str = "47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU=";
    let s3 = S3::shared();
    s3.bucket("placeholder");
    let put = |algorithm: &str, value: &str| {
        let name = format!("x-amz-checksum-{}", algorithm.to_lowercase());
        s3.put("/placeholder/a").query(&name, value).body("text")
    };
    let put_of_sdk = |algorithm: &str, value: &str| {
        put(algorithm, value).query("x-amz-sdk-checksum-algorithm", algorithm).presigned(60).send()
    };

    put_of_sdk("CRC32C", "AAAAAA==").succeeds();
    put_of_sdk("SHA256", EMPTY_SHA256).succeeds();

    // A checksum that the signer has chosen still counts.
    put_of_sdk("CRC32C", "AAAAAQ==").fails(400, "BadDigest");
    put("SHA256", EMPTY_SHA256).presigned(60).send().fails(400, "BadDigest");
}
