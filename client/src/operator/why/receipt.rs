//! Describes receipts, which are the cluster's records of changes to a chunk's replicas.

use super::HISTORY_MAX;
use crate::files::client::Client;
use crate::operator::failure::Failure;
use crate::operator::report::moment::span;
use dfs_core::model::{CopyChange, ReceiptRecord};
use dfs_core::types::id::NodeName;
use dfs_core::wire::membership::CopyReason;
use dfs_core::wire::metadata::ReceiptFilter;

/// What is known about the chunk that receipts describe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ChunkForm {
    /// The chunk is a shard of a stripe.
    Shard,
    /// The chunk is not known to be a shard.
    Unspecified,
}

/// Describes the latest replica changes that match `filter`.
pub(super) async fn receipts(
    client: &Client,
    filter: ReceiptFilter,
    form: ChunkForm,
) -> Result<Vec<String>, Failure> {
    let receipts = client.admin().receipts(filter, HISTORY_MAX).await?;
    let now = client.admin().status().await?.cluster_time;

    let lines = receipts.iter().rev().map(|receipt| {
        format!("{} ago: {}", span(now.since(receipt.at)), receipt_text(receipt, form))
    });
    Ok(lines.collect())
}

/// Describes one change to a chunk's replicas, and its reason.
fn receipt_text(receipt: &ReceiptRecord, form: ChunkForm) -> String {
    let index = receipt.chunk.index;
    let source = NodeName::storage(receipt.source);
    let is_parity = index.group().is_parity();
    let is_shard = form == ChunkForm::Shard || is_parity;
    let chunk = if is_parity {
        format!(
            "parity {} of group {} of blob {}",
            index.slot(),
            index.group().data(),
            receipt.chunk.blob.number
        )
    } else {
        receipt.chunk.to_string()
    };

    let (target, replaced, reason) = match receipt.change {
        CopyChange::Missing => return format!("{chunk} was missing on {source}"),
        CopyChange::Damaged => return format!("{chunk} was damaged on {source}"),
        CopyChange::Made { target, replaced, reason, .. } => {
            (NodeName::storage(target), replaced, reason)
        }
    };

    // A replica was made. `replaced` is the node whose replica it stands in for, if any.
    let old_node = replaced.map_or("a node".to_owned(), |node| NodeName::storage(node).to_string());
    let cause = match reason {
        CopyReason::Found => return format!("{chunk} was found on {source} and read back"),
        CopyReason::StoreLost | CopyReason::TooFew if is_shard && replaced.is_none() => {
            "a copy of it was missing".to_owned()
        }
        CopyReason::Misplaced if is_shard => {
            "each shard of a stripe needs a disk of its own".to_owned()
        }
        CopyReason::NodeDead => format!("{old_node} was dead"),
        CopyReason::StoreLost => format!("{old_node} had lost its disk"),
        CopyReason::Drain => format!("{old_node} was draining"),
        CopyReason::TooFew => "it had too few copies".to_owned(),
        CopyReason::Misplaced => "its copies shared a failure domain".to_owned(),
        CopyReason::Rebalance => format!("{target} was less full"),
        CopyReason::WrongClass => "a copy was on the wrong class of disk".to_owned(),
    };

    // Say "sent" for a shard, because the sender may have computed it instead of reading a replica.
    let verb = if is_shard { "sent" } else { "copied" };
    format!("{chunk} was {verb} from {source} to {target} and read back, because {cause}")
}
