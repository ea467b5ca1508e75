//! Verifies files and all other [references](ReferenceKind): checks every copy of every chunk.
//!
//! The client asks the metadata leader which storage nodes have copies, and asks each node to read its copies from its
//! disk. No chunk data is transferred. The nodes report damaged and missing copies to the metadata leader, and repair
//! replaces them.
//!
//! Files that are deleted or replaced meanwhile are verified too, as long as they can be restored.

mod nodes;
mod report;

pub use report::{AffectedFile, CopyCounts, CopyProblems, Verification, VerificationReport};

use crate::admin::references::ReferenceListing;
use crate::files::client::Client;
use crate::files::download::{FileRevision, list_all};
use crate::files::error::ClientError;
use dfs_core::id::{BlobNumber, ChunkIndex, GroupIndex, InodeId, NodeId};
use dfs_core::limit::{CHUNKS_PER_GROUP, COPY_CHECK_BYTES_MAX, FILES_VERIFIED_AT_ONCE};
use dfs_core::name::{FileName, NameBytes};
use dfs_core::refusal::Refusal;
use dfs_core::wire::chunk::{CheckCopies, CopyState, RecordedCopy};
use dfs_core::wire::metadata::{
    Extent, FileInfo, GroupHolder, GroupLocations, GroupPage, KeptBlob, ListedReference, ReferenceKind, ReferenceNames,
    ReferenceRole,
};
use dfs_transport::exchange::CallError;
use dfs_transport::lock::Mutex;
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use nodes::CheckingNodes;
use report::{CheckedGroup, CheckedHolder};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::OnceCell;

/// Maximum number of groups of the same blob that are checked at once. A group is up to 16 consecutive chunks.
const GROUPS_AT_ONCE: usize = 8;
/// Maximum number of blobs that a run remembers, so that it checks a blob of several files only once.
const BLOBS_KNOWN_MAX: usize = 1 << 20;

impl Client {
    /// Checks every copy of every chunk of a file. `results` gets the results while the check runs.
    ///
    /// # Errors
    /// The metadata leader does not respond. Copies that are damaged or cannot be checked are not errors.
    pub async fn verify(&self, file: &FileInfo, results: &Verification) -> Result<(), ClientError> {
        Run::new(self, results).check_file(file).await
    }

    /// Checks a file and its older versions. If no file has the name, it checks all other references with this name.
    ///
    /// # Errors
    /// The same as for [`Client::verify`], and [`ClientError::NotFound`] if nothing has the name.
    pub async fn verify_name(&self, name: &FileName, results: &Verification) -> Result<(), ClientError> {
        let run = Run::new(self, results);
        let others = self.tree().references(ReferenceNames { prefix: name.into(), is_whole: true });
        match self.tree().stat(name.clone()).await {
            Ok(file) => {
                run.check_file(&file).await?;
                run.check_references(others.only(|kind| kind == ReferenceKind::OlderVersion)).await.map(drop)
            }
            Err(missing @ ClientError::NotFound { .. }) => {
                run.check_references(others).await?.then_some(()).ok_or(missing)
            }
            Err(error) => Err(error),
        }
    }

    /// Checks every copy of every chunk of all references whose names begin with `prefix`. `results` gets the results while
    /// the check runs.
    ///
    /// # Errors
    /// The same as for [`Client::verify`].
    pub async fn verify_all(&self, prefix: impl Into<NameBytes>, results: &Verification) -> Result<(), ClientError> {
        let (run, prefix) = (Run::new(self, results), prefix.into());
        let (mut listing, mut checks) = (self.tree().list(prefix.clone()), FuturesUnordered::new());
        while let Some(file) = listing.next().await? {
            let run = &run;
            checks.push(async move { run.check_file(&file).await });
            if checks.len() >= FILES_VERIFIED_AT_ONCE {
                checks.next().await.transpose()?;
            }
        }
        while let Some(checked) = checks.next().await {
            checked?;
        }
        // Files come first, because one that is replaced meanwhile becomes another kind of reference.
        run.check_references(self.tree().references(ReferenceNames { prefix, is_whole: false })).await.map(drop)
    }
}

/// The reference whose blobs are being checked.
#[derive(Clone, Copy, Debug)]
struct Owner {
    /// Its file; absent for an open upload.
    inode: Option<InodeId>,
    /// The number of copies that it asks for.
    copies: u8,
    /// True if the reference consists of one blob. Otherwise its blobs can have other numbers of copies than `copies`.
    is_whole: bool,
    /// True if only its chunks with an intact copy are reported.
    is_given_up: bool,
}

/// Returns true if a request has failed because the reference no longer exists.
fn is_gone(error: &ClientError) -> bool {
    matches!(error, ClientError::NotFound { .. } | ClientError::Refused(Refusal::UploadGone))
}

/// One verification of one or more files.
struct Run<'a> {
    client: &'a Client,
    results: &'a Verification,
    nodes: CheckingNodes,
    /// What was found for each blob. Another file with the same blob waits for the result of the first one.
    blobs: Mutex<BTreeMap<BlobNumber, Arc<OnceCell<CopyProblems>>>>,
    /// The result for intact blobs, which takes no further memory.
    intact: Arc<OnceCell<CopyProblems>>,
}

impl<'a> Run<'a> {
    fn new(client: &'a Client, results: &'a Verification) -> Run<'a> {
        let intact = Arc::new(OnceCell::new_with(Some(CopyProblems::default())));
        Run { client, results, nodes: CheckingNodes::default(), blobs: Mutex::default(), intact }
    }

    async fn check_file(&self, file: &FileInfo) -> Result<(), ClientError> {
        match self.check_revision(file).await {
            Ok(problems) => self.results.add_reference(&file.name, ReferenceRole::File, Some(file.inode), problems),
            // The file was deleted after it was listed, and cannot be restored any more.
            Err(ClientError::NotFound { .. }) => self.results.add_gone(),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Checks the references of a listing. Returns false if it has none.
    async fn check_references(&self, mut listing: ReferenceListing) -> Result<bool, ClientError> {
        let (mut checks, mut has_any) = (FuturesUnordered::new(), false);
        while let Some(listed) = listing.next().await? {
            has_any = true;
            checks.push(self.check_reference(listed));
            if checks.len() >= FILES_VERIFIED_AT_ONCE {
                checks.next().await.transpose()?;
            }
        }
        while let Some(checked) = checks.next().await {
            checked?;
        }
        if listing.is_unsupported() {
            self.results.set_partial();
        }
        Ok(has_any)
    }

    async fn check_reference(&self, listed: ListedReference) -> Result<(), ClientError> {
        let ListedReference { reference, copies, is_given_up, may_read, .. } = &listed;
        if !may_read {
            self.results.add_denied();
            return Ok(());
        }
        let Some(blobs) = self.client.tree().kept_blobs(&listed).await? else {
            self.results.add_gone();
            return Ok(());
        };
        let is_whole = listed.blob.is_some() && reference.role != ReferenceRole::Upload && !is_given_up;
        let owner = Owner { inode: reference.id.inode(), copies: *copies, is_whole, is_given_up: *is_given_up };
        let (mut found, mut checked) = (CopyProblems::default(), 0);
        for blob in &blobs {
            match self.check_once(owner, *blob).await {
                // Displaced bytes expire one by one.
                Err(error) if is_gone(&error) => {}
                problems => {
                    found.add(&problems?);
                    checked += 1;
                }
            }
        }
        if checked == 0 && !blobs.is_empty() {
            self.results.add_gone();
        } else if checked > 0 || reference.role != ReferenceRole::Displaced {
            self.results.add_reference(&reference.name, reference.role, owner.inode, found);
        }
        Ok(())
    }

    async fn check_revision(&self, file: &FileInfo) -> Result<CopyProblems, ClientError> {
        let (client, revision) = (&self.client.context, FileRevision::new(file.clone()));
        let mut extents = revision.all_extents(client).await?;
        loop {
            match self.check_blobs(file, &extents).await {
                // A merge may have replaced the blob.
                Err(gone @ ClientError::NotFound { .. }) => {
                    let outdated = std::mem::replace(&mut extents, list_all(client, file.revision()).await?);
                    if outdated == extents {
                        return Err(gone);
                    }
                }
                checked => return checked,
            }
        }
    }

    async fn check_blobs(&self, file: &FileInfo, extents: &[Extent]) -> Result<CopyProblems, ClientError> {
        let used =
            |&Extent { blob: id, blob_size: size, chunk_size, .. }| (id, KeptBlob { number: id, size, chunk_size });
        let blobs: BTreeMap<BlobNumber, KeptBlob> = extents.iter().map(used).collect();
        let (copies, is_whole) = (file.replication, file.extents <= 1);
        let owner = Owner { inode: Some(file.inode), copies, is_whole, is_given_up: false };
        let mut found = CopyProblems::default();
        for blob in blobs.into_values() {
            found.add(&self.check_once(owner, blob).await?);
        }
        Ok(found)
    }

    /// Checks all copies of a blob, unless that was done for another reference.
    async fn check_once(&self, owner: Owner, blob: KeptBlob) -> Result<CopyProblems, ClientError> {
        if owner.is_given_up {
            // Do not cache this result for other references of the blob, because it leaves out the lost chunks.
            return self.check_blob(owner, blob).await;
        }
        let (cell, mut is_known) = (self.known(blob.number), true);
        let check = || {
            is_known = false;
            self.check_blob(owner, blob)
        };
        let checked = *cell.get_or_try_init(check).await?;
        if is_known {
            self.results.add_known(blob.size);
        } else if checked == CopyProblems::default() {
            self.blobs.lock().insert(blob.number, Arc::clone(&self.intact));
        }
        Ok(checked)
    }

    async fn locate(&self, owner: Owner, blob: BlobNumber, first: GroupIndex) -> Result<GroupPage, ClientError> {
        match owner.inode {
            Some(inode) => self.client.tree().locate_page(inode, blob, first).await,
            None => self.client.tree().locate_open(blob, first).await,
        }
    }

    /// Returns the result for a blob, which may not be there yet.
    fn known(&self, blob: BlobNumber) -> Arc<OnceCell<CopyProblems>> {
        let mut blobs = self.blobs.lock();
        let cell = Arc::clone(blobs.entry(blob).or_default());
        if blobs.len() > BLOBS_KNOWN_MAX {
            blobs.pop_first();
        }
        cell
    }

    /// Checks all copies of a blob, which `owner` keeps.
    async fn check_blob(&self, owner: Owner, blob: KeptBlob) -> Result<CopyProblems, ClientError> {
        let groups = blob.chunk_size.chunk_count(blob.size).div_ceil(u64::from(CHUNKS_PER_GROUP));
        let (mut found, mut checks, mut next) = (CopyProblems::default(), FuturesUnordered::new(), 0);
        while u64::from(next) < groups {
            let page = Arc::new(self.locate(owner, blob.number, GroupIndex(next)).await?);
            if page.groups.is_empty() {
                return Err(ClientError::InvalidReply("a page of locations has no groups"));
            }
            for place in 0..page.groups.len() {
                let page = Arc::clone(&page);
                checks.push(async move { self.check_group(owner, blob, &page, &page.groups[place]).await });
                if checks.len() >= GROUPS_AT_ONCE
                    && let Some(group) = checks.next().await
                {
                    found.add(&group?.problems());
                }
                next += 1;
            }
        }
        while let Some(group) = checks.next().await {
            found.add(&group?.problems());
        }
        Ok(found)
    }

    async fn check_group(
        &self,
        owner: Owner,
        blob: KeptBlob,
        page: &GroupPage,
        group: &GroupLocations,
    ) -> Result<CheckedGroup, ClientError> {
        if let Some(parity) = group.parity_group() {
            return self.check_stripes(owner, blob, page, [group, &parity]).await;
        }
        let holders = self.check_holders(blob, page, group).await;
        let mut states = holders.iter().flat_map(|holder| &holder.states);
        if states.any(|(_, state)| *state == Some(CopyState::Missing)) {
            // Fails if the file was deleted for good meanwhile. Its copies are then missing for that reason.
            let page = self.locate(owner, blob.number, group.group).await?;
            // A copy has moved if the chunk now has enough others.
            let now = page.groups.first().map_or(&[][..], |group| &group.holders);
            let has_moved = |node, slot| {
                let mut holders = now.iter().filter(|holder| holder.held.has(slot));
                holders.clone().count() >= usize::from(owner.copies) && holders.all(|holder| holder.node != node)
            };
            let is_fine = |holder: &CheckedHolder| {
                holder.states.iter().all(|(slot, state)| match state {
                    Some(CopyState::Missing) => has_moved(holder.node, *slot),
                    state => matches!(state, None | Some(CopyState::Intact { .. })),
                })
            };
            if holders.iter().all(is_fine)
                && let Some(group) = page.groups.first()
            {
                return Box::pin(self.check_group(owner, blob, &page, group)).await;
            }
        }
        let length = |slot| blob.chunk_size.chunk_length(blob.size, u64::from(group.group.chunk(slot).0));
        let checked = match owner.is_given_up {
            true => CheckedGroup::without_lost(group, holders, length),
            false => CheckedGroup::new(group, if owner.is_whole { owner.copies } else { 0 }, &holders, length),
        };
        self.results.add_group(&checked);
        Ok(checked)
    }

    /// Checks a group and its parity. If copies are missing because the group has changed meanwhile, checks it again.
    async fn check_stripes(
        &self,
        owner: Owner,
        blob: KeptBlob,
        page: &GroupPage,
        groups @ [data, parity]: [&GroupLocations; 2],
    ) -> Result<CheckedGroup, ClientError> {
        let holders: [_; 2] =
            tokio::join!(biased; self.check_holders(blob, page, data), self.check_holders(blob, page, parity)).into();
        let missing = holders.iter().zip(groups).flat_map(|(holders, group)| {
            let states = holders.iter().flat_map(|holder| holder.states.iter().map(move |state| (holder.node, state)));
            states
                .filter(|(_, (_, state))| *state == Some(CopyState::Missing))
                .map(|(node, (slot, _))| (group.group.chunk(*slot), node))
        });
        let missing = Vec::from_iter(missing);
        if !missing.is_empty() {
            let page = self.locate(owner, blob.number, data.group).await?;
            // Check again only if the leader lists none of the missing copies any more. A lost copy stays listed if it was the last one.
            let has_moved = |now: &GroupLocations, (chunk, node): (ChunkIndex, NodeId)| {
                let holders =
                    if now.parity.is_none() && chunk.group().is_parity() { &[] } else { now.holders_beside(chunk) };
                holders.iter().all(|holder| holder.node != node || !holder.worth_trying().has(chunk.slot()))
            };
            if let Some(now) = page.groups.first().filter(|now| missing.iter().all(|copy| has_moved(now, *copy))) {
                return Box::pin(self.check_group(owner, blob, &page, now)).await;
            }
        }
        let checked = CheckedGroup::of_stripes(
            groups,
            if owner.is_whole { owner.copies } else { 0 },
            &holders,
            owner.is_given_up,
        );
        self.results.add_group(&checked);
        Ok(checked)
    }

    async fn check_holders(&self, blob: KeptBlob, page: &GroupPage, group: &GroupLocations) -> Vec<CheckedHolder> {
        join_all(group.holders.iter().map(|holder| self.check_holder(blob, page, group, holder))).await
    }

    /// Asks one storage node to check its copies of a group's chunks.
    async fn check_holder(
        &self,
        blob: KeptBlob,
        page: &GroupPage,
        group: &GroupLocations,
        holder: &GroupHolder,
    ) -> CheckedHolder {
        let mut checked = CheckedHolder { node: holder.node, states: Vec::new() };
        let access = page.addresses.iter().zip(&page.tokens).find(|(address, _)| address.node == holder.node);
        let held =
            holder.worth_trying().slots().filter_map(|slot| Some((slot, group.chunks.get(slot as usize)?.epoch)));
        let held: Vec<_> = held.collect();
        let chunk_bytes = blob.chunk_size.bytes();
        for held in held.chunks((COPY_CHECK_BYTES_MAX / chunk_bytes).max(1) as usize) {
            let copies =
                held.iter().map(|(slot, epoch)| RecordedCopy { index: group.group.chunk(*slot), epoch: *epoch });
            let asked = match access {
                Some((address, token)) => {
                    let request = CheckCopies { blob: group.blob, copies: copies.collect(), token: *token };
                    let bytes = chunk_bytes.saturating_mul(u32::try_from(held.len()).unwrap_or(u32::MAX));
                    self.nodes.check(&self.client.context, *address, &request, bytes).await
                }
                None => Err(CallError::TimedOut),
            };
            let states = asked.map_or_else(|_| vec![None; held.len()], |states| states.into_iter().map(Some).collect());
            checked.states.extend(held.iter().map(|(slot, _)| *slot).zip(states));
        }
        checked
    }
}
