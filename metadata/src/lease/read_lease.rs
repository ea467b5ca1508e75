//! The leader's side of read leases: who holds what, and which replies must wait.
//!
//! One table serves one term of one leader. Its owner must call
//! [`handle_change`](ReadLeaseTable::handle_change) in the same critical section in which the
//! change becomes visible to reads.

mod holder;
mod penalty;
mod tree;

pub(crate) use penalty::Penalties;

use crate::read_lease::invalidation::{AppliedChange, Invalidation, LeasePath, ReadSet};
use dfs_core::lease::read_lease::{Journal, JournalMark, Lease, LeaseKind};
use dfs_core::limit::{
    HOLDER_LEASES_MAX, LEASE_HOLDERS_MAX, LEASES_MAX, PROMPT_ACKNOWLEDGEMENT,
    READ_LEASE_TERM_AT_LEADER, USER_LEASES_MAX,
};
use dfs_core::model::DelegationMode;
use dfs_core::types::id::{HolderId, InodeId, MountId, RequestId};
use dfs_core::wire::metadata::{CachedItem, HolderHeader, Recall, Recalls, WriteIntent};
use holder::Holder;
use penalty::BusyLeases;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use std::time::Duration;
use tree::{LeaseState, LeaseTree};

/// A holder that must make space loses its oldest leases: one in this many.
const EVICTION_DIVISOR: usize = 32;

/// The acknowledgements that a reply waits for. It opens within one term.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Barrier {
    /// The number of the recall that each holder must carry out, for each kind of lease.
    recalls: BTreeMap<(HolderId, LeaseKind), u64>,
    /// True if the holders of earlier leaders must drop their leases too.
    awaits_former_holders: bool,
}

impl Barrier {
    /// Returns true if the reply need not wait at all.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.recalls.is_empty() && !self.awaits_former_holders
    }

    fn add(&mut self, holder: HolderId, kind: LeaseKind, recall: u64) {
        let latest = self.recalls.entry((holder, kind)).or_default();
        *latest = recall.max(*latest);
    }
}

/// Figures about a table, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaseCounts {
    /// Number of holders, including those of earlier leaders.
    pub holders: usize,
    /// Number of leases, including recalled ones.
    pub leases: usize,
    /// Number of recalls that are not acknowledged.
    pub pending_recalls: usize,
    /// Number of mounts and users that get no leases, because they kept others waiting.
    pub bans: usize,
}

/// Who has caused an expiry or a ban, for the log.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LeaseOwner {
    /// The user.
    pub user: String,
    /// Absent for a ban of the whole user, and for a holder of an earlier leader.
    pub mount: Option<MountId>,
}

impl fmt::Display for LeaseOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.mount {
            Some(mount) => write!(f, "{} (mount {mount})", self.user),
            None => f.write_str(&self.user),
        }
    }
}

/// An [`Invalidation`] without the details that a grant does not depend on.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum StaleScope {
    Lease(Lease),
    Tree(InodeId),
    User(String),
}

/// The read leases that a leader has granted.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ReadLeaseTable {
    holders: BTreeMap<HolderId, Holder>,
    /// The holders that may still use leases of earlier leaders, with their users.
    former_holders: BTreeMap<HolderId, String>,
    elected_at: Duration,
    tree: LeaseTree,
    /// The number of leases of each user who has any.
    user_leases: BTreeMap<String, usize>,
    /// The rows whose changes some holder may not know yet.
    hidden_rows: BTreeMap<Vec<u8>, Arc<Barrier>>,
    journal: Journal<StaleScope>,
    busy_leases: BusyLeases,
    penalties: Penalties,
    /// The holders whose waiting renewals should return.
    wakeups: BTreeSet<HolderId>,
    recall_count: u64,
}

impl ReadLeaseTable {
    /// Creates the table of a leader that was elected at or before `now`.
    ///
    /// `former_holders` are those in the replicated state, with their users, after all entries of
    /// earlier leaders were applied.
    #[must_use]
    pub fn new(former_holders: BTreeMap<HolderId, String>, now: Duration) -> ReadLeaseTable {
        ReadLeaseTable {
            holders: BTreeMap::new(),
            former_holders,
            elected_at: now,
            tree: LeaseTree::default(),
            user_leases: BTreeMap::new(),
            hidden_rows: BTreeMap::new(),
            journal: Journal::default(),
            busy_leases: BusyLeases::default(),
            penalties: Penalties::default(),
            wakeups: BTreeSet::new(),
            recall_count: 0,
        }
    }

    /// Returns true if nobody can have a lease. Changes and reads then need not be reported.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.holders.is_empty() && self.former_holders.is_empty()
    }

    /// Returns the user of a holder that may have leases. No other user may act in its name.
    ///
    /// Once this returns `None`, the holder can be removed from the replicated state.
    #[must_use]
    pub fn user_of(&self, id: HolderId) -> Option<&str> {
        let user = self.holders.get(&id).map(|holder| &holder.user);
        user.or(self.former_holders.get(&id)).map(String::as_str)
    }

    /// Returns true if this leader renews holder `id`, and it belongs to this user and mount.
    #[must_use]
    pub fn is_renewing(&self, id: HolderId, user: &str, mount: MountId) -> bool {
        let holder = self.holders.get(&id).filter(|holder| !holder.is_dismissed());
        holder.is_some_and(|holder| holder.user == user && holder.mount == mount)
    }

    /// Returns the number of holders, including those of earlier leaders.
    #[must_use]
    pub fn holder_count(&self) -> usize {
        self.holders.len() + self.former_holders.len()
    }

    /// Returns the number of leases that this table has recalled.
    #[must_use]
    pub fn recall_count(&self) -> u64 {
        self.recall_count
    }

    /// Returns the owners of the holders that a tick at `now` expires.
    #[must_use]
    pub fn overdue_holders(&self, now: Duration) -> BTreeSet<LeaseOwner> {
        let holders = self.holders.values().filter(|holder| holder.has_expired(now));
        let mut owners: BTreeSet<_> = holders
            .map(|holder| LeaseOwner { user: holder.user.clone(), mount: Some(holder.mount) })
            .collect();

        if now.saturating_sub(self.elected_at) >= READ_LEASE_TERM_AT_LEADER {
            let users = self.former_holders.values().cloned();
            owners.extend(users.map(|user| LeaseOwner { user, mount: None }));
        }
        owners
    }

    /// Returns the mounts and users that get no leases, because they kept others waiting.
    #[must_use]
    pub fn bans(&self, now: Duration) -> BTreeSet<LeaseOwner> {
        self.penalties.bans(now)
    }

    /// Returns the table's figures.
    #[must_use]
    pub fn counts(&self, now: Duration) -> LeaseCounts {
        LeaseCounts {
            holders: self.holder_count(),
            leases: self.tree.lease_count(),
            pending_recalls: self.holders.values().map(Holder::pending_count).sum(),
            bans: self.bans(now).len(),
        }
    }

    /// Adds a holder, unless it is banned or there are too many. Returns true if it was added.
    ///
    /// The mount may learn `id` only after the replicated state has it.
    pub fn handle_start(
        &mut self,
        id: HolderId,
        user: &str,
        mount: MountId,
        now: Duration,
    ) -> bool {
        // A user must leave as many places free as it has, so that it cannot take all of them.
        let own_count = self.holders.values().filter(|holder| holder.user == user).count();
        let is_admitted = self.holders.len() + own_count < LEASE_HOLDERS_MAX
            && self.user_of(id).is_none()
            && !self.penalties.is_banned(user, mount, now);

        if is_admitted {
            self.holders.insert(id, Holder::new(user, mount, now));
        }
        is_admitted
    }

    /// Removes a holder that has dropped all its leases, or has expired.
    pub fn handle_end(&mut self, id: HolderId) {
        self.former_holders.remove(&id);
        let Some(holder) = self.holders.remove(&id) else { return };

        for lease in holder.all_leases() {
            self.remove_lease(lease, id, &holder.user);
        }
        self.wakeups.insert(id);
    }

    /// Takes note of the acknowledgements in any request of a holder.
    pub fn handle_header(&mut self, header: HolderHeader) {
        let Some(holder) = self.holders.get_mut(&header.id) else { return };
        let dropped_leases = holder.handle_header(header);
        if dropped_leases.is_empty() {
            return;
        }

        let user = holder.user.clone();
        for lease in dropped_leases {
            self.remove_lease(lease, header.id, &user);
        }
    }

    /// Renews a holder's leases when its request arrives, and returns their term.
    ///
    /// The reply may be sent only after a majority has confirmed the leader. It must carry the
    /// holder's [recalls](ReadLeaseTable::recalls).
    pub fn handle_renewal(&mut self, header: HolderHeader, now: Duration) -> Duration {
        self.handle_header(header);
        let Some(holder) = self.holders.get_mut(&header.id) else { return Duration::ZERO };

        // The renewal shows that the mount was slow, and not dead.
        if let Some(delay) = holder.latest_delay.take() {
            self.penalties.charge_user(&holder.user, delay);
        }
        holder.renew(now)
    }

    /// Returns when a holder's latest term began. Its mount was alive then.
    #[must_use]
    pub fn renewed_at(&self, id: HolderId) -> Option<Duration> {
        self.holders.get(&id).map(Holder::renewed_at)
    }

    /// Returns the recalls that a holder has not acknowledged.
    #[must_use]
    pub fn recalls(&self, id: HolderId) -> Recalls {
        self.holders.get(&id).map_or(Recalls::Ended, Holder::recalls)
    }

    /// Sends a holder a recall, unless it is pending. Returns false for an unknown holder.
    pub fn recall_from(&mut self, id: HolderId, recall: Recall, now: Duration) -> bool {
        let Some(holder) = self.holders.get_mut(&id) else { return false };

        match Lease::of(recall) {
            Some(lease) => {
                if self.tree.state_mut(lease, id).is_some() {
                    self.recall(lease, id, now);
                }
            }
            None => {
                if holder.add_other_recall(recall, now) {
                    self.wakeups.insert(id);
                }
            }
        }
        true
    }

    /// Returns the holders whose recalls have changed since the last call.
    pub fn take_wakeups(&mut self) -> BTreeSet<HolderId> {
        std::mem::take(&mut self.wakeups)
    }

    /// Expires holders, bans slow ones, and frees memory. Call it several times a second.
    pub fn handle_tick(&mut self, now: Duration) {
        if now >= self.elected_at + READ_LEASE_TERM_AT_LEADER {
            self.former_holders.clear();
        }

        let mut expired_ids = Vec::new();
        for (id, holder) in &mut self.holders {
            if let Some(since) = holder.awaited_since()
                && now > since + PROMPT_ACKNOWLEDGEMENT
            {
                self.penalties.charge_mount(&holder.user, holder.mount, since..now);
                holder.latest_delay = Some(since..now);
            }

            if holder.has_expired(now) {
                expired_ids.push(*id);
            } else if self.penalties.is_banned(&holder.user, holder.mount, now) {
                holder.dismiss();
                self.wakeups.insert(*id);
            }
        }
        for id in expired_ids {
            self.handle_end(id);
        }

        let mut rows = std::mem::take(&mut self.hidden_rows);
        let mut is_open = BTreeMap::new();
        rows.retain(|_, barrier| {
            !*is_open.entry(Arc::as_ptr(barrier)).or_insert_with(|| self.is_open(barrier))
        });
        self.hidden_rows = rows;

        self.busy_leases.prune(now);
        self.penalties.prune(now);
    }

    /// Stops renewing all holders, and asks them to end. Changes wait for them until they have.
    pub fn dismiss_all(&mut self) {
        self.holders.values_mut().for_each(Holder::dismiss);
        self.wakeups.extend(self.holders.keys());
    }

    /// Notes the start of a holder's read. Call this before the read takes its view of the state.
    pub fn begin_read(&mut self, header: HolderHeader) -> JournalMark {
        self.handle_header(header);
        self.journal.mark()
    }

    /// Returns true if a lease was recalled twice in a short time.
    #[must_use]
    pub fn is_busy(&self, lease: InodeId, now: Duration) -> bool {
        self.busy_leases.contains(LeaseKind::Content.on(lease), now)
    }

    /// Grants leases on what a holder has read since `mark`, and returns those that were granted.
    pub fn grant<'p>(
        &mut self,
        kind: LeaseKind,
        id: HolderId,
        mark: JournalMark,
        paths: impl IntoIterator<Item = &'p LeasePath>,
        now: Duration,
    ) -> BTreeSet<InodeId> {
        let mut leases = BTreeSet::new();
        let Some(holder) = self.holders.get(&id) else { return leases };
        let Some(stale_scopes) = self.journal.since(mark) else { return leases };
        let user = holder.user.clone();
        if holder.is_dismissed() || stale_scopes.contains(&StaleScope::User(user.clone())) {
            return leases;
        }

        for path in paths {
            let mut trees = path.ancestors.iter().chain([&path.inode]);

            // A write-back delegation of a plain file's directory has outdated that directory's name.
            let parent_name = path.is_plain_file.then(|| LeaseKind::Name.on(path.ancestors[0]));
            let mut own_leases = parent_name.into_iter().chain([kind.on(path.inode)]);
            let is_stale = own_leases.any(|lease| stale_scopes.contains(&StaleScope::Lease(lease)))
                || trees.any(|root| stale_scopes.contains(&StaleScope::Tree(*root)));
            if !is_stale && self.add_lease(kind, path, id, &user, now) {
                leases.insert(path.inode);
            }
        }

        self.make_space(id, &user, now);
        leases
    }

    /// Records a holder's write intent, before its change is proposed.
    pub fn record_intent(&mut self, header: HolderHeader, intent: WriteIntent) {
        self.handle_header(header);
        if let Some(holder) = self.holders.get_mut(&header.id) {
            holder.record_intent(intent);
        }
    }

    /// Forgets a write intent, once its request has ended in any way.
    pub fn forget_intent(&mut self, id: HolderId, request: RequestId) {
        if let Some(holder) = self.holders.get_mut(&id) {
            holder.forget_intent(request);
        }
    }

    /// Recalls the leases that a log entry has made stale. Returns the barrier for its reply.
    pub fn handle_change(&mut self, change: AppliedChange, now: Duration) -> Barrier {
        let mut barrier = self.barrier_for(&change.read_set);
        barrier.awaits_former_holders |=
            !change.invalidations.is_empty() && !self.former_holders.is_empty();

        // Record each lease once, so that a batch in one directory does not flood the journal.
        let mut stale_leases = BTreeSet::new();
        for invalidation in change.invalidations {
            match invalidation {
                Invalidation::Item { lease, item } => {
                    let lease = LeaseKind::Content.on(lease);
                    if stale_leases.insert(lease) {
                        self.journal.push(StaleScope::Lease(lease));
                    }
                    let is_author =
                        |_, holder: &Holder| holder.has_intent_on(change.request, &item);
                    self.recall_lease(lease, is_author, &mut barrier, now);
                }
                Invalidation::Delegated { directory, grantee, mode } => {
                    // A mount that writes back may also remove the directory, and change its files.
                    let mut leases = vec![LeaseKind::Content.on(directory)];
                    if mode == DelegationMode::WriteBack {
                        leases.push(LeaseKind::Name.on(directory));
                        leases.extend(self.tree.plain_files_in(directory));
                    }

                    for lease in leases {
                        if stale_leases.insert(lease) {
                            self.journal.push(StaleScope::Lease(lease));
                        }
                        self.recall_lease(lease, |id, _| id == grantee, &mut barrier, now);
                    }
                }
                Invalidation::Moved { old_name, path } => {
                    let is_author =
                        |_, holder: &Holder| holder.has_intent_on(change.request, &old_name);
                    self.handle_move(&path, is_author, &mut barrier, now);
                }
                Invalidation::Names(root) => {
                    self.journal.push(StaleScope::Tree(root));
                    let is_author = |_, holder: &Holder| holder.is_author(change.request);
                    for lease in self.tree.nodes_below(LeaseKind::Name.on(root)) {
                        self.recall_lease(lease, is_author, &mut barrier, now);
                    }
                }
                Invalidation::Tree(root) => {
                    self.journal.push(StaleScope::Tree(root));
                    self.recall_tree(root, change.request, &mut barrier, now);
                }
                Invalidation::User(user) => {
                    self.recall_holders(|holder| holder.user == user, &mut barrier, now);
                    self.journal.push(StaleScope::User(user));
                }
                Invalidation::All => {
                    self.journal.invalidate_all();
                    self.recall_holders(|_| true, &mut barrier, now);
                }
            }
        }

        // A row that is overwritten stays hidden for its earlier change too.
        self.merge(&mut barrier, change.rows.iter().filter_map(|row| self.hidden_rows.get(row)));
        if !barrier.recalls.is_empty() {
            let shared_barrier = Arc::new(barrier.clone());
            let rows = change.rows.into_iter().map(|row| (row, Arc::clone(&shared_barrier)));
            self.hidden_rows.extend(rows);
        }
        barrier
    }

    /// Returns the barrier for the reply to a finished read, which may be a refusal.
    #[must_use]
    pub fn barrier_for(&self, read_set: &ReadSet) -> Barrier {
        let awaits_former_holders = !read_set.is_empty() && !self.former_holders.is_empty();
        let mut barrier = Barrier { recalls: BTreeMap::new(), awaits_former_holders };

        let key_barriers = read_set.keys.iter().filter_map(|key| self.hidden_rows.get(key));
        let range_barriers = read_set.ranges.iter().flat_map(|range| {
            // Compare the end separately, because a reversed range makes `BTreeMap` panic.
            let rows =
                self.hidden_rows.range::<Vec<u8>, _>((range.start_bound(), Bound::Unbounded));
            rows.take_while(move |(row, _)| range.contains(*row)).map(|(_, barrier)| barrier)
        });
        self.merge(&mut barrier, key_barriers.chain(range_barriers));
        barrier
    }

    /// Returns true if the reply behind a barrier may be sent.
    #[must_use]
    pub fn is_open(&self, barrier: &Barrier) -> bool {
        let awaits_former_holders =
            barrier.awaits_former_holders && !self.former_holders.is_empty();
        !awaits_former_holders && self.pending_recalls(barrier).next().is_none()
    }

    /// Like [`ReadLeaseTable::is_open`], in amortized constant time for any number of holders.
    ///
    /// It removes the leading recalls that are no longer pending from the barrier.
    pub fn poll_barrier(&self, barrier: &mut Barrier) -> bool {
        let first_pending = self.pending_recalls(barrier).next().map(|(key, _)| key);
        while barrier.recalls.keys().next().copied() != first_pending {
            barrier.recalls.pop_first();
        }
        self.is_open(barrier)
    }

    fn pending_recalls(
        &self,
        barrier: &Barrier,
    ) -> impl Iterator<Item = ((HolderId, LeaseKind), u64)> {
        let recalls = barrier.recalls.iter().map(|(key, recall)| (*key, *recall));
        recalls.filter(|((id, kind), recall)| {
            self.holders.get(id).is_some_and(|holder| !holder.has_dropped(*kind, *recall))
        })
    }

    /// Adds the pending recalls of some rows' barriers to `barrier`.
    fn merge<'b>(&self, barrier: &mut Barrier, others: impl Iterator<Item = &'b Arc<Barrier>>) {
        // Visit each barrier once: all rows of a change share one, which can name every holder.
        let mut visited_barriers = BTreeSet::new();
        for other in others.filter(|other| visited_barriers.insert(Arc::as_ptr(other))) {
            for ((id, kind), recall) in self.pending_recalls(other) {
                barrier.add(id, kind, recall);
            }
        }
    }

    /// Recalls the name of a directory that was moved or removed, except from the change's author.
    ///
    /// The author keeps its lease after a move, because its kernel keeps using the moved name.
    fn handle_move(
        &mut self,
        path: &LeasePath,
        is_author: impl Fn(HolderId, &Holder) -> bool,
        barrier: &mut Barrier,
        now: Duration,
    ) {
        let lease = LeaseKind::Name.on(path.inode);
        self.journal.push(StaleScope::Lease(lease));
        self.recall_lease(lease, is_author, barrier, now);
        self.tree.relocate(path);

        if path.ancestors.is_empty() {
            for (id, state) in self.tree.holders_of(lease) {
                if let LeaseState::Held { grant } = state {
                    self.end_lease(lease, id, grant);
                }
            }
        }
    }

    /// Recalls a lease from all holders, except those that already know the change.
    fn recall_lease(
        &mut self,
        lease: Lease,
        is_spared: impl Fn(HolderId, &Holder) -> bool,
        barrier: &mut Barrier,
        now: Duration,
    ) {
        let mut has_new_recalls = false;
        for (id, state) in self.tree.holders_of(lease) {
            if !is_spared(id, &self.holders[&id]) {
                has_new_recalls |= matches!(state, LeaseState::Held { .. });
                barrier.add(id, lease.kind, self.recall(lease, id, now));
            }
        }

        if has_new_recalls {
            self.busy_leases.handle_recall(lease, now);
        } else {
            self.busy_leases.handle_change(lease, now);
        }
    }

    /// Recalls the content leases at and below `root`. Ends those that the change's author has dropped.
    fn recall_tree(
        &mut self,
        root: InodeId,
        request: Option<RequestId>,
        barrier: &mut Barrier,
        now: Duration,
    ) {
        for lease in self.tree.nodes_below(LeaseKind::Content.on(root)) {
            for (id, state) in self.tree.holders_of(lease) {
                if let LeaseState::Held { grant } = state
                    && self.holders[&id].has_intent_on(request, &CachedItem::Lease(lease.inode))
                {
                    self.end_lease(lease, id, grant);
                } else {
                    barrier.add(id, lease.kind, self.recall(lease, id, now));
                }
            }
        }
    }

    /// Recalls all leases of the selected holders.
    fn recall_holders(
        &mut self,
        selects: impl Fn(&Holder) -> bool,
        barrier: &mut Barrier,
        now: Duration,
    ) {
        let holders = self.holders.iter().filter(|(_, holder)| selects(holder));
        let leases: Vec<_> = holders
            .flat_map(|(id, holder)| holder.all_leases().map(|lease| (lease, *id)))
            .collect();

        for (lease, id) in leases {
            barrier.add(id, lease.kind, self.recall(lease, id, now));
        }
    }

    /// Recalls an existing lease unless that has happened, and returns the number of its recall.
    fn recall(&mut self, lease: Lease, id: HolderId, now: Duration) -> u64 {
        let state = self.tree.state_mut(lease, id).expect("only existing leases are recalled");
        match *state {
            LeaseState::Recalled { recall } => recall,
            LeaseState::Held { grant } => {
                let holder = self.holders.get_mut(&id).expect("each lease has a holder");
                holder.remove_grant(grant);
                let recall = holder.add_recall(lease, now);

                *state = LeaseState::Recalled { recall };
                self.recall_count += 1;
                self.wakeups.insert(id);
                recall
            }
        }
    }

    /// Gives a holder a lease if the limits allow it. Returns true if the holder has it now.
    fn add_lease(
        &mut self,
        kind: LeaseKind,
        path: &LeasePath,
        id: HolderId,
        user: &str,
        now: Duration,
    ) -> bool {
        let lease = kind.on(path.inode);
        if !self.tree.agrees_with(kind, path) {
            return false;
        }
        if let Some(state) = self.tree.state_mut(lease, id) {
            return matches!(state, LeaseState::Held { .. });
        }

        let holder = self.holders.get_mut(&id).expect("the caller has found the holder");
        let has_space = holder.lease_count() < HOLDER_LEASES_MAX
            && self.user_leases.get(user).is_none_or(|count| *count < USER_LEASES_MAX)
            && self.tree.size() < LEASES_MAX;
        if !has_space || self.busy_leases.withholds(lease, now) {
            return false;
        }

        let grant = holder.add_grant(lease);
        self.tree.insert(kind, path, id, LeaseState::Held { grant });
        *self.user_leases.entry(user.to_owned()).or_default() += 1;
        true
    }

    /// Ends a lease that its holder has dropped without a recall.
    fn end_lease(&mut self, lease: Lease, id: HolderId, grant: u64) {
        let holder = self.holders.get_mut(&id).expect("each lease has a holder");
        holder.remove_grant(grant);

        let user = holder.user.clone();
        self.remove_lease(lease, id, &user);
    }

    fn remove_lease(&mut self, lease: Lease, id: HolderId, user: &str) {
        self.tree.remove(lease, id);

        let count = self.user_leases.get_mut(user).expect("each lease is counted");
        *count -= 1;
        if *count == 0 {
            self.user_leases.remove(user);
        }
    }

    /// If holder `id` has reached a limit, recalls the oldest leases of the largest holder under it.
    fn make_space(&mut self, id: HolderId, user: &str, now: Duration) {
        let size = |(_, holder): &(&HolderId, &Holder)| holder.lease_count();
        let victim = if self.holders[&id].lease_count() >= HOLDER_LEASES_MAX {
            self.holders.get_key_value(&id)
        } else if self.user_leases.get(user).is_some_and(|count| *count >= USER_LEASES_MAX) {
            self.holders.iter().filter(|(_, holder)| holder.user == user).max_by_key(size)
        } else if self.tree.size() >= LEASES_MAX {
            self.holders.iter().max_by_key(size)
        } else {
            None
        };
        let Some((&victim_id, holder)) = victim else { return };

        // Pending recalls come first, so repeated calls recall no more until they are acknowledged.
        let count = holder.lease_count().div_ceil(EVICTION_DIVISOR);
        let leases: Vec<Lease> = holder.all_leases().take(count).collect();
        for lease in leases {
            self.recall(lease, victim_id, now);
        }
    }
}
