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
        for (place, digit) in digits.chars().enumerate() {
            if place > 0 && (digits.len() - place).is_multiple_of(3) {
                text.push(',');
            }
            text.push(digit);
        }
        f.pad(&text)
    }
}

impl fmt::Display for ReadableMillis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (seconds, millis) = (self.0 / 1000, self.0 % 1000);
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
        let faster = self.virtual_ms.checked_div(self.wall_ms).unwrap_or_default();
        writeln!(f, "scenario      {}", self.spec.scenario)?;
        writeln!(f, "seed          {}", self.spec.seed)?;
        writeln!(f, "build         {}", self.build)?;
        writeln!(f, "virtual time  {}", ReadableMillis(self.virtual_ms))?;
        writeln!(f, "wall time     {} ({} times faster)", ReadableMillis(self.wall_ms), GroupedNumber(faster))?;
        writeln!(f, "events        {}", GroupedNumber(self.events))?;
        writeln!(f, "packets       {} ({} KiB)", GroupedNumber(self.packets), GroupedNumber(self.packet_bytes / 1024))?;
        writeln!(f, "trace         {}", self.trace)?;
        self.operations(f)?;
        numbers(f, "faults", &self.faults)?;
        self.recoveries(f)?;
        numbers(f, "invariants (number of checks)", &self.invariants)?;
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
    fn operations(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.operations.is_empty() {
            return Ok(());
        }
        writeln!(f, "\noperations")?;
        for (what, outcomes) in &self.operations {
            let total = GroupedNumber(outcomes.values().sum());
            let room = NUMBERS_END.saturating_sub(2 + what.chars().count());
            write!(f, "  {what}{total:>room$} ")?;
            for (outcome, count) in outcomes {
                write!(f, "  {} {outcome}", GroupedNumber(*count))?;
            }
            writeln!(f)?;
        }
        Ok(())
    }

    fn recoveries(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.recoveries.is_empty() {
            return Ok(());
        }
        writeln!(f, "\n{:<30}{:>12}  {:>12}  {:>12}", "recoveries", "count", "median", "max")?;
        for (from, RecoveryTimes { count, median_ms, max_ms }) in &self.recoveries {
            writeln!(
                f,
                "  {from:<28}{:>12}  {:>12}  {:>12}",
                GroupedNumber(*count),
                ReadableMillis(*median_ms),
                ReadableMillis(*max_ms)
            )?;
        }
        Ok(())
    }
}

fn numbers(f: &mut fmt::Formatter<'_>, heading: &str, counts: &BTreeMap<String, u64>) -> fmt::Result {
    if counts.is_empty() {
        return Ok(());
    }
    writeln!(f, "\n{heading}")?;
    let longest = counts.keys().map(|name| name.chars().count()).max().unwrap_or_default();
    // A long name moves the numbers of its table to the right.
    let end = NUMBERS_END.max(longest + 12);
    for (name, count) in counts {
        let room = end - 2 - name.chars().count();
        writeln!(f, "  {name}{:>room$}", GroupedNumber(*count))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_durations_are_formatted_for_people() {
        assert_eq!([0, 999, 1000, 1_234_567].map(|n| GroupedNumber(n).to_string()), ["0", "999", "1,000", "1,234,567"]);
        let spans = [850, 12_345, 250_000, 7_500_000].map(|ms| ReadableMillis(ms).to_string());
        assert_eq!(spans, ["850 ms", "12.3 s", "4 min 10 s", "2 h 5 min"]);
        assert_eq!(format!("{:>8}|{:<6}|", GroupedNumber(1000), ReadableMillis(7)), "   1,000|7 ms  |");
    }
}
