//! Selects lines of the trace with a filter such as `storage-1,NodeWatcher,12:3`.

use super::line::TraceLine;

/// Selects lines in which any column except the time contains one of these texts. Without texts, selects every line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LineFilter(Vec<String>);

impl LineFilter {
    /// Parses a list of texts that are separated by commas.
    pub fn new(filter: &str) -> LineFilter {
        LineFilter(filter.split(',').map(str::trim).filter(|text| !text.is_empty()).map(str::to_owned).collect())
    }

    pub(super) fn matches(&self, line: &TraceLine<'_>) -> bool {
        let columns = [line.node, line.kind, line.text];
        self.0.is_empty() || self.0.iter().any(|wanted| columns.iter().any(|column| has(column, wanted)))
    }
}

/// True if `column` contains `wanted`. Numbers must match completely: `2:3` is not found in `12:3` or `2:34`.
fn has(column: &str, wanted: &str) -> bool {
    let digit = |c: char| c.is_ascii_digit();
    column.match_indices(wanted).any(|(start, _)| {
        let (before, after) = (&column[..start], &column[start + wanted.len()..]);
        let begins_inside = wanted.starts_with(digit) && before.ends_with(digit);
        let ends_inside = wanted.ends_with(digit) && after.starts_with(digit);
        !begins_inside && !ends_inside
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn texts_are_alternatives_and_numbers_are_whole() {
        let line =
            TraceLine { time: Duration::ZERO, node: "storage-1", kind: "Heartbeat", text: "chunk 12:3 at 10.0.0.1:70" };
        let matches = |filter: &str| LineFilter::new(filter).matches(&line);
        assert!(matches("") && matches("storage-1") && matches("Heart") && matches("12:3") && matches("nobody, 12:3"));
        assert!(matches("storage-") && matches("storage"));
        assert!(!matches("storage-2") && !matches("2:3") && !matches("12:34") && !matches("nobody") && !matches("1:7"));
        let tenth = TraceLine { node: "storage-10", ..line };
        assert!(!LineFilter::new("storage-1").matches(&tenth));
    }
}
