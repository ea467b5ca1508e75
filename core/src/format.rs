//! Format levels, which let two releases run in one cluster. See ADR 0047.
//!
//! A cluster runs at one level, and writes and sends only that level's formats. A build supports a
//! range of levels. An operator raises the level once all nodes support it, and it never decreases.
//! HDFS finalizes its upgrades in the same way.

mod added;
mod behaviour;

pub use added::{Added, AtLevel, at_level};
pub use behaviour::Behaviour;

use serde::{Deserialize, Serialize};
use std::fmt;

/// The version of a cluster's commands, records and settings.
///
/// Each level includes everything from the lower levels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FormatLevel(pub u16);

impl FormatLevel {
    /// The level of the first release.
    pub const FIRST: FormatLevel = FormatLevel(1);
    /// The level of release 0.2.0.
    pub const SECOND: FormatLevel = FormatLevel(2);
    /// The level of release 0.3.0.
    pub const THIRD: FormatLevel = FormatLevel(3);
    /// The lowest level at which programs of this source tree run: that of the release before.
    ///
    /// They still read and apply all lower levels. See ADR 0071.
    pub const OLDEST: FormatLevel = FormatLevel::SECOND;
    /// The highest level that programs of this source tree support.
    pub const NEWEST: FormatLevel = FormatLevel::THIRD;
    /// The level of a fictional next release, used to test that formats can be extended.
    ///
    /// No released program supports it. It adds a command, a field and a setting: see
    /// [`SetNote`](crate::model::SetNote).
    pub const TRIAL: FormatLevel = FormatLevel(FormatLevel::NEWEST.0 + 1);
}

impl Default for FormatLevel {
    fn default() -> FormatLevel {
        FormatLevel::FIRST
    }
}

impl fmt::Display for FormatLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The levels that a build supports. Displayed as `level 1` or `levels 1 to 2`.
///
/// The default is the range of this source tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LevelRange {
    /// The lowest level.
    pub oldest: FormatLevel,
    /// The highest level.
    pub newest: FormatLevel,
}

impl LevelRange {
    /// The levels of the fictional next release. See [`FormatLevel::TRIAL`].
    pub const WITH_TRIAL: LevelRange =
        LevelRange { oldest: FormatLevel::NEWEST, newest: FormatLevel::TRIAL };

    /// Checks that a node of this build can run at `level`.
    ///
    /// # Errors
    /// The level is not in the range.
    pub fn check(self, level: FormatLevel) -> Result<(), UnsupportedLevel> {
        if (self.oldest..=self.newest).contains(&level) {
            Ok(())
        } else {
            Err(UnsupportedLevel { level, supported: self })
        }
    }

    /// Checks that this build can read data of `level`. It reads all lower levels.
    ///
    /// # Errors
    /// The level is above the range.
    pub fn check_readable(self, level: FormatLevel) -> Result<(), UnsupportedLevel> {
        // Raise an older level into the range, so that only the upper bound is checked.
        self.check(level.max(self.oldest))
    }

    /// Returns true if both ranges have a level in common.
    #[must_use]
    pub fn overlaps(self, other: LevelRange) -> bool {
        self.oldest <= other.newest && other.oldest <= self.newest
    }
}

impl Default for LevelRange {
    fn default() -> LevelRange {
        LevelRange { oldest: FormatLevel::OLDEST, newest: FormatLevel::NEWEST }
    }
}

impl fmt::Display for LevelRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LevelRange { oldest, newest } = self;
        if oldest == newest {
            write!(f, "level {oldest}")
        } else {
            write!(f, "levels {oldest} to {newest}")
        }
    }
}

/// Error: a cluster, a data directory or a backup has a level that a build does not support.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("it has format level {level}, but this build supports {supported}; {}", self.fix())]
pub struct UnsupportedLevel {
    /// The level that is needed.
    pub level: FormatLevel,
    /// The levels of the build.
    pub supported: LevelRange,
}

impl UnsupportedLevel {
    /// Returns advice for the operator.
    #[must_use]
    pub fn fix(&self) -> &'static str {
        if self.level > self.supported.newest {
            "install a newer release"
        } else if self.level == FormatLevel::FIRST {
            "install release 0.2.0, and run `dfs-cli upgrade finalize` with it first"
        } else {
            "install an earlier release, and run `dfs-cli upgrade finalize` with it first"
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_build_runs_at_its_levels_and_also_reads_lower_ones() {
        let range = LevelRange { oldest: FormatLevel(2), newest: FormatLevel(3) };
        let levels = [1, 2, 3, 4].map(FormatLevel);
        assert_eq!(levels.map(|level| range.check(level).is_ok()), [false, true, true, false]);
        assert_eq!(
            levels.map(|level| range.check_readable(level).is_ok()),
            [true, true, true, false]
        );

        let only = |level| LevelRange { oldest: level, newest: level };
        assert_eq!(levels.map(|level| range.overlaps(only(level))), [false, true, true, false]);

        let text = range.check(FormatLevel(4)).unwrap_err().to_string();
        assert_eq!(
            text,
            "it has format level 4, but this build supports levels 2 to 3; install a newer release"
        );
    }
}
