//! Collects the decisions of the metadata leader, and writes them to the metadata in batches.
//!
//! No decision waits for its event. So a leader that fails can lose the events of its last second. The events of an
//! operator's commands do not pass through here once the cluster has the second format level.

use dfs_core::limit::{EVENTS_KEPT_MAX, EVENTS_PAGE_MAX};
use dfs_core::meta::RecordEvents;
use dfs_core::wire::metadata::{Decision, Event};
use dfs_engine::raft::RaftHandle;
use dfs_transport::lock::Mutex;
use dfs_transport::world::WallClock;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const WRITE_INTERVAL: Duration = Duration::from_secs(1);

/// The events that are not written yet. Clones share them.
#[derive(Clone)]
pub struct EventLog {
    clock: Arc<dyn WallClock>,
    waiting: Arc<Mutex<Vec<Event>>>,
}

impl EventLog {
    /// Creates an empty log.
    #[must_use]
    pub fn new(clock: Arc<dyn WallClock>) -> EventLog {
        EventLog { clock, waiting: Arc::default() }
    }

    /// Adds an event with the present time.
    pub fn add(&self, decision: Decision) {
        let mut waiting = self.waiting.lock();
        let is_counted = waiting.last_mut().is_some_and(|last| last.decision.absorb(&decision));
        if !is_counted && (waiting.len() as u64) < EVENTS_KEPT_MAX {
            waiting.push(Event { at: self.clock.now(), decision });
        }
    }

    /// Drops the waiting events of a leader that has lost its leadership. They would come after those of its successor.
    pub(crate) fn clear(&self) {
        self.waiting.lock().clear();
    }

    /// Writes the events while this node is the leader.
    pub(crate) async fn write(self, raft: RaftHandle) -> Infallible {
        loop {
            sleep(WRITE_INTERVAL).await;
            let mut events = std::mem::take(&mut *self.waiting.lock());
            events.retain(|event| event.decision.level() <= raft.state().level);
            for page in events.chunks(EVENTS_PAGE_MAX) {
                if let Err(refusal) = raft.write(RecordEvents { events: page.to_vec() }).await {
                    tracing::debug!(%refusal, "events were not recorded");
                }
            }
        }
    }
}
