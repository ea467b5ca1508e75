//! The timeouts, the bandwidth and the local address of a client.

use dfs_core::limit::{COMMIT_WAIT_MS, PURGE_DELAY_MS, SPACE_WAIT_MS};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::ClusterId;
use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::time::Duration;

/// How long a write is retried while the disks are full. Unlike an outage, that rarely passes by
/// itself, and the removals that would free space may be queued behind the write.
const FULL_DISKS_WAIT_MAX: Duration = Duration::from_secs(3);

/// A client's timeouts, bandwidth limit and local address.
///
/// A transfer never times out while it makes progress. Time in which the client's process is
/// suspended does not count. Timeouts for silent peers grow with the round-trip time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientSettings {
    /// Local address from which the client sends. `None` chooses any free port.
    pub listen: Option<SocketAddr>,
    /// The cluster's id. If set, the client refuses other clusters even if they share its
    /// certificate authority.
    pub cluster: Option<ClusterId>,
    /// The maximum UDP payload to try, in bytes. `None` uses the default of the transport.
    pub max_udp_payload: Option<u16>,
    /// If true, chunks travel in large packets wherever the storage node and the path allow it.
    /// That needs less CPU time.
    pub large_packets: bool,
    /// The maximum number of threads that transfer chunks, including the caller's. `None` is one
    /// for each core, at most four.
    pub threads: Option<usize>,
    /// Set this if the caller's thread has much other work. With four threads or more, it then
    /// leaves fast transfers to the others.
    pub is_own_thread_busy: bool,
    /// Limit on the file data that all transfers together move per second, in each direction.
    pub bytes_per_second_max: Option<NonZeroU64>,
    /// Timeout of a request while no metadata node has ever responded to this client.
    pub connect_timeout: Duration,
    /// How long a failed request to the metadata leader is retried.
    ///
    /// There is always at least one retry. A leader that needs longer for a request sends
    /// keep-alives, and the client waits. An upload also fails after this time if writes of the
    /// same group of chunks keep failing.
    pub operation_timeout: Duration,
    /// How long to retry a request while too few storage nodes are available for a write.
    pub too_few_nodes_timeout: Duration,
    /// How long a request waits for the cluster to free space in a quota's full trash.
    pub trash_timeout: Duration,
    /// How long a write waits while the disks are full of deleted files that will be freed.
    pub space_timeout: Duration,
    /// How long a commit waits for the repair of its chunks' lost replicas, if repair makes no
    /// progress.
    pub repair_timeout: Duration,
    /// How long a storage node may be silent during a write before the client uses another node.
    ///
    /// The client also replaces a node whose transfer makes no progress for this time while other
    /// nodes are faster.
    ///
    /// Each time the client replaces a node for the same chunks, the limit doubles, up to
    /// `stall_timeout`. So the client stops switching when all nodes are slow.
    pub write_patience: Duration,
    /// How long a read may make no progress before it fails. Also the upper limit for
    /// `write_patience`.
    pub stall_timeout: Duration,
    /// Maximum time without progress in a read before the client also reads another replica.
    ///
    /// Usually the client does so earlier, after a multiple of the time that recent reads took.
    pub read_patience: Duration,
    /// How long to retry all replicas of a chunk before the read fails. They are tried at least
    /// twice.
    pub read_timeout: Duration,
    /// How long the read or write of one chunk is retried while storage nodes are overloaded.
    pub overload_timeout: Duration,
}

impl ClientSettings {
    /// Returns how long to retry after a refusal for lack of nodes or space; `None` for others.
    pub(crate) fn shortage_timeout(&self, refusal: &Refusal) -> Option<Duration> {
        match refusal {
            Refusal::TooFewNodes { .. } | Refusal::TooFewDomains(_) => {
                Some(self.too_few_nodes_timeout)
            }
            Refusal::DisksFull { .. } | Refusal::DisksFullWithSnapshots { .. } => {
                Some(self.too_few_nodes_timeout.min(FULL_DISKS_WAIT_MAX))
            }
            Refusal::TrashFull => Some(self.trash_timeout),
            Refusal::DisksFullOfTrash { .. } => Some(self.space_timeout),
            _ => None,
        }
    }
}

impl Default for ClientSettings {
    fn default() -> Self {
        ClientSettings {
            listen: None,
            cluster: None,
            max_udp_payload: None,
            large_packets: true,
            threads: None,
            is_own_thread_busy: false,
            bytes_per_second_max: None,
            connect_timeout: Duration::from_secs(5),
            operation_timeout: Duration::from_secs(30),
            too_few_nodes_timeout: Duration::from_secs(5),
            trash_timeout: Duration::from_millis(3 * PURGE_DELAY_MS),
            space_timeout: Duration::from_millis(SPACE_WAIT_MS),
            repair_timeout: Duration::from_millis(COMMIT_WAIT_MS),
            write_patience: Duration::from_millis(750),
            stall_timeout: Duration::from_secs(5),
            read_patience: Duration::from_millis(600),
            read_timeout: Duration::from_secs(10),
            overload_timeout: Duration::from_secs(600),
        }
    }
}

/// Default number of chunks that one transfer has in flight when the round-trip time is short.
pub const PARALLEL_DEFAULT: usize = 6;
/// Maximum number of chunks that an upload or a download transfers at the same time.
pub const PARALLEL_MAX: usize = 32;
