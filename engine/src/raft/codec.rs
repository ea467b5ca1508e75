//! The encodings of Raft's data on disk and between metadata nodes.
//!
//! They are separate from openraft's types, which change with its releases.
//!
//! Stored values start with the version of their kind. The version of a message is that of its
//! request.

use super::types::{
    LogEntry, LogId, Member, MemberId, Membership, Payload, StoredMembership, Vote, log_id,
};
use crate::key_value::Pairs;
use dfs_core::format::encoding;
use dfs_metadata::Entry;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;

/// The highest valid log index. Decoding refuses higher ones, so index arithmetic cannot overflow.
const INDEX_MAX: u64 = u64::MAX / 2;

/// A type that is stored on disk with a version byte.
pub(super) trait Stored {
    /// The format version, which is the first byte of the encoding.
    const VERSION: u8;
}

macro_rules! versions {
    ($($kind:ty: $version:literal;)+) => {$(
        impl Stored for $kind {
            const VERSION: u8 = $version;
        }
    )+};
}

// The headers of logs and snapshots declare their versions next to their types. Adding a command
// does not change the version of `EntryForm`.
versions! {
    EntryForm: 2;
    EntryForm<&Entry>: 2;
    LogIdForm: 1;
    Option<LogIdForm>: 1;
    VoteForm: 1;
    StoredMembershipForm: 1;
    // A count or a digest.
    u64: 1;
    // These three types encode a snapshot's page, a snapshot's secret, and a backup's page of
    // entries.
    Pairs: 1;
    Option<Vec<u8>>: 1;
    Vec<Vec<u8>>: 1;
}

/// Why a stored value cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum CodecError {
    #[error("a stored Raft record is damaged")]
    Damaged,
    #[error(
        "a stored Raft record has version {0}, which this build does not support; use the build \
         that wrote it"
    )]
    UnknownVersion(u8),
}

impl From<CodecError> for io::Error {
    fn from(error: CodecError) -> io::Error {
        // Use different error kinds: callers replace a damaged file, but must keep a file that
        // another build wrote.
        match error {
            CodecError::Damaged => io::Error::new(io::ErrorKind::InvalidData, error),
            CodecError::UnknownVersion(_) => io::Error::new(io::ErrorKind::Unsupported, error),
        }
    }
}

/// Encodes a value for storage, with the version byte first.
pub(super) fn encode<T: Stored + Serialize>(value: &T) -> Vec<u8> {
    encoding::encode_after(&[T::VERSION], value)
}

/// Returns the encoded size of `value` in bytes, including the version byte.
pub(super) fn size<T: Stored + Serialize>(value: &T) -> usize {
    size_of_val(&T::VERSION) + encoding::size(value)
}

/// Decodes a value that [`encode`] has encoded.
pub(super) fn decode<T: Stored + DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    match bytes.split_first() {
        None => Err(CodecError::Damaged),
        Some((&version, rest)) if version == T::VERSION => {
            encoding::decode(rest).map_err(|_| CodecError::Damaged)
        }
        Some((&version, _)) => Err(CodecError::UnknownVersion(version)),
    }
}

/// The term and the index of a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct LogIdForm {
    pub term: u64,
    #[serde(deserialize_with = "deserialize_index")]
    pub index: u64,
}

/// Returns a decoded log index, or an error if it exceeds [`INDEX_MAX`].
pub(super) fn check_index(index: u64) -> Result<u64, CodecError> {
    if index <= INDEX_MAX { Ok(index) } else { Err(CodecError::Damaged) }
}

fn deserialize_index<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    check_index(u64::deserialize(deserializer)?).map_err(serde::de::Error::custom)
}

impl From<LogId> for LogIdForm {
    fn from(id: LogId) -> Self {
        LogIdForm { term: id.leader_id.term, index: id.index }
    }
}

impl From<LogIdForm> for LogId {
    fn from(form: LogIdForm) -> Self {
        log_id(form.term, form.index)
    }
}

/// A vote: a term, and the candidate that a member votes for in that term.
///
/// If `committed` is true, the candidate has won and is the term's leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct VoteForm {
    pub term: u64,
    pub committed: bool,
    pub node: MemberId,
}

impl From<Vote> for VoteForm {
    fn from(vote: Vote) -> Self {
        let leader = vote.leader_id();
        VoteForm { term: leader.term, committed: vote.is_committed(), node: leader.voted_for }
    }
}

impl From<VoteForm> for Vote {
    fn from(form: VoteForm) -> Self {
        if form.committed {
            Vote::new_committed(form.term, form.node)
        } else {
            Vote::new(form.term, form.node)
        }
    }
}

/// The members of the metadata cluster. There are two sets of voters while the membership changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct MembershipForm {
    pub voters: Vec<BTreeSet<MemberId>>,
    pub members: BTreeMap<MemberId, SocketAddr>,
}

impl From<&Membership> for MembershipForm {
    fn from(membership: &Membership) -> Self {
        MembershipForm {
            voters: membership.get_joint_config().clone(),
            members: membership.nodes().map(|(id, member)| (*id, member.address)).collect(),
        }
    }
}

impl TryFrom<MembershipForm> for Membership {
    type Error = CodecError;

    fn try_from(form: MembershipForm) -> Result<Self, CodecError> {
        let members: BTreeMap<MemberId, Member> =
            form.members.into_iter().map(|(id, address)| (id, Member { address })).collect();
        // An uninitialised node has an empty membership, which needs no validation.
        if form.voters.is_empty() && members.is_empty() {
            return Ok(Membership::default());
        }

        Membership::new(form.voters, members).map_err(|_| CodecError::Damaged)
    }
}

/// The members of the metadata cluster, and the id of the log entry that set them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredMembershipForm {
    pub since: Option<LogIdForm>,
    pub membership: MembershipForm,
}

impl From<&StoredMembership> for StoredMembershipForm {
    fn from(stored: &StoredMembership) -> Self {
        StoredMembershipForm {
            since: stored.log_id().map(LogIdForm::from),
            membership: stored.membership().into(),
        }
    }
}

impl TryFrom<StoredMembershipForm> for StoredMembership {
    type Error = CodecError;

    fn try_from(form: StoredMembershipForm) -> Result<Self, CodecError> {
        Ok(StoredMembership::new(form.since.map(LogId::from), form.membership.try_into()?))
    }
}

/// A log entry. `E` is [`Entry`] for decoding, and `&Entry` for encoding without a copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct EntryForm<E = Entry> {
    id: LogIdForm,
    payload: PayloadForm<E>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum PayloadForm<E> {
    Blank,
    Normal(E),
    Membership(MembershipForm),
}

impl<'e> From<&'e LogEntry> for EntryForm<&'e Entry> {
    fn from(entry: &'e LogEntry) -> Self {
        let payload = match &entry.payload {
            Payload::Blank => PayloadForm::Blank,
            Payload::Normal(entry) => PayloadForm::Normal(entry),
            Payload::Membership(membership) => PayloadForm::Membership(membership.into()),
        };
        EntryForm { id: entry.log_id.into(), payload }
    }
}

impl EntryForm {
    /// Converts this to openraft's type. Returns an error if the entry contains an invalid
    /// membership.
    pub(super) fn into_entry(self) -> Result<LogEntry, CodecError> {
        let payload = match self.payload {
            PayloadForm::Blank => Payload::Blank,
            PayloadForm::Normal(entry) => Payload::Normal(entry),
            PayloadForm::Membership(membership) => Payload::Membership(membership.try_into()?),
        };
        Ok(LogEntry { log_id: self.id.into(), payload })
    }
}
