//! Lists the files that a directory had when it was moved.
//!
//! The entry that moves it saves the first page. Later pages come from the live tree, without what
//! has arrived or changed since. The number of files shows whether any are missing.

use crate::inode::inodes;
use crate::record::InodeRecord;
use crate::state::{MOVED_FILES, OPEN_WRITES};
use crate::table::{MetadataError, PageBudget, StateError, StateReader};
use crate::tree::listing::TreeWalk;
use crate::tree::{object, path, versioning};
use dfs_core::model::{
    FeedEvent, FeedFile, FeedItem, FileType, MoveProgress, MovedFiles, ObjectVersion,
};
use dfs_core::types::id::{CommitNumber, InodeId};
use dfs_core::types::name::NameBytes;
use dfs_core::wire::metadata::FeedEntry;

/// Describes an inode for an event. `moved_files` is the number of files that move with it.
pub fn describe(inode: InodeId, record: &InodeRecord, moved_files: u64) -> FeedItem {
    let Some(version) = record.version() else {
        let is_explicit = record.directory().is_some_and(|state| state.is_kept);
        return FeedItem::Directory { inode, is_explicit, files: moved_files };
    };

    let has_id = versioning::has_id(record);
    FeedItem::File(FeedFile {
        inode,
        commit: version.commit,
        size: version.size,
        etag: object::digests_of(inode, version).etag,
        version: if has_id { ObjectVersion::Id(version.created) } else { ObjectVersion::Null },
        is_regular: record.attributes.file_type == FileType::Regular,
        is_unfinished: record.unfinished.is_some(),
    })
}

/// A directory that had `files` files when the event at `position` moved it.
pub struct MovedTree {
    pub inode: InodeId,
    pub files: u64,
    pub position: CommitNumber,
}

impl MovedTree {
    /// Returns true if an inode has the name and the contents that it had at the move.
    fn predates(&self, record: &InodeRecord) -> bool {
        record.named.is_none_or(|named| *named.next_commit <= self.position)
            && record.version().is_none_or(|version| version.commit < self.position)
    }

    /// Reads the next page from the live tree.
    pub fn page(
        &self,
        view: &dyn StateReader,
        mut progress: MoveProgress,
    ) -> Result<MovedFiles, StateError> {
        let mut page = MovedFiles::default();
        let after = progress.after.clone();

        // The walk must not resume inside a directory that has arrived since.
        for directory in path::directories_on(view, self.inode, after.as_deref().unwrap_or(b""))? {
            if !self.predates(&inodes::referred(view, directory)?) {
                return Ok(MovedFiles { has_gap: true, ..page });
            }
        }

        let mut budget = PageBudget::new(u32::MAX);
        let mut walk = TreeWalk::start(view, self.inode, b"", after.as_deref())?;
        while progress.found < self.files
            && let Some((name, id)) = walk.next()?
        {
            if !budget.take(name.len()) {
                return Ok(MovedFiles { next: Some(progress), ..page });
            }

            let record = inodes::referred(view, id)?;
            match (describe(id, &record, 0), self.predates(&record)) {
                (FeedItem::File(mut file), true) => {
                    // Its close will have an event.
                    file.is_unfinished |= OPEN_WRITES.contains(view, id)?;
                    page.files.push((name.clone(), file));
                    progress.found += 1;
                }
                (FeedItem::Directory { .. }, false) => walk.skip_directory(),
                _ => {}
            }
            progress.after = Some(name);
        }
        Ok(MovedFiles { has_gap: progress.found < self.files, ..page })
    }
}

/// Returns one page of the files that an entry in the feed of `watched` has moved.
///
/// It checks no rights: whoever may see the entry may see these names.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn list_moved_files(
    view: &dyn StateReader,
    watched: &NameBytes,
    entry: &FeedEntry,
    progress: MoveProgress,
) -> Result<MovedFiles, MetadataError> {
    let FeedEvent::File(event) = &entry.event else { return Ok(MovedFiles::default()) };
    let Some(FeedItem::Directory { inode, files, .. }) = event.item else {
        return Ok(MovedFiles::default());
    };

    let position = CommitNumber(entry.next.position.0.saturating_sub(1));
    if progress.after.is_none()
        && let Some(first_page) = MOVED_FILES.get(view, (watched.clone(), position))?
    {
        return Ok(first_page);
    }
    Ok(MovedTree { inode, files, position }.page(view, progress)?)
}
