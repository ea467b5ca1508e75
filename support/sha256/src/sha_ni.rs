//! The kernel for x86-64 with SHA instructions.
//!
//! With one message, these instructions are idle half of the time. Interleaving the rounds of a
//! second message fills that time.

use crate::Kernel;
use crate::standard::{INITIAL_STATE, ROUND_CONSTANTS, padding};
use std::arch::x86_64::*;

/// The working variables, packed for the SHA instructions: (A, B, E, F) and (C, D, G, H).
type State = (__m128i, __m128i);

/// Returns the kernel, or `None` if the processor lacks its instructions.
pub(crate) fn detect() -> Option<Kernel> {
    let is_supported = is_x86_feature_detected!("sha") && is_x86_feature_detected!("sse4.1");
    is_supported.then_some(Kernel { name: "SHA-NI", lanes: 2, messages_min: 2, hash_lanes })
}

/// Writes the SHA-256 of each of the two `messages` to `digests`.
#[target_feature(enable = "sha,sse4.1")]
fn hash_lanes(messages: &[&[u8]], digests: &mut [[u8; 32]]) {
    let first = messages[0];
    let second = messages[1];
    let padding = padding(first.len());

    let [a, b, c, d, e, f, g, h] = INITIAL_STATE.map(u32::cast_signed);
    let mut states = [(_mm_set_epi32(a, b, e, f), _mm_set_epi32(c, d, g, h)); 2];

    for (first, second) in
        first.as_chunks().0.iter().zip(second.as_chunks().0).chain([(&padding, &padding)])
    {
        states = compress(states, [load(first), load(second)]);
    }
    digests.copy_from_slice(&[digest(states[0]), digest(states[1])]);
}

/// Loads a 64-byte message block as sixteen big-endian 32-bit words, four per vector.
#[inline]
#[target_feature(enable = "sha,sse4.1")]
fn load(message: &[u8; 64]) -> [__m128i; 4] {
    // Each vector is built from two 8-byte halves. The `swap` mask reverses each word's bytes.
    let halves = message.as_chunks().0;
    let swap = _mm_set_epi64x(0x0c0d_0e0f_0809_0a0b, 0x0405_0607_0001_0203);
    let words = |at: usize| {
        _mm_shuffle_epi8(
            _mm_set_epi64x(i64::from_le_bytes(halves[at + 1]), i64::from_le_bytes(halves[at])),
            swap,
        )
    };
    [words(0), words(2), words(4), words(6)]
}

/// Computes the 64 rounds for one message block of each state (FIPS 180-4, section 6.2.2).
#[inline]
#[target_feature(enable = "sha,sse4.1")]
fn compress(before: [State; 2], mut words: [[__m128i; 4]; 2]) -> [State; 2] {
    let mut states = before;

    // Each step runs four rounds on each state, and then computes the next four words of its
    // message schedule. `words` holds the latest sixteen, as a ring buffer.
    //
    // Unroll the loop with a macro. The compiler does not unroll one of this size, and would
    // move all words to other registers in each step.
    macro_rules! steps {
        ($($step:literal)+) => {$(
            for ((abef, cdgh), words) in states.iter_mut().zip(&mut words) {
                let [k0, k1, k2, k3] = ROUND_CONSTANTS.as_chunks().0[$step];
                let [w0, w1, w2, w3] = [
                    words[$step % 4],
                    words[($step + 1) % 4],
                    words[($step + 2) % 4],
                    words[($step + 3) % 4],
                ];
                let summed =
                    _mm_add_epi32(w0, _mm_set_epi32(k3 as i32, k2 as i32, k1 as i32, k0 as i32));
                *cdgh = _mm_sha256rnds2_epu32(*cdgh, *abef, summed);
                *abef = _mm_sha256rnds2_epu32(*abef, *cdgh, _mm_shuffle_epi32::<0x0E>(summed));
                let partial =
                    _mm_add_epi32(_mm_sha256msg1_epu32(w0, w1), _mm_alignr_epi8::<4>(w3, w2));
                words[$step % 4] = _mm_sha256msg2_epu32(partial, w3);
            }
        )+};
    }
    steps!(0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15);

    let add = |(a, b): State, (c, d): State| (_mm_add_epi32(a, c), _mm_add_epi32(b, d));
    [add(states[0], before[0]), add(states[1], before[1])]
}

/// Unpacks the final state into a digest.
#[target_feature(enable = "sha,sse4.1")]
fn digest((abef, cdgh): State) -> [u8; 32] {
    // `a` to `h` are SHA-256's eight state words. Extract them in pairs, in alphabetical order.
    let ab = _mm_extract_epi64::<1>(abef);
    let cd = _mm_extract_epi64::<1>(cdgh);
    let pairs =
        [ab, cd, _mm_extract_epi64::<0>(abef), _mm_extract_epi64::<0>(cdgh)].map(i64::to_be_bytes);
    pairs.as_flattened().try_into().expect("four times eight bytes")
}
