//! Formats the result of a run as aligned plain text.

use super::{RecoveryTimes, RunSummary};
use std::collections::BTreeMap;
use std::fmt;

/// The text column in which numbers end.
const NUMBERS_END: usize = 42;

/// A number that is shown with thousands separators.
pub(crate) struct GroupedNumber(pub(crate) u64);

/// A duration in milliseconds that is shown in a suitable unit.
pub(crate) struct ReadableMillis(pub(crate) u64);

impl fmt::Display for GroupedNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits = self.0.to_string();
        let mut text = String::new();
        for (index, digit) in digits.chars().enumerate() {
            if index > 0 && (digits.len() - index).is_multiple_of(3) {
                text.push(',');
            }
            text.push(digit);
        }

        f.pad(&text)
    }
}

impl fmt::Display for ReadableMillis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.0 / 1000;
        let millis = self.0 % 1000;
        let text = match seconds {
            0 => format!("{millis} ms"),
            1..=59 => format!("{seconds}.{} s", millis / 100),
            60..=3599 => format!("{} min {} s", seconds / 60, seconds % 60),
            _ => format!("{} h {} min", seconds / 3600, seconds % 3600 / 60),
        };
        f.pad(&text)
    }
}

impl fmt::Display for RunSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let speedup = self.virtual_ms.checked_div(self.wall_ms).unwrap_or_default();
        writeln!(f, "scenario      {}", self.spec.scenario)?;
        writeln!(f, "seed          {}", self.spec.seed)?;
        writeln!(f, "build         {}", self.build)?;
        writeln!(f, "virtual time  {}", ReadableMillis(self.virtual_ms))?;
        writeln!(
            f,
            "wall time     {} ({} times faster)",
            ReadableMillis(self.wall_ms),
            GroupedNumber(speedup)
        )?;
        writeln!(f, "events        {}", GroupedNumber(self.events))?;
        writeln!(
            f,
            "packets       {} ({} KiB)",
            GroupedNumber(self.packets),
            GroupedNumber(self.packet_bytes / 1024)
        )?;
        writeln!(f, "trace         {}", self.trace)?;

        write_counts(f, "features (number of rounds)", &self.features)?;
        self.write_operations(f)?;
        write_counts(f, "faults", &self.faults)?;
        self.write_recoveries(f)?;
        write_counts(f, "invariants (number of checks)", &self.invariants)?;

        match &self.failure {
            None if self.ended_early => {
                writeln!(f, "\npassed until it was ended at {}", ReadableMillis(self.virtual_ms))
            }
            None => writeln!(f, "\npassed"),
            Some(failure) => writeln!(f, "\nFAILED: {failure}"),
        }
    }
}

impl RunSummary {
    /// Writes one line per operation, with its total and the count of each outcome.
    fn write_operations(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.operations.is_empty() {
            return Ok(());
        }

        writeln!(f, "\noperations")?;
        for (operation, outcomes) in &self.operations {
            let total = GroupedNumber(outcomes.values().sum());
            // Right-align the total, allowing for the two spaces of indentation.
            let width = NUMBERS_END.saturating_sub(2 + operation.chars().count());
            write!(f, "  {operation}{total:>width$} ")?;
            for (outcome, count) in outcomes {
                write!(f, "  {} {outcome}", GroupedNumber(*count))?;
            }
            writeln!(f)?;
        }
        Ok(())
    }

    fn write_recoveries(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.recoveries.is_empty() {
            return Ok(());
        }

        writeln!(f, "\n{:<30}{:>12}  {:>12}  {:>12}", "recoveries", "count", "median", "max")?;
        for (disruption, RecoveryTimes { count, median_ms, max_ms }) in &self.recoveries {
            writeln!(
                f,
                "  {disruption:<28}{:>12}  {:>12}  {:>12}",
                GroupedNumber(*count),
                ReadableMillis(*median_ms),
                ReadableMillis(*max_ms)
            )?;
        }
        Ok(())
    }
}

/// Writes a table of names and right-aligned counts, unless it is empty.
fn write_counts(
    f: &mut fmt::Formatter<'_>,
    heading: &str,
    counts: &BTreeMap<String, u64>,
) -> fmt::Result {
    if counts.is_empty() {
        return Ok(());
    }

    writeln!(f, "\n{heading}")?;

    // Move the numbers to the right if a long name needs the space.
    let name_width = counts.keys().map(|name| name.chars().count()).max().unwrap_or_default();
    let last_column = NUMBERS_END.max(name_width + 12);

    for (name, count) in counts {
        let width = last_column - 2 - name.chars().count();
        writeln!(f, "  {name}{:>width$}", GroupedNumber(*count))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_durations_are_formatted_for_people() {
        assert_eq!(
            [0, 999, 1000, 1_234_567].map(|n| GroupedNumber(n).to_string()),
            ["0", "999", "1,000", "1,234,567"]
        );
        let spans = [850, 12_345, 250_000, 7_500_000].map(|ms| ReadableMillis(ms).to_string());
        assert_eq!(spans, ["850 ms", "12.3 s", "4 min 10 s", "2 h 5 min"]);
        assert_eq!(
            format!("{:>8}|{:<6}|", GroupedNumber(1000), ReadableMillis(7)),
            "   1,000|7 ms  |"
        );
    }
}
