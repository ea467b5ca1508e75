//! Reports about the feed of changes, and about who made a change.

use super::timestamp::rfc3339;
use dfs_core::wire::metadata::{
    ChangeCause, ChangeKind, FeedEntry, FeedEvent, FeedItem, FileEvent, Initiator, WatchInfo,
};
use schemars::JsonSchema;
use serde::Serialize;

/// Who has asked for a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct InitiatorReport {
    /// The user's name, or `the cluster`.
    pub user: String,
    /// The id of the certificate's key, or of the S3 access key.
    pub key: Option<String>,
    /// The user id of the program, as a shared mount has reported it.
    pub uid: Option<u32>,
}

impl From<&Initiator> for InitiatorReport {
    fn from(by: &Initiator) -> InitiatorReport {
        InitiatorReport { user: by.user.clone(), key: by.key_text(), uid: by.uid }
    }
}

/// A change of a file or directory, or a gap.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct ChangeReport {
    /// Give this to `--since` to continue after this line.
    pub cursor: String,
    /// When the cluster stored the change, in RFC 3339 format.
    pub time: String,
    /// `created`, `modified`, `writing`, `interrupted`, `attributes_changed`, `renamed`, `deleted`,
    /// `version_deleted`, or `gap` if changes are missing here.
    #[serde(rename = "type")]
    pub kind: &'static str,
    /// `request`, `copy`, `multipart`, `link`, `restore`, `lifecycle`, or `move` if only one side of
    /// a rename is shown. For a gap: `unrecorded`, `recovery` or `hidden`.
    pub cause: &'static str,
    /// The whole path. A directory's ends with a slash.
    pub name: Option<String>,
    /// The path before a rename.
    pub from: Option<String>,
    /// The inode number.
    pub id: Option<u64>,
    /// Identifies the file's contents, such as `7@230`.
    pub revision: Option<String>,
    /// The size of the file.
    pub size_bytes: Option<u64>,
    /// The S3 version id of the delete marker, or else of the file.
    pub version: Option<String>,
    /// Who has asked for the change.
    pub by: Option<InitiatorReport>,
}

impl From<&FeedEntry> for ChangeReport {
    fn from(entry: &FeedEntry) -> ChangeReport {
        let (cursor, time) = (entry.next.to_string(), rfc3339(entry.at));
        let gap = ChangeReport { cursor, time, kind: "gap", ..ChangeReport::default() };
        let event = match &entry.event {
            FeedEvent::File(event) => event,
            FeedEvent::Gap(reason) => return ChangeReport { cause: reason.into(), ..gap },
            _ => return gap,
        };

        let (id, file) = match event.item {
            Some(FeedItem::File(file)) => (Some(file.inode.0), Some(file)),
            Some(FeedItem::Directory { inode, .. }) => (Some(inode.0), None),
            None => (None, None),
        };
        ChangeReport {
            kind: event.kind.into(),
            cause: event.cause.into(),
            name: Some(event.path.to_string()),
            from: event.from.as_ref().map(ToString::to_string),
            id,
            revision: file.map(|file| format!("{}@{}", file.inode, file.commit)),
            size_bytes: file.map(|file| file.size),
            version: event.marker.or(file.map(|file| file.version)).map(|id| id.to_string()),
            by: Some((&event.by).into()),
            ..gap
        }
    }
}

/// Says in a few words what has happened.
#[must_use]
pub fn change_text(event: &FileEvent) -> &'static str {
    match (event.kind, event.cause) {
        (ChangeKind::Created | ChangeKind::Modified, ChangeCause::Restore) => "restored",
        (ChangeKind::Created, ChangeCause::Copy) => "copied",
        (ChangeKind::Created, ChangeCause::Link) => "linked",
        (ChangeKind::Created, ChangeCause::Move) => "moved in",
        (ChangeKind::Deleted, ChangeCause::Move) => "moved out",
        (ChangeKind::Deleted, ChangeCause::Lifecycle) => "expired",
        (ChangeKind::Writing, _) => "still being written",
        (ChangeKind::AttributesChanged, _) => "attributes changed",
        (ChangeKind::VersionDeleted, _) => "version deleted",
        (kind, _) => kind.into(),
    }
}

/// A lasting watch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct WatchReport {
    /// The directory's path with a trailing slash; empty for the root.
    pub directory: String,
    /// The user who keeps the watch.
    pub user: String,
    /// The time from which all changes are kept, in RFC 3339 format.
    pub since: String,
    /// The size of the kept changes.
    pub size_bytes: u64,
}

impl From<&WatchInfo> for WatchReport {
    fn from(watch: &WatchInfo) -> WatchReport {
        WatchReport {
            directory: watch.directory.to_string(),
            user: watch.user.clone(),
            since: rfc3339(watch.since),
            size_bytes: watch.bytes,
        }
    }
}
