//! The SHA-256 (FIPS 180-4) of two whole blocks of a chunk at once.
//!
//! Each round of SHA-256 depends on the previous one, so the SHA instructions of x86-64 are idle
//! half of the time. Interleaving the rounds of a second block fills that time, which no library
//! does. Other processors use `sha2`, and the tests compare against it.
//!
//! Each process compares this code with `sha2` before it hashes its first pair, and falls back to
//! `sha2` if they disagree.

use super::Digest;
use crate::limit::BLOCK_BYTES;
use std::sync::LazyLock;

/// The size of two blocks, in bytes.
pub const PAIR_BYTES: usize = 2 * BLOCK_BYTES as usize;

/// A function that returns the SHA-256 of each half of its input.
type Kernel = fn(&[u8; PAIR_BYTES]) -> [Digest; 2];

/// Returns the SHA-256 of each half.
pub(super) fn digests(pair: &[u8; PAIR_BYTES]) -> [Digest; 2] {
    static KERNEL: LazyLock<Kernel> = LazyLock::new(choose_kernel);
    KERNEL(pair)
}

/// Returns the fastest kernel that works on this machine.
fn choose_kernel() -> Kernel {
    // Debug builds use `sha2`, which is always optimised. Unoptimised intrinsics would be far
    // slower.
    #[cfg(target_arch = "x86_64")]
    if !cfg!(debug_assertions)
        && let Some(kernel) = x86::detect()
        && passes_self_check(kernel)
    {
        return kernel;
    }

    library_digests
}

/// The portable kernel, which uses `sha2`.
fn library_digests(pair: &[u8; PAIR_BYTES]) -> [Digest; 2] {
    let (first, second) = pair.split_at(PAIR_BYTES / 2);
    [Digest::of(first), Digest::of(second)]
}

/// Returns true if `kernel` agrees with `sha2` on a sample.
///
/// Checksums are stored permanently. If a compiler, processor or emulator broke the kernel, the
/// chunks written here would look damaged everywhere else.
#[cfg(any(target_arch = "x86_64", test))]
fn passes_self_check(kernel: Kernel) -> bool {
    // Knuth's multiplicative hash makes the bytes irregular, and the two halves different.
    let sample: Vec<u8> =
        (0..2 * BLOCK_BYTES).map(|index| (index.wrapping_mul(2_654_435_761) >> 13) as u8).collect();
    let pair = sample.first_chunk().expect("the sample has two blocks");

    kernel(pair) == library_digests(pair)
}

#[cfg(target_arch = "x86_64")]
mod x86 {
    use super::{BLOCK_BYTES, Digest, Kernel, PAIR_BYTES};
    use std::arch::x86_64::*;

    /// FIPS 180-4, section 4.2.2.
    #[rustfmt::skip]
    const ROUND_CONSTANTS: [u32; 64] = [
        0x428a_2f98, 0x7137_4491, 0xb5c0_fbcf, 0xe9b5_dba5, 0x3956_c25b, 0x59f1_11f1, 0x923f_82a4, 0xab1c_5ed5,
        0xd807_aa98, 0x1283_5b01, 0x2431_85be, 0x550c_7dc3, 0x72be_5d74, 0x80de_b1fe, 0x9bdc_06a7, 0xc19b_f174,
        0xe49b_69c1, 0xefbe_4786, 0x0fc1_9dc6, 0x240c_a1cc, 0x2de9_2c6f, 0x4a74_84aa, 0x5cb0_a9dc, 0x76f9_88da,
        0x983e_5152, 0xa831_c66d, 0xb003_27c8, 0xbf59_7fc7, 0xc6e0_0bf3, 0xd5a7_9147, 0x06ca_6351, 0x1429_2967,
        0x27b7_0a85, 0x2e1b_2138, 0x4d2c_6dfc, 0x5338_0d13, 0x650a_7354, 0x766a_0abb, 0x81c2_c92e, 0x9272_2c85,
        0xa2bf_e8a1, 0xa81a_664b, 0xc24b_8b70, 0xc76c_51a3, 0xd192_e819, 0xd699_0624, 0xf40e_3585, 0x106a_a070,
        0x19a4_c116, 0x1e37_6c08, 0x2748_774c, 0x34b0_bcb5, 0x391c_0cb3, 0x4ed8_aa4a, 0x5b9c_ca4f, 0x682e_6ff3,
        0x748f_82ee, 0x78a5_636f, 0x84c8_7814, 0x8cc7_0208, 0x90be_fffa, 0xa450_6ceb, 0xbef9_a3f7, 0xc671_78f2,
    ];
    /// FIPS 180-4, section 5.3.3.
    const INITIAL_STATE: [u32; 8] = [
        0x6a09_e667,
        0xbb67_ae85,
        0x3c6e_f372,
        0xa54f_f53a,
        0x510e_527f,
        0x9b05_688c,
        0x1f83_d9ab,
        0x5be0_cd19,
    ];

    /// The working variables, packed for the SHA instructions: (A, B, E, F) and (C, D, G, H).
    type State = (__m128i, __m128i);

    /// Returns the kernel, or `None` if the processor lacks its instructions.
    #[allow(unsafe_code, reason = "calls code for processor features that it has detected")]
    pub(super) fn detect() -> Option<Kernel> {
        if !is_x86_feature_detected!("sha") || !is_x86_feature_detected!("sse4.1") {
            return None;
        }

        // SAFETY: the processor has the features that `digests` enables. SSE4.1 includes SSSE3.
        Some(|pair| unsafe { digests(pair) })
    }

    /// Returns the SHA-256 of each half of `pair`, using the processor's SHA instructions.
    #[target_feature(enable = "sha,sse4.1")]
    fn digests(pair: &[u8; PAIR_BYTES]) -> [Digest; 2] {
        let (first, second) = pair.split_at(PAIR_BYTES / 2);
        let [a, b, c, d, e, f, g, h] = INITIAL_STATE.map(u32::cast_signed);
        let mut states = [(_mm_set_epi32(a, b, e, f), _mm_set_epi32(c, d, g, h)); 2];

        // Both blocks end with the same padding: a one bit, zeros, and the length in bits (FIPS
        // 180-4, section 5.1.1).
        let mut padding = [0; 64];
        padding[0] = 0x80;
        padding[56..].copy_from_slice(&(8 * u64::from(BLOCK_BYTES)).to_be_bytes());

        for (first, second) in
            first.as_chunks().0.iter().zip(second.as_chunks().0).chain([(&padding, &padding)])
        {
            states = compress(states, [load(first), load(second)]);
        }
        [digest(states[0]), digest(states[1])]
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
                    let [w0, w1, w2, w3] = [words[$step % 4], words[($step + 1) % 4], words[($step + 2) % 4], words[($step + 3) % 4]];
                    let summed = _mm_add_epi32(w0, _mm_set_epi32(k3 as i32, k2 as i32, k1 as i32, k0 as i32));
                    *cdgh = _mm_sha256rnds2_epu32(*cdgh, *abef, summed);
                    *abef = _mm_sha256rnds2_epu32(*abef, *cdgh, _mm_shuffle_epi32::<0x0E>(summed));
                    let partial = _mm_add_epi32(_mm_sha256msg1_epu32(w0, w1), _mm_alignr_epi8::<4>(w3, w2));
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
    fn digest((abef, cdgh): State) -> Digest {
        // `a` to `h` are SHA-256's eight state words. Extract them in pairs, in alphabetical order.
        let ab = _mm_extract_epi64::<1>(abef);
        let cd = _mm_extract_epi64::<1>(cdgh);
        let pairs = [ab, cd, _mm_extract_epi64::<0>(abef), _mm_extract_epi64::<0>(cdgh)]
            .map(i64::to_be_bytes);
        Digest(pairs.as_flattened().try_into().expect("four times eight bytes"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_self_check_rejects_a_kernel_that_confuses_the_halves() {
        assert!(passes_self_check(library_digests));
        assert!(!passes_self_check(|pair| [library_digests(pair)[0]; 2]));
        assert!(!passes_self_check(|pair| [library_digests(pair)[1]; 2]));
    }

    #[test]
    #[cfg(target_arch = "x86_64")]
    fn two_blocks_at_once_have_the_digests_of_the_library() {
        use proptest::collection::vec;
        use proptest::prelude::*;

        let Some(kernel) = x86::detect() else { return println!("skipped: no SHA instructions") };
        assert!(passes_self_check(kernel));

        // Each block repeats a pattern of its own. Zeros and ones are the extremes for carries.
        let pattern = || prop_oneof![1 => Just(vec![0]), 1 => Just(vec![0xFF]), 4 => vec(any::<u8>(), 1..2000)];
        proptest!(|(first in pattern(), second in pattern(), misalignment in 0..64_usize)| {
            let mut buffer = vec![0; misalignment];
            buffer.extend(first.iter().cycle().take(PAIR_BYTES / 2));
            buffer.extend(second.iter().cycle().take(PAIR_BYTES / 2));

            let pair = buffer.last_chunk().unwrap();
            prop_assert_eq!(kernel(pair), library_digests(pair));
        });
    }
}
