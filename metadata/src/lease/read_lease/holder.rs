//! The leader's record of one holder: its term, its leases and its numbered recalls.

use dfs_core::lease::read_lease::{Lease, LeaseKind};
use dfs_core::limit::{
    HOLDER_INTENT_ITEMS_MAX, INTENT_ITEMS_MAX, LISTED_RECALLS_MAX, NAME_EXPIRY_MAX,
    READ_LEASE_TERM, READ_LEASE_TERM_AT_LEADER,
};
use dfs_core::types::id::{MountId, RequestId};
use dfs_core::wire::metadata::{CachedItem, HolderHeader, Recall, Recalls, WriteIntent};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Holder {
    pub user: String,
    pub mount: MountId,
    /// The time for which a late recall was pending, unless the holder has renewed since.
    pub latest_delay: Option<Range<Duration>>,
    /// When the holder's latest term began.
    renewed_at: Duration,
    /// True if the holder gets no further term or lease.
    is_dismissed: bool,
    /// The leases that are not recalled, by the number of their grant.
    grants: BTreeMap<u64, Lease>,
    /// The recalls after number `acknowledged`, oldest first.
    pending: VecDeque<PendingRecall>,
    /// The acknowledged recalls of names that the kernel may still use, by their numbers.
    expiring: BTreeMap<u64, PendingRecall>,
    /// The pending recalls of delegations and claims. The lease tree indexes those of leases.
    other_recalls: BTreeSet<Recall>,
    acknowledged: u64,
    /// The write intents of the holder's running requests.
    intents: BTreeMap<RequestId, IntentItems>,
    /// The write intents up to this number are void.
    abandoned: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct PendingRecall {
    recall: Recall,
    issued_at: Duration,
}

impl PendingRecall {
    fn lease(&self) -> Option<Lease> {
        Lease::of(self.recall)
    }
}

/// A [`WriteIntent`] whose items can be searched.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct IntentItems {
    number: u64,
    items: BTreeSet<CachedItem>,
}

impl Holder {
    pub fn new(user: &str, mount: MountId, now: Duration) -> Holder {
        Holder {
            user: user.to_owned(),
            mount,
            latest_delay: None,
            renewed_at: now,
            is_dismissed: false,
            grants: BTreeMap::new(),
            pending: VecDeque::new(),
            expiring: BTreeMap::new(),
            other_recalls: BTreeSet::new(),
            acknowledged: 0,
            intents: BTreeMap::new(),
            abandoned: 0,
        }
    }

    /// Starts a new term, and returns how much of it is left for the holder.
    ///
    /// The term starts no later than the oldest pending recall. So a holder cannot postpone a
    /// recall, and one that keeps up with a steady stream of recalls does not expire.
    pub fn renew(&mut self, now: Duration) -> Duration {
        if self.is_dismissed {
            return Duration::ZERO;
        }

        let oldest = self.expiring.values().chain(&self.pending).next();
        let start = oldest.map_or(now, |recall| recall.issued_at);
        self.renewed_at = self.renewed_at.max(start);
        READ_LEASE_TERM.saturating_sub(now.saturating_sub(start))
    }

    pub fn renewed_at(&self) -> Duration {
        self.renewed_at
    }

    pub fn has_expired(&self, now: Duration) -> bool {
        now >= self.renewed_at + READ_LEASE_TERM_AT_LEADER
    }

    pub fn dismiss(&mut self) {
        self.is_dismissed = true;
    }

    pub fn is_dismissed(&self) -> bool {
        self.is_dismissed
    }

    /// Returns the recalled leases and then the others, each oldest first.
    pub fn all_leases(&self) -> impl Iterator<Item = Lease> {
        let recalls = self.expiring.values().chain(&self.pending);
        recalls.filter_map(PendingRecall::lease).chain(self.grants.values().copied())
    }

    pub fn lease_count(&self) -> usize {
        self.pending_count() - self.other_recalls.len() + self.grants.len()
    }

    pub fn pending_count(&self) -> usize {
        self.pending.len() + self.expiring.len()
    }

    /// Adds a lease, and returns the number of its grant.
    pub fn add_grant(&mut self, lease: Lease) -> u64 {
        let grant = self.grants.last_key_value().map_or(0, |(last, _)| last + 1);
        self.grants.insert(grant, lease);
        grant
    }

    pub fn remove_grant(&mut self, grant: u64) {
        self.grants.remove(&grant);
    }

    /// Adds the recall of a lease, and returns its number.
    pub fn add_recall(&mut self, lease: Lease, now: Duration) -> u64 {
        self.pending.push_back(PendingRecall { recall: lease.recall(), issued_at: now });
        self.last_recall()
    }

    /// Adds the recall of a delegation or claim. Returns false if it is already pending.
    pub fn add_other_recall(&mut self, recall: Recall, now: Duration) -> bool {
        let is_new = self.other_recalls.insert(recall);
        if is_new {
            self.pending.push_back(PendingRecall { recall, issued_at: now });
        }
        is_new
    }

    fn last_recall(&self) -> u64 {
        self.acknowledged + self.pending.len() as u64
    }

    pub fn recalls(&self) -> Recalls {
        let last = self.last_recall();
        if self.is_dismissed {
            Recalls::Ended
        } else if self.pending.len() > LISTED_RECALLS_MAX {
            Recalls::All { last }
        } else {
            Recalls::Listed {
                last,
                recalls: self.pending.iter().map(|pending| pending.recall).collect(),
            }
        }
    }

    /// Returns since when others wait for the holder itself, and not for its kernel's timers.
    pub fn awaited_since(&self) -> Option<Duration> {
        let expiry = self.expiring.values().next().map(|recall| recall.issued_at + NAME_EXPIRY_MAX);
        self.pending.front().map(|recall| recall.issued_at).into_iter().chain(expiry).min()
    }

    /// Returns true if the holder no longer uses the leases of a kind up to this recall.
    pub fn has_dropped(&self, kind: LeaseKind, recall: u64) -> bool {
        recall <= self.acknowledged
            && (kind == LeaseKind::Content || self.expiring.range(..=recall).next().is_none())
    }

    /// Adopts the holder's progress, and returns the leases that it no longer uses.
    pub fn handle_header(&mut self, header: HolderHeader) -> Vec<Lease> {
        self.abandoned = self.abandoned.max(header.abandoned);

        let count = header.acknowledged.min(self.last_recall()).saturating_sub(self.acknowledged);
        let mut leases = Vec::new();
        for pending in self.pending.drain(..count as usize) {
            self.acknowledged += 1;
            self.other_recalls.remove(&pending.recall);
            match pending.recall {
                Recall::Name(_) => _ = self.expiring.insert(self.acknowledged, pending),
                _ => leases.extend(pending.lease()),
            }
        }

        let expired = self.expiring.extract_if(..=header.expired, |_, _| true);
        leases.extend(expired.filter_map(|(_, recall)| recall.lease()));
        leases
    }

    /// Records a write intent, unless it exceeds a limit. Its change then recalls the items.
    pub fn record_intent(&mut self, intent: WriteIntent) {
        let WriteIntent { number, request, items } = intent;
        let item_count: usize = self.intents.values().map(|other| other.items.len()).sum();

        if items.len() <= INTENT_ITEMS_MAX.min(HOLDER_INTENT_ITEMS_MAX - item_count) {
            let items = items.into_iter().collect();
            self.intents.insert(request, IntentItems { number, items });
        }
    }

    pub fn forget_intent(&mut self, request: RequestId) {
        self.intents.remove(&request);
    }

    /// Returns true if `request` is this holder's change.
    pub fn is_author(&self, request: Option<RequestId>) -> bool {
        request.is_some_and(|request| self.intents.contains_key(&request))
    }

    /// Returns true if `request` is this holder's change, and it has dropped `item` for it.
    pub fn has_intent_on(&self, request: Option<RequestId>, item: &CachedItem) -> bool {
        let intent = request.and_then(|request| self.intents.get(&request));
        intent.is_some_and(|intent| intent.number > self.abandoned && intent.items.contains(item))
    }
}
