//! Fetches what the pages of a directory and of a file show.

use crate::chunk_map::ChunkMap;
use crate::route::{ListView, Order};
use crate::transfer::picture_type;
use dfs_client::{
    ByteRange, Client, ClientError, DownloadRequest, ErrorKind, FileInfo, FileName, FileTarget,
    InodeId, NameBytes, Right, Rights,
};
use dfs_core::wire::metadata::{
    BucketInfo, FileType, FoundBucket, ListEntry, ListLevel, SNAPSHOTS_DIRECTORY, Versioning,
};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::timeout;

/// Maximum number of rows on a page.
pub const ROWS_MAX: usize = 200;
/// Maximum number of names that one page filters or sorts.
pub const SEARCHED_NAMES_MAX: usize = 20_000;
/// How much of a text file is shown, in bytes.
const TEXT_BYTES_MAX: u64 = 32 * 1024;
/// The size of the largest picture that is shown, in bytes.
const PICTURE_BYTES_MAX: u64 = 32 << 20;
/// A file that cannot be read within this time gets its page without a preview.
const PREVIEW_WITHIN: Duration = Duration::from_secs(2);

/// One page of a directory.
#[derive(Default)]
pub struct Listing {
    pub entries: Vec<ListEntry>,
    /// The last name that was read, unless it is the directory's last.
    pub next: Option<NameBytes>,
    /// The bytes below some of the subdirectories.
    pub sizes: BTreeMap<InodeId, u64>,
    /// The viewer's rights in the directory, without those that its being read-only rules out.
    pub rights: Rights,
    /// True if the viewer cannot write here before accepting the bucket.
    pub is_unaccepted: bool,
    pub bucket: Option<BucketInfo>,
}

/// A file, with its beginning and the locations of its chunks.
pub struct FileView {
    pub file: FileInfo,
    pub preview: Option<Preview>,
    /// Absent unless the viewer is an observer.
    pub chunks: Option<ChunkMap>,
    pub bucket: Option<BucketInfo>,
}

pub enum Preview {
    /// A raster picture, which the page loads as a download.
    Picture,
    /// The beginning of a text.
    Text(String),
}

/// A path inside a snapshot.
pub struct SnapshotPath {
    /// The directory of which the snapshot was taken; `None` for the root.
    pub directory: Option<FileName>,
    pub snapshot: String,
    /// The path below that directory.
    pub part: Option<FileName>,
}

impl SnapshotPath {
    /// Splits `DIRECTORY/.snapshots/NAME/PART`. Returns `None` for any other path.
    pub fn parse(path: &FileName) -> Option<SnapshotPath> {
        let components = Vec::from_iter(path.components());
        let index = components.iter().position(|name| *name == SNAPSHOTS_DIRECTORY.as_bytes())?;
        let join = |components: &[&[u8]]| FileName::new(components.join(&b'/')).ok();

        let snapshot = String::from_utf8_lossy(components.get(index + 1)?).into_owned();
        Some(SnapshotPath {
            directory: join(&components[..index]),
            snapshot,
            part: join(&components[index + 2..]),
        })
    }

    /// Returns the path that the file or directory had when the snapshot was taken.
    pub fn original(&self) -> Option<FileName> {
        match &self.part {
            Some(part) => child(self.directory.as_ref(), part.as_bytes()).ok(),
            None => self.directory.clone(),
        }
    }
}

/// Returns a directory, or the root, as the target of a request.
pub fn target(directory: Option<&FileName>) -> FileTarget {
    directory.cloned().map_or(FileTarget::Inode(InodeId::ROOT), FileTarget::from)
}

/// Returns the beginning of the paths below a directory, or below the root.
pub fn prefix(directory: Option<&FileName>) -> NameBytes {
    directory.map_or_default(FileName::prefix)
}

/// Returns the path `name` below a directory, or below the root.
pub fn child(directory: Option<&FileName>, name: &[u8]) -> Result<FileName, ClientError> {
    Ok(FileName::new(NameBytes::concat(&[&prefix(directory), name]))?)
}

/// Returns the directory that contains `path`, unless that is the root.
pub fn parent(path: &FileName) -> Option<FileName> {
    let bytes = path.as_bytes();
    FileName::new(&bytes[..bytes.iter().rposition(|byte| *byte == b'/')?]).ok()
}

pub fn name_of(entry: &ListEntry) -> &FileName {
    match entry {
        ListEntry::File(file) => &file.name,
        ListEntry::Directory(directory) => &directory.name,
    }
}

/// Returns the bucket at or above `path`, if the user can see one.
pub async fn bucket_of(client: &Client, path: Option<&FileName>) -> Option<BucketInfo> {
    find_bucket(client, path).await.map(|found| found.info)
}

async fn find_bucket(client: &Client, path: Option<&FileName>) -> Option<FoundBucket> {
    let name = str::from_utf8(path?.components().next()?).ok()?.parse().ok()?;
    client.buckets().find(&name).await.ok()
}

impl Listing {
    /// Reads a bounded number of entries that follow `after`.
    pub async fn fetch(
        client: &Client,
        directory: Option<&FileName>,
        after: Option<NameBytes>,
        view: &ListView,
    ) -> Result<Listing, ClientError> {
        let tree = client.tree();
        let (found, bucket) =
            tokio::join!(tree.find_with_rights(target(directory)), find_bucket(client, directory));
        let is_unaccepted = bucket.as_ref().is_some_and(|bucket| *bucket.is_unaccepted);
        let bucket = bucket.map(|bucket| bucket.info);
        let mut listing = Listing { next: after, bucket, is_unaccepted, ..Listing::default() };

        // A user can pass through a directory to a grant, without any right on it.
        if let Ok(found) = found {
            let ruled_out = if found.is_read_only { Right::Write.broad() } else { Rights::NONE };
            listing.rights = found.rights.without(ruled_out);
            if let Some(ListEntry::Directory(info)) = found.entry
                && let Ok(page) = tree.usage_page(info.inode, None).await
            {
                listing
                    .sizes
                    .extend(page.directories.iter().map(|(_, usage)| (usage.inode, usage.bytes)));
            }
        }

        let filter = view.filter.to_lowercase();
        let limit = if *view == ListView::ALL { ROWS_MAX as u32 } else { u32::MAX };
        let mut searched_names = 0;
        loop {
            let request = ListLevel {
                start: InodeId::ROOT,
                prefix: prefix(directory),
                after: listing.next.take(),
                limit,
            };
            let page = match tree.list_level_page(&request).await {
                Err(error) if error.kind() == ErrorKind::Denied && listing.is_drop_box() => {
                    return Ok(listing);
                }
                page => page?,
            };
            listing.next = page.entries.last().filter(|_| page.more).map(ListEntry::text);
            searched_names += page.entries.len();

            listing.entries.extend(page.entries.into_iter().filter(|entry| {
                String::from_utf8_lossy(name_of(entry).base()).to_lowercase().contains(&filter)
            }));
            let is_full = listing.keep_first(view.order);
            if is_full || listing.next.is_none() || searched_names >= SEARCHED_NAMES_MAX {
                return Ok(listing);
            }
        }
    }

    /// Returns true if the viewer may add files, but not list them.
    pub fn is_drop_box(&self) -> bool {
        self.rights.has(Right::Add) && !self.rights.has(Right::List)
    }

    /// Returns true if an upload may take the name of a file. With `add`, it must keep the old one.
    pub fn may_replace(&self) -> bool {
        let keeps_versions =
            self.bucket.as_ref().is_some_and(|bucket| bucket.versioning == Versioning::Enabled);
        self.rights.has(Right::Write) || keeps_versions
    }

    /// Keeps the entries that come first in `order`. Returns true if no later name can be among them.
    fn keep_first(&mut self, order: Order) -> bool {
        let size = |entry: &ListEntry| match entry {
            ListEntry::File(file) => Some(file.size),
            ListEntry::Directory(directory) => self.sizes.get(&directory.inode).copied(),
        };
        match order {
            Order::Name if self.entries.len() > ROWS_MAX => {
                self.next = Some(self.entries[ROWS_MAX - 1].text())
            }
            Order::Name => {}
            Order::Size => self.entries.sort_by_key(|entry| Reverse(size(entry))),
            Order::Time => self.entries.sort_by_key(|entry| Reverse(entry.attributes().modified)),
        }
        self.entries.truncate(ROWS_MAX);
        order == Order::Name && self.entries.len() == ROWS_MAX
    }
}

impl FileView {
    /// Fetches a file. With `chunks_from`, also locates its chunks from that offset on.
    pub async fn fetch(
        client: &Client,
        name: FileName,
        chunks_from: Option<u64>,
    ) -> Result<FileView, ClientError> {
        let file = client.tree().stat(name.clone()).await?;
        let chunks = async { ChunkMap::fetch(client, file.clone(), chunks_from?).await.ok() };
        let (chunks, preview, bucket) = tokio::join!(
            chunks,
            timeout(PREVIEW_WITHIN, preview(client, &file)),
            bucket_of(client, Some(&name))
        );
        Ok(FileView { preview: preview.ok().flatten(), chunks, bucket, file })
    }
}

/// Decides by a file's content, never by its name, how it can be shown.
async fn preview(client: &Client, file: &FileInfo) -> Option<Preview> {
    if file.size == 0 || file.attributes.file_type != FileType::Regular {
        return None;
    }

    let range = Some(ByteRange::From { first: 0, last: Some(TEXT_BYTES_MAX.min(file.size) - 1) });
    let reader = client.download(file, &DownloadRequest { range, ..DownloadRequest::default() });
    let bytes = reader.ok()?.read_all().await.ok()?;
    if picture_type(&bytes).is_some() {
        return (file.size <= PICTURE_BYTES_MAX).then_some(Preview::Picture);
    }

    // The range can end in the middle of a character.
    let text = bytes.utf8_chunks().next()?.valid();
    let is_text =
        !text.is_empty() && bytes.len() - text.len() < size_of::<char>() && !text.contains('\0');
    is_text.then(|| Preview::Text(text.to_owned()))
}
