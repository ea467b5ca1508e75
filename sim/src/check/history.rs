//! The history of a run: the clients' file operations and their outcomes, for the linearizability
//! check.
//!
//! Each client records its calls: once before it sends the request, and again when it knows the
//! outcome. If a client disappears, the outcome of its call stays *unknown*.

use dfs_core::types::name::FileName;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A client's operation on a file name. Each upload has a unique content number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Uploads a new file.
    Create {
        content: u64,
    },
    /// Uploads a file that replaces the existing file with this name.
    Overwrite {
        content: u64,
    },
    Delete,
    Read,
    Stat,
    /// Looks for the name in a directory listing.
    List,
}

/// The outcome of an operation, as far as the client knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The write took effect.
    Done,
    /// The upload was refused, because the name already exists or another client has overwritten
    /// the file meanwhile.
    Exists,
    /// The deletion was refused, because the name does not exist.
    NotFound,
    /// The name exists, and its file has the content with this number.
    Found(u64),
    /// The name exists, but the content of its file was not read.
    Present,
    /// The name does not exist.
    Absent,
    /// The operation failed. It has no effect, now or later.
    Failed,
    /// The client does not know the outcome. A write may take effect at any later time, or never.
    Unknown,
}

/// A moment in the history, with its position and time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment {
    /// Position in the sequence of all moments of the history.
    pub order: u64,
    /// Time since the start of the history.
    pub at: Duration,
}

/// One operation by one client, with its timing and outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Call {
    pub client: u64,
    pub operation: Operation,
    /// The outcome of the call. It is unknown until there is a response.
    pub outcome: Outcome,
    /// The moment before the client sent the request.
    pub invoked: Moment,
    /// The moment when the client knew the outcome. `None` if there was no response.
    pub responded: Option<Moment>,
}

/// Identifies a call that has no response yet.
///
/// Pass it to [`History::respond`], or drop it to leave the outcome unknown.
#[derive(Debug)]
#[must_use = "a call without a response is unknown"]
pub struct CallId {
    name: FileName,
    /// The call's index among the calls on `name`.
    index: usize,
}

/// Records the calls of all clients. Clones share the record.
#[derive(Clone, Debug)]
pub struct History(Arc<Mutex<RecordedCalls>>);

#[derive(Debug)]
struct RecordedCalls {
    start: Instant,
    /// Number of moments recorded so far.
    moments: u64,
    calls: BTreeMap<FileName, Vec<Call>>,
}

impl Default for History {
    fn default() -> Self {
        History::new()
    }
}

impl History {
    /// Creates an empty history that begins now, when no file exists.
    pub fn new() -> History {
        History(Arc::new(Mutex::new(RecordedCalls {
            start: Instant::now(),
            moments: 0,
            calls: BTreeMap::new(),
        })))
    }

    /// Records that a client begins an operation.
    pub fn invoke(&self, client: u64, name: &FileName, operation: Operation) -> CallId {
        let mut record = self.lock();
        let invoked = record.moment();
        record.add(
            name,
            Call { client, operation, outcome: Outcome::Unknown, invoked, responded: None },
        )
    }

    /// Records the outcome of a call.
    ///
    /// # Panics
    /// If the operation cannot have this outcome.
    pub fn respond(&self, call: CallId, outcome: Outcome) {
        let mut record = self.lock();
        let responded = record.moment();
        record.respond(&call, outcome, responded);
    }

    /// Returns the current moment, to pass to [`History::observe`] later.
    ///
    /// This is for operations whose file names are only known afterwards, such as listings.
    pub fn moment(&self) -> Moment {
        self.lock().moment()
    }

    /// Records an operation that began at `since` and ends now.
    pub fn observe(
        &self,
        client: u64,
        name: &FileName,
        since: Moment,
        operation: Operation,
        outcome: Outcome,
    ) {
        let mut record = self.lock();
        let responded = record.moment();

        let call =
            Call { client, operation, outcome: Outcome::Unknown, invoked: since, responded: None };
        let call = record.add(name, call);
        record.respond(&call, outcome, responded);
    }

    /// Returns all calls, grouped by file name.
    pub fn calls(&self) -> BTreeMap<FileName, Vec<Call>> {
        self.lock().calls.clone()
    }

    fn lock(&self) -> MutexGuard<'_, RecordedCalls> {
        self.0.lock()
    }
}

impl RecordedCalls {
    /// Returns the current time with the next sequence number.
    fn moment(&mut self) -> Moment {
        self.moments += 1;
        Moment { order: self.moments, at: self.start.elapsed() }
    }

    fn add(&mut self, name: &FileName, call: Call) -> CallId {
        let calls = self.calls.entry(name.clone()).or_default();
        calls.push(call);
        CallId { name: name.clone(), index: calls.len() - 1 }
    }

    fn respond(&mut self, id: &CallId, outcome: Outcome, responded: Moment) {
        let call = self.calls.get_mut(&id.name).and_then(|calls| calls.get_mut(id.index));
        let call = call.expect("the history has recorded the call");
        assert!(
            call.operation.can_have(outcome),
            "{:?} cannot have the outcome {outcome:?}",
            call.operation
        );

        call.outcome = outcome;
        call.responded = Some(responded);
    }
}

impl Operation {
    /// True if the operation may create, replace or remove a file.
    pub fn writes(self) -> bool {
        match self {
            Operation::Create { .. } | Operation::Overwrite { .. } | Operation::Delete => true,
            Operation::Read | Operation::Stat | Operation::List => false,
        }
    }

    fn can_have(self, outcome: Outcome) -> bool {
        match outcome {
            Outcome::Done => self.writes(),
            Outcome::Exists => {
                matches!(self, Operation::Create { .. } | Operation::Overwrite { .. })
            }
            Outcome::NotFound => self == Operation::Delete,
            Outcome::Found(_) | Outcome::Present | Outcome::Absent => !self.writes(),
            Outcome::Failed | Outcome::Unknown => true,
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Operation::Create { content } => write!(f, "create {content}"),
            Operation::Overwrite { content } => write!(f, "overwrite {content}"),
            Operation::Delete => f.write_str("delete"),
            Operation::Read => f.write_str("read"),
            Operation::Stat => f.write_str("stat"),
            Operation::List => f.write_str("list"),
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Outcome::Done => f.write_str("done"),
            Outcome::Exists => f.write_str("refused: exists"),
            Outcome::NotFound => f.write_str("refused: not found"),
            Outcome::Found(content) => write!(f, "found {content}"),
            Outcome::Present => f.write_str("present"),
            Outcome::Absent => f.write_str("absent"),
            Outcome::Failed => f.write_str("failed"),
            Outcome::Unknown => f.write_str("unknown"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name() -> FileName {
        FileName::new("a").unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn calls_are_recorded_with_their_begin_and_end() {
        let history = History::new();
        let recorder = history.clone();
        let create = recorder.invoke(1, &name(), Operation::Create { content: 7 });
        let since = history.moment();

        tokio::time::advance(Duration::from_secs(1)).await;
        let _vanished = history.invoke(2, &name(), Operation::Delete);
        recorder.respond(create, Outcome::Done);
        history.observe(3, &name(), since, Operation::List, Outcome::Present);

        let calls = history.calls().remove(&name()).unwrap();
        let outcomes: Vec<_> = calls.iter().map(|call| (call.client, call.outcome)).collect();
        assert_eq!(outcomes, [(1, Outcome::Done), (2, Outcome::Unknown), (3, Outcome::Present)]);

        // Starts and responses share one sequence of numbers, beginning at 1.
        let orders: Vec<_> = calls
            .iter()
            .map(|call| (call.invoked.order, call.responded.map(|moment| moment.order)))
            .collect();
        assert_eq!(orders, [(1, Some(4)), (3, None), (2, Some(5))]);
        assert_eq!(calls[0].responded.unwrap().at, Duration::from_secs(1));
    }

    #[test]
    #[should_panic(expected = "Delete cannot have the outcome Exists")]
    fn an_impossible_outcome_is_a_bug_of_the_recorder() {
        let history = History::new();
        let call = history.invoke(1, &name(), Operation::Delete);
        history.respond(call, Outcome::Exists);
    }
}
