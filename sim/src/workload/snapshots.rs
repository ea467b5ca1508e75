//! Snapshots of the whole tree, which an operator takes between the rounds of a random run.
//!
//! These snapshots cover the operations of all users.
//!
//! [`SharedTree::snapshot_step`](crate::workload::mount::SharedTree::snapshot_step) uses snapshots
//! during the faults.

use crate::check::final_checks::until_replicated;
use crate::check::oracle::AcknowledgedFile;
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::User;
use crate::cluster::inspect::InspectionDepth;
use crate::cluster::test_cluster::TestCluster;
use crate::workload::checked_user::CheckedUser;
use crate::world::random::Random;
use dfs_client::{Client, ClientError, DownloadRequest, FileInfo, FileName, FileTarget, Rights};
use dfs_core::types::id::GroupIndex;
use dfs_core::wire::metadata::{
    ExtendedAttributes, FileAttributes, ListEntry, Principal, SnapshotAction,
};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

pub const SNAPSHOTS_STAY: &str = "snapshots-stay";
pub const DIFFERENCES_ARE_COMPLETE: &str = "differences-are-complete";
pub const SNAPSHOTS_NEED_GRANTS: &str = "snapshots-need-grants";
pub const SNAPSHOTS_LEAVE_NOTHING: &str = "snapshots-leave-nothing";

const SNAPSHOTS_MAX: usize = 3;
/// Maximum number of files that one check reads from a snapshot.
const FILES_READ_MAX: usize = 6;
/// Maximum time until the rows of deleted snapshots are gone.
const DELETION_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// A directory that a tenant may read only while a snapshot is being taken.
const LENT_DIRECTORY: &str = "lent";

/// Everything below a directory, by relative name.
pub type DirectoryListing = BTreeMap<String, EntrySummary>;

/// The properties of a file or directory that a snapshot must preserve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntrySummary {
    pub attributes: FileAttributes,
    extended: ExtendedAttributes,
    /// The size in bytes. Zero for a directory.
    size: u64,
    /// The number of hard links. Zero for a directory.
    links: u32,
}

/// Lists a directory recursively.
pub async fn list_recursively(
    client: &Client,
    directory: &FileName,
) -> Result<DirectoryListing, ClientError> {
    let mut listing = client.tree().list(directory.prefix());
    let mut entries = DirectoryListing::new();

    while let Some(entry) = listing.next_entry().await? {
        let (size, links) =
            if let ListEntry::File(file) = &entry { (file.size, file.links) } else { (0, 0) };
        let name = entry.text().to_string()[directory.prefix().to_string().len()..].to_owned();
        entries.insert(
            name,
            EntrySummary {
                attributes: entry.attributes(),
                extended: entry.extended().clone(),
                size,
                links,
            },
        );
    }

    Ok(entries)
}

/// Compares two listings of a directory, and fails at the first name that differs.
pub fn require_equal(
    directory: &FileName,
    actual: &DirectoryListing,
    expected: &DirectoryListing,
) -> Verdict {
    let Some(name) =
        actual.keys().chain(expected.keys()).find(|name| actual.get(*name) != expected.get(*name))
    else {
        return Ok(());
    };

    let detail =
        format!("{directory}/{name} is {:?} instead of {:?}", actual.get(name), expected.get(name));
    Err(Failure::correctness(SNAPSHOTS_STAY, detail).into())
}

/// A snapshot of the whole tree, and its expected contents.
struct WholeSnapshot {
    name: String,
    /// The snapshot's listing right after its creation.
    entries: DirectoryListing,
    /// The files that were acknowledged before the snapshot.
    files: Vec<AcknowledgedFile>,
    /// A file in the snapshot that was lent to the tenant: it read the file, and then lost its
    /// grant.
    lent: FileInfo,
}

/// The operator who takes snapshots of the whole tree.
///
/// No fault may be active during its steps.
pub struct SnapshotOperator<'w> {
    admin: CheckedUser<'w>,
    /// A user without administrator rights.
    tenant: &'w User,
    tenant_name: &'static str,
    random: Random,
    snapshots: Vec<WholeSnapshot>,
}

impl<'w> SnapshotOperator<'w> {
    pub fn new(
        admin: CheckedUser<'w>,
        tenant: &'w User,
        tenant_name: &'static str,
        random: Random,
    ) -> SnapshotOperator<'w> {
        SnapshotOperator { admin, tenant, tenant_name, random, snapshots: Vec::new() }
    }

    /// Checks a random snapshot, deletes it if there are too many, and sometimes takes a new one.
    ///
    /// Other users must be idle. `number` names the new snapshot, and must be unique.
    pub async fn step(&mut self, number: u64) -> Verdict {
        if !self.snapshots.is_empty() {
            let index = self.random.index(self.snapshots.len());
            self.check(index).await?;

            if self.snapshots.len() == SNAPSHOTS_MAX {
                let snapshot = self.snapshots.remove(index);
                self.admin
                    .user
                    .client()
                    .snapshots(None)
                    .change(&snapshot.name, SnapshotAction::Delete)
                    .await?;
            }
        }

        if self.random.chance(500_000) {
            self.take(format!("round-{number}")).await
        } else {
            Ok(())
        }
    }

    /// Checks all snapshots, and waits until the files that were read are fully replicated.
    pub async fn finish(mut self) -> Verdict {
        for index in 0..self.snapshots.len() {
            for name in self.check(index).await? {
                until_replicated(self.admin, &name).await?;
            }
        }
        Ok(())
    }

    /// Takes a snapshot while an unprivileged user has a grant on one directory, and then revokes
    /// it.
    async fn take(&mut self, name: String) -> Verdict {
        let client = self.admin.user.client();
        let directory = FileName::new(LENT_DIRECTORY)?;
        let principal = Principal::User(self.tenant_name.to_owned());

        let file = client.put(&format!("{LENT_DIRECTORY}/file-{name}"), name.as_bytes()).await?;
        client.grants().grant(directory.clone(), principal.clone(), Rights::ALL).await?;

        let files = self.admin.shared.oracle.acknowledged_files();
        self.admin.shared.snapshot_times.lock().push(tokio::time::Instant::now());
        client.snapshots(None).create(&name).await.map_err(|error| error.to_string())?;

        // The tenant can read the file in the snapshot now. `check` verifies that the revocation
        // ends this access.
        let lent = self.tenant.client().tree().stat(path_in_snapshot(&name, &file.name)?).await?;
        self.tenant.client().download(&lent, &DownloadRequest::default())?.read_all().await?;
        client.grants().revoke(directory, principal, Rights::ALL).await?;

        let entries =
            list_recursively(client, &FileName::new(format!(".snapshots/{name}"))?).await?;
        self.snapshots.push(WholeSnapshot { name, entries, files, lent });
        Ok(())
    }

    /// Checks a snapshot's listing, some of its files, and that the tenant cannot read it.
    ///
    /// Returns the names of the files that were read.
    async fn check(&mut self, index: usize) -> Result<Vec<FileName>, AnyError> {
        let WholeSnapshot { name, entries, files, lent } = &self.snapshots[index];
        let shared = self.admin.shared;

        let directory = FileName::new(format!(".snapshots/{name}"))?;
        let listing = list_recursively(self.admin.user.client(), &directory).await?;
        require_equal(&directory, &listing, entries)?;

        // Read files that were deleted or replaced since, because the snapshot may hold the last
        // reference to their blobs.
        let mut old_files: Vec<_> = files
            .iter()
            .filter(|file| shared.oracle.acknowledged_file(&file.name).as_ref() != Some(file))
            .collect();
        let mut checked_names = Vec::new();
        while !old_files.is_empty() && checked_names.len() < FILES_READ_MAX {
            let file = old_files.swap_remove(self.random.index(old_files.len()));
            let path = path_in_snapshot(name, &file.name)?;
            self.check_content(&path, file).await?;
            checked_names.push(path);
        }
        shared.tally.checked(SNAPSHOTS_STAY, (listing.len() + checked_names.len()) as u64);

        self.check_access_denied(lent).await?;
        Ok(checked_names)
    }

    /// Checks that `path`, which is inside a snapshot, has the content of `file`.
    async fn check_content(&self, path: &FileName, file: &AcknowledgedFile) -> Verdict {
        let reader =
            self.admin.user.client().open(path.clone(), &DownloadRequest::default()).await?;
        // The oracle knows the content under the file's original name.
        let info = FileInfo { name: file.name.clone(), ..reader.file().clone() };
        let (id, content) = self
            .admin
            .shared
            .oracle
            .content_of(&info)
            .map_err(|error| Failure::correctness(SNAPSHOTS_STAY, error))?;

        let mut checker = content.checker();
        checker.read(reader).await?;
        if id != file.content || checker.verdict().ok() != Some(info.size) {
            let detail = format!("{path} is not content {}", file.content);
            return Err(Failure::correctness(SNAPSHOTS_STAY, detail).into());
        }
        Ok(())
    }

    /// Checks that the tenant cannot reach `file` by its name, its revision or its blob.
    async fn check_access_denied(&self, file: &FileInfo) -> Verdict {
        let tree = self.tenant.client().tree();
        let blob = file.blob.ok_or("the file has no blob")?;
        let is_served = tree.stat(file.name.clone()).await.is_ok()
            || tree.stat(FileTarget::Revision(file.revision())).await.is_ok()
            || tree.locate_page(file.inode, blob, GroupIndex(0)).await.is_ok();

        self.admin.shared.tally.checked(SNAPSHOTS_NEED_GRANTS, 1);
        if is_served {
            Err(Failure::correctness(SNAPSHOTS_NEED_GRANTS, &file.name).into())
        } else {
            Ok(())
        }
    }
}

/// Returns the path of `name` inside a snapshot of the whole tree.
fn path_in_snapshot(
    snapshot: &str,
    name: &FileName,
) -> Result<FileName, dfs_core::types::name::InvalidName> {
    FileName::new(format!(".snapshots/{snapshot}/{name}"))
}

/// Deletes all snapshots of all directories.
pub async fn delete_each(client: &Client) -> Verdict {
    for root in client.tree().snapshot_roots().await? {
        // The cluster's root has no valid name, and `None` selects it.
        let snapshots = client.snapshots(FileName::new(&root.directory).ok());
        for info in snapshots.list().await? {
            snapshots.change(&info.name, SnapshotAction::Delete).await?;
        }
    }
    Ok(())
}

/// Deletes all snapshots, and waits until their rows are gone from the metadata tables.
///
/// No fault may be active.
pub async fn delete_all(cluster: &mut TestCluster, admin: CheckedUser<'_>) -> Verdict {
    delete_each(admin.user.client()).await?;

    let start = Instant::now();
    loop {
        // Checking the invariants reads the disks, and so refreshes the newest state.
        cluster.check_invariants(&admin.shared.oracle, InspectionDepth::Changes)?;
        // Count the metadata rows, blob references and bytes that are still kept for snapshots.
        let leftovers = cluster.newest_state().map(|state| {
            (
                state.tables.past_rows.len(),
                state.tables.past_uses.len(),
                state.tables.counters.snapshot_bytes,
            )
        });

        if leftovers == Some((0, 0, 0)) {
            admin.shared.tally.checked(SNAPSHOTS_LEAVE_NOTHING, 1);
            return Ok(());
        }
        if start.elapsed() > DELETION_TIMEOUT {
            let detail =
                format!("these numbers of rows, blob references and bytes remain: {leftovers:?}");
            return Err(Failure::liveness(SNAPSHOTS_LEAVE_NOTHING, detail).into());
        }

        sleep(Duration::from_secs(5)).await;
    }
}
