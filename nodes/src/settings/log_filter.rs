//! The value of the setting `log_level`.

use std::fmt;

const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];

/// Selects which events are logged.
///
/// It is a level such as `info`, or a list with per-module levels such as `info,dfs_actors=debug`.
/// The syntax is a subset of `tracing-subscriber`'s `EnvFilter`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogFilter(String);

impl LogFilter {
    /// Parses a filter such as `info` or `info,dfs_actors=debug`. Returns `None` if it is invalid.
    #[must_use]
    pub fn parse(text: &str) -> Option<LogFilter> {
        let is_target = |target: &str| {
            !target.is_empty()
                && target
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b':'))
        };

        let is_valid =
            text.split(',').map(str::trim).all(|directive| match directive.split_once('=') {
                Some((target, level)) => is_target(target) && LEVELS.contains(&level),
                None => LEVELS.contains(&directive),
            });

        if is_valid { Some(LogFilter(text.replace(' ', ""))) } else { None }
    }

    /// Returns the log levels as text, such as `info,dfs_actors=debug`.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Default for LogFilter {
    fn default() -> Self {
        LogFilter("info".to_owned())
    }
}

impl fmt::Display for LogFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
