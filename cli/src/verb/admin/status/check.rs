//! `status --check`: prints one line, and exits with a code for a monitoring system.
//!
//! The exit codes follow the Monitoring Plugins Development Guidelines ("Plugin Return Codes").
//! Nagios, Icinga and others give their own meaning to the exit codes 1 to 3, and accept no higher
//! ones.

use super::{Status, verdict};
use crate::view::output::print;
use crate::view::table::count;
use dfs_client::diagnosis::{Diagnosis, Verdict};
use dfs_client::failure::{Failure, FailureKind};

/// A result of a check as Nagios defines it: OK, WARNING, CRITICAL or UNKNOWN.
struct ServiceState {
    name: &'static str,
    /// A failure kind that is chosen only because it has the exit code that Nagios expects.
    kind: FailureKind,
}

const OK: ServiceState = ServiceState { name: "OK", kind: FailureKind::OutputClosed };
const WARNING: ServiceState = ServiceState { name: "WARNING", kind: FailureKind::Other };
const CRITICAL: ServiceState = ServiceState { name: "CRITICAL", kind: FailureKind::Usage };
const UNKNOWN: ServiceState = ServiceState { name: "UNKNOWN", kind: FailureKind::NotFound };

/// Prints the result of the check, and converts it to the exit code.
pub fn conclude(status: Result<Status, Failure>, as_json: bool) -> Result<(), Failure> {
    let (text, service_state) = match status {
        Ok(status) if as_json => (status.json(), state(status.diagnosis.verdict)),
        Ok(status) => (line(&status.diagnosis), state(status.diagnosis.verdict)),
        Err(failure) if failure.kind == FailureKind::Interrupted => return Err(failure),
        Err(failure) if as_json => return Err(Failure { kind: UNKNOWN.kind, ..failure }),
        Err(failure) => (format!("DFS {} - {}\n", UNKNOWN.name, failure.message), UNKNOWN),
    };

    // Ignore a failure to print, so that the exit code always reports the verdict.
    let _ = print(text);

    // The failure has no message, because it only carries the exit code.
    (service_state.kind == OK.kind).ok_or_else(|| Failure::new(service_state.kind, ""))
}

fn state(verdict: Verdict) -> ServiceState {
    match verdict {
        Verdict::Healthy => OK,
        Verdict::Degraded => WARNING,
        Verdict::DataAtRisk | Verdict::Unavailable => CRITICAL,
    }
}

/// Formats the state, the verdict and the worst problem.
fn line(diagnosis: &Diagnosis) -> String {
    let reason = diagnosis.reason().map_or_default(|worst| format!(": {}", worst.message));
    let other_problems = match verdict::problem_count(diagnosis) {
        0 | 1 => String::new(),
        total => format!(" (and {})", count(total - 1, "other problem", "other problems")),
    };

    format!(
        "DFS {} - {}{reason}{other_problems}\n",
        state(diagnosis.verdict).name,
        diagnosis.verdict
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_exit_codes_are_those_of_monitoring_plugins() {
        assert_eq!(
            [OK, WARNING, CRITICAL, UNKNOWN].map(|state| crate::command::exit::code(state.kind)),
            [0, 1, 2, 3]
        );
    }
}
