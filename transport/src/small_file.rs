//! Reads files that must fit into memory, such as settings, certificates and secrets.
//!
//! A path from an option can lead to an endless device or pipe, so every read has a bound.

use dfs_core::types::unit::ByteCount;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// The size limit. A bundle of all public certificate authorities is about a fiftieth of it.
const BYTES_MAX: u64 = 16 << 20;

/// Reads a whole file.
///
/// # Errors
/// The file cannot be read, or is too large.
pub fn read(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    read_from(File::open(path)?)
}

/// Reads a whole file of text.
///
/// # Errors
/// The file cannot be read, is too large, or is not UTF-8.
pub fn read_text(path: impl AsRef<Path>) -> io::Result<String> {
    read_text_from(File::open(path)?)
}

/// Reads text up to the end of a stream, such as standard input.
///
/// # Errors
/// The stream cannot be read, is too long, or is not UTF-8.
pub fn read_text_from(source: impl Read) -> io::Result<String> {
    String::from_utf8(read_from(source)?)
        .map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "it is not a text file"))
}

fn read_from(source: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    source.take(BYTES_MAX + 1).read_to_end(&mut bytes)?;

    if bytes.len() as u64 > BYTES_MAX {
        let message =
            format!("it is larger than {}, so it is the wrong file", ByteCount(BYTES_MAX));
        return Err(io::Error::new(io::ErrorKind::InvalidData, message));
    }
    Ok(bytes)
}
