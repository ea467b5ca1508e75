//! Derives a command's events by comparing the rows that it has changed with their old values.
//!
//! So no command knows of the feed, and none can be forgotten.

use super::event::{PathChange, Place};
use super::moved::describe;
use super::writer::{self, FileWrite, NamedInode};
use crate::inode::{description, inodes, mark, usage};
use crate::record::{InodePlace, InodeRecord, KeptItem, Link};
use crate::state::{ENTRIES, INODES, KEPT_VERSIONS, OPEN_WRITES, Transaction};
use crate::table::{StateError, StateReader};
use crate::tree::versioning;
use dfs_core::model::ChangeKind::{AttributesChanged, Created, Deleted, Renamed, VersionDeleted};
use dfs_core::model::{
    ChangeCause, ChangeKind, Commit, CommitMode, CommitTarget, FeedItem, FileType, ObjectVersion,
};
use dfs_core::types::id::InodeId;
use dfs_core::types::name::NameBytes;
use std::cmp::Reverse;

/// A name that a command has added or removed, with the inode as it was while it had that name.
struct ChangedName {
    id: InodeId,
    record: InodeRecord,
    place: Place,
}

impl ChangedName {
    fn read(view: &dyn StateReader, id: InodeId, link: &Link) -> Result<ChangedName, StateError> {
        let record = inodes::referred(view, id)?;
        Ok(ChangedName { place: Place::of(view, id, &record, link)?, id, record })
    }

    fn is_directory(&self) -> bool {
        self.record.directory().is_some()
    }

    fn is_regular(&self) -> bool {
        !self.is_directory() && self.record.attributes.file_type == FileType::Regular
    }

    fn change(&self, kind: ChangeKind, cause: ChangeCause) -> PathChange {
        PathChange::new(kind, cause, self.place.clone(), describe(self.id, &self.record, 0))
    }
}

/// The names that one command has changed.
#[derive(Default)]
struct ChangedNames {
    /// Children come before their parents.
    removed: Vec<ChangedName>,
    /// Parents come before their children.
    added: Vec<ChangedName>,
    /// The old places and the new names of what has moved.
    moved: Vec<(Place, ChangedName)>,
}

impl ChangedNames {
    fn of(tx: &Transaction<'_>) -> Result<ChangedNames, StateError> {
        let before = tx.state.base();
        let mut names = ChangedNames::default();

        for key in ENTRIES.changed_keys(&tx.state)? {
            let link = Link { directory: key.0, component: key.1.without_slash().into() };
            let old = ENTRIES.get(before, key.clone())?;
            let new = ENTRIES.get(&tx.state, key)?;
            if let Some(target) = old.filter(|_| old != new) {
                names.removed.push(ChangedName::read(before, target.inode(), &link)?);
            }
            if let Some(target) = new.filter(|_| old != new) {
                names.added.push(ChangedName::read(&tx.state, target.inode(), &link)?);
            }
        }

        for name in std::mem::take(&mut names.added) {
            match names.removed.iter().position(|old| old.id == name.id) {
                Some(index) => names.moved.push((names.removed.remove(index).place, name)),
                None => names.added.push(name),
            }
        }
        names.added.sort_by(|left, right| left.place.path.cmp(&right.place.path));
        names.removed.sort_by(|left, right| right.place.path.cmp(&left.place.path));
        Ok(names)
    }

    /// Returns the file or directory to which the command has given this path.
    fn at(&self, path: &NameBytes) -> Option<&ChangedName> {
        let moved = self.moved.iter().map(|(_, name)| name);
        self.added.iter().chain(moved).find(|name| name.place.path == *path)
    }

    /// Returns the deletions of files and versions.
    ///
    /// A replacement implies its own, unless notifications cover the old file but not the new one.
    fn file_deletions(
        &self,
        tx: &Transaction<'_>,
        cause: ChangeCause,
    ) -> Result<Vec<PathChange>, StateError> {
        let mut changes = Vec::new();
        for name in self.removed.iter().rev().filter(|name| !name.is_directory()) {
            if self.at(&name.place.path).is_none_or(|new| name.is_regular() && !new.is_regular()) {
                changes.push(name.change(Deleted, cause));
            } else if versioning::has_id(&name.record)
                && !matches!(inodes::referred(&tx.state, name.id)?.place, InodePlace::Kept(_))
            {
                changes.push(name.change(VersionDeleted, cause));
            }
        }

        let before = tx.state.base();
        for key in KEPT_VERSIONS.changed_keys(&tx.state)? {
            let old = KEPT_VERSIONS.get(before, key.clone())?;
            let (kind, row) = match (old, KEPT_VERSIONS.get(&tx.state, key.clone())?) {
                (None, Some(row)) => (Deleted, row),
                (Some(row), None) => (VersionDeleted, row),
                _ => continue,
            };
            let (bucket, text, Reverse(number)) = key;
            let bucket =
                description::path_bytes_of(before, bucket, &inodes::referred(before, bucket)?)?;
            let path = NameBytes::concat(&[&bucket, b"/", &text]);
            let marker =
                Some(if row.is_null { ObjectVersion::Null } else { ObjectVersion::Id(number) });

            let is_deletion =
                |change: &&mut PathChange| change.kind == kind && change.place.path == path;
            match row.item {
                // The event about the name covers these.
                KeptItem::File(id)
                    if kind == Deleted || self.added.iter().any(|name| name.id == id) => {}
                KeptItem::Marker { .. } if kind == VersionDeleted && self.at(&path).is_some() => {}
                KeptItem::Marker { .. }
                    if kind == Deleted
                        && let Some(change) = changes.iter_mut().find(is_deletion) =>
                {
                    change.marker = marker;
                }
                KeptItem::Marker { marked, .. } => {
                    let place = Place { path, marked };
                    changes.push(PathChange { kind, cause, place, from: None, item: None, marker });
                }
                KeptItem::File(id) => {
                    let record = inodes::referred(before, id)?;
                    let place = Place { path, marked: mark::of_inode(before, id, &record)? };
                    changes.push(PathChange::new(kind, cause, place, describe(id, &record, 0)));
                }
            }
        }
        Ok(changes)
    }

    /// Returns the moves. An exchange has no order as two renames, so both names first go away.
    fn moves(&self, view: &dyn StateReader) -> Result<Vec<PathChange>, StateError> {
        let mut changes = Vec::new();
        for (from, name) in &self.moved {
            let files = u64::try_from(usage::of_tree(view, name.id)?.files).unwrap_or(0);
            let mut item = describe(name.id, &name.record, files);
            if let FeedItem::File(file) = &mut item {
                // Its writer's event is yet to come.
                file.is_unfinished |= OPEN_WRITES.contains(view, name.id)?;
            }
            let change =
                |kind, cause, place: &Place| PathChange::new(kind, cause, place.clone(), item);

            if self.moved.len() == 1 {
                let rename = change(Renamed, ChangeCause::Request, &name.place);
                changes.push(PathChange { from: Some(from.clone()), ..rename });
            } else {
                changes.insert(0, change(Deleted, ChangeCause::Move, from));
                changes.push(change(Created, ChangeCause::Move, &name.place));
            }
        }
        Ok(changes)
    }
}

/// Records the events of the command that `tx` has executed, in an order in which they apply.
pub fn record(tx: &mut Transaction<'_>, cause: ChangeCause) -> Result<(), StateError> {
    let before = tx.state.base();
    let by = tx.request.initiator();
    let names = ChangedNames::of(tx)?;

    for name in names.removed.iter().chain(names.moved.iter().map(|(_, name)| name)) {
        writer::handle_removal(tx, name.id)?;
    }
    let removal_cause = if cause == ChangeCause::Lifecycle { cause } else { ChangeCause::Request };
    for change in names.file_deletions(tx, removal_cause)? {
        change.publish(tx, &by)?;
    }

    for name in &names.added {
        let cause = match inodes::get(before, name.id)?.filter(|old| !old.is_nameless()) {
            Some(old) if old.links() > 0 => ChangeCause::Link,
            Some(_) => ChangeCause::Restore,
            None if name.is_directory() => ChangeCause::Request,
            None => {
                writer::handle_write(tx, name.id, FileWrite::Creation, cause)?;
                continue;
            }
        };
        name.change(Created, cause).publish(tx, &by)?;
    }
    for change in names.moves(&tx.state)? {
        change.publish(tx, &by)?;
    }

    for name in &names.removed {
        if name.is_directory() && names.at(&name.place.path).is_none() {
            name.change(Deleted, removal_cause).publish(tx, &by)?;
        }
    }
    for id in INODES.changed_keys(&tx.state)? {
        record_inode(tx, id, cause)?;
    }
    Ok(())
}

/// Records a change of the contents or the attributes of an inode that had and has a name.
fn record_inode(
    tx: &mut Transaction<'_>,
    id: InodeId,
    cause: ChangeCause,
) -> Result<(), StateError> {
    let has_name = |record: &InodeRecord| record.links() > 0;
    let Some(old) = inodes::get(tx.state.base(), id)?.filter(has_name) else { return Ok(()) };
    let Some(new) = inodes::get(&tx.state, id)?.filter(has_name) else { return Ok(()) };

    let commit = |record: &InodeRecord| record.version().map(|version| version.commit);
    if commit(&old) != commit(&new) {
        return writer::handle_write(tx, id, FileWrite::Edit, cause);
    } else if old.unfinished.is_some() && new.unfinished.is_none() {
        return writer::handle_write(tx, id, FileWrite::Finish, cause);
    }

    let settings = |record: &InodeRecord| {
        let object = record.version().and_then(|version| version.object.as_ref());
        (
            record.attributes.mode,
            record.attributes.owner,
            object.map_or_default(|object| object.lock),
        )
    };
    // Setting up a file that is still being created belongs to its creation.
    if (settings(&old) != settings(&new) || old.extended != new.extended)
        && OPEN_WRITES.get(&tx.state, id)?.is_none_or(|write| !write.is_new)
        && let Some(inode) = NamedInode::read(&tx.state, id)?
    {
        inode.publish(tx, AttributesChanged, ChangeCause::Request, &tx.request.initiator())?;
    }
    Ok(())
}

/// Tells a copy and a restore from other commits. `view` is the state before the commit.
pub fn cause_of<U>(view: &dyn StateReader, commit: &Commit<U>) -> Result<ChangeCause, StateError> {
    let is_whole = commit.mode == CommitMode::Replace && commit.ranges.is_empty();
    let Some(base) = commit.base.filter(|_| is_whole) else { return Ok(ChangeCause::Request) };

    let is_current =
        |file: &InodeRecord| file.version().is_some_and(|now| now.commit == base.commit);
    Ok(match (&commit.target, inodes::get(view, base.inode)?.filter(is_current)) {
        // A client has prepared the contents in a nameless file.
        (_, Some(source)) if source.is_nameless() => ChangeCause::Request,
        (CommitTarget::Inode(id), Some(_)) if *id == base.inode => ChangeCause::Request,
        (CommitTarget::Object(_), _) => ChangeCause::Copy,
        (_, Some(source)) if source.links() > 0 => ChangeCause::Copy,
        _ => ChangeCause::Restore,
    })
}
