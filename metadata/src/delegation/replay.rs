//! Applies the records of a [journal](dfs_core::journal) to its file, and ends the journal.

use super::{journal, query};
use crate::blob::allocation::NodeNeed;
use crate::cluster::event;
use crate::commit::{change, small_file, upload};
use crate::inode::inodes;
use crate::record::{
    ExtentRecord, GroupRecord, InodeBody, JournalPhase, JournalRecord, PlacedNode,
};
use crate::state::{INODES, JOURNALS, QuotaAllowance, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::journal::RecordExtent;
use dfs_core::limit::SMALL_FILE_BYTES_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{AttributeChange, Decision, Replayed, UploadTarget};
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{BlobNumber, CommitNumber, Epoch, InodeId};
use dfs_core::types::time::FileTime;
use dfs_core::types::unit::ChunkSize;
use serde::{Deserialize, Serialize};

/// Ends a journal that its storage nodes have closed, and stores its unfolded records.
///
/// Rights, quotas, mirrors and the limit on extents cannot refuse it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplayJournal {
    /// The journal. An ended one is ignored.
    pub journal: BlobNumber,
    /// The revision that the records change. A later one contains them already.
    pub base: CommitNumber,
    /// The number after that of the last record.
    pub end: u32,
    /// The records that the extents use.
    pub records: Vec<StoredRecord>,
    /// The changed ranges, in file order.
    pub extents: Vec<RecordExtent>,
    /// The modification time of the last record.
    pub modified: FileTime,
    /// True if the file loses its set-ID bits.
    pub clears_set_id: bool,
    /// True if acknowledged records may be missing.
    pub is_incomplete: bool,
}

/// A record that becomes a blob.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredRecord {
    /// Its number in the journal.
    pub number: u32,
    /// The length of its chunk, in bytes.
    pub length: u32,
    /// The checksum of its chunk.
    pub checksum: Digest,
    /// The storage nodes that have it.
    pub holders: Vec<PlacedNode>,
}

/// An open journal, and the state of its file.
#[derive(Clone, Debug)]
pub struct ReplayTarget {
    /// The journal.
    pub journal: JournalRecord,
    /// The file's revision.
    pub base: CommitNumber,
    /// The storage nodes that the file's new bytes need.
    pub need: NodeNeed,
}

/// Returns a file's revision and replication factor.
fn file_state(view: &dyn StateReader, file: InodeId) -> Result<(CommitNumber, u8), StateError> {
    match inodes::referred(view, file)?.body {
        InodeBody::File(version, redundancy) => Ok((version.commit, redundancy.copies())),
        InodeBody::Directory(_) => Err(INODES.damaged(file).into()),
    }
}

/// Returns what the leader needs to replay a journal, or `None` if the journal has ended.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn replay_target(
    view: &dyn StateReader,
    number: BlobNumber,
) -> Result<Option<ReplayTarget>, StateError> {
    let is_open = |journal: &JournalRecord| matches!(journal.phase, JournalPhase::Open(_));
    let Some(journal) = JOURNALS.get(view, number)?.filter(is_open) else { return Ok(None) };
    let (base, replication) = file_state(view, journal.file)?;
    let size = Some(SMALL_FILE_BYTES_MAX.into());
    let need = upload::node_need(view, &UploadTarget::Inode(journal.file), replication, size)?;
    Ok(Some(ReplayTarget { journal, base, need }))
}

/// Executes [`ReplayJournal`].
pub fn execute(tx: &mut Transaction<'_>, command: &ReplayJournal) -> Result<(), MetadataError> {
    let Some(ReplayTarget { mut journal, base, need }) = replay_target(&tx.state, command.journal)?
    else {
        return Ok(());
    };
    journal::end(tx, &mut journal)?;

    let user = journal.caller.name().to_owned();
    if base == command.base && command.is_incomplete {
        let place = query::place(&tx.state, journal.file)?;
        event::add_for_request(tx, Decision::JournalIncomplete { user: user.clone(), place })?;
    }

    if base == command.base && !command.extents.is_empty() {
        tx.request.user = user;
        tx.request.time = tx.request.received.into();
        tx.request.is_replay = true;
        tx.usage.allowance = QuotaAllowance::Unlimited;

        let mut blobs = Vec::new();
        for StoredRecord { number, length, checksum, holders } in &command.records {
            for holder in holders {
                let generation = tx.node(holder.node)?.map(|node| node.generation);
                (generation == Some(holder.generation)).ok_or(Refusal::CopiesLost)?;
            }

            let chunk = journal.id.chunk(*number);
            let mut group = GroupRecord::new(Epoch::FIRST, holders.clone());
            let placed = group.current().select(holders.iter().map(|holder| holder.node));
            let placed = placed.ok_or(Refusal::BadReport)?;
            group.put_chunk(chunk.index.slot(), *checksum);
            group.add_holders(chunk.index.slot(), &placed);

            let size = ChunkSize::default();
            small_file::create(tx, chunk.blob, size, need.replication, &group, *length)?;
            blobs.push(chunk.blob.number);
        }

        let extent = |&RecordExtent { span, record, from }: &RecordExtent| ExtentRecord {
            span,
            blob: journal.id.chunk(record).blob.number,
            from,
            commit: base,
        };
        let extents = command.extents.iter().map(extent).collect();
        let attributes = AttributeChange {
            modified: Some(command.modified),
            clears_set_id: command.clears_set_id,
            ..AttributeChange::default()
        };
        let file = change::write_extents(tx, journal.file, &blobs, extents, attributes)?;
        journal.replayed = Some(Replayed { end: command.end, file });
    }

    tx.put(JOURNALS, command.journal, &journal);
    Ok(())
}
