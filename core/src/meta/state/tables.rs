//! All tables of the metadata state, and the versions of their records.
//!
//! Each line of the list gives a table's number, name and type, and the [`StateRecord`] variant for
//! its rows. The number of a released table never changes. A new table goes under the heading of
//! its [`FormatLevel`]. The Raft engine uses the numbers from [`ENGINE_TABLES`] upwards.

use crate::format::FormatLevel;
use crate::id::{
    BlobNumber, CommitNumber, DelegationId, HolderId, InodeId, KeyId, NodeId, RequestId, SessionId,
    UploadNonce,
};
use crate::meta::record::{
    AccessKeyRecord, AccountRecord, ArrivalRecord, BlobRecord, BlobShare, ChangeId, ChangeRecord,
    ChargeRecord, ClusterRecord, Counters, DirectoryGrants, EntryTarget, ExcusedMembers,
    ExtentRecord, FileClaims, FormerName, FreedBlob, GroupRecord, HostRecord, IndexProgress,
    IndexedGrant, InodeRecord, InodeReservation, IssuerRecord, KeptAs, KeptVersion,
    MultipartRecord, NodeRecord, OldVersion, OriginRecord, OriginalRecord, ReceiptRecord,
    RecoveryRecord, ReplacedSigners, RequestRecord, Resource, SecretRecord, SessionRecord,
    SettingsRecord, SetupEntryRecord, SetupRecord, TrashKey, TrashRecord, TreeUsage, UploadRecord,
    UserRecord,
};
use crate::meta::record::{
    CensusRecord, DelegationRecord, ExpiredLocks, ExpiredSession, LeaseHolderRecord, OldClients,
    Overdraft, PastKey, PastNumbers, PastRow, RootRecord, StoreCensus, TreeDelegations,
    UserDelegations,
};
use crate::meta::table::{DamagedRecord, Queue, QueueBounds, Record, Table};
use crate::model::{
    BucketInfo, BucketName, CredentialId, DeletedSettings, Event, InvitationInfo, KeyHolder,
    MultipartId, PartInfo, Principal, Quota, Revoked, Rights, SetupItem,
};
use crate::model::{HostDescription, SnapshotInfo};
use crate::name::NameBytes;
use crate::position::{LeadershipId, LogPosition};
use crate::repair::{GroupId, RecordedNeed};
use crate::scan::ScanRecord;
use crate::survival::Weakness;
use crate::time::ClusterTime;
use std::cmp::Reverse;

/// The first table number that is reserved for the Raft engine. All state keys sort below it.
pub const ENGINE_TABLES: u8 = 0xF0;

/// Generates the table constants, [`TableId`], [`StateRecord`] and [`record`] from the list.
macro_rules! tables {
    ($([$level:ident] $($(#[$doc:meta])+ $number:literal $name:ident: $kind:ident<$($part:ty),+> => $variant:ident;)*)+) => {
        tables!(@rows $($($(#[$doc])+ $level $number $name: $kind<$($part),+> => $variant;)*)+);
    };
    (@rows $($(#[$doc:meta])+ $level:ident $number:literal $name:ident: $kind:ident<$($part:ty),+> => $variant:ident;)+) => {
        $(
            $(#[$doc])+
            pub const $name: $kind<$($part),+> =
                tables!(@new $kind Table::new($number, stringify!($name)).since(FormatLevel::$level));
            const _: () = assert!($name.number() < ENGINE_TABLES);
        )+

        /// Identifies a table, for code that must handle each of them.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum TableId { $($variant),+ }

        impl TableId {
            /// Returns the table of an encoded key, if it has one.
            pub fn of(key: &[u8]) -> Option<TableId> {
                match key.first()? {
                    $($number => Some(TableId::$variant),)+
                    _ => None,
                }
            }
        }

        /// The key and the record of one row of the metadata state.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum StateRecord {
            $($(#[$doc])+ $variant(tables!(@key $($part),+), tables!(@value $($part),+)),)+
        }

        /// Decodes one row. Returns `None` for a key of the Raft engine.
        ///
        /// It reads no other rows, so that a checking tool does not depend on the code that it
        /// checks.
        ///
        /// # Errors
        /// The row is damaged, or belongs to no table.
        #[deny(unreachable_patterns, reason = "two tables have the same number")]
        pub fn record(key: &[u8], value: &[u8]) -> Result<Option<StateRecord>, DamagedRecord> {
            match key.first() {
                $(Some($number) => $name.decode(key, value).map(|(key, value)| Some(StateRecord::$variant(key, value))),)+
                Some(ENGINE_TABLES..) => Ok(None),
                _ => Err(DamagedRecord { table: "unknown", key: key.to_vec() }),
            }
        }
    };
    (@new Table $table:expr) => { $table };
    (@new Queue $table:expr) => { Queue::new($table, QUEUE_BOUNDS) };
    (@key $value:ty) => { u64 };
    (@key $key:ty, $value:ty) => { $key };
    (@value $value:ty) => { $value };
    (@value $key:ty, $value:ty) => { $value };
}

tables! {
    [FIRST]
    /// The id and the settings of the cluster.
    0x01 CLUSTER: Table<(), ClusterRecord> => Cluster;
    /// Cluster time, the next ids, and totals.
    0x02 COUNTERS: Table<(), Counters> => Counters;
    /// The secrets of the cluster. Backups do not contain them.
    0x03 SECRETS: Table<(), SecretRecord> => Secrets;
    /// Where each queue begins and ends, by the number of its table.
    0x04 QUEUE_BOUNDS: Table<u32, QueueBounds> => QueueBounds;
    /// The storage nodes that have ever registered.
    0x05 NODES: Table<NodeId, NodeRecord> => Node;
    /// The last log position that each earlier leader reached.
    0x06 LEADERSHIPS: Table<LeadershipId, LogPosition> => Leadership;
    /// The results of recent requests, for their retries.
    0x07 REQUESTS: Table<RequestId, RequestRecord> => Request;
    /// The ids in `REQUESTS`, oldest first.
    0x08 REQUEST_ORDER: Queue<RequestId> => RequestOrder;
    /// The latest decisions of the leader and of operators.
    0x09 EVENTS: Queue<Event> => Event;
    /// The revocation list, numbered from zero without gaps.
    0x0A REVOCATIONS: Table<u64, Revoked> => Revocation;
    /// An index of `REVOCATIONS`, by entry.
    0x0B REVOKED: Table<Revoked, ()> => Revoked;
    /// The intermediate authorities of a cluster that signs certificates.
    0x0C ISSUER: Table<(), IssuerRecord> => Issuer;

    /// The names in each directory.
    ///
    /// A subdirectory's name ends with a slash, so that a depth-first walk finds files in the
    /// bytewise order of their full paths: `a!`, then `a/b`, then `a0`.
    0x10 ENTRIES: Table<(InodeId, NameBytes), EntryTarget> => Entry;
    /// The files and directories.
    0x11 INODES: Table<InodeId, InodeRecord> => Inode;
    /// The additional hard links of files, by file, directory and name.
    0x12 LINKS: Table<(InodeId, InodeId, NameBytes), ()> => Link;
    /// The ids that clients can give to new files, by user and by the first id of each range.
    0x13 INODE_RESERVATIONS: Table<(String, InodeId), InodeReservation> => InodeReservation;
    /// The extents of a version, by the commit that created it, and by the offset at which they
    /// end.
    0x14 EXTENTS: Table<(CommitNumber, u64), ExtentRecord> => Extent;
    /// The replaced versions of files, by file and by the commit that created them.
    0x15 OLD_VERSIONS: Table<(InodeId, CommitNumber), OldVersion> => OldVersion;
    /// An index of `OLD_VERSIONS`, by each version's last revision.
    0x16 OLD_REVISIONS: Table<(InodeId, CommitNumber, Reverse<CommitNumber>), ()> => OldRevision;
    /// Removed names and old versions, in the order in which they expire.
    0x17 TRASH: Table<TrashKey, TrashRecord> => Trash;
    /// The trash items that users can restore, by name and then newest first. The value is the
    /// removal time.
    0x18 REMOVED: Table<(NameBytes, Reverse<u64>), ClusterTime> => Removed;
    /// The number of extents that end in each fixed-size range of a version, unless it is zero.
    0x1C RANGES: Table<(CommitNumber, u64), u64> => Range;
    /// The blobs that a version with extents uses.
    0x1D SHARES: Table<(CommitNumber, BlobNumber), BlobShare> => Share;
    /// The recent in-place changes. A revision's first row is the edit that replaced it. Any
    /// further rows are merges of its extents.
    0x1E CHANGES: Table<ChangeId, ChangeRecord> => Change;
    /// The extents that recent changes overwrote, by version, file range, commit and offset.
    0x1F DISPLACED: Table<(CommitNumber, u64, CommitNumber, u64), ExtentRecord> => Displaced;

    /// The blobs, one for each upload.
    0x20 BLOBS: Table<BlobNumber, BlobRecord> => Blob;
    /// The versions that use a blob, except its `first_user`. The newest file sorts first, because
    /// it most likely has a name.
    0x21 USES: Table<(BlobNumber, Reverse<InodeId>, Reverse<CommitNumber>), ()> => Use;
    /// The open uploads, by their random ids.
    0x22 UPLOADS: Table<UploadNonce, UploadRecord> => Upload;
    /// The blobs of the open uploads of each name, newest first.
    0x23 OPEN_UPLOADS: Table<(NameBytes, Reverse<BlobNumber>), ()> => OpenUpload;
    /// The blobs of the uploads that a recovery has closed.
    0x24 ABANDONED: Table<BlobNumber, FreedBlob> => Abandoned;

    /// The placements, checksums and replicas of each group of up to 16 chunks.
    0x30 GROUPS: Table<GroupId, GroupRecord> => Group;
    /// The groups that have replicas on each storage node, by node and store generation.
    0x31 PLACED_ON: Table<(NodeId, u32, GroupId), ()> => PlacedOn;
    /// The groups whose own records show that they need repair.
    0x32 REPAIR_NEEDS: Table<(RecordedNeed, GroupId), ()> => RepairNeed;
    /// The latest results of repair orders.
    0x33 RECEIPTS: Queue<ReceiptRecord> => Receipt;
    /// The blobs without references, until all storage nodes have deleted them.
    0x34 FREED: Queue<FreedBlob> => Freed;

    /// The sessions of clients that lock or hold files.
    0x40 SESSIONS: Table<SessionId, SessionRecord> => Session;
    /// The sessions that have each file locked or open, with their locks.
    0x41 CLAIMS: Table<InodeId, FileClaims> => Claims;
    /// The files that each session has locked or holds open.
    0x42 CLAIMED_BY: Table<(SessionId, InodeId), ()> => ClaimedBy;
    /// The locks and holds that were revoked because their users lost access to the file. A row
    /// stays until the session releases the file.
    0x43 LOST_CLAIMS: Table<(SessionId, InodeId), ()> => LostClaim;

    /// The usage totals of each non-empty directory's tree.
    0x50 USAGE: Table<InodeId, TreeUsage> => Usage;
    /// The directories in each directory, so that `du` finds them without reading files.
    0x51 SUBDIRECTORIES: Table<(InodeId, InodeId), ()> => Subdirectory;
    /// The quotas of directories, including directories in the trash.
    0x52 QUOTAS: Table<InodeId, Quota> => Quota;
    /// Each directory's usage outside its tree: uploads, nameless files and trash.
    0x53 CHARGES: Table<InodeId, ChargeRecord> => Charge;
    /// The purgeable trash items of each marked directory, by item number.
    0x54 TRASH_BELOW: Table<(InodeId, u64), TrashKey> => TrashBelow;
    /// The directories whose purgeable trash exceeds their quota.
    0x55 EXCESS_TRASH: Table<InodeId, ()> => ExcessTrash;

    /// The users that were added, by name.
    0x60 USERS: Table<String, UserRecord> => User;
    /// The grants on each directory that has any.
    0x61 GRANTS: Table<InodeId, DirectoryGrants> => Grants;
    /// An index of `GRANTS`, by user or group.
    0x62 GRANTED_TO: Table<(Principal, InodeId), IndexedGrant> => GrantedTo;
    /// An index of `GRANTS`, by user or group and then by author.
    0x63 GRANTED_BY: Table<(Principal, String, InodeId), Rights> => GrantedBy;
    /// How much of each shared resource each user holds. Zero is not stored.
    0x64 ALLOTMENTS: Table<(String, Resource), u64> => Allotment;
    /// The access keys, by their ids.
    0x65 ACCESS_KEYS: Table<String, AccessKeyRecord> => AccessKey;
    /// An index of `ACCESS_KEYS`, by user.
    0x66 USER_KEYS: Table<(String, String), ()> => UserKey;

    /// The buckets, by their directories.
    0x70 BUCKETS: Table<InodeId, BucketInfo> => Bucket;
    /// An index of `BUCKETS`, by owner and name. Each bucket is also listed under the empty owner.
    0x71 OWNED_BUCKETS: Table<(String, String), InodeId> => OwnedBucket;
    /// The settings of the buckets that have any.
    0x72 BUCKET_SETTINGS: Table<InodeId, SettingsRecord> => BucketSettings;
    /// The older versions and the delete markers: by bucket, key, and the commit that created them,
    /// latest first.
    0x73 KEPT_VERSIONS: Table<(InodeId, NameBytes, Reverse<CommitNumber>), KeptVersion> => KeptVersion;
    /// The row in `KEPT_VERSIONS` that is each key's null version.
    0x74 NULL_VERSIONS: Table<(InodeId, NameBytes), CommitNumber> => NullVersion;
    /// The open multipart uploads, by bucket and key.
    0x75 MULTIPARTS: Table<(InodeId, NameBytes, MultipartId), MultipartRecord> => Multipart;
    /// The files that hold the parts of multipart uploads, by upload and part number.
    0x76 PARTS: Table<(MultipartId, u32), InodeId> => Part;
    /// The multipart uploads that have ended, and still have parts.
    0x77 ENDED_MULTIPARTS: Queue<MultipartId> => EndedMultipart;
    /// The parts from which a version was made, by the commit that created it.
    0x78 VERSION_PARTS: Table<(CommitNumber, u32), PartInfo> => VersionPart;

    /// The invitations, by their keys. Expired ones stay until the next one is made.
    0x80 INVITATIONS: Table<KeyId, InvitationInfo> => Invitation;
    /// The keys whose certificates the cluster renews.
    0x81 HOLDERS: Table<KeyId, KeyHolder> => Holder;
    /// The machines that have joined, by name.
    0x82 HOSTS: Table<String, HostRecord> => Host;
    /// The last number that was assigned to a host or node, by role name.
    0x83 LAST_NUMBERS: Table<String, u64> => LastNumber;

    [SECOND]
    /// The object that each older version and each part belongs to.
    0x79 KEPT_AS: Table<InodeId, KeptAs> => KeptAs;
    /// The progress of adding the versions and parts from level 1 to `KEPT_AS`. The row is deleted
    /// when that is complete.
    0x7A UNINDEXED: Table<(), IndexProgress> => Unindexed;
    /// The versions that an administrator abandoned, by the commit that created them.
    0x7B GIVEN_UP: Table<CommitNumber, ()> => GivenUp;
    /// The removed or renamed top-level names that are valid bucket names. They may be in use
    /// again.
    0x7C FORMER_NAMES: Table<String, FormerName> => FormerName;
    /// Each owner's most recently removed buckets, in a ring buffer.
    0x7D FORMER_BUCKETS: Table<(String, u64), BucketName> => FormerBucket;
    /// How many buckets of each owner were removed.
    0x7E FORMER_BUCKET_COUNTS: Table<String, u64> => FormerBucketCount;
    /// Who created each credential, and when. Credentials from level 1 have no row.
    0x84 ORIGINS: Table<CredentialId, OriginRecord> => Origin;
    /// The user keys that were created on each host.
    0x85 MADE_ON: Table<(String, KeyId), ()> => MadeOn;
    /// The keys that the cluster accepts, and whose certificates it does not renew.
    0x86 USED_KEYS: Table<KeyId, KeyHolder> => UsedKey;
    /// The keys that are unknown after a recovery, and wait for an administrator to admit or revoke
    /// them.
    0x87 WAITING_KEYS: Table<KeyId, KeyHolder> => WaitingKey;
    /// The latest recovery, and the revocation lists that it waits for.
    0x88 RECOVERY: Table<(), RecoveryRecord> => Recovery;
    /// The lost keys of metadata nodes whose signatures still count.
    0x89 REPLACED_SIGNERS: Table<(), ReplacedSigners> => ReplacedSigners;
    /// The metadata nodes that may be offline for maintenance.
    0x8A EXCUSED_MEMBERS: Table<(), ExcusedMembers> => ExcusedMembers;
    /// Each host's latest report about its nodes.
    0x8B HOST_DESCRIPTIONS: Table<String, HostDescription> => HostDescription;
    /// The user whose quota covers each home and bucket. Users without a quota have no rows.
    0x56 ACCOUNTS: Table<InodeId, AccountRecord> => Account;
    /// An index of `ACCOUNTS`, by user.
    0x57 ACCOUNT_DIRECTORIES: Table<(String, InodeId), ()> => AccountDirectory;
    /// The maximum retention in days, for each bucket in which an ordinary user enabled object
    /// lock.
    0x7F LOCK_LIMITS: Table<InodeId, u64> => LockLimit;
    /// The sessions that have expired with locks, and can be resumed.
    0x44 EXPIRED_SESSIONS: Table<SessionId, ExpiredSession> => ExpiredSession;
    /// The locks of expired sessions, on files that no other session has locked since.
    0x45 EXPIRED_LOCKS: Table<(InodeId, SessionId), ExpiredLocks> => ExpiredLocks;
    /// The clients that block erasure coding, because they cannot decode stripes.
    0x35 OLD_CLIENTS: Table<(), OldClients> => OldClients;
    /// The directories with snapshots.
    0x90 ROOTS: Table<InodeId, RootRecord> => Root;
    /// The snapshots, by their numbers.
    0x91 SNAPSHOTS: Table<CommitNumber, SnapshotInfo> => Snapshot;
    /// An index of `SNAPSHOTS`, by root and name.
    0x92 SNAPSHOT_NAMES: Table<(InodeId, String), CommitNumber> => SnapshotName;
    /// The deleted snapshots whose saved rows still await cleanup, by directory.
    0x93 DELETED_SNAPSHOTS: Table<(InodeId, CommitNumber), ()> => DeletedSnapshot;
    /// The old rows saved for snapshots, by key, directory and the newest snapshot that reads them.
    0x94 PAST: Table<(PastKey, InodeId, CommitNumber), PastRow> => Past;
    /// An index of `PAST`, by root and snapshot.
    0x95 PAST_BY: Table<(InodeId, CommitNumber, PastKey), ()> => PastBy;
    /// The saved snapshot rows that refer to each blob, by blob, directory, file and snapshot.
    0x96 PAST_USES: Table<(BlobNumber, InodeId, InodeId, CommitNumber), ()> => PastUse;
    /// The size of the blobs that each root's snapshots retain and no live version uses, in bytes.
    /// Zero is not stored.
    0x97 PAST_BYTES: Table<InodeId, u64> => PastBytes;
    /// The versions in each directory's snapshots that an administrator abandoned as lost.
    0x98 PAST_GIVEN_UP: Table<(InodeId, CommitNumber), ()> => PastGivenUp;
    /// The snapshots of a directory for which a key has saved values. This index turns scans of
    /// `PAST` into point lookups.
    0x99 PAST_NUMBERS: Table<(PastKey, InodeId), PastNumbers> => PastNumbers;
    [THIRD]
    /// The blobs that only the trash refers to, with their disk space in bytes.
    0x58 RECLAIMABLE: Table<BlobNumber, u64> => Reclaimable;
    /// The versions whose blobs must be compared with `RECLAIMABLE`, each with its next blob.
    0x59 RECOUNTS: Table<(InodeId, CommitNumber), BlobNumber> => Recount;
    /// For each position in `FREED`, the disk space of all blobs that were freed before it.
    0x5A FREED_OFFSETS: Table<u64, u64> => FreedOffset;
    /// The trash beyond each directory's bound, and the users for whom it counts.
    0x5B OVERDRAFTS: Table<InodeId, Overdraft> => Overdraft;
    /// The number of the latest event about trash that each directory's present quota purged.
    0x5C PURGE_EVENTS: Table<InodeId, u64> => PurgeEvent;
    /// The originals of the directories in mirror targets.
    0xC0 ORIGINALS: Table<InodeId, OriginalRecord> => Original;
    /// The grants and quotas of the directories that mirror rounds deleted, by target and path.
    0xC1 DELETED_SETTINGS: Table<(InodeId, NameBytes), DeletedSettings> => DeletedSettings;
    /// The directories that mirror rounds moved.
    0xC2 ARRIVALS: Table<InodeId, ArrivalRecord> => Arrival;
    /// The extent maps that no commit will use, by version. Their rows await removal.
    0xA4 DROPPED_MAPS: Table<CommitNumber, ()> => DroppedMap;
    /// The delegations that their mounts have not returned.
    0x47 DELEGATIONS: Table<DelegationId, DelegationRecord> => Delegation;
    /// An index of `DELEGATIONS`, by user and mount.
    0x48 USER_DELEGATIONS: Table<String, UserDelegations> => UserDelegations;
    /// The delegation of each directory that has one.
    0x49 DELEGATED: Table<InodeId, DelegationId> => Delegated;
    /// The delegations at or below each directory. The root's row has all of them.
    0x4A DELEGATED_TREES: Table<InodeId, TreeDelegations> => DelegatedTree;
    /// An index of `DELEGATED_TREES`, by delegation.
    0x4B DELEGATION_INDEX: Table<(DelegationId, InodeId), ()> => DelegationIndex;
    /// When each key's newest certificate expires, in milliseconds since 1970.
    0xCB KEY_EXPIRIES: Table<KeyId, u64> => KeyExpiry;
    /// The mounts that may have read leases.
    0x46 LEASE_HOLDERS: Table<HolderId, LeaseHolderRecord> => LeaseHolder;
    /// The claims that may have more locks than programs hold, with the receivers of their recalls.
    0x4F CACHED_CLAIMS: Table<(SessionId, InodeId), HolderId> => CachedClaim;
    /// The current and former targets that have recorded the setup of their source.
    0xC6 SETUPS: Table<InodeId, SetupRecord> => Setup;
    /// The entries of these records, by target and item.
    0xC7 SETUP_ENTRIES: Table<(InodeId, u128), SetupEntryRecord> => SetupEntry;
    /// The items that `mirror prepare` made, by target and item.
    0xC8 PREPARED_ITEMS: Table<(InodeId, u128), SetupItem> => PreparedItem;
    /// The next commit number at the last change of any setup. Updated only while mirrors exist.
    0xCF SETUP_STAMP: Table<(), CommitNumber> => SetupStamp;
    /// The numbers of chunks by the failures that they survive.
    0xB2 CENSUS: Table<(), CensusRecord> => Census;
    /// The replicas that the census has counted, by node and store generation.
    0xB3 STORE_CENSUS: Table<(NodeId, u32), StoreCensus> => StoreCensus;
    /// An index of the data groups that survive less than they could.
    0xB4 WEAK_GROUPS: Table<(Weakness, GroupId), ()> => WeakGroup;
    /// The positions of the leader's paced scans, by the number of their kind.
    0xB0 SCANS: Table<u32, ScanRecord> => Scan;
}

/// Implements [`Record`] with a first format version, and the later versions with their levels.
macro_rules! versions {
    ($($record:ty: $version:literal $(, $later:literal at $level:ident)*;)+) => {$(
        impl Record for $record {
            const VERSION: u8 = $version;
            const LATER: &[(u8, FormatLevel)] = &[$(($later, FormatLevel::$level)),*];
        }
    )+};
}

// Records that override `is_sound` implement `Record` in their own modules.
versions! {
    AccessKeyRecord: 1;
    AccountRecord: 1;
    ArrivalRecord: 1;
    BlobNumber: 1;
    BlobShare: 1;
    BucketInfo: 1;
    BucketName: 1;
    CensusRecord: 1;
    ChangeRecord: 2;
    ChargeRecord: 1;
    ClusterRecord: 2;
    ClusterTime: 1;
    CommitNumber: 1;
    Counters: 5, 6 at SECOND, 7 at THIRD;
    DelegationId: 1;
    DelegationRecord: 1;
    DeletedSettings: 1;
    DirectoryGrants: 1;
    EntryTarget: 1;
    Event: 1;
    ExcusedMembers: 1;
    ExpiredLocks: 1;
    ExpiredSession: 1;
    FileClaims: 1;
    FormerName: 1;
    HolderId: 1;
    HostDescription: 1;
    HostRecord: 1;
    IndexProgress: 1;
    IndexedGrant: 1;
    InodeId: 1;
    InodeRecord: 3, 4 at SECOND;
    InodeReservation: 2;
    InvitationInfo: 1;
    IssuerRecord: 1;
    FreedBlob: 1;
    KeptAs: 1;
    KeptVersion: 1;
    KeyHolder: 1;
    LeaseHolderRecord: 1;
    LogPosition: 1;
    MultipartId: 1;
    MultipartRecord: 1;
    NodeRecord: 2;
    OldVersion: 2, 3 at SECOND;
    OriginRecord: 1;
    OriginalRecord: 1;
    Overdraft: 1;
    PartInfo: 1;
    PastNumbers: 1;
    PastRow: 1;
    Quota: 1;
    ReceiptRecord: 1;
    RecoveryRecord: 1;
    ReplacedSigners: 1;
    RequestId: 1;
    RequestRecord: 2, 3 at SECOND;
    Revoked: 1;
    Rights: 1;
    RootRecord: 1, 2 at THIRD;
    ScanRecord: 1;
    SecretRecord: 3;
    SessionRecord: 2;
    SettingsRecord: 1, 2 at THIRD;
    SetupEntryRecord: 1;
    SetupItem: 1;
    SetupRecord: 1;
    SnapshotInfo: 1, 2 at THIRD;
    StoreCensus: 1;
    TrashKey: 1;
    TrashRecord: 2, 3 at THIRD;
    TreeDelegations: 1;
    TreeUsage: 1, 2 at SECOND;
    UploadRecord: 2, 3 at THIRD;
    UserDelegations: 1;
    UserRecord: 2, 3 at SECOND, 4 at TRIAL;
    u64: 1;
}
