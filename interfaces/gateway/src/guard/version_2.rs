//! Verifies the signatures of links with Signature Version 2, and limits what such links can do.
//!
//! Version 2 does not sign newer subresources such as `?retention`. The holder of such a link could
//! remove that word, and run another operation. So links work only where that is safe or needed.
//!
//! s3s refuses links whose signature is escaped twice, so this module verifies all of them, in
//! constant time. Source: the Amazon S3 User Guide, "Signing and authenticating REST requests (AWS
//! signature version 2)".

use super::{Query, is_signed_by_version_2, text};
use crate::api::is_general_header;
use crate::context::Context;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::HeaderMap;
use http::request::Parts;
use percent_encoding::percent_decode_str;
use ring::hmac;
use s3s::auth::S3Auth;
use s3s::{S3Error, S3Result, s3_error};
use std::collections::BTreeMap;
use std::fmt::Display;

/// The operations for which a link works. Those of multipart uploads have signed subresources.
const OPERATIONS: [&str; 9] = [
    "GetObject",
    "HeadObject",
    "PutObject",
    "CreateMultipartUpload",
    "UploadPart",
    "UploadPartCopy",
    "ListParts",
    "CompleteMultipartUpload",
    "AbortMultipartUpload",
];

/// A signature that is not verified yet.
pub(crate) struct Version2Signature {
    key_id: String,
    /// An HMAC-SHA1 in Base64.
    signature: String,
    /// The string to sign that describes the request.
    text: String,
}

impl Version2Signature {
    /// Returns the signature of a link that has passed [`super::check`], if it has version 2.
    ///
    /// `host_bucket` is the bucket that the host name stands for.
    pub(crate) fn of_link(head: &Parts, host_bucket: Option<String>) -> S3Result<Option<Self>> {
        let query = Query::of(&head.uri);
        if !query.is_version_2() {
            return Ok(None);
        }

        let resource = host_bucket.map_or_default(|bucket| format!("/{bucket}")) + head.uri.path();
        // Say why a link to a bucket fails. boto3 signs another path, so it would seem forged.
        if !resource.trim_matches('/').contains(['/', '%']) {
            return Err(needs_version_4("for a bucket"));
        }

        let headers = signed_headers(head, query.single_value("Expires")?);
        let parameters = signed_parameters(&query);
        // Some clients escape the signature twice.
        let signature = percent_decode_str(query.single_value("Signature")?).decode_utf8_lossy();
        Ok(Some(Version2Signature {
            key_id: query.single_value("AWSAccessKeyId")?.to_owned(),
            signature: signature.into_owned(),
            text: format!("{headers}{resource}{parameters}"),
        }))
    }

    /// Fails unless the access key exists and has made the signature.
    pub(crate) async fn verify(&self, keys: &impl S3Auth) -> S3Result<()> {
        let secret = keys.get_secret_key(&self.key_id).await?;
        let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.expose().as_bytes());
        let tag = STANDARD.decode(&self.signature).unwrap_or_default();

        hmac::verify(&key, self.text.as_bytes(), &tag).map_err(|_| s3_error!(SignatureDoesNotMatch))
    }
}

/// Refuses a link of version 2 that may have been signed for another operation.
pub(crate) async fn check_version_2_use(
    context: &Context,
    operation: &str,
    bucket: &str,
    headers: &HeaderMap,
) -> S3Result<()> {
    if !OPERATIONS.contains(&operation) {
        return Err(needs_version_4(format_args!("for {operation}")));
    }

    // A read would ignore the header of another operation. A change refuses it anyway.
    let is_foreign = |name: &str| name.starts_with("x-amz-") && !is_general_header(name);
    if matches!(operation, "GetObject" | "HeadObject")
        && let Some(name) = headers.keys().find(|name| is_foreign(name.as_str()))
    {
        return Err(needs_version_4(format_args!("with the header {name}")));
    }

    // Without its subresource, a link for a retention or a legal hold is one for the object.
    if context.find_bucket(bucket).await?.info.locking.is_some() {
        return Err(needs_version_4("in a bucket with object lock"));
    }
    Ok(())
}

/// Returns the error for a link that does not work in this case.
pub(super) fn needs_version_4(case: impl Display) -> S3Error {
    s3_error!(
        AccessDenied,
        "a link with Signature Version 2 does not work {case}; use version 4, in boto3 with \
         Config(signature_version='s3v4')"
    )
}

/// Returns the lines of the string to sign that precede the resource.
fn signed_headers(head: &Parts, expires: &str) -> String {
    let mut amz_headers = BTreeMap::<_, Vec<_>>::new();
    for (name, value) in &head.headers {
        if name.as_str().starts_with("x-amz-") {
            let value = String::from_utf8_lossy(value.as_bytes().trim_ascii());
            amz_headers.entry(name.as_str()).or_default().push(value);
        }
    }

    let md5 = text(&head.headers, "content-md5").unwrap_or_default();
    let content_type = text(&head.headers, "content-type").unwrap_or_default();
    let mut lines = format!("{}\n{md5}\n{content_type}\n{expires}\n", head.method);
    for (name, values) in amz_headers {
        lines += &format!("{name}:{}\n", values.join(","));
    }
    lines
}

/// Returns the end of the string to sign: the signed parameters, sorted by name.
fn signed_parameters(query: &Query) -> String {
    let parameters: BTreeMap<_, _> =
        query.pairs().filter(|(name, _)| is_signed_by_version_2(name)).collect();

    let mut text = String::new();
    for (name, value) in parameters {
        text.push(if text.is_empty() { '?' } else { '&' });
        text += name;
        if !value.is_empty() {
            text.push('=');
            text += value;
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use s3s::auth::SimpleAuth;

    /// Returns true if the signature for a GET of `bkt/key` is valid for this request.
    async fn is_valid(path_and_query: &str, host_bucket: Option<&str>) -> bool {
        let uri = format!(
            "{path_and_query}&AWSAccessKeyId=a&Signature=cGUsHzdUG1KUg%2FaM1RnEE89%2Btto%3D&\
             Expires=1798854077"
        );
        let (head, ()) = http::Request::get(uri).body(()).unwrap().into_parts();
        let signature = Version2Signature::of_link(&head, host_bucket.map(str::to_owned));
        signature.unwrap().unwrap().verify(&SimpleAuth::from_single("a", "b")).await.is_ok()
    }

    #[tokio::test]
    async fn a_link_is_valid_in_each_spelling_of_its_object_and_for_nothing_else() {
        assert!(is_valid("/bkt/key?", None).await);
        assert!(is_valid("/key?", Some("bkt")).await);

        assert!(!is_valid("/bkt/key?acl", None).await);
        assert!(!is_valid("/bkt/other?", None).await);
        assert!(!is_valid("/key?", Some("other")).await);
    }
}
