use super::*;
use dfs_core::model::refusal::Refusal;
use dfs_core::placement::quorum::WriteQuorum;
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::BlobId;
use dfs_core::types::mask::ChunkMask;
use dfs_core::types::unit::ChunkSize;
use dfs_transport::exchange::CallError;
use dfs_transport::world::World;

const PATIENCE: UploadTimeouts = UploadTimeouts {
    group: Duration::from_secs(30),
    overload: Duration::from_secs(600),
    node_first: Duration::from_millis(750),
    node_max: Duration::from_secs(5),
};

fn node(id: u64) -> NodeAddress {
    NodeAddress {
        node: NodeId(id),
        address: ([127, 0, 0, 1], 7000 + u16::try_from(id).unwrap()).into(),
    }
}

/// Returns a placement of a group of chunks on `nodes`, with a write quorum of two.
fn placement(group: u32, epoch: u32, nodes: &[u64]) -> GroupPlacement {
    GroupPlacement {
        blob: BlobId { number: BlobNumber(1), random: 3 },
        group: GroupIndex(group),
        epoch: Epoch(epoch),
        chunk_size: ChunkSize::default(),
        write_quorum: WriteQuorum::anywhere(2),
        domains: vec![Default::default(); nodes.len()],
        nodes: nodes.iter().copied().map(node).collect(),
        tokens: Vec::new(),
    }
}

/// Creates a plan whose first group is already placed on nodes 1, 2 and 3.
fn plan(chunks_total: Option<u64>, parallel: usize) -> UploadPlan {
    let mut plan = UploadPlan::new(
        BlobNumber(1),
        UploadNonce(2),
        chunks_total,
        parallel,
        PATIENCE,
        Arc::default(),
    );
    plan.handle_placed(placement(0, 1, &[1, 2, 3])).unwrap();
    plan
}

/// Returns the acknowledgement of a chunk that nodes 1 and 2 have stored.
fn written() -> ChunkWritten {
    ChunkWritten { checksum: Digest([0; 32]), holders: vec![NodeId(1), NodeId(2)], proofs: vec![] }
}

/// The steps that a plan asks for before it has to wait.
struct Steps {
    placements: Vec<AllocateGroup>,
    sends: Vec<ChunkWrite>,
    /// When the next step is due, if the plan waits for a timer.
    wake_at: Option<Instant>,
}

/// Takes all steps that are possible at `now`.
fn steps(plan: &mut UploadPlan, now: Instant) -> Steps {
    let mut placements = Vec::new();
    let mut sends = Vec::new();
    loop {
        match plan.next_step(now, &[]) {
            UploadStep::Place(request) => placements.push(request),
            UploadStep::Write(send) => sends.push(send),
            UploadStep::Wait(wake_at) => return Steps { placements, sends, wake_at },
        }
    }
}

/// Reports a failed write to the plan. Returns the other chunks whose transfers must stop.
fn fail(
    plan: &mut UploadPlan,
    send: &ChunkWrite,
    failure: TransferFailure,
    now: Instant,
) -> Result<Vec<ChunkIndex>, ClientError> {
    let entropy = World::production("test").entropy;
    let reaction = Reaction::to(&failure, send.primary.node);
    plan.handle_failed(send, failure, &reaction, now, &entropy)
}

/// Runs an upload of `total` chunks without failures.
///
/// Returns the placement requests and the last reports of durable chunks.
fn run(total: u32, is_size_known: bool) -> (Vec<AllocateGroup>, Vec<GroupReport>) {
    let now = Instant::now();
    let parallel = 4;
    let chunk_bytes = 10;
    let mut plan = plan(is_size_known.then_some(u64::from(total)), parallel);
    let mut requests = Vec::new();
    let mut chunks_read = 0;

    while !plan.is_complete() {
        if chunks_read < total {
            plan.handle_missing(ChunkIndex(chunks_read), chunk_bytes);
            chunks_read += 1;
        } else {
            plan.handle_end();
        }

        // Act as the cluster: acknowledge every write, and place every group on nodes 1 to 3.
        let Steps { placements, sends, .. } = steps(&mut plan, now);
        for send in &sends {
            plan.handle_written(send, written());
        }
        for request in placements {
            plan.handle_placed(placement(request.group.0, request.epoch.0, &[1, 2, 3])).unwrap();
            requests.push(request);
        }
    }

    let last_reports = plan.take_last_reports();
    (requests, last_reports)
}

#[tokio::test(start_paused = true)]
async fn each_group_is_placed_once_and_each_chunk_reported_once() {
    for is_size_known in [true, false] {
        for total in [1, 15, 16, 17, 32, 33, 100] {
            let (requests, last_reports) = run(total, is_size_known);
            // A group has 16 chunks. Group 0 is placed from the start, so it needs no request.
            let groups: Vec<u32> = requests.iter().map(|request| request.group.0).collect();
            assert_eq!(
                groups,
                (1..total.div_ceil(16)).collect::<Vec<_>>(),
                "{total} chunks, known: {is_size_known}"
            );

            let mut reported_chunks: Vec<u32> = requests
                .iter()
                .flat_map(|request| &request.reports)
                .chain(&last_reports)
                .flat_map(|group| group.chunks.iter().map(|chunk| chunk.index.0))
                .collect();
            reported_chunks.sort_unstable();
            assert_eq!(reported_chunks, (0..total).collect::<Vec<_>>());
        }
    }
}

/// If the file's size is known, the plan requests the next group's placement ahead of time.
#[tokio::test(start_paused = true)]
async fn a_group_is_asked_for_ahead_where_the_size_is_known() {
    // The file has 40 chunks, in groups of 16. Only the first chunk has been read so far.
    let mut plan = plan(Some(40), 4);
    plan.handle_missing(ChunkIndex(0), 10);

    let Steps { placements, sends, .. } = steps(&mut plan, Instant::now());
    assert_eq!(placements.iter().map(|request| request.group.0).collect::<Vec<_>>(), [1]);
    assert_eq!(sends.len(), 1);
}

/// The primary rotates from chunk to chunk, and at most `parallel` chunks are in flight.
#[tokio::test(start_paused = true)]
async fn primaries_take_turns_and_no_more_chunks_travel_than_asked() {
    let parallel = 4;
    let mut plan = plan(None, parallel);
    for index in 0..6 {
        plan.handle_missing(ChunkIndex(index), 10);
    }

    let sends = steps(&mut plan, Instant::now()).sends;
    assert_eq!(sends.iter().map(|send| send.primary.node.0).collect::<Vec<_>>(), [1, 2, 3, 1]);
    assert_eq!(sends[1].primary, node(2));

    plan.handle_written(&sends[0], written());
    let next_sends = steps(&mut plan, Instant::now()).sends;
    assert_eq!(next_sends.iter().map(|send| send.request.index.0).collect::<Vec<_>>(), [4]);
}

/// After a primary fails, its group gets a new placement, and only unacknowledged chunks are
/// resent.
#[tokio::test(start_paused = true)]
async fn a_dead_primary_gets_its_group_another_placement_and_durable_chunks_stay() {
    let now = Instant::now();
    // Send six 10-byte chunks of a file of unknown size, all in parallel.
    let mut plan = plan(None, 6);
    for index in 0..6 {
        plan.handle_missing(ChunkIndex(index), 10);
    }
    let sends = steps(&mut plan, now).sends;
    plan.handle_written(&sends[1], written());

    // Chunks 0 and 3 have node 1 as their primary.
    let stopped_chunks =
        fail(&mut plan, &sends[0], TransferFailure::Call(CallError::TimedOut), now).unwrap();
    assert_eq!(stopped_chunks, [ChunkIndex(3)]);

    // The plan waits for the other transfers before it asks for a new placement.
    let early_steps = steps(&mut plan, now);
    assert!(early_steps.placements.is_empty() && early_steps.sends.is_empty());
    for position in [2, 4] {
        plan.handle_written(&sends[position], written());
    }
    assert_eq!(fail(&mut plan, &sends[5], TransferFailure::Stalled, now).unwrap(), []);

    let placements = steps(&mut plan, now).placements;
    assert_eq!(placements.len(), 1);
    assert_eq!(placements[0].epoch, Epoch(2));
    assert_eq!(placements[0].reports[0].epoch, Epoch(1));
    assert_eq!(placements[0].reports[0].chunks.len(), 3);

    // Place group 0 on nodes 2 and 3, under epoch 2.
    plan.handle_placed(placement(0, 2, &[2, 3])).unwrap();
    let sends = steps(&mut plan, now).sends;
    assert_eq!(sends.iter().map(|send| send.request.index.0).collect::<Vec<_>>(), [0, 3, 5]);
    assert!(
        sends
            .iter()
            .all(|send| send.request.placement.epoch == Epoch(2) && send.primary.node != NodeId(1))
    );
}

#[tokio::test(start_paused = true)]
async fn a_busy_primary_is_tried_again_later_but_not_for_ever() {
    let mut now = Instant::now();
    let chunks_total = None;
    let parallel = 6;
    let chunk_bytes = 10;
    let mut plan = plan(chunks_total, parallel);
    plan.handle_missing(ChunkIndex(0), chunk_bytes);

    // After each refusal, the plan pauses and then retries with the same placement.
    for _ in 0..BUSY_TRIES {
        let Steps { placements, sends, .. } = steps(&mut plan, now);
        assert!(placements.is_empty());
        let busy = TransferFailure::Call(CallError::Refused(Refusal::Overloaded));
        fail(&mut plan, &sends[0], busy, now).unwrap();

        let Steps { sends, wake_at, .. } = steps(&mut plan, now);
        assert!(sends.is_empty());
        now = wake_at.expect("there is something to wait for");
    }

    // After one more refusal, the plan asks for a new placement.
    let sends = steps(&mut plan, now).sends;
    fail(&mut plan, &sends[0], TransferFailure::Call(CallError::Refused(Refusal::Overloaded)), now)
        .unwrap();
    let placements = steps(&mut plan, now + PATIENCE.group).placements;
    assert_eq!(placements[0].epoch, Epoch(2));
}

#[tokio::test(start_paused = true)]
async fn a_group_that_never_succeeds_fails_the_upload_in_bounded_time() {
    assert!(time_to_fail(&TransferFailure::Stalled) < PATIENCE.group + Duration::from_secs(2));
}

#[tokio::test(start_paused = true)]
async fn an_upload_waits_longer_for_overloaded_nodes() {
    let expected_time = PATIENCE.overload..PATIENCE.overload + Duration::from_secs(2);
    assert!(expected_time.contains(&time_to_fail(&TransferFailure::OVERLOADED)));
}

/// Returns how long an upload retries if each write ends with `failure`.
fn time_to_fail(failure: &TransferFailure) -> Duration {
    let start = Instant::now();
    let mut now = start;
    let chunks_total = None;
    let parallel = 1;
    let chunk_bytes = 10;
    let mut plan = plan(chunks_total, parallel);
    plan.handle_missing(ChunkIndex(0), chunk_bytes);

    // Grant every placement, fail every write and skip every pause, until the plan gives up.
    let error = loop {
        let Steps { placements, sends, wake_at } = steps(&mut plan, now);
        if let Some(request) = placements.first() {
            plan.handle_placed(placement(0, request.epoch.0, &[1, 2, 3])).unwrap();
        } else if let Some(send) = sends.first() {
            if let Err(error) = fail(&mut plan, send, failure.clone(), now) {
                break error;
            }
        } else {
            now = wake_at.expect("there is something to wait for");
        }
    };

    assert!(matches!(error, ClientError::ChunkUnwritable { .. }));
    now - start
}

/// The plan stops placing new groups when one request could no longer report all unfinished ones.
#[tokio::test(start_paused = true)]
async fn a_stuck_group_never_leaves_more_reports_than_one_request_takes() {
    let now = Instant::now();
    let chunks_total = None;
    let parallel = 32;
    let mut plan = plan(chunks_total, parallel);
    let mut stuck_chunks = 0;

    // Upload 20 groups, and leave one chunk of each group unacknowledged.
    for index in 0..16 * 20 {
        plan.handle_missing(ChunkIndex(index), 10);
        let Steps { placements, sends, .. } = steps(&mut plan, now);
        for send in sends {
            if send.request.index.slot() == 7 {
                stuck_chunks += 1;
            } else {
                plan.handle_written(&send, written());
            }
        }

        for request in placements {
            assert!(request.reports.len() <= REPORT_GROUPS_MAX);
            plan.handle_placed(placement(request.group.0, 1, &[1, 2, 3])).unwrap();
        }
        assert!(
            plan.groups.values().filter(|group| group.placement.is_some()).count()
                <= REPORT_GROUPS_MAX
        );
    }

    assert_eq!(stuck_chunks, REPORT_GROUPS_MAX);
    assert!(plan.take_last_reports().len() <= REPORT_GROUPS_MAX);
}

/// The plan rejects invalid placements from the leader.
#[tokio::test(start_paused = true)]
async fn a_placement_that_cannot_be_is_not_believed() {
    // `placement` takes the group, the epoch and the nodes. One node is too few for the write
    // quorum.
    let mut fresh_plan =
        UploadPlan::new(BlobNumber(1), UploadNonce(2), None, 4, PATIENCE, Arc::default());
    assert!(fresh_plan.handle_placed(placement(0, 1, &[1])).is_err());

    // This plan already has a placement with the same epoch.
    assert!(plan(None, 4).handle_placed(placement(0, 1, &[1, 2, 3])).is_err());
}

/// The requests that a resumed upload sent.
#[derive(Debug, Default, PartialEq)]
struct SentRequests {
    /// The group index and epoch of each placement request.
    placements: Vec<(u32, Epoch)>,
    /// The chunk index and epoch of each write.
    writes: Vec<(u32, Epoch)>,
}

/// Resumes an upload of `total` chunks and runs it to completion.
fn resume(resume_state: ResumeState, total: u32) -> SentRequests {
    let resume_state = Arc::new(resume_state);
    let mut plan = UploadPlan::new(
        BlobNumber(1),
        UploadNonce(2),
        Some(total.into()),
        4,
        PATIENCE,
        Arc::clone(&resume_state),
    );
    let mut requests = SentRequests::default();

    for index in (0..total).map(ChunkIndex) {
        if resume_state.has(index) {
            plan.handle_stored(index);
        } else {
            plan.handle_missing(index, 10);
        }

        // Grant every placement and acknowledge every write, until the plan is idle.
        loop {
            let Steps { placements, sends, .. } = steps(&mut plan, Instant::now());
            if placements.is_empty() && sends.is_empty() {
                break;
            }

            for request in placements {
                requests.placements.push((request.group.0, request.epoch));
                plan.handle_placed(placement(request.group.0, request.epoch.0, &[1, 2, 3]))
                    .unwrap();
            }
            for send in sends {
                requests.writes.push((send.request.index.0, send.request.placement.epoch));
                plan.handle_written(&send, written());
            }
        }

        let idle_groups = plan.groups.values().filter(|group| group.pending.is_empty()).count();
        assert!(idle_groups <= 2, "groups that are done are not kept: {idle_groups}");
    }

    plan.handle_end();
    assert!(plan.is_complete());
    requests
}

/// A resumed upload sends only its missing chunks, under each incomplete group's next epoch.
#[tokio::test(start_paused = true)]
async fn what_an_earlier_run_left_is_not_sent_again_and_what_it_lacks_goes_under_another_epoch() {
    let mask = |slots: &[u32]| {
        slots.iter().fold(ChunkMask::EMPTY, |mask, slot| mask.union(ChunkMask::of(*slot)))
    };
    // Four groups of 16 chunks were placed. Group 1 (epoch 1) lacks two chunks, and group 3
    // (epoch 7) has only its first three. Groups 4 and 5 are not placed yet.
    let all_but_two: Vec<u32> = (0..16).filter(|slot| ![3, 15].contains(slot)).collect();
    let resume_state = ResumeState::of(4, &[(1, 1, mask(&all_but_two)), (3, 7, mask(&[0, 1, 2]))]);

    let requests = resume(resume_state, 16 * 5 + 2);

    assert_eq!(requests.placements, [(1, Epoch(2)), (3, Epoch(8)), (4, Epoch(1)), (5, Epoch(1))]);
    let mut expected = vec![(19, Epoch(2)), (31, Epoch(2))];
    expected.extend((51..64).map(|index| (index, Epoch(8))));
    expected.extend((64..82).map(|index| (index, Epoch(1))));
    assert_eq!(requests.writes, expected);
}

/// Resuming an upload whose chunks are all stored sends no placement or write request.
#[tokio::test(start_paused = true)]
async fn an_upload_that_is_all_there_asks_for_nothing() {
    // Three complete groups hold all 40 chunks. The second upload is empty.
    assert_eq!(resume(ResumeState::of(3, &[]), 40), SentRequests::default());
    assert_eq!(resume(ResumeState::of(0, &[]), 0), SentRequests::default());
}

#[tokio::test(start_paused = true)]
async fn a_chunk_with_other_bytes_is_sent_again_under_another_epoch() {
    // Both groups are stored, but chunks 5 and 6, written under epoch 3, differ from the source.
    let resume_state = Arc::new(ResumeState::of(2, &[]));
    let mut plan =
        UploadPlan::new(BlobNumber(1), UploadNonce(2), Some(32), 4, PATIENCE, resume_state);
    for index in (0..32).map(ChunkIndex) {
        if [5, 6].contains(&index.0) {
            plan.handle_differs(index, Epoch(3));
            plan.handle_missing(index, 10);
        } else {
            plan.handle_stored(index);
        }
    }
    plan.handle_end();

    // The plan asks to place group 0 again, under epoch 4.
    let placements = steps(&mut plan, Instant::now()).placements;
    assert_eq!(
        placements.iter().map(|request| (request.group.0, request.epoch.0)).collect::<Vec<_>>(),
        [(0, 4)]
    );

    plan.handle_placed(placement(0, 4, &[1, 2, 3])).unwrap();
    let sends = steps(&mut plan, Instant::now()).sends;
    assert_eq!(sends.iter().map(|send| send.request.index.0).collect::<Vec<_>>(), [5, 6]);
    assert!(!plan.is_complete());

    for send in &sends {
        plan.handle_written(send, written());
    }
    assert!(plan.is_complete() && plan.groups.is_empty());
}

/// The write timeout doubles after each failed placement, up to a limit, and resets on success.
#[tokio::test(start_paused = true)]
async fn patience_with_a_node_doubles_with_each_vain_placement_and_starts_again_with_success() {
    let mut now = Instant::now();
    // Upload two 10-byte chunks, one at a time.
    let mut plan = plan(None, 1);
    plan.handle_missing(ChunkIndex(0), 10);
    plan.handle_missing(ChunkIndex(1), 10);

    // The first chunk stalls four times and then succeeds.
    let mut timeouts_ms = Vec::new();
    while timeouts_ms.len() < 5 {
        let Steps { placements, sends, wake_at } = steps(&mut plan, now);
        if let Some(request) = placements.first() {
            plan.handle_placed(placement(0, request.epoch.0, &[1, 2, 3])).unwrap();
        } else if let Some(send) = sends.first() {
            assert_eq!(u128::from(send.request.patience_ms), send.patience.as_millis());
            timeouts_ms.push(send.request.patience_ms);
            match timeouts_ms.len() {
                5 => plan.handle_written(send, written()),
                _ => drop(fail(&mut plan, send, TransferFailure::Stalled, now).unwrap()),
            }
        } else {
            now = wake_at.expect("there is something to wait for");
        }
    }
    assert_eq!(timeouts_ms, [750, 1500, 3000, 5000, 5000]);

    let sends = steps(&mut plan, now).sends;
    assert_eq!(sends[0].request.patience_ms, 750);
}

/// When a node fails in one group, the other groups that use it get new placements too.
#[tokio::test(start_paused = true)]
async fn a_node_that_failed_in_one_group_is_not_met_again_in_the_next() {
    let now = Instant::now();
    // The file has three groups of 16 chunks. Group 0 is already placed on nodes 1, 2 and 3.
    let mut plan = plan(Some(48), 32);
    for index in 0..18 {
        plan.handle_missing(ChunkIndex(index), 10);
    }

    // Place groups 1 and 2 as well. `placement` takes the group, the epoch and the nodes.
    let Steps { placements, sends, .. } = steps(&mut plan, now);
    assert_eq!((placements.len(), placements[0].group), (1, GroupIndex(1)));
    plan.handle_placed(placement(1, 1, &[2, 1, 4])).unwrap();

    let Steps { placements, sends: next_sends, .. } = steps(&mut plan, now);
    plan.handle_placed(placement(2, 1, &[3, 4, 5])).unwrap();
    assert_eq!((placements[0].group, next_sends.len()), (GroupIndex(2), 2));

    // The transfer of chunk 0 finds that node 1 is dead. Chunk 17 of the next group is being sent
    // to the same node.
    let stopped_chunks = fail(&mut plan, &sends[0], TransferFailure::Stalled, now).unwrap();
    assert!(
        stopped_chunks.contains(&ChunkIndex(17)) && !stopped_chunks.contains(&ChunkIndex(16)),
        "{stopped_chunks:?}"
    );
    for send in sends.iter().chain(&next_sends).filter(|send| send.primary.node != NodeId(1)) {
        plan.handle_written(send, written());
    }

    let mut requests = Vec::new();
    while let Some(request) = steps(&mut plan, now).placements.pop() {
        requests.push((request.group.0, request.epoch.0));
        plan.handle_placed(placement(request.group.0, request.epoch.0, &[2, 3, 4])).unwrap();
    }

    // Group 2 keeps its placement, because it does not use node 1.
    assert_eq!(requests, [(0, 2), (1, 2)]);
}
