//! Steps that check where the metadata lists the replicas of chunks.

use super::operation::CONCURRENCY;
use super::{Nodes, Stage, eventually, require};
use crate::check::history::Outcome;
use crate::check::verdict::AnyError;
use crate::workload::checked_user::UploadMode;
use dfs_client::{CopyCounts, FileInfo, Verification, VerificationReport};
use dfs_core::limit::CHUNKS_PER_GROUP;
use dfs_core::types::id::{BlobNumber, Epoch, GroupIndex, NodeId};
use dfs_core::types::name::FileName;
use dfs_core::wire::metadata::GroupLocations;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use std::time::Duration;
use tokio::time::Instant;

/// The replicas of one chunk, as the metadata lists them.
pub(super) struct ChunkCopies {
    /// The nodes that have a replica, sorted by node id.
    pub(super) held: Vec<NodeId>,
    /// The nodes whose replica was read back and checked.
    verified: Vec<NodeId>,
    /// The placement epoch, which increases each time new nodes are chosen for the chunk.
    epoch: Epoch,
}

impl ChunkCopies {
    /// Returns the replicas of each chunk in a group.
    fn of_group(group: &GroupLocations) -> impl Iterator<Item = ChunkCopies> {
        // A chunk's slot is its position in the group. Each holder lists the slots that it stores.
        (0..).zip(&group.chunks).map(|(slot, chunk)| {
            let mut holders: Vec<_> =
                group.holders.iter().filter(|holder| holder.held.has(slot)).collect();
            holders.sort_by_key(|holder| holder.node);

            let verified =
                holders.iter().filter(|holder| holder.verified.has(slot)).map(|holder| holder.node);
            ChunkCopies {
                verified: verified.collect(),
                held: holders.iter().map(|holder| holder.node).collect(),
                epoch: chunk.epoch,
            }
        })
    }

    /// Returns the number of replicas that are not on `nodes`.
    pub(super) fn count_without(&self, nodes: &[NodeId]) -> usize {
        self.held.iter().filter(|node| !nodes.contains(node)).count()
    }
}

impl Stage<'_> {
    /// Returns the replicas of each chunk of an uploaded file.
    pub(super) async fn locate(&self, name: &str) -> Result<Vec<ChunkCopies>, AnyError> {
        let client = self.observer();
        let info = client.tree().stat(FileName::new(name)?).await?;
        let chunk_count = info.chunk_size.chunk_count(info.size);

        let mut chunks: Vec<ChunkCopies> = Vec::new();
        while (chunks.len() as u64) < chunk_count {
            let next_group = GroupIndex(u32::try_from(chunks.len())? / CHUNKS_PER_GROUP);
            let page = client
                .tree()
                .locate_page(info.inode, info.blob.ok_or("the file has extents")?, next_group)
                .await?;
            chunks.extend(page.groups.iter().flat_map(ChunkCopies::of_group));
        }

        Ok(chunks)
    }

    /// Returns the blob of an uploaded file that is not empty.
    pub(super) async fn blob_of(&self, name: &str) -> Result<BlobNumber, AnyError> {
        Ok(self
            .observer()
            .tree()
            .stat(FileName::new(name)?)
            .await?
            .blob
            .ok_or("the file is not one blob")?)
    }

    /// Returns the replicas of the first chunk of each file.
    pub(super) async fn locate_first(
        &self,
        files: &[FileInfo],
    ) -> Result<Vec<ChunkCopies>, AnyError> {
        let lookups = stream::iter(files).map(async |file| {
            let blob = file.blob.ok_or("the file is not one blob")?;
            let page = self.observer().tree().locate_page(file.inode, blob, GroupIndex(0)).await?;
            page.groups
                .iter()
                .flat_map(ChunkCopies::of_group)
                .next()
                .ok_or_else(|| AnyError::from("the file is empty"))
        });

        lookups.buffered(CONCURRENCY).try_collect().await
    }

    /// Waits until each chunk of a file has at least this many replicas.
    pub async fn expect_copies(&self, name: &str, copies: usize) {
        let has_enough_replicas = async || {
            let chunks = self.locate(name).await.ok()?;
            chunks.iter().all(|chunk| chunk.held.len() >= copies).then_some(())
        };

        self.step(
            format_args!("{name} has {copies} copies of each chunk"),
            eventually(has_enough_replicas),
        )
        .await;
    }

    /// Returns the current version of a file.
    pub async fn current_version(&self, name: &str) -> FileInfo {
        let stat = async { Ok(self.observer().tree().stat(FileName::new(name)?).await?) };
        self.step(format_args!("{name} exists"), stat).await
    }

    /// Verifies every replica of a file version, and requires that `is_expected` accepts the
    /// report.
    ///
    /// `description` names the expected result in the trace.
    pub async fn expect_verified(
        &self,
        file: &FileInfo,
        description: &str,
        is_expected: impl Fn(&VerificationReport) -> bool,
    ) {
        let check = async {
            let results = Verification::default();
            self.user.user.client().verify(file, &results).await?;
            let report = results.report();
            require(is_expected(&report), || format!("{report:?}"))
        };

        self.step(format_args!("verify {}: {description}", file.name), check).await;
    }

    /// Verifies a file, and requires that `damaged` replicas are damaged and all others are intact.
    ///
    /// The file must have three replicas of each chunk.
    pub async fn expect_damaged(&self, name: &str, damaged: u64) {
        let file = self.current_version(name).await;
        let is_expected = |report: &VerificationReport| {
            let CopyCounts { intact, damaged: damaged_count, missing, unchecked, .. } =
                report.copies();
            report.chunks > 0
                && damaged_count == damaged
                && intact == 3 * report.chunks - damaged
                && missing + unchecked == 0
        };

        self.expect_verified(&file, &format!("{damaged} copies are damaged"), is_expected).await;
    }

    /// Waits until each chunk of a file has exactly `copies` replicas, and none on `without`.
    ///
    /// If repair has copied a chunk, all replicas of that chunk must be verified.
    pub async fn expect_repaired(
        &self,
        name: &str,
        copies: usize,
        without: impl Into<Option<Nodes>>,
    ) {
        let without = without.into();
        let wait = async {
            let excluded_nodes = match without {
                Some(nodes) => self.find(nodes).await?,
                None => Vec::new(),
            };

            let is_repaired = |chunk: &ChunkCopies| {
                // Only repair verifies replicas, so a chunk that it never copied has no verified
                // ones.
                let is_verified = chunk.verified.is_empty() || chunk.verified == chunk.held;
                let uses_excluded_node =
                    excluded_nodes.iter().any(|node| chunk.held.contains(&node.id));
                chunk.held.len() == copies && is_verified && !uses_excluded_node
            };
            eventually(async || self.locate(name).await.ok()?.iter().all(is_repaired).then_some(()))
                .await
        };

        self.step(format_args!("{name} is repaired to {copies} copies of each chunk"), wait).await;
    }

    /// Requires that no chunk of a file has more than `copies` replicas.
    pub async fn expect_copies_at_most(&self, name: &str, copies: usize) {
        let check = async {
            let chunks = self.locate(name).await?;
            let highest_count = chunks.iter().map(|chunk| chunk.held.len()).max().unwrap_or(0);
            require(highest_count <= copies, || format!("a chunk has {highest_count} replicas"))
        };

        self.step(format_args!("{name} has at most {copies} copies of each chunk"), check).await;
    }

    /// Requires that few files in `prefix` had to switch storage nodes during their upload.
    ///
    /// At most `percent_max` percent of the files may have done so.
    pub async fn expect_failover_percent_at_most(&self, prefix: &str, percent_max: usize) {
        let check = async {
            let mut files = 0;
            let mut moved_files = 0;
            let mut listing = self.observer().tree().list(format!("{prefix}/"));
            while let Some(info) = listing.next().await? {
                files += 1;
                if !self.has_first_placement(&info.name.to_string()).await? {
                    moved_files += 1;
                }
            }

            let is_within_limit = files > 0 && moved_files * 100 <= files * percent_max;
            require(is_within_limit, || {
                format!("{moved_files} of {files} files needed a new placement")
            })
        };

        self.step(format_args!("files below {prefix} are where they were placed first"), check)
            .await;
    }

    /// Uploads files one after the other, and checks how long each upload takes.
    ///
    /// An upload may take `normal_limit` if it keeps its first placement, and `failover_limit` if
    /// it needs a new one. At least one upload must keep its first placement.
    pub async fn upload_one_by_one(
        &self,
        prefix: &str,
        count: u64,
        bytes: u64,
        normal_limit: Duration,
        failover_limit: Duration,
    ) {
        let uploads = async {
            let mut any_kept_placement = false;
            for number in 0..count {
                let name = format!("{prefix}/{number}");
                let start = Instant::now();
                let result = self
                    .user
                    .upload(&FileName::new(name.as_str())?, bytes, UploadMode::Plain)
                    .await?;
                let elapsed = start.elapsed();
                require(result.outcome == Outcome::Done, || result.message)?;

                let kept_placement = self.has_first_placement(&name).await?;
                let limit = if kept_placement { normal_limit } else { failover_limit };
                require(elapsed <= limit, || format!("{name} took {elapsed:?}, not {limit:?}"))?;
                any_kept_placement |= kept_placement;
            }

            require(any_kept_placement, || "all files were moved".to_owned())
        };

        self.step(format_args!("upload {count} files below {prefix} one by one"), uploads).await;
    }

    /// Returns true if all chunks of a file are on the nodes that were first chosen for them.
    async fn has_first_placement(&self, name: &str) -> Result<bool, AnyError> {
        Ok(self.locate(name).await?.iter().all(|chunk| chunk.epoch == Epoch::FIRST))
    }
}
