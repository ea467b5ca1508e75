//! Verifies the signatures of links with Signature Version 2, in constant time.
//!
//! s3s refuses two kinds of links that clients make: those of boto3 to a bucket, and those whose
//! signature is escaped twice. Source: the Amazon S3 User Guide, "Signing and authenticating REST
//! requests (AWS signature version 2)".

use super::{Query, is_signed_by_version_2, text};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::request::Parts;
use percent_encoding::percent_decode_str;
use ring::hmac;
use s3s::auth::S3Auth;
use s3s::{S3Result, s3_error};
use std::collections::BTreeMap;

/// A signature that is not verified yet.
pub(crate) struct Version2Signature {
    key_id: String,
    /// An HMAC-SHA1 in Base64.
    signature: String,
    /// The strings to sign that describe the request. The signature must match one of them.
    texts: Vec<String>,
}

impl Version2Signature {
    /// Returns the signature of a link that has passed [`super::check`], if it has version 2.
    ///
    /// `host_bucket` is the bucket that the host name stands for.
    pub(crate) fn of_link(head: &Parts, host_bucket: Option<String>) -> S3Result<Option<Self>> {
        let query = Query::of(&head.uri);
        if !query.has("Signature") {
            return Ok(None);
        }

        // boto3 signs `/bucket/` for a link to `/bucket`. Both name the bucket itself.
        let path = head.uri.path();
        let is_bucket = path.len() > 1 && !path[1..].contains(['/', '%']);
        let resources = match host_bucket {
            Some(bucket) => vec![format!("/{bucket}{path}")],
            None if is_bucket => vec![path.to_owned(), format!("{path}/")],
            None => vec![path.to_owned()],
        };

        let headers = signed_headers(head, query.single_value("Expires")?);
        let parameters = signed_parameters(&query);
        // Some clients escape the signature twice.
        let signature = percent_decode_str(query.single_value("Signature")?).decode_utf8_lossy();
        Ok(Some(Version2Signature {
            key_id: query.single_value("AWSAccessKeyId")?.to_owned(),
            signature: signature.into_owned(),
            texts: resources.iter().map(|path| format!("{headers}{path}{parameters}")).collect(),
        }))
    }

    /// Fails unless the access key exists and has made the signature.
    pub(crate) async fn verify(&self, keys: &impl S3Auth) -> S3Result<()> {
        let secret = keys.get_secret_key(&self.key_id).await?;
        let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.expose().as_bytes());
        let tag = STANDARD.decode(&self.signature).unwrap_or_default();

        if self.texts.iter().any(|text| hmac::verify(&key, text.as_bytes(), &tag).is_ok()) {
            Ok(())
        } else {
            Err(s3_error!(SignatureDoesNotMatch))
        }
    }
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

    /// Returns true if boto3's signature for a listing of `bkt` is valid for this request.
    async fn is_valid(path_and_query: &str, host_bucket: Option<&str>) -> bool {
        let uri = format!(
            "{path_and_query}&AWSAccessKeyId=a&Signature=6TuZugJ7QZ2GaEDK2eS0R2kBIWo%3D&\
             Expires=1798854077"
        );
        let (head, ()) = http::Request::get(uri).body(()).unwrap().into_parts();
        let signature = Version2Signature::of_link(&head, host_bucket.map(str::to_owned));
        signature.unwrap().unwrap().verify(&SimpleAuth::from_single("a", "b")).await.is_ok()
    }

    #[tokio::test]
    async fn a_link_to_a_bucket_is_valid_in_each_spelling_and_for_nothing_else() {
        assert!(is_valid("/bkt?prefix=a", None).await);
        assert!(is_valid("/bkt/?", None).await);
        assert!(is_valid("/?", Some("bkt")).await);

        assert!(!is_valid("/bkt?acl", None).await);
        assert!(!is_valid("/bkt/key?", None).await);
        assert!(!is_valid("/bkt?", Some("other")).await);
    }
}
