//! GetObjectAttributes: the size, the digests and the parts of an object.

use super::digest::{self, with_checksum};
use super::version::{Lookup, OpenedVersion};
use super::{Operations, multipart};
use crate::context::Context;
use dfs_core::wire::metadata::{PartInfo, PartRange};
use s3s::dto::{self, ObjectAttributes, StorageClass};
use s3s::{HttpResponse, S3Request, S3Response, S3Result, s3_error};

const ATTRIBUTES: [&str; 5] = [
    ObjectAttributes::CHECKSUM,
    ObjectAttributes::ETAG,
    ObjectAttributes::OBJECT_PARTS,
    ObjectAttributes::OBJECT_SIZE,
    ObjectAttributes::STORAGE_CLASS,
];

/// Marks the response for [`unquote_etag`].
#[derive(Clone, Copy)]
struct BareEtag;

/// Removes the quotes that s3s writes around the ETag, if this is a response to GetObjectAttributes. Only there it has none.
pub(crate) fn unquote_etag(response: &mut HttpResponse) {
    if let Some(document) = response.extensions().get::<BareEtag>().and_then(|_| response.body().bytes()) {
        let text = String::from_utf8_lossy(&document).replace("<ETag>\"", "<ETag>").replace("\"</ETag>", "</ETag>");
        *response.body_mut() = text.into();
    }
}

impl Operations {
    pub(super) async fn get_object_attributes(
        &self,
        request: S3Request<dto::GetObjectAttributesInput>,
    ) -> S3Result<S3Response<dto::GetObjectAttributesOutput>> {
        let (context, input) = (Context::of(&request)?, &request.input);
        let names = || input.object_attributes.iter().flat_map(|list| list.as_str().split(',')).map(str::trim);
        if !names().all(|name| ATTRIBUTES.contains(&name)) {
            return Err(s3_error!(InvalidArgument, "the attributes of an object are {}", ATTRIBUTES.join(", ")));
        }
        let wants = |attribute| names().any(|name| name == attribute);
        let mut lookup = Lookup::new(&input.bucket, &input.key, input.version_id.as_deref());
        if wants(ObjectAttributes::OBJECT_PARTS) {
            lookup.parts = multipart::part_range(input.part_number_marker, input.max_parts)?;
        }
        let opened = OpenedVersion::open(&context, lookup).await?;
        let (object, digests) = (&opened.object, &opened.digests);
        let has_checksum = wants(ObjectAttributes::CHECKSUM) && digests.checksum.is_some();
        let has_parts = wants(ObjectAttributes::OBJECT_PARTS) && object.part_count > 0;
        let class = StorageClass::from_static(StorageClass::STANDARD);
        let mut response = S3Response::new(dto::GetObjectAttributesOutput {
            checksum: has_checksum.then(|| digest::checksum(digests)),
            e_tag: wants(ObjectAttributes::ETAG).then(|| digest::etag(digests)),
            last_modified: Some(digest::timestamp(object.summary.modified)),
            object_parts: has_parts.then(|| parts(&opened, lookup.parts)),
            object_size: object.summary.size.try_into().ok().filter(|_| wants(ObjectAttributes::OBJECT_SIZE)),
            storage_class: wants(ObjectAttributes::STORAGE_CLASS).then_some(class),
            version_id: opened.version_id(),
            ..dto::GetObjectAttributesOutput::default()
        });
        response.extensions.insert(BareEtag);
        Ok(response)
    }
}

fn parts(opened: &OpenedVersion, range: PartRange) -> dto::GetObjectAttributesParts {
    let describe = |part: &PartInfo| {
        let checksum = opened.digests.checksum.as_ref().map(|_| digest::checksum(&part.digests));
        let (part_number, size) = (Some(part.number.into()), part.size.try_into().ok());
        with_checksum!(checksum.unwrap_or_default(), dto::ObjectPart { part_number, size, ..Default::default() })
    };
    let last = opened.object.parts.last().map_or(range.after, |part| part.number);
    dto::GetObjectAttributesParts {
        is_truncated: Some(range.limit > 0 && last < opened.object.part_count),
        max_parts: Some(range.limit.into()),
        next_part_number_marker: Some(last.into()),
        part_number_marker: Some(range.after.into()),
        parts: Some(opened.object.parts.iter().map(describe).collect()),
        total_parts_count: Some(opened.object.part_count.into()),
    }
}
