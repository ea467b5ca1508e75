//! Checks that every kind of blob reference is named, listed, counted, changed, abandoned and
//! recovered.

use super::*;
use crate::record::{InodePlace, InodeRecord, Retention};
use crate::repair::FileStatus;
use crate::state::INODES;
use crate::tests::recovery::recover;
use dfs_core::limit::{LIST_PAGE_MAX, PURGE_DELAY_MS};

/// The size of the referenced blob.
const BYTES: u64 = 10;

/// The bucket `pics` with a quota, and one blob reference in it.
struct Fixture {
    bucket: Bucket,
    reference: BlobReference,
    blob: BlobNumber,
}

impl Fixture {
    /// Creates a reference of this kind with the key `d/a`. No other reference has any bytes.
    fn new(kind: ReferenceKind) -> Fixture {
        let mut bucket =
            if kind == ReferenceKind::OlderVersion { Bucket::versioned() } else { Bucket::new() };
        bucket.machine.signer = None;
        let change = Quota { bytes: Some(1 << 30), files: None }.into();
        bucket.machine.once(SetQuota { target: by_name("pics"), change }).unwrap();

        let store_file = |bucket: &mut Bucket| {
            bucket.machine.send(new_file("pics/d/a", Expect::Any, BYTES)).unwrap()
        };
        let (role, file) = match kind {
            ReferenceKind::File => (ReferenceRole::File, store_file(&mut bucket)),
            ReferenceKind::OlderVersion => {
                let file = store_file(&mut bucket);
                bucket.put("d/a", 2);
                (ReferenceRole::OlderVersion(ObjectVersion::Id(file.commit)), file)
            }
            ReferenceKind::Part => {
                let upload = bucket.start("d/a");
                (ReferenceRole::Part(upload.id, 7), bucket.part(&upload, 7, BYTES).unwrap())
            }
            ReferenceKind::Held => {
                let file = store_file(&mut bucket);
                let machine = &mut bucket.machine;
                let session = machine.once(OpenSession { label: String::new() }).unwrap();
                machine
                    .apply(SetClaim {
                        session,
                        inode: file.inode,
                        number: 1,
                        locks: Some(Vec::new()),
                    })
                    .unwrap();

                // After the grace period, the file survives only because the session holds it open.
                machine.remove("pics/d/a");
                machine.wait(delete_grace_ms());
                machine.reclaim_all();
                (ReferenceRole::Held(session), file)
            }
            ReferenceKind::Trash => {
                store_file(&mut bucket);
                (ReferenceRole::Trash, bucket.machine.remove("pics/d/a"))
            }
            ReferenceKind::Displaced => {
                // Displaced bytes were overwritten, and are kept for readers of the old revision.
                let file = store_file(&mut bucket);
                bucket.machine.send(punch(&file, 0..BYTES)).unwrap();
                (ReferenceRole::Displaced, file)
            }
            ReferenceKind::Snapshot => {
                let file = store_file(&mut bucket);
                let machine = &mut bucket.machine;
                let id = ReferenceId::Snapshot(
                    file.inode,
                    machine.take_snapshot("pics", "s").unwrap().number,
                );
                machine.remove("pics/d/a");
                machine.expire_all();

                let reference = BlobReference {
                    name: name("pics/.snapshots/s/d/a"),
                    role: ReferenceRole::Snapshot,
                    id,
                };
                return Fixture { bucket, reference, blob: file.blob.unwrap() };
            }
            ReferenceKind::Upload => {
                let create = CreateBlob { size_hint: Some(BYTES), ..create_request(1, "pics/d/a") };
                let blob = bucket.machine.create(create, &[1, 2, 3]).unwrap().blob;
                let reports = vec![report(0, 1, vec![chunk(0, BYTES as u32, 0, &[1, 2])])];
                bucket
                    .machine
                    .allocate(
                        AllocateGroup { reports, ..allocate_request(blob, 1, 0, 1) },
                        &[1, 2, 3],
                    )
                    .unwrap();

                let reference = BlobReference {
                    name: name("pics/d/a"),
                    role: ReferenceRole::Upload,
                    id: ReferenceId::Upload(blob),
                };
                return Fixture { bucket, reference, blob };
            }
        };

        let make_id = if kind == ReferenceKind::Displaced {
            ReferenceId::Displaced
        } else {
            ReferenceId::Version
        };
        let reference_name = if kind == ReferenceKind::Held {
            format!("pics/#{}", file.inode)
        } else {
            "pics/d/a".to_owned()
        };
        let reference = BlobReference {
            name: name(&reference_name),
            role,
            id: make_id(file.inode, file.commit),
        };
        Fixture { bucket, reference, blob: file.blob.unwrap() }
    }

    fn references(&self) -> Vec<BlobReference> {
        crate::find_references(&self.bucket.machine.access(), &FindReferences { blob: self.blob })
            .unwrap()
    }

    /// Returns the blob's status and replication factor, as repair sees them.
    fn need(&self) -> (FileStatus, u8) {
        let facts = group_facts(&self.bucket.machine.state, &[(self.blob, GroupIndex(0))]).unwrap();
        facts.first().map_or((FileStatus::Gone, 0), |group| (group.purpose, group.replication))
    }

    /// Counts the replicas as if all storage nodes were dead. With `without`, counts for a drain of
    /// that node.
    fn count(&self, without: Option<NodeId>) -> CountedCopies {
        crate::count_copies(
            &self.bucket.machine.access(),
            CountCopies { without, after: None },
            &BTreeMap::new(),
        )
        .unwrap()
    }

    /// Sets the reference's replication factor. `None` restores its directory's factor.
    fn set_copies(&mut self, copies: Option<u8>) -> Result<(), Refusal> {
        self.bucket
            .machine
            .once(SetReferenceCopies { reference: self.reference.id, copies })
            .map(drop)
    }

    /// Asks to abandon the reference as lost, while only the nodes in `present` are alive.
    fn abandon(&mut self, present: &[u64]) -> Result<ReferenceFate, Refusal> {
        let request = Abandon { reference: self.reference.id, lost: (self.blob, GroupIndex(0)) };
        Ok(self
            .bucket
            .machine
            .once(AbandonReference { request, present: ids(present).into_iter().collect() })?
            .fate)
    }

    /// Sets or lifts a legal hold on the reference, which must be an older version.
    fn lock(&mut self, is_held: bool) {
        let ReferenceRole::OlderVersion(version) = self.reference.role else {
            panic!("it is a version")
        };

        self.bucket.change(BucketChange::Locking(Locking::default())).unwrap();
        let key = self.bucket.key("d/a");
        let change = ObjectChange::LegalHold(is_held);
        self.bucket.machine.once(ChangeObject { key, version: Some(version), change }).unwrap();
    }
}

/// Lists all references of one kind whose names start with `prefix`, or equal it if `is_whole` is
/// set.
fn all_references(
    machine: &Machine,
    kind: ReferenceKind,
    prefix: &str,
    is_whole: bool,
) -> Result<Vec<ListedReference>, Refusal> {
    let names = ReferenceNames { prefix: prefix.into(), is_whole };
    let mut request = ListReferences { kind, names, after: None };
    let mut references = Vec::new();

    loop {
        let page = query(crate::list_references(&machine.access(), &request))?;
        references.extend(page.references);
        request.after = page.next;
        if request.after.is_none() {
            return Ok(references);
        }
    }
}

/// Returns every kind of reference except that of a named file.
fn unnamed_kinds() -> impl Iterator<Item = ReferenceKind> {
    ReferenceKind::ALL.into_iter().filter(|kind| *kind != ReferenceKind::File)
}

/// The queries behind the `why` and `fsck` commands report each kind of reference to a blob.
#[test]
fn why_and_fsck_name_every_reference() {
    for kind in ReferenceKind::ALL {
        let fixture = Fixture::new(kind);
        assert_eq!(fixture.references(), std::slice::from_ref(&fixture.reference));
        let raises_alarm = match kind {
            ReferenceKind::File
            | ReferenceKind::OlderVersion
            | ReferenceKind::Part
            | ReferenceKind::Held
            | ReferenceKind::Snapshot => true,
            ReferenceKind::Trash | ReferenceKind::Displaced | ReferenceKind::Upload => false,
        };

        // Count as if all nodes were dead. Losses that raise an alarm are in `files`, the rest in
        // `others`.
        let CountedCopies { totals, files, others, .. } = fixture.count(None);
        assert_eq!(
            (totals.unavailable, fixture.need().0 == FileStatus::Visible),
            (raises_alarm.into(), raises_alarm)
        );
        let list = if raises_alarm { files } else { others };
        let [file] = &list[..] else { panic!("{kind:?} is listed once") };
        assert_eq!(file.reference, fixture.reference);
        assert_eq!(
            fixture.count(Some(NodeId(1))).files[0].reference,
            fixture.reference,
            "a drain waits for it"
        );
    }
}

/// The queries behind the `verify` command lead from each kind of reference to its blob and chunks.
#[test]
fn verify_finds_the_chunks_of_every_reference() {
    for kind in unnamed_kinds() {
        let Fixture { bucket: Bucket { machine, .. }, reference, blob } = Fixture::new(kind);
        // A listing finds the reference only under its own kind and a matching name prefix.
        for listed_kind in unnamed_kinds() {
            let is_expected = |item: &ListedReference| item.reference == reference && item.may_read;
            for (prefix, matches_prefix) in
                [("", true), ("pi", true), ("pics/", true), ("pics/e", false), ("pin", false)]
            {
                let items = all_references(&machine, listed_kind, prefix, false).unwrap();
                assert_eq!(
                    items.iter().any(is_expected),
                    matches_prefix && listed_kind == kind,
                    "{kind:?} below {prefix:?}"
                );
            }
        }

        // A search for a whole name finds only the kinds that still have that name.
        let has_name = !matches!(kind, ReferenceKind::Held | ReferenceKind::Displaced);
        let by_name = ["pics/d/a", "pics/d/"]
            .map(|text| all_references(&machine, kind, text, true).unwrap().len());
        assert_eq!(by_name, [has_name.into(), 0], "{kind:?}");

        let blobs = crate::list_kept_blobs(
            &machine.access(),
            &ListKeptBlobs { reference: reference.id, after: None },
        )
        .unwrap()
        .blobs;
        assert_eq!(
            Vec::from_iter(blobs.iter().map(|kept_blob| (kept_blob.number, kept_blob.size))),
            [(blob, BYTES)]
        );

        let groups = match reference.id.inode() {
            Some(inode) => query(crate::locate(
                &machine.access(),
                &LocateGroups { inode, blob, first: GroupIndex(0), limit: 1 },
            )),
            None => query(crate::locate_open_blob(
                &machine.access(),
                &LocateOpenBlob { blob, first: GroupIndex(0) },
            )),
        };
        assert_eq!(groups.unwrap()[0].chunks.len(), 1);
    }
}

#[test]
fn references_are_listed_read_and_changed_only_with_rights() {
    for kind in unnamed_kinds() {
        let mut fixture = Fixture::new(kind);
        let blobs = ListKeptBlobs { reference: fixture.reference.id, after: None };
        fixture.bucket.machine.make_directory(1, "own").unwrap();
        fixture.bucket.machine.grant("own", access::user("eve"), "all").unwrap();
        fixture.bucket.machine.grant("pics", access::user("bob"), "list,read,write").unwrap();

        // The reference is in `pics`, where eve has no rights.
        fixture.bucket.machine.user = "eve";
        assert_eq!(all_references(&fixture.bucket.machine, kind, "", false), Ok(vec![]));
        assert!(matches!(
            all_references(&fixture.bucket.machine, kind, "pics/", false),
            Err(Refusal::AccessDenied { .. })
        ));
        assert_eq!(
            query(crate::list_kept_blobs(&fixture.bucket.machine.access(), &blobs)),
            Err(Refusal::NotFound)
        );

        // Bob may list it and, unless it is an open upload, read it. He may not change or abandon
        // it.
        fixture.bucket.machine.user = "bob";
        let [item] = &all_references(&fixture.bucket.machine, kind, "", false).unwrap()[..] else {
            panic!("{kind:?}")
        };
        let may_read = kind != ReferenceKind::Upload;
        assert_eq!(
            [
                item.may_read,
                crate::list_kept_blobs(&fixture.bucket.machine.access(), &blobs).is_ok()
            ],
            [may_read; 2]
        );
        assert!(fixture.set_copies(Some(1)).is_err());
        assert_eq!(fixture.abandon(&[]), Err(Refusal::NotPermitted));
    }
}

/// Quotas and `du` count each kind of blob reference as its `quota_effect` specifies.
#[test]
fn quotas_and_du_count_every_reference_as_the_list_says() {
    for kind in ReferenceKind::ALL {
        let reply = crate::show_usage(
            &Fixture::new(kind).bucket.machine.access(),
            &ShowUsage { target: by_name("pics") },
        )
        .unwrap();

        let expected = match kind.quota_effect() {
            QuotaEffect::Used => [BYTES, 0],
            QuotaEffect::Reserved => [0, BYTES],
            QuotaEffect::Exempt => [0, 0],
        };
        assert_eq!(
            [reply.quotas[0].used.bytes, reply.quotas[0].reserved.bytes],
            expected,
            "{kind:?}"
        );

        let UnnamedUsage { kept_bytes, reserved_bytes, trash_bytes } = reply.usage.unnamed.unwrap();
        assert_eq!([reply.usage.stored_bytes + kept_bytes, reserved_bytes], expected, "{kind:?}");
        assert_eq!(trash_bytes, if kind == ReferenceKind::Trash { BYTES } else { 0 });
    }
}

/// A drain leaves three nodes for a replication factor of 4. Temporary references then settle for
/// three replicas, so they cannot block the drain.
#[test]
fn every_reference_follows_replication_or_goes_without_holding_up_a_drain() {
    for kind in ReferenceKind::ALL {
        let mut fixture = Fixture::new(kind);
        fixture.bucket.machine.register(4, 4, 4).unwrap();
        fixture
            .bucket
            .machine
            .once(SetReplication { target: by_name("pics"), copies: Some(4) })
            .unwrap();

        if kind.follows_replication() {
            for (requested_copies, copies) in [(Some(1), 1), (None, 4)] {
                fixture.set_copies(requested_copies).unwrap();
                assert_eq!(fixture.need().1, copies, "{kind:?}");
            }
        } else {
            assert_eq!(fixture.set_copies(None), Err(Refusal::NotFound));
        }

        fixture
            .bucket
            .machine
            .once(SetNodeMode { node: NodeId(4), mode: NodeMode::Draining })
            .unwrap();
        let is_permanent = match kind {
            ReferenceKind::File | ReferenceKind::OlderVersion => true,
            ReferenceKind::Part
            | ReferenceKind::Held
            | ReferenceKind::Trash
            | ReferenceKind::Displaced
            | ReferenceKind::Upload
            | ReferenceKind::Snapshot => false,
        };
        assert_eq!(fixture.need().1, if is_permanent { 4 } else { 3 }, "{kind:?}");
    }
}

#[test]
fn a_locked_version_gets_more_copies_and_never_fewer() {
    let mut fixture = Fixture::new(ReferenceKind::OlderVersion);
    fixture.set_copies(Some(2)).unwrap();
    fixture.lock(true);
    // Under the legal hold, going down to one replica is refused, but the default of three is
    // allowed.
    assert_eq!(
        [Some(1), None].map(|copies| fixture.set_copies(copies)),
        [refused(BucketRefusal::Locked), Ok(())]
    );
    assert_eq!(fixture.need().1, 3);
}

/// A shared blob's replication drops once the file that needed more is freed.
#[test]
fn the_copies_of_a_blob_fall_when_its_most_demanding_reference_goes() {
    let mut machine = Machine::checked();
    let file = machine.upload("wide", 1);
    machine.send(copy_of(&file, "thin", Expect::Absent)).unwrap();
    machine.once(SetReplication { target: by_name("thin"), copies: Some(1) }).unwrap();
    let copies =
        |machine: &Machine| BLOBS.referred(&machine.state, file.blob.unwrap()).unwrap().copies();

    machine.remove("wide");
    assert_eq!(copies(&machine), 3, "it can be restored");

    machine.wait(delete_grace_ms());
    machine.reclaim_all();
    assert_eq!(copies(&machine), 1);
}

/// Counts the deleted files in the trash. Reads the inodes, because a listing of the trash includes
/// older versions.
fn deleted_files(fixture: &Fixture) -> usize {
    let is_deleted = |record: &InodeRecord| matches!(record.place, InodePlace::Trash(key) if key.retention == Retention::Grace);
    let inodes = INODES.range(..).rows(&fixture.bucket.machine.state, usize::MAX).unwrap();
    inodes.iter().filter(|(_, record)| record.version().is_some() && is_deleted(record)).count()
}

/// Each kind of blob reference can be abandoned, but only if no live node has a replica.
#[test]
fn every_reference_can_be_abandoned_if_it_is_lost() {
    for kind in ReferenceKind::ALL {
        let mut fixture = Fixture::new(kind);
        // The replicas are on nodes 1 and 2. `abandon` takes the nodes that are still alive.
        assert_eq!(fixture.abandon(&[2]), Ok(ReferenceFate::NotLost));
        assert_eq!(fixture.references(), std::slice::from_ref(&fixture.reference));

        let fate = match kind {
            ReferenceKind::File | ReferenceKind::OlderVersion => ReferenceFate::Deleted,
            ReferenceKind::Part | ReferenceKind::Upload => ReferenceFate::Discarded,
            ReferenceKind::Held | ReferenceKind::Trash | ReferenceKind::Displaced => {
                ReferenceFate::Expires
            }
            ReferenceKind::Snapshot => ReferenceFate::InSnapshot,
        };
        assert_eq!(fixture.abandon(&[3]), Ok(fate));

        // The chunk no longer counts as unavailable. Only a drain still counts overwritten bytes.
        let unavailable_chunks =
            [None, Some(NodeId(1))].map(|without| fixture.count(without).totals.unavailable);
        assert_eq!(unavailable_chunks, [0, (kind == ReferenceKind::Displaced).into()], "{kind:?}");
        assert_eq!(
            deleted_files(&fixture),
            matches!(fate, ReferenceFate::Deleted) as usize
                + (kind == ReferenceKind::Trash) as usize
        );

        // The record of the abandonment expires too, unless a session still holds the file open.
        fixture.bucket.machine.wait(delete_grace_ms());
        fixture.bucket.machine.reclaim_all();
        assert_eq!(
            fixture.bucket.machine.row_count(ABANDONED_VERSIONS.number()),
            usize::from(kind == ReferenceKind::Held)
        );
    }
}

/// Abandoning a lost version under a legal hold keeps it, so that a returning replica can still
/// repair it.
#[test]
fn a_locked_version_that_is_abandoned_stays_and_is_repaired() {
    let mut fixture = Fixture::new(ReferenceKind::OlderVersion);
    fixture.lock(true);
    assert_eq!(fixture.abandon(&[]), Ok(ReferenceFate::Locked));

    fixture.bucket.machine.wait(delete_grace_ms());
    fixture.bucket.machine.reclaim_all();
    assert_eq!(
        (fixture.references(), fixture.need()),
        (vec![fixture.reference.clone()], (FileStatus::Removed, 3))
    );
    assert!(fixture.count(None).others[0].is_abandoned);

    // Returns the number of chunks that a drain of node 1 must wait for, given the live nodes.
    let drain = |live: &[u64]| {
        let live = ids(live)
            .into_iter()
            .map(|node| (node, (NodeMode::Draining, Default::default())))
            .collect();
        let request = CountCopies { without: Some(NodeId(1)), after: None };
        crate::count_copies(&fixture.bucket.machine.access(), request, &live)
            .unwrap()
            .totals
            .under_replicated
    };
    assert_eq!([drain(&[]), drain(&[1])], [0, 1], "a copy that returns counts again");

    fixture.lock(false);
    assert_eq!(fixture.abandon(&[]), Ok(ReferenceFate::Deleted));
}

/// Abandoning one name of a lost blob leaves its other links and copies reported as at risk.
#[test]
fn giving_up_one_reference_does_not_silence_another() {
    let mut fixture = Fixture::new(ReferenceKind::File);
    let file = fixture.bucket.machine.stat("pics/d/a").unwrap();
    fixture.bucket.machine.link(file.inode, "pics/link").unwrap();
    fixture.bucket.machine.send(copy_of(&file, "copy", Expect::Absent)).unwrap();
    let names_at_risk = |fixture: &Fixture| {
        Vec::from_iter(fixture.count(None).files.iter().map(ToString::to_string))
    };

    // `abandon` takes the live nodes, so with none the file is lost. Each call deletes one of its
    // hard links: first `pics/d/a`, then `pics/link`. `copy` is another inode, and stays.
    fixture.abandon(&[]).unwrap();
    assert_eq!(names_at_risk(&fixture), ["pics/link", "copy"]);

    fixture.abandon(&[]).unwrap();
    assert_eq!(names_at_risk(&fixture), ["copy"]);

    fixture.bucket.machine.link(file.inode, "pics/restored").unwrap();
    assert_eq!(names_at_risk(&fixture), ["pics/restored", "copy"]);

    fixture.blob = fixture.bucket.machine.upload_blob("other", 1);
    assert_eq!(fixture.abandon(&[]), Err(Refusal::NotFound), "the lost chunk must be its own");
}

/// Abandoning an object's lost current version leaves a delete marker, so no older version
/// reappears.
#[test]
fn no_older_content_takes_the_place_of_a_current_version_that_is_abandoned() {
    let mut fixture = Fixture::new(ReferenceKind::OlderVersion);
    let file = fixture.bucket.machine.send(new_file("pics/d/a", Expect::Any, BYTES)).unwrap();
    fixture.reference.id = ReferenceId::Version(file.inode, file.commit);
    fixture.blob = file.blob.unwrap();

    assert_eq!(fixture.abandon(&[]), Ok(ReferenceFate::Deleted));
    // The delete marker (`-`) is now the latest version, above the older content 2.
    assert_eq!(fixture.bucket.versions()[..2], ["d/a=-", "d/a=2"]);
    assert_eq!(deleted_files(&fixture), 1);
}

/// A recovery drops only the blob references of clients: open uploads, and deleted files held open.
#[test]
fn a_recovery_keeps_every_reference_that_needs_no_client() {
    for kind in ReferenceKind::ALL {
        let mut fixture = Fixture::new(kind);

        recover(&mut fixture.bucket.machine, 1_800_000_000);
        fixture.bucket.machine.wait(PURGE_DELAY_MS);
        fixture.bucket.machine.reclaim_all();

        let stays = match kind {
            ReferenceKind::File
            | ReferenceKind::OlderVersion
            | ReferenceKind::Part
            | ReferenceKind::Trash
            | ReferenceKind::Snapshot
            | ReferenceKind::Displaced => true,
            ReferenceKind::Held | ReferenceKind::Upload => false,
        };
        assert_eq!(fixture.references(), Vec::from_iter(stays.then(|| fixture.reference.clone())));
    }
}

#[test]
fn versions_and_parts_are_listed_in_pages() {
    let mut machine = Machine::with_nodes(3);
    machine.signer = machine.add_signer("alice");
    let mut bucket = Bucket { id: machine.add_bucket("pics"), machine };
    bucket.change(BucketChange::Versioning(Versioning::Enabled)).unwrap();
    bucket.machine.signer = None;

    let many = LIST_PAGE_MAX + 1;
    bucket.machine.upload("pics/z", 1);
    let uploads = [bucket.start("a"), bucket.start("b")];
    for number in 0..many {
        bucket.put(["a", "z"][number % 2], 1);
        bucket.part(&uploads[usize::from(number == 0)], number as u16 + 1, 0).unwrap();
    }
    bucket.part(&uploads[0], 1, 0).unwrap();

    // Count all listed references, and the distinct ones.
    let counts = [ReferenceKind::OlderVersion, ReferenceKind::Part].map(|kind| {
        let items = all_references(&bucket.machine, kind, "pics/", false).unwrap();
        assert!(items.iter().all(|item| item.reference.name.as_bytes().len() == "pics/a".len()));
        (items.len(), BTreeSet::from_iter(items.into_iter().map(|item| item.reference)).len())
    });
    assert_eq!(counts, [(many - 1, many - 1), (many + 1, many + 1)]);

    assert_eq!(bucket.machine.row_count(KEPT_AS.number()), 2 * many);
}
