//! The idempotency key of a change that must take effect exactly once.

use crate::types::id::{OperationId, RequestId, SessionId};
use crate::types::time::{ClusterTime, FileTime};
use serde::{Deserialize, Serialize};

/// Identifies a request and all its retries, and carries its time and context.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestKey {
    /// A random id.
    pub id: RequestId,
    /// The cluster time of the first attempt, as reported by the leader.
    ///
    /// It may be slightly too early. A request that is too old is refused, because the leader no
    /// longer knows whether an earlier attempt was executed.
    pub first_tried: ClusterTime,
    /// The client's wall-clock time.
    ///
    /// It becomes the ctime of changed inodes, and the mtime of changed directories.
    pub time: FileTime,
    /// The user operation that the request belongs to.
    ///
    /// The trash records it with each removal, so that one command can be undone as a whole.
    pub operation: OperationId,
    /// The session on whose locks the change depends, if any.
    ///
    /// The change is refused if that session has ended.
    pub session: Option<SessionId>,
}
