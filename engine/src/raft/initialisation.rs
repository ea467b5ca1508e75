//! Creates a new cluster: agrees on its members, elects this node, and writes the first entry.

use super::RaftFailure;
use super::introductions::Introductions;
use super::local_member::LocalMember;
use super::types::{Member, MemberId};
use super::wire::Introduction;
use super::writer::LogWriter;
use dfs_core::model::encryption::EncryptionKey;
use dfs_core::model::token::TokenSecret;
use dfs_core::settings::{ClusterSettings, InvalidSettings};
use dfs_core::types::id::{ClusterId, NodeId, NodeName};
use dfs_metadata::{Caller, Initialise};
use openraft::errors::{InitializeError, RaftError};
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Maximum time for the first election and the first entry of a new cluster.
const INITIALISE_WAIT: Duration = Duration::from_secs(10);
/// How long this node waits to become the leader before it asks the others to hand over.
const ELECTION_WAIT: Duration = Duration::from_secs(1);
/// Pause before the first entry is proposed again.
const WRITE_RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Pause after a future member did not respond.
const INTRODUCTION_RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Why a new cluster cannot be initialised.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InitialiseError {
    /// This metadata node already belongs to a cluster.
    #[error("this metadata node already belongs to a cluster; a cluster is initialised only once")]
    AlreadyInitialised,
    /// The list of members does not include this node, or has another address for it.
    #[error("the members do not include this node at its own address")]
    NotAMember,
    /// The settings of the new cluster contradict each other.
    #[error(transparent)]
    Settings(#[from] InvalidSettings),
    /// A member did not respond in time. Retry on the same node.
    #[error(
        "{} did not respond; start all members, then initialise again on this node",
        NodeName::metadata(*.0)
    )]
    NoResponse(NodeId),
    /// A member already belongs to a cluster.
    #[error(
        "{} already belongs to a cluster; check its address, and keep its data directory",
        NodeName::metadata(*.0)
    )]
    MemberInUse(NodeId),
    /// Most members have lost their logs since an earlier attempt to initialise this cluster.
    ///
    /// Start all members with empty data directories.
    #[error(
        "the data directories of most members have changed since an earlier attempt; start them \
         all with empty ones"
    )]
    OtherLogs,
    /// The members did not elect a leader in time. Retry on the same node.
    #[error(
        "the members did not elect a leader; check that they can reach each other, then \
         initialise again on this node"
    )]
    NoMajority,
    /// Raft stopped during the initialisation.
    #[error(transparent)]
    Failed(#[from] RaftFailure),
}

/// The parts of the engine that create a cluster.
pub(super) struct Initialisation<'e> {
    pub(super) local: &'e LocalMember,
    pub(super) writer: &'e LogWriter,
    pub(super) introductions: &'e Introductions,
}

impl Initialisation<'_> {
    /// Creates a cluster of `members`: stores the membership, gets this node elected, and writes
    /// the first entry.
    pub(super) async fn initialise(
        &self,
        members: BTreeMap<NodeId, SocketAddr>,
        cluster: ClusterId,
        settings: ClusterSettings,
        secret: TokenSecret,
        wrapping_key: Option<EncryptionKey>,
    ) -> Result<(), InitialiseError> {
        settings.check()?;
        if self.local.is_initialised() {
            return Err(InitialiseError::AlreadyInitialised);
        }
        if members.get(&self.local.member().node) != Some(&self.local.address) {
            return Err(InitialiseError::NotAMember);
        }

        let nodes = self.identify(&members, INITIALISE_WAIT).await?;
        match self.local.raft().initialize(nodes.clone()).await {
            Ok(()) => {}
            // An earlier attempt stored the members, but may not have written the first entry.
            // Resuming it needs a majority of those members to still have their logs, so fail
            // otherwise.
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {
                let membership = self.local.membership();
                let surviving_voters =
                    membership.voter_ids().filter(|voter| nodes.contains_key(voter)).count();
                if surviving_voters * 2 <= membership.voter_ids().count() {
                    return Err(InitialiseError::OtherLogs);
                }
            }
            // Every node is a voter, so the membership is invalid only if it is empty.
            Err(RaftError::APIError(
                InitializeError::NotInMembers(_) | InitializeError::InvalidMembership(_),
            )) => {
                return Err(InitialiseError::NotAMember);
            }
            Err(RaftError::Fatal(fatal)) => return Err(RaftFailure::from(&fatal).into()),
        }

        // Start an election. An error means that Raft has stopped, which `write_first` notices.
        let with_pre_vote = true;
        let _ = self.local.raft().trigger().elect(with_pre_vote).await;

        let level = self.local.network.machine.level().supported().newest;
        let command = Initialise { cluster, settings, secret, wrapping_key, level };
        // While this flag is set, any other member that wins the election hands over to this node.
        self.introductions.initialises.store(true, Ordering::Relaxed);
        let outcome = timeout(INITIALISE_WAIT, self.write_first(command)).await;
        self.introductions.initialises.store(false, Ordering::Relaxed);

        outcome.map_err(|_| InitialiseError::NoMajority)?
    }

    /// Waits until this metadata node is the leader, then writes the first entry.
    async fn write_first(&self, command: Initialise) -> Result<(), InitialiseError> {
        let mut states = self.local.states.subscribe();
        loop {
            let ready = states.wait_for(|state| {
                state.leads() || state.cluster.is_some() || state.running.is_err()
            });
            let Ok(state) = timeout(ELECTION_WAIT, ready).await else {
                // Another member may have won. It hands over when it learns that this node is
                // initialising the cluster.
                self.introductions.introduce_to_all().await;
                continue;
            };

            let state = state.map_err(|_| RaftFailure::Stopped)?.clone();
            state.running?;
            if state.cluster.is_some() {
                return Err(InitialiseError::AlreadyInitialised);
            }

            match self.writer.write(Caller::Cluster, command.clone()).await {
                Ok(_) => return Ok(()),
                Err(refusal) if refusal.is_retryable() => sleep(WRITE_RETRY_PAUSE).await,
                // A permanent refusal means that another request has initialised the cluster
                // meanwhile.
                Err(_) => return Err(InitialiseError::AlreadyInitialised),
            }
        }
    }

    /// Asks each node of a new cluster for its member id, and retries for up to `wait`.
    ///
    /// # Errors
    /// A node does not respond, or belongs to a cluster already.
    async fn identify(
        &self,
        nodes: &BTreeMap<NodeId, SocketAddr>,
        wait: Duration,
    ) -> Result<BTreeMap<MemberId, Member>, InitialiseError> {
        let deadline = Instant::now() + wait;
        let mut members =
            BTreeMap::from([(self.local.member(), Member { address: self.local.address })]);
        let mut pending_nodes: VecDeque<_> =
            nodes.iter().filter(|(node, _)| **node != self.local.member().node).collect();

        while let Some((node, address)) = pending_nodes.pop_front() {
            // `introduce` returns the node's status, or `None` if it does not respond.
            match self.introductions.introduce(*address, Some(*node)).await {
                Some(Introduction { cluster: Some(_), .. }) => {
                    return Err(InitialiseError::MemberInUse(*node));
                }
                Some(Introduction { member, address, .. }) => {
                    members.insert(member, Member { address });
                }
                None if Instant::now() >= deadline => {
                    return Err(InitialiseError::NoResponse(*node));
                }
                None => {
                    pending_nodes.push_back((node, address));
                    sleep(INTRODUCTION_RETRY_PAUSE).await;
                }
            }
        }

        Ok(members)
    }
}
