//! Compares a body with the digests in the headers and trailers of its request. s3s only parses them.

use crate::checksum::{self, Hasher};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use dfs_core::wire::metadata::{ChecksumAlgorithm, ChecksumKind, Digests, Etag, ObjectChecksum};
use http::{HeaderMap, HeaderValue};
use md5::{Digest, Md5};
use s3s::{S3Result, s3_error};

const CHECKSUM_PREFIX: &str = "x-amz-checksum-";

/// The digests that a request states for its body.
pub(crate) struct ExpectedDigests {
    md5: Option<[u8; 16]>,
    /// In hexadecimal digits.
    pub(super) sha256: Option<String>,
    checksum: Option<(ChecksumAlgorithm, StatedChecksum)>,
}

enum StatedChecksum {
    /// The checksum is only computed.
    Nowhere,
    InHeader(HeaderValue),
    InTrailer,
}

/// Computes all digests of a body.
pub(crate) struct BodyHasher {
    md5: Md5,
    sha256: Option<Hasher>,
    checksum: Option<Hasher>,
}

impl BodyHasher {
    /// Adds the next bytes.
    pub(crate) fn update(&mut self, bytes: &[u8]) {
        self.md5.update(bytes);
        self.sha256.iter_mut().chain(&mut self.checksum).for_each(|hasher| hasher.update(bytes));
    }
}

fn algorithm(name: &str) -> S3Result<ChecksumAlgorithm> {
    checksum::parse(name).ok_or_else(|| s3_error!(NotImplemented, "the checksum {name:?} is not supported"))
}

fn text(value: &HeaderValue) -> &str {
    value.to_str().unwrap_or_default()
}

impl ExpectedDigests {
    /// Reads the digests from the headers of a request.
    pub(crate) fn of(headers: &HeaderMap) -> S3Result<ExpectedDigests> {
        let mut checksums = Vec::new();
        for (name, value) in headers {
            match name.as_str().strip_prefix(CHECKSUM_PREFIX) {
                None | Some("algorithm" | "mode" | "type") => {}
                Some(name) => checksums.push((algorithm(name)?, StatedChecksum::InHeader(value.clone()))),
            }
        }
        if let Some(trailer) = headers.get("x-amz-trailer") {
            let name = text(trailer).to_ascii_lowercase();
            let name = name.strip_prefix(CHECKSUM_PREFIX);
            let name = name.ok_or_else(|| s3_error!(InvalidRequest, "only a checksum can be a trailer"))?;
            checksums.push((algorithm(name)?, StatedChecksum::InTrailer));
        }
        if checksums.len() > 1 {
            return Err(s3_error!(InvalidRequest, "a request can have only one x-amz-checksum"));
        }
        let named = headers.get("x-amz-sdk-checksum-algorithm").map(|name| algorithm(text(name))).transpose()?;
        let checksum = checksums.pop().or(named.map(|algorithm| (algorithm, StatedChecksum::Nowhere)));
        Ok(ExpectedDigests { checksum, ..ExpectedDigests::without_checksum(headers)? })
    }

    /// Like [`ExpectedDigests::of`], for a request whose `x-amz-checksum` headers do not describe its body.
    pub(crate) fn without_checksum(headers: &HeaderMap) -> S3Result<ExpectedDigests> {
        let md5 = headers.get("content-md5").map(|value| {
            let digest = STANDARD.decode(value).ok().and_then(|digest| digest.try_into().ok());
            digest.ok_or_else(|| s3_error!(InvalidDigest, "Content-MD5 is not an MD5 in Base64"))
        });
        let sha256 = headers.get("x-amz-content-sha256").map(text);
        let sha256 = sha256.filter(|text| *text != "UNSIGNED-PAYLOAD" && !text.starts_with("STREAMING-"));
        Ok(ExpectedDigests { md5: md5.transpose()?, sha256: sha256.map(str::to_ascii_lowercase), checksum: None })
    }

    /// Requires a checksum with this algorithm. It is computed if the request states none.
    pub(super) fn with_algorithm(mut self, required: Option<ChecksumAlgorithm>) -> S3Result<ExpectedDigests> {
        if let Some(required) = required
            && self.checksum.get_or_insert((required, StatedChecksum::Nowhere)).0 != required
        {
            return Err(s3_error!(InvalidRequest, "the upload needs {} checksums", checksum::name(required)));
        }
        Ok(self)
    }

    /// Returns a hasher for these digests.
    pub(crate) fn hasher(&self) -> BodyHasher {
        BodyHasher {
            md5: Md5::new(),
            sha256: self.sha256.as_ref().map(|_| Hasher::new(ChecksumAlgorithm::Sha256)),
            checksum: self.checksum.as_ref().map(|(algorithm, _)| Hasher::new(*algorithm)),
        }
    }

    /// Compares the digests of the whole body with the stated ones, and returns them.
    pub(crate) fn check(&self, hasher: BodyHasher, trailers: Option<&HeaderMap>) -> S3Result<Digests> {
        let sha256 = hasher.sha256.map(|sha| sha.finish().iter().map(|byte| format!("{byte:02x}")).collect());
        if sha256 != self.sha256 {
            return Err(super::sha256_mismatch());
        }
        let etag = Etag { digest: hasher.md5.finalize().into(), parts: None };
        if self.md5.is_some_and(|md5| md5 != etag.digest) {
            return Err(s3_error!(BadDigest, "the body does not match Content-MD5"));
        }
        let is_announced = matches!(self.checksum, Some((_, StatedChecksum::InTrailer)));
        if trailers.map_or(0, HeaderMap::len) > usize::from(is_announced) {
            return Err(s3_error!(InvalidRequest, "the body has a trailer that x-amz-trailer does not name"));
        }
        let (Some((algorithm, stated)), Some(computed)) = (&self.checksum, hasher.checksum) else {
            return Ok(Digests { etag, checksum: None });
        };
        let (name, value) = (checksum::header(*algorithm), computed.finish());
        let stated = match stated {
            StatedChecksum::Nowhere => None,
            StatedChecksum::InHeader(value) => Some(value),
            StatedChecksum::InTrailer => {
                let trailer = trailers.and_then(|trailers| trailers.get(name));
                Some(trailer.ok_or_else(|| s3_error!(IncompleteBody, "the trailer {name} is missing"))?)
            }
        };
        if stated.is_some_and(|stated| checksum::decode(*algorithm, text(stated)).as_ref() != Some(&value)) {
            return Err(s3_error!(BadDigest, "the body does not match {name}"));
        }
        let kind = ChecksumKind { algorithm: *algorithm, is_composite: false };
        Ok(Digests { etag, checksum: Some(ObjectChecksum { kind, value }) })
    }
}
