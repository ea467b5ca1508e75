use super::*;
use crate::files::transfer::download::segment::segments;
use dfs_core::types::unit::ChunkSize;
use dfs_core::wire::metadata::Extent;

const KIB: u64 = 1024;
const MIB: u64 = 1024 * KIB;
const READ_BYTES: u32 = 4 * MIB as u32;

/// A seeded linear congruential generator.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.0 >> 33) % bound
    }

    fn choose<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.below(values.len() as u64) as usize]
    }
}

/// Returns bytes of a blob. They differ from blob to blob, and have a prime period.
fn blob_bytes(blob: BlobNumber, range: Range<u64>) -> Vec<u8> {
    range.map(|offset| (1 + (offset + 37 * blob.0) % 251) as u8).collect()
}

/// Returns an extent of a 64 MiB blob with the default chunk size.
fn extent(offset: u64, length: u64, blob: u64, from: u64) -> Extent {
    let chunk_size = ChunkSize::default();
    Extent { offset, length, blob: BlobNumber(blob), blob_size: 64 * MIB, chunk_size, from }
}

fn plans(extents: &[Extent], span: FileSpan, read_bytes: u32) -> Vec<ReadPlan> {
    let mut planner = Planner::new(InodeId(2), segments(extents, span), LocationScope::Segment);
    std::iter::from_fn(|| planner.next_plan(read_bytes).unwrap()).collect()
}

/// Returns extents that mostly continue their blob after a short gap, and sometimes jump in it.
fn random_extents(random: &mut Random, chunk_size: ChunkSize) -> Vec<Extent> {
    let scale = random.choose(&[3, 700, 9 * KIB, 90 * KIB]);
    let blob_size = MIB + 77;
    let mut positions = vec![0; random.choose(&[1, 2, 3, 40])];
    let mut extents = Vec::<Extent>::new();

    while extents.len() < 200 && extents.last().is_none_or(|last| last.span().end() < MIB / 2) {
        let hole = if random.below(5) == 0 { random.below(scale) } else { 0 };
        let offset = extents.last().map_or(0, |last| last.span().end()) + hole;
        let blob = random.below(positions.len() as u64);
        let position = &mut positions[blob as usize];

        let distance = random.choose(&[1, 1, scale, scale, scale, blob_size]);
        let from = (*position + random.below(distance)) % blob_size;
        let length = (1 + random.below(scale)).min(blob_size - from);
        *position = from + length;
        extents.push(Extent { blob_size, chunk_size, ..extent(offset, length, blob, from) });
    }
    extents
}

/// Requires that the reads of a plan are disjoint, bounded, and touch only blocks that are in use.
fn check_reads(plan: &ReadPlan, read_bytes: u32) {
    let wanted_bytes: usize = data_of(&plan.parts).map(|part| part.moved_bytes() as usize).sum();
    assert!(moved_bytes(&plan.reads) <= 2 * wanted_bytes);
    assert!(plan.memory_bytes() <= 3 * read_bytes as usize);
    assert!(plan.reads.is_sorted_by(|read, next| read.start() < next.start()));
    assert!(plan.reads.windows(2).all(|pair| !pair[0].is_near(&pair[1], 0)));

    let blocks = |read: &BlobRead| {
        let ReadTarget { blob, index, part, chunk_length, .. } = read.target;
        assert!(read.end() <= chunk_length && read.groups.contains(&index.group().0));
        split(part, BLOCK_BYTES).map(move |part| (blob, index, part.offset / BLOCK_BYTES))
    };
    let used_blocks: Vec<_> = data_of(&plan.parts).flat_map(blocks).collect();
    assert!(plan.reads.iter().flat_map(blocks).all(|block| used_blocks.contains(&block)));
}

/// The model reads one extent after the other, and knows nothing of chunks.
#[test]
fn plans_deliver_the_same_bytes_and_holes_as_a_plain_model() {
    for seed in 0..200 {
        let mut random = Random(seed);
        let chunk_bytes = random.choose(&[64 * KIB, 256 * KIB, 4 * MIB]);
        let read_bytes = random.choose(&[BLOCK_BYTES, 3 * BLOCK_BYTES, READ_BYTES]);
        let extents = random_extents(&mut random, chunk_bytes.try_into().unwrap());

        let size = extents.last().unwrap().span().end() + random.below(9);
        let mut model = vec![0; size as usize];
        for &Extent { offset, length, blob, from, .. } in &extents {
            let bytes = blob_bytes(blob, from..from + length);
            model[offset as usize..][..bytes.len()].copy_from_slice(&bytes);
        }

        let span = FileSpan::from(random.below(size / 4)..size - random.below(size / 4));
        let mut delivered = Vec::new();
        for plan in plans(&extents, span, read_bytes) {
            check_reads(&plan, read_bytes);
            let fetch = |read: &BlobRead| {
                let ReadTarget { blob, part, .. } = read.target;
                let start = part.index * chunk_bytes + u64::from(part.offset);
                (read.start(), blob_bytes(blob, start..start + u64::from(part.length)).into())
            };

            let end = delivered.len() + plan.length() as usize;
            for part in plan.assemble(&plan.reads.iter().map(fetch).collect()) {
                assert!(part.length() > 0);
                match part {
                    FilePart::Data(bytes) => {
                        // No blob has a zero byte, so a zero would be a hole that became data.
                        assert!(!bytes.contains(&0), "seed {seed}");
                        delivered.extend_from_slice(&bytes);
                    }
                    FilePart::Hole(length) => delivered.extend(vec![0; length as usize]),
                }
            }
            assert_eq!(delivered.len(), end, "seed {seed}");
        }
        assert!(delivered == model[span.offset as usize..span.end() as usize], "seed {seed}");
    }
}

#[test]
fn an_unedited_file_is_read_chunk_by_chunk_without_a_copy() {
    let plans = plans(&[extent(0, 64 * MIB, 1, 0)], (4 * MIB - 9..8 * MIB + 5).into(), READ_BYTES);
    assert_eq!(plans.iter().map(ReadPlan::length).collect::<Vec<_>>(), [9, 4 * MIB, 5]);

    for plan in plans {
        let [read] = &plan.reads[..] else { panic!("{plan:?}") };
        let bytes = Bytes::from(vec![1; plan.length() as usize]);
        let parts = plan.assemble(&[(read.start(), bytes.clone())].into());
        assert!(matches!(&parts[..], [FilePart::Data(part)] if part.as_ptr() == bytes.as_ptr()));
    }
}

/// Every tenth page of the file is in blob 2, at a position that has nothing to do with its offset.
#[test]
fn a_shuffled_blob_moves_few_bytes_that_are_not_wanted() {
    let mut extents = Vec::new();
    for number in 0..1600 {
        let offset = number * 40 * KIB;
        extents.push(extent(offset, 36 * KIB, 1, offset));
        extents.push(extent(offset + 36 * KIB, 4 * KIB, 2, number * 611 % 1600 * 4 * KIB));
    }

    let size = 1600 * 40 * KIB;
    let plans = plans(&extents, (0..size).into(), READ_BYTES);
    let bytes: usize = plans.iter().map(|plan| moved_bytes(&plan.reads)).sum();
    assert!(bytes as u64 <= size + size / 8, "{bytes} of {size}");
    assert!(plans.len() <= 18, "{}", plans.len());
}
