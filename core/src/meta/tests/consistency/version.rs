//! Checks the current and overwritten (displaced) extents of file versions, and their sums.

use super::*;
use crate::limit::RANGE_BYTES;

impl Tables {
    /// Checks that the extent rows and blob references match the current and old versions.
    pub(super) fn check_versions(&self) {
        // List each version as (inode, version, minimum replicas, trash key).
        let current_versions = self.inodes.iter().filter_map(|(id, record)| match &record.body {
            InodeBody::File(version, redundancy) => {
                let trash =
                    if let InodePlace::Trash(key) = record.place { Some(key) } else { None };
                Some((*id, version, redundancy.copies(), trash))
            }
            InodeBody::Directory(_) => None,
        });
        let old_versions =
            self.old_versions.iter().map(|((id, _), old)| (*id, &old.version, 1, Some(old.trash)));

        let mut uses = Vec::new();
        let mut version_numbers = BTreeSet::new();
        let mut versions_with_extents = BTreeSet::new();
        for (inode, version, copies, trash) in current_versions.chain(old_versions) {
            assert!(version_numbers.insert(version.created) && version.created <= version.commit);
            assert!(version.commit < self.counters.next_commit);

            let blobs = if let VersionLayout::Whole(blob) = version.layout {
                assert_eq!(self.blobs[&blob].length(), Some(version.size));
                vec![blob]
            } else {
                versions_with_extents.insert(version.created);
                // An expired version may already have lost some of its extents.
                if trash.is_none_or(|key| key.retention != Retention::Expired) {
                    self.check_extents(version);
                }
                of_version(&self.shares, version).map(|(blob, _)| blob).collect()
            };

            assert!(
                blobs.iter().all(|blob| self.blobs[blob].copies() >= copies),
                "the copies of inode {inode}"
            );
            uses.extend(blobs.into_iter().map(|blob| (blob, version.id(inode))));
        }

        // An extent map has the rows of a version that no file has.
        let open_maps = self.uploads.values().filter_map(|upload| Some(upload.map.0?.version));
        for version in open_maps.chain(self.dropped_maps.iter().copied()) {
            assert!(version_numbers.insert(version));
            versions_with_extents.insert(version);
        }

        // No row may outlive its version.
        let mut owners = self
            .extents
            .keys()
            .map(|key| key.0)
            .chain(self.ranges.keys().map(|key| key.0))
            .chain(self.shares.keys().map(|key| key.0))
            .chain(self.displaced.keys().map(|key| key.0));
        assert!(owners.all(|created| versions_with_extents.contains(&created)));

        self.check_displaced();
        self.check_uses(uses);
    }

    /// Checks that the recorded blob references equal `uses`, and that each stored blob is
    /// referenced.
    fn check_uses(&self, mut uses: Vec<(BlobNumber, VersionId)>) {
        uses.sort();

        // A blob's record holds its first reference, and the table of uses holds the others.
        let mut recorded_uses = self.uses.clone();
        for (number, blob) in &self.blobs {
            let BlobState::Stored { first_user, .. } = blob.state else { continue };
            recorded_uses.extend(first_user.map(|user| (*number, user)));
            let is_used = uses.binary_search_by_key(number, |(used_blob, _)| *used_blob).is_ok();
            assert!(is_used || self.past_blobs.contains(number), "blob {number} should be freed");
        }

        recorded_uses.sort();
        assert_eq!(recorded_uses, uses);
    }

    /// Checks that a version's extents are in order and within the file, and recomputes their sums.
    fn check_extents(&self, version: &VersionRecord) {
        let mut totals = ExtentTotals::default();
        let mut end = 0;
        // `ranges` counts the extents in each fixed-size file range, and `shares` the bytes used
        // from each blob.
        let mut ranges = BTreeMap::<u64, u64>::new();
        let mut shares = BTreeMap::<BlobNumber, BlobShare>::new();

        // An extent's key is its end offset in the file.
        for (key, extent) in of_version(&self.extents, version) {
            assert!(extent.span.offset >= end && extent.span.end() == key && key <= version.size);
            assert!((version.created..self.counters.next_commit).contains(&extent.commit));
            assert!(Some(extent.from + extent.span.length) <= self.blobs[&extent.blob].length());
            end = key;

            totals.count += 1;
            totals.data_bytes += extent.span.length;
            *ranges.entry((key - 1) / RANGE_BYTES).or_default() += 1;
            shares.entry(extent.blob).or_default().current += extent.span.length;
        }

        // Compute the stored bytes first: blobs that only overwritten (displaced) extents use do
        // not count.
        totals.stored_bytes = shares.keys().map(|blob| self.blobs[blob].length().unwrap()).sum();
        for (_, extent) in self.displaced.iter().filter(|(key, _)| key.0 == version.created) {
            shares.entry(extent.blob).or_default().displaced += extent.span.length;
        }
        if version.totals().unused_bytes.is_some() {
            *totals.unused_bytes = Some(totals.stored_bytes.saturating_sub(totals.data_bytes));
        }

        assert_eq!(version.layout, VersionLayout::Extents(totals));
        assert_eq!(ranges, of_version(&self.ranges, version).collect());
        assert_eq!(shares, of_version(&self.shares, version).collect());
    }

    /// Checks that each overwritten (displaced) extent belongs to an edit, whose expiry will remove
    /// it.
    fn check_displaced(&self) {
        let changes: BTreeMap<_, _> =
            self.changes.iter().map(|(id, change)| (id.commit.0, change)).collect();
        for (&(version, range, commit, offset), extent) in &self.displaced {
            assert_eq!((range, offset), (extent.displaced_in(), extent.span.offset));
            assert!(
                changes[&commit].version == version && changes[&commit].ranges.contains(&range)
            );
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
