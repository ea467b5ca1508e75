//! Translates Raft log indexes into parity epochs, to find out which parity a backup contains.

use dfs_core::placement::erasure::parity_epoch;
use dfs_core::types::id::Epoch;
use dfs_core::types::time::ClusterTime;

/// Maximum number of checkpoints. Beyond it, they are thinned out evenly.
const CHECKPOINTS_MAX: usize = 256;

/// The log up to `index` records all parity with an epoch below `epoch`.
#[derive(Clone, Copy, Debug)]
struct Checkpoint {
    index: u64,
    epoch: Epoch,
}

/// The checkpoints since the last backups, oldest first.
#[derive(Clone, Debug, Default)]
pub(super) struct ParityTimeline(Vec<Checkpoint>);

impl ParityTimeline {
    /// Records the cluster time of the log entry at `index`.
    pub fn note(&mut self, index: u64, time: ClusterTime) {
        let checkpoints = &mut self.0;
        let epoch = parity_epoch(time);
        if checkpoints.last().is_some_and(|last| last.epoch >= epoch) {
            return;
        }

        // At the limit, drop the checkpoint whose neighbours are closest together. Dropping the
        // oldest would leave none for a backup that takes long.
        let gap =
            |middle: &usize| checkpoints[middle + 1].epoch.0 - checkpoints[middle - 1].epoch.0;
        if checkpoints.len() == CHECKPOINTS_MAX
            && let Some(middle) = (1..CHECKPOINTS_MAX - 1).min_by_key(gap)
        {
            checkpoints.remove(middle);
        }

        checkpoints.push(Checkpoint { index, epoch });
    }

    /// Returns the epoch below which a backup up to `index` has all parity, if one is known.
    ///
    /// Forgets the checkpoints that only older backups would need.
    pub fn advance_to(&mut self, index: u64) -> Option<Epoch> {
        let position = self.0.iter().rposition(|checkpoint| checkpoint.index <= index)?;
        self.0.drain(..position);
        Some(self.0[0].epoch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_that_took_an_hour_covers_nearly_all_earlier_parity() {
        let mut timeline = ParityTimeline::default();
        for second in 1..=7200 {
            timeline.note(second, ClusterTime(second * 1000));
        }

        assert_eq!(timeline.0.len(), CHECKPOINTS_MAX);
        assert_eq!(timeline.advance_to(0), None);
        assert!((3500..=3600).contains(&timeline.advance_to(3600).unwrap().0));
    }
}
