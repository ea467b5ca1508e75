//! `upload`: uploads a file, standard input or a directory.

use crate::command::bandwidth::TransferArgs;
use crate::command::home::suggest_home;
use crate::command::name_argument::file_name;
use crate::command::operands::for_each;
use crate::command::preservation::PreservationArgs;
use crate::command::remote_path::{accept_bucket, check_outside_mounts};
use crate::command::runtime;
use crate::local::standard_stream::standard_input;
use crate::view::omission::note_omissions;
use crate::view::output::{Format, JsonLines, note};
use crate::view::progress::{ProgressDisplay, SharedProgress, Verbosity};
use crate::view::transfer::{FileResult, TransferTotals, TreeView};
use clap::Args;
use dfs_client::failure::{Failure, FailureKind, of_upload, plain};
use dfs_client::local_file::{Links, to_read};
use dfs_client::report::Omissions;
use dfs_client::{
    Client, ClientError, FileSource, NameBytes, PARALLEL_MAX, ParentCheck, PipeSource, Replace,
    Resume, UploadRequest, advice,
};
use dfs_core::limit::REPLICATION_MAX;
use dfs_core::types::name::FileName;
use dfs_core::types::unit::{ByteCount, ChunkSize};
use dfs_core::wire::metadata::{FileInfo, FileType};
pub use dfs_transfer::operand::upload::base_name;
use dfs_transfer::operand::upload::{Operands, PlannedUpload, Recursion, is_piped};
use dfs_transfer::{
    Direction, Fidelity, Goal, InheritedGroups, Kept, Options, Outcome, Preservation, Side,
    Transfer, Transferred, UploadOptions, UploadedFile, Uploader,
};
use dfs_transport::world::World;
use std::path::{Path, PathBuf};

const EXAMPLES: &str = "\
Examples:
  dfs-cli upload photo.jpg
  dfs-cli put photo.jpg photos/2026/cat.jpg --overwrite
  dfs-cli put *.jpg photos/2026/
  dfs-cli put -r photos backup/             creates backup/photos
  dfs-cli put -r photos backup/2026         creates backup/2026
  dfs-cli put -a /srv/files files           keeps owners, ACLs and extended attributes
  tar c /etc | dfs-cli put - backups/etc.tar

The file appears only once it is durable. To resume an interrupted upload, run the same command \
again. A name that exists is skipped if its contents are the same, and otherwise needs \
--overwrite. With -r, if some files fail, the others are still uploaded. Hard links within the directory are preserved, as are named pipes, sockets and \
device nodes. Sparse files keep their holes.

--overwrite creates a new file under the same name, so other hard links keep the old contents. \
With -r, it also replaces a file with a directory, and a directory with a file. Without \
--archive, a replaced file keeps its owner and gains no new permissions.

A pipe does not report whether the program that writes to it failed. Its partial output is then \
stored as a complete file, unless you use --size.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct UploadArgs {
    /// Local files; - reads standard input. If several are given, the last is the name in the
    /// cluster, or a directory if it ends with /
    #[arg(value_name = "PATH", required_unless_present = "file")]
    paths: Vec<PathBuf>,
    /// Upload directories recursively, skipping unfinished downloads
    #[arg(short, long)]
    recursive: bool,
    /// One local file, instead of PATH
    #[arg(short, long, value_name = "PATH", conflicts_with_all = ["paths", "recursive"])]
    file: Option<PathBuf>,
    /// Exact name in the cluster, instead of the last PATH [default: the local base name]
    #[arg(short, long, value_parser = file_name())]
    name: Option<FileName>,
    /// With -r, follow symbolic links and upload their targets
    #[arg(long, requires = "recursive")]
    follow: bool,
    #[command(flatten)]
    preservation: PreservationArgs,
    /// Number of copies of each chunk, 1 to 8 [default: the directory's or cluster's setting]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=i64::from(REPLICATION_MAX)))]
    replication: Option<u8>,
    /// Size of a chunk: a multiple of 64KiB, at most 64MiB [default: 4MiB, or less with erasure
    /// coding]
    #[arg(long, value_name = "SIZE", value_parser = chunk_size)]
    chunk_size: Option<ChunkSize>,
    /// Number of chunks to upload in parallel [default: 6, or more on high-latency links]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=PARALLEL_MAX as i64))]
    parallel: Option<u16>,
    /// Compare contents instead of modification times, to resume files or to skip them with
    /// -r --overwrite
    #[arg(long)]
    checksum: bool,
    /// Start over and ignore any partial upload
    #[arg(long, conflicts_with = "checksum")]
    no_resume: bool,
    /// Replace an existing file; readers see the old version until the upload is complete
    #[arg(long)]
    overwrite: bool,
    /// With --overwrite, replace the file even if standard input is empty
    #[arg(long, requires = "overwrite")]
    allow_empty: bool,
    /// Store standard input only if it is exactly this size, such as 1048576 or 1MiB
    #[arg(long, value_name = "SIZE")]
    size: Option<ByteCount>,
    /// Print one line of JSON per file (described in docs/reference/json.md)
    #[arg(long)]
    json: bool,
    /// Print errors only
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    cluster: TransferArgs,
}

fn chunk_size(text: &str) -> Result<ChunkSize, String> {
    let bytes: ByteCount =
        text.parse().map_err(|error: dfs_core::types::unit::InvalidByteCount| error.to_string())?;
    ChunkSize::try_from(bytes.0).map_err(|error| error.to_string())
}

impl UploadArgs {
    /// Returns the arguments with which `copy` uploads. `paths` are its positional arguments.
    pub fn of_copy(
        paths: Vec<PathBuf>,
        recursive: bool,
        preservation: PreservationArgs,
        overwrite: bool,
        quiet: bool,
        cluster: TransferArgs,
    ) -> Self {
        UploadArgs {
            paths,
            recursive,
            file: None,
            name: None,
            follow: false,
            preservation,
            replication: None,
            chunk_size: None,
            parallel: None,
            checksum: false,
            no_resume: false,
            overwrite,
            allow_empty: false,
            size: None,
            json: false,
            quiet,
            cluster,
        }
    }

    /// Uploads each source. If an upload of local files is interrupted, the error says how to
    /// resume it.
    pub fn run(self) -> Result<(), Failure> {
        let paths = if self.file.is_some() { self.file.as_slice() } else { &self.paths[..] };
        let operands = Operands::of(paths, self.name.as_ref(), self.recursion())?;
        check_outside_mounts(&operands.target)?;
        if self.preservation.archive && operands.reads_input() {
            return Err(
                Failure::usage("standard input has no attributes to keep").hint("omit --archive")
            );
        }
        if self.size.is_some() && !operands.reads_input() {
            return Err(Failure::usage("--size is for standard input")
                .hint("omit it when uploading a file"));
        }

        let cluster = self.cluster.of([&operands.target])?;
        let outcome = runtime::run_with_client(
            // If the cluster cannot be used and a source is missing too, report the missing source.
            |world| {
                cluster
                    .client(world)
                    .map_err(|failure| operands.missing_source().unwrap_or(failure))
            },
            async |world, client| {
                let uploads = async {
                    // A mistyped command must not accept a bucket for good.
                    if operands.has_any_source() {
                        accept_bucket(&operands.target, client).await?;
                    }
                    for_each(&operands.plan(client).await?, async |upload| {
                        self.upload(world, client, upload).await
                    })
                    .await
                };
                suggest_home(client, Some(&operands.target), uploads.await).await
            },
        );

        outcome.map_err(|failure| match failure.kind {
            FailureKind::Interrupted if !operands.reads_input() => failure.hint(self.retry_hint()),
            _ => failure,
        })
    }

    fn recursion(&self) -> Recursion {
        if self.preservation.archive && !self.follow {
            Recursion::Archive
        } else if self.recursive {
            Recursion::Recursive
        } else {
            Recursion::None
        }
    }

    /// Returns the advice to print after an interrupted upload.
    fn retry_hint(&self) -> &'static str {
        match (self.no_resume, self.recursive) {
            (false, _) => "run the same command again to resume",
            (true, true) => "run the same command again; complete files are skipped",
            (true, false) => "run the same command again to start over",
        }
    }

    /// Returns when to resume a partial upload. By default, the file's modification time must
    /// match.
    fn resume(&self) -> Resume {
        match (self.no_resume, self.checksum) {
            (true, _) => Resume::Never,
            (false, true) => Resume::AnyTime,
            (false, false) => Resume::SameTime,
        }
    }

    /// Uploads one operand, and prints its progress and result.
    async fn upload(
        &self,
        world: &World,
        client: &Client,
        upload: &PlannedUpload<'_>,
    ) -> Result<(), Failure> {
        let path = upload.source;
        let name = &upload.name;
        let request = UploadRequest {
            replication: self.replication,
            chunk_size: self.chunk_size,
            parallel: self.parallel.map(usize::from),
            replace: if self.overwrite { Replace::Any } else { Replace::Never },
            resume: if is_piped(path) { Resume::Never } else { self.resume() },
            parent: ParentCheck::Unmoved,
            ..UploadRequest::new(name.clone(), world.wall_clock.now())
        };
        if upload.is_tree {
            return self.upload_tree(world, client, upload, &request).await;
        }

        let progress = ProgressDisplay::new(
            "uploading",
            upload.shown.as_str(),
            Verbosity::quiet_if(self.quiet || self.json),
        );
        let outcome = if is_piped(path) {
            let result = self.upload_input(world, client, request, &progress).await;
            result.map(|file| UploadedFile {
                file,
                outcome: Outcome::Copied,
                omissions: Omissions::default(),
            })
        } else {
            self.upload_file(world, client, path, request, &progress).await
        };
        if let Ok(upload) = &outcome {
            if upload.outcome == Outcome::Copied {
                progress.finish("uploaded");
            }
            if !self.quiet && !self.json {
                match upload.outcome {
                    Outcome::Unchanged => progress.remark(format_args!("{name} is up to date")),
                    Outcome::Updated => {
                        progress.remark(format_args!("updated the attributes of {name}"))
                    }
                    _ => {}
                }
                note_omissions(upload.omissions, self.preservation.archive);
            }
        }

        let id = outcome.as_ref().ok().map(|upload| upload.file.inode);
        let bytes = outcome.as_ref().ok().map(|upload| upload.file.size);
        let resumed_bytes = progress.resumed_bytes();
        let result = outcome.map(|upload| Transferred { resumed_bytes, ..upload.outcome.into() });

        let mut lines = JsonLines::default();
        if self.json {
            let path = if is_piped(path) { None } else { Some(path) };
            lines.print(
                &FileResult { name: Some(name), path, id, bytes, result: &result }
                    .report("uploaded"),
            );
        }
        lines.conclude(result.map(drop))
    }

    /// Uploads a directory with everything below it, using the settings in `request`.
    async fn upload_tree(
        &self,
        world: &World,
        client: &Client,
        upload: &PlannedUpload<'_>,
        request: &UploadRequest<'_>,
    ) -> Result<(), Failure> {
        let root = upload.source;
        if root.is_file() {
            let message = format!("{} is a file", NameBytes::from(root.as_os_str()));
            return Err(Failure::local(message).hint("upload it without -r"));
        }
        // Fail early if the directory cannot be read.
        root.read_dir().map_err(Failure::cannot("read", root))?;

        let UploadRequest { chunk_size, replication, replace, resume, parallel, .. } =
            request.clone();
        let links = if self.follow { Links::Followed } else { Links::Refused };
        let uploading = UploadOptions { chunk_size, replication, replace, resume };
        let archive = self.preservation.archive;
        let options = &Options { archive, links, parallel, uploading, ..Options::new(Goal::Add) };

        let progress = SharedProgress::new(
            "uploading",
            &upload.shown,
            Verbosity::quiet_if(self.quiet || self.json),
        );
        let format = if self.json { Format::Json } else { Format::Text };
        let totals = TransferTotals::new("uploaded", format).with_archive(archive).into();
        let view = TreeView {
            progress,
            totals,
            root: Some(root),
            prefix: upload.name.prefix(),
            is_upload: true,
        };

        let target =
            &Side::cluster(world, client.clone(), Some(upload.name.clone()), upload.shown.clone());
        let transfer = Transfer {
            world,
            source: &Side::local(root),
            target,
            options,
            observer: &view,
            kept: &Kept::default(),
        };

        // Run the transfer, and compute its total size for the progress bar at the same time.
        let fatal_error = view.progress.counting(transfer.measure(), transfer.run()).await.err();
        view.totals
            .into_inner()
            .conclude(&view.progress, fatal_error.map(|failure| failure.hint(self.retry_hint())))
    }

    /// Uploads standard input.
    async fn upload_input(
        &self,
        world: &World,
        client: &Client,
        request: UploadRequest<'_>,
        progress: &ProgressDisplay,
    ) -> Result<FileInfo, Failure> {
        let name = request.name.clone();
        let mut source = open_input(world)?.with_size(self.size.map(|size| size.0));

        // Refuse to replace a file with empty input, which often means that the writing command
        // failed.
        let refuses_empty_input = self.overwrite && !self.allow_empty && self.size.is_none();
        if refuses_empty_input && source.is_empty().await.map_err(|cause| input_failure(&cause))? {
            let message = format!("standard input is empty; {name} was not replaced");
            return Err(Failure::local(message).hint(
                "check the command before the pipe (`set -o pipefail` makes scripts stop when it \
                 fails), or add --allow-empty",
            ));
        }

        // The request sets no mode or owner, so the new file inherits them from the file that it
        // replaces.
        let outcome = client.upload(source, UploadRequest { progress, ..request }).await;
        outcome.map_err(|error| match error {
            ClientError::SourceSize { .. } => of_upload(error, &name)
                .hint("nothing was stored; check the command before the pipe"),
            error => of_upload(error, &name),
        })
    }

    /// Uploads one local file. With `--archive`, it may be a symbolic link or a special file.
    async fn upload_file(
        &self,
        world: &World,
        client: &Client,
        path: &Path,
        request: UploadRequest<'_>,
        progress: &ProgressDisplay,
    ) -> Result<UploadedFile, Failure> {
        let is_archive = self.preservation.archive;
        if !is_archive {
            check_regular(path)?;
        }

        let fidelity = if is_archive { Fidelity::Archive } else { Fidelity::Plain };
        let uploader = Uploader {
            world,
            client,
            preservation: &Preservation::new(Direction::Upload, fidelity),
            groups: &InheritedGroups::default(),
            links: if is_archive && !self.follow { Links::Refused } else { Links::Followed },
            skips_equal_files: !self.overwrite,
        };
        let upload = uploader.upload_path(path, UploadRequest { progress, ..request }).await?;

        if upload.file.attributes.file_type == FileType::Regular {
            self.note_growth(path, &upload.file);
        }
        Ok(upload)
    }

    /// Tells the user if the local file grew during the upload.
    fn note_growth(&self, path: &Path, file: &FileInfo) {
        let has_grown = || {
            path.metadata().is_ok_and(|metadata| metadata.is_file() && metadata.len() > file.size)
        };
        if !self.quiet && !self.json && has_grown() {
            let path = NameBytes::from(path.as_os_str());
            let size = ByteCount(file.size);
            note(format_args!("{path} grew during the upload; its first {size} were stored"));
        }
    }
}

/// Opens standard input for an upload.
pub fn open_input(world: &World) -> Result<PipeSource<std::io::Stdin>, Failure> {
    Ok(PipeSource::new(&world.scope, standard_input().map_err(|cause| input_failure(&cause))?))
}

fn input_failure(cause: &std::io::Error) -> Failure {
    Failure::local(format_args!("cannot read standard input: {}", plain(cause)))
}

/// Opens a local file for an upload. Fails if the path is not a regular file.
pub async fn open(world: &World, path: &Path) -> Result<FileSource, Failure> {
    check_regular(path)?;

    let source = FileSource::open_with(&world.scope, path, to_read(Links::Followed)).await;
    source.map_err(Failure::cannot("read", path))
}

/// Fails with advice unless `path` leads to a regular file.
fn check_regular(path: &Path) -> Result<(), Failure> {
    let metadata = path.metadata().map_err(Failure::cannot("read", path))?;
    if metadata.is_dir() {
        return Err(Failure::local(format_args!(
            "{} is a directory",
            NameBytes::from(path.as_os_str())
        ))
        .hint(advice!("upload it with -r, or as an archive: tar c DIR | {:#}", "put - NAME")));
    }
    if !metadata.is_file() {
        return Err(Failure::local(format_args!(
            "{} is not a regular file",
            NameBytes::from(path.as_os_str())
        ))
        .hint(advice!("pipe its contents into {:#}", "put - NAME")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt;

    #[test]
    fn a_file_is_stored_under_its_base_name() {
        assert_eq!(base_name(Path::new("/a/b c.txt")).unwrap().to_string().as_str(), "b c.txt");
        assert_eq!(
            base_name(Path::new(OsStr::from_bytes(b"a/\xff\n"))).unwrap().as_bytes(),
            b"\xff\n"
        );

        for path in [OsStr::new("/"), OsStr::new("..")] {
            let failure = base_name(Path::new(path)).unwrap_err();
            assert_eq!(failure.kind, FailureKind::Usage);
            assert!(failure.hint.unwrap().to_string().contains("--name"));
        }
    }

    /// A command line with only the options of `upload`.
    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        arguments: UploadArgs,
    }

    #[test]
    fn the_advice_after_an_interruption_is_true_with_every_flag() {
        let advice = |flags: &[&str]| {
            let line =
                <Line as clap::Parser>::try_parse_from([&["upload"], flags].concat()).unwrap();
            line.arguments.retry_hint()
        };

        for flags in [
            &["-f", "a"][..],
            &["-f", "a", "--checksum"],
            &["-r", "a"],
            &["-r", "a", "--overwrite"],
        ] {
            assert!(advice(flags).ends_with("to resume"), "{flags:?}");
        }
        assert!(advice(&["-f", "a", "--no-resume"]).ends_with("to start over"));
        assert!(advice(&["-r", "a", "--no-resume"]).ends_with("complete files are skipped"));
    }

    /// Opening a missing path, a directory or a device fails. The last two errors suggest an
    /// alternative.
    #[tokio::test]
    async fn what_is_not_a_file_is_refused_with_another_way() {
        let world = World::production("test");
        let directory = tempfile::tempdir().unwrap();
        let refused = async |path: &Path| open(&world, path).await.unwrap_err();

        assert_eq!(refused(&directory.path().join("none")).await.kind, FailureKind::LocalFile);
        assert!(refused(directory.path()).await.hint.unwrap().to_string().contains("tar"));
        assert!(refused(Path::new("/dev/null")).await.hint.unwrap().to_string().contains("put -"));
    }
}
