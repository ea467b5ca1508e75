//! Changes the metadata state while no Raft engine runs: restores a backup, and begins a new
//! history.

use super::{APPLIED_KEY, MEMBERSHIP_KEY, StateMachine, store};
use crate::key_value::{Batch, Durability, KeyValue};
use crate::raft::codec::{self, CodecError, LogIdForm, StoredMembershipForm};
use crate::raft::recovery::NewHistory;
use crate::raft::snapshot::{OWN_KEYS, SnapshotFile, StatePosition};
use crate::raft::types::{LogEntry, LogId, Membership, StoredMembership};
use crate::raft::view::StoreView;
use dfs_core::format::encoding::encode;
use dfs_core::model::RecoveryAdmin;
use dfs_core::model::token::TokenSecret;
use dfs_core::types::checksum::Digest;
use dfs_core::types::time::WallTime;
use dfs_metadata::{Changes, SECRET_KEY, recovery};
use futures_util::stream;
use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine};
use std::io;

impl StateMachine {
    /// Replaces the state by a snapshot of another node.
    pub(in crate::raft) async fn restore(&self, snapshot: SnapshotFile) -> io::Result<()> {
        let machine = self.clone();
        self.0.worker.run(move || machine.install(&snapshot)).await?
    }

    /// Applies the log entries that the state does not have yet.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] if an entry is missing between the state and these entries.
    pub(in crate::raft) async fn catch_up(&self, entries: Vec<LogEntry>) -> io::Result<()> {
        let next_index = self.applied().map_or(0, |applied| applied + 1);
        let new_entries: Vec<LogEntry> =
            entries.into_iter().filter(|entry| entry.log_id.index >= next_index).collect();

        match new_entries.first() {
            None => Ok(()),
            Some(first) if first.log_id.index != next_index => Err(CodecError::Damaged.into()),
            Some(_) => {
                // No client waits for these entries, so they have no responders. `apply` divides
                // them into batches, because small entries can change many rows.
                let items = new_entries.into_iter().map(|entry| Ok((entry, None)));
                let items: Vec<_> = items.collect();
                self.clone().apply(stream::iter(items)).await
            }
        }
    }

    /// Returns the position of the state in the log.
    pub(in crate::raft) async fn position(&self) -> io::Result<StatePosition> {
        let state = self.current()?;
        let result = self.0.worker.run(move || store::position(&*state.store)).await?;
        Ok(result.map_err(io::Error::other)?.unwrap_or_default())
    }

    /// Deletes the secret, which a genuine backup never has, and returns a SHA-256 of the rest.
    ///
    /// The digest in a snapshot's header cannot replace this, because a forger can copy it.
    pub(in crate::raft) async fn digest_without_secret(&self) -> io::Result<Digest> {
        let StatePosition { last, membership, .. } = self.position().await?;
        let position = (last.map(LogIdForm::from), StoredMembershipForm::from(&membership));
        let mut digest = Digest::of(&encode(&position));
        let state = self.current()?;

        let job = self.0.worker.run(move || {
            write(&*state.store, vec![(SECRET_KEY.to_vec(), None)])?;
            for pairs in state.store.snapshot().into_pages() {
                for pair in pairs
                    .map_err(io::Error::other)?
                    .iter()
                    .filter(|(key, _)| key[..] < OWN_KEYS[..])
                {
                    digest = Digest::of(&encode(&(digest, pair)));
                }
            }
            Ok(digest)
        });
        job.await?
    }

    /// Starts a new history (generation) of the metadata after a disaster recovery.
    ///
    /// Sets the membership, admits `admin`, closes all uploads, and writes a snapshot. The state
    /// records `entry` as its last applied log entry.
    pub(in crate::raft) async fn begin_history(
        &self,
        NewHistory { history, last_entry, wrapping_key, key_secret }: NewHistory,
        secret: TokenSecret,
        now: WallTime,
        admin: Option<RecoveryAdmin>,
        entry: LogId,
        members: Membership,
    ) -> io::Result<()> {
        let members = StoredMembership::new(Some(entry), members);
        let state = self.current()?;
        let machine = self.clone();

        let job = self.0.worker.run(move || -> io::Result<()> {
            let store = &*state.store;
            let history_changes =
                recovery::begin_history(&StoreView(store), history, secret, now, last_entry)
                    .map_err(io::Error::other)?;
            let raft_changes = [
                (
                    MEMBERSHIP_KEY.to_vec(),
                    Some(codec::encode(&StoredMembershipForm::from(&members))),
                ),
                (APPLIED_KEY.to_vec(), Some(codec::encode(&LogIdForm::from(entry)))),
            ];
            write(store, history_changes.into_iter().chain(raft_changes).collect())?;

            if let Some(key) = wrapping_key {
                let changes = recovery::restore_wrapping_key(&StoreView(store), key);
                write(store, changes.map_err(io::Error::other)?)?;
            }
            if let Some(secret) = key_secret {
                let changes = recovery::set_key_secret(&StoreView(store), secret);
                write(store, changes.map_err(io::Error::other)?)?;
            }
            if let Some(admin) = admin {
                write(
                    store,
                    recovery::admit_administrator(&StoreView(store), &admin)
                        .map_err(io::Error::other)?,
                )?;
            }
            while let Some(changes) =
                recovery::close_uploads(&StoreView(store)).map_err(io::Error::other)?
            {
                write(store, changes)?;
            }

            // The operator chose to recover from this state, so it no longer counts as diverged.
            machine.unmark_diverged()
        });
        job.await??;

        let mut builder = self.clone().get_snapshot_builder().await;
        builder.build_snapshot().await.map(drop)
    }
}

/// Commits changes to the store as one batch, without syncing.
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
