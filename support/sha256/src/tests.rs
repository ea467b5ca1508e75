use super::*;
use sha2::{Digest as _, Sha256};

/// Compares each kernel that this processor can run with `sha2`.
fn check(messages: &[&[u8]]) {
    let expected_digests: Vec<[u8; 32]> =
        messages.iter().map(|message| Sha256::digest(message).into()).collect();

    for kernel in Kernel::available() {
        assert_eq!(kernel.digests(messages), expected_digests, "{}", kernel.name());
    }
}

fn irregular_bytes(length: usize) -> Vec<u8> {
    (0_u32..).flat_map(|index| digest(&index.to_le_bytes())).take(length).collect()
}

#[test]
fn each_kernel_hashes_any_number_of_messages_at_any_address() {
    for length in [1, 63, 64, 65, 128, 320] {
        for count in 0..=2 * LANES_MAX + 1 {
            let misalignment = count;
            let bytes = irregular_bytes(misalignment + count * length);
            check(&bytes[misalignment..].chunks(length).collect::<Vec<_>>());
        }
    }
}

#[test]
fn messages_of_different_lengths_keep_their_order() {
    let bytes = irregular_bytes(200);
    let lengths = [64, 64, 64, 64, 64, 7, 128, 128, 128, 128, 0, 0, 0, 0, 64];

    let messages = lengths.iter().enumerate().map(|(start, length)| &bytes[start..start + length]);
    check(&messages.collect::<Vec<_>>());
}

#[test]
fn carries_stay_within_their_lane() {
    let extremes: [&[u8]; 2] = [&[0xFF; 256], &[0; 256]];
    check(&extremes.repeat(LANES_MAX));
}

#[test]
fn the_self_check_skips_only_a_broken_kernel() {
    let broken_kernel = Kernel {
        name: "confuses its lanes",
        lanes: 2,
        messages_min: 2,
        hash_lanes: |messages, digests| digests.fill(digest(messages[0])),
    };

    for kernel in Kernel::available() {
        assert_eq!(Kernel::first_correct(&[broken_kernel, kernel]).name(), kernel.name());
    }
}

#[test]
fn the_largest_batch_leaves_no_lane_idle() {
    assert!(Kernel::available().iter().all(|kernel| LANES_MAX.is_multiple_of(kernel.lanes())));
}
