//! Why mounting fails, and which error numbers programs get.

use dfs_client::{ClientError, ErrorKind, FileName};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::name::InvalidName;
use dfs_core::wire::metadata::{BucketRefusal, SnapshotRefusal};
use dfs_supervision::supervisor::GaveUp;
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
    /// A running mount already uses the mount point.
    #[error("a cluster is already mounted there")]
    AlreadyMounted,
    /// No file can be created in the temporary directory.
    #[error("cannot use the temporary directory: {0}")]
    TemporaryDirectory(io::Error),
    /// The temporary directory is inside the mount point, so the mount would write to itself.
    #[error("the temporary directory is inside the mount point")]
    HidesTemporaryDirectory,
    /// Dropped files could not be saved in the rescue directory.
    #[error("cannot use the rescue directory: {0}")]
    RescueDirectory(io::Error),
    /// The kernel or `fusermount3` refused to mount.
    #[error("cannot mount: {0}")]
    Kernel(io::Error),
    /// A background task failed, and could not be restarted.
    ///
    /// The log names the files whose changes are lost.
    #[error("the mount failed: {0}")]
    Failed(GaveUp),
    /// Some pending changes could not be stored when the mount stopped.
    #[error("the changes to {files} files could not be stored")]
    NotStored {
        /// The number of files.
        files: usize,
    },
    /// Changes were dropped since the mount began, and no program may have learned of it.
    #[error(
        "{changes} of the queued changes could not be stored; the mount's log says why, and where \
         their files are saved"
    )]
    QueueStopped {
        /// The number of dropped changes.
        changes: u64,
    },
}

/// Why the changes of a file were not stored, with the error number for programs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteBackError {
    /// A later try may succeed, so the changes are kept.
    Temporary(Errno),
    /// The changes are dropped.
    Final(Errno),
    /// The changes are dropped, because they are late and would overwrite another client's.
    Superseded,
}

impl From<ClientError> for WriteBackError {
    /// Classifies an error. A refusal is final unless its cause is known to be transient.
    fn from(error: ClientError) -> WriteBackError {
        let is_temporary = match error {
            // The upload's source may itself have failed to read from the cluster. Classify that
            // inner error.
            ClientError::Source(error) => {
                return match error.downcast::<ClientError>() {
                    Ok(inner) => WriteBackError::from(inner),
                    Err(error) => WriteBackError::Final(errno(ClientError::Source(error))),
                };
            }
            ClientError::Refused(
                Refusal::MetadataFull
                | Refusal::CopiesPending { .. }
                | Refusal::TooManyExtents { .. },
            )
            | ClientError::Replaced { .. } => true,
            _ => {
                error.needs_new_upload()
                    || matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Storage)
            }
        };

        if is_temporary {
            WriteBackError::Temporary(stale_errno(error))
        } else {
            WriteBackError::Final(stale_errno(error))
        }
    }
}

impl From<WriteBackError> for Errno {
    fn from(error: WriteBackError) -> Errno {
        match error {
            WriteBackError::Temporary(number) | WriteBackError::Final(number) => number,
            WriteBackError::Superseded => Errno::IO,
        }
    }
}

/// Converts a client error to an error number. Logs the errors that become `EIO`.
pub(crate) fn errno(error: impl Into<ClientError>) -> Errno {
    match error.into() {
        ClientError::NotStored(cause) => loss_errno(&cause),
        ClientError::NotFound { .. } => Errno::NOENT,
        ClientError::NameExists { .. } => Errno::EXIST,
        ClientError::Replaced { .. }
        | ClientError::Refused(Refusal::NotFound | Refusal::DirectoryGone) => Errno::STALE,
        ClientError::Name(
            InvalidName::TooLong | InvalidName::TooDeep | InvalidName::ComponentTooLong,
        )
        | ClientError::Refused(Refusal::NameTooLong | Refusal::TooDeep) => Errno::NAMETOOLONG,
        ClientError::Name(_) => Errno::INVAL,
        ClientError::Refused(Refusal::NameConflict) => Errno::NOTDIR,
        ClientError::Refused(Refusal::DirectoryNotEmpty) => Errno::NOTEMPTY,
        ClientError::Refused(Refusal::MoveIntoItself | Refusal::NotRegularFile) => Errno::INVAL,
        ClientError::Refused(Refusal::LinkToDirectory) => Errno::PERM,
        ClientError::Refused(Refusal::TooManyLinks) => Errno::MLINK,
        ClientError::Refused(
            Refusal::MetadataFull | Refusal::TooLarge | Refusal::DisksFullOfTrash { .. },
        ) => Errno::NOSPC,
        ClientError::Refused(Refusal::FileTooLarge) => Errno::FBIG,
        error if error.kind() == ErrorKind::Quota => Errno::DQUOT,
        ClientError::Refused(Refusal::CrossesMark) => Errno::XDEV,
        ClientError::Refused(Refusal::Snapshot(SnapshotRefusal::ReadOnly) | Refusal::Mirror(_)) => {
            Errno::ROFS
        }
        ClientError::Refused(Refusal::Snapshot(SnapshotRefusal::IsRoot)) => Errno::BUSY,
        ClientError::Refused(Refusal::TooManyLocks) => Errno::NOLCK,
        ClientError::Refused(Refusal::Bucket(BucketRefusal::Sealed | BucketRefusal::Locked)) => {
            Errno::PERM
        }
        ClientError::Refused(Refusal::Bucket(
            BucketRefusal::IsBucket | BucketRefusal::Unfinished,
        )) => Errno::BUSY,
        ClientError::Refused(Refusal::Bucket(BucketRefusal::NotEmpty)) => Errno::NOTEMPTY,
        ClientError::Refused(Refusal::LevelTooLow { .. }) => Errno::NOTSUP,
        error if error.kind() == ErrorKind::Denied => Errno::ACCESS,
        error => {
            tracing::warn!(%error, "an operation failed with EIO");
            Errno::IO
        }
    }
}

/// Converts a client error to an error number, for a file that the kernel has already looked up.
///
/// A missing file yields `ESTALE`, which makes the kernel repeat the lookup.
pub(crate) fn stale_errno(error: ClientError) -> Errno {
    match error {
        ClientError::NotFound { .. } => Errno::STALE,
        // The source may itself have failed to read from the cluster. Convert that inner error.
        ClientError::Source(error) => match error.downcast::<ClientError>() {
            Ok(inner) => stale_errno(inner),
            Err(error) => errno(ClientError::Source(error)),
        },
        error => errno(error),
    }
}

/// Returns the error number with which later calls report that a deferred change was lost.
///
/// Errors such as `ENOENT` or `ESTALE` become `EIO`, because programs and the kernel would take
/// them for a statement about the later call's own file.
pub(crate) fn loss_errno(cause: &ClientError) -> Errno {
    match cause {
        ClientError::Refused(
            Refusal::MetadataFull
            | Refusal::DisksFull { .. }
            | Refusal::DisksFullOfTrash { .. }
            | Refusal::DisksFullWithSnapshots { .. },
        ) => Errno::NOSPC,
        _ if cause.kind() == ErrorKind::Quota => Errno::DQUOT,
        _ if cause.kind() == ErrorKind::Denied => Errno::ACCESS,
        _ => Errno::IO,
    }
}
