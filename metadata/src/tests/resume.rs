//! Resuming an interrupted upload.

use super::*;
use dfs_core::limit::RESUME_CANDIDATES_MAX;
use dfs_core::wire::metadata::{LocateUpload, RecordedChunk, ResumedUpload, UploadDifference};

const SIZE: u64 = 20 * CHUNK as u64;

/// Opens an upload of [`SIZE`] bytes, with its first group on nodes 1, 2 and 3.
fn open(machine: &mut Machine, nonce: u128, text: &str) -> BlobNumber {
    let request = CreateBlob { size_hint: Some(SIZE), ..create_request(nonce, text) };
    machine.create(request, &[1, 2, 3]).unwrap().blob
}

/// Returns a page of an open upload's groups, starting at the group `first`.
fn locate_from(
    machine: &Machine,
    blob: BlobNumber,
    nonce: u128,
    first: u32,
) -> Result<Vec<OpenGroup>, Refusal> {
    let request =
        LocateUpload { blob, nonce: UploadNonce(nonce), first: GroupIndex(first), limit: u32::MAX };
    query(locate_upload(&machine.state, &request))
}

/// Asserts that both the query and the log entry return `expected`, and that the state is
/// unchanged.
fn assert_no_takeover(machine: &mut Machine, request: TakeOverUpload, expected: FoundUpload) {
    let before = machine.state.pairs.clone();
    assert_eq!(
        crate::resumption_state(&machine.access(), &request).unwrap(),
        Some(expected.clone())
    );
    assert_eq!(machine.apply(request).unwrap(), expected);
    assert_eq!(machine.state.pairs, before);
}

#[test]
fn a_resumed_upload_is_closed_to_its_earlier_run() {
    let mut machine = Machine::with_nodes(3);
    let blob = open(&mut machine, 1, "a");
    // The first run (nonce 1) stores the 16 chunks of group 0, and places group 1.
    let reports =
        vec![report(0, 1, (0..16).map(|index| chunk(index, CHUNK, 0, &[1, 2])).collect())];
    machine
        .allocate(AllocateGroup { reports, ..allocate_request(blob, 1, 1, 1) }, &[1, 2, 3])
        .unwrap();

    let request = resume_request(2, "a", SIZE);
    // `None` means that the takeover needs a log entry.
    assert_eq!(crate::resumption_state(&machine.access(), &request).unwrap(), None);
    let resumption =
        FoundUpload::Resumed(ResumedUpload { blob, replication: 3, groups: 2, reported: 16 });
    assert_eq!(machine.apply(request.clone()).unwrap(), resumption);

    // A repetition returns the same result and changes nothing.
    assert_no_takeover(&mut machine, request, resumption);

    // The earlier run, with nonce 1, can no longer use the upload.
    let gone = Err(Refusal::UploadGone);
    assert_eq!(machine.allocate(allocate_request(blob, 1, 1, 2), &[1, 2]), gone);
    let last_reports = |epoch| {
        vec![report(1, epoch, (16..20).map(|index| chunk(index, CHUNK, 0, &[2, 3])).collect())]
    };
    let late_commit = machine.commit(finished_upload(blob, 1, SIZE, last_reports(1)));
    assert_eq!(late_commit.unwrap_err(), Refusal::UploadGone);
    assert_eq!(locate_from(&machine, blob, 1, 0).unwrap_err(), Refusal::UploadGone);

    // The new run, with nonce 2, completes it.
    machine.allocate(allocate_request(blob, 2, 1, 2), &[2, 3]).unwrap();
    let info = machine.commit(finished_upload(blob, 2, SIZE, last_reports(2))).unwrap();
    assert_eq!((info.blob, info.size), (Some(blob), SIZE));

    assert_no_takeover(&mut machine, resume_request(3, "b", SIZE), FoundUpload::Nothing);
    assert_eq!(machine.apply(resume_request(3, "a", SIZE)), Err(Refusal::NameExists));
    assert_eq!(
        machine.state.pairs.keys().filter(|key| key[0] == OPEN_UPLOADS.number()).count(),
        0,
        "nothing is left of it"
    );
}

#[test]
fn only_an_upload_of_the_same_source_with_the_same_parameters_is_resumed() {
    let mut machine = Machine::with_nodes(3);
    open(&mut machine, 1, "a");
    machine.create(create_request(2, "unsized"), &[1, 2, 3]).unwrap();

    let request = || resume_request(9, "a", SIZE);
    for (request, difference) in [
        (TakeOverUpload { size: SIZE + 1, ..request() }, UploadDifference::Size),
        (resume_request(9, "unsized", SIZE), UploadDifference::Size),
        (
            TakeOverUpload { source_time: WallTime(1).into(), ..request() },
            UploadDifference::Modified,
        ),
        (
            TakeOverUpload { chunk_size: ChunkSize::try_from(2 * CHUNK).unwrap(), ..request() },
            UploadDifference::ChunkSize,
        ),
        (TakeOverUpload { replication: Some(2), ..request() }, UploadDifference::Replication),
    ] {
        assert_no_takeover(&mut machine, request, FoundUpload::Other(difference));
    }
    for other in ["a/b", "b", "A"] {
        assert_no_takeover(&mut machine, resume_request(9, other, SIZE), FoundUpload::Nothing);
    }

    // An explicit replication factor matches if it equals the default.
    let outcome = machine.apply(TakeOverUpload { replication: Some(3), ..request() }).unwrap();
    assert!(matches!(outcome, FoundUpload::Resumed(_)), "{outcome:?}");

    let too_many = TakeOverUpload { replication: Some(4), ..request() };
    assert_eq!(
        machine.apply(TakeOverUpload { nonce: UploadNonce(10), ..too_many }),
        Err(Refusal::TooManyCopies { asked: 4, nodes: 3 })
    );
}

/// If the client compares the content itself, it may resume although the source's mtime has
/// changed.
#[test]
fn a_source_that_is_compared_may_have_another_modification_time() {
    let mut machine = Machine::with_nodes(3);
    let blob = open(&mut machine, 1, "a");
    let request = TakeOverUpload {
        source_time: WallTime(1).into(),
        compared: true,
        ..resume_request(2, "a", SIZE)
    };

    let other_size = TakeOverUpload { size: SIZE + 1, ..request.clone() };
    assert_no_takeover(&mut machine, other_size, FoundUpload::Other(UploadDifference::Size));

    let outcome = machine.apply(request);
    assert!(
        matches!(outcome, Ok(FoundUpload::Resumed(ref resumed)) if resumed.blob == blob),
        "{outcome:?}"
    );
    assert_eq!(
        UPLOADS.referred(&machine.state, UploadNonce(2)).unwrap().source_time,
        Some(WallTime(1).into())
    );
}

#[test]
fn an_upload_without_a_source_file_is_not_resumed() {
    let mut machine = Machine::with_nodes(3);
    // An append has no source file, and so no source modification time.
    machine
        .create(CreateBlob { size_hint: Some(SIZE), ..append_request(1, "a") }, &[1, 2, 3])
        .unwrap();

    let request = TakeOverUpload { compared: true, ..resume_request(2, "a", SIZE) };
    assert_no_takeover(&mut machine, request, FoundUpload::Nothing);
}

#[test]
fn the_newest_open_upload_is_resumed() {
    let mut machine = Machine::with_nodes(3);
    let older = open(&mut machine, 1, "a");
    let newer = open(&mut machine, 2, "a");
    // The newest upload states no size, so it cannot match.
    machine.create(create_request(3, "a"), &[1, 2, 3]).unwrap();
    let resumed_blob = |outcome| match outcome {
        FoundUpload::Resumed(resumed) => resumed.blob,
        other => panic!("{other:?}"),
    };

    assert_eq!(resumed_blob(machine.apply(resume_request(4, "a", SIZE)).unwrap()), newer);

    // Another run takes over, which locks out the previous run.
    assert_eq!(resumed_blob(machine.apply(resume_request(5, "a", SIZE)).unwrap()), newer);
    assert_eq!(
        machine.allocate(allocate_request(newer, 4, 1, 1), &[1, 2]),
        Err(Refusal::UploadGone)
    );
    assert!(
        machine.allocate(allocate_request(older, 1, 1, 1), &[1, 2]).is_ok(),
        "the older one is let alone"
    );
}

#[test]
fn the_search_for_an_upload_to_resume_is_limited() {
    let mut machine = Machine::with_nodes(3);
    open(&mut machine, 1, "a");
    // Hide that upload behind newer ones that state no size, and so do not match.
    for nonce in 0..RESUME_CANDIDATES_MAX as u128 {
        machine.create(create_request(100 + nonce, "a"), &[1, 2, 3]).unwrap();
    }

    assert_no_takeover(
        &mut machine,
        resume_request(9, "a", SIZE),
        FoundUpload::Other(UploadDifference::Size),
    );
}

#[test]
fn later_uploads_of_the_same_name_do_not_hide_an_upload() {
    let mut machine = Machine::with_nodes(3);
    let blobs = Vec::from_iter((0..300).map(|nonce| machine.open_replacing(nonce, "a")));

    // The two pages list all 300 uploads of `a`, newest first.
    let page = |after| {
        crate::list_uploads(
            &machine.access(),
            &ListUploads { prefix: "".into(), after, limit: 200 },
        )
        .unwrap()
    };
    let first = page(None);
    let second = page(first.uploads.last().map(|last| (last.name.clone(), last.blob)));
    assert!(first.more && !second.more);
    assert!(
        first
            .uploads
            .iter()
            .chain(&second.uploads)
            .map(|upload| upload.blob)
            .eq(blobs.into_iter().rev())
    );
}

#[test]
fn an_open_upload_shows_its_placements_and_the_chunks_that_are_safe() {
    let mut machine = Machine::with_nodes(4);
    let blob = open(&mut machine, 1, "a");
    // Report three chunks of group 0, and place it again on nodes 4 and 3. Then place group 1.
    let chunks =
        vec![chunk(0, CHUNK, 0, &[1, 2]), chunk(2, CHUNK, 0, &[2, 3]), chunk(5, 9, 0, &[2, 3])];
    let request =
        AllocateGroup { reports: vec![report(0, 1, chunks)], ..allocate_request(blob, 1, 0, 2) };
    machine.allocate(request, &[4, 3]).unwrap();
    machine.allocate(allocate_request(blob, 1, 1, 1), &[1, 4]).unwrap();

    let recorded = |index, length| RecordedChunk {
        index: ChunkIndex(index),
        epoch: Epoch(1),
        length,
        checksum: checksum(index, 0),
    };
    let groups = locate_from(&machine, blob, 1, 0).unwrap();
    assert_eq!(groups[0].allocation.nodes, ids(&[4, 3]));
    assert_eq!(
        (groups[0].allocation.epoch, groups[0].allocation.write_quorum.copies),
        (Epoch(2), 2)
    );
    assert_eq!(groups[0].chunks, [recorded(0, CHUNK), recorded(2, CHUNK), recorded(5, 9)]);
    assert_eq!((groups[1].allocation.nodes.clone(), groups[1].chunks.len()), (ids(&[1, 4]), 0));
    assert_eq!(locate_from(&machine, blob, 1, 1).unwrap(), groups[1..]);
    assert_eq!(locate_from(&machine, blob, 1, 2).unwrap(), []);

    // Node 1 registers with an empty store. Chunk 0 has one replica left, which is not enough.
    machine.register(1, 77, 77).unwrap();
    let groups = locate_from(&machine, blob, 1, 0).unwrap();
    assert_eq!(groups[0].chunks, [recorded(2, CHUNK), recorded(5, 9)]);
}

#[test]
fn a_page_of_an_open_upload_fits_a_message() {
    let mut machine = Machine::with_nodes(3);
    let blob = open(&mut machine, 1, "a");
    for group in 0..70 {
        let chunks = (0..16).map(|slot| chunk(group * 16 + slot, CHUNK, 0, &[1, 2, 3])).collect();
        let request = AllocateGroup {
            reports: vec![report(group, 1, chunks)],
            ..allocate_request(blob, 1, group + 1, 1)
        };
        machine.allocate(request, &[1, 2, 3]).unwrap();
    }

    // The upload has 71 groups, and a page holds 64.
    let groups = locate_from(&machine, blob, 1, 0).unwrap();
    assert_eq!(groups.len(), 64);
    let chunks: Vec<&Vec<RecordedChunk>> = groups.iter().map(|group| &group.chunks).collect();
    assert!(wire::encode(&chunks).len() < dfs_core::limit::MESSAGE_BYTES_MAX / 4);
}

#[test]
fn a_resumed_upload_replaces_a_file_that_came_later_only_on_request() {
    let mut machine = Machine::with_nodes(3);
    machine.upload("a", 1);
    let request = CreateBlob { size_hint: Some(SIZE), ..replace_request(1, "a") };
    let blob = machine.create(request, &[1, 2, 3]).unwrap().blob;

    // Another upload replaces the version that the first run saw.
    let other = machine.create(replace_request(2, "a"), &[1, 2, 3]).unwrap().blob;
    let reports = vec![report(0, 1, vec![chunk(0, 5, 0, &[1, 2])])];
    machine.commit(finished_upload(other, 2, 5, reports)).unwrap();

    // Only `resume_over` asks for permission to replace the file.
    assert_eq!(machine.apply(resume_request(3, "a", SIZE)), Err(Refusal::NameExists));
    let outcome = machine.resume(resume_over(3, "a", SIZE)).unwrap();
    assert!(matches!(outcome, FoundUpload::Resumed(resumed) if resumed.blob == blob));

    let full_chunks = |group: u32, count: u32| {
        let chunks = (0..count).map(|slot| chunk(group * 16 + slot, CHUNK, 0, &[1, 2])).collect();
        vec![report(group, 1, chunks)]
    };
    machine
        .allocate(
            AllocateGroup { reports: full_chunks(0, 16), ..allocate_request(blob, 3, 1, 1) },
            &[1, 2, 3],
        )
        .unwrap();
    machine.commit(finished_upload(blob, 3, SIZE, full_chunks(1, 4))).unwrap();
    assert_eq!(machine.stat("a").unwrap().blob, Some(blob));
}

/// Tests guarantees A20 and A21: late requests of a resumed upload change nothing, even after a
/// deletion.
#[test]
fn late_requests_of_a_resumed_upload_do_not_restore_a_deleted_file() {
    let mut machine = Machine::with_nodes(3);
    let request = CreateBlob { size_hint: Some(u64::from(CHUNK)), ..create_request(1, "a") };
    let blob = machine.create(request, &[1, 2, 3]).unwrap().blob;
    let resume = resume_request(2, "a", u64::from(CHUNK));
    machine.apply(resume.clone()).unwrap();
    let commit = finished_upload(
        blob,
        2,
        u64::from(CHUNK),
        vec![report(0, 1, vec![chunk(0, CHUNK, 0, &[1, 2])])],
    );
    let first_result = machine.commit(commit.clone());

    assert_eq!(machine.apply(resume.clone()), Err(Refusal::NameExists));
    machine.delete(1, "a").unwrap();

    let before = machine.state.pairs.clone();
    assert_eq!(machine.apply(resume).unwrap(), FoundUpload::Nothing);
    assert_eq!(machine.commit(commit), first_result, "the reply to a repeated request");
    assert_eq!(
        machine.allocate(allocate_request(blob, 2, 0, 2), &[1, 2]),
        Err(Refusal::UploadGone)
    );
    assert_eq!(machine.state.pairs, before);
    assert_eq!(machine.names(), [""; 0]);
}

/// Node 2 returns with an empty store, and is left out of the upload's placement until the next
/// epoch.
#[test]
fn a_node_with_another_store_is_not_asked_for_chunks_of_an_earlier_placement() {
    let mut machine = Machine::with_nodes(3);
    let blob = open(&mut machine, 1, "a");
    machine.register(2, 20, 99).unwrap();

    let nodes =
        |machine: &Machine| locate_from(machine, blob, 1, 0).unwrap()[0].allocation.nodes.clone();
    assert_eq!(nodes(&machine), ids(&[1, 3]));

    machine.allocate(allocate_request(blob, 1, 0, 2), &[1, 2, 3]).unwrap();
    assert_eq!(nodes(&machine), ids(&[1, 2, 3]), "it was placed anew since");
}
