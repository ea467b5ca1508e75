//! Decides which silent disks are expected back, because their host is probably rebooting.
//!
//! An absence begins when all of a host's disks fall silent, provided that the host has several
//! disks or announced a shutdown. Repair then waits until each disk returns or fails, or the delay
//! runs out. Absences within an hour add up, so that the replicas on a host that keeps crashing are
//! eventually replaced. A new leader starts counting from zero.

use crate::model::Health;
use crate::types::id::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

/// How long a past absence still counts against the repair delay.
const ABSENCE_MEMORY: Duration = Duration::from_secs(3600);

/// What the leader knows about a storage node.
#[derive(Clone, Copy, Debug)]
pub struct DiskPresence {
    /// The node.
    pub node: NodeId,
    /// The id of its host.
    pub host: u64,
    /// Its health.
    pub health: Health,
    /// True if the host's service reported that the disk failed.
    pub has_failed: bool,
    /// True if the host's service announced a shutdown.
    pub is_stopping: bool,
}

/// The absences of all hosts. Times are durations since any fixed moment.
#[derive(Clone, Debug, Default)]
pub struct HostAbsences {
    hosts: BTreeMap<u64, Absences>,
    /// The nodes that are expected back, and for how much longer.
    awaited: BTreeMap<NodeId, Duration>,
}

/// The recent absences of one host.
#[derive(Clone, Debug, Default)]
struct Absences {
    ended: Vec<Range<Duration>>,
    current: Option<CurrentAbsence>,
}

/// An absence that has not ended yet.
#[derive(Clone, Debug)]
struct CurrentAbsence {
    since: Duration,
    /// The disks that have not returned.
    missing: BTreeSet<NodeId>,
}

impl HostAbsences {
    /// Updates which silent disks repair should wait for, because their host seems to be rebooting.
    ///
    /// `disks` are all storage nodes, and `delay` is the longest wait. Call this about once per
    /// second.
    pub fn update(&mut self, mut disks: Vec<DiskPresence>, delay: Duration, now: Duration) {
        disks.sort_by_key(|disk| disk.host);

        // Rebuild the state host by host, which drops hosts that have left the cluster. `awaited`
        // gets each missing disk whose host has some of its delay left.
        let mut previous_hosts = std::mem::take(self).hosts;

        for disks in disks.chunk_by(|one, other| one.host == other.host) {
            let mut absences = previous_hosts.remove(&disks[0].host).unwrap_or_default();
            let remaining_delay = absences.update(disks, delay, now);
            if let Some(absence) = &absences.current
                && !remaining_delay.is_zero()
            {
                self.awaited.extend(absence.missing.iter().map(|node| (*node, remaining_delay)));
            }
            self.hosts.insert(disks[0].host, absences);
        }
    }

    /// Returns how much longer to wait for a silent node, or `None` if it is not awaited.
    #[must_use]
    pub fn awaited_for(&self, node: NodeId) -> Option<Duration> {
        self.awaited.get(&node).copied()
    }
}

impl Absences {
    /// Tracks one host's downtime, and returns how much longer repair should wait for the host.
    ///
    /// The current absence and other recent ones are subtracted from `delay`.
    fn update(&mut self, disks: &[DiskPresence], delay: Duration, now: Duration) -> Duration {
        let is_silent = |disk: &DiskPresence| matches!(disk.health, Health::Suspect | Health::Dead);
        // With only one disk, silence could be a disk failure, unless the host announced a
        // shutdown.
        let is_offline = disks.iter().all(is_silent) && (disks.len() > 1 || disks[0].is_stopping);
        if is_offline {
            // Await only suspect disks. A disk that is already dead was lost before this absence.
            let CurrentAbsence { missing, .. } =
                self.current.get_or_insert(CurrentAbsence { since: now, missing: BTreeSet::new() });
            missing.extend(
                disks.iter().filter(|disk| disk.health == Health::Suspect).map(|disk| disk.node),
            );
        }

        // Forget old absences. If the host is not absent now, there is nothing more to update.
        self.ended.retain(|absence| now < absence.end + ABSENCE_MEMORY);
        let Some(CurrentAbsence { since, missing }) = &mut self.current else { return delay };

        // Stop waiting for disks that have returned or failed.
        missing.retain(|node| {
            disks.iter().any(|disk| disk.node == *node && is_silent(disk) && !disk.has_failed)
        });

        let earlier_downtime: Duration =
            self.ended.iter().map(|absence| absence.end - absence.start).sum();
        let remaining_delay = delay.saturating_sub(earlier_downtime + now.saturating_sub(*since));

        // The absence ends once the host is back, and no disk is still being waited for.
        if !is_offline && (missing.is_empty() || remaining_delay.is_zero()) {
            self.ended.push(*since..now);
            self.current = None;
        }
        remaining_delay
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Health::{Alive, Dead, Suspect};

    /// Reports one host's disk health at `minute`. Returns each disk's remaining wait in minutes.
    fn at<const N: usize>(
        absences: &mut HostAbsences,
        minute: u64,
        health: [Health; N],
    ) -> [Option<u64>; N] {
        with(absences, minute, health, |disk| disk)
    }

    /// Reports one host's disks at `minute`, after applying `change` to each.
    ///
    /// Returns how many minutes of the 10-minute repair delay remain for each disk.
    fn with<const N: usize>(
        absences: &mut HostAbsences,
        minute: u64,
        health: [Health; N],
        change: fn(DiskPresence) -> DiskPresence,
    ) -> [Option<u64>; N] {
        let disk = |(node, health)| DiskPresence {
            node: NodeId(node),
            host: 7,
            health,
            has_failed: false,
            is_stopping: false,
        };

        absences.update(
            (0..).zip(health).map(disk).map(change).collect(),
            Duration::from_secs(600),
            Duration::from_secs(60 * minute),
        );

        std::array::from_fn(|node| {
            absences.awaited_for(NodeId(node as u64)).map(|wait| wait.as_secs() / 60)
        })
    }

    #[test]
    fn disks_are_awaited_until_the_last_has_returned_and_absences_add_up() {
        // `at` takes the minute and each disk's health, and returns what is left of a 10-minute
        // wait.
        let absences = &mut HostAbsences::default();
        assert_eq!(at(absences, 0, [Suspect, Suspect]), [Some(10); 2]);
        assert_eq!(at(absences, 3, [Alive, Dead]), [None, Some(7)]);
        assert_eq!(at(absences, 4, [Alive, Alive]), [None; 2]);

        // The first absence used up 4 of the 10 minutes.
        assert_eq!(at(absences, 30, [Suspect, Suspect]), [Some(6); 2]);
        assert_eq!(at(absences, 36, [Dead, Dead]), [None; 2]);
        assert_eq!(at(absences, 200, [Dead, Dead]), [None; 2]);

        // An hour after the host returns, its absences are forgotten.
        at(absences, 201, [Alive, Alive]);
        assert_eq!(at(absences, 262, [Suspect, Suspect]), [Some(10); 2]);
    }

    /// Repair waits for a single silent disk only if its host announced a shutdown.
    ///
    /// `at` and `with` report one host's disks at the given minute (0). They return how many
    /// minutes repair still waits for each disk.
    #[test]
    fn one_silent_disk_is_awaited_only_after_an_announcement() {
        assert_eq!(at(&mut HostAbsences::default(), 0, [Suspect, Alive]), [None; 2]);
        assert_eq!(at(&mut HostAbsences::default(), 0, [Suspect]), [None]);
        let announced = |disk| DiskPresence { is_stopping: true, ..disk };
        assert_eq!(with(&mut HostAbsences::default(), 0, [Suspect], announced), [Some(10)]);
    }

    #[test]
    fn a_disk_that_has_failed_or_was_dead_before_is_not_awaited() {
        // The helpers take the minute and each disk's health, and return what is left of a
        // 10-minute wait.
        let absences = &mut HostAbsences::default();
        // Disk 0 was dead before the host fell silent. A minute later, disk 1 is reported as
        // failed.
        assert_eq!(at(absences, 0, [Dead, Suspect, Suspect]), [None, Some(10), Some(10)]);
        let failed =
            |disk: DiskPresence| DiskPresence { has_failed: disk.node == NodeId(1), ..disk };
        assert_eq!(with(absences, 1, [Dead; 3], failed), [None, None, Some(9)]);
    }
}
