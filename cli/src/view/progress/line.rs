//! Formats how far a transfer is: as plain text, or as a line with a bar that fits the terminal.

use crate::view::table::count;
use crate::view::terminal::{shorten, width};
use dfs_client::report::moment::span;
use dfs_core::unit::ByteCount;
use std::time::Duration;

/// The title is not shortened below this many columns to make room for the bar, the rate or the time.
const TITLE_COLUMNS_MIN: usize = 20;
const BAR_COLUMNS_MIN: usize = 8;
const BAR_COLUMNS_MAX: usize = 30;

/// How much is done, of a total that may be unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Share {
    pub done: u64,
    pub total: Option<u64>,
}

impl Share {
    /// Returns the part of `whole` that is done. Files can grow after they were counted, so it is at most `whole`.
    fn of(self, whole: usize) -> Option<usize> {
        let total = self.total?;
        usize::try_from((u128::from(self.done.min(total)) * whole as u128).checked_div(total.into())?).ok()
    }
}

/// How far a transfer is.
#[derive(Clone, Copy, Debug, Default)]
pub struct Position {
    pub bytes: Share,
    /// Absent for a single file.
    pub files: Option<Share>,
    pub bytes_per_second: u64,
}

impl Position {
    /// Returns text such as `3 of 7 files, 512 MiB of 1 GiB (50 %)`.
    pub fn plain(&self) -> String {
        self.figures() + &self.bytes.of(100).map(|percent| format!(" ({percent} %)")).unwrap_or_default()
    }

    fn figures(&self) -> String {
        let files = match self.files {
            Some(Share { done, total: Some(total) }) => {
                format!("{done} of {}, ", count(total.max(done), "file", "files"))
            }
            Some(Share { done, total: None }) => format!("{}, ", count(done, "file", "files")),
            None => String::new(),
        };
        match self.bytes {
            Share { done, total: Some(total @ 1..) } => {
                format!("{files}{} of {}", ByteCount(done), ByteCount(total.max(done)))
            }
            Share { done, .. } => format!("{files}{}", ByteCount(done)),
        }
    }

    /// Returns a line of at most `columns`. Without enough room it leaves out the time, the bar and the rate, in this order.
    pub fn with_bar(&self, title: &str, columns: usize) -> String {
        let mut figures = self.figures();
        let mut room = columns.saturating_sub(width(title).min(TITLE_COLUMNS_MIN) + 1 + figures.len());
        let mut reserve = |needed: usize| room.checked_sub(needed).map(|left| room = left).is_some();
        let rate = format!(", {}/s", ByteCount(self.bytes_per_second));
        if reserve(rate.len()) {
            figures += &rate;
        }
        let has_bar = self.bytes.of(1).is_some() && reserve(BAR_COLUMNS_MIN + "[] ".len());
        let left =
            self.bytes.total.and_then(|total| total.saturating_sub(self.bytes.done).checked_div(self.bytes_per_second));
        if let Some(left) = left.map(|seconds| format!(", {} left", span(Duration::from_secs(seconds.max(1)))))
            && reserve(left.len())
        {
            figures += &left;
        }
        let shown = shorten(title, TITLE_COLUMNS_MIN.saturating_add(room));
        let room = room.saturating_sub(width(&shown).saturating_sub(TITLE_COLUMNS_MIN));
        // A bar that took all the room would change its length with the figures.
        let length = (columns / 8).clamp(BAR_COLUMNS_MIN, BAR_COLUMNS_MAX).min(BAR_COLUMNS_MIN.saturating_add(room));
        let bar = self.bytes.of(length).filter(|_| has_bar).map(|done| format!("[{:<length$}] ", "=".repeat(done)));
        shorten(&format!("{shown} {}{figures}", bar.unwrap_or_default()), columns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn half() -> Position {
        Position { bytes: Share { done: 512 << 20, total: Some(1 << 30) }, files: None, bytes_per_second: 128 << 20 }
    }

    #[test]
    fn plain_lines_say_how_far_a_transfer_is() {
        let of = |done, total| Position { bytes: Share { done, total }, ..half() }.plain();
        assert_eq!(half().plain(), "512 MiB of 1 GiB (50 %)");
        assert_eq!((of(3 << 20, None).as_str(), of(0, Some(0)).as_str()), ("3 MiB", "0 B"));
        let files = Some(Share { done: 3, total: Some(7) });
        assert_eq!(Position { files, ..half() }.plain(), "3 of 7 files, 512 MiB of 1 GiB (50 %)");
    }

    #[test]
    fn the_bar_fits_every_terminal() {
        let line = half().with_bar("uploading a", 62);
        assert_eq!(line, "uploading a [====    ] 512 MiB of 1 GiB, 128 MiB/s, 4.0 s left");
        let tree = Position { files: Some(Share { done: 3, total: Some(7) }), ..half() };
        for columns in 0..200 {
            let line = tree.with_bar(&"写真/".repeat(30), columns);
            assert!(width(&line) <= columns, "{line}");
            assert!(columns < 60 || line.contains("3 of 7 files, 512 MiB of 1 GiB"), "{line}");
        }
    }
}
