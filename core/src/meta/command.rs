//! All commands of the Raft log, in one table.
//!
//! A row has the type of the command, the type of its result, and the function that executes the command. The order of
//! the rows is the format of the log and of kept results. Once released, rows can only be added at the end.

use super::error::MetadataError;
use super::group::PlacedNode;
use super::totals::ReservedIds;
use super::transaction::Transaction;
use super::{
    attribute, directory, event, extent, history, membership, receipt, reclaim, recovery, removal, rename, replication,
    report, request, resume, small_file, surplus, upload,
};
use crate::checksum::Digest;
use crate::id::{
    BlobId, BootId, ClusterId, Epoch, FileId, GroupIndex, Incarnation, NodeId, NodeName, RequestId, StoreId,
    UploadNonce,
};
use crate::limit::{COMMAND_BYTES_MAX, FREED_VERSIONS_PER_ENTRY_MAX};
use crate::location::Location;
use crate::position::{LeadershipId, LogPosition};
use crate::quorum::WriteQuorum;
use crate::refusal::Refusal;
use crate::settings::ClusterSettings;
use crate::time::ClusterTime;
use crate::token::TokenSecret;
use crate::unit::ChunkSize;
use crate::wire;
use crate::wire::membership::{DroppedCopies, InventoryRecord, LateReport, Receipt};
use crate::wire::metadata::{
    AllocateGroup, ChangeSettings, ChunkReport, CommitFile, CopyFile, CreateFile, DeleteFile, DeleteFiles,
    DiscardUnknown, Edit, Event, FileInfo, FoundUpload, MakeDirectory, MoveName, MovedName, RemoveDirectory,
    Replication, ResumeUpload, SetAttributes, SetNodeMode, SetReplication,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;

/// A type of command that can be written to the Raft log.
pub trait LogCommand: Into<Command> {
    /// The type of the command's result.
    type Outcome;

    /// Extracts the result of this type of command, or returns `None` if `outcome` is the result of another type.
    fn outcome(outcome: Outcome) -> Option<Self::Outcome>;
}

macro_rules! commands {
    ($($command:ident => $outcome:ty, $execute:path;)+) => {
        /// A command in the Raft log.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[allow(missing_docs, reason = "each variant is documented at its type")]
        pub enum Command { $($command($command)),+ }

        /// The result of a command. The variant has the name of the command.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[allow(missing_docs, reason = "each variant is documented at its type")]
        pub enum Outcome { $($command($outcome)),+ }

        $(
            impl From<$command> for Command {
                fn from(command: $command) -> Command {
                    Command::$command(command)
                }
            }

            impl LogCommand for $command {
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
            fn run(&self, tx: &mut Transaction<'_>) -> Result<Outcome, MetadataError> {
                Ok(match self { $(Command::$command(command) => Outcome::$command($execute(tx, command)?)),+ })
            }
        }

        impl Outcome {
            fn is_of(&self, command: &Command) -> bool {
                matches!((self, command), $((Outcome::$command(_), Command::$command(_)))|+)
            }
        }
    };
}

commands! {
    Initialise     => (),              membership::initialise;
    Tick           => (),              tick;
    RegisterNode   => Incarnation,     membership::register;
    CreateUpload   => CreatedUpload,   upload::create;
    PlaceGroup     => Allocation,      upload::allocate;
    CommitFile     => FileInfo,        upload::commit;
    DeleteFile     => FileInfo,        removal::delete;
    RecordCopies   => (),              report::record_copies;
    ChangeSettings => ClusterSettings, membership::change_settings;
    ResumeUpload   => FoundUpload,     resume::resume;
    MoveName       => MovedName,       rename::move_name;
    RecordReceipts => (),              receipt::record;
    MakeDirectory  => (),              directory::make;
    RemoveDirectory => (),             directory::remove;
    CopyFile       => FileInfo,        extent::copy;
    ReclaimSpace   => bool,            reclaim::reclaim;
    UncountCopies  => DroppedCopies,   surplus::uncount;
    DeleteFiles    => Vec<FileId>,     removal::delete_listed;
    ReserveIds     => ReservedIds,     small_file::reserve;
    StoreSmallFile => FileInfo,        small_file::store;
    SetNodeMode    => (),              membership::set_mode;
    SetReplication => Replication,     replication::set;
    ConfirmPosition => bool,           history::confirm;
    DiscardUnknown => bool,            recovery::discard_unknown;
    RecordRequest  => (),              request::record;
    RecordEvents   => (),              event::record;
    SetAttributes  => (),              attribute::set;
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

/// Changes nothing except cluster time, which every [`Entry`] advances. The leader writes this command when there are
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
pub struct RecordRequest {
    /// The random id of the request.
    pub request: RequestId,
    /// The cluster time when the client first tried the request.
    pub first_tried: ClusterTime,
}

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

/// An open upload, like [`CreatedFile`](wire::metadata::CreatedFile) but without the addresses of nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreatedUpload {
    /// The id of the file version that the upload creates.
    pub file: FileId,
    /// The number of copies that each chunk of the file should have.
    pub replication: u8,
    /// The storage nodes for the first group of chunks; absent if the file is known to be empty.
    pub first_group: Option<Allocation>,
}

/// The storage nodes that are assigned to a group of chunks, like [`GroupPlacement`](wire::metadata::GroupPlacement)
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

/// One entry of the Raft log of the metadata cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Cluster time by the clock of the leader that created the entry. The time of the state is the highest of all
    /// entries.
    pub time: ClusterTime,
    /// The leadership that created the entry.
    pub leadership: LeadershipId,
    /// The command that changes the state.
    pub command: Command,
}

impl Entry {
    /// Checks that the entry is not too large for the log. The leader calls this before it proposes the entry.
    ///
    /// # Errors
    /// [`Refusal::TooLarge`] if the entry encodes to more than [`COMMAND_BYTES_MAX`] bytes.
    pub fn check_size(&self) -> Result<(), Refusal> {
        if wire::encode(self).len() <= COMMAND_BYTES_MAX { Ok(()) } else { Err(Refusal::TooLarge) }
    }
}

impl Command {
    /// Removes what backups must not contain.
    pub fn hide_secrets(&mut self) {
        if let Command::Initialise(Initialise { secret, .. }) = self {
            *secret = TokenSecret::HIDDEN;
        }
    }

    /// Returns a digest of what was requested. A retry of a request has the same digest, even if the leader chooses
    /// other storage nodes or random numbers for it.
    #[must_use]
    pub fn request_digest(&self) -> Digest {
        let mut request = self.clone();
        match &mut request {
            Command::CreateUpload(CreateUpload { nodes, random, .. }) => {
                nodes.clear();
                *random = 0;
            }
            Command::PlaceGroup(PlaceGroup { nodes, .. }) => nodes.clear(),
            _ => {}
        }
        Digest::of(&wire::encode(&request))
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

    /// Executes the command. A command with a request id is executed only once: a retry returns the first result.
    pub(super) fn execute(&self, tx: &mut Transaction<'_>) -> Result<Outcome, MetadataError> {
        if !matches!(self, Command::Initialise(_) | Command::Tick(_)) {
            tx.cluster()?;
        }
        let (id, first_tried) = match self {
            Command::DeleteFile(request) => (request.request, request.first_tried),
            Command::DeleteFiles(request) => (request.request, request.first_tried),
            Command::ChangeSettings(request) => (request.request, request.first_tried),
            Command::MoveName(request) => (request.request, request.first_tried),
            Command::MakeDirectory(request) => (request.request, request.first_tried),
            Command::RemoveDirectory(request) => (request.request, request.first_tried),
            Command::CopyFile(request) => (request.request, request.first_tried),
            Command::SetReplication(request) => (request.request, request.first_tried),
            Command::SetNodeMode(request) => (request.request, request.first_tried),
            Command::SetAttributes(request) => (request.request, request.first_tried),
            Command::RecordRequest(request) => (request.request, request.first_tried),
            _ => return self.run(tx),
        };
        match request::kept(tx, id, first_tried)? {
            Some(outcome) if outcome.is_of(self) => Ok(outcome),
            Some(_) => Err(Refusal::Malformed.into()),
            None => {
                let outcome = self.run(tx)?;
                request::keep(tx, id, outcome.clone())?;
                Ok(outcome)
            }
        }
    }
}

fn tick(_: &mut Transaction<'_>, _: &Tick) -> Result<(), MetadataError> {
    Ok(())
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {} ms", self.command, self.time.0)
    }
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
            Command::DeleteFile(request) => write!(f, "delete {:?} (request {})", request.target, request.request),
            Command::DeleteFiles(DeleteFiles { request, prefix, files, .. }) => {
                write!(f, "delete {} files below {prefix:?} (request {request})", files.len())
            }
            Command::RecordCopies(RecordCopies { reporter, incarnation, reports }) => {
                write!(f, "record {} late reports of node {reporter} (incarnation {incarnation})", reports.len())
            }
            Command::ChangeSettings(request) => {
                write!(f, "change settings (request {}):", request.request)?;
                request.changes.iter().try_for_each(|change| write!(f, " {}={}", change.key, change.value))
            }
            Command::SetNodeMode(SetNodeMode { request, node, mode, .. }) => {
                write!(f, "set node {node} to {mode} (request {request})")
            }
            Command::SetReplication(SetReplication { request, name, copies, .. }) => {
                write!(f, "set the copies of {:?} to {copies:?} (request {request})", name.as_str())
            }
            Command::SetAttributes(request) => {
                write!(f, "set attributes of {:?} (request {})", request.target, request.request)
            }
            Command::ConfirmPosition(ConfirmPosition { witness, .. }) => write!(f, "confirm the position of {witness}"),
            Command::DiscardUnknown(_) => write!(f, "discard unknown chunks"),
            Command::RecordRequest(RecordRequest { request, .. }) => write!(f, "record request {request}"),
            Command::RecordEvents(RecordEvents { events }) => write!(f, "record {} events", events.len()),
            Command::ResumeUpload(request) => {
                write!(f, "resume {:?} (nonce {})", request.name.as_str(), request.nonce)
            }
            Command::MoveName(request) => {
                let (from, to) = (request.from.as_str(), request.to.as_str());
                write!(f, "move {from:?} to {to:?} (request {})", request.request)
            }
            Command::MakeDirectory(request) => {
                write!(f, "make directory {:?} (request {})", request.name.as_str(), request.request)
            }
            Command::RemoveDirectory(request) => {
                write!(f, "remove directory {:?} (request {})", request.name.as_str(), request.request)
            }
            Command::CopyFile(request) => {
                write!(f, "copy {:?} to {:?} (request {})", request.from, request.to.as_str(), request.request)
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
