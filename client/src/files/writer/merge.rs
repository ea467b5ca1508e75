//! Merges the extents of a file: uploads bytes that it has again, and commits them in the place of their extents.
//!
//! A merge works in steps, each on the revision that is current when it begins. It needs no lock, and can stop after any step.
//! [`dfs_core::merge`] decides which bytes a step uploads.

use super::{FileChange, FileWriter, Merging};
use crate::files::context::ClientContext;
use crate::files::download::{DownloadRequest, FileReader, FileRevision, list_page};
use crate::files::error::{ClientError, ErrorKind};
use crate::files::source::ReaderSource;
use crate::files::tree::Tree;
use crate::files::upload::{self, StageRequest, StagedUpload};
use dfs_core::id::InodeId;
use dfs_core::limit::{MERGE_PAUSE_FACTOR, MERGE_PAUSE_MAX_MS, RANGE_EXTENTS_CROWDED};
use dfs_core::merge::{BlobUsage, MergeStep, is_wasteful, plan_join};
use dfs_core::range::FileSpan;
use dfs_core::wire::metadata::{
    Commit, CommitMode, CommitTarget, Committed, EditedRange, Expect, ExtentList, FileInfo, FileTarget, GroupPage,
    UploadTarget,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Chunks that a merge reads at once, and sends at once.
const PARALLEL: usize = 2;

/// What commits have left to merge in one file. See [`Client::merge`](crate::Client::merge).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileMerge {
    inode: InodeId,
    /// The ranges that were reported as crowded, by their offsets.
    crowded: BTreeMap<u64, FileSpan>,
}

impl FileMerge {
    /// Returns the merge that a commit calls for, if there is one.
    #[must_use]
    pub fn after(Committed { file, crowded, .. }: &Committed) -> Option<FileMerge> {
        let crowded: BTreeMap<_, _> = crowded.iter().map(|span| (span.offset, *span)).collect();
        (is_wasteful(file) || !crowded.is_empty()).then_some(FileMerge { inode: file.inode, crowded })
    }

    /// Adds what a later commit of the same file calls for.
    pub fn add(&mut self, later: FileMerge) {
        self.crowded.extend(later.crowded);
    }

    /// Implements [`Client::merge`](crate::Client::merge).
    pub(crate) async fn run(&mut self, client: &Arc<ClientContext>, is_background: bool) -> Result<(), ClientError> {
        let merge = async {
            let file = Tree::new(Arc::clone(client)).stat(FileTarget::Inode(self.inode)).await?;
            let mut merger = Merger { client, file, is_background, is_written: false };
            while let Some((offset, span)) = self.crowded.first_key_value().map(|(offset, span)| (*offset, *span)) {
                merger.join_if_crowded(span).await?;
                self.crowded.remove(&offset);
            }
            merger.rewrite_if_wasteful().await
        };
        unless_gone(merge.await).map(drop)
    }
}

/// Makes room for a commit that was refused because of the extents in `span`.
pub(super) fn make_space<'a>(writer: FileWriter<'a>, commit: &'a Commit, span: FileSpan) -> Merging<'a> {
    let client = writer.client;
    let merge = async move {
        let Some(target) = edited(&commit.target) else { return Ok(None) };
        let file = Tree::new(Arc::clone(client)).stat(target).await?;
        if !removes(commit, span) {
            let mut merger = Merger { client, file, is_background: false, is_written: false };
            merger.join_if_crowded(span).await?;
            return Ok(Some(merger.file));
        }
        // Bytes that are to be removed need no merge. They go in parts, as on a local disk.
        if [Expect::Any, Expect::Revision(file.revision())].contains(&commit.expect) {
            let whole = Commit::whole(CommitTarget::Inode(file.inode), Expect::Revision(file.revision()), file.size);
            let ranges = Vec::from_iter(span.overlap((0..file.size).into()).map(EditedRange::hole));
            let commit = Commit { ranges, mode: CommitMode::InPlace, ..whole };
            writer
                .write(&mut Rewrite { client, file: FileRevision::new(file), commit, staged: StagedUpload::default() })
                .await?;
        }
        Ok(None)
    };
    Box::pin(async move { unless_gone(merge.await).map(Option::flatten) })
}

/// Rewrites the used parts of a file's blobs if they hold many unused bytes, so that the blobs can be freed.
pub(super) fn free_unused<'a>(client: &'a Arc<ClientContext>, target: &'a CommitTarget) -> Merging<'a> {
    let merge = async move {
        let Some(target) = edited(target) else { return Ok(None) };
        let file = Tree::new(Arc::clone(client)).stat(target).await?;
        let mut merger = Merger { client, file, is_background: false, is_written: false };
        merger.rewrite_if_wasteful().await.map(|()| Some(merger.file))
    };
    Box::pin(async move { unless_gone(merge.await).map(Option::flatten) })
}

/// Returns the existing file that a commit can edit.
fn edited(target: &CommitTarget) -> Option<FileTarget> {
    match target {
        CommitTarget::Path(path, _) => Some(FileTarget::Path(path.clone())),
        CommitTarget::Inode(inode) => Some(FileTarget::Inode(*inode)),
        CommitTarget::Nameless(..) | CommitTarget::Object(_) | CommitTarget::Part(_) => None,
    }
}

/// Returns true if a commit cuts off all bytes of `span`, or makes them a hole.
fn removes(commit: &Commit, span: FileSpan) -> bool {
    let in_hole = commit.ranges.iter().any(|range| range.is_hole() && range.span.overlap(span) == Some(span));
    commit.mode == CommitMode::InPlace && (in_hole || span.offset >= commit.size)
}

/// Returns `None` if another client has replaced or removed the file.
fn unless_gone<T>(merged: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match merged {
        Err(ClientError::Replaced { .. } | ClientError::NotFound { .. }) => Ok(None),
        merged => merged.map(Some),
    }
}

/// A running merge.
struct Merger<'a> {
    client: &'a Arc<ClientContext>,
    /// The file after the last step.
    file: FileInfo,
    /// If true, nobody waits for the merge.
    is_background: bool,
    /// True if the file was written during the last step.
    is_written: bool,
}

impl Merger<'_> {
    /// Joins the small extents in `span`, unless another merge has done so since they were reported.
    async fn join_if_crowded(&mut self, span: FileSpan) -> Result<(), ClientError> {
        let mut count = 0;
        self.list(span, |page| count += page.extents.len() as u64).await?;
        if count >= RANGE_EXTENTS_CROWDED / 2 { self.merge(span, plan_join).await } else { Ok(()) }
    }

    /// Uploads again what the file has of sparse blobs, if it keeps too much stored.
    async fn rewrite_if_wasteful(&mut self) -> Result<(), ClientError> {
        if !is_wasteful(&self.file) {
            return Ok(());
        }
        let (all, mut usage) = (FileSpan::from(0..self.file.size), BlobUsage::default());
        self.list(all, |page| usage.add(page)).await?;
        self.merge(all, |page| usage.plan_rewrite(page)).await
    }

    async fn list(&self, span: FileSpan, mut visit: impl FnMut(&ExtentList) + Send) -> Result<(), ClientError> {
        let mut next = span.offset;
        while next < span.end() {
            let page = list_page(self.client, self.file.revision(), (next..span.end()).into()).await?;
            visit(&page);
            next = page.end;
        }
        Ok(())
    }

    /// Runs the steps that `plan` makes for the pages of `span`.
    async fn merge(
        &mut self,
        span: FileSpan,
        plan: impl Fn(&ExtentList) -> MergeStep + Send,
    ) -> Result<(), ClientError> {
        let mut next = span.offset;
        while next < span.end() {
            let began = Instant::now();
            let page = list_page(self.client, self.file.revision(), (next..span.end()).into()).await?;
            let MergeStep { spans, end } = plan(&page);
            next = end;
            if spans.is_empty() {
                continue;
            }
            self.commit(spans).await?;
            if self.is_background && self.is_written {
                sleep((began.elapsed() * MERGE_PAUSE_FACTOR).min(Duration::from_millis(MERGE_PAUSE_MAX_MS))).await;
                self.file = Tree::new(Arc::clone(self.client)).stat(FileTarget::Inode(self.file.inode)).await?;
            } else if self.is_background && self.file.links == 0 {
                // The file is deleted, and no program seems to use it.
                return Err(ClientError::NotFound { target: FileTarget::Inode(self.file.inode) });
            }
        }
        Ok(())
    }

    async fn commit(&mut self, spans: Vec<FileSpan>) -> Result<(), ClientError> {
        let whole = Commit::whole(CommitTarget::Inode(self.file.inode), Expect::Any, self.file.size);
        let (base, ranges) = (Some(self.file.revision()), spans.into_iter().map(EditedRange::uploaded).collect());
        let commit = Commit { base, ranges, mode: CommitMode::Merge, ..whole };
        let mut step = Rewrite {
            client: self.client,
            file: FileRevision::new(self.file.clone()),
            commit,
            staged: StagedUpload::default(),
        };
        let merged = FileWriter::new(self.client).write(&mut step).await;
        if merged.as_ref().is_err_and(|error| error.kind() != ErrorKind::Unavailable) {
            step.staged.abort(self.client).await;
        }
        let merged = merged?.file;
        (self.is_written, self.file) = (merged.commit != self.file.commit, merged);
        Ok(())
    }
}

/// A commit that uploads ranges of a file again, with the bytes of a given revision.
struct Rewrite<'a> {
    client: &'a Arc<ClientContext>,
    file: Arc<FileRevision>,
    commit: Commit<()>,
    /// The upload of the last round.
    staged: StagedUpload,
}

impl FileChange for Rewrite<'_> {
    type Error = ClientError;

    fn error(error: ClientError) -> ClientError {
        error
    }

    async fn plan(&mut self) -> Result<Commit<()>, ClientError> {
        Ok(self.commit.clone())
    }

    async fn stage(&mut self, commit: &mut Commit<()>) -> Result<StagedUpload, ClientError> {
        let target = UploadTarget::Inode(self.file.info.inode);
        self.staged = stage_from_file(self.client, Arc::clone(&self.file), &commit.ranges, target).await?;
        Ok(self.staged.clone())
    }

    fn discard_upload(&mut self, _: ClientError) -> Result<(), ClientError> {
        Ok(())
    }
}

/// Uploads the bytes that a file has in the uploaded ones of these ranges.
pub(super) async fn stage_from_file(
    client: &Arc<ClientContext>,
    file: Arc<FileRevision>,
    ranges: &[EditedRange],
    target: UploadTarget,
) -> Result<StagedUpload, ClientError> {
    let spans: Vec<FileSpan> = ranges.iter().filter(|range| range.is_uploaded()).map(|range| range.span).collect();
    if spans.is_empty() {
        return Ok(StagedUpload::default());
    }
    let (reading, chunk_size) =
        (DownloadRequest { parallel: Some(PARALLEL), ..DownloadRequest::default() }, Some(file.info.chunk_size));
    let reader = FileReader::new(Arc::clone(client), file, GroupPage::default(), spans, &reading);
    let request = StageRequest {
        size_hint: Some(reader.remaining()),
        chunk_size,
        parallel: Some(PARALLEL),
        ..StageRequest::new(target)
    };
    upload::stage(client, ReaderSource(reader), request).await.map_err(|error| match error {
        // The source is the cluster itself.
        ClientError::Source(error) => error.downcast().unwrap_or_else(ClientError::Source),
        error => error,
    })
}
