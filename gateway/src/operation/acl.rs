//! ACLs. The ACL of a bucket is the list of the grants on its directory, without those of its policy.
//!
//! An object has no ACL of its own. It shows that of its bucket, and a request can only name an ACL that changes nothing.

mod grant;

pub(super) use grant::{AclHeaders, owner};

use super::Operations;
use super::version::{Lookup, OpenedVersion};
use crate::context::Context;
use dfs_core::wire::metadata::{ANONYMOUS, BucketAcl, BucketChange, EVERYONE, FoundBucket, Principal, Right, Rights};
use s3s::dto::{self, ObjectCannedACL};
use s3s::{S3Request, S3Response, S3Result, s3_error};

impl Operations {
    pub(super) async fn get_bucket_acl(
        &self,
        request: S3Request<dto::GetBucketAclInput>,
    ) -> S3Result<S3Response<dto::GetBucketAclOutput>> {
        let details = Context::of(&request)?.bucket_details(&request.input.bucket).await?;
        let (grants, owner) = (Some(grant::show(&details.acl)), Some(owner(&details.info.owner)));
        Ok(S3Response::new(dto::GetBucketAclOutput { grants, owner }))
    }

    pub(super) async fn put_bucket_acl(
        &self,
        request: S3Request<dto::PutBucketAclInput>,
    ) -> S3Result<S3Response<dto::PutBucketAclOutput>> {
        let (context, input) = (Context::of(&request)?, &request.input);
        let headers = AclHeaders {
            canned: input.acl.as_ref().map(|acl| acl.as_str()),
            full_control: input.grant_full_control.as_deref(),
            read: input.grant_read.as_deref(),
            read_acp: input.grant_read_acp.as_deref(),
            write: input.grant_write.as_deref(),
            write_acp: input.grant_write_acp.as_deref(),
        };
        let bucket = context.bucket_details(&input.bucket).await?.info;
        let acl = match document(headers, input.access_control_policy.as_ref())? {
            Some(document) => grant::parse_document(document, &bucket.owner)?,
            None => headers.parse()?,
        };
        context.change_setting_of(&bucket, BucketChange::Acl(acl)).await
    }

    pub(super) async fn get_object_acl(
        &self,
        request: S3Request<dto::GetObjectAclInput>,
    ) -> S3Result<S3Response<dto::GetObjectAclOutput>> {
        let (context, input) = (Context::of(&request)?, &request.input);
        let details = context.bucket_details(&input.bucket).await?;
        OpenedVersion::open(&context, Lookup::new(&input.bucket, &input.key, input.version_id.as_deref())).await?;
        let (grants, owner) = (Some(grant::show(&details.acl)), Some(owner(&details.info.owner)));
        Ok(S3Response::new(dto::GetObjectAclOutput { grants, owner, ..Default::default() }))
    }

    pub(super) async fn put_object_acl(
        &self,
        request: S3Request<dto::PutObjectAclInput>,
    ) -> S3Result<S3Response<dto::PutObjectAclOutput>> {
        let (context, input) = (Context::of(&request)?, &request.input);
        let headers = AclHeaders {
            canned: input.acl.as_ref().map(|acl| acl.as_str()),
            full_control: input.grant_full_control.as_deref(),
            read: input.grant_read.as_deref(),
            read_acp: input.grant_read_acp.as_deref(),
            write: input.grant_write.as_deref(),
            write_acp: input.grant_write_acp.as_deref(),
        };
        OpenedVersion::open(&context, Lookup::new(&input.bucket, &input.key, input.version_id.as_deref())).await?;
        match document(headers, input.access_control_policy.as_ref())? {
            Some(document) => {
                let details = context.bucket_details(&input.bucket).await?;
                require(grant::parse_document(document, &details.info.owner)? == details.acl)?;
            }
            None => check_object_acl(&context, &input.bucket, headers).await?,
        }
        Ok(S3Response::new(dto::PutObjectAclOutput::default()))
    }
}

/// Refuses the ACL of an object unless it changes nothing. Without ACL headers, this sends no request.
///
/// A canned ACL says whether the public reads the object, and must agree with the bucket. Grant headers must name all grants of
/// the bucket, which only a caller with `manage` may learn.
pub(super) async fn check_object_acl(context: &Context, bucket: &str, headers: AclHeaders<'_>) -> S3Result<()> {
    if headers.has_grants() {
        let mut acl = headers.parse()?;
        let details = context.bucket_details(bucket).await?;
        acl.insert(Principal::User(details.info.owner), Rights::ALL);
        return require(acl == details.acl);
    }
    let Some(canned) = headers.canned else { return Ok(()) };
    let FoundBucket { info, public, .. } = context.find_bucket(bucket).await?;
    let (anybody_reads, users_read) = (reads(&public, ANONYMOUS), reads(&public, EVERYONE));
    require(match canned {
        ObjectCannedACL::PRIVATE | ObjectCannedACL::BUCKET_OWNER_READ | ObjectCannedACL::BUCKET_OWNER_FULL_CONTROL => {
            !anybody_reads && !users_read
        }
        ObjectCannedACL::AUTHENTICATED_READ => users_read && !anybody_reads,
        // In S3, `WRITE` on an object allows nothing.
        ObjectCannedACL::PUBLIC_READ | ObjectCannedACL::PUBLIC_READ_WRITE => {
            anybody_reads || context.anonymous_rights(&info).await?.has(Right::Read)
        }
        ObjectCannedACL::AWS_EXEC_READ => false,
        _ => return Err(s3_error!(InvalidArgument, "there is no canned ACL {canned:?}")),
    })
}

/// Returns the ACL in the body of a request, or `None` if it is in the headers.
fn document<'a>(
    headers: AclHeaders<'_>,
    body: Option<&'a dto::AccessControlPolicy>,
) -> S3Result<Option<&'a dto::AccessControlPolicy>> {
    match (headers.canned.is_some() || headers.has_grants(), body) {
        (true, Some(_)) => Err(s3_error!(UnexpectedContent, "the request has an ACL in its headers and in its body")),
        (false, None) => Err(s3_error!(MissingSecurityHeader, "the request has no ACL")),
        _ => Ok(body),
    }
}

fn reads(acl: &BucketAcl, group: &str) -> bool {
    acl.get(&Principal::Group(group.to_owned())).is_some_and(|rights| rights.has(Right::Read))
}

fn require(changes_nothing: bool) -> S3Result<()> {
    if changes_nothing {
        return Ok(());
    }
    Err(s3_error!(
        AccessControlListNotSupported,
        "an object has the ACL of its bucket, and this ACL differs from it; send none, or change that of the bucket"
    ))
}
