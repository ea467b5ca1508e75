//! Listings of files, of one level of the name tree, and of open uploads.

use super::{CheckedUser, ONLY_WRITTEN_DATA_IS_SEEN, OperationResult};
use crate::check::history::{Operation, Outcome};
use crate::check::verdict::{AnyError, Failure, Verdict};
use dfs_client::ClientError;
use dfs_client::NameBytes;
use dfs_core::id::{BlobNumber, InodeId};
use dfs_core::name::FileName;
use dfs_core::wire::metadata::{FileInfo, ListEntry, ListLevel, ListUploads, OpenUpload};
use std::cmp::Reverse;
use tokio::time::Instant;

pub const LISTINGS_ARE_ORDERED: &str = "listings-are-ordered";

/// Maximum number of entries in a page of a listing. It is small, so that listings have several pages.
const PAGE_ENTRIES: u32 = 3;

impl CheckedUser<'_> {
    /// Lists all files whose names begin with `prefix`. Records for the linearizability check whether the listing
    /// contains each of `names`.
    pub async fn list(&self, prefix: &FileName, names: &[FileName]) -> Result<OperationResult, AnyError> {
        let all = async {
            let mut all = Vec::new();
            let mut listing = self.user.client().tree().list(prefix.as_bytes());
            while let Some(info) = listing.next().await? {
                all.push(info);
            }
            Ok(all)
        };
        self.list_files("list", prefix, names, all).await
    }

    /// Lists the files and directories directly in `directory`. Records for the linearizability check whether the
    /// listing contains each of the files `names`.
    pub async fn list_level(&self, directory: &FileName, names: &[FileName]) -> Result<OperationResult, AnyError> {
        let mut directories = Vec::new();
        let mut texts: Vec<NameBytes> = Vec::new();
        let files = async {
            let mut files = Vec::new();
            loop {
                let (prefix, after) = (directory.prefix(), texts.last().cloned());
                let page = self
                    .user
                    .client()
                    .tree()
                    .list_level_page(&ListLevel { start: InodeId::ROOT, prefix, after, limit: PAGE_ENTRIES })
                    .await?;
                for entry in page.entries {
                    texts.push(entry.text());
                    match entry {
                        ListEntry::File(info) => files.push(info),
                        ListEntry::Directory(info) => directories.push(info.name),
                    }
                }
                if !page.more {
                    return Ok(files);
                }
            }
        };
        let result = self.list_files("list level", directory, names, files).await?;
        self.check_order(&texts)?;
        let written = self.shared.oracle.names();
        let holds = |directory: &FileName| {
            let below = format!("{directory}/");
            written.iter().any(|name| name.as_bytes().starts_with(below.as_bytes()))
        };
        match directories.iter().find(|directory| !holds(directory)) {
            Some(other) => {
                let detail = format!("directory {other} exists, but no file was ever written below it");
                Err(Failure::correctness(ONLY_WRITTEN_DATA_IS_SEEN, detail).into())
            }
            None => Ok(result),
        }
    }

    /// Lists the unfinished uploads of files whose names begin with a prefix.
    pub async fn list_uploads(&self, prefix: &FileName) -> Result<OperationResult, AnyError> {
        let began = Instant::now();
        let mut uploads: Vec<OpenUpload> = Vec::new();
        let all = async {
            let mut after = None;
            loop {
                let request = ListUploads { prefix: prefix.to_string().into(), after, limit: PAGE_ENTRIES };
                let page = self.user.client().tree().list_uploads_page(&request).await?;
                after = page.next_after();
                uploads.extend(page.uploads);
                if after.is_none() {
                    return Ok::<_, ClientError>(());
                }
            }
        };
        let listed = self.finish("list uploads", prefix, all).await?;
        let order: Vec<(&FileName, Reverse<BlobNumber>)> =
            uploads.iter().map(|upload| (&upload.name, Reverse(upload.blob))).collect();
        self.check_order(&order)?;
        let is_unknown = |upload: &&OpenUpload| !self.shared.oracle.has_upload(&upload.name, upload.size_hint);
        if let Some(upload) = uploads.iter().find(is_unknown) {
            let detail = format!("there is an open upload that no user began: {upload:?}");
            return Err(Failure::correctness(ONLY_WRITTEN_DATA_IS_SEEN, detail).into());
        }
        let (outcome, message) = match listed {
            Ok(()) => (Outcome::Done, format!("{} uploads", uploads.len())),
            Err(error) => (Outcome::Unknown, error.to_string()),
        };
        Ok(self.log("list uploads", prefix, began, outcome, message))
    }

    /// Waits for the listing `files`. Records for the linearizability check whether it contains each of `names`.
    async fn list_files(
        &self,
        what: &'static str,
        below: &FileName,
        names: &[FileName],
        files: impl Future<Output = Result<Vec<FileInfo>, ClientError>>,
    ) -> Result<OperationResult, AnyError> {
        let since = self.shared.history.moment();
        let began = Instant::now();
        let listed = self.finish(what, below, files).await?;
        let (outcome, message) = match &listed {
            Ok(all) => (Outcome::Done, format!("{} files", all.len())),
            Err(error) => (Outcome::Unknown, error.to_string()),
        };
        if let Ok(all) = &listed {
            self.check_order(&all.iter().map(|info| &info.name).collect::<Vec<_>>())?;
        }
        for name in names {
            let outcome = match &listed {
                Err(_) => Outcome::Unknown,
                Ok(all) => match all.iter().find(|info| info.name == *name) {
                    None => Outcome::Absent,
                    Some(info) => Outcome::Found(self.content(info)?.0),
                },
            };
            self.shared.history.observe(self.number, name, since, Operation::List, outcome);
        }
        Ok(self.log(what, below, began, outcome, message))
    }

    fn check_order<T: Ord + std::fmt::Debug>(&self, listed: &[T]) -> Verdict {
        self.shared.tally.checked(LISTINGS_ARE_ORDERED, 1);
        match listed.array_windows().find(|[one, next]| one >= next) {
            Some([one, next]) => {
                let detail = format!("{next:?} is listed after {one:?}");
                Err(Failure::correctness(LISTINGS_ARE_ORDERED, detail).into())
            }
            None => Ok(()),
        }
    }
}
