//! The records in a group of the Raft log: entries, votes, truncations and purges.

use crate::raft::codec::{self, CodecError, LogIdForm, VoteForm};
use dfs_core::types::id::NodeId;
use serde::{Deserialize, Serialize};

/// The state of the Raft log apart from its entries.
///
/// Each segment starts with a copy, so that older segments can be removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::raft) struct LogHead {
    /// The metadata node that the log belongs to.
    pub node: NodeId,
    /// The last vote of the metadata node.
    pub vote: Option<VoteForm>,
    /// The last log entry that was purged.
    pub purged: Option<LogIdForm>,
    /// The last log entry, or the last purged entry if the log has no others.
    pub last: Option<LogIdForm>,
    /// The last log entry that is known to be committed.
    pub committed: Option<LogIdForm>,
}

impl LogHead {
    /// Returns the state of an empty log.
    pub(super) fn new(node: NodeId) -> LogHead {
        LogHead { node, vote: None, purged: None, last: None, committed: None }
    }
}

/// A record in a group of the Raft log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Record<'a> {
    /// The state of the log at the beginning of a segment.
    Head(LogHead),
    /// The id and the encoded bytes of a log entry.
    Entry(LogIdForm, &'a [u8]),
    /// A vote of the metadata node.
    Vote(VoteForm),
    /// Removes all log entries after this one, or all entries if this is `None`.
    Truncate(Option<LogIdForm>),
    /// Removes all log entries up to and including this one.
    Purge(LogIdForm),
    /// The last log entry that is known to be committed.
    Committed(LogIdForm),
}

/// A record starts with its kind (one byte) and its content's length (32-bit little-endian).
const RECORD_HEADER_BYTES: usize = 5;

// The kinds of records, as stored in the header.
const HEAD: u8 = 1;
const ENTRY: u8 = 2;
const VOTE: u8 = 3;
const TRUNCATE: u8 = 4;
const PURGE: u8 = 5;
const COMMITTED: u8 = 6;

impl Record<'_> {
    /// Appends the record to the payload of a group, as its kind, its length and its content.
    pub(super) fn write(&self, payload: &mut Vec<u8>) {
        // Reserve space for the header, and fill it in once the length is known.
        let start = payload.len();
        payload.extend([0; RECORD_HEADER_BYTES]);

        // Each arm appends the record's content, and evaluates to the byte for its kind.
        let kind = match self {
            Record::Head(head) => put(payload, HEAD, head),
            Record::Entry(id, bytes) => {
                payload.extend(id.term.to_le_bytes());
                payload.extend(id.index.to_le_bytes());
                payload.extend(*bytes);
                ENTRY
            }
            Record::Vote(vote) => put(payload, VOTE, vote),
            Record::Truncate(after) => put(payload, TRUNCATE, after),
            Record::Purge(upto) => put(payload, PURGE, upto),
            Record::Committed(committed) => put(payload, COMMITTED, committed),
        };

        let content_start = start + RECORD_HEADER_BYTES;
        let length = u32::try_from(payload.len() - content_start)
            .expect("a record is far smaller than 4 GiB");
        payload[start] = kind;
        payload[start + 1..content_start].copy_from_slice(&length.to_le_bytes());
    }
}

impl codec::Stored for LogHead {
    const VERSION: u8 = 1;
}

/// Appends an encoded record body to `payload`, and passes `kind` through for the record's header.
fn put<T: codec::Stored + Serialize>(payload: &mut Vec<u8>, kind: u8, value: &T) -> u8 {
    payload.extend(codec::encode(value));
    kind
}

/// Decodes the records in a group's payload. The iterator ends after the first error.
pub(super) fn records(payload: &[u8]) -> impl Iterator<Item = Result<Record<'_>, CodecError>> {
    let mut rest = Some(payload);
    std::iter::from_fn(move || {
        let bytes = rest.take().filter(|bytes| !bytes.is_empty())?;
        match decode_first(bytes) {
            Ok((record, remainder)) => {
                rest = Some(remainder);
                Some(Ok(record))
            }
            Err(error) => Some(Err(error)),
        }
    })
}

/// Decodes the first record in `bytes`, and also returns the bytes after it.
fn decode_first(bytes: &[u8]) -> Result<(Record<'_>, &[u8]), CodecError> {
    let (header, rest) =
        bytes.split_first_chunk::<RECORD_HEADER_BYTES>().ok_or(CodecError::Damaged)?;
    let [kind, length @ ..] = *header;
    let (content, rest) =
        rest.split_at_checked(u32::from_le_bytes(length) as usize).ok_or(CodecError::Damaged)?;

    let record = match kind {
        HEAD => Record::Head(codec::decode(content)?),
        // An entry starts with its term and its index, 8 bytes each.
        ENTRY => {
            let (term, content) = content.split_first_chunk().ok_or(CodecError::Damaged)?;
            let (index, entry) = content.split_first_chunk().ok_or(CodecError::Damaged)?;
            let index = codec::check_index(u64::from_le_bytes(*index))?;
            Record::Entry(LogIdForm { term: u64::from_le_bytes(*term), index }, entry)
        }
        VOTE => Record::Vote(codec::decode(content)?),
        TRUNCATE => Record::Truncate(codec::decode(content)?),
        PURGE => Record::Purge(codec::decode(content)?),
        COMMITTED => Record::Committed(codec::decode(content)?),
        _ => return Err(CodecError::Damaged),
    };

    Ok((record, rest))
}
