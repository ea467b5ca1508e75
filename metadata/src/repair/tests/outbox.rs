//! Orders reach their nodes even if replies are lost.

use super::*;
use dfs_core::limit::{
    MESSAGE_BYTES_MAX, ORDER_CHUNKS_MAX, ORDER_HAND_OUT_AGAIN_MS, ORDER_HAND_OUTS_MAX,
    ORDER_LEASE_MS, TASKS_PER_HEARTBEAT_MAX,
};
use dfs_core::wire::membership::Order;

const RESEND_INTERVAL: Duration = Duration::from_millis(ORDER_HAND_OUT_AGAIN_MS);

/// Returns an order's fencing token: Raft term 1 and this log index.
fn mark(index: u64) -> OrderMark {
    OrderMark { term: 1, index }
}

/// Returns each task with its order.
fn tasks_of(orders: &[Order]) -> impl Iterator<Item = (&Order, &OrderTask)> {
    orders.iter().flat_map(|order| order.tasks.iter().map(move |task| (order, task)))
}

/// An outbox with queued orders, and the nodes and leases with which they were planned.
struct QueuedOrders {
    nodes: KnownNodes,
    leases: OrderLeases,
    outbox: OrderOutbox,
}

/// Queues orders for nodes 1 and 2 to copy this many small chunks to node 3.
fn queue_copies(chunks: u32) -> QueuedOrders {
    let nodes = nodes(&[alive(), alive(), alive()]);
    let chunks = (0..chunks)
        .map(|index| ChunkFacts { length: 1, ..chunk(1, index, &[on(1), on(2)]) })
        .collect();

    let mut leases = OrderLeases::default();
    let mut outbox = OrderOutbox::default();
    for (node, task) in plan_for(&[group(1, chunks)], &nodes, &mut leases).orders {
        outbox.put(node, mark(7), task, HOUR);
    }
    QueuedOrders { nodes, leases, outbox }
}

#[test]
fn an_order_without_a_receipt_is_sent_again() {
    // One order is queued for node 1. `hand_out` returns the orders to send to a node at a given
    // time.
    let QueuedOrders { nodes, mut leases, mut outbox } = queue_copies(1);
    let first = outbox.hand_out(NodeId(1), &mut leases, HOUR);
    assert_eq!(first.len(), 1);
    let just_before_resend = HOUR + RESEND_INTERVAL.checked_sub(Duration::from_millis(1)).unwrap();
    assert_eq!(
        outbox.hand_out(NodeId(1), &mut leases, just_before_resend),
        [],
        "the node may well have it"
    );

    // The order is sent `ORDER_HAND_OUTS_MAX` times in all, and then dropped.
    let mut last_sent_at = HOUR;
    for _ in 1..ORDER_HAND_OUTS_MAX {
        last_sent_at += RESEND_INTERVAL;
        assert_eq!(outbox.hand_out(NodeId(1), &mut leases, last_sent_at), first);
    }
    assert_eq!(
        outbox.hand_out(NodeId(1), &mut leases, last_sent_at + RESEND_INTERVAL),
        [],
        "its node does not do it"
    );
    assert_eq!(outbox.waiting(NodeId(1)), 0);

    // The lease runs from the last time the order was sent.
    let lease_end = last_sent_at + Duration::from_millis(ORDER_LEASE_MS);
    assert_eq!(leases.expire(&nodes, lease_end.checked_sub(Duration::from_millis(1)).unwrap()), 0);
    assert_eq!(leases.expire(&nodes, lease_end), 1);
}

#[test]
fn an_order_that_is_done_or_expired_is_not_sent_again() {
    // Nodes 1 and 2 each have one order.
    let QueuedOrders { mut leases, mut outbox, .. } = queue_copies(2);
    let orders = outbox.hand_out(NodeId(1), &mut leases, HOUR);
    let [order] = &orders[..] else { panic!("{orders:?}") };
    assert_eq!(outbox.waiting(NodeId(1)), 1);

    // Any receipt finishes an order, even one that reports a failure.
    leases.settle(NodeId(1), &receipt(&order.tasks[0], OrderOutcome::TargetFailed), HOUR);
    assert_eq!(outbox.hand_out(NodeId(1), &mut leases, HOUR), []);
    assert_eq!(outbox.waiting(NodeId(1)), 0, "nothing of it is kept");

    // Node 2's order is dropped if it has no lease, as after an expiry.
    let mut no_leases = OrderLeases::default();
    assert_eq!(outbox.hand_out(NodeId(2), &mut no_leases, HOUR), []);
    assert_eq!(outbox.waiting(NodeId(2)), 0);
}

/// A resent order carries the newest fencing token (its mark), because nodes refuse older ones.
#[test]
fn a_repeated_order_has_the_newest_mark() {
    let QueuedOrders { nodes, mut leases, mut outbox } = queue_copies(1);
    outbox.hand_out(NodeId(1), &mut leases, HOUR);

    // The first order had log index 7. Queue two more for the same node, with index 9.
    let more_groups = [group(2, vec![chunk(2, 0, &[on(1)])])];
    for (node, task) in plan_for(&more_groups, &nodes, &mut leases).orders {
        outbox.put(node, mark(9), task, HOUR + RESEND_INTERVAL);
    }

    let orders = outbox.hand_out(NodeId(1), &mut leases, HOUR + RESEND_INTERVAL);
    assert_eq!(
        tasks_of(&orders).map(|(order, _)| order.mark.index).collect::<Vec<_>>(),
        [9, 9, 9],
        "a node refuses older ones"
    );
}

#[test]
fn an_order_that_is_planned_twice_is_queued_once() {
    let QueuedOrders { nodes, mut leases, mut outbox } = queue_copies(1);
    let order = outbox.hand_out(NodeId(1), &mut leases, HOUR).remove(0);
    assert_eq!(leases.expire(&nodes, HOUR * 2), 1);

    // The lease has expired. Plan the same copy again, now as urgent because node 2 is gone.
    let without_node_2: KnownNodes =
        nodes.into_iter().filter(|(node, _)| *node != NodeId(2)).collect();
    let second_plan =
        plan_for(&[group(1, vec![chunk(1, 0, &[on(1)])])], &without_node_2, &mut leases);
    let [(NodeId(1), task)] = &second_plan.orders[..] else { panic!("{:?}", second_plan.orders) };
    assert_eq!(task.key(), order.tasks[0].key());
    assert!(task.is_urgent() && !order.tasks[0].is_urgent(), "the other copy is lost now");

    let second_order = Order { mark: mark(8), tasks: vec![task.clone()] };
    outbox.put(NodeId(1), mark(8), task.clone(), HOUR * 2);
    assert_eq!(outbox.hand_out(NodeId(1), &mut leases, HOUR * 2), [second_order]);
}

#[test]
fn replies_have_a_limited_number_of_orders_and_dead_nodes_get_none() {
    let QueuedOrders { mut nodes, mut leases, mut outbox } = queue_copies(1);

    // Queue one more order than fits into a heartbeat's reply.
    for blob in 100.. {
        if outbox.waiting(NodeId(1)) > TASKS_PER_HEARTBEAT_MAX {
            break;
        }
        let ChunkFacts { chunk, epoch, checksum, .. } = chunk(blob, 0, &[]);
        leases.grant_verify(chunk, NodeId(1), Incarnation(1), 9, HOUR);
        let task = OrderTask::Verify { chunk, epoch, checksum, length: 9 };
        outbox.put(NodeId(1), mark(7), task, HOUR);
    }

    let orders = outbox.hand_out(NodeId(1), &mut leases, HOUR);
    assert_eq!(tasks_of(&orders).count(), TASKS_PER_HEARTBEAT_MAX);
    assert!(dfs_core::wire::encode(&orders).len() < MESSAGE_BYTES_MAX / 4);
    assert_eq!(outbox.hand_out(NodeId(1), &mut leases, HOUR).len(), 1);

    nodes.insert(NodeId(1), with_health(Health::Dead));
    outbox.observe(&nodes);
    assert_eq!(outbox.waiting(NodeId(1)), 0);
}

/// Plans the repair of one-chunk blobs of `length` bytes, and returns the orders for node 1.
fn orders_for_blobs(blobs: &[(u32, &[CopyFacts])], nodes: &KnownNodes) -> Vec<Order> {
    let groups: Vec<_> = (1..)
        .zip(blobs)
        .map(|(blob, &(length, copies))| {
            group(blob, vec![ChunkFacts { length, ..chunk(blob, 0, copies) }])
        })
        .collect();

    let mut leases = OrderLeases::default();
    let mut outbox = OrderOutbox::default();
    for (node, task) in plan_for(&groups, nodes, &mut leases).orders {
        outbox.put(node, mark(7), task, HOUR);
    }
    outbox.hand_out(NodeId(1), &mut leases, HOUR)
}

#[test]
fn small_chunks_of_many_blobs_fill_one_order_even_among_many_targets() {
    // Node 2 is silent, so node 1 sends everything. Each of the other 94 nodes could be the target.
    let mut nodes = nodes(&[alive(); 96]);
    nodes.insert(NodeId(2), with_health(Health::Suspect));
    let replicas = [on(1), on(2)];
    let sizes = |length, count| -> Vec<usize> {
        let orders = orders_for_blobs(&vec![(length, &replicas[..]); count], &nodes);
        assert!(tasks_of(&orders).all(|(order, task)| task.target() == order.tasks[0].target()));
        orders.iter().map(|order| order.tasks.len()).collect()
    };

    assert_eq!(sizes(2048, 300), [ORDER_CHUNKS_MAX, 300 - ORDER_CHUNKS_MAX]);
    assert_eq!(sizes(1 << 20, 9), [4, 4, 1], "an order has at most 4 MiB");
    assert_eq!(sizes(16 << 20, 3), [1, 1, 1]);
}

#[test]
fn urgent_chunks_get_their_own_orders_and_come_first() {
    let nodes = nodes(&[alive(), with_health(Health::Suspect), alive()]);
    let routine = (2048, &[on(1), on(2)][..]);
    let urgent = (2048, &[on(1)][..]);

    let orders = orders_for_blobs(&[routine, urgent, routine, urgent], &nodes);
    let urgency = |order: &Order| order.tasks.iter().map(OrderTask::is_urgent).collect::<Vec<_>>();
    assert_eq!(orders.iter().map(urgency).collect::<Vec<_>>(), [[true, true], [false, false]]);
}

#[test]
fn a_chunk_joins_an_open_order_only_if_placement_allows_its_target() {
    // Nodes 2 and 3 share a host, and so do nodes 4 and 5. Nodes 2 and 4 are silent.
    let facts = [1, 2, 2, 3, 3].map(|host| NodeFacts {
        domains: dfs_core::placement::location::Domains([0, 0, host]),
        ..alive()
    });
    let mut nodes = nodes(&facts);
    for node in [2, 4] {
        nodes.get_mut(&NodeId(node)).unwrap().health = Health::Suspect;
    }

    let first = (2048, &[on(1), on(2)][..]);
    let second = (2048, &[on(1), on(4)][..]);
    let orders = orders_for_blobs(&[first, second, first, second], &nodes);
    let targets: Vec<_> =
        tasks_of(&orders).map(|(_, task)| task.target().unwrap().node.0).collect();
    assert_eq!((orders.len(), targets), (2, vec![5, 5, 3, 3]));
}
