//! `download`: downloads a file or a directory to local files or to standard output.

pub mod save;
mod target;
pub mod tree;

use crate::command::bandwidth::TransferArgs;
use crate::command::name_argument::file_name;
use crate::command::operands::for_each;
use crate::command::remote_path::RemotePath;
use crate::command::runtime::run_with_client;
use crate::local::part_file::Kept;
use crate::local::special_file;
use crate::local::standard_stream::StandardOutput;
use crate::view::output::{JsonLines, note};
use crate::view::progress::ProgressDisplay;
use crate::view::transfer::{FileResult, TransferOutcome, Transferred};
use clap::Args;
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::local_file::{directory_of, is_stream, open_stream, sync};
use dfs_client::{Client, DownloadRequest, FileReader, PARALLEL_DEFAULT, PARALLEL_MAX, Progress};
use dfs_core::name::FileName;
use dfs_core::range::ByteRange;
use dfs_core::wire::metadata::FileInfo;
use dfs_transport::world::World;
pub use save::download_file;
use save::{SaveOptions, Saver};
use std::ffi::{OsStr, OsString};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use target::{LocalTarget, Operands};
pub use tree::tree_size;

const EXAMPLES: &str = "\
Examples:
  dfs-cli download photos/2026/cat.jpg
  dfs-cli get photos/cat.jpg photos/dog.jpg pets/
  dfs-cli get -r photos/2026 pictures       creates pictures
  dfs-cli get -r photos/2026 pictures/      creates pictures/2026
  dfs-cli get backups/etc.tar - | tar t

The local file appears once it is complete. To resume an interrupted download, run the same command again. With -r, files that are already up to date are skipped; if some files fail, the others are still downloaded. Hard links within the directory, named pipes and sockets are restored. Sparse files keep their holes.

Downloaded files belong to the user who runs the command. With --privileged, anybody who can write to the cluster can therefore create programs that run as this user.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct DownloadArgs {
    /// Names in the cluster. Of several, the last is the local path, or a directory if it ends with /; - is standard output
    #[arg(value_name = "NAME", required_unless_present = "name")]
    paths: Vec<OsString>,
    /// Download directories with everything below them; / is the root
    #[arg(short, long)]
    recursive: bool,
    /// One name, taken literally, instead of NAME
    #[arg(short, long, value_parser = file_name(), conflicts_with = "paths")]
    name: Option<FileName>,
    /// Exact local path, instead of the last NAME [default: the base name]
    #[arg(short, long, value_name = "PATH")]
    out: Option<PathBuf>,
    /// Bytes to download, as in HTTP: FIRST-LAST, FIRST- or -COUNT
    #[arg(long, value_name = "RANGE", allow_hyphen_values = true, conflicts_with = "recursive")]
    range: Option<ByteRange>,
    /// Read and check one copy of every chunk without saving anything
    #[arg(long, conflicts_with = "out")]
    verify_only: bool,
    #[command(flatten)]
    saving: SaveOptions,
    /// Number of chunks to download in parallel, per file
    #[arg(long, value_name = "N", default_value_t = PARALLEL_DEFAULT as u16,
          value_parser = clap::value_parser!(u16).range(1..=PARALLEL_MAX as i64))]
    parallel: u16,
    /// Print errors only
    #[arg(short, long)]
    quiet: bool,
    /// Print one line of JSON per file (described in docs/JSON.md)
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: TransferArgs,
}

/// What all downloads of one command share.
struct Download<'a> {
    world: &'a World,
    client: &'a Client,
    arguments: &'a DownloadArgs,
    saver: Saver<'a>,
}

impl DownloadArgs {
    /// Returns the download that `copy` does: `paths` are the positional arguments.
    pub fn of_copy(paths: Vec<OsString>, recursive: bool, quiet: bool, cluster: TransferArgs) -> DownloadArgs {
        let (name, out, range, verify_only, saving, json) = Default::default();
        let parallel = PARALLEL_DEFAULT as u16;
        DownloadArgs { paths, recursive, name, out, range, verify_only, saving, parallel, quiet, json, cluster }
    }

    pub fn run(self) -> Result<(), Failure> {
        let operands = Operands::of(&self)?;
        let kept = Kept::default();
        let outcome = run_with_client(
            |world| self.cluster.of(&operands.sources)?.client(world),
            async |world, client| {
                let mut saver = Saver::new(world, client, self.saving, &kept);
                // With -r, many files share one progress display, which counts only downloaded bytes.
                (saver.notes_resuming, saver.shows_checks) = (!self.is_quiet(), !self.is_quiet() && !self.recursive);
                let download = Download { world, client, arguments: &self, saver };
                for_each(&operands.sources, async |source| download.any(&operands, source).await).await
            },
        );
        outcome.map_err(|failure| kept.explain(failure))
    }

    fn request(&self) -> DownloadRequest {
        DownloadRequest { parallel: usize::from(self.parallel), range: self.range, ..DownloadRequest::default() }
    }

    /// Returns the outcome to report for each file that was transferred: downloaded or verified. Files that are
    /// [`Unchanged`](TransferOutcome::Unchanged) are reported as such.
    fn goal(&self) -> TransferOutcome {
        if self.verify_only { TransferOutcome::Verified } else { TransferOutcome::Downloaded }
    }

    fn verb(&self) -> &'static str {
        if self.verify_only { "verifying" } else { "downloading" }
    }

    fn is_quiet(&self) -> bool {
        self.quiet || self.json
    }
}

impl Download<'_> {
    async fn any(&self, operands: &Operands<'_>, source: &RemotePath) -> Result<(), Failure> {
        let is_tree = self.arguments.recursive
            && (!operands.is_positional && operands.sources.len() == 1 || !source.select(self.client).await?.is_file());
        let target = operands.target_of(source, is_tree);
        if is_tree { self.tree(&source.prefix(), &target).await } else { self.one(source, &target).await }
    }

    async fn one(&self, source: &RemotePath, target: &LocalTarget) -> Result<(), Failure> {
        let (arguments, name) = (self.arguments, source.below_root()?);
        let progress = ProgressDisplay::new(arguments.verb(), &name.to_string(), arguments.is_quiet());
        let out = (!arguments.verify_only && !target.is_standard_output()).then_some(target.path.as_path());
        let stat = async |name: FileName| self.client.tree().stat(name).await;
        let found = source.with_file(self.client, "download it with -r", stat).await;
        let result = async {
            let file = found.as_ref().map_err(Failure::clone)?;
            if let Some(out) = out.filter(|_| target.has_source_name) {
                let parent = directory_of(out).to_owned();
                self.blocking(move || tree::create_directories(&parent, Path::new(""), 0o777)).await??;
            }
            self.fetch(file, out, &progress).await
        };
        let result = result.await;
        let result = match result {
            Ok(Transferred { outcome: TransferOutcome::SkippedLink, .. }) => {
                let message = format!("{name} is a symbolic link that points outside of the directory");
                Err(Failure::new(FailureKind::Refused, message).hint("use --all-links to restore it"))
            }
            Ok(Transferred { outcome: TransferOutcome::SkippedDevice, .. }) => {
                Err(Failure::new(FailureKind::Refused, format_args!("{name} is a device node"))
                    .hint("use --privileged to create it"))
            }
            result => result,
        };
        if arguments.json {
            let mut lines = JsonLines::default();
            lines.print(&self.file_result(name, found.as_ref().ok(), out, &result).report());
            return lines.conclude(result.map(drop));
        }
        match (result?.outcome, out) {
            (TransferOutcome::Unchanged, Some(out)) => {
                drop(progress);
                if !arguments.is_quiet() {
                    note(format_args!("{} is up to date", out.display()));
                }
            }
            (outcome, _) => progress.finish(outcome.word()),
        }
        Ok(())
    }

    /// Downloads a file to the local path `out`. Without `out`, writes the file to standard output or only verifies it.
    async fn fetch(
        &self,
        file: &FileInfo,
        out: Option<&Path>,
        progress: &dyn Progress,
    ) -> Result<Transferred, Failure> {
        let request = self.arguments.request();
        if let Some(out) = out.filter(|out| !is_stream(out) || special_file::is_at(out, file.attributes.file_type)) {
            return self.saver.save(file, out, Path::new(OsStr::from_bytes(file.name.base())), request, progress).await;
        }
        // A program may wait for the first bytes.
        let request = DownloadRequest { starts_early: !self.arguments.verify_only, ..request };
        let reader = self.client.download(file, &request)?;
        if let Some(out) = out {
            let failed = |cause: &io::Error| Failure::local_file("write", out, cause);
            let path = out.to_owned();
            let opening = self.blocking(move || {
                let stream = open_stream(&path)?;
                Ok((stream.try_clone()?, stream))
            });
            let (writer, stream) = opening.await?.map_err(|cause| failed(&cause))?;
            write_all(self.world, reader, writer, progress, failed).await?;
            self.blocking(move || sync(&stream)).await?.map_err(|cause| failed(&cause))?;
            return Ok(self.arguments.goal().into());
        }
        if self.arguments.verify_only {
            write_all(self.world, reader, io::sink(), progress, Failure::output).await?;
        } else {
            write_all(self.world, reader, StandardOutput, progress, Failure::output).await?;
        }
        Ok(self.arguments.goal().into())
    }

    fn file_result<'b>(
        &self,
        name: &'b FileName,
        file: Option<&FileInfo>,
        path: Option<&'b Path>,
        result: &'b Result<Transferred, Failure>,
    ) -> FileResult<'b> {
        let bytes = file.and_then(|file| match self.arguments.range {
            Some(range) => range.resolve(file.size).ok().map(|span| span.length),
            None => Some(file.size),
        });
        FileResult { name: Some(name), path, id: file.map(|file| file.inode), bytes, result }
    }

    async fn blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, Failure> {
        self.world.scope.blocking(work).await.map_err(|_| stopped())
    }
}

fn stopped() -> Failure {
    Failure::new(FailureKind::Other, "the download was stopped")
}

/// Writes all bytes from `reader` to `writer`. `failed` converts a write error into a failure.
pub async fn write_all(
    world: &World,
    mut reader: FileReader,
    mut writer: impl Write + Send + 'static,
    progress: &dyn Progress,
    failed: impl Fn(&io::Error) -> Failure,
) -> Result<(), Failure> {
    progress.started(Some(reader.remaining()));
    while let Some(bytes) = reader.next().await? {
        let length = bytes.len() as u64;
        let write = move || writer.write_all(&bytes).map(|()| writer);
        writer = world.scope.blocking(write).await.map_err(|_| stopped())?.map_err(|cause| failed(&cause))?;
        progress.advanced(length);
    }
    world.scope.blocking(move || writer.flush()).await.map_err(|_| stopped())?.map_err(|cause| failed(&cause))
}
