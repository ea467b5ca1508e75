//! Serves the requests about who writes to a mirror's source, and notes whom a demotion interrupts.

use super::MirrorServer;
use dfs_core::limit::SESSION_LABEL_BYTES_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::transfer::mirror::writers::WriterTable;
use dfs_core::types::id::InodeId;
use dfs_core::wire::metadata::{
    ChangeMirror, FileTarget, ListWriters, MirrorChange, MirrorRefusal, MirrorStatus, Once,
    ReportWrites, ShowMirror, SourceWriter, SourceWriters,
};
use dfs_metadata::{self as meta, Caller};
use std::time::Duration;
use tokio::time::sleep;

/// The time that mounts get to find a new leader, and to repeat their reports.
const NEW_LEADER_GRACE: Duration = Duration::from_secs(5);

impl MirrorServer<'_> {
    /// Records where a mount is writing. Returns true if the cluster has mirrors.
    pub(crate) async fn report_writes(
        &self,
        ReportWrites { label, inodes }: ReportWrites,
        client: &Caller,
    ) -> Result<bool, Refusal> {
        if label.len() > SESSION_LABEL_BYTES_MAX {
            return Err(Refusal::Malformed);
        }

        let roots =
            self.leader.read(client, move |access| meta::mirrors_above(access, &inodes)).await?;
        let has_mirrors = roots.is_some();
        let mount = SourceWriter::Mount { user: client.name().to_owned(), label };
        self.with_writers(|table, now| {
            table.handle_report(now, &mount, &roots.unwrap_or_default())
        });
        Ok(has_mirrors)
    }

    /// Returns a source's writers. Only an administrator learns who they are.
    pub(crate) async fn list_writers(
        &self,
        ListWriters { directory }: ListWriters,
        client: &Caller,
    ) -> Result<SourceWriters, Refusal> {
        let status = self.stored_status(directory, client).await?;
        let root = status.place.root;
        let is_demoted = status.mirror.ok_or(MirrorRefusal::NotSource)?.check_writable().is_err();
        sleep(NEW_LEADER_GRACE.saturating_sub(self.raft.time_as_leader())).await;
        let stored = self.stored_writers(root).await?;

        let mut writers = self.with_writers(|table, now| table.list(now, root, is_demoted, stored));
        if !client.is_privileged() {
            writers.named.clear();
        }
        Ok(writers)
    }

    /// Changes a directory's role. If that demotes a writable source, remembers its writers.
    pub(crate) async fn change_mirror(
        &self,
        request: Once<ChangeMirror>,
        client: &Caller,
    ) -> Result<(), Refusal> {
        if request.request.change != MirrorChange::Demote {
            return self.raft.write_for(client, request).await;
        }

        let status = self.stored_status(request.request.directory.clone(), client).await?;
        let root = status.place.root;
        if status.mirror.is_none_or(|mirror| mirror.check_writable().is_err()) {
            return self.raft.write_for(client, request).await;
        }

        self.with_writers(|table, _| table.forget_demotion(root));
        self.raft.write_for(client, request).await?;

        // The demotion has succeeded even if this read fails. Its writers then count as unknown.
        if let Ok(stored) = self.stored_writers(root).await {
            self.with_writers(|table, now| table.handle_demotion(now, root, stored));
        }
        Ok(())
    }

    async fn stored_status(
        &self,
        directory: FileTarget,
        client: &Caller,
    ) -> Result<MirrorStatus, Refusal> {
        let request = ShowMirror { directory };
        self.leader.read(client, move |access| meta::show_mirror(access, &request)).await
    }

    async fn stored_writers(&self, root: InodeId) -> Result<Vec<SourceWriter>, Refusal> {
        self.leader.read(&Caller::Cluster, move |access| meta::stored_writers(access, root)).await
    }

    /// Calls `action` with this term's table and the current time.
    fn with_writers<T>(&self, action: impl FnOnce(&mut WriterTable, Duration) -> T) -> T {
        let term = self.raft.leadership().term;
        let now = self.leader.wall_clock.since_boot();
        action(self.memory.writers.lock().in_term(term), now)
    }
}
