//! A user's settings as JSON and as text, for events and for the list of users.

use super::UserSettings;
use crate::model::Quota;
use crate::types::unit::count;
use schemars::JsonSchema;
use serde::Serialize;

/// The settings of a user.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct UserSettingsReport {
    /// The uid of the files that the user creates with the command line, S3 or a personal mount.
    pub uid: Option<u32>,
    /// The gid of the files that the user creates.
    pub gid: Option<u32>,
    /// The combined byte quota for the user's home directory and buckets.
    pub limit_bytes: Option<u64>,
    /// The combined quota of files and directories for the user's home directory and buckets.
    pub limit_files: Option<u64>,
    /// The longest retention, in days, in buckets where the user enables object lock.
    ///
    /// 0 means that the user cannot enable object lock.
    pub object_lock_days: u32,
    /// True if all requests from the user are refused.
    pub disabled: bool,
}

impl From<UserSettings> for UserSettingsReport {
    fn from(
        UserSettings { owner, quota, lock_days, is_disabled, .. }: UserSettings,
    ) -> UserSettingsReport {
        UserSettingsReport {
            uid: owner.map(|owner| owner.user),
            gid: owner.map(|owner| owner.group),
            limit_bytes: quota.bytes,
            limit_files: quota.files,
            object_lock_days: lock_days,
            disabled: is_disabled,
        }
    }
}

impl UserSettingsReport {
    /// Returns a label and a text for each setting that differs from the default.
    #[must_use]
    pub fn labelled_lines(self) -> Vec<(&'static str, String)> {
        let quota = Quota { bytes: self.limit_bytes, files: self.limit_files };
        let days = self.object_lock_days;

        let mut lines = Vec::new();
        if self.disabled {
            lines.push(("state", "disabled".to_owned()));
        }
        if let (Some(uid), Some(gid)) = (self.uid, self.gid) {
            lines.push(("uid:gid", format!("{uid}:{gid}")));
        }
        if quota != Quota::default() {
            lines.push(("limits", format!("{quota} for the home and all buckets")));
        }
        if days > 0 {
            lines.push(("object lock", format!("for up to {}", count(days.into(), "day", "days"))));
        }
        lines
    }

    /// Describes the settings in one phrase.
    #[must_use]
    pub fn phrase(self) -> String {
        let settings: Vec<String> = self
            .labelled_lines()
            .into_iter()
            .map(|(label, text)| match label {
                "state" => text,
                "limits" => format!("limited to {text}"),
                _ => format!("{label} {text}"),
            })
            .collect();
        if settings.is_empty() {
            "enabled, with no uid, quota or object lock".to_owned()
        } else {
            settings.join("; ")
        }
    }
}
