//! Brings one file of the target up to date: compares it, copies it, links it, or sets its attributes.
//!
//! A file with several names is looked at once, and its other names become hard links.

use super::SyncOptions;
use super::contents::{self, StoredFile};
use super::entry::{FileIdentity, FileNode, Origin};
use super::plan::{FileChange, FileStep};
use super::report::SyncAction;
use super::side::{ClusterSide, LocalSide, Side, relative};
use crate::command::runtime::blocking;
use crate::local::hard_link::HardLinks;
use crate::local::part_file::Kept;
use crate::verb::file::download::save::{SaveOptions, Saver};
use crate::verb::file::upload::explain;
use crate::verb::file::upload::tree::{UploadMemory, open_found};
use crate::view::transfer::TransferOutcome;
use bytes::Bytes;
use dfs_client::failure::Failure;
use dfs_client::local_file::Links;
use dfs_client::{ClientError, DownloadRequest, Progress, Replace, Resume, TransferMemory, UploadRequest};
use dfs_core::limit::{DOWNLOADS_AT_ONCE, UPLOADS_AT_ONCE};
use dfs_core::name::NameBytes;
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{FileInfo, FileType};
use dfs_transport::world::World;
use std::os::unix::ffi::OsStringExt;
use std::path::Path;

/// What the updates of all files share.
pub struct FileTransfers<'a> {
    world: &'a World,
    target: &'a Side,
    route: Route<'a>,
    options: &'a SyncOptions,
    upload_memory: UploadMemory,
    hard_links: HardLinks<FileIdentity, Placed>,
}

/// The way from the source to the target.
enum Route<'a> {
    Upload { from: &'a LocalSide, to: &'a ClusterSide },
    Download { from: &'a ClusterSide, to: &'a LocalSide, saver: Saver<'a>, memory: TransferMemory },
    WithinCluster(&'a ClusterSide),
    BetweenClusters { from: &'a ClusterSide, to: &'a ClusterSide },
}

/// A file of the target that is up to date.
#[derive(Debug)]
struct Placed {
    path: NameBytes,
    /// Absent for a new local file, and for a copy that a dry run has not made.
    identity: Option<FileIdentity>,
}

impl<'a> FileTransfers<'a> {
    pub fn new(world: &'a World, [source, target]: [&'a Side; 2], options: &'a SyncOptions, kept: &Kept) -> Self {
        let route = match (source, target) {
            (Side::Local(from), Side::Cluster(to)) => Route::Upload { from, to },
            (Side::Cluster(from), Side::Local(to)) => {
                let SyncOptions { all_links, privileged, .. } = *options;
                let options = SaveOptions { all_links, privileged, ..SaveOptions::default() };
                let saver = Saver::new(world, &from.client, options, kept);
                Route::Download { from, to, saver, memory: TransferMemory::default() }
            }
            (Side::Cluster(_), Side::Cluster(to)) if source.shares_cluster_with(target) => Route::WithinCluster(to),
            (Side::Cluster(from), Side::Cluster(to)) => Route::BetweenClusters { from, to },
            (Side::Local(_), Side::Local(_)) => unreachable!("the commands refuse two local directories"),
        };
        let (upload_memory, hard_links) = Default::default();
        FileTransfers { world, target, route, options, upload_memory, hard_links }
    }

    /// Returns how many files to update at once.
    pub fn at_once(&self) -> usize {
        if let Route::Download { .. } = self.route { DOWNLOADS_AT_ONCE } else { UPLOADS_AT_ONCE }
    }

    /// Carries out a step, except in a dry run. Returns what has changed, if anything has.
    pub async fn update(&self, step: &FileStep, progress: &dyn Progress) -> Result<Option<SyncAction>, Failure> {
        let FileStep { path, source, target, .. } = step;
        let mut first = self.hard_links.first_name(source.identity(), source.links).await;
        let found = target.as_ref().map(FileNode::identity);
        if found.is_some() && first.get().is_some_and(|first| first.identity == found) {
            return Ok(None);
        }
        let change = if step.needs_comparison && !self.is_equal(step).await? { FileChange::Copy } else { step.change };
        if (change == FileChange::Copy || first.get().is_some()) && self.is_skipped(step).await? {
            return Ok(Some(SyncAction::Skip));
        }
        if let Some(first) = first.get()
            && (self.options.dry_run || self.link(first, path).await?)
        {
            return Ok(Some(SyncAction::Link));
        }
        let (identity, action) = match change {
            FileChange::Nothing => (found, None),
            FileChange::Attributes if self.options.dry_run => (found, Some(SyncAction::Update)),
            FileChange::Attributes => (self.stamp(step).await.map(|()| found)?, Some(SyncAction::Update)),
            FileChange::Copy if self.options.dry_run => (None, Some(SyncAction::Copy)),
            FileChange::Copy => (self.copy(step, progress).await?, Some(SyncAction::Copy)),
        };
        first.set(Placed { path: path.clone(), identity });
        Ok(action)
    }

    /// True if the target has the bytes of the source.
    async fn is_equal(&self, FileStep { path, source, target, .. }: &FileStep) -> Result<bool, Failure> {
        let Some(target) = target else { return Ok(false) };
        match &self.route {
            Route::Upload { from, to } => contents::equals_local(self.world, to.file(target), &from.path(path)).await,
            Route::Download { from, to, .. } => {
                contents::equals_local(self.world, from.file(source), &to.path(path)).await
            }
            Route::WithinCluster(side) => contents::share_chunks(&side.client, stored(source), stored(target)).await,
            Route::BetweenClusters { from, to } => {
                let _memory = self.upload_memory.reserve(source.size, stored(source).chunk_size, 1).await;
                contents::are_equal(from.file(source), to.file(target)).await
            }
        }
    }

    /// True if the options do not allow to create the file.
    async fn is_skipped(&self, FileStep { path, source, .. }: &FileStep) -> Result<bool, Failure> {
        match &self.route {
            Route::Download { saver, .. } => saver.skips(stored(source), relative(path)).await,
            _ => Ok(false),
        }
    }

    async fn stamp(&self, FileStep { path, source, .. }: &FileStep) -> Result<(), Failure> {
        let (attributes, is_privileged) = (source.attributes, self.options.privileged);
        self.target.stamp(self.world, (path, attributes.file_type), attributes.into(), is_privileged).await
    }

    /// Makes `path` another name of a file. Returns false if it must be a file of its own.
    async fn link(&self, first: &Placed, path: &NameBytes) -> Result<bool, Failure> {
        match (&self.route, self.target, first.identity) {
            (Route::Download { to, saver, .. }, ..) => {
                self.prepare(to, path).await?;
                Ok(saver.link(&to.path(&first.path), &to.path(path), relative(path)).await.is_some())
            }
            (_, Side::Cluster(to), Some(FileIdentity::Stored(inode))) => {
                let name = to.name(path)?;
                match to.tree.link(inode, name.clone(), true).await {
                    Ok(_) => Ok(true),
                    Err(
                        ClientError::NotFound { .. }
                        | ClientError::Refused(Refusal::TooManyLinks | Refusal::CrossesMark),
                    ) => Ok(false),
                    Err(error) => Err(explain(error, &name)),
                }
            }
            _ => Ok(false),
        }
    }

    /// Creates or replaces the target. Returns the new file if it is in a cluster.
    async fn copy(&self, step: &FileStep, progress: &dyn Progress) -> Result<Option<FileIdentity>, Failure> {
        let FileStep { path, source, target, .. } = step;
        let request = |to: &ClusterSide| {
            let request = UploadRequest::new(to.name(path)?, source.attributes);
            Ok::<_, Failure>(UploadRequest { replace: Replace::Any, resume: Resume::SameTime, progress, ..request })
        };
        let file = match &self.route {
            Route::Upload { from, to } => self.upload(&from.path(path), source, to, request(to)?).await?,
            Route::WithinCluster(side) => {
                let name = side.name(path)?;
                let copied = side.tree.copy_revision(stored(source), name.clone(), Replace::Any).await;
                copied.map_err(|error| explain(error, &name))?
            }
            Route::BetweenClusters { from, to } => {
                let (file, request) = (stored(source), request(to)?);
                let _memory = self.upload_memory.reserve(file.size, file.chunk_size, request.parallel).await;
                contents::relay((&from.client, file), &to.client, request).await?
            }
            Route::Download { to, saver, memory, .. } => {
                self.prepare(to, path).await?;
                let mut saver = saver.clone();
                // A download that resumes would keep a file with the right bytes, which has other names.
                saver.options.no_resume = target.as_ref().is_some_and(|target| target.links > source.links);
                let request = DownloadRequest { memory: Some(memory.clone()), ..DownloadRequest::default() };
                let saved = saver.save(stored(source), &to.path(path), relative(path), request, progress).await?;
                // A download keeps the permissions of the file that it replaces.
                if target.is_some() || saved.outcome == TransferOutcome::Unchanged {
                    self.stamp(step).await?;
                }
                return Ok(None);
            }
        };
        Ok(Some(FileIdentity::Stored(file.inode)))
    }

    async fn upload(
        &self,
        path: &Path,
        source: &FileNode,
        to: &ClusterSide,
        request: UploadRequest<'_>,
    ) -> Result<FileInfo, Failure> {
        let name = request.name.clone();
        let uploaded = match source.attributes.file_type {
            FileType::Regular => {
                let _memory = self.upload_memory.reserve(source.size, request.chunk_size, request.parallel).await;
                let file = open_found(self.world, path, Links::Refused).await?;
                let attributes = file.attributes().unwrap_or(request.attributes);
                to.client.upload(file, UploadRequest { attributes, ..request }).await
            }
            FileType::Symlink => {
                let owned = path.to_owned();
                let target = blocking(self.world, move || owned.read_link()).await?;
                let target = target.map_err(|cause| Failure::local_file("read", path, &cause))?;
                to.client.upload(Bytes::from(target.into_os_string().into_vec()), request).await
            }
            _ => to.client.upload(Bytes::new(), request).await,
        };
        uploaded.map_err(|error| explain(error, &name))
    }

    async fn prepare(&self, side: &LocalSide, path: &NameBytes) -> Result<(), Failure> {
        let (side, path) = (side.clone(), path.clone());
        blocking(self.world, move || side.prepare(&path).map(drop)).await?
    }
}

impl ClusterSide {
    fn file<'a>(&'a self, node: &'a FileNode) -> StoredFile<'a> {
        StoredFile { client: &self.client, info: stored(node) }
    }
}

/// Returns the metadata of a file that a scan of a cluster has found.
fn stored(node: &FileNode) -> &FileInfo {
    match &node.origin {
        Origin::Stored(file) => file,
        Origin::Local(_) => unreachable!("a cluster has no local files"),
    }
}
