//! DeleteObject and DeleteObjects.

use super::{condition, key};
use crate::context::Context;
use crate::error;
use dfs_client::InodeId;
use dfs_core::model::Governance;
use dfs_core::wire::metadata::{DeleteObject, ObjectCondition, ObjectVersion};
use s3s::dto::{self, ETagCondition, ObjectIdentifier, Timestamp};
use s3s::{S3Request, S3Response, S3Result, s3_error};

/// Maximum number of keys in one request. The same as in Amazon S3.
const KEYS_MAX: usize = 1000;

/// The result of one deletion, with the delete marker that it created or removed, if any.
type Deletion = S3Result<Option<ObjectVersion>>;

/// Deletes an object or one of its versions, if the request's conditions hold.
///
/// The response names the delete marker that this created or removed, if any.
pub(super) async fn delete_object(
    request: S3Request<dto::DeleteObjectInput>,
) -> S3Result<S3Response<dto::DeleteObjectOutput>> {
    let context = &Context::of(&request)?;
    let input = &request.input;
    let version = key::parse_version(input.version_id.as_deref())?;
    let match_condition = condition_of(
        input.if_match.as_ref(),
        input.if_match_size,
        &input.if_match_last_modified_time,
    )?;
    let if_none_match = condition::if_none_match(&request.headers)?;
    let condition = &ObjectCondition { if_none_match, ..match_condition };

    // Delete the object as a batch of one, given the bucket's directory.
    let delete = |bucket| async move {
        let object = DeleteObject {
            key: key::parse(bucket, &input.key)?,
            version,
            condition: condition.clone(),
        };
        let mut deletions =
            delete_all(context, vec![Ok(object)], input.bypass_governance_retention).await?;
        deletions.pop().unwrap_or_else(|| Err(s3_error!(InternalError)))
    };
    let marker = context.in_bucket(&input.bucket, delete).await?;

    let delete_marker = marker.is_some().then_some(true);
    let version_id = marker.or(version).map(|version| version.to_string());
    Ok(S3Response::new(dto::DeleteObjectOutput {
        delete_marker,
        version_id,
        request_charged: None,
    }))
}

/// Deletes a batch of objects, and reports success or failure for each key.
///
/// In quiet mode, the response lists only the failures.
pub(super) async fn delete_objects(
    request: S3Request<dto::DeleteObjectsInput>,
) -> S3Result<S3Response<dto::DeleteObjectsOutput>> {
    let context = &Context::of(&request)?;
    let input = &request.input;
    let identifiers = &input.delete.objects;
    if !(1..=KEYS_MAX).contains(&identifiers.len()) {
        return Err(s3_error!(MalformedXML, "a request must delete 1 to {KEYS_MAX} keys"));
    }

    let delete = |bucket| {
        let objects = identifiers.iter().map(|object| parse(bucket, object)).collect();
        delete_all(context, objects, input.bypass_governance_retention)
    };
    let deletions = context.in_bucket(&input.bucket, delete).await?;

    let mut deleted = Vec::new();
    let mut errors = Vec::new();
    for (object, deletion) in identifiers.iter().zip(deletions) {
        // `echo` replaces the characters that XML forbids.
        let key = Some(key::echo(&object.key));
        let version_id = object.version_id.as_deref().map(key::echo);
        match deletion {
            Ok(_) if input.delete.quiet == Some(true) => {}
            Ok(marker) => {
                let delete_marker = marker.is_some().then_some(true);
                let delete_marker_version_id = marker.map(|version| version.to_string());
                deleted.push(dto::DeletedObject {
                    delete_marker,
                    delete_marker_version_id,
                    key,
                    version_id,
                });
            }
            Err(error) => {
                let code = Some(error.code().as_str().to_owned());
                let message = error.message().map(key::echo);
                errors.push(dto::Error { code, key, message, version_id });
            }
        }
    }

    Ok(S3Response::new(dto::DeleteObjectsOutput {
        deleted: Some(deleted),
        errors: Some(errors),
        request_charged: None,
    }))
}

/// Deletes a batch of objects, and returns a result for each entry, in order.
///
/// An `Err` in `objects` is an entry that could not be parsed. `bypasses_governance` overrides
/// object locks in governance mode.
async fn delete_all(
    context: &Context,
    objects: Vec<S3Result<DeleteObject>>,
    bypasses_governance: Option<bool>,
) -> S3Result<Vec<Deletion>> {
    let valid_objects: Vec<DeleteObject> = objects.iter().flatten().cloned().collect();
    let governance =
        if bypasses_governance == Some(true) { Governance::Bypass } else { Governance::Enforce };
    let results = context.client().objects().delete(&valid_objects, governance).await;
    let mut results = results.map_err(error::of_client)?.into_iter();

    // An invalid object keeps its parse error. Each valid one takes the leader's next result.
    let mut next_result =
        |_| results.next().ok_or_else(|| s3_error!(InternalError))?.map_err(error::of_bucket);
    Ok(objects.into_iter().map(|object| object.and_then(&mut next_result)).collect())
}

/// Parses one entry of a DeleteObjects request into its key, version and conditions.
fn parse(bucket: InodeId, object: &ObjectIdentifier) -> S3Result<DeleteObject> {
    let if_match = object.e_tag.clone().map(|etag| match etag.value() {
        "*" => ETagCondition::Any,
        _ => ETagCondition::ETag(etag),
    });

    Ok(DeleteObject {
        key: key::parse(bucket, &object.key)?,
        version: key::parse_version(object.version_id.as_deref().filter(|id| !id.is_empty()))?,
        condition: condition_of(if_match.as_ref(), object.size, &object.last_modified_time)?,
    })
}

/// Returns the condition that an object has this ETag, size and modification time.
fn condition_of(
    if_match: Option<&ETagCondition>,
    size: Option<i64>,
    modified: &Option<Timestamp>,
) -> S3Result<ObjectCondition> {
    let size = size
        .map(u64::try_from)
        .transpose()
        .map_err(|_| s3_error!(InvalidArgument, "the size is negative"))?;
    let modified_second = modified.as_ref().map(condition::unix_seconds);
    let if_none_match = None;
    Ok(ObjectCondition { size, modified_second, ..condition::of_write(if_match, if_none_match) })
}
