//! Draws values over time as SVG.
//!
//! The axes are positioned in percentages, and only the lines are stretched. A chart therefore fits
//! any width without distorting its text.

use crate::history::HISTORY_SPAN;
use dfs_core::types::unit::ByteCount;
use maud::{Html, html};
use std::time::Duration;

/// Number of divisions of the time axis.
///
/// Each division is a whole number of minutes, and gets longer as the history grows.
const TIME_PARTS: u64 = 3;

/// What the values of a chart measure.
#[derive(Clone, Copy)]
pub enum Unit {
    BytesPerSecond,
    Microseconds,
}

/// One line of a chart.
pub struct Series {
    pub label: &'static str,
    /// The age and the value of each point, oldest first. The line has a gap where a value is
    /// absent.
    pub points: Vec<(Duration, Option<u64>)>,
}

impl Unit {
    /// Formats a value with its unit, such as `2 MiB/s` or `1.5 ms`.
    pub fn show(self, value: u64) -> String {
        match (self, value) {
            (Unit::BytesPerSecond, _) => format!("{}/s", ByteCount(value)),
            // Truncate to one decimal place below 10 ms, and from 1 s on.
            (Unit::Microseconds, 0..10_000) => format!("{} ms", (value / 100) as f64 / 10.0),
            (Unit::Microseconds, 10_000..1_000_000) => format!("{} ms", value / 1000),
            (Unit::Microseconds, _) => format!("{} s", (value / 100_000) as f64 / 10.0),
        }
    }

    /// Rounds `value` up to an axis maximum. The maximum and its half are both round numbers.
    fn axis_end(self, value: u64) -> u64 {
        const ROUND_FACTORS: [u64; 12] = [1, 2, 4, 6, 10, 20, 40, 60, 100, 200, 400, 600];

        let base: u64 = match self {
            Unit::BytesPerSecond => 1 << 10,
            Unit::Microseconds => 1000,
        };

        // Try each factor with each unit (KiB, MiB, … or ms, s, …), in ascending order.
        let powers = std::iter::successors(Some(base), |power: &u64| power.checked_mul(base));
        let mut candidates =
            powers.flat_map(|power| ROUND_FACTORS.map(|factor| power.saturating_mul(factor)));
        candidates.find(|end| *end >= value).unwrap_or(u64::MAX)
    }
}

/// Draws one or two series, with their latest values in the legend.
pub fn chart(title: &str, unit: Unit, series: &[Series]) -> Html {
    let points = || series.iter().flat_map(|series| &series.points);
    let peak = points().filter_map(|(_, value)| *value).max();
    let axis_end = unit.axis_end(peak.unwrap_or(0));

    // Make the time axis just long enough for the oldest point.
    let oldest_age = points().map(|(age, _)| *age).max().unwrap_or_default().min(HISTORY_SPAN);
    let part_minutes = oldest_age.as_secs().div_ceil(60 * TIME_PARTS).max(1);
    let window = Duration::from_secs(60 * TIME_PARTS * part_minutes);

    let summary =
        peak.map_or("no transfers".to_owned(), |peak| format!("at most {}", unit.show(peak)));
    let series_with_classes = || series.iter().zip(["first", "second"]);

    html! {
        section.card {
            header {
                h2 { (title) }
                ul.legend {
                    @for (series, class) in series_with_classes() {
                        li {
                            svg aria-hidden="true" { path class={ "line " (class) } d="M1 6H15" {} }
                            (series.label)
                            @if let Some((_, Some(latest))) = series.points.last() { b { (unit.show(*latest)) } }
                        }
                    }
                }
            }
            svg.chart role="img" aria-label={ (title) " in the last " (window.as_secs() / 60) " minutes: " (summary) } {
                @for (y, value) in [("0%", axis_end), ("50%", axis_end / 2), ("100%", 0)] {
                    line.rule x1="0" x2="100%" y1=(y) y2=(y) {}
                    text x="-8" y=(y) dy="4" text-anchor="end" { (unit.show(value)) }
                }
                @for part in 0..TIME_PARTS {
                    text x={ (100 * part / TIME_PARTS) "%" } y="100%" dy="20" text-anchor="middle" {
                        "−" ((TIME_PARTS - part) * part_minutes) " min"
                    }
                }
                text x="100%" y="100%" dy="20" text-anchor="end" { "now" }
                @if peak.is_none() { text x="50%" y="30%" text-anchor="middle" { "No transfers yet" } }
                svg viewBox="0 0 1000 1000" preserveAspectRatio="none" {
                    @for (series, class) in series_with_classes() {
                        @let SeriesPaths { line, area } = paths(series, window, axis_end);
                        path class={ "area " (class) } d=(area) {}
                        path class={ "line " (class) } d=(line) {}
                    }
                }
            }
        }
    }
}

/// The SVG path data of one series.
struct SeriesPaths {
    line: String,
    /// The area below the line.
    area: String,
}

/// Converts a series to SVG paths in a 1000 × 1000 view box.
///
/// The x axis covers the last `window` of time, and the y axis runs from zero to `axis_end`.
fn paths(series: &Series, window: Duration, axis_end: u64) -> SeriesPaths {
    let to_coordinates = |&(age, value): &(Duration, Option<u64>)| {
        let x = 1000.0 * (1.0 - age.div_duration_f64(window));
        let y = 1000.0 * (1.0 - value? as f64 / axis_end as f64);
        // A negative `x` means that the point is older than the window.
        if x >= 0.0 { Some((x, y)) } else { None }
    };
    let coordinates: Vec<Option<(f64, f64)>> = series.points.iter().map(to_coordinates).collect();

    // Draw each run of consecutive points separately, so that missing values leave a gap.
    let mut line = String::new();
    let mut area = String::new();
    for run in coordinates.split(Option::is_none) {
        let (Some(Some((left, _))), Some(Some((right, _)))) = (run.first(), run.last()) else {
            continue;
        };
        let corners = run
            .iter()
            .flatten()
            .map(|(x, y)| format!("{x:.1} {y:.0}"))
            .collect::<Vec<_>>()
            .join("L");

        // End with a zero-length segment (`h0`), which makes a run of one point visible.
        line += &format!("M{corners}h0");
        area += &format!("M{left:.1} 1000L{corners}L{right:.1} 1000z");
    }

    SeriesPaths { line, area }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn axes_end_at_round_numbers() {
        // Returns the labels at the top and in the middle of an axis that must reach `value`.
        let shown = |unit: Unit, value| [1, 2].map(|part| unit.show(unit.axis_end(value) / part));
        assert_eq!(shown(Unit::BytesPerSecond, 0), ["1 KiB/s", "512 B/s"]);
        assert_eq!(shown(Unit::BytesPerSecond, 130 << 20), ["200 MiB/s", "100 MiB/s"]);
        assert_eq!(shown(Unit::Microseconds, 4_100), ["6 ms", "3 ms"]);
        assert_eq!(shown(Unit::Microseconds, 700_000), ["1 s", "500 ms"]);
        assert_eq!(Unit::Microseconds.axis_end(u64::MAX), u64::MAX);
    }

    #[test]
    fn a_line_has_a_gap_where_values_are_absent() {
        // Each point is (age in seconds, value). The first is outside the window, and is not drawn.
        let points = [(200, Some(1)), (100, Some(0)), (75, Some(4)), (50, None), (0, Some(2))];
        let series = Series {
            label: "",
            points: points.map(|(age, value)| (Duration::from_secs(age), value)).into(),
        };
        let window = Duration::from_secs(100);
        let axis_end = 4;
        // Coordinates run from 0 to 1000, with y pointing down. The second `M` starts a new line
        // after the gap.
        assert_eq!(paths(&series, window, axis_end).line, "M0.0 1000L250.0 0h0M1000.0 500h0");
    }
}
