//! Estimates how long a conversion to erasure coding takes.

use crate::limit::{CODING_BACKUP_AGE_MS, SWEEP_PAUSE_MS};
use crate::settings::ClusterSettings;
use crate::wire::metadata::CodingSurvey;
use std::time::Duration;

/// The assumed number of groups per second that the leader takes through all stages.
const LEADER_GROUPS_PER_S: u64 = 500;
/// The assumed number of groups per second that each disk adds, whatever its bandwidth budget.
const DISK_GROUPS_PER_S: u64 = 30;

/// The expected duration of a conversion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConversionEstimate {
    /// The time to compute and distribute all parity. It grows with the data.
    pub encoding: Duration,
    /// The time that a conversion of any size waits, mostly for the last metadata backup.
    pub latency: Duration,
}

impl ConversionEstimate {
    /// Estimates how long `disks` disks take to code the waiting data.
    ///
    /// Returns `None` if the bandwidth budget is zero.
    #[must_use]
    pub fn new(survey: &CodingSurvey, disks: u64, settings: &ClusterSettings) -> Option<Self> {
        let traffic_bytes = conversion_traffic(survey.waiting_bytes, survey.waiting_parity_bytes);
        let bytes_per_ms = (settings.rebalance_mib_per_s << 20) * disks / 1000;
        let transfer_ms = traffic_bytes.checked_div(bytes_per_ms)?;
        if survey.waiting_bytes == 0 {
            return Some(ConversionEstimate::default());
        }

        let groups_per_s = LEADER_GROUPS_PER_S.min(disks * DISK_GROUPS_PER_S);
        let planning_ms = survey.waiting_groups * 1000 / groups_per_s;

        // The first parity triggers a backup, so the last may wait a whole interval for the next.
        // Three more waits take half an interval on average: for the heartbeats that fetch the
        // orders and report the backup, and for the scan that then finds the groups.
        let latency_ms = CODING_BACKUP_AGE_MS + settings.heartbeat_interval_ms + SWEEP_PAUSE_MS / 2;

        Some(ConversionEstimate {
            encoding: Duration::from_millis(transfer_ms.max(planning_ms)),
            latency: Duration::from_millis(latency_ms),
        })
    }

    /// Returns the time until all data is coded.
    #[must_use]
    pub fn total(self) -> Duration {
        self.encoding + self.latency
    }
}

/// Returns the bytes that a conversion takes from the bandwidth budget.
///
/// It sends all parity, and moves about a quarter of the data chunks.
#[must_use]
pub fn conversion_traffic(data_bytes: u64, parity_bytes: u64) -> u64 {
    parity_bytes + data_bytes / 4
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_counts_bytes_groups_and_the_parity_of_short_stripes() {
        let bytes: u64 = 100_000_000_000_000;
        let hours = |group_mib: u64, parity_bytes: u64| {
            let mut survey = CodingSurvey { waiting_bytes: bytes, ..CodingSurvey::default() };
            survey.waiting_groups = bytes / (group_mib << 20);
            survey.waiting_parity_bytes = parity_bytes;

            let estimate = ConversionEstimate::new(&survey, 96, &ClusterSettings::default());
            estimate.unwrap().total().as_secs() / 3600
        };

        assert_eq!(hours(64, bytes / 2), 6);
        assert_eq!(hours(2, bytes / 2), 26);
        assert_eq!(hours(8, bytes), 10, "two data chunks get two parity chunks");
    }
}
