//! Changes the metadata state while no Raft engine runs: restores a backup, and begins a new history.

use super::{APPLIED_KEY, MEMBERSHIP_KEY, StateMachine, store};
use crate::key_value::{Batch, Durability, KeyValue};
use crate::raft::codec::{self, CodecError, LogIdForm, StoredMembershipForm};
use crate::raft::snapshot::{SnapshotFile, StatePosition};
use crate::raft::types::{LogEntry, LogId, Membership, StoredMembership};
use crate::raft::view::StoreView;
use dfs_core::id::History;
use dfs_core::meta::{Changes, recovery};
use dfs_core::model::RecoveryAdmin;
use dfs_core::time::WallTime;
use dfs_core::token::TokenSecret;
use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine};
use std::io;

impl StateMachine {
    /// Replaces the state by a snapshot of another node.
    pub(in crate::raft) async fn restore(&self, snapshot: SnapshotFile) -> io::Result<()> {
        let machine = self.clone();
        self.0.worker.run(move || machine.install(&snapshot)).await?
    }

    /// Applies log entries. Skips those that the state already has.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] if an entry is missing between the state and these entries.
    pub(in crate::raft) async fn catch_up(&self, entries: Vec<LogEntry>) -> io::Result<()> {
        let next = self.applied().map_or(0, |applied| applied + 1);
        let missing: Vec<LogEntry> = entries.into_iter().filter(|entry| entry.log_id.index >= next).collect();
        match missing.first() {
            None => Ok(()),
            Some(first) if first.log_id.index != next => Err(CodecError::Damaged.into()),
            Some(_) => self.apply_batch(missing.into_iter().map(|entry| (entry, None)).collect()).await,
        }
    }

    /// Returns the position of the state in the log.
    pub(in crate::raft) async fn position(&self) -> io::Result<StatePosition> {
        let state = self.current()?;
        let reading = self.0.worker.run(move || store::position(&*state.store)).await?;
        Ok(reading.map_err(io::Error::other)?.unwrap_or_default())
    }

    /// Begins a new history of the state with these members, closes all uploads, and writes a snapshot. `entry` is the
    /// last log entry that these changes replace.
    pub(in crate::raft) async fn begin_history(
        &self,
        history: History,
        secret: TokenSecret,
        now: WallTime,
        admin: Option<RecoveryAdmin>,
        entry: LogId,
        members: Membership,
    ) -> io::Result<()> {
        let members = StoredMembership::new(Some(entry), members);
        let (state, machine) = (self.current()?, self.clone());
        let changing = self.0.worker.run(move || -> io::Result<()> {
            let store = &*state.store;
            let begun = recovery::begin_history(&StoreView(store), history, secret, now).map_err(io::Error::other)?;
            let own = [
                (MEMBERSHIP_KEY.to_vec(), Some(codec::encode(&StoredMembershipForm::from(&members)))),
                (APPLIED_KEY.to_vec(), Some(codec::encode(&LogIdForm::from(entry)))),
            ];
            write(store, begun.into_iter().chain(own).collect())?;
            if let Some(admin) = admin {
                write(store, recovery::admit_administrator(&StoreView(store), &admin).map_err(io::Error::other)?)?;
            }
            while let Some(closed) = recovery::close_uploads(&StoreView(store)).map_err(io::Error::other)? {
                write(store, closed)?;
            }
            // Clear the mark of divergence: the operator has chosen this state, whatever the other members had.
            machine.unmark_diverged()
        });
        changing.await??;
        let mut builder = self.clone().get_snapshot_builder().await;
        builder.build_snapshot().await.map(drop)
    }
}

fn write(store: &dyn KeyValue, changes: Changes) -> io::Result<()> {
    let mut batch = Batch::new();
    for (key, value) in changes {
        match value {
            Some(value) => batch.put(key, value),
            None => batch.delete(key),
        }
    }
    store.commit(batch, Durability::Buffered).map_err(io::Error::other)
}
