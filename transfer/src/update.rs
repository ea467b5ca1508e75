//! Brings one file of the target up to date: compares it, copies it, links it, or sets its attributes.
//!
//! A file with several names is looked at once, and its other names become hard links.

use crate::contents::StoredFile;
use crate::entry::{FileIdentity, FileNode, Origin};
use crate::local::hard_link::HardLinks;
use crate::observer::{Outcome, Transferred};
use crate::plan::{FileChange, FileStep};
use crate::relay::Relay;
use crate::save::{Saver, write_all};
use crate::side::{ClusterSide, LocalSide, Side, relative};
use crate::upload::{UploadMemory, UploadOptions};
use crate::{Goal, Transfer, contents};
use dfs_client::failure::{Failure, FailureKind, of_upload};
use dfs_client::local_file::blocking;
use dfs_client::{ClientError, DownloadRequest, Progress, Replace, TransferMemory, UploadRequest};
use dfs_core::limit::{DOWNLOADS_AT_ONCE, UPLOADS_AT_ONCE};
use dfs_core::name::NameBytes;
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::FileInfo;

/// The state that the updates of all files share.
pub struct FileUpdates<'a> {
    transfer: Transfer<'a>,
    route: Route<'a>,
    upload_memory: UploadMemory,
    pub hard_links: HardLinks<FileIdentity, Placed>,
}

/// The direction of a transfer, with the state that it needs.
enum Route<'a> {
    Upload { from: &'a LocalSide, to: &'a ClusterSide },
    Download { from: &'a ClusterSide, to: &'a LocalSide, saver: Saver<'a>, memory: TransferMemory },
    WithinCluster(&'a ClusterSide),
    BetweenClusters { from: &'a ClusterSide, to: &'a ClusterSide, relay: Relay<'a> },
}

type Updated = (Option<FileIdentity>, Transferred);

/// A file of the target that is up to date.
#[derive(Debug)]
pub struct Placed {
    path: NameBytes,
    /// Absent for a new local file, and for a copy that a dry run has not made.
    identity: Option<FileIdentity>,
}

impl<'a> FileUpdates<'a> {
    pub fn new(transfer: Transfer<'a>) -> Self {
        let Transfer { world, source, target, options, observer, kept } = transfer;
        let route = match (source, target) {
            (Side::Local(from), Side::Cluster(to)) => Route::Upload { from, to },
            (Side::Cluster(from), Side::Local(to)) => {
                let saver = Saver::new(world, &from.client, options.saving, kept, observer);
                Route::Download { from, to, saver, memory: TransferMemory::default() }
            }
            (Side::Cluster(_), Side::Cluster(to)) if source.shares_cluster_with(target) => Route::WithinCluster(to),
            (Side::Cluster(from), Side::Cluster(to)) => {
                Route::BetweenClusters { from, to, relay: Relay::new(&from.client, &to.client) }
            }
            (Side::Local(_), Side::Local(_)) => unreachable!("a transfer refuses two local directories"),
        };
        FileUpdates { transfer, route, upload_memory: UploadMemory::default(), hard_links: HardLinks::default() }
    }

    /// Returns how many files to update at once.
    pub fn at_once(&self) -> usize {
        if let Route::Download { .. } = self.route { DOWNLOADS_AT_ONCE } else { UPLOADS_AT_ONCE }
    }

    /// Carries out a step, except in a dry run. Also returns the file of the target, as in [`Placed`].
    pub async fn update(&self, step: &FileStep, progress: &dyn Progress) -> Result<Updated, Failure> {
        let FileStep { path, source, .. } = step;
        if let (Goal::Verify, Route::Download { from, memory, .. }) = (self.transfer.options.goal, &self.route) {
            let reader = from.client.download(stored(source), &self.download_request(memory))?;
            write_all(self.transfer.world, reader, std::io::sink(), progress, Failure::output).await?;
            return Ok((None, Outcome::Verified.into()));
        }
        let mut first = self.hard_links.first_name(source.identity(), source.links).await;
        let mut updated = self.place(step, first.get(), progress).await;
        if let Route::Upload { to, .. } = self.route
            && updated.as_ref().is_err_and(|failure| failure.kind == FailureKind::AlreadyExists)
            && self.transfer.make_space(to, &to.name(path)?, false).await
        {
            updated = self.place(step, first.get(), progress).await;
        }
        let (identity, done) = updated?;
        if matches!(done.outcome, Outcome::Copied | Outcome::Updated | Outcome::Unchanged)
            && self.is_still_linked(step).await?
        {
            first.set(Placed { path: path.clone(), identity });
        }
        Ok((identity, done))
    }

    /// True if the source has hard links. For an upload, also checks that the path still names the inode that the scan found.
    async fn is_still_linked(&self, FileStep { path, source, .. }: &FileStep) -> Result<bool, Failure> {
        match (&self.route, source.identity()) {
            (Route::Upload { from, .. }, FileIdentity::Local(inode)) if source.links > 1 => {
                let path = from.path(path);
                blocking(self.transfer.world, move || inode.is_at(&path)).await
            }
            _ => Ok(source.links > 1),
        }
    }

    /// Makes the target a name of `first`, or else gives it the bytes and the attributes of the source.
    async fn place(
        &self,
        step: &FileStep,
        first: Option<&Placed>,
        progress: &dyn Progress,
    ) -> Result<Updated, Failure> {
        let (found, is_dry_run) = (step.target.as_ref().map(FileNode::identity), self.transfer.options.is_dry_run());
        if found.is_some() && first.is_some_and(|first| first.identity == found) {
            return Ok((found, Outcome::Unchanged.into()));
        }
        let is_stale = self.is_other_object(step).await? || step.needs_comparison && !self.is_equal(step).await?;
        let change = if is_stale { FileChange::Copy } else { step.change };
        if let Route::Download { saver, .. } = &self.route
            && (change == FileChange::Copy || first.is_some())
            && let Some(skipped) = saver.skips(stored(&step.source), relative(&step.path)).await?
        {
            return Ok((None, skipped.into()));
        }
        if let Some(first) = first
            && let Some(outcome) = if is_dry_run { Some(Outcome::Linked) } else { self.link(first, &step.path).await? }
        {
            return Ok((first.identity, outcome.into()));
        }
        match change {
            FileChange::Nothing => Ok((found, Outcome::Unchanged.into())),
            FileChange::Attributes if is_dry_run => Ok((found, Outcome::Updated.into())),
            FileChange::Attributes => self.stamp(step).await.map(|()| (found, Outcome::Updated.into())),
            FileChange::Copy if is_dry_run => Ok((None, Outcome::Copied.into())),
            FileChange::Copy => self.copy(step, progress).await,
        }
    }

    /// See [`Relay::is_other_object`].
    async fn is_other_object(&self, step: &FileStep) -> Result<bool, ClientError> {
        match (&self.route, &step.target) {
            (Route::BetweenClusters { relay, .. }, Some(target)) if step.change != FileChange::Copy => {
                relay.is_other_object(stored(&step.source), stored(target)).await
            }
            _ => Ok(false),
        }
    }

    /// True if the target has the bytes of the source.
    async fn is_equal(&self, FileStep { path, source, target, .. }: &FileStep) -> Result<bool, Failure> {
        let (Some(target), world) = (target, self.transfer.world) else { return Ok(false) };
        match &self.route {
            Route::Upload { from, to } => contents::equals_local(world, to.file(target), &from.path(path)).await,
            Route::Download { from, to, .. } => contents::equals_local(world, from.file(source), &to.path(path)).await,
            Route::WithinCluster(side) => contents::share_chunks(&side.client, stored(source), stored(target)).await,
            Route::BetweenClusters { from, to, .. } => {
                let _memory = self.upload_memory.reserve(source.size, stored(source).chunk_size, 1).await;
                contents::are_equal(from.file(source), to.file(target)).await
            }
        }
    }

    async fn stamp(&self, FileStep { path, source, .. }: &FileStep) -> Result<(), Failure> {
        let Transfer { world, target, options, .. } = self.transfer;
        target.stamp(world, (path, source.attributes.file_type), source.stamp(), options.saving).await
    }

    /// Makes `path` another name of a file. Returns `None` if it must be a file of its own.
    async fn link(&self, first: &Placed, path: &NameBytes) -> Result<Option<Outcome>, Failure> {
        let Transfer { world, target, options, .. } = self.transfer;
        match (&self.route, target, first.identity) {
            (Route::Download { to, saver, .. }, ..) => {
                target.prepare(world, path, options.is_mirror()).await?;
                Ok(saver.link(&to.path(&first.path), &to.path(path), relative(path)).await)
            }
            (_, Side::Cluster(to), Some(FileIdentity::Stored(inode))) => {
                let (name, replaces) = (to.name(path)?, options.uploading.replace != Replace::Never);
                match if options.is_mirror() { None } else { to.tree.find(name.clone()).await? } {
                    Some(entry) if entry.inode() == inode => return Ok(Some(Outcome::Unchanged)),
                    // The name is taken. Treat it as a separate file, which is unchanged if it has the same bytes.
                    Some(_) if !replaces => return Ok(None),
                    _ => {}
                }
                match to.tree.link(inode, name.clone(), replaces).await {
                    Ok(_) => Ok(Some(Outcome::Linked)),
                    Err(
                        ClientError::NotFound { .. }
                        | ClientError::Refused(Refusal::TooManyLinks | Refusal::CrossesMark),
                    ) => Ok(None),
                    Err(error) => Err(of_upload(error, &name)),
                }
            }
            _ => Ok(None),
        }
    }

    /// Creates or replaces the target.
    async fn copy(&self, step: &FileStep, progress: &dyn Progress) -> Result<Updated, Failure> {
        let (FileStep { path, source, target, .. }, Transfer { world, options, .. }) = (step, self.transfer);
        let (UploadOptions { chunk_size, replication, replace, resume }, parallel) =
            (options.uploading, options.parallel);
        let request = |to: &ClusterSide| {
            let request = UploadRequest::new(to.name(path)?, source.attributes);
            Ok::<_, Failure>(UploadRequest { chunk_size, replication, replace, parallel, resume, progress, ..request })
        };
        let (file, outcome) = match &self.route {
            Route::Upload { from, to } => {
                self.transfer.upload((&from.path(path), source), &to.client, request(to)?, &self.upload_memory).await?
            }
            Route::WithinCluster(side) => {
                let name = side.name(path)?;
                let copied = side.tree.copy_revision(stored(source), name.clone(), replace).await;
                (copied.map_err(|error| of_upload(error, &name))?, Outcome::Copied)
            }
            Route::BetweenClusters { to, relay, .. } => {
                let file = stored(source);
                let parallel = to.client.parallel_chunks(parallel, file.chunk_size);
                let _memory = self.upload_memory.reserve(file.size, file.chunk_size, parallel).await;
                (relay.copy(file, UploadRequest { parallel: Some(parallel), ..request(to)? }).await?, Outcome::Copied)
            }
            Route::Download { to, saver, memory, .. } => {
                self.transfer.target.prepare(world, path, options.is_mirror()).await?;
                let (mut saver, request) = (saver.clone(), self.download_request(memory));
                // Do not resume if the target has more hard links than the source: resuming would keep a file with the right bytes, and its links.
                saver.options.no_resume |= target.as_ref().is_some_and(|target| target.links > source.links);
                let saved = saver.save(stored(source), &to.path(path), relative(path), request, progress).await?;
                if !options.is_mirror() {
                    return Ok((None, saved));
                }
                // Set the attributes, because a download keeps the permissions of the file that it replaces.
                if target.is_some() || saved.outcome == Outcome::Unchanged {
                    self.stamp(step).await?;
                }
                return Ok((None, Transferred { outcome: Outcome::Copied, ..saved }));
            }
        };
        Ok((Some(FileIdentity::Stored(file.inode)), outcome.into()))
    }

    fn download_request(&self, memory: &TransferMemory) -> DownloadRequest {
        DownloadRequest {
            parallel: self.transfer.options.parallel,
            memory: Some(memory.clone()),
            ..DownloadRequest::default()
        }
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
