//! The size and settings of a simulated cluster.

use dfs_nodes::settings::SNAPSHOT_ENTRIES_DEFAULT;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterShape {
    /// Number of metadata nodes in the cluster.
    pub metadata: u64,
    /// Number of storage nodes in the cluster.
    pub storage: u64,
    /// Number of users who know the addresses of all metadata nodes.
    pub users: u64,
    /// The names of additional users without admin rights. They come last in the user list.
    pub tenants: &'static [&'static str],
    /// Number of S3 gateways.
    pub gateways: u64,
    /// Minimum number of log entries between two snapshots of a metadata node.
    pub snapshot_entries: u64,
    /// True if the authority is a root, so that the cluster can get an issuer and renew
    /// certificates.
    pub has_root: bool,
    /// The prefix of the cluster's machine names. Each cluster of a run needs its own.
    pub site: &'static str,
}

impl ClusterShape {
    /// Returns a cluster of this size with default settings.
    pub fn of(metadata: u64, storage: u64, users: u64) -> ClusterShape {
        ClusterShape {
            metadata,
            storage,
            users,
            tenants: &[],
            gateways: 0,
            snapshot_entries: SNAPSHOT_ENTRIES_DEFAULT,
            has_root: false,
            site: "",
        }
    }
}
