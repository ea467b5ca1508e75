//! Decides who may read and change objects.
//!
//! The rights on an object are those on its directory.

use super::{Access, Permit, directory_of};
use crate::inode::bucket;
use crate::inode::requester::Rules;
use crate::state::MULTIPARTS;
use crate::table::MetadataError;
use crate::tree::path::{self, NameLookup};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    BucketInfo, BucketRefusal, ChangeObject, CompleteMultipart, DeleteObjects, EtagPattern,
    FileTarget, Multipart, ObjectChange, ObjectCondition, ObjectKey, ObjectLock, PutDirectory,
    Right, Rights,
};
use dfs_core::types::id::InodeId;
use dfs_core::types::name::NameBytes;
use dfs_core::wire::metadata::KeySelection;

impl Access<'_> {
    /// Checks a right on an object's directory, and returns the bucket.
    pub(crate) fn require_object(
        &self,
        key: &ObjectKey,
        right: Right,
    ) -> Result<BucketInfo, MetadataError> {
        self.require_in_bucket(key.bucket, &key.text(), right)
    }

    /// Checks that the caller has `right` on the selected keys, and returns the bucket.
    pub(crate) fn require_object_keys(
        &self,
        keys: &KeySelection,
        right: Right,
    ) -> Result<BucketInfo, MetadataError> {
        self.require_in_bucket(keys.bucket, keys.prefix.as_bytes(), right)
    }

    /// Checks that the caller has all `needed` rights on an object's directory.
    fn require_on_object(&self, key: &ObjectKey, needed: Rights) -> Result<Permit, MetadataError> {
        bucket::existing(self.view, key.bucket)?;
        let rights = self.rights_on_name(key.bucket, &key.text())?;
        if let Some(missing_right) = needed.without(rights).iter().next() {
            self.require_object(key, missing_right)?;
        }
        Ok(Permit::by_name(rights))
    }

    /// Checks that the caller has `add` or `write` on a key, and returns all its rights there.
    pub(super) fn require_creation_in_bucket(
        &self,
        id: InodeId,
        key: &[u8],
    ) -> Result<Permit, MetadataError> {
        bucket::existing(self.view, id)?;
        let rights = self.rights_on_name(id, key)?;
        if !rights.has(Right::Add) {
            self.require_in_bucket(id, key, Right::Write)?;
        }
        Ok(Permit::by_name(rights))
    }

    /// Checks that the caller may store an object with this lock and condition.
    pub(crate) fn may_store_object(
        &self,
        key: &ObjectKey,
        lock: ObjectLock,
        condition: Option<&ObjectCondition>,
    ) -> Result<Permit, MetadataError> {
        let permit = self.require_creation_in_bucket(key.bucket, &key.text())?;

        // An exclusive write replaces nothing, and should fail with its own error.
        let is_exclusive =
            condition.is_some_and(|condition| condition.if_none_match == Some(EtagPattern::Any));
        if permit.only_adds() && !is_exclusive {
            self.may_store(&key.path())?;
        }

        let mut needed =
            condition.map_or_default(|condition| self.requester.needed_to_test(condition));
        if lock != ObjectLock::default() {
            needed = needed | Right::Lock.into();
        }
        if needed.without(permit.rights).is_empty() {
            Ok(permit)
        } else {
            self.require_on_object(key, needed)
        }
    }

    /// Checks that the caller may create the directory of a key, or replace its metadata.
    pub(crate) fn may_put_directory(
        &self,
        request: &PutDirectory,
    ) -> Result<Permit, MetadataError> {
        let PutDirectory { key, condition, .. } = request;
        let permit = self.may_store_object(key, ObjectLock::default(), Some(condition))?;
        if permit.only_adds()
            && matches!(path::look(self.view, &key.path())?, NameLookup::Found(..))
        {
            return self.require_on_object(key, Right::Write.into());
        }
        Ok(permit)
    }

    /// Checks that the caller may change the tags or the lock of an object.
    pub(crate) fn may_change_object(
        &self,
        request: &ChangeObject,
    ) -> Result<Permit, MetadataError> {
        let needed = match (&request.change, self.requester.rules) {
            (_, Rules::Level4) => Right::Write.into(),
            (ObjectChange::Tags(_), _) if request.version.is_some() => {
                Right::Write | Right::WriteHistory
            }
            (ObjectChange::Tags(_), _) => Right::Write.into(),
            (ObjectChange::Retention { .. } | ObjectChange::LegalHold(_), _) => Right::Lock.into(),
        };
        self.require_on_object(&request.key, needed)
    }

    /// Checks that the caller began a multipart upload and may still add its key, or manages it.
    pub(crate) fn may_use_multipart(&self, upload: &Multipart) -> Result<Permit, MetadataError> {
        let permit = self.require_creation_in_bucket(upload.key.bucket, &upload.key.text())?;
        if permit.rights.has(Right::Manage) || self.requester.rules == Rules::Level4 {
            return Ok(permit);
        }

        // The command itself refuses an upload that does not exist.
        match MULTIPARTS.get(self.view, (upload.key.bucket, upload.key.text(), upload.id))? {
            Some(record) if !self.owns(&record.user) => {
                self.require_on_object(&upload.key, Right::Manage.into())
            }
            _ => Ok(permit),
        }
    }

    /// Checks that the caller may complete a multipart upload. Its lock was checked at its start.
    pub(crate) fn may_complete(
        &self,
        request: &CompleteMultipart,
    ) -> Result<Permit, MetadataError> {
        let upload = &request.upload;
        let permit = self.may_use_multipart(upload)?;

        // A repeated request finds its own object at the key, and replaces nothing.
        if !MULTIPARTS.contains(self.view, (upload.key.bucket, upload.key.text(), upload.id))? {
            return Ok(permit);
        }
        self.may_store_object(&upload.key, ObjectLock::default(), Some(&request.condition))
    }

    /// Checks that the caller may write at least one of the keys, all in the same bucket.
    ///
    /// The command itself checks each key, and refuses the forbidden ones individually.
    pub(crate) fn may_delete_objects(
        &self,
        request: &DeleteObjects,
    ) -> Result<Permit, MetadataError> {
        if request.objects.windows(2).any(|pair| pair[0].key.bucket != pair[1].key.bucket) {
            return Err(Refusal::Malformed.into());
        }

        // At level 4, the command would delete every key that the caller may write.
        if self.requester.rules == Rules::Narrowing {
            for object in &request.objects {
                if self.rights_on_name(object.key.bucket, &object.key.text())?.has(Right::Write) {
                    self.require_on_object(&object.key, self.requester.needed_to_delete(object))?;
                }
            }
        }

        // Stop at the first key that is not refused.
        let mut result = Ok(Permit::ALL);
        for object in &request.objects {
            result = self.require_on_object(&object.key, Right::Write.into());
            if !matches!(result, Err(MetadataError::Refused(_))) {
                break;
            }
        }
        result
    }

    /// Checks a right on a key or prefix in a bucket, and returns the bucket.
    ///
    /// The empty prefix stands for the bucket itself. A caller who cannot see the bucket is told
    /// that it does not exist.
    /// S3 gateway requests (`is_signed`) are denied openly, because S3 bucket names
    /// are public.
    pub(crate) fn require_in_bucket(
        &self,
        id: InodeId,
        key: &[u8],
        right: Right,
    ) -> Result<BucketInfo, MetadataError> {
        let bucket = bucket::existing(self.view, id)?;
        let rights = self.rights_on_name(id, key)?;
        if rights.has(right) {
            Ok(bucket)
        } else if self.is_signed()
            || !rights.is_empty()
            || self.leads_to_grant(&FileTarget::Inode(id))?
        {
            let name =
                NameBytes::concat(&[bucket.name.as_str().as_bytes(), b"/", directory_of(key)]);
            Err(self.requester.lacks(right, name.without_slash().into()).into())
        } else {
            Err(BucketRefusal::NoSuchBucket.into())
        }
    }
}
