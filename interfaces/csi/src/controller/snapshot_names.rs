//! Keeps the names of snapshots unique across volumes, as CSI requires.

use crate::grpc::{Code, Status};
use crate::volume_id::SnapshotId;
use dfs_client::{Client, ClientError, ErrorKind, FileName};
use dfs_core::wire::metadata::SnapshotAuthor;
use dfs_transport::lock::Mutex;
use std::collections::BTreeMap;
use tokio::sync::OnceCell;

/// Caches the directory of each snapshot, so that only the first call lists all volumes.
#[derive(Default)]
pub(super) struct SnapshotNames(OnceCell<Mutex<BTreeMap<String, FileName>>>);

impl SnapshotNames {
    /// Records the name of a new snapshot. Fails if another volume has a snapshot with that name.
    pub(super) async fn reserve(&self, client: &Client, id: &SnapshotId) -> Result<(), Status> {
        let directories = self.0.get_or_try_init(|| load(client)).await?;
        let owner = directories.lock().get(&id.name).cloned();

        // Ask the cluster, because the other snapshot may be gone.
        if let Some(owner) = owner.filter(|owner| *owner != id.volume.directory)
            && names_in(client, &owner).await?.contains(&id.name)
        {
            return Err(Code::ALREADY_EXISTS
                .because(format_args!("{owner} already has a snapshot named {}", id.name)));
        }

        directories.lock().insert(id.name.clone(), id.volume.directory.clone());
        Ok(())
    }

    /// Forgets a snapshot that was deleted or refused.
    pub(super) fn release(&self, id: &SnapshotId) {
        let Some(directories) = self.0.get() else { return };

        let mut directories = directories.lock();
        if directories.get(&id.name) == Some(&id.volume.directory) {
            directories.remove(&id.name);
        }
    }
}

async fn load(client: &Client) -> Result<Mutex<BTreeMap<String, FileName>>, ClientError> {
    let mut directories = BTreeMap::new();
    for root in client.tree().snapshot_roots().await? {
        let Ok(directory) = FileName::new(root.directory.without_slash()) else { continue };
        for name in names_in(client, &directory).await? {
            directories.insert(name, directory.clone());
        }
    }
    Ok(Mutex::new(directories))
}

/// Returns the names of a directory's unscheduled snapshots, or none if it is gone or hidden.
async fn names_in(client: &Client, directory: &FileName) -> Result<Vec<String>, ClientError> {
    let mut snapshots = match client.snapshots(Some(directory.clone())).list().await {
        Err(error) if error.kind() == ErrorKind::Unavailable => return Err(error),
        outcome => outcome.unwrap_or_default(),
    };

    snapshots.retain(|info| info.author != SnapshotAuthor::Schedule);
    Ok(snapshots.into_iter().map(|info| info.name).collect())
}
