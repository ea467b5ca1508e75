//! The keys of the metadata state.
//!
//! A key starts with one byte for the table. Numbers are encoded in big-endian order, so that scans return them in
//! numeric order.
//!
//! The byte of a released table never changes. All table bytes are below [`ADAPTOR`].

use super::record::RemovedFile;
use crate::id::{DirectoryId, FileId, GroupIndex, NodeId, RequestId, UploadNonce};
use crate::position::LeadershipId;
use crate::repair::RecordedNeed;
use crate::time::ClusterTime;
use crate::wire::metadata::RemovalReason;

pub const SINGLE: u8 = 0x01;
pub const TREE: u8 = 0x02;
pub const DIRECTORY: u8 = 0x03;
pub const FILE: u8 = 0x04;
pub const GROUP: u8 = 0x05;
pub const NONCE: u8 = 0x06;
pub const NODE: u8 = 0x07;
pub const REQUEST: u8 = 0x08;
pub const REQUEST_ORDER: u8 = 0x09;
pub const OPEN_UPLOADS: u8 = 0x10;
pub const PLACED_ON: u8 = 0x20;
pub const RECEIPT: u8 = 0x21;
pub const EXTENT: u8 = 0x22;
pub const USED_BY: u8 = 0x23;
pub const UNUSED: u8 = 0x24;
pub const REMOVED: u8 = 0x25;
pub const FREED: u8 = 0x26;
pub const REPAIR_NEED: u8 = 0x27;
pub const EVENT: u8 = 0x28;
pub const LEADERSHIP: u8 = 0x30;
pub const ABANDONED: u8 = 0x31;

/// The Raft engine uses the keys that start with this byte or a higher one.
pub const ADAPTOR: u8 = 0xF0;

/// The key of the record with the cluster id and the settings.
pub const CLUSTER: [u8; 2] = [SINGLE, 0x01];
/// The key of the record with all counters.
pub const COUNTERS: [u8; 2] = [SINGLE, 0x02];

/// The key of the secret from which the keys of storage nodes are derived. Backups do not contain this record.
pub const TOKEN_SECRET: [u8; 2] = [SINGLE, 0x03];

/// In a key that assigns a name to a file or directory: number of bytes before the name. The first byte is the same for
/// all such keys, and the others are the id of the parent directory.
pub const TREE_PREFIX_BYTES: usize = 9;

/// Returns the key of the file with the name `component` in the directory `parent`. If `component` is only the
/// beginning of a name, the result is the start of a scan for such files.
pub fn file_entry(parent: DirectoryId, component: &str) -> Vec<u8> {
    let mut key = numbered(TREE, parent.0);
    key.extend_from_slice(component.as_bytes());
    key
}

/// Returns the key of a directory in the directory `parent`. The key ends with a slash, so that a depth-first walk
/// finds files in the bytewise order of their whole names: `a!`, then `a/b`, then `a0`.
pub fn directory_entry(parent: DirectoryId, component: &str) -> Vec<u8> {
    let mut key = file_entry(parent, component);
    key.push(b'/');
    key
}

/// Returns the end (exclusive) of the keys of all files and directories in a directory.
pub fn entries_end(parent: DirectoryId) -> Vec<u8> {
    parent.0.checked_add(1).map_or(vec![TREE + 1], |next| numbered(TREE, next))
}

/// Returns the key of the record of a directory.
pub fn directory(directory: DirectoryId) -> Vec<u8> {
    numbered(DIRECTORY, directory.0)
}

/// Returns the key of the record of a file version.
pub fn file(file: FileId) -> Vec<u8> {
    numbered(FILE, file.0)
}

/// Returns the key of the record of a group of chunks.
pub fn group(file: FileId, group: GroupIndex) -> Vec<u8> {
    let mut key = numbered(GROUP, file.0);
    key.extend_from_slice(&group.0.to_be_bytes());
    key
}

/// Parses the key of a group of chunks. Returns the file version and the position of the group in it, or `None` if this
/// is not such a key.
pub fn parse_group(key: &[u8]) -> Option<(FileId, GroupIndex)> {
    let (file, group) = key.strip_prefix(&[GROUP])?.split_at_checked(8)?;
    let file = u64::from_be_bytes(file.try_into().ok()?);
    let group = u32::from_be_bytes(group.try_into().ok()?);
    Some((FileId(file), GroupIndex(group)))
}

/// Returns the key of the open upload with this nonce (random id).
pub fn nonce(nonce: UploadNonce) -> Vec<u8> {
    [&[NONCE][..], &nonce.0.to_be_bytes()].concat()
}

/// Parses the key of an open upload. Returns its nonce (random id), or `None` if this is not such a key.
pub fn parse_nonce(key: &[u8]) -> Option<UploadNonce> {
    Some(UploadNonce(u128::from_be_bytes(key.strip_prefix(&[NONCE])?.try_into().ok()?)))
}

/// Returns the key of the list of open uploads of a file name. With the beginning of a file name, the key is the start
/// of a scan.
pub fn open_uploads(name: &str) -> Vec<u8> {
    [&[OPEN_UPLOADS], name.as_bytes()].concat()
}

/// The end (exclusive) of the keys of all open uploads.
pub const OPEN_UPLOADS_END: [u8; 1] = [OPEN_UPLOADS + 1];

/// Parses the key of a list of open uploads. Returns the file name, or `None` if this is not such a key.
pub fn parse_open_uploads(key: &[u8]) -> Option<&str> {
    std::str::from_utf8(key.strip_prefix(&[OPEN_UPLOADS])?).ok()
}

/// Returns the key of the record of a storage node.
pub fn node(node: NodeId) -> Vec<u8> {
    numbered(NODE, node.0)
}

/// Returns the key of the result of an administrative request (a delete, a move or a change of settings). The result is
/// kept for retries.
pub fn request(request: RequestId) -> Vec<u8> {
    [&[REQUEST][..], &request.0.to_be_bytes()].concat()
}

/// Returns the key at which the id of the administrative request with this number is stored. The requests are numbered
/// in the order in which they were executed.
pub fn request_order(number: u64) -> Vec<u8> {
    numbered(REQUEST_ORDER, number)
}

/// Returns the index key which states that a node has copies of a group, in the data directory (store) with this
/// generation. There is one such key for each node of each group, so its numbers are encoded with as few bytes as
/// possible.
pub fn placed_on(node: NodeId, generation: u32, file: FileId, group: GroupIndex) -> Vec<u8> {
    let mut key = placed_on_store(node, generation);
    put_short(&mut key, file.0);
    put_short(&mut key, u64::from(group.0));
    key
}

/// Returns the start of the index keys of all groups that have copies in one data directory of a node.
pub fn placed_on_store(node: NodeId, generation: u32) -> Vec<u8> {
    let mut key = vec![PLACED_ON];
    put_short(&mut key, node.0);
    put_short(&mut key, u64::from(generation));
    key
}

/// Returns the end (exclusive) of the index keys of all groups that have copies on a node.
pub fn placed_on_end(node: NodeId) -> Vec<u8> {
    let mut key = vec![PLACED_ON];
    match node.0.checked_add(1) {
        Some(next) => put_short(&mut key, next),
        None => key[0] += 1,
    }
    key
}

/// Parses the index key which states that a node has copies of a group. Returns the node, the generation of its data
/// directory, the file version and the position of the group in it, or `None` if this is not such a key.
pub fn parse_placed_on(key: &[u8]) -> Option<(NodeId, u32, FileId, GroupIndex)> {
    let (node, rest) = take_short(key.strip_prefix(&[PLACED_ON])?)?;
    let (generation, rest) = take_short(rest)?;
    let (file, group) = take_place(rest)?;
    Some((NodeId(node), u32::try_from(generation).ok()?, file, group))
}

/// Returns the index key which states that a group needs repair.
pub fn repair_need(need: RecordedNeed, file: FileId, group: GroupIndex) -> Vec<u8> {
    let mut key = repair_needs(need).to_vec();
    put_short(&mut key, file.0);
    put_short(&mut key, u64::from(group.0));
    key
}

/// Returns the start of the index keys of all groups that need this repair.
pub fn repair_needs(need: RecordedNeed) -> [u8; 2] {
    let kind = match need {
        RecordedNeed::Copies => 0,
        RecordedNeed::Checks => 1,
    };
    [REPAIR_NEED, kind]
}

/// Parses the index key which states that a group needs repair. Returns the needed repair, the file version and the
/// position of the group in it, or `None` if this is not such a key.
pub fn parse_repair_need(key: &[u8]) -> Option<(RecordedNeed, FileId, GroupIndex)> {
    let (start, rest) = key.split_first_chunk()?;
    let need = [RecordedNeed::Copies, RecordedNeed::Checks].into_iter().find(|need| repair_needs(*need) == *start)?;
    let (file, group) = take_place(rest)?;
    Some((need, file, group))
}

/// Returns the key of the last position of a leadership.
pub fn leadership(leadership: LeadershipId) -> Vec<u8> {
    numbered(LEADERSHIP, leadership.0)
}

/// Returns the key of an upload that a recovery has closed.
pub fn abandoned(file: FileId) -> Vec<u8> {
    numbered(ABANDONED, file.0)
}

/// Returns the key of an event.
pub fn event(number: u64) -> Vec<u8> {
    numbered(EVENT, number)
}

/// Returns the key of a receipt, the recorded result of a repair order.
pub fn receipt(number: u64) -> Vec<u8> {
    numbered(RECEIPT, number)
}

/// Parses the key of a receipt (the recorded result of a repair order). Returns the number of the receipt, or `None` if
/// this is not such a key.
pub fn parse_receipt(key: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(key.strip_prefix(&[RECEIPT])?.try_into().ok()?))
}

/// Returns the key of an extent. The extents of a file version are numbered from zero, in the order in which they were added.
pub fn extent(file: FileId, number: u32) -> Vec<u8> {
    pair(EXTENT, file.0, number.into())
}

/// Returns the key which states that the file version `file` has extents of what was uploaded for `content`. The newest
/// version comes first, because it is most likely the one that still has a name.
pub fn used_by(content: FileId, file: FileId) -> Vec<u8> {
    pair(USED_BY, content.0, !file.0)
}

/// Parses the content and the user in the key of a use. Returns `None` if this is not such a key.
pub fn parse_used_by(key: &[u8]) -> Option<(FileId, FileId)> {
    parse_pair(key).map(|(content, file)| (FileId(content), FileId(!file)))
}

/// Returns the key which states that a file version has had no name since this cluster time.
pub fn unused(since: ClusterTime, file: FileId) -> Vec<u8> {
    pair(UNUSED, since.0, file.0)
}

/// Returns the key of the content with this number in the list of freed content.
pub fn freed(number: u64) -> Vec<u8> {
    numbered(FREED, number)
}

/// Parses the key of freed content. Returns its number in the list, or `None` if this is not such a key.
pub fn parse_freed(key: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(key.strip_prefix(&[FREED])?.try_into().ok()?))
}

/// Returns the key which states that a file version has lost its name. Versions with the same name are ordered by time,
/// the latest first. If a name was replaced and deleted in the same millisecond, the deleted version comes first.
pub fn removed(removed: &RemovedFile, file: FileId) -> Vec<u8> {
    let mut key = removed_named(removed.name.as_str().as_bytes());
    // Names have no NUL, so longer names come later.
    key.push(0);
    key.extend_from_slice(&(!removed.at.0).to_be_bytes());
    key.push(u8::from(removed.reason != RemovalReason::Deleted));
    key.extend_from_slice(&(!file.0).to_be_bytes());
    key
}

/// Returns the first possible key of the removed file versions whose names begin with these bytes.
pub fn removed_named(name: &[u8]) -> Vec<u8> {
    [&[REMOVED], name].concat()
}

/// The end (exclusive) of the keys of all removed file versions.
pub const REMOVED_END: [u8; 1] = [REMOVED + 1];

/// Parses the key of a removed file version. Returns its last name, the time when it lost the name, and its id. Returns
/// `None` if this is not such a key.
pub fn parse_removed(key: &[u8]) -> Option<(&str, ClusterTime, FileId)> {
    let (name, numbers) = key.strip_prefix(&[REMOVED])?.split_last_chunk::<18>()?;
    let (end_of_name, numbers) = numbers.split_first()?;
    let (at, numbers) = numbers.split_first_chunk()?;
    let (_, file) = numbers.split_last_chunk()?;
    let (at, file) = (ClusterTime(!u64::from_be_bytes(*at)), FileId(!u64::from_be_bytes(*file)));
    (*end_of_name == 0).then_some((std::str::from_utf8(name).ok()?, at, file))
}

/// Parses the two numbers in the key of an extent or of an unused file version. Returns `None` if this is not
/// such a key.
pub fn parse_pair(key: &[u8]) -> Option<(u64, u64)> {
    let (first, second) = key.get(1..)?.split_at_checked(8)?;
    Some((u64::from_be_bytes(first.try_into().ok()?), u64::from_be_bytes(second.try_into().ok()?)))
}

/// Returns the name in a key that assigns a name to a file or directory. The name of a directory ends with a slash.
/// Returns `None` if the key has no valid name.
pub fn parse_entry(key: &[u8]) -> Option<&str> {
    std::str::from_utf8(key.get(TREE_PREFIX_BYTES..)?).ok()
}

fn pair(table: u8, first: u64, second: u64) -> Vec<u8> {
    let mut key = numbered(table, first);
    key.extend_from_slice(&second.to_be_bytes());
    key
}

fn numbered(table: u8, number: u64) -> Vec<u8> {
    let mut key = Vec::with_capacity(32);
    key.push(table);
    key.extend_from_slice(&number.to_be_bytes());
    key
}

/// The highest number that [`put_short`] encodes as a single byte. Higher first bytes state how many bytes follow.
const SINGLE_BYTE_MAX: u8 = u8::MAX - size_of::<u64>() as u8;

/// Appends a number to a key with few bytes: a small number as one byte, and others as their length and their bytes
/// without leading zeros. This keeps the numeric order.
fn put_short(key: &mut Vec<u8>, number: u64) {
    let bytes = number.to_be_bytes();
    match u8::try_from(number) {
        Ok(small) if small <= SINGLE_BYTE_MAX => key.push(small),
        _ => {
            let skipped = number.leading_zeros() as usize / 8;
            key.push(SINGLE_BYTE_MAX + (bytes.len() - skipped) as u8);
            key.extend_from_slice(&bytes[skipped..]);
        }
    }
}

/// Reads a number from the start of a key, as written by [`put_short`]. Returns the number and the rest of the key, or
/// `None` if the key does not start with such a number.
fn take_short(key: &[u8]) -> Option<(u64, &[u8])> {
    let (first, rest) = key.split_first()?;
    let Some(count) = first.checked_sub(SINGLE_BYTE_MAX).filter(|count| *count > 0) else {
        return Some((u64::from(*first), rest));
    };
    let (digits, rest) = rest.split_at_checked(usize::from(count))?;
    let mut bytes = [0; size_of::<u64>()];
    bytes[size_of::<u64>() - digits.len()..].copy_from_slice(digits);
    Some((u64::from_be_bytes(bytes), rest))
}

/// Reads a file version and the position of a group in it, which must be the whole rest of a key.
fn take_place(key: &[u8]) -> Option<(FileId, GroupIndex)> {
    let (file, rest) = take_short(key)?;
    let (group, rest) = take_short(rest)?;
    rest.is_empty().then_some((FileId(file), GroupIndex(u32::try_from(group).ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn the_groups_of_a_node_are_in_the_order_of_their_numbers(
            a: (u8, u16, u64, u16), b: (u8, u16, u64, u16), shifts: (u32, u32),
        ) {
            let place = |(node, generation, file, group): (u8, u16, u64, u16), shift: u32| {
                (NodeId(node.into()), generation.into(), FileId(file >> (shift % 64)), GroupIndex(group.into()))
            };
            let (a, b) = (place(a, shifts.0), place(b, shifts.1));
            let key = |(node, generation, file, group)| placed_on(node, generation, file, group);
            prop_assert_eq!(key(a).cmp(&key(b)), a.cmp(&b));
            prop_assert_eq!(parse_placed_on(&key(a)), Some(a));
            prop_assert!(key(a) < placed_on_end(a.0));
            prop_assert!(a.0 >= b.0 || placed_on_end(a.0) <= key(b));
            prop_assert_eq!(key(a) < placed_on_store(b.0, b.1), (a.0, a.1) < (b.0, b.1));
        }
    }
}
