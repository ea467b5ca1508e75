//! Damages single chunks on a storage node, and removes or shortens its segment files.

use super::{HALF_PPM, TestCluster};
use crate::check::verdict::{AnyError, Verdict};
use crate::cluster::NodeName;
use crate::cluster::fault::FaultKind;
use crate::cluster::inspect::{ByteLocation, RecordByte, locate_byte, read_intact_records};
use crate::world::disk::Crash;
use dfs_core::types::id::{BlobNumber, ChunkIndex};
use dfs_engine::chunk_store::DIRECTORY;
use dfs_engine::chunk_store::inspect::{segment_path, segments};

/// The bit to flip when a fault damages a byte.
pub(super) const FLIPPED_BIT: u8 = 3;

impl TestCluster {
    /// Flips a bit in a node's replica of a chunk.
    ///
    /// # Errors
    /// The node has no replica of the chunk.
    pub fn flip_bit(&mut self, node: NodeName, blob: BlobNumber, index: ChunkIndex) -> Verdict {
        let location = self.damage(FaultKind::Rot, node, blob, index, RecordByte::Middle)?;
        self.flipped.push((node, location));
        Ok(())
    }

    /// Undoes every [`TestCluster::flip_bit`] on a node, as if a bad cable had been the cause.
    ///
    /// # Errors
    /// A damaged file no longer exists.
    pub fn restore_bits(&mut self, node: NodeName) -> Verdict {
        let disk = self.machine(node)?.disk().clone();
        for (_, location) in self.flipped.extract_if(.., |(other, _)| *other == node) {
            disk.flip_bit(&location.path, location.offset, FLIPPED_BIT)?;
        }
        Ok(())
    }

    /// Makes one page of a node's replica of a chunk unreadable.
    ///
    /// # Errors
    /// The node has no replica of the chunk.
    pub fn break_sector(&mut self, node: NodeName, blob: BlobNumber, index: ChunkIndex) -> Verdict {
        self.damage(FaultKind::BadSector, node, blob, index, RecordByte::Middle).map(drop)
    }

    /// Damages a node's replica of a chunk, and returns the location of the damage.
    ///
    /// `kind` is `BadSector` or `Rot`.
    ///
    /// # Errors
    /// The node has no replica of the chunk.
    pub fn damage(
        &mut self,
        kind: FaultKind,
        node: NodeName,
        blob: BlobNumber,
        index: ChunkIndex,
        byte: RecordByte,
    ) -> Result<ByteLocation, AnyError> {
        let disk = self.machine(node)?.disk().clone();
        let old_records = read_intact_records(&disk.durable())?;

        let ByteLocation { path, offset } = locate_byte(&disk, blob, index, byte)?
            .ok_or_else(|| format!("{node} has no replica of chunk {blob}:{index}"))?;
        if kind == FaultKind::BadSector {
            disk.break_page(&path, offset)?;
        } else {
            disk.flip_bit(&path, offset, FLIPPED_BIT)?;
        }

        self.tally.fault(kind.name());
        self.trace.record(
            kind.name(),
            format_args!("{node} chunk {blob}:{index} at {path} byte {offset}"),
        );

        // Record the destroyed replica, so that the invariants tolerate its loss.
        self.losses.record(
            node.id,
            &old_records,
            &read_intact_records(&*disk.durable_copy().mount())?,
        );
        Ok(ByteLocation { path, offset })
    }

    /// Cuts a storage node's power, and removes or truncates one of its segment files, if any.
    pub(super) fn lose_random_segment(&mut self, node: NodeName) -> Verdict {
        self.cluster.member_mut(node)?.crash(Crash::Power);

        let disk = self.machine(node)?.disk().durable();
        let numbers = segments(&disk).unwrap_or_default();
        let Some(last) = numbers.len().checked_sub(1) else { return Ok(()) };
        let number = numbers[usize::try_from(self.random.within(0..=last as u64))?];

        // Choose a new length, or `None` to remove the file.
        let end = disk.file(&segment_path(number))?.written_end();
        let length =
            if self.random.chance(HALF_PPM) { Some(self.random.within(0..=end)) } else { None };
        self.cut_segment(node, number, length)
    }

    /// Truncates a stopped node's segment file, or removes it if `length` is `None`.
    ///
    /// # Errors
    /// The node has no such file.
    pub fn cut_segment(&mut self, node: NodeName, number: u32, length: Option<u64>) -> Verdict {
        let disk = self.machine(node)?.disk().clone();
        let path = segment_path(number);
        self.trace.record("lost", format_args!("{node} {path} from byte {length:?}"));
        let old_records = read_intact_records(&disk.durable())?;

        // Work on a copy of the disk, so that other active disk faults do not interfere.
        let disk_copy = disk.durable_copy();
        let mount = disk_copy.mount();
        match length {
            Some(length) => {
                let file = mount.open(&path)?;
                file.set_length(length)?;
                file.sync_data()?;
            }
            None => mount.remove(&path)?,
        }
        mount.sync_directory(DIRECTORY)?;

        disk.restore(&disk_copy);
        self.losses.record(node.id, &old_records, &read_intact_records(&*mount)?);
        Ok(())
    }
}
