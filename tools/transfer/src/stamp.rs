//! Decides whether two files of the same size and mtime must be compared, and records the result.
//!
//! A transfer keeps no database. It *stamps* a copy that equals its source: it puts a fingerprint
//! of the source into the low bits of the copy's ctime (in a cluster) or atime (on this machine).
//! A change of either file voids the stamp, whatever their clocks say. Without a stamp, the files
//! are compared unless their times are those of an ordinary, untouched copy.

use crate::entry::{FileNode, LocalTimes, Origin};
use crate::local::attribute;
use dfs_client::{FileInfo, Tree};
use dfs_core::types::checksum::crc32c;
use dfs_core::types::time::FileTime;
use std::fs::File;
use std::io;

const NANOSECONDS_PER_SECOND: i64 = 1_000_000_000;
/// The number of fingerprints. As nanoseconds, that is about a second.
const FINGERPRINTS: i64 = 1 << 30;
/// A local stamp holds while the ctime stays in one interval of this length, about 4 ms.
const LOCAL_INTERVAL_NS: i64 = 1 << 22;
/// How often to set a local stamp. An attempt fails if it moves the ctime to another interval.
const LOCAL_ATTEMPTS: usize = 6;
/// How long after its creation a copy may still get its attributes and further names.
const COMPLETION_NS: i64 = 2 * NANOSECONDS_PER_SECOND;
/// The time that a slow download, of 1 MB/s, takes for a byte.
const DOWNLOAD_NS_PER_BYTE: i64 = 1000;

/// Returns true if two files of the same size and mtime may have different bytes.
pub fn may_hide_change(source: &FileNode, copy: &FileNode) -> bool {
    // Archives, images and reproducible builds give different files the same whole second.
    let has_fixed_time = source.attributes.modified.0 % NANOSECONDS_PER_SECOND == 0;
    let is_suspect = has_fixed_time || source.changed > copy.changed || !looks_untouched(copy);

    // Accept either stamp, or syncs in both directions would void each other's for ever.
    is_suspect && !has_stamp(copy, source) && !has_stamp(source, copy)
}

/// Stamps a file in a cluster. After a failure, the next run only compares the files again.
pub async fn set_stored(tree: &Tree, copy: &FileInfo, source: &FileNode) {
    drop(tree.raise_ctime(copy.inode, stored_stamp(copy, fingerprint(source))).await);
}

/// Stamps an open local file with the `fingerprint` of its source. Blocks the thread.
pub fn set_local(copy: &File, fingerprint: i64) -> io::Result<()> {
    let mut changed = attribute::changed(&copy.metadata()?);
    for _ in 0..LOCAL_ATTEMPTS {
        let stamp = local_stamp(changed, fingerprint);
        attribute::set_accessed(copy, stamp)?;

        let metadata = copy.metadata()?;
        changed = attribute::changed(&metadata);
        if local_stamp(changed, fingerprint) == metadata.accessed()?.into() {
            return Ok(());
        }
    }

    // The file system is too slow, or rounds times. Let the file look as if it had been read.
    attribute::set_accessed(copy, FileTime(changed.0.saturating_add(3 * FINGERPRINTS)))
}

/// Returns a number that identifies a file and its state, below [`FINGERPRINTS`].
pub fn fingerprint(file: &FileNode) -> i64 {
    let (volume, number) = match &file.origin {
        Origin::Local(inode, ..) => (inode.device, inode.number),
        // Unlike the inode id, the commit is the same in each snapshot that has the file.
        Origin::Stored(info) => (0, info.commit.0),
    };
    let words = [volume.to_le_bytes(), number.to_le_bytes(), file.changed.0.to_le_bytes()];
    i64::from(crc32c(words.as_flattened())) % FINGERPRINTS
}

/// Returns true if `file` was stamped as equal to `other`, and neither has changed since.
fn has_stamp(file: &FileNode, other: &FileNode) -> bool {
    match &file.origin {
        Origin::Local(.., times) => times.accessed == local_stamp(file.changed, fingerprint(other)),
        Origin::Stored(_) => file.changed.0.rem_euclid(FINGERPRINTS) == fingerprint(other),
    }
}

/// Returns true if the making of a copy explains its ctime, so that its stamp is dispensable.
fn looks_untouched(copy: &FileNode) -> bool {
    let age_ns = |created: FileTime| copy.changed.0.saturating_sub(created.0);
    match &copy.origin {
        // One commit creates a file. Extended attributes and hard links take further requests.
        Origin::Stored(info) if info.extended.0.is_empty() && info.links <= 1 => {
            age_ns(info.created) == 0
        }
        Origin::Stored(info) => age_ns(info.created) < COMPLETION_NS,
        // The last change set the mtime, so this is an original that was synced the other way.
        Origin::Local(..) if copy.changed == copy.attributes.modified => true,
        // Each download is stamped. Only a read erases the stamp and leaves a later atime.
        Origin::Local(.., LocalTimes { accessed, created }) => {
            let was_read = accessed.0.saturating_sub(copy.changed.0) > FINGERPRINTS;
            let bytes = i64::try_from(copy.size).unwrap_or(i64::MAX);
            let age_max_ns =
                bytes.saturating_mul(DOWNLOAD_NS_PER_BYTE).saturating_add(COMPLETION_NS);
            was_read && created.is_none_or(|created| age_ns(created) < age_max_ns)
        }
    }
}

/// Returns the next ctime that ends in `fingerprint`, and at which `copy` looks touched.
///
/// It does not depend on a clock. If the file has changed meanwhile, it gets another ctime.
fn stored_stamp(copy: &FileInfo, fingerprint: i64) -> FileTime {
    let earliest =
        copy.changed.0.saturating_add(1).max(copy.created.0.saturating_add(COMPLETION_NS));
    let distance = fingerprint.wrapping_sub(earliest).rem_euclid(FINGERPRINTS);
    FileTime(earliest.saturating_add(distance))
}

/// Returns the atime that stamps a local file with this ctime.
///
/// It is nearly always later than the ctime, so that `relatime` keeps it for a day.
fn local_stamp(changed: FileTime, fingerprint: i64) -> FileTime {
    let interval_start = changed.0.saturating_sub(changed.0.rem_euclid(LOCAL_INTERVAL_NS));
    FileTime(interval_start.saturating_add(fingerprint))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::Node;
    use crate::sample::file_info;
    use crate::scan;
    use dfs_client::local_file::Links;

    const SECOND: i64 = NANOSECONDS_PER_SECOND;
    const ORDINARY: i64 = SECOND + 1;
    const FIXED: i64 = SECOND;

    /// Returns a file of a cluster with this mtime, which one commit created at `second`.
    fn stored(modified: i64, second: i64) -> FileInfo {
        let created = FileTime(second * SECOND);
        let attributes = FileTime(modified).into();
        FileInfo { attributes, created, changed: created, ..file_info("a", 5) }
    }

    fn changed(file: &FileInfo) -> FileInfo {
        FileInfo { changed: file.changed.next_change(FileTime(0)), ..file.clone() }
    }

    fn stamped(copy: &FileInfo, source: &FileInfo) -> FileInfo {
        let changed = stored_stamp(copy, fingerprint(&source.clone().into()));
        FileInfo { changed, ..copy.clone() }
    }

    fn is_compared(source: &FileInfo, copy: &FileInfo) -> bool {
        may_hide_change(&source.clone().into(), &copy.clone().into())
    }

    #[test]
    fn an_ordinary_copy_is_compared_only_after_a_change_of_either_file() {
        let source = stored(ORDINARY, 10);
        let copy = stored(ORDINARY, 20);

        assert!(!is_compared(&source, &copy));
        assert!(is_compared(&source, &changed(&copy)));
        assert!(is_compared(&stored(ORDINARY, 30), &copy));
    }

    #[test]
    fn a_fixed_time_is_trusted_only_with_the_stamp_of_this_source() {
        let source = stored(FIXED, 10);
        let copy = stored(FIXED, 20);
        assert!(is_compared(&source, &copy));

        let copy = stamped(&copy, &source);
        assert!(!is_compared(&source, &copy) && !is_compared(&copy, &source));
        assert!(is_compared(&stored(FIXED, 5), &copy));
        assert!(is_compared(&source, &changed(&copy)));
    }

    #[test]
    fn a_stamp_shows_a_change_of_a_source_whose_clock_is_behind() {
        let source = stored(ORDINARY, 10);
        let copy = stamped(&FileInfo { links: 2, ..stored(ORDINARY, 20) }, &source);

        assert!(!is_compared(&source, &copy));
        assert!(is_compared(&changed(&source), &copy));
    }

    #[test]
    fn a_local_copy_that_was_read_is_judged_by_its_birth_time() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let metadata = file.as_file().metadata().unwrap();
        let Ok(Node::File(mut copy)) = scan::node(file.path(), &metadata, Links::Refused) else {
            panic!("the file can be read");
        };
        copy.changed = FileTime(100 * SECOND);

        let source = FileNode::from(stored(ORDINARY, 10));
        let stamp = local_stamp(copy.changed, fingerprint(&source));
        let mut is_compared = |created: i64, accessed: FileTime| {
            let Origin::Local(.., times) = &mut copy.origin else { panic!("it is local") };
            *times = LocalTimes { accessed, created: Some(FileTime(created * SECOND)) };
            may_hide_change(&source, &copy)
        };
        assert!(!is_compared(50, stamp));
        assert!(!is_compared(99, FileTime(200 * SECOND)));
        assert!(is_compared(50, FileTime(200 * SECOND)));
        assert!(is_compared(99, FileTime(99 * SECOND)));
    }
}
