//! Tests mirrors between two clusters.

mod commands;
