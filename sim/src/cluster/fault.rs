//! The faults that the simulator injects into a cluster.
//!
//! A scripted scenario names each of its faults, and a random run chooses them at random.
//! [`TestCluster`](crate::cluster::test_cluster::TestCluster) injects and undoes them.

use dfs_core::types::id::NodeName;
use std::fmt;

/// A kind of fault that the simulator can inject. [`FaultKind::sentence`] describes each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultKind {
    Crash,
    PowerCut,
    CutSync,
    Blackout,
    Stop,
    Pause,
    Isolate,
    CutOff,
    Unplug,
    Mute,
    LostReplies,
    SlowLink,
    BadLink,
    NarrowLink,
    Starved,
    SlowDisk,
    StallingDisk,
    SlowSync,
    HungSync,
    FullDisk,
    FilledDisk,
    FailingSync,
    FailingReads,
    ShortReads,
    Rot,
    LostSegment,
    ClockJump,
    WrongDate,
    NewAddress,
    OlderDisk,
    OlderLog,
    Cloned,
    RottenSnapshot,
    EmptyDisk,
    DeletedFiles,
    DamagedStores,
    BadSector,
    TaskPanic,
}

/// Each kind of fault with its name and description, in the order of the enum.
const TABLE: [(FaultKind, &str, &str); FaultKind::TaskPanic as usize + 1] = [
    (FaultKind::Crash, "crash", "A node is killed, as by SIGKILL. All its writes survive."),
    (
        FaultKind::PowerCut,
        "power-cut",
        "A machine loses power. Unsynced data is lost, torn or kept.",
    ),
    (FaultKind::CutSync, "cut-sync", "A machine loses power in the middle of its next fsync."),
    (FaultKind::Blackout, "blackout", "All machines lose power at the same moment."),
    (FaultKind::Stop, "stop", "A node is stopped, as by SIGTERM, and started again later."),
    (FaultKind::Pause, "pause", "A node or a user is suspended, as by SIGSTOP, and resumed later."),
    (FaultKind::Isolate, "isolate", "A node is cut off from all other nodes, but not from users."),
    (FaultKind::CutOff, "cut-off", "A node is cut off from the other nodes of its role only."),
    (FaultKind::Unplug, "unplug", "A node is cut off from all nodes and users."),
    (FaultKind::Mute, "mute", "Packets from one node to another are lost, in one direction only."),
    (
        FaultKind::LostReplies,
        "lost-replies",
        "Packets from a node to users are lost, but their requests arrive.",
    ),
    (FaultKind::SlowLink, "slow-link", "A node's links have high latency and low bandwidth."),
    (FaultKind::BadLink, "bad-link", "A node's links lose, duplicate and reorder many packets."),
    (
        FaultKind::NarrowLink,
        "narrow-link",
        "A node or a user has a link of 1 to 10 Mbit/s with a long queue.",
    ),
    (
        FaultKind::Starved,
        "starved",
        "A node or a user gets a tenth of a CPU, in slices of 10 to 50 ms.",
    ),
    (
        FaultKind::SlowDisk,
        "slow-disk",
        "Each operation of a node's disk takes tens of milliseconds.",
    ),
    (FaultKind::StallingDisk, "stalling-disk", "Some operations of a node's disk take seconds."),
    (FaultKind::SlowSync, "slow-sync", "Each fsync of a metadata node takes 0.25 to 1 s."),
    (FaultKind::HungSync, "hung-sync", "Every fsync on a node hangs until the fault ends."),
    (
        FaultKind::FullDisk,
        "full-disk",
        "A storage node's disk is full, or a metadata node's disk is nearly full.",
    ),
    (
        FaultKind::FilledDisk,
        "filled-disk",
        "Another program takes all free space on a storage node's disk.",
    ),
    (
        FaultKind::FailingSync,
        "failing-sync",
        "A node's disk reports errors instead of syncing data.",
    ),
    (FaultKind::FailingReads, "failing-reads", "Some reads of a node's disk fail."),
    (FaultKind::ShortReads, "short-reads", "Some reads of a node's disk return too few bytes."),
    (FaultKind::Rot, "rot", "Bits of chunks flip on a storage node's disk."),
    (
        FaultKind::LostSegment,
        "lost-segment",
        "A storage node loses power, and a segment file is lost or truncated.",
    ),
    (
        FaultKind::ClockJump,
        "clock-jump",
        "A node's wall clock jumps forward or back by up to six hours.",
    ),
    (
        FaultKind::WrongDate,
        "wrong-date",
        "A metadata node's wall clock is months or years ahead or behind, until the fault ends.",
    ),
    (
        FaultKind::NewAddress,
        "new-address",
        "A metadata node is stopped, and returns at another address.",
    ),
    (FaultKind::OlderDisk, "older-disk", "A node returns with an old state of its disk."),
    (
        FaultKind::OlderLog,
        "older-log",
        "A metadata node returns with an old disk, if the others have its entries.",
    ),
    (FaultKind::Cloned, "cloned", "A copy of a running metadata node starts at another address."),
    (
        FaultKind::RottenSnapshot,
        "rotten-snapshot",
        "A bit flips in the snapshot file of a metadata node.",
    ),
    (FaultKind::EmptyDisk, "empty-disk", "A node returns with an empty disk."),
    (
        FaultKind::DeletedFiles,
        "deleted-files",
        "A running node's directory is emptied. The node must exit, and returns with a new disk.",
    ),
    (
        FaultKind::DamagedStores,
        "damaged-stores",
        "A node is killed, and its key-value stores do not open again.",
    ),
    (
        FaultKind::BadSector,
        "bad-sector",
        "A storage node is killed, and cannot read a sector that it needs to start.",
    ),
    (FaultKind::TaskPanic, "task-panic", "A background task or a worker thread of a node panics."),
];

impl FaultKind {
    pub fn all() -> impl Iterator<Item = FaultKind> {
        TABLE.iter().map(|(kind, ..)| *kind)
    }

    /// Returns the name of this kind of fault in reports and traces.
    pub fn name(self) -> &'static str {
        let (_, name, _) = TABLE[self as usize];
        name
    }

    /// Describes the effect of this kind of fault in one sentence.
    pub fn sentence(self) -> &'static str {
        let (_, _, sentence) = TABLE[self as usize];
        sentence
    }

    /// True if this kind of fault can also affect a user's client.
    pub fn affects_users(self) -> bool {
        matches!(self, FaultKind::Pause | FaultKind::NarrowLink | FaultKind::Starved)
    }

    /// True if a node with this kind of fault does not run until the fault is undone.
    pub fn stops_node(self) -> bool {
        matches!(
            self,
            FaultKind::Crash
                | FaultKind::PowerCut
                | FaultKind::CutSync
                | FaultKind::Stop
                | FaultKind::LostSegment
                | FaultKind::NewAddress
                | FaultKind::OlderDisk
                | FaultKind::OlderLog
                | FaultKind::EmptyDisk
                | FaultKind::DeletedFiles
                | FaultKind::DamagedStores
                | FaultKind::BadSector
        )
    }

    /// True if this kind of fault can affect all storage nodes of a host at once.
    pub fn strikes_hosts(self) -> bool {
        matches!(
            self,
            FaultKind::PowerCut
                | FaultKind::Pause
                | FaultKind::Unplug
                | FaultKind::SlowLink
                | FaultKind::BadLink
                | FaultKind::StallingDisk
                | FaultKind::EmptyDisk
        )
    }

    /// True if this kind of fault destroys data permanently.
    ///
    /// The system tolerates that on W − 1 of a chunk's holders, where W is the write quorum, and on
    /// a minority of the metadata nodes.
    pub fn destroys_data(self) -> bool {
        matches!(
            self,
            FaultKind::Rot
                | FaultKind::LostSegment
                | FaultKind::OlderDisk
                | FaultKind::EmptyDisk
                | FaultKind::DeletedFiles
                | FaultKind::BadSector
        )
    }
}

/// A fault and its target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fault {
    pub kind: FaultKind,
    /// The affected node, or a user if the role is `Client`.
    ///
    /// Ignored for [`FaultKind::Blackout`], which affects all machines.
    pub node: NodeName,
    /// The receiver of the lost packets. Only used for [`FaultKind::Mute`].
    pub other: NodeName,
}

impl Fault {
    /// Creates a fault that affects only this node.
    pub fn new(kind: FaultKind, node: NodeName) -> Fault {
        Fault { kind, node, other: node }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            FaultKind::Blackout => write!(f, "{}", self.kind.name()),
            FaultKind::Mute => write!(f, "{} {} > {}", self.kind.name(), self.node, self.other),
            _ => write!(f, "{} {}", self.kind.name(), self.node),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    /// The table lists the fault kinds in enum order, and their names are unique.
    #[test]
    fn the_table_has_every_kind_at_its_place_with_a_name_of_its_own() {
        assert!(TABLE.iter().enumerate().all(|(place, (kind, ..))| *kind as usize == place));
        let names: BTreeSet<&str> = FaultKind::all().map(FaultKind::name).collect();
        assert_eq!(names.len(), TABLE.len());
    }
}
