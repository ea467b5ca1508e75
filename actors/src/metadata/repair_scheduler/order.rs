//! Hands out orders, processes their receipts, and keeps deletions from undoing them.

use super::{NodeOrders, Observation, OtherNodes, RepairMessage, RepairProgress, RepairState};
use dfs_core::types::id::NodeId;
use dfs_core::wire::membership::{
    CopyReason, InventoryRecord, OrderMark, OrderOutcome, Receipt, RepairActivity,
};
use dfs_core::wire::metadata::Health;
use dfs_metadata::repair::{NodeFacts, needs_six_hosts};
use ractor::{ActorRef, RpcReplyPort};

impl RepairState {
    /// Replies with a storage node's repair orders, unless the caller has stopped waiting.
    ///
    /// Also renews the leases of the node's running transfers, and charges its work to its host.
    pub(super) fn hand_out(
        &mut self,
        node: NodeId,
        activity: &RepairActivity,
        port: RpcReplyPort<NodeOrders>,
    ) {
        if port.is_closed() {
            return;
        }

        let now = self.now();
        let RepairProgress { observation, outbox, leases, balancer, throttle, .. } =
            &mut self.progress;
        leases.renew(node, &activity.copying, now);
        if let Some(Observation { nodes, settings, .. }) = observation {
            throttle.handle_heartbeat(node, activity, nodes, settings, now);
        }

        let orders = outbox.hand_out(node, leases, now);
        let surplus = balancer.hand_out(node);
        let _ = port.send(NodeOrders { orders, surplus });
    }

    /// Corrects the results of repair orders, so that a new replica never replaces a healthy one.
    ///
    /// Clears `replaces` unless the old replica's node is dead, is leaving, or has lost its data.
    /// Also keeps a result valid if its target has only deleted other chunks since the order.
    pub(super) fn judge(&self, mut receipts: Vec<Receipt>) -> Vec<Receipt> {
        let nodes = self.progress.observation.as_ref().map(|observation| &observation.nodes);
        let is_leaving = |node: &NodeFacts| node.health == Health::Dead || !node.mode.stays();
        let is_replaceable =
            |node: NodeId| nodes.and_then(|nodes| nodes.get(&node)).is_some_and(is_leaving);

        for copy in receipts.iter_mut().filter_map(|receipt| receipt.copy.as_mut()) {
            if copy.reason != CopyReason::StoreLost {
                copy.replaces = copy.replaces.filter(|old_holder| is_replaceable(*old_holder));
            }
        }
        for receipt in &mut receipts {
            self.progress.deletions.renew(receipt);
        }
        receipts
    }

    /// Returns the live, active nodes whose replicas count when `node` deletes surplus ones.
    ///
    /// Returns no nodes, which prevents the deletions, while repair is copying one of the `records`
    /// to `node`, or this leader is too new to detect dead nodes. `None` stands for all chunks.
    pub(super) fn alive_without_copies_to(
        &self,
        node: NodeId,
        records: Option<&[InventoryRecord]>,
    ) -> OtherNodes {
        let leases = &self.progress.leases;
        let is_arriving = |record: &InventoryRecord| {
            leases.of_chunk(record.chunk, record.epoch).any(|(target, _)| target == node)
        };
        // `takes` counts the copies that the node is receiving.
        let is_target = leases.busy(node).takes > 0
            && records.is_none_or(|records| records.iter().any(is_arriving));

        let Some(observation) = &self.progress.observation else { return OtherNodes::default() };
        if is_target || !observation.listened {
            return OtherNodes::default();
        }

        // True if each of a stripe's six shards must be on its own host.
        let has_six_hosts =
            self.progress.converter.has_parity() && needs_six_hosts(&observation.nodes);
        let nodes = observation.nodes.iter().filter(|(_, facts)| facts.is_dependable());
        OtherNodes { alive: nodes.map(|(node, _)| *node).collect(), has_six_hosts }
    }

    /// Completes the repair orders whose results (`receipts`) are now logged, and rechecks their
    /// groups.
    pub(super) fn recorded(
        &mut self,
        node: NodeId,
        receipts: &[Receipt],
        me: &ActorRef<RepairMessage>,
    ) {
        let now = self.now();
        let progress = &mut self.progress;

        for receipt in receipts {
            let copied_bytes = progress.leases.settle(node, receipt, now);
            progress.copies_made += u64::from(copied_bytes.is_some());
            progress.bytes_made += copied_bytes.unwrap_or(0);

            // A node that reports damage on its own uses `OrderMark::NONE`. Such a receipt is not a
            // failed order.
            let was_ordered = receipt.mark != OrderMark::NONE;
            progress.orders_failed +=
                u64::from(was_ordered && !matches!(receipt.outcome, OrderOutcome::Done { .. }));

            let group = (receipt.chunk.blob.number, receipt.chunk.index.group().data());
            // `Disagrees` means that a computed shard did not match its recorded checksum.
            if receipt.outcome == OrderOutcome::Disagrees {
                progress.converter.handle_disagreement(group, node);
                tracing::error!(
                    %node,
                    chunk = %receipt.chunk,
                    "a node computed different bytes for a shard; check its memory"
                );
            }
            // Check the group again at once, because it may need further repair.
            if receipt.reports_loss() {
                progress.backlog.add_loss(group, now);
            }
            if copied_bytes.is_some() {
                progress.balancer.handle_copied();
                progress.backlog.follow_up(group, now);
            } else {
                progress.backlog.hurry(group, now);
            }
        }

        self.read(me);
    }
}
