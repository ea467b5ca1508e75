//! The steps of random histories.

use super::*;
use proptest::sample::Index;

/// The file names that uploads use.
pub const NAMES: [&str; 8] = ["a", "b", "a/b", "a/b/c", "a!", "a/d", "a0", "e/f/g"];
/// Names of files and directories.
const PLACES: [&str; 12] =
    ["a", "b", "a/b", "a/b/c", "a!", "a/d", "a0", "e/f/g", "e", "e/f", "h", "h/i/j"];

/// One step of a random history.
///
/// An [`Index`] selects among the inodes, revisions or chunks that exist or once existed.
#[derive(Clone, Debug)]
pub enum Step {
    Create {
        nonce: u8,
        name: usize,
        empty: bool,
        sized: bool,
        target: fn(FilePath) -> UploadTarget,
        nodes: Vec<NodeId>,
    },
    Resume {
        nonce: u8,
        name: usize,
        sized: bool,
        target: fn(FilePath) -> UploadTarget,
    },
    Allocate {
        nonce: u8,
        group: u32,
        /// The amount by which the requested epoch exceeds the first epoch.
        raise: u32,
        nodes: Vec<NodeId>,
        reports: Vec<Reports>,
    },
    Commit {
        nonce: u8,
        /// If true, the commit uses the upload's real size in place of `size`.
        complete: bool,
        size: u64,
        expect: Expectation,
        reports: Vec<Reports>,
    },
    /// Reserves blob numbers for small files.
    Reserve,
    /// Commits a small blob that may be invalid.
    Store {
        nonce: u8,
        name: usize,
        expect: Expectation,
        nodes: Vec<NodeId>,
        chunk: Option<Reports>,
    },
    /// Commits a valid small blob.
    Change {
        change: Change,
        /// The length and source of consecutive byte ranges. A range without a source stays
        /// unchanged.
        pieces: Vec<(u64, Option<RangeSource>)>,
        expect: Expectation,
    },
    Delete {
        place: Place,
        expected: Option<Index>,
    },
    DeleteMany {
        places: Vec<Place>,
    },
    Move {
        from: Place,
        to: Place,
        replaces: bool,
    },
    Exchange {
        places: [Place; 2],
    },
    Link {
        inode: Index,
        place: Place,
        replaces: bool,
    },
    /// Restores an item of the trash under its former name.
    Restore {
        item: Index,
    },
    Purge {
        prefix: &'static str,
        whole_name: bool,
    },
    MakeDirectory {
        place: Place,
        is_exclusive: bool,
    },
    RemoveDirectory {
        place: Place,
        when_empty: bool,
    },
    /// A storage node reports replicas late.
    Late {
        nonce: u8,
        reports: Vec<Reports>,
    },
    Receipts {
        reporter: u64,
        receipts: Vec<ReportedChunk>,
    },
    Reclaim {
        is_deleted: bool,
        is_short: bool,
    },
    /// Repeats an earlier log entry.
    Again {
        step: Index,
    },
    Wait {
        seconds: u64,
    },
}

/// The target and the mode of a commit.
#[derive(Clone, Debug)]
pub enum Change {
    New { place: Option<Place>, base: Option<Index> },
    Append(Place),
    InPlace { file: Index, keeps_size: bool, base: Index },
    Replace { file: Index, base: Option<Index> },
    Merge { base: Index },
}

/// The precondition of a commit.
#[derive(Clone, Debug)]
pub enum Expectation {
    Absent,
    Any,
    /// The target's current revision, if it has one.
    Current,
    Revision(Index),
}

/// How a step names a file or directory.
#[derive(Clone, Debug)]
pub enum Place {
    /// A path from the root.
    Whole(&'static str),
    /// An existing name. If the flag is set, the path is relative to its parent directory.
    Existing(Index, bool),
    /// A name in a directory that exists or has existed.
    Inside(Index, &'static str),
}

/// A random report about the chunks of one group.
#[derive(Clone, Debug)]
pub struct Reports {
    /// If true, the report is adjusted to match the group's current placement.
    pub fitted: bool,
    pub report: GroupReport,
}

/// The random choices from which a receipt is built.
#[derive(Clone, Debug)]
pub struct ReportedChunk {
    pub chunk: Index,
    /// Overrides the chunk's real epoch.
    pub epoch: Option<u32>,
    /// The target node of a copy order, and the node whose replica it replaces.
    pub copy: Option<(u64, Option<u64>)>,
    /// Selects the outcome: 0 to 5 mean success, and higher values mean different failures.
    pub outcome: u8,
}

/// Generates up to three repair receipts, which sometimes have a wrong epoch or an unknown node.
fn receipts() -> impl Strategy<Value = Vec<ReportedChunk>> {
    let epoch = prop_oneof![9 => Just(None), 1 => (1_u32..4).prop_map(Some)];
    let copy = prop::option::weighted(0.8, (1..=NODES + 1, prop::option::of(1..=NODES)));
    let fields = (any::<Index>(), epoch, copy, 0_u8..10);
    vec(
        fields.prop_map(|(chunk, epoch, copy, outcome)| ReportedChunk {
            chunk,
            epoch,
            copy,
            outcome,
        }),
        0..4,
    )
}

/// Generates the nodes of a placement, which is usually valid.
fn placement() -> impl Strategy<Value = Vec<NodeId>> {
    let valid_nodes =
        prop::sample::subsequence((1..=NODES).collect::<Vec<_>>(), 2..=3).prop_shuffle();
    prop_oneof![9 => valid_nodes, 1 => vec(1..=NODES + 1, 0..4)].prop_map(|nodes| ids(&nodes))
}

/// Generates reports about the chunks of groups.
///
/// Epochs and checksums have few distinct values, so the same chunk is often reported again. Each
/// report covers consecutive chunks, so that uploads can become complete.
fn reports() -> impl Strategy<Value = Vec<Reports>> {
    let holders = prop::sample::subsequence((1..=NODES).collect::<Vec<_>>(), 1..=3);
    let length = prop_oneof![8 => Just(CHUNK), 1 => Just(9_u32), 1 => Just(8), 1 => Just(0)];
    let has_other_content = prop::bool::weighted(0.1);
    // The closure below names these values, in the same order.
    let parts = (
        0_u32..3,
        1_u32..3,
        0_u32..4,
        1_u32..4,
        length,
        has_other_content,
        holders,
        prop::bool::weighted(0.8),
    );

    let group_report = parts.prop_map(
        |(group, epoch, first, count, last_length, has_other_content, holders, fitted)| {
            let slots = first..first + count;
            let length = |slot| if slot + 1 == first + count { last_length } else { CHUNK };
            let chunk_report = |slot| {
                chunk(group * 16 + slot, length(slot), u8::from(has_other_content), &holders)
            };
            Reports { fitted, report: report(group, epoch, slots.map(chunk_report).collect()) }
        },
    );
    vec(group_report, 0..3)
}

/// Generates a path: a fixed one, an existing name, or a name inside a random directory.
fn place() -> BoxedStrategy<Place> {
    let inside = (any::<Index>(), prop::sample::select(&["a", "b", "f/g"][..]));
    prop_oneof![
        5 => prop::sample::select(&PLACES[..]).prop_map(Place::Whole),
        2 => any::<(Index, bool)>().prop_map(|(name, is_relative)| Place::Existing(name, is_relative)),
        2 => inside.prop_map(|(directory, name)| Place::Inside(directory, name)),
    ]
    .boxed()
}

/// Generates the path that a move, deletion or append acts on, which usually exists.
fn source() -> BoxedStrategy<Place> {
    prop_oneof![1 => place(), 3 => any::<(Index, bool)>()
        .prop_map(|(name, is_relative)| Place::Existing(name, is_relative))]
    .boxed()
}

fn expectation() -> BoxedStrategy<Expectation> {
    prop_oneof![
        1 => Just(Expectation::Absent),
        4 => Just(Expectation::Any),
        4 => Just(Expectation::Current),
        1 => any::<Index>().prop_map(Expectation::Revision),
    ]
    .boxed()
}

/// Generates the target and mode of a commit, which sometimes starts from a `base` revision.
fn change() -> impl Strategy<Value = Change> {
    let base = prop::option::weighted(0.4, any::<Index>());
    prop_oneof![
        4 => (prop::option::weighted(0.9, place()), base.clone()).prop_map(|(place, base)| Change::New { place, base }),
        2 => source().prop_map(Change::Append),
        4 => any::<(Index, bool, Index)>().prop_map(|(file, keeps_size, base)| Change::InPlace { file, keeps_size, base }),
        2 => (any::<Index>(), base).prop_map(|(file, base)| Change::Replace { file, base }),
        3 => any::<Index>().prop_map(|base| Change::Merge { base }),
    ]
}

/// Generates steps that upload blobs or report their replicas.
fn blob_step() -> impl Strategy<Value = Step> {
    let name = 0..NAMES.len();
    let target = prop::sample::select(vec![
        UploadTarget::Create as fn(_) -> _,
        UploadTarget::Replace,
        UploadTarget::Append,
    ]);

    prop_oneof![
        4 => (0_u8..4, name.clone(), any::<(bool, bool)>(), target.clone(), placement())
            .prop_map(|(nonce, name, (empty, sized), target, nodes)| Step::Create { nonce, name, empty, sized, target, nodes }),
        2 => (0_u8..4, name.clone(), prop::bool::weighted(0.8), target)
            .prop_map(|(nonce, name, sized, target)| Step::Resume { nonce, name, sized, target }),
        6 => (0_u8..4, 0_u32..3, 0_u32..3, placement(), reports()).prop_map(|(nonce, group, raise, nodes, reports)| {
            Step::Allocate { nonce, group, raise, nodes, reports }
        }),
        6 => (0_u8..4, prop::bool::weighted(0.9), 0_u64..400_000, expectation(), reports())
            .prop_map(|(nonce, complete, size, expect, reports)| Step::Commit { nonce, complete, size, expect, reports }),
        1 => Just(Step::Reserve),
        4 => (0_u8..4, name, expectation(), placement(), reports()).prop_map(|(nonce, name, expect, nodes, reports)| {
            Step::Store { nonce, name, expect, nodes, chunk: reports.into_iter().next() }
        }),
        3 => (0_u8..4, reports()).prop_map(|(nonce, reports)| Step::Late { nonce, reports }),
        4 => (1..=NODES, receipts()).prop_map(|(reporter, receipts)| Step::Receipts { reporter, receipts }),
    ]
}

/// Generates steps that change files and their names.
fn file_step() -> impl Strategy<Value = Step> {
    let origin = prop_oneof![4 => Just(RangeSource::Upload), 1 => Just(RangeSource::Hole), 2 => (0_u64..90).prop_map(RangeSource::Base)];
    let pieces = vec((1_u64..60, prop::option::weighted(0.7, origin)), 0..4);
    let prefix = prop::sample::select(&["", "a", "a/", "a/b", "b", "e/"][..]);

    prop_oneof![
        14 => (change(), pieces, expectation())
            .prop_map(|(change, pieces, expect)| Step::Change { change, pieces, expect }),
        4 => (source(), prop::option::weighted(0.2, any::<Index>()))
            .prop_map(|(place, expected)| Step::Delete { place, expected }),
        1 => vec(source(), 0..4).prop_map(|places| Step::DeleteMany { places }),
        3 => (source(), place(), any::<bool>()).prop_map(|(from, to, replaces)| Step::Move { from, to, replaces }),
        2 => [source(), source()].prop_map(|places| Step::Exchange { places }),
        4 => (any::<Index>(), place(), any::<bool>())
            .prop_map(|(inode, place, replaces)| Step::Link { inode, place, replaces }),
        2 => any::<Index>().prop_map(|item| Step::Restore { item }),
        2 => (prefix, any::<bool>()).prop_map(|(prefix, whole_name)| Step::Purge { prefix, whole_name }),
        2 => (place(), any::<bool>()).prop_map(|(place, is_exclusive)| Step::MakeDirectory { place, is_exclusive }),
        2 => (source(), any::<bool>()).prop_map(|(place, when_empty)| Step::RemoveDirectory { place, when_empty }),
    ]
}

/// Generates histories of these lengths. Half consist mostly of blob steps, and half mostly of file
/// steps.
pub fn histories(lengths: std::ops::Range<usize>) -> impl Strategy<Value = Vec<Step>> {
    let step = |blob_weight, file_weight| {
        let seconds = prop::sample::select(&[1, 59, 60, 300, 600, 900, 12 * 3600, 24 * 3600][..]);
        prop_oneof![
            blob_weight => blob_step().boxed(),
            file_weight => file_step().boxed(),
            2 => (any::<bool>(), prop::bool::weighted(0.2))
                .prop_map(|(is_deleted, is_short)| Step::Reclaim { is_deleted, is_short }),
            3 => any::<Index>().prop_map(|step| Step::Again { step }),
            2 => seconds.prop_map(|seconds| Step::Wait { seconds }),
        ]
    };

    prop_oneof![vec(step(30, 12), lengths.clone()), vec(step(3, 30), lengths)]
}
