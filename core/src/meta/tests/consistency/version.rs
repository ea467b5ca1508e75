//! Checks the rows of versions: extents, displaced extents, and what is derived from them.

use super::*;
use crate::limit::RANGE_BYTES;

impl Tables {
    /// The extents and the uses are exactly those of the versions.
    pub(super) fn check_versions(&self) {
        let current = self.inodes.iter().filter_map(|(id, record)| match &record.body {
            InodeBody::File(version, redundancy) => {
                let trash = if let InodePlace::Trash(key) = record.place { Some(key) } else { None };
                Some((*id, version, redundancy.copies(), trash))
            }
            InodeBody::Directory(_) => None,
        });
        let old = self.old_versions.iter().map(|((id, _), old)| (*id, &old.version, 1, Some(old.trash)));
        let (mut uses, mut numbers, mut with_rows) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
        for (inode, version, copies, trash) in current.chain(old) {
            assert!(numbers.insert(version.created) && version.created <= version.commit);
            assert!(version.commit < self.counters.next_commit);
            let blobs = if let VersionLayout::Whole(blob) = version.layout {
                assert_eq!(self.blobs[&blob].length(), Some(version.size));
                vec![blob]
            } else {
                with_rows.insert(version.created);
                if trash.is_none_or(|key| key.retention != Retention::Expired) {
                    self.check_extents(version);
                }
                of_version(&self.shares, version).map(|(blob, _)| blob).collect()
            };
            assert!(blobs.iter().all(|blob| self.blobs[blob].copies() >= copies), "the copies of inode {inode}");
            uses.extend(blobs.into_iter().map(|blob| (blob, version.id(inode))));
        }
        let owners = self.extents.keys().chain(self.ranges.keys()).map(|key| key.0);
        let mut owners =
            owners.chain(self.shares.keys().map(|key| key.0)).chain(self.displaced.keys().map(|key| key.0));
        assert!(owners.all(|created| with_rows.contains(&created)));
        self.check_displaced();
        uses.sort();
        let mut recorded = self.uses.clone();
        for (number, blob) in &self.blobs {
            let BlobState::Stored { first_user, .. } = blob.state else { continue };
            recorded.extend(first_user.map(|user| (*number, user)));
            let is_used = uses.binary_search_by_key(number, |(used, _)| *used).is_ok();
            assert!(is_used || self.past_blobs.contains(number), "blob {number} should be freed");
        }
        recorded.sort();
        assert_eq!(recorded, uses);
    }

    /// The extents of a version are in order and within the file, and all sums agree with them.
    fn check_extents(&self, version: &VersionRecord) {
        let (mut totals, mut end) = (ExtentTotals::default(), 0);
        let (mut ranges, mut shares) = (BTreeMap::<u64, u64>::new(), BTreeMap::<BlobNumber, BlobShare>::new());
        for (key, extent) in of_version(&self.extents, version) {
            assert!(extent.span.offset >= end && extent.span.end() == key && key <= version.size);
            assert!((version.created..self.counters.next_commit).contains(&extent.commit));
            assert!(Some(extent.from + extent.span.length) <= self.blobs[&extent.blob].length());
            (totals.count, totals.data_bytes, end) = (totals.count + 1, totals.data_bytes + extent.span.length, key);
            *ranges.entry((key - 1) / RANGE_BYTES).or_default() += 1;
            shares.entry(extent.blob).or_default().current += extent.span.length;
        }
        totals.stored_bytes = shares.keys().map(|blob| self.blobs[blob].length().unwrap()).sum();
        for (_, extent) in self.displaced.iter().filter(|(key, _)| key.0 == version.created) {
            shares.entry(extent.blob).or_default().displaced += extent.span.length;
        }
        *totals.unused_bytes =
            version.totals().unused_bytes.map(|_| totals.stored_bytes.saturating_sub(totals.data_bytes));
        assert_eq!(version.layout, VersionLayout::Extents(totals));
        assert_eq!(ranges, of_version(&self.ranges, version).collect());
        assert_eq!(shares, of_version(&self.shares, version).collect());
    }

    /// Each displaced extent has a change that will remove it.
    fn check_displaced(&self) {
        let changes: BTreeMap<_, _> = self.changes.iter().map(|(id, change)| (id.commit.0, change)).collect();
        for (&(version, range, commit, offset), extent) in &self.displaced {
            assert_eq!((range, offset), (extent.displaced_in(), extent.span.offset));
            assert!(changes[&commit].version == version && changes[&commit].ranges.contains(&range));
            assert!(extent.commit <= commit);
        }
    }
}

/// Returns the rows of a table that belong to a version.
fn of_version<K: Copy, V: Copy>(
    table: &BTreeMap<(CommitNumber, K), V>,
    version: &VersionRecord,
) -> impl Iterator<Item = (K, V)> {
    table.iter().filter(|(key, _)| key.0 == version.created).map(|(key, value)| (key.1, *value))
}
