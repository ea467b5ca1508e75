//! Users who write, read and delete files during faults, and remember what was acknowledged.

use super::below;
use dfs_client::failure::Failure;
use dfs_client::{Client, ClientError, ErrorKind, FileInfo, FileName, ReaderSource, Replace, UploadRequest, World};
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

/// The bytes of a file.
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

/// What the users have seen.
#[derive(Debug, Default)]
pub struct Totals {
    pub operations: u64,
    pub failed: u64,
    pub slowest: Duration,
    /// Number of names that were checked at the end.
    pub checked: u64,
    /// The names that did not have what was acknowledged.
    pub lost: BTreeSet<String>,
    /// Why not all names could be checked.
    pub unchecked: Option<Failure>,
}

pub struct Workload {
    notes: Notes,
    world: World,
    client: Client,
    prefix: String,
    /// What each name may have: the result of the last acknowledged change, or of a failed one.
    possible: RefCell<BTreeMap<String, Possible>>,
    totals: RefCell<Totals>,
    is_over: Cell<bool>,
}

/// `None` stands for no file.
#[derive(Default)]
struct Possible {
    acknowledged: Option<Content>,
    /// A change that has failed can still take effect later.
    unknown: Vec<Option<Content>>,
}

impl Possible {
    fn allows(&self, found: Option<&[u8]>) -> bool {
        [self.acknowledged].iter().chain(&self.unknown).any(|content| content.map(Content::bytes).as_deref() == found)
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

    /// Works until [`Workload::stop`].
    pub async fn run(&self, seed: u64) {
        join_all((1..=USERS).map(|user| self.work(user, seed))).await;
    }

    pub async fn started(&self) {
        while self.totals.borrow().operations < WARM_UP {
            sleep(PAUSE).await;
        }
    }

    pub fn stop(&self) {
        self.is_over.set(true);
    }

    pub fn failed(&self) -> u64 {
        self.totals.borrow().failed
    }

    async fn work(&self, user: u64, seed: u64) {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        random.set_stream(user);
        let mut names = 0;
        while !self.is_over.get() {
            let is_new = names == 0 || names < NAMES_PER_USER && below(&mut random, 4) == 0;
            names += usize::from(is_new);
            let name = format!("{}{user}/{}", self.prefix, if is_new { names - 1 } else { below(&mut random, names) });
            let size_max = if below(&mut random, 25) == 0 { 9 << 20 } else { 64 << 10 };
            let content = Content { seed: random.next_u64(), size: below(&mut random, size_max) };
            let began = Instant::now();
            let outcome = match if is_new { 0 } else { below(&mut random, 10) } {
                0..=1 => self.write(&name, content).await.map(drop),
                2 => self.delete(&name).await,
                _ => self.check(&name).await,
            };
            self.count(
                outcome.inspect_err(|error| self.notes.tell(format_args!("{name}: {error}"))).is_ok(),
                began.elapsed(),
            );
            sleep(PAUSE).await;
        }
    }

    fn count(&self, succeeded: bool, took: Duration) {
        let mut totals = self.totals.borrow_mut();
        totals.operations += 1;
        totals.failed += u64::from(!succeeded);
        totals.slowest = totals.slowest.max(took);
    }

    /// Uploads a small file whose bytes no other file has, and returns them.
    pub async fn upload_unique(&self) -> Result<(FileInfo, Vec<u8>), ClientError> {
        let content = Content { seed: self.world.entropy.number(), size: 64 };
        Ok((self.write(&format!("{}{:016x}", self.prefix, content.seed), content).await?, content.bytes()))
    }

    async fn write(&self, name: &str, content: Content) -> Result<FileInfo, ClientError> {
        let request = UploadRequest {
            replace: Replace::Any,
            ..UploadRequest::new(FileName::new(name)?, self.world.wall_clock.now())
        };
        self.changed(name, Some(content), self.client.upload(ReaderSource(&content.bytes()[..]), request).await)
    }

    async fn delete(&self, name: &str) -> Result<(), ClientError> {
        match self.client.tree().delete(FileName::new(name)?, None).await {
            Err(ClientError::NotFound { .. }) => self.check(name).await,
            outcome => self.changed(name, None, outcome).map(drop),
        }
    }

    fn changed<T>(&self, name: &str, to: Option<Content>, outcome: Result<T, ClientError>) -> Result<T, ClientError> {
        let mut all = self.possible.borrow_mut();
        let possible = all.entry(name.to_owned()).or_default();
        if outcome.is_ok() {
            possible.acknowledged = to
        } else {
            possible.unknown.push(to)
        }
        outcome
    }

    async fn check(&self, name: &str) -> Result<(), ClientError> {
        let found = match self.client.get(name).await {
            Err(ClientError::NotFound { .. }) => None,
            found => Some(found?),
        };
        if self.possible.borrow().get(name).is_some_and(|possible| !possible.allows(found.as_deref())) {
            self.totals.borrow_mut().lost.insert(name.to_owned());
        }
        Ok(())
    }

    /// Reads all files. Deletes them if nothing was lost.
    pub async fn conclude(&self) -> Totals {
        let names: Vec<String> = self.possible.borrow().keys().cloned().collect();
        for name in names {
            let checked = self.check(&name).await;
            let mut totals = self.totals.borrow_mut();
            match checked {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::Storage => drop(totals.lost.insert(name)),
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
                .delete_all(&self.prefix, |entry, error| self.notes.tell(format_args!("{}: {error}", entry.text())))
                .await;
        }
        totals
    }
}
