//! Answers queries about objects, and decides who may change them.
//!
//! The rights on an object are those on its directory.

use super::{Access, Permit};
use crate::commit::multipart;
use crate::inode::requester::Rules;
use crate::inode::{bucket, description};
use crate::object::listing;
use crate::object::version_scope::VersionScope;
use crate::state::{BUCKETS, MULTIPARTS, PARTS, VERSION_PARTS};
use crate::table::MetadataError;
use crate::tree::object;
use crate::tree::path::{self, NameLookup};
use dfs_core::limit::LIST_PAGE_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    BucketInfo, BucketRefusal, ChangeObject, CompleteMultipart, DeleteObjects, EtagPattern,
    ExtendedAttributes, Multipart, ObjectChange, ObjectCondition, ObjectKey, ObjectLock,
    PutDirectory, Right, Rights, Versioning,
};
use dfs_core::types::id::InodeId;
use dfs_core::wire::metadata::{
    GroupLocations, GroupPage, KeyPage, KeySelection, ListMultiparts, ListObjects, ListParts,
    ListVersions, MultipartInfo, ObjectSummary, OpenObject, OpenedObject, PartPage,
};

impl Access<'_> {
    /// Checks a right on an object's directory, and returns the bucket.
    fn require_object(&self, key: &ObjectKey, right: Right) -> Result<BucketInfo, MetadataError> {
        self.require_in_bucket(key.bucket, &key.text(), right)
    }

    /// Checks that the caller has `right` on the selected keys, and returns the bucket.
    pub(super) fn require_object_keys(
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

    /// Returns a version of an object.
    ///
    /// Also returns its chunk locations, if the request asks for them and they fit in one group.
    ///
    /// # Errors
    /// The caller may not read it, or it does not exist.
    pub fn open_object(
        &self,
        request: &OpenObject,
    ) -> Result<(OpenedObject, Vec<GroupLocations>), MetadataError> {
        let OpenObject { key, version, parts, locates } = request;
        let checkpoint = match version {
            None => self.serving_checkpoint(key.bucket, &key.text(), Right::Read)?,
            Some(_) => None,
        };
        let bucket = match checkpoint {
            Some(_) => bucket::existing(self.view, key.bucket)?,
            None if version.is_some() => self.require_object(key, Right::ReadHistory)?,
            None => self.require_object(key, Right::Read)?,
        };
        let object_version = match checkpoint {
            Some(checkpoint) => self.object_in_checkpoint(checkpoint, &bucket, key)?,
            None => object::existing(self.view, &bucket, key, *version)?,
        };
        if version.is_some() {
            let scope = VersionScope::of(
                self.view,
                &self.requester,
                key.bucket,
                &key.text(),
                Right::ReadHistory,
            )?;
            if !scope.covers(&object_version) {
                return Err(BucketRefusal::Denied.into());
            }
        }

        let summary =
            object_version.summary(&bucket, String::from_utf8_lossy(&key.text()).into_owned());
        let (lock, upload) =
            object_version.record().map_or_default(|record| (record.lock, record.upload));

        // Only a version from a multipart upload has parts.
        let parts = match object_version.bytes() {
            Some(bytes) if upload.is_some() && parts.limit > 0 => {
                let first_part = u32::from(parts.after) + 1;
                let limit = usize::from(parts.limit).min(LIST_PAGE_MAX);
                let rows = VERSION_PARTS
                    .range((bytes.created, first_part)..=(bytes.created, u32::MAX))
                    .rows(self.view, limit)?;
                rows.into_iter().map(|(_, part)| part).collect()
            }
            _ => Vec::new(),
        };

        // Return the extended attributes separately, because a directory has them but no file.
        let mut extended = ExtendedAttributes::default();
        let mut file = None;
        if let Some((id, mut record)) = object_version.inode {
            extended = std::mem::take(&mut record.extended);
            if record.version().is_some() {
                file = Some(description::file(id, key.name.clone(), record)?);
            }
        }

        // For an unfinished file, `file` is an old version, which the checkpoint does not contain.
        if let (Some(file), Some(checkpoint)) = (&mut file, checkpoint)
            && !*file.is_unfinished
        {
            let revision = self.readable_revision(checkpoint, file.revision())?;
            file.inode = revision.inode;
            file.commit = revision.commit;
        }

        let groups = match &file {
            Some(file) if *locates => self.locate_single_group(file)?,
            _ => Vec::new(),
        };
        let part_count = upload.map_or(0, |(_, count)| count);
        let locations = GroupPage::default();
        Ok((
            OpenedObject { summary, bucket, extended, lock, file, part_count, parts, locations },
            groups,
        ))
    }

    /// Returns one page of the current objects.
    ///
    /// # Errors
    /// There is no such bucket, or the caller may not list the directory of the prefix.
    pub fn list_objects(
        &self,
        ListObjects { keys }: &ListObjects,
    ) -> Result<KeyPage<ObjectSummary>, MetadataError> {
        self.list_complete_rounds(keys, Right::List, |view, bucket| {
            Ok(listing::objects(view, bucket, keys)?)
        })
    }

    /// Returns one page of all versions and delete markers.
    ///
    /// # Errors
    /// There is no such bucket, or the caller may not list the prefix's directory.
    pub fn list_versions(
        &self,
        request: &ListVersions,
    ) -> Result<KeyPage<ObjectSummary>, MetadataError> {
        // With versioning, all that a mirror's round stores is a finished version that stays.
        let keys = &request.keys;
        let versioning = BUCKETS.get(self.view, keys.bucket)?.map(|bucket| bucket.versioning);
        if versioning == Some(Versioning::Off) {
            return self.list_complete_rounds(keys, Right::ListHistory, |view, bucket| {
                listing::versions(view, bucket, &VersionScope::default(), request)
            });
        }

        let bucket = self.require_object_keys(keys, Right::ListHistory)?;
        let prefix = request.keys.prefix.as_bytes();
        let scope = VersionScope::of(
            self.view,
            &self.requester,
            bucket.directory,
            prefix,
            Right::ListHistory,
        )?;
        listing::versions(self.view, &bucket, &scope, request)
    }

    /// Returns one page of the open multipart uploads.
    ///
    /// # Errors
    /// There is no such bucket, or the caller may not list the prefix's directory.
    pub fn list_multiparts(
        &self,
        request: &ListMultiparts,
    ) -> Result<KeyPage<MultipartInfo>, MetadataError> {
        Ok(listing::multiparts(
            self.view,
            &self.require_object_keys(&request.keys, Right::List)?,
            request,
        )?)
    }

    /// Returns an open multipart upload with one page of its parts.
    ///
    /// # Errors
    /// The upload is not the caller's, or there is no such upload.
    pub fn list_parts(
        &self,
        ListParts { upload, parts }: &ListParts,
    ) -> Result<PartPage, MetadataError> {
        self.may_use_multipart(upload)?;
        let key = String::from_utf8_lossy(&upload.key.text()).into_owned();
        let info =
            listing::describe_multipart(key, upload.id, multipart::existing(self.view, upload)?);

        // Read one extra row to find out whether more parts follow.
        let limit = usize::from(parts.limit).min(LIST_PAGE_MAX);
        let rows = PARTS
            .range((upload.id, u32::from(parts.after) + 1)..=(upload.id, u32::MAX))
            .rows(self.view, limit + 1)?;

        let mut parts = Vec::new();
        for &((_, number), id) in rows.iter().take(limit) {
            parts.push(multipart::read_part(self.view, number as u16, id)?.0);
        }
        Ok(PartPage { upload: info, parts, more: rows.len() > limit })
    }
}
