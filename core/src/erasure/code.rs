//! The Reed-Solomon code.
//!
//! In GF(2⁸) with the polynomial 0x11d, byte *n* of parity *j* is the sum over *i* of byte *n* of data *i*, divided by (4 + *j*) xor *i*.
//! This Cauchy matrix (Blömer et al., ICSI TR-95-048, section 4) is the storage format. A library only computes it faster.

use super::{DATA_SHARDS, PARITY_SHARDS, SHARDS, Stripe};
use crate::checksum::ChunkSums;
use rusty_erasure::{Coder, Matrix};
use std::borrow::Cow;
use std::sync::LazyLock;

/// Four bytes of data, and their parity by the formula.
const KNOWN_ANSWERS: [[u8; SHARDS]; 7] = [
    [0x01, 0x00, 0x00, 0x00, 0x47, 0xa7],
    [0x00, 0x01, 0x00, 0x00, 0xa7, 0x47],
    [0x00, 0x00, 0x01, 0x00, 0x7a, 0xba],
    [0x00, 0x00, 0x00, 0x01, 0xba, 0x7a],
    [0xff, 0xff, 0xff, 0xff, 0x96, 0x96],
    [0x12, 0x34, 0x56, 0x78, 0x67, 0x9d],
    [0x9a, 0xbc, 0xde, 0xf0, 0xb7, 0x4d],
];

/// The fastest coder that gives the known answers on this machine. A comparison between hosts would miss a bug that both have.
static CODER: LazyLock<Option<Coder>> = LazyLock::new(|| {
    let matrix = Matrix::cauchy(DATA_SHARDS, PARITY_SHARDS).ok()?;
    [rusty_erasure::coder(matrix.clone()), Coder::new(matrix)].into_iter().flatten().find(gives_known_answers)
});

fn gives_known_answers(coder: &Coder) -> bool {
    // 1021 bytes exercise both the main loops of the widest SIMD kernels and their handling of the remainder.
    let column = |shard: usize| Vec::from_iter(KNOWN_ANSWERS.iter().cycle().take(1021).map(|row| row[shard]));
    let shards: [Vec<u8>; SHARDS] = std::array::from_fn(column);
    (0..SHARDS).all(|wanted| {
        let others = std::array::from_fn(|shard| (shard != wanted).then_some(&shards[shard][..]));
        solve(coder, &others, wanted, shards[wanted].len()).as_ref() == Some(&shards[wanted])
    })
}

fn solve(coder: &Coder, known: &[Option<&[u8]>; SHARDS], wanted: usize, length: usize) -> Option<Vec<u8>> {
    let plan = coder.decode_plan(&known.map(|bytes| bytes.is_some()), &[wanted]).ok()?;
    let mut result = vec![0; length];
    coder.recover_with(&plan, known, &mut [&mut result[..]]).ok()?;
    Some(result)
}

/// Computes `length` bytes of the shard `wanted`. `known` has the bytes of other shards from the same offset on; where they end
/// earlier, zeros follow. Returns `None` if it has too few shards. The caller must check the result against a checksum.
#[must_use]
pub fn decode(stripe: Stripe, known: [Option<&[u8]>; SHARDS], wanted: usize, length: usize) -> Option<Vec<u8>> {
    let padded: [Option<Cow<'_, [u8]>>; SHARDS] = std::array::from_fn(|shard| {
        let bytes = if stripe.coded_length(shard) == 0 { &[][..] } else { known[shard]? };
        Some(bytes.get(..length).map_or_else(|| [bytes, &vec![0; length - bytes.len()]].concat().into(), Cow::from))
    });
    solve(CODER.as_ref()?, &padded.each_ref().map(Option::as_deref), wanted, length)
}

/// Computes the whole shard `wanted` from other whole shards, each with its checksums. Returns `None` if they are too few, or one has a
/// wrong length.
#[must_use]
pub fn rebuild(stripe: Stripe, known: [Option<(&[u8], &ChunkSums)>; SHARDS], wanted: usize) -> Option<Vec<u8>> {
    let whole = known.map(|shard| shard.map(|(bytes, _)| bytes));
    if (0..SHARDS).any(|shard| whole[shard].is_some_and(|bytes| bytes.len() != stripe.length(shard) as usize)) {
        return None;
    }
    let length = stripe.coded_length(wanted) as usize;
    let mut bytes = decode(stripe, whole, wanted, length)?;
    if wanted >= DATA_SHARDS {
        bytes.reserve_exact(stripe.length(wanted) as usize - length);
        // Append the block digests: from the other parity chunk, or else from the data chunks, which are then all known.
        match whole[DATA_SHARDS..].iter().flatten().next() {
            Some(other) => bytes.extend_from_slice(&other[length..]),
            None => bytes.extend(known.iter().flatten().flat_map(|(_, sums)| &sums.digests).flat_map(|it| it.0)),
        }
    }
    Some(bytes)
}
