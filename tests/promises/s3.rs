//! Tests the S3 gateway on real clusters.

mod api;
mod buckets;
mod clients;
mod commands;
mod copies;
mod grants;
mod guard;
mod keepers;
mod late;
mod lenient;
mod listing;
mod multipart;
mod objects;
mod server;
mod uploads;
mod users;
mod versions;
