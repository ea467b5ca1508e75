//! Checks that a stored file is still readable, without downloading it.

use super::LOCATION_BYTES_MAX;
use super::batch::Fetcher;
use super::cache::LocationCache;
use super::permit::PermitReader;
use super::plan::BlobRead;
use super::revision::FileRevision;
use super::segment::{Segment, chunk_index, groups_of, segments};
use super::target::{IfUnreadable, ReadTarget};
use crate::files::connection::ClientContext;
use crate::files::error::ClientError;
use crate::files::transfer::memory::MemoryBudget;
use dfs_core::limit::LOCATE_BLOBS_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::range::{ChunkSpan, FileSpan};
use dfs_core::wire::metadata::FileInfo;
use std::collections::BTreeMap;

/// Implements [`Client::is_readable`](crate::Client::is_readable).
pub(crate) async fn is_readable(
    client: &ClientContext,
    file: &FileInfo,
) -> Result<bool, ClientError> {
    // Locations show damage, but not which nodes are gone. So read a byte of each chunk in use.
    let extents = FileRevision::new(file.clone()).all_extents(client).await?;
    let mut reads = BTreeMap::new();
    for segment in segments(&extents, FileSpan::from(0..file.size)) {
        let Segment::Uploaded { blob, blob_size, chunk_size, span } = segment else { continue };
        let groups = groups_of((0..blob_size).into(), chunk_size)?;

        for part in span.parts(chunk_size) {
            let index = chunk_index(part.index)?;
            let chunk_length = chunk_size.chunk_length(blob_size, part.index);
            let part = ChunkSpan { length: 1, ..part };
            let target = ReadTarget { inode: file.inode, blob, index, chunk_length, part };
            reads.insert((blob, index), BlobRead { target, groups: groups.clone() });
        }
    }

    let locations = &LocationCache::new(LOCATION_BYTES_MAX);
    let budget = &MemoryBudget::new(file.chunk_size, 1);
    let if_unreadable = &IfUnreadable::Fail;
    let fetcher =
        Fetcher { client, locations, budget, if_unreadable, blocks: None, neighbours: &Vec::new };

    for reads in Vec::from_iter(reads.into_values()).chunks(LOCATE_BLOBS_MAX) {
        let found = locations.locate_all(client, &Vec::from_iter(reads), &Vec::new).await?;
        if !reads.iter().zip(found).all(|(read, found)| found.is_intact(read.target.index)) {
            return Ok(false);
        }

        let outcome = match fetcher.fetch_all(reads).await {
            Err(ClientError::Refused(Refusal::NotPermitted)) => {
                let revision = file.revision();
                let reader = PermitReader { client, revision, extents: &extents, if_unreadable };
                let targets: Vec<_> = reads.iter().map(|read| read.target).collect();
                Box::pin(reader.read(&targets)).await.map(drop)
            }
            outcome => outcome.map(drop),
        };
        match outcome {
            Err(ClientError::ChunkUnreadable { .. }) => return Ok(false),
            result => result?,
        };
    }
    Ok(true)
}
