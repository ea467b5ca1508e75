//! Name leases, with a real table and a real cache.

use super::*;
use dfs_core::model::DelegationMode;
use dfs_core::wire::metadata::DirectoryName;
use std::hash::{DefaultHasher, Hash, Hasher};

const CHILD: InodeId = InodeId(11);
const OTHER_PARENT: InodeId = InodeId(12);
const REQUEST: RequestId = RequestId(7);
const QUERY: LeaseQuery = LeaseQuery::Inode(DIRECTORY);
/// How long the kernel uses a name after it has received it.
const KERNEL_TIME: Duration = KERNEL_NAME_TIME.saturating_add(KERNEL_TIMER_SLACK);

/// A leader and one mount, with one clock. The tree is `/d/d`.
#[derive(Clone, Hash)]
struct Pair {
    table: ReadLeaseTable,
    cache: LeaseCache,
    now: Duration,
}

impl Pair {
    fn new() -> Pair {
        let mut table = ReadLeaseTable::new(BTreeMap::new(), START);
        assert!(table.handle_start(HOLDER, USER, MountId(1), START));
        let mut cache = LeaseCache::new(1 << 20);
        cache.handle_started(HOLDER, START);
        Pair { table, cache, now: START }
    }

    /// Starts with both names in the kernel, which has not confirmed them.
    fn with_names() -> Pair {
        let mut pair = Pair::new();
        pair.cache_in_kernel(below_root(DIRECTORY));
        pair.cache_in_kernel(LeasePath::new(CHILD, vec![DIRECTORY, InodeId::ROOT]));
        pair
    }

    fn cache_in_kernel(&mut self, path: LeasePath) -> KernelLease {
        let ticket = self.cache.begin_read(self.now).unwrap();
        let mark = self.table.begin_read(ticket.header);
        assert_eq!(self.table.grant(LeaseKind::Name, HOLDER, mark, [&path], self.now).len(), 1);
        self.cache.finish_read(ticket, &QUERY, grants_of(&path));
        self.cache.lease_name_to_kernel(name_of(&path), None, self.now).unwrap()
    }

    fn invalidate(&mut self, invalidation: Invalidation) -> Barrier {
        let invalidations = [invalidation].into();
        let change = AppliedChange { request: Some(REQUEST), invalidations, ..Default::default() };
        self.table.handle_change(change, self.now)
    }

    /// Announces the mount's own change of `/d`, and applies it.
    fn change(&mut self, invalidation: Invalidation) -> Barrier {
        let targets = [path_target(InodeId::ROOT, "d")];
        let change = self.cache.begin_change(REQUEST, &targets, self.now).unwrap();
        self.table.record_intent(change.header, change.intent.clone());
        let barrier = self.invalidate(invalidation);
        self.table.forget_intent(HOLDER, REQUEST);
        self.cache.finish_change(change, LeaseGrants::default());
        barrier
    }

    fn renew(&mut self) {
        let term = self.table.handle_renewal(self.cache.header(self.now).unwrap(), self.now);
        let renewal = LeaseRenewal { term, recalls: self.table.recalls(HOLDER) };
        self.cache.handle_renewal(HOLDER, self.now, &renewal);
    }

    /// Renews every 10 ms until a barrier opens, and returns how long that took.
    fn wait_for(&mut self, barrier: &Barrier) -> Duration {
        let start = self.now;
        loop {
            self.renew();
            self.renew();
            if self.table.is_open(barrier) {
                return self.now - start;
            }
            self.now += Duration::from_millis(10);
            self.table.handle_tick(self.now);
        }
    }

    fn finds(&mut self, parent: InodeId) -> bool {
        self.cache.subdirectory(parent, &name("d"), self.now).is_some()
    }
}

fn name_of(path: &LeasePath) -> DirectoryName {
    DirectoryName { inode: path.inode, parent: path.ancestors[0], name: "d".into() }
}

fn grants_of(path: &LeasePath) -> LeaseGrants {
    LeaseGrants { facts: Vec::new(), names: vec![name_of(path)] }
}

/// Returns the effect of moving `/d` below `ancestors`, or of removing it.
fn moved(ancestors: &[InodeId]) -> Invalidation {
    let path = LeasePath::new(DIRECTORY, ancestors.to_vec());
    Invalidation::Moved { old_name: CachedItem::Name(InodeId::ROOT, "d".into()), path }
}

#[test]
fn changes_inside_and_beside_a_directory_leave_its_name_leased() {
    let mut pair = Pair::with_names();
    for lease in [InodeId::ROOT, DIRECTORY] {
        let item = CachedItem::Name(lease, "file".into());
        assert!(pair.invalidate(Invalidation::Item { lease, item }).is_empty());
    }
    pair.renew();
    assert!(pair.finds(InodeId::ROOT));
}

#[test]
fn a_rename_waits_for_the_kernel_of_another_mount_and_bans_nobody() {
    let mut pair = Pair::new();
    for number in 100..200 {
        let path = below_root(InodeId(number));
        let kernel_lease = pair.cache_in_kernel(path.clone());
        let is_confirmed = number % 2 == 0;
        if is_confirmed {
            pair.cache.confirm_kernel_lease(kernel_lease.id, pair.now);
        }

        let old_name = CachedItem::Name(InodeId::ROOT, "d".into());
        let barrier = pair.invalidate(Invalidation::Moved { old_name, path });
        let expected_wait = if is_confirmed { KERNEL_TIME } else { KERNEL_LEASE_MAX };
        assert_eq!(pair.wait_for(&barrier), expected_wait);
        assert!(!pair.finds(InodeId::ROOT));
    }
    assert_eq!(pair.table.counts(pair.now), LeaseCounts { holders: 1, ..LeaseCounts::default() });
}

#[test]
fn other_recalls_do_not_wait_behind_a_name() {
    let mut pair = Pair::with_names();
    let mark = pair.table.begin_read(pair.cache.header(START).unwrap());
    pair.table.grant(LeaseKind::Content, HOLDER, mark, [&below_root(OTHER_PARENT)], START);

    let rename = pair.invalidate(moved(&[InodeId::ROOT]));
    let other_change = pair.invalidate(Invalidation::Tree(OTHER_PARENT));
    assert_eq!(pair.wait_for(&other_change), Duration::ZERO);
    assert_eq!(pair.wait_for(&rename), KERNEL_LEASE_MAX);
}

#[test]
fn a_holder_that_never_reports_the_expiry_of_a_name_expires_itself() {
    let mut pair = Pair::with_names();
    let barrier = pair.invalidate(moved(&[]));
    let header = HolderHeader { id: HOLDER, acknowledged: 1, expired: 0, abandoned: 0 };
    pair.table.handle_renewal(header, READ_LEASE_TERM);
    assert!(!pair.table.is_open(&barrier));

    pair.table.handle_tick(READ_LEASE_TERM_AT_LEADER);
    assert!(pair.table.is_open(&barrier));
}

#[test]
fn an_own_rename_does_not_wait_but_the_next_rename_by_another_mount_does() {
    let mut pair = Pair::with_names();
    assert!(pair.change(moved(&[OTHER_PARENT, InodeId::ROOT])).is_empty());
    assert!(!pair.finds(InodeId::ROOT) && pair.finds(DIRECTORY));

    let barrier = pair.invalidate(moved(&[InodeId::ROOT]));
    assert_eq!(pair.wait_for(&barrier), KERNEL_LEASE_MAX);
}

#[test]
fn an_own_removal_ends_the_name_lease_without_a_recall() {
    let mut pair = Pair::new();
    pair.cache_in_kernel(below_root(DIRECTORY));
    assert!(pair.change(moved(&[])).is_empty());
    assert_eq!(pair.table.counts(START).leases, 0);
}

#[test]
fn a_withdrawn_right_recalls_the_names_that_have_moved_below_it() {
    let mut pair = Pair::with_names();
    pair.change(moved(&[OTHER_PARENT, InodeId::ROOT]));

    let barrier = pair.invalidate(Invalidation::Names(OTHER_PARENT));
    pair.wait_for(&barrier);
    assert!(!pair.finds(DIRECTORY));
    assert_eq!(pair.table.counts(pair.now).leases, 0);
}

#[test]
fn only_a_delegation_that_writes_back_recalls_the_name() {
    let mut pair = Pair::with_names();
    let delegated =
        |mode| Invalidation::Delegated { directory: DIRECTORY, grantee: HolderId(2), mode };
    assert!(pair.invalidate(delegated(DelegationMode::NewFiles)).is_empty());

    let barrier = pair.invalidate(delegated(DelegationMode::WriteBack));
    assert_eq!(pair.wait_for(&barrier), KERNEL_LEASE_MAX);
}

#[test]
fn the_kernel_gets_no_name_that_could_outlast_the_term() {
    let mut pair = Pair::with_names();
    let late = READ_LEASE_TERM - KERNEL_LEASE_MAX;
    let name = name_of(&below_root(DIRECTORY));
    assert_eq!(pair.cache.lease_name_to_kernel(name, None, late), None);
}

/// One lookup of `/d`, from the mount to the leader and on to the kernel.
#[derive(Clone, Copy, Hash)]
enum Lookup {
    Unsent,
    Read(ReadTicket, JournalMark),
    Granted(ReadTicket),
    Cached,
    /// The reply is on its way to the kernel, which receives it by this time.
    Replied(KernelLease, Duration),
    /// The kernel uses the name until this time.
    Received(KernelLease, Duration),
    Confirmed(Duration),
}

/// A lookup that races with another client's rename.
#[derive(Clone, Hash)]
struct Race {
    pair: Pair,
    lookup: Lookup,
    rename: Option<Barrier>,
}

impl Race {
    /// Returns false if the lookup cannot go on.
    fn advance_lookup(&mut self) -> bool {
        let Pair { table, cache, now } = &mut self.pair;
        let path = below_root(DIRECTORY);

        self.lookup = match self.lookup {
            Lookup::Unsent if self.rename.is_none() => {
                let ticket = cache.begin_read(*now).unwrap();
                Lookup::Read(ticket, table.begin_read(ticket.header))
            }
            Lookup::Read(ticket, mark) => {
                if table.grant(LeaseKind::Name, HOLDER, mark, [&path], *now).is_empty() {
                    return false;
                }
                Lookup::Granted(ticket)
            }
            Lookup::Granted(ticket) => {
                cache.finish_read(ticket, &QUERY, grants_of(&path));
                Lookup::Cached
            }
            Lookup::Cached => match cache.lease_name_to_kernel(name_of(&path), None, *now) {
                Some(lease) => Lookup::Replied(lease, *now + KERNEL_LEASE_MAX - KERNEL_TIME),
                None => return false,
            },
            Lookup::Replied(lease, latest) => {
                Lookup::Received(lease, latest.min(*now) + KERNEL_TIME)
            }
            Lookup::Received(lease, end) => {
                cache.confirm_kernel_lease(lease.id, *now);
                Lookup::Confirmed(end)
            }
            Lookup::Unsent | Lookup::Confirmed(_) => return false,
        };
        true
    }

    fn successors(&self) -> Vec<Race> {
        let [mut lookup, mut rename, mut renewal, mut later] = [(); 4].map(|()| self.clone());
        let can_look_up = lookup.advance_lookup();
        rename.rename.get_or_insert_with(|| rename.pair.invalidate(moved(&[InodeId::ROOT])));
        renewal.pair.renew();
        later.pair.now += KERNEL_NAME_TIME;

        let mut races = vec![rename, renewal];
        races.extend(can_look_up.then_some(lookup));
        races.extend((self.pair.now <= KERNEL_LEASE_MAX).then_some(later));
        races
    }

    fn shows_old_name(&mut self) -> bool {
        let kernel_end = match self.lookup {
            Lookup::Replied(_, latest) => latest + KERNEL_TIME,
            Lookup::Received(_, end) | Lookup::Confirmed(end) => end,
            _ => Duration::ZERO,
        };
        self.pair.now < kernel_end || self.pair.finds(InodeId::ROOT)
    }
}

#[test]
fn no_order_of_a_lookup_and_a_rename_leaves_the_old_name() {
    let mut races = vec![Race { pair: Pair::new(), lookup: Lookup::Unsent, rename: None }];
    let mut visited = BTreeSet::new();

    while let Some(mut race) = races.pop() {
        let mut hasher = DefaultHasher::new();
        race.hash(&mut hasher);
        if !visited.insert(hasher.finish()) {
            continue;
        }

        let has_returned = race.rename.as_ref().is_some_and(|reply| race.pair.table.is_open(reply));
        assert!(!(has_returned && race.shows_old_name()));
        races.extend(race.successors());
    }
}
