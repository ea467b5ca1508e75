//! Refuses requests that ask for something that the gateway does not do.
//!
//! A client that asks for encryption or states a condition relies on it. So these headers are never ignored.

use crate::context::Context;
use http::header::{IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_UNMODIFIED_SINCE};
use http::{HeaderName, Method};
use s3s::dto::{PutObjectInput, StorageClass};
use s3s::{S3Error, S3Request, S3Result, s3_error};

/// The beginnings of the names of headers that no operation supports.
const UNSUPPORTED: [&str; 5] = [
    "content-range",
    "x-amz-server-side-encryption",
    "x-amz-copy-source-server-side-encryption",
    "x-amz-write-offset-bytes",
    "x-amz-mfa",
];

/// Returns the context of a request whose operation compares no ETags when it writes.
pub(super) fn admit<T>(request: &S3Request<T>) -> S3Result<Context> {
    refuse_conditions(request, &[IF_MATCH, IF_NONE_MATCH])?;
    admit_conditional(request)
}

/// Returns the context of a request whose operation evaluates `If-Match` and `If-None-Match`.
pub(super) fn admit_conditional<T>(request: &S3Request<T>) -> S3Result<Context> {
    refuse_conditions(request, &[IF_MODIFIED_SINCE, IF_UNMODIFIED_SINCE])?;
    let is_unsupported = |name: &&HeaderName| UNSUPPORTED.iter().any(|start| name.as_str().starts_with(start));
    if let Some(name) = request.headers.keys().find(is_unsupported) {
        return Err(unsupported(name.as_str()));
    }
    request.headers.get_all("x-amz-storage-class").iter().try_for_each(|class| check_class(class.as_bytes()))?;
    Context::of(request)
}

/// Checks the fields of a new object. Those of a POST form are not among the headers.
pub(super) fn check_fields(input: &PutObjectInput) -> S3Result<()> {
    let keys = [
        &input.sse_customer_algorithm,
        &input.sse_customer_key,
        &input.sse_customer_key_md5,
        &input.ssekms_encryption_context,
        &input.ssekms_key_id,
    ];
    let encrypts = input.server_side_encryption.is_some() || input.bucket_key_enabled.is_some();
    if encrypts || keys.iter().any(|key| key.is_some()) {
        return Err(unsupported("x-amz-server-side-encryption"));
    }
    if input.write_offset_bytes.is_some() {
        return Err(unsupported("x-amz-write-offset-bytes"));
    }
    input.storage_class.as_ref().map_or(Ok(()), |class| check_class(class.as_str().as_bytes()))
}

fn refuse_conditions<T>(request: &S3Request<T>, names: &[HeaderName]) -> S3Result<()> {
    let writes = !matches!(request.method, Method::GET | Method::HEAD);
    let stated = names.iter().find(|name| writes && request.headers.contains_key(*name));
    stated.map_or(Ok(()), |name| Err(s3_error!(NotImplemented, "this operation does not support {name}")))
}

fn check_class(class: &[u8]) -> S3Result<()> {
    if class.is_empty() || class == StorageClass::STANDARD.as_bytes() {
        return Ok(());
    }
    Err(s3_error!(InvalidStorageClass, "the only storage class is STANDARD"))
}

fn unsupported(name: &str) -> S3Error {
    s3_error!(NotImplemented, "{name} is not supported")
}
