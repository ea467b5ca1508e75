//! `AuditLog`: writes the feed of the whole tree, and this node's refusals, to a file of JSON
//! lines. See docs/operating/audit-log.md.
//!
//! Every metadata node follows its own copy of the feed, so an election does not matter to it. The
//! position is saved after the lines are synced. A crash can thus repeat lines, but not lose them.

mod line;

use crate::environment::EnvironmentError;
use crate::parts::NodeParts;
use crate::settings::NodeSettings;
use dfs_actors::metadata::namespace::MetadataParts;
use dfs_core::format::FormatLevel;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{ChangeSettings, FeedCursor, FeedRefusal};
use dfs_core::settings::{SettingChange, SettingKey};
use dfs_core::types::time::WallTime;
use dfs_core::wire::metadata::FeedStart;
use dfs_engine::raft::RaftHandle;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::sleep;

/// The log in the data directory is renamed at this size, which replaces the previous one.
const OWN_LOG_BYTES_MAX: u64 = 256 << 20;
/// Maximum number of changes in one write.
const PAGE_MAX: u32 = 1000;
/// The pause after a write, in which more lines collect for the next sync.
const WRITE_PAUSE: Duration = Duration::from_millis(20);
/// The pause after a failed write.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The files of a node's audit log.
#[derive(Clone, Debug)]
pub struct AuditFiles {
    log: PathBuf,
    /// True if the setting `audit_log` names the log. Its operator then rotates it.
    is_configured: bool,
    /// Holds the cursor after the last line.
    position: PathBuf,
}

impl AuditFiles {
    /// Finds the files, and checks that a configured log can be written.
    pub(crate) fn of(settings: &NodeSettings) -> Result<AuditFiles, EnvironmentError> {
        let files = AuditFiles {
            log: settings.audit_log.clone().unwrap_or_else(|| settings.data.join("audit.jsonl")),
            is_configured: settings.audit_log.is_some(),
            position: settings.data.join("audit.position"),
        };
        if files.is_configured {
            files
                .open()
                .map_err(|source| EnvironmentError::Audit { path: files.log.clone(), source })?;
        }
        Ok(files)
    }

    /// Opens the log for appending. Only its owner may read it, because it names all users' files.
    fn open(&self) -> io::Result<File> {
        OpenOptions::new().create(true).append(true).mode(0o600).open(&self.log)
    }

    /// Appends whole lines or nothing, and saves the position after them.
    ///
    /// The log is opened each time, so that renaming it rotates it.
    fn append(&self, lines: &str, position: Option<FeedCursor>) -> io::Result<()> {
        let mut file = self.open()?;
        let length = file.metadata()?.len();
        let written = file.write_all(lines.as_bytes()).and_then(|()| match file.sync_data() {
            // A pipe cannot be synced.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
            result => result,
        });
        written.inspect_err(|_| drop(file.set_len(length)))?;

        // The following failures only repeat lines after a restart, or postpone the rotation.
        if length == 0 {
            let _ = self.log.parent().map(|parent| File::open(parent)?.sync_all());
        }
        if let Some(position) = position {
            let new = self.position.with_extension("new");
            let _ = fs::write(&new, position.to_string())
                .and_then(|()| fs::rename(new, &self.position));
        }
        if length >= OWN_LOG_BYTES_MAX && !self.is_configured {
            let _ = fs::rename(&self.log, self.log.with_added_extension("1"));
        }
        Ok(())
    }
}

/// Writes the log whenever the cluster's setting or the node's is on.
pub async fn run(parts: Arc<NodeParts>, node: MetadataParts) -> ! {
    let Some(machine) = &parts.machine else { std::future::pending().await };
    let (files, raft, scope) = (&machine.audit, &node.raft, &parts.world.scope);
    let queue = raft.audit();
    queue.is_enabled.store(files.is_configured, Ordering::Relaxed);

    let path = files.position.clone();
    let saved = scope.blocking(move || fs::read_to_string(path).ok()?.parse().ok());
    let mut cursor: Option<FeedCursor> = saved.await.ok().flatten();
    let mut states = raft.states();
    // The feed outlasts the setting, so that the last changes before it ended are logged.
    let mut has_feed = true;

    loop {
        states.mark_unchanged();
        has_feed |= raft.is_audited();
        queue.is_enabled.store(files.is_configured || raft.is_audited(), Ordering::Relaxed);
        if files.is_configured {
            turn_on(raft).await;
        }

        let (requests, lost) = queue.take();
        let mut lines = String::from_iter(requests.into_iter().map(line::of_request));
        if lost > 0 {
            lines += &line::of_lost_requests(lost, parts.world.wall_clock.now());
        }

        let mut more = false;
        if has_feed {
            let start = cursor.map_or(FeedStart::Time(WallTime(0)), FeedStart::Cursor);
            match raft
                .read_local(move |view| dfs_metadata::read_audit_feed(view, start, PAGE_MAX))
                .await
            {
                Ok(page) => {
                    for entry in &page.entries {
                        lines += &line::of_entry(entry, cursor.replace(entry.next).is_none());
                    }
                    (cursor, more) = (Some(page.next), page.more);
                }
                Err(Refusal::Feed(FeedRefusal::ForeignCursor)) => (cursor, more) = (None, true),
                Err(Refusal::Feed(FeedRefusal::NotWatched)) => has_feed = false,
                Err(refusal) => tracing::debug!(%refusal, "cannot read the feed for the audit log"),
            }
        }

        let lines = Arc::<str>::from(lines);
        while !lines.is_empty() {
            let (own_files, lines) = (files.clone(), lines.clone());
            let outcome = scope.blocking(move || own_files.append(&lines, cursor)).await;
            let outcome = outcome.unwrap_or_else(|killed| Err(io::Error::other(killed)));
            queue.is_failing.store(outcome.is_err(), Ordering::Relaxed);
            let Err(error) = outcome else { break };
            tracing::error!(%error, "cannot write the audit log {}", files.log.display());
            sleep(RETRY_PAUSE).await;
        }

        if !more {
            sleep(WRITE_PAUSE).await;
            tokio::select! {
                biased;
                () = queue.added.notified() => {}
                _ = states.changed() => {}
            }
        }
    }
}

/// Turns the cluster's setting on, if this node leads and the format level has it.
async fn turn_on(raft: &RaftHandle) {
    if raft.is_leader() && !raft.is_audited() && raft.state().level >= FormatLevel::RELEASE_0_5 {
        let changes = vec![SettingChange { key: SettingKey::Audit, value: 1 }];
        if let Err(refusal) =
            raft.write(raft.new_request_key().of(ChangeSettings { changes })).await
        {
            tracing::debug!(%refusal, "failed to turn the audit log on");
            sleep(RETRY_PAUSE).await;
        }
    }
}
