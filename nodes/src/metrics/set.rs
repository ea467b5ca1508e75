//! A snapshot of all metric values, which serves as a `prometheus-client` collector.
//!
//! A collector is synchronous, but some values must be awaited from actors or from the disk. So the
//! node gathers all values here first, and encodes them afterwards.

use dfs_engine::histogram::{BUCKETS_US, Distribution};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet, prometheus_text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use std::fmt;
use std::time::Duration;

/// The values of all metrics at one moment.
#[derive(Debug, Default)]
pub struct MetricSet(Vec<MetricFamily>);

/// One metric, with a value for each set of labels.
#[derive(Debug)]
pub struct MetricFamily {
    kind: MetricType,
    /// The name as it appears in queries. A counter's name ends with `_total`.
    name: &'static str,
    help: &'static str,
    samples: Vec<Sample>,
}

/// A metric's value for one set of labels.
#[derive(Debug)]
struct Sample {
    /// The name and the value of each label.
    labels: Vec<(&'static str, String)>,
    value: MetricValue,
}

/// One value of a metric. Durations are exported in seconds.
#[derive(Debug)]
pub enum MetricValue {
    Number(u64),
    Time(Duration),
    Times(Distribution),
}

impl MetricSet {
    /// Adds an empty metric, and returns it so that the caller can add values.
    pub fn family(
        &mut self,
        kind: MetricType,
        name: &'static str,
        help: &'static str,
    ) -> &mut MetricFamily {
        let index = self.0.len();
        self.0.push(MetricFamily { kind, name, help, samples: Vec::new() });
        &mut self.0[index]
    }

    /// Adds a metric that can go up and down, with a single value.
    pub fn gauge(&mut self, name: &'static str, help: &'static str, value: impl Into<MetricValue>) {
        self.optional(MetricType::Gauge, name, help, Some(value));
    }

    /// Adds a metric that only grows, with a single value.
    pub fn counter(
        &mut self,
        name: &'static str,
        help: &'static str,
        value: impl Into<MetricValue>,
    ) {
        self.optional(MetricType::Counter, name, help, Some(value));
    }

    /// Adds a metric with a single value, or without one if the value is not known.
    pub fn optional(
        &mut self,
        kind: MetricType,
        name: &'static str,
        help: &'static str,
        value: Option<impl Into<MetricValue>>,
    ) {
        let family = self.family(kind, name, help);
        if let Some(value) = value {
            family.add(&[], value);
        }
    }

    /// Adds a metric with one label. Each sample is a pair of a label value and a metric value.
    pub fn labelled(
        &mut self,
        kind: MetricType,
        name: &'static str,
        help: &'static str,
        label: &'static str,
        samples: impl IntoIterator<Item = (impl AsRef<str>, impl Into<MetricValue>)>,
    ) {
        let family = self.family(kind, name, help);
        for (label_value, value) in samples {
            family.add(&[(label, label_value.as_ref())], value);
        }
    }

    /// Returns the metrics in Prometheus' text format, version 0.0.4.
    pub fn into_text(self) -> String {
        let mut registry = Registry::default();
        registry.register_collector(Box::new(self));

        let mut text = String::new();
        prometheus_text::encode(&mut text, &registry).expect("writing to a string does not fail");
        text
    }
}

impl MetricFamily {
    /// Adds the value for a set of labels.
    pub fn add(&mut self, labels: &[(&'static str, &str)], value: impl Into<MetricValue>) {
        let labels = labels.iter().map(|(name, text)| (*name, (*text).to_owned())).collect();
        self.samples.push(Sample { labels, value: value.into() });
    }
}

impl Collector for MetricSet {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        for MetricFamily { kind, name, help, samples } in &self.0 {
            // Strip `_total`, because the encoder appends it to counters itself.
            let mut family =
                encoder.encode_descriptor(name.trim_end_matches("_total"), help, None, *kind)?;
            for Sample { labels, value } in samples {
                value.encode(*kind, family.encode_family(labels)?)?;
            }
        }

        Ok(())
    }
}

impl MetricValue {
    /// Writes this value as a Prometheus counter, gauge or histogram. Durations are in seconds.
    fn encode(&self, kind: MetricType, mut encoder: MetricEncoder) -> fmt::Result {
        match (self, kind) {
            (MetricValue::Number(number), MetricType::Counter) => {
                encoder.encode_counter::<NoLabelSet, _, u64>(number, None)
            }
            // Clamp to `i64::MAX`. The encoder rejects larger gauges, and users choose some values,
            // such as quota limits.
            (MetricValue::Number(number), _) => {
                encoder.encode_gauge(&i64::try_from(*number).unwrap_or(i64::MAX))
            }
            (MetricValue::Time(time), MetricType::Counter) => {
                encoder.encode_counter::<NoLabelSet, _, u64>(&time.as_secs_f64(), None)
            }
            (MetricValue::Time(time), _) => encoder.encode_gauge(&time.as_secs_f64()),
            (MetricValue::Times(times), _) => {
                let bounds = BUCKETS_US
                    .iter()
                    .map(|micros| Duration::from_micros(*micros).as_secs_f64())
                    .chain([f64::INFINITY]);
                let buckets: Vec<(f64, u64)> = bounds.zip(times.counts).collect();
                encoder.encode_histogram::<NoLabelSet>(
                    times.sum.as_secs_f64(),
                    times.count(),
                    &buckets,
                    None,
                )
            }
        }
    }
}

impl From<u64> for MetricValue {
    fn from(number: u64) -> MetricValue {
        MetricValue::Number(number)
    }
}

impl From<u32> for MetricValue {
    fn from(number: u32) -> MetricValue {
        MetricValue::Number(number.into())
    }
}

impl From<usize> for MetricValue {
    fn from(number: usize) -> MetricValue {
        MetricValue::Number(number as u64)
    }
}

impl From<bool> for MetricValue {
    fn from(is_true: bool) -> MetricValue {
        MetricValue::Number(is_true.into())
    }
}

impl From<Duration> for MetricValue {
    fn from(time: Duration) -> MetricValue {
        MetricValue::Time(time)
    }
}

impl From<Distribution> for MetricValue {
    fn from(times: Distribution) -> MetricValue {
        MetricValue::Times(times)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_engine::histogram::Histogram;

    /// Gauges, counters and histograms appear in Prometheus' text format under their exact names.
    #[test]
    fn the_text_has_the_names_that_queries_use() {
        let mut metrics = MetricSet::default();
        metrics.gauge("dfs_ready", "Ready.", true);
        metrics.labelled(MetricType::Counter, "dfs_odd_total", "Odd.", "a", [("x", 7_u64)]);

        let histogram = Histogram::default();
        for took_us in [90, 240, 20_000_000] {
            histogram.record(Duration::from_micros(took_us));
        }
        metrics.optional(
            MetricType::Histogram,
            "dfs_took_seconds",
            "Took.",
            Some(histogram.distribution()),
        );

        let text = metrics.into_text();
        for line in [
            "# TYPE dfs_ready gauge",
            "dfs_ready 1",
            "# TYPE dfs_odd_total counter",
            "dfs_odd_total{a=\"x\"} 7",
            "dfs_took_seconds_bucket{le=\"0.0001\"} 1",
            "dfs_took_seconds_bucket{le=\"0.00025\"} 2",
            "dfs_took_seconds_bucket{le=\"+Inf\"} 3",
            "dfs_took_seconds_sum 20.00033",
            "dfs_took_seconds_count 3",
        ] {
            assert!(text.lines().any(|actual| actual == line), "no {line} in:\n{text}");
        }
    }
}
