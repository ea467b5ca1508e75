//! The files in which a storage node keeps what its leader signed: the revocation list and the
//! roster.
//!
//! Each file contains a CRC32C (little-endian) of the rest, a version byte, and the signed content
//! encoded with postcard. It is always replaced as a whole. All functions block the thread.

use crate::disk::{Disk, if_exists};
use dfs_core::format::encoding;
use dfs_core::types::checksum::crc32c;
use dfs_core::wire::membership::SignedRevocations;
use dfs_core::wire::metadata::SignedRoster;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::{self, IoSlice};

const PATH: &str = "revocations";
const ROSTER: &str = "roster";
const VERSION: u8 = 1;
/// Maximum size of a valid file, about ten times that of the largest possible revocation list.
const BYTES_MAX: u64 = 64 << 20;

/// Reads the pages of the revocation list. Returns no pages if the file does not exist.
///
/// # Errors
/// [`io::ErrorKind::InvalidData`] if the file is damaged, [`io::ErrorKind::Unsupported`] if it has
/// an unknown version, and the errors of the disk.
pub fn load(disk: &dyn Disk) -> io::Result<Vec<SignedRevocations>> {
    read(disk, PATH)
}

/// Reads the roster. Returns `None` if the file does not exist.
///
/// # Errors
/// The same as those of [`load`].
pub fn load_roster(disk: &dyn Disk) -> io::Result<Option<SignedRoster>> {
    read(disk, ROSTER)
}

fn read<T: DeserializeOwned + Default>(disk: &dyn Disk, path: &str) -> io::Result<T> {
    let Some(file) = if_exists(disk.open(path))? else { return Ok(T::default()) };

    let mut bytes = vec![0; file.length()?.min(BYTES_MAX) as usize];
    file.read_at(0, &mut bytes)?;
    decode(path, &bytes)
}

/// Decodes the bytes of the file `path`.
fn decode<T: DeserializeOwned>(path: &str, bytes: &[u8]) -> io::Result<T> {
    let damaged = || io::Error::new(io::ErrorKind::InvalidData, "the file is damaged");
    let (checksum, content) = bytes.split_first_chunk().ok_or_else(damaged)?;
    if u32::from_le_bytes(*checksum) != crc32c(content) {
        return Err(damaged());
    }

    match content.split_first().ok_or_else(damaged)? {
        (&VERSION, rest) => encoding::decode(rest).map_err(|_| damaged()),
        (version, _) => Err(io::Error::new(
            io::ErrorKind::Unsupported,
            format!(
                "the file `{path}` has version {version}, which this build does not support; use \
                 the build that wrote it"
            ),
        )),
    }
}

/// Replaces the stored revocation list atomically and durably.
///
/// # Errors
/// The errors of the disk.
pub fn save(disk: &dyn Disk, pages: &[SignedRevocations]) -> io::Result<()> {
    replace(disk, PATH, &pages)
}

/// Replaces the stored roster atomically and durably.
///
/// # Errors
/// The errors of the disk.
pub fn save_roster(disk: &dyn Disk, roster: &SignedRoster) -> io::Result<()> {
    replace(disk, ROSTER, &Some(roster))
}

fn replace(disk: &dyn Disk, path: &str, value: &impl Serialize) -> io::Result<()> {
    let content = encoding::encode_after(&[VERSION], value);
    let unfinished = format!("{path}.tmp");

    let file = disk.open_or_create(&unfinished)?;
    file.set_length(0)?;
    file.write_at(0, &[IoSlice::new(&crc32c(&content).to_le_bytes()), IoSlice::new(&content)])?;
    file.sync_data()?;

    disk.rename(&unfinished, path)?;
    disk.sync_directory("")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::directory::DirectoryDisk;
    use dfs_core::model::Revoked;
    use dfs_core::wire::membership::{CertifiedSignature, SavedRevocation};

    #[test]
    fn pages_are_read_as_they_were_saved_and_damage_is_noticed() {
        let directory = tempfile::tempdir().unwrap();
        let disk = DirectoryDisk::open(directory.path()).unwrap();
        assert_eq!(load(&disk).unwrap(), []);

        let signature = CertifiedSignature { chain: vec![vec![1]], bytes: vec![2] };
        let entries = vec![SavedRevocation::Plain(Revoked::User("bob".to_owned()))];
        let pages = [SignedRevocations { entries, sealed: vec![3], signature }];
        save(&disk, &pages).unwrap();
        assert_eq!(load(&disk).unwrap(), pages);

        // Flipping a bit in any byte, or cutting the file short anywhere, makes decoding fail.
        let bytes = std::fs::read(directory.path().join(PATH)).unwrap();
        for offset in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[offset] ^= 1;
            for bytes in [&damaged[..], &bytes[..offset]] {
                let error = decode::<Vec<SignedRevocations>>(PATH, bytes).unwrap_err();
                assert_eq!(error.kind(), io::ErrorKind::InvalidData);
            }
        }
    }

    #[test]
    fn a_later_version_is_not_taken_for_damage() {
        let content = [VERSION + 1, 0];
        let bytes = [&crc32c(&content).to_le_bytes()[..], &content].concat();
        let error = decode::<Vec<SignedRevocations>>(PATH, &bytes).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::Unsupported);
    }
}
