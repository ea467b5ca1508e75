//! The version, the git commit and the format levels of a program, which nodes report.
//!
//! Only the executable knows its commit, and passes it in. So a new commit does not rebuild the
//! libraries, and does not change a simulated run.

use crate::format::LevelRange;
use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Identifies the build of a program. Displayed like `0.4.0+8d6aba2c31`.
///
/// The default is this library's version, without a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Build {
    /// The version of the program.
    pub version: Version,
    /// The commit of the sources; absent if they were not in a git work tree.
    pub commit: Option<GitCommit>,
    /// The format levels that the program supports.
    pub levels: LevelRange,
}

/// A version number: major, minor and patch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Version(pub [u16; 3]);

/// The first ten hexadecimal digits of the id of a git commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct GitCommit([u8; 5]);

impl GitCommit {
    /// Reads the beginning of a commit id. Returns `None` if `id` does not begin with ten
    /// hexadecimal digits.
    #[must_use]
    pub fn parse(id: &str) -> Option<GitCommit> {
        let bytes = HEXLOWER_PERMISSIVE.decode(id.as_bytes().get(..10)?).ok()?;
        bytes.try_into().ok().map(GitCommit)
    }
}

impl Default for Build {
    fn default() -> Build {
        let parts = [
            env!("CARGO_PKG_VERSION_MAJOR"),
            env!("CARGO_PKG_VERSION_MINOR"),
            env!("CARGO_PKG_VERSION_PATCH"),
        ];
        let version = Version(parts.map(|part| part.parse().unwrap_or(u16::MAX)));
        Build { version, commit: None, levels: LevelRange::default() }
    }
}

impl fmt::Display for Build {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.version)?;
        if let Some(commit) = self.commit {
            write!(f, "+{commit}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [major, minor, patch] = self.0;
        write!(f, "{major}.{minor}.{patch}")
    }
}

impl fmt::Display for GitCommit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        HEXLOWER.encode_write(&self.0, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_build_is_shown_with_its_commit_if_it_has_one() {
        let shown = |id| {
            Build { version: Version([1, 20, 3]), commit: GitCommit::parse(id), ..Build::default() }
                .to_string()
        };
        assert_eq!(shown("00d6aba2c3ffff"), "1.20.3+00d6aba2c3");
        for no_commit in ["", "8d6aba2c3", "+d6aba2c31", "8d6aba2c3é"] {
            assert_eq!(shown(no_commit), "1.20.3");
        }
    }
}
