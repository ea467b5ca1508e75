//! An in-memory file system that decides which results a call may have.
//!
//! It requires POSIX semantics within a mount, and close-to-open consistency between interfaces:
//!
//! - An interface sees its own writes at once.
//! - Other interfaces see the file as of its last `fsync` or `close`, its writer's last idle
//!   period, or any later moment. That moment can be in the middle of a large write.
//! - A file that is open while another interface changes it may show any of its contents since the
//!   `open`, page by page.
//! - Open files and working directories keep their identity under any name. All interfaces show the
//!   same inode numbers.

use super::cache::{PAGE_BYTES, pages_of};
use super::call::{Access, Call, Descriptor, Interface, Reply, components, split};
use super::kernel::REQUEST_BYTES;
use bytes::Bytes;
use dfs_mount::Errno;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The index of a file or directory in [`Model::nodes`]. It never changes.
type NodeNumber = usize;

const ROOT: NodeNumber = 0;

/// The expected state of the shared tree and of its open files.
#[derive(Clone)]
pub struct Model {
    nodes: Vec<Node>,
    handles: BTreeMap<(Interface, Descriptor), Handle>,
    /// Each interface's working directory. The default is the root.
    working_directories: BTreeMap<Interface, NodeNumber>,
    /// Maps each inode number that an interface has returned to its node.
    inodes: BTreeMap<u64, NodeNumber>,
}

/// A file or directory.
#[derive(Clone, Default)]
struct Node {
    entries: BTreeMap<String, NodeNumber>,
    /// The successive contents of a file that a reader may still see, oldest first. Empty for a
    /// directory.
    contents: Vec<Bytes>,
    /// The interface that is writing the file, and may have changes that are not written back yet.
    writer: Option<Interface>,
    /// Index of the oldest content that other interfaces may see when they open the file.
    ///
    /// `None` if the file may not exist for them yet.
    stored: Option<usize>,
}

/// An open file.
#[derive(Clone, Copy)]
struct Handle {
    node: NodeNumber,
    access: Access,
    /// Index of the oldest content that the handle may see. `None` if it must see the latest.
    oldest: Option<usize>,
}

/// The results that a call may have.
enum Expected {
    Exactly(Reply),
    /// A range of one of these contents. If `may_mix` is set, each page may come from a different
    /// content.
    Range {
        contents: Vec<Bytes>,
        range: Range<u64>,
        may_mix: bool,
    },
    /// The inode number of this node.
    Inode(NodeNumber),
    /// A listing that contains all `required` names, and only `allowed` ones.
    Names {
        required: BTreeSet<String>,
        allowed: BTreeSet<String>,
    },
}

impl Model {
    pub fn new() -> Model {
        Model {
            nodes: vec![Node::default()],
            handles: BTreeMap::new(),
            working_directories: BTreeMap::new(),
            inodes: BTreeMap::new(),
        }
    }

    /// Applies a call to the model and checks its result. The error describes the mismatch.
    pub fn check(
        &mut self,
        interface: Interface,
        call: &Call,
        result: &Result<Reply, Errno>,
    ) -> Result<(), String> {
        // A new file may be invisible to other interfaces until its writer commits it.
        if let (
            Call::ReadFile(path) | Call::Identify(path) | Call::Open(_, path, _),
            Err(Errno::NOENT),
        ) = (call, result)
            && self.find(interface, path).is_ok_and(|node| self.may_be_missing(interface, node))
        {
            return Ok(());
        }

        match (self.apply(interface, call), result) {
            (Ok(Expected::Inode(node)), Ok(Reply::Inode(number))) => self.identify(node, *number),
            (Ok(expected), Ok(reply)) if expected.allows(reply) => Ok(()),
            (Err(expected), Err(error)) if expected == *error => Ok(()),
            (Ok(expected), _) => Err(format!("{result:?} instead of {}", expected.describe())),
            (Err(expected), _) => Err(format!("{result:?} instead of {expected:?}")),
        }
    }

    /// Checks that a node keeps its inode number, and that no other node ever has it.
    fn identify(&mut self, node: NodeNumber, number: u64) -> Result<(), String> {
        if let Some((known_number, _)) = self
            .inodes
            .iter()
            .find(|(known_number, known_node)| **known_node == node && **known_number != number)
        {
            return Err(format!("inode {number} instead of {known_number}"));
        }

        let is_own = *self.inodes.entry(number).or_insert(node) == node;
        if is_own { Ok(()) } else { Err(format!("inode {number} belongs to another file")) }
    }

    /// Applies a call to the model, and returns the results that it may have.
    fn apply(&mut self, interface: Interface, call: &Call) -> Result<Expected, Errno> {
        match call {
            Call::MakeDirectory(path) => {
                if self.exists(interface, path) {
                    return Err(Errno::EXIST);
                }
                self.create(interface, path, Node::default())?;
            }
            Call::RemoveDirectory(path) | Call::Unlink(path) => self.remove(interface, path)?,
            Call::Rename(from, to) => self.rename(interface, from, to)?,
            Call::Exchange(first, second) => self.exchange(interface, first, second)?,
            Call::Link(from, to) => self.link(interface, from, to)?,
            Call::Identify(path) => return self.find(interface, path).map(Expected::Inode),
            Call::ChangeDirectory(path) => {
                let directory = self.find(interface, path)?;
                self.working_directories.insert(interface, directory);
            }
            Call::List(path) => {
                let entries = &self.nodes[self.find(interface, path)?].entries;
                let required =
                    entries.iter().filter(|(_, node)| !self.may_be_missing(interface, **node));
                let required = required.map(|(name, _)| name.clone()).collect();
                return Ok(Expected::Names {
                    required,
                    allowed: entries.keys().cloned().collect(),
                });
            }
            Call::ReadFile(path) => {
                let handle = self.open(interface, path, Access::READ)?;
                let may_mix = interface != Interface::Client;
                return Ok(Expected::Range {
                    contents: self.visible_contents(handle),
                    range: 0..u64::MAX,
                    may_mix,
                });
            }
            Call::WriteFile(path, bytes) | Call::AppendFile(path, bytes) => {
                let access =
                    if let Call::WriteFile(..) = call { Access::REWRITE } else { Access::APPEND };
                // The plain client replaces an existing file with a new one, whereas a mount
                // truncates it.
                let replaces_file = interface == Interface::Client && access == Access::REWRITE;
                if replaces_file && self.exists(interface, path) {
                    self.remove(interface, path)?;
                }

                let handle = self.open(interface, path, access)?;
                self.write(interface, handle.node, None, bytes);
                self.close(handle);
            }
            Call::Open(descriptor, path, access) => {
                let handle = self.open(interface, path, *access)?;
                self.handles.insert((interface, *descriptor), handle);
            }
            Call::Read(descriptor, range) => {
                let contents = self.visible_contents(self.handles[&(interface, *descriptor)]);
                return Ok(Expected::Range { contents, range: range.clone(), may_mix: true });
            }
            Call::Write(descriptor, offset, bytes) => {
                let handle = self.handles[&(interface, *descriptor)];
                let offset =
                    if handle.access.has(libc::O_APPEND) { None } else { Some(*offset as usize) };
                self.write(interface, handle.node, offset, bytes);
            }
            Call::Truncate(descriptor, size) => {
                self.change(interface, self.handles[&(interface, *descriptor)].node, |content| {
                    content.resize(*size as usize, 0)
                });
            }
            Call::PunchHole(descriptor, range) => {
                self.change(interface, self.handles[&(interface, *descriptor)].node, |content| {
                    let range = clamp(range, content);
                    content[range].fill(0);
                });
            }
            Call::Sync(descriptor) => {
                let node = &mut self.nodes[self.handles[&(interface, *descriptor)].node];
                if node.writer == Some(interface) {
                    node.stored = Some(node.contents.len() - 1);
                }
            }
            Call::Close(descriptor) => {
                let handle = self.handles.remove(&(interface, *descriptor)).ok_or(Errno::BADF)?;
                self.close(handle);
            }
            Call::DropCaches => {}
            Call::Idle => {
                for node in self.nodes.iter_mut().filter(|node| node.writer == Some(interface)) {
                    node.stored = Some(node.contents.len() - 1);
                }
            }
            Call::Kill => {
                self.handles.retain(|(owner, _), _| *owner != interface);
                self.working_directories.remove(&interface);
            }
        }

        Ok(Expected::Exactly(Reply::Done))
    }

    fn rename(&mut self, interface: Interface, from: &str, to: &str) -> Result<(), Errno> {
        let (old_parent, old_name) = split(from);
        let (new_parent, new_name) = split(to);
        let node = self.find(interface, from)?;
        let new_directory = self.find(interface, new_parent)?;
        let old_directory = self.find(interface, old_parent)?;

        match self.find(interface, to) {
            // A rename between two links of the same file does nothing.
            Ok(target) if target == node => return Ok(()),
            Ok(_) => self.remove(interface, to)?,
            Err(_) => {}
        }

        self.nodes[old_directory].entries.remove(old_name);
        self.nodes[new_directory].entries.insert(new_name.to_owned(), node);
        Ok(())
    }

    fn exchange(&mut self, interface: Interface, first: &str, second: &str) -> Result<(), Errno> {
        let first_node = self.find(interface, first)?;
        let second_node = self.find(interface, second)?;

        let (first_parent, first_name) = split(first);
        let (second_parent, second_name) = split(second);
        let first_directory = self.find(interface, first_parent)?;
        let second_directory = self.find(interface, second_parent)?;

        self.nodes[first_directory].entries.insert(first_name.to_owned(), second_node);
        self.nodes[second_directory].entries.insert(second_name.to_owned(), first_node);
        Ok(())
    }

    fn link(&mut self, interface: Interface, from: &str, to: &str) -> Result<(), Errno> {
        let (parent, name) = split(to);
        let node = self.find(interface, from)?;
        let directory = self.find(interface, parent)?;
        if self.exists(interface, to) {
            return Err(Errno::EXIST);
        }

        self.nodes[directory].entries.insert(name.to_owned(), node);
        // After a link, even a new file must exist for the other interfaces.
        self.nodes[node].stored.get_or_insert(0);
        Ok(())
    }

    /// Resolves a path to its node.
    fn find(&self, interface: Interface, path: &str) -> Result<NodeNumber, Errno> {
        let working_directory = self.working_directories.get(&interface).copied().unwrap_or(ROOT);
        let start = if path.starts_with('/') { ROOT } else { working_directory };
        components(path).try_fold(start, |node, name| {
            self.nodes[node].entries.get(name).copied().ok_or(Errno::NOENT)
        })
    }

    fn create(
        &mut self,
        interface: Interface,
        path: &str,
        node: Node,
    ) -> Result<NodeNumber, Errno> {
        let (parent, name) = split(path);
        let directory = self.find(interface, parent)?;

        let number = self.nodes.len();
        self.nodes.push(node);
        self.nodes[directory].entries.insert(name.to_owned(), number);
        Ok(number)
    }

    fn remove(&mut self, interface: Interface, path: &str) -> Result<(), Errno> {
        let (parent, name) = split(path);
        let directory = self.find(interface, parent)?;
        let node = self.find(interface, path)?;
        if !self.nodes[node].entries.is_empty() {
            return Err(Errno::NOTEMPTY);
        }

        self.nodes[directory].entries.remove(name);
        Ok(())
    }

    /// Opens or creates a file, and determines the oldest content that the new handle may see.
    fn open(&mut self, interface: Interface, path: &str, access: Access) -> Result<Handle, Errno> {
        let number = match self.find(interface, path) {
            Ok(_) if access.has(libc::O_EXCL) => return Err(Errno::EXIST),
            Err(_) if access.has(libc::O_CREAT) => self.create(
                interface,
                path,
                Node { contents: vec![Bytes::new()], ..Node::default() },
            )?,
            result => result?,
        };

        if access.writes() {
            self.nodes[number].writer = Some(interface);
        }
        if access.has(libc::O_TRUNC) {
            self.change(interface, number, Vec::clear);
        }

        // While another interface writes the file, the handle may see any content since the last
        // one that is known to be written back.
        let node = &self.nodes[number];
        let has_other_writer = node.writer.is_some_and(|writer| writer != interface);
        let oldest = if has_other_writer { Some(node.stored.unwrap_or(0)) } else { None };
        Ok(Handle { node: number, access, oldest })
    }

    /// Closes a handle. Closing a writable one makes the latest content visible to all interfaces.
    fn close(&mut self, handle: Handle) {
        let node = &mut self.nodes[handle.node];
        if handle.access.writes() {
            node.writer = None;
            node.stored = Some(node.contents.len() - 1);
        }

        // Forget the older contents once no reader can see them.
        if node.writer.is_none() && self.handles.values().all(|other| other.node != handle.node) {
            node.contents.drain(..node.contents.len() - 1);
            node.stored = Some(0);
        }
    }

    /// Applies `change` to a copy of the file's latest content, and adds the result as the new
    /// latest.
    fn change(
        &mut self,
        interface: Interface,
        number: NodeNumber,
        change: impl FnOnce(&mut Vec<u8>),
    ) {
        self.allow_stale_reads(interface, number);

        let contents = &mut self.nodes[number].contents;
        let mut content = contents[contents.len() - 1].to_vec();
        change(&mut content);
        contents.push(content.into());
    }

    /// Writes at `offset`, or appends if it is `None`.
    fn write(
        &mut self,
        interface: Interface,
        number: NodeNumber,
        offset: Option<usize>,
        bytes: &[u8],
    ) {
        let old_content = self.nodes[number].contents.last().cloned().unwrap_or_default();
        let start = offset.unwrap_or(old_content.len());

        self.change(interface, number, |content| {
            content.resize(content.len().max(start + bytes.len()), 0);
            content[start..][..bytes.len()].copy_from_slice(bytes);
        });

        // The kernel splits a large write into requests, and a mount can write back after each. So
        // readers may see these partial results too.
        if interface != Interface::Client {
            let contents = &mut self.nodes[number].contents;
            let last = contents.len() - 1;
            let new_content = contents[last].clone();
            let content_written_up_to = |end: usize| match old_content.get(end..) {
                Some(rest) => [&new_content[..end], rest].concat().into(),
                None => new_content.slice(..end),
            };
            let request_ends = (start..start + bytes.len()).step_by(REQUEST_BYTES as usize).skip(1);
            // Insert the partial results before the final content.
            contents.splice(last..last, request_ends.map(content_written_up_to));
        }
    }

    /// Allows other interfaces' open handles to keep seeing the file's current content.
    fn allow_stale_reads(&mut self, interface: Interface, number: NodeNumber) {
        for ((owner, _), handle) in &mut self.handles {
            if *owner != interface && handle.node == number {
                handle.oldest.get_or_insert(self.nodes[number].contents.len() - 1);
            }
        }
    }

    /// Returns the contents that a read through `handle` may see.
    fn visible_contents(&self, handle: Handle) -> Vec<Bytes> {
        let contents = &self.nodes[handle.node].contents;
        contents[handle.oldest.unwrap_or(contents.len() - 1)..].to_vec()
    }

    /// Returns true if the node is a new file that another interface may not have committed yet.
    fn may_be_missing(&self, interface: Interface, number: NodeNumber) -> bool {
        let node = &self.nodes[number];
        node.stored.is_none() && node.writer.is_some_and(|writer| writer != interface)
    }

    /// Returns the node at `path` and all its descendants, each with its path.
    fn subtree(&self, number: NodeNumber, path: String) -> Vec<(String, NodeNumber)> {
        let mut nodes = vec![(path.clone(), number)];
        for (name, child) in &self.nodes[number].entries {
            nodes.extend(self.subtree(*child, format!("{path}/{name}")));
        }
        nodes
    }

    /// Returns every path with the file's latest content, or with `None` for a directory.
    pub fn everything(&self) -> Vec<(String, Option<Bytes>)> {
        let nodes = self.subtree(ROOT, String::new()).into_iter();
        nodes.map(|(path, node)| (path, self.nodes[node].contents.last().cloned())).collect()
    }

    /// Returns true if no file is being written, so the cluster must have all the latest contents.
    pub fn is_stored(&self) -> bool {
        self.subtree(ROOT, String::new()).iter().all(|(_, node)| self.nodes[*node].writer.is_none())
    }

    /// Returns the same names and contents, without open files, working directories and inode
    /// numbers.
    pub fn without_programs(&self) -> Model {
        Model { nodes: self.nodes.clone(), ..Model::new() }
    }

    /// Returns true if two absolute paths lead to the same file or directory.
    pub fn is_same_file(&self, first: &str, second: &str) -> bool {
        let first = self.find(Interface::Client, first).ok();
        let second = self.find(Interface::Client, second).ok();
        first.is_some() && first == second
    }

    /// Returns the files whose paths and contents are known, whether or not `call` takes effect.
    pub fn untouched_by(&self, interface: Interface, call: &Call) -> Vec<(String, Bytes)> {
        let targets =
            call.changed_paths().into_iter().filter_map(|path| self.find(interface, path).ok());
        let affected_nodes: BTreeSet<_> = targets
            .flat_map(|node| self.subtree(node, String::new()))
            .map(|(_, node)| node)
            .collect();

        let nodes = self.subtree(ROOT, String::new()).into_iter();
        let untouched_nodes = nodes.filter(|(_, node)| {
            !affected_nodes.contains(node) && self.nodes[*node].writer.is_none()
        });
        untouched_nodes
            .filter_map(|(path, node)| Some((path, self.nodes[node].contents.last()?.clone())))
            .collect()
    }

    /// Returns the paths of the files whose writers were killed.
    pub fn unsettled(&self) -> Vec<String> {
        // A kill removes the writer's handles, but the file still records its writer.
        let is_open_for_writing = |node| {
            self.handles.values().any(|handle| handle.node == node && handle.access.writes())
        };
        let nodes = self.subtree(ROOT, String::new()).into_iter();
        nodes
            .filter(|(_, node)| self.nodes[*node].writer.is_some() && !is_open_for_writing(*node))
            .map(|(path, _)| path)
            .collect()
    }

    /// Checks the plain client's read of a file whose writer was killed, and adopts the result.
    ///
    /// If the read found no file, the file is removed from the model.
    pub fn settle(&mut self, path: &str, read_result: &Result<Reply, Errno>) -> Result<(), String> {
        self.check(Interface::Client, &Call::ReadFile(path.to_owned()), read_result)?;

        let Ok(Reply::Bytes(content)) = read_result else {
            return self.remove(Interface::Client, path).map_err(|error| error.to_string());
        };

        // Make the content that was read the latest, as if the killed writer had closed the file.
        let node = self.find(Interface::Client, path).map_err(|error| error.to_string())?;
        self.nodes[node].contents.push(content.clone());
        self.close(Handle { node, access: Access::UPDATE, oldest: None });
        Ok(())
    }

    pub fn descriptors(&self) -> Vec<(Interface, Descriptor)> {
        self.handles.keys().copied().collect()
    }

    /// Returns how a file was opened, and its latest size.
    pub fn describe(&self, interface: Interface, descriptor: Descriptor) -> Option<(Access, u64)> {
        let handle = self.handles.get(&(interface, descriptor))?;
        Some((handle.access, self.nodes[handle.node].contents.last()?.len() as u64))
    }

    pub fn exists(&self, interface: Interface, path: &str) -> bool {
        self.find(interface, path).is_ok()
    }

    /// Returns true if a program has this file open for writing.
    pub fn is_written(&self, interface: Interface, path: &str) -> bool {
        self.find(interface, path).is_ok_and(|node| self.nodes[node].writer.is_some())
    }

    /// Returns true if `path` is a new file that another interface may not have committed yet.
    pub fn is_unstored(&self, interface: Interface, path: &str) -> bool {
        self.find(interface, path).is_ok_and(|node| self.may_be_missing(interface, node))
    }

    /// Returns true if this directory may look empty to the interface, but is in use.
    ///
    /// It is in use if it is a working directory, or has files that another mount has not
    /// committed.
    pub fn is_empty_and_used(&self, interface: Interface, path: &str) -> bool {
        self.find(interface, path).is_ok_and(|node| {
            let entries = &self.nodes[node].entries;
            let is_used = !entries.is_empty()
                || self.working_directories.values().any(|directory| *directory == node);
            is_used && entries.values().all(|entry| self.may_be_missing(interface, *entry))
        })
    }

    /// Returns true if both paths exist, and `inner` is at or below `outer`.
    pub fn contains(&self, interface: Interface, outer: &str, inner: &str) -> bool {
        let (Ok(outer), Ok(inner)) = (self.find(interface, outer), self.find(interface, inner))
        else {
            return false;
        };
        self.subtree(outer, String::new()).iter().any(|(_, node)| *node == inner)
    }
}

/// Returns the part of `range` that is within `content`.
fn clamp(range: &Range<u64>, content: &[u8]) -> Range<usize> {
    let clamp_offset = |offset: u64| offset.min(content.len() as u64) as usize;
    clamp_offset(range.start)..clamp_offset(range.end)
}

/// Returns true if the length and each page of a read match one of `contents`.
///
/// `bytes` is the result of reading `range`.
fn is_mix_of_pages(bytes: &[u8], range: &Range<u64>, contents: &[Bytes]) -> bool {
    let length_matches = contents.iter().any(|content| clamp(range, content).len() == bytes.len());

    let start = range.start;
    let end = start + bytes.len() as u64;
    let page_matches = |number: u64| {
        let part = start.max(number * PAGE_BYTES)..end.min((number + 1) * PAGE_BYTES);
        let part_bytes = &bytes[(part.start - start) as usize..(part.end - start) as usize];
        contents.iter().any(|content| content[clamp(&part, content)] == *part_bytes)
    };

    length_matches && pages_of(&(start..end)).all(page_matches)
}

impl Expected {
    fn allows(&self, reply: &Reply) -> bool {
        match (self, reply) {
            (Expected::Exactly(expected), _) => expected == reply,
            (Expected::Names { required, allowed }, Reply::Names(names)) => {
                required.is_subset(names) && names.is_subset(allowed)
            }
            (Expected::Range { contents, range, may_mix }, Reply::Bytes(bytes)) => {
                let matches_one_content =
                    contents.iter().any(|content| content[clamp(range, content)] == **bytes);
                matches_one_content || (*may_mix && is_mix_of_pages(bytes, range, contents))
            }
            _ => false,
        }
    }

    fn describe(&self) -> String {
        match self {
            Expected::Exactly(reply) => format!("{reply:?}"),
            Expected::Inode(_) => "an inode number".to_owned(),
            Expected::Names { allowed, .. } => format!("{allowed:?}"),
            Expected::Range { contents, range, .. } => {
                let parts = contents
                    .iter()
                    .map(|content| Reply::Bytes(content.slice(clamp(range, content))));
                format!("one of {:?}", parts.collect::<Vec<_>>())
            }
        }
    }
}

#[cfg(test)]
mod tests;
