//! Compares a client's cached extents with those of the state machine.

use super::edit::with_100_byte_file_a;
use super::*;
use dfs_core::limit::RANGE_BYTES;
use dfs_core::transfer::extent_cache::ExtentCache;
use dfs_core::transfer::merge::uploaded_bytes;
use dfs_core::types::id::History;
use dfs_core::types::range::FileSpan;
use proptest::prelude::*;
use proptest::sample::Index;
use std::ops::Range;

/// No test file grows beyond this size, except by appends.
const SIZE: u64 = 120;

/// One file, and a client that caches its extents.
struct Editor {
    machine: Machine,
    cache: ExtentCache,
    /// The file after each commit or merge.
    states: Vec<FileInfo>,
    /// For each byte that a merge uploaded, where it was first written. `None` is a zero.
    merged_bytes: BTreeMap<(BlobNumber, u64), Option<(BlobNumber, u64)>>,
}

/// Whether the client learns what a commit did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Author {
    This,
    /// Another client, or an attempt whose reply was lost.
    Other,
}

/// A reply that has not reached the cache yet.
enum Reply {
    Listing(Box<FileInfo>, u64, ExtentList),
    Commit(Box<CheckedCommit>, Option<Extent>, Box<Committed>),
}

impl Editor {
    fn new(entries_max: usize) -> Editor {
        let (machine, file) = with_100_byte_file_a();
        let cache = ExtentCache::new(entries_max);
        Editor { machine, cache, states: vec![file], merged_bytes: BTreeMap::new() }
    }

    fn file(&self) -> FileInfo {
        self.states.last().unwrap().clone()
    }

    /// Executes a commit, unless it is refused.
    fn commit(&mut self, commit: CheckedCommit) -> Option<Reply> {
        let blob = counters(&self.machine.state).unwrap().next_blob;
        let length = uploaded_bytes(&commit.ranges);
        let commit = self.machine.stage(commit);
        let chunk_size = BLOBS.get(&self.machine.state, blob).unwrap().map(|blob| blob.chunk_size);

        if commit.mode == CommitMode::Merge {
            let base = self.machine.all_extents(commit.base?).ok()?;
            let offsets = commit.ranges.iter().flat_map(|range| range.span.range());
            for (from, offset) in (0..).zip(offsets) {
                self.merged_bytes.insert((blob, from), self.content(&base, offset));
            }
        }

        let committed = self.machine.once(commit.clone()).ok()?;
        self.states.push(committed.file.clone());
        let upload = chunk_size.map(|chunk_size| Extent {
            offset: 0,
            blob,
            blob_size: length,
            chunk_size,
            from: 0,
            length,
        });
        Some(Reply::Commit(Box::new(commit), upload, Box::new(committed)))
    }

    fn list(&self, file: &FileInfo, range: Range<u64>) -> Option<Reply> {
        let request = ListExtents { revision: file.revision(), span: range.clone().into() };
        let page = query(list_extents(&self.machine.state, &request)).ok()?;
        Some(Reply::Listing(Box::new(file.clone()), range.start, page))
    }

    fn receive(&mut self, reply: Reply) {
        match reply {
            Reply::Listing(file, start, page) => self.cache.add_listing(None, &file, start, &page),
            Reply::Commit(commit, blob, result) => {
                self.cache.add_commit(None, &commit, blob, &result)
            }
        }
    }

    fn edit(&mut self, commit: CheckedCommit) {
        let reply = self.commit(commit).unwrap();
        self.receive(reply);
    }

    fn list_all(&mut self) {
        let reply = self.list(&self.file(), 0..u64::MAX).unwrap();
        self.receive(reply);
    }

    /// Returns the end of the cached page at `offset`.
    fn cached_until(&mut self, file: &FileInfo, offset: u64) -> Option<u64> {
        self.cache.page(None, file, (offset..u64::MAX).into()).map(|page| page.end)
    }

    /// Identifies the value of a byte by the place where it was first written.
    fn content(&self, extents: &[Extent], offset: u64) -> Option<(BlobNumber, u64)> {
        let extent = extents.iter().find(|extent| extent.span().range().contains(&offset))?;
        let place = (extent.blob, extent.from + (offset - extent.offset));
        self.merged_bytes.get(&place).copied().unwrap_or(Some(place))
    }

    /// Checks that all cached bytes of all revisions are right, and can be located.
    fn check(&mut self) {
        for file in self.states.clone() {
            let Ok(extents) = self.machine.all_extents(file.revision()) else { continue };
            let end = file.size + 10;

            let mut offset = 0;
            while offset < end {
                let Some(page) = self.cache.page(None, &file, (offset..end).into()) else {
                    offset += 1;
                    continue;
                };
                for byte in offset..page.end {
                    assert_eq!(self.content(&page.extents, byte), self.content(&extents, byte));
                }
                for extent in &page.extents {
                    let blob = BLOBS.referred(&self.machine.state, extent.blob).unwrap();
                    assert_eq!(blob.length(), Some(extent.blob_size));
                    self.machine.locate_in(file.inode, extent.blob).unwrap();
                }
                offset = page.end;
            }
        }
    }

    /// Checks that the cache has exactly the cluster's current extents.
    fn assert_complete(&mut self) {
        let file = self.file();
        let expected = self.machine.all_extents(file.revision()).unwrap();
        let page = self.cache.page(None, &file, (0..u64::MAX).into());
        assert_eq!(page, Some(ExtentList { extents: expected, end: u64::MAX }));
    }
}

/// Returns an edit of two ranges, with a gap between them.
fn write_twice(file: &FileInfo, first: Range<u64>) -> CheckedCommit {
    let second = first.end + 3..first.end + 8;
    let ranges = [first, second.clone()].map(|range| EditedRange::uploaded(range.into()));
    Commit { ranges: ranges.to_vec(), ..write(file, second) }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// Each step is a listing or a commit, of which some are foreign and some replies are late.
    #[test]
    fn cached_extents_always_have_the_bytes_of_their_revision(
        entries_max in prop_oneof![Just(60), Just(10_000)],
        steps in prop::collection::vec(
            (0..12, 0..SIZE, 1..40_u64, any::<Index>(), 0..8, 0..4),
            1..25,
        ),
    ) {
        let mut editor = Editor::new(entries_max);
        let mut late_replies = Vec::new();

        for (kind, start, length, earlier, author, delay) in steps {
            let file = editor.file();
            let earlier = earlier.get(&editor.states).clone();
            let range = start..start + length;
            let part_of = |file: &FileInfo| start.min(file.size)..range.end.min(file.size);
            let author = if author == 0 { Author::Other } else { Author::This };

            let reply = match kind {
                0 => editor.list(&file, 0..u64::MAX),
                1 => editor.list(&file, range),
                2 => editor.list(&earlier, range),
                3 => editor.commit(write(&file, range)),
                4 => editor.commit(write_twice(&file, range)),
                5 => editor.commit(punch(&file, part_of(&file))),
                6 => editor.commit(Commit { size: start, ..write(&file, 0..0) }),
                7 => editor.commit(append("a", length)),
                8 => editor.commit(copy_range(&earlier, length, &file, range)),
                9 => editor.commit(merge_of(&file, part_of(&file))),
                10 => editor.commit(merge_of(&earlier, part_of(&earlier))),
                _ => {
                    let base = (length % 2 == 0).then_some(earlier.revision());
                    editor.commit(Commit { base, mode: CommitMode::Replace, ..write(&file, range) })
                }
            };

            late_replies.extend(reply.filter(|_| author == Author::This));
            // Deliver the newest reply first.
            while delay > 0 && let Some(reply) = late_replies.pop() {
                editor.receive(reply);
            }
            editor.check();
        }
    }
}

#[test]
fn own_edits_and_merges_need_no_further_listing() {
    let mut editor = Editor::new(1000);
    editor.edit(write(&editor.file(), 10..20));
    editor.list_all();

    let commits: [fn(&FileInfo) -> CheckedCommit; 7] = [
        |file| write_twice(file, 15..30),
        |file| punch(file, 40..50),
        |_| append("a", 7),
        |file| Commit { size: 60, ..write(file, 0..0) },
        |file| write(file, 90..95),
        |file| merge_of(file, 5..38),
        |file| write(file, 0..8),
    ];
    for commit in commits {
        editor.edit(commit(&editor.file()));
        editor.assert_complete();
    }
}

#[test]
fn written_ranges_are_known_without_any_listing_and_copied_ones_are_not() {
    let mut editor = Editor::new(1000);
    editor.edit(write(&editor.file(), 10..30));
    assert_eq!([0, 10].map(|offset| editor.cached_until(&editor.file(), offset)), [None, Some(30)]);

    let file = editor.file();
    editor.edit(copy_range(&file, 50, &file, 20..25));
    let ends = [10, 20, 25].map(|offset| editor.cached_until(&editor.file(), offset));
    assert_eq!(ends, [Some(20), None, Some(30)]);
}

#[test]
fn a_foreign_commit_or_merge_or_a_recovery_ends_a_map() {
    let commits: [fn(&FileInfo) -> CheckedCommit; 2] =
        [|file| write(file, 50..60), |file| merge_of(file, 0..30)];

    for foreign_commit in commits {
        let mut editor = Editor::new(1000);
        editor.edit(write(&editor.file(), 10..20));
        editor.list_all();
        assert_eq!(editor.cache.page(Some(History(7)), &editor.states[1], (0..1).into()), None);

        editor.commit(foreign_commit(&editor.file())).unwrap();
        assert_eq!(editor.cached_until(&editor.file(), 0), None);
        editor.edit(write(&editor.file(), 90..95));
        assert_eq!(editor.cached_until(&editor.file(), 0), None);
    }
}

#[test]
fn a_listing_that_crosses_own_commits_still_fills_the_map() {
    let mut editor = Editor::new(1000);
    editor.edit(write(&editor.file(), 10..20));
    let earlier = editor.file();
    let listing = editor.list(&earlier, 0..u64::MAX).unwrap();

    editor.edit(write(&earlier, 40..50));
    editor.receive(listing);
    editor.assert_complete();
    assert_eq!([0, 40].map(|offset| editor.cached_until(&earlier, offset)), [Some(40), None]);
}

/// A file in which each extent has `EXTENT_BYTES`, and whose listings need no state machine.
struct EvenFile(FileInfo);

const EXTENT_BYTES: u64 = RANGE_BYTES / 128;

impl EvenFile {
    fn new(template: &FileInfo, inode: u64, extents: u32) -> EvenFile {
        let size = u64::from(extents) * EXTENT_BYTES;
        EvenFile(FileInfo { inode: InodeId(inode), blob: None, extents, size, ..template.clone() })
    }

    /// Reads from the extent with this number. Returns the number of extents that were listed.
    fn read(&self, cache: &mut ExtentCache, number: u64) -> u64 {
        let span = FileSpan { offset: number * EXTENT_BYTES, length: 1 };
        if cache.page(None, &self.0, span).is_some() {
            return 0;
        }

        let listed = cache.plan_listing(None, &self.0, span);
        let numbers = listed.offset / EXTENT_BYTES..listed.end().min(self.0.size) / EXTENT_BYTES;
        let extents = numbers.clone().map(|number| Extent {
            offset: number * EXTENT_BYTES,
            blob: BlobNumber(number),
            blob_size: EXTENT_BYTES,
            chunk_size: ChunkSize::default(),
            from: 0,
            length: EXTENT_BYTES,
        });
        let page = ExtentList { extents: extents.collect(), end: listed.end() };
        cache.add_listing(None, &self.0, listed.offset, &page);

        assert_eq!(cache.page(None, &self.0, span).unwrap().extents[0].blob, BlobNumber(number));
        numbers.end - numbers.start
    }
}

#[test]
fn scattered_reads_list_a_file_that_fits_once_and_in_few_pages() {
    let file = EvenFile::new(&with_100_byte_file_a().1, 9, 25_000);
    let mut cache = ExtentCache::new(dfs_core::limit::CACHED_EXTENTS_MAX);

    let listings = (0..5000).map(|read| file.read(&mut cache, read * 1237 % 25_000));
    let counts: Vec<u64> = listings.filter(|count| *count > 0).collect();
    assert!(counts.len() <= 52 && counts.iter().sum::<u64>() <= 25_200, "{counts:?}");
}

#[test]
fn a_huge_image_and_many_files_evict_only_the_ranges_that_are_not_in_use() {
    let template = with_100_byte_file_a().1;
    let image = EvenFile::new(&template, 9, 4_000_000);
    let mut cache = ExtentCache::new(4000);
    image.read(&mut cache, 77);

    // The cache itself asserts its limit.
    for read in 1..1000 {
        assert!(image.read(&mut cache, read * 123_457 % 4_000_000) <= 64);
        EvenFile::new(&template, 10 + read, 3).read(&mut cache, 0);
        assert_eq!(image.read(&mut cache, 77), 0);
    }
    assert!(image.read(&mut cache, 123_457) > 0);
    assert!(EvenFile::new(&template, 11, 3).read(&mut cache, 0) > 0);
}
