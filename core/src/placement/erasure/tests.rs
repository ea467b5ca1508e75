//! Checks the erasure code against its formula, and checks the margin (how many failed disks or
//! hosts a stripe survives) by trying every combination of failures.

use super::*;
use crate::placement::location::{DomainKind, Domains};
use crate::types::checksum::ChunkSums;
use proptest::prelude::*;

fn size(bytes: u64) -> ChunkSize {
    ChunkSize::try_from(bytes).unwrap()
}

/// Multiplies two elements of GF(2^8), bit by bit.
fn multiply(mut left: u8, right: u8) -> u8 {
    let mut product = 0;
    for bit in 0..8 {
        if right >> bit & 1 == 1 {
            product ^= left;
        }

        // Double `left`, modulo the field's polynomial x^8 + x^4 + x^3 + x^2 + 1.
        let reduction = if left >= 0x80 { 0x1d } else { 0 };
        left = (left << 1) ^ reduction;
    }
    product
}

/// Computes all shards of a blob with one stripe, without using the encoder under test.
fn shards_by_formula(bytes: u64) -> (Stripe, Vec<Vec<u8>>) {
    let stripe = GroupShape::of(bytes, size(128 << 10), GroupIndex(0)).stripe_of(ChunkIndex(0)).0;

    // Fill each data shard with a different pattern.
    let data = |shard: usize| {
        (0..stripe.length(shard)).map(move |at| (at * 31 + (at >> 8) + shard as u32 * 77) as u8)
    };
    let mut shards: Vec<Vec<u8>> = (0..DATA_SHARDS).map(|shard| data(shard).collect()).collect();

    // Each parity shard ends with the digests of all data blocks.
    let blocks = shards.iter().flat_map(|data| data.chunks(BLOCK_BYTES as usize));
    let leaves =
        |block: &[u8]| Vec::from_iter(block.chunks(4096).flat_map(|leaf| Digest::of(leaf).0));
    let digests: Vec<u8> = blocks.flat_map(|block| Digest::of(&leaves(block)).0).collect();

    // Parity shard j is the sum of the data shards i, each divided by (4 + j) XOR i in GF(2^8).
    for j in 0..PARITY_SHARDS as u8 {
        let mut parity = vec![0; shards[0].len()];
        for i in 0..DATA_SHARDS as u8 {
            let inverse =
                (0..=255).find(|candidate| multiply(*candidate, (4 + j) ^ i) == 1).unwrap();
            let products: Vec<u8> = (0..=255).map(|byte| multiply(byte, inverse)).collect();
            for (sum, byte) in parity.iter_mut().zip(&shards[usize::from(i)]) {
                *sum ^= products[usize::from(*byte)];
            }
        }
        shards.push([parity, digests.clone()].concat());
    }

    (stripe, shards)
}

/// Rebuilds each shard with one or two shards missing, and compares it with a direct calculation.
#[test]
fn any_four_shards_give_what_the_formula_says() {
    for bytes in [1, 70_001, 128 << 10, 300_000, 512 << 10] {
        let (stripe, shards) = shards_by_formula(bytes);
        let sums = Vec::from_iter(shards.iter().map(|bytes| ChunkSums::of(bytes)));

        // `target` is the shard to rebuild. `other` is missing too, and may be the same shard.
        for (target, other) in
            stripe.shards().flat_map(|target| stripe.shards().map(move |other| (target, other)))
        {
            let is_known = |shard| {
                stripe.shards().any(|index| index == shard) && shard != target && shard != other
            };
            let mut sources = std::array::from_fn(|index| {
                is_known(index).then_some((&shards[index][..], &sums[index]))
            });
            assert!(
                rebuild(stripe, sources, target).unwrap() == shards[target],
                "{bytes}: {target} without {other}"
            );

            // Remove one more source. Rebuilding still works only if `target` was the only missing
            // shard.
            sources.iter_mut().find_map(Option::take);
            assert_eq!(rebuild(stripe, sources, target).is_some(), target == other);
        }
    }
}

/// Salvages a data shard from `replicas`, which are shard numbers. Fails with the lost offset.
///
/// `fault` receives a replica's position and a block number.
fn salvage(
    stripe: Stripe,
    shards: &[Vec<u8>],
    target: usize,
    replicas: &[usize],
    mut fault: impl FnMut(usize, u32) -> Option<ReadFault>,
) -> Result<Vec<u8>, u32> {
    let mut salvage = Salvage::new(stripe, target, 0..stripe.length(target), replicas.to_vec());
    let mut chunk = Vec::new();

    loop {
        match salvage.next_step() {
            SalvageStep::Read(reads) => {
                for read in reads {
                    let Range { start, end } = read.span;
                    let block = &shards[replicas[read.replica]][start as usize..end as usize];
                    let fault = fault(read.replica, start / BLOCK_BYTES);
                    salvage.handle_read(&read, fault.map_or_else(|| Ok(block.to_vec()), Err));
                }
            }
            SalvageStep::Recovered(block) => chunk.extend(block),
            SalvageStep::Finished => return Ok(chunk),
            SalvageStep::Lost { offset } => return Err(offset),
        }
    }
}

/// Damages each shard in one of its two blocks, in every combination, in full and short stripes.
#[test]
fn a_block_is_lost_only_if_it_is_damaged_in_its_chunk_and_in_two_other_shards() {
    for bytes in [70_001, 300_000, 512 << 10] {
        let (stripe, shards) = shards_by_formula(bytes);
        let replicas = Vec::from_iter(stripe.shards());

        // Bit `n` of the pattern is the number of the damaged block in replica `n`.
        for pattern in 0..1_u32 << replicas.len() {
            let is_damaged = |replica: usize, block: u32| pattern >> replica & 1 == block;
            let is_lost = |block: &u32| {
                let has_block =
                    |replica: usize| stripe.length(replicas[replica]) > block * BLOCK_BYTES;
                let losses = (0..replicas.len())
                    .filter(|replica| is_damaged(*replica, *block) && has_block(*replica));
                is_damaged(0, *block) && losses.count() > PARITY_SHARDS
            };
            let expectation = match (0..2).find(is_lost) {
                Some(block) => Err(block * BLOCK_BYTES),
                None => Ok(shards[0].clone()),
            };

            let fault = |replica, block| is_damaged(replica, block).then_some(ReadFault::Block);
            let outcome = salvage(stripe, &shards, 0, &replicas, fault);
            assert!(outcome == expectation, "{bytes} bytes, pattern {pattern:b}");
        }
    }
}

#[test]
fn damaged_replicas_complete_each_other_and_an_offline_one_is_tried_once() {
    let (_, shards) = shards_by_formula(100_000);
    let stripe = Stripe::of_one_chunk(ChunkIndex(7), 100_000);

    let mut offline_reads = 0;
    let fault = |replica, block| match (replica, block) {
        (0, _) => {
            offline_reads += 1;
            Some(ReadFault::Replica)
        }
        (1, 0) | (2, 1) => Some(ReadFault::Block),
        _ => None,
    };
    assert!(salvage(stripe, &shards, 0, &[0; 3], fault).as_ref() == Ok(&shards[0]));
    assert_eq!(offline_reads, 1);
}

/// Stored parity must stay readable, so `support/formats/parity.txt` must never change.
#[test]
fn parity_is_encoded_as_recorded() {
    // The blob fills three data shards. Shards 4 and 5 are the parity.
    let (stripe, shards) = shards_by_formula(300_000);
    let sums = Vec::from_iter(shards.iter().map(|bytes| ChunkSums::of(bytes)));
    let sources =
        std::array::from_fn(|index| (index < 3).then_some((&shards[index][..], &sums[index])));
    let line = |shard| {
        let bytes = rebuild(stripe, sources, shard).unwrap();
        format!("{} {} {}\n", stripe.chunk(shard), bytes.len(), Digest::of(&bytes))
    };

    let recorded = include_str!("../../../../support/formats/parity.txt")
        .lines()
        .filter(|line| !line.starts_with('#'));
    assert_eq!(line(4) + &line(5), String::from_iter(recorded.map(|line| format!("{line}\n"))));
}

/// Chunk indexes and (stripe, shard) positions map to each other one to one.
#[test]
fn each_chunk_of_a_group_and_of_its_parity_is_one_shard() {
    // Group 2 has the nine chunks 32 to 40, which form three stripes. The last chunk is a byte
    // short.
    let group = GroupIndex(2);
    let chunk_size = size(64 << 10);
    let shape = GroupShape::of((32 + 9) * (64 << 10) - 1, chunk_size, group);

    let chunks =
        shape.stripes(group).flat_map(|stripe| stripe.shards().map(move |shard| (stripe, shard)));
    let mut chunks = Vec::from_iter(chunks.map(|(stripe, shard)| {
        assert_eq!(shape.stripe_of(stripe.chunk(shard)), (stripe, shard));
        stripe.chunk(shard).0
    }));
    chunks.sort_unstable();

    // The indexes of parity chunks have the top bit set.
    assert_eq!(chunks, Vec::from_iter((32..41).chain((1 << 31) + 32..(1 << 31) + 38)));
    // Each stripe has two parity chunks, which also store a 32-byte digest of each data block.
    assert_eq!(shape.parity_bytes(), 2 * (3 * (64 << 10) - 1 + 9 * 32));
}

#[test]
fn a_blob_is_coded_only_if_that_saves_a_fifth() {
    let default = ChunkSize::default();
    let mib = 1 << 20;

    // The arguments are the blob's size, its chunk size and its current number of replicas.
    assert_eq!(coded_bytes(mib, size(256 << 10), 3), Err(Unsuitable::Small));
    assert_eq!(
        [1, 4].map(|copies| coded_bytes(64 * mib, default, copies)),
        [Err(Unsuitable::Copies); 2]
    );
    assert_eq!(coded_bytes(999 * mib, size(17 * mib), 3), Err(Unsuitable::LargeChunks));
    assert_eq!(
        [5, 6].map(|size_mib| coded_bytes(size_mib * mib, default, 3)),
        [Err(Unsuitable::LittleSaving), Ok(14 * mib)]
    );
    assert_eq!(
        [12, 16].map(|size_mib| coded_bytes(size_mib * mib, default, 2)),
        [Err(Unsuitable::LittleSaving), Ok(24 * mib)]
    );
}

/// With a chunk size chosen to fit the file, coded files take about 1.5 times their size on disk.
#[test]
fn fitting_chunks_take_little_more_than_one_and_a_half() {
    // Returns the bytes on disk per byte of data. A file that cannot be coded has 3 replicas.
    let ratio = |sizes: &[u64], chunk_size: fn(u64) -> ChunkSize| {
        let on_disk = sizes
            .iter()
            .map(|bytes| coded_bytes(*bytes, chunk_size(*bytes), 3).unwrap_or(3 * bytes));
        on_disk.sum::<u64>() as f64 / sizes.iter().sum::<u64>() as f64
    };
    let files = Vec::from_iter((1 << 20..20 << 20).step_by(12_345));

    for sizes in [&[5 << 20][..], &[8 << 20], &[(100 << 20) + 1], &[(1 << 30) + 1], &files] {
        assert!(ratio(sizes, |bytes| fitting_chunk_size(Some(bytes))) <= 1.55, "{}", sizes[0]);
    }
    // The overhead grows if the file's size is unknown (`None`), or with the default chunk size.
    assert!(ratio(&files, |_| fitting_chunk_size(None)) <= 1.7);
    assert!(ratio(&files, |_| ChunkSize::default()) > 1.75);
}

/// If the nodes cannot spread a stripe's six shards safely, the message says how many would fit.
#[test]
fn a_shortage_names_what_is_missing() {
    // Each node is given as (zone, host).
    let shortage = |nodes: &[(u64, u64)]| {
        let nodes = Vec::from_iter(nodes.iter().map(|&(zone, host)| Domains([zone, zone, host])));
        SpreadShortage::of(&nodes).map_or_default(|details| details.to_string())
    };

    assert!(shortage(&[(0, 1), (0, 2), (0, 3), (0, 4), (0, 5)]).ends_with("has 5"));
    assert!(
        shortage(&[(0, 1), (0, 1), (0, 1), (0, 2), (0, 2), (0, 3)])
            .ends_with("3 hosts can provide only 5")
    );
    assert!(
        shortage(&[(0, 1), (0, 1), (0, 2), (0, 2), (1, 3), (1, 3)]).ends_with("can provide only 4")
    );
    assert_eq!(shortage(&[(0, 1), (0, 1), (0, 2), (0, 2), (0, 3), (0, 3)]), "");
    assert_eq!(shortage(&[(1, 1), (1, 1), (2, 2), (2, 2), (3, 3), (3, 3)]), "");
}

const DISKS: u64 = 8;

/// Generates the holders of each shard of a stripe. A single shard stands for a replicated chunk.
fn stripes() -> impl Strategy<Value = Vec<Vec<Holder>>> {
    let holder = |disk| Holder { node: NodeId(disk), domains: Domains([0, 0, disk % 3]) };
    let holders = prop::collection::btree_set(0..DISKS, 0..4)
        .prop_map(move |disks| disks.into_iter().map(holder).collect());
    prop_oneof![
        prop::collection::vec(holders.clone(), 1),
        prop::collection::vec(holders, 3..=SHARDS)
    ]
}

/// Returns the largest number of shards that can each get their own disk, by exhaustive search.
///
/// A host takes at most two shards. `used_disks` already hold earlier shards, which count towards
/// the result.
fn most_assigned(shards: &[Vec<Holder>], used_disks: &[Holder]) -> usize {
    let Some((holders, rest)) = shards.split_first() else { return used_disks.len() };

    // Either skip the first shard, or assign it to one of its holders.
    let mut best = most_assigned(rest, used_disks);
    for holder in holders {
        let shards_on_host =
            used_disks.iter().filter(|disk| disk.domains == holder.domains).count();
        if !used_disks.contains(holder) && shards_on_host < 2 {
            best = best.max(most_assigned(rest, &[used_disks, &[*holder]].concat()));
        }
    }
    best
}

proptest! {
    /// The computed number of survivable disk and host failures matches an exhaustive search.
    #[test]
    fn the_margin_is_what_any_failure_leaves(shards in stripes()) {
        // Returns how many failures shard 0 always survives. `id` maps a holder to its disk or its
        // host, and `failed` is a bit set of those ids.
        let survived = |id: fn(&Holder) -> u64| {
            let is_lost = |failed: &u32| {
                let is_gone = |holders: &&Vec<Holder>| holders.iter().all(|holder| failed >> id(holder) & 1 == 1);
                // Shard 0 is lost if it is gone and cannot be rebuilt: there is no parity, or more
                // than two shards are gone.
                is_gone(&&shards[0]) && (shards.len() == 1 || shards.iter().filter(is_gone).count() > 2)
            };
            (0..1 << DISKS).filter(is_lost).map(u32::count_ones).min()?.checked_sub(1)
        };

        let expected = survived(|holder| holder.node.0).zip(survived(|holder| DomainKind::Host.of(holder.domains)));
        prop_assert_eq!(margin(&shards, 0).map(|margin| (margin.disks, margin.hosts)), expected);
    }

    /// `assign` gives as many shards as possible their own disk. If all shards get one, the stripe
    /// survives the loss of two disks or one host.
    #[test]
    fn no_assignment_is_larger_and_a_whole_one_survives_two_disks_or_a_host(shards in stripes()) {
        let assignment = SpreadLimit::of(std::iter::empty()).assign(&shards);
        prop_assert_eq!(assignment.iter().flatten().count(), most_assigned(&shards, &[]));

        let sole_holders = Vec::from_iter(assignment.iter().map(|holder| Vec::from_iter(*holder)));
        if shards.len() > 1 && assignment.iter().all(Option::is_some) {
            prop_assert!(margin(&sole_holders, 0).is_some_and(|margin| margin.disks == 2 && margin.hosts >= 1));
        }
    }
}
