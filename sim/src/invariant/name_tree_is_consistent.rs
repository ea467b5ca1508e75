//! Each file name leads to one visible file. Each visible file has one name and all of its chunks.
//!
//! A directory exists only while it has entries (`core/src/meta/tree.rs`), which its record counts, or if a user has
//! created it. Each directory also
//! stores an upper bound for the length of the names below it, which decides whether the directory can be moved. If the
//! bound were too low, a move could create a name that is too long.
//!
//! The chunks of a deleted file remain until they are freed, and are not checked.

use super::{Evidence, Invariant};
use crate::inspect::StateTables;
use dfs_core::id::{ChunkIndex, DirectoryId, FileId, GroupIndex};
use dfs_core::limit::NAME_BYTES_MAX;
use dfs_core::meta::inspect::{CommittedFile, FileContent, FileRecord, FileState, OpenFile};
use dfs_core::unit::ChunkSize;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct NameTreeIsConsistent;

/// Checks that each directory has one entry in its parent directory and is not empty, and that its record contains the
/// correct number of entries. Returns the number of directories.
fn check_directories(tables: &StateTables) -> Result<u64, String> {
    for ((parent, name), directory) in &tables.directory_entries {
        let record = tables.directories.get(directory);
        if record.is_none_or(|record| record.parent != *parent || record.component != *name) {
            return Err(format!("{name:?} in directory {parent} is directory {directory}, whose record is {record:?}"));
        }
        if tables.file_entries.contains_key(&(*parent, name.clone())) {
            return Err(format!("{name:?} in directory {parent} is both a file and a directory"));
        }
    }
    // Every entry leads to a different directory. So if the numbers are equal, every directory has an entry.
    if tables.directory_entries.len() != tables.directories.len() {
        let (entries, directories) = (tables.directory_entries.len(), tables.directories.len());
        return Err(format!("{directories} directories have {entries} entries"));
    }
    let mut entries = BTreeMap::<DirectoryId, u64>::new();
    for (parent, _) in tables.file_entries.keys().chain(tables.directory_entries.keys()) {
        *entries.entry(*parent).or_default() += 1;
    }
    entries.remove(&DirectoryId::ROOT);
    for (directory, record) in &tables.directories {
        let (found, counted) = (entries.remove(directory).unwrap_or(0), record.entries);
        if found == 0 && record.kept.is_none() || found != counted {
            return Err(format!("directory {directory} has {found} entries, and its record counts {counted}"));
        }
    }
    if let Some(missing) = entries.keys().next() {
        return Err(format!("there are names in directory {missing}, which does not exist"));
    }
    Ok(tables.directories.len() as u64)
}

/// Checks that each visible file (one that can be read by its name) has exactly the name that its record contains.
/// Returns the number of visible files.
fn check_files(tables: &StateTables) -> Result<u64, String> {
    let mut visible = 0;
    for (file, record) in &tables.files {
        let FileState::Committed(committed) = &record.state else { continue };
        let place = (committed.directory, committed.component.clone());
        if tables.file_entries.get(&place) != Some(file) {
            return Err(format!("file {file} is visible, but its name {place:?} does not lead to it"));
        }
        check_length(tables, *file, committed)?;
        visible += 1;
    }
    if tables.file_entries.len() != visible {
        return Err(format!("{visible} visible files have {} names", tables.file_entries.len()));
    }
    Ok(visible as u64)
}

/// Checks that the full name of a file is short enough, and that each directory above it stores a sufficient upper
/// bound for the length of the names below it.
fn check_length(tables: &StateTables, file: FileId, committed: &CommittedFile) -> Result<(), String> {
    let (mut below, mut directory) = (committed.component.len(), committed.directory);
    while directory != DirectoryId::ROOT {
        let record = tables.directories.get(&directory);
        let record = record.ok_or_else(|| format!("file {file} is in directory {directory}, which does not exist"))?;
        if usize::from(record.longest) < below {
            let longest = record.longest;
            return Err(format!("a name of {below} bytes is below directory {directory}, whose bound is {longest}"));
        }
        below += 1 + record.component.len();
        // This check also ends the loop if directories contain each other.
        if below > NAME_BYTES_MAX {
            return Err(format!("file {file} has a name of more than {NAME_BYTES_MAX} bytes"));
        }
        directory = record.parent;
    }
    Ok(())
}

/// Checks that each file has exactly the chunks that its record specifies. Returns the number of files.
fn check_chunks(tables: &StateTables) -> Result<u64, String> {
    for (file, record) in &tables.files {
        let size = match &record.state {
            FileState::Committed(committed) => committed.size,
            FileState::Removed(removed) => removed.size,
            FileState::Appended(appended) => appended.size,
            FileState::Expired(uploaded) => *uploaded,
            FileState::Open(open) => {
                check_open(tables, *file, open)?;
                continue;
            }
            FileState::Abandoned | FileState::Freed => continue,
        };
        match record.content {
            FileContent::Whole => check_whole(tables, *file, record.chunk_size, size)?,
            FileContent::Extents { count, uploaded, .. } => {
                check_whole(tables, *file, record.chunk_size, uploaded)?;
                check_extents(tables, *file, count, size)?;
            }
        }
    }
    Ok(tables.files.len() as u64)
}

/// Checks that a file has all its extents, that each is a part of what was uploaded, and that none reaches beyond the file.
fn check_extents(tables: &StateTables, file: FileId, count: u32, size: u64) -> Result<(), String> {
    let (mut end, mut found) = (0, 0);
    for ((_, number), extent) in tables.extents.range((file, 0)..=(file, u64::MAX)) {
        let uploaded = |content| tables.files.get(&content).and_then(FileRecord::uploaded_bytes);
        if *number != found
            || extent.content.is_some_and(|content| uploaded(content) < Some(extent.from + extent.span.length))
        {
            return Err(format!("extent {found} of file {file} is {extent:?}, with the number {number}"));
        }
        match extent.content {
            Some(_) => end = extent.span.end().max(end),
            None if extent.span.end() >= end => end = extent.span.offset.min(end),
            None => {}
        }
        found += 1;
    }
    if end > size || found != u64::from(count) {
        return Err(format!("file {file} needs {count} extents within {size} bytes, and has {found} up to {end}"));
    }
    Ok(())
}

/// Returns the chunks of a file that have a checksum, and the number of its chunk groups. Fails if a group is missing
/// between others.
fn chunks_of(tables: &StateTables, file: FileId) -> Result<(BTreeSet<ChunkIndex>, u32), String> {
    let (mut chunks, mut next) = (BTreeSet::new(), 0);
    for ((_, index), group) in tables.groups.range((file, GroupIndex(0))..=(file, GroupIndex(u32::MAX))) {
        if index.0 != next {
            return Err(format!("file {file} has a group {index}, but no group {next}"));
        }
        next += 1;
        chunks.extend(group.known().slots().map(|slot| index.chunk(slot)));
    }
    Ok((chunks, next))
}

fn check_whole(tables: &StateTables, file: FileId, chunk_size: ChunkSize, size: u64) -> Result<(), String> {
    let (chunks, groups) = chunks_of(tables, file)?;
    let expected = chunk_size.chunk_count(size);
    let last = chunks.last().map(|last| u64::from(last.0));
    let needed = chunks.last().map_or(0, |last| last.group().0 + 1);
    if chunks.len() as u64 != expected || last != expected.checked_sub(1) || groups != needed {
        let known = chunks.len();
        return Err(format!(
            "file {file} needs {expected} chunks for {size} bytes, and has {known} in {groups} groups"
        ));
    }
    Ok(())
}

fn check_open(tables: &StateTables, file: FileId, open: &OpenFile) -> Result<(), String> {
    let (chunks, groups) = chunks_of(tables, file)?;
    let short = open.short.is_none_or(|short| chunks.contains(&short.index));
    if chunks.len() as u64 != open.reported || chunks.last() != open.highest.as_ref() || groups != open.groups || !short
    {
        let known = chunks.len();
        return Err(format!("upload {file} has {known} chunks in {groups} groups, but its record is {open:?}"));
    }
    Ok(())
}

impl Invariant for NameTreeIsConsistent {
    const NAME: &'static str = "name-tree-is-consistent";
    const STATEMENT: &'static str = "Each name leads to one visible file, which is complete and has no other name. Only directories that users have created are empty.";

    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        let Some(state) = &evidence.view.newest_state else { return Ok(0) };
        [check_directories, check_files, check_chunks].iter().map(|check| check(&state.tables)).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{TestEvidence, committed};
    use super::*;
    use dfs_core::meta::inspect::{DirectoryRecord, ExtentRecord};

    fn fails<R>(change: impl FnOnce(&mut StateTables) -> R) -> bool {
        let mut test = TestEvidence::consistent();
        assert!(NameTreeIsConsistent.check(&test.evidence()).unwrap() > 0);
        test.change_tables(change);
        NameTreeIsConsistent.check(&test.evidence()).is_err()
    }

    #[test]
    fn each_name_leads_to_one_visible_file() {
        let place = (DirectoryId(1), "b".to_owned());
        assert!(fails(|state| state.file_entries.insert(place.clone(), FileId(1))), "two names");
        assert!(fails(|state| state.file_entries.insert(place.clone(), FileId(2))), "an upload");
        assert!(fails(|state| state.file_entries.insert(place, FileId(99))), "nothing");
        assert!(fails(|state| state.file_entries.clear()), "no name");
    }

    #[test]
    fn each_directory_has_one_entry_and_is_not_empty() {
        let record = |parent| DirectoryRecord {
            extended: Default::default(),
            replication: None,
            parent: DirectoryId(parent),
            component: "e".to_owned(),
            longest: 9,
            entries: 2,
            kept: None,
        };
        let entry = |parent| (DirectoryId(parent), "e".to_owned());
        assert!(fails(|state| state.directories.insert(DirectoryId(7), record(0))), "no entry");
        assert!(fails(|state| state.directory_entries.insert(entry(0), DirectoryId(7))), "no record");
        assert!(
            fails(|state| {
                state.directories.insert(DirectoryId(7), record(0));
                state.directory_entries.insert(entry(0), DirectoryId(7));
            }),
            "empty"
        );
        assert!(
            fails(|state| {
                state.directories.insert(DirectoryId(7), record(7));
                state.directory_entries.insert(entry(7), DirectoryId(7));
                state.files.insert(FileId(9), committed(9, 7, "c", 0));
                state.file_entries.insert((DirectoryId(7), "c".to_owned()), FileId(9));
            }),
            "in itself"
        );
    }

    #[test]
    fn extents_are_within_their_file_and_content() {
        let with_extent = |number, offset, from| {
            fails(|state| {
                let file = state.files.get_mut(&FileId(1)).unwrap();
                file.content = FileContent::Extents { count: 1, uploaded: 100, stored: 100, first: file.revision(100) };
                let extent = ExtentRecord { content: Some(FileId(1)), from, span: (offset..offset + 100).into() };
                state.extents.insert((FileId(1), number), extent);
            })
        };
        assert!(!with_extent(0, 0, 0));
        assert!(with_extent(1, 0, 0) && with_extent(0, 1, 0) && with_extent(0, 0, 1));
    }

    #[test]
    fn a_directory_counts_its_entries() {
        assert!(fails(|state| state.directories.get_mut(&DirectoryId(1)).unwrap().entries = 2));
    }

    #[test]
    fn a_directorys_length_bound_is_high_enough() {
        let longest = |length| {
            move |state: &mut StateTables| {
                state.directories.get_mut(&DirectoryId(1)).unwrap().longest = length;
            }
        };
        assert!(!fails(longest(1)));
        assert!(fails(longest(0)));
    }

    #[test]
    fn a_file_has_all_of_its_chunks() {
        assert!(fails(|state| state.files.insert(FileId(1), committed(1, 1, "a", 70_000))), "longer");
        assert!(fails(|state| state.files.insert(FileId(1), committed(1, 1, "a", 0))), "shorter");
        assert!(fails(|state| state.groups.remove(&(FileId(1), GroupIndex(0)))), "without its group");
        assert!(
            fails(|tables| {
                let record = tables.files[&FileId(2)].clone();
                let FileState::Open(open) = record.state else { panic!("it is open") };
                let state = FileState::Open(OpenFile { reported: 2, ..open });
                tables.files.insert(FileId(2), FileRecord { state, ..record });
            }),
            "an upload with a wrong count"
        );
    }
}
