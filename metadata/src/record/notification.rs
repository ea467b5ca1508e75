//! The records of targets and notifications.

use super::Caller;
use dfs_core::model::{ClientSecret, FeedCursor, MoveProgress, Notification, TargetSettings};
use dfs_core::types::time::WallTime;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A target of notifications or alerts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetRecord {
    /// The settings.
    pub settings: TargetSettings,
    /// The address and the signing secret, encrypted with the cluster's secret.
    pub sealed: ClientSecret,
    /// When the target was last told that it has missed events.
    pub last_gap: Option<WallTime>,
    /// The alerts that the target has received, and not their ends.
    pub alerts: BTreeSet<String>,
}

/// The notifications of a directory, each with the user or administrator who has set it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotificationsRecord(pub Vec<(Notification, Caller)>);

/// The first change in a directory that a target may not have received.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryCursor {
    /// The position in the feed.
    pub feed: FeedCursor,
    /// If the change at that position moved a directory, the files that are delivered.
    pub moved: MoveProgress,
}

impl From<FeedCursor> for DeliveryCursor {
    fn from(feed: FeedCursor) -> DeliveryCursor {
        DeliveryCursor { feed, moved: MoveProgress::default() }
    }
}
