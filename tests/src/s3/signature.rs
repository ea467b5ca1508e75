//! Computes signatures of AWS Signature Version 4.

use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};
use time::{Duration, OffsetDateTime};

/// An access key with its secret.
#[derive(Clone)]
pub struct Key {
    pub id: String,
    pub secret: String,
}

/// Signs requests with one access key and a fixed timestamp.
#[derive(Clone)]
pub struct Signer {
    pub key: Key,
    pub region: &'static str,
    /// The timestamp, in the format of `x-amz-date`.
    pub date: String,
    pub service: &'static str,
}

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

pub fn sha256(bytes: impl AsRef<[u8]>) -> String {
    hex(&Sha256::digest(bytes))
}

fn hmac(key: &[u8], text: &str) -> Vec<u8> {
    Hmac::<Sha256>::new_from_slice(key)
        .expect("any length")
        .chain_update(text)
        .finalize()
        .into_bytes()
        .to_vec()
}

impl Signer {
    /// Creates a signer whose clock is `seconds` ahead.
    #[allow(clippy::disallowed_methods, reason = "this test runs outside of nodes")]
    pub fn new(key: &Key, seconds: i64) -> Signer {
        let now = OffsetDateTime::from(std::time::SystemTime::now()) + Duration::seconds(seconds);
        let (year, month, day) = now.to_calendar_date();
        let (hour, minute, second) = now.to_hms();
        let date = format!("{year}{:02}{day:02}T{hour:02}{minute:02}{second:02}Z", u8::from(month));
        Signer { key: key.clone(), date, region: "us-east-1", service: "s3" }
    }

    /// Returns the credential scope, which starts with the day of the timestamp (`YYYYMMDD`).
    fn scope(&self) -> String {
        format!("{}/{}/{}/aws4_request", &self.date[..8], self.region, self.service)
    }

    pub fn credential(&self) -> String {
        format!("{}/{}", self.key.id, self.scope())
    }

    /// Signs a text as it is, such as the policy of a form.
    pub fn sign_text(&self, text: &str) -> String {
        let secret = format!("AWS4{}", self.key.secret).into_bytes();
        let signing_key = self.scope().split('/').fold(secret, |key, part| hmac(&key, part));
        hex(&hmac(&signing_key, text))
    }

    /// Signs the digests of a request (`kind` is empty), of a chunk (`-PAYLOAD`) or of trailers
    /// (`-TRAILER`).
    pub fn sign(&self, kind: &str, digests: &str) -> String {
        self.sign_text(&format!(
            "AWS4-HMAC-SHA256{kind}\n{}\n{}\n{digests}",
            self.date,
            self.scope()
        ))
    }
}
