//! The bytes of each kind of keeper, for `du --keepers` and `df --keepers`.

use crate::view::table::Table;
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::{NameBytes, Tree};
use dfs_core::unit::ByteCount;
use dfs_core::wire::metadata::{KeeperKind, KeeperNames, QuotaEffect, Usage};
use schemars::JsonSchema;
use serde::Serialize;

/// What the keepers of one kind store below a directory.
#[derive(Debug, Serialize, JsonSchema)]
pub struct KeeperUsageReport {
    /// The whole name of the directory or file.
    name: String,
    /// The kind: `file`, `older_version`, `part`, `held`, `trash`, `displaced` or `upload`.
    keeper: &'static str,
    /// Number of keepers of this kind.
    count: u64,
    /// The size of their blobs, without replicas. A blob that several share counts for each.
    stored_bytes: u64,
    /// How quotas count them: `used`, `reserved` or `exempt`.
    quota: &'static str,
    #[serde(skip)]
    words: &'static str,
}

/// Lists the keepers with these names, and returns the sums of each kind. `files` is the usage of those with a name.
pub async fn sum_up(tree: &Tree, names: KeeperNames, files: &Usage) -> Result<Vec<KeeperUsageReport>, Failure> {
    let mut sums = KeeperKind::ALL.map(|kind| empty(&names.prefix, kind));
    let named = &mut sums[KeeperKind::File as usize];
    (named.count, named.stored_bytes) = (files.files, files.stored_bytes);
    let mut listing = tree.keepers(names);
    while let Some(listed) = listing.next().await? {
        let bytes = match listed.stored_bytes {
            Some(bytes) => bytes,
            None if listed.may_read => tree.kept_blobs(&listed).await?.iter().flatten().map(|blob| blob.size).sum(),
            None => 0,
        };
        // A change can displace a part of a blob, which then stays with its file.
        if listed.stored_bytes.is_some() || bytes > 0 {
            let sum = &mut sums[listed.keeper.role.kind() as usize];
            (sum.count, sum.stored_bytes) = (sum.count + 1, sum.stored_bytes.saturating_add(bytes));
        }
    }
    if listing.is_unsupported() {
        return Err(Failure::new(FailureKind::Refused, "the metadata leader runs a release that cannot list keepers")
            .hint("see `dfs-cli upgrade`"));
    }
    Ok(sums.into())
}

fn empty(name: &NameBytes, kind: KeeperKind) -> KeeperUsageReport {
    let quota = match kind.quota_effect() {
        QuotaEffect::Used => "used",
        QuotaEffect::Reserved => "reserved",
        QuotaEffect::Exempt => "exempt",
    };
    let name = name.or_root().to_string();
    KeeperUsageReport { name, keeper: kind.key(), count: 0, stored_bytes: 0, quota, words: kind.words().1 }
}

pub fn table(sums: &[KeeperUsageReport]) -> Table<5> {
    let mut table = Table::new([">STORED", ">COUNT", "KEPT BY", "IN QUOTAS", "NAME"]);
    for sum in sums {
        table.row([&ByteCount(sum.stored_bytes), &sum.count, &sum.words, &sum.quota, &sum.name]);
    }
    table
}
