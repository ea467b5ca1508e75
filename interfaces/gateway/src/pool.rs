//! Limits that all users of a gateway share: memory for transfers, and running requests.
//!
//! One user gets at most half of a pool, with all its keys together. Anonymous requests together
//! get a quarter.

use crate::limit::PERMIT_WAIT;
use crate::overload::slow_down;
use dfs_core::wire::problem::GatewayLimit;
use dfs_transport::lock::Mutex;
use s3s::S3Result;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A fair semaphore that also limits each user to a share of its units.
pub(crate) struct Pool {
    units: u32,
    free: Arc<Semaphore>,
    shares: UserShares<Semaphore>,
    /// The limit that a refusal names.
    limit: GatewayLimit,
}

/// The share of each user that is using one. The key `None` is anonymous.
pub(crate) struct UserShares<T>(Mutex<BTreeMap<Option<String>, Weak<T>>>);

impl<T> UserShares<T> {
    /// Creates an empty map.
    pub(crate) fn new() -> UserShares<T> {
        UserShares(Mutex::default())
    }

    /// Returns a user's share, and creates it if necessary.
    pub(crate) fn of(&self, user: Option<&str>, create: impl FnOnce() -> T) -> Arc<T> {
        let name = user.map(str::to_owned);
        let mut shares = self.0.lock();
        if let Some(share) = shares.get(&name).and_then(Weak::upgrade) {
            return share;
        }

        // Remove unused shares, so that the map does not grow without bound.
        shares.retain(|_, share| share.strong_count() > 0);

        let share = Arc::new(create());
        shares.insert(name, Arc::downgrade(&share));
        share
    }
}

/// Units of a [`Pool`]. Dropping the permit returns them.
pub(crate) struct PoolPermit {
    of_share: OwnedSemaphorePermit,
    of_pool: OwnedSemaphorePermit,
}

impl Pool {
    /// Creates a pool of this size. Its refusals name `limit`.
    pub(crate) fn new(units: u32, limit: GatewayLimit) -> Pool {
        let free = Arc::new(Semaphore::new(units as usize));
        Pool { units, free, shares: UserShares::new(), limit }
    }

    /// Returns the number of units that `user` could take now.
    pub(crate) fn available(&self, user: Option<&str>) -> u64 {
        self.share(user).available_permits().min(self.free.available_permits()) as u64
    }

    /// Returns the number of units that are taken.
    pub(crate) fn used(&self) -> u64 {
        u64::from(self.units) - self.free.available_permits() as u64
    }

    /// Returns the size of a share: half of the pool for a user, a quarter for anonymous.
    pub(crate) fn share_units(&self, user: Option<&str>) -> u32 {
        let units = if user.is_some() { self.units / 2 } else { self.units / 4 };
        units.max(1)
    }

    /// Returns the semaphore for a user's share, and creates it if necessary.
    fn share(&self, user: Option<&str>) -> Arc<Semaphore> {
        self.shares.of(user, || Semaphore::new(self.share_units(user) as usize))
    }

    /// Waits for `units` from both the user's share and the whole pool, without a time limit.
    ///
    /// A larger request is reduced to the size of the share.
    pub(crate) async fn wait_for(&self, user: Option<&str>, units: u32) -> PoolPermit {
        const NEVER_CLOSED: &str = "a pool never closes its semaphores";
        let units = units.min(self.share_units(user));

        let of_share = self.share(user).acquire_many_owned(units).await.expect(NEVER_CLOSED);
        let of_pool = Arc::clone(&self.free).acquire_many_owned(units).await.expect(NEVER_CLOSED);
        PoolPermit { of_share, of_pool }
    }

    /// Waits like [`Pool::wait_for`], but fails with `SlowDown` after [`PERMIT_WAIT`].
    pub(crate) async fn take(&self, user: Option<&str>, units: u32) -> S3Result<PoolPermit> {
        let acquisition = tokio::time::timeout(PERMIT_WAIT, self.wait_for(user, units));
        acquisition.await.map_err(|_| slow_down(self.limit))
    }

    /// Takes `units` if they are free now.
    pub(crate) fn take_now(&self, user: Option<&str>, units: u32) -> Option<PoolPermit> {
        Pool::try_take(self.share(user), Arc::clone(&self.free), units)
    }

    /// Takes one unit. Fails with `SlowDown` if none is free now.
    pub(crate) fn take_one(&self, user: Option<&str>) -> S3Result<PoolPermit> {
        self.take_now(user, 1).ok_or_else(|| slow_down(self.limit))
    }

    /// Takes `units` from both the user's share and the whole pool, if both have them free now.
    fn try_take(share: Arc<Semaphore>, pool: Arc<Semaphore>, units: u32) -> Option<PoolPermit> {
        let of_share = share.try_acquire_many_owned(units).ok()?;
        let of_pool = pool.try_acquire_many_owned(units).ok()?;
        Some(PoolPermit { of_share, of_pool })
    }
}

impl PoolPermit {
    /// Grows the permit in steps of `step_units` without waiting. Returns the steps added.
    pub(crate) fn grow(&mut self, step_units: u32, steps_max: u32) -> u32 {
        let share = Arc::clone(self.of_share.semaphore());
        let pool = Arc::clone(self.of_pool.semaphore());

        // Take at most a quarter of the free units, to leave enough for later requests to start.
        let free_units = share.available_permits().min(pool.available_permits());
        let spare_units = u32::try_from(free_units / 4).unwrap_or(u32::MAX);
        let steps = steps_max.min(spare_units / step_units.max(1));

        let Some(extra_permit) = Pool::try_take(share, pool, step_units * steps) else { return 0 };
        self.of_share.merge(extra_permit.of_share);
        self.of_pool.merge(extra_permit.of_pool);
        steps
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_user_gets_half_and_leaves_the_rest_to_others() {
        // A request for 1000 of the pool's 100 units is reduced to the user's share of 50.
        let pool = Pool::new(100, GatewayLimit::Memory);
        let greedy = pool.take(Some("greedy"), 1000).await.unwrap();
        assert_eq!(pool.used(), 50);
        assert_eq!(pool.take(Some("greedy"), 1).await.err().unwrap().code().as_str(), "SlowDown");

        // Anonymous requests get at most a quarter. Another user takes the last 25 units.
        let _anonymous = pool.take(None, 1000).await.unwrap();
        let _other = pool.take(Some("other"), 25).await.unwrap();
        assert!(pool.take_one(Some("late")).is_err());

        // A waiting request succeeds once the greedy user releases its 50 units.
        let (result, ()) = tokio::join!(pool.take(Some("late"), 10), async { drop(greedy) });
        let mut late = result.unwrap();

        // Now 60 units are used. Growing may take a quarter of the other 40, so only 2 of the 8
        // requested steps of 4 units fit.
        let step_units = 4;
        let steps_max = 8;
        assert_eq!((late.grow(step_units, steps_max), pool.used()), (2, 68));
    }
}
