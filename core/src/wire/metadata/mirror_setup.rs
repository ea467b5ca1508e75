//! Requests that read the setup of a mirrored tree, and a target's record of it.

use super::{Principal, SetupEntry, SetupItem, SetupVersion, UserInfo};
use crate::model::Quota;
use crate::types::id::{CommitNumber, InodeId, SnapshotId};
use serde::{Deserialize, Serialize};

/// Lists a page of a tree's current setup, for the users of its mirrors and for administrators.
///
/// It omits administrators, the users of mirrors, and all who have no rights in the tree.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DescribeSetup {
    /// The tree's top directory.
    pub root: InodeId,
    /// The snapshot that the paths refer to; absent for the live tree.
    pub snapshot: Option<SnapshotId>,
    /// The stamp of an earlier listing. If the reply has the same stamp, it has no entries.
    pub known_stamp: Option<CommitNumber>,
    /// Where the page starts.
    pub cursor: SetupCursor,
}

/// A position in the listing of a setup: a table, and the last row that was read from it.
///
/// Grants come last, because any user can add enough of them to fill a target's record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SetupCursor {
    /// The beginning, which has the inherited grants.
    Start,
    /// The users, by name.
    Users(String),
    /// The buckets, by directory.
    Buckets(InodeId),
    /// The quotas, by directory.
    Quotas(InodeId),
    /// The grants, by directory.
    Grants(InodeId),
}

/// A user's or group's grant, home or bucket outside or above a tree.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutsideRight {
    /// The user or group.
    pub principal: Principal,
    /// The current or former target that contains the directory, if any.
    pub target: Option<InodeId>,
}

/// The reply to [`DescribeSetup`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetupPage {
    /// Changes whenever the setup may have changed. Absent if that happened after the snapshot.
    pub stamp: Option<CommitNumber>,
    /// The entries. An item may occur more than once.
    pub entries: Vec<SetupEntry>,
    /// True if entries were left out, because those of one directory do not fit into a message.
    pub is_truncated: bool,
    /// The rights outside or above the tree. Only administrators get them.
    pub outside: Vec<OutsideRight>,
    /// Where the next page starts; absent after the last.
    pub next: Option<SetupCursor>,
}

/// Reads a page of what a current or former target has stored about the setup.
///
/// Only the mirror's user and administrators can send it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShowRecordedSetup {
    /// The target.
    pub root: InodeId,
    /// The entries to list.
    pub part: RecordedPart,
    /// The previous page's [`RecordedPage::next`].
    pub after: Option<u128>,
}

/// Selects the entries of a [`ShowRecordedSetup`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecordedPart {
    /// No entries.
    Version,
    /// The source's entries, as it sent them.
    AsSent,
    /// The source's entries, with the ids and current paths of the target's directories. Omits
    /// those whose directories are not in the tree.
    Resolved,
    /// The items that `mirror prepare` made, without paths.
    Prepared,
}

/// The reply to [`ShowRecordedSetup`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedPage {
    /// Absent if nothing was recorded.
    pub version: Option<SetupVersion>,
    /// The other directories with a record of the same cluster. Only administrators get them.
    pub related_roots: Vec<InodeId>,
    /// The entries.
    pub entries: Vec<SetupEntry>,
    /// The id of the last row that was read; absent after the last page.
    pub next: Option<u128>,
}

impl UserInfo {
    /// Returns the user, its settings and its memberships as items of a setup.
    #[must_use]
    pub fn setup_items(&self) -> Vec<SetupItem> {
        let user = || self.name.clone();
        let mut items = vec![SetupItem::User { user: user(), owner: self.settings.owner }];

        if self.settings.is_disabled {
            items.push(SetupItem::Disabled { user: user() });
        }
        if self.settings.quota != Quota::default() {
            items.push(SetupItem::UserQuota { user: user(), quota: self.settings.quota });
        }
        for group in &self.groups {
            items.push(SetupItem::Membership { user: user(), group: group.clone() });
        }
        items
    }
}
