//! Repair orders that wait for the next heartbeat of the node that executes them.
//!
//! Orders are sent in the replies to heartbeats, and a reply may be lost without notice. An order
//! therefore stays in the outbox and is sent again, up to [`ORDER_HAND_OUTS_MAX`] times, until its
//! result arrives or its lease ends. Nodes ignore an order that they already have.
//!
//! The outbox holds one task for each chunk. It packs the tasks into orders when it sends them, so
//! an order that is sent again has only the chunks that are still unfinished.
//!
//! Orders without a lease are dropped, which limits the size of the outbox. Each order has a
//! *mark*: the Raft term and the log index on which the order is based. Nodes refuse an order with
//! a lower mark than the highest they have seen, so all orders to a node are sent with the highest
//! mark.

use super::{KnownNodes, OrderLeases};
use dfs_core::limit::{ORDER_HAND_OUT_AGAIN_MS, ORDER_HAND_OUTS_MAX, TASKS_PER_HEARTBEAT_MAX};
use dfs_core::types::id::NodeId;
use dfs_core::wire::membership::{Order, OrderMark, OrderSize, OrderTask};
use dfs_core::wire::metadata::Health;
use std::collections::BTreeMap;
use std::time::Duration;

const RESEND_DELAY: Duration = Duration::from_millis(ORDER_HAND_OUT_AGAIN_MS);
/// How many of a reply's [`TASKS_PER_HEARTBEAT_MAX`] a task takes if it lists stripes.
const STRIPE_TASK_WEIGHT: usize = 4;

/// The repair orders that wait to be sent, for each storage node.
#[derive(Clone, Debug, Default)]
pub struct OrderOutbox {
    nodes: BTreeMap<NodeId, NodeOrders>,
}

/// The repair orders that wait for one node.
#[derive(Clone, Debug)]
struct NodeOrders {
    /// The highest fencing token of these orders. All of them are sent with it, because nodes
    /// refuse a token below one they have seen.
    mark: OrderMark,
    /// The orders, oldest first.
    orders: Vec<QueuedOrder>,
}

#[derive(Clone, Debug)]
struct QueuedOrder {
    task: OrderTask,
    /// When the order can be sent next.
    due: Duration,
    /// How often the order was sent.
    times_sent: u32,
}

impl OrderOutbox {
    /// Adds a task for a node, to be sent with the reply to the node's next heartbeat.
    pub fn put(&mut self, node: NodeId, mark: OrderMark, task: OrderTask, now: Duration) {
        let queue = self.nodes.entry(node).or_insert(NodeOrders { mark, orders: Vec::new() });
        // Keep the highest fencing token (`mark`), because the node refuses lower ones.
        queue.mark = queue.mark.max(mark);

        // The new order replaces an earlier one for the same work.
        let key = task.key();
        queue.orders.retain(|entry| entry.task.key() != key);
        queue.orders.push(QueuedOrder { task, due: now, times_sent: 0 });
    }

    /// Returns the number of orders that wait for a node.
    #[cfg(test)]
    pub(super) fn waiting(&self, node: NodeId) -> usize {
        self.nodes.get(&node).map_or(0, |queue| queue.orders.len())
    }

    /// Returns the orders to send with the reply to a node's heartbeat, and renews their leases.
    ///
    /// The orders have at most [`TASKS_PER_HEARTBEAT_MAX`] tasks together.
    pub fn hand_out(
        &mut self,
        node: NodeId,
        leases: &mut OrderLeases,
        now: Duration,
    ) -> Vec<Order> {
        let Some(queue) = self.nodes.get_mut(&node) else { return Vec::new() };

        let mut tasks = Vec::new();
        let mut space = TASKS_PER_HEARTBEAT_MAX;
        queue.orders.retain_mut(|entry| {
            let weight = if stored_length(&entry.task).is_some() { 1 } else { STRIPE_TASK_WEIGHT };
            if entry.due > now || weight > space {
                // Keep the order for a later heartbeat, unless it is obsolete.
                return leases.wants(node, &entry.task);
            }
            // Renew the order's lease. Drop the order if the lease has ended or the result has
            // arrived.
            if !leases.hand_out(node, &entry.task, now) {
                return false;
            }

            // The reply may be lost, so keep the order and resend it a limited number of times.
            tasks.push(entry.task.clone());
            space -= weight;
            entry.due = now + RESEND_DELAY;
            entry.times_sent += 1;
            entry.times_sent < ORDER_HAND_OUTS_MAX
        });

        let orders = pack(queue.mark, tasks);
        if queue.orders.is_empty() {
            self.nodes.remove(&node);
        }
        orders
    }

    /// Drops the orders that wait for dead nodes.
    pub fn observe(&mut self, nodes: &KnownNodes) {
        self.nodes
            .retain(|node, _| nodes.get(node).is_some_and(|node| node.health != Health::Dead));
    }
}

/// Returns the length of the task's chunk, if the node only has to read it from its own disk.
fn stored_length(task: &OrderTask) -> Option<u64> {
    match *task {
        OrderTask::Copy { length, .. } | OrderTask::Verify { length, .. } => Some(length.into()),
        OrderTask::Rebuild { .. } | OrderTask::Encode { .. } => None,
    }
}

/// Packs tasks into orders. The orders are sorted by their oldest tasks.
fn pack(mark: OrderMark, tasks: Vec<OrderTask>) -> Vec<Order> {
    let mut orders: Vec<Order> = Vec::new();
    // The index and size of the last order, by target and urgency.
    let mut last_orders: BTreeMap<_, (usize, OrderSize)> = BTreeMap::new();

    for task in tasks {
        let mut index = orders.len();
        if let Some(length) = stored_length(&task) {
            let kind = (task.target().map(|target| target.node), task.is_urgent());
            let empty_order = (index, OrderSize::default());
            let last_order = last_orders.entry(kind).or_insert(empty_order);
            while !last_order.1.try_add(length) {
                *last_order = empty_order;
            }
            index = last_order.0;
        }

        match orders.get_mut(index) {
            Some(order) => order.tasks.push(task),
            None => orders.push(Order { mark, tasks: vec![task] }),
        }
    }
    orders
}
