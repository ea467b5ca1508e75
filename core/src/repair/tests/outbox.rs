//! Orders reach their nodes even if replies are lost.

use super::*;
use crate::limit::{
    ORDER_HAND_OUT_AGAIN_MS, ORDER_HAND_OUTS_MAX, ORDER_LEASE_MS, ORDERS_PER_HEARTBEAT_MAX,
};
use crate::wire::membership::Order;

const RESEND_INTERVAL: Duration = Duration::from_millis(ORDER_HAND_OUT_AGAIN_MS);

/// Returns an order's fencing token: Raft term 1 and this log index.
fn mark(index: u64) -> OrderMark {
    OrderMark { term: 1, index }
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
        outbox.put(node, Order { mark: mark(7), task, token: None }, HOUR);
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
    leases.settle(NodeId(1), &receipt(&order.task, OrderOutcome::TargetFailed), HOUR);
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
        outbox.put(node, Order { mark: mark(9), task, token: None }, HOUR + RESEND_INTERVAL);
    }

    let orders = outbox.hand_out(NodeId(1), &mut leases, HOUR + RESEND_INTERVAL);
    assert_eq!(
        orders.iter().map(|order| order.mark.index).collect::<Vec<_>>(),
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
    assert_eq!(task.key(), order.task.key());
    let is_urgent = |task: &OrderTask| matches!(task, OrderTask::Copy { is_urgent: true, .. });
    assert!(is_urgent(task) && !is_urgent(&order.task), "the other copy is lost now");

    let second_order = Order { mark: mark(8), task: task.clone(), token: None };
    outbox.put(NodeId(1), second_order.clone(), HOUR * 2);
    assert_eq!(outbox.hand_out(NodeId(1), &mut leases, HOUR * 2), [second_order]);
}

#[test]
fn replies_have_a_limited_number_of_orders_and_dead_nodes_get_none() {
    let QueuedOrders { mut nodes, mut leases, mut outbox } = queue_copies(1);

    // Queue one more order than fits into a heartbeat's reply.
    for blob in 100.. {
        if outbox.waiting(NodeId(1)) > ORDERS_PER_HEARTBEAT_MAX {
            break;
        }
        let ChunkFacts { chunk, epoch, checksum, .. } = chunk(blob, 0, &[]);
        let length = 9;
        leases.grant_verify(chunk, NodeId(1), Incarnation(1), length, HOUR);
        let task = OrderTask::Verify { chunk, epoch, checksum };
        outbox.put(NodeId(1), Order { mark: mark(7), task, token: None }, HOUR);
    }

    assert_eq!(outbox.hand_out(NodeId(1), &mut leases, HOUR).len(), ORDERS_PER_HEARTBEAT_MAX);
    assert_eq!(outbox.hand_out(NodeId(1), &mut leases, HOUR).len(), 1);

    nodes.insert(NodeId(1), with_health(Health::Dead));
    outbox.observe(&nodes);
    assert_eq!(outbox.waiting(NodeId(1)), 0);
}
