//! What a download does about bytes that no replica delivers (docs/internals/copying.md).

use super::fetch::fetch_part;
use super::locations::Locations;
use super::permit::PermitReader;
use super::plan::{FilePart, ReadPlan, split};
use super::target::ReadTarget;
use crate::files::error::ClientError;
use crate::files::transfer::memory::MemoryBudget;
use bytes::Bytes;
use dfs_core::limit::BLOCK_BYTES;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::range::FileSpan;
use std::collections::BTreeMap;

/// Consecutive bytes for which a salvage delivered zeros.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LostRange {
    /// The position of the bytes.
    pub span: FileSpan,
    /// True if a storage node that did not respond may still have them.
    pub is_offline: bool,
}

impl LostRange {
    /// Appends this range to `ranges`, or extends the last one if that is adjacent and alike.
    pub(super) fn append_to(self, ranges: &mut Vec<LostRange>) {
        match ranges.last_mut() {
            Some(last)
                if last.span.end() == self.span.offset && last.is_offline == self.is_offline =>
            {
                last.span.length += self.span.length;
            }
            _ => ranges.push(self),
        }
    }
}

/// Reads each block of a plan separately, and puts zeros in place of the unreadable ones.
///
/// The offsets of the returned ranges count from the start of the plan.
pub(super) async fn salvage_plan(
    reader: PermitReader<'_>,
    plan: &ReadPlan,
    budget: &MemoryBudget,
) -> Result<(Vec<FilePart<Bytes>>, Vec<LostRange>), ClientError> {
    let mut parts = Vec::new();
    let mut lost = Vec::new();
    let mut offset = 0;

    for part in &plan.parts {
        let part = match part {
            FilePart::Data(read) => {
                let (bytes, ranges) =
                    fetch_intact_blocks(reader, read.target, offset, budget).await?;
                lost.extend(ranges);
                FilePart::Data(bytes)
            }
            FilePart::Hole(length) => FilePart::Hole(*length),
        };
        offset += part.length();
        parts.push(part);
    }
    Ok((parts, lost))
}

/// Salvages one part of a plan, which begins `start` bytes into the plan.
async fn fetch_intact_blocks(
    reader: PermitReader<'_>,
    target: ReadTarget,
    start: u64,
    budget: &MemoryBudget,
) -> Result<(Bytes, Vec<LostRange>), ClientError> {
    let PermitReader { client, if_unreadable, .. } = reader;

    // Locate the chunk again, so that outdated locations cannot cause a loss.
    let ReadTarget { inode, blob, index, .. } = target;
    let locations = Locations::of(client, inode, blob, index.group(), 1).await?;
    let mut bytes = Vec::with_capacity(target.part.length as usize);
    let mut lost = Vec::new();

    for part in split(target.part, BLOCK_BYTES) {
        let block = ReadTarget { part, ..target };
        let outcome = match fetch_part(client, block, &locations, budget, if_unreadable).await {
            Err(ClientError::Refused(Refusal::NotPermitted)) => {
                reader.read(&[block]).await.map(|mut parts| parts.swap_remove(0))
            }
            outcome => outcome,
        };

        match outcome {
            Err(ClientError::ChunkUnreadable { .. }) => {
                let span =
                    FileSpan { offset: start + bytes.len() as u64, length: part.length.into() };
                let is_offline = locations
                    .find(index, &BTreeMap::new(), &[])
                    .is_some_and(|mut location| location.exclude(&if_unreadable.offline_nodes()));
                lost.push(LostRange { span, is_offline });
                bytes.resize(bytes.len() + part.length as usize, 0);
            }
            result => bytes.extend_from_slice(&result?),
        }
    }

    assert_eq!(bytes.len(), target.part.length as usize, "later bytes keep their offsets");
    Ok((bytes.into(), lost))
}
