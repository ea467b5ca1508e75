//! The order in which the threads of this process have taken locks.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::Location;

/// The name of the type that a lock protects.
type LockName = &'static str;

/// For each lock, the locks that were taken under it, and where that happened first. It has no cycle.
type Nestings = BTreeMap<LockName, BTreeMap<LockName, &'static Location<'static>>>;

static NESTINGS: parking_lot::Mutex<Nestings> = parking_lot::Mutex::new(Nestings::new());

thread_local! {
    static HELD: RefCell<Vec<LockName>> = const { RefCell::new(Vec::new()) };
}

/// Lists a lock as held by this thread, until it is dropped.
pub(super) struct HeldLock(LockName);

impl HeldLock {
    /// Checks that this thread can wait for a lock, and lists the lock as held.
    #[inline]
    #[track_caller]
    pub fn before_wait(name: LockName) -> HeldLock {
        if cfg!(debug_assertions) && HELD.try_with(|held| !held.borrow().is_empty()) == Ok(true) {
            for outer in HELD.with_borrow(Vec::clone) {
                if let Err(earlier) = add_nesting(outer, name, Location::caller()) {
                    panic!("taking the lock of {name} under that of {outer} can deadlock; see {earlier}");
                }
            }
        }
        HeldLock::without_wait(name)
    }

    /// Lists a lock as held.
    #[inline]
    pub fn without_wait(name: LockName) -> HeldLock {
        if cfg!(debug_assertions) {
            let _ = HELD.try_with(|held| held.borrow_mut().push(name));
        }
        HeldLock(name)
    }
}

impl Drop for HeldLock {
    #[inline]
    fn drop(&mut self) {
        if cfg!(debug_assertions) {
            let _ = HELD.try_with(|held| {
                let mut held = held.borrow_mut();
                // This is the usual case, and a search is slow without optimisation.
                if held.len() == 1 { held.clear() } else { held.retain(|name| *name != self.0) }
            });
        }
    }
}

/// Records that `inner` is taken under `outer`. If that closes a cycle, returns where `outer` was taken in the other order.
fn add_nesting(
    outer: LockName,
    inner: LockName,
    place: &'static Location<'static>,
) -> Result<(), &'static Location<'static>> {
    if outer == inner {
        return Err(place);
    }
    let mut nestings = NESTINGS.lock();
    if nestings.get(outer).is_some_and(|under| under.contains_key(inner)) {
        return Ok(());
    }
    let (mut next, mut seen) = (vec![inner], BTreeSet::new());
    while let Some(name) = next.pop() {
        let Some(under) = nestings.get(name).filter(|_| seen.insert(name)) else { continue };
        if let Some(earlier) = under.get(outer) {
            return Err(earlier);
        }
        next.extend(under.keys());
    }
    nestings.entry(outer).or_default().insert(inner, place);
    Ok(())
}
