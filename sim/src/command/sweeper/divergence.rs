//! Finds the first line in which the traces of two runs differ.

use super::ProcessLauncher;
use std::fmt;
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

/// Number of attempts to find a difference. The same seed may not show the difference every time.
const ATTEMPTS: u32 = 3;

/// The first difference between the traces of two runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Divergence {
    /// Number of the first line that differs. Lines are counted from 1.
    pub line: u64,
    /// The preceding line, which is equal in both traces. `None` if the first line differs.
    pub before: Option<String>,
    /// The line in the first trace, or `None` if the first trace has already ended.
    pub one: Option<String>,
    /// The line in the second trace, or `None` if the second trace has already ended.
    pub other: Option<String>,
}

/// Runs `seed` twice and compares the traces, including packets.
///
/// Returns `None` if they are equal in all attempts.
pub async fn find(launcher: &ProcessLauncher, seed: u64) -> io::Result<Option<Divergence>> {
    for _ in 0..ATTEMPTS {
        let first_trace = TraceFile::new(seed, "one");
        let second_trace = TraceFile::new(seed, "other");
        launcher.write_trace(seed, &first_trace.0).await?;
        launcher.write_trace(seed, &second_trace.0).await?;

        let open = |file: &TraceFile| File::open(&file.0).map(BufReader::new);
        let divergence = compare(open(&first_trace)?, open(&second_trace)?)?;
        if divergence.is_some() {
            return Ok(divergence);
        }
    }

    Ok(None)
}

/// Returns the first difference between two traces, or `None` if they are equal.
pub fn compare(
    first_trace: impl BufRead,
    second_trace: impl BufRead,
) -> io::Result<Option<Divergence>> {
    let mut first_trace = first_trace.lines();
    let mut second_trace = second_trace.lines();
    let mut previous_line = None;

    for line in 1.. {
        let first_line = first_trace.next().transpose()?;
        let second_line = second_trace.next().transpose()?;
        if first_line != second_line {
            return Ok(Some(Divergence {
                line,
                before: previous_line,
                one: first_line,
                other: second_line,
            }));
        }
        if first_line.is_none() {
            break;
        }
        previous_line = first_line;
    }

    Ok(None)
}

/// A temporary file, deleted when dropped.
struct TraceFile(PathBuf);

impl TraceFile {
    fn new(seed: u64, label: &str) -> TraceFile {
        static NEXT_NUMBER: AtomicU64 = AtomicU64::new(0);

        let process = std::process::id();
        let number = NEXT_NUMBER.fetch_add(1, Ordering::Relaxed);
        let name = format!("dfs-sim-{process}-{number}-{seed}-{label}.trace");
        TraceFile(std::env::temp_dir().join(name))
    }
}

impl Drop for TraceFile {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

impl fmt::Display for Divergence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let describe =
            |line: &Option<String>| line.clone().unwrap_or_else(|| "(end of the trace)".to_owned());

        write!(f, "the traces of two runs differ from line {}", self.line)?;
        if let Some(before) = &self.before {
            write!(f, "\n    before   {before}")?;
        }
        write!(f, "\n    one      {}\n    another  {}", describe(&self.one), describe(&self.other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_line_that_differs_is_found() {
        let find = |one: &'static str, other: &'static str| {
            compare(one.as_bytes(), other.as_bytes()).unwrap()
        };
        assert_eq!(find("a\nb\n", "a\nb\n"), None);
        let divergence = find("a\nb\nc\n", "a\nB\nc\n").unwrap();
        assert_eq!((divergence.line, divergence.before.as_deref()), (2, Some("a")));
        assert_eq!(
            (divergence.one.as_deref(), divergence.other.as_deref()),
            (Some("b"), Some("B"))
        );

        let shorter = find("a\n", "a\nb\n").unwrap();
        assert!(
            shorter.to_string().ends_with("one      (end of the trace)\n    another  b"),
            "{shorter}"
        );
    }
}
