//! Formats a transfer's progress as plain text, or as a line with a bar that fits the terminal.

use crate::view::table::count;
use crate::view::terminal::{shorten, width};
use dfs_client::report::moment::span;
use dfs_core::types::unit::ByteCount;
use std::time::Duration;

/// Width that is reserved for the title. The bar, the rate and the remaining time share the rest.
const TITLE_COLUMNS_MIN: usize = 20;
const BAR_COLUMNS_MIN: usize = 8;
const BAR_COLUMNS_MAX: usize = 30;

/// The amount done so far, and the total if it is known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Completion {
    pub done: u64,
    pub total: Option<u64>,
}

impl Completion {
    /// Scales the progress to `0..=scale`. Returns `None` if the total is unknown or zero.
    fn scaled_to(self, scale: usize) -> Option<usize> {
        let total = self.total?;

        // `done` exceeds the total if files grew after they were counted.
        let numerator = u128::from(self.done.min(total)) * scale as u128;
        usize::try_from(numerator.checked_div(total.into())?).ok()
    }
}

/// A transfer's progress at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct Position {
    pub bytes: Completion,
    /// The numbers of finished and expected files. `None` for a single file.
    pub files: Option<Completion>,
    pub bytes_per_second: u64,
}

impl Position {
    /// Returns text such as `3 of 7 files, 512 MiB of 1 GiB (50 %)`.
    pub fn plain(&self) -> String {
        self.figures()
            + &self.bytes.scaled_to(100).map_or_default(|percent| format!(" ({percent} %)"))
    }

    /// Returns text such as `3 of 7 files, 512 MiB of 1 GiB`.
    fn figures(&self) -> String {
        // `total.max(done)` keeps the text sensible if files were added or grew after they were
        // counted.
        let files = match self.files {
            Some(Completion { done, total: Some(total) }) => {
                format!("{done} of {}, ", count(total.max(done), "file", "files"))
            }
            Some(Completion { done, total: None }) => format!("{}, ", count(done, "file", "files")),
            None => String::new(),
        };

        match self.bytes {
            Completion { done, total: Some(total @ 1..) } => {
                format!("{files}{} of {}", ByteCount(done), ByteCount(total.max(done)))
            }
            Completion { done, .. } => format!("{files}{}", ByteCount(done)),
        }
    }

    /// Estimates the remaining time. Returns `None` if the total is unknown or the rate is zero.
    fn time_left(&self) -> Option<Duration> {
        let bytes_left = self.bytes.total?.saturating_sub(self.bytes.done);
        let seconds = bytes_left.checked_div(self.bytes_per_second)?;
        Some(Duration::from_secs(seconds.max(1)))
    }

    /// Formats a line with a progress bar that is at most `columns` wide.
    ///
    /// A narrow terminal loses first the remaining time, then the bar, then the rate.
    pub fn with_bar(&self, title: &str, columns: usize) -> String {
        let mut figures = self.figures();
        let mut free_columns =
            columns.saturating_sub(width(title).min(TITLE_COLUMNS_MIN) + 1 + figures.len());
        // Takes `part_width` from the free columns and returns true, if the part fits.
        let mut reserve = |part_width: usize| {
            let fits = part_width <= free_columns;
            if fits {
                free_columns -= part_width;
            }
            fits
        };

        // Add each optional part that fits, the most important one first.
        let rate = format!(", {}/s", ByteCount(self.bytes_per_second));
        if reserve(rate.len()) {
            figures += &rate;
        }
        // A bar needs a known, non-zero total; `scaled_to` returns `None` otherwise.
        let has_bar = self.bytes.scaled_to(1).is_some() && reserve(BAR_COLUMNS_MIN + "[] ".len());
        if let Some(time_left) = self.time_left().map(|time| format!(", {} left", span(time)))
            && reserve(time_left.len())
        {
            figures += &time_left;
        }

        // Give the remaining columns to the title first.
        let title = shorten(title, TITLE_COLUMNS_MIN.saturating_add(free_columns));
        let free_columns =
            free_columns.saturating_sub(width(&title).saturating_sub(TITLE_COLUMNS_MIN));

        // Size the bar by the terminal's width. If it took all free columns, its length would
        // change with the figures.
        let preferred_length = (columns / 8).clamp(BAR_COLUMNS_MIN, BAR_COLUMNS_MAX);
        let length = preferred_length.min(BAR_COLUMNS_MIN.saturating_add(free_columns));
        let bar = match self.bytes.scaled_to(length) {
            Some(filled_columns) if has_bar => {
                format!("[{:<length$}] ", "=".repeat(filled_columns))
            }
            _ => String::new(),
        };

        shorten(&format!("{title} {bar}{figures}"), columns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a transfer that is halfway through 1 GiB, at 128 MiB/s.
    fn half() -> Position {
        Position {
            bytes: Completion { done: 512 << 20, total: Some(1 << 30) },
            files: None,
            bytes_per_second: 128 << 20,
        }
    }

    #[test]
    fn plain_lines_say_how_far_a_transfer_is() {
        let text = |done, total| Position { bytes: Completion { done, total }, ..half() }.plain();
        assert_eq!(half().plain(), "512 MiB of 1 GiB (50 %)");

        // An unknown or zero total gives no percentage.
        assert_eq!((text(3 << 20, None).as_str(), text(0, Some(0)).as_str()), ("3 MiB", "0 B"));

        let files = Some(Completion { done: 3, total: Some(7) });
        assert_eq!(Position { files, ..half() }.plain(), "3 of 7 files, 512 MiB of 1 GiB (50 %)");
    }

    #[test]
    fn the_bar_fits_every_terminal() {
        let line = half().with_bar("uploading a", 62);
        assert_eq!(line, "uploading a [====    ] 512 MiB of 1 GiB, 128 MiB/s, 4.0 s left");

        // A long title of wide characters never overflows. From 60 columns on, the figures are
        // complete.
        let tree = Position { files: Some(Completion { done: 3, total: Some(7) }), ..half() };
        for columns in 0..200 {
            let line = tree.with_bar(&"写真/".repeat(30), columns);
            assert!(width(&line) <= columns, "{line}");
            assert!(columns < 60 || line.contains("3 of 7 files, 512 MiB of 1 GiB"), "{line}");
        }
    }
}
