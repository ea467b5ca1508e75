//! Compares the code with its formula, and the margin with trying all failures.

use super::*;
use crate::checksum::ChunkSums;
use crate::location::{DomainKind, Domains};
use proptest::prelude::*;

fn size(bytes: u64) -> ChunkSize {
    ChunkSize::try_from(bytes).unwrap()
}

fn multiply(mut left: u8, right: u8) -> u8 {
    (0..8).fold(0, |product, bit| {
        let term = if right >> bit & 1 == 1 { left } else { 0 };
        left = left << 1 ^ if left >= 0x80 { 0x1d } else { 0 };
        product ^ term
    })
}

/// Returns all shards of the only stripe of a blob, by the formula.
fn shards_by_formula(bytes: u64) -> (Stripe, Vec<Vec<u8>>) {
    let stripe = GroupShape::of(bytes, size(128 << 10), GroupIndex(0)).stripe_of(ChunkIndex(0)).0;
    let data = |shard: usize| (0..stripe.length(shard)).map(move |at| (at * 31 + (at >> 8) + shard as u32 * 77) as u8);
    let mut shards = Vec::from_iter((0..DATA_SHARDS).map(|shard| Vec::from_iter(data(shard))));
    let digests = shards.iter().flat_map(|data| data.chunks(BLOCK_BYTES as usize)).flat_map(|it| Digest::of(it).0);
    let digests = Vec::from_iter(digests);
    for j in 0..PARITY_SHARDS as u8 {
        let mut parity = vec![0; shards[0].len()];
        for i in 0..DATA_SHARDS as u8 {
            let inverse = (0..=255).find(|it| multiply(*it, (4 + j) ^ i) == 1).unwrap();
            let table = Vec::from_iter((0..=255).map(|byte| multiply(byte, inverse)));
            parity.iter_mut().zip(&shards[usize::from(i)]).for_each(|(sum, byte)| *sum ^= table[usize::from(*byte)]);
        }
        shards.push([parity, digests.clone()].concat());
    }
    (stripe, shards)
}

#[test]
fn any_four_shards_give_what_the_formula_says() {
    for bytes in [1, 70_001, 128 << 10, 300_000, 512 << 10] {
        let (stripe, shards) = shards_by_formula(bytes);
        let sums = Vec::from_iter(shards.iter().map(|bytes| ChunkSums::of(bytes)));
        for (wanted, other) in stripe.shards().flat_map(|wanted| stripe.shards().map(move |other| (wanted, other))) {
            let is_known = |shard| stripe.shards().any(|it| it == shard) && shard != wanted && shard != other;
            let mut known = std::array::from_fn(|it| is_known(it).then_some((&shards[it][..], &sums[it])));
            assert!(rebuild(stripe, known, wanted).unwrap() == shards[wanted], "{bytes}: {wanted} without {other}");
            known.iter_mut().find_map(Option::take);
            assert_eq!(rebuild(stripe, known, wanted).is_some(), wanted == other);
        }
    }
}

/// Stored parity must stay readable, so this file never changes.
#[test]
fn parity_is_encoded_as_recorded() {
    let (stripe, shards) = shards_by_formula(300_000);
    let sums = Vec::from_iter(shards.iter().map(|bytes| ChunkSums::of(bytes)));
    let known = std::array::from_fn(|it| (it < 3).then_some((&shards[it][..], &sums[it])));
    let line = |shard| {
        let bytes = rebuild(stripe, known, shard).unwrap();
        format!("{} {} {}\n", stripe.chunk(shard), bytes.len(), Digest::of(&bytes))
    };
    let recorded = include_str!("../../../formats/parity.txt").lines().filter(|line| !line.starts_with('#'));
    assert_eq!(line(4) + &line(5), String::from_iter(recorded.map(|line| format!("{line}\n"))));
}

#[test]
fn each_chunk_of_a_group_and_of_its_parity_is_one_shard() {
    let (group, chunk_size) = (GroupIndex(2), size(64 << 10));
    let shape = GroupShape::of((32 + 9) * (64 << 10) - 1, chunk_size, group);
    let chunks = shape.stripes(group).flat_map(|stripe| stripe.shards().map(move |shard| (stripe, shard)));
    let mut chunks = Vec::from_iter(chunks.map(|(stripe, shard)| {
        assert_eq!(shape.stripe_of(stripe.chunk(shard)), (stripe, shard));
        stripe.chunk(shard).0
    }));
    chunks.sort_unstable();
    assert_eq!(chunks, Vec::from_iter((32..41).chain((1 << 31) + 32..(1 << 31) + 38)));
    assert_eq!(shape.parity_bytes(), 2 * (3 * (64 << 10) - 1 + 9 * 32));
}

#[test]
fn a_blob_is_coded_only_if_that_saves_a_fifth() {
    let (default, mib) = (ChunkSize::default(), 1 << 20);
    assert_eq!(coded_bytes(mib, size(256 << 10), 3), Err(Unsuitable::Small));
    assert_eq!([1, 4].map(|copies| coded_bytes(64 * mib, default, copies)), [Err(Unsuitable::Copies); 2]);
    assert_eq!(coded_bytes(999 * mib, size(17 * mib), 3), Err(Unsuitable::LargeChunks));
    assert_eq!([5, 6].map(|it| coded_bytes(it * mib, default, 3)), [Err(Unsuitable::LittleSaving), Ok(14 * mib)]);
    assert_eq!([12, 16].map(|it| coded_bytes(it * mib, default, 2)), [Err(Unsuitable::LittleSaving), Ok(24 * mib)]);
}

#[test]
fn fitting_chunks_take_little_more_than_one_and_a_half() {
    let ratio = |sizes: &[u64], chunk_size: fn(u64) -> ChunkSize| {
        let on_disk = sizes.iter().map(|bytes| coded_bytes(*bytes, chunk_size(*bytes), 3).unwrap_or(3 * bytes));
        on_disk.sum::<u64>() as f64 / sizes.iter().sum::<u64>() as f64
    };
    let files = Vec::from_iter((1 << 20..20 << 20).step_by(12_345));
    for sizes in [&[5 << 20][..], &[8 << 20], &[(100 << 20) + 1], &[(1 << 30) + 1], &files] {
        assert!(ratio(sizes, |bytes| fitting_chunk_size(Some(bytes))) <= 1.55, "{}", sizes[0]);
    }
    assert!(ratio(&files, |_| fitting_chunk_size(None)) <= 1.7);
    assert!(ratio(&files, |_| ChunkSize::default()) > 1.75);
}

#[test]
fn a_shortage_names_what_is_missing() {
    let shortage = |nodes: &[(u64, u64)]| {
        let nodes = Vec::from_iter(nodes.iter().map(|&(zone, host)| Domains([zone, zone, host])));
        SpreadShortage::of(&nodes).map(|it| it.to_string()).unwrap_or_default()
    };
    assert!(shortage(&[(0, 1), (0, 2), (0, 3), (0, 4), (0, 5)]).ends_with("has 5"));
    assert!(shortage(&[(0, 1), (0, 1), (0, 1), (0, 2), (0, 2), (0, 3)]).ends_with("3 hosts can give only 5"));
    assert!(shortage(&[(0, 1), (0, 1), (0, 2), (0, 2), (1, 3), (1, 3)]).ends_with("can give only 4"));
    assert_eq!(shortage(&[(0, 1), (0, 1), (0, 2), (0, 2), (0, 3), (0, 3)]), "");
    assert_eq!(shortage(&[(1, 1), (1, 1), (2, 2), (2, 2), (3, 3), (3, 3)]), "");
}

const DISKS: u64 = 8;

fn stripes() -> impl Strategy<Value = Vec<Vec<Holder>>> {
    let holder = |disk| Holder { node: NodeId(disk), domains: Domains([0, 0, disk % 3]) };
    let holders =
        prop::collection::btree_set(0..DISKS, 0..4).prop_map(move |disks| disks.into_iter().map(holder).collect());
    prop_oneof![prop::collection::vec(holders.clone(), 1), prop::collection::vec(holders, 3..=SHARDS)]
}

/// Returns the most shards that get a disk, by trying everything.
fn most_assigned(shards: &[Vec<Holder>], taken: &[Holder]) -> usize {
    let Some((holders, rest)) = shards.split_first() else { return taken.len() };
    let fits = |new: &&Holder| !taken.contains(new) && taken.iter().filter(|it| it.domains == new.domains).count() < 2;
    let with = holders.iter().filter(fits).map(|new| most_assigned(rest, &[taken, &[*new]].concat()));
    with.fold(most_assigned(rest, taken), usize::max)
}

proptest! {
    #[test]
    fn the_margin_is_what_any_failure_leaves(shards in stripes()) {
        let survived = |id: fn(&Holder) -> u64| {
            let is_lost = |failed: &u32| {
                let is_gone = |holders: &&Vec<Holder>| holders.iter().all(|holder| failed >> id(holder) & 1 == 1);
                is_gone(&&shards[0]) && (shards.len() == 1 || shards.iter().filter(is_gone).count() > 2)
            };
            (0..1 << DISKS).filter(is_lost).map(u32::count_ones).min()?.checked_sub(1)
        };
        let expected = survived(|holder| holder.node.0).zip(survived(|holder| DomainKind::Host.of(holder.domains)));
        prop_assert_eq!(margin(&shards, 0).map(|margin| (margin.disks, margin.hosts)), expected);
    }

    #[test]
    fn no_assignment_is_larger_and_a_whole_one_survives_two_disks_or_a_host(shards in stripes()) {
        let chosen = SpreadLimit::of(std::iter::empty()).assign(&shards);
        prop_assert_eq!(chosen.iter().flatten().count(), most_assigned(&shards, &[]));
        let alone = Vec::from_iter(chosen.iter().map(|holder| Vec::from_iter(*holder)));
        if shards.len() > 1 && chosen.iter().all(Option::is_some) {
            prop_assert!(margin(&alone, 0).is_some_and(|margin| margin.disks == 2 && margin.hosts >= 1));
        }
    }
}
