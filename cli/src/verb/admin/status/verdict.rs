//! The first part of the output of `status`: the verdict, and each problem with its remedy.

use crate::view::table::{count, labelled};
use console::style;
use dfs_client::diagnosis::{Diagnosis, Problem, Verdict};

/// Formats the verdict on the first line, and the problems below it.
///
/// Each suggested command gets its own line, so that it is easy to copy.
pub fn screen(diagnosis: &Diagnosis) -> String {
    let verdict = style(diagnosis.verdict).bold();
    let problems = count(problem_count(diagnosis), "problem", "problems");
    let headline = match diagnosis.verdict {
        Verdict::Healthy => format!("{}: nothing needs attention\n", verdict.green()),
        Verdict::Degraded => format!("{}: {problems}\n", verdict.yellow()),
        Verdict::DataAtRisk | Verdict::Unavailable => format!("{}: {problems}\n", verdict.red()),
    };
    if diagnosis.problems.is_empty() {
        return headline;
    }

    let entry = |problem: &Problem| {
        let command =
            problem.command.as_ref().map(|command| format!(":\n  {command}")).unwrap_or_default();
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
