//! Checks each request before s3s does, and closes the gaps in s3s 0.17.0.
//!
//! | s3s 0.17.0 | the guard |
//! |---|---|
//! | ignores the `x-amz-*` parameters of a presigned URL | turns them into headers |
//! | would take those headers for unsigned ones | refuses unsigned headers first, and then exempts the copies: [`setting`] |
//! | accepts a list of signed headers without `host`, or with repetitions | refuses it |
//! | does not sort that list | sorts it |
//! | skips headers that are repeated or not UTF-8 | refuses them where that would skip a check |
//! | accepts a signature for STS in an S3 request, and the reverse | refuses it |
//! | allows Signature Version 2 everywhere or nowhere | allows it only in forms, and in links to objects |
//! | refuses some valid links of version 2 | verifies all of them: [`version_2`] |
//! | accepts links and forms of version 2 with any lifetime | allows seven days |
//! | refuses a link of version 4 for over seven days with 400 | responds with 403 |
//! | lets parameters that version 2 does not sign choose the operation | refuses them |
//! | refuses regions, dates, ranges and characters that other servers accept | see [`lenient`] |
//! | stores the framing of `aws-chunked` unless a header signs the request | refuses that |
//! | refuses fields after the file of a form, and some boundaries | parses the form, and streams the file: [`form`] |
//! | puts the whole path of a form's file into its key | inserts only the name |
//! | compares only the first of a list of content types with the policy of a form | compares each |
//! | holds signed chunks without a total limit, and accepts a body without its last chunk | reserves their memory, and requires the last: [`chunk`] |
//! | fails with 500 if an empty body has another SHA-256 | responds with 400 |
//! | compares no digest of an XML body | compares them, and bounds the body: [`input`] |
//! | takes an unknown request for a known one, and skips parts of XML | leaves that to [`crate::api`] |
//!
//! The digests of objects are compared in [`crate::body`].

mod chunk;
mod form;
mod input;
pub(crate) mod lenient;
mod setting;
mod version_2;

pub(crate) use form::Form;
pub(crate) use input::{BodyUse, RequestInput};
pub(crate) use setting::LibrarySettings;
pub(crate) use version_2::{Version2Signature, check_version_2_use};

use crate::api::PRESIGNED_HEADERS;
use crate::body::sha256_mismatch;
use crate::limit::{CLOCK_SKEW_SECONDS_MAX, PRESIGNED_SECONDS_MAX, STS_BODY_BYTES_MAX};
use crate::{checksum, error};
use bytes::Bytes;
use data_encoding::HEXLOWER;
use dfs_core::types::time::WallTime;
use dfs_core::wire::metadata::ChecksumAlgorithm;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri, header};
use percent_encoding::percent_decode_str;
use s3s::{S3Error, S3Result, s3_error};
use std::collections::BTreeSet;
use std::sync::Arc;

const CONTENT_SHA256: &str = "x-amz-content-sha256";
const EMPTY_SHA256: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
const DECODED_LENGTH: &str = "x-amz-decoded-content-length";
/// s3s treats these headers as absent if they are repeated or not UTF-8.
const SINGLE_HEADERS: [&str; 8] = [
    "authorization",
    "content-md5",
    "content-type",
    "host",
    CONTENT_SHA256,
    "x-amz-date",
    DECODED_LENGTH,
    "x-amz-trailer",
];
/// The `x-amz-*` parameters of a presigned URL that are not converted into headers.
pub(crate) const SIGNATURE_PARAMETERS: [&str; 8] = [
    "x-amz-algorithm",
    CONTENT_SHA256,
    "x-amz-credential",
    "x-amz-date",
    "x-amz-expires",
    "x-amz-security-token",
    "x-amz-signature",
    "x-amz-signedheaders",
];

/// The parameters that sign a presigned URL with Signature Version 2.
pub(crate) const VERSION_2_PARAMETERS: [&str; 3] = ["AWSAccessKeyId", "Expires", "Signature"];
/// The supported parameters that Signature Version 2 signs, in addition to `response-*`.
const SIGNED_BY_VERSION_2: &str = "acl cors delete lifecycle location object-lock partNumber \
                                   policy tagging uploadId uploads versionId versioning versions";
/// The parameters that Signature Version 2 may leave unsigned, as in Amazon S3.
///
/// They only select a page of an upload's parts.
const LISTING_IN_VERSION_2: &str = "max-parts part-number-marker";

/// How the body of a request is encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Framing {
    /// Not encoded.
    Plain,
    /// Encoded as `multipart/form-data`.
    Form,
    /// Encoded as `aws-chunked`.
    Chunked {
        /// True if each chunk has a signature.
        is_signed: bool,
        /// The number of bytes in all chunks.
        length: u64,
    },
}

/// Validates a request's headers and query, and returns how its body is encoded.
///
/// Also copies headers that a presigned URL carries in its query into the request's headers.
pub(crate) fn check(request: &mut Parts, now: WallTime) -> S3Result<Framing> {
    let headers = &request.headers;
    check_single_headers(headers)?;

    let query = Query::of(&request.uri);
    let is_signed_in_header = headers.contains_key(header::AUTHORIZATION);
    let is_presigned = query.is_presigned();
    let is_form = is_form(request);
    // Allow at most one of the three ways to sign a request.
    if u8::from(is_signed_in_header) + u8::from(is_presigned) + u8::from(is_form) > 1 {
        return Err(s3_error!(
            InvalidArgument,
            "a request must be signed in only one place: its header, its query or its form"
        ));
    }

    // Check that the signature covers all headers and parameters that affect the request.
    if is_signed_in_header {
        check_authorization(&mut request.headers, "s3")?;
    } else if query.is_version_2() {
        // A presigned URL with Signature Version 2.
        query.check_version_2(now)?;
        check_version_2_headers(headers)?;
        query.add_headers(&request.method, &mut request.headers)?;
    } else if is_presigned {
        // A presigned URL with Signature Version 4.
        check_signed_headers(headers, query.signed_headers()?)?;
        query.add_headers(&request.method, &mut request.headers)?;
    }

    check_empty_body_digest(&request.headers)?;
    if is_form { Ok(Framing::Form) } else { framing(&request.headers, is_signed_in_header) }
}

/// Returns true for an upload from an HTML form.
pub(crate) fn is_form(request: &Parts) -> bool {
    let content_type = text(&request.headers, "content-type").unwrap_or_default();
    request.method == Method::POST
        && content_type.to_ascii_lowercase().starts_with("multipart/form-data")
}

/// Validates the headers of an STS request, and reads its body.
///
/// The request is unsigned, or its `Authorization` header covers the body.
pub(crate) async fn read_sts(request: &mut Parts, input: &Arc<RequestInput>) -> S3Result<Bytes> {
    let headers = &mut request.headers;
    check_single_headers(headers)?;
    if Query::of(&request.uri).is_presigned() {
        return Err(unsupported_signature());
    }
    check_authorization(headers, "sts")?;

    let mut reader = input.reader()?;
    if reader.length() > Some(STS_BODY_BYTES_MAX as u64) {
        return Err(s3_error!(
            MaxMessageLengthExceeded,
            "the body must not exceed {STS_BODY_BYTES_MAX} bytes"
        ));
    }
    let body = reader.read_all().await?;

    // s3s signs this header instead of the body, and would compare the two only during a read.
    let digest = HEXLOWER.encode(&checksum::of(ChecksumAlgorithm::Sha256, &body));
    if text(headers, CONTENT_SHA256).is_some_and(|stated| stated != digest) {
        return Err(sha256_mismatch());
    }
    Ok(body)
}

/// Refuses any of the [`SINGLE_HEADERS`] that is repeated or not UTF-8.
fn check_single_headers(headers: &HeaderMap) -> S3Result<()> {
    for name in SINGLE_HEADERS {
        let mut values = headers.get_all(name).iter();
        let Some(first) = values.next() else { continue };
        if !is_utf8(first) || values.next().is_some() {
            return Err(s3_error!(
                InvalidArgument,
                "the header {name} must appear only once and be valid UTF-8"
            ));
        }
    }
    Ok(())
}

/// Refuses `x-amz-*` headers that are not UTF-8.
///
/// Signature Version 2 signs all `x-amz-*` headers, and its string to sign is UTF-8.
fn check_version_2_headers(headers: &HeaderMap) -> S3Result<()> {
    for (name, value) in headers {
        if name.as_str().starts_with("x-amz-") && !is_utf8(value) {
            return Err(s3_error!(InvalidArgument, "the signed header {name} is not UTF-8"));
        }
    }
    Ok(())
}

/// Refuses an empty body with a wrong SHA-256, for which s3s would return status 500.
fn check_empty_body_digest(headers: &HeaderMap) -> S3Result<()> {
    let is_empty = text(headers, "content-length").is_some_and(|length| length.parse() == Ok(0));
    // s3s takes a digest in hexadecimal digits or in Base64. Any other value is a keyword, such as
    // `UNSIGNED-PAYLOAD`.
    let is_digest = |value: &str| value.len() == EMPTY_SHA256.len() || value.ends_with('=');
    let is_other_digest = |value: &str| is_digest(value) && value != EMPTY_SHA256;
    if is_empty && text(headers, CONTENT_SHA256).is_some_and(is_other_digest) {
        return Err(sha256_mismatch());
    }
    Ok(())
}

/// Refuses a presigned URL or a form whose expiry, in Unix time, is too far in the future.
fn check_expiry(expiry_seconds: i64, now: WallTime) -> S3Result<()> {
    // The latest allowed expiry is seven days from now, plus clock skew. `now` is in milliseconds.
    let expiry_max =
        (now.0 / 1000).cast_signed() + i64::from(PRESIGNED_SECONDS_MAX + CLOCK_SKEW_SECONDS_MAX);
    (expiry_seconds <= expiry_max)
        .ok_or_else(|| s3_error!(AccessDenied, "a link or a form must expire within seven days"))
}

/// Returns the error for an `Authorization` header that is not Signature Version 4.
fn unsupported_signature() -> S3Error {
    s3_error!(
        InvalidRequest,
        "this kind of signature is not supported; use AWS4-HMAC-SHA256 (Signature Version 4)"
    )
}

fn is_utf8(value: &HeaderValue) -> bool {
    str::from_utf8(value.as_bytes()).is_ok()
}

/// Returns a header's value, or `None` if it is missing or not UTF-8.
fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    str::from_utf8(headers.get(name)?.as_bytes()).ok()
}

/// Returns the `SignedHeaders` list of an `Authorization` header.
///
/// This parser is stricter than the one in s3s, so both always find the same list.
fn signed_headers_of<'a>(authorization: &'a str, service: &str) -> S3Result<&'a str> {
    let malformed =
        || s3_error!(AuthorizationHeaderMalformed, "the Authorization header is malformed");
    let fields =
        authorization.strip_prefix("AWS4-HMAC-SHA256 ").ok_or_else(unsupported_signature)?;
    let fields: Vec<&str> = fields.splitn(4, ',').map(str::trim_ascii_start).collect();
    let [credential, signed_headers, _signature] = fields[..] else { return Err(malformed()) };

    if !credential.strip_prefix("Credential=").is_some_and(|credential| is_for(credential, service))
    {
        return Err(malformed());
    }
    signed_headers.strip_prefix("SignedHeaders=").ok_or_else(malformed)
}

/// Checks the `Authorization` header of a request to `service`, if any, and prepares it for s3s.
fn check_authorization(headers: &mut HeaderMap, service: &str) -> S3Result<()> {
    let Some(authorization) = text(headers, "authorization") else { return Ok(()) };
    let list = signed_headers_of(authorization, service)?;
    check_signed_headers(headers, list)?;

    if let Some(sorted) = with_sorted_list(authorization, list) {
        headers.insert(header::AUTHORIZATION, sorted);
    }
    Ok(())
}

/// Returns an `Authorization` header with its `SignedHeaders` list sorted, unless it already is.
///
/// A signature covers the headers in sorted order, but s3s takes them in the order of the list.
fn with_sorted_list(authorization: &str, list: &str) -> Option<HeaderValue> {
    if list.split(';').is_sorted() {
        return None;
    }

    let mut names: Vec<&str> = list.split(';').collect();
    names.sort_unstable();
    let mut text = authorization.to_owned();
    text.replace_range(authorization.substr_range(list)?, &names.join(";"));
    text.try_into().ok()
}

/// Returns true if a credential (`KEY/DATE/REGION/SERVICE/aws4_request`) is for `service`.
///
/// s3s accepts signatures for S3 and STS in any request, but treats their bodies differently.
fn is_for(credential: &str, service: &str) -> bool {
    credential.split('/').skip(3).eq([service, "aws4_request"])
}

/// Checks that the `SignedHeaders` list covers `host` and the request's `x-amz-*` headers.
///
/// s3s refuses unsigned headers too, but not in a presigned URL: see [`LibrarySettings`].
fn check_signed_headers(headers: &HeaderMap, list: &str) -> S3Result<()> {
    // Refuse repeated names, because s3s copies a header's value each time it is listed. It would
    // also find a header by a name with capitals.
    let is_lower_case = list.bytes().all(|byte| matches!(byte, b'!'..=b'@' | b'['..=b'~'));
    let mut signed_names = BTreeSet::new();
    let are_unique = list.split(';').all(|name| signed_names.insert(name));
    if !is_lower_case || !are_unique || !signed_names.contains("host") {
        return Err(s3_error!(
            AccessDenied,
            "the signed headers must be in lower case, include host and not contain duplicates"
        ));
    }

    for (name, value) in headers {
        let name = name.as_str();
        let is_signed = signed_names.contains(name);
        if is_signed && !is_utf8(value) {
            return Err(s3_error!(InvalidArgument, "the signed header {name} is not UTF-8"));
        }
        // Every `x-amz-*` header must be signed, except the one with the SHA-256 of the body.
        if !is_signed && name.starts_with("x-amz-") && name != CONTENT_SHA256 {
            return Err(s3_error!(AccessDenied, "the header {name} is not signed"));
        }
    }

    Ok(())
}

/// Returns whether a body that is not a form is plain or `aws-chunked`.
fn framing(headers: &HeaderMap, is_signed_in_header: bool) -> S3Result<Framing> {
    // Three headers can indicate a chunked body. Without any of them, it is plain.
    let streaming_mode = text(headers, CONTENT_SHA256)
        .and_then(|content_hash| content_hash.strip_prefix("STREAMING-"));
    if streaming_mode.is_none()
        && !headers.contains_key(DECODED_LENGTH)
        && !headers.contains_key("x-amz-trailer")
    {
        return Ok(Framing::Plain);
    }

    // s3s decodes chunks only in a streaming request that is signed in its header. Refuse the
    // others, whose chunk framing would be stored as data.
    if streaming_mode.is_none() || !is_signed_in_header {
        return Err(s3_error!(
            NotImplemented,
            "aws-chunked needs a STREAMING payload and the Authorization header"
        ));
    }

    let length = text(headers, DECODED_LENGTH).and_then(|length| length.parse().ok());
    let length = length
        .ok_or_else(|| s3_error!(MissingContentLength, "the header {DECODED_LENGTH} is missing"))?;
    Ok(Framing::Chunked { is_signed: streaming_mode != Some("UNSIGNED-PAYLOAD-TRAILER"), length })
}

/// The parameters of a URL, decoded as s3s decodes them.
pub(crate) struct Query(Vec<(String, String)>);

impl Query {
    /// Decodes the query of a URL.
    pub(crate) fn of(uri: &Uri) -> Query {
        Query::parse(uri.query().unwrap_or_default())
    }

    /// Decodes a query, or a body of the type `application/x-www-form-urlencoded`.
    pub(crate) fn parse(text: &str) -> Query {
        let decode = |text: &str| {
            percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned()
        };
        let pairs = text.split('&').filter(|pair| !pair.is_empty());
        let pairs = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        Query(pairs.map(|(name, value)| (decode(name), decode(value))).collect())
    }

    /// Returns the name and the value of each query parameter.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Returns true if the query contains a signature of version 4 or 2.
    pub(crate) fn is_presigned(&self) -> bool {
        self.has("X-Amz-Signature") || self.is_version_2()
    }

    /// Returns true if the query contains a signature of version 2.
    pub(crate) fn is_version_2(&self) -> bool {
        self.has("Signature")
    }

    /// Checks the parameters and the lifetime of a presigned URL with Signature Version 2.
    ///
    /// Version 2 signs only some parameters. The holder of the URL must not be able to change its
    /// meaning by adding unsigned ones.
    fn check_version_2(&self, now: WallTime) -> S3Result<()> {
        for (name, value) in &self.0 {
            // Refuse a value such as `a%26acl`. Version 2 signs the decoded query, so an attacker
            // could otherwise hide a signed parameter inside the previous value without breaking
            // the signature.
            if value.split('&').skip(1).any(is_signed_by_version_2) {
                return Err(malformed_query("a value contains another parameter"));
            }

            if name.contains(['&', '=']) || !is_allowed_in_version_2(name) {
                let name = name.escape_default();
                return Err(version_2::needs_version_4(format_args!("with the parameter {name}")));
            }

            // Refuse a repeated parameter, because the signature covers only one of its values.
            self.single_value(name)?;
        }

        let expiry_seconds: i64 = self
            .single_value("Expires")?
            .parse()
            .map_err(|_| malformed_query("Expires is not a number"))?;
        if expiry_seconds.saturating_mul(1000) < now.0.cast_signed() {
            return Err(s3_error!(AccessDenied, "the link has expired"));
        }
        check_expiry(expiry_seconds, now)
    }

    fn has(&self, parameter: &str) -> bool {
        self.0.iter().any(|(name, _)| name == parameter)
    }

    /// Returns the value of a parameter that must appear exactly once.
    fn single_value(&self, parameter: &str) -> S3Result<&str> {
        let mut values =
            self.0.iter().filter(|(name, _)| name == parameter).map(|(_, value)| value.as_str());
        match (values.next(), values.next()) {
            (Some(value), None) => Ok(value),
            _ => Err(malformed_query(&format!(
                "a presigned URL must contain {parameter} exactly once"
            ))),
        }
    }

    /// Checks a presigned URL's scope and lifetime, and returns its list of signed headers.
    fn signed_headers(&self) -> S3Result<&str> {
        if !is_for(self.single_value("X-Amz-Credential")?, "s3") {
            return Err(malformed_query("X-Amz-Credential is not for the s3 service"));
        }

        let lifetime = self.single_value("X-Amz-Expires")?.parse::<u32>();
        if !lifetime.is_ok_and(|seconds| (1..=PRESIGNED_SECONDS_MAX).contains(&seconds)) {
            return Err(s3_error!(
                AccessDenied,
                "X-Amz-Expires must be from 1 to {PRESIGNED_SECONDS_MAX} seconds"
            ));
        }

        self.single_value("X-Amz-SignedHeaders")
    }

    /// Returns true if a parameter is the checksum of a body that the signer did not know.
    ///
    /// The JavaScript SDK puts the checksum of an empty body into such a URL, and names the
    /// algorithm in another parameter. Without that one, a SHA is meant to allow only an empty body.
    fn is_placeholder(&self, name: &str, value: &str) -> bool {
        let Some(algorithm) = name.strip_prefix("x-amz-checksum-").and_then(checksum::parse) else {
            return false;
        };

        let is_sha = matches!(algorithm, ChecksumAlgorithm::Sha1 | ChecksumAlgorithm::Sha256);
        value == checksum::encode(&checksum::of(algorithm, &[]))
            && self.has("X-Amz-Signature")
            && (!is_sha || self.has("x-amz-sdk-checksum-algorithm"))
    }

    /// Copies the parameters that stand for headers into `headers`, unless already present.
    ///
    /// Some SDKs move headers into the query when they presign a URL. The signature covers them
    /// there.
    fn add_headers(&self, method: &Method, headers: &mut HeaderMap) -> S3Result<()> {
        for (name, value) in &self.0 {
            let name = name.to_ascii_lowercase();
            // Version 2 signs a session token as a header.
            let is_signature = SIGNATURE_PARAMETERS.contains(&name.as_str())
                && !(name == "x-amz-security-token" && self.is_version_2());
            let is_amz_header = name.starts_with("x-amz-") && !is_signature;
            let is_put_header = method == Method::PUT && PRESIGNED_HEADERS.contains(&name.as_str());

            if (is_amz_header || is_put_header) && !self.is_placeholder(&name, value) {
                let invalid = || malformed_query("a parameter is not a valid header");
                let name = HeaderName::try_from(&name).map_err(|_| invalid())?;
                let value = HeaderValue::try_from(value).map_err(|_| invalid())?;
                headers.try_entry(name).map_err(|_| invalid())?.or_insert(value);
            }
        }

        Ok(())
    }
}

/// Returns true if Signature Version 2 signs a parameter, given as `name` or `name=value`.
fn is_signed_by_version_2(parameter: &str) -> bool {
    let name = parameter.split_once('=').map_or(parameter, |(name, _)| name);
    name.starts_with("response-")
        || SIGNED_BY_VERSION_2.split(' ').any(|signed_name| signed_name == name)
}

/// Returns true if a presigned URL with Signature Version 2 may have this parameter.
fn is_allowed_in_version_2(name: &str) -> bool {
    let is_header = name.starts_with("x-amz-") || PRESIGNED_HEADERS.contains(&name);
    let mut known_names = SIGNED_BY_VERSION_2
        .split(' ')
        .chain(LISTING_IN_VERSION_2.split(' '))
        .chain(VERSION_2_PARAMETERS);
    is_header || name.starts_with("response-") || known_names.any(|known_name| known_name == name)
}

fn malformed_query(message: &str) -> S3Error {
    error::custom("AuthorizationQueryParametersError", StatusCode::BAD_REQUEST, message)
}
