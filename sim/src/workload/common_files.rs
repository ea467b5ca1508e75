//! The files on which all features of a random run meet.
//!
//! One directory is at once mounted, served as a bucket, limited by a quota, mirrored and
//! snapshotted, and its files are erasure coded. Its users take turns on each file, so the expected
//! content is always known. Races within one interface are left to that interface's own workload.
//!
//! A failed write can still take effect at any later time. Its file is therefore abandoned: it must
//! have the old or the new content, and a file with a new name takes its place.

mod client;
mod mount;
mod object;
mod snapshot;

pub use client::ClientUser;
pub use mount::MountUser;
pub use object::ObjectUser;
pub use snapshot::SnapshotUser;

use crate::check::parity::{PARITY_EQUALS_FORMULA, parity_by_formula};
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::inspect::NewestState;
use crate::workload::Faults;
use crate::workload::checked_user::CheckedUser;
use crate::workload::content::Content;
use crate::workload::work_gate::WorkGate;
use crate::world::random::Random;
use bytes::Bytes;
use dfs_client::{Client, ClientError, FileInfo, FileName};
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{BlobNumber, ChunkIndex};
use dfs_core::types::time::FileTime;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::{Range, RangeInclusive};
use std::time::Duration;
use tokio::sync::Mutex;

/// Name of the guarantee that every interface reads what any other one has last written.
pub const INTERFACES_AGREE: &str = "interfaces-agree";

/// The directory of the common files.
pub const ROOT: &str = "projects";

/// A user without an administrator's rights, who owns the bucket of the common files.
pub const COLLEAGUE: &str = "carol";

const FILE_COUNT: usize = 3;
/// Maximum pause of a user between two steps, in milliseconds.
const PAUSE_MS_MAX: u64 = 8_000;
/// Number of steps that each user takes after the faults. They must succeed.
const FINAL_STEPS: usize = 3;
/// Maximum size of a read or an edit, in bytes. A mount gets an edit of this size in one piece.
const RANGE_BYTES_MAX: u64 = 60_000;

/// One way to use the common files.
pub trait CommonUser {
    /// Reads or changes a file that exists.
    async fn step(&mut self, turn: &mut Turn<'_>) -> Verdict;

    /// Discards the state that faults may have spoiled or left behind. No fault is active.
    async fn reset(&mut self) -> Verdict {
        Ok(())
    }
}

/// The common files, with their expected contents.
pub struct CommonFiles<'w> {
    admin: CheckedUser<'w>,
    /// The sizes of new contents, in bytes.
    sizes: RangeInclusive<u64>,
    files: [Mutex<CommonFile>; FILE_COUNT],
    abandoned: RefCell<Vec<AbandonedFile>>,
    /// The blobs that were written as whole files.
    blobs: RefCell<BTreeMap<BlobNumber, KnownBlob>>,
    /// The number of the next new file.
    next_number: Cell<usize>,
}

#[derive(Clone, Default)]
struct CommonFile {
    /// The number in the file's name.
    number: usize,
    /// The acknowledged content. It is empty only while the file does not exist.
    content: Bytes,
    /// The blob with the bytes that have not been edited since, if it is known.
    blob: Option<BlobNumber>,
}

/// A file whose last write has an unknown outcome.
struct AbandonedFile {
    old: CommonFile,
    new_content: Bytes,
}

struct KnownBlob {
    /// The operation that wrote the blob.
    origin: &'static str,
    /// The checksums that its parity chunks must have.
    parity: BTreeMap<ChunkIndex, Digest>,
    /// True if the blob relied on its parity at the last check.
    is_coded: bool,
}

/// A user's exclusive access to one file, for one step.
pub struct Turn<'t> {
    files: &'t CommonFiles<'t>,
    file: &'t mut CommonFile,
    random: &'t mut Random,
    /// True if injected faults may cause operations to fail.
    expects_faults: bool,
}

/// A change of some bytes within a file.
struct Edit {
    offset: u64,
    bytes: Bytes,
    /// The whole file after the change.
    new_content: Bytes,
}

impl CommonFile {
    /// Returns the file's name within [`ROOT`].
    fn key(&self) -> String {
        format!("common-{}", self.number)
    }

    fn name(&self) -> FileName {
        FileName::new(format!("{ROOT}/{}", self.key())).expect("the name is valid")
    }

    fn exists(&self) -> bool {
        !self.content.is_empty()
    }
}

impl<'w> CommonFiles<'w> {
    /// Creates the directory, its files and the [`COLLEAGUE`]. No fault may be active.
    pub async fn create(
        admin: CheckedUser<'w>,
        sizes: RangeInclusive<u64>,
        random: &mut Random,
    ) -> Result<CommonFiles<'w>, AnyError> {
        let client = admin.user.client();
        client.users().add(COLLEAGUE, None).await?;
        client.tree().make_directory(FileName::new(ROOT)?, FileTime(1)).await?;

        let files = CommonFiles {
            admin,
            sizes,
            files: std::array::from_fn(|number| CommonFile { number, ..Default::default() }.into()),
            abandoned: RefCell::default(),
            blobs: RefCell::default(),
            next_number: Cell::new(FILE_COUNT),
        };
        for file in &files.files {
            let file = &mut *file.lock().await;
            let mut turn = Turn { files: &files, file, random, expects_faults: false };
            ClientUser::new(admin.user).upload(&mut turn).await?;
        }
        Ok(files)
    }

    /// Lets `user` work until `gate` ends the work, and then take a few steps that must succeed.
    pub async fn run(
        &self,
        mut user: impl CommonUser,
        mut random: Random,
        gate: &WorkGate,
    ) -> Verdict {
        let work = async {
            loop {
                gate.rest(Duration::from_millis(random.within(0..=PAUSE_MS_MAX))).await;
                if gate.is_over.get() {
                    return Verdict::Ok(());
                }

                self.take_turn(&mut user, &mut random, Faults::Expected).await?;
            }
        };
        gate.work(work).await?;

        user.reset().await?;
        for _ in 0..FINAL_STEPS {
            self.take_turn(&mut user, &mut random, Faults::None).await?;
        }
        Ok(())
    }

    /// Lets `user` take a step on a random file, unless another user is busy with that file.
    async fn take_turn(
        &self,
        user: &mut impl CommonUser,
        random: &mut Random,
        faults: Faults,
    ) -> Verdict {
        let Ok(mut file) = self.files[random.index(FILE_COUNT)].try_lock() else { return Ok(()) };
        let mut turn = Turn {
            files: self,
            file: &mut file,
            random,
            expects_faults: faults == Faults::Expected,
        };

        if turn.file.exists() {
            Box::pin(user.step(&mut turn)).await
        } else {
            Box::pin(ClientUser::new(self.admin.user).upload(&mut turn)).await
        }
    }

    /// Returns the files that exist.
    async fn existing(&self) -> Vec<CommonFile> {
        let mut files = Vec::new();
        for file in &self.files {
            files.push(file.lock().await.clone());
        }

        files.retain(CommonFile::exists);
        files
    }

    /// Returns the names of the files that exist.
    pub async fn names(&self) -> Vec<FileName> {
        self.existing().await.iter().map(CommonFile::name).collect()
    }

    /// Returns the current files' blobs that were erasure coded at the last check.
    pub async fn coded_blobs(&self) -> Vec<BlobNumber> {
        let files = self.existing().await;
        files.iter().filter(|file| self.is_coded(file)).filter_map(|file| file.blob).collect()
    }

    fn is_coded(&self, file: &CommonFile) -> bool {
        let blobs = self.blobs.borrow();
        file.blob.and_then(|number| blobs.get(&number)).is_some_and(|blob| blob.is_coded)
    }

    /// Reads all files, which must succeed.
    pub async fn read_all(&self, client: &Client) -> Verdict {
        for file in self.existing().await {
            let name = file.name();
            let result = client.get(&name.to_string()).await;
            let bytes = result
                .map_err(|error| Failure::liveness(INTERFACES_AGREE, format!("{name}: {error}")))?;
            self.require(bytes == file.content, format_args!("{name} has wrong bytes"))?;
        }
        Ok(())
    }

    /// Checks that each failed write took effect fully or not at all, and deletes its file.
    ///
    /// No fault may be active.
    pub async fn remove_abandoned(&self) -> Verdict {
        let client = self.admin.user.client();

        for AbandonedFile { old, new_content } in self.abandoned.take() {
            let name = old.name();
            let bytes = match client.get(&name.to_string()).await {
                Err(ClientError::NotFound { .. }) if !old.exists() => continue,
                result => result?,
            };

            let is_whole = bytes == old.content || bytes == new_content;
            self.require(is_whole, format_args!("{name} has neither its old nor its new bytes"))?;
            client.tree().delete(name, None).await?;
        }
        Ok(())
    }

    /// Compares the parity checksums in the metadata with the formula, and notes what is coded.
    ///
    /// Other invariants compare the stored bytes with the metadata.
    pub fn check_parity(&self, state: &NewestState) -> Verdict {
        let tally = &self.admin.shared.tally;

        for (number, blob) in self.blobs.borrow_mut().iter_mut() {
            let first_chunk = state.chunk(*number, ChunkIndex(0));
            let is_coded = first_chunk.is_some_and(|record| state.is_coded(record.chunk));
            if is_coded && !blob.is_coded {
                tally.operation("blob-coded", blob.origin);
            }
            blob.is_coded = is_coded;

            for (index, checksum) in &blob.parity {
                let Some(record) = state.chunk(*number, *index) else { continue };
                // After a recovery, parity that no node has found has no checksum.
                if record.checksum == Digest::UNKNOWN && record.holders.is_empty() {
                    continue;
                }

                tally.checked(PARITY_EQUALS_FORMULA, 1);
                if record.checksum != *checksum {
                    let detail = format!("{} has the checksum {}", record.chunk, record.checksum);
                    return Err(Failure::correctness(PARITY_EQUALS_FORMULA, detail).into());
                }
            }
        }
        Ok(())
    }

    /// Counts a check of [`INTERFACES_AGREE`], and fails with `detail` unless it `holds`.
    fn require(&self, holds: bool, detail: impl Display) -> Verdict {
        self.admin.shared.tally.checked(INTERFACES_AGREE, 1);
        if holds { Ok(()) } else { Err(Failure::correctness(INTERFACES_AGREE, detail).into()) }
    }
}

impl Turn<'_> {
    /// Draws the content of a whole file.
    fn draw_content(&mut self) -> Bytes {
        let length = self.random.within(self.files.sizes.clone());
        self.draw_bytes(length)
    }

    fn draw_bytes(&mut self, length: u64) -> Bytes {
        let mut bytes = vec![0; length as usize];
        Content::new(self.random.number(), length).fill(0, &mut bytes);
        bytes.into()
    }

    /// Draws a non-empty range within the file.
    fn draw_range(&mut self) -> Range<u64> {
        let size = self.file.content.len() as u64;
        let start = self.random.within(0..=size - 1);
        start..size.min(start + self.random.within(1..=RANGE_BYTES_MAX))
    }

    fn draw_edit(&mut self) -> Edit {
        let range = self.draw_range();
        let bytes = self.draw_bytes(range.end - range.start);

        let mut new_content = self.file.content.to_vec();
        new_content[range.start as usize..range.end as usize].copy_from_slice(&bytes);
        Edit { offset: range.start, bytes, new_content: new_content.into() }
    }

    /// Counts and traces an operation. Returns `None` if it failed, and a fault can explain that.
    ///
    /// A success during faults counts as `coded` if the file was erasure coded.
    fn record<T>(
        &self,
        operation: &'static str,
        result: Result<T, impl Display>,
    ) -> Result<Option<T>, AnyError> {
        let shared = self.files.admin.shared;
        let name = self.file.name();

        match result {
            Ok(value) => {
                let is_coded = self.expects_faults && self.files.is_coded(self.file);
                let outcome = if is_coded { "coded" } else { "done" };
                shared.tally.operation(operation, outcome);
                shared.trace.record(operation, format_args!("{name}: {outcome}"));
                Ok(Some(value))
            }
            Err(error) if self.expects_faults => {
                let message = error.to_string().replace('\n', "; ");
                shared.tally.operation(operation, "unknown");
                shared.trace.record(operation, format_args!("{name}: {message}"));
                Ok(None)
            }
            Err(error) => {
                let detail = format!("{operation} of {name} fails without a fault: {error}");
                Err(Failure::liveness(INTERFACES_AGREE, detail).into())
            }
        }
    }

    /// Records a read of `range`, and checks its bytes.
    fn record_read(
        &self,
        operation: &'static str,
        range: Range<u64>,
        result: Result<impl AsRef<[u8]>, impl Display>,
    ) -> Verdict {
        let Some(bytes) = self.record(operation, result)? else { return Ok(()) };

        let expected = &self.file.content[range.start as usize..range.end as usize];
        let detail = format!("{operation} of {} has wrong bytes in {range:?}", self.file.name());
        self.files.require(bytes.as_ref() == expected, detail)
    }

    /// Records a write. If it failed, abandons the file and returns `None`.
    fn record_write<T>(
        &mut self,
        operation: &'static str,
        new_content: Bytes,
        result: Result<T, impl Display>,
    ) -> Result<Option<T>, AnyError> {
        let value = self.record(operation, result)?;

        if value.is_some() {
            self.file.content = new_content;
        } else {
            let number = self.files.next_number.get();
            self.files.next_number.set(number + 1);
            let old = std::mem::replace(self.file, CommonFile { number, ..Default::default() });
            self.files.abandoned.borrow_mut().push(AbandonedFile { old, new_content });
        }
        Ok(value)
    }

    /// Remembers the blob of a file that `origin` has just written as a whole.
    fn record_blob(&mut self, origin: &'static str, info: &FileInfo) {
        self.file.blob = info.blob;
        let Some(number) = info.blob else { return };

        let parity = parity_by_formula(&self.file.content, info.chunk_size.bytes() as usize);
        self.files.blobs.borrow_mut().insert(number, KnownBlob { origin, parity, is_coded: false });
    }
}
