//! Multipart uploads: starting and aborting them, and storing and listing their parts.

use super::digest::{self, with_checksum};
use super::property::stated_properties;
use super::{acl, condition, key, put, upload_id};
use crate::body::RequestBody;
use crate::context::Context;
use crate::error;
use dfs_core::limit::{LIST_PAGE_MAX, PARTS_MAX};
use dfs_core::wire::metadata::{
    CommitTarget, CreateMultipart, Multipart, MultipartInfo, NewPart, PartInfo, PartPage, PartRange,
};
use s3s::dto::{self, StorageClass};
use s3s::{S3Request, S3Response, S3Result, s3_error};

/// Starts a multipart upload, and returns its id.
///
/// This request fixes the future object's metadata, tags, lock and checksum algorithm.
pub(super) async fn create_multipart_upload(
    request: S3Request<dto::CreateMultipartUploadInput>,
) -> S3Result<S3Response<dto::CreateMultipartUploadOutput>> {
    let context = &Context::of(&request)?;
    let input = &request.input;
    let checksum =
        match (digest::parse_algorithm(input.checksum_algorithm.as_ref())?, &input.checksum_type) {
            (Some(algorithm), checksum_type) => {
                Some(digest::parse_kind(algorithm, checksum_type.as_ref())?)
            }
            (None, Some(_)) => {
                return Err(s3_error!(InvalidRequest, "a checksum type needs an algorithm"));
            }
            (None, None) => None,
        };
    let properties = &stated_properties!(input).check(&request, &input.bucket).await?;

    let create = |bucket| async move {
        let key = key::parse(bucket, &input.key)?;
        if key.is_directory {
            return Err(s3_error!(
                InvalidArgument,
                "a key that ends with a slash is a directory and cannot have parts"
            ));
        }
        let create = CreateMultipart { key, properties: properties.clone(), checksum };
        context.client().objects().create_multipart(&create).await.map_err(error::of_client)
    };
    let id = context.in_bucket(&input.bucket, create).await?;

    Ok(S3Response::new(dto::CreateMultipartUploadOutput {
        bucket: Some(input.bucket.clone()),
        checksum_algorithm: checksum.map(digest::algorithm),
        checksum_type: checksum.map(digest::checksum_type),
        key: Some(key::echo(&input.key)),
        upload_id: Some(upload_id::issue(context, id).await?),
        ..dto::CreateMultipartUploadOutput::default()
    }))
}

/// Stores the request's body as one part of a multipart upload, and returns its digests.
pub(super) async fn upload_part(
    mut request: S3Request<dto::UploadPartInput>,
) -> S3Result<S3Response<dto::UploadPartOutput>> {
    let context = &Context::of(&request)?;
    let stream = request.input.body.take();
    let input = &request.input;
    let number = part_number(input.part_number)?;

    let (upload, info) = &find(context, &input.bucket, &input.key, &input.upload_id).await?;
    let algorithm = info.checksum.map(|kind| kind.algorithm);
    let body = RequestBody::new(&request, stream, algorithm)?;
    body.check(&input.bucket, &input.key).await?;

    // The part's digests are known only after the upload, so a closure builds the commit
    // target.
    let target = |digests| {
        CommitTarget::Part(Box::new(NewPart {
            upload: upload.clone(),
            number,
            digests: Some(digests),
        }))
    };
    let part = body
        .store(&input.bucket, |_, source| put::upload(context, &upload.key, source, target))
        .await?;

    let output =
        dto::UploadPartOutput { e_tag: Some(digest::etag(&part.digests)), ..Default::default() };
    Ok(S3Response::new(with_checksum!(digest::checksum(&part.digests), output)))
}

pub(super) async fn abort_multipart_upload(
    request: S3Request<dto::AbortMultipartUploadInput>,
) -> S3Result<S3Response<dto::AbortMultipartUploadOutput>> {
    let context = &Context::of(&request)?;
    let input = &request.input;

    if let Some(expected_time) = &input.if_match_initiated_time {
        // An upload's start time never changes, so this check need not be atomic with the
        // abort.
        let (_, info) = find(context, &input.bucket, &input.key, &input.upload_id).await?;
        if digest::timestamp(info.started) != *expected_time {
            return Err(condition::failed());
        }
    }

    let abort = |bucket| async move {
        let upload = upload_id::parse(context, bucket, &input.key, &input.upload_id).await?;
        context.client().objects().abort_multipart(&upload).await.map_err(error::of_client)
    };
    context.in_bucket(&input.bucket, abort).await?;
    Ok(S3Response::new(dto::AbortMultipartUploadOutput::default()))
}

/// Returns one page of the parts that a multipart upload has received so far.
pub(super) async fn list_parts(
    request: S3Request<dto::ListPartsInput>,
) -> S3Result<S3Response<dto::ListPartsOutput>> {
    let context = &Context::of(&request)?;
    let input = &request.input;
    let range = part_range(input.part_number_marker, input.max_parts)?;
    let (_, page) = list(context, &input.bucket, &input.key, &input.upload_id, range).await?;

    let describe = |part: &PartInfo| {
        let entry = dto::Part {
            e_tag: Some(digest::etag(&part.digests)),
            last_modified: Some(digest::timestamp(part.modified)),
            part_number: Some(part.number.into()),
            size: part.size.try_into().ok(),
            ..dto::Part::default()
        };
        with_checksum!(digest::checksum(&part.digests), entry)
    };

    Ok(S3Response::new(dto::ListPartsOutput {
        bucket: Some(input.bucket.clone()),
        checksum_algorithm: page.upload.checksum.map(digest::algorithm),
        checksum_type: page.upload.checksum.map(digest::checksum_type),
        initiator: Some(initiator(&page.upload)),
        is_truncated: Some(page.more && range.limit > 0),
        key: Some(key::echo(&input.key)),
        max_parts: Some(range.limit.into()),
        next_part_number_marker: Some(
            page.parts.last().map_or(range.after, |part| part.number).into(),
        ),
        owner: Some(acl::owner(&page.upload.user)),
        part_number_marker: Some(range.after.into()),
        parts: Some(page.parts.iter().map(describe).collect()),
        storage_class: Some(StorageClass::from_static(StorageClass::STANDARD)),
        upload_id: Some(key::echo(&input.upload_id)),
        ..dto::ListPartsOutput::default()
    }))
}

/// Looks up an unfinished multipart upload, and returns its identifier and its details.
pub(super) async fn find(
    context: &Context,
    bucket: &str,
    key: &str,
    id: &str,
) -> S3Result<(Multipart, MultipartInfo)> {
    // List an empty range of parts, because the reply also describes the upload.
    list(context, bucket, key, id, PartRange::default())
        .await
        .map(|(upload, page)| (upload, page.upload))
}

/// Looks up an open upload, and lists a range of its parts.
async fn list(
    context: &Context,
    bucket: &str,
    key: &str,
    id: &str,
    parts: PartRange,
) -> S3Result<(Multipart, PartPage)> {
    let list = |bucket| async move {
        let upload = upload_id::parse(context, bucket, key, id).await?;
        let page = context
            .client()
            .objects()
            .list_parts(&upload, parts)
            .await
            .map_err(error::of_client)?;
        Ok((upload, page))
    };
    context.in_bucket(bucket, list).await
}

/// Returns the user who started an upload.
pub(super) fn initiator(upload: &MultipartInfo) -> dto::Initiator {
    let dto::Owner { display_name, id } = acl::owner(&upload.user);
    dto::Initiator { display_name, id }
}

/// Checks the number of a part.
pub(super) fn part_number(value: i32) -> S3Result<u16> {
    let number = u16::try_from(value).ok().filter(|number| (1..=PARTS_MAX).contains(number));
    number
        .ok_or_else(|| s3_error!(InvalidArgument, "the part number must be from 1 to {PARTS_MAX}"))
}

/// Converts the marker and the limit of a part listing into a range, and caps both.
pub(super) fn part_range(marker: Option<i32>, max_parts: Option<i32>) -> S3Result<PartRange> {
    let after = u16::try_from(marker.unwrap_or(0).min(PARTS_MAX.into()));
    let limit = u16::try_from(max_parts.unwrap_or(i32::MAX).min(LIST_PAGE_MAX as i32));
    match (after, limit) {
        (Ok(after), Ok(limit)) => Ok(PartRange { after, limit }),
        _ => Err(s3_error!(InvalidArgument, "the marker or the number of parts is negative")),
    }
}
