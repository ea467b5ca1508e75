//! Finds out how much of a local copy of a file is correct.
//!
//! The copy, for example from an interrupted download, is read again. Each chunk is compared with the checksum that the
//! metadata leader has for it.

use super::locations::Locations;
use super::segment::{FileSnapshot, Segment, segments};
use super::{CHUNKS_PER_PAGE, chunk_index};
use crate::context::ClientContext;
use crate::error::ClientError;
use dfs_core::checksum::{ChunkHasher, Digest};
use dfs_core::limit::CHUNKS_PER_GROUP;
use dfs_core::range::FileSpan;
use dfs_core::wire::metadata::FileInfo;
use std::collections::BTreeMap;
use std::io::{self, Read};

/// Number of bytes to read at once from the local copy.
const PIECE_BYTES: usize = 256 * 1024;

/// Returns how many bytes at the beginning of `copy` are correct, in whole chunks. Implements
/// [`Client::verified_prefix`](crate::Client::verified_prefix).
pub(crate) async fn verified_prefix<R: Read + Send + 'static>(
    client: &ClientContext,
    file: &FileInfo,
    mut copy: R,
) -> Result<u64, ClientError> {
    let mut verified = 0;
    let snapshot = FileSnapshot::new(file.clone());
    let extents = snapshot.extents(client).await?;
    for segment in segments(&extents, FileSpan { offset: 0, length: file.size }) {
        let Segment::Uploaded { blob, blob_size, chunk_size, span } = segment else { break };
        let mut page: Option<(u32, Locations)> = None;
        for part in span.parts(chunk_size) {
            if part.length != chunk_size.chunk_length(blob_size, part.index) {
                // The file has only a part of this chunk, and the checksum is that of the whole chunk.
                return Ok(verified);
            }
            let read = client.world.scope.blocking(move || (hash(&mut copy, part.length), copy)).await?;
            let (Some(checksum), rest) = read else { return Ok(verified) };
            copy = rest;
            let index = chunk_index(part.index)?;
            let number = index.0 / CHUNKS_PER_PAGE;
            let locations = match page.take() {
                Some((known, locations)) if known == number => locations,
                _ => {
                    let groups = chunk_size.chunk_count(blob_size).div_ceil(u64::from(CHUNKS_PER_GROUP));
                    let groups = groups - u64::from(index.group().0);
                    let count = u32::try_from(groups).unwrap_or(u32::MAX).min(CHUNKS_PER_PAGE / CHUNKS_PER_GROUP);
                    match Locations::of(client, (file.inode, blob), index.group(), count).await {
                        // A merge has replaced the blob. Whoever reads the rest finds the new one.
                        Err(ClientError::NotFound { .. }) => {
                            return snapshot.extents_after(client, &extents).await.map(|_| verified);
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
            verified += u64::from(part.length);
        }
    }
    Ok(verified)
}

/// Returns the checksum of the next `length` bytes of `copy`, or `None` if they cannot be read.
fn hash(copy: &mut impl Read, length: u32) -> Option<Digest> {
    let mut hasher = ChunkHasher::new();
    let mut piece = vec![0; PIECE_BYTES.min(length as usize)];
    while hasher.length() < length {
        let wanted = piece.len().min((length - hasher.length()) as usize);
        let read = match copy.read(&mut piece[..wanted]) {
            Ok(0) => return None,
            Ok(read) => read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(_) => return None,
        };
        hasher.update(&piece[..read]);
    }
    Some(hasher.finish().checksum())
}
