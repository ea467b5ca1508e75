//! Tests the S3 gateway on real clusters.

mod buckets;
mod copies;
mod encryption;
mod grants;
mod listing;
mod multipart;
mod objects;
mod sandbox;
mod versions;
