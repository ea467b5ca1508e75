//! Recovers a data chunk from damaged replicas and shards, block by block. See
//! docs/internals/copying.md.
//!
//! Damage usually affects a single 64 KiB block. Each block is therefore read from any replica of
//! the chunk that still has it, or decoded from the same block of any four other shards.
//!
//! [`Salvage`] only chooses and decodes. Its caller reads the blocks, and verifies both the inputs
//! and the result against the metadata's checksums.

use super::{DATA_SHARDS, SHARDS, Stripe, decode};
use crate::limit::BLOCK_BYTES;
use std::ops::Range;

/// The recovery of a range of one data chunk. It keeps at most one block per shard in memory.
#[derive(Debug)]
pub struct Salvage {
    stripe: Stripe,
    /// The shard number of the chunk.
    target: usize,
    /// The bytes that are still to be recovered. The current block is at their start.
    remainder: Range<u32>,
    replicas: Vec<SourceReplica>,
    /// The current block of each shard, once it was read.
    inputs: [Option<Vec<u8>>; SHARDS],
}

/// A replica of the chunk, or of another shard of its stripe.
#[derive(Debug)]
struct SourceReplica {
    shard: usize,
    /// The replica is not read for blocks that start before this offset.
    usable_from: u32,
}

/// What the caller of a [`Salvage`] must do next.
#[derive(Debug, PartialEq, Eq)]
pub enum SalvageStep {
    /// Run these reads, and pass each result to [`Salvage::handle_read`].
    Read(Vec<BlockRead>),
    /// Append this block to the result.
    Recovered(Vec<u8>),
    /// Stop: the whole range is recovered.
    Finished,
    /// Stop: a block can be neither read nor decoded.
    Lost {
        /// The offset of the block in the chunk, in bytes.
        offset: u32,
    },
}

/// The read of one block from one replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockRead {
    /// The replica's position in the list that [`Salvage::new`] received.
    pub replica: usize,
    /// The block's bytes in the shard.
    pub span: Range<u32>,
}

/// How much of a replica a failed read rules out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadFault {
    /// The block is damaged, or the disk cannot read it. Other blocks may be intact.
    Block,
    /// The replica is missing, or its node does not respond.
    Replica,
}

impl Salvage {
    /// Starts to recover the whole blocks in `range` of the data shard `target`.
    ///
    /// `replicas` has the shard number of each replica that may be read, the preferred ones first.
    /// For a chunk without parity, use [`Stripe::of_one_chunk`].
    #[must_use]
    pub fn new(
        stripe: Stripe,
        target: usize,
        range: Range<u32>,
        replicas: impl IntoIterator<Item = usize>,
    ) -> Salvage {
        let replicas =
            replicas.into_iter().map(|shard| SourceReplica { shard, usable_from: 0 }).collect();
        Salvage { stripe, target, remainder: range, replicas, inputs: Default::default() }
    }

    /// Returns the next step. All reads of the previous step must have been handled.
    pub fn next_step(&mut self) -> SalvageStep {
        if self.remainder.is_empty() {
            return SalvageStep::Finished;
        }

        // Prefer the chunk's own replicas, which need one read instead of four.
        if let Some(block) = self.inputs[self.target].take() {
            return self.finish_block(block);
        }
        if let Some(read) = self.next_read(self.target) {
            return SalvageStep::Read(vec![read]);
        }

        // A shard that ends before this block counts as zeros, even if it is lost.
        let offset = self.remainder.start;
        for shard in (0..DATA_SHARDS).filter(|shard| self.stripe.length(*shard) <= offset) {
            self.inputs[shard] = Some(Vec::new());
        }

        let shortfall = DATA_SHARDS.saturating_sub(self.inputs.iter().flatten().count());
        if shortfall == 0 {
            let inputs = self.inputs.each_ref().map(Option::as_deref);
            let block = decode(self.stripe, inputs, self.target, self.span(self.target).len());
            return block.map_or(SalvageStep::Lost { offset }, |block| self.finish_block(block));
        }

        let unread_shards = (0..SHARDS).filter(|shard| self.inputs[*shard].is_none());
        let mut reads: Vec<_> = unread_shards.filter_map(|shard| self.next_read(shard)).collect();
        if reads.len() < shortfall {
            return SalvageStep::Lost { offset };
        }
        reads.sort_by_key(|read| read.replica);
        reads.truncate(shortfall);
        SalvageStep::Read(reads)
    }

    /// Records the verified bytes of a read, or its failure.
    pub fn handle_read(&mut self, read: &BlockRead, outcome: Result<Vec<u8>, ReadFault>) {
        let replica = &mut self.replicas[read.replica];
        match outcome {
            Ok(block) => self.inputs[replica.shard] = Some(block),
            Err(ReadFault::Block) => replica.usable_from = read.span.start + BLOCK_BYTES,
            Err(ReadFault::Replica) => replica.usable_from = u32::MAX,
        }
    }

    /// Returns a read of the current block of a shard, unless all its replicas have failed.
    fn next_read(&self, shard: usize) -> Option<BlockRead> {
        let span = self.span(shard);
        let is_usable =
            |replica: &SourceReplica| replica.shard == shard && replica.usable_from <= span.start;
        let replica = self.replicas.iter().position(is_usable)?;
        Some(BlockRead { replica, span })
    }

    /// Returns the current block's bytes in a shard.
    fn span(&self, shard: usize) -> Range<u32> {
        let offset = self.remainder.start;
        offset..self.stripe.length(shard).min(offset + BLOCK_BYTES)
    }

    /// Moves on to the next block, and returns the step that delivers the current one.
    fn finish_block(&mut self, block: Vec<u8>) -> SalvageStep {
        self.remainder.start += BLOCK_BYTES;
        self.inputs = Default::default();
        SalvageStep::Recovered(block)
    }
}
