//! Begins a new history with the loaded state, in which this node is the only voter.

use super::{LoadedState, RecoverRaft, RecoveryError, addresses};
use crate::raft::RaftOpenError;
use crate::raft::codec::LogIdForm;
use crate::raft::inspect::LogPlace;
use crate::raft::log_store::LogStore;
use crate::raft::state_machine::StateMachine;
use crate::raft::types::{LogId, Member, MemberId, Membership, Vote, log_id};
use dfs_core::model::KeySecret;
use dfs_core::model::encryption::EncryptionKey;
use dfs_core::model::token::TokenSecret;
use dfs_core::operator::survey::{Candidate, Survey};
use dfs_core::types::backup::BackupId;
use dfs_core::types::id::{ClusterId, History};
use dfs_core::wire::NodeAddress;
use dfs_metadata as meta;
use dfs_transport::cipher;
use openraft::storage::RaftLogStorage;
use std::collections::{BTreeMap, BTreeSet};
use std::io;

/// The number of terms that a recovery skips.
///
/// The old members may have used the next terms, or may still do so. Their entries must not be
/// mistaken for the recovered cluster's.
const SKIPPED_TERMS: u64 = 1 << 20;
/// The number of log indexes that a recovery skips, for the same reason as [`SKIPPED_TERMS`].
const SKIPPED_ENTRIES: u64 = 1 << 30;

/// The history that a recovery starts.
pub struct NewHistory {
    pub history: History,
    /// The last log entry of the previous history that counts as recovered.
    pub last_entry: u64,
    /// The wrapping key, for an encrypted cluster whose state came from a backup.
    pub wrapping_key: Option<EncryptionKey>,
    /// The secret of the access keys, unless the state keeps its own or cannot get it back.
    pub key_secret: Option<KeySecret>,
}

/// A summary of the recovered metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveredState {
    /// The id of the cluster.
    pub cluster: ClusterId,
    /// The term and the index of the last log entry that was recovered. Later changes are lost.
    pub last: LogPlace,
    /// Number of files.
    pub files: u64,
    /// Number of uploads that were in progress. They have to start again.
    pub uploads: u64,
    /// The other metadata nodes, which have to join again.
    pub others: Vec<NodeAddress>,
    /// True if the node's Raft log was damaged, so that its latest changes may be missing.
    pub log_damaged: bool,
    /// The number of unusable bytes at the end of the backup.
    pub ignored_backup_bytes: u64,
    /// The candidates and the silent storage nodes.
    ///
    /// A silent node refuses the recovered metadata if it saw an earlier recovery on a machine
    /// whose clock was ahead.
    pub survey: Survey,
    /// The backups, of any history, that have changes which the recovered metadata lacks.
    pub unrestored: Vec<Candidate>,
    /// The cluster's latest issuer certificate in DER, or `None` if it does not sign certificates.
    pub issuer: Option<Vec<u8>>,
    /// The names of the hosts that have joined.
    pub hosts: Vec<String>,
    /// True if access keys or providers were made with a secret that the cluster no longer has.
    pub lacks_key_secret: bool,
}

impl RecoverRaft<'_> {
    /// Starts a new history with the loaded state, and summarises the result.
    pub(super) async fn finish(
        &self,
        state: LoadedState,
        survey: Survey,
    ) -> Result<RecoveredState, RecoveryError> {
        let machine = &state.machine;
        let position = machine.position().await?;
        let view = machine.view();
        let (Some(last), Some((cluster, _))) =
            (position.last, meta::cluster(&view).map_err(io::Error::other)?)
        else {
            return Err(RecoveryError::Nothing);
        };
        let counters = meta::counters(&view).map_err(io::Error::other)?;
        let issuer = meta::issuer_certificate(&view).map_err(io::Error::other)?;
        let hosts = meta::host_names(&view).map_err(io::Error::other)?;
        let mut ancestry = meta::ancestry(&view).map_err(io::Error::other)?;
        let key_secret = self.key_secret(&view)?;
        let lacks_key_secret =
            meta::recovery::loses_key_secret(&view, key_secret).map_err(io::Error::other)?;
        drop(view);

        // Each recovery starts a new history (generation) of the metadata. It must be later than
        // any that the storage nodes have seen.
        let history = cluster.history.next(
            survey.histories.iter().copied(),
            self.world.wall_clock.now(),
            self.world.entropy.number(),
        );
        let last_entry = survey.last_recovered_entry(BackupId::new(cluster.history, last.index));
        let mut others = addresses(&position.membership);
        others.retain(|other| other.node != self.node);
        let wrapping_key = self.request.wrapping_key;
        let new = NewHistory { history, last_entry, wrapping_key, key_secret };
        self.begin_history(machine, new, last, &others).await?;

        ancestry.add(BackupId::new(cluster.history, last_entry));
        let mut unrestored = survey.candidates.clone();
        unrestored
            .retain(|other| !other.is_own() && ancestry.is_exceeded_by(history, other.backup.id));

        Ok(RecoveredState {
            cluster: cluster.id,
            last: LogIdForm::from(last).into(),
            files: counters.files,
            uploads: counters.open_uploads,
            others,
            log_damaged: state.log_damaged,
            ignored_backup_bytes: state.ignored_backup_bytes,
            survey,
            unrestored,
            issuer,
            hosts,
            lacks_key_secret,
        })
    }

    /// Returns the secret of the access keys that the recovered state should get, if any.
    fn key_secret(&self, view: &dyn meta::StateReader) -> io::Result<Option<KeySecret>> {
        if self.request.replaces_key_secret {
            return Ok(Some(KeySecret(self.world.entropy.bytes())));
        }

        let sealed = meta::recovery::sealed_key_secret(view).map_err(io::Error::other)?;
        let keys = self.request.root_key.zip(sealed);
        Ok(keys.and_then(|(root, sealed)| cipher::open_with_root(root, sealed)).map(KeySecret))
    }

    /// Completes the recovery by starting a `new` generation of the metadata.
    ///
    /// This node becomes the only voter, with a new Raft log that continues after the entry `last`.
    /// The `others` become learners.
    async fn begin_history(
        &self,
        machine: &StateMachine,
        new: NewHistory,
        last: LogId,
        others: &[NodeAddress],
    ) -> Result<(), RecoveryError> {
        let log_number = self.world.entropy.number();
        let own_id = MemberId { node: self.node, log: log_number };
        // List the other nodes with the placeholder log 0. The leader later asks them for their
        // real logs.
        let members = others
            .iter()
            .map(|&NodeAddress { node, address }| (MemberId { node, log: 0 }, Member { address }));
        let members =
            members.chain([(own_id, Member { address: self.address })]).collect::<BTreeMap<_, _>>();
        let members =
            Membership::new(vec![BTreeSet::from([own_id])], members).map_err(io::Error::other)?;

        // Skip far ahead in terms and indexes, so that the old members' entries cannot be mistaken
        // for new ones.
        let term = (last.leader_id.term + SKIPPED_TERMS).max(new.history.number());
        let entry = log_id(term, last.index + SKIPPED_ENTRIES);
        let secret = TokenSecret(self.world.entropy.bytes());
        machine
            .begin_history(
                new,
                secret,
                self.world.wall_clock.now(),
                self.request.admin.clone(),
                entry,
                members,
            )
            .await?;

        let log = LogStore::replace(
            &self.world.scope,
            self.node,
            self.disk.clone(),
            log_number,
            Some(entry),
        )
        .await;
        log.map_err(RaftOpenError::from)?.save_vote(&Vote::new(term, own_id)).await?;
        self.remove_marker().await
    }
}
