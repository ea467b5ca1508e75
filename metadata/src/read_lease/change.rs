//! Derives a log entry's effect on leases by comparing its rows with their old values.

use super::conflict;
use super::invalidation::{AppliedChange, Invalidation, LeasePath};
use super::read_set::{Note, TrackedView};
use super::row_kind::RowKind;
use super::scope::covering_lease;
use crate::cluster::query;
use crate::delegation::{self, grant};
use crate::identity::holder;
use crate::inode::{bucket, description, fence, grants, inodes, mark, public_access};
use crate::log::command::Command;
use crate::log::entry::{AppliedEntry, Entry, apply};
use crate::record::{InodeRecord, MarkedDirectories};
use crate::state::{
    ACCOUNTS, BUCKET_SETTINGS, BUCKETS, DELEGATED, ENTRIES, GRANTED_BY, GRANTED_TO, GRANTS, INODES,
    JOURNALLED, QUOTAS, REQUESTS, REVOKED, ROOTS, UNCONFIRMED_BUCKETS, USAGE, USERS,
};
use crate::table::{StateError, StateOverlay, StateReader};
use crate::tree::path;
use dfs_core::model::{KeyHolder, Revoked};
use dfs_core::types::id::{InodeId, Role};
use dfs_core::types::name::FileName;
use dfs_core::wire::metadata::CachedItem;
use std::collections::BTreeSet;
use std::ops::Bound;

/// Computes how a log entry changes the state, like [`apply`], and how it affects leases.
///
/// A refusal that depends on another mount's directories becomes
/// [`Delegated`](dfs_core::model::refusal::Refusal::Delegated).
///
/// # Errors
/// Fails if the state cannot be read.
pub fn apply_tracked(
    view: &dyn StateReader,
    entry: &Entry,
) -> Result<(AppliedEntry, AppliedChange), StateError> {
    let tracked_view = TrackedView::new(view);
    let mut applied = apply(&tracked_view, entry)?;

    // An entry reads the results of other requests only to expire them.
    let request_keys = entry.request_keys();
    let request = request_keys.first().map(|key| key.id);
    let own_results: BTreeSet<_> =
        request_keys.iter().map(|key| REQUESTS.encode(&key.id)).collect();
    let mut read_set = tracked_view.into_read_set();
    read_set
        .keys
        .retain(|key| RowKind::of(key) != Some(RowKind::Request) || own_results.contains(key));
    conflict::review_refusal(view, entry, &read_set, &mut applied.outcome)?;

    let is_batch = matches!(entry.command, Command::CheckedBatch(_));
    let may_delegate = is_batch || matches!(entry.command, Command::GrantJournal(_));
    let relevant_rows =
        applied.changes.iter().filter(|(key, _)| may_delegate || RowKind::of(key).is_some());
    let mut after = StateOverlay::new(view);
    after.extend(relevant_rows.cloned().collect());

    let change = AppliedChange { request, read_set, ..AppliedChange::default() };
    let mut comparison = Comparison { before: view, after: &after, change };
    for (key, value) in &applied.changes {
        match RowKind::of(key) {
            // A stored result never changes, and its expiry reveals nothing.
            Some(RowKind::Request) if value.is_none() => {}
            Some(kind) if view.get(key)? != *value => comparison.handle_row(kind, key)?,
            _ => {}
        }
    }
    if is_batch {
        comparison.handle_scarce_quotas()?;
    }

    Ok((applied, comparison.change))
}

/// The states before and after a log entry, and the effects that were found so far.
struct Comparison<'v> {
    before: &'v dyn StateReader,
    /// The new state of the tables that have a [`RowKind`], or of all tables after a grant.
    after: &'v dyn StateReader,
    change: AppliedChange,
}

impl Comparison<'_> {
    /// Adds the effects of a row whose value has changed.
    fn handle_row(&mut self, kind: RowKind, key: &[u8]) -> Result<(), StateError> {
        match kind {
            RowKind::Entry => {
                let (directory, text) = ENTRIES.decode_key(key)?;
                let item = CachedItem::Name(directory, text.without_slash().into());
                self.invalidate(Invalidation::Item { lease: directory, item });
                self.hide(key);
            }
            RowKind::Inode => self.handle_inode(INODES.decode_key(key)?)?,
            RowKind::Request | RowKind::Evidence => self.hide(key),
            RowKind::Delegated => {
                // Nobody else can have cached a new directory.
                let directory = DELEGATED.decode_key(key)?;
                if let Some((_, record)) = delegation::query::of_directory(self.after, directory)?
                    && inodes::get(self.before, directory)?.is_some()
                {
                    let (grantee, mode) = (record.holder, record.mode);
                    self.invalidate(Invalidation::Delegated { directory, grantee, mode });
                    self.hide(key);
                }
            }
            RowKind::Journalled => {
                let file = JOURNALLED.decode_key(key)?;
                if let Some((_, record)) = delegation::query::of_file(self.after, file)? {
                    // The file is cached under its directory's lease, or under one of its own.
                    let (grantee, mode) = (record.holder, record.mode);
                    for directory in [record.first_directory, file] {
                        self.invalidate(Invalidation::Delegated { directory, grantee, mode });
                    }
                    self.hide(key);
                }
            }
            RowKind::Grants => {
                let directory = GRANTS.decode_key(key)?;
                self.invalidate_rights(directory);
                if !GRANTS.contains(self.before, directory)? {
                    self.invalidate_shared_files(directory)?;
                }
                self.hide(key);
            }
            RowKind::GrantAuthor => {
                let (_, author, directory) = GRANTED_BY.decode_key(key)?;
                let is_by_administrator = author.is_empty();
                if is_by_administrator && self.after.get(key)?.is_none() {
                    self.invalidate_path_to_grant(directory, &[])?;
                }
                self.hide(key);
            }
            RowKind::Bucket => {
                let directory = BUCKETS.decode_key(key)?;
                let marked = MarkedDirectories(vec![directory]);
                if self.differs(|view| Ok(bucket::versioned_among(view, &marked)?.is_some()))? {
                    self.invalidate(Invalidation::Tree(directory));
                }
                if self.differs(|view| public_access::block_above(view, directory))? {
                    self.invalidate_rights(directory);
                }
                self.hide(key);
            }
            RowKind::Acceptance => {
                self.invalidate(Invalidation::Tree(UNCONFIRMED_BUCKETS.decode_key(key)?));
                self.hide(key);
            }
            RowKind::BucketSettings => {
                let directory = BUCKET_SETTINGS.decode_key(key)?;
                let policy_rights = |view: &dyn StateReader| {
                    Ok(BUCKET_SETTINGS.get(view, directory)?.unwrap_or_default().granted)
                };
                if public_access::block_above(self.before, directory)?.is_some()
                    && self.differs(policy_rights)?
                {
                    self.invalidate_rights(directory);
                    self.hide(key);
                }
            }
            RowKind::SnapshotRoot => {
                let directory = ROOTS.decode_key(key)?;
                let marked = MarkedDirectories(vec![directory]);
                if self.differs(|view| fence::has_read_only(view, &marked))? {
                    self.invalidate(Invalidation::Tree(directory));
                    self.hide(key);
                }
            }
            RowKind::Snapshot => {
                // A new snapshot shows all earlier changes, although it reads none of their rows.
                if self.before.get(key)?.is_none() {
                    self.change.read_set.ranges = vec![(Bound::Unbounded, Bound::Unbounded)];
                }
                self.hide(key);
            }
            RowKind::Quota => self.invalidate(Invalidation::Tree(QUOTAS.decode_key(key)?)),
            RowKind::Account => self.invalidate(Invalidation::Tree(ACCOUNTS.decode_key(key)?)),
            RowKind::User => self.handle_user(USERS.decode_key(key)?)?,
            RowKind::Revocation => self.handle_revocation(REVOKED.decode_key(key)?)?,
            RowKind::Cluster => {
                if has_read_leases(self.before)? && !has_read_leases(self.after)? {
                    self.invalidate(Invalidation::All);
                }
            }
            RowKind::Counters => {
                // An outdated state never changes, so this entry has just found that out.
                if query::counters(self.after)?.history.outdated_by.is_some() {
                    self.invalidate(Invalidation::All);
                }
            }
        }
        Ok(())
    }

    /// Recalls everything in a tree in which somebody's rights may have changed.
    fn invalidate_rights(&mut self, directory: InodeId) {
        self.invalidate(Invalidation::Tree(directory));
        self.invalidate(Invalidation::Names(directory));
    }

    fn handle_inode(&mut self, id: InodeId) -> Result<(), StateError> {
        let key = INODES.encode(&id);
        let Some(old) = inodes::get(self.before, id)? else {
            self.hide(&key);
            return Ok(());
        };
        let new = inodes::get(self.after, id)?;

        let describe = |record: &InodeRecord| {
            description::of_record(id, FileName::of_nameless(id), record.clone())
        };
        let looks_the_same = new
            .as_ref()
            .is_some_and(|new| new.place == old.place && describe(new) == describe(&old));

        if !new.as_ref().is_some_and(|new| is_same_for_paths_below(&old, new)) {
            self.hide(&key);
        } else if !looks_the_same {
            self.hide(&Note::Summary(id).key());
        }

        let Some(lease) = covering_lease(id, &old).filter(|_| !looks_the_same) else {
            return Ok(());
        };
        // A file with one name can have a lease of its own too.
        for lease in [lease, id] {
            self.invalidate(Invalidation::Item { lease, item: CachedItem::Inode(id) });
        }

        if let Some(link) = old.first_link().filter(|_| old.directory().is_some())
            && new.as_ref().and_then(InodeRecord::first_link) != Some(link)
        {
            let old_name = CachedItem::Name(link.directory, link.component.clone());
            let path = LeasePath::new(id, path::ancestors_of(self.after, id)?);
            self.invalidate(Invalidation::Moved { old_name, path });
        }

        let new_parent = new.as_ref().and_then(parent_of);
        let new_lease = new.as_ref().and_then(|new| covering_lease(id, new));
        if new_parent != parent_of(&old) || (lease == id && new_lease != Some(id)) {
            self.invalidate(Invalidation::Tree(id));
            if old.directory().is_some() {
                self.handle_departure(id, &old, new_parent)?;
            }
        }
        Ok(())
    }

    /// Adds the effects that the move or removal of a directory has outside its own tree.
    fn handle_departure(
        &mut self,
        id: InodeId,
        old: &InodeRecord,
        new_parent: Option<InodeId>,
    ) -> Result<(), StateError> {
        // A removed directory was empty, so only its own grants matter.
        if new_parent.is_none() {
            for principal in grants::on(self.before, id)?.0.into_keys() {
                if GRANTED_TO.referred(self.before, (principal, id))?.author.is_empty() {
                    return self.invalidate_path_to_grant(id, &[]);
                }
            }
            return Ok(());
        }

        if mark::contains_marked(self.before, id, old)? {
            self.invalidate_path_to_grant(id, &path::ancestors_of(self.after, id)?)?;
        }
        if self.differs(|view| nearest_with_grants(view, id))? {
            self.invalidate(Invalidation::Names(id));
            self.invalidate_shared_files(id)?;
        }
        Ok(())
    }

    /// Recalls the former ancestors of a granted directory, which its grantee may no longer see.
    ///
    /// The root and the directories in `remaining` stay visible. A cached name of a subdirectory is
    /// useless without that subdirectory's attributes, so it needs no recall.
    fn invalidate_path_to_grant(
        &mut self,
        directory: InodeId,
        remaining: &[InodeId],
    ) -> Result<(), StateError> {
        for lease in path::ancestors_of(self.before, directory)? {
            if lease == InodeId::ROOT || remaining.contains(&lease) {
                break;
            }
            self.invalidate(Invalidation::Item { lease, item: CachedItem::Lease(lease) });
        }
        Ok(())
    }

    /// Recalls the files that may have names inside and outside a directory that gets other grants.
    ///
    /// Such a file's lease is filed under its first name. If its other names matter for the rights,
    /// it was leased only while all were below the same grants. So that tree contains it.
    fn invalidate_shared_files(&mut self, directory: InodeId) -> Result<(), StateError> {
        if USAGE.get(self.before, directory)?.is_some_and(|usage| usage.linked > 0) {
            self.invalidate(Invalidation::Tree(nearest_with_grants(self.before, directory)?));
        }
        Ok(())
    }

    /// Recalls the leases on the delegated directories in which a batch has left little quota.
    ///
    /// Their mount then returns its delegation, before it defers a change that would not fit.
    fn handle_scarce_quotas(&mut self) -> Result<(), StateError> {
        let mut leases = BTreeSet::new();
        for invalidation in &self.change.invalidations {
            if let Invalidation::Item { lease, .. } = invalidation {
                leases.insert(*lease);
            }
        }

        for lease in leases {
            if delegation::query::of_directory(self.after, lease)?.is_some()
                && grant::is_quota_scarce(self.after, lease)?
            {
                self.invalidate(Invalidation::Item { lease, item: CachedItem::Lease(lease) });
            }
        }
        Ok(())
    }

    fn handle_user(&mut self, user: String) -> Result<(), StateError> {
        let old = USERS.get(self.before, user.clone())?.unwrap_or_default();
        let new = USERS.get(self.after, user.clone())?.unwrap_or_default();

        let has_other_rights = old.groups != new.groups
            || old.suspension(&user) != new.suspension(&user)
            || old.settings.is_mirror != new.settings.is_mirror;
        if has_other_rights {
            self.invalidate(Invalidation::User(user));
        }
        Ok(())
    }

    fn handle_revocation(&mut self, revoked: Revoked) -> Result<(), StateError> {
        match revoked {
            Revoked::User(user) => self.invalidate(Invalidation::User(user)),
            Revoked::Key(key) => match holder::accepted_holder(self.before, key)? {
                Some(KeyHolder { role: Role::Client | Role::Admin, name, .. }) => {
                    self.invalidate(Invalidation::User(name));
                }
                // Nodes and gateways hold no leases.
                Some(_) => {}
                // The key may be an issuer's, which has signed the certificates of any users.
                None => self.invalidate(Invalidation::All),
            },
            Revoked::IssuersBefore(_) => self.invalidate(Invalidation::All),
            // These hold no leases either, or only repeat the change of a grant or a user.
            Revoked::Member(_)
            | Revoked::AccessKey(..)
            | Revoked::Rights { .. }
            | Revoked::Retention { .. }
            | Revoked::Locking { .. }
            | Revoked::Unlisted { .. }
            | Revoked::Privilege { .. } => {}
        }
        Ok(())
    }

    /// Returns true if the entry has changed the result of `read`.
    fn differs<T: PartialEq>(
        &self,
        read: impl Fn(&dyn StateReader) -> Result<T, StateError>,
    ) -> Result<bool, StateError> {
        Ok(read(self.before)? != read(self.after)?)
    }

    fn invalidate(&mut self, invalidation: Invalidation) {
        self.change.invalidations.insert(invalidation);
    }

    fn hide(&mut self, key: &[u8]) {
        self.change.rows.push(key.to_vec());
    }
}

/// Returns true for two records of a directory that a request for a path below cannot tell apart.
///
/// Such a request depends on the directory's place and marks, and on what new files inherit.
fn is_same_for_paths_below(old: &InodeRecord, new: &InodeRecord) -> bool {
    let Some((old_state, new_state)) = old.directory().zip(new.directory()) else { return false };

    old.place == new.place
        && old.named == new.named
        && old.attributes.mode == new.attributes.mode
        && old.attributes.owner == new.attributes.owner
        && old.extended == new.extended
        && old_state.marks == new_state.marks
        && old_state.has_storage_settings_of(&new_state)
}

fn has_read_leases(view: &dyn StateReader) -> Result<bool, StateError> {
    Ok(query::cluster(view)?.is_some_and(|(_, settings)| settings.has_read_leases()))
}

fn parent_of(record: &InodeRecord) -> Option<InodeId> {
    record.first_link().map(|link| link.directory)
}

/// Returns the nearest directory with grants at or above `directory`, or else the root.
fn nearest_with_grants(view: &dyn StateReader, directory: InodeId) -> Result<InodeId, StateError> {
    let nearest =
        path::find_above(view, directory, |id, state| state.marks.has_grants.then_some(id))?;
    Ok(nearest.unwrap_or(InodeId::ROOT))
}
