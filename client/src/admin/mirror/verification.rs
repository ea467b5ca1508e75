//! Compares the checkpoint of a target with its snapshot at the source. It lists both in full, so it also detects bugs in snapshot diffs.

use super::equality::{FilePair, at_both};
use super::round::{RoundProgress, source_snapshots, with_id};
use super::walk::TRANSFERS_BYTES_MAX;
use super::{MirrorError, Mirrors};
use crate::files::client::Client;
use crate::files::error::{ClientError, Subject};
use crate::files::tree::Tree;
use dfs_core::id::{InodeId, Revision};
use dfs_core::limit::LIST_PAGE_MAX;
use dfs_core::name::NameBytes;
use dfs_core::range::FileSpan;
use dfs_core::time::WallTime;
use dfs_core::wire::metadata::{
    AdvanceMirror, FileInfo, ListEntry, ListInSnapshot, MirrorRefusal, OpenInSnapshot, RoundStep,
};
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use tokio::sync::Semaphore;

/// The number of pages and files that are compared at once.
const STEPS_IN_FLIGHT: usize = 64;
/// The number of files in a sample, on average.
const SAMPLED_FILES: u64 = 1000;
/// The number of bytes that are read from each sampled file.
const SAMPLED_BYTES: u64 = 1 << 20;
/// Maximum number of differences that are listed by name.
const NAMED_MAX: usize = 1000;

/// Which bytes a verification reads at both sites.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ComparedBytes {
    /// A random MiB of each of about a thousand random files.
    Sample,
    /// All bytes of all files.
    All,
}

/// The result of a verification.
#[derive(Clone, Debug)]
pub struct MirrorVerification {
    /// When the snapshot was taken at the source.
    pub time: WallTime,
    /// The number of names that differ. Those below a missing or surplus directory are not counted.
    pub differences: u64,
    /// The first thousand of them that were found, sorted.
    pub named: Vec<(NameBytes, MirrorDifference)>,
}

/// How a name at the target differs from the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum MirrorDifference {
    #[error("missing")]
    Missing,
    #[error("not at the source")]
    Surplus,
    #[error("other attributes")]
    Attributes,
    #[error("other hard links")]
    Links,
    #[error("other bytes")]
    Bytes,
}

/// What remains to be compared. Pairs have the source first.
enum Step {
    /// The names in a directory after this one. The path is empty, or ends with a slash.
    Page { directories: [Revision; 2], path: NameBytes, after: Option<NameBytes> },
    /// The bytes and the digests of a file.
    Content { files: Box<[FileInfo; 2]>, path: NameBytes },
}

/// The result of a step.
enum Finding {
    /// The entries with the same names from two directories, and the step for their next page.
    Entries { directories: [Revision; 2], path: NameBytes, pairs: Vec<[Option<ListEntry>; 2]>, next: Option<Step> },
    /// A file with other content, if any.
    Content(Option<(NameBytes, MirrorDifference)>),
}

/// The requests of a verification.
struct Comparison<'c> {
    trees: [&'c Tree; 2],
    bytes: ComparedBytes,
    memory: Semaphore,
    progress: &'c RoundProgress,
}

/// Maps each hard-linked source inode seen so far to its inode at the target.
#[derive(Default)]
struct LinkedFiles {
    copy_of: BTreeMap<InodeId, InodeId>,
    copies: BTreeSet<InodeId>,
}

impl Mirrors {
    /// Compares the names, attributes and hard links of the checkpoint with its source, and records the result in the cluster. No round
    /// may be completed meanwhile; see [`MirrorRunner`](super::MirrorRunner). It keeps two ids in memory for each file with hard links.
    ///
    /// # Errors
    /// The target has no checkpoint, or the source no longer has its snapshot. Differences are no error.
    pub async fn verify(
        &self,
        source: &Client,
        bytes: ComparedBytes,
        progress: &RoundProgress,
    ) -> Result<MirrorVerification, MirrorError> {
        let status = self.show().await?;
        let role = status.target().ok_or(MirrorRefusal::NotTarget)?;
        let checkpoint = role.checkpoint.ok_or(MirrorRefusal::NoCheckpoint)?;
        let compare = async {
            let all = source_snapshots(source, role).await?;
            let original = with_id(&all, checkpoint.goal.id).ok_or(MirrorError::NoCommonSnapshot)?;
            progress.total_files.store(original.files, Ordering::Relaxed);
            let tops = [(original.root, original.number), (status.place.root, checkpoint.number)];
            let (trees, memory) = ([source.tree(), &self.0.tree], Semaphore::new(TRANSFERS_BYTES_MAX));
            let directories = tops.map(|(root, commit)| Revision { inode: root.in_snapshots(), commit });
            Comparison { trees, bytes, memory, progress }.run(directories, original.time).await
        };
        let found = Box::pin(compare).await;
        if self.role().await?.checkpoint != Some(checkpoint) {
            return Err(MirrorRefusal::Superseded.into());
        }
        let found = found?;
        let request = AdvanceMirror { directory: self.0.target(), step: RoundStep::Verified(found.differences) };
        self.0.tree.ask_once(request, Subject::Cluster).await?;
        Ok(found)
    }
}

impl Comparison<'_> {
    async fn run(&self, directories: [Revision; 2], time: WallTime) -> Result<MirrorVerification, MirrorError> {
        let mut found = MirrorVerification { time, differences: 0, named: Vec::new() };
        let mut add = |difference: (NameBytes, MirrorDifference)| {
            found.differences += 1;
            found.named.extend((found.named.len() < NAMED_MAX).then_some(difference));
        };
        let [source, target] = directories.map(|start| OpenInSnapshot { start, name: None });
        let tops = at_both(self.trees[0].open_in_snapshot(&source), self.trees[1].open_in_snapshot(&target)).await?;
        if !tops.0.entry.zip(tops.1.entry).is_some_and(|(source, target)| has_equal_facts(&source, &target)) {
            add((b"./"[..].into(), MirrorDifference::Attributes));
        }
        let mut waiting = vec![Step::Page { directories, path: NameBytes::default(), after: None }];
        let (mut running, mut linked) = (FuturesUnordered::new(), LinkedFiles::default());
        loop {
            while running.len() < STEPS_IN_FLIGHT
                && let Some(step) = waiting.pop()
            {
                running.push(self.take(step));
            }
            match running.next().await.transpose()? {
                None => break,
                Some(Finding::Content(difference)) => difference.into_iter().for_each(&mut add),
                Some(Finding::Entries { directories, path, pairs, next }) => {
                    waiting.extend(next);
                    for pair in pairs {
                        let name = pair.iter().flatten().next().map(ListEntry::text).unwrap_or_default();
                        let path = NameBytes::concat(&[&path, &name]);
                        let (difference, step) = self.judge(directories, path.clone(), pair, &mut linked);
                        difference.into_iter().for_each(|difference| add((path.clone(), difference)));
                        waiting.extend(step);
                    }
                }
            }
        }
        found.named.sort();
        Ok(found)
    }

    /// Compares the two entries of one name. Returns their difference, if any, and the step that compares their contents.
    fn judge(
        &self,
        directories: [Revision; 2],
        path: NameBytes,
        pair: [Option<ListEntry>; 2],
        linked: &mut LinkedFiles,
    ) -> (Option<MirrorDifference>, Option<Step>) {
        self.progress.names.fetch_add(1, Ordering::Relaxed);
        let [Some(source), Some(target)] = pair else {
            return (Some(if pair[0].is_some() { MirrorDifference::Missing } else { MirrorDifference::Surplus }), None);
        };
        let difference = (!has_equal_facts(&source, &target)).then_some(MirrorDifference::Attributes);
        let inodes = [source.inode(), target.inode()];
        let (ListEntry::File(source), ListEntry::File(target)) = (source, target) else {
            let directories = [0, 1].map(|side| Revision { inode: inodes[side], ..directories[side] });
            return (difference, Some(Step::Page { directories, path, after: None }));
        };
        let difference = difference.or((source.size != target.size).then_some(MirrorDifference::Bytes)).or((source
            .links
            != target.links
            || source.links > 1 && !linked.add(inodes))
        .then_some(MirrorDifference::Links));
        let files = self.progress.total_files.load(Ordering::Relaxed).max(1);
        let is_read = difference.is_none() && (self.bytes == ComparedBytes::All || self.random(files) < SAMPLED_FILES);
        self.progress.files.fetch_add(u64::from(!is_read), Ordering::Relaxed);
        (difference, is_read.then(|| Step::Content { files: Box::new([source, target]), path }))
    }

    async fn take(&self, step: Step) -> Result<Finding, MirrorError> {
        match step {
            Step::Page { directories, path, after } => self.list(directories, path, after).await,
            Step::Content { files, path } => match Box::pin(self.compare_content(&files)).await {
                Ok(difference) => Ok(Finding::Content(difference.map(|difference| (path, difference)))),
                Err(cause) => Err(MirrorError::Name { name: path, cause: Box::new(cause) }),
            },
        }
    }

    /// Lists a page of both directories. Names after the end of the shorter page are left to the next one.
    async fn list(
        &self,
        directories: [Revision; 2],
        path: NameBytes,
        after: Option<NameBytes>,
    ) -> Result<Finding, MirrorError> {
        let page = |side: usize| {
            let (directory, limit) = (directories[side], LIST_PAGE_MAX as u32);
            self.trees[side].list_in_snapshot(ListInSnapshot { directory, after: after.clone(), limit })
        };
        let pages: [_; 2] = at_both(page(0), page(1)).await?.into();
        let end =
            pages.iter().filter(|page| page.more).filter_map(|page| page.entries.last().map(ListEntry::text)).min();
        let mut pairs = BTreeMap::<NameBytes, [Option<ListEntry>; 2]>::new();
        for (side, page) in pages.into_iter().enumerate() {
            for entry in page.entries.into_iter().filter(|entry| end.as_ref().is_none_or(|end| entry.text() <= *end)) {
                let pair = pairs.entry(entry.text()).or_default();
                pair[side] = Some(entry);
            }
        }
        let next = end.map(|end| Step::Page { directories, path: path.clone(), after: Some(end) });
        Ok(Finding::Entries { directories, path, pairs: pairs.into_values().collect(), next })
    }

    async fn compare_content(&self, files: &[FileInfo; 2]) -> Result<Option<MirrorDifference>, MirrorError> {
        let digests = async |side: usize| {
            Ok::<_, ClientError>(self.trees[side].trace(files[side].revision()).await?.and_then(|it| it.digests))
        };
        let (digests, size) = (at_both(digests(0), digests(1)).await?, files[0].size);
        let length = if self.bytes == ComparedBytes::All { size } else { size.min(SAMPLED_BYTES) };
        let span = FileSpan { offset: self.random(size - length + 1), length };
        let pair = FilePair { trees: self.trees, files: files.each_ref(), memory: &self.memory };
        let is_equal = length == 0 || pair.has_equal_bytes(span).await?;
        self.progress.bytes.fetch_add(length, Ordering::Relaxed);
        self.progress.files.fetch_add(1, Ordering::Relaxed);
        Ok((!is_equal)
            .then_some(MirrorDifference::Bytes)
            .or((digests.0 != digests.1).then_some(MirrorDifference::Attributes)))
    }

    fn random(&self, end: u64) -> u64 {
        self.trees[1].client.world.entropy.number() % end
    }
}

impl LinkedFiles {
    /// Records that a file has this copy. Returns false if either belongs to another file already.
    fn add(&mut self, [original, copy]: [InodeId; 2]) -> bool {
        match self.copy_of.insert(original, copy) {
            Some(known) => known == copy,
            None => self.copies.insert(copy),
        }
    }
}

fn has_equal_facts(source: &ListEntry, target: &ListEntry) -> bool {
    (source.attributes(), source.extended()) == (target.attributes(), target.extended())
}
