//! Arguments of `sync` and `copy` that are local or in a cluster: `PATH`, `dfs:PATH` and `CLUSTER:PATH`.
//!
//! As in scp and rclone, `./a:b` is the local file `a:b`. So a mistyped name of a cluster never becomes a local directory.

use crate::operator::failure::{Failure, FailureKind};
use crate::operator::naming::cluster_name::CURRENT_CLUSTER;
use crate::operator::naming::remote_path::{RemotePath, split_cluster};
use dfs_core::name::NameBytes;
use std::ffi::OsStr;
use std::fmt;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

/// A file or directory on this machine or in a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// On this machine.
    Local(PathBuf),
    /// In a cluster.
    Cluster(RemotePath),
}

impl Location {
    /// Fails if the argument is empty, or begins with a name that no cluster has.
    pub fn parse(text: &OsStr) -> Result<Location, Failure> {
        let Some((cluster, _)) = split_cluster(text.as_bytes(), |_| true) else {
            let empty = || Failure::new(FailureKind::Usage, "a path must not be empty");
            return if text.is_empty() { Err(empty()) } else { Ok(Location::Local(text.into())) };
        };
        if let Some(Err(failure)) = cluster.map(|name| name.path()) {
            let advice = failure.hint.as_ref().map(|hint| format!("{hint}; ")).unwrap_or_default();
            return Err(failure.hint(format_args!("{advice}begin other names with ./ or {CURRENT_CLUSTER}:")));
        }
        RemotePath::from_argument(text).map(Location::Cluster)
    }

    /// Returns true if it is on this machine.
    pub fn is_local(&self) -> bool {
        matches!(self, Location::Local(_))
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Location::Local(path) => NameBytes::from(path.as_os_str()).fmt(f),
            Location::Cluster(RemotePath { cluster, name, .. }) => {
                write!(f, "{}:", cluster.as_ref().map_or(CURRENT_CLUSTER.to_owned(), ToString::to_string))?;
                name.as_ref().map_or(Ok(()), |name| name.fmt(f))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_and_a_colon_begin_a_path_in_a_cluster() {
        let parse = |text: &str| Location::parse(text.as_ref());
        for local in ["photos", "./a:b", "/tmp/a:b", "a.txt:b", ":a", "-"] {
            assert_eq!(parse(local), Ok(Location::Local(local.into())));
        }
        for (text, shown) in [("dfs:a/b", "dfs:a/b"), ("dfs:/a/", "dfs:a"), ("dfs:a:b", "dfs:a:b"), ("dfs:", "dfs:")] {
            assert!(parse(text).is_ok_and(|location| !location.is_local() && location.to_string() == shown), "{text}");
        }
        assert!(["", "dfs:../a", "no-such-cluster:a"].map(parse).iter().all(Result::is_err));
    }
}
