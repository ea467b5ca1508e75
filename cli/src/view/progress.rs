//! Shows the progress of uploads and downloads on standard error: a bar on a terminal, otherwise a line every few
//! seconds.

use crate::view::moment::span;
use crate::view::output::note;
use crate::view::table::count;
use dfs_client::{AlreadyStored, Progress};
use dfs_core::id::ChunkIndex;
use dfs_core::unit::ByteCount;
use dfs_core::wire::metadata::UploadDifference;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use parking_lot::Mutex;
use std::io::IsTerminal;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// Minimum time between two progress lines, if standard error is not a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(2);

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
            DisplayStyle::Bar(ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr()))
        } else {
            DisplayStyle::Lines
        };
        let now = Instant::now();
        let next_line = now + LINE_INTERVAL;
        let state = Mutex::new(TransferState { total: None, bytes: 0, left: None, differing: (0, 0), next_line });
        ProgressDisplay { verb, name: name.to_owned(), started: now, style, state }
    }

    fn is_quiet(&self) -> bool {
        matches!(self.style, DisplayStyle::Quiet)
    }

    /// Prints the result of the transfer, such as `uploaded cat.jpg: 3 MiB in 850 ms (3.5 MiB/s)`.
    pub fn finish(&self, done: &str) {
        if let DisplayStyle::Bar(bar) = &self.style {
            bar.finish_and_clear();
        }
        if self.is_quiet() {
            return;
        }
        let state = self.state.lock();
        let bytes = state.bytes - state.resumed_bytes();
        note(format_args!("{done} {}: {}", self.name, summary(bytes, self.started.elapsed())));
        if let (chunks @ 1.., _) = state.differing {
            note(format_args!("uploaded {} again because the file had changed", count(chunks, "chunk", "chunks")));
        }
    }

    /// Returns how many bytes of an interrupted upload were not sent again.
    pub fn resumed_bytes(&self) -> u64 {
        self.state.lock().resumed_bytes()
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
        if let DisplayStyle::Bar(bar) = &self.style {
            bar.finish_and_clear();
        }
    }
}

impl Progress for ProgressDisplay {
    fn started(&self, total: Option<u64>) {
        self.state.lock().total = total;
        if let DisplayStyle::Bar(bar) = &self.style {
            let template = match total {
                Some(total) => {
                    bar.set_length(total);
                    "{msg} [{bar:30}] {bytes}/{total_bytes} {binary_bytes_per_sec} {eta}"
                }
                None => "{msg} {spinner} {bytes} {binary_bytes_per_sec} {elapsed}",
            };
            if let Ok(style) = ProgressStyle::with_template(template) {
                bar.set_style(style.progress_chars("=> "));
            }
            bar.set_message(format!("{} {}", self.verb, self.name));
        }
    }

    fn advanced(&self, bytes: u64) {
        let mut state = self.state.lock();
        state.bytes += bytes;
        match &self.style {
            DisplayStyle::Bar(bar) => bar.set_position(state.bytes),
            DisplayStyle::Lines => {
                let now = Instant::now();
                if now >= state.next_line {
                    state.next_line = now + LINE_INTERVAL;
                    note(format_args!("{} {}: {}", self.verb, self.name, reached(state.bytes, state.total)));
                }
            }
            DisplayStyle::Quiet => {}
        }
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
    /// Returns how many bytes of an interrupted upload were not sent again.
    fn resumed_bytes(&self) -> u64 {
        let resumed = self.left.map_or(0, |left| left.bytes.saturating_sub(self.differing.1));
        // An upload that fails may not have compared all of them.
        resumed.min(self.bytes)
    }
}

/// Shows the progress of many transfers together. Their total size is unknown.
#[derive(Debug)]
pub struct SharedProgress(ProgressDisplay);

impl SharedProgress {
    pub fn new(verb: &'static str, name: &str, quiet: bool) -> SharedProgress {
        let display = ProgressDisplay::new(verb, name, quiet);
        display.started(None);
        SharedProgress(display)
    }

    /// Adds a file to the transfers that are shown together.
    pub fn file(&self) -> FileProgress<'_> {
        FileProgress { shared: self, resumed: AtomicU64::new(0) }
    }

    pub fn is_quiet(&self) -> bool {
        self.0.is_quiet()
    }

    /// Prints the result of all transfers, such as `uploaded 7 files below photos: 3 MiB in 850 ms (3.5 MiB/s)`.
    pub fn finish(&self, done: &str) {
        self.0.finish(done);
    }
}

/// The progress of one file in a [`SharedProgress`].
#[derive(Debug)]
pub struct FileProgress<'a> {
    shared: &'a SharedProgress,
    resumed: AtomicU64,
}

impl FileProgress<'_> {
    /// Returns how many bytes of an interrupted upload were not sent again.
    pub fn resumed_bytes(&self) -> u64 {
        self.resumed.load(Ordering::Relaxed)
    }
}

impl Progress for FileProgress<'_> {
    fn started(&self, _: Option<u64>) {}

    fn advanced(&self, bytes: u64) {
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

fn reached(bytes: u64, total: Option<u64>) -> String {
    match total {
        Some(total) if total > 0 => {
            let percent = u128::from(bytes) * 100 / u128::from(total);
            format!("{} of {} ({percent} %)", ByteCount(bytes), ByteCount(total))
        }
        _ => ByteCount(bytes).to_string(),
    }
}

/// Formats the size, duration and rate of a finished transfer, such as `3 MiB in 850 ms (3.5 MiB/s)`.
pub fn summary(bytes: u64, took: Duration) -> String {
    let per_second = u128::from(bytes) * 1000 / took.as_millis().max(1);
    let rate = ByteCount(u64::try_from(per_second).unwrap_or(u64::MAX));
    format!("{} in {} ({rate}/s)", ByteCount(bytes), span(took))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_lines_say_how_far_a_transfer_is() {
        assert_eq!(reached(512 << 20, Some(1 << 30)), "512 MiB of 1 GiB (50 %)");
        assert_eq!(reached(3 << 20, None), "3 MiB");
        assert_eq!(reached(0, Some(0)), "0 B");
        assert_eq!(summary(3 << 20, Duration::from_millis(500)), "3 MiB in 500 ms (6 MiB/s)");
    }
}
