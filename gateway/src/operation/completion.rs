//! CompleteMultipartUpload. The digests of the object follow from those of its parts, so no bytes are read.
//!
//! The gateway compares the listed parts with the stored ones. The state machine compares their ETags again, so a part that is
//! replaced meanwhile cannot give the object a wrong checksum.

use super::digest::{self, with_checksum};
use super::{Operations, condition, key, multipart};
use crate::context::Context;
use crate::{checksum, error};
use dfs_client::InodeId;
use dfs_core::limit::PARTS_MAX;
use dfs_core::wire::metadata::{
    BucketRefusal, ChecksumAlgorithm, ChecksumKind, CompleteMultipart, Digests, Etag, ObjectChecksum, PartInfo,
    PartPage, PartRange, StoredObject,
};
use s3s::dto::{self, ChecksumType, CompleteMultipartUploadInput, CompletedPart};
use s3s::{S3Error, S3Request, S3Response, S3Result, s3_error};

impl Operations {
    pub(super) async fn complete_multipart_upload(
        &self,
        request: S3Request<CompleteMultipartUploadInput>,
    ) -> S3Result<S3Response<dto::CompleteMultipartUploadOutput>> {
        let (context, input) = (&Context::of(&request)?, &request.input);
        let stored = context.in_bucket(&input.bucket, |bucket| complete(context, bucket, input)).await?;
        let checksum = digest::checksum(&stored.digests);
        let output = dto::CompleteMultipartUploadOutput {
            bucket: Some(input.bucket.clone()),
            checksum_type: checksum.checksum_type.clone(),
            e_tag: Some(digest::etag(&stored.digests)),
            key: Some(key::echo(&input.key)),
            location: Some(request.uri.path().to_owned()),
            version_id: key::new_version(stored.version),
            ..dto::CompleteMultipartUploadOutput::default()
        };
        Ok(S3Response::new(with_checksum!(checksum, output)))
    }
}

async fn complete(context: &Context, bucket: InodeId, input: &CompleteMultipartUploadInput) -> S3Result<StoredObject> {
    let upload = key::parse_upload(bucket, &input.key, &input.upload_id)?;
    let listed = input.multipart_upload.as_ref().and_then(|upload| upload.parts.as_deref()).unwrap_or_default();
    let parts = parse_parts(listed)?;
    let etag = checksum::etag_of_parts(parts.iter().map(|(_, digest)| *digest));
    let objects = context.client().objects();
    let digests = match objects.list_parts(&upload, PartRange { after: 0, limit: PARTS_MAX }).await {
        Ok(page) => {
            let used = listed.iter().zip(&parts).map(|(listed, part)| stored_part(&page, listed, *part));
            let used: Vec<&PartInfo> = used.collect::<S3Result<_>>()?;
            let size: u64 = used.iter().map(|part| part.size).sum();
            if input.mpu_object_size.is_some_and(|stated| u64::try_from(stated) != Ok(size)) {
                return Err(s3_error!(InvalidRequest, "the parts have {size} bytes, which is not the stated size"));
            }
            let checksum = kind_of(&page, input)?.map(|kind| join(kind, &used)).transpose()?;
            let digests = Digests { etag, checksum };
            check_stated(input, &digests)?;
            digests
        }
        // The request may be a repetition. Then the state machine returns the first result.
        Err(error) if error.bucket_refusal() == Some(&BucketRefusal::NoSuchUpload) => Digests { etag, checksum: None },
        Err(error) => return Err(error::of_client(error)),
    };
    let condition = condition::of_write(input.if_match.as_ref(), input.if_none_match.as_ref());
    let request = CompleteMultipart { upload, parts, condition, digests };
    let stored = objects.complete_multipart(&request).await.map_err(error::of_client)?;
    if stored.digests.etag != etag {
        return Err(error::of_bucket(BucketRefusal::NoSuchUpload));
    }
    check_stated(input, &stored.digests).map(|()| stored)
}

/// Returns the number and the digest of each listed part.
fn parse_parts(listed: &[CompletedPart]) -> S3Result<Vec<(u16, [u8; 16])>> {
    let parse = |part: &CompletedPart| {
        let stated = part.part_number.zip(part.e_tag.as_ref());
        let (number, etag) = stated.ok_or_else(|| s3_error!(MalformedXML, "a part needs a number and an ETag"))?;
        let number = multipart::part_number(number)?;
        Ok((number, etag.value().parse::<Etag>().map_err(|_| invalid_part(number))?.digest))
    };
    let parts: Vec<(u16, [u8; 16])> = listed.iter().map(parse).collect::<S3Result<_>>()?;
    if parts.is_empty() {
        return Err(s3_error!(MalformedXML, "an object needs at least one part"));
    }
    if !parts.is_sorted_by(|first, second| first.0 < second.0) {
        return Err(error::of_bucket(BucketRefusal::PartOrder));
    }
    Ok(parts)
}

/// Returns the stored part, if it has the listed ETag and checksum.
fn stored_part<'a>(
    page: &'a PartPage,
    listed: &CompletedPart,
    (number, digest): (u16, [u8; 16]),
) -> S3Result<&'a PartInfo> {
    let stored = page.parts.binary_search_by_key(&number, |part| part.number).ok().map(|index| &page.parts[index]);
    let stored = stored.filter(|part| part.digests.etag.digest == digest).ok_or_else(|| invalid_part(number))?;
    let fields = [
        &listed.checksum_crc32,
        &listed.checksum_crc32c,
        &listed.checksum_crc64nvme,
        &listed.checksum_sha1,
        &listed.checksum_sha256,
    ];
    if stated(fields).all(|(algorithm, text)| has_checksum(&stored.digests, algorithm, text)) {
        return Ok(stored);
    }
    Err(s3_error!(InvalidPart, "part {number} does not have the listed checksum"))
}

/// Returns how the checksum of the object is computed. If the upload has no algorithm, the request can still name one.
fn kind_of(page: &PartPage, input: &CompleteMultipartUploadInput) -> S3Result<Option<ChecksumKind>> {
    if let Some(kind) = page.upload.checksum {
        if input.checksum_type.as_ref().is_some_and(|stated| *stated != digest::checksum_type(kind)) {
            return Err(s3_error!(InvalidRequest, "the upload was started with another checksum type"));
        }
        return Ok(Some(kind));
    }
    let parse = |(algorithm, text): (_, &str)| {
        let implied = (!text.contains('-')).then(|| ChecksumType::from_static(ChecksumType::FULL_OBJECT));
        digest::parse_kind(algorithm, input.checksum_type.as_ref().or(implied.as_ref()))
    };
    stated_for_object(input).next().map(parse).transpose()
}

fn join(kind: ChecksumKind, parts: &[&PartInfo]) -> S3Result<ObjectChecksum> {
    let values = parts.iter().map(|part| {
        let checksum = part.digests.checksum.as_ref().filter(|checksum| checksum.kind.algorithm == kind.algorithm);
        checksum.map(|checksum| (checksum.value.as_slice(), part.size))
    });
    let joined = values.collect::<Option<Vec<_>>>().and_then(|values| checksum::of_parts(kind, values));
    joined.ok_or_else(|| s3_error!(InvalidRequest, "each part needs a {} checksum", checksum::name(kind.algorithm)))
}

/// Compares the checksum that the request states for the object. A composite one may end with the number of parts.
fn check_stated(input: &CompleteMultipartUploadInput, digests: &Digests) -> S3Result<()> {
    let count = format!("-{}", digests.etag.parts.unwrap_or_default());
    let is_right =
        |(algorithm, text): (_, &str)| has_checksum(digests, algorithm, text.strip_suffix(&count).unwrap_or(text));
    if stated_for_object(input).all(is_right) {
        return Ok(());
    }
    Err(s3_error!(BadDigest, "the parts do not have the stated checksum"))
}

fn stated_for_object(input: &CompleteMultipartUploadInput) -> impl Iterator<Item = (ChecksumAlgorithm, &str)> {
    stated([
        &input.checksum_crc32,
        &input.checksum_crc32c,
        &input.checksum_crc64nvme,
        &input.checksum_sha1,
        &input.checksum_sha256,
    ])
}

/// Returns the checksums that are stated. `fields` has the order of [`checksum::ALGORITHMS`].
fn stated(fields: [&Option<String>; 5]) -> impl Iterator<Item = (ChecksumAlgorithm, &str)> {
    let texts = fields.map(|field| field.as_deref().filter(|text| !text.is_empty()));
    checksum::ALGORITHMS.into_iter().zip(texts).filter_map(|(algorithm, text)| Some((algorithm, text?)))
}

fn has_checksum(digests: &Digests, algorithm: ChecksumAlgorithm, text: &str) -> bool {
    let stored = digests.checksum.as_ref().filter(|checksum| checksum.kind.algorithm == algorithm);
    stored.is_some_and(|stored| checksum::decode(algorithm, text).as_ref() == Some(&stored.value))
}

fn invalid_part(number: u16) -> S3Error {
    error::of_bucket(BucketRefusal::InvalidPart(number))
}
