//! A node's outstanding work is bounded.
//!
//! Every queue, retry and batch has a limit in `core/src/limit.rs`. Together, these limits bound a
//! node's tasks and its queued blocking jobs. The bounds here are far above the numbers in normal
//! operation, but a leak soon exceeds them.

use super::{Evidence, Invariant};
use dfs_core::limit::{
    COPIES_AT_ONCE_MAX, METADATA_REQUESTS_MAX, PRIMARY_WRITES_MAX, REPAIR_COPIES_PER_NODE_MAX,
    REPLICA_WRITES_MAX, REPLICATION_MAX, STORE_READS_MAX, WAITING_REQUESTS_MAX,
};
use dfs_core::types::id::{NodeName, Role};

/// A running node's current amount of work.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeLoad {
    pub name: NodeName,
    /// Number of nodes and users that may have connections with this node.
    pub peers: u64,
    pub tasks: u64,
    /// Number of blocking jobs that are queued for the node's workers.
    pub queued_jobs: u64,
}

/// Maximum number of tasks on an idle node: actors, timers, Raft and the network endpoint.
const BASE_TASKS: u64 = 100;
/// Maximum number of tasks per connected node or client, including tasks waiting to retry.
///
/// Control messages and chunks have separate connections in each direction.
const TASKS_PER_PEER: u64 = 24;
/// Maximum number of tasks per request, excluding the tasks that forward its chunk.
const TASKS_PER_REQUEST: u64 = 3;
/// Maximum number of tasks for forwarding a chunk to another storage node.
const TASKS_PER_FORWARD: u64 = 2;
/// Maximum number of queued writes in a storage node's chunk store.
const WRITE_JOBS: u64 = 64;

#[derive(Default)]
pub(super) struct BoundedQueues;

impl NodeLoad {
    /// Returns the maximum number of requests that the node serves at once.
    fn requests_max(&self) -> u64 {
        match self.name.role {
            Role::Storage => {
                (PRIMARY_WRITES_MAX + REPLICA_WRITES_MAX + STORE_READS_MAX + 2 * COPIES_AT_ONCE_MAX)
                    as u64
            }
            Role::Metadata => (METADATA_REQUESTS_MAX + WAITING_REQUESTS_MAX) as u64,
            _ => 0,
        }
    }

    /// Returns the maximum number of writes that the node forwards to other nodes at once.
    fn forwards_max(&self) -> u64 {
        match self.name.role {
            Role::Storage => PRIMARY_WRITES_MAX as u64 * u64::from(REPLICATION_MAX - 1),
            _ => 0,
        }
    }

    fn tasks_max(&self) -> u64 {
        BASE_TASKS
            + self.peers * TASKS_PER_PEER
            + self.requests_max() * TASKS_PER_REQUEST
            + self.forwards_max() * TASKS_PER_FORWARD
    }

    /// Returns the maximum number of queued blocking jobs.
    ///
    /// That is a full queue of chunk store writes, plus one job for each request, each base task,
    /// and each chunk of an abandoned order.
    fn queued_jobs_max(&self) -> u64 {
        WRITE_JOBS + self.requests_max() + BASE_TASKS + REPAIR_COPIES_PER_NODE_MAX as u64
    }
}

impl Invariant for BoundedQueues {
    const NAME: &'static str = "bounded-queues";
    const STATEMENT: &'static str =
        "The number of tasks and of queued jobs of each node stays within its limits.";

    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        for load in evidence.truth.loads {
            let bounds = [
                ("tasks", load.tasks, load.tasks_max()),
                ("queued jobs", load.queued_jobs, load.queued_jobs_max()),
            ];
            for (what, count, max) in bounds {
                if count > max {
                    return Err(format!(
                        "{} has {count} {what}, and its limits allow {max}",
                        load.name
                    ));
                }
            }
        }

        // Each node was compared with two limits.
        Ok(2 * evidence.truth.loads.len() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::TestEvidence;
    use super::*;
    use dfs_core::types::id::NodeId;

    #[test]
    fn more_work_than_the_limits_allow_is_a_violation() {
        let mut test = TestEvidence::new();
        let load =
            NodeLoad { name: NodeName::storage(NodeId(1)), peers: 12, tasks: 200, queued_jobs: 20 };
        test.loads =
            vec![load.clone(), NodeLoad { name: NodeName::metadata(NodeId(1)), ..load.clone() }];
        // The check counts two comparisons for each node.
        assert_eq!(BoundedQueues.check(&test.evidence()).unwrap(), 4);

        for (tasks, queued_jobs) in [(load.tasks_max() + 1, 0), (0, load.queued_jobs_max() + 1)] {
            test.loads = vec![NodeLoad { tasks, queued_jobs, ..load.clone() }];
            assert!(BoundedQueues.check(&test.evidence()).is_err());
        }

        // A client serves no requests, so its limit is lower than a storage node's.
        let client = NodeLoad { name: NodeName { role: Role::Client, id: NodeId(1) }, ..load };
        assert!(client.tasks_max() < test.loads[0].tasks_max());
    }
}
