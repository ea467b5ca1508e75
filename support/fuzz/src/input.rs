//! The input of a fuzz target: bytes that are read as a series of choices.

/// The most changes in one mutation. With more, decoders would reject the bytes too early.
const CHANGES_MAX: usize = 3;
/// Number of bytes from which a message is generated.
const MESSAGE_BYTES: usize = 4096;
/// A length-prefixed string that is valid as any name or secret.
const WORD: &[u8] = b"\x08anything";
/// [`WORD`] is placed within this many leading positions, because most messages are shorter.
const WORD_POSITIONS: usize = 32;
/// The largest bound that [`Input::below`] supports.
const BOUND_MAX: usize = 1 << 16;
/// The most bytes that one change deletes or duplicates.
const RANGE_BYTES_MAX: usize = 16;

/// Turns a fuzzer's bytes into choices. Once the bytes run out, every choice is zero.
#[derive(Debug)]
pub struct Input<'b> {
    /// The bytes that are not consumed yet.
    rest: &'b [u8],
    /// True once a mutation has actually changed an encoding.
    has_changed_bytes: bool,
}

impl<'b> Input<'b> {
    /// Creates an input from the bytes of a fuzzer.
    #[must_use]
    pub fn new(bytes: &'b [u8]) -> Input<'b> {
        Input { rest: bytes, has_changed_bytes: false }
    }

    /// Chooses a number below `bound`, which must be from 1 to 65,536.
    pub fn below(&mut self, bound: usize) -> usize {
        // Consume a second input byte only if one byte cannot cover the range.
        let high = if bound > 256 { self.byte() } else { 0 };
        usize::from(u16::from_be_bytes([high, self.byte()])) % bound
    }

    /// Returns true in about one of `count` cases.
    pub fn one_in(&mut self, count: usize) -> bool {
        // Compare with the highest value, so that an exhausted input, which yields zeros, gives
        // false.
        self.below(count) == count - 1
    }

    /// Chooses a number that is small or next to a power of two, to hit limits and overflows.
    pub fn number(&mut self) -> u64 {
        match self.below(4) {
            0 | 1 => self.below(8) as u64,
            // A power of two, plus -1, 0 or 1.
            2 => (1_u64 << self.below(64)).wrapping_add(self.below(3) as u64).wrapping_sub(1),
            _ => u64::MAX - self.below(2) as u64,
        }
    }

    /// Makes a few changes to an encoding. Its length can change.
    pub fn mutate(&mut self, bytes: &mut Vec<u8>) {
        let original = bytes.clone();
        for _ in 0..=self.below(CHANGES_MAX) {
            self.change(bytes);
        }
        self.has_changed_bytes |= *bytes != original;
    }

    /// Makes a few changes to `bytes`, then truncates or zero-pads the result to the original
    /// length.
    pub fn mutate_in_place(&mut self, bytes: &mut [u8]) {
        let mut copy = bytes.to_vec();
        let had_changed_bytes = self.has_changed_bytes;
        self.mutate(&mut copy);
        copy.resize(bytes.len(), 0);

        // Compare again, because restoring the length may have undone the mutation.
        self.has_changed_bytes = had_changed_bytes || copy != bytes;
        bytes.copy_from_slice(&copy);
    }

    pub(crate) fn has_changed_bytes(&self) -> bool {
        self.has_changed_bytes
    }

    /// Generates bytes that are likely to decode as a postcard message.
    ///
    /// It uses up the input, except for `kept_bytes` bytes that stay available for later choices.
    ///
    /// The result is mostly zeros and ones, which postcard accepts as tags, flags and lengths. Two
    /// positions get [`WORD`], because names and secrets must be text.
    pub(crate) fn take_small_bytes_after(&mut self, kept_bytes: usize) -> Vec<u8> {
        // The higher this threshold, the more bytes can be larger than 1.
        let threshold = self.byte() / 2;
        let word_positions = [self.below(WORD_POSITIONS), self.below(WORD_POSITIONS)];

        let (remainder, source) = self.rest.split_at(kept_bytes.min(self.rest.len()));
        self.rest = remainder;

        // Read the source in pairs: the first byte chooses how far the second one is reduced.
        let mut bytes = Vec::new();
        for (position, pair) in source.as_chunks().0.iter().enumerate() {
            match *pair {
                _ if word_positions.contains(&position) => bytes.extend(WORD),
                [choice, byte] if choice < threshold / 4 => bytes.push(byte),
                [choice, byte] if choice < threshold => bytes.push(byte % 32),
                [_, byte] => bytes.push(byte % 2),
            }
        }

        bytes.resize(MESSAGE_BYTES, 0);
        bytes
    }

    fn byte(&mut self) -> u8 {
        self.rest.split_off_first().copied().unwrap_or(0)
    }

    /// Applies one change, which the input chooses, to `bytes`.
    fn change(&mut self, bytes: &mut Vec<u8>) {
        if bytes.is_empty() {
            bytes.push(self.byte());
            return;
        }

        let offset = self.below(bytes.len().min(BOUND_MAX));
        let end = bytes.len().min(offset + 1 + self.below(RANGE_BYTES_MAX));

        match self.below(10) {
            // Flip a bit, or replace a byte.
            0 | 1 => bytes[offset] ^= 1 << self.below(8),
            2 => bytes[offset] = self.byte(),
            // Write a boundary value: as an aligned `u32`, as a `u64`, or as a varint.
            3 => overwrite(&mut bytes[offset - offset % 4..], &self.number().to_le_bytes()[..4]),
            4 => overwrite(&mut bytes[offset..], &self.number().to_le_bytes()),
            5 | 6 => {
                let varint = postcard::to_vec(&self.number()).expect("a number can be encoded");
                bytes.splice(offset..=offset, varint);
            }
            // Delete a range, duplicate it, or cut off the tail.
            7 => drop(bytes.drain(offset..end)),
            8 => {
                let duplicate = bytes[offset..end].to_vec();
                bytes.splice(offset..offset, duplicate);
            }
            _ => bytes.truncate(offset),
        }
    }
}

/// Overwrites the start of `target` with as much of `source` as fits.
fn overwrite(target: &mut [u8], source: &[u8]) {
    let length = target.len().min(source.len());
    target[..length].copy_from_slice(&source[..length]);
}
