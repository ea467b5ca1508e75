//! Decides which names a mirror round compares, and which bytes it sends.

pub mod fencing;
pub mod preparation;
pub mod runners;
pub mod writers;

use crate::types::name::NameBytes;
use crate::types::range::FileSpan;
use crate::wire::metadata::{Difference, DifferenceKind, EditedRange, Extent};
use std::collections::{BTreeMap, BTreeSet};

/// The names that may differ between two snapshots, including their ancestors.
///
/// Maps each directory's path in the later snapshot to the affected names in it.
#[derive(Debug, Default)]
pub struct ChangedNames(BTreeMap<NameBytes, BTreeSet<NameBytes>>);

impl ChangedNames {
    /// Collects the names of all differences.
    #[must_use]
    pub fn new(differences: &[Difference]) -> ChangedNames {
        // Map the old paths of renamed directories, which end with a slash, to their new ones.
        let mut moved_directories = BTreeMap::new();
        for Difference { name, kind, .. } in differences {
            if let DifferenceKind::Renamed(from) = kind
                && from.ends_with(b"/")
            {
                moved_directories.insert(&from[..], &name[..]);
            }
        }

        // A removed name has its path from the earlier snapshot, and its directory may have moved
        // since.
        let mut names = ChangedNames::default();
        for Difference { name, kind, .. } in differences {
            match kind {
                DifferenceKind::Added | DifferenceKind::Modified => names.insert(name),
                DifferenceKind::Removed => {
                    names.insert(&path_after_moves(name, &moved_directories))
                }
                DifferenceKind::Renamed(from) => {
                    names.insert(name);
                    names.insert(&path_after_moves(from, &moved_directories));
                }
            }
        }

        names
    }

    /// Records each component of `path` under its parent directory.
    fn insert(&mut self, path: &[u8]) {
        let mut end = 0;
        for component in path.split(|byte| *byte == b'/').filter(|component| !component.is_empty())
        {
            self.0.entry(path[..end].into()).or_default().insert(component.into());
            end += component.len() + 1;
        }
    }

    /// Returns the changed names in a directory, whose path is empty or ends with a slash.
    pub fn within(&self, directory: &NameBytes) -> impl Iterator<Item = &NameBytes> {
        self.0.get(directory).into_iter().flatten()
    }
}

/// Translates a path in the earlier snapshot to the later snapshot.
///
/// `moved_directories` maps old directory paths to new ones. The deepest moved ancestor decides.
fn path_after_moves(path: &[u8], moved_directories: &BTreeMap<&[u8], &[u8]>) -> NameBytes {
    let name = path.trim_suffix(b"/");

    for slash in (0..name.len()).rev().filter(|index| name[*index] == b'/') {
        let (directory, rest) = name.split_at(slash + 1);
        if let Some(&new_directory) = moved_directories.get(directory) {
            return NameBytes::concat(&[new_directory, rest]);
        }
    }

    name.into()
}

/// Returns the ranges of `span` in which two revisions of a file differ.
///
/// A range differs if it maps to a different blob, or to a different part of the same blob. Both
/// lists must be in file order and contain all extents in the span.
#[must_use]
pub fn changed_ranges(earlier: &[Extent], later: &[Extent], span: FileSpan) -> Vec<EditedRange> {
    // Maps a file offset to a blob and an offset in that blob, or to `None` in a hole.
    let origin = |extents: &[Extent], offset: u64| {
        let index = extents.partition_point(|extent| extent.offset + extent.length <= offset);
        let extent = extents.get(index).filter(|extent| extent.offset <= offset)?;
        Some((extent.blob, extent.from + (offset - extent.offset)))
    };

    // Cut the span at every extent boundary. It is then enough to compare the first byte of each
    // part.
    let ends = earlier
        .iter()
        .chain(later)
        .flat_map(|extent| [extent.offset, extent.offset + extent.length]);
    let ends: BTreeSet<_> =
        ends.chain([span.end()]).filter(|end| span.offset < *end && *end <= span.end()).collect();

    let mut ranges = Vec::<EditedRange>::new();
    let mut start = span.offset;
    for end in ends {
        let before = origin(earlier, start);
        let after = origin(later, start);
        if before != after {
            let part = FileSpan::from(start..end);
            let range =
                if after.is_some() { EditedRange::uploaded(part) } else { EditedRange::hole(part) };
            // Extend the previous range if it is adjacent and of the same kind.
            match ranges.last_mut() {
                Some(last) if last.span.end() == start && last.source == range.source => {
                    last.span.length += part.length
                }
                _ => ranges.push(range),
            }
        }
        start = end;
    }

    ranges
}

/// Truncates `ranges` so that they upload at most `bytes_max` bytes.
///
/// Returns the file offset of the cut, or `None` if all ranges fit.
pub fn cut_ranges(ranges: &mut Vec<EditedRange>, bytes_max: u64) -> Option<u64> {
    let mut budget = bytes_max;

    for index in 0..ranges.len() {
        if !ranges[index].is_uploaded() {
            continue;
        }

        let FileSpan { offset, length } = ranges[index].span;
        if length > budget {
            // Shorten this range, or drop it too if no budget is left.
            ranges[index].span.length = budget;
            ranges.truncate(index + usize::from(budget > 0));
            return Some(offset + budget);
        }
        budget -= length;
    }

    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::id::{BlobNumber, InodeId};
    use crate::types::unit::ChunkSize;
    use proptest::prelude::*;

    /// A removed name is reported under its directory's new path if that directory was renamed.
    #[test]
    fn a_removed_name_is_looked_for_where_its_directory_is_now() {
        let difference =
            |name: &str, kind| Difference { name: name.into(), kind, inode: InodeId(2) };
        let renamed = |from: &str, to| difference(to, DifferenceKind::Renamed(from.into()));

        // `a` and `b` swap names, and `a/in` moves to `c/out`. Removals have their old paths.
        let names = ChangedNames::new(&[
            renamed("a/", "b/"),
            renamed("b/", "a/"),
            renamed("a/in/", "c/out/"),
            difference("a/in/deep/gone", DifferenceKind::Removed),
            difference("b/gone/", DifferenceKind::Removed),
            difference("", DifferenceKind::Modified),
        ]);

        // Lists the changed names in a directory of the later snapshot.
        let within = |path: &str| {
            Vec::from_iter(names.within(&path.into()).map(ToString::to_string)).join(" ")
        };
        assert_eq!(
            ["", "a/", "b/", "c/", "c/out/deep/"].map(within),
            ["a b c", "gone", "in", "out", "gone"]
        );
    }

    /// A model of a file: each byte's blob and the shift of its offset, or `None` in a hole.
    type Bytes = Vec<Option<(u64, u64)>>;

    /// Converts each run of equal model bytes to an extent.
    fn extents(bytes: &Bytes) -> Vec<Extent> {
        let mut extents = Vec::new();
        let mut offset = 0;

        for run in bytes.chunk_by(|one, next| one == next) {
            let length = run.len() as u64;
            let chunk_size = ChunkSize::default();
            extents.extend(run[0].map(|(blob, shift)| Extent {
                offset,
                blob: BlobNumber(blob),
                blob_size: 99,
                chunk_size,
                from: offset + shift,
                length,
            }));
            offset += length;
        }

        extents
    }

    /// Generates a model file of up to eight short runs. Each is a hole, or one of two blobs at one
    /// of two shifts.
    fn bytes() -> impl Strategy<Value = Bytes> {
        let runs =
            prop::collection::vec((prop::option::of((0..2_u64, 0..2_u64)), 1..5_usize), 0..9);
        runs.prop_map(|runs| runs.into_iter().flat_map(|(byte, count)| vec![byte; count]).collect())
    }

    proptest! {
        /// Batches of at most `bytes_max` uploaded bytes together cover exactly the changed bytes.
        #[test]
        fn the_pieces_have_exactly_the_changed_bytes(earlier in bytes(), later in bytes(), bytes_max in 1..9_u64) {
            let size = later.len() as u64;
            let mut next = Some(0);
            // Each byte that is sent: its offset, and whether it is data rather than a hole.
            let mut sent = Vec::new();

            while let Some(offset) = next {
                let mut ranges = changed_ranges(&extents(&earlier), &extents(&later), (offset..size).into());
                next = cut_ranges(&mut ranges, bytes_max);
                prop_assert!(crate::transfer::merge::uploaded_bytes(&ranges) <= bytes_max && next.is_none_or(|next| next > offset));
                for range in ranges {
                    sent.extend((range.span.offset..range.span.end()).map(|at| (at as usize, range.is_uploaded())));
                }
            }

            let changed = (0..later.len()).filter(|at| later[*at] != earlier.get(*at).copied().flatten());
            prop_assert_eq!(sent, Vec::from_iter(changed.map(|at| (at, later[at].is_some()))));
        }
    }
}
