//! Segment files: `segments/NNNNNNNN.seg`, numbered from zero. Numbers are never reused.
//!
//! [`Segments`] keeps a limited number of files open, in addition to those in use.

use super::record::{HEADER_BYTES, Header, PAGE_BYTES, State, ZERO_PAGE};
use crate::disk::{Disk, DiskFile};
use dfs_transport::lock::Mutex;
use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The directory of the segment files, which contain the chunks. It is in the data directory.
pub const DIRECTORY: &str = "segments";
/// Maximum number of recently used segment files that stay open for the next access.
const OPEN_MAX: usize = 128;
/// An offset beyond the end of every segment, where punching a hole changes nothing.
const PROBE_OFFSET: u64 = 1 << 40;

/// An open segment file.
pub struct Segment {
    /// The number in the name of the segment file.
    pub number: u32,
    /// The open file of the segment.
    pub file: Arc<dyn DiskFile>,
    /// True if the directory entry of the segment file is durable. Until then, a power failure can
    /// remove the file.
    pub name_is_durable: AtomicBool,
}

impl Segment {
    /// Marks the record with this header as invalid.
    ///
    /// Overwrites the record's whole first page, because a partial write fails if the disk cannot
    /// read the page.
    pub fn invalidate(&self, header: &Header) -> io::Result<()> {
        let dead_header = Header { state: State::Dead, ..*header }.encode();
        let page = [IoSlice::new(&dead_header), IoSlice::new(&ZERO_PAGE[HEADER_BYTES..])];
        self.file.write_at(header.position.offset, &page)
    }
}

/// Opens and creates the segment files of a chunk store, and keeps recently used ones open.
pub struct Segments {
    disk: Arc<dyn Disk>,
    open: Mutex<OpenSegments>,
    /// The known lengths of segments that no longer grow.
    final_lengths: Mutex<BTreeMap<u32, u64>>,
    /// True if the file system cannot punch holes, so deleted records keep their disk space.
    keeps_holes: AtomicBool,
}

/// A least-recently-used cache of open segment files.
#[derive(Default)]
struct OpenSegments {
    /// A logical clock that advances with each lookup.
    clock: u64,
    segments: BTreeMap<u32, CachedSegment>,
}

struct CachedSegment {
    /// The cache's clock at the last lookup of this segment.
    last_use: u64,
    segment: Arc<Segment>,
}

impl Segments {
    /// Creates a handle to the segment files on `disk`.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>) -> Segments {
        Segments {
            disk,
            open: Mutex::default(),
            final_lengths: Mutex::default(),
            keeps_holes: AtomicBool::new(false),
        }
    }

    /// Returns the numbers of all segment files in ascending order.
    pub fn numbers(disk: &dyn Disk) -> io::Result<Vec<u32>> {
        let mut numbers: Vec<u32> =
            disk.list(DIRECTORY)?.iter().filter_map(|name| number(name)).collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    /// Returns the existing segment file with this number, and opens it if necessary.
    pub fn get(&self, number: u32) -> io::Result<Arc<Segment>> {
        if let Some(segment) = self.get_open(number) {
            return Ok(segment);
        }

        let file = self.disk.open(&path(number))?;
        Ok(self.add_to_cache(Segment { number, file, name_is_durable: AtomicBool::new(true) }))
    }

    /// Returns the segment file with this number if it is open. Does not block.
    pub fn get_open(&self, number: u32) -> Option<Arc<Segment>> {
        self.open.lock().touch(number)
    }

    /// Returns the length in bytes of a segment that no longer grows. Opens it only the first time.
    pub fn final_length(&self, number: u32) -> io::Result<u64> {
        if let Some(length) = self.final_lengths.lock().get(&number) {
            return Ok(*length);
        }

        let length = self.get(number)?.file.length()?;
        self.final_lengths.lock().insert(number, length);
        Ok(length)
    }

    /// Creates a segment file. Its directory entry is not durable until [`Segments::sync_names`] is
    /// called.
    pub fn create(&self, number: u32) -> io::Result<Arc<Segment>> {
        let file = self.disk.open_or_create(&path(number))?;
        Ok(self.add_to_cache(Segment { number, file, name_is_durable: AtomicBool::new(false) }))
    }

    /// Removes a segment file that is no longer needed. A power failure can bring it back.
    pub fn remove(&self, number: u32) -> io::Result<()> {
        self.final_lengths.lock().remove(&number);
        self.disk.remove(&path(number))?;

        // Close the file outside the lock. Closing a removed file frees its space, which is slow.
        let entry = self.open.lock().segments.remove(&number);
        drop(entry);
        Ok(())
    }

    /// Frees the disk space of a range of a segment file. Returns false if the file system cannot
    /// free parts of a file.
    pub fn deallocate(&self, segment: &Segment, range: Range<u64>) -> io::Result<bool> {
        let is_free = segment.file.deallocate(range.start, range.end - range.start)?;
        // `keeps_holes` remembers that deleted records keep their space on this file system.
        self.keeps_holes.fetch_or(!is_free, Ordering::Relaxed);
        Ok(is_free)
    }

    /// Frees a range that contains no chunk. A failure only wastes space, so it is just logged.
    pub fn free(&self, segment: &Segment, range: Range<u64>) {
        if let Err(error) = self.deallocate(segment, range) {
            tracing::warn!(
                %error,
                segment = segment.number,
                "cannot free the space of an unfinished chunk"
            );
        }
    }

    /// Tests whether the file system can punch holes, by punching one beyond the end of a segment.
    ///
    /// Changes no data. Afterwards, [`Segments::keeps_holes`] returns true if the test failed.
    pub fn probe_holes(&self) -> io::Result<()> {
        if let Some(number) = Segments::numbers(&*self.disk)?.first() {
            let segment = self.get(*number)?;
            self.deallocate(&segment, PROBE_OFFSET..PROBE_OFFSET + PAGE_BYTES)?;
        }
        Ok(())
    }

    /// Returns true if deleted records ("holes") keep their disk space, because the file system
    /// cannot free parts of a file.
    pub fn keeps_holes(&self) -> bool {
        self.keeps_holes.load(Ordering::Relaxed)
    }

    /// Makes the directory entries of these segment files durable.
    pub fn sync_names<'s>(
        &self,
        segments: impl Iterator<Item = &'s Arc<Segment>>,
    ) -> io::Result<()> {
        let new_segments: Vec<_> =
            segments.filter(|segment| !segment.name_is_durable.load(Ordering::Acquire)).collect();
        if !new_segments.is_empty() {
            self.disk.sync_directory(DIRECTORY)?;
            for segment in new_segments {
                segment.name_is_durable.store(true, Ordering::Release);
            }
        }
        Ok(())
    }

    /// Adds an open segment to the cache, evicting the least recently used one if necessary.
    ///
    /// If another thread has opened the same segment meanwhile, returns that thread's handle.
    fn add_to_cache(&self, segment: Segment) -> Arc<Segment> {
        let mut cache = self.open.lock();
        if let Some(cached_segment) = cache.touch(segment.number) {
            return cached_segment;
        }

        if cache.segments.len() >= OPEN_MAX
            && let Some((&oldest, _)) =
                cache.segments.iter().min_by_key(|(_, entry)| entry.last_use)
        {
            cache.segments.remove(&oldest);
        }

        let segment = Arc::new(segment);
        let entry = CachedSegment { last_use: cache.clock, segment: segment.clone() };
        cache.segments.insert(segment.number, entry);
        segment
    }
}

impl OpenSegments {
    /// Returns a segment if it is open, and marks it as recently used.
    fn touch(&mut self, number: u32) -> Option<Arc<Segment>> {
        self.clock += 1;
        let entry = self.segments.get_mut(&number)?;
        entry.last_use = self.clock;
        Some(entry.segment.clone())
    }
}

/// Returns the path of the segment file with this number, relative to the data directory.
pub fn path(number: u32) -> String {
    format!("{DIRECTORY}/{number:08}.seg")
}

/// Returns the number in the name of a segment file, or `None` if `name` is not such a name.
fn number(name: &str) -> Option<u32> {
    let digits = name.strip_suffix(".seg")?;
    let is_number = digits.len() >= 8 && digits.bytes().all(|byte| byte.is_ascii_digit());
    if is_number { digits.parse().ok() } else { None }
}
