//! Compares a mirror's last complete copy with the source snapshot that it was made from.
//!
//! Both snapshots are listed in full, so a verification also detects bugs in snapshot diffs.

use super::equality::FilePair;
use super::kept_roots::is_kept_roots;
use super::links::record_split_links;
use super::region::{is_versioned_bucket, limits_links};
use super::round::{RoundProgress, find_snapshot, source_snapshots};
use super::sides::{Sides, at_both};
use super::walk::TRANSFERS_BYTES_MAX;
use super::{MirrorError, Mirrors};
use crate::files::client::Client;
use crate::files::error::Subject;
use crate::files::tree::Tree;
use dfs_core::limit::LIST_PAGE_MAX;
use dfs_core::types::id::{InodeId, Revision};
use dfs_core::types::name::NameBytes;
use dfs_core::types::range::FileSpan;
use dfs_core::types::time::WallTime;
use dfs_core::wire::metadata::{
    AdvanceMirror, FileInfo, ListEntry, ListInSnapshot, MirrorRefusal, OpenInSnapshot, RoundStep,
};
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::cmp;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use tokio::sync::Semaphore;

/// The number of pages and files that are compared at once.
const STEPS_IN_FLIGHT: usize = 64;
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

impl ComparedBytes {
    /// The number of files in a sample, on average.
    pub const SAMPLED_FILES: u64 = 1000;
}

/// The result of a verification.
#[derive(Clone, Debug)]
pub struct MirrorVerification {
    /// When the snapshot was taken at the source.
    pub time: WallTime,
    /// The number of names that differ. A missing or surplus directory counts as one.
    pub differences: u64,
    /// The first thousand differences found, sorted by name.
    pub named: Vec<(NameBytes, MirrorDifference)>,
    /// The number of names whose hard links are separate files at one site, which cannot link them.
    ///
    /// They are not among the differences, because no round can repair them.
    pub split_links: u64,
    /// The first thousand of these names, sorted.
    pub split_names: Vec<NameBytes>,
}

impl MirrorVerification {
    /// Counts a difference, and lists it unless the list is full.
    fn record(&mut self, path: NameBytes, difference: MirrorDifference) {
        self.differences += 1;
        if self.named.len() < NAMED_MAX {
            self.named.push((path, difference));
        }
    }

    /// Counts a name with split hard links, and lists it unless the list is full.
    fn record_split(&mut self, path: NameBytes) {
        self.split_links += 1;
        if self.split_names.len() < NAMED_MAX {
            self.split_names.push(path);
        }
    }
}

/// How a name at the target differs from the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum MirrorDifference {
    #[error("missing")]
    Missing,
    #[error("not at the source")]
    Surplus,
    #[error("different attributes")]
    Attributes,
    #[error("different hard links")]
    Links,
    #[error("different contents")]
    Bytes,
}

/// A unit of work in a verification.
enum ComparisonStep {
    /// Lists the next page of a directory. `path` is empty or ends with a slash.
    Page { directories: Sides<Revision>, path: NameBytes, after: Option<NameBytes> },
    /// Compares the bytes and the digests of a file.
    Content { files: Box<Sides<FileInfo>>, path: NameBytes },
}

/// The entries that one name has at the source and at the target.
type EntryPair = Sides<Option<ListEntry>>;

/// The result of a [`ComparisonStep`].
enum Finding {
    /// A page of a directory's entries by name, and the step that lists the next page.
    Entries {
        directories: Sides<Revision>,
        path: NameBytes,
        pairs: BTreeMap<NameBytes, EntryPair>,
        next_page: Option<ComparisonStep>,
    },
    /// Whether and how the contents of a file differ.
    Content { path: NameBytes, difference: Option<MirrorDifference> },
}

/// The result of comparing the metadata of one name.
struct EntryVerdict {
    difference: Option<MirrorDifference>,
    /// The step that compares the contents of the file or directory, if one is needed.
    next_step: Option<ComparisonStep>,
}

/// A verification in progress.
struct Comparison<'c> {
    trees: Sides<&'c Tree>,
    bytes: ComparedBytes,
    /// Has a permit for each byte that reads may keep in memory.
    memory: Semaphore,
    progress: &'c RoundProgress,
}

/// Maps each hard-linked source inode seen so far to its inode at the target.
#[derive(Default)]
struct LinkedFiles {
    /// True for a site that may have [split](super::links) the other site's hard links.
    may_split: Sides<bool>,
    copy_of: BTreeMap<InodeId, InodeId>,
    copies: BTreeSet<InodeId>,
}

impl Mirrors {
    /// Compares the last complete copy (the checkpoint) with its source, and records the result.
    ///
    /// Checks all names, attributes and hard links, and the contents that `bytes` selects. No round
    /// may complete meanwhile; see [`MirrorRunner`](super::MirrorRunner). Keeps two ids in memory
    /// for each file with hard links.
    ///
    /// While differences are recorded, it compares all bytes, because a sample could miss them.
    ///
    /// # Errors
    /// The target has no checkpoint, or the source no longer has its snapshot. Differences are not
    /// an error.
    pub async fn verify(
        &self,
        source: &Client,
        bytes: ComparedBytes,
        progress: &RoundProgress,
    ) -> Result<MirrorVerification, MirrorError> {
        let verdict = self.role().await?.verified;
        let has_differences = verdict.is_some_and(|verdict| verdict.differences > 0);
        let bytes = if has_differences { ComparedBytes::All } else { bytes };
        Box::pin(self.verify_only(source, bytes, progress)).await
    }

    /// Like [`Self::verify`], but compares no more than `bytes`.
    ///
    /// A sample can miss known differences, so it never lowers their recorded number.
    pub async fn verify_only(
        &self,
        source: &Client,
        bytes: ComparedBytes,
        progress: &RoundProgress,
    ) -> Result<MirrorVerification, MirrorError> {
        let status = self.show().await?;
        let role = status.target().ok_or(MirrorRefusal::NotTarget)?;
        let checkpoint = role.checkpoint.ok_or(MirrorRefusal::NoCheckpoint)?;
        let known_differences = match bytes {
            ComparedBytes::Sample => role.verified.map_or(0, |verdict| verdict.differences),
            ComparedBytes::All => 0,
        };

        let compare = async {
            let snapshots = source_snapshots(source, role).await?;
            let original = find_snapshot(&snapshots, checkpoint.goal.id)
                .ok_or(MirrorError::NoCommonSnapshot)?;
            progress.total_files.store(original.files, Ordering::Relaxed);

            let roots = Sides {
                source: Revision { inode: original.root.in_snapshots(), commit: original.number },
                target: Revision {
                    inode: status.place.root.in_snapshots(),
                    commit: checkpoint.number,
                },
            };
            let trees = Sides { source: source.tree(), target: &self.0.tree };
            let memory = Semaphore::new(TRANSFERS_BYTES_MAX);
            Comparison { trees, bytes, memory, progress }.run(roots, original.time).await
        };
        let outcome = Box::pin(compare).await;

        // Discard the outcome if a round completed meanwhile, because that deletes the compared
        // snapshots.
        if self.role().await?.checkpoint != Some(checkpoint) {
            return Err(MirrorRefusal::Superseded.into());
        }

        let verification = outcome?;
        record_split_links(&self.0.tree, status.place.root, verification.split_links > 0).await?;
        let request = AdvanceMirror {
            directory: self.0.target(),
            step: RoundStep::Verified(verification.differences.max(known_differences)),
        };
        self.0.tree.ask_once(request, Subject::Cluster).await?;
        Ok(verification)
    }
}

impl Comparison<'_> {
    /// Compares both trees depth-first. `time` is when the source snapshot was taken.
    async fn run(
        &self,
        roots: Sides<Revision>,
        time: WallTime,
    ) -> Result<MirrorVerification, MirrorError> {
        let mut verification = MirrorVerification {
            time,
            differences: 0,
            named: Vec::new(),
            split_links: 0,
            split_names: Vec::new(),
        };
        if !self.has_equal_roots(roots).await? {
            verification.record(b"./"[..].into(), MirrorDifference::Attributes);
        }

        let mut pending = vec![ComparisonStep::Page {
            directories: roots,
            path: NameBytes::default(),
            after: None,
        }];
        let mut in_flight = FuturesUnordered::new();
        // `links` remembers the hard-linked inodes seen so far, to check that both sides link the
        // same names.
        let may_split = at_both(
            limits_links(self.trees.source, roots.source.inode.original()),
            limits_links(self.trees.target, roots.target.inode.original()),
        )
        .await?;
        let mut links = LinkedFiles { may_split, ..LinkedFiles::default() };

        loop {
            while in_flight.len() < STEPS_IN_FLIGHT
                && let Some(step) = pending.pop()
            {
                in_flight.push(self.run_step(step));
            }

            let Some(finding) = in_flight.next().await else { break };
            match finding? {
                Finding::Content { difference: None, .. } => {}
                Finding::Content { path, difference: Some(difference) } => {
                    verification.record(path, difference)
                }
                Finding::Entries { directories, path, pairs, next_page } => {
                    pending.extend(next_page);
                    for (name, pair) in pairs {
                        if self.is_deleted_bucket(directories, &pair).await? {
                            continue;
                        }

                        let path = NameBytes::concat(&[&path, &name]);
                        let is_split = has_other_link_counts(&pair);
                        let verdict =
                            self.compare_entries(directories, path.clone(), pair, &mut links);
                        if let Some(difference) = verdict.difference {
                            verification.record(path, difference);
                        } else if is_split {
                            verification.record_split(path);
                        }
                        pending.extend(verdict.next_step);
                    }
                }
            }
        }

        verification.named.sort();
        verification.split_names.sort();
        Ok(verification)
    }

    /// Returns true for an empty bucket that only one site has, and keeps for its older versions.
    async fn is_deleted_bucket(
        &self,
        parents: Sides<Revision>,
        pair: &EntryPair,
    ) -> Result<bool, MirrorError> {
        let is_empty = |entry: &ListEntry| matches!(entry, ListEntry::Directory(directory) if directory.entries == 0);

        match (&pair.source, &pair.target) {
            (Some(entry), None) if is_empty(entry) => {
                let parent = parents.source.inode.original();
                is_versioned_bucket(self.trees.source, parent, entry)
                    .await
                    .map_err(MirrorError::Source)
            }
            (None, Some(entry)) if is_empty(entry) => {
                let parent = parents.target.inode.original();
                Ok(is_versioned_bucket(self.trees.target, parent, entry).await?)
            }
            _ => Ok(false),
        }
    }

    /// Compares the attributes of the root directories, which appear in no listing.
    async fn has_equal_roots(&self, roots: Sides<Revision>) -> Result<bool, MirrorError> {
        let source = OpenInSnapshot { start: roots.source, name: None };
        let target = OpenInSnapshot { start: roots.target, name: None };
        let replies = at_both(
            self.trees.source.open_in_snapshot(&source),
            self.trees.target.open_in_snapshot(&target),
        )
        .await?;

        match (&replies.source.entry, &replies.target.entry) {
            (Some(source), Some(target)) => Ok(has_equal_attributes(source, target)),
            _ => Ok(false),
        }
    }

    /// Compares the source's and the target's entry for one name in the directories `parents`.
    ///
    /// Returns any metadata difference, and a further step if the file's bytes or the directory's
    /// entries must be compared too.
    fn compare_entries(
        &self,
        parents: Sides<Revision>,
        path: NameBytes,
        pair: EntryPair,
        links: &mut LinkedFiles,
    ) -> EntryVerdict {
        self.progress.names.fetch_add(1, Ordering::Relaxed);

        let Some(source) = pair.source else {
            return EntryVerdict { difference: Some(MirrorDifference::Surplus), next_step: None };
        };
        let Some(target) = pair.target else {
            return EntryVerdict { difference: Some(MirrorDifference::Missing), next_step: None };
        };
        let difference = if has_equal_attributes(&source, &target) {
            None
        } else {
            Some(MirrorDifference::Attributes)
        };

        match (source, target) {
            (ListEntry::File(source), ListEntry::File(target)) => {
                // Check the links even if the attributes differ, because that also records them.
                let shape_difference = compare_size_and_links(&source, &target, links);
                let difference = difference.or(shape_difference);

                if difference.is_none() && self.should_read_file() {
                    let files = Box::new(Sides { source, target });
                    return EntryVerdict {
                        difference,
                        next_step: Some(ComparisonStep::Content { files, path }),
                    };
                }

                self.progress.files.fetch_add(1, Ordering::Relaxed);
                EntryVerdict { difference, next_step: None }
            }
            // Both are directories. Their names end with a slash, so they never pair with a file.
            (source, target) => {
                let directories = Sides {
                    source: Revision { inode: source.inode(), ..parents.source },
                    target: Revision { inode: target.inode(), ..parents.target },
                };
                EntryVerdict {
                    difference,
                    next_step: Some(ComparisonStep::Page { directories, path, after: None }),
                }
            }
        }
    }

    /// Decides whether to compare the bytes of the next file. A sample is drawn at random.
    fn should_read_file(&self) -> bool {
        let total_files = self.progress.total_files.load(Ordering::Relaxed).max(1);
        self.bytes == ComparedBytes::All
            || self.random_below(total_files) < ComparedBytes::SAMPLED_FILES
    }

    async fn run_step(&self, step: ComparisonStep) -> Result<Finding, MirrorError> {
        match step {
            ComparisonStep::Page { directories, path, after } => {
                self.list(directories, path, after).await
            }
            ComparisonStep::Content { files, path } => {
                match Box::pin(self.compare_content(&files)).await {
                    Ok(difference) => Ok(Finding::Content { path, difference }),
                    Err(cause) => Err(MirrorError::Name { name: path, cause: Box::new(cause) }),
                }
            }
        }
    }

    /// Lists a page of both directories, and pairs their entries by name.
    async fn list(
        &self,
        directories: Sides<Revision>,
        path: NameBytes,
        after: Option<NameBytes>,
    ) -> Result<Finding, MirrorError> {
        let request = |directory| ListInSnapshot {
            directory,
            after: after.clone(),
            limit: LIST_PAGE_MAX as u32,
        };
        let pages = at_both(
            self.trees.source.list_in_snapshot(request(directories.source)),
            self.trees.target.list_in_snapshot(request(directories.target)),
        )
        .await?;

        // The pages may end at different names. Stop at the earlier one, and leave the rest to the
        // next step.
        let last_name = [&pages.source, &pages.target]
            .into_iter()
            .filter(|page| page.more)
            .filter_map(|page| page.entries.last().map(ListEntry::text))
            .min();

        let is_mirrored = |entry: &ListEntry| !is_kept_roots(entry);
        let mut pairs = BTreeMap::<NameBytes, EntryPair>::new();
        for entry in pages.source.entries.into_iter().filter(is_mirrored) {
            let pair = pairs.entry(entry.text()).or_default();
            pair.source = Some(entry);
        }
        for entry in pages.target.entries.into_iter().filter(is_mirrored) {
            let pair = pairs.entry(entry.text()).or_default();
            pair.target = Some(entry);
        }
        if let Some(last_name) = &last_name {
            pairs.retain(|name, _| name <= last_name);
        }

        let next_page = last_name.map(|name| ComparisonStep::Page {
            directories,
            path: path.clone(),
            after: Some(name),
        });
        Ok(Finding::Entries { directories, path, pairs, next_page })
    }

    /// Compares the digests of two files, and either all their bytes or a random span.
    async fn compare_content(
        &self,
        files: &Sides<FileInfo>,
    ) -> Result<Option<MirrorDifference>, MirrorError> {
        let Sides { source, target } = files;
        // `trace` fetches the digests that are stored with each file. They count as attributes.
        let traces = at_both(
            self.trees.source.trace(source.revision()),
            self.trees.target.trace(target.revision()),
        )
        .await?;
        let source_digests = traces.source.and_then(|trace| trace.digests);
        let target_digests = traces.target.and_then(|trace| trace.digests);

        let length = if self.bytes == ComparedBytes::All {
            source.size
        } else {
            source.size.min(SAMPLED_BYTES)
        };
        let span = FileSpan { offset: self.random_below(source.size - length + 1), length };
        let pair =
            FilePair { trees: self.trees, files: Sides { source, target }, memory: &self.memory };
        let has_equal_bytes = length == 0 || pair.has_equal_bytes(span).await?;

        self.progress.bytes.fetch_add(length, Ordering::Relaxed);
        self.progress.files.fetch_add(1, Ordering::Relaxed);

        if !has_equal_bytes {
            Ok(Some(MirrorDifference::Bytes))
        } else if source_digests != target_digests {
            Ok(Some(MirrorDifference::Attributes))
        } else {
            Ok(None)
        }
    }

    fn random_below(&self, end: u64) -> u64 {
        self.trees.target.client.world.entropy.number() % end
    }
}

impl LinkedFiles {
    /// Pairs a source inode with its copy. Returns false if either had a different partner.
    fn add(&mut self, original: InodeId, copy: InodeId) -> bool {
        match self.copy_of.insert(original, copy) {
            Some(earlier_copy) => earlier_copy == copy,
            // The original is new, so its copy must be new too.
            None => self.copies.insert(copy),
        }
    }
}

/// Compares the sizes and hard links of two files, and records their links in `links`.
fn compare_size_and_links(
    source: &FileInfo,
    target: &FileInfo,
    links: &mut LinkedFiles,
) -> Option<MirrorDifference> {
    let has_other_links = match source.links.cmp(&target.links) {
        cmp::Ordering::Less => !links.may_split.source,
        cmp::Ordering::Greater => !links.may_split.target,
        cmp::Ordering::Equal => source.links > 1 && !links.add(source.inode, target.inode),
    };

    if source.size != target.size {
        Some(MirrorDifference::Bytes)
    } else if has_other_links {
        Some(MirrorDifference::Links)
    } else {
        None
    }
}

fn has_other_link_counts(pair: &EntryPair) -> bool {
    match (&pair.source, &pair.target) {
        (Some(ListEntry::File(source)), Some(ListEntry::File(target))) => {
            source.links != target.links
        }
        _ => false,
    }
}

fn has_equal_attributes(source: &ListEntry, target: &ListEntry) -> bool {
    source.attributes() == target.attributes() && source.extended() == target.extended()
}
