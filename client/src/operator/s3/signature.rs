//! Signs requests with AWS Signature Version 4, in a header or in the URL. The body is never
//! signed.

use super::{Credentials, Endpoint, REGION};
use crate::operator::report::format_utc;
use bytes::Bytes;
use data_encoding::HEXLOWER;
use dfs_core::types::time::WallTime;
use http::header::{AUTHORIZATION, CONTENT_LENGTH};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ring::{digest, hmac};
use std::collections::BTreeMap;
use std::time::Duration;
use time::macros::format_description;

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const UNSIGNED: &str = "UNSIGNED-PAYLOAD";
/// All bytes except the unreserved characters of RFC 3986, section 2.3.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// A request without its body.
#[derive(Clone, Debug)]
pub struct Request {
    method: &'static str,
    /// The percent-encoded path, with its leading slash.
    path: String,
    /// The query parameters. The values are percent-encoded; the names need no encoding.
    query: BTreeMap<&'static str, String>,
    /// The headers to sign, with lower-case names.
    headers: BTreeMap<&'static str, String>,
}

impl Request {
    /// Creates a request for `BUCKET` or `BUCKET/KEY`.
    pub fn new(method: &'static str, path: &str) -> Request {
        let components: Vec<String> = path.split('/').map(encode).collect();
        Request {
            method,
            path: format!("/{}", components.join("/")),
            query: BTreeMap::new(),
            headers: BTreeMap::new(),
        }
    }

    /// Adds a parameter to the query.
    pub fn query(mut self, name: &'static str, value: impl ToString) -> Request {
        self.query.insert(name, encode(&value.to_string()));
        self
    }

    /// Adds a signed header.
    pub fn header(mut self, name: &'static str, value: impl ToString) -> Request {
        self.headers.insert(name, value.to_string());
        self
    }

    /// Signs the request, and adds its body.
    ///
    /// # Errors
    /// The method or a header is not valid in HTTP.
    pub fn sign(
        self,
        endpoint: &Endpoint,
        credentials: &Credentials,
        now: WallTime,
        body: Bytes,
    ) -> http::Result<http::Request<Bytes>> {
        let scope = Scope::new(REGION, now);
        let request = self
            .header("host", endpoint.host())
            .header("x-amz-content-sha256", UNSIGNED)
            .header("x-amz-date", &scope.time);
        let names = request.header_names();
        let signature = request.signature(credentials, &scope);
        let authorization = format!(
            "{ALGORITHM} Credential={}/{}, SignedHeaders={names}, Signature={signature}",
            credentials.id, scope.path
        );

        let query = request.query_text();
        let separator = if query.is_empty() { "" } else { "?" };
        let mut head = http::Request::builder()
            .method(request.method)
            .uri(format!("{}{separator}{query}", request.path));
        for (name, value) in request.headers {
            head = head.header(name, value);
        }
        head.header(CONTENT_LENGTH, body.len()).header(AUTHORIZATION, authorization).body(body)
    }

    fn query_text(&self) -> String {
        self.query
            .iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect::<Vec<_>>()
            .join("&")
    }

    fn header_names(&self) -> String {
        self.headers.keys().copied().collect::<Vec<_>>().join(";")
    }

    /// Computes the request's signature, in hexadecimal.
    fn signature(&self, credentials: &Credentials, scope: &Scope) -> String {
        let query = self.query_text();
        let headers: String =
            self.headers.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
        let names = self.header_names();
        let canonical_request =
            [self.method, &self.path, &query, &headers, &names, UNSIGNED].join("\n");

        let hash =
            HEXLOWER.encode(digest::digest(&digest::SHA256, canonical_request.as_bytes()).as_ref());
        let string_to_sign = [ALGORITHM, &scope.time, &scope.path, &hash].join("\n");

        // Derive the signing key with a chain of HMACs, one for each component of the scope.
        let sign = |key: &[u8], text: &str| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes()).as_ref().to_vec()
        };
        let mut key = format!("AWS4{}", credentials.secret.reveal()).into_bytes();
        for component in scope.path.split('/') {
            key = sign(&key, component);
        }

        HEXLOWER.encode(&sign(&key, &string_to_sign))
    }
}

/// The timestamp and the credential scope of a signature.
struct Scope {
    /// The timestamp, such as `20261122T083605Z`.
    time: String,
    /// The credential scope: `DAY/REGION/s3/aws4_request`.
    path: String,
}

impl Scope {
    fn new(region: &str, now: WallTime) -> Scope {
        let day = format_utc(now, format_description!("[year][month][day]"));
        let time = format_utc(now, format_description!("[hour][minute][second]"));
        Scope { time: format!("{day}T{time}Z"), path: format!("{day}/{region}/s3/aws4_request") }
    }
}

/// Returns a URL that lets anyone send the request until `validity` after `now`.
pub fn presign(
    request: Request,
    endpoint: &Endpoint,
    region: &str,
    credentials: &Credentials,
    now: WallTime,
    validity: Duration,
) -> String {
    let scope = Scope::new(region, now);
    let request = request
        .header("host", endpoint.host())
        .query("X-Amz-Algorithm", ALGORITHM)
        .query("X-Amz-Credential", format_args!("{}/{}", credentials.id, scope.path))
        .query("X-Amz-Date", &scope.time)
        .query("X-Amz-Expires", validity.as_secs())
        .query("X-Amz-SignedHeaders", "host");

    let signature = request.signature(credentials, &scope);
    format!("{endpoint}{}?{}&X-Amz-Signature={signature}", request.path, request.query_text())
}

fn encode(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_presigned_url_has_the_signature_that_botocore_computes() {
        let credentials =
            Credentials { id: "KEY".parse().unwrap(), secret: "a/secret+1".parse().unwrap() };
        let request = Request::new("GET", "photos/a b+ä~/c");
        let endpoint = Endpoint::loopback(9000);
        let now = WallTime(1_795_336_565_123);
        let valid = Duration::from_secs(3600);

        let url = presign(request, &endpoint, REGION, &credentials, now, valid);
        assert!(url.starts_with("http://127.0.0.1:9000/photos/a%20b%2B%C3%A4~/c?"), "{url}");
        assert!(
            url.ends_with("=50205646ef983642a0cf5b0ca411b53f7e16a1d613ed381e6628096b9b3bc824"),
            "{url}"
        );
    }
}
