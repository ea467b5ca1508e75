//! The messages of the Raft protocol between metadata nodes. Each request names the member that it
//! is for (`to`).
//!
//! We define our own versioned messages, because openraft's have no versions and change with its
//! releases.

use super::agreement::Checkpoints;
use super::codec::{CodecError, EntryForm, LogIdForm, VoteForm};
use super::participation::{LogExtent, Participation};
use super::types::{LogId, MemberId, TypeConfig, Vote};
use dfs_core::format::FormatLevel;
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{ClusterIdentity, NodeId};
use dfs_core::types::position::LogPosition;
use dfs_core::types::time::WallTime;
use dfs_metadata::Entry;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderRequest, VoteRequest,
    VoteResponse,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// A candidate's request for a vote.
#[derive(Serialize, Deserialize)]
pub(super) struct AskVote {
    pub to: MemberId,
    pub vote: VoteForm,
    /// The last entry in the candidate's log.
    pub last: Option<LogIdForm>,
    /// True if the previous leader asked the candidate to take over.
    pub transfer: bool,
}

/// Asks whether the receiver would vote for the sender. The receiver's state does not change.
#[derive(Serialize, Deserialize)]
pub(super) struct AskPreVote(pub AskVote);

/// An answer, with the wall-clock time of its sender.
#[derive(Serialize, Deserialize)]
pub(super) struct Timed<T> {
    pub answer: T,
    pub time: WallTime,
}

/// The response to [`AskVote`] and [`AskPreVote`].
#[derive(Serialize, Deserialize)]
pub(super) struct VoteAnswer {
    vote: VoteForm,
    granted: bool,
    last: Option<LogIdForm>,
}

/// A request to append log entries, or a heartbeat if there are no entries.
///
/// `E` is [`Entry`] for decoding, and `&Entry` for encoding without a copy.
#[derive(Serialize, Deserialize)]
pub(super) struct Append<E = Entry> {
    pub to: MemberId,
    pub vote: VoteForm,
    /// The entry before `entries`. In a heartbeat, the last entry that the receiver has
    /// acknowledged.
    pub previous: Option<LogIdForm>,
    committed: Option<LogIdForm>,
    entries: Vec<EntryForm<E>>,
}

/// The response to an [`Append`] request.
#[derive(Serialize, Deserialize)]
pub(super) enum AppendAnswer {
    /// The receiver's durable log equals the leader's log up to this entry.
    Matched(Option<LogIdForm>),
    /// The receiver's log has a different entry at this index, or none.
    Conflict(LogIdForm),
    /// The receiver has this vote with a higher term, so the sender is no longer the leader.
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

/// Announces a snapshot file, whose [transfer](super::transfer) follows.
#[derive(Serialize, Deserialize)]
pub(super) struct InstallSnapshot {
    pub to: MemberId,
    pub vote: VoteForm,
    pub snapshot: SnapshotId,
}

/// Identifies the content of a snapshot file.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SnapshotId {
    /// The index of the last log entry that the snapshot includes.
    pub last: Option<u64>,
    /// The file's size in bytes.
    pub length: u64,
}

/// A page of key-value pairs in a snapshot file.
#[derive(Serialize, Deserialize)]
pub(super) struct KnownPage {
    pub first_key: Vec<u8>,
    pub digest: Digest,
    /// The offset of the page's frame in the file.
    pub offset: u64,
}

/// The next frame of a snapshot.
#[derive(Serialize, Deserialize)]
pub(super) enum SnapshotPart {
    /// The frame follows as a payload of this many bytes.
    Sent(u64),
    /// The frame equals the receiver's [`KnownPage`] with this offset.
    Known(u64),
}

/// The response to [`InstallSnapshot`], with the receiver's latest vote.
///
/// If the vote's term is higher than the leader's, the snapshot was not installed.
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

/// Asks the leader for a snapshot that includes the log entry at `index`.
///
/// The reply names the snapshot, whose [transfer](super::transfer) follows. The leader refuses until
/// it has written such a snapshot.
#[derive(Serialize, Deserialize)]
pub(super) struct FetchSnapshot {
    pub index: u64,
}

/// Asks whether the metadata is outgrowing the receiver's disk.
#[derive(Serialize, Deserialize)]
pub(super) struct AskLowSpace {}

/// Sends the sender's introduction to a metadata node, which responds with its own.
#[derive(Serialize, Deserialize)]
pub(super) struct Introduce(pub Introduction);

/// A metadata node's identity, address and progress, as it reports them to the others.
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
    /// The vote and the last entries in the sender's log.
    pub log: LogExtent,
    /// The sender's last applied entry, or `None` if it has applied none.
    pub state: Option<AppliedPosition>,
    /// True in a response if the two nodes have applied different entries.
    ///
    /// A node can detect this only if it has applied at least as many entries as the other.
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
    /// Identifies the sequence of entries up to `index`.
    ///
    /// The term is not enough: if a node restored from an older copy votes twice, one term can have
    /// two leaders.
    pub position: LogPosition,
}

impl Introduction {
    /// Returns true if the two nodes' logs are known to agree.
    ///
    /// The logs agree if both nodes follow the same leader (`vote`), and their last applied entries
    /// come from the same `leadership`: one leader process in one term.
    pub(super) fn shares_log_with(&self, other: &Introduction) -> bool {
        let leadership =
            |node: &Introduction| node.state.map(|applied| applied.position.leadership);
        self.log.vote == other.log.vote && leadership(self) == leadership(other)
    }

    /// Builds the introduction of a node that has no usable log yet.
    pub(super) fn without_log(node: NodeId, address: SocketAddr) -> Introduction {
        Introduction {
            member: MemberId { node, log: 0 },
            address,
            cluster: None,
            level: FormatLevel::default(),
            participation: Participation::Outdated,
            log: LogExtent::default(),
            state: None,
            diverges: false,
            leads: false,
            initialises: false,
            nearly_full: false,
            digests: Checkpoints::new(),
            others: BTreeMap::new(),
        }
    }
}

dfs_core::requests! {
    /// The requests of the Raft protocol, which metadata nodes send to each other.
    pub RAFT: Raft {
        1  ask_vote             AskVote             => Timed<VoteAnswer>   [Metadata] Role;
        2  ask_pre_vote         AskPreVote          => Timed<VoteAnswer>   [Metadata] Role;
        3  append               Append              => Timed<AppendAnswer> [Metadata] Role;
        4  stream_appends       StreamAppends       => Timed<AppendAnswer> [Metadata] Role;
        5  install_snapshot     InstallSnapshot     => SnapshotAnswer      [Metadata] Role;
        6  transfer_leadership  TransferLeadership  => ()                  [Metadata] Role;
        7  introduce            Introduce           => Introduction        [Metadata] Role;
        8  show_term            ShowTerm            => u64                 [Metadata] Role;
        9  fetch_snapshot       FetchSnapshot       => SnapshotId          [Metadata] Role;
        10 ask_low_space        AskLowSpace         => bool                [Metadata] Role;
    }
}

/// Returns true if the reply to this Raft request contains the metadata, with its secrets.
#[must_use]
pub fn reveals_state(method: u8) -> bool {
    method == <FetchSnapshot as dfs_core::wire::Request>::METHOD
}

impl AskVote {
    pub(super) fn new(request: &VoteRequest<TypeConfig>, to: MemberId) -> AskVote {
        AskVote {
            to,
            vote: request.vote.into(),
            last: request.last_log_id.map(LogIdForm::from),
            transfer: request.leadership_transfer_from.is_some(),
        }
    }

    /// Converts this to openraft's request, for a receiver whose latest vote is `own_vote`.
    ///
    /// openraft ignores its lease only for a transfer that names the receiver's leader. The message
    /// names no leader, but a successor always stands in the next term, and a term has one leader.
    pub(super) fn into_request(self, own_vote: Option<VoteForm>) -> VoteRequest<TypeConfig> {
        let has_handed_over = |leader: &VoteForm| {
            self.transfer && leader.committed && self.vote.term.checked_sub(1) == Some(leader.term)
        };

        VoteRequest {
            vote: self.vote.into(),
            last_log_id: self.last.map(LogId::from),
            leadership_transfer_from: own_vote.filter(has_handed_over).map(Vote::from),
        }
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
            entries: append
                .entries
                .into_iter()
                .map(EntryForm::into_entry)
                .collect::<Result<_, _>>()?,
        })
    }
}

impl From<AppendResult<TypeConfig>> for AppendAnswer {
    fn from(result: AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(matched) => AppendAnswer::Matched(matched.map(LogIdForm::from)),
            // The message has no field for the hint, so the leader finds the match by bisection.
            Err(AppendError::Conflict { log_id, hint: _ }) => AppendAnswer::Conflict(log_id.into()),
            Err(AppendError::HigherVote(vote)) => AppendAnswer::HigherVote(vote.into()),
        }
    }
}

impl From<AppendAnswer> for AppendResult<TypeConfig> {
    fn from(answer: AppendAnswer) -> Self {
        match answer {
            AppendAnswer::Matched(matched) => Ok(matched.map(LogId::from)),
            AppendAnswer::Conflict(at) => {
                Err(AppendError::Conflict { log_id: at.into(), hint: None })
            }
            AppendAnswer::HigherVote(vote) => Err(AppendError::HigherVote(vote.into())),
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
        TransferLeaderRequest::new(
            transfer.from.into(),
            transfer.to,
            transfer.last.map(LogId::from),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_overrides_only_the_lease_of_the_leader_that_handed_over() {
        let vote = |term, committed, node: u64| VoteForm { term, committed, node: node.into() };
        // Node 2 asks node 3 for its vote in term 8.
        let overridden_leader = |transfer, own_vote| {
            let ask = AskVote { to: 3.into(), vote: vote(8, false, 2), last: None, transfer };
            ask.into_request(own_vote).leadership_transfer_from.map(VoteForm::from)
        };

        let leader = Some(vote(7, true, 1));
        assert_eq!(overridden_leader(true, leader), leader);
        assert_eq!(overridden_leader(false, leader), None);

        for own_vote in [vote(6, true, 1), vote(7, false, 1), vote(8, true, 1)] {
            assert_eq!(overridden_leader(true, Some(own_vote)), None, "{own_vote:?}");
        }
        assert_eq!(overridden_leader(true, None), None);
    }
}
