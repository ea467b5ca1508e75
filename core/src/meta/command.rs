//! All commands of the Raft log, in one table.
//!
//! A row says how often the command may take effect, and has its type, the type of its result, and the function that executes
//! it. A `once` command can be written only with a request key, as a [`Once`]. A `repeatable` one has no further effect when it
//! is repeated, or is written by the leader for its own purposes.
//!
//! The order of the rows is the format of the log and of kept results. Once released, rows can only be added at the end.

use super::error::MetadataError;
use super::group::PlacedNode;
use super::totals::ReservedIds;
use super::transaction::Transaction;
use super::{
    attribute, directory, event, extent, history, membership, receipt, reclaim, recovery, removal, rename, replication,
    report, request, resume, small_file, surplus, upload,
};
use crate::id::{
    BlobId, BootId, ClusterId, Epoch, FileId, GroupIndex, Incarnation, NodeId, NodeName, StoreId, UploadNonce,
};
use crate::limit::FREED_VERSIONS_PER_ENTRY_MAX;
use crate::location::Location;
use crate::position::LogPosition;
use crate::quorum::WriteQuorum;
use crate::settings::ClusterSettings;
use crate::time::ClusterTime;
use crate::token::TokenSecret;
use crate::unit::ChunkSize;
use crate::wire::membership::{DroppedCopies, InventoryRecord, LateReport, Receipt};
use crate::wire::metadata::{
    AllocateGroup, ChangeSettings, ChunkReport, CommitFile, CopyFile, CreateFile, DeleteFile, DeleteFiles,
    DiscardUnknown, Edit, Event, FileInfo, FoundUpload, MakeDirectory, MoveName, MovedName, Once, RemoveDirectory,
    Replication, RequestKey, ResumeUpload, SetAttributes, SetNodeMode, SetReplication,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;

/// A command with the request key that it needs, if any.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal {
    pub(super) request: Option<RequestKey>,
    pub(super) command: Command,
}

/// A type of command that can be written to the Raft log.
pub trait LogCommand: Into<Proposal> {
    /// The type of the command's result.
    type Outcome;

    /// Extracts the result of this type of command, or returns `None` if `outcome` is the result of another type.
    fn outcome(outcome: Outcome) -> Option<Self::Outcome>;
}

macro_rules! commands {
    ($($times:ident $command:ident => $outcome:ty, $execute:path;)+) => {
        /// A command in the Raft log.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[allow(missing_docs, reason = "each variant is documented at its type")]
        pub enum Command { $($command($command)),+ }

        /// The result of a command. The variant has the name of the command.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[allow(missing_docs, reason = "each variant is documented at its type")]
        pub enum Outcome { $($command($outcome)),+ }

        $(
            impl From<commands!(@type $times $command)> for Proposal {
                fn from(written: commands!(@type $times $command)) -> Proposal {
                    let (request, command) = commands!(@parts $times written);
                    Proposal { request, command: Command::$command(command) }
                }
            }

            impl LogCommand for commands!(@type $times $command) {
                type Outcome = $outcome;

                fn outcome(outcome: Outcome) -> Option<$outcome> {
                    match outcome {
                        Outcome::$command(outcome) => Some(outcome),
                        _ => None,
                    }
                }
            }
        )+

        impl Command {
            pub(super) fn run(&self, tx: &mut Transaction<'_>) -> Result<Outcome, MetadataError> {
                Ok(match self { $(Command::$command(command) => Outcome::$command($execute(tx, command)?)),+ })
            }
        }

        impl Outcome {
            pub(super) fn is_of(&self, command: &Command) -> bool {
                matches!((self, command), $((Outcome::$command(_), Command::$command(_)))|+)
            }
        }
    };
    (@type once $command:ident) => { Once<$command> };
    (@type repeatable $command:ident) => { $command };
    (@parts once $written:ident) => { (Some($written.key), $written.request) };
    (@parts repeatable $written:ident) => { (None, $written) };
}

commands! {
    repeatable Initialise      => (),              membership::initialise;
    repeatable Tick            => (),              tick;
    repeatable RegisterNode    => Incarnation,     membership::register;
    repeatable CreateUpload    => CreatedUpload,   upload::create;
    repeatable PlaceGroup      => Allocation,      upload::allocate;
    repeatable CommitFile      => FileInfo,        upload::commit;
    once       DeleteFile      => FileInfo,        removal::delete;
    repeatable RecordCopies    => (),              report::record_copies;
    once       ChangeSettings  => ClusterSettings, membership::change_settings;
    repeatable ResumeUpload    => FoundUpload,     resume::resume;
    once       MoveName        => MovedName,       rename::move_name;
    repeatable RecordReceipts  => (),              receipt::record;
    once       MakeDirectory   => (),              directory::make;
    once       RemoveDirectory => (),              directory::remove;
    once       CopyFile        => FileInfo,        extent::copy;
    repeatable ReclaimSpace    => bool,            reclaim::reclaim;
    repeatable UncountCopies   => DroppedCopies,   surplus::uncount;
    once       DeleteFiles     => Vec<FileId>,     removal::delete_listed;
    repeatable ReserveIds      => ReservedIds,     small_file::reserve;
    repeatable StoreSmallFile  => FileInfo,        small_file::store;
    once       SetNodeMode     => (),              membership::set_mode;
    once       SetReplication  => Replication,     replication::set;
    repeatable ConfirmPosition => bool,            history::confirm;
    repeatable DiscardUnknown  => bool,            recovery::discard_unknown;
    once       RecordRequest   => (),              request::record;
    repeatable RecordEvents    => (),              event::record;
    once       SetAttributes   => (),              attribute::set;
}

/// Creates the cluster. This is the first command of the log. Repeating it with the same cluster id changes nothing,
/// and another cluster id is refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Initialise {
    /// The random id of the new cluster.
    pub cluster: ClusterId,
    /// The first settings of the cluster.
    pub settings: ClusterSettings,
    /// The secret from which the keys of storage nodes are derived.
    pub secret: TokenSecret,
}

/// Changes nothing except cluster time, which every [`Entry`](super::Entry) advances. The leader writes this command when there are
/// no others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tick;

/// Checks that the state has a position that another node knows to be committed. Returns false if it is an old copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfirmPosition {
    /// A storage node that has the position from a leader, or a metadata node that has applied the log up to it.
    pub witness: NodeName,
    /// The position. If it is from a storage node, the leader has checked its signature.
    pub position: LogPosition,
}

/// Records that a request was executed outside the state machine, such as a change of the Raft members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordRequest;

/// Adds to the log of decisions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordEvents {
    /// The events, oldest first.
    pub events: Vec<Event>,
}

/// Registers a start of a storage node's process. Returns the number of this start (incarnation). Repeating the command
/// with the same boot id returns the same number.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisterNode {
    /// The id of the storage node.
    pub node: NodeId,
    /// The random id of this process start.
    pub boot: BootId,
    /// The id of the node's data directory.
    pub store: StoreId,
    /// The address at which others reach the node.
    pub address: SocketAddr,
    /// Where the node is.
    pub location: Location,
}

/// Opens an upload of a new file version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateUpload {
    /// The request of the client.
    pub request: CreateFile,
    /// The storage nodes for the first group of chunks; empty if the file is known to be empty.
    pub nodes: Vec<NodeId>,
    /// The random part of the new [`BlobId`], chosen by the leader.
    pub random: u64,
}

/// Reserves ids of file versions for small files. Only the leader that wrote the command uses them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReserveIds {
    /// A random number, so that no other command is mistaken for a repetition of this one.
    pub random: u64,
}

/// Stores a small file, whose chunk is durable. Repeating the command has no further effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreSmallFile {
    /// The name and the properties of the file.
    pub create: CreateFile,
    /// The id of the file's content. The leader has reserved the id of the file version.
    pub blob: BlobId,
    /// Until when the file can be stored, in cluster time.
    pub until: ClusterTime,
    /// The storage nodes to which the chunk was sent, as registered when the leader checked the proofs; empty if the file
    /// is empty.
    pub nodes: Vec<PlacedNode>,
    /// The only chunk of the file, and those nodes that have proved to the leader that they have it; absent if the file is
    /// empty.
    pub chunk: Option<ChunkReport>,
    /// Where the bytes go, for an upload with `Replace::Edit`.
    pub edit: Option<Box<Edit>>,
}

/// Assigns storage nodes to a group of chunks: for the first time, or other nodes than before.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlaceGroup {
    /// The request of the client.
    pub request: AllocateGroup,
    /// The storage nodes that the leader has chosen for the group.
    pub nodes: Vec<NodeId>,
}

/// Records copies that the client does not report, because they became durable after the write was acknowledged or the
/// client has disappeared.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordCopies {
    /// The storage node that reports the copies.
    pub reporter: NodeId,
    /// The number of the process start (incarnation) of the node that reports the copies.
    pub incarnation: Incarnation,
    /// Durable copies that metadata does not know yet, at most
    /// [`REPORTS_PER_HEARTBEAT_MAX`](crate::limit::REPORTS_PER_HEARTBEAT_MAX).
    pub reports: Vec<LateReport>,
}

/// Records the results of repair orders that a storage node has executed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordReceipts {
    /// The storage node that executed the orders.
    pub reporter: NodeId,
    /// The number of the process start (incarnation) of the node that executed the orders.
    pub incarnation: Incarnation,
    /// The results of the orders, at most [`REPORTS_PER_HEARTBEAT_MAX`](crate::limit::REPORTS_PER_HEARTBEAT_MAX).
    pub receipts: Vec<Receipt>,
}

/// Frees some of the space that deleted files and expired uploads use. Returns false if there was nothing to do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReclaimSpace {
    /// All storage nodes have deleted the content before this number in the list of freed content.
    pub deleted_before: u64,
    /// True if storage nodes have little free space. The oldest deleted files, and uploads without progress, are then freed
    /// before their time.
    pub is_short: bool,
    /// Uploads that have expired according to the leader, at most
    /// [`UPLOADS_CHECKED_AT_ONCE`](crate::limit::UPLOADS_CHECKED_AT_ONCE).
    pub expired_uploads: Vec<UploadNonce>,
}

/// Removes surplus copies on a storage node from the records. Returns those that the node must delete now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UncountCopies {
    /// The storage node that asks to delete the copies.
    pub node: NodeId,
    /// The number of the process start (incarnation) of this node.
    pub incarnation: Incarnation,
    /// The chunks, at most [`DROPPED_COPIES_MAX`](crate::limit::DROPPED_COPIES_MAX).
    pub records: Vec<InventoryRecord>,
    /// The storage nodes that are alive according to the leader. Only their copies justify that others are deleted.
    pub alive: BTreeSet<NodeId>,
}

/// An open upload, like [`CreatedFile`](crate::wire::metadata::CreatedFile) but without the addresses of nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreatedUpload {
    /// The id of the file version that the upload creates.
    pub file: FileId,
    /// The number of copies that each chunk of the file should have.
    pub replication: u8,
    /// The storage nodes for the first group of chunks; absent if the file is known to be empty.
    pub first_group: Option<Allocation>,
}

/// The storage nodes that are assigned to a group of chunks, like [`GroupPlacement`](crate::wire::metadata::GroupPlacement)
/// but without addresses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Allocation {
    /// The content that the group is a part of.
    pub blob: BlobId,
    /// The position of the group in its file, from zero.
    pub group: GroupIndex,
    /// The epoch of the group. It increases when other storage nodes are assigned.
    pub epoch: Epoch,
    /// The size of each chunk except the last one.
    pub chunk_size: ChunkSize,
    /// The durable copies that a write needs before it is acknowledged.
    pub write_quorum: WriteQuorum,
    /// The assigned storage nodes. The chunk at position *i* of the group is sent to `nodes[i % nodes.len()]`, its
    /// primary, which forwards it to the others.
    pub nodes: Vec<NodeId>,
}

impl Command {
    /// Removes what backups must not contain.
    pub fn hide_secrets(&mut self) {
        if let Command::Initialise(Initialise { secret, .. }) = self {
            *secret = TokenSecret::HIDDEN;
        }
    }

    /// Returns the maximum number of files, chunks or copies that the command changes. The time that it takes depends on
    /// this number.
    #[must_use]
    pub fn changes_max(&self) -> usize {
        let changes = match self {
            Command::DeleteFiles(DeleteFiles { files, .. }) => files.len(),
            Command::RecordCopies(RecordCopies { reports, .. }) => reports.len(),
            Command::RecordReceipts(RecordReceipts { receipts, .. }) => receipts.len(),
            Command::UncountCopies(UncountCopies { records, .. }) => records.len(),
            Command::ReclaimSpace(_) | Command::DiscardUnknown(_) => FREED_VERSIONS_PER_ENTRY_MAX,
            _ => 1,
        };
        changes.max(1)
    }
}

fn tick(_: &mut Transaction<'_>, _: &Tick) -> Result<(), MetadataError> {
    Ok(())
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Command::Initialise(Initialise { cluster, .. }) => write!(f, "initialise cluster {cluster}"),
            Command::Tick(Tick) => write!(f, "tick"),
            Command::RegisterNode(RegisterNode { node, boot, .. }) => write!(f, "register node {node} (boot {boot})"),
            Command::CreateUpload(CreateUpload { request, .. }) => {
                write!(f, "create {:?} (nonce {})", request.name.as_str(), request.nonce)
            }
            Command::PlaceGroup(PlaceGroup { request, .. }) => {
                write!(f, "place group {} of file {} (epoch {})", request.group, request.file, request.epoch)
            }
            Command::ReserveIds(ReserveIds { random }) => write!(f, "reserve ids (request {random:016x})"),
            Command::StoreSmallFile(StoreSmallFile { create, blob, .. }) => {
                write!(f, "store {:?} as file {} (nonce {})", create.name.as_str(), blob.file, create.nonce)
            }
            Command::CommitFile(request) => write!(f, "commit file {} ({} bytes)", request.file, request.size),
            Command::DeleteFile(request) => write!(f, "delete {:?}", request.target),
            Command::DeleteFiles(DeleteFiles { prefix, files, .. }) => {
                write!(f, "delete {} files below {prefix:?}", files.len())
            }
            Command::RecordCopies(RecordCopies { reporter, incarnation, reports }) => {
                write!(f, "record {} late reports of node {reporter} (incarnation {incarnation})", reports.len())
            }
            Command::ChangeSettings(request) => {
                write!(f, "change settings:")?;
                request.changes.iter().try_for_each(|change| write!(f, " {}={}", change.key, change.value))
            }
            Command::SetNodeMode(SetNodeMode { node, mode, .. }) => {
                write!(f, "set node {node} to {mode}")
            }
            Command::SetReplication(SetReplication { name, copies, .. }) => {
                write!(f, "set the copies of {:?} to {copies:?}", name.as_str())
            }
            Command::SetAttributes(request) => {
                write!(f, "set attributes of {:?}", request.target)
            }
            Command::ConfirmPosition(ConfirmPosition { witness, .. }) => write!(f, "confirm the position of {witness}"),
            Command::DiscardUnknown(_) => write!(f, "discard unknown chunks"),
            Command::RecordRequest(_) => write!(f, "record a request"),
            Command::RecordEvents(RecordEvents { events }) => write!(f, "record {} events", events.len()),
            Command::ResumeUpload(request) => {
                write!(f, "resume {:?} (nonce {})", request.name.as_str(), request.nonce)
            }
            Command::MoveName(request) => {
                let (from, to) = (request.from.as_str(), request.to.as_str());
                write!(f, "move {from:?} to {to:?}")
            }
            Command::MakeDirectory(request) => {
                write!(f, "make directory {:?}", request.name.as_str())
            }
            Command::RemoveDirectory(request) => {
                write!(f, "remove directory {:?}", request.name.as_str())
            }
            Command::CopyFile(request) => {
                write!(f, "copy {:?} to {:?}", request.from, request.to.as_str())
            }
            Command::ReclaimSpace(ReclaimSpace { deleted_before, expired_uploads, .. }) => {
                write!(f, "reclaim space (deleted before {deleted_before}, {} expired uploads)", expired_uploads.len())
            }
            Command::UncountCopies(UncountCopies { node, incarnation, records, .. }) => {
                write!(f, "drop up to {} surplus copies of node {node} (incarnation {incarnation})", records.len())
            }
            Command::RecordReceipts(RecordReceipts { reporter, incarnation, receipts }) => {
                write!(f, "record {} receipts of node {reporter} (incarnation {incarnation})", receipts.len())
            }
        }
    }
}
