//! Makes a bucket public or private.
//!
//! "Public" gives strangers the current files to read, and takes every other right from them.

use super::buckets::{begin, s3api};
use super::{ActionResult, Call, done};
use crate::form::{Consent, Form, Options, Outcome};
use dfs_client::audience::{self, describe_public_grant};
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::{EffectiveAccess, FileTarget, InodeId, Principal, Right, Rights, ShellCommand};
use dfs_core::wire::metadata::{
    ANONYMOUS, BucketChange, BucketDetails, BucketInfo, EffectiveGrant, GrantSource,
    PublicAccessBlock, SettingDigest,
};

const CHOICES: Options = &[
    ("keep", "Leave it as it is"),
    ("private", "Private: only named users and groups"),
    ("public", "Public: anyone can read the current files, by their names"),
];

/// All that a public bucket gives to strangers.
const PUBLIC_RIGHTS: Rights = Rights::of(&[Right::Read]);

/// The changes that make a bucket public, besides the grant itself.
#[derive(Debug, Default)]
struct Publication<'a> {
    /// The grants to strangers that give more than [`PUBLIC_RIGHTS`].
    excessive: Vec<&'a EffectiveGrant>,
    /// True if the policy gives some of those rights. It would give them again, so it has to go.
    deletes_policy: bool,
    /// The side effects, which the viewer must confirm.
    warnings: Vec<String>,
}

pub async fn set_access(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    let directory = begin(call, form, "Access to").await?.info.directory;
    let seen = call.client.buckets().show(directory).await?;
    let bucket = &seen.info;
    let access = call.client.grants().effective(FileTarget::Inode(directory)).await?;
    let public_grants = Vec::from_iter(access.public_grants());
    form.based_on(SettingDigest::of(&(
        bucket.public_access_block,
        &seen.settings.policy,
        public_grants,
    )));
    form.explain(format_args!("Now: {}.", audience::describe(access.exposure)));
    form.explain(
        "Private sets a block, which cancels all grants to the groups everyone and anonymous in the \
         bucket. Public removes the block, and takes all other rights from strangers.",
    );

    match form.choice("access", "Change to", "keep", CHOICES).value.as_str() {
        "private" => make_private(call, form, bucket).await,
        "public" => make_public(call, form, &seen, &access).await,
        _ => {
            let command = ShellCommand::dfs("grants").path(bucket.name.as_str());
            if form.submit("Save", command)? == Consent::Missing {
                return Ok(Outcome::ShowForm);
            }
            done("nothing was changed")
        }
    }
}

fn strangers() -> Principal {
    Principal::Group(ANONYMOUS.to_owned())
}

async fn make_private(call: Call<'_>, form: &mut Form<'_>, bucket: &BucketInfo) -> ActionResult {
    let name = &bucket.name;
    let settings = "BlockPublicAcls=true,IgnorePublicAcls=true,BlockPublicPolicy=true,RestrictPublicBuckets=true";
    let command = s3api("put-public-access-block", name.as_str())
        .option("--public-access-block-configuration", settings);
    if form.submit("Save", command)? == Consent::Missing {
        return Ok(Outcome::ShowForm);
    }

    let block = BucketChange::PublicAccess(Some(PublicAccessBlock::FULL));
    call.client.buckets().change(bucket.directory, block).await?;
    call.client
        .grants()
        .revoke(FileTarget::Inode(bucket.directory), strangers(), Rights::ALL)
        .await?;
    done(format_args!("only named users and groups can reach {name}"))
}

async fn make_public(
    call: Call<'_>,
    form: &mut Form<'_>,
    seen: &BucketDetails,
    access: &EffectiveAccess,
) -> ActionResult {
    let grants = call.client.grants();
    let bucket = &seen.info;
    let name = &bucket.name;
    let plan = plan_publication(access);
    let command = plan.as_ref().map_or_default(|plan| plan.command(bucket));
    if form.submit("Save", command)? == Consent::Missing {
        return Ok(Outcome::ShowForm);
    }

    let plan = plan?;
    if form.confirm("Make the bucket public all the same", plan.warnings) == Consent::Missing {
        return Ok(Outcome::ShowForm);
    }

    // Take rights before giving any, so that a failure leaves the bucket no more open than it was.
    if plan.deletes_policy {
        call.client.edits().bucket(seen, BucketChange::Policy(None)).await?;
    }
    for effective in plan.excessive {
        let directory = FileTarget::Inode(effective.grant.directory);
        grants.revoke(directory, strangers(), Rights::ALL).await?;
    }
    if bucket.public_access_block.is_some() {
        call.client.edits().bucket(seen, BucketChange::PublicAccess(None)).await?;
    }
    grants.grant(FileTarget::Inode(bucket.directory), strangers(), PUBLIC_RIGHTS).await?;
    done(format_args!("anyone can read the current files in {name}"))
}

impl Publication<'_> {
    /// Returns the commands that do the same.
    fn command(&self, bucket: &BucketInfo) -> ShellCommand {
        let name = bucket.name.as_str();
        let mut steps = Vec::new();
        if self.deletes_policy {
            steps.push(s3api("delete-bucket-policy", name));
        }
        for effective in self.excessive.iter().filter(|effective| !is_only_from_policy(effective)) {
            steps.push(
                ShellCommand::dfs("revoke").path(&effective.grant.name).words("--group anonymous"),
            );
        }
        if bucket.public_access_block.is_some() {
            steps.push(s3api("delete-public-access-block", name));
        }

        steps.push(
            ShellCommand::dfs("grant").path(name).words("--group anonymous --allow read-current"),
        );
        steps.into_iter().reduce(ShellCommand::and_then).unwrap_or_default()
    }
}

fn is_only_from_policy(effective: &EffectiveGrant) -> bool {
    effective.sources.keys().eq([&GrantSource::Policy])
}

/// Plans how a bucket becomes public. Fails if strangers might keep more than [`PUBLIC_RIGHTS`].
fn plan_publication(access: &EffectiveAccess) -> Result<Publication<'_>, Failure> {
    if access.exposure.is_none() {
        let message =
            "the metadata leader runs an older release, which would also publish old versions";
        return Err(Failure::new(FailureKind::Refused, message).hint("upgrade the metadata nodes"));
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
            return Err(Failure::new(
                FailureKind::Refused,
                format_args!("{cause}, which includes this bucket"),
            )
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
