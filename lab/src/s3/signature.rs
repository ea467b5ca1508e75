//! Signs requests with AWS Signature Version 4, in a header or in the URL. The body is never signed.

use super::{Credentials, Endpoint, REGION};
use dfs_client::report::moment::utc;
use dfs_core::time::WallTime;
use ring::{digest, hmac};
use std::collections::BTreeMap;
use std::time::Duration;

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const UNSIGNED: &str = "UNSIGNED-PAYLOAD";

/// A request without its body.
#[derive(Clone, Debug)]
pub struct Request {
    method: &'static str,
    /// With the leading slash, and encoded.
    path: String,
    /// The values are encoded. The names need no encoding.
    query: BTreeMap<&'static str, String>,
    /// The names are in lower case.
    headers: BTreeMap<&'static str, String>,
}

impl Request {
    /// Creates a request for `BUCKET` or `BUCKET/KEY`.
    pub fn new(method: &'static str, path: &str) -> Request {
        let components: Vec<String> = path.split('/').map(encode).collect();
        Request { method, path: format!("/{}", components.join("/")), query: BTreeMap::new(), headers: BTreeMap::new() }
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

    /// Returns the request line and the signed headers for a body of `length` bytes, with the empty line after them.
    pub(super) fn head(self, endpoint: &Endpoint, credentials: &Credentials, now: WallTime, length: usize) -> String {
        let scope = Scope::new(REGION, now);
        let request = self
            .header("host", endpoint.host())
            .header("x-amz-content-sha256", UNSIGNED)
            .header("x-amz-date", &scope.time);
        let (names, signature) = (request.header_names(), request.signature(credentials, &scope));
        let (query, id) = (request.query_text(), &credentials.id);
        let mark = if query.is_empty() { "" } else { "?" };
        format!(
            "{} {}{mark}{query} HTTP/1.1\r\n{}content-length:{length}\r\n\
             authorization:{ALGORITHM} Credential={id}/{}, SignedHeaders={names}, Signature={signature}\r\n\r\n",
            request.method,
            request.path,
            request.header_lines("\r\n"),
            scope.path,
        )
    }

    fn query_text(&self) -> String {
        self.query.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join("&")
    }

    fn header_names(&self) -> String {
        self.headers.keys().copied().collect::<Vec<_>>().join(";")
    }

    fn header_lines(&self, end: &str) -> String {
        self.headers.iter().map(|(name, value)| format!("{name}:{value}{end}")).collect()
    }

    fn signature(&self, credentials: &Credentials, scope: &Scope) -> String {
        let (query, headers, names) = (self.query_text(), self.header_lines("\n"), self.header_names());
        let canonical = [self.method, &self.path, &query, &headers, &names, UNSIGNED].join("\n");
        let hash = hex(digest::digest(&digest::SHA256, canonical.as_bytes()).as_ref());
        let text = [ALGORITHM, &scope.time, &scope.path, &hash].join("\n");
        // Each result is the key for the next step.
        let first = format!("AWS4{}", credentials.secret.reveal()).into_bytes();
        let sign = |key: Vec<u8>, text: &str| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), text.as_bytes()).as_ref().to_vec()
        };
        hex(&scope.path.split('/').chain([text.as_str()]).fold(first, sign))
    }
}

/// When and for which service a signature is made.
struct Scope {
    /// Such as `20261122T083605Z`.
    time: String,
    /// The day, the region and the service.
    path: String,
}

impl Scope {
    fn new(region: &str, now: WallTime) -> Scope {
        let digits = utc(now).replace(['-', ':'], "");
        let (day, time) = digits.split_once(' ').unwrap_or_default();
        Scope { time: format!("{day}T{time}Z"), path: format!("{day}/{region}/s3/aws4_request") }
    }
}

/// Returns a URL with which anybody can send the request from `now` on, for the time `valid`.
pub fn presign(
    request: Request,
    (endpoint, region): (&Endpoint, &str),
    credentials: &Credentials,
    now: WallTime,
    valid: Duration,
) -> String {
    let scope = Scope::new(region, now);
    let request = request
        .header("host", endpoint.host())
        .query("X-Amz-Algorithm", ALGORITHM)
        .query("X-Amz-Credential", format_args!("{}/{}", credentials.id, scope.path))
        .query("X-Amz-Date", &scope.time)
        .query("X-Amz-Expires", valid.as_secs())
        .query("X-Amz-SignedHeaders", "host");
    let signature = request.signature(credentials, &scope);
    format!("{endpoint}{}?{}&X-Amz-Signature={signature}", request.path, request.query_text())
}

/// Encodes all bytes except the unreserved characters of RFC 3986, section 2.3.
fn encode(text: &str) -> String {
    let encode = |byte: u8| match byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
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
        let credentials = Credentials { id: "KEY".parse().unwrap(), secret: "a/secret+1".parse().unwrap() };
        let (request, endpoint) = (Request::new("GET", "photos/a b+ä~/c"), Endpoint::loopback(9000));
        let (now, valid) = (WallTime(1_795_336_565_123), Duration::from_secs(3600));
        let url = presign(request, (&endpoint, REGION), &credentials, now, valid);
        assert!(url.starts_with("http://127.0.0.1:9000/photos/a%20b%2B%C3%A4~/c?"), "{url}");
        assert!(url.ends_with("=50205646ef983642a0cf5b0ca411b53f7e16a1d613ed381e6628096b9b3bc824"), "{url}");
    }
}
