//! Delivers the events of one target: a page of one directory at a time.
//!
//! A page is spread over several connections by path, which keeps the events of each path in order.
//! Its cursor advances once all of them are accepted. After a failure the page is read again, so
//! that a retry obeys the present rights and notifications.

use super::{SYNC_INTERVAL, Waiting, Webhook, body};
use crate::metadata::namespace::MetadataParts;
use dfs_core::limit::backoff::Backoff;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::checksum::Digest;
use dfs_core::types::name::NameBytes;
use dfs_core::wire::metadata::DeliveryFault;
use dfs_engine::raft::{RaftHandle, RaftState};
use dfs_metadata::{self as meta, Delivered, DeliveryCursor, DeliveryPage, RecordDelivery};
use futures_util::future::{BoxFuture, FutureExt, join_all, select_all};
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

/// The number of requests that a target gets at once.
const CONNECTIONS: usize = 8;
/// The pauses between the attempts to deliver a page.
const RETRY: Backoff = Backoff::new(250, 20_000);
/// Maximum number of cursors in one log entry. Each can have two long paths.
const CURSORS_PER_ENTRY_MAX: usize = 24;

/// The events of one directory for one target.
struct Stream {
    cursor: DeliveryCursor,
    is_saved: bool,
    changes: watch::Receiver<()>,
    /// When to read the next page. Absent until the feed changes.
    due: Option<Instant>,
    failures: u32,
    waiting: Option<Waiting>,
    /// What the target has accepted of a page that has failed, so that a retry leaves it out.
    accepted: BTreeSet<Digest>,
}

struct Delivery<'a> {
    node: &'a MetadataParts,
    /// Waits until the caches of mounts show a change, but does not recall their deferred changes.
    raft: RaftHandle,
    webhook: &'a Webhook,
    streams: BTreeMap<NameBytes, Stream>,
}

/// Delivers a target's events whenever this node is the leader.
pub(super) async fn deliver(node: &MetadataParts, webhook: Webhook) {
    let raft = node.raft.clone().ignoring_delegations();
    let mut delivery = Delivery { node, raft, webhook: &webhook, streams: BTreeMap::new() };

    while node.raft.states().wait_for(RaftState::leads).await.is_ok() {
        let Err(refusal) = delivery.run().await;
        tracing::debug!(%refusal, "the delivery of events was interrupted");
        if !node.raft.is_leader() {
            delivery.streams.clear();
            webhook.set_waiting(None);
        }
        sleep(SYNC_INTERVAL).await;
    }
}

impl Delivery<'_> {
    async fn run(&mut self) -> Result<!, Refusal> {
        self.raft.read_index().await?;
        let mut edits = self.node.deliveries.edits.subscribe();
        let mut sync_at = Instant::now();

        loop {
            let now = Instant::now();
            if now >= sync_at {
                self.synchronise().await?;
                sync_at = now + SYNC_INTERVAL;
            }

            // Serve the directory that has waited longest.
            let mut first = (sync_at, None);
            for (directory, stream) in &mut self.streams {
                if stream.changes.has_changed().unwrap_or(true) {
                    stream.due.get_or_insert(now);
                }
                if let Some(due) = stream.due.filter(|due| *due < first.0) {
                    first = (due, Some(directory));
                }
            }
            if let (due, Some(directory)) = first
                && due <= Instant::now()
            {
                let directory = directory.clone();
                self.advance(directory).await?;
                continue;
            }

            let timer = sleep_until(first.0).boxed();
            let idle = self.streams.values_mut().filter(|stream| stream.due.is_none());
            let changes = idle.map(|stream| -> BoxFuture<'_, ()> {
                Box::pin(async move {
                    let _ = stream.changes.changed().await;
                    stream.due = Some(Instant::now());
                })
            });
            tokio::select! {
                biased;
                _ = edits.changed() => sync_at = now,
                _ = select_all(changes.chain([timer])) => {}
            }
        }
    }

    /// Saves the cursors that have advanced, and follows the changes of the notifications.
    async fn synchronise(&mut self) -> Result<(), Refusal> {
        self.raft.check_leadership()?;
        let unsaved = self.streams.iter().filter(|(_, stream)| !stream.is_saved);
        let unsaved =
            Vec::from_iter(unsaved.map(|(name, stream)| (name.clone(), stream.cursor.clone())));
        for cursors in unsaved.chunks(CURSORS_PER_ENTRY_MAX) {
            self.record(Delivered::Events(cursors.to_vec())).await?;
        }

        let target = self.webhook.settings().name.clone();
        let stored =
            self.raft.read_local(move |view| meta::delivery_cursors(view, &target)).await?;
        let mut known = std::mem::take(&mut self.streams);
        for (directory, cursor) in stored {
            // A later stored cursor comes from another leader, or from a new notification.
            let stream = match known.remove(&directory) {
                Some(stream) if stream.cursor.feed >= cursor.feed => {
                    Stream { is_saved: true, ..stream }
                }
                _ => Stream {
                    cursor,
                    is_saved: true,
                    changes: self.raft.feed_changes(&directory),
                    due: Some(Instant::now()),
                    failures: 0,
                    waiting: None,
                    accepted: BTreeSet::new(),
                },
            };
            self.streams.insert(directory, stream);
        }
        self.publish();
        Ok(())
    }

    async fn record(&self, delivered: Delivered) -> Result<(), Refusal> {
        let target = self.webhook.settings().name.clone();
        self.raft.clone().without_barriers().write(RecordDelivery { target, delivered }).await
    }

    /// Shows the oldest event that waits, preferring one whose delivery has failed.
    fn publish(&self) {
        let waiting = self.streams.values().filter_map(|stream| stream.waiting.as_ref());
        let oldest = waiting.min_by_key(|waiting| (waiting.fault.is_none(), waiting.since));
        self.webhook.set_waiting(oldest.cloned());
    }

    fn stream(&mut self, directory: &NameBytes) -> &mut Stream {
        self.streams.get_mut(directory).expect("only `synchronise` removes streams")
    }

    /// Reads and sends the next page of a directory, and decides when its turn comes again.
    async fn advance(&mut self, directory: NameBytes) -> Result<(), Refusal> {
        self.raft.check_leadership()?;
        self.raft.check_history()?;
        let stream = self.stream(&directory);
        stream.changes.mark_unchanged();
        stream.due.get_or_insert_with(Instant::now);

        let (name, cursor) = (directory.clone(), stream.cursor.clone());
        let target = self.webhook.settings().name.clone();
        let read = move |view: &_| meta::next_delivery(view, &target, &name, &cursor);
        let page = self.raft.read_unconfirmed(move |view| read(view)).await?;

        let world = self.node.endpoint.world();
        let oldest =
            page.as_ref().ok().and_then(|page| page.notices.first()).map(|notice| notice.at);
        let new = Waiting { since: world.wall_clock.now(), fault: None };
        let waiting = self.stream(&directory).waiting.get_or_insert(new);
        waiting.since = oldest.unwrap_or(waiting.since);
        self.publish();

        let outcome = match page {
            Ok(page) => self.send(&directory, &page).await.map(|()| page),
            Err(user) => Err(DeliveryFault::Owner(user)),
        };
        if outcome.as_ref().is_ok_and(|page| page.gap.is_some()) {
            tracing::warn!(target = self.webhook.settings().name, "a target has missed events");
            self.record(Delivered::Gap).await?;
        }

        let stream = self.stream(&directory);
        match outcome {
            Ok(page) => {
                stream.is_saved &= page.next == stream.cursor;
                stream.cursor = page.next;
                stream.due = page.more.then(Instant::now);
                stream.failures = 0;
                stream.accepted.clear();
                let since =
                    stream.waiting.take().filter(|_| page.more).map(|waiting| waiting.since);
                stream.waiting = since.map(|since| Waiting { since, fault: None });
            }
            Err(fault) => {
                stream.failures += 1;
                let pause = RETRY.after(stream.failures, world.entropy.number());
                stream.due = Some(Instant::now() + pause);
                stream.waiting.iter_mut().for_each(|waiting| waiting.fault = Some(fault.clone()));
            }
        }
        self.publish();
        Ok(())
    }

    /// Sends a page's events and then its gap, so that a retry does not repeat the gap.
    async fn send(
        &mut self,
        directory: &NameBytes,
        page: &DeliveryPage,
    ) -> Result<(), DeliveryFault> {
        let webhook = self.webhook;
        let now = self.node.endpoint.world().wall_clock.now();
        let accepted = &mut self.stream(directory).accepted;

        let mut queues: [Vec<_>; CONNECTIONS] = Default::default();
        for notice in &page.notices {
            let connection = usize::from(Digest::of(&notice.path).0[0]) % CONNECTIONS;
            let records = notice.notifications.iter().map(|notification| (notice, &**notification));
            queues[connection]
                .extend(records.filter(|record| {
                    accepted.is_empty() || !accepted.contains(&digest_of(record))
                }));
        }

        let send_queue = async |connection: usize| {
            let mut sent = 0;
            for batch in queues[connection].chunks(webhook.settings().batch.into()) {
                if let Err(fault) = webhook.post_json(&body::message(batch)).await {
                    return (sent, Some(fault));
                }
                webhook.count_delivered(batch.len());
                sent += batch.len();
            }
            (sent, None)
        };
        let results = join_all((0..CONNECTIONS).map(send_queue)).await;

        let outcome = match (results.iter().find_map(|(_, fault)| fault.clone()), page.gap) {
            (Some(fault), _) => Err(fault),
            (None, Some(reason)) => webhook.post_json(&body::gap(directory, reason, now)).await,
            (None, None) => Ok(()),
        };
        if outcome.is_err() {
            for (queue, (sent, _)) in queues.iter().zip(results) {
                accepted.extend(queue[..sent].iter().map(digest_of));
            }
        }
        outcome
    }
}

fn digest_of(
    (notice, notification): &(&meta::ObjectNotice, &dfs_core::model::Notification),
) -> Digest {
    Digest::of(body::record(notice, notification).to_string().as_bytes())
}
