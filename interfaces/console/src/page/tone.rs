//! Shows how good or bad a state is. Each tone has an icon of its own, so no state depends on
//! colour alone.

use dfs_client::diagnosis::Verdict;
use dfs_core::wire::problem::Severity;
use maud::{Html, Output, ToHtml, html};
use std::fmt::Display;
use strum::IntoStaticStr;

/// How much attention a state needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum Tone {
    Good,
    Notice,
    /// The state is not known.
    Muted,
    Warning,
    Critical,
}

impl Tone {
    /// Rates a chunk: critical without live replicas, and a warning with fewer than `replication`.
    pub fn of_copies(live_replicas: usize, replication: u8) -> Tone {
        match live_replicas {
            0 => Tone::Critical,
            _ if live_replicas < replication.into() => Tone::Warning,
            _ => Tone::Good,
        }
    }

    /// Returns the CSS class that sets the colours.
    pub fn class(self) -> &'static str {
        self.into()
    }

    pub fn icon(self) -> Icon {
        Icon(match self {
            Tone::Good => "M8 1.5a6.5 6.5 0 1 0 0 13a6.5 6.5 0 0 0 0-13M5.2 8.2l2 2l3.6-4",
            Tone::Notice => "M8 1.5a6.5 6.5 0 1 0 0 13a6.5 6.5 0 0 0 0-13M8 7.5V11M8 5v.01",
            Tone::Muted => "M8 1.5a6.5 6.5 0 1 0 0 13a6.5 6.5 0 0 0 0-13M5.3 8h5.4",
            Tone::Warning => "M8 2l6.7 11.7H1.3zM8 6.6v3M8 11.7v.01",
            Tone::Critical => {
                "M5.3 1.5h5.4l3.8 3.8v5.4l-3.8 3.8H5.3l-3.8-3.8V5.3zM5.9 5.9l4.2 4.2M10.1 5.9l-4.2 \
                 4.2"
            }
        })
    }

    /// Renders `text` as a coloured label with this tone's icon.
    pub fn badge(self, text: impl Display) -> Html {
        html! { span class={ "badge " (self.class()) } { (self.icon()) (text.to_string()) } }
    }
}

impl From<Verdict> for Tone {
    fn from(verdict: Verdict) -> Tone {
        match verdict {
            Verdict::Healthy => Tone::Good,
            Verdict::Degraded => Tone::Warning,
            Verdict::DataAtRisk | Verdict::Unavailable => Tone::Critical,
        }
    }
}

impl From<Severity> for Tone {
    fn from(severity: Severity) -> Tone {
        match severity {
            Severity::Notice => Tone::Notice,
            Severity::Unknown => Tone::Muted,
            Severity::Warning => Tone::Warning,
            Severity::Critical => Tone::Critical,
        }
    }
}

/// A line drawing: an SVG path in a square of 16 units.
pub struct Icon(&'static str);

impl Icon {
    pub const COPY: Icon = Icon("M6 6h7.5v7.5H6zM3.5 10h-1V2.5H10v1");
    pub const DONE: Icon = Icon("M3 8.5l3.3 3.3L13 4.5");
    pub const DIRECTORY: Icon = Icon("M1.8 3h4.4l1.5 2h6.5v8H1.8z");
    pub const FILE: Icon = Icon("M3.3 1.8h6l3.4 3.4v9H3.3zM9 2v3.5h3.5");
}

impl ToHtml for Icon {
    fn append_html_to(&self, output: &mut Output) {
        output
            .push(html! { svg.icon viewBox="0 0 16 16" aria-hidden="true" { path d=(self.0) {} } });
    }
}
