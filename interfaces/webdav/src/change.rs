//! Deletes, moves and copies a file, or a directory with all that is in it.

use crate::entry::Entry;
use crate::failure::Failure;
use crate::request::{Method, Request};
use dfs_client::{
    ClientError, ErrorKind, FileName, FileTarget, InodeId, NameBytes, OperationId, ParentCheck,
    Replace, RestoreScope, Tree,
};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{BucketRefusal, DirectoryInfo, IfNotEmpty, ListEntry, MoveName};
use futures_util::TryStreamExt;
use futures_util::stream::FuturesUnordered;

/// Maximum number of files that one request copies at once. Most copies transfer no data.
const COPIES_MAX: usize = 4;
/// Files of this size or more are copied one at a time, in the memory of one transfer.
const LARGE_FILE_BYTES: u64 = 1 << 20;

/// Deletes an entry as one operation, which `undelete -r` can undo.
pub async fn remove(tree: &Tree, entry: &Entry) -> Result<(), Failure> {
    if let Some(file) = entry.file() {
        return Ok(tree.delete(file.name.clone(), Some(file.inode)).await.map(drop)?);
    }

    check_listable(tree, entry.path()).await?;
    let removal = tree.delete_all(entry.path().prefix(), |_, _| ()).await;
    match removal.stopped.or(removal.first_error.map(|error| *error)) {
        Some(error) => Err(error.into()),
        None => Ok(()),
    }
}

/// Fails if a walk would miss some of a directory's entries, and so report a false success.
async fn check_listable(tree: &Tree, directory: &FileName) -> Result<(), Failure> {
    let is_hidden = tree.is_partly_hidden(&directory.prefix()).await?;
    (!is_hidden).ok_or(Failure::forbidden("you may not list all of this folder"))
}

/// Serves a COPY or a MOVE. Its destination is free, unless it and the source are files.
pub async fn transfer(tree: &Tree, request: &Request, source: &Entry) -> Result<(), Failure> {
    let name = request.destination.as_ref().expect("the request has a destination");
    let replaces = request.header("overwrite") != Some("F");
    if try_rename(tree, request, source, name, replaces).await? {
        return Ok(());
    }

    copy(tree, request, source, name, replaces).await?;
    finish_copy(tree, request, source).await
}

/// Serves a COPY or a MOVE onto `old`, which no single change can replace.
///
/// The source first arrives beside `old`, so a lack of rights or quota shows before anything is
/// deleted. After a failure, the earlier steps are undone as far as the cluster allows.
pub async fn replace(
    tree: &Tree,
    request: &Request,
    source: &Entry,
    old: &Entry,
    deletion: OperationId,
) -> Result<(), Failure> {
    let name = old.path();
    let is_sealed = tree.find_with_rights(name.clone()).await?.is_sealed;
    (!is_sealed)
        .ok_or(Failure::forbidden("in a bucket with versioning, delete the destination first"))?;

    let directory = name.parent().as_ref().map_or_default(FileName::prefix);
    let base = format!("incoming-{:016x}", deletion.0);
    let interim = FileName::new(NameBytes::concat(&[&directory, base.as_bytes()]))
        .map_err(ClientError::from)?;

    let is_renamed = try_rename(tree, request, source, &interim, false).await?;
    let result: Result<(), Failure> = async {
        if !is_renamed {
            copy(tree, request, source, &interim, false).await?;
        }
        remove(&tree.in_operation(deletion), old).await?;
        Ok(tree.move_name(interim.clone(), name.clone()).await.map(drop)?)
    }
    .await;

    if result.is_err() {
        // The source leaves first, which frees the quota that `old` needs.
        if is_renamed {
            let _ = tree.move_name(interim, source.path().clone()).await;
        } else if let Ok(Some(arrived)) = tree.find(interim).await {
            let _ = remove(tree, &arrived.into()).await;
        }
        let scope = RestoreScope::Operation(deletion);
        tree.trash().restore_all(NameBytes::from(name), scope, |_, _| ()).await;
    } else if !is_renamed {
        finish_copy(tree, request, source).await?;
    }
    result
}

/// Renames the source of a MOVE. Returns false if it must be copied.
///
/// A directory with entries is never moved by copying. That would drop its grants and share links,
/// and whatever is written meanwhile.
async fn try_rename(
    tree: &Tree,
    request: &Request,
    source: &Entry,
    to: &FileName,
    replaces: bool,
) -> Result<bool, Failure> {
    if request.method != Method::Move {
        return Ok(false);
    }

    let from = source.path().clone().into();
    let to = ParentCheck::Exists.path(to.clone());
    match tree.rename(MoveName { from, to, replaces, expected: Some(source.info.inode()) }).await {
        Err(ClientError::Refused(
            Refusal::CrossesMark | Refusal::Bucket(BucketRefusal::Sealed),
        )) => {
            let has_entries =
                matches!(&*source.info, ListEntry::Directory(info) if info.entries > 0);
            let reason = "this folder cannot be moved there; copy it, and then delete it";
            if has_entries { Err(Failure::forbidden(reason)) } else { Ok(false) }
        }
        result => Ok(result.map(|_| true)?),
    }
}

/// Deletes the source of a MOVE that has been copied, unless it has changed.
async fn finish_copy(tree: &Tree, request: &Request, source: &Entry) -> Result<(), Failure> {
    if request.method != Method::Move {
        return Ok(());
    }

    let name = source.path().clone();
    let Some(copied) = source.file() else {
        let expected = Some(source.info.inode());
        return Ok(tree.remove_directory(name, IfNotEmpty::Fail, expected).await?);
    };
    let is_unchanged = tree.stat(name.clone()).await?.revision() == copied.revision();
    is_unchanged.ok_or(ClientError::Replaced { name })?;
    remove(tree, source).await
}

async fn copy(
    tree: &Tree,
    request: &Request,
    source: &Entry,
    to: &FileName,
    replaces: bool,
) -> Result<(), Failure> {
    let group = InheritedGroup::at(tree, to).await?;
    match &group.narrow((*source.info).clone()) {
        ListEntry::File(file) => {
            let replace = if replaces { Replace::Any } else { Replace::Never };
            tree.copy_revision(file, ParentCheck::Exists.path(to.clone()), replace).await?;
        }
        ListEntry::Directory(directory) if request.header("depth") == Some("0") => {
            copy_directory(tree, directory, to.clone()).await?;
        }
        ListEntry::Directory(directory) => copy_tree(tree, directory, to, group).await?,
    }
    Ok(())
}

/// Whether the copy of an entry without an owner may get a group that nobody has chosen for it.
#[derive(Clone, Copy)]
struct InheritedGroup(bool);

impl InheritedGroup {
    const SET_GROUP_ID: u32 = 0o2000;
    const GROUP_BITS: u32 = 0o070;

    /// Looks at the directory of `name`. One that the user cannot see may have any group.
    async fn at(tree: &Tree, name: &FileName) -> Result<InheritedGroup, ClientError> {
        let parent = name.parent().map_or(FileTarget::Inode(InodeId::ROOT), FileTarget::from);
        let attributes = match tree.find(parent).await {
            Ok(Some(directory)) => directory.attributes(),
            Err(error) if error.kind() == ErrorKind::Unavailable => return Err(error),
            _ => return Ok(InheritedGroup(true)),
        };
        let is_shared = attributes.mode.map_or(0, u32::from) & Self::SET_GROUP_ID != 0;
        Ok(InheritedGroup(attributes.owner.is_some() && !is_shared))
    }

    /// Gives that group no more than others.
    fn narrow(self, mut entry: ListEntry) -> ListEntry {
        let attributes = match &mut entry {
            ListEntry::File(file) => &mut file.attributes,
            ListEntry::Directory(directory) => &mut directory.attributes,
        };
        if self.0 && attributes.owner.is_none() {
            let limit = |mode: u32| mode & (!Self::GROUP_BITS | mode << 3);
            attributes.mode = attributes.mode.map(|mode| limit(mode.into()).into());
        }
        entry
    }
}

async fn copy_directory(
    tree: &Tree,
    source: &DirectoryInfo,
    to: FileName,
) -> Result<(), ClientError> {
    let copy = ListEntry::Directory(tree.make_directory(to, source.attributes).await?);
    tree.set_facts(&copy, source.attributes, &source.extended).await.map(drop)
}

async fn copy_tree(
    tree: &Tree,
    source: &DirectoryInfo,
    to: &FileName,
    group: InheritedGroup,
) -> Result<(), Failure> {
    check_listable(tree, &source.name).await?;
    copy_directory(tree, source, to.clone()).await?;

    let prefix = source.name.prefix();
    let renamed =
        |name: &FileName| to.join(&name.as_bytes()[prefix.len()..]).map_err(ClientError::from);
    let mut listing = tree.list(prefix.clone());
    let mut copies = FuturesUnordered::new();
    while let Some(entry) = listing.next_entry().await? {
        let is_large = matches!(&entry, ListEntry::File(file) if file.size >= LARGE_FILE_BYTES);
        match group.narrow(entry) {
            ListEntry::Directory(directory) if directory.name == source.name => {}
            ListEntry::Directory(directory) => {
                copy_directory(tree, &directory, renamed(&directory.name)?).await?;
            }
            ListEntry::File(file) => {
                let name = renamed(&file.name)?;
                copies.push(async move { tree.copy_revision(&file, name, Replace::Never).await });
            }
        }
        while copies.len() >= if is_large { 1 } else { COPIES_MAX } {
            copies.try_next().await?;
        }
    }

    while copies.try_next().await?.is_some() {}
    Ok(())
}
