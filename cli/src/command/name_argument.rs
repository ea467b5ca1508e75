//! Parsers for arguments that are names in the cluster. Like local paths, they need not be UTF-8.

use clap::builder::{OsStringValueParser, TypedValueParser};
use dfs_client::{FileName, NameBytes};

/// Parses the full name of a file.
pub fn file_name() -> impl TypedValueParser<Value = FileName> {
    OsStringValueParser::new().try_map(FileName::new)
}

/// Parses the full name of a directory, with an optional trailing slash.
pub fn directory_name() -> impl TypedValueParser<Value = FileName> {
    OsStringValueParser::new().try_map(|name| FileName::new(NameBytes::from(name).without_slash()))
}

/// Parses a prefix of names.
///
/// Rejects an empty prefix, so that an unset shell variable cannot select everything.
pub fn name_prefix() -> impl TypedValueParser<Value = NameBytes> {
    OsStringValueParser::new().try_map(|prefix| {
        if prefix.is_empty() { Err("a prefix must not be empty") } else { Ok(prefix.into()) }
    })
}
