//! File contents of any size, which are generated from a seed instead of kept in memory.
//!
//! A [`Content`] defines every byte of a file. A [`ContentSource`] reads the content for an upload.
//! A [`ContentChecker`] compares a download with the content.

use bytes::Bytes;
use dfs_client::{ClientError, FileReader, Source};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use std::io;
use std::time::Duration;

/// Size of a word of the random number generator, in bytes.
const WORD_BYTES: u64 = 4;

/// Maximum number of bytes that one read returns.
const READ_BYTES: usize = 1024 * 1024;

/// Number of bytes that are generated and compared at a time.
const COMPARED_BYTES: usize = 16 * 1024;

/// The content of a test file, generated from a seed.
///
/// Contents with different seeds differ everywhere. With the same seed, a shorter content is a
/// prefix of a longer one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Content {
    pub seed: u64,
    /// Length of the content, in bytes.
    pub length: u64,
}

impl Content {
    pub fn new(seed: u64, length: u64) -> Content {
        Content { seed, length }
    }

    /// Fills `bytes` with the part of the content that starts at `offset`.
    ///
    /// # Panics
    /// If the content ends before `bytes` is full.
    pub fn fill(&self, offset: u64, bytes: &mut [u8]) {
        let end = offset.checked_add(bytes.len() as u64);
        assert!(
            end.is_some_and(|end| end <= self.length),
            "{} bytes at {offset} of {self:?}",
            bytes.len()
        );

        let mut stream = ChaCha8Rng::seed_from_u64(self.seed);
        stream.set_word_pos(u128::from(offset / WORD_BYTES));

        // The generator can only seek to whole words, so copy a partial first word separately.
        let offset_in_word = (offset % WORD_BYTES) as usize;
        let head_length = if offset_in_word == 0 {
            0
        } else {
            bytes.len().min(WORD_BYTES as usize - offset_in_word)
        };
        let (head, rest) = bytes.split_at_mut(head_length);
        if head_length > 0 {
            head.copy_from_slice(
                &stream.next_u32().to_le_bytes()[offset_in_word..offset_in_word + head_length],
            );
        }

        stream.fill_bytes(rest);
    }

    /// Returns a source that uploads this content and knows its size.
    pub fn source(&self) -> ContentSource {
        ContentSource { content: *self, position: 0, has_size: true, fails_at: None, stall: None }
    }

    /// Returns a checker that compares a download with this content.
    pub fn checker(&self) -> ContentChecker {
        self.checker_from(0)
    }

    /// Returns a checker that compares a download with this content, starting at byte `offset`.
    pub fn checker_from(&self, offset: u64) -> ContentChecker {
        ContentChecker { content: *self, position: offset, wrong: None }
    }
}

/// Reads a generated [`Content`] for an upload.
#[derive(Clone, Debug)]
pub struct ContentSource {
    content: Content,
    position: u64,
    has_size: bool,
    /// The offset at which reading fails.
    fails_at: Option<u64>,
    stall: Option<Stall>,
}

/// A pause that a source makes when it has delivered `offset` bytes.
#[derive(Clone, Copy, Debug)]
struct Stall {
    offset: u64,
    time: Duration,
}

impl ContentSource {
    /// Returns the same source without a known size, like a pipe.
    pub fn of_unknown_size(self) -> ContentSource {
        ContentSource { has_size: false, ..self }
    }

    /// Makes the source stall for `time` when it has delivered `offset` bytes.
    pub fn idle_at(self, offset: u64, time: Duration) -> ContentSource {
        ContentSource { stall: Some(Stall { offset, time }), ..self }
    }

    /// Makes reading fail at byte `offset`.
    ///
    /// If that is the end of the content, the read that would detect the end fails.
    pub fn failing_at(self, offset: u64) -> ContentSource {
        ContentSource { fails_at: Some(offset), ..self }
    }
}

impl Source for ContentSource {
    fn size(&self) -> Option<u64> {
        self.has_size.then_some(self.content.length)
    }

    async fn read(&mut self, max: usize) -> io::Result<Bytes> {
        if self.fails_at == Some(self.position) {
            return Err(io::Error::other(format!("the source fails at byte {}", self.position)));
        }
        if let Some(stall) = self.stall.take_if(|stall| stall.offset == self.position) {
            tokio::time::sleep(stall.time).await;
        }

        // Do not read past the offset of a planned failure or stall.
        let stops = self.fails_at.into_iter().chain(self.stall.map(|stall| stall.offset));
        let end = stops.fold(self.content.length, u64::min);
        let length =
            usize::try_from(end - self.position).unwrap_or(usize::MAX).min(max).min(READ_BYTES);

        let mut bytes = vec![0; length];
        self.content.fill(self.position, &mut bytes);
        self.position += length as u64;
        Ok(bytes.into())
    }
}

/// Compares a download with the expected [`Content`].
///
/// The checker continues after a wrong byte, and remembers the first one.
#[derive(Clone, Debug)]
pub struct ContentChecker {
    content: Content,
    position: u64,
    wrong: Option<WrongByte>,
}

/// A downloaded byte that differs from the expected content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("byte {offset} is {found:#04x}; it should be {}", expected_text(*expected))]
pub struct WrongByte {
    pub offset: u64,
    /// The expected byte, or `None` if the content had already ended.
    pub expected: Option<u8>,
    pub found: u8,
}

fn expected_text(expected: Option<u8>) -> String {
    expected.map_or_else(|| "after the end".to_owned(), |byte| format!("{byte:#04x}"))
}

impl ContentChecker {
    /// Returns the offset that the download has reached, or the first wrong byte.
    pub fn verdict(&self) -> Result<u64, WrongByte> {
        self.wrong.map_or(Ok(self.position), Err)
    }

    /// Reads a download to its end and compares every byte.
    pub async fn read(&mut self, mut reader: FileReader) -> Result<(), ClientError> {
        while let Some(bytes) = reader.next().await? {
            self.check(&bytes);
        }
        Ok(())
    }

    /// Compares `bytes` with the next part of the expected content.
    pub fn check(&mut self, bytes: &[u8]) {
        let mut expected = [0; COMPARED_BYTES];
        let remaining_length = usize::try_from(self.content.length.saturating_sub(self.position))
            .unwrap_or(usize::MAX);
        let (comparable_bytes, excess_bytes) = bytes.split_at(remaining_length.min(bytes.len()));

        for actual in comparable_bytes.chunks(COMPARED_BYTES) {
            let expected = &mut expected[..actual.len()];
            self.content.fill(self.position, expected);
            if expected != actual {
                let index =
                    expected.iter().zip(actual).position(|(expected, actual)| expected != actual);
                let index = index.expect("slices of one length that differ do so somewhere");
                let offset = self.position + index as u64;
                let wrong_byte =
                    WrongByte { offset, expected: Some(expected[index]), found: actual[index] };
                self.wrong.get_or_insert(wrong_byte);
            }
            self.position += actual.len() as u64;
        }

        // Any byte after the end of the content is wrong.
        if let Some(actual) = excess_bytes.first() {
            self.wrong.get_or_insert(WrongByte {
                offset: self.position,
                expected: None,
                found: *actual,
            });
            self.position += excess_bytes.len() as u64;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Generates all bytes of a content.
    fn whole(content: Content) -> Vec<u8> {
        let mut bytes = vec![0; content.length as usize];
        content.fill(0, &mut bytes);
        bytes
    }

    /// Reads a source until it ends or fails, and returns the bytes and the final result.
    async fn drain(mut source: ContentSource, max: usize) -> (Vec<u8>, io::Result<()>) {
        let mut content = Vec::new();
        loop {
            match source.read(max).await {
                Ok(bytes) if bytes.is_empty() => return (content, Ok(())),
                Ok(bytes) => content.extend_from_slice(&bytes),
                Err(error) => return (content, Err(error)),
            }
        }
    }

    #[test]
    fn a_content_is_the_same_from_every_offset() {
        let content = Content::new(7, 5000);
        let bytes = whole(content);

        for offset in (0..300).chain([1023, 1024, 4093, 4999, 5000]) {
            for length in [0, 1, 2, 3, 4, 5, 63, 64, 65, 257, 5000 - offset] {
                let length = length.min(5000 - offset);
                let mut part = vec![0; length];
                content.fill(offset as u64, &mut part);
                assert_eq!(part, bytes[offset..offset + length], "{length} bytes at {offset}");
            }
        }
    }

    #[test]
    fn contents_differ_between_seeds_and_offsets() {
        // Compare the seeds 1 and 2 in blocks of 16 bytes. The first block must not recur either.
        let one = whole(Content::new(1, 4096));
        let other = whole(Content::new(2, 4096));
        assert!(one.chunks(16).zip(other.chunks(16)).all(|(one, other)| one != other));
        assert!(one.chunks(16).skip(1).all(|part| part != &one[..16]));

        // The generator must not wrap around, even at the highest offset.
        let mut far = [0; 16];
        Content::new(1, u64::MAX).fill(u64::MAX - 16, &mut far);
        assert_ne!(far, one[..16]);
    }

    #[tokio::test]
    async fn a_source_returns_its_content_in_pieces_of_any_size() {
        for (length, max) in [(0, 10), (1, 10), (1000, 7), (1000, 1000), (3_000_000, usize::MAX)] {
            let content = Content::new(3, length);
            let (bytes, result) = drain(content.source(), max).await;
            assert!(bytes == whole(content) && result.is_ok(), "{length} bytes by {max}");
        }

        assert_eq!(Content::new(3, 9).source().size(), Some(9));
        assert_eq!(Content::new(3, 9).source().of_unknown_size().size(), None);
    }

    #[tokio::test]
    async fn a_failing_source_returns_everything_before_the_failure() {
        let content = Content::new(3, 100);
        for offset in [0, 37, 100] {
            let (bytes, result) = drain(content.source().failing_at(offset), 10).await;
            assert_eq!(bytes, whole(content)[..offset as usize]);
            assert!(result.is_err(), "at {offset}");
        }

        // A failure beyond the end of the 100 bytes is never reached.
        assert!(drain(content.source().failing_at(101), 10).await.1.is_ok());
    }

    #[test]
    fn a_checker_finds_the_first_wrong_byte() {
        let content = Content::new(3, 100_000);
        for offset in [0, 1, COMPARED_BYTES - 1, COMPARED_BYTES, 40_000, 99_999] {
            let mut bytes = whole(content);
            let expected = bytes[offset];
            let found = !bytes[offset];
            bytes[offset] = found;
            // Also damage the last byte, which must not hide the first wrong one.
            bytes[99_999] = !whole(content)[99_999];

            let mut checker = content.checker();
            for part in bytes.chunks(30_001) {
                checker.check(part);
            }

            let wrong = WrongByte { offset: offset as u64, expected: Some(expected), found };
            assert_eq!(checker.verdict(), Err(wrong));
        }
    }

    #[test]
    fn a_checker_counts_correct_bytes_and_finds_extra_ones() {
        let content = Content::new(3, 50_000);
        let mut checker = content.checker();
        assert_eq!(checker.verdict(), Ok(0));

        for part in whole(content).chunks(7_777) {
            checker.check(part);
        }
        assert_eq!(checker.verdict(), Ok(50_000));

        checker.check(b"x");
        assert_eq!(
            checker.verdict(),
            Err(WrongByte { offset: 50_000, expected: None, found: b'x' })
        );
    }
}
