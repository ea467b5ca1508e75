//! Drops the leading slashes of keys in a bucket that asks for it, such as one from MinIO.
//!
//! MinIO does that, so its applications may write `/a` and read `a`. Other buckets refuse such keys.

use crate::context::Context;
use s3s::{S3Result, dto};
use std::any::Any;

/// Returns the key or prefix that the bucket uses for `name`.
pub(super) async fn trim<'n>(context: &Context, bucket: &str, name: &'n str) -> S3Result<&'n str> {
    let is_trimmed =
        name.starts_with('/') && *context.find_bucket(bucket).await?.drops_leading_slashes;
    Ok(if is_trimmed { name.trim_start_matches('/') } else { name })
}

/// Applies [`trim`] to the input of any operation.
pub(super) async fn trim_input(context: &Context, input: &mut (dyn Any + Send)) -> S3Result<()> {
    let Some((bucket, names)) = names_of(input) else { return Ok(()) };
    for name in names {
        let slashes = name.len() - trim(context, bucket, name).await?.len();
        name.drain(..slashes);
    }
    Ok(())
}

/// Returns the bucket of an input, with its keys or its prefix.
fn names_of(input: &mut dyn Any) -> Option<(&str, Vec<&mut String>)> {
    macro_rules! find {
        ($($kind:ident)* => |$typed:ident| $names:expr) => {$(
            if input.is::<dto::$kind>() {
                let $typed = input.downcast_mut::<dto::$kind>()?;
                return Some((&$typed.bucket, Vec::from_iter($names)));
            }
        )*};
    }

    find!(
        GetObjectInput HeadObjectInput PutObjectInput DeleteObjectInput CopyObjectInput
        CreateMultipartUploadInput UploadPartInput UploadPartCopyInput ListPartsInput
        CompleteMultipartUploadInput AbortMultipartUploadInput GetObjectAttributesInput
        GetObjectTaggingInput PutObjectTaggingInput DeleteObjectTaggingInput GetObjectAclInput
        PutObjectAclInput GetObjectRetentionInput PutObjectRetentionInput GetObjectLegalHoldInput
        PutObjectLegalHoldInput => |typed| [&mut typed.key]
    );
    find!(
        ListObjectsInput ListObjectsV2Input ListObjectVersionsInput ListMultipartUploadsInput
        => |typed| &mut typed.prefix
    );
    find!(DeleteObjectsInput => |typed| typed.delete.objects.iter_mut().map(|one| &mut one.key));
    None
}
