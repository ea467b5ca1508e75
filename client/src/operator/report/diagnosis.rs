//! The report about the verdict on a cluster and its problems.

use crate::operator::diagnosis::{Diagnosis, Problem, Verdict};
use schemars::JsonSchema;
use serde::Serialize;

/// The verdict on a cluster, with its reasons.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct DiagnosisReport {
    /// The state of the cluster in one word.
    pub verdict: Verdict,
    /// `ok`, or the severity of the worst problem: `unknown` (not checked yet), `warning` or
    /// `critical`.
    pub health: &'static str,
    /// Everything that is wrong, worst first.
    pub problems: Vec<ProblemReport>,
}

impl From<&Diagnosis> for DiagnosisReport {
    fn from(diagnosis: &Diagnosis) -> DiagnosisReport {
        DiagnosisReport {
            verdict: diagnosis.verdict,
            health: diagnosis.reason().map_or("ok", |worst| worst.cause.severity().word()),
            problems: diagnosis.problems.iter().map(ProblemReport::from).collect(),
        }
    }
}

/// A problem of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct ProblemReport {
    /// The name of the problem, such as `chunks_under_replicated`.
    pub kind: &'static str,
    /// `notice`, `unknown`, `warning` or `critical`. A notice leaves the health `ok`.
    pub severity: &'static str,
    /// A description of the problem.
    pub message: String,
    /// The recommended action.
    pub advice: String,
    /// The command line for the last step of the advice, if there is one.
    pub command: Option<String>,
}

impl From<&Problem> for ProblemReport {
    fn from(problem: &Problem) -> ProblemReport {
        let Problem { cause, message, advice, command } = problem.clone();
        let command = command.map(|command| command.to_string());
        ProblemReport {
            kind: cause.kind().name(),
            severity: cause.severity().word(),
            message,
            advice: advice.to_string(),
            command,
        }
    }
}
