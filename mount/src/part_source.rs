//! Delivers parts of a file in order, from wherever their bytes are.

use crate::dirty::{DirtyBytes, FilePart};
use crate::limit::{PARALLEL, REQUEST_BYTES_MAX};
use bytes::{Bytes, BytesMut};
use dfs_client::{Client, DownloadRequest, FileReader, FileRevision, Source};
use dfs_core::limit::BLOCK_BYTES;
use dfs_core::range::FileSpan;
use dfs_transport::world::Worker;
use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use tokio::sync::mpsc;

pub struct PartSource {
    pub parts: VecDeque<FilePart>,
    /// Delivers the unchanged parts. Without it, they are zero.
    pub base: Option<BaseReader>,
    /// The temporary file, and where it is read.
    pub spill: Option<(Arc<File>, Worker)>,
    /// Delivers what programs write after the parts.
    pub writes: Option<mpsc::Receiver<Bytes>>,
}

/// Reads the unchanged parts of a file. Storage nodes send whole blocks, so parts that are close together are read as one.
pub struct BaseReader {
    reader: FileReader,
    /// What the reader has not delivered yet.
    spans: VecDeque<FileSpan>,
}

impl BaseReader {
    /// Starts to read, unless all parts have changed.
    pub fn start(client: &Client, base: &Arc<FileRevision>, parts: &[FilePart]) -> Option<BaseReader> {
        let mut spans: Vec<FileSpan> = Vec::new();
        for (span, _) in parts.iter().filter(|(_, bytes)| bytes.is_none()) {
            match spans.last_mut().filter(|last| span.offset - last.end() < BLOCK_BYTES.into()) {
                Some(last) => last.length = span.end() - last.offset,
                None => spans.push(*span),
            }
        }
        spans.first()?;
        let request = DownloadRequest { parallel: Some(PARALLEL), ..DownloadRequest::default() };
        Some(BaseReader {
            reader: client.read_revision(Arc::clone(base), spans.clone(), &request),
            spans: spans.into(),
        })
    }

    /// Returns at most `length` bytes from `offset`, and drops those before it.
    async fn read(&mut self, offset: u64, length: usize) -> io::Result<Bytes> {
        while let Some(span) = self.spans.pop_front() {
            let max = if span.offset < offset { (offset - span.offset) as usize } else { length };
            let Some(bytes) = self.reader.next_up_to(max).await.map_err(io::Error::other)? else { break };
            if span.length > bytes.len() as u64 {
                self.spans.push_front((span.offset + bytes.len() as u64..span.end()).into());
            }
            if span.offset == offset {
                // A few bytes would keep a whole chunk in memory.
                return Ok(Bytes::copy_from_slice(&bytes));
            }
        }
        Err(io::ErrorKind::UnexpectedEof.into())
    }
}

impl PartSource {
    /// Waits for further writes. Joins small ones, because each piece of a chunk costs memory.
    async fn receive(&mut self) -> Option<FilePart> {
        let writes = self.writes.as_mut()?;
        let mut bytes = writes.recv().await?;
        if bytes.len() < BLOCK_BYTES as usize {
            let mut joined = BytesMut::from(bytes);
            while joined.len() < BLOCK_BYTES as usize
                && let Some(more) = writes.recv().await
            {
                joined.extend_from_slice(&more);
            }
            bytes = joined.freeze();
        }
        Some(((0..bytes.len() as u64).into(), Some(DirtyBytes::Memory(0, bytes))))
    }

    /// Returns the first bytes of a part, at most `length`.
    async fn read_part(&mut self, offset: u64, length: usize, bytes: Option<&DirtyBytes>) -> io::Result<Bytes> {
        match (bytes, &mut self.base, self.spill.clone()) {
            (Some(DirtyBytes::Memory(first, bytes)), ..) => {
                Ok(bytes.slice((offset - first) as usize..).split_to(length))
            }
            (Some(DirtyBytes::Spilled), _, Some((file, worker))) => {
                let mut bytes = vec![0; length];
                worker.run(move || file.read_exact_at(&mut bytes, offset).map(|()| bytes.into())).await?
            }
            (Some(DirtyBytes::Zero), ..) | (None, None, _) => Ok(vec![0; length].into()),
            (None, Some(base), _) => base.read(offset, length).await,
            (Some(DirtyBytes::Streamed | DirtyBytes::Spilled), ..) => {
                Err(io::Error::other("bytes that were uploaded while they were written cannot be sent again"))
            }
        }
    }
}

impl Source for PartSource {
    fn size(&self) -> Option<u64> {
        self.writes.is_none().then(|| self.parts.iter().map(|(span, _)| span.length).sum())
    }

    async fn read(&mut self, max: usize) -> io::Result<Bytes> {
        let next = if self.parts.is_empty() { self.receive().await } else { self.parts.pop_front() };
        let Some((span, place)) = next else { return Ok(Bytes::new()) };
        let length = span.length.min(max.min(REQUEST_BYTES_MAX) as u64) as usize;
        let bytes = self.read_part(span.offset, length, place.as_ref()).await?;
        let rest = FileSpan::from(span.offset + bytes.len() as u64..span.end());
        if rest.length > 0 {
            self.parts.push_front((rest, place));
        }
        Ok(bytes)
    }
}
