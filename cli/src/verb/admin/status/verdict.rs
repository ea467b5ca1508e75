//! The first part of the output of `status`: the verdict, and each problem with its remedy.

use crate::view::table::{count, labelled};
use console::style;
use dfs_client::diagnosis::{Diagnosis, Problem, Verdict};
use dfs_client::report::words::names;
use dfs_core::types::id::NodeName;

/// Formats the verdict on the first line, and the problems below it.
///
/// The first line also names the `overdue` nodes, which have missed a heartbeat. Each suggested
/// command gets its own line, so that it is easy to copy.
pub fn screen(diagnosis: &Diagnosis, overdue: &[NodeName]) -> String {
    let verdict = style(diagnosis.verdict).bold();
    let problems = count(problem_count(diagnosis), "problem", "problems");
    let mut headline = match diagnosis.verdict {
        Verdict::Healthy if overdue.is_empty() => {
            format!("{}: nothing needs attention", verdict.green())
        }
        Verdict::Healthy => format!("{} so far", verdict.yellow()),
        Verdict::Degraded => format!("{}: {problems}", verdict.yellow()),
        Verdict::DataAtRisk | Verdict::Unavailable => format!("{}: {problems}", verdict.red()),
    };
    if !overdue.is_empty() {
        headline += &format!("; a heartbeat is overdue from {}", names(overdue));
    }
    headline.push('\n');
    if diagnosis.problems.is_empty() {
        return headline;
    }

    let entry = |problem: &Problem| {
        let command = problem.command.as_ref().map_or_default(|command| format!(":\n  {command}"));
        (
            problem.cause.severity().word(),
            format!("{}\nwhat to do: {}{command}", problem.message, problem.advice),
        )
    };
    headline + "\n" + &labelled(diagnosis.problems.iter().map(entry))
}

/// Counts the problems that affect the verdict. Informational notices are not counted.
pub fn problem_count(diagnosis: &Diagnosis) -> u64 {
    diagnosis.problems.iter().filter(|problem| problem.verdict() != Verdict::Healthy).count() as u64
}
