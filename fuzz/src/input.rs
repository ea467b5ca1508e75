//! The input of a fuzz target: bytes that are read as a series of choices.

/// Maximum number of changes in one mutation. After many changes, a decoder refuses the bytes early.
const CHANGES_MAX: usize = 3;
/// Number of bytes from which a message is generated.
const MESSAGE_BYTES: usize = 4096;
/// A text with its length, which is valid as any name or secret.
const WORD: &[u8] = b"\x08anything";
/// A word is at one of the first places of a message. Most messages end before the last of them.
const WORD_PLACES: usize = 32;

/// The choices of one run of a target. After the last byte, every choice is zero.
#[derive(Debug)]
pub struct Input<'b> {
    rest: &'b [u8],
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
        let high = if bound > 256 { self.byte() } else { 0 };
        usize::from(u16::from_be_bytes([high, self.byte()])) % bound
    }

    /// Returns true in about one of `count` cases.
    pub fn one_in(&mut self, count: usize) -> bool {
        self.below(count) == count - 1
    }

    /// Chooses a number that is small, or next to a power of two. Limits and overflows are there.
    pub fn number(&mut self) -> u64 {
        match self.below(4) {
            0 | 1 => self.below(8) as u64,
            2 => (1_u64 << self.below(64)).wrapping_add(self.below(3) as u64).wrapping_sub(1),
            _ => u64::MAX - self.below(2) as u64,
        }
    }

    /// Makes a few changes to an encoding. Its length can change.
    pub fn mutate(&mut self, bytes: &mut Vec<u8>) {
        let before = bytes.clone();
        for _ in 0..=self.below(CHANGES_MAX) {
            self.change(bytes);
        }
        self.has_changed_bytes |= *bytes != before;
    }

    /// Like [`Input::mutate`], for bytes of a fixed length.
    pub fn mutate_in_place(&mut self, bytes: &mut [u8]) {
        let mut changed = bytes.to_vec();
        let had_changed = self.has_changed_bytes;
        self.mutate(&mut changed);
        changed.resize(bytes.len(), 0);
        self.has_changed_bytes = had_changed || changed != bytes;
        bytes.copy_from_slice(&changed);
    }

    pub(crate) fn has_changed_bytes(&self) -> bool {
        self.has_changed_bytes
    }

    /// Turns all but the next `kept` bytes of the input into mostly zeros and ones. In postcard, these are valid as tags, flags
    /// and lengths. Two places get a word, because names and secrets must be text.
    pub(crate) fn take_small_bytes_after(&mut self, kept: usize) -> Vec<u8> {
        let unchanged_below = self.byte() / 2;
        let word_places = [(); 2].map(|()| self.below(WORD_PLACES));
        let (kept, taken) = self.rest.split_at(kept.min(self.rest.len()));
        self.rest = kept;
        let mut bytes = Vec::new();
        for (place, pair) in taken.as_chunks().0.iter().enumerate() {
            match *pair {
                _ if word_places.contains(&place) => bytes.extend(WORD),
                [choice, byte] if choice < unchanged_below / 4 => bytes.push(byte),
                [choice, byte] if choice < unchanged_below => bytes.push(byte % 32),
                [_, byte] => bytes.push(byte % 2),
            }
        }
        bytes.resize(MESSAGE_BYTES, 0);
        bytes
    }

    fn byte(&mut self) -> u8 {
        self.rest.split_off_first().copied().unwrap_or(0)
    }

    fn change(&mut self, bytes: &mut Vec<u8>) {
        if bytes.is_empty() {
            return bytes.push(self.byte());
        }
        let at = self.below(bytes.len().min(1 << 16));
        let end = bytes.len().min(at + 1 + self.below(16));
        let overwrite = |bytes: &mut [u8], new: &[u8]| bytes.iter_mut().zip(new).for_each(|(old, new)| *old = *new);
        match self.below(10) {
            0 | 1 => bytes[at] ^= 1 << self.below(8),
            2 => bytes[at] = self.byte(),
            3 => overwrite(&mut bytes[at - at % 4..], &self.number().to_le_bytes()[..4]),
            4 => overwrite(&mut bytes[at..], &self.number().to_le_bytes()),
            5 | 6 => {
                let varint = postcard::to_stdvec(&self.number()).expect("a number can be encoded");
                bytes.splice(at..=at, varint);
            }
            7 => drop(bytes.drain(at..end)),
            8 => {
                let repeated = bytes[at..end].to_vec();
                bytes.splice(at..at, repeated);
            }
            _ => bytes.truncate(at),
        }
    }
}
