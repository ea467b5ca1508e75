//! Failures of commands that change many files, such as `delete -r`.

use crate::view::output::note;
use dfs_client::ClientError;
use dfs_client::failure::{Failure, FailureKind};

/// Maximum number of failures that are printed one by one. Further failures are only counted.
const FAILURES_SHOWN_MAX: u64 = 20;

/// Returns a function that prints why a file was not changed. `outcome` begins the line, such as `not deleted`.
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

/// Fails if the command stopped early, or could not change `failed` files. `done` says what was changed, and `change` is
/// what should have happened to the others, such as `deleted`.
pub fn check_complete(done: &str, change: &str, failed: u64, stopped: Option<ClientError>) -> Result<(), Failure> {
    if let Some(error) = stopped {
        let failure = Failure::from(error);
        return Err(Failure { message: format!("{done}, then stopped: {}", failure.message), ..failure });
    }
    if failed > 0 {
        let message = format!("{done}; {failed} could not be {change}");
        return Err(Failure::new(FailureKind::Other, message).hint("run the same command again to retry"));
    }
    Ok(())
}
