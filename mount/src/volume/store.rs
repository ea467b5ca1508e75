//! Stores the pending changes of a file: uploads their bytes, and commits them as one edit.

use super::Volume;
use crate::error::{errno, stale_errno};
use crate::inode::{Inode, WriteLock};
use crate::limit::PARALLEL;
use crate::part_source::{BaseReader, PartSource};
use crate::state::{InodeState, StoredEntry};
use bytes::Bytes;
use dfs_client::{ClientError, FileInfo, FileName, FileTarget, Replace, Source, StagedUpload, UploadRequest};
use dfs_core::limit::{BLOCK_BYTES, CHUNK_BYTES_DEFAULT, PEER_BACKOFF};
use dfs_core::location::Domains;
use dfs_core::merge::{plan_version, uploaded_bytes};
use dfs_core::quorum::WriteQuorum;
use dfs_core::range::FileSpan;
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{Edit, EditTarget, EditedRange, Health, ListEntry};
use dfs_transport::world::OwnedTask;
use rustix::io::Errno;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

/// How often a running upload checks whether the cluster is full.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// The upload of a file that is being written in order.
pub struct UploadStream {
    /// Closed if the upload has failed.
    pub(super) writes: mpsc::Sender<Bytes>,
    task: OwnedTask<Result<StagedUpload, Errno>>,
}

impl Volume {
    /// Stores the pending changes, so that all clients see them.
    pub(super) async fn store(self: &Arc<Self>, inode: &Arc<Inode>, lock: WriteLock) -> Result<WriteLock, Errno> {
        // Nobody can open an unlinked file again. But the space of an unfinished upload would be freed only after days.
        if inode.state.lock().is_unlinked && lock.is_none() {
            return Ok(lock);
        }
        self.spawn_store(inode, lock, false).await
    }

    /// Stores the pending changes although no program has asked for it: to free memory, or to read what was streamed.
    pub(super) async fn store_early(self: &Arc<Self>, inode: &Arc<Inode>, lock: WriteLock) -> Result<WriteLock, Errno> {
        self.spawn_store(inode, lock, true).await
    }

    /// Stores in a task of its own, which goes on if the caller is interrupted.
    async fn spawn_store(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        mut lock: WriteLock,
        is_early: bool,
    ) -> Result<WriteLock, Errno> {
        if !inode.state.lock().has_changes() {
            return Ok(lock);
        }
        let (volume, inode) = (Arc::clone(self), Arc::clone(inode));
        let task = self.world.scope.spawn(async move {
            let Err(error) = volume.upload_and_commit(&inode, lock.take(), is_early).await else { return Ok(lock) };
            let cause = std::io::Error::from(error);
            tracing::error!(file = inode.path().trim_end_matches('/'), %cause, "could not store the changes of a file");
            inode.state.lock().handle_lost(error);
            if inode.state.lock().is_unlinked {
                inode.detach();
            }
            Err(error)
        });
        task.await.map_err(errno)?
    }

    async fn upload_and_commit(
        &self,
        inode: &Inode,
        stream: Option<UploadStream>,
        is_early: bool,
    ) -> Result<(), Errno> {
        // An upload of exactly the written bytes. It can be used whatever other clients have done to the file.
        let mut written = None;
        if let Some(UploadStream { writes, task }) = stream {
            drop(writes);
            written = Some(task.await.map_err(errno)??);
        }
        let mut failing = None;
        for round in 0.. {
            let (mut edit, has_only_written) = self.plan(inode, is_early).await?;
            let staged = match written.take().filter(|_| has_only_written) {
                Some(staged) => staged,
                None => self.upload(inode, &edit.ranges).await?,
            };
            written = has_only_written.then(|| staged.clone());
            let paths = self.renames.read().await;
            if inode.state.lock().is_unlinked && edit.target != EditTarget::Draft {
                continue;
            }
            let name = self.name(inode)?;
            address(&mut edit, &name);
            let target = edit.target.clone();
            match self.client.commit_edit(&staged, edit).await {
                Ok(info) => {
                    inode.state.lock().handle_stored(&target, info, Instant::now());
                    inode.mark_changed();
                    return Ok(());
                }
                Err(ClientError::Replaced { .. } | ClientError::NameExists { .. }) => self.rebase(inode, name).await?,
                Err(ClientError::Refused(Refusal::TooManyExtents)) => {
                    drop(paths);
                    self.unless_full(&name, self.client.make_room(&name)).await?;
                }
                Err(error) if error.needs_new_upload() => {
                    drop(paths);
                    written = None;
                    sleep(PEER_BACKOFF.after(round + 1, self.world.entropy.number())).await;
                }
                Err(error) => return Err(errno(error)),
            }
            if failing.get_or_insert_with(|| self.world.scope.stopwatch()).elapsed() > self.settings.timeout {
                break;
            }
        }
        Err(Errno::IO)
    }

    /// Returns the edit for the pending changes, and true if it uploads nothing but the written bytes.
    async fn plan(&self, inode: &Inode, is_early: bool) -> Result<(Edit, bool), Errno> {
        let name = self.name(inode)?;
        let mut edit = inode.state.lock().plan_edit(name, is_early);
        let (base, written) = (inode.state.lock().base().cloned(), uploaded_bytes(&edit.ranges));
        if !matches!(edit.target, EditTarget::InPlace | EditTarget::Name(_, Replace::Append)) {
            let extents = match &base {
                Some(base) => self.client.snapshot_extents(base).await.map_err(stale_errno)?,
                None => &[],
            };
            edit.ranges = plan_version(extents, &edit.ranges, edit.size);
        }
        let has_only_written = uploaded_bytes(&edit.ranges) == written;
        Ok((edit, has_only_written))
    }

    /// Applies the pending changes to what another client has made of the file. Fails with `ESTALE` if the file is gone.
    async fn rebase(&self, inode: &Inode, name: FileName) -> Result<(), Errno> {
        if matches!(inode.state.lock().stored, StoredEntry::NewFile { is_exclusive: true }) {
            return Err(Errno::EXIST);
        }
        let known = inode.state.lock().file().cloned();
        let found = match known {
            Some(known) => self.find_latest(&known.info, name).await.map_err(errno)?,
            None => match self.client.tree().stat(FileTarget::Name(name)).await {
                // The name is free again.
                Err(ClientError::NotFound { .. }) => return Ok(()),
                other => Some(other.map_err(errno)?),
            },
        };
        let mut state = inode.state.lock();
        match found {
            Some(info) if state.pending.replaces || state.pending.draft.is_none() => state.rebase(info),
            None if state.pending.replaces => state.stored = StoredEntry::NewFile { is_exclusive: false },
            _ => return Err(Errno::STALE),
        }
        Ok(())
    }

    /// Returns the current revision of a file, which has the name `name` unless another client has moved it.
    pub(super) async fn find_latest(&self, known: &FileInfo, name: FileName) -> Result<Option<FileInfo>, ClientError> {
        let same_file = |entry| match entry {
            Some(ListEntry::File(info)) if info.origin() == known.origin() => Some(info),
            _ => None,
        };
        if let Some(info) = same_file(self.client.tree().find(name).await?) {
            return Ok(Some(info));
        }
        match self.client.tree().stat(FileTarget::Id(known.file)).await {
            Err(ClientError::NotFound { .. }) => Ok(None),
            moved => Ok(same_file(self.client.tree().find(moved?.name).await?)),
        }
    }

    /// Uploads the bytes of the ranges that are not holes.
    async fn upload(&self, inode: &Inode, ranges: &[EditedRange]) -> Result<StagedUpload, Errno> {
        let bytes =
            uploaded_bytes(ranges).clamp(BLOCK_BYTES.into(), (PARALLEL as u64 + 2) * u64::from(CHUNK_BYTES_DEFAULT));
        let _memory = self.memory.storing.acquire_many(bytes as u32).await;
        let spans: Vec<FileSpan> = ranges.iter().filter(|range| !range.is_hole).map(|range| range.span).collect();
        let source = self.source(&inode.state.lock(), &spans);
        self.stage(source, self.upload_request(inode)?).await
    }

    /// Starts to read ranges of a file as it is now, with its pending changes.
    pub(super) fn source(&self, state: &InodeState, spans: &[FileSpan]) -> PartSource {
        let parts: Vec<_> = spans.iter().flat_map(|span| state.pending.dirty.parts(*span)).collect();
        PartSource {
            base: state.base().and_then(|base| BaseReader::start(&self.client, base, &parts)),
            parts: parts.into(),
            spill: state.pending.spill.clone().map(|file| (file, self.spill_lane.clone())),
            writes: None,
        }
    }

    /// Starts the upload of a new content that was written in order up to `offset`, unless too many are running.
    pub(super) fn start_stream(self: &Arc<Self>, inode: &Inode, offset: u64) -> Option<UploadStream> {
        let permit = Arc::clone(&self.memory.streams).try_acquire_owned().ok()?;
        let request = self.upload_request(inode).ok()?;
        let mut state = inode.state.lock();
        if state.base().is_some() || state.is_unlinked || !state.pending.dirty.continues_at(offset) {
            return None;
        }
        let (writes, received) = mpsc::channel(4);
        let source = PartSource { writes: Some(received), ..self.source(&state, &[(0..offset).into()]) };
        state.pending.dirty.stream();
        let volume = Arc::clone(self);
        let task = self.world.scope.spawn(async move {
            let _permit = permit;
            volume.stage(source, request).await
        });
        Some(UploadStream { writes, task: task.owned() })
    }

    fn upload_request(&self, inode: &Inode) -> Result<UploadRequest<'static>, Errno> {
        Ok(UploadRequest { parallel: PARALLEL, ..UploadRequest::new(self.name(inode)?, inode.state.lock().attributes) })
    }

    async fn stage(&self, source: PartSource, request: UploadRequest<'_>) -> Result<StagedUpload, Errno> {
        let (name, is_empty) = (request.name.clone(), source.size() == Some(0));
        let staging = Box::pin(self.client.stage(source, request));
        if is_empty { staging.await.map_err(errno) } else { self.unless_full(&name, staging).await }
    }

    /// Waits for an upload for the file `name`. It waits for missing storage nodes, but fails with `ENOSPC` if they are full.
    async fn unless_full<T>(
        &self,
        name: &FileName,
        upload: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, Errno> {
        let is_full = || async { Box::pin(self.is_full(name)).await.unwrap_or(false) };
        let full = async {
            sleep(SPACE_CHECK_INTERVAL).await;
            while !is_full().await {
                sleep(SPACE_CHECK_INTERVAL).await;
            }
        };
        let uploaded = tokio::select! {
            biased;
            uploaded = upload => uploaded,
            () = full => return Err(Errno::NOSPC),
        };
        let lacks_nodes = matches!(
            uploaded,
            Err(ClientError::TooFewNodes { .. } | ClientError::TooFewDomains(_) | ClientError::ChunkUnwritable { .. })
        );
        if lacks_nodes && is_full().await { Err(Errno::NOSPC) } else { uploaded.map_err(errno) }
    }

    /// Returns true if storage nodes are full, and too few others are left for a write to the file `name`.
    async fn is_full(&self, name: &FileName) -> Result<bool, ClientError> {
        let mut nodes = self.client.admin().nodes().await?.storage;
        let registered = Domains::count(&nodes.iter().map(|node| node.location.domains()).collect::<Vec<_>>());
        nodes.retain(|node| node.mode.stays() && node.health != Health::Dead);
        let with_room = nodes.iter().filter(|node| !node.load.is_some_and(|load| load.refuses_chunks));
        let with_room: Vec<Domains> = with_room.map(|node| node.location.domains()).collect();
        if with_room.len() == nodes.len() {
            return Ok(false);
        }
        let settings = self.client.admin().settings().await?;
        let mut path = Some(name.as_str());
        let copies = loop {
            let Some(name) = path else { break settings.replication };
            match self.client.tree().replication(FileName::new(name)?).await {
                Err(ClientError::NotFound { .. }) => path = name.rsplit_once('/').map(|(directory, _)| directory),
                found => break found?.copies,
            }
        };
        Ok(!WriteQuorum::new(copies, registered, &settings).is_met(&with_room))
    }
}

/// Gives an edit the name that its file has now. An append consists only of its own bytes.
fn address(edit: &mut Edit, name: &FileName) {
    if let EditTarget::Name(target, replace) = &mut edit.target {
        target.clone_from(name);
        if *replace == Replace::Append {
            (edit.base, edit.size) = (None, uploaded_bytes(&edit.ranges));
            edit.ranges.iter_mut().for_each(|range| range.span.offset = 0);
        }
    }
}
