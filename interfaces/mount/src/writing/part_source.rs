//! Reads parts of a file in order: from memory, from a temporary file or from the cluster.

use crate::limit::{PARALLEL, REQUEST_BYTES_MAX};
use crate::state::dirty::{DirtyBytes, FilePart};
use bytes::{Bytes, BytesMut};
use dfs_client::{Client, DownloadRequest, FileReader, FileRevision, ReadCache, Source};
use dfs_core::limit::BLOCK_BYTES;
use dfs_core::types::range::FileSpan;
use dfs_transport::world::Worker;
use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use tokio::sync::mpsc;

/// A byte stream over parts of a file, including its pending changes.
pub struct PartSource {
    /// The parts that remain to be read.
    pub parts: VecDeque<FilePart>,
    /// Reads the unchanged parts. If it is `None`, they read as zeros.
    pub base: Option<BaseReader>,
    pub spill: Option<SpillReader>,
    /// For a streaming upload, receives the writes that follow the parts.
    pub writes: Option<mpsc::Receiver<Bytes>>,
}

/// A temporary file, and the worker that performs its blocking reads.
#[derive(Clone)]
pub struct SpillReader {
    pub file: Arc<File>,
    pub worker: Worker,
}

/// Reads the unchanged parts of a file from the cluster.
pub struct BaseReader {
    reader: FileReader,
    /// The ranges that the reader has not returned yet.
    spans: VecDeque<FileSpan>,
}

impl BaseReader {
    /// Starts to download the unchanged `parts` from `base`. Returns `None` if there are none.
    pub fn start(
        client: &Client,
        cache: Option<Arc<ReadCache>>,
        base: &Arc<FileRevision>,
        parts: &[FilePart],
    ) -> Option<BaseReader> {
        // Join parts that are less than a block apart, because storage nodes read and hash whole
        // blocks anyway.
        let mut spans: Vec<FileSpan> = Vec::new();
        for (span, _) in parts.iter().filter(|(_, bytes)| bytes.is_none()) {
            match spans.last_mut() {
                Some(last) if span.offset - last.end() < u64::from(BLOCK_BYTES) => {
                    last.length = span.end() - last.offset
                }
                _ => spans.push(*span),
            }
        }
        if spans.is_empty() {
            return None;
        }

        let request =
            DownloadRequest { parallel: Some(PARALLEL), cache, ..DownloadRequest::default() };
        Some(BaseReader {
            reader: client.read_revision(Arc::clone(base), spans.clone(), &request),
            spans: spans.into(),
        })
    }

    /// Skips ahead to `offset`, and returns at most `length` bytes from there.
    async fn read(&mut self, offset: u64, length: usize) -> io::Result<Bytes> {
        // The reader returns the ranges in `spans` back to back, so the first span's offset is its
        // current position in the file.
        while let Some(span) = self.spans.pop_front() {
            // Bytes before `offset` are read and discarded.
            let bytes_max =
                if span.offset < offset { (offset - span.offset) as usize } else { length };
            let Some(bytes) = self.reader.next_up_to(bytes_max).await.map_err(io::Error::other)?
            else {
                break;
            };
            if span.length > bytes.len() as u64 {
                self.spans.push_front((span.offset + bytes.len() as u64..span.end()).into());
            }

            if span.offset == offset {
                // Copy the bytes, because a small slice would keep its whole chunk in memory.
                return Ok(Bytes::copy_from_slice(&bytes));
            }
        }

        Err(io::ErrorKind::UnexpectedEof.into())
    }
}

impl PartSource {
    /// Waits for the next write of a streaming upload, and returns it as an in-memory part.
    async fn receive(&mut self) -> Option<FilePart> {
        let writes = self.writes.as_mut()?;
        let mut bytes = writes.recv().await?;

        // Join small writes into a block, because each piece of a chunk has a memory overhead.
        if bytes.len() < BLOCK_BYTES as usize {
            let mut buffer = BytesMut::from(bytes);
            while buffer.len() < BLOCK_BYTES as usize
                && let Some(next_write) = writes.recv().await
            {
                buffer.extend_from_slice(&next_write);
            }
            bytes = buffer.freeze();
        }

        // Only the order of streamed parts matters, so each one starts at offset zero.
        Some(((0..bytes.len() as u64).into(), Some(DirtyBytes::Memory(0, bytes))))
    }

    /// Reads at most `length` bytes at a file offset.
    ///
    /// `bytes` says where the changed data is. If it is `None`, the range is unchanged, and comes
    /// from the stored file (`base`), or reads as zeros if there is none.
    async fn read_part(
        &mut self,
        offset: u64,
        length: usize,
        bytes: Option<&DirtyBytes>,
    ) -> io::Result<Bytes> {
        match (bytes, &mut self.base, self.spill.clone()) {
            (Some(DirtyBytes::Memory(buffer_offset, bytes)), ..) => {
                Ok(bytes.slice((offset - buffer_offset) as usize..).split_to(length))
            }
            (Some(DirtyBytes::Spilled), _, Some(SpillReader { file, worker })) => {
                let mut bytes = vec![0; length];
                worker
                    .run(move || file.read_exact_at(&mut bytes, offset).map(|()| bytes.into()))
                    .await?
            }
            (Some(DirtyBytes::Zero), ..) | (None, None, _) => Ok(vec![0; length].into()),
            (None, Some(base), _) => base.read(offset, length).await,
            (Some(DirtyBytes::Streamed | DirtyBytes::Spilled), ..) => Err(io::Error::other(
                "data that was uploaded as it was written cannot be sent again",
            )),
        }
    }
}

impl Source for PartSource {
    fn size(&self) -> Option<u64> {
        // The size of a streaming upload is unknown, because more writes may arrive.
        if self.writes.is_some() {
            return None;
        }
        Some(self.parts.iter().map(|(span, _)| span.length).sum())
    }

    async fn read(&mut self, max: usize) -> io::Result<Bytes> {
        // Read the buffered parts first, and then wait for streamed writes. An empty result marks
        // the end.
        let next_part =
            if self.parts.is_empty() { self.receive().await } else { self.parts.pop_front() };
        let Some((span, location)) = next_part else { return Ok(Bytes::new()) };

        let length = span.length.min(max.min(REQUEST_BYTES_MAX) as u64) as usize;
        let bytes = self.read_part(span.offset, length, location.as_ref()).await?;

        // Put the unread rest of the part back for the next call.
        let rest = FileSpan::from(span.offset + bytes.len() as u64..span.end());
        if rest.length > 0 {
            self.parts.push_front((rest, location));
        }
        Ok(bytes)
    }
}
