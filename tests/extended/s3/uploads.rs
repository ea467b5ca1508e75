//! Tests guarantee A152: a body that is truncated, or that does not match its digests, stores
//! nothing.

use base64::prelude::{BASE64_STANDARD, Engine};
use dfs_tests::cluster::{TIMEOUT, bytes, executable, wait_within};
use dfs_tests::s3::gateway::GatewayProcess;
use dfs_tests::s3::signature::{Signer, sha256};
use dfs_tests::s3::{Response, S3};
use sha2::{Digest, Sha256};

/// One size for each code path of the gateway: empty, hashed inline, buffered, and streamed in two
/// chunks.
const SIZES: [usize; 4] = [0, 100, 200_000, 5_000_000];
const CHECKSUM: &str = "x-amz-checksum-sha256";

fn checksum(content: &[u8]) -> String {
    BASE64_STANDARD.encode(Sha256::digest(content))
}

/// Checks that a bucket has no object, and no upload that still takes space.
#[track_caller]
fn assert_empty(s3: &S3, bucket: &str) {
    assert_eq!(s3.get(&format!("/{bucket}")).send().succeeds().values("Key"), [""; 0]);

    // Poll, because the gateway responds without waiting for a slow abort.
    wait_within(TIMEOUT, "no upload is open", || {
        s3.cluster.json(&["list", "--all", "--prefix", &format!("{bucket}/")])["open_uploads"]
            == serde_json::json!([])
    });
}

#[test]
fn a_body_with_a_wrong_digest_stores_nothing() {
    let s3 = S3::shared();
    s3.put("/digests").header("x-amz-acl", "public-read-write").send().succeeds();

    for content in SIZES.map(|size| bytes(size, 1)) {
        let put = |s3: &S3, name: &str, value: &str| {
            s3.put("/digests/a").header(name, value).body(&content).send()
        };
        put(&s3, "content-md5", &BASE64_STANDARD.encode([1; 16])).fails(400, "BadDigest");
        put(&s3, CHECKSUM, &checksum(b"other")).fails(400, "BadDigest");
        for s3 in [&s3, &s3.anonymous()] {
            put(s3, "x-amz-content-sha256", &sha256("other"))
                .fails(400, "XAmzContentSHA256Mismatch");
        }
    }

    // Refuse a malformed digest, an unsupported algorithm, and two checksums at once.
    let put = |name: &str, value: &str| s3.put("/digests/a").header(name, value).body("123456789");
    put("content-md5", "short").send().fails(400, "InvalidDigest");
    put("x-amz-checksum-sha512", "AAAA").send().fails(501, "NotImplemented");
    put("x-amz-checksum-crc32", "y/Q5Jg==")
        .header(CHECKSUM, "AAAA")
        .send()
        .fails(400, "InvalidRequest");
    assert_empty(&s3, "digests");

    // Each digest is correct for "123456789", so it must reject a body that differs in one byte.
    for (name, digest) in [
        ("content-md5", "JfnnlDI7RTiF9RgfG2JNCw=="),
        ("x-amz-checksum-crc32", "y/Q5Jg=="),
        ("x-amz-checksum-crc32c", "4waSgw=="),
        ("x-amz-checksum-crc64nvme", "rosUhgp5mIg="),
        ("x-amz-checksum-sha1", "98O8HYCOBHMq32eZZczDTKeuNEE="),
        (CHECKSUM, &checksum(b"123456789")),
    ] {
        put(name, digest).send().succeeds();
        put(name, digest).body("123456780").send().fails(400, "BadDigest");
    }
    assert_eq!(s3.get("/digests/a").send().text(), "123456789");
}

#[test]
fn a_body_that_is_cut_off_stores_nothing() {
    let s3 = S3::shared();
    s3.bucket("cut-off");

    for size in &SIZES[1..] {
        let put = || s3.put("/cut-off/a").body(bytes(*size, 2));
        for request in
            [put(), put().header("x-amz-content-sha256", "UNSIGNED-PAYLOAD"), put().presigned(60)]
        {
            // Send everything but the last byte, and close the connection.
            let whole_request = request.bytes();
            s3.connect()
                .finish(&whole_request[..whole_request.len() - 1])
                .fails(400, "IncompleteBody");
        }
    }

    assert_empty(&s3, "cut-off");
}

/// The state for signing chunks. Each signature covers the previous one.
struct SignatureChain {
    signer: Signer,
    last_signature: String,
}

/// An upload in `aws-chunked` encoding, with a checksum as its trailer.
struct ChunkedUpload<'a> {
    s3: &'a S3,
    head: Vec<u8>,
    /// Absent if the chunks are not signed.
    chain: Option<SignatureChain>,
    body: Vec<u8>,
}

impl<'a> ChunkedUpload<'a> {
    /// Builds the request head for `length` bytes. With `is_signed`, each chunk gets a signature
    /// too.
    fn new(s3: &'a S3, target: &str, length: usize, is_signed: bool) -> ChunkedUpload<'a> {
        let kind = if is_signed { "AWS4-HMAC-SHA256" } else { "UNSIGNED" };
        let mut request = s3
            .put(target)
            .header("content-encoding", "aws-chunked")
            .header("x-amz-content-sha256", format!("STREAMING-{kind}-PAYLOAD-TRAILER"))
            .header("x-amz-decoded-content-length", length.to_string())
            .header("x-amz-trailer", CHECKSUM);

        // Sign the head and the chunks with the same signer, so that they have the same date.
        let signer = s3.key.as_ref().map(|key| Signer::new(key, 0));
        if let Some(signer) = &signer {
            request = request.signed_by(signer.clone());
        }
        let head = request.open_head();

        let chain = match signer {
            Some(signer) if is_signed => {
                Some(SignatureChain { signer, last_signature: head.signature })
            }
            _ => None,
        };
        ChunkedUpload { s3, head: head.bytes, chain, body: Vec::new() }
    }

    /// Returns `label` followed by the next signature, or nothing if the chunks are not signed.
    ///
    /// `kind` is `-PAYLOAD` for a chunk and `-TRAILER` for the trailer. The signature covers the
    /// previous signature and `digests`.
    fn sign(&mut self, kind: &str, label: &str, digests: &str) -> String {
        let Some(SignatureChain { signer, last_signature }) = &mut self.chain else {
            return String::new();
        };

        *last_signature = signer.sign(kind, &format!("{last_signature}\n{digests}"));
        format!("{label}{last_signature}")
    }

    /// Adds a chunk with its length and signature. An empty chunk marks the end of the content.
    fn chunk(mut self, chunk: &[u8]) -> Self {
        // AWS specifies the signed text as the hash of an empty string, followed by the chunk's
        // hash.
        let signature = self.sign(
            "-PAYLOAD",
            ";chunk-signature=",
            &format!("{}\n{}", sha256(""), sha256(chunk)),
        );
        self.body.extend(format!("{:x}{signature}\r\n", chunk.len()).bytes());
        self.raw(chunk).raw(if chunk.is_empty() { b"" } else { b"\r\n" })
    }

    /// Adds bytes to the body without encoding them.
    fn raw(mut self, bytes: &[u8]) -> Self {
        self.body.extend_from_slice(bytes);
        self
    }

    /// Adds the last chunk, and the checksum of `content`.
    fn trailer(self, content: &[u8]) -> Self {
        let mut upload = self.chunk(b"");
        let trailer = format!("{CHECKSUM}:{}", checksum(content));
        let signature = upload.sign(
            "-TRAILER",
            "\r\nx-amz-trailer-signature:",
            &sha256(format!("{trailer}\n")),
        );
        upload.raw(format!("{trailer}{signature}\r\n\r\n").as_bytes())
    }

    /// Sends the head and the body so far as a complete HTTP request.
    fn send(self) -> Response {
        let length = format!("content-length: {}\r\n\r\n", self.body.len());
        self.s3.connect().complete(&[&self.head, length.as_bytes(), &self.body].concat())
    }
}

#[test]
fn a_chunked_body_needs_all_its_bytes_its_last_chunk_and_a_right_trailer() {
    let s3 = S3::shared();
    s3.put("/chunked").header("x-amz-acl", "public-read-write").send().succeeds();
    let cases = || {
        [false, true]
            .into_iter()
            .flat_map(|is_signed| [100, 5_000_000].map(|size| (is_signed, bytes(size, 3))))
    };

    for (is_signed, content) in cases() {
        let (first, second) = content.split_at(content.len() - 60);
        let partial_upload =
            || ChunkedUpload::new(&s3, "/chunked/a", content.len(), is_signed).chunk(first);
        // Bytes are missing, first without and then with a trailer.
        partial_upload().send().fails(400, "IncompleteBody");
        partial_upload().trailer(first).send().fails(400, "IncompleteBody");
        // The final empty chunk is missing, and then the trailer.
        partial_upload().chunk(second).send().fails(400, "IncompleteBody");
        partial_upload().chunk(second).chunk(b"").raw(b"\r\n").send().fails(400, "IncompleteBody");
        // There are more bytes than announced.
        partial_upload()
            .chunk(second)
            .chunk(b"more")
            .trailer(&content)
            .send()
            .fails(400, "IncompleteBody");
        // The trailer has the wrong checksum.
        partial_upload().chunk(second).trailer(first).send().fails(400, "BadDigest");
    }

    // Change a byte after its chunk was signed.
    let mut forgery = ChunkedUpload::new(&s3, "/chunked/a", 4, true).chunk(b"text");
    let last_letter = forgery.body.len() - 3;
    forgery.body[last_letter] = b'!';
    forgery.trailer(b"tex!").send().fails(403, "SignatureDoesNotMatch");

    // Anonymous requests cannot use this encoding.
    let anonymous = s3.anonymous();
    ChunkedUpload::new(&anonymous, "/chunked/a", 1, false)
        .chunk(b"a")
        .trailer(b"a")
        .send()
        .fails(501, "NotImplemented");
    assert_empty(&s3, "chunked");

    // Complete uploads succeed, including empty ones.
    for (is_signed, content) in cases().chain([(false, Vec::new()), (true, Vec::new())]) {
        let upload = ChunkedUpload::new(&s3, "/chunked/a", content.len(), is_signed);
        let response = content
            .chunks(3_000_000)
            .fold(upload, ChunkedUpload::chunk)
            .trailer(&content)
            .send()
            .succeeds();
        assert_eq!(response.header(CHECKSUM), Some(checksum(&content).as_str()));
        assert!(s3.get("/chunked/a").send().succeeds().body == content);
    }
}

/// Replays of a captured head with other bytes all fail, and do not lock out the real request.
#[test]
fn only_the_replays_of_a_request_with_forged_chunks_are_refused() {
    let s3 = S3::shared();
    s3.bucket("replayed-chunks");
    let upload = ChunkedUpload::new(&s3, "/replayed-chunks/a", 4, true).chunk(b"text");
    let last_letter = upload.body.len() - 3;
    let upload = upload.trailer(b"text");

    for letter in 0..b't' {
        let mut body = upload.body.clone();
        body[last_letter] = letter;
        let replay = ChunkedUpload { s3: &s3, head: upload.head.clone(), chain: None, body };
        replay.send().fails(403, "SignatureDoesNotMatch");
    }
    upload.send().succeeds();
}

#[test]
fn a_slow_signed_chunk_keeps_no_other_upload_waiting() {
    const CHUNK_BYTES_MAX: usize = 16 << 20;
    let s3 = S3::shared().new_user("trickler");
    let content = bytes(600_000, 8);
    s3.bucket("trickled");

    // Begin a chunk that is as large as the user's share of the memory.
    let head = ChunkedUpload::new(&s3, "/trickled/slow", CHUNK_BYTES_MAX, true).head;
    let mut connection = s3.connect();
    connection.write(&head);
    connection.write(format!("content-length: {}\r\n\r\n", CHUNK_BYTES_MAX + 400).as_bytes());
    connection.write(format!("{CHUNK_BYTES_MAX:x};chunk-signature={}\r\n", sha256("")).as_bytes());
    connection.write(&vec![0; CHUNK_BYTES_MAX / 2]);

    let upload = ChunkedUpload::new(&s3, "/trickled/fast", content.len(), true);
    upload.chunk(&content).trailer(&content).send().succeeds();
    assert!(s3.get("/trickled/fast").send().body == content);
}

#[test]
fn an_upload_succeeds_without_a_usable_spool_directory() {
    let mut command = executable();
    command.env("TMPDIR", "/dev/null/missing");
    let gateway = GatewayProcess::start_with(command, &S3::shared(), &[]);
    let s3 = &gateway.s3;
    let content = bytes(600_000, 9);
    s3.bucket("unspooled");

    let upload = ChunkedUpload::new(s3, "/unspooled/a", content.len(), true);
    upload.chunk(&content).trailer(&content).send().succeeds();
    assert!(s3.get("/unspooled/a").send().body == content);
    wait_within(TIMEOUT, "the gateway warns", || gateway.log().contains("set TMPDIR"));
}

#[test]
fn no_huge_chunk_is_held_in_memory() {
    let gateway = GatewayProcess::start(&S3::shared(), &["--memory-bytes", "32MiB"]);
    let s3 = &gateway.s3;
    let content = vec![7; 96 << 20];
    s3.bucket("huge-chunks");
    let upload = |is_signed| ChunkedUpload::new(s3, "/huge-chunks/a", content.len(), is_signed);

    // The gateway refuses a signed chunk of more than 16 MiB, and an endless chunk header.
    upload(true)
        .raw(format!("1000001;chunk-signature={}\r\n", sha256("")).as_bytes())
        .send()
        .fails(400, "EntityTooLarge");
    upload(false).raw(&[b'0'; 10_000]).send().fails(400, "IncompleteBody");

    // The gateway streams an unsigned chunk.
    let peak_before_mib = gateway.peak_memory_mib();
    upload(false).chunk(&content).trailer(&content).send().succeeds();
    let growth_mib = gateway.peak_memory_mib() - peak_before_mib;
    assert!(growth_mib < 64, "the gateway has grown by {growth_mib} MiB");
}

#[test]
fn an_upload_reaches_a_bucket_that_another_gateway_has_created_again() {
    let s3 = S3::shared();
    let other = s3.through("gateway-2");
    other.bucket("created-again");

    for size in SIZES {
        // The GET makes the first gateway cache the bucket, which the second one then recreates.
        s3.get("/created-again/a").send().fails(404, "NoSuchKey");
        other.delete("/created-again").send().succeeds();
        other.bucket("created-again");
        s3.put("/created-again/a").body(bytes(size, 4)).send().succeeds();
        assert!(other.get("/created-again/a").send().succeeds().body == bytes(size, 4));
        other.delete("/created-again/a").send().succeeds();
    }
}

#[test]
fn an_upload_that_cannot_fit_is_refused_before_its_body_is_sent() {
    let s3 = S3::shared();
    s3.bucket("unfit");
    s3.put("/unfit/file").body("x").send().succeeds();
    s3.cluster.run(&["quota", "unfit", "--bytes", "100KiB"]).succeeds();
    let upload = s3.post("/unfit/parts?uploads").send().value("UploadId");
    let part = format!("/unfit/parts?partNumber=1&uploadId={upload}");
    let long_name = format!("/unfit/{}", "n".repeat(256));

    let announce = |s3: &S3, target: &str, size: u64| {
        let request = s3.put(target).header("content-length", size.to_string());
        let request = request.header("x-amz-content-sha256", "UNSIGNED-PAYLOAD");
        request.header("expect", "100-continue").send_on(&mut s3.connect())
    };
    for (target, size, status, code) in [
        ("/unfit/a", 300 << 40, 400, "EntityTooLarge"),
        (&part, 300 << 40, 400, "EntityTooLarge"),
        ("/unfit/a", 200 << 10, 403, "QuotaExceeded"),
        ("/unfit/a", 200 << 20, 403, "QuotaExceeded"),
        (&part, 200 << 20, 403, "QuotaExceeded"),
        (&long_name, 1, 400, "KeyTooLongError"),
        ("/unfit/a//b", 1, 400, "InvalidArgument"),
        ("/unfit/directory/", 1, 400, "InvalidArgument"),
        ("/unfit/file/below", 1, 409, "KeyConflict"),
        ("/unfit-missing/a", 1, 404, "NoSuchBucket"),
    ] {
        announce(&s3, target, size).fails(status, code);
    }
    announce(&s3.anonymous(), "/unfit/a", 1).fails(403, "AccessDenied");
    assert_eq!(announce(&s3, "/unfit/a", 50 << 10).status, 100);
}
