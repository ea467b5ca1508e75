//! Checks that each older version and each part has exactly one row, and that the indexes of buckets are complete.

use super::*;

/// The rows of buckets.
#[derive(Default)]
pub struct ObjectRows {
    /// The directories to which each delete marker and each multipart upload is charged.
    pub charged: Vec<MarkedDirectories>,
    buckets: BTreeMap<InodeId, BucketInfo>,
    owned: usize,
    kept: Vec<InodeId>,
    nulls: Vec<(InodeId, NameBytes, CommitNumber)>,
    indexed_nulls: Vec<(InodeId, NameBytes, CommitNumber)>,
    uploads: BTreeSet<MultipartId>,
    ended: BTreeSet<MultipartId>,
    with_parts: BTreeSet<MultipartId>,
    made_of_parts: BTreeSet<CommitNumber>,
    /// What the index must say about each older version and part, and what it says.
    roles: BTreeMap<InodeId, ReferenceRole>,
    indexed: BTreeMap<InodeId, ReferenceRole>,
    /// True if the index may lack rows.
    is_indexing: bool,
    given_up: BTreeSet<CommitNumber>,
}

impl ObjectRows {
    pub fn add(&mut self, record: StateRecord) {
        match record {
            StateRecord::Bucket(id, bucket) => self.buckets.extend([(id, bucket)]),
            StateRecord::OwnedBucket(..) => self.owned += 1,
            StateRecord::KeptVersion((bucket, key, Reverse(number)), row) => {
                assert_ne!(self.buckets[&bucket].versioning, Versioning::Off);
                self.nulls.extend(row.is_null.then_some((bucket, key, number)));
                match row.item {
                    KeptItem::File(id) => {
                        self.kept.push(id);
                        let version = if row.is_null { ObjectVersion::Null } else { ObjectVersion::Id(number) };
                        self.roles.insert(id, ReferenceRole::OlderVersion(version));
                    }
                    KeptItem::Marker { marked, .. } => self.charged.push(marked),
                }
            }
            StateRecord::NullVersion((bucket, key), number) => self.indexed_nulls.push((bucket, key, number)),
            StateRecord::Multipart((bucket, _, id), record) => {
                assert!(self.buckets.contains_key(&bucket));
                self.uploads.insert(id);
                self.charged.push(record.marked);
            }
            StateRecord::EndedMultipart(_, id) => assert!(self.uploads.insert(id) && self.ended.insert(id)),
            StateRecord::Part((upload, number), id) => {
                self.roles.insert(id, ReferenceRole::Part(upload, number as u16));
                self.with_parts.insert(upload);
                self.kept.push(id);
            }
            StateRecord::VersionPart((created, _), _) => self.made_of_parts.extend([created]),
            StateRecord::KeptAs(id, kept) => self.indexed.extend([(id, kept.role)]),
            StateRecord::Unindexed(..) => self.is_indexing = true,
            StateRecord::GivenUp(created, ()) => self.given_up.extend([created]),
            _ => {}
        }
    }
}

impl Tables {
    pub(super) fn check_objects(&self, level: FormatLevel) {
        let (rows, mut kept) = (&self.objects, self.objects.kept.clone());
        kept.sort();
        let files = self.inodes.iter().filter(|(_, file)| matches!(file.place, InodePlace::Kept(_)));
        assert_eq!(kept, Vec::from_iter(files.map(|(id, _)| *id)));
        assert_eq!(rows.nulls, rows.indexed_nulls);
        assert!(rows.with_parts.is_subset(&rows.uploads), "parts that nothing frees");
        let versions = self
            .inodes
            .values()
            .filter_map(InodeRecord::version)
            .chain(self.old_versions.values().map(|it| &it.version));
        let versions = versions.map(|version| version.created).collect();
        assert!(rows.made_of_parts.is_subset(&versions) && rows.given_up.is_subset(&versions));
        assert!(rows.indexed.iter().all(|(id, role)| rows.roles.get(id) == Some(role)), "wrong rows in the index");
        // Nobody asks for the parts of an upload that has ended.
        let is_open =
            |role: &ReferenceRole| !matches!(role, ReferenceRole::Part(upload, _) if rows.ended.contains(upload));
        let is_complete = rows.roles.iter().all(|(id, role)| rows.indexed.contains_key(id) || !is_open(role));
        assert!(is_complete || rows.is_indexing || !level.has(Behaviour::IndexesReferences), "the index lacks rows");
        let marked = self.inodes.iter().filter(|(_, it)| it.directory().is_some_and(|state| state.marks.is_bucket));
        assert!(marked.map(|(id, _)| id).eq(rows.buckets.keys()));
        assert_eq!(rows.owned, 2 * rows.buckets.len());
        let versioned = rows.buckets.values().filter(|bucket| bucket.versioning != Versioning::Off);
        assert_eq!(self.counters.versioned_buckets, versioned.count() as u64);
    }
}
