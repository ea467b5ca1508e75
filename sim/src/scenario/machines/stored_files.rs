//! Writes a run's files, and inspects the disks to check that no file needs a released disk.

use super::RELEASED_DISKS_ARE_SPARE;
use super::drive::Drive;
use super::host::Host;
use crate::check::final_checks::FILES_ARE_READABLE;
use crate::check::verdict::{AnyError, Failure, Tally, Verdict};
use crate::cluster::User;
use crate::world::random::Random;
use dfs_client::{Client, ReaderSource, UploadRequest};
use dfs_core::types::id::BlobNumber;
use dfs_core::types::name::FileName;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::sleep;

/// The longest pause between two files, in milliseconds.
const PAUSE_MS_MAX: u64 = 400;

/// The acknowledged files. Each has one chunk, and its name as its content.
pub struct StoredFiles {
    names: RefCell<BTreeMap<BlobNumber, String>>,
    /// The blobs on disks that the operator removed by force. They may be lost.
    abandoned_blobs: RefCell<BTreeSet<BlobNumber>>,
    tally: Tally,
}

/// Returns the blobs that have an intact chunk on the disk.
fn blobs(drive: &Drive) -> Result<BTreeSet<BlobNumber>, Failure> {
    Ok(drive.records()?.into_keys().map(|key| key.chunk.blob.number).collect())
}

impl StoredFiles {
    pub fn new(tally: Tally) -> StoredFiles {
        StoredFiles { names: RefCell::default(), abandoned_blobs: RefCell::default(), tally }
    }

    /// Keeps uploading small files whenever `is_busy` is set, half of them with a single replica.
    ///
    /// Never returns in normal operation.
    pub async fn write(&self, user: &User, mut random: Random, is_busy: &Cell<bool>) -> Verdict {
        for number in 0..u64::MAX {
            sleep(Duration::from_millis(random.within(1..=PAUSE_MS_MAX))).await;
            if !is_busy.get() {
                continue;
            }

            let name = format!("file-{number}");
            let replication = random.chance(500_000).then_some(1);
            let request = UploadRequest {
                replication,
                ..UploadRequest::new(FileName::new(&name)?, user.world().wall_clock.now())
            };

            let outcome = user.client().upload(ReaderSource(name.as_bytes()), request).await;
            let blob = outcome.ok().and_then(|info| info.blob);
            self.tally.operation("upload", if blob.is_some() { "done" } else { "failed" });
            if let Some(blob) = blob {
                self.names.borrow_mut().insert(blob, name);
            }
        }
        Ok(())
    }

    /// Records that the operator removed a disk by force, so its files may become unreadable.
    pub fn abandon(&self, drive: &Drive) -> Verdict {
        self.abandoned_blobs.borrow_mut().extend(blobs(drive)?);
        Ok(())
    }

    /// Fails if a released disk received a new chunk, or if a file is only on released disks.
    ///
    /// A disk is *released* once a command has declared it safe to wipe.
    pub fn check(&self, hosts: &[Host]) -> Verdict {
        let mut kept_blobs = BTreeSet::new();
        let mut released_blobs = BTreeMap::new();
        let violation =
            |detail: String| AnyError::from(Failure::correctness(RELEASED_DISKS_ARE_SPARE, detail));

        // Collect the blobs on the disks in use, and on the released disks.
        for host in hosts {
            for drive in &host.system.state.lock().drives {
                let Some(release) = &drive.release else {
                    kept_blobs.extend(blobs(drive)?);
                    continue;
                };

                let disk = format!(
                    "{}:{}, which `{}` has released,",
                    host.name(),
                    drive.point.display(),
                    release.by
                );
                for key in drive.records()?.into_keys() {
                    if !release.records.contains_key(&key) {
                        return Err(violation(format!("{disk} received {key} afterwards")));
                    }
                    released_blobs.insert(key.chunk.blob.number, disk.clone());
                }
            }
        }

        // Each acknowledged file on a released disk must also be on a disk in use.
        self.tally.checked(RELEASED_DISKS_ARE_SPARE, released_blobs.len() as u64);
        let names = self.names.borrow();
        for (blob, disk) in &released_blobs {
            if !kept_blobs.contains(blob)
                && let Some(name) = names.get(blob)
            {
                return Err(violation(format!("{disk} has the only replica of {name}")));
            }
        }
        Ok(())
    }

    /// Reads each file that was not abandoned, and checks its content.
    pub async fn read_back(&self, client: &Client) -> Verdict {
        let mut names = self.names.borrow().clone();
        names.retain(|blob, _| !self.abandoned_blobs.borrow().contains(blob));
        self.tally.checked(FILES_ARE_READABLE, names.len() as u64);

        for name in names.into_values() {
            match client.get(&name).await {
                Ok(content) if content == name.as_bytes() => {}
                outcome => {
                    return Err(Failure::correctness(
                        FILES_ARE_READABLE,
                        format!("{name}: {outcome:?}"),
                    )
                    .into());
                }
            }
        }
        Ok(())
    }
}
