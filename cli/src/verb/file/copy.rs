//! `copy`: copies files and directories within a cluster, between two clusters, or from and to this
//! machine.
//!
//! A copy from or to this machine is an upload or a download. Copying a directory to another
//! cluster runs a `sync`.

use super::download::DownloadArgs;
use super::sync::{SyncOptions, synchronise};
use super::upload::UploadArgs;
use crate::command::bandwidth::TransferArgs;
use crate::command::home::suggest_home;
use crate::command::name_argument::file_name;
use crate::command::operands::for_each;
use crate::command::preservation::PreservationArgs;
use crate::command::remote_path::accept_bucket;
use crate::command::runtime::run_reader;
use crate::view::output::note;
use crate::view::progress::{ProgressDisplay, SharedProgress, Verbosity};
use crate::view::transfer::{TransferTotals, TreeView};
use clap::Args;
use dfs_client::failure::{Failure, FailureKind, check_copy, check_source};
use dfs_client::naming::location::Location;
use dfs_client::naming::remote_path::RemotePath;
use dfs_client::{Client, ClientError, FileInfo, ParentCheck, Replace, UploadRequest, advice};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::name::FileName;
use dfs_core::types::unit::ByteCount;
use dfs_core::wire::metadata::ListEntry;
use dfs_transfer::operand::{check_distinct, check_target};
use dfs_transfer::{
    Direction, Fidelity, Goal, InheritedGroups, Kept, Options, Preservation, Relay, Side, Transfer,
    UploadOptions, copy_within_cluster,
};
use dfs_transport::world::World;
use std::ffi::OsString;

const EXAMPLES: &str = "\
Examples:
  dfs-cli cp cat.jpg dog.jpg dfs:photos/    uploads
  dfs-cli cp -r dfs:photos pictures         downloads
  dfs-cli cp -r photos archive/             copies within the cluster
  dfs-cli cp -a /srv/files dfs:files        keeps owners, ACLs and extended attributes
  dfs-cli cp prod:big.iso spare:images/     copies to another cluster

If a path begins with dfs: or with a cluster name and a colon, the other paths are local. \
Otherwise all paths are in the cluster.

Copies within a cluster are instant and take no extra space: both files share the same data until \
one of them changes. The exception is an edited file whose copy has different grants or a \
different quota. Copying a file is atomic; copying a directory is not. If the target directory \
exists, the files are added to it. Without --archive, existing directories and replaced files \
keep their owners and gain no new permissions.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct CopyArgs {
    /// Files to copy. The last argument is the name of the copy, or a directory if it ends with /
    #[arg(value_name = "PATH", num_args = 2.., required_unless_present = "from")]
    paths: Vec<OsString>,
    /// Copy directories recursively; only needed when copying to or from this machine
    #[arg(short, long, short_alias = 'R')]
    recursive: bool,
    /// One file or directory in the cluster, taken literally
    #[arg(long, value_name = "NAME", value_parser = file_name(), conflicts_with = "paths", requires = "to")]
    from: Option<FileName>,
    /// The exact name of the copy
    #[arg(long, value_name = "NAME", value_parser = file_name(), conflicts_with = "paths")]
    to: Option<FileName>,
    /// Replace existing files in the cluster; local ones are always replaced
    #[arg(long)]
    overwrite: bool,
    #[command(flatten)]
    preservation: PreservationArgs,
    /// Print errors only
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    cluster: TransferArgs,
}

/// The clients at both ends of a copy. Within one cluster, they are the same.
#[derive(Clone, Copy)]
struct CopyClients<'a> {
    source: &'a Client,
    target: &'a Client,
}

impl CopyArgs {
    /// Runs an upload, a download or a remote copy, depending on which paths are local.
    pub fn run(self) -> Result<(), Failure> {
        let locations =
            self.paths.iter().map(|path| Location::parse(path)).collect::<Result<Vec<_>, _>>()?;
        if let Some((target, sources)) = locations.split_last() {
            if sources.iter().any(|source| source.is_local() != sources[0].is_local()) {
                return Err(Failure::usage("the sources are not in the same place")
                    .hint("copy local files and cluster files in separate commands"));
            }

            // If exactly one side is local, the copy is an upload or a download.
            let CopyArgs { recursive, preservation, overwrite, quiet, .. } = self;
            match (sources.iter().all(Location::is_local), target.is_local()) {
                (true, false) => {
                    let paths = self.paths.into_iter().map(Into::into).collect();
                    return UploadArgs::of_copy(
                        paths,
                        recursive,
                        preservation,
                        overwrite,
                        quiet,
                        self.cluster,
                    )
                    .run();
                }
                (false, true) => {
                    return DownloadArgs::of_copy(
                        self.paths,
                        recursive,
                        preservation,
                        quiet,
                        self.cluster,
                    )
                    .run();
                }
                _ => {}
            }
        }

        // Otherwise all paths are in clusters, even if none has a cluster prefix.
        let positional_paths = self.paths.iter().map(|path| RemotePath::from_argument(path));
        let literal_paths = [&self.from, &self.to]
            .into_iter()
            .flatten()
            .map(|name| Ok(RemotePath::from(name.clone())));
        let paths: Result<Vec<_>, _> = positional_paths.chain(literal_paths).collect();
        let paths = paths.map_err(|failure| self.with_local_path_hint(failure))?;

        match self.copy_remote(&paths) {
            Err(failure) if failure.kind == FailureKind::NotFound => {
                Err(self.with_local_path_hint(failure))
            }
            outcome => outcome,
        }
    }

    /// Adds advice for users who may have meant a local path.
    fn with_local_path_hint(&self, failure: Failure) -> Failure {
        match self.paths.first().map(|path| Location::parse(path)) {
            Some(Ok(Location::Local(_))) => failure
                .hint("to copy to or from this machine, write the path in the cluster as dfs:PATH"),
            _ => failure,
        }
    }

    /// Copies within or between clusters. The last of `paths` is the target.
    fn copy_remote(&self, paths: &[RemotePath]) -> Result<(), Failure> {
        let Some((target, sources)) = paths.split_last() else { return Ok(()) };
        if target.is_current_directory() {
            return Err(self.with_local_path_hint(Failure::usage(
                "the target is local, but no source is in a cluster",
            )));
        }

        RemotePath::check_none_local(sources, target).map_err(|failure| {
            failure.hint("write each path that is in the cluster as dfs:PATH")
        })?;

        let source_cluster = self.cluster.of(sources)?;
        let target_cluster = self.cluster.of([target])?;
        run_reader(
            |world| source_cluster.client(world),
            async |world, client| {
                if sources.iter().all(|source| source.cluster == target.cluster) {
                    let clients = CopyClients { source: client, target: client };
                    let outcome = self.copy_all(world, clients, sources, target).await;
                    return suggest_home(client, Some(target), outcome).await;
                }

                let target_client = target_cluster.client(world)?;
                let clients = CopyClients { source: client, target: &target_client };
                let outcome = self.copy_all(world, clients, sources, target).await;
                target_client.close().await;
                outcome
            },
        )
    }

    /// Copies each of `sources` to `target`, or into it if it is a directory.
    async fn copy_all(
        &self,
        world: &World,
        clients: CopyClients<'_>,
        sources: &[RemotePath],
        target: &RemotePath,
    ) -> Result<(), Failure> {
        accept_bucket(target, clients.target).await?;

        // Decide whether the sources go into the target, or the target is the copy's name. With
        // `--to` or a single source directory, only a trailing slash means "into". Otherwise an
        // existing directory does too.
        let needs_trailing_slash = match sources {
            [source] => self.to.is_some() || source.means_directory(clients.source).await?,
            _ => false,
        };
        let copies_into_target = if needs_trailing_slash {
            target.is_directory()
        } else {
            target.means_directory(clients.target).await?
        };
        check_target(sources.len(), target, copies_into_target)?;

        // Choose all new names first, to detect collisions before anything is copied.
        let mut copies = Vec::new();
        for source in sources {
            let base = source.below_root()?.base();
            copies.push((
                source,
                if copies_into_target { target.join(base)? } else { target.below_root()?.clone() },
            ));
        }
        check_distinct(copies.iter().map(|(_, name)| name), ToString::to_string)?;

        for_each(&copies, async |(source, name)| {
            let from = source.below_root()?;
            // `file` is `None` for a directory. A source with a trailing slash must not be a file.
            let file = match clients.source.tree().find(from.clone()).await? {
                Some(ListEntry::File(file)) if !source.is_directory() => Some(file),
                Some(ListEntry::Directory(_)) => None,
                _ => return Err(source.not_found()),
            };

            if let Some(file) = &file {
                check_copy(clients.target, file, name).await?;
                if let Err(failure) = check_source(clients.source, file, from).await {
                    note(format_args!("warning: {}", failure.message));
                }
            }

            let is_within_cluster = source.cluster == target.cluster;
            match file {
                Some(file) if is_within_cluster => {
                    self.copy_file(clients.source, from, &file, name).await
                }
                None if is_within_cluster => {
                    self.copy_directory(world, clients.source, from, name).await
                }
                Some(file) => self.send_file(clients, &file, name).await,
                None => {
                    let mut copy = RemotePath::from(name.clone());
                    copy.cluster.clone_from(&target.cluster);
                    self.send_directory(world, clients.target, (*source).clone(), copy).await
                }
            }
        })
        .await
    }

    fn replace(&self) -> Replace {
        if self.overwrite { Replace::Any } else { Replace::Never }
    }

    /// Copies a file within its cluster.
    async fn copy_file(
        &self,
        client: &Client,
        from: &FileName,
        file: &FileInfo,
        to: &FileName,
    ) -> Result<(), Failure> {
        if !client.tree().find_lost(&[file]).await?.is_empty() {
            return Err(dfs_transfer::lost_source(from));
        }

        let fidelity = if self.preservation.archive { Fidelity::Archive } else { Fidelity::Plain };
        let preservation = Preservation::new(Direction::WithinCluster, fidelity);
        let source = InheritedGroups::default().narrow(client, to, file, &preservation).await?;
        let copy =
            copy_within_cluster(client.tree(), &source, to.clone(), self.replace(), &preservation)
                .await
                .map_err(|error| explain(error, from, to))?;

        if !self.quiet {
            note(format_args!(
                "copied {from} to {to} within the cluster: {}",
                ByteCount(copy.size)
            ));
        }
        Ok(())
    }

    /// Copies a directory within its cluster.
    async fn copy_directory(
        &self,
        world: &World,
        client: &Client,
        from: &FileName,
        to: &FileName,
    ) -> Result<(), Failure> {
        let side = |name: &FileName| {
            Side::cluster(world, client.clone(), Some(name.clone()), name.to_string())
        };
        let archive = self.preservation.archive;
        let uploading = UploadOptions { replace: self.replace(), ..UploadOptions::default() };

        let view = TreeView {
            progress: SharedProgress::new(
                "copying",
                &from.to_string(),
                Verbosity::quiet_if(self.quiet),
            ),
            totals: TransferTotals::of_copy(format!("{from}/ to {to}/"))
                .with_archive(archive)
                .into(),
            root: None,
            prefix: from.prefix(),
            is_upload: false,
        };
        let transfer = Transfer {
            world,
            source: &side(from),
            target: &side(to),
            options: &Options { archive, uploading, ..Options::new(Goal::Add) },
            observer: &view,
            kept: &Kept::default(),
        };

        let failure = view.progress.counting(transfer.measure(), transfer.run()).await.err();
        view.totals.into_inner().conclude(&view.progress, failure)
    }

    /// Copies a file to another cluster.
    async fn send_file(
        &self,
        clients: CopyClients<'_>,
        file: &FileInfo,
        name: &FileName,
    ) -> Result<(), Failure> {
        let progress = ProgressDisplay::new(
            "copying",
            &file.name.to_string(),
            Verbosity::quiet_if(self.quiet),
        );
        let request = UploadRequest {
            parent: ParentCheck::Unmoved,
            ..UploadRequest::new(name.clone(), file.attributes)
        };
        Relay::new(clients.source, clients.target)
            .copy(file, UploadRequest { replace: self.replace(), progress: &progress, ..request })
            .await?;

        progress.finish("copied");
        Ok(())
    }

    /// Copies a directory to another cluster, by running a `sync`. An existing target needs
    /// `--overwrite`.
    async fn send_directory(
        &self,
        world: &World,
        target_client: &Client,
        source: RemotePath,
        target: RemotePath,
    ) -> Result<(), Failure> {
        let has_conflict = !self.overwrite
            && target_client.tree().find(target.below_root()?.clone()).await?.is_some();
        let source = Location::Cluster(source);
        let target = Location::Cluster(target);
        if has_conflict {
            return Err(Failure::already_exists(format_args!("{target} already exists")).hint(
                advice!(
                    "add files to it and replace changed ones with --overwrite, or use {}",
                    "sync"
                ),
            ));
        }

        synchronise(
            world,
            &source,
            &target,
            &SyncOptions::of_copy(self.preservation, self.quiet),
            &self.cluster,
            &Kept::default(),
        )
        .await
    }
}

/// Converts the error of a copy into a message that contains the names.
fn explain(error: ClientError, from: &FileName, to: &FileName) -> Failure {
    match error {
        ClientError::NotFound { .. } => {
            Failure::not_found(format_args!("no such file or directory: {from}"))
        }
        ClientError::NameExists { name } => {
            Failure::already_exists(format_args!("{name} already exists"))
                .hint("choose another name, or replace existing files with --overwrite")
        }
        ClientError::Refused(Refusal::NameConflict) => {
            let message = format!(
                "cannot copy {from} to {to}: the new name is a directory, or is under {from} \
                 itself or under a file"
            );
            Failure::already_exists(message).hint("choose another name")
        }
        other => other.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_refusal_of_a_copy_says_what_is_wrong_and_what_to_do() {
        let from = FileName::new("a").unwrap();
        let to = FileName::new("b/c").unwrap();

        for (error, expected_text) in [
            (ClientError::NameExists { name: to.clone() }, "b/c already exists"),
            (ClientError::Refused(Refusal::NameConflict), "under a file"),
        ] {
            let failure = explain(error, &from, &to);
            assert_eq!(failure.kind, FailureKind::AlreadyExists);
            assert!(failure.message.contains(expected_text) && failure.hint.is_some(), "{failure}");
        }
    }
}
