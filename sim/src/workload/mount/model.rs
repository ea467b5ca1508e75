//! A file system in memory that says which results a call may have: POSIX within a mount, and close-to-open between interfaces.
//!
//! - An interface sees its own writes at once.
//! - Others see a content that the file had at its last `fsync` or `close`, or when its writer was last idle, or later. That
//!   can be in the middle of a large write.
//! - A file that is open while another interface changes it may show any of its contents since the `open`, page by page.
//! - Open files and working directories keep their identity under any name. All interfaces show the same inode numbers.

use super::cache::{PAGE_BYTES, pages_of};
use super::call::{Access, Call, Descriptor, Interface, Reply, components, split};
use super::kernel::REQUEST_BYTES;
use bytes::Bytes;
use dfs_mount::Errno;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The position of a file or directory in [`Model::nodes`]. It stays for life.
type NodeNumber = usize;

const ROOT: NodeNumber = 0;

#[derive(Clone)]
pub struct Model {
    nodes: Vec<Node>,
    handles: BTreeMap<(Interface, Descriptor), Handle>,
    /// The root if absent.
    working_directories: BTreeMap<Interface, NodeNumber>,
    /// The node of each inode number that an interface has shown.
    inodes: BTreeMap<u64, NodeNumber>,
}

#[derive(Clone, Default)]
struct Node {
    entries: BTreeMap<String, NodeNumber>,
    /// The contents of a file that somebody may still see, oldest first. A directory has none.
    contents: Vec<Bytes>,
    /// The interface with changes that it need not have stored yet.
    writer: Option<Interface>,
    /// The oldest content that other interfaces may see when they open the file. `None` if they may not find the file at all.
    stored: Option<usize>,
}

#[derive(Clone, Copy)]
struct Handle {
    node: NodeNumber,
    access: Access,
    /// The oldest content that the handle may see. `None` while it must see the latest.
    oldest: Option<usize>,
}

/// The results that a call may have.
enum Expected {
    Exactly(Reply),
    /// A range of one of these contents. If `may_mix`, each page may be from another one.
    Range {
        contents: Vec<Bytes>,
        range: Range<u64>,
        may_mix: bool,
    },
    /// The inode number of this node.
    Inode(NodeNumber),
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

    /// Applies a call. Returns what is wrong with its result.
    pub fn check(&mut self, interface: Interface, call: &Call, result: &Result<Reply, Errno>) -> Result<(), String> {
        if let (Call::ReadFile(path) | Call::Identify(path) | Call::Open(_, path, _), Err(Errno::NOENT)) =
            (call, result)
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
        if let Some((known, _)) = self.inodes.iter().find(|(known, other)| **other == node && **known != number) {
            return Err(format!("inode {number} instead of {known}"));
        }
        let is_own = *self.inodes.entry(number).or_insert(node) == node;
        if is_own { Ok(()) } else { Err(format!("inode {number} belongs to another file")) }
    }

    fn apply(&mut self, interface: Interface, call: &Call) -> Result<Expected, Errno> {
        match call {
            Call::MakeDirectory(path) => match self.find(interface, path) {
                Ok(_) => return Err(Errno::EXIST),
                Err(_) => drop(self.create(interface, path, Node::default())?),
            },
            Call::RemoveDirectory(path) | Call::Unlink(path) => self.remove(interface, path)?,
            Call::Rename(from, to) => {
                let (node, directory) = (self.find(interface, from)?, self.find(interface, split(to).0)?);
                let old = self.find(interface, split(from).0)?;
                match self.find(interface, to) {
                    Ok(replaced) if replaced == node => return Ok(Expected::Exactly(Reply::Done)),
                    Ok(_) => self.remove(interface, to)?,
                    Err(_) => {}
                }
                self.nodes[old].entries.remove(split(from).1);
                self.nodes[directory].entries.insert(split(to).1.to_owned(), node);
            }
            Call::Exchange(first, second) => {
                let nodes = [self.find(interface, first)?, self.find(interface, second)?];
                let directories = [self.find(interface, split(first).0)?, self.find(interface, split(second).0)?];
                self.nodes[directories[0]].entries.insert(split(first).1.to_owned(), nodes[1]);
                self.nodes[directories[1]].entries.insert(split(second).1.to_owned(), nodes[0]);
            }
            Call::Link(from, to) => {
                let (node, directory) = (self.find(interface, from)?, self.find(interface, split(to).0)?);
                if self.find(interface, to).is_ok() {
                    return Err(Errno::EXIST);
                }
                self.nodes[directory].entries.insert(split(to).1.to_owned(), node);
                self.nodes[node].stored.get_or_insert(0);
            }
            Call::Identify(path) => return self.find(interface, path).map(Expected::Inode),
            Call::ChangeDirectory(path) => {
                drop(self.working_directories.insert(interface, self.find(interface, path)?))
            }
            Call::List(path) => {
                let entries = &self.nodes[self.find(interface, path)?].entries;
                let required = entries.iter().filter(|(_, node)| !self.may_be_missing(interface, **node));
                let required = required.map(|(name, _)| name.clone()).collect();
                return Ok(Expected::Names { required, allowed: entries.keys().cloned().collect() });
            }
            Call::ReadFile(path) => {
                let handle = self.open(interface, path, Access::READ)?;
                let may_mix = interface != Interface::Client;
                return Ok(Expected::Range { contents: self.visible(handle), range: 0..u64::MAX, may_mix });
            }
            Call::WriteFile(path, bytes) | Call::AppendFile(path, bytes) => {
                let access = if let Call::WriteFile(..) = call { Access::REWRITE } else { Access::APPEND };
                if interface == Interface::Client && access == Access::REWRITE && self.find(interface, path).is_ok() {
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
                let contents = self.visible(self.handles[&(interface, *descriptor)]);
                return Ok(Expected::Range { contents, range: range.clone(), may_mix: true });
            }
            Call::Write(descriptor, offset, bytes) => {
                let handle = self.handles[&(interface, *descriptor)];
                self.write(
                    interface,
                    handle.node,
                    (!handle.access.has(libc::O_APPEND)).then_some(*offset as usize),
                    bytes,
                );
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

    fn find(&self, interface: Interface, path: &str) -> Result<NodeNumber, Errno> {
        let start =
            self.working_directories.get(&interface).filter(|_| !path.starts_with('/')).map_or(ROOT, |node| *node);
        components(path).try_fold(start, |node, name| self.nodes[node].entries.get(name).copied().ok_or(Errno::NOENT))
    }

    fn create(&mut self, interface: Interface, path: &str, node: Node) -> Result<NodeNumber, Errno> {
        let (directory, number) = (self.find(interface, split(path).0)?, self.nodes.len());
        self.nodes.push(node);
        self.nodes[directory].entries.insert(split(path).1.to_owned(), number);
        Ok(number)
    }

    fn remove(&mut self, interface: Interface, path: &str) -> Result<(), Errno> {
        let (directory, node) = (self.find(interface, split(path).0)?, self.find(interface, path)?);
        if !self.nodes[node].entries.is_empty() {
            return Err(Errno::NOTEMPTY);
        }
        self.nodes[directory].entries.remove(split(path).1);
        Ok(())
    }

    fn open(&mut self, interface: Interface, path: &str, access: Access) -> Result<Handle, Errno> {
        let number = match self.find(interface, path) {
            Ok(_) if access.has(libc::O_EXCL) => return Err(Errno::EXIST),
            Err(_) if access.has(libc::O_CREAT) => {
                self.create(interface, path, Node { contents: vec![Bytes::new()], ..Node::default() })?
            }
            found => found?,
        };
        if access.writes() {
            self.nodes[number].writer = Some(interface);
        }
        if access.has(libc::O_TRUNC) {
            self.change(interface, number, Vec::clear);
        }
        let node = &self.nodes[number];
        let oldest = node.writer.filter(|writer| *writer != interface).map(|_| node.stored.unwrap_or(0));
        Ok(Handle { node: number, access, oldest })
    }

    fn close(&mut self, handle: Handle) {
        let node = &mut self.nodes[handle.node];
        if handle.access.writes() {
            (node.writer, node.stored) = (None, Some(node.contents.len() - 1));
        }
        if node.writer.is_none() && self.handles.values().all(|other| other.node != handle.node) {
            node.contents.drain(..node.contents.len() - 1);
            node.stored = Some(0);
        }
    }

    fn change(&mut self, interface: Interface, number: NodeNumber, change: impl FnOnce(&mut Vec<u8>)) {
        self.loosen(interface, number);
        let contents = &mut self.nodes[number].contents;
        let mut content = contents[contents.len() - 1].to_vec();
        change(&mut content);
        contents.push(content.into());
    }

    /// Writes at an offset, or appends. A mount can store the file after each request of a large write.
    fn write(&mut self, interface: Interface, number: NodeNumber, offset: Option<usize>, bytes: &[u8]) {
        let before = self.nodes[number].contents.last().cloned().unwrap_or_default();
        let start = offset.unwrap_or(before.len());
        self.change(interface, number, |content| {
            content.resize(content.len().max(start + bytes.len()), 0);
            content[start..][..bytes.len()].copy_from_slice(bytes);
        });
        if interface != Interface::Client {
            let contents = &mut self.nodes[number].contents;
            let last = contents.len() - 1;
            let after = contents[last].clone();
            let until = |end: usize| match before.get(end..) {
                Some(rest) => [&after[..end], rest].concat().into(),
                None => after.slice(..end),
            };
            contents
                .splice(last..last, (start..start + bytes.len()).step_by(REQUEST_BYTES as usize).skip(1).map(until));
        }
    }

    /// From now on, the handles of other interfaces need not see the latest content of a file.
    fn loosen(&mut self, interface: Interface, number: NodeNumber) {
        for (_, handle) in
            self.handles.iter_mut().filter(|((owner, _), handle)| *owner != interface && handle.node == number)
        {
            handle.oldest.get_or_insert(self.nodes[number].contents.len() - 1);
        }
    }

    fn visible(&self, handle: Handle) -> Vec<Bytes> {
        let contents = &self.nodes[handle.node].contents;
        contents[handle.oldest.unwrap_or(contents.len() - 1)..].to_vec()
    }

    fn may_be_missing(&self, interface: Interface, number: NodeNumber) -> bool {
        let node = &self.nodes[number];
        node.stored.is_none() && node.writer.is_some_and(|writer| writer != interface)
    }

    /// Returns a node and everything below it, with their paths. `path` is that of the node.
    fn below(&self, number: NodeNumber, path: String) -> Vec<(String, NodeNumber)> {
        let entries = self.nodes[number].entries.iter();
        let below: Vec<_> = entries.flat_map(|(name, node)| self.below(*node, format!("{path}/{name}"))).collect();
        [vec![(path, number)], below].concat()
    }

    /// Returns the paths of all directories, and of all files with their latest contents.
    pub fn everything(&self) -> Vec<(String, Option<Bytes>)> {
        let nodes = self.below(ROOT, String::new()).into_iter();
        nodes.map(|(path, node)| (path, self.nodes[node].contents.last().cloned())).collect()
    }

    /// Returns true if the cluster must have the latest content of each file.
    pub fn is_stored(&self) -> bool {
        self.below(ROOT, String::new()).iter().all(|(_, node)| self.nodes[*node].writer.is_none())
    }

    /// Returns the same names and contents, without open files, working directories and inode numbers.
    pub fn without_programs(&self) -> Model {
        Model { nodes: self.nodes.clone(), ..Model::new() }
    }

    /// Returns true if two absolute paths lead to the same file or directory.
    pub fn is_same_file(&self, first: &str, second: &str) -> bool {
        let [first, second] = [first, second].map(|path| self.find(Interface::Client, path).ok());
        first.is_some() && first == second
    }

    /// Returns the files whose paths and contents are known, whether or not `call` takes effect.
    pub fn untouched_by(&self, interface: Interface, call: &Call) -> Vec<(String, Bytes)> {
        let named = call.changed_paths().into_iter().filter_map(|path| self.find(interface, path).ok());
        let changed: BTreeSet<_> =
            named.flat_map(|node| self.below(node, String::new())).map(|(_, node)| node).collect();
        let nodes = self.below(ROOT, String::new()).into_iter();
        let known = nodes.filter(|(_, node)| !changed.contains(node) && self.nodes[*node].writer.is_none());
        known.filter_map(|(path, node)| Some((path, self.nodes[node].contents.last()?.clone()))).collect()
    }

    /// Returns the paths of the files whose writers were killed.
    pub fn unsettled(&self) -> Vec<String> {
        let is_written = |node| self.handles.values().any(|handle| handle.node == node && handle.access.writes());
        let nodes = self.below(ROOT, String::new()).into_iter();
        nodes
            .filter(|(_, node)| self.nodes[*node].writer.is_some() && !is_written(*node))
            .map(|(path, _)| path)
            .collect()
    }

    /// Takes over what the plain client has found of such a file, if that is possible.
    pub fn settle(&mut self, path: &str, found: &Result<Reply, Errno>) -> Result<(), String> {
        self.check(Interface::Client, &Call::ReadFile(path.to_owned()), found)?;
        let Ok(Reply::Bytes(content)) = found else {
            return self.remove(Interface::Client, path).map_err(|error| error.to_string());
        };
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

    /// Returns true if this is a new file of another interface, which need not have stored it yet.
    pub fn is_unstored(&self, interface: Interface, path: &str) -> bool {
        self.find(interface, path).is_ok_and(|node| self.may_be_missing(interface, node))
    }

    /// Returns true if this directory may look empty to the interface, and a program still uses it.
    pub fn is_empty_and_used(&self, interface: Interface, path: &str) -> bool {
        self.find(interface, path).is_ok_and(|node| {
            let entries = &self.nodes[node].entries;
            let is_used = !entries.is_empty() || self.working_directories.values().any(|used| *used == node);
            is_used && entries.values().all(|entry| self.may_be_missing(interface, *entry))
        })
    }

    /// Returns true if both paths exist, and `inner` is at or below `outer`.
    pub fn contains(&self, interface: Interface, outer: &str, inner: &str) -> bool {
        let (Ok(outer), Ok(inner)) = (self.find(interface, outer), self.find(interface, inner)) else { return false };
        self.below(outer, String::new()).iter().any(|(_, node)| *node == inner)
    }
}

/// Returns the part of `range` that is within `content`.
fn clamp(range: &Range<u64>, content: &[u8]) -> Range<usize> {
    let within = |offset: u64| offset.min(content.len() as u64) as usize;
    within(range.start)..within(range.end)
}

impl Expected {
    fn allows(&self, reply: &Reply) -> bool {
        match (self, reply) {
            (Expected::Exactly(expected), _) => expected == reply,
            (Expected::Names { required, allowed }, Reply::Names(names)) => {
                required.is_subset(names) && names.is_subset(allowed)
            }
            (Expected::Range { contents, range, may_mix }, Reply::Bytes(bytes)) => {
                let read = range.start..range.start + bytes.len() as u64;
                let has = |part: Range<u64>| {
                    let found = &bytes[(part.start - read.start) as usize..(part.end - read.start) as usize];
                    contents.iter().any(|content| content[clamp(&part, content)] == *found)
                };
                let page = |number: u64| read.start.max(number * PAGE_BYTES)..read.end.min((number + 1) * PAGE_BYTES);
                let has_length = contents.iter().any(|content| clamp(range, content).len() == bytes.len());
                contents.iter().any(|content| content[clamp(range, content)] == **bytes)
                    || *may_mix && has_length && pages_of(&read).map(page).all(has)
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
                let parts = contents.iter().map(|content| Reply::Bytes(content.slice(clamp(range, content))));
                format!("one of {:?}", parts.collect::<Vec<_>>())
            }
        }
    }
}

#[cfg(test)]
mod tests;
