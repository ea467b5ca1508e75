//! Combines neighbouring changes of one inode, so that `tar` stores each file with one commit.

use super::Prediction;
use crate::model::{
    ACCESS_ACL, AttributeChange, Change, Commit, CommitTarget, FileTarget, SetAttributes,
};
use crate::types::id::InodeId;

/// Returns one change with the effect of `earlier` and then `later`, if there is one.
///
/// `prediction` is that of `later`, and its time becomes the result's. The result has the content
/// of the last commit among the two that has any. `earlier` must never have been sent.
#[must_use]
pub fn fold(
    earlier: &Change<()>,
    later: &Change<()>,
    prediction: &Prediction,
) -> Option<Change<()>> {
    let id = subject(later).filter(|id| subject(earlier) == Some(*id))?;

    // A commit that only finishes the file has neither content nor attributes.
    match (earlier, later) {
        (Change::Commit(commit), _) if commit.only_finishes() => return None,
        (Change::Commit(commit), Change::Commit(finish)) if finish.only_finishes() => {
            let finished = Commit { is_unfinished: false, ..(**commit).clone() };
            return Some(Change::Commit(Box::new(finished)));
        }
        _ => {}
    }

    let entry = prediction.inodes.get(&id)?.found.entry.as_ref()?;
    let attributes = entry.attributes();

    // If `later` keeps the owner, the predicted one is also the result of `earlier`.
    let attribute_change = |change: &Change<()>| match change {
        Change::Commit(commit) => Some(commit.attributes),
        Change::SetAttributes(request) if request.extended.is_none() => {
            let owner =
                if request.owner.is_some() { attributes.owner } else { request.change.owner };
            Some(AttributeChange { owner, ..request.change })
        }
        _ => None,
    };
    let later_change = attribute_change(later)?;
    let change = attribute_change(earlier)?.then(later_change);

    // With an ACL, the mode depends on the order in which it is set and its set-ID bits cleared.
    if change.mode.is_some() && entry.extended().0.contains_key(ACCESS_ACL) {
        return None;
    }

    let Change::Commit(earlier_commit) = earlier else {
        let request =
            SetAttributes { target: FileTarget::Inode(id), change, owner: None, extended: None };
        return (!matches!(later, Change::Commit(_))).then_some(Change::SetAttributes(request));
    };

    // The mode of a new file is limited by a default ACL, and its set-ID bits depend on the owner.
    if let CommitTarget::Path(_, new) = &earlier_commit.target {
        let has_plain_modes = [earlier_commit.attributes, change].into_iter().all(|change| {
            change.apply(new.attributes).mode.is_some_and(|mode| mode == mode.without_set_id())
        });
        let sets_permissions = later_change.mode.is_some() || later_change.owner.is_some();

        if !has_plain_modes || (sets_permissions && prediction.may_inherit_acl) {
            return None;
        }
    }

    let content = if let Change::Commit(commit) = later { commit } else { earlier_commit };

    // S3 must show the finished contents while they are rewritten.
    if content.is_unfinished && !earlier_commit.is_unfinished {
        return None;
    }

    Some(Change::Commit(Box::new(Commit {
        is_unfinished: content.is_unfinished,
        ranges: content.ranges.clone(),
        size: content.size,
        attributes: change,
        ..(**earlier_commit).clone()
    })))
}

/// Returns the inode whose content or attributes a change sets.
fn subject(change: &Change<()>) -> Option<InodeId> {
    let target = match change {
        Change::Commit(commit) => {
            return match &commit.target {
                CommitTarget::Path(_, new) => new.id,
                CommitTarget::Inode(id) => Some(*id),
                _ => None,
            };
        }
        Change::SetAttributes(request) => &request.target,
        _ => return None,
    };

    if let FileTarget::Inode(id) = target { Some(*id) } else { None }
}
