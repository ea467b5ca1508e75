//! Finds the directories between the root and the grants of a caller. The caller sees them without a right, as bare directories.

use super::Access;
use crate::id::InodeId;
use crate::limit::{DEPTH_MAX, SHORT_WAY_LEVELS_MAX, WAY_READS_MAX, WAY_READS_PER_AUTHOR_MAX};
use crate::meta::inode::{grants, inodes};
use crate::meta::record::Link;
use crate::meta::table::{MetadataError, StateError, StateReader};
use crate::model::{ANONYMOUS, EVERYONE, FileTarget, Principal, Right};
use crate::name::NameBytes;
use std::collections::BTreeMap;

/// The directories that have a grant of one caller, and those above them.
#[derive(Default)]
pub struct Ways {
    /// The name of each directory except the root.
    links: BTreeMap<InodeId, Link>,
    /// The directories whose grants allow the caller to list them.
    listable: Vec<InodeId>,
}

impl Ways {
    /// Returns true if a directory is on the way to a grant. The root always is.
    pub fn contains(&self, directory: InodeId) -> bool {
        directory == InodeId::ROOT || self.links.contains_key(&directory)
    }

    /// Returns the next directories on the ways through `directory`, by their components with a slash.
    pub fn through(&self, directory: InodeId) -> BTreeMap<NameBytes, InodeId> {
        let inner = self.links.iter().filter(|(_, link)| link.directory == directory);
        inner.map(|(id, link)| (NameBytes::concat(&[&link.component, b"/"]), *id)).collect()
    }

    /// Returns the whole names of the outermost directories that the caller may list, each with a slash, in order.
    pub fn listable(&self) -> Vec<NameBytes> {
        let mut prefixes: Vec<NameBytes> = self.listable.iter().filter_map(|id| self.prefix_of(*id)).collect();
        prefixes.sort();
        prefixes.dedup_by(|inner, outer| inner.starts_with(outer));
        prefixes
    }

    /// Adds the way to a directory, unless it has more than `levels_max` new ones. Returns the number of those that were read.
    fn add(&mut self, view: &dyn StateReader, mut directory: InodeId, levels_max: usize) -> Result<usize, StateError> {
        let mut way = Vec::new();
        while !self.contains(directory)
            && let Some(link) = inodes::referred(view, directory)?.first_link()
        {
            if way.len() == levels_max {
                return Ok(levels_max);
            }
            way.push((std::mem::replace(&mut directory, link.directory), link.clone()));
        }
        let reads = way.len();
        self.links.extend(way);
        Ok(reads)
    }

    fn prefix_of(&self, mut directory: InodeId) -> Option<NameBytes> {
        let mut parts: Vec<&[u8]> = Vec::new();
        while directory != InodeId::ROOT {
            // The limit ends the loop if directories contain each other.
            let link = self.links.get(&directory).filter(|_| parts.len() < 2 * self.links.len())?;
            parts.extend([b"/", &link.component[..]]);
            directory = link.directory;
        }
        parts.reverse();
        Some(NameBytes::concat(&parts))
    }
}

impl Access<'_> {
    /// Finds the ways to the grants of the caller, with a limited number of reads. Its own grants come first, and those to
    /// everyone last. Anybody can give it grants, so each author has a limit of its own, and cannot hide those of others.
    pub(super) fn ways(&self) -> Result<Ways, StateError> {
        self.ways_of(|principal| self.requester.is(principal))
    }

    /// Like [`Access::ways`], without the grants to the public.
    pub(super) fn own_ways(&self) -> Result<Ways, StateError> {
        self.ways_of(|principal| self.is_own(principal))
    }

    /// Returns true if a grant to `principal` applies to the caller, and not to everybody.
    pub(super) fn is_own(&self, principal: &Principal) -> bool {
        let is_public = matches!(principal, Principal::Group(group) if group == EVERYONE || group == ANONYMOUS);
        !is_public && self.requester.is(principal)
    }

    fn ways_of(&self, counts: impl Fn(&Principal) -> bool) -> Result<Ways, StateError> {
        let groups = self.requester.groups.iter().map(String::as_str).chain([EVERYONE]);
        let groups = groups.map(|group| Principal::Group(group.to_owned())).filter(|_| !self.requester.is_mirror);
        let (mut ways, mut all_reads, mut read_for) = (Ways::default(), 0, BTreeMap::<String, (usize, usize)>::new());
        for principal in [Principal::User(self.requester.user.clone())].into_iter().chain(groups).filter(counts) {
            let mut granted = grants::by_author(&principal, None);
            while let Some(((_, author, directory), rights)) = granted.next(self.view)?
                && (author.is_empty() || all_reads < WAY_READS_MAX)
            {
                let (own_grants, own_reads) = read_for.entry(author.clone()).or_default();
                let levels_max = if *own_reads < WAY_READS_PER_AUTHOR_MAX {
                    DEPTH_MAX
                } else if author.is_empty() && *own_grants < WAY_READS_PER_AUTHOR_MAX {
                    // A user may have moved the directories of the earlier grants far down.
                    SHORT_WAY_LEVELS_MAX
                } else {
                    granted = grants::by_author(&principal, Some(author));
                    continue;
                };
                ways.listable.extend(rights.has(Right::List).then_some(directory));
                let reads = 1 + ways.add(self.view, directory, levels_max)?;
                (*own_grants, *own_reads) = (*own_grants + 1, *own_reads + reads);
                all_reads += reads;
            }
        }
        Ok(ways)
    }

    /// Returns true if a request names a directory on the way to a grant of the caller.
    pub(super) fn is_on_the_way(&self, target: &FileTarget) -> Result<bool, MetadataError> {
        let directory = match target {
            FileTarget::Path(path) => self.descend(path.start, path.name.as_bytes())?.directory,
            FileTarget::Inode(id) => Some(*id),
            FileTarget::Revision(_) => None,
        };
        // The ways are also read for what does not exist, so that the time of a refusal does not show that.
        let ways = self.ways()?;
        Ok(directory.is_some_and(|directory| ways.contains(directory)))
    }
}
