//! Decides which credentials are revoked along with a key, user or host. See
//! docs/internals/identity.md.
//!
//! A credential *descends* from the key that created it, and from that key's ancestors. Everything
//! descends from the first administrator, so most descendants are only listed for the operator, not
//! revoked.
//!
//! Some revocations must not depend on a client, so the state machine performs them itself: the
//! invitations and access keys of a revoked key or removed user, and the keys of a removed host.
//! This module predicts those, and decides which other credentials to revoke.

use crate::model::{ADMINISTRATORS, EVERYONE, Maker, Principal, Privilege, Revoked, Right};
use crate::types::id::{InodeId, KeyId, NodeName, Role};
use crate::types::time::WallTime;
use crate::wire::metadata::{Credential, CredentialInfo, Grant};
use std::collections::{BTreeMap, BTreeSet};

/// What an operator revokes or removes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ancestor {
    /// One key.
    Key(KeyId),
    /// All keys with the name of this user.
    User(String),
    /// All keys that were made on this host.
    Host(String),
    /// This user's sessions of the console. Nothing ends with them.
    SignIns(String),
}

/// What happens to a descendant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The cluster revokes it together with its ancestor.
    EndsWithAncestor,
    /// It was created at or after [`Descent::made_since`], so a separate request must revoke it.
    EndsByTime,
    /// It stays, unless the operator revokes it.
    Stays,
    /// It stays, because it is the key of the operator.
    OwnKey,
    /// It stays, because its node runs, or may run.
    RunningNode,
    /// It stays, because the cluster signs with it.
    PresentIssuer,
}

impl Fate {
    /// Returns true if the credential will be revoked.
    #[must_use]
    pub fn ends(self) -> bool {
        match self {
            Fate::EndsWithAncestor | Fate::EndsByTime => true,
            Fate::Stays | Fate::OwnKey | Fate::RunningNode | Fate::PresentIssuer => false,
        }
    }
}

/// A credential that belongs to an ancestor, or descends from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Descendant {
    /// The credential.
    pub info: CredentialInfo,
    /// What happens to it.
    pub fate: Fate,
}

/// The revocation or removal of an ancestor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Descent {
    /// What is revoked or removed.
    pub ancestor: Ancestor,
    /// Descendants that were created at or after this time are revoked too.
    ///
    /// If the ancestor is or was an administrator, so is all that anybody has made in the console
    /// since. So are the grants since then whose makers are left without the right to make them.
    pub made_since: Option<WallTime>,
    /// The key of the operator.
    pub caller: KeyId,
    /// The running metadata and storage nodes.
    ///
    /// Gateways always count as running, because the cluster does not know their state.
    pub running: BTreeSet<NodeName>,
    /// The users who have left the group `administrators`. A thief may have removed them.
    pub former_administrators: BTreeSet<String>,
    /// The owner of each bucket.
    pub bucket_owners: BTreeMap<InodeId, String>,
}

/// Returns the users who have left the group `administrators`, according to the revocation list.
#[must_use]
pub fn former_administrators(list: Vec<Revoked>) -> BTreeSet<String> {
    let users = list.into_iter().filter_map(|entry| match entry {
        Revoked::Privilege { privilege: Privilege::Membership(membership), limit: 0, .. } => {
            (membership.group == ADMINISTRATORS).then_some(membership.user)
        }
        _ => None,
    });
    users.collect()
}

impl Descent {
    /// Lists the credentials that descend from the revoked key, user or host (`self.ancestor`).
    ///
    /// Each comes with its `fate`: whether it is revoked too. The list includes a user's or host's
    /// own keys, omits credentials that are no longer valid, and keeps the order of `all`.
    #[must_use]
    pub fn plan(&self, all: &[CredentialInfo]) -> Vec<Descendant> {
        let own_keys = all.iter().filter(|info| self.belongs_to_ancestor(info));
        let mut roots: BTreeSet<KeyId> =
            own_keys.filter_map(|info| Some(info.credential.held_key()?.0)).collect();
        if let Ancestor::Key(key) = self.ancestor {
            roots.insert(key);
        }
        if let Ancestor::User(user) = &self.ancestor {
            roots.insert(KeyId::of_sign_in(user));
        }

        // Find the credentials whose creator (`maker`) is one of these keys, or descends from one.
        let mut makers = match &self.ancestor {
            Ancestor::SignIns(user) => lineage(all, &[KeyId::of_sign_in(user)].into()),
            _ => lineage(all, &roots),
        };

        // An administrator can sign in as anybody, and then erase the trace: only the latest maker
        // of a password is known. So after such a theft, no sign-in can be trusted.
        let mut former_keys = self.former_administrators.iter().map(|user| KeyId::of_sign_in(user));
        let has_administrator = former_keys.any(|key| makers.contains(&key))
            || all.iter().any(|info| is_administrator_among(info, &makers));
        let is_suspect = |info: &CredentialInfo| {
            has_administrator
                && self.is_recent(info)
                && is_made_in_console(info)
                && !is_own_grant(info)
        };
        let suspects = all.iter().filter(|info| is_suspect(info));
        makers.extend(lineage(
            all,
            &suspects.filter_map(|info| Some(info.credential.held_key()?.0)).collect(),
        ));

        let descends = |info: &&CredentialInfo| {
            self.belongs_to_ancestor(info)
                || is_suspect(info)
                || info.maker.key().is_some_and(|maker| makers.contains(&maker))
        };
        let ends = |info: &CredentialInfo| descends(&info) && self.fate(info, &roots).ends();
        let unfounded = self.unfounded_grants(all, ends);
        let mut descendants: Vec<Descendant> = (all.iter().enumerate())
            .filter(|(position, info)| descends(info) || unfounded.contains(position))
            .map(|(_, info)| Descendant { fate: self.fate(info, &roots), info: info.clone() })
            .collect();

        // Revoking a key because of `made_since` also revokes the invitations and access keys that
        // it created.
        let revoked_keys: BTreeSet<KeyId> = descendants
            .iter()
            .filter(|descendant| descendant.fate == Fate::EndsByTime)
            .filter_map(|descendant| Some(descendant.info.credential.held_key()?.0))
            .collect();
        for Descendant { info, fate } in &mut descendants {
            if *fate == Fate::Stays && ends_with_maker(info, &revoked_keys) {
                *fate = Fate::EndsByTime;
            }
        }

        descendants.retain(|descendant| !descendant.info.state.has_ended());
        descendants
    }

    /// Returns the positions in `all` of the recent grants whose makers are left without `manage`.
    ///
    /// A thief can pass `manage` on, use it under another name, and withdraw it. No record then
    /// leads to the ancestor, so a recent grant must rest on rights that stay.
    fn unfounded_grants(
        &self,
        all: &[CredentialInfo],
        ends: impl Fn(&CredentialInfo) -> bool,
    ) -> BTreeSet<usize> {
        let mut authority = Authority::default();
        let mut doubtful = BTreeMap::new();
        for (position, info) in all.iter().enumerate() {
            match (&info.credential, &info.maker) {
                (Credential::UserKey(key, holder), _) if holder.role == Role::Client => {
                    authority.client_keys.insert(*key);
                }
                _ if ends(info) => {}
                (Credential::Membership(membership), _) => {
                    authority.memberships.insert((&*membership.user, &*membership.group));
                }
                (Credential::Grant(grant), Maker::Key { key, name }) if self.is_recent(info) => {
                    // The owner of a bucket has its rights without anybody's grant.
                    let is_owner = self.bucket_owners.get(&grant.directory) == Some(name);
                    if is_owner {
                        authority.add(grant);
                    } else {
                        doubtful.insert(position, (grant, *key, name));
                    }
                }
                (Credential::Grant(grant), _) => authority.add(grant),
                _ => {}
            }
        }

        // Each grant that is found to be justified can justify others.
        loop {
            let doubtful_before = doubtful.len();
            doubtful.retain(|_, (grant, key, name)| {
                let is_justified = authority.allows(*key, name, grant);
                if is_justified {
                    authority.add(grant);
                }
                !is_justified
            });
            if doubtful.len() == doubtful_before {
                return doubtful.into_keys().collect();
            }
        }
    }

    /// Lists the rights and ways to sign in that were given since [`Self::made_since`], and that
    /// [`Self::plan`] omits.
    ///
    /// Their makers were entitled to them, but the operator may know of further stolen credentials.
    #[must_use]
    pub fn untraced(&self, all: &[CredentialInfo]) -> Vec<CredentialInfo> {
        let planned: BTreeSet<_> =
            self.plan(all).iter().map(|descendant| descendant.info.credential.id()).collect();
        let is_right = |credential: &Credential| {
            matches!(
                credential,
                Credential::Grant(_)
                    | Credential::Membership(_)
                    | Credential::Provider(_)
                    | Credential::Password(_)
                    | Credential::Binding(..)
            )
        };

        let rights = all.iter().filter(|info| self.is_recent(info) && is_right(&info.credential));
        rights.filter(|info| !planned.contains(&info.credential.id())).cloned().collect()
    }

    /// Returns true if the credential was created at or after [`Self::made_since`].
    fn is_recent(&self, info: &CredentialInfo) -> bool {
        self.made_since.is_some_and(|since| info.made >= Some(since))
    }

    /// Returns true if the credential is one of the removed user's or host's own.
    fn belongs_to_ancestor(&self, info: &CredentialInfo) -> bool {
        match (&self.ancestor, &info.credential) {
            (Ancestor::Key(_) | Ancestor::SignIns(_), _) => false,
            (Ancestor::Host(host), _) => info.host.as_ref() == Some(host),
            (Ancestor::User(user), Credential::UserKey(_, holder)) => holder.name == *user,
            (Ancestor::User(user), Credential::AccessKey(key)) => key.user == *user,
            (Ancestor::User(user), Credential::Membership(membership)) => membership.user == *user,
            (Ancestor::User(user), Credential::Binding(name, _) | Credential::Password(name)) => {
                name == user
            }
            (
                Ancestor::User(_),
                Credential::NodeKey(..)
                | Credential::HostKey(..)
                | Credential::Issuer { .. }
                | Credential::Invitation(_)
                | Credential::Grant(_)
                | Credential::Provider(_),
            ) => false,
        }
    }

    /// Decides whether a credential is revoked along with the key, user or host that it descends
    /// from.
    ///
    /// `roots` are that ancestor's own keys. The operator's key, the keys of running nodes and the
    /// current certificate issuer are protected from revocation.
    fn fate(&self, info: &CredentialInfo, roots: &BTreeSet<KeyId>) -> Fate {
        let may_run = |node: NodeName| node.role == Role::Gateway || self.running.contains(&node);
        let protection = match &info.credential {
            Credential::UserKey(key, _) | Credential::HostKey(key, _) => {
                (*key == self.caller).then_some(Fate::OwnKey)
            }
            // Removing a host revokes its node keys even if the nodes are running.
            Credential::NodeKey(..) if self.belongs_to_ancestor(info) => None,
            Credential::NodeKey(_, holder) => {
                holder.node().is_none_or(may_run).then_some(Fate::RunningNode)
            }
            Credential::Issuer { is_present, .. } => is_present.then_some(Fate::PresentIssuer),
            Credential::Invitation(_)
            | Credential::AccessKey(_)
            | Credential::Grant(_)
            | Credential::Membership(_)
            | Credential::Provider(_)
            | Credential::Password(_)
            | Credential::Binding(..) => None,
        };

        if let Some(protection) = protection {
            protection
        } else if self.belongs_to_ancestor(info) || ends_with_maker(info, roots) {
            Fate::EndsWithAncestor
        } else if self.is_recent(info) {
            Fate::EndsByTime
        } else {
            Fate::Stays
        }
    }
}

/// Who may make grants, according to the credentials that can be trusted.
#[derive(Default)]
struct Authority<'a> {
    /// The keys whose role does not pass every check.
    client_keys: BTreeSet<KeyId>,
    /// Pairs of a user and a group.
    memberships: BTreeSet<(&'a str, &'a str)>,
    /// The holders of `manage`, by the path of the directory without a final slash.
    managers: BTreeMap<&'a [u8], Vec<&'a Principal>>,
}

impl<'a> Authority<'a> {
    fn add(&mut self, grant: &'a Grant) {
        if grant.rights.has(Right::Manage) {
            let path = grant.name.strip_suffix(b"/").unwrap_or(&grant.name);
            self.managers.entry(path).or_default().push(&grant.principal);
        }
    }

    /// Returns true if `user`, who acted with `key`, may make `grant`.
    fn allows(&self, key: KeyId, user: &str, grant: &Grant) -> bool {
        let is_member = |group: &str| self.memberships.contains(&(user, group));
        let is_admin = if key == KeyId::of_sign_in(user) {
            is_member(ADMINISTRATORS)
        } else {
            !self.client_keys.contains(&key)
        };

        let path: &[u8] = &grant.name;
        let ends = (0..=path.len()).filter(|end| path.get(*end).is_none_or(|byte| *byte == b'/'));
        let mut managers =
            ends.chain([0]).filter_map(|end| self.managers.get(&path[..end])).flatten();
        is_admin
            || managers.any(|principal| match principal {
                Principal::User(name) => name == user,
                Principal::Group(group) => group == EVERYONE || is_member(group),
            })
    }
}

/// Returns true if the credential makes one of `keys` an administrator's.
fn is_administrator_among(info: &CredentialInfo, keys: &BTreeSet<KeyId>) -> bool {
    match &info.credential {
        Credential::UserKey(key, holder) => holder.role == Role::Admin && keys.contains(key),
        Credential::Membership(membership) => {
            membership.group == ADMINISTRATORS
                && keys.contains(&KeyId::of_sign_in(&membership.user))
        }
        _ => false,
    }
}

/// Returns true if a session of the console made the credential, or the invitation that led to it.
fn is_made_in_console(info: &CredentialInfo) -> bool {
    matches!(&info.maker, Maker::Key { key, name } if *key == KeyId::of_sign_in(name))
}

/// Returns true for a grant that a user has given themselves, as the creator of a bucket does.
fn is_own_grant(info: &CredentialInfo) -> bool {
    matches!(
        (&info.credential, &info.maker),
        (Credential::Grant(Grant { principal: Principal::User(user), .. }), Maker::Key { name, .. })
            if user == name
    )
}

/// Returns true for an invitation or access key that one of `revoked_keys` created.
fn ends_with_maker(info: &CredentialInfo, revoked_keys: &BTreeSet<KeyId>) -> bool {
    match info.credential {
        Credential::Invitation(_) | Credential::AccessKey(_) => {
            info.maker.key().is_some_and(|maker| revoked_keys.contains(&maker))
        }
        Credential::UserKey(..)
        | Credential::NodeKey(..)
        | Credential::HostKey(..)
        | Credential::Issuer { .. }
        | Credential::Grant(_)
        | Credential::Membership(_)
        | Credential::Provider(_)
        | Credential::Password(_)
        | Credential::Binding(..) => false,
    }
}

/// Returns `roots` and all keys that descend from them, also through revoked ones.
fn lineage(all: &[CredentialInfo], roots: &BTreeSet<KeyId>) -> BTreeSet<KeyId> {
    let mut keys_by_maker = BTreeMap::<KeyId, Vec<KeyId>>::new();
    for info in all {
        if let (Some(maker), Some(key)) = (info.maker.key(), info.credential.acting_key()) {
            keys_by_maker.entry(maker).or_default().push(key);
        }
    }

    let mut keys = roots.clone();
    let mut pending: Vec<KeyId> = roots.iter().copied().collect();
    while let Some(maker) = pending.pop() {
        for key in keys_by_maker.remove(&maker).unwrap_or_default() {
            if keys.insert(key) {
                pending.push(key);
            }
        }
    }
    keys
}
