//! Suppresses repeated log lines, so that a lasting problem does not flood a node's log.
//!
//! A lasting condition, such as a node that is down, makes a node log the same line again and
//! again. Only the first of these lines is logged. While the condition lasts, one line every ten
//! minutes says how often it was repeated, and another one follows when the condition has ended.
//! Lines of dependencies are treated in the same way.
//!
//! Lines that report a state change must be logged every time, even if an earlier one had the same
//! text. To exempt an event, give it a name: `tracing::warn!(name: "health_change", …)`.

use dfs_client::report::moment::span;
use dfs_core::types::unit::count;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::layer::Context;

/// Interval between two reports about a line that is still being repeated.
const REPORT_INTERVAL: Duration = Duration::from_secs(600);
/// A line that is not repeated for this long is forgotten, so its next occurrence is logged.
///
/// This is longer than the intervals at which nodes retry, and thus repeat their lines.
const FORGET_AFTER: Duration = Duration::from_secs(15);
/// Interval between checks for due reports.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The maximum number of distinct lines that one call site logs per [`REPORT_INTERVAL`].
///
/// Further lines are only counted. This bounds both the log and the memory if a line's text differs
/// every time.
const LINES_MAX: usize = 50;
/// Lines that differ only after this many bytes are considered equal.
const LINE_BYTES_MAX: usize = 1000;
/// The entry that counts the lines beyond [`LINES_MAX`].
const OTHER_LINES: &str = "(other lines from the same place in the code)";

/// A `tracing` layer that drops repeated lines and counts them. Clones share their counts.
#[derive(Clone, Default)]
pub struct Repeats(Arc<Mutex<BTreeMap<&'static str, CallSite>>>);

/// A place in the code that logs.
struct CallSite {
    metadata: &'static Metadata<'static>,
    /// Start of the current period of [`REPORT_INTERVAL`].
    period_start: Instant,
    /// Number of different lines in the current period.
    distinct_lines: usize,
    /// The lines that were logged and may be repeated, by their text.
    lines: BTreeMap<String, RepeatCount>,
}

/// Counts the repetitions of one line.
struct RepeatCount {
    /// When the line or the last report about it was logged.
    logged_at: Instant,
    /// When the line last occurred.
    seen_at: Instant,
    /// Number of repetitions since `logged_at`.
    repeats: u64,
}

impl Repeats {
    /// Returns true if the line is new and must be logged. Otherwise counts it as a repetition.
    fn admit(&self, metadata: &'static Metadata<'static>, text: String, now: Instant) -> bool {
        let mut sites = self.0.lock();
        let new_site =
            || CallSite { metadata, period_start: now, distinct_lines: 0, lines: BTreeMap::new() };
        let site = sites.entry(metadata.name()).or_insert_with(new_site);

        // Once the call site has reached its limit, all its new lines share one entry.
        let has_own_entry = site.distinct_lines < LINES_MAX || site.lines.contains_key(&text);
        let text = if has_own_entry { text } else { OTHER_LINES.to_owned() };

        if let Some(line) = site.lines.get_mut(&text) {
            line.seen_at = now;
            line.repeats += 1;
            return false;
        }

        site.distinct_lines += 1;
        site.lines.insert(text, RepeatCount { logged_at: now, seen_at: now, repeats: 0 });
        true
    }

    /// Returns the "repeated N times" messages that are due, and forgets lines that stopped
    /// repeating.
    fn due(&self, now: Instant) -> Vec<(Level, String)> {
        let mut reports = Vec::new();

        // Visit each logging call site, and each distinct line that it has logged.
        self.0.lock().retain(|_, site| {
            site.lines.retain(|text, line| {
                let has_ended = now - line.seen_at >= FORGET_AFTER;
                let is_report_due = has_ended || now - line.logged_at >= REPORT_INTERVAL;

                if line.repeats > 0 && is_report_due {
                    let period_end = if has_ended { line.seen_at } else { now };
                    let suffix = if has_ended { ", then no more" } else { "" };
                    let times = count(line.repeats, "time", "times");
                    let period = span(period_end - line.logged_at);
                    let report = format!(
                        "repeated {times} in {period}{suffix}: {}: {text}",
                        site.metadata.target()
                    );
                    reports.push((*site.metadata.level(), report));

                    line.logged_at = now;
                    line.repeats = 0;
                }

                !has_ended
            });

            // Start a new period. Lines that are still repeating count towards its limit.
            if now - site.period_start >= REPORT_INTERVAL {
                site.period_start = now;
                site.distinct_lines = site.lines.len();
            }
            // Forget a call site that has logged nothing in this period.
            site.distinct_lines > 0
        });

        reports
    }

    /// Logs how often lines were repeated. Never returns.
    pub async fn report(self) -> ! {
        loop {
            sleep(CHECK_INTERVAL).await;

            for (level, report) in self.due(Instant::now()) {
                match level {
                    Level::ERROR => tracing::error!(name: "repeats", "{report}"),
                    Level::WARN => tracing::warn!(name: "repeats", "{report}"),
                    _ => tracing::info!(name: "repeats", "{report}"),
                }
            }
        }
    }
}

impl<S: Subscriber> Layer<S> for Repeats {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let metadata = event.metadata();
        // `tracing` gives unnamed events the name `event FILE:LINE`.
        let has_name = !metadata.name().starts_with("event ");
        let is_debug = *metadata.level() > Level::INFO;

        // Never suppress named events, debug output or a gateway's access log. Their readers need
        // every line.
        if has_name || is_debug || metadata.target() == crate::ACCESS_TARGET {
            return true;
        }

        let mut text = String::new();
        // Writing to a string cannot fail.
        let _ = DefaultFields::new().format_fields(Writer::new(&mut text), event);
        text.truncate(text.floor_char_boundary(LINE_BYTES_MAX));

        self.admit(metadata, text, Instant::now())
    }
}

#[cfg(test)]
mod tests;
