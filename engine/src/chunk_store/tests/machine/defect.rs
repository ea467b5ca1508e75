//! Read errors of the simulated machine: defective parts of files, and a disk that is away.

use super::Machine;
use crate::disk::unreadable;
use std::io;
use std::ops::Range;

/// What the disk cannot read.
#[derive(Clone, Default)]
pub struct Defects {
    /// The defective ranges of files. The first field is the number of the file.
    ranges: Vec<(usize, Range<usize>)>,
    /// The number of reads until all further ones fail.
    reads_left: Option<u64>,
    /// The number of reads that have failed because of a defective range.
    failed_reads: u64,
}

impl Defects {
    /// Returns an error if the disk cannot read this range of a file.
    pub fn read(&mut self, inode: usize, range: Range<usize>) -> io::Result<()> {
        if let Some(left) = &mut self.reads_left {
            *left = left.checked_sub(1).ok_or_else(unreadable)?;
        }
        let is_hit = |(file, defect): &(usize, Range<usize>)| {
            *file == inode && defect.start < range.end && range.start < defect.end
        };
        if self.ranges.iter().any(is_hit) {
            self.failed_reads += 1;
            return Err(unreadable());
        }
        Ok(())
    }

    /// Makes defective ranges readable again that are completely overwritten, as disks do.
    pub fn fix(&mut self, inode: usize, written: Range<usize>) {
        self.ranges.retain(|(file, defect)| *file != inode || defect.start < written.start || written.end < defect.end);
    }
}

impl Machine {
    /// Makes every read fail that touches this range of a file, until the range is written again.
    pub fn break_range(&self, path: &str, range: Range<usize>) {
        let mut state = self.0.lock();
        let inode = state.names[path];
        state.defects.ranges.push((inode, range));
    }

    /// Returns how many reads have failed because of a defective range.
    pub fn failed_reads(&self) -> u64 {
        self.0.lock().defects.failed_reads
    }

    /// Makes all reads fail after the next `reads` ones.
    pub fn lose_disk_after(&self, reads: u64) {
        self.0.lock().defects.reads_left = Some(reads);
    }

    /// Makes everything readable again.
    pub fn fix_disk(&self) {
        self.0.lock().defects = Defects::default();
    }
}
