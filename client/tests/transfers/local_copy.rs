//! Tests that the client verifies a partial local copy and downloads only the rest.

use crate::fake::{Cluster, content};
use crate::finding::{named, request};
use dfs_client::{Client, ClientError, DownloadRequest, LocalCopy, TransferMemory, UploadRequest};
use dfs_core::limit::{BLOCK_BYTES, PURGE_DELAY_MS};
use dfs_core::model::NameMatch;
use dfs_core::types::range::ByteRange;
use dfs_core::wire::metadata::FileInfo;
use std::collections::BTreeSet;
use std::io::{self, Cursor, Read};
use std::time::Duration;

const CHUNK: usize = 2 * BLOCK_BYTES as usize;
/// Length of the test file: three full groups, one full chunk and 9 bytes.
const LENGTH: usize = 3 * 16 * CHUNK + CHUNK + 9;

async fn put(client: &Client) -> FileInfo {
    let request =
        UploadRequest { chunk_size: (2 * BLOCK_BYTES).try_into().ok(), ..request("file") };
    client.upload(content(LENGTH), request).await.unwrap()
}

/// The verified prefix of a local copy ends before its first incomplete or differing chunk.
#[tokio::test]
async fn a_copy_is_right_up_to_the_first_chunk_that_is_not_whole_or_differs() {
    let cluster = Cluster::start();
    let client = cluster.client();
    let info = put(&client).await;
    let whole = content(LENGTH).to_vec();

    for (length, valid_bytes) in [
        (0, 0),
        (CHUNK - 1, 0),
        (CHUNK, CHUNK),
        (17 * CHUNK + 5, 17 * CHUNK),
        (LENGTH - 1, LENGTH - 9),
        (LENGTH, LENGTH),
    ] {
        let copy = Cursor::new(whole[..length].to_vec());
        assert_eq!(
            client.verified_prefix(&info, copy).await.unwrap(),
            valid_bytes as u64,
            "{length}"
        );
    }

    for (flipped_offset, valid_bytes) in
        [(0, 0), (CHUNK - 1, 0), (20 * CHUNK + 3, 20 * CHUNK), (LENGTH - 1, LENGTH - 9)]
    {
        let mut copy = whole.clone();
        copy[flipped_offset] ^= 1;
        assert_eq!(
            client.verified_prefix(&info, Cursor::new(copy)).await.unwrap(),
            valid_bytes as u64,
            "{flipped_offset}"
        );
    }

    let longer_copy = Cursor::new([&whole[..], b"more"].concat());
    assert_eq!(client.verified_prefix(&info, longer_copy).await.unwrap(), LENGTH as u64);
    assert!(cluster.storage.iter().all(|node| node.reads() == 0), "only checksums were asked for");
}

/// A read error in the local copy ends the verified prefix. A purged remote file is an error.
#[tokio::test]
async fn a_copy_that_cannot_be_read_counts_as_not_there_and_a_revision_that_is_gone_is_an_error() {
    struct Failing(Cursor<Vec<u8>>);
    impl LocalCopy for Failing {}
    impl Read for Failing {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            // The copy is read in pieces of odd sizes, with an error in the third chunk.
            let piece_length = buffer.len().min(1001);
            if self.0.position() > 2 * CHUNK as u64 + 7 {
                return Err(io::ErrorKind::PermissionDenied.into());
            }
            self.0.read(&mut buffer[..piece_length])
        }
    }

    let cluster = Cluster::start();
    let client = cluster.client();
    let info = put(&client).await;

    let copy = Failing(Cursor::new(content(LENGTH).to_vec()));
    assert_eq!(client.verified_prefix(&info, copy).await.unwrap(), 2 * CHUNK as u64);

    client.tree().delete(named("file"), None).await.unwrap();
    client.tree().trash().purge("file", NameMatch::Whole).await.unwrap();
    cluster.metadata.pass_time(Duration::from_millis(PURGE_DELAY_MS));
    let error =
        client.verified_prefix(&info, Cursor::new(content(LENGTH).to_vec())).await.unwrap_err();
    assert!(matches!(error, ClientError::NotFound { .. }), "{error}");
}

/// A download that starts at chunk 30 requests none of the earlier chunks.
#[tokio::test]
async fn the_rest_of_a_revision_is_read_without_what_comes_before() {
    let cluster = Cluster::start();
    let client = cluster.client();
    let info = put(&client).await;

    let first = 30 * CHUNK;
    let range = Some(ByteRange::From { first: first as u64, last: None });
    let request = DownloadRequest {
        range,
        memory: Some(TransferMemory::default()),
        ..DownloadRequest::default()
    };
    let rest = client.download(&info, &request).unwrap().read_all().await.unwrap();
    assert!(rest == content(LENGTH)[first..]);

    let reads: BTreeSet<u32> = cluster
        .storage
        .iter()
        .flat_map(|node| node.take_reads())
        .map(|read| read.chunk.index.0)
        .collect();
    let chunks = u32::try_from(LENGTH.div_ceil(CHUNK)).unwrap();
    assert_eq!(reads, (30..chunks).collect());
}
