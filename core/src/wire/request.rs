//! All requests between clients and nodes, in one table.
//!
//! A row has the number of the request within its service, the name of the request in logs and
//! metrics, its type, the type of its reply, the roles that can send the request, and the
//! [`Requirement`] for a client. Numbers are part of the wire format, so a released one stays. An
//! `Admin` can also send what a `Client` can. A `Host` is an observer, and has the rights of an
//! administrator for its own nodes.
//!
//! The requests of the Raft protocol are declared next to the Raft engine, which owns their types.
//! They use the same macro.

use super::Service;
use super::chunk::*;
use super::journal::*;
use super::membership::*;
use super::metadata::*;
use crate::model::{AbandonJournal, EndJournal, Replayed};
use crate::placement::class::ClassPreference;
use crate::settings::ClusterSettings;
use crate::types::id::{HolderId, InodeId, KeyId, NodeId, Role, SessionId};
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
        // Files and directories.
        1   create_blob           CreateBlob                => CreatedBlob [Client, Metadata, Gateway] Write;
        2   allocate_group        AllocateGroup             => GroupPlacement [Client, Metadata, Gateway] Write;
        3   commit                Once<Commit>              => Committed [Client, Metadata, Gateway] Write;
        4   prepare_blob          PrepareBlob               => Vec<PreparedBlob> [Client, Metadata, Gateway] Write;
        5   resume_upload         ResumeUpload              => FoundUpload [Client, Metadata] Write;
        6   locate_upload         LocateUpload              => UploadPage [Client, Metadata] Write;
        7   map_upload            Once<MapUpload>           => () [Client, Metadata, Gateway] Write;
        8   abort_upload          AbortUpload               => bool [Client, Metadata, Gateway] Write;
        9   locate_blobs          LocateBlobs               => Vec<LocatedBlob> [Client, Metadata] Read;
        10  locate_groups         LocateGroups              => GroupPage [Client, Metadata, Gateway] Read;
        11  open_entry            OpenEntry                 => OpenedEntry [Client, Metadata] Lookup;
        12  stat_file             StatFile                  => FileInfo [Client, Metadata] Lookup;
        13  find_entry            FindEntry                 => FoundEntry [Client, Metadata] Lookup;
        14  list_files            ListFiles                 => EntryPage [Client, Metadata] List;
        15  list_level            ListLevel                 => EntryPage [Client, Metadata] List;
        16  list_uploads          ListUploads               => UploadList [Client, Metadata] List;
        17  list_extents          ListExtents               => ExtentList [Client, Metadata, Gateway] Read;
        18  list_deleted          ListDeleted               => DeletedPage [Client, Metadata] List;
        19  delete_file           Once<DeleteFile>          => FileInfo [Client, Metadata] Write;
        20  delete_files          Once<DeleteFiles>         => Vec<bool> [Client, Metadata] Write;
        21  move_name             Once<MoveName>            => MovedName [Client, Metadata] Write;
        22  exchange_names        Once<ExchangeNames>       => [ListEntry; 2] [Client, Metadata] Write;
        23  make_directory        Once<MakeDirectory>       => DirectoryInfo [Client, Metadata] Write;
        24  remove_directory      Once<RemoveDirectory>     => () [Client, Metadata] Write;
        25  make_link             Once<MakeLink>            => ListEntry [Client, Metadata] Write;
        26  reserve_inodes        Once<ReserveInodes>       => Range<InodeId> [Client, Metadata] User;
        27  set_attributes        Once<SetAttributes>       => ListEntry [Client, Metadata] Write;
        28  purge                 Once<Purge>               => Purged [Client, Metadata] Manage;

        // Snapshots.
        29  prepare_snapshots     PrepareSnapshots          => RootReadiness [Client, Metadata] Manage;
        30  create_snapshot       Once<CreateSnapshot>      => SnapshotInfo [Client, Metadata] Manage;
        245 import_snapshot       Once<ImportSnapshot>      => SnapshotInfo [Admin, Metadata] Admin;
        31  change_snapshot       Once<ChangeSnapshot>      => () [Client, Metadata] Manage;
        32  set_snapshot_schedule Once<SetSnapshotSchedule> => () [Admin, Metadata] Admin;
        33  list_roots            ListRoots                 => RootPage [Client, Metadata] User;
        34  list_snapshots        ListSnapshots             => Vec<SnapshotInfo> [Client, Metadata] Lookup;
        35  diff_snapshots        DiffSnapshots             => DiffPage [Client, Metadata] List;
        36  open_in_snapshot      OpenInSnapshot            => OpenedEntry [Client, Metadata] Lookup;
        37  list_in_snapshot      ListInSnapshot            => EntryPage [Client, Metadata] List;

        // Mirrors.
        38  report_writes         ReportWrites              => bool [Client, Metadata] User;
        39  list_writers          ListWriters               => SourceWriters [Client, Metadata] List;
        40  change_mirror         Once<ChangeMirror>        => () [Admin, Metadata] Admin;
        41  show_mirror           ShowMirror                => MirrorStatus [Client, Metadata] List;
        42  report_mirror         ReportMirror              => MirrorStatus [Client, Metadata] Write;
        43  record_mirror_copy    Once<RecordMirrorCopy>    => () [Client, Metadata] Read;
        44  take_mirror_snapshot  Once<TakeMirrorSnapshot>  => MirrorGoal [Client, Metadata] Read;
        45  advance_mirror        Once<AdvanceMirror>       => () [Client, Metadata] Write;
        46  set_mirrored_facts    Once<SetMirroredFacts>    => () [Client, Metadata] Write;
        47  describe_setup        DescribeSetup             => SetupPage [Client, Metadata] Read;
        48  show_recorded_setup   ShowRecordedSetup         => RecordedPage [Client, Metadata] Write;
        49  record_setup          Once<RecordSetup>         => () [Client, Metadata] Write;
        50  record_prepared       Once<RecordPrepared>      => () [Admin, Metadata] Admin;
        51  trace_inode           TraceInode                => Option<TracedInode> [Client, Metadata] Read;
        52  record_originals      Once<RecordOriginals>     => () [Client, Metadata] Write;
        53  list_marked_copies    ListMarkedCopies          => MarkedCopies [Client, Metadata] List;
        54  list_deleted_settings ListDeletedSettings       => Vec<DeletedSettings> [Admin, Metadata] Admin;

        // Sessions and locks.
        55  open_session          Once<OpenSession>         => SessionId [Client, Metadata] User;
        56  renew_session         RenewSession              => Duration [Client, Metadata] User;
        57  resume_session        ResumeSession             => () [Client, Metadata] User;
        58  end_session           EndSession                => () [Client, Metadata] User;
        59  cache_claim           CacheClaim                => ClaimOutcome [Client, Metadata] Read;
        60  drop_unused_claims    DropUnusedClaims          => () [Client, Metadata] User;
        61  set_claim             SetClaim                  => ClaimOutcome [Client, Metadata] Read;
        62  find_conflict         FindConflict              => Option<Lock> [Client, Metadata] Read;
        63  find_unlinked         FindUnlinked              => Vec<InodeId> [Client, Metadata] Lookup;
        64  find_unchanged        FindUnchanged             => Vec<InodeId> [Client, Metadata] Read;
        65  list_sessions         ListSessions              => Vec<SessionInfo> [Client, Metadata] User;
        66  list_claims           ListClaims                => Vec<ClaimInfo> [Client, Metadata] User;
        215 lock_name             Once<LockName>            => Option<HeldName> [Client] Write;
        216 find_name_locks       FindNameLocks             => NameLocks [Client] Lookup;

        // Read leases.
        67  start_leases          StartLeases               => Option<HolderId> [Client, Metadata] User;
        68  renew_leases          RenewLeases               => LeaseRenewal [Client, Metadata] User;
        69  end_leases            EndLeases                 => () [Client, Metadata] User;
        70  read_leased           ReadLeased                => LeasedRead [Client, Metadata] Lookup;

        // Delegations.
        71  change_batch          ChangeBatch               => BatchResult [Client, Metadata] Write;
        72  list_delegations      ListDelegations           => Vec<DelegationInfo> [Client, Metadata] User;
        73  report_stopped_queue  Once<ReportStoppedQueue>  => () [Client, Metadata] User;

        // Journals.
        204 open_journal            Once<OpenJournal>           => Option<JournalGrant> [Client, Metadata] Write;
        205 end_journal             EndJournal                  => Option<Replayed>     [Client, Metadata] User;
        206 abandon_journal         Once<AbandonJournal>        => ()                   [Admin, Metadata] Admin;

        // Redundancy, references and space.
        74  set_replication       Once<SetReplication>      => Replication [Client, Metadata] Manage;
        75  set_reference_copies  Once<SetReferenceCopies>  => Replication [Client, Metadata] Manage;
        76  show_replication      ShowReplication           => Replication [Client, Metadata] Lookup;
        77  list_references       ListReferences            => ReferencePage [Client, Metadata] List;
        78  list_kept_blobs       ListKeptBlobs             => KeptBlobs [Client, Metadata] Read;
        79  find_references       FindReferences            => Vec<BlobReference> [Client, Metadata] Observer;
        80  locate_open_blob      LocateOpenBlob            => GroupPage [Client, Metadata] Read;
        81  abandon               Once<Abandon>             => ReferenceFate [Admin, Metadata] Admin;
        82  set_quota             Once<SetQuota>            => Quota [Client, Metadata] Manage;
        83  show_usage            ShowUsage                 => TargetUsage [Client, Metadata] List;
        84  list_usage            ListUsage                 => UsagePage [Client, Metadata] List;
        202 list_outer_links      ListOuterLinks            => OuterLinkPage [Client, Metadata] List;
        85  list_quotas           ListQuotas                => QuotaPage [Client, Metadata] User;
        86  check_usage           CheckUsage                => CheckedUsage [Admin, Metadata] Admin;
        87  show_space            ShowSpace                 => Space [Client, Metadata] User;

        // The cluster.
        88  who_leads             WhoLeads                  => Leadership [Client, Metadata, Storage, Gateway, Host, Joiner] Role;
        89  list_nodes            ListNodes                 => NodePage [Client, Metadata, Host] Observer;
        90  cluster_status        ClusterStatus             => ClusterSummary [Client, Metadata, Host] Observer;
        91  list_gateways         ListGateways              => Vec<SocketAddr> [Client, Metadata] User;
        92  node_history          NodeHistory               => NodeHealthHistory [Client, Metadata] Observer;
        93  show_time             ShowTime                  => ShownTime [Client, Metadata, Gateway, Host] User;
        94  show_settings         ShowSettings              => ClusterSettings [Client, Metadata, Gateway, Host] User;
        95  change_settings       Once<ChangeSettings>      => ClusterSettings [Admin, Metadata] Admin;
        96  list_events           ListEvents                => Vec<(u64, Event)> [Client, Metadata] Observer;
        97  find_changes          FindReceipts              => FoundReceipts [Client, Metadata] Observer;
        98  explain_chunks        ExplainChunks             => ExplainedChunks [Client, Metadata] Observer;
        99  list_degraded         ListDegradedFiles         => DegradedFiles [Client, Metadata] Observer;
        201 find_lost_files       FindLostFiles             => LostFiles [Client, Metadata] Lookup;
        100 count_copies          CountCopies               => CountedCopies [Client, Metadata, Host] Observer;
        101 assess_copies         AssessCopies              => AssessedCopies [Client, Metadata, Host] Observer;
        102 survey_coding         SurveyCoding              => CodingSurvey [Client, Metadata] Observer;
        103 discard_unknown       DiscardUnknown            => DiscardRisks [Admin, Metadata] Admin;
        104 read_backup           ReadBackup                => BackupPage [Admin, Metadata, Storage] Role;
        105 take_snapshot         TakeSnapshot              => bool [Admin, Metadata] Admin;
        106 raise_level           Once<RaiseLevel>          => bool [Admin, Metadata] Admin;
        189 list_narrowings       ListNarrowings            => NarrowingPage [Admin] Admin;
        107 set_node_mode         Once<SetNodeMode>         => () [Admin, Metadata, Host] Admin;
        108 excuse_members        ExcuseMembers             => Vec<NodeId> [Admin, Metadata] Admin;
        109 add_node              Once<AddMetadataNode>     => () [Admin, Metadata, Host] Admin;
        110 remove_node           Once<RemoveMetadataNode>  => () [Admin, Metadata, Host] Admin;

        // Users and grants.
        111 add_user              Once<AddUser>             => () [Admin, Metadata] Admin;
        112 clear_home            Once<ClearHome>           => () [Admin, Metadata] Admin;
        113 change_user           Once<ChangeUser>          => ChangedUser [Admin, Metadata] Admin;
        114 remove_user           Once<RemoveUser>          => () [Admin, Metadata] Admin;
        115 set_membership        Once<SetMembership>       => Vec<String> [Admin, Metadata] Admin;
        116 set_bucket_limit      Once<SetBucketLimit>      => () [Admin, Metadata] Admin;
        117 change_grant          Once<ChangeGrant>         => ChangedGrant [Client, Metadata] Manage;
        118 who_am_i              WhoAmI                    => CallerInfo [Client, Metadata, Gateway] User;
        119 show_user             ShowUser                  => UserInfo [Admin, Metadata] Admin;
        120 list_users            ListUsers                 => Vec<UserInfo> [Admin, Metadata] Admin;
        121 list_grants           ListGrants                => Vec<Grant> [Client, Metadata] User;
        122 show_grants           ShowGrants                => Vec<Grant> [Client, Metadata] Lookup;
        190 list_access           ListAccess                => Vec<EffectiveGrant> [Client, Metadata] User;
        191 show_access           ShowAccess                => AccessPage [Client, Metadata, Gateway] Lookup;

        // Buckets and objects.
        123 create_bucket         Once<CreateBucket>        => BucketInfo [Client, Metadata, Gateway] User;
        124 remove_bucket         Once<RemoveBucket>        => () [Client, Metadata, Gateway] Manage;
        125 set_bucket_owner      Once<SetBucketOwner>      => BucketInfo [Admin, Metadata] Admin;
        126 change_bucket         Once<ChangeBucket>        => ChangedGrants [Client, Metadata, Gateway] Manage;
        193 accept_bucket         AcceptBucket              => Option<String> [Client, Metadata] Lookup;
        194 set_bucket_mode       Once<SetBucketMode>       => () [Client, Metadata] Manage;
        234 import_change         Once<ImportChange>        => Option<ObjectVersion> [Admin, Metadata] Admin;
        242 set_bucket_echo       Once<SetBucketEcho>       => () [Client, Metadata, Gateway] Manage;
        127 find_bucket           FindBucket                => FoundBucket [Client, Metadata, Gateway] Lookup;
        128 show_bucket           ShowBucket                => BucketDetails [Client, Metadata, Gateway] Manage;
        129 list_buckets          ListBuckets               => Vec<BucketInfo> [Client, Metadata, Gateway] User;
        130 open_object           OpenObject                => OpenedObject [Client, Metadata, Gateway] Read;
        131 list_objects          ListObjects               => KeyPage<ObjectSummary> [Client, Metadata, Gateway] List;
        132 list_versions         ListVersions              => KeyPage<ObjectSummary> [Client, Metadata, Gateway] List;
        133 list_multiparts       ListMultiparts            => KeyPage<MultipartInfo> [Client, Metadata, Gateway] List;
        134 list_parts            ListParts                 => PartPage [Client, Metadata, Gateway] Write;
        192 sign_multipart        SignMultipart             => u64 [Gateway] Role;
        135 put_directory         Once<PutDirectory>        => StoredObject [Client, Metadata, Gateway] Write;
        136 create_multipart      Once<CreateMultipart>     => MultipartId [Client, Metadata, Gateway] Write;
        137 delete_objects        Once<DeleteObjects>       => Vec<DeletionResult> [Client, Metadata, Gateway] Write;
        138 change_object         Once<ChangeObject>        => Option<ObjectVersion> [Client, Metadata, Gateway] Write;
        139 complete_multipart    Once<CompleteMultipart>   => StoredObject [Client, Metadata, Gateway] Write;
        140 abort_multipart       Once<AbortMultipart>      => () [Client, Metadata, Gateway] Write;

        // Access keys.
        141 create_access_key     Once<CreateAccessKey>     => AccessKey [Client, Metadata] User;
        142 revoke_access_key     Once<RevokeAccessKey>     => AccessKeyInfo [Client, Metadata] User;
        143 list_access_keys      ListAccessKeys            => Vec<AccessKeyInfo> [Client, Metadata] User;
        144 report_overload       ReportOverload            => () [Gateway] Role;
        145 fetch_access_key      FetchAccessKey            => AccessKey [Gateway] Role;
        146 export_key_secret     ExportKeySecret           => KeySecret [Admin] Admin;
        147 import_key_secret     Once<ImportKeySecret>     => () [Admin] Admin;

        // Machines, certificates and revocations.
        148 invite                Invite                    => CertificateChain [Client] Role;
        149 list_invitations      ListInvitations           => Vec<InvitationInfo> [Admin] Admin;
        150 revoke_invitation     RevokeInvitation          => bool [Admin] Admin;
        151 join                  Join                      => Joined [Joiner, Host] Role;
        152 report_host           ReportHost                => Vec<NodeId> [Host] Role;
        203 report_located_host   ReportLocatedHost         => Vec<NodeId> [Host] Role;
        153 probe_ports           ProbePorts                => ProbedPorts [Joiner, Host, Client] Role;
        154 renew_certificate     RenewCertificate          => CertificateChain [Joiner] Role;
        155 set_issuer            Once<SetIssuer>           => () [Admin] Admin;
        156 revoke_issuers        RevokeIssuers             => Vec<KeyId> [Admin] Admin;
        157 list_issuers          ListIssuers               => Vec<IssuerInfo> [Admin] Admin;
        158 list_holders          ListHolders               => Vec<(KeyId, KeyHolder)> [Admin] Admin;
        159 remove_host           Once<RemoveHost>          => () [Admin, Host] Admin;
        160 revoke_key            Once<RevokeKey>           => bool [Admin] Admin;
        161 list_revocations      ListRevocations           => Vec<Revoked> [Admin, Metadata] Admin;
        162 list_credentials      ListCredentials           => Vec<CredentialInfo> [Admin] Admin;
        163 show_admission        ShowAdmission             => AdmissionWaits [Admin] Admin;
        164 admit_key             Once<AdmitKey>            => bool [Admin] Admin;
        165 skip_revocation_lists SkipRevocationLists       => () [Admin] Admin;
        200 confirm_recovery      ConfirmRecovery           => bool [Admin] Admin;
        166 set_key_host          SetKeyHost                => () [Client] Role;

        // Requests that wrap another one.
        167 forward_request       ForwardRequest            => () [Client, Gateway, Host, Joiner] Role;
        168 serve_forwarded       ServeForwarded            => () [Metadata] Role;
        169 serve_signed          ServeSigned               => () [Gateway] Role;
        170 serve_holder          ServeHolder               => HolderReply [Client, Metadata] User;

        // This request exists only to test upgrades.
        171 set_note              Once<SetNote>             => u64 [Admin, Metadata] Admin;

        // Classes of disks.
        172 set_class             Once<SetClass>            => ClassPreference [Client, Metadata] Manage;
        173 apply_class           ApplyClass                => AppliedClass [Client, Metadata] Manage;
        174 show_class            ShowClass                 => ClassPreference [Client, Metadata] Lookup;

        // The times of files that a mount is writing.
        175 touch_files           Once<TouchFiles>          => Vec<InodeId> [Client, Metadata] User;

        // Temporary keys and sign-on.
        176 assume_role           AssumeRole                => AccessKey [Gateway] Role;
        177 assume_web_identity   AssumeWebIdentity         => AccessKey [Gateway] Role;
        178 set_provider          Once<SetProvider>         => bool [Admin] Admin;
        241 configure_provider    Once<ConfigureProvider>   => bool [Admin] Admin;
        179 remove_provider       Once<RemoveProvider>      => () [Admin] Admin;
        180 list_providers        ListProviders             => Vec<ProviderInfo> [Admin] Admin;
        181 bind_user             Once<BindUser>            => () [Admin] Admin;

        // The console.
        182 set_password          Once<SetPassword>         => () [Admin] Admin;
        183 list_console_providers ListConsoleProviders     => Vec<String> [Gateway] Role;
        184 find_authorization    FindAuthorization         => Authorization [Gateway] Role;
        185 sign_in               SignIn                    => CertificateChain [Gateway] Role;
        186 sign_out              SignOut                   => () [Client] Role;
        187 report_requests       GatewayRequests           => () [Gateway] Role;
        188 list_gateway_requests ListGatewayRequests       => Vec<(String, GatewayRequests)> [Client, Host] Observer;

        // Sharing.
        207 create_share_link     Once<CreateShareLink>     => ShareLinkInfo [Client] Manage;
        208 revoke_share_link     Once<RevokeShareLink>     => () [Client] User;
        209 list_share_links      ListShareLinks            => SharePage [Client] User;
        210 show_share_link       ShowShareLink             => ShareLinkInfo [Client] User;
        211 show_sharing          ShowSharing               => Vec<Sharing> [Client] User;
        212 find_principal        FindPrincipal             => bool [Client] Manage;

        // Targets and notifications.
        228 add_target            Once<AddTarget>           => AddedTarget [Admin] Admin;
        229 remove_target         Once<RemoveTarget>        => Option<u64> [Admin] Admin;
        230 test_target           TestTarget                => Option<DeliveryFault> [Admin] Admin;
        231 list_targets          ListTargets               => Vec<TargetInfo> [Client] User;
        232 change_notifications  Once<ChangeNotifications> => () [Client, Gateway] Manage;
        233 show_notifications    ShowNotifications         => Option<NotifyingDirectory> [Client, Gateway] Manage;

        // Reads of blobs with hidden bytes.
        195 permit_read           PermitRead                => ReadPermit [Client, Metadata] Read;

        // Changes that are based on a setting's earlier value.
        196 edit_setting          Once<EditSetting>         => () [Client, Metadata] Manage;

        // The feed of changes.
        218 read_feed             ReadFeed                  => FeedPage [Client, Metadata] List;
        219 follow_feed           FollowFeed                => FeedPage [Client, Metadata] List;
        220 add_watch             Once<AddWatch>            => FeedCursor [Client, Metadata] Manage;
        221 remove_watch          Once<RemoveWatch>         => bool [Client, Metadata] User;
        222 list_watches          ListWatches               => Vec<WatchInfo> [Client, Metadata] User;
        223 report_open_files     ReportOpenFiles           => () [Client, Metadata] User;

        // Questions that come before other requests.
        197 check_upload          CheckUpload               => () [Client, Metadata, Gateway] Write;
        198 show_public_rights    ShowPublicRights          => PublicRights [Gateway] Role;
        199 show_service          ShowService               => ServiceLevel [Client, Metadata, Gateway, Host] User;
    }

    /// Registrations, heartbeats and inventories of storage nodes. The metadata leader serves them.
    pub MEMBERSHIP: Membership {
        1  register           Register          => Registered        [Storage] Role;
        2  heartbeat          Heartbeat         => HeartbeatReply    [Storage] Role;
        3  check_inventory    CheckInventory    => CheckedInventory  [Storage] Role;
        4  drop_copies        DropCopies        => DroppedCopies     [Storage] Role;
        5  fetch_revocations  FetchRevocations  => RevocationPage    [Storage] Role;
        6  return_revocations ReturnRevocations => ()                [Storage] Role;
        7  check_writes       CheckWrites       => CheckedWrites     [Storage] Role;
        8  report_revocations ReportRevocations => ()                [Storage] Role;
        9  fetch_roster       FetchRoster       => SignedRoster      [Storage] Role;
        10 unwrap_key         UnwrapKey         => UnwrappedKey      [Storage] Role;
    }

    /// Requests to read, write, list and check chunks. Storage nodes serve them.
    pub CHUNKS: Chunks {
        1  write_chunk     WriteChunk     => WriteReply        [Client, Gateway] Token;
        2  read_chunk      ReadChunks     => ReadAnswer        [Client, Gateway, Storage] Token;
        3  held_chunks     HeldChunks     => HeldChunkList     [Client] Token;
        4  check_copies    CheckCopies    => CheckedCopies     [Client] Token;
        5  read_ranges     ReadRanges     => ReadAnswer        [Client] Token;
        6  write_journal   WriteJournal   => u32               [Client] Token;
        7  close_journal   CloseJournal   => ClosedJournal     [Metadata] Role;
        8  spread_record   SpreadRecord   => ChunkWritten      [Metadata] Token;
        9  read_local      ReadLocal      => ReadAnswer        [Client, Gateway] Token;
    }

    /// Requests to store replicas of chunks. Storage nodes serve them for other storage nodes.
    pub REPLICAS: Replicas {
        1  write_replica   WriteReplica   => ReplicaWritten    [Storage] Token;
        2  copy_chunks     CopyChunks     => CopiedChunks      [Storage] Token;
    }

    /// Requests for the backups of the metadata. Storage nodes serve them for a recovery.
    pub BACKUPS: Backups {
        1  list_backups    ListBackups    => BackupList        [Metadata] Role;
        2  download_backup DownloadBackup => BackupBytes       [Metadata] Role;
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
/// `Access` decides on which directory a right is needed, and whether the
/// request needs a second right.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requirement {
    /// One of the roles in [`RequestRow::roles`] is enough.
    Role,
    /// A [token](crate::model::token) issued by the metadata leader.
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
    /// Returns the class of the namespace request with this number and encoded message.
    #[must_use]
    pub fn of(method: u8, message: &[u8]) -> RequestClass {
        // S3's `DeleteObject` is a batch of one, and costs no more than another change.
        let is_batch = method == Once::<DeleteObjects>::METHOD
            && super::decode::<Once<DeleteObjects>>(message)
                .is_ok_and(|deletion| deletion.request.objects.len() > 1);
        let is_bulk = is_batch || [ListBuckets::METHOD, ListParts::METHOD].contains(&method);

        match NAMESPACE.requirement(method) {
            _ if is_bulk => RequestClass::Bulk,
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
                roles: &[$($crate::types::id::Role::$role),+],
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
    use crate::types::id::{OperationId, RequestId};
    use crate::types::time::{ClusterTime, WallTime};

    #[test]
    fn only_a_deletion_of_several_objects_is_a_bulk_request() {
        let class_of_deleting = |count| {
            let object = DeleteObject {
                key: ObjectKey::new(InodeId(2), "key").unwrap(),
                version: None,
                condition: ObjectCondition::default(),
            };
            let key = RequestKey {
                id: RequestId(1),
                first_tried: ClusterTime(1),
                time: WallTime(1).into(),
                operation: OperationId(1),
                session: None,
                program: None,
            };
            let deletion =
                DeleteObjects { objects: vec![object; count], bypasses_governance: false };
            RequestClass::of(Once::<DeleteObjects>::METHOD, &crate::wire::encode(&key.of(deletion)))
        };

        assert_eq!([1, 2].map(class_of_deleting), [RequestClass::Write, RequestClass::Bulk]);
    }

    /// An unknown request is named `other`, and permitted to every role that uses its service.
    #[test]
    fn an_unknown_request_is_permitted_to_the_users_of_its_service_and_has_no_name_of_its_own() {
        // No request has the number 250. Hosts do not use the chunk service.
        assert_eq!((CHUNKS.name(ReadChunks::METHOD), CHUNKS.name(250)), ("read_chunk", "other"));
        assert_eq!(
            [Role::Client, Role::Storage, Role::Host].map(|role| CHUNKS.permits(role, 250)),
            [true, true, false]
        );
        assert!(!MEMBERSHIP.permits(Role::Client, Register::METHOD));
    }
}
