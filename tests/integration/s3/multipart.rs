//! Tests multipart uploads.

use dfs_core::limit::PART_BYTES_MIN;
use dfs_tests::cluster::bytes;
use dfs_tests::s3::{Response, S3, etag};
use std::os::unix::fs::FileExt;

/// The ETag of an object that consists of [`first_part`] and [`LAST_PART`].
const ETAG: &str = "\"dc2bc882b07e1e67a48bed8997ce6caf-2\"";
const LAST_PART: &str = "the end";

fn first_part() -> Vec<u8> {
    vec![b'a'; PART_BYTES_MIN as usize]
}

/// Starts an upload, and returns the object's path with the upload id as its query.
fn start(s3: &S3, object: &str, headers: &[(&str, &str)]) -> String {
    let post = s3.post(&format!("{object}?uploads")).headers(headers);
    format!("{object}?uploadId={}", post.send().succeeds().value("UploadId"))
}

fn put_part(s3: &S3, upload: &str, number: u16, body: impl AsRef<[u8]>) -> Response {
    s3.put(&format!("{upload}&partNumber={number}")).body(body).send()
}

/// Completes an upload. `parts` has the number and the ETag of each part.
fn complete(s3: &S3, upload: &str, parts: &[(u16, &str)], headers: &[(&str, &str)]) -> Response {
    let part = |(number, etag): &(u16, &str)| {
        format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>")
    };
    let body = format!(
        "<CompleteMultipartUpload>{}</CompleteMultipartUpload>",
        parts.iter().map(part).collect::<String>()
    );

    s3.post(upload).headers(headers).body(body).send()
}

/// Completing a multipart upload joins only the listed parts, and can safely be retried.
#[test]
fn the_listed_parts_become_one_file_and_a_repetition_gets_the_same_result() {
    let s3 = S3::shared();
    let bucket = s3.bucket("of-parts");
    let object = &format!("/{bucket}/key");
    let upload = &start(&s3, object, &[("x-amz-meta-color", "red")]);

    // Upload parts 7 (twice), 3 and 10,000, which is the highest valid number.
    let replaced = &etag(put_part(&s3, upload, 7, "replaced"));
    let last = &etag(put_part(&s3, upload, 7, LAST_PART));
    let first = &etag(put_part(&s3, upload, 3, first_part()));
    let unused = &etag(put_part(&s3, upload, 10_000, "unused"));
    put_part(&s3, upload, 10_001, "").fails(400, "InvalidArgument");

    s3.get(object).send().fails(404, "NoSuchKey");
    let page = s3.get(&format!("{upload}&part-number-marker=3&max-parts=1")).send().succeeds();
    assert_eq!(
        ["PartNumber", "Size", "IsTruncated"].map(|name| page.value(name)),
        ["7", "7", "true"]
    );

    // `complete` takes the parts' numbers and ETags, and extra headers. None of these failures ends
    // the upload.
    let parts = &[(3, first.as_str()), (7, last)];
    complete(&s3, upload, &[], &[]).fails(400, "MalformedXML");
    complete(&s3, upload, &[(7, last), (3, first)], &[]).fails(400, "InvalidPartOrder");
    complete(&s3, upload, &[(3, first), (7, replaced)], &[]).fails(400, "InvalidPart");
    complete(&s3, upload, &[(7, last), (10_000, unused)], &[]).fails(400, "EntityTooSmall");
    complete(&s3, upload, parts, &[("x-amz-mp-object-size", "1")]).fails(400, "InvalidRequest");
    complete(&s3, upload, parts, &[("if-match", "*")]).fails(404, "NoSuchKey");

    // A retry with the same parts succeeds although the object now exists. One with other parts
    // fails.
    for _ in 0..2 {
        assert_eq!(
            complete(&s3, upload, parts, &[("if-none-match", "*")]).succeeds().value("ETag"),
            ETAG
        );
    }
    complete(&s3, upload, &parts[..1], &[]).fails(404, "NoSuchUpload");

    assert!(s3.cluster.get(&format!("{bucket}/key")) == [first_part(), LAST_PART.into()].concat());
    let second = s3.get(&format!("{object}?partNumber=2")).send();
    assert_eq!((second.status, &*second.body), (206, LAST_PART.as_bytes()));
    let headers =
        ["x-amz-mp-parts-count", "x-amz-meta-color", "etag"].map(|name| second.header(name));
    assert_eq!(headers, ["2", "red", ETAG].map(Some));
    s3.get(&format!("{object}?partNumber=3")).send().fails(400, "InvalidPart");
    let attributes = s3
        .get(&format!("{object}?attributes"))
        .header("x-amz-object-attributes", "ObjectParts")
        .send();
    assert_eq!(attributes.succeeds().values("Size"), ["5242880", "7"]);
}

#[test]
fn the_checksum_of_an_object_follows_from_those_of_its_parts() {
    let s3 = S3::shared();
    let object = &format!("/{}/key", s3.bucket("checksums-of-parts"));

    for (kind, checksum) in [("COMPOSITE", "i3wNww==-2"), ("FULL_OBJECT", "UDdeww==")] {
        let upload = &start(
            &s3,
            object,
            &[("x-amz-checksum-algorithm", "CRC32"), ("x-amz-checksum-type", kind)],
        );
        let first = etag(put_part(&s3, upload, 1, first_part()));
        let last = etag(put_part(&s3, upload, 2, LAST_PART));
        let parts = &[(1, first.as_str()), (2, &last)];

        // A wrong checksum leaves the upload open. The right one completes it, also on a retry.
        complete(&s3, upload, parts, &[("x-amz-checksum-crc32", "AAAAAA==")])
            .fails(400, "BadDigest");
        s3.get(upload).send().succeeds();
        for _ in 0..2 {
            let completed =
                complete(&s3, upload, parts, &[("x-amz-checksum-crc32", checksum)]).succeeds();
            assert_eq!(
                ["ChecksumType", "ChecksumCRC32"].map(|name| completed.value(name)),
                [kind, checksum]
            );
        }

        // The whole object and its second part each report their own checksum.
        for (target, checksum) in
            [(object, checksum), (&format!("{object}?partNumber=2"), "b7Eb0Q==")]
        {
            let head = s3.head(target).header("x-amz-checksum-mode", "ENABLED").send();
            assert_eq!(head.header("x-amz-checksum-crc32"), Some(checksum));
        }
    }
}

#[test]
fn parts_are_copied_within_a_bucket_and_into_another() {
    let s3 = S3::shared();
    let source_bucket = s3.bucket("parts-from");
    let other_bucket = s3.bucket("parts-to");
    let large = &format!("/{source_bucket}/large");
    let small = &format!("/{source_bucket}/small");
    let content = bytes(6_000_000, 36);
    s3.put(large).body(&content).send().succeeds();
    s3.put(small).body("123456789").send().succeeds();

    let copy = |upload: &str, number: u16, source: &str| {
        s3.put(&format!("{upload}&partNumber={number}")).header("x-amz-copy-source", source)
    };

    for object in [format!("/{source_bucket}/joined"), format!("/{other_bucket}/joined")] {
        let upload = &start(&s3, &object, &[]);
        // A source range needs an explicit end within the source.
        let range = |range| copy(upload, 1, large).header("x-amz-copy-source-range", range).send();
        range("bytes=1-6000000").fails(416, "InvalidRange");
        range("bytes=1-").fails(400, "InvalidArgument");

        let first = range("bytes=100-5500099").succeeds().value("ETag");
        let last = copy(upload, 2, small).send().succeeds().value("ETag");
        complete(&s3, upload, &[(1, &first), (2, &last)], &[]).succeeds();
        assert!(
            s3.get(&object).send().succeeds().body
                == [&content[100..5_500_100], b"123456789"].concat()
        );
    }

    // A copied part's checksum covers only the copied range.
    let upload =
        &start(&s3, &format!("/{source_bucket}/checked"), &[("x-amz-checksum-algorithm", "CRC32")]);
    let part =
        copy(upload, 1, small).header("x-amz-copy-source-range", "bytes=2-4").send().succeeds();
    assert_eq!(part.value("ChecksumCRC32"), "NPW1Dw==");
}

/// Copies `sources` as the parts of `object`, and returns the ETags of the parts and of the object.
///
/// Each source is a path and a range. An empty range copies the whole source.
fn copy_in_parts(s3: &S3, object: &str, sources: &[(&str, &str)]) -> (Vec<String>, String) {
    let upload = &start(s3, object, &[]);
    let copy = |(&(source, range), number): (&(&str, &str), u16)| {
        let request =
            s3.put(&format!("{upload}&partNumber={number}")).header("x-amz-copy-source", source);
        let request = if range.is_empty() {
            request
        } else {
            request.header("x-amz-copy-source-range", range)
        };
        request.send().succeeds().value("ETag")
    };
    let part_etags: Vec<String> = sources.iter().zip(1..).map(copy).collect();
    assert_eq!(s3.get(upload).send().succeeds().values("ETag"), part_etags);

    // A retry and a later request get the same ETag.
    let parts: Vec<(u16, &str)> = (1..).zip(part_etags.iter().map(String::as_str)).collect();
    let object_etag = complete(s3, upload, &parts, &[]).succeeds().value("ETag");
    assert_eq!(complete(s3, upload, &parts, &[]).succeeds().value("ETag"), object_etag);
    assert_eq!(etag(s3.head(object).send()), object_etag);
    (part_etags, object_etag)
}

#[test]
fn a_copy_in_parts_has_the_etag_of_s3_or_one_that_ends_with_zero() {
    let s3 = S3::shared();
    let bucket = &s3.bucket("copied-etags");
    let path = |key: &str| format!("/{bucket}/{key}");
    let is_no_hash = |etag: &String| etag.ends_with("-0\"");

    let joined = &path("joined");
    let upload = &start(&s3, joined, &[]);
    let first = etag(put_part(&s3, upload, 1, first_part()));
    let last = etag(put_part(&s3, upload, 2, LAST_PART));
    complete(&s3, upload, &[(1, &first), (2, &last)], &[]).succeeds();
    let small = &path("small");
    s3.put(small).body(LAST_PART).send().succeeds();

    // The MD5 of a source's own part is known, and so is that of a whole object.
    let first_range = &format!("bytes=0-{}", PART_BYTES_MIN - 1);
    let copy = copy_in_parts(&s3, &path("known"), &[(joined, first_range), (small, "")]);
    assert_eq!(copy, (vec![first, last.clone()], ETAG.to_owned()));

    // The MD5 of any other range is unknown, and so is that of a whole multipart object.
    for range in [&format!("bytes=1-{PART_BYTES_MIN}"), ""] {
        let (parts, object) = copy_in_parts(&s3, &path("unknown"), &[(joined, range), (small, "")]);
        assert!(is_no_hash(&parts[0]) && is_no_hash(&object), "{parts:?} {object}");
        assert_eq!(parts[1], last);
    }

    // After an edit, the digests of the source's parts no longer apply.
    let scratch = s3.cluster.scratch();
    let tail = scratch.path().join("tail");
    std::fs::write(&tail, "more").unwrap();
    s3.cluster.run(&["append", "-f", tail.to_str().unwrap(), "-n", &joined[1..]]).succeeds();
    let (parts, object) = copy_in_parts(&s3, &path("edited"), &[(joined, first_range)]);
    assert!(is_no_hash(&parts[0]) && is_no_hash(&object), "{parts:?} {object}");
}

#[test]
fn a_copied_range_needs_only_its_own_size_of_a_quota() {
    let s3 = S3::shared();
    let bucket = &s3.bucket("parts-in-quota");
    let source = &format!("/{bucket}/source");
    let object = &format!("/{bucket}/key");
    let content = bytes(600_000, 37);
    s3.cluster.run(&["quota", bucket, "--bytes", "1000000"]).succeeds();
    s3.put(source).body(&content).send().succeeds();

    let upload = &start(&s3, object, &[]);
    let copy = s3.put(&format!("{upload}&partNumber=1")).header("x-amz-copy-source", source);
    let part =
        copy.header("x-amz-copy-source-range", "bytes=10-19").send().succeeds().value("ETag");
    complete(&s3, upload, &[(1, &part)], &[]).succeeds();
    assert_eq!(s3.get(object).send().succeeds().body, content[10..20]);

    // Copying the whole source would exceed the quota.
    s3.put(object).header("x-amz-copy-source", source).send().fails(403, "QuotaExceeded");
}

#[test]
fn open_uploads_are_listed_in_pages_until_they_are_aborted() {
    let s3 = S3::shared();
    let bucket = &s3.bucket("open-uploads");
    let uploads = ["a", "a", "b/c"].map(|key| start(&s3, &format!("/{bucket}/{key}"), &[]));
    let ids = uploads.each_ref().map(|upload| upload.rsplit('=').next().unwrap());

    let list = |query: &str| s3.get(&format!("/{bucket}?uploads{query}")).send().succeeds();
    assert_eq!(list("").values("UploadId"), ids);
    let first = list("&max-uploads=1");
    assert_eq!(
        ["NextKeyMarker", "NextUploadIdMarker"].map(|name| first.value(name)),
        ["a", ids[0]]
    );
    let rest = list(&format!("&key-marker=a&upload-id-marker={}&delimiter=/", ids[0]));
    assert_eq!(rest.values("UploadId"), [ids[1]]);
    assert!(rest.values("Prefix").contains(&"b/".to_owned()));

    // Abort the first upload. The first attempt fails, because it expects the wrong start time.
    let part = etag(put_part(&s3, &uploads[0], 1, "x"));
    let long_ago = "Sat, 01 Jan 2000 00:00:00 GMT";
    s3.delete(&uploads[0])
        .header("x-amz-if-match-initiated-time", long_ago)
        .send()
        .fails(412, "PreconditionFailed");
    s3.delete(&uploads[0]).send().succeeds();
    assert_eq!(list("").values("UploadId"), ids[1..]);
    put_part(&s3, &uploads[0], 2, "x").fails(404, "NoSuchUpload");
    complete(&s3, &uploads[0], &[(1, &part)], &[]).fails(404, "NoSuchUpload");
    s3.delete(&uploads[0]).send().fails(404, "NoSuchUpload");
}

/// The part lacks the first byte of the source's blob, so another bucket cannot share that blob.
#[test]
fn a_part_that_is_copied_into_another_bucket_keeps_its_holes() {
    let s3 = S3::shared();
    let source = format!("{}/image", s3.bucket("holes-from"));
    let bucket = s3.bucket("holes-to");
    s3.cluster.run(&["quota", &bucket, "--bytes", "512KiB"]).succeeds();

    let scratch = s3.cluster.scratch();
    let path = scratch.path().join("image");
    let file = std::fs::File::create(&path).unwrap();
    file.write_all_at(b"first", 0).unwrap();
    file.write_all_at(b"last", 1_000_000).unwrap();
    s3.cluster.run(&["upload", "-f", path.to_str().unwrap(), "-n", &source]).succeeds();

    let object = format!("/{bucket}/image");
    let upload = &start(&s3, &object, &[]);
    let part = s3
        .put(&format!("{upload}&partNumber=1"))
        .header("x-amz-copy-source", &source)
        .header("x-amz-copy-source-range", "bytes=1-1000003")
        .send()
        .succeeds()
        .value("ETag");
    complete(&s3, upload, &[(1, &part)], &[]).succeeds();
    assert!(s3.get(&object).send().succeeds().body == std::fs::read(path).unwrap()[1..]);
}
