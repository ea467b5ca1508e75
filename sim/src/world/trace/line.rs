//! Lines of the trace: virtual time, node, kind and text in columns.

use std::fmt;
use std::time::Duration;

pub(super) struct TraceLine<'l> {
    pub(super) time: Duration,
    /// Name of the node, or `-` if the event belongs to no node.
    pub(super) node: &'l str,
    /// The kind of event. For a log line, the actor that logged it.
    pub(super) kind: &'l str,
    pub(super) text: &'l str,
}

impl fmt::Display for TraceLine<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let TraceLine { time, node, kind, text } = self;
        let seconds = time.as_secs();
        let micros = time.subsec_micros();
        writeln!(f, "{seconds:>6}.{micros:06}  {node:<10}  {kind:<15}  {}", one_line(text))
    }
}

fn one_line(text: &str) -> String {
    text.trim_end().replace('\n', "; ")
}
