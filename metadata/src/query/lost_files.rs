//! Finds the files that the live storage nodes cannot supply.

use crate::access::Access;
use crate::blob::locations;
use crate::inode::content;
use crate::repair::KnownLosses;
use crate::state::BLOBS;
use crate::table::{MetadataError, StateError};
use dfs_core::limit::{CHECKED_INODES_MAX, CHUNKS_PER_GROUP};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{FileTarget, Right};
use dfs_core::types::id::{ChunkIndex, InodeId, NodeId, Revision};
use dfs_core::types::range::FileSpan;
use dfs_core::wire::metadata::{
    Extent, FindLostFiles, GroupLocations, ListExtents, LocateGroups, LostFiles,
};
use std::collections::BTreeSet;

/// Maximum number of chunk groups that are read for one file, and for the files before it.
const GROUPS_READ_MAX: usize = 8 * 1024;

/// Whether some bytes can be read, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Availability {
    Readable,
    Doubtful,
    Lost,
}

/// Returns the files that are lost, of those that the caller may list or read.
///
/// Reads nothing while the cluster is known to be intact.
///
/// # Errors
/// The request has too many files.
pub fn find_lost_files(
    access: &Access<'_>,
    FindLostFiles { revisions }: &FindLostFiles,
    known: &KnownLosses,
) -> Result<LostFiles, MetadataError> {
    if revisions.len() > CHECKED_INODES_MAX {
        return Err(Refusal::TooLarge.into());
    }
    let mut reply = LostFiles { losses: known.fingerprint, ..LostFiles::default() };
    if known.is_intact {
        return Ok(LostFiles { checked: revisions.len() as u32, ..reply });
    }

    let mut groups_read = 0;
    for &revision in revisions {
        match availability(access, revision, known, &mut groups_read) {
            Ok(Availability::Readable) | Err(MetadataError::Refused(_)) => {}
            Ok(Availability::Doubtful) => reply.doubtful.push(revision.inode),
            Ok(Availability::Lost) => reply.lost.push(revision.inode),
            Err(error) => return Err(error),
        }

        reply.checked += 1;
        if groups_read >= GROUPS_READ_MAX {
            break;
        }
    }
    Ok(reply)
}

/// Judges the chunks that a revision uses, and adds their groups to `groups_read`.
fn availability(
    access: &Access<'_>,
    revision: Revision,
    known: &KnownLosses,
    groups_read: &mut usize,
) -> Result<Availability, MetadataError> {
    let rights = access.permit(&FileTarget::Revision(revision))?.rights;
    if !rights.has(Right::List) && !rights.has(Right::Read) {
        return Err(Refusal::NotFound.into());
    }

    let limit = *groups_read + GROUPS_READ_MAX;
    let mut worst = Availability::Readable;
    let mut offset = 0;
    loop {
        let request = ListExtents { revision, span: (offset..u64::MAX).into() };
        let page = content::list_extents(access.view, &request)?;
        for extent in &page.extents {
            let chunks = chunks_of(extent);
            for chunks in chunks.chunk_by(|one, other| one.group() == other.group()) {
                if *groups_read >= limit {
                    return Ok(Availability::Doubtful);
                }
                *groups_read += 1;

                let group = group_of(access, revision.inode, extent, chunks[0])?;
                for &chunk in chunks {
                    worst = worst.max(of_chunk(&group, chunk, known));
                }
                if worst == Availability::Lost {
                    return Ok(worst);
                }
            }
        }

        if page.end == u64::MAX {
            return Ok(worst);
        }
        offset = page.end;
    }
}

/// Returns the replicas of the group that contains a chunk of an extent's blob.
fn group_of(
    access: &Access<'_>,
    inode: InodeId,
    &Extent { blob, .. }: &Extent,
    chunk: ChunkIndex,
) -> Result<GroupLocations, StateError> {
    let request = LocateGroups { inode, blob, first: chunk.group(), limit: 1 };
    let mut groups =
        locations::of_groups(access.view, &request, &BLOBS.referred(access.view, blob)?)?;
    Ok(groups.pop().ok_or_else(|| BLOBS.damaged(blob))?)
}

/// Returns the chunks of its blob that an extent uses, up to just beyond the limit on groups.
fn chunks_of(extent: &Extent) -> Vec<ChunkIndex> {
    let parts = FileSpan { offset: extent.from, length: extent.length }.parts(extent.chunk_size);
    let limit = (GROUPS_READ_MAX + 1) * CHUNKS_PER_GROUP as usize;
    parts.take(limit).map(|part| ChunkIndex(part.index as u32)).collect()
}

fn of_chunk(group: &GroupLocations, chunk: ChunkIndex, known: &KnownLosses) -> Availability {
    let is_supplied_by = |nodes: &BTreeSet<NodeId>| {
        let counts = |shard, node| nodes.contains(&node) && group.is_held(shard, node);
        group.worth_in_copies(chunk, counts) > 0
    };

    if is_supplied_by(&known.responding) {
        Availability::Readable
    } else if is_supplied_by(&known.live) {
        Availability::Doubtful
    } else {
        Availability::Lost
    }
}
