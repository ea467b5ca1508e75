//! Changes the settings of a bucket. Its ACL and its policy are ordinary grants.
//!
//! The record of a policy has the rights that it has added. So withdrawing it leaves what was granted in other ways.

use super::{grant, user};
use crate::encoding;
use crate::format::Behaviour;
use crate::id::InodeId;
use crate::limit::{
    BUCKET_SETTINGS_BYTES_MAX, DIRECTORY_GRANTS_MAX, LIFECYCLE_RULES_MAX, POLICY_GRANTS_MAX, RETENTION_DAYS_MAX,
};
use crate::meta::cluster::revocation;
use crate::meta::inode::{bucket, fence, grants, inodes, mark, retention, usage};
use crate::meta::record::{PolicyRights, SettingsRecord};
use crate::meta::state::{BUCKET_SETTINGS, BUCKETS, Transaction};
use crate::meta::table::{MetadataError, StateError, StateReader};
use crate::meta::tree::directory;
use crate::model::{
    BucketAcl, BucketChange, BucketInfo, BucketRefusal, ChangeBucket, ChangeGrant, ChangedGrant, ChangedGrants,
    FilePath, FileTarget, MakeDirectory, Parents, PolicyGrant, Principal, Revoked, Rights, Versioning,
};
use crate::refusal::Refusal;

/// Changes one setting of a bucket.
pub fn change(tx: &mut Transaction<'_>, request: &ChangeBucket) -> Result<ChangedGrants, MetadataError> {
    let (id, mut bucket) = (request.bucket, bucket::existing(&tx.state, request.bucket)?);
    let (mut record, mut editor) = (tx.get(BUCKET_SETTINGS, id)?.unwrap_or_default(), GrantEditor::default());
    match request.change.clone() {
        BucketChange::Versioning(versioning) => set_versioning(tx, &mut bucket, versioning)?,
        BucketChange::Locking(_) if bucket.versioning != Versioning::Enabled => {
            return Err(BucketRefusal::WrongState.into());
        }
        BucketChange::Locking(locking) => {
            if locking.default.is_some_and(|(_, period)| !(1..=RETENTION_DAYS_MAX).contains(&period.days())) {
                return Err(Refusal::Malformed.into());
            }
            if bucket.locking.is_none() {
                retention::permit(tx, &bucket)?;
            }
            retention::check_days(tx, &bucket, locking.default.map_or(0, |(_, period)| period.days()))?;
            bucket.locking = Some(locking);
        }
        BucketChange::Lifecycle(rules) => record.settings.lifecycle = rules,
        BucketChange::Cors(rules) => record.settings.cors = rules,
        BucketChange::Tags(tags) => record.settings.tags = tags,
        BucketChange::Acl(mut acl) => {
            let (mut granted, below) = record.granted.into_iter().partition::<Vec<_>, _>(|it| it.directory == id);
            let is_removed = revocation::is_revoked(&tx.state, &Revoked::User(bucket.owner.clone()))?;
            if is_removed && tx.has(Behaviour::UserSettings) {
                acl.remove(&Principal::User(bucket.owner.clone()));
            } else {
                acl.insert(Principal::User(bucket.owner.clone()), Rights::ALL);
            }
            editor.replace(tx, id, acl)?;
            granted.iter_mut().try_for_each(|rights| editor.grant(tx, rights))?;
            record.granted = [granted, below].concat();
        }
        BucketChange::Policy(policy) => {
            editor.withdraw(tx, id, std::mem::take(&mut record.granted))?;
            let (text, wanted) = policy.map(|policy| (policy.text, policy.grants)).unzip();
            record.settings.policy = text;
            record.granted = editor.grant_policy(tx, id, wanted.unwrap_or_default())?;
        }
    }
    if record.settings.lifecycle.len() > LIFECYCLE_RULES_MAX
        || encoding::size(&record.settings) > BUCKET_SETTINGS_BYTES_MAX
    {
        return Err(BucketRefusal::SettingsTooLarge.into());
    }
    tx.put(BUCKETS, id, &bucket);
    if record == SettingsRecord::default() {
        tx.delete(BUCKET_SETTINGS, id);
    } else {
        tx.put(BUCKET_SETTINGS, id, &record);
    }
    Ok(editor.changes.into_iter().filter(|(_, change)| change.before != change.after).collect())
}

/// Enables or suspends versioning. The caller writes the bucket.
pub fn set_versioning(
    tx: &mut Transaction<'_>,
    bucket: &mut BucketInfo,
    versioning: Versioning,
) -> Result<(), MetadataError> {
    if versioning == Versioning::Off || bucket.locking.is_some() && versioning != Versioning::Enabled {
        return Err(BucketRefusal::WrongState.into());
    } else if bucket.versioning == Versioning::Off {
        // The file could be edited through a name outside of the bucket.
        if usage::of_tree(&tx.state, bucket.directory)?.linked > 0 {
            return Err(BucketRefusal::HasHardLinks.into());
        }
        fence::check_versioning(tx, bucket.directory)?;
        tx.counters.versioned_buckets += 1;
    }
    bucket.versioning = versioning;
    Ok(())
}

/// Returns the grants on the directory of a bucket, without the rights that its policy has added.
pub fn acl(view: &dyn StateReader, id: InodeId, record: &SettingsRecord) -> Result<BucketAcl, StateError> {
    let mut acl = grants::on(view, id)?.0;
    for PolicyRights { principal, added, .. } in record.granted.iter().filter(|granted| granted.directory == id) {
        acl.entry(principal.clone()).and_modify(|rights| *rights = rights.without(*added));
    }
    acl.retain(|_, rights| !rights.is_empty());
    Ok(acl)
}

/// Adds rights on the directory of a new bucket.
pub fn add_grants(tx: &mut Transaction<'_>, id: InodeId, mut acl: BucketAcl) -> Result<(), MetadataError> {
    for (principal, present) in grants::on(&tx.state, id)?.0 {
        acl.entry(principal).and_modify(|rights| *rights = *rights | present).or_insert(present);
    }
    GrantEditor::default().replace(tx, id, acl)
}

/// Withdraws what the policy of a bucket has granted. The caller deletes its record.
pub fn withdraw_policy(tx: &mut Transaction<'_>, id: InodeId) -> Result<(), MetadataError> {
    let granted = tx.get(BUCKET_SETTINGS, id)?.unwrap_or_default().granted;
    GrantEditor::default().withdraw(tx, id, granted)
}

/// Changes grants, and collects one result for each.
#[derive(Default)]
struct GrantEditor {
    changes: ChangedGrants,
}

impl GrantEditor {
    /// Returns the rights of the grant before.
    fn change(
        &mut self,
        tx: &mut Transaction<'_>,
        (directory, principal): (InodeId, &Principal),
        added: Rights,
        removed: Rights,
    ) -> Result<Rights, MetadataError> {
        let request =
            ChangeGrant { directory: FileTarget::Inode(directory), principal: principal.clone(), added, removed };
        let change @ ChangedGrant { before, after, .. } = grant::change(tx, &request)?;
        match self.changes.iter_mut().find(|(known, change)| known == principal && change.place.inode == directory) {
            Some((_, earlier)) => earlier.after = after,
            None => self.changes.push((request.principal, change)),
        }
        Ok(before)
    }

    /// Replaces all grants on a directory. A user who gets its first right there must have been added, or be the caller.
    fn replace(&mut self, tx: &mut Transaction<'_>, id: InodeId, acl: BucketAcl) -> Result<(), MetadataError> {
        if acl.len() > DIRECTORY_GRANTS_MAX {
            return Err(Refusal::TooManyGrants.into());
        }
        let present = grants::on(&tx.state, id)?.0;
        for (principal, rights) in &present {
            self.change(
                tx,
                (id, principal),
                Rights::NONE,
                rights.without(acl.get(principal).copied().unwrap_or_default()),
            )?;
        }
        for (principal, rights) in &acl {
            if let (Principal::User(name), None) = (principal, present.get(principal))
                && *name != tx.request.user
            {
                user::existing(&tx.state, name)?;
            }
            self.change(
                tx,
                (id, principal),
                rights.without(present.get(principal).copied().unwrap_or_default()),
                Rights::NONE,
            )?;
        }
        Ok(())
    }

    fn grant(&mut self, tx: &mut Transaction<'_>, rights: &mut PolicyRights) -> Result<(), MetadataError> {
        match self.change(tx, (rights.directory, &rights.principal), rights.wanted, Rights::NONE) {
            Err(MetadataError::Refused(Refusal::UserRemoved { .. })) => rights.added = Rights::NONE,
            before => rights.added = rights.wanted.without(before?),
        }
        Ok(())
    }

    fn grant_policy(
        &mut self,
        tx: &mut Transaction<'_>,
        bucket: InodeId,
        wanted: Vec<PolicyGrant>,
    ) -> Result<Vec<PolicyRights>, MetadataError> {
        if wanted.len() > POLICY_GRANTS_MAX {
            return Err(Refusal::TooManyGrants.into());
        }
        let grant = |PolicyGrant { below, principal, rights }| {
            if let Principal::User(name) = &principal {
                user::existing(&tx.state, name)?;
            }
            let path = below.map(|name| FilePath { start: bucket, name, parents: Parents::Implicit });
            let make = path.map(|path| MakeDirectory { path, attributes: tx.request.time.into(), is_exclusive: false });
            let directory = make.map_or(Ok(bucket), |make| directory::make(tx, &make).map(|made| made.inode))?;
            let mut rights = PolicyRights { directory, principal, wanted: rights, added: Rights::NONE };
            self.grant(tx, &mut rights).map(|()| rights)
        };
        wanted.into_iter().map(grant).collect()
    }

    /// Passes over directories that have left the bucket, because the caller may have no right there.
    fn withdraw(
        &mut self,
        tx: &mut Transaction<'_>,
        bucket: InodeId,
        granted: Vec<PolicyRights>,
    ) -> Result<(), MetadataError> {
        for PolicyRights { directory, principal, added, .. } in granted {
            let is_in_tree = inodes::get(&tx.state, directory)?.is_some_and(|record| record.links() > 0);
            if is_in_tree && mark::above(&tx.state, directory)?.0.contains(&bucket) {
                self.change(tx, (directory, &principal), Rights::NONE, added)?;
            }
        }
        Ok(())
    }
}
