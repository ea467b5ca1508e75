//! The encrypted parts of a backup. See docs/internals/storage.md.
//!
//! The leader seals each page of the snapshot and each command before it sends them. Storage nodes
//! and `meta backup` store and check them without a key, and only a recovery opens them.
//!
//! | sealed part | bytes |
//! |---|---|
//! | [`MARKER`] | 1 |
//! | the length of the public fields | 1 |
//! | public fields, little-endian | 4 for a page, 25 for a command |
//! | salt, number, tag | 36 |
//! | ciphertext | as many as the plain page or log entry |
//!
//! The tag covers all bytes before the salt. A page's public field is its number of pairs. Those
//! of a command are its log index, its leader's random id, its time, and 1 if it changes anything.

use crate::key_value::Pairs;
use crate::raft::codec::{self, CodecError};
use crate::raft::log_store::{decode_entry, encode_entry};
use crate::raft::snapshot::{FRAME_HEADER_BYTES, PAGE, SEALED_PAGE, decode_frame, encode_frame};
use crate::raft::types::{LogEntry, Payload};
use dfs_core::model::encryption::{EncryptionKey, Seal};
use dfs_core::types::time::WallTime;
use dfs_metadata::{Command, Entry};
use dfs_transport::cipher::{Purpose, Sealer, open_message};
use std::io;

/// The first byte of a sealed part. A plain log entry begins with its version, which is lower.
const MARKER: u8 = u8::MAX;
/// The number of bytes that sealing adds to a page of a snapshot.
pub(super) const PAGE_OVERHEAD_BYTES: u64 = 2 + 4 + Seal::BYTES as u64;

fn seal(sealer: &mut Sealer, fields: &[u8], plain: Vec<u8>) -> Vec<u8> {
    let length = u8::try_from(fields.len()).expect("a part has few public fields");
    let mut part = [&[MARKER, length], fields].concat();
    part.extend(sealer.seal_message(&part, plain));
    part
}

/// Splits a sealed part after its public fields. Returns `None` if `part` is not one.
fn split(part: &[u8]) -> Option<(&[u8], &[u8])> {
    let &[MARKER, length, ..] = part else { return None };
    part.split_at_checked(2 + usize::from(length)).filter(|(_, rest)| rest.len() >= Seal::BYTES)
}

/// Decrypts a sealed part.
pub(in crate::raft) fn open(
    key: Option<EncryptionKey>,
    part: &[u8],
) -> Result<Vec<u8>, CodecError> {
    let (key, (public, sealed)) = key.zip(split(part)).ok_or(CodecError::Damaged)?;
    open_message(&key, Purpose::Backup, public, sealed).ok_or(CodecError::Damaged)
}

/// Seals the pages among a snapshot's encoded `frames`. The other frames contain no names.
pub(super) fn seal_frames(sealer: &mut Sealer, mut frames: &[u8]) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    while let Some(&kind) = frames.get(FRAME_HEADER_BYTES - 1) {
        let payload = decode_frame(kind, frames).ok_or(CodecError::Damaged)?;
        let (frame, rest) = frames.split_at(FRAME_HEADER_BYTES + payload.len());
        frames = rest;

        if kind == PAGE {
            let pair_count = codec::decode::<Pairs>(payload)?.len() as u32;
            let part = seal(sealer, &pair_count.to_le_bytes(), payload.to_vec());
            bytes.extend(encode_frame(SEALED_PAGE, &part)?);
        } else {
            bytes.extend(frame);
        }
    }
    Ok(bytes)
}

/// Returns the number of key-value pairs in a sealed page.
pub(super) fn pair_count(part: &[u8]) -> Result<u64, CodecError> {
    let count = split(part).and_then(|(public, _)| public[2..].try_into().ok());
    Ok(u32::from_le_bytes(count.ok_or(CodecError::Damaged)?).into())
}

/// Encodes a log entry for a backup, and seals it if it has a command.
pub(super) fn seal_entry(sealer: &mut Sealer, entry: &LogEntry) -> Vec<u8> {
    let Payload::Normal(command) = &entry.payload else { return encode_entry(entry) };

    let fields = [
        &entry.log_id.index.to_le_bytes()[..],
        &command.leadership.0.to_le_bytes(),
        &command.wall_time.0.to_le_bytes(),
        &[is_change(&entry.payload).into()],
    ];
    seal(sealer, &fields.concat(), encode_entry(entry))
}

/// Returns the bytes of an encoded log entry that are the same each time a leader sends it.
///
/// The public fields identify a sealed command, because a leader writes each index only once.
pub(super) fn stable_bytes(entry: &[u8]) -> &[u8] {
    split(entry).map_or(entry, |(public, _)| public)
}

fn is_change(payload: &Payload) -> bool {
    !matches!(payload, Payload::Blank | Payload::Normal(Entry { command: Command::Tick(_), .. }))
}

/// A log entry of a backup, with the facts that need no key.
pub(super) struct BackupEntry {
    pub index: u64,
    /// When the leader wrote the command. `None` if the entry has none.
    pub command_time: Option<WallTime>,
    /// False if the entry at most advances the cluster time.
    pub is_change: bool,
    pub content: EntryContent,
}

#[allow(clippy::large_enum_variant, reason = "a box would cost an allocation per entry")]
pub(super) enum EntryContent {
    Plain(LogEntry),
    Sealed(Vec<u8>),
}

impl BackupEntry {
    /// Decodes a plain or a sealed log entry.
    pub(super) fn decode(bytes: &[u8]) -> Result<BackupEntry, CodecError> {
        let Some((public, _)) = split(bytes) else {
            let entry = decode_entry(bytes)?;
            return Ok(BackupEntry {
                index: entry.log_id.index,
                command_time: match &entry.payload {
                    Payload::Normal(command) => Some(command.wall_time),
                    _ => None,
                },
                is_change: is_change(&entry.payload),
                content: EntryContent::Plain(entry),
            });
        };

        let (&[index, _leadership, time], &[is_change]) = public[2..].as_chunks::<8>() else {
            return Err(CodecError::Damaged);
        };
        Ok(BackupEntry {
            index: u64::from_le_bytes(index),
            command_time: Some(WallTime(u64::from_le_bytes(time))),
            is_change: is_change == 1,
            content: EntryContent::Sealed(bytes.to_vec()),
        })
    }

    /// Returns the log entry, and decrypts it if it is sealed. With a key, a command must be.
    pub(super) fn open(self, key: Option<EncryptionKey>) -> Result<LogEntry, CodecError> {
        match self.content {
            EntryContent::Plain(_) if key.is_some() && self.command_time.is_some() => {
                Err(CodecError::Damaged)
            }
            EntryContent::Plain(entry) => Ok(entry),
            EntryContent::Sealed(part) => decode_entry(&open(key, &part)?),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::state_machine::tests::entry;
    use dfs_metadata::Tick;
    use dfs_transport::world::World;

    #[tokio::test]
    async fn an_encrypted_backup_accepts_only_sealed_commands() {
        let key = EncryptionKey([6; 32]);
        let mut sealer = Sealer::new(&key, Purpose::Backup, &World::production("test").entropy);
        let command = entry(2, Tick);
        let opens = |bytes: &[u8], key| BackupEntry::decode(bytes).unwrap().open(key).is_ok();

        let sealed = seal_entry(&mut sealer, &command);
        assert!(opens(&sealed, Some(key)) && !opens(&sealed, None));
        let plain = encode_entry(&command);
        assert!(opens(&plain, None) && !opens(&plain, Some(key)));
    }
}
