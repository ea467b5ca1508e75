//! Tests that the documents are true: their links resolve, and their commands and examples run.

mod examples;
mod links;
mod readme;

use dfs_tests::document::{lines, root};
