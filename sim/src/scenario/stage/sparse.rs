//! Steps with a file that has more holes than one commit can list.

use super::{Stage, require};
use bytes::Bytes;
use dfs_client::{DownloadRequest, FileName, Source, SparseLayout, UploadRequest};
use dfs_core::limit::COMMIT_HOLES_MAX;
use dfs_core::types::range::FileSpan;
use dfs_core::types::time::FileTime;
use std::io;

/// Number of data bytes in the file. A hole of one byte follows each.
const DATA_BYTES: u64 = COMMIT_HOLES_MAX as u64 + 1;

/// The data bytes of the file that are not read yet.
struct SparseSource(Bytes);

impl Source for SparseSource {
    fn size(&self) -> Option<u64> {
        Some(DATA_BYTES)
    }

    async fn read(&mut self, max: usize) -> io::Result<Bytes> {
        Source::read(&mut self.0, max).await
    }

    async fn skip_holes(&mut self, _holes_max: usize) -> io::Result<Option<SparseLayout>> {
        let data = (0..DATA_BYTES).map(|index| FileSpan { offset: 2 * index, length: 1 }).collect();
        Ok(Some(SparseLayout { size: 2 * DATA_BYTES, data }))
    }
}

/// Uploads a file that needs an extent map, checks its bytes and its holes, and deletes it.
pub async fn round_trip_sparse(stage: &Stage<'_>, name: &str) {
    let data: Vec<u8> = (1..=u8::MAX).cycle().take(DATA_BYTES as usize).collect();
    let content: Vec<u8> = data.iter().flat_map(|byte| [*byte, 0]).collect();
    let source = SparseSource(Bytes::from(data));

    let round_trip = async {
        let client = stage.user.user.client();
        let request = UploadRequest::new(FileName::new(name)?, FileTime(0));
        let file = Box::pin(client.upload(source, request)).await?;
        require(file.data_bytes == DATA_BYTES, || format!("{} are data", file.data_bytes))?;

        let mut reader = client.download(&file, &DownloadRequest::default())?;
        let mut received = Vec::<u8>::new();
        while let Some(bytes) = reader.next().await? {
            received.extend_from_slice(&bytes);
        }

        client.tree().delete(file.name.clone(), Some(file.inode)).await?;
        require(received == content, || "other bytes were read".to_owned())
    };

    stage.step(format_args!("upload, read and delete the sparse {name}"), round_trip).await;
}
