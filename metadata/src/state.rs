//! The list of all tables, and the transaction through which every change passes.

mod deletion_cursor;
pub mod tables;
mod transaction;
mod usage_changes;

pub use deletion_cursor::DeletionCursor;
pub use tables::*;
pub use transaction::Transaction;
pub use usage_changes::{QuotaAllowance, UsageChanges};
