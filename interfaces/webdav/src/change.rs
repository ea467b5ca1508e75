//! Deletes, moves and copies a file, or a directory with all that is in it.

use crate::entry::Entry;
use crate::failure::Failure;
use crate::request::{Method, Request};
use dfs_client::{ClientError, FileName, FileTarget, InodeId, ParentCheck, Replace, Tree};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{BucketRefusal, DirectoryInfo, ListEntry, MoveName, Right};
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

/// Deletes the destination of a COPY or a MOVE, unless that will replace it atomically.
pub async fn make_way(
    tree: &Tree,
    request: &Request,
    source: &Entry,
    destination: &Entry,
) -> Result<(), Failure> {
    if source.file().is_some() && destination.file().is_some() {
        return Ok(());
    }

    // A request that lacks the rights for its source must delete nothing.
    let name = source.path();
    let (place, needed) = match request.method {
        Method::Move => (name.parent(), Right::Read | Right::Write),
        _ => (Some(name.clone()), Right::Read.into()),
    };
    let place = place.map_or(FileTarget::Inode(InodeId::ROOT), FileTarget::from);
    let missing = needed.without(tree.find_with_rights(place).await?.rights);
    missing.is_empty().ok_or(Failure::forbidden("you may not take the source"))?;
    if source.file().is_none() && request.method == Method::Copy {
        check_listable(tree, name).await?;
    }
    remove(tree, destination).await
}

/// Serves a COPY or a MOVE. Its destination is free, unless it and the source are files.
pub async fn transfer(tree: &Tree, request: &Request, source: &Entry) -> Result<(), Failure> {
    let name = request.destination.as_ref().expect("the request has a destination");
    let to = ParentCheck::Exists.path(name.clone());
    let replaces = request.header("overwrite") != Some("F");

    if request.method == Method::Move {
        let (from, expected) = (source.path().clone().into(), Some(source.info.inode()));
        match tree.rename(MoveName { from, to: to.clone(), replaces, expected }).await {
            // Copy and delete, as `mv` does on a mount.
            Err(ClientError::Refused(
                Refusal::CrossesMark | Refusal::Bucket(BucketRefusal::Sealed),
            )) => {}
            result => return Ok(result.map(drop)?),
        }
    }

    match &*source.info {
        ListEntry::File(file) => {
            let replace = if replaces { Replace::Any } else { Replace::Never };
            tree.copy_revision(file, to, replace).await?;
        }
        ListEntry::Directory(directory) if request.header("depth") == Some("0") => {
            copy_directory(tree, directory, name.clone()).await?;
        }
        ListEntry::Directory(directory) => copy_tree(tree, directory, name).await?,
    }
    if request.method == Method::Move { remove(tree, source).await } else { Ok(()) }
}

async fn copy_directory(
    tree: &Tree,
    source: &DirectoryInfo,
    to: FileName,
) -> Result<(), ClientError> {
    let copy = ListEntry::Directory(tree.make_directory(to, source.attributes).await?);
    tree.set_facts(&copy, source.attributes, &source.extended).await.map(drop)
}

async fn copy_tree(tree: &Tree, source: &DirectoryInfo, to: &FileName) -> Result<(), Failure> {
    check_listable(tree, &source.name).await?;
    copy_directory(tree, source, to.clone()).await?;

    let prefix = source.name.prefix();
    let renamed =
        |name: &FileName| to.join(&name.as_bytes()[prefix.len()..]).map_err(ClientError::from);
    let mut listing = tree.list(prefix.clone());
    let mut copies = FuturesUnordered::new();
    while let Some(entry) = listing.next_entry().await? {
        let is_large = matches!(&entry, ListEntry::File(file) if file.size >= LARGE_FILE_BYTES);
        match entry {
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
