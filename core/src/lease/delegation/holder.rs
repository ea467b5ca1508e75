//! Decides when a mount asks for a delegation, where it may use it, and when it returns it.

use crate::limit::{
    BURST_CHANGES, BURST_REST, BUSY_LEASE_TIME, DELEGATED_DIRECTORIES_MAX,
    REQUESTED_DIRECTORIES_MAX,
};
use crate::types::id::{DelegationId, HolderId, InodeId};
use crate::wire::metadata::{
    DelegatedDirectory, DelegationGrant, DelegationMode, DelegationRequest, DelegationStep,
    FileOwner, Recall, Recalls,
};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

#[cfg(test)]
mod tests;

/// A delegation ends at this size. The rest of the limit is for grants that are still in flight.
const FULL_DIRECTORY_COUNT: usize = DELEGATED_DIRECTORIES_MAX - DELEGATED_DIRECTORIES_MAX / 8;
/// Number of ended delegations that are remembered, to recognize late replies.
const ENDED_DELEGATIONS_MAX: usize = 256;

/// A mount's burst of changes, and its delegation.
#[derive(Clone, Debug, Default)]
pub struct DelegationHolder {
    /// `None` if the mount asks for no delegations.
    mode: Option<DelegationMode>,
    /// The latest epoch of the mount's read leases.
    epoch: Option<HolderId>,
    is_term_valid: bool,
    burst_changes: u32,
    last_change_at: Duration,
    active: Option<ActiveDelegation>,
    /// The delegations to return once all deferred changes are stored.
    unreturned: BTreeSet<DelegationId>,
    is_returning: bool,
    /// The delegations that have ended in this epoch, oldest first.
    ended: VecDeque<DelegationId>,
    /// Increases with each event that outdates the grants in flight.
    generation: u64,
    /// The directories that were declined, each with the time of the next request.
    declined: BTreeMap<InodeId, Duration>,
}

/// A delegation under which changes may be deferred.
#[derive(Clone, Debug)]
struct ActiveDelegation {
    id: DelegationId,
    directories: BTreeMap<InodeId, DelegatedDirectory>,
    /// The number of directories that were ever added.
    added_count: usize,
    default_owner: Option<FileOwner>,
}

/// The step of a batch that is about to be sent. It must be finished or abandoned.
#[derive(Clone, Debug)]
pub struct StepTicket {
    /// The step for the request.
    pub step: DelegationStep,
    active: Option<DelegationId>,
    generation: u64,
}

impl DelegationHolder {
    /// Sets the kind of delegation to ask for, if any, and ends the current one.
    pub fn set_mode(&mut self, mode: Option<DelegationMode>) {
        self.mode = mode;
        self.end_all();
    }

    /// Ends the delegation after a rest, or with its term or epoch. Call this before any decision.
    ///
    /// `valid_epoch` is the epoch of the read leases, if their term is valid.
    pub fn advance(&mut self, valid_epoch: Option<HolderId>, now: Duration) {
        self.is_term_valid = valid_epoch.is_some();
        if valid_epoch != self.epoch {
            self.end();
        }

        // A recovery begins a new epoch, and reuses ids.
        if self.is_term_valid && valid_epoch != self.epoch {
            self.epoch = valid_epoch;
            self.ended.clear();
        }

        if now >= self.last_change_at + BURST_REST {
            self.burst_changes = 0;
            self.end();
        }
    }

    /// Returns when the delegation ends unless there is another change.
    #[must_use]
    pub fn rest_ends_at(&self) -> Option<Duration> {
        self.active.as_ref().map(|_| self.last_change_at + BURST_REST)
    }

    /// Counts a deferred or direct change.
    pub fn handle_change(&mut self, now: Duration) {
        self.burst_changes = self.burst_changes.saturating_add(1);
        self.last_change_at = now;
    }

    /// Returns true if the mount changes enough to ask for delegations.
    #[must_use]
    pub fn is_in_burst(&self) -> bool {
        self.mode.is_some() && self.burst_changes >= BURST_CHANGES
    }

    /// Returns the delegation under which changes may be deferred.
    #[must_use]
    pub fn active(&self) -> Option<DelegationId> {
        self.active.as_ref().map(|active| active.id)
    }

    /// Describes a directory in which changes may be deferred.
    #[must_use]
    pub fn directory(&self, id: InodeId) -> Option<DelegatedDirectory> {
        self.active.as_ref()?.directories.get(&id).copied()
    }

    /// Returns the owner that the cluster gives to new files.
    #[must_use]
    pub fn default_owner(&self) -> Option<FileOwner> {
        self.active.as_ref()?.default_owner
    }

    /// Adds a directory that was granted, or will inherit the delegation. Ends a full delegation.
    pub fn add_directory(&mut self, directory: DelegatedDirectory) {
        let Some(active) = &mut self.active else { return };

        if active.directories.insert(directory.inode, directory).is_none() {
            active.added_count += 1;
        }
        if active.added_count >= FULL_DIRECTORY_COUNT {
            self.end();
        }
    }

    /// Forgets a directory whose removal was deferred.
    pub fn remove_directory(&mut self, id: InodeId) {
        if let Some(active) = &mut self.active {
            active.directories.remove(&id);
        }
    }

    /// Forgets all directories, because their paths may change. They can be requested again.
    pub fn forget_directories(&mut self) {
        self.generation += 1;
        if let Some(active) = &mut self.active {
            active.directories.clear();
        }
    }

    /// Stops deferring. The delegation is returned once its changes are stored.
    pub fn end(&mut self) {
        if let Some(active) = self.active.take() {
            self.retire(active.id);
        }
    }

    /// Applies recalls before they are acknowledged. A recall can overtake its grant.
    pub fn handle_recalls(&mut self, recalls: &Recalls) {
        let Recalls::Listed { recalls, .. } = recalls else {
            self.end_all();
            return;
        };

        for recall in recalls {
            match *recall {
                // A mount has only one delegation, so the recalled one is gone.
                Recall::Delegation(id) if self.active.is_some() && self.ended.contains(&id) => {}
                Recall::Delegation(id) => {
                    self.end();
                    self.retire(id);
                }
                Recall::Lease(id) if self.directory(id).is_some() => self.end(),
                Recall::Lease(_) | Recall::Name(_) | Recall::Claim(_) => {}
            }
        }
    }

    /// Returns true if a delegation has ended, and the cluster has not confirmed its return.
    #[must_use]
    pub fn has_unreturned(&self) -> bool {
        !self.unreturned.is_empty()
    }

    /// Returns the delegation that the next batch returns, if nothing is deferred.
    #[must_use]
    pub fn due_return(&self) -> Option<DelegationId> {
        self.unreturned.first().copied().filter(|_| !self.is_returning)
    }

    /// Returns the request for those of a change's `directories` that are worth asking for.
    #[must_use]
    pub fn request(&self, directories: &[InodeId], now: Duration) -> Option<DelegationRequest> {
        if !self.is_in_burst() || !self.is_term_valid || self.has_unreturned() {
            return None;
        }

        let is_declined = |id: &InodeId| self.declined.get(id).is_some_and(|until| now < *until);
        let is_needed = |id: &InodeId| self.directory(*id).is_none() && !is_declined(id);
        let missing: BTreeSet<InodeId> = directories.iter().copied().filter(is_needed).collect();
        if missing.is_empty() {
            return None;
        }

        let directories = missing.into_iter().take(REQUESTED_DIRECTORIES_MAX).collect();
        Some(DelegationRequest { holder: self.epoch?, mode: self.mode?, directories })
    }

    /// Chooses a batch's step. `is_drained` says that no deferred change is unconfirmed.
    ///
    /// A return never travels with deferred changes. Until its reply, their predictions would hide
    /// what others have changed since.
    pub fn begin_step(
        &mut self,
        directories: &[InodeId],
        is_drained: bool,
        now: Duration,
    ) -> StepTicket {
        let step = if let Some(id) = self.due_return().filter(|_| is_drained) {
            self.is_returning = true;
            DelegationStep::Return(id)
        } else {
            self.request(directories, now).map_or(DelegationStep::Keep, DelegationStep::Extend)
        };

        StepTicket { step, active: self.active(), generation: self.generation }
    }

    /// Ends a step that was skipped, or whose outcome is unknown.
    pub fn abandon_step(&mut self, ticket: &StepTicket) {
        if matches!(ticket.step, DelegationStep::Return(_)) {
            self.is_returning = false;
        }
    }

    /// Ends a step that was carried out or refused for good. Replies may arrive out of order.
    pub fn finish_step(
        &mut self,
        ticket: &StepTicket,
        grant: Option<&DelegationGrant>,
        now: Duration,
    ) {
        match &ticket.step {
            DelegationStep::Keep => {}
            DelegationStep::Extend(request) => self.remember_declined(request, grant, now),
            DelegationStep::Return(id) => {
                self.unreturned.remove(id);
                self.is_returning = false;
            }
        }

        match grant {
            Some(grant) => self.handle_grant(ticket, grant),
            None if ticket.active == self.active() => self.end(),
            None => {}
        }
    }

    fn handle_grant(&mut self, ticket: &StepTicket, grant: &DelegationGrant) {
        if self.ended.contains(&grant.id) {
            return;
        }

        let is_current = ticket.generation == self.generation && Some(grant.holder) == self.epoch;
        if is_current && self.active.is_none() && !self.has_unreturned() && self.mode.is_some() {
            self.active = Some(ActiveDelegation {
                id: grant.id,
                directories: BTreeMap::new(),
                added_count: 0,
                default_owner: grant.default_owner,
            });
        }

        if self.active() != Some(grant.id) {
            self.end();
            self.retire(grant.id);
        } else if is_current {
            for directory in &grant.directories {
                self.add_directory(*directory);
            }
        }
    }

    fn remember_declined(
        &mut self,
        request: &DelegationRequest,
        grant: Option<&DelegationGrant>,
        now: Duration,
    ) {
        if self.declined.len() >= DELEGATED_DIRECTORIES_MAX {
            self.declined.clear();
        }

        let granted = grant.map_or(&[][..], |grant| &grant.directories);
        for id in &request.directories {
            if granted.iter().all(|directory| directory.inode != *id) {
                self.declined.insert(*id, now + BUSY_LEASE_TIME);
            }
        }
    }

    /// Ends the delegation, and any whose grant is in flight.
    fn end_all(&mut self) {
        self.generation += 1;
        self.end();
    }

    fn retire(&mut self, id: DelegationId) {
        self.unreturned.insert(id);

        if !self.ended.contains(&id) {
            self.ended.push_back(id);
        }
        if self.ended.len() > ENDED_DELEGATIONS_MAX {
            self.ended.pop_front();
        }
    }
}
