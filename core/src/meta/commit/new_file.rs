//! Creates the file of a commit: with a name, without one, as an object, or as a part of a multipart upload.

use super::checked::CheckedUpload;
use super::new_content::{NewContent, NewVersion};
use crate::format::Behaviour;
use crate::id::{InodeId, Revision};
use crate::meta::inode::facts::{self, Facts, Origin};
use crate::meta::inode::past_file::PastFile;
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
    BucketRefusal, CommitMode, Committed, Digests, ExtendedAttributes, FileAttributes, FileInfo, FilePath, FileType,
    MultipartId, NewInode, NewObject, ObjectProperties, RemovalReason, Right, S3_ATTRIBUTES,
};
use crate::name::FileName;
use crate::quorum::Redundancy;
use crate::range::FileSpan;
use crate::refusal::Refusal;

/// The permissions of a new object whose directory has none.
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
        let (base, directory) = (content.base(tx)?, self.directory);
        let is_listed = !matches!(self.place, NewPlace::Nameless);
        let redundancy = Redundancy::Copies(copies(tx, content, base.as_ref(), &self.inode, directory, is_listed)?);
        let id = reservation::use_id(tx, self.inode.id)?;
        let NewVersion { mut version, crowded } = content.replace(tx, (id, redundancy), base.as_ref())?;
        let mut object = ObjectRecord { upload: self.upload, ..*version.object.take().unwrap_or_default() };
        object.digests = self.digests.map(checked).transpose()?.or(object.digests);
        let (stated, origin) = self.stated_facts(tx, content, base.as_ref())?;
        let file_type = stated.attributes.file_type;
        let marked =
            |tx: &Transaction<'_>| mark::of_inode(&tx.state, directory, &inodes::referred(&tx.state, directory)?);
        let (place, mut facts) = match self.place {
            NewPlace::Nameless => {
                let item = TrashRecord::new(TrashItem::Entry(EntryTarget::File(id)), marked(tx)?);
                (
                    InodePlace::Trash(trash::add(tx, Retention::Brief, &item)),
                    stated.complete(tx, origin, directory, None)?,
                )
            }
            NewPlace::Part => (InodePlace::Kept(marked(tx)?), stated),
            NewPlace::Name(path, replaced) => {
                let link = Link { directory, component: path.name.base().into() };
                let unlink =
                    |id| removal::unlink(tx, &link, EntryTarget::File(id), RemovalReason::Replaced, path.parents);
                let replaced = replaced.map(unlink).transpose()?;
                let first = entries::add(tx, path, EntryTarget::File(id), None)?;
                self.begin_version(tx, &first, file_type, &mut object)?;
                let facts = stated.complete(tx, origin, first.directory, replaced.as_ref())?;
                (InodePlace::Linked { first, count: 1 }, facts)
            }
        };
        version.object = (object != ObjectRecord::default()).then(|| Box::new(object));
        facts::check_size(tx, &facts.extended)?;
        if self.properties.is_some() && matches!(self.place, NewPlace::Name(..)) {
            facts.attributes.mode.get_or_insert(OBJECT_MODE.into());
        }
        let body = version::set(tx, id, None, (version, redundancy), false)?;
        let Facts { attributes, extended } = facts;
        let record = InodeRecord { attributes, changed: tx.request.time, extended, place, body, named: None.into() };
        inodes::put(tx, id, &record)?;
        check_nameless(tx, id, &record)?;
        Ok(CreatedFile { id, record, crowded })
    }

    /// Returns the attributes that the file gets from its request and from its base.
    fn stated_facts(
        &self,
        tx: &Transaction<'_>,
        content: &NewContent<'_>,
        base: Option<&FoundVersion>,
    ) -> Result<(Facts, Origin), MetadataError> {
        let (commit, is_whole) = (content.commit, base.is_some_and(|base| content.is_whole_copy(base)));
        let mut facts = Facts::stated(commit.attributes.apply(self.inode.attributes));
        // An object takes the attributes of its base only if it is a whole copy of the base.
        let is_copy = self.properties.is_none()
            || is_whole && matches!(self.place, NewPlace::Name(..)) && tx.has(Behaviour::CommonFacts);
        let source = commit.base.filter(|_| is_copy).map(|base| facts_of(tx, base)).transpose()?.flatten();
        let origin = if source.is_some() { Origin::Copy } else { Origin::File };
        match (self.properties, source) {
            (None, None) => {}
            (None, Some(source)) => {
                facts.extended = source.extended;
                if !is_whole {
                    facts::drop_outdated(tx, &mut facts.extended);
                }
            }
            (Some(properties), source) => {
                if let Some(Facts { attributes, mut extended }) = source {
                    (facts.attributes.mode, facts.attributes.owner) =
                        (attributes.mode.map(|mode| mode.without_set_id()), attributes.owner);
                    extended.0.retain(|name, _| !name.starts_with(S3_ATTRIBUTES));
                    facts.extended = extended;
                }
                facts.extended.0.extend(properties.extended.0.clone());
            }
        }
        Ok((facts, origin))
    }

    /// Makes the file the latest version of its key, with its lock, if its name is in a bucket with versioning.
    fn begin_version(
        &self,
        tx: &mut Transaction<'_>,
        link: &Link,
        file_type: FileType,
        object: &mut ObjectRecord,
    ) -> Result<(), MetadataError> {
        let bucket = bucket::versioned_above(tx, link.directory)?;
        if let Some(bucket) = &bucket {
            let key = versioning::key_of(bucket, &description::whole_name(&tx.state, link)?, file_type);
            object.has_id = versioning::begin(tx, bucket, &key.ok_or(BucketRefusal::Sealed)?)?;
        }
        retention::start(tx, object, bucket.as_ref(), self.properties.map(|it| it.lock).unwrap_or_default())
    }
}

/// Returns the attributes that a file had at a revision, or else its current ones.
fn facts_of(tx: &Transaction<'_>, revision: Revision) -> Result<Option<Facts>, MetadataError> {
    let file = match PastFile::of_revision(&tx.state, revision)? {
        Some(past) => Some(past.record),
        None => tx.get(INODES, revision.inode)?,
    };
    let is_current = file.as_ref().and_then(InodeRecord::version).is_some_and(|it| it.commit == revision.commit);
    let old = if is_current { None } else { version::find_old(&tx.state, Some(tx.counters.time), revision)? };
    let then = old.and_then(|old| Some(Facts { attributes: old.attributes, extended: old.extended.0? }));
    Ok(then.or(file.map(|InodeRecord { attributes, extended, .. }| Facts { attributes, extended })))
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
    let mut attributes = FileAttributes::from(tx.request.time);
    if !tx.has(Behaviour::CommonFacts) {
        attributes.mode = Some(OBJECT_MODE.into());
        attributes.owner = inodes::referred(&tx.state, key.bucket)?.attributes.owner;
    }
    let inode = attributes.into();
    let (place, digests, properties) = (NewPlace::Name(&path, replaced), digests.as_ref(), Some(properties));
    let created = NewFile { inode, directory, place, digests, properties, upload }.create(tx, content)?;
    let stored =
        FoundObject { is_latest: true, row: None, inode: Some((created.id, created.record.clone())), moved: None }
            .stored(&bucket)?;
    let committed = created.committed(Some(&key.name))?;
    // The caller has sent them, and the result is kept for its retries.
    let file = FileInfo { extended: ExtendedAttributes::default(), ..committed.file };
    Ok(Committed { file, object: Some(stored), ..committed })
}

fn checked(digests: &Digests) -> Result<Digests, Refusal> {
    let is_short = digests.checksum.as_ref().is_none_or(|checksum| checksum.value.len() <= CHECKSUM_BYTES_MAX);
    if is_short { Ok(digests.clone()) } else { Err(Refusal::Malformed) }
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
    quota::check_space(&tx.state, &marked, Amount::file(file.stored_bytes()), Amount::default())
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
