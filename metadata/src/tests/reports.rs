//! Chunk reports from clients, and late reports from primaries.

use super::*;
use dfs_core::limit::REPORTS_PER_HEARTBEAT_MAX;
use dfs_core::wire::membership::LateReport;

/// Submits a client's reports for the upload with nonce 1, without placing a new group.
fn submit(
    machine: &mut Machine,
    blob: BlobNumber,
    reports: Vec<GroupReport>,
) -> Result<Allocation, Refusal> {
    let request = AllocateGroup { reports, ..allocate_request(blob, 1, 0, 1) };
    machine.allocate(request, &[])
}

/// Converts a client's chunk report into a primary's late report.
fn late_report(blob: BlobNumber, epoch: u32, chunk: ChunkReport) -> LateReport {
    let ChunkReport { index, length, checksum, holders, .. } = chunk;
    LateReport { chunk: chunk_id(blob, index), epoch: Epoch(epoch), length, checksum, holders }
}

/// Records late reports from node 1.
fn record(machine: &mut Machine, reports: Vec<LateReport>) -> Result<(), Refusal> {
    machine.apply(RecordCopies { reporter: NodeId(1), incarnation: Incarnation(1), reports })
}

/// Lists the holders of a blob's first group as `(node, mask of held chunks)`.
fn held_chunks(machine: &Machine, blob: BlobNumber) -> Vec<(u64, u16)> {
    machine.locate(blob)[0].holders.iter().map(|holder| (holder.node.0, holder.held.0)).collect()
}

#[test]
fn a_report_that_does_not_fit_is_refused() {
    let mut machine = Machine::with_nodes(4);
    let blob = machine.open(1, "a");
    // Start with a full chunk 0 and a short chunk 5. `report` takes a group and an epoch, and
    // `chunk` takes an index, a length, a content and the holders.
    submit(
        &mut machine,
        blob,
        vec![report(0, 1, vec![chunk(0, CHUNK, 0, &[1, 2]), chunk(5, 9, 0, &[1, 2])])],
    )
    .unwrap();

    for (why, refusal, reports) in [
        ("one holder", Refusal::BadReport, report(0, 1, vec![chunk(1, CHUNK, 0, &[1])])),
        ("one holder twice", Refusal::BadReport, report(0, 1, vec![chunk(1, CHUNK, 0, &[1, 1])])),
        (
            "a holder outside the placement",
            Refusal::BadReport,
            report(0, 1, vec![chunk(1, CHUNK, 0, &[1, 4])]),
        ),
        ("other bytes", Refusal::BadReport, report(0, 1, vec![chunk(0, CHUNK, 1, &[1, 2])])),
        ("another length", Refusal::BadReport, report(0, 1, vec![chunk(5, 8, 0, &[1, 2])])),
        ("no bytes", Refusal::BadReport, report(0, 1, vec![chunk(1, 0, 0, &[1, 2])])),
        ("too many bytes", Refusal::BadReport, report(0, 1, vec![chunk(1, CHUNK + 1, 0, &[1, 2])])),
        ("a second short chunk", Refusal::BadReport, report(0, 1, vec![chunk(1, 9, 0, &[1, 2])])),
        (
            "a group without placement",
            Refusal::BadReport,
            report(1, 1, vec![chunk(16, CHUNK, 0, &[1, 2])]),
        ),
        (
            "another group's chunk",
            Refusal::Malformed,
            report(0, 1, vec![chunk(16, CHUNK, 0, &[1, 2])]),
        ),
        ("a chunk twice", Refusal::Malformed, report(0, 1, vec![chunk(1, CHUNK, 0, &[1, 2]); 2])),
        (
            "an epoch to come",
            Refusal::StaleEpoch { current: Epoch(1) },
            report(0, 2, vec![chunk(1, CHUNK, 0, &[1, 2])]),
        ),
    ] {
        assert_eq!(submit(&mut machine, blob, vec![reports]), Err(refusal), "{why}");
    }
}

#[test]
fn the_same_chunk_reported_again_adds_holders_and_counts_once() {
    let mut machine = Machine::with_nodes(3);
    let blob = machine.open(1, "a");

    // Chunk 0 is reported on nodes 1 and 2, and then on nodes 2 and 3.
    submit(&mut machine, blob, vec![report(0, 1, vec![chunk(0, CHUNK, 0, &[1, 2])])]).unwrap();
    submit(&mut machine, blob, vec![report(0, 1, vec![chunk(0, CHUNK, 0, &[2, 3])])]).unwrap();
    machine.commit(finished_upload(blob, 1, u64::from(CHUNK), vec![])).unwrap();

    // Each pair is (node, bit mask of the chunks that it holds).
    assert_eq!(held_chunks(&machine, blob), [(1, 1), (2, 1), (3, 1)]);
}

#[test]
fn a_chunk_of_an_old_epoch_is_refused_unless_it_was_recorded_then() {
    let mut machine = Machine::with_nodes(3);
    let blob = machine.open(1, "a");
    // Report chunk 0 in epoch 1, then place the group again in epoch 2.
    submit(&mut machine, blob, vec![report(0, 1, vec![chunk(0, CHUNK, 0, &[1, 2])])]).unwrap();
    machine.allocate(allocate_request(blob, 1, 0, 2), &[2, 3]).unwrap();

    // In the old epoch, the new chunk 1 is refused, but the known chunk 0 can still gain a holder.
    let stale = Refusal::StaleEpoch { current: Epoch(2) };
    let reports = vec![report(0, 1, vec![chunk(1, CHUNK, 0, &[1, 2])])];
    assert_eq!(submit(&mut machine, blob, reports), Err(stale.clone()));
    submit(&mut machine, blob, vec![report(0, 1, vec![chunk(0, CHUNK, 0, &[1, 3])])]).unwrap();

    // Once the chunk is rewritten in the current epoch, its old replicas no longer count.
    submit(&mut machine, blob, vec![report(0, 2, vec![chunk(0, CHUNK, 1, &[2, 3])])]).unwrap();
    assert_eq!(
        submit(&mut machine, blob, vec![report(0, 1, vec![chunk(0, CHUNK, 0, &[1, 2])])]),
        Err(stale)
    );

    machine.commit(finished_upload(blob, 1, u64::from(CHUNK), vec![])).unwrap();
    // Each pair is (node, bit mask of the chunks that it holds).
    assert_eq!(held_chunks(&machine, blob), [(2, 1), (3, 1)]);
    let group = &machine.locate(blob)[0];
    assert_eq!(
        (group.epoch, group.chunks[0].epoch, group.chunks[0].checksum),
        (Epoch(2), Epoch(2), checksum(0, 1))
    );
}

#[test]
fn chunks_of_one_group_keep_the_epochs_under_which_they_were_written() {
    let mut machine = Machine::with_nodes(4);
    let blob = machine.open(1, "a");

    // Chunks 0 and 2 are written in epoch 1. Chunk 1 follows in epoch 2, on nodes 4 and 2.
    let mut request = allocate_request(blob, 1, 0, 2);
    request.reports =
        vec![report(0, 1, vec![chunk(0, CHUNK, 0, &[1, 2]), chunk(2, CHUNK, 0, &[1, 3])])];
    machine.allocate(request, &[4, 2]).unwrap();
    submit(&mut machine, blob, vec![report(0, 2, vec![chunk(1, CHUNK, 0, &[4, 2])])]).unwrap();
    machine.commit(finished_upload(blob, 1, 3 * u64::from(CHUNK), vec![])).unwrap();

    let group = &machine.locate(blob)[0];
    let chunks: Vec<_> = group.chunks.iter().map(|chunk| (chunk.epoch.0, chunk.checksum)).collect();
    assert_eq!(chunks, [(1, checksum(0, 0)), (2, checksum(1, 0)), (1, checksum(2, 0))]);
    // Each pair is (node, bit mask of the chunks that it holds).
    assert_eq!(held_chunks(&machine, blob), [(1, 0b101), (2, 0b011), (3, 0b100), (4, 0b010)]);
}

/// Chunk 0 has 100 bytes in epoch 1. Epoch 2 rewrites it in full, so chunk 1 can be the short last
/// one.
#[test]
fn the_short_chunk_may_become_full_under_a_newer_epoch() {
    let mut machine = Machine::with_nodes(3);
    let blob = machine.open(1, "a");
    let mut request = allocate_request(blob, 1, 0, 2);
    request.reports = vec![report(0, 1, vec![chunk(0, 100, 0, &[1, 2])])];
    machine.allocate(request, &[1, 2, 3]).unwrap();

    let chunks = vec![chunk(0, CHUNK, 1, &[1, 2]), chunk(1, 7, 0, &[1, 2])];
    submit(&mut machine, blob, vec![report(0, 2, chunks)]).unwrap();
    machine.commit(finished_upload(blob, 1, u64::from(CHUNK) + 7, vec![])).unwrap();
}

#[test]
fn late_copies_are_added_to_open_and_committed_files() {
    let mut machine = Machine::with_nodes(4);
    let blob = machine.open(1, "a");

    // The client vanished before it reported chunk 0. Chunk 3 has only one replica, which is too
    // few to record it.
    let reports = vec![
        late_report(blob, 1, chunk(0, CHUNK, 0, &[1, 2])),
        late_report(blob, 1, chunk(3, CHUNK, 0, &[1])),
    ];
    assert_eq!(record(&mut machine, reports), Ok(()));

    // Reports with a wrong checksum, length, holder, epoch, chunk or blob are ignored.
    let invalid_reports = vec![
        late_report(blob, 1, chunk(0, CHUNK, 1, &[1, 3])),
        late_report(blob, 1, chunk(0, CHUNK - 1, 0, &[1, 3])),
        late_report(blob, 1, chunk(0, CHUNK, 0, &[1, 4])),
        late_report(blob, 2, chunk(0, CHUNK, 0, &[1, 3])),
        late_report(blob, 1, chunk(99, CHUNK, 0, &[1, 3])),
        late_report(BlobNumber(77), 1, chunk(0, CHUNK, 0, &[1, 3])),
    ];
    assert_eq!(record(&mut machine, invalid_reports.clone()), Ok(()));
    machine.commit(finished_upload(blob, 1, u64::from(CHUNK), vec![])).unwrap();
    // Each pair is (node, bit mask of the chunks that it holds).
    assert_eq!(held_chunks(&machine, blob), [(1, 1), (2, 1)]);

    assert_eq!(record(&mut machine, invalid_reports), Ok(()));
    assert_eq!(held_chunks(&machine, blob), [(1, 1), (2, 1)]);

    // After the commit, a valid report still adds node 3 as a holder of chunk 0.
    let new_chunk = late_report(blob, 1, chunk(3, CHUNK, 0, &[1, 2, 3]));
    assert_eq!(
        record(&mut machine, vec![new_chunk, late_report(blob, 1, chunk(0, CHUNK, 0, &[3]))]),
        Ok(())
    );
    assert_eq!(held_chunks(&machine, blob), [(1, 1), (2, 1), (3, 1)]);
    assert_eq!(machine.locate(blob)[0].chunks.len(), 1, "a committed file gets no new chunks");
}

#[test]
fn late_reports_of_an_old_incarnation_or_an_unknown_node_are_refused() {
    let mut machine = Machine::with_nodes(3);
    // Node 1 restarts, so its incarnation 1 is obsolete.
    machine.register(1, 99, 1).unwrap();
    assert_eq!(record(&mut machine, vec![]), Err(Refusal::StaleIncarnation));

    let stranger =
        RecordCopies { reporter: NodeId(9), incarnation: Incarnation(1), reports: vec![] };
    assert_eq!(machine.apply(stranger), Err(Refusal::StaleIncarnation));

    let too_many =
        vec![late_report(BlobNumber(1), 1, chunk(0, 1, 0, &[1])); REPORTS_PER_HEARTBEAT_MAX + 1];
    assert_eq!(record(&mut machine, too_many), Err(Refusal::Malformed));
}

#[test]
fn copies_on_a_store_that_is_gone_do_not_count() {
    let mut machine = Machine::with_nodes(3);
    let blob = machine.upload_blob("a", 2);
    // Each pair is (node, bit mask of the chunks that it holds).
    assert_eq!(held_chunks(&machine, blob), [(1, 0b11), (2, 0b11)]);

    machine.register(2, 50, 2).unwrap();
    assert_eq!(
        held_chunks(&machine, blob),
        [(1, 0b11), (2, 0b11)],
        "a restart with its store loses nothing"
    );

    // Node 2 returns with a new store.
    machine.register(2, 51, 777).unwrap();
    assert_eq!(held_chunks(&machine, blob), [(1, 0b11)]);

    // A late report for the old placement does not restore node 2's replica.
    assert!(record(&mut machine, vec![late_report(blob, 1, chunk(0, CHUNK, 0, &[2, 3]))]).is_ok());
    assert_eq!(held_chunks(&machine, blob), [(1, 0b11), (3, 0b01)]);

    // The new store counts for new placements.
    let blob = machine.upload_blob("b", 1);
    assert_eq!(held_chunks(&machine, blob), [(1, 1), (2, 1)]);
}

#[test]
fn a_late_report_of_an_old_store_does_not_hide_the_copies_on_the_new_one() {
    let mut machine = Machine::with_nodes(3);
    let blob = machine.open(1, "a");
    submit(&mut machine, blob, vec![report(0, 1, vec![chunk(0, CHUNK, 0, &[1, 2])])]).unwrap();

    // Node 2 returns with a new store, and receives chunk 1 in a new epoch.
    machine.register(2, 50, 777).unwrap();
    machine.allocate(allocate_request(blob, 1, 0, 2), &[2, 3]).unwrap();
    submit(&mut machine, blob, vec![report(0, 2, vec![chunk(1, CHUNK, 0, &[2, 3])])]).unwrap();

    // The late report lists chunk 0 on nodes 2 and 3. Only node 3's replica still exists.
    record(&mut machine, vec![late_report(blob, 1, chunk(0, CHUNK, 0, &[2, 3]))]).unwrap();
    machine.commit(finished_upload(blob, 1, 2 * u64::from(CHUNK), vec![])).unwrap();
    // Each pair is (node, bit mask of the chunks that it holds).
    assert_eq!(held_chunks(&machine, blob), [(1, 0b01), (2, 0b10), (3, 0b11)]);
}

/// Only the node that received a chunk from the client may report its replicas (guarantee A59).
#[test]
fn only_the_primary_of_a_chunk_may_report_it_late() {
    let mut machine = Machine::with_nodes(4);
    let blob = machine.open(1, "a");
    let report_from = |machine: &mut Machine, reporter, holders: &[u64]| {
        let reports = vec![late_report(blob, 1, chunk(1, CHUNK, 0, holders))];
        let command =
            RecordCopies { reporter: NodeId(reporter), incarnation: Incarnation(1), reports };
        assert_eq!(machine.apply(command), Ok(()));
    };
    let commit = finished_upload(
        blob,
        1,
        2 * u64::from(CHUNK),
        vec![report(0, 1, vec![chunk(0, CHUNK, 0, &[1, 2])])],
    );

    // The group is placed on nodes 1, 2 and 3, so node 2 is the primary of chunk 1.
    for other in [1, 3, 4] {
        report_from(&mut machine, other, &[1, 2]);
    }
    let incomplete = Refusal::Incomplete { reported: 1, expected: 2 };
    assert_eq!(
        machine.commit(commit.clone()),
        Err(incomplete),
        "only its primary makes a chunk known"
    );

    report_from(&mut machine, 2, &[1, 2]);
    machine.commit(commit).unwrap();

    for other in [1, 3, 4] {
        report_from(&mut machine, other, &[3]);
    }
    // Each pair is (node, bit mask of the chunks that it holds).
    assert_eq!(
        held_chunks(&machine, blob),
        [(1, 0b11), (2, 0b11)],
        "nobody else adds a copy to it"
    );

    report_from(&mut machine, 2, &[3]);
    assert_eq!(held_chunks(&machine, blob), [(1, 0b11), (2, 0b11), (3, 0b10)]);
}

#[test]
fn a_late_report_does_not_replace_a_chunk_that_was_written_again() {
    let mut machine = Machine::with_nodes(3);
    let blob = machine.open(1, "a");
    submit(&mut machine, blob, vec![report(0, 1, vec![chunk(0, CHUNK, 0, &[1, 2])])]).unwrap();
    machine.allocate(allocate_request(blob, 1, 0, 2), &[1, 2, 3]).unwrap();

    // An interrupted client wrote different content for chunk 0 in epoch 2, which node 1 reports
    // only now. The chunk from epoch 1 must stay.
    record(&mut machine, vec![late_report(blob, 2, chunk(0, CHUNK, 1, &[1, 2]))]).unwrap();
    machine.commit(finished_upload(blob, 1, u64::from(CHUNK), vec![])).unwrap();

    let chunks = &machine.locate(blob)[0].chunks;
    assert_eq!((chunks[0].epoch, chunks[0].checksum), (Epoch(1), chunk(0, CHUNK, 0, &[]).checksum));
}
