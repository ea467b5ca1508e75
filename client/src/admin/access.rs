//! The operations on [`Users`], groups and [`Grants`].

use crate::files::client::Client;
use crate::files::context::ClientContext;
use crate::files::error::{ClientError, Subject};
use crate::files::listing::all_pages;
use dfs_core::id::InodeId;
use dfs_core::limit::CHANGED_MEMBERS_MAX;
use dfs_core::name::FileName;
use dfs_core::wire::metadata::Quota;
use dfs_core::wire::metadata::{
    AddUser, CallerInfo, ChangeGrant, ChangedGrant, FileTarget, Grant, Home, ListGrants, ListUsers, Principal,
    RemoveUser, Rights, SetMembership, ShowGrants, ShowUser, UserInfo, WhoAmI,
};
use dfs_core::wire::metadata::{ChangeUser, SetUpUser, UserSettings};
use dfs_core::wire::metadata::{HOMES, ListEntry};

/// The operations on users and groups. All but [`Users::who_am_i`] need an administrator. See
/// [`Client::users`].
#[derive(Clone, Copy, Debug)]
pub struct Users<'c>(pub(crate) &'c ClientContext);

/// The operations on the grants of directories. See [`Client::grants`].
#[derive(Clone, Copy, Debug)]
pub struct Grants<'c>(pub(crate) &'c ClientContext);

impl Users<'_> {
    /// Returns the name and the groups of this client.
    pub async fn who_am_i(self) -> Result<CallerInfo, ClientError> {
        self.0.leader.ask(&WhoAmI {}, Subject::Cluster).await
    }

    /// Adds a user. It gets all rights on the directory `home`, which is created if necessary.
    ///
    /// # Errors
    /// The user exists or was removed, or a file has the name of the directory.
    pub async fn add(self, name: &str, home: Option<Home>) -> Result<(), ClientError> {
        let path = home.clone().map(|home| home.directory.into());
        let subject = path.as_ref().map_or(Subject::Cluster, Subject::NewName);
        self.0.ask_once(&AddUser { name: name.to_owned(), home }, subject).await
    }

    /// Like [`Users::add`], with settings. Until the cluster is upgraded, the quota becomes that of the home.
    ///
    /// # Errors
    /// Also if the cluster has format level 1, and there are other settings.
    pub async fn set_up(self, name: &str, home: Option<FileName>, settings: UserSettings) -> Result<(), ClientError> {
        let path = home.clone().map(Into::into);
        let subject = path.as_ref().map_or(Subject::Cluster, Subject::NewName);
        let home_with = |quota| home.clone().map(|directory| Home { directory, quota });
        let of_home = UserSettings {
            quota: if home.is_some() { settings.quota } else { Quota::default() },
            ..UserSettings::default()
        };
        let user = AddUser { name: name.to_owned(), home: home_with(Quota::default()) };
        match self.0.ask_once(&SetUpUser { user, settings }, subject).await {
            Err(error) if error.needs_upgrade() && settings == of_home => {
                self.add(name, home_with(settings.quota)).await
            }
            added => added,
        }
    }

    /// Changes settings of a user, and returns all of them.
    ///
    /// # Errors
    /// The user was never added, or the cluster has format level 1.
    pub async fn change(self, change: &ChangeUser) -> Result<UserSettings, ClientError> {
        Ok(self.0.ask_once(change, Subject::Cluster).await?.after)
    }

    /// Locks a user out for good, and then revokes its grants. Its files stay. Can be repeated after an error.
    ///
    /// # Errors
    /// The name is that of this client.
    pub async fn remove(self, name: &str) -> Result<(), ClientError> {
        self.0.ask_once(&RemoveUser { name: name.to_owned() }, Subject::Cluster).await?;
        Grants(self.0).revoke_all(&Principal::User(name.to_owned())).await.map(drop)
    }

    /// Returns a user with its groups.
    ///
    /// # Errors
    /// The user was never added, or was removed.
    pub async fn show(self, name: &str) -> Result<UserInfo, ClientError> {
        self.0.leader.ask(&ShowUser { name: name.to_owned() }, Subject::Cluster).await
    }

    /// Returns all users that were added, by name.
    pub async fn list(self) -> Result<Vec<UserInfo>, ClientError> {
        all_pages(self.0, Subject::Cluster, |all: &[UserInfo]| ListUsers {
            after: all.last().map(|last| last.name.clone()),
        })
        .await
    }

    /// Adds users to a group, or removes them if `is_member` is false. Returns those for whom this is a change. Up to
    /// [`CHANGED_MEMBERS_MAX`] users change in one step.
    ///
    /// # Errors
    /// A user was never added, or would be in too many groups.
    pub async fn set_membership(
        self,
        group: &str,
        users: &[String],
        is_member: bool,
    ) -> Result<Vec<String>, ClientError> {
        let mut changed = Vec::new();
        for users in users.chunks(CHANGED_MEMBERS_MAX) {
            let request = SetMembership { group: group.to_owned(), users: users.to_vec(), is_member };
            changed.extend(self.0.ask_once(&request, Subject::Cluster).await?);
        }
        Ok(changed)
    }
}

impl Grants<'_> {
    /// Gives a user or group more rights on a directory and on everything below it.
    ///
    /// # Errors
    /// The directory does not exist or has too many grants, or this client may not manage it.
    pub async fn grant(
        self,
        directory: impl Into<FileTarget>,
        principal: Principal,
        rights: Rights,
    ) -> Result<ChangedGrant, ClientError> {
        self.change(ChangeGrant { directory: directory.into(), principal, added: rights, removed: Rights::NONE }).await
    }

    /// Takes rights out of the grant that a user or group has on a directory. Grants on other directories stay.
    ///
    /// # Errors
    /// The directory does not exist, or this client may not manage it.
    pub async fn revoke(
        self,
        directory: impl Into<FileTarget>,
        principal: Principal,
        rights: Rights,
    ) -> Result<ChangedGrant, ClientError> {
        self.change(ChangeGrant { directory: directory.into(), principal, added: Rights::NONE, removed: rights }).await
    }

    async fn change(self, request: ChangeGrant) -> Result<ChangedGrant, ClientError> {
        self.0.ask_once(&request, Subject::File(&request.directory)).await
    }

    /// Revokes all grants of a user or group, one by one. Returns their number.
    pub async fn revoke_all(self, principal: &Principal) -> Result<usize, ClientError> {
        let grants = self.of(principal).await?;
        for grant in &grants {
            match self.revoke(FileTarget::Inode(grant.directory), principal.clone(), Rights::ALL).await {
                Ok(_) | Err(ClientError::NotFound { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(grants.len())
    }

    /// Returns the grants of a user or group.
    ///
    /// # Errors
    /// This client is not that user, a member of that group, or an administrator.
    pub async fn of(self, principal: &Principal) -> Result<Vec<Grant>, ClientError> {
        all_pages(self.0, Subject::Cluster, |all: &[Grant]| ListGrants {
            principal: principal.clone(),
            after: all.last().map(|last| last.directory),
        })
        .await
    }

    /// Returns the grants of a user and of all its groups, by the names of their directories.
    pub async fn usable_by(self, user: &UserInfo) -> Result<Vec<Grant>, ClientError> {
        let mut grants = Vec::new();
        for principal in user.principals() {
            grants.extend(self.of(&principal).await?);
        }
        grants.sort_by(|first, second| first.name.cmp(&second.name));
        Ok(grants)
    }

    /// Returns the grants that apply to a file or directory, the nearest first. Without `manage` there, returns only those that
    /// apply to this client.
    ///
    /// # Errors
    /// The target does not exist, or this client has no right there.
    pub async fn on(self, target: impl Into<FileTarget>) -> Result<Vec<Grant>, ClientError> {
        let target = target.into();
        all_pages(self.0, Subject::File(&target), |all: &[Grant]| ShowGrants {
            target: target.clone(),
            skipped: u32::try_from(all.len()).unwrap_or(u32::MAX),
        })
        .await
    }
}

impl Client {
    /// Returns the directory to record as a user's home: `given`, or else the default home if none is recorded.
    ///
    /// Version 0.1.0 did not record the homes of its users.
    ///
    /// # Errors
    /// `given` does not exist.
    pub async fn find_home(&self, user: &str, given: Option<&FileName>) -> Result<Option<InodeId>, ClientError> {
        if let Some(home) = given {
            let found = self.tree().find(home.clone()).await?;
            return Ok(Some(found.ok_or_else(|| ClientError::NotFound { target: home.clone().into() })?.inode()));
        } else if self.users().show(user).await?.home.is_some() {
            return Ok(None);
        }
        let usual = self.tree().find(FileName::new(format!("{HOMES}/{user}"))?).await?;
        Ok(usual.filter(|entry| matches!(entry, ListEntry::Directory(_))).map(|entry| entry.inode()))
    }
}
