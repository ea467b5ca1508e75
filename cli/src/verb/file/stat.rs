//! `stat`: shows a file or a directory, and on request the chunks of a file and the storage nodes that hold them.
//!
//! Chunks are shown in groups. A group is up to 16 consecutive chunks that are placed on the same storage nodes.

pub mod directory;

use crate::command::connect::ClusterArgs;
use crate::command::operands::for_each;
use crate::command::remote_path::{NameArgs, RemotePath};
use crate::command::runtime::run_with_client;
use crate::view::json;
use crate::view::output::print;
use crate::view::table::labelled;
use clap::Args;
use dfs_client::Client;
use dfs_client::failure::Failure;
use dfs_client::report::moment::utc;
use dfs_client::report::{FileReport, GroupReport, StatReport, chunk_count, words};
use dfs_core::id::{BlobNumber, GroupIndex, NodeName};
use dfs_core::limit::CHUNKS_PER_GROUP;
use dfs_core::unit::{ByteCount, ChunkSize};
use dfs_core::wire::metadata::{Extent, FileInfo, GroupLocations, ListEntry};
use std::collections::BTreeSet;

const EXAMPLES: &str = "\
Examples:
  dfs-cli stat photos
  dfs-cli stat photos/2026/cat.jpg --chunks
  dfs-cli stat photos/2026/cat.jpg --json | jq '.groups[].chunks[].holders'

The inode number identifies the file for its whole life, whatever its names. The revision identifies its present bytes. A chunk is named BLOB:INDEX, which `dfs-cli why` explains.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct StatArgs {
    #[command(flatten)]
    names: NameArgs,
    /// Also show each chunk with the nodes that hold it; the JSON always does
    #[arg(long, short = 'v', visible_alias = "verbose")]
    chunks: bool,
    /// Print JSON (described in docs/JSON.md)
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl StatArgs {
    pub fn run(self) -> Result<(), Failure> {
        let paths = self.names.paths();
        run_with_client(
            |world| self.cluster.of(&paths)?.client(world),
            async |_, client| for_each(&paths, async |path| self.show(client, path).await).await,
        )
    }

    async fn show(&self, client: &Client, path: &RemotePath) -> Result<(), Failure> {
        let target = path.target();
        match client.tree().find(target).await? {
            Some(ListEntry::Directory(info)) => directory::show(client, path, &info, self.json).await,
            Some(ListEntry::File(file)) if !path.is_directory() => self.show_file(client, &file).await,
            _ => Err(path.not_found()),
        }
    }

    async fn show_file(&self, client: &Client, file: &FileInfo) -> Result<(), Failure> {
        let blobs = if self.json || self.chunks { Blob::of(client, file).await? } else { Vec::new() };
        if !self.json {
            print(heading(file))?;
            return for_each_group(client, file, &blobs, |blob, group, _| print(group_text(blob, group))).await;
        }
        // Groups are printed as they arrive, because those of a large file may not fit in memory.
        let whole = json::line(&StatReport { file: FileReport::from(file), groups: Vec::new() });
        print(whole.trim_end_matches("]}"))?;
        for_each_group(client, file, &blobs, |blob, group, is_first| {
            let group = json::line(&GroupReport::new(group, blob.size, blob.chunk_size));
            print(format_args!("{}{group}", if is_first { "\n" } else { ",\n" }))
        })
        .await?;
        print("]}\n")
    }
}

/// Bytes that were uploaded together. A file that was appended to or edited uses several blobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Blob {
    number: BlobNumber,
    size: u64,
    chunk_size: ChunkSize,
}

impl Blob {
    /// Returns the blobs that a file uses, without repetition.
    async fn of(client: &Client, file: &FileInfo) -> Result<Vec<Blob>, Failure> {
        let whole = file.blob.map(|number| Blob { number, size: file.size, chunk_size: file.chunk_size });
        let (mut blobs, mut known) = (Vec::from_iter(whole), BTreeSet::new());
        if file.extents == 0 {
            return Ok(blobs);
        }
        for Extent { blob: number, blob_size: size, chunk_size, .. } in client.tree().extents(file.revision()).await? {
            blobs.extend(known.insert(number).then_some(Blob { number, size, chunk_size }));
        }
        Ok(blobs)
    }
}

/// Calls `show` with each group of these blobs: up to 16 consecutive chunks that are assigned to the same storage
/// nodes. The flag is true for the first group.
async fn for_each_group(
    client: &Client,
    file: &FileInfo,
    blobs: &[Blob],
    mut show: impl FnMut(&Blob, &GroupLocations, bool) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut is_first = true;
    for blob in blobs {
        let groups = blob.chunk_size.chunk_count(blob.size).div_ceil(u64::from(CHUNKS_PER_GROUP));
        let mut next = 0;
        while u64::from(next) < groups {
            let page = client.tree().locate_page(file.inode, blob.number, GroupIndex(next)).await?;
            if page.groups.is_empty() {
                break;
            }
            for group in &page.groups {
                show(blob, group, is_first)?;
                is_first = false;
                next += 1;
            }
        }
    }
    Ok(())
}

fn heading(file: &FileInfo) -> String {
    let chunk_size = ByteCount(u64::from(file.chunk_size.bytes()));
    let parts = match chunk_count(file) {
        Some(chunks) => ("chunks", format!("{chunks} of {chunk_size}")),
        None => ("extents", file.extents.to_string()),
    };
    labelled([
        ("name", file.name.to_string()),
        ("type", words::type_text(file.attributes.file_type)),
        ("inode", file.inode.to_string()),
        ("revision", file.revision().to_string()),
        ("links", file.links.to_string()),
        ("size", format!("{} ({} bytes)", ByteCount(file.size), file.size)),
        parts,
        ("copies", file.replication.to_string()),
        ("modified", format!("{} UTC", utc(file.attributes.modified))),
        ("changed", format!("{} UTC", utc(file.changed))),
        ("mode", file.attributes.mode.map_or("-".to_owned(), |mode| mode.to_string())),
    ])
}

/// Formats a group (up to 16 consecutive chunks on the same storage nodes): one line for the group, and one for each
/// chunk.
fn group_text(blob: &Blob, group: &GroupLocations) -> String {
    let mut text = format!("group {} of blob {} (epoch {})\n", group.group, blob.number, group.epoch);
    for (slot, chunk) in (0_u32..).zip(&group.chunks) {
        let index = group.group.chunk(slot);
        let size = ByteCount(u64::from(blob.chunk_size.chunk_length(blob.size, u64::from(index.0)))).to_string();
        let holders = group.holders.iter().filter(|holder| holder.worth_trying().has(slot)).map(|holder| {
            let remark = if holder.bad.has(slot) { " (damaged or missing)" } else { "" };
            format!("{}{remark}", NodeName::storage(holder.node))
        });
        let holders: Vec<String> = holders.collect();
        let holders = if holders.is_empty() { "no node".to_owned() } else { holders.join(", ") };
        let checksum: String = chunk.checksum.to_string().chars().take(12).collect();
        text += &format!("  {:<10} {size:>9}  {checksum}…  {holders}\n", format!("{}:{index}", blob.number));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::json::tests::value;
    use dfs_client::sample::file_info;
    use dfs_core::checksum::Digest;
    use dfs_core::id::{BlobId, Epoch, NodeId};
    use dfs_core::mask::ChunkMask;
    use dfs_core::wire::metadata::{ChunkLocation, FileType, GroupHolder};
    use serde_json::json;

    #[test]
    fn the_heading_shows_the_inode_and_its_revision() {
        let mut file = FileInfo { links: 2, blob: None, ..file_info("a", 0) };
        file.attributes.file_type = FileType::CharacterDevice(rustix::fs::makedev(1, 3));
        let heading = heading(&file);
        let lines: Vec<&str> = heading.lines().collect();
        assert_eq!(
            lines[1..5],
            ["type       character device 1, 3", "inode      7", "revision   7@230", "links      2"]
        );
        assert!(lines.contains(&"changed    1970-01-01 00:00:01 UTC"), "{heading}");
    }

    #[test]
    fn a_group_shows_who_holds_which_chunk() {
        let chunk_size = ChunkSize::try_from(65_536_u64).unwrap();
        let file = FileInfo { chunk_size, ..file_info("a", (1 << 20) + (64 << 10)) };
        let location = ChunkLocation { epoch: Epoch(2), checksum: Digest([0xab; 32]) };
        let holder = |node, held, verified| GroupHolder {
            node: NodeId(node),
            held: ChunkMask(held),
            bad: ChunkMask::EMPTY,
            verified: ChunkMask(verified),
        };
        let group = GroupLocations {
            blob: BlobId { number: BlobNumber(12), random: 1 },
            group: GroupIndex(1),
            epoch: Epoch(2),
            chunks: vec![location],
            holders: vec![holder(1, 1, 1), holder(2, 0, 0), holder(3, 1, 0)],
        };
        let blob = Blob { number: BlobNumber(12), size: file.size, chunk_size };
        assert_eq!(
            group_text(&blob, &group),
            "group 1 of blob 12 (epoch 2)\n  12:16         64 KiB  abababababab…  storage-1, storage-3\n"
        );
        let report = GroupReport::new(&group, blob.size, blob.chunk_size);
        let json = value(&report);
        let chunk = &json["chunks"][0];
        assert_eq!((&json["group"], &chunk["chunk"], &chunk["epoch"]), (&1.into(), &16.into(), &2.into()));
        assert_eq!((&chunk["holders"], &chunk["verified"]), (&json!([1, 3]), &json!([1])));
        let opening = json::line(&StatReport { file: FileReport::from(&file), groups: Vec::new() });
        assert!(opening.ends_with(r#","extents":0,"groups":[]}"#), "{opening}");
    }
}
