//! Streams the bytes of an object as a response body.

use crate::error;
use crate::limit::PIECE_BYTES;
use crate::memory::TransferPermit;
use bytes::Bytes;
use dfs_client::FileReader;
use dfs_transport::world::OwnedTask;
use futures_util::Stream;
use s3s::dto::StreamingBlob;
use s3s::stream::{ByteStream, RemainingLength};
use s3s::{S3Error, S3ErrorCode, S3Result, StdError};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

/// Returns a response body that streams the bytes of `reader`.
///
/// It waits for the first piece, so an unreadable object still gets an S3 error response. If a
/// later read fails, the server closes the connection before it has sent `Content-Length` bytes.
///
/// `revocation` is a task that completes if the access key is revoked, which aborts the download.
pub(crate) async fn response_body(
    mut reader: FileReader,
    permit: TransferPermit,
    revocation: Option<OwnedTask<S3Error>>,
) -> S3Result<StreamingBlob> {
    let first = reader.next_up_to(PIECE_BYTES).await.map_err(error::of_client)?;
    Ok(StreamingBlob::new(ObjectBytes { first, reader, permit, revocation }))
}

struct ObjectBytes {
    /// The piece that was read before the response began, until it is sent.
    first: Option<Bytes>,
    reader: FileReader,
    permit: TransferPermit,
    /// A task that completes with an error if the request's access key is revoked.
    revocation: Option<OwnedTask<S3Error>>,
}

/// Keeps the memory of a transfer reserved while a piece waits for a slow client.
struct ReservedPiece {
    bytes: Bytes,
    _permit: TransferPermit,
}

impl AsRef<[u8]> for ReservedPiece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Stream for ObjectBytes {
    type Item = Result<Bytes, StdError>;

    /// Returns the object's next bytes, or an error if the request's access key was revoked.
    ///
    /// Each piece keeps the download's memory reserved until the piece is dropped.
    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        // The `revocation` task watches the access key. It returns the error to send once the key
        // is revoked.
        if let Some(task) = &mut self.revocation
            && let Poll::Ready(outcome) = Pin::new(task).poll(cx)
        {
            self.revocation = None;
            let error = outcome.unwrap_or_else(|_| S3ErrorCode::ServiceUnavailable.into());
            return Poll::Ready(Some(Err(error.into())));
        }

        // `first` is the piece that was read ahead, before the response began.
        let next = match self.first.take() {
            Some(first) => Ok(Some(first)),
            None => ready!(pin!(self.reader.next_up_to(PIECE_BYTES)).poll(cx)),
        };
        let next = next.inspect_err(
            |error| tracing::warn!(%error, "a read failed; breaking the connection"),
        )?;

        Poll::Ready(next.map(|bytes| {
            Ok(Bytes::from_owner(ReservedPiece { bytes, _permit: self.permit.clone() }))
        }))
    }
}

impl ByteStream for ObjectBytes {
    /// Returns the number of unsent bytes: the prefetched `first` piece plus the unread rest.
    fn remaining_length(&self) -> RemainingLength {
        RemainingLength::new_exact(
            self.first.as_ref().map_or(0, Bytes::len) + self.reader.remaining() as usize,
        )
    }
}
