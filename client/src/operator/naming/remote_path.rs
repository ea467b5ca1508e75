//! Files and directories in a cluster, as users write them.
//!
//! `photos` is a file or a directory, `photos/` is a directory, and `/` is the root. As in `sync`,
//! an argument may begin with `dfs:`, or with a cluster name and a colon. Any other colon is part
//! of the file name, but a new file's name must not look like `CLUSTER:PATH`.
//!
//! `/photos` and `s3://photos` also mean `photos`, because a bucket is a top-level directory.

use crate::admin::selection::Selection;
use crate::files::client::Client;
use crate::files::error::ClientError;
use crate::operator::failure::{Failure, FailureKind, where_to_look};
use crate::operator::naming::cluster_name::{CURRENT_CLUSTER, ClusterName};
use dfs_core::advice;
use dfs_core::types::advice::Advice;
use dfs_core::types::id::InodeId;
use dfs_core::types::name::{FileName, InvalidName, NameBytes};
use dfs_core::types::shell_command::ShellCommand;
use dfs_core::wire::metadata::{AcceptBucket, FileTarget, ListEntry, ReferenceNames};
use std::ffi::OsStr;
use std::fmt;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// The prefix with which S3 tools address a bucket.
pub const S3_SCHEME: &str = "s3://";

/// A file or directory in a cluster, as the user has written it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemotePath {
    /// The cluster that the path names, or `None` for the command's current cluster.
    pub cluster: Option<ClusterName>,
    /// The name within the cluster, or `None` for the root.
    pub name: Option<FileName>,
    /// True if the path ends with a slash, which marks it as a directory.
    has_slash: bool,
    spelling: Spelling,
}

/// How a path begins, which determines whether the user could have meant a local one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Spelling {
    /// It begins with `dfs:` or `CLUSTER:`, or came from an option.
    #[default]
    Qualified,
    /// It begins with `s3://`.
    Bucket,
    /// It begins with a slash.
    Absolute,
    /// It has no prefix.
    Relative,
}

/// Strips a leading `/` or `s3://`, both of which stand for the cluster's root.
pub fn strip_root(text: &[u8]) -> &[u8] {
    text.strip_prefix(S3_SCHEME.as_bytes()).or(text.strip_prefix(b"/")).unwrap_or(text)
}

/// Splits an argument into its cluster and its path, if it starts with `dfs:` or `CLUSTER:`.
///
/// The cluster is `None` for `dfs:`, and for `s3://` unless a cluster is named `s3`. Any other
/// prefix counts only if `exists` accepts it.
pub fn split_cluster(
    text: &[u8],
    exists: impl Fn(&ClusterName) -> bool,
) -> Option<(Option<ClusterName>, &[u8])> {
    let colon = text.iter().position(|byte| *byte == b':')?;
    let prefix = str::from_utf8(&text[..colon]).ok()?;
    let cluster = prefix.parse::<ClusterName>().ok().filter(exists);
    if cluster.is_none() && prefix != CURRENT_CLUSTER && !text.starts_with(S3_SCHEME.as_bytes()) {
        return None;
    }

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
        let (spelling, cluster, text) = match split_cluster(text, exists) {
            Some((None, path)) if text.starts_with(S3_SCHEME.as_bytes()) => {
                (Spelling::Bucket, None, path)
            }
            Some((cluster, path)) => (Spelling::Qualified, cluster, path),
            None if text.starts_with(b"/") => (Spelling::Absolute, None, text),
            None => (Spelling::Relative, None, text),
        };

        let relative_path = if spelling == Spelling::Absolute { &text[1..] } else { text };
        let name = match NameBytes::from(relative_path).without_slash() {
            b"" | b"." => None,
            name => Some(FileName::new(name)?),
        };
        // `./` is treated like `.`, so that `is_current_directory` recognizes both.
        let has_slash = text.ends_with(b"/") && text != b"./";
        Ok(RemotePath { cluster, name, has_slash, spelling })
    }

    /// Parses a command-line argument that is known to be a path in a cluster.
    pub fn from_argument(text: &OsStr) -> Result<RemotePath, Failure> {
        RemotePath::parse(text.as_bytes(), |name| name.path().is_ok()).map_err(|error| {
            let text = NameBytes::from(text);
            Failure::usage(format_args!("{text:?} is not a valid name in the cluster: {error}"))
        })
    }

    /// Returns a command's path arguments, followed by the value of its `--name` option, if any.
    pub fn all(paths: &[RemotePath], name: Option<&FileName>) -> Vec<RemotePath> {
        paths.iter().cloned().chain(name.cloned().map(RemotePath::from)).collect()
    }

    /// True if this is written without `dfs:`, `CLUSTER:` or `s3://`.
    pub fn is_bare(&self) -> bool {
        matches!(self.spelling, Spelling::Absolute | Spelling::Relative)
    }

    /// Returns true for `.`, which means the cluster's root but looks like a local path.
    pub fn is_current_directory(&self) -> bool {
        self.spelling == Spelling::Relative && self.name.is_none() && !self.has_slash
    }

    /// Returns the local path that has the same spelling, if this path is written as `/NAME`.
    pub fn local_namesake(&self) -> Option<PathBuf> {
        let name = self.name.as_ref().filter(|_| self.spelling == Spelling::Absolute)?;
        Some(Path::new("/").join(OsStr::from_bytes(name.as_bytes())))
    }

    /// Fails if the path is written as `/NAME` and also exists on this machine.
    ///
    /// Destructive commands check this, because the shell expands `/*` and `~` to local paths.
    pub fn check_not_local(&self) -> Result<(), Failure> {
        match self.local_namesake() {
            Some(path) if path.symlink_metadata().is_ok() => Err(self.ambiguity()),
            _ => Ok(()),
        }
    }

    /// Fails if a copy or move within the cluster looks like an upload or a download.
    ///
    /// For example, `mv photos/a /tmp/a` must not create the directory `tmp` in the cluster.
    pub fn check_none_local(sources: &[RemotePath], target: &RemotePath) -> Result<(), Failure> {
        sources.iter().try_for_each(RemotePath::check_not_local)?;

        // The target need not exist yet, so look at its top-level directory. If a source is in the
        // same one, as in `mv /home/a /home/b`, both paths are in the cluster.
        let top_level = |path: &RemotePath| -> Option<PathBuf> {
            path.local_namesake().map(|path| path.components().take(2).collect())
        };
        if let Some(directory) = top_level(target)
            && directory.exists()
            && !sources.iter().filter_map(top_level).any(|other| other == directory)
        {
            return Err(target.ambiguity());
        }
        Ok(())
    }

    fn ambiguity(&self) -> Failure {
        let message = format!("/{self} could be a path on this machine or in the cluster");
        Failure::usage(message).hint(advice!(
            "if you mean the cluster, leave out the leading slash: {:#}",
            self.add_to(ShellCommand::default())
        ))
    }

    /// Checks a name that a command may create.
    ///
    /// Fails if the name looks like `CLUSTER:PATH` with an unknown cluster. For example, `prdo:x`
    /// is probably a typo.
    pub fn check_new(&self) -> Result<(), Failure> {
        // Parsing has already split off a known cluster, so a `NAME:` prefix in a bare path is an
        // unknown one.
        if self.spelling == Spelling::Relative
            && let Some(name) = &self.name
            && let Some((Some(cluster), _)) = split_cluster(name.as_bytes(), |_| true)
        {
            let spelling = NameBytes::concat(&[CURRENT_CLUSTER.as_bytes(), b":", &self.bytes()]);
            let hint = advice!(
                "see {}; for a name with a colon, write {:#}",
                "cluster list",
                ShellCommand::default().operand(spelling)
            );
            return Err(
                Failure::not_found(format_args!("no cluster is named {cluster}")).hint(hint)
            );
        }

        Ok(())
    }

    /// Fails if the path is written as `s3://BUCKET/KEY`, and there is no directory `BUCKET`.
    ///
    /// Writes create missing parents, so a mistyped bucket would otherwise become a directory that
    /// S3 clients cannot see.
    pub async fn check_bucket(&self, client: &Client) -> Result<(), Failure> {
        let Some(bucket) = self.bucket() else { return Ok(()) };

        match client.tree().find(bucket.clone()).await.map_err(Failure::from) {
            Ok(Some(ListEntry::Directory(_))) => Ok(()),
            Ok(_) => Err(Failure::not_found(format_args!("no such bucket: {bucket}")).hint(
                advice!("see {}, or create it with {}", "s3 bucket list", "s3 bucket create"),
            )),
            // Let the write report which permission is missing.
            Err(failure) if failure.kind == FailureKind::Denied => Ok(()),
            Err(failure) => Err(failure),
        }
    }

    /// Prepares a write: [checks](Self::check_bucket) the bucket of an `s3://` path, and accepts it.
    ///
    /// Returns the bucket's owner if the caller had not accepted the bucket before.
    pub async fn accept_bucket(&self, client: &Client) -> Result<Option<String>, Failure> {
        self.check_bucket(client).await?;
        let Some(name) = self.bucket() else { return Ok(None) };
        let Ok(bucket) = name.to_string().parse() else { return Ok(None) };

        // Let the write report why the lookup has failed. Most buckets need no log entry.
        if client.buckets().find(&bucket).await.is_ok_and(|found| *found.is_unaccepted) {
            return Ok(client
                .buckets()
                .accept(&AcceptBucket { name, for_everyone: false })
                .await?);
        }
        Ok(None)
    }

    fn bucket(&self) -> Option<FileName> {
        let name = self.name.as_ref().filter(|_| self.spelling == Spelling::Bucket)?;
        FileName::new(name.as_bytes().split(|byte| *byte == b'/').next()?).ok()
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
            Failure::usage("this command does not accept the root directory or an empty name")
                .hint(advice!("specify a file or directory; {} shows them", "ls"))
        })
    }

    /// Returns the path as the target of a request. The target can be the root.
    pub fn target(&self) -> FileTarget {
        self.name.clone().map_or(FileTarget::Inode(InodeId::ROOT), FileTarget::from)
    }

    /// Adds the path, with its cluster, to a command as a positional argument.
    pub fn add_to(&self, command: ShellCommand) -> ShellCommand {
        match &self.cluster {
            Some(cluster) => command.operand(NameBytes::concat(&[
                cluster.to_string().as_bytes(),
                b":/",
                &self.bytes(),
            ])),
            None => command.path(self.bytes()),
        }
    }

    /// Returns the name with its trailing slash, if it has one. The root is empty.
    fn bytes(&self) -> NameBytes {
        self.file().map_or_else(|| self.prefix(), NameBytes::from)
    }

    /// Returns the common prefix of all names below this directory.
    pub fn prefix(&self) -> NameBytes {
        self.name.as_ref().map_or_default(FileName::prefix)
    }

    /// Returns the full name of the entry `base` in this directory.
    pub fn join(&self, base: &[u8]) -> Result<FileName, Failure> {
        let name = NameBytes::concat(&[&self.prefix()[..], base]);
        FileName::new(&name)
            .map_err(|error| Failure::usage(format_args!("{name:?} is not a valid name: {error}")))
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
        Failure::not_found(format_args!("no such {kind}: {self}"))
            .hint(where_to_look(&self.prefix()))
    }

    /// Runs `action` on the file at this path.
    ///
    /// If the path is a directory, the failure says so and has the advice `hint`.
    pub async fn with_file<T>(
        &self,
        client: &Client,
        hint: impl Into<Advice>,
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
            Ok(Selection::Prefix(_)) => {
                Err(Failure::not_found(format_args!("{self} is a directory, not a file"))
                    .hint(hint))
            }
            _ => Err(failure),
        }
    }
}

impl From<FileName> for RemotePath {
    fn from(name: FileName) -> RemotePath {
        RemotePath {
            cluster: None,
            name: Some(name),
            has_slash: false,
            spelling: Spelling::Qualified,
        }
    }
}

impl fmt::Display for RemotePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.bytes().or_root())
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
            ("/a/b", false, "a/b"),
            ("/prod:a/", false, "prod:a/"),
            ("s3://a/b", false, "a/b"),
            ("s3://", false, "/"),
            ("s3:a", false, "s3:a"),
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

        for wrong in ["//etc", "/..", "..", "a/../b", "a//b", "dfs:.."] {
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

    #[test]
    fn an_absolute_path_that_may_be_local_is_not_copied_or_moved() {
        for (source, target, is_accepted) in [
            ("/dfs-photos/a", "/dfs-archive/a", true),
            ("/dev/dfs-a", "/dev/dfs-b", true),
            ("dev/null", "/", true),
            ("dfs:/dev/null", "dfs:/dev/a", true),
            ("/dev/null", "a", false),
            ("/dfs-photos/a", "/dev/new/a", false),
        ] {
            let outcome = RemotePath::check_none_local(&[path(source)], &path(target));
            assert_eq!(outcome.is_ok(), is_accepted, "{source} {target}");
        }
    }
}
