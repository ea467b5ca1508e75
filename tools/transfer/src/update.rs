//! Brings one file of the target up to date: compares it, copies it, links it, or sets its
//! attributes.
//!
//! A file with several names is transferred once, and its other names become hard links.

use crate::contents::StoredFile;
use crate::entry::{FileIdentity, FileNode, Origin, parent};
use crate::local::hard_link::HardLinks;
use crate::observer::{Event, Outcome, Transferred};
use crate::parents::ImplicitDirectories;
use crate::plan::{FileChange, FileStep};
use crate::preservation::Preservation;
use crate::relay::Relay;
use crate::save::{Saver, write_all};
use crate::side::{ClusterSide, LocalSide, Side, relative};
use crate::stored::{complete, copy_within_cluster, loses_s3_metadata, lost_source, may_complete};
use crate::upload::{UploadMemory, UploadOptions, Uploader};
use crate::{Goal, Transfer, contents, stamp};
use dfs_client::failure::{Failure, FailureKind, check_copy, check_source, of_upload};
use dfs_client::local_file::{Links, blocking};
use dfs_client::report::Omissions;
use dfs_client::{
    ClientError, DownloadRequest, Preserve, Progress, ReadCache, Replace, TransferMemory,
    UploadRequest,
};
use dfs_core::limit::{DOWNLOADS_AT_ONCE, LOCATE_BLOBS_MAX, UPLOADS_AT_ONCE};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{EntryKind, IfExists};
use dfs_core::types::id::InodeId;
use dfs_core::types::name::NameBytes;
use dfs_core::wire::metadata::{FileInfo, FileTarget, FileType, ListEntry};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::Mutex;

/// Maximum number of [`DeferredFile`]s. Further files need `--overwrite`.
const DEFERRED_FILES_MAX: usize = 256 * 1024;
/// Memory for the chunk locations of the small files that are downloaded next, in bytes.
const LOCATION_BYTES_MAX: usize = 1024 * 1024;

/// The state that the updates of all files share.
pub struct FileUpdates<'a> {
    transfer: Transfer<'a>,
    route: Route<'a>,
    preservation: Preservation,
    upload_memory: UploadMemory,
    pub hard_links: HardLinks<FileIdentity, LinkTarget>,
    pub implicit_directories: ImplicitDirectories,
    /// By source file and stored inode.
    deferred_files: RefCell<BTreeMap<(FileIdentity, InodeId), DeferredFile>>,
    locations: Arc<ReadCache>,
    /// Makes files wait for a shared request. They would otherwise soon ask a slow leader again.
    locating: Mutex<()>,
    /// The local directories with downloaded files whose names are not durable yet.
    pub unsynced_directories: RefCell<BTreeSet<NameBytes>>,
}

/// A stored file that gets its source's attributes once the source has shown all of its names.
pub struct DeferredFile {
    pub first_path: NameBytes,
    /// What to report if the source lacks one of the names.
    pub conflict: Failure,
    seen_names: u64,
}

/// The direction of a transfer, with the state that it needs.
enum Route<'a> {
    Upload { from: &'a LocalSide, to: &'a ClusterSide },
    Download { from: &'a ClusterSide, to: &'a LocalSide, saver: Saver<'a>, memory: TransferMemory },
    WithinCluster(&'a ClusterSide),
    BetweenClusters { from: &'a ClusterSide, to: &'a ClusterSide, relay: Relay<'a> },
}

/// The result of updating one file.
pub struct FileUpdate {
    /// The target file's identity. Absent for a new local file, and for a copy in a dry run.
    pub identity: Option<FileIdentity>,
    pub transferred: Transferred,
}

impl FileUpdate {
    /// Creates the result of an update that resumed no earlier transfer.
    pub fn new(identity: Option<FileIdentity>, outcome: Outcome) -> FileUpdate {
        FileUpdate { identity, transferred: outcome.into() }
    }
}

/// An up-to-date file in the target, to which the source's other names can be linked.
#[derive(Debug)]
pub struct LinkTarget {
    path: NameBytes,
    /// The file's identity. Absent for a new local file, and for a copy in a dry run.
    identity: Option<FileIdentity>,
}

impl<'a> FileUpdates<'a> {
    /// Chooses how files are copied, depending on which sides of `transfer` are clusters.
    pub fn new(transfer: Transfer<'a>) -> Self {
        let Transfer { world, source, target, observer, kept, .. } = transfer;
        let preservation = transfer.preservation();
        let route = match (source, target) {
            (Side::Local(from), Side::Cluster(to)) => Route::Upload { from, to },
            (Side::Cluster(from), Side::Local(to)) => {
                let mut saver =
                    Saver::new(world, &from.client, preservation.clone(), kept, observer);
                saver.syncs_directories = false;
                Route::Download { from, to, saver, memory: TransferMemory::default() }
            }
            (Side::Cluster(_), Side::Cluster(to)) if source.shares_cluster_with(target) => {
                Route::WithinCluster(to)
            }
            (Side::Cluster(from), Side::Cluster(to)) => {
                Route::BetweenClusters { from, to, relay: Relay::new(&from.client, &to.client) }
            }
            (Side::Local(_), Side::Local(_)) => {
                unreachable!("a transfer refuses two local directories")
            }
        };

        FileUpdates {
            transfer,
            route,
            preservation,
            upload_memory: UploadMemory::default(),
            hard_links: HardLinks::default(),
            implicit_directories: ImplicitDirectories::default(),
            deferred_files: RefCell::default(),
            locations: ReadCache::new(0, LOCATION_BYTES_MAX),
            locating: Mutex::default(),
            unsynced_directories: RefCell::default(),
        }
    }

    /// Returns how many files to update at once.
    pub fn at_once(&self) -> usize {
        if let Route::Download { .. } = self.route { DOWNLOADS_AT_ONCE } else { UPLOADS_AT_ONCE }
    }

    /// Locates a small file that will be downloaded, in one request with those of `later_steps`.
    pub async fn locate(&self, step: &FileStep, later_steps: &[FileStep]) -> Result<(), Failure> {
        let Route::Download { from, .. } = &self.route else { return Ok(()) };
        let is_copy = |step: &FileStep| step.change == FileChange::Copy;
        if !is_copy(step) || self.transfer.options.is_dry_run() {
            return Ok(());
        }

        let _guard = self.locating.lock().await;
        let siblings = || -> Vec<FileInfo> {
            let steps = later_steps.iter().take(LOCATE_BLOBS_MAX).filter(|step| is_copy(step));
            steps.map(|step| stored(&step.source).clone()).collect()
        };
        Ok(from
            .client
            .locate_with_siblings(&self.locations, stored(&step.source), siblings)
            .await?)
    }

    /// Brings one file of the target up to date. A dry run only determines the outcome.
    pub async fn update(
        &self,
        step: &FileStep,
        progress: &dyn Progress,
    ) -> Result<FileUpdate, Failure> {
        let FileStep { path, source, .. } = step;
        // To verify a file, download and discard it: the download checks every checksum.
        if let (Goal::Verify, Route::Download { from, memory, .. }) =
            (self.transfer.options.goal, &self.route)
        {
            let request = self.download_request(source, memory);
            let reader = from.client.download(stored(source), &request)?;
            write_all(self.transfer.world, reader, std::io::sink(), progress, Failure::output)
                .await?;
            return Ok(FileUpdate::new(None, Outcome::Verified));
        }

        // Do not replace the backup of an object with the partial output of a program.
        if let Side::Cluster(from) = self.transfer.source
            && *stored(source).is_unfinished
        {
            Box::pin(check_source(&from.client, stored(source), &from.name(path)?)).await?;
        }

        // If another hard link of this file was already copied, link to that copy.
        let mut first_name = self.hard_links.first_name(source.identity(), source.links).await;
        let mut result = self.link_or_copy(step, first_name.get(), progress).await;

        // If an entry of another type is in the way and may be replaced, delete it and retry.
        if let Route::Upload { to, .. } = self.route
            && result.as_ref().is_err_and(|failure| failure.kind == FailureKind::AlreadyExists)
            && self.transfer.remove_obstacles(to, &to.name(path)?, EntryKind::File).await
        {
            result = self.link_or_copy(step, first_name.get(), progress).await;
        }
        let update = match result {
            Err(conflict) if conflict.kind == FailureKind::AlreadyExists && source.links > 1 => {
                match Box::pin(self.complete_linked(step, conflict)).await? {
                    Some(update) => update,
                    None => return Ok(FileUpdate::new(None, Outcome::Unchanged)),
                }
            }
            result => result?,
        };
        self.stamp_after_change(step, &update).await;

        // Remember the file, so that the source's other names can be linked to it.
        let is_up_to_date = matches!(
            update.transferred.outcome,
            Outcome::Copied | Outcome::Updated | Outcome::Unchanged
        ) && update.transferred.lost.is_empty();
        if is_up_to_date && self.is_still_linked(step).await? {
            first_name.set(LinkTarget { path: path.clone(), identity: update.identity });
        }
        Ok(update)
    }

    /// Sets the attributes of an earlier copy with hard links, if this is the last of its names.
    ///
    /// Returns `None` for its other names. Fails with `conflict` if the target is another file.
    async fn complete_linked(
        &self,
        step: &FileStep,
        conflict: Failure,
    ) -> Result<Option<FileUpdate>, Failure> {
        let FileStep { path, source, .. } = step;
        let (Route::Upload { to, .. } | Route::WithinCluster(to)) = &self.route else {
            return Err(conflict);
        };
        let Ok(copy) = to.tree.stat(to.name(path)?).await else { return Err(conflict) };

        let attributes = source.entry_attributes();
        let is_similar = copy.size == source.size
            && !*copy.is_unfinished
            && copy.attributes.file_type == source.attributes.file_type
            && copy.attributes.modified == source.attributes.modified;
        let is_blocked_by_links = !may_complete(&copy, &attributes, &self.preservation);
        if !is_similar || !is_blocked_by_links {
            return Err(conflict);
        }

        // Count this name, and wait for the others.
        let key = (source.identity(), copy.inode);
        let earlier_entry = self.deferred_files.borrow_mut().remove(&key);
        let mut file = earlier_entry.unwrap_or_else(|| DeferredFile {
            first_path: path.clone(),
            conflict,
            seen_names: 0,
        });
        file.seen_names += 1;
        if file.seen_names < u64::from(copy.links) {
            if self.deferred_files.borrow().len() >= DEFERRED_FILES_MAX {
                return Err(file.conflict);
            }
            self.deferred_files.borrow_mut().insert(key, file);
            return Ok(None);
        }

        let is_equal = match &self.route {
            Route::Upload { from, .. } => {
                let Transfer { world, options, .. } = self.transfer;
                let stored_file = StoredFile { client: &to.client, info: &copy };
                copy.attributes.file_type != FileType::Regular
                    || contents::equals_local(world, stored_file, &from.path(path), options.links)
                        .await?
            }
            _ => contents::share_chunks(&to.client, stored(source), &copy).await?,
        };
        if !is_equal || !to.client.is_readable(&copy).await? {
            return Err(file.conflict);
        }

        complete(&to.tree, &copy, &attributes, &self.preservation).await?;
        Ok(Some(FileUpdate::new(Some(FileIdentity::Stored(copy.inode)), Outcome::Updated)))
    }

    /// Returns the files that kept their attributes, because they have names that the source lacks.
    pub fn take_deferred_files(&self) -> Vec<DeferredFile> {
        self.deferred_files.take().into_values().collect()
    }

    /// Returns true if the source file has several hard links.
    ///
    /// For an upload, also checks that the path still names the inode that the scan found.
    async fn is_still_linked(
        &self,
        FileStep { path, source, .. }: &FileStep,
    ) -> Result<bool, Failure> {
        match (&self.route, source.identity()) {
            (Route::Upload { from, .. }, FileIdentity::Local(inode)) if source.links > 1 => {
                let path = from.path(path);
                blocking(self.transfer.world, move || inode.is_at(&path)).await
            }
            _ => Ok(source.links > 1),
        }
    }

    /// Gives the target file the source's bytes and attributes.
    ///
    /// If `first` is the copy of an earlier name of the source, tries a hard link to it instead.
    async fn link_or_copy(
        &self,
        step: &FileStep,
        first: Option<&LinkTarget>,
        progress: &dyn Progress,
    ) -> Result<FileUpdate, Failure> {
        let identity = step.target.as_ref().map(FileNode::identity);
        let is_already_linked =
            identity.is_some() && first.is_some_and(|first| first.identity == identity);
        if is_already_linked {
            return Ok(FileUpdate::new(identity, Outcome::Unchanged));
        }

        // The plan saw only sizes and attributes. Copy the file if a closer look finds a
        // difference.
        let is_stale = self.s3_metadata_differs(step).await?
            || (step.needs_comparison && !self.is_equal(step).await?);
        let change = if is_stale { FileChange::Copy } else { step.change };

        // A download may skip device nodes, and symbolic links that leave the tree.
        if let Route::Download { saver, .. } = &self.route
            && (change == FileChange::Copy || first.is_some())
            && let Some(outcome) = saver.skips(stored(&step.source), relative(&step.path)).await?
        {
            return Ok(FileUpdate::new(None, outcome));
        }

        // If the hard link cannot be made, fall through to the planned change.
        let is_dry_run = self.transfer.options.is_dry_run();
        if let Some(first) = first {
            let outcome =
                if is_dry_run { Some(Outcome::Linked) } else { self.link(first, step).await? };
            if let Some(outcome) = outcome {
                return Ok(FileUpdate::new(first.identity, outcome));
            }
        }

        let update = match change {
            FileChange::Nothing => {
                if step.needs_comparison
                    && let Some(copy) = &step.target
                    && stamp::may_hide_change(&step.source, copy)
                {
                    self.stamp(step, copy.info()).await;
                }
                Ok(FileUpdate::new(identity, Outcome::Unchanged))
            }
            FileChange::Attributes => {
                if !is_dry_run {
                    self.set_attributes(step).await?;
                }
                Ok(FileUpdate::new(identity, Outcome::Updated))
            }
            FileChange::Copy if step.source.is_lost => Err(lost_source(&stored(&step.source).name)),
            FileChange::Copy if is_dry_run => Ok(FileUpdate::new(None, Outcome::Copied)),
            FileChange::Copy => self.copy(step, progress).await,
        }?;

        if first.is_some() {
            let omissions = Omissions { hard_links: 1, ..Omissions::default() };
            self.transfer.observer.report(Event::Omitted(omissions));
        }
        Ok(update)
    }

    /// Stamps a target that `update` has changed, so that the next run need not compare it.
    ///
    /// Skips a new file in a cluster: most need no stamp, and it would cost each upload a request.
    async fn stamp_after_change(&self, step: &FileStep, update: &FileUpdate) {
        let Transferred { outcome, lost, .. } = &update.transferred;
        match (self.transfer.target, outcome, update.identity) {
            (Side::Local(_), Outcome::Copied | Outcome::Linked | Outcome::Updated, _)
                if lost.is_empty() =>
            {
                self.stamp(step, None).await
            }
            (
                Side::Cluster(to),
                Outcome::Linked | Outcome::Updated,
                Some(FileIdentity::Stored(inode)),
            ) if !self.transfer.options.is_dry_run() => {
                if let Ok(Some(ListEntry::File(copy))) =
                    to.tree.find(FileTarget::Inode(inode)).await
                    && stamp::may_hide_change(&step.source, &copy.clone().into())
                {
                    self.stamp(step, Some(&copy)).await;
                }
            }
            _ => {}
        }
    }

    /// Stamps the target as equal to its source. `stored_copy` describes a target in a cluster.
    ///
    /// If that fails, the next run only compares the files again.
    async fn stamp(&self, step: &FileStep, stored_copy: Option<&FileInfo>) {
        let FileStep { path, source, .. } = step;
        if source.size == 0 || self.transfer.options.is_dry_run() {
            return;
        }

        match (self.transfer.target, stored_copy) {
            (Side::Cluster(to), Some(copy)) => stamp::set_stored(&to.tree, copy, source).await,
            (Side::Cluster(_), None) => {}
            (Side::Local(to), _) => {
                let to = to.clone();
                let path = path.clone();
                let file_type = source.attributes.file_type;
                let fingerprint = stamp::fingerprint(source);
                let work = move || to.stamp(&path, file_type, fingerprint);
                drop(blocking(self.transfer.world, work).await);
            }
        }
    }

    /// Returns true if the target needs a new copy because its S3 metadata differs.
    ///
    /// As in S3, an object's ETag, headers and user metadata do not change in place.
    async fn s3_metadata_differs(&self, step: &FileStep) -> Result<bool, ClientError> {
        let target = step.target.as_ref().filter(|_| step.change != FileChange::Copy);
        let Some(target) = target.and_then(FileNode::info) else { return Ok(false) };

        if let Route::BetweenClusters { relay, .. } = &self.route {
            return relay.s3_metadata_differs(stored(&step.source), target).await;
        }
        let goal = self.preservation.of_existing(&step.source.entry_attributes(), &target.into());
        Ok(loses_s3_metadata(target, &goal))
    }

    /// True if the target has the bytes of the source.
    async fn is_equal(
        &self,
        FileStep { path, source, target, .. }: &FileStep,
    ) -> Result<bool, Failure> {
        let Some(target) = target else { return Ok(false) };
        let Transfer { world, options, .. } = self.transfer;

        let (from, to) = match &self.route {
            Route::Upload { from, to } => {
                let copy = to.file(target);
                return Ok(contents::equals_local(world, copy, &from.path(path), options.links)
                    .await?
                    && copy.client.is_readable(copy.info).await?);
            }
            Route::Download { from, to, .. } => {
                return contents::equals_local(
                    world,
                    from.file(source),
                    &to.path(path),
                    Links::Refused,
                )
                .await;
            }
            Route::WithinCluster(side) => {
                let shares_chunks =
                    contents::share_chunks(&side.client, stored(source), stored(target)).await?;
                // The copy of an edited or sparse file may have chunks of its own, and so may one
                // with more replicas. Read it, or each run would copy it again.
                let may_be_copy = (stored(source).blob.is_none()
                    || stored(source).replication < stored(target).replication)
                    && source.attributes.modified == target.attributes.modified;
                if shares_chunks || !may_be_copy || source.is_lost {
                    return Ok(shares_chunks);
                }
                (*side, *side)
            }
            Route::BetweenClusters { from, to, .. } => (*from, *to),
        };

        // Reserve memory, because the comparison may download both files.
        let parallel_chunks = 1;
        let _memory = self
            .upload_memory
            .reserve(source.size, stored(source).chunk_size, parallel_chunks)
            .await;
        contents::are_equal(from.file(source), to.file(target)).await
    }

    /// Updates the attributes of the target file that the scan found.
    async fn set_attributes(&self, step: &FileStep) -> Result<(), Failure> {
        let FileStep { path, source, target: Some(current), .. } = step else { return Ok(()) };
        let Transfer { world, target, .. } = self.transfer;
        let preservation = &self.preservation;

        // In a cluster, change the scanned inode: another file may have its name by now.
        if let Side::Cluster(to) = target {
            complete(&to.tree, stored(current), &source.entry_attributes(), preservation).await?;
            return Ok(());
        }

        let attributes =
            preservation.of_existing(&source.entry_attributes(), &current.entry_attributes());
        target
            .set_attributes(world, path, source.attributes.file_type, attributes, preservation)
            .await
    }

    /// Makes the target file a hard link to `first`. Returns `None` if it must be copied instead.
    async fn link(&self, first: &LinkTarget, step: &FileStep) -> Result<Option<Outcome>, Failure> {
        let path = &step.path;
        let Transfer { world, target, options, .. } = self.transfer;
        match (&self.route, target, first.identity) {
            (Route::Download { to, saver, .. }, ..) => {
                target.prepare(world, path, options.is_mirror()).await?;
                Ok(saver.link(&to.path(&first.path), &to.path(path), relative(path)).await)
            }
            (_, Side::Cluster(to), Some(FileIdentity::Stored(inode))) => {
                let name = to.name(path)?;
                let replaces = options.uploading.replace != Replace::Never;

                // Only a mirror has scanned the target. Other transfers must look the name up.
                let existing_entry = if options.is_mirror() {
                    step.target.as_ref().map(|file| ListEntry::File(stored(file).clone()))
                } else {
                    to.tree.find(name.clone()).await?
                };
                match existing_entry {
                    Some(entry) if entry.inode() == inode => return Ok(Some(Outcome::Unchanged)),
                    // The name is taken and may not be replaced. Fall back to a copy, which
                    // succeeds if the existing file is equal.
                    Some(_) if !replaces => return Ok(None),
                    // The replaced file would get the owner and the permissions of `first`.
                    Some(ListEntry::File(old)) if self.preservation.existing() != Preserve::All => {
                        let new = to.tree.find(FileTarget::Inode(inode)).await?;
                        if !new.is_some_and(|new| {
                            self.preservation.may_link(&new.into(), &(&old).into())
                        }) {
                            return Ok(None);
                        }
                    }
                    _ => {}
                }

                let if_exists = if replaces { IfExists::Replace } else { IfExists::Fail };
                let check = self.implicit_directories.check_parent(to, path).await?;
                match to.tree.link(inode, check.path(name.clone()), if_exists).await {
                    Ok(_) => Ok(Some(Outcome::Linked)),
                    // Copy instead if the first file is gone or has too many links, or if the link
                    // would cross a boundary such as a bucket or a quota.
                    Err(
                        ClientError::NotFound { .. }
                        | ClientError::Refused(
                            Refusal::TooManyLinks | Refusal::CrossesMark | Refusal::Bucket(_),
                        ),
                    ) => Ok(None),
                    Err(error) => Err(of_upload(error, &name)),
                }
            }
            _ => Ok(None),
        }
    }

    /// Copies the source file to the target, which it creates or replaces.
    async fn copy(&self, step: &FileStep, progress: &dyn Progress) -> Result<FileUpdate, Failure> {
        let FileStep { path, source, .. } = step;
        let options = self.transfer.options;
        let UploadOptions { chunk_size, replication, replace, resume } = options.uploading;
        let parallel = options.parallel;
        let request = |to: &ClusterSide| {
            let request = UploadRequest::new(to.name(path)?, source.attributes);
            Ok::<_, Failure>(UploadRequest {
                chunk_size,
                replication,
                replace,
                parallel,
                resume,
                progress,
                ..request
            })
        };

        let (file, outcome) = match &self.route {
            Route::Upload { from, to } => {
                let chunk_size = chunk_size.unwrap_or_default();
                let parallel = to.client.parallel_chunks(parallel, chunk_size);
                let _memory = self.upload_memory.reserve(source.size, chunk_size, parallel).await;

                let uploader = Uploader {
                    world: self.transfer.world,
                    client: &to.client,
                    preservation: &self.preservation,
                    groups: &to.groups,
                    links: options.links,
                    // A mirror has compared the files already.
                    skips_equal_files: !options.is_mirror(),
                };
                let parent = self.implicit_directories.check_parent(to, path).await?;
                let request = UploadRequest { parallel: Some(parallel), parent, ..request(to)? };
                let target = step.target.as_ref();
                let upload = uploader.upload(&from.path(path), source, target, request).await?;

                // The plan could not know which group a new file gets.
                let planned = self.preservation.omissions(&source.entry_attributes(), None);
                if target.is_none() && upload.omissions.owners > planned.owners {
                    let omissions = Omissions { owners: 1, ..Omissions::default() };
                    self.transfer.observer.report(Event::Omitted(omissions));
                }
                (upload.file, upload.outcome)
            }
            Route::WithinCluster(side) => self.copy_stored(side, stored(source), path).await?,
            Route::BetweenClusters { to, relay, .. } => {
                let file = stored(source);
                check_copy(&to.client, file, &to.name(path)?).await?;
                let parallel = to.client.parallel_chunks(parallel, file.chunk_size);
                let _memory =
                    self.upload_memory.reserve(file.size, file.chunk_size, parallel).await;
                let parent = self.implicit_directories.check_parent(to, path).await?;
                let request = UploadRequest { parallel: Some(parallel), parent, ..request(to)? };
                (relay.copy(file, request).await?, Outcome::Copied)
            }
            Route::Download { to, saver, memory, .. } => {
                let transferred = self.download(step, to, saver, memory, progress).await?;
                return Ok(FileUpdate { identity: None, transferred });
            }
        };
        Ok(FileUpdate::new(Some(FileIdentity::Stored(file.inode)), outcome))
    }

    /// Copies `file` to `path` in the same cluster, unless an earlier run has done that.
    async fn copy_stored(
        &self,
        side: &ClusterSide,
        file: &FileInfo,
        path: &NameBytes,
    ) -> Result<(FileInfo, Outcome), Failure> {
        let name = side.name(path)?;
        check_copy(&side.client, file, &name).await?;

        let replace = self.transfer.options.uploading.replace;
        let to = self.implicit_directories.check_parent(side, path).await?.path(name.clone());
        let source = side.groups.narrow(&side.client, &name, file, &self.preservation).await?;
        let error =
            match copy_within_cluster(&side.tree, &source, to, replace, &self.preservation).await {
                Ok(copy) => return Ok((copy, Outcome::Copied)),
                Err(error) => error,
            };

        if let ClientError::NameExists { .. } = error
            && let Ok(copy) = side.tree.stat(name.clone()).await
            && copy.size == file.size
            && !*copy.is_unfinished
            && may_complete(&copy, &file.into(), &self.preservation)
            && copy.attributes.file_type == file.attributes.file_type
            && copy.attributes.modified == file.attributes.modified
            && contents::share_chunks(&side.client, file, &copy).await?
        {
            let is_updated = complete(&side.tree, &copy, &file.into(), &self.preservation).await?;
            return Ok((copy, if is_updated { Outcome::Updated } else { Outcome::Unchanged }));
        }
        Err(of_upload(error, &name))
    }

    /// Downloads the source file into the local tree `to`.
    async fn download(
        &self,
        step: &FileStep,
        to: &LocalSide,
        saver: &Saver<'a>,
        memory: &TransferMemory,
        progress: &dyn Progress,
    ) -> Result<Transferred, Failure> {
        let FileStep { path, source, target, .. } = step;
        let Transfer { world, options, .. } = self.transfer;
        self.transfer.target.prepare(world, path, options.is_mirror()).await?;

        // Force a new file if the target has more hard links than the source. Otherwise the saver
        // would keep a file with the right bytes, and with it the extra links.
        let mut saver = saver.clone();
        saver.options.no_resume |=
            target.as_ref().is_some_and(|target| target.links > source.links);

        let request = self.download_request(source, memory);
        let transferred =
            saver.save(stored(source), &to.path(path), relative(path), request, progress).await?;
        if transferred.outcome == Outcome::Copied {
            self.unsynced_directories.borrow_mut().insert(parent(path).into());
        }
        if !options.is_mirror() {
            return Ok(transferred);
        }

        // The plan found a difference, so report a copy even if the local bytes were reused.
        Ok(Transferred { outcome: Outcome::Copied, ..transferred })
    }

    fn download_request(&self, source: &FileNode, memory: &TransferMemory) -> DownloadRequest {
        let is_small = source.size <= ReadCache::SMALL_BYTES_MAX;
        DownloadRequest {
            cache: is_small.then(|| Arc::clone(&self.locations)),
            parallel: self.transfer.options.parallel,
            memory: Some(memory.clone()),
            if_unreadable: self.transfer.options.if_unreadable.clone(),
            ..DownloadRequest::default()
        }
    }
}

impl ClusterSide {
    /// Pairs a scanned file of this cluster with the client that can read it.
    fn file<'a>(&'a self, node: &'a FileNode) -> StoredFile<'a> {
        StoredFile { client: &self.client, info: stored(node) }
    }
}

/// Returns the metadata of a file in a cluster. Panics if the file is local.
fn stored(node: &FileNode) -> &FileInfo {
    match &node.origin {
        Origin::Stored(file) => file,
        Origin::Local(..) => unreachable!("a cluster has no local files"),
    }
}
