//! Group commit for any kind of work: what arrives while a batch runs becomes the next batch.
//!
//! Waking a thread or sending a packet costs more than a small request does. A batch pays for it once, and its results arrive
//! together, so the next step is a batch too.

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
    /// Maximum time to wait for the end of the batch before.
    pub turn: Duration,
    /// Maximum further time to wait for as many items as that batch had. So a caller who stays alone does not wait.
    pub items: Duration,
}

impl BatchWaits {
    /// Each batch begins as soon as the one before has ended.
    pub const BACK_TO_BACK: BatchWaits = BatchWaits { turn: Duration::MAX, items: Duration::ZERO };
}

/// Runs batches of items one after the other. Callers limit the number of items.
pub struct Batcher<T> {
    scope: Scope,
    waits: BatchWaits,
    /// The items of the next batch. They belong to its task, so that they are dropped if the scope is killed.
    next: Arc<Mutex<Weak<watch::Sender<Vec<T>>>>>,
    /// The number of items of the last batch. Locked while a batch runs.
    turn: Arc<tokio::sync::Mutex<usize>>,
}

impl<T: Send + Sync + 'static> Batcher<T> {
    pub fn new(scope: &Scope, waits: BatchWaits) -> Batcher<T> {
        Batcher { scope: scope.clone(), waits, next: Arc::default(), turn: Arc::default() }
    }

    /// Adds `item` to a batch that begins after this call. The batch runs in a task of its own, with the `run` of its first item.
    pub fn add<F: Future<Output = ()> + Send>(&self, item: T, run: impl FnOnce(Vec<T>) -> F + Send + 'static) {
        let items = {
            let mut next = self.next.lock();
            if let Some(items) = next.upgrade() {
                return items.send_modify(|items| items.push(item));
            }
            let items = Arc::new(watch::Sender::new(vec![item]));
            *next = Arc::downgrade(&items);
            items
        };
        let (next, turn, waits) = (self.next.clone(), self.turn.clone(), self.waits);
        self.scope.spawn_request(async move {
            let mut turn = timeout(waits.turn, turn.lock()).await;
            if let Ok(last) = &mut turn
                && !waits.items.is_zero()
            {
                let wanted = FULL_ITEMS.min(**last);
                let _ = timeout(waits.items, items.subscribe().wait_for(|items| items.len() >= wanted)).await;
                **last = items.borrow().len();
            }
            *next.lock() = Weak::new();
            run(items.send_replace(Vec::new())).await;
        });
    }

    /// Waits until no batch runs or waits, apart from those that began without their turn.
    pub async fn idle(&self) {
        while self.next.lock().strong_count() > 0 {
            drop(self.turn.lock().await);
            tokio::task::yield_now().await;
        }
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

    /// Adds items at these times. Returns each batch, which takes 100 ms, with the time of its start.
    async fn batches(waits: BatchWaits, times_ms: &[u32]) -> Vec<(u128, Vec<u32>)> {
        let batcher = Batcher::new(&World::production("test").scope, waits);
        let (begun, batches) = (Instant::now(), Arc::new(Mutex::new(Vec::new())));
        for &time in times_ms {
            sleep_until(begun + time * MS).await;
            let batches = batches.clone();
            batcher.add(time, async move |items| {
                batches.lock().push((begun.elapsed().as_millis(), items));
                sleep(100 * MS).await;
            });
        }
        batcher.idle().await;
        batches.lock().clone()
    }

    #[tokio::test(start_paused = true)]
    async fn what_arrives_during_a_batch_becomes_the_next_one() {
        assert_eq!(
            batches(BatchWaits::BACK_TO_BACK, &[0, 5, 90, 300]).await,
            [(0, vec![0]), (100, vec![5, 90]), (300, vec![300])]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_batch_can_be_overlapped() {
        let waits = BatchWaits { turn: 10 * MS, items: Duration::ZERO };
        assert_eq!(batches(waits, &[0, 5, 9, 50]).await, [(0, vec![0]), (15, vec![5, 9]), (60, vec![50])]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_killed_scope_drops_the_items() {
        let scope = World::production("test").scope;
        let (batcher, (item, dropped)) = (Batcher::new(&scope, BatchWaits::BACK_TO_BACK), oneshot::channel::<()>());
        batcher.add(item, |_| std::future::pending());
        scope.kill();
        assert!(timeout(MS, dropped).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_waits_a_while_for_as_many_items_as_the_last_one_had() {
        let waits = BatchWaits { turn: Duration::MAX, items: 10 * MS };
        let expected = [(0, vec![0]), (100, vec![1, 2]), (304, vec![300, 304]), (510, vec![500]), (700, vec![700])];
        assert_eq!(batches(waits, &[0, 1, 2, 300, 304, 500, 700]).await, expected);
    }
}
