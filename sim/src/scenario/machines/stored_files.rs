//! Writes the files of a run, and reads the disks directly to check that no file needs a released disk.

use super::RELEASED_DISKS_ARE_SPARE;
use super::drive::Drive;
use super::host::Host;
use crate::check::final_checks::FILES_ARE_READABLE;
use crate::check::verdict::{AnyError, Failure, Tally, Verdict};
use crate::cluster::User;
use crate::world::random::Random;
use dfs_client::{Client, ReaderSource, UploadRequest};
use dfs_core::id::BlobNumber;
use dfs_core::name::FileName;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::sleep;

/// The longest pause between two files, in milliseconds.
const PAUSE_MS_MAX: u64 = 400;

/// The acknowledged files. Each has one chunk, and its name as its content.
pub struct StoredFiles {
    names: RefCell<BTreeMap<BlobNumber, String>>,
    /// The files that an operator has put at risk by force.
    given_up: RefCell<BTreeSet<BlobNumber>>,
    tally: Tally,
}

fn blobs(drive: &Drive) -> Result<BTreeSet<BlobNumber>, Failure> {
    Ok(drive.records()?.into_keys().map(|key| key.chunk.blob.number).collect())
}

impl StoredFiles {
    pub fn new(tally: Tally) -> StoredFiles {
        StoredFiles { names: RefCell::default(), given_up: RefCell::default(), tally }
    }

    /// Writes files while the operator `is_busy`. Returns only if a name is invalid.
    pub async fn write(&self, user: &User, mut random: Random, is_busy: &Cell<bool>) -> Verdict {
        for number in 0..u64::MAX {
            sleep(Duration::from_millis(random.within(1..=PAUSE_MS_MAX))).await;
            if !is_busy.get() {
                continue;
            }
            let (name, replication) = (format!("file-{number}"), random.chance(500_000).then_some(1));
            let request = UploadRequest {
                replication,
                ..UploadRequest::new(FileName::new(&name)?, user.world().wall_clock.now())
            };
            let blob =
                user.client().upload(ReaderSource(name.as_bytes()), request).await.ok().and_then(|info| info.blob);
            self.tally.operation("upload", if blob.is_some() { "done" } else { "failed" });
            self.names.borrow_mut().extend(blob.map(|blob| (blob, name)));
        }
        Ok(())
    }

    /// Notes that an operator has removed a disk by force. Its files need not be readable any more.
    pub fn give_up(&self, drive: &Drive) -> Verdict {
        self.given_up.borrow_mut().extend(blobs(drive)?);
        Ok(())
    }

    /// Fails if a disk has received a chunk after its release, or if only released disks have the chunk of a file.
    pub fn check(&self, hosts: &[Host]) -> Verdict {
        let (mut kept, mut released) = (BTreeSet::new(), BTreeMap::new());
        let broken = |detail: String| AnyError::from(Failure::correctness(RELEASED_DISKS_ARE_SPARE, detail));
        for host in hosts {
            for drive in &host.system.state.lock().drives {
                let Some(release) = &drive.release else {
                    kept.extend(blobs(drive)?);
                    continue;
                };
                let disk = format!("{}:{}, which `{}` has released,", host.name(), drive.point.display(), release.by);
                for key in drive.records()?.into_keys() {
                    if !release.records.contains_key(&key) {
                        return Err(broken(format!("{disk} has got {key} since")));
                    }
                    released.insert(key.chunk.blob.number, disk.clone());
                }
            }
        }
        self.tally.checked(RELEASED_DISKS_ARE_SPARE, released.len() as u64);
        let names = self.names.borrow();
        let needed = released
            .iter()
            .filter(|(blob, _)| !kept.contains(blob))
            .find_map(|(blob, disk)| Some((disk, names.get(blob)?)));
        needed.map_or(Ok(()), |(disk, name)| Err(broken(format!("{disk} has the only copy of {name}"))))
    }

    /// Reads each file that was not given up.
    pub async fn read_back(&self, client: &Client) -> Verdict {
        let mut names = self.names.borrow().clone();
        names.retain(|blob, _| !self.given_up.borrow().contains(blob));
        self.tally.checked(FILES_ARE_READABLE, names.len() as u64);
        for name in names.into_values() {
            match client.get(&name).await {
                Ok(content) if content == name.as_bytes() => {}
                read => return Err(Failure::correctness(FILES_ARE_READABLE, format!("{name}: {read:?}")).into()),
            }
        }
        Ok(())
    }
}
