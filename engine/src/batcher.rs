//! Group commit for any kind of work: items that arrive while a batch runs form the next batch.
//!
//! Waking a thread or sending a packet costs more than a small request does. A batch pays that cost
//! only once. Its results also arrive together, so the callers' next steps tend to form a batch
//! again.

use dfs_transport::lock::Mutex;
use dfs_transport::world::Scope;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// A batch with this many items never waits for more.
const FULL_ITEMS: usize = 16;

/// How long a batch waits before it begins.
#[derive(Clone, Copy)]
pub struct BatchWaits {
    /// Maximum time to wait for the previous batch to finish.
    pub turn: Duration,
    /// Maximum additional time to wait for the batch to grow to the size of the previous one.
    ///
    /// A lone caller does not wait, because the previous batch had only one item too.
    pub items: Duration,
}

impl BatchWaits {
    /// Each batch starts as soon as the previous one has finished.
    pub const BACK_TO_BACK: BatchWaits = BatchWaits { turn: Duration::MAX, items: Duration::ZERO };
}

/// Runs batches of items one after the other. Callers limit the number of items.
pub struct Batcher<T> {
    scope: Scope,
    waits: BatchWaits,
    /// The items of the next batch. The batch's task owns them, so killing the scope drops them.
    next: Arc<Mutex<Weak<watch::Sender<Vec<T>>>>>,
    /// Locked while a batch runs. The value is the size of the previous batch.
    turn: Arc<tokio::sync::Mutex<usize>>,
}

impl<T: Send + Sync + 'static> Batcher<T> {
    pub fn new(scope: &Scope, waits: BatchWaits) -> Batcher<T> {
        Batcher { scope: scope.clone(), waits, next: Arc::default(), turn: Arc::default() }
    }

    /// Adds `item` to the next batch, which starts after this call.
    ///
    /// Each batch runs in its own task, and uses the `run` that was passed with its first item.
    pub fn add<F: Future<Output = ()> + Send>(
        &self,
        item: T,
        run: impl FnOnce(Vec<T>) -> F + Send + 'static,
    ) {
        // Join the waiting batch if there is one. Otherwise this item opens a new batch.
        let items = {
            let mut next = self.next.lock();
            if let Some(items) = next.upgrade() {
                return items.send_modify(|items| items.push(item));
            }

            let items = Arc::new(watch::Sender::new(vec![item]));
            *next = Arc::downgrade(&items);
            items
        };

        let next = self.next.clone();
        let turn = self.turn.clone();
        let waits = self.waits;
        self.scope.spawn_request(async move {
            // Wait for the previous batch to release the `turn` lock. If that times out, run
            // without the lock, concurrently with it.
            let mut turn = timeout(waits.turn, turn.lock()).await;

            // The lock's value is the previous batch's size. Wait briefly for this batch to grow as
            // large.
            if let Ok(previous_size) = &mut turn
                && !waits.items.is_zero()
            {
                let target_size = FULL_ITEMS.min(**previous_size);
                let _ = timeout(
                    waits.items,
                    items.subscribe().wait_for(|items| items.len() >= target_size),
                )
                .await;
                **previous_size = items.borrow().len();
            }

            // Close the batch. Later items open the next one.
            *next.lock() = Weak::new();
            run(items.send_replace(Vec::new())).await;
        });
    }

    /// Waits until no batch is running or waiting.
    ///
    /// Ignores batches that started without the lock because [`BatchWaits::turn`] expired.
    pub async fn idle(&self) {
        // A batch holds the `turn` lock while it runs. First let any waiting batch start.
        while self.next.lock().strong_count() > 0 {
            drop(self.turn.lock().await);
            tokio::task::yield_now().await;
        }

        // Then wait for the running batch to finish.
        drop(self.turn.lock().await);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_transport::world::World;
    use tokio::sync::oneshot;
    use tokio::time::{Instant, sleep, sleep_until};

    const MS: Duration = Duration::from_millis(1);

    /// Adds an item at each of `times_ms`, and returns the start time and items of each batch.
    ///
    /// A batch takes 100 ms.
    async fn batches(waits: BatchWaits, times_ms: &[u32]) -> Vec<(u128, Vec<u32>)> {
        let batcher = Batcher::new(&World::production("test").scope, waits);
        let start = Instant::now();
        let batches = Arc::new(Mutex::new(Vec::new()));

        for &time in times_ms {
            sleep_until(start + time * MS).await;
            let batches = batches.clone();
            batcher.add(time, async move |items| {
                batches.lock().push((start.elapsed().as_millis(), items));
                sleep(100 * MS).await;
            });
        }

        batcher.idle().await;
        batches.lock().clone()
    }

    #[tokio::test(start_paused = true)]
    async fn what_arrives_during_a_batch_becomes_the_next_one() {
        // Each item is its arrival time in ms. A batch is (start time, items), and takes 100 ms.
        assert_eq!(
            batches(BatchWaits::BACK_TO_BACK, &[0, 5, 90, 300]).await,
            [(0, vec![0]), (100, vec![5, 90]), (300, vec![300])]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_batch_can_be_overlapped() {
        // Each item is its arrival time in ms. A batch is (start time, items). It takes 100 ms, but
        // the next one waits only 10 ms for it.
        let waits = BatchWaits { turn: 10 * MS, items: Duration::ZERO };
        assert_eq!(
            batches(waits, &[0, 5, 9, 50]).await,
            [(0, vec![0]), (15, vec![5, 9]), (60, vec![50])]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_killed_scope_drops_the_items() {
        let scope = World::production("test").scope;
        let batcher = Batcher::new(&scope, BatchWaits::BACK_TO_BACK);

        // The item is a channel's sender, so the receiver `dropped` completes when the item is
        // dropped.
        let (item, dropped) = oneshot::channel::<()>();
        batcher.add(item, |_| std::future::pending());

        scope.kill();
        assert!(timeout(MS, dropped).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_waits_a_while_for_as_many_items_as_the_last_one_had() {
        // Each item is its arrival time in ms. A batch is (start time, items), and takes 100 ms.
        let waits = BatchWaits { turn: Duration::MAX, items: 10 * MS };
        let expected = [
            (0, vec![0]),
            (100, vec![1, 2]),
            // The previous batch had two items, so this one waits for a second item.
            (304, vec![300, 304]),
            // No second item arrives within 10 ms.
            (510, vec![500]),
            (700, vec![700]),
        ];
        assert_eq!(batches(waits, &[0, 1, 2, 300, 304, 500, 700]).await, expected);
    }
}
