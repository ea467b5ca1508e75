//! CompleteMultipartUpload. It derives the object's digests from the parts' digests, without
//! reading data.
//!
//! The gateway compares the listed parts with the stored ones. The state machine compares their
//! ETags again, so a part that is replaced meanwhile cannot give the object a wrong checksum.

use super::digest::{self, with_checksum};
use super::{condition, key, multipart, upload_id};
use crate::context::Context;
use crate::{checksum, error};
use dfs_client::InodeId;
use dfs_core::limit::{EDITED_FILE_BYTES_MAX, PARTS_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::wire::metadata::{
    BucketRefusal, ChecksumAlgorithm, ChecksumKind, CompleteMultipart, Digests, Etag,
    ObjectChecksum, PartInfo, PartPage, PartRange, StoredObject,
};
use s3s::dto::{self, ChecksumType, CompleteMultipartUploadInput, CompletedPart};
use s3s::{S3Error, S3Request, S3Response, S3Result, s3_error};

/// The MD5 digest in a part's ETag.
type PartDigest = [u8; 16];

/// Joins the uploaded parts into one object, and returns its ETag, checksum and version.
pub(super) async fn complete_multipart_upload(
    request: S3Request<CompleteMultipartUploadInput>,
) -> S3Result<S3Response<dto::CompleteMultipartUploadOutput>> {
    let context = &Context::of(&request)?;
    let input = &request.input;
    let object =
        context.in_bucket(&input.bucket, |bucket| complete(context, bucket, input)).await?;

    let checksum = digest::checksum(&object.digests);
    let output = dto::CompleteMultipartUploadOutput {
        bucket: Some(input.bucket.clone()),
        checksum_type: checksum.checksum_type.clone(),
        e_tag: Some(digest::etag(&object.digests)),
        expiration: super::lifecycle::look_up_expiration(context, &input.bucket, &input.key).await,
        key: Some(key::echo(&input.key)),
        location: Some(request.uri.path().to_owned()),
        version_id: key::new_version(object.version),
        ..dto::CompleteMultipartUploadOutput::default()
    };
    Ok(S3Response::new(with_checksum!(checksum, output)))
}

/// Validates the listed parts, and commits them as one object.
async fn complete(
    context: &Context,
    bucket: InodeId,
    input: &CompleteMultipartUploadInput,
) -> S3Result<StoredObject> {
    let upload = upload_id::parse(context, bucket, &input.key, &input.upload_id).await?;
    let listed_parts = input
        .multipart_upload
        .as_ref()
        .and_then(|upload| upload.parts.as_deref())
        .unwrap_or_default();
    let parts = parse_parts(listed_parts)?;
    let etag = checksum::etag_of_parts(parts.iter().map(|(_, digest)| *digest));

    // Compare the client's list with the uploaded parts, and derive the object's checksum from
    // them.
    let objects = context.client().objects();
    let digests = match objects.list_parts(&upload, PartRange { after: 0, limit: PARTS_MAX }).await
    {
        Ok(page) => {
            let mut stored_parts = Vec::new();
            for (listed_part, &(number, digest)) in listed_parts.iter().zip(&parts) {
                stored_parts.push(stored_part(&page, listed_part, number, digest)?);
            }

            let size: u64 = stored_parts.iter().map(|part| part.size).sum();
            if input
                .mpu_object_size
                .is_some_and(|expected_size| u64::try_from(expected_size) != Ok(size))
            {
                return Err(s3_error!(
                    InvalidRequest,
                    "the parts total {size} bytes, which is not the stated size"
                ));
            }

            let checksum = checksum_kind(&page, input)?
                .map(|kind| combine_checksums(kind, &stored_parts))
                .transpose()?;
            let size = stored_parts.iter().map(|part| part.size).fold(0, u64::saturating_add);
            if size > EDITED_FILE_BYTES_MAX {
                return Err(error::of_refusal(Refusal::FileTooLarge));
            }
            // The ETag is the one that S3 defines only if each part's ETag is an MD5.
            let is_hash = stored_parts.iter().all(|part| part.digests.etag.parts.is_none());
            let digests = Digests { etag: if is_hash { etag } else { etag.opaque() }, checksum };
            verify_checksum(input, &digests)?;
            digests
        }
        // The upload no longer exists, but this may be a retry of the request that completed it.
        // Continue, because the metadata leader then returns the original result.
        Err(error) if error.bucket_refusal() == Some(&BucketRefusal::NoSuchUpload) => {
            Digests { etag, checksum: None }
        }
        Err(error) => return Err(error::of_client(error)),
    };

    let condition = condition::of_write(input.if_match.as_ref(), input.if_none_match.as_ref());
    let request = CompleteMultipart { upload, parts, condition, digests };
    let object = objects.complete_multipart(&request).await.map_err(error::of_client)?;

    // If the upload was already complete, the leader returned the earlier result. A different ETag
    // then means that this request lists other parts, and is not a retry.
    if object.digests.etag.digest != etag.digest {
        return Err(error::of_bucket(BucketRefusal::NoSuchUpload));
    }
    verify_checksum(input, &object.digests)?;
    Ok(object)
}

/// Returns the number and the digest of each listed part.
fn parse_parts(listed_parts: &[CompletedPart]) -> S3Result<Vec<(u16, PartDigest)>> {
    let mut parts = Vec::new();
    for part in listed_parts {
        let (Some(number), Some(etag)) = (part.part_number, &part.e_tag) else {
            return Err(s3_error!(MalformedXML, "a part needs a number and an ETag"));
        };
        let number = multipart::part_number(number)?;
        let etag: Etag = etag.value().parse().map_err(|_| invalid_part(number))?;
        parts.push((number, etag.digest));
    }

    if parts.is_empty() {
        return Err(s3_error!(MalformedXML, "an object needs at least one part"));
    }
    if !parts.is_sorted_by(|(number, _), (next_number, _)| number < next_number) {
        return Err(error::of_bucket(BucketRefusal::PartOrder));
    }
    Ok(parts)
}

/// Finds an uploaded part by number, and checks it against the client's ETag and checksum.
fn stored_part<'a>(
    page: &'a PartPage,
    listed_part: &CompletedPart,
    number: u16,
    digest: PartDigest,
) -> S3Result<&'a PartInfo> {
    let index = page
        .parts
        .binary_search_by_key(&number, |part| part.number)
        .map_err(|_| invalid_part(number))?;
    let part = &page.parts[index];
    if part.digests.etag.digest != digest {
        return Err(invalid_part(number));
    }

    let fields = [
        &listed_part.checksum_crc32,
        &listed_part.checksum_crc32c,
        &listed_part.checksum_crc64nvme,
        &listed_part.checksum_sha1,
        &listed_part.checksum_sha256,
    ];
    if present_checksums(fields)
        .all(|(algorithm, text)| has_checksum(&part.digests, algorithm, text))
    {
        return Ok(part);
    }
    Err(s3_error!(InvalidPart, "part {number} does not have the listed checksum"))
}

/// Returns how the object's checksum is computed.
///
/// If the upload was started without an algorithm, a checksum in this request chooses one.
fn checksum_kind(
    page: &PartPage,
    input: &CompleteMultipartUploadInput,
) -> S3Result<Option<ChecksumKind>> {
    if let Some(kind) = page.upload.checksum {
        if input
            .checksum_type
            .as_ref()
            .is_some_and(|checksum_type| *checksum_type != digest::checksum_type(kind))
        {
            return Err(s3_error!(
                InvalidRequest,
                "the upload was started with a different checksum type"
            ));
        }
        return Ok(Some(kind));
    }

    let Some((algorithm, text)) = object_checksums(input).next() else { return Ok(None) };

    // Infer the type from the value. A composite checksum ends with its part count, as in `-3`, and
    // `None` selects composite by default. Any other value covers the full object.
    let implied_type = if text.contains('-') {
        None
    } else {
        Some(ChecksumType::from_static(ChecksumType::FULL_OBJECT))
    };
    digest::parse_kind(algorithm, input.checksum_type.as_ref().or(implied_type.as_ref())).map(Some)
}

/// Computes the object's checksum from the parts' checksums, which must use its algorithm.
fn combine_checksums(kind: ChecksumKind, parts: &[&PartInfo]) -> S3Result<ObjectChecksum> {
    let values = parts.iter().map(|part| {
        let checksum = part
            .digests
            .checksum
            .as_ref()
            .filter(|checksum| checksum.kind.algorithm == kind.algorithm);
        checksum.map(|checksum| (checksum.value.as_slice(), part.size))
    });

    let object_checksum =
        values.collect::<Option<Vec<_>>>().and_then(|values| checksum::of_parts(kind, values));
    object_checksum.ok_or_else(|| {
        s3_error!(InvalidRequest, "each part needs a {} checksum", checksum::name(kind.algorithm))
    })
}

/// Verifies the object checksum in the request, if any, against `digests`.
fn verify_checksum(input: &CompleteMultipartUploadInput, digests: &Digests) -> S3Result<()> {
    // The client may append the part count to a checksum, as in `-3`. Strip it before comparing.
    let suffix = format!("-{}", digests.etag.parts.unwrap_or_default());

    for (algorithm, text) in object_checksums(input) {
        if !has_checksum(digests, algorithm, text.trim_suffix(&suffix)) {
            return Err(s3_error!(BadDigest, "the parts do not have the stated checksum"));
        }
    }
    Ok(())
}

/// Returns the checksums that the request gives for the whole object.
fn object_checksums(
    input: &CompleteMultipartUploadInput,
) -> impl Iterator<Item = (ChecksumAlgorithm, &str)> {
    present_checksums([
        &input.checksum_crc32,
        &input.checksum_crc32c,
        &input.checksum_crc64nvme,
        &input.checksum_sha1,
        &input.checksum_sha256,
    ])
}

/// Pairs each non-empty checksum field with its algorithm.
///
/// `fields` must be in the order of [`checksum::ALGORITHMS`].
fn present_checksums(
    fields: [&Option<String>; 5],
) -> impl Iterator<Item = (ChecksumAlgorithm, &str)> {
    let texts = fields.map(|field| field.as_deref().filter(|text| !text.is_empty()));
    checksum::ALGORITHMS
        .into_iter()
        .zip(texts)
        .filter_map(|(algorithm, text)| Some((algorithm, text?)))
}

/// Returns true if `digests` has a checksum with this algorithm and this Base64 value.
fn has_checksum(digests: &Digests, algorithm: ChecksumAlgorithm, text: &str) -> bool {
    let Some(checksum) = &digests.checksum else { return false };
    checksum.kind.algorithm == algorithm
        && checksum::decode(algorithm, text).as_ref() == Some(&checksum.value)
}

fn invalid_part(number: u16) -> S3Error {
    error::of_bucket(BucketRefusal::InvalidPart(number))
}
