use super::*;
use dfs_core::id::{BlobId, BlobNumber, ChunkIndex, Incarnation};
use dfs_core::wire::membership::CopyReason;

const PAUSE: Duration = Duration::from_secs(10);
const DEADLINE: Duration = Duration::from_secs(600);

/// Returns a copy that an upload did not wait for.
fn pending(index: u32, node: u64, now: Instant) -> QueuedCopy {
    QueuedCopy {
        chunk: ChunkId { blob: BlobId { number: BlobNumber(1), random: 1 }, index: ChunkIndex(index) },
        epoch: Epoch::FIRST,
        work: CopyWork::Stored,
        checksum: Digest([0; 32]),
        target: Some(NodeAddress { node: NodeId(node), address: ([127, 0, 0, 1], 1000).into() }),
        permit: None,
        deadline: now + DEADLINE,
        origin: CopyOrigin::Upload { length: 7 },
    }
}

fn ordered(index: u32, node: u64, now: Instant) -> QueuedCopy {
    let (target, incarnation) = (NodeId(node), Incarnation(1));
    let copy = CopyOrder { target, incarnation, drops: 0, replaces: None, reason: CopyReason::TooFew };
    let origin = CopyOrigin::Order { mark: OrderMark::NONE, copy: Some(copy), is_urgent: false };
    QueuedCopy { origin, ..pending(index, node, now) }
}

fn verification(index: u32, now: Instant) -> QueuedCopy {
    let origin = CopyOrigin::Order { mark: OrderMark::NONE, copy: None, is_urgent: false };
    QueuedCopy { target: None, origin, ..pending(index, 0, now) }
}

fn queue(copies: impl IntoIterator<Item = QueuedCopy>) -> CopyQueue {
    let mut queue = CopyQueue::default();
    assert!(copies.into_iter().all(|copy| queue.add(copy)));
    queue
}

/// Returns the target node (0 for a verification) and the chunk number of a copy.
fn name(copy: &QueuedCopy) -> (u64, u32) {
    (copy.target.map_or(0, |target| target.node.0), copy.chunk.index.0)
}

fn start_all(queue: &mut CopyQueue, now: Instant) -> Vec<QueuedCopy> {
    std::iter::from_fn(|| queue.start_next(now)).collect()
}

#[tokio::test(start_paused = true)]
async fn targets_take_turns_and_each_gets_its_copies_in_their_order() {
    let now = Instant::now();
    let mut queue = queue([0, 1, 2].into_iter().flat_map(|index| [pending(index, 1, now), pending(index, 2, now)]));
    let running = start_all(&mut queue, now);
    assert_eq!(running.iter().map(name).collect::<Vec<_>>(), [(1, 0), (2, 0), (1, 1), (2, 1)]);
    assert_eq!((queue.pending(), queue.next_due(now)), (6, None), "all that may run are running");
}

#[tokio::test(start_paused = true)]
async fn a_slow_target_leaves_half_of_the_running_copies_to_another() {
    let now = Instant::now();
    let mut queue = queue((0..9).flat_map(|index| [pending(index, 1, now), pending(index, 2, now)]));
    let running = start_all(&mut queue, now);
    let mut quick = running.into_iter().rfind(|copy| name(copy).0 == 2).unwrap();
    for index in 2..9 {
        queue.finish(&quick, true);
        quick = queue.start_next(now).unwrap();
        assert_eq!(name(&quick), (2, index));
    }
}

#[tokio::test(start_paused = true)]
async fn verifications_take_turns_with_copies() {
    let now = Instant::now();
    let copies = (0..4).flat_map(|index| [verification(index, now), ordered(index, 1, now)]);
    let mut queue = queue(copies);
    let running = start_all(&mut queue, now);
    assert_eq!(running.iter().map(name).collect::<Vec<_>>(), [(0, 0), (1, 0), (0, 1), (1, 1)]);
}

#[tokio::test(start_paused = true)]
async fn ordered_copies_start_in_the_order_of_the_leader_whatever_their_targets() {
    let now = Instant::now();
    let targets = [1, 1, 2, 1, 1, 1, 2, 3, 2];
    let mut queue = queue((0..).zip(targets).map(|(index, node)| ordered(index, node, now)));
    let mut running = VecDeque::from(start_all(&mut queue, now));
    let mut started: Vec<_> = running.iter().map(name).collect();
    while let Some(copy) = running.pop_front() {
        queue.finish(&copy, true);
        running.extend(queue.start_next(now));
        started.extend(running.back().map(name).filter(|last| started.last() != Some(last)));
    }
    assert_eq!(started, targets.into_iter().zip(0..).collect::<Vec<_>>());
}

#[tokio::test(start_paused = true)]
async fn ordered_copies_go_before_those_of_uploads() {
    let now = Instant::now();
    let mut queue = queue([pending(0, 1, now), ordered(1, 1, now), pending(2, 1, now), ordered(0, 1, now)]);
    let running = start_all(&mut queue, now);
    assert_eq!(running.iter().map(name).collect::<Vec<_>>(), [(1, 1), (1, 0), (1, 0), (1, 2)]);
    assert_eq!(queue.pending(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_target_that_fails_delays_no_other_and_is_tried_with_one_copy() {
    let now = Instant::now();
    let mut queue = queue((0..4).flat_map(|index| [pending(index, 1, now), pending(index, 2, now)]));
    let [first, other, second, another] = start_all(&mut queue, now).try_into().unwrap();
    assert_eq!(queue.retry(first, now, |failures| failures * PAUSE), []);
    assert_eq!(queue.retry(second, now, |_| panic!("they ran together")), []);
    queue.finish(&other, true);
    queue.finish(&another, true);
    for copy in start_all(&mut queue, now) {
        assert_eq!(name(&copy).0, 2);
        queue.finish(&copy, true);
    }
    assert_eq!((queue.start_next(now), queue.next_due(now)), (None, Some(now + PAUSE)));
    let later = now + PAUSE;
    let probe = queue.start_next(later).unwrap();
    // Another copy is tried first, because the chunk may be the cause of the failure and not the target.
    assert_eq!((name(&probe), queue.start_next(later)), ((1, 2), None));
    queue.retry(probe, later, |failures| failures * PAUSE);
    assert_eq!(queue.next_due(later), Some(later + 2 * PAUSE));
    let later = later + 2 * PAUSE;
    let probe = queue.start_next(later).unwrap();
    queue.finish(&probe, true);
    let running = start_all(&mut queue, later);
    assert_eq!(running.iter().map(name).collect::<Vec<_>>(), [(1, 0), (1, 1), (1, 2)], "the others follow at once");
}

#[tokio::test(start_paused = true)]
async fn ordered_copies_are_given_up_together_when_their_target_fails_again_and_again() {
    let mut now = Instant::now();
    let mut queue = queue((0..6).map(|index| ordered(index, 1, now)).chain([pending(9, 1, now)]));
    let mut given_up = Vec::new();
    for _ in 0..ORDERED_TRIES_MAX {
        assert_eq!(given_up, []);
        given_up = start_all(&mut queue, now).into_iter().flat_map(|copy| queue.retry(copy, now, |_| PAUSE)).collect();
        now += PAUSE;
    }
    assert_eq!(given_up.len(), 6);
    let copy = queue.start_next(now).unwrap();
    assert_eq!(name(&copy), (1, 9), "an upload's copy is tried until its deadline");
    queue.retry(copy, now, |_| PAUSE);
    assert!(queue.add(ordered(0, 1, now)));
    assert_eq!(start_all(&mut queue, now).len(), 2, "a new order shows that the leader hears the target");
}

#[tokio::test(start_paused = true)]
async fn a_copy_is_dropped_at_its_deadline() {
    let now = Instant::now();
    let late = now + DEADLINE;
    let mut queue = queue([pending(0, 1, now), pending(1, 1, now), pending(0, 2, now), pending(9, 1, late)]);
    let copy = queue.start_next(now).unwrap();
    queue.retry(copy, late - PAUSE, |_| PAUSE);
    let [copy] = start_all(&mut queue, late).try_into().unwrap();
    assert_eq!(name(&copy), (1, 9));
    queue.finish(&copy, true);
    assert_eq!((queue.start_next(late), queue.pending()), (None, 0));
}

#[tokio::test(start_paused = true)]
async fn each_copy_is_queued_once_up_to_a_bound_and_an_idle_target_is_forgotten() {
    let now = Instant::now();
    let mut queue = queue([pending(0, 1, now), pending(0, 1, now)]);
    assert_eq!(queue.pending(), 1);
    let copy = queue.start_next(now).unwrap();
    assert!(queue.add(copy.clone()), "it is running");
    queue.finish(&copy, true);
    assert!(queue.pending() == 0 && queue.targets.is_empty());
    let most = u32::try_from(COPIES_QUEUED_MAX - ORDERS_PER_HEARTBEAT_MAX).unwrap();
    assert!((0..most).all(|index| queue.add(pending(index, 1, now))));
    assert!(!queue.add(pending(0, 2, now)) && !queue.add(pending(most, 1, now)));
    assert!(queue.add(pending(0, 1, now)), "it is in the queue");
    let mut orders = (0..).map(|index| queue.add(ordered(index, 1, now)));
    assert_eq!(orders.position(|added| !added), Some(ORDERS_PER_HEARTBEAT_MAX));
}

#[tokio::test(start_paused = true)]
async fn only_ordered_copies_that_are_not_urgent_rest() {
    let now = Instant::now();
    let urgent = |index| {
        let mut copy = ordered(index, 1, now);
        let CopyOrigin::Order { is_urgent, .. } = &mut copy.origin else { unreachable!() };
        *is_urgent = true;
        copy
    };
    let mut queue = queue([pending(0, 1, now), ordered(1, 1, now), urgent(2)]);
    let rest = Duration::from_secs(5);
    queue.rest(now, rest);
    assert_eq!(start_all(&mut queue, now).iter().map(name).collect::<Vec<_>>(), [(1, 2), (1, 0)]);
    assert_eq!(queue.next_due(now), Some(now + rest));
    assert_eq!(start_all(&mut queue, now + rest).iter().map(name).collect::<Vec<_>>(), [(1, 1)]);
}

#[tokio::test(start_paused = true)]
async fn all_ordered_copies_start_before_their_deadline_however_long_they_should_rest() {
    let mut now = Instant::now();
    let deadline = now + Duration::from_millis(ORDER_WITHIN_MS);
    let mut queue = queue((0..101).map(|index| QueuedCopy { deadline, ..ordered(index, 1, now) }));
    while queue.ordered() > 0 {
        let running = start_all(&mut queue, now);
        assert!(!running.is_empty() && now < deadline);
        now += Duration::from_millis(100);
        for copy in running {
            queue.finish(&copy, true);
            queue.rest(now, DEADLINE);
        }
        now = queue.next_due(now).unwrap_or(now);
    }
    assert!(now > deadline - Duration::from_millis(ORDER_WITHIN_MS / 2), "they have rested");
}
