//! The bytes that S3 users have written. Each write has its own, so the bytes that a reader gets name the write.

use crate::check::oracle::ContentId;
use crate::check::verdict::Failure;
use crate::workload::checked_user::{BYTES_ARE_CORRECT, CHUNK_BYTES};
use crate::workload::content::Content;
use crate::world::random::Random;
use bytes::Bytes;
use dfs_core::checksum::Digest;
use dfs_core::name::FileName;
use dfs_core::wire::metadata::{Digests, Etag};
use std::collections::{BTreeMap, BTreeSet};

/// What a key without an object has. A deletion in S3 succeeds in any state, so the history records it as a write of this.
pub const NO_OBJECT: ContentId = 0;

#[derive(Default)]
pub struct Contents {
    ids: BTreeMap<Digest, ContentId>,
    /// The contents that a copy may bring back to a key.
    pub copied: BTreeSet<ContentId>,
    /// The contents that a conditional write has replaced, with their keys.
    pub swapped: BTreeSet<(FileName, ContentId)>,
}

/// The bytes of one write.
#[derive(Clone)]
pub struct Body {
    pub id: ContentId,
    pub bytes: Bytes,
}

impl Contents {
    /// Returns new bytes: mostly those of a small file, and sometimes several chunks.
    pub fn draw(&mut self, random: &mut Random) -> Body {
        let most = if random.chance(200_000) { 3 * u64::from(CHUNK_BYTES) } else { 4_000 };
        self.generate(random.within(16..=most))
    }

    /// Returns new bytes. With fewer than 16, two writes could have the same.
    pub fn generate(&mut self, length: u64) -> Body {
        let mut bytes = vec![0; length as usize];
        Content::new(self.ids.len() as u64, length).fill(0, &mut bytes);
        self.add(bytes.into())
    }

    /// Returns the write that has these bytes, which is a new one unless they are known.
    pub fn add(&mut self, bytes: Bytes) -> Body {
        let next = self.ids.len() as ContentId + 1;
        Body { id: *self.ids.entry(Digest::of(&bytes)).or_insert(next), bytes }
    }

    /// Returns the write that has these bytes. An ETag that a gateway has set must be that of this write.
    pub fn identify(&self, name: &FileName, bytes: &[u8], etag: Option<Etag>) -> Result<ContentId, Failure> {
        let wrong = |what| Failure::correctness(BYTES_ARE_CORRECT, format!("{name} has {} bytes {what}", bytes.len()));
        let id = *self.ids.get(&Digest::of(bytes)).ok_or_else(|| wrong("that nobody has written"))?;
        match etag {
            Some(etag) if etag.parts != Some(0) && etag.digest != digests(id).etag.digest => {
                Err(wrong("with the ETag of others"))
            }
            _ => Ok(id),
        }
    }
}

/// Returns the digests that a gateway reports for a content. The cluster only stores them, so they need not be an MD5.
pub fn digests(id: ContentId) -> Digests {
    Digests { etag: Etag { digest: u128::from(id).to_be_bytes(), parts: None }, checksum: None }
}
