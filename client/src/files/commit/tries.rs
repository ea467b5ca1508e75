//! Makes all commits of one write a single request, which takes effect at most once.
//!
//! The leader does not record refusals, so it can still execute a delayed duplicate of a refused
//! commit. All commits of a write therefore share one request id. Their `first_tried` must not be
//! later than such an execution. It should still be as late as possible, because a busy cluster
//! keeps results for less than a minute:
//!
//! - A refusal proves that no commit was executed before it, so the next commit uses the time just
//!   before the refused one.
//! - If none of the refused commits can ever succeed, the next commit uses the current time.
//! - A commit without a reply proves nothing, so the next commit keeps the same `first_tried`.

use crate::files::error::{ClientError, ErrorKind};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{BlobNumber, RequestId};
use dfs_core::types::time::ClusterTime;
use dfs_core::wire::metadata::{Commit, CommitTarget, UploadedBytes};
use std::collections::BTreeSet;

/// The failed commits of one write. See [`FileWriter::resume`](crate::FileWriter::resume).
#[derive(Debug)]
pub struct CommitTries {
    id: RequestId,
    /// The earliest cluster time at which a commit of this write may have taken effect.
    earliest_effect: ClusterTime,
    /// The uploads of the failed commits that could still succeed. `None` stands for commits
    /// without an upload.
    undecided: BTreeSet<Option<BlobNumber>>,
    /// The upload whose last chunk reports the leader has recorded.
    reported: Option<BlobNumber>,
}

impl CommitTries {
    /// Starts a write. `id` must be random.
    #[must_use]
    pub fn new(id: RequestId) -> CommitTries {
        CommitTries {
            id,
            earliest_effect: ClusterTime(0),
            undecided: BTreeSet::new(),
            reported: None,
        }
    }

    /// Returns true if a commit of the write may have taken effect, or still can.
    #[must_use]
    pub fn is_undecided(&self) -> bool {
        !self.undecided.is_empty()
    }

    pub(crate) fn id(&self) -> RequestId {
        self.id
    }

    /// Returns the first-attempt time for the next commit's idempotency key.
    ///
    /// That is `now`, the latest known cluster time, unless an earlier commit may still take
    /// effect.
    pub(crate) fn first_tried(&self, now: ClusterTime) -> ClusterTime {
        if self.undecided.is_empty() { now } else { self.earliest_effect }
    }

    /// Returns the first-attempt time for a change in a batch, whose reply may not mention it.
    ///
    /// Retries keep that time, unless the change itself is refused.
    pub(crate) fn begin_unanswered(&mut self, now: ClusterTime) -> ClusterTime {
        self.earliest_effect = self.first_tried(now);
        self.undecided.insert(None);
        self.earliest_effect
    }

    /// Returns `commit` without the chunk reports that the leader has already recorded.
    ///
    /// Repeating them would make the leader count replicas that have since been found damaged.
    pub(crate) fn without_recorded_reports(&self, commit: &Commit) -> Commit {
        let mut commit = commit.clone();
        if let Some(UploadedBytes::Open(upload)) = &mut commit.upload
            && self.reported == Some(upload.blob)
        {
            upload.reports.clear();
        }
        commit
    }

    /// Records a failed commit. `before` is a cluster time from before it was sent.
    ///
    /// Adds the commit's blob to `undecided` if a delayed duplicate of the commit could still
    /// succeed.
    pub(crate) fn handle_refused(
        &mut self,
        commit: &Commit,
        error: &ClientError,
        before: ClusterTime,
    ) {
        let blob = commit.upload.as_ref().map(|upload| match upload {
            UploadedBytes::Open(upload) => upload.blob,
            UploadedBytes::Small(upload) | UploadedBytes::Ahead(upload) => {
                upload.prepared.placement.blob.number
            }
        });

        // A refusal proves that nothing took effect until `before`. A missing reply proves nothing,
        // so keep the time that this commit carried.
        self.earliest_effect =
            if error.kind() == ErrorKind::Unavailable { self.first_tried(before) } else { before };

        match error {
            // The blob had the wrong replica count. A delayed duplicate of this commit can still
            // succeed if the target's count is changed back.
            ClientError::Refused(Refusal::PreparedForOtherTarget) => {
                self.undecided.insert(blob);
            }
            // The upload is lost, so no commit that uses it can succeed.
            _ if error.needs_new_upload() && blob.is_some() => {
                self.undecided.remove(&blob);
            }
            // This commit can never succeed: it expects an old revision of an inode, which never
            // comes back. A commit to a path could, because the old file can be renamed back.
            ClientError::Replaced { .. } if matches!(commit.target, CommitTarget::Inode(_)) => {}
            _ => {
                self.undecided.insert(blob);
            }
        }

        // With this refusal, the leader has nevertheless recorded the commit's chunk reports.
        if matches!(error, ClientError::Refused(Refusal::CopiesPending { .. })) {
            self.reported = blob;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_core::types::id::{Epoch, GroupIndex, InodeId, UploadNonce};
    use dfs_core::types::name::FileName;
    use dfs_core::wire::metadata::{Expect, FinishedUpload, GroupReport};

    const NOW: ClusterTime = ClusterTime(1000);

    /// Returns a commit of an open upload that has one group report.
    fn commit(blob: u64) -> Commit {
        let reports =
            vec![GroupReport { group: GroupIndex(0), epoch: Epoch::FIRST, chunks: Vec::new() }];
        let upload =
            FinishedUpload { blob: BlobNumber(blob), nonce: UploadNonce(1), size: 1, reports };
        Commit {
            upload: Some(UploadedBytes::Open(upload)),
            ..Commit::whole(CommitTarget::Inode(InodeId(2)), Expect::Any, 1)
        }
    }

    /// Records one refused commit for each blob and refusal, at the times 1, 2 and so on.
    fn after(refusals: &[(u64, Refusal)]) -> CommitTries {
        let mut tries = CommitTries::new(RequestId(1));
        for ((blob, refusal), time) in refusals.iter().zip(1..) {
            let error = match refusal {
                Refusal::Replaced => ClientError::Replaced { name: FileName::new("a").unwrap() },
                refusal => ClientError::Refused(refusal.clone()),
            };
            tries.handle_refused(&commit(*blob), &error, ClusterTime(time));
        }
        tries
    }

    /// While an earlier commit can still succeed, a retry carries the time of the last refusal.
    #[test]
    fn a_commit_is_dated_before_the_last_refusal_while_an_earlier_one_can_succeed() {
        let first_tried = |refusals: &[(u64, Refusal)]| after(refusals).first_tried(NOW).0;
        let pending = Refusal::CopiesPending { chunks: 1 };

        // Each pair is a blob number and its commit's refusal, at the times 1, 2 and so on.
        // `CopiesLost` rules out all commits of that blob, and `Replaced` rules out that commit.
        assert_eq!(first_tried(&[]), NOW.0);
        assert_eq!(first_tried(&[(7, pending.clone()), (7, pending.clone())]), 2);
        assert_eq!(first_tried(&[(7, pending), (7, Refusal::CopiesLost)]), NOW.0);
        assert_eq!(
            first_tried(&[
                (7, Refusal::TooManyExtents { span: (0..1).into() }),
                (8, Refusal::CopiesLost)
            ]),
            2
        );
        assert_eq!(first_tried(&[(7, Refusal::Replaced)]), NOW.0);
    }

    #[test]
    fn commits_after_one_without_a_reply_keep_its_time() {
        // Blob 7 is committed at the times 1, 2 and 3. The first commit fails for good. The
        // outcomes of the other two are unknown, so retries keep the time 2.
        let tries = after(&[
            (7, Refusal::Replaced),
            (7, Refusal::DeadlineExceeded),
            (7, Refusal::Unavailable),
        ]);
        assert_eq!((tries.is_undecided(), tries.first_tried(NOW).0), (true, 2));
    }

    #[test]
    fn recorded_reports_are_not_sent_again() {
        // `CopiesPending` means that the leader recorded the chunk reports of blob 7. So they are
        // removed from its next commit, but not from that of blob 8.
        let tries = after(&[(7, Refusal::CopiesPending { chunks: 1 }), (7, Refusal::Replaced)]);
        assert_ne!(tries.without_recorded_reports(&commit(7)), commit(7));
        assert_eq!(tries.without_recorded_reports(&commit(8)), commit(8));
    }
}
