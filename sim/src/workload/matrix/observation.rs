//! Reads the stored owners, modes, ACLs and grants of a tree, without interpreting them.

use super::permissions::{Account, Acl, Permissions, READ, WRITE};
use dfs_client::{Client, ClientError, FileName, InodeId, Principal, Right};
use dfs_core::wire::metadata::{ACCESS_ACL, DEFAULT_ACL, ListEntry, ListLevel};
use std::collections::BTreeMap;

/// The files and directories at one moment, by path.
pub type Observation = BTreeMap<String, Entry>;

/// The facts that decide who can use a file or directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub inode: u64,
    /// The size of a file in bytes. Absent for a directory.
    pub size: Option<u64>,
    pub owner: Account,
    pub acl: Acl,
    pub default_acl: Option<Acl>,
    pub is_sticky: bool,
    /// The rights of each cluster user who has a grant here, as [`READ`] and [`WRITE`].
    pub grants: BTreeMap<String, u32>,
}

impl Entry {
    /// Returns what the entry allows the accounts that can reach it.
    pub fn permissions(&self) -> Permissions {
        self.acl.permissions(self.owner)
    }

    fn from_listed(listed: &ListEntry) -> Entry {
        let (inode, size, attributes, extended) = match listed {
            ListEntry::File(file) => (file.inode, Some(file.size), file.attributes, &file.extended),
            ListEntry::Directory(directory) => {
                (directory.inode, None, directory.attributes, &directory.extended)
            }
        };

        // Use what root's mount shows if no mode or no owner is stored.
        let mode = attributes.mode.map_or(if size.is_some() { 0o644 } else { 0o755 }, u32::from);
        let owner = attributes.owner.map(|owner| Account { user: owner.user, group: owner.group });
        let acl = |name: &str| extended.0.get(name).map(|value| Acl::decode(value));

        Entry {
            inode: inode.0,
            size,
            owner: owner.unwrap_or_default(),
            acl: acl(ACCESS_ACL).unwrap_or(Acl::from_mode(mode)),
            default_acl: acl(DEFAULT_ACL),
            is_sticky: mode & 0o1000 != 0,
            grants: BTreeMap::new(),
        }
    }
}

/// Reads the directory `root`, everything below it, and the grants that `users` have there.
pub async fn observe(
    admin: &Client,
    root: &FileName,
    users: &[&str],
) -> Result<Observation, ClientError> {
    let mut observation = Observation::new();

    let mut pending = Vec::from_iter(admin.tree().find(root.clone()).await?);
    while let Some(listed) = pending.pop() {
        let path = match &listed {
            ListEntry::File(file) => file.name.to_string(),
            ListEntry::Directory(directory) => {
                let request = ListLevel {
                    start: InodeId::ROOT,
                    prefix: listed.text(),
                    after: None,
                    limit: 100,
                };
                let page = admin.tree().list_level_page(&request).await?;
                assert!(!page.more, "the matrix uses few names");

                pending.extend(page.entries);
                directory.name.to_string()
            }
        };
        observation.insert(path, Entry::from_listed(&listed));
    }

    for &user in users {
        for grant in admin.grants().of(&Principal::User(user.to_owned())).await? {
            if let Some(entry) = observation.get_mut(&grant.name.to_string()) {
                let bit = |right, bit| if grant.rights.has(right) { bit } else { 0 };
                let bits = bit(Right::Read, READ) | bit(Right::Write, WRITE);
                entry.grants.insert(user.to_owned(), bits);
            }
        }
    }

    Ok(observation)
}
