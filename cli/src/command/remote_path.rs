//! Positional arguments that are files or directories in a cluster. The option `--name` takes a
//! name literally.

use crate::command::connect::ClusterArgs;
use crate::command::name_argument::file_name;
use crate::view::output::note;
use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser};
use dfs_client::Client;
use dfs_client::failure::Failure;
use dfs_client::mount_point::MountPoint;
use dfs_client::naming::remote_path::RemotePath;
use dfs_core::types::name::FileName;
use std::os::unix::ffi::OsStrExt;

/// Accepts the bucket of an `s3://` path before a write, and says so, because that lasts.
pub async fn accept_bucket(path: &RemotePath, client: &Client) -> Result<(), Failure> {
    if let Some(owner) = path.accept_bucket(client).await? {
        note(format_args!(
            "note: accepted the bucket of {path}; {owner} can read what you store there"
        ));
    }
    Ok(())
}

/// One or more names, as positional arguments or with `--name`.
#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
pub struct NameArgs {
    /// Names in the cluster
    #[arg(value_name = "NAME", value_parser = remote_path())]
    paths: Vec<RemotePath>,
    /// One name, taken literally
    #[arg(short, long, value_parser = file_name())]
    name: Option<FileName>,
}

impl NameArgs {
    /// Returns the paths, whether they were given as positional arguments or with `--name`.
    pub fn paths(&self) -> Vec<RemotePath> {
        RemotePath::all(&self.paths, self.name.as_ref())
    }
}

/// Parses a path in a cluster, with an optional `CLUSTER:` prefix.
pub fn remote_path() -> impl TypedValueParser<Value = RemotePath> {
    // The closure says whether a prefix is the name of a known cluster.
    OsStringValueParser::new()
        .try_map(|text| RemotePath::parse(text.as_bytes(), |name| name.path().is_ok()))
        .try_map(|path| check_outside_mounts(&path).map(|()| path).map_err(|error| error.message))
}

/// Fails if a path is written as `/NAME` and lies in a dfs mount on this machine.
///
/// A user who types `/mnt/dfs/a` does not mean the cluster's directory `mnt/dfs`.
pub fn check_outside_mounts(path: &RemotePath) -> Result<(), Failure> {
    let Some(local_path) = path.local_namesake() else { return Ok(()) };
    let mounts = MountPoint::all();
    let Some(mount) = mounts.iter().rfind(|mount| local_path.starts_with(mount.path())) else {
        return Ok(());
    };

    let message = format!(
        "{} is a mount point; use the path within the cluster, without a leading slash",
        mount.path().display()
    );
    Err(Failure::usage(message))
}

impl ClusterArgs {
    /// Returns these options for the cluster that `paths` are in.
    ///
    /// # Errors
    /// The paths are in different clusters, or no cluster has the name in their prefix.
    pub fn of<'a>(
        &self,
        paths: impl IntoIterator<Item = &'a RemotePath>,
    ) -> Result<ClusterArgs, Failure> {
        let mut clusters = paths.into_iter().map(|path| path.cluster.as_ref());
        let first = clusters.next().flatten();
        if clusters.any(|cluster| cluster != first) {
            return Err(Failure::usage("this command works on one cluster at a time")
                .hint("prefix every name with the same CLUSTER:, or use --cluster"));
        }

        match first {
            Some(name) => self.named(name),
            None => Ok(self.clone()),
        }
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use dfs_client::failure::FailureKind;

    /// Parses an argument of a user whose only cluster is `prod`.
    pub fn path(text: &str) -> RemotePath {
        RemotePath::parse(text.as_bytes(), |name| name.to_string() == "prod").unwrap()
    }

    #[test]
    fn a_command_works_on_one_cluster() {
        // `dfs:` means the default cluster, as does a path without a prefix.
        assert!(ClusterArgs::default().of(&[path("a"), path("dfs:b")]).is_ok());
        assert_eq!(
            ClusterArgs::default().of(&[path("a"), path("prod:b")]).unwrap_err().kind,
            FailureKind::Usage
        );
    }
}
