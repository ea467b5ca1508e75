//! Creates, removes and lists buckets, and decides who may do that.

use super::{mode, setting};
use crate::access::{Access, Permit};
use crate::cluster::{allotment, privilege, query};
use crate::commit::multipart;
use crate::identity::{reserved_name, user};
use crate::inode::requester::NOBODY;
use crate::inode::{
    acceptance, account, bucket, fence, grants, inodes, mark, public_access, retention,
};
use crate::notification::rule;
use crate::record::{EntryTarget, Resource};
use crate::state::{
    BUCKET_MODES, BUCKET_SETTINGS, BUCKETS, KEPT_VERSIONS, LOCK_LIMITS, MULTIPARTS, OWNED_BUCKETS,
    Transaction, USERS,
};
use crate::table::{MetadataError, StateError};
use crate::tree::path::{self, NameLookup};
use crate::tree::{directory, former_name};
use dfs_core::format::Added;
use dfs_core::limit::{FREED_PARTS_PER_ENTRY_MAX, LIST_PAGE_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    BucketAcl, BucketChange, BucketInfo, BucketName, BucketRefusal, ChangeBucket, CreateBucket,
    DROP_SLASHES_ATTRIBUTE, Locking, MakeDirectory, MultipartId, NotificationRefusal, Principal,
    Privilege, RemoveBucket, RemoveDirectory, Right, Rights, SetBucketOwner, Versioning,
};
use dfs_core::types::id::{CommitNumber, InodeId};
use dfs_core::types::name::NameBytes;
use dfs_core::wire::metadata::{BucketDetails, FindBucket, FoundBucket, ListBuckets, ShowBucket};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// Creates a bucket, or turns an existing directory into one.
pub fn create(
    tx: &mut Transaction<'_>,
    request: &CreateBucket,
) -> Result<BucketInfo, MetadataError> {
    let owner = request.owner.clone().unwrap_or_else(|| tx.request.user.clone());
    let path = request.name.directory().into();

    // The name must be free, unless the request adopts the directory that has it.
    let adopted_directory = match path::look(&tx.state, &path)? {
        NameLookup::Found(_, EntryTarget::Directory(id)) => match tx.get(BUCKETS, id)? {
            Some(bucket) if bucket.owner == owner => return Err(BucketRefusal::AlreadyOwned.into()),
            None if request.adopts => Some(id),
            _ => return Err(BucketRefusal::NameTaken.into()),
        },
        NameLookup::Found(..) if request.adopts => return Err(Refusal::NotDirectory.into()),
        NameLookup::Found(..) => return Err(BucketRefusal::NameTaken.into()),
        _ if request.adopts => return Err(Refusal::NotFound.into()),
        _ => None,
    };
    if !tx.request.is_privileged {
        reserved_name::check_bucket(&tx.state, request, &tx.request.user)?;
    }

    // Check the owner and its limits. Administrators may exceed the limits.
    let user = USERS.get(&tx.state, owner.clone())?.unwrap_or_default();
    let limit = user.buckets_max;
    if !tx.request.is_privileged && allotment::of_caller(tx, Resource::Buckets)? >= limit.into() {
        return Err(BucketRefusal::TooManyBuckets { user: owner, limit }.into());
    }
    if owner != tx.request.user {
        user::existing(&tx.state, &owner)?;
    }
    // The trash of the owner's removed buckets is limited too.
    if !tx.request.is_privileged {
        account::check_removed(&tx.state, &owner, user.settings.quota)?;
    }

    // Create or adopt the directory, and flag it as a bucket.
    let mut make_directory =
        MakeDirectory { path, attributes: tx.request.time.into(), is_exclusive: true };
    make_directory.attributes.owner = user.settings.owner;
    make_directory.attributes.mode = mode::initial(tx);
    let directory = match adopted_directory {
        Some(directory) => directory,
        None => directory::make(tx, &make_directory)?.inode,
    };
    if adopted_directory.is_none() && make_directory.attributes.mode.is_some() {
        tx.put(BUCKET_MODES, directory, &());
    }
    mark::change(tx, directory, |marks| marks.is_bucket = true)?;

    // Give the owner all rights, on top of the requested ACL. Object lock also needs versioning.
    let name = request.name.clone();
    let created = tx.request.time;
    let mut bucket = BucketInfo {
        directory,
        name,
        owner,
        created,
        versioning: Versioning::Off,
        locking: None,
        public_access_block: None,
        is_owner_enforced: false,
    };
    let owner_grant = (Principal::User(bucket.owner.clone()), Rights::ALL);
    setting::add_grants(
        tx,
        directory,
        request.acl.clone().into_iter().chain([owner_grant]).collect(),
    )?;
    if request.has_locking {
        retention::permit(tx, &bucket)?;
        setting::set_versioning(tx, &mut bucket, Versioning::Enabled)?;
        bucket.locking = Some(Locking::default());
    }

    privilege::give(tx, Privilege::BucketOwner(directory, bucket.owner.clone()))?;
    register(tx, &bucket)?;

    // An adopted directory takes no new name, so it stays as confirmed as it was.
    match adopted_directory {
        Some(_) => acceptance::handle_new_owner(tx, &bucket)?,
        None => acceptance::handle_new_bucket(tx, &bucket)?,
    }
    Ok(bucket)
}

/// Transfers a bucket to another user.
pub fn set_owner(
    tx: &mut Transaction<'_>,
    request: &SetBucketOwner,
) -> Result<BucketInfo, MetadataError> {
    let id = request.bucket;
    let old_bucket = bucket::existing(&tx.state, request.bucket)?;
    let settings = user::existing(&tx.state, &request.owner)?.settings;
    let new_bucket = BucketInfo { owner: request.owner.clone(), ..old_bucket.clone() };
    privilege::give(tx, Privilege::BucketOwner(id, new_bucket.owner.clone()))?;
    if new_bucket == old_bucket {
        return Ok(new_bucket);
    }

    privilege::withdraw(tx, Privilege::BucketOwner(id, old_bucket.owner.clone()))?;
    unregister(tx, &old_bucket)?;
    register(tx, &new_bucket)?;
    acceptance::handle_new_owner(tx, &new_bucket)?;
    mode::handle_new_owner(tx, id, settings.owner)?;

    // If the bucket limits object lock retention, the new owner's limit now applies.
    if LOCK_LIMITS.contains(&tx.state, id)? {
        tx.put(LOCK_LIMITS, id, &settings.lock_days.into());
    }

    // Remove the old owner from the ACL. Setting the ACL grants all rights to the new owner.
    let old_owner = Principal::User(old_bucket.owner);
    setting::note_direct_grant(tx, id, &old_owner, Rights::NONE, Rights::ALL)?;
    let mut acl = setting::acl(&tx.state, id, &tx.get(BUCKET_SETTINGS, id)?.unwrap_or_default())?;
    acl.remove(&old_owner);
    setting::apply(tx, &ChangeBucket { bucket: id, change: BucketChange::Acl(acl) })?;
    Ok(new_bucket)
}

/// Stores and indexes a bucket, and counts it against its owner's limits.
fn register(tx: &mut Transaction<'_>, bucket: &BucketInfo) -> Result<(), StateError> {
    tx.put(BUCKETS, bucket.directory, bucket);
    for key in index_keys(bucket) {
        tx.put(OWNED_BUCKETS, key, &bucket.directory);
    }

    allotment::add(tx, &bucket.owner, Resource::Buckets, 1)?;
    account::update(tx, &bucket.owner)
}

/// Deletes a bucket's record and index keys, and stops counting it against its owner's limits.
fn unregister(tx: &mut Transaction<'_>, bucket: &BucketInfo) -> Result<(), StateError> {
    tx.delete(BUCKETS, bucket.directory);
    for key in index_keys(bucket) {
        tx.delete(OWNED_BUCKETS, key);
    }

    allotment::add(tx, &bucket.owner, Resource::Buckets, -1)?;
    account::update(tx, &bucket.owner)
}

/// Returns true if the caller could not remove a bucket before its events are delivered.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn removal_awaits_events(access: &Access<'_>, id: InodeId) -> Result<bool, MetadataError> {
    let Some(bucket) = BUCKETS.get(access.view, id)? else { return Ok(false) };
    let is_waiting = rule::has_undelivered(access.view, &bucket.name.directory().prefix())?;
    Ok(is_waiting && may_manage_bucket(access, id).is_ok())
}

/// Removes a bucket. Also removes its directory, unless the request keeps the files.
pub fn remove(tx: &mut Transaction<'_>, request: &RemoveBucket) -> Result<(), MetadataError> {
    let id = request.bucket;
    let mut bucket = bucket::existing(&tx.state, request.bucket)?;
    let first_upload_key = |id| (InodeId(id), NameBytes::default(), MultipartId(0));
    let uploads = MULTIPARTS
        .range(first_upload_key(id.0)..first_upload_key(id.0 + 1))
        .rows(&tx.state, FREED_PARTS_PER_ENTRY_MAX + 1)?;
    let account = account::of(&tx.state, id)?;

    if request.keeps_files && bucket.versioning != Versioning::Off {
        return Err(BucketRefusal::WrongState.into());
    }
    // Only an administrator may keep the files, because they would no longer count against the
    // owner's quota. A mirror's round must follow its source.
    let is_round = fence::is_round_in(tx, InodeId::ROOT, InodeId::ROOT)?;
    if request.keeps_files && account.is_some() && !tx.request.is_privileged && !is_round {
        return Err(Refusal::NotPermitted.into());
    }

    // The bucket must have no files to lose, no older versions, and no more multipart uploads than
    // one log entry can abort.
    let would_lose_files = !request.keeps_files && inodes::has_entries(&tx.state, id)?;
    if would_lose_files || has_older_versions(tx, id)? || uploads.len() > FREED_PARTS_PER_ENTRY_MAX
    {
        return Err(BucketRefusal::NotEmpty.into());
    }

    let key = bucket.name.directory().prefix();
    if !is_round && rule::has_undelivered(&tx.state, &key)? {
        return Err(Refusal::from(NotificationRefusal::Undelivered).into());
    }

    // Abort the open multipart uploads, and turn the bucket into a plain directory.
    for (row, record) in uploads {
        multipart::end(tx, row, &record)?;
    }
    if tx.get(BUCKET_SETTINGS, id)?.is_some_and(|record| record.settings.policy.is_some()) {
        privilege::withdraw(tx, Privilege::Policy(id))?;
    }
    setting::withdraw_policy(tx, id)?;
    mark::change(tx, id, |marks| marks.is_bucket = false)?;
    tx.counters.versioned_buckets -= u64::from(bucket.versioning != Versioning::Off);
    public_access::set_block(tx, &mut bucket, None);
    tx.delete(BUCKET_SETTINGS, id);
    rule::edit(tx, &key, |notifications| notifications.0.clear())?;
    if LOCK_LIMITS.contains(&tx.state, id)? {
        tx.delete(LOCK_LIMITS, id);
    }
    if BUCKET_MODES.contains(&tx.state, id)? {
        tx.delete(BUCKET_MODES, id);
    }
    unregister(tx, &bucket)?;
    if request.keeps_files {
        return Ok(());
    }

    // Remove the directory. Its trash still counts for the owner, and its name stays reserved.
    if let Some(account) = account {
        account::remember_removed(tx, &account.user, id);
    }
    directory::remove(
        tx,
        &RemoveDirectory {
            path: bucket.name.directory().into(),
            when_empty: false,
            expected: None,
        },
    )?;
    Ok(former_name::keep_for_owner(tx, &bucket)?)
}

/// Returns true if the bucket has any older object versions or delete markers.
fn has_older_versions(tx: &Transaction<'_>, bucket: InodeId) -> Result<bool, MetadataError> {
    let first_key = |id| (InodeId(id), NameBytes::default(), Reverse(CommitNumber(u64::MAX)));
    let versions =
        KEPT_VERSIONS.range(first_key(bucket.0)..first_key(bucket.0 + 1)).keys(&tx.state, 1)?;
    Ok(!versions.is_empty())
}

/// Returns the bucket's two keys in [`OWNED_BUCKETS`].
///
/// One is under its owner. The other is under the empty owner, which lists all buckets.
fn index_keys(bucket: &BucketInfo) -> [(String, String); 2] {
    [bucket.owner.clone(), String::new()].map(|owner| (owner, bucket.name.to_string()))
}

/// Checks that the caller may create a bucket for the requested owner.
pub fn may_create_bucket(
    access: &Access<'_>,
    request: &CreateBucket,
) -> Result<Permit, MetadataError> {
    if access.user() == NOBODY || request.owner.as_ref().is_some_and(|owner| !access.owns(owner)) {
        return Err(Refusal::NotPermitted.into());
    }
    let prefix = request.name.directory().prefix();
    if !access.requester.scope_at(access.view, InodeId::ROOT, &prefix)?.has(Right::Manage) {
        return Err(access.requester.lacks(Right::Manage, prefix.without_slash().into()).into());
    }
    if request.adopts {
        return access.require(&request.name.directory().into(), Right::Manage);
    }

    // Refuse early if the user may not have buckets, so that it cannot probe which names are
    // taken. Requests through an S3 gateway (`is_signed`) are exempt: S3 reveals those names
    // anyway.
    let limit = USERS.get(access.view, access.user().to_owned())?.unwrap_or_default().buckets_max;
    if limit == 0 && !access.requester.is_privileged && !access.is_signed() {
        return Err(BucketRefusal::TooManyBuckets { user: access.user().to_owned(), limit }.into());
    }
    Ok(Permit::ALL)
}

/// Checks that the caller has `manage` on the bucket's top directory (the empty path).
pub fn may_manage_bucket(access: &Access<'_>, id: InodeId) -> Result<Permit, MetadataError> {
    access.require_in_bucket(id, b"", Right::Manage).map(|_| Permit::ALL)
}

/// Looks up a bucket by name.
///
/// # Errors
/// [`BucketRefusal::NoSuchBucket`], or a native (non-S3) client may not see the bucket.
pub fn find_bucket(
    access: &Access<'_>,
    FindBucket { name }: &FindBucket,
) -> Result<FoundBucket, MetadataError> {
    // Bucket names are public through an S3 gateway (`is_signed`). Other callers must be able
    // to see the directory.
    if !access.is_signed() {
        access.check_visible(&name.directory().into())?;
    }

    // The index lists every bucket under the empty owner name.
    let id = OWNED_BUCKETS
        .get(access.view, (String::new(), name.to_string()))?
        .ok_or(BucketRefusal::NoSuchBucket)?;
    let record = BUCKET_SETTINGS.get(access.view, id)?.unwrap_or_default();
    let mut public_grants = BucketAcl::new();
    for directory in [InodeId::ROOT, id] {
        let grants = grants::on(access.view, directory)?.0;
        for (principal, rights) in grants.into_iter().filter(|(principal, _)| principal.is_public())
        {
            let rights = access.requester.rules.effective_rights(
                access.view,
                directory,
                &principal,
                rights,
            )?;
            let all = public_grants.entry(principal).or_default();
            *all = *all | rights;
        }
    }
    public_grants.retain(|_, rights| !rights.is_empty());

    let user_rights = access.requester.in_directory(access.view, id)?;
    let rights = user_rights & access.requester.scope_at(access.view, id, b"")?;
    let has_grant_below = !rights.has(Right::List)
        && is_in_scope(access, name)
        && ((access.requester.scope.is_some() && !user_rights.is_empty())
            || !access.paths_to_own_grants()?.through(id).is_empty());

    // Only gateways need the rules, whose prefixes are names in the bucket.
    let mut expiry_rules = record.settings.lifecycle;
    expiry_rules.retain(|rule| access.is_signed() && rule.is_enabled && rule.expiry.is_some());

    let unaccepted_owner = acceptance::unaccepted_owner(access.view, &access.requester, id)?;
    let extended = inodes::referred(access.view, id)?.extended;
    Ok(FoundBucket {
        is_unaccepted: Added(unaccepted_owner.is_some()),
        is_imported: record.is_imported,
        drops_leading_slashes: Added(extended.0.contains_key(DROP_SLASHES_ATTRIBUTE)),
        info: BUCKETS.referred(access.view, id)?,
        rights,
        has_grant_below,
        cors: record.settings.cors,
        expiry_rules,
        public: public_grants,
        is_encrypted: query::cluster(access.view)?.ok_or(Refusal::Unavailable)?.1.is_encrypted,
    })
}

/// Returns false if the caller's access key is limited to other buckets.
fn is_in_scope(access: &Access<'_>, bucket: &BucketName) -> bool {
    access.requester.scope.as_ref().is_none_or(|scope| scope.reaches(bucket))
}

/// Returns all settings of a bucket.
///
/// # Errors
/// There is no such bucket, or the caller lacks `manage` on it.
pub fn show_bucket(
    access: &Access<'_>,
    request: &ShowBucket,
) -> Result<BucketDetails, MetadataError> {
    let info = access.require_in_bucket(request.bucket, b"", Right::Manage)?;
    let record = BUCKET_SETTINGS.get(access.view, request.bucket)?.unwrap_or_default();
    let acl = setting::acl(access.view, request.bucket, &record)?;
    Ok(BucketDetails { info, settings: record.settings, acl })
}

/// Returns one page of the buckets that the caller owns or has a grant in.
///
/// Other users' public buckets are not listed.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn list_buckets(
    access: &Access<'_>,
    request: &ListBuckets,
) -> Result<Vec<BucketInfo>, MetadataError> {
    // Administrators, and callers with a non-public grant on the root, see all buckets.
    let root_grants = grants::on(access.view, InodeId::ROOT)?.0;
    let sees_all = access.requester.is_privileged
        || root_grants.keys().any(|principal| access.is_own(principal));

    // The empty owner lists all buckets, and "~" sorts after every bucket name.
    let owner = if sees_all { "" } else { access.user() };
    let key = |name: &str| (owner.to_owned(), name.to_owned());
    let owned_buckets =
        OWNED_BUCKETS.range(key("")..key("~")).after_key(request.after.as_deref().map(key));
    let mut ids: BTreeSet<InodeId> =
        owned_buckets.rows(access.view, LIST_PAGE_MAX)?.into_iter().map(|(_, id)| id).collect();
    // The buckets of a limited key may be beyond that page.
    for entry in access.requester.scope.iter().flat_map(|scope| &scope.0) {
        let selection = entry.selection();
        let name = selection.text().split('/').next().unwrap_or_default();
        ids.extend(OWNED_BUCKETS.get(access.view, key(name))?);
    }
    if !sees_all {
        // Add the top-level directories that lead to the caller's grants.
        ids.extend(access.paths_to_own_grants()?.through(InodeId::ROOT).into_values());
    }

    let buckets = ids.into_iter().filter_map(|id| BUCKETS.get(access.view, id).transpose());
    let mut buckets: Vec<BucketInfo> = buckets.collect::<Result<_, StateError>>()?;
    buckets.retain(|bucket| Some(bucket.name.as_str()) > request.after.as_deref());
    buckets.retain(|bucket| is_in_scope(access, &bucket.name));
    buckets.sort_by(|first, second| first.name.cmp(&second.name));
    buckets.truncate(LIST_PAGE_MAX);
    Ok(buckets)
}
