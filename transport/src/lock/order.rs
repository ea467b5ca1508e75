//! The order in which the threads of this process have taken locks.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::Location;

/// The name of the type that a lock protects.
type LockName = &'static str;

/// The acyclic graph of the lock order.
///
/// Maps each lock to the locks that were taken while it was held, each with the code location where
/// that first happened.
type Nestings = BTreeMap<LockName, BTreeMap<LockName, &'static Location<'static>>>;

static NESTINGS: parking_lot::Mutex<Nestings> = parking_lot::Mutex::new(Nestings::new());

thread_local! {
    static HELD: RefCell<Vec<LockName>> = const { RefCell::new(Vec::new()) };
}

/// Marks a lock as held by this thread, until this value is dropped.
pub(super) struct HeldLock(LockName);

impl HeldLock {
    /// Marks a lock as held. In a debug build, panics if waiting for it could deadlock.
    #[inline]
    #[track_caller]
    pub fn before_wait(name: LockName) -> HeldLock {
        // Check the order against each lock that this thread already holds. `try_with` fails only
        // while the thread is exiting.
        if cfg!(debug_assertions) && HELD.try_with(|held| !held.borrow().is_empty()) == Ok(true) {
            for outer in HELD.with_borrow(Vec::clone) {
                if let Err(conflict) = add_nesting(outer, name, Location::caller()) {
                    panic!(
                        "taking the lock of {name} under the lock of {outer} can deadlock; see \
                         {conflict}"
                    );
                }
            }
        }

        HeldLock::without_wait(name)
    }

    /// Marks a lock as held without checking the order, for callers that do not block.
    #[inline]
    pub fn without_wait(name: LockName) -> HeldLock {
        if cfg!(debug_assertions) {
            let _ = HELD.try_with(|held| held.borrow_mut().push(name));
        }
        HeldLock(name)
    }
}

impl Drop for HeldLock {
    /// Removes the lock from this thread's list of held locks, which only debug builds keep.
    #[inline]
    fn drop(&mut self) {
        if cfg!(debug_assertions) {
            let _ = HELD.try_with(|held| {
                let mut held = held.borrow_mut();
                // Skip the search in the usual case of a single lock, because it is slow in a debug
                // build.
                if held.len() == 1 { held.clear() } else { held.retain(|name| *name != self.0) }
            });
        }
    }
}

/// Records that `inner` is taken while `outer` is held.
///
/// If that creates a cycle, returns the code location that took `outer` in the opposite order.
fn add_nesting(
    outer: LockName,
    inner: LockName,
    location: &'static Location<'static>,
) -> Result<(), &'static Location<'static>> {
    // Nesting two locks of the same type is always an error, because they have no defined order.
    if outer == inner {
        return Err(location);
    }

    let mut nestings = NESTINGS.lock();
    if nestings.get(outer).is_some_and(|inner_locks| inner_locks.contains_key(inner)) {
        return Ok(());
    }

    // Search for a path from `inner` back to `outer`, which the new edge would turn into a cycle.
    let mut stack = vec![inner];
    let mut visited_locks = BTreeSet::new();
    while let Some(name) = stack.pop() {
        let Some(inner_locks) = nestings.get(name) else { continue };
        if !visited_locks.insert(name) {
            continue;
        }

        if let Some(conflict) = inner_locks.get(outer) {
            return Err(conflict);
        }
        stack.extend(inner_locks.keys());
    }

    nestings.entry(outer).or_default().insert(inner, location);
    Ok(())
}
