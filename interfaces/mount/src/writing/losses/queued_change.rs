//! Applies the outcome of deferred changes to the mount's caches, and reports their loss.

use super::Losses;
use crate::entry_name::EntryName;
use crate::error::loss_errno;
use crate::inode::Inode;
use crate::limit::{CACHE_TIME, STOP_REPORT_WAIT_MAX};
use crate::state::SpaceReservation;
use crate::writing::rescue::{Rescue, RescuedFile};
use dfs_client::{
    ChangeObserver, ClientError, InodeId, LostChange, NameBytes, SessionId, SubqueueId,
};
use dfs_core::lease::delegation::Confirmation;
use dfs_core::model::refusal::Refusal;
use dfs_core::wire::metadata::{Change, CommitTarget, FilePath, FileType, ReportStoppedQueue};
use rustix::io::Errno;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use tokio::time::{Instant, timeout};

/// What the mount keeps for a deferred change until the cluster has decided on it.
pub struct QueueObserver {
    pub losses: Weak<Losses>,
    /// The changed inode, and then any replaced one. These references prevent their eviction.
    pub inodes: Vec<Arc<Inode>>,
    pub session: Option<SessionId>,
    /// The process that made the change, or zero if it is unknown.
    pub process: u32,
    pub _reservation: Option<SpaceReservation>,
}

impl ChangeObserver for QueueObserver {
    fn confirmed(self: Box<Self>, confirmation: Option<&Confirmation>) {
        for inode in &self.inodes {
            inode.state.lock().commits().handle_confirmed(confirmation, Instant::now());
        }
    }

    fn lost(self: Box<Self>, loss: &LostChange) {
        if let Some(losses) = self.losses.upgrade() {
            losses.handle_lost_change(&self, loss);
        }
    }
}

impl Losses {
    /// Fails if a subqueue is stopped. The caller must return the error to a program.
    pub fn admit_change(&self, subqueue: SubqueueId) -> Result<(), Errno> {
        self.queue_losses.lock().report_to_change(subqueue, Instant::now())
    }

    /// Fails like [`Losses::admit_change`], but only for a process that has lost changes.
    pub fn admit_removal(&self, subqueue: SubqueueId, process: u32) -> Result<(), Errno> {
        self.queue_losses.lock().report_to_removal(subqueue, process, Instant::now())
    }

    /// Records that an admitted change returns `error` to a program, which may report a stop.
    pub fn handle_failure(&self, subqueue: SubqueueId, error: Errno) {
        self.queue_losses.lock().handle_failure(subqueue, error, Instant::now());
    }

    /// Fails like [`Losses::admit_change`], but does not count as a report to a program.
    pub fn check_subqueue(&self, subqueue: SubqueueId) -> Result<(), Errno> {
        self.queue_losses.lock().check(subqueue, Instant::now())
    }

    /// Fails if deferred changes of a subqueue were lost since its last `fsync`, or below `target`.
    pub fn report_to_sync(&self, subqueue: SubqueueId, target: InodeId) -> Result<(), Errno> {
        self.queue_losses.lock().report_to_sync(subqueue, target, Instant::now())
    }

    /// Forgets what was predicted for a dropped change, and makes the affected programs fail.
    fn handle_lost_change(&self, change: &QueueObserver, loss: &LostChange) {
        let error = loss_errno(&loss.cause);
        let now = Instant::now();
        let subject = change.inodes.first();
        self.context.session.record_failure(change.session);
        if matches!(*loss.cause, ClientError::Refused(Refusal::InodeNotReserved)) {
            self.context.reserved_ids.discard();
        }

        if self.context.writes_back() {
            self.stop_subqueue(subject, change.process, loss);
            if change.session.is_some() {
                self.mark_lock_holders(loss.subqueue);
            }
        }

        for inode in &change.inodes {
            inode.state.lock().commits().handle_discarded(now);
            self.queue_losses.lock().add_mispredicted(inode.id);
        }
        for id in changed_directories(&loss.change) {
            if let Some(directory) = self.names.live.get(id) {
                directory.state.lock().commits().handle_lost_entry(now);
                self.queue_losses.lock().add_mispredicted(id);
            }
        }

        if let Some(inode) = subject {
            self.lose_change_of(inode, loss, error);
        }
        self.loss_signal.notify_one();
    }

    /// Makes a file's handles and its next `fsync` fail, and drops the content of a lost commit.
    fn lose_change_of(&self, inode: &Inode, loss: &LostChange, error: Errno) {
        if !self.context.writes_back() && !inode.is_unreachable() {
            let cause = &loss.cause;
            tracing::error!(file = inode.describe(), %cause, "changes to a file were lost");
        }

        self.context.session.record_failure(inode.pending_session());
        inode.state.lock().record_loss(error);
        if matches!(loss.change, Change::Commit(_)) {
            inode.state.lock().commits().lose_provisional_content(error, Instant::now());
        }

        if inode.is_unreachable() {
            self.names.live.remove_names(inode.id);
        }
        self.failed.lock().record_loss(inode.cluster_id(), error);
    }

    /// Makes a subqueue's next unlocks fail, even if another program has ended its stop by then.
    fn mark_lock_holders(&self, subqueue: SubqueueId) {
        for file in self.kernel.open_files() {
            if file.subqueue == subqueue && (self.is_locked)(file.inode.cluster_id()) {
                file.has_loss_under_lock.store(true, Ordering::Relaxed);
            }
        }
    }

    /// Stops the subqueue of a dropped change, and keeps the change for the rescue.
    fn stop_subqueue(&self, subject: Option<&Arc<Inode>>, process: u32, loss: &LostChange) {
        let description = self.describe_change(subject, loss);
        let files = match (&loss.change, subject) {
            (Change::Commit(_), Some(inode)) => self.files_to_rescue(inode),
            _ => Vec::new(),
        };

        let error = loss_errno(&loss.cause);
        for directory in self.affected_directories(subject, &loss.change) {
            let directories = self.with_ancestors(directory);
            self.queue_losses.lock().add_location(loss.subqueue, directories, error);
        }

        let mut losses = self.queue_losses.lock();
        losses.stop(loss.subqueue, process, error);
        if let Some(description) = description {
            losses.add_dropped(loss.subqueue, description, files, loss.cause.to_string());
        }
    }

    /// Returns the directories whose names, files or attributes a change affects, if known.
    fn affected_directories(
        &self,
        subject: Option<&Arc<Inode>>,
        change: &Change<()>,
    ) -> Vec<InodeId> {
        let directories = changed_directories(change);
        let Some(inode) = subject.filter(|_| directories.is_empty()) else { return directories };

        if inode.state.lock().is_directory() {
            return vec![inode.id];
        }
        self.names.live.first_name(inode.id).map(|name| name.directory).into_iter().collect()
    }

    /// Returns a directory and its cached ancestors. The last is always the mounted directory.
    fn with_ancestors(&self, mut directory: InodeId) -> Vec<InodeId> {
        let root = self.names.live.root();
        let mut directories = Vec::new();

        // Stale names can form a cycle.
        while directory != root && !directories.contains(&directory) {
            directories.push(directory);
            directory = self.names.live.first_name(directory).map_or(root, |name| name.directory);
        }

        directories.push(root);
        directories
    }

    /// Returns a regular file's queued content and its buffered writes, unless it was removed.
    fn files_to_rescue(&self, inode: &Inode) -> Vec<RescuedFile> {
        let mut path = self.names.live.path(inode.id);
        let size = inode.size();
        let state = inode.state.lock();
        let mut files = Vec::new();
        if !state.is_regular() || state.links().is_nameless() {
            return files;
        }

        if let Some(content) = state.provisional_bytes() {
            files.push(RescuedFile::whole(path.clone(), content.clone()));
        }
        if state.pending().dirty().data_bytes() > 0 {
            path.as_mut_os_string().push(".partial");
            let parts = state.shown().parts((0..size).into());
            files.push(RescuedFile { path, parts, spill: state.pending().spill() });
        }
        files
    }

    /// Keeps the pending changes of a file for the rescue, before they are lost.
    pub(super) fn keep_for_rescue(&self, inode: &Inode, reason: &str) {
        // Without write-back, a subqueue stands for a thread, but a rescue names a user.
        let subqueue = if self.context.writes_back() {
            inode.subqueue()
        } else {
            SubqueueId(self.context.owner().user)
        };
        let files = self.files_to_rescue(inode);

        if !files.is_empty() {
            let change = format!("write {}", inode.describe());
            self.queue_losses.lock().add_dropped(subqueue, change, files, reason.to_owned());
            self.loss_signal.notify_one();
        }
    }

    /// Describes a dropped change in one line, unless its file's creation was dropped already.
    fn describe_change(&self, subject: Option<&Arc<Inode>>, loss: &LostChange) -> Option<String> {
        let file = subject.filter(|inode| !inode.is_unreachable()).map(|inode| inode.describe());
        let show = |path: &FilePath| {
            let name = EntryName::from(path);
            NameBytes::from(self.names.live.path(name.directory).join(name.name).as_os_str())
        };

        Some(match &loss.change {
            Change::Commit(commit) => match &commit.target {
                CommitTarget::Path(path, new) if new.attributes.file_type == FileType::Symlink => {
                    format!("symlink {} -> {}", show(path), NameBytes::from(&loss.content[..]))
                }
                CommitTarget::Path(path, _) => format!("create {}", show(path)),
                _ => format!("write {}", file?),
            },
            Change::MakeDirectory { request, .. } => format!("mkdir {}", show(&request.path)),
            Change::DeleteFile(request) => format!("remove {}", show(&request.path)),
            Change::RemoveDirectory(request) => format!("rmdir {}", show(&request.path)),
            Change::MoveName(request) => {
                format!("rename {} -> {}", show(&request.from), show(&request.to))
            }
            Change::SetAttributes(_) => {
                format!("set the attributes of {}", file?)
            }
        })
    }

    /// After each loss, makes the kernel drop the predicted attributes, and saves the files.
    pub async fn report_losses(self: Arc<Self>) -> ! {
        loop {
            let ids = self.queue_losses.lock().take_mispredicted();
            let inodes: Vec<_> = ids.into_iter().filter_map(|id| self.names.live.get(id)).collect();
            self.kernel.expire_attributes(&inodes).await;
            drop(inodes);

            self.rescue_stopped_subqueues().await;
            let _ = timeout(CACHE_TIME, self.loss_signal.notified()).await;
        }
    }

    /// Returns true while dropped changes still have to be saved or reported.
    pub(super) fn is_rescuing(&self) -> bool {
        self.queue_losses.lock().has_unsaved_changes() || self.rescue_turn.try_lock().is_err()
    }

    /// Saves the files of all stopped subqueues, and reports each stop in the log and as an event.
    pub async fn rescue_stopped_subqueues(&self) {
        let _turn = self.rescue_turn.lock().await;

        for report in self.save_stopped_subqueues().await {
            let request = self.context.client.tree().report_stopped_queue(report);
            if !matches!(timeout(STOP_REPORT_WAIT_MAX, request).await, Ok(Ok(()))) {
                tracing::warn!("could not record an event about the stopped queue");
            }
        }
    }

    /// Saves and logs all dropped changes, without waiting for the cluster. Returns their events.
    pub async fn save_stopped_subqueues(&self) -> Vec<ReportStoppedQueue> {
        let _turn = self.save_turn.lock().await;
        let mut reports = Vec::new();

        loop {
            let Some((SubqueueId(user), rescue)) = self.queue_losses.lock().take_rescue() else {
                break;
            };
            let changes = rescue.changes.len() as u32;
            let reason = rescue.reason.clone();
            if self.check_subqueue(SubqueueId(user)).is_err() {
                tracing::error!(user, changes, %reason, "a write-back queue stopped and lost changes");
            }

            let saved_files = self.save(rescue, user).await as u32;
            reports.push(ReportStoppedQueue { local_user: user, changes, saved_files, reason });
        }
        reports
    }

    /// Saves a rescue if the mount has a directory for that. Returns the number of saved files.
    async fn save(&self, rescue: Rescue, user: u32) -> usize {
        let Some(parent) = self.context.settings.rescue_directory.clone() else { return 0 };
        let fallback = self.context.settings.temporary_directory.clone();
        let save = move || rescue.save(&parent, user).or_else(|_| rescue.save(&fallback, user));
        let outcome = self.context.world.scope.blocking(save).await;

        match outcome.unwrap_or_else(|killed| Err(killed.into())) {
            Ok(saved) => {
                let directory = saved.directory.display().to_string();
                tracing::error!(files = saved.file_count, %directory, "saved the unstored files");
                self.queue_losses.lock().handle_rescued(directory);
                saved.file_count
            }
            Err(error) => {
                tracing::error!(%error, "could not save the unstored files");
                0
            }
        }
    }
}

/// Returns the directories in which a change adds or removes names, and any that it creates.
fn changed_directories(change: &Change<()>) -> Vec<InodeId> {
    match change {
        Change::Commit(commit) => match &commit.target {
            CommitTarget::Path(path, _) => vec![path.start],
            _ => Vec::new(),
        },
        Change::MakeDirectory { request, id } => {
            id.iter().copied().chain([request.path.start]).collect()
        }
        Change::DeleteFile(request) => vec![request.path.start],
        Change::RemoveDirectory(request) => vec![request.path.start],
        Change::MoveName(request) => vec![request.from.start, request.to.start],
        Change::SetAttributes(_) => Vec::new(),
    }
}
