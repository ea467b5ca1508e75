//! The records of users and grants.

use crate::format::{Added, FormatLevel};
use crate::id::InodeId;
use crate::meta::table::Key;
use crate::model::{Principal, Rights, UserSettings};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A user that an administrator has added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserRecord {
    /// At most [`USER_GROUPS_MAX`](crate::limit::USER_GROUPS_MAX) groups.
    pub groups: BTreeSet<String>,
    /// The number of buckets that the user may own.
    pub buckets_max: u32,
    /// Its settings.
    pub settings: Added<2, UserSettings>,
    /// The directory that counts as its home for its quota. It may be gone.
    pub home: Added<2, Option<InodeId>>,
    /// The field of [`FormatLevel::TRIAL`], which only tests have.
    pub note: Added<{ FormatLevel::TRIAL.0 }, u64>,
}

/// The grants on one directory, at most [`DIRECTORY_GRANTS_MAX`](crate::limit::DIRECTORY_GRANTS_MAX). Each has a right. The
/// record is stored only if there are any.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectoryGrants(pub BTreeMap<Principal, Rights>);

impl Key for Principal {
    fn write(&self, key: &mut Vec<u8>) {
        (matches!(self, Principal::Group(_)), self.name().to_owned()).write(key);
    }

    fn read(key: &mut &[u8]) -> Option<Principal> {
        let (is_group, name) = <(bool, String)>::read(key)?;
        Some(if is_group { Principal::Group(name) } else { Principal::User(name) })
    }
}

/// A grant in the index by user or group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexedGrant {
    /// The rights that it gives.
    pub rights: Rights,
    /// The user who has changed it last; empty for an administrator.
    pub author: String,
}

/// Something that all users share, and that no quota counts. The cluster limits how much of it one user has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    /// Sessions.
    Sessions,
    /// Locked ranges and held files.
    Locks,
    /// Reservations of inode ids.
    InodeReservations,
    /// The bytes that open uploads have storage nodes for, and have not reported.
    UnreportedBytes,
    /// The bytes of the large results that are kept for retries.
    LargeResultBytes,
    /// The bytes that its changes in place keep for readers.
    DisplacedBytes,
    /// Buckets.
    Buckets,
    /// The locked ranges and held files of sessions that have expired, and can be resumed.
    ExpiredLocks,
}

impl Key for Resource {
    fn write(&self, key: &mut Vec<u8>) {
        (*self as u64).write(key);
    }

    fn read(key: &mut &[u8]) -> Option<Resource> {
        use Resource::{
            Buckets, DisplacedBytes, ExpiredLocks, InodeReservations, LargeResultBytes, Locks, Sessions,
            UnreportedBytes,
        };
        [Sessions, Locks, InodeReservations, UnreportedBytes, LargeResultBytes, DisplacedBytes, Buckets, ExpiredLocks]
            .get(u32::read(key)? as usize)
            .copied()
    }
}
