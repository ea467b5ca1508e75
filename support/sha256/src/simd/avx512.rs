//! Eight lanes with AVX-512: Xeons since Skylake (2017).
//!
//! This is the AVX2 code, for which the compiler can now use rotations, three-input logic and twice
//! the registers. Vectors of 512 bits would lower the clock of these processors.

use super::avx2::{LANES, Vector, add, and, load, or, shift_left, shift_right, splat, unpack, xor};
use crate::Kernel;

/// Returns the kernel, or `None` if the processor lacks its instructions.
pub(crate) fn detect() -> Option<Kernel> {
    let is_supported = is_x86_feature_detected!("avx2")
        && is_x86_feature_detected!("avx512f")
        && is_x86_feature_detected!("avx512vl");
    is_supported.then_some(Kernel { name: "AVX-512", lanes: LANES, messages_min: 2, hash_lanes })
}

define_hash_lanes!("avx2,avx512f,avx512vl");
