//! Listings of files, of one level of the name tree, and of open uploads.

use super::{CheckedUser, ONLY_WRITTEN_DATA_IS_SEEN, OperationResult};
use crate::check::history::{Operation, Outcome};
use crate::check::verdict::{AnyError, Failure, Verdict};
use dfs_client::ClientError;
use dfs_client::NameBytes;
use dfs_core::types::id::{BlobNumber, InodeId};
use dfs_core::types::name::FileName;
use dfs_core::wire::metadata::{FileInfo, ListEntry, ListLevel, ListUploads, OpenUpload};
use std::cmp::Reverse;
use tokio::time::Instant;

/// Name of the guarantee that listings are sorted and have no duplicates.
pub const LISTINGS_ARE_ORDERED: &str = "listings-are-ordered";

/// Maximum number of entries in a page of a listing. It is small, so that listings have several
/// pages.
const PAGE_ENTRIES: u32 = 3;

impl CheckedUser<'_> {
    /// Lists all files whose names begin with `prefix`.
    ///
    /// Records for the linearizability check whether the listing contains each of `names`.
    pub async fn list(
        &self,
        prefix: &FileName,
        names: &[FileName],
    ) -> Result<OperationResult, AnyError> {
        let list_all = async {
            let mut files = Vec::new();
            let mut listing = self.user.client().tree().list(prefix.as_bytes());
            while let Some(info) = listing.next().await? {
                files.push(info);
            }
            Ok(files)
        };

        self.list_files("list", prefix, names, list_all).await
    }

    /// Lists the files and directories directly in `directory`.
    ///
    /// Records for the linearizability check whether the listing contains each of the files
    /// `names`.
    pub async fn list_level(
        &self,
        directory: &FileName,
        names: &[FileName],
    ) -> Result<OperationResult, AnyError> {
        // `entry_names` collects files and directories alike. Its last name is the cursor for the
        // next page.
        let mut directories = Vec::new();
        let mut entry_names: Vec<NameBytes> = Vec::new();
        let list_all = async {
            let mut files = Vec::new();
            loop {
                let prefix = directory.prefix();
                let after = entry_names.last().cloned();
                let request =
                    ListLevel { start: InodeId::ROOT, prefix, after, limit: PAGE_ENTRIES };
                let page = self.user.client().tree().list_level_page(&request).await?;

                for entry in page.entries {
                    entry_names.push(entry.text());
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

        let result = self.list_files("list level", directory, names, list_all).await?;
        self.check_order(&entry_names)?;

        // A directory may only exist if some user wrote a file below it.
        let written_names = self.shared.oracle.names();
        let has_written_file = |directory: &FileName| {
            let prefix = format!("{directory}/");
            written_names.iter().any(|name| name.as_bytes().starts_with(prefix.as_bytes()))
        };
        match directories.iter().find(|directory| !has_written_file(directory)) {
            Some(unexpected_directory) => {
                let detail = format!(
                    "directory {unexpected_directory} exists, but no file was ever written below \
                     it"
                );
                Err(Failure::correctness(ONLY_WRITTEN_DATA_IS_SEEN, detail).into())
            }
            None => Ok(result),
        }
    }

    /// Lists the unfinished uploads of files whose names begin with a prefix.
    pub async fn list_uploads(&self, prefix: &FileName) -> Result<OperationResult, AnyError> {
        let start = Instant::now();
        let mut uploads: Vec<OpenUpload> = Vec::new();
        let list_all = async {
            let mut after = None;
            loop {
                let request =
                    ListUploads { prefix: prefix.to_string().into(), after, limit: PAGE_ENTRIES };
                let page = self.user.client().tree().list_uploads_page(&request).await?;
                after = page.next_after();
                uploads.extend(page.uploads);
                if after.is_none() {
                    return Ok::<_, ClientError>(());
                }
            }
        };
        let result = self.run_with_timeout("list uploads", prefix, list_all).await?;

        // Uploads are sorted by name, and then newest first.
        let sort_keys: Vec<(&FileName, Reverse<BlobNumber>)> =
            uploads.iter().map(|upload| (&upload.name, Reverse(upload.blob))).collect();
        self.check_order(&sort_keys)?;

        let is_unknown =
            |upload: &&OpenUpload| !self.shared.oracle.has_upload(&upload.name, upload.size_hint);
        if let Some(upload) = uploads.iter().find(is_unknown) {
            let detail = format!("there is an open upload that no user began: {upload:?}");
            return Err(Failure::correctness(ONLY_WRITTEN_DATA_IS_SEEN, detail).into());
        }

        let (outcome, message) = match result {
            Ok(()) => (Outcome::Done, format!("{} uploads", uploads.len())),
            Err(error) => (Outcome::Unknown, error.to_string()),
        };
        Ok(self.log("list uploads", prefix, start, outcome, message))
    }

    /// Runs a listing, checks its order, and records in the history which of `names` it contains.
    async fn list_files(
        &self,
        verb: &'static str,
        prefix: &FileName,
        names: &[FileName],
        listing: impl Future<Output = Result<Vec<FileInfo>, ClientError>>,
    ) -> Result<OperationResult, AnyError> {
        let start_moment = self.shared.history.moment();
        let start = Instant::now();
        let result = self.run_with_timeout(verb, prefix, listing).await?;
        let (outcome, message) = match &result {
            Ok(files) => (Outcome::Done, format!("{} files", files.len())),
            Err(error) => (Outcome::Unknown, error.to_string()),
        };

        if let Ok(files) = &result {
            self.check_order(&files.iter().map(|info| &info.name).collect::<Vec<_>>())?;
        }

        for name in names {
            let outcome = match &result {
                Err(_) => Outcome::Unknown,
                Ok(files) => match files.iter().find(|info| info.name == *name) {
                    None => Outcome::Absent,
                    Some(info) => Outcome::Found(self.content(info)?.0),
                },
            };
            self.shared.history.observe(self.number, name, start_moment, Operation::List, outcome);
        }

        Ok(self.log(verb, prefix, start, outcome, message))
    }

    /// Checks that the entries of a listing are in strictly ascending order.
    fn check_order<T: Ord + std::fmt::Debug>(&self, entries: &[T]) -> Verdict {
        self.shared.tally.checked(LISTINGS_ARE_ORDERED, 1);

        match entries.array_windows().find(|[previous, next]| previous >= next) {
            Some([previous, next]) => {
                let detail = format!("{next:?} is listed after {previous:?}");
                Err(Failure::correctness(LISTINGS_ARE_ORDERED, detail).into())
            }
            None => Ok(()),
        }
    }
}
