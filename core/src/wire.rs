//! The messages between clients and nodes.
//!
//! A request is sent to a [`Service`] of a node and has a number within this service ([`request`]
//! lists all requests). Messages are encoded with postcard. The order of fields and variants is the
//! wire format, so variants can only be added at the end of released enums. A message that cannot
//! be decoded completely is refused.
//!
//! No type of this module is logged or stored, so the protocol can change independently of the
//! storage format. See [`model`](crate::model).
//!
//! Chunk data is not part of a message. It follows the message as raw bytes (see `dfs-transport`).

use strum::{IntoStaticStr, VariantArray};

pub mod chunk;
pub mod journal;
pub mod leader;
pub mod membership;
pub mod metadata;
pub mod problem;
pub mod request;

pub use crate::format::encoding::{decode, encode};
pub use crate::model::NodeAddress;
pub use request::{Request, RequestRow, RequestTable, Requirement};

/// The protocol versions that this build supports, from the oldest to the newest.
pub const PROTOCOL_VERSIONS: std::ops::RangeInclusive<u16> = 17..=17;

/// A group of related requests. Each request on the network contains the number of its service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, IntoStaticStr, VariantArray)]
#[repr(u8)]
#[strum(serialize_all = "lowercase")]
pub enum Service {
    /// Requests about files and directories, from clients to the metadata leader.
    Namespace = 1,
    /// Registrations, heartbeats and inventories, from storage nodes to the metadata leader.
    Membership = 2,
    /// The messages of the Raft protocol between metadata nodes.
    Raft = 3,
    /// Requests to read and write chunks, from clients to storage nodes.
    Chunks = 4,
    /// Requests to store replicas of chunks, from one storage node to another.
    Replicas = 5,
    /// Requests for information about a node. Every node serves them, to clients and to other
    /// nodes.
    Node = 6,
    /// Requests for backups of the metadata, from a recovery to storage nodes.
    Backups = 7,
}

impl Service {
    /// All services, ordered by their number in messages.
    pub const ALL: [Self; Self::VARIANTS.len()] = *Self::VARIANTS.first_chunk().unwrap();

    /// Returns the name of the service in logs and metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Returns the service with this number in messages, or `None` if there is none.
    #[must_use]
    pub fn from_number(number: u8) -> Option<Service> {
        Service::ALL.into_iter().find(|service| *service as u8 == number)
    }
}
