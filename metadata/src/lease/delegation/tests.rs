use super::*;
use dfs_core::limit::LEASE_BAN_TIME;
use dfs_core::types::id::MountId;
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{HolderHeader, Recalls};

const TICK: Duration = Duration::from_millis(100);
const HOLDER: HolderId = HolderId(1);
const FIRST: DelegationId = DelegationId(1);
const SECOND: DelegationId = DelegationId(2);
const PARENT: InodeId = InodeId(10);
const DIRECTORY: InodeId = InodeId(11);
const SIBLING: InodeId = InodeId(12);

/// Both tables and their clock, with a holder that renews and acknowledges at each tick.
struct Leader {
    table: DelegationTable,
    leases: ReadLeaseTable,
    now: Duration,
}

impl Leader {
    fn new() -> Leader {
        let now = Duration::ZERO;
        let mut leases = ReadLeaseTable::new(BTreeMap::new(), now);
        assert!(leases.handle_start(HOLDER, &owner().user, owner().mount, now));
        Leader { table: DelegationTable::default(), leases, now }
    }

    fn grant(&mut self, id: DelegationId, mode: DelegationMode) {
        self.table.handle_record(id, Some(record(mode)), self.now);
    }

    fn remove(&mut self, id: DelegationId) {
        self.table.handle_record(id, None, self.now);
    }

    fn contest(&mut self, delegation: DelegationId) {
        let conflict = DelegationConflict { delegation, directory: DIRECTORY, is_tree: false };
        self.table.handle_conflict(&conflict, Contender::Reader, &mut self.leases, self.now);
    }

    /// Grants and recalls a delegation, which ends after `delay`.
    fn return_after(&mut self, delay: Duration) {
        self.grant(FIRST, DelegationMode::WriteBack);
        self.contest(FIRST);
        self.wait(delay);
        self.remove(FIRST);
    }

    fn wait(&mut self, time: Duration) {
        let header =
            HolderHeader { id: HOLDER, acknowledged: u64::MAX, expired: u64::MAX, abandoned: 0 };
        let end = self.now + time;
        while self.now < end {
            self.now += TICK;
            self.leases.handle_renewal(header, self.now);
            self.table.handle_tick(&self.leases, self.now);
        }
    }

    fn is_overdue(&self) -> bool {
        self.table.overdue(self.now).contains_key(&FIRST)
    }

    fn admits(&self, mount: &MountOrigin) -> bool {
        self.table.admits_mount(mount, HOLDER, &self.leases, self.now)
    }

    fn is_barred(&self, inode: InodeId) -> bool {
        let path = LeasePath::new(inode, vec![PARENT, InodeId::ROOT]);
        !self.table.admits_directory(&path, &self.leases, self.now)
    }
}

fn owner() -> MountOrigin {
    MountOrigin { user: "ada".into(), mount: MountId(1) }
}

fn record(mode: DelegationMode) -> DelegationRecord {
    let MountOrigin { user, mount } = owner();
    DelegationRecord {
        user,
        mount,
        holder: HOLDER,
        mode,
        directories: 1,
        is_revoked: false,
        granted_at: FileTime(0),
        first_directory: DIRECTORY,
        indexed_directories: 1,
        used_names: 0,
        journal: None.into(),
    }
}

#[test]
fn a_live_holder_cannot_postpone_a_revocation() {
    for (mode, return_time) in [
        (DelegationMode::NewFiles, DELEGATION_RETURN_MAX),
        (DelegationMode::WriteBack, WRITE_BACK_RETURN_MAX),
    ] {
        let mut leader = Leader::new();
        leader.grant(FIRST, mode);
        leader.wait(2 * return_time);

        leader.contest(FIRST);
        let recalls = vec![Recall::Delegation(FIRST)];
        assert_eq!(leader.leases.recalls(HOLDER), Recalls::Listed { last: 1, recalls });
        leader.wait(return_time - TICK);
        assert!(!leader.is_overdue());

        // Neither an inherited directory nor a second request restarts the time.
        leader.grant(FIRST, mode);
        leader.contest(FIRST);
        leader.wait(TICK);
        assert!(leader.is_overdue());
    }
}

#[test]
fn a_delegation_without_a_holder_counts_as_recalled() {
    let mut leader = Leader::new();
    leader.grant(FIRST, DelegationMode::NewFiles);
    leader.leases.handle_end(HOLDER);

    leader.wait(DELEGATION_RETURN_MAX);
    assert!(!leader.is_overdue());
    leader.contest(FIRST);
    leader.wait(TICK);
    assert!(leader.is_overdue());
}

#[test]
fn only_the_contested_directory_is_barred() {
    let mut leader = Leader::new();
    leader.return_after(2 * DIRECTORY_BAR_TIME);

    leader.wait(DIRECTORY_BAR_TIME - TICK);
    assert!(leader.is_barred(DIRECTORY) && !leader.is_barred(SIBLING));
    leader.wait(TICK);
    assert!(!leader.is_barred(DIRECTORY));
}

#[test]
fn a_read_of_a_tree_recalls_its_delegations_and_bars_nothing() {
    let mut leader = Leader::new();
    leader.grant(FIRST, DelegationMode::WriteBack);
    let conflict = DelegationConflict { delegation: FIRST, directory: PARENT, is_tree: true };
    leader.table.handle_conflict(&conflict, Contender::Reader, &mut leader.leases, leader.now);

    let recalls = vec![Recall::Delegation(FIRST)];
    assert_eq!(leader.leases.recalls(HOLDER), Recalls::Listed { last: 1, recalls });
    assert!(!leader.is_barred(SIBLING));
}

#[test]
fn a_tree_is_barred_until_its_last_delegation_has_ended() {
    let mut leader = Leader::new();
    for delegation in [FIRST, SECOND] {
        leader.grant(delegation, DelegationMode::WriteBack);
        let conflict = DelegationConflict { delegation, directory: PARENT, is_tree: true };
        leader.table.handle_conflict(&conflict, Contender::Writer, &mut leader.leases, leader.now);
    }

    leader.remove(FIRST);
    leader.wait(2 * TREE_BAR_TIME);
    assert!(leader.is_barred(SIBLING));

    leader.remove(SECOND);
    assert!(leader.is_barred(SIBLING));
    leader.wait(TREE_BAR_TIME);
    assert!(!leader.table.has_barred_trees());
}

#[test]
fn a_mount_gets_directories_only_while_recalls_can_reach_it() {
    let mut leader = Leader::new();
    assert!(!leader.admits(&MountOrigin { mount: MountId(2), ..owner() }));
    assert!(!leader.admits(&MountOrigin { user: "eve".into(), ..owner() }));

    leader.grant(FIRST, DelegationMode::NewFiles);
    leader.contest(FIRST);
    assert!(!leader.admits(&owner()));
    leader.remove(FIRST);
    assert!(leader.admits(&owner()));

    leader.leases.dismiss_all();
    assert!(!leader.admits(&owner()));
}

#[test]
fn only_repeated_late_returns_lead_to_a_ban() {
    let mut leader = Leader::new();
    (0..100).for_each(|_| leader.return_after(PROMPT_RETURN));
    leader.return_after(WRITE_BACK_RETURN_MAX);
    assert!(leader.admits(&owner()));

    leader.return_after(DELEGATION_RETURN_MAX);
    assert!(!leader.admits(&owner()));
    leader.wait(LEASE_BAN_TIME);
    assert!(leader.admits(&owner()));
}

#[test]
fn only_live_holders_get_their_user_banned() {
    for is_alive in [false, true] {
        let mut leader = Leader::new();
        for number in 10..20 {
            let (holder, mount) = (HolderId(number), MountId(number));
            assert!(leader.leases.handle_start(holder, &owner().user, mount, leader.now));
            let record = DelegationRecord { holder, mount, ..record(DelegationMode::NewFiles) };
            leader.table.handle_record(FIRST, Some(record), leader.now);
            leader.contest(FIRST);

            while !leader.is_overdue() {
                if is_alive {
                    let header = HolderHeader {
                        id: holder,
                        acknowledged: u64::MAX,
                        expired: u64::MAX,
                        abandoned: 0,
                    };
                    leader.leases.handle_renewal(header, leader.now);
                }
                leader.wait(TICK);
            }
            leader.remove(FIRST);
        }
        assert_eq!(leader.admits(&owner()), !is_alive);
    }
}

#[test]
fn a_revoked_delegation_blocks_nobody_and_is_forgotten_later() {
    let mut leader = Leader::new();
    leader.grant(FIRST, DelegationMode::NewFiles);
    assert_eq!(leader.table.newest_foreign(None), Some(FIRST));
    assert_eq!(leader.table.newest_foreign(Some(&owner())), None);

    let tombstone = DelegationRecord { is_revoked: true, ..record(DelegationMode::NewFiles) };
    leader.table.handle_record(FIRST, Some(tombstone), leader.now);
    assert!(leader.table.is_idle());
    assert_eq!(leader.table.next_to_forget(REVOKED_DELEGATION_KEPT - TICK), None);
    assert_eq!(leader.table.next_to_forget(REVOKED_DELEGATION_KEPT), Some(FIRST));

    leader.remove(FIRST);
    assert!(!leader.table.has_revoked());
}
