//! The JSON of events, as in "Event message structure" of the Amazon S3 User Guide.

use dfs_core::model::{GapReason, Notification, ObjectVersion, event_key};
use dfs_core::types::name::NameBytes;
use dfs_core::types::time::WallTime;
use dfs_metadata::ObjectNotice;
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::macros::format_description;

/// Returns the record of a change for one notification.
pub(super) fn record(notice: &ObjectNotice, notification: &Notification) -> Value {
    let (bucket, key) = split(&notice.path);
    let sequencer = format!("{:016X}", notice.position.0);

    let mut object = json!({ "key": event_key(key), "sequencer": sequencer });
    if let Some((size, etag)) = notice.content {
        object["size"] = size.into();
        object["eTag"] = etag.to_string().into();
    }
    if notice.version != ObjectVersion::Null {
        object["versionId"] = notice.version.to_string().into();
    }

    // Parsers require an address and request ids, which the feed does not have.
    json!({
        "eventVersion": "2.1",
        "eventSource": "aws:s3",
        "awsRegion": "us-east-1",
        "eventTime": timestamp(notice.at),
        "eventName": <&str>::from(notice.event),
        "userIdentity": { "principalId": notice.user },
        "requestParameters": { "sourceIPAddress": "0.0.0.0" },
        "responseElements": { "x-amz-request-id": sequencer, "x-amz-id-2": sequencer },
        "s3": {
            "s3SchemaVersion": "1.0",
            "configurationId": notification.id,
            "bucket": {
                "name": bucket,
                "ownerIdentity": { "principalId": notice.bucket_owner },
                "arn": format!("arn:aws:s3:::{bucket}"),
            },
            "object": object,
        },
    })
}

/// Returns the message with these records.
pub(super) fn message(records: &[(&ObjectNotice, &Notification)]) -> Value {
    let list = records.iter().map(|(notice, notification)| record(notice, notification));
    let mut message = json!({ "Records": Vec::from_iter(list) });

    // MinIO repeats these two beside its single record, and its users' receivers read them.
    if let [(notice, notification)] = records
        && notification.is_for_minio()
    {
        message["EventName"] = format!("s3:{}", <&str>::from(notice.event)).into();
        message["Key"] = notice.path.to_json_text().into();
    }
    message
}

/// Returns the message with which Amazon S3 tests a destination.
pub(super) fn test(now: WallTime) -> Value {
    json!({ "Service": "Amazon S3", "Event": "s3:TestEvent", "Time": timestamp(now), "Bucket": "" })
}

/// Returns the message that events are missing. It has the form of the test message.
pub(super) fn gap(directory: &NameBytes, reason: GapReason, now: WallTime) -> Value {
    let (bucket, prefix) = split(directory);
    let mut message = test(now);
    message["Event"] = "dfs:Gap".into();
    message["Bucket"] = bucket.into();
    message["Prefix"] = event_key(prefix).into();
    message["Reason"] = reason.to_string().into();
    message
}

/// Splits a path into its top directory and the rest. A file in the root has no bucket.
fn split(path: &[u8]) -> (String, &[u8]) {
    match path.iter().position(|byte| *byte == b'/') {
        Some(slash) => (NameBytes::from(&path[..slash]).to_json_text(), &path[slash + 1..]),
        None => (String::new(), path),
    }
}

fn timestamp(time: WallTime) -> String {
    let format =
        format_description!("[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:3]Z");
    let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(time.0) * 1_000_000);
    time.ok().and_then(|time| time.format(format).ok()).unwrap_or_default()
}
