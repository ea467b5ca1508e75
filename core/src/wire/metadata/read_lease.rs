//! Requests of clients that cache metadata under [read leases](crate::lease::read_lease).

use super::{EntryPage, FileInfo, ForwardRequest, FoundEntry, OpenedEntry};
use crate::format::{Added, FormatLevel};
use crate::types::id::{DelegationId, HolderId, InodeId, MountId, RequestId};
use crate::types::name::{FileName, NameBytes};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Makes the caller a holder of leases, for one term from the sending of this request.
///
/// The reply is absent if leases are off, if there are too many holders, or if the caller is banned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartLeases {
    /// The mount that asks.
    pub mount: MountId,
}

/// Acknowledges recalls, and renews all of a holder's leases.
///
/// The leader replies when there are recalls, or after
/// [`LEASE_RENEWAL_WAIT`](crate::limit::LEASE_RENEWAL_WAIT).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RenewLeases {
    /// The holder.
    pub holder: HolderHeader,
}

/// The reply to [`RenewLeases`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LeaseRenewal {
    /// How long after the sending of the request the remaining leases are valid.
    pub term: Duration,
    /// The leases that the holder must drop first.
    pub recalls: Recalls,
}

/// Reports that a holder has dropped all its leases, so that nothing waits for it any longer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndLeases {
    /// The holder. It may be from an earlier leader.
    pub holder: HolderId,
}

/// Identifies a holder in its requests, and reports its progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct HolderHeader {
    /// The holder.
    pub id: HolderId,
    /// The holder has carried out all recalls up to this number. The first has the number 1.
    pub acknowledged: u64,
    /// The holder's kernel no longer uses the [names](Recall::Name) of the recalls up to this number.
    pub expired: u64,
    /// The [write intents](WriteIntent) up to this number are void.
    ///
    /// The holder has stopped waiting for that change, which may still be applied.
    pub abandoned: u64,
}

/// Something that a holder must stop using. Its acknowledgement never waits for a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Recall {
    /// The read lease on this inode.
    Lease(InodeId),
    /// The lease on this directory's name.
    Name(InodeId),
    /// A delegation. The holder then stores what it has deferred, and returns it.
    Delegation(DelegationId),
    /// The cached claim on this file. The holder then reduces it to the locks that programs hold.
    Claim(InodeId),
}

/// A holder's recalls that it has not acknowledged.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Recalls {
    /// The holder must carry out these recalls, if any.
    Listed {
        /// The number of the latest recall. The others precede it without gaps.
        last: u64,
        /// The recalls, oldest first.
        recalls: Vec<Recall>,
    },
    /// Everything is recalled, because there are too many recalls to list.
    All {
        /// The number of the latest recall.
        last: u64,
    },
    /// The epoch is over. Everything is recalled, and the holder must then send [`EndLeases`].
    Ended,
}

/// Reads metadata, and asks for leases on it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadLeased {
    /// The holder.
    pub holder: HolderHeader,
    /// The read.
    pub query: LeaseQuery,
}

/// A read of the live tree that a lease can cover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseQuery {
    /// Describes an inode, like [`FindEntry`](super::FindEntry).
    Inode(InodeId),
    /// The same, under a lease on this inode alone. Changes beside a file do not recall that.
    Alone(InodeId),
    /// Looks up one name, like [`OpenEntry`](super::OpenEntry).
    Name {
        /// The directory.
        directory: InodeId,
        /// A single component.
        name: FileName,
        /// If present, the facts also list a page of the directory.
        listing: Option<ListingAhead>,
    },
    /// Lists a page of a directory, like [`ListLevel`](super::ListLevel).
    Page {
        /// The directory.
        directory: InodeId,
        /// The text of the previous page's last entry. Empty for the first page.
        after: NameBytes,
        /// Maximum number of entries on the page.
        limit: u32,
        /// If present, the facts also list the directories that a depth-first walk of this
        /// ancestor visits next, up to [`LISTED_AHEAD_MAX`](crate::limit::LISTED_AHEAD_MAX)
        /// entries.
        walk_root: Option<InodeId>,
    },
}

/// The entries that a lookup asks for, because further lookups are likely.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListingAhead {
    /// The page starts after this text.
    pub after: NameBytes,
    /// The top of the program's walk, as in [`LeaseQuery::Page`].
    pub walk_root: Option<InodeId>,
}

/// The result of a [`LeaseQuery`]. It does not depend on the leases that were granted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseAnswer {
    /// The result for an inode or a name.
    Entry(Box<OpenedEntry>),
    /// The result of a listing.
    Page(EntryPage),
}

/// The reply to [`ReadLeased`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeasedRead {
    /// The result of the query.
    pub answer: LeaseAnswer,
    /// The metadata that the holder may cache.
    pub grants: LeaseGrants,
}

/// The leases that one reply grants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseGrants {
    /// The leases on directories and files.
    pub facts: Vec<LeaseFacts>,
    /// The leases on the names of directories.
    pub names: Vec<DirectoryName>,
}

/// The name of a directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectoryName {
    /// The directory.
    pub inode: InodeId,
    /// The directory that has the name.
    pub parent: InodeId,
    /// A single component.
    pub name: NameBytes,
}

/// Metadata that one granted lease covers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseFacts {
    /// The leased directory or file, and the holder's rights on it.
    ///
    /// These rights also apply to a directory's files and absent names.
    pub subject: FoundEntry,
    /// Some of the directory's names.
    pub names: Vec<LeasedName>,
    /// If present, `names` has all entries in this range.
    pub listed: Option<ListedRange>,
}

/// A name in a leased directory. Each name is a single component.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeasedName {
    /// A file that has only this name.
    File(Box<FileInfo>),
    /// A file with several names. Its attributes need a lease of their own.
    Link(FileName, InodeId),
    /// A subdirectory. Its attributes need a lease of their own.
    Directory(FileName, InodeId),
    /// The name does not exist.
    Absent(FileName),
}

/// A range of a directory, in the order of [`ListEntry::text`](super::ListEntry::text).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedRange {
    /// The range starts after this text. Empty for the start of the directory.
    pub after: NameBytes,
    /// The last text in the range. Absent for the end of the directory.
    pub through: Option<NameBytes>,
}

/// A part of a holder's cache.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum CachedItem {
    /// Whether a directory has a name, and which inode it refers to. The name has no slash.
    Name(InodeId, NameBytes),
    /// The attributes and the revision of an inode.
    Inode(InodeId),
    /// A lease with all that it covers.
    Lease(InodeId),
}

/// A holder's statement that it does not cache some items until its own change has ended.
///
/// That change then need not recall them from this holder.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WriteIntent {
    /// Increases with each change of the holder, from 1.
    pub number: u64,
    /// The id in the change's request key, or in that of a batch's first change.
    pub request: RequestId,
    /// At most [`INTENT_ITEMS_MAX`](crate::limit::INTENT_ITEMS_MAX) items.
    pub items: Vec<CachedItem>,
}

/// A request from a mount, which must not recall that mount's own leases or delegation.
///
/// If the enclosed request is refused, so is this one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServeHolder {
    /// The mount. It counts only together with the caller's user.
    pub mount: MountId,
    /// The mount's epoch. Absent between two epochs.
    pub holder: Option<HolderHeader>,
    /// The cached items that the change affects. Absent for a request without a request key.
    pub intent: Option<WriteIntent>,
    /// The enclosed request.
    pub request: ForwardRequest,
}

/// The reply to [`ServeHolder`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HolderReply {
    /// The encoded reply to the enclosed request.
    #[serde(with = "crate::format::encoding::bytes")]
    pub reply: Vec<u8>,
    /// The format level at which `reply` is encoded.
    pub level: FormatLevel,
    /// The state of the announced items after the change.
    pub grants: LeaseGrants,
    /// The leases that the holder must drop before it uses the reply.
    pub recalls: Recalls,
    /// The number of log entries that had changed the metadata when the leader replied.
    pub changes: Added<{ FormatLevel::RELEASE_0_5.0 }, u64>,
}
