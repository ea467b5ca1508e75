//! The steps of a demo, with their start times and durations.

use crate::view::output::{note, print};
use crate::view::table::Table;
use dfs_client::failure::Failure;
use dfs_client::report::moment::span;
use std::time::Duration;
use tokio::time::Instant;

pub struct Journal {
    started: Instant,
    steps: Vec<JournalStep>,
}

struct JournalStep {
    at: Duration,
    name: &'static str,
    text: String,
    took: Duration,
}

impl Journal {
    pub fn start() -> Journal {
        Journal { started: Instant::now(), steps: Vec::new() }
    }

    /// Adds a step of the demo that began at `started` and ends now.
    pub fn add(&mut self, name: &'static str, text: impl Into<String>, started: Instant) {
        let step = JournalStep { at: started - self.started, name, text: text.into(), took: started.elapsed() };
        note(format_args!("{name}: {}", step.text));
        self.steps.push(step);
    }

    pub fn print(&self) -> Result<(), Failure> {
        print(format_args!("\n{}", self.table()))
    }

    fn table(&self) -> Table<4> {
        let mut table = Table::new([">AT", "STEP", ">TOOK", "RESULT"]);
        for JournalStep { at, name, text, took } in &self.steps {
            table.row([&format_args!("{:.1} s", at.as_secs_f64()), name, &span(*took), text]);
        }
        table
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_step_has_its_time() {
        let mut journal = Journal::start();
        let started = Instant::now();
        tokio::time::advance(Duration::from_millis(1500)).await;
        journal.add("start", "3 + 3", started);
        journal.add("list", "a file", Instant::now());
        assert_eq!(
            journal.table().to_string(),
            "   AT  STEP    TOOK  RESULT\n0.0 s  start  1.5 s  3 + 3\n1.5 s  list    0 ms  a file\n"
        );
    }
}
