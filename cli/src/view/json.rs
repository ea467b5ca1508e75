//! JSON formats that several commands print. docs/JSON.md describes the output of every command.

use crate::view::moment::rfc3339;
use dfs_core::id::NodeName;
use dfs_core::wire::metadata::{
    DeletedFile, FileInfo, FileType, ListEntry, MetadataNodeInfo, OpenUpload, StorageNodeInfo,
};
use serde_json::{Value, json};

pub fn file(file: &FileInfo) -> Value {
    json!({
        "type": type_word(file.attributes.file_type),
        "id": file.inode.0,
        "revision": file.revision().to_string(),
        "links": file.links,
        "name": file.name.as_str(),
        "size_bytes": file.size,
        "chunk_size_bytes": file.chunk_size.bytes(),
        "chunks": chunks(file),
        "replication": file.replication,
        "modified": rfc3339(file.attributes.modified),
        "changed": rfc3339(file.changed),
        "mode": file.attributes.mode.map(|mode| mode.to_string()),
        "extents": file.extents,
    })
}

fn type_word(file_type: FileType) -> &'static str {
    match file_type {
        FileType::Regular => "file",
        FileType::Symlink => "link",
        FileType::Fifo => "fifo",
        FileType::Socket => "socket",
        FileType::CharacterDevice(_) => "character_device",
        FileType::BlockDevice(_) => "block_device",
    }
}

/// Returns the number of chunks of a file. Returns `None` if the file has extents, which can be parts of chunks.
pub fn chunks(file: &FileInfo) -> Option<u64> {
    match file.blob {
        Some(_) => Some(file.chunk_size.chunk_count(file.size)),
        None => (file.extents == 0).then_some(0),
    }
}

pub fn entry(entry: &ListEntry) -> Value {
    match entry {
        ListEntry::Directory(info) => json!({ "type": "directory", "name": entry.text(), "entries": info.entries }),
        ListEntry::File(info) => file(info),
    }
}

pub fn open_upload(upload: &OpenUpload) -> Value {
    json!({
        "blob": upload.blob.0,
        "name": upload.name.as_str(),
        "size_bytes": upload.size_hint,
        "chunk_size_bytes": upload.chunk_size.bytes(),
        "uploaded_chunks": upload.chunks,
        "idle_ms": upload.idle_ms,
    })
}

pub fn deleted_file(deleted: &DeletedFile) -> Value {
    let removal = json!({
        "reason": deleted.reason.to_string(),
        // As text, because many JSON parsers round numbers of 64 bits.
        "operation": deleted.operation.to_string(),
        "removed_ms": deleted.removed_ms,
        "restorable_ms": deleted.left_ms,
    });
    merged(entry(&deleted.entry), removal)
}

pub fn metadata_node(node: &MetadataNodeInfo) -> Value {
    json!({
        "name": NodeName::metadata(node.address.node).to_string(),
        "id": node.address.node.0,
        "address": node.address.address.to_string(),
        "leader": node.leads,
        "term": node.term,
        "match_index": node.matched,
        "last_contact_ms": node.silent_ms,
        "votes": node.votes,
        "fault": node.fault.map(|fault| fault.word()),
    })
}

pub fn storage_node(node: &StorageNodeInfo) -> Value {
    json!({
        "name": NodeName::storage(node.address.node).to_string(),
        "id": node.address.node.0,
        "address": node.address.address.to_string(),
        "state": node.health.to_string(),
        "incarnation": node.incarnation.0,
        "store": node.store.to_string(),
        "last_contact_ms": node.silent_ms,
        "capacity_bytes": node.load.map(|load| load.capacity_bytes),
        "available_bytes": node.load.map(|load| load.available_bytes),
        "used_bytes": node.load.map(|load| load.chunk_bytes),
        "chunks": node.load.map(|load| load.chunk_count),
        "pending_copies": node.load.map(|load| load.pending_copies),
        "unknown_chunks": node.load.map(|load| load.unknown_chunks),
        "zone": node.location.zone,
        "rack": node.location.rack,
        "host": node.location.host,
        "disk_errors": node.load.map(|load| load.disk_errors),
        "mode": node.mode.to_string(),
        "read_only": node.load.map(|load| load.refuses_chunks),
        "slow": node.slow,
        "unreachable": node.unreachable.is_some(),
    })
}

/// Returns the JSON object `object` with the fields of `more` added.
pub fn merged(mut object: Value, more: Value) -> Value {
    if let (Value::Object(fields), Value::Object(more)) = (&mut object, more) {
        fields.extend(more);
    }
    object
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use dfs_core::id::{BlobNumber, CommitNumber, InodeId, OperationId};
    use dfs_core::name::FileName;
    use dfs_core::time::{FileTime, WallTime};
    use dfs_core::unit::ChunkSize;
    use dfs_core::wire::metadata::{DirectoryInfo, ExtendedAttributes, RemovalReason};
    use std::collections::BTreeSet;

    const PAGE: &str = include_str!("../../../docs/JSON.md");

    /// Returns a file with the revision `7@230`, whose bytes are the blob 12.
    pub fn file_info(name: &str, size: u64) -> FileInfo {
        FileInfo {
            inode: InodeId(7),
            name: FileName::new(name).unwrap(),
            commit: CommitNumber(230),
            size,
            chunk_size: ChunkSize::default(),
            replication: 3,
            attributes: WallTime(0).into(),
            changed: FileTime(1_000_000_000),
            links: 1,
            blob: Some(BlobNumber(12)),
            extents: 0,
            stored_bytes: size,
            extended: ExtendedAttributes::default(),
        }
    }

    /// Returns a directory with this number of entries.
    pub fn directory_info(name: &str, entries: u64) -> DirectoryInfo {
        DirectoryInfo {
            inode: InodeId(5),
            parent: InodeId::ROOT,
            name: FileName::new(name).unwrap(),
            entries,
            subdirectories: 0,
            is_kept: true,
            attributes: WallTime(0).into(),
            changed: FileTime(0),
            extended: ExtendedAttributes::default(),
        }
    }

    /// Returns an item of the trash that was removed 250 seconds ago.
    pub fn trash_item(entry: ListEntry, reason: RemovalReason) -> DeletedFile {
        DeletedFile { entry, operation: OperationId(99), number: 1, reason, removed_ms: 250_000, left_ms: 3_600_000 }
    }

    #[test]
    fn the_output_of_append_is_documented() {
        assert_documented("append", &[file(&FileInfo { blob: None, extents: 2, ..file_info("a", 1) })]);
    }

    #[test]
    fn only_a_file_without_extents_has_a_number_of_chunks() {
        let whole = file_info("a", 5 << 20);
        assert_eq!(chunks(&whole), Some(2));
        assert_eq!(chunks(&FileInfo { blob: None, ..whole.clone() }), Some(0), "one hole");
        assert_eq!(chunks(&FileInfo { blob: None, extents: 2, ..whole }), None);
    }

    /// Asserts that a section of docs/JSON.md matches what a command prints. The example must have exactly the fields
    /// of `printed`, and the table may explain no other fields.
    pub fn assert_documented(heading: &str, printed: &[Value]) {
        let section = PAGE.split("\n## ").find(|section| section.lines().next() == Some(heading));
        let section = section.unwrap_or_else(|| panic!("docs/JSON.md has no heading {heading:?}"));
        let example = section.split("```json\n").nth(1).and_then(|rest| rest.split("```").next()).expect("an example");
        let example: Vec<Value> =
            serde_json::Deserializer::from_str(example).into_iter().collect::<Result<_, _>>().expect("valid JSON");
        let (mut shown, mut expected) = (BTreeSet::new(), BTreeSet::new());
        example.iter().for_each(|value| add_fields(value, "", &mut shown));
        printed.iter().for_each(|value| add_fields(value, "", &mut expected));
        assert_eq!(shown, expected, "the example of {heading:?} (left) and what is printed (right)");
        for row in section.lines().filter_map(|line| line.strip_prefix("| `")) {
            let field = row.split('`').next().unwrap_or_default();
            let is_shown = shown.iter().any(|path| path.ends_with(&format!(".{field}")));
            assert!(is_shown, "docs/JSON.md explains {field:?}, which {heading:?} does not print");
        }
    }

    fn add_fields(value: &Value, path: &str, fields: &mut BTreeSet<String>) {
        match value {
            Value::Object(object) => {
                for (name, value) in object {
                    let path = format!("{path}.{name}");
                    fields.insert(path.clone());
                    add_fields(value, &path, fields);
                }
            }
            Value::Array(values) => values.iter().for_each(|value| add_fields(value, path, fields)),
            _ => {}
        }
    }
}
