//! Decides which of a mirror's goals are abandoned. See docs/internals/mirrors.md.
//!
//! A mirror's newest snapshot at the source is its fencing token: it abandons all older goals.

use crate::types::id::SnapshotId;
use crate::wire::metadata::{SnapshotAuthor, SnapshotInfo};

/// Finds a goal among the source's snapshots, unless the mirror `author` has taken a newer one.
#[must_use]
pub fn find_goal<'s>(
    snapshots: &'s [SnapshotInfo],
    author: &SnapshotAuthor,
    id: SnapshotId,
) -> Option<&'s SnapshotInfo> {
    let goal = snapshots.iter().rfind(|info| info.id == id)?;
    let is_abandoned =
        snapshots.iter().any(|info| info.author == *author && info.number > goal.number);
    (!is_abandoned).then_some(goal)
}

/// Returns the snapshots that a run may delete, or `None` if its own `goal` is abandoned.
///
/// The run must own the round, and must have read `snapshots` and `checkpoint` after it began.
#[must_use]
pub fn abandoned_goals(
    mut snapshots: Vec<SnapshotInfo>,
    author: &SnapshotAuthor,
    goal: SnapshotId,
    checkpoint: Option<SnapshotId>,
) -> Option<Vec<SnapshotInfo>> {
    let goal_number = find_goal(&snapshots, author, goal)?.number;

    snapshots.retain(|info| Some(info.id) != checkpoint);
    snapshots.retain(|info| info.author == *author && info.number < goal_number && !info.is_held);
    Some(snapshots)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::id::{CommitNumber, InodeId};
    use crate::types::time::WallTime;

    fn snapshot(number: u64, user: &str) -> SnapshotInfo {
        SnapshotInfo {
            id: SnapshotId(number),
            number: CommitNumber(number),
            root: InodeId::ROOT,
            name: String::new(),
            time: WallTime(0),
            taken_at: Default::default(),
            author: SnapshotAuthor::Mirror(user.to_owned()),
            is_held: false,
            files: 0,
            bytes: 0,
            data_bytes: 0,
            exceeds_limits: false,
            reads: None,
        }
    }

    #[test]
    fn no_run_continues_with_a_goal_that_another_may_delete() {
        let held = SnapshotInfo { is_held: true, ..snapshot(1, "b") };
        let [base, old_goal, new_goal] = [2, 3, 4].map(|number| snapshot(number, "b"));
        let snapshots =
            vec![held, base.clone(), old_goal.clone(), new_goal.clone(), snapshot(5, "c")];
        let deletable_for =
            |goal| abandoned_goals(snapshots.clone(), &base.author, goal, Some(base.id));

        assert_eq!(deletable_for(old_goal.id), None);
        assert_eq!(deletable_for(new_goal.id), Some(vec![old_goal]));
    }
}
