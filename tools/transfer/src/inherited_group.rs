//! Keeps a copy from giving its source's group permissions to the group of a directory.
//!
//! As on a local disk, a new entry gets its creator's group, or that of a set-group-ID directory.
//! But if the creator has no UID, the cluster takes the group of any directory. Nobody has asked
//! for that group, so it gets no more than others do.

use crate::entry::{EntryAttributes, parent};
use crate::preservation::{Preservation, SET_GROUP_ID, remove_bits};
use dfs_client::{Client, ClientError, ErrorKind, FileInfo, FileName, InodeId};
use dfs_core::types::name::NameBytes;
use dfs_core::wire::metadata::{FileOwner, FileTarget, ListEntry};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::OnceCell;

/// Maximum number of cached directories.
const DIRECTORIES_MAX: usize = 1024;

/// Caches which owners the directories of one target pass on.
#[derive(Debug, Default)]
pub struct InheritedGroups {
    has_uid: OnceCell<bool>,
    owners: Mutex<BTreeMap<NameBytes, Arc<OnceCell<Option<FileOwner>>>>>,
}

impl InheritedGroups {
    /// Returns the bits of the source's mode that an entry must not get if it is stored at `name`.
    ///
    /// Sends no request unless the source gives its group more than others.
    pub(crate) async fn withheld_bits(
        &self,
        client: &Client,
        name: &FileName,
        source: &EntryAttributes,
        preservation: &Preservation,
    ) -> Result<u32, ClientError> {
        if !preservation.leaves_group_to_cluster(source) || source.group_privileges() == 0 {
            return Ok(0);
        }

        let owner = self.owner_in(client, parent(&name.into()).into()).await?;
        let new_entry = EntryAttributes { owner, ..EntryAttributes::default() };
        let bits = preservation.withheld_bits(source, &new_entry);
        let has_uid =
            async || client.users().who_am_i().await.map(|me| me.user.settings.owner.is_some());
        if bits == 0 || *self.has_uid.get_or_try_init(has_uid).await? {
            return Ok(0);
        }

        // A file that is replaced keeps its owner.
        Ok(match find(client, name.clone().into()).await? {
            Some(old @ ListEntry::File(_)) => preservation.withheld_bits(source, &old.into()),
            _ => bits,
        })
    }

    /// Returns a stored file with the permissions that a new copy of it at `name` may have.
    ///
    /// # Errors
    /// The cluster does not respond.
    pub async fn narrow(
        &self,
        client: &Client,
        name: &FileName,
        file: &FileInfo,
        preservation: &Preservation,
    ) -> Result<FileInfo, ClientError> {
        let mut source = EntryAttributes::from(file);
        let bits = Box::pin(self.withheld_bits(client, name, &source, preservation)).await?;
        remove_bits(&mut source, bits);

        let attributes = source.over(file.attributes);
        Ok(FileInfo { attributes, extended: source.extended.unwrap_or_default(), ..file.clone() })
    }

    async fn owner_in(
        &self,
        client: &Client,
        directory: NameBytes,
    ) -> Result<Option<FileOwner>, ClientError> {
        let cell = {
            let mut owners = self.owners.lock();
            if owners.len() >= DIRECTORIES_MAX {
                owners.clear();
            }
            Arc::clone(owners.entry(directory.clone()).or_default())
        };
        cell.get_or_try_init(|| find_owner(client, directory)).await.copied()
    }
}

/// Returns the owner of a directory, unless it is set-group-ID.
///
/// A missing directory will inherit both from the nearest one above it.
async fn find_owner(
    client: &Client,
    mut directory: NameBytes,
) -> Result<Option<FileOwner>, ClientError> {
    loop {
        let name = FileName::new(directory.without_slash());
        let target = name.map_or(FileTarget::Inode(InodeId::ROOT), FileTarget::from);

        match find(client, target).await? {
            Some(ListEntry::Directory(info)) => {
                let mode = info.attributes.mode.map_or(0, u32::from);
                return Ok(info.attributes.owner.filter(|_| mode & SET_GROUP_ID == 0));
            }
            _ if directory.is_empty() => return Ok(None),
            _ => directory = parent(&directory).into(),
        }
    }
}

/// Looks up an entry. A refusal counts as absence, because the upload reports it better.
async fn find(client: &Client, target: FileTarget) -> Result<Option<ListEntry>, ClientError> {
    match client.tree().find(target).await {
        Err(error) if error.kind() != ErrorKind::Unavailable => Ok(None),
        result => result,
    }
}
