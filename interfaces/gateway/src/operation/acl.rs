//! Reads and sets the ACLs of buckets.
//!
//! A bucket's ACL is the list of grants on its directory, excluding the grants from its policy.

mod grant;
mod object;

pub(super) use grant::{AclHeaders, AclKind, acl_headers, owner};
pub(super) use object::{check_object_acl, get_object_acl, put_object_acl};

use crate::context::Context;
use crate::error;
use dfs_client::{ClientError, advice};
use dfs_core::model::refusal::Refusal;
use dfs_core::wire::metadata::{
    BucketAcl, BucketChange, BucketDetails, BucketInfo, FileTarget, GrantSource, Principal, Rights,
};
use s3s::{S3Request, S3Response, S3Result, dto, s3_error};

pub(super) async fn get_bucket_acl(
    request: S3Request<dto::GetBucketAclInput>,
) -> S3Result<S3Response<dto::GetBucketAclOutput>> {
    let details = Context::of(&request)?.bucket_details(&request.input.bucket).await?;
    let grants = Some(grant::show(&details.acl, AclKind::Bucket));
    let owner = Some(owner(&details.info.owner));
    Ok(S3Response::new(dto::GetBucketAclOutput { grants, owner }))
}

/// Replaces a bucket's ACL with the one in the request's XML body or in its headers.
pub(super) async fn put_bucket_acl(
    request: S3Request<dto::PutBucketAclInput>,
) -> S3Result<S3Response<dto::PutBucketAclOutput>> {
    let context = Context::of(&request)?;
    let input = &request.input;
    let headers = acl_headers!(input);

    let details = context.bucket_details(&input.bucket).await?;
    let acl = match acl_in_body(headers, input.access_control_policy.as_ref())? {
        Some(document) => parse_document(document, &details, AclKind::Bucket)?,
        None => headers.parse(AclKind::Bucket)?,
    };
    let owner = Principal::User(details.info.owner.clone());
    if details.info.is_owner_enforced && acl.keys().any(|principal| *principal != owner) {
        return Err(s3_error!(
            AccessControlListNotSupported,
            "the bucket's ownership controls disable ACLs; share it with a policy"
        ));
    }

    if !acl.keys().any(Principal::is_public) {
        check_private(&context, &details.info, headers).await?;
    }
    context.change_setting_of(&details.info, BucketChange::Acl(acl)).await
}

/// Refuses an ACL without public grants if the bucket would stay public.
///
/// A canned ACL describes the whole bucket, so every public grant counts. A list of grants describes
/// only the bucket's ACL, so it can be set beside a public policy.
async fn check_private(
    context: &Context,
    bucket: &BucketInfo,
    headers: AclHeaders<'_>,
) -> S3Result<()> {
    let access = context.client().grants().effective(FileTarget::Inode(bucket.directory)).await;
    let access = match access {
        // A leader of release 0.4.0 does not show grants to gateways.
        Err(ClientError::Refused(Refusal::NotPermitted)) => return Ok(()),
        access => access.map_err(error::of_client)?,
    };

    for effective in access.public_grants() {
        let grant = &effective.grant;
        for (source, rights) in &effective.sources {
            let is_in_acl = *source == GrantSource::Grant && grant.directory == bucket.directory;
            let counts = is_in_acl || (headers.canned.is_some() && *source != GrantSource::Acl);
            let rights = *rights & effective.rights;
            if !counts || rights.is_empty() {
                continue;
            }

            let advice = match source {
                GrantSource::Policy => advice!("change or delete the bucket's policy"),
                _ => advice!("an ACL cannot replace this grant, so remove it with {}", "revoke"),
            };
            return Err(s3_error!(
                InvalidBucketState,
                "the bucket would stay public, because {} has {rights} on /{}; {advice}",
                grant.principal,
                grant.name
            ));
        }
    }
    Ok(())
}

/// Returns the grants of an XML ACL, and checks that the owner keeps all rights.
///
/// The check is skipped if the current ACL has no entry for the owner, whose user was removed.
fn parse_document(
    document: &dto::AccessControlPolicy,
    details: &BucketDetails,
    target: AclKind,
) -> S3Result<BucketAcl> {
    let acl = grant::parse_document(document, &details.info.owner, target)?;

    let owner = Principal::User(details.info.owner.clone());
    if details.acl.contains_key(&owner) && acl.get(&owner) != Some(&Rights::ALL) {
        return Err(s3_error!(NotImplemented, "an ACL must give FULL_CONTROL to the bucket owner"));
    }
    Ok(acl)
}

/// Returns the ACL in the body of a request, or `None` if it is in the headers.
///
/// Fails if the request has an ACL in both places, or in neither.
fn acl_in_body<'a>(
    headers: AclHeaders<'_>,
    body: Option<&'a dto::AccessControlPolicy>,
) -> S3Result<Option<&'a dto::AccessControlPolicy>> {
    let has_acl_headers = headers.canned.is_some() || headers.has_grants();
    match (has_acl_headers, body) {
        (true, Some(_)) => Err(s3_error!(
            UnexpectedContent,
            "the request has an ACL in both its headers and its body"
        )),
        (false, None) => Err(s3_error!(MissingSecurityHeader, "the request has no ACL")),
        _ => Ok(body),
    }
}
