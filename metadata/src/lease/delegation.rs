//! The leader's side of delegations: when to recall, revoke and withhold them.
//!
//! One table serves one term of one leader. It mirrors the replicated delegations, and adds the
//! times of their recalls. Its owner must report a changed record in the same critical section in
//! which the change becomes visible to reads. Times are those of the [`ReadLeaseTable`].

#[cfg(test)]
mod tests;

use super::read_lease::{LeaseOwner, Penalties, ReadLeaseTable};
use crate::read_lease::conflict::MountOrigin;
use crate::read_lease::invalidation::LeasePath;
use crate::record::{Closing, DelegatedJournal, DelegationRecord};
use dfs_core::limit::{
    CHARGED_RETURN_MAX, DELEGATION_RETURN_MAX, DIRECTORY_BAR_TIME, JOURNAL_AGE_MAX,
    JOURNAL_RETURN_MAX, PROMPT_RETURN, REVOKED_DELEGATION_KEPT, TREE_BAR_TIME,
    WRITE_BACK_RETURN_MAX,
};
use dfs_core::model::{DelegationConflict, DelegationMode};
use dfs_core::types::id::{DelegationId, HolderId, InodeId};
use dfs_core::wire::metadata::Recall;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The delegations that a leader knows, and the places where it grants none.
#[derive(Clone, Debug, Default)]
pub struct DelegationTable {
    /// The delegations that are neither returned nor revoked.
    active: BTreeMap<DelegationId, ActiveDelegation>,
    /// When this leader first saw each revoked delegation.
    revoked_at: BTreeMap<DelegationId, Duration>,
    barred_directories: Bars,
    barred_trees: Bars,
    penalties: Penalties,
    recall_count: u64,
    revocation_count: u64,
    /// Number of journals that were closed because their mounts lost a right.
    withdrawal_count: u64,
    journal_count: u64,
}

#[derive(Clone, Debug)]
struct ActiveDelegation {
    owner: MountOrigin,
    holder: HolderId,
    mode: DelegationMode,
    /// When it was recalled, or was found without a holder.
    recalled_at: Option<Duration>,
    /// When a request first had to wait for it.
    awaited_since: Option<Duration>,
    journal: Option<DelegatedJournal>,
    /// When this leader first saw it.
    seen_at: Duration,
    /// The table's count of withdrawals with that of this journal, or zero.
    withdrawal: u64,
}

/// The kind of request that has met another mount's delegation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contender {
    /// Waits only for the delegations that existed when it began.
    Reader,
    /// Needs a moment at which no delegation is in its way.
    Writer,
}

/// Figures about a table, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DelegationStatistics {
    /// Number of delegations that are neither returned nor revoked.
    pub active: usize,
    /// Number of delegations that were recalled for a request.
    pub recalls: u64,
    /// Number of delegations that were revoked.
    pub revocations: u64,
    /// Number of mounts and users that get no delegations, because they kept others waiting.
    pub bans: usize,
    /// Number of open journals. They are among the active delegations.
    pub open_journals: usize,
    /// Number of journals that this leader has seen.
    pub journals: u64,
}

/// The directories, or the roots of trees, for which requests wait or have recently waited.
#[derive(Clone, Debug, Default)]
struct Bars(BTreeMap<InodeId, Bar>);

#[derive(Clone, Debug, Default)]
struct Bar {
    /// The bar lasts while any of these delegations does.
    delegations: BTreeSet<DelegationId>,
    lifted_at: Duration,
}

impl Bar {
    fn holds(&self, now: Duration) -> bool {
        !self.delegations.is_empty() || now < self.lifted_at
    }
}

impl Bars {
    fn contains(&self, inode: InodeId, now: Duration) -> bool {
        self.0.get(&inode).is_some_and(|bar| bar.holds(now))
    }

    fn handle_end(&mut self, id: DelegationId, lifted_at: Duration) {
        for bar in self.0.values_mut() {
            if bar.delegations.remove(&id) {
                bar.lifted_at = lifted_at;
            }
        }
    }

    fn prune(&mut self, now: Duration) {
        self.0.retain(|_, bar| bar.holds(now));
    }
}

impl ActiveDelegation {
    fn is_overdue(&self, now: Duration) -> bool {
        if self.journal.is_some_and(|journal| journal.closing.is_some()) {
            return true;
        }

        let return_time = match self.mode {
            _ if self.journal.is_some() => JOURNAL_RETURN_MAX,
            DelegationMode::NewFiles => DELEGATION_RETURN_MAX,
            DelegationMode::WriteBack => WRITE_BACK_RETURN_MAX,
        };
        self.recalled_at.is_some_and(|recalled_at| now >= recalled_at + return_time)
    }

    /// Charges the wait for this delegation, while it counts towards a ban.
    fn charge(&self, penalties: &mut Penalties, leases: &ReadLeaseTable, now: Duration) {
        // The leader replays a journal itself, so a long wait for one is not the mount's fault.
        let Some(since) = self.awaited_since.filter(|_| self.journal.is_none()) else { return };
        let late_at = since + PROMPT_RETURN;
        if now <= late_at || now > since + CHARGED_RETURN_MAX {
            return;
        }

        let MountOrigin { user, mount } = &self.owner;
        penalties.charge_mount(user, *mount, since..now);
        if let Some(alive_at) = leases.renewed_at(self.holder).filter(|time| *time > late_at) {
            penalties.charge_user(user, since..alive_at);
        }
    }
}

impl DelegationTable {
    /// Adopts a delegation's replicated record, which is `None` once it is removed.
    pub fn handle_record(
        &mut self,
        id: DelegationId,
        record: Option<DelegationRecord>,
        now: Duration,
    ) {
        match record {
            Some(DelegationRecord {
                user,
                mount,
                holder,
                mode,
                is_revoked: false,
                journal,
                ..
            }) => {
                let owner = MountOrigin { user, mount };
                let delegation = ActiveDelegation {
                    owner,
                    holder,
                    mode,
                    recalled_at: None,
                    awaited_since: None,
                    journal: None,
                    seen_at: now,
                    withdrawal: 0,
                };

                let active = self.active.entry(id).or_insert(delegation);
                self.journal_count += u64::from(active.journal.is_none() && journal.is_some());
                active.journal = *journal;
                let closing = journal.and_then(|journal| journal.closing);
                if closing == Some(Closing::Withdrawn) && active.withdrawal == 0 {
                    self.withdrawal_count += 1;
                    active.withdrawal = self.withdrawal_count;
                }
            }
            Some(_) => {
                self.revocation_count += u64::from(self.is_active(id));
                self.revoked_at.entry(id).or_insert(now);
                self.end(id, now);
            }
            None => {
                self.revoked_at.remove(&id);
                self.end(id, now);
            }
        }
    }

    fn end(&mut self, id: DelegationId, now: Duration) {
        if self.active.remove(&id).is_some_and(|delegation| delegation.awaited_since.is_some()) {
            self.barred_directories.handle_end(id, now + DIRECTORY_BAR_TIME);
            self.barred_trees.handle_end(id, now + TREE_BAR_TIME);
        }
    }

    /// Recalls a delegation that is in a request's way, and bars what that request needs.
    ///
    /// The request can run again once the delegation is no longer [active](Self::is_active).
    pub fn handle_conflict(
        &mut self,
        conflict: &DelegationConflict,
        contender: Contender,
        leases: &mut ReadLeaseTable,
        now: Duration,
    ) {
        // Later delegations cannot starve a read. If it barred a tree, a monitor that polls the
        // usage of the root would turn delegations off for everybody.
        if !conflict.is_tree || contender == Contender::Writer {
            self.bar(conflict, now);
        }

        let id = conflict.delegation;
        let Some(delegation) = self.active.get_mut(&id) else { return };
        if delegation.awaited_since.is_none() {
            leases.recall_from(delegation.holder, Recall::Delegation(id), now);
            delegation.awaited_since = Some(now);
            delegation.recalled_at.get_or_insert(now);
            self.recall_count += 1;
        }
    }

    fn bar(&mut self, conflict: &DelegationConflict, now: Duration) {
        let (bars, bar_time) = if conflict.is_tree {
            (&mut self.barred_trees, TREE_BAR_TIME)
        } else {
            (&mut self.barred_directories, DIRECTORY_BAR_TIME)
        };
        let bar = bars.0.entry(conflict.directory).or_default();
        bar.lifted_at = now + bar_time;

        let id = conflict.delegation;
        if self.active.contains_key(&id) {
            bar.delegations.insert(id);
        }
    }

    /// Notices ended holders, bans slow ones, and frees memory. Call it several times a second.
    pub fn handle_tick(&mut self, leases: &ReadLeaseTable, now: Duration) {
        // The end of an epoch recalls everything. That includes the epochs of earlier leaders.
        for ActiveDelegation { owner, holder, recalled_at, .. } in self.active.values_mut() {
            if !leases.is_renewing(*holder, &owner.user, owner.mount) {
                recalled_at.get_or_insert(now);
            }
        }

        for delegation in self.active.values() {
            delegation.charge(&mut self.penalties, leases, now);
        }

        self.penalties.prune(now);
        self.barred_directories.prune(now);
        self.barred_trees.prune(now);
    }

    /// Returns the delegations that must be revoked, with their owners.
    #[must_use]
    pub fn overdue(&self, now: Duration) -> BTreeMap<DelegationId, MountOrigin> {
        let mut delegations = Vec::from_iter(&self.active);
        delegations.retain(|(_, active)| active.journal.is_none() && active.is_overdue(now));
        delegations.into_iter().map(|(id, active)| (*id, active.owner.clone())).collect()
    }

    /// Returns the journals that must be replayed.
    #[must_use]
    pub fn overdue_journals(&self, now: Duration) -> Vec<DelegatedJournal> {
        let delegations = self.active.values().filter(|delegation| delegation.is_overdue(now));
        delegations.filter_map(|delegation| delegation.journal).collect()
    }

    /// Returns true if a journal has lived so long that it must be recalled.
    #[must_use]
    pub fn is_old(&self, id: DelegationId, now: Duration) -> bool {
        self.active.get(&id).is_some_and(|active| now >= active.seen_at + JOURNAL_AGE_MAX)
    }

    /// Returns how many journals were closed because their mounts lost a right.
    #[must_use]
    pub fn withdrawal_count(&self) -> u64 {
        self.withdrawal_count
    }

    /// Returns the open ones among those journals, except the first `count`.
    #[must_use]
    pub fn withdrawn_after(&self, count: u64) -> Vec<DelegationId> {
        if count == self.withdrawal_count {
            return Vec::new();
        }
        let delegations = self.active.iter().filter(|(_, active)| active.withdrawal > count);
        delegations.map(|(id, _)| *id).collect()
    }

    /// Returns a revoked delegation that is old enough to be forgotten, if there is any.
    #[must_use]
    pub fn next_to_forget(&self, now: Duration) -> Option<DelegationId> {
        let mut revocations = self.revoked_at.iter();
        revocations.find(|(_, time)| now >= **time + REVOKED_DELEGATION_KEPT).map(|(id, _)| *id)
    }

    /// Returns true if some revoked delegation is not forgotten yet.
    #[must_use]
    pub fn has_revoked(&self) -> bool {
        !self.revoked_at.is_empty()
    }

    /// Returns true if no delegation is active.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.active.is_empty()
    }

    /// Returns true if a delegation exists, and is not revoked.
    #[must_use]
    pub fn is_active(&self, id: DelegationId) -> bool {
        self.active.contains_key(&id)
    }

    /// Returns the newest active delegation that does not belong to `mount`.
    #[must_use]
    pub fn newest_foreign(&self, mount: Option<&MountOrigin>) -> Option<DelegationId> {
        self.active.iter().rfind(|(_, active)| Some(&active.owner) != mount).map(|(id, _)| *id)
    }

    /// Returns true if a mount may get further directories, which `holder` would have to return.
    #[must_use]
    pub fn admits_mount(
        &self,
        owner: &MountOrigin,
        holder: HolderId,
        leases: &ReadLeaseTable,
        now: Duration,
    ) -> bool {
        let must_return = self.active.values().any(|active| {
            active.recalled_at.is_some() && active.owner == *owner && active.journal.is_none()
        });

        leases.is_renewing(holder, &owner.user, owner.mount)
            && !self.penalties.is_banned(&owner.user, owner.mount, now)
            && !must_return
    }

    /// Returns true if [`DelegationTable::admits_directory`] needs a directory's ancestors.
    #[must_use]
    pub fn has_barred_trees(&self) -> bool {
        !self.barred_trees.0.is_empty()
    }

    /// Returns true unless other clients use a directory, or wait for a tree that contains it.
    #[must_use]
    pub fn admits_directory(
        &self,
        path: &LeasePath,
        leases: &ReadLeaseTable,
        now: Duration,
    ) -> bool {
        let mut trees = path.ancestors.iter().chain([&path.inode]);

        !leases.is_busy(path.inode, now)
            && !self.barred_directories.contains(path.inode, now)
            && !trees.any(|root| self.barred_trees.contains(*root, now))
    }

    /// Returns the mounts and users that get no delegations, because they kept others waiting.
    #[must_use]
    pub fn bans(&self, now: Duration) -> BTreeSet<LeaseOwner> {
        self.penalties.bans(now)
    }

    /// Returns the table's figures.
    #[must_use]
    pub fn counts(&self, now: Duration) -> DelegationStatistics {
        DelegationStatistics {
            active: self.active.len(),
            recalls: self.recall_count,
            revocations: self.revocation_count,
            bans: self.bans(now).len(),
            open_journals: self.active.values().filter(|active| active.journal.is_some()).count(),
            journals: self.journal_count,
        }
    }
}
