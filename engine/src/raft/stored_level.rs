//! Keeps a metadata node from starting in a cluster whose format level is too low for its build.
//!
//! The check only reads the data directory, so the earlier release finds it as it left it. It does
//! not open the key-value store, because that already changes files. See ADR 0071.

use super::log_store::ReadLog;
use super::snapshot::SnapshotFile;
use super::state_machine::SNAPSHOT;
use super::types::Payload;
use super::wire::Introduction;
use super::{OpenRaft, RaftOpenError, introductions};
use crate::directory_level::DirectoryLevel;
use crate::disk::Disk;
use dfs_core::format::{FormatLevel, LevelRange};
use dfs_core::limit::RAFT_APPEND_BYTES_MAX;
use dfs_core::meta::{self, Command};
use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

/// The cluster as a node's snapshot and log describe it.
#[derive(Default)]
struct StoredCluster {
    /// The highest format level found, or `None` if the cluster was not initialised.
    level: Option<FormatLevel>,
    /// The addresses of the current and former members.
    members: BTreeSet<SocketAddr>,
}

/// Checks that the cluster has reached the lowest format level at which this build runs.
///
/// # Errors
/// [`RaftOpenError::NotFinalized`], or the data directory cannot be read.
pub(super) async fn check(open: &OpenRaft<'_>) -> Result<(), RaftOpenError> {
    let disk = open.disk.clone();
    let levels = open.levels;
    let result = open.world.scope.blocking(move || StoredCluster::read(disk, levels)).await;
    let StoredCluster { level, mut members } =
        result.map_err(io::Error::from).flatten().map_err(RaftOpenError::Storage)?;

    let low_level = level.filter(|level| *level < levels.oldest);
    let Some(Err(unsupported)) = low_level.map(|level| levels.check(level)) else { return Ok(()) };

    // Ask the other members: this node may only have missed the entry that raised the level.
    members.extend(open.peers.resolve(&open.seeds).await);
    members.remove(&open.address);
    let introduction = Introduction::without_log(open.node, open.address);
    let others = introductions::find_running(&open.peers, &introduction, members).await;

    if others.values().any(|other| other.level >= levels.oldest) {
        Ok(())
    } else {
        Err(RaftOpenError::NotFinalized(unsupported))
    }
}

impl StoredCluster {
    /// Reads the snapshot and the log, unless the directory's level already is within `levels`.
    ///
    /// A lower level proves nothing, because a new or damaged directory also reports the first
    /// level. Blocks the thread.
    fn read(disk: Arc<dyn Disk>, levels: LevelRange) -> io::Result<StoredCluster> {
        let mut cluster = StoredCluster::default();
        let directory_level = DirectoryLevel::open(disk.clone(), levels)?.get();
        if directory_level >= levels.oldest {
            cluster.level = Some(directory_level);
            return Ok(cluster);
        }

        // Skip files that are missing or damaged. Opening the engine reports or replaces them.
        if let Err(error) = cluster.add_snapshot(&*disk) {
            tracing::debug!(%error, "cannot read the format level from the snapshot");
        }
        if let Err(error) = cluster.add_log(&*disk) {
            tracing::debug!(%error, "cannot read the format level from the log");
        }
        Ok(cluster)
    }

    fn add_snapshot(&mut self, disk: &dyn Disk) -> io::Result<()> {
        let snapshot = SnapshotFile::open(disk, SNAPSHOT)?;
        let membership = snapshot.position()?.membership;
        self.members.extend(membership.nodes().map(|(_, member)| member.address));

        if meta::cluster(&snapshot).map_err(io::Error::other)?.is_some() {
            self.level = Some(meta::format_level(&snapshot).map_err(io::Error::other)?);
        }
        Ok(())
    }

    fn add_log(&mut self, disk: &dyn Disk) -> io::Result<()> {
        let Some(log) = ReadLog::salvage(disk).map_err(io::Error::other)?.log else {
            return Ok(());
        };
        let mut is_initialised = self.level.is_some() || log.head.purged.is_some();
        let mut next_index = 0;

        loop {
            let entries = log.page(disk, next_index, RAFT_APPEND_BYTES_MAX)?;
            let Some(last) = entries.last() else { return Ok(()) };
            next_index = last.log_id.index + 1;

            for entry in entries {
                match entry.payload {
                    Payload::Blank => {}
                    Payload::Membership(membership) => {
                        self.members.extend(membership.nodes().map(|(_, member)| member.address));
                    }
                    // `RaiseLevel` proves nothing, because it may have been refused. The entries
                    // after it do: a leader proposes none above the cluster's level.
                    Payload::Normal(entry) => {
                        if let Command::Initialise(initialise) = &entry.command {
                            is_initialised = true;
                            self.level = self.level.max(Some(initialise.level));
                        } else if is_initialised {
                            self.level = self.level.max(Some(entry.level()));
                        }
                    }
                }
            }
        }
    }
}
