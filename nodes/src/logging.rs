//! The log of a node: one `tracing` event per line on standard error. Each line names the node.

mod repeats;

pub use repeats::Repeats;
use tracing::Level;

use crate::settings::{LogFilter, LogFormat};
use dfs_client::failure::Failure;
use std::fmt;
use tracing::{Event, Subscriber};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;

/// Starts logging with the given level and format.
///
/// Repeated lines are suppressed. The caller must run [`Repeats::report`], which logs how many
/// there were.
///
/// # Errors
/// This process has already started logging.
pub fn start(
    node: impl fmt::Display,
    level: &LogFilter,
    format: LogFormat,
) -> Result<Repeats, Failure> {
    // Silence the `s3s` library: it logs signatures, and logs each refused request as an error.
    let filter = EnvFilter::new(format!("{},s3s=off", directives(level)));
    let subscriber = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);

    let repeats = Repeats::default();
    let has_priority = is_journal();
    let outcome = match format {
        LogFormat::Text => subscriber
            .with_ansi(false)
            .map_event_format(|inner| WithNodeName {
                opening: format!("{node} "),
                replaces: "",
                has_priority,
                inner,
            })
            .finish()
            .with(repeats.clone())
            .try_init(),
        LogFormat::Json => subscriber
            .json()
            .flatten_event(true)
            .map_event_format(|inner| WithNodeName {
                opening: format!("{{\"node\":\"{node}\","),
                replaces: "{",
                has_priority,
                inner,
            })
            .finish()
            .with(repeats.clone())
            .try_init(),
    };
    outcome.map_err(|error| Failure::other(format_args!("cannot log: {error}")))?;

    // Log panics as events, so that programs that parse the log see them.
    std::panic::set_hook(Box::new(|panic| {
        let location = panic.location().map_or_default(ToString::to_string);
        let cause = panic.payload_as_str().unwrap_or("unknown cause");
        tracing::error!(place = location, cause, "this is a bug: a task panicked");
    }));

    Ok(repeats)
}

/// Converts the `log_level` setting to directives for an [`EnvFilter`].
///
/// Unless the setting names `openraft`, that library is limited to warnings, because its many
/// `info` events do not help operators.
fn directives(filter: &LogFilter) -> String {
    let text = filter.as_str();
    let mut global_levels = text.split(',').filter(|directive| !directive.contains('='));
    let is_verbose = global_levels.any(|level| matches!(level, "info" | "debug" | "trace"));

    if is_verbose && !text.contains("openraft") {
        format!("{text},openraft=warn")
    } else {
        text.to_owned()
    }
}

/// Returns the prefix for each line of a fatal error message.
///
/// In the systemd journal, the prefix is `<3>`, the syslog priority for errors. Elsewhere it is
/// empty.
pub fn error_prefix() -> &'static str {
    if is_journal() { "<3>" } else { "" }
}

/// Returns true if standard error goes to the journal; see `$JOURNAL_STREAM` in systemd.exec(5).
fn is_journal() -> bool {
    let stream =
        rustix::fs::fstat(std::io::stderr()).map(|stat| format!("{}:{}", stat.st_dev, stat.st_ino));
    stream.is_ok_and(|stream| std::env::var("JOURNAL_STREAM") == Ok(stream))
}

/// Formats log events as `inner` does, and adds the node's name at the beginning of each line.
struct WithNodeName<F> {
    /// Text at the beginning of each log line. It contains the node's name.
    opening: String,
    /// The prefix of `inner`'s output that `opening` replaces: `{` for JSON, otherwise empty.
    replaces: &'static str,
    /// Start each line with a priority prefix for the systemd journal; see sd-daemon(3).
    has_priority: bool,
    inner: F,
}

impl<S, N, F> FormatEvent<S, N> for WithNodeName<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut line = String::new();
        self.inner.format_event(context, Writer::new(&mut line), event)?;

        // The systemd journal reads a syslog priority from the start of each line.
        if self.has_priority {
            writer.write_str(match *event.metadata().level() {
                Level::ERROR => "<3>",
                Level::WARN => "<4>",
                Level::INFO => "<6>",
                _ => "<7>",
            })?;
        }

        // Start the line with the node's name (`opening`). In JSON, it replaces the first `{`.
        writer.write_str(&self.opening)?;
        writer.write_str(line.trim_prefix(self.replaces))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_raft_engine_is_quiet_unless_named() {
        let directives_for = |text: &str| directives(&LogFilter::parse(text).unwrap());

        assert_eq!(directives_for("info"), "info,openraft=warn");
        assert_eq!(
            directives_for("debug,dfs_actors=trace"),
            "debug,dfs_actors=trace,openraft=warn"
        );
        assert_eq!(directives_for("error"), "error");
        assert_eq!(directives_for("info,openraft=debug"), "info,openraft=debug");
        assert_eq!(directives_for("dfs_actors=debug"), "dfs_actors=debug");
    }
}
