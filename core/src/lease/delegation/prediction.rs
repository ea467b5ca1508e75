//! Computes the result that the cluster will give to a change in a delegated directory.
//!
//! Only the plain cases are predicted. All others, and all refusals, are left to the cluster. A
//! property test compares the predictions with `apply`.

use super::Overlay;
use crate::limit::{
    DEPTH_MAX, EXTENDED_ATTRIBUTES_BYTES_MAX, NAME_BYTES_MAX, SMALL_FILE_BYTES_MAX,
};
use crate::model::{
    AttributeChange, CAPABILITY_ATTRIBUTE, Change, ChangeResult, Commit, CommitMode, CommitTarget,
    Committed, DEFAULT_ACL, DelegatedDirectory, DeleteFile, DirectoryInfo, EditedRange, Expect,
    ExtendedAttributes, FileAttributes, FileInfo, FileOwner, FilePath, FileTarget, FileType,
    InodeOrigin, ListEntry, MakeDirectory, MoveName, MovedName, NewAttributes, NewInode, Parents,
    RemoveDirectory, Right, SNAPSHOTS_DIRECTORY, SetAttributes, depends_on_bytes,
};
use crate::types::id::{CommitNumber, InodeId, Revision};
use crate::types::name::{FileName, NameBytes};
use crate::types::time::FileTime;
use crate::types::unit::ChunkSize;
use crate::wire::metadata::{CachedItem, FoundEntry};
use std::collections::{BTreeMap, BTreeSet};

/// What a mount knows for certain, without its deferred changes. `None` means unknown.
pub trait KnownTree {
    /// Describes an inode. Its name must end with the inode's current last component.
    fn find(&mut self, id: InodeId) -> Option<FoundEntry>;
    /// Looks up a single component.
    fn look_up(&mut self, directory: InodeId, name: &FileName) -> Option<FoundEntry>;
    /// Returns the directory of a file with one name.
    fn directory_of(&mut self, file: InodeId) -> Option<InodeId>;
    /// Describes a directory in which changes may be deferred now, including a deferred one.
    fn delegated(&self, directory: InodeId) -> Option<DelegatedDirectory>;
    /// Returns the [default owner](crate::model::DelegationGrant::default_owner) of new files.
    fn default_owner(&self) -> Option<FileOwner>;
}

/// The expected result and effects of a change.
#[derive(Clone, Debug)]
pub struct Prediction {
    /// The reply. A new revision is provisional: it has no blob, and no known replication.
    pub result: ChangeResult,
    /// The time for the request key, also after this change is folded into another.
    pub time: FileTime,
    /// The inode that the change creates.
    pub created: Option<InodeId>,
    /// The created directory, which inherits the delegation.
    pub inherited: Option<DelegatedDirectory>,
    /// The directory that the change removes, which leaves the delegation.
    pub removed_directory: Option<InodeId>,
    pub(super) names: BTreeMap<(InodeId, NameBytes), Option<InodeId>>,
    pub(super) inodes: BTreeMap<InodeId, PredictedInode>,
    /// False if the changed file's directory is known to have no default ACL.
    pub(super) may_inherit_acl: bool,
}

/// The state of an inode after a change. Its name is a single component.
#[derive(Clone, Debug)]
pub(super) struct PredictedInode {
    pub parent: InodeId,
    pub found: FoundEntry,
}

impl PredictedInode {
    pub fn is_linked(&self) -> bool {
        !matches!(self.found.entry, None | Some(ListEntry::File(FileInfo { links: 0, .. })))
    }
}

impl Prediction {
    /// Returns the provisional revision of a commit, unless that only finishes its file.
    #[must_use]
    pub fn revision(&self) -> Option<Revision> {
        let ChangeResult::Commit(committed) = &self.result else { return None };
        Some(committed.file.revision()).filter(|revision| Some(*revision) != committed.previous)
    }

    /// Returns the directories in which the change adds or removes names.
    #[must_use]
    pub fn parents(&self) -> BTreeSet<InodeId> {
        self.names.keys().map(|(directory, _)| *directory).collect()
    }

    /// Returns all names and inodes that the change affects, including the parents.
    pub fn items(&self) -> impl Iterator<Item = CachedItem> {
        let names = self.names.keys().map(|(id, name)| CachedItem::Name(*id, name.clone()));
        names.chain(self.inodes.keys().copied().map(CachedItem::Inode))
    }
}

pub(super) fn predict(
    overlay: &Overlay,
    tree: &mut dyn KnownTree,
    change: &Change<()>,
    time: FileTime,
    commit: CommitNumber,
) -> Option<Prediction> {
    let predictor =
        Predictor { overlay, tree, time, names: BTreeMap::new(), inodes: BTreeMap::new() };

    match change {
        Change::Commit(request) => match &request.target {
            CommitTarget::Inode(id) if request.only_finishes() => predictor.finish_file(*id),
            _ if !is_small_and_whole(request) => None,
            CommitTarget::Path(path, new) => predictor.create_file(request, path, new, commit),
            CommitTarget::Inode(id) => predictor.replace_content(request, *id, commit),
            CommitTarget::Nameless(..) | CommitTarget::Object(_) | CommitTarget::Part(_) => None,
        },
        Change::MakeDirectory { request, id } => predictor.make_directory(request, (*id)?),
        Change::DeleteFile(request) => predictor.delete_file(request),
        Change::RemoveDirectory(request) => predictor.remove_directory(request),
        Change::MoveName(request) => predictor.move_file(request),
        Change::SetAttributes(request) => predictor.set_attributes(request),
    }
}

/// Returns true if the commit's own bytes are the whole file, and fit into one small blob.
fn is_small_and_whole(commit: &Commit<()>) -> bool {
    commit.mode == CommitMode::Replace
        && commit.base.is_none()
        && commit.size <= SMALL_FILE_BYTES_MAX.into()
        && commit.ranges == EditedRange::all(commit.size)
}

/// Collects the effects of one change.
struct Predictor<'p> {
    overlay: &'p Overlay,
    tree: &'p mut dyn KnownTree,
    time: FileTime,
    names: BTreeMap<(InodeId, NameBytes), Option<InodeId>>,
    inodes: BTreeMap<InodeId, PredictedInode>,
}

impl Predictor<'_> {
    fn create_file(
        mut self,
        request: &Commit<()>,
        path: &FilePath,
        new: &NewInode,
        commit: CommitNumber,
    ) -> Option<Prediction> {
        let id = new.id?;
        let can_have_content =
            matches!(new.attributes.file_type, FileType::Regular | FileType::Symlink);
        require(request.expect == Expect::Absent && new.replication.is_none())?;
        require(can_have_content || request.size == 0)?;

        let stated = request.attributes.apply(new.attributes);
        let NewAttributes { attributes, extended } =
            self.inherit(path, stated, InodeOrigin::File)?;
        let file = FileInfo {
            inode: id,
            name: path.name.clone(),
            commit,
            size: request.size,
            chunk_size: ChunkSize::default(),
            replication: 0,
            attributes,
            created: new.birth_time(self.time),
            changed: self.time,
            links: 1,
            blob: None,
            extents: 0,
            merges: 0,
            data_bytes: request.size,
            stored_bytes: request.size,
            is_unfinished: request.is_unfinished.into(),
            extended,
        };

        require(self.look_up(path)?.entry.is_none())?;
        self.link(path, ListEntry::File(file.clone()))?;
        Some(Prediction { created: Some(id), ..self.finish(commit_result(file, None)) })
    }

    fn replace_content(
        mut self,
        request: &Commit<()>,
        id: InodeId,
        commit: CommitNumber,
    ) -> Option<Prediction> {
        let mut inode = self.delegated_inode(id)?;
        let Some(ListEntry::File(file)) = &mut inode.found.entry else { return None };
        let previous = file.revision();
        require(file.attributes.file_type == FileType::Regular)?;
        require([Expect::Any, Expect::Revision(previous)].contains(&request.expect))?;

        change_attributes(request.attributes, &mut file.attributes, &mut file.extended);
        file.extended.0.retain(|name, _| !depends_on_bytes(name) && name != CAPABILITY_ATTRIBUTE);
        self.time = file.changed.next_change(self.time);
        *file = FileInfo {
            commit,
            size: request.size,
            changed: self.time,
            blob: None,
            extents: 0,
            merges: 0,
            data_bytes: request.size,
            stored_bytes: request.size,
            is_unfinished: request.is_unfinished.into(),
            ..file.clone()
        };

        let result = commit_result(file.clone(), Some(previous));
        Some(self.finish_update(id, inode, result))
    }

    /// Predicts [`Commit::finish`], which keeps the revision and the ctime of an unfinished file.
    fn finish_file(mut self, id: InodeId) -> Option<Prediction> {
        let mut inode = self.delegated_inode(id)?;
        let Some(ListEntry::File(file)) = &mut inode.found.entry else { return None };
        require(*file.is_unfinished)?;

        file.is_unfinished = false.into();
        self.time = file.changed;

        let result = commit_result(file.clone(), Some(file.revision()));
        Some(self.finish_update(id, inode, result))
    }

    fn make_directory(mut self, request: &MakeDirectory, id: InodeId) -> Option<Prediction> {
        let path = &request.path;
        let stated = FileAttributes { file_type: FileType::Regular, ..request.attributes };
        let NewAttributes { attributes, extended } =
            self.inherit(path, stated, InodeOrigin::Directory)?;
        let directory = DirectoryInfo {
            inode: id,
            parent: path.start,
            name: path.name.clone(),
            entries: 0,
            subdirectories: 0,
            is_kept: true,
            attributes,
            created: self.time,
            changed: self.time,
            extended,
            snapshot: None,
            past_settings: Vec::new(),
        };

        require(self.look_up(path)?.entry.is_none())?;
        self.link(path, ListEntry::Directory(directory.clone()))?;

        let parent = self.tree.delegated(path.start)?;
        let inherited = Some(DelegatedDirectory {
            inode: id,
            path_bytes: parent.path_bytes + u16::try_from(path.name.prefix().len()).ok()?,
            depth: parent.depth + 1,
            nearest_marked: parent.nearest_marked,
        });
        let prediction = self.finish(ChangeResult::MakeDirectory(directory));
        Some(Prediction { created: Some(id), inherited, ..prediction })
    }

    fn delete_file(mut self, request: &DeleteFile) -> Option<Prediction> {
        let file = self.unlink_file(&request.path, request.expected)?;
        Some(self.finish(ChangeResult::DeleteFile(file)))
    }

    fn remove_directory(mut self, request: &RemoveDirectory) -> Option<Prediction> {
        let path = &request.path;
        let found = self.look_up(path)?;
        let Some(ListEntry::Directory(directory)) = &found.entry else { return None };
        let id = directory.inode;
        require(directory.entries == 0 && request.expected.is_none_or(|other| other == id))?;

        // A bucket or a snapshot root cannot be removed, and other marks need further rights.
        require(self.tree.delegated(id)?.nearest_marked != id)?;

        self.set_name(path, None, -1)?;
        let found = FoundEntry { entry: None, ..found };
        self.inodes.insert(id, PredictedInode { parent: path.start, found });

        let prediction = self.finish(ChangeResult::RemoveDirectory);
        Some(Prediction { removed_directory: Some(id), ..prediction })
    }

    fn move_file(mut self, request: &MoveName) -> Option<Prediction> {
        let MoveName { from, to, replaces, expected } = request;
        let marks_of = |path: &FilePath| Some(self.tree.delegated(path.start)?.nearest_marked);
        require(from != to && marks_of(from)? == marks_of(to)?)?;

        let is_taken = self.look_up(to)?.entry.is_some();
        if is_taken {
            require(*replaces)?;
            self.unlink_file(to, None)?;
        }

        // In a bucket, an unfinished file must not replace an object.
        let file = self.unlink_file(from, *expected)?;
        require(!is_taken || !*file.is_unfinished)?;

        let file = FileInfo { name: to.name.clone(), links: 1, ..file };
        self.link(to, ListEntry::File(file.clone()))?;
        Some(self.finish(ChangeResult::MoveName(MovedName::File(file))))
    }

    /// Predicts a change of attributes.
    fn set_attributes(mut self, request: &SetAttributes) -> Option<Prediction> {
        let extended_change = request.extended.as_ref();
        let FileTarget::Inode(id) = request.target else { return None };
        let mut inode = self.delegated_inode(id)?;
        let entry = inode.found.entry.as_mut()?;

        match entry {
            ListEntry::Directory(directory) => directory.is_kept = true,
            ListEntry::File(_) => {
                require(extended_change.is_none_or(|change| change.name != DEFAULT_ACL))?
            }
        }

        let (ListEntry::File(FileInfo { attributes, extended, changed, .. })
        | ListEntry::Directory(DirectoryInfo { attributes, extended, changed, .. })) = entry;
        change_attributes(request.completed(attributes.owner), attributes, extended);
        if let Some(extended_change) = extended_change {
            extended_change.apply(attributes, extended).ok()?;
            require(extended.bytes() <= EXTENDED_ATTRIBUTES_BYTES_MAX)?;
        }
        self.time = changed.next_change(self.time);
        *changed = self.time;

        let result = ChangeResult::SetAttributes(entry.clone());
        Some(self.finish_update(id, inode, result))
    }

    fn finish(self, result: ChangeResult) -> Prediction {
        Prediction {
            result,
            time: self.time,
            created: None,
            inherited: None,
            removed_directory: None,
            names: self.names,
            inodes: self.inodes,
            may_inherit_acl: true,
        }
    }

    /// Ends a change that affects only one existing inode.
    fn finish_update(
        mut self,
        id: InodeId,
        inode: PredictedInode,
        result: ChangeResult,
    ) -> Prediction {
        let parent = self.overlay.find(inode.parent).and_then(|found| found.entry);
        let may_inherit_acl =
            parent.is_none_or(|parent| parent.extended().0.contains_key(DEFAULT_ACL));

        self.inodes.insert(id, inode);
        Prediction { may_inherit_acl, ..self.finish(result) }
    }

    /// Returns a delegated directory, or a file that has its only name in one.
    fn delegated_inode(&mut self, id: InodeId) -> Option<PredictedInode> {
        if let Some(inode) = self.inodes.get(&id) {
            return Some(inode.clone());
        }

        let mut found = self.overlay.find(id).or_else(|| self.tree.find(id))?;
        let needed_rights = [Right::List, Right::Read, Right::Write];
        let has_rights = needed_rights.into_iter().all(|right| found.rights.has(right));
        require(!found.is_sealed && has_rights)?;

        let (name, parent) = match found.entry.as_mut()? {
            ListEntry::Directory(directory) => {
                self.tree.delegated(id)?;
                (&mut directory.name, directory.parent)
            }
            ListEntry::File(file) => {
                require(file.links == 1)?;
                let parent = self.overlay.parent_of(id).or_else(|| self.tree.directory_of(id))?;
                self.tree.delegated(parent)?;
                (&mut file.name, parent)
            }
        };
        *name = FileName::new(name.base()).ok()?;
        Some(PredictedInode { parent, found })
    }

    /// Looks up a name as it was before this change.
    fn look_up(&mut self, path: &FilePath) -> Option<FoundEntry> {
        let text = path.name.as_bytes();
        require(path.parents == Parents::Existing && !text.contains(&b'/'))?;
        require(text != SNAPSHOTS_DIRECTORY.as_bytes())?;

        let own_state = self.overlay.look_up(path.start, &path.name);
        own_state.or_else(|| self.tree.look_up(path.start, &path.name))
    }

    /// Completes the attributes of a new inode from its directory.
    fn inherit(
        &mut self,
        path: &FilePath,
        stated: FileAttributes,
        origin: InodeOrigin,
    ) -> Option<NewAttributes> {
        let parent = self.delegated_inode(path.start)?.found.entry?;
        let new = NewAttributes::predict(stated, origin, &parent, self.tree.default_owner());
        (new.extended.bytes() <= EXTENDED_ATTRIBUTES_BYTES_MAX).then_some(new)
    }

    /// Gives an inode a free name.
    fn link(&mut self, path: &FilePath, entry: ListEntry) -> Option<()> {
        let parent = self.tree.delegated(path.start)?;
        require(usize::from(parent.path_bytes) + path.name.as_bytes().len() <= NAME_BYTES_MAX)?;
        require(usize::from(parent.depth) < DEPTH_MAX)?;

        let id = entry.inode();
        let is_directory = matches!(entry, ListEntry::Directory(_));
        self.set_name(path, Some(id), is_directory.into())?;

        let found = FoundEntry { entry: Some(entry), ..self.inodes[&path.start].found };
        self.inodes.insert(id, PredictedInode { parent: path.start, found });
        Some(())
    }

    /// Removes a file's only name, and returns the file afterwards.
    fn unlink_file(&mut self, path: &FilePath, expected: Option<InodeId>) -> Option<FileInfo> {
        let mut found = self.look_up(path)?;
        let Some(ListEntry::File(file)) = &mut found.entry else { return None };
        require(file.links == 1 && expected.is_none_or(|id| id == file.inode))?;

        file.links = 0;
        file.changed = file.changed.next_change(self.time);
        let file = file.clone();

        self.set_name(path, None, 0)?;
        self.inodes.insert(file.inode, PredictedInode { parent: path.start, found });
        Some(file)
    }

    /// Adds or removes a name, and updates the counts and times of its directory.
    fn set_name(
        &mut self,
        path: &FilePath,
        inode: Option<InodeId>,
        subdirectories_delta: i64,
    ) -> Option<()> {
        let mut parent = self.delegated_inode(path.start)?;
        let Some(ListEntry::Directory(directory)) = &mut parent.found.entry else { return None };

        let entries_delta = if inode.is_some() { 1 } else { -1 };
        directory.entries = directory.entries.checked_add_signed(entries_delta)?;
        directory.subdirectories =
            directory.subdirectories.checked_add_signed(subdirectories_delta)?;
        directory.is_kept = true;
        directory.changed = directory.changed.next_change(self.time);
        directory.attributes.modified = directory.changed;

        self.inodes.insert(path.start, parent);
        self.names.insert((path.start, (&path.name).into()), inode);
        Some(())
    }
}

/// Abandons the prediction, with `?`, unless a condition holds.
fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}

fn commit_result(file: FileInfo, previous: Option<Revision>) -> ChangeResult {
    ChangeResult::Commit(Committed {
        file,
        previous,
        crowded: Vec::new(),
        object: None,
        awaits_close: false.into(),
    })
}

/// Changes the times, the owner or the mode. A new mode also updates the access ACL.
fn change_attributes(
    change: AttributeChange,
    attributes: &mut FileAttributes,
    extended: &mut ExtendedAttributes,
) {
    change.apply_with_acl(attributes, extended);
    change.clear_masked_set_id(attributes, extended);
}
