//! Limits how many requests a gateway sends to the leader at once for one user.
//!
//! All users share the gateway's connection to the leader. A user's further requests wait here,
//! where they delay nobody else.

use dfs_core::limit::{
    GATEWAY_BULK_REQUESTS_PER_USER_MAX, GATEWAY_READS_PER_USER_MAX, GATEWAY_WRITES_PER_USER_MAX,
};
use dfs_core::wire::request::RequestClass;
use tokio::sync::Semaphore;

/// One user's share of a gateway's requests to the leader.
#[derive(Debug)]
pub struct LeaderShare {
    bulk: Semaphore,
    writes: Semaphore,
    reads: Semaphore,
}

impl Default for LeaderShare {
    fn default() -> LeaderShare {
        LeaderShare {
            bulk: Semaphore::new(GATEWAY_BULK_REQUESTS_PER_USER_MAX),
            writes: Semaphore::new(GATEWAY_WRITES_PER_USER_MAX),
            reads: Semaphore::new(GATEWAY_READS_PER_USER_MAX),
        }
    }
}

impl LeaderShare {
    /// Returns the permits for requests of this class.
    pub(crate) fn permits(&self, class: RequestClass) -> &Semaphore {
        match class {
            RequestClass::Bulk => &self.bulk,
            RequestClass::Write => &self.writes,
            RequestClass::Read => &self.reads,
        }
    }
}
