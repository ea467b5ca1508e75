//! The log file of a node in a local cluster.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Maximum number of bytes that are read from the end of a log file.
const TAIL_BYTES: u64 = 1024 * 1024;
/// Maximum size of a log file in bytes. A larger file is renamed to `log.old` when the node starts
/// again.
const LOG_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// How many lines at the end of a log are searched for an error message.
const SEARCHED_LINES: usize = 20;
/// The line that the launcher writes to a node's log before each start.
const START: &str = "---- start";

/// Opens a node's log for appending, and writes the line that marks a new start.
pub fn open(path: &Path) -> io::Result<File> {
    if path.metadata().is_ok_and(|metadata| metadata.len() > LOG_BYTES_MAX) {
        std::fs::rename(path, path.with_extension("old"))?;
    }

    let mut file = OpenOptions::new().append(true).create(true).mode(0o600).open(path)?;
    writeln!(file, "{START}")?;
    Ok(file)
}

/// Returns the last `count` lines of a log file, without control characters.
///
/// A missing file has no lines.
pub fn tail(path: &Path, count: usize) -> io::Result<Vec<String>> {
    let mut file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        outcome => outcome?,
    };

    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(TAIL_BYTES)))?;
    let mut bytes = Vec::new();
    file.take(TAIL_BYTES).read_to_end(&mut bytes)?;

    let text = String::from_utf8_lossy(&bytes);
    let clean = |line: &str| {
        line.chars().filter(|letter| *letter == '\t' || !letter.is_control()).collect()
    };
    let mut last_lines: Vec<String> = text.lines().rev().take(count).map(clean).collect();
    last_lines.reverse();
    Ok(last_lines)
}

/// Returns the last error that a node logged since its latest start, or else its last line.
pub fn last_message(path: &Path) -> String {
    let lines = tail(path, SEARCHED_LINES).unwrap_or_default();
    let lines = lines.rsplit(|line| line == START).next().unwrap_or_default();

    let error = lines.iter().rev().find_map(|line| line.strip_prefix("error: "));
    let last_line = || lines.iter().rev().map(|line| line.trim()).find(|line| !line.is_empty());
    error.or_else(last_line).unwrap_or("it logged nothing").to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tail_is_the_last_lines() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("log");
        assert_eq!(tail(&path, 3).unwrap(), Vec::<String>::new());
        assert_eq!(last_message(&path), "it logged nothing");

        std::fs::write(&path, "one\ntwo\n\u{1b}three\n\n").unwrap();
        assert_eq!(tail(&path, 3).unwrap(), ["two", "three", ""]);
        assert_eq!(tail(&path, 99).unwrap().len(), 4);
        assert_eq!(last_message(&path), "three");

        // Only lines after the latest start marker count, and an error wins over later lines.
        std::fs::write(&path, "error: old\n---- start\n").unwrap();
        assert_eq!(last_message(&path), "it logged nothing");
        std::fs::write(&path, "---- start\n it runs\nerror: it ends\n hint: look\n").unwrap();
        assert_eq!(last_message(&path), "it ends");

        // Of a 3 MiB line, only the end is read.
        std::fs::write(&path, "x".repeat(3 << 20)).unwrap();
        assert_eq!(tail(&path, 3).unwrap()[0].len() as u64, TAIL_BYTES);
    }
}
