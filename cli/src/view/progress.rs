//! Shows the progress of uploads and downloads on standard error.
//!
//! A terminal gets a bar. A file or pipe gets a line every few seconds.

mod line;

use crate::view::output::note;
use crate::view::table::count;
use crate::view::terminal::Stream;
use dfs_client::report::words::{per_second, speed_summary};
use dfs_client::{AlreadyStored, Progress};
use dfs_core::types::id::ChunkIndex;
use dfs_core::wire::metadata::UploadDifference;
use dfs_transfer::{Event, FileProgress, TreeSize};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use line::{Completion, Position};
use parking_lot::Mutex;
use std::io::IsTerminal;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// Minimum time between two progress lines, if standard error is not a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(2);
/// Minimum time between two redraws of the bar.
const BAR_INTERVAL: Duration = Duration::from_millis(100);
/// The assumed width of a terminal that does not report its size.
const COLUMNS_DEFAULT: usize = 80;

/// Whether a command shows its progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verbosity {
    Quiet,
    Normal,
}

impl Verbosity {
    /// Converts options such as `--quiet`.
    pub fn quiet_if(is_quiet: bool) -> Verbosity {
        if is_quiet { Verbosity::Quiet } else { Verbosity::Normal }
    }
}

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
    /// The expected number of bytes, if it is known.
    total: Option<u64>,
    /// Bytes done so far, including those that a resumed upload did not send again.
    bytes: u64,
    /// Bytes that were not transferred, because their files were skipped or failed.
    skipped_bytes: u64,
    /// The numbers of finished and expected files. `None` for a single file.
    files: Option<Completion>,
    /// The chunks that an interrupted upload had already stored. Absent if no upload is resumed.
    already_stored: Option<AlreadyStored>,
    /// Number of already stored chunks that differ from the local file, and are uploaded again.
    differing_chunks: u64,
    /// Total size of the differing chunks.
    differing_bytes: u64,
    /// The earliest time at which the progress is drawn again.
    next_draw: Instant,
}

impl ProgressDisplay {
    /// Creates a display whose title is `verb` and `name`, such as `uploading cat.jpg`.
    ///
    /// The display prints nothing if `verbosity` is `Quiet`.
    pub fn new(verb: &'static str, name: &str, verbosity: Verbosity) -> ProgressDisplay {
        let style = if verbosity == Verbosity::Quiet {
            DisplayStyle::Quiet
        } else if std::io::stderr().is_terminal() {
            let style = ProgressStyle::with_template("{msg}").expect("the template is valid");
            DisplayStyle::Bar(
                ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr()).with_style(style),
            )
        } else {
            DisplayStyle::Lines
        };

        // Draw a bar at once, but delay the first line, so that short transfers print none.
        let now = Instant::now();
        let next_draw =
            if matches!(style, DisplayStyle::Bar(_)) { now } else { now + LINE_INTERVAL };

        let state = Mutex::new(TransferState {
            total: None,
            bytes: 0,
            skipped_bytes: 0,
            files: None,
            already_stored: None,
            differing_chunks: 0,
            differing_bytes: 0,
            next_draw,
        });
        ProgressDisplay { verb, name: name.to_owned(), started: now, style, state }
    }

    fn is_quiet(&self) -> bool {
        matches!(self.style, DisplayStyle::Quiet)
    }

    /// Prints the result of the transfer, such as `uploaded cat.jpg: 3 MiB in 850 ms (3.5 MiB/s)`.
    pub fn finish(&self, past_verb: &str) {
        self.clear();
        if self.is_quiet() {
            return;
        }

        let state = self.state.lock();
        // Count only the bytes that this run transferred.
        let bytes = state.bytes - state.resumed_bytes();
        note(format_args!(
            "{past_verb} {}: {}",
            self.name,
            speed_summary(bytes, self.started.elapsed())
        ));

        if state.differing_chunks > 0 {
            let chunks = count(state.differing_chunks, "chunk", "chunks");
            note(format_args!("uploaded {chunks} again because the file had changed"));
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
        if self.is_quiet() || now < state.next_draw {
            return;
        }

        let title = format!("{} {}", self.verb, self.name);
        let position = state.position(now - self.started);

        if let DisplayStyle::Bar(bar) = &self.style {
            state.next_draw = now + BAR_INTERVAL;
            // Leave the last column free for the cursor.
            let columns = Stream::Error.size().map_or(COLUMNS_DEFAULT, |size| size.columns) - 1;
            bar.set_message(position.with_bar(&title, columns));
        } else {
            state.next_draw = now + LINE_INTERVAL;
            note(format_args!("{title}: {}", position.plain()));
        }
    }

    /// Prints a message above the bar, unless the display is quiet.
    pub fn remark(&self, text: std::fmt::Arguments<'_>) {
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

    fn resumed(&self, stored_chunks: &AlreadyStored) {
        self.state.lock().already_stored = Some(*stored_chunks);
        let AlreadyStored { chunks, chunks_total, .. } = stored_chunks;
        self.remark(format_args!(
            "resuming {}: {chunks} of {chunks_total} chunks are already uploaded",
            self.name
        ));
    }

    fn restarted(&self, difference: UploadDifference) {
        let reason = match difference {
            UploadDifference::Size => "the file's size has changed",
            UploadDifference::Modified => "the file's modification time has changed",
            UploadDifference::ChunkSize => "the chunk size is different",
            UploadDifference::Replication => "the number of copies is different",
        };
        self.remark(format_args!("cannot resume {}: {reason}; starting over", self.name));
    }

    fn waits_for_repair(&self, chunks: u64) {
        let chunks = count(chunks, "chunk", "chunks");
        self.remark(format_args!(
            "{chunks} of {} lost copies during the upload; waiting for repair",
            self.name
        ));
    }

    fn restarted_for_other_bytes(&self) {
        self.remark(format_args!(
            "cannot resume {}: the file's contents have changed; starting over",
            self.name
        ));
    }

    /// Counts a chunk that a resumed upload must send again, because the local file has changed.
    fn differed(&self, _: ChunkIndex, length: u32) {
        let mut state = self.state.lock();
        state.differing_chunks += 1;
        state.differing_bytes += u64::from(length);
    }
}

impl TransferState {
    /// Returns the figures to display. The rate counts only bytes that were really transferred.
    fn position(&self, elapsed: Duration) -> Position {
        let bytes =
            Completion { done: self.bytes.saturating_add(self.skipped_bytes), total: self.total };
        Position {
            bytes,
            files: self.files,
            bytes_per_second: per_second(self.bytes - self.resumed_bytes(), elapsed),
        }
    }

    /// Sets the expected numbers of bytes and files.
    fn set_totals(&mut self, size: TreeSize) {
        self.total = Some(size.bytes);
        self.files.get_or_insert_default().total = Some(size.files);
    }

    /// Returns how many bytes of an interrupted upload were not sent again.
    fn resumed_bytes(&self) -> u64 {
        let reusable_bytes = self
            .already_stored
            .map_or(0, |chunks| chunks.bytes.saturating_sub(self.differing_bytes));

        // Cap the count at the progress: a failed upload may not have compared all stored chunks.
        reusable_bytes.min(self.bytes)
    }
}

/// Shows the progress of many transfers together.
#[derive(Debug)]
pub struct SharedProgress(ProgressDisplay);

impl SharedProgress {
    /// Shows a transfer's totals or warnings. Ignores the results of single files.
    pub fn show(&self, event: Event<'_>) {
        match event {
            Event::Planned(size) => self.0.state.lock().set_totals(size),
            Event::ReplacedDirectory(name, files) => {
                let files = count(files, "file", "files");
                self.warn(format_args!(
                    "deleted the directory {name} with {files}, because it is now a file"
                ));
            }
            Event::PartlyHidden(source) => {
                self.warn(format_args!("covered only the part of {source} that you may list"))
            }
            Event::TooManyHardLinks(limit) => self
                .warn(format_args!("more than {limit} files have hard links; some became copies")),
            Event::Done(_) | Event::Unchanged(_) | Event::Spared(_) | Event::Omitted(_) => {}
        }
    }

    pub fn new(verb: &'static str, name: &str, verbosity: Verbosity) -> SharedProgress {
        let display = ProgressDisplay::new(verb, name, verbosity);
        display.started(None);
        SharedProgress(display)
    }

    /// Runs `work`, and runs `count` concurrently to find the totals for the display.
    ///
    /// `work` does not wait for `count`. A quiet display never starts `count`.
    pub async fn counting<T>(
        &self,
        count: impl Future<Output = Option<TreeSize>>,
        work: impl Future<Output = T>,
    ) -> T {
        let count = async {
            if !self.is_quiet()
                && let Some(size) = count.await
            {
                let mut state = self.0.state.lock();
                state.set_totals(size);

                // Redraw a bar at once, even if it was just drawn.
                if matches!(self.0.style, DisplayStyle::Bar(_)) {
                    state.next_draw = self.0.started;
                }
                self.0.draw(&mut state);
            }

            // Never complete, so that only `work` ends the `select!` below.
            std::future::pending::<T>().await
        };

        tokio::select! {
            biased;
            never = count => never,
            result = work => result,
        }
    }

    /// Prints a warning above the bar, even if the display is quiet.
    pub fn warn(&self, text: std::fmt::Arguments<'_>) {
        if self.is_quiet() { note(text) } else { self.0.remark(text) }
    }

    /// Adds a file to the transfers that are shown together.
    pub fn file(&self) -> SharedFileProgress<'_> {
        SharedFileProgress {
            shared: self,
            resumed_bytes: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
        }
    }

    pub fn is_quiet(&self) -> bool {
        self.0.is_quiet()
    }

    /// Removes the bar, so that the results can be printed.
    pub fn clear(&self) {
        self.0.clear();
    }

    /// Prints the result of all transfers, such as `uploaded 7 files below photos: 3 MiB in 850 ms
    /// (3.5 MiB/s)`.
    pub fn finish(&self, past_verb: &str) {
        self.0.finish(past_verb);
    }
}

/// The progress of one file in a [`SharedProgress`].
#[derive(Debug)]
pub struct SharedFileProgress<'a> {
    shared: &'a SharedProgress,
    /// Bytes of an interrupted upload that need not be sent again.
    resumed_bytes: AtomicU64,
    /// Bytes of this file that are done so far.
    bytes: AtomicU64,
}

impl FileProgress for SharedFileProgress<'_> {
    /// Counts the file and all its `size` bytes as done, whatever its result.
    fn end(&self, size: u64) {
        let mut state = self.shared.0.state.lock();
        state.files.get_or_insert_default().done += 1;
        // Count the bytes that were never transferred as skipped, so that the bar still reaches
        // 100 %.
        let skipped_bytes = size.saturating_sub(self.bytes.load(Ordering::Relaxed));
        state.skipped_bytes = state.skipped_bytes.saturating_add(skipped_bytes);

        self.shared.0.draw(&mut state);
    }

    /// Returns how many bytes of an interrupted upload were not sent again.
    fn resumed_bytes(&self) -> u64 {
        self.resumed_bytes.load(Ordering::Relaxed)
    }
}

impl Progress for SharedFileProgress<'_> {
    /// Ignores the file's size, because the shared display gets the total of all files separately.
    fn started(&self, _: Option<u64>) {}

    fn advanced(&self, bytes: u64) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.shared.0.advanced(bytes);
    }

    /// Records the bytes that an interrupted upload already stored, for this file and in the total.
    fn resumed(&self, stored_chunks: &AlreadyStored) {
        self.resumed_bytes.store(stored_chunks.bytes, Ordering::Relaxed);

        let mut state = self.shared.0.state.lock();
        let total = state.already_stored.get_or_insert(AlreadyStored {
            chunks: 0,
            chunks_total: 0,
            bytes: 0,
        });
        total.bytes += stored_chunks.bytes;
    }

    /// Handles a previously uploaded chunk that no longer matches the local file.
    fn differed(&self, _: ChunkIndex, length: u32) {
        // The chunk is uploaded again, so it no longer counts as resumed.
        self.resumed_bytes.fetch_sub(u64::from(length), Ordering::Relaxed);
        if let Some(total) = &mut self.shared.0.state.lock().already_stored {
            total.bytes = total.bytes.saturating_sub(u64::from(length));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipped_and_failed_files_count_as_done() {
        let progress = SharedProgress::new("uploading", "a", Verbosity::Quiet);
        let sent = progress.file();
        let skipped = progress.file();

        // One file of 1 KiB is sent completely. Another, of 2 KiB, ends without sending a byte.
        sent.advanced(1024);
        sent.end(1024);
        skipped.end(2048);
        progress.0.state.lock().set_totals(TreeSize { files: 3, bytes: 4096 });

        assert_eq!(
            progress.0.state.lock().position(Duration::ZERO).plain(),
            "2 of 3 files, 3 KiB of 4 KiB (75 %)"
        );
    }

    #[test]
    fn the_summary_has_the_rate() {
        assert_eq!(speed_summary(3 << 20, Duration::from_millis(500)), "3 MiB in 500 ms (6 MiB/s)");
    }
}
