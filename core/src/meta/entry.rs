//! The entries of the Raft log: a command, with who has asked for it and when.

use super::command::{Command, CreateUpload, Outcome, PlaceGroup, Proposal};
use super::error::MetadataError;
use super::request;
use super::transaction::Transaction;
use crate::checksum::Digest;
use crate::limit::COMMAND_BYTES_MAX;
use crate::position::LeadershipId;
use crate::refusal::Refusal;
use crate::time::ClusterTime;
use crate::wire;
use crate::wire::metadata::RequestKey;
use serde::{Deserialize, Serialize};
use std::fmt;

/// On whose behalf the leader writes a log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Caller {
    /// The cluster itself: the leader, or a storage node that reports to it.
    Cluster,
    /// The client with this name in its certificate.
    Client(String),
    /// The administrator with this name in its certificate.
    Admin(String),
}

impl Caller {
    /// Returns the name of the caller, for tokens and events.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Caller::Cluster => "the cluster",
            Caller::Client(name) | Caller::Admin(name) => name,
        }
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// One entry of the Raft log of the metadata cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Cluster time by the clock of the leader that created the entry. The time of the state is the highest of all
    /// entries.
    pub time: ClusterTime,
    /// The leadership that created the entry.
    pub leadership: LeadershipId,
    /// Who has asked for the command.
    pub caller: Caller,
    /// Identifies the request and its retries; absent for a command that can be repeated without harm.
    pub request: Option<RequestKey>,
    /// The command that changes the state.
    pub command: Command,
}

impl Entry {
    /// Creates an entry.
    pub fn new(time: ClusterTime, leadership: LeadershipId, caller: Caller, proposal: impl Into<Proposal>) -> Entry {
        let Proposal { request, command } = proposal.into();
        Entry { time, leadership, caller, request, command }
    }

    /// Checks that the entry is not too large for the log. The leader calls this before it proposes the entry.
    ///
    /// # Errors
    /// [`Refusal::TooLarge`] if the entry encodes to more than [`COMMAND_BYTES_MAX`] bytes.
    pub fn check_size(&self) -> Result<(), Refusal> {
        if wire::encode(self).len() <= COMMAND_BYTES_MAX { Ok(()) } else { Err(Refusal::TooLarge) }
    }

    /// Returns a digest of what was requested. A retry of a request has the same digest, even if the leader chooses
    /// other storage nodes or random numbers for it.
    #[must_use]
    pub fn request_digest(&self) -> Digest {
        let mut command = self.command.clone();
        match &mut command {
            Command::CreateUpload(CreateUpload { nodes, random, .. }) => {
                nodes.clear();
                *random = 0;
            }
            Command::PlaceGroup(PlaceGroup { nodes, .. }) => nodes.clear(),
            _ => {}
        }
        Digest::of(&wire::encode(&(&self.caller, self.request, command)))
    }

    /// Executes the command. With a request key, it is executed only once, and a retry returns the first result.
    pub(super) fn execute(&self, tx: &mut Transaction<'_>) -> Result<Outcome, MetadataError> {
        if !matches!(self.command, Command::Initialise(_) | Command::Tick(_)) {
            tx.cluster()?;
        }
        let outcome = match self.request {
            Some(key) => request::once(tx, key, |tx| self.command.run(tx))?,
            None => self.command.run(tx)?,
        };
        // Another request has used the same id.
        if outcome.is_of(&self.command) { Ok(outcome) } else { Err(Refusal::Malformed.into()) }
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} for {} at {} ms", self.command, self.caller, self.time.0)?;
        self.request.map_or(Ok(()), |key| write!(f, " (request {})", key.id))
    }
}
