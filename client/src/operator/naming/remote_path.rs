//! Files and directories in a cluster, as users write them.
//!
//! `photos` is a file or a directory, `photos/` is a directory, and `/` is the root. As in `sync`,
//! an argument may begin with `dfs:`, or with a cluster name and a colon. Any other colon is part
//! of the file name, but a new file's name must not look like `CLUSTER:PATH`.

use crate::admin::selection::Selection;
use crate::files::client::Client;
use crate::files::error::ClientError;
use crate::operator::failure::{Failure, FailureKind, where_to_look};
use crate::operator::naming::cluster_name::{CURRENT_CLUSTER, ClusterName};
use dfs_core::id::InodeId;
use dfs_core::name::{FileName, InvalidName, NameBytes};
use dfs_core::wire::metadata::{FileTarget, ListEntry, ReferenceNames};
use std::ffi::OsStr;
use std::fmt;
use std::os::unix::ffi::OsStrExt;

/// A file or directory in a cluster, as the user has written it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemotePath {
    /// The cluster that the path names, or `None` for the command's current cluster.
    pub cluster: Option<ClusterName>,
    /// The name within the cluster, or `None` for the root.
    pub name: Option<FileName>,
    /// True if the path ends with a slash, which marks it as a directory.
    has_slash: bool,
    /// True if the path has no `dfs:` or `CLUSTER:` prefix, and did not come from an option.
    is_bare: bool,
}

/// Splits an argument into its cluster and its path, if it starts with `dfs:` or `CLUSTER:`.
///
/// The cluster is `None` for `dfs:`. Any other prefix counts only if `exists` accepts it.
pub fn split_cluster(
    text: &[u8],
    exists: impl Fn(&ClusterName) -> bool,
) -> Option<(Option<ClusterName>, &[u8])> {
    let colon = text.iter().position(|byte| *byte == b':')?;
    let prefix = str::from_utf8(&text[..colon]).ok()?;
    let cluster =
        if prefix == CURRENT_CLUSTER { None } else { Some(prefix.parse().ok().filter(exists)?) };

    // `dfs:a`, `dfs:/a` and `dfs://a` all mean the same path.
    let rest = &text[colon + 1..];
    let path = rest.strip_prefix(b"//").or(rest.strip_prefix(b"/")).unwrap_or(rest);
    Some((cluster, path))
}

impl RemotePath {
    /// Parses a path. `exists` says whether a cluster with a given name is known.
    pub fn parse(
        text: &[u8],
        exists: impl Fn(&ClusterName) -> bool,
    ) -> Result<RemotePath, InvalidName> {
        let split = split_cluster(text, exists);
        let is_bare = split.is_none();
        let (cluster, text) = split.unwrap_or((None, text));

        let name = match NameBytes::from(text).without_slash() {
            b"" | b"." => None,
            name => Some(FileName::new(name)?),
        };
        // `./` is treated like `.`, so that `is_current_directory` recognizes both.
        let has_slash = text.ends_with(b"/") && text != b"./";
        Ok(RemotePath { cluster, name, has_slash, is_bare })
    }

    /// Parses a command-line argument that is known to be a path in a cluster.
    pub fn from_argument(text: &OsStr) -> Result<RemotePath, Failure> {
        RemotePath::parse(text.as_bytes(), |name| name.path().is_ok()).map_err(|error| {
            let text = NameBytes::from(text);
            Failure::new(
                FailureKind::Usage,
                format_args!("{text:?} is not a valid name in the cluster: {error}"),
            )
        })
    }

    /// Returns a command's path arguments, followed by the value of its `--name` option, if any.
    pub fn all(paths: &[RemotePath], name: Option<&FileName>) -> Vec<RemotePath> {
        paths.iter().cloned().chain(name.cloned().map(RemotePath::from)).collect()
    }

    /// True if this is written without `dfs:` or `CLUSTER:`.
    pub fn is_bare(&self) -> bool {
        self.is_bare
    }

    /// Returns true for `.`, which means the cluster's root but looks like a local path.
    pub fn is_current_directory(&self) -> bool {
        self.is_bare && self.name.is_none() && !self.has_slash
    }

    /// Checks a name that a command may create.
    ///
    /// Fails if the name looks like `CLUSTER:PATH` with an unknown cluster. For example, `prdo:x`
    /// is probably a typo.
    pub fn check_new(&self) -> Result<(), Failure> {
        // Parsing has already split off a known cluster, so a `NAME:` prefix in a bare path is an
        // unknown one.
        if self.is_bare
            && let Some(name) = &self.name
            && let Some((Some(cluster), _)) = split_cluster(name.as_bytes(), |_| true)
        {
            let hint = format!(
                "see `dfs-cli cluster list`; for a name with a colon, write \
                 {CURRENT_CLUSTER}:{self}"
            );
            return Err(Failure::new(
                FailureKind::NotFound,
                format_args!("no cluster is named {cluster}"),
            )
            .hint(hint));
        }

        Ok(())
    }

    /// Returns true if the path must be a directory: it is the root, or ends with a slash.
    pub fn is_directory(&self) -> bool {
        self.has_slash || self.name.is_none()
    }

    /// Returns the name, unless the path must be a directory.
    pub fn file(&self) -> Option<&FileName> {
        if self.has_slash { None } else { self.name.as_ref() }
    }

    /// Returns the file or directory name, or a usage error if the path is the root.
    pub fn below_root(&self) -> Result<&FileName, Failure> {
        self.name.as_ref().ok_or_else(|| {
            Failure::new(
                FailureKind::Usage,
                "this command does not accept the root directory or an empty name",
            )
            .hint("specify a file or directory; `dfs-cli ls` shows them")
        })
    }

    /// Returns the path as the target of a request. The target can be the root.
    pub fn target(&self) -> FileTarget {
        self.name.clone().map_or(FileTarget::Inode(InodeId::ROOT), FileTarget::from)
    }

    /// Returns the common prefix of all names below this directory.
    pub fn prefix(&self) -> NameBytes {
        self.name.as_ref().map(FileName::prefix).unwrap_or_default()
    }

    /// Returns the full name of the entry `base` in this directory.
    pub fn join(&self, base: &[u8]) -> Result<FileName, Failure> {
        let name = NameBytes::concat(&[&self.prefix()[..], base]);
        FileName::new(&name).map_err(|error| {
            Failure::new(FailureKind::Usage, format_args!("{name:?} is not a valid name: {error}"))
        })
    }

    /// Returns the path's possible meanings: first as a file, then as a directory.
    pub fn selections(&self) -> Vec<Selection> {
        let directory = Selection::Prefix(self.prefix());
        match self.file() {
            Some(name) => vec![Selection::File(name.clone()), directory],
            None => vec![directory],
        }
    }

    /// Asks the cluster whether the path is a file or a directory. Fails if it is neither.
    pub async fn select(&self, client: &Client) -> Result<Selection, Failure> {
        let Some(name) = &self.name else { return Ok(Selection::Prefix(self.prefix())) };
        match client.tree().find(name.clone()).await? {
            Some(ListEntry::Directory(_)) => Ok(Selection::Prefix(self.prefix())),
            Some(ListEntry::File(_)) if !self.has_slash => Ok(Selection::File(name.clone())),
            _ => Err(self.not_found()),
        }
    }

    /// Returns true if the path is written as a directory, or names an existing directory.
    pub async fn means_directory(&self, client: &Client) -> Result<bool, ClientError> {
        let Some(name) = self.file() else { return Ok(true) };
        Ok(matches!(client.tree().find(name.clone()).await?, Some(ListEntry::Directory(_))))
    }

    /// Returns the "no such file or directory" failure for this path.
    pub fn not_found(&self) -> Failure {
        let kind = if self.has_slash { "directory" } else { "file or directory" };
        Failure::new(FailureKind::NotFound, format_args!("no such {kind}: {self}"))
            .hint(where_to_look(&self.prefix()))
    }

    /// Runs `action` on the file at this path.
    ///
    /// If the path is a directory, the failure says so and has the advice `hint`.
    pub async fn with_file<T>(
        &self,
        client: &Client,
        hint: &str,
        action: impl AsyncFnOnce(FileName) -> Result<T, ClientError>,
    ) -> Result<T, Failure> {
        // Return the action's result right away, unless the file was not found.
        let failure = match self.file() {
            Some(name) => match action(name.clone()).await {
                Err(error @ ClientError::NotFound { .. }) => Failure::from(error),
                outcome => return Ok(outcome?),
            },
            None => self.not_found(),
        };

        // There is no such file. Give a better message if the path is a directory.
        match self.select(client).await {
            Ok(Selection::Prefix(_)) => Err(Failure::new(
                FailureKind::NotFound,
                format_args!("{self} is a directory, not a file"),
            )
            .hint(hint)),
            _ => Err(failure),
        }
    }
}

impl From<FileName> for RemotePath {
    fn from(name: FileName) -> RemotePath {
        RemotePath { cluster: None, name: Some(name), has_slash: false, is_bare: false }
    }
}

impl fmt::Display for RemotePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(name) = &self.name {
            write!(f, "{name}")?;
        }
        f.write_str(if self.is_directory() { "/" } else { "" })
    }
}

impl Selection {
    /// Describes selections, such as `named a or below a/`.
    #[must_use]
    pub fn describe(selections: &[Selection]) -> String {
        let place = |selection: &Selection| match selection {
            Selection::File(name) => format!("named {name}"),
            Selection::Prefix(prefix) if prefix.is_empty() => "in the whole cluster".to_owned(),
            Selection::Prefix(directory) => format!("below {directory}"),
        };
        selections.iter().map(place).collect::<Vec<_>>().join(" or ")
    }
}

impl RemotePath {
    /// Determines whether a deleted path was a file or a directory, from the data that remains.
    ///
    /// Looks for references under the path, such as older versions and files in the trash. Returns
    /// `None` if there are none.
    pub async fn select_deleted(&self, client: &Client) -> Result<Option<Selection>, Failure> {
        for selection in self.selections() {
            // Match a file by its whole name, and a directory by its prefix.
            let names = ReferenceNames { prefix: selection.text(), is_whole: selection.is_file() };
            if client.tree().references(names).next().await?.is_some() {
                return Ok(Some(selection));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses a path argument, assuming that `prod` is the only known cluster.
    fn path(text: &str) -> RemotePath {
        RemotePath::parse(text.as_bytes(), |name| name.to_string() == "prod").unwrap()
    }

    #[test]
    fn only_dfs_and_known_clusters_are_split_off_at_a_colon() {
        for (text, has_cluster, shown) in [
            ("a/b", false, "a/b"),
            ("a//", false, "a/"),
            ("dfs:a", false, "a"),
            ("dfs:/a/", false, "a/"),
            ("dfs://a", false, "a"),
            ("prod:a:b", true, "a:b"),
            ("prod:", true, "/"),
            ("10:30.log", false, "10:30.log"),
            ("/", false, "/"),
            (".", false, "/"),
        ] {
            assert_eq!(
                (path(text).cluster.is_some(), path(text).to_string().as_str()),
                (has_cluster, shown),
                "{text}"
            );
        }

        for wrong in ["/etc", "..", "a/../b", "a//b", "dfs:.."] {
            assert!(RemotePath::parse(wrong.as_bytes(), |_| false).is_err(), "{wrong}");
        }
    }

    /// A new file's name is rejected if it looks like `CLUSTER:PATH` with a mistyped cluster.
    #[test]
    fn a_new_name_does_not_begin_like_a_cluster() {
        assert!(
            ["a", "a/b:c", "a.b:c", "dfs:prdo:x", "prod:a:b"]
                .iter()
                .all(|text| path(text).check_new().is_ok())
        );
        assert!(["prdo:x", "prdo:", "prdo:a/"].iter().all(|text| path(text).check_new().is_err()));
    }

    /// The path `a` selects the file `a` and the directory `a/`, but not a name such as `ab`.
    #[test]
    fn a_name_does_not_select_names_that_only_begin_like_it() {
        let file = Selection::File("a".parse().unwrap());
        let directory = Selection::Prefix("a/".into());
        assert_eq!(path("a").selections(), [file, directory.clone()]);
        assert_eq!(path("a/").selections(), [directory]);
    }
}
