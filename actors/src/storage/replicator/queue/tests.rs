use super::*;
use dfs_core::placement::quorum::WriteQuorum;
use dfs_core::types::id::{BlobId, BlobNumber, ChunkIndex, GroupIndex, Incarnation};
use dfs_core::wire::chunk::CopyPermit;
use dfs_core::wire::membership::{CopyOrder, CopyReason};
use dfs_core::wire::metadata::GroupPlacement;

const BLOB: BlobId = BlobId { number: BlobNumber(1), random: 1 };
const CHECKSUM: Digest = Digest([0; 32]);
const PAUSE: Duration = Duration::from_secs(10);
const DEADLINE: Duration = Duration::from_secs(600);

fn chunk(index: u32) -> ChunkId {
    ChunkId { blob: BLOB, index: ChunkIndex(index) }
}

fn address(node: u64) -> NodeAddress {
    NodeAddress { node: NodeId(node), address: ([127, 0, 0, 1], 1000).into() }
}

/// Returns a copy of chunk `index` to `node` that is still pending after an upload.
fn pending(index: u32, node: u64, now: Instant) -> QueuedCopy {
    let placement = GroupPlacement {
        blob: BLOB,
        group: GroupIndex(0),
        epoch: Epoch::FIRST,
        chunk_size: 65_536_u32.try_into().unwrap(),
        write_quorum: WriteQuorum::anywhere(2),
        nodes: Vec::new(),
        domains: Vec::new(),
        tokens: Vec::new(),
    };
    let permit = CopyPermit { client: String::new(), placement };
    let job = CopyJob { chunk: chunk(index), epoch: Epoch::FIRST, target: address(node), permit };

    QueuedCopy {
        target: Some(address(node)),
        priority: Priority::Upload,
        deadline: now + DEADLINE,
        tasks: vec![CopyTask::Upload { job, length: 7, checksum: CHECKSUM }],
    }
}

fn order(tasks: impl IntoIterator<Item = OrderTask>, now: Instant) -> QueuedCopy {
    let mut tasks = tasks.into_iter().peekable();
    QueuedCopy {
        target: tasks.peek().unwrap().target(),
        priority: Priority::Ordered,
        deadline: now + DEADLINE,
        tasks: tasks.map(|task| CopyTask::Ordered { mark: OrderMark::NONE, task }).collect(),
    }
}

fn copy_task(index: u32, node: u64) -> OrderTask {
    let NodeAddress { node: target, address } = address(node);
    let incarnation = Incarnation(1);
    OrderTask::Copy {
        chunk: chunk(index),
        epoch: Epoch::FIRST,
        checksum: CHECKSUM,
        address,
        copy: CopyOrder {
            target,
            incarnation,
            drops: 0,
            replaces: None,
            reason: CopyReason::TooFew,
        },
        is_urgent: false,
        length: 7,
        token: None,
    }
}

/// Returns a copy of chunk `index` to `node` that the leader ordered.
fn ordered(index: u32, node: u64, now: Instant) -> QueuedCopy {
    order([copy_task(index, node)], now)
}

/// Returns an order to verify the local replica of chunk `index`.
fn verification(index: u32, now: Instant) -> QueuedCopy {
    let chunk = chunk(index);
    order([OrderTask::Verify { chunk, epoch: Epoch::FIRST, checksum: CHECKSUM, length: 7 }], now)
}

impl CopyQueue {
    /// Ends a job whose tasks have all succeeded.
    fn succeed(&mut self, copy: &QueuedCopy) {
        for task in &copy.tasks {
            self.release(task);
        }
        let copy = QueuedCopy { tasks: Vec::new(), ..copy.clone() };
        self.finish(copy, CopyResult::Succeeded, Instant::now(), |_| PAUSE);
    }

    /// Ends a job whose tasks must all be retried. Returns the jobs that the queue abandons.
    fn retry(
        &mut self,
        copy: QueuedCopy,
        now: Instant,
        pause: impl FnOnce(u32) -> Duration,
    ) -> Vec<CopyKey> {
        self.finish(copy, CopyResult::Failed, now, pause)
            .iter()
            .map(QueuedCopy::first_key)
            .collect()
    }
}

fn queue(copies: impl IntoIterator<Item = QueuedCopy>) -> CopyQueue {
    let mut queue = CopyQueue::default();
    assert!(copies.into_iter().all(|copy| queue.add(copy)));
    queue
}

/// Returns the target node (0 for a verification) and the chunk number of a copy.
fn target_and_chunk(copy: &QueuedCopy) -> (u64, u32) {
    (copy.target.map_or(0, |target| target.node.0), copy.first_key().chunk.index.0)
}

/// Starts as many copies as the queue allows, and returns them.
fn start_all(queue: &mut CopyQueue, now: Instant) -> Vec<QueuedCopy> {
    std::iter::from_fn(|| queue.start_next(now)).collect()
}

/// The queue alternates between target nodes, and starts each node's copies first in, first out.
#[tokio::test(start_paused = true)]
async fn targets_take_turns_and_each_gets_its_copies_in_their_order() {
    let now = Instant::now();
    // Queue the chunks 0 to 2 for each of the nodes 1 and 2.
    let mut queue = queue(
        [0, 1, 2].into_iter().flat_map(|index| [pending(index, 1, now), pending(index, 2, now)]),
    );

    let running = start_all(&mut queue, now);
    // At most four copies run at once.
    assert_eq!(
        running.iter().map(target_and_chunk).collect::<Vec<_>>(),
        [(1, 0), (2, 0), (1, 1), (2, 1)]
    );
    assert_eq!((queue.pending(), queue.next_due(now)), (6, None), "all that may run are running");
}

#[tokio::test(start_paused = true)]
async fn a_slow_target_leaves_half_of_the_running_copies_to_another() {
    let now = Instant::now();
    // Queue nine chunks for each of the nodes 1 and 2.
    let mut queue =
        queue((0..9).flat_map(|index| [pending(index, 1, now), pending(index, 2, now)]));
    let running = start_all(&mut queue, now);

    // Only the copies to node 2 finish.
    let mut fast_copy = running.into_iter().rfind(|copy| target_and_chunk(copy).0 == 2).unwrap();
    for index in 2..9 {
        queue.succeed(&fast_copy);
        fast_copy = queue.start_next(now).unwrap();
        assert_eq!(target_and_chunk(&fast_copy), (2, index));
    }
}

#[tokio::test(start_paused = true)]
async fn verifications_take_turns_with_copies() {
    let now = Instant::now();
    // Queue four local verifications, and four copies to node 1 that the leader requested.
    let copies = (0..4).flat_map(|index| [verification(index, now), ordered(index, 1, now)]);
    let mut queue = queue(copies);
    let running = start_all(&mut queue, now);
    // Target 0 stands for a local verification.
    assert_eq!(
        running.iter().map(target_and_chunk).collect::<Vec<_>>(),
        [(0, 0), (1, 0), (0, 1), (1, 1)]
    );
}

/// Copies that the leader requested start first in, first out, across all target nodes.
#[tokio::test(start_paused = true)]
async fn ordered_copies_start_in_the_order_of_the_leader_whatever_their_targets() {
    let now = Instant::now();
    let targets = [1, 1, 2, 1, 1, 1, 2, 3, 2];
    let mut queue = queue((0..).zip(targets).map(|(index, node)| ordered(index, node, now)));

    let mut running = VecDeque::from(start_all(&mut queue, now));
    let mut start_order: Vec<_> = running.iter().map(target_and_chunk).collect();
    while let Some(copy) = running.pop_front() {
        queue.succeed(&copy);
        running.extend(queue.start_next(now));

        // Record the copy that has just started, if there is one.
        start_order.extend(
            running.back().map(target_and_chunk).filter(|last| start_order.last() != Some(last)),
        );
    }

    assert_eq!(start_order, targets.into_iter().zip(0..).collect::<Vec<_>>());
}

/// Copies that the leader requested (`ordered`) start before those left by uploads (`pending`).
#[tokio::test(start_paused = true)]
async fn ordered_copies_go_before_those_of_uploads() {
    let now = Instant::now();
    // The arguments are the chunk and the target node. Chunk 0 is queued for both reasons.
    let mut queue =
        queue([pending(0, 1, now), ordered(1, 1, now), pending(2, 1, now), ordered(0, 1, now)]);

    let running = start_all(&mut queue, now);
    assert_eq!(
        running.iter().map(target_and_chunk).collect::<Vec<_>>(),
        [(1, 1), (1, 0), (1, 0), (1, 2)]
    );
    assert_eq!(queue.pending(), 2);
}

#[tokio::test(start_paused = true)]
async fn copies_of_uploads_to_dead_nodes_leave_slots_for_orders_and_for_other_nodes() {
    let mut now = Instant::now();
    let mut queue = queue((1..=4).map(|node| pending(0, node, now)));
    let stuck_copies = start_all(&mut queue, now);
    assert_eq!(stuck_copies.len(), COPIES_AT_ONCE_MAX);

    queue.add(ordered(1, 5, now));
    let order = queue.start_next(now).expect("an order does not wait for them");
    queue.succeed(&order);

    for copy in stuck_copies {
        queue.retry(copy, now, |_| PAUSE);
    }
    now += PAUSE;
    assert_eq!(start_all(&mut queue, now).len(), COPIES_AT_ONCE_MAX / 2);
    queue.add(pending(2, 5, now));
    assert_eq!(queue.start_next(now).as_ref().map(target_and_chunk), Some((5, 2)));
}

/// A failing target is probed with one copy after a growing pause. Other targets continue.
#[tokio::test(start_paused = true)]
async fn a_target_that_fails_delays_no_other_and_is_tried_with_one_copy() {
    let now = Instant::now();
    // Queue four chunks for each of the nodes 1 and 2.
    let mut queue =
        queue((0..4).flat_map(|index| [pending(index, 1, now), pending(index, 2, now)]));

    // Both copies to node 1 fail, which counts as one failure.
    let [first_to_1, first_to_2, second_to_1, second_to_2] =
        start_all(&mut queue, now).try_into().unwrap();
    assert_eq!(queue.retry(first_to_1, now, |failures| failures * PAUSE), []);
    assert_eq!(queue.retry(second_to_1, now, |_| panic!("they ran together")), []);

    queue.succeed(&first_to_2);
    queue.succeed(&second_to_2);
    for copy in start_all(&mut queue, now) {
        assert_eq!(target_and_chunk(&copy).0, 2);
        queue.succeed(&copy);
    }
    assert_eq!((start_all(&mut queue, now).len(), queue.next_due(now)), (0, Some(now + PAUSE)));

    let retry_time = now + PAUSE;
    let probe = queue.start_next(retry_time).unwrap();
    // The probe uses another chunk, in case the chunk caused the failure rather than the target.
    assert_eq!((target_and_chunk(&probe), start_all(&mut queue, retry_time).len()), ((1, 2), 0));
    queue.retry(probe, retry_time, |failures| failures * PAUSE);
    assert_eq!(queue.next_due(retry_time), Some(retry_time + 2 * PAUSE));

    // The second probe succeeds, which ends the back-off.
    let retry_time = retry_time + 2 * PAUSE;
    let probe = queue.start_next(retry_time).unwrap();
    queue.succeed(&probe);
    let running = start_all(&mut queue, retry_time);
    assert_eq!(
        running.iter().map(target_and_chunk).collect::<Vec<_>>(),
        [(1, 0), (1, 1), (1, 2)],
        "the others follow at once"
    );
}

/// After repeated failures of a target, all copies that the leader requested for it are abandoned.
#[tokio::test(start_paused = true)]
async fn ordered_copies_are_abandoned_together_when_their_target_fails_again_and_again() {
    let mut now = Instant::now();
    // For node 1, queue six copies that the leader requested, and chunk 9 from an upload.
    let mut queue = queue((0..6).map(|index| ordered(index, 1, now)).chain([pending(9, 1, now)]));

    // `retry` records a failure, and returns the copies that the queue gives up.
    let mut abandoned_copies = Vec::new();
    for _ in 0..ORDERED_TRIES_MAX {
        assert_eq!(abandoned_copies, []);
        abandoned_copies = start_all(&mut queue, now)
            .into_iter()
            .flat_map(|copy| queue.retry(copy, now, |_| PAUSE))
            .collect();
        now += PAUSE;
    }
    assert_eq!(abandoned_copies.len(), 6);

    let copy = queue.start_next(now).unwrap();
    assert_eq!(target_and_chunk(&copy), (1, 9), "an upload's copy is tried until its deadline");
    queue.retry(copy, now, |_| PAUSE);

    assert!(queue.add(ordered(0, 1, now)));
    assert_eq!(
        start_all(&mut queue, now).len(),
        2,
        "a new order shows that the leader hears the target"
    );
}

#[tokio::test(start_paused = true)]
async fn a_copy_is_dropped_at_its_deadline() {
    let now = Instant::now();
    let deadline = now + DEADLINE;

    // The arguments are the chunk, the target node and the time of queueing. Only chunk 9 is queued
    // late enough to outlive `deadline`.
    let mut queue = queue([
        pending(0, 1, now),
        pending(1, 1, now),
        pending(0, 2, now),
        pending(9, 1, deadline),
    ]);
    let copy = queue.start_next(now).unwrap();
    queue.retry(copy, deadline - PAUSE, |_| PAUSE);

    let [copy] = start_all(&mut queue, deadline).try_into().unwrap();
    assert_eq!(target_and_chunk(&copy), (1, 9));
    queue.succeed(&copy);
    assert_eq!((start_all(&mut queue, deadline).len(), queue.pending()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn each_copy_is_queued_once_up_to_a_bound_and_an_idle_target_is_forgotten() {
    let now = Instant::now();
    // Queue the same copy, of chunk 0 to node 1, twice.
    let mut queue = queue([pending(0, 1, now), pending(0, 1, now)]);
    assert_eq!(queue.pending(), 1);

    let copy = queue.start_next(now).unwrap();
    assert!(queue.add(copy.clone()), "it is running");
    queue.succeed(&copy);
    assert!(queue.pending() == 0 && queue.targets.is_empty());

    // Copies of uploads leave enough capacity for one heartbeat's orders.
    let pending_max = u32::try_from(COPIES_QUEUED_MAX - TASKS_PER_HEARTBEAT_MAX).unwrap();
    assert!((0..pending_max).all(|index| queue.add(pending(index, 1, now))));
    assert!(!queue.add(pending(0, 2, now)) && !queue.add(pending(pending_max, 1, now)));
    assert!(queue.add(pending(0, 1, now)), "it is in the queue");

    let mut orders = (0..).map(|index| queue.add(ordered(index, 1, now)));
    assert_eq!(orders.position(|added| !added), Some(TASKS_PER_HEARTBEAT_MAX));
}

#[tokio::test(start_paused = true)]
async fn an_urgent_order_has_its_target_to_itself() {
    let now = Instant::now();
    let urgent = QueuedCopy { priority: Priority::Urgent, ..ordered(2, 1, now) };
    let mut queue = queue([pending(0, 1, now), ordered(1, 1, now), urgent, ordered(3, 2, now)]);

    let running = start_all(&mut queue, now);
    assert_eq!(running.iter().map(target_and_chunk).collect::<Vec<_>>(), [(1, 2), (2, 3)]);

    queue.succeed(&running[0]);
    let running = start_all(&mut queue, now);
    assert_eq!(running.iter().map(target_and_chunk).collect::<Vec<_>>(), [(1, 1), (1, 0)]);
}

#[tokio::test(start_paused = true)]
async fn an_order_is_repeated_and_retried_chunk_by_chunk() {
    let now = Instant::now();
    let chunks =
        |indexes: std::ops::Range<u32>| order(indexes.map(|index| copy_task(index, 1)), now);
    let mut queue = queue([chunks(0..3), chunks(1..4)]);

    let [mut first, second] = start_all(&mut queue, now).try_into().unwrap();
    assert_eq!((first.tasks.len(), second.tasks.len()), (3, 1), "no chunk is queued twice");
    queue.succeed(&second);

    // Only chunk 2 has to be retried. The target took the others, so it gets no pause.
    for task in first.tasks.drain(..2) {
        queue.release(&task);
    }
    queue.finish(first, CopyResult::Succeeded, now, |_| PAUSE);
    let [rest] = start_all(&mut queue, now).try_into().unwrap();
    assert_eq!((target_and_chunk(&rest), rest.tasks.len()), ((1, 2), 1));

    queue.succeed(&rest);
    assert!(queue.keys.is_empty() && queue.targets.is_empty());
}
