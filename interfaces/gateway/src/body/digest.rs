//! Verifies a body against the digests in its request's headers and trailers.
//!
//! s3s only parses these digests.

use crate::checksum::{self, Hasher};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use data_encoding::HEXLOWER;
use dfs_core::wire::metadata::{ChecksumAlgorithm, ChecksumKind, Digests, Etag, ObjectChecksum};
use http::{HeaderMap, HeaderValue};
use md5::{Digest, Md5};
use s3s::{S3Result, s3_error};

const CHECKSUM_PREFIX: &str = "x-amz-checksum-";

/// The digests that a request states for its body.
pub(crate) struct ExpectedDigests {
    md5: Option<[u8; 16]>,
    /// The value of `x-amz-content-sha256`, in lower-case hexadecimal digits.
    pub(super) sha256: Option<String>,
    checksum: Option<(ChecksumAlgorithm, StatedChecksum)>,
}

/// Where a request gives the expected value of its checksum.
enum StatedChecksum {
    /// The request gives no value, so the checksum is computed but not compared.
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
        for hasher in self.sha256.iter_mut().chain(&mut self.checksum) {
            hasher.update(bytes);
        }
    }
}

fn parse_algorithm(name: &str) -> S3Result<ChecksumAlgorithm> {
    checksum::parse(name)
        .ok_or_else(|| s3_error!(NotImplemented, "the checksum {name:?} is not supported"))
}

/// Returns a header's value, or an empty string if it is not printable ASCII.
fn text(value: &HeaderValue) -> &str {
    value.to_str().unwrap_or_default()
}

impl ExpectedDigests {
    /// Reads the digests from the headers of a request.
    pub(crate) fn of(headers: &HeaderMap) -> S3Result<ExpectedDigests> {
        let mut checksums = Vec::new();
        for (name, value) in headers {
            match name.as_str().strip_prefix(CHECKSUM_PREFIX) {
                // Skip unrelated headers, and the three checksum headers that carry options, not a
                // value.
                None | Some("algorithm" | "mode" | "type") => {}
                Some(name) => checksums
                    .push((parse_algorithm(name)?, StatedChecksum::InHeader(value.clone()))),
            }
        }

        // `x-amz-trailer` announces a checksum whose value follows the body.
        if let Some(trailer) = headers.get("x-amz-trailer") {
            let name = text(trailer).to_ascii_lowercase();
            let name = name.strip_prefix(CHECKSUM_PREFIX);
            let name =
                name.ok_or_else(|| s3_error!(InvalidRequest, "only a checksum can be a trailer"))?;
            checksums.push((parse_algorithm(name)?, StatedChecksum::InTrailer));
        }

        if checksums.len() > 1 {
            return Err(s3_error!(InvalidRequest, "a request can have only one x-amz-checksum"));
        }

        // A request without a checksum value can still ask for one to be computed.
        let sdk_algorithm = headers
            .get("x-amz-sdk-checksum-algorithm")
            .map(|name| parse_algorithm(text(name)))
            .transpose()?;
        let checksum =
            checksums.pop().or(sdk_algorithm.map(|algorithm| (algorithm, StatedChecksum::Nowhere)));
        Ok(ExpectedDigests { checksum, ..ExpectedDigests::without_checksum(headers)? })
    }

    /// Reads the expected MD5 and SHA-256 of a body from the request's headers.
    ///
    /// Ignores the `x-amz-checksum-*` headers.
    pub(crate) fn without_checksum(headers: &HeaderMap) -> S3Result<ExpectedDigests> {
        let md5 = headers.get("content-md5").map(|value| {
            let digest = STANDARD.decode(value).ok().and_then(|digest| digest.try_into().ok());
            digest.ok_or_else(|| {
                s3_error!(InvalidDigest, "Content-MD5 is not a Base64-encoded MD5 digest")
            })
        });

        // Instead of a digest, this header can hold a keyword for an unsigned or chunked body.
        let sha256 = headers.get("x-amz-content-sha256").map(text);
        let sha256 =
            sha256.filter(|text| *text != "UNSIGNED-PAYLOAD" && !text.starts_with("STREAMING-"));

        Ok(ExpectedDigests {
            md5: md5.transpose()?,
            sha256: sha256.map(str::to_ascii_lowercase),
            checksum: None,
        })
    }

    /// Requires a checksum with this algorithm. It is computed if the request states none.
    pub(super) fn with_algorithm(
        mut self,
        required: Option<ChecksumAlgorithm>,
    ) -> S3Result<ExpectedDigests> {
        let Some(required) = required else { return Ok(self) };

        let (algorithm, _) = self.checksum.get_or_insert((required, StatedChecksum::Nowhere));
        if *algorithm != required {
            return Err(s3_error!(
                InvalidRequest,
                "the upload needs {} checksums",
                checksum::name(required)
            ));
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

    /// Verifies the digests of the whole body against the request, and returns them.
    pub(crate) fn check(
        &self,
        hasher: BodyHasher,
        trailers: Option<&HeaderMap>,
    ) -> S3Result<Digests> {
        // If the request states no SHA-256, none was computed, so both sides are `None`.
        let sha256 = hasher.sha256.map(|sha| HEXLOWER.encode(&sha.finish()));
        if sha256 != self.sha256 {
            return Err(super::sha256_mismatch());
        }

        let etag = Etag { digest: hasher.md5.finalize().into(), parts: None };
        if self.md5.is_some_and(|md5| md5 != etag.digest) {
            return Err(s3_error!(BadDigest, "the body does not match Content-MD5"));
        }

        let checksum = self.verify_checksum(hasher.checksum, trailers)?;
        Ok(Digests { etag, checksum })
    }

    /// Verifies the body's `x-amz-checksum-*` against its header or trailer, and returns it.
    ///
    /// Returns `None` if the request asks for no checksum. If it names only an algorithm
    /// (`Nowhere`), the computed checksum is returned without a comparison.
    fn verify_checksum(
        &self,
        hasher: Option<Hasher>,
        trailers: Option<&HeaderMap>,
    ) -> S3Result<Option<ObjectChecksum>> {
        // The only trailer allowed is the checksum that the request announced.
        let expects_trailer = matches!(self.checksum, Some((_, StatedChecksum::InTrailer)));
        if trailers.map_or(0, HeaderMap::len) > usize::from(expects_trailer) {
            return Err(s3_error!(
                InvalidRequest,
                "the body has a trailer that x-amz-trailer does not name"
            ));
        }

        let (Some((algorithm, location)), Some(hasher)) = (&self.checksum, hasher) else {
            return Ok(None);
        };
        let name = checksum::header(*algorithm);
        let value = hasher.finish();

        let expected_value =
            match location {
                StatedChecksum::Nowhere => None,
                StatedChecksum::InHeader(value) => Some(value),
                StatedChecksum::InTrailer => {
                    let trailer = trailers.and_then(|trailers| trailers.get(name));
                    Some(trailer.ok_or_else(|| {
                        s3_error!(IncompleteBody, "the trailer {name} is missing")
                    })?)
                }
            };
        if let Some(expected_value) = expected_value
            && checksum::decode(*algorithm, text(expected_value)).as_ref() != Some(&value)
        {
            return Err(s3_error!(BadDigest, "the body does not match {name}"));
        }

        let kind = ChecksumKind { algorithm: *algorithm, is_composite: false };
        Ok(Some(ObjectChecksum { kind, value }))
    }
}
