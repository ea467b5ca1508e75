//! Restores deleted files, several at once.

use crate::error::{ClientError, ErrorKind};
use crate::tree::Tree;
use dfs_core::limit::{CHANGES_IN_FLIGHT_MAX, LIST_PAGE_MAX};
use dfs_core::name::FileName;
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{DeletedFile, DeletedPage, FileInfo, FileTarget, ListDeleted, RemovalReason, Replace};
use futures_util::stream::{FuturesUnordered, StreamExt};

/// The result of [`Tree::restore_all`](crate::Tree::restore_all): how many files were restored, and how many were not.
#[derive(Debug, Default)]
pub struct Restoration {
    /// Number of restored files.
    pub files: u64,
    /// Total size of the restored files in bytes.
    pub bytes: u64,
    /// Number of deleted files whose names are in use again, or conflict with another name, such as `a/b` with the file
    /// `a`.
    pub blocked: u64,
    /// Number of files that could not be restored.
    pub failed: u64,
    /// The error that stopped the restoration before all files were tried, if any.
    pub stopped: Option<ClientError>,
}

impl Tree {
    /// Restores the version of a file that was deleted or replaced last, under the name `to`. `replace` is
    /// [`Replace::Never`] or [`Replace::Any`]. To restore another version, such as the one before a splice, copy its id.
    ///
    /// # Errors
    /// No version with this name can be restored, or `to` exists and must not be replaced.
    pub async fn restore(&self, name: &FileName, to: FileName, replace: Replace) -> Result<FileInfo, ClientError> {
        match latest(self, name).await? {
            Some(deleted) => self.copy(FileTarget::Id(deleted.info.file), to, replace).await,
            None => Err(ClientError::NotFound { target: FileTarget::Name(name.clone()) }),
        }
    }

    /// Restores all deleted files whose names begin with `prefix`, several at once. Names that are in use again stay as
    /// they are. `on_failure` is called for each file that could not be restored.
    pub async fn restore_all(
        &self,
        prefix: impl Into<String>,
        on_failure: impl FnMut(&FileInfo, &ClientError),
    ) -> Restoration {
        restore_all(self, prefix.into(), on_failure).await
    }
}

/// Returns the version of a file that was deleted or replaced last, if it can still be restored.
async fn latest(tree: &Tree, name: &FileName) -> Result<Option<DeletedFile>, ClientError> {
    let mut request = ListDeleted { prefix: name.to_string(), whole_name: true, after: None, limit: 16 };
    loop {
        let page = next_page(tree, &mut request).await?;
        // Appending clients edit long logs to join small appends. Nobody wants these versions back.
        let wanted = page.files.into_iter().find(|deleted| deleted.reason != RemovalReason::Edited);
        if wanted.is_some() || request.after.is_none() {
            return Ok(wanted);
        }
    }
}

/// Requests the next page of deleted files. Afterwards, `request.after` is `None` if this was the last page.
async fn next_page(tree: &Tree, request: &mut ListDeleted) -> Result<DeletedPage, ClientError> {
    let page = tree.list_deleted_page(request).await?;
    if page.next.is_some() && page.next <= request.after {
        return Err(ClientError::InvalidReply("a page of deleted files does not follow the previous one"));
    }
    request.after.clone_from(&page.next);
    Ok(page)
}

/// Restores all deleted files whose names begin with `prefix`. Implements [`Tree::restore_all`](crate::Tree::restore_all).
async fn restore_all(tree: &Tree, prefix: String, mut on_failure: impl FnMut(&FileInfo, &ClientError)) -> Restoration {
    let mut done = Restoration::default();
    let mut copies = FuturesUnordered::new();
    let limit = u32::try_from(LIST_PAGE_MAX).unwrap_or(u32::MAX);
    let mut request = ListDeleted { prefix, whole_name: false, after: None, limit };
    let mut last_name: Option<FileName> = None;
    while done.stopped.is_none() {
        let page = match next_page(tree, &mut request).await {
            Ok(page) => page,
            Err(error) => {
                done.stopped = Some(error);
                break;
            }
        };
        for DeletedFile { info, reason, .. } in page.files {
            if done.stopped.is_some() {
                break;
            }
            if reason == RemovalReason::Edited {
                continue;
            }
            // The latest version of a name comes first. If it was replaced, its successor was moved or still exists.
            let is_latest = last_name.as_ref() != Some(&info.name);
            last_name = Some(info.name.clone());
            if !is_latest || reason != RemovalReason::Deleted {
                continue;
            }
            copies.push(async move {
                (tree.copy(FileTarget::Id(info.file), info.name.clone(), Replace::Never).await, info)
            });
            if copies.len() >= CHANGES_IN_FLIGHT_MAX
                && let Some((outcome, info)) = copies.next().await
            {
                done.count(&info, outcome, &mut on_failure);
            }
        }
        if request.after.is_none() {
            break;
        }
    }
    while let Some((outcome, info)) = copies.next().await {
        done.count(&info, outcome, &mut on_failure);
    }
    done
}

impl Restoration {
    fn count(
        &mut self,
        file: &FileInfo,
        outcome: Result<FileInfo, ClientError>,
        on_failure: &mut impl FnMut(&FileInfo, &ClientError),
    ) {
        match outcome {
            Ok(restored) => {
                self.files += 1;
                self.bytes = self.bytes.saturating_add(restored.size);
            }
            Err(ClientError::NameExists { .. } | ClientError::Refused(Refusal::NameConflict)) => self.blocked += 1,
            Err(error) => {
                self.failed += 1;
                on_failure(file, &error);
                if error.kind() == ErrorKind::Unavailable {
                    self.stopped.get_or_insert(error);
                }
            }
        }
    }
}
