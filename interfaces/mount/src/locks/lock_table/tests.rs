use super::*;
use LockMode::{Exclusive, Shared};
use proptest::prelude::*;

const FILE: InodeId = InodeId(7);

/// Returns a locker that uses `id` as its owner, handle and process.
fn locker(id: u64) -> Locker {
    let owner = LockOwner { kind: LockKind::Record, id };
    let process = id as u32;
    Locker { owner, handle: HandleNumber(id), number: InodeNumber(FILE.0), process, opener: 9 }
}

/// A lock that was lost with its session blocks no other owner, but stays recorded until `close`.
#[test]
fn lost_locks_exclude_nobody_and_are_remembered_until_the_file_is_closed() {
    let mut table = LockTable::default();
    let [first, second] = [1, 2].map(locker);

    // Lock the file, and ask the cluster to keep it even without a name.
    table.raise(FILE, first, &first.lock(0..9, Exclusive));
    table.set_held(FILE, true);

    assert_eq!(table.handle_session_end(), [FILE]);
    assert_eq!(table.conflict(FILE, second.owner, &second.lock(0..9, Exclusive)), None);
    assert_eq!((table.claim(FILE), table.state(FILE)), (Some(Vec::new()), ClaimState::Unsettled));

    // Unlocking does not remove the lost lock.
    table.lower(FILE, first.owner, Lock::WHOLE_FILE, None);
    assert!(table.of_process(1).any(Holding::is_lost));

    // Close the file, and let the cluster confirm that it holds nothing for this mount.
    table.forget_lost(FILE, first.owner);
    table.set_held(FILE, false);
    table.handle_claimed(FILE, None);
    assert!(table.is_empty() && !table.is_tracked(FILE));
}

#[test]
fn a_circle_of_waiters_is_a_deadlock_until_one_of_them_unlocks() {
    let mut table = LockTable::default();
    let [a, b, c] = [1, 2, 3].map(locker);
    table.raise(FILE, c, &c.lock(0..1, Exclusive));

    // `a` waits for `b`, and `b` for `c`. If `c` waited for `a`, it would close the cycle.
    // `begin_wait` returns false if the wait would deadlock.
    assert!(table.begin_wait(a.owner, FILE, b.owner) && table.begin_wait(b.owner, FILE, c.owner));
    assert!(!table.begin_wait(c.owner, FILE, a.owner));

    // `c` unlocks, so `b` no longer waits for it.
    table.lower(FILE, c.owner, 0..1, None);
    assert!(table.begin_wait(c.owner, FILE, a.owner));
}

/// A file stays out of sync with the cluster if the reply confirms an outdated request.
#[test]
fn a_reply_about_an_older_claim_settles_nothing() {
    let mut table = LockTable::default();

    // Ask the cluster to keep the unlinked file, and then withdraw that request.
    table.set_held(FILE, true);
    table.set_held(FILE, false);

    // The cluster confirms only the first request: keep the file, with no locks.
    table.handle_claimed(FILE, Some(&[]));
    assert_eq!(table.unsettled(), [FILE]);
}

proptest! {
    /// Compares random locks and unlocks with a simple model that stores one mode per byte.
    #[test]
    fn locks_agree_with_a_mode_for_each_byte(
        steps in proptest::collection::vec((0..3_usize, 0..12_u64, 1..6_u64, any::<Option<bool>>()), 0..40),
    ) {
        let mut table = LockTable::default();
        // The model holds the lock mode of each of 17 bytes for each of 3 owners.
        let mut model = [[None; 17]; 3];

        for (owner_index, start, length, is_exclusive) in steps {
            let locker = locker(owner_index as u64);
            let range = start..start + length;
            let bytes = start as usize..range.end as usize;
            let mode = is_exclusive.map(|is_exclusive| if is_exclusive { Exclusive } else { Shared });

            if let Some(mode) = mode {
                let lock = locker.lock(range.clone(), mode);
                let mut other_modes = (0..3).filter(|other| *other != owner_index).flat_map(|other| &model[other][bytes.clone()]).flatten();
                let is_blocked = other_modes.any(|other: &LockMode| mode.max(*other) == Exclusive);
                prop_assert_eq!(table.conflict(FILE, locker.owner, &lock).is_some(), is_blocked);
                if is_blocked {
                    continue;
                }

                let claim = table.claim_with(FILE, locker, &lock);
                table.raise(FILE, locker, &lock);
                prop_assert_eq!(table.claim(FILE), claim);
                prop_assert!(table.holding(FILE, locker.owner).unwrap().covers(&lock));
            }

            // `raise` only strengthens a lock. `lower` downgrades it to `mode`, or unlocks for
            // `None`.
            table.lower(FILE, locker.owner, range, mode);
            model[owner_index][bytes].fill(mode);

            // The locks that the mount would request from the cluster must match the model.
            let mut claimed_modes = [[None; 17]; 3];
            for lock in table.claim(FILE).unwrap_or_default() {
                claimed_modes[lock.process as usize][lock.range.start as usize..lock.range.end as usize].fill(Some(lock.mode));
            }
            prop_assert_eq!(claimed_modes, model);
            prop_assert_eq!(table.is_empty(), model == [[None; 17]; 3]);
        }
    }
}
