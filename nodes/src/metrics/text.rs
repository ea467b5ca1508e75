//! Writes metrics in Prometheus' text format, version 0.0.4.

use dfs_engine::histogram::{BUCKETS_US, Distribution};
use std::fmt::{Display, Write};
use std::time::Duration;

/// The type of a metric that can go up and down, such as the number of connections.
pub const GAUGE: &str = "gauge";
/// The type of a metric that only grows, such as the number of requests so far.
pub const COUNTER: &str = "counter";
/// The type of a metric that counts durations by their length.
pub const HISTOGRAM: &str = "histogram";

/// Builds a text with metrics in Prometheus' format.
#[derive(Debug, Default)]
pub struct MetricsText(String);

impl MetricsText {
    /// Writes a metric that can go up and down, with a single value.
    pub fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.labelled(GAUGE, name, help, "", [("", value)]);
    }

    /// Writes a metric that has one number for each value of `label`. `kind` is its type, such as [`GAUGE`], and
    /// `samples` contains the values of the label with their numbers.
    pub fn labelled<L: AsRef<str>, V: Display>(
        &mut self,
        kind: &str,
        name: &str,
        help: &str,
        label: &str,
        samples: impl IntoIterator<Item = (L, V)>,
    ) {
        self.header(kind, name, help);
        samples.into_iter().for_each(|(value, number)| self.sample(name, &[(label, value.as_ref())], number));
    }

    /// Writes the name, help text and type of a metric. The values of the metric must be written next.
    pub fn header(&mut self, kind: &str, name: &str, help: &str) {
        self.line(format_args!("# HELP {name} {help}"));
        self.line(format_args!("# TYPE {name} {kind}"));
    }

    /// Writes one value of a metric. Labels with an empty name are left out.
    pub fn sample(&mut self, name: &str, labels: &[(&str, &str)], value: impl Display) {
        self.line(format_args!("{name}{} {value}", Labels(labels)));
    }

    /// Writes a histogram of durations: a cumulative count for each bucket, the sum, and the number of durations.
    pub fn histogram(&mut self, name: &str, labels: &[(&str, &str)], distribution: &Distribution) {
        let mut total = 0;
        for (bucket, count) in distribution.counts.iter().enumerate() {
            total += count;
            let bound = BUCKETS_US.get(bucket).map(|us| Duration::from_micros(*us).as_secs_f64().to_string());
            let labels = [labels, &[("le", bound.as_deref().unwrap_or("+Inf"))]].concat();
            self.line(format_args!("{name}_bucket{} {total}", Labels(&labels)));
        }
        self.line(format_args!("{name}_sum{} {}", Labels(labels), distribution.sum.as_secs_f64()));
        self.line(format_args!("{name}_count{} {total}", Labels(labels)));
    }

    /// Returns the text written so far.
    pub fn into_string(self) -> String {
        self.0
    }

    fn line(&mut self, line: std::fmt::Arguments<'_>) {
        // Writing to a string does not fail.
        let _ = writeln!(self.0, "{line}");
    }
}

struct Labels<'a>(&'a [(&'a str, &'a str)]);

impl Display for Labels<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut opening = '{';
        for (name, value) in self.0.iter().filter(|(name, _)| !name.is_empty()) {
            let value = value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
            write!(f, "{opening}{name}=\"{value}\"")?;
            opening = ',';
        }
        if opening == ',' { f.write_char('}') } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_engine::histogram::Histogram;

    #[test]
    fn the_text_follows_the_format_of_prometheus() {
        let mut text = MetricsText::default();
        text.gauge("dfs_ready", "Ready.", 1);
        text.header(COUNTER, "dfs_odd_total", "Odd.");
        text.sample("dfs_odd_total", &[("a", "x\"\\\ny"), ("b", "")], 7);
        let histogram = Histogram::default();
        for took_us in [90, 240, 20_000_000] {
            histogram.record(Duration::from_micros(took_us));
        }
        text.header(HISTOGRAM, "dfs_took_seconds", "Took.");
        text.histogram("dfs_took_seconds", &[("of", "b")], &histogram.distribution());
        let text = text.into_string();
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[..3], ["# HELP dfs_ready Ready.", "# TYPE dfs_ready gauge", "dfs_ready 1"]);
        assert_eq!(lines[5], "dfs_odd_total{a=\"x\\\"\\\\\\ny\",b=\"\"} 7");
        assert_eq!(lines[8], "dfs_took_seconds_bucket{of=\"b\",le=\"0.0001\"} 1");
        assert_eq!(lines[9], "dfs_took_seconds_bucket{of=\"b\",le=\"0.00025\"} 2");
        let end = &lines[lines.len() - 4..];
        assert_eq!(end[0], "dfs_took_seconds_bucket{of=\"b\",le=\"10\"} 2");
        assert_eq!(end[1], "dfs_took_seconds_bucket{of=\"b\",le=\"+Inf\"} 3");
        assert_eq!(end[2..], ["dfs_took_seconds_sum{of=\"b\"} 20.00033", "dfs_took_seconds_count{of=\"b\"} 3"]);
    }
}
