//! Notifications, which send the changes in a directory to a *target*: an HTTP endpoint that an
//! administrator has named. See docs/internals/notifications.md.

use super::{ClientSecret, Principal};
use crate::format::encoding;
use crate::limit::{
    NOTIFICATION_BYTES_MAX, NOTIFICATIONS_MAX, TARGET_BATCH_MAX, TARGET_BYTES_MAX,
    TARGET_DIRECTORIES_MAX, TARGETS_MAX, USER_NOTIFYING_DIRECTORIES_MAX,
};
use crate::types::name::FileName;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use strum::{EnumString, IntoStaticStr, VariantArray};

/// The settings of a target, without its secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetSettings {
    /// The name by which notifications refer to the target.
    pub name: String,
    /// Who may send notifications to the target, apart from administrators.
    pub users: BTreeSet<Principal>,
    /// The DER certificates of the authorities to trust. If empty, the system's are trusted.
    pub authorities: Vec<Vec<u8>>,
    /// True if the URL may begin with `http://`.
    pub allows_http: bool,
    /// The most events in one request.
    pub batch: u16,
    /// Present if the target receives the changes of the cluster's health.
    pub alerts: Option<AlertFormat>,
}

/// Where a target's requests go. It is never logged or shown.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetAddress {
    /// The URL.
    pub url: String,
    /// The bearer token (RFC 6750), if the receiver needs one.
    pub token: Option<String>,
}

impl fmt::Debug for TargetAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TargetAddress(hidden)")
    }
}

/// The body of an alert.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, EnumString, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum AlertFormat {
    /// A JSON object with the field `text`, as in the webhooks of Slack and Mattermost.
    Slack,
    /// Plain text, as in ntfy.
    Text,
}

/// Adds a target, or replaces its settings. Returns true if it is new.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetTarget {
    /// The settings.
    pub settings: TargetSettings,
    /// The URL, the token and the signing secret, which the leader has encrypted.
    pub sealed: ClientSecret,
}

/// Removes a target and its notifications. Returns their number, or `None` if there is no target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveTarget {
    /// The target's name.
    pub name: String,
}

/// Selects the events of a directory that go to a target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notification {
    /// The name, which is unique in the directory. Events carry it as `configurationId`.
    pub id: String,
    /// The list in which an S3 client has put the notification. It has no effect on the delivery.
    pub list: NotificationList,
    /// The ARN that names the target, as the client has written it.
    pub arn: String,
    /// The types of events, such as `s3:ObjectCreated:*`.
    pub events: Vec<String>,
    /// Selects the paths below the directory that begin with this text.
    pub prefix: String,
    /// Selects the paths that end with this text.
    pub suffix: String,
}

/// One of the lists in an S3 notification configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NotificationList {
    /// `QueueConfigurations`.
    Queue,
    /// `TopicConfigurations`.
    Topic,
    /// `LambdaFunctionConfigurations`.
    Function,
}

/// The type of an event, with its name in S3.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr, VariantArray)]
pub enum ObjectEvent {
    /// A file got new contents or a new name.
    #[strum(to_string = "ObjectCreated:Put")]
    Put,
    /// A file was copied within the cluster.
    #[strum(to_string = "ObjectCreated:Copy")]
    Copy,
    /// A multipart upload was completed.
    #[strum(to_string = "ObjectCreated:CompleteMultipartUpload")]
    Multipart,
    /// A name or a version was deleted.
    #[strum(to_string = "ObjectRemoved:Delete")]
    Delete,
    /// A delete marker has hidden an object.
    #[strum(to_string = "ObjectRemoved:DeleteMarkerCreated")]
    Marker,
    /// A lifecycle rule deleted an object or a version.
    #[strum(to_string = "LifecycleExpiration:Delete")]
    LifecycleDelete,
    /// A lifecycle rule created a delete marker.
    #[strum(to_string = "LifecycleExpiration:DeleteMarkerCreated")]
    LifecycleMarker,
}

impl ObjectEvent {
    /// Returns true for the types of `ObjectCreated`.
    #[must_use]
    pub fn is_creation(self) -> bool {
        matches!(self, ObjectEvent::Put | ObjectEvent::Copy | ObjectEvent::Multipart)
    }

    /// Returns true if a pattern such as `s3:ObjectCreated:*` selects this type.
    fn matches(self, pattern: &str) -> bool {
        let name: &str = self.into();
        let Some(pattern) = pattern.strip_prefix("s3:") else { return false };
        pattern == name || pattern.strip_suffix(":*") == name.split(':').next()
    }
}

impl Notification {
    /// Returns the ARN with which S3 clients can name a target.
    #[must_use]
    pub fn arn_of(target: &str) -> String {
        format!("arn:aws:sqs:us-east-1:000000000000:{target}")
    }

    /// Returns the name of the target, or an empty name if the ARN has an unknown form.
    #[must_use]
    pub fn target(&self) -> &str {
        match Vec::from_iter(self.arn.split(':'))[..] {
            ["arn", "minio", "sqs", _, name, "webhook"]
            | ["arn", _, "lambda", _, _, "function", name]
            | ["arn", _, "sqs" | "sns", _, _, name] => name,
            _ => "",
        }
    }

    /// Returns true if the ARN has MinIO's form, so that its author expects MinIO's formats.
    #[must_use]
    pub fn is_for_minio(&self) -> bool {
        self.arn.starts_with("arn:minio:")
    }

    /// Returns true if the notification selects an event at this path below its directory.
    #[must_use]
    pub fn selects(&self, event: ObjectEvent, path: &[u8]) -> bool {
        let passes = |path: &[u8]| {
            path.starts_with(self.prefix.as_bytes()) && path.ends_with(self.suffix.as_bytes())
        };
        // Amazon S3 compares its filters with the encoded key, and MinIO with the plain one.
        self.subscribes_to(event) && (passes(path) || passes(event_key(path).as_bytes()))
    }

    fn subscribes_to(&self, event: ObjectEvent) -> bool {
        self.events.iter().any(|pattern| event.matches(pattern))
    }

    /// Checks everything that does not depend on the cluster's state.
    ///
    /// # Errors
    /// The ARN names no target, an event is never sent, or the notification is too large.
    pub fn check(&self) -> Result<(), NotificationRefusal> {
        let is_valid = !self.id.is_empty()
            && !self.events.is_empty()
            && encoding::size(self) <= NOTIFICATION_BYTES_MAX
            && !self.id.contains(char::is_control);
        is_valid.ok_or(NotificationRefusal::InvalidNotification)?;

        if !Principal::is_name(self.target()) {
            return Err(NotificationRefusal::InvalidArn(self.arn.clone()));
        }
        if self.prefix.starts_with('/') || [&self.prefix, &self.suffix].iter().any(is_pattern) {
            return Err(NotificationRefusal::InvalidFilter);
        }

        // An upload through a form is reported as `Put`, so `Post` alone would never be sent.
        let is_sent = |pattern: &&String| {
            ObjectEvent::VARIANTS.iter().any(|event| event.matches(pattern))
                || (*pattern == "s3:ObjectCreated:Post" && self.subscribes_to(ObjectEvent::Put))
        };
        match self.events.iter().find(|pattern| !is_sent(pattern)) {
            Some(pattern) => Err(NotificationRefusal::UnknownEvent(pattern.clone())),
            None => Ok(()),
        }
    }
}

/// Returns true for a filter that looks like a wildcard, or that an XML document cannot contain.
fn is_pattern(filter: &&String) -> bool {
    filter.contains('*') || filter.contains(char::is_control)
}

/// Encodes a key for an event: as a value in a form, except that slashes stay.
#[must_use]
pub fn event_key(key: &[u8]) -> String {
    let encode = |byte: &u8| match byte {
        b' ' => "+".to_owned(),
        b'/' | b'-' | b'_' | b'.' | b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z' => {
            char::from(*byte).to_string()
        }
        _ => format!("%{byte:02X}"),
    };
    key.iter().map(encode).collect()
}

/// Changes the notifications of a directory. New ones get the rights of the caller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeNotifications {
    /// The directory; absent for the root.
    pub directory: Option<FileName>,
    /// The id of the notification to remove, if it exists. `None` removes all.
    pub removed: Option<String>,
    /// The notifications to add afterwards.
    pub added: Vec<Notification>,
}

/// Why a change of a target or of a notification is refused. No message contains a URL.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum NotificationRefusal {
    /// No target has this name, or the caller may not use it.
    #[error("there is no target {0} that you may use")]
    UnknownTarget(String),
    /// The name or a size is out of bounds.
    #[error(
        "a target needs a name of letters, digits, dots, hyphens and underscores, a batch of 1 to \
         {TARGET_BATCH_MAX} events, and at most {TARGET_BYTES_MAX} bytes of settings"
    )]
    InvalidTarget,
    /// The URL or the token cannot be sent in an HTTP request.
    #[error(
        "a target needs a URL such as https://host/path, without a user or a password, and a \
         token must be one line of ASCII"
    )]
    InvalidUrl,
    /// The URL begins with `http://`, and the settings do not allow that.
    #[error("plain HTTP would reveal the events and the URL to anybody on the network")]
    PlainHttp,
    /// The cluster has [`TARGETS_MAX`] targets.
    #[error("a cluster can have at most {TARGETS_MAX} targets")]
    TooManyTargets,
    /// This ARN has an unknown form.
    #[error(
        "{0:?} names no target; use arn:aws:sqs:REGION:ACCOUNT:TARGET, the same with sns, \
         arn:aws:lambda:REGION:ACCOUNT:function:TARGET or arn:minio:sqs::TARGET:webhook"
    )]
    InvalidArn(String),
    /// The cluster never sends this type of event.
    #[error(
        "the event {0:?} is never sent; use s3:ObjectCreated:*, s3:ObjectRemoved:*, \
         s3:LifecycleExpiration:*, or one of their types"
    )]
    UnknownEvent(String),
    /// A filter would select nothing that its author means.
    #[error(
        "a filter is plain text without wildcards (write %2A for an asterisk) or control \
         characters, and a prefix does not begin with a slash"
    )]
    InvalidFilter,
    /// The id or the events are missing, an id repeats, or a size is out of bounds.
    #[error(
        "a directory can have {NOTIFICATIONS_MAX} notifications, each with its own id, at least \
         one event, and at most {NOTIFICATION_BYTES_MAX} bytes"
    )]
    InvalidNotification,
    /// The caller or the target is at its limit of directories.
    #[error(
        "a user can set notifications in {USER_NOTIFYING_DIRECTORIES_MAX} directories, and a target \
         can receive those of {TARGET_DIRECTORIES_MAX}"
    )]
    TooManyDirectories,
    /// Removing the bucket would drop events.
    #[error(
        "a target has not accepted the bucket's last events yet; wait for that, or remove the \
         bucket's notifications first"
    )]
    Undelivered,
}

#[cfg(test)]
mod tests;
