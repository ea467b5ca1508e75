//! Reports about space usage, for the whole cluster and for each kind of reference.

use crate::files::client::Client;
use crate::files::tree::Tree;
use crate::operator::failure::Failure;
use dfs_core::model::BalanceState;
use dfs_core::placement::class::{DiskClass, RETURN_FROM_PERCENT};
use dfs_core::types::name::NameBytes;
use dfs_core::types::unit::{ByteCount, count};
use dfs_core::wire::metadata::{ClassSpace, ClusterSummary, ReferenceKind, ReferenceNames, Usage};
use schemars::JsonSchema;
use serde::Serialize;

/// The space that one kind of reference uses below a directory.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ReferenceUsageReport {
    /// The full path of the directory or file.
    #[schemars(with = "String")]
    pub name: NameBytes,
    /// The kind: `file`, `older_version`, `part`, `deleted_open`, `trash`, `overwritten`, `upload` or
    /// `snapshot`.
    pub reference: &'static str,
    /// Number of references of this kind.
    pub count: u64,
    /// The size of the references' blobs, before replication.
    ///
    /// A shared blob counts once for each reference.
    pub stored_bytes: u64,
    /// How quotas count these references: `used`, `reserved` or `exempt`.
    pub quota: &'static str,
    /// The kind's display name, in the plural.
    #[serde(skip)]
    pub words: &'static str,
}

/// Sums up the space used under `names` by each kind of reference: files, trash and so on.
///
/// The cluster's listing of references omits ordinary files, so the caller passes their usage in
/// `files`.
pub async fn reference_usage(
    tree: &Tree,
    names: ReferenceNames,
    files: &Usage,
) -> Result<Vec<ReferenceUsageReport>, Failure> {
    // Keep one running total for each kind, indexed by the kind.
    let mut sums = ReferenceKind::ALL.map(|kind| empty_usage(&names.prefix, kind));
    let file_sum = &mut sums[ReferenceKind::File as usize];
    file_sum.count = files.files;
    file_sum.stored_bytes = files.stored_bytes;

    let mut listing = tree.references(names);
    while let Some(entry) = listing.next().await? {
        // If the listing has no size, add up the entry's blobs, which needs read access.
        let bytes = match entry.stored_bytes {
            Some(bytes) => bytes,
            None if entry.may_read => {
                tree.kept_blobs(&entry).await?.iter().flatten().map(|blob| blob.size).sum()
            }
            None => 0,
        };

        // Count a reference only if it has a listed size or owns some bytes. For example,
        // overwritten data owns none while its file still uses the rest of the blob.
        if entry.stored_bytes.is_some() || bytes > 0 {
            let sum = &mut sums[entry.reference.role.kind() as usize];
            sum.count += 1;
            sum.stored_bytes = sum.stored_bytes.saturating_add(bytes);
        }
    }

    Ok(sums.into())
}

/// Returns a usage report with zero counts for one kind of reference.
fn empty_usage(name: &NameBytes, kind: ReferenceKind) -> ReferenceUsageReport {
    let quota = kind.quota_effect().into();

    let (_singular, plural) = kind.words();
    let name = name.or_root();
    ReferenceUsageReport {
        name,
        reference: kind.key(),
        count: 0,
        stored_bytes: 0,
        quota,
        words: plural,
    }
}

/// The output of `df`.
#[derive(Debug, Serialize, JsonSchema)]
pub struct SpaceReport {
    /// The space for files at the default replication.
    ///
    /// Deleted data that nothing else refers to counts as free.
    pub usable: SpaceFigures,
    /// Why uploads are refused, as text, if offline disks make `usable` look full; otherwise null.
    pub outage: Option<String>,
    /// The part of the usable free space that deleted data still occupies. Writes wait for it.
    pub reclaimable_bytes: u64,
    /// The file systems of the storage nodes that are alive.
    pub disks: SpaceFigures,
    /// The disks of each class. Empty if the cluster has only one class.
    pub classes: Vec<ClassReport>,
    /// The default number of replicas.
    pub replication: u8,
    /// Number of files.
    pub files: u64,
    /// The total size of all files, older versions and parts, before replication.
    pub file_bytes: u64,
    /// Total size of the deleted and replaced files that can be restored.
    pub restorable_bytes: u64,
    /// The size of the data that only snapshots still use.
    pub snapshot_bytes: u64,
    /// The size of the data that is erasure coded.
    pub coded_bytes: u64,
    /// The usage of each kind of reference that the caller may list. Null without `--references`.
    pub references: Option<Vec<ReferenceUsageReport>>,
}

impl SpaceReport {
    /// Says in one line what uses the space.
    #[must_use]
    pub fn contents(&self) -> String {
        let mut details = String::new();
        if self.reclaimable_bytes > 0 {
            let size = ByteCount(self.reclaimable_bytes);
            details += &format!("; {size} of the free space still holds deleted data");
        }
        if self.snapshot_bytes > 0 {
            details += &format!("; snapshots hold {}", ByteCount(self.snapshot_bytes));
        }
        if self.coded_bytes > 0 {
            details += &format!("; {} are erasure coded", ByteCount(self.coded_bytes));
        }
        for text in self.classes.iter().filter_map(ClassReport::wrong_class_text) {
            details += &format!("; {text}");
        }

        let files = count(self.files, "file", "files");
        let bytes = ByteCount(self.file_bytes);
        format!("{files} ({bytes}); {} in the trash{details}", ByteCount(self.restorable_bytes))
    }
}

/// The disks of one class that are alive and not draining.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct ClassReport {
    /// `ssd` or `hdd`.
    #[schemars(with = "String")]
    pub class: DiskClass,
    /// Number of disks.
    pub disks: u32,
    /// The size of their file systems.
    pub capacity_bytes: u64,
    /// Their free space.
    pub available_bytes: u64,
    /// The size of the replicas on this class that prefer the other one; null while the leader
    /// counts them.
    pub wrong_class_bytes: Option<u64>,
    /// Why those replicas stay: `spread` (over failure domains), `space` or `rebalancing_off`; null
    /// while some of them may still move.
    #[schemars(with = "Option<String>")]
    pub kept_by: Option<ClassObstacle>,
}

/// Why replicas do not move to the class of disks that they prefer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ClassObstacle {
    /// A move would put replicas of a chunk closer together.
    Spread,
    /// The preferred disks are nearly full.
    Space,
    /// The setting `rebalance_mib_per_s` is 0.
    RebalancingOff,
}

impl ClassReport {
    /// Describes each class of disks. Empty if the cluster has only one class.
    #[must_use]
    pub fn all(summary: &ClusterSummary) -> Vec<ClassReport> {
        let is_nearly_full = |class: DiskClass| {
            summary.classes.iter().any(|space| {
                space.class == class
                    && space.available_bytes < space.capacity_bytes / 100 * RETURN_FROM_PERCENT
            })
        };
        // The census counts every replica on the other class. Only the balancer knows which of
        // them can move, and none can once it has finished.
        let obstacle = |class: DiskClass| match summary.repair.balance.state {
            BalanceState::Checking | BalanceState::Moving => None,
            BalanceState::Off => Some(ClassObstacle::RebalancingOff),
            BalanceState::Balanced if is_nearly_full(class.other()) => Some(ClassObstacle::Space),
            BalanceState::Balanced => Some(ClassObstacle::Spread),
        };

        let report = |space: &ClassSpace| {
            let ClassSpace { class, disks, capacity_bytes, available_bytes, wrong_class_bytes } =
                *space;
            let kept_by = obstacle(class).filter(|_| wrong_class_bytes > Some(0));
            ClassReport {
                class,
                disks,
                capacity_bytes,
                available_bytes,
                wrong_class_bytes,
                kept_by,
            }
        };
        summary.classes.iter().map(report).collect()
    }

    /// Says what happens to the data on this class that prefers the other one, if there is any.
    #[must_use]
    pub fn wrong_class_text(&self) -> Option<String> {
        let bytes = ByteCount(self.wrong_class_bytes.filter(|bytes| *bytes > 0)?);
        let disks = self.class.plural();
        let others = self.class.other().plural();

        let reason = match self.kept_by {
            None => return Some(format!("up to {bytes} on {disks} may move to {others}")),
            Some(ClassObstacle::Spread) => {
                format!("no {others} can take them and keep the copies apart")
            }
            Some(ClassObstacle::Space) => format!("the {others} are nearly full"),
            Some(ClassObstacle::RebalancingOff) => "rebalancing is off".to_owned(),
        };
        Some(format!("{bytes} stay on {disks}, because {reason}"))
    }
}

/// An amount of space.
#[derive(Debug, Serialize, JsonSchema)]
pub struct SpaceFigures {
    /// Used and free space together.
    pub total_bytes: u64,
    /// The total space minus the free space.
    pub used_bytes: u64,
    /// Space that is available.
    pub free_bytes: u64,
}

impl SpaceFigures {
    /// Computes the used space from the total and the free space.
    pub fn new(total_bytes: u64, free_bytes: u64) -> SpaceFigures {
        SpaceFigures { total_bytes, used_bytes: total_bytes.saturating_sub(free_bytes), free_bytes }
    }
}

impl From<ClusterSummary> for SpaceReport {
    fn from(summary: ClusterSummary) -> SpaceReport {
        SpaceReport {
            usable: SpaceFigures::new(summary.usable.total_bytes, summary.usable.free_bytes),
            outage: summary.space_outage().map(ToString::to_string),
            disks: SpaceFigures::new(summary.capacity_bytes, summary.available_bytes),
            classes: ClassReport::all(&summary),
            reclaimable_bytes: summary.reclaimable_bytes,
            replication: summary.replication,
            files: summary.files,
            file_bytes: summary.file_bytes,
            restorable_bytes: summary.restorable_bytes,
            snapshot_bytes: summary.snapshot_bytes,
            coded_bytes: summary.coding.map_or(0, |totals| totals.coded_bytes),
            references: None,
        }
    }
}

/// Maximum number of directories that are shown to a user.
const OWN_DIRECTORIES_MAX: usize = 50;

/// Returns the name and the space of each directory on which the user has a grant.
///
/// The home directory comes first.
pub async fn own_spaces(client: &Client) -> Result<Vec<(String, SpaceFigures)>, Failure> {
    let user = client.users().who_am_i().await?.user;
    let mut grants = client.grants().usable_by(&user).await?;
    grants.sort_by_key(|grant| (Some(grant.directory) != user.home, grant.name.clone()));
    grants.dedup_by_key(|grant| grant.directory);

    let mut rows = Vec::new();
    for grant in grants.iter().take(OWN_DIRECTORIES_MAX) {
        let space = client.tree().space(grant.directory).await?;
        let figures = SpaceFigures::new(space.total_bytes, space.free_bytes);
        rows.push((format!("{}/", grant.name), figures));
    }
    Ok(rows)
}
