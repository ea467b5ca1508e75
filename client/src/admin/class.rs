//! Shows and changes the class of disks for the data below a directory.

use crate::files::error::{ClientError, Subject};
use crate::files::tree::Tree;
use dfs_core::limit::{CLASS_FILES_MAX, DELETED_NAMES_BYTES};
use dfs_core::placement::class::ClassPreference;
use dfs_core::types::name::NameBytes;
use dfs_core::wire::metadata::{ApplyClass, FileTarget, SetClass, ShowClass};

/// What [`Tree::apply_class`] has done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClassTotals {
    /// Number of files that were checked.
    pub files: u64,
    /// Total size of the data that now belongs on another class, in bytes and before replication.
    pub changed_bytes: u64,
    /// Number of blobs that keep their class because they are too large.
    pub oversized_blobs: u64,
    /// Number of blobs that keep their class because other users' files share them.
    pub shared_blobs: u64,
}

impl Tree {
    /// Returns the class of disks that a directory has or inherits.
    ///
    /// # Errors
    /// The target is not a directory.
    pub async fn class(
        &self,
        target: impl Into<FileTarget>,
    ) -> Result<ClassPreference, ClientError> {
        let request = ShowClass { target: target.into() };
        self.client.leader.ask(&request, Subject::File(&request.target)).await
    }

    /// Sets the class of disks for future writes below a directory, and returns its new class.
    ///
    /// With `None`, the directory inherits the class. [`Tree::apply_class`] changes existing data.
    ///
    /// # Errors
    /// The target is not a directory, or the cluster has no such disks.
    pub async fn set_class(
        &self,
        target: impl Into<FileTarget>,
        class: Option<ClassPreference>,
    ) -> Result<ClassPreference, ClientError> {
        let target = target.into();
        self.ask_once(SetClass { target: target.clone(), class }, Subject::File(&target)).await
    }

    /// Gives the data of all files whose names begin with `prefix` the class of their directories.
    ///
    /// Calls `on_progress` after each request. Does not wait until replicas have moved.
    ///
    /// # Errors
    /// The caller lacks the `manage` right, or the cluster does not respond. The call can be repeated.
    pub async fn apply_class(
        &self,
        prefix: impl Into<NameBytes>,
        on_progress: impl FnMut(ClassTotals),
    ) -> Result<ClassTotals, ClientError> {
        let prefix = prefix.into();
        let first = self.apply_class_once(prefix.clone(), on_progress).await?;

        // A listing can miss a file that is renamed meanwhile, as temporary files are.
        let second = self.apply_class_once(prefix, |_| {}).await?;
        Ok(ClassTotals { changed_bytes: first.changed_bytes + second.changed_bytes, ..second })
    }

    /// Applies the class to the files that one listing of `prefix` finds.
    async fn apply_class_once(
        &self,
        prefix: NameBytes,
        mut on_progress: impl FnMut(ClassTotals),
    ) -> Result<ClassTotals, ClientError> {
        let mut listing = self.list(prefix);
        let mut is_listing_done = false;
        let mut request = ApplyClass::default();
        let mut totals = ClassTotals::default();

        loop {
            // Add files to those that the previous request left.
            let mut name_bytes: usize =
                request.files.iter().map(|path| path.name.as_bytes().len()).sum();
            while !is_listing_done
                && request.files.len() < CLASS_FILES_MAX
                && name_bytes < DELETED_NAMES_BYTES
            {
                match listing.next().await? {
                    Some(file) => {
                        name_bytes += file.name.as_bytes().len();
                        request.files.push(file.name.into());
                    }
                    None => is_listing_done = true,
                }
            }
            if request.files.is_empty() {
                return Ok(totals);
            }

            let applied = self.client.ask_cluster(&request).await?;
            let done_files = applied.files as usize;
            let has_advanced = done_files > 0 || applied.next_blob > request.first_blob;
            if !has_advanced || done_files > request.files.len() {
                return Err(ClientError::InvalidReply("it does not continue the list of files"));
            }
            request.files.drain(..done_files);
            request.first_blob = applied.next_blob;

            totals.files += u64::from(applied.files);
            totals.changed_bytes += applied.changed_bytes;
            totals.oversized_blobs += applied.oversized_blobs;
            totals.shared_blobs += *applied.shared_blobs;
            on_progress(totals);
        }
    }
}
