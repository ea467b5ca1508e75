//! The lines of the audit log. docs/operating/audit-log.md lists their fields.

use dfs_client::report::rfc3339;
use dfs_core::format::encoding;
use dfs_core::model::{CredentialId, FeedEvent, FeedItem, Initiator};
use dfs_core::types::id::NodeName;
use dfs_core::types::name::NameBytes;
use dfs_core::types::time::WallTime;
use dfs_core::wire::metadata::FeedEntry;
use dfs_engine::audit::AuditedRequest;
use dfs_metadata::Command;
use serde_json::{Value, json};

/// Returns the line of a row of the feed. A new log begins with a gap that has lost nothing.
pub(super) fn of_entry(entry: &FeedEntry, is_new_log: bool) -> String {
    let text = |path: &Option<NameBytes>| path.as_ref().map(NameBytes::to_json_text);
    let (by, fields) = match &entry.event {
        FeedEvent::File(change) => {
            let (inode, file) = match change.item {
                Some(FeedItem::File(file)) => (Some(file.inode), Some(file)),
                Some(FeedItem::Directory { inode, .. }) => (Some(inode), None),
                None => (None, None),
            };
            let version = change.marker.or(file.map(|file| file.version));
            let fields = json!({
                "action": change.kind.to_string(),
                "cause": change.cause.to_string(),
                "path": change.path.to_json_text(),
                "from": text(&change.from),
                "id": inode.map(|inode| inode.0),
                "size": file.map(|file| file.size),
                "version": version.map(|version| version.to_string()).filter(|id| id != "null"),
            });
            (&change.by, fields)
        }
        FeedEvent::Decision(decision, by) => {
            let details = json!(decision.details());
            let fields = json!({
                "action": details["type"],
                "request": decision.sentence(None),
                "node": decision.storage_node().map(|node| NodeName::storage(node).to_string()),
                "details": details,
            });
            (by, fields)
        }
        FeedEvent::Command(command) => {
            let decoded =
                command.encoded.as_ref().and_then(|bytes| encoding::decode::<Command>(bytes).ok());
            let request = decoded.as_ref().map(Command::to_string);
            (
                &command.by,
                json!({ "action": command.name, "request": request, "path": text(&command.path) }),
            )
        }
        FeedEvent::Gap(_) if is_new_log => {
            return line(entry.at, [json!({ "action": "log_began" })]);
        }
        FeedEvent::Gap(reason) => {
            return line(entry.at, [json!({ "action": "gap", "reason": reason.to_string() })]);
        }
    };

    let Initiator { user, key, uid } = by;
    let key_field = if let Some(CredentialId::AccessKey(_)) = key { "access_key" } else { "key" };
    let sender = json!({
        "position": entry.next.position.0,
        "outcome": "done",
        "user": user,
        "uid": uid,
        key_field: by.key_text(),
    });
    line(entry.at, [fields, sender])
}

/// Returns the line of a request that only this node knows of.
pub(super) fn of_request(request: AuditedRequest) -> String {
    let fields = json!({
        "outcome": if request.reason.is_some() { "refused" } else { "done" },
        "user": request.user,
        "access_key": request.access_key.map(|id| id.to_string()),
        "gateway": request.gateway,
        "request": request.request,
        "reason": request.reason,
    });
    line(request.at, [fields])
}

/// Returns the line that counts the requests which did not fit in memory.
pub(super) fn of_lost_requests(lost: u64, now: WallTime) -> String {
    let reason = "refusals arrived faster than they could be written";
    line(now, [json!({ "action": "gap", "reason": reason, "lost_before": lost })])
}

/// Merges JSON objects into one line, without the fields that are null.
fn line<const N: usize>(at: WallTime, objects: [Value; N]) -> String {
    let mut line = serde_json::Map::from_iter([("time".to_owned(), rfc3339(at).into())]);
    for object in objects {
        let Value::Object(fields) = object else { unreachable!("a line consists of objects") };
        line.extend(fields.into_iter().filter(|(_, value)| !value.is_null()));
    }
    format!("{}\n", Value::Object(line))
}
