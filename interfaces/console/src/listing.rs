//! Fetches what the pages of a directory and of a file show.

use crate::chunk_map::ChunkMap;
use crate::page::sharing::{self, Marks};
use crate::route::{ListView, Order};
use crate::rows::{Pager, REQUESTS_MAX, RowKey, Rows};
use crate::search;
use crate::session::Viewer;
use crate::transfer::picture_type;
use dfs_client::{
    ByteRange, Client, ClientError, DownloadRequest, ErrorKind, FileInfo, FileName, FileTarget,
    InodeId, NameBytes, Right, Rights, Tree,
};
use dfs_core::wire::metadata::{
    BucketInfo, FileType, FoundBucket, ListDeleted, ListEntry, ListLevel, ListUploads,
    SNAPSHOTS_DIRECTORY, UploadList, Versioning,
};
use maud::Html;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::timeout;

/// Maximum number of rows on a page.
pub const ROWS_MAX: usize = 200;
/// Maximum number of requests for a directory's page, unless it is filtered or has another order.
const PLAIN_REQUESTS_MAX: usize = 10;
/// How much of a text file is shown, in bytes.
const TEXT_BYTES_MAX: u64 = 32 * 1024;
/// The size of the largest picture that is shown, in bytes.
const PICTURE_BYTES_MAX: u64 = 32 << 20;
/// A file that cannot be read within this time gets its page without a preview.
const PREVIEW_WITHIN: Duration = Duration::from_secs(2);

/// What the viewer can do at a path.
#[derive(Clone, Default)]
pub struct Place {
    /// What is there, if the viewer can see it.
    pub entry: Option<ListEntry>,
    /// The viewer's rights, without those that the place's being read-only rules out.
    pub rights: Rights,
    /// True in a bucket with versioning, where nothing can be moved.
    pub is_sealed: bool,
    /// True if the viewer cannot write here before accepting the bucket.
    pub is_unaccepted: bool,
    pub bucket: Option<BucketInfo>,
    pub snapshot: Option<SnapshotPath>,
    /// True in a snapshot, if the viewer may add files at the original path.
    pub may_restore: bool,
}

/// Which lists of a path the viewer can open, whichever of them is shown.
#[derive(Clone, Copy)]
pub struct Reach {
    pub may_list: bool,
    /// True if the viewer may see the trash and the snapshots, here or further down.
    pub has_past: bool,
}

/// One page of a directory, or of a search.
#[derive(Default)]
pub struct Listing {
    pub place: Place,
    pub rows: Rows<ListEntry>,
    /// The number of the directory's entries, if the viewer may list them.
    pub entries: Option<u64>,
    /// The bytes below the subdirectories.
    pub sizes: BTreeMap<InodeId, u64>,
    /// The unfinished uploads below the directory that the viewer can cancel.
    pub uploads: Option<UploadList>,
    /// The directory, if the viewer can see it.
    pub inode: Option<InodeId>,
    pub marks: Marks,
    /// The list of what others have shared, on the viewer's start page.
    pub from_others: Option<Html>,
}

/// A file, with its beginning and the locations of its chunks.
pub struct FileView {
    pub place: Place,
    pub file: FileInfo,
    pub preview: Option<Preview>,
    /// Absent unless the viewer is an observer.
    pub chunks: Option<ChunkMap>,
    /// Who can reach the file without a grant of their own.
    pub sharing: Html,
}

pub enum Preview {
    /// A raster picture, which the page loads as a download.
    Picture,
    /// The beginning of a text.
    Text(String),
}

/// A path inside a snapshot.
#[derive(Clone)]
pub struct SnapshotPath {
    /// The directory of which the snapshot was taken; `None` for the root.
    pub directory: Option<FileName>,
    pub snapshot: String,
    /// The path below that directory.
    pub part: Option<FileName>,
}

impl SnapshotPath {
    /// Splits `DIRECTORY/.snapshots/NAME/PART`. Returns `None` unless that is in a snapshot.
    pub async fn find(client: &Client, path: &FileName) -> Option<SnapshotPath> {
        let components = Vec::from_iter(path.components());
        let join = |components: &[&[u8]]| FileName::new(components.join(&b'/')).ok();
        for index in 1..components.len() {
            // The name is an ordinary one in a directory without snapshots.
            if components[index - 1] == SNAPSHOTS_DIRECTORY.as_bytes()
                && let Ok(Some(entry)) = client.tree().find(join(&components[..index])?).await
                && entry.in_snapshot().is_some()
            {
                return Some(SnapshotPath {
                    directory: join(&components[..index - 1]),
                    snapshot: String::from_utf8_lossy(components[index]).into_owned(),
                    part: join(&components[index + 1..]),
                });
            }
        }
        None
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

/// Returns the innermost directory that contains all `paths`, unless that is the root.
pub fn common_parent(paths: &[FileName]) -> Option<FileName> {
    std::iter::successors(paths.first()?.parent(), FileName::parent)
        .find(|directory| paths.iter().all(|path| path.as_bytes().starts_with(&directory.prefix())))
}

/// Puts a number before a name's extension, as in `plan (2).txt`.
pub fn numbered(path: &FileName, number: u32) -> Result<FileName, ClientError> {
    let base = path.base();
    let dot = base.iter().rposition(|byte| *byte == b'.').filter(|dot| *dot > 0);
    let (stem, extension) = base.split_at(dot.unwrap_or(base.len()));
    child(path.parent().as_ref(), &[stem, format!(" ({number})").as_bytes(), extension].concat())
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

impl Place {
    /// Looks up a path, or the root.
    pub async fn fetch(client: &Client, path: Option<&FileName>) -> Result<Place, ClientError> {
        let tree = client.tree();
        let snapshot = async { SnapshotPath::find(client, path?).await };
        let (found, bucket, snapshot) =
            tokio::join!(tree.find_with_rights(target(path)), find_bucket(client, path), snapshot);
        let is_unaccepted = bucket.as_ref().is_some_and(|bucket| *bucket.is_unaccepted);
        let bucket = bucket.map(|bucket| bucket.info);
        let mut place = Place { bucket, is_unaccepted, snapshot, ..Place::default() };

        // A user can pass through a directory to a grant, without any right on it.
        let found = match found {
            Err(error) if error.kind() == ErrorKind::Denied => return Ok(place),
            found => found?,
        };
        let is_past = found.entry.as_ref().is_some_and(|entry| entry.in_snapshot().is_some());
        let ruled_out = if found.is_read_only || is_past {
            Right::Write.broad() | Right::Add.into()
        } else {
            Rights::NONE
        };
        place.rights = found.rights.without(ruled_out);
        place.is_sealed = found.is_sealed;

        if let Some(original) = place.snapshot.as_ref().and_then(SnapshotPath::original) {
            let original = tree.find_with_rights(original).await;
            place.may_restore = original.is_ok_and(|found| found.rights.has(Right::Add));
        }
        Ok(Place { entry: found.entry, ..place })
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

    pub fn may_move(&self) -> bool {
        self.rights.has(Right::Write) && !self.is_sealed
    }

    pub fn may_list_versions(&self) -> bool {
        self.is_sealed && self.snapshot.is_none() && self.rights.has(Right::ListHistory)
    }
}

impl Reach {
    pub const ALL: Reach = Reach { may_list: true, has_past: true };
    pub const NONE: Reach = Reach { may_list: false, has_past: false };

    /// Returns the reach of a viewer with these rights at `path`.
    pub async fn fetch(
        tree: &Tree,
        path: Option<&FileName>,
        rights: Rights,
    ) -> Result<Reach, ClientError> {
        let has_past = rights.has(Right::ListHistory) || may_see_past(tree, path).await?;
        Ok(Reach { may_list: rights.has(Right::List), has_past })
    }
}

/// Returns true if the viewer may list the trash of a directory, or of one below it.
pub async fn may_see_past(tree: &Tree, directory: Option<&FileName>) -> Result<bool, ClientError> {
    let below = ListDeleted { prefix: prefix(directory), whole_name: false, after: None, limit: 1 };
    match tree.list_deleted_page(&below).await {
        Err(error) if matches!(error.kind(), ErrorKind::Denied | ErrorKind::NotFound) => Ok(false),
        page => page.map(|_| true),
    }
}

impl Listing {
    /// Returns the listing of a directory, as yet without entries.
    fn new(directory: Option<&FileName>, place: Place) -> Result<Listing, ClientError> {
        let may_list = place.rights.has(Right::List);
        let (entries, inode) = match &place.entry {
            Some(ListEntry::Directory(info)) => {
                (may_list.then_some(info.entries), Some(info.inode))
            }
            None if !may_list || directory.is_none() => (None, None),
            _ => return Err(ClientError::NotFound { target: target(directory) }),
        };
        Ok(Listing { place, entries, inode, ..Listing::default() })
    }

    /// Adds what is shared here, and with the viewer.
    pub async fn with_sharing(mut self, client: &Client, viewer: &Viewer) -> Listing {
        self.marks = Marks::fetch(client, viewer, &self.rows.items).await;
        self.from_others = Some(sharing::from_others(client, viewer, self.inode).await);
        self
    }

    /// Takes one step of a search below a directory.
    pub async fn search(
        client: &Client,
        directory: Option<&FileName>,
        place: Place,
        view: &ListView,
    ) -> Result<Listing, ClientError> {
        let mut listing = Listing::new(directory, place)?;
        listing.rows = search::step(client.tree(), directory, view).await?;
        listing.add_missing_sizes(client).await;
        Ok(listing)
    }

    /// Asks for the size of each shown folder whose parent has not supplied it.
    async fn add_missing_sizes(&mut self, client: &Client) {
        for entry in &self.rows.items {
            if let ListEntry::Directory(info) = entry
                && entry.in_snapshot().is_none()
                && !self.sizes.contains_key(&info.inode)
                && let Ok(reply) = client.tree().usage(FileTarget::Inode(info.inode)).await
            {
                self.sizes.insert(info.inode, reply.usage.bytes);
            }
        }
    }

    /// Reads one page of a directory.
    pub async fn fetch(
        client: &Client,
        directory: Option<&FileName>,
        place: Place,
        view: &ListView,
    ) -> Result<Listing, ClientError> {
        let tree = client.tree();
        let mut listing = Listing::new(directory, place)?;
        let requests_max =
            if view.first_page() == ListView::ALL { PLAIN_REQUESTS_MAX } else { REQUESTS_MAX };

        let mut after = None;
        for _ in 0..REQUESTS_MAX {
            let Some(inode) = listing.inode else { break };
            let Ok(page) = tree.usage_page(inode, after).await else { break };
            let sizes = page.directories.iter().map(|(_, usage)| (usage.inode, usage.bytes));
            listing.sizes.extend(sizes);
            after = page.directories.last().map(|(_, usage)| usage.inode);
            if !page.more {
                break;
            }
        }

        let mut pager = Pager::new(view, Order::Name, requests_max);
        loop {
            let after = pager.after.clone();
            let request = ListLevel {
                start: InodeId::ROOT,
                prefix: prefix(directory),
                after,
                limit: u32::MAX,
            };
            let page = match tree.list_level_page(&request).await {
                Err(error) if error.kind() == ErrorKind::Denied && listing.place.is_drop_box() => {
                    return Ok(listing);
                }
                page => page?,
            };

            for entry in &page.entries {
                let size = match entry {
                    ListEntry::File(file) => file.size,
                    ListEntry::Directory(info) => {
                        listing.sizes.get(&info.inode).map_or(0, |size| *size)
                    }
                };
                let name = name_of(entry).base();
                let is_first = matches!(entry, ListEntry::Directory(_));
                let key =
                    RowKey { name, is_first, size, time: entry.attributes().modified.0, id: name };
                pager.add(&key, || entry.clone());
            }
            if !pager.advance(page.entries.last().filter(|_| page.more).map(ListEntry::text)) {
                break;
            }
        }
        listing.rows = pager.finish();
        listing.add_missing_sizes(client).await;

        // An upload without a size belongs to a running program, such as a mount.
        let request =
            ListUploads { prefix: prefix(directory), after: None, limit: ROWS_MAX as u32 };
        listing.uploads = tree.list_uploads_page(&request).await.ok();
        let rights = listing.place.rights;
        if let Some(list) = &mut listing.uploads {
            list.uploads.retain(|upload| {
                let is_own = upload
                    .user
                    .as_ref()
                    .map_or(rights.has(Right::Add), |user| *user == client.identity().name);
                upload.size_hint > Some(0) && (is_own || rights.has(Right::Manage))
            });
        }
        Ok(listing)
    }
}

impl FileView {
    /// Fetches a file. With `chunks_from`, also locates its chunks from that offset on.
    pub async fn fetch(
        client: &Client,
        viewer: &Viewer,
        name: FileName,
        place: Place,
        chunks_from: Option<u64>,
    ) -> Result<FileView, ClientError> {
        let file = client.tree().stat(name).await?;
        let chunks = async { ChunkMap::fetch(client, file.clone(), chunks_from?).await.ok() };
        let (chunks, preview) = tokio::join!(chunks, preview(client, &file));
        let sharing = sharing::of_file(client, viewer, &file).await;
        Ok(FileView { place, sharing, preview, chunks, file })
    }
}

/// Decides by a file's content, never by its name, how it can be shown.
pub async fn preview(client: &Client, file: &FileInfo) -> Option<Preview> {
    if file.size == 0 || file.attributes.file_type != FileType::Regular {
        return None;
    }

    let range = Some(ByteRange::From { first: 0, last: Some(TEXT_BYTES_MAX.min(file.size) - 1) });
    let reader = client.download(file, &DownloadRequest { range, ..DownloadRequest::default() });
    let bytes = timeout(PREVIEW_WITHIN, reader.ok()?.read_all()).await.ok()?.ok()?;
    if picture_type(&bytes).is_some() {
        return (file.size <= PICTURE_BYTES_MAX).then_some(Preview::Picture);
    }

    // The range can end in the middle of a character.
    let text = bytes.utf8_chunks().next()?.valid();
    let is_text =
        !text.is_empty() && bytes.len() - text.len() < size_of::<char>() && !text.contains('\0');
    is_text.then(|| Preview::Text(text.to_owned()))
}
