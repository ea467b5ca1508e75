//! Compares the contents of files, and reads a cluster's files as the source of an upload.
//!
//! Where possible, a comparison fetches only the checksums of chunks, not their bytes.

use bytes::Bytes;
use dfs_client::failure::Failure;
use dfs_client::local_file::{Links, blocking, to_read};
use dfs_client::{
    Client, ClientError, DownloadRequest, FileReader, FileRevision, FileSource, Source,
    SparseLayout,
};
use dfs_core::limit::{CHUNKS_PER_GROUP, HOLES_MAX};
use dfs_core::types::id::GroupIndex;
use dfs_core::types::range::FileSpan;
use dfs_core::wire::metadata::{FileInfo, FileType};
use dfs_transport::world::World;
use std::io::{self, Cursor};
use std::os::unix::ffi::OsStringExt;
use std::path::Path;

/// A file in a cluster, with a client that can read it.
#[derive(Clone, Copy, Debug)]
pub struct StoredFile<'a> {
    pub client: &'a Client,
    pub info: &'a FileInfo,
}

/// Returns true if the local file at `path` has the same bytes as a stored file.
///
/// Both must have the same type and size. An unreadable local file counts as different.
pub async fn equals_local(
    world: &World,
    stored: StoredFile<'_>,
    path: &Path,
    links: Links,
) -> Result<bool, Failure> {
    let StoredFile { client, info } = stored;
    let owned_path = path.to_owned();

    if info.attributes.file_type == FileType::Symlink {
        let Ok(target) = blocking(world, move || owned_path.read_link()).await? else {
            return Ok(false);
        };
        let content = Cursor::new(target.into_os_string().into_vec());
        return Ok(client.verified_prefix(info, content).await? == info.size);
    }

    let Ok(file) = blocking(world, move || to_read(links).open(owned_path)).await? else {
        return Ok(false);
    };
    // Compare checksums first. A mismatch is conclusive only for a file that was never edited in
    // place (`extents == 0`).
    let is_verified = client.verified_prefix(info, file).await? == info.size;
    if is_verified || info.extents == 0 {
        return Ok(is_verified);
    }

    // Compare the bytes themselves: an edited file may use parts of chunks, and those parts have no
    // checksums.
    let Ok(local) = FileSource::open_with(&world.scope, path, to_read(links)).await else {
        return Ok(false);
    };
    have_same_bytes(local, StoredSource::new(stored)).await
}

/// Returns true if two files in one cluster use the same chunks.
///
/// Files with different chunks are rarely worth comparing further, because a copy within a cluster
/// is cheaper than reading them.
pub async fn share_chunks(
    client: &Client,
    one: &FileInfo,
    other: &FileInfo,
) -> Result<bool, Failure> {
    // A file is either one whole blob, or a list of ranges of blobs (extents) if it was edited.
    if one.blob.is_some() || other.blob.is_some() {
        return Ok(one.blob == other.blob);
    }
    Ok(client.tree().extents(one.revision()).await?
        == client.tree().extents(other.revision()).await?)
}

/// Returns true if two files in clusters have the same bytes.
///
/// Both must have the same size.
pub async fn are_equal(one: StoredFile<'_>, other: StoredFile<'_>) -> Result<bool, Failure> {
    // Checksums are comparable only if each file is one blob (an unedited upload), with the same
    // chunk size. Otherwise download and compare both files.
    let chunk_size = one.info.chunk_size;
    let (blob, other_blob) = match (one.info.blob, other.info.blob) {
        (Some(blob), Some(other_blob)) if other.info.chunk_size == chunk_size => (blob, other_blob),
        _ => {
            let data = data_of_either(one, other).await?;
            let one = StoredSource { data: data.clone(), ..StoredSource::new(one) };
            let other = StoredSource { data, ..StoredSource::new(other) };
            return have_same_bytes(one, other).await;
        }
    };

    // Compare the chunks' checksums, one page of chunk groups at a time.
    let mut next_group = 0;
    while u64::from(next_group) * u64::from(CHUNKS_PER_GROUP)
        < chunk_size.chunk_count(one.info.size)
    {
        let (page, other_page) = tokio::try_join!(
            one.client.tree().locate_page(one.info.inode, blob, GroupIndex(next_group)),
            other.client.tree().locate_page(other.info.inode, other_blob, GroupIndex(next_group)),
        )?;
        // The loop expects more chunks, so an empty page means that equality cannot be shown.
        if page.groups.is_empty() || other_page.groups.is_empty() {
            return Ok(false);
        }

        for (group, other_group) in page.groups.iter().zip(&other_page.groups) {
            let checksums = group.chunks.iter().map(|chunk| chunk.checksum);
            let other_checksums = other_group.chunks.iter().map(|chunk| chunk.checksum);
            if !checksums.eq(other_checksums) {
                return Ok(false);
            }
            next_group += 1;
        }
    }
    Ok(true)
}

/// Returns the ranges in which at least one of two files has data, in order.
async fn data_of_either(
    one: StoredFile<'_>,
    other: StoredFile<'_>,
) -> Result<Vec<FileSpan>, ClientError> {
    let mut spans = one.client.tree().layout(one.info, HOLES_MAX).await?.data;
    spans.extend(other.client.tree().layout(other.info, HOLES_MAX).await?.data);
    spans.sort_by_key(|span| span.offset);

    let mut data = Vec::<FileSpan>::new();
    for span in spans {
        match data.last_mut() {
            Some(last) if span.offset <= last.end() => {
                *last = (last.offset..last.end().max(span.end())).into();
            }
            _ => data.push(span),
        }
    }
    Ok(data)
}

/// Returns true if two sources deliver the same bytes. Stops at the first difference.
///
/// A local source that cannot be read counts as different.
async fn have_same_bytes(mut one: impl Source, mut other: impl Source) -> Result<bool, Failure> {
    // The sources deliver pieces of different sizes. An empty piece marks the end.
    let mut compare = async || {
        loop {
            let mut expected = one.read(usize::MAX).await?;
            if expected.is_empty() {
                return io::Result::Ok(other.read(1).await?.is_empty());
            }

            while !expected.is_empty() {
                let actual = other.read(expected.len()).await?;
                if actual.is_empty() || actual != expected.split_to(actual.len()) {
                    return Ok(false);
                }
            }
        }
    };

    // `ClientError::Source` is a local read error.
    match compare().await.map_err(read_error) {
        Err(ClientError::Source(_)) => Ok(false),
        result => Ok(result?),
    }
}

/// Recovers the `ClientError` that a read from a cluster wrapped in an I/O error.
///
/// Any other I/O error is local, and becomes [`ClientError::Source`].
pub fn read_error(cause: io::Error) -> ClientError {
    cause.downcast().unwrap_or_else(ClientError::Source)
}

/// Delivers the bytes of a stored file. The download begins with the first read.
pub struct StoredSource<'a> {
    file: StoredFile<'a>,
    /// The ranges to deliver.
    data: Vec<FileSpan>,
    reader: Option<FileReader>,
}

impl<'a> StoredSource<'a> {
    pub fn new(file: StoredFile<'a>) -> StoredSource<'a> {
        StoredSource { file, data: vec![FileSpan::from(0..file.info.size)], reader: None }
    }
}

impl Source for StoredSource<'_> {
    fn size(&self) -> Option<u64> {
        Some(self.data.iter().map(|span| span.length).sum())
    }

    /// Reads up to `max` bytes, and starts the download on the first call. Returns no bytes at the
    /// end.
    async fn read(&mut self, max: usize) -> io::Result<Bytes> {
        let StoredFile { client, info } = self.file;
        let reader = self.reader.get_or_insert_with(|| {
            client.read_revision(
                FileRevision::new(info.clone()),
                self.data.clone(),
                &DownloadRequest::default(),
            )
        });
        Ok(reader.next_up_to(max).await.map_err(io::Error::other)?.unwrap_or_default())
    }

    async fn skip_holes(&mut self, holes_max: usize) -> io::Result<Option<SparseLayout>> {
        let StoredFile { client, info } = self.file;
        if info.data_bytes == info.size {
            return Ok(None);
        }

        let layout = client.tree().layout(info, holes_max).await.map_err(io::Error::other)?;
        self.data.clone_from(&layout.data);
        Ok(Some(layout))
    }
}
