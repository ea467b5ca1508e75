//! Describes and loads the metadata in the node's own data directory.

use super::marker::{OWN, RESTORE, read_marker};
use super::{LoadedState, RecoverRaft, RecoveryError};
use crate::raft::codec::LogIdForm;
use crate::raft::inspect::LogPlace;
use crate::raft::log_store::{ReadLog, SalvagedLog};
use crate::raft::state_machine::StateMachine;
use crate::raft::{DIRECTORY, RaftOpenError};
use dfs_core::limit::RAFT_APPEND_BYTES_MAX;
use dfs_core::operator::survey::Candidate;
use dfs_core::types::backup::BackupId;
use dfs_core::types::id::NodeName;
use dfs_core::wire::metadata::{ListedBackup, Roster};
use dfs_metadata as meta;
use std::io;
use std::sync::Arc;

impl RecoverRaft<'_> {
    /// Describes the metadata in the data directory without changing it. `None` if there is none.
    pub(super) async fn inspect_own(&self) -> Result<Option<(Candidate, Roster)>, RecoveryError> {
        if !self.may_have_metadata().await? {
            return Ok(None);
        }

        let state = self.open_state().await?;
        let SalvagedLog { log, problem } = self.salvage_log().await?;
        let last_applied = state.machine.position().await?.last.map(LogIdForm::from);
        let Some(last) = log.and_then(|log| log.head.last).max(last_applied) else {
            return Ok(None);
        };

        let LogPlace { term, index } = last.into();
        let roster = state.roster().await?;
        let counters = meta::counters(&state.machine.view()).map_err(io::Error::other)?;
        let is_old_copy = counters.history.outdated_by.is_some();
        let note = match problem {
            _ if is_old_copy => "an old copy that lacks committed changes".to_owned(),
            Some(_) => format!("term {term}; its Raft log is damaged"),
            None => format!("term {term}, about {} files", counters.files),
        };

        // The log of an old copy has grown since, so its length means nothing.
        let entry = if is_old_copy { 0 } else { index };
        let id = BackupId { entry, ..roster.as_of };
        let candidate = Candidate {
            node: NodeName::metadata(self.node),
            address: self.address,
            host: None,
            backup: ListedBackup { id, last_change: entry, bytes: 0 },
            is_usable: !is_old_copy,
            note,
        };
        Ok(Some((candidate, roster)))
    }

    /// Brings the node's own state up to date with its log.
    pub(super) async fn load_own(&self) -> Result<LoadedState, RecoveryError> {
        let mut state = self.open_state().await?;
        let SalvagedLog { log, problem } = self.salvage_log().await?;
        state.log_damaged = problem.is_some();

        self.check_log(&state.machine, log.as_ref())?;
        self.check_others(&state.roster().await?.members).await?;
        self.write_marker(OWN).await?;
        let applied_before = state.machine.applied();
        self.replay(&state.machine, log).await?;

        // Without a cluster, the recovery will fail. Let the node start again, unless the replay
        // applied entries, which may be uncommitted.
        let cluster = meta::cluster(&state.machine.view()).map_err(io::Error::other)?;
        if cluster.is_none() && state.machine.applied() == applied_before {
            self.remove_marker().await?;
        }
        Ok(state)
    }

    /// Returns true if the data directory has Raft files that are not from an unfinished restore.
    ///
    /// A disk that is not mounted has none.
    async fn may_have_metadata(&self) -> Result<bool, RecoveryError> {
        let disk = self.disk.clone();
        self.blocking(move || match disk.list(DIRECTORY) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            names => Ok(!names?.is_empty() && read_marker(&*disk)? != Some(RESTORE)),
        })
        .await
    }

    /// Reads the log up to the first damage.
    async fn salvage_log(&self) -> Result<SalvagedLog, RecoveryError> {
        let disk = self.disk.clone();
        self.blocking(move || Ok(ReadLog::salvage(&*disk).map_err(RaftOpenError::from)?)).await
    }

    /// Checks that the log, if any, belongs to this node, and that the state has applied every
    /// entry that the log has purged.
    fn check_log(
        &self,
        machine: &StateMachine,
        log: Option<&ReadLog>,
    ) -> Result<(), RecoveryError> {
        let Some(head) = log.map(|log| log.head) else { return Ok(()) };
        if head.node != self.node {
            return Err(RaftOpenError::OtherNode { found: head.node }.into());
        }
        if head.purged.map(|purged| purged.index) > machine.applied() {
            return Err(RecoveryError::Incomplete);
        }

        Ok(())
    }

    /// Brings the state up to date with the log.
    async fn replay(
        &self,
        machine: &StateMachine,
        log: Option<ReadLog>,
    ) -> Result<(), RecoveryError> {
        let Some(log) = log.map(Arc::new) else { return Ok(()) };

        loop {
            let reader = log.clone();
            let disk = self.disk.clone();
            let first = machine.applied().map_or(0, |applied| applied + 1);
            let entries = self
                .blocking(move || Ok(reader.page(&*disk, first, RAFT_APPEND_BYTES_MAX)?))
                .await?;
            if entries.is_empty() {
                return Ok(());
            }
            machine.catch_up(entries).await?;
        }
    }
}
