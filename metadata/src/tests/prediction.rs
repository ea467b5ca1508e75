//! A mount that predicts, folds and defers its changes sees what one that stores each would see.

use super::*;
use dfs_core::lease::delegation::{ChangeNumber, KnownTree, Overlay, fold};
use dfs_core::types::id::CommitNumber;
use dfs_core::types::name::NameBytes;
use proptest::prelude::*;
use std::collections::VecDeque;

/// A directory `a` sorts after `a.b`, and a file `a` before it.
const NAMES: [&str; 3] = ["a", "a.b", "c"];
const MODES: [u32; 4] = [0o600, 0o755, 0o2775, 0o4711];
const OWNER: FileOwner = FileOwner { user: 5, group: 6 };

/// The mount knows the whole state, and has every directory delegated.
struct WholeTree<'m>(&'m Machine);

impl KnownTree for WholeTree<'_> {
    fn find(&mut self, id: InodeId) -> Option<FoundEntry> {
        crate::find_entry(&self.0.access(), &FileTarget::Inode(id)).ok()
    }

    fn look_up(&mut self, directory: InodeId, name: &FileName) -> Option<FoundEntry> {
        let path = FilePath::in_directory(directory, name.clone());
        crate::find_entry(&self.0.access(), &FileTarget::Path(path)).ok()
    }

    fn directory_of(&mut self, file: InodeId) -> Option<InodeId> {
        Some(INODES.get(&self.0.state, file).unwrap()?.first_link()?.directory)
    }

    fn delegated(&self, inode: InodeId) -> Option<DelegatedDirectory> {
        Some(DelegatedDirectory { inode, path_bytes: 0, depth: 0, nearest_marked: InodeId::ROOT })
    }

    fn default_owner(&self) -> Option<FileOwner> {
        None
    }
}

#[derive(Clone, Copy, Debug)]
enum Action {
    Create,
    MakeDirectory,
    Unlink,
    RemoveDirectory,
    Rename,
    Rewrite,
    Finish,
    SetMode,
    SetGroup,
    SetAcl(&'static str),
    StoreOldest,
}

struct QueuedChange {
    number: ChangeNumber,
    change: Change<()>,
    time: FileTime,
}

/// Two clusters that get the same changes: one at once, and one through a queue.
struct Comparison {
    eager: Machine,
    lazy: Machine,
    overlay: Overlay,
    queue: VecDeque<QueuedChange>,
    directories: Vec<InodeId>,
    /// The inodes that were ever created, oldest first.
    inodes: Vec<InodeId>,
    next_file: InodeId,
}

impl Comparison {
    fn new() -> Comparison {
        let mut machine = Machine::with_nodes(3);
        let top = machine.make_directory(1, "top").unwrap().inode;
        let next_file = machine.once(ReserveInodes).unwrap().start;

        Comparison {
            eager: machine.clone(),
            lazy: machine,
            overlay: Overlay::default(),
            queue: VecDeque::new(),
            directories: vec![top],
            inodes: vec![top],
            next_file,
        }
    }

    /// Builds the change for an action. The two numbers choose its subject and its argument.
    fn plan(&mut self, action: Action, subject: usize, argument: usize) -> Option<Change<()>> {
        let path_of = |number: usize| {
            let directory = self.directories[number / NAMES.len() % self.directories.len()];
            FilePath::in_directory(directory, name(NAMES[number % NAMES.len()]))
        };
        let path = path_of(subject);

        // Prefer the newest inode, so that changes are often folded.
        let age = if subject.is_multiple_of(3) { subject / 3 % self.inodes.len() } else { 0 };
        let inode = self.inodes[self.inodes.len() - 1 - age];
        let target = FileTarget::Inode(inode);

        let mode = Some(MODES[argument % MODES.len()].into());
        let owner = argument.is_multiple_of(3).then_some(OWNER);
        let attributes = FileAttributes { mode, owner, ..START.into() };
        let size = (argument % 5) as u64;
        let is_unfinished = argument % 7 < 4;
        let clearing = AttributeChange { clears_set_id: owner.is_none(), ..Default::default() };

        Some(match action {
            Action::Create => {
                self.next_file.0 += 1;
                let created = Some(FileTime(1));
                let new = NewInode { id: Some(self.next_file), created, ..attributes.into() };
                let target = CommitTarget::Path(path, new);
                let commit = Commit::whole(target, Expect::Absent, size);
                Change::Commit(Box::new(Commit { is_unfinished, ..commit }))
            }
            Action::MakeDirectory => Change::MakeDirectory {
                request: MakeDirectory { path, attributes, is_exclusive: true },
                id: Some(counters(&self.eager.state).unwrap().next_inode),
            },
            Action::Unlink => Change::DeleteFile(DeleteFile { path, expected: None }),
            Action::RemoveDirectory => {
                Change::RemoveDirectory(RemoveDirectory { path, when_empty: false, expected: None })
            }
            Action::Rename => {
                let to = path_of(argument);
                Change::MoveName(MoveName { from: path, to, replaces: size > 0, expected: None })
            }
            Action::Rewrite => {
                let commit = Commit::whole(CommitTarget::Inode(inode), Expect::Any, size);
                Change::Commit(Box::new(Commit { attributes: clearing, is_unfinished, ..commit }))
            }
            Action::Finish => Change::Commit(Box::new(Commit::finish(inode))),
            Action::SetMode => {
                let change = AttributeChange { mode, ..Default::default() };
                Change::SetAttributes(SetAttributes { target, change, owner: None, extended: None })
            }
            Action::SetGroup => {
                let owner =
                    Some(OwnerChange { user: None, group: Some(argument as u32), default: OWNER });
                Change::SetAttributes(SetAttributes {
                    target,
                    change: clearing,
                    owner,
                    extended: None,
                })
            }
            Action::SetAcl(name) => {
                let value = (size > 0).then(acl_with_named_user);
                let extended = Some(ExtendedChange { name: name.to_owned(), value });
                Change::SetAttributes(SetAttributes {
                    target,
                    change: clearing,
                    owner: None,
                    extended,
                })
            }
            Action::StoreOldest => return None,
        })
    }

    /// Makes a change in both clusters, if it can be predicted.
    fn defer(&mut self, change: Change<()>) {
        let number = ChangeNumber(self.eager.log.len() as u64);
        let now = file_time(number.0);
        let Some(prediction) = self.overlay.predict(&mut WholeTree(&self.lazy), &change, now)
        else {
            return;
        };
        let time = prediction.time;

        let result = store(&mut self.eager, &change, time);
        assert_eq!(entry_of(prediction.result.clone()), entry_of(result), "{change:?}");
        self.inodes.extend(prediction.created);
        self.directories.extend(prediction.inherited.map(|directory| directory.inode));
        self.directories.retain(|id| Some(*id) != prediction.removed_directory);

        if let Some(last) = self.queue.back_mut()
            && let Some(change) = fold(&last.change, &change, &prediction)
        {
            self.overlay.fold(last.number, &prediction);
            *last = QueuedChange { number: last.number, change, time };
        } else {
            self.overlay.add(number, &prediction);
            self.queue.push_back(QueuedChange { number, change, time });
        }
    }

    /// Stores the oldest queued change, which must not change any time that the mount shows.
    fn store_oldest(&mut self) {
        let Some(QueuedChange { number, change, time }) = self.queue.pop_front() else { return };
        let times_before = self.directory_times();

        let result = store(&mut self.lazy, &change, time);
        self.check_views();
        self.overlay.confirm(number, &result);

        assert_eq!(self.directory_times(), times_before, "{change:?}");
    }

    fn directory_times(&self) -> Vec<FileTime> {
        let find = |id| self.overlay.find(id).or_else(|| WholeTree(&self.lazy).find(id)).unwrap();
        self.directories.iter().map(|id| find(*id).entry.unwrap().attributes().modified).collect()
    }

    fn check_views(&self) {
        for &directory in &self.directories {
            let expected_entries = list(&self.eager, &Overlay::default(), directory);
            assert_eq!(list(&self.lazy, &self.overlay, directory), expected_entries);

            for name in NAMES.map(name) {
                let stored = |machine| WholeTree(machine).look_up(directory, &name).unwrap();
                let shown = self.overlay.look_up(directory, &name);
                let shown = shown.unwrap_or_else(|| stored(&self.lazy));
                assert_eq!(shown.entry.map(comparable), stored(&self.eager).entry.map(comparable));
            }
        }
    }
}

/// Returns `user::rwx,user:7:rw-,group::r-x,mask::r-x,other::---` in the kernel's format.
fn acl_with_named_user() -> Vec<u8> {
    const NO_ID: u32 = u32::MAX;
    let entries: [(u16, u16, u32); 5] =
        [(1, 7, NO_ID), (2, 6, 7), (4, 5, NO_ID), (16, 5, NO_ID), (32, 0, NO_ID)];

    let mut value = 2_u32.to_le_bytes().to_vec();
    for (tag, permissions, id) in entries {
        value.extend(tag.to_le_bytes());
        value.extend(permissions.to_le_bytes());
        value.extend(id.to_le_bytes());
    }
    value
}

/// Applies a change as a request of its own, which must succeed.
fn store(machine: &mut Machine, change: &Change<()>, time: FileTime) -> ChangeResult {
    let key = RequestKey { time, ..machine.key(1000 + machine.log.len() as u128) };

    let result = match change.clone() {
        Change::Commit(commit) => {
            let commit = machine.stage(commit.with_upload(None));
            machine.apply(key.of(commit)).map(ChangeResult::Commit)
        }
        Change::MakeDirectory { request, .. } => {
            machine.apply(key.of(request)).map(ChangeResult::MakeDirectory)
        }
        Change::DeleteFile(request) => machine.apply(key.of(request)).map(ChangeResult::DeleteFile),
        Change::RemoveDirectory(request) => {
            machine.apply(key.of(request)).map(|()| ChangeResult::RemoveDirectory)
        }
        Change::MoveName(request) => machine.apply(key.of(request)).map(ChangeResult::MoveName),
        Change::SetAttributes(request) => {
            machine.apply(key.of(request)).map(ChangeResult::SetAttributes)
        }
    };
    result.unwrap_or_else(|refusal| panic!("{change:?} was predicted, but: {refusal}"))
}

/// Lists a directory through an overlay, in pages of one entry.
fn list(machine: &Machine, overlay: &Overlay, start: InodeId) -> Vec<ListEntry> {
    let listing = overlay.listing(start);
    let limit = 1;
    let mut entries = Vec::new();
    let mut after = None;

    loop {
        let request = ListLevel { start, prefix: NameBytes::default(), after, limit };
        let stored_page = if listing.is_complete() {
            EntryPage::default()
        } else {
            query(list_level(&machine.state, &request)).unwrap()
        };
        let page = listing.merge(stored_page.clone(), &request.after.unwrap_or_default(), limit);

        after = page.entries.last().or(stored_page.entries.last()).map(ListEntry::text);
        entries.extend(page.entries.into_iter().map(comparable));
        if !page.more {
            return entries;
        }
    }
}

fn entry_of(result: ChangeResult) -> Option<ListEntry> {
    Some(comparable(match result {
        ChangeResult::Commit(Committed { file, .. })
        | ChangeResult::DeleteFile(file)
        | ChangeResult::MoveName(MovedName::File(file)) => ListEntry::File(file),
        ChangeResult::MakeDirectory(directory) => ListEntry::Directory(directory),
        ChangeResult::SetAttributes(entry) => entry,
        ChangeResult::RemoveDirectory | ChangeResult::MoveName(MovedName::Directory) => {
            return None;
        }
    }))
}

/// Blanks where a file is stored, and a directory's times, which folding moves forward.
fn comparable(entry: ListEntry) -> ListEntry {
    match entry {
        ListEntry::File(file) => ListEntry::File(FileInfo {
            name: FileName::new(file.name.base()).unwrap(),
            commit: CommitNumber(0),
            chunk_size: ChunkSize::default(),
            replication: 0,
            blob: None,
            ..file
        }),
        ListEntry::Directory(directory) => ListEntry::Directory(DirectoryInfo {
            name: FileName::new(directory.name.base()).unwrap(),
            attributes: FileAttributes { modified: FileTime(0), ..directory.attributes },
            changed: FileTime(0),
            ..directory
        }),
    }
}

fn any_action() -> impl Strategy<Value = Action> {
    prop_oneof![
        4 => Just(Action::Create),
        1 => Just(Action::MakeDirectory),
        2 => Just(Action::Unlink),
        1 => Just(Action::RemoveDirectory),
        3 => Just(Action::Rename),
        2 => Just(Action::Rewrite),
        2 => Just(Action::Finish),
        3 => Just(Action::SetMode),
        2 => Just(Action::SetGroup),
        2 => prop::sample::select(vec![ACCESS_ACL, DEFAULT_ACL]).prop_map(Action::SetAcl),
        3 => Just(Action::StoreOldest),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn deferred_changes_look_like_stored_ones(
        steps in prop::collection::vec((any_action(), 0..600_usize, 0..600_usize), 1..60),
    ) {
        let mut comparison = Comparison::new();

        for (action, subject, argument) in steps {
            match comparison.plan(action, subject, argument) {
                Some(change) => comparison.defer(change),
                None => comparison.store_oldest(),
            }
            comparison.check_views();
        }
        while !comparison.queue.is_empty() {
            comparison.store_oldest();
        }

        comparison.check_views();
        prop_assert!(comparison.inodes.iter().all(|id| !comparison.overlay.contains(*id)));
    }
}

#[test]
fn unpacking_a_file_is_one_change() {
    let mut comparison = Comparison::new();

    for action in
        [Action::Create, Action::Rewrite, Action::SetGroup, Action::SetMode, Action::Finish]
    {
        let change = comparison.plan(action, 1, 1).unwrap();
        let entries_before = comparison.eager.log.len();
        comparison.defer(change);
        assert!(comparison.eager.log.len() > entries_before, "{action:?} is predicted");
    }

    assert_eq!(comparison.queue.len(), 1);
}
