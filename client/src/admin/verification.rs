//! Checks every replica of every chunk of files and other [references](ReferenceKind).
//!
//! The client asks the metadata leader which storage nodes have replicas, and asks each node to
//! read them from its disk. No chunk data is transferred. The nodes report damaged and missing
//! replicas to the metadata leader, and repair replaces them.
//!
//! Files that are deleted or replaced meanwhile are verified too, as long as they can be restored.

mod nodes;
mod report;
mod size;

pub use report::{AffectedFile, CopyCounts, CopyProblems, Verification, VerificationReport};

use crate::admin::references::ReferenceListing;
use crate::files::client::Client;
use crate::files::error::ClientError;
use crate::files::transfer::download::{BlobLocator, FileRevision, blob_of, list_all};
use dfs_core::limit::{CHUNKS_PER_GROUP, COPY_CHECK_BYTES_MAX, FILES_VERIFIED_AT_ONCE};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{BlobNumber, GroupIndex, InodeId};
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::wire::chunk::{CheckCopies, RecordedCopy};
use dfs_core::wire::metadata::{
    Extent, FileInfo, GroupHolder, GroupLocations, GroupPage, KeptBlob, ListedReference,
    ReferenceKind, ReferenceNames, ReferenceRole,
};
use dfs_transport::exchange::CallError;
use dfs_transport::lock::Mutex;
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use nodes::CheckingNodes;
use report::{CheckedGroup, CheckedHolder, GroupReplies};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::OnceCell;

/// Maximum number of a blob's chunk groups that are checked at once.
const GROUPS_AT_ONCE: usize = 8;
/// Maximum number of a file's blobs that are checked at once. Each fsync adds a blob.
const BLOBS_AT_ONCE: usize = 8;
/// Maximum number of blobs whose results are cached for other files that share them.
const BLOBS_KNOWN_MAX: usize = 1 << 20;

/// The locator of a file whose blobs are checked concurrently.
type SharedLocator<'a> = tokio::sync::Mutex<BlobLocator<'a>>;

impl Client {
    /// Checks every replica of a file's chunks, and updates `results` as it goes.
    ///
    /// # Errors
    /// The metadata leader does not respond. Replicas that are damaged or cannot be checked are not
    /// errors.
    pub async fn verify(&self, file: &FileInfo, results: &Verification) -> Result<(), ClientError> {
        VerificationRun::new(self, results).check_file(file).await
    }

    /// Checks a file and its older versions.
    ///
    /// If no file has the name, checks everything else with this name instead, such as trash items.
    ///
    /// # Errors
    /// The metadata leader does not respond, or nothing has the name ([`ClientError::NotFound`]).
    pub async fn verify_name(
        &self,
        name: &FileName,
        results: &Verification,
    ) -> Result<(), ClientError> {
        let run = VerificationRun::new(self, results);
        let references =
            self.tree().references(ReferenceNames { prefix: name.into(), is_whole: true });

        match self.tree().stat(name.clone()).await {
            Ok(file) => {
                run.check_file(&file).await?;
                run.check_references(references.only(|kind| kind == ReferenceKind::OlderVersion))
                    .await
                    .map(drop)
            }
            Err(error @ ClientError::NotFound { .. }) => {
                let has_references = run.check_references(references).await?;
                has_references.ok_or(error)
            }
            Err(error) => Err(error),
        }
    }

    /// Checks every replica of all files, older versions and other references under `prefix`.
    ///
    /// # Errors
    /// The metadata leader does not respond. Damaged replicas are reported in `results`.
    pub async fn verify_all(
        &self,
        prefix: impl Into<NameBytes>,
        results: &Verification,
    ) -> Result<(), ClientError> {
        let run = VerificationRun::new(self, results);
        let prefix = prefix.into();

        let mut listing = self.tree().list(prefix.clone());
        let mut checks = FuturesUnordered::new();
        while let Some(file) = listing.next().await? {
            let run = &run;
            checks.push(async move { run.check_file(&file).await });
            if checks.len() >= FILES_VERIFIED_AT_ONCE {
                checks.next().await.transpose()?;
            }
        }
        while let Some(result) = checks.next().await {
            result?;
        }

        // Check older versions and the trash last, because a file that is replaced meanwhile ends
        // up there.
        run.check_references(self.tree().references(ReferenceNames { prefix, is_whole: false }))
            .await
            .map(drop)
    }
}

/// The file, older version or other reference whose blobs are being checked.
#[derive(Clone, Copy, Debug)]
struct Owner {
    /// The reference's inode. An open upload has none.
    inode: Option<InodeId>,
    /// The reference's replica count.
    copies: u8,
    /// True if the reference consists of one blob.
    ///
    /// Otherwise the replica counts of its blobs can differ from `copies`.
    is_single_blob: bool,
    /// True if an operator has accepted the loss of its data, so lost chunks are not problems.
    is_abandoned: bool,
}

impl Owner {
    /// Returns how many replicas each chunk should have, or 0 if that is unknown.
    // The blobs of a file with several blobs can have different replica counts.
    fn expected_replicas(self) -> u8 {
        if self.is_single_blob { self.copies } else { 0 }
    }
}

/// Returns true if a request has failed because the reference no longer exists.
fn is_gone(error: &ClientError) -> bool {
    matches!(error, ClientError::NotFound { .. } | ClientError::Refused(Refusal::UploadGone))
}

/// One verification of one or more files.
struct VerificationRun<'a> {
    client: &'a Client,
    results: &'a Verification,
    nodes: CheckingNodes,
    /// The cached result for each blob. Files that share a blob wait for the first check.
    blobs: Mutex<BTreeMap<BlobNumber, Arc<OnceCell<CopyProblems>>>>,
    /// One result that all intact blobs share, to save memory.
    intact: Arc<OnceCell<CopyProblems>>,
}

impl<'a> VerificationRun<'a> {
    fn new(client: &'a Client, results: &'a Verification) -> VerificationRun<'a> {
        let intact = Arc::new(OnceCell::new_with(Some(CopyProblems::default())));
        VerificationRun {
            client,
            results,
            nodes: CheckingNodes::default(),
            blobs: Mutex::default(),
            intact,
        }
    }

    /// Checks all replicas of a file, and adds the outcome to the results.
    async fn check_file(&self, file: &FileInfo) -> Result<(), ClientError> {
        match self.check_revision(file).await {
            Ok(problems) => self.results.add_reference(
                &file.name,
                ReferenceRole::File,
                Some(file.inode),
                problems,
            ),
            Err(ClientError::NotFound { .. }) if file.inode.is_in_snapshots() => {
                return Err(ClientError::SnapshotGone { path: file.name.clone() });
            }
            // The file was deleted after it was listed, and cannot be restored any more.
            Err(ClientError::NotFound { .. }) => self.results.add_gone(),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Checks the references of a listing. Returns false if it has none.
    async fn check_references(&self, mut listing: ReferenceListing) -> Result<bool, ClientError> {
        let mut checks = FuturesUnordered::new();
        let mut has_any = false;

        while let Some(item) = listing.next().await? {
            has_any = true;
            checks.push(self.check_reference(item));
            if checks.len() >= FILES_VERIFIED_AT_ONCE {
                checks.next().await.transpose()?;
            }
        }
        while let Some(result) = checks.next().await {
            result?;
        }

        Ok(has_any)
    }

    /// Checks all blobs of an older version, trash item or the like, and records the result.
    async fn check_reference(&self, item: ListedReference) -> Result<(), ClientError> {
        let ListedReference { reference, copies, is_abandoned, may_read, .. } = &item;
        if !may_read {
            self.results.add_denied();
            return Ok(());
        }
        let Some(blobs) = self.client.tree().kept_blobs(&item).await? else {
            self.results.add_gone();
            return Ok(());
        };

        // `is_single_blob` makes the check expect `copies` replicas of each chunk. That does not
        // apply to open uploads, or to data that an operator has abandoned as lost.
        let is_single_blob =
            item.blob.is_some() && reference.role != ReferenceRole::Upload && !is_abandoned;
        let owner = Owner {
            inode: reference.id.inode(),
            copies: *copies,
            is_single_blob,
            is_abandoned: *is_abandoned,
        };

        let client = &self.client.context;
        let locator =
            owner.inode.map(|inode| BlobLocator::new(client, inode, blobs.clone()).into());
        let mut totals = CopyProblems::default();
        let mut checked_blobs = 0;
        for blob in &blobs {
            match self.check_once(owner, *blob, locator.as_ref()).await {
                // Skip a blob that is gone. The blobs of recently overwritten bytes expire one by
                // one.
                Err(error) if is_gone(&error) => {}
                problems => {
                    totals += problems?;
                    checked_blobs += 1;
                }
            }
        }

        // A reference whose blobs have all vanished counts as deleted. Overwritten (displaced)
        // bytes without any blob are not counted at all.
        if checked_blobs == 0 && !blobs.is_empty() {
            self.results.add_gone();
        } else if checked_blobs > 0 || reference.role != ReferenceRole::Displaced {
            self.results.add_reference(&reference.name, reference.role, owner.inode, totals);
        }
        Ok(())
    }

    /// Checks the blobs of one revision of a file.
    async fn check_revision(&self, file: &FileInfo) -> Result<CopyProblems, ClientError> {
        let client = &self.client.context;
        let revision = FileRevision::new(file.clone());
        let mut extents = revision.all_extents(client).await?;

        loop {
            match self.check_blobs(file, &extents).await {
                // Merging the file's extents may have replaced the blob, so retry if they have
                // changed.
                Err(error @ ClientError::NotFound { .. }) => {
                    let new_extents = list_all(client, file.revision()).await?;
                    if new_extents == extents {
                        return Err(error);
                    }
                    extents = new_extents;
                }
                result => return result,
            }
        }
    }

    /// Checks each blob that `extents` use, and adds up the problems.
    async fn check_blobs(
        &self,
        file: &FileInfo,
        extents: &[Extent],
    ) -> Result<CopyProblems, ClientError> {
        let blobs: BTreeMap<_, _> =
            extents.iter().map(|extent| (extent.blob, blob_of(extent))).collect();
        let locator =
            BlobLocator::new(&self.client.context, file.inode, blobs.values().copied()).into();

        let owner = Owner {
            inode: Some(file.inode),
            copies: file.replication,
            is_single_blob: file.extents <= 1,
            is_abandoned: false,
        };
        let mut problems = CopyProblems::default();
        let mut checks = FuturesUnordered::new();
        for blob in blobs.into_values() {
            checks.push(self.check_once(owner, blob, Some(&locator)));
            if checks.len() >= BLOBS_AT_ONCE
                && let Some(result) = checks.next().await
            {
                problems += result?;
            }
        }
        while let Some(result) = checks.next().await {
            problems += result?;
        }
        Ok(problems)
    }

    /// Checks all replicas of a blob, unless that was done for another reference.
    async fn check_once(
        &self,
        owner: Owner,
        blob: KeptBlob,
        locator: Option<&SharedLocator<'_>>,
    ) -> Result<CopyProblems, ClientError> {
        if owner.is_abandoned {
            // Do not cache this result for other references of the blob, because it leaves out the
            // lost chunks.
            return self.check_blob(owner, blob, locator).await;
        }

        // `check` runs only if the cell has no result yet. Concurrent callers wait for the first
        // one.
        let cell = self.cache_entry(blob.number);
        let mut is_cached = true;
        let check = || {
            is_cached = false;
            self.check_blob(owner, blob, locator)
        };
        let problems = *cell.get_or_try_init(check).await?;

        if is_cached {
            self.results.add_already_checked(blob.size);
        } else if problems == CopyProblems::default() {
            // Point to the shared result for intact blobs, to save memory.
            self.blobs.lock().insert(blob.number, Arc::clone(&self.intact));
        }
        Ok(problems)
    }

    /// Requests a page of a blob's current locations. An owner without an inode is an open upload.
    async fn locate(
        &self,
        owner: Owner,
        blob: BlobNumber,
        first: GroupIndex,
    ) -> Result<GroupPage, ClientError> {
        match owner.inode {
            Some(inode) => self.client.tree().locate_page(inode, blob, first).await,
            None => self.client.tree().locate_open(blob, first).await,
        }
    }

    /// Returns the cell for a blob's result, which is empty until the blob has been checked.
    fn cache_entry(&self, blob: BlobNumber) -> Arc<OnceCell<CopyProblems>> {
        let mut blobs = self.blobs.lock();
        let cell = Arc::clone(blobs.entry(blob).or_default());
        if blobs.len() > BLOBS_KNOWN_MAX {
            blobs.pop_first();
        }
        cell
    }

    /// Checks all replicas of one of `owner`'s blobs, several groups at once.
    ///
    /// An open upload has no `locator`.
    async fn check_blob(
        &self,
        owner: Owner,
        blob: KeptBlob,
        locator: Option<&SharedLocator<'_>>,
    ) -> Result<CopyProblems, ClientError> {
        let group_count =
            blob.chunk_size.chunk_count(blob.size).div_ceil(u64::from(CHUNKS_PER_GROUP));
        let mut problems = CopyProblems::default();
        let mut checks = FuturesUnordered::new();
        let mut next_group = 0;

        while u64::from(next_group) < group_count {
            let first = GroupIndex(next_group);
            let page = Arc::new(match locator {
                Some(locator) => locator.lock().await.locate(blob, first).await?,
                None => self.locate(owner, blob.number, first).await?,
            });
            if page.groups.is_empty() {
                return Err(ClientError::InvalidReply("a page of locations has no groups"));
            }

            for index in 0..page.groups.len() {
                let page = Arc::clone(&page);
                checks.push(async move {
                    self.check_group(owner, blob, &page, &page.groups[index]).await
                });
                if checks.len() >= GROUPS_AT_ONCE
                    && let Some(group) = checks.next().await
                {
                    problems += group?.problems();
                }
                next_group += 1;
            }
        }

        while let Some(group) = checks.next().await {
            problems += group?.problems();
        }

        Ok(problems)
    }

    /// Checks the replicas of one group, and adds them to the results.
    async fn check_group(
        &self,
        owner: Owner,
        blob: KeptBlob,
        page: &GroupPage,
        group: &GroupLocations,
    ) -> Result<CheckedGroup, ClientError> {
        if let Some(parity) = group.parity_group() {
            return self.check_stripes(owner, blob, page, group, &parity).await;
        }

        let holders = self.check_holders(blob, page, group).await;
        if holders.iter().any(CheckedHolder::has_missing) {
            // Locate the group again, because its replicas may have moved. This fails if they are
            // missing because the file was purged.
            let page = self.locate(owner, blob.number, group.group).await?;
            if let Some(new_group) = page.groups.first()
                && holders
                    .iter()
                    .all(|holder| holder.is_explained_by_moves(new_group, owner.copies))
            {
                return Box::pin(self.check_group(owner, blob, &page, new_group)).await;
            }
        }

        // For data that an operator has abandoned as lost, do not report the lost chunks as
        // problems.
        let length =
            |slot| blob.chunk_size.chunk_length(blob.size, u64::from(group.group.chunk(slot).0));
        let summary = if owner.is_abandoned {
            CheckedGroup::without_lost(group, holders, length)
        } else {
            CheckedGroup::new(group, owner.expected_replicas(), &holders, length)
        };
        self.results.add_group(&summary);
        Ok(summary)
    }

    /// Checks an erasure-coded group and its parity, and adds them to the results.
    async fn check_stripes(
        &self,
        owner: Owner,
        blob: KeptBlob,
        page: &GroupPage,
        data: &GroupLocations,
        parity: &GroupLocations,
    ) -> Result<CheckedGroup, ClientError> {
        let (data_holders, parity_holders) = tokio::join!(
            biased;
            self.check_holders(blob, page, data),
            self.check_holders(blob, page, parity),
        );
        let data = GroupReplies { locations: data, holders: data_holders };
        let parity = GroupReplies { locations: parity, holders: parity_holders };

        // Check again if the leader no longer lists any of the missing replicas, because then they
        // have only moved. A lost replica stays listed if it was the last one.
        if data.holders.iter().chain(&parity.holders).any(CheckedHolder::has_missing) {
            let page = self.locate(owner, blob.number, data.locations.group).await?;
            if let Some(new_group) = page.groups.first()
                && !data.lacks_replica_listed_in(new_group)
                && !parity.lacks_replica_listed_in(new_group)
            {
                return Box::pin(self.check_group(owner, blob, &page, new_group)).await;
            }
        }

        let summary =
            CheckedGroup::of_stripes(&data, &parity, owner.expected_replicas(), owner.is_abandoned);
        self.results.add_group(&summary);
        Ok(summary)
    }

    /// Asks all storage nodes that hold chunks of a group to check them, concurrently.
    async fn check_holders(
        &self,
        blob: KeptBlob,
        page: &GroupPage,
        group: &GroupLocations,
    ) -> Vec<CheckedHolder> {
        join_all(group.holders.iter().map(|holder| self.check_holder(blob, page, group, holder)))
            .await
    }

    /// Asks one storage node to check its replicas of a group's chunks.
    async fn check_holder(
        &self,
        blob: KeptBlob,
        page: &GroupPage,
        group: &GroupLocations,
        holder: &GroupHolder,
    ) -> CheckedHolder {
        // Find the node's address and read token, and its replicas as (slot in the group, epoch).
        let access = page
            .addresses
            .iter()
            .zip(&page.tokens)
            .find(|(address, _)| address.node == holder.node);
        // Skip a bad replica if its chunk has another one. It is counted as a replica to make.
        let has_replica = |slot| group.holders.iter().any(|other| other.held.has(slot));
        let replicas: Vec<_> = holder
            .worth_trying()
            .slots()
            .filter(|slot| holder.held.has(*slot) || !has_replica(*slot))
            .filter_map(|slot| Some((slot, group.chunks.get(slot as usize)?.epoch)))
            .collect();

        // Split the replicas into batches, to limit how much the node reads for one request.
        let chunk_bytes = blob.chunk_size.bytes();
        let batch_size = (COPY_CHECK_BYTES_MAX / chunk_bytes).max(1) as usize;
        let mut states = Vec::new();

        for batch in replicas.chunks(batch_size) {
            let reply = match access {
                Some((address, token)) => {
                    let copies = batch
                        .iter()
                        .map(|(slot, epoch)| RecordedCopy {
                            index: group.group.chunk(*slot),
                            epoch: *epoch,
                        })
                        .collect();
                    let request = CheckCopies { blob: group.blob, copies, token: *token };
                    let bytes =
                        chunk_bytes.saturating_mul(u32::try_from(batch.len()).unwrap_or(u32::MAX));
                    self.nodes.check(&self.client.context, *address, &request, bytes).await
                }
                // The leader sent no address for this node, so treat it as unreachable.
                None => Err(CallError::TimedOut),
            };

            // If the request failed, its replicas count as unchecked.
            let slots = batch.iter().map(|(slot, _)| *slot);
            match reply {
                Ok(batch_states) => states.extend(slots.zip(batch_states.into_iter().map(Some))),
                Err(_) => states.extend(slots.map(|slot| (slot, None))),
            }
        }

        CheckedHolder { node: holder.node, states }
    }
}
