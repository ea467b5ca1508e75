//! Tests of reading a range of a file.
//!
//! The client delivers exactly the requested bytes, and reads only the blocks that contain them.

use crate::fake::{Cluster, content};
use crate::finding::{named, request};
use crate::storage::Fault;
use dfs_client::{Client, ClientError, DownloadRequest, ErrorKind, UploadRequest};
use dfs_core::limit::BLOCK_BYTES;
use dfs_core::types::id::NodeId;
use std::collections::BTreeSet;

const BLOCK: usize = BLOCK_BYTES as usize;
const CHUNK: usize = 3 * BLOCK;
const GROUP: usize = 16 * CHUNK;
/// Length of the test file: two full groups of chunks, then one chunk with a full block and 5
/// bytes.
const LENGTH: usize = 2 * GROUP + BLOCK + 5;

async fn put(client: &Client) {
    let request =
        UploadRequest { chunk_size: (3 * BLOCK_BYTES).try_into().ok(), ..request("file") };
    client.upload(content(LENGTH), request).await.unwrap();
}

async fn get(client: &Client, range: &str) -> Result<Vec<u8>, ClientError> {
    let request =
        DownloadRequest { range: Some(range.parse().unwrap()), ..DownloadRequest::default() };
    let file = client.tree().stat(named("file")).await?;
    client.download(&file, &request)?.read_all().await
}

/// Returns the sorted indexes of the file's blocks that were read since the last call.
fn blocks_read(cluster: &Cluster) -> Vec<usize> {
    let reads = cluster.storage.iter().flat_map(|node| node.take_reads());
    let mut blocks: Vec<usize> = reads
        .flat_map(|read| {
            let chunk_start = read.chunk.index.0 as usize * (CHUNK / BLOCK);
            let first = chunk_start + read.offset as usize / BLOCK;
            let end = chunk_start + (read.offset + read.length).div_ceil(BLOCK_BYTES) as usize;
            first..end
        })
        .collect();

    blocks.sort_unstable();
    // Drop duplicates, because the client repeats slow reads on a busy machine.
    blocks.dedup();
    blocks
}

/// Returns the offsets at and next to the boundaries of blocks, chunks, groups and the file.
fn edges() -> Vec<usize> {
    let edges = [0, BLOCK, CHUNK, CHUNK + 2 * BLOCK, GROUP, 2 * GROUP, 2 * GROUP + BLOCK, LENGTH];
    let offsets = edges.into_iter().flat_map(|edge| [edge.saturating_sub(1), edge, edge + 1]);
    offsets.filter(|byte| *byte < LENGTH).collect::<BTreeSet<usize>>().into_iter().collect()
}

#[tokio::test]
async fn a_range_is_exactly_its_bytes_from_exactly_its_blocks() {
    let cluster = Cluster::start();
    let client = cluster.client();
    put(&client).await;
    let whole = content(LENGTH);
    let edges = edges();

    for (position, first) in edges.iter().enumerate() {
        // Combine each offset with itself, the next two and the last one.
        for last in edges[position..].iter().take(3).chain(edges.last()) {
            let range = format!("{first}-{last}");
            assert!(get(&client, &range).await.unwrap() == whole[*first..=*last], "{range}");
            let expected_blocks: Vec<usize> = (first / BLOCK..=last / BLOCK).collect();
            assert_eq!(blocks_read(&cluster), expected_blocks, "{range}");
        }
    }
}

#[tokio::test]
async fn open_ended_ranges_and_suffixes_end_with_the_file() {
    let cluster = Cluster::start();
    let client = cluster.client();
    put(&client).await;
    let whole = content(LENGTH);
    let last = LENGTH - 1;

    for (range, from) in [
        ("0-".to_owned(), 0),
        (format!("{}-", LENGTH - 7), LENGTH - 7),
        (format!("{last}-"), last),
        (format!("{last}-{}", u64::MAX), last),
        ("-1".to_owned(), last),
        (format!("-{}", GROUP + 1), LENGTH - GROUP - 1),
        (format!("-{}", LENGTH + 1), 0),
    ] {
        assert!(get(&client, &range).await.unwrap() == whole[from..], "{range}");
        assert_eq!(
            blocks_read(&cluster),
            (from / BLOCK..=last / BLOCK).collect::<Vec<_>>(),
            "{range}"
        );
    }
}

#[tokio::test]
async fn a_range_beyond_the_end_is_an_error_that_names_the_size() {
    let cluster = Cluster::start();
    let client = cluster.client();
    put(&client).await;

    for range in [format!("{LENGTH}-"), format!("{LENGTH}-{}", LENGTH + 5), "-0".to_owned()] {
        let error = get(&client, &range).await.unwrap_err();
        assert!(matches!(error, ClientError::RangeBeyondEnd(_)), "{error}");
        assert!(error.to_string().contains(&format!("{LENGTH} bytes")), "{error}");
        assert_eq!(error.kind(), ErrorKind::Refused);
    }

    assert!(blocks_read(&cluster).is_empty());
}

/// A read of part of a chunk also detects a corrupt or broken reply, and tries another replica.
#[tokio::test]
async fn a_part_of_a_chunk_is_checked_as_a_whole_chunk_is() {
    for fault in [Fault::Rotten, Fault::Lying, Fault::BreaksOff] {
        let cluster = Cluster::start();
        let client = cluster.client();
        put(&client).await;
        cluster.set_fault(NodeId(1), fault);
        cluster.set_fault(NodeId(3), fault);

        // The faults flip a bit in the middle of a chunk. Read that part of chunk 0, for which the
        // client tries node 1 first.
        let first = CHUNK / 2 - 10;
        let last = CHUNK / 2 + 10;
        let bytes = get(&client, &format!("{first}-{last}")).await.unwrap();
        assert!(bytes == content(LENGTH)[first..=last], "{fault:?}");
    }
}

#[tokio::test]
async fn an_early_start_delivers_the_first_block_before_others_are_read() {
    let cluster = Cluster::start();
    let client = cluster.client();
    put(&client).await;
    let whole = content(LENGTH);

    for first in [0, CHUNK - 1, CHUNK + 7, LENGTH - 2] {
        let range = Some(format!("{first}-").parse().unwrap());
        let request = DownloadRequest { range, starts_early: true, ..DownloadRequest::default() };
        let mut reader =
            client.download(&client.tree().stat(named("file")).await.unwrap(), &request).unwrap();

        let end = (first + 1).next_multiple_of(BLOCK).min(LENGTH);
        assert!(reader.next().await.unwrap().unwrap() == whole[first..end], "{first}");
        // Check this only in the first round. Later, the record also has the previous round's
        // reads.
        if first == 0 {
            assert_eq!(blocks_read(&cluster), [0]);
        }
        assert!(reader.read_all().await.unwrap() == whole[end..], "{first}");
    }
}
