//! PutObject. s3s turns a POST form into the same operation.

use super::digest::{self, with_checksum};
use super::lifecycle::ExpiringObject;
use super::property::stated_properties;
use super::{condition, key};
use crate::body::{BodySource, RequestBody};
use crate::context::Context;
use crate::error;
use dfs_client::{ClientError, Source};
use dfs_core::wire::metadata::{
    CommitTarget, Digests, NewObject, ObjectKey, ObjectLock, PutDirectory, StoredObject,
    UploadTarget,
};
use http::header::ETAG;
use http::{HeaderMap, HeaderValue, Method};
use s3s::{S3Error, S3Request, S3Response, S3Result, dto, s3_error};

/// Stores the request's body as an object. Also serves uploads from POST forms.
///
/// A key that ends with a slash creates a directory instead.
pub(super) async fn put_object(
    mut request: S3Request<dto::PutObjectInput>,
) -> S3Result<S3Response<dto::PutObjectOutput>> {
    let context = &Context::of(&request)?;
    let stream = request.input.body.take();
    let input = &request.input;
    let required_checksum = None;
    let body = RequestBody::new(&request, stream, required_checksum)?;
    let properties = &stated_properties!(input).check(&request, &input.bucket).await?;
    let condition = &condition::of_write(input.if_match.as_ref(), input.if_none_match.as_ref());
    if input.key.ends_with('/') && body.size_min() > 0 {
        return Err(not_for_directories());
    }
    body.check(&input.bucket, &input.key).await?;

    let store = |bucket, source: BodySource| async move {
        let key = key::parse(bucket, &input.key)?;
        let condition = condition.clone();
        let properties = properties.clone();
        let object = NewObject { key: key.clone(), condition, digests: None, properties };
        if key.is_directory {
            // A directory must have an empty body, so treat an unknown size as non-empty.
            return put_directory(context, object, source.size().unwrap_or(u64::MAX)).await;
        }

        let target = |digests| {
            CommitTarget::Object(Box::new(NewObject { digests: Some(digests), ..object }))
        };
        upload(context, &key, source, target).await
    };
    let new_object = body.store(&input.bucket, store).await?;

    // For a form, s3s neither quotes the ETag nor sets its header, so do both here.
    let is_form = request.method == Method::POST;
    let quoted_etag = format!("\"{}\"", new_object.digests.etag);
    let mut headers = HeaderMap::new();
    if is_form && let Ok(value) = HeaderValue::from_str(&quoted_etag) {
        headers.insert(ETAG, value);
    }

    let object = ExpiringObject {
        key: &input.key,
        size: new_object.size,
        extended: &properties.extended,
        modified: new_object.modified,
    };
    let checksum = digest::checksum(&new_object.digests);
    let output = dto::PutObjectOutput {
        checksum_type: checksum.checksum_type.clone(),
        e_tag: Some(if is_form {
            dto::ETag::Strong(quoted_etag)
        } else {
            digest::etag(&new_object.digests)
        }),
        expiration: object.expiration(context, &input.bucket),
        version_id: key::new_version(new_object.version),
        ..dto::PutObjectOutput::default()
    };
    Ok(S3Response::with_headers(with_checksum!(checksum, output), headers))
}

/// Uploads a body, and commits it as an object or a part.
///
/// `target` builds the commit target from the body's digests, which are known only after the
/// upload.
pub(super) async fn upload(
    context: &Context,
    key: &ObjectKey,
    source: BodySource,
    target: impl FnOnce(Digests) -> CommitTarget,
) -> S3Result<StoredObject> {
    let stage = source.stage_request(UploadTarget::Replace(key.path()));

    // `finish` runs after the upload. The digests exist only if the whole body arrived and was
    // verified.
    let finish = |source: BodySource| {
        let incomplete_body =
            || ClientError::Source(std::io::Error::other(crate::body::incomplete()));
        std::future::ready(source.digests().get().map(target).ok_or_else(incomplete_body))
    };

    context.client().objects().put(source, stage, finish).await.map_err(error::of_client)
}

/// Creates a directory for a key that ends with a slash. Fails unless `size` is zero.
pub(super) async fn put_directory(
    context: &Context,
    object: NewObject,
    size: u64,
) -> S3Result<StoredObject> {
    if size > 0 || object.properties.lock != ObjectLock::default() {
        return Err(not_for_directories());
    }

    let request = PutDirectory {
        key: object.key,
        condition: object.condition,
        extended: object.properties.extended,
    };
    context.client().objects().put_directory(&request).await.map_err(error::of_client)
}

fn not_for_directories() -> S3Error {
    s3_error!(
        InvalidArgument,
        "a key that ends with a slash is a directory and cannot have content or a lock"
    )
}
