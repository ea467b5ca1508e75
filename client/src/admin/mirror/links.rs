//! Keeps all names of a hard-linked file up to date if they cannot share one copy. See
//! docs/internals/mirrors.md.
//!
//! Such a file is *split*: it has one copy in each [region](super::region), or with versioning one
//! for each name. After a switch of the sites, several originals can share one copy instead. In
//! both cases a round edits no copy, but makes new ones.
//!
//! A diff lists only one name of a modified file, so the round must search for the others.
//!
//! A round that splits a file records that before it completes, so that a promotion can warn
//! without the source.

use super::region::Region;
use super::walk::{KnownEntry, Walk};
use super::{MirrorError, show_mirror};
use crate::files::error::{ClientError, Subject};
use crate::files::tree::Tree;
use dfs_core::format::FormatLevel;
use dfs_core::types::id::InodeId;
use dfs_core::types::name::NameBytes;
use dfs_core::wire::metadata::{
    AdvanceMirror, FileInfo, FileTarget, ListEntry, RoundStep, ShowTime,
};
use std::collections::{BTreeMap, BTreeSet};

/// Notices the files that a run splits. The run visits all names of each.
#[derive(Default)]
pub(super) struct SplitLinks {
    /// The region of the first visited name of each source file with hard links.
    regions: BTreeMap<InodeId, InodeId>,
    /// The path of the first name that did not get the same copy as the others.
    first_name: Option<NameBytes>,
}

impl SplitLinks {
    /// Adds a name of `original` in the directory at `prefix`, which is in `region`.
    ///
    /// Beyond `files_max` files, it assumes a split. The next verification corrects that.
    pub fn add(&mut self, prefix: &[u8], original: &FileInfo, region: &Region, files_max: usize) {
        if self.first_name.is_none()
            && (region.has_versioning
                || *self.regions.entry(original.inode).or_insert(region.root) != region.root
                || self.regions.len() > files_max)
        {
            self.first_name = Some(NameBytes::concat(&[prefix, original.name.as_bytes()]));
        }
    }

    /// Logs a split, if there was one, and records it at the target `root`.
    pub async fn report(&self, target: &Tree, root: InodeId) -> Result<(), ClientError> {
        let Some(name) = &self.first_name else { return Ok(()) };
        tracing::warn!(%name, "versioning or snapshots here turn hard links into separate files");
        record_split_links(target, root, true).await
    }
}

/// Records whether the target `root` has split files, unless its format level is too low.
pub(super) async fn record_split_links(
    target: &Tree,
    root: InodeId,
    are_split: bool,
) -> Result<(), ClientError> {
    let directory = FileTarget::Inode(root);
    let status = show_mirror(target, directory.clone()).await?;
    let is_recorded = status.target().is_none_or(|role| *role.has_split_links == are_split);
    if is_recorded
        || *target.client.ask_cluster(&ShowTime {}).await?.level < FormatLevel::RELEASE_0_5
    {
        return Ok(());
    }

    let request = AdvanceMirror { directory, step: RoundStep::SplitLinks(are_split) };
    target.ask_once(request, Subject::Cluster).await
}

/// Counts the names of the source files that got a new copy, until all their names have one.
#[derive(Default)]
pub(super) struct PendingLinks(BTreeMap<InodeId, u32>);

impl PendingLinks {
    /// Counts one name of `original`.
    pub fn add(&mut self, original: &FileInfo) {
        let name_count = self.0.entry(original.inode).or_default();

        *name_count += 1;
        if *name_count >= original.links {
            self.0.remove(&original.inode);
        }
    }

    /// Returns the source files whose other names may still have an old copy.
    pub fn files(&self) -> BTreeSet<InodeId> {
        self.0.keys().copied().collect()
    }
}

impl Walk<'_> {
    /// Returns true if the previous round left a file and its copy with different hard links.
    pub(super) async fn is_split(
        &self,
        known_entry: &KnownEntry,
        goal_entry: &ListEntry,
    ) -> Result<bool, MirrorError> {
        let (ListEntry::File(copy), ListEntry::File(original)) = (&known_entry.copy, goal_entry)
        else {
            return Ok(false);
        };
        if copy.links == 1 && original.links == 1 {
            return Ok(false);
        }

        // The names at one site include those at the other, so equal counts mean equal names.
        match self.find_at_source(known_entry.in_base, None).await? {
            Some(ListEntry::File(in_base)) => Ok(in_base.links != copy.links),
            _ => Err(MirrorError::Differs),
        }
    }
}
