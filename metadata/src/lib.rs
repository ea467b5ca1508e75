//! The metadata state machine: all files, their chunks, and the locations of the replicas.
//!
//! The Raft log has an [`Entry`] for each change. [`apply`] computes how an entry changes the
//! state, which is an ordered map of byte strings. `apply` is a pure function: the same log gives
//! the same state on every node, however the entries are batched. The leader adds to an entry what
//! cannot be derived from the state, such as the time and the chosen storage nodes. `apply` checks
//! these values.
//!
//! The module `state::tables` lists all tables of the state, with the types of their keys and
//! records.
//!
//! Each folder imports only from those before it: `repair`, `table`, `record`, `state`, `cluster`,
//! `blob`, `inode`, `session`, `tree`, `commit`, `object`, `replica`, `access`, `feed`,
//! `identity`, `notification`, `bucket`, `snapshot`, `reference`, `delegation`, `mirror`, `query`,
//! `upkeep`, `log`, `read_lease`, `lease`, `backup`, `prepared`, `level_4`.
//!
//! [`repair`] and [`lease`] are not part of the state machine. The leader keeps them in memory.
//!
//! Commands and records consist of their own types and those of the [`model`](dfs_core::model). They
//! contain no message of the protocol.
//!
//! **Rights.** `apply` checks the caller of each entry. Client queries take an [`Access`], and
//! check the caller too.
//!
//! **Replicas and stores.** A *store* is a storage node's data directory. A node's record has a
//! *generation*, which increases when the node registers with another store. Each recorded replica
//! carries its store's generation, and counts only while the node still has that generation. So
//! when a node registers with an empty store, all its replicas stop counting at once, and a late
//! report cannot restore them.
//!
//! **No scans.** An entry looks up single keys. Until the key-value store has compacted them, a
//! scan passes over all keys that were deleted in its range, so the cost of an entry would depend
//! on earlier ones. Therefore directories count their entries, and the first key of each queue is
//! remembered. Exceptions are short ranges: the extents that a commit changes, the links of one
//! file, the users of one blob, the files of one session, the removals of one name, the versions of
//! one object, the parts of one multipart upload, the invitations, the keys of one host, the
//! directories of one delegation, the watches of one user or below one directory, and the keys
//! awaiting admission.
//!
//! Other modules judge the health of nodes ([`dfs_core::health::liveness`]) and choose nodes for new chunks
//! ([`dfs_core::placement`]).

// The checker of the tables names this crate as the simulator does.
#[cfg(test)]
extern crate self as dfs_metadata;

mod access;
pub mod backup;
mod blob;
mod bucket;
mod cluster;
mod commit;
mod delegation;
mod feed;
mod identity;
mod inode;
pub mod inspect;
pub mod lease;
pub mod level_4;
mod log;
mod mirror;
mod notification;
mod object;
pub mod prepared;
mod query;
mod read_lease;
mod record;
mod reference;
pub mod repair;
mod replica;
mod session;
mod snapshot;
mod state;
mod table;
mod tree;
mod upkeep;

#[cfg(test)]
mod tests;

pub use access::Access;
pub use access::caller::{SignerRights, check_enabled, check_session};
pub use access::share_link::check_link_request;
pub use blob::allocation::{Allocation, NodeNeed, PlaceGroup, PlacementNeed};
pub use blob::freed::{freed_blobs, listed_disk_bytes};
pub use blob::group_index::{scan_groups, unindexed_groups};
pub use blob::proof::{check_reports, confirmed_copies, confirmed_receipts, unrecorded_chunks};
pub use blob::report::RecordCopies;
pub use bucket::catalog::{find_bucket, list_buckets, removal_awaits_events, show_bucket};
pub use bucket::lifecycle::{ExpireObjects, LifecyclePass};
pub use bucket::mode::{OpenBuckets, open_buckets};
pub use cluster::event::RecordEvents;
pub use cluster::feed::changed_feeds;
pub use cluster::history::{ConfirmPosition, has_position};
pub use cluster::lease_holder::{AddLeaseHolder, RemoveLeaseHolders, lease_holders};
pub use cluster::membership::{Initialise, RegisterNode, excused_members};
pub use cluster::query::{
    all_nodes, ancestry, cluster, counters, needs_ticks, node, quorum, time, token_secret,
    wrapping_key,
};
pub use cluster::request::{RecordPause, RecordRequest, was_executed};
pub use cluster::returned_lists::{RecordListReport, check_lists_returned, is_replaced_signer};
pub use cluster::revocation::{is_revoked, removed_members, revocations};
pub use cluster::secret::{RecordSealedSecret, unsealed_secret};
pub use cluster::storage_nodes::StorageNodes;
pub use cluster::unlisted::{check_rights_confirmed, is_unconfirmed};
pub use cluster::upgrade::{check_build, format_level};
pub use commit::checked::{CheckedCommit, CheckedUpload};
pub use commit::resume::{OpenGroup, TakeOverUpload};
pub use commit::small_file::{ReserveIds, SmallBlob, confirm_small_file, small_file_placement};
pub use commit::upload::{CreateUpload, CreatedUpload};
pub use delegation::journal::{GrantJournal, JournalEnd, ReleaseJournals, journals};
pub use delegation::lifetime::{ForgetDelegations, RevokeDelegation};
pub use delegation::query::{changed_delegations, delegations, has_delegations, list_delegations};
pub use delegation::replay::{ReplayJournal, ReplayTarget, StoredRecord, replay_target};
pub use dfs_core::model::{ExpireSession, ForgetLocks, ForgetSessions};
pub use feed::expiry::{ExpireFeeds, due_feed_expiries};
pub use feed::moved::list_moved_files;
pub use feed::reader::{read_audit_feed, read_feed};
pub use feed::watch::{RenewWatch, list_watches};
pub use feed::writer::tracked_open_files;
pub use identity::access_key::{AddAccessKey, access_key, lacks_key_secret};
pub use identity::access_key_request::{
    export_key_secret, imported_key, list_access_keys, seal_access_key,
};
pub use identity::admission::{
    PresentedKey, PublicKeyVerdict, RecordKeyUse, RecordRootKey, admission_waits, check_raft_peer,
    judge_public_key, plan_superseded_key,
};
pub use identity::console::{CloseConsoleSession, OpenConsoleSession, SessionBasis};
pub use identity::credential::list_credentials;
pub use identity::expiry::{ExpiryScan, RecordExpiry, is_expiry_new, scan_expiries};
pub use identity::grant::find_principal;
pub use identity::group_map::{ProviderChange, UnmappedMembers, unmapped_members};
pub use identity::holder::{CheckedRevokeKey, holders, renewable_holder};
pub use identity::host::{
    Enrol, Enrolment, RecordHolder, host_description, host_names, host_of, lacks_enrolment,
    nodes_of_host, nodes_without_host, roster,
};
pub use identity::invitation::{AddInvitation, invitations, valid_invitation};
pub use identity::issuer::{is_replaced, issuer_certificate, issuers, signing_issuer};
pub use identity::lapse::{ExpireCredentials, pausing_users};
pub use identity::mistake::{check_membership, check_new_user};
pub use identity::provider::{
    check_provider, list_providers, open_client_secret, provider, providers, seal_client_secret,
};
pub use identity::share_link::{AddShareLink, list_share_links, open_share_link, show_share_link};
pub use identity::sign_in::RecordSignIn;
pub use identity::signer::{
    authenticate, check_expiry, fetch_access_key, issue_temporary_key, sign_multipart,
};
pub use identity::user::{list_users, show_user, who_am_i};
pub use inode::content::{VisibleChunk, VisibleChunks};
pub use inode::overdraft::{SetOverdraftLimit, SpaceReports, plan_overdraft_limit};
pub use inode::reclaimable::reclaimable_bytes;
pub use log::batch::CheckedBatch;
pub use log::command::{Command, LogCommand, Outcome, Proposal, Tick};
pub use log::digest::extend_digest;
pub use log::entry::{AppliedEntry, Entry, apply};
pub use log::setting_edit::check_setting_edit;
pub use mirror::directory::{list_deleted_settings, list_marked_copies};
pub use mirror::key::{check_mirror_key, is_open_to_mirrors};
pub use mirror::revoked_access::{RevokedAccessScan, scan_revoked_access};
pub use mirror::setup_query::{describe_setup, show_recorded_setup};
pub use mirror::status::{accept_mirror_report, all_mirrors, show_mirror, trace_inode};
pub use mirror::writer::{mirrors_above, stored_writers};
pub use notification::delivery::{
    Delivered, DeliveryPage, ObjectNotice, RecordDelivery, delivery_cursors, next_delivery,
};
pub use notification::rule::show_notifications;
pub use notification::target::{OpenTarget, list_targets, open_targets, seal_target, targets};
pub use query::effective::show_sharing;
pub use query::effective::{
    list_access, list_grants, show_access, show_grants, show_public_rights,
};
pub use query::entry::{find_entry, list_extents, open_entry, show_class, show_replication, stat};
pub use query::health::{assess_copies, count_copies, degraded_files, events};
pub use query::listing::{list, list_deleted, list_level, list_uploads};
pub use query::location::{locate, locate_blobs, permit_read};
pub use query::lock::{
    cached_claims, cached_conflicts, explain_conflict, find_conflict, find_unchanged,
    find_unlinked, list_claims, list_sessions, session_lease, test_lock,
};
pub use query::lost_files::find_lost_files;
pub use query::name_lock::{claimed_files, find_name_locks, forfeited_name_locks};
pub use query::object::{list_multiparts, list_objects, list_parts, list_versions, open_object};
pub use query::outer_links::list_outer_links;
pub use query::past::{list_in_snapshot, open_in_snapshot};
pub use query::upload::{
    allocation_state, check_upload, creation_state, locate_upload, needs_other_copies,
    preparation_state, resumption_state, shares_too_few_copies,
};
pub use query::usage::{check_usage, list_quotas, list_usage, show_usage, write_limits};
pub use read_lease::candidate::{
    CandidateMode, LeaseCandidate, LeasedResult, describe_items, read_leased,
};
pub use read_lease::change::apply_tracked;
pub use read_lease::conflict::{MountOrigin, delegation_conflicts, entry_conflicts};
pub use read_lease::invalidation::{AppliedChange, Invalidation, LeasePath, ReadSet};
pub use read_lease::read_set::TrackedView;
pub use record::{
    Caller, Closing, DelegatedJournal, DelegationRecord, HistoryProgress, JournalNode,
    JournalPhase, JournalRecord, NodeRecord, PlacedNode, ProviderRecord, ReservedIds, TrashKey,
};
pub use record::{DeliveryCursor, TargetRecord};
pub use reference::abandon::AbandonReference;
pub use reference::query::{find_references, list_kept_blobs, list_references, locate_open_blob};
pub use replica::census::{AdvanceCensus, CensusView};
pub use replica::coding::survey_coding;
pub use replica::copies::{KnownChunk, KnownPage, known_chunks};
pub use replica::copy_count::LiveNodes;
pub use replica::group_facts::{chunk_facts, group_facts};
pub use replica::inventory::{check_inventory, check_writes};
pub use replica::receipt::{RecordReceipts, find_receipts, receipts};
pub use replica::search::{convertible_groups, movable_groups};
pub use replica::surplus::{OtherCopies, UncountCopies};
pub use session::cached::{CachedClaim, cached_claim};
pub use session::expired::abandoned_sessions;
pub use session::lifetime::all_sessions;
pub use session::name::name_locks;
pub use snapshot::checkpoint::RecordCheckpointRead;
pub use snapshot::query::{diff_snapshots, list_roots, list_snapshots};
pub use snapshot::schedule::{RunSchedule, due_schedules, late_schedules};
pub use table::{
    Changes, DamagedRecord, MetadataError, Pairs, ReadScope, StateError, StateOverlay, StateReader,
    is_empty_range,
};
pub use tree::path::ancestors_of;
pub use tree::usage::{WriteLimits, root_quota, wasteful_files};
pub use upkeep::early_freeing::{EarlyFreeing, plan_early_freeing};
pub use upkeep::lost_claim::{ClaimPass, TakeClaims};
pub use upkeep::reclaim::{ReclaimSpace, can_reclaim, expired_uploads};
pub use upkeep::recovery::{self, DiscardChunks};
pub use upkeep::revocation::RecordRevocations;
pub use upkeep::scan::{RecordScan, stored_scan};

/// The state key of the record that holds the cluster's secrets.
///
/// The keys of storage nodes and users are derived from these secrets. Backups omit this record.
pub const SECRET_KEY: [u8; 1] = [state::SECRETS.number()];
