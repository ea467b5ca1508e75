//! Damages single chunks on a storage node, and removes or shortens its segment files.

use super::TestCluster;
use crate::check::verdict::{AnyError, Verdict};
use crate::cluster::NodeName;
use crate::cluster::fault::FaultKind;
use crate::cluster::inspect::{payload_place, whole_records};
use crate::world::disk::{Crash, SimDisk};
use dfs_core::id::{BlobNumber, ChunkIndex};
use dfs_engine::chunk_store::DIRECTORY;
use dfs_engine::chunk_store::inspect::{segment_path, segments};
use std::io;

/// The bit of a byte that [`TestCluster::flip_bit`] flips.
const FLIPPED_BIT: u8 = 3;

impl TestCluster {
    /// Flips a bit in a node's copy of a chunk.
    ///
    /// # Errors
    /// The node has no copy of the chunk.
    pub fn flip_bit(&mut self, node: NodeName, blob: BlobNumber, index: ChunkIndex) -> Verdict {
        let flip = |disk: &SimDisk, path: &str, offset| disk.flip_bit(path, offset, FLIPPED_BIT);
        let (path, offset) = self.damage(FaultKind::Rot, node, blob, index, flip)?;
        self.flipped.push((node, path, offset));
        Ok(())
    }

    /// Undoes all [`TestCluster::flip_bit`] on a node, as when a cable or the memory was the cause.
    ///
    /// # Errors
    /// A damaged file no longer exists.
    pub fn restore_bits(&mut self, node: NodeName) -> Verdict {
        let disk = self.machine(node)?.disk().clone();
        let mut flipped = self.flipped.extract_if(.., |(other, ..)| *other == node);
        Ok(flipped.try_for_each(|(_, path, offset)| disk.flip_bit(&path, offset, FLIPPED_BIT))?)
    }

    /// Makes a part of a node's copy of a chunk unreadable.
    ///
    /// # Errors
    /// The node has no copy of the chunk.
    pub fn break_sector(&mut self, node: NodeName, blob: BlobNumber, index: ChunkIndex) -> Verdict {
        self.damage(FaultKind::BadSector, node, blob, index, SimDisk::break_page).map(drop)
    }

    /// Damages a node's copy of a chunk. `damage` receives the disk, a path, and an offset in the payload. Returns the latter two.
    fn damage(
        &mut self,
        kind: FaultKind,
        node: NodeName,
        blob: BlobNumber,
        index: ChunkIndex,
        damage: impl Fn(&SimDisk, &str, u64) -> io::Result<()>,
    ) -> Result<(String, u64), AnyError> {
        let disk = self.machine(node)?.disk().clone();
        let before = whole_records(&disk.durable())?;
        let (path, offset) =
            payload_place(&disk, blob, index)?.ok_or_else(|| format!("{node} has no copy of chunk {blob}:{index}"))?;
        damage(&disk, &path, offset)?;
        self.tally.fault(kind.name());
        self.trace.record(kind.name(), format_args!("{node} chunk {blob}:{index} at {path} byte {offset}"));
        self.losses.record(node.id, &before, &whole_records(&*disk.durable_copy().mount())?);
        Ok((path, offset))
    }

    /// Cuts the power of a storage node, and removes or shortens a random segment file if it has one.
    pub(super) fn lose_random_segment(&mut self, node: NodeName) -> Verdict {
        self.cluster.member_mut(node)?.crash(Crash::Power);
        let disk = self.machine(node)?.disk().durable();
        let numbers = segments(&disk).unwrap_or_default();
        let Some(last) = numbers.len().checked_sub(1) else { return Ok(()) };
        let number = numbers[usize::try_from(self.random.within(0..=last as u64))?];
        let end = disk.file(&segment_path(number))?.written_end();
        let length = self.random.chance(500_000).then(|| self.random.within(0..=end));
        self.cut_segment(node, number, length)
    }

    /// Shortens a segment file of a node that is not running. Without a `length`, removes the file.
    ///
    /// # Errors
    /// The node has no such file.
    pub fn cut_segment(&mut self, node: NodeName, number: u32, length: Option<u64>) -> Verdict {
        let (disk, path) = (self.machine(node)?.disk().clone(), segment_path(number));
        self.trace.record("lost", format_args!("{node} {path} from byte {length:?}"));
        let before = whole_records(&disk.durable())?;
        // Other faults of the disk do not affect a copy.
        let changed = disk.durable_copy();
        let mount = changed.mount();
        match length {
            Some(length) => {
                let file = mount.open(&path, false)?;
                file.set_length(length)?;
                file.sync_data()?;
            }
            None => mount.remove(&path)?,
        }
        mount.sync_directory(DIRECTORY)?;
        disk.restore(&changed);
        self.losses.record(node.id, &before, &whole_records(&*mount)?);
        Ok(())
    }
}
