//! Stores the body of a PUT as a whole, or not at all.

use crate::exchange::Exchange;
use crate::failure::Failure;
use crate::files::PARALLEL_CHUNKS;
use axum::body::{Body, BodyDataStream};
use axum::http::header::EXPECT;
use axum::http::request::Parts;
use bytes::Bytes;
use dav_server::fs::OpenOptions;
use dfs_client::{ClientError, ParentCheck, Replace, Revision, Source, UploadRequest, WallTime};
use dfs_core::wire::metadata::{ListEntry, UploadTarget};
use futures_util::StreamExt;
use std::io;
use std::time::Duration;
use tokio::time::timeout;

/// How long a client may send nothing. An outage of a minute can silence TCP for two.
const SILENCE_MAX: Duration = Duration::from_secs(150);
/// How long the rest of a refused body is read.
const DRAIN_MAX: Duration = Duration::from_secs(3);

/// Reads the rest of a refused body for a while, so that its sender gets to see the refusal.
pub async fn drain(head: &Parts, body: Body) {
    // Reading would ask such a client to send the body.
    if !head.headers.contains_key(EXPECT) {
        skip(&mut body.into_data_stream()).await;
    }
}

async fn skip(stream: &mut BodyDataStream) {
    let _ = timeout(DRAIN_MAX, async { while let Some(Ok(_)) = stream.next().await {} }).await;
}

/// Stores the exchange's target. Without a body, as for a LOCK, that is a new and empty file.
pub async fn store(exchange: &Exchange, options: &OpenOptions) -> Result<(), Failure> {
    let (client, request) = (exchange.writer(), &exchange.request);
    let name = request.name()?;
    let is_conditional =
        ["if-match", "if-unmodified-since"].iter().any(|key| request.header(key).is_some())
            || request.header("if").is_some_and(|text| text.contains('['));
    let seen = exchange.target.lock().as_ref().and_then(|entry| Some(entry.file()?.revision()));
    let replace = match seen {
        _ if options.create_new || !options.truncate => Replace::Never,
        Some(_) if is_conditional => Replace::Unchanged,
        _ => Replace::Any,
    };

    let size = request.size().filter(|_| options.truncate);
    let parent = ParentCheck::Exists;
    if let Some(size) = size.filter(|_| request.head.headers.contains_key(EXPECT)) {
        client.check_upload(UploadTarget::Replace(parent.path(name.clone())), size).await?;
    }

    let seconds = request.header("x-oc-mtime").and_then(|text| text.parse::<u32>().ok());
    let modified = seconds.map(|seconds| WallTime(u64::from(seconds) * 1000));
    let upload = UploadRequest {
        parent,
        replace,
        size_hint: size,
        parallel: Some(PARALLEL_CHUNKS),
        ..UploadRequest::new(name.clone(), modified.unwrap_or(exchange.world.wall_clock.now()))
    };
    let mut source = BodySource {
        exchange,
        stream: exchange.upload.lock().take().unwrap_or_default().into_data_stream(),
        piece: Bytes::new(),
        missing_bytes: size.map(i128::from),
        expected: seen.filter(|_| replace == Replace::Unchanged),
        has_ended: false,
    };

    let result = client.upload(&mut source, upload).await;
    skip(&mut source.stream).await;
    *exchange.target.lock() = Some(ListEntry::File(result?).into());
    Ok(())
}

struct BodySource<'e> {
    exchange: &'e Exchange,
    stream: BodyDataStream,
    piece: Bytes,
    /// The announced size, less what has arrived.
    missing_bytes: Option<i128>,
    /// The revision that has met the request's conditions.
    expected: Option<Revision>,
    has_ended: bool,
}

impl BodySource<'_> {
    /// Checks that the body is whole, and that the file may still be replaced.
    async fn finish(&mut self) -> Result<(), Failure> {
        let (exchange, name) = (self.exchange, self.exchange.request.name()?);
        if self.missing_bytes.is_some_and(|bytes| bytes != 0) {
            return Err(Failure::malformed("the body does not have the announced size"));
        }

        // The upload has already noted a revision to replace. So if this one matches, that did too.
        if let Some(expected) = self.expected {
            let entry = exchange.client.tree().find(name.clone()).await?;
            let is_same =
                matches!(entry, Some(ListEntry::File(file)) if file.revision() == expected);
            is_same.ok_or_else(|| ClientError::Replaced { name: name.clone() })?;
        }
        Ok(())
    }
}

impl Source for &mut BodySource<'_> {
    /// Hides the size. The client would otherwise keep a broken upload, in order to resume it.
    fn size(&self) -> Option<u64> {
        None
    }

    async fn read(&mut self, max: usize) -> io::Result<Bytes> {
        while self.piece.is_empty() && !self.has_ended {
            if let Some(piece) = timeout(SILENCE_MAX, self.stream.next()).await? {
                self.piece = piece.map_err(io::Error::other)?;
                self.missing_bytes =
                    self.missing_bytes.map(|bytes| bytes - self.piece.len() as i128);
            } else if let Err(failure) = self.finish().await {
                self.exchange.fail(failure);
                return Err(io::ErrorKind::InvalidInput.into());
            } else {
                self.has_ended = true;
            }
        }
        Ok(self.piece.split_to(max.min(self.piece.len())))
    }
}
