//! Selects lines of the trace with a filter such as `storage-1,NodeWatcher,12:3`.

use super::line::TraceLine;

/// Selects lines whose node, kind or text contains one of these patterns.
///
/// An empty filter selects every line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LineFilter(Vec<String>);

impl LineFilter {
    /// Parses a comma-separated list of patterns.
    pub fn new(filter: &str) -> LineFilter {
        LineFilter(
            filter
                .split(',')
                .map(str::trim)
                .filter(|text| !text.is_empty())
                .map(str::to_owned)
                .collect(),
        )
    }

    pub(super) fn matches(&self, line: &TraceLine<'_>) -> bool {
        let columns = [line.node, line.kind, line.text];
        self.0.is_empty()
            || self
                .0
                .iter()
                .any(|pattern| columns.iter().any(|column| contains_pattern(column, pattern)))
    }
}

/// Returns true if `column` contains `pattern`.
///
/// Numbers must match completely: `2:3` is not found in `12:3` or `2:34`.
fn contains_pattern(column: &str, pattern: &str) -> bool {
    let is_digit = |c: char| c.is_ascii_digit();
    column.match_indices(pattern).any(|(start, _)| {
        let prefix = &column[..start];
        let suffix = &column[start + pattern.len()..];
        let starts_mid_number = pattern.starts_with(is_digit) && prefix.ends_with(is_digit);
        let ends_mid_number = pattern.ends_with(is_digit) && suffix.starts_with(is_digit);
        !starts_mid_number && !ends_mid_number
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    /// A line matches if it contains any of the patterns, but a pattern never matches part of a
    /// number.
    #[test]
    fn texts_are_alternatives_and_numbers_are_whole() {
        let line = TraceLine {
            time: Duration::ZERO,
            node: "storage-1",
            kind: "Heartbeat",
            text: "chunk 12:3 at 10.0.0.1:70",
        };
        let matches = |filter: &str| LineFilter::new(filter).matches(&line);

        assert!(
            matches("")
                && matches("storage-1")
                && matches("Heart")
                && matches("12:3")
                && matches("nobody, 12:3")
        );
        assert!(matches("storage-") && matches("storage"));
        assert!(
            !matches("storage-2")
                && !matches("2:3")
                && !matches("12:34")
                && !matches("nobody")
                && !matches("1:7")
        );

        let tenth = TraceLine { node: "storage-10", ..line };
        assert!(!LineFilter::new("storage-1").matches(&tenth));
    }
}
