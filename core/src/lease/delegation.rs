//! Delegations: exclusive leases on directories, under which a mount defers its changes.
//!
//! The model is the delegations of NFSv4.1 (RFC 8881, section 10). Nobody else can see or change a
//! delegated directory without a recall. So its holder can predict the result of a change, reply to
//! the program, and store the change later, together with others.
//!
//! Delegations are part of the replicated state, and survive elections. Their
//! recalls travel with those of [read leases](crate::lease::read_lease). This module has the state
//! machines around them, none of which reads a clock or sends a message.

mod capacity;
mod folding;
mod holder;
mod overlay;
mod prediction;
mod queue;
mod scope;

pub use capacity::QueueCapacity;
pub use folding::fold;
pub use holder::{DelegationHolder, StepTicket};
pub use overlay::{ChangeNumber, Confirmation, ListingOverlay, Overlay};
pub use prediction::{KnownTree, Prediction};
pub use queue::{
    BATCH_BYTES_MAX, DirectId, QueuedChange, SubqueueBarrier, SubqueueBatch, SubqueueId, Subqueues,
    UploadTicket,
};
pub use scope::ChangeScope;
