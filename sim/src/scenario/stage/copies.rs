//! Steps that check on which nodes the metadata lists copies of chunks.

use super::operation::CONCURRENCY;
use super::{Nodes, Stage, eventually, require};
use crate::check::history::Outcome;
use crate::check::verdict::AnyError;
use crate::workload::checked_user::UploadMode;
use dfs_client::{CopyCounts, FileInfo, Verification, VerificationReport};
use dfs_core::id::{BlobNumber, Epoch, GroupIndex, NodeId};
use dfs_core::limit::CHUNKS_PER_GROUP;
use dfs_core::name::FileName;
use dfs_core::wire::metadata::GroupLocations;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use std::time::Duration;
use tokio::time::Instant;

/// The copies of one chunk, as the metadata lists them.
pub(super) struct ChunkCopies {
    /// The nodes that have a copy, sorted by node id.
    pub(super) held: Vec<NodeId>,
    /// The nodes whose copy was read back and checked.
    verified: Vec<NodeId>,
    /// The epoch of the chunk: it increases each time new nodes are chosen to store the chunk.
    epoch: Epoch,
}

impl ChunkCopies {
    fn of_group(group: &GroupLocations) -> impl Iterator<Item = ChunkCopies> {
        (0..).zip(&group.chunks).map(|(slot, chunk)| {
            let mut holders: Vec<_> = group.holders.iter().filter(|holder| holder.held.has(slot)).collect();
            holders.sort_by_key(|holder| holder.node);
            let verified = holders.iter().filter(|holder| holder.verified.has(slot)).map(|holder| holder.node);
            ChunkCopies {
                verified: verified.collect(),
                held: holders.iter().map(|holder| holder.node).collect(),
                epoch: chunk.epoch,
            }
        })
    }

    /// Returns the number of copies that are not on `nodes`.
    pub(super) fn count_without(&self, nodes: &[NodeId]) -> usize {
        self.held.iter().filter(|node| !nodes.contains(node)).count()
    }
}

impl Stage<'_> {
    /// Returns the copies of each chunk of an uploaded file.
    pub(super) async fn locate(&self, name: &str) -> Result<Vec<ChunkCopies>, AnyError> {
        let client = self.observer();
        let info = client.tree().stat(FileName::new(name)?).await?;
        let count = info.chunk_size.chunk_count(info.size);
        let mut chunks: Vec<ChunkCopies> = Vec::new();
        while (chunks.len() as u64) < count {
            let next = GroupIndex(u32::try_from(chunks.len())? / CHUNKS_PER_GROUP);
            let page = client.tree().locate_page(info.inode, info.blob.ok_or("the file has extents")?, next).await?;
            chunks.extend(page.groups.iter().flat_map(ChunkCopies::of_group));
        }
        Ok(chunks)
    }

    /// Returns the blob of an uploaded file that is not empty.
    pub(super) async fn blob_of(&self, name: &str) -> Result<BlobNumber, AnyError> {
        Ok(self.observer().tree().stat(FileName::new(name)?).await?.blob.ok_or("the file is not one blob")?)
    }

    /// Returns the copies of the first chunk of each file.
    pub(super) async fn locate_first(&self, files: &[FileInfo]) -> Result<Vec<ChunkCopies>, AnyError> {
        let located = stream::iter(files).map(async |file| {
            let blob = file.blob.ok_or("the file is not one blob")?;
            let page = self.observer().tree().locate_page(file.inode, blob, GroupIndex(0)).await?;
            page.groups.iter().flat_map(ChunkCopies::of_group).next().ok_or_else(|| AnyError::from("the file is empty"))
        });
        located.buffered(CONCURRENCY).try_collect().await
    }

    /// Waits until each chunk of a file has at least this many copies.
    pub async fn expect_copies(&self, name: &str, copies: usize) {
        let enough = async || {
            let chunks = self.locate(name).await.ok()?;
            chunks.iter().all(|chunk| chunk.held.len() >= copies).then_some(())
        };
        self.step(format_args!("{name} has {copies} copies of each chunk"), eventually(enough)).await;
    }

    /// Returns the present version of a file.
    pub async fn present_version(&self, name: &str) -> FileInfo {
        let found = async { Ok(self.observer().tree().stat(FileName::new(name)?).await?) };
        self.step(format_args!("{name} exists"), found).await
    }

    /// Lets the storage nodes check every copy of a file version. Requires the result that `words` describe.
    pub async fn expect_verified(&self, file: &FileInfo, words: &str, is_right: impl Fn(&VerificationReport) -> bool) {
        let checked = async {
            let results = Verification::default();
            self.user.user.client().verify(file, &results).await?;
            let report = results.report();
            require(is_right(&report), || format!("{report:?}"))
        };
        self.step(format_args!("verify {}: {words}", file.name), checked).await;
    }

    /// Lets the storage nodes check every copy of a file with three copies of each chunk. Requires that this number of
    /// copies is damaged, and that all others are intact.
    pub async fn expect_damaged(&self, name: &str, damaged: u64) {
        let file = self.present_version(name).await;
        let is_right = |report: &VerificationReport| {
            let CopyCounts { intact, damaged: found, missing, unchecked, .. } = report.copies();
            report.chunks > 0 && (found, intact, missing + unchecked) == (damaged, 3 * report.chunks - damaged, 0)
        };
        self.expect_verified(&file, &format!("{damaged} copies are damaged"), is_right).await;
    }

    /// Waits until each chunk of a file has exactly `copies` copies, and none on the nodes `without`. If repair has
    /// made copies of a chunk, all copies of that chunk must have been read back and checked.
    pub async fn expect_repaired(&self, name: &str, copies: usize, without: impl Into<Option<Nodes>>) {
        let without = without.into();
        let repaired = async {
            let nodes = match without {
                Some(nodes) => self.find(nodes).await?,
                None => Vec::new(),
            };
            let is_repaired = |chunk: &ChunkCopies| {
                let is_verified = chunk.verified.is_empty() || chunk.verified == chunk.held;
                chunk.held.len() == copies && is_verified && !nodes.iter().any(|node| chunk.held.contains(&node.id))
            };
            eventually(async || self.locate(name).await.ok()?.iter().all(is_repaired).then_some(())).await
        };
        self.step(format_args!("{name} is repaired to {copies} copies of each chunk"), repaired).await;
    }

    /// Requires that no chunk of a file has more than `copies` copies.
    pub async fn expect_copies_at_most(&self, name: &str, copies: usize) {
        let few = async {
            let chunks = self.locate(name).await?;
            let most = chunks.iter().map(|chunk| chunk.held.len()).max().unwrap_or(0);
            require(most <= copies, || format!("a chunk has {most} copies"))
        };
        self.step(format_args!("{name} has at most {copies} copies of each chunk"), few).await;
    }

    /// Checks the files `prefix/…`. At most `percent_max` percent of them may have been written to other nodes than
    /// those first chosen.
    pub async fn expect_settled(&self, prefix: &str, percent_max: usize) {
        let settled = async {
            let (mut files, mut moved) = (0, 0);
            let mut listing = self.observer().tree().list(format!("{prefix}/"));
            while let Some(info) = listing.next().await? {
                files += 1;
                moved += usize::from(!self.is_settled(&info.name.to_string()).await?);
            }
            require(files > 0 && moved * 100 <= files * percent_max, || format!("{moved} of {files} files are not"))
        };
        self.step(format_args!("files below {prefix} are where they were placed first"), settled).await;
    }

    /// Uploads files one after the other. An upload may take `settled` if the file is written to the nodes that were
    /// first chosen, and `moved` if not. At least one file must be written to the nodes that were first chosen.
    pub async fn upload_one_by_one(&self, prefix: &str, count: u64, bytes: u64, settled: Duration, moved: Duration) {
        let uploaded = async {
            let mut any_settled = false;
            for number in 0..count {
                let name = format!("{prefix}/{number}");
                let began = Instant::now();
                let ended = self.user.upload(&FileName::new(name.as_str())?, bytes, UploadMode::Plain).await?;
                let took = began.elapsed();
                require(ended.outcome == Outcome::Done, || ended.message)?;
                let is_settled = self.is_settled(&name).await?;
                let limit = if is_settled { settled } else { moved };
                require(took <= limit, || format!("{name} took {took:?}, not {limit:?}"))?;
                any_settled |= is_settled;
            }
            require(any_settled, || "all files were moved".to_owned())
        };
        self.step(format_args!("upload {count} files below {prefix} one by one"), uploaded).await;
    }

    /// True if all chunks of a file are on the nodes that were first chosen.
    async fn is_settled(&self, name: &str) -> Result<bool, AnyError> {
        Ok(self.locate(name).await?.iter().all(|chunk| chunk.epoch == Epoch::FIRST))
    }
}
