//! Builds and signs requests.

use super::signature::{Key, Signer, sha256};
use super::{Connection, Response};
use std::collections::BTreeMap;

const PAYLOAD: &str = "x-amz-content-sha256";

/// A builder for an S3 request.
#[must_use]
pub struct Request {
    address: String,
    signer: Option<Signer>,
    method: String,
    path: String,
    /// Names and values, percent-encoded.
    query: Vec<(String, String)>,
    /// The headers that the signature covers.
    headers: BTreeMap<String, String>,
    /// Header lines that the signature does not cover.
    unsigned: Vec<u8>,
    body: Vec<u8>,
    /// The lifetime of a presigned URL, in seconds.
    expires: Option<u64>,
}

/// The request line and the headers of a request, to which more headers can be appended.
pub struct SignedHead {
    pub bytes: Vec<u8>,
    /// The request's signature, which also seeds the signatures of chunks. Empty if it is
    /// anonymous.
    pub signature: String,
}

/// Percent-encodes all bytes except unreserved characters and `exceptions`.
fn encode(text: &str, exceptions: &[u8]) -> String {
    let is_kept = |byte: u8| {
        byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) || exceptions.contains(&byte)
    };
    text.bytes()
        .map(|byte| if is_kept(byte) { char::from(byte).into() } else { format!("%{byte:02X}") })
        .collect()
}

impl Request {
    /// Begins a request for `target`, a path with an optional query. It is anonymous without `key`.
    pub fn new(address: &str, key: Option<&Key>, method: &str, target: &str) -> Request {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let clock_skew_seconds = 0;
        let mut request = Request {
            address: address.to_owned(),
            signer: key.map(|key| Signer::new(key, clock_skew_seconds)),
            method: method.to_owned(),
            path: encode(path, b"/"),
            query: Vec::new(),
            headers: [("host".to_owned(), address.to_owned())].into(),
            unsigned: Vec::new(),
            body: Vec::new(),
            expires: None,
        };

        for parameter in query.split_terminator('&') {
            let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
            request = request.query(name, value);
        }
        request
    }

    /// Adds a parameter whose value may contain any character.
    pub fn query(mut self, name: &str, value: &str) -> Request {
        self.query.push((encode(name, b""), encode(value, b"")));
        self
    }

    /// Sets a signed header. It can override `host`, `content-length` and `x-amz-content-sha256`.
    pub fn header(mut self, name: &str, value: impl AsRef<str>) -> Request {
        self.headers.insert(name.to_ascii_lowercase(), value.as_ref().to_owned());
        self
    }

    /// Sets several signed headers.
    pub fn headers(mut self, headers: &[(&str, &str)]) -> Request {
        for (name, value) in headers {
            self = self.header(name, value);
        }
        self
    }

    /// Adds a header that the signature does not cover, as an attacker could.
    pub fn unsigned_header(mut self, name: &str, value: impl AsRef<[u8]>) -> Request {
        self.unsigned.extend([name.as_bytes(), b": ", value.as_ref(), b"\r\n"].concat());
        self
    }

    pub fn body(self, body: impl AsRef<[u8]>) -> Request {
        Request { body: body.as_ref().to_vec(), ..self }
    }

    pub fn signed_by(self, signer: Signer) -> Request {
        Request { signer: Some(signer), ..self }
    }

    /// Puts the signature into the URL, which is then valid for `seconds`.
    pub fn presigned(self, seconds: u64) -> Request {
        Request { expires: Some(seconds), ..self }
    }

    fn query_text(&self) -> String {
        let mut query = self.query.clone();
        query.sort();
        query.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join("&")
    }

    fn signed_names(&self) -> String {
        self.headers.keys().cloned().collect::<Vec<_>>().join(";")
    }

    /// Builds the canonical request of Signature Version 4, and signs it.
    fn signature(&self, signer: &Signer, payload_hash: &str) -> String {
        let collapse_spaces = |value: &str| value.split_whitespace().collect::<Vec<_>>().join(" ");
        let headers: String = self
            .headers
            .iter()
            .map(|(name, value)| format!("{name}:{}\n", collapse_spaces(value)))
            .collect();

        let lines = [
            &self.method,
            &self.path,
            &self.query_text(),
            &headers,
            &self.signed_names(),
            payload_hash,
        ];
        let algorithm_suffix = "";
        signer.sign(algorithm_suffix, &sha256(lines.join("\n")))
    }

    /// Signs the request in its URL or in a header. Returns the request and the signature.
    ///
    /// An anonymous request has no signer, and is returned unchanged with an empty signature.
    fn signed(mut self) -> (Request, String) {
        let Some(signer) = self.signer.take() else { return (self, String::new()) };

        // Only a presigned URL has an expiry. Its signature goes into the query.
        if let Some(seconds) = self.expires {
            let names = self.signed_names();
            let request = self
                .query("X-Amz-Algorithm", "AWS4-HMAC-SHA256")
                .query("X-Amz-Credential", &signer.credential())
                .query("X-Amz-Date", &signer.date)
                .query("X-Amz-Expires", &seconds.to_string())
                .query("X-Amz-SignedHeaders", &names);
            let signature = request.signature(&signer, "UNSIGNED-PAYLOAD");
            return (request.query("X-Amz-Signature", &signature), signature);
        }

        let payload = self.headers.get(PAYLOAD).cloned().unwrap_or_else(|| sha256(&self.body));
        let request = self.header(PAYLOAD, &payload).header("x-amz-date", &signer.date);
        let names = request.signed_names();
        let signature = request.signature(&signer, &payload);
        let fields = format!(
            "Credential={}, SignedHeaders={names}, Signature={signature}",
            signer.credential()
        );
        (request.header("authorization", format!("AWS4-HMAC-SHA256 {fields}")), signature)
    }

    /// Signs the request and returns its head. The caller adds `Content-Length` and the empty line.
    pub fn open_head(self) -> SignedHead {
        let (request, signature) = self.signed();

        let query = request.query_text();
        let separator = if query.is_empty() { "" } else { "?" };
        let line = format!("{} {}{separator}{query} HTTP/1.1\r\n", request.method, request.path);
        let headers: String =
            request.headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();

        SignedHead {
            bytes: [line.as_bytes(), headers.as_bytes(), &request.unsigned].concat(),
            signature,
        }
    }

    /// Returns the whole request as it is sent.
    pub fn bytes(self) -> Vec<u8> {
        let body = self.body.clone();
        let has_length = self.headers.contains_key("content-length");
        let length =
            if has_length { String::new() } else { format!("content-length: {}\r\n", body.len()) };
        [&self.open_head().bytes, length.as_bytes(), b"\r\n", &body].concat()
    }

    /// Sends the request on a new connection, and waits for the response.
    pub fn send(self) -> Response {
        let mut connection = Connection::open(&self.address);
        self.send_on(&mut connection)
    }

    pub fn send_on(self, connection: &mut Connection) -> Response {
        let is_head = self.method == "HEAD";
        connection.write(&self.bytes());
        if is_head { connection.response_head() } else { connection.response() }
    }
}
