//! The output of `stat` for a directory, and for the locations of a file's chunks.

use crate::files::client::Client;
use crate::files::transfer::download::BlobLocator;
use crate::operator::failure::Failure;
use crate::operator::naming::remote_path::RemotePath;
use crate::operator::report::rfc3339;
use dfs_core::limit::CHUNKS_PER_GROUP;
use dfs_core::types::id::{BlobNumber, ChunkIndex, GroupIndex, NodeName};
use dfs_core::types::unit::{ByteCount, ChunkSize};
use dfs_core::wire::metadata::{
    DirectoryInfo, Extent, FileInfo, GroupLocations, KeptBlob, posix_mode,
};
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeSet;

/// Number of hexadecimal digits of a checksum that the text output shows.
const CHECKSUM_DIGITS_SHOWN: usize = 12;

/// The output of `stat` for a directory.
#[derive(Debug, Serialize, JsonSchema)]
pub struct DirectoryStatReport {
    /// Always `directory`.
    #[serde(rename = "type")]
    pub file_type: &'static str,
    /// The inode number.
    pub id: u64,
    /// The name, with a trailing `/`.
    pub name: String,
    /// Number of files and directories directly in the directory.
    pub entries: u64,
    /// Number of directories among the entries.
    pub subdirectories: u64,
    /// Number of replicas that new files get.
    pub replication: u8,
    /// When the directory was created (birth time), in RFC 3339 format.
    pub created: String,
    /// The modification time (mtime), in RFC 3339 format.
    pub modified: String,
    /// The time of the last change (ctime), in RFC 3339 format.
    pub changed: String,
    /// The permissions in octal, such as `0755`, if they are stored.
    pub mode: Option<String>,
}

/// Describes a directory whose new files get `replication` replicas.
pub fn directory_report(
    path: &RemotePath,
    info: &DirectoryInfo,
    replication: u8,
) -> DirectoryStatReport {
    DirectoryStatReport {
        file_type: "directory",
        id: info.inode.0,
        name: path.name.as_ref().map_or("/".to_owned(), |name| name.prefix().to_string()),
        entries: info.entries,
        subdirectories: info.subdirectories,
        replication,
        created: rfc3339(info.created),
        modified: rfc3339(info.attributes.modified),
        changed: rfc3339(info.changed),
        mode: posix_mode(&info.attributes, &info.extended).map(|mode| mode.to_string()),
    }
}

/// Bytes that were uploaded together. A file that was appended to or edited uses several blobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileBlob {
    /// The blob's number.
    pub number: BlobNumber,
    /// The blob's length in bytes.
    pub size: u64,
    /// The size of its chunks.
    pub chunk_size: ChunkSize,
}

impl FileBlob {
    /// Returns the distinct blobs that store a file's contents.
    ///
    /// A file that was uploaded whole has one blob. An appended or edited file has extents, each of
    /// which points into a blob.
    pub async fn of(client: &Client, file: &FileInfo) -> Result<Vec<FileBlob>, Failure> {
        let mut blobs = Vec::new();
        if let Some(number) = file.blob {
            blobs.push(FileBlob { number, size: file.size, chunk_size: file.chunk_size });
        }
        if file.extents == 0 {
            return Ok(blobs);
        }

        let mut seen_numbers = BTreeSet::new();
        for Extent { blob: number, blob_size: size, chunk_size, .. } in
            client.tree().extents(file.revision()).await?
        {
            if seen_numbers.insert(number) {
                blobs.push(FileBlob { number, size, chunk_size });
            }
        }
        Ok(blobs)
    }

    fn as_kept(&self) -> KeptBlob {
        KeptBlob { number: self.number, size: self.size, chunk_size: self.chunk_size }
    }
}

/// Calls `show` with the locations of each chunk group in these blobs.
///
/// The last argument of `show` is true for the very first group.
pub async fn for_each_group(
    client: &Client,
    file: &FileInfo,
    blobs: &[FileBlob],
    mut show: impl FnMut(&FileBlob, &GroupLocations, bool) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut locator =
        BlobLocator::new(&client.context, file.inode, blobs.iter().map(FileBlob::as_kept));
    let mut is_first = true;
    for blob in blobs {
        let group_count =
            blob.chunk_size.chunk_count(blob.size).div_ceil(u64::from(CHUNKS_PER_GROUP));
        let mut next_group = 0;

        while u64::from(next_group) < group_count {
            let page = locator.locate(blob.as_kept(), GroupIndex(next_group)).await?;
            show(blob, &page.groups[0], is_first)?;
            is_first = false;
            next_group += 1;
        }
    }

    Ok(())
}

/// Formats a chunk group as a heading, followed by one line for each chunk.
pub fn group_text(blob: &FileBlob, group: &GroupLocations) -> String {
    let stage =
        group.parity.as_ref().map_or_default(|parity| format!("; 4+2, {}", parity.stage.word()));
    let mut text =
        format!("group {} of blob {} (epoch {}{stage})\n", group.group, blob.number, group.epoch);

    // List the data chunks, and then the parity chunks if the group is erasure coded.
    text += &chunk_lines(group, |index| {
        (
            format!("{}:{index}", blob.number),
            blob.chunk_size.chunk_length(blob.size, index.0.into()),
        )
    });
    if let Some((parity, group)) = group.parity.as_ref().zip(group.parity_group()) {
        text += &chunk_lines(&group, |index| {
            (format!("parity {}", index.slot()), parity.shape.chunk_length(index))
        });
    }

    text
}

/// Returns one line for each chunk of a group. `describe` gives a chunk's name and length.
fn chunk_lines(group: &GroupLocations, describe: impl Fn(ChunkIndex) -> (String, u32)) -> String {
    let mut text = String::new();
    for (slot, chunk) in (0_u32..).zip(&group.chunks) {
        let (name, length) = describe(group.group.chunk(slot));
        let size = ByteCount(length.into()).to_string();

        // Name the nodes with a replica of this chunk, including replicas that were reported as
        // bad.
        let holders =
            group.holders.iter().filter(|holder| holder.worth_trying().has(slot)).map(|holder| {
                let remark = if holder.bad.has(slot) { " (damaged or missing)" } else { "" };
                format!("{}{remark}", NodeName::storage(holder.node))
            });
        let holders: Vec<String> = holders.collect();
        let holders = if holders.is_empty() { "no node".to_owned() } else { holders.join(", ") };

        let checksum: String =
            chunk.checksum.to_string().chars().take(CHECKSUM_DIGITS_SHOWN).collect();
        text += &format!("  {name:<10} {size:>9}  {checksum}…  {holders}\n");
    }
    text
}
