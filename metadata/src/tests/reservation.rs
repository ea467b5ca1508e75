//! An open upload reserves quota, and releases exactly that amount when it ends.

use super::super::commit::small_file::preparation_state;
use super::super::inode::usage;
use super::quota::{assert_over_quota, bytes, files};
use super::recovery::recover;
use super::*;
use dfs_core::limit::{CHUNK_BYTES_MAX, UNREPORTED_BYTES_MAX};
use dfs_core::wire::membership::LateReport;

const BYTES: u64 = CHUNK as u64;

/// Opens an upload that announces its size.
fn announce(
    machine: &mut Machine,
    nonce: u128,
    text: &str,
    size: u64,
) -> Result<BlobNumber, Refusal> {
    Ok(machine
        .create(CreateBlob { size_hint: Some(size), ..replace_request(nonce, text) }, &[1, 2, 3])?
        .blob)
}

/// Returns the bytes and the number of files that open uploads reserve in a directory.
fn reserved(machine: &Machine, text: &str) -> (i128, i128) {
    let reserved = usage::charges(&machine.state, machine.inode(text)).unwrap().reserved;
    (reserved.bytes, reserved.files)
}

/// Returns a finished upload that consists of one chunk of `size` bytes.
fn one_chunk(blob: BlobNumber, nonce: u128, size: u32) -> FinishedUpload {
    finished_upload(blob, nonce, size.into(), vec![report(0, 1, vec![chunk(0, size, 0, &[1, 2])])])
}

/// Of 100 concurrent uploads, the quota admits ten, and all ten can then commit.
#[test]
fn of_a_hundred_uploads_at_once_only_those_open_that_fit_and_all_of_these_commit() {
    for quota in [bytes(1050), files(10)] {
        let mut machine = Machine::with_quota(quota);
        let open =
            |nonce| Some((announce(&mut machine, nonce, &format!("q/{nonce}"), 100).ok()?, nonce));
        let uploads: Vec<_> = (0..100).filter_map(open).collect();
        assert_eq!((uploads.len(), reserved(&machine, "q")), (10, (1000, 10)));
        assert_eq!(assert_over_quota(machine.store("q/small", 51)).used, 0);

        for (blob, nonce) in uploads {
            machine.commit(one_chunk(blob, nonce, 100)).unwrap();
        }
        // The usage is (bytes, files).
        assert_eq!((machine.used("q"), reserved(&machine, "q")), ((1000, 10), (0, 0)));
    }
}

/// An upload that announces 1 byte is still charged for all the chunks that it reports.
#[test]
fn reported_bytes_are_reserved_whatever_was_announced() {
    let mut machine = Machine::with_quota(bytes(2 * BYTES));
    let blob = announce(&mut machine, 1, "q/a", 1).unwrap();
    // Reports `chunks` full chunks, and asks to place `group`. The quota has space for two chunks.
    let next_group = |machine: &mut Machine, group, chunks: u32| {
        let reports =
            vec![report(0, 1, (0..chunks).map(|index| chunk(index, CHUNK, 0, &[1, 2])).collect())];
        machine
            .allocate(AllocateGroup { reports, ..allocate_request(blob, 1, group, 1) }, &[1, 2, 3])
    };

    assert_over_quota(next_group(&mut machine, 1, 3));
    next_group(&mut machine, 1, 2).unwrap();
    assert_eq!(reserved(&machine, "q"), (2 * i128::from(CHUNK), 1));

    // The client does not report a chunk, but the chunk's primary does.
    let chunk = chunk_id(blob, ChunkIndex(3));
    let checksum = checksum(3, 0);
    let reports =
        vec![LateReport { chunk, epoch: Epoch(1), length: CHUNK, checksum, holders: ids(&[1, 2]) }];
    let late = RecordCopies { reporter: NodeId(1), incarnation: Incarnation(1), reports };
    machine.execute(Entry { caller: Caller::Cluster, ..machine.entry(late) }).unwrap();
    assert_eq!(reserved(&machine, "q").0, 2 * i128::from(CHUNK), "the quota has not admitted it");
    assert_over_quota(next_group(&mut machine, 2, 0));
}

/// Only one upload at a time may use the quota of the file that it will replace.
#[test]
fn a_file_that_is_to_be_replaced_is_credited_once() {
    let mut machine = Machine::with_quota(Quota { bytes: Some(100), files: Some(2) });
    machine.store("q/a", 90).unwrap();

    assert_over_quota(announce(&mut machine, 1, "q/a", 101));
    let blob = announce(&mut machine, 1, "q/a", 100).unwrap();
    assert_over_quota(announce(&mut machine, 2, "q/a", 1));

    // If the upload is committed under another name, the old file stays and the quota is exceeded.
    let other_commit = new_file("q/b", Expect::Any, 100)
        .with_upload(Some(CheckedUpload::Open(one_chunk(blob, 1, 100))));
    assert_over_quota(machine.once(other_commit));
    machine.commit(one_chunk(blob, 1, 100)).unwrap();

    // Even above its quota, the directory allows one smaller replacement.
    machine.set_quota("q", bytes(50));
    machine.reclaim_all();
    machine.wait(dfs_core::limit::PURGE_DELAY_MS);
    machine.reclaim_all();
    announce(&mut machine, 3, "q/a", 60).unwrap();
    assert_over_quota(announce(&mut machine, 4, "q/a", 60));
}

#[test]
fn a_small_file_is_refused_before_its_bytes_are_sent() {
    let machine = Machine::with_quota(bytes(100));
    let CreateBlob { target, chunk_size, .. } = create_request(1, "q/a");
    let prepare = |size| PrepareBlob {
        target: target.clone(),
        chunk_size,
        replication: None,
        size,
        spares: 0,
        slow_primaries: Vec::new(),
    };

    query(preparation_state(&machine.state, &prepare(100))).unwrap();
    assert_over_quota(query(preparation_state(&machine.state, &prepare(101))));
}

/// A commit, abort, expiry or recovery releases an upload's reserved quota, even if its directory
/// moved.
#[test]
fn each_end_of_an_upload_gives_back_its_reservation_also_after_a_move() {
    let ends: [fn(&mut Machine, BlobNumber); 4] = [
        |machine, blob| drop(machine.commit(one_chunk(blob, 1, 5)).unwrap()),
        |machine, blob| assert_eq!(machine.apply(AbortUpload { blob, nonce: None }), Ok(true)),
        |machine, _| {
            machine.wait(ClusterSettings::default().upload_expiry_ms);
            machine
                .apply(ReclaimSpace {
                    expired_uploads: vec![UploadNonce(1)],
                    ..ReclaimSpace::default()
                })
                .unwrap();
        },
        |machine, _| assert_eq!(recover(machine, 1_800_000_000), 1),
    ];

    for end in ends {
        let mut machine = Machine::with_quota(bytes(100));
        machine.set_quota("q/inner", bytes(100));
        let blob = announce(&mut machine, 1, "q/inner/a", 70).unwrap();
        machine.once(move_of("q/inner", "moved")).unwrap();
        // The upload's 70 bytes and one file stay reserved in both directories that were above it.
        assert_eq!([reserved(&machine, "q"), reserved(&machine, "moved")], [(70, 1); 2]);

        end(&mut machine, blob);
        assert_eq!(
            [CHARGES.number(), ALLOTMENTS.number()].map(|table| machine.row_count(table)),
            [0, 0]
        );
    }
}

#[test]
fn an_aborted_upload_is_freed_unless_another_run_has_resumed_it() {
    let mut machine = Machine::with_quota(bytes(100));
    let blob = announce(&mut machine, 1, "q/a", 70).unwrap();
    // Resuming changes the upload's nonce from 1 to 2, so only nonce 2 can abort it.
    machine.resume(resume_over(2, "q/a", 70)).unwrap();

    let abort = |machine: &mut Machine, nonce| {
        machine.apply(AbortUpload { blob, nonce: Some(UploadNonce(nonce)) })
    };
    assert_eq!([1, 2, 2].map(|nonce| abort(&mut machine, nonce)), [Ok(false), Ok(true), Ok(false)]);
    assert_eq!(machine.commit(one_chunk(blob, 2, 70)), Err(Refusal::UploadGone));
    assert_eq!(freed_blobs(&machine.state, 0, u64::MAX).unwrap().blobs[0].number, blob);

    // A committed blob cannot be aborted.
    let committed_blob = machine.store("q/b", 1).unwrap().blob.unwrap();
    assert_eq!(machine.apply(AbortUpload { blob: committed_blob, nonce: None }), Ok(false));
}

/// A user gets no more placements while too many of her placed bytes are not yet reported as
/// stored.
#[test]
fn a_user_gets_storage_nodes_for_a_limited_number_of_unreported_bytes() {
    let mut machine = Machine::checked();
    machine.grant("/", Principal::Group("everyone".to_owned()), "write").unwrap();
    let chunk_size = ChunkSize::try_from(CHUNK_BYTES_MAX).unwrap();
    let as_user = |machine: &mut Machine, user: &str, command: Proposal| {
        machine.execute(Entry { caller: Caller::Client(user.to_owned()), ..machine.entry(command) })
    };
    let open = |nonce| {
        CreateUpload::new(
            CreateBlob { chunk_size, ..create_request(nonce, "a") },
            ids(&[1, 2]),
            RANDOM,
        )
        .into()
    };

    let Ok(Outcome::CreateUpload(CreatedUpload { blob, .. })) =
        as_user(&mut machine, "eve", open(1))
    else {
        panic!()
    };

    // Eve places groups of 16 chunks up to her limit, and reports none of them.
    let place = |group| PlaceGroup::new(allocate_request(blob, 1, group, 1), ids(&[1, 2])).into();
    let groups = u32::try_from(UNREPORTED_BYTES_MAX / (16 * u64::from(CHUNK_BYTES_MAX))).unwrap();
    for group in 1..groups {
        as_user(&mut machine, "eve", place(group)).unwrap();
    }
    assert_eq!(as_user(&mut machine, "eve", place(groups)), Err(Refusal::TooManyUploads));
    assert_eq!(as_user(&mut machine, "eve", open(2)), Err(Refusal::TooManyUploads));

    // The limit is per user, and aborting an upload releases its share.
    as_user(&mut machine, "bob", open(3)).unwrap();
    as_user(&mut machine, "eve", AbortUpload { blob, nonce: None }.into()).unwrap();
    as_user(&mut machine, "eve", open(2)).unwrap();
}

/// Chunks that mallory stores without reporting them count against her own limit, not the shared
/// quota.
#[test]
fn chunks_that_only_storage_nodes_report_count_for_their_user_and_not_for_its_neighbours() {
    let mut machine = Machine::with_quota(bytes(3 * BYTES));
    machine.set_quota("q/mallory", bytes(100));
    machine.grant("q/mallory", Principal::User("mallory".to_owned()), "write").unwrap();
    machine.user = "mallory";
    let blob = machine.open(1, "q/mallory/a");
    machine.user = ADMIN;

    // Node 1 is the primary of every third chunk.
    for index in [0, 3, 6, 9] {
        let chunk = chunk_id(blob, ChunkIndex(index));
        let checksum = checksum(index, 0);
        let reports = vec![LateReport {
            chunk,
            epoch: Epoch(1),
            length: CHUNK,
            checksum,
            holders: ids(&[1, 2]),
        }];
        machine
            .apply(RecordCopies { reporter: NodeId(1), incarnation: Incarnation(1), reports })
            .unwrap();
    }

    // Her whole group of 16 chunks still counts as unreported, so alice can use all of `q`'s quota.
    // Mallory gets no further group.
    let key = ("mallory".to_owned(), inspect::Resource::UnreportedBytes);
    assert_eq!(ALLOTMENTS.get(&machine.state, key).unwrap(), Some(16 * BYTES));
    machine.store("q/alice", 3 * BYTES).unwrap();
    assert_over_quota(machine.allocate(allocate_request(blob, 1, 1, 1), &[1, 2, 3]));
}
