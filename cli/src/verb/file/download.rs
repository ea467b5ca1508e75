//! `download`: downloads a file or a directory to local files or to standard output.

use crate::command::bandwidth::TransferArgs;
use crate::command::home::suggest_home;
use crate::command::name_argument::file_name;
use crate::command::operands::for_each;
use crate::command::preservation::PreservationArgs;
use crate::command::runtime::run_reader;
use crate::local::standard_stream::StandardOutput;
use crate::view::omission::note_omissions;
use crate::view::output::{Format, JsonLines, note};
use crate::view::progress::{ProgressDisplay, SharedProgress, Verbosity};
use crate::view::transfer::{
    FileResult, TransferTotals, TreeView, lost_lines, note_resuming, too_open_warning,
};
use clap::Args;
use dfs_client::failure::{Failure, FailureKind, check_source};
use dfs_client::local_file::{blocking, directory_of, is_stream, open_stream, sync};
use dfs_client::naming::remote_path::RemotePath;
use dfs_client::{Client, DownloadRequest, IfUnreadable, NameBytes, PARALLEL_MAX, Progress};
use dfs_core::model::EntryKind;
use dfs_core::types::name::FileName;
use dfs_core::types::range::ByteRange;
use dfs_core::wire::metadata::FileInfo;
use dfs_transfer::operand::download::{LocalTarget, Operands};
use dfs_transfer::{
    Direction, Fidelity, Goal, Kept, Options, Outcome, Preservation, SaveObserver, SaveOptions,
    Saver, Side, Transfer, Transferred, create_directories, is_special_file, write_all,
};
use dfs_transport::world::World;
use std::ffi::{OsStr, OsString};
use std::io::{self};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const EXAMPLES: &str = "\
Examples:
  dfs-cli download photos/2026/cat.jpg
  dfs-cli get photos/cat.jpg photos/dog.jpg pets/
  dfs-cli get -r photos/2026 pictures       creates pictures
  dfs-cli get -r photos/2026 pictures/      creates pictures/2026
  dfs-cli get -a files /srv/files --privileged --all-links
  dfs-cli get backups/etc.tar - | tar t
  dfs-cli get --salvage videos/damaged.mkv

The local file appears once it is complete. To resume an interrupted download, run the same \
command again. With -r, files that are already up to date are skipped; if some files fail, the \
others are still downloaded. Hard links within the directory are restored, as are named pipes and \
sockets. Sparse files keep their holes.

--salvage lists the ranges that it could not read, and then exits with code 13. A file with such \
ranges never replaces a local file. The command waits once for each offline node.

Without --archive, new files belong to the user who runs the command. With --privileged, anybody \
who can write to the cluster can create programs that run as this user.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct DownloadArgs {
    /// Names in the cluster. If several are given, the last is the local path, or a directory if it
    /// ends with /; - is standard output
    #[arg(value_name = "NAME", required_unless_present = "name")]
    paths: Vec<OsString>,
    /// Download directories recursively; / is the root
    #[arg(short, long)]
    recursive: bool,
    /// One name, taken literally, instead of NAME
    #[arg(short, long, value_parser = file_name(), conflicts_with = "paths")]
    name: Option<FileName>,
    /// Exact local path, instead of the last NAME [default: the base name]
    #[arg(short, long, value_name = "PATH")]
    out: Option<PathBuf>,
    /// Bytes to download, as in HTTP: FIRST-LAST, FIRST- or -COUNT
    #[arg(long, value_name = "RANGE", allow_hyphen_values = true, conflicts_with_all = ["recursive", "archive"])]
    range: Option<ByteRange>,
    /// Read and check one copy of every chunk without saving anything
    #[arg(long, conflicts_with = "out")]
    verify_only: bool,
    /// Save what is left of damaged files, with zeros in place of unreadable bytes
    #[arg(long, conflicts_with = "verify_only")]
    salvage: bool,
    #[command(flatten)]
    saving: SaveArgs,
    /// Number of chunks to download in parallel, per file [default: 6, or more on high-latency
    /// links]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=PARALLEL_MAX as i64))]
    parallel: Option<u16>,
    /// Print errors only
    #[arg(short, long)]
    quiet: bool,
    /// Print one line of JSON per file (described in docs/reference/json.md)
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: TransferArgs,
}

#[derive(Args, Clone, Copy, Debug, Default)]
struct SaveArgs {
    /// Start over and ignore any partial download
    #[arg(long)]
    no_resume: bool,
    /// Do not restore modification times and permissions; new files get the current time and
    /// default permissions
    #[arg(long, conflicts_with = "archive")]
    no_preserve: bool,
    #[command(flatten)]
    preservation: PreservationArgs,
}

impl From<SaveArgs> for SaveOptions {
    fn from(SaveArgs { no_resume, no_preserve, preservation }: SaveArgs) -> SaveOptions {
        SaveOptions { no_resume, no_preserve, ..preservation.saving() }
    }
}

impl SaveObserver for DownloadArgs {
    fn too_open(&self, path: &Path) {
        note(too_open_warning(path));
    }

    fn resuming(&self, file: &FileInfo, bytes: u64) {
        if !self.is_quiet() {
            note_resuming(file, bytes);
        }
    }

    /// Returns a progress bar for checking the local bytes of `file`.
    fn checking(&self, file: &FileInfo) -> Box<dyn Progress> {
        Box::new(ProgressDisplay::new(
            "checking",
            &file.name.to_string(),
            Verbosity::quiet_if(self.is_quiet()),
        ))
    }
}

/// The state that all downloads of one command share.
struct Download<'a> {
    world: &'a World,
    client: &'a Client,
    arguments: &'a DownloadArgs,
    saver: Saver<'a>,
    /// Counts the bytes of partial downloads that stay on disk for resuming.
    kept: &'a Kept,
    request: DownloadRequest,
}

impl DownloadArgs {
    /// Returns the arguments for a download by `copy`. `paths` are its positional arguments.
    pub fn of_copy(
        paths: Vec<OsString>,
        recursive: bool,
        preservation: PreservationArgs,
        quiet: bool,
        cluster: TransferArgs,
    ) -> DownloadArgs {
        DownloadArgs {
            paths,
            recursive,
            name: None,
            out: None,
            range: None,
            verify_only: false,
            salvage: false,
            saving: SaveArgs { preservation, ..SaveArgs::default() },
            parallel: None,
            quiet,
            json: false,
            cluster,
        }
    }

    /// Downloads each source to a local path or to standard output, or only verifies it.
    pub fn run(self) -> Result<(), Failure> {
        let writes_files = !self.verify_only;
        let operands =
            Operands::of(&self.paths, self.name.as_ref(), self.out.as_deref(), writes_files)?;
        let flags = [
            ("--json", self.json),
            ("--recursive", self.recursive),
            ("--archive", self.is_archive()),
        ];
        if operands.is_standard_output()
            && let Some((flag, _)) = flags.iter().find(|(_, is_set)| *is_set)
        {
            return Err(Failure::usage(format_args!("{flag} cannot be used with --out -")));
        }

        // `kept` counts the bytes of partial downloads that are kept on disk for resuming. An error
        // message mentions them.
        let kept = Kept::default();
        let outcome = run_reader(
            |world| self.cluster.of(&operands.sources)?.client(world),
            async |world, client| {
                let direction = Direction::Download(self.saving.into());
                let fidelity = if self.is_archive() { Fidelity::Archive } else { Fidelity::Plain };
                let preservation = Preservation::new(direction, fidelity);
                let saver = Saver::new(world, client, preservation, &kept, &self);
                let request = self.request();
                let download =
                    Download { world, client, arguments: &self, saver, kept: &kept, request };
                for_each(&operands.sources, async |source| {
                    suggest_home(client, Some(source), download.run(&operands, source).await).await
                })
                .await
            },
        );

        outcome.map_err(|failure| kept.explain(failure))
    }

    fn request(&self) -> DownloadRequest {
        DownloadRequest {
            parallel: self.parallel.map(usize::from),
            range: self.range,
            if_unreadable: if self.salvage {
                IfUnreadable::Salvage(Arc::default())
            } else {
                IfUnreadable::Wait
            },
            ..DownloadRequest::default()
        }
    }

    /// Returns the word with which a finished file is reported.
    fn past_verb(&self) -> &'static str {
        if self.verify_only { "verified" } else { "downloaded" }
    }

    /// Returns the word that the progress display shows.
    fn verb(&self) -> &'static str {
        if self.verify_only { "verifying" } else { "downloading" }
    }

    fn is_archive(&self) -> bool {
        self.saving.preservation.archive
    }

    fn is_quiet(&self) -> bool {
        self.quiet || self.json
    }
}

impl Download<'_> {
    /// Downloads one source, which may be a file or a directory.
    async fn run(&self, operands: &Operands<'_>, source: &RemotePath) -> Result<(), Failure> {
        // In `download -r NAME` without further paths, NAME is always treated as a directory. With
        // several paths, ask the cluster whether this one is a file.
        let implies_directory =
            self.arguments.recursive && !operands.is_positional && operands.sources.len() == 1;
        let is_tree = (self.arguments.recursive || self.arguments.is_archive())
            && (implies_directory || !source.select(self.client).await?.is_file());

        let kind = if is_tree { EntryKind::Directory } else { EntryKind::File };
        let target = operands.target_of(source, kind);
        if is_tree {
            self.download_tree(source, &target).await
        } else {
            self.download_file(source, &target).await
        }
    }

    /// Downloads everything below the directory `path`, and prints the totals.
    async fn download_tree(&self, path: &RemotePath, target: &LocalTarget) -> Result<(), Failure> {
        let &Download { world, client, arguments, kept, .. } = self;
        let prefix = path.prefix();
        let display_name = if prefix.is_empty() { "/".to_owned() } else { prefix.to_string() };
        let progress = SharedProgress::new(
            arguments.verb(),
            &display_name,
            Verbosity::quiet_if(arguments.is_quiet()),
        );
        let format = if arguments.json { Format::Json } else { Format::Text };
        let totals =
            TransferTotals::new(arguments.past_verb(), format).with_archive(arguments.is_archive());

        // Fail early if there is nothing below the directory.
        match client.tree().list(&prefix).next_entry().await {
            Ok(Some(_)) => {}
            Ok(None) => {
                let failure =
                    Failure::not_found(format_args!("there are no files under {display_name}"))
                        .hint("download a single file without -r");
                return totals.conclude(&progress, Some(failure));
            }
            Err(error) => return totals.conclude(&progress, Some(Failure::from(error))),
        }

        let root = if arguments.verify_only { None } else { Some(target.path.as_path()) };
        let goal = if arguments.verify_only { Goal::Verify } else { Goal::Add };
        let options = &Options {
            parallel: arguments.parallel.map(usize::from),
            saving: arguments.saving.into(),
            archive: arguments.is_archive(),
            if_unreadable: self.request.if_unreadable.clone(),
            ..Options::new(goal)
        };

        let view = TreeView { progress, totals: totals.into(), root, prefix, is_upload: false };
        let source = &Side::cluster(world, client.clone(), path.name.clone(), display_name);
        let transfer = Transfer {
            world,
            source,
            target: &Side::local(&target.path),
            options,
            observer: &view,
            kept,
        };

        // Run the transfer, and compute its total size for the progress bar at the same time.
        let failure = view.progress.counting(transfer.measure(), transfer.run()).await.err();
        view.totals.into_inner().conclude(&view.progress, failure)
    }

    /// Downloads a single file, and reports the result as text or JSON.
    async fn download_file(
        &self,
        source: &RemotePath,
        target: &LocalTarget,
    ) -> Result<(), Failure> {
        let arguments = self.arguments;
        let name = source.below_root()?;
        let progress = ProgressDisplay::new(
            arguments.verb(),
            &name.to_string(),
            Verbosity::quiet_if(arguments.is_quiet()),
        );
        let out = if arguments.verify_only || target.is_standard_output() {
            None
        } else {
            Some(target.path.as_path())
        };

        let stat = async |name: FileName| self.client.tree().stat(name).await;
        let lookup = source.with_file(self.client, "download it with -r", stat).await;

        // Collect any failure instead of returning it, because the JSON line reports it too.
        let download = async {
            let file = lookup.as_ref().map_err(Failure::clone)?;
            // When downloading into a directory, create that directory if it is missing.
            if target.has_source_name
                && let Some(out) = out
            {
                let parent = directory_of(out).to_owned();
                blocking(self.world, move || create_directories(&parent, Path::new(""), 0o777))
                    .await??;
            }
            if out.is_some()
                && let Err(failure) = check_source(self.client, file, name).await
            {
                note(format_args!("warning: {}", failure.message));
            }
            self.fetch(file, out, &progress).await
        };

        // Treat a skipped symbolic link or device node as an error, because the user asked for it
        // by name.
        let result = match download.await {
            Ok(Transferred { outcome: Outcome::SkippedLink, .. }) => {
                let message =
                    format!("{name} is a symbolic link that points outside the directory");
                Err(Failure::refused(message).hint("use --all-links to restore it"))
            }
            Ok(Transferred { outcome: Outcome::SkippedDevice, .. }) => {
                Err(Failure::refused(format_args!("{name} is a device node"))
                    .hint("use --privileged to create it"))
            }
            result => result,
        };

        let mut lines = JsonLines::default();
        if arguments.json {
            lines.print(
                &self
                    .file_result(name, lookup.as_ref().ok(), out, &result)
                    .report(arguments.past_verb()),
            );
        }

        let Transferred { outcome, lost, .. } = result?;
        if !lost.is_empty() {
            drop(progress);
            lost_lines(name, &lost).for_each(note);
            let message = format!("{name} was saved with zeros in place of these ranges");
            return Err(Failure::new(FailureKind::Salvaged, message));
        }

        match (outcome, out) {
            (Outcome::Unchanged, Some(out)) => {
                drop(progress);
                if !arguments.is_quiet() {
                    note(format_args!("{} is up to date", NameBytes::from(out.as_os_str())));
                }
            }
            _ => progress.finish(arguments.past_verb()),
        }

        let is_whole_copy = arguments.range.is_none() && out.is_some_and(|out| !is_stream(out));
        if is_whole_copy
            && !arguments.is_quiet()
            && let Ok(file) = &lookup
        {
            note_omissions(self.saver.omissions(file), arguments.is_archive());
        }
        lines.conclude(Ok(()))
    }

    /// Downloads a file to the local path `out`.
    ///
    /// Without `out`, it writes the file to standard output, or only verifies it.
    async fn fetch(
        &self,
        file: &FileInfo,
        out: Option<&Path>,
        progress: &dyn Progress,
    ) -> Result<Transferred, Failure> {
        let request = self.request.clone();

        // Create a local file, unless `out` is an existing pipe or device that should receive the
        // bytes.
        if let Some(out) = out
            && (!is_stream(out) || is_special_file(out, file.attributes.file_type))
        {
            return self
                .saver
                .save(file, out, Path::new(OsStr::from_bytes(file.name.base())), request, progress)
                .await;
        }

        // The output is a stream. Deliver the first bytes early, because a program may be waiting
        // for them.
        let request = DownloadRequest { starts_early: !self.arguments.verify_only, ..request };
        let reader = self.client.download(file, &request)?;

        if let Some(out) = out {
            let write_failure = |cause: &io::Error| Failure::local_file("write", out, cause);
            let path = out.to_owned();
            // Open two handles: `write_all` consumes one, and the other is synced afterwards.
            let open_job = blocking(self.world, move || {
                let stream = open_stream(&path)?;
                Ok((stream.try_clone()?, stream))
            });
            let (writer, stream) = open_job.await?.map_err(|cause| write_failure(&cause))?;

            let transferred =
                write_all(self.world, reader, writer, progress, write_failure).await?;
            blocking(self.world, move || sync(&stream))
                .await?
                .map_err(|cause| write_failure(&cause))?;
            return Ok(transferred);
        }

        if self.arguments.verify_only {
            write_all(self.world, reader, io::sink(), progress, Failure::output).await
        } else {
            write_all(self.world, reader, StandardOutput, progress, Failure::output).await
        }
    }

    /// Collects the fields of a file's JSON line. `file` is `None` if its lookup failed.
    fn file_result<'b>(
        &self,
        name: &'b FileName,
        file: Option<&FileInfo>,
        path: Option<&'b Path>,
        result: &'b Result<Transferred, Failure>,
    ) -> FileResult<'b> {
        // Report the length of `--range` if it was given, and the file's size otherwise.
        let bytes = file.and_then(|file| match self.arguments.range {
            Some(range) => range.resolve(file.size).ok().map(|span| span.length),
            None => Some(file.size),
        });

        FileResult { name: Some(name), path, id: file.map(|file| file.inode), bytes, result }
    }
}
