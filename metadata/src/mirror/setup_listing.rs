//! Lists the setup of a tree.
//!
//! It scans the tables of grants, quotas, buckets and users, so its cost does not depend on the
//! number of files.

use crate::bucket::setting;
use crate::cluster::revocation;
use crate::identity::{access_key, user};
use crate::inode::past_file::PastFile;
use crate::inode::past_view::{PastView, Snapshot};
use crate::inode::{grants, inodes, mark};
use crate::record::{DirectoryGrants, SettingsRecord};
use crate::state::{BUCKET_SETTINGS, BUCKETS, GRANTS, HOLDERS, QUOTAS, SETUPS, USED_KEYS, USERS};
use crate::table::{Key, Record, StateError, StateReader, Table};
use dfs_core::limit::{
    LIST_PAGE_BYTES_MAX, LIST_PAGE_MAX, SETUP_ENTRY_OVERHEAD_BYTES, SETUP_PAGE_BYTES_MAX,
};
use dfs_core::model::{
    ADMINISTRATORS, BucketChange, BucketInfo, BucketPolicy, OBSERVERS, PolicyGrant, Principal,
    Revoked, Rights, SNAPSHOTTERS, SetupEntry, SetupItem, Versioning,
};
use dfs_core::types::id::{CommitNumber, InodeId, Role};
use dfs_core::types::name::FileName;
use dfs_core::wire::metadata::{OutsideRight, SetupCursor, SetupPage, UserInfo};
use std::collections::{BTreeMap, BTreeSet};

/// A directory's path below the tree's top directory, or `None` for that directory.
pub struct Place(Option<FileName>);

/// Builds one page of a tree's setup.
pub struct SetupListing<'v> {
    view: &'v dyn StateReader,
    tree: Snapshot,
    /// True if the caller may learn about the users and rights outside the tree.
    shows_outside: bool,
    /// The marked directories above the tree.
    ancestors: Vec<InodeId>,
    administrators: BTreeSet<String>,
    /// Caches for each user and group whether it has a grant in or above the tree.
    has_grant: BTreeMap<Principal, bool>,
    page: SetupPage,
    /// The size of the page so far.
    bytes: usize,
}

impl Place {
    pub fn entry(&self, item: SetupItem) -> SetupEntry {
        SetupEntry { item, path: self.0.clone() }
    }
}

/// Finds a directory in a tree. Returns `None` if it is outside, above or in the trash.
pub fn locate(
    view: &dyn StateReader,
    tree: Snapshot,
    directory: InodeId,
) -> Result<Option<Place>, StateError> {
    if directory == tree.root {
        return Ok(Some(Place(None)));
    }

    let Some(file) = PastFile::read(view, tree, directory)? else { return Ok(None) };
    if file.record.links() == 0 || PastView::new(view, tree).leads_to_root(directory)? {
        return Ok(None);
    }
    let path = file.name_below_root(view)?;
    Ok(FileName::new(path.without_slash()).ok().map(|path| Place(Some(path))))
}

/// Returns the first row after `key`.
fn row_after<K: Key, V: Record>(
    view: &dyn StateReader,
    table: Table<K, V>,
    key: K,
) -> Result<Option<(K, V)>, StateError> {
    Ok(table.range(..).after_key(Some(key)).rows(view, 1)?.pop())
}

impl<'v> SetupListing<'v> {
    pub fn new(
        view: &'v dyn StateReader,
        tree: Snapshot,
        shows_outside: bool,
    ) -> Result<SetupListing<'v>, StateError> {
        let mut ancestors = mark::above(view, tree.root)?.0;
        ancestors.retain(|directory| *directory != tree.root);

        let mut administrators = BTreeSet::new();
        for table in [HOLDERS, USED_KEYS] {
            let mut holders = table.range(..).scan();
            while let Some((_, holder)) = holders.next(view)? {
                if holder.role == Role::Admin {
                    administrators.insert(holder.name);
                }
            }
        }

        Ok(SetupListing {
            view,
            tree,
            shows_outside,
            ancestors,
            administrators,
            has_grant: BTreeMap::new(),
            page: SetupPage::default(),
            bytes: 0,
        })
    }

    /// Reads the page that starts at `cursor`.
    pub fn page(mut self, mut cursor: SetupCursor) -> Result<SetupPage, StateError> {
        for _ in 0..LIST_PAGE_MAX {
            let Some(next_cursor) = self.add_next_row(cursor)? else { return Ok(self.page) };
            cursor = next_cursor;
            if self.bytes >= LIST_PAGE_BYTES_MAX {
                break;
            }
        }
        Ok(SetupPage { next: Some(cursor), ..self.page })
    }

    /// Adds the items of the row after `cursor`. Returns the new cursor, or `None` at the end.
    fn add_next_row(&mut self, cursor: SetupCursor) -> Result<Option<SetupCursor>, StateError> {
        let view = self.view;

        Ok(Some(match cursor {
            SetupCursor::Start => {
                self.add_inherited_grants()?;
                SetupCursor::Users(String::new())
            }
            SetupCursor::Users(after) => match self.add_next_user(after)? {
                Some(name) => SetupCursor::Users(name),
                None => SetupCursor::Buckets(InodeId(0)),
            },
            SetupCursor::Buckets(after) => match row_after(view, BUCKETS, after)? {
                Some((directory, bucket)) => {
                    self.add_bucket(bucket)?;
                    SetupCursor::Buckets(directory)
                }
                None => SetupCursor::Quotas(InodeId(0)),
            },
            SetupCursor::Quotas(after) => match row_after(view, QUOTAS, after)? {
                Some((directory, quota)) => {
                    if let Some(place) = locate(view, self.tree, directory)? {
                        self.add(place.entry(SetupItem::Quota { directory, quota }));
                    }
                    SetupCursor::Quotas(directory)
                }
                None => SetupCursor::Grants(InodeId(0)),
            },
            SetupCursor::Grants(after) => {
                let Some((directory, grants)) = row_after(view, GRANTS, after)? else {
                    return Ok(None);
                };
                self.add_grants(directory, grants)?;
                SetupCursor::Grants(directory)
            }
        }))
    }

    /// Adds the next user that the caller may know of, and returns its name.
    ///
    /// No page ends at another user, because its cursor would reveal the name.
    fn add_next_user(&mut self, after: String) -> Result<Option<String>, StateError> {
        let mut rows = USERS.range(..).after_key(Some(after)).scan();

        while let Some((name, record)) = rows.next(self.view)? {
            let is_listed = self.add_user(user::info(name.clone(), record))?;
            if is_listed || self.shows_outside {
                return Ok(Some(name));
            }
        }
        Ok(None)
    }

    /// Notes that these users and groups have rights on a directory that the tree lacks.
    fn add_outside(
        &mut self,
        directory: InodeId,
        principals: impl IntoIterator<Item = Principal>,
    ) -> Result<(), StateError> {
        if !self.shows_outside {
            return Ok(());
        }
        let Some(record) = inodes::get(self.view, directory)? else { return Ok(()) };

        // A directory in the tree's trash is not outside.
        let marked = mark::of_inode(self.view, directory, &record)?.0;
        if marked.contains(&self.tree.root) {
            return Ok(());
        }

        let mut target = None;
        for candidate in marked {
            if SETUPS.contains(self.view, candidate)? {
                target = Some(candidate);
            }
        }
        for principal in principals {
            self.bytes += SETUP_ENTRY_OVERHEAD_BYTES;
            self.page.outside.push(OutsideRight { principal, target });
        }
        Ok(())
    }

    /// Adds an entry, unless the page would no longer fit into a message.
    ///
    /// That takes dozens of grants on one directory with a path of many kilobytes.
    fn add(&mut self, entry: SetupEntry) {
        self.bytes += entry.bytes();
        if self.bytes <= SETUP_PAGE_BYTES_MAX {
            self.page.entries.push(entry);
        } else {
            self.page.is_truncated = true;
        }
    }

    /// Returns false for administrators, mirrors, removed users and privileged groups.
    fn is_ordinary(&self, principal: &Principal) -> Result<bool, StateError> {
        Ok(match principal {
            Principal::Group(group) => {
                ![SNAPSHOTTERS, OBSERVERS, ADMINISTRATORS].contains(&group.as_str())
            }
            Principal::User(name) => {
                !self.administrators.contains(name)
                    && !USERS
                        .get(self.view, name.clone())?
                        .is_some_and(|user| user.settings.is_mirror)
                    && !revocation::is_revoked(self.view, &Revoked::User(name.clone()))?
            }
        })
    }

    /// Returns true if an ordinary user or group has a grant in or above the tree.
    fn has_grant(&mut self, principal: &Principal) -> Result<bool, StateError> {
        if let Some(has_grant) = self.has_grant.get(principal) {
            return Ok(*has_grant);
        }

        let mut has_grant = false;
        let mut rows = grants::of(principal, None);
        while !has_grant && let Some(((_, directory), _)) = rows.next(self.view)? {
            has_grant = self.ancestors.contains(&directory)
                || locate(self.view, self.tree, directory)?.is_some();
        }

        has_grant &= self.is_ordinary(principal)?;
        self.has_grant.insert(principal.clone(), has_grant);
        Ok(has_grant)
    }

    fn add_inherited_grants(&mut self) -> Result<(), StateError> {
        let mut all_rights = BTreeMap::<Principal, Rights>::new();
        for directory in &self.ancestors {
            for (principal, rights) in grants::on(self.view, *directory)?.0 {
                let sum = all_rights.entry(principal).or_default();
                *sum = *sum | rights;
            }
        }

        let directory = self.tree.root;
        for (principal, rights) in all_rights {
            if self.add_grantee(&principal)? {
                let item = SetupItem::InheritedGrant { directory, principal, rights };
                self.add(SetupEntry { item, path: None });
            }
        }
        Ok(())
    }

    /// Returns true if a principal's grants are listed. Adds a user who has only a certificate.
    fn add_grantee(&mut self, principal: &Principal) -> Result<bool, StateError> {
        let is_ordinary = self.is_ordinary(principal)?;
        if is_ordinary
            && let Principal::User(user) = principal
            && !USERS.contains(self.view, user.clone())?
        {
            let item = SetupItem::User { user: user.clone(), owner: None };
            self.add(SetupEntry { item, path: None });
        }
        Ok(is_ordinary)
    }

    fn add_grants(
        &mut self,
        directory: InodeId,
        DirectoryGrants(mut grants): DirectoryGrants,
    ) -> Result<(), StateError> {
        let Some(place) = locate(self.view, self.tree, directory)? else {
            return self.add_outside(directory, grants.into_keys());
        };

        // The policy of a bucket in the tree lists its own grants.
        let marked =
            mark::of_inode(self.view, directory, &inodes::referred(self.view, directory)?)?.0;
        for bucket in marked.iter().filter(|bucket| !self.ancestors.contains(bucket)) {
            if let Some(record) = BUCKET_SETTINGS.get(self.view, *bucket)? {
                grants = setting::acl(self.view, directory, &record)?;
            }
        }

        for (principal, rights) in grants {
            if self.add_grantee(&principal)? {
                self.add(place.entry(SetupItem::Grant { directory, principal, rights }));
            }
        }
        Ok(())
    }

    fn add_bucket(&mut self, bucket: BucketInfo) -> Result<(), StateError> {
        let directory = bucket.directory;
        let record = BUCKET_SETTINGS.get(self.view, directory)?.unwrap_or_default();
        let Some(place) = locate(self.view, self.tree, directory)? else {
            // A policy's detached grants take effect as soon as their directories exist.
            let grantees = record.detached.iter().map(|grant| grant.principal.clone());
            return self.add_outside(directory, grantees.chain([Principal::User(bucket.owner)]));
        };

        let has_owner = self.has_grant(&Principal::User(bucket.owner.clone()))?;
        self.add(
            place.entry(SetupItem::Bucket { directory, owner: has_owner.then_some(bucket.owner) }),
        );

        // Leave out the default encryption, because only one of the sites may be encrypted.
        let mut settings = vec![
            BucketChange::Policy(self.policy(directory, &record)?),
            BucketChange::Lifecycle(record.settings.lifecycle),
            BucketChange::Cors(record.settings.cors),
            BucketChange::Tags(record.settings.tags),
            BucketChange::PublicAccess(bucket.public_access_block),
            BucketChange::OwnerEnforced(bucket.is_owner_enforced),
        ];
        settings.retain(|setting| setting.cleared().as_ref() != Some(setting));
        settings.extend(bucket.locking.map(BucketChange::Locking));
        if bucket.versioning != Versioning::Off {
            settings.push(BucketChange::Versioning(bucket.versioning));
        }

        for setting in settings {
            self.add(place.entry(SetupItem::BucketSetting { directory, setting }));
        }
        Ok(())
    }

    /// Rebuilds a bucket's policy. Its grants are sorted, so that both sites list them alike.
    fn policy(
        &self,
        bucket: InodeId,
        record: &SettingsRecord,
    ) -> Result<Option<BucketPolicy>, StateError> {
        let Some(text) = record.settings.policy.clone() else { return Ok(None) };
        let prefix = BUCKETS.referred(self.view, bucket)?.name.directory().prefix();
        let live_bucket = Snapshot { root: bucket, number: CommitNumber::NOW };

        let mut all_grants = BTreeSet::new();
        for grant in &record.granted {
            if let Some(Place(below)) = locate(self.view, live_bucket, grant.directory)? {
                all_grants.insert((below, grant.principal.clone(), grant.wanted));
            }
        }
        for grant in record.detached.iter() {
            if let Some(path) = grant.path.without_slash().strip_prefix(&prefix[..])
                && let Ok(below) = FileName::new(path)
            {
                all_grants.insert((Some(below), grant.principal.clone(), grant.rights));
            }
        }

        let mut grants = Vec::new();
        for (below, principal, rights) in all_grants {
            if self.is_ordinary(&principal)? {
                grants.push(PolicyGrant { below, principal, rights });
            }
        }
        Ok(Some(BucketPolicy { text, grants }))
    }

    /// Adds a user who has rights or a home in the tree, with the groups that have rights there.
    ///
    /// Returns false for any other user.
    fn add_user(&mut self, mut user: UserInfo) -> Result<bool, StateError> {
        if !self.is_ordinary(&Principal::User(user.name.clone()))? {
            return Ok(false);
        }

        let mut uses_tree = false;
        for principal in user.principals().collect::<Vec<_>>() {
            if self.has_grant(&principal)? {
                uses_tree = true;
            } else if let Principal::Group(group) = principal {
                user.groups.retain(|other| *other != group);
            }
        }
        if let Some(directory) = user.home {
            if let Some(place) = locate(self.view, self.tree, directory)? {
                self.add(place.entry(SetupItem::Home { user: user.name.clone(), directory }));
                uses_tree = true;
            } else {
                self.add_outside(directory, [Principal::User(user.name.clone())])?;
            }
        }
        if !uses_tree {
            return Ok(false);
        }

        let mut items = user.setup_items();
        if !access_key::of_user(self.view, &user.name)?.is_empty() {
            items.push(SetupItem::AccessKeys { user: user.name });
        }
        for item in items {
            self.add(SetupEntry { item, path: None });
        }
        Ok(true)
    }
}
