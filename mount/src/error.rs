//! Why mounting fails, and which error numbers programs get.

use dfs_client::{ClientError, ErrorKind, FileName};
use dfs_core::name::InvalidName;
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{BucketRefusal, SnapshotRefusal};
use dfs_transport::world::TaskFailure;
use rustix::io::Errno;
use std::io;

/// Why a cluster cannot be mounted or unmounted.
#[derive(Debug, thiserror::Error)]
pub enum MountError {
    /// A request to the cluster failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The prefix is not a directory of the cluster.
    #[error("no such directory in the cluster: {0}")]
    NoPrefix(FileName),
    /// The mount point is not a directory that can be used.
    #[error("cannot use the mount point: {0}")]
    MountPoint(io::Error),
    /// A running mount has the mount point.
    #[error("a cluster is already mounted there")]
    AlreadyMounted,
    /// No file can be created in the temporary directory.
    #[error("cannot use the temporary directory: {0}")]
    TemporaryDirectory(io::Error),
    /// The mount would have to write to itself.
    #[error("the temporary directory is inside the mount point")]
    HidesTemporaryDirectory,
    /// The kernel or `fusermount3` has refused.
    #[error("cannot mount: {0}")]
    Kernel(io::Error),
    /// A background task failed, and could not be restarted. The log names the files whose changes are lost.
    #[error("the mount failed: {0}")]
    Failed(TaskFailure),
    /// Changes were lost at the end.
    #[error("the changes of {files} files could not be stored")]
    NotStored {
        /// The number of files.
        files: usize,
    },
}

/// Why the changes of a file were not stored, with the error number for programs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StoreError {
    /// A later try may succeed, so the changes are kept.
    Temporary(Errno),
    /// The changes are dropped.
    Final(Errno),
}

impl From<ClientError> for StoreError {
    /// Decides whether a store is retried. It is not after a refusal, unless that is known to pass.
    fn from(error: ClientError) -> StoreError {
        let is_temporary = match error {
            // The source has read from the cluster.
            ClientError::Source(error) => {
                return error
                    .downcast::<ClientError>()
                    .map_or_else(|error| StoreError::Final(errno(ClientError::Source(error))), StoreError::from);
            }
            ClientError::Refused(
                Refusal::MetadataFull | Refusal::CopiesPending { .. } | Refusal::TooManyExtents { .. },
            )
            | ClientError::Replaced { .. } => true,
            _ => error.needs_new_upload() || matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Storage),
        };
        if is_temporary { StoreError::Temporary(stale_errno(error)) } else { StoreError::Final(stale_errno(error)) }
    }
}

impl From<StoreError> for Errno {
    fn from((StoreError::Temporary(error) | StoreError::Final(error)): StoreError) -> Errno {
        error
    }
}

/// Returns the error number for a program. Logs the error if the number does not explain it.
pub(crate) fn errno(error: impl Into<ClientError>) -> Errno {
    match error.into() {
        ClientError::NotFound { .. } => Errno::NOENT,
        ClientError::NameExists { .. } => Errno::EXIST,
        ClientError::Replaced { .. } | ClientError::Refused(Refusal::NotFound | Refusal::DirectoryGone) => Errno::STALE,
        ClientError::Name(InvalidName::TooLong | InvalidName::TooDeep | InvalidName::ComponentTooLong)
        | ClientError::Refused(Refusal::NameTooLong | Refusal::TooDeep) => Errno::NAMETOOLONG,
        ClientError::Name(_) => Errno::INVAL,
        ClientError::Refused(Refusal::NameConflict) => Errno::NOTDIR,
        ClientError::Refused(Refusal::DirectoryNotEmpty) => Errno::NOTEMPTY,
        ClientError::Refused(Refusal::MoveIntoItself | Refusal::NotRegularFile) => Errno::INVAL,
        ClientError::Refused(Refusal::LinkToDirectory) => Errno::PERM,
        ClientError::Refused(Refusal::TooManyLinks) => Errno::MLINK,
        ClientError::Refused(Refusal::MetadataFull | Refusal::TooLarge) => Errno::NOSPC,
        error if error.kind() == ErrorKind::Quota => Errno::DQUOT,
        ClientError::Refused(Refusal::CrossesMark) => Errno::XDEV,
        ClientError::Refused(Refusal::Snapshot(SnapshotRefusal::ReadOnly) | Refusal::Mirror(_)) => Errno::ROFS,
        ClientError::Refused(Refusal::Snapshot(SnapshotRefusal::IsRoot)) => Errno::BUSY,
        ClientError::Refused(Refusal::TooManyLocks) => Errno::NOLCK,
        ClientError::Refused(Refusal::Bucket(BucketRefusal::Sealed | BucketRefusal::Locked)) => Errno::PERM,
        ClientError::Refused(Refusal::Bucket(BucketRefusal::IsBucket)) => Errno::BUSY,
        ClientError::Refused(Refusal::Bucket(BucketRefusal::NotEmpty)) => Errno::NOTEMPTY,
        ClientError::Refused(Refusal::LevelTooLow { .. }) => Errno::NOTSUP,
        error if error.kind() == ErrorKind::Denied => Errno::ACCESS,
        error => {
            tracing::warn!(%error, "an operation fails with EIO");
            Errno::IO
        }
    }
}

/// Like [`errno`], for a file that was found before. If it is gone, the kernel looks up its name again.
pub(crate) fn stale_errno(error: ClientError) -> Errno {
    match error {
        ClientError::NotFound { .. } => Errno::STALE,
        // The source has read from the cluster.
        ClientError::Source(error) => {
            error.downcast().map_or_else(|error| errno(ClientError::Source(error)), stale_errno)
        }
        error => errno(error),
    }
}
