//! The other clients in a burst's directory: the plain client, a gateway and a second mount.

use super::history::{Item, TreeState, UserHistory};
use super::{Burst, BurstFaults, DISTURBED_AFTER, lock_file};
use crate::check::freshness::READS_ARE_FRESH;
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::workload::common_files;
use crate::workload::mount::call::Call;
use crate::workload::mount::interface::errno;
use crate::workload::mount::kernel::Program;
use crate::workload::objects::digests;
use crate::world::random::Random;
use bytes::Bytes;
use dfs_client::{Client, ClientError, FileName, InodeId, StageRequest, UploadRequest};
use dfs_core::model::DelegationMode;
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{
    CommitTarget, FileMode, FileType, ListEntry, ListLevel, NewObject, ObjectKey, OpenObject,
    Quota, SnapshotAction, UploadTarget,
};
use dfs_mount::Errno;
use std::collections::BTreeMap;

/// Maximum number of visits to one burst. Each keeps the mount from deferring for a while.
const VISITS_MAX: u64 = 4;
/// The page size of listings. Every directory fits on one page.
const PAGE: u32 = 1000;
/// The content of the visitor's files.
const CONTENT: &[u8] = b"visitor";

/// The common files as a bucket.
#[derive(Clone)]
pub struct BucketAccess {
    /// A gateway's client, which acts for the bucket's owner.
    pub client: Client,
    pub directory: InodeId,
}

/// The interface of one visit.
enum Route<'r, 'w> {
    Client,
    Gateway(&'r BucketAccess),
    Mount(&'r Program<'w>),
}

impl Burst<'_> {
    /// Visits the directory a few times, preferably right after a deferred change.
    pub(super) async fn keep_visiting(&self, mut random: Random) -> Verdict {
        if !self.plan.has_visits {
            return Ok(());
        }

        let mode = DelegationMode::NewFiles;
        let mount = self.retry(async || self.mount(self.plan.visitor, mode).await).await?;
        let mut changes = random.within(DISTURBED_AFTER);

        for _ in 0..random.within(1..=VISITS_MAX) {
            self.until_deferring(changes).await;
            let progress = *self.progress.borrow();
            changes = progress.changes + random.within(1..=20);

            let route = match (random.index(3), &self.plan.bucket) {
                (0, _) => Route::Mount(&mount),
                (1, Some(bucket)) => Route::Gateway(bucket),
                _ => Route::Client,
            };
            let result = Box::pin(self.visit(route, &mut random)).await;
            let outcome = match result {
                Ok(()) if progress.is_over => "done",
                Ok(()) => "recall",
                Err(_) => "unknown",
            };
            self.count("burst-visit", outcome);
            self.excuse_visit(result)?;
        }

        self.excuse_visit(mount.files().stop().await.map_err(AnyError::from))
    }

    /// Reads or changes the directory with the plain client, as if its holder were not there.
    ///
    /// Only the lock file can conflict with the holder's changes.
    pub async fn intrude(&self, random: &mut Random) -> Verdict {
        if self.plan.faults == BurstFaults::Any {
            // The lock file often exists already, and a refusal changes nothing.
            self.excuse_visit(self.take_lock_file(self.last_lock_file.get()).await)?;
        }

        self.excuse_visit(Box::pin(self.add_file(Route::Client, random.number())).await)?;
        self.excuse_visit(self.list_tree(&self.root).await.map(drop))
    }

    /// Passes a violated guarantee on, and accepts any other error if a fault can have caused it.
    fn excuse_visit(&self, result: Verdict) -> Verdict {
        match result {
            Err(error) if !error.is::<Failure>() => {
                self.excuse(format_args!("another client fails: {error}"))
            }
            result => result,
        }
    }

    async fn visit(&self, route: Route<'_, '_>, random: &mut Random) -> Verdict {
        match random.index(12) {
            0..5 => self.check_last_changes(&route).await,
            5..8 => self.check_snapshot(random.number()).await,
            8 => self.add_file(route, random.number()).await,
            9 | 10 => self.take_lock_file(self.last_lock_file.get() + random.within(0..=1)).await,
            _ => {
                // A quota that is too small for the queued changes is a fault.
                let files =
                    if self.plan.expects_faults() { random.within(1..=30) } else { 100_000 };
                let quota = Quota { bytes: None, files: Some(files) };
                self.client().tree().set_quota(self.root.clone(), quota).await?;
                Ok(())
            }
        }
    }

    /// Returns the oldest state that a read may show if it begins now.
    fn oldest_state(&self, history: &UserHistory) -> usize {
        let is_healthy = !self.plan.expects_faults() && !self.plan.is_killed;
        if is_healthy { history.visible.max(history.durable) } else { history.durable }
    }

    /// Looks at the file that each user has changed last.
    async fn check_last_changes(&self, route: &Route<'_, '_>) -> Verdict {
        for history in &self.histories {
            let Some(path) = history.borrow().last_changed_file() else { continue };
            let mut oldest = self.oldest_state(&history.borrow());
            if let Route::Gateway(_) = route {
                oldest = history.borrow().oldest_object_state(oldest);
            }

            let size = match self.size_of(route, &path).await? {
                Err(Errno::NOENT) => None,
                // The file or its directory was removed during the call.
                Err(Errno::STALE) => continue,
                result => Some(result?),
            };
            let matches = |state: &TreeState| state.get(&path).and_then(Item::size) == size;
            let is_fresh = history.borrow_mut().observe(oldest, matches);
            let detail = format!("{path} has the size {size:?} in no state from {oldest} on");
            self.require(READS_ARE_FRESH, is_fresh, detail)?;
        }
        Ok(())
    }

    /// Returns the result of `stat`, or of its equivalent.
    async fn size_of(
        &self,
        route: &Route<'_, '_>,
        path: &str,
    ) -> Result<Result<u64, Errno>, AnyError> {
        Ok(match route {
            Route::Client => {
                let file = self.client().tree().stat(self.full_name(path)?).await;
                file.map(|file| file.size).map_err(errno)
            }
            Route::Gateway(bucket) => {
                let key = self.key(bucket, path)?;
                let request =
                    OpenObject { key, version: None, parts: Default::default(), locates: false };
                let object = bucket.client.objects().open(&request).await;
                object.map(|object| object.file.map_or(0, |file| file.size)).map_err(errno)
            }
            Route::Mount(mount) => mount.size_at(path).await,
        })
    }

    /// Takes a snapshot of the common files, which must have a recent state of each user.
    async fn check_snapshot(&self, number: u64) -> Verdict {
        let snapshots = self.client().snapshots(FileName::new(common_files::ROOT).ok());
        let name = format!("visit-{number}");
        let oldest_states =
            self.histories.each_ref().map(|history| self.oldest_state(&history.borrow()));
        snapshots.create(&name).await?;

        let path = format!("{}/.snapshots/{name}/{}", common_files::ROOT, self.name);
        let tree = self.read_tree(&FileName::new(path)?).await?;
        for (history, oldest) in self.histories.iter().zip(oldest_states) {
            let result = history.borrow_mut().observe_tree(oldest, &tree);
            self.judge(READS_ARE_FRESH, result.map_err(|detail| format!("in {name}, {detail}")))?;
        }

        snapshots.change(&name, SnapshotAction::Delete).await?;
        Ok(())
    }

    /// Creates a file under a name that nobody else uses.
    async fn add_file(&self, route: Route<'_, '_>, number: u64) -> Verdict {
        let name = format!("visit-{number}");

        match route {
            Route::Client => {
                drop(self.client().put(&format!("{}/{name}", self.root), CONTENT).await?)
            }
            Route::Gateway(bucket) => {
                let key = self.key(bucket, &name)?;
                let staging = StageRequest::new(UploadTarget::Replace(key.path()));
                let object = NewObject {
                    key,
                    condition: Default::default(),
                    digests: Some(digests(number)),
                    properties: Default::default(),
                };
                let target =
                    |_| async { Ok::<_, ClientError>(CommitTarget::Object(object.into())) };
                Box::pin(bucket.client.objects().put(Bytes::from(CONTENT), staging, target))
                    .await?;
            }
            Route::Mount(mount) => {
                mount.spawn().call(Call::WriteFile(name.clone(), CONTENT.into())).await?;
            }
        }
        self.record_creation(&name)
    }

    async fn take_lock_file(&self, number: u64) -> Verdict {
        let name = lock_file(number);
        let request = UploadRequest::new(self.full_name(&name)?, FileTime(1));

        match Box::pin(self.client().upload(Bytes::new(), request)).await {
            Ok(_) => self.record_creation(&name),
            Err(ClientError::NameExists { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Reads everything below `root`. Fails if the tree changes meanwhile.
    pub(super) async fn read_tree(&self, root: &FileName) -> Result<TreeState, AnyError> {
        let entries = self.list_tree(root).await?;
        let mut tree = TreeState::new();

        for (path, entry) in &entries {
            let ListEntry::File(file) = entry else {
                tree.insert(path.clone(), Item::Directory);
                continue;
            };
            let content =
                self.client().download(file, &Default::default())?.read_all().await?.into();
            let mode = file.attributes.mode.unwrap_or(FileMode::DEFAULT_FILE);
            let item = match file.attributes.file_type {
                FileType::Symlink => Item::Symlink(content),
                _ => Item::File { content, mode },
            };
            tree.insert(path.clone(), item);
        }

        // The last batch of a killed mount can arrive late.
        if *root == self.root && self.list_tree(root).await? != entries {
            return Err("the tree changed while it was read".into());
        }
        Ok(tree)
    }

    /// Returns the entries below `root` by their relative paths.
    async fn list_tree(&self, root: &FileName) -> Result<BTreeMap<String, ListEntry>, AnyError> {
        let root_length = root.prefix().len();
        let mut entries = BTreeMap::new();
        let mut pending = vec![root.prefix()];

        while let Some(prefix) = pending.pop() {
            let request = ListLevel { start: InodeId::ROOT, prefix, after: None, limit: PAGE };
            for entry in self.client().tree().list_level_page(&request).await?.entries {
                let text = entry.text().to_string();
                let name = text.trim_end_matches('/');
                if matches!(entry, ListEntry::Directory(_)) {
                    pending.push(FileName::new(name)?.prefix());
                }
                entries.insert(name[root_length..].to_owned(), entry);
            }
        }
        Ok(entries)
    }

    fn client(&self) -> &Client {
        self.plan.visitor.user.client()
    }

    fn full_name(&self, path: &str) -> Result<FileName, AnyError> {
        Ok(FileName::new(format!("{}/{path}", self.root))?)
    }

    fn key(&self, bucket: &BucketAccess, path: &str) -> Result<ObjectKey, AnyError> {
        Ok(ObjectKey::new(bucket.directory, &format!("{}/{path}", self.name))?)
    }
}
