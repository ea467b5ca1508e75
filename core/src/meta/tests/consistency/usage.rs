//! Recomputes all sums of usage from the entries, the inodes, the trash and the uploads.

use super::*;

/// The rows that are derived from others.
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
    fn charge(&mut self, marked: &MarkedDirectories, bytes: u64, part: fn(&mut Charges) -> &mut Amount) {
        for directory in &marked.0 {
            *part(self.charges.entry(*directory).or_default()) += Amount::file(bytes);
        }
    }
}

impl Tables {
    pub(super) fn check_usage(&self) {
        let mut sums = Sums::default();
        self.add_entries(&mut sums);
        self.add_trash(&mut sums);
        self.add_uploads(&mut sums);
        assert_eq!(self.sums, sums);
        assert!(sums.trash_below.keys().all(|(directory, number)| self.first_trash[directory] <= *number));
        let directories = || self.inodes.iter().filter_map(|(id, record)| Some((id, record.directory()?)));
        assert!(directories().filter(|(_, state)| state.marks.has_quota).map(|(id, _)| id).eq(self.quotas.keys()));
        assert!(directories().all(|(_, state)| state.is_kept || !state.marks.any()));
    }

    fn add_entries(&self, sums: &mut Sums) {
        for ((directory, component), target) in &self.entries {
            let (record, mut own) = (&self.inodes[&target.inode()], TreeUsage::default());
            if let Some(version) = record.version() {
                (own.files, own.linked) = (1, (record.links() > 1).into());
                if record.first_link() == Some(&Link { directory: *directory, component: component.clone() }) {
                    (own.bytes, own.stored_bytes) = (version.size.into(), version.totals().stored_bytes.into());
                    *own.unused_bytes = version.totals().unused_bytes.unwrap_or(0).into();
                }
            } else {
                (own.directories, own.marked) = (1, record.is_marked().into());
                sums.subdirectories.insert((*directory, target.inode()));
            }
            let parent = |directory: &InodeId| self.inodes[directory].first_link().map(|link| link.directory);
            std::iter::successors(Some(*directory), parent)
                .for_each(|above| *sums.trees.entry(above).or_default() += own);
        }
    }

    fn add_trash(&self, sums: &mut Sums) {
        for (key, record) in &self.trash {
            let bytes = match record.item {
                TrashItem::Entry(target) => {
                    let kept = self.inodes.get(&target.inode()).filter(|inode| inode.place == InodePlace::Trash(*key));
                    kept.map_or(0, InodeRecord::stored_bytes)
                }
                TrashItem::Version(id) => self.old_versions[&(id.inode, id.created)].version.totals().stored_bytes,
                TrashItem::Change(_) => 0,
            };
            assert_eq!(record.stored_bytes, bytes, "{key:?}");
            if key.retention < Retention::Purged {
                sums.charge(&record.marked, bytes, |charges| &mut charges.trash);
                sums.trash_below.extend(record.marked.0.iter().map(|directory| ((*directory, key.number), *key)));
            } else {
                sums.charge(&record.marked, bytes, |charges| &mut charges.purged);
            }
        }
        for record in self.inodes.values() {
            if let InodePlace::Held(marked) | InodePlace::Kept(marked) = &record.place {
                sums.charge(marked, record.stored_bytes(), |charges| &mut charges.held);
            }
        }
        self.objects.charged.iter().for_each(|marked| sums.charge(marked, 0, |charges| &mut charges.held));
        for (directory, quota) in &self.quotas {
            let trash = sums.charges.get(directory).copied().unwrap_or_default().trash;
            let exceeds = |limit: Option<u64>, sum: i128| limit.is_some_and(|limit| sum > limit.into());
            sums.excess_trash
                .extend((exceeds(quota.bytes, trash.bytes) || exceeds(quota.files, trash.files)).then_some(*directory));
        }
    }

    fn add_uploads(&self, sums: &mut Sums) {
        for upload in self.uploads.values() {
            let blob = &self.blobs[&upload.blob];
            let BlobState::Open(open) = &blob.state else { panic!("blob {} is not open", upload.blob) };
            let (chunk, full) = (u64::from(blob.chunk_size.bytes()), open.reported - u64::from(open.short.is_some()));
            let reported = full * chunk + open.short.map_or(0, |short| u64::from(short.length));
            let UploadCharge { reserved_bytes: reserved, unreported_bytes: unreported, .. } = upload.charge;
            // Storage nodes may have reported chunks since.
            let (announced, placed) = (upload.size_hint.unwrap_or(0), u64::from(open.groups) * 16 * chunk);
            assert!((announced..=reported.max(announced)).contains(&reserved), "{upload:?}");
            assert!(unreported <= placed && reserved.next_multiple_of(chunk) + unreported >= placed, "{upload:?}");
            sums.charge(&upload.marked, reserved, |charges| &mut charges.reserved);
            if unreported > 0 {
                *sums.unreported.entry(upload.user.clone()).or_default() += unreported;
            }
        }
    }
}
