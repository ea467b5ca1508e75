//! The steps of a demo, with their start times and durations.

use super::NewProgress;
use crate::table::{LayOut, Table};
use dfs_client::report::moment::span;
use dfs_machine::Notes;
use std::time::Duration;
use tokio::time::Instant;

/// Records the steps of the demo, and reports each one as it finishes.
#[derive(Debug)]
pub struct Journal {
    pub(super) notes: Notes,
    pub(super) new_progress: NewProgress,
    started: Instant,
    steps: Vec<JournalStep>,
}

#[derive(Debug)]
struct JournalStep {
    /// When the step began, counted from the start of the demo.
    at: Duration,
    name: &'static str,
    text: String,
    took: Duration,
}

impl Journal {
    /// Creates an empty journal whose clock starts now.
    pub fn start(notes: Notes, new_progress: NewProgress) -> Journal {
        Journal { notes, new_progress, started: Instant::now(), steps: Vec::new() }
    }

    /// Adds a step of the demo that began at `started` and ends now.
    pub fn add(&mut self, name: &'static str, text: impl Into<String>, started: Instant) {
        let step = JournalStep {
            at: started - self.started,
            name,
            text: text.into(),
            took: started.elapsed(),
        };
        self.notes.tell(format_args!("{name}: {}", step.text));
        self.steps.push(step);
    }

    /// Formats the steps as a table.
    pub fn table(&self, lay_out: LayOut) -> String {
        let mut table = Table::new(lay_out, [">AT", "STEP", ">TOOK", "RESULT"]);
        for JournalStep { at, name, text, took } in &self.steps {
            table.row([&format_args!("{:.1} s", at.as_secs_f64()), name, &span(*took), text]);
        }
        table.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_step_has_its_time() {
        // The two closures discard the messages and the progress display.
        let mut journal = Journal::start(dfs_machine::Notes(|_| ()), |_, _| Box::new(()));
        let started = Instant::now();
        tokio::time::advance(Duration::from_millis(1500)).await;
        journal.add("start", "3 + 3", started);
        journal.add("list", "a file", Instant::now());

        assert_eq!(
            journal.table(crate::table::plain),
            "AT  STEP  TOOK  RESULT\n0.0 s  start  1.5 s  3 + 3\n1.5 s  list  0 ms  a file\n"
        );
    }
}
