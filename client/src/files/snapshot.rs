//! Takes, lists, compares and deletes snapshots. Their files are read like any others, below `DIRECTORY/.snapshots/NAME`.

use crate::files::error::{ClientError, Subject};
use crate::files::listing;
use crate::files::tree::Tree;
use dfs_core::id::InodeId;
use dfs_core::name::FileName;
use dfs_core::refusal::Refusal;
use dfs_core::wire::Request;
use dfs_core::wire::metadata::{
    ChangeSnapshot, CreateSnapshot, DiffSnapshots, Difference, EntryPage, FileTarget, ListInSnapshot, ListRoots,
    ListSnapshots, Once, OpenInSnapshot, OpenedEntry, PrepareSnapshots, RootInfo, RootReadiness, SetSnapshotSchedule,
    SnapshotAction, SnapshotInfo, SnapshotRefusal, SnapshotSchedule,
};

/// A comparison begins again this many times if snapshots are deleted meanwhile.
const DIFF_TRIES_MAX: u32 = 5;

/// The operations on the snapshots of one directory. See [`Client::snapshots`](crate::Client::snapshots).
#[derive(Clone, Debug)]
pub struct Snapshots {
    pub(crate) tree: Tree,
    pub(crate) directory: Option<FileName>,
}

/// Why a directory did not get a snapshot or a schedule.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// A request to the cluster failed.
    #[error(transparent)]
    Request(#[from] ClientError),
    /// At least these files also have names outside of the directory.
    #[error("these files also have hard links outside of the directory: {}", join_names(.0))]
    CrossingLinks(Vec<FileName>),
}

impl Tree {
    /// Like [`Tree::open`], by an id in a snapshot.
    pub async fn open_in_snapshot(&self, request: &OpenInSnapshot) -> Result<OpenedEntry, ClientError> {
        self.client.leader.ask(request, Subject::Cluster).await
    }

    /// Like [`Tree::list_level_page`], by an id in a snapshot.
    pub async fn list_in_snapshot(&self, request: ListInSnapshot) -> Result<EntryPage, ClientError> {
        listing::page(&self.client, request, |request| &mut request.after).await
    }

    /// Implements [`Snapshots::list`].
    pub(crate) async fn snapshots_of(&self, directory: &FileTarget) -> Result<Vec<SnapshotInfo>, ClientError> {
        let mut all: Vec<SnapshotInfo> = Vec::new();
        loop {
            let request = ListSnapshots { directory: directory.clone(), after: all.last().map(|last| last.number) };
            match self.client.leader.ask(&request, Subject::File(directory)).await? {
                page if page.is_empty() => return Ok(all),
                page => all.extend(page),
            }
        }
    }

    /// Implements [`Snapshots::diff`]. Returns `None` if the differences need more than `bytes_max` of memory.
    pub(crate) async fn differences(
        &self,
        directory: &FileTarget,
        (from, to): (&str, Option<&str>),
        bytes_max: usize,
    ) -> Result<Option<Vec<Difference>>, ClientError> {
        let mut request = DiffSnapshots {
            directory: directory.clone(),
            from: from.to_owned(),
            to: to.map(str::to_owned),
            after: None,
        };
        let (mut all, mut bytes, mut tries) = (Vec::new(), 0, 1);
        while bytes <= bytes_max {
            match self.client.leader.ask(&request, Subject::File(directory)).await {
                Err(ClientError::Refused(Refusal::Snapshot(SnapshotRefusal::DeletedMeanwhile)))
                    if tries < DIFF_TRIES_MAX =>
                {
                    (all, bytes, request.after, tries) = (Vec::new(), 0, None, tries + 1);
                }
                page => {
                    let page = page?;
                    bytes += page.differences.iter().map(|it| size_of_val(it) + 2 * it.name.len()).sum::<usize>();
                    all.extend(page.differences);
                    request.after = page.next;
                    if request.after.is_none() && bytes <= bytes_max {
                        all.sort();
                        return Ok(Some(all));
                    }
                }
            }
        }
        Ok(None)
    }

    /// Returns the directories with snapshots or a schedule that this client can see, by name.
    pub async fn snapshot_roots(&self) -> Result<Vec<RootInfo>, ClientError> {
        let (mut request, mut all) = (ListRoots { after: None }, Vec::new());
        loop {
            let page = self.client.leader.ask(&request, Subject::Cluster).await?;
            all.extend(page.roots);
            if page.next <= request.after {
                all.sort_by(|one, other| one.directory.cmp(&other.directory));
                return Ok(all);
            }
            request.after = page.next;
        }
    }
}

impl Snapshots {
    pub(crate) fn target(&self) -> FileTarget {
        self.directory.clone().map_or(FileTarget::Inode(InodeId::ROOT), Into::into)
    }

    /// Takes a snapshot. Before the first snapshot of a directory, the cluster checks the hard links in it.
    ///
    /// # Errors
    /// Also if a file in the directory has a name outside of it.
    pub async fn create(&self, name: &str) -> Result<SnapshotInfo, SnapshotError> {
        self.ask_when_ready(CreateSnapshot { directory: self.target(), name: name.to_owned() }).await
    }

    /// Takes the snapshot with which a rollback can be undone, under a name with the time.
    ///
    /// # Errors
    /// Those of [`Snapshots::create`].
    pub async fn create_before_rollback(&self) -> Result<SnapshotInfo, SnapshotError> {
        let now = self.tree.client.world.wall_clock.now();
        self.create(&format!("before-restore-{}.{:03}", SnapshotInfo::name_at(now), now.0 % 1000)).await
    }

    /// Replaces the schedule. An empty one leaves the existing snapshots alone.
    ///
    /// # Errors
    /// Those of [`Snapshots::create`], or this client is no administrator.
    pub async fn set_schedule(&self, schedule: SnapshotSchedule) -> Result<(), SnapshotError> {
        self.ask_when_ready(SetSnapshotSchedule { directory: self.target(), schedule }).await
    }

    async fn ask_when_ready<R: Clone>(&self, request: R) -> Result<<Once<R> as Request>::Reply, SnapshotError>
    where
        Once<R>: Request,
    {
        let (directory, client) = (self.target(), &self.tree.client);
        loop {
            match client.ask_once(&request, Subject::File(&directory)).await {
                Err(ClientError::Refused(Refusal::Snapshot(SnapshotRefusal::LinksUnchecked))) => self.prepare().await?,
                reply => return Ok(reply?),
            }
        }
    }

    pub(crate) async fn prepare(&self) -> Result<(), SnapshotError> {
        let request = PrepareSnapshots { directory: self.target() };
        loop {
            match self.tree.client.leader.ask(&request, Subject::File(&request.directory)).await? {
                RootReadiness::Checking => {}
                RootReadiness::Ready => return Ok(()),
                RootReadiness::CrossingLinks(names) => return Err(SnapshotError::CrossingLinks(names)),
            }
        }
    }

    /// Deletes, holds or releases a snapshot.
    pub async fn change(&self, name: &str, action: SnapshotAction) -> Result<(), ClientError> {
        let request = ChangeSnapshot { directory: self.target(), name: name.to_owned(), action };
        self.tree.client.ask_once(&request, Subject::File(&request.directory)).await
    }

    /// Returns all snapshots, the oldest first.
    pub async fn list(&self) -> Result<Vec<SnapshotInfo>, ClientError> {
        self.tree.snapshots_of(&self.target()).await
    }

    /// Returns what has changed from a snapshot to a later one, or until now, sorted by name.
    pub async fn diff(&self, from: &str, to: Option<&str>) -> Result<Vec<Difference>, ClientError> {
        Ok(self.tree.differences(&self.target(), (from, to), usize::MAX).await?.unwrap_or_default())
    }
}

fn join_names(names: &[FileName]) -> String {
    Vec::from_iter(names.iter().map(ToString::to_string)).join(", ")
}
