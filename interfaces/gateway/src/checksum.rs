//! Computes, combines and encodes the checksums of the S3 API.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use crc_fast::CrcAlgorithm;
use dfs_core::wire::metadata::{ChecksumAlgorithm, ChecksumKind, Etag, ObjectChecksum};
use md5::{Digest, Md5};

/// All checksum algorithms that the gateway supports.
pub(crate) const ALGORITHMS: [ChecksumAlgorithm; 5] = [
    ChecksumAlgorithm::Crc32,
    ChecksumAlgorithm::Crc32c,
    ChecksumAlgorithm::Crc64Nvme,
    ChecksumAlgorithm::Sha1,
    ChecksumAlgorithm::Sha256,
];

/// Returns the name of an algorithm in the API, such as `CRC32`.
pub(crate) fn name(algorithm: ChecksumAlgorithm) -> &'static str {
    match algorithm {
        ChecksumAlgorithm::Crc32 => "CRC32",
        ChecksumAlgorithm::Crc32c => "CRC32C",
        ChecksumAlgorithm::Crc64Nvme => "CRC64NVME",
        ChecksumAlgorithm::Sha1 => "SHA1",
        ChecksumAlgorithm::Sha256 => "SHA256",
    }
}

/// Returns the algorithm with this name, in upper or lower case.
pub(crate) fn parse(text: &str) -> Option<ChecksumAlgorithm> {
    ALGORITHMS.into_iter().find(|algorithm| name(*algorithm).eq_ignore_ascii_case(text))
}

/// Returns the name of the header or trailer that carries this algorithm's checksum.
pub(crate) fn header(algorithm: ChecksumAlgorithm) -> &'static str {
    match algorithm {
        ChecksumAlgorithm::Crc32 => "x-amz-checksum-crc32",
        ChecksumAlgorithm::Crc32c => "x-amz-checksum-crc32c",
        ChecksumAlgorithm::Crc64Nvme => "x-amz-checksum-crc64nvme",
        ChecksumAlgorithm::Sha1 => "x-amz-checksum-sha1",
        ChecksumAlgorithm::Sha256 => "x-amz-checksum-sha256",
    }
}

/// Returns the length of a checksum in bytes.
fn length(algorithm: ChecksumAlgorithm) -> usize {
    match algorithm {
        ChecksumAlgorithm::Crc32 | ChecksumAlgorithm::Crc32c => 4,
        ChecksumAlgorithm::Crc64Nvme => 8,
        ChecksumAlgorithm::Sha1 => 20,
        ChecksumAlgorithm::Sha256 => 32,
    }
}

/// Returns a checksum in Base64.
pub(crate) fn encode(value: &[u8]) -> String {
    STANDARD.encode(value)
}

/// Decodes a Base64 checksum. Returns `None` if it is malformed or has the wrong length.
pub(crate) fn decode(algorithm: ChecksumAlgorithm, text: &str) -> Option<Vec<u8>> {
    STANDARD.decode(text).ok().filter(|value| value.len() == length(algorithm))
}

/// Computes a checksum piece by piece.
pub(crate) struct Hasher {
    algorithm: ChecksumAlgorithm,
    state: HasherState,
}

enum HasherState {
    Crc(Box<crc_fast::Digest>),
    Sha(Box<ring::digest::Context>),
}

impl Hasher {
    /// Starts a checksum.
    pub(crate) fn new(algorithm: ChecksumAlgorithm) -> Hasher {
        let crc = |algorithm| HasherState::Crc(Box::new(crc_fast::Digest::new(algorithm)));
        let sha = |algorithm| HasherState::Sha(Box::new(ring::digest::Context::new(algorithm)));
        let state = match algorithm {
            ChecksumAlgorithm::Crc32 => crc(CrcAlgorithm::Crc32IsoHdlc),
            ChecksumAlgorithm::Crc32c => crc(CrcAlgorithm::Crc32Iscsi),
            ChecksumAlgorithm::Crc64Nvme => crc(CrcAlgorithm::Crc64Nvme),
            ChecksumAlgorithm::Sha1 => sha(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY),
            ChecksumAlgorithm::Sha256 => sha(&ring::digest::SHA256),
        };
        Hasher { algorithm, state }
    }

    /// Adds the next bytes.
    pub(crate) fn update(&mut self, bytes: &[u8]) {
        match &mut self.state {
            HasherState::Crc(crc) => crc_fast::Digest::update(crc, bytes),
            HasherState::Sha(sha) => sha.update(bytes),
        }
    }

    /// Returns the checksum. A CRC is big-endian.
    pub(crate) fn finish(self) -> Vec<u8> {
        match self.state {
            HasherState::Crc(crc) => crc_bytes(self.algorithm, crc_fast::Digest::finalize(&crc)),
            HasherState::Sha(sha) => sha.finish().as_ref().to_vec(),
        }
    }
}

/// Returns a CRC as big-endian bytes, in the algorithm's length.
fn crc_bytes(algorithm: ChecksumAlgorithm, crc: u64) -> Vec<u8> {
    crc.to_be_bytes()[8 - length(algorithm)..].to_vec()
}

/// Returns the checksum of some bytes.
pub(crate) fn of(algorithm: ChecksumAlgorithm, bytes: &[u8]) -> Vec<u8> {
    let mut hasher = Hasher::new(algorithm);
    hasher.update(bytes);
    hasher.finish()
}

/// Returns the checksum of an object from the checksum and the size of each part.
///
/// Returns `None` for a full-object SHA, which cannot be derived from the parts' checksums.
pub(crate) fn of_parts<'a>(
    kind: ChecksumKind,
    parts: impl IntoIterator<Item = (&'a [u8], u64)>,
) -> Option<ObjectChecksum> {
    // A composite checksum is the checksum of the concatenated part checksums.
    if kind.is_composite {
        let concatenation: Vec<u8> =
            parts.into_iter().flat_map(|(value, _)| value).copied().collect();
        return Some(ObjectChecksum { kind, value: of(kind.algorithm, &concatenation) });
    }

    // A full-object CRC is built part by part: shift the CRC so far by the part's length, and XOR
    // it with the part's CRC.
    let field = CrcField::of(kind.algorithm)?;
    let mut crc = 0;

    // Recompute the multiplier that shifts the CRC only when the part size changes. Most parts have
    // the same size.
    let mut factor_size = 0;
    let mut factor = field.one;
    for (value, size) in parts {
        if factor_size != size {
            factor_size = size;
            factor = field.shift(size);
        }

        let part_crc = value.iter().fold(0, |number, byte| number << 8 | u64::from(*byte));
        crc = field.multiply(crc, factor) ^ part_crc;
    }

    Some(ObjectChecksum { kind, value: crc_bytes(kind.algorithm, crc) })
}

/// Returns the ETag of an object from the MD5 of each part.
pub(crate) fn etag_of_parts(parts: impl IntoIterator<Item = [u8; 16]>) -> Etag {
    let mut md5 = Md5::new();
    let mut count = 0_u16;
    for digest in parts {
        md5.update(digest);
        count = count.saturating_add(1);
    }

    Etag { digest: md5.finalize().into(), parts: Some(count) }
}

/// Arithmetic modulo a CRC's generator polynomial, used to combine the CRCs of parts.
///
/// Values are bit-reflected: the highest bit is the coefficient of x⁰. The CRC of `a` followed by
/// `b` is `crc(a) · x^(bits of b) + crc(b)`, because the initial value of these CRCs equals their
/// final XOR mask.
struct CrcField {
    polynomial: u64,
    /// The polynomial 1, which is the highest bit of the CRC.
    one: u64,
}

impl CrcField {
    /// Returns the polynomial arithmetic for a CRC algorithm, or `None` for a SHA.
    fn of(algorithm: ChecksumAlgorithm) -> Option<CrcField> {
        let polynomial = match algorithm {
            ChecksumAlgorithm::Crc32 => 0xedb8_8320,
            ChecksumAlgorithm::Crc32c => 0x82f6_3b78,
            ChecksumAlgorithm::Crc64Nvme => 0x9a6c_9329_ac4b_c9b5,
            ChecksumAlgorithm::Sha1 | ChecksumAlgorithm::Sha256 => return None,
        };
        Some(CrcField { polynomial, one: 1 << (8 * length(algorithm) - 1) })
    }

    /// Multiplies two polynomials modulo the generator, one term of `left` at a time.
    ///
    /// The bits are reflected: `self.one` is the highest bit and stands for x⁰, so a right shift
    /// multiplies by x.
    fn multiply(&self, left: u64, mut right: u64) -> u64 {
        let mut product = 0;
        let mut term = self.one;
        while term != 0 {
            if left & term != 0 {
                product ^= right;
            }

            // Multiply `right` by x, and reduce it if it overflows.
            let overflows = right & 1 != 0;
            right >>= 1;
            if overflows {
                right ^= self.polynomial;
            }
            term >>= 1;
        }

        product
    }

    /// Returns x^(8 · `bytes`), the factor that shifts a CRC past that many bytes.
    fn shift(&self, mut bytes: u64) -> u64 {
        // Use exponentiation by squaring. The bits are reflected, so `one >> 8` is the base x⁸.
        let mut power = self.one;
        let mut square = self.one >> 8;
        while bytes != 0 {
            if bytes & 1 == 1 {
                power = self.multiply(power, square);
            }
            square = self.multiply(square, square);
            bytes >>= 1;
        }

        power
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_algorithm_gives_its_published_check_value() {
        // The standard checksums of "123456789", in the order of `ALGORITHMS`. The two SHAs are cut
        // to 8 bytes.
        let check_values =
            ["cbf43926", "e3069283", "ae8b14860a799888", "f7c3bc1d808e0473", "15e2b0d3c33891eb"];
        for (algorithm, start) in ALGORITHMS.into_iter().zip(check_values) {
            let value = of(algorithm, b"123456789");
            let text = data_encoding::HEXLOWER.encode(&value);
            assert!(text.starts_with(start), "{algorithm:?}: {text}");

            // Decoding refuses a value of the wrong length.
            assert_eq!(decode(algorithm, &encode(&value[1..])), None);
            assert_eq!(decode(algorithm, &encode(&value)), Some(value));
        }
    }

    #[test]
    fn the_crcs_of_parts_give_the_crc_of_all_bytes() {
        let bytes: Vec<u8> = (0..5000_u32).map(|number| (number % 251) as u8).collect();
        let parts = [&bytes[..2000], &bytes[2000..4000], &bytes[4000..4001], &[], &bytes[4001..]];

        for algorithm in ALGORITHMS {
            let values = parts.map(|part| (of(algorithm, part), part.len() as u64));
            let kind = ChecksumKind { algorithm, is_composite: false };
            let joined =
                of_parts(kind, values.iter().map(|(value, size)| (value.as_slice(), *size)));

            // Only CRCs can be combined. For a SHA, the result is `None`.
            let expected = name(algorithm).starts_with("CRC").then(|| of(algorithm, &bytes));
            assert_eq!(joined.map(|checksum| checksum.value), expected, "{algorithm:?}");
        }
    }
}
