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
/// are lost but the node keeps running.
pub struct AuditLog {
    path: PathBuf,
    /// True if the last write failed. The lock also serializes the writes.
    is_failing: Mutex<bool>,
}

impl AuditLog {
    /// Creates the file if necessary. Fails if it cannot be written.
    pub fn open(path: &Path) -> Result<AuditLog, Failure> {
        append_to(path).map_err(|cause| Failure::local_file("write", path, &cause))?;
        Ok(AuditLog { path: path.to_owned(), is_failing: Mutex::new(false) })
    }
}

/// Opens the log for appending. Only its owner may read it, because it names all users' files.
fn append_to(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).mode(0o600).open(path)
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
        let text = format!("{}\n", Value::Object(line.0));

        let mut is_failing = self.is_failing.lock();
        let outcome = append_to(&self.path).and_then(|mut file| file.write_all(text.as_bytes()));

        // Report only the first of consecutive failures. Write to standard error directly, because
        // a layer must not emit events itself.
        if let Err(cause) = &outcome
            && !*is_failing
        {
            let _ = writeln!(
                std::io::stderr(),
                "cannot write {}: {}; the audit log is losing lines",
                self.path.display(),
                plain(cause)
            );
        }
        *is_failing = outcome.is_err();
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
