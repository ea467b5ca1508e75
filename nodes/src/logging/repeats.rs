//! Keeps lasting conditions from filling the log of a node.
//!
//! A lasting condition, such as a node that is down, makes a node log the same line again and again. Only the first of
//! these lines is logged. While the condition lasts, one line every ten minutes says how often it was repeated, and
//! another one follows when the condition has ended. Lines of dependencies are treated in the same way.
//!
//! Lines that report a change must be logged each time, even if an earlier one had the same text. They are events with a
//! name: `tracing::warn!(name: "health_change", …)`.

use dfs_client::report::moment::span;
use dfs_core::unit::count;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::convert::Infallible;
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
/// A line that was not repeated for this long is logged again when it returns. Nodes retry, and so repeat lines, more
/// often.
const QUIET: Duration = Duration::from_secs(15);
/// Interval between checks for due reports.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of different lines from one place in the code within [`REPORT_INTERVAL`]. Further lines are only
/// counted. This bounds the log if the text of a line is always different, and the memory for known lines.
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
    since: Instant,
    /// Number of different lines in the current period.
    logged: usize,
    /// The lines that were logged and may be repeated, by their text.
    lines: BTreeMap<String, Line>,
}

struct Line {
    /// When the line or the last report about it was logged.
    reported: Instant,
    latest: Instant,
    /// Number of repetitions since `reported`.
    repeats: u64,
}

impl Repeats {
    /// Returns true if a line is to be logged. Otherwise counts it.
    fn admit(&self, metadata: &'static Metadata<'static>, text: String, now: Instant) -> bool {
        let mut sites = self.0.lock();
        let new = || CallSite { metadata, since: now, logged: 0, lines: BTreeMap::new() };
        let site = sites.entry(metadata.name()).or_insert_with(new);
        let is_counted = site.logged < LINES_MAX || site.lines.contains_key(&text);
        let text = if is_counted { text } else { OTHER_LINES.to_owned() };
        if let Some(line) = site.lines.get_mut(&text) {
            line.latest = now;
            line.repeats += 1;
            return false;
        }
        site.logged += 1;
        site.lines.insert(text, Line { reported: now, latest: now, repeats: 0 });
        true
    }

    /// Returns the reports that are due, each with its log level, and forgets lines that are no longer repeated.
    fn due(&self, now: Instant) -> Vec<(Level, String)> {
        let mut reports = Vec::new();
        self.0.lock().retain(|_, site| {
            site.lines.retain(|text, line| {
                let has_ended = now - line.latest >= QUIET;
                if line.repeats > 0 && (has_ended || now - line.reported >= REPORT_INTERVAL) {
                    let (until, end) = if has_ended { (line.latest, ", then no more") } else { (now, "") };
                    let (times, period) = (count(line.repeats, "time", "times"), span(until - line.reported));
                    let report = format!("repeated {times} in {period}{end}: {}: {text}", site.metadata.target());
                    reports.push((*site.metadata.level(), report));
                    (line.reported, line.repeats) = (now, 0);
                }
                !has_ended
            });
            if now - site.since >= REPORT_INTERVAL {
                (site.since, site.logged) = (now, site.lines.len());
            }
            site.logged > 0
        });
        reports
    }

    /// Logs how often lines were repeated. Never returns.
    pub async fn report(self) -> Infallible {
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
        // `tracing` names all other events `event FILE:LINE`.
        let has_name = !metadata.name().starts_with("event ");
        // Whoever enables debug lines wants to see each of them. The access log of a gateway must be complete too.
        if has_name || *metadata.level() > Level::INFO || metadata.target() == crate::ACCESS_TARGET {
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
