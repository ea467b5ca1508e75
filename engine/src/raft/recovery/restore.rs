//! Restores a backup into an empty data directory, and undoes a restore that did not finish.

use super::marker::{RESTORE, read_marker};
use super::{LoadedState, RecoverRaft, RecoveryError, addresses};
use crate::disk::Disk;
use crate::key_value::KeyValueStores;
use crate::raft::DIRECTORY;
use crate::raft::backup::{BackupContent, BackupSource, RestoreProgress};
use crate::raft::state_machine::{self, StateMachine};
use dfs_core::format::LevelRange;
use dfs_core::model::encryption::EncryptionKey;
use dfs_metadata as meta;
use dfs_transport::world::Scope;
use std::io;
use std::sync::Arc;

impl RecoverRaft<'_> {
    /// Verifies a backup, and restores it into the empty data directory. A failure undoes that.
    pub(super) async fn load_backup(
        &self,
        backup: &BackupSource,
    ) -> Result<LoadedState, RecoveryError> {
        let reader = backup.clone();
        let levels = self.levels;
        let content = self.blocking(move || reader.check(levels).map_err(invalid_backup)).await??;
        let key = self.request.wrapping_key;
        if !content.opens_with(key) {
            return Err(key.map_or(RecoveryError::Encrypted, |_| RecoveryError::WrongKey));
        }
        self.check_others(&addresses(&content.members)).await?;

        self.undo_interrupted_restore().await?;
        let mut state = self.open_state().await?;
        self.write_marker(RESTORE).await?;
        state.ignored_backup_bytes = content.ignored_bytes;

        let load = async {
            restore(&self.world.scope, &state.machine, backup, &content, key).await?;
            let cluster = meta::cluster(&state.machine.view()).map_err(io::Error::other)?;
            let (cluster, _) = cluster.ok_or(RecoveryError::Nothing)?;

            let is_foreign = self.request.cluster.is_some_and(|own| own != cluster.id);
            if is_foreign { Err(RecoveryError::OtherCluster) } else { Ok(()) }
        };
        if let Err(error) = load.await {
            self.discard(state).await?;
            return Err(error);
        }
        Ok(state)
    }

    /// Removes a restored backup from the data directory.
    pub(super) async fn discard(&self, state: LoadedState) -> Result<(), RecoveryError> {
        drop(state);
        self.undo_interrupted_restore().await?;
        self.remove_marker().await
    }

    /// Removes the metadata that an unfinished restore of a backup left behind.
    async fn undo_interrupted_restore(&self) -> Result<(), RecoveryError> {
        let disk = self.disk.clone();
        let stores = self.stores.clone();

        self.blocking(move || match read_marker(&*disk)? {
            Some(RESTORE) => Ok(remove_metadata(&*disk, &*stores)?),
            _ => Ok(()),
        })
        .await
    }
}

/// Restores a backup into an empty data directory as a recovery does, but begins no new history.
///
/// The state can then be inspected. No node can start with it.
///
/// # Errors
/// The backup cannot be restored as requested, or the disk fails.
pub async fn restore_for_inspection(
    scope: &Scope,
    disk: Arc<dyn Disk>,
    stores: Arc<dyn KeyValueStores>,
    backup: &BackupSource,
    wrapping_key: Option<EncryptionKey>,
    levels: LevelRange,
) -> Result<(), RecoveryError> {
    let reader = backup.clone();
    let check = scope.blocking(move || reader.check(levels)).await.map_err(io::Error::from)?;
    let content = check.map_err(invalid_backup)??;

    let machine = StateMachine::open(scope, disk, stores, levels).await?;
    restore(scope, &machine, backup, &content, wrapping_key).await?;
    drop(machine.close());
    Ok(())
}

/// Fills the empty state from a backup.
async fn restore(
    scope: &Scope,
    machine: &StateMachine,
    backup: &BackupSource,
    content: &BackupContent,
    wrapping_key: Option<EncryptionKey>,
) -> Result<(), RecoveryError> {
    // With a key, every page and command must be sealed, so that nobody can add any without it.
    let wrapping_key = wrapping_key.filter(|_| content.is_encrypted());
    if let Some(snapshot) = backup.snapshot(content, wrapping_key) {
        (backup.progress)(RestoreProgress::LoadingSnapshot);
        machine.restore(snapshot).await?;
    }

    let mut cursor = content.first_entries;
    let first_index = cursor.next_index;
    let entry_count = content.last + 1 - first_index;
    while cursor.next_index <= content.last {
        let percent = (cursor.next_index - first_index) * 100 / entry_count;
        (backup.progress)(RestoreProgress::Applying(percent));

        let reader = backup.clone();
        let (mut entries, next) = scope
            .blocking(move || reader.entries_at(cursor, wrapping_key))
            .await
            .map_err(io::Error::from)??;
        entries.retain(|entry| entry.log_id.index <= content.last);
        machine.catch_up(entries).await?;
        cursor = next;
    }

    (backup.progress)(RestoreProgress::Finishing);
    Ok(())
}

/// Removes the snapshot and the state that an unfinished restore left behind.
fn remove_metadata(disk: &dyn Disk, stores: &dyn KeyValueStores) -> io::Result<()> {
    for name in disk.list(DIRECTORY)? {
        let path = format!("{}/{name}", DIRECTORY);
        if path == state_machine::SNAPSHOT || path == state_machine::POINTER {
            disk.remove(&path)?;
        }
    }

    for name in stores.names().map_err(io::Error::other)? {
        if state_machine::is_state_store(&name) {
            stores.remove(&name).map_err(io::Error::other)?;
        }
    }

    Ok(())
}

/// Classifies an error from the verification of a backup.
fn invalid_backup(error: io::Error) -> RecoveryError {
    match error.kind() {
        io::ErrorKind::Unsupported => RecoveryError::BackupFormat(error),
        _ => error.into(),
    }
}
