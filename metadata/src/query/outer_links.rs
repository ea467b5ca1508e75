//! Finds the files below a directory that also have a hard link outside it.
//!
//! The search enters only directories whose totals show hard links. It reports each file once, so
//! its caller need not remember them.

use crate::access::Access;
use crate::inode::{inodes, mark, past_file, requester, usage};
use crate::record::{InodeRecord, Link};
use crate::state::{INODES, LINKS};
use crate::table::{MetadataError, PageBudget, ReadScope, StateError, StateReader};
use crate::tree::listing::TreeWalk;
use crate::tree::path;
use dfs_core::model::Right;
use dfs_core::types::id::InodeId;
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::wire::metadata::{ListOuterLinks, OuterLink, OuterLinkPage};
use std::collections::{BTreeMap, BTreeSet};

/// A page ends once it has examined this many names and links.
const EXAMINED_PER_PAGE_MAX: usize = 4096;

/// Where a directory is, seen from the searched one.
#[derive(Clone, Copy)]
struct Position {
    is_inside: bool,
    /// The nearest marked directory at or above it.
    marked: Option<InodeId>,
}

/// The state of the search for one page.
struct LinkSearch<'v> {
    view: &'v dyn StateReader,
    top: InodeId,
    /// The path of `top`, with a slash at the end.
    prefix: NameBytes,
    positions: BTreeMap<InodeId, Position>,
    examined: usize,
}

/// Returns one page of the names below a directory whose files also have a name outside it.
///
/// `manage` is enough, because setting a quota needs the answer.
///
/// # Errors
/// The caller may neither list nor manage the directory, or it does not exist.
pub fn list_outer_links(
    access: &Access<'_>,
    ListOuterLinks { directory, after }: &ListOuterLinks,
) -> Result<OuterLinkPage, MetadataError> {
    if !access.permit(directory)?.rights.has(Right::Manage) {
        access.require(directory, Right::List)?;
    }

    let view = access.view;
    let (top, _, _) = path::resolve(view, None, directory)?;
    let mut page = OuterLinkPage::default();
    view.note_scope(ReadScope::Tree(top));
    if top == InodeId::ROOT || !has_links(view, top)? {
        return Ok(page);
    }

    // The walk enters the directory at which the previous page ended.
    let mut walk = TreeWalk::start(view, top, b"", after.as_deref())?;
    if let Some(after) = after.as_ref().filter(|after| after.ends_with(b"/"))
        && let Some(entered) = path::directory_at(view, top, after)?
        && !has_links(view, entered)?
    {
        walk.skip_directory();
    }

    let prefix = past_file::prefix_of(view, top)?;
    let mut search = LinkSearch { view, top, prefix, positions: BTreeMap::new(), examined: 0 };
    let mut budget = PageBudget::new(u32::MAX);
    while let Some((name, id)) = walk.next()? {
        search.examined += 1;
        if !name.ends_with(b"/") {
            if let Some(link) = search.examine(&name, id)? {
                let marked_bytes = link.marked.len() * size_of::<InodeId>();
                if !budget.take(link.name.as_bytes().len() + marked_bytes) {
                    return Ok(page);
                }
                page.links.push(link);
            }
        } else if !has_links(view, id)? {
            walk.skip_directory();
        }

        page.next = Some(name);
        if search.examined >= EXAMINED_PER_PAGE_MAX {
            return Ok(page);
        }
    }

    Ok(OuterLinkPage { next: None, ..page })
}

/// Returns true if a file below the directory has several names.
fn has_links(view: &dyn StateReader, directory: InodeId) -> Result<bool, StateError> {
    Ok(usage::of_tree(view, directory)?.linked > 0)
}

impl LinkSearch<'_> {
    /// Describes the file at the relative path `name`, if it has a name outside.
    ///
    /// A file is reported once: at its first link if that is inside, or else at its lowest path.
    fn examine(&mut self, name: &[u8], id: InodeId) -> Result<Option<OuterLink>, StateError> {
        let record = inodes::referred(self.view, id)?;
        let Some(first) = record.first_link().filter(|_| record.links() > 1) else {
            return Ok(None);
        };

        let view = self.view;
        let name = NameBytes::concat(&[&self.prefix, name]);
        let path_of = |link: &Link| -> Result<NameBytes, StateError> {
            Ok(NameBytes::concat(&[&past_file::prefix_of(view, link.directory)?, &link.component]))
        };

        let is_counted = self.position(first.directory)?.is_inside;
        let is_reported = if is_counted {
            path_of(first)? == name && self.has_further_link(id, |_, is_inside| Ok(!is_inside))?
        } else {
            !self.has_further_link(id, |link, is_inside| Ok(is_inside && path_of(link)? < name))?
        };
        if !is_reported {
            return Ok(None);
        }

        Ok(Some(OuterLink {
            inode: id,
            name: FileName::new(name).map_err(|_| INODES.damaged(id))?,
            is_counted,
            bytes: record.version().map_or(0, |version| version.size),
            stored_bytes: record.stored_bytes(),
            marked: self.marked_outside(id, &record)?,
        }))
    }

    /// Returns true if `matches` accepts a further link, given whether it is inside the directory.
    fn has_further_link(
        &mut self,
        id: InodeId,
        matches: impl Fn(&Link, bool) -> Result<bool, StateError>,
    ) -> Result<bool, StateError> {
        let key = |directory| (id, InodeId(directory), NameBytes::default());
        let mut links = LINKS.range(key(0)..key(u64::MAX)).scan();
        while let Some(((_, directory, component), ())) = links.next(self.view)? {
            if matches(&Link { directory, component }, self.position(directory)?.is_inside)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the nearest marked directory of each name outside that gives access to a file.
    fn marked_outside(
        &mut self,
        id: InodeId,
        record: &InodeRecord,
    ) -> Result<BTreeSet<InodeId>, StateError> {
        let mut directories = requester::other_directories(self.view, id, record)?;
        directories.extend(record.first_link().map(|link| link.directory));

        let mut marked = BTreeSet::new();
        for directory in directories {
            let position = self.position(directory)?;
            marked.extend(position.marked.filter(|_| !position.is_inside));
        }
        Ok(marked)
    }

    /// Locates the directory of a link, and counts the link as examined.
    fn position(&mut self, directory: InodeId) -> Result<Position, StateError> {
        self.examined += 1;
        if let Some(position) = self.positions.get(&directory) {
            return Ok(*position);
        }

        let top = self.top;
        let found = path::find_above(self.view, directory, |id, _| (id == top).then_some(()))?;
        let marked = mark::above(self.view, directory)?.0.first().copied();
        let position = Position { is_inside: found.is_some(), marked };
        self.positions.insert(directory, position);
        Ok(position)
    }
}
