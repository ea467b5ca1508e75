//! Shows the progress of uploads and downloads on standard error: a bar on a terminal, otherwise a line every few
//! seconds.

mod line;

use crate::view::output::note;
use crate::view::table::count;
use crate::view::terminal::Stream;
use dfs_client::report::words::{per_second, speed_summary};
use dfs_client::{AlreadyStored, Progress};
use dfs_core::id::ChunkIndex;
use dfs_core::wire::metadata::UploadDifference;
use dfs_transfer::{Event, FileProgress, TreeSize};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use line::{Position, Share};
use parking_lot::Mutex;
use std::io::IsTerminal;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// Minimum time between two progress lines, if standard error is not a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(2);
/// Minimum time between two bars.
const BAR_INTERVAL: Duration = Duration::from_millis(100);
/// The width of a terminal that does not tell its size.
const COLUMNS_DEFAULT: usize = 80;

/// Shows the progress of one upload or download.
#[derive(Debug)]
pub struct ProgressDisplay {
    verb: &'static str,
    name: String,
    started: Instant,
    style: DisplayStyle,
    state: Mutex<TransferState>,
}

#[derive(Debug)]
enum DisplayStyle {
    Bar(ProgressBar),
    Lines,
    Quiet,
}

#[derive(Debug)]
struct TransferState {
    total: Option<u64>,
    bytes: u64,
    /// Bytes of files that have ended without their transfer, because they were skipped or failed.
    skipped_bytes: u64,
    /// Absent for a single file.
    files: Option<Share>,
    /// The chunks that an interrupted upload had already stored. Absent if no upload is resumed.
    left: Option<AlreadyStored>,
    /// Number of already stored chunks that differ from the local file, and their total size in bytes. They are
    /// uploaded again.
    differing: (u64, u64),
    next_line: Instant,
}

impl ProgressDisplay {
    /// Creates the progress display of a transfer, such as `uploading` `photos/cat.jpg`. Prints nothing if `quiet` is
    /// true.
    pub fn new(verb: &'static str, name: &str, quiet: bool) -> ProgressDisplay {
        let style = if quiet {
            DisplayStyle::Quiet
        } else if std::io::stderr().is_terminal() {
            let style = ProgressStyle::with_template("{msg}").expect("the template is valid");
            DisplayStyle::Bar(ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr()).with_style(style))
        } else {
            DisplayStyle::Lines
        };
        let now = Instant::now();
        let next_line = if matches!(style, DisplayStyle::Bar(_)) { now } else { now + LINE_INTERVAL };
        let state = Mutex::new(TransferState {
            total: None,
            bytes: 0,
            skipped_bytes: 0,
            files: None,
            left: None,
            differing: (0, 0),
            next_line,
        });
        ProgressDisplay { verb, name: name.to_owned(), started: now, style, state }
    }

    fn is_quiet(&self) -> bool {
        matches!(self.style, DisplayStyle::Quiet)
    }

    /// Prints the result of the transfer, such as `uploaded cat.jpg: 3 MiB in 850 ms (3.5 MiB/s)`.
    pub fn finish(&self, done: &str) {
        self.clear();
        if self.is_quiet() {
            return;
        }
        let state = self.state.lock();
        let bytes = state.bytes - state.resumed_bytes();
        note(format_args!("{done} {}: {}", self.name, speed_summary(bytes, self.started.elapsed())));
        if let (chunks @ 1.., _) = state.differing {
            note(format_args!("uploaded {} again because the file had changed", count(chunks, "chunk", "chunks")));
        }
    }

    /// Returns how many bytes of an interrupted upload were not sent again.
    pub fn resumed_bytes(&self) -> u64 {
        self.state.lock().resumed_bytes()
    }

    fn clear(&self) {
        if let DisplayStyle::Bar(bar) = &self.style {
            bar.finish_and_clear();
        }
    }

    /// Shows the progress, unless it was shown a moment ago.
    fn draw(&self, state: &mut TransferState) {
        let now = Instant::now();
        if self.is_quiet() || now < state.next_line {
            return;
        }
        let (title, position) = (format!("{} {}", self.verb, self.name), state.position(now - self.started));
        if let DisplayStyle::Bar(bar) = &self.style {
            state.next_line = now + BAR_INTERVAL;
            // The last column is for the cursor.
            let columns = Stream::Error.size().map_or(COLUMNS_DEFAULT, |size| size.columns) - 1;
            bar.set_message(position.with_bar(&title, columns));
        } else {
            state.next_line = now + LINE_INTERVAL;
            note(format_args!("{title}: {}", position.plain()));
        }
    }

    fn remark(&self, text: std::fmt::Arguments<'_>) {
        match &self.style {
            DisplayStyle::Bar(bar) => bar.suspend(|| note(text)),
            DisplayStyle::Lines => note(text),
            DisplayStyle::Quiet => {}
        }
    }
}

/// Removes the progress bar of an interrupted transfer.
impl Drop for ProgressDisplay {
    fn drop(&mut self) {
        self.clear();
    }
}

impl Progress for ProgressDisplay {
    fn started(&self, total: Option<u64>) {
        self.state.lock().total = total;
        self.draw(&mut self.state.lock());
    }

    fn advanced(&self, bytes: u64) {
        let mut state = self.state.lock();
        state.bytes += bytes;
        self.draw(&mut state);
    }

    fn resumed(&self, left: &AlreadyStored) {
        self.state.lock().left = Some(*left);
        let AlreadyStored { chunks, chunks_total, .. } = left;
        self.remark(format_args!("resuming {}: {chunks} of {chunks_total} chunks are already uploaded", self.name));
    }

    fn restarted(&self, difference: UploadDifference) {
        let reason = match difference {
            UploadDifference::Size => "the size of the file has changed",
            UploadDifference::Modified => "the modification time of the file has changed",
            UploadDifference::ChunkSize => "the chunk size is different",
            UploadDifference::Replication => "the number of copies is different",
        };
        self.remark(format_args!("cannot resume {}: {reason}; starting over", self.name));
    }

    fn waits_for_repair(&self, chunks: u64) {
        let chunks = count(chunks, "chunk", "chunks");
        self.remark(format_args!("{chunks} of {} lost copies during the upload; waiting for repair", self.name));
    }

    fn restarted_for_other_bytes(&self) {
        self.remark(format_args!("cannot resume {}: the contents of the file have changed; starting over", self.name));
    }

    fn differed(&self, _: ChunkIndex, length: u32) {
        let mut state = self.state.lock();
        state.differing = (state.differing.0 + 1, state.differing.1 + u64::from(length));
    }
}

impl TransferState {
    fn position(&self, elapsed: Duration) -> Position {
        let bytes = Share { done: self.bytes.saturating_add(self.skipped_bytes), total: self.total };
        Position { bytes, files: self.files, bytes_per_second: per_second(self.bytes - self.resumed_bytes(), elapsed) }
    }

    fn expect(&mut self, size: TreeSize) {
        self.total = Some(size.bytes);
        self.files.get_or_insert_default().total = Some(size.files);
    }

    /// Returns how many bytes of an interrupted upload were not sent again.
    fn resumed_bytes(&self) -> u64 {
        let resumed = self.left.map_or(0, |left| left.bytes.saturating_sub(self.differing.1));
        // An upload that fails may not have compared all of them.
        resumed.min(self.bytes)
    }
}

/// Shows the progress of many transfers together.
#[derive(Debug)]
pub struct SharedProgress(ProgressDisplay);

impl SharedProgress {
    /// Shows an event that is not about results.
    pub fn show(&self, event: Event<'_>) {
        match event {
            Event::Planned(size) => self.0.state.lock().expect(size),
            Event::ReplacedDirectory(name, files) => {
                let files = count(files, "file", "files");
                self.warn(format_args!("deleted the directory {name} with {files}, because it is a file now"));
            }
            Event::TooManyHardLinks(limit) => {
                self.warn(format_args!("more than {limit} files have hard links; some became copies"))
            }
            Event::Done(_) | Event::Unchanged(_) | Event::Spared(_) => {}
        }
    }

    pub fn new(verb: &'static str, name: &str, quiet: bool) -> SharedProgress {
        let display = ProgressDisplay::new(verb, name, quiet);
        display.started(None);
        SharedProgress(display)
    }

    /// Runs the transfers, and meanwhile counts their files to show how many are left. The transfers do not wait for the
    /// count, and it does not start if nothing is shown.
    pub async fn counting<T>(&self, count: impl Future<Output = Option<TreeSize>>, work: impl Future<Output = T>) -> T {
        let count = async {
            if !self.is_quiet()
                && let Some(size) = count.await
            {
                let mut state = self.0.state.lock();
                state.expect(size);
                if matches!(self.0.style, DisplayStyle::Bar(_)) {
                    state.next_line = self.0.started;
                }
                self.0.draw(&mut state);
            }
            std::future::pending::<T>().await
        };
        tokio::select! {
            biased;
            never = count => never,
            done = work => done,
        }
    }

    /// Prints why a file failed, above the bar. This is also printed if the progress is not.
    pub fn warn(&self, text: std::fmt::Arguments<'_>) {
        if self.is_quiet() { note(text) } else { self.0.remark(text) }
    }

    /// Adds a file to the transfers that are shown together.
    pub fn file(&self) -> ShareOfFile<'_> {
        ShareOfFile { shared: self, resumed: AtomicU64::new(0), bytes: AtomicU64::new(0) }
    }

    pub fn is_quiet(&self) -> bool {
        self.0.is_quiet()
    }

    /// Removes the bar, so that the results can be printed.
    pub fn clear(&self) {
        self.0.clear();
    }

    /// Prints the result of all transfers, such as `uploaded 7 files below photos: 3 MiB in 850 ms (3.5 MiB/s)`.
    pub fn finish(&self, done: &str) {
        self.0.finish(done);
    }
}

/// The progress of one file in a [`SharedProgress`].
#[derive(Debug)]
pub struct ShareOfFile<'a> {
    shared: &'a SharedProgress,
    resumed: AtomicU64,
    bytes: AtomicU64,
}

impl FileProgress for ShareOfFile<'_> {
    /// Counts the file and all its `size` bytes as done, whatever its result.
    fn end(&self, size: u64) {
        let mut state = self.shared.0.state.lock();
        state.files.get_or_insert_default().done += 1;
        state.skipped_bytes =
            state.skipped_bytes.saturating_add(size.saturating_sub(self.bytes.load(Ordering::Relaxed)));
        self.shared.0.draw(&mut state);
    }

    /// Returns how many bytes of an interrupted upload were not sent again.
    fn resumed_bytes(&self) -> u64 {
        self.resumed.load(Ordering::Relaxed)
    }
}

impl Progress for ShareOfFile<'_> {
    fn started(&self, _: Option<u64>) {}

    fn advanced(&self, bytes: u64) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.shared.0.advanced(bytes);
    }

    fn resumed(&self, left: &AlreadyStored) {
        self.resumed.store(left.bytes, Ordering::Relaxed);
        let mut all = self.shared.0.state.lock();
        all.left.get_or_insert(AlreadyStored { chunks: 0, chunks_total: 0, bytes: 0 }).bytes += left.bytes;
    }

    fn differed(&self, _: ChunkIndex, length: u32) {
        self.resumed.fetch_sub(u64::from(length), Ordering::Relaxed);
        if let Some(left) = &mut self.shared.0.state.lock().left {
            left.bytes = left.bytes.saturating_sub(u64::from(length));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipped_and_failed_files_count_as_done() {
        let progress = SharedProgress::new("uploading", "a", true);
        let (sent, skipped) = (progress.file(), progress.file());
        sent.advanced(1024);
        sent.end(1024);
        skipped.end(2048);
        progress.0.state.lock().expect(TreeSize { files: 3, bytes: 4096 });
        assert_eq!(progress.0.state.lock().position(Duration::ZERO).plain(), "2 of 3 files, 3 KiB of 4 KiB (75 %)");
    }

    #[test]
    fn the_summary_has_the_rate() {
        assert_eq!(speed_summary(3 << 20, Duration::from_millis(500)), "3 MiB in 500 ms (6 MiB/s)");
    }
}
