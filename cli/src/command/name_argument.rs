//! Parsers for arguments that are names in the cluster. Like local paths, they need not be UTF-8.

use clap::builder::{OsStringValueParser, TypedValueParser};
use dfs_client::naming::remote_path::{RemotePath, strip_root};
use dfs_client::{FileName, NameBytes};
use dfs_core::wire::metadata::BucketName;
use std::os::unix::ffi::OsStrExt;

/// Parses the full name of a file, taken literally.
pub fn file_name() -> impl TypedValueParser<Value = FileName> {
    OsStringValueParser::new().try_map(FileName::new)
}

/// Parses the path to which something is restored. It is in the same cluster, and is not the root.
pub fn restore_path() -> impl TypedValueParser<Value = RemotePath> {
    OsStringValueParser::new()
        .try_map(|text| RemotePath::parse(text.as_bytes(), |_| false))
        .try_map(|path| match path.name {
            Some(_) => Ok(path),
            None => Err("the name must not be empty or the root"),
        })
}

/// Parses the full name of a directory, with an optional leading `/` or `s3://` and trailing slash.
pub fn directory_name() -> impl TypedValueParser<Value = FileName> {
    any_prefix().try_map(|name| FileName::new(name.without_slash()))
}

/// Parses the name of a bucket, which may also be written as its directory or its `s3://` URL.
pub fn bucket_name() -> impl TypedValueParser<Value = BucketName> {
    any_prefix().try_map(|name| String::from_utf8_lossy(name.without_slash()).parse::<BucketName>())
}

/// Parses a possibly empty prefix of names, with an optional leading `/` or `s3://`.
pub fn any_prefix() -> impl TypedValueParser<Value = NameBytes> {
    OsStringValueParser::new().map(|text| NameBytes::from(strip_root(text.as_bytes())))
}

/// Parses a prefix of names.
///
/// Rejects an empty prefix and the root, so that an unset shell variable cannot select everything.
pub fn name_prefix() -> impl TypedValueParser<Value = NameBytes> {
    any_prefix().try_map(|prefix| {
        if prefix.is_empty() { Err("a prefix must not be empty or the root") } else { Ok(prefix) }
    })
}
