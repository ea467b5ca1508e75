//! The use of space: of the whole cluster, and by each kind of reference.

use crate::files::tree::Tree;
use crate::operator::failure::{Failure, FailureKind};
use dfs_core::name::NameBytes;
use dfs_core::unit::ByteCount;
use dfs_core::unit::count;
use dfs_core::wire::metadata::{ClusterSummary, QuotaEffect, ReferenceKind, ReferenceNames, Usage};
use schemars::JsonSchema;
use serde::Serialize;

/// What the references of one kind store below a directory.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ReferenceUsageReport {
    /// The whole name of the directory or file.
    pub name: String,
    /// The kind: `file`, `older_version`, `part`, `held`, `trash`, `displaced`, `upload` or `snapshot`.
    #[serde(rename = "keeper")]
    pub reference: &'static str,
    /// Number of references of this kind.
    pub count: u64,
    /// The size of their blobs, without replicas. A blob that several share counts for each.
    pub stored_bytes: u64,
    /// How quotas count them: `used`, `reserved` or `exempt`.
    pub quota: &'static str,
    /// The name of the kind for people, in the plural.
    #[serde(skip)]
    pub words: &'static str,
}

/// Lists the references with these names, and returns the sums of each kind. `files` is the usage of the named files.
pub async fn reference_usage(
    tree: &Tree,
    names: ReferenceNames,
    files: &Usage,
) -> Result<Vec<ReferenceUsageReport>, Failure> {
    let mut sums = ReferenceKind::ALL.map(|kind| empty(&names.prefix, kind));
    let named = &mut sums[ReferenceKind::File as usize];
    (named.count, named.stored_bytes) = (files.files, files.stored_bytes);
    let mut listing = tree.references(names);
    while let Some(listed) = listing.next().await? {
        let bytes = match listed.stored_bytes {
            Some(bytes) => bytes,
            None if listed.may_read => tree.kept_blobs(&listed).await?.iter().flatten().map(|blob| blob.size).sum(),
            None => 0,
        };
        // Skip a reference without blobs of its own: if a change displaces only a part of a blob, the blob stays with its file.
        if listed.stored_bytes.is_some() || bytes > 0 {
            let sum = &mut sums[listed.reference.role.kind() as usize];
            (sum.count, sum.stored_bytes) = (sum.count + 1, sum.stored_bytes.saturating_add(bytes));
        }
    }
    if listing.is_unsupported() {
        return Err(Failure::new(FailureKind::Refused, "the metadata leader runs a release that cannot list keepers")
            .hint("see `dfs-cli upgrade`"));
    }
    Ok(sums.into())
}

fn empty(name: &NameBytes, kind: ReferenceKind) -> ReferenceUsageReport {
    let quota = match kind.quota_effect() {
        QuotaEffect::Used => "used",
        QuotaEffect::Reserved => "reserved",
        QuotaEffect::Exempt => "exempt",
    };
    let name = name.or_root().to_string();
    ReferenceUsageReport { name, reference: kind.key(), count: 0, stored_bytes: 0, quota, words: kind.words().1 }
}

/// The output of `df`.
#[derive(Debug, Serialize, JsonSchema)]
pub struct SpaceReport {
    /// The space for files with the default number of copies. With erasure coding, further files are expected to save as much as the
    /// stored ones.
    pub usable: SpaceFigures,
    /// The file systems of the storage nodes that are alive.
    pub disks: SpaceFigures,
    /// The default number of copies.
    pub replication: u8,
    /// Number of files.
    pub files: u64,
    /// Their total size with that of older versions and parts, without copies.
    pub file_bytes: u64,
    /// Total size of the deleted and replaced files that can be restored.
    pub restorable_bytes: u64,
    /// The size of what nothing but snapshots keeps.
    pub snapshot_bytes: u64,
    /// The size of the data that is erasure coded.
    pub coded_bytes: u64,
    /// What each kind of reference stores, as far as the caller may list it. Null without `--keepers`.
    #[serde(rename = "keepers")]
    pub references: Option<Vec<ReferenceUsageReport>>,
}

impl SpaceReport {
    /// Says in one line what uses the space.
    #[must_use]
    pub fn contents(&self) -> String {
        let (files, bytes) = (count(self.files, "file", "files"), ByteCount(self.file_bytes));
        let kept = (self.snapshot_bytes > 0).then(|| format!("; snapshots keep {}", ByteCount(self.snapshot_bytes)));
        let coded = (self.coded_bytes > 0).then(|| format!("; {} are erasure coded", ByteCount(self.coded_bytes)));
        let further = String::from_iter(kept.into_iter().chain(coded));
        format!("{files} ({bytes}); {} can be undeleted{further}", ByteCount(self.restorable_bytes))
    }
}

/// An amount of space.
#[derive(Debug, Serialize, JsonSchema)]
pub struct SpaceFigures {
    /// Used and free space together.
    pub total_bytes: u64,
    /// Space that is not available any more.
    pub used_bytes: u64,
    /// Space that is available.
    pub free_bytes: u64,
}

impl SpaceFigures {
    /// Derives the used bytes from the others.
    pub fn new(total_bytes: u64, free_bytes: u64) -> SpaceFigures {
        SpaceFigures { total_bytes, used_bytes: total_bytes.saturating_sub(free_bytes), free_bytes }
    }
}

impl From<ClusterSummary> for SpaceReport {
    fn from(summary: ClusterSummary) -> SpaceReport {
        SpaceReport {
            usable: SpaceFigures::new(summary.usable.total_bytes, summary.usable.free_bytes),
            disks: SpaceFigures::new(summary.capacity_bytes, summary.available_bytes),
            replication: summary.replication,
            files: summary.files,
            file_bytes: summary.file_bytes,
            restorable_bytes: summary.restorable_bytes,
            snapshot_bytes: *summary.snapshot_bytes,
            coded_bytes: summary.coding.map_or(0, |totals| totals.coded_bytes),
            references: None,
        }
    }
}

/// Maximum number of directories that are shown to a user.
const OWN_DIRECTORIES_MAX: usize = 50;

/// Returns the space of each directory on which the user has a grant, as a mount of it would show it. The home is first.
pub async fn own_spaces(client: &crate::Client) -> Result<Vec<(String, super::SpaceFigures)>, Failure> {
    let user = client.users().who_am_i().await?.user;
    let mut grants = client.grants().usable_by(&user).await?;
    grants.sort_by_key(|grant| (Some(grant.directory) != *user.home, grant.name.clone()));
    grants.dedup_by_key(|grant| grant.directory);
    let mut rows = Vec::new();
    for grant in grants.iter().take(OWN_DIRECTORIES_MAX) {
        let space = client.tree().space(grant.directory).await?;
        let (total_bytes, free_bytes) = (space.total_bytes, space.free_bytes);
        let used_bytes = total_bytes.saturating_sub(free_bytes);
        rows.push((format!("{}/", grant.name), super::SpaceFigures { total_bytes, used_bytes, free_bytes }));
    }
    Ok(rows)
}
