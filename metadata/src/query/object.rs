//! Answers queries about objects.

use super::location;
use crate::access::Access;
use crate::commit::multipart;
use crate::inode::{bucket, description};
use crate::mirror::object;
use crate::object::listing;
use crate::object::version_scope::VersionScope;
use crate::state::{BUCKETS, PARTS, VERSION_PARTS};
use crate::table::MetadataError;
use crate::tree;
use dfs_core::limit::LIST_PAGE_MAX;
use dfs_core::model::{BucketRefusal, ExtendedAttributes, Right, Versioning};
use dfs_core::wire::metadata::{
    GroupLocations, GroupPage, KeyPage, ListMultiparts, ListObjects, ListParts, ListVersions,
    MultipartInfo, ObjectSummary, OpenObject, OpenedObject, PartPage,
};

/// Returns a version of an object.
///
/// Also returns its chunk locations, if the request asks for them and they fit in one group.
///
/// # Errors
/// The caller may not read it, or it does not exist.
pub fn open_object(
    access: &Access<'_>,
    request: &OpenObject,
) -> Result<(OpenedObject, Vec<GroupLocations>), MetadataError> {
    let OpenObject { key, version, parts, locates } = request;
    let checkpoint = match version {
        None => object::serving_checkpoint(access, key.bucket, &key.text(), Right::Read)?,
        Some(_) => None,
    };
    let bucket = match checkpoint {
        Some(_) => bucket::existing(access.view, key.bucket)?,
        None if version.is_some() => access.require_object(key, Right::ReadHistory)?,
        None => access.require_object(key, Right::Read)?,
    };
    let object_version = match checkpoint {
        Some(checkpoint) => object::object_in_checkpoint(access, checkpoint, &bucket, key)?,
        None => tree::object::existing(access.view, &bucket, key, *version)?,
    };
    if version.is_some() {
        let scope = VersionScope::of(
            access.view,
            &access.requester,
            key.bucket,
            &key.text(),
            Right::ReadHistory,
        )?;
        scope.covers(&object_version).ok_or(BucketRefusal::Denied)?;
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
                .rows(access.view, limit)?;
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
        let revision = object::readable_revision(access, checkpoint, file.revision())?;
        file.inode = revision.inode;
        file.commit = revision.commit;
    }

    let groups = match &file {
        Some(file) if *locates => location::locate_single_group(access, file)?,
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
    access: &Access<'_>,
    ListObjects { keys }: &ListObjects,
) -> Result<KeyPage<ObjectSummary>, MetadataError> {
    object::list_complete_rounds(access, keys, Right::List, |view, bucket| {
        Ok(listing::objects(view, bucket, keys)?)
    })
}

/// Returns one page of all versions and delete markers.
///
/// # Errors
/// There is no such bucket, or the caller may not list the prefix's directory.
pub fn list_versions(
    access: &Access<'_>,
    request: &ListVersions,
) -> Result<KeyPage<ObjectSummary>, MetadataError> {
    // With versioning, all that a mirror's round stores is a finished version that stays.
    let keys = &request.keys;
    let versioning = BUCKETS.get(access.view, keys.bucket)?.map(|bucket| bucket.versioning);
    if versioning == Some(Versioning::Off) {
        return object::list_complete_rounds(access, keys, Right::ListHistory, |view, bucket| {
            listing::versions(view, bucket, &VersionScope::default(), request)
        });
    }

    let bucket = access.require_object_keys(keys, Right::ListHistory)?;
    let prefix = request.keys.prefix.as_bytes();
    let scope = VersionScope::of(
        access.view,
        &access.requester,
        bucket.directory,
        prefix,
        Right::ListHistory,
    )?;
    listing::versions(access.view, &bucket, &scope, request)
}

/// Returns one page of the open multipart uploads.
///
/// # Errors
/// There is no such bucket, or the caller may not list the prefix's directory.
pub fn list_multiparts(
    access: &Access<'_>,
    request: &ListMultiparts,
) -> Result<KeyPage<MultipartInfo>, MetadataError> {
    Ok(listing::multiparts(
        access.view,
        &access.require_object_keys(&request.keys, Right::List)?,
        request,
    )?)
}

/// Returns an open multipart upload with one page of its parts.
///
/// # Errors
/// The upload is not the caller's, or there is no such upload.
pub fn list_parts(
    access: &Access<'_>,
    ListParts { upload, parts }: &ListParts,
) -> Result<PartPage, MetadataError> {
    access.may_use_multipart(upload)?;
    let key = String::from_utf8_lossy(&upload.key.text()).into_owned();
    let info =
        listing::describe_multipart(key, upload.id, multipart::existing(access.view, upload)?);

    // Read one extra row to find out whether more parts follow.
    let limit = usize::from(parts.limit).min(LIST_PAGE_MAX);
    let rows = PARTS
        .range((upload.id, u32::from(parts.after) + 1)..=(upload.id, u32::MAX))
        .rows(access.view, limit + 1)?;

    let mut parts = Vec::new();
    for &((_, number), id) in rows.iter().take(limit) {
        parts.push(multipart::read_part(access.view, number as u16, id)?.0);
    }
    Ok(PartPage { upload: info, parts, more: rows.len() > limit })
}
