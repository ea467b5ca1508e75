//! Tests the headers that keep a bucket's pages away from the console's cookies.

use dfs_tests::s3::{Response, S3};

fn is_sandboxed(response: &Response) -> bool {
    response.header("content-security-policy").is_some_and(|policy| {
        policy.starts_with("sandbox")
            && !policy.contains("same-origin")
            && !policy.contains("escape")
    })
}

/// Tests guarantee A242 (`docs/reference/guarantees.md`).
#[test]
fn everything_but_documents_and_media_of_a_known_type_is_sandboxed() {
    let s3 = S3::shared();
    let bucket = s3.bucket("sandbox");
    let object = &format!("/{bucket}/object");
    let picture = &format!("/{bucket}/picture");
    s3.put(picture).header("content-type", "image/png").body("<script>").send().succeeds();

    // Returns the responses with a stored type, and with one that the link overrides.
    let responses = |media_type: &str| {
        s3.put(object).header("content-type", media_type).body("<script>").send().succeeds();
        let link = s3.get(picture).query("response-content-type", media_type).presigned(60);
        let range = s3.get(object).header("range", "bytes=0-3");
        [s3.get(object), range, link].map(|request| request.send().succeeds())
    };

    for media_type in [
        "text/html",
        "image/svg+xml",
        "application/xhtml+xml",
        "text/xml",
        "video/mp4+xml",
        "unknown/unknown",
        "image/png, text/html",
        "application/pdf;a=b,text/html",
        "text/html; a=image/png",
        "text/html; a=ü",
        "Multipart/X-Mixed-Replace; boundary=a",
    ] {
        for response in responses(media_type) {
            assert!(is_sandboxed(&response), "{media_type}");
            assert!(!response.header("content-type").unwrap().contains("boundary"));
        }
    }

    for media_type in ["application/pdf", "IMAGE/JPEG", "video/mp4; codecs=avc1", "audio/mpeg"] {
        for response in responses(media_type) {
            assert_eq!(response.header("content-security-policy"), None, "{media_type}");
            assert_eq!(response.header("x-content-type-options"), Some("nosniff"));
        }
    }

    for target in ["/", "/_health", &format!("/{bucket}"), &format!("/{bucket}/missing")] {
        assert!(is_sandboxed(&s3.get(target).send()), "{target}");
    }

    // A browser would add these headers to the picture in its cache.
    let unchanged = s3.get(picture).header("if-none-match", "*").send();
    assert_eq!((unchanged.status, unchanged.header("content-security-policy")), (304, None));
}
