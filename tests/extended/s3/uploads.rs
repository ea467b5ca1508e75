//! A152: a body that is cut off, or that does not match its digests, stores nothing.

use base64::prelude::{BASE64_STANDARD, Engine};
use dfs_tests::cluster::{TIMEOUT, bytes, wait_within};
use dfs_tests::s3::gateway::GatewayProcess;
use dfs_tests::s3::signature::{Signer, sha256};
use dfs_tests::s3::{Response, S3};
use sha2::{Digest, Sha256};

/// One size for each way through the gateway: empty, hashed at once, read whole, and streamed in two chunks.
const SIZES: [usize; 4] = [0, 100, 200_000, 5_000_000];
const CHECKSUM: &str = "x-amz-checksum-sha256";

fn checksum(content: &[u8]) -> String {
    BASE64_STANDARD.encode(Sha256::digest(content))
}

/// Checks that a bucket has no object, and no upload that still takes space.
#[track_caller]
fn assert_empty(s3: &S3, bucket: &str) {
    assert_eq!(s3.get(&format!("/{bucket}")).send().succeeds().values("Key"), [""; 0]);
    // The gateway does not delay its response for an abort that takes long.
    wait_within(TIMEOUT, "no upload is open", || {
        s3.cluster.json(&["list", "--all", "--prefix", &format!("{bucket}/")])["open_uploads"] == serde_json::json!([])
    });
}

#[test]
fn a_body_with_a_wrong_digest_stores_nothing() {
    let s3 = S3::shared();
    s3.put("/digests").header("x-amz-acl", "public-read-write").send().succeeds();
    for content in SIZES.map(|size| bytes(size, 1)) {
        let put = |s3: &S3, name: &str, value: &str| s3.put("/digests/a").header(name, value).body(&content).send();
        put(&s3, "content-md5", &BASE64_STANDARD.encode([1; 16])).fails(400, "BadDigest");
        put(&s3, CHECKSUM, &checksum(b"other")).fails(400, "BadDigest");
        for s3 in [&s3, &s3.anonymous()] {
            put(s3, "x-amz-content-sha256", &sha256("other")).fails(400, "XAmzContentSHA256Mismatch");
        }
    }
    let put = |name: &str, value: &str| s3.put("/digests/a").header(name, value).body("123456789");
    put("content-md5", "short").send().fails(400, "InvalidDigest");
    put("x-amz-checksum-sha512", "AAAA").send().fails(501, "NotImplemented");
    put("x-amz-checksum-crc32", "y/Q5Jg==").header(CHECKSUM, "AAAA").send().fails(400, "InvalidRequest");
    assert_empty(&s3, "digests");

    for (name, right) in [
        ("content-md5", "JfnnlDI7RTiF9RgfG2JNCw=="),
        ("x-amz-checksum-crc32", "y/Q5Jg=="),
        ("x-amz-checksum-crc32c", "4waSgw=="),
        ("x-amz-checksum-crc64nvme", "rosUhgp5mIg="),
        ("x-amz-checksum-sha1", "98O8HYCOBHMq32eZZczDTKeuNEE="),
        (CHECKSUM, &checksum(b"123456789")),
    ] {
        put(name, right).send().succeeds();
        put(name, right).body("123456780").send().fails(400, "BadDigest");
    }
    assert_eq!(s3.get("/digests/a").send().text(), "123456789");
}

#[test]
fn a_body_that_is_cut_off_stores_nothing() {
    let s3 = S3::shared();
    s3.bucket("cut-off");
    for size in &SIZES[1..] {
        let put = || s3.put("/cut-off/a").body(bytes(*size, 2));
        for request in [put(), put().header("x-amz-content-sha256", "UNSIGNED-PAYLOAD"), put().presigned(60)] {
            let sent = request.bytes();
            s3.connect().finish(&sent[..sent.len() - 1]).fails(400, "IncompleteBody");
        }
    }
    assert_empty(&s3, "cut-off");
}

/// An upload in `aws-chunked` encoding, with a checksum as its trailer.
struct ChunkedUpload<'a> {
    s3: &'a S3,
    head: Vec<u8>,
    /// The signer and the last signature, if chunks are signed.
    chain: Option<(Signer, String)>,
    body: Vec<u8>,
}

impl<'a> ChunkedUpload<'a> {
    fn new(s3: &'a S3, target: &str, length: usize, is_signed: bool) -> ChunkedUpload<'a> {
        let kind = if is_signed { "AWS4-HMAC-SHA256" } else { "UNSIGNED" };
        let request = s3
            .put(target)
            .header("content-encoding", "aws-chunked")
            .header("x-amz-content-sha256", format!("STREAMING-{kind}-PAYLOAD-TRAILER"))
            .header("x-amz-decoded-content-length", length.to_string())
            .header("x-amz-trailer", CHECKSUM);
        let signer = s3.key.as_ref().map(|key| Signer::new(key, 0));
        let (seed, head) = signer.clone().into_iter().fold(request, |request, it| request.signed_by(it)).open_head();
        ChunkedUpload { s3, head, chain: signer.filter(|_| is_signed).map(|signer| (signer, seed)), body: Vec::new() }
    }

    fn sign(&mut self, kind: &str, label: &str, digests: &str) -> String {
        let Some((signer, last)) = &mut self.chain else { return String::new() };
        *last = signer.sign(kind, &format!("{last}\n{digests}"));
        format!("{label}{last}")
    }

    fn chunk(mut self, chunk: &[u8]) -> Self {
        let signature = self.sign("-PAYLOAD", ";chunk-signature=", &format!("{}\n{}", sha256(""), sha256(chunk)));
        self.body.extend(format!("{:x}{signature}\r\n", chunk.len()).bytes());
        self.raw(chunk).raw(if chunk.is_empty() { b"" } else { b"\r\n" })
    }

    fn raw(mut self, bytes: &[u8]) -> Self {
        self.body.extend_from_slice(bytes);
        self
    }

    /// Adds the last chunk, and the checksum of `content`.
    fn trailer(self, content: &[u8]) -> Self {
        let (mut upload, trailer) = (self.chunk(b""), format!("{CHECKSUM}:{}", checksum(content)));
        let signature = upload.sign("-TRAILER", "\r\nx-amz-trailer-signature:", &sha256(format!("{trailer}\n")));
        upload.raw(format!("{trailer}{signature}\r\n\r\n").as_bytes())
    }

    /// Sends what was added as a complete HTTP request.
    fn send(self) -> Response {
        let length = format!("content-length: {}\r\n\r\n", self.body.len());
        self.s3.connect().complete(&[&self.head, length.as_bytes(), &self.body].concat())
    }
}

#[test]
fn a_chunked_body_needs_all_its_bytes_its_last_chunk_and_a_right_trailer() {
    let s3 = S3::shared();
    s3.put("/chunked").header("x-amz-acl", "public-read-write").send().succeeds();
    let cases =
        || [false, true].into_iter().flat_map(|is_signed| [100, 5_000_000].map(|size| (is_signed, bytes(size, 3))));
    for (is_signed, content) in cases() {
        let (first, second) = content.split_at(content.len() - 60);
        let begun = || ChunkedUpload::new(&s3, "/chunked/a", content.len(), is_signed).chunk(first);
        begun().send().fails(400, "IncompleteBody");
        begun().trailer(first).send().fails(400, "IncompleteBody");
        begun().chunk(second).send().fails(400, "IncompleteBody");
        begun().chunk(second).chunk(b"").raw(b"\r\n").send().fails(400, "IncompleteBody");
        begun().chunk(second).chunk(b"more").trailer(&content).send().fails(400, "IncompleteBody");
        begun().chunk(second).trailer(first).send().fails(400, "BadDigest");
    }
    let mut forged = ChunkedUpload::new(&s3, "/chunked/a", 4, true).chunk(b"text");
    let last_letter = forged.body.len() - 3;
    forged.body[last_letter] = b'!';
    forged.trailer(b"tex!").send().fails(403, "SignatureDoesNotMatch");
    let anonymous = s3.anonymous();
    ChunkedUpload::new(&anonymous, "/chunked/a", 1, false)
        .chunk(b"a")
        .trailer(b"a")
        .send()
        .fails(501, "NotImplemented");
    assert_empty(&s3, "chunked");

    for (is_signed, content) in cases().chain([(false, Vec::new()), (true, Vec::new())]) {
        let upload = ChunkedUpload::new(&s3, "/chunked/a", content.len(), is_signed);
        let stored = content.chunks(3_000_000).fold(upload, ChunkedUpload::chunk).trailer(&content).send().succeeds();
        assert_eq!(stored.header(CHECKSUM), Some(checksum(&content).as_str()));
        assert!(s3.get("/chunked/a").send().succeeds().body == content);
    }
}

#[test]
fn no_huge_chunk_is_held_in_memory() {
    let gateway = GatewayProcess::start(&S3::shared(), &["--memory-bytes", "32MiB"]);
    let (s3, content) = (&gateway.s3, vec![7; 96 << 20]);
    s3.bucket("huge-chunks");
    let upload = |is_signed| ChunkedUpload::new(s3, "/huge-chunks/a", content.len(), is_signed);
    upload(true)
        .raw(format!("1000001;chunk-signature={}\r\n", sha256("")).as_bytes())
        .send()
        .fails(400, "EntityTooLarge");
    upload(false).raw(&[b'0'; 10_000]).send().fails(400, "IncompleteBody");
    let before = gateway.peak_memory_mib();
    upload(false).chunk(&content).trailer(&content).send().succeeds();
    let grown = gateway.peak_memory_mib() - before;
    assert!(grown < 64, "the gateway has grown by {grown} MiB");
}

#[test]
fn an_upload_reaches_a_bucket_that_another_gateway_has_created_again() {
    let s3 = S3::shared();
    let other = s3.through("gateway-2");
    other.bucket("created-again");
    for size in SIZES {
        s3.get("/created-again/a").send().fails(404, "NoSuchKey");
        other.delete("/created-again").send().succeeds();
        other.bucket("created-again");
        s3.put("/created-again/a").body(bytes(size, 4)).send().succeeds();
        assert!(other.get("/created-again/a").send().succeeds().body == bytes(size, 4));
        other.delete("/created-again/a").send().succeeds();
    }
}
