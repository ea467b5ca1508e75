//! The actions that a policy can name, and the rights that they add up to.
//!
//! A right allows several actions. A policy gets the right only if it names the main ones, so that a statement which is meant to
//! allow uploads cannot allow deletions. `docs/S3.md` has the same table.

use dfs_core::wire::metadata::{Right, Rights};
use s3s::{S3Result, s3_error};
use std::collections::BTreeSet;

/// An action of the S3 API that a right allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Action {
    name: &'static str,
    /// Absent if the action needs no right.
    right: Option<Right>,
    need: Need,
}

/// Whether a policy must name an action to give its right.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Need {
    Always,
    WithVersioning,
    Never,
}

const fn action(name: &'static str, right: Right, need: Need) -> Action {
    Action { name, right: Some(right), need }
}

const ACTIONS: [Action; 25] = [
    Action { name: "s3:GetBucketLocation", right: None, need: Need::Never },
    action("s3:ListBucket", Right::List, Need::Always),
    action("s3:ListBucketVersions", Right::List, Need::WithVersioning),
    action("s3:ListBucketMultipartUploads", Right::List, Need::Never),
    action("s3:GetBucketVersioning", Right::List, Need::Never),
    action("s3:GetBucketObjectLockConfiguration", Right::List, Need::Never),
    action("s3:GetObject", Right::Read, Need::Always),
    action("s3:GetObjectVersion", Right::Read, Need::WithVersioning),
    action("s3:GetObjectAttributes", Right::Read, Need::Never),
    action("s3:GetObjectVersionAttributes", Right::Read, Need::Never),
    action("s3:GetObjectTagging", Right::Read, Need::Never),
    action("s3:GetObjectVersionTagging", Right::Read, Need::Never),
    action("s3:GetObjectRetention", Right::Read, Need::Never),
    action("s3:GetObjectLegalHold", Right::Read, Need::Never),
    action("s3:PutObject", Right::Write, Need::Always),
    action("s3:DeleteObject", Right::Write, Need::Always),
    action("s3:DeleteObjectVersion", Right::Write, Need::WithVersioning),
    action("s3:AbortMultipartUpload", Right::Write, Need::Never),
    action("s3:ListMultipartUploadParts", Right::Write, Need::Never),
    action("s3:PutObjectTagging", Right::Write, Need::Never),
    action("s3:PutObjectVersionTagging", Right::Write, Need::Never),
    action("s3:DeleteObjectTagging", Right::Write, Need::Never),
    action("s3:DeleteObjectVersionTagging", Right::Write, Need::Never),
    action("s3:PutObjectRetention", Right::Write, Need::Never),
    action("s3:PutObjectLegalHold", Right::Write, Need::Never),
];

impl Action {
    /// Returns the actions with this name. A `*` at its end stands for any text. Case does not matter.
    pub(super) fn named(pattern: &str) -> S3Result<Vec<Action>> {
        let matches = |action: &Action| match pattern.strip_suffix('*') {
            Some(start) => action.name.get(..start.len()).is_some_and(|it| it.eq_ignore_ascii_case(start)),
            None => action.name.eq_ignore_ascii_case(pattern),
        };
        let actions: Vec<Action> = ACTIONS.into_iter().filter(matches).collect();
        if actions.is_empty() {
            return Err(s3_error!(NotImplemented, "the action {pattern:?} is not supported in a policy"));
        }
        Ok(actions)
    }

    /// Returns true if the resource of the action is a bucket, and false if it is an object.
    pub(super) fn is_about_bucket(self) -> bool {
        matches!(self.right, None | Some(Right::List))
    }
}

/// Returns the rights that allow these actions, or an error if one of them also allows a main action that is not among them.
pub(super) fn rights(actions: &BTreeSet<Action>, has_versions: bool) -> S3Result<Rights> {
    let is_needed = |it: &&Action| it.need == Need::Always || it.need == Need::WithVersioning && has_versions;
    let mut rights = Rights::NONE;
    for action in actions {
        let Some(right) = action.right else { continue };
        let mut needed = ACTIONS.iter().filter(|other| other.right == action.right).filter(is_needed);
        if let Some(missing) = needed.find(|other| !actions.contains(other)) {
            let (named, missing) = (action.name, missing.name);
            return Err(s3_error!(
                NotImplemented,
                "{named} cannot be allowed without {missing}: both are the right `{right}`"
            ));
        }
        rights = rights | right.into();
    }
    Ok(rights)
}
