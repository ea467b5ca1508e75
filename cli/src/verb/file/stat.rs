//! `stat`: shows a file with its chunks and the storage nodes that hold them.
//!
//! Chunks are shown in groups. A group is up to 16 consecutive chunks that are placed on the same storage nodes.

use crate::command::connect::ClusterArgs;
use crate::command::failure::Failure;
use crate::command::runtime::run_with_client;
use crate::view::json;
use crate::view::moment::utc;
use crate::view::output::print;
use crate::view::table::labelled;
use clap::Args;
use dfs_client::Client;
use dfs_core::id::{FileId, GroupIndex, NodeName};
use dfs_core::limit::CHUNKS_PER_GROUP;
use dfs_core::name::FileName;
use dfs_core::unit::{ByteCount, ChunkSize};
use dfs_core::wire::metadata::{Extent, FileInfo, FileTarget, GroupLocations};
use serde_json::{Value, json};

const EXAMPLES: &str = "\
Examples:
  dfs-cli stat --name photos/2026/cat.jpg
  dfs-cli stat -n photos/2026/cat.jpg --json | jq '.groups[].chunks[].holders'";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct StatArgs {
    /// Name of the file
    #[arg(short, long)]
    name: FileName,
    /// Print JSON (described in docs/JSON.md)
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl StatArgs {
    pub fn run(self) -> Result<(), Failure> {
        run_with_client(
            |world| self.cluster.client(world),
            async |_, client| {
                let file = client.tree().stat(FileTarget::Name(self.name.clone())).await?;
                let contents = Content::of(client, &file).await?;
                if !self.json {
                    print(heading(&file))?;
                    return for_each_group(client, &file, &contents, |content, group, _| {
                        print(group_text(&file, content, group))
                    })
                    .await;
                }
                // Groups are printed as they arrive, because those of a large file may not fit in memory.
                let whole = json::merged(json::file(&file), json!({ "groups": [] })).to_string();
                print(whole.trim_end_matches("]}"))?;
                for_each_group(client, &file, &contents, |content, group, is_first| {
                    print(format_args!("{}{}", if is_first { "\n" } else { ",\n" }, group_json(content, group)))
                })
                .await?;
                print("]}\n")
            },
        )
    }
}

/// Bytes that were uploaded together. A file to which bytes were appended consists of several contents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Content {
    id: FileId,
    size: u64,
    chunk_size: ChunkSize,
}

impl Content {
    /// Returns the contents that a file uses, without repetition.
    async fn of(client: &Client, file: &FileInfo) -> Result<Vec<Content>, Failure> {
        if file.extents == 0 {
            return Ok(vec![Content { id: file.file, size: file.size, chunk_size: file.chunk_size }]);
        }
        let mut contents: Vec<Content> = Vec::new();
        for Extent { content: id, content_size: size, chunk_size, .. } in
            client.tree().extents(file.file).await?.extents
        {
            let content = Content { id, size, chunk_size };
            if !contents.contains(&content) {
                contents.push(content);
            }
        }
        Ok(contents)
    }
}

/// Calls `show` with each group of these contents: up to 16 consecutive chunks that are assigned to the same storage
/// nodes. The flag is true for the first group.
async fn for_each_group(
    client: &Client,
    file: &FileInfo,
    contents: &[Content],
    mut show: impl FnMut(&Content, &GroupLocations, bool) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut is_first = true;
    for content in contents {
        let groups = content.chunk_size.chunk_count(content.size).div_ceil(u64::from(CHUNKS_PER_GROUP));
        let mut next = 0;
        while u64::from(next) < groups {
            let page = client.tree().locate_page(file.file, content.id, GroupIndex(next)).await?;
            if page.groups.is_empty() {
                break;
            }
            for group in &page.groups {
                show(content, group, is_first)?;
                is_first = false;
                next += 1;
            }
        }
    }
    Ok(())
}

fn heading(file: &FileInfo) -> String {
    let chunk_size = ByteCount(u64::from(file.chunk_size.bytes()));
    let parts = match json::chunks(file) {
        Some(chunks) => ("chunks", format!("{chunks} of {chunk_size}")),
        None => ("extents", file.extents.to_string()),
    };
    labelled([
        ("name", file.name.to_string()),
        ("id", file.file.to_string()),
        ("size", format!("{} ({} bytes)", ByteCount(file.size), file.size)),
        parts,
        ("copies", file.replication.to_string()),
        ("modified", format!("{} UTC", utc(file.attributes.modified))),
        ("mode", file.attributes.mode.map_or("-".to_owned(), |mode| mode.to_string())),
    ])
}

fn group_json(content: &Content, group: &GroupLocations) -> Value {
    let chunks = (0_u32..).zip(&group.chunks).map(|(slot, chunk)| {
        let index = group.group.chunk(slot).0;
        let held = group.holders.iter().filter(|holder| holder.held.has(slot)).map(|holder| holder.node.0);
        let verified = group.holders.iter().filter(|holder| holder.verified.has(slot)).map(|holder| holder.node.0);
        json!({
            "chunk": index,
            "epoch": chunk.epoch.0,
            "size_bytes": content.chunk_size.chunk_length(content.size, u64::from(index)),
            "checksum": chunk.checksum.to_string(),
            "holders": held.collect::<Vec<_>>(),
            "verified": verified.collect::<Vec<_>>(),
        })
    });
    json!({ "content": content.id.0, "group": group.group.0, "epoch": group.epoch.0, "chunks": chunks.collect::<Vec<_>>() })
}

/// Formats a group (up to 16 consecutive chunks on the same storage nodes): one line for the group, and one for each
/// chunk.
fn group_text(file: &FileInfo, content: &Content, group: &GroupLocations) -> String {
    let of = if file.extents == 0 { String::new() } else { format!(" of content {}", content.id) };
    let mut text = format!("group {}{of} (epoch {})\n", group.group, group.epoch);
    for (slot, chunk) in (0_u32..).zip(&group.chunks) {
        let index = group.group.chunk(slot);
        let size = ByteCount(u64::from(content.chunk_size.chunk_length(content.size, u64::from(index.0)))).to_string();
        let holders = group.holders.iter().filter(|holder| holder.worth_trying().has(slot)).map(|holder| {
            let remark = if holder.bad.has(slot) { " (damaged or missing)" } else { "" };
            format!("{}{remark}", NodeName::storage(holder.node))
        });
        let holders: Vec<String> = holders.collect();
        let holders = if holders.is_empty() { "no node".to_owned() } else { holders.join(", ") };
        let checksum: String = chunk.checksum.to_string().chars().take(12).collect();
        text += &format!("  {:<6} {size:>9}  {checksum}…  {holders}\n", index.0);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::json::tests::assert_documented;
    use dfs_core::checksum::Digest;
    use dfs_core::id::{BlobId, Epoch, NodeId};
    use dfs_core::mask::ChunkMask;
    use dfs_core::time::WallTime;
    use dfs_core::wire::metadata::{ChunkLocation, GroupHolder};

    #[test]
    fn a_group_shows_who_holds_which_chunk() {
        let file = FileInfo {
            extended: Default::default(),
            lineage: Default::default(),
            stored_bytes: 0,
            file: FileId(7),
            name: FileName::new("a").unwrap(),
            size: (1 << 20) + (64 << 10),
            chunk_size: ChunkSize::try_from(65_536_u64).unwrap(),
            replication: 2,
            attributes: WallTime(0).into(),
            extents: 0,
        };
        let location = ChunkLocation { epoch: Epoch(2), checksum: Digest([0xab; 32]) };
        let holder = |node, held, verified| GroupHolder {
            node: NodeId(node),
            held: ChunkMask(held),
            bad: ChunkMask::EMPTY,
            verified: ChunkMask(verified),
        };
        let group = GroupLocations {
            blob: BlobId { file: FileId(7), random: 1 },
            group: GroupIndex(1),
            epoch: Epoch(2),
            chunks: vec![location],
            holders: vec![holder(1, 1, 1), holder(2, 0, 0), holder(3, 1, 0)],
        };
        let content = Content { id: file.file, size: file.size, chunk_size: file.chunk_size };
        assert_eq!(
            group_text(&file, &content, &group),
            "group 1 (epoch 2)\n  16        64 KiB  abababababab…  storage-1, storage-3\n"
        );
        let json = group_json(&content, &group);
        let chunk = &json["chunks"][0];
        assert_eq!((&json["group"], &chunk["chunk"], &chunk["epoch"]), (&1.into(), &16.into(), &2.into()));
        assert_eq!((&chunk["holders"], &chunk["verified"]), (&json!([1, 3]), &json!([1])));
        assert_documented("stat", &[json::merged(json::file(&file), json!({ "groups": [json] }))]);
    }
}
