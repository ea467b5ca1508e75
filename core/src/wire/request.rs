//! All requests between clients and nodes, in one table.
//!
//! A row has the number of the request within its service, the name of the request in logs and
//! metrics, its type, the type of its reply, the roles that can send the request, and the
//! [`Requirement`] for a client. Numbers are part of the wire format and are never reused. An
//! `Admin` can also send what a `Client` can. A `Host` is an observer, and has the rights of an
//! administrator for its own nodes.
//!
//! The requests of the Raft protocol are declared next to the Raft engine, which owns their types.
//! They use the same macro.

use super::Service;
use super::chunk::*;
use super::membership::*;
use super::metadata::*;
use crate::id::{HolderId, InodeId, KeyId, NodeId, Role, SessionId};
use crate::settings::ClusterSettings;
use crate::time::ClusterTime;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

crate::requests! {
    /// Requests about files, directories and the cluster.
    ///
    /// Every metadata node serves `who_leads` and `forward_request`. The leader serves all others.
    /// A forwarded request gets its usual reply.
    pub NAMESPACE: Namespace {
        1  create_blob      CreateBlob               => CreatedBlob       [Client, Metadata, Gateway] Write;
        2  allocate_group   AllocateGroup            => GroupPlacement    [Client, Metadata, Gateway] Write;
        3  commit           Once<Commit>             => Committed         [Client, Metadata, Gateway] Write;
        4  stat_file        StatFile                 => FileInfo          [Client, Metadata] Lookup;
        5  list_files       ListFiles                => EntryPage         [Client, Metadata] List;
        6  locate_groups    LocateGroups             => GroupPage         [Client, Metadata, Gateway] Read;
        7  delete_file      Once<DeleteFile>         => FileInfo          [Client, Metadata] Write;
        8  who_leads        WhoLeads                 => Leadership        [Client, Metadata, Storage, Gateway, Host, Joiner] Role;
        9  list_nodes       ListNodes                => NodePage          [Client, Metadata, Host] Observer;
        10 cluster_status   ClusterStatus            => ClusterSummary    [Client, Metadata, Host] Observer;
        11 move_name        Once<MoveName>           => MovedName         [Client, Metadata] Write;
        12 show_settings    ShowSettings             => ClusterSettings   [Client, Metadata, Gateway, Host] User;
        13 change_settings  Once<ChangeSettings>     => ClusterSettings   [Admin, Metadata]  Admin;
        14 resume_upload    ResumeUpload             => FoundUpload       [Client, Metadata] Write;
        15 locate_upload    LocateUpload             => UploadPage        [Client, Metadata] Write;
        16 list_level       ListLevel                => EntryPage         [Client, Metadata] List;
        17 list_uploads     ListUploads              => UploadList        [Client, Metadata] List;
        18 node_history     NodeHistory              => NodeHealthHistory [Client, Metadata] Observer;
        19 show_time        ShowTime                 => ClusterTime       [Client, Metadata, Gateway, Host] User;
        20 add_node         Once<AddMetadataNode>    => ()                [Admin, Metadata, Host] Admin;
        21 remove_node      Once<RemoveMetadataNode> => ()                [Admin, Metadata, Host] Admin;
        22 forward_request  ForwardRequest           => ()                [Client, Gateway, Host, Joiner] Role;
        23 serve_forwarded  ServeForwarded           => ()                [Metadata]         Role;
        24 read_backup      ReadBackup               => BackupPage        [Admin, Metadata, Storage] Role;
        25 make_directory   Once<MakeDirectory>      => DirectoryInfo     [Client, Metadata] Write;
        26 remove_directory Once<RemoveDirectory>    => ()                [Client, Metadata] Write;
        27 make_link        Once<MakeLink>           => ListEntry         [Client, Metadata] Write;
        28 list_extents     ListExtents              => ExtentList        [Client, Metadata, Gateway] Read;
        29 list_deleted     ListDeleted              => DeletedPage       [Client, Metadata] List;
        30 delete_files     Once<DeleteFiles>        => Vec<bool>         [Client, Metadata] Write;
        31 prepare_blob     PrepareBlob              => PreparedBlob      [Client, Metadata, Gateway] Write;
        32 reserve_inodes   Once<ReserveInodes>      => Range<InodeId>    [Client, Metadata] User;
        33 set_node_mode    Once<SetNodeMode>        => ()                [Admin, Metadata, Host] Admin;
        34 count_copies     CountCopies              => CountedCopies     [Client, Metadata, Host] Observer;
        35 open_entry       OpenEntry                => OpenedEntry       [Client, Metadata] Lookup;
        36 set_replication  Once<SetReplication>     => Replication       [Client, Metadata] Manage;
        37 show_replication ShowReplication          => Replication       [Client, Metadata] Lookup;
        38 list_events      ListEvents               => Vec<(u64, Event)> [Client, Metadata] Observer;
        39 find_receipts    FindReceipts             => FoundReceipts     [Client, Metadata] Observer;
        40 explain_chunks   ExplainChunks            => ExplainedChunks   [Client, Metadata] Observer;
        41 find_entry       FindEntry                => FoundEntry        [Client, Metadata] Lookup;
        42 set_attributes   Once<SetAttributes>      => ListEntry         [Client, Metadata] Write;
        43 discard_unknown  DiscardUnknown           => ()                [Admin, Metadata]  Admin;
        44 purge            Once<Purge>              => Purged            [Client, Metadata] Manage;
        45 exchange_names   Once<ExchangeNames>      => [ListEntry; 2]    [Client, Metadata] Write;
        46 open_session     Once<OpenSession>        => SessionId         [Client, Metadata] User;
        47 renew_session    RenewSession             => Duration          [Client, Metadata] User;
        48 end_session      EndSession               => ()                [Client, Metadata] User;
        49 set_claim        SetClaim                 => ClaimOutcome      [Client, Metadata] Read;
        50 find_conflict    FindConflict             => Option<Lock>      [Client, Metadata] Read;
        51 find_unlinked    FindUnlinked             => Vec<InodeId>      [Client, Metadata] Lookup;
        52 list_sessions    ListSessions             => Vec<SessionInfo>  [Client, Metadata] User;
        53 list_claims      ListClaims               => Vec<ClaimInfo>    [Client, Metadata] User;
        54 list_degraded    ListDegradedFiles        => DegradedFiles     [Client, Metadata] Observer;
        55 add_user         Once<AddUser>            => ()                [Admin, Metadata]  Admin;
        56 remove_user      Once<RemoveUser>         => ()                [Admin, Metadata]  Admin;
        57 set_membership   Once<SetMembership>      => Vec<String>       [Admin, Metadata]  Admin;
        58 change_grant     Once<ChangeGrant>        => ChangedGrant      [Client, Metadata] Manage;
        59 who_am_i         WhoAmI                   => CallerInfo        [Client, Metadata] User;
        60 show_user        ShowUser                 => UserInfo          [Admin, Metadata]  Admin;
        61 list_users       ListUsers                => Vec<UserInfo>     [Admin, Metadata]  Admin;
        62 list_grants      ListGrants               => Vec<Grant>        [Client, Metadata] User;
        63 show_grants      ShowGrants               => Vec<Grant>        [Client, Metadata] Lookup;
        64 revoke_key       Once<RevokeKey>          => bool              [Admin]            Admin;
        65 list_revocations ListRevocations          => Vec<Revoked>      [Admin, Metadata]  Admin;
        66 set_quota        Once<SetQuota>           => Quota             [Client, Metadata] Manage;
        67 show_usage       ShowUsage                => TargetUsage       [Client, Metadata] List;
        68 list_usage       ListUsage                => UsagePage         [Client, Metadata] List;
        69 list_quotas      ListQuotas               => QuotaPage         [Client, Metadata] User;
        70 show_space       ShowSpace                => Space             [Client, Metadata] User;
        71 abort_upload     AbortUpload              => bool              [Client, Metadata, Gateway] Write;
        72 check_usage      CheckUsage               => CheckedUsage      [Admin, Metadata]  Admin;
        73 serve_signed     ServeSigned              => ()                [Gateway]          Role;
        74 create_access_key Once<CreateAccessKey>   => AccessKey         [Client, Metadata] User;
        75 revoke_access_key Once<RevokeAccessKey>   => AccessKeyInfo     [Client, Metadata] User;
        76 list_access_keys ListAccessKeys           => Vec<AccessKeyInfo> [Client, Metadata] User;
        77 fetch_access_key FetchAccessKey           => AccessKey         [Gateway]          Role;
        78 export_key_secret ExportKeySecret         => KeySecret         [Admin]            Admin;
        79 import_key_secret Once<ImportKeySecret>   => ()                [Admin]            Admin;
        80 set_bucket_limit Once<SetBucketLimit>     => ()                [Admin, Metadata]  Admin;
        81 create_bucket    Once<CreateBucket>       => BucketInfo        [Client, Metadata, Gateway] User;
        82 remove_bucket    Once<RemoveBucket>       => ()                [Client, Metadata, Gateway] Manage;
        83 change_bucket    Once<ChangeBucket>       => ChangedGrants     [Client, Metadata, Gateway] Manage;
        84 find_bucket      FindBucket               => FoundBucket       [Client, Metadata, Gateway] Lookup;
        85 show_bucket      ShowBucket               => BucketDetails     [Client, Metadata, Gateway] Manage;
        86 list_buckets     ListBuckets              => Vec<BucketInfo>   [Client, Metadata, Gateway] User;
        87 open_object      OpenObject               => OpenedObject      [Client, Metadata, Gateway] Read;
        88 list_objects     ListObjects              => KeyPage<ObjectSummary> [Client, Metadata, Gateway] List;
        89 list_versions    ListVersions             => KeyPage<ObjectSummary> [Client, Metadata, Gateway] List;
        90 put_directory    Once<PutDirectory>       => StoredObject      [Client, Metadata, Gateway] Write;
        91 delete_objects   Once<DeleteObjects>      => Vec<DeletionResult> [Client, Metadata, Gateway] Write;
        92 change_object    Once<ChangeObject>       => Option<ObjectVersion> [Client, Metadata, Gateway] Write;
        93 create_multipart Once<CreateMultipart>    => MultipartId       [Client, Metadata, Gateway] Write;
        94 complete_multipart Once<CompleteMultipart> => StoredObject     [Client, Metadata, Gateway] Write;
        95 abort_multipart  Once<AbortMultipart>     => ()                [Client, Metadata, Gateway] Write;
        96 list_multiparts  ListMultiparts           => KeyPage<MultipartInfo> [Client, Metadata, Gateway] List;
        97 list_parts       ListParts                => PartPage          [Client, Metadata, Gateway] Write;
        98 take_snapshot    TakeSnapshot             => bool              [Admin, Metadata]  Admin;
        99 raise_level      Once<RaiseLevel>         => bool              [Admin, Metadata]  Admin;
        100 invite          Invite                   => CertificateChain  [Admin]            Admin;
        101 list_invitations ListInvitations         => Vec<InvitationInfo> [Admin]          Admin;
        102 revoke_invitation RevokeInvitation       => bool              [Admin]            Admin;
        103 join            Join                     => Joined            [Joiner, Host]     Role;
        104 probe_ports     ProbePorts               => ProbedPorts       [Joiner, Host, Client] Role;
        105 renew_certificate RenewCertificate       => CertificateChain  [Joiner]           Role;
        106 set_issuer      Once<SetIssuer>          => ()                [Admin]            Admin;
        107 list_issuers    ListIssuers              => Vec<IssuerInfo>   [Admin]            Admin;
        108 list_holders    ListHolders              => Vec<(KeyId, KeyHolder)> [Admin]      Admin;
        109 remove_host     Once<RemoveHost>         => ()                [Admin, Host]      Admin;
        110 revoke_issuers  RevokeIssuers            => Vec<KeyId>        [Admin]            Admin;
        // `set_note` exists only to test upgrades. Released builds contain it, so its number must
        // not be reused.
        111 set_note        Once<SetNote>            => u64               [Admin, Metadata]  Admin;
        112 list_keepers    ListReferences           => ReferencePage     [Client, Metadata] List;
        113 list_kept_blobs ListKeptBlobs            => KeptBlobs         [Client, Metadata] Read;
        114 locate_open_blob LocateOpenBlob          => GroupPage         [Client, Metadata] Read;
        115 find_keepers    FindReferences           => Vec<BlobReference> [Client, Metadata] Observer;
        116 set_keeper_copies Once<SetReferenceCopies> => Replication     [Client, Metadata] Manage;
        117 give_up         Once<GiveUp>             => ReferenceFate     [Admin, Metadata]  Admin;
        118 serve_awaited   ServeAwaited             => ()                [Gateway]          Role;
        119 list_credentials ListCredentials         => Vec<CredentialInfo> [Admin]          Admin;
        120 show_admission  ShowAdmission            => AdmissionWaits    [Admin]            Admin;
        121 admit_key       Once<AdmitKey>           => bool              [Admin]            Admin;
        122 skip_revocation_lists SkipRevocationLists => ()               [Admin]            Admin;
        123 set_key_host    SetKeyHost               => ()                [Client]           Role;
        124 find_unchanged  FindUnchanged            => Vec<InodeId>      [Client, Metadata] Read;
        125 change_owner    Once<ChangeOwner>        => ListEntry         [Client, Metadata] Write;
        126 excuse_members  ExcuseMembers            => Vec<NodeId>       [Admin, Metadata]  Admin;
        127 report_host     ReportHost               => Vec<NodeId>       [Host]             Role;
        128 set_up_user     Once<SetUpUser>          => ()                [Admin, Metadata] Admin;
        129 change_user     Once<ChangeUser>         => ChangedUser       [Admin, Metadata] Admin;
        130 set_bucket_owner Once<SetBucketOwner>     => BucketInfo        [Admin, Metadata] Admin;
        131 resume_session  ResumeSession            => ()                [Client, Metadata] User;
        132 prepare_snapshots PrepareSnapshots       => RootReadiness     [Client, Metadata] Manage;
        133 create_snapshot Once<CreateSnapshot>     => SnapshotInfo      [Client, Metadata] Manage;
        134 change_snapshot Once<ChangeSnapshot>     => ()                [Client, Metadata] Manage;
        135 set_snapshot_schedule Once<SetSnapshotSchedule> => ()         [Admin, Metadata]  Admin;
        136 list_roots      ListRoots                => RootPage          [Client, Metadata] User;
        137 list_snapshots  ListSnapshots            => Vec<SnapshotInfo> [Client, Metadata] Lookup;
        138 diff_snapshots  DiffSnapshots            => DiffPage          [Client, Metadata] List;
        139 open_in_snapshot OpenInSnapshot          => OpenedEntry       [Client, Metadata] Lookup;
        140 list_in_snapshot ListInSnapshot          => EntryPage         [Client, Metadata] List;
        141 prepare_blobs   PrepareBlobs             => Vec<PreparedBlob> [Client, Metadata, Gateway] Write;
        142 change_mirror   Once<ChangeMirror>       => ()                [Admin, Metadata]  Admin;
        143 show_mirror     ShowMirror               => MirrorStatus      [Client, Metadata] List;
        144 take_mirror_snapshot Once<TakeMirrorSnapshot> => MirrorGoal   [Client, Metadata] Read;
        145 advance_mirror  Once<AdvanceMirror>      => ()                [Client, Metadata] Write;
        146 set_mirrored_facts Once<SetMirroredFacts> => ()               [Client, Metadata] Write;
        147 trace_inode     TraceInode               => Option<TracedInode> [Client, Metadata] Read;
        148 report_mirror   ReportMirror             => MirrorStatus      [Client, Metadata] Write;
        149 survey_coding   SurveyCoding             => CodingSurvey      [Client, Metadata] Observer;
        150 map_upload      Once<MapUpload>          => ()                [Client, Metadata, Gateway] Write;
        151 report_overload ReportOverload           => ()                [Gateway]          Role;
        152 start_leases    StartLeases              => Option<HolderId>  [Client, Metadata] User;
        153 renew_leases    RenewLeases              => LeaseRenewal      [Client, Metadata] User;
        154 end_leases      EndLeases                => ()                [Client, Metadata] User;
        155 read_leased     ReadLeased               => LeasedRead        [Client, Metadata] Lookup;
        156 serve_holder    ServeHolder              => HolderReply       [Client, Metadata] User;
        157 locate_blobs    LocateBlobs              => Vec<LocatedBlob>  [Client, Metadata] Read;
        158 change_batch    ChangeBatch              => BatchResult       [Client, Metadata] Write;
        159 list_delegations ListDelegations         => Vec<DelegationInfo> [Client, Metadata] User;
        160 report_stopped_queue Once<ReportStoppedQueue> => ()           [Client, Metadata] User;
        161 cache_claim     CacheClaim               => ClaimOutcome      [Client, Metadata] Read;
        162 drop_unused_claims DropUnusedClaims      => ()                [Client, Metadata] User;
        163 assess_copies   AssessCopies             => AssessedCopies    [Client, Metadata, Host] Observer;
        164 record_mirror_copy Once<RecordMirrorCopy> => ()               [Client, Metadata] Read;
        165 record_originals Once<RecordOriginals>   => ()                [Client, Metadata] Write;
        166 list_marked_copies ListMarkedCopies      => MarkedCopies      [Client, Metadata] List;
        167 list_deleted_settings ListDeletedSettings => Vec<DeletedSettings> [Admin, Metadata] Admin;
        168 report_writes   ReportWrites             => bool              [Client, Metadata] User;
        169 list_writers    ListWriters              => SourceWriters     [Client, Metadata] List;
        170 describe_setup  DescribeSetup            => SetupPage         [Client, Metadata] Read;
        171 show_recorded_setup ShowRecordedSetup    => RecordedPage      [Client, Metadata] Write;
        172 record_setup    Once<RecordSetup>        => ()                [Client, Metadata] Write;
        173 record_prepared Once<RecordPrepared>     => ()                [Admin, Metadata]  Admin;
        174 list_gateways   ListGateways             => Vec<SocketAddr>   [Client, Metadata] User;
        175 clear_home      Once<ClearHome>          => ()                [Admin, Metadata]  Admin;
    }

    /// Registrations, heartbeats and inventories of storage nodes. The metadata leader serves them.
    pub MEMBERSHIP: Membership {
        1  register           Register          => Registered        [Storage] Role;
        2  heartbeat          Heartbeat         => HeartbeatReply    [Storage] Role;
        3  check_inventory    CheckInventory    => CheckedInventory  [Storage] Role;
        4  drop_copies        DropCopies        => DroppedCopies     [Storage] Role;
        5  fetch_revocations  FetchRevocations  => SignedRevocations [Storage] Role;
        6  return_revocations ReturnRevocations => ()                [Storage] Role;
        7  check_writes       CheckWrites       => CheckedWrites     [Storage] Role;
        8  report_revocations ReportRevocations => ()                [Storage] Role;
        9  extended_heartbeat ExtendedHeartbeat => HeartbeatReply    [Storage] Role;
    }

    /// Requests to read, write, list and check chunks. Storage nodes serve them.
    pub CHUNKS: Chunks {
        1  write_chunk     WriteChunk     => WriteReply        [Client, Gateway] Token;
        2  read_chunk      ReadChunk      => ReadAnswer        [Client, Gateway, Storage] Token;
        3  held_chunks     HeldChunks     => HeldChunkList     [Client] Token;
        4  check_copies    CheckCopies    => CheckedCopies     [Client] Token;
    }

    /// Requests to store replicas of chunks. Storage nodes serve them for other storage nodes.
    pub REPLICAS: Replicas {
        1  write_replica   WriteReplica   => ReplicaWritten    [Storage] Token;
    }

    /// Requests for information about a node. Every node serves them.
    pub NODE: Node {
        1  describe_node   DescribeNode   => NodeDescription   [Metadata, Storage, Client, Host, Joiner] Role;
    }
}

/// A request to a service of a node. The node sends a reply or a refusal.
pub trait Request: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The service that handles the request.
    const SERVICE: Service;
    /// The number of the request within its service.
    const METHOD: u8;
    /// The version of the request's format. A changed message gets a new version.
    const VERSION: u8 = 1;
    /// The type of the reply to the request.
    type Reply: Serialize + DeserializeOwned + Send + 'static;
}

/// The table of all requests of one service.
#[derive(Clone, Copy, Debug)]
pub struct RequestTable {
    /// The service that handles the requests.
    pub service: Service,
    /// The requests of the service.
    pub rows: &'static [RequestRow],
}

/// Describes one request of a service.
#[derive(Clone, Copy, Debug)]
pub struct RequestRow {
    /// The number of the request within its service.
    pub method: u8,
    /// The name of the request in logs and metrics.
    pub name: &'static str,
    /// The roles (client, metadata node, storage node) that can send the request.
    pub roles: &'static [Role],
    /// The permission that a client needs in addition to its role.
    pub requirement: Requirement,
}

/// The permission that a client needs for a request.
///
/// Administrators and metadata nodes meet every requirement except a token.
/// [`Access`](crate::meta::Access) decides on which directory a right is needed, and whether the
/// request needs a second right.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requirement {
    /// One of the roles in [`RequestRow::roles`] is enough.
    Role,
    /// A [token](crate::token) issued by the metadata leader.
    Token,
    /// Any user can send the request, because it does not affect other users.
    User,
    /// Any right on the file or directory.
    Lookup,
    /// The right `list`.
    List,
    /// The right `read`.
    Read,
    /// The right `write`.
    Write,
    /// The right `manage`.
    Manage,
    /// Membership of the group `observers`.
    Observer,
    /// The role `admin`.
    Admin,
}

/// The kinds of namespace requests for which an S3 user has separate shares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestClass {
    /// Lists or deletes many names, so it costs as much as hundreds of other requests.
    Bulk,
    /// Changes something, or belongs to an upload. It can wait for free space.
    Write,
    /// Any other request.
    Read,
}

impl RequestClass {
    /// Returns the class of the namespace request with this number.
    #[must_use]
    pub fn of(method: u8) -> RequestClass {
        let bulk_methods = [ListBuckets::METHOD, ListParts::METHOD, Once::<DeleteObjects>::METHOD];

        match NAMESPACE.requirement(method) {
            _ if bulk_methods.contains(&method) => RequestClass::Bulk,
            Some(Requirement::List) => RequestClass::Bulk,
            Some(Requirement::Write | Requirement::Manage) => RequestClass::Write,
            _ => RequestClass::Read,
        }
    }
}

impl RequestTable {
    /// Returns the name of the request with this number.
    ///
    /// All unknown numbers are named `other`, so that a sender cannot create new labels in logs and
    /// metrics.
    #[must_use]
    pub fn name(&self, method: u8) -> &'static str {
        self.rows.iter().find(|row| row.method == method).map_or("other", |row| row.name)
    }

    /// Returns the requirement of the request with this number, or `None` if the number is unknown.
    #[must_use]
    pub fn requirement(&self, method: u8) -> Option<Requirement> {
        self.rows.iter().find(|row| row.method == method).map(|row| row.requirement)
    }

    /// Returns true if a client or node of this role can send the request with this number.
    ///
    /// An unknown number is allowed for every role that can send any request of the service. Other
    /// roles cannot find out which requests exist.
    #[must_use]
    pub fn permits(&self, role: Role, method: u8) -> bool {
        let allows_role = |row: &RequestRow| {
            row.roles.contains(&role) || (role == Role::Admin && row.roles.contains(&Role::Client))
        };

        match self.rows.iter().find(|row| row.method == method) {
            Some(row) => allows_role(row),
            None => self.rows.iter().any(allows_role),
        }
    }
}

/// Declares the requests of services.
///
/// Creates a [`RequestTable`] for each service, and implements [`Request`] for each request type.
///
/// The code does not compile if two requests of a service have the same number, or if a row has no
/// requirement.
#[macro_export]
macro_rules! requests {
    ($($(#[$doc:meta])* $visibility:vis $table:ident: $service:ident {
        $($method:literal $name:ident $request:ty => $reply:ty [$($role:ident),+] $requirement:ident;)+
    })+) => {$(
        $(#[$doc])*
        $visibility const $table: &$crate::wire::RequestTable = &$crate::wire::RequestTable {
            service: $crate::wire::Service::$service,
            rows: &[$($crate::wire::RequestRow {
                method: $method,
                name: stringify!($name),
                roles: &[$($crate::id::Role::$role),+],
                requirement: $crate::wire::Requirement::$requirement,
            }),+],
        };

        $(impl $crate::wire::Request for $request {
            const SERVICE: $crate::wire::Service = $crate::wire::Service::$service;
            const METHOD: u8 = $method;
            type Reply = $reply;
        })+

        const _: () = {
            #[allow(dead_code, non_camel_case_types, reason = "two variants with the same number are a compile error")]
            #[repr(u8)]
            enum DistinctNumbers { $($name = $method),+ }
        };
    )+};
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An unknown request is named `other`, and permitted to every role that uses its service.
    #[test]
    fn an_unknown_request_is_permitted_to_the_users_of_its_service_and_has_no_name_of_its_own() {
        // No request has the number 250. Metadata nodes do not use the chunk service.
        assert_eq!((CHUNKS.name(ReadChunk::METHOD), CHUNKS.name(250)), ("read_chunk", "other"));
        assert_eq!(
            [Role::Client, Role::Storage, Role::Metadata].map(|role| CHUNKS.permits(role, 250)),
            [true, true, false]
        );
        assert!(!MEMBERSHIP.permits(Role::Client, Register::METHOD));
    }
}
