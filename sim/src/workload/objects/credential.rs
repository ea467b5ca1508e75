//! Limited keys, temporary keys and sign-ins, and the checks that none reaches too far.

use super::key::{self, Key};
use super::{OWNER, ObjectUsers, REVOKED_KEYS_STAY_OUT, SCOPES_HOLD};
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::Gateway;
use crate::world::provider;
use crate::world::random::Random;
use dfs_client::{Client, ErrorKind, Principal, Right, Rights};
use dfs_core::model::Governance;
use dfs_core::wire::metadata::{
    AssumeRole, AssumeWebIdentity, ChangeObject, FileTarget, KeyLimits, KeyScope, ObjectChange,
    ScopeEntry, Signer,
};

/// Probability that a step uses a temporary key, in parts per million.
const TEMPORARY_PPM: u32 = 300_000;

/// Creates the key that [`ObjectUsers::leave_scope`] misuses.
pub(super) async fn create_limited_key(admin: &Client) -> Result<Signer, AnyError> {
    create_key(admin, "plain/d/", Right::Read.into()).await
}

/// Creates a key of the owner that has only these rights, and only at `path`.
async fn create_key(admin: &Client, path: &str, rights: Rights) -> Result<Signer, AnyError> {
    let scope = KeyScope(vec![ScopeEntry::new(path, rights)]);
    let limits = KeyLimits { lifetime: None, scope: Some(scope) };
    Ok(admin.access_keys().create_limited(Some(OWNER), limits).await?.signer())
}

/// The keys that [`ObjectUsers::exceed_rights`] misuses.
pub(super) struct NarrowAccessKeys {
    /// May only add objects to the vault.
    adding: Signer,
    /// May list, read and write in the vault, but has no rights on history or locks.
    current: Signer,
}

impl NarrowAccessKeys {
    pub(super) async fn create(admin: &Client) -> Result<NarrowAccessKeys, AnyError> {
        let current = Rights::of(&[Right::List, Right::Read, Right::Write]);
        Ok(NarrowAccessKeys {
            adding: create_key(admin, "vault/", Right::Add.into()).await?,
            current: create_key(admin, "vault/", current).await?,
        })
    }
}

/// Asks for all rights in each bucket.
fn widest_session() -> AssumeRole {
    let entries = ["plain/", "versioned/", "vault/"].map(|path| ScopeEntry::new(path, Rights::ALL));
    AssumeRole { seconds: 3600, scope: Some(KeyScope(entries.into())) }
}

impl ObjectUsers<'_> {
    /// Adds the provider, and lets its people use the plain bucket.
    pub(super) async fn set_up_provider(&self) -> Verdict {
        let admin = self.admin.client();
        admin.sign_on().set_provider(provider::settings()).await?;

        let group = Principal::Group(provider::GROUP.to_owned());
        admin
            .grants()
            .grant(FileTarget::Inode(self.plain.directory), group, Right::List.into())
            .await?;
        Ok(())
    }

    /// Returns a new temporary key of `parent`, or `None` if a fault prevents that.
    async fn temporary_key(
        &self,
        gateway: &Gateway,
        parent: &Signer,
    ) -> Result<Option<Signer>, AnyError> {
        let key = gateway.signed_by(parent).access_keys().assume_role(&widest_session()).await;
        Ok(self.record_result("s3-assume-role", parent, key)?.map(|key| key.signer()))
    }

    /// Returns `parent`, or sometimes a temporary key that is derived from it.
    pub(super) async fn some_key(
        &self,
        gateway: &Gateway,
        parent: &Signer,
        random: &mut Random,
    ) -> Result<Signer, AnyError> {
        let is_temporary = random.chance(TEMPORARY_PPM);
        let key = if is_temporary { self.temporary_key(gateway, parent).await? } else { None };
        Ok(key.unwrap_or_else(|| parent.clone()))
    }

    /// Creates another key for the owner, derives a temporary key, and revokes the first.
    pub(super) async fn revoke_key(&self, gateway: &Gateway) -> Verdict {
        let keys = self.admin.client().access_keys();
        let created = self.admin.process().run(keys.create(Some(OWNER))).await;
        let Some(key) = self.record_result("s3-create-key", OWNER, created)? else { return Ok(()) };
        let child = self.temporary_key(gateway, &key.signer()).await?;

        let revoked = self.admin.process().run(keys.revoke(&key.info.id)).await;
        if self.record_result("s3-revoke", OWNER, revoked)?.is_some() {
            self.revoked.borrow_mut().extend([key.signer()].into_iter().chain(child));
        }
        Ok(())
    }

    /// Signs a new person in, and then removes the user or its binding.
    pub(super) async fn remove_person(&self, gateway: &Gateway, random: &mut Random) -> Verdict {
        let name = format!("person-{}", self.people.replace(self.people.get() + 1));
        let request = AssumeWebIdentity { token: provider::token(&name), limits: widest_session() };
        let stranger = gateway.signed_by(&Signer::Anonymous);
        let sign_in = async || stranger.access_keys().assume_web_identity(&request).await;

        let Some(key) = self.record_result("s3-sign-in", &name, sign_in().await)? else {
            return Ok(());
        };
        let listing =
            gateway.signed_by(&key.signer()).objects().list(key::all_keys(&self.plain)).await;
        self.record_result("s3-list", &name, listing)?;

        let admin = self.admin.client();
        let removal = async {
            if random.chance(500_000) {
                admin.users().remove(&name).await
            } else {
                admin.sign_on().bind(&name, None).await
            }
        };
        let removed = self.admin.process().run(Box::pin(removal)).await;
        if self.record_result("s3-remove-person", &name, removed)?.is_none() {
            return Ok(());
        }

        self.revoked.borrow_mut().push(key.signer());
        if sign_in().await.is_ok() {
            let detail = format!("{name} can sign in again");
            return Err(Failure::correctness(REVOKED_KEYS_STAY_OUT, detail).into());
        }
        Ok(())
    }

    /// Checks that the latest `count` revoked keys can do nothing.
    pub(super) async fn use_revoked_keys(&self, gateway: &Gateway, count: usize) -> Verdict {
        let signers = Vec::from_iter(self.revoked.borrow().iter().rev().take(count).cloned());
        for signer in &signers {
            self.expect_refusals(gateway, signer, REVOKED_KEYS_STAY_OUT).await?;
        }
        Ok(())
    }

    /// Checks that the limited key, or a key derived from it, can do nothing outside its scope.
    pub(super) async fn leave_scope(&self, gateway: &Gateway, random: &mut Random) -> Verdict {
        let signer = self.some_key(gateway, &self.limited, random).await?;
        self.expect_refusals(gateway, &signer, SCOPES_HOLD).await?;
        self.exceed_rights(gateway, random).await
    }

    /// Checks that `add` deletes nothing, and that the current state includes no history and no lock.
    async fn exceed_rights(&self, gateway: &Gateway, random: &mut Random) -> Verdict {
        let signer = self.some_key(gateway, &self.narrow_keys.adding, random).await?;
        let adding = gateway.signed_by(&signer);
        let signer = self.some_key(gateway, &self.narrow_keys.current, random).await?;
        let current = gateway.signed_by(&signer);

        let Some((key, version)) = self.some_locked_version(random) else { return Ok(()) };
        let version = Some(version);
        let can_delete = async |client: &Client, key: &Key, version| {
            let results =
                client.objects().delete(&[key.deletion(version)], Governance::Enforce).await;
            results.is_ok_and(|results| results[0].is_ok())
        };
        let unused_key = Key::new(&self.vault, "unused")?;
        let hold = ChangeObject {
            key: key.object.clone(),
            version,
            change: ObjectChange::LegalHold(true),
        };

        // A missing object would show that the request has passed the check of its rights.
        let opened = current.objects().open(&unused_key.open_request(version)).await;
        let can_open = opened.map_or_else(|error| error.kind() == ErrorKind::NotFound, |_| true);

        let successes = [
            ("delete with `add`", can_delete(&adding, &unused_key, None).await),
            ("delete a version", can_delete(&current, &unused_key, version).await),
            ("open a version", can_open),
            (
                "list versions",
                current.objects().list_versions(key::all_keys(&self.vault), None).await.is_ok(),
            ),
            ("set a legal hold", current.objects().change(&hold).await.is_ok()),
        ];
        self.shared.tally.checked(SCOPES_HOLD, 1);
        match successes.into_iter().find(|(_, has_worked)| *has_worked) {
            Some((action, _)) => {
                Err(Failure::correctness(SCOPES_HOLD, format!("a narrow key can {action}")).into())
            }
            None => Ok(()),
        }
    }

    /// Reports a violation of `invariant` if `signer` can list, read or delete in the plain bucket.
    async fn expect_refusals(
        &self,
        gateway: &Gateway,
        signer: &Signer,
        invariant: &'static str,
    ) -> Verdict {
        let client = gateway.signed_by(signer);
        let objects = client.objects();
        let deletion = [Key::new(&self.plain, "d/stolen")?.deletion(None)];
        self.shared.tally.checked(invariant, 1);

        let has_access = objects.list(key::all_keys(&self.plain)).await.is_ok()
            || objects.open(&Key::new(&self.plain, "a")?.open_request(None)).await.is_ok()
            || (objects.delete(&deletion, Governance::Enforce).await)
                .is_ok_and(|results| results[0].is_ok());
        if has_access {
            return Err(Failure::correctness(invariant, format!("{signer} has access")).into());
        }
        Ok(())
    }
}
