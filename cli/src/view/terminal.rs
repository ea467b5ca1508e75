//! Detects the terminal's size and colour support, and fits text to its width.
//!
//! Output to files and pipes is never wrapped, shortened or coloured. Widths are in terminal
//! columns: a wide character such as `写` takes two.

use console::{Style, strip_ansi_codes};
use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering};

/// Returns the number of columns that a text takes. Colours take none.
pub use console::measure_text_width as width;

/// True if output adapts to the terminal.
///
/// The flag stays false in unit tests, whose results must not depend on the terminal in which they
/// run.
static ADAPTS_OUTPUT: AtomicBool = AtomicBool::new(false);

/// Makes all later output adapt to the terminal's width and colour support.
pub fn adapt_output() {
    ADAPTS_OUTPUT.store(true, Ordering::Relaxed);
}

/// Standard output or standard error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stream {
    Output,
    Error,
}

/// The size of a terminal, in characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TerminalSize {
    pub columns: usize,
    pub rows: usize,
}

/// The meaning of a colour. Text must be just as clear without its colour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tone {
    Heading,
    Directory,
    Good,
    Warning,
    Bad,
}

impl Stream {
    /// Returns the terminal's current size, or `None` if there is no terminal or no size.
    pub fn size(self) -> Option<TerminalSize> {
        let stream =
            if self == Stream::Output { rustix::stdio::stdout() } else { rustix::stdio::stderr() };
        let size = rustix::termios::tcgetwinsize(stream).ok().filter(|size| size.ws_col > 0)?;
        // Unit tests leave this flag off, so that their output does not depend on the terminal.
        if !ADAPTS_OUTPUT.load(Ordering::Relaxed) {
            return None;
        }

        Some(TerminalSize { columns: size.ws_col.into(), rows: size.ws_row.into() })
    }

    /// Returns the number of columns that a line may take.
    pub fn columns(self) -> usize {
        self.size().map_or(usize::MAX, |size| size.columns)
    }

    /// Colours a text if the stream is a terminal that supports colours.
    ///
    /// `NO_COLOR` turns this off (<https://no-color.org>).
    pub fn paint(self, tone: Tone, text: impl Display) -> String {
        let has_colours = if self == Stream::Output {
            console::colors_enabled
        } else {
            console::colors_enabled_stderr
        };
        if !ADAPTS_OUTPUT.load(Ordering::Relaxed)
            || !has_colours()
            || std::env::var_os("NO_COLOR").is_some()
        {
            return text.to_string();
        }

        let style = match tone {
            Tone::Heading => Style::new().bold(),
            Tone::Directory => Style::new().blue().bold(),
            Tone::Good => Style::new().green(),
            Tone::Warning => Style::new().yellow(),
            Tone::Bad => Style::new().red().bold(),
        };
        style.force_styling(true).apply_to(text).to_string()
    }
}

/// Returns the length in bytes of the longest prefix of `characters` that fits `columns`.
fn fitting_bytes(characters: impl Iterator<Item = char>, columns: usize) -> usize {
    let mut used_columns = 0;
    let prefix = characters.take_while(|character| {
        used_columns += width(character.encode_utf8(&mut [0; 4]));
        used_columns <= columns
    });
    prefix.map(char::len_utf8).sum()
}

/// Replaces the middle of a text with `…` if the text is wider than `columns`.
///
/// Keeps both ends, because they identify a name best.
pub fn shorten(text: &str, columns: usize) -> String {
    if width(text) <= columns {
        return text.to_owned();
    }

    // The ellipsis takes one column.
    let Some(text_columns) = columns.checked_sub(1) else { return String::new() };

    let head = &text[..fitting_bytes(text.chars(), text_columns / 2)];
    let tail_bytes = fitting_bytes(text.chars().rev(), text_columns.saturating_sub(width(head)));
    let tail = &text[text.len() - tail_bytes..];
    format!("{head}…{tail}")
}

/// Wraps a line to `columns`, if possible at a space or after a slash.
///
/// A wrapped line loses its colours.
pub fn wrap(line: &str, columns: usize) -> Vec<String> {
    if width(line) <= columns {
        return vec![line.to_owned()];
    }

    let plain = strip_ansi_codes(line);
    let mut lines = Vec::new();
    let mut rest = &*plain;
    while let Some(first) = rest.chars().next() {
        // Take at least one character, so that the loop always advances.
        let limit = fitting_bytes(rest.chars(), columns).max(first.len_utf8());
        let splits_word = limit < rest.len() && !rest[limit..].starts_with(' ');
        let end = match rest[..limit].rfind([' ', '/']) {
            Some(separator) if separator > 0 && splits_word => separator + 1,
            _ => limit,
        };

        lines.push(rest[..end].trim_end().to_owned());
        rest = rest[end..].trim_start_matches(' ');
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_break_between_words_and_components() {
        assert_eq!(wrap("one two three", 7), ["one two", "three"]);
        assert_eq!(wrap("photos/2026/cat.jpg", 14), ["photos/2026/", "cat.jpg"]);
        assert_eq!(wrap("写真写真写", 5), ["写真", "写真", "写"]);
        assert_eq!(wrap("写a", 0), ["写", "a"]);
        assert_eq!(wrap("", 0), [""]);
    }

    #[test]
    fn a_shortened_text_keeps_both_ends() {
        assert_eq!(shorten("photos/2026/cat.jpg", 15), "photos/…cat.jpg");
        for columns in 0..12 {
            assert!(width(&shorten("写真/写真.jpg", columns)) <= columns);
        }
    }
}
