//! The Reed-Solomon code.
//!
//! In GF(2⁸) with the polynomial 0x11d, byte *n* of parity *j* is the sum over *i* of byte *n* of
//! data *i*, divided by (4 + *j*) xor *i*. This Cauchy matrix (Blömer et al., ICSI TR-95-048,
//! section 4) is the storage format. A library only computes it faster.

use super::{DATA_SHARDS, PARITY_SHARDS, SHARDS, Stripe};
use crate::types::checksum::ChunkSums;
use rusty_erasure::{Coder, Matrix};
use std::borrow::Cow;
use std::sync::LazyLock;

/// Test vectors: four data bytes, followed by their two parity bytes.
const KNOWN_ANSWERS: [[u8; SHARDS]; 7] = [
    [0x01, 0x00, 0x00, 0x00, 0x47, 0xa7],
    [0x00, 0x01, 0x00, 0x00, 0xa7, 0x47],
    [0x00, 0x00, 0x01, 0x00, 0x7a, 0xba],
    [0x00, 0x00, 0x00, 0x01, 0xba, 0x7a],
    [0xff, 0xff, 0xff, 0xff, 0x96, 0x96],
    [0x12, 0x34, 0x56, 0x78, 0x67, 0x9d],
    [0x9a, 0xbc, 0xde, 0xf0, 0xb7, 0x4d],
];

/// The fastest coder that passes the self-test on this machine.
///
/// Comparing parity between hosts is not enough, because both could have the same bug.
static CODER: LazyLock<Option<Coder>> = LazyLock::new(|| {
    let matrix = Matrix::cauchy(DATA_SHARDS, PARITY_SHARDS).ok()?;
    [rusty_erasure::coder(matrix.clone()), Coder::new(matrix)]
        .into_iter()
        .flatten()
        .find(gives_known_answers)
});

/// Returns true if `coder` rebuilds each shard of the test vectors from the others.
fn gives_known_answers(coder: &Coder) -> bool {
    // 1021 bytes exercise both the main loops of the widest SIMD kernels and their handling of the
    // remainder.
    let column =
        |shard: usize| KNOWN_ANSWERS.iter().cycle().take(1021).map(|row| row[shard]).collect();
    let shards: [Vec<u8>; SHARDS] = std::array::from_fn(column);

    (0..SHARDS).all(|target| {
        let others = std::array::from_fn(|shard| (shard != target).then_some(&shards[shard][..]));
        solve(coder, &others, target, shards[target].len()).as_ref() == Some(&shards[target])
    })
}

/// Computes the shard `target` from `sources`, which must all be `length` bytes long.
fn solve(
    coder: &Coder,
    sources: &[Option<&[u8]>; SHARDS],
    target: usize,
    length: usize,
) -> Option<Vec<u8>> {
    let plan = coder.decode_plan(&sources.map(|bytes| bytes.is_some()), &[target]).ok()?;
    let mut result = vec![0; length];
    coder.recover_with(&plan, sources, &mut [&mut result[..]]).ok()?;
    Some(result)
}

/// Computes `length` bytes of the shard `target` from the same range of other shards.
///
/// Shorter `sources` are padded with zeros. Returns `None` if there are too few. The caller must
/// check the result against a checksum.
#[must_use]
pub fn decode(
    stripe: Stripe,
    sources: [Option<&[u8]>; SHARDS],
    target: usize,
    length: usize,
) -> Option<Vec<u8>> {
    let padded: [Option<Cow<'_, [u8]>>; SHARDS] = std::array::from_fn(|shard| {
        // A shard past the end of the blob is all zeros, so it is always available.
        let bytes = if stripe.coded_length(shard) == 0 { &[][..] } else { sources[shard]? };
        match bytes.get(..length) {
            Some(prefix) => Some(Cow::Borrowed(prefix)),
            None => Some(Cow::Owned([bytes, &vec![0; length - bytes.len()]].concat())),
        }
    });

    solve(CODER.as_ref()?, &padded.each_ref().map(Option::as_deref), target, length)
}

/// Rebuilds the whole shard `target` from other whole shards and their checksums.
///
/// Returns `None` if there are too few `sources`, or one has the wrong length.
#[must_use]
pub fn rebuild(
    stripe: Stripe,
    sources: [Option<(&[u8], &ChunkSums)>; SHARDS],
    target: usize,
) -> Option<Vec<u8>> {
    let source_bytes = sources.map(|shard| shard.map(|(bytes, _)| bytes));
    if (0..SHARDS).any(|shard| {
        source_bytes[shard].is_some_and(|bytes| bytes.len() != stripe.length(shard) as usize)
    }) {
        return None;
    }

    let length = stripe.coded_length(target) as usize;
    let mut bytes = decode(stripe, source_bytes, target, length)?;

    if target >= DATA_SHARDS {
        bytes.reserve_exact(stripe.length(target) as usize - length);
        // Append the block digests. Copy them from the other parity chunk if it is a source;
        // otherwise all data chunks are sources.
        match source_bytes[DATA_SHARDS..].iter().flatten().next() {
            Some(other_parity) => bytes.extend_from_slice(&other_parity[length..]),
            None => bytes.extend(
                sources
                    .iter()
                    .flatten()
                    .flat_map(|(_, sums)| &sums.digests)
                    .flat_map(|digest| digest.0),
            ),
        }
    }
    Some(bytes)
}
