//! Verifies files: checks every copy of every chunk.
//!
//! The client asks the metadata leader which storage nodes have copies, and asks each node to read its copies from its
//! disk. No chunk data is transferred. The nodes report damaged and missing copies to the metadata leader, and repair
//! replaces them.
//!
//! Files that are deleted or replaced meanwhile are verified too, as long as they can be restored.

mod nodes;
mod report;

pub use report::{AffectedFile, CopyCounts, CopyProblems, Verification, VerificationReport};

use crate::client::Client;
use crate::error::ClientError;
use dfs_core::id::{FileId, GroupIndex};
use dfs_core::limit::{CHUNKS_PER_GROUP, COPY_CHECK_BYTES_MAX, FILES_VERIFIED_AT_ONCE};
use dfs_core::unit::ChunkSize;
use dfs_core::wire::chunk::{CheckCopies, CopyState, RecordedCopy};
use dfs_core::wire::metadata::{Extent, FileInfo, GroupHolder, GroupLocations, GroupPage};
use dfs_transport::exchange::CallError;
use dfs_transport::lock::Mutex;
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use nodes::CheckingNodes;
use report::{CheckedGroup, CheckedHolder};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::OnceCell;

/// Maximum number of groups of the same content that are checked at once. A group is up to 16 consecutive chunks.
const GROUPS_AT_ONCE: usize = 8;
/// Maximum number of contents that a run remembers, so that it checks content of several files only once.
const CONTENTS_KNOWN_MAX: usize = 1 << 20;

impl Client {
    /// Checks every copy of every chunk of a file. `results` gets the results while the check runs.
    ///
    /// # Errors
    /// The metadata leader does not respond. Copies that are damaged or cannot be checked are not errors.
    pub async fn verify(&self, file: &FileInfo, results: &Verification) -> Result<(), ClientError> {
        Run::new(self, results).check_file(file).await
    }

    /// Checks every copy of every chunk of all files whose names begin with `prefix`. `results` gets the results while
    /// the check runs.
    ///
    /// # Errors
    /// The same as for [`Client::verify`].
    pub async fn verify_all(&self, prefix: impl Into<String>, results: &Verification) -> Result<(), ClientError> {
        let run = Run::new(self, results);
        let (mut listing, mut checks) = (self.tree().list(prefix), FuturesUnordered::new());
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
        Ok(())
    }
}

/// Bytes that were uploaded together. Copies and files with appended bytes use the content of other files.
#[derive(Clone, Copy, Debug)]
struct Content {
    id: FileId,
    size: u64,
    chunk_size: ChunkSize,
}

/// One verification of one or more files.
struct Run<'a> {
    client: &'a Client,
    results: &'a Verification,
    nodes: CheckingNodes,
    /// What was found for each content. Another file with the same content waits for the result of the first one.
    contents: Mutex<BTreeMap<FileId, Arc<OnceCell<CopyProblems>>>>,
    /// The result for intact content, which takes no further memory.
    intact: Arc<OnceCell<CopyProblems>>,
}

impl<'a> Run<'a> {
    fn new(client: &'a Client, results: &'a Verification) -> Run<'a> {
        let intact = Arc::new(OnceCell::new_with(Some(CopyProblems::default())));
        Run { client, results, nodes: CheckingNodes::default(), contents: Mutex::default(), intact }
    }

    async fn check_file(&self, file: &FileInfo) -> Result<(), ClientError> {
        match self.check_contents(file).await {
            Ok(problems) => self.results.add_file(file, problems),
            // The file was deleted after it was listed, and cannot be restored any more.
            Err(ClientError::NotFound { .. }) => self.results.add_gone(),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    async fn check_contents(&self, file: &FileInfo) -> Result<CopyProblems, ClientError> {
        let mut contents = BTreeMap::new();
        if file.extents == 0 {
            let content = Content { id: file.file, size: file.size, chunk_size: file.chunk_size };
            contents.insert(file.file, content);
        } else {
            for Extent { content: id, content_size: size, chunk_size, .. } in
                self.client.tree().extents(file.file).await?.extents
            {
                contents.insert(id, Content { id, size, chunk_size });
            }
        }
        let mut found = CopyProblems::default();
        for content in contents.into_values() {
            let cell = self.known(content.id);
            let mut is_known = true;
            let check = || {
                is_known = false;
                self.check_content(file, content)
            };
            let checked = *cell.get_or_try_init(check).await?;
            if is_known {
                self.results.add_known(content.size);
            } else if checked == CopyProblems::default() {
                self.contents.lock().insert(content.id, Arc::clone(&self.intact));
            }
            found.add(&checked);
        }
        Ok(found)
    }

    /// Returns the result for some content, which may not be there yet.
    fn known(&self, content: FileId) -> Arc<OnceCell<CopyProblems>> {
        let mut contents = self.contents.lock();
        let cell = Arc::clone(contents.entry(content).or_default());
        if contents.len() > CONTENTS_KNOWN_MAX {
            contents.pop_first();
        }
        cell
    }

    /// Checks all copies of some content, which `file` uses.
    async fn check_content(&self, file: &FileInfo, content: Content) -> Result<CopyProblems, ClientError> {
        let groups = content.chunk_size.chunk_count(content.size).div_ceil(u64::from(CHUNKS_PER_GROUP));
        let (mut found, mut checks, mut next) = (CopyProblems::default(), FuturesUnordered::new(), 0);
        while u64::from(next) < groups {
            let page = Arc::new(self.client.tree().locate_page(file.file, content.id, GroupIndex(next)).await?);
            if page.groups.is_empty() {
                return Err(ClientError::InvalidReply("a page of locations has no groups"));
            }
            for place in 0..page.groups.len() {
                let page = Arc::clone(&page);
                checks.push(async move { self.check_group(file, content, &page, &page.groups[place]).await });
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
        file: &FileInfo,
        content: Content,
        page: &GroupPage,
        group: &GroupLocations,
    ) -> Result<CheckedGroup, ClientError> {
        let holders = group.holders.iter().map(|holder| self.check_holder(content, page, group, holder));
        let holders = join_all(holders).await;
        let mut states = holders.iter().flat_map(|holder| &holder.states);
        if states.any(|(_, state)| *state == Some(CopyState::Missing)) {
            // Fails if the file was deleted for good meanwhile. Its copies are then missing for that reason.
            let page = self.client.tree().locate_page(file.file, content.id, group.group).await?;
            // A copy has moved if the chunk now has enough others.
            let now = page.groups.first().map_or(&[][..], |group| &group.holders);
            let has_moved = |node, slot| {
                let mut holders = now.iter().filter(|holder| holder.held.has(slot));
                holders.clone().count() >= usize::from(file.replication) && holders.all(|holder| holder.node != node)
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
                return Box::pin(self.check_group(file, content, &page, group)).await;
            }
        }
        let length = |slot| content.chunk_size.chunk_length(content.size, u64::from(group.group.chunk(slot).0));
        // The contents of a file with several extents can have other numbers of copies.
        let replication = if file.extents <= 1 { file.replication } else { 0 };
        let checked = CheckedGroup::new(group, replication, &holders, length);
        self.results.add_group(&checked);
        Ok(checked)
    }

    /// Asks one storage node to check its copies of a group's chunks.
    async fn check_holder(
        &self,
        content: Content,
        page: &GroupPage,
        group: &GroupLocations,
        holder: &GroupHolder,
    ) -> CheckedHolder {
        let mut checked = CheckedHolder { node: holder.node, states: Vec::new() };
        let access = page.addresses.iter().zip(&page.tokens).find(|(address, _)| address.node == holder.node);
        let held =
            holder.worth_trying().slots().filter_map(|slot| Some((slot, group.chunks.get(slot as usize)?.epoch)));
        let held: Vec<_> = held.collect();
        let chunk_bytes = content.chunk_size.bytes();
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
