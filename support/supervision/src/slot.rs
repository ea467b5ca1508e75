//! Actor slots: references to actors that stay valid when the actors restart.
//!
//! A ractor reference becomes invalid when its actor ends. Other code therefore refers to a slot.
//! After each restart, the supervisor puts the new actor into the slot. Messages to a vacant slot
//! fail at once. There is no global registry.

use dfs_core::model::refusal::Refusal;
use ractor::{ActorRef, Message, RpcReplyPort};
use std::fmt;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// The reason why an actor did not reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AskError {
    /// The actor is not running, or ended before it replied.
    #[error("the actor is not running")]
    Vacant,
    /// The actor did not reply before the deadline.
    #[error("the actor did not reply in time")]
    TimedOut,
}

impl From<AskError> for Refusal {
    fn from(error: AskError) -> Refusal {
        match error {
            AskError::Vacant => Refusal::Unavailable,
            AskError::TimedOut => Refusal::DeadlineExceeded,
        }
    }
}

/// A reference to an actor that stays valid when the actor restarts. Clones refer to the same
/// actor.
pub struct ActorSlot<M>(Arc<watch::Sender<Option<ActorRef<M>>>>);

impl<M: Message> ActorSlot<M> {
    /// Creates a vacant slot. The supervisor fills it each time that it starts the actor.
    #[must_use]
    pub fn new() -> ActorSlot<M> {
        ActorSlot(Arc::new(watch::Sender::new(None)))
    }

    /// Puts a newly started actor into the slot.
    pub(crate) fn fill(&self, actor: ActorRef<M>) {
        self.0.send_replace(Some(actor));
    }

    /// Empties the slot after its actor has exited.
    pub(crate) fn vacate(&self) {
        self.0.send_replace(None);
    }

    /// Returns true if no actor is running in this slot.
    #[must_use]
    pub fn is_vacant(&self) -> bool {
        self.0.borrow().is_none()
    }

    /// Sends a message to the actor and does not wait for a reply.
    ///
    /// Mailboxes have no size limit, so senders must limit their messages, for example with
    /// permits.
    ///
    /// # Errors
    /// Returns the message if the actor is not running.
    pub fn cast(&self, message: M) -> Result<(), M> {
        let Some(actor) = self.0.borrow().clone() else {
            return Err(message);
        };

        match actor.send_message(message) {
            Ok(()) => Ok(()),
            Err(ractor::MessagingErr::SendErr(message)) => Err(message),
            // The other errors are type mismatches, which `ActorRef<M>` rules out.
            Err(_) => Ok(()),
        }
    }

    /// Sends a request to the actor and waits for the reply.
    ///
    /// # Errors
    /// [`AskError::Vacant`] at once if the actor is not running; [`AskError::TimedOut`] at the
    /// deadline.
    pub async fn ask<T: Send + 'static>(
        &self,
        request: impl FnOnce(RpcReplyPort<T>) -> M,
        deadline: Instant,
    ) -> Result<T, AskError> {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        self.cast(request(sender.into())).map_err(|_| AskError::Vacant)?;

        match timeout_at(deadline, receiver).await {
            Ok(Ok(reply)) => Ok(reply),
            // The actor dropped the reply channel without replying.
            Ok(Err(_)) => Err(AskError::Vacant),
            Err(_) => Err(AskError::TimedOut),
        }
    }
}

impl<M: Message> Default for ActorSlot<M> {
    fn default() -> Self {
        ActorSlot::new()
    }
}

impl<M> Clone for ActorSlot<M> {
    fn clone(&self) -> Self {
        ActorSlot(self.0.clone())
    }
}

impl<M> fmt::Debug for ActorSlot<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Slot")
    }
}
