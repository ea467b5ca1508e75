//! The files and directories that the kernel knows, with their numbers and names.
//!
//! A stored file gets an even number from its origin, which is the same in every mount, unless another inode has it. All other
//! numbers are odd, and come from a counter. An inode exists while the kernel, a handle or a child refers to it.

use crate::interface::InodeNumber;
use crate::limit::{INODE_OVERHEAD_BYTES, INODES_BYTES_MAX};
use crate::state::InodeState;
use crate::volume::UploadStream;
use parking_lot::Mutex;
use rustix::io::Errno;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use tokio::sync::OwnedMutexGuard;
use tokio::time::Instant;

/// The right to change an inode, and its running upload.
pub type WriteLock = OwnedMutexGuard<Option<UploadStream>>;

/// The even numbers of all inodes that exist.
type UsedNumbers = Arc<Mutex<BTreeSet<u64>>>;

pub struct Inode {
    pub number: InodeNumber,
    pub state: Mutex<InodeState>,
    /// The directory and the name in it, also after the inode has lost this name. The root has none.
    place: Mutex<Option<(Arc<Inode>, String)>>,
    children: Mutex<BTreeMap<String, Weak<Inode>>>,
    stream: Arc<tokio::sync::Mutex<Option<UploadStream>>>,
    numbers: UsedNumbers,
}

impl Inode {
    /// Waits until earlier changes have ended.
    pub async fn lock(&self) -> WriteLock {
        Arc::clone(&self.stream).lock_owned().await
    }

    pub fn place(&self) -> Option<(Arc<Inode>, String)> {
        self.place.lock().clone()
    }

    /// Returns the path below the root, with a slash after each component.
    pub fn path(&self) -> String {
        self.place().map_or(String::new(), |(parent, name)| parent.path() + &name + "/")
    }

    pub fn child(&self, name: &str) -> Option<Arc<Inode>> {
        self.children.lock().get(name)?.upgrade()
    }

    /// Returns the names of the files in this directory that the cluster does not know yet, sorted.
    pub fn new_files(&self) -> Vec<String> {
        let children: Vec<Arc<Inode>> = self.children.lock().values().filter_map(Weak::upgrade).collect();
        children.iter().filter(|child| child.state.lock().is_new()).filter_map(|child| Some(child.place()?.1)).collect()
    }

    /// Gives the inode a name instead of its old one. Another inode with this name loses it.
    pub fn attach(self: &Arc<Self>, parent: &Arc<Inode>, name: &str) {
        self.detach();
        parent.children.lock().insert(name.to_owned(), Arc::downgrade(self));
        *self.place.lock() = Some((Arc::clone(parent), name.to_owned()));
    }

    /// Takes the name from the inode, so that lookups no longer find it.
    pub fn detach(&self) {
        if let Some((parent, name)) = self.place() {
            let mut children = parent.children.lock();
            if children.get(&name).is_some_and(|child| std::ptr::eq(child.as_ptr(), self)) {
                children.remove(&name);
            }
        }
    }

    /// Records that this mount has changed the inode in the cluster. Replies to earlier requests are outdated.
    pub fn mark_changed(&self) {
        let now = Instant::now();
        self.state.lock().known_since = now;
        if let Some((parent, _)) = self.place() {
            parent.state.lock().entry_changed = Some(now);
        }
    }
}

impl Drop for Inode {
    fn drop(&mut self) {
        self.detach();
        self.numbers.lock().remove(&self.number.0);
    }
}

/// The inodes that the kernel refers to.
#[derive(Default)]
pub struct InodeTable {
    known: BTreeMap<u64, KnownInode>,
    created: u64,
    numbers: UsedNumbers,
    /// The sum of [`KnownInode::bytes`].
    bytes: usize,
}

struct KnownInode {
    inode: Arc<Inode>,
    /// How many replies have given the inode to the kernel.
    lookups: u64,
    /// The estimated memory of the inode.
    bytes: usize,
}

impl InodeTable {
    /// Creates an inode without a name. The first one is the root.
    pub fn create(&mut self, state: InodeState) -> Arc<Inode> {
        let lasting = state.file().map(|file| 2 * file.info.origin().0 + 2);
        let number = lasting.filter(|number| self.numbers.lock().insert(*number)).unwrap_or(2 * self.created + 1);
        self.created += 1;
        let (place, children, stream) = Default::default();
        Arc::new(Inode {
            number: InodeNumber(number),
            numbers: Arc::clone(&self.numbers),
            state: Mutex::new(state),
            place,
            children,
            stream,
        })
    }

    pub fn get(&self, number: InodeNumber) -> Result<Arc<Inode>, Errno> {
        self.known.get(&number.0).map(|known| Arc::clone(&known.inode)).ok_or(Errno::STALE)
    }

    /// Counts a reply that gives the inode to the kernel.
    pub fn remember(&mut self, inode: &Arc<Inode>) {
        let state = inode.state.lock();
        let name = state.file().map_or(0, |file| file.info.name.as_str().len());
        let bytes = INODE_OVERHEAD_BYTES + 3 * name + 2 * state.extended.bytes() + 256 * state.extended.0.len();
        let known = self.known.entry(inode.number.0).or_insert_with(|| KnownInode {
            inode: Arc::clone(inode),
            lookups: 0,
            bytes: 0,
        });
        self.bytes = self.bytes - known.bytes + bytes;
        (known.lookups, known.bytes) = (known.lookups + 1, bytes);
    }

    pub fn forget(&mut self, number: InodeNumber, lookups: u64) {
        let Some(known) = self.known.get_mut(&number.0).filter(|_| number != InodeNumber::ROOT) else { return };
        known.lookups = known.lookups.saturating_sub(lookups);
        if known.lookups == 0 {
            self.bytes -= known.bytes;
            self.known.remove(&number.0);
        }
    }

    /// Returns names that the kernel should forget, with their directories, if the inodes use too much memory.
    /// Directories come last, because `getcwd` fails in one whose name is forgotten.
    pub fn surplus(&self) -> Vec<(InodeNumber, String)> {
        let (mut bytes, mut names) = (self.bytes, Vec::new());
        for (is_directory, limit) in [(false, INODES_BYTES_MAX / 4 * 3), (true, INODES_BYTES_MAX)] {
            for known in self.known.values() {
                if bytes <= limit {
                    break;
                }
                if Arc::strong_count(&known.inode) == 1 && known.inode.state.lock().is_directory() == is_directory {
                    names.extend(known.inode.place().map(|(parent, name)| (parent.number, name)));
                    bytes -= known.bytes;
                }
            }
        }
        names
    }
}
