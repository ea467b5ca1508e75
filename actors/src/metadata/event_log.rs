//! Collects the leader's decisions as events, and writes them to the metadata in batches.
//!
//! A decision takes effect before its event is written, so a leader that crashes can lose the last
//! second of events. The state machine records the events of operator
//! commands itself, and they bypass this log.

use dfs_core::limit::{EVENTS_KEPT_MAX, EVENTS_PAGE_MAX};
use dfs_core::wire::metadata::{Decision, Event};
use dfs_engine::raft::RaftHandle;
use dfs_metadata::RecordEvents;
use dfs_transport::lock::Mutex;
use dfs_transport::world::WallClock;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How often the pending events are written.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);
/// How long an event that a client can provoke is not repeated.
const REPEAT_INTERVAL: Duration = Duration::from_secs(600);
/// Maximum number of such events in that time.
const PROVOKED_EVENTS_MAX: usize = 8;

/// A buffer of events that are not written yet. Clones share the buffer.
#[derive(Clone)]
pub struct EventLog {
    clock: Arc<dyn WallClock>,
    pending: Arc<Mutex<Vec<Event>>>,
    /// The recent events of [`EventLog::add_provoked`].
    provoked: Arc<Mutex<Vec<(Decision, Instant)>>>,
}

impl EventLog {
    /// Creates an empty log.
    #[must_use]
    pub fn new(clock: Arc<dyn WallClock>) -> EventLog {
        EventLog { clock, pending: Arc::default(), provoked: Arc::default() }
    }

    /// Adds an event with the current time. Drops the event if the buffer is full.
    pub fn add(&self, decision: Decision) {
        let mut pending = self.pending.lock();

        // Merge repeats of the same action into the previous event.
        let is_merged = pending.last_mut().is_some_and(|last| last.decision.absorb(&decision));
        if !is_merged && (pending.len() as u64) < EVENTS_KEPT_MAX {
            pending.push(Event { at: self.clock.now(), decision });
        }
    }

    /// Adds an event that a client can provoke at will, unless it or too many others are recent.
    pub fn add_provoked(&self, decision: Decision) {
        let mut provoked = self.provoked.lock();
        provoked.retain(|(_, added_at)| added_at.elapsed() < REPEAT_INTERVAL);

        let is_repeat = provoked.iter().any(|(earlier, _)| *earlier == decision);
        if !is_repeat && provoked.len() < PROVOKED_EVENTS_MAX {
            provoked.push((decision.clone(), Instant::now()));
            self.add(decision);
        }
    }

    /// Drops the pending events when this node loses the leadership.
    ///
    /// If they were written later, they would appear after the next leader's events.
    pub(crate) fn clear(&self) {
        self.pending.lock().clear();
    }

    /// Writes the pending events periodically. Runs while this node is the leader.
    pub(crate) async fn write(self, raft: RaftHandle) -> ! {
        loop {
            sleep(WRITE_INTERVAL).await;

            let events = std::mem::take(&mut *self.pending.lock());

            for page in events.chunks(EVENTS_PAGE_MAX) {
                if let Err(refusal) = raft.write(RecordEvents { events: page.to_vec() }).await {
                    tracing::debug!(%refusal, "failed to record events");
                }
            }
        }
    }
}
