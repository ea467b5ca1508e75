//! Answers a holder's reads, and collects the facts that it may cache.
//!
//! Everything that is collected here must be invalidated by [`super::change`]. Two cases are not
//! leased, because any user could then recall the leases of many others:
//!
//! - A directory that the caller sees only because it leads to a grant from an ordinary user.
//! - A file with names below different grants, unless its first name alone decides the rights.
//!
//! Directories that are delegated to other mounts are not even read, which would recall them.

use super::invalidation::LeasePath;
use super::read_set::WithoutNotes;
use super::scope::{DirectoryScope, DirectoryScopes, covering_lease};
use crate::access::{Access, GrantPaths, Permit};
use crate::delegation::query;
use crate::inode::{description, inodes, requester};
use crate::query::{entry, listing};
use crate::record::{DelegationRecord, EntryTarget, InodeRecord};
use crate::table::{MetadataError, RowScan, StateError, StateReader};
use crate::tree::{attribute, level, path};
use dfs_core::format::encoding;
use dfs_core::limit::{
    BATCH_CHANGES_MAX, LEASE_FACTS_BYTES_MAX, LEASE_SEARCH_ROWS_MAX, LISTED_AHEAD_MAX,
};
use dfs_core::model::{FilePath, FileTarget, ListEntry, Right, Rights, SNAPSHOTS_DIRECTORY};
use dfs_core::types::id::InodeId;
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::wire::metadata::{
    CachedItem, DirectoryName, EntryPage, FoundEntry, GroupLocations, GroupPage, LeaseAnswer,
    LeaseFacts, LeaseQuery, LeasedName, ListLevel, ListedRange, OpenedEntry,
};
use std::collections::BTreeMap;
use std::ops::Bound;

/// A lease that the leader may grant, with the facts that it would cover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseCandidate {
    /// The leased inode and its ancestors.
    pub path: LeasePath,
    /// The facts. Their subject is named by its number.
    pub facts: LeaseFacts,
    /// A directory's name, if the caller may see it. It gets a lease of its own.
    pub name: Option<DirectoryName>,
}

/// The result of [`read_leased`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeasedResult {
    /// The result of the query, with empty locations.
    pub answer: LeaseAnswer,
    /// The chunk locations of a small, readable file that was looked up by name.
    pub groups: Vec<GroupLocations>,
    /// At most one candidate for each lease.
    pub candidates: Vec<LeaseCandidate>,
}

/// Whether a read also collects the facts that a mount may cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CandidateMode {
    /// The read collects the facts.
    Collect,
    /// The read returns only its reply.
    Skip,
}

/// Answers a holder's query. If `mode` is `Collect`, also collects the facts that it may
/// cache.
///
/// The candidates show more than the answer, and so enlarge the read set.
///
/// # Errors
/// Those of [`crate::find_entry`] and [`crate::list_level`].
pub fn read_leased(
    access: &Access<'_>,
    query: &LeaseQuery,
    mode: CandidateMode,
) -> Result<LeasedResult, MetadataError> {
    let mut candidates = CandidateBuilder::new(access)?;

    let (answer, groups) = match query {
        LeaseQuery::Inode(id) => {
            let reply = entry::find_entry(access, &FileTarget::Inode(*id))?;
            if mode == CandidateMode::Collect && reply.entry.is_some() {
                candidates.add_inode(*id)?;
            }
            (entry_answer(reply), Vec::new())
        }
        LeaseQuery::Alone(id) => {
            let reply = entry::find_entry(access, &FileTarget::Inode(*id))?;
            if mode == CandidateMode::Collect
                && reply.entry.is_some()
                && let Some(record) = inodes::get(access.view, *id)?
                && record.links() > 0
            {
                candidates.add_subject(*id, record)?;
            }
            (entry_answer(reply), Vec::new())
        }
        LeaseQuery::Name { directory, name, listing } => {
            let (reply, groups) = entry::open_entry(access, &target_in(*directory, name))?;
            if mode == CandidateMode::Collect && is_leasable(name) {
                candidates.add_lookup(*directory, name, reply.entry.clone())?;
                if let Some(listing) = listing
                    && candidates.list_ahead(*directory, &listing.after)?
                    && let Some(root) = listing.walk_root
                {
                    candidates.continue_walk(*directory, root)?;
                }
            }
            (entry_answer(reply), groups)
        }
        LeaseQuery::Page { directory, after, limit, walk_root } => {
            let page = listing::list_level(access, &page_request(*directory, after, *limit))?;
            if mode == CandidateMode::Collect {
                candidates.add_page(*directory, after, page.clone())?;
                // A program reads a directory to its end before it descends.
                if let Some(root) = walk_root.filter(|_| !page.more) {
                    candidates.continue_walk(*directory, root)?;
                }
            }
            (LeaseAnswer::Page(page), Vec::new())
        }
    };

    Ok(LeasedResult { answer, groups, candidates: candidates.finish() })
}

/// Returns the current state of a holder's announced items, as far as the caller may see it.
///
/// A directory that is announced as a whole is also listed, if one batch can have filled it.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn describe_items(
    access: &Access<'_>,
    items: &[CachedItem],
) -> Result<Vec<LeaseCandidate>, MetadataError> {
    let mut candidates = CandidateBuilder::new(access)?;

    // List first, because only a complete listing lets the holder defer new names.
    for item in items {
        if let CachedItem::Lease(id) = item {
            candidates.list_if_small(*id)?;
        }
    }

    for item in items {
        if candidates.is_full() || !candidates.may_search() {
            break;
        }
        match item {
            CachedItem::Name(directory, text) => candidates.look_up(*directory, text)?,
            CachedItem::Inode(id) | CachedItem::Lease(id) => candidates.add_inode(*id)?,
        }
    }
    Ok(candidates.finish())
}

/// A candidate whose names are still being collected.
struct PartialCandidate {
    path: LeasePath,
    subject: FoundEntry,
    name: Option<DirectoryName>,
    names: BTreeMap<NameBytes, LeasedName>,
    listed: Option<ListedRange>,
}

/// The entries of a directory that a walk has not visited yet.
type RemainingEntries = RowScan<(InodeId, NameBytes), EntryTarget>;

/// Collects the candidates for one reply, within limits on its size and its reads.
struct CandidateBuilder<'a> {
    access: &'a Access<'a>,
    view: &'a dyn StateReader,
    scopes: DirectoryScopes,
    has_delegations: bool,
    /// The directories that lead to the caller's grants from administrators. Read on first use.
    grant_paths: Option<GrantPaths>,
    candidates: BTreeMap<InodeId, PartialCandidate>,
    /// The size of the encoded facts and of their paths.
    bytes: usize,
    /// The number of entries that were listed ahead.
    entries_ahead: u32,
    /// The number of rows that were read in search of subdirectories and hard links.
    searched_rows: usize,
}

impl<'a> CandidateBuilder<'a> {
    fn new(access: &'a Access<'a>) -> Result<CandidateBuilder<'a>, StateError> {
        Ok(CandidateBuilder {
            access,
            view: access.view,
            scopes: DirectoryScopes::default(),
            has_delegations: query::has_delegations(access.view)?,
            grant_paths: None,
            candidates: BTreeMap::new(),
            bytes: 0,
            entries_ahead: 0,
            searched_rows: 0,
        })
    }

    fn finish(self) -> Vec<LeaseCandidate> {
        let complete = |PartialCandidate { path, subject, name, names, listed }| LeaseCandidate {
            path,
            name,
            facts: LeaseFacts { subject, names: names.into_values().collect(), listed },
        };
        self.candidates.into_values().map(complete).collect()
    }

    fn is_full(&self) -> bool {
        self.bytes >= LEASE_FACTS_BYTES_MAX
    }

    fn may_search(&self) -> bool {
        self.searched_rows + self.scopes.count() < LEASE_SEARCH_ROWS_MAX
    }

    /// Returns true if a directory is delegated to another mount than the caller's.
    fn is_foreign(&self, directory: InodeId) -> Result<bool, StateError> {
        if !self.has_delegations {
            return Ok(false);
        }

        let delegation = query::of_directory(self.view, directory)?;
        Ok(delegation
            .is_some_and(|(_, record)| !record.belongs_to(self.access.user(), self.access.mount)))
    }

    /// Returns the caller's rights in a directory, which must be in the tree.
    fn rights_in(&mut self, directory: InodeId) -> Result<Rights, StateError> {
        Ok(self.scopes.read(self.access, directory)?.rights)
    }

    /// Adds an inode's attributes under the lease that covers them. `id` may be any number.
    fn add_inode(&mut self, id: InodeId) -> Result<(), StateError> {
        if self.is_full() || self.candidates.contains_key(&id) || self.is_foreign(id)? {
            return Ok(());
        }
        let Some(record) = inodes::get(self.view, id)? else { return Ok(()) };
        if covering_lease(id, &record) == Some(id) {
            return self.add_subject(id, record);
        }

        // A file is cached under its only name, which a request by id reveals only with `list`.
        if let Some(link) = record.first_link().cloned()
            && self.rights_in(link.directory)?.has(Right::List)
            && let Ok(name) = FileName::new(link.component)
        {
            self.add_entry(link.directory, description::entry(self.view, id, name, record))?;
        }
        Ok(())
    }

    /// Adds the own lease of a directory or file, if the caller may have it.
    fn add_subject(&mut self, id: InodeId, record: InodeRecord) -> Result<(), StateError> {
        let parent = record.first_link().map(|link| link.directory);
        let scope = match parent {
            Some(parent) if record.directory().is_none() => self.file_scope(id, &record, parent)?,
            _ => self.directory_scope(id)?,
        };
        let Some(scope) = scope else { return Ok(()) };
        let is_plain_file = covering_lease(id, &record) != Some(id);

        let is_empty = record.directory().is_some_and(|state| state.entries == 0);
        let listed = (is_empty && scope.rights.has(Right::List))
            .then(|| ListedRange { after: NameBytes::default(), through: None });

        // A holder that defers a directory's change must know which name in the parent shows it.
        let shows_name = record.directory().is_some() && scope.rights.has(Right::List);
        let link = record.first_link().filter(|_| shows_name);
        let directory_name = link.map(|link| DirectoryName {
            inode: id,
            parent: link.directory,
            name: link.component.clone(),
        });
        let name = link.and_then(|link| FileName::new(link.component.clone()).ok());
        let name = name.unwrap_or_else(|| FileName::of_nameless(id));

        let subject = scope.reply(description::entry(self.view, id, name, record));
        let path = LeasePath { inode: id, ancestors: self.scopes.path_from(parent), is_plain_file };

        self.bytes += encoding::size(&subject) + size_of_val(path.ancestors.as_slice());
        self.bytes += encoding::size(&directory_name);

        let names = BTreeMap::new();
        let candidate = PartialCandidate { path, subject, name: directory_name, names, listed };
        self.candidates.insert(id, candidate);
        Ok(())
    }

    /// Returns a directory's scope, if the caller may lease it.
    fn directory_scope(&mut self, id: InodeId) -> Result<Option<DirectoryScope>, StateError> {
        let scope = self.scopes.read(self.access, id)?;
        if !scope.rights.is_empty() || id == InodeId::ROOT {
            return Ok(Some(scope));
        }

        let grant_paths = match &mut self.grant_paths {
            Some(grant_paths) => grant_paths,
            slot => slot.insert(self.access.paths_to_administrators_grants()?),
        };
        Ok(grant_paths.contains(id).then_some(scope))
    }

    /// Returns the scope of a file's first name, if the caller may lease the file.
    fn file_scope(
        &mut self,
        id: InodeId,
        record: &InodeRecord,
        parent: InodeId,
    ) -> Result<Option<DirectoryScope>, StateError> {
        if !self.may_search() {
            return Ok(None);
        }

        // The lease also serves listings of other directories, so it must conceal nothing.
        let scope = self.scopes.read(self.access, parent)?;
        if (scope.rights & (Right::List | Right::Read)).is_empty() {
            return Ok(None);
        }
        // The other names count only if the first one lacks one of these rights.
        if scope.rights.has(Right::Read) && scope.rights.has(Right::Write) {
            return Ok(Some(scope));
        }

        let directories = requester::other_directories(self.view, id, record)?;
        self.searched_rows += directories.len();
        for directory in directories {
            let other_scope = self.scopes.read(self.access, directory)?;
            if other_scope.nearest_with_grants != scope.nearest_with_grants || !self.may_search() {
                return Ok(None);
            }
        }
        Ok(Some(scope))
    }

    /// Adds a name's state, if the caller may look it up. Neither argument has been checked.
    fn look_up(&mut self, directory: InodeId, text: &NameBytes) -> Result<(), MetadataError> {
        let Some(name) = FileName::new(text.clone()).ok().filter(is_leasable) else {
            return Ok(());
        };
        match path::check_start(self.view, directory) {
            Err(MetadataError::Refused(_)) => return Ok(()),
            result => result?,
        }
        let rights = self.rights_in(directory)?;
        if rights.is_empty() || self.is_full() || self.is_foreign(directory)? {
            return Ok(());
        }

        let mut entry =
            attribute::find_entry(&WithoutNotes(self.view), &target_in(directory, &name))?;
        if let Some(entry) = &mut entry {
            Permit::by_name(rights).conceal(entry);
        }
        Ok(self.add_lookup(directory, &name, entry)?)
    }

    /// Adds the result of a lookup that the caller was allowed to make.
    fn add_lookup(
        &mut self,
        directory: InodeId,
        name: &FileName,
        entry: Option<ListEntry>,
    ) -> Result<(), StateError> {
        match entry {
            Some(entry) => self.add_entry(directory, entry),
            None => self.add_name(directory, name.into(), LeasedName::Absent(name.clone())),
        }
    }

    /// Adds an entry that the caller may see, together with its own lease if it needs one.
    fn add_entry(&mut self, directory: InodeId, entry: ListEntry) -> Result<(), StateError> {
        let id = entry.inode();
        let name = NameBytes::from(entry.text().without_slash());
        let fact = match entry {
            ListEntry::File(file) if file.links == 1 => {
                return self.add_name(directory, name, LeasedName::File(Box::new(file)));
            }
            ListEntry::File(file) => LeasedName::Link(file.name, id),
            ListEntry::Directory(subdirectory) => LeasedName::Directory(subdirectory.name, id),
        };

        let is_directory = matches!(fact, LeasedName::Directory(..));
        self.add_name(directory, name.clone(), fact)?;
        self.add_inode(id)?;

        // The caller knows this name, even if it may not list the directory.
        if let Some(candidate) = self.candidates.get_mut(&id)
            && is_directory
            && candidate.name.is_none()
        {
            candidate.name = Some(DirectoryName { inode: id, parent: directory, name });
            self.bytes += encoding::size(&candidate.name);
        }
        Ok(())
    }

    fn add_name(
        &mut self,
        directory: InodeId,
        name: NameBytes,
        fact: LeasedName,
    ) -> Result<(), StateError> {
        self.add_inode(directory)?;
        if let Some(candidate) = self.candidates.get_mut(&directory) {
            self.bytes += encoding::size(&fact);
            candidate.names.insert(name, fact);
        }
        Ok(())
    }

    /// Adds as much of a page as fits. The caller was allowed to see the page.
    fn add_page(
        &mut self,
        directory: InodeId,
        after: &NameBytes,
        page: EntryPage,
    ) -> Result<(), StateError> {
        self.add_inode(directory)?;
        self.bytes += after.len();
        if self.is_full() {
            return Ok(());
        }

        let mut last_text = after.clone();
        let mut has_more = page.more;
        for entry in page.entries {
            if self.is_full() {
                has_more = true;
                break;
            }
            last_text = entry.text();
            self.add_entry(directory, entry)?;
        }

        // Without `list`, the page has only the directories that lead to the caller's grants.
        if self.rights_in(directory)?.has(Right::List)
            && let Some(candidate) = self.candidates.get_mut(&directory)
        {
            let through = has_more.then_some(last_text);
            candidate.listed.get_or_insert(ListedRange { after: after.clone(), through });
        }
        Ok(())
    }

    /// Lists a page that no program has asked for yet. Returns true if it ends the directory.
    fn list_ahead(&mut self, directory: InodeId, after: &NameBytes) -> Result<bool, MetadataError> {
        let limit = LISTED_AHEAD_MAX.saturating_sub(self.entries_ahead);
        if limit == 0 || self.is_full() || !self.rights_in(directory)?.has(Right::List) {
            return Ok(false);
        }
        let is_own =
            |record: &DelegationRecord| record.belongs_to(self.access.user(), self.access.mount);
        if self.is_foreign(directory)?
            || (self.has_delegations && query::has_foreign_journal(self.view, directory, is_own)?)
        {
            return Ok(false);
        }

        // The summaries of subdirectories are shown only with their own leases.
        let page =
            level::list_level(&WithoutNotes(self.view), &page_request(directory, after, limit))?;
        let is_last_page = !page.more;
        self.entries_ahead += page.entries.len() as u32;
        self.add_page(directory, after, page)?;
        Ok(is_last_page)
    }

    /// Lists a directory that has no more entries than one batch can add. `id` may be any number.
    fn list_if_small(&mut self, id: InodeId) -> Result<(), MetadataError> {
        if self.may_search()
            && let Some(record) = inodes::get(self.view, id)?
            && let Some(state) = record.directory()
            && (1..=BATCH_CHANGES_MAX as u64).contains(&state.entries)
        {
            self.list_ahead(id, &NameBytes::default())?;
        }
        Ok(())
    }

    /// Lists the directories that a depth-first walk of `root` visits after `start`.
    fn continue_walk(&mut self, start: InodeId, root: InodeId) -> Result<(), MetadataError> {
        let mut stack = self.walk_position(start, root)?;

        while self.may_search()
            && let Some(entries) = stack.last_mut()
        {
            let Some((_, target)) = entries.next(self.view)? else {
                stack.pop();
                continue;
            };
            self.searched_rows += 1;
            let EntryTarget::Directory(directory) = target else { continue };
            if self.is_foreign(directory)? {
                continue;
            }

            // Count a directory that no page of this reply has, so that empty ones are not free.
            self.entries_ahead += u32::from(!self.candidates.contains_key(&directory));
            if !self.list_ahead(directory, &NameBytes::default())? {
                break;
            }
            stack.extend(self.enter(directory)?);
        }
        Ok(())
    }

    /// Returns the stack of a walk of `root` that has just listed `start`, outermost first.
    ///
    /// It has only directories that the caller may list. That right also applies below them.
    fn walk_position(
        &mut self,
        start: InodeId,
        root: InodeId,
    ) -> Result<Vec<RemainingEntries>, StateError> {
        if !self.rights_in(start)?.has(Right::List) {
            return Ok(Vec::new());
        }

        // If `start` has moved out of `root`, stay below `start`.
        let path = self.scopes.path_from(Some(start));
        let depth = path.iter().position(|directory| *directory == root).unwrap_or(0);

        let mut stack = Vec::from_iter(self.enter(start)?);
        for directory in &path[..depth] {
            if let Some(link) = inodes::referred(self.view, *directory)?.first_link()
                && self.rights_in(link.directory)?.has(Right::List)
                && !self.is_foreign(link.directory)?
            {
                let text = NameBytes::concat(&[&link.component, b"/"]);
                stack.push(path::entries_from(link.directory, Bound::Excluded(text)));
            }
        }

        stack.reverse();
        Ok(stack)
    }

    /// Starts the search for a directory's subdirectories, if it has any.
    fn enter(&self, directory: InodeId) -> Result<Option<RemainingEntries>, StateError> {
        let (_, state) = inodes::referred_directory(self.view, directory)?;
        let start = Bound::Included(NameBytes::default());
        Ok((state.subdirectories > 0).then(|| path::entries_from(directory, start)))
    }
}

/// Returns true for a single component that cannot lead into snapshots.
fn is_leasable(name: &FileName) -> bool {
    name.base() == name.as_bytes() && name.as_bytes() != SNAPSHOTS_DIRECTORY.as_bytes()
}

fn target_in(directory: InodeId, name: &FileName) -> FileTarget {
    FileTarget::Path(FilePath::in_directory(directory, name.clone()))
}

fn page_request(directory: InodeId, after: &NameBytes, limit: u32) -> ListLevel {
    let after = (!after.is_empty()).then(|| after.clone());
    ListLevel { start: directory, prefix: NameBytes::default(), after, limit }
}

fn entry_answer(reply: FoundEntry) -> LeaseAnswer {
    let FoundEntry { entry, rights, is_sealed, is_read_only } = reply;
    let locations = GroupPage::default();
    LeaseAnswer::Entry(Box::new(OpenedEntry { entry, rights, is_sealed, is_read_only, locations }))
}
