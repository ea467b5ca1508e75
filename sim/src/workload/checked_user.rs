//! Operations of simulated users.
//!
//! Each operation is recorded in the history and must finish within a time limit. Its result is
//! compared with the oracle, which tracks the writes that the cluster has acknowledged.

mod attack;
mod composed;
mod listing;
mod rename;
mod resume;
mod settings;
mod version;

pub use attack::TOKENS_ARE_CHECKED;
pub use listing::LISTINGS_ARE_ORDERED;
pub use settings::{DetectionWindows, SETTINGS_ARE_ATOMIC};
pub use version::VERSIONS_ARE_NOT_MIXED;

use crate::check::history::{History, Operation, Outcome};
use crate::check::oracle::{ContentId, Oracle, UploadAttempt};
use crate::check::verdict::{AnyError, Failure, Tally};
use crate::cluster::User;
use crate::workload::content::{Content, ContentChecker};
use crate::world::trace::Trace;
use composed::ComposedFiles;
use dfs_client::{
    ClientError, DownloadRequest, Preserve, Progress, Replace, Resume, UploadRequest,
};
use dfs_core::limit::DISK_PIECE_BYTES;
use dfs_core::types::id::InodeId;
use dfs_core::types::name::FileName;
use dfs_core::types::range::ByteRange;
use dfs_core::types::unit::ChunkSize;
use dfs_core::wire::metadata::{DeleteFile, FileInfo, FileTarget};
use parking_lot::Mutex;
use std::future::Future;
use std::io::Cursor;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Chunk size of most uploads.
///
/// It is small, so that even small files have many chunks. A group of 16 chunks, which are placed
/// together, is then 1 MiB.
pub const CHUNK_BYTES: u32 = 64 * 1024;

/// Chunk size of uploads with large chunks.
///
/// Nodes write such chunks in several pieces, so a crash can leave them half written.
pub const LARGE_CHUNK_BYTES: u32 = 1024 * 1024;
const _: () = assert!(LARGE_CHUNK_BYTES as usize > DISK_PIECE_BYTES);

/// Time limit of each user operation. It is longer than all timeouts of a client together.
pub const OPERATION_TIMEOUT: Duration = Duration::from_secs(180);

/// How long the source of an upload with [`UploadMode::Idle`] stalls.
pub const PIPE_IDLE: Duration = Duration::from_secs(2);

/// Name of the guarantee that every operation finishes within its time limit.
pub const OPERATIONS_END: &str = "operations-end";
/// Name of the guarantee that reads return the bytes that were written.
pub const BYTES_ARE_CORRECT: &str = "bytes-are-correct";
/// Name of the guarantee that users see only files that some user wrote.
pub const ONLY_WRITTEN_DATA_IS_SEEN: &str = "only-written-data-is-seen";

/// The records that all users of a run share: their operations, and the files that must exist.
#[derive(Debug)]
pub struct SharedRecords {
    pub oracle: Oracle,
    pub history: History,
    pub tally: Tally,
    pub trace: Trace,
    /// If set, one in this many uploads uses large chunks.
    pub large_chunks_every: Option<u64>,
    /// True if half of the overwrites are unconditional, instead of requiring an unchanged file.
    pub replaces_any: bool,
    /// The files that users append to, edit and copy.
    pub(crate) composed: ComposedFiles,
    /// When each snapshot of the whole tree was taken.
    pub snapshot_times: Mutex<Vec<Instant>>,
}

impl SharedRecords {
    pub fn new(tally: Tally, trace: Trace) -> SharedRecords {
        SharedRecords {
            oracle: Oracle::default(),
            history: History::new(),
            tally,
            trace,
            large_chunks_every: None,
            replaces_any: false,
            composed: ComposedFiles::default(),
            snapshot_times: Mutex::default(),
        }
    }
}

/// How an upload gets its data, and how the upload ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UploadMode {
    /// The client knows the size of the file from the start.
    Plain,
    /// The client does not know the size of the file, as when it reads from a pipe.
    Piped,
    /// The source is a pipe that stalls for [`PIPE_IDLE`] at this byte offset. The upload has no
    /// timeout, so the caller must set one.
    Idle(u64),
    /// Reading the source fails at this byte offset.
    Failing(u64),
    /// The client disappears after this time, during the upload.
    Vanishing(Duration),
}

/// The result of a user's operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperationResult {
    pub outcome: Outcome,
    /// The result or error message that the user sees.
    pub message: String,
}

/// How a user opens a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenBy {
    Id,
    Name,
}

/// A simulated user whose operations are recorded and checked.
#[derive(Clone, Copy)]
pub struct CheckedUser<'w> {
    pub number: u64,
    pub user: &'w User,
    pub shared: &'w SharedRecords,
}

impl CheckedUser<'_> {
    /// Waits for an operation. Fails if the operation does not end within the time limit.
    async fn run_with_timeout<T>(
        &self,
        verb: &'static str,
        name: &FileName,
        operation: impl Future<Output = T>,
    ) -> Result<T, AnyError> {
        self.shared.tally.checked(OPERATIONS_END, 1);

        timeout(OPERATION_TIMEOUT, self.user.process().run(operation)).await.map_err(|_| {
            let detail = format!(
                "user {}: {verb} of {name} did not end within {OPERATION_TIMEOUT:?}",
                self.number
            );
            Failure::liveness(OPERATIONS_END, detail).into()
        })
    }

    /// Runs `execution`, and records its start and its outcome in the history as `operation`.
    async fn record(
        &self,
        verb: &'static str,
        name: &FileName,
        operation: Operation,
        execution: impl Future<Output = Result<(Outcome, String), AnyError>>,
    ) -> Result<OperationResult, AnyError> {
        let call = self.shared.history.invoke(self.number, name, operation);
        let start = Instant::now();
        let (outcome, message) = execution.await?;

        self.shared.history.respond(call, outcome);
        Ok(self.log(verb, name, start, outcome, message))
    }

    /// Counts a finished operation, and writes it to the trace.
    fn log(
        &self,
        verb: &'static str,
        name: &FileName,
        start: Instant,
        outcome: Outcome,
        message: String,
    ) -> OperationResult {
        self.shared.tally.operation(verb, outcome_name(outcome));

        let message = message.replace('\n', "; ");
        let user = self.number;
        let elapsed = start.elapsed();
        self.shared.trace.record(
            verb,
            format_args!("user-{user} {name}: {message} ({} ms)", elapsed.as_millis()),
        );

        OperationResult { outcome, message }
    }

    /// Uploads a new file of `length` bytes.
    pub async fn upload(
        &self,
        name: &FileName,
        length: u64,
        mode: UploadMode,
    ) -> Result<OperationResult, AnyError> {
        let attempt = self.shared.oracle.begin_upload(name, length);
        let no_progress_reports = &();
        self.send("upload", attempt, name, mode, no_progress_reports).await
    }

    /// Uploads a file of `length` bytes that replaces the existing file with this name.
    pub async fn overwrite(
        &self,
        name: &FileName,
        length: u64,
        mode: UploadMode,
    ) -> Result<OperationResult, AnyError> {
        let attempt = self.shared.oracle.begin_overwrite(name, length);
        let no_progress_reports = &();
        self.send("overwrite", attempt, name, mode, no_progress_reports).await
    }

    /// Runs an upload attempt, and reports its outcome to the history and the oracle.
    async fn send(
        &self,
        verb: &'static str,
        attempt: UploadAttempt,
        name: &FileName,
        mode: UploadMode,
        progress: &dyn Progress,
    ) -> Result<OperationResult, AnyError> {
        let content = attempt.id;
        let operation = if attempt.overwrites {
            Operation::Overwrite { content }
        } else {
            Operation::Create { content }
        };

        self.record(verb, name, operation, async {
            let upload = self
                .user
                .client()
                .upload(source(&attempt, mode), self.request(&attempt, name, progress));
            // `result` is `None` if the client vanished before the upload ended.
            let result = match mode {
                UploadMode::Vanishing(after) => {
                    timeout(after, self.user.process().run(upload)).await.ok()
                }
                UploadMode::Idle(_) => Some(self.user.process().run(upload).await),
                _ => Some(self.run_with_timeout(verb, name, upload).await?),
            };

            let (outcome, message) = match result {
                None => (Outcome::Unknown, "its client vanished".to_owned()),
                Some(Ok(info)) => {
                    self.shared.oracle.upload_acknowledged(&attempt, &info);
                    (Outcome::Done, format!("file {}, {} bytes", info.inode, info.size))
                }
                Some(Err(ClientError::NameExists { .. })) => (Outcome::Exists, "exists".to_owned()),
                Some(Err(error @ ClientError::Replaced { .. })) => {
                    (Outcome::Exists, error.to_string())
                }
                // This failure is definite, because the client commits only after it has read the
                // whole source.
                Some(Err(error @ ClientError::Source(_))) => (Outcome::Failed, error.to_string()),
                Some(Err(error)) => (Outcome::Unknown, error.to_string()),
            };

            if matches!(outcome, Outcome::Exists | Outcome::Failed) {
                self.shared.oracle.upload_refused(&attempt);
            }
            Ok((outcome, message))
        })
        .await
    }

    /// Builds the client's request for an upload attempt.
    ///
    /// The attempt's id selects the replace mode and the chunk size, so a retry gets the same ones.
    fn request<'a>(
        &self,
        attempt: &UploadAttempt,
        name: &FileName,
        progress: &'a dyn Progress,
    ) -> UploadRequest<'a> {
        let mut request = UploadRequest::new(name.clone(), attempt.attributes());
        request.preserve = Preserve::Mode;
        request.replace = if !attempt.overwrites {
            Replace::Never
        } else if self.shared.replaces_any && attempt.id.is_multiple_of(2) {
            Replace::Any
        } else {
            Replace::Unchanged
        };

        // Each content has a unique modification time, so this resumes only uploads of the same
        // content.
        request.resume = Resume::SameTime;

        let has_large_chunks = self
            .shared
            .large_chunks_every
            .is_some_and(|interval| attempt.id.is_multiple_of(interval));
        let chunk_bytes = if has_large_chunks { LARGE_CHUNK_BYTES } else { CHUNK_BYTES };
        request.chunk_size =
            Some(ChunkSize::try_from(chunk_bytes).expect("the chunk size is valid"));

        request.progress = progress;
        request
    }

    /// Deletes the file with this name.
    pub async fn delete(&self, name: &FileName) -> Result<OperationResult, AnyError> {
        let deletion = self.user.client().tree().delete(name.clone(), None);
        self.record_deletion(name, async { deletion.await.map(|info| Some(info.inode)) }).await
    }

    /// Looks up a file's id, and deletes the name only if it still refers to that id.
    ///
    /// Fails if the file does not exist.
    pub async fn delete_by_id(&self, name: &FileName) -> Result<OperationResult, AnyError> {
        let info = self
            .run_with_timeout("stat", name, self.user.client().tree().stat(name.clone()))
            .await??;
        let deletion = self.user.client().tree().delete(name.clone(), Some(info.inode));
        self.record_deletion(name, async { deletion.await.map(|info| Some(info.inode)) }).await
    }

    /// Looks up a file's id, and deletes the file with a bulk delete request.
    pub async fn delete_listed(&self, name: &FileName) -> Result<OperationResult, AnyError> {
        let client = self.user.client();
        let deletion = async {
            let info = client.tree().stat(name.clone()).await?;
            let files = vec![DeleteFile { path: name.clone().into(), expected: Some(info.inode) }];
            // The reply has one flag per file, which tells whether that file was deleted.
            let was_deleted = client.tree().delete_listed(files).await? == [true];
            Ok(was_deleted.then_some(info.inode))
        };

        self.record_deletion(name, deletion).await
    }

    /// Runs a deletion and records it in the history.
    ///
    /// `deletion` returns the id of the deleted file, or `None` if the file was replaced after its
    /// id was looked up.
    async fn record_deletion(
        &self,
        name: &FileName,
        deletion: impl Future<Output = Result<Option<InodeId>, ClientError>>,
    ) -> Result<OperationResult, AnyError> {
        self.shared.oracle.begin_removal(name);

        self.record("delete", name, Operation::Delete, async {
            let (outcome, message) = match self.run_with_timeout("delete", name, deletion).await? {
                Ok(Some(file)) => (Outcome::Done, format!("file {file}")),
                Ok(None) => (Outcome::Unknown, "replaced".to_owned()),
                Err(ClientError::NotFound { .. }) => (Outcome::NotFound, "not found".to_owned()),
                Err(error) => (Outcome::Unknown, error.to_string()),
            };

            // A deletion with an unknown outcome stays pending, because it may still take effect.
            if outcome != Outcome::Unknown {
                self.shared.oracle.end_removal(name);
            }
            Ok((outcome, message))
        })
        .await
    }

    /// Reads the metadata of a file.
    pub async fn stat(&self, name: &FileName) -> Result<OperationResult, AnyError> {
        let stat = self.user.client().tree().stat(name.clone());
        self.record("stat", name, Operation::Stat, async {
            self.lookup_outcome(self.run_with_timeout("stat", name, stat).await?)
        })
        .await
    }

    /// Reads a whole file and checks every byte.
    ///
    /// With `OpenBy::Id`, looks up the file's id first and opens the file by that id.
    pub async fn read(
        &self,
        name: &FileName,
        open_by: OpenBy,
    ) -> Result<OperationResult, AnyError> {
        self.record("read", name, Operation::Read, async {
            self.lookup_outcome(
                self.run_with_timeout("read", name, self.read_whole(name, open_by)).await??,
            )
        })
        .await
    }

    /// Downloads and checks a whole file.
    ///
    /// The outer error is a violated guarantee. The inner error is a failed read, which a fault can
    /// cause.
    async fn read_whole(
        &self,
        name: &FileName,
        open_by: OpenBy,
    ) -> Result<Result<FileInfo, ClientError>, AnyError> {
        let client = self.user.client();
        let open = async {
            let path = FileTarget::from(name.clone());
            let target = if open_by == OpenBy::Id {
                FileTarget::Inode(client.tree().stat(path).await?.inode)
            } else {
                path
            };
            client.open(target, &DownloadRequest::default()).await
        };
        let reader = match open.await {
            Ok(reader) => reader,
            Err(error) => return Ok(Err(error)),
        };

        let info = reader.file().clone();
        // Compare the download with the content that was uploaded as this file.
        let mut checker = self.content(&info)?.1.checker();
        let outcome = checker.read(reader).await;
        self.check_bytes(&info, &checker, outcome.is_ok().then_some(info.size))?;

        Ok(outcome.map(|()| info))
    }

    /// Reads a range of a file and checks every byte.
    pub async fn read_range(
        &self,
        name: &FileName,
        range: ByteRange,
    ) -> Result<OperationResult, AnyError> {
        self.record("read", name, Operation::Read, async {
            let read =
                self.run_with_timeout("read", name, self.download_range(name, range)).await?;
            if let Ok((info, bytes)) = &read {
                let span = range.resolve(info.size)?;
                let mut checker = self.content(info)?.1.checker_from(span.offset);
                checker.check(bytes);
                self.check_bytes(info, &checker, Some(span.offset + span.length))?;
            }

            self.lookup_outcome(read.map(|(info, _)| info))
        })
        .await
    }

    /// Reads the first `bytes` bytes of a file, like a download that is interrupted.
    pub async fn read_prefix(&self, name: &FileName, bytes: u64) -> Result<Vec<u8>, AnyError> {
        let range = ByteRange::From { first: 0, last: Some(bytes.saturating_sub(1)) };
        // Both a timeout and a failed read are errors. Return the bytes without the file's
        // metadata.
        Ok(self.run_with_timeout("read", name, self.download_range(name, range)).await??.1)
    }

    /// Downloads a range of a file without checking it.
    async fn download_range(
        &self,
        name: &FileName,
        range: ByteRange,
    ) -> Result<(FileInfo, Vec<u8>), ClientError> {
        let client = self.user.client();
        let info = client.tree().stat(name.clone()).await?;
        let request = DownloadRequest { range: Some(range), ..DownloadRequest::default() };
        let bytes = client.download(&info, &request)?.read_all().await?;
        Ok((info, bytes))
    }

    /// Resumes an interrupted download: keeps the valid prefix of `local_bytes`, and reads the
    /// rest.
    pub async fn resume_read(
        &self,
        name: &FileName,
        mut local_bytes: Vec<u8>,
    ) -> Result<(), AnyError> {
        let client = self.user.client();
        let download = async {
            let info = client.tree().stat(name.clone()).await?;
            let resume_offset =
                client.verified_prefix(&info, Cursor::new(local_bytes.clone())).await?;
            local_bytes.truncate(usize::try_from(resume_offset).unwrap_or(local_bytes.len()));

            if resume_offset < info.size {
                let range = Some(ByteRange::From { first: resume_offset, last: None });
                let request = DownloadRequest { range, ..DownloadRequest::default() };
                local_bytes.extend(client.download(&info, &request)?.read_all().await?);
            }
            Ok::<_, ClientError>((info, resume_offset))
        };

        let (info, resume_offset) = self.run_with_timeout("read", name, download).await??;
        self.shared.trace.record(
            "read",
            format_args!("{name}: resumed at {resume_offset} of {} bytes", info.size),
        );

        let mut checker = self.content(&info)?.1.checker();
        checker.check(&local_bytes);
        Ok(self.check_bytes(&info, &checker, Some(info.size))?)
    }

    /// Converts the result of looking up a file into an outcome and a message.
    fn lookup_outcome(
        &self,
        result: Result<FileInfo, ClientError>,
    ) -> Result<(Outcome, String), AnyError> {
        Ok(match result {
            Ok(info) => (
                Outcome::Found(self.content(&info)?.0),
                format!("file {}, {} bytes", info.inode, info.size),
            ),
            Err(ClientError::NotFound { .. }) => (Outcome::Absent, "not found".to_owned()),
            Err(error) => (Outcome::Unknown, error.to_string()),
        })
    }

    /// Returns the content that was uploaded as this file. Fails if there was no such upload.
    fn content(&self, info: &FileInfo) -> Result<(ContentId, Content), Failure> {
        self.shared.tally.checked(ONLY_WRITTEN_DATA_IS_SEEN, 1);
        let content = self.shared.oracle.content_of(info);
        content.map_err(|detail| Failure::correctness(ONLY_WRITTEN_DATA_IS_SEEN, detail))
    }

    /// Checks the bytes that were read from a file.
    ///
    /// `end` is the offset that the read must have reached, or `None` if the read failed.
    fn check_bytes(
        &self,
        info: &FileInfo,
        checker: &ContentChecker,
        end: Option<u64>,
    ) -> Result<(), Failure> {
        self.shared.tally.checked(BYTES_ARE_CORRECT, 1);

        // The checker returns the first wrong byte, or else the offset that the read has reached.
        let detail = match checker.verdict() {
            Err(wrong_byte) => wrong_byte.to_string(),
            Ok(position) => match end {
                Some(end) if end != position => {
                    format!("the read succeeded, but ended at byte {position} instead of {end}")
                }
                _ => return Ok(()),
            },
        };

        Err(Failure::correctness(BYTES_ARE_CORRECT, format!("{}: {detail}", info.name)))
    }
}

/// Returns a source with the attempt's content that behaves as `mode` describes.
fn source(attempt: &UploadAttempt, mode: UploadMode) -> crate::workload::content::ContentSource {
    let source = attempt.content.source();
    match mode {
        UploadMode::Plain | UploadMode::Vanishing(_) => source,
        UploadMode::Piped => source.of_unknown_size(),
        UploadMode::Idle(offset) => source.of_unknown_size().idle_at(offset, PIPE_IDLE),
        UploadMode::Failing(offset) => source.failing_at(offset),
    }
}

/// Returns the name of an outcome for reports.
fn outcome_name(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Done | Outcome::Found(_) | Outcome::Present => "done",
        Outcome::Exists => "exists",
        Outcome::NotFound | Outcome::Absent => "not found",
        Outcome::Failed => "refused",
        Outcome::Unknown => "unknown",
    }
}
