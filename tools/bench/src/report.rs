//! The results of a benchmark, as text and as JSON.

use crate::failed;
use crate::synthetic::SyntheticCluster;
use dfs_client::failure::Failure;
use dfs_core::types::unit::ByteCount;
use dfs_machine::Notes;
use serde::Serialize;
use std::cell::RefCell;
use std::time::Duration;

/// The results of a benchmark.
#[derive(Debug, Serialize)]
pub struct Report {
    /// The results for each number of files.
    pub sizes: Vec<SizeReport>,
}

/// The results for one number of files.
#[derive(Debug, Serialize)]
pub struct SizeReport {
    /// The number of generated files.
    pub files: u64,
    /// The number of storage hosts.
    pub hosts: u64,
    /// The number of disks across all hosts.
    pub disks: u64,
    /// The figures, in the order in which they were measured.
    pub figures: Vec<Figure>,
    /// One line for each measurement that failed.
    pub failures: Vec<String>,
}

/// One measured value.
#[derive(Debug, Serialize)]
pub struct Figure {
    /// What was measured.
    pub name: String,
    /// The measured value.
    pub value: f64,
    /// The unit of the value.
    pub unit: Unit,
    /// The value divided by the value for the first size, unless that is zero or missing.
    pub ratio: Option<f64>,
}

/// The unit of a figure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Unit {
    /// A time.
    Seconds,
    /// A size.
    Bytes,
    /// A count.
    Count,
    /// A count per second.
    PerSecond,
    /// CPU time divided by elapsed time.
    Cores,
    /// A factor. For a speed, 1 is the speed without background work.
    Ratio,
}

impl Unit {
    fn format(self, value: f64) -> String {
        match self {
            Unit::Seconds if value < 1.0 => format!("{:.2} ms", value * 1000.0),
            Unit::Seconds => format!("{value:.2} s"),
            Unit::Bytes => ByteCount(value as u64).to_string(),
            Unit::Count => format!("{value:.0}"),
            Unit::PerSecond => format!("{value:.1}/s"),
            Unit::Cores => format!("{value:.3} cores"),
            Unit::Ratio => format!("× {value:.2}"),
        }
    }
}

/// Collects the results for one size, and shows each at once.
pub struct Recorder {
    report: RefCell<SizeReport>,
    notes: Notes,
}

impl Recorder {
    /// Starts an empty report.
    pub fn new(size: SyntheticCluster, notes: Notes) -> Recorder {
        notes.tell(format_args!("{} files on {} disks", size.files, size.disks()));
        let report = SizeReport {
            files: size.files,
            hosts: size.hosts,
            disks: size.disks(),
            figures: Vec::new(),
            failures: Vec::new(),
        };
        Recorder { report: RefCell::new(report), notes }
    }

    /// Adds a figure.
    pub fn record(&self, name: &str, value: f64, unit: Unit) {
        self.notes.tell(format_args!("  {name:40} {}", unit.format(value)));
        let figure = Figure { name: name.to_owned(), value, unit, ratio: None };
        self.report.borrow_mut().figures.push(figure);
    }

    /// Adds a figure that is a time.
    pub fn time(&self, name: &str, time: Duration) {
        self.record(name, time.as_secs_f64(), Unit::Seconds);
    }

    /// Records that a measurement failed.
    pub fn fail(&self, name: &str, failure: &Failure) {
        let line = format!("{name} FAILED: {failure}");
        self.notes.tell(format_args!("  {line}"));
        self.report.borrow_mut().failures.push(line);
    }

    /// Returns the results.
    pub fn finish(self) -> SizeReport {
        self.report.into_inner()
    }
}

impl Report {
    /// Compares each size with the first.
    pub fn new(mut sizes: Vec<SizeReport>) -> Report {
        if let [first, others @ ..] = sizes.as_mut_slice() {
            for figure in others.iter_mut().flat_map(|size| &mut size.figures) {
                let base = first.figures.iter().find(|base| base.name == figure.name);
                figure.ratio =
                    base.filter(|base| base.value > 0.0).map(|base| figure.value / base.value);
            }
        }
        Report { sizes }
    }

    /// Formats the results as one table for each size.
    pub fn text(&self) -> String {
        let tables: Vec<String> = self.sizes.iter().map(SizeReport::text).collect();
        tables.join("\n")
    }

    /// Decides the command's outcome.
    ///
    /// # Errors
    /// A measurement failed.
    pub fn verdict(&self) -> Result<(), Failure> {
        match self.sizes.iter().flat_map(|size| &size.failures).next() {
            Some(line) => Err(failed(line).hint("the nodes' logs are in `logs` under --dir")),
            None => Ok(()),
        }
    }
}

impl SizeReport {
    fn text(&self) -> String {
        let line = |name: &str, result: &str, ratio: &str| {
            format!("{name:48}  {result:>12}  {ratio:>13}\n")
        };

        let mut table = line("MEASUREMENT", "RESULT", "VS FIRST SIZE");
        for Figure { name, value, unit, ratio } in &self.figures {
            let ratio = ratio.map_or("-".to_owned(), |ratio| Unit::Ratio.format(ratio));
            table += &line(name, &unit.format(*value), &ratio);
        }

        let failures: String =
            self.failures.iter().flat_map(|line| [line.as_str(), "\n"]).collect();
        format!("{} files on {} disks\n{table}{failures}", self.files, self.disks)
    }
}
