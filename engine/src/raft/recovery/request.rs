//! What an operator asks of a recovery.

use crate::raft::backup::{BackupSource, RestoreProgress};
use dfs_core::model::encryption::EncryptionKey;
use dfs_core::model::{PrivateKey, RecoveryAdmin};
use dfs_core::types::backup::BackupId;
use dfs_core::types::id::{ClusterId, NodeId, NodeName};
use dfs_transport::peers::Destination;
use std::collections::BTreeSet;
use std::sync::Arc;

/// What an operator asks of a recovery.
#[derive(Clone)]
pub struct RecoveryRequest {
    /// The metadata to continue with.
    pub source: RecoverySource,
    /// True if `source` may be older than the newest metadata that the recovery finds.
    pub allows_older: bool,
    /// False if no backup may be restored, because the cluster could not sign certificates then.
    pub may_restore: bool,
    /// The wrapping key that the recovery key yields. Only an encrypted cluster's backup needs it.
    pub wrapping_key: Option<EncryptionKey>,
    /// The recovery key, which decrypts the secret of the access keys in a backup.
    pub root_key: Option<PrivateKey>,
    /// True if that secret is to be replaced, which ends all access keys.
    pub replaces_key_secret: bool,
    /// Storage nodes to ask, in addition to those that the recovery finds.
    pub storage: Vec<Destination>,
    /// The other metadata nodes that are known to have lost their disks for good.
    pub lost: BTreeSet<NodeId>,
    /// The cluster that this machine belongs to, if known. A backup of another one is refused.
    pub cluster: Option<ClusterId>,
    /// An administrator who is admitted to the recovered cluster at once.
    pub admin: Option<RecoveryAdmin>,
    /// Receives the progress of restoring a storage node's backup. It is called often.
    pub progress: Arc<dyn Fn(RestoreProgress) + Send + Sync>,
}

impl RecoveryRequest {
    /// Returns a request to recover from `source`, which must be the newest metadata.
    #[must_use]
    pub fn new(source: RecoverySource) -> RecoveryRequest {
        RecoveryRequest {
            source,
            allows_older: false,
            may_restore: true,
            wrapping_key: None,
            root_key: None,
            replaces_key_secret: false,
            storage: Vec::new(),
            lost: BTreeSet::new(),
            cluster: None,
            admin: None,
            progress: Arc::new(|_| ()),
        }
    }
}

/// The metadata with which a recovered cluster continues.
///
/// To restore a backup, the data directory must contain no metadata.
#[derive(Clone)]
pub enum RecoverySource {
    /// The newest metadata, if there is no doubt about it.
    Newest,
    /// The metadata in the node's own data directory.
    Own,
    /// A storage node's backup, or this node's own metadata.
    Node {
        /// The node that has the metadata.
        node: NodeName,
        /// One of the node's backups. The default is its newest.
        backup: Option<BackupId>,
        /// The last log entry to restore from the backup. By default, all are restored.
        until: Option<u64>,
    },
    /// A backup file.
    Backup(BackupSource),
    /// Change nothing, and report the candidates as [`Undecided`](super::RecoveryError::Undecided).
    DryRun,
}
