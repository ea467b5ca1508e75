//! GetObject and HeadObject. They differ only in the body.

use super::condition::ReadCondition;
use super::digest::{self, with_checksum};
use super::version::{self, Lookup, OpenedVersion};
use super::{Operations, lock, multipart, property, tagging};
use crate::context::Context;
use crate::guard::lenient::VerbatimOverrides;
use crate::limit::WATCHED_BYTES_MIN;
use crate::{body, error};
use dfs_core::range::FileSpan;
use dfs_core::wire::metadata::{BucketRefusal, Digests, PartRange};
use http::header::{
    CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_RANGE, CONTENT_TYPE, ETAG, EXPIRES,
    HeaderMap, IF_RANGE, LAST_MODIFIED,
};
use s3s::dto::{self, ChecksumMode, GetObjectInput, GetObjectOutput};
use s3s::{S3Error, S3Request, S3Response, S3Result, s3_error};

impl Operations {
    pub(super) async fn get_object(&self, request: S3Request<GetObjectInput>) -> S3Result<S3Response<GetObjectOutput>> {
        let (context, input) = (Context::of(&request)?, &request.input);
        let overrides = verbatim_overrides(&request)?;
        let opened = open(&context, input, true).await?;
        let selection = select(&opened, input, &request.headers)?;
        let mut output = describe(&opened, &selection, input);
        if let Some(file) = opened.object.file.as_ref().filter(|_| selection.span.length > 0) {
            let permit = context.reserve(selection.span.length, file.chunk_size).await?;
            let reader = context.client().objects().read(&opened.object, selection.span, &permit.download_request());
            if let Some(reader) = reader {
                let watch =
                    || context.world().scope.spawn_request(context.clone().until_revoked(input.bucket.clone())).owned();
                let revoked = (selection.span.length > WATCHED_BYTES_MIN).then(watch);
                output.body = Some(body::response_body(reader, permit, revoked).await?);
            }
        }
        let mut headers = stored_headers(&opened, input);
        headers.extend(overrides);
        Ok(S3Response::with_headers(output, headers))
    }

    pub(super) async fn head_object(
        &self,
        request: S3Request<dto::HeadObjectInput>,
    ) -> S3Result<S3Response<dto::HeadObjectOutput>> {
        let overrides = verbatim_overrides(&request)?;
        let (context, input) = (Context::of(&request)?, input_of_head(request.input));
        let opened = open(&context, &input, false).await?;
        let selection = select(&opened, &input, &request.headers)?;
        let mut response = response_to_head(describe(&opened, &selection, &input));
        response.headers.extend(stored_headers(&opened, &input));
        response.headers.extend(overrides);
        Ok(response)
    }
}

/// The bytes that a request reads.
struct Selection<'a> {
    span: FileSpan,
    /// True if the response has a `Content-Range`.
    is_partial: bool,
    /// The digests of exactly these bytes, if they are known.
    digests: Option<&'a Digests>,
}

/// Opens the version that a request reads, and evaluates its conditions.
async fn open(context: &Context, input: &GetObjectInput, locates: bool) -> S3Result<OpenedVersion> {
    let overrides = [
        &input.response_cache_control,
        &input.response_content_disposition,
        &input.response_content_encoding,
        &input.response_content_language,
        &input.response_content_type,
    ];
    // Otherwise anybody could make a link that serves a public object as a web page.
    if context.user().is_none() && (input.response_expires.is_some() || overrides.iter().any(|it| it.is_some())) {
        return Err(unsigned_override());
    }
    if overrides.into_iter().flatten().any(|value| http::HeaderValue::from_str(value).is_err()) {
        return Err(s3_error!(InvalidArgument, "a header for the response is invalid"));
    }
    let mut lookup = Lookup::new(&input.bucket, &input.key, input.version_id.as_deref());
    lookup.locates = locates;
    if let Some(number) = input.part_number {
        if input.range.is_some() {
            return Err(s3_error!(InvalidRequest, "a request can have a range or a part number, but not both"));
        }
        lookup.parts = PartRange { after: multipart::part_number(number)? - 1, limit: 1 };
    }
    let opened = OpenedVersion::open(context, lookup).await?;
    let condition = ReadCondition {
        if_match: input.if_match.as_ref(),
        if_none_match: input.if_none_match.as_ref(),
        if_modified_since: input.if_modified_since.as_ref(),
        if_unmodified_since: input.if_unmodified_since.as_ref(),
    };
    if condition.is_modified(opened.digests.etag, opened.object.summary.modified)? {
        return Ok(opened);
    }
    let stored = [CACHE_CONTROL, EXPIRES].into_iter();
    let stored =
        stored.filter_map(|name| property::header(&opened.object.extended, name.as_str()).map(|it| (name, it)));
    let validators = [(ETAG, quoted_etag(&opened)), (LAST_MODIFIED, version::last_modified(&opened.object))];
    Err(version::with_headers(s3_error!(NotModified), stored.chain(validators)))
}

fn unsigned_override() -> S3Error {
    s3_error!(InvalidRequest, "only a signed request can set the headers of its response")
}

/// Returns the response headers that a request overrides, and that were hidden from s3s.
fn verbatim_overrides<T>(request: &S3Request<T>) -> S3Result<HeaderMap> {
    let overrides = request.extensions.get::<VerbatimOverrides>().cloned().unwrap_or_default().0;
    if overrides.is_empty() || Context::of(request)?.user().is_some() {
        Ok(overrides)
    } else {
        Err(unsigned_override())
    }
}

fn quoted_etag(opened: &OpenedVersion) -> String {
    format!("\"{}\"", opened.digests.etag)
}

fn select<'a>(opened: &'a OpenedVersion, input: &GetObjectInput, headers: &HeaderMap) -> S3Result<Selection<'a>> {
    let (object, size) = (&opened.object, opened.object.summary.size);
    let whole = Selection { span: (0..size).into(), is_partial: false, digests: Some(&opened.digests) };
    if let Some(number) = input.part_number {
        return match object.parts.first() {
            Some(part) => {
                let span = FileSpan { offset: part.offset, length: part.size };
                Ok(Selection { span, is_partial: part.size > 0, digests: Some(&part.digests) })
            }
            None if number == 1 => Ok(Selection { is_partial: size > 0, ..whole }),
            None => Err(error::of_bucket(BucketRefusal::InvalidPart(multipart::part_number(number)?))),
        };
    }
    // RFC 9110, section 13.1.5. A date is no strong validator, because an object can change twice in a second.
    let is_same = headers.get(IF_RANGE).is_none_or(|etag| *etag == quoted_etag(opened));
    match input.range.filter(|_| is_same).map(|range| range.check(size)) {
        Some(Ok(range)) if !range.is_empty() => Ok(Selection { span: range.into(), is_partial: true, digests: None }),
        Some(Ok(_)) | None => Ok(whole),
        Some(Err(_)) => {
            let error = s3_error!(InvalidRange, "the range is not within the {size} bytes of the object");
            Err(version::with_headers(error, [(CONTENT_RANGE, format!("bytes */{size}"))]))
        }
    }
}

/// Returns the headers that the object keeps, except those that the request overrides.
fn stored_headers(opened: &OpenedVersion, input: &GetObjectInput) -> HeaderMap {
    let headers = [
        (CACHE_CONTROL, input.response_cache_control.is_some()),
        (CONTENT_DISPOSITION, input.response_content_disposition.is_some()),
        (CONTENT_ENCODING, input.response_content_encoding.is_some()),
        (CONTENT_LANGUAGE, input.response_content_language.is_some()),
        (CONTENT_TYPE, input.response_content_type.is_some()),
        (EXPIRES, input.response_expires.is_some()),
    ];
    let kept = headers.into_iter().filter(|(_, is_overridden)| !is_overridden);
    kept.filter_map(|(name, _)| property::verbatim_header(&opened.object.extended, name.as_str()).map(|it| (name, it)))
        .collect()
}

/// Returns all of the response except its body and [`stored_headers`].
fn describe(opened: &OpenedVersion, selection: &Selection<'_>, input: &GetObjectInput) -> GetObjectOutput {
    let (object, span) = (&opened.object, selection.span);
    let stored = |name| property::header(&object.extended, name);
    let default_type = match object.file {
        Some(_) => mime_guess::from_path(&input.key).first_raw().unwrap_or("application/octet-stream"),
        None => "application/x-directory",
    };
    let (metadata, missing) = property::metadata(&object.extended);
    let count = |count: usize| i32::try_from(count).ok().filter(|count| *count > 0);
    let (object_lock_mode, object_lock_retain_until_date, object_lock_legal_hold_status) = lock::headers(object.lock);
    let wants_checksum = input.checksum_mode.as_ref().is_some_and(|mode| mode.as_str() == ChecksumMode::ENABLED);
    // A part can have a checksum that the object lacks.
    let kind = opened.digests.checksum.as_ref().map(|checksum| checksum.kind).filter(|_| wants_checksum);
    let (kind, digests) = kind.zip(selection.digests).unzip();
    let content_range = || format!("bytes {}-{}/{}", span.offset, span.end() - 1, object.summary.size);
    let output = GetObjectOutput {
        accept_ranges: Some("bytes".to_owned()),
        cache_control: input.response_cache_control.clone(),
        checksum_type: kind.map(digest::checksum_type),
        content_disposition: input.response_content_disposition.clone(),
        content_encoding: input.response_content_encoding.clone(),
        content_language: input.response_content_language.clone(),
        content_length: span.length.try_into().ok(),
        content_range: selection.is_partial.then(content_range),
        content_type: input.response_content_type.clone().or_else(|| Some(default_type.to_owned())),
        e_tag: Some(digest::etag(&opened.digests)),
        expires: input.response_expires.clone(),
        last_modified: Some(digest::timestamp(object.summary.modified)),
        metadata: Some(metadata),
        missing_meta: count(missing),
        object_lock_legal_hold_status,
        object_lock_mode,
        object_lock_retain_until_date,
        parts_count: input.part_number.and(count(object.part_count.into())),
        tag_count: count(tagging::stored(&object.extended).count()),
        version_id: opened.version_id(),
        website_redirect_location: stored("x-amz-website-redirect-location"),
        ..GetObjectOutput::default()
    };
    with_checksum!(digests.map(digest::checksum).unwrap_or_default(), output)
}

fn input_of_head(head: dto::HeadObjectInput) -> GetObjectInput {
    GetObjectInput {
        bucket: head.bucket,
        checksum_mode: head.checksum_mode,
        if_match: head.if_match,
        if_modified_since: head.if_modified_since,
        if_none_match: head.if_none_match,
        if_unmodified_since: head.if_unmodified_since,
        key: head.key,
        part_number: head.part_number,
        range: head.range,
        response_cache_control: head.response_cache_control,
        response_content_disposition: head.response_content_disposition,
        response_content_encoding: head.response_content_encoding,
        response_content_language: head.response_content_language,
        response_content_type: head.response_content_type,
        response_expires: head.response_expires,
        version_id: head.version_id,
        ..GetObjectInput::default()
    }
}

fn response_to_head(get: GetObjectOutput) -> S3Response<dto::HeadObjectOutput> {
    let output = dto::HeadObjectOutput {
        accept_ranges: get.accept_ranges,
        cache_control: get.cache_control,
        checksum_crc32: get.checksum_crc32,
        checksum_crc32c: get.checksum_crc32c,
        checksum_crc64nvme: get.checksum_crc64nvme,
        checksum_sha1: get.checksum_sha1,
        checksum_sha256: get.checksum_sha256,
        checksum_type: get.checksum_type,
        content_disposition: get.content_disposition,
        content_encoding: get.content_encoding,
        content_language: get.content_language,
        content_length: get.content_length,
        content_range: get.content_range,
        content_type: get.content_type,
        e_tag: get.e_tag,
        expires: get.expires,
        last_modified: get.last_modified,
        metadata: get.metadata,
        missing_meta: get.missing_meta,
        object_lock_legal_hold_status: get.object_lock_legal_hold_status,
        object_lock_mode: get.object_lock_mode,
        object_lock_retain_until_date: get.object_lock_retain_until_date,
        parts_count: get.parts_count,
        version_id: get.version_id,
        website_redirect_location: get.website_redirect_location,
        ..dto::HeadObjectOutput::default()
    };
    let tag_count = get.tag_count.map(|count| (s3s::header::X_AMZ_TAGGING_COUNT, count.into()));
    S3Response::with_headers(output, tag_count.into_iter().collect())
}
