//! The table's limits and penalties, and the cases that the exhaustive check is too small for.

use super::*;
use dfs_core::model::DelegationMode;
use dfs_core::wire::metadata::Recall;
use std::ops::Range;

const OTHER_HOLDER: HolderId = HolderId(2);
const REQUEST: RequestId = RequestId(7);

/// A table and its clock.
struct Leader {
    table: ReadLeaseTable,
    now: Duration,
}

impl Leader {
    /// Starts with [`HOLDER`].
    fn new() -> Leader {
        let mut leader = Leader { table: ReadLeaseTable::new(BTreeMap::new(), START), now: START };
        assert!(leader.start(HOLDER, USER));
        leader
    }

    fn start(&mut self, id: HolderId, user: &str) -> bool {
        self.table.handle_start(id, user, MountId(id.0), self.now)
    }

    fn grant(&mut self, id: HolderId, path: LeasePath) -> bool {
        let mark = self.table.begin_read(header(id, 0));
        !self.table.grant(LeaseKind::Content, id, mark, [&path], self.now).is_empty()
    }

    fn grant_many(&mut self, id: HolderId, numbers: Range<usize>) -> usize {
        let paths: Vec<_> = numbers.map(|number| below_root(directory(number))).collect();
        let mark = self.table.begin_read(header(id, 0));
        self.table.grant(LeaseKind::Content, id, mark, &paths, self.now).len()
    }

    fn invalidate(&mut self, invalidation: Invalidation) -> Barrier {
        let change = AppliedChange {
            request: Some(REQUEST),
            invalidations: BTreeSet::from([invalidation]),
            rows: vec![b"row".to_vec()],
            read_set: ReadSet::default(),
        };
        self.table.handle_change(change, self.now)
    }

    fn touch(&mut self, lease: InodeId) -> Barrier {
        self.invalidate(Invalidation::Item { lease, item: CachedItem::Inode(lease) })
    }

    /// Grants a lease and recalls it, without making it busy.
    fn cause_recall(&mut self, id: HolderId) {
        assert!(self.grant(id, below_root(DIRECTORY)));
        self.invalidate(Invalidation::Tree(DIRECTORY));
    }

    fn record_intent(&mut self, id: HolderId, items: Vec<CachedItem>) {
        let intent = WriteIntent { number: 1, request: REQUEST, items };
        self.table.record_intent(header(id, 0), intent);
    }

    fn acknowledge_all(&mut self, id: HolderId) {
        self.table.handle_renewal(header(id, u64::MAX), self.now);
    }

    fn recalled_leases(&self, id: HolderId) -> Vec<InodeId> {
        let lease_of = |recall| match recall {
            Recall::Lease(lease) => lease,
            recall => panic!("unexpected {recall:?}"),
        };
        match self.table.recalls(id) {
            Recalls::Listed { recalls, .. } => recalls.into_iter().map(lease_of).collect(),
            recalls => panic!("unexpected {recalls:?}"),
        }
    }

    fn wait(&mut self, time: Duration) {
        self.now += time;
        self.table.handle_tick(self.now);
    }
}

fn header(id: HolderId, acknowledged: u64) -> HolderHeader {
    HolderHeader { id, acknowledged, expired: acknowledged, abandoned: 0 }
}

fn directory(number: usize) -> InodeId {
    InodeId(100 + number as u64)
}

/// Returns the path through the numbered directories, from the top down.
fn path(numbers: &[usize]) -> LeasePath {
    let mut inodes = numbers.iter().rev().copied().map(directory).chain([InodeId::ROOT]);
    LeasePath::new(inodes.next().unwrap(), inodes.collect())
}

#[test]
fn a_lease_that_is_recalled_twice_is_withheld_for_a_while() {
    let mut leader = Leader::new();
    for _ in 0..2 {
        assert!(leader.grant(HOLDER, path(&[0])));

        // Changes that share a recall count once.
        leader.touch(directory(0));
        leader.touch(directory(0));
        leader.acknowledge_all(HOLDER);
    }
    assert!(!leader.grant(HOLDER, path(&[0])));
    assert!(leader.grant(HOLDER, path(&[0, 1])));

    leader.now += BUSY_LEASE_TIME;
    assert!(leader.grant(HOLDER, path(&[0])));
    leader.touch(directory(0));
    assert!(!leader.table.is_busy(directory(0), leader.now));
}

#[test]
fn a_busy_lease_is_granted_once_its_directory_stops_changing() {
    let mut leader = Leader::new();
    for _ in 0..2 {
        assert!(leader.grant(HOLDER, path(&[0])));
        leader.touch(directory(0));
        leader.acknowledge_all(HOLDER);
    }

    for _ in 0..3 {
        leader.now += QUIET_LEASE_TIME / 2;
        assert!(!leader.grant(HOLDER, path(&[0])));
        leader.touch(directory(0));
    }
    leader.now += QUIET_LEASE_TIME;
    assert!(leader.grant(HOLDER, path(&[0])));

    leader.touch(directory(0));
    leader.acknowledge_all(HOLDER);
    assert!(!leader.grant(HOLDER, path(&[0])));
}

#[test]
fn a_pending_recall_blocks_a_new_grant() {
    let mut leader = Leader::new();
    leader.cause_recall(HOLDER);
    assert!(!leader.grant(HOLDER, below_root(DIRECTORY)));

    leader.acknowledge_all(HOLDER);
    assert!(leader.grant(HOLDER, below_root(DIRECTORY)));
}

#[test]
fn a_holders_announced_changes_neither_wait_nor_make_a_lease_busy() {
    let mut leader = Leader::new();
    leader.grant(HOLDER, below_root(DIRECTORY));
    leader.record_intent(HOLDER, vec![CachedItem::Inode(DIRECTORY)]);
    for _ in 0..3 {
        assert!(leader.touch(DIRECTORY).is_empty());
    }
    assert!(!leader.table.is_busy(DIRECTORY, leader.now));

    leader.table.forget_intent(HOLDER, REQUEST);
    assert!(!leader.touch(DIRECTORY).is_empty());
}

#[test]
fn a_mount_that_keeps_writers_waiting_is_banned_for_a_while() {
    let mut leader = Leader::new();
    for _ in 0..2 {
        leader.cause_recall(HOLDER);
        leader.wait(READ_LEASE_TERM);
        leader.acknowledge_all(HOLDER);
    }
    leader.wait(Duration::ZERO);
    assert_eq!(leader.table.recalls(HOLDER), Recalls::Ended);
    assert!(!leader.grant(HOLDER, path(&[0])));

    leader.table.handle_end(HOLDER);
    assert!(!leader.start(HOLDER, USER));
    assert!(leader.start(OTHER_HOLDER, USER));
    leader.wait(LEASE_BAN_TIME);
    assert!(leader.start(HOLDER, USER));
}

#[test]
fn mounts_that_freeze_together_once_are_not_banned() {
    let mut leader = Leader::new();
    for id in (2..100).map(HolderId) {
        leader.start(id, USER);
        leader.cause_recall(id);
    }
    leader.wait(READ_LEASE_TERM_AT_LEADER);
    assert_eq!(leader.table.counts(leader.now), LeaseCounts::default());
}

#[test]
fn mounts_that_die_one_after_another_do_not_ban_their_user() {
    let mut leader = Leader::new();
    for id in (10..50).map(HolderId) {
        assert!(leader.start(id, USER));
        leader.cause_recall(id);
        leader.wait(READ_LEASE_TERM_AT_LEADER);

        // A mount that was only cut off learns that its epoch is over.
        leader.acknowledge_all(id);
    }
    assert_eq!(leader.table.counts(leader.now).bans, 0);
}

#[test]
fn a_user_cannot_avoid_a_ban_with_new_mounts_and_one_faster_mount() {
    let mut leader = Leader::new();
    for slow_holder in (10..15).map(HolderId) {
        assert!(leader.start(slow_holder, USER));
        leader.cause_recall(slow_holder);
        leader.now += READ_LEASE_TERM - 2 * PROMPT_ACKNOWLEDGEMENT;

        leader.cause_recall(HOLDER);
        leader.wait(2 * PROMPT_ACKNOWLEDGEMENT);
        leader.acknowledge_all(slow_holder);
        leader.acknowledge_all(HOLDER);
        leader.table.handle_end(slow_holder);
    }
    assert!(!leader.start(OTHER_HOLDER, USER));
    assert!(leader.start(OTHER_HOLDER, "bob"));
}

#[test]
fn prompt_acknowledgements_never_add_up_to_a_ban() {
    let mut leader = Leader::new();
    for _ in 0..1000 {
        leader.cause_recall(HOLDER);
        leader.wait(PROMPT_ACKNOWLEDGEMENT);
        leader.acknowledge_all(HOLDER);
    }
    assert_eq!(leader.table.counts(leader.now).bans, 0);
}

#[test]
fn a_tree_recall_reaches_the_leases_below_an_unleased_directory_and_no_others() {
    let mut leader = Leader::new();
    for numbers in [&[0][..], &[0, 1, 2], &[0, 1, 2, 3, 4], &[0, 5]] {
        leader.grant(HOLDER, path(numbers));
    }
    leader.invalidate(Invalidation::Tree(directory(1)));
    assert_eq!(leader.recalled_leases(HOLDER), [directory(2), directory(4)]);
    assert_eq!(leader.table.take_wakeups(), BTreeSet::from([HOLDER]));
}

#[test]
fn a_moved_tree_is_leased_again_once_its_old_leases_have_ended() {
    let mut leader = Leader::new();
    leader.grant(HOLDER, path(&[0, 1, 2]));
    leader.invalidate(Invalidation::Tree(directory(1)));
    assert!(!leader.grant(HOLDER, path(&[1, 0])), "the old and the new place form a cycle");

    leader.acknowledge_all(HOLDER);
    assert!(leader.grant(HOLDER, path(&[1, 2])));
    assert!(leader.invalidate(Invalidation::Tree(directory(0))).is_empty());
    assert!(!leader.invalidate(Invalidation::Tree(directory(1))).is_empty());
}

#[test]
fn a_held_lease_is_not_confirmed_at_a_place_that_tree_recalls_would_miss() {
    let mut leader = Leader::new();
    assert!(leader.grant(HOLDER, path(&[0, 2])));
    assert!(!leader.grant(HOLDER, path(&[1, 2])));
}

#[test]
fn a_change_of_a_user_recalls_only_that_users_leases() {
    let mut leader = Leader::new();
    leader.start(OTHER_HOLDER, "bob");
    leader.grant(HOLDER, path(&[0]));
    leader.grant(OTHER_HOLDER, path(&[0]));

    leader.invalidate(Invalidation::User("bob".into()));
    assert_eq!(leader.recalled_leases(HOLDER), []);
    assert_eq!(leader.recalled_leases(OTHER_HOLDER), [directory(0)]);
}

#[test]
fn a_row_stays_hidden_when_it_is_overwritten_under_another_lease() {
    let mut leader = Leader::new();
    leader.start(OTHER_HOLDER, USER);
    leader.grant(HOLDER, path(&[0]));
    leader.grant(OTHER_HOLDER, path(&[1]));
    leader.touch(directory(0));
    leader.touch(directory(1));

    leader.acknowledge_all(OTHER_HOLDER);
    assert!(!leader.table.barrier_for(&read_set_of(b"row".to_vec())).is_empty());
}

#[test]
fn a_row_that_is_derived_from_a_hidden_row_is_hidden_too() {
    let mut leader = Leader::new();
    leader.cause_recall(HOLDER);
    let read_set = read_set_of(b"row".to_vec());
    let copy = AppliedChange { rows: vec![b"copy".to_vec()], read_set, ..Default::default() };
    leader.table.handle_change(copy, leader.now);

    assert!(!leader.table.barrier_for(&read_set_of(b"copy".to_vec())).is_empty());
    assert!(leader.table.barrier_for(&read_set_of(b"other".to_vec())).is_empty());
}

#[test]
fn a_scan_of_an_empty_range_waits_for_nothing() {
    let mut leader = Leader::new();
    leader.cause_recall(HOLDER);
    let bound = |key: &str| Bound::Excluded(key.into());
    let ranges = vec![(bound("z"), bound("a")), (bound("a"), bound("a"))];
    assert!(leader.table.barrier_for(&ReadSet { keys: BTreeSet::new(), ranges }).is_empty());
}

#[test]
fn a_read_that_outlasts_the_journal_gets_no_lease() {
    let mut leader = Leader::new();
    let mark = leader.table.begin_read(header(HOLDER, 0));
    for number in 0..=LEASE_JOURNAL_MAX {
        leader.touch(directory(number));
    }
    assert!(leader.table.grant(LeaseKind::Content, HOLDER, mark, [&path(&[0])], START).is_empty());
}

#[test]
fn too_many_recalls_are_not_listed() {
    let mut leader = Leader::new();
    let count = leader.grant_many(HOLDER, 0..LISTED_RECALLS_MAX + 1);
    leader.invalidate(Invalidation::All);
    assert_eq!(leader.table.recalls(HOLDER), Recalls::All { last: count as u64 });
}

#[test]
fn a_holder_at_its_limit_loses_its_oldest_leases() {
    let mut leader = Leader::new();
    assert_eq!(leader.grant_many(HOLDER, 0..HOLDER_LEASES_MAX + 1), HOLDER_LEASES_MAX);
    let leases = leader.recalled_leases(HOLDER);
    assert_eq!(leases[..2], [directory(0), directory(1)]);

    assert!(!leader.grant(HOLDER, below_root(DIRECTORY)));
    assert_eq!(leader.recalled_leases(HOLDER), leases);
    leader.acknowledge_all(HOLDER);
    assert!(leader.grant(HOLDER, below_root(DIRECTORY)));
}

#[test]
#[ignore = "needs an optimised build; .ci/nightly runs it"]
fn the_leases_of_a_user_and_of_all_users_are_bounded() {
    let mut leader = Leader::new();
    let mut ids = (10..).map(HolderId);
    for (user, total) in [(USER, USER_LEASES_MAX), ("bob", LEASES_MAX), ("eve", LEASES_MAX)] {
        for id in ids.by_ref().take(USER_LEASES_MAX / HOLDER_LEASES_MAX + 1) {
            leader.start(id, user);
            leader.grant_many(id, 1..HOLDER_LEASES_MAX);
        }
        assert_eq!(leader.table.counts(START).leases, total);
    }

    let newcomer = ids.next().unwrap();
    (10..newcomer.0).for_each(|id| leader.acknowledge_all(HolderId(id)));
    leader.start(newcomer, "eve");
    assert!(leader.grant(newcomer, path(&[0])));
}

#[test]
fn one_user_cannot_take_the_places_of_all_holders() {
    let mut leader = Leader::new();
    let refused_id = (2..).map(HolderId).find(|id| !leader.start(*id, USER)).unwrap();
    assert_eq!(leader.table.counts(START).holders, LEASE_HOLDERS_MAX / 2);
    assert!(leader.start(refused_id, "bob"));
}

#[test]
fn a_header_acknowledges_no_future_recall_and_takes_none_back() {
    let mut leader = Leader::new();
    leader.table.handle_header(header(HOLDER, u64::MAX));
    leader.grant(HOLDER, path(&[0]));
    let barrier = leader.touch(directory(0));
    assert!(!leader.table.is_open(&barrier));

    leader.table.handle_header(header(HOLDER, 1));
    leader.table.handle_header(header(HOLDER, 0));
    assert!(leader.table.is_open(&barrier));
}

#[test]
fn a_polled_barrier_keeps_only_the_holders_that_it_still_awaits() {
    let mut leader = Leader::new();
    leader.start(OTHER_HOLDER, USER);
    leader.grant(HOLDER, path(&[0]));
    leader.grant(OTHER_HOLDER, path(&[0]));
    let mut barrier = leader.touch(directory(0));

    leader.acknowledge_all(HOLDER);
    assert!(!leader.table.poll_barrier(&mut barrier));
    assert_eq!(barrier, leader.touch(directory(0)));

    leader.acknowledge_all(OTHER_HOLDER);
    assert!(leader.table.poll_barrier(&mut barrier));
}

#[test]
fn an_unknown_holder_gets_nothing_and_changes_nothing() {
    let mut leader = Leader::new();
    leader.cause_recall(HOLDER);
    let table_before = leader.table.clone();

    assert!(leader.table.handle_renewal(header(OTHER_HOLDER, u64::MAX), START).is_zero());
    assert_eq!(leader.table.recalls(OTHER_HOLDER), Recalls::Ended);
    assert!(!leader.grant(OTHER_HOLDER, path(&[0])));
    assert!(!leader.start(HOLDER, "eve"));
    leader.record_intent(OTHER_HOLDER, Vec::new());
    leader.table.handle_end(OTHER_HOLDER);
    assert_eq!(leader.table, table_before);
}

#[test]
fn a_write_intent_spares_no_other_holder() {
    let mut leader = Leader::new();
    leader.start(OTHER_HOLDER, "eve");
    leader.record_intent(OTHER_HOLDER, vec![CachedItem::Lease(DIRECTORY)]);
    leader.cause_recall(HOLDER);
    assert_eq!(leader.recalled_leases(HOLDER), [DIRECTORY]);
}

#[test]
fn an_oversized_intent_is_ignored() {
    let mut leader = Leader::new();
    leader.record_intent(HOLDER, vec![CachedItem::Lease(DIRECTORY); INTENT_ITEMS_MAX + 1]);
    leader.cause_recall(HOLDER);
    assert_eq!(leader.recalled_leases(HOLDER), [DIRECTORY]);
}

#[test]
fn the_intents_of_one_holder_are_bounded() {
    let mut leader = Leader::new();
    for request in 0..HOLDER_INTENT_ITEMS_MAX / INTENT_ITEMS_MAX {
        let items = (0..INTENT_ITEMS_MAX).map(directory).map(CachedItem::Inode).collect();
        let request = RequestId((100 + request as u32).into());
        leader.table.record_intent(header(HOLDER, 0), WriteIntent { number: 1, request, items });
    }

    leader.record_intent(HOLDER, vec![CachedItem::Lease(DIRECTORY)]);
    leader.cause_recall(HOLDER);
    assert_eq!(leader.recalled_leases(HOLDER), [DIRECTORY]);
}

#[test]
fn batches_in_one_directory_do_not_flood_the_journal() {
    let mut leader = Leader::new();
    let mark = leader.table.begin_read(header(HOLDER, 0));
    for _ in 0..=LEASE_JOURNAL_MAX / BATCH_CHANGES_MAX {
        let items = (1..=BATCH_CHANGES_MAX).map(directory).map(CachedItem::Inode);
        let invalidations =
            items.map(|item| Invalidation::Item { lease: DIRECTORY, item }).collect();
        leader.table.handle_change(AppliedChange { invalidations, ..Default::default() }, START);
    }
    assert_eq!(leader.table.grant(LeaseKind::Content, HOLDER, mark, [&path(&[0])], START).len(), 1);
}

#[test]
fn other_recalls_are_numbered_with_those_of_leases_and_not_repeated_while_pending() {
    let mut leader = Leader::new();
    let claim = Recall::Claim(DIRECTORY);
    assert!(!leader.table.recall_from(OTHER_HOLDER, claim, START));

    assert!(leader.table.recall_from(HOLDER, claim, START));
    leader.cause_recall(HOLDER);
    assert!(leader.table.recall_from(HOLDER, claim, START));
    let recalls = vec![claim, Recall::Lease(DIRECTORY)];
    assert_eq!(leader.table.recalls(HOLDER), Recalls::Listed { last: 2, recalls });

    leader.table.handle_header(header(HOLDER, 1));
    leader.table.recall_from(HOLDER, claim, START);
    let recalls = vec![Recall::Lease(DIRECTORY), claim];
    assert_eq!(leader.table.recalls(HOLDER), Recalls::Listed { last: 3, recalls });
    assert_eq!(leader.table.counts(START).leases, 1);
}

#[test]
fn a_delegation_leaves_only_its_grantee_a_lease() {
    let mut leader = Leader::new();
    leader.start(OTHER_HOLDER, USER);
    let mark = leader.table.begin_read(header(OTHER_HOLDER, 0));
    leader.grant(HOLDER, path(&[0]));
    leader.grant(OTHER_HOLDER, path(&[0]));

    let mode = DelegationMode::NewFiles;
    let grant = Invalidation::Delegated { directory: directory(0), grantee: HOLDER, mode };
    assert!(!leader.invalidate(grant).is_empty());
    assert_eq!(leader.recalled_leases(HOLDER), []);
    assert_eq!(leader.recalled_leases(OTHER_HOLDER), [directory(0)]);

    // A read from before the grant brings no new lease either.
    leader.acknowledge_all(OTHER_HOLDER);
    assert!(
        leader.table.grant(LeaseKind::Content, OTHER_HOLDER, mark, [&path(&[0])], START).is_empty()
    );
}

#[test]
fn a_file_that_is_leased_alone_outlasts_its_neighbours_but_not_a_write_back_delegation() {
    let mut leader = Leader::new();
    let file = LeasePath { is_plain_file: true, ..path(&[0, 1]) };
    let delegated =
        |mode| Invalidation::Delegated { directory: directory(0), grantee: OTHER_HOLDER, mode };
    assert!(leader.grant(HOLDER, path(&[0, 2])));

    let mark = leader.table.begin_read(header(HOLDER, 0));
    leader.touch(directory(0));
    assert!(!leader.table.grant(LeaseKind::Content, HOLDER, mark, [&file], START).is_empty());
    assert!(leader.invalidate(delegated(DelegationMode::NewFiles)).is_empty());

    leader.invalidate(delegated(DelegationMode::WriteBack));
    assert_eq!(leader.recalled_leases(HOLDER), [file.inode]);

    // A read from before a delegation brings no new lease either.
    leader.acknowledge_all(HOLDER);
    let mark = leader.table.begin_read(header(HOLDER, 0));
    leader.invalidate(delegated(DelegationMode::WriteBack));
    assert!(leader.table.grant(LeaseKind::Content, HOLDER, mark, [&file], START).is_empty());
}
