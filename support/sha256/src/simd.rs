//! Kernels for processors without SHA instructions: each 32-bit lane of a vector has one message.
//!
//! The algorithm is written once, here. Each submodule supplies the vector operations of one
//! instruction set. It is a macro because a generic function cannot enable processor features per
//! type, so every operation would need `unsafe`.

/// Defines `hash_lanes` for a [`Kernel`](crate::Kernel), compiled for the processor `$features`.
///
/// These names must be in scope:
/// - `Vector`, which has `LANES` words of 32 bits;
/// - `splat`, `add`, `and`, `or`, `xor`, `shift_left` and `shift_right`, which act on each word;
/// - `load`, which returns the four big-endian words at a byte offset of each lane's message block;
/// - `unpack`, which returns a vector's words.
macro_rules! define_hash_lanes {
    ($features:literal) => {
        use crate::standard::{INITIAL_STATE, MESSAGE_BLOCK_BYTES, ROUND_CONSTANTS, padding};

        /// Writes the SHA-256 of each lane's message to `digests`.
        #[target_feature(enable = $features)]
        fn hash_lanes(messages: &[&[u8]], digests: &mut [[u8; 32]]) {
            let length = messages[0].len();
            let mut state = INITIAL_STATE.map(|word| splat(word));

            for index in 0..length / MESSAGE_BLOCK_BYTES {
                let blocks = std::array::from_fn(|lane| &messages[lane].as_chunks().0[index]);
                compress(&mut state, &blocks);
            }
            compress(&mut state, &[&padding(length); LANES]);

            for (index, vector) in state.into_iter().enumerate() {
                for (digest, word) in digests.iter_mut().zip(unpack(vector)) {
                    digest.as_chunks_mut().0[index] = word.to_be_bytes();
                }
            }
        }

        /// Computes the 64 rounds for one message block per lane (FIPS 180-4, section 6.2.2).
        #[target_feature(enable = $features)]
        fn compress(state: &mut [Vector; 8], blocks: &[&[u8; MESSAGE_BLOCK_BYTES]; LANES]) {
            // The latest sixteen words of the message schedule, as a ring buffer.
            let mut words = [splat(0); 16];
            for (index, quarter) in words.as_chunks_mut().0.iter_mut().enumerate() {
                *quarter = load(blocks, 16 * index);
            }

            let mut variables = *state;
            for (pass, constants) in ROUND_CONSTANTS.as_chunks::<16>().0.iter().enumerate() {
                unroll!(index in [0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15] {
                    if pass > 0 {
                        let word = |age: usize| words[(index + 16 - age) % 16];
                        let sigma0 = sigma!(word(15), rotate 7, rotate 18, shift 3);
                        let sigma1 = sigma!(word(2), rotate 17, rotate 19, shift 10);
                        words[index] = add(add(word(16), sigma0), add(word(7), sigma1));
                    }
                    variables = round(variables, add(words[index], splat(constants[index])));
                });
            }

            for (word, variable) in state.iter_mut().zip(variables) {
                *word = add(*word, variable);
            }
        }

        /// Returns the working variables after a round. `input` is its word plus its constant.
        #[inline]
        #[target_feature(enable = $features)]
        fn round([a, b, c, d, e, f, g, h]: [Vector; 8], input: Vector) -> [Vector; 8] {
            let choice = xor(g, and(e, xor(f, g)));
            let majority = xor(b, and(xor(a, b), xor(b, c)));

            let t1 = add(add(add(h, input), choice), sigma!(e, rotate 6, rotate 11, rotate 25));
            let t2 = add(majority, sigma!(a, rotate 2, rotate 13, rotate 22));
            [add(t1, t2), a, b, c, add(d, t1), e, f, g]
        }
    };
}

/// Combines rotations and shifts to the right with XOR (FIPS 180-4, section 4.1.2).
macro_rules! sigma {
    ($vector:expr, shift $bits:literal) => {
        shift_right::<$bits>($vector)
    };
    ($vector:expr, rotate $bits:literal) => {
        or(shift_right::<$bits>($vector), shift_left::<{ 32 - $bits }>($vector))
    };
    ($vector:expr, rotate $bits:literal, $($rest:tt)+) => {
        xor(sigma!($vector, rotate $bits), sigma!($vector, $($rest)+))
    };
}

/// Repeats `$body` for each value. The compiler does not unroll a loop of this size, and would move
/// all working variables to other registers in each round.
macro_rules! unroll {
    ($index:ident in [$($value:literal)+] $body:block) => {$(
        let $index: usize = $value;
        $body
    )+};
}

#[cfg(target_arch = "x86_64")]
pub(crate) mod avx2;
#[cfg(target_arch = "x86_64")]
pub(crate) mod avx512;
#[cfg(target_arch = "aarch64")]
pub(crate) mod neon;
#[cfg(target_arch = "x86_64")]
pub(crate) mod sse2;
