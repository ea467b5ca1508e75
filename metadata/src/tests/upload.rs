//! The steps of an upload: creating a blob, allocating its groups, and committing it.

use super::*;
use dfs_core::limit::{EDITED_FILE_BYTES_MAX, GROUPS_AHEAD_MAX, REPORT_GROUPS_MAX};
use dfs_core::placement::class::DiskClass;
use dfs_core::wire::membership::LateReport;

#[test]
fn nothing_is_possible_before_the_cluster_is_initialised() {
    let mut machine = Machine::default();
    assert_eq!(machine.create(create_request(1, "a"), &[]), Err(Refusal::Unavailable));
    assert_eq!(machine.register(1, 1, 1), Err(Refusal::Unavailable));
    assert_eq!(machine.delete(1, "a"), Err(Refusal::Unavailable));
}

#[test]
fn a_file_is_visible_only_once_it_is_committed() {
    let mut machine = Machine::with_nodes(3);
    let blob = machine.open(7, "a/b");
    assert_eq!(blob, BlobNumber(1));
    assert_eq!(machine.stat("a/b"), Err(Refusal::NotFound));
    assert_eq!(machine.row_count(INODES.number()), 0);
    assert_eq!(machine.names(), [""; 0]);

    let reports =
        vec![report(0, 1, vec![chunk(0, CHUNK, 0, &[1, 2, 3]), chunk(1, 10, 0, &[2, 3])])];
    let info = machine.commit(finished_upload(blob, 7, u64::from(CHUNK) + 10, reports)).unwrap();
    assert_eq!(
        (info.name.to_string().as_str(), info.size, info.replication),
        ("a/b", u64::from(CHUNK) + 10, 3)
    );
    assert_eq!(machine.stat("a/b"), Ok(info.clone()));
    assert_eq!(machine.by_id(info.inode), Ok(info.clone()));
    assert_eq!(machine.names(), ["a/b"]);

    let groups = machine.locate(blob);
    assert_eq!(groups[0].chunks.len(), 2);
    let held: Vec<_> =
        groups[0].holders.iter().map(|holder| (holder.node.0, holder.held.0)).collect();
    // Each pair is (node, bit mask of the chunks that it holds).
    assert_eq!(held, [(1, 0b01), (2, 0b11), (3, 0b11)]);
    assert!(groups[0].holders.iter().all(|holder| holder.verified.is_empty()));
    // The totals are [files, bytes, open uploads, storage nodes].
    assert_eq!(machine.totals(), [1, info.size, 0, 3]);
}

#[test]
fn a_repeated_request_returns_the_first_result_and_changes_nothing() {
    let mut machine = Machine::with_nodes(3);
    let created = machine.create(create_request(7, "a"), &[1, 2, 3]).unwrap();
    // Each retry has the same nonce (7). The different nodes that it proposes are ignored.
    assert_eq!(machine.create(create_request(7, "a"), &[3, 2]).unwrap(), created);

    let mut request = allocate_request(created.blob, 7, 0, 2);
    request.reports = vec![report(0, 1, vec![chunk(0, CHUNK, 0, &[1, 2])])];
    let allocation = machine.allocate(request.clone(), &[2, 3]).unwrap();
    assert_eq!((allocation.epoch, &allocation.nodes), (Epoch(2), &ids(&[2, 3])));
    let before = machine.state.pairs.clone();
    assert_eq!(machine.allocate(request.clone(), &[1, 3]).unwrap(), allocation);
    assert_eq!(machine.state.pairs, before);

    let commit = finished_upload(created.blob, 7, u64::from(CHUNK), vec![]);
    let info = machine.commit(commit.clone()).unwrap();
    let before = machine.state.pairs.clone();
    assert_eq!(machine.commit(commit).unwrap(), info);
    assert_eq!(machine.state.pairs, before);

    // After the commit, the upload accepts no allocation, and no commit with another nonce.
    assert_eq!(machine.allocate(request, &[1, 3]), Err(Refusal::UploadGone));
    assert_eq!(
        machine.commit(finished_upload(created.blob, 8, u64::from(CHUNK), vec![])),
        Err(Refusal::UploadGone)
    );
}

/// The leader can tell from a read whether an upload request needs a log entry or was already
/// applied.
#[test]
fn the_leader_knows_which_requests_need_an_entry() {
    let mut machine = Machine::with_nodes(3);
    let request = create_request(7, "a");
    let need =
        NodeNeed { replication: 3, write_quorum: WriteQuorum::anywhere(2), class: DiskClass::Hdd };
    let needed = PlacementNeed::Needed(need);
    assert_eq!(query(creation_state(&machine.state, &request)), Ok(needed));
    let created = machine.create(request.clone(), &[1, 2, 3]).unwrap();
    assert_eq!(
        query(creation_state(&machine.state, &request)),
        Ok(PlacementNeed::Done(created.clone()))
    );

    // Group 0 was placed at creation, so asking for it needs an entry only if it brings new
    // reports.
    let mut request = allocate_request(created.blob, 7, 0, 1);
    let first = created.first_group.unwrap();
    assert_eq!(
        query(allocation_state(&machine.state, &request)),
        Ok(PlacementNeed::Done(first.clone()))
    );

    request.reports = vec![report(0, 1, vec![chunk(0, CHUNK, 0, &[1, 2])])];
    let needed = PlacementNeed::Needed(need);
    assert_eq!(
        query(allocation_state(&machine.state, &request)),
        Ok(needed.clone()),
        "its reports are news"
    );
    machine.allocate(request.clone(), &[1, 2, 3]).unwrap();
    assert_eq!(query(allocation_state(&machine.state, &request)), Ok(PlacementNeed::Done(first)));

    let next = allocate_request(created.blob, 7, 1, 1);
    assert_eq!(query(allocation_state(&machine.state, &next)), Ok(needed));
    let stranger = allocate_request(created.blob, 8, 1, 1);
    assert_eq!(query(allocation_state(&machine.state, &stranger)), Err(Refusal::UploadGone));

    machine.upload("d/e", 1);
    for (text, refusal) in [("d", Refusal::NameConflict), ("d/e", Refusal::NameExists)] {
        assert_eq!(query(creation_state(&machine.state, &create_request(9, text))), Err(refusal));
    }
}

#[test]
fn taken_and_impossible_names_are_refused_at_create_and_at_commit() {
    let mut machine = Machine::with_nodes(3);
    // Open three uploads while their names are free. The new file `a/b` then conflicts with each.
    let uploads: Vec<_> = ["a/b", "a", "a/b/c"].into_iter().zip(1..).collect();
    let blobs: Vec<_> = uploads.iter().map(|(text, nonce)| machine.open(*nonce, text)).collect();
    machine.upload("a/b", 1);

    let refusals = [Refusal::NameExists, Refusal::NameConflict, Refusal::NameConflict];
    for (((text, nonce), blob), refusal) in uploads.into_iter().zip(blobs).zip(refusals) {
        assert_eq!(
            machine.create(create_request(nonce + 10, text), &[1, 2, 3]),
            Err(refusal.clone()),
            "{text}"
        );
        let reports = vec![report(0, 1, vec![chunk(0, CHUNK, 0, &[1, 2])])];
        assert_eq!(
            machine.commit(finished_upload(blob, nonce, u64::from(CHUNK), reports)),
            Err(refusal),
            "{text}"
        );
    }
    assert_eq!(machine.names(), ["a/b"]);
}

#[test]
fn more_copies_than_nodes_and_impossible_placements_are_refused() {
    let mut machine = Machine::with_nodes(3);
    let with_copies = |copies| CreateBlob { replication: Some(copies), ..create_request(1, "a") };

    assert_eq!(
        machine.create(with_copies(4), &[1, 2, 3]),
        Err(Refusal::TooManyCopies { asked: 4, nodes: 3 })
    );
    assert_eq!(machine.create(with_copies(0), &[1, 2, 3]), Err(Refusal::Malformed));

    let too_few = Err(Refusal::TooFewNodes { needed: 2, available: 1 });
    assert_eq!(machine.create(with_copies(3), &[1]), too_few);
    let no_nodes = Err(Refusal::TooFewNodes { needed: 2, available: 0 });
    assert_eq!(
        machine.create(with_copies(3), &[]),
        no_nodes,
        "only an empty file needs no placement"
    );

    // A placement must not have a duplicate or unknown node.
    for nodes in [&[1, 1][..], &[1, 9], &[1, 2, 3, 3]] {
        assert_eq!(machine.create(with_copies(3), nodes), Err(Refusal::Malformed), "{nodes:?}");
    }
    assert_eq!(
        machine.create(with_copies(2), &[1, 2, 3]),
        Err(Refusal::Malformed),
        "more nodes than copies"
    );
    assert_eq!(machine.create(with_copies(1), &[3]).unwrap().replication, 1);
}

#[test]
fn a_cluster_accepts_files_while_it_has_a_write_quorum_of_nodes() {
    let mut machine = Machine::with_nodes(2);
    assert_eq!(machine.create(create_request(1, "a"), &[1, 2]).unwrap().replication, 3);
}

#[test]
fn an_empty_file_has_no_groups() {
    let mut machine = Machine::with_nodes(0);
    let request = CreateBlob { size_hint: Some(0), ..create_request(1, "empty") };
    let created = machine.create(request, &[]).unwrap();
    assert_eq!(created.first_group, None);

    // The upload has no chunks, so it can be committed with 0 bytes, but not with 1.
    let incomplete = Refusal::Incomplete { reported: 0, expected: 1 };
    assert_eq!(machine.commit(finished_upload(created.blob, 1, 1, vec![])), Err(incomplete));

    let info = machine.commit(finished_upload(created.blob, 1, 0, vec![])).unwrap();
    assert_eq!((info.size, info.blob, info.extents), (0, None, 0));
    assert_eq!(machine.bytes_of(&[BLOBS.number(), GROUPS.number()]), 0);
    assert_eq!(
        machine.once(new_file("other", Expect::Absent, 0)).unwrap().file.size,
        0,
        "it needs no upload"
    );
}

#[test]
fn groups_are_placed_in_order_and_epochs_rise_by_one() {
    let mut machine = Machine::with_nodes(3);
    let blob = machine.open(1, "a");
    // Group 0 is in epoch 1. Only its epoch 2, or group 1 in epoch 1, may follow.
    for (group, epoch) in [(2, 1), (1, 2), (1, 0), (0, 3), (u32::MAX, 1)] {
        let result = machine.allocate(allocate_request(blob, 1, group, epoch), &[1, 2, 3]);
        assert_eq!(result, Err(Refusal::Malformed), "group {group}, epoch {epoch}");
    }

    let allocation = machine.allocate(allocate_request(blob, 1, 0, 2), &[3, 1]).unwrap();
    assert_eq!((allocation.epoch, allocation.nodes), (Epoch(2), ids(&[3, 1])));
    let older = machine.allocate(allocate_request(blob, 1, 0, 1), &[2, 1]).unwrap();
    assert_eq!(
        (older.epoch, older.nodes),
        (Epoch(2), ids(&[3, 1])),
        "an epoch that was passed is answered as it is"
    );
    assert_eq!(
        machine.allocate(allocate_request(blob, 1, 1, 1), &[1, 2]).unwrap().epoch,
        Epoch::FIRST
    );

    // A wrong nonce or an unknown blob finds no upload.
    assert_eq!(
        machine.allocate(allocate_request(blob, 2, 2, 1), &[1, 2]),
        Err(Refusal::UploadGone)
    );
    assert_eq!(
        machine.allocate(allocate_request(BlobNumber(9), 1, 2, 1), &[1, 2]),
        Err(Refusal::UploadGone)
    );
}

#[test]
fn groups_placed_in_advance_are_limited_and_deleted_by_the_commit() {
    let mut machine = Machine::with_nodes(3);
    let blob = machine.open(1, "a");
    for group in 1..GROUPS_AHEAD_MAX {
        machine.allocate(allocate_request(blob, 1, group, 1), &[1, 2]).unwrap();
    }
    let one_too_many = machine.allocate(allocate_request(blob, 1, GROUPS_AHEAD_MAX, 1), &[1, 2]);
    assert_eq!(one_too_many, Err(Refusal::Malformed));

    // Reporting a chunk allows one more group.
    let mut request = allocate_request(blob, 1, GROUPS_AHEAD_MAX, 1);
    request.reports = vec![report(0, 1, vec![chunk(0, CHUNK, 0, &[1, 2])])];
    machine.allocate(request, &[1, 2]).unwrap();

    machine.commit(finished_upload(blob, 1, u64::from(CHUNK), vec![])).unwrap();
    assert_eq!(machine.state.pairs.keys().filter(|key| key[0] == GROUPS.number()).count(), 1);
    assert_eq!(machine.locate(blob).len(), 1);
}

#[test]
fn an_incomplete_upload_cannot_be_committed() {
    let full = |index| chunk(index, CHUNK, 0, &[1, 2]);
    let size = u64::from(CHUNK);
    // In each case the chunks do not match the committed size. The last two numbers are the
    // reported and expected chunk counts in the refusal.
    for (chunks, size, reported, expected) in [
        (vec![], 1, 0, 1),
        (vec![full(0)], 0, 1, 0),
        (vec![full(0)], size + 1, 1, 2),
        (vec![full(0)], size - 1, 1, 1),
        (vec![full(0), full(2)], 3 * size, 2, 3),
        (vec![full(0), full(2)], 2 * size, 2, 2),
        (vec![full(0), chunk(1, 9, 0, &[1, 2])], size + 8, 2, 2),
        (vec![full(0), chunk(1, 9, 0, &[1, 2])], 2 * size, 2, 2),
        (vec![chunk(0, 9, 0, &[1, 2]), full(1)], size + 9, 2, 2),
        (vec![full(0)], EDITED_FILE_BYTES_MAX, 1, EDITED_FILE_BYTES_MAX / size),
    ] {
        let mut machine = Machine::with_nodes(3);
        let blob = machine.open(1, "a");

        let refusal = Err(Refusal::Incomplete { reported, expected });
        let text = format!("{chunks:?} as {size} bytes");
        assert_eq!(
            machine.commit(finished_upload(blob, 1, size, vec![report(0, 1, chunks)])),
            refusal,
            "{text}"
        );
        assert_eq!(machine.names(), [""; 0]);
    }
}

#[test]
fn a_commit_reads_no_more_for_a_large_file_than_for_a_small_one() {
    // Uploads `groups` full groups of 16 chunks, and returns the number of reads in the commit.
    let gets = |groups: u32| {
        let mut machine = Machine::with_nodes(3);
        let blob = machine.open(1, "a");
        for group in 1..=groups {
            let mut request = allocate_request(blob, 1, group, 1);
            let chunks =
                (0..16).map(|slot| chunk((group - 1) * 16 + slot, CHUNK, 0, &[1, 2, 3])).collect();
            request.reports = vec![report(group - 1, 1, chunks)];
            machine.allocate(request, &[1, 2, 3]).unwrap();
        }

        machine.state.gets.set(0);
        machine
            .commit(finished_upload(blob, 1, u64::from(groups) * 16 * u64::from(CHUNK), vec![]))
            .unwrap();
        machine.state.gets.get()
    };

    // The census samples at most 16 groups of a blob.
    assert_eq!(gets(16), gets(200));
}

#[test]
fn a_request_with_too_many_reports_is_malformed() {
    let mut machine = Machine::with_nodes(3);
    let blob = machine.open(1, "a");
    let reports = vec![report(0, 1, vec![]); REPORT_GROUPS_MAX + 1];
    assert_eq!(machine.commit(finished_upload(blob, 1, 0, reports)), Err(Refusal::Malformed));
}

#[test]
fn an_entry_that_is_too_large_is_refused_before_it_is_proposed() {
    // A chunk with 30,000 holders makes the entry too large.
    let reports = vec![report(0, 1, vec![chunk(0, 1, 0, &[u64::MAX; 30_000])])];
    let upload = CheckedUpload::Open(finished_upload(BlobNumber(1), 1, 1, reports));
    let command = request_key(1, 0).of(new_file("a", Expect::Any, 1).with_upload(Some(upload)));

    assert_eq!(
        Entry::new(ClusterTime(0), Default::default(), Caller::Cluster, command).check_size(),
        Err(Refusal::TooLarge)
    );
    assert_eq!(
        Entry::new(ClusterTime(0), Default::default(), Caller::Cluster, Tick).check_size(),
        Ok(())
    );
}

#[test]
fn a_commit_is_refused_if_reported_chunks_have_lost_copies() {
    let mut machine = Machine::with_nodes(4);
    let blob = machine.open(1, "a");
    let other = machine.open(2, "b");
    let first = vec![report(0, 1, vec![chunk(0, CHUNK, 7, &[1, 2])])];
    machine
        .allocate(AllocateGroup { reports: first, ..allocate_request(blob, 1, 0, 1) }, &[])
        .unwrap();

    // Node 2 loses its store, which leaves one replica.
    machine.register(2, 20, 99).unwrap();
    let commit = finished_upload(blob, 1, u64::from(CHUNK), Vec::new());
    assert_eq!(machine.commit(commit.clone()), Err(Refusal::CopiesPending { chunks: 1 }));

    // If node 1 loses its store too, the chunk cannot be repaired.
    let mut fork = machine.clone();
    fork.register(1, 21, 98).unwrap();
    assert_eq!(fork.commit(commit.clone()), Err(Refusal::CopiesLost));

    // Reporting the replica on the lost store again does not help.
    let repeated_reports = vec![report(0, 1, vec![chunk(0, CHUNK, 7, &[1, 2])])];
    assert_eq!(
        machine.commit(FinishedUpload { reports: repeated_reports, ..commit.clone() }),
        Err(Refusal::CopiesPending { chunks: 1 })
    );

    let reports_with_node_3 = vec![report(0, 1, vec![chunk(0, CHUNK, 7, &[1, 3])])];
    assert_eq!(
        machine.commit(FinishedUpload { reports: reports_with_node_3, ..commit }).unwrap().size,
        u64::from(CHUNK)
    );

    // The lost replicas do not affect another upload.
    let other_reports = vec![report(0, 1, vec![chunk(0, CHUNK, 8, &[1, 3])])];
    assert!(machine.commit(finished_upload(other, 2, u64::from(CHUNK), other_reports)).is_ok());
}

#[test]
fn the_random_part_of_a_blob_id_is_chosen_once_and_checked() {
    let mut machine = Machine::with_nodes(3);
    let create = |random| CreateUpload::new(create_request(1, "a"), ids(&[1, 2, 3]), random);
    let created = machine.apply(create(5)).unwrap();

    // The leader draws a new random number for a retry, but the blob keeps the first one.
    assert_eq!(machine.apply(create(6)).unwrap(), created);
    let digest = |command| {
        Entry::new(ClusterTime(0), Default::default(), Caller::Cluster, command).request_digest()
    };
    assert_eq!(digest(create(5)), digest(create(6)));

    let blob = created.first_group.unwrap().blob;
    assert_eq!(blob, BlobId { number: created.blob, random: 5 });

    // A late report counts only if its blob id has the right random part.
    let chunk_report = chunk(0, CHUNK, 0, &[1, 2]);
    let late = |random| LateReport {
        chunk: ChunkId { blob: BlobId { random, ..blob }, index: ChunkIndex(0) },
        epoch: Epoch(1),
        length: chunk_report.length,
        checksum: chunk_report.checksum,
        holders: chunk_report.holders.clone(),
    };
    let reports = |random| RecordCopies {
        reporter: NodeId(1),
        incarnation: Incarnation(1),
        reports: vec![late(random)],
    };
    let commit = finished_upload(created.blob, 1, u64::from(CHUNK), vec![]);

    machine.apply(reports(6)).unwrap();
    assert_eq!(
        machine.commit(commit.clone()),
        Err(Refusal::Incomplete { reported: 0, expected: 1 })
    );

    machine.apply(reports(5)).unwrap();
    machine.commit(commit).unwrap();
    assert_eq!(machine.locate(created.blob)[0].blob, blob);
}
