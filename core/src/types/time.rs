//! Cluster time and wall-clock time, as two types that cannot be confused.

use serde::{Deserialize, Serialize};
use std::time::{Duration, SystemTime};

/// Returns a duration in whole milliseconds, saturating at `u64::MAX`.
#[must_use]
pub fn whole_milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// The time of the cluster's replicated clock. See docs/internals/raft.md.
///
/// The low bits are the *running time* in milliseconds. The leader advances it; without a leader,
/// it stops. The high bits change only at a recovery, so that the new history's times are later
/// than those of the lost history.
///
/// So `<` tells the order of two times, and [`ClusterTime::since`] tells an age or a remaining
/// time. A deadline that is compared with `<` ends at a recovery.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct ClusterTime(pub u64);

impl ClusterTime {
    /// The number of bits of the running time, which is enough for 69 years.
    const RUNNING_BITS: u32 = 41;
    const RUNNING_MS_MAX: u64 = (1 << ClusterTime::RUNNING_BITS) - 1;
    /// The unit of the high bits, in seconds. They reach the Unix time of the year 2242.
    const SKIP_UNIT_S: u64 = 1024;

    /// Returns how long the cluster has had a leader, in milliseconds.
    #[must_use]
    pub fn running_ms(self) -> u64 {
        self.0 & ClusterTime::RUNNING_MS_MAX
    }

    /// Returns how far recoveries have moved this time ahead, in seconds.
    #[must_use]
    pub fn skipped_s(self) -> u64 {
        (self.0 >> ClusterTime::RUNNING_BITS) * ClusterTime::SKIP_UNIT_S
    }

    /// Returns the same running time, with about `skipped_s` as its [`ClusterTime::skipped_s`].
    #[must_use]
    pub fn skip_to(self, skipped_s: u64) -> ClusterTime {
        let units = skipped_s / ClusterTime::SKIP_UNIT_S;
        let high_bits = units.saturating_mul(1 << ClusterTime::RUNNING_BITS);
        ClusterTime(high_bits & !ClusterTime::RUNNING_MS_MAX | self.running_ms())
    }

    /// Returns this time plus `duration`. The running time saturates on overflow.
    #[must_use]
    pub fn plus(self, duration: Duration) -> ClusterTime {
        let left_ms = ClusterTime::RUNNING_MS_MAX - self.running_ms();
        ClusterTime(self.0 + whole_milliseconds(duration).min(left_ms))
    }

    /// Returns the running time since `earlier`, or zero if `earlier` is in the future.
    ///
    /// Every age comes from here. Recoveries and wall clocks have no effect on it.
    #[must_use]
    pub fn since(self, earlier: ClusterTime) -> Duration {
        Duration::from_millis(self.running_ms().saturating_sub(earlier.running_ms()))
    }

    /// Returns true if the running time has reached `deadline`.
    #[must_use]
    pub fn has_reached(self, deadline: ClusterTime) -> bool {
        deadline.since(self).is_zero()
    }
}

/// Milliseconds since 1970-01-01T00:00:00Z by the clock of one machine.
///
/// Used for certificates, for example, but never to order events.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct WallTime(pub u64);

impl WallTime {
    /// Returns the time that is `duration` later.
    #[must_use]
    pub fn plus(self, duration: Duration) -> WallTime {
        WallTime(self.0.saturating_add(whole_milliseconds(duration)))
    }

    /// Returns the time that has passed since `earlier`, or zero if `earlier` is in the future.
    #[must_use]
    pub fn since(self, earlier: WallTime) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }

    /// Returns the time between this and `other`, whichever is earlier.
    #[must_use]
    pub fn distance(self, other: WallTime) -> Duration {
        Duration::from_millis(self.0.abs_diff(other.0))
    }
}

/// A point in time by both clocks of a cluster, for ages that must include outages.
///
/// A wrong wall clock can overstate such an age, so it must not decide a deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timestamp {
    /// The cluster time, which stops during an outage.
    pub cluster: ClusterTime,
    /// The wall-clock time, which can be set back.
    pub wall: WallTime,
}

impl Timestamp {
    /// Returns the time since `earlier`, by the clock that advanced more.
    #[must_use]
    pub fn since(self, earlier: Timestamp) -> Duration {
        self.cluster.since(earlier.cluster).max(self.wall.since(earlier.wall))
    }
}

/// The modification time of a file: nanoseconds since 1970-01-01T00:00:00Z, from the year 1677
/// to 2262.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct FileTime(pub i64);

impl FileTime {
    /// Returns the ctime after a change at `now`. It rises even if the clock does not.
    #[must_use]
    pub fn next_change(self, now: FileTime) -> FileTime {
        now.max(FileTime(self.0.saturating_add(1)))
    }
}

impl From<WallTime> for FileTime {
    fn from(time: WallTime) -> FileTime {
        FileTime(i64::try_from(time.0).unwrap_or(i64::MAX).saturating_mul(1_000_000))
    }
}

impl From<SystemTime> for FileTime {
    fn from(time: SystemTime) -> FileTime {
        let nanoseconds =
            |duration: Duration| i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX);
        match time.duration_since(SystemTime::UNIX_EPOCH) {
            Ok(after) => FileTime(nanoseconds(after)),
            Err(before) => FileTime(-nanoseconds(before.duration())),
        }
    }
}

impl From<FileTime> for SystemTime {
    fn from(time: FileTime) -> SystemTime {
        let distance = Duration::from_nanos(time.0.unsigned_abs());
        if time.0 < 0 {
            SystemTime::UNIX_EPOCH - distance
        } else {
            SystemTime::UNIX_EPOCH + distance
        }
    }
}

impl From<FileTime> for WallTime {
    /// Rounds down to milliseconds. Times before 1970 become zero.
    fn from(time: FileTime) -> WallTime {
        WallTime(u64::try_from(time.0 / 1_000_000).unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recovery_changes_the_order_of_times_but_no_age() {
        let minute = Duration::from_secs(60);
        let backup = ClusterTime(5_000);
        let lost = backup.plus(1000 * minute);

        for skipped_s in [1024, 1_800_000_000, u64::MAX] {
            let recovered = backup.skip_to(skipped_s);
            assert!(recovered > lost);
            assert_eq!(recovered.plus(minute).since(backup), minute);
            assert!(recovered.has_reached(backup) && !recovered.has_reached(backup.plus(minute)));
            assert_eq!(recovered.plus(Duration::MAX).skipped_s(), recovered.skipped_s());
        }
    }

    #[test]
    fn file_times_keep_nanoseconds_and_times_before_1970() {
        for nanoseconds in
            [0, 1, -1, 1_795_336_565_123_456_789, -157_766_400_000_000_001, i64::MAX, -i64::MAX]
        {
            assert_eq!(
                FileTime::from(SystemTime::from(FileTime(nanoseconds))),
                FileTime(nanoseconds)
            );
        }
        assert_eq!(FileTime::from(WallTime(5)), FileTime(5_000_000));
        assert_eq!(FileTime::from(WallTime(u64::MAX)), FileTime(i64::MAX));
    }
}
