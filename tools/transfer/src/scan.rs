//! Lists a tree in the bytewise order of its paths: the root first, and each directory right before
//! its entries.
//!
//! A scan of a cluster holds one page in memory. A local scan holds the entries of one directory
//! per level, because it has to sort them. It follows symbolic links below the root only if its
//! role says so.

use crate::entry::{Entry, EntryAttributes, FileNode, LocalTimes, Node, Origin};
use crate::exclusion::Exclusions;
use crate::local::attribute;
use crate::local::hard_link::LocalInode;
use crate::local::part_file::is_unfinished;
use crate::local::special_file::attributes;
use crate::side::Side;
use dfs_client::ListedName;
use dfs_client::failure::{Failure, FailureKind, plain};
use dfs_client::local_file::{Links, blocking};
use dfs_client::{ClientError, Listing};
use dfs_core::limit::{CHANGES_IN_FLIGHT_MAX, LIST_PAGE_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::name::{FileName, InvalidName, NameBytes};
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{FileAttributes, ListEntry};
use dfs_transport::world::World;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use std::ffi::OsStr;
use std::fs::Metadata;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Which tree of a transfer is scanned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Role {
    /// The tree that is read. A local scan of it skips unfinished downloads.
    Source {
        /// The target's prefix. A local path fails unless it forms a valid name with this prefix.
        prefix: NameBytes,
        links: Links,
    },
    Target,
}

/// A scan in progress.
#[derive(Debug)]
pub enum Scan {
    /// A scan of a local tree. It is `None` while a blocking thread has the state.
    Local(Option<LocalScan>),
    Cluster(Listing, ListedTree),
    /// A tree that does not exist or is not scanned.
    Empty,
}

impl Scan {
    /// Starts a scan. `root` has the root's attributes, or is `None` if there is no root.
    pub fn new(
        side: &Side,
        role: Role,
        root: Option<EntryAttributes>,
        exclusions: &Exclusions,
    ) -> Scan {
        let Some(attributes) = root else { return Scan::Empty };
        let root = vec![Entry { path: NameBytes::default(), node: Node::Directory(attributes) }];
        let exclusions = exclusions.clone();

        match side {
            Side::Local(local) => Scan::Local(Some(LocalScan {
                root: local.root.clone(),
                role,
                exclusions,
                pending: root,
            })),
            Side::Cluster(cluster) => {
                let tree = ListedTree::new(cluster.prefix.clone(), exclusions, root);
                Scan::Cluster(cluster.tree.list(&cluster.prefix), tree)
            }
        }
    }

    /// Returns the next entries, or none at the end of the tree.
    pub async fn next_entries(&mut self, world: &World) -> Result<Vec<Entry>, Failure> {
        match self {
            Scan::Empty => Ok(Vec::new()),
            Scan::Local(slot) => {
                // Move the scan to a blocking thread for one page, and then put it back.
                let mut scan = slot.take().expect("a scan that has failed is not used again");
                let (entries, scan) =
                    blocking(world, move || (scan.by_ref().take(LIST_PAGE_MAX).collect(), scan))
                        .await?;
                *slot = Some(scan);
                Ok(entries)
            }
            Scan::Cluster(listing, tree) => {
                while tree.entries.len() < LIST_PAGE_MAX
                    && let Some(name) = listing.next_name().await?
                {
                    tree.add(name)?;
                }
                Ok(std::mem::take(&mut tree.entries))
            }
        }
    }
}

/// Looks up the attributes of the implicit directories among `entries`, which listings leave out.
///
/// Such a directory inherited its owner and mode, and may be all that keeps its files private.
pub async fn describe_implicit_directories(
    side: &Side,
    entries: &mut [Entry],
) -> Result<(), Failure> {
    let Side::Cluster(cluster) = side else { return Ok(()) };
    let is_implicit = |entry: &&mut Entry| {
        !entry.path.is_empty()
            && matches!(&entry.node, Node::Directory(attributes) if attributes.modified.is_none())
    };

    let lookups = entries.iter_mut().filter(is_implicit).map(|entry| async move {
        let lookup = async { cluster.tree.find(cluster.name(&entry.path)?).await };
        entry.node = match lookup.await.map_err(Failure::from) {
            Ok(Some(ListEntry::Directory(directory))) => Node::Directory(directory.into()),
            Ok(_) => Node::Vanished(Failure::not_found("no such directory")),
            Err(failure) if failure.kind == FailureKind::Unavailable => return Err(failure),
            Err(failure) => Node::Unreadable(failure),
        };
        Ok(())
    });
    stream::iter(lookups).buffer_unordered(CHANGES_IN_FLIGHT_MAX).try_collect().await
}

/// Marks the files among `entries` whose data the cluster `side` cannot supply.
pub async fn mark_lost_files(side: &Side, entries: &mut [Entry]) -> Result<(), Failure> {
    let Side::Cluster(cluster) = side else { return Ok(()) };
    let mut files = Vec::new();
    for entry in &*entries {
        if let Node::File(FileNode { origin: Origin::Stored(file), .. }) = &entry.node {
            files.push(&**file);
        }
    }

    let lost = cluster.tree.find_lost(&files).await?;
    for entry in entries {
        if let Node::File(FileNode { origin: Origin::Stored(file), is_lost, .. }) = &mut entry.node
        {
            *is_lost = lost.contains(&file.inode);
        }
    }
    Ok(())
}

/// Turns a cluster's listing into entries, and adds the implicit directories.
#[derive(Debug)]
pub struct ListedTree {
    prefix: NameBytes,
    exclusions: Exclusions,
    /// The path of the last entry that was added.
    last_path: NameBytes,
    /// True if that entry is excluded or unreadable, so that everything below it is skipped.
    is_last_skipped: bool,
    entries: Vec<Entry>,
}

impl ListedTree {
    fn new(prefix: NameBytes, exclusions: Exclusions, entries: Vec<Entry>) -> ListedTree {
        ListedTree {
            prefix,
            exclusions,
            last_path: NameBytes::default(),
            is_last_skipped: false,
            entries,
        }
    }

    /// Adds a listed name, after any directories above it that the listing leaves out.
    fn add(&mut self, item: ListedName) -> Result<(), ClientError> {
        let text = match &item {
            ListedName::Entry(entry) => entry.text(),
            ListedName::TooLong(name) => name.clone(),
        };
        let path = text
            .strip_prefix(&*self.prefix)
            .ok_or(ClientError::InvalidReply("a listed name does not start with the prefix"))?;

        // Add the ancestors that this path does not share with the previous one.
        let common_length =
            path.iter().zip(self.last_path.iter()).take_while(|(one, other)| one == other).count();
        for end in (common_length + 1..path.len()).filter(|end| path[end - 1] == b'/') {
            self.push(&path[..end], Node::Directory(EntryAttributes::default()));
        }

        match item {
            // The root was added when the scan began.
            ListedName::Entry(ListEntry::Directory(_)) if path.is_empty() => {}
            ListedName::Entry(ListEntry::Directory(directory)) => {
                self.push(path, Node::Directory(directory.into()))
            }
            ListedName::Entry(ListEntry::File(file)) => self.push(path, Node::File(file.into())),
            ListedName::TooLong(_) => {
                self.push(path, Node::Unreadable(ClientError::Refused(Refusal::NameTooLong).into()))
            }
        }
        Ok(())
    }

    /// Appends an entry, unless it is below a skipped directory.
    fn push(&mut self, path: &[u8], node: Node) {
        // Entries arrive in order, so an excluded or unreadable directory stays `last_path` until
        // all its contents have been dropped here.
        let is_below_last = self.last_path.ends_with(b"/") && path.starts_with(&self.last_path);
        if self.is_last_skipped && is_below_last {
            return;
        }

        let path = NameBytes::from(path);
        let node = if self.exclusions.matches(&path) { Node::Excluded } else { node };
        self.last_path = path.clone();
        self.is_last_skipped = matches!(node, Node::Excluded | Node::Unreadable(_));

        self.entries.push(Entry { path, node });
    }
}

/// Iterates over a local tree. Each step may block the thread.
#[derive(Debug)]
pub struct LocalScan {
    root: PathBuf,
    role: Role,
    exclusions: Exclusions,
    /// A stack of the entries that were read but not yet returned.
    pending: Vec<Entry>,
}

impl LocalScan {
    /// Returns a directory's entries in reverse order. Fails if one of them cannot be read.
    fn read(&self, directory: &NameBytes) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        for child in self.root.join(OsStr::from_bytes(directory)).read_dir()? {
            let child = child?;
            let name = child.file_name();
            let metadata = child.metadata();
            // Skip an entry just deleted from the target, and a partial download in the source.
            let has_vanished =
                metadata.as_ref().is_err_and(|cause| cause.kind() == io::ErrorKind::NotFound);
            let is_unfinished_source =
                self.role != Role::Target && is_unfinished(&name.to_string_lossy());
            if (has_vanished && self.role == Role::Target) || is_unfinished_source {
                continue;
            }

            let is_link = metadata.as_ref().is_ok_and(Metadata::is_symlink);
            let is_followed =
                is_link && matches!(self.role, Role::Source { links: Links::Followed, .. });
            let metadata = if is_followed { self.follow(&child.path()) } else { metadata };
            let is_directory = match &metadata {
                Ok(metadata) => metadata.is_dir(),
                Err(_) => child.file_type()?.is_dir(),
            };

            let path = NameBytes::concat(&[
                directory,
                name.as_bytes(),
                if is_directory { b"/" } else { b"" },
            ]);
            // An invalid name or a broken link fails only this entry, not the whole directory.
            let node = match (metadata, self.check_name(&path)) {
                _ if self.exclusions.matches(&path) => Node::Excluded,
                (_, Err(error)) => Node::Unreadable(Failure::local(error)),
                (Err(cause), _) if has_vanished => Node::Vanished(self.unreadable(&path, &cause)),
                (Err(cause), _) if is_followed => Node::Unreadable(self.unreadable(&path, &cause)),
                (metadata, Ok(())) => {
                    let links = if is_followed { Links::Followed } else { Links::Refused };
                    node(&child.path(), &metadata?, links)
                        .unwrap_or_else(|cause| self.failed_node(&path, &cause))
                }
            };
            entries.push(Entry { path, node });
        }

        entries.sort_unstable_by(|one, other| other.path.cmp(&one.path));
        Ok(entries)
    }

    /// Returns the metadata of a symbolic link's target.
    ///
    /// Fails if the target is one of the link's ancestors in the tree, which would be a cycle.
    fn follow(&self, link: &Path) -> io::Result<Metadata> {
        let target = link.metadata()?;

        let is_target = |path: &Path| {
            path.metadata().is_ok_and(|metadata| {
                metadata.dev() == target.dev() && metadata.ino() == target.ino()
            })
        };
        let mut ancestors =
            link.ancestors().skip(1).take_while(|ancestor| ancestor.starts_with(&self.root));
        if target.is_dir() && ancestors.any(is_target) {
            return Err(io::Error::other("it is a symbolic link to one of its parent directories"));
        }
        Ok(target)
    }

    /// Returns the node of an entry that could not be read.
    fn failed_node(&self, path: &NameBytes, cause: &io::Error) -> Node {
        // The root, whose path is empty, must exist, so its absence counts as unreadable.
        let is_gone = cause.kind() == io::ErrorKind::NotFound && !path.is_empty();
        let failure = self.unreadable(path, cause);
        if is_gone { Node::Vanished(failure) } else { Node::Unreadable(failure) }
    }

    /// Returns the failure for an unreadable path.
    ///
    /// For the target tree, the message includes the full path. Users would otherwise mistake the
    /// relative path for one in the source.
    fn unreadable(&self, path: &NameBytes, cause: &io::Error) -> Failure {
        match self.role {
            Role::Source { .. } => Failure::local(format_args!("cannot read it: {}", plain(cause))),
            Role::Target => Failure::local_file(
                "read",
                &self.root.join(OsStr::from_bytes(path.without_slash())),
                cause,
            ),
        }
    }

    /// Fails if a source path would not be a valid name in the target cluster.
    fn check_name(&self, path: &NameBytes) -> Result<(), InvalidName> {
        let Role::Source { prefix, .. } = &self.role else { return Ok(()) };
        FileName::new(NameBytes::concat(&[prefix, path]).without_slash()).map(drop)
    }
}

impl Iterator for LocalScan {
    type Item = Entry;

    /// Returns the next entry in depth-first order. For a directory, also queues its contents.
    fn next(&mut self) -> Option<Entry> {
        let mut entry = self.pending.pop()?;
        if let Node::Directory(_) = entry.node {
            match self.read(&entry.path) {
                Ok(entries) => self.pending.extend(entries),
                Err(cause) => entry.node = self.failed_node(&entry.path, &cause),
            }
        }
        Some(entry)
    }
}

/// Describes the local entry at `path`, which has `metadata`. Blocks the thread.
///
/// A file reached through a symbolic link is not treated as a hard link.
pub fn node(path: &Path, metadata: &Metadata, links: Links) -> io::Result<Node> {
    let entry = attribute::read_at(path, metadata, links)?;
    if metadata.is_dir() {
        return Ok(Node::Directory(entry));
    }

    let times = LocalTimes {
        accessed: metadata.accessed()?.into(),
        created: metadata.created().ok().map(FileTime::from),
    };
    Ok(Node::File(FileNode {
        size: metadata.len(),
        attributes: FileAttributes { mode: entry.mode, ..attributes(metadata)? },
        links: if links == Links::Followed { 1 } else { metadata.nlink() },
        changed: attribute::changed(metadata),
        is_lost: false,
        origin: Origin::Local(LocalInode::of(metadata), Box::new(entry), times),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample::file_info;
    use dfs_core::wire::metadata::FileType;

    const FILES: [&str; 6] = ["a.b/c", "a/b/c/d", "a/b/e", "a/skip/x/y", "a/skip/z", "a0"];
    const ENTRIES: &str = " a.b/ a.b/c a/ a/b/ a/b/c/ a/b/c/d a/b/e a/skip/! a0";

    /// Returns the initial state of a scan that excludes `skip`.
    fn start() -> (Exclusions, Vec<Entry>) {
        let root =
            Entry { path: NameBytes::default(), node: Node::Directory(EntryAttributes::default()) };
        (Exclusions::new(&["skip".parse().unwrap()]).unwrap(), vec![root])
    }

    /// Joins the paths of `entries`, and marks excluded ones with `!`.
    fn shown(entries: impl IntoIterator<Item = Entry>) -> String {
        let word = |entry: Entry| {
            format!("{}{}", entry.path, if let Node::Excluded = entry.node { "!" } else { "" })
        };
        entries.into_iter().map(word).collect::<Vec<_>>().join(" ")
    }

    /// A cluster lists only files here, and the scan adds an entry for each directory above them.
    #[test]
    fn a_listing_gets_all_its_directories() {
        let (exclusions, root) = start();
        let mut tree = ListedTree::new("top/".into(), exclusions, root);
        for name in FILES {
            tree.add(ListedName::Entry(ListEntry::File(file_info(&format!("top/{name}"), 1))))
                .unwrap();
        }

        // `ENTRIES` is the sorted list of `FILES` and their directories, less the contents of
        // `skip/`.
        assert_eq!(shown(tree.entries), ENTRIES);
    }

    /// A local scan returns entries in the same order as a cluster, and skips partial downloads.
    #[test]
    fn a_local_tree_has_the_order_of_a_listing() {
        let directory = tempfile::tempdir().unwrap();
        let (exclusions, pending) = start();
        for name in FILES.into_iter().chain([".a.0123456789ab.7@230.part"]) {
            let path = directory.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "").unwrap();
        }

        assert_eq!(
            shown(LocalScan {
                root: directory.path().into(),
                role: Role::Source { prefix: "p/".into(), links: Links::Refused },
                exclusions,
                pending,
            }),
            ENTRIES
        );
    }

    /// Scans a local source, and describes each entry below the root.
    fn scan(root: &Path, prefix: &str, links: Links) -> Vec<String> {
        let (exclusions, pending) = start();
        let role = Role::Source { prefix: prefix.into(), links };
        let word = |Entry { path, node }| match node {
            Node::File(file) if file.attributes.file_type == FileType::Regular => {
                format!("{path} {}", file.links)
            }
            Node::File(file) => format!("{path} {:?}", file.attributes.file_type),
            Node::Unreadable(failure) => {
                format!("{path}: {}", failure.message.rsplit(": ").next().unwrap())
            }
            _ => path.to_string(),
        };

        LocalScan { root: root.into(), role, exclusions, pending }.skip(1).map(word).collect()
    }

    #[test]
    fn files_of_every_type_are_found_and_links_are_followed_if_the_role_says_so() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        std::fs::create_dir_all(root.join("a/b")).unwrap();
        std::fs::write(root.join("a/b/one"), "x").unwrap();
        std::fs::hard_link(root.join("a/b/one"), root.join(OsStr::from_bytes(b"bad\xff\n")))
            .unwrap();
        for (target, link) in [("..", "a/loop"), ("a/b", "c"), ("a/b/one", "d"), ("none", "e")] {
            std::os::unix::fs::symlink(target, root.join(link)).unwrap();
        }
        let _socket = std::os::unix::net::UnixListener::bind(root.join("s")).unwrap();

        // The number after a regular file is its count of hard links.
        assert_eq!(
            scan(root, "p/", Links::Refused).join(", "),
            r"a/, a/b/, a/b/one 2, a/loop Symlink, bad\xff\x0a 2, c Symlink, d Symlink, e Symlink, s Socket"
        );
        assert_eq!(
            scan(root, "p/", Links::Followed).join(", "),
            "a/, a/b/, a/b/one 2, a/loop: it is a symbolic link to one of its parent directories, \
             bad\\xff\\x0a 2, c/, c/one 2, d 1, e: no such file or directory, s Socket"
        );
    }

    #[test]
    fn a_tree_that_is_too_deep_is_skipped_below_the_limit() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(directory.path().join("d/d/d/d")).unwrap();
        // Names have at most 512 components. The prefix uses 510, so the third level fails.
        let entries = scan(directory.path(), &"p/".repeat(510), Links::Refused);
        assert!(
            entries.len() == 3 && entries[2].ends_with("more than 512 components"),
            "{entries:?}"
        );
    }

    #[test]
    fn a_directory_may_vanish_but_not_the_root() {
        let directory = tempfile::tempdir().unwrap();
        let (exclusions, pending) = start();
        let root = directory.path().join("root");
        let scan = || LocalScan {
            root: root.clone(),
            role: Role::Target,
            exclusions: exclusions.clone(),
            pending: pending.clone(),
        };
        // The root does not exist yet.
        assert!(matches!(scan().next().unwrap().node, Node::Unreadable(_)));

        // Delete `a` after the scan has listed the root, but before it reads `a`.
        std::fs::create_dir_all(root.join("a")).unwrap();
        let mut scan = scan();
        scan.next().unwrap();
        std::fs::remove_dir(root.join("a")).unwrap();
        assert!(matches!(scan.next().unwrap().node, Node::Vanished(_)));
    }
}
