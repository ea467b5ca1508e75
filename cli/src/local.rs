//! Files on this machine: the sources of uploads, the targets of downloads, and certificates.

pub mod base_directory;
pub mod standard_stream;
