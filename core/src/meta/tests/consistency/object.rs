//! Checks the tables and indexes of buckets, older object versions and multipart uploads.

use super::*;

/// The decoded rows of the S3 tables.
#[derive(Default)]
pub struct ObjectRows {
    /// The directories to which each delete marker and each multipart upload is charged.
    pub charged: Vec<MarkedDirectories>,
    buckets: BTreeMap<InodeId, BucketInfo>,
    /// The number of rows in the index of buckets by owner.
    owned: usize,
    /// The inodes of older versions and parts.
    kept: Vec<InodeId>,
    /// The older versions whose version id is null, as (bucket, key, commit).
    nulls: Vec<(InodeId, NameBytes, CommitNumber)>,
    indexed_nulls: Vec<(InodeId, NameBytes, CommitNumber)>,
    /// All multipart uploads, including the ended ones.
    uploads: BTreeSet<MultipartId>,
    ended: BTreeSet<MultipartId>,
    /// The multipart uploads that still have parts.
    with_parts: BTreeSet<MultipartId>,
    /// The versions that were assembled from parts.
    made_of_parts: BTreeSet<CommitNumber>,
    /// The expected index row of each older version and part.
    roles: BTreeMap<InodeId, ReferenceRole>,
    /// The stored index rows, which say whether an inode is an older version or a part.
    indexed: BTreeMap<InodeId, ReferenceRole>,
    /// True while the index is being built, and so may lack rows.
    is_indexing: bool,
    given_up: BTreeSet<CommitNumber>,
}

impl ObjectRows {
    /// Adds a record if it belongs to an S3 table. Records must arrive in key order.
    pub fn add(&mut self, record: StateRecord) {
        match record {
            StateRecord::Bucket(id, bucket) => self.buckets.extend([(id, bucket)]),
            StateRecord::OwnedBucket(..) => self.owned += 1,
            // An older version of an object, which is either a file or a delete marker.
            StateRecord::KeptVersion((bucket, key, Reverse(number)), row) => {
                assert_ne!(self.buckets[&bucket].versioning, Versioning::Off);
                if row.is_null {
                    self.nulls.push((bucket, key, number));
                }

                match row.item {
                    KeptItem::File(id) => {
                        self.kept.push(id);
                        let version = if row.is_null {
                            ObjectVersion::Null
                        } else {
                            ObjectVersion::Id(number)
                        };
                        self.roles.insert(id, ReferenceRole::OlderVersion(version));
                    }
                    KeptItem::Marker { marked, .. } => self.charged.push(marked),
                }
            }
            StateRecord::NullVersion((bucket, key), number) => {
                self.indexed_nulls.push((bucket, key, number))
            }
            StateRecord::Multipart((bucket, _, id), record) => {
                assert!(self.buckets.contains_key(&bucket));
                self.uploads.insert(id);
                self.charged.push(record.marked);
            }
            StateRecord::EndedMultipart(_, id) => {
                assert!(self.uploads.insert(id) && self.ended.insert(id))
            }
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
    /// Checks the S3 tables against the inodes and against each other.
    pub(super) fn check_objects(&self, level: FormatLevel) {
        let rows = &self.objects;

        // Each older version and each part has exactly one row.
        let mut kept_inodes = self.objects.kept.clone();
        kept_inodes.sort();
        let files =
            self.inodes.iter().filter(|(_, file)| matches!(file.place, InodePlace::Kept(_)));
        assert_eq!(kept_inodes, Vec::from_iter(files.map(|(id, _)| *id)));
        assert_eq!(rows.nulls, rows.indexed_nulls);
        assert!(rows.with_parts.is_subset(&rows.uploads), "parts that nothing frees");

        // Rows that describe a version must not outlive it.
        let current_versions = self.inodes.values().filter_map(InodeRecord::version);
        let old_versions = self.old_versions.values().map(|old| &old.version);
        let versions =
            current_versions.chain(old_versions).map(|version| version.created).collect();
        assert!(rows.made_of_parts.is_subset(&versions) && rows.given_up.is_subset(&versions));

        assert!(
            rows.indexed.iter().all(|(id, role)| rows.roles.get(id) == Some(role)),
            "wrong rows in the index"
        );
        // The index may omit the parts of an ended upload, because they are never looked up.
        let is_open = |role: &ReferenceRole| !matches!(role, ReferenceRole::Part(upload, _) if rows.ended.contains(upload));
        let is_complete =
            rows.roles.iter().all(|(id, role)| rows.indexed.contains_key(id) || !is_open(role));
        assert!(
            is_complete || rows.is_indexing || !level.has(Behaviour::IndexesReferences),
            "the index lacks rows"
        );

        // The directories flagged as buckets match the bucket table. Each bucket has two rows in
        // the index by owner.
        let bucket_directories = self
            .inodes
            .iter()
            .filter(|(_, inode)| inode.directory().is_some_and(|state| state.marks.is_bucket));
        assert!(bucket_directories.map(|(id, _)| id).eq(rows.buckets.keys()));
        assert_eq!(rows.owned, 2 * rows.buckets.len());
        let versioned_buckets =
            rows.buckets.values().filter(|bucket| bucket.versioning != Versioning::Off);
        assert_eq!(self.counters.versioned_buckets, versioned_buckets.count() as u64);
    }
}
