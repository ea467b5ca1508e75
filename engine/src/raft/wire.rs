//! The messages of the Raft protocol between metadata nodes. Each request names the member that it is for (`to`).
//!
//! These messages have versions. openraft's own messages have
//! none, and change with its releases.

use super::agreement::Checkpoints;
use super::codec::{CodecError, EntryForm, LogIdForm, VoteForm};
use super::participation::{LogExtent, Participation};
use super::types::{LogId, MemberId, TypeConfig, Vote};
use dfs_core::format::FormatLevel;
use dfs_core::id::{ClusterIdentity, NodeId};
use dfs_core::meta::Entry;
use dfs_core::position::LogPosition;
use openraft::raft::{
    AppendEntriesRequest, StreamAppendError, StreamAppendResult, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// A candidate's request for a vote.
#[derive(Serialize, Deserialize)]
pub(super) struct AskVote {
    pub to: MemberId,
    pub vote: VoteForm,
    pub last: Option<LogIdForm>,
    pub transfer: bool,
}

/// Asks whether the receiver would vote for the sender. The receiver's state does not change.
#[derive(Serialize, Deserialize)]
pub(super) struct AskPreVote(pub AskVote);

/// The response to [`AskVote`] and [`AskPreVote`].
#[derive(Serialize, Deserialize)]
pub(super) struct VoteAnswer {
    vote: VoteForm,
    granted: bool,
    last: Option<LogIdForm>,
}

/// A request to append log entries, or a heartbeat if there are no entries. `E` is [`Entry`] for decoding, and `&Entry`
/// for encoding without a copy.
#[derive(Serialize, Deserialize)]
pub(super) struct Append<E = Entry> {
    pub to: MemberId,
    pub vote: VoteForm,
    /// The entry before `entries`. In a heartbeat, the last entry that the receiver has acknowledged.
    pub previous: Option<LogIdForm>,
    committed: Option<LogIdForm>,
    entries: Vec<EntryForm<E>>,
}

/// The response to an [`Append`] request.
#[derive(Serialize, Deserialize)]
pub(super) enum AppendAnswer {
    /// The receiver's durable log equals the leader's log up to this entry.
    Matched(Option<LogIdForm>),
    /// At the index of this entry, the receiver has another entry or none.
    Conflict(LogIdForm),
    /// The receiver's latest vote. Its term is higher than the sender's, so the sender is no longer the leader.
    HigherVote(VoteForm),
}

/// Opens a stream of [`Append`] requests. The responses arrive in the same order.
#[derive(Serialize, Deserialize)]
pub(super) struct StreamAppends {
    pub to: MemberId,
    /// The sender's term.
    pub term: u64,
    /// The last entry that the receiver has acknowledged in this term.
    pub acknowledged: Option<LogIdForm>,
}

/// Announces a snapshot file of `length` bytes. The content of the file follows as payload.
#[derive(Serialize, Deserialize)]
pub(super) struct InstallSnapshot {
    pub to: MemberId,
    pub vote: VoteForm,
    pub length: u64,
}

/// The response to [`InstallSnapshot`], with the receiver's latest vote. If the term of this vote is higher than the
/// leader's, the snapshot was not installed.
#[derive(Serialize, Deserialize)]
pub(super) struct SnapshotAnswer {
    pub vote: VoteForm,
}

/// Asks a metadata node to become the leader.
#[derive(Serialize, Deserialize)]
pub(super) struct TransferLeadership {
    pub from: VoteForm,
    pub to: MemberId,
    last: Option<LogIdForm>,
}

/// Asks for the term of the receiver's latest vote.
#[derive(Serialize, Deserialize)]
pub(super) struct ShowTerm {
    pub to: MemberId,
}

/// Asks the leader for a snapshot that has the log entry with this index. The reply is its length, and its bytes follow. The leader
/// refuses until it has written one.
#[derive(Serialize, Deserialize)]
pub(super) struct FetchSnapshot {
    pub index: u64,
}

/// Tells a metadata node who the sender is, and asks the same.
#[derive(Serialize, Deserialize)]
pub(super) struct Introduce(pub Introduction);

/// Who a metadata node is and where it can be reached. The receiver learns addresses from this that have changed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Introduction {
    pub member: MemberId,
    /// The address at which other nodes reach the sender.
    pub address: SocketAddr,
    /// The cluster that the sender belongs to, or `None` if it does not know one.
    pub cluster: Option<ClusterIdentity>,
    /// The format level of that cluster, as far as the sender knows.
    pub level: FormatLevel,
    /// Whether the sender takes part in Raft.
    pub participation: Participation,
    /// How far the sender's log reaches.
    pub log: LogExtent,
    /// How far the sender's state has come. `None` if it has applied no entry.
    pub state: Option<AppliedPosition>,
    /// True in a response if the two nodes have applied different entries. The node that has applied more can tell.
    pub diverges: bool,
    /// True if the sender leads, and a majority of the members responds to it.
    pub leads: bool,
    /// True if the sender is initialising a new cluster.
    pub initialises: bool,
    /// True if the sender's disk is nearly full.
    pub nearly_full: bool,
    /// The sender's latest digests of its state, by the index of the log entry.
    pub digests: Checkpoints,
    /// The addresses of other metadata nodes that the sender knows.
    pub others: BTreeMap<NodeId, SocketAddr>,
}

/// The last log entry that a state has applied.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct AppliedPosition {
    pub index: u64,
    /// Identifies the entries up to `index`. Their terms do not, if an older copy of a node has voted twice in a term.
    pub position: LogPosition,
}

impl Introduction {
    /// Returns true if both nodes follow one leader, and have last applied entries of one leadership. Their logs then agree.
    pub(super) fn shares_log_with(&self, other: &Introduction) -> bool {
        let leadership = |node: &Introduction| node.state.map(|applied| applied.position.leadership);
        self.log.vote == other.log.vote && leadership(self) == leadership(other)
    }

    /// Introduces a node that has no usable log yet.
    pub(super) fn without_log(node: NodeId, address: SocketAddr) -> Introduction {
        let member = MemberId { node, log: 0 };
        let (leads, initialises, nearly_full) = (false, false, false);
        let (digests, others) = (Checkpoints::new(), BTreeMap::new());
        let (state, diverges) = (None, false);
        let (participation, log) = (Participation::Outdated, LogExtent::default());
        Introduction {
            member,
            address,
            cluster: None,
            level: FormatLevel::FIRST,
            participation,
            log,
            state,
            diverges,
            leads,
            initialises,
            nearly_full,
            digests,
            others,
        }
    }
}

dfs_core::requests! {
    /// The requests of the Raft protocol, which metadata nodes send to each other.
    pub RAFT: Raft {
        1  ask_vote             AskVote             => VoteAnswer      [Metadata] Role;
        2  ask_pre_vote         AskPreVote          => VoteAnswer      [Metadata] Role;
        3  append               Append              => AppendAnswer    [Metadata] Role;
        4  stream_appends       StreamAppends       => AppendAnswer    [Metadata] Role;
        5  install_snapshot     InstallSnapshot     => SnapshotAnswer  [Metadata] Role;
        6  transfer_leadership  TransferLeadership  => ()              [Metadata] Role;
        7  introduce            Introduce           => Introduction    [Metadata] Role;
        8  show_term            ShowTerm            => u64             [Metadata] Role;
        9  fetch_snapshot       FetchSnapshot       => u64             [Metadata] Role;
    }
}

impl AskVote {
    pub(super) fn new(request: &VoteRequest<TypeConfig>, to: MemberId) -> AskVote {
        AskVote {
            to,
            vote: request.vote.into(),
            last: request.last_log_id.map(LogIdForm::from),
            transfer: request.leadership_transfer,
        }
    }
}

impl From<AskVote> for VoteRequest<TypeConfig> {
    fn from(ask: AskVote) -> Self {
        let mut request = VoteRequest::new(ask.vote.into(), ask.last.map(LogId::from));
        request.leadership_transfer = ask.transfer;
        request
    }
}

impl From<VoteResponse<TypeConfig>> for VoteAnswer {
    fn from(response: VoteResponse<TypeConfig>) -> Self {
        VoteAnswer {
            vote: response.vote.into(),
            granted: response.vote_granted,
            last: response.last_log_id.map(LogIdForm::from),
        }
    }
}

impl From<VoteAnswer> for VoteResponse<TypeConfig> {
    fn from(answer: VoteAnswer) -> Self {
        VoteResponse::new(Vote::from(answer.vote), answer.last.map(LogId::from), answer.granted)
    }
}

impl<'r> Append<&'r Entry> {
    pub(super) fn new(request: &'r AppendEntriesRequest<TypeConfig>, to: MemberId) -> Self {
        Append {
            to,
            vote: request.vote.into(),
            previous: request.prev_log_id.map(LogIdForm::from),
            committed: request.leader_commit.map(LogIdForm::from),
            entries: request.entries.iter().map(EntryForm::from).collect(),
        }
    }
}

impl Append {
    /// Creates a heartbeat. It also contains the id of the last committed entry.
    pub(super) fn heartbeat(request: &AppendEntriesRequest<TypeConfig>, to: MemberId) -> Append {
        Append {
            to,
            vote: request.vote.into(),
            previous: request.prev_log_id.map(LogIdForm::from),
            committed: request.leader_commit.map(LogIdForm::from),
            entries: Vec::new(),
        }
    }
}

impl TryFrom<Append> for AppendEntriesRequest<TypeConfig> {
    type Error = CodecError;

    fn try_from(append: Append) -> Result<Self, CodecError> {
        Ok(AppendEntriesRequest {
            vote: append.vote.into(),
            prev_log_id: append.previous.map(LogId::from),
            leader_commit: append.committed.map(LogId::from),
            entries: append.entries.into_iter().map(EntryForm::into_entry).collect::<Result<_, _>>()?,
        })
    }
}

impl From<StreamAppendResult<TypeConfig>> for AppendAnswer {
    fn from(result: StreamAppendResult<TypeConfig>) -> Self {
        match result {
            Ok(matched) => AppendAnswer::Matched(matched.map(LogIdForm::from)),
            Err(StreamAppendError::Conflict(at)) => AppendAnswer::Conflict(at.into()),
            Err(StreamAppendError::HigherVote(vote)) => AppendAnswer::HigherVote(vote.into()),
        }
    }
}

impl From<AppendAnswer> for StreamAppendResult<TypeConfig> {
    fn from(answer: AppendAnswer) -> Self {
        match answer {
            AppendAnswer::Matched(matched) => Ok(matched.map(LogId::from)),
            AppendAnswer::Conflict(at) => Err(StreamAppendError::Conflict(at.into())),
            AppendAnswer::HigherVote(vote) => Err(StreamAppendError::HigherVote(vote.into())),
        }
    }
}

impl From<TransferLeaderRequest<TypeConfig>> for TransferLeadership {
    fn from(request: TransferLeaderRequest<TypeConfig>) -> Self {
        TransferLeadership {
            from: (*request.from_leader()).into(),
            to: *request.to_node_id(),
            last: request.last_log_id().copied().map(LogIdForm::from),
        }
    }
}

impl From<TransferLeadership> for TransferLeaderRequest<TypeConfig> {
    fn from(transfer: TransferLeadership) -> Self {
        TransferLeaderRequest::new(transfer.from.into(), transfer.to, transfer.last.map(LogId::from))
    }
}
