//! Read errors of the simulated machine: defective parts of files, and an offline disk.

use super::Machine;
use crate::disk::unreadable;
use std::io;
use std::ops::Range;

/// A range of a file that the disk cannot read.
#[derive(Clone)]
struct DefectiveRange {
    inode: usize,
    bytes: Range<usize>,
}

/// The read faults that a test injected.
#[derive(Clone, Default)]
pub struct Defects {
    ranges: Vec<DefectiveRange>,
    /// The number of reads that remain before the disk goes offline.
    reads_left: Option<u64>,
    /// The number of reads that have failed because of a defective range.
    failed_reads: u64,
}

impl Defects {
    /// Returns an error if the disk cannot read this range of a file.
    pub fn read(&mut self, inode: usize, range: Range<usize>) -> io::Result<()> {
        // Once this countdown reaches zero, the disk is offline and every read fails.
        if let Some(reads_left) = &mut self.reads_left {
            *reads_left = reads_left.checked_sub(1).ok_or_else(unreadable)?;
        }

        let overlaps = |defect: &DefectiveRange| {
            defect.inode == inode
                && defect.bytes.start < range.end
                && range.start < defect.bytes.end
        };
        if self.ranges.iter().any(overlaps) {
            self.failed_reads += 1;
            return Err(unreadable());
        }

        Ok(())
    }

    /// Removes the defects that a write covers completely, as real disks do.
    pub fn fix(&mut self, inode: usize, write: Range<usize>) {
        let is_overwritten = |defect: &DefectiveRange| {
            defect.inode == inode
                && write.start <= defect.bytes.start
                && defect.bytes.end <= write.end
        };
        self.ranges.retain(|defect| !is_overwritten(defect));
    }
}

impl Machine {
    /// Makes a range of a file unreadable until it is overwritten.
    pub fn break_range(&self, path: &str, range: Range<usize>) {
        let mut state = self.0.lock();
        let inode = state.names[path];
        state.defects.ranges.push(DefectiveRange { inode, bytes: range });
    }

    /// Returns how many reads have failed because of a defective range.
    pub fn failed_reads(&self) -> u64 {
        self.0.lock().defects.failed_reads
    }

    /// Takes the disk offline after `reads` more reads.
    pub fn lose_disk_after(&self, reads: u64) {
        self.0.lock().defects.reads_left = Some(reads);
    }

    /// Makes everything readable again.
    pub fn fix_disk(&self) {
        self.0.lock().defects = Defects::default();
    }
}
