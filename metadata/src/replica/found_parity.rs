//! Records parity that storage nodes find on their disks after a recovery. See
//! docs/internals/recovery.md.
//!
//! A backup from before a group's conversion lists replicas that were deleted since, and lacks the
//! parity that replaced them. That parity is *adopted*: the group enters the stage `Leaving`, in
//! which readers and repair decode from it until the replicas are back.
//!
//! Only its holder vouches for adopted parity. That is enough for decoding, because the result is
//! checked against the data chunk's checksum. It is not enough to delete a replica, and no step
//! leads from `Leaving` to `Coded`: a later conversion computes the parity again, on two hosts.

use crate::blob::generation::StoreGenerations;
use crate::record::{BlobRecord, GroupRecord};
use crate::state::{CLUSTER, GROUPS, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::model::InventoryRecord;
use dfs_core::placement::erasure::{Coding, CodingStage, GroupShape, LIKE_COPIES, coded_bytes};
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{ChunkIndex, NodeId};
use dfs_core::types::mask::ChunkMask;

/// Returns the shape of the group that a parity chunk protects.
///
/// Returns `None` if no conversion of the blob can have made such a chunk. The blob's replication
/// factor does not matter, because it may have changed after the backup.
pub(super) fn shape_of(blob: &BlobRecord, chunk: ChunkIndex) -> Option<GroupShape> {
    let bytes = blob.length()?;
    coded_bytes(bytes, blob.chunk_size, LIKE_COPIES).ok()?;

    let shape = GroupShape::of(bytes, blob.chunk_size, chunk.group());
    let is_parity_of_group = chunk.group().is_parity() && chunk.slot() < shape.parity_chunks();
    (shape.is_sound() && is_parity_of_group).then_some(shape)
}

/// Returns true if a parity chunk may take the place of the recorded one, if there is any.
///
/// The recorded chunk gives way if it has no replica. It also gives way to a later epoch, unless a
/// replica is verified: the lost history may have deleted the parity, and computed it again.
pub(super) fn can_adopt(
    view: &dyn StateReader,
    generations: &mut StoreGenerations,
    parity: &InventoryRecord,
) -> Result<bool, StateError> {
    let was_recovered =
        CLUSTER.get(view, ())?.is_some_and(|cluster| cluster.recovered_at.is_some());
    if !was_recovered {
        return Ok(false);
    }

    let group_id = (parity.chunk.blob.number, parity.chunk.index.group());
    let slot = parity.chunk.index.slot();
    let Some(group) = GROUPS.get(view, group_id)? else { return Ok(true) };
    let is_later = group.placement_of(slot).is_some_and(|placement| placement.epoch < parity.epoch);

    for holder in group.holders().iter().filter(|holder| holder.held.has(slot)) {
        if generations.verified(view, holder)?.is_some_and(|chunks| chunks.has(slot) || !is_later) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Records the epoch and checksum of a chunk that `finder` has read, if it is parity to adopt.
///
/// The caller then records the finder's replica.
pub(super) fn adopt(
    tx: &mut Transaction<'_>,
    blob: &BlobRecord,
    parity: &InventoryRecord,
    checksum: Digest,
    finder: NodeId,
) -> Result<(), MetadataError> {
    let Some(shape) = shape_of(blob, parity.chunk.index) else { return Ok(()) };
    if !can_adopt(&tx.state, &mut StoreGenerations::default(), parity)? {
        return Ok(());
    }

    let number = parity.chunk.blob.number;
    let index = parity.chunk.index.group();
    let slot = parity.chunk.index.slot();
    let mut group = tx.get(GROUPS, (number, index))?.unwrap_or_else(|| {
        let mut group = GroupRecord::new(parity.epoch, Vec::new());
        for slot in 0..shape.parity_chunks() {
            group.put_chunk(slot, Digest::UNKNOWN);
        }
        group
    });

    let coding = match group.coding {
        // The parity has the recorded bytes, so the group stays in its stage.
        Some(coding) if group.checksum(slot) == Some(checksum) => coding,
        // One node cannot overrule the two hosts that agreed on another checksum.
        Some(coding) if coding.agreed.has(slot) => return Ok(()),
        Some(coding) => Coding { stage: CodingStage::Leaving, ..coding },
        None => Coding {
            stage: CodingStage::Leaving,
            shape,
            epoch: parity.epoch,
            encoder: finder,
            agreed: ChunkMask::EMPTY,
        },
    };

    group.put_chunk_in(parity.epoch, slot, checksum);
    tx.put_group(number, index, &group, blob.copies())?;
    tx.set_coding((number, index), coding, blob.copies())
}
