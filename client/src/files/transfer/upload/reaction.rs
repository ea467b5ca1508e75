//! Decides how an upload reacts to a failed write: a pure function.

use crate::files::error::TransferFailure;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::NodeId;
use dfs_transport::exchange::CallError;

/// How an upload reacts when the write of a chunk has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reaction {
    /// Send the chunk to the same storage node again after a short wait.
    Retry,
    /// Ask the metadata leader for other storage nodes.
    Replace {
        /// The storage nodes that failed. The new placement excludes them.
        blamed: Vec<NodeId>,
    },
}

impl Reaction {
    /// Chooses the reaction to a failed write that was sent to `primary`.
    pub(super) fn to(failure: &TransferFailure, primary: NodeId) -> Reaction {
        match failure {
            TransferFailure::Call(CallError::Refused(refusal)) => match refusal {
                // The write in progress may be an earlier one of this upload, whose connection
                // broke unnoticed.
                Refusal::Overloaded | Refusal::WriteInProgress => Reaction::Retry,
                Refusal::TooFewCopies { failed, .. } | Refusal::CopiesNotSpread { failed, .. } => {
                    Reaction::Replace { blamed: failed.clone() }
                }
                // Blame no node. The upload only needs the new epoch and token of a new placement.
                Refusal::ConflictingContent
                | Refusal::StaleEpoch { .. }
                | Refusal::TokenExpired
                | Refusal::TokenInvalid => Reaction::Replace { blamed: Vec::new() },
                _ => Reaction::Replace { blamed: vec![primary] },
            },
            TransferFailure::Suspended | TransferFailure::Call(CallError::Rerouted) => {
                Reaction::Retry
            }
            TransferFailure::Conflict => Reaction::Replace { blamed: Vec::new() },
            TransferFailure::Call(_)
            | TransferFailure::Stalled
            | TransferFailure::WrongBytes
            | TransferFailure::TooFewCopies { .. }
            | TransferFailure::NoAddress => Reaction::Replace { blamed: vec![primary] },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the reaction when the primary, node 1, refuses a write.
    fn to_refusal(refusal: Refusal) -> Reaction {
        Reaction::to(&TransferFailure::Call(CallError::Refused(refusal)), NodeId(1))
    }

    #[test]
    fn a_busy_primary_is_retried_and_a_broken_one_is_replaced() {
        assert_eq!(to_refusal(Refusal::Overloaded), Reaction::Retry);
        assert_eq!(to_refusal(Refusal::WriteInProgress), Reaction::Retry);
        assert_eq!(
            Reaction::to(&TransferFailure::Call(CallError::Rerouted), NodeId(1)),
            Reaction::Retry
        );

        let replace_primary = Reaction::Replace { blamed: vec![NodeId(1)] };
        for refusal in
            [Refusal::StoreFull, Refusal::StoreFailed, Refusal::Stopping, Refusal::Internal]
        {
            assert_eq!(to_refusal(refusal), replace_primary);
        }
        assert_eq!(
            Reaction::to(&TransferFailure::Call(CallError::TimedOut), NodeId(1)),
            replace_primary
        );
        assert_eq!(Reaction::to(&TransferFailure::Stalled, NodeId(1)), replace_primary);
    }

    /// The primary, node 1, is not blamed when other replicas fail or the placement is outdated.
    #[test]
    fn a_primary_is_not_blamed_for_its_replicas() {
        let refusal =
            Refusal::TooFewCopies { needed: 2, durable: 1, failed: vec![NodeId(2), NodeId(3)] };
        assert_eq!(to_refusal(refusal), Reaction::Replace { blamed: vec![NodeId(2), NodeId(3)] });

        for refusal in [Refusal::ConflictingContent, Refusal::TokenExpired, Refusal::TokenInvalid] {
            assert_eq!(to_refusal(refusal), Reaction::Replace { blamed: vec![] });
        }
    }
}
