//! Answers the queries of a caller about objects, and decides who may change them. An object has the rights of its directory.

use super::{Access, Permit, directory_of};
use crate::limit::LIST_PAGE_MAX;
use crate::meta::commit::multipart;
use crate::meta::inode::description;
use crate::meta::object::listing;
use crate::meta::state::{PARTS, VERSION_PARTS};
use crate::meta::table::{MetadataError, StateError};
use crate::meta::tree::object;
use crate::model::{BucketInfo, DeleteObjects, ObjectKey, Right};
use crate::refusal::Refusal;
use crate::wire::metadata::{
    GroupLocations, GroupPage, KeyPage, KeySelection, ListMultiparts, ListObjects, ListParts, ListVersions,
    MultipartInfo, ObjectSummary, OpenObject, OpenedObject, PartPage,
};

impl Access<'_> {
    fn require_object(&self, key: &ObjectKey, right: Right) -> Result<BucketInfo, MetadataError> {
        self.require_in_bucket(key.bucket, directory_of(&key.text()), right)
    }

    fn require_keys(&self, keys: &KeySelection) -> Result<BucketInfo, MetadataError> {
        self.require_in_bucket(keys.bucket, directory_of(keys.prefix.as_bytes()), Right::List)
    }

    pub(in crate::meta) fn may_write_object(&self, key: &ObjectKey) -> Result<Permit, MetadataError> {
        self.require_object(key, Right::Write)?;
        Ok(Permit::by_name(self.rights_at(key.bucket, directory_of(&key.text()))?))
    }

    /// The command itself refuses single keys. It is refused as a whole if the caller may write none of them.
    pub(in crate::meta) fn may_delete_objects(&self, request: &DeleteObjects) -> Result<Permit, MetadataError> {
        let mut checked = Ok(Permit::ALL);
        if request.objects.windows(2).any(|pair| pair[0].key.bucket != pair[1].key.bucket) {
            return Err(Refusal::Malformed.into());
        }
        for listed in &request.objects {
            checked = self.may_write_object(&listed.key);
            if !matches!(checked, Err(MetadataError::Refused(_))) {
                break;
            }
        }
        checked
    }

    /// Returns a version of an object, and the locations of its chunks if they are a single group and are asked for.
    ///
    /// # Errors
    /// The caller may not read it, or it does not exist.
    pub fn open_object(&self, request: &OpenObject) -> Result<(OpenedObject, Vec<GroupLocations>), MetadataError> {
        let OpenObject { key, version, parts, locates } = request;
        let bucket = self.require_object(key, Right::Read)?;
        let found = object::existing(self.view, &bucket, key, *version)?;
        let summary = found.summary(&bucket, String::from_utf8_lossy(&key.text()).into_owned());
        let (lock, upload) = found.record().map(|record| (record.lock, record.upload)).unwrap_or_default();
        let parts = match found.bytes().filter(|_| upload.is_some() && parts.limit > 0) {
            None => Vec::new(),
            Some(bytes) => {
                let rows = VERSION_PARTS.range((bytes.created, u32::from(parts.after) + 1)..=(bytes.created, u32::MAX));
                rows.rows(self.view, usize::from(parts.limit).min(LIST_PAGE_MAX))?
                    .into_iter()
                    .map(|(_, part)| part)
                    .collect()
            }
        };
        let (mut extended, mut file) = Default::default();
        if let Some((id, mut record)) = found.inode {
            extended = std::mem::take(&mut record.extended);
            file = record.version().is_some().then(|| description::file(id, key.name.clone(), record)).transpose()?;
        }
        let groups =
            file.as_ref().filter(|_| *locates).map_or(Ok(Vec::new()), |file| self.locate_single_group(file))?;
        let (part_count, locations) = (upload.map_or(0, |(_, count)| count), GroupPage::default());
        Ok((OpenedObject { summary, bucket, extended, lock, file, part_count, parts, locations }, groups))
    }

    /// Returns one page of the current objects.
    ///
    /// # Errors
    /// There is no such bucket, or the caller may not list the directory of the prefix.
    pub fn list_objects(&self, ListObjects { keys }: &ListObjects) -> Result<KeyPage<ObjectSummary>, MetadataError> {
        Ok(listing::objects(self.view, &self.require_keys(keys)?, keys)?)
    }

    /// Returns one page of all versions and delete markers.
    ///
    /// # Errors
    /// Those of [`Access::list_objects`].
    pub fn list_versions(&self, request: &ListVersions) -> Result<KeyPage<ObjectSummary>, MetadataError> {
        listing::versions(self.view, &self.require_keys(&request.keys)?, request)
    }

    /// Returns one page of the open multipart uploads.
    ///
    /// # Errors
    /// Those of [`Access::list_objects`].
    pub fn list_multiparts(&self, request: &ListMultiparts) -> Result<KeyPage<MultipartInfo>, MetadataError> {
        Ok(listing::multiparts(self.view, &self.require_keys(&request.keys)?, request)?)
    }

    /// Returns an open multipart upload with one page of its parts.
    ///
    /// # Errors
    /// The caller may not write its key, or there is no such upload.
    pub fn list_parts(&self, ListParts { upload, parts }: &ListParts) -> Result<PartPage, MetadataError> {
        self.require_object(&upload.key, Right::Write)?;
        let key = String::from_utf8_lossy(&upload.key.text()).into_owned();
        let info = listing::describe_multipart(key, upload.id, multipart::existing(self.view, upload)?);
        let limit = usize::from(parts.limit).min(LIST_PAGE_MAX);
        let rows =
            PARTS.range((upload.id, u32::from(parts.after) + 1)..=(upload.id, u32::MAX)).rows(self.view, limit + 1)?;
        let read = |&((_, number), id): &((_, u32), _)| Ok(multipart::read_part(self.view, number as u16, id)?.0);
        let parts = rows.iter().take(limit).map(read).collect::<Result<_, StateError>>()?;
        Ok(PartPage { upload: info, parts, more: rows.len() > limit })
    }
}
