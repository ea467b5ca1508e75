//! Makes users, groups, grants and access keys from MinIO's IAM export.
//!
//! Nobody gets more than the export names. So grants are on the imported buckets and never on the
//! root, and a user or group that exists here with other access is left alone. Nor does a run
//! give back what is on the cluster's revocation list.

use crate::Import;
use crate::export::{IamExport, Mapping, ServiceAccount};
use crate::listing::parse_time;
use crate::policy::{inherits, standard_text};
use dfs_client::failure::Failure;
use dfs_client::s3::Request;
use dfs_client::{ClientError, FileName, MembershipChange, NameBytes, advice};
use dfs_core::model::Privilege;
use dfs_core::model::refusal::Refusal;
use dfs_core::policy::{IdentityRights, identity_rights};
use dfs_core::types::id::InodeId;
use dfs_core::types::time::WallTime;
use dfs_core::wire::metadata::*;
use std::collections::BTreeMap;
use std::time::Duration;

/// The policy of MinIO's root user, as far as it concerns S3.
const ROOT_POLICY: &str = r#"{"Statement":{"Effect":"Allow","Action":"s3:*","Resource":"*"}}"#;
const USER_VARIABLE: &str = "${aws:username}";
/// How many buckets a user may own who had all rights on all buckets.
const BUCKETS_MAX: u32 = 100;
/// How far a copy's expiry may be from its original's. The leader computes it by its own clock.
const EXPIRY_TOLERANCE: Duration = Duration::from_secs(300);

/// The rights on directories, by their paths with a trailing slash.
type DirectoryRights = BTreeMap<String, Rights>;

/// The import of an IAM export.
pub struct Identities<'a> {
    pub import: &'a Import<'a>,
    pub export: &'a IamExport,
    /// All buckets of the source, and the imported ones that it no longer has.
    pub buckets: &'a [BucketName],
    /// The buckets of this run. Only they get grants.
    pub imported: Vec<&'a BucketName>,
    /// The cluster's revocation list before this run.
    pub revoked: Vec<Revoked>,
}

impl Identities<'_> {
    pub async fn copy(&self) -> Result<(), Failure> {
        let Identities { import, export, .. } = self;

        // MinIO's root user is not in the export. Nor is a later user, who may have fewer rights.
        let account = import.server.text(Request::new("GET", "minio/admin/v3/accountinfo")).await;
        let key = &import.server.key;
        let is_root = account.is_ok_and(|json| json.contains("\"admin:*\""))
            && key.token.is_none()
            && !export.users.contains_key(&key.id)
            && !export.service_accounts.contains_key(&key.id);
        for user in import.client.users().list().await? {
            let result = self.withdraw_if_gone(&user, is_root).await;
            import.attempt(subject("user", &user.name), result)?;
        }

        let mut groups = BTreeMap::new();
        for name in export.groups.keys() {
            let rights = import.attempt(subject("group", name), self.copy_group(name).await)?;
            groups.extend(rights.map(|rights| (name.as_str(), rights)));
        }

        let root = is_root.then_some((&key.id, &key.secret, "enabled"));
        let users = export.users.iter().map(|(name, user)| (name, &user.secret_key, &*user.status));

        let mut parents = Vec::new();
        for (name, secret, status) in users.chain(root) {
            let result = self.copy_user(name, secret, status, &groups).await;
            parents.extend(import.attempt(subject("user", name), result)?.map(|()| name));
        }
        for (id, account) in &export.service_accounts {
            let result = match parents.contains(&&account.parent) {
                true => self.copy_service_account(id, account).await,
                false => Err(Failure::refused("its user was not imported")),
            };
            import.attempt(subject("service account", id), result)?;
        }

        let local =
            |name: &&String| export.users.contains_key(*name) || groups.contains_key(name.as_str());
        for name in export.external_policies.keys().filter(|name| !local(name)) {
            import.omit(subject("user", name), "users of LDAP and OpenID are not imported");
        }
        for name in export.group_policies.keys().filter(|name| !export.groups.contains_key(*name)) {
            import.omit(subject("group", name), "groups of LDAP are not imported");
        }
        Ok(())
    }

    /// Disables an imported user whom the source has removed, or reports that its keys still work.
    ///
    /// Unless the run `is_root`, the user may be MinIO's root, whom no export has.
    async fn withdraw_if_gone(&self, user: &UserInfo, is_root: bool) -> Result<(), Failure> {
        let Import { client, server, options, observer, .. } = self.import;
        let name = &user.name;
        if self.export.users.contains_key(name)
            || *name == server.key.id
            || user.settings.is_disabled
            || self.earlier_key(name, name).await?.is_none()
            || !self.has_grant_in_buckets(user).await?
        {
            return Ok(());
        }
        if !options.deletes || !is_root {
            return Err(Failure::refused(
                "the export lacks it, but its keys still work here; \
                 --delete with the key of MinIO's root disables it",
            ));
        }

        if !options.is_dry_run {
            let users = client.users();
            for group in user.groups.iter().filter(|group| self.export.groups.contains_key(*group))
            {
                let names = std::slice::from_ref(name);
                users.set_membership(group, names, MembershipChange::Remove).await?;
            }
            users.set_disabled(name, true).await?;
        }
        observer
            .report(&format!("note: user {name}: the export lacks it, so --delete disables it"));
        Ok(())
    }

    /// Returns false for a user who came from another source.
    async fn has_grant_in_buckets(&self, user: &UserInfo) -> Result<bool, Failure> {
        for principal in user.principals().filter(|principal| !principal.is_public()) {
            for grant in self.import.client.grants().of(&principal).await? {
                let path = String::from_utf8_lossy(&grant.name);
                if self.buckets.iter().any(|name| path.split('/').next() == Some(name.as_str())) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Gives a group its grants, and returns them. Its members join later.
    async fn copy_group(&self, name: &str) -> Result<DirectoryRights, Failure> {
        if self.export.groups[name].status != "enabled" {
            return Err(Failure::refused("it is disabled"));
        }
        let rights = self.rights(&self.policies(self.export.group_policies.get(name)))?;
        let rights = directories(&rights);

        let principal = Principal::Group(name.to_owned());
        let is_reserved =
            principal.is_public() || [ADMINISTRATORS, OBSERVERS, SNAPSHOTTERS].contains(&name);
        if is_reserved || !Principal::is_name(name) {
            let cause =
                "the name is invalid or in use here, so its members get grants of their own";
            return Err(Failure::refused(cause));
        }
        let stranger = self.import.client.users().list().await?.into_iter().find(|user| {
            user.groups.iter().any(|group| group == name) && !self.is_member(&user.name, name)
        });
        if let Some(user) = stranger {
            let cause = format!("{} is a member here, but not in the export", user.name);
            return Err(Failure::refused(cause));
        }

        self.check_grants(&principal, &rights).await?;
        self.grant(&principal, &rights).await?;
        Ok(rights)
    }

    async fn copy_user(
        &self,
        name: &str,
        secret: &str,
        status: &str,
        groups: &BTreeMap<&str, DirectoryRights>,
    ) -> Result<(), Failure> {
        let import = self.import;
        let users = import.client.users();
        Principal::is_name(name).ok_or(Failure::refused("the name is invalid here"))?;

        // MinIO denies every request by a member of a disabled group.
        let mut is_enabled = status == "enabled";
        for (group, details) in &self.export.groups {
            if is_enabled && details.status != "enabled" && self.is_member(name, group) {
                is_enabled = false;
                let cause = format!("its {} is disabled, so it is too", subject("group", group));
                import.omit(subject("user", name), cause);
            }
        }

        let groups = Vec::from_iter(groups.iter().filter(|(group, _)| self.is_member(name, group)));
        let existing = match users.show(name).await {
            Err(ClientError::Refused(Refusal::UnknownUser { .. })) => None,
            user => Some(user?),
        };
        let is_known = match &existing {
            Some(user) => self.check_keys(user).await?,
            None => false,
        };

        let allowed = self.rights_of(name, &self.policies_of(name), subject("user", name));
        // An earlier run may have given the user access.
        if is_known && (allowed.is_err() || !is_enabled) && !import.options.is_dry_run {
            users.set_disabled(name, true).await?;
        }
        let allowed = allowed?;
        if is_enabled && existing.as_ref().is_some_and(|user| user.settings.is_disabled) {
            import.omit(subject("user", name), "it stays disabled here");
        }
        for keys in allowed.rights.keys().filter(|keys| !keys.is_directory()) {
            let cause = format!("a grant needs a directory, which {:?} is not", keys.to_string());
            import.omit(subject("user", name), cause);
        }

        let principal = Principal::User(name.to_owned());
        let mut rights = directories(&allowed);
        self.check_grants(&principal, &rights).await?;
        let mut own_groups = existing.iter().flat_map(|user| &user.groups);
        if let Some(group) = own_groups.find(|own| groups.iter().all(|(one, _)| *one != own)) {
            return Err(Failure::refused(format_args!("here it is also in the group {group}")));
        }

        // The user's own grants are those that no group gives.
        rights.retain(|path, own| groups.iter().all(|(_, shared)| shared.get(path) != Some(own)));
        // They replace a group that could not be imported, but not for a user who has left it here.
        if self.export.groups.keys().any(|group| {
            let is_imported = groups.iter().any(|(one, _)| *one == group);
            !is_imported && self.is_member(name, group) && !self.may_join(name, group)
        }) {
            rights.clear();
        }
        let mut new_groups = Vec::from_iter(groups.iter().map(|(group, _)| **group));
        new_groups.retain(|group| {
            let is_member = existing.iter().flat_map(|user| &user.groups).any(|own| own == group);
            !is_member && self.may_join(name, group)
        });
        let key = parse_key(name, secret);
        if key.is_err()
            && let Some(old) = self.earlier_key(name, name).await?
        {
            self.withdraw(&old.id).await?;
        }
        let key = key?;
        import.count(|totals| totals.users += 1);
        if !import.options.is_dry_run {
            if existing.is_none() {
                let settings = UserSettings { is_disabled: !is_enabled, ..Default::default() };
                users.add_with_settings(name, None, settings).await?;
            } else if !is_enabled && !is_known {
                users.set_disabled(name, true).await?;
            }
            let has_all =
                allowed.rights.get(&Selection::Prefix(String::new())) == Some(&Rights::ALL);
            if has_all && existing.is_none_or(|user| user.buckets_max == 0) {
                import.client.buckets().set_limit(name, BUCKETS_MAX).await?;
            }
            for group in new_groups {
                users.set_membership(group, &[name.to_owned()], MembershipChange::Add).await?;
            }
        }
        self.grant(&principal, &rights).await?;
        self.add_key(key, name, KeyLimits::default()).await
    }

    /// Returns false, and reports it, if the user was removed from the group here.
    fn may_join(&self, user: &str, group: &str) -> bool {
        let has_left = self.revoked.iter().any(|entry| {
            matches!(entry, Revoked::Privilege { privilege: Privilege::Membership(old), .. }
                if old.user == user && old.group == group)
        });
        if has_left {
            let cause = format!("it was removed from the group {group} here");
            self.import.omit(subject("user", user), cause);
        }
        !has_left
    }

    async fn copy_service_account(
        &self,
        id: &str,
        account: &ServiceAccount,
    ) -> Result<(), Failure> {
        let user = &account.parent;
        let failure = match (parse_key(id, &account.secret_key), self.limits(id, account)) {
            (Ok(key), Ok(limits)) => return self.add_key(key, user, limits).await,
            (Err(failure), _) | (_, Err(failure)) => failure,
        };

        // `check_keys` has dealt with a disabled account.
        if account.status == "on"
            && let Some(old) = self.earlier_key(id, user).await?
        {
            self.withdraw(&old.id).await?;
        }
        Err(failure)
    }

    fn limits(&self, id: &str, account: &ServiceAccount) -> Result<KeyLimits, Failure> {
        // MinIO writes the year 1970 or 1 for a key that never expires.
        let expiry = account.expiration.as_deref().map(parse_time).transpose()?;
        let expiry = expiry.map(WallTime::from).filter(|time| time.0 > 0);
        let lifetime = expiry.map(|time| time.since(self.import.world.wall_clock.now()));
        if account.status != "on" || lifetime.is_some_and(|lifetime| lifetime.as_secs() == 0) {
            return Err(Failure::refused("it is disabled, or has expired"));
        }

        let mut scope = None;
        if !inherits(&account.session_policy) {
            let policy = [standard_text(&account.session_policy)];
            let all =
                self.rights_of(&account.parent, &policy, subject("service account", id))?.rights;
            let everywhere = all.get(&Selection::Prefix(String::new()));
            let needed = all
                .iter()
                .filter(|(keys, rights)| keys.text().is_empty() || everywhere != Some(rights));
            let entries =
                KeyScope(needed.map(|(keys, rights)| ScopeEntry::of(keys, *rights)).collect());
            entries.check().map_err(Failure::refused)?;
            scope = Some(entries);
        }
        Ok(KeyLimits { lifetime, scope })
    }

    /// Imports a key. With `--delete`, it replaces an earlier copy that differs.
    async fn add_key(
        &self,
        (id, secret): (AccessKeyId, AccessSecret),
        user: &str,
        limits: KeyLimits,
    ) -> Result<(), Failure> {
        let Import { client, options, world, .. } = self.import;
        if let Some(old) = self.earlier_key(id.as_str(), user).await? {
            let expiry = limits.lifetime.map(|lifetime| world.wall_clock.now().plus(lifetime));
            let mut differs = old.scope != limits.scope || !is_same_expiry(old.expires, expiry);
            // Only importing a key again shows whether its secret is the same.
            if !differs && !options.is_dry_run {
                let keys = client.access_keys();
                match keys
                    .import_limited(id.clone(), secret.clone(), Some(user), limits.clone())
                    .await
                {
                    Ok(_) => {}
                    Err(error)
                        if error.bucket_refusal() == Some(&BucketRefusal::AccessKeyExists) =>
                    {
                        differs = true;
                    }
                    Err(error) => return Err(error.into()),
                }
            }

            if differs {
                self.withdraw(&id).await?;
                if !options.deletes {
                    return Ok(());
                }
            }
        } else if self
            .revoked
            .iter()
            .any(|old| matches!(old, Revoked::AccessKey(old, _) if *old == id))
        {
            let cause = advice!("its key was revoked here; {} adds it again", "s3 key import");
            return Err(Failure::refused(cause));
        }

        if !options.is_dry_run {
            client.access_keys().import_limited(id, secret, Some(user), limits).await?;
        }
        self.import.count(|totals| totals.keys += 1);
        Ok(())
    }

    /// Returns a user's imported key with this id, unless it has expired.
    async fn earlier_key(&self, id: &str, user: &str) -> Result<Option<AccessKeyInfo>, Failure> {
        let keys = self.import.client.access_keys().list(Some(user)).await?;
        let now = self.import.world.wall_clock.now();
        let key = keys.into_iter().find(|key| key.is_imported && key.id.as_str() == id);
        Ok(key.filter(|key| key.expires.is_none_or(|time| time > now)))
    }

    /// Revokes a key that the source has changed or removed, or reports that it still works.
    async fn withdraw(&self, id: &AccessKeyId) -> Result<(), Failure> {
        let Import { client, options, .. } = self.import;
        if !options.deletes {
            let cause = "the source has changed or withdrawn it, but the old key still works here; \
                         --delete applies the change";
            self.import.omit(subject("key", id.as_str()), cause);
        } else if !options.is_dry_run {
            client.access_keys().revoke(id).await?;
        }
        Ok(())
    }

    /// Fails if another person has the user's name. Reports the keys that the source has withdrawn.
    ///
    /// Returns true if an earlier run has imported one of the user's keys.
    async fn check_keys(&self, user: &UserInfo) -> Result<bool, Failure> {
        let keys = self.import.client.access_keys().list(Some(&user.name)).await?;
        let is_main = |key: &AccessKeyInfo| key.is_imported && key.id.as_str() == user.name;
        let is_used = user.has_password || user.binding.is_some() || user.home.is_some();
        // A run may have revoked the user's own key, and not have added the new one.
        let is_account = |key: &AccessKeyInfo| {
            let account = self.export.service_accounts.get(key.id.as_str());
            key.is_imported && account.is_some_and(|account| account.parent == user.name)
        };
        let is_known = keys.iter().any(|key| is_main(key) || is_account(key));
        if !is_known && (is_used || !keys.is_empty() || self.is_certified(&user.name).await?) {
            return Err(Failure::refused("another user has this name here"));
        }

        for key in keys.iter().filter(|key| key.is_imported && !is_main(key)) {
            let account = self.export.service_accounts.get(key.id.as_str());
            if account.is_none_or(|account| account.status != "on") {
                self.withdraw(&key.id).await?;
            }
        }
        Ok(is_known)
    }

    /// Returns true if somebody has a certificate or an invitation with this name.
    async fn is_certified(&self, user: &str) -> Result<bool, Failure> {
        let credentials = self.import.client.admin().credentials().await?;
        let mut current = credentials.iter().filter(|info| info.state != CredentialState::Revoked);
        Ok(current.any(|info| match &info.credential {
            Credential::UserKey(_, holder) => holder.name == user,
            Credential::Invitation(InvitationInfo {
                role: InvitedRole::User(name) | InvitedRole::Admin(name),
                ..
            }) => name == user,
            _ => false,
        }))
    }

    /// Fails if a user or group has a grant beyond `allowed`.
    async fn check_grants(
        &self,
        principal: &Principal,
        allowed: &DirectoryRights,
    ) -> Result<(), Failure> {
        for Grant { name, rights, .. } in self.import.client.grants().of(principal).await? {
            let path = format!("{}/", String::from_utf8_lossy(&name));
            let above = allowed.iter().filter(|(directory, _)| path.starts_with(*directory));
            if !rights.without(above.map(|(_, rights)| *rights).collect()).is_empty() {
                let cause = format!("it has a grant on /{name} here that the export does not name");
                return Err(Failure::refused(cause));
            }
        }
        Ok(())
    }

    async fn grant(&self, principal: &Principal, rights: &DirectoryRights) -> Result<(), Failure> {
        let Import { client, options, .. } = self.import;
        let present = client.grants().of(principal).await?;
        for (path, rights) in rights {
            let (bucket, below) = path.split_once('/').unwrap_or_default();
            let Some(bucket) = self.imported.iter().find(|name| name.as_str() == bucket) else {
                continue;
            };

            let result = async {
                let directory = FileName::new(path.trim_suffix('/')).map_err(ClientError::from)?;
                let mut withheld = Rights::NONE;
                if let Some(found) = client.tree().find(directory.clone()).await? {
                    let held = present.iter().find(|grant| grant.directory == found.inode());
                    let missing = rights.without(held.map_or(Rights::NONE, |grant| grant.rights));
                    withheld = missing & self.revoked_rights(found.inode(), principal);
                } else if !options.is_dry_run {
                    let key =
                        ObjectKey::new(client.buckets().find(bucket).await?.info.directory, below)?;
                    let (condition, extended) = Default::default();
                    client
                        .objects()
                        .put_directory(&PutDirectory { key, condition, extended })
                        .await?;
                }

                let rights = rights.revoke(withheld);
                if !rights.is_empty() && !options.is_dry_run {
                    client.grants().grant(directory, principal.clone(), rights).await?;
                }
                Ok::<_, ClientError>(withheld)
            };
            let subject = format!(
                "{}: grant on {}",
                subject(principal.kind(), principal.name()),
                NameBytes::from(path)
            );
            let withheld = self.import.attempt(&subject, result.await.map_err(Failure::from))?;
            if let Some(rights) = withheld.filter(|rights| !rights.is_empty()) {
                self.import.omit(subject, format_args!("{rights} was revoked here"));
            }
        }
        Ok(())
    }

    fn revoked_rights(&self, inode: InodeId, grantee: &Principal) -> Rights {
        let all = self.revoked.iter().filter_map(|entry| match entry {
            Revoked::Rights { directory, principal, rights, .. } => {
                (*directory == inode && principal == grantee).then_some(*rights)
            }
            _ => None,
        });
        all.collect()
    }

    /// Returns what policies allow one user, and reports what they allow beyond that.
    fn rights_of(
        &self,
        user: &str,
        policies: &[String],
        subject: String,
    ) -> Result<IdentityRights, Failure> {
        let policies =
            Vec::from_iter(policies.iter().map(|text| text.replace(USER_VARIABLE, user)));
        let rights = self.rights(&policies)?;
        rights.omissions.iter().for_each(|cause| self.import.omit(&subject, cause));
        Ok(rights)
    }

    fn rights(&self, policies: &[String]) -> Result<IdentityRights, Failure> {
        identity_rights(policies, self.buckets)
            .map_err(|cause| Failure::refused(format_args!("{cause}, so it gets nothing")))
    }

    /// Returns the policies of a user and of the user's enabled groups.
    fn policies_of(&self, user: &str) -> Vec<String> {
        let IamExport { users, groups, user_policies, group_policies, .. } = self.export;
        if !users.contains_key(user) {
            return vec![ROOT_POLICY.to_owned()];
        }

        let groups = groups
            .iter()
            .filter(|(name, group)| group.status == "enabled" && self.is_member(user, name));
        let mappings =
            groups.map(|(name, _)| group_policies.get(name)).chain([user_policies.get(user)]);
        mappings.flat_map(|mapping| self.policies(mapping)).collect()
    }

    /// Returns the texts of the attached policies. As in MinIO, an unknown name has no effect.
    fn policies(&self, mapping: Option<&Mapping>) -> Vec<String> {
        let names = mapping.into_iter().flat_map(|mapping| mapping.policy.split(','));
        names.filter_map(|name| self.export.policies.get(name.trim())).map(standard_text).collect()
    }

    fn is_member(&self, user: &str, group: &str) -> bool {
        self.export.groups[group].members.iter().flatten().any(|member| member == user)
    }
}

/// Returns those rights that grants in buckets can express.
fn directories(allowed: &IdentityRights) -> DirectoryRights {
    let all =
        allowed.rights.iter().filter(|(keys, _)| keys.is_directory() && !keys.text().is_empty());
    all.map(|(keys, rights)| (keys.text().to_owned(), *rights)).collect()
}

fn is_same_expiry(old: Option<WallTime>, new: Option<WallTime>) -> bool {
    old.zip(new).map_or(old == new, |(old, new)| old.distance(new) <= EXPIRY_TOLERANCE)
}

fn parse_key(id: &str, secret: &str) -> Result<(AccessKeyId, AccessSecret), Failure> {
    Ok((id.parse().map_err(Failure::refused)?, secret.parse().map_err(Failure::refused)?))
}

fn subject(kind: &str, name: &str) -> String {
    format!("{kind} {}", NameBytes::from(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expiry_is_the_same_only_within_the_tolerance() {
        let minute = |count: u64| Some(WallTime(count * 60_000));
        assert!(is_same_expiry(None, None) && is_same_expiry(minute(60), minute(61)));
        assert!(!is_same_expiry(minute(60), minute(30)) && !is_same_expiry(None, minute(60)));
    }
}
