//! `Notifier`: sends the events of notifications to their targets. See
//! docs/internals/notifications.md.
//!
//! The actor is one task without messages, in which each target has a loop of its own. So a slow
//! target delays no other. A loop works while this node is the leader, and holds one page of events
//! at a time. No other actor needs it, so it starts late in the supervision tree.

mod body;
mod stream;
mod webhook;

pub use webhook::{Channel, Webhook};

use crate::metadata::namespace::MetadataParts;
use dfs_core::types::time::WallTime;
use dfs_core::wire::metadata::{DeliveryFault, TargetProgress};
use dfs_metadata as meta;
use dfs_transport::lock::Mutex;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

/// How often cursors are saved, and the targets and their directories are read again.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// The progress of each target on this node. Clones share it.
#[derive(Clone, Default)]
pub struct Deliveries {
    targets: Arc<Mutex<BTreeMap<String, TargetState>>>,
    /// Signals that a request has changed a target or a notification.
    pub(crate) edits: watch::Sender<()>,
}

#[derive(Default)]
struct TargetState {
    delivered: u64,
    /// For each [`Channel`], its oldest message that waits.
    waiting: [Option<Waiting>; 2],
}

/// A message that a target has not accepted yet.
#[derive(Clone, Debug)]
pub struct Waiting {
    /// When it arose.
    pub since: WallTime,
    /// Why the last attempt failed, if there was one.
    pub fault: Option<DeliveryFault>,
}

impl Deliveries {
    /// Returns how the delivery to a target is going.
    #[must_use]
    pub fn progress(&self, target: &str, now: WallTime) -> TargetProgress {
        self.targets.lock().get(target).map_or_default(|state| {
            let waiting = || state.waiting.iter().flatten();
            TargetProgress {
                delivered: state.delivered,
                lag: waiting().map(|message| now.since(message.since)).max().unwrap_or_default(),
                fault: waiting().find_map(|message| message.fault.clone()),
            }
        })
    }
}

/// Sends the events of all targets.
pub async fn run(node: MetadataParts) -> ! {
    serve_targets(&node, Channel::Events, |webhook| stream::deliver(&node, webhook)).await
}

/// Runs `serve` for each target at once. If any target changes, it cancels them and starts over.
pub async fn serve_targets<F: Future>(
    node: &MetadataParts,
    channel: Channel,
    serve: impl Fn(Webhook) -> F,
) -> ! {
    let mut states = node.raft.states();
    let mut edits = node.deliveries.edits.subscribe();
    let mut targets = Vec::new();

    loop {
        let served = targets.clone();
        let serving = async {
            join_all(served.into_iter().map(|target| serve(Webhook::new(node, target, channel))))
                .await;
            std::future::pending().await
        };
        let change = async {
            loop {
                match node.raft.look_up_local(meta::open_targets).await {
                    Ok(current) if current != targets => break current,
                    _ => {}
                }
                tokio::select! {
                    biased;
                    _ = edits.changed() => {}
                    _ = async { sleep(SYNC_INTERVAL).await; states.changed().await } => {}
                }
            }
        };

        targets = tokio::select! {
            biased;
            current = change => current,
            never = serving => never,
        };
        node.deliveries.targets.lock().retain(|name, state| {
            state.waiting[channel as usize] = None;
            targets.iter().any(|target: &meta::OpenTarget| target.settings.name == *name)
        });
    }
}
