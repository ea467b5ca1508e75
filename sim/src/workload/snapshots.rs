//! Snapshots of the whole tree, which an operator takes between the rounds of a life. They thus cover the operations of all users.
//!
//! [`SharedTree::snapshot_step`](crate::workload::mount::SharedTree::snapshot_step) uses snapshots during the faults.

use crate::check::final_checks::until_replicated;
use crate::check::oracle::AcknowledgedFile;
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::User;
use crate::cluster::inspect::InspectionDepth;
use crate::cluster::test_cluster::TestCluster;
use crate::workload::checked_user::CheckedUser;
use crate::world::random::Random;
use dfs_client::{Client, ClientError, DownloadRequest, FileInfo, FileName, FileTarget, Rights};
use dfs_core::id::GroupIndex;
use dfs_core::wire::metadata::{ExtendedAttributes, FileAttributes, ListEntry, Principal, SnapshotAction};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

pub const SNAPSHOTS_STAY: &str = "snapshots-stay";
pub const DIFFERENCES_ARE_COMPLETE: &str = "differences-are-complete";
pub const SNAPSHOTS_NEED_GRANTS: &str = "snapshots-need-grants";
pub const SNAPSHOTS_LEAVE_NOTHING: &str = "snapshots-leave-nothing";

const SNAPSHOTS_MAX: usize = 3;
/// Number of files of a snapshot that are read in one check.
const FILES_READ_MAX: usize = 6;
/// Maximum time until the rows of deleted snapshots are gone.
const DELETION_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// A directory that a tenant may read for a moment, and its file.
const LENT: (&str, &str) = ("lent", "lent/file");

/// The names below a directory, each with its attributes, its size and its number of links.
pub type Described = BTreeMap<String, (FileAttributes, ExtendedAttributes, u64, u32)>;

/// Lists all that is below a directory.
pub async fn describe(client: &Client, directory: &FileName) -> Result<Described, ClientError> {
    let (mut listing, mut all) = (client.tree().list(directory.prefix()), Described::new());
    while let Some(entry) = listing.next_entry().await? {
        let (size, links) = if let ListEntry::File(file) = &entry { (file.size, file.links) } else { (0, 0) };
        let name = entry.text().to_string()[directory.prefix().to_string().len()..].to_owned();
        all.insert(name, (entry.attributes(), entry.extended().clone(), size, links));
    }
    Ok(all)
}

/// Fails with the first name that differs in two descriptions of a directory.
pub fn require_equal(directory: &FileName, found: &Described, expected: &Described) -> Verdict {
    let Some(name) = found.keys().chain(expected.keys()).find(|name| found.get(*name) != expected.get(*name)) else {
        return Ok(());
    };
    let detail = format!("{directory}/{name} is {:?} instead of {:?}", found.get(name), expected.get(name));
    Err(Failure::correctness(SNAPSHOTS_STAY, detail).into())
}

struct WholeSnapshot {
    name: String,
    /// The entries of its first listing.
    entries: Described,
    /// The files that it must have.
    files: Vec<AcknowledgedFile>,
    /// The file that the tenant has read in it.
    lent: FileInfo,
}

/// The operator who takes snapshots of the whole tree. No fault may be active during its steps.
pub struct SnapshotOperator<'w> {
    judge: CheckedUser<'w>,
    /// A user who is no administrator, and its name.
    tenant: (&'w User, &'static str),
    random: Random,
    taken: Vec<WholeSnapshot>,
}

impl<'w> SnapshotOperator<'w> {
    pub fn new(judge: CheckedUser<'w>, tenant: (&'w User, &'static str), random: Random) -> SnapshotOperator<'w> {
        SnapshotOperator { judge, tenant, random, taken: Vec::new() }
    }

    /// Checks a snapshot, and may delete it or take another. Other users must be idle. `number` must differ between calls.
    pub async fn step(&mut self, number: u64) -> Verdict {
        if !self.taken.is_empty() {
            let at = self.random.index(self.taken.len());
            self.check(at).await?;
            if self.taken.len() == SNAPSHOTS_MAX {
                self.judge
                    .user
                    .client()
                    .snapshots(None)
                    .change(&self.taken.remove(at).name, SnapshotAction::Delete)
                    .await?;
            }
        }
        if self.random.chance(500_000) { self.take(format!("round-{number}")).await } else { Ok(()) }
    }

    /// Checks all snapshots.
    pub async fn finish(mut self) -> Verdict {
        for at in 0..self.taken.len() {
            for name in self.check(at).await? {
                until_replicated(self.judge, &name).await?;
            }
        }
        Ok(())
    }

    async fn take(&mut self, name: String) -> Verdict {
        let (client, (tenant, user)) = (self.judge.user.client(), self.tenant);
        let (directory, principal) = (FileName::new(LENT.0)?, Principal::User(user.to_owned()));
        let file = client.put(&format!("{}-{name}", LENT.1), name.as_bytes()).await?;
        client.grants().grant(directory.clone(), principal.clone(), Rights::ALL).await?;
        let files = self.judge.shared.oracle.acknowledged_files();
        self.judge.shared.snapshot_times.lock().push(tokio::time::Instant::now());
        client.snapshots(None).create(&name).await.map_err(|error| error.to_string())?;
        let lent = tenant.client().tree().stat(inside(&name, &file.name)?).await?;
        tenant.client().download(&lent, &DownloadRequest::default())?.read_all().await?;
        client.grants().revoke(directory, principal, Rights::ALL).await?;
        let entries = describe(client, &FileName::new(format!(".snapshots/{name}"))?).await?;
        self.taken.push(WholeSnapshot { name, entries, files, lent });
        Ok(())
    }

    /// Compares a snapshot with its first listing, and reads files of it. Returns their names.
    async fn check(&mut self, at: usize) -> Result<Vec<FileName>, AnyError> {
        let (WholeSnapshot { name, entries, files, lent }, shared) = (&self.taken[at], self.judge.shared);
        let (client, tenant) = (self.judge.user.client(), self.tenant.0.client().tree());
        let directory = FileName::new(format!(".snapshots/{name}"))?;
        let found = describe(client, &directory).await?;
        require_equal(&directory, &found, entries)?;
        // Read files that were deleted or replaced since, because the snapshot may be all that keeps them.
        let mut gone =
            Vec::from_iter(files.iter().filter(|it| shared.oracle.acknowledged_file(&it.name).as_ref() != Some(it)));
        let mut read = Vec::new();
        while !gone.is_empty() && read.len() < FILES_READ_MAX {
            let file = gone.swap_remove(self.random.index(gone.len()));
            let past = inside(name, &file.name)?;
            let reader = client.open(past.clone(), &DownloadRequest::default()).await?;
            let info = FileInfo { name: file.name.clone(), ..reader.file().clone() };
            let (id, content) =
                shared.oracle.content_of(&info).map_err(|it| Failure::correctness(SNAPSHOTS_STAY, it))?;
            let mut checker = content.checker();
            checker.read(reader).await?;
            if id != file.content || checker.verdict().ok() != Some(info.size) {
                return Err(
                    Failure::correctness(SNAPSHOTS_STAY, format!("{past} is not content {}", file.content)).into()
                );
            }
            read.push(past);
        }
        shared.tally.checked(SNAPSHOTS_STAY, (found.len() + read.len()) as u64);
        let blob = lent.blob.ok_or("the file has no blob")?;
        let is_served = tenant.stat(lent.name.clone()).await.is_ok()
            || tenant.stat(FileTarget::Revision(lent.revision())).await.is_ok()
            || tenant.locate_page(lent.inode, blob, GroupIndex(0)).await.is_ok();
        shared.tally.checked(SNAPSHOTS_NEED_GRANTS, 1);
        if is_served { Err(Failure::correctness(SNAPSHOTS_NEED_GRANTS, &lent.name).into()) } else { Ok(read) }
    }
}

fn inside(snapshot: &str, name: &FileName) -> Result<FileName, dfs_core::name::InvalidName> {
    FileName::new(format!(".snapshots/{snapshot}/{name}"))
}

/// Deletes all snapshots of all directories.
pub async fn delete_each(client: &Client) -> Verdict {
    for root in client.tree().snapshot_roots().await? {
        let snapshots = client.snapshots(FileName::new(&root.directory).ok());
        for info in snapshots.list().await? {
            snapshots.change(&info.name, SnapshotAction::Delete).await?;
        }
    }
    Ok(())
}

/// Like [`delete_each`], and waits until their rows are gone from the tables. No fault may be active.
pub async fn delete_all(cluster: &mut TestCluster, judge: CheckedUser<'_>) -> Verdict {
    delete_each(judge.user.client()).await?;
    let began = Instant::now();
    loop {
        cluster.check_invariants(&judge.shared.oracle, InspectionDepth::Changes)?;
        let left = cluster.newest_state().map(|state| {
            (state.tables.past_rows.len(), state.tables.past_uses.len(), *state.tables.counters.snapshot_bytes)
        });
        if left == Some((0, 0, 0)) {
            judge.shared.tally.checked(SNAPSHOTS_LEAVE_NOTHING, 1);
            return Ok(());
        } else if began.elapsed() > DELETION_TIMEOUT {
            let detail = format!("these rows, uses of blobs and bytes are left: {left:?}");
            return Err(Failure::liveness(SNAPSHOTS_LEAVE_NOTHING, detail).into());
        }
        sleep(Duration::from_secs(5)).await;
    }
}
