//! Walks the list of references: each kind is named, listed, counted, changed, given up and recovered.

use super::super::recovery::recover;
use super::*;
use crate::limit::{INDEXED_REFERENCES_PER_ENTRY, LIST_PAGE_MAX, PURGE_DELAY_MS};
use crate::meta::record::{InodePlace, InodeRecord, Retention};
use crate::meta::state::INODES;
use crate::repair::FileStatus;

const BYTES: u64 = 10;

/// The bucket `pics` with a quota, and one reference in it.
struct Kept {
    bucket: Bucket,
    reference: BlobReference,
    blob: BlobNumber,
}

impl Kept {
    /// Makes a reference with the key `d/a`, and no other one with bytes.
    fn new(kind: ReferenceKind) -> Kept {
        let mut bucket = if kind == ReferenceKind::OlderVersion { Bucket::versioned() } else { Bucket::new() };
        bucket.machine.signer = None;
        let change = Quota { bytes: Some(1 << 30), files: None }.into();
        bucket.machine.once(SetQuota { target: by_name("pics"), change }).unwrap();
        let file = |bucket: &mut Bucket| bucket.machine.send(whole("pics/d/a", Expect::Any, BYTES)).unwrap();
        let (role, file) = match kind {
            ReferenceKind::File => (ReferenceRole::File, file(&mut bucket)),
            ReferenceKind::OlderVersion => {
                let file = file(&mut bucket);
                bucket.put("d/a", 2);
                (ReferenceRole::OlderVersion(ObjectVersion::Id(file.commit)), file)
            }
            ReferenceKind::Part => {
                let upload = bucket.start("d/a");
                (ReferenceRole::Part(upload.id, 7), bucket.part(&upload, 7, BYTES).unwrap())
            }
            ReferenceKind::Held => {
                let (file, machine) = (file(&mut bucket), &mut bucket.machine);
                let session = machine.once(OpenSession { label: String::new() }).unwrap();
                machine.apply(SetClaim { session, inode: file.inode, number: 1, locks: Some(Vec::new()) }).unwrap();
                machine.remove("pics/d/a");
                machine.wait(delete_grace_ms());
                machine.reclaim_all();
                (ReferenceRole::Held(session), file)
            }
            ReferenceKind::Trash => {
                file(&mut bucket);
                (ReferenceRole::Trash, bucket.machine.remove("pics/d/a"))
            }
            ReferenceKind::Displaced => {
                let file = file(&mut bucket);
                bucket.machine.send(punch(&file, 0..BYTES)).unwrap();
                (ReferenceRole::Displaced, file)
            }
            ReferenceKind::Snapshot => {
                let (file, machine) = (file(&mut bucket), &mut bucket.machine);
                let id = ReferenceId::Snapshot(file.inode, machine.take("pics", "s").unwrap().number);
                machine.remove("pics/d/a");
                machine.expire_all();
                let reference =
                    BlobReference { name: name("pics/.snapshots/s/d/a"), role: ReferenceRole::Snapshot, id };
                return Kept { bucket, reference, blob: file.blob.unwrap() };
            }
            ReferenceKind::Upload => {
                let create = CreateBlob { size_hint: Some(BYTES), ..create_request(1, "pics/d/a") };
                let blob = bucket.machine.create(create, &[1, 2, 3]).unwrap().blob;
                let reports = vec![report(0, 1, vec![chunk(0, BYTES as u32, 0, &[1, 2])])];
                bucket
                    .machine
                    .allocate(AllocateGroup { reports, ..allocate_request(blob, 1, 0, 1) }, &[1, 2, 3])
                    .unwrap();
                let reference = BlobReference {
                    name: name("pics/d/a"),
                    role: ReferenceRole::Upload,
                    id: ReferenceId::Upload(blob),
                };
                return Kept { bucket, reference, blob };
            }
        };
        let id = if kind == ReferenceKind::Displaced { ReferenceId::Displaced } else { ReferenceId::Version };
        let text = if kind == ReferenceKind::Held { format!("pics/#{}", file.inode) } else { "pics/d/a".to_owned() };
        let reference = BlobReference { name: name(&text), role, id: id(file.inode, file.commit) };
        Kept { bucket, reference, blob: file.blob.unwrap() }
    }

    fn references(&self) -> Vec<BlobReference> {
        self.bucket.machine.access().find_references(&FindReferences { blob: self.blob }).unwrap()
    }

    /// Returns what repair is asked for.
    fn need(&self) -> (FileStatus, u8) {
        let facts = group_facts(&self.bucket.machine.state, &[(self.blob, GroupIndex(0))]).unwrap();
        facts.first().map_or((FileStatus::Gone, 0), |group| (group.purpose, group.replication))
    }

    /// Counts the copies while no node is alive.
    fn count(&self, without: Option<NodeId>) -> CountedCopies {
        self.bucket.machine.access().count_copies(CountCopies { without, after: None }, &BTreeMap::new()).unwrap()
    }

    fn set_copies(&mut self, copies: Option<u8>) -> Result<(), Refusal> {
        self.bucket.machine.once(SetReferenceCopies { reference: self.reference.id, copies }).map(drop)
    }

    fn give_up(&mut self, present: &[u64]) -> Result<ReferenceFate, Refusal> {
        let request = GiveUp { reference: self.reference.id, lost: (self.blob, GroupIndex(0)) };
        Ok(self.bucket.machine.once(AbandonReference { request, present: ids(present).into_iter().collect() })?.fate)
    }

    fn lock(&mut self, is_held: bool) {
        let ReferenceRole::OlderVersion(version) = self.reference.role else { panic!("it is a version") };
        self.bucket.change(BucketChange::Locking(Locking::default())).unwrap();
        let (key, change) = (self.bucket.key("d/a"), ObjectChange::LegalHold(is_held));
        self.bucket.machine.once(ChangeObject { key, version: Some(version), change }).unwrap();
    }
}

fn listed(
    machine: &Machine,
    kind: ReferenceKind,
    prefix: &str,
    is_whole: bool,
) -> Result<Vec<ListedReference>, Refusal> {
    let names = ReferenceNames { prefix: prefix.into(), is_whole };
    let (mut request, mut all) = (ListReferences { kind, names, after: None }, Vec::new());
    loop {
        let page = query(machine.access().list_references(&request))?;
        all.extend(page.references);
        request.after = page.next;
        if request.after.is_none() {
            return Ok(all);
        }
    }
}

fn unnamed_kinds() -> impl Iterator<Item = ReferenceKind> {
    ReferenceKind::ALL.into_iter().filter(|kind| *kind != ReferenceKind::File)
}

#[test]
fn why_and_fsck_name_every_reference() {
    for kind in ReferenceKind::ALL {
        let kept = Kept::new(kind);
        assert_eq!(kept.references(), std::slice::from_ref(&kept.reference));
        let raises_alarm = match kind {
            ReferenceKind::File
            | ReferenceKind::OlderVersion
            | ReferenceKind::Part
            | ReferenceKind::Held
            | ReferenceKind::Snapshot => true,
            ReferenceKind::Trash | ReferenceKind::Displaced | ReferenceKind::Upload => false,
        };
        let CountedCopies { totals, files, others, .. } = kept.count(None);
        assert_eq!((totals.unavailable, kept.need().0 == FileStatus::Visible), (raises_alarm.into(), raises_alarm));
        let list = if raises_alarm { files } else { others.0 };
        let [file] = &list[..] else { panic!("{kind:?} is listed once") };
        assert_eq!(file.reference(), Some(&kept.reference));
        let at_level_1 = FileAtRisk { found: None.into(), ..file.clone() }.to_string();
        assert!(kind == ReferenceKind::Displaced || at_level_1 == kept.reference.to_string(), "{at_level_1}");
        assert_eq!(kept.count(Some(NodeId(1))).files[0].reference(), Some(&kept.reference), "a drain waits for it");
    }
}

#[test]
fn verify_finds_the_chunks_of_every_reference() {
    for kind in unnamed_kinds() {
        let Kept { bucket: Bucket { machine, .. }, reference, blob } = Kept::new(kind);
        for other in unnamed_kinds() {
            let is_made = |it: &ListedReference| it.reference == reference && it.may_read;
            for (prefix, has_it) in [("", true), ("pi", true), ("pics/", true), ("pics/e", false), ("pin", false)] {
                let found = listed(&machine, other, prefix, false).unwrap();
                assert_eq!(found.iter().any(is_made), has_it && other == kind, "{kind:?} below {prefix:?}");
            }
        }
        let has_name = !matches!(kind, ReferenceKind::Held | ReferenceKind::Displaced);
        let by_name = ["pics/d/a", "pics/d/"].map(|text| listed(&machine, kind, text, true).unwrap().len());
        assert_eq!(by_name, [has_name.into(), 0], "{kind:?}");
        let blobs =
            machine.access().list_kept_blobs(&ListKeptBlobs { reference: reference.id, after: None }).unwrap().blobs;
        assert_eq!(Vec::from_iter(blobs.iter().map(|it| (it.number, it.size))), [(blob, BYTES)]);
        let groups = match reference.id.inode() {
            Some(inode) => {
                query(machine.access().locate(&LocateGroups { inode, blob, first: GroupIndex(0), limit: 1 }))
            }
            None => query(machine.access().locate_open_blob(&LocateOpenBlob { blob, first: GroupIndex(0) })),
        };
        assert_eq!(groups.unwrap()[0].chunks.len(), 1);
    }
}

#[test]
fn references_are_listed_read_and_changed_only_with_rights() {
    for kind in unnamed_kinds() {
        let mut kept = Kept::new(kind);
        let blobs = ListKeptBlobs { reference: kept.reference.id, after: None };
        kept.bucket.machine.make_directory(1, "own").unwrap();
        kept.bucket.machine.grant("own", access::user("eve"), "all").unwrap();
        kept.bucket.machine.grant("pics", access::user("bob"), "list,read,write").unwrap();
        kept.bucket.machine.user = "eve";
        assert_eq!(listed(&kept.bucket.machine, kind, "", false), Ok(vec![]));
        assert!(matches!(listed(&kept.bucket.machine, kind, "pics/", false), Err(Refusal::AccessDenied { .. })));
        assert_eq!(query(kept.bucket.machine.access().list_kept_blobs(&blobs)), Err(Refusal::NotFound));
        kept.bucket.machine.user = "bob";
        let [found] = &listed(&kept.bucket.machine, kind, "", false).unwrap()[..] else { panic!("{kind:?}") };
        let may_read = kind != ReferenceKind::Upload;
        assert_eq!([found.may_read, kept.bucket.machine.access().list_kept_blobs(&blobs).is_ok()], [may_read; 2]);
        assert!(kept.set_copies(Some(1)).is_err());
        assert_eq!(kept.give_up(&[]), Err(Refusal::NotPermitted));
    }
}

#[test]
fn quotas_and_du_count_every_reference_as_the_list_says() {
    for kind in ReferenceKind::ALL {
        let shown = Kept::new(kind).bucket.machine.access().show_usage(&ShowUsage { target: by_name("pics") }).unwrap();
        let expected = match kind.quota_effect() {
            QuotaEffect::Used => [BYTES, 0],
            QuotaEffect::Reserved => [0, BYTES],
            QuotaEffect::Exempt => [0, 0],
        };
        assert_eq!([shown.quotas[0].used.bytes, shown.quotas[0].reserved.bytes], expected, "{kind:?}");
        let UnnamedUsage { kept_bytes, reserved_bytes, trash_bytes } = shown.usage.unnamed.unwrap();
        assert_eq!([shown.usage.stored_bytes + kept_bytes, reserved_bytes], expected, "{kind:?}");
        assert_eq!(trash_bytes, if kind == ReferenceKind::Trash { BYTES } else { 0 });
    }
}

#[test]
fn every_reference_follows_replication_or_goes_without_holding_up_a_drain() {
    for kind in ReferenceKind::ALL {
        let mut kept = Kept::new(kind);
        kept.bucket.machine.register(4, 4, 4).unwrap();
        kept.bucket.machine.once(SetReplication { target: by_name("pics"), copies: Some(4) }).unwrap();
        if kind.follows_replication() {
            for (asked, copies) in [(Some(1), 1), (None, 4)] {
                kept.set_copies(asked).unwrap();
                assert_eq!(kept.need().1, copies, "{kind:?}");
            }
        } else {
            assert_eq!(kept.set_copies(None), Err(Refusal::NotFound));
        }
        kept.bucket.machine.once(SetNodeMode { node: NodeId(4), mode: NodeMode::Draining }).unwrap();
        let lasts = match kind {
            ReferenceKind::File | ReferenceKind::OlderVersion => true,
            ReferenceKind::Part
            | ReferenceKind::Held
            | ReferenceKind::Trash
            | ReferenceKind::Displaced
            | ReferenceKind::Upload
            | ReferenceKind::Snapshot => false,
        };
        assert_eq!(kept.need().1, if lasts { 4 } else { 3 }, "{kind:?}");
    }
}

#[test]
fn a_locked_version_gets_more_copies_and_never_fewer() {
    let mut kept = Kept::new(ReferenceKind::OlderVersion);
    kept.set_copies(Some(2)).unwrap();
    kept.lock(true);
    assert_eq!([Some(1), None].map(|copies| kept.set_copies(copies)), [refused(BucketRefusal::Locked), Ok(())]);
    assert_eq!(kept.need().1, 3);
}

#[test]
fn the_copies_of_a_blob_fall_when_its_most_demanding_reference_goes() {
    for (level, left) in [(FormatLevel::FIRST, 3), (FormatLevel::SECOND, 1)] {
        let mut machine = Machine { is_checked: true, ..Machine::at_level(level, 3) };
        let file = machine.upload("wide", 1);
        machine.send(copy_of(&file, "thin", Expect::Absent)).unwrap();
        machine.once(SetReplication { target: by_name("thin"), copies: Some(1) }).unwrap();
        let copies = |machine: &Machine| BLOBS.referred(&machine.state, file.blob.unwrap()).unwrap().copies();
        machine.remove("wide");
        assert_eq!(copies(&machine), 3, "it can be restored");
        machine.wait(delete_grace_ms());
        machine.reclaim_all();
        assert_eq!(copies(&machine), left);
    }
}

/// Returns the number of files that only the trash keeps. It also lists older versions.
fn deleted_files(kept: &Kept) -> usize {
    let is_deleted =
        |record: &InodeRecord| matches!(record.place, InodePlace::Trash(key) if key.retention == Retention::Grace);
    let inodes = INODES.range(..).rows(&kept.bucket.machine.state, usize::MAX).unwrap();
    inodes.iter().filter(|(_, record)| record.version().is_some() && is_deleted(record)).count()
}

#[test]
fn every_reference_can_be_given_up_if_it_is_lost() {
    for kind in ReferenceKind::ALL {
        let mut kept = Kept::new(kind);
        assert_eq!(kept.give_up(&[2]), Ok(ReferenceFate::NotLost));
        assert_eq!(kept.references(), std::slice::from_ref(&kept.reference));
        let fate = match kind {
            ReferenceKind::File | ReferenceKind::OlderVersion => ReferenceFate::Deleted,
            ReferenceKind::Part | ReferenceKind::Upload => ReferenceFate::Discarded,
            ReferenceKind::Held | ReferenceKind::Trash | ReferenceKind::Displaced => ReferenceFate::Expires,
            ReferenceKind::Snapshot => ReferenceFate::InSnapshot,
        };
        assert_eq!(kept.give_up(&[3]), Ok(fate));
        let waits = [None, Some(NodeId(1))].map(|without| kept.count(without).totals.unavailable);
        assert_eq!(waits, [0, (kind == ReferenceKind::Displaced).into()], "{kind:?}");
        assert_eq!(
            deleted_files(&kept),
            matches!(fate, ReferenceFate::Deleted) as usize + (kind == ReferenceKind::Trash) as usize
        );
        kept.bucket.machine.wait(delete_grace_ms());
        kept.bucket.machine.reclaim_all();
        assert_eq!(kept.bucket.machine.rows_of(GIVEN_UP.number()), (kind == ReferenceKind::Held).into());
    }
}

#[test]
fn a_locked_version_that_is_given_up_stays_and_is_repaired() {
    let mut kept = Kept::new(ReferenceKind::OlderVersion);
    kept.lock(true);
    assert_eq!(kept.give_up(&[]), Ok(ReferenceFate::Locked));
    kept.bucket.machine.wait(delete_grace_ms());
    kept.bucket.machine.reclaim_all();
    assert_eq!((kept.references(), kept.need()), (vec![kept.reference.clone()], (FileStatus::Removed, 3)));
    assert!(kept.count(None).others[0].is_given_up());
    let drain = |live: &[u64]| {
        let live = ids(live).into_iter().map(|node| (node, (NodeMode::Draining, Default::default()))).collect();
        let request = CountCopies { without: Some(NodeId(1)), after: None };
        kept.bucket.machine.access().count_copies(request, &live).unwrap().totals.under_replicated
    };
    assert_eq!([drain(&[]), drain(&[1])], [0, 1], "a copy that returns counts again");
    kept.lock(false);
    assert_eq!(kept.give_up(&[]), Ok(ReferenceFate::Deleted));
}

#[test]
fn giving_up_one_reference_does_not_silence_another() {
    let mut kept = Kept::new(ReferenceKind::File);
    let file = kept.bucket.machine.stat("pics/d/a").unwrap();
    kept.bucket.machine.link(file.inode, "pics/link").unwrap();
    kept.bucket.machine.send(copy_of(&file, "copy", Expect::Absent)).unwrap();
    let named = |kept: &Kept| Vec::from_iter(kept.count(None).files.iter().map(ToString::to_string));
    kept.give_up(&[]).unwrap();
    assert_eq!(named(&kept), ["pics/link", "copy"]);
    kept.give_up(&[]).unwrap();
    assert_eq!(named(&kept), ["copy"]);
    kept.bucket.machine.link(file.inode, "pics/restored").unwrap();
    assert_eq!(named(&kept), ["pics/restored", "copy"]);
    kept.blob = kept.bucket.machine.upload_blob("other", 1);
    assert_eq!(kept.give_up(&[]), Err(Refusal::NotFound), "the lost chunk must be its own");
}

#[test]
fn no_older_content_takes_the_place_of_a_current_version_that_is_given_up() {
    let mut kept = Kept::new(ReferenceKind::OlderVersion);
    let file = kept.bucket.machine.send(whole("pics/d/a", Expect::Any, BYTES)).unwrap();
    (kept.reference.id, kept.blob) = (ReferenceId::Version(file.inode, file.commit), file.blob.unwrap());
    assert_eq!(kept.give_up(&[]), Ok(ReferenceFate::Deleted));
    assert_eq!(kept.bucket.versions()[..2], ["d/a=-", "d/a=2"]);
    assert_eq!(deleted_files(&kept), 1);
}

#[test]
fn a_recovery_keeps_every_reference_that_needs_no_client() {
    for kind in ReferenceKind::ALL {
        let mut kept = Kept::new(kind);
        recover(&mut kept.bucket.machine, 1_800_000_000);
        kept.bucket.machine.wait(PURGE_DELAY_MS);
        kept.bucket.machine.reclaim_all();
        let stays = match kind {
            ReferenceKind::File
            | ReferenceKind::OlderVersion
            | ReferenceKind::Part
            | ReferenceKind::Trash
            | ReferenceKind::Snapshot
            | ReferenceKind::Displaced => true,
            ReferenceKind::Held | ReferenceKind::Upload => false,
        };
        assert_eq!(kept.references(), Vec::from_iter(stays.then(|| kept.reference.clone())));
    }
}

#[test]
fn versions_and_parts_from_level_1_are_listed_in_pages_and_get_their_keys_after_the_upgrade() {
    let mut machine = Machine::at_level(FormatLevel::FIRST, 3);
    machine.signer = machine.add_signer("alice");
    let mut bucket = Bucket { id: machine.once(new_bucket("pics")).unwrap().directory, machine };
    bucket.change(BucketChange::Versioning(Versioning::Enabled)).unwrap();
    bucket.machine.signer = None;
    let many = LIST_PAGE_MAX.max(INDEXED_REFERENCES_PER_ENTRY) + 1;
    let file = bucket.machine.upload("pics/z", 1);
    let uploads = [bucket.start("a"), bucket.start("b")];
    for number in 0..many {
        bucket.put(["a", "z"][number % 2], 1);
        bucket.part(&uploads[usize::from(number == 0)], number as u16 + 1, 0).unwrap();
    }
    bucket.part(&uploads[0], 1, 0).unwrap();
    let counts = [ReferenceKind::OlderVersion, ReferenceKind::Part].map(|kind| {
        let found = listed(&bucket.machine, kind, "pics/", false).unwrap();
        assert!(found.iter().all(|it| it.reference.name.as_bytes().len() == "pics/a".len()));
        (found.len(), BTreeSet::from_iter(found.into_iter().map(|it| it.reference)).len())
    });
    assert_eq!(counts, [(many - 1, many - 1), (many + 1, many + 1)]);

    let (blob, id) = (file.blob.unwrap(), ReferenceId::Version(file.inode, file.commit));
    let reference =
        BlobReference { name: name("pics/z"), role: ReferenceRole::OlderVersion(ObjectVersion::Id(file.commit)), id };
    let mut kept = Kept { bucket, reference, blob };
    assert!(matches!(kept.set_copies(Some(1)), Err(Refusal::LevelTooLow { .. })));
    kept.bucket.machine.once(RaiseLevel { level: FormatLevel::SECOND }).unwrap();
    assert_eq!(kept.set_copies(Some(1)), Err(Refusal::Unavailable));
    kept.bucket.machine.reclaim_all();
    consistency::check(&kept.bucket.machine.state);
    assert_eq!(kept.bucket.machine.rows_of(KEPT_AS.number()), 2 * many);
    assert_eq!((kept.set_copies(Some(1)), kept.references()), (Ok(()), vec![kept.reference.clone()]));
}
