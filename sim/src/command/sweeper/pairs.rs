//! Counts how often each pair of features has met in the random runs of a sweep.

use crate::command::report::RunSummary;
use crate::scenario::Feature;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;

/// Width of the table's first column, which has the names of the features.
const NAME_WIDTH: usize = 13;
/// Number of letters of a feature's name in a column heading.
const HEADING_LETTERS: usize = 5;

/// For each two features, the number of runs in which both completed a round of faults.
///
/// The count of a feature with itself is its number of runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct FeaturePairs(BTreeMap<Feature, BTreeMap<Feature, u64>>);

impl FeaturePairs {
    pub(super) fn add(&mut self, run: &RunSummary) {
        let features =
            Feature::ALL.into_iter().filter(|feature| run.features.contains_key(feature.name()));
        for first in features.clone() {
            for second in features.clone() {
                *self.0.entry(first).or_default().entry(second).or_default() += 1;
            }
        }
    }

    fn count(&self, first: Feature, second: Feature) -> u64 {
        self.0.get(&first).and_then(|counts| counts.get(&second)).copied().unwrap_or(0)
    }

    /// Writes the lower half of a table with a row and a column for each feature that has run.
    fn write_table(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "  {:NAME_WIDTH$}", "")?;
        for feature in self.0.keys() {
            write!(f, " {feature:>HEADING_LETTERS$.HEADING_LETTERS$}")?;
        }
        writeln!(f)?;

        for row in self.0.keys() {
            write!(f, "  {row:NAME_WIDTH$}")?;
            for column in self.0.keys().filter(|column| *column <= row) {
                write!(f, " {:>HEADING_LETTERS$}", self.count(*row, *column))?;
            }
            writeln!(f)?;
        }
        Ok(())
    }

    /// Lists the features that have not run, and the pairs that have not met with the reason.
    fn write_gaps(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unused = Feature::ALL.into_iter().filter(|feature| !self.0.contains_key(feature));
        let unused_names: Vec<_> = unused.map(Feature::name).collect();
        if !unused_names.is_empty() {
            writeln!(f, "  in no run: {}", unused_names.join(", "))?;
        }

        for first in self.0.keys() {
            for second in self.0.keys().filter(|second| *second > first) {
                if self.count(*first, *second) == 0 {
                    let reason = first.conflict_with(*second).unwrap_or("too few seeds");
                    writeln!(f, "  {first} never met {second}: {reason}")?;
                }
            }
        }
        Ok(())
    }
}

/// Writes nothing if the sweep had no random runs.
impl fmt::Display for FeaturePairs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return Ok(());
        }

        writeln!(f, "\nruns in which two features met")?;
        self.write_table(f)?;
        self.write_gaps(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_are_counted_and_each_missing_one_has_a_reason() {
        let mut pairs = FeaturePairs::default();
        for names in [["coding", "recoveries"], ["coding", "recoveries"], ["files", "certificates"]]
        {
            let features = names.map(|name| (name.to_owned(), 3)).into();
            pairs.add(&RunSummary { features, ..RunSummary::default() });
        }

        let text = pairs.to_string();
        for line in [
            "                files certi codin recov\n",
            "  recoveries        0     0     2     2\n",
            "  in no run: mounts, locks, ",
            "  files never met coding: too few seeds\n",
            "  certificates never met recoveries: a recovery can lose ",
        ] {
            assert!(text.contains(line), "{text}");
        }
    }
}
