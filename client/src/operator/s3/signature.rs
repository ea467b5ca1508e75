//! Signs requests with AWS Signature Version 4, in a header or in the URL. The body is never
//! signed.

use super::{Credentials, Endpoint, REGION};
use crate::operator::report::moment::utc;
use dfs_core::types::time::WallTime;
use ring::{digest, hmac};
use std::collections::BTreeMap;
use std::time::Duration;

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const UNSIGNED: &str = "UNSIGNED-PAYLOAD";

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

    /// Signs the request, and returns its HTTP head for a body of `length` bytes.
    pub fn head(
        self,
        endpoint: &Endpoint,
        credentials: &Credentials,
        now: WallTime,
        length: usize,
    ) -> String {
        let scope = Scope::new(REGION, now);
        let request = self
            .header("host", endpoint.host())
            .header("x-amz-content-sha256", UNSIGNED)
            .header("x-amz-date", &scope.time);
        let names = request.header_names();
        let signature = request.signature(credentials, &scope);

        let query = request.query_text();
        let id = &credentials.id;
        let separator = if query.is_empty() { "" } else { "?" };
        format!(
            "{} {}{separator}{query} \
             HTTP/1.1\r\n{}content-length:{length}\r\nauthorization:{ALGORITHM} \
             Credential={id}/{}, SignedHeaders={names}, Signature={signature}\r\n\r\n",
            request.method,
            request.path,
            request.header_lines("\r\n"),
            scope.path,
        )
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

    fn header_lines(&self, end: &str) -> String {
        self.headers.iter().map(|(name, value)| format!("{name}:{value}{end}")).collect()
    }

    /// Computes the request's signature, in hexadecimal.
    fn signature(&self, credentials: &Credentials, scope: &Scope) -> String {
        let query = self.query_text();
        let headers = self.header_lines("\n");
        let names = self.header_names();
        let canonical_request =
            [self.method, &self.path, &query, &headers, &names, UNSIGNED].join("\n");

        let hash = hex(digest::digest(&digest::SHA256, canonical_request.as_bytes()).as_ref());
        let string_to_sign = [ALGORITHM, &scope.time, &scope.path, &hash].join("\n");

        // Derive the signing key with a chain of HMACs, one for each component of the scope.
        let sign = |key: &[u8], text: &str| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes()).as_ref().to_vec()
        };
        let mut key = format!("AWS4{}", credentials.secret.reveal()).into_bytes();
        for component in scope.path.split('/') {
            key = sign(&key, component);
        }

        hex(&sign(&key, &string_to_sign))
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
    /// Formats the SigV4 timestamp, such as `20261122T083605Z`, and the credential scope.
    fn new(region: &str, now: WallTime) -> Scope {
        let digits = utc(now).replace(['-', ':'], "");
        let (day, time) = digits.split_once(' ').unwrap_or_default();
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

/// Percent-encodes all bytes except the unreserved characters of RFC 3986, section 2.3.
fn encode(text: &str) -> String {
    let encode = |byte: u8| {
        let is_unreserved = byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
        if is_unreserved { char::from(byte).to_string() } else { format!("%{byte:02X}") }
    };
    text.bytes().map(encode).collect()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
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
