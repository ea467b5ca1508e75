//! Files on this machine: the sources of uploads, the targets of downloads, and certificates.

pub mod standard_stream;
