//! Explains the state of a file, and of the older versions and uploads under its name.

use super::HISTORY_MAX;
use super::chunk::{chunk, redundancy_text};
use crate::files::client::Client;
use crate::files::error::ClientError;
use crate::operator::failure::Failure;
use crate::operator::report::{WhyReport, words};
use dfs_core::limit::LIST_PAGE_MAX;
use dfs_core::types::id::ChunkIndex;
use dfs_core::types::name::FileName;
use dfs_core::types::unit::{ByteCount, span_ms};
use dfs_core::wire::metadata::{
    BlobReference, ChunkExplanation, DeletedFile, ExplainChunks, KeptBlob, ListDeleted,
    ReferenceNames,
};

/// A file version or other user of stored data, together with its least healthy chunk.
struct ReferenceHealth {
    reference: BlobReference,
    worst: ChunkExplanation,
}

/// Explains a file's state by describing its least healthy chunk.
pub async fn file(client: &Client, name: FileName) -> Result<WhyReport, Failure> {
    let mut others = other_references(client, &name).await?;
    let removals = removals(client, &name).await;
    let info = match client.tree().stat(name.clone()).await {
        // A deleted file can still have references, such as older versions. Explain the least
        // healthy one.
        Err(ClientError::NotFound { .. }) if !others.is_empty() => {
            let ReferenceHealth { reference, worst } = others.remove(0);
            let file = vec![format!(
                "{reference}; no chunk under this name is in a worse state than this one"
            )];
            return Ok(WhyReport::File {
                file,
                worst: chunk(client, &worst).await?,
                others: under_replicated_lines(&others),
                removals,
            });
        }
        Err(ClientError::NotFound { .. }) if !removals.is_empty() => {
            let file = vec![format!("{name} is in the trash")];
            return Ok(WhyReport::FileWithoutChunks { file, others: Vec::new(), removals });
        }
        info => info?,
    };
    let others = under_replicated_lines(&others);

    // Given the chunk ranges of all extents, `explain` returns the least healthy chunk, or `None`
    // if there are no chunks.
    let ranges =
        client.tree().extents(info.revision()).await?.iter().map(words::chunk_range).collect();
    let Some(worst) = client.admin().explain(ranges).await? else {
        let contents = if info.size == 0 { "empty" } else { "one hole" };
        return Ok(WhyReport::FileWithoutChunks {
            file: vec![format!("{} is {contents}, and needs no storage node", info.name)],
            others,
            removals,
        });
    };

    let line = format!(
        "{}, {}; none of its chunks is in a worse state than this one",
        info.name,
        ByteCount(info.size)
    );
    Ok(WhyReport::File { file: vec![line], worst: chunk(client, &worst).await?, others, removals })
}

/// Says who has deleted or replaced the name's latest files, as far as the caller's trash shows.
async fn removals(client: &Client, name: &FileName) -> Vec<String> {
    let limit = LIST_PAGE_MAX as u32;
    let request = ListDeleted { prefix: name.into(), whole_name: true, after: None, limit };
    let mut items = client.tree().list_deleted_page(&request).await.unwrap_or_default().files;
    items.sort_by_key(|item| item.removed_ms);

    let line = |item: &DeletedFile| {
        let by = item.by.as_ref().map_or_default(|by| format!(" by {by}"));
        format!("{} {} ago{by}", item.reason, span_ms(item.removed_ms))
    };
    items.iter().take(HISTORY_MAX).map(line).collect()
}

/// Returns the least healthy of a name's older versions, deleted files and uploads, worst first.
///
/// The file that currently has the name is not included.
async fn other_references(
    client: &Client,
    name: &FileName,
) -> Result<Vec<ReferenceHealth>, Failure> {
    let mut listing =
        client.tree().references(ReferenceNames { prefix: name.into(), is_whole: true });
    let mut references = Vec::new();

    while let Some(entry) = listing.next().await? {
        // Find the entry's least healthy chunk. Skip an entry that is empty, or that the user may
        // not read.
        let blobs = if entry.may_read { client.tree().kept_blobs(&entry).await? } else { None };
        let ranges = blobs.iter().flatten().filter_map(all_chunks).collect();
        let Some(worst) = client.admin().explain(ranges).await? else { continue };

        references.push(ReferenceHealth { reference: entry.reference, worst });
        references.sort_by_key(|health| health.worst.rank());
        references.truncate(HISTORY_MAX);
    }

    Ok(references)
}

/// Returns the range of all chunks in a blob, or `None` if the blob is empty.
fn all_chunks(blob: &KeptBlob) -> Option<ExplainChunks> {
    let chunk_count = blob.chunk_size.chunk_count(blob.size);
    let last = u32::try_from(chunk_count.checked_sub(1)?).ok()?;
    Some(ExplainChunks { blob: blob.number, first: ChunkIndex(0), last: ChunkIndex(last) })
}

/// Returns one line for each reference whose worst chunk is waiting for repair.
fn under_replicated_lines(references: &[ReferenceHealth]) -> Vec<String> {
    references
        .iter()
        .filter(|health| health.worst.waits.is_some())
        .map(|health| format!("{}: {}", health.reference, redundancy_text(&health.worst)))
        .collect()
}
