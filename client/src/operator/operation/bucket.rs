//! Removes buckets, and makes them public or private.
//!
//! "Public" gives strangers the current files to read, and takes every other right from them.

use crate::admin::effective_access::EffectiveAccess;
use crate::files::client::Client;
use crate::files::error::ClientError;
use crate::files::object::bucket::BucketDirectory;
use crate::operator::audience::describe_public_grant;
use crate::operator::failure::Failure;
use dfs_core::advice;
use dfs_core::types::id::InodeId;
use dfs_core::wire::metadata::{
    ANONYMOUS, BucketChange, BucketDetails, BucketInfo, EffectiveGrant, FileTarget, GrantSource,
    Principal, PublicAccessBlock, Right, Rights, Versioning,
};

/// All that a public bucket gives to strangers.
const PUBLIC_RIGHTS: Rights = Rights::of(&[Right::Read]);

/// The changes that make a bucket public, besides the grant itself.
#[derive(Debug, Default)]
pub struct Publication<'a> {
    /// The grants to strangers that give more than `read-current`.
    pub excessive: Vec<&'a EffectiveGrant>,
    /// True if the policy gives some of those rights. It would give them again, so it has to go.
    pub deletes_policy: bool,
    /// The side effects, which the user must confirm.
    pub warnings: Vec<String>,
}

/// Removes a bucket, and returns a line that says so.
pub async fn remove_bucket(
    client: &Client,
    bucket: &BucketInfo,
    directory: BucketDirectory,
) -> Result<String, Failure> {
    let name = &bucket.name;
    let keeps_files = directory == BucketDirectory::Keep;
    if keeps_files && bucket.versioning != Versioning::Off {
        return Err(Failure::refused(format_args!(
            "{name} has had versioning enabled, so it cannot keep its files"
        ))
        .hint(advice!("copy them with {}, and delete all versions with an S3 client", "cp -r")));
    }

    if let Err(error) = client.buckets().remove(bucket.directory, directory).await {
        // If the bucket is not empty, tell the user what it still contains.
        let explanation = client.buckets().explain_not_empty(bucket.directory, &error).await;
        return Err(explanation.map_or(error.into(), Failure::refused));
    }

    Ok(format!(
        "removed the bucket {name}{}",
        if keeps_files { "; its directory was kept" } else { "" }
    ))
}

fn strangers() -> Principal {
    Principal::Group(ANONYMOUS.to_owned())
}

/// Blocks all public access to a bucket, and withdraws the grant of strangers.
pub async fn make_private(client: &Client, seen: &BucketDetails) -> Result<(), ClientError> {
    client.edits().bucket(seen, BucketChange::PublicAccess(Some(PublicAccessBlock::FULL))).await?;
    let directory = FileTarget::Inode(seen.info.directory);
    client.grants().revoke(directory, strangers(), Rights::ALL).await.map(drop)
}

/// Plans how a bucket becomes public. Fails if strangers might keep more than `read-current`.
pub fn plan_publication(access: &EffectiveAccess) -> Result<Publication<'_>, Failure> {
    if access.exposure.is_none() {
        let message =
            "the metadata leader runs an older release, which would also publish old versions";
        return Err(Failure::refused(message).hint("upgrade the metadata nodes"));
    }

    let mut plan = Publication::default();
    for effective in access.applying.iter().chain(&access.below) {
        let grant = &effective.grant;
        if !grant.principal.is_anonymous() {
            if !effective.cancelled().is_empty() {
                let revived = describe_public_grant(effective, grant.rights);
                plan.warnings.push(format!(
                    "Without the block, earlier public grants apply again: {revived}."
                ));
            }
            continue;
        }

        if grant.rights.without(PUBLIC_RIGHTS).is_empty() {
            continue;
        }
        if grant.directory == InodeId::ROOT {
            let cause = describe_public_grant(effective, grant.rights);
            return Err(Failure::refused(format_args!("{cause}, which includes this bucket"))
                .hint("an administrator can withdraw that grant"));
        }

        plan.excessive.push(effective);
        let of_policy = effective.sources.get(&GrantSource::Policy).copied().unwrap_or_default();
        plan.deletes_policy |= !of_policy.without(PUBLIC_RIGHTS).is_empty();
    }

    if plan.deletes_policy {
        plan.warnings.push(
            "The bucket's policy lets strangers do more than read. It will be deleted, with all that it grants."
                .to_owned(),
        );
    }
    Ok(plan)
}

impl Publication<'_> {
    /// Makes the bucket public.
    pub async fn apply(self, client: &Client, seen: &BucketDetails) -> Result<(), ClientError> {
        let grants = client.grants();
        let bucket = &seen.info;

        // Take rights before giving any, so that a failure leaves the bucket no more open than it was.
        if self.deletes_policy {
            client.edits().bucket(seen, BucketChange::Policy(None)).await?;
        }
        for effective in self.excessive {
            let directory = FileTarget::Inode(effective.grant.directory);
            grants.revoke(directory, strangers(), Rights::ALL).await?;
        }
        if bucket.public_access_block.is_some() {
            client.edits().bucket(seen, BucketChange::PublicAccess(None)).await?;
        }
        grants.grant(FileTarget::Inode(bucket.directory), strangers(), PUBLIC_RIGHTS).await?;
        Ok(())
    }
}
