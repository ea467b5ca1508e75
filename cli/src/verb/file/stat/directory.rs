//! `stat` of a directory.

use crate::view::json;
use crate::view::output::print;
use crate::view::table::{count, labelled};
use dfs_client::failure::Failure;
use dfs_client::naming::remote_path::RemotePath;
use dfs_client::report::moment::utc;
use dfs_client::report::{DirectoryStatReport, directory_report};
use dfs_client::{Client, FileTarget};
use dfs_core::wire::metadata::DirectoryInfo;

/// Prints the attributes of a directory.
pub async fn show(
    client: &Client,
    path: &RemotePath,
    info: &DirectoryInfo,
    as_json: bool,
) -> Result<(), Failure> {
    // A directory in a snapshot gets no new files, so it has no replication factor.
    let replication = if info.inode.is_in_snapshots() {
        0
    } else {
        client.tree().replication(FileTarget::Inode(info.inode)).await?.copies
    };

    let report = directory_report(path, info, replication);
    print(if as_json { json::line(&report) + "\n" } else { text(report, info) })
}

fn text(report: DirectoryStatReport, info: &DirectoryInfo) -> String {
    let files = count(report.entries.saturating_sub(report.subdirectories), "file", "files");
    let replication = if report.replication > 0 {
        format!("{} for new files", report.replication)
    } else {
        "-".to_owned()
    };

    labelled([
        ("name", report.name.to_string()),
        ("type", report.file_type.to_owned()),
        ("inode", report.id.to_string()),
        (
            "entries",
            format!("{files}, {}", count(report.subdirectories, "directory", "directories")),
        ),
        ("copies", replication),
        ("created", format!("{} UTC", utc(info.created))),
        ("modified", format!("{} UTC", utc(info.attributes.modified))),
        ("changed", format!("{} UTC", utc(info.changed))),
        ("mode", report.mode.unwrap_or_else(|| "-".to_owned())),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::remote_path::tests::path;
    use crate::sample::directory_info;

    #[test]
    fn a_directory_shows_what_is_in_it() {
        // The directory has three entries, one of which is a subdirectory.
        let info = DirectoryInfo { subdirectories: 1, ..directory_info("photos", 3) };
        let replication = 3;
        let report = directory_report(&path("photos"), &info, replication);
        let text = text(report, &info);
        assert!(
            text.starts_with("name       photos/\n") && text.contains("2 files, 1 directory\n"),
            "{text}"
        );
    }
}
