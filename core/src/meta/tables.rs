//! All tables of the metadata state, and the versions of their records.
//!
//! A row of the list has the number of a table, its name, its type, and the variant of [`StateRecord`] for its rows. The
//! number of a released table never changes. The Raft engine uses the keys from [`ENGINE_TABLES`] on.

use super::error::DamagedRecord;
use super::group::GroupRecord;
use super::record::{
    ClusterRecord, Counters, DirectoryRecord, EntryTarget, ExtentRecord, FileRecord, FreedContent, NodeRecord,
    ReceiptRecord, RequestRecord,
};
use super::table::{Queue, QueueBounds, Record, Table};
use crate::id::{DirectoryId, FileId, NodeId, RequestId, UploadNonce};
use crate::position::{LeadershipId, LogPosition};
use crate::repair::{GroupId, RecordedNeed};
use crate::time::ClusterTime;
use crate::token::TokenSecret;
use crate::wire::metadata::Event;
use std::cmp::Reverse;

/// The first byte of all keys of the state is lower than this.
pub const ENGINE_TABLES: u8 = 0xF0;

macro_rules! tables {
    ($($(#[$doc:meta])+ $number:literal $name:ident: $kind:ident<$($part:ty),+> => $variant:ident;)+) => {
        $(
            $(#[$doc])+
            pub const $name: $kind<$($part),+> = tables!(@new $kind Table::new($number, stringify!($name)));
            const _: () = assert!($name.number() < ENGINE_TABLES);
        )+

        /// The key and the record of one row of the metadata state.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum StateRecord {
            $($(#[$doc])+ $variant(tables!(@key $($part),+), tables!(@value $($part),+)),)+
        }

        /// Decodes one row without reading others, so that a tool does not depend on the code that it checks. Returns `None`
        /// for a key of the Raft engine.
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
    /// The id and the settings of the cluster.
    0x01 CLUSTER: Table<(), ClusterRecord> => Cluster;
    /// Cluster time, the next ids, and totals.
    0x02 COUNTERS: Table<(), Counters> => Counters;
    /// The secret from which the keys of storage nodes are derived. Backups do not contain it.
    0x03 TOKEN_SECRET: Table<(), TokenSecret> => TokenSecret;
    /// Where each queue begins and ends, by the number of its table.
    0x04 QUEUE_BOUNDS: Table<u32, QueueBounds> => QueueBounds;
    /// The storage nodes that have ever registered.
    0x05 NODES: Table<NodeId, NodeRecord> => Node;
    /// The last position of each earlier leadership.
    0x06 LEADERSHIPS: Table<LeadershipId, LogPosition> => Leadership;
    /// The results of recent requests, for their retries.
    0x07 REQUESTS: Table<RequestId, RequestRecord> => Request;
    /// These requests, oldest first.
    0x08 REQUEST_ORDER: Queue<RequestId> => RequestOrder;
    /// The latest decisions of the leader and of operators.
    0x09 EVENTS: Queue<Event> => Event;

    /// The names in each directory. That of a directory ends with a slash, so that a depth-first walk finds files in the
    /// bytewise order of their whole names: `a!`, then `a/b`, then `a0`.
    0x10 ENTRIES: Table<(DirectoryId, String), EntryTarget> => Entry;
    /// The directories, except the root.
    0x11 DIRECTORIES: Table<DirectoryId, DirectoryRecord> => Directory;
    /// The versions of files, and the uploads.
    0x12 FILES: Table<FileId, FileRecord> => File;
    /// The extents of a file version, in the order in which they were added.
    0x13 EXTENTS: Table<(FileId, u32), ExtentRecord> => Extent;
    /// For each content, the other versions with extents of it. The newest is first, because it most likely has a name.
    0x14 USES: Table<(FileId, Reverse<FileId>), ()> => Use;
    /// The file versions without a name, by the time since which they have had none.
    0x15 UNUSED: Table<(ClusterTime, FileId), ()> => Unused;
    /// The file versions that have lost a name, the latest first. The flag is false for a deletion, which comes first within a
    /// millisecond.
    0x16 REMOVED: Table<(String, Reverse<ClusterTime>, bool, Reverse<FileId>), ()> => Removed;

    /// The open uploads, by their random ids.
    0x20 NONCES: Table<UploadNonce, FileId> => Nonce;
    /// The open uploads of each name, newest first.
    0x21 OPEN_UPLOADS: Table<String, Vec<FileId>> => OpenUploads;
    /// The uploads that a recovery has closed.
    0x22 ABANDONED: Table<FileId, FreedContent> => Abandoned;

    /// The storage nodes, checksums and copies of up to 16 chunks.
    0x30 GROUPS: Table<GroupId, GroupRecord> => Group;
    /// The groups of which a storage node has copies, in its data directory of this generation.
    0x31 PLACED_ON: Table<(NodeId, u32, GroupId), ()> => PlacedOn;
    /// The groups whose own records show that they need repair.
    0x32 REPAIR_NEEDS: Table<(RecordedNeed, GroupId), ()> => RepairNeed;
    /// The latest results of repair orders.
    0x33 RECEIPTS: Queue<ReceiptRecord> => Receipt;
    /// Uploaded bytes that no file uses any more, until all storage nodes have deleted them.
    0x34 FREED: Queue<FreedContent> => Freed;
}

macro_rules! versions {
    ($($record:ty: $version:literal;)+) => {$(
        impl Record for $record {
            const VERSION: u8 = $version;
        }
    )+};
}

// Records that check their fields, or read older versions, have their version next to that code.
versions! {
    ClusterRecord: 1;
    Counters: 1;
    DirectoryRecord: 1;
    EntryTarget: 1;
    Event: 1;
    FileId: 1;
    FreedContent: 1;
    LogPosition: 1;
    NodeRecord: 1;
    ReceiptRecord: 1;
    RequestId: 1;
    RequestRecord: 1;
    TokenSecret: 1;
    Vec<FileId>: 1;
}
