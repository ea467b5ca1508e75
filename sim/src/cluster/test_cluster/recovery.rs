//! Recovers the metadata of a simulated cluster, which then forgets its latest changes.

use super::TestCluster;
use crate::check::invariant::Invariants;
use crate::check::verdict::{Failure, Verdict};
use crate::cluster::inspect::{WholeRecords, whole_records};
use crate::cluster::{Member, NodeName, User};
use dfs_client::ClientError;
use dfs_core::model::RecoveryAdmin;
use dfs_core::refusal::Refusal;
use dfs_nodes::RecoverySource;

impl TestCluster {
    /// Recovers the metadata on a node that is not running. All other metadata nodes count as lost. `admin` is served at once.
    pub async fn recover_metadata(&mut self, node: NodeName, source: RecoverySource, admin: &User) -> Verdict {
        self.trace.record("recovery", format_args!("{node}"));
        let others = self.cluster.metadata.iter().map(Member::id).filter(|other| *other != node.id).collect();
        let admin =
            RecoveryAdmin { key: admin.client().key_id(), name: admin.client().identity().name.clone(), host: None };
        self.cluster.member_mut(node)?.recover_metadata(source, others, Some(admin)).await
    }

    /// Admits the keys of all users and gateways that a recovery has lost.
    pub async fn admit_clients(&self, admin: &User) -> Verdict {
        for (key, holder) in self.cluster.client_keys.clone() {
            match admin.client().admin().admit_key(key, Some(holder)).await {
                Ok(_) | Err(ClientError::Refused(Refusal::KeyRevoked { .. })) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Returns the intact chunks of each storage node.
    pub fn stored_chunks(&self) -> Result<Vec<WholeRecords>, Failure> {
        self.cluster.storage.iter().map(|node| whole_records(&node.machine().disk().durable())).collect()
    }

    /// Lets the invariants start over after a recovery from older metadata. That metadata may count surplus copies that were
    /// deleted since [`TestCluster::stored_chunks`] returned `before`.
    pub fn forget_history(&mut self, before: &[WholeRecords]) -> Verdict {
        for ((node, before), now) in self.cluster.storage.iter().zip(before).zip(self.stored_chunks()?) {
            self.losses.record(node.id(), before, &now);
        }
        self.invariants = Invariants::new();
        Ok(())
    }
}
