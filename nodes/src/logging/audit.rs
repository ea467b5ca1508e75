//! Writes a metadata node's audit log to a file, as lines of JSON. See docs/operating/access.md.

use crate::AUDIT_TARGET;
use dfs_client::failure::{Failure, plain};
use parking_lot::Mutex;
use serde_json::{Map, Value};
use std::fmt;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::layer::Context;

/// A `tracing` layer that appends the events with the target [`AUDIT_TARGET`] to a file.
///
/// The file is reopened for each line, so renaming it rotates the log. If the disk is full, lines
/// are lost but the node keeps running. The next line that is written has their number in the field
/// `lost_before`.
pub struct AuditLog {
    path: PathBuf,
    /// The number of failed writes since the last line. The lock also serializes the writes.
    lost_lines: Mutex<u64>,
}

impl AuditLog {
    /// Creates the file if necessary. Fails if it cannot be written.
    pub fn open(path: &Path) -> Result<AuditLog, Failure> {
        append_to(path).map_err(Failure::cannot("write", path))?;
        Ok(AuditLog { path: path.to_owned(), lost_lines: Mutex::new(0) })
    }
}

/// Opens the log for appending. Only its owner may read it, because it names all users' files.
fn append_to(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).mode(0o600).open(path)
}

/// Appends a line. Removes its beginning if the rest does not fit, as that would spoil the next.
fn append_line(path: &Path, text: &str) -> io::Result<()> {
    let mut file = append_to(path)?;
    let length = file.metadata()?.len();
    file.write_all(text.as_bytes()).inspect_err(|_| drop(file.set_len(length)))
}

impl<S: Subscriber> Layer<S> for AuditLog {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        if event.metadata().target() != AUDIT_TARGET {
            return;
        }

        let mut time = String::new();
        // Writing to a string cannot fail.
        let _ = SystemTime.format_time(&mut Writer::new(&mut time));

        let mut line = AuditLine(Map::from_iter([("time".to_owned(), time.into())]));
        event.record(&mut line);

        let mut lost_lines = self.lost_lines.lock();
        if *lost_lines > 0 {
            line.0.insert("lost_before".to_owned(), (*lost_lines).into());
        }
        let outcome = append_line(&self.path, &format!("{}\n", Value::Object(line.0)));

        // Report only the first of consecutive failures. Write to standard error directly, because
        // a layer must not emit events itself.
        if let Err(cause) = &outcome
            && *lost_lines == 0
        {
            let _ = writeln!(
                io::stderr(),
                "cannot write {}: {}; the audit log is losing lines",
                self.path.display(),
                plain(cause)
            );
        }
        *lost_lines = if outcome.is_ok() { 0 } else { *lost_lines + 1 };
    }
}

/// Collects the fields of one audit event into a JSON object.
struct AuditLine(Map<String, Value>);

impl Visit for AuditLine {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.0.insert(field.name().to_owned(), value.into());
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.record_str(field, &format!("{value:?}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use tracing_subscriber::layer::SubscriberExt;

    #[test]
    fn the_line_after_a_gap_counts_the_lost_lines() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("audit.log");
        let subscriber = tracing_subscriber::registry().with(AuditLog::open(&path).unwrap());
        let write_two_lines = || {
            for request in ["first", "second"] {
                tracing::info!(target: AUDIT_TARGET, request);
            }
        };

        tracing::subscriber::with_default(subscriber, || {
            // No line can be written while a directory has the log's name.
            fs::remove_file(&path).and_then(|()| fs::create_dir(&path)).unwrap();
            write_two_lines();
            fs::remove_dir(&path).unwrap();
            write_two_lines();
        });

        let text = fs::read_to_string(&path).unwrap();
        let lost = |line| serde_json::from_str::<Value>(line).unwrap()["lost_before"].as_u64();
        assert_eq!(text.lines().map(lost).collect::<Vec<_>>(), [Some(2), None]);
    }
}
