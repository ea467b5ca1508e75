//! Recovers the metadata cluster on one node that is not running.

use crate::environment::Environment;
use crate::node::{StartError, check_level, lock};
use crate::settings::{NodeSettings, RoleSettings};
use dfs_core::format::LevelRange;
use dfs_core::limit::READ_LEASE_TERM_AT_LEADER;
use dfs_engine::disk::directory::open_to_read;
use dfs_engine::raft::backup::{self, BackupSource, NoNewestBackup};
use dfs_engine::raft::{
    RecoverRaft, RecoveredState, RecoveryError, RecoveryRequest, RecoverySource,
};
use dfs_transport::endpoint::{Endpoint, EndpointSettings};
use futures_util::future::BoxFuture;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use tokio::time::{Instant, sleep_until};

/// Recovers the metadata, with this node as the only member of the Raft cluster.
///
/// Call this only if a majority of the metadata nodes has lost its data for good. Then start this
/// node as usual, and the others with empty data directories.
///
/// # Errors
/// [`StartError::InUse`] if the node is running. [`RecoveryError`] says why the metadata cannot be
/// recovered.
pub fn recover(
    settings: &NodeSettings,
    environment: Environment,
    request: RecoveryRequest,
) -> BoxFuture<'_, Result<Result<RecoveredState, RecoveryError>, StartError>> {
    let Environment { world, identity, disk, stores, build, .. } = environment;
    let address = settings.advertise.unwrap_or(settings.listen);
    let seeds = match &settings.role {
        RoleSettings::Metadata { metadata, .. } | RoleSettings::Storage { metadata, .. } => {
            metadata.clone()
        }
    };

    Box::pin(async move {
        check_level(&world, disk.clone(), build).await?;
        let _lock = lock(&world, disk.clone()).await?;

        let work = async {
            // Storage nodes look for their leader at this node's port. A file names them itself.
            let is_file = matches!(request.source, RecoverySource::Backup(_));
            let port = if is_file { 0 } else { settings.listen.port() };
            let listen = SocketAddr::new(settings.listen.ip(), port);
            let endpoint = Endpoint::bind(
                &world,
                identity,
                EndpointSettings { listen, build, ..EndpointSettings::default() },
            )?;

            let peers = endpoint.peers();
            let recovery = RecoverRaft {
                world: &world,
                node: settings.node,
                address,
                seeds,
                peers,
                disk,
                stores,
                endpoint: endpoint.clone(),
                request,
                levels: build.levels,
            };

            // Outlast the read leases of the lost majority, so that no mount shows lost changes
            // afterwards. The lock keeps this node from starting meanwhile.
            let leases_expire_at = Instant::now() + READ_LEASE_TERM_AT_LEADER;
            let outcome = recovery.run().await;
            endpoint.close().await;
            if outcome.is_ok() {
                sleep_until(leases_expire_at).await;
            }
            Ok(outcome)
        };

        world.scope.enter(work).await
    })
}

/// Opens the metadata backup at `path`. If `path` is a directory, opens its newest backup.
///
/// # Errors
/// [`io::ErrorKind::NotFound`] if the backup is missing, and [`io::ErrorKind::InvalidInput`] if the
/// names do not show which is the newest. Other errors if it cannot be read.
pub fn find_backup(path: &Path) -> io::Result<BackupSource> {
    let open_newest = || -> io::Result<BackupSource> {
        let path = if path.is_dir() { newest_backup_in(path)? } else { path.to_owned() };
        let name = path.file_name().and_then(|name| name.to_str());
        let named_last = name.and_then(backup::last_entry_in_name);
        Ok(BackupSource { named_last, ..BackupSource::new(open_to_read(&path)?) })
    };

    // Try twice, because a running storage node renames its backup after each increment.
    open_newest().or_else(|_| open_newest())
}

fn newest_backup_in(directory: &Path) -> io::Result<PathBuf> {
    let state = open_to_read(&directory.join("state")).ok();
    let names = std::fs::read_dir(directory)?
        .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
        .collect::<io::Result<Vec<String>>>()?;

    let name = backup::choose_newest(&names, state.as_ref()).map_err(|error| {
        let kind = match error {
            NoNewestBackup::Empty | NoNewestBackup::Missing { .. } => io::ErrorKind::NotFound,
            NoNewestBackup::Ambiguous { .. } => io::ErrorKind::InvalidInput,
        };
        io::Error::new(kind, error)
    })?;
    Ok(directory.join(name))
}

/// Returns the backups in the directory `path`, sorted by name, or `path` itself if it is a file.
///
/// # Errors
/// [`io::ErrorKind::NotFound`] if there is no backup. Other errors if `path` cannot be read.
pub fn list_backups(path: &Path) -> io::Result<Vec<PathBuf>> {
    if !std::fs::metadata(path)?.is_dir() {
        return Ok(vec![path.to_owned()]);
    }

    let files = std::fs::read_dir(path)?.map(|entry| Ok(entry?.path()));
    let mut backups = files.collect::<io::Result<Vec<PathBuf>>>()?;
    backups.retain(|file| file.extension().is_some_and(|extension| extension == "backup"));
    backups.sort_unstable();
    if backups.is_empty() { Err(io::ErrorKind::NotFound.into()) } else { Ok(backups) }
}

/// Reads and checks a whole backup file.
///
/// # Errors
/// [`io::ErrorKind::InvalidData`] if the file is incomplete or damaged.
/// [`io::ErrorKind::Unsupported`] if a build with these `levels` does not support its level.
pub fn check_backup(path: &Path, levels: LevelRange) -> io::Result<()> {
    backup::verify(open_to_read(path)?, levels).map(drop)
}
