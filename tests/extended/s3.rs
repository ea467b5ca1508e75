//! Tests the S3 gateway on real clusters.

mod api;
mod clients;
mod commands;
mod guard;
mod keepers;
mod late;
mod lenient;
mod server;
mod uploads;
mod users;
