//! The table of stored bytes by kind of reference, for `du --references` and `df --references`.

use crate::view::table::Table;
use dfs_client::report::ReferenceUsageReport;
use dfs_core::types::unit::ByteCount;

/// Builds a table of stored bytes, with a row for each kind of reference, such as files or the
/// trash.
pub fn table(sums: &[ReferenceUsageReport]) -> Table<5> {
    let mut table = Table::new([">STORED", ">COUNT", "KEPT BY", "IN QUOTAS", "NAME"]);
    for sum in sums {
        table.row([&ByteCount(sum.stored_bytes), &sum.count, &sum.words, &sum.quota, &sum.name]);
    }
    table
}
