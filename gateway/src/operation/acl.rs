//! ACLs. The ACL of a bucket is the list of the grants on its directory, without those of its policy.
//!
//! An object has no ACL of its own. It shows that of its bucket, and a request can only name an ACL that changes nothing.

mod grant;

pub(super) use grant::{AclHeaders, owner};

use super::version::{Lookup, OpenedVersion};
use super::{Operations, key};
use crate::context::Context;
use crate::error;
use dfs_core::wire::metadata::{ANONYMOUS, BucketAcl, BucketChange, EVERYONE, FoundBucket, Principal, Right, Rights};
use dfs_core::wire::metadata::{BucketDetails, ObjectKey, OpenObject, PartRange, Signer};
use s3s::S3ErrorCode;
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
        let details = context.bucket_details(&input.bucket).await?;
        let acl = match document(headers, input.access_control_policy.as_ref())? {
            Some(document) => parse_document(document, &details)?,
            None => headers.parse()?,
        };
        context.change_setting_of(&details.info, BucketChange::Acl(acl)).await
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
                require(parse_document(document, &details)? == details.acl)?;
            }
            None => check_object_acl(&context, &input.bucket, &input.key, headers).await?,
        }
        Ok(S3Response::new(dto::PutObjectAclOutput::default()))
    }
}

/// Refuses the ACL of an object unless it changes nothing. Without ACL headers, this sends no request.
///
/// A canned ACL says whether the public reads the object, and must agree with the grants at its key. Grant headers must name all grants of
/// the bucket, which only a caller with `manage` may learn.
pub(super) async fn check_object_acl(
    context: &Context,
    bucket: &str,
    key: &str,
    headers: AclHeaders<'_>,
) -> S3Result<()> {
    if headers.has_grants() {
        let mut acl = headers.parse()?;
        let details = context.bucket_details(bucket).await?;
        acl.insert(Principal::User(details.info.owner), Rights::ALL);
        return require(acl == details.acl);
    }
    let Some(canned) = headers.canned else { return Ok(()) };
    let FoundBucket { info, public, .. } = context.find_bucket(bucket).await?;
    let anybody_reads = reads(&public, ANONYMOUS) || is_public(context, key::parse(info.directory, key)?).await?;
    let users_read = reads(&public, EVERYONE);
    require(match canned {
        ObjectCannedACL::PRIVATE | ObjectCannedACL::BUCKET_OWNER_READ | ObjectCannedACL::BUCKET_OWNER_FULL_CONTROL => {
            !anybody_reads && !users_read
        }
        ObjectCannedACL::AUTHENTICATED_READ => users_read && !anybody_reads,
        // In S3, `WRITE` on an object allows nothing.
        ObjectCannedACL::PUBLIC_READ | ObjectCannedACL::PUBLIC_READ_WRITE => anybody_reads,
        ObjectCannedACL::AWS_EXEC_READ => false,
        _ => return Err(s3_error!(InvalidArgument, "there is no canned ACL {canned:?}")),
    })
}

/// Returns true if a request without a key can read an object with this key.
async fn is_public(context: &Context, key: ObjectKey) -> S3Result<bool> {
    let open = OpenObject { key, version: None, parts: PartRange::default(), locates: false };
    match context.client().signed_by(Signer::Anonymous).objects().open(&open).await.map_err(error::of_client) {
        Ok(_) => Ok(true),
        Err(error) if *error.code() == S3ErrorCode::NoSuchKey => Ok(true),
        Err(error) if *error.code() == S3ErrorCode::AccessDenied => Ok(false),
        Err(error) => Err(error),
    }
}

/// Returns the grants of an ACL in XML. It must leave the owner as it is: with all rights, unless that user was removed.
fn parse_document(document: &dto::AccessControlPolicy, details: &BucketDetails) -> S3Result<BucketAcl> {
    let (acl, owner) =
        (grant::parse_document(document, &details.info.owner)?, Principal::User(details.info.owner.clone()));
    if details.acl.contains_key(&owner) && acl.get(&owner) != Some(&Rights::ALL) {
        return Err(s3_error!(NotImplemented, "an ACL must give FULL_CONTROL to the owner of the bucket"));
    }
    Ok(acl)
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
        "an object has the ACL of its bucket and its directories, and this ACL differs from that; send none, or change the bucket"
    ))
}
