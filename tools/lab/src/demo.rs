//! The demo: a local cluster stores a file, loses two nodes, and returns the file intact.
//!
//! The demo kills the metadata leader and a storage node. It also restores an overwritten file from
//! a snapshot, and reads it through the S3 gateway.
//!
//! It uses only the launcher, the client library and S3. The cluster's processes exit with the
//! demo, even if the demo is killed. Their files are deleted too, unless the demo was killed.

mod journal;

use crate::launcher::{DEV_USER, Launcher, Lifetime, ReadyCluster, RequestedShape};
use crate::s3_connection::Connection;
use dfs_client::failure::Failure;
use dfs_client::local_file::{Links, to_read};
use dfs_client::report::words::speed_summary;
use dfs_client::s3::Request;
use dfs_client::{
    Client, ClientSettings, DownloadRequest, FileSource, Progress, RollbackRequest, UploadRequest,
};
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::NodeName;
use dfs_core::types::name::FileName;
use dfs_core::types::unit::{ByteCount, count};
use dfs_core::wire::metadata::{BucketAcl, CreateBucket, SNAPSHOTS_DIRECTORY};
use dfs_machine::Program;
use dfs_transfer::{PartFile, download_file};
use dfs_transport::world::World;
pub use journal::Journal;
use sha2::{Digest as _, Sha256};
use std::fs::DirBuilder;
use std::io::Read;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use tokio::time::Instant;

/// The directory for the upload that runs after two nodes are killed. It later becomes a bucket.
const DEGRADED: &str = "degraded";

/// Number of bytes that the demo overwrites before it restores the snapshot.
const OVERWRITTEN_BYTES: usize = 16 * 1024;

/// Creates a progress display from a verb, such as `uploading`, and a file name.
pub type NewProgress = fn(&'static str, &str) -> Box<dyn Progress>;

/// Runs the demo, which uploads the local `file` as `name`. Adds each step to `journal`.
///
/// With `keep`, leaves the cluster running and returns its directory.
pub async fn run(
    world: &World,
    build: dfs_core::format::build::Build,
    file: &Path,
    name: &FileName,
    keep: bool,
    journal: &mut Journal,
) -> Result<Option<PathBuf>, Failure> {
    let lifetime = if keep { Lifetime::Independent } else { Lifetime::EndsWithParent };
    let directory =
        DemoDirectory::create(world, lifetime, Program { build, notes: journal.notes })?;
    play(world, &directory, file, name, journal).await?;
    if keep {
        return Ok(Some(directory.launcher.layout().root().to_owned()));
    }

    let start = Instant::now();
    directory.launcher.purge().await?;
    journal.add("stop", "stopped all nodes and deleted their data", start);
    Ok(None)
}

/// The demo's temporary directory, with its cluster.
///
/// Dropping it kills the nodes and deletes the directory, unless `keep` is true.
struct DemoDirectory {
    path: PathBuf,
    launcher: Launcher,
    keep: bool,
}

impl DemoDirectory {
    /// Creates the directory. With `Lifetime::Independent`, the directory and its cluster outlive
    /// this process.
    fn create(
        world: &World,
        lifetime: Lifetime,
        program: Program,
    ) -> Result<DemoDirectory, Failure> {
        let path = std::env::temp_dir().join(format!("dfs-demo-{:016x}", world.entropy.number()));
        let result = DirBuilder::new().mode(0o700).create(&path);
        result.map_err(Failure::cannot("create directory", &path))?;

        let launcher = Launcher::new(world, &path.join("cluster"), lifetime, program)?;
        Ok(DemoDirectory { path, launcher, keep: lifetime == Lifetime::Independent })
    }
}

impl Drop for DemoDirectory {
    fn drop(&mut self) {
        if !self.keep {
            self.launcher.destroy();
            let _ = std::fs::remove_dir_all(&self.path);
        }
    }
}

/// Starts the cluster, and runs all steps of the demo on it.
async fn play(
    world: &World,
    directory: &DemoDirectory,
    file: &Path,
    name: &FileName,
    journal: &mut Journal,
) -> Result<(), Failure> {
    let launcher = &directory.launcher;
    let start = Instant::now();
    let ReadyCluster { shape, missing, .. } = launcher.up(RequestedShape::default()).await?;
    // Fail if a node did not start: the cluster could not survive the kills below.
    if let Some(failure) = missing.into_values().next() {
        return Err(failure);
    }
    journal.add("start", shape.to_string(), start);

    let client = launcher.client(ClientSettings::default())?;
    let expected = sha256(world, file).await?;
    upload(world, &client, file, name, journal).await?;

    // Kill the leader, and the storage node with the most chunks.
    let leader = NodeName::metadata(client.admin().status().await?.leader.node);
    let nodes = client.admin().nodes().await?.storage;
    let fullest = nodes.iter().max_by_key(|node| node.load.map_or(0, |load| load.chunk_count));
    let fullest = fullest.ok_or_else(|| Failure::other("the cluster has no storage node"))?;
    for (name, role) in [
        (leader, "the metadata leader"),
        (NodeName::storage(fullest.address.node), "a storage node"),
    ] {
        let start = Instant::now();
        launcher.kill(name).await?;
        journal.add("kill", format!("{name}, {role}"), start);
    }

    // The status request waits until a new leader is elected.
    let start = Instant::now();
    let leader = NodeName::metadata(client.admin().status().await?.leader.node);
    journal.add("elect", format!("{leader} is the new leader"), start);

    let copy = directory.path.join("copy");
    download(world, &client, name, &copy, expected, journal).await?;

    // Show that writes, snapshots and S3 also work without the killed nodes.
    let second_name = FileName::new(format!("{DEGRADED}/{name}")).map_err(Failure::other)?;
    upload(world, &client, file, &second_name, journal).await?;
    overwrite_and_restore(&client, &second_name, journal).await?;
    download(world, &client, &second_name, &copy, expected, journal).await?;
    get_object(world, launcher, &client, &second_name, expected, journal).await?;

    client.close().await;
    Ok(())
}

/// Takes a snapshot, overwrites the beginning of a file in place, and restores the snapshot.
async fn overwrite_and_restore(
    client: &Client,
    name: &FileName,
    journal: &mut Journal,
) -> Result<(), Failure> {
    let start = Instant::now();
    // `DEGRADED` names the directory that contains the file.
    let snapshots = client.snapshots(FileName::new(DEGRADED).ok());
    let snapshot = snapshots.create("intact").await?;
    journal.add("snapshot", format!("{DEGRADED}/{SNAPSHOTS_DIRECTORY}/{}", snapshot.name), start);

    let start = Instant::now();
    let file = client.tree().stat(name.clone()).await?;
    client.overwrite(&file, 0, &[b'X'; OVERWRITTEN_BYTES][..]).await?;
    journal.add(
        "damage",
        format!("{name}: {} overwritten in place", ByteCount(OVERWRITTEN_BYTES as u64)),
        start,
    );

    let start = Instant::now();
    let request = RollbackRequest { snapshot: snapshot.name, part: None, to: None };
    let ignore_progress = || ();
    let rollback = snapshots.roll_back(&request, &ignore_progress).await?;
    let files = rollback.files;
    rollback.check()?;
    journal.add("restore", format!("{} from the snapshot", count(files, "file", "files")), start);
    Ok(())
}

/// Reads a file through the gateway, and compares its SHA-256 with `expected`.
///
/// First turns the file's existing directory, [`DEGRADED`], into a bucket (`adopts`).
async fn get_object(
    world: &World,
    launcher: &Launcher,
    client: &Client,
    name: &FileName,
    expected: Digest,
    journal: &mut Journal,
) -> Result<(), Failure> {
    let start = Instant::now();
    let s3 = launcher.s3()?;
    let bucket = DEGRADED.parse().expect("a valid name");
    let owner = Some(DEV_USER.to_owned());
    client
        .buckets()
        .create(&CreateBucket {
            name: bucket,
            owner,
            adopts: true,
            has_locking: false,
            acl: BucketAcl::new(),
        })
        .await?;

    let mut hasher = Sha256::new();
    let mut size = 0;
    let receive = |piece: &[u8]| {
        hasher.update(piece);
        size += piece.len() as u64;
    };
    Connection::new(world, s3.endpoint(), s3.credentials)
        .fetch(Request::new("GET", &name.to_string()), receive)
        .await?;

    if Digest(hasher.finalize().into()) != expected {
        return Err(Failure::integrity(format_args!(
            "the gateway returned different data for {name}"
        )));
    }

    journal.add(
        "S3 GET",
        format!("s3://{name}: {}; SHA-256 is identical", speed_summary(size, start.elapsed())),
        start,
    );
    Ok(())
}

/// Uploads a local file, and records the step with its speed in `journal`.
async fn upload(
    world: &World,
    client: &Client,
    file: &Path,
    name: &FileName,
    journal: &mut Journal,
) -> Result<(), Failure> {
    let start = Instant::now();
    let source = FileSource::open_with(&world.scope, file, to_read(Links::Followed)).await;
    let source = source.map_err(Failure::cannot("read", file))?;

    let progress = (journal.new_progress)("uploading", &name.to_string());
    let request = UploadRequest::new(name.clone(), world.wall_clock.now());
    let stored_file =
        client.upload(source, UploadRequest { progress: &*progress, ..request }).await?;
    journal.add(
        "upload",
        format!("{name}: {}", speed_summary(stored_file.size, start.elapsed())),
        start,
    );
    Ok(())
}

/// Downloads a file to `copy`, compares its SHA-256 with `expected`, and deletes the copy.
async fn download(
    world: &World,
    client: &Client,
    name: &FileName,
    copy: &Path,
    expected: Digest,
    journal: &mut Journal,
) -> Result<(), Failure> {
    let start = Instant::now();
    let progress = (journal.new_progress)("downloading", &name.to_string());
    let file = client.tree().stat(name.clone()).await?;
    let part = PartFile::create(copy, &world.entropy)?;
    let offset = 0;
    download_file(world, client, &file, part, offset, DownloadRequest::default(), &*progress)
        .await?;
    let duration = start.elapsed();

    let digest = sha256(world, copy).await?;
    std::fs::remove_file(copy).map_err(Failure::cannot("remove", copy))?;
    if digest != expected {
        return Err(Failure::integrity(format_args!("the contents of {name} have changed")));
    }

    journal.add(
        "download",
        format!("{name}: {}; SHA-256 is identical", speed_summary(file.size, duration)),
        start,
    );
    Ok(())
}

/// Computes the SHA-256 of a local file on a blocking thread.
async fn sha256(world: &World, path: &Path) -> Result<Digest, Failure> {
    let owned_path = path.to_owned();
    let hash = move || {
        let mut file = std::fs::File::open(owned_path)?;
        let mut hasher = Sha256::new();
        let mut buffer = vec![0; 1 << 20];
        loop {
            match file.read(&mut buffer)? {
                0 => return Ok(Digest(hasher.finalize().into())),
                length => hasher.update(&buffer[..length]),
            }
        }
    };

    let result =
        world.scope.blocking(hash).await.map_err(|_| Failure::other("the demo was stopped"))?;
    result.map_err(|cause: std::io::Error| Failure::local_file("read", path, &cause))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_demo_leaves_nothing_behind() {
        let world = World::production("test");
        let directory = DemoDirectory::create(
            &world,
            Lifetime::EndsWithParent,
            Program { build: Default::default(), notes: dfs_machine::Notes(|_| ()) },
        )
        .unwrap();
        let path = directory.path.clone();
        std::fs::write(path.join("copy"), "half").unwrap();

        drop(directory);
        assert!(!path.exists());
    }

    #[tokio::test]
    async fn a_file_is_hashed_as_a_whole() {
        let world = World::production("test");
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        let content = vec![7; 3_000_000];
        std::fs::write(&path, &content).unwrap();

        assert_eq!(sha256(&world, &path).await.unwrap(), Digest::of(&content));
    }
}
