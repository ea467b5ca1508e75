//! Eight lanes with AVX2: Intel since Haswell (2013).

use crate::Kernel;
use std::arch::x86_64::*;
pub(super) use std::arch::x86_64::{
    __m256i as Vector, _mm256_add_epi32 as add, _mm256_and_si256 as and, _mm256_or_si256 as or,
    _mm256_slli_epi32 as shift_left, _mm256_srli_epi32 as shift_right, _mm256_xor_si256 as xor,
};

pub(super) const LANES: usize = 8;

/// Returns the kernel, or `None` if the processor lacks its instructions.
pub(crate) fn detect() -> Option<Kernel> {
    let is_supported = is_x86_feature_detected!("avx2");
    is_supported.then_some(Kernel { name: "AVX2", lanes: LANES, messages_min: 3, hash_lanes })
}

define_hash_lanes!("avx2");

/// Returns a vector with `word` in each lane.
#[inline]
#[target_feature(enable = "avx2")]
pub(super) fn splat(word: u32) -> Vector {
    _mm256_set1_epi32(word.cast_signed())
}

/// Returns the four big-endian words at the byte `offset` of each block, one vector per word.
#[inline]
#[target_feature(enable = "avx2")]
pub(super) fn load(blocks: &[&[u8; MESSAGE_BLOCK_BYTES]; LANES], offset: usize) -> [Vector; 4] {
    let half =
        |lane: usize, index: usize| i64::from_le_bytes(blocks[lane][offset..].as_chunks().0[index]);

    // A row has four words of two lanes. The `swap` mask reverses each word's bytes.
    let swap = _mm_set_epi64x(0x0c0d_0e0f_0809_0a0b, 0x0405_0607_0001_0203);
    let row = |lane: usize| {
        let low = _mm_set_epi64x(half(lane, 1), half(lane, 0));
        let high = _mm_set_epi64x(half(lane + 4, 1), half(lane + 4, 0));
        _mm256_shuffle_epi8(_mm256_set_m128i(high, low), _mm256_set_m128i(swap, swap))
    };
    let rows = [row(0), row(1), row(2), row(3)];

    // Transpose the rows.
    let low = [_mm256_unpacklo_epi32(rows[0], rows[2]), _mm256_unpacklo_epi32(rows[1], rows[3])];
    let high = [_mm256_unpackhi_epi32(rows[0], rows[2]), _mm256_unpackhi_epi32(rows[1], rows[3])];
    [
        _mm256_unpacklo_epi32(low[0], low[1]),
        _mm256_unpackhi_epi32(low[0], low[1]),
        _mm256_unpacklo_epi32(high[0], high[1]),
        _mm256_unpackhi_epi32(high[0], high[1]),
    ]
}

/// Returns the word of each lane.
#[inline]
#[target_feature(enable = "avx2")]
pub(super) fn unpack(vector: Vector) -> [u32; LANES] {
    [
        _mm256_extract_epi32::<0>(vector),
        _mm256_extract_epi32::<1>(vector),
        _mm256_extract_epi32::<2>(vector),
        _mm256_extract_epi32::<3>(vector),
        _mm256_extract_epi32::<4>(vector),
        _mm256_extract_epi32::<5>(vector),
        _mm256_extract_epi32::<6>(vector),
        _mm256_extract_epi32::<7>(vector),
    ]
    .map(i32::cast_unsigned)
}
