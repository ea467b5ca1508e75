//! Recomputes all usage sums from the entries, the inodes, the trash and the uploads.

use super::*;

/// The usage tables, which can all be derived from other tables.
#[derive(Debug, Default, PartialEq)]
pub struct Sums {
    pub trees: BTreeMap<InodeId, TreeUsage>,
    pub subdirectories: BTreeSet<(InodeId, InodeId)>,
    pub charges: BTreeMap<InodeId, Charges>,
    pub trash_below: BTreeMap<(InodeId, u64), TrashKey>,
    pub excess_trash: BTreeSet<InodeId>,
    pub unreported: BTreeMap<String, u64>,
}

impl Sums {
    /// Adds one file of `bytes` to the usage of each directory in `marked`.
    ///
    /// Those are the file's ancestors with a quota, grants or the like. `part` selects the counter.
    fn charge(
        &mut self,
        marked: &MarkedDirectories,
        bytes: u64,
        part: fn(&mut Charges) -> &mut Amount,
    ) {
        for directory in &marked.0 {
            *part(self.charges.entry(*directory).or_default()) += Amount::file(bytes);
        }
    }
}

impl Tables {
    /// Checks the stored usage against recomputed sums, and the quotas against the `has_quota`
    /// flags.
    pub(super) fn check_usage(&self) {
        let mut sums = Sums::default();
        self.add_entries(&mut sums);
        self.add_trash(&mut sums);
        self.add_uploads(&mut sums);
        assert_eq!(self.sums, sums);
        // `first_trash` is a lower bound on the numbers of a directory's trash items.
        assert!(
            sums.trash_below
                .keys()
                .all(|(directory, number)| self.first_trash[directory] <= *number)
        );

        let directories =
            || self.inodes.iter().filter_map(|(id, record)| Some((id, record.directory()?)));
        assert!(
            directories()
                .filter(|(_, state)| state.marks.has_quota)
                .map(|(id, _)| id)
                .eq(self.quotas.keys())
        );
        // A directory with a quota, grants or the like must persist when it is empty.
        assert!(directories().all(|(_, state)| state.is_kept || !state.marks.any()));
    }

    /// Adds each entry's usage to all directories above it.
    fn add_entries(&self, sums: &mut Sums) {
        for ((directory, component), target) in &self.entries {
            let record = &self.inodes[&target.inode()];
            let mut usage = TreeUsage::default();
            if let Some(version) = record.version() {
                usage.files = 1;
                usage.linked = (record.links() > 1).into();
                // A file with several names counts its bytes only at the first name.
                if record.first_link()
                    == Some(&Link { directory: *directory, component: component.clone() })
                {
                    usage.bytes = version.size.into();
                    usage.stored_bytes = version.totals().stored_bytes.into();
                    *usage.unused_bytes = version.totals().unused_bytes.unwrap_or(0).into();
                }
            } else {
                usage.directories = 1;
                usage.marked = record.is_marked().into();
                sums.subdirectories.insert((*directory, target.inode()));
            }

            let parent = |directory: &InodeId| {
                self.inodes[directory].first_link().map(|link| link.directory)
            };
            for ancestor in std::iter::successors(Some(*directory), parent) {
                *sums.trees.entry(ancestor).or_default() += usage;
            }
        }
    }

    /// Adds the charges for trash items and nameless files, and finds trash that exceeds a quota.
    fn add_trash(&self, sums: &mut Sums) {
        for (key, record) in &self.trash {
            let bytes = match record.item {
                TrashItem::Entry(target) => {
                    // A removed name counts bytes only if it took its inode to the trash.
                    let removed_inode = self
                        .inodes
                        .get(&target.inode())
                        .filter(|inode| inode.place == InodePlace::Trash(*key));
                    removed_inode.map_or(0, InodeRecord::stored_bytes)
                }
                TrashItem::Version(id) => {
                    self.old_versions[&(id.inode, id.created)].version.totals().stored_bytes
                }
                TrashItem::Change(_) => 0,
            };
            assert_eq!(record.stored_bytes, bytes, "{key:?}");

            if key.retention < Retention::Purged {
                sums.charge(&record.marked, bytes, |charges| &mut charges.trash);
                sums.trash_below.extend(
                    record.marked.0.iter().map(|directory| ((*directory, key.number), *key)),
                );
            } else {
                sums.charge(&record.marked, bytes, |charges| &mut charges.purged);
            }
        }

        // Deleted but open files (`Held`), and older S3 versions and parts (`Kept`), count as held.
        // So do delete markers and multipart uploads, with zero bytes.
        for record in self.inodes.values() {
            if let InodePlace::Held(marked) | InodePlace::Kept(marked) = &record.place {
                sums.charge(marked, record.stored_bytes(), |charges| &mut charges.held);
            }
        }
        for marked in &self.objects.charged {
            sums.charge(marked, 0, |charges| &mut charges.held);
        }

        for (directory, quota) in &self.quotas {
            let trash = sums.charges.get(directory).copied().unwrap_or_default().trash;
            let exceeds =
                |limit: Option<u64>, sum: i128| limit.is_some_and(|limit| sum > limit.into());
            if exceeds(quota.bytes, trash.bytes) || exceeds(quota.files, trash.files) {
                sums.excess_trash.insert(*directory);
            }
        }
    }

    /// Checks the bytes that each open upload has reserved, and adds them to the sums.
    fn add_uploads(&self, sums: &mut Sums) {
        for upload in self.uploads.values() {
            let blob = &self.blobs[&upload.blob];
            let BlobState::Open(open) = &blob.state else {
                panic!("blob {} is not open", upload.blob)
            };
            let chunk_bytes = u64::from(blob.chunk_size.bytes());
            let full_chunks = open.reported - u64::from(open.short.is_some());
            let reported_bytes =
                full_chunks * chunk_bytes + open.short.map_or(0, |short| u64::from(short.length));
            let UploadCharge { reserved_bytes, unreported_bytes, .. } = upload.charge;

            // Only a range can be checked, because storage nodes may have reported more chunks
            // since the reservation was last updated.
            let announced_bytes = upload.size_hint.unwrap_or(0);
            let placed_bytes = u64::from(open.groups) * 16 * chunk_bytes;
            assert!(
                (announced_bytes..=reported_bytes.max(announced_bytes)).contains(&reserved_bytes),
                "{upload:?}"
            );
            assert!(
                unreported_bytes <= placed_bytes
                    && reserved_bytes.next_multiple_of(chunk_bytes) + unreported_bytes
                        >= placed_bytes,
                "{upload:?}"
            );

            sums.charge(&upload.marked, reserved_bytes, |charges| &mut charges.reserved);
            if unreported_bytes > 0 {
                *sums.unreported.entry(upload.user.clone()).or_default() += unreported_bytes;
            }
        }
    }
}
