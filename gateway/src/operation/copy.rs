//! CopyObject and UploadPartCopy.
//!
//! A copy shares the blobs of its source. The gateway reads the bytes only to compute a checksum that the source lacks, and writes
//! them only if the cluster does not share the blobs. Without reading, a range has no MD5, so its ETag ends with `-0`.

use super::condition::{self, ReadCondition};
use super::digest::{self, with_checksum};
use super::property::{self, stated_properties};
use super::version::{Lookup, OpenedVersion};
use super::{Operations, key, multipart, put};
use crate::checksum::Hasher;
use crate::context::Context;
use crate::error;
use dfs_client::ChunkSize;
use dfs_core::range::FileSpan;
use dfs_core::wire::metadata::{
    ChecksumAlgorithm, ChecksumKind, CommitTarget, Digests, Etag, EtagPattern, ExtendedAttributes, HEADER_ATTRIBUTE,
    METADATA_ATTRIBUTE, NewObject, NewPart, ObjectChecksum, StoredObject, TAG_ATTRIBUTE,
};
use md5::{Digest, Md5};
use s3s::dto::{self, CopySource, MetadataDirective, Range, TaggingDirective};
use s3s::{S3ErrorCode, S3Request, S3Response, S3Result, s3_error};

impl Operations {
    pub(super) async fn copy_object(
        &self,
        request: S3Request<dto::CopyObjectInput>,
    ) -> S3Result<S3Response<dto::CopyObjectOutput>> {
        let (context, input) = (&Context::of(&request)?, &request.input);
        let algorithm = digest::parse_algorithm(input.checksum_algorithm.as_ref())?;
        let replaces_metadata = replaces(input.metadata_directive.as_ref().map(MetadataDirective::as_str))?;
        let replaces_tags = replaces(input.tagging_directive.as_ref().map(TaggingDirective::as_str))?;
        let mut condition = condition::of_headers(&request.headers)?;
        let mut properties = stated_properties!(input).check(&request, &input.bucket).await?;
        let on_source = ReadCondition {
            if_match: input.copy_source_if_match.as_ref(),
            if_none_match: input.copy_source_if_none_match.as_ref(),
            if_modified_since: input.copy_source_if_modified_since.as_ref(),
            if_unmodified_since: input.copy_source_if_unmodified_since.as_ref(),
        };
        let source = &open(context, &input.copy_source, on_source).await?;
        let replaced = [
            (HEADER_ATTRIBUTE, replaces_metadata),
            (METADATA_ATTRIBUTE, replaces_metadata),
            (TAG_ATTRIBUTE, replaces_tags),
        ];
        properties.extended = merge(&source.object.extended, &properties.extended, replaced)?;

        let is_to_itself = matches!(&input.copy_source, CopySource::Bucket { bucket, key, version_id: None }
            if **bucket == input.bucket && **key == input.key);
        let changes = replaces_metadata || replaces_tags || algorithm.is_some() || input.storage_class.is_some();
        if is_to_itself && !changes {
            return Err(s3_error!(InvalidRequest, "a copy of an object to itself must change something"));
        }
        // A copy to itself must not bring back bytes that another request has replaced meanwhile.
        let guards = is_to_itself && condition.if_match.is_none() && condition.if_none_match.is_none();
        if guards {
            condition.if_match = Some(EtagPattern::OneOf(vec![source.digests.etag]));
        }

        let span = (0..source.object.summary.size).into();
        let (condition, properties) = (&condition, &properties);
        let digests = &context.while_wanted(&input.bucket, digests_of(context, source, span, algorithm)).await?;
        let store = |bucket| async move {
            let (key, digests) = (key::parse(bucket, &input.key)?, digests.clone());
            let object = NewObject { key, condition: condition.clone(), digests, properties: properties.clone() };
            if object.key.is_directory {
                return put::put_directory(context, object, span.length).await;
            }
            context
                .while_wanted(&input.bucket, copy(context, source, span, CommitTarget::Object(Box::new(object))))
                .await
        };
        let stored = context.in_bucket(&input.bucket, store).await.map_err(|error| match error.code() {
            S3ErrorCode::PreconditionFailed if guards => {
                s3_error!(ConditionalRequestConflict, "the object was replaced during the copy; try again")
            }
            _ => error,
        })?;
        let checksum = digest::checksum(&stored.digests);
        let result = dto::CopyObjectResult {
            checksum_type: checksum.checksum_type.clone(),
            e_tag: Some(digest::etag(&stored.digests)),
            last_modified: Some(digest::timestamp(stored.modified)),
            ..dto::CopyObjectResult::default()
        };
        Ok(S3Response::new(dto::CopyObjectOutput {
            copy_object_result: Some(with_checksum!(checksum, result)),
            copy_source_version_id: source.version_id(),
            version_id: key::new_version(stored.version),
            ..dto::CopyObjectOutput::default()
        }))
    }

    pub(super) async fn upload_part_copy(
        &self,
        request: S3Request<dto::UploadPartCopyInput>,
    ) -> S3Result<S3Response<dto::UploadPartCopyOutput>> {
        let (context, input) = (&Context::of(&request)?, &request.input);
        let number = multipart::part_number(input.part_number)?;
        let (upload, info) = multipart::find(context, &input.bucket, &input.key, &input.upload_id).await?;
        let on_source = ReadCondition {
            if_match: input.copy_source_if_match.as_ref(),
            if_none_match: input.copy_source_if_none_match.as_ref(),
            if_modified_since: input.copy_source_if_modified_since.as_ref(),
            if_unmodified_since: input.copy_source_if_unmodified_since.as_ref(),
        };
        let source = open(context, &input.copy_source, on_source).await?;
        let span = parse_span(input.copy_source_range.as_deref(), source.object.summary.size)?;
        let algorithm = info.checksum.map(|kind| kind.algorithm);
        let mut digests = context.while_wanted(&input.bucket, digests_of(context, &source, span, algorithm)).await?;
        if let Some(digests) = &mut digests {
            digests.checksum.take_if(|checksum| checksum.kind.is_composite);
        }
        let target = CommitTarget::Part(Box::new(NewPart { upload, number, digests }));
        let stored = context.while_wanted(&input.bucket, copy(context, &source, span, target)).await?;
        let result = dto::CopyPartResult {
            e_tag: Some(digest::etag(&stored.digests)),
            last_modified: Some(digest::timestamp(stored.modified)),
            ..dto::CopyPartResult::default()
        };
        Ok(S3Response::new(dto::UploadPartCopyOutput {
            copy_part_result: Some(with_checksum!(digest::checksum(&stored.digests), result)),
            copy_source_version_id: source.version_id(),
            ..dto::UploadPartCopyOutput::default()
        }))
    }
}

/// Opens the source of a copy, and evaluates the conditions on it.
async fn open(context: &Context, source: &CopySource, condition: ReadCondition<'_>) -> S3Result<OpenedVersion> {
    let CopySource::Bucket { bucket, key, version_id } = source else {
        return Err(s3_error!(NotImplemented, "access points are not supported"));
    };
    let opened = OpenedVersion::open(context, Lookup::new(bucket, key, version_id.as_deref())).await;
    // The headers of these errors describe the source, and a client would take them for those of the target.
    let opened = opened.map_err(|error| match error.code() {
        S3ErrorCode::MethodNotAllowed => s3_error!(InvalidRequest, "the source is a delete marker"),
        S3ErrorCode::NoSuchKey => s3_error!(NoSuchKey, "the source does not exist"),
        _ => error,
    })?;
    let is_modified = condition.is_modified(opened.digests.etag, opened.object.summary.modified)?;
    if is_modified { Ok(opened) } else { Err(condition::failed()) }
}

/// Returns true if a directive takes its attributes from the request, and false if it takes them from the source.
fn replaces(directive: Option<&str>) -> S3Result<bool> {
    match directive {
        None | Some(MetadataDirective::COPY) => Ok(false),
        Some(MetadataDirective::REPLACE) => Ok(true),
        Some(_) => Err(s3_error!(InvalidArgument, "a directive is COPY or REPLACE")),
    }
}

/// Returns the attributes of a copy. `replaced` says for each beginning of a name whether the stated ones count.
fn merge(
    source: &ExtendedAttributes,
    stated: &ExtendedAttributes,
    replaced: [(&str, bool); 3],
) -> S3Result<ExtendedAttributes> {
    let mut merged = ExtendedAttributes::default();
    for (start, is_replaced) in replaced {
        let taken = property::below(if is_replaced { stated } else { source }, start);
        merged.0.extend(taken.map(|(name, value)| (format!("{start}{name}"), value.to_vec())));
    }
    property::check_size(&merged).map(|()| merged)
}

fn parse_span(range: Option<&str>, size: u64) -> S3Result<FileSpan> {
    match range.map(Range::parse) {
        None => Ok((0..size).into()),
        Some(Ok(Range::Int { first, last: Some(last) })) if last < size => Ok((first..last + 1).into()),
        Some(Ok(Range::Int { last: Some(_), .. })) => {
            Err(s3_error!(InvalidRange, "the range is not within the {size} bytes of the source"))
        }
        Some(_) => Err(s3_error!(InvalidArgument, "the range of a copy has the form bytes=FIRST-LAST")),
    }
}

/// Returns the digests of the copied bytes, if they are known. With an `algorithm`, they are computed if necessary.
async fn digests_of(
    context: &Context,
    source: &OpenedVersion,
    span: FileSpan,
    algorithm: Option<ChecksumAlgorithm>,
) -> S3Result<Option<Digests>> {
    let known = Some(&source.digests).filter(|_| span.length == source.object.summary.size);
    let known_kind = known.and_then(|digests| digests.checksum.as_ref()).map(|checksum| checksum.kind);
    let kind = algorithm.map(|algorithm| ChecksumKind { algorithm, is_composite: false });
    let Some(kind) = kind.filter(|_| kind != known_kind) else { return Ok(known.cloned()) };

    let permit = context.reserve(span.length, chunk_size(source)).await?;
    let mut hashers = (Md5::new(), Hasher::new(kind.algorithm));
    if let Some(mut reader) = context.client().objects().read(&source.object, span, &permit.download_request()) {
        while let Some(piece) = reader.next().await.map_err(error::of_client)? {
            let hash = move || {
                hashers.0.update(&piece);
                hashers.1.update(&piece);
                hashers
            };
            hashers = context.world().scope.blocking(hash).await.map_err(|_| s3_error!(ServiceUnavailable))?;
        }
    }
    let etag = Etag { digest: hashers.0.finalize().into(), parts: None };
    Ok(Some(Digests { etag, checksum: Some(ObjectChecksum { kind, value: hashers.1.finish() }) }))
}

fn chunk_size(source: &OpenedVersion) -> ChunkSize {
    source.object.file.as_ref().map(|file| file.chunk_size).unwrap_or_default()
}

/// Gives the bytes of a span to an object or a part.
async fn copy(
    context: &Context,
    source: &OpenedVersion,
    span: FileSpan,
    target: CommitTarget,
) -> S3Result<StoredObject> {
    let objects = context.client().objects();
    let shared = objects.copy_shared(&source.object, Some(span), target.clone()).await.map_err(error::of_client)?;
    if let Some(stored) = shared {
        return Ok(stored);
    }
    let reading = context.reserve(span.length, chunk_size(source)).await?;
    let writing = context.reserve(span.length, ChunkSize::default()).await?;
    let (download, upload) = (reading.download_request(), |target| writing.stage_request(target));
    Box::pin(objects.copy_bytes(&source.object, Some(span), target, &download, upload)).await.map_err(error::of_client)
}
