//! Quotas: limits for the tree below a directory.

use super::{EventPlace, ExtendedAttributes, FileTarget};
use crate::types::id::{BlobNumber, InodeId, UploadNonce};
use crate::types::name::NameBytes;
use crate::types::unit::ByteCount;
use serde::{Deserialize, Serialize};
use std::fmt;
use strum::VariantArray;

/// The limits of a directory. If both are absent, the directory has no quota.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quota {
    /// The limit for the data of all files below the directory, in bytes and before redundancy.
    pub bytes: Option<u64>,
    /// The limit for the number of files and directories below it.
    pub files: Option<u64>,
}

/// What a quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, VariantArray)]
pub enum QuotaKind {
    /// The total size of the files below the directory.
    Bytes,
    /// The number of files and directories below the directory.
    Files,
}

/// Changes a directory's quota, and returns the new one.
///
/// The new limits may be lower than the current usage.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetQuota {
    /// The directory.
    pub target: FileTarget,
    /// The new limits.
    pub change: QuotaChange,
}

/// The result of [`SetQuota`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangedQuota {
    /// The directory.
    pub place: EventPlace,
    /// The limits before the change.
    pub before: Quota,
    /// The limits after the change.
    pub after: Quota,
}

/// A change of the limits of a quota.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaChange {
    /// Changes [`Quota::bytes`].
    pub bytes: LimitChange,
    /// Changes [`Quota::files`].
    pub files: LimitChange,
}

/// A change of one limit of a quota.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum LimitChange {
    /// The limit stays as it is.
    #[default]
    Keep,
    /// Sets the limit, or removes it if `None`.
    Set(Option<u64>),
}

/// Aborts an open upload, and frees its chunks and its quota reservation.
///
/// Returns false if the upload is not open.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbortUpload {
    /// The blob that the upload creates.
    pub blob: BlobNumber,
    /// If set, the upload is aborted only if it still has this random id.
    ///
    /// This prevents a failed client from aborting an upload that another client has resumed.
    pub nonce: Option<UploadNonce>,
}

/// The quota that a request would exceed.
///
/// Depending on `kind`, all amounts count either bytes or files and directories.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaExcess {
    /// The directory with the quota.
    pub inode: InodeId,
    /// The directory's full path; empty for the root.
    ///
    /// If the caller may not see the path, this is `#` followed by the inode id.
    pub directory: NameBytes,
    /// Which limit would be exceeded.
    pub kind: QuotaKind,
    /// The value of the limit.
    pub limit: u64,
    /// The usage without the request.
    pub used: u64,
    /// The amount that other open uploads have reserved.
    pub reserved: u64,
    /// The additional amount that the request needs.
    pub needed: u64,
}

impl Quota {
    /// The extended attribute in which the CSI driver records a volume's limits.
    ///
    /// It has the limits of bytes and of files, as big-endian `u64`s. The maximum means no limit.
    /// The length is fixed, so a pod cannot prevent an expansion by filling up the attributes.
    pub const VOLUME_ATTRIBUTE: &str = "csi.quota";

    /// Returns the limits that a volume records. Other directories record none.
    #[must_use]
    pub fn of_volume(attributes: &ExtendedAttributes) -> Quota {
        let limit =
            |bytes: &[u8; 8]| Some(u64::from_be_bytes(*bytes)).filter(|max| *max < u64::MAX);

        match attributes.0.get(Quota::VOLUME_ATTRIBUTE).map(|value| value.as_chunks::<8>()) {
            Some(([bytes, files], _)) => Quota { bytes: limit(bytes), files: limit(files) },
            _ => Quota::default(),
        }
    }

    /// Returns one of the limits.
    #[must_use]
    pub fn limit(&self, kind: QuotaKind) -> Option<u64> {
        match kind {
            QuotaKind::Bytes => self.bytes,
            QuotaKind::Files => self.files,
        }
    }

    /// Returns this quota after a change.
    #[must_use]
    pub fn changed(self, change: QuotaChange) -> Quota {
        let apply = |change, limit| if let LimitChange::Set(new) = change { new } else { limit };
        Quota { bytes: apply(change.bytes, self.bytes), files: apply(change.files, self.files) }
    }
}

impl QuotaKind {
    /// Both kinds.
    pub const ALL: [Self; Self::VARIANTS.len()] = *Self::VARIANTS.first_chunk().unwrap();
}

impl From<Quota> for QuotaChange {
    fn from(quota: Quota) -> QuotaChange {
        QuotaChange { bytes: LimitChange::Set(quota.bytes), files: LimitChange::Set(quota.files) }
    }
}

impl fmt::Display for Quota {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.bytes.map(ByteCount), self.files) {
            (Some(bytes), Some(files)) => write!(f, "{bytes} and {files} files"),
            (Some(bytes), None) => write!(f, "{bytes}"),
            (None, Some(files)) => write!(f, "{files} files"),
            (None, None) => write!(f, "none"),
        }
    }
}

impl fmt::Display for QuotaExcess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let show = |amount: u64| match self.kind {
            QuotaKind::Bytes => ByteCount(amount).to_string(),
            QuotaKind::Files => amount.to_string(),
        };
        let unit = match self.kind {
            QuotaKind::Bytes => "",
            QuotaKind::Files => " files and directories",
        };

        let limit = show(self.limit);
        let used = show(self.used);
        let reserved = show(self.reserved);
        let needed = show(self.needed);

        write!(f, "the quota of {}/ is exceeded: {used} of {limit}{unit} used", self.directory)?;
        if self.reserved > 0 {
            write!(f, ", {reserved} reserved by unfinished uploads")?;
        }
        write!(f, ", and {needed} more needed")
    }
}

impl QuotaChange {
    /// Builds a change of a user's quota, with a default for the file limit.
    ///
    /// If `files` is absent, the limit is one file per 16 KiB, as in mke2fs(8), and at least
    /// 10,000. A byte limit alone would let the user fill the metadata with empty files.
    #[must_use]
    pub fn of_user(bytes: LimitChange, files: Option<LimitChange>) -> QuotaChange {
        const BYTES_PER_FILE: u64 = 16 * 1024;
        const FILES_MIN: u64 = 10_000;

        let default_files = match bytes {
            LimitChange::Set(bytes) => {
                LimitChange::Set(bytes.map(|bytes| (bytes / BYTES_PER_FILE).max(FILES_MIN)))
            }
            LimitChange::Keep => LimitChange::Keep,
        };
        QuotaChange { bytes, files: files.unwrap_or(default_files) }
    }
}
