//! Cluster time and wall-clock time, as two types that cannot be confused.

use serde::{Deserialize, Serialize};
use std::time::{Duration, SystemTime};

/// Returns a duration in whole milliseconds, saturating at `u64::MAX`.
#[must_use]
pub fn whole_milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// The time of the cluster's replicated clock, in milliseconds.
///
/// The leader advances the clock; without a leader, it stops. Cluster time is used for all expiry
/// times that must survive a change of leader.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct ClusterTime(pub u64);

impl ClusterTime {
    /// Returns this time plus `duration`, saturating on overflow.
    #[must_use]
    pub fn plus(self, duration: Duration) -> ClusterTime {
        ClusterTime(self.0.saturating_add(whole_milliseconds(duration)))
    }

    /// Returns the time that has passed since `earlier`, or zero if `earlier` is in the future.
    #[must_use]
    pub fn since(self, earlier: ClusterTime) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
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
    /// Returns the time that has passed since `earlier`, or zero if `earlier` is in the future.
    #[must_use]
    pub fn since(self, earlier: WallTime) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }
}

/// A point in time by both clocks of a cluster, for ages that must not be underestimated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timestamp {
    /// The cluster time, which stops during an outage.
    pub cluster: ClusterTime,
    /// The time by the leader's clock, which can be set back.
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
