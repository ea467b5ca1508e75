//! Describes a change with its places, and adds it to the feeds that it concerns.

use super::moved;
use crate::cluster::feed;
use crate::inode::{description, mark};
use crate::record::{FeedRow, InodeRecord, Link, MarkedDirectories};
use crate::state::{LINKS, Transaction};
use crate::table::{StateError, StateReader};
use dfs_core::limit::JUDGED_LINKS_MAX;
use dfs_core::model::{
    ChangeCause, ChangeKind, FeedEvent, FeedItem, FileEvent, Initiator, MoveProgress,
    ObjectVersion, WatchKind,
};
use dfs_core::types::id::InodeId;
use dfs_core::types::name::NameBytes;
use dfs_core::types::time::Timestamp;
use std::collections::BTreeSet;

/// A path, with the directories whose grants decide who sees it.
#[derive(Clone, Debug, Default)]
pub struct Place {
    pub path: NameBytes,
    pub marked: MarkedDirectories,
}

impl Place {
    /// Returns the place of one name of an inode. A directory's own grants show it too.
    pub fn of(
        view: &dyn StateReader,
        id: InodeId,
        record: &InodeRecord,
        link: &Link,
    ) -> Result<Place, StateError> {
        let name = description::whole_name(view, link)?;
        Ok(match record.directory() {
            Some(_) => Place { path: name.prefix(), marked: mark::above(view, id)? },
            None => Place { path: (&name).into(), marked: mark::above(view, link.directory)? },
        })
    }

    /// Returns the places of an inode's first name, and of up to [`JUDGED_LINKS_MAX`] others.
    pub fn all_of(
        view: &dyn StateReader,
        id: InodeId,
        record: &InodeRecord,
    ) -> Result<Vec<Place>, StateError> {
        let mut links = Vec::from_iter(record.first_link().cloned());
        if record.links() > 1 {
            let key = |directory| (id, InodeId(directory), NameBytes::default());
            let keys = LINKS.range(key(0)..key(u64::MAX)).keys(view, JUDGED_LINKS_MAX)?;
            links.extend(
                keys.into_iter().map(|(_, directory, component)| Link { directory, component }),
            );
        }

        if id == InodeId::ROOT {
            return Ok(vec![Place::default()]);
        }
        links.iter().map(|link| Place::of(view, id, record, link)).collect()
    }
}

/// A change that is yet to be recorded. The fields are those of [`FileEvent`].
pub struct PathChange {
    pub kind: ChangeKind,
    pub cause: ChangeCause,
    pub place: Place,
    pub from: Option<Place>,
    pub item: Option<FeedItem>,
    pub marker: Option<ObjectVersion>,
}

impl PathChange {
    pub fn new(kind: ChangeKind, cause: ChangeCause, place: Place, item: FeedItem) -> PathChange {
        PathChange { kind, cause, place, from: None, item: Some(item), marker: None }
    }

    /// Adds the change to the feeds above its paths, and to those that a moved directory takes along.
    pub fn publish(self, tx: &mut Transaction<'_>, by: &Initiator) -> Result<(), StateError> {
        let PathChange { kind, cause, place: Place { path, marked }, from, item, marker } = self;
        let (from, marked_before) = from.map(|place| (place.path, place.marked)).unzip();
        let event = FileEvent { kind, cause, path, from, item, marker, by: by.clone() };

        let mut directories = BTreeSet::new();
        for path in event.from.iter().chain([&event.path]) {
            directories.extend(feed::above(&tx.state, path)?.into_iter().map(|(path, _)| path));
            if event.moves_tree() {
                directories.extend(feed::below(&tx.state, path)?);
            }
        }
        if directories.is_empty() {
            return Ok(());
        }

        let at = Timestamp { cluster: tx.counters.time, wall: tx.request.received };
        let marked_before = marked_before.unwrap_or_default();
        let row = FeedRow { at, event: FeedEvent::File(Box::new(event)), marked, marked_before };
        let position = tx.draw_commit();

        for directory in directories {
            // A receiver of notifications needs each file's name, even if the file is gone by then.
            let mut moved_files = None;
            if let Some(FeedItem::Directory { inode, files: files @ 1.., .. }) = item
                && feed::is_watched_for(&tx.state, WatchKind::Notification, &directory)?
            {
                let tree = moved::MovedTree { inode, files, position };
                moved_files = Some(tree.page(&tx.state, MoveProgress::default())?);
            }
            feed::push(tx, (directory, position), &row, moved_files.as_ref())?;
        }
        Ok(())
    }
}
