//! Finds out how much of a local copy of a file is correct.
//!
//! The copy, for example from an interrupted download, is read again. Each chunk is compared with the checksum that the
//! metadata leader has for it. Where the file has a hole, the copy must have zeros.

use super::locations::Locations;
use super::revision::{FileRevision, list_page};
use super::segment::{Segment, segments};
use super::{CHUNKS_PER_PAGE, chunk_index};
use crate::files::context::ClientContext;
use crate::files::error::ClientError;
use crate::files::sparse::{LocalCopy, has_zeros};
use dfs_core::checksum::ChunkHasher;
use dfs_core::id::BlobNumber;
use dfs_core::limit::CHUNKS_PER_GROUP;
use dfs_core::range::FileSpan;
use dfs_core::wire::metadata::FileInfo;
use std::collections::BTreeMap;
use std::io::{self, Read};

/// Number of bytes to read at once from the local copy.
const PIECE_BYTES: usize = 256 * 1024;

/// A chunk whose first bytes were read from the copy. The upload of a sparse file has holes within its chunks.
struct BegunChunk {
    blob: BlobNumber,
    index: u64,
    hasher: ChunkHasher,
}

/// Returns how many bytes at the beginning of `copy` are correct, in whole chunks and holes. Implements
/// [`Client::verified_prefix`](crate::Client::verified_prefix).
pub(crate) async fn verified_prefix(
    client: &ClientContext,
    file: &FileInfo,
    mut copy: impl LocalCopy,
) -> Result<u64, ClientError> {
    let (mut verified, mut position, mut begun) = (0, 0, None::<BegunChunk>);
    let extents = FileRevision::new(file.clone()).all_extents(client).await?;
    let mut page: Option<((BlobNumber, u32), Locations)> = None;
    for segment in segments(&extents, FileSpan { offset: 0, length: file.size }) {
        let (blob, blob_size, chunk_size, span) = match segment {
            Segment::Uploaded { blob, blob_size, chunk_size, span } => (blob, blob_size, chunk_size, span),
            Segment::Hole(length) => {
                let read = client.world.scope.blocking(move || (has_zeros(&mut copy, length), copy)).await?;
                let (Ok(true), rest) = read else { return Ok(verified) };
                (copy, position) = (rest, position + length);
                verified = if begun.is_none() { position } else { verified };
                continue;
            }
        };
        for part in span.parts(chunk_size) {
            let chunk =
                begun.take().unwrap_or_else(|| BegunChunk { blob, index: part.index, hasher: ChunkHasher::new() });
            if (chunk.blob, chunk.index, chunk.hasher.length()) != (blob, part.index, part.offset) {
                // The file has only a part of this chunk, and the checksum is that of the whole chunk.
                return Ok(verified);
            }
            let read = client.world.scope.blocking(move || (hash(&mut copy, chunk.hasher, part.length), copy)).await?;
            let (Some(hasher), rest) = read else { return Ok(verified) };
            (copy, position) = (rest, position + u64::from(part.length));
            if hasher.length() < chunk_size.chunk_length(blob_size, part.index) {
                begun = Some(BegunChunk { blob, index: part.index, hasher });
                continue;
            }
            let checksum = hasher.finish().checksum();
            let index = chunk_index(part.index)?;
            let number = (blob, index.0 / CHUNKS_PER_PAGE);
            let locations = match page.take() {
                Some((known, locations)) if known == number && locations.find(index, &BTreeMap::new()).is_some() => {
                    locations
                }
                _ => {
                    let groups = chunk_size.chunk_count(blob_size).div_ceil(u64::from(CHUNKS_PER_GROUP));
                    let groups = groups - u64::from(index.group().0);
                    let count = u32::try_from(groups).unwrap_or(u32::MAX).min(CHUNKS_PER_PAGE / CHUNKS_PER_GROUP);
                    match Locations::of(client, (file.inode, blob), index.group(), count).await {
                        // Unless the revision is gone, a merge has replaced the blob. Whoever reads the rest finds the new one.
                        Err(ClientError::NotFound { .. }) => {
                            return list_page(client, file.revision(), (0..1).into()).await.map(|_| verified);
                        }
                        located => located?,
                    }
                }
            };
            let known = locations.find(index, &BTreeMap::new());
            page = Some((number, locations));
            if known.is_none_or(|known| known.checksum != checksum) {
                return Ok(verified);
            }
            verified = position;
        }
    }
    Ok(verified)
}

/// Adds the next `length` bytes of `copy` to `hasher`. Returns `None` if they cannot be read.
fn hash(copy: &mut impl Read, mut hasher: ChunkHasher, length: u32) -> Option<ChunkHasher> {
    let (mut piece, end) = (vec![0; PIECE_BYTES.min(length as usize)], hasher.length() + length);
    while hasher.length() < end {
        let wanted = piece.len().min((end - hasher.length()) as usize);
        let read = match copy.read(&mut piece[..wanted]) {
            Ok(0) => return None,
            Ok(read) => read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(_) => return None,
        };
        hasher.update(&piece[..read]);
    }
    Some(hasher)
}
