//! Locks whose order is checked in debug builds.
//!
//! Two threads that take two locks in opposite order can deadlock. That needs unlucky timing, and
//! never happens on the single thread of a simulation. So a debug build records which locks are
//! taken under which others, and panics at the first attempt that contradicts an earlier one,
//! whatever the timing (like lockdep in Linux). A release build checks nothing.
//!
//! All locks that protect the same type count as one lock. Two of them must not be held at once.

mod order;

use order::HeldLock;
use std::any::type_name;
use std::fmt;
use std::ops::{Deref, DerefMut};

/// A mutual exclusion lock without poisoning.
#[derive(Debug, Default)]
pub struct Mutex<T>(parking_lot::Mutex<T>);

/// A reader-writer lock without poisoning. The order check treats reads like writes.
#[derive(Debug, Default)]
pub struct RwLock<T>(parking_lot::RwLock<T>);

/// Access to the value of a lock. Dropping the guard releases the lock.
#[must_use]
pub struct Guard<G> {
    guard: G,
    _held: HeldLock,
}

/// Access to the value of a [`Mutex`].
pub type MutexGuard<'l, T> = Guard<parking_lot::MutexGuard<'l, T>>;

impl<T> Mutex<T> {
    /// Creates an unlocked mutex.
    pub const fn new(value: T) -> Mutex<T> {
        Mutex(parking_lot::Mutex::new(value))
    }

    /// Blocks the thread until it has the lock.
    ///
    /// # Panics
    /// In a debug build, if this could deadlock.
    #[track_caller]
    pub fn lock(&self) -> MutexGuard<'_, T> {
        Guard { _held: HeldLock::before_wait(type_name::<T>()), guard: self.0.lock() }
    }

    /// Takes the lock if it is free.
    pub fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
        self.0
            .try_lock()
            .map(|guard| Guard { guard, _held: HeldLock::without_wait(type_name::<T>()) })
    }
}

impl<T> RwLock<T> {
    /// Creates an unlocked lock.
    pub const fn new(value: T) -> RwLock<T> {
        RwLock(parking_lot::RwLock::new(value))
    }

    /// Blocks the thread until no writer has the lock.
    ///
    /// # Panics
    /// In a debug build, if this could deadlock.
    #[track_caller]
    pub fn read(&self) -> Guard<parking_lot::RwLockReadGuard<'_, T>> {
        Guard { _held: HeldLock::before_wait(type_name::<T>()), guard: self.0.read() }
    }

    /// Blocks the thread until it has exclusive access.
    ///
    /// # Panics
    /// In a debug build, if this could deadlock.
    #[track_caller]
    pub fn write(&self) -> Guard<parking_lot::RwLockWriteGuard<'_, T>> {
        Guard { _held: HeldLock::before_wait(type_name::<T>()), guard: self.0.write() }
    }
}

impl<G: fmt::Debug> fmt::Debug for Guard<G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.guard.fmt(f)
    }
}

impl<G: Deref> Deref for Guard<G> {
    type Target = G::Target;

    fn deref(&self) -> &G::Target {
        &self.guard
    }
}

impl<G: DerefMut> DerefMut for Guard<G> {
    fn deref_mut(&mut self) -> &mut G::Target {
        &mut self.guard
    }
}

#[cfg(all(test, debug_assertions))]
mod tests {
    use super::*;

    /// Gives each lock in the tests a distinct type, because the order check identifies locks by
    /// type.
    #[derive(Default)]
    struct Value<const N: u8>;

    /// Takes the lock `INNER` while holding the lock `OUTER`. Each number stands for one lock.
    fn nest<const OUTER: u8, const INNER: u8>() {
        let outer = Mutex::new(Value::<OUTER>);
        let inner = RwLock::new(Value::<INNER>);
        let _guards = (outer.lock(), inner.read());
    }

    #[test]
    #[should_panic(expected = "can deadlock")]
    fn a_cycle_of_locks_is_found_without_a_deadlock() {
        // `nest::<A, B>` takes lock B while holding lock A. The third call closes the cycle.
        std::thread::scope(|threads| drop(threads.spawn(nest::<1, 2>)));
        nest::<2, 3>();
        nest::<3, 1>();
    }

    #[test]
    #[should_panic(expected = "can deadlock")]
    fn two_locks_of_one_type_are_not_held_at_once() {
        // Take a lock while holding another that protects the same type, `Value<4>`.
        nest::<4, 4>();
    }

    #[test]
    fn locks_can_be_released_in_any_order_and_tried_in_any_order() {
        let first = Mutex::new(Value::<5>);
        let second = Mutex::new(Value::<6>);
        let outer = first.lock();
        let inner = second.lock();

        // `try_lock` cannot block, so it may take `first` while `second` is held.
        drop(outer);
        assert!(first.try_lock().is_some());

        // That did not record a reverse order: taking lock 5 and then lock 6 is still allowed.
        drop(inner);
        nest::<5, 6>();
    }
}
