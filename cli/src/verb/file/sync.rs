//! `sync`: makes one directory equal to another. At least one of them must be in a cluster.

pub mod report;

use crate::command::bandwidth::TransferArgs;
use crate::command::home::suggest_home;
use crate::command::preservation::PreservationArgs;
use crate::command::remote_path::accept_bucket;
use crate::command::runtime::{keeping_snapshots, run_interruptible};
use clap::Args;
use dfs_client::advice;
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::naming::location::Location;
use dfs_transfer::{Comparison, Goal, Kept, Options, Pattern, Side, Transfer};
use dfs_transport::world::World;
use report::SyncView;
use std::ffi::OsString;

const EXAMPLES: &str = "\
Examples:
  dfs-cli sync photos dfs:photos
  dfs-cli sync dfs:photos /backup/photos --delete --dry-run
  dfs-cli sync src prod:src --exclude target/ --exclude '*.o' --bwlimit 10M
  dfs-cli sync --archive /srv/files dfs:files
  dfs-cli sync prod:photos spare:photos

The contents of SOURCE are copied into TARGET; trailing slashes make no difference. Files with \
the same size and modification time are skipped, unless either file has changed since the last \
run, or the copy's data is lost. Modification times, permissions, \
symbolic links, hard links and empty directories are preserved. Without --archive, an existing \
TARGET keeps its owner, and gains no permissions. To resume, run the same command again.

--delete never removes excluded files, and removes nothing if any path failed or vanished (exit \
code 24). It refuses a SOURCE that contains no files. A directory replaces a file with the same \
name, but a file replaces a non-empty directory only with --delete. Files deleted or replaced in \
a cluster go to its trash; local files cannot be restored.

A pattern matches names at any depth, or relative to SOURCE if it begins with /. It matches only \
directories if it ends with /. * and ? match within a name, and ** matches any text, \
including slashes. So as in rsync, a/**/f matches a/b/c/f, but not a/f.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct SyncArgs {
    /// Directory to read: a local path, dfs:PATH or CLUSTER:PATH
    source: OsString,
    /// Directory to update or create, in the same format
    target: OsString,
    #[command(flatten)]
    options: SyncOptions,
    #[command(flatten)]
    cluster: TransferArgs,
}

/// The options that control what `sync` changes and prints.
#[derive(Args, Clone, Debug, Default)]
pub struct SyncOptions {
    /// Delete files from the target that are not in the source
    #[arg(long)]
    delete: bool,
    /// With --delete, continue even if the source has no files
    #[arg(long, requires = "delete")]
    allow_empty: bool,
    /// List the changes without making them
    #[arg(short = 'n', long, alias = "dryrun")]
    dry_run: bool,
    /// Neither copy nor delete paths that match this pattern; can be repeated
    #[arg(long, value_name = "PATTERN")]
    exclude: Vec<Pattern>,
    /// Keep files that are newer in the target
    #[arg(short, long)]
    update: bool,
    /// Compare the contents of files even if their sizes and modification times are equal
    #[arg(short, long)]
    checksum: bool,
    #[command(flatten)]
    preservation: PreservationArgs,
    /// List each change
    #[arg(short, long, conflicts_with = "quiet")]
    verbose: bool,
    /// Print errors only
    #[arg(short, long)]
    quiet: bool,
    /// Print one line of JSON per change (described in docs/reference/json.md)
    #[arg(long)]
    json: bool,
}

impl SyncOptions {
    /// Returns the options for `copy`: exclude and delete nothing, and compare all contents.
    pub fn of_copy(preservation: PreservationArgs, quiet: bool) -> SyncOptions {
        SyncOptions { checksum: true, preservation, quiet, ..SyncOptions::default() }
    }
}

impl SyncArgs {
    pub fn run(self) -> Result<(), Failure> {
        let source = Location::parse(&self.source)?;
        let target = Location::parse(&self.target)?;
        if source.is_local() && target.is_local() {
            return Err(Failure::usage("both directories are local").hint(advice!(
                "write the one in the cluster as dfs:PATH, such as: {:#}",
                "sync photos dfs:photos"
            )));
        }

        // `kept` counts the bytes of partial downloads that are kept on disk for resuming. An error
        // message mentions them.
        let kept = Kept::default();
        let outcome = run_interruptible(async |world| {
            synchronise(&world, &source, &target, &self.options, &self.cluster, &kept).await
        });

        outcome.map_err(|failure| match failure.kind {
            FailureKind::Interrupted => failure.hint("run the same command again to resume"),
            _ => kept.explain(failure),
        })
    }
}

/// Makes the directory `target` equal to `source`, and prints the result.
///
/// `kept` counts the bytes of partial downloads that stay on disk for resuming.
pub async fn synchronise(
    world: &World,
    source: &Location,
    target_location: &Location,
    options: &SyncOptions,
    cluster: &TransferArgs,
    kept: &Kept,
) -> Result<(), Failure> {
    let open = |location: &Location| match location {
        Location::Local(root) => Ok::<_, Failure>(Side::local(root)),
        Location::Cluster(root) => Ok(Side::cluster(
            world,
            cluster.of([root])?.client(world)?.pinning_snapshots(),
            root.name.clone(),
            location.to_string(),
        )),
    };
    let source = open(source)?;
    let target = open(target_location)?;

    if let (Location::Cluster(root), Side::Cluster(side)) = (target_location, &target) {
        let result = if options.dry_run {
            root.check_bucket(&side.client).await
        } else {
            accept_bucket(root, &side.client).await
        };
        if result.is_err() {
            tokio::join!(source.close(), target.close());
            return result;
        }
    }

    let view = SyncView::new(options, target_location.to_string());
    let transfer = Transfer {
        world,
        source: &source,
        target: &target,
        options: &options.into(),
        observer: &view,
        kept,
    };
    let work = Box::pin(transfer.run());
    let outcome = match &source {
        Side::Cluster(side) => keeping_snapshots(&side.client, work).await,
        Side::Local(_) => work.await,
    };

    let mut outcome = view.conclude(outcome.err());
    if let (Location::Cluster(root), Side::Cluster(side)) = (target_location, &target) {
        outcome = suggest_home(&side.client, Some(root), outcome).await;
    }
    tokio::join!(source.close(), target.close());
    outcome
}

impl From<&SyncOptions> for Options {
    fn from(flags: &SyncOptions) -> Options {
        let comparison = Comparison {
            deletes: flags.delete,
            allows_empty: flags.allow_empty,
            keeps_newer: flags.update,
            compares_contents: flags.checksum,
            is_dry_run: flags.dry_run,
        };

        Options {
            exclude: flags.exclude.clone(),
            archive: flags.preservation.archive,
            saving: flags.preservation.saving(),
            ..Options::new(Goal::Mirror(comparison))
        }
    }
}
