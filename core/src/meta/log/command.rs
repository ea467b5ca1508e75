//! All commands of the Raft log, in one table.
//!
//! Each row lists how often the command may take effect, its type, its result type, and the
//! function that executes it. A `once` command needs a request key, so it is proposed as a
//! [`Once`]. A `repeatable` command is either idempotent or internal to the leader. A function
//! that is followed by `with_entry` also gets the log entry.
//!
//! The row order defines the format of the log and of stored results, so released rows never
//! change. Add new rows under a new [`FormatLevel`] heading, before the trial level.
//!
//! Only the results of `once` commands are stored. Neither these results nor any command may
//! contain a type from [`wire`](crate::wire).

use super::batch::{self, CheckedBatch};
use super::entry::Entry;
use crate::format::{Behaviour, FormatLevel};
use crate::id::{Incarnation, InodeId, KeyId, NodeId, SessionId};
use crate::limit::{CLAIMED_FILES_MAX, FREED_PARTS_PER_ENTRY_MAX, FREED_VERSIONS_PER_ENTRY_MAX};
use crate::limit::{DELEGATED_DIRECTORIES_MAX, SNAPSHOT_ROWS_PER_ENTRY_MAX};
use crate::meta::access::lost_claim::TakeClaims;
use crate::meta::access::mirrored_directory;
use crate::meta::access::{bucket, bucket_setting, credential, grant, key, lost_claim, user};
use crate::meta::blob::allocation::{Allocation, PlaceGroup};
use crate::meta::blob::report;
use crate::meta::blob::report::RecordCopies;
use crate::meta::cluster::access_key::{self, AddAccessKey};
use crate::meta::cluster::admission::{self as key_admission, RecordKeyUse, RecordRootKey};
use crate::meta::cluster::event::RecordEvents;
use crate::meta::cluster::expiry::{self as key_expiry, RecordExpiry};
use crate::meta::cluster::history::ConfirmPosition;
use crate::meta::cluster::host::{self, Enrol, Enrolment, RecordHolder};
use crate::meta::cluster::invitation::{self, AddInvitation};
use crate::meta::cluster::issuer;
use crate::meta::cluster::lease_holder::{self, AddLeaseHolder, RemoveLeaseHolders};
use crate::meta::cluster::membership::{Initialise, RegisterNode};
use crate::meta::cluster::origin;
use crate::meta::cluster::request::RecordRequest;
use crate::meta::cluster::returned_lists::{self, RecordListReport};
use crate::meta::cluster::revocation::{self, CheckedRevokeKey, RecordRevocations};
use crate::meta::cluster::{event, history, membership, request, upgrade};
use crate::meta::commit::checked::CheckedCommit;
use crate::meta::commit::resume::TakeOverUpload;
use crate::meta::commit::small_file::ReserveIds;
use crate::meta::commit::upload::{CreateUpload, CreatedUpload};
use crate::meta::commit::{admission, change, extent_map, multipart, resume, small_file, upload};
use crate::meta::delegation;
use crate::meta::delegation::lifetime::{ForgetDelegations, RevokeDelegation};
use crate::meta::inode::overdraft::{self, SetOverdraftLimit};
use crate::meta::inode::{kept_index, reservation};
use crate::meta::object;
use crate::meta::record::ReservedIds;
use crate::meta::reference::give_up::AbandonReference;
use crate::meta::reference::{copies, give_up};
use crate::meta::replica::census::{self, AdvanceCensus};
use crate::meta::replica::coding::{AdvanceCoding, RecordOldClient};
use crate::meta::replica::receipt::RecordReceipts;
use crate::meta::replica::surplus::{UncountCopies, UncountSpreadCopies};
use crate::meta::replica::{coding, receipt, surplus};
use crate::meta::session::{claim, expired, lifetime};
use crate::meta::snapshot::checkpoint::{self, RecordCheckpointRead};
use crate::meta::snapshot::schedule::RunSchedule;
use crate::meta::snapshot::{catalog, mirror_copy, role, root, round, schedule, setup};
use crate::meta::state::Transaction;
use crate::meta::table::MetadataError;
use crate::meta::tree::{attribute, deleted, directory, link, quota, removal, rename, replication};
use crate::meta::upkeep::lifecycle::{self, ExpireObjects};
use crate::meta::upkeep::reclaim::ReclaimSpace;
use crate::meta::upkeep::recovery::DiscardChunks;
use crate::meta::upkeep::scan::{self, RecordScan};
use crate::meta::upkeep::{reclaim, recovery};
use crate::model::{
    AbortMultipart, AbortUpload, AccessKeyInfo, AddUser, AdmitKey, BucketInfo, ChangeBucket,
    ChangeGrant, ChangeObject, ChangeOwner, ChangeSettings, ChangedGrant, ChangedGrants,
    ChangedQuota, ChangedReplication, Commit, CommitTarget, Committed, CompleteMultipart,
    CreateBucket, CreateMultipart, DeleteFile, DeleteFiles, DeleteObjects, DeletionResult,
    DirectoryInfo, EndSession, EventPlace, ExchangeNames, ExcuseMembers, FileInfo, GivenUp, Home,
    ImportKeySecret, KeySecret, ListEntry, MakeDirectory, MakeLink, MapUpload, MoveName, MovedName,
    MultipartId, ObjectVersion, OpenSession, PrivateKey, Purge, Purged, PutDirectory, RaiseLevel,
    RecordPrepared, RecordSetup, RemoveBucket, RemoveDirectory, RemoveHost, RemoveUser, RequestKey,
    ReserveInodes, RevokeAccessKey, RevokeInvitation, RevokeIssuers, Revoked, SetAttributes,
    SetBucketLimit, SetClaim, SetIssuer, SetKeyHost, SetMembership, SetNodeMode, SetNote, SetQuota,
    SetReferenceCopies, SetReplication, SkipRevocationLists, StoredObject,
};
use crate::model::{
    AdvanceMirror, ChangeMirror, MirrorGoal, RecordMirrorCopy, SetMirroredFacts, TakeMirrorSnapshot,
};
use crate::model::{BatchResult, DelegationStep, RecordOriginals, ReportStoppedQueue};
use crate::model::{
    CacheClaim, ChangeUser, ChangedUser, ClearHome, DescribeHost, DropUnusedClaims, ExpireSession,
    ForgetLocks, ForgetSessions, ResumeSession, SetBucketOwner, SetUpUser,
};
use crate::model::{
    ChangeSnapshot, CreateSnapshot, PrepareSnapshots, RootReadiness, SetSnapshotSchedule,
    SnapshotInfo,
};
use crate::settings::ClusterSettings;
use crate::token::TokenSecret;
use crate::wire::membership::DroppedCopies;
use crate::wire::metadata::{ClaimOutcome, FoundUpload, Once};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::Range;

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

    /// Extracts this command's result. Returns `None` if `outcome` belongs to another command.
    fn outcome(outcome: Outcome) -> Option<Self::Outcome>;
}

/// Generates [`Command`], [`Outcome`] and their conversions from the command table.
macro_rules! commands {
    ($(
        [$level:ident]
        $($times:ident $command:ident => $outcome:ty, $execute:path $(, $extra:ident)?;)*
    )+) => {
        commands!(@rows $($($level $times $command => $outcome, $execute $(, $extra)?;)*)+);
    };
    (@rows $(
        $level:ident $times:ident $command:ident => $outcome:ty, $execute:path $(, $extra:ident)?;
    )+) => {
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
            /// Returns the format level that introduced this type of command.
            fn level_of_row(&self) -> FormatLevel {
                match self { $(Command::$command(_) => FormatLevel::$level),+ }
            }

            /// Runs the function that the command table lists for this command.
            pub(super) fn run(
                &self,
                tx: &mut Transaction<'_>,
                entry: &Entry,
            ) -> Result<Outcome, MetadataError> {
                Ok(match self {
                    $(Command::$command(command) => Outcome::$command(
                        $execute(tx, command $(, commands!(@argument $extra entry))?)?
                    )),+
                })
            }
        }

        impl Outcome {
            /// Returns true if this result belongs to the given type of command.
            pub(super) fn is_of(&self, command: &Command) -> bool {
                matches!((self, command), $((Outcome::$command(_), Command::$command(_)))|+)
            }
        }
    };
    (@argument with_entry $entry:ident) => { $entry };
    (@type once $command:ident) => { Once<$command> };
    (@type repeatable $command:ident) => { $command };
    (@parts once $written:ident) => { (Some($written.key), $written.request) };
    (@parts repeatable $written:ident) => { (None, $written) };
}

commands! {
    [FIRST]
    repeatable Initialise      => (),              membership::initialise;
    repeatable Tick            => (),              tick;
    repeatable RegisterNode    => Incarnation,     membership::register;
    repeatable CreateUpload    => CreatedUpload,   upload::create;
    repeatable PlaceGroup      => Allocation,      admission::place_group;
    once       CheckedCommit   => Committed,       change::execute;
    once       DeleteFile      => FileInfo,        removal::delete;
    repeatable RecordCopies    => (),              report::record_copies;
    once       ChangeSettings  => ClusterSettings, membership::change_settings;
    repeatable TakeOverUpload  => FoundUpload,     resume::resume;
    once       MoveName        => MovedName,       rename::move_name;
    once       ExchangeNames   => [ListEntry; 2],  rename::exchange;
    repeatable RecordReceipts  => (),              receipt::record;
    once       MakeDirectory   => DirectoryInfo,   directory::make;
    once       RemoveDirectory => (),              directory::remove;
    once       MakeLink        => ListEntry,       link::make;
    repeatable ReclaimSpace    => bool,            reclaim::reclaim;
    repeatable UncountCopies   => DroppedCopies,   surplus::uncount;
    once       DeleteFiles     => Vec<bool>,       removal::delete_listed;
    repeatable ReserveIds      => ReservedIds,     small_file::reserve;
    once       ReserveInodes   => Range<InodeId>,  reservation::reserve;
    once       SetNodeMode     => (),              membership::set_mode;
    once       SetReplication  => ChangedReplication, replication::set;
    repeatable ConfirmPosition => bool,            history::confirm;
    repeatable DiscardChunks   => bool,            recovery::discard_unknown;
    once       RecordRequest   => (),              request::record;
    once       CheckedRevokeKey  => bool,          revocation::revoke_key;
    repeatable RecordRevocations => u64,           credential::record_revocations;
    repeatable RecordEvents    => (),              event::record;
    once       SetAttributes   => ListEntry,       attribute::set;
    once       Purge           => Purged,          deleted::purge;
    once       OpenSession     => SessionId,       lifetime::open;
    repeatable EndSession      => Option<String>,  lifetime::end;
    repeatable SetClaim        => ClaimOutcome,    claim::set;
    once       SetQuota        => ChangedQuota,    quota::set;
    repeatable AbortUpload     => bool,            upload::abort;
    once       AddUser         => Option<EventPlace>, user::add;
    once       RemoveUser      => (),              user::remove;
    once       SetMembership   => Vec<String>,     user::set_membership;
    once       ChangeGrant     => ChangedGrant,    grant::change;
    repeatable TakeClaims      => (),              lost_claim::take;
    once       AddAccessKey    => AccessKeyInfo,   key::add;
    once       RevokeAccessKey => AccessKeyInfo,   key::revoke;
    once       ImportKeySecret => (),              access_key::import;
    once       SetBucketLimit  => (),              user::set_bucket_limit;
    once       CreateBucket    => BucketInfo,      bucket::create;
    once       RemoveBucket    => (),              bucket::remove;
    once       ChangeBucket    => ChangedGrants,   bucket_setting::change;
    once       PutDirectory    => StoredObject,    object::change::put_directory;
    once       DeleteObjects   => Vec<DeletionResult>, object::deletion::delete_listed;
    once       ChangeObject    => Option<ObjectVersion>, object::change::change;
    once       CreateMultipart => MultipartId,     multipart::create;
    once       CompleteMultipart => StoredObject,  multipart::complete;
    once       AbortMultipart  => (),              multipart::abort;
    repeatable ExpireObjects   => (),              lifecycle::expire;
    once       RaiseLevel      => bool,            raise_level;
    once       SetIssuer       => (),              issuer::set;
    repeatable RecordHolder    => (),              host::record_holder;
    repeatable AddInvitation   => bool,            invitation::add;
    repeatable RevokeInvitation => bool,           invitation::revoke;
    repeatable Enrol           => Enrolment,       host::enrol;
    once       RemoveHost      => (),              host::remove;
    repeatable RevokeIssuers   => Vec<KeyId>,      issuer::revoke_earlier;
    [SECOND]
    once       SetReferenceCopies => ChangedReplication, copies::set;
    once       AbandonReference    => GivenUp,         give_up::give_up;
    repeatable RecordKeyUse    => bool,            key_admission::record_use;
    repeatable RecordRootKey   => bool,            key_admission::record_root_key;
    repeatable RecordListReport => (),             returned_lists::record;
    once       AdmitKey        => bool,            key_admission::admit;
    repeatable SkipRevocationLists => (),          returned_lists::skip;
    repeatable SetKeyHost      => (),              origin::set_own_host;
    once       ChangeOwner     => ListEntry,       attribute::change_owner;
    repeatable ExcuseMembers   => Vec<NodeId>,     membership::excuse_members;
    repeatable DescribeHost    => (),              host::describe;
    once       SetUpUser       => Option<EventPlace>, user::set_up;
    once       ChangeUser      => ChangedUser,     user::change;
    once       SetBucketOwner  => BucketInfo,      bucket::set_owner;
    repeatable ExpireSession   => Option<String>,  expired::expire;
    repeatable ForgetSessions  => (),              expired::forget_listed;
    repeatable ResumeSession   => (),              expired::resume;
    repeatable PrepareSnapshots => RootReadiness,  root::prepare;
    once       CreateSnapshot  => SnapshotInfo,    catalog::create;
    once       ChangeSnapshot  => (),              catalog::change;
    once       SetSnapshotSchedule => (),          schedule::set;
    repeatable RunSchedule     => (),              schedule::run;
    once       ChangeMirror    => (),              role::change;
    once       TakeMirrorSnapshot => MirrorGoal,   round::take_snapshot;
    once       AdvanceMirror   => (),              round::advance;
    once       SetMirroredFacts => (),             round::set_facts;
    repeatable AdvanceCoding   => (),              coding::advance;
    repeatable UncountSpreadCopies => DroppedCopies, surplus::uncount_spread;
    repeatable RecordOldClient => (),              coding::record_old_client;
    [THIRD]
    once       MapUpload       => (),              extent_map::add_page;
    repeatable SetOverdraftLimit => (),            overdraft::set_limit;
    repeatable AddLeaseHolder  => (),              lease_holder::add;
    repeatable RemoveLeaseHolders => (),           lease_holder::remove;
    repeatable CacheClaim      => ClaimOutcome,    claim::cache;
    repeatable DropUnusedClaims => (),             expired::drop_unused;
    repeatable ForgetLocks     => (),              expired::forget_locks;
    repeatable CheckedBatch    => BatchResult,     batch::execute, with_entry;
    repeatable RevokeDelegation => (),             delegation::lifetime::revoke;
    repeatable ForgetDelegations => (),            delegation::lifetime::forget;
    once       ReportStoppedQueue => (),           delegation::lifetime::report_stopped_queue;
    once       RecordSetup     => (),              setup::record;
    once       RecordPrepared  => (),              setup::record_prepared;
    repeatable RecordScan      => (),              scan::record;
    repeatable AdvanceCensus   => (),              census::advance;
    once       RecordMirrorCopy => (),             mirror_copy::record;
    repeatable RecordCheckpointRead => (),         checkpoint::record_read;
    once       RecordOriginals => (),              mirrored_directory::record_originals;
    repeatable RecordExpiry    => (),              key_expiry::record;
    once       ClearHome       => (),              user::clear_home;
    [TRIAL]
    once       SetNote         => u64,             user::set_note;
}

/// A command that only advances cluster time, as every [`Entry`] does.
///
/// The leader proposes it when the log is otherwise idle.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tick;

impl Command {
    /// Returns the lowest format level whose builds can decode the command.
    #[must_use]
    pub fn level(&self) -> FormatLevel {
        match self {
            Command::ChangeSettings(ChangeSettings { changes }) => {
                changes.iter().map(|change| change.key.setting().level).max().unwrap_or_default()
            }
            Command::RecordEvents(RecordEvents { events }) => {
                events.iter().map(|event| event.decision.level()).max().unwrap_or_default()
            }
            Command::RecordRevocations(RecordRevocations { entries }) => {
                entries.iter().map(Revoked::level).max().unwrap_or_default()
            }
            Command::RecordReceipts(RecordReceipts { receipts, .. }) => {
                receipts.iter().map(|receipt| receipt.outcome.level()).max().unwrap_or_default()
            }
            Command::CheckedCommit(commit) if commit.is_mapped() => FormatLevel::THIRD,
            _ => self.level_of_row(),
        }
    }

    /// Replaces the command's secrets with placeholders, so that it can go into a backup.
    pub fn hide_secrets(&mut self) {
        match self {
            Command::Initialise(Initialise { secret, .. }) => *secret = TokenSecret::HIDDEN,
            Command::ImportKeySecret(ImportKeySecret { secret }) => *secret = KeySecret::HIDDEN,
            Command::SetIssuer(SetIssuer { key, .. }) => *key = PrivateKey::HIDDEN,
            _ => {}
        }
    }

    /// Returns the maximum number of files, chunks or replicas that the command changes.
    ///
    /// The command's execution time grows with this number.
    #[must_use]
    pub fn changes_max(&self) -> usize {
        let changes = match self {
            Command::DeleteFiles(DeleteFiles { files, .. }) => files.len(),
            Command::RecordCopies(RecordCopies { reports, .. }) => reports.len(),
            Command::RecordReceipts(RecordReceipts { receipts, .. }) => receipts.len(),
            Command::UncountCopies(UncountCopies { records, .. })
            | Command::UncountSpreadCopies(UncountSpreadCopies(UncountCopies {
                records, ..
            })) => records.len(),
            Command::AdvanceCoding(AdvanceCoding { steps, .. }) => steps.len(),
            Command::RecordRevocations(RecordRevocations { entries }) => entries.len(),
            Command::DiscardChunks(_) | Command::Purge(_) => FREED_VERSIONS_PER_ENTRY_MAX,
            Command::ReclaimSpace(_)
            | Command::PrepareSnapshots(_)
            | Command::ChangeSnapshot(_)
            | Command::AdvanceMirror(_) => SNAPSHOT_ROWS_PER_ENTRY_MAX,
            Command::SetMembership(SetMembership { users, .. }) => users.len(),
            Command::RecordSetup(request) => request.removed.len() + request.entries.len(),
            Command::TakeClaims(TakeClaims { claims }) => claims.len(),
            Command::CheckedBatch(batch) => match batch.delegation {
                DelegationStep::Return(_) => batch.changes.len() + DELEGATED_DIRECTORIES_MAX,
                DelegationStep::Keep | DelegationStep::Extend(_) => batch.changes.len(),
            },
            Command::ForgetDelegations(_) => DELEGATED_DIRECTORIES_MAX,
            Command::MapUpload(MapUpload { spans, .. }) => spans.len(),
            Command::RemoveLeaseHolders(RemoveLeaseHolders { holders }) => holders.len(),
            Command::DropUnusedClaims(DropUnusedClaims { inodes, .. }) => inodes.len(),
            Command::ForgetLocks(ForgetLocks { sessions, .. }) => sessions.len(),
            Command::ForgetSessions(_) => CLAIMED_FILES_MAX as usize,
            Command::Enrol(Enrol { nodes, .. }) => nodes.len(),
            Command::SkipRevocationLists(SkipRevocationLists { nodes }) => nodes.len(),
            Command::EndSession(_) | Command::ExpireSession(_) | Command::ResumeSession(_) => {
                CLAIMED_FILES_MAX as usize
            }
            Command::DeleteObjects(DeleteObjects { objects, .. }) => objects.len(),
            Command::CompleteMultipart(CompleteMultipart { parts, .. }) => parts.len(),
            Command::AbortMultipart(_) | Command::RemoveBucket(_) => FREED_PARTS_PER_ENTRY_MAX,
            Command::ExpireObjects(ExpireObjects { versions, uploads, .. }) => {
                versions.len() + uploads.len()
            }
            _ => 1,
        };
        changes.max(1)
    }
}

/// Raises the format level, and starts indexing the existing rows if the new level needs that.
fn raise_level(tx: &mut Transaction<'_>, command: &RaiseLevel) -> Result<bool, MetadataError> {
    let had_index = tx.has(Behaviour::IndexesReferences);
    let is_raised = upgrade::raise(tx, command)?;

    if !had_index && tx.has(Behaviour::IndexesReferences) {
        kept_index::begin(tx)?;
    }
    Ok(is_raised)
}

/// Does nothing: applying the log entry has already advanced cluster time.
fn tick(_: &mut Transaction<'_>, _: &Tick) -> Result<(), MetadataError> {
    Ok(())
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Command::Initialise(Initialise { cluster, .. }) => {
                write!(f, "initialise cluster {cluster}")
            }
            Command::Tick(Tick) => write!(f, "tick"),
            Command::RegisterNode(RegisterNode { node, boot, .. }) => {
                write!(f, "register node {node} (boot {boot})")
            }
            Command::CreateUpload(request) => {
                write!(f, "open an upload for {:?} (nonce {})", request.target, request.nonce)
            }
            Command::PlaceGroup(request) => {
                write!(
                    f,
                    "place group {} of blob {} (epoch {})",
                    request.group, request.blob, request.epoch
                )
            }
            Command::ReserveIds(ReserveIds { random }) => {
                write!(f, "reserve ids (request {random:016x})")
            }
            Command::CheckedCommit(Commit { target, mode, size, .. }) => match target {
                CommitTarget::Path(path, _) => {
                    write!(f, "commit {size} bytes to {:?} ({mode:?})", path.to_string())
                }
                CommitTarget::Inode(inode) => {
                    write!(f, "commit {size} bytes to inode {inode} ({mode:?})")
                }
                CommitTarget::Nameless(..) => write!(f, "commit {size} bytes without a name"),
                CommitTarget::Object(new) => {
                    write!(f, "commit {size} bytes to the object {}", new.key)
                }
                CommitTarget::Part(new) => {
                    write!(f, "commit {size} bytes to part {} of {}", new.number, new.upload)
                }
            },
            Command::OpenSession(OpenSession { label }) => {
                write!(f, "open a session for {label:?}")
            }
            Command::EndSession(EndSession { session }) => write!(f, "end session {session}"),
            Command::ExpireSession(ExpireSession { session }) => {
                write!(f, "let session {session} expire")
            }
            Command::ForgetSessions(ForgetSessions { sessions }) => {
                write!(f, "forget {} sessions", sessions.len())
            }
            Command::ForgetLocks(ForgetLocks { inode, .. }) => {
                write!(f, "forget expired locks on inode {inode}")
            }
            Command::DropUnusedClaims(DropUnusedClaims { session, inodes, .. }) => {
                write!(f, "drop {} unused claims of session {session}", inodes.len())
            }
            Command::CacheClaim(CacheClaim { claim, .. }) => {
                write!(f, "cache the claim of session {} on inode {}", claim.session, claim.inode)
            }
            Command::ResumeSession(ResumeSession { session }) => {
                write!(f, "resume session {session}")
            }
            Command::SetClaim(SetClaim { session, inode, number, locks }) => match locks {
                Some(locks) => {
                    write!(
                        f,
                        "claim inode {inode} with {} locks for session {session} ({number})",
                        locks.len()
                    )
                }
                None => write!(f, "release inode {inode} for session {session} ({number})"),
            },
            Command::TakeClaims(TakeClaims { claims }) => {
                write!(f, "revoke up to {} claims", claims.len())
            }
            Command::PrepareSnapshots(request) => {
                write!(f, "prepare {} for snapshots", request.directory)
            }
            Command::CreateSnapshot(CreateSnapshot { directory, name }) => {
                write!(f, "take the snapshot {name:?} of {directory}")
            }
            Command::ChangeSnapshot(ChangeSnapshot { directory, name, action }) => {
                write!(f, "change the snapshot {name:?} of {directory}: {action:?}")
            }
            Command::SetSnapshotSchedule(SetSnapshotSchedule { directory, schedule }) => {
                write!(f, "set the schedule of {directory} to {schedule}")
            }
            Command::RecordCheckpointRead(RecordCheckpointRead { number }) => {
                write!(f, "record a read of the checkpoint {}", number.0)
            }
            Command::RunSchedule(RunSchedule { root }) => {
                write!(f, "run the schedule of directory {root}")
            }
            Command::ChangeMirror(ChangeMirror { directory, change }) => {
                write!(f, "change the mirror of {directory}: {change:?}")
            }
            Command::RecordMirrorCopy(request) => {
                write!(f, "record a mirror's copy of {}", request.directory)
            }
            Command::TakeMirrorSnapshot(request) => {
                write!(f, "take a snapshot of {} for a mirror", request.directory)
            }
            Command::AdvanceMirror(AdvanceMirror { directory, step }) => {
                write!(f, "advance the mirror of {directory}: {step:?}")
            }
            Command::SetMirroredFacts(request) => {
                write!(f, "set the mirrored facts of inode {}", request.inode)
            }
            Command::RecordOriginals(RecordOriginals { root, pairs, .. }) => {
                write!(f, "record {} originals in the mirror of inode {root}", pairs.len())
            }
            Command::RecordSetup(RecordSetup { root, entries, .. }) => {
                write!(f, "record {} entries of the setup of directory {root}", entries.len())
            }
            Command::RecordPrepared(RecordPrepared { root, item, is_prepared }) => {
                let verb = if *is_prepared { "remember" } else { "forget" };
                write!(f, "{verb} that {:?} was prepared for directory {root}", item.key())
            }
            Command::SetQuota(SetQuota { target, change }) => {
                write!(f, "set the quota of {target} to {change:?}")
            }
            Command::MapUpload(MapUpload { nonce, spans, .. }) => {
                write!(f, "map {} ranges of an upload (nonce {nonce})", spans.len())
            }
            Command::AbortUpload(AbortUpload { blob, .. }) => {
                write!(f, "abort the upload of blob {blob}")
            }
            Command::AddUser(AddUser { name, home: None }) => write!(f, "add the user {name:?}"),
            Command::AddUser(AddUser { name, home: Some(Home { directory, quota }) }) => {
                write!(
                    f,
                    "add the user {name:?} with all rights on {:?} (quota: {quota})",
                    directory.to_string()
                )
            }
            Command::SetUpUser(SetUpUser { user, settings }) => {
                write!(f, "add the user {:?} with {settings:?}", user.name)
            }
            Command::ChangeUser(ChangeUser { name, .. }) => {
                write!(f, "change the settings of the user {name:?}")
            }
            Command::ClearHome(ClearHome { user, directory }) => {
                write!(f, "stop using #{directory} as the home of {user:?}")
            }
            Command::SetBucketOwner(SetBucketOwner { bucket, owner }) => {
                write!(f, "give the bucket #{bucket} to {owner:?}")
            }
            Command::RemoveUser(RemoveUser { name }) => write!(f, "remove the user {name:?}"),
            Command::SetMembership(SetMembership { group, users, is_member }) => {
                let (verb, preposition) =
                    if *is_member { ("add", "to") } else { ("remove", "from") };
                write!(f, "{verb} {users:?} {preposition} the group {group:?}")
            }
            Command::ChangeGrant(ChangeGrant { directory, principal, added, removed }) => {
                write!(
                    f,
                    "change the grant of {principal} on {directory}: add {added}, remove {removed}"
                )
            }
            Command::AddAccessKey(AddAccessKey { record }) => {
                write!(f, "add the access key {} of {:?}", record.info.id, record.info.user)
            }
            Command::RevokeAccessKey(RevokeAccessKey { id }) => {
                write!(f, "revoke the access key {id}")
            }
            Command::ImportKeySecret(_) => write!(f, "import the secret of the access keys"),
            Command::SetBucketLimit(SetBucketLimit { user, buckets }) => {
                write!(f, "allow {user:?} {buckets} buckets")
            }
            Command::CreateBucket(CreateBucket { name, .. }) => {
                write!(f, "create the bucket {name}")
            }
            Command::RemoveBucket(RemoveBucket { bucket, .. }) => {
                write!(f, "remove the bucket #{bucket}")
            }
            Command::ChangeBucket(ChangeBucket { bucket, change }) => {
                write!(f, "change the {change} of the bucket #{bucket}")
            }
            Command::PutDirectory(PutDirectory { key, .. }) => write!(f, "put the object {key}"),
            Command::DeleteObjects(DeleteObjects { objects, .. }) => match &objects[..] {
                [only] => write!(f, "delete the object {} (version: {:?})", only.key, only.version),
                _ => write!(f, "delete {} objects", objects.len()),
            },
            Command::ChangeObject(ChangeObject { key, version, change }) => {
                write!(f, "change the object {key} (version: {version:?}) to {change:?}")
            }
            Command::CreateMultipart(CreateMultipart { key, .. }) => {
                write!(f, "start a multipart upload for {key}")
            }
            Command::CompleteMultipart(CompleteMultipart { upload, parts, .. }) => {
                write!(f, "complete {upload} with {} parts", parts.len())
            }
            Command::AbortMultipart(AbortMultipart { upload }) => write!(f, "abort {upload}"),
            Command::ExpireObjects(ExpireObjects { bucket, versions, uploads, .. }) => {
                write!(
                    f,
                    "expire {} versions and {} uploads in the bucket #{bucket}",
                    versions.len(),
                    uploads.len()
                )
            }
            Command::RaiseLevel(RaiseLevel { level }) => {
                write!(f, "raise the format level to {level}")
            }
            Command::SetIssuer(SetIssuer { id, .. }) => write!(f, "sign with the key {id}"),
            Command::RecordHolder(RecordHolder { key, holder }) => {
                write!(f, "record the key {key} of {holder}")
            }
            Command::AddInvitation(AddInvitation { info, .. }) => {
                write!(f, "add the invitation {} for {} ({} uses)", info.key, info.role, info.uses)
            }
            Command::RevokeIssuers(RevokeIssuers { before }) => {
                write!(f, "revoke the issuers before {before}")
            }
            Command::RevokeInvitation(RevokeInvitation { key }) => {
                write!(f, "revoke the invitation {key}")
            }
            Command::Enrol(Enrol { sender, holder, nodes, .. }) => {
                write!(f, "enrol the key {holder} and {} nodes for the key {sender}", nodes.len())
            }
            Command::RecordKeyUse(RecordKeyUse { presented, .. }) => {
                write!(
                    f,
                    "record the first use of the key {} of {}",
                    presented.key, presented.holder
                )
            }
            Command::RecordRootKey(RecordRootKey { presented, .. }) => {
                write!(f, "record the key {} of {}", presented.key, presented.holder)
            }
            Command::RecordListReport(RecordListReport { node, saved, .. }) => {
                write!(f, "record that node {node} has returned its revocations, and saved {saved}")
            }
            Command::AdmitKey(AdmitKey { key, .. }) => write!(f, "admit the key {key}"),
            Command::SkipRevocationLists(SkipRevocationLists { nodes }) => {
                write!(f, "stop waiting for the revocation lists of {} nodes", nodes.len())
            }
            Command::SetKeyHost(SetKeyHost { host }) => {
                write!(f, "record that the caller's key was created on {host:?}")
            }
            Command::RemoveHost(RemoveHost { name }) => write!(f, "remove the host {name:?}"),
            Command::SetNote(SetNote { user, note }) => {
                write!(f, "set the note of {user:?} to {note}")
            }
            Command::ReserveInodes(_) => write!(f, "reserve inode ids"),
            Command::Purge(Purge { prefix, .. }) => write!(f, "purge {prefix:?}"),
            Command::DeleteFile(request) => write!(f, "delete {:?}", request.path.to_string()),
            Command::DeleteFiles(DeleteFiles { files }) => {
                write!(f, "delete {} files", files.len())
            }
            Command::RecordCopies(RecordCopies { reporter, incarnation, reports }) => {
                write!(
                    f,
                    "record {} late reports of node {reporter} (incarnation {incarnation})",
                    reports.len()
                )
            }
            Command::ChangeSettings(request) => {
                write!(f, "change settings:")?;
                for change in &request.changes {
                    write!(f, " {}={}", change.key, change.value)?;
                }
                Ok(())
            }
            Command::SetNodeMode(SetNodeMode { node, mode, .. }) => {
                write!(f, "set node {node} to {mode}")
            }
            Command::SetReplication(SetReplication { target, copies }) => {
                write!(f, "set the copies of {target} to {copies:?}")
            }
            Command::SetReferenceCopies(SetReferenceCopies { reference, copies }) => {
                write!(f, "set the copies of {reference:?} to {copies:?}")
            }
            Command::AbandonReference(AbandonReference { request, .. }) => {
                write!(f, "give up {:?}", request.reference)
            }
            Command::SetAttributes(request) => write!(f, "set attributes of {}", request.target),
            Command::ChangeOwner(request) => write!(f, "change the owner of {}", request.target),
            Command::DescribeHost(DescribeHost { name, .. }) => {
                write!(f, "describe the host {name}")
            }
            Command::ExcuseMembers(ExcuseMembers { nodes, .. }) => {
                write!(f, "set the maintenance of {nodes:?}")
            }
            Command::ConfirmPosition(ConfirmPosition { witness, .. }) => {
                write!(f, "confirm the position of {witness}")
            }
            Command::DiscardChunks(_) => write!(f, "discard unknown chunks"),
            Command::CheckedRevokeKey(CheckedRevokeKey { key, .. }) => {
                write!(f, "revoke key {key}")
            }
            Command::RecordRevocations(RecordRevocations { entries }) => {
                write!(f, "record {} revocations", entries.len())
            }
            Command::RecordRequest(_) => write!(f, "record a request"),
            Command::RecordEvents(RecordEvents { events }) => {
                write!(f, "record {} events", events.len())
            }
            Command::TakeOverUpload(request) => {
                write!(f, "resume the upload for {:?} (nonce {})", request.target, request.nonce)
            }
            Command::MoveName(request) => {
                let from = request.from.to_string();
                let to = request.to.to_string();
                write!(f, "move {from:?} to {to:?}")
            }
            Command::ExchangeNames(ExchangeNames { paths: [first, second], .. }) => {
                write!(f, "exchange {:?} and {:?}", first.to_string(), second.to_string())
            }
            Command::MakeDirectory(request) => {
                write!(f, "make directory {:?}", request.path.to_string())
            }
            Command::RemoveDirectory(request) => {
                write!(f, "remove directory {:?}", request.path.to_string())
            }
            Command::MakeLink(request) => {
                write!(f, "link inode {} as {:?}", request.inode, request.path.to_string())
            }
            Command::ReclaimSpace(ReclaimSpace { deleted_before, expired_uploads, .. }) => {
                write!(
                    f,
                    "reclaim space (deleted before {deleted_before}, {} expired uploads)",
                    expired_uploads.len()
                )
            }
            Command::AdvanceCoding(AdvanceCoding { steps, .. }) => {
                write!(f, "advance the coding of {} groups", steps.len())
            }
            Command::CheckedBatch(batch) => {
                write!(f, "apply {} changes ({:?})", batch.changes.len(), batch.delegation)
            }
            Command::RevokeDelegation(RevokeDelegation { id }) => {
                write!(f, "revoke delegation {id}")
            }
            Command::ForgetDelegations(ForgetDelegations { ids }) => {
                write!(f, "forget {} delegations", ids.len())
            }
            Command::ReportStoppedQueue(ReportStoppedQueue { changes, .. }) => {
                write!(f, "report {changes} changes that were not stored")
            }
            Command::AddLeaseHolder(AddLeaseHolder { holder, user }) => {
                write!(f, "add the lease holder {holder} of {user:?}")
            }
            Command::RemoveLeaseHolders(RemoveLeaseHolders { holders }) => {
                write!(f, "remove {} lease holders", holders.len())
            }
            Command::RecordScan(RecordScan { kind, .. }) => {
                write!(f, "record the position of the {} scan", kind.as_str())
            }
            Command::AdvanceCensus(AdvanceCensus) => f.write_str("advance the census"),
            Command::SetOverdraftLimit(SetOverdraftLimit { bytes }) => {
                write!(f, "limit the overdrafts of all quotas to {bytes} bytes")
            }
            Command::RecordExpiry(RecordExpiry { keys, .. }) => {
                write!(f, "record the expiry of {} keys", keys.len())
            }
            Command::RecordOldClient(RecordOldClient { name }) => {
                write!(f, "record the old client {name}")
            }
            Command::UncountCopies(UncountCopies { node, incarnation, records, .. })
            | Command::UncountSpreadCopies(UncountSpreadCopies(UncountCopies {
                node,
                incarnation,
                records,
                ..
            })) => {
                write!(
                    f,
                    "drop up to {} surplus copies of node {node} (incarnation {incarnation})",
                    records.len()
                )
            }
            Command::RecordReceipts(RecordReceipts { reporter, incarnation, receipts }) => {
                write!(
                    f,
                    "record {} receipts of node {reporter} (incarnation {incarnation})",
                    receipts.len()
                )
            }
        }
    }
}
