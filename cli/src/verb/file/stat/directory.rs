//! `stat` of a directory.

use crate::command::remote_path::RemotePath;
use crate::view::json;
use crate::view::output::print;
use crate::view::table::{count, labelled};
use dfs_client::failure::Failure;
use dfs_client::report::moment::utc;
use dfs_client::report::rfc3339;
use dfs_client::{Client, FileTarget};
use dfs_core::wire::metadata::DirectoryInfo;
use schemars::JsonSchema;
use serde::Serialize;

/// The output of `stat` for a directory.
#[derive(Debug, Serialize, JsonSchema)]
pub struct DirectoryStatReport {
    /// Always `directory`.
    #[serde(rename = "type")]
    file_type: &'static str,
    /// The inode number.
    id: u64,
    /// The name, with `/` at its end.
    name: String,
    /// Number of files and directories directly in the directory.
    entries: u64,
    /// Number of directories among the entries.
    subdirectories: u64,
    /// Number of copies that new files get.
    replication: u8,
    /// The modification time (mtime), as in RFC 3339.
    modified: String,
    /// The time of the last change (ctime), as in RFC 3339.
    changed: String,
    /// The permissions in octal, such as `0755`, if they are stored.
    mode: Option<String>,
}

pub async fn show(client: &Client, path: &RemotePath, info: &DirectoryInfo, as_json: bool) -> Result<(), Failure> {
    let copies = client.tree().replication(FileTarget::Inode(info.inode)).await?.copies;
    let report = report(path, info, copies);
    print(if as_json { json::line(&report) + "\n" } else { text(report, info) })
}

fn report(path: &RemotePath, info: &DirectoryInfo, replication: u8) -> DirectoryStatReport {
    DirectoryStatReport {
        file_type: "directory",
        id: info.inode.0,
        name: path.name.as_ref().map_or("/".to_owned(), |name| name.prefix().to_string()),
        entries: info.entries,
        subdirectories: info.subdirectories,
        replication,
        modified: rfc3339(info.attributes.modified),
        changed: rfc3339(info.changed),
        mode: info.attributes.mode.map(|mode| mode.to_string()),
    }
}

fn text(report: DirectoryStatReport, info: &DirectoryInfo) -> String {
    let files = count(report.entries.saturating_sub(report.subdirectories), "file", "files");
    labelled([
        ("name", report.name),
        ("type", report.file_type.to_owned()),
        ("inode", report.id.to_string()),
        ("entries", format!("{files}, {}", count(report.subdirectories, "directory", "directories"))),
        ("copies", format!("{} for new files", report.replication)),
        ("modified", format!("{} UTC", utc(info.attributes.modified))),
        ("changed", format!("{} UTC", utc(info.changed))),
        ("mode", report.mode.unwrap_or_else(|| "-".to_owned())),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::remote_path::tests::path;
    use dfs_client::sample::directory_info;

    #[test]
    fn a_directory_shows_what_is_in_it() {
        let info = DirectoryInfo { subdirectories: 1, ..directory_info("photos", 3) };
        let report = report(&path("photos"), &info, 3);
        let text = text(report, &info);
        assert!(text.starts_with("name       photos/\n") && text.contains("2 files, 1 directory\n"), "{text}");
    }
}
