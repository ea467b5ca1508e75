//! Files whose bytes were not uploaded at once: logs that all users append to, documents that are edited and merged,
//! copies and hard links.
//!
//! The linearizability check does not know these operations, so such files have names of their own, and this module
//! checks their content: every acknowledged append is at the place that its reply named, and every byte belongs to one
//! append.

mod document;

use super::{BYTES_ARE_CORRECT, CHUNK_BYTES, CheckedUser};
use crate::check::history::Outcome;
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::workload::content::Content;
use crate::world::random::Random;
use dfs_client::{ClientError, DownloadRequest, Replace, UploadRequest};
use dfs_core::name::FileName;
use dfs_core::time::WallTime;
use dfs_core::unit::ChunkSize;
use dfs_core::wire::metadata::FileInfo;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;

/// The first content seed of this module. The oracle uses lower ones.
const FIRST_SEED: u64 = 1 << 40;
/// Minimum length of an append, so that its first bytes identify it.
const BLOCK_BYTES_MIN: u64 = 16;
const LOGS: u64 = 2;

/// What users have appended, written and copied.
#[derive(Debug, Default)]
pub struct ComposedFiles {
    contents: Cell<u64>,
    logs: RefCell<BTreeMap<FileName, Vec<AppendedBlock>>>,
    /// Every content that a document may have.
    documents: RefCell<BTreeMap<FileName, Vec<Vec<u8>>>>,
    /// The documents that have been read.
    existing: RefCell<BTreeSet<FileName>>,
    copies: RefCell<BTreeMap<FileName, Content>>,
    /// Further names of copies. They are never deleted.
    links: RefCell<BTreeMap<FileName, Content>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct AppendedBlock {
    content: Content,
    /// Where the block ends in the file. `None` if the append was not acknowledged.
    end: Option<u64>,
}

impl ComposedFiles {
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

/// Checks a log that was read. `before` are the appends that had begun before it was read, `now` those until now.
fn check_log(log: &[u8], before: &[AppendedBlock], now: &[AppendedBlock]) -> Result<(), String> {
    for block in before {
        if let Some(end) = block.end
            && end > log.len() as u64
        {
            return Err(format!("it has {} bytes, and an append was acknowledged up to byte {end}", log.len()));
        }
    }
    let mut left = now.to_vec();
    let mut at = 0;
    while at < log.len() {
        let begins_here = |block: &AppendedBlock| {
            let mut first = [0; BLOCK_BYTES_MIN as usize];
            block.content.fill(0, &mut first);
            log[at..].starts_with(&first)
        };
        let Some(place) = left.iter().position(begins_here) else {
            return Err(format!("no append begins at byte {at} of {}", log.len()));
        };
        let AppendedBlock { content, end } = left.remove(place);
        if !log[at..].starts_with(&bytes_of(content)) {
            return Err(format!("the append at byte {at} is incomplete or mixed with others"));
        }
        at += usize::try_from(content.length).unwrap_or(0);
        if end.is_some_and(|end| end != at as u64) {
            return Err(format!("an append ends at byte {at} instead of {end:?}"));
        }
    }
    Ok(())
}

impl CheckedUser<'_> {
    /// Does one random operation on a log, a document or a copy. `own` is a file that only this user writes.
    pub async fn compose(&self, own: Option<&FileName>, random: &mut Random) -> Verdict {
        let log = FileName::new(format!("logs/{}", random.within(1..=LOGS)))?;
        match (random.within(0..=9), own) {
            (0..=4, _) => self.append(&log, random.within(BLOCK_BYTES_MIN..=2 * u64::from(CHUNK_BYTES))).await,
            (5, _) => self.read_log(&log, false).await,
            (6..=7, Some(own)) => self.copy(own).await,
            (8, _) => self.restore(random).await,
            _ => self.edit(&FileName::new(format!("documents/{}", self.number))?, random).await,
        }
    }

    async fn append(&self, log: &FileName, length: u64) -> Verdict {
        let composed = &self.shared.composed;
        let content = composed.draw_content(length);
        let block = AppendedBlock { content, end: None };
        composed.logs.borrow_mut().entry(log.clone()).or_default().push(block);
        let request = self.composed_request(log, Replace::Append)?;
        let began = Instant::now();
        let appended = self.finish("append", log, self.user.client().upload(content.source(), request)).await?;
        let outcome = match appended {
            Ok(info) => {
                let mut logs = composed.logs.borrow_mut();
                let blocks = logs.get_mut(log).into_iter().flatten();
                blocks.filter(|other| **other == block).for_each(|block| block.end = Some(info.size));
                (Outcome::Done, format!("up to byte {}", info.size))
            }
            Err(error) => (Outcome::Unknown, error.to_string()),
        };
        self.log("append", log, began, outcome.0, outcome.1);
        Ok(())
    }

    fn composed_request<'a>(&self, name: &FileName, replace: Replace) -> Result<UploadRequest<'a>, AnyError> {
        let chunk_size = ChunkSize::try_from(CHUNK_BYTES)?;
        Ok(UploadRequest { replace, chunk_size: Some(chunk_size), ..UploadRequest::new(name.clone(), WallTime(1)) })
    }

    /// Reads a whole file. Returns `None` if it cannot be read, which is a failure if `must_succeed` is true.
    async fn read_composed(
        &self,
        name: &FileName,
        must_succeed: bool,
    ) -> Result<Option<(FileInfo, Vec<u8>)>, AnyError> {
        let client = self.user.client();
        let reading = async {
            let info = client.tree().stat(name.clone()).await?;
            let bytes = client.download(&info, &DownloadRequest::default())?.read_all().await?;
            Ok::<_, ClientError>((info, bytes))
        };
        match self.finish("read", name, reading).await? {
            Ok(read) => Ok(Some(read)),
            Err(error) if must_succeed => Err(wrong(name, error).into()),
            Err(_) => Ok(None),
        }
    }

    async fn read_log(&self, log: &FileName, must_succeed: bool) -> Verdict {
        let blocks = || self.shared.composed.logs.borrow().get(log).cloned().unwrap_or_default();
        let before = blocks();
        let must_exist = before.iter().any(|block| block.end.is_some());
        let Some((_, bytes)) = self.read_composed(log, must_succeed && must_exist).await? else { return Ok(()) };
        self.shared.tally.checked(BYTES_ARE_CORRECT, 1);
        Ok(check_log(&bytes, &before, &blocks()).map_err(|detail| wrong(log, detail))?)
    }

    async fn copy(&self, own: &FileName) -> Verdict {
        let composed = &self.shared.composed;
        let number = composed.draw_content(0).seed - FIRST_SEED;
        let to = FileName::new(format!("copies/{number}"))?;
        let began = Instant::now();
        let copying = self.user.client().tree().copy(own.clone(), to.clone(), Replace::Never);
        let outcome = match self.finish("copy", own, copying).await? {
            Ok(info) => {
                let (_, content) = self.content(&FileInfo { name: own.clone(), ..info })?;
                composed.copies.borrow_mut().insert(to.clone(), content);
                (Outcome::Done, format!("to {to}"))
            }
            Err(ClientError::NotFound { .. }) => (Outcome::NotFound, "not found".to_owned()),
            Err(error) => (Outcome::Unknown, error.to_string()),
        };
        self.log("copy", own, began, outcome.0, outcome.1);
        Ok(())
    }

    /// Deletes the newest copy, and restores it or sometimes purges it. Sometimes it gets another name first.
    async fn restore(&self, random: &mut Random) -> Verdict {
        let composed = &self.shared.composed;
        // While the copy is not in the list, nobody else deletes it, and it need not exist.
        let Some((copy, content)) = composed.copies.borrow_mut().pop_last() else { return Ok(()) };
        if random.chance(300_000) {
            self.link(&copy, content).await?;
        }
        let (tree, began) = (self.user.client().tree(), Instant::now());
        let deleted = match self.finish("delete", &copy, tree.delete(copy.clone(), None)).await? {
            Ok(deleted) => deleted,
            Err(error @ ClientError::NotFound { .. }) => return Err(wrong(&copy, error).into()),
            Err(error) => {
                self.log("delete", &copy, began, Outcome::Unknown, error.to_string());
                return Ok(());
            }
        };
        if random.chance(200_000) {
            let outcome = match self.finish("purge", &copy, tree.purge(copy.as_bytes(), true)).await? {
                Ok(purged) => (Outcome::Done, format!("{} files", purged.files)),
                Err(error) => (Outcome::Unknown, error.to_string()),
            };
            self.log("purge", &copy, began, outcome.0, outcome.1);
            return Ok(());
        }
        let outcome = match self.finish("restore", &copy, tree.restore(&copy, copy.clone(), Replace::Never)).await? {
            Ok(info) if info.revision() != deleted.revision() => {
                return Err(wrong(&copy, format!("{} is restored as {}", deleted.revision(), info.revision())).into());
            }
            Ok(info) => {
                composed.copies.borrow_mut().insert(copy.clone(), content);
                (Outcome::Done, format!("file {}", info.inode))
            }
            Err(error @ ClientError::NotFound { .. }) => return Err(wrong(&copy, error).into()),
            Err(error) => (Outcome::Unknown, error.to_string()),
        };
        self.log("restore", &copy, began, outcome.0, outcome.1);
        Ok(())
    }

    /// Gives a copy another name.
    async fn link(&self, copy: &FileName, content: Content) -> Verdict {
        let (composed, tree, began) = (&self.shared.composed, self.user.client().tree(), Instant::now());
        let to = FileName::new(format!("links/{}", composed.draw_content(0).seed - FIRST_SEED))?;
        let linking = async { tree.link(tree.stat(copy.clone()).await?.inode, to.clone(), false).await };
        let outcome = match self.finish("link", copy, linking).await? {
            Ok(_) => {
                composed.links.borrow_mut().insert(to.clone(), content);
                (Outcome::Done, format!("as {to}"))
            }
            Err(error @ (ClientError::NotFound { .. } | ClientError::NameExists { .. })) => {
                return Err(wrong(copy, error).into());
            }
            Err(error) => (Outcome::Unknown, error.to_string()),
        };
        self.log("link", copy, began, outcome.0, outcome.1);
        Ok(())
    }

    /// Reads all logs, documents, copies and links at the end of a run.
    pub async fn check_composed(&self) -> Verdict {
        let composed = &self.shared.composed;
        let logs: Vec<FileName> = composed.logs.borrow().keys().cloned().collect();
        for log in logs {
            self.read_log(&log, true).await?;
        }
        let documents: Vec<FileName> = composed.documents.borrow().keys().cloned().collect();
        for document in documents {
            let must_exist = composed.existing.borrow().contains(&document);
            if let Some((_, bytes)) = self.read_composed(&document, must_exist).await? {
                self.check_document(&document, &bytes)?;
            }
        }
        let copies = [&composed.copies, &composed.links].map(|names| names.borrow().clone());
        for (copy, content) in copies.into_iter().flatten() {
            if let Some((_, bytes)) = self.read_composed(&copy, true).await?
                && bytes != bytes_of(content)
            {
                return Err(wrong(&copy, "it differs from what was copied").into());
            }
        }
        Ok(())
    }
}

fn wrong(name: &FileName, detail: impl std::fmt::Display) -> Failure {
    Failure::correctness(BYTES_ARE_CORRECT, format!("{name}: {detail}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_consists_of_whole_appends_at_their_places() {
        let block = |seed, end| AppendedBlock { content: Content::new(seed, 20 + seed), end };
        let (a, b, unknown) = (block(1, Some(21)), block(2, Some(66)), block(3, None));
        let log = [a, unknown, b].map(|block| bytes_of(block.content)).concat();
        let all = [a, b, unknown];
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
