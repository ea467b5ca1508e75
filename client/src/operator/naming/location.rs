//! Arguments of `sync` and `copy` that are local or in a cluster: `PATH`, `dfs:PATH` and
//! `CLUSTER:PATH`.
//!
//! As in scp and rclone, the local file `a:b` must be written `./a:b`. This keeps a mistyped
//! cluster name from becoming a local directory.

use crate::operator::failure::Failure;
use crate::operator::naming::cluster_name::CURRENT_CLUSTER;
use crate::operator::naming::remote_path::{RemotePath, S3_SCHEME, split_cluster};
use dfs_core::types::name::NameBytes;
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
    /// Parses an argument. Fails if it is empty, or starts with an unknown cluster's name.
    pub fn parse(text: &OsStr) -> Result<Location, Failure> {
        // Treat every well-formed `NAME:` prefix as a cluster. An argument without one is local.
        let Some((cluster, _)) = split_cluster(text.as_bytes(), |_| true) else {
            if text.is_empty() {
                return Err(Failure::usage("a path must not be empty"));
            }
            return Ok(Location::Local(text.into()));
        };

        // Looking up the path fails for an unknown cluster. The user may have meant a file name
        // with a colon, so extend the advice.
        if let Some(name) = cluster
            && !text.as_bytes().starts_with(S3_SCHEME.as_bytes())
            && let Err(failure) = name.path()
        {
            return Err(
                failure.add_hint(format_args!("begin other names with ./ or {CURRENT_CLUSTER}:"))
            );
        }

        RemotePath::from_argument(text).map(Location::Cluster)
    }

    /// Returns true if the location is on this machine.
    pub fn is_local(&self) -> bool {
        matches!(self, Location::Local(_))
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Location::Local(path) => NameBytes::from(path.as_os_str()).fmt(f),
            Location::Cluster(RemotePath { cluster, name, .. }) => {
                write!(
                    f,
                    "{}:",
                    cluster.as_ref().map_or(CURRENT_CLUSTER.to_owned(), ToString::to_string)
                )?;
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

        // Each case is an argument and the form in which it is displayed.
        for (text, shown) in
            [("dfs:a/b", "dfs:a/b"), ("dfs:/a/", "dfs:a"), ("dfs:a:b", "dfs:a:b"), ("dfs:", "dfs:")]
        {
            assert!(
                parse(text)
                    .is_ok_and(|location| !location.is_local() && location.to_string() == shown),
                "{text}"
            );
        }

        // An empty path, a path with `..` and an unknown cluster are rejected.
        assert!(["", "dfs:../a", "no-such-cluster:a"].map(parse).iter().all(Result::is_err));
    }
}
