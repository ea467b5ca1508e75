//! Simulated users who write, read and delete files during faults, and check that no acknowledged
//! change is lost.

use super::random_below;
use dfs_client::failure::Failure;
use dfs_client::{
    Client, ClientError, ErrorKind, FileInfo, FileName, ReaderSource, Replace, UploadRequest, World,
};
use dfs_machine::Notes;
use futures_util::future::join_all;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const USERS: u64 = 4;
const NAMES_PER_USER: usize = 200;
/// Pause between two operations of a user.
const PAUSE: Duration = Duration::from_millis(200);
/// Number of operations before the first fault, so that it has files to affect.
const WARM_UP: u64 = 20;
/// Most files are smaller than this.
const SMALL_BYTES_MAX: usize = 64 << 10;
/// The size limit of the occasional large file.
const LARGE_BYTES_MAX: usize = 9 << 20;

/// The seed and the size from which a file's bytes are generated.
#[derive(Clone, Copy, Debug)]
struct Content {
    seed: u64,
    size: usize,
}

impl Content {
    fn bytes(self) -> Vec<u8> {
        let mut bytes = vec![0; self.size];
        ChaCha8Rng::seed_from_u64(self.seed).fill_bytes(&mut bytes);
        bytes
    }
}

/// The statistics and findings of the workload.
#[derive(Debug, Default)]
pub struct Totals {
    pub operations: u64,
    pub failed: u64,
    pub slowest: Duration,
    /// Number of names that were checked at the end.
    pub checked: u64,
    /// The files whose acknowledged state was lost or unreadable.
    pub lost: BTreeSet<String>,
    /// The error that ended the final check early, if any.
    pub unchecked: Option<Failure>,
}

/// Runs the users, and tracks which contents each of their files may have.
pub struct Workload {
    notes: Notes,
    world: World,
    client: Client,
    prefix: String,
    /// The contents that a read of each file name may return.
    possible: RefCell<BTreeMap<String, PossibleContents>>,
    totals: RefCell<Totals>,
    is_over: Cell<bool>,
}

/// The contents that one file may have. `None` means that the file does not exist.
#[derive(Default)]
struct PossibleContents {
    /// The result of the last acknowledged change.
    acknowledged: Option<Content>,
    /// The results of failed changes, any of which can still take effect.
    unknown: Vec<Option<Content>>,
}

impl PossibleContents {
    /// Returns true if a read may return `bytes`, where `None` means "not found".
    ///
    /// A read may see the last `acknowledged` change, or any change whose outcome is `unknown`.
    fn allows(&self, bytes: Option<&[u8]>) -> bool {
        let mut candidates = std::iter::once(&self.acknowledged).chain(&self.unknown);
        candidates.any(|content| content.map(Content::bytes).as_deref() == bytes)
    }
}

impl Workload {
    pub fn new(world: &World, client: Client, notes: Notes) -> Workload {
        let prefix = format!("chaos-{:016x}/", world.entropy.number());
        Workload {
            notes,
            world: world.clone(),
            client,
            prefix,
            possible: RefCell::default(),
            totals: RefCell::default(),
            is_over: Cell::new(false),
        }
    }

    /// Runs all users until [`Workload::stop`] is called.
    pub async fn run(&self, seed: u64) {
        join_all((1..=USERS).map(|user| self.work(user, seed))).await;
    }

    /// Waits until the users have finished the warm-up operations.
    pub async fn warmed_up(&self) {
        while self.totals.borrow().operations < WARM_UP {
            sleep(PAUSE).await;
        }
    }

    pub fn stop(&self) {
        self.is_over.set(true);
    }

    /// Returns the number of failed operations so far.
    pub fn failed(&self) -> u64 {
        self.totals.borrow().failed
    }

    /// Runs one user's random operations until the workload stops.
    async fn work(&self, user: u64, seed: u64) {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        random.set_stream(user);
        let mut name_count = 0;

        while !self.is_over.get() {
            // One operation in four uses a new file name, until the user has `NAMES_PER_USER`
            // names.
            let is_new =
                name_count == 0 || name_count < NAMES_PER_USER && random_below(&mut random, 4) == 0;
            name_count += usize::from(is_new);
            let index = if is_new { name_count - 1 } else { random_below(&mut random, name_count) };
            let name = format!("{}{user}/{}", self.prefix, index);

            // One file in 25 may be large.
            let size_max =
                if random_below(&mut random, 25) == 0 { LARGE_BYTES_MAX } else { SMALL_BYTES_MAX };
            let content =
                Content { seed: random.next_u64(), size: random_below(&mut random, size_max) };

            // Always write a new name. Old names get 20% writes, 10% deletions and 70% reads.
            let start = Instant::now();
            let choice = if is_new { 0 } else { random_below(&mut random, 10) };
            let outcome = match choice {
                0..=1 => self.write(&name, content).await.map(drop),
                2 => self.delete(&name).await,
                _ => self.check(&name).await,
            };

            if let Err(error) = &outcome {
                self.notes.tell(format_args!("{name}: {error}"));
            }
            self.count(outcome.is_ok(), start.elapsed());
            sleep(PAUSE).await;
        }
    }

    /// Adds a finished operation to the totals.
    fn count(&self, succeeded: bool, duration: Duration) {
        let mut totals = self.totals.borrow_mut();
        totals.operations += 1;
        totals.failed += u64::from(!succeeded);
        totals.slowest = totals.slowest.max(duration);
    }

    /// Uploads a small file with unique bytes. Returns the file and its bytes.
    pub async fn upload_unique(&self) -> Result<(FileInfo, Vec<u8>), ClientError> {
        let content = Content { seed: self.world.entropy.number(), size: 64 };
        let file = self.write(&format!("{}{:016x}", self.prefix, content.seed), content).await?;
        Ok((file, content.bytes()))
    }

    async fn write(&self, name: &str, content: Content) -> Result<FileInfo, ClientError> {
        let request = UploadRequest {
            replace: Replace::Any,
            ..UploadRequest::new(FileName::new(name)?, self.world.wall_clock.now())
        };
        let outcome = self.client.upload(ReaderSource(&content.bytes()[..]), request).await;
        self.record_change(name, Some(content), outcome)
    }

    /// Deletes a file, and records that later reads should not find it.
    async fn delete(&self, name: &str) -> Result<(), ClientError> {
        match self.client.tree().delete(FileName::new(name)?, None).await {
            // The file was already missing. `check` records it as lost if it should have existed.
            Err(ClientError::NotFound { .. }) => self.check(name).await,
            outcome => self.record_change(name, None, outcome).map(drop),
        }
    }

    /// Records an attempt to give a file `content`, and passes its `outcome` through.
    ///
    /// A failed attempt may still take effect, so its content remains a valid result of later
    /// reads.
    fn record_change<T>(
        &self,
        name: &str,
        content: Option<Content>,
        outcome: Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let mut files = self.possible.borrow_mut();
        let possible = files.entry(name.to_owned()).or_default();
        if outcome.is_ok() {
            possible.acknowledged = content
        } else {
            possible.unknown.push(content)
        }
        outcome
    }

    /// Reads a file, and records it as lost if its content is unexpected.
    ///
    /// The content must match the last acknowledged change, or a failed change that may have taken
    /// effect.
    async fn check(&self, name: &str) -> Result<(), ClientError> {
        let bytes = match self.client.get(name).await {
            Err(ClientError::NotFound { .. }) => None,
            result => Some(result?),
        };

        if self
            .possible
            .borrow()
            .get(name)
            .is_some_and(|possible| !possible.allows(bytes.as_deref()))
        {
            self.totals.borrow_mut().lost.insert(name.to_owned());
        }
        Ok(())
    }

    /// Checks all files and returns the totals. Deletes the files if all of them are intact.
    pub async fn conclude(&self) -> Totals {
        let names: Vec<String> = self.possible.borrow().keys().cloned().collect();
        for name in names {
            let result = self.check(&name).await;
            let mut totals = self.totals.borrow_mut();
            match result {
                Ok(()) => {}
                // A file whose chunks cannot be read counts as lost.
                Err(error) if error.kind() == ErrorKind::Storage => drop(totals.lost.insert(name)),
                // Any other error says nothing about the file, so end the check as incomplete.
                Err(error) => {
                    totals.unchecked = Some(error.into());
                    break;
                }
            }
            totals.checked += 1;
        }

        let totals = self.totals.take();
        if totals.lost.is_empty() && totals.unchecked.is_none() {
            self.client
                .tree()
                .delete_all(&self.prefix, |entry, error| {
                    self.notes.tell(format_args!("{}: {error}", entry.text()))
                })
                .await;
        }
        totals
    }
}
