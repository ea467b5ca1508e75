//! The progress of the work that must visit everything.

use crate::types::time::WallTime;
use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

/// The purpose of a scan. The order of the variants is part of the stored format.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, IntoStaticStr,
)]
#[strum(serialize_all = "kebab-case")]
pub enum ScanKind {
    /// The leader compares all groups of chunks with the indexes that repair relies on.
    Audit,
    /// The leader applies the buckets' lifecycle rules.
    Lifecycle,
    /// The leader counts which failures the chunks survive.
    #[strum(serialize = "margin")]
    Census,
    /// The leader looks for replicas to move to emptier disks.
    Balance,
    /// The leader looks for data to convert between replicas and stripes.
    Conversion,
    /// A storage node verifies the checksums of its chunks.
    Scrub,
    /// A storage node compares its chunks with the metadata.
    Inventory,
    /// A storage node compares its index with the files on its disk.
    DiskCheck,
    /// A metadata node verifies its Raft snapshot and log. An item is a MiB.
    RaftScrub,
    /// A storage node verifies the checksums of its metadata backup. The items are bytes.
    #[strum(to_string = "backup-check")]
    Backup,
    /// The leader looks for groups that depend on one host or zone, although there are others.
    Spread,
}

impl ScanKind {
    /// Returns the name that operators see.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// What operators see of a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanStatus {
    /// The purpose of the scan.
    pub kind: ScanKind,
    /// The pass that has begun, if any.
    pub running: Option<RunningPass>,
    /// An estimate of the number of items in a whole pass, if there is one.
    pub expected_items: Option<u64>,
    /// The last whole pass, if any.
    pub finished: Option<FinishedPass>,
}

/// The progress of an unfinished pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunningPass {
    /// When the pass began.
    pub started_at: WallTime,
    /// The number of items visited so far.
    pub items: u64,
}

/// A pass that visited all items.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FinishedPass {
    /// When the pass began.
    pub started_at: WallTime,
    /// When it ended.
    pub finished_at: WallTime,
    /// The number of items that it visited.
    pub items: u64,
}
