//! Failures of commands that change many files, such as `delete -r`.

use crate::view::output::note;
use dfs_client::ClientError;

/// Maximum number of failures that are printed one by one. Further failures are only counted.
const FAILURES_SHOWN_MAX: u64 = 20;

/// Returns a callback that prints why a file was not changed.
///
/// `outcome` is the prefix of each line, such as `not deleted`.
pub fn failure_notes(outcome: &'static str) -> impl FnMut(&str, &ClientError) {
    let mut failures = 0;
    move |name, error| {
        failures += 1;
        if failures <= FAILURES_SHOWN_MAX {
            let text = error.to_string();
            note(format_args!("{outcome}: {name}: {}", text.lines().next().unwrap_or_default()));
        }
    }
}
