//! SHA-256 (FIPS 180-4), with the fastest code for the processor.
//!
//! Each round of SHA-256 depends on the previous one, so one message cannot keep a processor busy.
//! A [`Kernel`] hashes several messages of equal length side by side, one in each *lane*. This is
//! known as multi-buffer hashing. `ring` hashes single messages.
//!
//! Each process compares its kernel with `ring` before the first use, and tries the next kernel if
//! they disagree. The tests compare all of them with `sha2`.
//!
//! This crate is optimised in every profile, because unoptimised intrinsics are very slow. Its
//! public functions must not be generic, or they would be compiled with the caller's settings.

#[cfg(target_arch = "x86_64")]
mod sha_ni;
#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
mod simd;
mod standard;
#[cfg(test)]
mod tests;

use standard::MESSAGE_BLOCK_BYTES;
use std::sync::LazyLock;

/// The most lanes that a kernel has. Every kernel's number of lanes divides it.
pub const LANES_MAX: usize = 8;

/// Returns the SHA-256 of one message.
#[must_use]
pub fn digest(message: &[u8]) -> [u8; 32] {
    let digest = ring::digest::digest(&ring::digest::SHA256, message);
    digest.as_ref().try_into().expect("a SHA-256 has 32 bytes")
}

/// An implementation of SHA-256 for several messages, which this processor can run.
#[derive(Clone, Copy, Debug)]
pub struct Kernel {
    name: &'static str,
    lanes: usize,
    /// Fewer messages than this are faster one by one, because an idle lane takes time too.
    messages_min: usize,
    /// Writes the digest of each message. Takes one message per lane, all of the same length, which
    /// is a multiple of [`MESSAGE_BLOCK_BYTES`].
    ///
    /// It is unsafe only because it needs certain processor features.
    hash_lanes: unsafe fn(&[&[u8]], &mut [[u8; 32]]),
}

impl Kernel {
    /// Hashes one message at a time, on any processor.
    const RING: Kernel = Kernel {
        name: "ring",
        lanes: 1,
        messages_min: 1,
        hash_lanes: |messages, digests| digests[0] = digest(messages[0]),
    };

    /// Returns the fastest kernel that works on this machine.
    #[must_use]
    pub fn fastest() -> Kernel {
        static FASTEST: LazyLock<Kernel> =
            LazyLock::new(|| Kernel::first_correct(&Kernel::available()));
        *FASTEST
    }

    /// Returns all kernels whose instructions this processor has, the fastest first.
    #[must_use]
    pub fn available() -> Vec<Kernel> {
        let kernels = [
            #[cfg(target_arch = "x86_64")]
            sha_ni::detect(),
            #[cfg(target_arch = "x86_64")]
            simd::avx512::detect(),
            #[cfg(target_arch = "x86_64")]
            simd::avx2::detect(),
            #[cfg(target_arch = "x86_64")]
            simd::sse2::detect(),
            #[cfg(target_arch = "aarch64")]
            simd::neon::detect(),
            Some(Kernel::RING),
        ];
        let kernels = kernels.into_iter().flatten();

        // `ring` uses ARM's SHA instructions, which are faster than NEON.
        #[cfg(target_arch = "aarch64")]
        if std::arch::is_aarch64_feature_detected!("sha2") {
            return kernels.rev().collect();
        }
        kernels.collect()
    }

    /// Returns the name of the kernel's instruction set or library, such as `AVX2`.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.name
    }

    /// Returns the number of messages that the kernel hashes side by side.
    #[must_use]
    pub fn lanes(self) -> usize {
        self.lanes
    }

    /// Returns the SHA-256 of each message, in order.
    ///
    /// Neighbours are hashed side by side if they have the same length, a multiple of 64 bytes.
    #[must_use]
    pub fn digests(self, messages: &[&[u8]]) -> Vec<[u8; 32]> {
        let runs = messages.chunk_by(|left, right| left.len() == right.len());
        let mut digests = Vec::with_capacity(messages.len());

        for batch in runs.flat_map(|run| run.chunks(self.lanes)) {
            let has_whole_blocks = batch[0].len().is_multiple_of(MESSAGE_BLOCK_BYTES);
            if has_whole_blocks && batch.len() >= self.messages_min {
                digests.extend_from_slice(&self.hash_batch(batch)[..batch.len()]);
            } else {
                digests.extend(batch.iter().copied().map(digest));
            }
        }
        digests
    }

    /// Hashes up to one message per lane. Idle lanes repeat the first message.
    #[allow(unsafe_code, reason = "calls code for processor features that were detected")]
    fn hash_batch(self, batch: &[&[u8]]) -> [[u8; 32]; LANES_MAX] {
        let mut messages = [batch[0]; LANES_MAX];
        messages[..batch.len()].copy_from_slice(batch);

        let mut digests = [[0; 32]; LANES_MAX];
        // SAFETY: a kernel that needs processor features is only created by the `detect` function
        // of its module, which has found them.
        unsafe { (self.hash_lanes)(&messages[..self.lanes], &mut digests[..self.lanes]) };
        digests
    }

    /// Returns the first of `kernels` that agrees with `ring` on a sample.
    ///
    /// Checksums are stored permanently. If a compiler, processor or emulator broke a kernel, the
    /// chunks written here would look damaged everywhere else.
    fn first_correct(kernels: &[Kernel]) -> Kernel {
        const MESSAGE_BYTES: usize = 16 * MESSAGE_BLOCK_BYTES;

        // Knuth's multiplicative hash makes the bytes irregular, and the messages different.
        let bytes = (0_u32..).map(|index| (index.wrapping_mul(2_654_435_761) >> 13) as u8);
        let sample: Vec<u8> = bytes.take(LANES_MAX * MESSAGE_BYTES).collect();
        let messages: Vec<&[u8]> = sample.chunks(MESSAGE_BYTES).collect();

        let expected_digests = Kernel::RING.digests(&messages);
        let is_correct = |kernel: &Kernel| kernel.digests(&messages) == expected_digests;
        kernels.iter().copied().find(is_correct).unwrap_or(Kernel::RING)
    }
}
