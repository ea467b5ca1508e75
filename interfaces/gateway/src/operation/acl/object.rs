//! Reads and checks the ACLs of objects.
//!
//! An object has no ACL of its own. Reading it describes the access that already applies, and
//! setting it succeeds only if that would change nothing.

use super::{AclHeaders, AclKind, acl_headers, acl_in_body, grant, owner, parse_document};
use crate::context::Context;
use crate::error;
use crate::operation::key;
use crate::operation::version::{Lookup, OpenedVersion};
use dfs_core::wire::metadata::{
    ANONYMOUS, BucketAcl, BucketDetails, BucketRefusal, EVERYONE, FoundBucket, OpenObject,
    PartRange, Principal, Right, Rights, Signer,
};
use s3s::dto::{self, ObjectCannedACL};
use s3s::{S3ErrorCode, S3Request, S3Response, S3Result, s3_error};

pub(in crate::operation) async fn get_object_acl(
    request: S3Request<dto::GetObjectAclInput>,
) -> S3Result<S3Response<dto::GetObjectAclOutput>> {
    let context = Context::of(&request)?;
    let input = &request.input;
    let details = context.bucket_details(&input.bucket).await?;

    // Open the object only to check that it exists and is readable.
    let object = Lookup::new(&input.bucket, &input.key, input.version_id.as_deref());
    OpenedVersion::open(&context, object).await?;

    let grants = Some(grant::show(&acl_of(&context, &details, object).await?, AclKind::Object));
    let owner = Some(owner(&details.info.owner));
    Ok(S3Response::new(dto::GetObjectAclOutput { grants, owner, ..Default::default() }))
}

pub(in crate::operation) async fn put_object_acl(
    request: S3Request<dto::PutObjectAclInput>,
) -> S3Result<S3Response<dto::PutObjectAclOutput>> {
    let context = Context::of(&request)?;
    let input = &request.input;
    let headers = acl_headers!(input);

    // Open the object only to check that it exists and is readable.
    let object = Lookup::new(&input.bucket, &input.key, input.version_id.as_deref());
    OpenedVersion::open(&context, object).await?;

    match acl_in_body(headers, input.access_control_policy.as_ref())? {
        Some(document) => {
            let details = context.bucket_details(&input.bucket).await?;
            let acl = parse_document(document, &details, AclKind::Object)?;
            require_unchanged(acl == acl_of(&context, &details, object).await?)?;
        }
        None => check_object_acl(&context, object, headers).await?,
    }

    Ok(S3Response::new(dto::PutObjectAclOutput::default()))
}

/// Refuses ACL headers for an object unless they match the access that already applies.
///
/// A canned ACL must agree on which public group can read the object. Grant headers must list
/// exactly the grants that GetObjectAcl shows.
pub(in crate::operation) async fn check_object_acl(
    context: &Context,
    object: Lookup<'_>,
    headers: AclHeaders<'_>,
) -> S3Result<()> {
    if headers.has_grants() {
        let mut acl = headers.parse(AclKind::Object)?;
        let details = context.bucket_details(object.bucket).await?;
        // The bucket's ACL gives its owner all rights, which the headers need not list.
        acl.insert(Principal::User(details.info.owner.clone()), Rights::ALL);
        return require_unchanged(acl == acl_of(context, &details, object).await?);
    }

    let Some(canned) = headers.canned else { return Ok(()) };
    let named_group = match canned {
        ObjectCannedACL::PRIVATE
        | ObjectCannedACL::BUCKET_OWNER_READ
        | ObjectCannedACL::BUCKET_OWNER_FULL_CONTROL => None,
        ObjectCannedACL::AUTHENTICATED_READ => Some(EVERYONE),
        // Treat both public ACLs alike, because S3's `WRITE` permission has no effect on an object.
        ObjectCannedACL::PUBLIC_READ | ObjectCannedACL::PUBLIC_READ_WRITE => Some(ANONYMOUS),
        ObjectCannedACL::AWS_EXEC_READ => return require_unchanged(false),
        _ => return Err(s3_error!(InvalidArgument, "there is no canned ACL {canned:?}")),
    };

    let bucket = context.find_bucket(object.bucket).await?;
    let blocks_acls = bucket.info.public_access_block.is_some_and(|block| block.blocks_acls);
    if named_group.is_some() && blocks_acls {
        return Err(error::of_bucket(BucketRefusal::PublicAccessBlocked));
    }
    require_unchanged(named_group == widest_readers(context, &bucket, object).await?)
}

/// Returns an object's ACL: those in the bucket's ACL who can read it, and the public if it can.
async fn acl_of(
    context: &Context,
    details: &BucketDetails,
    object: Lookup<'_>,
) -> S3Result<BucketAcl> {
    let mut acl = BucketAcl::new();
    for (principal, &rights) in &details.acl {
        if !principal.is_public() && rights.has(right_to_read(object)) {
            let shown_rights = if rights == Rights::ALL { rights } else { Right::Read.into() };
            acl.insert(principal.clone(), shown_rights);
        }
    }

    let bucket = context.find_bucket(object.bucket).await?;
    if let Some(group) = widest_readers(context, &bucket, object).await? {
        acl.insert(Principal::Group(group.to_owned()), Right::Read.into());
    }
    Ok(acl)
}

/// Returns the largest public group that may read an object, whether or not the object exists.
async fn widest_readers(
    context: &Context,
    bucket: &FoundBucket,
    object: Lookup<'_>,
) -> S3Result<Option<&'static str>> {
    let key = key::parse(bucket.info.directory, object.key)?;
    let public_rights = context.client().objects().public_rights(key.clone()).await;
    if let Some(rights) = public_rights.map_err(error::of_client)? {
        let groups = [(ANONYMOUS, rights.anybody), (EVERYONE, rights.all_users)];
        let readers = groups.into_iter().find(|(_, rights)| rights.has(right_to_read(object)));
        return Ok(readers.map(|(group, _)| group));
    }

    // A leader of release 0.4.0 can only be tried, and shows only the grants on the whole bucket.
    let open = OpenObject {
        key,
        version: key::parse_version(object.version)?,
        parts: PartRange::default(),
        locates: false,
    };
    let stranger = context.client().signed_by(Signer::Anonymous);

    match stranger.objects().open(&open).await.map_err(error::of_client) {
        Err(error) if *error.code() == S3ErrorCode::AccessDenied => {
            let rights = bucket.public.get(&Principal::Group(EVERYONE.to_owned()));
            Ok(rights.is_some_and(|rights| rights.has(right_to_read(object))).then_some(EVERYONE))
        }
        // "No such key" means that the request passed the access check.
        Err(error) if *error.code() != S3ErrorCode::NoSuchKey => Err(error),
        _ => Ok(Some(ANONYMOUS)),
    }
}

fn right_to_read(object: Lookup<'_>) -> Right {
    if object.version.is_some() { Right::ReadHistory } else { Right::Read }
}

/// Refuses an object ACL that would change who has access.
fn require_unchanged(changes_nothing: bool) -> S3Result<()> {
    if changes_nothing {
        return Ok(());
    }
    Err(s3_error!(
        AccessControlListNotSupported,
        "an object has no ACL of its own, and this one differs from who can read the object; omit \
         it, and share objects with a bucket policy that allows s3:GetObject"
    ))
}
