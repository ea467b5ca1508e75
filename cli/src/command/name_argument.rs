//! Parsers for arguments that are names in the cluster. Like local paths, they need not be UTF-8.

use clap::builder::{OsStringValueParser, TypedValueParser};
use dfs_client::{FileName, NameBytes};

/// Parses a whole name.
pub fn file_name() -> impl TypedValueParser<Value = FileName> {
    OsStringValueParser::new().try_map(FileName::new)
}

/// Parses a whole name, which may have a slash at its end.
pub fn directory_name() -> impl TypedValueParser<Value = FileName> {
    OsStringValueParser::new().try_map(|name| FileName::new(NameBytes::from(name).without_slash()))
}

/// Parses the beginning of names. It must not be empty, because an unset variable would then select everything.
pub fn name_prefix() -> impl TypedValueParser<Value = NameBytes> {
    OsStringValueParser::new()
        .try_map(|prefix| if prefix.is_empty() { Err("a prefix must not be empty") } else { Ok(prefix.into()) })
}
