//! The names that a user has given to clusters, such as `prod` in `--cluster prod` and
//! `prod:photos`.
//!
//! Each name is an entry of `~/.config/dfs/clusters/`: a symbolic link to a cluster directory or a
//! cluster file, or a cluster directory itself. With one entry per name, concurrent commands never
//! edit the same file.

use crate::operator::failure::Failure;
use crate::operator::naming::base_directory::BaseDirectory;
use dfs_core::advice;
use dfs_core::types::shell_command::ShellCommand;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::{fmt, fs, io};

/// The reserved name for the command's current cluster, as in `dfs:photos`.
pub const CURRENT_CLUSTER: &str = "dfs";
const NAME_BYTES_MAX: usize = 64;

/// A well-formed cluster name. It does not have to refer to a known cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClusterName(String);

/// Why a text cannot be the name of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidClusterName {
    /// The name is empty, is too long, or has an invalid character.
    #[error(
        "a name can contain up to {NAME_BYTES_MAX} letters, digits, '-' and '_', and must begin \
         with a letter or a digit"
    )]
    Malformed,
    /// The name is [`CURRENT_CLUSTER`].
    #[error("{CURRENT_CLUSTER} always means the current cluster, as in {CURRENT_CLUSTER}:photos")]
    Reserved,
}

impl FromStr for ClusterName {
    type Err = InvalidClusterName;

    fn from_str(text: &str) -> Result<ClusterName, InvalidClusterName> {
        let is_well_formed = text.len() <= NAME_BYTES_MAX
            && text.starts_with(|first: char| first.is_ascii_alphanumeric())
            && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'));

        if text == CURRENT_CLUSTER {
            Err(InvalidClusterName::Reserved)
        } else if is_well_formed {
            Ok(ClusterName(text.to_owned()))
        } else {
            Err(InvalidClusterName::Malformed)
        }
    }
}

impl fmt::Display for ClusterName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl ClusterName {
    /// Returns the absolute path of the cluster directory or cluster file with this name.
    ///
    /// # Errors
    /// No cluster has this name.
    pub fn path(&self) -> Result<PathBuf, Failure> {
        let names = ClusterNames::of_user()?;
        names.find(self).ok_or_else(|| names.unknown(self))
    }
}

/// The directory with a user's names for clusters. It need not exist.
#[derive(Debug)]
pub struct ClusterNames(PathBuf);

impl ClusterNames {
    /// Returns the current user's directory of cluster names.
    ///
    /// # Errors
    /// There is no home directory.
    pub fn of_user() -> Result<ClusterNames, Failure> {
        Ok(ClusterNames(BaseDirectory::Configuration.path()?.join("clusters")))
    }

    /// Returns the path that a name refers to. The cluster there may no longer exist.
    pub fn find(&self, name: &ClusterName) -> Option<PathBuf> {
        let entry = self.0.join(&name.0);
        // Resolve the link, because paths in a cluster file are relative to that file's real
        // directory.
        match entry.read_link() {
            Ok(target) => Some(self.0.join(target)),
            // The entry is not a link: it is the cluster's directory or file itself, or is missing.
            Err(_) => entry.exists().then_some(entry),
        }
    }

    /// Returns all names in alphabetical order, each with its path.
    pub fn all(&self) -> Vec<(ClusterName, PathBuf)> {
        // A missing directory counts as empty, and unreadable entries are skipped.
        let entries = fs::read_dir(&self.0).into_iter().flatten().flatten();
        let names = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());

        let mut clusters: Vec<_> =
            names.filter_map(|name| self.find(&name).map(|path| (name, path))).collect();
        clusters.sort();
        clusters
    }

    /// Gives a name to the cluster at an absolute path. Fails if another cluster has the name.
    pub fn add(&self, name: &ClusterName, path: &Path) -> Result<(), Failure> {
        fs::create_dir_all(&self.0).map_err(Failure::cannot("create directory", &self.0))?;

        let entry = self.0.join(&name.0);
        let Err(cause) = std::os::unix::fs::symlink(path, &entry) else { return Ok(()) };

        // Creating the link failed. That is fine if the name already refers to the same path.
        match self.find(name) {
            Some(existing_path) if existing_path == path => Ok(()),
            Some(existing_path) => Err(Failure::already_exists(format_args!(
                "{name} is already the name of {}",
                existing_path.display()
            ))
            .hint(advice!(
                "choose another name, or run {} first",
                ShellCommand::dfs("cluster forget").operand(name.to_string())
            ))),
            None => Err(Failure::local_file("create", &entry, &cause)),
        }
    }

    /// Removes a name, and returns the path that it referred to.
    ///
    /// Removes only symbolic links, because other entries may hold keys.
    pub fn forget(&self, name: &ClusterName) -> Result<PathBuf, Failure> {
        let entry = self.0.join(&name.0);
        let path = self.find(name).ok_or_else(|| self.unknown(name))?;

        let result = if entry.is_symlink() {
            fs::remove_file(&entry)
        } else {
            Err(io::Error::other("it is not a link"))
        };
        result.map(|()| path).map_err(Failure::cannot("remove", &entry))
    }

    /// Returns the failure for a name that no cluster has.
    pub fn unknown(&self, name: &ClusterName) -> Failure {
        let known_names: Vec<String> = self.all().into_iter().map(|(name, _)| name.0).collect();
        let failure = Failure::not_found(format_args!("no cluster is named {name}"));

        if known_names.is_empty() {
            let add = ShellCommand::dfs("cluster add").operand(name.to_string()).operand("PATH");
            return failure.hint(advice!("assign the name with {}", add));
        }
        failure.hint(advice!(
            "the known names are {}; {} adds one",
            known_names.join(", "),
            "cluster add"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failure::FailureKind;

    #[test]
    fn a_name_cannot_be_taken_for_a_path_or_an_option() {
        for name in ["prod", "eu-west_2", "7"] {
            assert_eq!(name.parse::<ClusterName>().unwrap().to_string(), name);
        }

        for wrong in ["", ".", "..", "a/b", "-a", "a:b", "client.toml", "dfs", "ü", &"a".repeat(65)]
        {
            assert!(wrong.parse::<ClusterName>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_name_stands_for_one_path_until_it_is_forgotten() {
        let directory = tempfile::tempdir().unwrap();
        let names = ClusterNames(directory.path().join("dfs/clusters"));
        let prod = "prod".parse().unwrap();
        assert_eq!((names.find(&prod), names.all()), (None, Vec::new()));

        // Adding a name again succeeds only with the same path.
        names.add(&prod, Path::new("/a")).unwrap();
        names.add(&prod, Path::new("/a")).unwrap();
        assert_eq!(names.add(&prod, Path::new("/b")).unwrap_err().kind, FailureKind::AlreadyExists);
        assert_eq!(names.all(), [(prod.clone(), PathBuf::from("/a"))]);
        assert!(names.unknown(&"test".parse().unwrap()).hint.unwrap().to_string().contains("prod"));

        assert_eq!(names.forget(&prod).unwrap(), Path::new("/a"));
        assert_eq!(names.forget(&prod).unwrap_err().kind, FailureKind::NotFound);
    }

    #[test]
    fn a_cluster_file_in_the_directory_is_found_but_never_removed() {
        let directory = tempfile::tempdir().unwrap();
        let names = ClusterNames(directory.path().to_owned());
        let prod = "prod".parse().unwrap();
        fs::write(directory.path().join("prod"), "").unwrap();

        assert_eq!(names.forget(&prod).unwrap_err().kind, FailureKind::LocalFile);
        assert_eq!(names.find(&prod), Some(directory.path().join("prod")));
    }
}
