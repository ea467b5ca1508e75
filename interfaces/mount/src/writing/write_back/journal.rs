//! Makes small syncs durable in a [journal](dfs_core::journal), and folds and returns journals.
//!
//! Each journal has a task, which opens and ends it. That task needs the file's write lock only
//! while there are unfolded records. So a change that the leader holds back for the journal, such
//! as a rename, must [fold](WriteBack::fold) first, and can then keep the lock.

use super::WriteBack;
use crate::context::Context;
use crate::error::WriteBackError;
use crate::inode::{Inode, WriteLock};
use crate::limit::{FOLD_INTERVAL, JOURNAL_PAUSE, JOURNALS_MAX};
use crate::state::SyncStep;
use crate::writing::Durability;
use dfs_client::{InodeId, JournalWriter, SessionId, Source};
use dfs_core::journal::RecordedChange;
use dfs_core::model::JournalId;
use dfs_core::types::id::DelegationId;
use dfs_core::types::task::TaskName;
use dfs_core::wire::metadata::{Recall, Recalls};
use parking_lot::Mutex;
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// The journals of a mount, from the request for each until its return.
#[derive(Default)]
pub(super) struct Journals(Mutex<BTreeMap<InodeId, Arc<Slot>>>);

/// One file's journal.
#[derive(Default)]
struct Slot {
    /// Absent while a record is written, and after a failure.
    writer: Mutex<Option<JournalWriter>>,
    delegation: OnceLock<DelegationId>,
    /// Set once the journal must end, to the time for which the file gets no new one.
    end: watch::Sender<Option<Duration>>,
}

impl Slot {
    fn end(&self, pause: Duration) {
        self.end.send_modify(|end| *end = Some(pause).max(*end));
    }
}

impl Journals {
    /// Creates the table, and lets the leader's recalls end its journals.
    pub(super) fn new(context: &Context) -> Arc<Journals> {
        let journals = Arc::<Journals>::default();
        let table = Arc::downgrade(&journals);
        context.leases.on_recalls(Box::new(move |recalls| {
            if let Some(journals) = table.upgrade() {
                journals.handle_recalls(recalls);
            }
        }));
        journals
    }

    fn handle_recalls(&self, recalls: &Recalls) {
        for slot in self.0.lock().values() {
            // A recall can arrive before its grant.
            let is_own = |recall: &Recall| match recall {
                Recall::Delegation(id) => slot.delegation.get().is_none_or(|own| own == id),
                _ => false,
            };
            if !matches!(recalls, Recalls::Listed { recalls, .. } if !recalls.iter().any(is_own)) {
                slot.end(Duration::ZERO);
            }
        }
    }

    fn get(&self, inode: &Inode) -> Option<Arc<Slot>> {
        self.0.lock().get(&inode.id).cloned()
    }
}

/// Ends a journal if its record fails, or if a signal cancels the sync.
struct RecordInFlight<'a>(&'a Slot);

impl Drop for RecordInFlight<'_> {
    fn drop(&mut self) {
        if self.0.writer.lock().is_none() {
            self.0.end(JOURNAL_PAUSE);
        }
    }
}

impl WriteBack {
    /// Makes a file's changes durable and visible like [`WriteBack::store`], in its journal if possible.
    pub async fn sync(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        lock: WriteLock,
    ) -> Result<WriteLock, Errno> {
        if self.try_journal(inode).await {
            return Ok(lock);
        }
        self.store_with(inode, lock, Durability::Stored).await
    }

    /// Like [`WriteBack::store_with`], but a file that has records gets another instead of a fold.
    pub(in crate::writing) async fn store_or_record(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        lock: WriteLock,
        durability: Durability,
    ) -> Result<WriteLock, Errno> {
        let has_records = inode.state.lock().journal().unfolded().is_some();
        if has_records && self.try_journal(inode).await {
            return Ok(lock);
        }
        self.store_with(inode, lock, durability).await
    }

    /// Returns true if the journal has made all pending changes durable.
    async fn try_journal(self: &Arc<Self>, inode: &Arc<Inode>) -> bool {
        // A record must not pass the queued changes that a commit would follow.
        let context = &self.context;
        let follows_queue = if context.writes_back() {
            !context.queue.is_empty()
        } else {
            context.queue.is_queued(inode.cluster_id())
        };
        let is_allowed = context.settings.delegations.is_some()
            && !context.is_stopping()
            && !follows_queue
            && context.session.check(inode.pending_session()).is_ok()
            && self.losses.check_subqueue(inode.subqueue()).is_ok();
        if !is_allowed {
            return false;
        }

        let slot = self.journals.get(inode);
        let next_record = slot.as_ref().and_then(|slot| {
            let writer = slot.writer.lock().take()?;
            let next_record = writer.is_usable().then(|| writer.next_record());
            if next_record.is_none() {
                slot.end(if writer.is_full() { Duration::ZERO } else { JOURNAL_PAUSE });
            }
            *slot.writer.lock() = Some(writer);
            next_record
        });

        let step = inode.state.lock().journal().plan_sync(next_record, Instant::now());
        match (step, slot) {
            (SyncStep::Done, _) => return true,
            (SyncStep::Record(change), Some(slot)) => {
                return Box::pin(self.write_record(inode, &slot, change)).await.is_some();
            }
            (SyncStep::CommitAndOpen(session), None) => self.start_journal(inode, session),
            (SyncStep::CommitAndReturn, Some(slot)) => slot.end(Duration::ZERO),
            _ => {}
        }
        false
    }

    async fn write_record(&self, inode: &Inode, slot: &Slot, change: RecordedChange) -> Option<()> {
        let _in_flight = RecordInFlight(slot);
        let writer = slot.writer.lock().take()?;

        let mut source = self.source(&inode.state.lock(), &change.ranges);
        let mut data = Vec::new();
        while let bytes = source.read(usize::MAX).await.ok()?
            && !bytes.is_empty()
        {
            data.extend_from_slice(&bytes);
        }

        let base = change.base;
        let writer = writer.write(change, data).await?;
        *slot.writer.lock() = Some(writer);
        inode.state.lock().journal().handle_acknowledged(base);
        Some(())
    }

    fn start_journal(self: &Arc<Self>, inode: &Arc<Inode>, session: Option<SessionId>) {
        let slot = Arc::<Slot>::default();
        {
            let mut slots = self.journals.0.lock();
            if slots.len() >= JOURNALS_MAX {
                return;
            }
            slots.insert(inode.id, Arc::clone(&slot));
        }

        let write_back = Arc::clone(self);
        let inode = Arc::clone(inode);
        self.context.world.scope.spawn_transient(TaskName::FileJournal, async move {
            Box::pin(write_back.run_journal(&inode, &slot, session)).await;
            write_back.journals.0.lock().remove(&inode.id);
        });
    }

    /// Opens a journal, folds it regularly, and returns it.
    async fn run_journal(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        slot: &Slot,
        session: Option<SessionId>,
    ) {
        let leases = &self.context.leases;
        let Ok(Some(writer)) = leases.open_journal(inode.cluster_id(), session).await else {
            return inode.state.lock().journal().stop(Instant::now() + JOURNAL_PAUSE);
        };
        let journal = writer.id();
        slot.delegation.get_or_init(|| writer.delegation());
        *slot.writer.lock() = Some(writer);
        inode.state.lock().journal().handle_opened(journal, session, Instant::now());

        let mut end = slot.end.subscribe();
        while timeout(FOLD_INTERVAL, end.wait_for(Option::is_some)).await.is_err() {
            self.fold_in_background(inode).await;
            let mut state = inode.state.lock();
            if state.journal().open().is_none() || state.journal().is_idle(Instant::now()) {
                break;
            }
        }

        let pause = slot.end.borrow().unwrap_or_default();
        inode.state.lock().journal().stop(Instant::now() + pause);
        while !self.fold_in_background(inode).await {
            sleep(FOLD_INTERVAL).await;
        }

        // If this fails, the leader ends the journal by itself.
        slot.writer.lock().take();
        let _ = leases.end_journal(journal, false).await;
    }

    /// Folds a file's records, unless a failed commit waits for its retry. Returns true if none is left.
    async fn fold_in_background(self: &Arc<Self>, inode: &Arc<Inode>) -> bool {
        let is_folded = || inode.state.lock().journal().unfolded().is_none();
        if !is_folded() {
            let lock = self.losses.lock_inode(inode).await;
            if inode.store_error().is_none() {
                drop(self.store_records(inode, lock).await);
            }
        }
        is_folded()
    }

    /// Stores a file's unfolded records, before a change that no record can describe.
    pub async fn fold(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        lock: WriteLock,
    ) -> Result<WriteLock, Errno> {
        let lock = self.store_records(inode, lock).await?;
        inode.state.lock().journal().interrupt();
        Ok(lock)
    }

    async fn store_records(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        lock: WriteLock,
    ) -> Result<WriteLock, Errno> {
        self.replay_orphaned(inode).await?;
        let has_records = inode.state.lock().journal().unfolded().is_some();
        if has_records { Box::pin(self.store_early(inode, lock)).await } else { Ok(lock) }
    }

    /// Waits for the replay of records whose bytes the mount has dropped.
    pub async fn replay_orphaned(&self, inode: &Inode) -> Result<(), Errno> {
        let Some(journal) = inode.state.lock().journal().orphaned() else { return Ok(()) };
        Ok(Box::pin(self.replay(inode, journal)).await?)
    }

    /// Has the leader replay a journal, and drops the pending changes that this has stored.
    pub(super) async fn replay(
        &self,
        inode: &Inode,
        journal: JournalId,
    ) -> Result<(), WriteBackError> {
        let replayed = self.context.leases.end_journal(journal, true).await?;
        let mut state = inode.state.lock();
        if state.journal().unfolded() == Some(journal) {
            state.journal().handle_replayed(replayed, Instant::now());
        }
        Ok(())
    }

    /// Returns all journals whose records are folded, so that nobody waits for them after an unmount.
    pub async fn end_journals(&self) {
        let slots: Vec<_> = self.journals.0.lock().values().cloned().collect();
        let mut ends = Vec::new();
        for slot in slots {
            slot.end(JOURNAL_PAUSE);
            ends.push(slot.end.subscribe());
        }

        // Each channel closes when its task has ended.
        let wait = async {
            for mut end in ends {
                while end.changed().await.is_ok() {}
            }
        };
        let _ = timeout(JOURNAL_PAUSE, wait).await;
    }
}
