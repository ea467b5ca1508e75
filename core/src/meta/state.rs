//! The list of all tables, and the transaction through which every change passes.

pub mod tables;
mod transaction;

pub use tables::*;
pub use transaction::Transaction;
