//! The bytes of an object or a part, on their way from the source into an upload.

use crate::server::SILENCE_MAX;
use bytes::Bytes;
use dfs_client::{Source, World};
use dfs_transport::world::ResponseBody;
use md5::{Digest, Md5};
use std::io;
use tokio::time::timeout;

/// Maximum size of the piece that one read returns.
const PIECE_BYTES_MAX: usize = 1 << 20;
/// Larger pieces are hashed on another thread, so that transfers use several cores.
const INLINE_HASH_BYTES_MAX: usize = 64 * 1024;

/// A response's body that computes its MD5 hash. It hashes one piece while it receives the next.
pub struct Body<'w> {
    world: &'w World,
    body: ResponseBody,
    size: u64,
    /// The bytes that were received, but not yet returned.
    received: Bytes,
    /// The last piece, which `md5` does not cover yet.
    unhashed: Bytes,
    md5: Md5,
}

impl<'w> Body<'w> {
    /// Wraps a body that must have `size` bytes.
    pub fn new(world: &'w World, body: ResponseBody, size: u64) -> Body<'w> {
        Body { world, body, size, received: Bytes::new(), unhashed: Bytes::new(), md5: Md5::new() }
    }

    /// Returns the hash of the bytes that were read.
    pub fn md5(self) -> [u8; 16] {
        self.md5.chain_update(self.unhashed).finalize().into()
    }

    /// Returns the next `length` bytes, or fewer at the end.
    ///
    /// They are copied, because each frame would keep a larger buffer of its connection in use.
    async fn receive(&mut self, length: usize) -> io::Result<Bytes> {
        let mut piece = Vec::with_capacity(length);
        while piece.len() < length {
            if self.received.is_empty() {
                let Some(frame) = timeout(SILENCE_MAX, self.body.next()).await?? else { break };
                self.received = frame;
            }
            let taken = self.received.len().min(length - piece.len());
            piece.extend_from_slice(&self.received.split_to(taken));
        }
        Ok(piece.into())
    }
}

impl Source for Body<'_> {
    fn size(&self) -> Option<u64> {
        Some(self.size)
    }

    async fn read(&mut self, max: usize) -> io::Result<Bytes> {
        let hashing = hash(self.world, self.md5.clone(), self.unhashed.clone());
        let (md5, piece) = tokio::try_join!(hashing, self.receive(max.min(PIECE_BYTES_MAX)))?;
        self.md5 = md5;
        self.unhashed = piece.clone();
        Ok(piece)
    }
}

async fn hash(world: &World, md5: Md5, piece: Bytes) -> io::Result<Md5> {
    if piece.len() <= INLINE_HASH_BYTES_MAX {
        return Ok(md5.chain_update(piece));
    }
    world.scope.blocking(move || md5.chain_update(piece)).await.map_err(io::Error::other)
}
