//! `stat`: shows a file or directory, and optionally a file's chunks with their storage nodes.
//!
//! Chunks are shown in groups. A group is up to 16 consecutive chunks that are placed on the same
//! storage nodes.

pub mod directory;

use crate::command::connect::ClusterArgs;
use crate::command::operands::for_each;
use crate::command::remote_path::NameArgs;
use crate::command::runtime::run_reader;
use crate::view::json;
use crate::view::output::print;
use crate::view::table::labelled;
use clap::Args;
use dfs_client::Client;
use dfs_client::failure::{Failure, finish_file};
use dfs_client::naming::remote_path::RemotePath;
use dfs_client::report::moment::utc;
use dfs_client::report::{
    FileBlob, FileReport, GroupReport, StatReport, chunk_count, for_each_group, group_text, words,
};
use dfs_core::types::unit::ByteCount;
use dfs_core::wire::metadata::{ACCESS_ACL, FileInfo, ListEntry, posix_mode};

const EXAMPLES: &str = "\
Examples:
  dfs-cli stat photos
  dfs-cli stat photos/2026/cat.jpg --chunks
  dfs-cli stat photos/2026/cat.jpg --json | jq '.groups[].chunks[].holders'

The inode number identifies the file throughout its lifetime, even if it is renamed. The revision \
identifies its current contents. Chunks are named BLOB:INDEX; pass one to `dfs-cli why` for \
details.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct StatArgs {
    #[command(flatten)]
    names: NameArgs,
    /// Also show each chunk with the nodes that hold it; JSON output always includes them
    #[arg(long, short = 'v', visible_alias = "verbose")]
    chunks: bool,
    /// Print JSON (described in docs/reference/json.md)
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl StatArgs {
    pub fn run(self) -> Result<(), Failure> {
        let paths = self.names.paths();
        run_reader(
            |world| self.cluster.of(&paths)?.client(world),
            async |_, client| for_each(&paths, async |path| self.show(client, path).await).await,
        )
    }

    /// Prints the attributes of a file or directory. A path with a trailing slash must be a
    /// directory.
    async fn show(&self, client: &Client, path: &RemotePath) -> Result<(), Failure> {
        let target = path.target();
        match client.tree().find(target).await? {
            Some(ListEntry::Directory(info)) => {
                directory::show(client, path, &info, self.json).await
            }
            Some(ListEntry::File(file)) if !path.is_directory() => {
                self.show_file(client, &file).await
            }
            _ => Err(path.not_found()),
        }
    }

    /// Prints a file's attributes and, with `--chunks` or `--json`, the locations of its chunks.
    async fn show_file(&self, client: &Client, file: &FileInfo) -> Result<(), Failure> {
        let blobs =
            if self.json || self.chunks { FileBlob::of(client, file).await? } else { Vec::new() };
        if !self.json {
            print(heading(file))?;
            return for_each_group(client, file, &blobs, |blob, group, _| {
                print(group_text(blob, group))
            })
            .await;
        }

        // Stream the groups of chunks, because a large file's list may not fit in memory: print the
        // JSON report without its closing `]}`, then each group, then the brackets.
        let empty_report =
            json::line(&StatReport { file: FileReport::from(file), groups: Vec::new() });
        print(empty_report.trim_end_matches("]}"))?;
        for_each_group(client, file, &blobs, |blob, group, is_first| {
            let group = json::line(&GroupReport::new(group, blob.size, blob.chunk_size));
            print(format_args!("{}{group}", if is_first { "\n" } else { ",\n" }))
        })
        .await?;
        print("]}\n")
    }
}

/// Formats a file's attributes, which come before its chunks.
fn heading(file: &FileInfo) -> String {
    let chunk_size = ByteCount(u64::from(file.chunk_size.bytes()));
    let acl = if file.extended.0.contains_key(ACCESS_ACL) { ", with an ACL" } else { "" };
    // A file that was edited or appended to consists of extents, and has no chunk count.
    let layout_line = match chunk_count(file) {
        Some(chunks) => ("chunks", format!("{chunks} of {chunk_size}")),
        None => ("extents", file.extents.to_string()),
    };

    let state_line = file.is_unfinished.then(|| {
        ("unfinished", format!("S3 serves the old contents or no object; {}", finish_file()))
    });

    let lines = [
        ("name", file.name.to_string()),
        ("type", words::type_text(file.attributes.file_type)),
        ("inode", file.inode.to_string()),
        ("revision", file.revision().to_string()),
        ("links", file.links.to_string()),
        ("size", format!("{} ({} bytes)", ByteCount(file.size), file.size)),
        layout_line,
        ("copies", file.replication.to_string()),
        ("created", format!("{} UTC", utc(file.created))),
        ("modified", format!("{} UTC", utc(file.attributes.modified))),
        ("changed", format!("{} UTC", utc(file.changed))),
        (
            "mode",
            posix_mode(&file.attributes, &file.extended)
                .map_or("-".to_owned(), |mode| format!("{mode}{acl}")),
        ),
    ];
    labelled(lines.into_iter().chain(state_line))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample::file_info;
    use crate::view::json::tests::value;
    use dfs_core::types::checksum::Digest;
    use dfs_core::types::id::{BlobId, BlobNumber, Epoch, GroupIndex, NodeId};
    use dfs_core::types::mask::ChunkMask;
    use dfs_core::types::unit::ChunkSize;
    use dfs_core::wire::metadata::{ChunkLocation, FileType, GroupHolder, GroupLocations};
    use serde_json::json;

    #[test]
    fn the_heading_shows_the_inode_and_its_revision() {
        // The sample file is inode 7 at commit 230, and was changed one second after the epoch.
        let mut file = FileInfo { links: 2, blob: None, ..file_info("a", 0) };
        file.attributes.file_type = FileType::CharacterDevice(rustix::fs::makedev(1, 3));

        let heading = heading(&file);
        let lines: Vec<&str> = heading.lines().collect();
        assert_eq!(
            lines[1..5],
            [
                "type       character device 1, 3",
                "inode      7",
                "revision   7@230",
                "links      2"
            ]
        );
        assert!(lines.contains(&"created    1970-01-01 00:00:01 UTC"), "{heading}");
        assert!(lines.contains(&"changed    1970-01-01 00:00:01 UTC"), "{heading}");
    }

    #[test]
    fn a_group_shows_who_holds_which_chunk() {
        // The file has 17 chunks. A group has up to 16, so group 1 contains only chunk 16.
        let chunk_size = ChunkSize::try_from(65_536_u64).unwrap();
        let file = FileInfo { chunk_size, ..file_info("a", (1 << 20) + (64 << 10)) };
        let location = ChunkLocation { epoch: Epoch(2), checksum: Digest([0xab; 32]) };

        // `held` and `verified` are bit masks of chunks. Nodes 1 and 3 have the chunk, and only
        // node 1 has verified it.
        let holder = |node, held, verified| GroupHolder {
            class: Default::default(),
            node: NodeId(node),
            held: ChunkMask(held),
            bad: ChunkMask::EMPTY,
            verified: ChunkMask(verified),
        };
        let group = GroupLocations {
            parity: None,
            blob: BlobId { number: BlobNumber(12), random: 1 },
            group: GroupIndex(1),
            epoch: Epoch(2),
            chunks: vec![location],
            holders: vec![holder(1, 1, 1), holder(2, 0, 0), holder(3, 1, 0)],
        };
        let blob = FileBlob { number: BlobNumber(12), size: file.size, chunk_size };

        assert_eq!(
            group_text(&blob, &group),
            "group 1 of blob 12 (epoch 2)\n  12:16         64 KiB  abababababab…  storage-1, \
             storage-3\n"
        );

        let report = GroupReport::new(&group, blob.size, blob.chunk_size);
        let json = value(&report);
        let chunk = &json["chunks"][0];
        assert_eq!(
            (&json["group"], &chunk["chunk"], &chunk["epoch"]),
            (&1.into(), &16.into(), &2.into())
        );
        assert_eq!((&chunk["holders"], &chunk["verified"]), (&json!([1, 3]), &json!([1])));

        // `stat` streams the groups into the JSON report, so they must be its last field.
        let opening = json::line(&StatReport { file: FileReport::from(&file), groups: Vec::new() });
        assert!(opening.ends_with(r#","extents":0,"groups":[]}"#), "{opening}");
    }
}
