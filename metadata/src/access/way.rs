//! Finds the paths to a caller's grants: the directories between the root and each grant.
//!
//! The caller needs no right to see these directories, but sees them only as bare directories.

use super::{Access, directory_of};
use crate::inode::{grants, inodes, public_access};
use crate::record::Link;
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::limit::{DEPTH_MAX, SHORT_WAY_LEVELS_MAX, WAY_READS_MAX, WAY_READS_PER_AUTHOR_MAX};
use dfs_core::model::{EVERYONE, FileTarget, Principal, Right, Rights};
use dfs_core::types::id::InodeId;
use dfs_core::types::name::NameBytes;
use std::collections::BTreeMap;

/// The directories on which a caller has grants, and all their ancestors.
#[derive(Default)]
pub struct GrantPaths {
    /// The parent and the name of each directory except the root.
    links: BTreeMap<InodeId, Link>,
    /// The directories whose grants allow some kind of listing, with the rights of each grant.
    listable: Vec<(InodeId, Rights)>,
}

/// The reads spent on finding the paths to the grants that one user (their author) created.
#[derive(Default)]
struct AuthorCost {
    /// The number of grants that were read.
    grants: usize,
    /// The number of grants and directories that were read.
    reads: usize,
}

impl Access<'_> {
    /// Finds the directories between the root and each of the caller's grants, with limited reads.
    ///
    /// Grants to the user itself come first, and grants to everyone last. Any user can give the
    /// caller grants. So each author has its own read limit, and cannot crowd out the grants of
    /// other authors.
    pub(crate) fn grant_paths(&self) -> Result<GrantPaths, StateError> {
        self.paths_to_grants_of(WAY_READS_MAX, |principal| self.requester.is(principal))
    }

    /// Finds the directories that lead to the caller's grants, ignoring public grants.
    pub(crate) fn paths_to_own_grants(&self) -> Result<GrantPaths, StateError> {
        self.paths_to_grants_of(WAY_READS_MAX, |principal| self.is_own(principal))
    }

    /// Finds the directories that lead to the grants that administrators gave to the caller.
    pub(crate) fn paths_to_administrators_grants(&self) -> Result<GrantPaths, StateError> {
        let reads_max = 0;
        self.paths_to_grants_of(reads_max, |principal| self.requester.is(principal))
    }

    /// Returns true if a grant to `principal` applies to the caller and is not public.
    pub(crate) fn is_own(&self, principal: &Principal) -> bool {
        !principal.is_public() && self.requester.is(principal)
    }

    /// Finds the directories between the root and each grant to the caller's user or groups.
    ///
    /// Only principals that pass `is_included` count. Reads are limited for each author (the user
    /// who created a grant). After `reads_max` in total, only administrators' grants count.
    fn paths_to_grants_of(
        &self,
        reads_max: usize,
        is_included: impl Fn(&Principal) -> bool,
    ) -> Result<GrantPaths, StateError> {
        let mut principals = vec![Principal::User(self.requester.user.clone())];
        // A mirror's user gets no rights from groups.
        if !self.requester.is_mirror {
            let groups = self.requester.groups.iter().map(String::as_str).chain([EVERYONE]);
            principals.extend(groups.map(|group| Principal::Group(group.to_owned())));
        }

        let mut grant_paths = GrantPaths::default();
        let mut total_reads = 0;
        let mut costs = BTreeMap::<String, AuthorCost>::new();

        for principal in principals.into_iter().filter(is_included) {
            let mut scan = grants::by_author(&principal, None);
            // An empty author means an administrator. The total limit does not apply to their
            // grants.
            while let Some(((_, author, directory), rights)) = scan.next(self.view)?
                && (author.is_empty() || total_reads < reads_max)
            {
                let cost = costs.entry(author.clone()).or_default();
                let levels_max = if cost.reads < WAY_READS_PER_AUTHOR_MAX {
                    DEPTH_MAX
                } else if author.is_empty() && cost.grants < WAY_READS_PER_AUTHOR_MAX {
                    // The read budget is spent, but still follow administrators' grants near the
                    // root. A user may have wasted the budget by moving other granted directories
                    // deep into the tree.
                    SHORT_WAY_LEVELS_MAX
                } else {
                    // Skip the remaining grants of this author.
                    scan = grants::by_author(&principal, Some(author));
                    continue;
                };

                let rights =
                    public_access::effective_rights(self.view, directory, &principal, rights)?;
                if rights.has(Right::List) || rights.has(Right::ListHistory) {
                    grant_paths.listable.push((directory, rights));
                }

                let mut reads = 1;
                if !rights.is_empty() {
                    reads += grant_paths.add(self.view, directory, levels_max)?;
                }
                cost.grants += 1;
                cost.reads += reads;
                total_reads += reads;
            }
        }

        Ok(grant_paths)
    }

    /// Returns true if the target is the root, or a directory with a grant for the caller on or
    /// below it.
    pub(super) fn leads_to_grant(&self, target: &FileTarget) -> Result<bool, MetadataError> {
        let directory = match target {
            FileTarget::Path(path) => self.descend(path.start, path.name.as_bytes())?.directory,
            FileTarget::Inode(id) => Some(*id),
            FileTarget::Revision(_) => None,
        };

        // Read the paths even if the target is missing, so that response times do not reveal
        // whether it exists.
        let grant_paths = self.grant_paths()?;
        Ok(directory.is_some_and(|directory| grant_paths.contains(directory)))
    }

    /// Narrows `prefix` to the sorted, disjoint prefixes that the caller may list.
    pub(crate) fn listable(&self, prefix: &NameBytes) -> Result<Vec<NameBytes>, MetadataError> {
        self.listable_with(prefix, Right::List)
    }

    /// Like [`Self::listable`], for a listing whose own items need `right`.
    pub(crate) fn listable_with(
        &self,
        prefix: &NameBytes,
        right: Right,
    ) -> Result<Vec<NameBytes>, MetadataError> {
        let path = directory_of(prefix);
        let rights = self.rights_at(InodeId::ROOT, path)?;
        if rights.has(right) {
            return Ok(vec![prefix.clone()]);
        }

        // Fall back to the directories further down on which the caller has `list` or `right`.
        let mut prefixes = self.grant_paths()?.listable(right);
        if rights.has(Right::List) || !prefixes.iter().any(|listable| listable.starts_with(path)) {
            let missing = if rights.has(Right::List) { right } else { Right::List };
            return Err(self.deny(InodeId::ROOT, path, missing));
        }
        prefixes.retain(|listable| listable.starts_with(prefix));
        Ok(prefixes)
    }
}

impl GrantPaths {
    /// Returns true if the caller has a grant on or below a directory. Always true for the root.
    pub fn contains(&self, directory: InodeId) -> bool {
        directory == InodeId::ROOT || self.links.contains_key(&directory)
    }

    /// Returns the subdirectories that lead to a grant, keyed by name with a trailing slash.
    pub fn through(&self, directory: InodeId) -> BTreeMap<NameBytes, InodeId> {
        let children = self.links.iter().filter(|(_, link)| link.directory == directory);
        children.map(|(id, link)| (NameBytes::concat(&[&link.component, b"/"]), *id)).collect()
    }

    /// Returns the outermost directories on which the caller has `list` or `right`.
    ///
    /// The result has their full paths in sorted order, each with a trailing slash.
    pub fn listable(&self, right: Right) -> Vec<NameBytes> {
        let grants =
            self.listable.iter().filter(|(_, rights)| rights.has(Right::List) || rights.has(right));
        let mut prefixes: Vec<NameBytes> =
            grants.filter_map(|(id, _)| self.prefix_of(*id)).collect();
        prefixes.sort();
        prefixes.dedup_by(|inner, outer| inner.starts_with(outer));
        prefixes
    }

    /// Adds a directory and its ancestors, unless more than `levels_max` of them are new.
    ///
    /// Returns the number of directories that were read.
    fn add(
        &mut self,
        view: &dyn StateReader,
        mut directory: InodeId,
        levels_max: usize,
    ) -> Result<usize, StateError> {
        // Walk up towards the root, until a directory is already known.
        let mut new_links = Vec::new();
        while !self.contains(directory)
            && let Some(link) = inodes::referred(view, directory)?.first_link()
        {
            if new_links.len() == levels_max {
                return Ok(levels_max);
            }
            new_links.push((directory, link.clone()));
            directory = link.directory;
        }

        let reads = new_links.len();
        self.links.extend(new_links);
        Ok(reads)
    }

    /// Returns a directory's full path with a trailing slash, or `None` if an ancestor is unknown.
    fn prefix_of(&self, mut directory: InodeId) -> Option<NameBytes> {
        let mut parts: Vec<&[u8]> = Vec::new();
        while directory != InodeId::ROOT {
            // Each directory adds two parts. Stop after all links, in case the directories form a
            // cycle.
            if parts.len() >= 2 * self.links.len() {
                return None;
            }

            let link = self.links.get(&directory)?;
            parts.extend([b"/", &link.component[..]]);
            directory = link.directory;
        }

        parts.reverse();
        Some(NameBytes::concat(&parts))
    }
}
