//! The amount of work that a node has at one time is bounded.
//!
//! Every queue, retry and batch has a limit in `core/src/limit.rs`. Their sum shows in two numbers: the tasks of a
//! node, and the jobs that wait for its workers (serial workers for blocking calls). The bounds here follow from those
//! limits. They are far above normal operation and far below what a leak reaches.

use super::{Evidence, Invariant};
use dfs_core::id::{NodeName, Role};
use dfs_core::limit::{
    COPIES_AT_ONCE_MAX, METADATA_REQUESTS_MAX, PRIMARY_WRITES_MAX, REPLICA_WRITES_MAX, REPLICATION_MAX, STORE_READS_MAX,
};

/// The amount of work that a running node has at the moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeLoad {
    pub name: NodeName,
    /// Number of nodes and users that may have connections with this node.
    pub peers: u64,
    pub tasks: u64,
    /// Number of jobs that wait for the node's workers, which are serial workers for blocking calls.
    pub queued_jobs: u64,
}

/// Maximum number of tasks of a node without peers and requests: actors, timers, Raft and the network endpoint.
const TASKS_ALONE: u64 = 100;
/// Maximum number of tasks that a node may have for each node or client that it communicates with, including tasks that
/// wait to try again. Control messages and chunks have separate connections in each direction.
const TASKS_PER_PEER: u64 = 24;
/// Maximum number of tasks for one request. Tasks that forward a chunk to other storage nodes are counted separately.
const TASKS_PER_REQUEST: u64 = 3;
/// Maximum number of writes that wait in the queue of a storage node's chunk store.
const WRITE_JOBS: u64 = 64;

#[derive(Default)]
pub(super) struct BoundedQueues;

impl NodeLoad {
    /// Returns how many requests the node serves at most at once, and how many forwarded requests it sends for them.
    fn requests_max(&self) -> (u64, u64) {
        match self.name.role {
            Role::Storage => {
                let requests = PRIMARY_WRITES_MAX + REPLICA_WRITES_MAX + STORE_READS_MAX + COPIES_AT_ONCE_MAX;
                (requests as u64, PRIMARY_WRITES_MAX as u64 * u64::from(REPLICATION_MAX - 1))
            }
            Role::Metadata => (METADATA_REQUESTS_MAX as u64, 0),
            _ => (0, 0),
        }
    }

    fn tasks_max(&self) -> u64 {
        let (requests, forwards) = self.requests_max();
        TASKS_ALONE + self.peers * TASKS_PER_PEER + requests * TASKS_PER_REQUEST + forwards * 2
    }

    /// Returns the maximum number of blocking calls that wait to run: a full queue of writes to the chunk store, plus
    /// one call for each request and each other task.
    fn queued_jobs_max(&self) -> u64 {
        WRITE_JOBS + self.requests_max().0 + TASKS_ALONE
    }
}

impl Invariant for BoundedQueues {
    const NAME: &'static str = "bounded-queues";
    const STATEMENT: &'static str = "The number of tasks and of queued jobs of each node stays within its limits.";

    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        for load in evidence.truth.loads {
            for (what, count, max) in
                [("tasks", load.tasks, load.tasks_max()), ("queued jobs", load.queued_jobs, load.queued_jobs_max())]
            {
                if count > max {
                    return Err(format!("{} has {count} {what}, and its limits allow {max}", load.name));
                }
            }
        }
        Ok(2 * evidence.truth.loads.len() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::TestEvidence;
    use super::*;
    use dfs_core::id::NodeId;

    #[test]
    fn more_work_than_the_limits_allow_is_a_violation() {
        let mut test = TestEvidence::new();
        let load = NodeLoad { name: NodeName::storage(NodeId(1)), peers: 12, tasks: 200, queued_jobs: 20 };
        test.loads = vec![load.clone(), NodeLoad { name: NodeName::metadata(NodeId(1)), ..load.clone() }];
        assert_eq!(BoundedQueues.check(&test.evidence()).unwrap(), 4);
        for (tasks, queued_jobs) in [(load.tasks_max() + 1, 0), (0, load.queued_jobs_max() + 1)] {
            test.loads = vec![NodeLoad { tasks, queued_jobs, ..load.clone() }];
            assert!(BoundedQueues.check(&test.evidence()).is_err());
        }
        let client = NodeLoad { name: NodeName { role: Role::Client, id: NodeId(1) }, ..load };
        assert!(client.tasks_max() < test.loads[0].tasks_max());
    }
}
