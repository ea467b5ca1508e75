use super::*;
use proptest::prelude::*;

const FILE: InodeId = InodeId(7);
const EPOCH: HolderId = HolderId(1);

fn byte(offset: u64) -> Lock {
    Lock {
        kind: LockKind::Record,
        mode: LockMode::Exclusive,
        range: offset..offset + 1,
        process: 1,
    }
}

/// Locks a file repeatedly. Returns true if the mount then requests a cached claim.
fn relock(cache: &mut ClaimCache, file: InodeId, lock: Lock, now: Instant) -> bool {
    for _ in 0..UNLOCKS_BEFORE_CACHING {
        cache.handle_lock(file, HandleNumber(1), now);
        cache.handle_unlock(file, now);
    }
    cache.request(file, EPOCH, vec![lock], now).is_some()
}

#[test]
fn a_recall_that_overtakes_its_grant_bars_the_file_for_a_while() {
    let now = Instant::now();
    let mut cache = ClaimCache::default();
    assert!(relock(&mut cache, FILE, byte(0), now));
    assert!(!cache.covers(FILE, EPOCH, &byte(0)));

    cache.handle_recalls(&Recalls::Listed { last: 1, recalls: vec![Recall::Claim(FILE)] }, now);
    cache.handle_granted(FILE);
    assert!(!cache.covers(FILE, EPOCH, &byte(0)));

    cache.handle_returned(FILE);
    assert!(!relock(&mut cache, FILE, byte(0), now));
    assert!(relock(&mut cache, FILE, byte(0), now + CLAIM_CONTENTION_TIME));
}

#[test]
fn a_claim_ends_when_it_is_idle_closed_or_from_another_epoch() {
    let now = Instant::now();
    let is_kept = |epoch, is_open: bool, handle, time| {
        let mut cache = ClaimCache::default();
        relock(&mut cache, FILE, byte(0), now);
        cache.handle_granted(FILE);
        cache.handle_lock(FILE, HandleNumber(handle), now);
        cache.handle_tick(epoch, |_| is_open, time);
        cache.is_valid(FILE, EPOCH)
    };

    assert!(is_kept(Some(EPOCH), true, 1, now));
    assert!(!is_kept(Some(EPOCH), true, 1, now + CLAIM_IDLE_TIME));
    assert!(!is_kept(Some(HolderId(2)), true, 1, now));
    assert!(!is_kept(Some(EPOCH), false, 1, now));
    assert!(is_kept(Some(EPOCH), false, 2, now), "a loop opens the file for each lock");
}

#[test]
fn the_cached_files_and_ranges_are_bounded() {
    let now = Instant::now();
    let mut cache = ClaimCache::default();
    let files = (0..1000).filter(|id| relock(&mut cache, InodeId(*id), byte(0), now));
    assert_eq!(files.count(), CACHED_CLAIMS_MAX);

    let ranges = (0..1000).filter(|index| {
        cache.handle_granted(FILE);
        relock(&mut cache, FILE, byte(2 * index), now)
    });
    assert_eq!(ranges.count(), CACHED_LOCKS_MAX);
}

fn any_lock() -> impl Strategy<Value = Lock> {
    let kinds = prop_oneof![Just(LockKind::Flock), Just(LockKind::Record)];
    let modes = prop_oneof![Just(LockMode::Shared), Just(LockMode::Exclusive)];
    (kinds, modes, 0..12_u64, 1..6_u64).prop_map(|(kind, mode, start, length)| Lock {
        kind,
        mode,
        range: start..start + length,
        process: 1,
    })
}

proptest! {
    #[test]
    fn a_claim_covers_exactly_the_locks_that_were_taken(
        locks in prop::collection::vec(any_lock(), 1..12),
        probe in any_lock(),
    ) {
        let mut cache = ClaimCache::default();
        for lock in &locks {
            prop_assert!(relock(&mut cache, FILE, lock.clone(), Instant::now()));
            cache.handle_granted(FILE);
        }

        let was_taken = probe.range.clone().all(|offset| {
            let part = Lock { range: offset..offset + 1, ..probe };
            locks.iter().any(|lock| lock.covers(&part))
        });
        prop_assert_eq!(cache.covers(FILE, EPOCH, &probe), was_taken);
    }
}
