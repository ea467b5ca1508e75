//! The operations on [`Users`], groups and [`Grants`].

use crate::files::client::Client;
use crate::files::connection::ClientContext;
use crate::files::error::{ClientError, Subject};
use crate::files::level_4::needs_finalizing;
use crate::files::tree::listing::all_pages;
use dfs_core::limit::CHANGED_MEMBERS_MAX;
use dfs_core::model::EVERYONE;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::InodeId;
use dfs_core::types::name::FileName;
use dfs_core::wire::metadata::{
    AddUser, CallerInfo, ChangeGrant, ChangeUser, ChangedGrant, FileTarget, FindPrincipal, Grant,
    Home, ListGrants, ListUsers, Principal, Quota, RemoveUser, Rights, SetMembership, ShowGrants,
    ShowUser, UserInfo, UserSettings, WhoAmI,
};

/// Whether users join or leave a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MembershipChange {
    /// The users become members.
    Add,
    /// The users stop being members.
    Remove,
}

/// The operations on users and groups. See [`Client::users`].
///
/// Only administrators can use them, except for [`Users::who_am_i`].
#[derive(Clone, Copy, Debug)]
pub struct Users<'c>(pub(crate) &'c ClientContext);

/// The operations on the grants of directories. See [`Client::grants`].
#[derive(Clone, Copy, Debug)]
pub struct Grants<'c>(pub(crate) &'c ClientContext);

impl Users<'_> {
    /// Returns the name and the groups of this client.
    pub async fn who_am_i(self) -> Result<CallerInfo, ClientError> {
        self.0.ask_cluster(&WhoAmI {}).await
    }

    /// Adds a user with all rights on the directory `home`, which is created if necessary.
    ///
    /// # Errors
    /// The user exists or was removed, or a file has the name of the directory.
    pub async fn add(self, name: &str, home: Option<Home>) -> Result<(), ClientError> {
        let path = home.clone().map(|home| home.directory.into());
        let subject = path.as_ref().map_or(Subject::Cluster, Subject::NewName);
        self.0
            .ask_once(&AddUser { name: name.to_owned(), home, ..AddUser::default() }, subject)
            .await
    }

    /// Adds a user with `settings`, and with all rights on the directory `home`.
    ///
    /// # Errors
    /// The user exists or was removed, or a file has the name of `home`.
    pub async fn add_with_settings(
        self,
        name: &str,
        home: Option<FileName>,
        settings: UserSettings,
    ) -> Result<(), ClientError> {
        let path = home.clone().map(Into::into);
        let subject = path.as_ref().map_or(Subject::Cluster, Subject::NewName);

        // The quota in `settings` belongs to the user, so the home directory gets none.
        let home = home.map(|directory| Home { directory, quota: Quota::default() });
        self.0.ask_once(&AddUser { name: name.to_owned(), home, settings }, subject).await
    }

    /// Changes settings of a user, and returns all of them.
    ///
    /// # Errors
    /// The user was never added.
    pub async fn change(self, change: &ChangeUser) -> Result<UserSettings, ClientError> {
        Ok(self.0.ask_cluster_once(change).await?.after)
    }

    /// Disables or enables a user.
    pub async fn set_disabled(self, name: &str, is_disabled: bool) -> Result<(), ClientError> {
        let is_disabled = Some(is_disabled);
        let change = ChangeUser { name: name.to_owned(), is_disabled, ..ChangeUser::default() };
        self.change(&change).await.map(drop)
    }

    /// Locks a user out permanently, and then revokes the user's grants.
    ///
    /// The user's files remain. The call can be repeated after an error.
    ///
    /// # Errors
    /// A client cannot remove its own user.
    pub async fn remove(self, name: &str) -> Result<(), ClientError> {
        self.0.ask_cluster_once(&RemoveUser { name: name.to_owned() }).await?;
        Grants(self.0).revoke_all(&Principal::User(name.to_owned())).await.map(drop)
    }

    /// Returns a user with its groups.
    ///
    /// # Errors
    /// The user was never added, or was removed.
    pub async fn show(self, name: &str) -> Result<UserInfo, ClientError> {
        self.0.ask_cluster(&ShowUser { name: name.to_owned() }).await
    }

    /// Returns all added users, sorted by name.
    pub async fn list(self) -> Result<Vec<UserInfo>, ClientError> {
        all_pages(self.0, Subject::Cluster, |all: &[UserInfo]| ListUsers {
            after: all.last().map(|last| last.name.clone()),
        })
        .await
    }

    /// Adds users to a group, or removes them if `change` is `Remove`.
    ///
    /// Returns the users whose membership changed. Each request changes up to
    /// [`CHANGED_MEMBERS_MAX`] users.
    ///
    /// # Errors
    /// A user was never added, or would be in too many groups.
    pub async fn set_membership(
        self,
        group: &str,
        users: &[String],
        change: MembershipChange,
    ) -> Result<Vec<String>, ClientError> {
        let mut changed_users = Vec::new();
        for users in users.chunks(CHANGED_MEMBERS_MAX) {
            let request = SetMembership {
                group: group.to_owned(),
                users: users.to_vec(),
                is_member: change == MembershipChange::Add,
            };
            changed_users.extend(self.0.ask_cluster_once(&request).await?);
        }

        Ok(changed_users)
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
        self.change(ChangeGrant {
            directory: directory.into(),
            principal,
            added: rights,
            removed: Rights::NONE,
        })
        .await
    }

    /// Returns the rights that a grant gives, which at format level 4 can be fewer than it stores.
    ///
    /// # Errors
    /// It lacks some of `expected`, until the upgrade is finalized.
    pub async fn confirm(
        self,
        directory: InodeId,
        principal: &Principal,
        expected: Rights,
    ) -> Result<Rights, ClientError> {
        let grants = self.on(FileTarget::Inode(directory)).await?.into_iter();
        let own =
            grants.filter(|grant| grant.directory == directory && grant.principal == *principal);
        let rights: Rights = own.map(|grant| grant.rights).collect();
        if expected.without(rights).is_empty() { Ok(rights) } else { Err(needs_finalizing()) }
    }

    /// Revokes rights of a user or group on one directory, without touching other grants.
    ///
    /// # Errors
    /// The directory does not exist, or this client may not manage it.
    pub async fn revoke(
        self,
        directory: impl Into<FileTarget>,
        principal: Principal,
        rights: Rights,
    ) -> Result<ChangedGrant, ClientError> {
        self.change(ChangeGrant {
            directory: directory.into(),
            principal,
            added: Rights::NONE,
            removed: rights,
        })
        .await
    }

    /// Gives a user or group exactly these rights on one directory, in one step.
    ///
    /// # Errors
    /// As [`Grants::grant`].
    pub async fn replace(
        self,
        directory: FileTarget,
        principal: Principal,
        rights: Rights,
    ) -> Result<ChangedGrant, ClientError> {
        let removed = Rights::ALL.without(rights);
        self.change(ChangeGrant { directory, principal, added: rights, removed }).await
    }

    /// Returns false if no user or group has this name. A leader of an older release cannot tell.
    ///
    /// Returns `None` for a group if there are too many users to search them all.
    ///
    /// # Errors
    /// This client may not manage the directory.
    pub async fn is_known(
        self,
        directory: FileTarget,
        principal: Principal,
    ) -> Result<Option<bool>, ClientError> {
        match self.0.ask_cluster(&FindPrincipal { directory, principal }).await {
            Err(error) if error.is_unknown_request() => Ok(Some(true)),
            Err(ClientError::Refused(Refusal::TooLarge)) => Ok(None),
            reply => reply.map(Some),
        }
    }

    async fn change(self, request: ChangeGrant) -> Result<ChangedGrant, ClientError> {
        let change = self.0.give_rights(&request, Subject::File(&request.directory)).await?;

        // Level 4 cannot take history or `lock` from a grant, but its leader hides them from strangers.
        let is_withdrawn = (change.after & request.removed).is_empty();
        if is_withdrawn || request.principal.is_anonymous() {
            Ok(change)
        } else {
            Err(needs_finalizing())
        }
    }

    /// Revokes all grants of a user or group, one by one. Returns their number.
    pub async fn revoke_all(self, principal: &Principal) -> Result<usize, ClientError> {
        let grants = self.of(principal).await?;
        for grant in &grants {
            match self
                .revoke(FileTarget::Inode(grant.directory), principal.clone(), Rights::ALL)
                .await
            {
                // Skip a directory that was deleted.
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

    /// Returns this client's grants, including those of its groups.
    ///
    /// Any user can add to them, so the result has only the first page for each principal.
    pub async fn own(self) -> Result<Vec<Grant>, ClientError> {
        let user = Users(self.0).who_am_i().await?.user;
        let mut principals = vec![Principal::User(user.name)];
        // A mirror's user gets no rights from groups.
        if !user.settings.is_mirror {
            let groups = user.groups.into_iter().chain([EVERYONE.to_owned()]);
            principals.extend(groups.map(Principal::Group));
        }

        let mut grants = Vec::new();
        for principal in principals {
            grants.extend(self.0.ask_cluster(&ListGrants { principal, after: None }).await?);
        }
        Ok(grants)
    }

    /// Returns the grants that apply to a file or directory, the nearest first.
    ///
    /// A client without the `manage` right there sees only the grants that apply to itself.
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
    /// Returns the inode of the directory to record as a user's home.
    ///
    /// # Errors
    /// `home` does not exist.
    pub async fn find_home(&self, home: &FileName) -> Result<InodeId, ClientError> {
        match self.tree().find(home.clone()).await? {
            Some(entry) => Ok(entry.inode()),
            None => Err(ClientError::NotFound { target: home.clone().into() }),
        }
    }
}
