//! The changes of a [`Tree`] that a mount's cache and queue must know about.

use super::writer::FileCopy;
use crate::files::commit::{Preserve, Replace};
use crate::files::error::{ClientError, Subject};
use crate::files::holder_state::TreeChange;
use crate::files::tree::Tree;
use dfs_core::model::{IfExists, IfNotEmpty};
use dfs_core::types::id::InodeId;
use dfs_core::wire::Request;
use dfs_core::wire::metadata::{
    DeleteFile, DirectoryInfo, ExchangeNames, FileAttributes, FileInfo, FilePath, FileTarget,
    ListEntry, MakeDirectory, MakeLink, MoveName, MovedName, Once, RemoveDirectory, Replication,
    SetAttributes, SetReplication, TouchFiles,
};

impl Tree {
    /// Like [`Tree::ask_once`], for a change that a mount's cache and queue must know about.
    async fn change<R>(
        &self,
        request: R,
        subject: Subject<'_>,
    ) -> Result<<Once<R> as Request>::Reply, ClientError>
    where
        Once<R>: TreeChange,
    {
        let position = &self.client.enter_subqueue(self.subqueue);
        let call = async {
            let request = &self.new_request_key().await?.of(request);
            let ask = move || self.client.change(request, position, subject);
            self.client.in_session(self.session, ask).await
        };
        call.await.inspect_err(|error| self.handle_failure(error))
    }

    /// Removes one name of a file. The name can be restored from the trash for a while.
    ///
    /// # Errors
    /// The file does not exist, or is not the `expected` one.
    pub async fn delete(
        &self,
        path: impl Into<FilePath>,
        expected: Option<InodeId>,
    ) -> Result<FileInfo, ClientError> {
        let path = path.into();
        self.change(
            DeleteFile { path: path.clone(), expected },
            Subject::File(&FileTarget::Path(path)),
        )
        .await
    }

    /// Creates a directory that continues to exist when it is empty.
    ///
    /// If the directory already exists, it gets `attributes`, provided that they include
    /// permissions.
    ///
    /// # Errors
    /// A file has this name, or the name of a directory in its path.
    pub async fn make_directory(
        &self,
        path: impl Into<FilePath>,
        attributes: impl Into<FileAttributes>,
    ) -> Result<DirectoryInfo, ClientError> {
        let path = path.into();
        let request = MakeDirectory {
            path: path.clone(),
            attributes: attributes.into(),
            is_exclusive: false,
        };
        self.change(request, Subject::NewName(&path)).await
    }

    /// Creates a directory that continues to exist when it is empty. Fails if the name is in use.
    pub async fn make_new_directory(
        &self,
        path: impl Into<FilePath>,
        attributes: impl Into<FileAttributes>,
    ) -> Result<DirectoryInfo, ClientError> {
        let path = path.into();
        let request =
            MakeDirectory { path: path.clone(), attributes: attributes.into(), is_exclusive: true };
        self.change(request, Subject::NewName(&path)).await
    }

    /// Removes a directory.
    ///
    /// If the directory is not empty, the request fails, unless `if_not_empty` is `Defer`. The
    /// directory is then removed later, together with its last entry.
    ///
    /// # Errors
    /// The directory does not exist, is not the `expected` one, or is not empty.
    pub async fn remove_directory(
        &self,
        path: impl Into<FilePath>,
        if_not_empty: IfNotEmpty,
        expected: Option<InodeId>,
    ) -> Result<(), ClientError> {
        let path = path.into();
        let request = RemoveDirectory {
            path: path.clone(),
            when_empty: if_not_empty == IfNotEmpty::Defer,
            expected,
        };
        self.change(request, Subject::File(&FileTarget::Path(path))).await
    }

    /// Renames a file, or a directory with everything in it. Existing files are never replaced.
    ///
    /// # Errors
    /// `from` does not exist, `to` already exists, or `to` is not allowed as a name.
    pub async fn move_name(
        &self,
        from: impl Into<FilePath>,
        to: impl Into<FilePath>,
    ) -> Result<MovedName, ClientError> {
        self.rename(MoveName { from: from.into(), to: to.into(), replaces: false, expected: None })
            .await
    }

    /// Renames a file or directory. `request` can allow replacing, or require a certain inode.
    pub async fn rename(&self, request: MoveName) -> Result<MovedName, ClientError> {
        let from = FileTarget::Path(request.from.clone());
        let to = request.to.clone();
        self.change(request, Subject::Move { from: &from, to: &to }).await
    }

    /// Swaps two files or directories atomically. Returns the entry that each name has afterwards.
    ///
    /// # Errors
    /// A name does not exist, does not belong to the expected inode, or is below the other name.
    pub async fn exchange(&self, request: ExchangeNames) -> Result<[ListEntry; 2], ClientError> {
        self.change(request, Subject::Cluster).await
    }

    /// Creates a hard link to a file, or takes a file or directory out of the trash.
    ///
    /// If `if_exists` is `Replace`, a file may replace another file at `path`.
    ///
    /// # Errors
    /// The inode does not exist or is a directory that has a name, or `path` exists and must not be
    /// replaced.
    pub async fn link(
        &self,
        inode: InodeId,
        path: impl Into<FilePath>,
        if_exists: IfExists,
    ) -> Result<ListEntry, ClientError> {
        let to = path.into();
        let request =
            MakeLink { inode, path: to.clone(), replaces: if_exists == IfExists::Replace };
        self.change(request, Subject::Move { from: &FileTarget::Inode(inode), to: &to }).await
    }

    /// Copies a file to a new inode.
    ///
    /// Usually no data is transferred, because both files share the same chunks. But an edited
    /// file's bytes are transferred if the copy has other grants or another quota.
    ///
    /// # Errors
    /// `from` does not exist, `to` exists and must not be replaced, or `replace` is
    /// [`Replace::Append`].
    pub async fn copy(
        &self,
        from: impl Into<FileTarget>,
        to: impl Into<FilePath>,
        replace: Replace,
    ) -> Result<FileInfo, ClientError> {
        let to = to.into();
        self.copy_revision(&self.stat(from).await?, to, replace).await
    }

    /// Copies a file's revision, as returned by a lookup or listing, to a new file at `to`.
    pub async fn copy_revision(
        &self,
        source: &FileInfo,
        to: impl Into<FilePath>,
        replace: Replace,
    ) -> Result<FileInfo, ClientError> {
        self.copy_preserving(source, to, replace, Preserve::Nothing).await
    }

    /// Like [`Tree::copy_revision`], but can override the mode and the owner of a replaced file.
    pub async fn copy_preserving(
        &self,
        source: &FileInfo,
        to: impl Into<FilePath>,
        replace: Replace,
        preserve: Preserve,
    ) -> Result<FileInfo, ClientError> {
        let attributes = preserve.change(source.attributes);
        FileCopy::to_name(self, source, to.into(), replace, attributes).run().await
    }

    /// Like [`Tree::set_attributes`], but can also change only the owning user or only the group.
    ///
    /// # Errors
    /// The target does not exist, or its extended attributes would be too large.
    pub async fn update(&self, request: SetAttributes) -> Result<ListEntry, ClientError> {
        self.change(request.clone(), Subject::File(&request.target)).await
    }

    /// Advances the modification times of files that are being written. Returns the skipped ones.
    ///
    /// The request does not wait for deferred changes, so none of the files may have any.
    ///
    /// # Errors
    /// The cluster does not respond, or there are too many files.
    pub async fn touch_files(&self, request: TouchFiles) -> Result<Vec<InodeId>, ClientError> {
        let request = self.new_request_key().await?.of(request);
        self.client.leader.ask_with_intent(&request, &request.describe(), Subject::Cluster).await
    }

    /// Changes the number of replicas of a file, or of new files below a directory.
    ///
    /// With `None`, the number is inherited. Does not wait until replicas are created or deleted.
    ///
    /// # Errors
    /// The target does not exist, or the cluster has fewer than `copies` storage nodes.
    pub async fn set_replication(
        &self,
        target: impl Into<FileTarget>,
        copies: Option<u8>,
    ) -> Result<Replication, ClientError> {
        let target = target.into();
        self.change(SetReplication { target: target.clone(), copies }, Subject::File(&target)).await
    }
}
