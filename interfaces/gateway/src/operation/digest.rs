//! Converts the ETag, checksum and time of an object or a part into s3s types.

use crate::checksum;
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{ChecksumAlgorithm, ChecksumKind, Digests};
use s3s::dto::{self, ChecksumType, ETag, Timestamp, TimestampFormat};
use s3s::{S3Result, s3_error};
use time::{Duration, OffsetDateTime};

/// Copies the checksum fields of a [`dto::Checksum`] into `$output`, and returns `$output`.
///
/// This is a macro because many s3s types have these fields, but share no trait.
macro_rules! with_checksum {
    ($checksum:expr, $output:expr) => {{
        let checksum: &s3s::dto::Checksum = &$checksum;
        let mut output = $output;
        output.checksum_crc32.clone_from(&checksum.checksum_crc32);
        output.checksum_crc32c.clone_from(&checksum.checksum_crc32c);
        output.checksum_crc64nvme.clone_from(&checksum.checksum_crc64nvme);
        output.checksum_sha1.clone_from(&checksum.checksum_sha1);
        output.checksum_sha256.clone_from(&checksum.checksum_sha256);
        output
    }};
}
pub(super) use with_checksum;

/// Returns the ETag of an object or a part, for an S3 response.
pub(super) fn etag(digests: &Digests) -> ETag {
    ETag::Strong(digests.etag.to_string())
}

/// Returns the checksum fields of a response, which are all empty without a checksum.
///
/// A composite checksum ends with the number of parts.
pub(super) fn checksum(digests: &Digests) -> dto::Checksum {
    let Some(checksum) = &digests.checksum else { return dto::Checksum::default() };

    let mut text = checksum::encode(&checksum.value);
    if checksum.kind.is_composite {
        text = format!("{text}-{}", digests.etag.parts.unwrap_or_default());
    }

    // Only the field of the checksum's own algorithm gets a value.
    let field = |algorithm| (checksum.kind.algorithm == algorithm).then(|| text.clone());
    dto::Checksum {
        checksum_crc32: field(ChecksumAlgorithm::Crc32),
        checksum_crc32c: field(ChecksumAlgorithm::Crc32c),
        checksum_crc64nvme: field(ChecksumAlgorithm::Crc64Nvme),
        checksum_sha1: field(ChecksumAlgorithm::Sha1),
        checksum_sha256: field(ChecksumAlgorithm::Sha256),
        checksum_type: Some(checksum_type(checksum.kind)),
        ..dto::Checksum::default()
    }
}

/// Returns the name of the algorithm.
pub(super) fn algorithm(kind: ChecksumKind) -> dto::ChecksumAlgorithm {
    dto::ChecksumAlgorithm::from_static(checksum::name(kind.algorithm))
}

/// Returns `COMPOSITE` or `FULL_OBJECT`.
pub(super) fn checksum_type(kind: ChecksumKind) -> ChecksumType {
    ChecksumType::from_static(if kind.is_composite {
        ChecksumType::COMPOSITE
    } else {
        ChecksumType::FULL_OBJECT
    })
}

/// Returns the algorithm that a request names.
pub(super) fn parse_algorithm(
    name: Option<&dto::ChecksumAlgorithm>,
) -> S3Result<Option<ChecksumAlgorithm>> {
    let unknown = || s3_error!(NotImplemented, "this checksum algorithm is not supported");
    name.map(|name| checksum::parse(name.as_str()).ok_or_else(unknown)).transpose()
}

/// Returns how a multipart upload computes its checksum.
///
/// A composite checksum is computed over the parts' checksums, and a full-object one over all
/// bytes. The default is composite, if S3 allows that for the algorithm.
pub(super) fn parse_kind(
    algorithm: ChecksumAlgorithm,
    requested_type: Option<&ChecksumType>,
) -> S3Result<ChecksumKind> {
    let can_be_composite = algorithm != ChecksumAlgorithm::Crc64Nvme;
    let can_be_full = !matches!(algorithm, ChecksumAlgorithm::Sha1 | ChecksumAlgorithm::Sha256);

    let is_composite = match requested_type.map(ChecksumType::as_str) {
        None => can_be_composite,
        Some(ChecksumType::COMPOSITE) if can_be_composite => true,
        Some(ChecksumType::FULL_OBJECT) if can_be_full => false,
        Some(_) => {
            return Err(s3_error!(
                InvalidRequest,
                "a {} cannot have this type",
                checksum::name(algorithm)
            ));
        }
    };
    Ok(ChecksumKind { algorithm, is_composite })
}

/// Returns a time in whole seconds, so that a listing and the header `Last-Modified` agree.
pub(super) fn timestamp(time: FileTime) -> Timestamp {
    (OffsetDateTime::UNIX_EPOCH + Duration::seconds(time.0.div_euclid(1_000_000_000))).into()
}

/// Formats a time as an HTTP date.
pub(super) fn http_date(time: &Timestamp) -> String {
    let mut text = Vec::new();
    match time.format(TimestampFormat::HttpDate, &mut text) {
        Ok(()) => String::from_utf8(text).unwrap_or_default(),
        Err(_) => String::new(),
    }
}
