//! Four lanes with NEON, for ARM processors without SHA instructions, as in the Raspberry Pi 4.

use crate::Kernel;
use std::arch::aarch64::*;
use std::arch::aarch64::{
    uint32x4_t as Vector, vaddq_u32 as add, vandq_u32 as and, veorq_u32 as xor, vorrq_u32 as or,
    vshlq_n_u32 as shift_left, vshrq_n_u32 as shift_right,
};

const LANES: usize = 4;

/// Returns the kernel, or `None` if the processor lacks its instructions.
pub(crate) fn detect() -> Option<Kernel> {
    let is_supported = std::arch::is_aarch64_feature_detected!("neon");
    is_supported.then_some(Kernel { name: "NEON", lanes: LANES, messages_min: 4, hash_lanes })
}

define_hash_lanes!("neon");

/// Returns a vector with `word` in each lane.
#[inline]
#[target_feature(enable = "neon")]
fn splat(word: u32) -> Vector {
    vdupq_n_u32(word)
}

/// Returns the four big-endian words at the byte `offset` of each block, one vector per word.
#[inline]
#[target_feature(enable = "neon")]
fn load(blocks: &[&[u8; MESSAGE_BLOCK_BYTES]; LANES], offset: usize) -> [Vector; 4] {
    let half =
        |lane: usize, index: usize| u64::from_le_bytes(blocks[lane][offset..].as_chunks().0[index]);

    // A row has four words of one lane, each with its bytes reversed.
    let row = |lane: usize| {
        let bytes = vcombine_u8(vcreate_u8(half(lane, 0)), vcreate_u8(half(lane, 1)));
        vreinterpretq_u32_u8(vrev32q_u8(bytes))
    };
    let rows = [row(0), row(1), row(2), row(3)];

    // Transpose the rows.
    let low = [vzip1q_u32(rows[0], rows[2]), vzip1q_u32(rows[1], rows[3])];
    let high = [vzip2q_u32(rows[0], rows[2]), vzip2q_u32(rows[1], rows[3])];
    [
        vzip1q_u32(low[0], low[1]),
        vzip2q_u32(low[0], low[1]),
        vzip1q_u32(high[0], high[1]),
        vzip2q_u32(high[0], high[1]),
    ]
}

/// Returns the word of each lane.
#[inline]
#[target_feature(enable = "neon")]
fn unpack(vector: Vector) -> [u32; LANES] {
    [
        vgetq_lane_u32::<0>(vector),
        vgetq_lane_u32::<1>(vector),
        vgetq_lane_u32::<2>(vector),
        vgetq_lane_u32::<3>(vector),
    ]
}
