//! Computes parity by its formula (docs/internals/repair.md), and shares no code with the
//! production encoder.

use dfs_core::types::checksum::{ChunkSums, Digest};
use dfs_core::types::id::ChunkIndex;
use std::collections::BTreeMap;

/// Name of the guarantee that stored parity matches an independent computation.
pub const PARITY_EQUALS_FORMULA: &str = "parity-equals-formula";

/// Multiplies in GF(2⁸) with the polynomial 0x11d.
fn multiply(mut left: u8, right: u8) -> u8 {
    let mut product = 0;
    for bit in 0..8 {
        if (right >> bit) & 1 == 1 {
            product ^= left;
        }

        // Double `left`, and reduce it by the polynomial if it overflows.
        let reduction = if left >= 0x80 { 0x1d } else { 0 };
        left = (left << 1) ^ reduction;
    }
    product
}

/// Computes one of the two parity shards of a stripe, using a Cauchy matrix.
fn parity_shard(stripe: &[u8], chunk_bytes: usize, row: u8) -> Vec<u8> {
    let mut parity = vec![0; stripe.len().min(chunk_bytes)];

    for (column, data) in (0_u8..).zip(stripe.chunks(chunk_bytes)) {
        // The matrix entry is 1 / (x + y) with x = 4 + row and y = column. Addition in GF(2⁸) is
        // XOR.
        let denominator = (4 + row) ^ column;
        let coefficient = (0..=255)
            .find(|factor| multiply(*factor, denominator) == 1)
            .expect("only zero has no inverse");
        let products: Vec<u8> = (0..=255).map(|byte| multiply(byte, coefficient)).collect();

        for (sum, byte) in parity.iter_mut().zip(data) {
            *sum ^= products[usize::from(*byte)];
        }
    }

    parity
}

/// Computes the checksums of a file's parity chunks, without the production encoder.
pub fn parity_by_formula(bytes: &[u8], chunk_bytes: usize) -> BTreeMap<ChunkIndex, Digest> {
    let mut checksums = BTreeMap::new();

    for (number, stripe) in (0_u32..).zip(bytes.chunks(4 * chunk_bytes)) {
        for row in 0..2_u8 {
            // A parity chunk ends with the digest of each 64 KiB block of the stripe's data.
            let mut parity = parity_shard(stripe, chunk_bytes, row);
            parity.extend(ChunkSums::of(stripe).digests.iter().flat_map(|digest| digest.0));

            // Parity indexes start at 2³¹. Each group of 16 indexes holds the parity of four
            // stripes.
            let index = (1 << 31) + number / 4 * 16 + number % 4 * 2 + u32::from(row);
            checksums.insert(ChunkIndex(index), ChunkSums::of(&parity).checksum());
        }
    }

    checksums
}
