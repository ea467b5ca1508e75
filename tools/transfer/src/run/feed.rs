//! Lets a scan read ahead of the planner.

use crate::entry::Entry;
use crate::scan::Scan;
use dfs_client::failure::Failure;
use dfs_transport::world::World;
use std::collections::VecDeque;
use tokio::sync::mpsc;

/// Number of pages of entries that a scan may read ahead of the planner.
const PAGES_AHEAD: usize = 4;

/// The entries of a scan that runs ahead of the planner.
pub(super) struct Feed {
    pages: mpsc::Receiver<Vec<Entry>>,
    entries: VecDeque<Entry>,
    is_complete: bool,
}

impl Feed {
    /// Returns a queue of scanned entries, and the future that runs `scan` to fill it.
    ///
    /// An empty page marks the end of the tree. `complete` adds the facts that a scan lacks.
    pub(super) fn new(
        world: &World,
        mut scan: Scan,
        complete: impl AsyncFn(&mut [Entry]) -> Result<(), Failure>,
    ) -> (Feed, impl Future<Output = Result<(), Failure>>) {
        let (sender, pages) = mpsc::channel(PAGES_AHEAD);
        let reading = async move {
            loop {
                let mut entries = scan.next_entries(world).await?;
                complete(&mut entries).await?;

                let is_last = entries.is_empty();
                if sender.send(entries).await.is_err() || is_last {
                    return Ok(());
                }
            }
        };

        (Feed { pages, entries: VecDeque::new(), is_complete: false }, reading)
    }

    /// Returns the queue of the next entries, and refills it if it is empty.
    ///
    /// The queue stays empty only at the end of the tree. A failed scan returns an error, so it
    /// never looks complete.
    pub(super) async fn entries(&mut self) -> Result<&mut VecDeque<Entry>, Failure> {
        if self.entries.is_empty() && !self.is_complete {
            self.entries = self.pages.recv().await.ok_or_else(Failure::interrupted)?.into();
            self.is_complete = self.entries.is_empty();
        }
        Ok(&mut self.entries)
    }
}
