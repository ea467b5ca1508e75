//! The identity of a [journal](crate::journal), and the commands that end it.

use super::FileInfo;
use crate::limit::JOURNAL_NUMBERS;
use crate::types::id::{BlobId, BlobNumber, ChunkId, ChunkIndex};
use serde::{Deserialize, Serialize};

/// Identifies a journal by the blob of its first record. The others have the following numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct JournalId(pub BlobId);

impl JournalId {
    /// The number of records that a journal can have.
    pub const RECORDS_MAX: u32 = JOURNAL_NUMBERS as u32 - 1;

    /// Returns the first number of the range to which a blob would belong as a record.
    #[must_use]
    pub fn start_of(number: BlobNumber) -> BlobNumber {
        BlobNumber(number.0 - number.0 % JOURNAL_NUMBERS)
    }

    /// Returns the chunk that stores a record.
    #[must_use]
    pub fn chunk(self, record: u32) -> ChunkId {
        let number = BlobNumber(self.0.number.0.saturating_add(record.into()));
        ChunkId { blob: BlobId { number, ..self.0 }, index: ChunkIndex(0) }
    }
}

/// Ends a journal. Only its mount may send this, and may repeat it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndJournal {
    /// The number of the journal's first blob.
    pub journal: BlobNumber,
    /// False if the file contains all records. The cluster then also forgets an earlier replay.
    ///
    /// If true, the reply waits for the replay, and describes it if it has changed the file.
    pub needs_replay: bool,
}

/// What a replay has done to a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replayed {
    /// The file contains the records before this number.
    pub end: u32,
    /// The file right after the replay, without its name.
    pub file: FileInfo,
}

/// Replays a journal without the storage nodes that it waits for, which can lose synced writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbandonJournal {
    /// The number of the journal's first blob.
    pub journal: BlobNumber,
}
