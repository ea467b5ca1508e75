//! Creates the file of a commit: with a name, without one, as an object, or as a part of a multipart upload.

use super::checked::CheckedUpload;
use super::new_content::{NewContent, NewVersion};
use crate::id::InodeId;
use crate::limit::EXTENDED_ATTRIBUTES_BYTES_MAX;
use crate::meta::inode::requester::Requester;
use crate::meta::inode::version::FoundVersion;
use crate::meta::inode::{bucket, description, inodes, mark, quota, reservation, retention, trash, version};
use crate::meta::record::{
    Amount, EntryTarget, InodePlace, InodeRecord, Link, ObjectRecord, Retention, TrashItem, TrashRecord,
};
use crate::meta::state::{INODES, Transaction};
use crate::meta::table::{MetadataError, StateError};
use crate::meta::tree::object::FoundObject;
use crate::meta::tree::{entries, object, path, removal, replication, versioning};
use crate::model::{
    BucketRefusal, CommitMode, Committed, Digests, ExtendedAttributes, FileAttributes, FileInfo, FilePath, MultipartId,
    NewInode, NewObject, ObjectProperties, RemovalReason, Right,
};
use crate::name::FileName;
use crate::quorum::Redundancy;
use crate::range::FileSpan;
use crate::refusal::Refusal;

/// The permissions of a new object.
const OBJECT_MODE: u32 = 0o644;
/// The largest checksum is a SHA-256.
const CHECKSUM_BYTES_MAX: usize = 32;

/// Where a new file goes.
#[derive(Clone, Copy)]
pub enum NewPlace<'c> {
    /// It gets a name, from the file that has it, if any.
    Name(&'c FilePath, Option<InodeId>),
    /// It has no name, and expires soon.
    Nameless,
    /// It is a part. The caller writes its row.
    Part,
}

/// A file that a commit creates.
pub struct NewFile<'c> {
    pub inode: NewInode,
    /// The last directory on its path that exists, or the one that a file without a name belongs to.
    pub directory: InodeId,
    pub place: NewPlace<'c>,
    /// Its digests. If absent, a whole copy has those of its source.
    pub digests: Option<&'c Digests>,
    /// What it gets as an object. If absent, a copy has the extended attributes of its source.
    pub properties: Option<&'c ObjectProperties>,
    /// The multipart upload that creates it, and the number of its parts.
    pub upload: Option<(MultipartId, u16)>,
}

/// A file that a commit has created.
pub struct CreatedFile {
    pub id: InodeId,
    pub record: InodeRecord,
    crowded: Vec<FileSpan>,
}

impl CreatedFile {
    /// Returns the result of the commit.
    pub fn committed(self, name: Option<&FileName>) -> Result<Committed, StateError> {
        let name = name.cloned().unwrap_or_else(|| FileName::of_nameless(self.id));
        let file = description::file(self.id, name, self.record)?;
        Ok(Committed { file, previous: None, crowded: self.crowded, object: None })
    }
}

impl<'c> NewFile<'c> {
    /// Returns a file that has nothing of an object.
    pub fn plain(inode: NewInode, directory: InodeId, place: NewPlace<'c>) -> NewFile<'c> {
        NewFile { inode, directory, place, digests: None, properties: None, upload: None }
    }

    pub fn create(self, tx: &mut Transaction<'_>, content: &NewContent<'_>) -> Result<CreatedFile, MetadataError> {
        let (commit, base, directory) = (content.commit, content.base(tx)?, self.directory);
        let is_listed = !matches!(self.place, NewPlace::Nameless);
        let redundancy = Redundancy::Copies(copies(tx, content, base.as_ref(), &self.inode, directory, is_listed)?);
        let id = reservation::use_id(tx, self.inode.id)?;
        let NewVersion { mut version, crowded } = content.replace(tx, (id, redundancy), base.as_ref())?;
        let mut object = ObjectRecord { upload: self.upload, ..*version.object.take().unwrap_or_default() };
        object.digests = self.digests.map(checked).transpose()?.or(object.digests);
        let mut attributes = commit.attributes.apply(self.inode.attributes);
        let marked =
            |tx: &Transaction<'_>| mark::of_inode(&tx.state, directory, &inodes::referred(&tx.state, directory)?);
        let place = match self.place {
            NewPlace::Nameless => {
                let item = TrashRecord::new(TrashItem::Entry(EntryTarget::File(id)), marked(tx)?);
                InodePlace::Trash(trash::add(tx, Retention::Brief, &item))
            }
            NewPlace::Part => InodePlace::Kept(marked(tx)?),
            NewPlace::Name(path, replaced) => {
                if let Some(replaced) = replaced {
                    let link = Link { directory, component: path.name.base().into() };
                    let old =
                        removal::unlink(tx, &link, EntryTarget::File(replaced), RemovalReason::Replaced, path.parents)?;
                    attributes = inherit(attributes, old.attributes);
                }
                let first = entries::add(tx, path, EntryTarget::File(id), None)?;
                self.begin_version(tx, &first, attributes, &mut object)?;
                InodePlace::Linked { first, count: 1 }
            }
        };
        version.object = (object != ObjectRecord::default()).then(|| Box::new(object));
        let extended = match (self.properties, commit.base) {
            (Some(properties), _) => checked_attributes(&properties.extended)?,
            (None, Some(base)) => tx.get(INODES, base.inode)?.map(|source| source.extended).unwrap_or_default(),
            (None, None) => ExtendedAttributes::default(),
        };
        let body = version::set(tx, id, None, (version, redundancy), false)?;
        let record = InodeRecord { attributes, changed: tx.request.time, extended, place, body };
        inodes::put(tx, id, &record)?;
        check_nameless(tx, id, &record)?;
        Ok(CreatedFile { id, record, crowded })
    }

    /// Makes the file the latest version of its key, with its lock, if its name is in a bucket with versioning.
    fn begin_version(
        &self,
        tx: &mut Transaction<'_>,
        link: &Link,
        attributes: FileAttributes,
        object: &mut ObjectRecord,
    ) -> Result<(), MetadataError> {
        let bucket = bucket::versioned_above(tx, link.directory)?;
        if let Some(bucket) = &bucket {
            let key = versioning::key_of(bucket, &description::whole_name(&tx.state, link)?, attributes.file_type);
            object.has_id = versioning::begin(tx, bucket, &key.ok_or(BucketRefusal::Sealed)?)?;
        }
        retention::start(tx, object, bucket.as_ref(), self.properties.map(|it| it.lock).unwrap_or_default())
    }
}

/// Creates an object. `upload` is as in [`NewFile`].
pub fn create_object(
    tx: &mut Transaction<'_>,
    content: &NewContent<'_>,
    NewObject { key, condition, digests, properties }: &NewObject,
    upload: Option<(MultipartId, u16)>,
) -> Result<Committed, MetadataError> {
    let (bucket, path) = (bucket::existing(&tx.state, key.bucket)?, key.path());
    object::check_write(&tx.state, key, condition)?;
    let (directory, replaced) = path::occupant(&tx.state, &path)?;
    let owner = inodes::referred(&tx.state, key.bucket)?.attributes.owner;
    let inode = FileAttributes { mode: Some(OBJECT_MODE.into()), owner, ..tx.request.time.into() }.into();
    let (place, digests, properties) = (NewPlace::Name(&path, replaced), digests.as_ref(), Some(properties));
    let created = NewFile { inode, directory, place, digests, properties, upload }.create(tx, content)?;
    let stored = FoundObject { is_latest: true, row: None, inode: Some((created.id, created.record.clone())) }
        .stored(&bucket)?;
    let committed = created.committed(Some(&key.name))?;
    // The caller has sent them, and the result is kept for its retries.
    let file = FileInfo { extended: ExtendedAttributes::default(), ..committed.file };
    Ok(Committed { file, object: Some(stored), ..committed })
}

/// Returns extended attributes that a client has sent, unless they are too large.
pub fn checked_attributes(extended: &ExtendedAttributes) -> Result<ExtendedAttributes, Refusal> {
    if extended.bytes() <= EXTENDED_ATTRIBUTES_BYTES_MAX { Ok(extended.clone()) } else { Err(Refusal::TooLarge) }
}

fn checked(digests: &Digests) -> Result<Digests, Refusal> {
    let is_short = digests.checksum.as_ref().is_none_or(|checksum| checksum.value.len() <= CHECKSUM_BYTES_MAX);
    if is_short { Ok(digests.clone()) } else { Err(Refusal::Malformed) }
}

/// Gives a file without permissions or an owner those of the file that it replaces.
fn inherit(new: FileAttributes, old: FileAttributes) -> FileAttributes {
    if old.file_type != new.file_type {
        return new;
    }
    // As after a write, other bytes do not run with the rights of the old owner.
    let lends_rights = new.mode.is_none() || new.owner.is_none() && old.owner.is_some();
    let mode = new.mode.or(old.mode).map(|mode| if lends_rights { mode.without_set_id() } else { mode });
    FileAttributes { mode, owner: new.owner.or(old.owner), ..new }
}

/// Fails if a file is in the trash, and would not fit into its quotas. The trash does not count against them, so a file could
/// otherwise grow there without a limit.
pub fn check_nameless(tx: &mut Transaction<'_>, id: InodeId, file: &InodeRecord) -> Result<(), MetadataError> {
    if !matches!(file.place, InodePlace::Trash(_)) {
        return Ok(());
    }
    // This gives back the reservation of the upload.
    quota::settle(tx)?;
    let marked = mark::of_inode(&tx.state, id, file)?;
    quota::check_room(&tx.state, &marked, Amount::file(file.stored_bytes()), Amount::default())
}

/// Returns the number of copies of a new file. See [`NewInode::replication`].
fn copies(
    tx: &Transaction<'_>,
    content: &NewContent<'_>,
    base: Option<&FoundVersion>,
    new: &NewInode,
    directory: InodeId,
    is_listed: bool,
) -> Result<u8, MetadataError> {
    let inherited = || replication::inherited(&tx.state, directory);
    let (uploaded, copied) = (content.uploaded_copies(), base.map(|base| base.redundancy.copies()));
    if !tx.request.is_privileged && new.replication.is_none() {
        // The upload may have been opened elsewhere. Only a manager can give a file another number than that of its directory.
        let inherited = inherited()?;
        let is_manager = || -> Result<bool, StateError> {
            let parent = inodes::referred(&tx.state, directory)?;
            Ok(Requester::of(tx)?.at_first_name(&tx.state, directory, &parent)?.has(Right::Manage))
        };
        if uploaded.into_iter().chain(copied).all(|copies| copies == inherited) || !is_manager()? {
            return Ok(inherited);
        }
    }
    // The number of an open upload was checked when it was opened. That of a small one comes from the client.
    let is_checked =
        matches!(content.commit.upload, Some(CheckedUpload::Open(_))) || content.commit.mode == CommitMode::Append;
    match (new.replication.or(uploaded.filter(|_| base.is_none())), is_listed, uploaded.max(copied)) {
        (Some(asked), ..) if Some(asked) == uploaded && (is_checked || !is_listed) => Ok(asked),
        (Some(asked), ..) => replication::allowed(&tx.state, Some(asked), inherited()?),
        (None, false, Some(known)) => Ok(known),
        (None, _, known) => Ok(inherited()?.max(known.unwrap_or(0))),
    }
}
