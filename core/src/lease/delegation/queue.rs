//! Orders a mount's deferred changes, and decides when they are uploaded and sent.
//!
//! Each change is in a *subqueue*. A subqueue sends its changes in order, with one batch in flight,
//! so the cluster always has a prefix of them. Subqueues are independent, because changes that
//! conflict are never queued in different ones. A change that is not deferred is *direct*.

use super::{ChangeNumber, ChangeScope};
use crate::limit::{
    BATCH_CHANGES_MAX, COMMAND_BYTES_MAX, CREATION_DELAY, METADATA_WORK_MS, WRITE_BACK_DELAY,
};
use crate::model::DelegationMode;
use crate::types::id::{DelegationId, InodeId};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

#[cfg(test)]
mod tests;

/// Maximum estimated size of a batch's changes, in bytes.
pub const BATCH_BYTES_MAX: usize = COMMAND_BYTES_MAX / 2;
/// How long a direct change without a reply may still be applied.
const UNDECIDED_TIME: Duration = Duration::from_millis(METADATA_WORK_MS);
/// Maximum number of such changes that are tracked one by one.
const UNDECIDED_CHANGES_MAX: usize = 64;

/// Identifies a sequence of changes that reach the cluster in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SubqueueId(pub u32);

/// A deferred change. `P` is the data with which its owner sends it.
#[derive(Debug)]
pub struct QueuedChange<P> {
    /// Its subqueue.
    pub subqueue: SubqueueId,
    /// What it touches.
    pub scope: ChangeScope,
    /// The delegation under which it was deferred.
    pub delegation: DelegationId,
    /// Its estimated size in a log entry, in bytes.
    pub bytes: usize,
    /// The owner's data.
    pub payload: P,
}

/// Identifies one upload of a change's content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UploadTicket {
    /// The change.
    pub change: ChangeNumber,
    /// True if all earlier changes of the subqueue were stored when the upload began.
    pub is_first: bool,
    serial: u64,
}

/// The leading changes of a subqueue, which are in flight until [`Subqueues::end_batch`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubqueueBatch {
    /// The subqueue.
    pub subqueue: SubqueueId,
    /// The changes, in order.
    pub changes: Vec<ChangeNumber>,
}

/// For some subqueues, the last change that somebody waits for.
#[derive(Clone, Debug, Default)]
pub struct SubqueueBarrier(BTreeMap<SubqueueId, ChangeNumber>);

/// Identifies a running direct change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DirectId(u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Readiness {
    NeedsUpload,
    Uploading(UploadTicket),
    Ready,
    Lost,
}

#[derive(Debug)]
struct QueueEntry<P> {
    change: QueuedChange<P>,
    readiness: Readiness,
    queued_at: Duration,
    is_awaited: bool,
    was_sent: bool,
}

#[derive(Debug, Default)]
struct Subqueue {
    changes: VecDeque<ChangeNumber>,
    is_sending: bool,
    last_reply_at: Duration,
    paused_until: Duration,
    /// True after an upload has failed, until the upload of the subqueue's first change succeeds.
    uploads_only_first: bool,
}

/// All deferred changes of a mount, and the direct ones that limit what can be deferred.
#[derive(Debug)]
pub struct Subqueues<P> {
    mode: DelegationMode,
    entries: BTreeMap<ChangeNumber, QueueEntry<P>>,
    subqueues: BTreeMap<SubqueueId, Subqueue>,
    direct_changes: BTreeMap<DirectId, ChangeScope>,
    /// Direct changes that got no reply, each with the time until which it may be applied.
    undecided_changes: Vec<(ChangeScope, Duration)>,
    last_serial: u64,
}

impl<P> Subqueues<P> {
    /// Creates an empty queue.
    #[must_use]
    pub fn new(mode: DelegationMode) -> Subqueues<P> {
        Subqueues {
            mode,
            entries: BTreeMap::new(),
            subqueues: BTreeMap::new(),
            direct_changes: BTreeMap::new(),
            undecided_changes: Vec::new(),
            last_serial: 0,
        }
    }

    /// Returns true if programs do not wait for their changes, so that a loss stops a whole
    /// subqueue.
    #[must_use]
    pub fn is_write_back(&self) -> bool {
        self.mode == DelegationMode::WriteBack
    }

    /// Returns the number of deferred changes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns true if nothing is deferred.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the deferred changes, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = (ChangeNumber, &QueuedChange<P>)> {
        self.entries.iter().map(|(number, entry)| (*number, &entry.change))
    }

    /// Returns the changes whose content is not uploaded yet.
    pub fn awaiting_upload(&self) -> impl Iterator<Item = &QueuedChange<P>> {
        let entries = self.entries.values().filter(|entry| {
            matches!(entry.readiness, Readiness::NeedsUpload | Readiness::Uploading(_))
        });
        entries.map(|entry| &entry.change)
    }

    /// Returns a change, unless it was removed.
    pub fn get_mut(&mut self, number: ChangeNumber) -> Option<&mut QueuedChange<P>> {
        self.entries.get_mut(&number).map(|entry| &mut entry.change)
    }

    /// Returns true if no direct change and no other subqueue keeps a change from being deferred.
    #[must_use]
    pub fn admits(&self, subqueue: SubqueueId, scope: &ChangeScope, now: Duration) -> bool {
        let undecided = self.undecided_changes.iter().filter(|(_, until)| now < *until);
        let mut direct = self.direct_changes.values().chain(undecided.map(|(scope, _)| scope));
        let other_subqueues = self.subqueues.iter().filter(|(id, _)| **id != subqueue);
        let mut foreign = other_subqueues.flat_map(|(_, subqueue)| &subqueue.changes);

        !direct.any(|direct| direct.excludes(scope))
            && !foreign.any(|number| self.entries[number].change.scope.conflicts_with(scope))
    }

    /// Appends an [admitted](Subqueues::admits) change to its subqueue.
    pub fn push(&mut self, change: QueuedChange<P>, now: Duration) -> ChangeNumber {
        let number = ChangeNumber(self.next_serial());
        self.subqueues.entry(change.subqueue).or_default().changes.push_back(number);

        let entry = QueueEntry {
            change,
            readiness: Readiness::Ready,
            queued_at: now,
            is_awaited: false,
            was_sent: false,
        };
        self.entries.insert(number, entry);
        number
    }

    /// Returns the change into which the subqueue's next one may be folded.
    ///
    /// A change that was ever sent must stay as it is: its retry may get the first one's result.
    #[must_use]
    pub fn foldable(&self, subqueue: SubqueueId) -> Option<ChangeNumber> {
        let number = *self.subqueues.get(&subqueue)?.changes.back()?;
        let entry = &self.entries[&number];
        (!entry.was_sent && !entry.is_awaited).then_some(number)
    }

    /// Records that a change has new content, or has lost its upload. Voids a running upload.
    pub fn reset_upload(&mut self, number: ChangeNumber, has_content: bool) {
        let readiness = if has_content { Readiness::NeedsUpload } else { Readiness::Ready };
        self.set_readiness(number, readiness);
    }

    /// Starts the upload that is nearest to the front of its subqueue, if any may start.
    pub fn next_upload(&mut self, now: Duration) -> Option<UploadTicket> {
        let running_subqueues =
            self.subqueues.values().filter(|subqueue| now >= subqueue.paused_until);
        let candidates = running_subqueues.filter_map(|subqueue| {
            let limit = if subqueue.uploads_only_first { 1 } else { usize::MAX };
            let mut changes = subqueue.changes.iter().copied().take(limit).enumerate();
            changes.find(|(_, number)| self.entries[number].readiness == Readiness::NeedsUpload)
        });
        let (position, change) = candidates.min()?;

        let ticket = UploadTicket { change, is_first: position == 0, serial: self.next_serial() };
        self.set_readiness(change, Readiness::Uploading(ticket));
        Some(ticket)
    }

    /// Ends an upload. Returns its change, unless that has other content by now or is gone.
    ///
    /// A failed upload is repeated after the earlier changes, which may free the space for it.
    pub fn end_upload(
        &mut self,
        ticket: UploadTicket,
        has_succeeded: bool,
    ) -> Option<&mut QueuedChange<P>> {
        let entry = self.entries.get_mut(&ticket.change)?;
        if entry.readiness != Readiness::Uploading(ticket) {
            return None;
        }

        entry.readiness = if has_succeeded { Readiness::Ready } else { Readiness::NeedsUpload };
        if ticket.is_first || !has_succeeded {
            self.subqueues.get_mut(&entry.change.subqueue)?.uploads_only_first = !has_succeeded;
        }
        Some(&mut entry.change)
    }

    /// Forgets the running uploads and the lost changes, after their task has failed.
    pub fn restart(&mut self) {
        let numbers: Vec<ChangeNumber> = self.entries.keys().copied().collect();

        for number in numbers {
            match self.entries[&number].readiness {
                Readiness::Uploading(_) => self.set_readiness(number, Readiness::NeedsUpload),
                Readiness::Lost => self.remove(number),
                Readiness::NeedsUpload | Readiness::Ready => {}
            }
        }
    }

    /// Takes a batch that is due.
    pub fn next_batch(&mut self, now: Duration) -> Option<SubqueueBatch> {
        let is_due = |subqueue: &Subqueue| self.due_at(subqueue).is_some_and(|time| time <= now);
        let (id, subqueue) = self.subqueues.iter().find(|(_, subqueue)| is_due(subqueue))?;

        let count = self.sendable_count(subqueue, BATCH_BYTES_MAX);
        self.take_batch(*id, count)
    }

    /// Takes a subqueue's changes up to `barrier`, if they can be sent now with a direct change.
    pub fn batch_before_direct(
        &mut self,
        barrier: &SubqueueBarrier,
        direct_bytes: usize,
        now: Duration,
    ) -> Option<SubqueueBatch> {
        let id = *barrier.0.keys().next()?;
        let subqueue = self.subqueues.get(&id).filter(|subqueue| now >= subqueue.paused_until)?;
        let count = self.remaining(barrier);
        let sendable_count =
            self.sendable_count(subqueue, BATCH_BYTES_MAX.checked_sub(direct_bytes)?);

        let fits = (1..BATCH_CHANGES_MAX).contains(&count) && count <= sendable_count;
        if fits { self.take_batch(id, count) } else { None }
    }

    /// Lets a subqueue send again, whatever the outcome of its batch.
    pub fn end_batch(&mut self, id: SubqueueId, now: Duration) {
        if let Some(subqueue) = self.subqueues.get_mut(&id) {
            subqueue.is_sending = false;
            subqueue.last_reply_at = now;
        }
        self.drop_if_idle(id);
    }

    /// Delays a subqueue's uploads and batches after a failure.
    pub fn pause(&mut self, id: SubqueueId, until: Duration) {
        self.subqueues.entry(id).and_modify(|subqueue| subqueue.paused_until = until);
    }

    /// Returns the next time after `now` at which a batch or an upload becomes due.
    #[must_use]
    pub fn wake_at(&self, now: Duration) -> Option<Duration> {
        let times = self
            .subqueues
            .values()
            .flat_map(|subqueue| [self.due_at(subqueue), Some(subqueue.paused_until)]);
        times.flatten().filter(|time| *time > now).min()
    }

    /// Marks a change and its dependents as lost. Returns them in order, to be removed.
    pub fn lose(&mut self, first: ChangeNumber) -> Vec<ChangeNumber> {
        let Some(entry) = self.entries.get(&first) else { return Vec::new() };
        let subqueue = entry.change.subqueue;
        let mut lost_scope = entry.change.scope.clone();
        let stops_subqueue = self.is_write_back();

        let mut losses = Vec::new();
        for (number, entry) in self.entries.range_mut(first..) {
            let change = &entry.change;
            if change.subqueue == subqueue
                && (stops_subqueue || change.scope.builds_on(&lost_scope))
            {
                lost_scope.subjects.extend(change.scope.subjects.iter().cloned());
                entry.readiness = Readiness::Lost;
                losses.push(*number);
            }
        }
        losses
    }

    /// Removes a change that is stored or lost.
    pub fn remove(&mut self, number: ChangeNumber) {
        let Some(entry) = self.entries.remove(&number) else { return };

        if let Some(subqueue) = self.subqueues.get_mut(&entry.change.subqueue)
            && let Ok(position) = subqueue.changes.binary_search(&number)
        {
            subqueue.changes.remove(position);
        }
        self.drop_if_idle(entry.change.subqueue);
    }

    /// Returns a barrier behind the changes that `is_selected` accepts.
    pub fn barrier(&self, is_selected: impl Fn(&QueuedChange<P>) -> bool) -> SubqueueBarrier {
        let mut barrier = SubqueueBarrier::default();
        for (number, change) in self.iter().filter(|(_, change)| is_selected(change)) {
            barrier.0.insert(change.subqueue, number);
        }
        barrier
    }

    /// Sends the changes up to a barrier as soon as all of a subqueue's are ready.
    pub fn hurry(&mut self, barrier: &SubqueueBarrier) {
        for number in barrier.0.values() {
            self.entries.entry(*number).and_modify(|entry| entry.is_awaited = true);
        }
    }

    /// Returns the number of changes up to a barrier that are still queued.
    #[must_use]
    pub fn remaining(&self, barrier: &SubqueueBarrier) -> usize {
        let counts = barrier.0.iter().filter_map(|(id, last)| {
            Some(self.subqueues.get(id)?.changes.partition_point(|number| number <= last))
        });
        counts.sum()
    }

    /// Defers nothing that a direct change [excludes](ChangeScope::excludes), until it ends.
    pub fn begin_direct(&mut self, scope: ChangeScope) -> DirectId {
        let id = DirectId(self.next_serial());
        self.direct_changes.insert(id, scope);
        id
    }

    /// Ends a direct change. If it may still be applied, its scope stays excluded for a while.
    pub fn end_direct(&mut self, id: DirectId, is_undecided: bool, now: Duration) {
        let Some(mut scope) = self.direct_changes.remove(&id) else { return };
        self.undecided_changes.retain(|(_, until)| now < *until);
        if !is_undecided {
            return;
        }

        if self.undecided_changes.len() >= UNDECIDED_CHANGES_MAX {
            self.undecided_changes.clear();
            scope.is_unbounded = true;
        }
        self.undecided_changes.push((scope, now + UNDECIDED_TIME));
    }

    /// Returns true if a direct change is running in a directory.
    #[must_use]
    pub fn has_direct_in(&self, directory: InodeId) -> bool {
        self.direct_changes.values().any(|scope| scope.touches(directory))
    }

    /// Returns how many of a subqueue's leading changes are ready, and fit into one batch.
    fn sendable_count(&self, subqueue: &Subqueue, bytes_max: usize) -> usize {
        if subqueue.is_sending {
            return 0;
        }

        let mut bytes = 0;
        let changes = subqueue.changes.iter().take(BATCH_CHANGES_MAX).take_while(|number| {
            let entry = &self.entries[*number];
            bytes += entry.change.bytes;
            entry.readiness == Readiness::Ready && bytes <= bytes_max
        });
        changes.count()
    }

    /// Returns when a subqueue sends its ready changes, if it has any.
    fn due_at(&self, subqueue: &Subqueue) -> Option<Duration> {
        let count = self.sendable_count(subqueue, BATCH_BYTES_MAX);
        let entry_at =
            |position| subqueue.changes.get(position).map(|number| &self.entries[number]);
        let first = entry_at(0).filter(|_| count > 0)?;

        let is_full = count == BATCH_CHANGES_MAX
            || entry_at(count).is_some_and(|next| next.readiness == Readiness::Ready);
        let ends_wait = (0..count).filter_map(entry_at).any(|entry| entry.is_awaited);
        if is_full || ends_wait {
            return Some(subqueue.paused_until);
        }

        // Count from the last reply too, or slow uploads would get one log entry each.
        let delay = if self.is_write_back() { WRITE_BACK_DELAY } else { CREATION_DELAY };
        Some((first.queued_at.max(subqueue.last_reply_at) + delay).max(subqueue.paused_until))
    }

    fn take_batch(&mut self, id: SubqueueId, count: usize) -> Option<SubqueueBatch> {
        let subqueue = self.subqueues.get_mut(&id)?;
        subqueue.is_sending = true;

        let changes: Vec<ChangeNumber> = subqueue.changes.iter().copied().take(count).collect();
        for number in &changes {
            self.entries.entry(*number).and_modify(|entry| entry.was_sent = true);
        }
        Some(SubqueueBatch { subqueue: id, changes })
    }

    fn set_readiness(&mut self, number: ChangeNumber, readiness: Readiness) {
        self.entries.entry(number).and_modify(|entry| entry.readiness = readiness);
    }

    fn drop_if_idle(&mut self, id: SubqueueId) {
        if self
            .subqueues
            .get(&id)
            .is_some_and(|subqueue| subqueue.changes.is_empty() && !subqueue.is_sending)
        {
            self.subqueues.remove(&id);
        }
    }

    fn next_serial(&mut self) -> u64 {
        self.last_serial += 1;
        self.last_serial
    }
}
