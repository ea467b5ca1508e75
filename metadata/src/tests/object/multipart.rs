//! Multipart uploads.

use super::*;
use dfs_core::limit::{FREED_PARTS_PER_ENTRY_MAX, PART_BYTES_MIN};
use dfs_core::model::SetClass;
use dfs_core::placement::class::{ClassPreference, DiskClass};
use dfs_core::types::range::FileSpan;

impl Bucket {
    /// Stores a part of `size` bytes. Only its first 10 bytes are uploaded, and the rest is a hole.
    pub(super) fn part(
        &mut self,
        upload: &Multipart,
        number: u16,
        size: u64,
    ) -> Result<FileInfo, Refusal> {
        let part = NewPart { upload: upload.clone(), number, digests: Some(digests(number as u8)) };
        let whole = Commit::whole(CommitTarget::Part(Box::new(part)), Expect::Any, size);
        self.machine.as_admin(|machine| {
            machine.send(Commit { ranges: EditedRange::all(size.min(10)), ..whole })
        })
    }

    /// Completes an upload with the parts that have these numbers.
    fn complete(&mut self, upload: &Multipart, numbers: &[u16]) -> Result<StoredObject, Refusal> {
        let parts = numbers.iter().map(|number| (*number, [*number as u8; 16])).collect();
        let condition = ObjectCondition::default();
        self.machine.once(CompleteMultipart {
            upload: upload.clone(),
            parts,
            condition,
            digests: digests(99),
        })
    }

    /// Lets the trash expire, and checks that no blob, part, upload or quota charge remains.
    fn assert_all_is_freed(&mut self) {
        self.machine.signer = None;
        for _ in 0..2 {
            self.machine.wait(delete_grace_ms());
            self.machine.reclaim_all();
        }

        let tables = [
            BLOBS.number(),
            PARTS.number(),
            VERSION_PARTS.number(),
            MULTIPARTS.number(),
            CHARGES.number(),
        ];
        assert_eq!(tables.map(|table| self.machine.row_count(table)), [0; 5]);
    }
}

#[test]
fn an_object_gets_the_settings_that_its_directory_has_at_the_completion() {
    let mut bucket = Bucket::versioned();
    let upload = bucket.start("a");
    bucket.part(&upload, 1, 10).unwrap();

    bucket.machine.as_admin(|machine| {
        crate::tests::class::join_with(machine, 2, "", DiskClass::Hdd);
        let class = Some(ClassPreference::Hdd);
        machine.once(SetClass { target: by_name("pics"), class }).unwrap();
        machine.once(SetReplication { target: by_name("pics"), copies: Some(2) }).unwrap();
    });
    bucket.complete(&upload, &[1]).unwrap();

    let (_, blob) = BLOBS.range(..).rows(&bucket.machine.state, 1).unwrap().remove(0);
    assert_eq!((blob.copies(), blob.class()), (2, DiskClass::Hdd));
}

#[test]
fn completing_joins_the_listed_parts_and_frees_the_others() {
    let mut bucket = Bucket::versioned();
    let upload = bucket.start("d/a");
    // Part 1 is uploaded twice, and the second upload replaces the first.
    let blobs = [(1, 1), (1, PART_BYTES_MIN), (2, 3), (7, 4)]
        .map(|(number, size)| bucket.part(&upload, number, size).unwrap());

    assert_eq!(bucket.complete(&upload, &[7, 1]), refused(BucketRefusal::PartOrder));
    assert_eq!(bucket.complete(&upload, &[1, 3]), refused(BucketRefusal::InvalidPart(3)));
    assert_eq!(bucket.complete(&upload, &[1, 2, 7]), refused(BucketRefusal::PartTooSmall(2)));

    let stored_object = bucket.complete(&upload, &[1, 7]).unwrap();
    assert_eq!(
        bucket.complete(&upload, &[1, 7]),
        Ok(stored_object.clone()),
        "a repetition gets the same result"
    );
    assert_eq!(bucket.part(&upload, 1, 0), refused(BucketRefusal::NoSuchUpload));

    let object = bucket.open("d/a", None).unwrap();
    // The parts are renumbered, so part 7 becomes part 2.
    let parts =
        Vec::from_iter(object.parts.iter().map(|part| (part.number, part.offset, part.size)));
    assert_eq!(
        (object.part_count, parts),
        (2, vec![(1, 0, PART_BYTES_MIN), (2, PART_BYTES_MIN, 4)])
    );

    // The `part` helper uploads at most 10 bytes per part, and leaves the rest as a hole.
    let extents = bucket.machine.all_extents(object.file.unwrap().revision()).unwrap();
    let spans = Vec::from_iter(extents.iter().map(Extent::span));
    assert_eq!(spans, [FileSpan::from(0..10), (PART_BYTES_MIN..PART_BYTES_MIN + 4).into()]);
    assert_eq!(Some(extents[1].blob), blobs[3].blob);

    bucket.delete("d/a", stored_object.version).unwrap();
    bucket.assert_all_is_freed();
}

/// Parts are freed in several batches, whether the upload is aborted, loses its bucket, or expires.
#[test]
fn parts_are_freed_in_pages_however_their_upload_ends() {
    for ending in 0..3 {
        let mut bucket = Bucket::new();
        let upload = bucket.start("a");
        bucket.machine.is_checked = false;
        for number in 1..=2 * FREED_PARTS_PER_ENTRY_MAX as u16 + 1 {
            // Every hundredth part has one byte, and the others are empty.
            bucket.part(&upload, number, (number % 100 == 0).into()).unwrap();
        }
        bucket.machine.is_checked = true;

        // Stop one millisecond before the upload expires.
        bucket.machine.wait(7 * DAY_MS - 1);
        bucket.expire();

        match ending {
            0 => bucket.machine.once(AbortMultipart { upload }).unwrap(),
            1 => {
                bucket.machine.once(RemoveBucket { bucket: bucket.id, keeps_files: false }).unwrap()
            }
            _ => {
                assert_eq!(bucket.machine.row_count(MULTIPARTS.number()), 1);
                bucket.machine.wait(1);
                bucket.expire();
            }
        }

        assert!(bucket.machine.row_count(PARTS.number()) > FREED_PARTS_PER_ENTRY_MAX);
        bucket.assert_all_is_freed();
    }
}

#[test]
fn parts_count_against_the_quota_once() {
    let mut bucket = Bucket::new();
    let change = Quota { bytes: Some(15), files: None }.into();
    bucket
        .machine
        .as_admin(|machine| machine.once(SetQuota { target: by_name("pics"), change }))
        .unwrap();

    let upload = bucket.start("a");
    // Only one part of 10 bytes fits into the 15-byte quota. Completing does not charge it again.
    bucket.part(&upload, 1, 10).unwrap();
    assert!(matches!(bucket.part(&upload, 2, 10), Err(Refusal::QuotaExceeded(_))));
    assert!(bucket.complete(&upload, &[1]).is_ok());
}

#[test]
fn an_object_of_one_part_has_the_chunk_size_of_its_blob() {
    let mut bucket = Bucket::new();
    let upload = bucket.start("a");
    bucket.part(&upload, 1, 10).unwrap();
    bucket.complete(&upload, &[1]).unwrap();

    assert_eq!(bucket.open("a", None).unwrap().file.unwrap().chunk_size.bytes(), CHUNK);
}

#[test]
fn uploads_are_listed_by_key_and_age() {
    let mut bucket = Bucket::new();
    let uploads = ["b", "a", "d/x", "a", "d/y"].map(|key| bucket.start(key));
    // Lists the ids of the uploads after a cursor, which is a key and optionally an upload id.
    let list = |after: &str, upload| {
        let keys = KeySelection { after: after.to_owned(), ..bucket.keys("", "/", 9) };
        let items = crate::list_multiparts(
            &bucket.machine.access(),
            &ListMultiparts { keys, after: upload },
        )
        .unwrap()
        .items;
        Vec::from_iter(
            items
                .into_iter()
                .map(|item| if let KeyItem::One(summary) = item { Some(summary.id) } else { None }),
        )
    };
    let [b, first, _, second, _] = uploads.map(|upload| Some(upload.id));

    // `None` stands for the common prefix `d/`.
    assert_eq!(list("", None), [first, second, b, None]);
    assert_eq!((list("a", first), list("a", None)), (vec![second, b, None], vec![b, None]));
}

#[test]
fn the_upload_of_a_killed_gateway_expires_long_before_one_that_can_be_resumed() {
    let mut machine = Bucket::new().machine;
    // Upload 1 comes through an S3 gateway, and upload 2 from a direct client.
    machine.open(1, "pics/signed");
    machine.as_admin(|machine| machine.open(2, "pics/plain"));
    machine.signer = None;

    for (wait, expired) in
        [(dfs_core::limit::UPLOAD_EXPIRY_MIN_MS - 1000, vec![]), (1000, vec![UploadNonce(1)])]
    {
        machine.now += wait;
        machine.apply(Tick).unwrap();
        assert_eq!(expired_uploads(&machine.state, false, None).unwrap().0, expired);
    }
}

/// Parts may use the quota of the 10-byte object that they will replace, but only once.
#[test]
fn replacing_an_object_in_parts_needs_no_more_quota_than_one_put() {
    let mut bucket = Bucket::new();
    let change = Quota { bytes: Some(15), files: None }.into();
    bucket
        .machine
        .as_admin(|machine| machine.once(SetQuota { target: by_name("pics"), change }))
        .unwrap();
    bucket.store(CommitTarget::Object(Box::new(bucket.object("a", 7))), 10).unwrap();

    let other = bucket.start("b");
    let upload = bucket.start("a");
    assert!(matches!(bucket.part(&other, 1, 10), Err(Refusal::QuotaExceeded(_))));

    bucket.part(&upload, 1, 10).unwrap();
    assert!(
        matches!(bucket.part(&upload, 2, 10), Err(Refusal::QuotaExceeded(_))),
        "the credit is given once"
    );
    bucket.complete(&upload, &[1]).unwrap();
}
