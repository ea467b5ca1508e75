//! Files that are not the result of a single upload.
//!
//! These are logs that all users append to, documents that are edited and merged, copies, and hard
//! links.
//!
//! The linearizability check does not model these operations, so these files have separate names,
//! and this module checks their content. In a log, every acknowledged append must be at the offset
//! that its reply reported, and every byte must belong to one append.

mod document;

use super::{BYTES_ARE_CORRECT, CHUNK_BYTES, CheckedUser};
use crate::check::history::Outcome;
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::workload::content::Content;
use crate::world::random::Random;
use dfs_client::{ClientError, DownloadRequest, Replace, UploadRequest};
use dfs_core::model::{IfExists, NameMatch};
use dfs_core::types::name::FileName;
use dfs_core::types::time::WallTime;
use dfs_core::types::unit::ChunkSize;
use dfs_core::wire::metadata::FileInfo;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;

/// The first content seed of this module. The oracle uses lower ones.
const FIRST_SEED: u64 = 1 << 40;
/// Minimum length of an append, so that its first bytes identify it.
const BLOCK_BYTES_MIN: u64 = 16;
/// The number of logs that users append to.
const LOGS: u64 = 2;

/// The expected contents of all logs, documents, copies and links.
#[derive(Debug, Default)]
pub struct ComposedFiles {
    /// The number of contents generated so far, which makes each seed unique.
    contents: Cell<u64>,
    /// All appends that were started on each log.
    logs: RefCell<BTreeMap<FileName, Vec<AppendedBlock>>>,
    /// Every content that a document may have.
    documents: RefCell<BTreeMap<FileName, Vec<Vec<u8>>>>,
    /// The documents that are known to exist, because a read of each has succeeded.
    existing: RefCell<BTreeSet<FileName>>,
    copies: RefCell<BTreeMap<FileName, Content>>,
    /// Hard links to copies. They are never deleted.
    links: RefCell<BTreeMap<FileName, Content>>,
}

/// The data of one append to a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct AppendedBlock {
    content: Content,
    /// Where the block ends in the file. `None` if the append was not acknowledged.
    end: Option<u64>,
}

impl ComposedFiles {
    /// Returns a content with a new seed.
    fn draw_content(&self, length: u64) -> Content {
        self.contents.set(self.contents.get() + 1);
        Content::new(FIRST_SEED + self.contents.get(), length)
    }
}

fn bytes_of(content: Content) -> Vec<u8> {
    let mut bytes = vec![0; usize::try_from(content.length).unwrap_or(0)];
    content.fill(0, &mut bytes);
    bytes
}

/// Checks that a log consists of whole appends, each at its acknowledged offset.
///
/// `before_read` and `after_read` are the appends that were known when the read began and when it
/// ended.
fn check_log(
    log: &[u8],
    before_read: &[AppendedBlock],
    after_read: &[AppendedBlock],
) -> Result<(), String> {
    // The log must include every append that was acknowledged before the read.
    for block in before_read {
        if let Some(end) = block.end
            && end > log.len() as u64
        {
            return Err(format!(
                "it has {} bytes, and an append was acknowledged up to byte {end}",
                log.len()
            ));
        }
    }

    // Walk through the log, and identify each append by its first bytes. No append may appear
    // twice.
    let mut unmatched_blocks = after_read.to_vec();
    let mut offset = 0;
    while offset < log.len() {
        let begins_here = |block: &AppendedBlock| {
            let mut prefix = [0; BLOCK_BYTES_MIN as usize];
            block.content.fill(0, &mut prefix);
            log[offset..].starts_with(&prefix)
        };
        let Some(index) = unmatched_blocks.iter().position(begins_here) else {
            return Err(format!("no append begins at byte {offset} of {}", log.len()));
        };

        let AppendedBlock { content, end } = unmatched_blocks.remove(index);
        if !log[offset..].starts_with(&bytes_of(content)) {
            return Err(format!("the append at byte {offset} is incomplete or mixed with others"));
        }

        offset += usize::try_from(content.length).unwrap_or(0);
        if end.is_some_and(|end| end != offset as u64) {
            return Err(format!("an append ends at byte {offset} instead of {end:?}"));
        }
    }

    Ok(())
}

/// Whether a read error fails the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadErrors {
    Fail,
    Tolerate,
}

impl CheckedUser<'_> {
    /// Runs one random operation on a log, a document or a copy.
    ///
    /// `own_file` is the source for copies. Only this user may write it.
    pub async fn compose(&self, own_file: Option<&FileName>, random: &mut Random) -> Verdict {
        let log = FileName::new(format!("logs/{}", random.within(1..=LOGS)))?;
        match (random.within(0..=9), own_file) {
            (0..=4, _) => {
                self.append(&log, random.within(BLOCK_BYTES_MIN..=2 * u64::from(CHUNK_BYTES))).await
            }
            (5, _) => self.read_log(&log, ReadErrors::Tolerate).await,
            (6..=7, Some(own_file)) => self.copy(own_file).await,
            (8, _) => self.restore(random).await,
            _ => self.edit(&FileName::new(format!("documents/{}", self.number))?, random).await,
        }
    }

    /// Appends `length` new bytes to a log, and records their offset if the append is acknowledged.
    async fn append(&self, log: &FileName, length: u64) -> Verdict {
        let composed = &self.shared.composed;
        let content = composed.draw_content(length);
        let block = AppendedBlock { content, end: None };
        composed.logs.borrow_mut().entry(log.clone()).or_default().push(block);

        let request = self.composed_request(log, Replace::Append)?;
        let start = Instant::now();
        let result = self
            .run_with_timeout("append", log, self.user.client().upload(content.source(), request))
            .await?;
        let (outcome, message) = match result {
            Ok(info) => {
                // The file's new size is the offset at which this append ends.
                let mut logs = composed.logs.borrow_mut();
                for entry in logs.get_mut(log).into_iter().flatten() {
                    if *entry == block {
                        entry.end = Some(info.size);
                    }
                }
                (Outcome::Done, format!("up to byte {}", info.size))
            }
            Err(error) => (Outcome::Unknown, error.to_string()),
        };

        self.log("append", log, start, outcome, message);
        Ok(())
    }

    /// Returns an upload request with small chunks and a fixed modification time.
    fn composed_request<'a>(
        &self,
        name: &FileName,
        replace: Replace,
    ) -> Result<UploadRequest<'a>, AnyError> {
        let chunk_size = ChunkSize::try_from(CHUNK_BYTES)?;
        Ok(UploadRequest {
            replace,
            chunk_size: Some(chunk_size),
            ..UploadRequest::new(name.clone(), WallTime(1))
        })
    }

    /// Reads a whole file. A read error fails the run if `errors` is `Fail`, and otherwise yields
    /// `None`.
    async fn read_composed(
        &self,
        name: &FileName,
        errors: ReadErrors,
    ) -> Result<Option<(FileInfo, Vec<u8>)>, AnyError> {
        let client = self.user.client();
        let download = async {
            let info = client.tree().stat(name.clone()).await?;
            let bytes = client.download(&info, &DownloadRequest::default())?.read_all().await?;
            Ok::<_, ClientError>((info, bytes))
        };

        match self.run_with_timeout("read", name, download).await? {
            Ok(read) => Ok(Some(read)),
            Err(error) if errors == ReadErrors::Fail => Err(content_failure(name, error).into()),
            Err(_) => Ok(None),
        }
    }

    /// Reads an append-only file, and checks it against the recorded appends.
    async fn read_log(&self, log: &FileName, errors: ReadErrors) -> Verdict {
        let blocks = || self.shared.composed.logs.borrow().get(log).cloned().unwrap_or_default();
        let before_read = blocks();
        // The log may be missing until its first append is acknowledged.
        let must_exist = before_read.iter().any(|block| block.end.is_some());
        let Some((_, bytes)) =
            self.read_composed(log, if must_exist { errors } else { ReadErrors::Tolerate }).await?
        else {
            return Ok(());
        };

        self.shared.tally.checked(BYTES_ARE_CORRECT, 1);
        // Fetch the recorded appends again, because more may have started during the read.
        Ok(check_log(&bytes, &before_read, &blocks())
            .map_err(|detail| content_failure(log, detail))?)
    }

    /// Copies a file to a new name, and records the content that the copy must have.
    async fn copy(&self, source: &FileName) -> Verdict {
        let composed = &self.shared.composed;
        // Draw an empty content only to get a unique number.
        let number = composed.draw_content(0).seed - FIRST_SEED;
        let new_name = FileName::new(format!("copies/{number}"))?;

        let start = Instant::now();
        let request =
            self.user.client().tree().copy(source.clone(), new_name.clone(), Replace::Never);
        let (outcome, message) = match self.run_with_timeout("copy", source, request).await? {
            Ok(info) => {
                // The oracle knows the content under the source's name.
                let (_, content) = self.content(&FileInfo { name: source.clone(), ..info })?;
                composed.copies.borrow_mut().insert(new_name.clone(), content);
                (Outcome::Done, format!("to {new_name}"))
            }
            Err(ClientError::NotFound { .. }) => (Outcome::NotFound, "not found".to_owned()),
            Err(error) => (Outcome::Unknown, error.to_string()),
        };

        self.log("copy", source, start, outcome, message);
        Ok(())
    }

    /// Deletes the last copy, and then restores it from the trash or sometimes purges it.
    ///
    /// Sometimes creates a hard link to the copy first.
    async fn restore(&self, random: &mut Random) -> Verdict {
        let composed = &self.shared.composed;
        // Take the copy out of the map, so that no other user deletes it and no check expects it to
        // exist.
        let Some((copy, content)) = composed.copies.borrow_mut().pop_last() else { return Ok(()) };
        if random.chance(300_000) {
            self.link(&copy, content).await?;
        }

        let tree = self.user.client().tree();
        let start = Instant::now();
        let deleted_file =
            match self.run_with_timeout("delete", &copy, tree.delete(copy.clone(), None)).await? {
                Ok(deleted_file) => deleted_file,
                Err(error @ ClientError::NotFound { .. }) => {
                    return Err(content_failure(&copy, error).into());
                }
                Err(error) => {
                    self.log("delete", &copy, start, Outcome::Unknown, error.to_string());
                    return Ok(());
                }
            };

        if random.chance(200_000) {
            let (outcome, message) = match self
                .run_with_timeout(
                    "purge",
                    &copy,
                    tree.trash().purge(copy.as_bytes(), NameMatch::Whole),
                )
                .await?
            {
                Ok(purged) => (Outcome::Done, format!("{} files", purged.files)),
                Err(error) => (Outcome::Unknown, error.to_string()),
            };
            self.log("purge", &copy, start, outcome, message);
            return Ok(());
        }

        // The trash must return exactly the revision that was deleted.
        let request = tree.trash().restore(&copy, copy.clone(), Replace::Never);
        let (outcome, message) = match self.run_with_timeout("restore", &copy, request).await? {
            Ok(info) if info.revision() != deleted_file.revision() => {
                return Err(content_failure(
                    &copy,
                    format!("{} is restored as {}", deleted_file.revision(), info.revision()),
                )
                .into());
            }
            Ok(info) => {
                composed.copies.borrow_mut().insert(copy.clone(), content);
                (Outcome::Done, format!("file {}", info.inode))
            }
            Err(error @ ClientError::NotFound { .. }) => {
                return Err(content_failure(&copy, error).into());
            }
            Err(error) => (Outcome::Unknown, error.to_string()),
        };

        self.log("restore", &copy, start, outcome, message);
        Ok(())
    }

    /// Creates a hard link to a copy.
    async fn link(&self, copy: &FileName, content: Content) -> Verdict {
        let composed = &self.shared.composed;
        let tree = self.user.client().tree();
        let start = Instant::now();
        // Draw an empty content only to get a unique number.
        let new_name =
            FileName::new(format!("links/{}", composed.draw_content(0).seed - FIRST_SEED))?;

        let request = async {
            tree.link(tree.stat(copy.clone()).await?.inode, new_name.clone(), IfExists::Fail).await
        };
        let (outcome, message) = match self.run_with_timeout("link", copy, request).await? {
            Ok(_) => {
                composed.links.borrow_mut().insert(new_name.clone(), content);
                (Outcome::Done, format!("as {new_name}"))
            }
            // No fault explains these errors: the copy exists, and the new name is unique.
            Err(error @ (ClientError::NotFound { .. } | ClientError::NameExists { .. })) => {
                return Err(content_failure(copy, error).into());
            }
            Err(error) => (Outcome::Unknown, error.to_string()),
        };

        self.log("link", copy, start, outcome, message);
        Ok(())
    }

    /// Reads and checks all logs, documents, copies and links at the end of a run.
    pub async fn check_composed(&self) -> Verdict {
        let composed = &self.shared.composed;

        let logs: Vec<FileName> = composed.logs.borrow().keys().cloned().collect();
        for log in logs {
            self.read_log(&log, ReadErrors::Fail).await?;
        }

        let documents: Vec<FileName> = composed.documents.borrow().keys().cloned().collect();
        for document in documents {
            let must_exist = composed.existing.borrow().contains(&document);
            if let Some((_, bytes)) = self
                .read_composed(
                    &document,
                    if must_exist { ReadErrors::Fail } else { ReadErrors::Tolerate },
                )
                .await?
            {
                self.check_document(&document, &bytes)?;
            }
        }

        let copies = [&composed.copies, &composed.links].map(|names| names.borrow().clone());
        for (copy, content) in copies.into_iter().flatten() {
            if let Some((_, bytes)) = self.read_composed(&copy, ReadErrors::Fail).await?
                && bytes != bytes_of(content)
            {
                return Err(content_failure(&copy, "it differs from what was copied").into());
            }
        }

        Ok(())
    }
}

/// Returns a violation of [`BYTES_ARE_CORRECT`] for this file.
fn content_failure(name: &FileName, detail: impl std::fmt::Display) -> Failure {
    Failure::correctness(BYTES_ARE_CORRECT, format!("{name}: {detail}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_consists_of_whole_appends_at_their_places() {
        // The log is `a` (21 bytes), an unacknowledged append (23) and `b` (22), which ends at 66.
        let block = |seed, end| AppendedBlock { content: Content::new(seed, 20 + seed), end };
        let a = block(1, Some(21));
        let b = block(2, Some(66));
        let unknown = block(3, None);
        let log = [a, unknown, b].map(|block| bytes_of(block.content)).concat();
        let all = [a, b, unknown];

        // `check_log` takes the bytes read, and the appends known before and after the read.
        assert_eq!(check_log(&log, &all, &all), Ok(()));
        assert_eq!(check_log(&log[..21], &[a], &all), Ok(()));

        assert!(check_log(&log[..21], &all, &all).is_err(), "an acknowledged append is missing");
        assert!(check_log(&log[..40], &[a], &all).is_err(), "an append is incomplete");
        assert!(check_log(&log, &[a], &[a, b]).is_err(), "nobody appended this");

        let swapped = [b, a, unknown].map(|block| bytes_of(block.content)).concat();
        assert!(check_log(&swapped, &all, &all).is_err(), "at another place");

        let twice = [a, a].map(|block| bytes_of(block.content)).concat();
        assert!(check_log(&twice, &[a], &all).is_err());
    }
}
