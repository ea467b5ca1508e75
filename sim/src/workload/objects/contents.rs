//! The contents that S3 users have written.
//!
//! Each write has unique bytes, so a read's result identifies the write that it saw.

use crate::check::oracle::ContentId;
use crate::check::verdict::Failure;
use crate::workload::checked_user::{BYTES_ARE_CORRECT, CHUNK_BYTES};
use crate::workload::content::Content;
use crate::world::random::Random;
use bytes::Bytes;
use dfs_core::types::checksum::Digest;
use dfs_core::types::name::FileName;
use dfs_core::wire::metadata::{Digests, Etag};
use std::collections::{BTreeMap, BTreeSet};

/// The content id of a key that has no object.
///
/// An S3 delete succeeds whether or not the object exists, so the history records it as a write of
/// this id.
pub const NO_OBJECT: ContentId = 0;

/// Generates unique contents, and identifies them when they are read.
#[derive(Default)]
pub struct Contents {
    ids: BTreeMap<Digest, ContentId>,
    /// The contents that were the source of a copy, and can therefore reappear at a key.
    pub copied: BTreeSet<ContentId>,
    /// Each key and content for which a compare-and-swap has succeeded.
    pub swapped: BTreeSet<(FileName, ContentId)>,
}

/// The bytes of one write.
#[derive(Clone)]
pub struct Body {
    pub id: ContentId,
    pub bytes: Bytes,
}

impl Contents {
    /// Generates a new body of random length: usually small, and sometimes several chunks.
    pub fn draw(&mut self, random: &mut Random) -> Body {
        let length_max = if random.chance(200_000) { 3 * u64::from(CHUNK_BYTES) } else { 4_000 };
        self.generate(random.within(16..=length_max))
    }

    /// Generates a new body. `length` must be at least 16, or two bodies could be equal.
    pub fn generate(&mut self, length: u64) -> Body {
        let mut bytes = vec![0; length as usize];
        Content::new(self.ids.len() as u64, length).fill(0, &mut bytes);
        self.add(bytes.into())
    }

    /// Registers `bytes` as a body. Bytes that are already known keep their id.
    pub fn add(&mut self, bytes: Bytes) -> Body {
        // Ids start at 1, because 0 stands for a key without an object.
        let next_id = self.ids.len() as ContentId + 1;
        Body { id: *self.ids.entry(Digest::of(&bytes)).or_insert(next_id), bytes }
    }

    /// Returns the id of the write that produced `bytes`.
    ///
    /// Fails if no write did, or if a gateway set `etag` and it belongs to a different write.
    pub fn identify(
        &self,
        name: &FileName,
        bytes: &[u8],
        etag: Option<Etag>,
    ) -> Result<ContentId, Failure> {
        let failure = |problem| {
            Failure::correctness(
                BYTES_ARE_CORRECT,
                format!("{name} has {} bytes {problem}", bytes.len()),
            )
        };
        let id =
            *self.ids.get(&Digest::of(bytes)).ok_or_else(|| failure("that were never written"))?;

        match etag {
            // An ETag with zero parts is a digest of the revision, and does not come from a
            // gateway.
            Some(etag) if etag.parts != Some(0) && etag.digest != digests(id).etag.digest => {
                Err(failure("with another write's ETag"))
            }
            _ => Ok(id),
        }
    }
}

/// Returns the digests that a gateway reports for a content.
///
/// The cluster stores them without verifying them, so the id can replace a real MD5.
pub fn digests(id: ContentId) -> Digests {
    Digests { etag: Etag { digest: u128::from(id).to_be_bytes(), parts: None }, checksum: None }
}
