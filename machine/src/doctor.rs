//! Checks a machine and its connection to the cluster. It changes nothing, and each finding comes
//! with its fix.

mod cluster;
mod disk;
mod gateway;
mod health;
mod nodes;
mod system;

pub use cluster::{check_client, check_machine};
pub use disk::check as check_disk;
pub use health::check as check_health;
pub use system::check as check_system;

use crate::directory::{DEFAULT, systemd_command};
use dfs_client::failure::Failure;
use dfs_client::{Advice, advice};
use schemars::JsonSchema;
use serde::Serialize;
use std::fmt::Display;
use std::path::Path;

/// The fix for a failure that has no hint of its own.
fn see_log() -> Advice {
    match systemd_command(Path::new(DEFAULT), "journalctl -u") {
        Some(command) => advice!("see the log: {:#}", command),
        None => "see the log, which the service writes to standard error".into(),
    }
}

/// The fix for a revoked key of this machine.
fn replace_keys() -> Advice {
    advice!(
        "if the machine was removed, run {}; otherwise stop the service, move the revoked .key \
         files out of its directory, and run {}",
        "leave --force",
        "certs renew --recovery-key FILE"
    )
}

/// How bad a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum CheckResult {
    /// Nothing needs to be done.
    Ok,
    /// It works, but slowly or with limitations.
    Warning,
    /// Something does not work.
    Problem,
}

/// The result of one check.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Finding {
    /// What was checked: `buffers`, `offload`, `limits`, `fuse`, `service`, `address`, `disk`,
    /// `certificate`, `cluster`, `nodes`, `ports out`, `ports in`, `mtu` or `clock`.
    pub check: &'static str,
    /// The severity of the finding.
    pub result: CheckResult,
    /// What was found, in one line.
    pub text: String,
    /// What to do, if anything is wrong.
    pub fix: Option<String>,
}

impl Finding {
    fn ok(check: &'static str, text: impl Display) -> Finding {
        Finding { check, result: CheckResult::Ok, text: text.to_string(), fix: None }
    }

    fn warning(check: &'static str, text: impl Display, fix: impl Display) -> Finding {
        Finding {
            result: CheckResult::Warning,
            fix: Some(fix.to_string()),
            ..Finding::ok(check, text)
        }
    }

    fn problem(check: &'static str, text: impl Display, fix: impl Display) -> Finding {
        Finding { result: CheckResult::Problem, ..Finding::warning(check, text, fix) }
    }

    /// Reports an error as a problem. The fix is the error's hint, or else to read the log.
    fn failure(check: &'static str, failure: Failure) -> Finding {
        Finding::problem(check, failure.message, failure.hint.unwrap_or_else(see_log))
    }
}
