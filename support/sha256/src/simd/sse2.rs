//! Four lanes with SSE2, which every x86-64 processor has.

use crate::Kernel;
use std::arch::x86_64::*;
use std::arch::x86_64::{
    __m128i as Vector, _mm_add_epi32 as add, _mm_and_si128 as and, _mm_or_si128 as or,
    _mm_slli_epi32 as shift_left, _mm_srli_epi32 as shift_right, _mm_xor_si128 as xor,
};

const LANES: usize = 4;

/// Returns the kernel, or `None` if the processor lacks its instructions.
pub(crate) fn detect() -> Option<Kernel> {
    let is_supported = is_x86_feature_detected!("sse2");
    is_supported.then_some(Kernel { name: "SSE2", lanes: LANES, messages_min: 3, hash_lanes })
}

define_hash_lanes!("sse2");

/// Returns a vector with `word` in each lane.
#[inline]
#[target_feature(enable = "sse2")]
fn splat(word: u32) -> Vector {
    _mm_set1_epi32(word.cast_signed())
}

/// Returns the four big-endian words at the byte `offset` of each block, one vector per word.
#[inline]
#[target_feature(enable = "sse2")]
fn load(blocks: &[&[u8; MESSAGE_BLOCK_BYTES]; LANES], offset: usize) -> [Vector; 4] {
    let half =
        |lane: usize, index: usize| i64::from_le_bytes(blocks[lane][offset..].as_chunks().0[index]);

    // A row has four words of one lane. SSE2 cannot shuffle bytes, so swap the halves of each word,
    // and then the bytes of each half.
    let row = |lane: usize| {
        let words = _mm_set_epi64x(half(lane, 1), half(lane, 0));
        let words = _mm_shufflehi_epi16::<0xB1>(_mm_shufflelo_epi16::<0xB1>(words));
        or(_mm_slli_epi16::<8>(words), _mm_srli_epi16::<8>(words))
    };
    let rows = [row(0), row(1), row(2), row(3)];

    // Transpose the rows.
    let low = [_mm_unpacklo_epi32(rows[0], rows[2]), _mm_unpacklo_epi32(rows[1], rows[3])];
    let high = [_mm_unpackhi_epi32(rows[0], rows[2]), _mm_unpackhi_epi32(rows[1], rows[3])];
    [
        _mm_unpacklo_epi32(low[0], low[1]),
        _mm_unpackhi_epi32(low[0], low[1]),
        _mm_unpacklo_epi32(high[0], high[1]),
        _mm_unpackhi_epi32(high[0], high[1]),
    ]
}

/// Returns the word of each lane.
#[inline]
#[target_feature(enable = "sse2")]
fn unpack(vector: Vector) -> [u32; LANES] {
    [vector, _mm_srli_si128::<4>(vector), _mm_srli_si128::<8>(vector), _mm_srli_si128::<12>(vector)]
        .map(|words| _mm_cvtsi128_si32(words).cast_unsigned())
}
