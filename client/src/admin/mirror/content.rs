//! Copies the bytes and the attributes of one file, and gives it its name.
//!
//! Only the ranges whose extents differ between the base and the goal are sent. The attributes come last, so they show that a file is done.
//! A new file that needs several commits or several names is built in the work directory.

use super::MirrorError;
use super::equality::FilePair;
use super::walk::{KnownFile, TRANSFERS_BYTES_MAX, Walk, WantedFile};
use crate::files::download::{DownloadRequest, FileReader, FileRevision};
use crate::files::error::ClientError;
use crate::files::source::ReaderSource;
use crate::files::upload::{self, StageRequest, StagedUpload};
use crate::files::writer::{FileChange, FileMerge, FileWriter};
use dfs_core::id::InodeId;
use dfs_core::limit::CLIENT_IN_FLIGHT_BYTES;
use dfs_core::merge::uploaded_bytes;
use dfs_core::mirror::{changed_ranges, cut_ranges};
use dfs_core::range::FileSpan;
use dfs_core::time::FileTime;
use dfs_core::wire::metadata::{
    Commit, CommitMode, CommitTarget, EditedRange, Expect, FileAttributes, FileInfo, FilePath, FileTarget, GroupPage,
    SetMirroredFacts, UploadTarget,
};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The ranges of one commit, and the offset at which the next one begins.
struct Piece {
    ranges: Vec<EditedRange>,
    end: u64,
}

impl Walk<'_> {
    /// Gives `path` the file `wanted` of the goal. `live` is the file with that name, if it is the right one.
    pub(super) async fn place_file(
        &self,
        path: &FilePath,
        wanted: WantedFile<'_>,
        known: Option<KnownFile>,
        live: Option<FileInfo>,
    ) -> Result<(), MirrorError> {
        let lock = &self.linked[wanted.info.inode.0 as usize % self.linked.len()];
        let _linked = if wanted.info.links > 1 { Some(lock.lock().await) } else { None };
        let (file, has_name) = match (known, live) {
            (Some(known), live) => (self.update(wanted, &known).await?, live.is_some()),
            (None, Some(live)) => return self.set_facts(&live, wanted).await,
            (None, None) => self.create(path, wanted).await?,
        };
        if !has_name {
            self.target.link(file, path.clone(), false).await?;
        }
        Ok(())
    }

    /// Reuses a file from before the round as the copy of `wanted`. Returns false if its bytes differ, or either file has hard links.
    pub(super) async fn adopt(&self, live: &FileInfo, wanted: WantedFile<'_>) -> Result<bool, MirrorError> {
        let shape = |file: &FileInfo| (file.links, file.size, file.attributes.file_type);
        if shape(live) != shape(wanted.info) || live.links > 1 {
            return Ok(false);
        }
        let pair = FilePair { trees: [&self.source, &self.target], files: [wanted.info, live], memory: &self.memory };
        let is_equal = pair.has_equal_content().await?;
        if is_equal {
            self.write_facts(live.inode, wanted).await?;
        }
        Ok(is_equal)
    }

    /// Changes the copy of a known file in place, so that all its names show the change.
    async fn update(&self, wanted: WantedFile<'_>, known: &KnownFile) -> Result<InodeId, MirrorError> {
        let live = self.target.stat(FileTarget::Inode(known.copy.inode.original())).await?;
        let has_bytes = wanted.traced.and_then(|traced| traced.commit) == known.commit;
        // Equal attributes prove that the copy is done only if the bytes are unchanged or the mtime has changed. A program can write to a
        // file and then restore its mtime.
        let shows_end = has_bytes || wanted.info.attributes.modified != known.copy.attributes.modified;
        if !shows_end || !has_facts(&live, wanted.info) {
            if !has_bytes {
                self.write_rest(live.inode, wanted.info, Some(known), 0).await?;
            }
            self.write_facts(live.inode, wanted).await?;
        }
        Ok(live.inode)
    }

    /// Creates a file, or finishes the one that an earlier run began. Returns its inode, and true if it already has the name `path`.
    async fn create(&self, path: &FilePath, wanted: WantedFile<'_>) -> Result<(InodeId, bool), MirrorError> {
        let (first, name) = (self.piece(wanted.info, None, 0).await?, format!("new-{}", wanted.info.inode.0));
        let is_direct = wanted.info.links == 1 && first.end == wanted.info.size;
        let begun = if is_direct { None } else { self.find_in_work(&name).await? };
        let file = match begun {
            Some(file) => file,
            None => {
                let path = if is_direct { path.clone() } else { self.in_work(name).await? };
                let modified = FileTime(wanted.info.attributes.modified.0 ^ 1);
                let target = CommitTarget::Path(path, FileAttributes { modified, ..wanted.info.attributes }.into());
                let whole = Commit::whole(target, Expect::Absent, wanted.info.size);
                self.commit(wanted.info, Commit { ranges: first.ranges, ..whole }).await?
            }
        };
        if !has_facts(&file, wanted.info) {
            if first.end < wanted.info.size {
                self.write_rest(file.inode, wanted.info, None, first.end).await?;
            }
            self.write_facts(file.inode, wanted).await?;
        }
        Ok((file.inode, is_direct))
    }

    /// Writes the changed ranges from `offset` on, and sets the size.
    ///
    /// The size of a marker file in the work directory records the offset at which an interrupted run resumes.
    async fn write_rest(
        &self,
        file: InodeId,
        wanted: &FileInfo,
        known: Option<&KnownFile>,
        offset: u64,
    ) -> Result<(), MirrorError> {
        let marker = format!("done-{}", wanted.inode.0);
        let mut offset = self.find_in_work(&marker).await?.map_or(offset, |marker| marker.size);
        loop {
            let Piece { ranges, end } = self.piece(wanted, known, offset).await?;
            let (is_last, whole) =
                (end == wanted.size, Commit::whole(CommitTarget::Inode(file), Expect::Any, wanted.size));
            if is_last {
                return self.commit(wanted, Commit { ranges, mode: CommitMode::InPlace, ..whole }).await.map(drop);
            } else if !ranges.is_empty() {
                self.commit(wanted, Commit { ranges, mode: CommitMode::InPlace, ..whole }).await?;
                let attributes = FileAttributes::from(FileTime::default());
                let target = CommitTarget::Path(self.in_work(marker.clone()).await?, attributes.into());
                self.commit(wanted, Commit { ranges: Vec::new(), ..Commit::whole(target, Expect::Any, end) }).await?;
            }
            offset = end;
        }
    }

    /// Returns the next changed ranges from `offset` on.
    async fn piece(&self, wanted: &FileInfo, known: Option<&KnownFile>, offset: u64) -> Result<Piece, MirrorError> {
        let (rest, mut end) = (FileSpan::from(offset..wanted.size), wanted.size);
        let mut ranges = match known {
            _ if rest.length == 0 => Vec::new(),
            None if wanted.blob.is_some() => vec![EditedRange::uploaded(rest)],
            _ => {
                let earlier = async {
                    let Some(known) = known else { return Ok(None) };
                    self.source.extents_page(known.in_base, rest).await.map(Some)
                };
                let (earlier, later) =
                    tokio::try_join!(biased; earlier, self.source.extents_page(wanted.revision(), rest))
                        .map_err(MirrorError::Source)?;
                end = earlier.iter().chain([&later]).map(|page| page.end).fold(end, u64::min);
                changed_ranges(
                    &earlier.map(|page| page.extents).unwrap_or_default(),
                    &later.extents,
                    (offset..end).into(),
                )
            }
        };
        let end = cut_ranges(&mut ranges, self.limits.piece_bytes).unwrap_or(end);
        Ok(Piece { ranges, end })
    }

    /// Makes a commit whose uploaded ranges get the bytes that `wanted` has there.
    async fn commit(&self, wanted: &FileInfo, commit: Commit<()>) -> Result<FileInfo, MirrorError> {
        let (bytes, client) = (uploaded_bytes(&commit.ranges), &self.target.client);
        let memory = (2 * bytes.min(CLIENT_IN_FLIGHT_BYTES as u64)).min(TRANSFERS_BYTES_MAX as u64);
        let _memory = self.memory.acquire_many(memory as u32).await;
        let writer = FileWriter::new(client).in_operation(self.target.operation()).in_session(self.target.session);
        let committed = Box::pin(writer.write(&mut RemoteCopy { walk: self, wanted, commit })).await?;
        self.progress.bytes.fetch_add(bytes, Ordering::Relaxed);
        if let Some(mut merge) = FileMerge::after(&committed)
            && let Err(error) = Box::pin(merge.run(client, false)).await
        {
            tracing::warn!(name = %committed.file.name, %error, "the bytes are mirrored, but the file could not be merged");
        }
        Ok(committed.file)
    }

    async fn set_facts(&self, live: &FileInfo, wanted: WantedFile<'_>) -> Result<(), MirrorError> {
        if has_facts(live, wanted.info) { Ok(()) } else { self.write_facts(live.inode, wanted).await }
    }

    async fn write_facts(&self, inode: InodeId, wanted: WantedFile<'_>) -> Result<(), MirrorError> {
        let digests = wanted.traced.and_then(|traced| traced.digests.clone());
        let (attributes, extended) = (wanted.info.attributes, wanted.info.extended.clone());
        Ok(self
            .target
            .set_mirrored_facts(SetMirroredFacts { inode, attributes, extended, digests, is_kept: true })
            .await?)
    }
}

fn has_facts(live: &FileInfo, wanted: &FileInfo) -> bool {
    (live.attributes, &live.extended) == (wanted.attributes, &wanted.extended)
}

/// A commit at the target with bytes from the source.
struct RemoteCopy<'w> {
    walk: &'w Walk<'w>,
    wanted: &'w FileInfo,
    commit: Commit<()>,
}

impl FileChange for RemoteCopy<'_> {
    type Error = MirrorError;

    fn error(error: ClientError) -> MirrorError {
        error.into()
    }

    async fn plan(&mut self) -> Result<Commit<()>, MirrorError> {
        Ok(self.commit.clone())
    }

    async fn stage(&mut self, commit: &mut Commit<()>) -> Result<StagedUpload, MirrorError> {
        let spans = Vec::from_iter(commit.ranges.iter().filter(|range| range.is_uploaded()).map(|range| range.span));
        let target = match &commit.target {
            CommitTarget::Path(path, _) if !spans.is_empty() => UploadTarget::Create(path.clone()),
            CommitTarget::Inode(inode) if !spans.is_empty() => UploadTarget::Inode(*inode),
            _ => return Ok(StagedUpload::default()),
        };
        let (source, file) = (Arc::clone(&self.walk.source.client), FileRevision::new(self.wanted.clone()));
        let reader = FileReader::new(source, file, GroupPage::default(), spans, &DownloadRequest::default());
        let (size_hint, chunk_size) = (Some(reader.remaining()), Some(self.wanted.chunk_size));
        let request = StageRequest { size_hint, chunk_size, progress: self.walk.progress, ..StageRequest::new(target) };
        upload::stage(&self.walk.target.client, ReaderSource(reader), request).await.map_err(|error| match error {
            ClientError::Source(error) => MirrorError::Source(error.downcast().unwrap_or_else(ClientError::Source)),
            error => error.into(),
        })
    }

    fn discard_upload(&mut self, _: ClientError) -> Result<(), MirrorError> {
        Ok(())
    }
}
